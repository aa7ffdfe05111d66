//! The directories in which a member has opened its files. A volume may be mounted over each of them later.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use stanchion_disk::{Disk, Metadata, OpenOptions};
use stanchion_replica::boot::Layout;

/// The directories of a member's database and log. The first [look](Self::covered) that finds one remembers it.
#[derive(Debug, Default)]
pub struct Directories {
    database: Directory,
    log: Directory,
}

impl Directories {
    /// Whether a volume covers the directory of the database, and that of the log.
    pub fn covered(&self, layout: &Layout) -> (bool, bool) {
        (self.database.is_covered(&layout.snap), self.log.is_covered(&layout.wal))
    }
}

/// A disk that puts no log segment and no database on a covering volume. Either would destroy the data that the volume has.
#[derive(Debug)]
pub(super) struct GuardedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directories: Arc<Directories>,
    pub(super) layout: Layout,
}

impl Disk for GuardedDisk {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (Directories { database, log }, Layout { snap, db, wal, .. }) =
            (&*self.directories, &self.layout);
        if to == db && database.is_covered(snap) || to.parent() == Some(wal.as_path()) && log.is_covered(wal)
        {
            return Err(io::Error::other(
                "a volume covers the files of this member; unmount it before the next start, unless it has the right data",
            ));
        }
        self.disk.rename(from, to)
    }

    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn stanchion_disk::File>> {
        self.disk.open(path, options)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.disk.metadata(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.disk.create_dir(path, mode)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn is_link_or_mount(&self, path: &Path) -> io::Result<bool> {
        self.disk.is_link_or_mount(path)
    }

    fn sync_ancestors(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_ancestors(path)
    }
}

/// The first directory that a path has led to, with its first [`place`]. An open one keeps its inode number on every file system.
#[derive(Debug, Default)]
struct Directory(OnceLock<(File, Option<PathBuf>)>);

impl Directory {
    /// Whether the path leads to another directory now or to none, although the first one is still there.
    fn is_covered(&self, path: &Path) -> bool {
        let Some((opened, first_place)) = self.0.get() else {
            if let Ok(opened) = File::open(path) {
                let place = place(&opened);
                self.0.get_or_init(|| (opened, place));
            }
            return false;
        };
        let leads_elsewhere = match (opened.metadata(), fs::metadata(path)) {
            (Ok(own), Ok(named)) => (own.dev(), own.ino()) != (named.dev(), named.ino()),
            // Only the place tells an empty volume from a deletion.
            (Ok(_), Err(error)) => error.kind() == ErrorKind::NotFound && first_place.is_some(),
            (Err(_), _) => false,
        };
        leads_elsewhere && place(opened) == *first_place
    }
}

/// The path of an open directory, if the system tells it. A move, a deletion or a lazy unmount changes it, and a mount over it does not.
fn place(directory: &File) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).ok()
}
