//! [`RealDisk`]: performs each call with one system call.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use crate::{Disk, File, LockKind, Map, Metadata, OpenOptions, system};

/// The file system of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(options.write)
            .create(options.create && !options.exclusive)
            .create_new(options.exclusive)
            .truncate(options.truncate)
            .mode(if options.mode == 0 { 0o600 } else { options.mode })
            .open(path)?;
        Ok(Arc::new(RealFile { file }))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let meta = fs::metadata(path)?;
        let is_dir = meta.is_dir();
        Ok(Metadata { len: if is_dir { 0 } else { meta.len() }, is_dir, mode: meta.mode() & 0o7777 })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::DirBuilder::new().mode(mode).create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
}

/// Mode of `fallocate` since Linux 6.17, which `libc` lacks.
const FALLOC_FL_WRITE_ZEROES: libc::c_int = 0x80;

impl RealFile {
    /// Reads a range into the page cache. Otherwise the first write to a part of a page would read it. Each page gets its
    /// own folio, because a sync processes whole folios.
    fn cache(&self, offset: u64, len: u64) -> io::Result<()> {
        system::expect_random_reads(&self.file)?;
        let mut buf = vec![0; 1 << 20];
        let (mut at, end) = (offset, offset + len);
        while at < end {
            let piece = usize::try_from(end - at).map_or(buf.len(), |left| left.min(buf.len()));
            self.read_exact_at(&mut buf[..piece], at)?;
            at += piece as u64;
        }
        Ok(())
    }
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.file.read_at(&mut buf[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        if let [one] = bufs {
            return self.file.write_all_at(one, offset);
        }
        let mut owned: Vec<io::IoSlice<'_>> = bufs.to_vec();
        let mut rest = &mut owned[..];
        io::IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match system::write_vectored_at(&self.file, rest, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    offset += n as u64;
                    io::IoSlice::advance_slices(&mut rest, n);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        loop {
            match system::allocate(&self.file, 0, offset, len) {
                // Reserving much space takes long enough to be interrupted by a signal.
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOSYS)) => {
                    let end = offset + len;
                    return if self.file.metadata()?.len() < end { self.file.set_len(end) } else { Ok(()) };
                }
                result => return result,
            }
        }
    }

    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<bool> {
        loop {
            match system::allocate(&self.file, FALLOC_FL_WRITE_ZEROES, offset, len) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                // Kernels before 6.17 do not know the mode.
                Err(e)
                    if matches!(e.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL | libc::ENOSYS)) =>
                {
                    return Ok(false);
                }
                result => return result.and_then(|()| self.cache(offset, len)).map(|()| true),
            }
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<bool> {
        match kind {
            LockKind::OfdExclusive => match system::lock(&self.file, libc::F_WRLCK) {
                Ok(()) => Ok(true),
                Err(e) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
                Err(e) => Err(e),
            },
            LockKind::FlockExclusive => flocked(self.file.try_lock()),
            LockKind::FlockShared => flocked(self.file.try_lock_shared()),
        }
    }

    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        match kind {
            LockKind::OfdExclusive => system::lock(&self.file, libc::F_UNLCK),
            LockKind::FlockExclusive | LockKind::FlockShared => self.file.unlock(),
        }
    }

    fn map(&self, len: usize) -> io::Result<Map> {
        memmap2::MmapOptions::new().len(len).map_raw_read_only(&self.file).map(Map::new)
    }
}

fn flocked(result: Result<(), fs::TryLockError>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(fs::TryLockError::WouldBlock) => Ok(false),
        Err(fs::TryLockError::Error(e)) => Err(e),
    }
}
