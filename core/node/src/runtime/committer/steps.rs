//! Times and sizes of the steps of a compaction or defragmentation, which the committer runs between its commits.
//!
//! Each step syncs twice, so larger steps finish sooner. But a commit or a sync of the log may wait for a step. Steps therefore
//! double while their size adds less than [`EXTRA_TIME`], or less than the syncs cost. The last step of the first size shows
//! that cost.

use std::time::{Duration, Instant};

/// Pause between two steps. A step may only wait for another thread.
const PAUSE: Duration = Duration::from_millis(1);
/// Time that the size of a step may add to it.
const EXTRA_TIME: Duration = Duration::from_millis(20);

/// The steps of one piece of bulk work.
pub(crate) struct Steps {
    /// Time of the next step.
    pub(crate) next: Instant,
    /// Size of the next step, as a multiple of the first one.
    pub(crate) scale: usize,
    scale_max: usize,
    /// Time of the last step of the first size that has changed the file. A minimum would make all later steps small after
    /// one with quick syncs.
    base: Duration,
}

impl Steps {
    pub(crate) fn new(scale_max: usize) -> Steps {
        Steps { next: Instant::now(), scale: 1, scale_max, base: Duration::ZERO }
    }

    /// Skips the small steps for work that is late. The slower the syncs are, the larger the next step is.
    pub(crate) fn hurry(&mut self) {
        self.scale = (self.base.div_duration_f64(EXTRA_TIME) as usize).clamp(self.scale, self.scale_max);
    }

    /// Plans the next step after one that took `worked`. Only a step that has changed the file tells how long a larger one
    /// would take.
    pub(crate) fn stepped(&mut self, worked: Duration, has_written: bool) {
        if has_written && self.scale == 1 {
            self.base = worked;
        }
        let is_quick = worked < self.base + self.base.max(EXTRA_TIME);
        self.scale = match (is_quick, has_written) {
            (true, true) => (2 * self.scale).min(self.scale_max),
            // With slow syncs, growing again would take long.
            (true, false) if self.base > EXTRA_TIME => self.scale,
            _ => self.scale.div_ceil(2),
        };
        self.next = Instant::now() + PAUSE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sizes after steps whose syncs take these times.
    fn scales(steps: &mut Steps, syncs_ms: [u64; 6]) -> [usize; 6] {
        syncs_ms.map(|syncs_ms| {
            steps.stepped(Duration::from_millis(syncs_ms + 4 * steps.scale as u64), true);
            steps.scale
        })
    }

    #[test]
    fn steps_stay_short_if_their_syncs_are() {
        let mut steps = Steps::new(16);
        assert_eq!(scales(&mut steps, [1; 6]), [2, 4, 8, 4, 8, 4]);
        steps.stepped(Duration::ZERO, false);
        assert_eq!(steps.scale, 2);
    }

    #[test]
    fn late_work_has_large_steps_if_syncs_are_slow() {
        for (syncs_ms, expected) in [(5, 2), (1000, 50), (9000, 256)] {
            let mut steps = Steps::new(256);
            steps.stepped(Duration::from_millis(syncs_ms), true);
            steps.hurry();
            assert_eq!(steps.scale, expected);
        }
    }

    #[test]
    fn steps_grow_with_slow_and_uneven_syncs() {
        let mut steps = Steps::new(16);
        assert_eq!(scales(&mut steps, [600; 6]), [2, 4, 8, 16, 16, 16]);
        steps.stepped(Duration::ZERO, false);
        assert_eq!(steps.scale, 16);
        assert_eq!(scales(&mut Steps::new(16), [10, 100, 90, 140, 60, 120]), [2, 1, 2, 4, 8, 16]);
    }
}
