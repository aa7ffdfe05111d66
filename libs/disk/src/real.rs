//! [`RealDisk`]: performs each call with one system call.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use stanchion_system::file::{available_space, sync_all, sync_data};

use crate::anchored::Anchored;
use crate::platform::{self, Platform, flocked};
use crate::{Disk, File, LockKind, Map, Metadata, OpenOptions, dirs_above, sync_dirs};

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
        Ok(Arc::new(RealFile { file, platform: platform::current(), was_locked: false.into() }))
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
        sync_all(&fs::File::open(dir)?)
    }

    fn is_link_or_mount(&self, path: &Path) -> io::Result<bool> {
        // A final `/` or `/.` would follow a link.
        let path: PathBuf = path.components().collect();
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        match fs::symlink_metadata(&path) {
            Ok(own) => Ok(own.is_symlink() || own.dev() != fs::metadata(parent)?.dev()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(e),
        }
    }

    fn anchored(&self) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(Anchored::here()?))
    }

    fn sync_ancestors(&self, path: &Path) -> io::Result<()> {
        sync_dirs(self, dirs_above_link_and_target(path)?)
    }
}

/// The directories above `path`, and above the place to which its links lead.
fn dirs_above_link_and_target(path: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let target = match fs::canonicalize(path) {
        // The path need not exist, and the directories above the current one may be closed to this user.
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            path.to_owned()
        }
        target => target?,
    };
    Ok(dirs_above(path).chain(dirs_above(&target)).map(Path::to_owned).collect())
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    platform: &'static dyn Platform,
    /// Whether this handle has taken a lock of the kind [`LockKind::OfdExclusive`].
    was_locked: AtomicBool,
}

impl Drop for RealFile {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting shares the lock until its `exec`.
        if *self.was_locked.get_mut() {
            let _ = self.platform.unlock(&self.file);
        }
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
            match self.platform.write_some_at(&self.file, rest, offset) {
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
        sync_data(&self.file)
    }

    fn sync_all(&self) -> io::Result<()> {
        sync_all(&self.file)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.platform.allocate(&self.file, offset, len)
    }

    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.platform.write_zeros(&self.file, offset, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn available_space(&self) -> io::Result<Option<u64>> {
        available_space(&self.file)
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<bool> {
        match kind {
            LockKind::OfdExclusive => self
                .platform
                .try_lock(&self.file)
                .inspect(|&taken| _ = self.was_locked.fetch_or(taken, Relaxed)),
            LockKind::FlockExclusive => flocked(self.file.try_lock()),
            LockKind::FlockShared => flocked(self.file.try_lock_shared()),
        }
    }

    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        match kind {
            LockKind::OfdExclusive => self.platform.unlock(&self.file),
            LockKind::FlockExclusive | LockKind::FlockShared => self.file.unlock(),
        }
    }

    fn map(&self, len: usize) -> io::Result<Map> {
        memmap2::MmapOptions::new().len(len).map_raw_read_only(&self.file).map(Map::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_handle_leaves_no_lock_with_a_child_process() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = fs::File::create(&path).unwrap();
        let _inherited = file.try_clone().unwrap();
        let first = RealFile { file, platform: platform::current(), was_locked: false.into() };
        let second = RealDisk.open(&path, OpenOptions::write()).unwrap();
        assert!(first.try_lock(LockKind::OfdExclusive).unwrap());
        assert!(!second.try_lock(LockKind::OfdExclusive).unwrap());
        drop(first);
        assert!(second.try_lock(LockKind::OfdExclusive).unwrap());
    }

    #[test]
    fn the_directories_above_the_target_of_a_link_are_synced() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().canonicalize().unwrap().join(name);
        ["near", "far/below"].into_iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
        fs::write(at("far/below/file"), "").unwrap();
        std::os::unix::fs::symlink("../far/below/file", at("near/link")).unwrap();
        let dirs = dirs_above_link_and_target(&at("near/link")).unwrap();
        assert!(["near", "far", "far/below"].into_iter().all(|name| dirs.contains(&at(name))), "{dirs:?}");
        ["near/link", "near/missing"]
            .into_iter()
            .for_each(|name| RealDisk.sync_ancestors(&at(name)).unwrap());
    }
}
