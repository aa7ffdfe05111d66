//! Connects the [`Pacer`] with the clock, the latencies of all threads, and the jobs that it paces.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use stanchion_sync::{Mutex, MutexGuard, Queue};

use crate::pacer::{CLASSES, Counts, Operation, Pacer, class_of};

/// Time for which a job works at least before it rests.
const SLICE: Duration = Duration::from_millis(1);
/// Bytes per second below which rests do not slow a copy for a member. The cluster lacks that member meanwhile.
const MEMBER_RATE_MIN: f64 = (100 << 20) as f64;

/// The recipient of a copy of the database.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Recipient {
    /// A client or the backup.
    Client,
    /// A new, lagging or damaged member.
    Member,
}

impl Recipient {
    /// The longest rest of a copy that has `written` bytes in the time `elapsed`.
    fn rest_max(self, written: u64, elapsed: Duration) -> Duration {
        match self {
            Recipient::Client => Duration::MAX,
            Recipient::Member => {
                Duration::from_secs_f64(written as f64 / MEMBER_RATE_MIN).saturating_sub(elapsed)
            }
        }
    }
}

/// The pacer of a member.
#[derive(Debug)]
pub(crate) struct Pacing {
    pacer: Mutex<Pacer>,
    /// Operations that the pacer has not seen yet.
    counts: Counts<AtomicU32>,
    clock: Instant,
}

impl Pacing {
    pub(crate) fn new() -> Arc<Pacing> {
        let counts = [const { [const { AtomicU32::new(0) }; CLASSES] }; 3];
        Arc::new(Pacing { pacer: Mutex::new(Pacer::new()), counts, clock: Instant::now() })
    }

    /// Records the latency of an operation that bulk work must not disturb. Takes no lock.
    pub(crate) fn record(&self, operation: Operation, latency: Duration) {
        self.counts[operation as usize][class_of(latency)].fetch_add(1, Ordering::Relaxed);
    }

    /// Begins bulk work.
    pub(crate) fn job(self: &Arc<Self>) -> Job {
        self.updated(true).0.count_job(true);
        Job { pacing: self.clone(), resumed: Instant::now() }
    }

    /// Returns the pacer and its time. It gets the new operations if they are due, or `at_once`.
    fn updated(&self, at_once: bool) -> (MutexGuard<'_, Pacer>, Duration) {
        let mut pacer = self.pacer.lock();
        let now = self.clock.elapsed();
        if at_once || pacer.is_due(now) {
            let take = |count: &AtomicU32| count.swap(0, Ordering::Relaxed);
            pacer.observe(now, &self.counts.each_ref().map(|counts| counts.each_ref().map(take)));
        }
        (pacer, now)
    }
}

/// Bulk work, until it is dropped.
#[derive(Debug)]
pub(crate) struct Job {
    pacing: Arc<Pacing>,
    /// End of the last rest.
    resumed: Instant,
}

impl Job {
    /// Whether the member has no other work.
    pub(crate) fn is_alone(&self) -> bool {
        let (pacer, now) = self.pacing.updated(false);
        pacer.is_idle(now)
    }

    /// The time to rest after a step that took `worked`.
    pub(crate) fn rest_after(&self, worked: Duration) -> Duration {
        let (pacer, now) = self.pacing.updated(false);
        pacer.rest(now, worked)
    }

    /// Calls `sleep` if a rest is due for the work since the last one.
    fn rest(&mut self, sleep: impl FnOnce(Duration)) {
        let worked = self.resumed.elapsed();
        if worked >= SLICE {
            sleep(self.rest_after(worked));
            self.resumed = Instant::now();
        }
    }

    /// Returns a function to call between pieces of work. It rests, and returns false when `stop` has an item.
    pub(crate) fn until(mut self, stop: &Queue<()>) -> impl FnMut() -> bool {
        move || {
            self.rest(|rest| stop.wait_until(Instant::now() + rest));
            stop.is_empty()
        }
    }

    /// Returns a writer that rests between writes to `out`.
    pub(crate) fn writer(self, out: &mut dyn Write, recipient: Recipient) -> impl Write {
        PacedWriter { job: self, out, recipient, began: Instant::now(), written: 0 }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.pacing.updated(true).0.count_job(false);
    }
}

struct PacedWriter<'a> {
    job: Job,
    out: &'a mut dyn Write,
    recipient: Recipient,
    began: Instant,
    written: u64,
}

impl Write for PacedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let rest_max = self.recipient.rest_max(self.written, self.began.elapsed());
        self.job.rest(|rest| std::thread::sleep(rest.min(rest_max)));
        self.out.write(bytes).inspect(|count| self.written += *count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_for_a_member_rests_only_while_it_is_ahead_of_its_lowest_rate() {
        let rest_max =
            |recipient: Recipient, seconds| recipient.rest_max(300 << 20, Duration::from_secs(seconds));
        assert_eq!([1, 3, 60].map(|seconds| rest_max(Recipient::Member, seconds).as_secs()), [2, 0, 0]);
        assert_eq!(rest_max(Recipient::Client, 60), Duration::MAX);
    }
}
