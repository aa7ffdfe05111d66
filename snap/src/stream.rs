//! Snapshots of any size, as streams with checksums.
//!
//! A stream is a sequence of blocks: the length of the data, a CRC-32C, and at most 64 KiB of data. Both numbers have 32 bits and are
//! little-endian. The CRC covers the length and the data, and continues from the previous block. An empty block ends the stream.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::sync::Arc;

use crc32c::crc32c_append;
use stanchion_disk::{File, OpenOptions};

use crate::{Error, Receiver, Result, Snapshotter};

const HEAD_LEN: usize = 8;
const BLOCK_LEN: usize = 64 << 10;

/// Writes a stream. `flush` ends the current block.
#[derive(Debug)]
pub struct Encoder<W> {
    output: W,
    block: Vec<u8>,
    crc: u32,
}

impl<W: Write> Encoder<W> {
    /// Begins a stream that only a [`Decoder`] with the same `seed` accepts.
    pub fn new(output: W, seed: u32) -> Self {
        Self { output, block: vec![0; HEAD_LEN], crc: seed }
    }

    /// Ends the stream, and returns the output or its error.
    pub fn finish(mut self) -> io::Result<W> {
        self.flush()?;
        self.write_block().map(|()| self.output)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let len = ((self.block.len() - HEAD_LEN) as u32).to_le_bytes();
        let crc = crc32c_append(crc32c_append(self.crc, &len), &self.block[HEAD_LEN..]);
        self.block[..HEAD_LEN].copy_from_slice([len, crc.to_le_bytes()].as_flattened());
        self.output.write_all(&self.block)?;
        self.block.truncate(HEAD_LEN);
        self.crc = crc;
        self.output.flush()
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.block.len() == HEAD_LEN + BLOCK_LEN {
            self.write_block()?;
        }
        self.block.write(&data[..data.len().min(HEAD_LEN + BLOCK_LEN - self.block.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.block.len() > HEAD_LEN { self.write_block() } else { Ok(()) }
    }
}

/// Reads a stream, and returns only checked bytes. Damage and a missing end are errors. After an error, all reads fail.
#[derive(Debug)]
pub struct Decoder<R> {
    input: R,
    block: Vec<u8>,
    /// Bytes of `block` that were returned.
    taken: usize,
    /// Position of the next block in the input.
    offset: u64,
    crc: u32,
    end: Option<std::result::Result<(), String>>,
}

impl<R: Read> Decoder<R> {
    /// Begins to read the stream of an [`Encoder`] with this `seed`.
    pub fn new(input: R, seed: u32) -> Self {
        Self { input, block: Vec::new(), taken: 0, offset: 0, crc: seed, end: None }
    }

    fn read_block(&mut self) -> io::Result<()> {
        let mut head = [[0; 4]; 2];
        self.input.read_exact(head.as_flattened_mut())?;
        let [len, crc] = head.map(u32::from_le_bytes);
        if len as usize > BLOCK_LEN {
            return Err(io::Error::other("its length is invalid"));
        }
        self.block.resize(len as usize, 0);
        self.input.read_exact(&mut self.block)?;
        if crc != crc32c_append(crc32c_append(self.crc, &head[0]), &self.block) {
            return Err(io::Error::other("its checksum is wrong"));
        }
        (self.crc, self.taken, self.end) = (crc, 0, (len == 0).then_some(Ok(())));
        self.offset += HEAD_LEN as u64 + u64::from(len);
        Ok(())
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.end.is_none()
            && self.taken == self.block.len()
            && let Err(error) = self.read_block()
        {
            let is_short = error.kind() == ErrorKind::UnexpectedEof;
            let cause = if is_short { "the stream ends early".to_owned() } else { error.to_string() };
            self.end = Some(Err(format!("cannot read the block at byte {}: {cause}", self.offset)));
        }
        match &self.end {
            // Callers may take `UnexpectedEof` for the end of their records, so no error has this kind.
            Some(Err(text)) => Err(io::Error::other(text.clone())),
            _ => Ok(&self.block[self.taken..]),
        }
    }

    fn consume(&mut self, len: usize) {
        self.taken = self.block.len().min(self.taken + len);
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?.read(buffer).inspect(|len| self.consume(*len))
    }
}

/// Writes at the pace of the disk. A sync of many bytes would delay the syncs of a log.
struct Sink(Receiver);

impl Write for Sink {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write_paced(data).map(|()| data.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file, and the offset of the next read.
struct Source(Arc<dyn File>, u64);

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, self.1).inspect(|len| self.1 += *len as u64)
    }
}

impl Snapshotter {
    /// Durably saves the bytes of `write` as the [database](Self::database) of the snapshot at `index`. Starts no thread.
    ///
    /// # Errors
    /// [`Error::Io`], also with the error of `write`. No incomplete file stays.
    pub fn save_stream(
        &self,
        index: u64,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<()> {
        let mut stream = Encoder::new(Sink(self.receive_database(index)?), index as u32);
        let written = write(&mut stream).and_then(|()| stream.finish());
        let Sink(file) = written.map_err(Error::io("write a snapshot in", &self.dir))?;
        let len = file.written();
        file.finish(len).map(drop)
    }

    /// Opens a file of [`save_stream`](Self::save_stream). Returns its contents, and the size of the file in bytes.
    ///
    /// # Errors
    /// [`Error::NoDatabase`], [`Error::Io`].
    pub fn open_stream(&self, index: u64) -> Result<(impl BufRead + Send + use<>, u64)> {
        let path = self.database(index)?;
        let file = self.disk.open(&path, OpenOptions::read()).map_err(Error::io("open", &path))?;
        let len = file.len().map_err(Error::io("look up", &path))?;
        Ok((Decoder::new(Source(file, 0), index as u32), len))
    }
}
