//! Damage to the files of one member at a time, and its detection and repair. Only runs with `--damage` have checksums.
//!
//! The checks: only a damaged member reports damage, a repair needs a majority, and no repair loses a vote or a committed
//! entry. All other checks apply too, so damage must cause no wrong answer.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{CheckpointExtent, DamageHandler};
use stanchion_replica::boot::Booted;
use stanchion_replica::corruption::PeerHash;
use stanchion_replica::repair::{
    Event as Finding, Journal, Now, Opened, Part, Patient, PeerState, Plan, Remedy, RepairError, Start,
    Verdict, is_comparable, judge, plan, read_log_end,
};
use stanchion_replica::snapshot::of_image;
use stanchion_wal::{HardState, Options, Prepare, Wal, newest_snapshot};

use super::node::{Node, Trouble, layout, or_stop};
use super::queue::{Event, Work};
use super::{State, World};
use crate::random::Random;
use crate::scenario::Fault;
use crate::trace::What;

/// Time of the first damage in microseconds. The cluster is founded by then.
pub(super) const FIRST_DAMAGE_US: u64 = 3_000_000;
/// Longest pause between two passes of the scrubber, in microseconds.
const SCRUB_US: u64 = 4_000_000;
/// Length of a piece of data. All its copies get the same flipped bit.
const PATTERN: usize = 10;

/// The damage that the store of one process has reported.
pub(super) type Report = Arc<OnceLock<String>>;

/// The known state of the files of a slot.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The database or its checksums have been damaged since their last repair.
    has_bad_database: bool,
    /// The log has been damaged since its last repair.
    has_bad_log: bool,
    /// The copy of the log's end has been damaged since the start.
    has_bad_end: bool,
    /// The scrubber has not passed since the last damage.
    is_doubtful: bool,
    /// A committed entry that has been durable in the log.
    kept: u64,
    /// Former contents of the files, for lost writes.
    former: BTreeMap<PathBuf, Vec<u8>>,
}

/// Opens a member like a server. `report` receives later damage.
pub(super) fn open(start: &mut Start, report: &Report) -> Result<Booted, Trouble> {
    let report = report.clone();
    start.options.checksums = Some(DamageHandler::new(move |error| _ = report.set(error.to_string())));
    match start.open(&mut Journal::open(start.disk.clone(), &start.layout), NOW) {
        Ok(Opened::Sound(booted)) => Ok(*booted),
        Ok(Opened::Damaged(patient)) => Err(Trouble::Damaged(Some(patient))),
        Err(RepairError::NeedsNewId { .. }) => Err(Trouble::Damaged(None)),
        Err(error) => Err(Trouble::Stopped(format!("start: {error}"))),
    }
}

/// The simulation has no limit of repairs, and keeps no damaged files.
const NOW: Now = Now { seconds: 0, free: 0 };

fn journal(disk: &SimDisk) -> Journal {
    Journal::open(Arc::new(disk.clone()), &layout())
}

impl World {
    /// Damages a file of the member that is damaged already, or else of any one.
    pub(super) fn damage(&mut self) {
        if self.finish.is_some() {
            return;
        }
        let mut random = Random::of(self.scenario.seed, "damage", self.steps);
        self.queue.plan(self.now + 1 + random.below(self.scenario.damage_us.unwrap_or(0)), Event::Damage);
        let any = random.below(self.slots.len() as u64) as usize;
        let leader = self.leader().filter(|_| random.chance(0.4));
        let slot = self.sick_slot().or(leader).unwrap_or(any);
        let is_founded =
            self.quorum().is_some_and(|(voters, _)| voters.iter().all(|id| self.by_id.contains_key(id)));
        if !is_founded || !self.may_lose(slot) || self.slots[slot].disk.is_crashed() {
            return;
        }
        let Some(path) = self.choose_file(slot, &mut random) else { return };
        let place = &mut self.slots[slot];
        let Ok(before) = place.disk.read(&path) else { return };
        let former = place.health.former.insert(path.clone(), before.clone()).unwrap_or_default();
        let (kind, after) = spoil(&before, &former, &mut random);
        if before == after {
            return;
        }
        flip_differences(&place.disk, &path, &before, &after);
        let (layout, health) = (layout(), &mut place.health);
        health.has_bad_database |= path == layout.db || path == layout.checkpoint;
        health.has_bad_log |= path.starts_with(&layout.wal);
        health.has_bad_end |= path == layout.log_end;
        health.is_doubtful = true;
        self.trace.add(self.now, Some(slot), What::Spoiled(kind, file_name(&path)));
        if self.slots[slot].state == State::Up && random.chance(0.4) {
            self.trace.add(self.now, Some(slot), What::Killed);
            self.report_end(slot);
            self.take_down(slot);
        }
    }

    /// The slot that may have a damaged database or log.
    pub(super) fn sick_slot(&self) -> Option<usize> {
        let is_sick = |health: &Health| health.has_bad_database || health.has_bad_log;
        self.slots.iter().position(|place| is_sick(&place.health) && !self.is_gone(place.id))
    }

    fn choose_file(&self, slot: usize, random: &mut Random) -> Option<PathBuf> {
        let (place, layout) = (&self.slots[slot], layout());
        let newest_or_any = |dir: &Path, ending: &str, random: &mut Random| {
            let mut names = place.disk.list(dir).ok()?;
            names.retain(|name| name.ends_with(ending));
            let newest = names.iter().max()?;
            Some(dir.join(if random.chance(0.5) { newest } else { random.pick(&names) }))
        };
        // Without a sound copy of its end, a log that has lost its last records looks like one after a power cut.
        let knows_end =
            !self.scenario.has(Fault::PowerCut) && place.node.is_some() && !place.health.has_bad_end;
        match random.below(12) {
            0..3 if knows_end => newest_or_any(&layout.wal, ".wal", random),
            3 => newest_or_any(&layout.snap, ".snap", random),
            4 | 5 => Some(layout.checkpoint),
            6 if !place.health.has_bad_log => Some(random.pick(&[layout.log_end, layout.repairs]).clone()),
            _ => Some(layout.db),
        }
    }

    /// Fails unless `part` has been damaged.
    fn expect_damage(&self, slot: usize, part: Part, what: &str) -> Result<(), String> {
        let place = &self.slots[slot];
        let is_true = match part {
            // A failed write may leave a part of a record.
            Part::Log => place.health.has_bad_log || place.damaged,
            _ => place.health.has_bad_database,
        };
        is_true
            .then_some(())
            .ok_or_else(|| format!("member {:x} calls its sound {part} damaged: {what}", place.id))
    }

    /// Records damage that a running member has found, and restarts the member.
    pub(super) fn stop_for_repair(&mut self, slot: usize, part: Part, what: &str) -> Result<(), String> {
        self.expect_damage(slot, part, what)?;
        self.trace.add(self.now, Some(slot), What::Repair("found damage"));
        if let Err(error) = journal(&self.slots[slot].disk).record(Finding::new(0, part, what)) {
            return self.stopped(slot, &error.to_string(), false);
        }
        self.report_end(slot);
        self.take_down(slot);
        Ok(())
    }

    /// Handles a start that needs the database of a peer or, without a patient, a new id.
    pub(super) fn repair(&mut self, slot: usize, patient: Option<Box<Patient>>) -> Result<(), String> {
        let pending = journal(&self.slots[slot].disk).pending().cloned();
        pending.map_or(Ok(()), |found| self.expect_damage(slot, found.part, &found.what))?;
        let id = self.slots[slot].id;
        let reached = |other: &usize| !self.is_cut(slot, *other) && !self.is_cut(*other, slot);
        let sound = (0..self.slots.len()).filter(reached).filter_map(|other| {
            let node =
                self.slots[other].node.as_ref().filter(|node| node.consensus.leadership().leader != 0)?;
            Some((
                node.id,
                if node.machine.leads().is_some() { PeerState::Leads } else { PeerState::Follows },
            ))
        });
        let sound: BTreeMap<u64, PeerState> = sound.collect();
        let cluster = self.most_advanced().map(|node| node.applier().cluster().clone()).unwrap_or_default();
        match (patient, plan(&cluster, id, &sound)) {
            (Some(patient), Plan::Fetch(donor)) => {
                if cluster.voters().filter(|voter| sound.contains_key(&voter.id)).count()
                    <= cluster.voters().count() / 2
                {
                    return Err(format!("member {id:x} is repaired without a sound majority"));
                }
                self.fetch(slot, patient, self.by_id[&donor])
            }
            (Some(_), _) => {
                self.slots[slot].state = State::Down;
                self.queue.plan(self.now + 500_000, Event::Start(slot));
                Ok(())
            }
            (None, _) => {
                self.trace.add(self.now, Some(slot), What::Damaged);
                self.slots[slot].state = State::Lost;
                Ok(())
            }
        }
    }

    fn fetch(&mut self, slot: usize, mut patient: Box<Patient>, donor: usize) -> Result<(), String> {
        let mut database = None;
        self.with_node(donor, None, |world, node| {
            node.consensus.keep_entries_for(world.slots[slot].id, 30);
            database = Some(node.database()?);
            Ok(())
        })?;
        let (disk, (snapshot, bytes)) = (self.slots[slot].disk.clone(), database.unwrap_or_default());
        let mut random = Random::of(self.scenario.seed, "fetch", self.steps);
        if self.faulty(Fault::PowerCut) && random.chance(0.5) {
            disk.crash_at(disk.changes() + 1 + random.below(30));
        }
        let before = hard_state(&disk);
        let mut install = || -> Result<(), RepairError> {
            let boot_error = stanchion_replica::boot::BootError::from;
            let mut receiver = patient.receive(bytes.len() as u64, NOW)?;
            receiver.write(&bytes).map_err(boot_error)?;
            receiver.finish(bytes.len() as u64).map_err(boot_error)?;
            patient.install(&mut journal(&disk))
        };
        let installed = if bytes.is_empty() { Err(RepairError::Unfit(String::new())) } else { install() };
        drop(patient);
        match installed {
            Ok(()) => {
                self.trace.add(self.now, Some(slot), What::Repair("fetched a database"));
                self.slots[slot].health.has_bad_database = false;
                let (after, applied) = (hard_state(&disk), snapshot.metadata.index);
                // etcd cannot start with a database that is ahead of its log.
                if let Some(after) = after.filter(|after| after.commit < applied) {
                    return Err(format!("a repair leaves a database at {applied} with {after:?}"));
                }
                if let (Some(before), Some(after)) = (before, after)
                    && (after.term < before.term || after.term == before.term && after.vote != before.vote)
                {
                    return Err(format!("a repair has changed {before:?} to {after:?}"));
                }
            }
            Err(RepairError::Unfit(_)) => {}
            Err(error) => return self.stopped(slot, &error.to_string(), true),
        }
        self.take_down(slot);
        Ok(())
    }

    /// Checks a member that has started, and starts its scrubber.
    pub(super) fn check_started(&mut self, slot: usize, node: &Node) -> Result<(), Trouble> {
        let place = &mut self.slots[slot];
        let (last, kept) = (node.consensus.status().last_index, place.health.kept);
        if last < kept && place.health.has_bad_log {
            return Err(format!("member {:x} runs with a log up to {last}, but had {kept}", node.id).into());
        }
        place.health.has_bad_end = false;
        let events = journal(&place.disk).events().to_vec();
        if let Some(last) = events.last().filter(|last| last.remedy == Some(Remedy::DroppedEntries)) {
            self.expect_damage(slot, Part::Log, &last.what)?;
        }
        self.plan_scrub(slot, node);
        Ok(())
    }

    /// Notes how far the durable log is committed.
    pub(super) fn note_kept(&mut self, slot: usize, node: &Node) {
        let kept = &mut self.slots[slot].health.kept;
        *kept = node.durable_index.min(node.commit_index).max(*kept);
    }

    fn plan_scrub(&mut self, slot: usize, node: &Node) {
        let pause = Random::of(self.scenario.seed, "scrub", self.steps).below(SCRUB_US);
        self.plan(slot, node, self.now + pause, Work::Scrub);
    }

    /// Checks all files of a member, and compares its hash with those of the others.
    pub(super) fn scrub(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        self.plan_scrub(slot, node);
        let (store, files) = (node.applier().store().clone(), node.files.clone());
        store.verify_checkpoint(&mut || true);
        if store.checkpoint_damage().is_some() {
            or_stop!(store.checkpoint(CheckpointExtent::Usual, &mut || true), "checkpoint");
        }
        if !or_stop!(files.snapshots.load_newest(), "reading a snapshot").1.is_empty() {
            let snapshot = or_stop!(store.commit().and_then(|_| of_image(&store.read())), "commit");
            or_stop!(node.log.renew_snapshot(&snapshot), "log");
        }
        if let Some(end) = read_log_end(&*files.disk, &files.layout) {
            match end.check(files.disk.clone(), &files.layout.wal, &mut || true) {
                Err(error) if error.is_damage() => {
                    or_stop!(store.commit(), "commit");
                    return Ok(self.stop_for_repair(slot, Part::Log, &error.to_string())?);
                }
                checked => _ = or_stop!(checked, "reading the log"),
            }
        }
        or_stop!(store.read().verify(&mut || true), "reading the database");
        self.slots[slot].health.is_doubtful = false;
        let own = or_stop!(store.hash_kv(0), "hashing");
        let peers = self.nodes().filter_map(|peer| {
            let hash = peer.applier().store().hash_kv(own.revision).ok()?;
            let (current_revision, compact_revision) =
                (peer.applier().store().revision(), hash.compact_revision);
            Some(PeerHash { member_id: peer.id, current_revision, hash: hash.hash, compact_revision })
        });
        match judge(node.applier().cluster(), node.id, own, &peers.collect::<Vec<_>>()) {
            Verdict::Confirmed(_) if !store.is_verified() => or_stop!(store.mark_verified(), "commit"),
            Verdict::Damaged | Verdict::Disputed if is_comparable(&store, own) => {
                return Err(format!("member {:x} has other data than its peers", node.id).into());
            }
            _ => {}
        }
        Ok(())
    }

    /// Names a member that may still have damaged files.
    pub(super) fn unsound(&self) -> Option<String> {
        let doubtful = self.slots.iter().find(|place| place.health.is_doubtful && !self.is_gone(place.id))?;
        Some(format!("the scrubber of member {:x} has not passed", doubtful.id))
    }
}

/// Returns a kind of damage, and `bytes` with it. `former` is an older state of the same file.
fn spoil(bytes: &[u8], former: &[u8], random: &mut Random) -> (&'static str, Vec<u8>) {
    let mut spoiled = bytes.to_vec();
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    let Some(last) = used.last() else { return ("nothing", spoiled) };
    let at = if random.chance(0.15) { *last } else { *random.pick(&used) };
    let size = *random.pick(&[512, 4096, 4096]);
    let block = |at: usize| at / size * size..(at / size * size + size).min(bytes.len());
    let bit = 1 << random.below(8);
    let kind = match random.below(8) {
        0 => {
            spoiled[at] ^= bit;
            "a flipped bit"
        }
        // Most pages of a database are old copies. One of these bits is in use.
        1..4 => {
            let pattern = &bytes[at.saturating_sub(PATTERN)..=at];
            let copies = bytes.windows(pattern.len()).enumerate().filter(|(_, window)| *window == pattern);
            copies.for_each(|(start, _)| spoiled[start + pattern.len() - 1] ^= bit);
            "flipped bits"
        }
        4 => {
            spoiled[block(at)].fill(0);
            "a zeroed page"
        }
        5 => {
            let source = &bytes[block(*random.pick(&used))];
            spoiled[block(at)].iter_mut().zip(source).for_each(|(byte, other)| *byte = *other);
            "a misplaced page"
        }
        _ => {
            let old = |at: usize| former.get(at).copied().unwrap_or(0);
            let changed: Vec<usize> = used.into_iter().filter(|at| bytes[*at] != old(*at)).collect();
            let at = if changed.is_empty() { at } else { *random.pick(&changed) };
            let end = if random.chance(0.3) { bytes.len() } else { block(at).end };
            (block(at).start..end).for_each(|at| spoiled[at] = old(at));
            "lost writes"
        }
    };
    (kind, spoiled)
}

/// Changes a file from `before` to `after`, in memory and on the medium.
fn flip_differences(disk: &SimDisk, path: &Path, before: &[u8], after: &[u8]) {
    for (offset, (old, new)) in (0..).zip(before.iter().zip(after)).filter(|(_, (old, new))| old != new) {
        for bit in (0..8).filter(|bit| (old ^ new) >> bit & 1 == 1) {
            disk.flip_bit(path, offset, bit).expect("the file has just been read");
        }
    }
}

fn file_name(path: &Path) -> &'static str {
    let endings = [".wal", ".snap", "db", "log-end", "repairs"];
    endings.into_iter().find(|ending| path.to_string_lossy().ends_with(ending)).unwrap_or("the checkpoint")
}

/// Reads term and vote from a copy of the log.
fn hard_state(disk: &SimDisk) -> Option<HardState> {
    let (copy, wal) = (disk.fork(0).ok().filter(|_| !disk.is_crashed())?, layout().wal);
    let copy: Arc<dyn Disk> = Arc::new(copy);
    let mark = newest_snapshot(&copy, &wal).ok()?;
    let log = Wal::open_at(copy, &wal, mark.id(), Options::default().prepare(Prepare::OnDemand)).ok()?;
    Some(log.read_all().ok()?.1.hard_state)
}
