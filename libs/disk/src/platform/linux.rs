//! The operations with system calls that only Linux has.

#![expect(unsafe_code, reason = "calls of the C library")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::FileExt as _;

use libc::c_int;

use super::Platform;
use super::portable::Portable;

/// Mode of `fallocate` since Linux 6.17, which `libc` lacks.
const FALLOC_FL_WRITE_ZEROES: c_int = 0x80;

#[derive(Debug)]
pub(super) struct Linux;

impl Platform for Linux {
    fn write_some_at(&self, file: &File, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<usize> {
        // The kernel accepts at most this many buffers.
        let count = bufs.len().min(libc::UIO_MAXIOV as usize) as c_int;
        // SAFETY: an `IoSlice` has the layout of an `iovec`, and `bufs` borrows `count` or more of them during the call.
        let written =
            unsafe { libc::pwritev64(file.as_raw_fd(), bufs.as_ptr().cast(), count, offset.cast_signed()) };
        usize::try_from(written).map_err(|_| io::Error::last_os_error())
    }

    fn allocate(&self, file: &File, offset: u64, len: u64) -> io::Result<()> {
        match fallocate(file, 0, offset, len) {
            Err(e) if matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOSYS)) => {
                Portable.allocate(file, offset, len)
            }
            result => result,
        }
    }

    fn write_zeros(&self, file: &File, offset: u64, len: u64) -> io::Result<bool> {
        match fallocate(file, FALLOC_FL_WRITE_ZEROES, offset, len) {
            // Kernels before 6.17 do not know the mode.
            Err(e) if matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL | libc::ENOSYS)) => {
                Ok(false)
            }
            result => result.and_then(|()| cache(file, offset, len)).map(|()| true),
        }
    }

    fn try_lock(&self, file: &File) -> io::Result<bool> {
        match lock(file, libc::F_WRLCK) {
            Ok(()) => Ok(true),
            Err(e) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
            Err(e) => Err(e),
        }
    }

    fn unlock(&self, file: &File) -> io::Result<()> {
        lock(file, libc::F_UNLCK)
    }

    fn anonymous_file(&self) -> io::Result<File> {
        // SAFETY: the name ends with a zero byte.
        let descriptor = unsafe { libc::memfd_create(c"simulated-file".as_ptr(), libc::MFD_CLOEXEC) };
        done(descriptor)?;
        // SAFETY: the descriptor is new and has no other owner.
        Ok(unsafe { File::from_raw_fd(descriptor) })
    }
}

/// Changes the allocated space of a file. `mode` has the flags `FALLOC_FL_*`.
fn fallocate(file: &File, mode: c_int, offset: u64, len: u64) -> io::Result<()> {
    loop {
        // SAFETY: the call takes only numbers, and the descriptor is open while `file` is borrowed.
        match done(unsafe {
            libc::fallocate64(file.as_raw_fd(), mode, offset.cast_signed(), len.cast_signed())
        }) {
            // Reserving much space takes long enough to be interrupted by a signal.
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Reads a range into the page cache. Otherwise the first write to a part of a page would read it. Each page gets its
/// own folio, because a sync processes whole folios.
fn cache(file: &File, offset: u64, len: u64) -> io::Result<()> {
    expect_random_reads(file)?;
    let mut buf = vec![0; 1 << 20];
    let (mut at, end) = (offset, offset + len);
    while at < end {
        let piece = usize::try_from(end - at).map_or(buf.len(), |left| left.min(buf.len()));
        file.read_exact_at(&mut buf[..piece], at)?;
        at += piece as u64;
    }
    Ok(())
}

/// Makes the kernel read exactly the requested pages of a file, each into its own part of the cache.
fn expect_random_reads(file: &File) -> io::Result<()> {
    // SAFETY: the call takes only numbers, and the descriptor is open while `file` is borrowed.
    match unsafe { libc::posix_fadvise64(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Sets an open-file-description lock over the whole file without waiting. `kind` is `F_WRLCK` or `F_UNLCK`.
fn lock(file: &File, kind: c_int) -> io::Result<()> {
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
