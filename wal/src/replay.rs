//! Replays a log from a snapshot on: determines the valid entries and the last hard state.
//!
//! This module only reads. Module `open` opens logs for appending.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::Disk;

use crate::dir;
use crate::entry::Entry;
use crate::error::{Damage, Error, Result};
use crate::name::SegmentName;
use crate::order::Order;
use crate::record::{HardState, Record, SnapshotMark};
use crate::records::{End, Position, Records, open_reader};
use crate::repair::Repair;
use crate::segment::Step;

/// Result of a replay, in addition to the entries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The metadata that was passed at the creation of the log.
    pub metadata: Bytes,
    /// The last hard state; empty if none was saved.
    pub hard_state: HardState,
    /// Index of the last entry, or of the snapshot if no entry follows it.
    pub last_index: u64,
    /// Whether the log contains a record of the requested snapshot. Always true for an index above 0. A log whose
    /// first segment has no snapshot record can still be read from the beginning.
    pub snapshot_found: bool,
    /// The end of the log, with the description of a torn last write.
    pub end: End,
    /// The repair of a torn write, if one was necessary.
    pub repair: Option<Repair>,
}

/// The entries of a log after a snapshot, in the order in which they were written.
///
/// An entry invalidates all earlier entries with the same or a higher index. This also holds for entries that the
/// snapshot covers, and for a snapshot that replaces the log. The iterator does not return those, so finally all
/// entries above [`Recovery::last_index`] are invalid too. [`Replay::read_all`] applies these rules; a caller that
/// iterates must apply them itself.
///
/// The iterator uses about 1 MiB of memory, or the size of the largest record. It ends after an error.
#[derive(Debug)]
pub struct Replay {
    records: Records,
    dir: PathBuf,
    at: SnapshotMark,
    order: Order,
    hard_state: HardState,
    snapshot_found: bool,
    /// Index and term of the last entry that the snapshot covers, or of a snapshot that replaced the log.
    below: (u64, u64),
    failed: bool,
}

impl Replay {
    /// Opens a log for reading after the snapshot `(index, term)`, without locks; `(0, 0)` is the beginning.
    ///
    /// # Errors
    /// [`Error::NotALog`], [`Error::MissingSegments`], [`Error::SnapshotNotCovered`], or an error of the file system.
    pub fn open(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, index: u64, term: u64) -> Result<Self> {
        let dir = dir.into();
        let (segments, _) = dir::segments_from(&*disk, &dir, index)?;
        Self::new(disk, dir, segments, index, term)
    }

    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        segments: Vec<SegmentName>,
        index: u64,
        term: u64,
    ) -> Result<Self> {
        Ok(Self {
            records: Records::new(disk, dir.clone(), segments)?,
            dir,
            at: SnapshotMark::new(index, term),
            order: Order::after(index, term),
            hard_state: HardState::default(),
            snapshot_found: false,
            below: (0, 0),
            failed: false,
        })
    }

    /// Reads the rest of the log and returns the result. Remaining entries are checked and dropped.
    ///
    /// # Errors
    /// Those of the iterator, and [`Error::SnapshotNotFound`].
    pub fn finish(mut self) -> Result<Recovery> {
        while self.next_entry()?.is_some() {}
        self.recovery()
    }

    /// Reads all valid entries.
    ///
    /// # Errors
    /// Those of [`Replay::finish`].
    pub fn read_all(mut self) -> Result<(Recovery, Vec<Entry>)> {
        let mut entries = Vec::new();
        self.read_entries(&mut entries)?;
        Ok((self.recovery()?, entries))
    }

    /// Reads the rest of the log and removes overwritten entries.
    pub(crate) fn read_entries(&mut self, entries: &mut Vec<Entry>) -> Result<()> {
        while let Some(entry) = self.next_entry()? {
            while entries.pop_if(|earlier| earlier.index >= entry.index).is_some() {}
            entries.push(entry);
        }
        // Remove entries that were invalidated by an entry below the snapshot or by another snapshot.
        entries.truncate(entries.partition_point(|entry| entry.index < self.order.next()));
        Ok(())
    }

    /// The result of the replay. Call this only at the end of the log.
    pub(crate) fn recovery(&self) -> Result<Recovery> {
        if !self.snapshot_found && self.at.index > 0 {
            return Err(Error::SnapshotNotFound { dir: self.dir.clone(), index: self.at.index });
        }
        let (Some(end), Some(metadata)) = (self.records.end(), self.records.metadata()) else {
            unreachable!("the end of a log was reached without its head");
        };
        Ok(Recovery {
            metadata: metadata.clone(),
            hard_state: self.hard_state,
            last_index: self.order.next() - 1,
            snapshot_found: self.snapshot_found,
            end: *end,
            repair: None,
        })
    }

    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    pub(crate) fn into_parts(self) -> (Records, Order) {
        (self.records, self.order)
    }

    /// Returns the next entry after the snapshot. Processes all other records.
    #[inline]
    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some((offset, entry)) = self.records.next_usual_entry() {
                if self.admit(offset, &entry)? {
                    return Ok(Some(entry));
                }
                continue;
            }
            let Some((position, record)) = self.records.next_record()? else { return Ok(None) };
            match record {
                Record::Entry(entry) => {
                    if self.admit(position.offset, &entry)? {
                        return Ok(Some(entry));
                    }
                }
                Record::State(state) => {
                    self.order.observe_term(state.term);
                    self.hard_state = state;
                }
                Record::Snapshot(mark) if mark.index == self.at.index => {
                    self.check_mark(position, &mark)?;
                    self.snapshot_found = true;
                    if self.below != (mark.index, mark.term) {
                        // The log does not contain the last entry of this snapshot, so a leader has sent it and it
                        // replaces the log.
                        self.order.rewind_below_base(mark.term);
                        self.below = (mark.index, mark.term);
                    }
                }
                Record::Snapshot(mark) => self.order.observe_snapshot(mark.index),
                Record::Metadata(_) | Record::Crc(_) => {}
            }
        }
    }

    /// Processes an entry at this offset. Returns whether it is after the snapshot.
    #[inline]
    fn admit(&mut self, offset: u64, entry: &Entry) -> Result<bool> {
        if entry.index <= self.at.index {
            self.below = (entry.index, entry.term);
            self.order.rewind_below_base(entry.term);
            return Ok(false);
        }
        self.order
            .admit(entry.index, entry.term)
            .map_err(|error| self.records.damaged(offset, Damage::Order(error)))?;
        Ok(true)
    }

    fn check_mark(&self, position: Position, mark: &SnapshotMark) -> Result<()> {
        if mark.term == self.at.term {
            return Ok(());
        }
        Err(Error::SnapshotMismatch {
            path: self.records.path().to_owned(),
            offset: position.offset,
            index: mark.index,
            expected: self.at.term,
            found: mark.term,
        })
    }
}

impl Iterator for Replay {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let next = self.next_entry();
        self.failed = next.is_err();
        next.transpose()
    }
}

/// Returns the records of all usable snapshots, in the order of the log. A snapshot is usable if its index is at most
/// the last commit index, and if no entry that it covers follows its record. Reads all segments without locks and
/// ignores a torn last write.
///
/// # Errors
/// Those of [`Records`].
pub fn valid_snapshots(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Result<Vec<SnapshotMark>> {
    Ok(Marks::read(Records::open(disk, dir)?)?.committed())
}

/// Returns the record of the usable snapshot with the highest index, or the default if there is none. The result is that
/// of [`valid_snapshots`], but this function reads only the last segments if they contain the record.
///
/// # Errors
/// Those of [`Records`], for the segments that are read.
pub fn newest_snapshot(disk: &Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Result<SnapshotMark> {
    newest_mark(disk, &dir.into(), false)
}

/// Implements [`newest_snapshot`]. With `if_needed`, a snapshot above the commit index counts too if the log lacks entries before it.
pub(crate) fn newest_mark(disk: &Arc<dyn Disk>, dir: &Path, if_needed: bool) -> Result<SnapshotMark> {
    let mut names = dir::segments(&**disk, dir)?;
    dir::take_unwritten(&**disk, dir, &mut names)?;
    dir::check_sequence(dir, &names)?;
    let mut count = 1;
    loop {
        let first = names.len().saturating_sub(count);
        let records = Records::new(Arc::clone(disk), dir.to_owned(), names[first..].to_vec())?;
        let marks = Marks::read(records)?;
        let committed = marks.newest_up_to(marks.commit);
        let lacks_entries = committed < marks.gap() || first == 0 && committed < names[0].index;
        let marks = if if_needed && lacks_entries { marks.all } else { marks.committed() };
        let newest = marks.into_iter().max_by_key(|mark| mark.index);
        // The name of a segment contains the index of the next entry at its creation. All earlier snapshots are below.
        // The log cannot open at a snapshot before its oldest segment, so such a one does not end the search.
        let is_final =
            |mark: &SnapshotMark| mark.index + 1 >= names[first].index && mark.index >= names[0].index;
        if first == 0 || newest.as_ref().is_some_and(is_final) {
            return Ok(newest.unwrap_or_default());
        }
        count *= 2;
    }
}

/// Index of the newest usable snapshot in `segments`, which are all of a closed log; 0 if there is none.
pub(crate) fn newest_index(disk: &dyn Disk, dir: &Path, segments: &[SegmentName]) -> Result<u64> {
    let mut marks = Marks::default();
    for name in segments {
        let mut reader = open_reader(disk, dir, *name, None)?;
        while let Step::Record { record, .. } = reader.next(segments.last() == Some(name))? {
            marks.follow(record);
        }
    }
    // A log without commits has no use for that index.
    Ok(marks.newest_up_to(if marks.commit == 0 { u64::MAX } else { marks.commit }))
}

/// The snapshot records of a log, and the facts that decide which of them count.
#[derive(Default)]
struct Marks {
    all: Vec<SnapshotMark>,
    commit: u64,
    /// Index of the last entry.
    last: u64,
    /// First index and term of each run of entries, as far as they were read.
    terms: Vec<(u64, u64)>,
    /// Index of the last entry that the log has skipped or replaced by a snapshot.
    gap: u64,
    /// Index and term of a snapshot that replaces the log, until the next entry shows which of the two was continued.
    replacement: Option<(u64, u64)>,
}

impl Marks {
    fn read(mut records: Records) -> Result<Self> {
        let mut marks =
            Self { last: records.next_position().segment.index.saturating_sub(1), ..Self::default() };
        while let Some((_, record)) = records.next_record()? {
            marks.follow(record);
        }
        Ok(marks)
    }

    #[inline]
    fn follow(&mut self, record: Record) {
        match record {
            Record::Snapshot(mut mark) => {
                // Copy the membership. A reference would keep the whole block in memory.
                mark.conf_state = mark.conf_state.map(|bytes| Bytes::copy_from_slice(&bytes));
                let run = self.terms.iter().rfind(|(first, _)| *first <= mark.index);
                if mark.index > self.last || run.is_some_and(|(_, term)| *term != mark.term) {
                    self.replacement = self.replacement.max(Some((mark.index, mark.term)));
                }
                self.all.push(mark);
            }
            Record::State(state) => self.commit = state.commit,
            Record::Entry(entry) => {
                // After a snapshot is installed, the log never contains entries that it covers. If one follows, the
                // process ended before it saved the matching hard state, and the snapshot was not installed. It stays
                // invalid even if the commit index reaches it later.
                self.all.retain(|mark| mark.index < entry.index);
                let before = entry.index - 1;
                let replaces = self
                    .replacement
                    .take()
                    .is_some_and(|(index, term)| index == before && term <= entry.term);
                if before > std::mem::replace(&mut self.last, entry.index) || replaces {
                    self.gap = before;
                    self.terms.clear();
                }
                while self.terms.pop_if(|(first, _)| *first > before).is_some() {}
                if self.terms.last().is_none_or(|(_, term)| *term != entry.term) {
                    self.terms.push((entry.index, entry.term));
                }
            }
            Record::Metadata(_) | Record::Crc(_) => {}
        }
    }

    /// Index of the last entry that only a snapshot has.
    fn gap(&self) -> u64 {
        self.replacement.map_or(self.gap, |(index, _)| index)
    }

    fn newest_up_to(&self, limit: u64) -> u64 {
        self.all.iter().map(|mark| mark.index).filter(|index| *index <= limit).max().unwrap_or(0)
    }

    fn committed(mut self) -> Vec<SnapshotMark> {
        self.all.retain(|mark| mark.index <= self.commit);
        self.all
    }
}

/// Checks a log after the snapshot `(index, term)`, without locks or changes. Another process may write it meanwhile.
///
/// # Errors
/// Those of [`Replay::finish`].
pub fn verify(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>, index: u64, term: u64) -> Result<Recovery> {
    Replay::open(disk, dir, index, term)?.finish()
}
