//! Times and sizes of the steps of a compaction or defragmentation, which the committer runs between its commits.
//!
//! Each step syncs twice, so larger steps finish sooner. But a commit or a sync of the log may wait for a step. Steps therefore
//! double while they take at most [`EXTRA_TIME`] longer than the shortest one, which shows the cost of the syncs.

use std::time::{Duration, Instant};

/// Pause between two steps. A step may only wait for another thread.
const PAUSE: Duration = Duration::from_millis(1);
/// Time that the size of a step may add to it.
const EXTRA_TIME: Duration = Duration::from_millis(20);
/// Largest step, as a multiple of the first one.
const SCALE_MAX: usize = 16;

/// The steps of one piece of bulk work.
pub(crate) struct Steps {
    /// Time of the next step.
    pub(crate) next: Instant,
    /// Size of the next step, as a multiple of the first one.
    pub(crate) scale: usize,
    /// Time of the shortest step that has changed the file.
    shortest: Duration,
}

impl Steps {
    pub(crate) fn new() -> Steps {
        Steps { next: Instant::now(), scale: 1, shortest: Duration::MAX }
    }

    /// Plans the next step after one that took `worked`. Only a step that has changed the file tells how long a larger one
    /// would take.
    pub(crate) fn stepped(&mut self, worked: Duration, has_written: bool) {
        if has_written {
            self.shortest = self.shortest.min(worked);
        }
        let grows = has_written && worked - self.shortest < EXTRA_TIME;
        self.scale = if grows { 2 * self.scale } else { self.scale / 2 }.clamp(1, SCALE_MAX);
        self.next = Instant::now() + PAUSE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_to_the_same_size_however_long_their_syncs_take() {
        for syncs_ms in [1, 600] {
            let mut steps = Steps::new();
            let scales = [(); 6].map(|()| {
                steps.stepped(Duration::from_millis(syncs_ms + 4 * steps.scale as u64), true);
                steps.scale
            });
            assert_eq!(scales, [2, 4, 8, 4, 8, 4]);
            steps.stepped(Duration::ZERO, false);
            assert_eq!(steps.scale, 2);
        }
    }
}
