//! Periodic tasks of the primary: finds expired leases, and creates checkpoints of the remaining TTL.
//!
//! The results are proposals. After the cluster has committed them, [`Lessor::revoke`] and [`Lessor::checkpoint`]
//! apply the changes.

use std::collections::VecDeque;

use crate::{LeaseId, Lessor};

/// Interval between two rounds that search expired leases and due checkpoints, in milliseconds.
pub const ROUND_MS: u64 = 500;
/// Default maximum number of expired leases per batch. Each round returns at most one batch. See
/// [`Lessor::set_expiry_rate`].
pub const EXPIRED_BATCH_MAX: usize = 500;
/// Maximum number of queued batches of expired leases. While the queue is full, no further expired leases are
/// searched.
pub const EXPIRED_BATCHES_MAX: usize = 16;
/// Minimum number of leases for which a promotion spreads the deadlines, at the default rate.
pub const SPREAD_FROM_LEASES: usize = 1000;
/// Maximum number of leases that expire per second after deadlines were spread, at the default rate. This is three
/// quarters of the revocation rate, so that other expired leases can also be revoked.
pub const EXPIRIES_PER_SECOND_MAX: usize = 750;
/// Maximum number of checkpoints per batch.
pub const CHECKPOINT_BATCH_MAX: usize = 1000;
/// Maximum number of checkpoint batches per round, which allows 1,000 batches per second.
pub const CHECKPOINT_BATCHES_PER_ROUND: usize = 500;

const ROUNDS_PER_SECOND: usize = 1000 / ROUND_MS as usize;

/// A remaining TTL to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// ID of the lease.
    pub id: LeaseId,
    /// Remaining TTL in seconds, rounded up.
    pub remaining_seconds: i64,
}

/// Results of the rounds that were not taken yet. Invariant: empty if the lessor is not the primary.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    next_round_ms: u64,
    expired: VecDeque<Vec<LeaseId>>,
    checkpoints: VecDeque<Vec<Checkpoint>>,
}

impl Lessor {
    /// Sets the maximum number of expired leases that the lessor returns per second. The default is 1,000, as in etcd,
    /// where each revocation is a log entry. `usize::MAX` returns all expired leases at once. Each round returns at least one.
    ///
    /// The next [promotion](Self::promote) spreads the deadlines for three quarters of this rate.
    pub fn set_expiry_rate(&mut self, per_second: usize) {
        self.batch_max = (per_second / ROUNDS_PER_SECOND).max(1);
    }

    /// Makes this lessor the primary. Every lease expires after the remaining TTL of its checkpoint, or else its
    /// granted TTL, plus `extend_ms` (the election timeout). The extension is necessary because the deadlines of the
    /// former primary are unknown. If there are many leases, their deadlines are spread over time.
    pub fn promote(&mut self, now_ms: u64, extend_ms: u64) {
        self.clear_deadlines();
        self.queues = Queues { next_round_ms: now_ms, ..Queues::default() };
        self.primary = true;
        let leases = self.slots.iter().zip(0u32..).filter_map(|(lease, slot)| Some((lease.as_ref()?, slot)));
        let mut deadlines: Vec<(u64, u32)> = leases
            .map(|(lease, slot)| (now_ms.saturating_add(extend_ms).saturating_add(lease.full_ms()), slot))
            .collect();
        let rate = self.batch_max * ROUNDS_PER_SECOND;
        if deadlines.len() >= rate {
            spread(&mut deadlines, rate - rate / 4);
        }
        for (deadline_ms, slot) in deadlines {
            self.set_deadline(slot, deadline_ms);
            self.schedule_checkpoint(slot, now_ms);
        }
    }

    /// Ends the role of the primary. Leases do not expire on this lessor any more, and queued batches are dropped.
    pub fn demote(&mut self) {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::DemotedStillCounts) {
            return;
        }
        self.primary = false;
        self.clear_deadlines();
        self.queues = Queues::default();
    }

    /// Searches expired leases and due checkpoints if a round is due. Other calls are cheap, so the method can be
    /// called at any frequency.
    pub fn handle_tick(&mut self, now_ms: u64) {
        if !self.primary || now_ms < self.queues.next_round_ms {
            return;
        }
        self.queues.next_round_ms = now_ms.saturating_add(ROUND_MS);
        // At the highest possible time, a returned lease would immediately be due again.
        self.find_expired(now_ms.min(u64::MAX - 1));
        self.find_checkpoints(now_ms);
    }

    /// Time of the next round of [`handle_tick`](Self::handle_tick); `None` if this is not the primary.
    pub fn next_round_ms(&self) -> Option<u64> {
        self.primary.then_some(self.queues.next_round_ms)
    }

    /// Takes a batch of expired leases to be revoked, in the order of their deadlines. A lease that still exists after
    /// [`Config::retry_ms`](crate::Config::retry_ms) is returned again.
    ///
    /// A batch names the leases that had expired at its round. If IDs are used again, take the batches after each tick, because
    /// a later lease with such an ID would be revoked.
    pub fn take_expired(&mut self) -> Option<Vec<LeaseId>> {
        self.queues.expired.pop_front()
    }

    /// Takes a batch of checkpoints to be committed.
    pub fn take_checkpoints(&mut self) -> Option<Vec<Checkpoint>> {
        self.queues.checkpoints.pop_front()
    }

    fn find_expired(&mut self, now_ms: u64) {
        if self.queues.expired.len() >= EXPIRED_BATCHES_MAX {
            return;
        }
        let mut batch = Vec::new();
        while batch.len() < self.batch_max {
            let Some(due) = self.expiries.peek().filter(|due| due.at_ms <= now_ms) else { break };
            // Keep the lease in the list with a later time. Otherwise it would never expire if the revocation is lost.
            self.expiries.set(due.slot, now_ms.saturating_add(self.config.retry_ms.max(1)));
            #[cfg(feature = "mutants")]
            if crate::mutant::active(crate::mutant::Mutant::ExpiryOfferedOnce) {
                self.expiries.remove(due.slot);
            }
            batch.push(self.lease(due.slot).id);
        }
        if !batch.is_empty() {
            self.queues.expired.push_back(batch);
        }
    }

    fn find_checkpoints(&mut self, now_ms: u64) {
        // Stop if the previous results were not taken yet, so that the queue cannot grow without limit.
        while self.queues.checkpoints.len() < CHECKPOINT_BATCHES_PER_ROUND {
            let batch = self.checkpoint_batch(now_ms);
            if batch.is_empty() {
                break;
            }
            self.queues.checkpoints.push_back(batch);
        }
    }

    fn checkpoint_batch(&mut self, now_ms: u64) -> Vec<Checkpoint> {
        let mut batch = Vec::new();
        while batch.len() < CHECKPOINT_BATCH_MAX {
            let Some(due) = self.checkpoints.peek().filter(|due| due.at_ms <= now_ms) else { break };
            self.checkpoints.remove(due.slot);
            let lease = self.lease(due.slot);
            if lease.deadline_ms <= now_ms {
                continue;
            }
            let remaining_seconds = (lease.deadline_ms - now_ms).div_ceil(1000) as i64;
            // After a promotion, the extension can make the remaining TTL longer than the granted one. Such leases
            // need no checkpoint.
            if remaining_seconds < lease.ttl_seconds {
                batch.push(Checkpoint { id: lease.id, remaining_seconds });
            }
            // Schedule the next checkpoint now, in case this one is not committed.
            self.schedule_checkpoint(due.slot, now_ms);
        }
        batch
    }

    /// Schedules the next checkpoint of a lease if its remaining TTL exceeds the interval.
    pub(crate) fn schedule_checkpoint(&mut self, slot: u32, now_ms: u64) {
        let Some(interval_ms) = self.config.checkpoint_interval_ms else { return };
        let left_ms = self.lease(slot).deadline_ms.saturating_sub(now_ms);
        if left_ms > interval_ms {
            self.checkpoints.set(slot, now_ms.saturating_add(interval_ms.max(1)));
        } else {
            self.checkpoints.remove(slot);
        }
    }
}

/// Delays deadlines until at most `max` are within any second.
///
/// With sorted deadlines, the n-th must be at least a second after the (n − max)-th. Taking the later of this time and
/// the original one keeps the order.
fn spread(deadlines: &mut [(u64, u32)], max: usize) {
    deadlines.sort_unstable();
    for n in max..deadlines.len() {
        let earliest_ms = deadlines[n - max].0.saturating_add(1000);
        deadlines[n].0 = deadlines[n].0.max(earliest_ms);
    }
}
