//! Settings of a store.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stanchion_disk::{Disk, RealDisk};

/// Settings for [`Store::open_with`](crate::Store::open_with). They may differ from start to start.
///
/// With a simulated disk, a clock and no thread, a test is deterministic and can cut the power at any write:
///
/// ```
/// use std::{sync::Arc, time::UNIX_EPOCH};
/// use stanchion_store::{Options, Store, disk::SimDisk};
///
/// let options = |disk| Options::default().disk(Arc::new(disk)).clock(|| UNIX_EPOCH).without_thread();
/// let disk = SimDisk::new(1);
/// Store::open_with("db", options(disk.clone()))?.put("key", "value")?;
/// assert!(Store::open_with("db", options(disk.after_power_cut(1)))?.get("key")?.is_some());
/// # Ok::<(), stanchion_store::Error>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct Options {
    pub(crate) history: u64,
    pub(crate) history_bytes: u64,
    pub(crate) disk: Arc<dyn Disk>,
    clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    pub(crate) has_thread: bool,
    pub(crate) is_read_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            history: 10_000,
            history_bytes: u64::MAX,
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemTime::now),
            has_thread: true,
            is_read_only: false,
        }
    }
}

impl Options {
    /// Sets the number of past revisions that stay readable; 10,000 by default, and `u64::MAX` keeps all. A watcher may lag by
    /// as many, and one commit of concurrent writers makes it lag by their number. The file keeps the values of these revisions,
    /// also deleted ones. It keeps fewer revisions if these values exceed [`history_bytes`](Self::history_bytes) or the free space.
    pub fn history(self, revisions: u64) -> Self {
        Self { history: revisions, ..self }
    }

    /// Limits the replaced and deleted entries in the history to this many bytes; by default, only the free space limits them.
    /// Above the limit, the store's thread removes the oldest revisions until half of it is left. It tolerates at least 1 MiB, or
    /// a sixteenth of the used part of the file.
    ///
    /// Watchers read the history, so leave room for several commits. One commit has all concurrent writes, or all keys that
    /// expire together. If it exceeds the limit, even a waiting watcher can get [`Error::Compacted`](crate::Error::Compacted).
    pub fn history_bytes(self, bytes: u64) -> Self {
        Self { history_bytes: bytes, ..self }
    }

    /// Opens an existing store only for reading. This changes no byte, starts no thread, and works on read-only media. Expired
    /// keys stay in the file, and reads omit them. Several such stores can have a file open, but none together with a writer.
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, has_thread: false, ..self }
    }

    /// Sets the file system.
    pub fn disk(self, disk: Arc<dyn Disk>) -> Self {
        Self { disk, ..self }
    }

    /// Sets the clock by which keys expire; [`SystemTime::now`] by default. It must not call the store.
    pub fn clock(self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Starts no thread. The caller then runs [`Store::maintain`](crate::Store::maintain) regularly, and awaited writes block
    /// their task's thread.
    pub fn without_thread(self) -> Self {
        Self { has_thread: false, ..self }
    }

    /// The time since 1970.
    pub(crate) fn now(&self) -> Duration {
        (self.clock)().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { history, history_bytes, disk, has_thread, is_read_only, .. } = self;
        f.debug_struct("Options")
            .field("history", history)
            .field("history_bytes", history_bytes)
            .field("disk", disk)
            .field("has_thread", has_thread)
            .field("is_read_only", is_read_only)
            .finish_non_exhaustive()
    }
}
