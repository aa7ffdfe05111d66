//! Integration tests of the storage: a model with power cuts, damage, and groups of nodes.

mod files;
mod group;
mod lagging;
mod model;
mod node;
mod replica;
#[cfg(feature = "running")]
mod running;

use std::sync::Arc;

use proptest::test_runner::{Config, RngSeed};
use stanchion_raftlog::disk::SimDisk;
use stanchion_raftlog::raft::{ConfState, Entry, Storage as _};
use stanchion_raftlog::{DiskStorage, Options, Result};

/// Settings of a property test with a fixed seed. `STANCHION_SOAK` multiplies the cases, and makes them random.
fn cases(usual: u32) -> Config {
    let factor = std::env::var("STANCHION_SOAK").ok().and_then(|text| text.parse().ok());
    let rng_seed = if factor.is_some() { RngSeed::Random } else { RngSeed::Fixed(1) };
    Config { cases: usual * factor.unwrap_or(1), rng_seed, failure_persistence: None, ..Config::default() }
}

fn members() -> ConfState {
    ConfState::new(&[1, 2, 3], &[])
}

/// Opens a storage with sizes at which a few entries fill a segment and the cache.
fn open(disk: &SimDisk) -> Result<DiskStorage> {
    let options = Options::default().disk(Arc::new(disk.clone())).log_size(2000).cache_size(300);
    DiskStorage::open_with("node", &members(), options)
}

/// An entry with data that depends on its index and term.
fn entry(index: u64, term: u64) -> Entry {
    let len = (index * 37 + term * 101) % 200;
    Entry { index, term, ..Entry::normal(vec![(index + term) as u8 | 1; len as usize]) }
}

fn all_entries(storage: &DiskStorage) -> Vec<Entry> {
    let (mut entries, last) = (Vec::new(), storage.last_index().unwrap());
    storage.entries(storage.first_index().unwrap(), last + 1, u64::MAX, &mut entries).unwrap();
    entries
}
