//! Runs with `--forks`: a disk that returns to any earlier state, or a second cluster after a start without volumes.
//!
//! The other checkers know one history, so they are off. Here each write has a key of its own, and the rules are:
//!
//! - Two clusters are never ready together, except for [`MEETING_US`] after volumes have returned. An empty one yields.
//! - In the end, all listed machines are one cluster with equal keys. It has each write that it has acknowledged.
//! - The acknowledged writes of a cluster that the operator has removed are in `member.former`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use stanchion_api::etcdserverpb::PutRequest;
use stanchion_api::mvccpb::KeyValue;
use stanchion_api::raft_request::RequestKind;
use stanchion_disk::Disk as _;
use stanchion_mvcc::{KeyRange, RangeOptions};
use stanchion_replica::apply::Effect;
use stanchion_replica::supervisor::Phase;

use super::load::wrapped;
use super::node::{Node, layout};
use super::queue::Event;
use super::rollback::Earlier;
use super::{Outcome, World};
use crate::random::Random;
use crate::trace::What;

/// Time in which two running clusters must have found each other, in microseconds. It covers a start and two rounds.
const MEETING_US: u64 = 5_000_000;
/// Time limit of a stage, in microseconds.
const STAGE_US: u64 = 120_000_000;
/// Number of restarts while two clusters run.
const RESTARTS: u32 = 3;
/// Sizes of the first and the second list.
const SIZES: [(usize, usize); 5] = [(1, 3), (1, 3), (1, 5), (3, 5), (1, 2)];

/// The stages of a run, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The first cluster takes writes.
    First,
    /// It grows. Then one disk goes back in time.
    Growth,
    /// In place of the growth, its volumes are absent, and the longer list founds a second cluster.
    Absence,
    /// The volumes are back. This many members still restart, before the operator keeps one cluster.
    Rivalry(u32),
    /// All machines become one cluster.
    Reunion,
    /// The client has stopped.
    Quiet,
}

/// State of a run with `--forks`.
#[derive(Debug)]
pub(super) struct Forks {
    random: Random,
    stage: Stage,
    since: u64,
    /// Size of the second list.
    size: usize,
    /// The machine that gets an earlier disk. `None` if volumes are absent instead.
    victim: Option<usize>,
    /// The disks that will return, by machine.
    disks: BTreeMap<usize, Earlier>,
    /// Number of the states of the victim's disk, of which one is kept.
    states: u64,
    is_writing: bool,
    /// Time until which two clusters may be ready.
    meeting_until: u64,
    /// The slot of each write without an answer.
    pending: BTreeMap<u64, usize>,
    /// The id of the cluster that has acknowledged each write.
    acknowledged: BTreeMap<u64, u64>,
    /// The id of the second cluster, if it had no write when the volumes returned.
    empty_cluster: Option<u64>,
}

impl Forks {
    /// Draws the course of a run. Returns it with the size of the first list.
    pub(super) fn of_seed(seed: u64) -> (Forks, usize) {
        let mut random = Random::of(seed, "forks", 0);
        let (first, size) = *random.pick(&SIZES);
        // Of two voters, none may go back.
        let goes_back = size > 2 && random.chance(0.6);
        let victim = if random.chance(0.6) { 0 } else { random.below(size as u64) as usize };
        let forks = Forks {
            random,
            stage: Stage::First,
            since: 0,
            size,
            victim: goes_back.then_some(victim),
            disks: BTreeMap::new(),
            states: 0,
            is_writing: true,
            meeting_until: 0,
            pending: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            empty_cluster: None,
        };
        (forks, first)
    }

    /// Takes the results that the member in `slot` has applied.
    pub(super) fn acknowledge(&mut self, slot: usize, cluster_id: u64, effects: &[Effect]) {
        for effect in effects.iter().filter(|effect| effect.result.is_ok()) {
            if self.pending.get(&effect.id) == Some(&slot) {
                self.pending.remove(&effect.id);
                self.acknowledged.insert(effect.id, cluster_id);
            }
        }
    }
}

impl World {
    fn forks(&mut self) -> &mut Forks {
        self.forks.as_mut().expect("the run has forks")
    }

    /// Checks the ready members, and writes a key at one of them.
    pub(super) fn write_to_forks(&mut self) -> Result<(), String> {
        let next = self.now + 1 + self.load_random.below(2 * self.scenario.think_us);
        self.queue.plan(next, Event::Client(0));
        self.sample_disk();
        let ready = self.ready_slots();
        if self.now >= self.forks().meeting_until {
            self.check_readiness(&ready)?;
        }
        if ready.is_empty() || !self.forks().is_writing {
            return Ok(());
        }
        let (slot, op) = (*self.load_random.pick(&ready), self.number());
        self.trace.add(self.now, Some(slot), What::Asked(0, op));
        self.forks().pending.insert(op, slot);
        let put = PutRequest { key: key(op).into(), ..PutRequest::default() };
        self.with_node(slot, None, |world, node| {
            world.propose(node, wrapped(op, RequestKind::Put, &put.encode_to_vec()));
            world.hand_out(slot, node)
        })
    }

    /// Keeps one state of the victim's disk. All have the same chance.
    fn sample_disk(&mut self) {
        let Forks { victim: Some(n), stage: Stage::First | Stage::Growth, .. } = *self.forks() else {
            return;
        };
        let Some(machine) = self.machines.all.get(n) else { return };
        let (log, forks) = (machine.life.has_run.then_some(machine.slot), self.forks());
        forks.states += 1;
        if forks.random.below(forks.states) == 0 {
            let copy = self.copy(n, log);
            self.forks().disks.insert(n, copy);
        }
    }

    fn ready_slots(&self) -> Vec<usize> {
        let is_ready = |slot: &usize| {
            self.slots[*slot].node.as_ref().is_some_and(|node| {
                let condition = node.supervisor.condition(&self.local(*slot, node));
                condition.phase == Phase::Serving && !condition.lacks_leader && !condition.refuses_keys()
            })
        };
        self.machines.all.iter().map(|machine| machine.slot).filter(is_ready).collect()
    }

    fn check_readiness(&mut self, slots: &[usize]) -> Result<(), String> {
        let empty_cluster = self.forks().empty_cluster;
        let ready = || slots.iter().filter_map(|slot| self.slots[*slot].node.as_deref());
        if let Some(node) = ready().find(|node| Some(node.cluster_id) == empty_cluster) {
            return Err(format!("member {:x} of the empty cluster is ready", node.id));
        }
        for leader in ready().filter(|node| node.machine.leads().is_some()) {
            let cluster = leader.applier().cluster();
            if let Some(other) =
                ready().find(|it| cluster.member(it.id).is_none() && !cluster.is_removed(it.id))
            {
                return Err(format!(
                    "two clusters are ready, with members {:x} and {:x}",
                    leader.id, other.id
                ));
            }
        }
        Ok(())
    }

    /// Enters the next stage if the current one has ended.
    pub(super) fn advance_forks(&mut self) -> Result<Option<Outcome>, String> {
        let Forks { stage, since, size, victim, is_writing, .. } = *self.forks();
        let (lasted, unwhole) = (self.now - since, self.unwhole());
        let is_whole = unwhole.is_none() && self.ready_slots().len() == self.machines.size;
        if lasted > STAGE_US {
            let what = unwhole.unwrap_or_else(|| "a member is not ready".to_owned());
            return Err(format!("the stage {stage:?} does not end: {what}{}", self.describe_machines()));
        }
        let next = match stage {
            Stage::Rivalry(_) if lasted < MEETING_US => return Ok(None),
            Stage::Rivalry(0) => self.keep_one_cluster()?,
            Stage::Rivalry(restarts) => {
                let slot = self.machines.all[self.load_random.below(size as u64) as usize].slot;
                self.trace.add(self.now, Some(slot), What::Killed);
                self.restart_soon(slot);
                Stage::Rivalry(restarts - 1)
            }
            _ if !is_whole || lasted < MEETING_US => return Ok(None),
            Stage::First if victim.is_some() => {
                self.set_list(size);
                Stage::Growth
            }
            Stage::First => self.take_volumes(),
            // The last writes must reach the machines that keep their disks.
            Stage::Absence if is_writing => {
                self.forks().is_writing = false;
                return Ok(None);
            }
            Stage::Absence => {
                let (second, now) = (self.cluster_id, self.now);
                let forks = self.forks();
                forks.empty_cluster = forks.acknowledged.values().all(|id| *id != second).then_some(second);
                (forks.is_writing, forks.meeting_until) = (true, now + MEETING_US);
                self.return_disks();
                Stage::Rivalry(RESTARTS)
            }
            Stage::Growth => {
                self.return_disks();
                Stage::Reunion
            }
            Stage::Reunion => {
                self.forks().is_writing = false;
                Stage::Quiet
            }
            Stage::Quiet => return self.check_writes().map(|()| Some(Outcome::Passed)),
        };
        (self.forks().stage, self.forks().since) = (next, self.now);
        Ok(None)
    }

    /// Restarts all machines with empty disks and the longer list.
    fn take_volumes(&mut self) -> Stage {
        let forks = self.forks();
        let size = forks.size;
        forks.is_writing = forks.random.chance(0.5);
        for n in 0..self.machines.size {
            let volume = self.copy(n, Some(self.machines.all[n].slot));
            self.forks().disks.insert(n, volume);
            self.wipe(n, false);
            self.machines.all[n].set_size(size);
        }
        self.set_list(size);
        Stage::Absence
    }

    fn return_disks(&mut self) {
        for (n, disk) in std::mem::take(&mut self.forks().disks) {
            self.roll_back(n, disk);
            self.restart_soon(self.machines.all[n].slot);
        }
    }

    /// Ends a process, and starts the next one before or after the others have elected a leader.
    fn restart_soon(&mut self, slot: usize) {
        self.take_down(slot);
        self.queue.plan(self.now + self.work_random.below(MEETING_US / 3), Event::Start(slot));
    }

    /// Runs the command that one of the members with a leader prints.
    fn keep_one_cluster(&mut self) -> Result<Stage, String> {
        let command = |slot: usize| {
            self.slots[slot].node.as_ref().filter(|node| node.consensus.leadership().leader != 0)?;
            let waits = &self.machines.all[self.machine_of(slot)?].life.process.as_ref()?.waits;
            let rest = waits.iter().find_map(|wait| wait.reason.split_once("member remove "))?.1;
            Some((slot, u64::from_str_radix(rest.split('\'').next()?, 16).ok()?))
        };
        let commands: Vec<_> = self.machines.all.iter().filter_map(|machine| command(machine.slot)).collect();
        if commands.is_empty() {
            return Err(format!("no member prints a command{}", self.describe_machines()));
        }
        let (slot, side) = *self.load_random.pick(&commands);
        self.trace.add(self.now, Some(slot), What::Decided("the operator removes a cluster", side));
        let node = self.slots[slot].node.as_mut().expect("it has printed the command");
        if !node.supervisor.handle_removal(side) {
            return Err(format!("member {:x} refuses the command that it prints", node.id));
        }
        // The kept cluster may be the empty one.
        self.forks().empty_cluster = None;
        Ok(Stage::Reunion)
    }

    fn check_writes(&mut self) -> Result<(), String> {
        let acknowledged = std::mem::take(&mut self.forks().acknowledged);
        let mut stores = self.nodes().map(|node| (node, keys(node)));
        let (first, kept) = stores.next().expect("the cluster is whole");
        if let Some((other, _)) = stores.find(|(_, keys)| *keys != kept) {
            return Err(format!("the members {:x} and {:x} have different keys", first.id, other.id));
        }
        let former = self.former_files();
        for (op, cluster_id) in acknowledged {
            let key = key(op);
            if cluster_id == first.cluster_id && !kept.contains(&key) {
                return Err(format!("the acknowledged write #{op} is lost"));
            }
            if cluster_id != first.cluster_id && !former.contains(&key) {
                return Err(format!("the write #{op} of the removed cluster is in no member.former"));
            }
        }
        Ok(())
    }

    /// The keys that occur in the databases and logs in `member.former` of all machines.
    fn former_files(&self) -> BTreeSet<Vec<u8>> {
        let mut found = BTreeSet::new();
        for disk in self.machines.all.iter().map(|machine| &self.slots[machine.slot].disk) {
            for dir in ["snap", "wal"].map(|name| layout().former.join(name)) {
                for name in disk.list(&dir).unwrap_or_default() {
                    let bytes = disk.read(&dir.join(name)).expect("the disk has no faults");
                    let is_key = |it: &&[u8]| it[0] == KEY.as_bytes()[0] && it.starts_with(KEY.as_bytes());
                    found.extend(bytes.windows(key(0).len()).filter(is_key).map(<[u8]>::to_vec));
                }
            }
        }
        found
    }
}

/// Prefix of all keys.
const KEY: &str = "write-";

fn key(op: u64) -> Vec<u8> {
    format!("{KEY}{op:08}").into_bytes()
}

fn keys(node: &Node) -> BTreeSet<Vec<u8>> {
    let all = node.applier().store().read().range(KeyRange::ALL, &RangeOptions::default());
    let rows = all.expect("the disk has no faults").rows;
    rows.iter().map(|row| KeyValue::decode(row).expect("a row has a key").key.to_vec()).collect()
}
