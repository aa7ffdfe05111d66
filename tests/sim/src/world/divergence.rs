//! Members that take over a directory of etcd with a wrong value or role, which no checksum reveals. Some runs with `--damage`
//! have this fault. In some of them, two members have the same wrong value, as after a copy. In some, a database also gets damage.
//!
//! The checks: after the majority has answered with another state, a member without checksums serves no keys. That holds with
//! and without `--corrupt-check-time`. A member with the right data never gives it up.

use std::sync::Arc;

use prost::Message as _;
use stanchion_api::mvccpb::KeyValue;
use stanchion_disk::Disk as _;
use stanchion_mvcc::schema::{self, RoleRecord};
use stanchion_mvcc::{KeyRange, KvHash, RangeOptions, RecordEditor, Store};
use stanchion_replica::supervisor::{Outcome, PeerState};

use super::World;
use super::damage::flip_differences;
use super::node::{Node, layout};
use crate::random::Random;
use crate::trace::What;

/// The wrong part of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// A value of an old revision.
    #[default]
    Value,
    /// An unused role.
    Role,
    /// The revision and some keys, because the member was restored from another snapshot.
    Snapshot,
}

/// The state of a database with wrong data.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    pub(super) kind: Kind,
    /// The member's last hash of its own store.
    hash: Option<KvHash>,
    /// The last answers of its peers.
    peers: Vec<PeerState>,
    /// Both other members have answered with the same other state.
    is_outvoted: bool,
}

impl Divergence {
    pub(super) fn of(kind: Kind) -> Option<Divergence> {
        Some(Divergence { kind, ..Divergence::default() })
    }
}

impl World {
    /// Stops members, and changes their databases as etcd would not notice. Only an old revision or an unused role is wrong, so
    /// the other checks still hold for their reads and transactions.
    pub(super) fn diverge(&mut self, slot: usize, random: &mut Random) {
        if self.slots.iter().any(|place| place.health.has_lost_checksums || place.node.is_none()) {
            return;
        }
        let least_advanced = self.nodes().min_by_key(|node| node.applier().applied().index);
        let Some(value) = least_advanced.and_then(|node| superseded_value(node.applier().store())) else {
            return;
        };
        let (second, third) = ((slot + 1) % self.slots.len(), (slot + 2) % self.slots.len());
        match random.below(6) {
            0 | 1 => self.change_value(slot, &value),
            2 | 3 => self.add_role(slot),
            kind => {
                self.change_value(slot, &value);
                self.change_value(second, &value);
                if kind == 5 {
                    self.edit_like_etcd(third, "no checksums", |_| ());
                }
            }
        }
        self.slots[slot].health.has_corrupt_check = random.chance(0.7);
    }

    /// Flips a bit in a current value of one member, right or wrong, while members differ.
    pub(super) fn damage_during_divergence(&mut self, slot: usize, random: &mut Random) {
        if !self.scenario.overlaps || !self.sick_slots().is_empty() || self.is_like_etcd(slot) {
            return;
        }
        let (place, path) = (&mut self.slots[slot], layout().db);
        let Some(store) = place.node.as_ref().map(|node| node.applier().store()) else { return };
        // Damage before the checksums would be one more difference.
        let values = values_at(store, 0).filter(|it| !it.is_empty() && store.is_verified());
        let Some(values) = values else { return };
        store.commit().expect("this run has no other faults");
        let before = place.disk.read(&path).expect("the file has just been written");
        flip_differences(
            &place.disk,
            &path,
            &before,
            &with_first_byte(&before, &random.pick(&values)[..], b'w'),
        );
        place.health.has_bad_database = true;
        self.trace.add(self.now, Some(slot), What::Spoiled("flipped bits", "db"));
        if random.chance(0.3) {
            self.take_down(slot);
        }
    }

    /// Stops a member, and commits to its database, which removes the checksums.
    fn edit_like_etcd(&mut self, slot: usize, what: &'static str, edit: impl FnOnce(&mut RecordEditor)) {
        let store = self.slots[slot].node.as_ref().expect("all members run").applier().store();
        store.commit().expect("this run has no other faults");
        self.trace.add(self.now, Some(slot), What::Spoiled(what, "db"));
        self.take_down(slot);
        let place = &mut self.slots[slot];
        let opened = RecordEditor::open(Arc::new(place.disk.clone()), &layout().db, None);
        let mut editor = opened.expect("the member has stopped");
        edit(&mut editor);
        editor.commit().expect("this run has no other faults");
        place.health.has_lost_checksums = true;
    }

    fn change_value(&mut self, slot: usize, value: &[u8]) {
        self.edit_like_etcd(slot, "a wrong value without checksums", |_| ());
        let (place, path) = (&mut self.slots[slot], layout().db);
        let before = place.disk.read(&path).expect("the file has just been written");
        flip_differences(&place.disk, &path, &before, &with_first_byte(&before, value, b'V'));
        place.health.divergence = Divergence::of(Kind::Value);
    }

    fn add_role(&mut self, slot: usize) {
        let role = RoleRecord { name: "stray".into(), permissions: Vec::new() };
        self.edit_like_etcd(slot, "a wrong role without checksums", |editor| schema::put_role(editor, &role));
        self.slots[slot].health.divergence = Divergence::of(Kind::Role);
    }

    /// Notes the states that a member with wrong data compares.
    pub(super) fn note_outcome(&mut self, slot: usize, node: &Node, outcome: &Outcome) {
        let Some(divergence) = &mut self.slots[slot].health.divergence else { return };
        match outcome {
            Outcome::Hash { hash, has_keys } => divergence.hash = has_keys.then_some(*hash),
            Outcome::States(peers) => divergence.peers.clone_from(peers),
            Outcome::Digests(own) => {
                let [a, b] = divergence.peers[..] else { return };
                let has_other_keys =
                    |own: KvHash| own != a.keys && KvHash { hash: a.keys.hash, ..own } == a.keys;
                // The peers answer at different indexes. A write between them may have had another effect here.
                let difference = |peer: PeerState| {
                    let theirs = peer.digest?;
                    let ours = own.iter().find(|ours| ours.index == theirs.index)?;
                    Some((theirs.revision - ours.revision, theirs.access.wrapping_sub(ours.access)))
                };
                // Hashes of keys never overrule checksums, which etcd may have confirmed before the keys differed.
                let has_checksums = node.applier().store().is_verified();
                divergence.is_outvoted |= difference(a)
                    .is_some_and(|it| it != (0, 0) && Some(it) == difference(b))
                    || !has_checksums && a.keys == b.keys && divergence.hash.is_some_and(has_other_keys);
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

    /// Checks a member that finds itself outvoted. `is_pending`: it is about to replace its database.
    pub(super) fn check_outvoted(&self, slot: usize, is_pending: bool) -> Result<(), String> {
        let (place, wrong) =
            (&self.slots[slot], self.slots.iter().filter(|place| place.health.divergence.is_some()));
        match place.health.divergence {
            _ if is_pending => Err(format!("member {:x} gives up its database after a vote", place.id)),
            Some(_) => Ok(()),
            None if place.health.has_lost_checksums && wrong.count() == 2 => Ok(()),
            None => Err(format!("member {:x} refuses keys, although its data is right", place.id)),
        }
    }

    /// Does the work of the operator: restarts a member, without its database if that is wrong or damaged. Its log has all
    /// entries, unless it was restored.
    pub(super) fn end_divergence(&mut self, slot: usize) {
        let health = &self.slots[slot].health;
        if !(health.has_lost_checksums || self.scenario.wrong_value && health.has_bad_database) {
            return;
        }
        if self.slots[slot].node.is_some() {
            self.take_down(slot);
        }
        let place = &mut self.slots[slot];
        let kind = place.health.divergence.take().map(|it| it.kind);
        if kind.is_some() || place.health.has_bad_database {
            place.health.has_bad_database |= kind == Some(Kind::Snapshot);
            // A repair may have moved the first, and may wait with the second.
            for path in
                [layout().db, layout().fetched()].iter().filter(|it| place.disk.exists(it).unwrap_or(false))
            {
                place.disk.remove_file(path).expect("this run has no other faults");
            }
        }
    }
}

/// The file `bytes` with another first byte in each copy of `value`.
fn with_first_byte(bytes: &[u8], value: &[u8], first: u8) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    let copies = bytes.windows(value.len()).enumerate().filter(|(_, window)| *window == value);
    copies.for_each(|(start, _)| changed[start] = first);
    changed
}

/// The unique beginnings of the clients' values at a revision; 0 = the current one.
fn values_at(store: &Store, revision: i64) -> Option<Vec<Vec<u8>>> {
    let options = RangeOptions { revision, ..RangeOptions::default() };
    let rows = store.read().range(KeyRange::ALL, &options).ok()?.rows;
    let beginning = |value: &[u8]| Some(value[..=value.iter().position(|byte| *byte == b'-')?].to_vec());
    let pairs = rows.iter().filter_map(|row| KeyValue::decode(row).ok());
    Some(
        pairs.filter(|pair| pair.value.starts_with(b"v")).filter_map(|pair| beginning(&pair.value)).collect(),
    )
}

/// The unique beginning of a client's value that only an old revision has.
fn superseded_value(store: &Store) -> Option<Vec<u8>> {
    let current = values_at(store, 0)?;
    values_at(store, store.revision() / 2)?.into_iter().find(|value| !current.contains(value))
}
