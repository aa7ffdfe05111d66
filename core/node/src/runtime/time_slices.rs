//! Length of the time slices of the process's threads.
//!
//! With short slices, a thread runs soon after it wakes, also on a busy machine. But threads with many requests would then
//! interrupt each other after a few of them. So the slices grow with the number of writes that wait at the same time.
//! While such a load lasts, threads that wake do not interrupt others at all.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use stanchion_disk::{has_wakeup_preemption, set_time_slices, set_wakeup_preemption};

use super::handle::Handle;

/// Part of a slice for each waiting write.
const PER_WRITE: Duration = Duration::from_micros(100);

/// Number of writes above which slices do not grow.
const WRITES_MAX: usize = 128;

/// Time between two changes.
const PERIOD: Duration = Duration::from_secs(1);

/// Number of waiting writes above which the next period is sampled. A member with fewer wakes only once in a period.
const WRITES_UNSAMPLED_MAX: usize = 8;

/// Number of samples in a period.
const SAMPLES: u32 = 20;

/// Mean number of waiting writes from which a load is lasting. A short burst stays below it.
const WRITES_LASTING_MIN: usize = 3;

/// Adapts the scheduling until the member has stopped, or the kernel refuses it.
pub(super) async fn keep_adapting(handle: Weak<Handle>) {
    if let Err(error) = adapt(&handle).await {
        tracing::debug!(%error, "the scheduling of the threads no longer follows the load");
    }
}

async fn adapt(handle: &Weak<Handle>) -> io::Result<()> {
    // A policy that the operator has chosen stays.
    let may_change_policy = has_wakeup_preemption();
    let (mut most, mut was_lasting) = (0, false);
    loop {
        let is_lasting = if may_change_policy && most > WRITES_UNSAMPLED_MAX {
            mean_waiting(handle).await >= WRITES_LASTING_MIN
        } else {
            tokio::time::sleep(PERIOD).await;
            false
        };
        let Some(handle) = handle.upgrade() else { return Ok(()) };
        let before = length(most);
        most = handle.shared.waiters.take_most();
        if length(most) != before {
            set_time_slices(length(most))?;
        }
        if is_lasting != was_lasting {
            set_wakeup_preemption(!is_lasting)?;
            was_lasting = is_lasting;
        }
    }
}

/// Returns the mean number of waiting writes during the next period.
async fn mean_waiting(handle: &Weak<Handle>) -> usize {
    let mut sum = 0;
    for _ in 0..SAMPLES {
        tokio::time::sleep(PERIOD / SAMPLES).await;
        sum += handle.upgrade().map_or(0, |handle| handle.shared.waiters.len());
    }
    sum / SAMPLES as usize
}

/// Doubles in steps, so that it seldom changes.
fn length(writes: usize) -> Duration {
    PER_WRITE * writes.clamp(1, WRITES_MAX).next_power_of_two() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_grow_with_the_waiting_writes() {
        let lengths = [0, 1, 12, 16, 128, 5000].map(|writes| length(writes).as_micros());
        assert_eq!(lengths, [100, 100, 1600, 1600, 12_800, 12_800]);
    }
}
