//! Gray failures: a disk or link of one member is bad until the faults end. The members measure their latencies.
//!
//! Without other faults, a checker requires the reaction in time, and forbids it for all other members.

use std::time::Duration;

use stanchion_replica::supervisor::{DiskTimer, Latencies, LinkTimers};

use super::World;
use super::node::{Node, Trouble};
use super::queue::Work;
use crate::random::Random;
use crate::scenario::TICK_US;

/// Start of the failure, and the time in which the cluster must react, in microseconds.
const BEGIN_US: u64 = 6_000_000;
const REACTION_US: u64 = 5_000_000;
/// Duration of a slow sync, and of one way on a long link, in microseconds.
const SLOW_US: u64 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    SlowLog,
    HungLog,
    HungDatabase,
    /// The link to the member in the next slot.
    CutLink,
    Distant,
    AllSlow,
}

/// The failure of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    kind: Kind,
    slot: usize,
    since: u64,
    /// The term at its start.
    term: u64,
}

/// The measurements of a process.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    pub(super) log: DiskTimer,
    database: DiskTimer,
    database_hangs: bool,
    links: LinkTimers,
}

impl World {
    fn failure(&self) -> Option<Failure> {
        self.gray_failure.filter(|_| self.finish.is_none())
    }

    fn suffers(&self, slot: usize, kind: Kind) -> bool {
        self.failure().is_some_and(|it| it.kind == kind && (it.slot == slot || kind == Kind::AllSlow))
    }

    /// The additional time of a sync of the log, in microseconds.
    pub(super) fn slowness(&self, slot: usize) -> u64 {
        SLOW_US * u64::from(self.suffers(slot, Kind::SlowLog) || self.suffers(slot, Kind::AllSlow))
    }

    /// The additional time of a message, in microseconds.
    pub(super) fn distance(&self, from: usize, to: usize) -> u64 {
        SLOW_US * u64::from(self.suffers(from, Kind::Distant) || self.suffers(to, Kind::Distant))
    }

    /// Whether this work waits for a disk that hangs.
    pub(super) fn hangs(&self, slot: usize, node: &mut Node, work: &Work) -> bool {
        if !matches!(work, Work::Commit | Work::Truncate) {
            return matches!(work, Work::Sync) && self.suffers(slot, Kind::HungLog);
        }
        let (hangs, now) = (self.suffers(slot, Kind::HungDatabase), node.time(self.now));
        match (std::mem::replace(&mut node.timers.database_hangs, hangs), hangs) {
            (false, true) => node.timers.database.begin(now),
            (true, false) => node.timers.database.synced(now),
            _ => {}
        }
        hangs
    }

    pub(super) fn latencies(&self, node: &Node) -> Latencies {
        let (now, Timers { log, database, links, .. }) = (node.time(self.now), &node.timers);
        let links = links.latencies(now, Duration::from_micros(TICK_US), node.applier().cluster());
        Latencies { log: log.latency(now), database: database.latency(now), links, ..Latencies::default() }
    }

    /// Pings the peers, starts the failure at the leader or a follower, and checks the reaction.
    pub(super) fn tick_sickness(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        for other in (0..self.slots.len()).filter(|other| self.answering(slot, *other).is_some()) {
            let (now, trip) = (node.time(self.now), Duration::from_micros(2 * self.distance(slot, other)));
            node.timers.links.answered(now, self.slots[other].id, trip);
        }
        let leadership = node.consensus.leadership();
        if self.gray_failure.is_none()
            && self.finish.is_none()
            && self.now >= BEGIN_US
            && leadership.leader == node.id
        {
            use Kind::{AllSlow, CutLink, Distant, HungDatabase, HungLog, SlowLog};
            let mut random = Random::of(self.scenario.seed, "gray failure", 0);
            let kind = *random.pick(&[SlowLog, HungLog, HungDatabase, CutLink, Distant, AllSlow]);
            let slot = if random.chance(0.7) { slot } else { self.after(slot) };
            if kind == CutLink {
                self.blocked.extend([(slot, self.after(slot)), (self.after(slot), slot)]);
            }
            self.gray_failure = Some(Failure { kind, slot, since: self.now, term: leadership.term });
        }
        match self.failure().filter(|_| self.scenario.faults.is_empty()) {
            Some(failure) => self.check_reaction(slot, node, failure),
            None => Ok(()),
        }
    }

    fn after(&self, slot: usize) -> usize {
        (slot + 1) % self.slots.len()
    }

    fn check_reaction(&self, slot: usize, node: &Node, failure: Failure) -> Result<(), Trouble> {
        let (Failure { kind, since, term, .. }, leadership) = (failure, node.consensus.leadership());
        let diversion = node.supervisor.condition(&self.local(slot, node)).diversion;
        let is_hit = kind != Kind::AllSlow
            && (slot == failure.slot || kind == Kind::CutLink && slot == self.after(failure.slot));
        let is_due = is_hit && self.now >= since + REACTION_US;
        let has_bad_disk = matches!(kind, Kind::SlowLog | Kind::HungLog | Kind::HungDatabase);
        let hands_over = has_bad_disk || kind == Kind::Distant;
        let cannot_serve = has_bad_disk || kind == Kind::CutLink && leadership.leader == 0;
        let wrong = match () {
            () if diversion.is_some() && (!is_hit || kind == Kind::Distant) => "diverts its clients",
            () if leadership.term > term + u64::from(hands_over) => "has seen too many elections",
            () if is_due && hands_over && leadership.leader == node.id => "still leads",
            () if is_due && cannot_serve && diversion.is_none_or(|it| it.substitute.is_none()) => {
                "keeps its clients"
            }
            () => return Ok(()),
        };
        Err(Trouble::Broken(format!("member {:x} {wrong} during {failure:?}", node.id)))
    }
}
