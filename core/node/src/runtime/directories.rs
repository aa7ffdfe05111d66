//! The directories in which a member has opened its files. A volume may be mounted over each of them later.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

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
