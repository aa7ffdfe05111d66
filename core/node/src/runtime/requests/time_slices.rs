//! Length of the time slices of the process's threads.
//!
//! With short slices, a thread runs soon after it wakes, also on a busy machine. But threads with many requests would then
//! interrupt each other after a few of them. So the slices grow with the number of writes that wait at the same time.
//!
//! Linux 6.12 and later honour the request. With six busy processes on two cores, slices of 0.1 ms reduce the median time of a get
//! from 3.3 to 1.3 ms. Under the load of kube-apiserver, slices of 1 ms serve a sixth more requests than those of 0.1 ms.

use std::io;
use std::sync::Weak;
use std::time::Duration;

use stanchion_system::scheduler::set_time_slices;

use crate::runtime::requests::handle::Handle;

/// Part of a slice for each waiting write.
const PER_WRITE: Duration = Duration::from_micros(100);

/// Number of writes above which slices do not grow.
const WRITES_MAX: usize = 128;

/// Time between two changes.
const PERIOD: Duration = Duration::from_secs(1);

/// Adapts the scheduling until the member has stopped, or the kernel refuses it.
pub(crate) async fn keep_adapting(handle: Weak<Handle>) {
    if let Err(error) = adapt(&handle).await {
        tracing::debug!(%error, "the scheduling of the threads no longer follows the load");
    }
}

async fn adapt(handle: &Weak<Handle>) -> io::Result<()> {
    let mut current = length(0);
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(handle) = handle.upgrade() else { return Ok(()) };
        let wanted = length(handle.shared.waiters.take_most());
        if wanted != current {
            set_time_slices(wanted)?;
            current = wanted;
        }
    }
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
