//! The size of the history: the bytes of old values and deletions that a compaction would free.

use std::collections::VecDeque;

use stanchion_mvcc::{self as mvcc, ReadTxn};

/// The measured part of the history. A store measures only when it is large enough to exceed a limit.
#[derive(Debug, Default)]
pub(crate) struct HistorySize {
    /// The revisions that have made rows obsolete, in order, with the bytes of these rows.
    revisions: VecDeque<(i64, u64)>,
    /// The sum of these bytes.
    pub(crate) bytes: u64,
    /// The last measured revision.
    measured: i64,
}

impl HistorySize {
    /// Measures about `changes` further changes. Returns whether it has reached the revision `durable`. No compaction may be
    /// unfinished, because a rollback could undo it.
    pub(crate) fn measure(&mut self, view: &ReadTxn, durable: i64, changes: usize) -> mvcc::Result<bool> {
        let oldest = view.compact_revision().max(1);
        while let Some((_, bytes)) = self.revisions.pop_front_if(|(revision, _)| *revision <= oldest) {
            self.bytes -= bytes;
        }
        self.measured = self.measured.max(oldest);
        if self.measured < durable {
            let sizes = view.obsolete_bytes(self.measured + 1, changes)?;
            self.measured = sizes.last().map_or(durable, |(revision, _)| durable.min(*revision));
            for size in sizes.into_iter().filter(|(revision, bytes)| *revision <= durable && *bytes > 0) {
                self.revisions.push_back(size);
                self.bytes += size.1;
            }
        }
        Ok(self.measured >= durable)
    }

    /// The oldest revision at which a compaction frees something, and leaves at most `limit` bytes.
    pub(crate) fn revision_within(&self, limit: u64) -> Option<i64> {
        let mut left = self.bytes;
        self.revisions.iter().find_map(|(revision, bytes)| {
            left -= bytes;
            (left <= limit).then_some(*revision)
        })
    }
}
