//! Clusters with too few sound voters for a repair, because damage has met other damage or a lost voter.
//!
//! The checks: such a cluster commits writes while a majority can start, and `--force-new-cluster` is a way out for a member that
//! cannot.

use std::sync::Arc;

use stanchion_disk::Faults;
use stanchion_mvcc::{DamageHandler, StoreOptions, StoreSettings};
use stanchion_replica::repair::{Opened, RepairError, Start};
use stanchion_replica::supervisor::Damage;
use stanchion_wal::{Options, Prepare};

use super::damage::{NOW, journal};
use super::node::{applier_config, layout};
use super::{Outcome, Slot, World};
use crate::check::UNREADABLE;

impl World {
    /// The slots of the voters that are not gone.
    pub(super) fn voter_slots(&self) -> Vec<usize> {
        let voters = self.quorum().into_iter().flat_map(|(voters, _)| voters);
        voters.filter(|id| !self.is_gone(*id)).filter_map(|id| self.by_id.get(&id).copied()).collect()
    }

    /// Whether a running member waits for the database of a damaged leader.
    pub(super) fn awaits_snapshot(&self, slot: usize) -> bool {
        let Slot { node, health, .. } = &self.slots[slot];
        node.as_ref().is_some_and(|node| health.refused_at == Some(node.commit_index))
    }

    /// The slots of the voters that run, have found no damage, and get all entries.
    fn sound_voters(&self) -> Vec<usize> {
        let is_sound = |slot: &usize| {
            self.slots[*slot].node.as_ref().is_some_and(|node| node.supervisor.damage().is_none())
                && !self.awaits_snapshot(*slot)
        };
        self.voter_slots().into_iter().filter(is_sound).collect()
    }

    fn is_majority(&self, count: usize) -> bool {
        self.quorum().is_some_and(|(voters, _)| count > voters.len() / 2)
    }

    /// Whether damaged members must stay as they are, because they have no donor, or the cluster can spare none of them.
    pub(super) fn is_impaired(&self) -> bool {
        let sound = self.sound_voters().len();
        let may_repair = sound > 0 && self.is_majority(self.voter_slots().len() - 1);
        !self.is_majority(sound) && !may_repair
    }

    /// Returns the outcome of an impaired cluster, or else lets a member that serves keys propose a write.
    pub(super) fn end_impaired(&mut self) -> Result<Option<Outcome>, String> {
        let has_damaged_rows = |slot: &usize| {
            self.slots[*slot].node.as_ref().is_some_and(|node| node.supervisor.damage() == Some(Damage::Rows))
                && !self.awaits_snapshot(*slot)
        };
        let writer =
            self.sound_voters().first().copied().or(self.voter_slots().into_iter().find(has_damaged_rows));
        let Some(slot) = writer.filter(|_| self.is_majority(self.voter_slots().len())) else {
            return Ok(Some(Outcome::NoQuorum));
        };
        let (last, finish) = (self.ledger.last_index(), self.finish.as_mut().expect("the faults have ended"));
        if last > *finish.impaired_at.get_or_insert(last) {
            return Ok(Some(Outcome::Passed));
        }
        let request = self.alarm(self.slots[slot].id, false);
        self.with_node(slot, None, |world, node| {
            world.propose(node, request);
            world.hand_out(slot, node)
        })?;
        Ok(None)
    }

    /// Opens a copy of a member that needs its peers with `--force-new-cluster`. It must have right data, or name the salvage.
    pub(super) fn check_way_out(&mut self, slot: usize) -> Result<(), String> {
        let (place, layout) = (&self.slots[slot], layout());
        let Some(disk) = place.disk.fork(0).ok().filter(|_| !place.disk.is_crashed()) else { return Ok(()) };
        disk.set_faults(Faults::default());
        let checkpoint = Some(layout.checkpoint.clone());
        let options =
            StoreSettings::from(StoreOptions { restore_threads: 1, checkpoint, ..StoreOptions::default() });
        let start = Start {
            disk: Arc::new(disk.clone()),
            layout,
            config: applier_config(&self.scenario),
            options: options.with_checksums(DamageHandler::new(|_| {})),
            wal_options: Options::default()
                .segment_size(self.scenario.segment_bytes)
                .prepare(Prepare::OnDemand),
            bootstrap: place.bootstrap.clone(),
            repairs_per_day: usize::MAX,
            is_forced: true,
        };
        let obstacle = match start.open(&mut journal(&disk), NOW) {
            Ok(Opened { booted, stall: None }) => match self.ledger.check_state(place.id, &booted.applier) {
                Err(what) if !what.contains(UNREADABLE) => what,
                _ => return Ok(()),
            },
            Ok(_) => "it waits for its peers".to_owned(),
            Err(RepairError::Alone { .. } | RepairError::LogLost { .. }) => return Ok(()),
            Err(error) => error.to_string(),
        };
        Err(format!("--force-new-cluster is no way out for member {:x}: {obstacle}", place.id))
    }
}
