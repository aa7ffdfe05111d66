//! Keeps the meaning of relative paths when the process changes its working directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs, io};

use crate::{Disk, File, Metadata, OpenOptions, RealDisk};

/// Returns a disk on which `path` keeps its meaning if the working directory changes. An engine calls this when it keeps a path.
#[must_use]
pub fn anchor(disk: Arc<dyn Disk>, path: &Path) -> Arc<dyn Disk> {
    if path.is_relative() { disk.anchored().unwrap_or(disk) } else { disk }
}

/// The real disk, with relative paths that start at a fixed directory.
#[derive(Debug)]
pub(crate) struct Anchored {
    dir: PathBuf,
    identity: (u64, u64),
}

/// Device and inode.
fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

impl Anchored {
    /// Returns `None` if the working directory has no path.
    pub(crate) fn here() -> Option<Self> {
        Some(Self { dir: env::current_dir().ok()?, identity: identity(Path::new("."))? })
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        let is_start = |dir: &Path| identity(dir) == Some(self.identity);
        // The directory may have been renamed, or those above it may be closed to this user.
        let stays_relative = !is_start(&self.dir) && is_start(Path::new("."));
        if stays_relative { Path::new(".") } else { &self.dir }.join(path)
    }
}

impl Disk for Anchored {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        RealDisk.open(&self.resolve(path), options)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        RealDisk.metadata(&self.resolve(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(&self.resolve(dir))
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        RealDisk.create_dir(&self.resolve(path), mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(&self.resolve(from), &self.resolve(to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(&self.resolve(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        if path.as_os_str().is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        RealDisk.remove_dir_all(&self.resolve(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(&self.resolve(dir))
    }

    fn is_link_or_mount(&self, path: &Path) -> io::Result<bool> {
        RealDisk.is_link_or_mount(&self.resolve(path))
    }

    fn sync_ancestors(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_ancestors(&self.resolve(path))
    }
}
