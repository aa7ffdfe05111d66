//! Replication progress of one peer: its matching log prefix and its flow control.
//!
//! ```text
//!             accepted answer                     needs compacted entries
//!   Probe ----------------------> Replicate     Probe ------------------> Snapshot
//!     ^  rejection, unreachable      |            ^   status or accepted     |
//!     +------------------------------+            +--------------------------+
//! ```

use super::Inflights;
use crate::mutant::{self, Mutant};

/// Replication state of a peer. The states are those of etcd; the thesis (10.2.2) describes probing and pipelining.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProgressState {
    /// The peer's last matching index is unknown. The leader sends one message at a time (paper, 5.3).
    #[default]
    Probe,
    /// The peer accepts entries. The leader sends them in a pipeline.
    Replicate,
    /// The peer needs compacted entries (paper, 7). The leader sends no entries until the snapshot is delivered or has
    /// failed.
    Snapshot,
}

/// Replication progress of one peer, as known to the leader (paper, 5.3).
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Highest index known to be durable on the peer and to match this log (`matchIndex`: paper, figure 2).
    ///
    /// Invariant: `match_index < next`.
    pub match_index: u64,
    /// Index of the next entry to send (`nextIndex`: paper, figure 2).
    pub next: u64,
    /// Highest commit index sent to the peer. The message may have been lost, so this value only serves to avoid
    /// unnecessary messages.
    pub(crate) sent_commit: u64,
    /// The newest append to this peer, if it may still be in the queue of unsent messages. It can then be extended.
    pub(crate) queued: Option<Queued>,
    /// Replication state.
    pub state: ProgressState,
    /// Index of the snapshot being sent in [`ProgressState::Snapshot`]; otherwise 0.
    pub pending_snapshot: u64,
    /// Whether the peer was active since the last quorum check (thesis, 6.2).
    pub recent_active: bool,
    /// Whether appends wait for the next heartbeat response or acknowledgement.
    pub paused: bool,
    /// Whether a heartbeat response has caused an append since the last heartbeat interval.
    pub(crate) is_checked: bool,
    /// Whether a large append was sent since the peer has entered [`ProgressState::Probe`]. Further probes are empty: each
    /// heartbeat response causes one, and the first may still be in transit.
    pub(crate) has_large_probe: bool,
    /// Messages in flight. Used only in [`ProgressState::Replicate`].
    pub inflights: Inflights,
    /// Remaining replication budget until the next tick, in the units of
    /// [`Config::catch_up_bytes`](crate::Config::catch_up_bytes). `None` for a peer without a limit. Negative if the
    /// last entry exceeded the budget.
    pub(crate) pace: Option<i64>,
    /// Whether the node is a learner, that is, not a voter in either half (thesis, 4.2.1).
    pub is_learner: bool,
}

/// Position of an append in the queue of unsent messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queued {
    /// Number of the queue's generation. The append was sent if the queue has been taken since.
    pub(crate) filling: u64,
    /// Position in the queue.
    pub(crate) at: usize,
    /// Encoded bytes of its entries.
    pub(crate) bytes: u64,
}

impl Progress {
    pub(crate) fn new(next: u64, inflights: Inflights, is_learner: bool) -> Self {
        Self { next, inflights, is_learner, ..Self::default() }
    }

    fn reset_state(&mut self, state: ProgressState) {
        self.paused = false;
        self.has_large_probe = false;
        self.pending_snapshot = 0;
        self.state = state;
        self.queued = None;
        self.inflights.reset();
    }

    pub(crate) fn become_probe(&mut self) {
        // The peer may have installed the pending snapshot, so continue after it.
        let behind_snapshot = self.pending_snapshot + 1;
        self.reset_state(ProgressState::Probe);
        self.next = behind_snapshot.max(self.match_index + 1);
        self.sent_commit = self.sent_commit.min(self.next - 1);
    }

    pub(crate) fn become_replicate(&mut self) {
        self.reset_state(ProgressState::Replicate);
        self.next = self.match_index + 1;
    }

    pub(crate) fn become_snapshot(&mut self, index: u64) {
        self.reset_state(ProgressState::Snapshot);
        self.pending_snapshot = index;
        self.next = index + 1;
        self.sent_commit = index;
    }

    /// Forgets a snapshot that was not delivered.
    pub(crate) fn abandon_snapshot(&mut self) {
        self.pending_snapshot = 0;
    }

    /// Records that an append with `entries` entries and `bytes` payload bytes was sent.
    pub(crate) fn sent_entries(&mut self, entries: u64, bytes: u64) {
        match self.state {
            ProgressState::Replicate => {
                if entries > 0 {
                    self.next += entries;
                    self.inflights.add(self.next - 1, bytes);
                }
                // An empty message to a peer with a full window also pauses it. One such message per heartbeat
                // response is enough.
                self.paused = self.inflights.is_full();
            }
            ProgressState::Probe if entries > 0 || self.has_large_probe => self.paused = true,
            ProgressState::Probe | ProgressState::Snapshot => {}
        }
    }

    /// Records that `entries` entries with `bytes` payload bytes were added to the last append before it was sent.
    /// `was_empty` tells whether that append had no entries before.
    pub(crate) fn extended(&mut self, entries: u64, bytes: u64, was_empty: bool) {
        self.next += entries;
        if was_empty {
            self.inflights.add(self.next - 1, bytes);
        } else {
            self.inflights.extend_last(self.next - 1, bytes);
        }
        self.paused = self.inflights.is_full();
    }

    pub(crate) fn can_bump_commit(&self, commit: u64) -> bool {
        // The peer cannot commit beyond `next - 1`.
        commit > self.sent_commit && self.sent_commit < self.next - 1
    }

    /// Records an acknowledgement of `index`. Returns false if it is outdated.
    pub(crate) fn maybe_update(&mut self, index: u64) -> bool {
        if index <= self.match_index {
            return false;
        }
        self.match_index = index;
        self.next = self.next.max(index + 1);
        self.paused = false;
        true
    }

    /// Records the rejection of an append after index `rejected`. Returns false if it is outdated.
    pub(crate) fn maybe_decrease(&mut self, rejected: u64, hint: u64) -> bool {
        // A peer that has lost acknowledged entries would reject each repetition at once.
        if rejected <= self.match_index {
            return false;
        }
        if self.state == ProgressState::Replicate {
            self.next = self.match_index + 1;
        } else {
            if self.next - 1 != rejected {
                return false;
            }
            self.next = rejected.min(hint + 1).max(self.match_index + 1);
            self.paused = false;
        }
        self.sent_commit = self.sent_commit.min(self.next - 1);
        true
    }

    /// Allows one more append.
    pub(crate) fn resume(&mut self) {
        if !mutant::active(Mutant::ProbeNeverResumes) {
            self.paused = false;
        }
    }

    /// Whether no append may be sent (thesis, 10.2.2).
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.state == ProgressState::Snapshot || self.paused
    }
}
