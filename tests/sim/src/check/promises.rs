//! Checker for the promise of a lease: it lives at least until its confirmed TTL ends, on the client's clock.
//!
//! The TTL counts from the moment at which the client sent its request. Times are real times in microseconds.

use std::collections::BTreeMap;

use super::{Check, Ledger, hold};

/// Members measure time in whole milliseconds.
const ROUNDING_US: u64 = 1000;

/// Confirmed TTLs and committed expiries of all leases.
#[derive(Debug, Default)]
pub struct Promises {
    /// End of the furthest confirmed TTL of each lease.
    until: BTreeMap<i64, u64>,
    /// Time at which the expiry of each lease was first applied.
    expired: BTreeMap<i64, u64>,
    /// Proposed revocations and checkpoints by request ID and lease, with the seconds that they leave to the lease.
    proposed: BTreeMap<(u64, i64), i64>,
}

impl Promises {
    /// Records that a grant or renewal which a client sent at `sent` was confirmed.
    ///
    /// # Errors
    /// The lease has expired within this TTL.
    pub fn confirmed(&mut self, lease: i64, sent: u64, ttl_seconds: i64) -> Check {
        let until = self.until.entry(lease).or_default();
        *until = (sent + ttl_seconds.cast_unsigned() * 1_000_000).max(*until);
        self.expired.get(&lease).map_or(Ok(()), |expired| self.check(lease, *expired, "has expired"))
    }

    /// Records that a leader proposes `request`, which leaves `seconds` to a lease. 0 revokes it as expired.
    pub fn proposed(&mut self, request: u64, lease: i64, seconds: i64) {
        self.proposed.insert((request, lease), seconds);
    }

    /// Takes the requests that are now committed.
    ///
    /// # Errors
    /// A lease has expired within its confirmed TTL, or would do so under the next leader.
    pub fn follow(&mut self, ledger: &Ledger, now: u64) -> Check {
        let committed = self.proposed.extract_if(.., |(request, _), _| ledger.index_of(*request).is_some());
        for ((_, lease), seconds) in committed.collect::<Vec<_>>() {
            if seconds == 0 {
                self.expired.entry(lease).or_insert(now);
                self.check(lease, now, "has expired")?;
            } else {
                self.check(lease, now + seconds.cast_unsigned() * 1_000_000, "has a checkpoint that ends")?;
            }
        }
        Ok(())
    }

    fn check(&self, lease: i64, end: u64, what: &str) -> Check {
        let early = self.until.get(&lease).map_or(0, |until| until.saturating_sub(end));
        hold!(
            early <= ROUNDING_US,
            "lease {lease:x} {what} {} ms before the end of its confirmed TTL",
            early / 1000
        );
        Ok(())
    }
}
