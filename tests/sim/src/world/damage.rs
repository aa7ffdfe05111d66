//! Damage to the files of one or two members at a time, and its detection. Only runs with `--damage` have checksums.
//!
//! The checks: only a damaged member reports damage, and no start loses a committed entry. All other checks apply too, so damage
//! must cause no wrong answer.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use stanchion_disk::{Disk, OpenOptions, SimDisk};
use stanchion_mvcc::{CheckpointExtent, DamageHandler};
use stanchion_replica::boot::BootError;
use stanchion_replica::repair::{Journal, Now, Opened, Part, Remedy, RepairError, Start, read_log_end};
use stanchion_replica::snapshot::of_image;
use stanchion_replica::supervisor::{Damage, Finding, Outcome};

use super::divergence::Divergence;
use super::node::{Node, Trouble, layout, or_stop};
use super::queue::Event;
use super::repair::Fetched;
use super::{Slot, State, World};
use crate::random::Random;
use crate::scenario::Fault;
use crate::trace::What;

/// Time of the first damage in microseconds. The cluster is founded by then.
pub(super) const FIRST_DAMAGE_US: u64 = 3_000_000;
/// Longest maintenance of a member, in microseconds.
const MAINTENANCE_US: u64 = 8_000_000;
/// Length of a piece of data. All its copies get the same flipped bit.
const PATTERN: usize = 10;
/// Size of a page in bytes.
const PAGE: usize = 4096;
/// Maximum number of bytes that one damage changes bit by bit.
const FLIPPED_MAX: usize = 1024;

/// The first damage that the store of one process has reported.
pub(super) type Reports = Arc<OnceLock<String>>;

/// The known state of the files of a slot.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The database or its checksums have been damaged since their last repair.
    pub(super) has_bad_database: bool,
    /// The log has been damaged since its last repair.
    has_bad_log: bool,
    /// The copy of the log's end has been damaged since the start.
    has_bad_end: bool,
    /// The scrubber has not passed since the last damage.
    is_doubtful: bool,
    /// A committed entry that has been durable in the log.
    kept: u64,
    /// The last time at which the member has run.
    pub(super) last_step: u64,
    /// Time at which the running process has recorded its first finding.
    pub(super) found_at: Option<u64>,
    /// The member has left for a repair, and has not run since.
    pub(super) has_left: bool,
    /// The last copy of a peer's database that it has accepted.
    pub(super) copy: Option<Fetched>,
    /// Its commit index when a damaged leader did not send the database that it needed.
    pub(super) refused_at: Option<u64>,
    /// The database has wrong data that no checksum reveals.
    pub(super) divergence: Option<Divergence>,
    /// A program like etcd has written to the database.
    pub(super) has_lost_checksums: bool,
    /// The member starts with `--corrupt-check-time`.
    pub(super) has_corrupt_check: bool,
    /// Former contents of the files, for lost writes.
    former: BTreeMap<PathBuf, Vec<u8>>,
}

/// Opens a member like a server. `report` receives later damage.
pub(super) fn open(start: &mut Start, report: &Reports) -> Result<Opened, Trouble> {
    let first = report.clone();
    start.options.checksums = Some(DamageHandler::new(move |error| _ = first.set(error.to_string())));
    start.open(&mut Journal::open(start.disk.clone(), &start.layout), NOW).map_err(|error| match error {
        RepairError::NeedsNewId { .. } | RepairError::Alone { .. } => Trouble::Damaged,
        RepairError::Boot(error @ BootError::ForeignDatabase { .. }) => Trouble::Foreign(error.to_string()),
        error => Trouble::Stopped(format!("start: {error}")),
    })
}

/// The simulation has no limit of repairs, and keeps no damaged files.
pub(super) const NOW: Now = Now { seconds: 0, free: 0 };

pub(super) fn journal(disk: &SimDisk) -> Journal {
    Journal::open(Arc::new(disk.clone()), &layout())
}

impl World {
    /// Damages a file of a member that is damaged already, or of any one if the run allows a further one.
    pub(super) fn damage(&mut self) {
        if self.finish.is_some() {
            return;
        }
        let mut random = Random::of(self.scenario.seed, "damage", self.steps);
        self.queue.plan(self.now + 1 + random.below(self.scenario.damage_us.unwrap_or(0)), Event::Damage);
        let any = random.below(self.slots.len() as u64) as usize;
        let leader = self.leader().filter(|_| random.chance(0.4));
        if self.scenario.wrong_value && self.slots.iter().any(|place| place.health.has_lost_checksums) {
            return self.damage_during_divergence(any, &mut random);
        }
        let (sick, overlaps) = (self.sick_slots(), self.scenario.overlaps);
        let slot =
            if sick.len() > usize::from(overlaps) { *random.pick(&sick) } else { leader.unwrap_or(any) };
        // etcd would neither report its damage nor leave for a repair.
        let may_damage = match overlaps && !self.scenario.wrong_value {
            true => !self.is_like_etcd(slot) && self.voter_slots().contains(&slot),
            false => self.may_lose(slot),
        };
        let is_founded =
            self.quorum().is_some_and(|(voters, _)| voters.iter().all(|id| self.by_id.contains_key(id)));
        if !is_founded || !may_damage || self.slots[slot].disk.is_crashed() {
            return;
        }
        if self.scenario.wrong_value {
            return self.diverge(slot, &mut random);
        }
        let Some(path) = self.choose_file(slot, &mut random) else { return };
        let place = &mut self.slots[slot];
        let Ok(before) = place.disk.read(&path).map(without_empty_end) else { return };
        let former = place.health.former.insert(path.clone(), before.clone()).unwrap_or_default();
        let (kind, after) = spoil(&before, &former, &mut random);
        // The medium may have a third state of this unsynced file. The flips would forge an end with a valid CRC there.
        if before == after || place.disk_failing && kind == "lost writes" && path == layout().log_end {
            return;
        }
        // Single bits are slow, but need no working disk.
        let end = changed_bytes(&before, &after).nth(FLIPPED_MAX).map(|(offset, _)| offset as usize);
        if matches!(kind, "a flipped bit" | "flipped bits") && end.is_none() || place.disk_failing {
            flip_differences(&place.disk, &path, &before[..end.unwrap_or(before.len())], &after);
        } else if overwrite(&place.disk, &path, &before, &after).is_err() {
            assert!(place.disk.is_crashed(), "a sound disk refuses a write");
        }
        let (layout, health) = (layout(), &mut place.health);
        health.has_bad_database |= path == layout.db || path == layout.checkpoint;
        health.has_bad_log |= path.starts_with(&layout.wal);
        // An earlier state of the journal orders a finished repair again.
        if path == layout.repairs
            && let Some(earlier) = journal(&place.disk).pending()
        {
            health.has_bad_database |= earlier.part == Part::Database;
        }
        health.has_bad_end |= path == layout.log_end;
        health.is_doubtful = true;
        self.trace.add(self.now, Some(slot), What::Spoiled(kind, file_name(&path)));
        if self.slots[slot].state == State::Up && random.chance(if overlaps { 0.1 } else { 0.4 }) {
            self.trace.add(self.now, Some(slot), What::Killed);
            self.report_end(slot);
            self.take_down(slot);
        } else if any != slot && random.chance(0.2) {
            self.begin_maintenance(any, &mut random);
        }
    }

    /// Stops a member for longer than the scrubber of another one needs to find its damage.
    pub(super) fn begin_maintenance(&mut self, slot: usize, random: &mut Random) {
        if self.slots.iter().all(|place| place.state != State::Down) && self.slots[slot].node.is_some() {
            self.trace.add(self.now, Some(slot), What::Killed);
            self.report_end(slot);
            let place = &mut self.slots[slot];
            // It has answered probes until now.
            place.health.last_step = self.now;
            (place.node, place.state, place.disk_troubled) = (None, State::Down, place.disk_failing);
            self.queue.plan(self.now + random.below(MAINTENANCE_US), Event::Start(slot));
        }
    }

    /// The slots that may have a damaged database or log.
    pub(super) fn sick_slots(&self) -> Vec<usize> {
        let is_sick = |Slot { health, id, .. }: &Slot| {
            (health.has_bad_database || health.has_bad_log) && !self.is_gone(*id)
        };
        (0..self.slots.len()).filter(|slot| is_sick(&self.slots[*slot])).collect()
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

    /// Checks a finding of a running member, and writes it to the journal.
    pub(super) fn record(
        &mut self,
        slot: usize,
        finding: &Finding,
        is_pending: bool,
    ) -> Result<Outcome, String> {
        match finding.damage {
            // The member may be the sound one.
            Damage::Disputed => {
                return Ok(journal(&self.slots[slot].disk)
                    .record_finding(NOW.seconds, finding, false)
                    .into());
            }
            Damage::Diverged => self.check_outvoted(slot, is_pending)?,
            _ => self.expect_damage(slot, finding.part(), &finding.what)?,
        }
        self.trace.add(self.now, Some(slot), What::Repair("found damage"));
        self.slots[slot].health.found_at.get_or_insert(self.now);
        Ok(journal(&self.slots[slot].disk).record_finding(NOW.seconds, finding, is_pending).into())
    }

    /// Checks a member that cannot start without its peers: it needs their database, or a new id.
    pub(super) fn check_helpless(&mut self, slot: usize) -> Result<(), String> {
        let pending = journal(&self.slots[slot].disk).pending().cloned();
        pending.map_or(Ok(()), |found| self.expect_damage(slot, found.part, &found.what))?;
        self.check_way_out(slot)
    }

    /// Checks a member that has started.
    pub(super) fn check_started(&mut self, slot: usize, node: &Node) -> Result<(), Trouble> {
        let place = &mut self.slots[slot];
        let (last, kept) = (node.consensus.status().last_index, place.health.kept);
        if last < kept && place.health.has_bad_log {
            return Err(format!("member {:x} runs with a log up to {last}, but had {kept}", node.id).into());
        }
        (place.health.has_bad_end, place.health.found_at, place.health.has_left) = (false, None, false);
        if node.applier().applied().index == 0 && !node.is_stalled() {
            // A lost write of a new file cannot bring back the pages of its predecessor.
            place.health.former.remove(&layout().db);
        }
        let events = journal(&place.disk).events().to_vec();
        if let Some(last) = events.last().filter(|last| last.remedy == Some(Remedy::DroppedEntries)) {
            self.expect_damage(slot, Part::Log, &last.what)?;
        }
        if node.is_stalled() {
            self.check_helpless(slot)?;
        }
        Ok(())
    }

    /// Notes that the member runs, and how far its durable log is committed.
    pub(super) fn note_running(&mut self, slot: usize, node: &Node) {
        let health = &mut self.slots[slot].health;
        (health.last_step, health.kept) =
            (self.now, node.durable_index.min(node.commit_index).max(health.kept));
    }

    /// Checks all files of a member.
    pub(super) fn scrub(&mut self, slot: usize, node: &mut Node) -> Result<Outcome, Trouble> {
        let (store, files) = (node.applier().store().clone(), node.files.clone());
        store.verify_checkpoint(&mut || true);
        if store.checkpoint_damage().is_some() {
            node.survive(
                store.checkpoint(CheckpointExtent::Usual, &mut || true),
                Damage::Rows,
                "checkpoint",
            )?;
        }
        if !or_stop!(files.snapshots.load_newest(), "reading a snapshot").1.is_empty()
            && !node.is_stalled()
            && let Some(snapshot) =
                node.survive(store.commit().and_then(|_| of_image(&store.read())), Damage::Rows, "commit")?
        {
            or_stop!(node.log.renew_snapshot(&snapshot), "log");
        }
        check_log(node)?;
        node.survive(store.read().verify(&mut || true), Damage::Rows, "reading the database")?;
        self.slots[slot].health.is_doubtful &= node.supervisor.damage().is_some();
        Ok(Outcome::Done)
    }

    /// Does the work of the operator after the last fault: restarts a member with damage in both its log and its database.
    pub(super) fn restart_doubly_damaged(&mut self) {
        let waits = |slot: &usize| {
            self.machine_of(*slot).is_none()
                && self.slots[*slot].node.as_ref().is_some_and(|it| it.supervisor.has_double_damage())
        };
        if let Some(slot) =
            (0..self.slots.len()).find(waits).filter(|_| self.finish.is_some() && !self.is_impaired())
        {
            self.take_down(slot);
        }
    }

    /// Names a member that may still have damaged files.
    pub(super) fn unsound(&self) -> Option<String> {
        if let Some((node, damage)) = self.nodes().find_map(|node| Some((node, node.supervisor.damage()?))) {
            return Some(format!("member {:x} waits for its repair: {}", node.id, damage.name()));
        }
        let doubtful = self.slots.iter().find(|place| place.health.is_doubtful && !self.is_gone(place.id))?;
        Some(format!("the scrubber of member {:x} has not passed", doubtful.id))
    }
}

/// Reads the log of a member, and reports its damage.
pub(super) fn check_log(node: &mut Node) -> Result<(), Trouble> {
    let files = node.files.clone();
    if let Some(end) = read_log_end(&*files.disk, &files.layout) {
        match end.check(files.disk.clone(), &files.layout.wal, &mut || true) {
            Err(error) if error.is_damage() => node.report(Damage::Log, error),
            checked => _ = or_stop!(checked, "reading the log"),
        }
    }
    Ok(())
}

/// Cuts off the pages of zeros at the end of a file. They are most of a segment of the log.
fn without_empty_end(mut bytes: Vec<u8>) -> Vec<u8> {
    let pages =
        bytes.chunks(PAGE).rposition(|page| *page != [0; PAGE][..page.len()]).map_or(0, |last| last + 1);
    bytes.truncate(pages * PAGE);
    bytes
}

/// Returns a kind of damage, and `bytes` with it. `former` is an older state of the same file.
fn spoil(bytes: &[u8], former: &[u8], random: &mut Random) -> (&'static str, Vec<u8>) {
    let mut spoiled = bytes.to_vec();
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    let Some(last) = used.last() else { return ("nothing", spoiled) };
    let at = if random.chance(0.15) { *last } else { *random.pick(&used) };
    let size = *random.pick(&[512, PAGE, PAGE]);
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

/// Same as [`flip_differences`], but also makes the rest of the file durable.
fn overwrite(disk: &SimDisk, path: &Path, before: &[u8], after: &[u8]) -> std::io::Result<()> {
    let file = disk.open(path, OpenOptions::write())?;
    for (start, (_, new)) in changed_pages(before, after) {
        file.write_all_at(new, start)?;
    }
    file.sync_data()
}

/// The offset, and the old and new contents, of each page that differs.
fn changed_pages<'a>(before: &'a [u8], after: &'a [u8]) -> impl Iterator<Item = (u64, (&'a [u8], &'a [u8]))> {
    (0..).step_by(PAGE).zip(before.chunks(PAGE).zip(after.chunks(PAGE))).filter(|(_, (old, new))| old != new)
}

/// The same for each byte.
fn changed_bytes<'a>(before: &'a [u8], after: &'a [u8]) -> impl Iterator<Item = (u64, (&'a u8, &'a u8))> {
    let changed = changed_pages(before, after);
    let bytes = changed.flat_map(|(start, (old, new))| (start..).zip(old.iter().zip(new)));
    bytes.filter(|(_, (old, new))| old != new)
}

/// Changes a file from `before` to `after`, in memory and on the medium.
pub(super) fn flip_differences(disk: &SimDisk, path: &Path, before: &[u8], after: &[u8]) {
    for (offset, (old, new)) in changed_bytes(before, after) {
        for bit in (0..8).filter(|bit| (old ^ new) >> bit & 1 == 1) {
            disk.flip_bit(path, offset, bit).expect("the file has just been read");
        }
    }
}

fn file_name(path: &Path) -> &'static str {
    let endings = [".wal", ".snap", "db", "log-end", "repairs"];
    endings.into_iter().find(|ending| path.to_string_lossy().ends_with(ending)).unwrap_or("the checkpoint")
}
