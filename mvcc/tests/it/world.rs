//! A store on a simulated disk, for tests.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{
    CheckpointExtent, CheckpointSizes, Error, Event, Recovered, Store, StoreOptions, StoreSettings,
};

use crate::model::{Model, ModelEvent, Pair};

/// Number of random cases. `STANCHION_SOAK` multiplies it by a factor.
pub(crate) fn cases(usual: u32) -> u32 {
    let factor = std::env::var("STANCHION_SOAK").ok().and_then(|text| text.parse::<u32>().ok());
    usual * factor.unwrap_or(1)
}

/// A store and the disk that holds its file.
pub(crate) struct World {
    store: Option<Store>,
    disk: SimDisk,
    /// Whether the store has a path for checkpoints.
    keeps_checkpoints: bool,
    has_checkpoint: bool,
}

impl World {
    pub(crate) fn new() -> Self {
        Self::create(false)
    }

    /// Creates a store that starts from checkpoints of its index.
    pub(crate) fn with_checkpoints() -> Self {
        Self::create(true)
    }

    fn create(keeps_checkpoints: bool) -> Self {
        let disk = SimDisk::new(1);
        let mut world = Self { store: None, disk, keeps_checkpoints, has_checkpoint: false };
        let recovered = world.open();
        assert_eq!((recovered.revision, recovered.compact_revision, recovered.keys), (1, -1, 0));
        world
    }

    pub(crate) fn store(&self) -> &Store {
        self.store.as_ref().expect("the store is open")
    }

    fn open(&mut self) -> Recovered {
        self.try_open().expect("the store opens")
    }

    fn try_open(&mut self) -> Result<Recovered, Error> {
        // These tests check only the contents, so syncs are disabled. The crash tests check durability.
        let checkpoint = self.keeps_checkpoints.then(|| "checkpoint".into());
        let options = StoreSettings::from(StoreOptions {
            restore_threads: 3,
            sync: false,
            checkpoint,
            ..StoreOptions::default()
        })
        .with_checkpoint_sizes(CheckpointSizes::SMALL);
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let (store, recovered) = Store::open_with(disk, Path::new("db"), &options)?;
        self.store = Some(store);
        Ok(recovered)
    }

    pub(crate) fn checkpoint(&mut self, extent: CheckpointExtent) {
        self.store().checkpoint(extent, &mut || true).expect("a checkpoint");
        self.has_checkpoint |= self.keeps_checkpoints && extent != CheckpointExtent::Changes;
    }

    /// Commits, closes and reopens the store.
    pub(crate) fn restart(&mut self) -> Recovered {
        self.try_restart().expect("the store opens again")
    }

    /// Restarts like [`restart`](Self::restart), but returns an error if the store cannot be opened.
    pub(crate) fn try_restart(&mut self) -> Result<Recovered, Error> {
        self.store().commit().expect("a commit");
        self.checkpoint(CheckpointExtent::Changes);
        self.store = None;
        let recovered = self.try_open()?;
        assert!(!self.has_checkpoint || recovered.unused_checkpoint.is_none(), "{recovered:?}");
        Ok(recovered)
    }

    /// Restarts the store and compares the recovered state with the model.
    pub(crate) fn reopen(&mut self, model: &Model) {
        let recovered = self.restart();
        assert_eq!((recovered.revision, recovered.compact_revision), (model.revision(), model.compacted));
        let state = model.state(model.revision());
        assert_eq!(recovered.keys, state.len() as u64);
        let found: Vec<_> =
            recovered.lease_keys.iter().map(|found| (found.key.to_vec(), found.lease)).collect();
        let attached: Vec<_> = state
            .values()
            .filter(|pair| pair.lease != 0)
            .map(|pair| (pair.key.clone(), pair.lease))
            .collect();
        assert_eq!(found, attached);
    }
}

pub(crate) fn model_event(event: &Event) -> ModelEvent {
    let pair = Pair::decode(&event.kv);
    assert_eq!(event.key, pair.key);
    assert_eq!(event.created, !event.delete && pair.version == 1);
    assert_eq!(event.lease, pair.lease);
    ModelEvent { main: event.revision.main, sub: event.revision.sub, delete: event.delete, pair }
}
