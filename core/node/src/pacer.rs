//! The pacer: decides which share of the time bulk work may take. It is a state machine with time as an argument.
//!
//! The pacer learns the usual latencies of reads, writes and log syncs while no job runs. During jobs, it counts the operations
//! that are clearly slower than the usual 99th percentile. The share falls while these are more than 1 %, and rises otherwise.
//! A member without operations has no limit. Jobs also shorten their steps by the share, because an operation may wait for a step.

use std::time::Duration;

/// Lowest share of the time that a job gets.
const SHARE_MIN: f64 = 0.1;
/// Share before the first measurement.
const SHARE_AT_START: f64 = 0.25;
/// Time between two changes of the share.
const WINDOW: Duration = Duration::from_millis(50);
/// A member is idle after this time without operations.
const IDLE_AFTER: Duration = Duration::from_millis(250);
/// The load may change during long jobs. After this time they all pause, and the usual latencies are measured again.
const MEASURE_AFTER: Duration = Duration::from_secs(5);
/// Length of that pause, which is also the longest rest.
const PAUSE: Duration = Duration::from_millis(250);
/// Time in which the weight of usual latencies halves.
const HALF_LIFE: Duration = Duration::from_millis(500);
/// Operations per second above which a period gets no further weight. A burst would otherwise hide the load after it.
const RATE_MAX: f64 = 1000.0;
/// Number of usual latencies from which their percentile is used.
const SAMPLES_MIN: f64 = 20.0;

/// Number of classes of latencies. The first has those below 320 µs; four classes double the latency.
pub(crate) const CLASSES: usize = 64;

/// Kinds of operations with separate latencies.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Read,
    Write,
    Sync,
}

/// Numbers of operations by [kind](Operation) and [class](class_of).
pub(crate) type Counts<T = u32> = [[T; CLASSES]; 3];

/// The class of a latency.
pub(crate) fn class_of(latency: Duration) -> usize {
    let units = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(256) / 64;
    let doublings = units.ilog2() - 2;
    (4 * doublings as usize + (units >> doublings) as usize - 4).min(CLASSES - 1)
}

/// The state of the pacer. Times count from any fixed moment.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// Share of the time for each job while the member is not idle.
    share: f64,
    jobs: usize,
    /// Latencies without jobs. Older ones have less weight.
    usual: Counts<f64>,
    /// End of the last period without jobs.
    measured: Duration,
    /// End of the last pause of all jobs.
    pause_end: Duration,
    /// Time of the last call of [`observe`](Self::observe), and of the last one with operations.
    observed: Duration,
    busy: Option<Duration>,
}

impl Pacer {
    pub(crate) fn new() -> Pacer {
        Pacer {
            share: SHARE_AT_START,
            jobs: 0,
            usual: [[0.0; CLASSES]; 3],
            measured: Duration::ZERO,
            pause_end: Duration::ZERO,
            observed: Duration::ZERO,
            busy: None,
        }
    }

    /// Sets the number of running jobs to one more or one less. [`observe`](Self::observe) must precede it.
    pub(crate) fn count_job(&mut self, begins: bool) {
        self.jobs = if begins { self.jobs + 1 } else { self.jobs - 1 };
    }

    /// Whether it is time for [`observe`](Self::observe).
    pub(crate) fn is_due(&self, now: Duration) -> bool {
        now >= self.pause_end.max(self.observed + WINDOW)
    }

    /// Takes the operations that have ended since the last call.
    pub(crate) fn observe(&mut self, now: Duration, counts: &Counts) {
        let began = std::mem::replace(&mut self.observed, now);
        if counts.as_flattened().iter().any(|count| *count > 0) {
            self.busy = Some(now);
        }
        if self.jobs == 0 || began < self.pause_end {
            return self.learn(now, now.saturating_sub(began), counts);
        }
        let excess = self.usual.iter().zip(counts).filter_map(|(usual, counts)| excess(usual, counts));
        if let Some(excess) = excess.reduce(f64::max) {
            self.share = (self.share / excess.exp2()).clamp(SHARE_MIN, 1.0);
        }
        if now >= self.measured + MEASURE_AFTER && !self.is_idle(now) {
            self.pause_end = now + PAUSE;
        }
    }

    fn learn(&mut self, now: Duration, period: Duration, counts: &Counts) {
        let age = now.saturating_sub(std::mem::replace(&mut self.measured, now));
        let weight = (-age.div_duration_f64(HALF_LIFE)).exp2();
        for (usual, counts) in self.usual.iter_mut().zip(counts) {
            // Rare operations keep enough samples.
            let weight = weight.max(100.0 / usual.iter().sum::<f64>().max(100.0));
            let new_weight = (RATE_MAX * period.as_secs_f64() / sum(counts).max(1.0)).min(1.0);
            for (usual, count) in usual.iter_mut().zip(counts) {
                *usual = *usual * weight + f64::from(*count) * new_weight;
            }
        }
    }

    /// Whether no operation has ended recently.
    pub(crate) fn is_idle(&self, now: Duration) -> bool {
        self.busy.is_none_or(|busy| now >= busy + IDLE_AFTER)
    }

    /// The share of the time for each job, at most 1.
    pub(crate) fn share(&self, now: Duration) -> f64 {
        if self.is_idle(now) { 1.0 } else { self.share }
    }

    /// The time for which a job rests after it has `worked`.
    pub(crate) fn rest(&self, now: Duration, worked: Duration) -> Duration {
        worked
            .min(PAUSE)
            .mul_f64(1.0 / self.share(now) - 1.0)
            .min(PAUSE)
            .max(self.pause_end.saturating_sub(now))
    }
}

fn sum(counts: &[u32]) -> f64 {
    counts.iter().copied().map(f64::from).sum()
}

/// Rates the slow operations among `counts`: from −0.25 for none, over 0 for 1 %, to 1. `None` if there are too few samples.
fn excess(usual: &[f64; CLASSES], counts: &[u32; CLASSES]) -> Option<f64> {
    let (samples, all) = (usual.iter().sum::<f64>(), sum(counts));
    if samples < SAMPLES_MIN || all == 0.0 {
        return None;
    }
    let mut above = 0.0;
    let percentile = usual.iter().rposition(|weight| {
        above += weight;
        above > samples / 100.0
    })?;
    // The next class ends at 1.15 to 1.5 times the percentile.
    let slow = sum(counts.get(percentile + 2..).unwrap_or_default());
    // With few operations, a single one changes the share by less.
    Some(((slow - all / 100.0) / (all / 25.0).max(2.0)).min(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A pacer with a clock, which has learned that writes take 1 ms, and runs one job.
    struct Paced(Pacer, Duration);

    impl Paced {
        fn new() -> Paced {
            let mut paced = Paced(Pacer::new(), Duration::ZERO);
            paced.run(20, |_| 0);
            paced.0.count_job(true);
            paced
        }

        /// Runs windows of 1,000 writes, of which `slow` take 3 ms. Returns the last rest after 1 ms of work.
        fn run(&mut self, windows: u32, slow: impl Fn(&Pacer) -> u32) -> Duration {
            for _ in 0..windows {
                let (mut counts, slow) = ([[0; CLASSES]; 3], slow(&self.0));
                counts[Operation::Write as usize][class_of(MS)] = 1000 - slow;
                counts[Operation::Write as usize][class_of(3 * MS)] = slow;
                self.1 = (self.1 + WINDOW).max(self.0.pause_end);
                assert!(self.0.is_due(self.1));
                self.0.observe(self.1, &counts);
            }
            self.0.rest(self.1, MS)
        }
    }

    #[test]
    fn four_classes_double_the_latency() {
        let classes = [0, 319, 320, 511, 512, 1024, u64::MAX].map(|us| class_of(Duration::from_micros(us)));
        assert_eq!(classes, [0, 0, 1, 3, 4, 8, CLASSES - 1]);
    }

    #[test]
    fn harmless_work_does_not_rest() {
        assert_eq!(Paced::new().run(20, |_| 0), Duration::ZERO);
    }

    #[test]
    fn harmful_work_yields_but_never_starves() {
        let mut paced = Paced::new();
        assert_eq!(paced.run(3, |_| 500), 9 * MS);
        assert_eq!(paced.run(50, |_| 500), 9 * MS);
        assert_eq!(paced.0.rest(paced.1, Duration::MAX), PAUSE);
    }

    #[test]
    fn an_earlier_burst_does_not_count_as_usual() {
        let mut paced = Paced(Pacer::new(), WINDOW);
        let mut burst = [[0; CLASSES]; 3];
        burst[Operation::Write as usize][class_of(20 * MS)] = 1_000_000;
        paced.0.observe(WINDOW, &burst);
        paced.run(40, |_| 0);
        paced.0.count_job(true);
        assert_eq!(paced.run(3, |_| 500), 9 * MS);
    }

    #[test]
    fn an_idle_member_has_no_limit() {
        let mut paced = Paced::new();
        paced.run(3, |_| 500);
        paced.0.observe(paced.1 + IDLE_AFTER, &[[0; CLASSES]; 3]);
        assert_eq!(paced.0.rest(paced.1 + IDLE_AFTER, MS), Duration::ZERO);
    }

    #[test]
    fn the_share_settles_where_one_operation_in_a_hundred_is_slow() {
        let mut paced = Paced::new();
        paced.run(60, |pacer| (pacer.share * 25.0) as u32);
        assert!((0.35..0.45).contains(&paced.0.share), "{}", paced.0.share);
    }

    #[test]
    fn a_pause_shows_whether_the_work_is_the_cause() {
        let is_paused = |pacer: &Pacer| pacer.observed < pacer.pause_end;
        assert_eq!(Paced::new().run(150, |pacer| if is_paused(pacer) { 0 } else { 500 }), 9 * MS);
        assert_eq!(Paced::new().run(150, |_| 500), Duration::ZERO, "the load has become slower by itself");
    }
}
