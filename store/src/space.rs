//! The reserve: disk space that the file holds in addition to its contents.
//!
//! A deletion and a compaction write new pages before they free old ones. The reserve lets them work on a full disk.

use std::io;
use std::sync::Arc;

use stanchion_disk::File;
use stanchion_mvcc::{self as mvcc, Event, ROW_OVERHEAD};

use crate::{Error, Result};

/// The file grows in multiples of this many bytes, because a commit that changes its length takes longer to sync.
pub(crate) const STEP_BYTES: u64 = 64 << 10;

/// Size of a page in bytes, and the part of it that rows fill, after a header of 16 bytes, before the next page begins.
const PAGE_BYTES: u64 = 4096;
const FILLED_BYTES: u64 = PAGE_BYTES * 9 / 10 - 16;

/// The pages that new rows take. The file keeps rows in the order of their arrival, and a large one has pages of its own.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    pub(crate) bytes: u64,
    /// Bytes of further rows that the last page takes.
    room: u64,
}

impl Pages {
    pub(crate) fn add(&mut self, events: &[Event]) {
        for len in events.iter().map(|event| (event.kv.len() + ROW_OVERHEAD) as u64) {
            if len > self.room {
                // The header of a page is smaller than that of a row.
                self.bytes += (len + ROW_OVERHEAD as u64).next_multiple_of(PAGE_BYTES);
                self.room = FILLED_BYTES;
            }
            self.room = self.room.saturating_sub(len);
        }
    }
}

/// Size of the reserve in bytes.
pub(crate) fn reserve(file: &mvcc::Store) -> u64 {
    (file.size_in_use() / 32).clamp(256 << 10, 16 << 20)
}

/// The free bytes that a commit needs for [`Pages`] of `bytes`. It also writes branches and checksums, and leaves the reserve.
pub(crate) fn needed(file: &mvcc::Store, bytes: u64) -> u64 {
    bytes + bytes / 16 + reserve(file)
}

/// The length of the file that has room for [`Pages`] of `bytes`.
pub(crate) fn wanted_len(file: &mvcc::Store, bytes: u64) -> u64 {
    (file.size_in_use() + needed(file, bytes)).next_multiple_of(STEP_BYTES)
}

/// Allocates space for the file. No commit or shrink step may run during a call.
#[derive(Debug)]
pub(crate) struct Space {
    handle: Arc<dyn File>,
    /// Number of bytes at the start of the file that have their space on the disk.
    allocated: u64,
}

impl Space {
    pub(crate) fn new(handle: Arc<dyn File>, file: &mvcc::Store) -> Self {
        Self { handle, allocated: file.size() }
    }

    /// Allocates the reserve and the space for `bytes` of new [`Pages`], unless the file has enough free pages.
    pub(crate) fn allocate(&mut self, file: &mvcc::Store, bytes: u64) -> Result<()> {
        let wanted = wanted_len(file, bytes);
        self.allocated = self.allocated.max(file.size());
        if wanted > self.allocated {
            let len = self.handle.len().map_err(failed("look up", file))?;
            // A failed allocation may keep all free space of the disk.
            let undo = |error| self.handle.set_len(len).and(Err(error));
            let allocated = self.handle.allocate(self.allocated, wanted - self.allocated).or_else(undo);
            allocated.map_err(failed("extend", file))?;
            self.allocated = wanted;
        }
        Ok(())
    }

    /// Records that the file may have been truncated to `len` bytes.
    pub(crate) fn truncated(&mut self, len: u64) {
        self.allocated = self.allocated.min(len);
    }

    /// Free bytes in the file and on its disk; `None` if the disk does not tell.
    pub(crate) fn free(&self, file: &mvcc::Store) -> Result<Option<u64>> {
        let available = self.handle.available_space().map_err(failed("find the free space for", file))?;
        let unused = self.allocated.max(file.size()) - file.size_in_use();
        Ok(available.map(|available| available.saturating_add(unused)))
    }
}

fn failed(action: &str, file: &mvcc::Store) -> impl Fn(io::Error) -> Error {
    move |error| Error::io(format!("cannot {action} {}", file.path().display()), error)
}
