//! Connects the [`Pacer`] with the clock, the latencies of all threads, and the jobs that it paces.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use stanchion_sync::{Mutex, MutexGuard, Queue};

use crate::pacer::{CLASSES, Counts, Operation, Pacer, class_of};

/// Time for which a job with the whole share works at least before it rests.
const SLICE: Duration = Duration::from_millis(1);
/// Bytes that a copy with the whole share writes at most at once.
const PIECE: f64 = (256 << 10) as f64;
/// Usual bytes per second at which other threads hash, encode and send a copy. Their time counts as that of the job.
const SENDING_RATE: f64 = 500e6;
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

    /// Passes the new operations to the pacer, so that it can tell recent ones from old ones.
    pub(crate) fn handle_tick(&self) {
        drop(self.updated(false));
    }

    /// Begins bulk work.
    pub(crate) fn job(self: &Arc<Self>) -> Job {
        let (mut pacer, now) = self.updated(true);
        pacer.count_job(true);
        Job { pacing: self.clone(), resumed: Instant::now(), share: pacer.share(now) }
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
    /// The share at the last rest.
    share: f64,
}

impl Job {
    /// Whether the member has no other work.
    pub(crate) fn is_alone(&self) -> bool {
        let (pacer, now) = self.pacing.updated(false);
        pacer.is_idle(now)
    }

    /// The job's share of the time, and of the usual size of a step.
    pub(crate) fn share(&self) -> f64 {
        self.share
    }

    /// The time to rest after a step that took `worked`.
    pub(crate) fn rest_after(&mut self, worked: Duration) -> Duration {
        let (pacer, now) = self.pacing.updated(false);
        self.share = pacer.share(now);
        pacer.rest(now, worked)
    }

    /// Calls `sleep` if a rest is due for the work since the last one, which took `at_least` that long.
    fn rest(&mut self, at_least: Duration, sleep: impl FnOnce(Duration)) {
        let worked = self.resumed.elapsed().max(at_least);
        if worked >= SLICE.mul_f64(self.share) {
            sleep(self.rest_after(worked));
            self.resumed = Instant::now();
        }
    }

    /// Returns a function to call between pieces of work. It rests, and returns false when `stop` has an item.
    pub(crate) fn until(mut self, stop: &Queue<()>) -> impl FnMut() -> bool {
        move || {
            self.rest(Duration::ZERO, |rest| stop.wait_until(Instant::now() + rest));
            stop.is_empty()
        }
    }

    /// Returns a writer that rests between writes to `out`.
    pub(crate) fn writer(self, out: &mut dyn Write, recipient: Recipient) -> impl Write {
        PacedWriter { job: self, out, recipient, began: Instant::now(), written: 0, rested_at: 0 }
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
    /// The value of `written` at the last rest.
    rested_at: u64,
}

impl Write for PacedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let rest_max = self.recipient.rest_max(self.written, self.began.elapsed());
        let sending = Duration::from_secs_f64((self.written - self.rested_at) as f64 / SENDING_RATE);
        self.job.rest(sending, |rest| {
            self.rested_at = self.written;
            std::thread::sleep(rest.min(rest_max));
        });
        if bytes.is_empty() {
            return Ok(0);
        }
        let piece = &bytes[..bytes.len().min((PIECE * self.job.share) as usize)];
        self.out.write(piece).inspect(|count| self.written += *count as u64)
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
