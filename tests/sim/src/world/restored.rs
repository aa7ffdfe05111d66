//! Members that start from snapshots, one of them from an older or a newer one than the rest. `divergence` has the checks.

use std::error::Error;
use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb::PutRequest;
use stanchion_api::raft_request::RequestKind;
use stanchion_disk::Disk;
use stanchion_mvcc::{Store, StoreOptions};
use stanchion_replica::apply::Applier;
use stanchion_replica::boot::{Bootstrap, restore_member};
use stanchion_wal::{Options, Prepare};

use super::World;
use super::divergence::{Divergence, Kind};
use super::load::wrapped;
use super::node::{applier_config, layout};
use crate::random::Random;

/// Number of writes in the snapshot of the majority.
const WRITES: usize = 5;

impl World {
    /// Writes the data directories of all initial members.
    pub(super) fn restore_members(&mut self) {
        let mut random = Random::of(self.scenario.seed, "snapshots", 0);
        let put = |n| PutRequest {
            key: format!("k{:02}", n % 3).into(),
            value: format!("s{n}").into(),
            ..PutRequest::default()
        };
        let puts: Vec<PutRequest> = (0..2 * WRITES).map(put).collect();
        self.ledger.restore(&puts[..WRITES], self.slots.len() as u64);
        let other = random.below(self.slots.len() as u64) as usize;
        let its_writes = *random.pick(&[0, 1, WRITES - 1, WRITES + 1, 2 * WRITES]);
        for slot in 0..self.slots.len() {
            let writes = if slot == other { its_writes } else { WRITES };
            self.restore(slot, &puts[..writes]).expect("this run has no faults of disks");
            self.slots[slot].health.has_lost_checksums = true;
        }
        let health = &mut self.slots[other].health;
        (health.divergence, health.has_corrupt_check) = (Divergence::of(Kind::Snapshot), random.chance(0.5));
    }

    fn restore(&self, slot: usize, puts: &[PutRequest]) -> Result<(), Box<dyn Error>> {
        let (place, layout) = (&self.slots[slot], layout());
        let Bootstrap::New(cluster) = &place.bootstrap else { return Err("it is no founder".into()) };
        let disk: Arc<dyn Disk> = Arc::new(place.disk.clone());
        disk.create_dir_all(&layout.snap, 0o700)?;
        let (store, recovered) = Store::open(disk.clone(), &layout.db, &StoreOptions::default())?;
        let mut applier = Applier::open(applier_config(&self.scenario), Arc::new(store), &recovered)?;
        for (index, put) in (1..).zip(puts) {
            applier.apply(0, index, 1, wrapped(index, RequestKind::Put, &put.encode_to_vec()))?;
        }
        applier.store().commit()?;
        drop(applier);
        let log = Options::default().segment_size(self.scenario.segment_bytes).prepare(Prepare::OnDemand);
        restore_member(disk, &layout, cluster, None, log)?;
        Ok(())
    }

    /// Whether the member has started from another snapshot than the majority. All its results are then wrong.
    pub(super) fn has_other_snapshot(&self, slot: usize) -> bool {
        self.slots[slot].health.divergence.as_ref().is_some_and(|it| it.kind == Kind::Snapshot)
    }
}
