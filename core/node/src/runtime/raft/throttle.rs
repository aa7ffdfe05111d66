//! Throttle: limits the entries between two commits of the database while late compactions could fill its disk.
//!
//! A member applies entries in memory, so with a slow disk it can add rows faster than it removes them. Beyond the limit, the
//! writes of its own clients wait for a commit. A follower also holds back the applier's reports, and raft then hands out at
//! most 1 MiB more. A leader delays proposals instead. No thread waits, so the member still takes part in the consensus.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stanchion_raft::Entry;
use stanchion_replica::consensus::Report;
use stanchion_replica::space::disk::commit_bytes_max;
use stanchion_wal::SEGMENT_SIZE;

use crate::inboxes::{CommitterInbox, ToCommitter};
use crate::runtime::disk_space::DiskSpace;
use crate::shared::Shared;

/// Size of the unapplied entries that count like a full write buffer, in bytes. They take memory and disk.
const BACKLOG_MAX: usize = SEGMENT_SIZE as usize / 2;
/// Election timeouts for which the throttle counts as active after a wait. The member would otherwise recover between two waits.
const MEMORY: u32 = 10;

pub(super) struct Throttle {
    shared: Arc<Shared>,
    disk: Arc<DiskSpace>,
    committer: Arc<CommitterInbox>,
    /// Generation of the store at the last check.
    generation: u64,
    held: Vec<Report>,
    /// Last time at which the write buffer has exceeded the limit, if that is recent.
    exceeded_at: Option<Instant>,
    /// Size of the unapplied entries that have arrived while `exceeded_at` was set, in bytes.
    backlog: usize,
}

impl Throttle {
    pub(super) fn new(shared: Arc<Shared>, disk: Arc<DiskSpace>, committer: Arc<CommitterInbox>) -> Throttle {
        Throttle { shared, disk, committer, generation: 0, held: Vec::new(), exceeded_at: None, backlog: 0 }
    }

    /// Counts entries that a peer has sent.
    pub(super) fn handle_appended(&mut self, entries: &[Entry]) {
        if self.exceeded_at.is_some() {
            self.backlog += size(entries);
        }
    }

    /// Publishes the state for the supervisor.
    pub(super) fn handle_tick(&mut self, election_timeout: Duration) {
        if !self.can_commit() {
            self.shared.write_buffer.withdraw_request();
        }
        self.exceeded_at.take_if(|time| time.elapsed() > election_timeout * MEMORY);
        if self.exceeded_at.is_none() || self.shared.backlog() == 0 {
            self.backlog = 0;
        }
        self.shared.write_buffer.set_throttled(self.exceeded_at.is_some(), self.backlog > BACKLOG_MAX);
    }

    /// Adds a report. Returns those that raft gets now, oldest first.
    pub(super) fn release(&mut self, new: Option<Report>) -> impl Iterator<Item = Report> + use<> {
        if let Some(report) = new.as_ref().filter(|_| self.backlog > 0) {
            self.backlog = self.backlog.saturating_sub(size(report.work.entries()));
        }
        let exceeds = (new.is_some() || self.exceeded_at.is_some()) && self.exceeds_limit();
        // A leader that lags could not renew leases. Raft must learn of an applied change of members at once.
        if !exceeds || self.shared.is_leader() || new.as_ref().is_some_and(Report::precedes_responses) {
            return std::mem::take(&mut self.held).into_iter().chain(new);
        }
        self.held.extend(new);
        Vec::new().into_iter().chain(None)
    }

    fn can_commit(&self) -> bool {
        !self.shared.supervision.is_stalled() && !self.shared.disk_is_full.load(Ordering::Relaxed)
    }

    /// Compares the write buffer with the present limit, and requests a commit if it is larger.
    fn exceeds_limit(&mut self) -> bool {
        let ((store, generation), buffer) = (self.shared.store.with_generation(), &self.shared.write_buffer);
        // The reports for a replaced store must precede that of the snapshot.
        let is_replaced = std::mem::replace(&mut self.generation, generation) != generation;
        let is_late = store.has_late_compaction() && !is_replaced && self.can_commit();
        let Some(free) = self.disk.free_for_database().filter(|_| is_late) else { return false };
        if buffer.bytes() as u64 <= commit_bytes_max(free, store.size(), store.size_in_use()) {
            return false;
        }
        if buffer.request_commit() {
            self.committer.push(ToCommitter::Changes);
        }
        if self.exceeded_at.replace(Instant::now()).is_none() {
            tracing::warn!(free, "late compactions could fill the disk; writes wait for commits");
        }
        true
    }
}

fn size(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}
