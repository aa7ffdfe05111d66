//! The free space for a file, and syncs that also work on network file systems of macOS.
//!
//! There, the standard library performs each sync as `F_FULLFSYNC`, which SMB and some other file systems refuse. Their
//! strongest sync is `fsync`.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

/// Makes the contents and all metadata of a file or directory durable.
///
/// # Errors
/// Those of the operating system.
pub fn sync_all(file: &File) -> io::Result<()> {
    or_fsync(file, file.sync_all(), cfg!(target_vendor = "apple"))
}

/// Makes the contents and the length of a file durable.
///
/// # Errors
/// Those of the operating system.
pub fn sync_data(file: &File) -> io::Result<()> {
    or_fsync(file, file.sync_data(), cfg!(target_vendor = "apple"))
}

/// Free bytes of the file's file system, without those that only root can use; `None` if it reports no size.
///
/// # Errors
/// Those of the operating system.
pub fn available_space(file: &File) -> io::Result<Option<u64>> {
    // SAFETY: the structure contains only numbers, for which zeros are valid.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes only to `found`, and the descriptor is open while `file` is borrowed.
    match crate::done(unsafe { libc::fstatvfs(file.as_raw_fd(), &raw mut found) }) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(None),
        result => result?,
    }
    let bytes = u128::from(found.f_bavail) * u128::from(found.f_frsize);
    Ok(u64::try_from(bytes).ok().filter(|_| found.f_blocks > 0))
}

/// Repeats a refused `F_FULLFSYNC` as `fsync`. A failed sync is not repeated, because the system may have dropped its data.
fn or_fsync(file: &File, synced: io::Result<()>, was_full: bool) -> io::Result<()> {
    const REFUSALS: [i32; 4] = [libc::ENOTSUP, libc::EOPNOTSUPP, libc::ENOTTY, libc::EINVAL];
    let code = synced.as_ref().err().and_then(io::Error::raw_os_error);
    if !was_full || !code.is_some_and(|code| REFUSALS.contains(&code)) {
        return synced;
    }
    loop {
        // SAFETY: the call takes only a number, and the descriptor is open while `file` is borrowed.
        match crate::done(unsafe { libc::fsync(file.as_raw_fd()) }) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn only_a_refused_full_sync_is_repeated() {
        let after = |file, code, was_full| {
            or_fsync(file, Err(io::Error::from_raw_os_error(code)), was_full).err()?.raw_os_error()
        };
        let file = File::open(std::env::temp_dir()).unwrap();
        assert_eq!([libc::ENOTSUP, libc::ENOTTY].map(|code| after(&file, code, true)), [None; 2]);
        for (code, was_full) in [(libc::EIO, true), (libc::ENOSPC, true), (libc::ENOTSUP, false)] {
            assert_eq!(after(&file, code, was_full), Some(code));
        }
        let pipe = File::from(OwnedFd::from(io::pipe().unwrap().1));
        assert!(
            after(&pipe, libc::ENOTTY, true).is_some_and(|code| code != libc::ENOTTY),
            "fsync has failed"
        );
    }
}
