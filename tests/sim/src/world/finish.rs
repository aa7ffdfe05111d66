//! Periodic inspection of all members, and the end of a run. After the last fault, the cluster must serve all
//! clients and converge within a time limit.

use std::collections::BTreeSet;

use stanchion_mvcc::schema;
use stanchion_replica::supervisor::Damage;

use super::node::{Node, Trouble, or_stop};
use super::queue::Event;
use super::watchers::Watcher;
use super::{INSPECT_US, Outcome, State, World};
use crate::scenario::Fault;
use crate::trace::What;

/// Time limit for convergence after the last fault, in microseconds.
const SETTLE_TIMEOUT_US: u64 = 120_000_000;
/// Step limit after the last fault. An idle cluster needs far fewer steps in that time.
pub(super) const FINISH_STEPS_MAX: u64 = 400_000;
/// Minimum number of new entries between two hashes of a member.
const HASH_EVERY: u64 = 20;
/// Time after the last fault in which all members start again, in microseconds.
const RESTART_US: u64 = 10_000_000;
/// Minimum duration of client load after the last fault, in microseconds.
const SERVE_US: u64 = 3_000_000;

/// State of the phase after the last fault.
#[derive(Debug)]
pub(super) struct Finish {
    since: u64,
    /// First step of this phase.
    pub(super) first_step: u64,
    /// Clients that received a response in this phase.
    pub(super) served: BTreeSet<usize>,
    /// Whether a candidate won the election in this phase.
    pub(super) elected: bool,
    /// Whether clients have stopped sending requests.
    pub(super) quiet: bool,
    /// The last committed entry when too few voters were first found sound.
    pub(super) impaired_at: Option<u64>,
}

impl World {
    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.trace.add(self.now, None, What::Healed);
        self.finish = Some(Finish {
            since: self.now,
            first_step: self.steps,
            served: BTreeSet::new(),
            elected: false,
            quiet: false,
            impaired_at: None,
        });
        self.blocked.clear();
        for slot in 0..self.slots.len() {
            self.slots[slot].paused_until = 0;
            self.slots[slot].rate = 1000;
            self.slots[slot].sync_us = 1_000;
            let now = self.now;
            if let Some(node) = &mut self.slots[slot].node {
                node.clock.change(now, 1000, 0);
            }
            self.disk_well(slot);
            self.end_divergence(slot);
        }
    }

    /// Inspects all members. After the last fault, also checks whether the run can end.
    pub(super) fn inspect(&mut self) -> Result<Option<Outcome>, String> {
        self.queue.plan(self.now + INSPECT_US, Event::Inspect);
        self.start_added();
        self.tend_machines();
        self.restart_doubly_damaged();
        if self.scenario.forks {
            return self.advance_forks();
        }
        for slot in 0..self.slots.len() {
            if self.slots[slot].paused_until <= self.now && self.work_random.chance(0.5) {
                self.examine(slot, false)?;
            }
            if self.scenario.has(Fault::Upgrade) && self.slots[slot].paused_until <= self.now {
                self.with_node(slot, None, |world, node| world.supervise(slot, node))?;
            }
        }
        self.consider_end()
    }

    /// Compares a member's state with the committed history, and its hash with those of other members.
    ///
    /// A hash reads the complete history. It is therefore computed only after the history has grown by a
    /// quarter, and for the `last` inspection.
    fn examine(&mut self, slot: usize, last: bool) -> Result<(), String> {
        self.with_node(slot, None, |world, node| {
            world.check_state(node)?;
            if node.take_reports() || world.slots[slot].health.divergence.is_some() {
                return Ok(());
            }
            let (entries, (start, hashed)) = (world.ledger.last_index(), world.slots[slot].hashed);
            if !last && start == node.start && entries < hashed + HASH_EVERY + hashed / 4 {
                return Ok(());
            }
            world.slots[slot].hashed = (node.start, entries);
            if last {
                compacted(node)?;
            }
            // If the store has no live keys, the hash covers rows that compaction has not deleted yet. etcd
            // behaves the same.
            if node.applier().store().key_count() == 0 {
                return Ok(());
            }
            let hash = node.applier().store().hash_kv(0);
            let Some(hash) = node.survive(hash, Damage::Rows, "hashing")? else { return Ok(()) };
            Ok(world.ledger.check_hash(node.id, hash)?)
        })
    }

    fn consider_end(&mut self) -> Result<Option<Outcome>, String> {
        let Some(finish) = &self.finish else { return Ok(None) };
        let (passed, served) = (self.now - finish.since, finish.served.len());
        // After clients have stopped, a missing election is not an error: a `NOSPACE` alarm may have prevented it
        // until then.
        let leaderless = !finish.quiet && self.elects() && !finish.elected;
        // With `--auto-join`, a member that has not started again yet may know that the lost voters were replaced.
        let is_known = !self.scenario.auto_join || passed > RESTART_US;
        let lacks_quorum =
            self.quorum().is_some_and(|(voters, lost)| voters.len() - lost <= voters.len() / 2);
        if is_known && (lacks_quorum || self.has_lost_all_logs()) {
            return Ok(Some(Outcome::NoQuorum));
        }
        // A damaged leader's snapshots can reach all voters, as they would without the repair.
        let overlaps = self.scenario.overlaps || self.sick_slots().len() >= self.voter_slots().len().max(2);
        let is_impaired = overlaps && passed > RESTART_US && self.is_impaired();
        if is_impaired && let Some(outcome) = self.end_impaired()? {
            (0..self.slots.len()).try_for_each(|slot| self.examine(slot, false))?;
            return Ok(Some(outcome));
        }
        let unfinished = match self.scenario.clients - served {
            _ if is_impaired => Some("a majority runs, but its members cannot write".to_owned()),
            0 if leaderless => Some("nobody was elected, although there are candidates".to_owned()),
            0 if passed >= SERVE_US => {
                if let Some(finish) = &mut self.finish {
                    finish.quiet = true;
                }
                self.unfinished()
            }
            waiting => Some(format!("{waiting} clients were not answered")),
        };
        match unfinished {
            None => {
                (0..self.slots.len()).try_for_each(|slot| self.examine(slot, true))?;
                Ok(Some(Outcome::Passed))
            }
            Some(_) if passed > SETTLE_TIMEOUT_US && self.has_lagging_member() => Ok(Some(Outcome::NoQuorum)),
            Some(what) if passed > SETTLE_TIMEOUT_US => {
                let seconds = SETTLE_TIMEOUT_US / 1_000_000;
                Err(format!("{seconds} s after the last fault: {what}{}", self.describe_machines()))
            }
            Some(_) => Ok(None),
        }
    }

    /// Returns the first condition that the cluster has not reached yet.
    fn unfinished(&self) -> Option<String> {
        if !self.ops.is_empty() {
            return Some(format!("{} operations are under way", self.ops.len()));
        }
        if let Some(what) = self.unwhole().or_else(|| self.unsound()) {
            return Some(what);
        }
        let last = self.ledger.last_index();
        let Some(newest) = self.most_advanced() else { return Some("no member runs".to_owned()) };
        for member in newest.applier().cluster().members() {
            let slot = self.by_id.get(&member.id).map(|&slot| &self.slots[slot]);
            match slot.and_then(|slot| slot.node.as_ref()) {
                Some(node) if node.consensus.applied() == last => {}
                Some(node) => {
                    return Some(format!(
                        "member {:x} has applied {} of {last}",
                        member.id,
                        node.consensus.applied()
                    ));
                }
                None if slot.is_some_and(|slot| slot.state == State::Lost) => {}
                None => return Some(format!("member {:x} does not run", member.id)),
            }
        }
        let model = &self.ledger.model;
        if !model.leases.is_empty() {
            return Some(format!("leases {:x?} have not run out", model.leases.keys().collect::<Vec<_>>()));
        }
        if let Some(node) = self.nodes().find(|node| node.applier().store().is_compacting()) {
            return Some(format!("member {:x} is compacting", node.id));
        }
        let behind = |(n, watcher): (usize, &Watcher)| Some((n, watcher.behind(model)?));
        let behind = self.watchers.iter().enumerate().find_map(behind);
        behind.map(|(n, what)| format!("watcher {n} {what}"))
    }
}

/// Checks that every accepted compaction has finished, even if the member crashed in between.
fn compacted(node: &Node) -> Result<(), Trouble> {
    let store = node.applier().store();
    let finished = or_stop!(schema::finished_compaction(&store.read()), "reading how far compactions got");
    let (finished, accepted) = (finished.unwrap_or(-1), store.compact_revision());
    if finished == accepted {
        return Ok(());
    }
    let id = node.id;
    Err(Trouble::Broken(format!(
        "member {id:x} accepted a compaction at {accepted}, but finished {finished} only"
    )))
}
