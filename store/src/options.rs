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
    pub(crate) disk: Arc<dyn Disk>,
    clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
    pub(crate) has_thread: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { history: 10_000, disk: Arc::new(RealDisk), clock: Arc::new(SystemTime::now), has_thread: true }
    }
}

impl Options {
    /// Sets the number of past revisions that stay readable; 10,000 by default, and `u64::MAX` keeps all. A watcher may lag by
    /// as many, and one commit of concurrent writers makes it lag by their number. The file keeps the values of these revisions,
    /// also deleted ones, so choose fewer if large values change often.
    pub fn history(self, revisions: u64) -> Self {
        Self { history: revisions, ..self }
    }

    /// Sets the file system.
    pub fn disk(self, disk: Arc<dyn Disk>) -> Self {
        Self { disk, ..self }
    }

    /// Sets the clock by which keys expire; [`SystemTime::now`] by default. It must not call the store.
    pub fn clock(self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Starts no thread. The caller then runs [`Store::maintain`](crate::Store::maintain) regularly.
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
        let Self { history, disk, has_thread, .. } = self;
        f.debug_struct("Options")
            .field("history", history)
            .field("disk", disk)
            .field("has_thread", has_thread)
            .finish_non_exhaustive()
    }
}
