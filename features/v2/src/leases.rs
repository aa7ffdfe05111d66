//! Leases of files with a TTL. They remove the files if no member serves v2 any more.
//!
//! Leases end at round times, and files share them. The number of leases therefore depends on the orders of magnitude of
//! the TTLs, and not on the number of writes. No lease is revoked early, because a write may still be on its way to it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::node::SECOND;

/// Minimum time by which a lease outlives its files, in seconds. Expired files are removed one by one before, also after
/// a pause of the whole machine.
const MARGIN: i64 = 60;
/// Latest end of a lease in seconds since 1970: after that of every file. A later one could exceed the maximum TTL.
const END_MAX: i64 = i64::MAX / SECOND + 1 + MARGIN;

/// Leases that this member has granted, by their end in seconds since 1970.
#[derive(Debug, Default)]
pub(crate) struct Leases(BTreeMap<i64, Granted>);

#[derive(Clone, Copy, Debug)]
struct Granted {
    id: i64,
    at: Instant,
    /// In seconds.
    ttl: i64,
}

/// Lease for a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    /// Its id.
    pub(crate) id: i64,
    /// Its time to live in seconds, if it has to be granted.
    pub(crate) grant: Option<i64>,
}

impl Leases {
    /// Returns the lease for a file that expires after `ttl` seconds. It lasts once to twice as long as the TTL and the
    /// margin together. `time` is the wall clock at `now`, in nanoseconds since 1970. `id` creates the id of a new lease.
    ///
    /// Both clocks must agree that a lease lasts long enough: the wall clock can be set back, and the other one stands
    /// still while the machine is suspended.
    pub(crate) fn lease(&mut self, ttl: i64, time: i64, now: Instant, id: impl FnOnce() -> i64) -> Lease {
        let (second, needed) = (time / SECOND, ttl.clamp(0, END_MAX) + MARGIN);
        let step = 1 << needed.ilog2();
        let end = (((second + needed) / step + 1) * step).min(END_MAX);
        let lasts = |granted: &&Granted| {
            let spare = u64::try_from(granted.ttl - needed).map(Duration::from_secs);
            spare.is_ok_and(|spare| now.saturating_duration_since(granted.at) <= spare)
        };
        if let Some(granted) = self.0.get(&end).filter(lasts) {
            return Lease { id: granted.id, grant: None };
        }
        self.0.retain(|end, _| *end > second);
        let granted = Granted { id: id(), at: now, ttl: end - second };
        self.0.insert(end, granted);
        Lease { id: granted.id, grant: Some(granted.ttl) }
    }

    /// Forgets a lease that does not exist.
    pub(crate) fn forget(&mut self, id: i64) {
        self.0.retain(|_, granted| granted.id != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time in 2027, in seconds.
    const START: i64 = 1_800_000_000;

    #[test]
    fn few_leases_exist_and_each_outlives_its_files() {
        /// The TTL of each write.
        type Ttl = fn(i64) -> i64;
        let series: [(Ttl, usize); 5] = [
            (|_| 30, 3),
            (|_| 86_400, 3),
            (|write| 86_400 + write, 3),
            (|write| 200_000 - write, 4),
            (|write| write * 7919 % 86_400, 24),
        ];
        for (ttl, most) in series {
            let (mut leases, began) = (Leases::default(), Instant::now());
            // The end of each lease that exists.
            let mut ends = BTreeMap::new();
            for write in 0..20_000 {
                let (second, ttl) = (START + 3 * write, ttl(write));
                let now = began + Duration::from_secs(3 * write.unsigned_abs());
                let lease = leases.lease(ttl, second * SECOND, now, || write);
                ends.extend(lease.grant.map(|granted| (lease.id, second + granted)));
                ends.retain(|_, end| *end > second);
                let left = ends[&lease.id] - second;
                assert!((ttl + MARGIN..=2 * (ttl + MARGIN)).contains(&left), "{left} s for {ttl} s");
                assert!(ends.len() <= most && leases.0.len() <= most, "{} leases", ends.len());
            }
        }
    }

    #[test]
    fn a_lease_is_not_used_again_if_it_may_end_too_early() {
        let (mut leases, began) = (Leases::default(), Instant::now());
        let mut lease = |wall, monotonic, id| {
            leases.lease(20, (START + wall) * SECOND, began + Duration::from_secs(monotonic), || id).id
        };
        assert_eq!([lease(0, 0, 1), lease(5, 5, 2)], [1, 1]);
        assert_eq!(lease(5, 3600, 3), 3, "the wall clock was set back");
        assert_eq!(lease(3600, 3600, 4), 4, "the machine was suspended");
        leases.forget(4);
        assert_eq!(leases.lease(20, (START + 3600) * SECOND, began, || 5).id, 5);
    }

    #[test]
    fn the_longest_ttl_has_a_valid_lease() {
        let ttl = i64::MAX / SECOND - START;
        let granted = Leases::default().lease(ttl, START * SECOND, Instant::now(), || 1).grant.unwrap();
        assert!((ttl + MARGIN..=9_000_000_000).contains(&granted), "{granted}");
    }
}
