//! Hand-out of committed entries, and their acknowledgement as applied.

use std::ops::RangeInclusive;

use super::RaftLog;
use crate::error::Error;
use crate::mutant::{self, Mutant};
use crate::proto::Entry;
use crate::storage::{Storage, StorageError};

impl<S: Storage> RaftLog<S> {
    /// Whether a snapshot waits to be persisted, handed out or not.
    pub(crate) fn has_pending_snapshot(&self) -> bool {
        self.unstable.snapshot_id().is_some()
    }

    fn max_appliable(&self, allow_unstable: bool) -> u64 {
        let committed =
            if mutant::active(Mutant::ApplyUncommitted) { self.last_index() } else { self.committed };
        if allow_unstable { committed } else { committed.min(self.unstable.offset() - 1) }
    }

    pub(crate) fn has_next_committed(&self, allow_unstable: bool) -> bool {
        !self.applying_paused
            && !self.paused_by_caller
            && !self.has_pending_snapshot()
            && self.applying < self.max_appliable(allow_unstable)
    }

    /// Copies the committed entries to be applied next to `out`, within the remaining byte limit. `out` must be empty.
    /// Returns their encoded bytes.
    pub(crate) fn next_committed(
        &self,
        allow_unstable: bool,
        out: &mut Vec<Entry>,
    ) -> Result<u64, StorageError> {
        if !self.has_next_committed(allow_unstable) {
            return Ok(0);
        }
        let budget = self.max_applying_bytes.saturating_sub(self.applying_bytes);
        let (next, last) = (self.applying + 1, self.max_appliable(allow_unstable));
        // Skips only if another entry follows. Otherwise the node would report work without ever returning an entry.
        let skips =
            mutant::active(Mutant::ApplySkipsAfterPage) && self.applying > self.applied && next < last;
        self.slice_into(next + u64::from(skips), last + 1, budget, out)
    }

    /// Records that the entries up to `last`, with `bytes` encoded bytes, were handed out to be applied.
    pub(crate) fn accept_applying(&mut self, last: u64, bytes: u64, allow_unstable: bool) {
        self.applying = last;
        self.applying_bytes += bytes;
        // Also pause if the limit cut this page. Otherwise the remaining entries would follow one by one, each
        // exceeding the limit.
        self.applying_paused = self.applying_bytes >= self.max_applying_bytes
            || self.applying < self.max_appliable(allow_unstable);
    }

    /// Records that the entries up to `index` are applied; `bytes` of them were handed out.
    pub(crate) fn applied_to(&mut self, index: u64, bytes: u64) -> Result<(), Error> {
        let range = (self.applied, self.committed);
        let uncommitted = index > self.committed && !mutant::active(Mutant::ApplyUncommitted);
        if index < self.applied || uncommitted {
            return Err(Error::AppliedOutOfRange { index, applied: range.0, committed: range.1 });
        }
        self.applied = index;
        self.applying = self.applying.max(index);
        self.applying_bytes = self.applying_bytes.saturating_sub(bytes);
        self.applying_paused = self.applying_bytes >= self.max_applying_bytes;
        Ok(())
    }

    /// Whether `test` accepts any entry in `(applied, committed]`.
    pub(crate) fn any_unapplied(&self, test: impl FnMut(&Entry) -> bool) -> Result<bool, Error> {
        // A pending snapshot replaces all entries up to its index.
        let applied = self.applied.max(self.unstable.snapshot_id().map_or(0, |id| id.index));
        self.scan(applied + 1..=self.committed, test)
    }

    /// Passes entries to `test` in order, until it accepts one. Returns whether it has. Reads the log page by page.
    pub(crate) fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        mut test: impl FnMut(&Entry) -> bool,
    ) -> Result<bool, Error> {
        let (mut low, last) = indexes.into_inner();
        while low <= last {
            let page = self.slice(low, last + 1, self.max_applying_bytes)?;
            if page.iter().any(&mut test) {
                return Ok(true);
            }
            low += page.len() as u64;
        }
        Ok(false)
    }
}

/// Total encoded bytes, as counted by the limit on entries that are handed out.
pub(crate) fn encoded_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|e| e.encoded_len() as u64).sum()
}
