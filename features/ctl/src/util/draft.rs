//! Atomic creation of files and directories: the target appears only when it is complete.
//!
//! A draft is a locked directory next to the target, named `<target>.part`. Renaming its content to the
//! target is the last step. So an interrupted process leaves the target either absent or complete. The next
//! run removes the remaining draft.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stanchion_disk::{Disk, File, LockKind, OpenOptions};

use super::error;
use crate::failure::Failure;
use crate::output::go_text;

/// Permission bits of the directory. Only the owner may read the data.
const DIR_MODE: u32 = 0o700;
const LOCK: &str = "lock";

/// Temporary directory for unfinished output. Dropping it removes the directory with its content.
#[derive(Debug)]
pub(super) struct Draft {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    _lock: Arc<dyn File>,
}

impl Draft {
    /// Creates the temporary directory for `target`, including missing parent directories.
    pub(super) fn begin(disk: &Arc<dyn Disk>, target: &Path) -> Result<Self, Failure> {
        let mut name = target.file_name().unwrap_or_default().to_owned();
        name.push(".part");
        let dir = target.with_file_name(name);
        let failed = |cause: io::Error| error(format_args!("create {}: {}", dir.display(), go_text(&cause)));
        disk.create_dir_all(&dir, DIR_MODE).map_err(failed)?;
        let path = dir.join(LOCK);
        let lock = disk.open(&path, OpenOptions::create()).map_err(failed)?;
        // The previous lock holder removes the lock file when it ends, so the locked file may no longer exist
        // at this path.
        if !lock.try_lock(LockKind::FlockExclusive).map_err(failed)? || !disk.exists(&path).map_err(failed)? {
            return Err(error(format_args!(
                "another process is writing {} just now; wait for its end",
                target.display()
            )));
        }
        for name in disk.list(&dir).map_err(failed)?.into_iter().filter(|name| name != LOCK) {
            let left = dir.join(name);
            let is_dir = disk.metadata(&left).map_err(failed)?.is_dir;
            let removed = if is_dir { disk.remove_dir_all(&left) } else { disk.remove_file(&left) };
            removed.map_err(failed)?;
        }
        Ok(Self { disk: Arc::clone(disk), dir, _lock: lock })
    }

    /// Returns the temporary path for the output called `name`.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Renames the output to `target`. The output must already be synced to disk.
    pub(super) fn publish(&self, name: &str, target: &Path) -> Result<(), Failure> {
        let parent =
            target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let renamed = self.disk.rename(&self.path(name), target).and_then(|()| self.disk.sync_dir(parent));
        renamed.map_err(|cause| error(format_args!("rename to {}: {}", target.display(), go_text(&cause))))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // After a failure, the next run removes the directory.
        let _ = self.disk.remove_dir_all(&self.dir);
    }
}
