//! Simulated world: members, network, clients and faults in one deterministic event loop.
//!
//! Everything that happens is an event in `queue`, and one event is one step. Threads, wall clocks and maps
//! with an unspecified iteration order are not allowed here.
//!
//! - `node`: one running member; `steps`: its work.
//! - `network`: delivery of messages.
//! - `interventions`: faults; `evidence`: reports that a leader's process has ended.
//! - `load`: clients; `electors`: election candidates; `users`: clients with permissions; `watchers`:
//!   watching clients.
//! - `leases`: renewals and expiry.
//! - `supervisor`: executes the decisions of the members' supervisors.
//! - `machines`: lists and disks of a run with `--auto-join`; `rounds`: its requests for descriptors.
//! - `rollback`: disks of such a run that return to an earlier state; `forks`: runs with two histories.
//! - `damage`: damaged files, in a run with `--damage`; `repair`: downloads and swaps; `divergence`: wrong data without checksums;
//!   `restored`: members that start from different snapshots; `impaired`: clusters with too few sound voters for a repair.
//! - `finish`: inspections and the end of a run.

mod damage;
mod divergence;
mod electors;
mod evidence;
mod finish;
mod forks;
mod impaired;
mod interventions;
mod leases;
mod load;
mod machines;
mod network;
mod node;
mod queue;
mod repair;
mod restored;
mod rollback;
mod rounds;
mod sickness;
mod steps;
mod supervisor;
mod users;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use stanchion_disk::SimDisk;
use stanchion_replica::boot::{Bootstrap, Identity, NewCluster};

use crate::check::{Clients, Elections, Holders, Ledger, Promises, UNREADABLE};
use crate::random::{Random, mix};
use crate::scenario::{Fault, Scenario, TICK_US};
use crate::trace::{Trace, What};

use electors::{ELECTION, Elector};
use finish::{FINISH_STEPS_MAX, Finish};
use forks::Forks;
use load::{LOCKS, Op};
use machines::Machines;
use node::{Clock, LEAST_TTL, Node, StartWith, Trouble};
use queue::{Event, Queue, Work};
use watchers::Watcher;

/// Outcome of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All checks passed.
    Passed,
    /// All checks passed, but too many members were lost for the cluster to regain a quorum.
    NoQuorum,
    /// A check failed, with this message.
    Failed(String),
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of steps.
    pub steps: u64,
    /// Simulated time in microseconds.
    pub simulated_us: u64,
    /// Number of answered client operations.
    pub answered: u64,
    /// Number of committed entries.
    pub entries: u64,
    /// Number of member starts.
    pub starts: u64,
    /// Number of interventions.
    pub interventions: u64,
}

/// State of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The member is being added and has not started yet.
    Absent,
    /// The member is running.
    Up,
    /// The member is down and will restart.
    Down,
    /// The member lost its disk.
    Lost,
    /// The member was removed from the cluster.
    Removed,
}

/// One member with its disk, across all restarts.
#[derive(Debug)]
struct Slot {
    id: u64,
    bootstrap: Bootstrap,
    disk: SimDisk,
    node: Option<Box<Node>>,
    state: State,
    paused_until: u64,
    /// Clock rate in thousandths of real time.
    rate: u64,
    /// Whether disk faults occurred during this start. The member may then stop with an error.
    disk_troubled: bool,
    /// Whether disk faults are active now.
    disk_failing: bool,
    /// Maximum duration of a log sync, in microseconds.
    sync_us: u64,
    /// Whether a bit flip or partial write may have damaged files. The member may then refuse to start.
    damaged: bool,
    /// Release of the member, as a minor version of 3.
    release: u64,
    /// Whether the member does not raise the cluster version.
    holds_version: bool,
    /// Whether the member behaves like etcd while [`Fault::Etcd`] lasts.
    like_etcd: bool,
    /// Process start and last committed entry at the time of the last hash.
    hashed: (u64, u64),
    health: damage::Health,
}

/// Simulated cluster with its network, clients and checkers.
#[derive(Debug)]
pub struct World {
    scenario: Scenario,
    now: u64,
    steps: u64,
    queue: Queue,
    network_random: Random,
    work_random: Random,
    load_random: Random,
    election_random: Random,
    user_random: Random,
    evidence_random: Random,
    /// Events of the run.
    pub trace: Trace,
    ledger: Ledger,
    clients: Clients,
    elections: Elections,
    holders: Holders,
    promises: Promises,
    slots: Vec<Slot>,
    by_id: BTreeMap<u64, usize>,
    cluster_id: u64,
    /// Blocked network directions as pairs of slots.
    blocked: BTreeSet<(usize, usize)>,
    partitions: u64,
    starts: u64,
    ops: BTreeMap<u64, Op>,
    next_op: u64,
    watchers: Vec<Watcher>,
    /// Leases that clients know.
    leases: Vec<i64>,
    /// Lock that each client holds, with the revision at which it was acquired.
    held: BTreeMap<usize, (&'static str, i64)>,
    electors: Vec<Elector>,
    machines: Machines,
    /// The state of a run with `--forks`. It replaces the checkers that know one history.
    forks: Option<Forks>,
    interventions: u64,
    added: u64,
    gray_failure: Option<sickness::Failure>,
    finish: Option<Finish>,
    /// The log writer's thread may apply entries.
    applies_at_writer: bool,
}

/// Newest release that a member runs, as a minor version of 3.
const NEWEST_MINOR: u64 = 7;
/// Longest time in which a thread continues after a pause, in microseconds.
const WAKING_US: u64 = 2_000;
/// Interval between inspections, in microseconds.
const INSPECT_US: u64 = 1_000_000;

impl World {
    /// Creates a world at time 0. `whole` keeps all events of the run.
    #[must_use]
    pub fn new(scenario: Scenario, whole: bool) -> World {
        let seed = scenario.seed;
        let mut world = World {
            now: 0,
            steps: 0,
            queue: Queue::default(),
            network_random: Random::of(seed, "network", 0),
            work_random: Random::of(seed, "work", 0),
            load_random: Random::of(seed, "load", 0),
            election_random: Random::of(seed, "election", 1),
            user_random: Random::of(seed, "users", 1),
            evidence_random: Random::of(seed, "evidence", 0),
            trace: Trace::new(whole),
            ledger: Ledger::new(LEAST_TTL),
            clients: Clients::default(),
            elections: Elections::default(),
            holders: Holders::new(&[ELECTION, LOCKS[0], LOCKS[1]]),
            promises: Promises::default(),
            slots: Vec::new(),
            by_id: BTreeMap::new(),
            cluster_id: 0,
            blocked: BTreeSet::new(),
            partitions: 0,
            starts: 0,
            ops: BTreeMap::new(),
            next_op: 1,
            watchers: Vec::new(),
            leases: Vec::new(),
            held: BTreeMap::new(),
            electors: Vec::new(),
            machines: Machines::default(),
            forks: None,
            interventions: 0,
            added: 0,
            finish: None,
            gray_failure: None,
            applies_at_writer: Random::of(seed, "paths", 0).chance(0.5),
            scenario,
        };
        world.found();
        world
    }

    /// Creates the initial members, and schedules their starts.
    fn found_members(&mut self) {
        let members: Vec<(String, Vec<String>)> =
            (0..self.scenario.members).map(|n| (format!("m{n}"), vec![url(n as u64)])).collect();
        for (name, _) in &members {
            let (token, members) = ("simulation".to_owned(), members.clone());
            let founder = NewCluster { token, members, name: name.clone() };
            let identity = founder.identity().expect("names and addresses differ");
            self.cluster_id = identity.cluster_id;
            self.add_slot(identity.member_id, Bootstrap::New(founder));
        }
        for slot in 0..self.slots.len() {
            self.slots[slot].state = State::Down;
            let at = self.work_random.below(200_000);
            self.queue.plan(at, Event::Start(slot));
        }
    }

    /// Creates the initial members and clients, and schedules the first events.
    fn found(&mut self) {
        if self.scenario.forks {
            let (forks, size) = Forks::of_seed(self.scenario.seed);
            self.forks = Some(forks);
            self.set_list(size);
        } else if self.scenario.auto_join {
            self.found_machines();
        } else {
            self.found_members();
        }
        if self.scenario.restored {
            self.restore_members();
        }
        for client in 0..self.scenario.clients {
            self.queue.plan(1_000_000, Event::Client(client));
        }
        self.add_watchers();
        self.add_electors();
        self.add_users();
        self.queue.plan(if self.scenario.auto_join { 200_000 } else { 2_000_000 }, Event::Intervene);
        self.queue.plan(INSPECT_US, Event::Inspect);
        if let Some(interval) = self.scenario.damage_us {
            self.queue.plan(damage::FIRST_DAMAGE_US + interval / 10, Event::Damage);
        }
    }

    fn add_slot(&mut self, id: u64, bootstrap: Bootstrap) -> usize {
        let slot = self.slots.len();
        let mut random = Random::of(self.scenario.seed, "slot", slot as u64);
        let rate = if self.scenario.has(Fault::Clock) { random.between(700, 1400) } else { 1000 };
        let slow = self.scenario.has(Fault::SlowDisk) && random.chance(0.5);
        self.slots.push(Slot {
            id,
            bootstrap,
            disk: SimDisk::new(random.number()),
            node: None,
            state: State::Absent,
            paused_until: 0,
            rate,
            disk_troubled: false,
            disk_failing: false,
            sync_us: if slow { 600_000 } else { self.scenario.sync_us },
            damaged: false,
            release: if self.scenario.has(Fault::Upgrade) {
                random.between(5, NEWEST_MINOR)
            } else {
                NEWEST_MINOR
            },
            holds_version: random.chance(0.2),
            like_etcd: random.chance(0.4),
            hashed: (0, 0),
            health: damage::Health::default(),
        });
        self.by_id.insert(id, slot);
        slot
    }

    /// Adds a slot for a new member with the ID that the cluster will assign to it.
    fn add_joining_slot(&mut self) -> usize {
        self.added += 1;
        let member_id = mix(self.scenario.seed ^ self.added) | 1;
        let identity = Identity { member_id, cluster_id: self.cluster_id };
        self.add_slot(member_id, Bootstrap::Join(identity))
    }

    /// Runs the simulation to its end.
    pub fn run(&mut self) -> Outcome {
        loop {
            match &self.finish {
                None if self.steps >= self.scenario.steps && !self.scenario.forks => self.heal(),
                None if self.scenario.forks && self.steps > FINISH_STEPS_MAX => {
                    return Outcome::Failed(format!(
                        "the members keep each other busy for {FINISH_STEPS_MAX} steps"
                    ));
                }
                Some(finish) if self.steps - finish.first_step > FINISH_STEPS_MAX => {
                    return Outcome::Failed(format!(
                        "{FINISH_STEPS_MAX} steps after the last fault, the members still keep each other busy"
                    ));
                }
                _ => {}
            }
            let Some((at, event)) = self.queue.next() else {
                return Outcome::Failed("nothing is left to happen".to_owned());
            };
            self.now = at;
            self.steps += 1;
            match self.step(event) {
                Ok(None) => {}
                Ok(Some(outcome)) => return outcome,
                Err(what) => return Outcome::Failed(what),
            }
        }
    }

    /// Returns the statistics so far.
    #[must_use]
    pub fn figures(&self) -> Figures {
        Figures {
            steps: self.steps,
            simulated_us: self.now,
            answered: self.clients.answered,
            entries: self.ledger.last_index(),
            starts: self.starts,
            interventions: self.interventions,
        }
    }

    /// Returns the member ID of each slot.
    #[must_use]
    pub fn member_ids(&self) -> Vec<u64> {
        self.slots.iter().map(|slot| slot.id).collect()
    }

    fn step(&mut self, event: Event) -> Result<Option<Outcome>, String> {
        if let Some(slot) = self.concerns(&event)
            && self.slots[slot].paused_until > self.now
        {
            let until = self.slots[slot].paused_until;
            let waking =
                Random::of(self.scenario.seed, "waking", mix(until) ^ event.thread()).below(WAKING_US);
            self.queue.plan(until + waking, event);
            return Ok(None);
        }
        match event {
            Event::Member(slot, start, work) => self.with_node(slot, Some(start), |world, node| {
                world.work(slot, node, work)?;
                world.hand_out(slot, node)
            })?,
            Event::Deliver(message) => self.deliver(message)?,
            Event::Database(message, bytes) => self.deliver_database(message, &bytes)?,
            Event::Donate(request) => self.donate(request)?,
            Event::Start(slot) => self.start(slot)?,
            Event::Client(_) if self.scenario.forks => self.write_to_forks()?,
            Event::Client(client) => self.client_turn(client),
            Event::Arrive(op) => self.arrive(op)?,
            Event::Timeout(op) => self.time_out(op)?,
            Event::Elector(n) => self.elector_turn(n),
            Event::User(n) => self.user_turn(n),
            Event::Watcher(n) => self.watcher_turn(n)?,
            Event::LeaderEnded { slot, leader, term, lives } => {
                self.leader_ended(slot, (leader, term), lives)?
            }
            Event::Round(slot, round, phase) => return self.round(slot, round, phase),
            Event::DisturbFounding => self.disturb_founding(),
            Event::Damage => self.damage(),
            Event::Intervene => self.intervene()?,
            Event::DiskWell(slot) => self.disk_well(slot),
            Event::NetworkWell(partition) => {
                if partition == self.partitions {
                    self.blocked.clear();
                }
            }
            Event::Inspect => return self.inspect(),
        }
        Ok(None)
    }

    /// Returns the slot that must not be paused when the event happens.
    fn concerns(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Member(slot, ..) | Event::Start(slot) | Event::LeaderEnded { slot, .. } => Some(*slot),
            Event::Deliver(message) | Event::Database(message, _) => self.by_id.get(&message.to).copied(),
            Event::Round(slot, _, phase) if !matches!(phase, rounds::Phase::Arrive(_)) => Some(*slot),
            Event::Arrive(op) => self.ops.get(op).map(|op| op.slot),
            Event::Watcher(n) => self.watchers[*n].slot,
            _ => None,
        }
    }

    /// Calls `act` with a running member and handles its failure. With `start`, the call is skipped if the
    /// member has restarted.
    fn with_node(
        &mut self,
        slot: usize,
        start: Option<u64>,
        act: impl FnOnce(&mut World, &mut Node) -> Result<(), Trouble>,
    ) -> Result<(), String> {
        let Some(mut node) = self.slots[slot].node.take() else { return Ok(()) };
        if start.is_some_and(|start| start != node.start) {
            self.slots[slot].node = Some(node);
            return Ok(());
        }
        let mut result = act(self, &mut node);
        if result.is_ok() && self.supervises_often() && self.slots[slot].state == State::Up {
            node.take_reports();
            if node.needs_tick {
                result = self.supervise(slot, &mut node);
            }
        }
        match result {
            // `act` may have stopped the member.
            Ok(()) if self.slots[slot].state == State::Up => self.slots[slot].node = Some(node),
            Ok(()) => {}
            Err(Trouble::Broken(what)) => return Err(what),
            Err(Trouble::Damaged | Trouble::Foreign(_)) => unreachable!("only a start ends so"),
            Err(Trouble::Stopped(what)) => {
                drop(node);
                return self.stopped(slot, &what, false);
            }
        }
        Ok(())
    }

    /// Handles a member that stopped by itself. This is legitimate only after a power cut, a disk fault or
    /// damage to its files.
    fn stopped(&mut self, slot: usize, why: &str, starting: bool) -> Result<(), String> {
        let id = self.slots[slot].id;
        if self.slots[slot].disk.is_crashed() {
            self.lose_power(slot);
        } else if self.slots[slot].disk_troubled && !(starting && self.slots[slot].damaged) {
            self.trace.add(self.now, Some(slot), What::DiskFailed);
            self.report_end(slot);
            self.take_down(slot);
        } else if self.slots[slot].damaged {
            // The member detected the damage and refuses to serve. It needs a new disk.
            self.trace.add(self.now, Some(slot), What::Damaged);
            self.slots[slot].state = State::Lost;
        } else {
            return Err(format!("member {id:x} stopped, although nothing was wrong with its disk: {why}"));
        }
        Ok(())
    }

    /// Applies a power cut: selects the data that survives on disk and schedules a restart.
    fn lose_power(&mut self, slot: usize) {
        self.trace.add(self.now, Some(slot), What::PowerCut);
        let seed = self.work_random.number();
        let place = &mut self.slots[slot];
        place.node = None;
        place.disk = place.disk.after_power_cut(seed);
        self.take_down(slot);
    }

    /// Stops the process and schedules a restart.
    fn take_down(&mut self, slot: usize) {
        let place = &mut self.slots[slot];
        if place.node.take().is_some() {
            // It has answered probes until now.
            place.health.last_step = self.now;
        }
        place.state = State::Down;
        place.disk_troubled = place.disk_failing;
        let least = if self.finish.is_some() { 10_000 } else { 0 };
        let pause = least + *self.work_random.pick(&[1_000, 50_000, 500_000, 5_000_000]);
        let at = self.now + self.work_random.below(pause);
        self.queue.plan(at, Event::Start(slot));
    }

    fn start(&mut self, slot: usize) -> Result<(), String> {
        if !matches!(self.slots[slot].state, State::Down | State::Absent) || self.slots[slot].node.is_some() {
            return Ok(());
        }
        if !self.prepare_start(slot)? {
            return Ok(());
        }
        self.starts += 1;
        let start = self.starts;
        self.upgrade(slot);
        let swap = self.before_swap(slot);
        let place = &self.slots[slot];
        let with = StartWith {
            scenario: &self.scenario,
            bootstrap: &place.bootstrap,
            disk: &place.disk,
            start,
            seed: mix(self.scenario.seed ^ mix(start)),
            clock: Clock::new(self.now, place.rate),
            supervisor: self.supervisor_config(slot),
        };
        let node = match Node::start(&with) {
            Ok(node) => node,
            Err(Trouble::Broken(what)) => return Err(what),
            Err(Trouble::Foreign(why)) => {
                self.slots[slot].damaged |= self.slots[slot].health.has_bad_database;
                return self.stopped(slot, &why, true);
            }
            Err(Trouble::Stopped(why)) => return self.stopped(slot, &why, true),
            Err(Trouble::Damaged) => {
                self.trace.add(self.now, Some(slot), What::Damaged);
                self.slots[slot].state = State::Lost;
                return self.check_helpless(slot);
            }
        };
        swap.map_or(Ok(()), |before| self.check_swap(slot, before))?;
        if !self.finish_start(slot, &node)? {
            return Ok(());
        }
        let applied = node.applier().applied().index;
        self.trace.add(
            self.now,
            Some(slot),
            What::Started(applied, node.applier().store().revision().cast_unsigned()),
        );
        self.plan_routine(slot, &node);
        let place = &mut self.slots[slot];
        place.state = State::Up;
        place.node = Some(Box::new(node));
        self.with_node(slot, None, |world, node| {
            if world.scenario.damage_us.is_some() {
                world.check_started(slot, node)?;
            }
            world.check_state(node)?;
            if world.supervises_often() {
                world.supervise(slot, node)?;
            }
            world.hand_out(slot, node)
        })
    }

    /// Selects the release for a member start: its last one or the next newer. After the last fault, all
    /// members run the newest.
    fn upgrade(&mut self, slot: usize) {
        if !self.scenario.has(Fault::Upgrade) {
            return;
        }
        let mut random = Random::of(self.scenario.seed, "release", self.starts);
        let place = &mut self.slots[slot];
        place.release = match random.below(3) {
            _ if self.finish.is_some() => NEWEST_MINOR,
            0 => NEWEST_MINOR.min(place.release + 1),
            _ => place.release,
        };
        place.holds_version = random.chance(0.2);
    }

    /// Compares the state of a member with the committed history, as far as its damage lets it be read.
    fn check_state(&mut self, node: &mut Node) -> Result<(), String> {
        let divergence =
            self.by_id.get(&node.id).and_then(|slot| self.slots[*slot].health.divergence.as_ref());
        if self.scenario.forks
            || node.is_stalled()
            || divergence.is_some_and(|divergence| divergence.kind != divergence::Kind::Value)
        {
            return Ok(());
        }
        match self.ledger.check_state(node.id, node.applier()) {
            Err(what) if what.contains(UNREADABLE) && node.take_reports() => Ok(()),
            checked => checked,
        }
    }

    /// Schedules the periodic work of a member: ticks, commits and lease expiry.
    fn plan_routine(&mut self, slot: usize, node: &Node) {
        let tick = node.clock.lasts(TICK_US);
        let at = self.now + self.work_random.below(tick);
        self.plan(slot, node, at, Work::Tick);
        let at = self.now + self.work_random.below(self.scenario.commit_us);
        self.plan(slot, node, at, Work::Commit);
        if self.scenario.uses_leases() {
            let round = node.clock.lasts(stanchion_lease::ROUND_MS * 1000);
            let at = self.now + self.work_random.below(round);
            self.plan(slot, node, at, Work::Leases);
        }
    }

    fn plan(&mut self, slot: usize, node: &Node, at: u64, work: Work) {
        self.queue.plan(at, Event::Member(slot, node.start, work));
    }
}

/// Returns the peer URL of member `n`.
fn url(n: u64) -> String {
    format!("http://10.0.0.{n}:2380")
}
