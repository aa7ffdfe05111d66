//! The window of writes: the bytes between proposal and result. It is a state machine with time as an argument.
//!
//! The base delay is that of a write without a queue: syncs and round trips. Each write scales the window so that its own
//! delay would have been [`DELAY_FACTOR`] times the base. The rest of the load waits in the fair queue, not in the log.
//!
//! Only a write that begins alone can raise the base, as in TCP BBR. A window that stays full therefore runs empty once in
//! each period. Periods follow the wall clock, so that all members empty the log together. Wrong clocks only widen the window.

use std::time::Duration;

/// Smallest window in bytes. With a quarter of it, 1,000 clients get smaller batches, and a put costs a third more CPU time.
pub(super) const WINDOW_MIN: usize = 2 << 20;
/// Rate for which the window is large enough, in bytes per second.
const RATE_MAX: f64 = (256 << 20) as f64;
/// Under load, a write waits for the running sync and then for its own. Only a longer delay shows a queue.
const DELAY_FACTOR: f64 = 3.0;
/// Length of a period in seconds.
const PERIOD: u64 = 4;
/// Base delays between two drains, if that is longer than a period. Each leaves the link idle for about two of them.
const DRAIN_SPACING: u32 = 32;

/// A write that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Size of the window at its start, in bytes.
    pub(super) window: usize,
    pub(super) began_alone: bool,
    pub(super) has_waited: bool,
    /// Time from its proposal to its result. `None` after an error, which may have skipped the log.
    pub(super) delay: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Window {
    /// Size in bytes.
    pub(super) size: usize,
    size_max: usize,
    base: Duration,
    period: u64,
    is_draining: bool,
}

impl Window {
    pub(super) fn new(size_max: usize) -> Window {
        Window { size: WINDOW_MIN, size_max, base: Duration::ZERO, period: 0, is_draining: false }
    }

    /// Returns the bytes of writes that may be in progress. With 0, a write runs alone.
    pub(super) fn open_bytes(&self) -> usize {
        if self.is_draining { 0 } else { self.size }
    }

    /// Takes a write that has ended `unix_seconds` after 1970.
    pub(super) fn measure(&mut self, unix_seconds: u64, write: Sample) {
        let is_new_period = std::mem::replace(&mut self.period, unix_seconds / PERIOD) != self.period;
        // Powers of two keep the members together.
        let spacing = ((self.base * DRAIN_SPACING).as_secs() / PERIOD).next_power_of_two();
        let is_due = is_new_period && self.period.is_multiple_of(spacing);
        let was_draining = self.is_draining;
        self.is_draining = !write.began_alone && (was_draining || is_due && write.has_waited);
        let Some(delay) = write.delay else { return };
        self.base = if write.began_alone { delay } else { self.base.min(delay) };
        // A window that runs empty shows no queue.
        let factor = if was_draining { 1.0 } else { DELAY_FACTOR * self.base.div_duration_f64(delay) };
        let size = (write.window as f64 * factor).min(RATE_MAX * self.base.as_secs_f64()) as usize;
        self.size = size.min(self.size_max).max(WINDOW_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps the window full for 20 s of a log with a delay and a rate in MiB/s. Returns the last size in MiB.
    fn saturated(window: &mut Window, millis: u64, rate: f64) -> usize {
        let mut now = Duration::from_secs(window.period * PERIOD);
        let end = now + Duration::from_secs(20);
        while now < end || window.is_draining {
            let bytes = window.open_bytes();
            let delay = Duration::from_millis(millis) + Duration::from_secs_f64((bytes >> 20) as f64 / rate);
            now += delay;
            let write =
                Sample { window: window.size, began_alone: bytes == 0, has_waited: true, delay: Some(delay) };
            window.measure(now.as_secs(), write);
        }
        window.size >> 20
    }

    #[test]
    fn the_window_follows_the_delay_and_the_rate_in_both_directions() {
        let window = &mut Window::new(60 << 20);
        assert_eq!(saturated(window, 1, 200.0), 2);
        assert_eq!(saturated(window, 200, 200.0), 51, "the bandwidth-delay product");
        assert!((7..=10).contains(&saturated(window, 200, 20.0)), "a narrow link gets a short queue");
        assert_eq!(saturated(window, 500, 200.0), 60, "the memory limits it");
        assert_eq!(saturated(window, 1, 200.0), 2);
    }

    #[test]
    fn a_long_delay_makes_drains_rare() {
        let (mut window, delay) = (Window::new(usize::MAX), Some(Duration::from_secs(1)));
        let write = Sample { window: WINDOW_MIN, began_alone: false, has_waited: true, delay };
        let drains = (1..=16).filter(|period| {
            window.measure(period * PERIOD - 1, Sample { began_alone: true, ..write });
            window.measure(period * PERIOD, write);
            window.is_draining
        });
        assert_eq!(drains.collect::<Vec<_>>(), [8, 16]);
    }

    #[test]
    fn a_failed_measurement_opens_the_window_again() {
        let mut window = Window::new(usize::MAX);
        let write = Sample { window: WINDOW_MIN, began_alone: false, has_waited: true, delay: None };
        window.measure(PERIOD, write);
        assert_eq!(window.open_bytes(), 0);
        window.measure(PERIOD, Sample { began_alone: true, ..write });
        assert_eq!(window.open_bytes(), WINDOW_MIN);
    }
}
