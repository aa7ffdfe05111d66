//! Moves a log without a rename of its directory, which may be a symbolic link or a mount point.

use std::io;
use std::path::Path;

use stanchion_disk::Disk;
use stanchion_wal::SegmentName;

/// Moves the segments of a closed log durably to another directory of the same file system. The oldest goes first, so an
/// interrupted call leaves the end of the log in `from`. The next call moves the rest.
///
/// # Errors
/// Errors of the file system.
pub fn move_log(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    for name in disk.list(from)?.iter().filter(|name| SegmentName::parse(name).is_some()) {
        disk.rename(&from.join(name), &to.join(name))?;
        disk.sync_dir(to)?;
        disk.sync_dir(from)?;
    }
    Ok(())
}
