//! Machines of a run with `--auto-join`: their lists of members, lost disks, and the goal of a whole cluster.
//!
//! A machine keeps its name and URL. It gets a new slot whenever it loses its log, so a slot has at most one member id.
//! The list of size `n` has the first `n` machines. `rounds` runs the processes.

use std::collections::BTreeSet;

use stanchion_disk::Disk as _;
use stanchion_replica::boot::{Bootstrap, Identity};
use stanchion_replica::membership::auto::{List, Settings, set_aside};

use super::node::layout;
use super::queue::Event;
use super::rollback::Earlier;
use super::rounds::Process;
use super::{State, World, url};
use crate::random::Random;
use crate::trace::What;

/// Sizes that a list can get.
const SIZES: [usize; 8] = [1, 2, 3, 3, 3, 4, 5, 5];
/// Number of slots after which no further disk is lost.
pub(super) const SLOTS_MAX: usize = 32;
/// Input for a slot before its process has decided how to start.
const NO_BOOTSTRAP: Bootstrap = Bootstrap::Join(Identity { member_id: 0, cluster_id: 0 });

/// All machines. Empty in runs without `--auto-join`.
#[derive(Debug, Default)]
pub(super) struct Machines {
    pub(super) all: Vec<Machine>,
    /// Size of the list that the operator is distributing.
    pub(super) size: usize,
    /// Number of rounds that have begun.
    pub(super) rounds: u64,
}

/// One machine, across all its disks.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) slot: usize,
    /// Size of its list.
    pub(super) size: usize,
    /// All sizes that its list has had.
    pub(super) sizes: BTreeSet<usize>,
    pub(super) priority: u32,
    /// The operator has stopped it, because it has left the list.
    pub(super) is_off: bool,
    pub(super) has_lost_log: bool,
    /// Copies of its disk.
    pub(super) earlier: Vec<Earlier>,
    /// Its own disk, while it runs on another one.
    pub(super) absent: Option<Earlier>,
    pub(super) life: Life,
}

/// State of the current slot of a machine.
#[derive(Debug, Default)]
pub(super) struct Life {
    pub(super) process: Option<Process>,
    /// The ids that its process may take.
    pub(super) claims: Vec<u64>,
    /// The ids that a process has given up. The next one claims them again until its first round.
    pub(super) waived: BTreeSet<u64>,
    /// The next start creates the log.
    pub(super) is_admitted: bool,
    /// It has run with its log.
    pub(super) has_run: bool,
    /// Its log has returned, so decisions from the time of its absence are right.
    pub(super) has_returned: bool,
    /// Number of its rounds with a successful barrier.
    pub(super) current_rounds: u64,
}

impl Machine {
    pub(super) fn set_size(&mut self, size: usize) {
        self.size = size;
        self.sizes.insert(size);
    }
}

/// Returns the list with the first `size` machines.
pub(super) fn list(size: usize) -> List {
    List::new((0..size).map(|n| (format!("m{n}"), url(n as u64)))).expect("the URLs differ")
}

impl World {
    /// Creates the first machines. Faults begin before the cluster is founded.
    pub(super) fn found_machines(&mut self) {
        self.set_list(self.scenario.members);
        let mut random = Random::of(self.scenario.seed, "founding", 0);
        for _ in 0..random.below(8) {
            self.queue.plan(random.below(1_500_000), Event::DisturbFounding);
        }
    }

    /// Wipes or kills a machine, or pauses it so that the answers of its round get old.
    pub(super) fn disturb_founding(&mut self) {
        let mut random = Random::of(self.scenario.seed, "founding", self.steps);
        let n = random.below(self.machines.all.len() as u64) as usize;
        let slot = self.machines.all[n].slot;
        match random.below(4) {
            _ if self.slots[slot].state != State::Up || self.finish.is_some() => {}
            0 if self.may_wipe(slot) => self.wipe(n, false),
            1 => self.slots[slot].disk.crash_at(self.slots[slot].disk.changes() + 1 + random.below(40)),
            2 => self.slots[slot].paused_until = self.now + random.below(1_500_000),
            _ => {
                self.trace.add(self.now, Some(slot), What::Killed);
                self.take_down(slot);
            }
        }
    }

    pub(super) fn machine_of(&self, slot: usize) -> Option<usize> {
        self.machines.all.iter().position(|machine| machine.slot == slot)
    }

    pub(super) fn settings_of(&self, n: usize) -> Settings {
        let (name, peer_urls) = (format!("m{n}"), vec![url(n as u64)]);
        Settings {
            name,
            peer_urls,
            may_found: true,
            priority: self.machines.all[n].priority,
            max_learners: 1,
        }
    }

    /// Begins to distribute another list. New machines start with it, and stopped ones return.
    pub(super) fn set_list(&mut self, size: usize) {
        self.machines.size = size;
        for n in 0..size {
            if n == self.machines.all.len() {
                let priority = *Random::of(self.scenario.seed, "priority", n as u64).pick(&[0, 0, 0, 5, 10]);
                let slot = self.add_empty_slot();
                self.machines.all.push(Machine { slot, priority, is_off: true, ..Machine::default() });
            }
            if self.machines.all[n].is_off {
                self.machines.all[n].set_size(size);
                self.switch_on(n);
            }
        }
    }

    fn switch_on(&mut self, n: usize) {
        self.machines.all[n].is_off = false;
        let at = self.now + self.work_random.below(200_000);
        self.queue.plan(at, Event::Start(self.machines.all[n].slot));
    }

    fn add_empty_slot(&mut self) -> usize {
        // No member has this id. The slot gets its own one with its log.
        let slot = self.add_slot(self.slots.len() as u64 + 1, NO_BOOTSTRAP);
        self.slots[slot].state = State::Down;
        slot
    }

    /// Changes the size of the cluster, or gives one machine a wrong list for some time.
    pub(super) fn resize(&mut self, random: &mut Random) {
        let size = *random.pick(&SIZES);
        if random.chance(0.3) {
            let n = random.below(self.machines.all.len() as u64) as usize;
            return self.machines.all[n].set_size(size);
        }
        self.set_list(size);
        if random.chance(0.3) {
            // As Kubernetes does.
            for n in size..self.machines.all.len() {
                self.machines.all[n].is_off = true;
                let slot = self.machines.all[n].slot;
                if self.slots[slot].state == State::Up {
                    self.trace.add(self.now, Some(slot), What::Killed);
                    self.take_down(slot);
                }
            }
        }
    }

    /// Takes the disks or the logs of up to three machines. Rarely, no majority remains.
    pub(super) fn wipe_some(&mut self, random: &mut Random) {
        for _ in 0..*random.pick(&[1, 1, 2, 3]) {
            let n = random.below(self.machines.all.len() as u64) as usize;
            if self.slots.len() < SLOTS_MAX
                && (self.may_wipe(self.machines.all[n].slot) || random.chance(0.01))
            {
                self.wipe(n, self.elections.newest_term() > 0 && random.chance(0.3));
            }
        }
    }

    /// Whether a majority of the voters keeps its disks, in the view of each running member.
    pub(super) fn may_wipe(&self, slot: usize) -> bool {
        let machine = self.machine_of(slot).map(|n| &self.machines.all[n]);
        let claims = machine.map_or(&[][..], |machine| &machine.life.claims);
        let is_damaged = |id| self.by_id.get(&id).is_some_and(|&slot| self.slots[slot].damaged);
        let is_intact = |id: u64| !claims.contains(&id) && !self.is_gone(id) && !is_damaged(id);
        let has_runner = self.nodes().next().is_some() || self.elections.newest_term() == 0;
        has_runner
            && self.nodes().all(|node| {
                let voters: Vec<u64> = node.applier().cluster().voters().map(|voter| voter.id).collect();
                voters.is_empty() || voters.iter().filter(|id| is_intact(**id)).count() > voters.len() / 2
            })
    }

    /// Restarts a machine with an empty disk, or with its database and without its log.
    pub(super) fn wipe(&mut self, n: usize, keeps_database: bool) {
        let old = self.machines.all[n].slot;
        self.trace.add(self.now, Some(old), What::DiskLost);
        (self.slots[old].state, self.slots[old].node) = (State::Lost, None);
        self.disk_well(old);
        let (disk, layout) = (&self.slots[old].disk, layout());
        let member = layout.wal.parent().expect("the log is in a directory");
        let lose_log = || disk.remove_dir_all(&layout.wal).and_then(|()| disk.sync_dir(member));
        let keeps_disk = keeps_database && self.machines.all[n].life.has_run && lose_log().is_ok();
        self.machines.all[n].has_lost_log = true;
        self.renew(n, keeps_disk);
    }

    /// Gives a machine its next slot.
    fn renew(&mut self, n: usize, keeps_disk: bool) {
        let (old, new) = (self.machines.all[n].slot, self.add_empty_slot());
        for id in std::mem::take(&mut self.machines.all[n].life).claims {
            self.by_id.entry(id).or_insert(old);
        }
        if keeps_disk {
            self.disk_well(old);
            self.slots[new].disk = self.slots[old].disk.clone();
        }
        self.machines.all[n].slot = new;
        self.take_down(new);
    }

    /// Does the periodic work of the operator and of the service manager: distributes the list, replaces damaged disks,
    /// and starts removed members again.
    pub(super) fn tend_machines(&mut self) {
        for n in 0..self.machines.all.len() {
            self.return_disk(n);
            let (size, is_over) = (self.machines.size, self.finish.is_some());
            if is_over || self.work_random.chance(if n < size { 0.5 } else { 0.1 }) {
                self.machines.all[n].set_size(size);
            }
            if is_over && self.machines.all[n].is_off {
                self.switch_on(n);
            }
            let Machine { slot, size, is_off, .. } = self.machines.all[n];
            match self.slots[slot].state {
                State::Lost => self.wipe(n, false),
                State::Removed if is_off || n >= size => {}
                State::Removed if self.slots[slot].disk.is_crashed() => {
                    self.slots[slot].disk = self.slots[slot].disk.after_power_cut(self.work_random.number());
                }
                State::Removed => self.retire(n),
                _ => {}
            }
        }
    }

    /// Sets the files of a removed member aside. Some members first start on them again, and must notice the removal.
    fn retire(&mut self, n: usize) {
        let slot = self.machines.all[n].slot;
        let has_log = stanchion_wal::exists(&self.slots[slot].disk, &layout().wal).unwrap_or(false);
        if has_log && self.finish.is_none() && self.work_random.chance(0.4) {
            self.take_down(slot);
        } else if set_aside(&self.slots[slot].disk, &layout()).is_ok() {
            self.renew(n, true);
        }
    }

    /// Whether the cluster has served, and no listed machine has a log of it. These cannot find the others.
    pub(super) fn has_lost_all_logs(&self) -> bool {
        let has_log = |machine: &Machine| machine.life.has_run && !self.is_gone(self.slots[machine.slot].id);
        let listed = &self.machines.all[..self.machines.size];
        self.scenario.auto_join && self.elections.newest_term() > 0 && !listed.iter().any(has_log)
    }

    /// Describes all machines for the report of a failure.
    pub(super) fn describe_machines(&self) -> String {
        let describe = |(n, Machine { slot, size, life, .. }): (usize, &Machine)| {
            let place = &self.slots[*slot];
            let raft = place.node.as_ref().map_or_else(String::new, |node| {
                let status = node.consensus.status();
                let members = node.applier().cluster().members().map(|it| (it.id, it.is_learner));
                let members: Vec<(u64, bool)> = members.collect();
                format!(
                    "{:?}, log ends at {}, (member, is learner) {members:x?}",
                    status.hard_state, status.last_index
                )
            });
            let waits = life.process.as_ref().map_or(&[][..], |process| &process.waits);
            format!("\n  m{n} {:x}: {:?}, list of {size}, {raft}, waits {waits:?}", place.id, place.state)
        };
        self.machines.all.iter().enumerate().map(describe).collect::<Vec<_>>().concat()
    }

    /// Returns the first unmet condition of a whole cluster: exactly the listed machines vote, and the priorities are met.
    pub(super) fn unwhole(&self) -> Option<String> {
        let listed = &self.machines.all[..self.machines.size];
        let highest = listed.iter().map(|machine| machine.priority).max()?;
        let Some(leader) = self.leader() else { return Some("nobody leads".to_owned()) };
        let cluster = self.slots[leader].node.as_ref()?.applier().cluster();
        let votes = |machine: &Machine| cluster.voters().any(|voter| voter.id == self.slots[machine.slot].id);
        if let Some(n) = listed.iter().position(|machine| !votes(machine)) {
            return Some(format!("m{n} does not vote"));
        }
        if cluster.members().count() > listed.len() {
            return Some("a member is not listed".to_owned());
        }
        let leading = &self.machines.all[self.machine_of(leader)?];
        // The only remaining wait is the pause after a failed transfer.
        let is_misplaced = leading.priority < highest && leading.life.process.as_ref()?.waits.is_empty();
        is_misplaced.then(|| format!("the leader has the priority {}, not {highest}", leading.priority))
    }
}
