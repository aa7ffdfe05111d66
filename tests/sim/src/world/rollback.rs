//! Disks of a run with `--auto-join` that return to an earlier state, or are absent at a start.
//!
//! Raft cannot survive every rollback of a voter. A log therefore returns only while all other members have the entries that it
//! loses, and never to a time with fewer than three voters: the checkers know one history, and such a log could begin a second one.
//! `forks` has those cases.

use stanchion_disk::{Faults, SimDisk};
use stanchion_replica::consensus::LogState;

use super::machines::{Life, SLOTS_MAX};
use super::{State, World};
use crate::random::Random;
use crate::scenario::Fault;
use crate::trace::What;

/// Number of copies that a machine keeps.
const COPIES_MAX: usize = 6;

/// A copy of a machine's disk.
#[derive(Debug)]
pub(super) struct Earlier {
    disk: SimDisk,
    /// The slot of its member. `None` if it has no log.
    slot: Option<usize>,
}

impl World {
    /// Checks that a member finds a loss in its log only after a rollback or damage.
    pub(super) fn check_log_state(&self, slot: usize, log: LogState) -> Result<(), String> {
        let has_returned = self.machine_of(slot).is_some_and(|n| self.machines.all[n].life.has_returned);
        match log {
            LogState::Sound | LogState::Founding => Ok(()),
            LogState::Short { .. } if has_returned || self.slots[slot].damaged => Ok(()),
            LogState::Short { .. } | LogState::Forked => {
                Err(format!("the log of member {:x} is {log:?}", self.slots[slot].id))
            }
        }
    }

    /// Copies the disk of a process that is about to create its log.
    pub(super) fn copy_empty_disk(&mut self, n: usize) {
        if self.scenario.has(Fault::Rollback) {
            self.keep_copy(n, None);
        }
    }

    /// Copies the disk of machine `n`. `slot` is that of its log.
    pub(super) fn copy(&self, n: usize, slot: Option<usize>) -> Earlier {
        let disk =
            self.slots[self.machines.all[n].slot].disk.fork(self.steps).expect("a copy needs no system call");
        disk.set_faults(Faults::default());
        Earlier { disk, slot }
    }

    fn keep_copy(&mut self, n: usize, slot: Option<usize>) {
        let copy = self.copy(n, slot);
        let earlier = &mut self.machines.all[n].earlier;
        if earlier.len() == COPIES_MAX {
            // The first copy is that of the founding.
            earlier.remove(1);
        }
        earlier.push(copy);
    }

    /// Copies the disks of the members. Then one machine gets an earlier disk, or starts without its own.
    pub(super) fn roll_back_some(&mut self, random: &mut Random) {
        if self.machines.all.is_empty() || self.slots.len() >= SLOTS_MAX || self.leader().is_none() {
            return;
        }
        for n in 0..self.machines.all.len() {
            let slot = self.machines.all[n].slot;
            if self.has_plain_log(slot) && random.chance(0.3) {
                self.keep_copy(n, Some(slot));
            }
        }
        let n = random.below(self.machines.all.len() as u64) as usize;
        let (slot, copies) = (self.machines.all[n].slot, self.machines.all[n].earlier.len());
        if !self.may_wipe(slot) || self.machines.all.iter().any(|machine| machine.absent.is_some()) {
            return;
        }
        if self.has_plain_log(slot) && random.chance(0.25) {
            self.machines.all[n].absent = Some(self.copy(n, Some(slot)));
            self.wipe(n, false);
        } else if copies > 0 {
            let Earlier { disk, slot } = &self.machines.all[n].earlier[random.below(copies as u64) as usize];
            if slot.is_none() || self.others_have_all(n) {
                let earlier =
                    Earlier { disk: disk.fork(random.number()).expect("no system call"), slot: *slot };
                self.roll_back(n, earlier);
            }
        }
    }

    /// Ends the absence of a disk at some inspection. The disk stays away while the cluster needs the member that has replaced it.
    pub(super) fn return_disk(&mut self, n: usize) {
        if self.machines.all[n].absent.is_some() && self.work_random.chance(0.5) {
            let absent = self.machines.all[n].absent.take().expect("it is absent");
            if self.finish.is_none() && self.may_wipe(self.machines.all[n].slot) {
                self.roll_back(n, absent);
            }
        }
    }

    /// Restarts machine `n` with an earlier disk.
    pub(super) fn roll_back(&mut self, n: usize, Earlier { disk, slot }: Earlier) {
        let current = self.machines.all[n].slot;
        if slot != Some(current) {
            self.wipe(n, false);
        }
        let empty = self.machines.all[n].slot;
        let (place, state) = match slot {
            None => (empty, "a time without a log"),
            Some(slot) => {
                self.slots[empty].state = State::Lost;
                self.machines.all[n].slot = slot;
                // The cluster may have counted the rounds of this id before.
                let life = Life {
                    has_run: true,
                    has_returned: true,
                    current_rounds: u64::MAX / 2,
                    ..Life::default()
                };
                self.machines.all[n].life = life;
                self.disk_well(slot);
                self.take_down(slot);
                (slot, if slot == current { "an earlier log" } else { "the log of a former id" })
            }
        };
        self.slots[place].disk = disk;
        self.trace.add(self.now, Some(place), What::RolledBack(state));
    }

    /// Whether a member runs on a sound disk, has three voters, and has only committed entries.
    fn has_plain_log(&self, slot: usize) -> bool {
        let place = &self.slots[slot];
        let node = place
            .node
            .as_ref()
            .filter(|_| !place.damaged && !place.disk_troubled && !place.disk.is_crashed());
        node.is_some_and(|node| {
            node.applier().cluster().voters().count() >= 3
                && node.consensus.status().last_index == node.consensus.applied()
        })
    }

    /// Whether all other logs are in the term of one leader, and durably have all entries of the log of machine `n`.
    fn others_have_all(&self, n: usize) -> bool {
        let node_of = |slot: usize| self.slots[slot].node.as_deref();
        let own = self.machines.all[n].slot;
        let (Some(leader), Some(node)) =
            (self.leader().filter(|it| *it != own).and_then(node_of), node_of(own))
        else {
            return false;
        };
        let (term, last) = (leader.consensus.leadership().term, node.consensus.status().last_index);
        let needed = last.max(leader.consensus.committed());
        self.machines.all.iter().filter(|machine| machine.life.has_run).all(|machine| {
            node_of(machine.slot).is_some_and(|it| {
                it.consensus.leadership().term == term
                    && (machine.slot == own
                        || it.durable_index >= needed && leader.consensus.matched(it.id) >= Some(needed))
            })
        })
    }
}
