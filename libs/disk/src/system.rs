//! System calls of Linux that the standard library does not have.

#![expect(unsafe_code, reason = "calls of the C library")]

use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};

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

fn done(result: c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
