//! Reads the frames of one segment with bounded memory, verifies them, and distinguishes torn writes from damage.
//!
//! Module `records` checks the relations between the records.
//!
//! # Torn write or damage
//!
//! After a power cut, any 512-byte sectors of the last unsynced write may be missing. They still contain the zeros of
//! preallocation up to the end of the sector. An invalid record in the last segment is therefore treated as a torn
//! write if it extends into a sector of zeros. A length field lies within one sector, so it is either complete or zero.
//! The frames of etcd 2 are not aligned, so this does not apply to its logs.
//!
//! A write that fails can end at any byte. A record is therefore also torn if zeros reach from within it to the end of
//! the file, and other bytes in their place could match its CRC. Every other invalid record is damage.
//!
//! A valid record can also contain such zeros. A single flipped bit would then make it look torn, and all later
//! records would be lost. Therefore records of up to 4 KiB are tested with each of their bits inverted. If one variant
//! matches the CRC chain, the record is damaged. In larger records, accidental matches would be too frequent, so those
//! with such zeros remain ambiguous. The same applies to zeros in place of a single set bit.
//!
//! A length field of zero normally marks the end of the log. It could also be a field whose only set bit was flipped,
//! which would hide all later records. A flipped high bit can make a record exceed the end of the file, like a torn
//! write. Therefore the reader first tests the 64 values that differ in one bit. If one of them leads to a record that
//! matches the CRC chain, the field is damaged.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use crc32c::crc32c_append;
use stanchion_disk::File;

use crate::dir::is_zero;
use crate::entry::Entry;
use crate::error::{Damage, Error, Result, Torn};
use crate::frame::{LENGTH_FIELD_LEN, LengthField, RECORD_HEAD_MAX, parse_record, parse_start};
use crate::record::{BadRecord, Kind, Record};
use crate::torn::{SECTOR_LEN, is_one_bit_off, sector_end, unwritten_end, unwritten_sectors};

/// Number of bytes to read at once (1 MiB). Larger records need a block of their own size, which is limited by the
/// file size.
const BLOCK_LEN: usize = 1 << 20;

/// Result of reading the next frame.
#[derive(Debug)]
pub(crate) enum Step {
    /// A record and the offset of its frame.
    Record { offset: u64, record: Record },
    /// The end of the records, and the torn write that follows, if there is one.
    End { offset: u64, torn: Option<Torn> },
}

/// Reads the frames of one segment.
#[derive(Debug)]
pub(crate) struct SegmentReader {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Size of the file when it was last checked.
    file_len: u64,
    /// Offset of the next frame; a multiple of 8 unless etcd 2 has written the previous frame.
    offset: u64,
    /// Bytes of the file from `block_offset` on.
    block: Bytes,
    block_offset: u64,
    /// CRC over all payloads before `offset`; `None` until a record provides it.
    crc: Option<u32>,
}

impl SegmentReader {
    /// Starts at the beginning of a segment. `crc` is the value at the end of the previous segment, if that was read.
    pub(crate) fn new(file: Arc<dyn File>, path: PathBuf, crc: Option<u32>) -> Result<Self> {
        let file_len = file.len().map_err(|e| Error::io("read the length of", &path, e))?;
        Ok(Self { file, path, file_len, offset: 0, block: Bytes::new(), block_offset: 0, crc })
    }

    /// Starts at the frame at `offset` instead. The CRC must be that before this frame.
    pub(crate) fn starting_at(self, offset: u64) -> Self {
        Self { offset, block_offset: offset, ..self }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file_len(&self) -> u64 {
        self.file_len
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The CRC over all payloads so far, if known.
    pub(crate) fn crc(&self) -> Option<u32> {
        self.crc
    }

    /// Whether the file contains only zeros.
    pub(crate) fn is_unwritten(&self) -> Result<bool> {
        is_zero(&self.path, &*self.file, 0, self.file_len)
    }

    /// Updates the file size and discards cached bytes, because a writer may have appended records.
    pub(crate) fn refresh(&mut self) -> Result<()> {
        self.file_len = self.file.len().map_err(|e| Error::io("read the length of", &self.path, e))?;
        self.block = Bytes::new();
        Ok(())
    }

    /// Returns the next record, or the end of the segment. After an end or an error, further calls return the same.
    #[inline]
    pub(crate) fn next(&mut self, is_last: bool) -> Result<Step> {
        let offset = self.offset;
        let left = self.file_len.saturating_sub(offset);
        if left == 0 {
            return Ok(Step::End { offset, torn: None });
        }
        if left < LENGTH_FIELD_LEN as u64 {
            // Zeros are the rest of preallocated space after a truncation. Other bytes are the start of a length
            // field.
            let start = self.fill(left as usize)?;
            let rest_is_zero = self.block[start..].iter().all(|b| *b == 0);
            let torn = Torn::LengthField { found: left };
            return if rest_is_zero {
                Ok(Step::End { offset, torn: None })
            } else {
                self.torn(torn, is_last)
            };
        }
        let raw = self.read_length_field()?;
        if raw == 0 {
            return self.end_or_hidden(is_last);
        }
        let field = LengthField::from_raw(raw);
        let room = left - LENGTH_FIELD_LEN as u64;
        if field.body_len() > room {
            self.check_length_field(raw)?;
            return self.torn(Torn::Short { expected: field.body_len(), found: room }, is_last);
        }
        let body = self.read_body(field)?;
        if !field.well_formed {
            let damage = Damage::Length { found: raw, expected: None };
            return self.not_a_record(raw, BadRecord::Unreadable(damage), is_last);
        }
        match self.check(body, field) {
            Ok((record, crc)) => {
                self.crc = Some(crc);
                self.offset = offset + LENGTH_FIELD_LEN as u64 + field.body_len();
                Ok(Step::Record { offset, record })
            }
            Err(bad) => self.not_a_record(raw, bad, is_last),
        }
    }

    /// Fast path of [`SegmentReader::next`] for entries in their usual form that are completely in the block. It
    /// performs the same checks, but avoids several copies of each entry. Returns `None` without any change if `next`
    /// must decide.
    #[inline]
    pub(crate) fn next_usual_entry(&mut self) -> Option<Entry> {
        let start = usize::try_from(self.offset.checked_sub(self.block_offset)?).ok()?;
        let (raw, body) = self.block.get(start..)?.split_first_chunk::<LENGTH_FIELD_LEN>()?;
        let field = LengthField::from_raw(u64::from_le_bytes(*raw));
        if !field.well_formed || field.body_len() > body.len() as u64 {
            return None;
        }
        let record = parse_record(&body[..field.record_len as usize]).ok()?;
        let payload = record.payload.filter(|_| record.kind == Kind::Entry as u64)?;
        if crc32c_append(self.crc?, payload) != record.crc {
            return None;
        }
        let entry = Entry::decode_usual(&self.block, payload)?;
        self.crc = Some(record.crc);
        self.offset += LENGTH_FIELD_LEN as u64 + field.body_len();
        Some(entry)
    }

    /// Decides whether an invalid record is a torn write or damage. Its bytes must be within the file.
    #[cold]
    fn not_a_record(&mut self, raw: u64, bad: BadRecord, is_last: bool) -> Result<Step> {
        let offset = self.offset;
        match bad {
            BadRecord::Unreadable(damage) => {
                self.check_length_field(raw)?;
                if is_last && let torn @ Some(_) = self.find_tear(LengthField::from_raw(raw), &damage)? {
                    return Ok(Step::End { offset, torn });
                }
                Err(self.damaged(damage))
            }
            BadRecord::UnknownKind(kind) => {
                Err(Error::UnknownRecordType { path: self.path.clone(), offset, kind })
            }
            BadRecord::Payload(what) => Err(self.damaged(Damage::Payload(what))),
        }
    }

    /// Returns the kind of torn write that explains the invalid record at the current offset, if there is one.
    fn find_tear(&mut self, field: LengthField, damage: &Damage) -> Result<Option<Torn>> {
        if field.record_len == 0 {
            // The length field stands for an empty record, so only the field itself was written or damaged.
            return Ok(Some(Torn::UnwrittenSector));
        }
        let body_offset = self.offset + LENGTH_FIELD_LEN as u64;
        let sectors_end = sector_end(body_offset + field.body_len(), self.file_len);
        let start = self.fill((sectors_end - self.offset) as usize)? + LENGTH_FIELD_LEN;
        let bytes = &self.block[start..start + (sectors_end - body_offset) as usize];
        let mut unwritten = unwritten_sectors(bytes, body_offset);
        let torn = if unwritten.is_empty() { Torn::UnwrittenEnd } else { Torn::UnwrittenSector };
        let record = &bytes[..field.record_len.min(field.body_len()) as usize];
        if let Some(end) = unwritten_end(record, damage)
            && is_zero(&self.path, &*self.file, body_offset + end.end as u64, self.file_len)?
        {
            unwritten.push(end);
        }
        let is_torn = !unwritten.is_empty()
            && !is_one_bit_off(record, &unwritten, |record| self.continues_chain(record));
        Ok(is_torn.then_some(torn))
    }

    /// Whether these bytes are a record that matches the CRC chain.
    fn continues_chain(&self, record: &[u8]) -> bool {
        let (Some(crc), Ok(record)) = (self.crc, parse_record(record)) else { return false };
        crc32c_append(crc, record.payload.unwrap_or(&[])) == record.crc
    }

    /// Creates an error about the frame at the current offset.
    fn damaged(&self, damage: Damage) -> Error {
        Error::Damaged { path: self.path.clone(), offset: self.offset, damage }
    }

    fn torn(&self, torn: Torn, is_last: bool) -> Result<Step> {
        if is_last {
            Ok(Step::End { offset: self.offset, torn: Some(torn) })
        } else {
            Err(self.damaged(Damage::Torn(torn)))
        }
    }

    fn read_length_field(&mut self) -> Result<u64> {
        let start = self.fill(LENGTH_FIELD_LEN)?;
        let mut raw = [0; LENGTH_FIELD_LEN];
        raw.copy_from_slice(&self.block[start..start + LENGTH_FIELD_LEN]);
        Ok(u64::from_le_bytes(raw))
    }

    /// Returns the position of record and padding of the current frame in the block. The caller must check that the
    /// file contains them.
    fn read_body(&mut self, field: LengthField) -> Result<Range<usize>> {
        let frame_len = usize::try_from(LENGTH_FIELD_LEN as u64 + field.body_len())
            .map_err(|_| self.damaged(Damage::Record("a record larger than the address space")))?;
        let start = self.fill(frame_len)?;
        Ok(start + LENGTH_FIELD_LEN..start + frame_len)
    }

    /// Ensures that the block contains `len` bytes from the current offset on. Returns their position. The caller must
    /// check that the file contains them.
    #[inline]
    fn fill(&mut self, len: usize) -> Result<usize> {
        let held_to = self.block_offset + self.block.len() as u64;
        if self.offset < self.block_offset || self.offset + len as u64 > held_to {
            self.read_block(len)?;
        }
        Ok((self.offset - self.block_offset) as usize)
    }

    /// Reads a block of at least `len` bytes at the current offset.
    #[cold]
    fn read_block(&mut self, len: usize) -> Result<()> {
        let left = usize::try_from(self.file_len - self.offset).unwrap_or(usize::MAX);
        let block_len = len.max(BLOCK_LEN).min(left);
        // Reuse the block if no returned entry refers to it any more.
        let old = std::mem::take(&mut self.block);
        let mut block = old.try_into_mut().unwrap_or_else(|_| BytesMut::new());
        block.resize(block_len, 0);
        let read =
            self.file.read_at(&mut block, self.offset).map_err(|e| Error::io("read", &self.path, e))?;
        // A writer may have finished the segment meanwhile, and taken its unused space off.
        block[read..].fill(0);
        self.block = block.freeze();
        self.block_offset = self.offset;
        Ok(())
    }

    /// Decodes the record in the block, and returns it with the CRC after it.
    #[inline]
    fn check(&self, body: Range<usize>, field: LengthField) -> std::result::Result<(Record, u32), BadRecord> {
        let raw = parse_record(&self.block[body][..field.record_len as usize])
            .map_err(|what| BadRecord::Unreadable(Damage::Record(what)))?;
        // A CRC record sets the initial value if it is unknown.
        let before = self.crc.unwrap_or(if raw.kind == Kind::Crc as u64 { raw.crc } else { 0 });
        let expected = crc32c_append(before, raw.payload.unwrap_or(&[]));
        if expected != raw.crc {
            return Err(BadRecord::Unreadable(Damage::Crc { expected, found: raw.crc }));
        }
        let payload = raw.payload.map(|payload| self.block.slice_ref(payload));
        Ok((Record::from_parts(raw.kind, raw.crc, payload)?, expected))
    }

    /// Handles a length field of zero. It is the end of the segment, unless a valid record follows it.
    fn end_or_hidden(&mut self, is_last: bool) -> Result<Step> {
        let offset = self.offset;
        match self.check_length_field(0) {
            Ok(()) => Ok(Step::End { offset, torn: None }),
            // The length field ends its sector, and the record is in the next one. A power cut can lose the first
            // sector and keep the second.
            Err(Error::Damaged { damage: Damage::Length { .. }, .. })
                if is_last && (offset + LENGTH_FIELD_LEN as u64).is_multiple_of(SECTOR_LEN) =>
            {
                Ok(Step::End { offset, torn: Some(Torn::UnwrittenLengthField) })
            }
            Err(error) => Err(error),
        }
    }

    /// Returns an error if a length field that differs from `raw` in one bit leads to a record that matches the CRC
    /// chain.
    fn check_length_field(&mut self, raw: u64) -> Result<()> {
        let room = self.file_len - self.offset - LENGTH_FIELD_LEN as u64;
        let start = self.fill(LENGTH_FIELD_LEN + room.min(RECORD_HEAD_MAX as u64) as usize)?;
        let head = self.block.slice(start + LENGTH_FIELD_LEN..);
        for bit in 0..64 {
            let neighbour = raw ^ 1 << bit;
            let field = LengthField::from_raw(neighbour);
            if neighbour == 0 || !field.well_formed || field.body_len() > room {
                continue;
            }
            let reach = usize::try_from(field.record_len).unwrap_or(usize::MAX).min(head.len());
            if parse_start(&head[..reach], field.record_len).is_err() {
                continue;
            }
            let body = self.read_body(field)?;
            if self.check(body, field).is_ok() {
                return Err(self.damaged(Damage::Length { found: raw, expected: Some(neighbour) }));
            }
        }
        Ok(())
    }
}
