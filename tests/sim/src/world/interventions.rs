//! Faults and other interventions. Each has a number and its own random generator, so skipping one does not
//! change the others.

use std::collections::BTreeSet;

use stanchion_disk::{Disk as _, Faults};
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_replica::membership::{Change, Cluster, Member};

use super::node::{Node, Trouble, layout};
use super::queue::Event;
use super::{State, World, url};
use crate::mutant::{self, Mutant};
use crate::random::Random;
use crate::scenario::Fault;
use crate::trace::What;

/// Maximum number of members in the cluster.
const MEMBERS_MAX: usize = 7;
/// Maximum number of slots in a run.
const SLOTS_MAX: usize = 16;

impl World {
    /// Runs the next intervention, unless the fault phase has ended.
    pub(super) fn intervene(&mut self) -> Result<(), String> {
        if self.finish.is_some() {
            return Ok(());
        }
        let n = self.interventions;
        self.interventions += 1;
        let mut random = Random::of(self.scenario.seed, "intervention", n);
        let pause = random.below(2 * self.scenario.intervention_us) + 1;
        self.queue.plan(self.now + pause, Event::Intervene);
        let kinds: Vec<Fault> = self.scenario.faults.iter().copied().filter(|kind| is_event(*kind)).collect();
        if kinds.is_empty() || self.scenario.skipped.contains(&n) {
            return Ok(());
        }
        let kind = *random.pick(&kinds);
        self.trace.add(self.now, None, What::Intervened(n, kind.name()));
        self.make(kind, &mut random)
    }

    fn make(&mut self, kind: Fault, random: &mut Random) -> Result<(), String> {
        let Some(slot) = self.any_up(random) else { return Ok(()) };
        match kind {
            Fault::Partition => self.part(random),
            Fault::Refusal => self.refuse_peers(random),
            Fault::PowerCut => return self.cut_power(slot, random),
            Fault::Kill => self.end_process(slot),
            Fault::Stop => return self.stop_on_request(slot),
            Fault::DiskError => {
                let rate = *random.pick(&[0.02, 0.2, 1.0]);
                let faults = match random.below(10) {
                    0..3 => Faults { name_error: rate, ..Faults::default() },
                    // A write that fails within a sector, without a power cut, leaves a record that looks
                    // like corruption. The log correctly rejects it, and the member may be lost.
                    3..5 if self.may_lose(slot) => {
                        self.slots[slot].damaged = true;
                        Faults { write_error: rate, ..Faults::default() }
                    }
                    _ => Faults { sync_error: rate, ..Faults::default() },
                };
                self.trouble_disk(slot, faults, random);
            }
            Fault::DiskFull => {
                let free_bytes = random.below(64 << 10);
                let space_bytes = Some(self.slots[slot].disk.used_bytes() + free_bytes);
                self.trouble_disk(slot, Faults { space_bytes, ..Faults::default() }, random);
            }
            Fault::Clock => {
                let (rate, leap) = (random.between(500, 2000), random.below(3) * random.below(4_000_000));
                self.slots[slot].rate = rate;
                let now = self.now;
                if let Some(node) = &mut self.slots[slot].node {
                    node.clock.change(now, rate, leap);
                }
            }
            Fault::Pause => {
                let until = self.now + *random.pick(&[50_000, 1_500_000, 8_000_000]);
                self.slots[slot].paused_until = until;
                self.trace.add(self.now, Some(slot), What::Paused(until));
            }
            Fault::Membership if self.scenario.auto_join => self.resize(random),
            Fault::DiskLoss if self.scenario.auto_join => self.wipe_some(random),
            Fault::Rollback => self.roll_back_some(random),
            Fault::Membership => return self.change_membership(random),
            Fault::DiskLoss => self.lose_disk(slot),
            Fault::Transfer => {
                let to = random.pick(&self.slots).id;
                return self.with_node(slot, None, |world, node| {
                    world.transfer(node, to)?;
                    world.hand_out(slot, node)
                });
            }
            Fault::Compaction => {
                let revision = self.ledger.model.revision - random.below(20).cast_signed();
                let request = self.compaction(revision.max(1));
                return self.with_node(slot, None, |world, node| {
                    if mutant::active(Mutant::CompactionNotAgreed) {
                        // The revision may be compacted already, or not applied yet.
                        let _ = node.applier().store().compact(revision.max(1));
                        return Ok(());
                    }
                    world.propose(node, request);
                    world.hand_out(slot, node)
                });
            }
            Fault::BitFlip => self.flip_bit(slot, random),
            Fault::Alarm => {
                let member = self.slots[slot].id;
                let raised = self.ledger.model.full.first().copied();
                let request = match raised.filter(|_| random.chance(0.8)) {
                    Some(full) => self.alarm(full, false),
                    None => self.alarm(member, true),
                };
                return self.with_node(slot, None, |world, node| {
                    world.propose(node, request);
                    world.hand_out(slot, node)
                });
            }
            // These kinds are rates, or take effect at each start.
            Fault::Loss
            | Fault::Delay
            | Fault::Duplication
            | Fault::SlowDisk
            | Fault::Shrink
            | Fault::Flags
            | Fault::Upgrade
            | Fault::Etcd
            | Fault::TornChange => {}
        }
        Ok(())
    }

    fn end_process(&mut self, slot: usize) {
        self.trace.add(self.now, Some(slot), What::Killed);
        self.report_end(slot);
        self.take_down(slot);
    }

    /// Stops a member. A leader first hands over to its supervisor's successor. It does not wait for the result, like a server
    /// whose time for the stop has run out.
    fn stop_on_request(&mut self, slot: usize) -> Result<(), String> {
        self.with_node(slot, None, |world, node| {
            let local = world.local(slot, node);
            let successor = node.supervisor.successor(&local, node.id, &local.connected);
            let Some(to) = successor.filter(|_| local.leadership.leader == node.id) else { return Ok(()) };
            world.trace.add(world.now, Some(slot), What::Decided("it leads after the stop", to));
            world.transfer(node, to)?;
            world.hand_out(slot, node)
        })?;
        if self.slots[slot].state == State::Up {
            self.end_process(slot);
        }
        Ok(())
    }

    fn any_up(&self, random: &mut Random) -> Option<usize> {
        let up: Vec<usize> =
            (0..self.slots.len()).filter(|&slot| self.slots[slot].state == State::Up).collect();
        (!up.is_empty()).then(|| *random.pick(&up))
    }

    /// Creates a partition: two parts, one blocked direction, or two parts with one member that reaches both.
    fn part(&mut self, random: &mut Random) {
        let members = self.slots.len();
        let side: Vec<bool> = (0..members).map(|_| random.chance(0.5)).collect();
        let bridge = random.chance(0.3).then(|| random.below(members as u64) as usize);
        let one_way = random.chance(0.3);
        let mut blocked = BTreeSet::new();
        for from in 0..members {
            for to in 0..members {
                let apart = side[from] != side[to] && bridge != Some(from) && bridge != Some(to);
                if apart && (!one_way || side[from]) {
                    blocked.insert((from, to));
                }
            }
        }
        self.block(blocked, random);
    }

    /// Blocks these directions between slots for some time, in place of the former ones.
    pub(super) fn block(&mut self, blocked: BTreeSet<(usize, usize)>, random: &mut Random) {
        self.blocked = blocked;
        self.partitions += 1;
        let lasts = *random.pick(&[500_000, 3_000_000, 15_000_000]);
        self.queue.plan(self.now + lasts, Event::NetworkWell(self.partitions));
    }

    /// Cuts the power of a member, immediately or during one of the next 60 disk changes.
    fn cut_power(&mut self, slot: usize, random: &mut Random) -> Result<(), String> {
        let disk = &self.slots[slot].disk;
        if random.chance(0.4) {
            disk.cut_power();
            self.lose_power(slot);
        } else {
            disk.crash_at(disk.changes() + 1 + random.below(60));
        }
        Ok(())
    }

    fn trouble_disk(&mut self, slot: usize, faults: Faults, random: &mut Random) {
        self.slots[slot].disk.set_faults(faults);
        self.slots[slot].disk_troubled = true;
        self.slots[slot].disk_failing = true;
        let lasts = *random.pick(&[100_000, 1_000_000, 5_000_000]);
        self.queue.plan(self.now + lasts, Event::DiskWell(slot));
    }

    /// Ends the faults of a disk. A running member may still fail later because of them.
    pub(super) fn disk_well(&mut self, slot: usize) {
        self.slots[slot].disk.set_faults(Faults::default());
        self.slots[slot].disk_failing = false;
        if self.slots[slot].node.is_none() {
            self.slots[slot].disk_troubled = false;
        }
    }

    /// Removes a disk permanently if the other members keep a quorum. With membership changes enabled, the
    /// member is replaced.
    fn lose_disk(&mut self, slot: usize) {
        let is_spare = |(voters, lost): (Vec<u64>, usize)| voters.len() - lost > voters.len() / 2 + 1;
        if !(self.may_lose(slot) || self.scenario.overlaps && self.quorum().is_some_and(is_spare)) {
            return;
        }
        self.trace.add(self.now, Some(slot), What::DiskLost);
        self.slots[slot].state = State::Lost;
        self.slots[slot].node = None;
    }

    /// Returns whether a voter may be lost. No other voter may be lost or damaged, and the rest must form a
    /// majority in every member's view.
    pub(super) fn may_lose(&self, slot: usize) -> bool {
        let Some((voters, lost)) = self.quorum() else { return false };
        let id = self.slots[slot].id;
        voters.contains(&id)
            && lost == 0
            && self.sick_slots().iter().all(|sick| *sick == slot)
            && voters.len() >= 3
            && !self.slots.iter().any(|other| other.damaged && voters.contains(&other.id))
            && self.nodes().all(|node| {
                let voters: Vec<u64> = node.applier().cluster().voters().map(|member| member.id).collect();
                let left = voters.iter().filter(|voter| **voter != id && !self.is_gone(**voter)).count();
                left > voters.len() / 2
            })
    }

    pub(super) fn is_gone(&self, id: u64) -> bool {
        let state = self.by_id.get(&id).map(|&slot| self.slots[slot].state);
        // After the first election, a founder that has restarted without a log cannot prove that its id is unused.
        let is_late = state.is_none() && self.scenario.auto_join && self.elections.newest_term() > 0;
        is_late || matches!(state, Some(State::Lost | State::Removed))
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.slots.iter().filter_map(|slot| slot.node.as_deref())
    }

    /// Returns whether the outdated membership of a running member prevents progress. Raft does not guarantee
    /// progress in this case.
    pub(super) fn has_lagging_member(&self) -> bool {
        let Some(newest) = self.most_advanced() else { return false };
        let cluster = newest.applier().cluster();
        self.nodes()
            .filter(|node| cluster.member(node.id).is_some())
            .any(|node| self.finds_no_majority(node) || self.bars_the_others(node, newest))
    }

    /// Returns whether the member cannot find a majority. It does not know yet that some voters were removed
    /// and have stopped.
    fn finds_no_majority(&self, node: &Node) -> bool {
        let voters: Vec<u64> = node.applier().cluster().voters().map(|member| member.id).collect();
        let gone = voters.iter().filter(|voter| self.is_gone(**voter)).count();
        !voters.is_empty() && voters.len() - gone <= voters.len() / 2
    }

    /// Returns whether a promoted member blocks the election of a leader because it still considers itself a
    /// learner.
    ///
    /// Such a member does not campaign. It rejects candidates with a shorter log, and without its vote they
    /// have no majority. etcd's raft has the same limitation.
    fn bars_the_others(&self, node: &Node, newest: &Node) -> bool {
        let is_voter = |cluster: &Cluster, id| cluster.voters().any(|voter| voter.id == id);
        let voters: Vec<u64> = newest.applier().cluster().voters().map(|member| member.id).collect();
        // A member that has lost its database and its snapshot file may reject the candidates too.
        let knows_none =
            |id: u64| self.nodes().any(|it| it.id == id && it.applier().cluster().members().next().is_none());
        let others =
            voters.iter().filter(|id| **id != node.id && !self.is_gone(**id) && !knows_none(**id)).count();
        self.leader().is_none()
            && voters.contains(&node.id)
            && !is_voter(node.applier().cluster(), node.id)
            && node.consensus.status().last_index >= newest.applier().applied().index
            && others <= voters.len() / 2
    }

    /// Stops a member and flips a bit in one of its log or snapshot files. The database file is excluded: its
    /// format has no page checksums, so corruption is detected only by comparing hashes with other members.
    fn flip_bit(&mut self, slot: usize, random: &mut Random) {
        if !self.may_lose(slot) {
            return;
        }
        let layout = layout();
        let (kind, dir, ending) = match random.chance(0.8) {
            true => (0, layout.wal, ".wal"),
            false => (1, layout.snap, ".snap"),
        };
        let disk = self.slots[slot].disk.clone();
        // The file may not exist yet, or the disk may have no power.
        let Ok(mut files) = disk.list(&dir) else { return };
        files.retain(|name| name.ends_with(ending));
        if files.is_empty() {
            return;
        }
        let path = dir.join(random.pick(&files));
        let Ok(len) = disk.metadata(&path).map(|file| file.len) else { return };
        // Prefer the start of the file, because most of a segment is unused space at its end.
        let part = *random.pick(&[len, len.min(4096), len.min(512)]);
        let offset = random.below(part);
        if disk.flip_bit(&path, offset, random.below(8) as u32).is_ok() {
            self.trace.add(self.now, Some(slot), What::BitFlipped(kind, offset));
            self.slots[slot].damaged = true;
            self.trace.add(self.now, Some(slot), What::Killed);
            self.take_down(slot);
        }
    }

    /// Returns the voters known to the most advanced member, and how many of them are gone. A voter is gone
    /// if its disk was lost, or if it was removed and has stopped.
    pub(super) fn quorum(&self) -> Option<(Vec<u64>, usize)> {
        let node = self.most_advanced()?;
        let voters: Vec<u64> = node.applier().cluster().voters().map(|member| member.id).collect();
        let lost = voters.iter().filter(|voter| self.is_gone(**voter)).count();
        Some((voters, lost))
    }

    /// Returns the running member with the highest applied index.
    pub(super) fn most_advanced(&self) -> Option<&Node> {
        self.nodes().max_by_key(|node| node.applier().applied().index)
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |slot: &usize| self.slots[*slot].node.as_ref().and_then(|node| node.machine.leads());
        (0..self.slots.len()).filter(|slot| leads(slot).is_some()).max_by_key(leads)
    }

    /// Proposes one membership change: adds, promotes or removes a learner, or removes a voter. Voters with a
    /// lost disk are removed first.
    fn change_membership(&mut self, random: &mut Random) -> Result<(), String> {
        let (Some(leader), Some((voters, lost))) = (self.leader(), self.quorum()) else { return Ok(()) };
        let Some(node) = &self.slots[leader].node else { return Ok(()) };
        let members: Vec<(u64, bool)> =
            node.applier().cluster().members().map(|member| (member.id, member.is_learner)).collect();
        let learner = members.iter().find(|(_, is_learner)| *is_learner).map(|(id, _)| *id);
        let is_lost =
            |id: &u64| self.by_id.get(id).is_some_and(|&slot| self.slots[slot].state == State::Lost);
        let change = if let Some(dead) = voters.iter().find(|id| is_lost(id)) {
            ConfChange::new(ConfChangeType::RemoveNode, *dead)
        } else if let Some(learner) = learner {
            let caught_up =
                node.consensus.matched(learner).unwrap_or(0) * 10 >= node.consensus.committed() * 9;
            let running = self.by_id.get(&learner).is_some_and(|&slot| self.slots[slot].state == State::Up);
            match caught_up && running && random.chance(0.8) {
                true => Change::Promote(learner).to_raft(0),
                false => ConfChange::new(ConfChangeType::RemoveNode, learner),
            }
        } else if members.len() < MEMBERS_MAX && self.slots.len() < SLOTS_MAX && random.chance(0.6) {
            let slot = self.add_joining_slot();
            addition(self.slots[slot].id, slot as u64)
        } else if voters.len() > 2 && lost == 0 {
            ConfChange::new(ConfChangeType::RemoveNode, *random.pick(&voters))
        } else {
            return Ok(());
        };
        self.propose_change(leader, change)
    }

    fn propose_change(&mut self, slot: usize, mut change: ConfChange) -> Result<(), String> {
        change.id = self.number();
        self.with_node(slot, None, |world, node| -> Result<(), Trouble> {
            node.consensus.propose_change(change);
            world.hand_out(slot, node)
        })
    }

    /// Starts members that were added to the cluster but do not run yet.
    pub(super) fn start_added(&mut self) {
        let Some(node) = self.most_advanced() else { return };
        let added: Vec<usize> = node
            .applier()
            .cluster()
            .members()
            .filter_map(|member| self.by_id.get(&member.id).copied())
            .filter(|&slot| self.slots[slot].state == State::Absent)
            .collect();
        for slot in added {
            self.slots[slot].state = State::Down;
            self.queue.plan(self.now, Event::Start(slot));
        }
    }
}

fn is_event(kind: Fault) -> bool {
    use Fault::{Delay, Duplication, Etcd, Flags, Loss, Shrink, SlowDisk, TornChange, Upgrade};
    !matches!(kind, Loss | Delay | Duplication | SlowDisk | Shrink | Flags | Upgrade | Etcd | TornChange)
}

fn addition(id: u64, slot: u64) -> ConfChange {
    Change::Add(Member { id, peer_urls: vec![url(slot)], is_learner: true, ..Member::default() }).to_raft(0)
}
