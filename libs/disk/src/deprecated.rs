//! Former paths of the functions in [`stanchion_system::scheduler`].

use std::io;
use std::time::Duration;

use stanchion_system::scheduler;

/// Calls [`scheduler::shorten_time_slices`].
///
/// # Errors
/// Those of that function.
#[deprecated(note = "use `stanchion_system::scheduler`")]
pub fn shorten_time_slices() -> io::Result<()> {
    scheduler::shorten_time_slices()
}

/// Calls [`scheduler::set_time_slices`].
///
/// # Errors
/// Those of that function.
#[deprecated(note = "use `stanchion_system::scheduler`")]
pub fn set_time_slices(length: Duration) -> io::Result<()> {
    scheduler::set_time_slices(length)
}

/// Calls [`scheduler::has_wakeup_preemption`].
#[deprecated(note = "choose the policy of a process with `chrt` or in its unit")]
pub fn has_wakeup_preemption() -> bool {
    scheduler::has_wakeup_preemption()
}

/// Calls [`scheduler::set_wakeup_preemption`].
///
/// # Errors
/// Those of that function.
#[deprecated(note = "choose the policy of a process with `chrt` or in its unit")]
pub fn set_wakeup_preemption(is_enabled: bool) -> io::Result<()> {
    scheduler::set_wakeup_preemption(is_enabled)
}
