//! Files of a process without a log: its agreements to new clusters, and the remains of a former member in its directory.
//!
//! An agreement outlasts a restart, because the other founders may already count on it. The member deletes the file before its
//! first message. The file still proves nothing, because a disk can go back in time.

use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stanchion_disk::Disk;
use stanchion_snap::DIR_MODE;

use crate::boot::{BootError, Bootstrap, Identity, Layout, NewCluster, at, move_log};
use crate::small_file::{self, parent};

/// Maximum size of the file in bytes.
const SIZE_MAX: u64 = 1 << 20;

/// Content of the file [`Layout::agreements`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Agreements {
    /// A random number. Earlier releases derive an id from it, and ignore a file without it.
    pub(super) number: u64,
    /// The new clusters to which the process has agreed. The last one is the one that it founds.
    pub(super) foundings: Vec<NewCluster>,
}

impl Agreements {
    /// Reads the file. A damaged one counts as missing.
    pub(super) fn read(disk: &dyn Disk, layout: &Layout) -> Result<Option<Agreements>, BootError> {
        let path = &layout.agreements;
        if !disk.exists(path).map_err(at(path))? || disk.metadata(path).map_err(at(path))?.len > SIZE_MAX {
            return Ok(None);
        }
        Ok(serde_json::from_slice(&disk.read(path).map_err(at(path))?).ok())
    }

    /// Replaces the file atomically and durably.
    pub(super) fn save(&self, disk: &dyn Disk, layout: &Layout) -> Result<(), BootError> {
        let path = &layout.agreements;
        let saved = || {
            disk.create_dir_all(parent(path), DIR_MODE)?;
            small_file::write(disk, path, &serde_json::to_vec(self)?)
        };
        saved().map_err(at(path))
    }
}

/// Returns the input for a start if the directory has a log. It names a cluster only after an interrupted founding. The log may then
/// still lack the first entries.
///
/// # Errors
/// The directory cannot be read.
pub fn bootstrap_of_log(disk: &dyn Disk, layout: &Layout) -> Result<Option<Bootstrap>, BootError> {
    if !stanchion_wal::exists(disk, &layout.wal)? {
        return Ok(None);
    }
    let founding = Agreements::read(disk, layout)?.and_then(|mut agreements| agreements.foundings.pop());
    // No log has these ids.
    Ok(Some(founding.map_or(Bootstrap::Join(Identity { member_id: 0, cluster_id: 0 }), Bootstrap::New)))
}

/// Deletes the agreements durably. Call it after [`boot`](crate::boot::boot), before the member sends a message.
///
/// # Errors
/// Errors of the file system.
pub fn delete_agreements(disk: &dyn Disk, layout: &Layout) -> Result<(), BootError> {
    let path = &layout.agreements;
    if disk.exists(path).map_err(at(path))? {
        // An interrupted start may have created these directories without a sync.
        for dir in [parent(&layout.wal), parent(&layout.snap), parent(path), parent(parent(path))] {
            match disk.sync_dir(dir) {
                // This process cannot have created anything there.
                Err(error)
                    if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | InvalidInput) => {}
                synced => synced.map_err(at(dir))?,
            }
        }
        disk.remove_file(path).map_err(at(path))?;
    }
    // A killed process may have deleted the file without this sync.
    disk.sync_dir(parent(path)).map_err(at(path))
}

/// Returns a directory with data of a former member. The process must not have a log.
pub(super) fn remains(disk: &dyn Disk, layout: &Layout) -> Result<Option<PathBuf>, BootError> {
    for dir in [&layout.snap, &layout.former] {
        if has_files(disk, dir)? {
            return Ok(Some(dir.clone()));
        }
    }
    Ok(None)
}

/// Moves the files of a removed member to [`Layout::former`], in place of older ones. A log's directory stays if it is elsewhere,
/// a link or a mount point. Its segments then move to its subdirectory `former`. Returns whether [`Layout::former`] got files.
///
/// # Errors
/// Errors of the file system. The log is then missing, or has its end.
pub fn set_aside(disk: &dyn Disk, layout: &Layout) -> Result<bool, BootError> {
    let clear = |dir: &Path| if disk.exists(dir)? { disk.remove_dir_all(dir) } else { Ok(()) };
    let (member, wal, former) = (&*layout.member, &layout.wal, &layout.former);
    let is_inside = wal.starts_with(member);
    let stays = !is_inside || disk.is_link_or_mount(wal).map_err(at(wal))?;
    if stays && stanchion_wal::exists(disk, wal)? {
        let to = wal.join("former");
        let emptied = clear(&to).and_then(|()| disk.create_dir_all(&to, DIR_MODE));
        emptied.and_then(|()| move_log(disk, wal, &to)).map_err(at(wal))?;
    }
    if !has_files(disk, &layout.snap)? && !stanchion_wal::exists(disk, wal)? {
        return Ok(false);
    }
    let move_member = || {
        rescue_disputed(disk, layout)?;
        clear(former)?;
        if !(stays && is_inside) {
            disk.rename(member, former)?;
            return disk.sync_dir(parent(former));
        }
        disk.create_dir_all(former, DIR_MODE)?;
        let mut names = disk.list(member)?;
        names.retain(|name| !wal.starts_with(member.join(name)));
        // The database goes last, so that an interrupted call is repeated.
        names.sort_by_key(|name| member.join(name) == layout.snap);
        names.iter().try_for_each(|name| disk.rename(&member.join(name), &former.join(name)))?;
        disk.sync_dir(former)?;
        disk.sync_dir(member)
    };
    move_member().map_err(at(member))?;
    // The journal counts the repairs on this disk.
    let journal = former.join(layout.repairs.file_name().unwrap_or_default());
    layout.move_inside(disk, &journal, &layout.repairs).map_err(at(&journal))?;
    Ok(true)
}

/// Moves the disputed databases of the last former id to the member's files, so that they outlast the next one.
fn rescue_disputed(disk: &dyn Disk, layout: &Layout) -> io::Result<()> {
    let dir = layout.former_snap();
    if !disk.exists(&dir)? {
        return Ok(());
    }
    for name in disk.list(&dir)?.iter().filter(|name| name.starts_with("db.disputed")) {
        let mut to = layout.snap.join(name).into_os_string();
        while disk.exists(to.as_ref())? {
            to.push(".former");
        }
        disk.create_dir_all(&layout.snap, DIR_MODE)?;
        disk.rename(&dir.join(name), to.as_ref())?;
        disk.sync_dir(&layout.snap)?;
    }
    Ok(())
}

fn has_files(disk: &dyn Disk, dir: &Path) -> Result<bool, BootError> {
    Ok(disk.exists(dir).map_err(at(dir))? && !disk.list(dir).map_err(at(dir))?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disputed_databases_outlast_further_ids() {
        let (disk, layout) = (stanchion_disk::SimDisk::new(1), Layout::new(Path::new("/m"), None));
        for name in ["db.disputed", "db.disputed", "db", "db"] {
            disk.create_dir_all(&layout.snap, DIR_MODE).unwrap();
            small_file::write(&disk, &layout.snap.join(name), b"data").unwrap();
            assert!(set_aside(&disk, &layout).unwrap());
        }
        assert_eq!(disk.list(&layout.former_snap()).unwrap(), ["db", "db.disputed", "db.disputed.former"]);
    }
}
