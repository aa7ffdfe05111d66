//! Requests to the scheduler of Linux.

use std::ffi::c_int;
use std::time::Duration;
use std::{fs, io};

use crate::done;

pub(super) fn set_own_time_slices(length: Duration) -> io::Result<()> {
    request_time_slices(CALLING_THREAD, length)
}

pub(super) fn set_all_time_slices(length: Duration) -> io::Result<()> {
    for_all_threads(|thread| request_time_slices(thread, length))
}

pub(super) fn has_wakeup_preemption() -> bool {
    scheduling(CALLING_THREAD).is_ok_and(|now| now.sched_policy == USUAL && now.sched_runtime != 0)
}

pub(super) fn set_wakeup_preemption(is_enabled: bool) -> io::Result<()> {
    let policy = if is_enabled { USUAL } else { BATCH };
    for_all_threads(|thread| change_scheduling(thread, |attributes| attributes.sched_policy = policy))
}

fn for_all_threads(request: impl Fn(libc::pid_t) -> io::Result<()>) -> io::Result<()> {
    for thread in fs::read_dir("/proc/self/task")? {
        let name = thread?.file_name();
        let thread = name.to_str().and_then(|name| name.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        match request(thread) {
            // The thread has ended.
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
            result => result?,
        }
    }
    Ok(())
}

/// The number that stands for the calling thread in requests.
const CALLING_THREAD: libc::pid_t = 0;

// The scheduling policies that have time slices.
const USUAL: u32 = libc::SCHED_OTHER.cast_unsigned();
const BATCH: u32 = libc::SCHED_BATCH.cast_unsigned();

fn request_time_slices(thread: libc::pid_t, length: Duration) -> io::Result<()> {
    change_scheduling(thread, |attributes| attributes.sched_runtime = length.as_nanos() as u64)
}

/// Changes the scheduling attributes of a thread if its policy has time slices.
fn change_scheduling(thread: libc::pid_t, change: impl FnOnce(&mut libc::sched_attr)) -> io::Result<()> {
    let mut attributes = scheduling(thread)?;
    if matches!(attributes.sched_policy, USUAL | BATCH) {
        change(&mut attributes);
        // SAFETY: the kernel only reads the structure that the pointer refers to.
        let result = unsafe { libc::syscall(libc::SYS_sched_setattr, thread, &raw const attributes, 0) };
        done(result as c_int)?;
    }
    Ok(())
}

/// Returns the scheduling attributes of a thread.
fn scheduling(thread: libc::pid_t) -> io::Result<libc::sched_attr> {
    let size = size_of::<libc::sched_attr>() as u32;
    let mut attributes = libc::sched_attr {
        size,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel writes at most `size` bytes to the structure that the pointer refers to.
    let result = unsafe { libc::syscall(libc::SYS_sched_getattr, thread, &raw mut attributes, size, 0) };
    done(result as c_int)?;
    Ok(attributes)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::super::{SHORT_SLICE, set_time_slices, shorten_time_slices};
    use super::*;

    /// Length of the calling thread's time slices in nanoseconds. Linux before 6.12 returns 0.
    fn slice() -> u64 {
        scheduling(CALLING_THREAD).unwrap().sched_runtime
    }

    #[test]
    fn scheduling_is_inherited_and_changed_for_all_threads() {
        let expected = |length: Duration| if slice() == 0 { 0 } else { length.as_nanos() as u64 };
        thread::spawn(move || {
            shorten_time_slices().unwrap();
            assert_eq!(thread::spawn(slice).join().unwrap(), expected(SHORT_SLICE));
            let (sender, receiver) = mpsc::channel();
            let other = thread::spawn(move || receiver.recv().map(|()| slice()));
            let long = Duration::from_millis(5);
            set_time_slices(long).unwrap();
            sender.send(()).unwrap();
            assert_eq!((slice(), other.join().unwrap().unwrap()), (expected(long), expected(long)));

            assert_eq!(has_wakeup_preemption(), slice() != 0);
            set_wakeup_preemption(false).unwrap();
            assert!(!thread::spawn(has_wakeup_preemption).join().unwrap());
            assert_eq!(slice(), expected(long));
            set_time_slices(SHORT_SLICE).unwrap();
            set_wakeup_preemption(true).unwrap();
            assert_eq!((slice(), has_wakeup_preemption()), (expected(SHORT_SLICE), slice() != 0));
        })
        .join()
        .unwrap();
    }
}
