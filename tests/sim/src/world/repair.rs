//! The repair of a database: slow downloads while the member votes, its departure, and the swap at its next start.
//!
//! The checks: a member leaves only if the others are a majority, it accepts no copy that contradicts its checked rows, and no
//! swap loses a vote or a committed entry.

use std::sync::Arc;

use stanchion_disk::{Disk, SimDisk};
use stanchion_replica::repair::{Part, Remedy};
use stanchion_replica::supervisor::{Duty, Outcome};
use stanchion_wal::{HardState, Options, Prepare, Wal, newest_snapshot};

use super::damage::journal;
use super::divergence::{Divergence, Kind};
use super::node::{Node, Trouble, layout};
use super::queue::{Event, Work};
use super::{Slot, World};
use crate::random::Random;
use crate::scenario::Fault;
use crate::trace::What;

/// Longest durations of a download, in microseconds. Members and links fail during the long ones.
const DOWNLOAD_US: [u64; 3] = [50_000, 1_000_000, 6_000_000];

/// A request for a database.
#[derive(Debug)]
pub(crate) struct Request {
    slot: usize,
    start: u64,
    url: String,
    /// The commit index that the donor's read barrier covers at least.
    committed: u64,
}

/// A database on its way.
#[derive(Debug)]
pub(crate) struct Download {
    /// The slot and the process of the donor.
    donor: (usize, u64),
    bytes: Vec<u8>,
    copy: Fetched,
}

/// The facts about a copy that its swap must keep.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetched {
    index: u64,
    /// The wrong part of the donor's data.
    wrong: Option<Kind>,
}

impl World {
    /// Begins the job `Fetch`.
    pub(super) fn request_database(&mut self, slot: usize, node: &Node, url: String) {
        let (request, takes) =
            (Request { slot, start: node.start, url, committed: node.commit_index }, self.delay());
        self.queue.plan(self.now + takes, Event::Donate(request));
    }

    /// Lets the donor answer a request.
    pub(super) fn donate(&mut self, Request { slot, start, url, committed }: Request) -> Result<(), String> {
        let mut work = Work::Ended(Duty::Fetch, Outcome::Failed("no database".to_owned()));
        let mut takes = self.delay();
        let mut random = Random::of(self.scenario.seed, "download", self.steps);
        let donor =
            self.slot_at(&url).filter(|it| self.answering(slot, *it).is_some() && !self.is_like_etcd(*it));
        if let Some(donor) = donor {
            self.with_node(donor, None, |world, node| {
                let knows_member = node.applier().cluster().member(world.slots[slot].id).is_some();
                if knows_member
                    && node.applier().applied().index >= committed
                    && node.supervisor.may_donate(node.applier().store().is_verified()).is_ok()
                    && let Some((snapshot, bytes)) = node.database()?
                {
                    let wrong = world.slots[donor].health.divergence.as_ref().map(|it| it.kind);
                    let copy = Fetched { index: snapshot.metadata.index, wrong };
                    work = Work::Downloaded(Box::new(Download { donor: (donor, node.start), bytes, copy }));
                    let longest = *random.pick(&DOWNLOAD_US);
                    takes += random.below(longest);
                    world.trace.add(world.now, Some(slot), What::Repair("begins a download"));
                }
                Ok(())
            })?;
        }
        let third = (0..self.slots.len())
            .filter(|it| *it != slot && Some(*it) != donor && self.slots[*it].node.is_some());
        let may_fail =
            matches!(work, Work::Downloaded(_)) && self.finish.is_none() && !self.scenario.wrong_value;
        if let Some(third) = third.min().filter(|_| may_fail && random.chance(0.3)) {
            self.begin_maintenance(third, &mut random);
        }
        self.queue.plan(self.now + takes, Event::Member(slot, start, work));
        Ok(())
    }

    /// Stores and checks a download, unless it has broken off.
    pub(super) fn end_download(
        &mut self,
        slot: usize,
        node: &mut Node,
        download: Download,
    ) -> Result<(), Trouble> {
        let Download { donor: (donor, start), bytes, copy } = download;
        if self.answering(slot, donor).is_none_or(|it| it.start != start) {
            return self.end_job(
                slot,
                node,
                Duty::Fetch,
                Outcome::Failed("the download broke off".to_owned()),
            );
        }
        self.threaten_power(slot, 0.1);
        let recipient = node.recipient.as_ref().expect("only runs with damage fetch");
        let store = node.applier().store();
        let outcome = match recipient.receive().and_then(|mut it| Ok(it.write(&bytes).map(|()| it)?)) {
            Ok(receiver) => recipient.check(receiver, bytes.len() as u64, store),
            Err(error) => Outcome::Failed(error.to_string()),
        };
        let health = &mut self.slots[slot].health;
        match &outcome {
            Outcome::Differs(part) if copy.wrong.is_none() && health.divergence.is_none() => {
                return Err(
                    format!("member {:x} finds a difference to a right copy in {part}", node.id).into()
                );
            }
            Outcome::Differs(_) => {
                self.trace.add(self.now, Some(slot), What::Repair("refuses a copy that differs"))
            }
            Outcome::Done
                if copy.wrong == Some(Kind::Value) && health.divergence.is_none() && store.is_verified() =>
            {
                return Err(
                    format!("member {:x} accepts a copy that contradicts its checked rows", node.id).into()
                );
            }
            Outcome::Done => health.copy = Some(copy),
            _ => {}
        }
        node.take_reports();
        self.end_job(slot, node, Duty::Fetch, outcome)
    }

    /// Cuts the power within the next changes of the disk with this probability, if the run has power cuts.
    fn threaten_power(&self, slot: usize, probability: f64) {
        let (disk, mut random) =
            (&self.slots[slot].disk, Random::of(self.scenario.seed, "fetch", self.steps));
        if self.faulty(Fault::PowerCut) && random.chance(probability) {
            disk.crash_at(disk.changes() + 1 + random.below(30));
        }
    }

    /// Checks that a majority of the other voters has run since the finding of a member that leaves for its repair. Those that
    /// have left for their own repair do not count, nor do those that have not answered its last probe.
    pub(super) fn check_departure(&self, slot: usize, node: &Node) -> Result<(), String> {
        let found_at = self.slots[slot].health.found_at.ok_or("a member leaves without a finding")?;
        let newest = self
            .most_advanced()
            .filter(|other| other.applier().applied().index > node.applier().applied().index);
        let cluster = newest.unwrap_or(node).applier().cluster();
        let has_run = |place: &Slot| {
            place.node.is_some() || place.health.last_step >= found_at && !place.health.has_left
        };
        let others = cluster
            .voters()
            .filter(|voter| {
                voter.id != node.id && !voter.peer_urls.iter().all(|url| node.silent.contains(url))
            })
            .filter_map(|voter| self.by_id.get(&voter.id));
        let running = others.filter(|other| has_run(&self.slots[**other])).count();
        match cluster.is_majority(running) {
            true => Ok(()),
            false => {
                Err(format!("member {:x} leaves for a repair, and the cluster loses its quorum", node.id))
            }
        }
    }

    /// Returns the copy and the hard state of a member that is about to swap its database.
    pub(super) fn before_swap(&self, slot: usize) -> Option<(Fetched, Option<HardState>)> {
        let Slot { disk, health, .. } = &self.slots[slot];
        let copy = health.copy.filter(|_| disk.exists(&layout().fetched()).unwrap_or(false))?;
        journal(disk).events().iter().find(|it| it.part == Part::Database && it.remedy.is_none())?;
        let state = hard_state(disk);
        self.threaten_power(slot, 0.5);
        Some((copy, state))
    }

    /// Checks the files after a start with the result of [`before_swap`](Self::before_swap).
    pub(super) fn check_swap(
        &mut self,
        slot: usize,
        (copy, before): (Fetched, Option<HardState>),
    ) -> Result<(), String> {
        let Slot { disk, health, .. } = &mut self.slots[slot];
        let last =
            journal(disk).events().iter().rfind(|it| it.part == Part::Database).and_then(|it| it.remedy);
        if last != Some(Remedy::Fetched) {
            return Ok(());
        }
        self.trace.add(self.now, Some(slot), What::Repair("fetched a database"));
        (health.has_bad_database, health.divergence) = (false, copy.wrong.and_then(Divergence::of));
        health.has_lost_checksums |= self.scenario.wrong_value;
        // Without a record, the log continues the copy only if it happens to have its last entry.
        let mark = fork(disk).and_then(|copy| newest_snapshot(&copy, &layout().wal).ok());
        if let Some(mark) = mark.filter(|mark| mark.index < copy.index) {
            return Err(format!(
                "a repair leaves a database at {} with a record at {}",
                copy.index, mark.index
            ));
        }
        match (before, hard_state(disk)) {
            // etcd cannot start with a database that is ahead of its log.
            (_, Some(after)) if after.commit < copy.index => {
                Err(format!("a repair leaves a database at {} with {after:?}", copy.index))
            }
            (Some(before), Some(after))
                if after.term < before.term || after.term == before.term && after.vote != before.vote =>
            {
                Err(format!("a repair has changed {before:?} to {after:?}"))
            }
            _ => Ok(()),
        }
    }
}

/// A copy of the disk without its locks, unless the power is off.
fn fork(disk: &SimDisk) -> Option<Arc<dyn Disk>> {
    Some(Arc::new(disk.fork(0).ok().filter(|_| !disk.is_crashed())?))
}

/// Reads term and vote from a copy of the log.
fn hard_state(disk: &SimDisk) -> Option<HardState> {
    let (copy, wal) = (fork(disk)?, layout().wal);
    let mark = newest_snapshot(&copy, &wal).ok()?;
    let log = Wal::open_at(copy, &wal, mark.id(), Options::default().prepare(Prepare::OnDemand)).ok()?;
    Some(log.read_all().ok()?.1.hard_state)
}
