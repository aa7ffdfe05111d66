//! System calls of Linux that the standard library does not have.

#![expect(unsafe_code, reason = "calls of the C library")]

use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::time::Duration;

use libc::c_int;

/// Writes buffers at an offset with one call. Returns the number of written bytes.
pub(crate) fn write_vectored_at(file: &fs::File, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<usize> {
    // The kernel accepts at most this many buffers.
    let count = bufs.len().min(libc::UIO_MAXIOV as usize) as c_int;
    // SAFETY: an `IoSlice` has the layout of an `iovec`, and `bufs` borrows `count` or more of them during the call.
    let written =
        unsafe { libc::pwritev64(file.as_raw_fd(), bufs.as_ptr().cast(), count, offset.cast_signed()) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

/// Changes the allocated space of a file. `mode` has the flags `FALLOC_FL_*`.
pub(crate) fn allocate(file: &fs::File, mode: c_int, offset: u64, len: u64) -> io::Result<()> {
    // SAFETY: the call takes only numbers, and the descriptor is open while `file` is borrowed.
    let result =
        unsafe { libc::fallocate64(file.as_raw_fd(), mode, offset.cast_signed(), len.cast_signed()) };
    done(result)
}

/// Makes the kernel read exactly the requested pages of a file, each into its own part of the cache.
pub(crate) fn expect_random_reads(file: &fs::File) -> io::Result<()> {
    // SAFETY: the call takes only numbers, and the descriptor is open while `file` is borrowed.
    match unsafe { libc::posix_fadvise64(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Creates an anonymous file in memory.
pub(crate) fn memory_file(name: &CStr) -> io::Result<fs::File> {
    // SAFETY: the name ends with a zero byte.
    let descriptor = unsafe { libc::memfd_create(name.as_ptr(), libc::MFD_CLOEXEC) };
    if descriptor == -1 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { fs::File::from_raw_fd(descriptor) })
}

/// Moves the position of a file. `whence` is `SEEK_DATA`, `SEEK_HOLE` or one of the usual values.
pub(crate) fn seek(file: &fs::File, offset: u64, whence: c_int) -> io::Result<u64> {
    // SAFETY: the call takes only numbers, and the descriptor is open while `file` is borrowed.
    let position = unsafe { libc::lseek64(file.as_raw_fd(), offset.cast_signed(), whence) };
    u64::try_from(position).map_err(|_| io::Error::last_os_error())
}

/// Sets an open-file-description lock over the whole file without waiting. `kind` is `F_WRLCK` or `F_UNLCK`.
pub(crate) fn lock(file: &fs::File, kind: c_int) -> io::Result<()> {
    let request = libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    // SAFETY: the descriptor is open while `file` is borrowed, and the kernel only reads the `flock` that the pointer
    // refers to.
    done(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const request) })
}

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
    request_time_slices(CALLING_THREAD, SHORT_SLICE)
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
    for_all_threads(|thread| request_time_slices(thread, length))
}

/// Whether the calling thread has the usual policy, on a kernel with adjustable time slices (Linux 6.12).
#[deprecated(note = "choose the policy of a process with `chrt` or in its unit")]
pub fn has_wakeup_preemption() -> bool {
    scheduling(CALLING_THREAD).is_ok_and(|now| now.sched_policy == USUAL && now.sched_runtime != 0)
}

/// Decides for all threads of the process whether they interrupt other threads when they wake.
///
/// Without preemption, they have the policy `SCHED_BATCH`: they wait until a processor is free or a time slice ends.
/// Threads with a real-time or idle policy keep it.
///
/// # Errors
/// The kernel refuses the request, or `/proc` is missing.
#[deprecated(note = "choose the policy of a process with `chrt` or in its unit")]
pub fn set_wakeup_preemption(is_enabled: bool) -> io::Result<()> {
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

fn done(result: c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
#[expect(deprecated, reason = "deprecated functions keep working")]
mod tests {
    use std::sync::mpsc;
    use std::thread;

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
