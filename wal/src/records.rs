//! Reads all segments of a log as one sequence of records.
//!
//! It checks the relations between segments: each starts with a CRC record that continues the chain, followed by the
//! same metadata. Only the last segment may end with a torn write. Module `replay` checks the indexes of entries.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, OpenOptions, anchor};

use crate::dir;
use crate::entry::Entry;
use crate::error::{Damage, Error, Result, Torn};
use crate::name::SegmentName;
use crate::record::Record;
use crate::segment::{SegmentReader, Step};

/// A position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The segment.
    pub segment: SegmentName,
    /// Offset of a frame within the segment, in bytes.
    pub offset: u64,
}

/// A place between two records from which [`Records::open_at`] reads. It includes the CRC up to there, so all later records
/// are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bookmark {
    pub(crate) position: Position,
    /// `None` at the beginning of the first segment that is read.
    pub(crate) crc: Option<u32>,
}

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Position of the next record.
    pub position: Position,
    /// Description of a torn last write; `None` if the log ends cleanly.
    pub torn: Option<Torn>,
}

/// Reads the records of a log in order, with their positions. Uses about 1 MiB of memory, or the size of the largest
/// record.
///
/// It takes no locks and writes nothing. So it can read a log that another process is writing, and continue after the
/// end with [`Records::resume`].
#[derive(Debug)]
pub struct Records {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// All segments to read; never empty.
    segments: Vec<SegmentName>,
    /// Position of the current segment in `segments`.
    current: usize,
    reader: SegmentReader,
    /// Number of records read from the current segment. The first two are checked as its head.
    count: u64,
    metadata: Option<Bytes>,
    end: Option<End>,
}

impl Records {
    /// Opens a log for reading, starting with its oldest segment.
    ///
    /// # Errors
    /// [`Error::NotALog`], [`Error::MissingSegments`], or an error of the file system.
    pub fn open(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Result<Self> {
        let dir = dir.into();
        let mut segments = dir::segments(&*disk, &dir)?;
        dir::take_unwritten(&*disk, &dir, &mut segments)?;
        dir::check_sequence(&dir, &segments)?;
        Self::new(disk, dir, segments)
    }

    /// Opens a log for reading at a bookmark of [`Wal::bookmark`](crate::Wal::bookmark) or
    /// [`Opening::bookmark`](crate::Opening::bookmark). The records before it are not read.
    ///
    /// # Errors
    /// [`Error::MissingSegments`], or an error of the file system, also if the bookmark's segment was removed.
    pub fn open_at(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, bookmark: Bookmark) -> Result<Self> {
        let (dir, Position { segment, offset }) = (dir.into(), bookmark.position);
        let disk = anchor(disk, &dir);
        let mut segments = vec![segment];
        segments.extend(dir::segments(&*disk, &dir)?.into_iter().filter(|name| *name > segment));
        dir::take_unwritten(&*disk, &dir, &mut segments)?;
        dir::check_sequence(&dir, &segments)?;
        let reader = open_reader(&*disk, &dir, segment, bookmark.crc)?.starting_at(offset);
        // Other bookmarks are behind the head of their segment.
        let count = if offset == 0 { 0 } else { 2 };
        Ok(Self { disk, dir, segments, current: 0, reader, count, metadata: None, end: None })
    }

    /// Creates a reader for these segments; there must be at least one.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, segments: Vec<SegmentName>) -> Result<Self> {
        let disk = anchor(disk, &dir);
        let reader = open_reader(&*disk, &dir, segments[0], None)?;
        Ok(Self { disk, dir, segments, current: 0, reader, count: 0, metadata: None, end: None })
    }

    /// Returns the next record with its position. Returns `None` at the end of the log, which [`Records::end`] then
    /// describes.
    ///
    /// # Errors
    /// [`Error::Damaged`] and similar errors with file and offset. The records after the damage cannot be read.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<(Position, Record)>> {
        if self.end.is_some() {
            return Ok(None);
        }
        loop {
            let is_last = self.current + 1 == self.segments.len();
            match self.reader.next(is_last)? {
                Step::Record { offset, record } => {
                    self.check_head(offset, &record)?;
                    self.count += 1;
                    return Ok(Some((self.position(offset), record)));
                }
                Step::End { offset, torn } => {
                    self.check_head_complete(offset, torn)?;
                    if is_last {
                        self.end = Some(End { position: self.position(offset), torn });
                        return Ok(None);
                    }
                    self.advance()?;
                }
            }
        }
    }

    /// Fast path of [`Records::next_record`] for entries in their usual form. Returns `None` for all other records,
    /// and in the head of a segment, which needs additional checks.
    #[inline]
    pub(crate) fn next_usual_entry(&mut self) -> Option<(u64, Entry)> {
        if self.count < 2 || self.end.is_some() {
            return None;
        }
        let offset = self.reader.offset();
        let entry = self.reader.next_usual_entry()?;
        self.count += 1;
        Some((offset, entry))
    }

    /// The end of the log; `None` before all records are read.
    #[must_use]
    pub fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    /// The metadata of the log; `None` before it is read.
    #[must_use]
    pub fn metadata(&self) -> Option<&Bytes> {
        self.metadata.as_ref()
    }

    /// Path of the current segment.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.reader.path()
    }

    /// Continues reading after the end, for a log that is being written. Looks for new records in the last segment and
    /// for new segments.
    ///
    /// # Errors
    /// Those of [`Records::open`].
    pub fn resume(&mut self) -> Result<()> {
        let last = self.segments[self.segments.len() - 1];
        let mut row = vec![last];
        row.extend(dir::segments(&*self.disk, &self.dir)?.into_iter().filter(|name| *name > last));
        dir::check_sequence(&self.dir, &row)?;
        self.segments.extend(&row[1..]);
        // Refresh after listing the segments, because a segment with a successor does not change any more.
        self.reader.refresh()?;
        self.end = None;
        Ok(())
    }

    /// Returns the position and CRC at which a writer can continue.
    pub(crate) fn into_tail(self) -> Tail {
        Tail {
            offset: self.reader.offset(),
            file_len: self.reader.file_len(),
            crc: self.reader.crc().unwrap_or(0),
        }
    }

    /// The place after the last record.
    pub(crate) fn bookmark(&self) -> Bookmark {
        Bookmark { position: self.next_position(), crc: self.reader.crc() }
    }

    /// The position after the last record.
    pub(crate) fn next_position(&self) -> Position {
        self.position(self.reader.offset())
    }

    fn position(&self, offset: u64) -> Position {
        Position { segment: self.segments[self.current], offset }
    }

    fn advance(&mut self) -> Result<()> {
        let crc = self.reader.crc();
        self.reader = open_reader(&*self.disk, &self.dir, self.segments[self.current + 1], crc)?;
        self.current += 1;
        self.count = 0;
        Ok(())
    }

    #[cold]
    pub(crate) fn damaged(&self, offset: u64, damage: Damage) -> Error {
        Error::Damaged { path: self.reader.path().to_owned(), offset, damage }
    }

    /// Checks that a segment starts with a CRC record and the metadata, and that the metadata is always the same.
    fn check_head(&mut self, offset: u64, record: &Record) -> Result<()> {
        match (self.count, record) {
            (0, Record::Crc(_)) => Ok(()),
            // If the newest segment is unwritten, etcd continues in it without these records. The CRC chain is still
            // valid.
            (0, Record::Entry(_) | Record::State(_)) if self.metadata.is_some() => {
                self.count = 1;
                Ok(())
            }
            (0, _) => {
                Err(self.damaged(offset, Damage::Head("a segment that does not begin with a crc record")))
            }
            (_, Record::Metadata(found)) => match &self.metadata {
                Some(known) if known != found => Err(self.damaged(offset, Damage::Metadata)),
                Some(_) => Ok(()),
                None => {
                    // Copy the metadata. A reference would keep the whole block in memory.
                    self.metadata = Some(Bytes::copy_from_slice(found));
                    Ok(())
                }
            },
            (1, _) => {
                Err(self.damaged(offset, Damage::Head("a segment whose second record is not the metadata")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the head of the segment is complete. The head is durable before the segment receives its name, so a
    /// crash cannot leave an incomplete one.
    fn check_head_complete(&self, offset: u64, torn: Option<Torn>) -> Result<()> {
        match (self.count, torn) {
            (2.., _) => Ok(()),
            (_, Some(_)) => Err(self.damaged(offset, Damage::Head("a segment whose head is cut off"))),
            (0, None) if self.reader.is_unwritten()? => {
                Err(Error::EmptySegment { path: self.reader.path().to_owned(), len: self.reader.file_len() })
            }
            (0, None) => Err(self.damaged(offset, Damage::Head("a segment whose first record is missing"))),
            (1, None) => Err(self.damaged(offset, Damage::Head("a segment without metadata"))),
        }
    }
}

/// The position and CRC at which a writer continues in the last segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    pub(crate) offset: u64,
    pub(crate) file_len: u64,
    pub(crate) crc: u32,
}

pub(crate) fn open_reader(
    disk: &dyn Disk,
    dir: &Path,
    name: SegmentName,
    crc: Option<u32>,
) -> Result<SegmentReader> {
    let path = dir.join(name.to_string());
    let file = disk.open(&path, OpenOptions::read()).map_err(|e| Error::io("open", &path, e))?;
    SegmentReader::new(file, path, crc)
}
