//! The pacer: slows the bulk work for which no caller waits: checkpoints and the scrubber.
//!
//! Such a job works in slices. If the member has served a request since the end of the previous slice, the job rests for three
//! times as long as it has worked. It thus gets all the time of an idle member, and a quarter of that of a busy one. Work for
//! which a caller waits never rests.

use std::time::{Duration, Instant};

use crate::channel::Channel;
use crate::shared::Shared;

/// Shortest time for which a job works between two rests.
const SLICE: Duration = Duration::from_millis(1);
/// Length of a rest, as a multiple of the work before it.
const REST_FACTOR: u32 = 3;
/// Longest rest. A long slice has mostly waited for the disk.
const REST_MAX: Duration = Duration::from_millis(250);

/// Returns a function for a job to call between pieces of work. It rests, and returns false when `stop` has an item.
pub(crate) fn paced(shared: &Shared, stop: &Channel<()>) -> impl FnMut() -> bool {
    let mut pacer = Pacer { resumed: Instant::now(), requests: shared.requests() };
    move || {
        if let Some(end) = pacer.rest(Instant::now(), shared.requests()) {
            stop.wait_until(end);
            pacer.resumed = Instant::now();
        }
        stop.is_empty()
    }
}

/// The state of one job.
struct Pacer {
    /// Start of the current slice.
    resumed: Instant,
    /// Number of the member's requests at the end of the previous slice.
    requests: u64,
}

impl Pacer {
    /// Returns the end of a rest, if one is due.
    fn rest(&mut self, now: Instant, requests: u64) -> Option<Instant> {
        let worked = now.saturating_duration_since(self.resumed);
        if worked < SLICE {
            return None;
        }
        self.resumed = now;
        let is_busy = std::mem::replace(&mut self.requests, requests) != requests;
        is_busy.then(|| now + (worked * REST_FACTOR).min(REST_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_rests_only_after_a_slice_with_requests() {
        let began = Instant::now();
        let mut pacer = Pacer { resumed: began, requests: 5 };
        let mut rest = |now_us, requests| {
            let now = began + Duration::from_micros(now_us);
            pacer.rest(now, requests).map(|end| (end - now).as_millis())
        };
        assert_eq!(rest(50_000, 5), None, "an idle member");
        assert_eq!(rest(50_900, 6), None, "within a slice");
        assert_eq!(rest(52_000, 6), Some(6));
        assert_eq!(rest(60_000, 6), None);
        assert_eq!(rest(9_000_000, 7), Some(250));
    }
}
