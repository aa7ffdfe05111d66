//! Files next to `member/`.
//!
//! A member keeps its own files inside `member/`. Runbooks for etcd remove, copy or replace that folder as a whole, and
//! `etcdutl` restores only into an empty directory. Earlier releases keep four of these files next to it.

use std::io;
use std::path::Path;

use stanchion_disk::{Disk, OpenOptions};
use stanchion_snap::DIR_MODE;

use super::{BootError, Layout};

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
        self.own_files().into_iter().chain([&*self.nonce, &self.former]).any(|path| path.ends_with(name))
    }

    /// Moves the files of an earlier release into `member/`. They replace the files there, which that release has not renewed.
    /// Call this before any of them is read.
    ///
    /// # Errors
    /// Errors of the file system. The next call continues.
    pub fn move_outer_files(&self, disk: &dyn Disk) -> Result<(), BootError> {
        for inner in
            self.own_files().into_iter().flat_map(|path| [path.to_owned(), path.with_extension("tmp")])
        {
            let outer = self.data_dir.join(inner.file_name().unwrap_or_default());
            self.move_inside(disk, &outer, &inner).map_err(|source| BootError::Io { path: outer, source })?;
        }
        Ok(())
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
