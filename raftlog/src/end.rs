//! The file `log-end`, which has the position of the log's last sync. Without it, a log that has lost its last records would look
//! like one with a torn write.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, File, OpenOptions};
use stanchion_wal::DurableEnd;

use crate::{Error, Result};

const NAME: &str = "log-end";
/// Maximum number of bytes that are read. An end has the first members of the group, and less than 100 further bytes.
const LEN_MAX: usize = 1 << 16;

/// The open file. It is written after each sync of the log, and is not synced itself. An old or torn one checks less, but
/// never refuses a sound log.
#[derive(Debug)]
pub(crate) struct EndFile(Arc<dyn File>);

impl EndFile {
    /// Opens or creates the file, and returns the end in it.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Result<(Self, Option<DurableEnd>)> {
        let path = dir.join(NAME);
        let open = || {
            let file = disk.open(&path, OpenOptions::create().mode(0o600))?;
            let mut bytes = vec![0; LEN_MAX];
            let len = file.read_at(&mut bytes, 0)?;
            Ok((Self(file), DurableEnd::decode(&bytes[..len])))
        };
        open().map_err(|source| Error::Io { path, source })
    }

    /// Durably removes the file of a former storage, if there is one.
    pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<()> {
        let path = dir.join(NAME);
        match disk.remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| disk.sync_dir(dir)).map_err(|source| Error::Io { path, source }),
        }
    }

    pub(crate) fn record(&self, end: &DurableEnd) {
        // The records are durable, so the call of the storage has succeeded. The next sync tries again.
        let _ = self.0.write_all_at(&end.encode(), 0);
    }
}
