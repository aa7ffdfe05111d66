//! Writes a copy of the file, which gets its name when it is complete and durable.

use std::io::{self, ErrorKind, Write};
use std::path::Path;

use stanchion_disk::{Disk, File, LockKind, OpenOptions};
use stanchion_mvcc::ReadTxn;

use crate::{Error, Result};

/// Implements [`Store::copy_to`](crate::Store::copy_to).
pub(crate) fn copy(disk: &dyn Disk, view: &ReadTxn, path: &Path) -> Result<()> {
    let failed = |error| Error::io(format!("cannot copy the store to {}", path.display()), error);
    let check_absent =
        || match disk.exists(path).map_err(failed)? || disk.is_link_or_mount(path).map_err(failed)? {
            true => Err(failed(io::Error::new(
                ErrorKind::AlreadyExists,
                "it exists; remove it or choose another path",
            ))),
            false => Ok(()),
        };
    check_absent()?;
    // Other programs use `.part` too.
    let part = path.with_added_extension("stanchion-part");
    if disk.is_link_or_mount(&part).map_err(failed)? {
        let text = format!("{} is a link; remove it or choose another path", part.display());
        return Err(failed(io::Error::new(ErrorKind::AlreadyExists, text)));
    }
    let file = disk.open(&part, OpenOptions::create().mode(0o600)).map_err(failed)?;
    if !file.try_lock(LockKind::FlockExclusive).map_err(failed)? {
        return Err(Error::Locked { path: part });
    }
    let write = || {
        // Another copy may have finished before this one got the lock.
        check_absent()?;
        file.set_len(0).map_err(failed)?;
        let mut out = Appender { file: &*file, len: 0, failure: None };
        let written = view.write_file_to(&mut out);
        written.map_err(|error| out.failure.map_or_else(|| Error::of(error), failed))?;
        file.sync_all().and_then(|()| disk.rename(&part, path)).map_err(failed)
    };
    // Free the space. Report the original error, not that of the removal.
    write().inspect_err(|_| drop(disk.remove_file(&part)))?;
    disk.sync_ancestors(path).map_err(failed)
}

struct Appender<'a> {
    file: &'a dyn File,
    len: u64,
    /// The error of a write. The engine would report it with the path of the store.
    failure: Option<io::Error>,
}

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            self.file.write_all_at(bytes, self.len).map_err(|error| self.failure.insert(error).kind())?;
            self.len += bytes.len() as u64;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
