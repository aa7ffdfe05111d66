//! The entries of the log: their terms, their places in the files, and copies of some in memory.

use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use stanchion_disk::{Disk, SnapshotId};
use stanchion_raft::{Entry, StorageError};
use stanchion_wal::{Bookmark, Record, Records};

use crate::{Error, Result};

/// Number of runs that stay in memory after a read: one for each follower in a group of five.
const PAGES_MAX: usize = 4;

/// The size of an entry in the log or in memory, in bytes. The constant covers its frame, and also the struct.
fn size(entry: &Entry) -> u64 {
    entry.data.len() as u64 + 64
}

/// Consecutive entries that follow each other in the files, and are read together. It ends where the next run begins.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// Index of its first entry.
    first: u64,
    /// Size of all earlier runs. Only differences have a meaning.
    offset: u64,
    /// A place before its first entry. Entries between the two have lower indexes.
    bookmark: Bookmark,
}

/// The entries after a base, which is the last compacted one.
pub(crate) struct Entries {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Size in bytes at which a run ends.
    run_size: u64,
    /// First index and term of each sequence of equal terms. The first one begins at the base.
    terms: Vec<SnapshotId>,
    last: u64,
    /// Indexes of the configuration changes, ascending.
    changes: Vec<u64>,
    /// The runs in order. The first one begins directly after the base.
    runs: Vec<Run>,
    /// Offset at the end of the last run.
    end: u64,
    /// The newest entries, up to the last one, and their size.
    cache: VecDeque<Entry>,
    cached: u64,
    /// The runs that were read last, oldest first; none is empty. A follower that lags needs one for several messages.
    pages: Mutex<Vec<Vec<Entry>>>,
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries")
            .field("first", &self.first())
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

impl Entries {
    /// Creates an empty list for the log in `dir`.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, run_size: u64, base: SnapshotId) -> Self {
        let (changes, runs, cache, pages) = Default::default();
        Self {
            disk,
            dir,
            run_size,
            terms: vec![base],
            last: base.index,
            changes,
            runs,
            end: 0,
            cache,
            cached: 0,
            pages,
        }
    }

    pub(crate) fn first(&self) -> u64 {
        self.terms[0].index + 1
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn term(&self, index: u64) -> Result<u64, StorageError> {
        if index > self.last {
            return Err(StorageError::Unavailable { index, last: self.last });
        }
        let before = &self.terms[..self.terms.partition_point(|start| start.index <= index)];
        before.last().map(|start| start.term).ok_or(StorageError::Compacted { index, first: self.first() })
    }

    /// Notes an entry that the log has behind `bookmark`. It replaces the entries from its index on, which must be from
    /// the first to the next one.
    pub(crate) fn note(&mut self, entry: &Entry, bookmark: Bookmark) {
        let Entry { index, term, .. } = *entry;
        self.truncate(index - 1);
        if self.runs.last().is_none_or(|run| self.end - run.offset >= self.run_size) {
            self.runs.push(Run { first: index, offset: self.end, bookmark });
        }
        if self.terms.last().is_some_and(|start| start.term != term) {
            self.terms.push(SnapshotId { index, term });
        }
        self.changes.extend(entry.is_conf_change().then_some(index));
        (self.last, self.end) = (index, self.end + size(entry));
    }

    /// Notes an entry, and keeps it in memory.
    pub(crate) fn push(&mut self, entry: &Entry, bookmark: Bookmark) {
        self.note(entry, bookmark);
        self.cached += size(entry);
        self.cache.push_back(entry.clone());
    }

    /// Removes the entries after `last`. The next entry begins a run, because the removed ones stay in the file.
    pub(crate) fn truncate(&mut self, last: u64) {
        if last >= self.last {
            return;
        }
        self.last = last;
        self.terms.truncate(self.terms.partition_point(|start| start.index <= last));
        self.changes.truncate(self.changes.partition_point(|index| *index <= last));
        self.runs.truncate(self.runs.partition_point(|run| run.first <= last));
        self.end = self.runs.last().map_or(self.end, |run| run.offset + self.run_size);
        while let Some(entry) = self.cache.pop_back_if(|entry| entry.index > last) {
            self.cached -= size(&entry);
        }
        self.pages.get_mut().clear();
    }

    /// Removes all entries, and continues after `base`.
    pub(crate) fn restart(&mut self, base: SnapshotId) {
        *self = Self::new(self.disk.clone(), self.dir.clone(), self.run_size, base);
    }

    /// Removes the oldest runs, but keeps the entries after `index`, and at least `kept` bytes before them.
    pub(crate) fn compact(&mut self, index: u64, kept: u64) {
        let limit = self.offset(index + 1).saturating_sub(kept);
        let removed = self.runs.partition_point(|run| run.offset <= limit && run.first <= index + 1);
        self.runs.drain(..removed.saturating_sub(1));
        let base = self.runs.first().map_or(self.last, |run| run.first - 1);
        self.terms.drain(..self.terms.partition_point(|start| start.index <= base) - 1);
        self.terms[0].index = base;
        self.changes.retain(|index| *index > base);
    }

    /// Drops the oldest entries from memory, until they have at most `most` bytes. They must be in the file.
    pub(crate) fn trim_cache(&mut self, most: u64) {
        while let Some(entry) = self.cache.pop_front_if(|_| self.cached > most) {
            self.cached -= size(&entry);
        }
    }

    /// Whether one of the entries `low..high` changes the configuration.
    pub(crate) fn has_change_between(&self, low: u64, high: u64) -> bool {
        self.changes
            .get(self.changes.partition_point(|index| *index < low))
            .is_some_and(|index| *index < high)
    }

    /// The size of the entries `low..high` in bytes, rounded to whole runs.
    pub(crate) fn size_between(&self, low: u64, high: u64) -> u64 {
        self.offset(high).saturating_sub(self.offset(low))
    }

    /// The offset of the run with this entry, or the end for a later one.
    fn offset(&self, index: u64) -> u64 {
        match self.runs.get(self.run_of(index)) {
            Some(run) if index <= self.last => run.offset,
            _ => self.end,
        }
    }

    fn run_of(&self, index: u64) -> usize {
        self.runs.partition_point(|run| run.first <= index).saturating_sub(1)
    }

    /// Implements [`Storage::entries`](stanchion_raft::Storage::entries). After an error, `out` is unchanged.
    pub(crate) fn read(&self, low: u64, high: u64, max_bytes: u64, out: &mut Vec<Entry>) -> Result<()> {
        if low < self.first() {
            return Err(StorageError::Compacted { index: low, first: self.first() }.into());
        }
        if high > self.last + 1 {
            return Err(StorageError::Unavailable { index: high - 1, last: self.last }.into());
        }
        let (before, mut bytes) = (out.len(), 0);
        for index in low..high {
            let entry = self.get(index).inspect_err(|_| out.truncate(before))?;
            bytes += entry.encoded_len() as u64;
            if index > low && bytes > max_bytes {
                break;
            }
            out.push(entry);
        }
        Ok(())
    }

    fn get(&self, index: u64) -> Result<Entry> {
        let cached_from = self.last + 1 - self.cache.len() as u64;
        if index >= cached_from {
            return Ok(self.cache[(index - cached_from) as usize].clone());
        }
        let mut pages = self.pages.lock();
        let at = self.run_of(index);
        let run = self.runs[at];
        let position = (index - run.first) as usize;
        if let Some(entry) =
            pages.iter().filter_map(|page| page.get(position)).find(|entry| entry.index == index)
        {
            return Ok(entry.clone());
        }
        // Drop a shorter copy of this run, and the run that the reader has just left.
        pages.retain(|page| page[0].index != run.first && page[0].index + page.len() as u64 != run.first);
        if pages.len() == PAGES_MAX {
            pages.remove(0);
        }
        let end = self.runs.get(at + 1).map_or(cached_from, |next| next.first.min(cached_from));
        let page = self.read_run(run, end)?;
        let entry = page[position].clone();
        pages.push(page);
        Ok(entry)
    }

    /// Reads the entries of a run before the index `end` from the files.
    fn read_run(&self, run: Run, end: u64) -> Result<Vec<Entry>> {
        let mut records = Records::open_at(self.disk.clone(), &self.dir, run.bookmark)?;
        let mut entries = Vec::with_capacity((end - run.first) as usize);
        for index in run.first..end {
            let entry = loop {
                match records.next_record()? {
                    Some((_, Record::Entry(entry))) if entry.index >= run.first => break Some(entry),
                    Some(_) => {}
                    None => break None,
                }
            };
            let entry = entry.filter(|entry| entry.index == index && self.term(index) == Ok(entry.term));
            let lost = || Error::Lost { dir: self.dir.clone(), what: format!("entry {index}") };
            entries.push(Entry::from(&entry.ok_or_else(lost)?));
        }
        Ok(entries)
    }
}
