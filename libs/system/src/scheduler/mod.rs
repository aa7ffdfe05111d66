//! Time slices and policies of threads. Only Linux has them; elsewhere the requests fail with
//! [`io::ErrorKind::Unsupported`].

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "unsupported.rs")]
mod kernel;

use std::io;
use std::time::Duration;

/// Length of a short time slice, the minimum that Linux accepts.
const SHORT_SLICE: Duration = Duration::from_micros(100);

/// Requests short time slices for the calling thread and for the threads that it creates later.
///
/// On a busy machine, such a thread runs soon after it wakes, because it interrupts threads with longer slices. Its
/// share of the processors stays the same. Linux before 6.12 accepts the request and ignores it.
///
/// # Errors
/// The kernel refuses the request, for example in a sandbox.
pub fn shorten_time_slices() -> io::Result<()> {
    kernel::set_own_time_slices(SHORT_SLICE)
}

/// Requests time slices of this length, from 0.1 to 100 ms, for all threads of the process. Threads that they create later
/// inherit it.
///
/// Long slices let a thread finish more work before another one interrupts it. Short ones let it run soon after it wakes;
/// see [`shorten_time_slices`].
///
/// # Errors
/// The kernel refuses the request, or `/proc` is missing.
pub fn set_time_slices(length: Duration) -> io::Result<()> {
    kernel::set_all_time_slices(length)
}

/// Whether the calling thread has the usual policy, on a kernel with adjustable time slices (Linux 6.12).
#[must_use]
pub fn has_wakeup_preemption() -> bool {
    kernel::has_wakeup_preemption()
}

/// Decides for all threads of the process whether they interrupt other threads when they wake.
///
/// Without preemption, they have the policy `SCHED_BATCH`: they wait until a processor is free or a time slice ends.
/// Threads with a real-time or idle policy keep it.
///
/// # Errors
/// The kernel refuses the request, or `/proc` is missing.
pub fn set_wakeup_preemption(is_enabled: bool) -> io::Result<()> {
    kernel::set_wakeup_preemption(is_enabled)
}
