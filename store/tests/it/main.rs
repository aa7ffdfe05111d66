//! Integration tests of the store: a model with power cuts, single rules, full disks, threads and tasks.

mod awaited;
mod model;
mod rules;
mod space;
mod threads;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use stanchion_store::disk::SimDisk;
use stanchion_store::{Options, Result, Store};

/// A clock in milliseconds that a test sets.
#[derive(Clone, Debug, Default)]
struct Clock(Arc<AtomicU64>);

impl Clock {
    fn set(&self, millis: u64) {
        self.0.store(millis, Relaxed);
    }

    /// Settings of a store that does nothing by itself.
    fn options(&self, disk: &SimDisk) -> Options {
        let millis = self.0.clone();
        let now = move || UNIX_EPOCH + Duration::from_millis(millis.load(Relaxed));
        Options::default().disk(Arc::new(disk.clone())).clock(now).without_thread()
    }
}

fn open(disk: &SimDisk, history: u64) -> Result<Store> {
    Store::open_with("db", Clock::default().options(disk).history(history))
}
