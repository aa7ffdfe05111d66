//! Measurements of the disks and the links, which the supervisor compares with those of the peers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use stanchion_replica::supervisor::{DiskTimer, LinkTimers};
use stanchion_sync::Mutex;

/// Number of commits that give the pace of revocations.
const SAMPLES: usize = 16;

/// The timers. Their times are those of [`Shared::clock`](super::Shared::clock).
#[derive(Debug, Default)]
pub(crate) struct Timers {
    pub(crate) log: Mutex<DiskTimer>,
    pub(crate) database: Mutex<DiskTimer>,
    /// The writes of incoming snapshots. A leader may repeat a transfer that hangs.
    pub(crate) snapshot_writes: PendingCalls,
    pub(crate) entry: EntryTimer,
    pub(crate) links: Mutex<LinkTimers>,
    /// They pace the revocations of leases for members of etcd.
    pub(crate) commits: Mutex<CommitTimes>,
    /// Traffic to all peers since the start.
    pub(crate) sent_bytes: AtomicU64,
    /// Longest TTL of a lease at the last round of the leases, in seconds. 0 if none can expire here.
    pub(crate) longest_lease: AtomicU64,
}

impl Timers {
    pub(crate) fn has_overdue_sync(&self, now: Duration) -> bool {
        [&self.log, &self.database].iter().any(|timer| timer.lock().is_overdue(now))
    }
}

/// The starts of concurrent calls that wait for a disk.
#[derive(Debug, Default)]
pub(crate) struct PendingCalls(Mutex<Vec<Instant>>);

impl PendingCalls {
    pub(crate) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.0.lock().push(began);
        let result = call();
        self.0.lock().extract_if(.., |other| *other == began).next();
        result
    }

    /// The age of the oldest call.
    pub(crate) fn longest(&self) -> Duration {
        self.0.lock().first().map_or(Duration::ZERO, Instant::elapsed)
    }
}

/// Measures how long the applier stays at one entry. A read from a hung disk stops it before any commit is pending.
///
/// Only the observer reads a clock.
#[derive(Debug, Default)]
pub(crate) struct EntryTimer {
    /// The index of the entry, or 0 while the applier is idle.
    index: AtomicU64,
    /// The index at the last look, and the time of the first look at it.
    seen: Mutex<(u64, Duration)>,
}

impl EntryTimer {
    pub(crate) fn set(&self, index: Option<u64>) {
        self.index.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn pending(&self, now: Duration) -> Duration {
        let (mut seen, index) = (self.seen.lock(), self.index.load(Ordering::Relaxed));
        if index == 0 || index != seen.0 {
            *seen = (index, now);
        }
        now.saturating_sub(seen.1)
    }
}

/// Durations of the last commits of the database.
#[derive(Debug, Default)]
pub(crate) struct CommitTimes(VecDeque<Duration>);

impl CommitTimes {
    /// Notes a commit.
    pub(crate) fn add(&mut self, took: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(took);
    }

    /// The median, which ignores occasional stalls. Zero before the first commit.
    #[must_use]
    pub(crate) fn median(&self) -> Duration {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_at_one_entry_is_pending() {
        let timer = EntryTimer::default();
        let looks = [(None, 0), (None, 0), (Some(7), 0), (Some(7), 1), (Some(7), 2), (Some(8), 0), (None, 0)];
        for (second, (index, expected)) in (1..).zip(looks) {
            timer.set(index);
            assert_eq!(timer.pending(Duration::from_secs(second)).as_secs(), expected, "{second}");
        }
    }

    #[test]
    fn stalls_and_old_commits_do_not_give_the_pace() {
        let mut times = CommitTimes::default();
        assert_eq!(times.median(), Duration::ZERO);
        for ms in [900; 50].into_iter().chain([20, 30, 600, 1].repeat(4)) {
            times.add(Duration::from_millis(ms));
        }
        assert_eq!(times.median(), Duration::from_millis(20));
    }
}
