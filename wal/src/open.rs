//! Creates logs, and opens existing ones for appending.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, File, SnapshotId, anchor};

use crate::dir;
use crate::draft::{Draft, first_records};
use crate::end::DurableEnd;
use crate::entry::Entry;
use crate::error::{Error, Result, is_no_space};
use crate::frame::FRAME_ALIGNMENT;
use crate::held::Held;
use crate::name::SegmentName;
use crate::order::Order;
use crate::pipeline::Prepare;
use crate::record::HardState;
use crate::records::{Bookmark, Tail};
use crate::repair::{self, Repair};
use crate::replay::{Recovery, Replay};
use crate::wal::{Start, Wal};

/// Default size of a segment in bytes: 64 MB, as in etcd. See [`Options::segment_size`].
pub const SEGMENT_SIZE: u64 = 64_000_000;

/// Options for writing a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Size in bytes to which segments are preallocated. A new segment is started at this size; the record that
    /// exceeds it stays in the old one.
    ///
    /// A new log takes this much disk space, and twice as much after a quarter of the first segment is written. With
    /// the default, [`SEGMENT_SIZE`], that is 64 MB and 128 MB. Use a smaller size for a small log:
    /// `Options::default().segment_size(1 << 20)`. The setting does not affect reading.
    pub segment_size: u64,
    /// Method of preallocating the next segment.
    pub prepare: Prepare,
    /// Fill segments with zeros ahead of the records, instead of only reserving the space.
    ///
    /// A file system marks reserved space as unwritten. The first `fdatasync` after a write to such space must also
    /// change this mark in the journal. Filling with zeros avoids this and makes commits up to 1.7 times as fast on
    /// ext4. It doubles the amount of data written to the disk, unless the device can write zeros by itself
    /// ([`File::write_zeros`]). One sync per MiB of records does it, which takes longer than the others. No zeros are
    /// written while the syncs have 64 KiB or more on average. Enabled by default with [`Prepare::Background`].
    pub zero_fill: bool,
    /// Sync appended records to the disk; enabled by default. Otherwise acknowledged entries survive the end of the
    /// process, but not a power cut.
    pub sync: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_size: SEGMENT_SIZE, prepare: Prepare::Background, zero_fill: true, sync: true }
    }
}

impl Options {
    /// Sets [`Options::segment_size`].
    #[must_use]
    pub fn segment_size(self, segment_size: u64) -> Self {
        Self { segment_size, ..self }
    }

    /// Sets [`Options::prepare`], and [`Options::zero_fill`] to the corresponding default.
    #[must_use]
    pub fn prepare(self, prepare: Prepare) -> Self {
        Self { prepare, zero_fill: prepare == Prepare::Background, ..self }
    }

    /// Sets [`Options::sync`].
    #[must_use]
    pub fn sync(self, sync: bool) -> Self {
        Self { sync, ..self }
    }

    /// Sets [`Options::zero_fill`].
    #[must_use]
    pub fn zero_fill(self, zero_fill: bool) -> Self {
        Self { zero_fill, ..self }
    }
}

impl Wal {
    /// Creates a log in `dir`, and creates that directory and its parents if they are missing. The first segment gets
    /// its name only when it is complete and durable, so a crash leaves a whole log or none.
    ///
    /// An existing directory stays in place with its other files. It may be a symbolic link or a mount point. The log
    /// owns the names of segments, these names with the suffix `.broken`, `0.tmp` and `1.tmp`.
    ///
    /// `metadata` is opaque and repeated at the start of each segment.
    ///
    /// # Errors
    /// [`Error::Exists`], [`Error::Locked`] while another handle creates the same log, [`Error::NoSpace`], or an error of
    /// the file system.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: impl Into<PathBuf>,
        metadata: &[u8],
        options: Options,
    ) -> Result<Self> {
        let dir = dir.into();
        let disk = anchor(disk, &dir);
        let check_absent = || match dir::exists(&*disk, &dir)? {
            true => Err(Error::Exists { dir: dir.clone() }),
            false => Ok(()),
        };
        check_absent()?;
        dir::create(&*disk, &dir)?;
        let draft = Draft::lock(&*disk, &dir)?;
        // Another handle may have finished its log before this one got the lock.
        check_absent()?;
        let name = SegmentName { seq: 0, index: 0 };
        let (head, crc) = first_records(metadata);
        let file = draft.publish(name, &head, options.segment_size)?;

        Self::start(Start {
            disk,
            dir,
            options,
            metadata: Bytes::copy_from_slice(metadata),
            state: HardState::default(),
            order: Order::after(0, 0),
            crc,
            held: Held::new(name, file),
            written: head.len() as u64,
        })
    }

    /// Opens a log for appending and locks its segments. Reading starts after `snapshot`, or at the beginning for
    /// `SnapshotId::default()`. [`Opening`] returns the entries.
    ///
    /// # Errors
    /// Those of [`Wal::open`].
    pub fn open_at(
        disk: Arc<dyn Disk>,
        dir: impl Into<PathBuf>,
        snapshot: SnapshotId,
        options: Options,
    ) -> Result<Opening> {
        Self::open(disk, dir, snapshot.index, snapshot.term, options)
    }

    /// Opens a log like [`Wal::open_at`], with the index and term of the snapshot as separate arguments; `(0, 0)` is
    /// the beginning.
    ///
    /// # Errors
    /// [`Error::NotALog`], [`Error::SnapshotNotCovered`], [`Error::MissingSegments`], [`Error::Locked`], or an error
    /// of the file system.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: impl Into<PathBuf>,
        index: u64,
        term: u64,
        options: Options,
    ) -> Result<Opening> {
        let dir = dir.into();
        let disk = anchor(disk, &dir);
        let (names, unwritten) = dir::segments_from(&*disk, &dir, index)?;
        let held = Held::lock(&*disk, &dir, &names)?;
        // A writer may have begun further segments, and unlocked these, since they were listed.
        let listed = unwritten.unwrap_or(held.last_name());
        if let Some(newer) = dir::segments(&*disk, &dir)?.pop().filter(|last| *last != listed) {
            return Err(Error::Locked { path: dir.join(newer.to_string()) });
        }
        let replay = Replay::new(Arc::clone(&disk), dir.clone(), names, index, term)?;
        Ok(Opening { disk, dir, options, held, unwritten, replay, end: None })
    }
}

/// A locked log that must be replayed before it can be written.
///
/// Iterate over the entries (see [`Replay`] for overwritten entries) and call [`finish`](Opening::finish), or use
/// [`read_all`](Opening::read_all). Dropping the value releases the locks and changes nothing.
#[derive(Debug)]
#[must_use = "the log is only open once it was replayed"]
pub struct Opening {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    held: Held,
    /// An unwritten newest segment, which is not part of the log.
    unwritten: Option<SegmentName>,
    replay: Replay,
    end: Option<DurableEnd>,
}

impl Iterator for Opening {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.replay.next()
    }
}

impl Opening {
    /// Requires that the log reaches an earlier [`Wal::end`]. Otherwise it is damaged, and stays unchanged.
    pub fn reaching(self, end: DurableEnd) -> Self {
        Self { end: Some(end), ..self }
    }

    /// A place before the next entry of the iterator. Only records that the iterator skips lie between.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        self.replay.records().bookmark()
    }

    /// Reads all valid entries and opens the log.
    ///
    /// # Errors
    /// Those of [`Opening::finish`].
    pub fn read_all(mut self) -> Result<(Wal, Recovery, Vec<Entry>)> {
        let mut entries = Vec::new();
        self.replay.read_entries(&mut entries)?;
        let (wal, recovery) = self.finish()?;
        Ok((wal, recovery, entries))
    }

    /// Reads the rest of the log and opens it for appending. A torn last write is removed after the segment was copied
    /// (see [`Recovery::repair`]). Other bytes after the end are cleared, and an unwritten newest segment is renamed.
    /// On return, all replayed records are durable.
    ///
    /// # Errors
    /// [`Error::Damaged`] and similar errors, before any change; [`Error::SnapshotNotFound`]; an error of the file
    /// system.
    pub fn finish(mut self) -> Result<(Wal, Recovery)> {
        while self.replay.next_entry()?.is_some() {}
        if let Some(end) = &self.end {
            end.check_reached(self.replay.records())?;
        }
        let mut recovery = self.replay.recovery()?;
        let (records, order) = self.replay.into_parts();
        let tail = records.into_tail();
        let last = &**self.held.last_file();
        let path = self.dir.join(self.held.last_name().to_string());
        recovery.repair = match recovery.end.torn {
            Some(torn) => Some(repair::cut_off(&*self.disk, &path, last, tail.offset, torn)?),
            None => clear_behind(&path, last, tail).map(|()| None::<Repair>)?,
        };
        if let Some(name) = self.unwritten {
            // A torn write in the previous segment is more informative, so report that instead.
            let set_aside = repair::set_aside(&*self.disk, &self.dir.join(name.to_string()))?;
            recovery.repair.get_or_insert(set_aside);
        }
        // If the previous process was killed, the records may exist only in the page cache. Sync them and the last
        // rename now, because the caller relies on them.
        last.sync_data().map_err(|e| Error::io("sync", &path, e))?;
        self.disk.sync_dir(&self.dir).map_err(|e| Error::io("sync", &self.dir, e))?;

        let mut wal = Wal::start(Start {
            disk: self.disk,
            dir: self.dir,
            options: self.options,
            metadata: recovery.metadata.clone(),
            state: recovery.hard_state,
            order,
            crc: tail.crc,
            held: self.held,
            written: tail.offset,
        })?;
        if !tail.offset.is_multiple_of(FRAME_ALIGNMENT) {
            // etcd 2 has written the last frame. A length field behind it could cross a sector boundary, and a power cut could
            // lose one half of it.
            wal.cut()?;
        }
        Ok((wal, recovery))
    }
}

/// Ensures that only zeros follow the end of the log, so that old bytes cannot appear after new records.
///
/// A file that already ends in zeros is not changed, so opening a valid log needs no disk space.
fn clear_behind(path: &Path, file: &dyn File, tail: Tail) -> Result<()> {
    if dir::is_zero(path, file, tail.offset, tail.file_len)? {
        return Ok(());
    }
    file.set_len(tail.offset).map_err(|e| Error::io("clear the end of", path, e))?;
    // Sync the zeros before new records are written. Otherwise a power cut could restore parts of the old bytes
    // between the new records.
    file.sync_data().map_err(|e| Error::io("sync", path, e))?;
    match file.allocate(tail.offset, tail.file_len - tail.offset) {
        // The writer reserves its space later.
        Err(e) if is_no_space(&e) => Ok(()),
        allocated => allocated.map_err(|e| Error::io("preallocate", path, e)),
    }
}
