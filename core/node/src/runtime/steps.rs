//! Times and sizes of the steps of a compaction or defragmentation, which the committer runs between its commits.

use std::time::{Duration, Instant};

use crate::shared::Job;

/// Shortest pause between two steps. A step may only wait for another thread.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Each step syncs twice. On an idle member, steps therefore grow until they take this time.
const LONG_STEP: Duration = Duration::from_millis(20);
/// Largest step, as a multiple of the usual one.
const SCALE_MAX: usize = 16;

/// The steps of one piece of bulk work.
pub(super) struct Steps {
    job: Job,
    /// Time of the next step.
    pub(super) next: Instant,
    scale: usize,
    /// More work has arrived before the end of this one, which then gets at least half of the time, in steps of the usual size.
    pub(super) is_behind: bool,
}

impl Steps {
    pub(super) fn new(job: Job) -> Steps {
        Steps { job, next: Instant::now(), scale: 1, is_behind: false }
    }

    /// Size of the next step, given the `usual` one.
    pub(super) fn size(&self, usual: usize) -> usize {
        let share = if self.is_behind { 1.0 } else { self.job.share() };
        (self.scale() as f64 * usual as f64 * share) as usize
    }

    fn scale(&self) -> usize {
        if self.job.is_alone() { self.scale } else { 1 }
    }

    /// Plans the next step after one that took `worked`. Only a step that has changed the file tells how long a larger one
    /// would take.
    pub(super) fn stepped(&mut self, worked: Duration, has_written: bool) {
        let grows = has_written && worked < LONG_STEP;
        self.scale = if grows { 2 * self.scale() } else { self.scale() / 2 }.clamp(1, SCALE_MAX);
        let rest = self.job.rest_after(worked);
        self.next = Instant::now() + if self.is_behind { rest.min(worked) } else { rest }.max(PAUSE_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pacer::Operation;
    use crate::shared::Pacing;

    #[test]
    fn steps_shrink_with_the_share_unless_the_work_is_behind() {
        let pacing = Pacing::new();
        assert_eq!(Steps::new(pacing.job()).size(1000), 1000, "an idle member");
        pacing.record(Operation::Write, PAUSE_MIN);
        let mut steps = Steps::new(pacing.job());
        assert_eq!(steps.size(1000), 250);
        steps.is_behind = true;
        assert_eq!(steps.size(1000), 1000);
    }
}
