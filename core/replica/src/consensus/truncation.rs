//! Log truncation: when to write a snapshot record, and how many entries to keep before it.
//!
//! Like etcd, the policy counts entries. It also counts bytes, so that large values do not fill the memory.

use bytes::Bytes;
use stanchion_raft::{ConfState, Role, SnapshotMetadata, Storage as _, StorageError};

use super::{Consensus, ConsensusError, Truncation};

/// Limits for log truncation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncationPolicy {
    /// Entries applied since the last snapshot record that cause a new one (`--snapshot-count`).
    pub snapshot_count: u64,
    /// Entries kept before a snapshot record, so that a slightly lagging member needs no snapshot. Responsive
    /// members that need older entries extend this up to eight times.
    pub catch_up_entries: u64,
    /// Bytes of applied entries since the last snapshot record that cause a new one.
    pub snapshot_bytes: u64,
    /// Maximum bytes of entries kept before a snapshot record; up to eight times as many for members that
    /// need them.
    pub log_bytes: u64,
}

/// Factor for both limits while members catch up from the log.
const LAGGARDS: u64 = 8;
/// Election timeouts for which the receiver of a snapshot may be silent. etcd keeps its log for 30 s.
const SILENCE_MAX: u32 = 30;

impl Default for TruncationPolicy {
    /// etcd 3.6's 10,000 and 5,000 entries. In bytes: a snapshot record per 16 MiB, and 64 MiB kept.
    fn default() -> Self {
        TruncationPolicy {
            snapshot_count: 10_000,
            catch_up_entries: 5_000,
            snapshot_bytes: 16 << 20,
            log_bytes: 64 << 20,
        }
    }
}

impl TruncationPolicy {
    pub(super) fn is_due(&self, applied: u64, snapshot_index: u64, bytes: u64) -> bool {
        applied.saturating_sub(snapshot_index) > self.snapshot_count || bytes > self.snapshot_bytes
    }

    /// The policy for members that catch up from the log.
    fn for_laggards(&self) -> TruncationPolicy {
        TruncationPolicy {
            catch_up_entries: self.catch_up_entries.saturating_mul(LAGGARDS),
            log_bytes: self.log_bytes.saturating_mul(LAGGARDS),
            ..*self
        }
    }

    /// First entry to keep when the snapshot record is at `index`. `sizes` are the entries' sizes in bytes,
    /// newest first.
    fn keep_from(&self, index: u64, sizes: impl Iterator<Item = u64>) -> u64 {
        let mut bytes = 0u64;
        let within = sizes.take_while(|size| {
            bytes = bytes.saturating_add(*size);
            bytes <= self.log_bytes
        });
        let kept = within.take(usize::try_from(self.catch_up_entries).unwrap_or(usize::MAX)).count() as u64;
        // Index 1 is the cluster's first membership entry, so the result is at least 2.
        (index + 1 - kept).max(2)
    }
}

/// A member that is receiving a snapshot.
#[derive(Debug, Default)]
pub(super) struct CatchingUp {
    /// Index of the snapshot that raft has announced. The state that is sent may be newer. If the member
    /// answers a heartbeat before it has installed that state, raft continues from this index and needs the
    /// entry's term.
    pub(super) index: u64,
    /// Ticks since the last response.
    pub(super) silent: u32,
    /// Number of entries that it lacked at the first truncation after it had the snapshot.
    pub(super) first_lag: Option<u64>,
}

impl<R> Consensus<R> {
    /// Requests a truncation at the last applied entry, independent of the limits. It is done when
    /// [`is_truncating`](Self::is_truncating) is false after the next outputs. After a change of version, this keeps
    /// entries that the other release cannot read out of the next start.
    pub fn truncate_now(&mut self) {
        if let Some((index, _)) = self.last_applied.filter(|(index, _)| *index > self.snapshot_index) {
            self.snapshot_index = index;
            self.applied_bytes = 0;
            self.truncating += usize::from(self.outputs.truncate_before.is_none());
            self.outputs.truncate_before = Some(self.keep_from(index));
        }
    }

    /// Whether a truncation is requested and not done.
    #[must_use]
    pub fn is_truncating(&self) -> bool {
        self.truncating > 0
    }

    /// First entry to keep when the log is truncated at `index`. Responsive members that still need older
    /// entries extend the range, so that load or large values do not force a snapshot on them. An absent member extends only the
    /// limit in bytes, which etcd lacks, and only while the log can still serve it.
    fn keep_from(&mut self, index: u64) -> u64 {
        let leads = self.leadership.role == Role::Leader;
        let laggards = self.truncation.for_laggards();
        let absent = TruncationPolicy { log_bytes: laggards.log_bytes, ..self.truncation };
        let [usual, absent, responsive] =
            [self.truncation, absent, laggards].map(|it| self.kept_by(it, index));
        let peers =
            self.node.peers().filter(|_| leads).map(|peer| (peer.match_index + 1, peer.recent_active));
        let needs = peers.filter(|&(next, is_active)| is_active || next >= absent);
        needs.map(|(next, _)| next.max(responsive)).fold(usual, u64::min)
    }

    /// First entry that `policy` keeps before a snapshot record at `index`.
    fn kept_by(&mut self, policy: TruncationPolicy, index: u64) -> u64 {
        let entries = self.node.storage_mut().entries_up_to(index);
        policy.keep_from(index, entries.rev().map(|entry| entry.data.len() as u64))
    }

    /// Truncates the log in memory after the log's files.
    pub fn handle_truncated(&mut self, truncation: &Truncation) -> Result<(), ConsensusError> {
        self.truncating = self.truncating.saturating_sub(1);
        self.stall.progress();
        let SnapshotMetadata { index, conf_state, .. } = &truncation.snapshot.metadata;
        self.snapshot_index = self.snapshot_index.max(*index);
        let keep_from = truncation.keep_from.min(self.needed_from());
        self.truncate_memory(*index, conf_state.clone(), keep_from)
    }

    /// Removes the applied entries of a member without others from memory, so that the next truncation keeps none. A new
    /// member always starts with a snapshot.
    pub(super) fn forget_applied(&mut self) -> Result<(), ConsensusError> {
        match self.last_applied {
            Some((index, _)) if self.is_alone() => {
                self.truncate_memory(index, self.node.conf_state(), index + 1)
            }
            _ => Ok(()),
        }
    }

    /// Records a snapshot at `index` and removes the entries before `keep_from` from memory.
    fn truncate_memory(
        &mut self,
        index: u64,
        conf_state: ConfState,
        keep_from: u64,
    ) -> Result<(), ConsensusError> {
        let log = self.node.storage_mut();
        match log.create_snapshot(index, conf_state, Bytes::new()) {
            // A later truncation or a leader's snapshot may have come first.
            Ok(_) | Err(StorageError::SnapshotOutOfDate { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if keep_from > log.first_index()? {
            log.compact(keep_from - 1)?;
        }
        Ok(())
    }

    /// Lowest index that the log must retain for members that are receiving a snapshot. Truncating past it
    /// would force another snapshot. A member no longer counts if the usual limits cover it, if it was silent for
    /// [`SILENCE_MAX`], or if its lag has doubled since it has the snapshot.
    fn needed_from(&mut self) -> u64 {
        let (index, patience) = (self.snapshot_index, SILENCE_MAX.saturating_mul(self.election_ticks));
        let usual = self.kept_by(self.truncation, index);
        let mut needed = u64::MAX;
        let node = &self.node;
        self.catching_up.retain(|member_id, laggard| {
            let Some(peer) = node.peer(*member_id) else { return false };
            let lag = index.saturating_sub(peer.match_index);
            let falls_behind =
                peer.match_index >= laggard.index && lag / 2 > *laggard.first_lag.get_or_insert(lag);
            let needs = peer.match_index + 1 < usual && laggard.silent < patience && !falls_behind;
            if needs {
                needed = needed.min(peer.match_index.max(laggard.index) + 1);
            }
            needs
        });
        needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_much_is_kept_as_both_limits_allow() {
        let policy =
            TruncationPolicy { snapshot_count: 100, catch_up_entries: 10, snapshot_bytes: 50, log_bytes: 50 };
        let keep = |policy: &TruncationPolicy, size| policy.keep_from(200, std::iter::repeat_n(size, 150));
        assert_eq!(keep(&policy, 1), 191, "ten entries");
        assert_eq!(keep(&policy, 20), 199, "forty bytes");
        assert_eq!(keep(&policy, 51), 201, "none fits");
        let laggards = policy.for_laggards();
        assert_eq!((keep(&laggards, 1), keep(&laggards, 20)), (121, 181));
        assert_eq!(policy.keep_from(3, [1, 1, 1].into_iter()), 2, "the founding has no entry before it");
        let endless = TruncationPolicy { log_bytes: u64::MAX, ..policy }.for_laggards();
        assert_eq!(endless.keep_from(200, [u64::MAX, u64::MAX].into_iter()), 199);
    }
}
