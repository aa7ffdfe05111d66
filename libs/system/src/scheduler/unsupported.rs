//! The answers of a system without adjustable time slices.

use std::io;
use std::time::Duration;

pub(super) fn set_own_time_slices(_: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn set_all_time_slices(_: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn has_wakeup_preemption() -> bool {
    false
}

pub(super) fn set_wakeup_preemption(_: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
