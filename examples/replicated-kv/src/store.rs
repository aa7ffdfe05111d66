//! The state machine: keys with a value, and a version that counts their writes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::BufRead;
use std::sync::Arc;

use stanchion_raftlog::{Cause, Service, SnapshotWriter};

const SHARDS: usize = 4096;

type Shard = BTreeMap<Arc<str>, (u64, Arc<str>)>;

/// A snapshot shares the shards. A write during the snapshot copies the pointers of one shard.
pub struct Store {
    shards: Vec<Arc<Shard>>,
    hasher: RandomState,
}

impl Store {
    pub fn new() -> Self {
        Self { shards: (0..SHARDS).map(|_| Arc::default()).collect(), hasher: RandomState::new() }
    }

    fn shard_of(&self, key: &str) -> usize {
        self.hasher.hash_one(key) as usize % SHARDS
    }

    /// Stores `KEY VALUE`, and raises the version of the key by `writes`.
    fn put(&mut self, pair: &str, writes: u64) -> u64 {
        let (key, value) = pair.split_once(' ').unwrap_or((pair, ""));
        let shard = self.shard_of(key);
        let row = Arc::make_mut(&mut self.shards[shard]).entry(key.into()).or_default();
        *row = (row.0 + writes, value.into());
        row.0
    }
}

/// The query for `VERSION VALUE`. A missing key has the version 0.
pub fn get(key: String) -> impl FnOnce(&Store) -> String {
    move |store| {
        let (version, value) = store.shards[store.shard_of(&key)].get(&*key).cloned().unwrap_or_default();
        format!("{version} {value}")
    }
}

impl Service for Store {
    type Output = u64;

    fn apply(&mut self, command: &[u8]) -> Result<u64, Cause> {
        Ok(self.put(str::from_utf8(command)?, 1))
    }

    fn snapshot(&self) -> Result<SnapshotWriter, Cause> {
        let shards = self.shards.clone();
        Ok(Box::new(move |output| {
            // Each shard is released when it is written.
            shards.into_iter().try_for_each(|shard| {
                shard
                    .iter()
                    .try_for_each(|(key, (version, value))| writeln!(output, "{version} {key} {value}"))
            })
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn BufRead) -> Result<(), Cause> {
        *self = Self::new();
        for line in snapshot.lines() {
            let line = line?;
            let (version, pair) = line.split_once(' ').ok_or("a line has no version")?;
            self.put(pair, version.parse()?);
        }
        Ok(())
    }
}
