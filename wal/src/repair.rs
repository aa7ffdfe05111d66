//! Repairs the end of a log after a torn write, so that it can be written again.

use std::path::{Path, PathBuf};

use stanchion_disk::{Disk, File, OpenOptions};

use crate::dir::with_suffix;
use crate::error::{Error, Result, Torn};

/// Description of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repair {
    /// The segment that was truncated or renamed.
    pub path: PathBuf,
    /// New length of the segment in bytes, which is the end of the last valid record. 0 if it was renamed.
    pub offset: u64,
    /// Kind of the torn write.
    pub torn: Torn,
    /// Copy of the original segment. The path is empty if the disk had no space for it.
    pub copy: PathBuf,
}

/// Renames an unwritten segment to `<name>.broken`. The caller must sync the directory.
pub(crate) fn set_aside(disk: &dyn Disk, path: &Path) -> Result<Repair> {
    let copy = with_suffix(path, ".broken");
    disk.rename(path, &copy).map_err(|e| Error::io("set aside", path, e))?;
    Ok(Repair { path: path.to_owned(), offset: 0, torn: Torn::UnwrittenSegment, copy })
}

/// Copies the segment to `<name>.broken`, then truncates it at `offset`. Both are durable on return.
pub(crate) fn cut_off(
    disk: &dyn Disk,
    path: &Path,
    file: &dyn File,
    offset: u64,
    torn: Torn,
) -> Result<Repair> {
    let mut copy = with_suffix(path, ".broken");
    match copy_file(disk, path, file, &copy) {
        // Only an open log can discard entries, and so make space. The file may not have been created.
        Err(error) if error.is_no_space() => drop(disk.remove_file(&std::mem::take(&mut copy))),
        copied => copied?,
    }
    if let Some(dir) = path.parent() {
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
    }
    file.set_len(offset).map_err(|e| Error::io("cut off", path, e))?;
    file.sync_data().map_err(|e| Error::io("sync", path, e))?;
    Ok(Repair { path: path.to_owned(), offset, torn, copy })
}

fn copy_file(disk: &dyn Disk, path: &Path, file: &dyn File, copy: &Path) -> Result<()> {
    let target =
        disk.open(copy, OpenOptions::create().truncate()).map_err(|e| Error::io("create", copy, e))?;
    let mut block = vec![0; 1 << 20];
    let mut offset = 0;
    loop {
        let n = file.read_at(&mut block, offset).map_err(|e| Error::io("read", path, e))?;
        if n == 0 {
            break;
        }
        target.write_all_at(&block[..n], offset).map_err(|e| Error::io("write", copy, e))?;
        offset += n as u64;
    }
    target.sync_all().map_err(|e| Error::io("sync", copy, e))
}
