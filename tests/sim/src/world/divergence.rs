//! A member that takes over a directory of etcd with a wrong value, which no checksum reveals. Some runs with `--damage` have
//! this fault and no other one.
//!
//! The check: after the majority has answered with another hash, the member serves no keys. That holds with and without
//! `--corrupt-check-time`.

use std::sync::Arc;

use prost::Message as _;
use stanchion_api::mvccpb::KeyValue;
use stanchion_disk::Disk as _;
use stanchion_mvcc::{KeyRange, KvHash, RangeOptions, RecordEditor, Store};
use stanchion_replica::supervisor::Outcome;

use super::World;
use super::damage::flip_differences;
use super::node::{Node, layout};
use crate::random::Random;
use crate::trace::What;

/// The state of a database with a wrong value.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    /// The member's last hash of its own store.
    hash: Option<KvHash>,
    /// Both other members have answered this process with one other hash.
    is_outvoted: bool,
}

impl World {
    /// Stops a follower, and changes a value of an old revision as etcd would not notice. Current values stay right, so the
    /// other checks still hold for the member's reads and transactions.
    pub(super) fn change_value(&mut self, slot: usize, random: &mut Random) {
        let is_first = self.slots.iter().all(|place| !place.health.has_diverged);
        let Some(node) =
            self.slots[slot].node.as_ref().filter(|node| is_first && node.machine.leads().is_none())
        else {
            return;
        };
        let Some(value) = superseded_value(node.applier().store()) else { return };
        node.applier().store().commit().expect("this run has no other faults");
        self.trace.add(self.now, Some(slot), What::Spoiled("a wrong value without checksums", "db"));
        self.take_down(slot);

        let (place, path) = (&mut self.slots[slot], layout().db);
        let unsealed =
            RecordEditor::open(Arc::new(place.disk.clone()), &path, None).and_then(RecordEditor::commit);
        unsealed.expect("the member has stopped");
        let before = place.disk.read(&path).expect("the file has just been written");
        let mut after = before.clone();
        let copies = before.windows(value.len()).enumerate().filter(|(_, window)| *window == value);
        copies.for_each(|(start, _)| after[start] = b'V');
        flip_differences(&place.disk, &path, &before, &after);
        let health = &mut place.health;
        (health.has_diverged, health.has_bad_database, health.has_corrupt_check) =
            (true, true, random.chance(0.7));
        health.divergence = Some(Divergence::default());
    }

    /// Notes the hashes that a member with a wrong value compares.
    pub(super) fn note_outcome(&mut self, slot: usize, outcome: &Outcome) {
        let Some(Divergence { hash: own, is_outvoted }) = &mut self.slots[slot].health.divergence else {
            return;
        };
        match outcome {
            Outcome::Hash { hash, has_keys } => *own = has_keys.then_some(*hash),
            Outcome::Hashes(peers) => {
                let is_other = |hash: u32| own.is_some_and(|own| own.hash != hash);
                *is_outvoted |= matches!(&peers[..], [a, b] if a.hash == b.hash && is_other(a.hash));
            }
            _ => {}
        }
    }

    /// Checks a member that accepts a request for keys.
    pub(super) fn check_serving(&self, slot: usize, node: &Node) -> Result<(), String> {
        match &self.slots[slot].health.divergence {
            Some(Divergence { is_outvoted: true, .. }) => Err(format!(
                "member {:x} serves keys, although it knows that the majority has other data",
                node.id
            )),
            _ => Ok(()),
        }
    }

    /// Restarts a member without `--corrupt-check-time`, so that it repairs itself.
    pub(super) fn end_corrupt_check(&mut self, slot: usize) {
        let place = &mut self.slots[slot];
        if std::mem::take(&mut place.health.has_corrupt_check) && place.node.is_some() {
            place.health.divergence = Some(Divergence::default());
            self.take_down(slot);
        }
    }
}

/// The unique beginning of a client's value that only an old revision has.
fn superseded_value(store: &Store) -> Option<Vec<u8>> {
    let values = |revision| -> Option<Vec<Vec<u8>>> {
        let options = RangeOptions { revision, ..RangeOptions::default() };
        let rows = store.read().range(KeyRange::ALL, &options).ok()?.rows;
        let beginning = |value: &[u8]| Some(value[..=value.iter().position(|byte| *byte == b'-')?].to_vec());
        let pairs = rows.iter().filter_map(|row| KeyValue::decode(row).ok());
        Some(
            pairs
                .filter(|pair| pair.value.starts_with(b"v"))
                .filter_map(|pair| beginning(&pair.value))
                .collect(),
        )
    };
    let current = values(0)?;
    values(store.revision() / 2)?.into_iter().find(|value| !current.contains(value))
}
