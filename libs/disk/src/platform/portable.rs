//! The operations with calls of the standard library, which every Unix has.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, io, process};

use super::{Platform, flocked};

#[derive(Debug)]
pub(super) struct Portable;

impl Platform for Portable {
    fn write_some_at(&self, file: &File, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<usize> {
        bufs.iter().find(|buf| !buf.is_empty()).map_or(Ok(0), |buf| file.write_at(buf, offset))
    }

    /// Only extends the file. The errors for invalid ranges are those of `fallocate`.
    fn allocate(&self, file: &File, offset: u64, len: u64) -> io::Result<()> {
        let (Ok(offset), Ok(len @ 1..)) = (i64::try_from(offset), i64::try_from(len)) else {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        };
        let end = offset.checked_add(len).ok_or(io::Error::from_raw_os_error(libc::EFBIG))?.cast_unsigned();
        if file.metadata()?.len() < end { file.set_len(end) } else { Ok(()) }
    }

    fn write_zeros(&self, _: &File, _: u64, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Uses `flock`, as etcd does on systems other than Linux.
    fn try_lock(&self, file: &File) -> io::Result<bool> {
        flocked(file.try_lock())
    }

    fn unlock(&self, file: &File) -> io::Result<()> {
        file.unlock()
    }

    fn anonymous_file(&self) -> io::Result<File> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        loop {
            let number = CREATED.fetch_add(1, Ordering::Relaxed);
            let path = env::temp_dir().join(format!("simulated-file-{}-{number}", process::id()));
            match File::options().read(true).write(true).create_new(true).mode(0o600).open(&path) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                result => return result.and_then(|file| fs::remove_file(&path).map(|()| file)),
            }
        }
    }
}
