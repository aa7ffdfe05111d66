//! Durable changes of the small files next to a member's log and database, such as its journal and its marks.

use std::io;
use std::path::Path;

use stanchion_disk::{Disk, OpenOptions};

/// Creates or replaces a file that only its owner can read. After a power cut, it has the old or the new content.
///
/// # Errors
/// Those of the file system. The file then has the old or the new content, too.
pub fn write(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_added_extension("tmp");
    let replace = || {
        let file = disk.open(&draft, OpenOptions::create().truncate())?;
        file.write_all_at(content, 0)?;
        file.sync_all()?;
        disk.rename(&draft, path)
    };
    // The draft would take space on a full disk.
    replace().inspect_err(|_| _ = disk.remove_file(&draft))?;
    disk.sync_dir(parent(path))
}

/// Removes a file durably.
///
/// # Errors
/// Those of the file system, also for a missing file.
pub fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.remove_file(path)?;
    disk.sync_dir(parent(path))
}

/// The directory that contains `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;

    use super::*;

    #[test]
    fn a_power_cut_leaves_the_old_or_the_new_content() {
        let path = Path::new("/file");
        for (seed, change) in (0..20).flat_map(|seed| (1..8).map(move |change| (seed, change))) {
            let disk = SimDisk::new(seed);
            write(&disk, path, b"old").unwrap();
            disk.crash_at(disk.changes() + change);
            let is_written = write(&disk, path, b"the new one").is_ok();
            disk.cut_power();
            let found = disk.after_power_cut(seed).read(path).unwrap();
            assert!(found == b"the new one" || !is_written && found == b"old", "{seed}, {change}: {found:?}");
        }
    }
}
