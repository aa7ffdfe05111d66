//! Files next to `member/`.
//!
//! A member keeps its own files inside `member/`. Runbooks for etcd remove, copy or replace that folder as a whole, and
//! `etcdutl` restores only into an empty directory. Earlier releases keep four of these files next to it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, File, LockKind, OpenOptions};
use stanchion_snap::DIR_MODE;

use super::{BootError, Layout, at};

/// Bytes that one step of a copy moves.
const PIECE: usize = 1 << 20;

impl Layout {
    /// The files that earlier releases keep next to `member/`, with the same names.
    fn own_files(&self) -> [&Path; 4] {
        [&self.log_end, &self.repairs, &self.disk_full, &self.checkpoint]
    }

    /// Whether `name` is a file or draft that may remain in the data directory after the removal of `member/`. A start
    /// recognizes that it belongs to former data.
    #[must_use]
    pub fn is_remnant(&self, name: &str) -> bool {
        let name = name.strip_suffix(".tmp").unwrap_or(name);
        self.own_files().into_iter().chain([&*self.agreements, &self.former]).any(|path| path.ends_with(name))
    }

    /// Moves the files of an earlier release into `member/`. They replace the files there, which that release has not renewed.
    /// Call this before any of them is read.
    ///
    /// # Errors
    /// Errors of the file system, after which the next call continues. Another process uses the directory.
    pub fn move_outer_files(&self, disk: &dyn Disk) -> Result<(), BootError> {
        let files =
            self.own_files().into_iter().flat_map(|path| [path.to_owned(), path.with_extension("tmp")]);
        for inner in files {
            let outer = self.data_dir.join(inner.file_name().unwrap_or_default());
            let failed = at(&outer);
            if !disk.exists(&outer).map_err(failed)? {
                continue;
            }
            let _lock = self.lock_database(disk)?;
            let moved = self.move_inside(disk, &outer, &inner);
            if moved.is_err() && inner.with_extension("") == self.checkpoint {
                // A full disk must not prevent the start, and the member writes this file again.
                let _ = disk.remove_file(&inner);
                disk.remove_file(&outer).map_err(failed)?;
            } else {
                moved.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Takes a lock that conflicts with that of a running member, unless the database cannot be opened.
    fn lock_database(&self, disk: &dyn Disk) -> Result<Option<Arc<dyn File>>, BootError> {
        let Ok(file) = disk.open(&self.db, OpenOptions::read()) else { return Ok(None) };
        match file.try_lock(LockKind::FlockShared) {
            Ok(true) => Ok(Some(file)),
            Ok(false) => Err(stanchion_wal::Error::Locked { path: self.db.clone() }.into()),
            Err(source) => Err(BootError::Io { path: self.db.clone(), source }),
        }
    }

    /// Moves a file durably into `member/`, if it exists.
    pub(crate) fn move_inside(&self, disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
        if !disk.exists(from)? {
            return Ok(());
        }
        disk.create_dir_all(&self.member, DIR_MODE)?;
        match disk.rename(from, to) {
            // `member` is a link or a mount point.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                copy(disk, from, to)?;
                disk.sync_dir(&self.member)?;
                disk.remove_file(from)?;
            }
            renamed => renamed.and_then(|()| disk.sync_dir(&self.member))?,
        }
        disk.sync_dir(from.parent().unwrap_or(&self.data_dir))
    }
}

fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) =
        (disk.open(from, OpenOptions::read())?, disk.open(to, OpenOptions::create().truncate())?);
    let (mut piece, mut offset) = (vec![0; PIECE], 0);
    while let len @ 1.. = from.read_at(&mut piece, offset)? {
        to.write_all_at(&piece[..len], offset)?;
        offset += len as u64;
    }
    to.sync_data()
}
