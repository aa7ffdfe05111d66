//! Paces the revocations of expired leases for members that run etcd.
//!
//! etcd commits its database for each revocation, and applies nothing else meanwhile. Its leader therefore proposes only 16 leases of a
//! batch at once, and the next one when it has applied one. This module gives the same order, and takes the pace from this member's commits.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use std::vec;

use stanchion_lease::{EXPIRED_BATCH_MAX, LeaseId, Lessor, ROUND_MS};

/// Number of leases of each batch that never wait: etcd's `maxPendingRevokes`.
const AT_ONCE: usize = 16;
/// Share of etcd's time that revocations get. The remainder is for its other work.
const SHARE: f64 = 0.8;

/// Expired leases that wait for their revocation.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// The batches take turns, so a small one does not wait for the end of a large one.
    batches: VecDeque<vec::IntoIter<LeaseId>>,
    /// The leases of all batches. The lessor offers them again while they wait.
    waiting: BTreeSet<LeaseId>,
}

impl Revocations {
    /// Returns the leases to revoke in this round. An `etcd_commit` of zero gives the full rate of the lessor.
    pub(super) fn take(&mut self, lessor: &mut Lessor, now_ms: u64, etcd_commit: Duration) -> Vec<LeaseId> {
        let mut due = Vec::new();
        while let Some(mut batch) = lessor.take_expired() {
            batch.retain(|id| !self.waiting.contains(id));
            let mut batch = batch.into_iter();
            due.extend(batch.by_ref().take(AT_ONCE));
            self.waiting.extend(batch.as_slice());
            self.batches.push_back(batch);
        }
        let pace = Duration::from_millis(ROUND_MS).div_duration_f64(etcd_commit) * SHARE;
        let limit = (pace as usize).min(EXPIRED_BATCH_MAX).max(due.len() + 1);
        while due.len() < limit
            && let Some(mut batch) = self.batches.pop_front()
        {
            let Some(id) = batch.next() else { continue };
            self.batches.push_back(batch);
            self.waiting.remove(&id);
            // A new leadership or a new grant may have given this id another deadline.
            if lessor.time_to_live(now_ms + 1, id).is_some_and(|ttl| ttl.remaining_seconds < 0) {
                due.push(id);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use stanchion_lease::Config;

    use super::*;

    const COMMIT: Duration = Duration::from_millis(20);

    struct Leader {
        lessor: Lessor,
        revocations: Revocations,
        now_ms: u64,
    }

    impl Leader {
        /// The leases from 1 to `count` expire in the next round.
        fn with_leases(count: LeaseId) -> Leader {
            let mut lessor = Lessor::new(Config::default());
            lessor.promote(0, 0);
            (1..=count).for_each(|id| _ = lessor.grant(0, id, 5).unwrap());
            Leader { lessor, revocations: Revocations::default(), now_ms: 5000 - ROUND_MS }
        }

        fn round(&mut self, etcd_commit: Duration) -> Vec<LeaseId> {
            self.now_ms += ROUND_MS;
            self.lessor.handle_tick(self.now_ms);
            let due = self.revocations.take(&mut self.lessor, self.now_ms, etcd_commit);
            due.iter().for_each(|id| _ = self.lessor.revoke(*id).unwrap());
            due
        }
    }

    #[test]
    fn only_etcd_makes_leases_wait() {
        let mut leader = Leader::with_leases(600);
        assert_eq!([(); 3].map(|()| leader.round(Duration::ZERO).len()), [500, 100, 0]);

        let mut leader = Leader::with_leases(1000);
        assert_eq!([(); 30].map(|()| leader.round(COMMIT).len()), [20; 30]);
        assert_eq!(leader.round(Duration::ZERO).len(), 400);
        assert!(leader.revocations.batches.is_empty() && leader.revocations.waiting.is_empty());
    }

    #[test]
    fn a_later_lease_does_not_wait_for_a_large_batch() {
        let mut leader = Leader::with_leases(500);
        leader.lessor.grant(ROUND_MS, 1000, 5).unwrap();
        assert_eq!(leader.round(Duration::from_secs(9)).len(), 17);
        assert!(leader.round(Duration::from_secs(9)).contains(&1000));
    }

    #[test]
    fn a_waiting_lease_keeps_a_new_deadline() {
        let mut leader = Leader::with_leases(500);
        leader.round(COMMIT);
        leader.lessor.promote(leader.now_ms, 0);
        assert!(leader.round(COMMIT).is_empty());

        let mut leader = Leader::with_leases(500);
        leader.round(COMMIT);
        let id = leader.lessor.list()[0];
        leader.lessor.revoke(id).unwrap();
        leader.lessor.grant(leader.now_ms, id, 5).unwrap();
        leader.round(Duration::ZERO);
        assert_eq!(leader.lessor.list(), [id]);
    }
}
