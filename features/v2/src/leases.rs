//! Leases of files with a TTL. They remove the files if no member serves v2 any more.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Time after which files need another lease. It is short, because clocks can stand still while leases run out.
const SHARING: Duration = Duration::from_secs(1);
/// Minimum time by which a lease outlives its files, in seconds. Expired files are removed one by one before, also after
/// a pause of the whole machine.
const MARGIN: i64 = 60;

/// Recent leases by the TTL of their files. Files with the same TTL that are written within a second share a lease.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    by_ttl: HashMap<i64, i64>,
    /// Start of the second, or `None` if there is no lease.
    began: Option<Instant>,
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
    /// Returns the lease for a file that is written at `now` and expires after `ttl` seconds. `id` creates the id of a
    /// new one.
    pub(crate) fn lease(&mut self, ttl: i64, now: Instant, id: impl FnOnce() -> i64) -> Lease {
        if self.began.is_none_or(|began| now.saturating_duration_since(began) >= SHARING) {
            self.by_ttl.clear();
            self.began = Some(now);
        }
        if let Some(id) = self.by_ttl.get(&ttl) {
            return Lease { id: *id, grant: None };
        }
        let id = id();
        self.by_ttl.insert(ttl, id);
        let sharing = SHARING.as_secs().cast_signed();
        Lease { id, grant: Some(ttl.saturating_add(MARGIN + sharing)) }
    }

    /// Forgets a lease that does not exist.
    pub(crate) fn forget(&mut self, id: i64) {
        self.by_ttl.retain(|_, known| *known != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_one_second_share_a_lease_that_outlives_them() {
        let mut leases = Leases::default();
        let start = Instant::now();
        let mut lease = |ttl, after, id| leases.lease(ttl, start + Duration::from_millis(after), || id);
        assert_eq!(lease(20, 0, 1), Lease { id: 1, grant: Some(81) });
        assert_eq!(lease(20, 999, 2), Lease { id: 1, grant: None });
        assert_eq!(lease(21, 999, 3), Lease { id: 3, grant: Some(82) });
        assert_eq!(lease(20, 1000, 4), Lease { id: 4, grant: Some(81) });
        assert_eq!(lease(i64::MAX, 1000, 5), Lease { id: 5, grant: Some(i64::MAX) });
        leases.forget(4);
        let now = start + Duration::from_millis(1001);
        assert_eq!(leases.lease(20, now, || 6), Lease { id: 6, grant: Some(81) });
    }
}
