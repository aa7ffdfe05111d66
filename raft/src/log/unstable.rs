//! The part of the log that is not yet known to be durable: at most one snapshot, followed by entries.

use std::collections::VecDeque;

use super::EntryId;
use crate::proto::{Entry, Snapshot};

/// Entries `offset..end`. Those before `offset_in_progress` were handed out to be persisted.
///
/// Invariants: `entries[i].index == offset + i`; `offset <= offset_in_progress <= end`; the index of a snapshot is not
/// below `offset - 1`.
#[derive(Clone, Debug)]
pub(crate) struct Unstable {
    snapshot: Option<Box<Snapshot>>,
    snapshot_in_progress: bool,
    entries: VecDeque<Entry>,
    offset: u64,
    offset_in_progress: u64,
}

impl Unstable {
    pub(super) fn new(offset: u64) -> Self {
        Self {
            snapshot: None,
            snapshot_in_progress: false,
            entries: VecDeque::new(),
            offset,
            offset_in_progress: offset,
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// The index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.offset + self.entries.len() as u64
    }

    pub(super) fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_deref()
    }

    pub(super) fn snapshot_id(&self) -> Option<EntryId> {
        self.snapshot.as_ref().map(|s| EntryId { index: s.metadata.index, term: s.metadata.term })
    }

    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index < self.offset {
            return self.snapshot_id().filter(|id| id.index == index).map(|id| id.term);
        }
        self.entries.get((index - self.offset) as usize).map(|e| e.term)
    }

    /// Copies entries from `low` on to `out`, up to `max_bytes` encoded bytes. Returns their encoded bytes.
    pub(super) fn slice(
        &self,
        low: u64,
        high: u64,
        max_bytes: u64,
        at_least_one: bool,
        out: &mut Vec<Entry>,
    ) -> u64 {
        let (start, end) = ((low - self.offset) as usize, (high - self.offset) as usize);
        let (mut free, mut bytes) = (at_least_one, 0u64);
        for e in self.entries.range(start..end) {
            let more = bytes + e.encoded_len() as u64;
            if more > max_bytes && !free {
                break;
            }
            (free, bytes) = (false, more);
            out.push(e.clone());
        }
        bytes
    }

    /// Whether there are entries, handed out or not.
    pub(crate) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    pub(crate) fn has_next_entries(&self) -> bool {
        self.offset_in_progress < self.end()
    }

    /// Copies the entries that were not handed out yet to `out`.
    pub(crate) fn next_entries(&self, out: &mut Vec<Entry>) {
        // Mostly there is one entry. For it, this loop is faster than `extend`.
        for e in self.entries.range((self.offset_in_progress - self.offset) as usize..) {
            out.push(e.clone());
        }
    }

    /// The snapshot, if it was not handed out yet.
    pub(crate) fn next_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot().filter(|_| !self.snapshot_in_progress)
    }

    /// Marks all entries and the snapshot as handed out.
    pub(crate) fn accept_in_progress(&mut self) {
        self.offset_in_progress = self.end();
        self.snapshot_in_progress = self.snapshot.is_some();
    }

    /// Marks the entries up to `id` as durable, unless they were replaced since they were handed out.
    pub(crate) fn stable_to(&mut self, id: EntryId) {
        // A different term means that the written entries were replaced meanwhile. Entries below `offset` are already
        // known to be durable.
        if id.index < self.offset || self.term(id.index) != Some(id.term) {
            return;
        }
        while self.offset <= id.index {
            self.entries.pop_front();
            self.offset += 1;
        }
        self.offset_in_progress = self.offset_in_progress.max(self.offset);
    }

    /// Marks the snapshot at `index` as durable.
    pub(crate) fn stable_snapshot_to(&mut self, index: u64) {
        if self.snapshot_id().is_some_and(|id| id.index == index) {
            self.snapshot = None;
            self.snapshot_in_progress = false;
        }
    }

    pub(super) fn restore(&mut self, snapshot: Box<Snapshot>) {
        self.offset = snapshot.metadata.index + 1;
        self.offset_in_progress = self.offset;
        self.entries.clear();
        self.snapshot = Some(snapshot);
        self.snapshot_in_progress = false;
    }

    /// Appends `entries` and discards all existing ones from the first new index on.
    pub(super) fn truncate_and_append(&mut self, entries: Vec<Entry>) {
        let Some(from) = entries.first().map(|e| e.index) else { return };
        if from <= self.offset {
            // The new entries replace durable ones. Storage discards those when it writes the new entries.
            self.offset = from;
            self.entries.clear();
        } else {
            self.entries.truncate((from - self.offset) as usize);
        }
        self.offset_in_progress = self.offset_in_progress.min(from);
        for e in entries {
            self.entries.push_back(e);
        }
    }
}
