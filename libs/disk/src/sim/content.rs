//! The contents of a simulated file: sparse, cheap to copy, and mappable.
//!
//! The contents are stored in chunks of 4 KiB, which copies share until they are written. A mapped file also has
//! its contents in an anonymous file of the kernel, because the map must show later writes. Holes read as zero and take
//! no memory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use crate::{Map, platform};

pub(super) const CHUNK: u64 = 4096;

type Chunk = [u8; CHUNK as usize];

/// Sparse contents with a length.
#[derive(Clone, Debug, Default)]
pub(super) struct Sparse {
    chunks: BTreeMap<u64, Arc<Chunk>>,
    len: u64,
}

impl Sparse {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        let n = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX).min(buf.len());
        for (chunk, within, at, part) in pieces(offset, n) {
            match self.chunks.get(&chunk) {
                Some(bytes) => buf[at..at + part].copy_from_slice(&bytes[within..within + part]),
                None => buf[at..at + part].fill(0),
            }
        }
        n
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: u64) {
        for (chunk, within, at, part) in pieces(offset, bytes.len()) {
            let target = self.chunks.entry(chunk).or_insert_with(|| Arc::new([0; CHUNK as usize]));
            Arc::make_mut(target)[within..within + part].copy_from_slice(&bytes[at..at + part]);
        }
        self.len = self.len.max(offset + bytes.len() as u64);
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.chunks.split_off(&len.div_ceil(CHUNK));
            let within = (len % CHUNK) as usize;
            if let (true, Some(chunk)) = (within > 0, self.chunks.get_mut(&(len / CHUNK))) {
                Arc::make_mut(chunk)[within..].fill(0);
            }
        }
        self.len = len;
    }
}

/// Divides a range into its chunks. Returns the chunk, the offset in the chunk, the offset in the buffer and the
/// length of each part.
fn pieces(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize, usize)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done == len {
            return None;
        }
        let position = offset + done as u64;
        let within = (position % CHUNK) as usize;
        let part = (CHUNK as usize - within).min(len - done);
        let piece = (position / CHUNK, within, done, part);
        done += part;
        Some(piece)
    })
}

/// The current contents as readers see them: the page cache.
#[derive(Debug)]
pub(super) struct Cache {
    bytes: Sparse,
    /// The file behind the maps, from the first map on. Invariant: it has the contents of `bytes`.
    mapped: Option<fs::File>,
}

impl Cache {
    pub(super) fn new(bytes: Sparse) -> Self {
        Self { bytes, mapped: None }
    }

    pub(super) fn bytes(&self) -> &Sparse {
        &self.bytes
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if let Some(file) = &self.mapped {
            file.write_all_at(bytes, offset)?;
        }
        self.bytes.write(bytes, offset);
        Ok(())
    }

    pub(super) fn set_len(&mut self, len: u64) -> io::Result<()> {
        if let Some(file) = &self.mapped {
            file.set_len(len)?;
        }
        self.bytes.set_len(len);
        Ok(())
    }

    /// Creates a map that shows all later writes.
    pub(super) fn map(&mut self, len: usize) -> io::Result<Map> {
        let file = match &mut self.mapped {
            Some(file) => file,
            unmapped => {
                let file = platform::current().anonymous_file()?;
                overwrite(&file, &Sparse::default(), &self.bytes)?;
                unmapped.insert(file)
            }
        };
        memmap2::MmapOptions::new().len(len).map_raw_read_only(&*file).map(Map::new)
    }

    /// Replaces the contents, also in existing maps.
    pub(super) fn replace(&mut self, with: &Sparse) -> io::Result<()> {
        if let Some(file) = &self.mapped {
            overwrite(file, &self.bytes, with)?;
        }
        self.bytes = with.clone();
        Ok(())
    }
}

/// Changes the contents of a file from `old` to `new`. It does not truncate the file to 0 first, because a process that
/// accesses a map beyond the end of the file is killed.
fn overwrite(file: &fs::File, old: &Sparse, new: &Sparse) -> io::Result<()> {
    file.set_len(new.len)?;
    let holes = old.chunks.keys().filter(|chunk| !new.chunks.contains_key(chunk));
    let zeros = holes.map(|chunk| (chunk, &[0; CHUNK as usize]));
    for (chunk, bytes) in zeros.chain(new.chunks.iter().map(|(chunk, bytes)| (chunk, &**bytes))) {
        let offset = chunk * CHUNK;
        let n = new.len.saturating_sub(offset).min(CHUNK) as usize;
        file.write_all_at(&bytes[..n], offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_read_as_zero_and_cutting_clears_the_tail() {
        let mut sparse = Sparse::default();
        sparse.write(b"abc", 5000);
        sparse.set_len(64_000_000);
        let mut buf = [9; 8];
        assert_eq!(sparse.read(&mut buf, 4998), 8);
        assert_eq!(&buf, b"\0\0abc\0\0\0");
        sparse.set_len(5001);
        sparse.set_len(6000);
        assert_eq!(sparse.read(&mut buf, 5000), 8);
        assert_eq!(&buf, b"a\0\0\0\0\0\0\0");
        assert_eq!(sparse.chunks.len(), 1);
        assert_eq!(sparse.read(&mut buf, 7000), 0);
    }

    #[test]
    fn the_mapped_file_has_the_contents_of_the_cache() {
        let assert_equal = |cache: &Cache| {
            let (file, len) = (cache.mapped.as_ref().unwrap(), cache.bytes.len());
            let (mut mapped, mut cached) = (vec![1; len as usize], vec![2; len as usize]);
            file.read_exact_at(&mut mapped, 0).unwrap();
            cache.bytes.read(&mut cached, 0);
            assert!(file.metadata().unwrap().len() == len && mapped == cached);
        };
        let mut cache = Cache::new(Sparse::default());
        cache.write(b"xyz", 100_000).unwrap();
        let earlier = cache.bytes().clone();
        assert_eq!(cache.map(100_003).unwrap().len(), 100_003);
        assert_equal(&cache);
        for offset in [5000, 100_001, 200_000] {
            cache.write(b"later", offset).unwrap();
            assert_equal(&cache);
        }
        for contents in [earlier, Sparse::default()] {
            cache.replace(&contents).unwrap();
            assert_eq!(cache.bytes().len(), contents.len());
            assert_equal(&cache);
        }
    }
}
