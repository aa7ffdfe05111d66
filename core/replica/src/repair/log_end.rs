//! The file with the durable end of the log.
//!
//! The log writer overwrites it after each sync, before any acknowledgement, and never syncs it. After a power cut it may
//! thus be old, but it is never ahead of a sound log.

use std::sync::Arc;

use stanchion_disk::{Disk, File, OpenOptions};
use stanchion_wal::{DurableEnd, Wal};

use crate::boot::Layout;

/// The file fits into one sector.
const FILE_MAX: usize = 512;

/// The open file.
#[derive(Debug)]
pub struct LogEnd(Arc<dyn File>);

impl LogEnd {
    /// Opens or creates the file, and records the end of a log that has just been opened.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn open(disk: &dyn Disk, layout: &Layout, wal: &Wal) -> std::io::Result<LogEnd> {
        let file = disk.open(&layout.log_end, OpenOptions::create())?;
        // The file may describe another log, which must not return after a power cut.
        file.write_all_at(&wal.end().encode(), 0)?;
        file.sync_data()?;
        Ok(LogEnd(file))
    }

    /// Records the end of a log that has just been synced. After an error, the file is old or invalid.
    pub(crate) fn record(&self, wal: &Wal) {
        let _ = self.0.write_all_at(&wal.end().encode(), 0);
    }
}

/// Reads the durable end of the log; `None` if the file is missing or damaged.
#[must_use]
pub fn read_log_end(disk: &dyn Disk, layout: &Layout) -> Option<DurableEnd> {
    let mut bytes = [0; FILE_MAX];
    let len = disk.open(&layout.log_end, OpenOptions::read()).ok()?.read_at(&mut bytes, 0).ok()?;
    DurableEnd::decode(&bytes[..len])
}
