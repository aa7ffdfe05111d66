//! Decides which revisions are old enough for a compaction.

use std::collections::VecDeque;
use std::time::Duration;

use super::AutoCompaction;

/// Interval between two compactions that keep a number of revisions.
const REVISION_INTERVAL: Duration = Duration::from_secs(300);
/// History that `--auto-free-space` keeps without a configured retention, unless it causes an alarm.
const HISTORY_KEPT: Duration = Duration::from_secs(300);
/// Divides the retention period into steps; a revision is recorded at each step. Periods above one hour use steps of 6 minutes.
const STEPS: u32 = 10;
const HOUR: Duration = Duration::from_secs(3600);

/// The revisions of the last period, one for each step.
#[derive(Debug)]
struct Record {
    step: Duration,
    /// Oldest first. Invariant: `revisions.len() <= window`.
    revisions: VecDeque<i64>,
    /// Number of revisions that cover one period.
    window: usize,
}

impl Record {
    fn new(period: Duration) -> Record {
        let step = (period.min(HOUR) / STEPS).max(Duration::from_millis(1));
        let steps = usize::try_from(period.as_millis() / step.as_millis()).unwrap_or(usize::MAX);
        Record { step, revisions: VecDeque::new(), window: steps.saturating_add(1) }
    }

    fn note(&mut self, revision: i64) {
        self.revisions.push_back(revision);
        if self.revisions.len() > self.window {
            self.revisions.pop_front();
        }
    }
}

/// The schedule of automatic compactions.
#[derive(Debug)]
pub(crate) struct Schedule {
    retention: AutoCompaction,
    record: Record,
    /// Earliest time of the next compaction; `None` before the first call.
    next: Option<Duration>,
    last_revision: i64,
}

impl Schedule {
    pub(crate) fn new(retention: AutoCompaction) -> Schedule {
        let period =
            if let AutoCompaction::Periodic(period) = retention { period } else { REVISION_INTERVAL };
        Schedule { retention, record: Record::new(period), next: None, last_revision: 0 }
    }

    /// Returns the revision to compact at `now`. The first compaction comes one period after the first call.
    pub(crate) fn due(&mut self, now: Duration, current: i64) -> Option<i64> {
        let (period, revision) = match self.retention {
            AutoCompaction::Off => return None,
            AutoCompaction::Periodic(period) => (period, self.record.revisions.front().copied()),
            AutoCompaction::Revision(kept) => (REVISION_INTERVAL, Some(current.saturating_sub(kept))),
        };
        let next = *self.next.get_or_insert(now.saturating_add(period));
        revision.filter(|revision| now >= next && *revision > 0 && *revision != self.last_revision)
    }

    /// Records the current revision. Returns the time until the next call of [`due`](Self::due).
    pub(crate) fn note(&mut self, current: i64) -> Duration {
        self.record.note(current);
        if matches!(self.retention, AutoCompaction::Periodic(_)) {
            self.record.step
        } else {
            REVISION_INTERVAL
        }
    }

    /// Notes a successful compaction. Long periods are compacted once an hour from then on.
    pub(crate) fn handle_compacted(&mut self, now: Duration, revision: i64) {
        if let AutoCompaction::Periodic(period) = self.retention {
            self.next = Some(now + period.min(HOUR));
        }
        self.last_revision = revision;
    }
}

/// The revisions that `--auto-free-space` may compact.
#[derive(Debug)]
pub(crate) struct History {
    retention: AutoCompaction,
    record: Record,
    /// Time of the next record.
    next: Duration,
}

impl History {
    pub(crate) fn new(retention: AutoCompaction) -> History {
        let period = if let AutoCompaction::Periodic(period) = retention { period } else { HISTORY_KEPT };
        History { retention, record: Record::new(period), next: Duration::ZERO }
    }

    /// Longest useful interval between two calls of [`note`](Self::note).
    pub(crate) fn step(&self) -> Duration {
        self.record.step
    }

    /// Records the current revision, if a step has passed since the last record.
    pub(crate) fn note(&mut self, now: Duration, revision: i64) {
        if now >= self.next {
            self.record.note(revision);
            self.next = now + self.record.step;
        }
    }

    /// Returns the newest revision that may be compacted; 0 or less if there is none.
    pub(crate) fn newest_unprotected(&self, revision: i64, refuses_writes: bool) -> i64 {
        let Record { revisions, window, .. } = &self.record;
        match self.retention {
            AutoCompaction::Off if refuses_writes => revision,
            AutoCompaction::Revision(kept) => revision.saturating_sub(kept),
            AutoCompaction::Off | AutoCompaction::Periodic(_) if revisions.len() == *window => revisions[0],
            AutoCompaction::Off | AutoCompaction::Periodic(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs a schedule until `end`. Returns the seconds and the revisions of its compactions.
    fn compactions(
        retention: AutoCompaction,
        end: Duration,
        revision_at: fn(Duration) -> i64,
    ) -> Vec<(u64, i64)> {
        let (mut schedule, mut now, mut made) = (Schedule::new(retention), Duration::ZERO, Vec::new());
        while now <= end {
            if let Some(revision) = schedule.due(now, revision_at(now)) {
                made.push((now.as_secs(), revision));
                schedule.handle_compacted(now, revision);
            }
            now += schedule.note(revision_at(now));
        }
        made
    }

    #[test]
    fn periodic_compaction_keeps_the_revisions_of_one_period() {
        let two_per_second = |now: Duration| (now.as_millis() / 500) as i64 + 1;
        let made = compactions(AutoCompaction::Periodic(5 * SECOND), 16 * SECOND, two_per_second);
        assert_eq!(made, [(5, 1), (10, 10), (15, 20)]);
    }

    #[test]
    fn compaction_by_revision_keeps_their_number() {
        let made = compactions(AutoCompaction::Revision(400), 1000 * SECOND, |now| now.as_secs() as i64);
        assert_eq!(made, [(600, 200), (900, 500)]);
    }

    #[test]
    fn a_quiet_store_is_compacted_once() {
        assert_eq!(compactions(AutoCompaction::Periodic(SECOND), 9 * SECOND, |_| 7), [(1, 7)]);
    }

    #[test]
    fn long_periods_are_recorded_in_steps_of_six_minutes() {
        let record = Record::new(24 * HOUR);
        assert_eq!((record.step, record.window), (Duration::from_secs(360), 241));
    }

    #[test]
    fn protected_revisions_are_never_compacted() {
        for (retention, seconds, normal, urgent) in [
            // A member that has not recorded a whole period does not know which revisions are old.
            (AutoCompaction::Periodic(100 * SECOND), 99, 0, 0),
            (AutoCompaction::Periodic(100 * SECOND), 100, 1, 1),
            (AutoCompaction::Periodic(100 * SECOND), 150, 51, 51),
            (AutoCompaction::Revision(1000), 100, -899, -899),
            (AutoCompaction::Revision(30), 100, 71, 71),
            (AutoCompaction::Off, 299, 0, 300),
            (AutoCompaction::Off, 330, 31, 331),
        ] {
            let mut history = History::new(retention);
            (0..=seconds).for_each(|second| history.note(SECOND * second, i64::from(second) + 1));
            let revision = i64::from(seconds) + 1;
            let found = [false, true].map(|refuses| history.newest_unprotected(revision, refuses));
            assert_eq!(found, [normal, urgent], "{retention:?} after {seconds} s");
        }
    }
}
