//! Checker for lease expiry: no lease expires before its deadline by the clock of the primary lessor.

use std::collections::BTreeMap;

use stanchion_lease::Stored;

use super::{Check, hold};

/// Earliest permitted lease expiry on one start of a member, by the member's own clock.
#[derive(Debug, Default)]
pub struct LeaseClock {
    /// Earliest time at which each lease may expire, in milliseconds.
    earliest: BTreeMap<i64, u64>,
}

impl LeaseClock {
    /// Records that the member became the primary lessor. Each lease restarts with its full TTL or its
    /// checkpointed remainder, extended by at most `extend_ms`. `left` returns the remaining seconds that the
    /// member assigns to a lease.
    ///
    /// # Errors
    /// The member assigns more time than that.
    pub fn promoted(
        &mut self,
        member: u64,
        (now_ms, extend_ms): (u64, u64),
        leases: &[Stored],
        left: impl Fn(i64) -> Option<i64>,
    ) -> Check {
        self.earliest.clear();
        for lease in leases {
            let seconds =
                if lease.remaining_seconds > 0 { lease.remaining_seconds } else { lease.ttl_seconds };
            let (given, most) = (left(lease.id), seconds + extend_ms.div_ceil(1000).cast_signed());
            hold!(
                given.is_some_and(|given| given <= most),
                "member {member:x}, now primary, gives lease {:x} {given:?} s, at most {most} are left of it",
                lease.id
            );
            self.earliest.insert(lease.id, now_ms + seconds.cast_unsigned() * 1000);
        }
        Ok(())
    }

    /// Records that the member is no longer the primary lessor.
    pub fn demoted(&mut self) {
        self.earliest.clear();
    }

    /// Records the grant or renewal of a lease on the primary lessor.
    pub fn renewed(&mut self, now_ms: u64, id: i64, ttl: i64) {
        self.earliest.insert(id, now_ms + ttl.cast_unsigned() * 1000);
    }

    /// Checks a lease that the member reports as expired.
    ///
    /// # Errors
    /// The lease has time left.
    pub fn expired(&self, member: u64, now_ms: u64, id: i64) -> Check {
        let earliest = self.earliest.get(&id).copied();
        hold!(
            earliest.is_some_and(|earliest| earliest <= now_ms),
            "member {member:x} lets lease {id:x} run out at {now_ms} ms by its clock, not before {earliest:?}"
        );
        Ok(())
    }
}
