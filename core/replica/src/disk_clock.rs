//! The clock that says whether a disk is slow or hangs. [`DiskTimer`] measures the writes, and [`Delay`] has the thresholds.
//!
//! The threads that write give it their time. Consensus gives it ticks, so that a pause of the process costs no leadership.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A latency is much worse than another one from this ratio on.
pub(crate) const MUCH: u32 = 4;
/// Number of usual writes that a disk may take for one. A write may wait for a new segment and a snapshot record, which
/// need several syncs each.
const USUAL_WRITES: u32 = 8;
/// Time after which finished writes no longer show that an idle disk is slow.
const MEMORY: Duration = Duration::from_secs(15);
/// Period in which long syncs add up, although short ones lie between them. A throttled volume behaves so.
const PERIOD: Duration = Duration::from_secs(5);
/// Shorter syncs do not add up, and a longer one counts only with the upper limit.
const LONG: std::ops::Range<Duration> = Duration::from_millis(100)..Duration::from_secs(1);
/// A shorter sync is never overdue, because a wait for it would cost more than the sync.
const OVERDUE_MIN: Duration = Duration::from_millis(10);

/// The thresholds for the time of a disk's operation. They grow with the election timeout, which operators adapt to their disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Delay {
    None,
    /// A tenth of an election timeout, which is the default interval of heartbeats.
    Slow,
    /// One election timeout.
    Hung,
    /// Three election timeouts. The member no longer supports a leader that depends on its log.
    Lasting,
    /// Thirty election timeouts. The reactions affect leases, so most stalls must end before.
    Frozen,
}

impl Delay {
    /// The highest threshold that `time` has reached.
    pub(crate) fn of(time: Duration, election_timeout: Duration) -> Delay {
        match time {
            _ if time >= election_timeout * 30 => Delay::Frozen,
            _ if time >= election_timeout * 3 => Delay::Lasting,
            _ if time >= election_timeout => Delay::Hung,
            _ if time >= election_timeout / 10 => Delay::Slow,
            _ => Delay::None,
        }
    }
}

/// Latency of a disk. A member compares its own lower bound with the upper bound of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskLatency {
    /// Age of the write that has not ended.
    pub pending: Duration,
    /// The shorter of the last two writes, or `pending` if that is longer. Long syncs also count while they recur.
    pub at_least: Duration,
    /// The longest of them.
    pub at_most: Duration,
}

impl DiskLatency {
    /// Includes a pending read or write of another thread.
    #[must_use]
    pub fn with_pending(self, age: Duration) -> DiskLatency {
        DiskLatency {
            pending: self.pending.max(age),
            at_least: self.at_least.max(age),
            at_most: self.at_most.max(age),
        }
    }

    /// The delay of the write that has not ended.
    pub(crate) fn delay(&self, election_timeout: Duration) -> Delay {
        Delay::of(self.pending, election_timeout)
    }

    pub(crate) fn hangs(&self, election_timeout: Duration) -> bool {
        self.delay(election_timeout) >= Delay::Hung
    }

    pub(crate) fn is_slow(&self, election_timeout: Duration) -> bool {
        Delay::of(self.at_least, election_timeout) >= Delay::Slow
    }

    /// Whether this disk is slow, and much slower than `other`.
    pub(crate) fn is_much_slower(&self, other: &DiskLatency, election_timeout: Duration) -> bool {
        self.is_slow(election_timeout) && other.at_most < self.at_least / MUCH
    }

    pub(crate) fn lower(self, other: DiskLatency) -> DiskLatency {
        DiskLatency {
            pending: self.pending.min(other.pending),
            at_least: self.at_least.min(other.at_least),
            at_most: self.at_most.min(other.at_most),
        }
    }
}

/// Measures the writes of one thread.
#[derive(Debug, Default)]
pub struct DiskTimer {
    began: Option<Duration>,
    /// Durations of the last three writes with a sync, the newest first, and the end of the last one.
    last: [Duration; 3],
    synced: Duration,
    /// The end and the duration of the recent [`LONG`] syncs.
    long: VecDeque<(Duration, Duration)>,
}

impl DiskTimer {
    /// Notes the start of a write.
    pub fn begin(&mut self, now: Duration) {
        self.began = Some(now);
    }

    /// Whether it has taken much longer than the last ones. This may be the beginning of a hang.
    #[must_use]
    pub fn is_overdue(&self, now: Duration) -> bool {
        let usual = self.last[0].max(self.last[1]);
        self.began.is_some_and(|began| now >= began + OVERDUE_MIN.max(usual * MUCH))
    }

    /// Whether even a write with several usual syncs would have ended. The median ignores a single long sync.
    pub(crate) fn is_unusual(&self, now: Duration) -> bool {
        let mut last = self.last;
        last.sort_unstable();
        self.pending(now) >= last[1] * USUAL_WRITES
    }

    /// Its age, or zero without a write.
    pub(crate) fn pending(&self, now: Duration) -> Duration {
        self.began.map_or(Duration::ZERO, |began| now.saturating_sub(began))
    }

    /// Notes its end without a sync. Such a write does not show how fast the disk is.
    pub fn cancel(&mut self) {
        self.began = None;
    }

    /// Notes the end of its sync.
    pub fn synced(&mut self, now: Duration) {
        if let Some(began) = self.began.take() {
            (self.last, self.synced) = ([now.saturating_sub(began), self.last[0], self.last[1]], now);
            if self.last[0] >= LONG.start {
                self.long.retain(|(end, _)| now < *end + PERIOD);
                self.long.push_back((now, self.last[0]));
            }
        }
    }

    /// The latency at `now`.
    #[must_use]
    pub fn latency(&self, now: Duration) -> DiskLatency {
        let pending = self.pending(now);
        let [last, before, _] = self.last;
        let shorter = if now < self.synced + MEMORY { last.min(before) } else { Duration::ZERO };
        let long = || self.long.iter().filter(|(end, _)| now < *end + PERIOD).map(|(_, took)| *took);
        let waited: Duration = long().map(|took| took.min(LONG.end)).sum();
        // The upper bound reacts much sooner, so that similar disks never look different.
        let least = long().min().filter(|_| waited >= LONG.end * 2).unwrap_or_default();
        let most = long().max().filter(|_| waited >= LONG.end * 2 / MUCH).unwrap_or_default();
        DiskLatency {
            pending,
            at_least: pending.max(shorter).max(least),
            at_most: pending.max(last).max(before).max(most),
        }
    }
}
