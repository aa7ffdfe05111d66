//! Rounds of `--auto-join` on the simulated network and disks, and the checks of their decisions.
//!
//! Each answer of a round is taken at a time of its own, and faults can happen between any two phases.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stanchion_replica::boot::{BootError, Bootstrap};
use stanchion_replica::membership::auto::{
    Answer, Descriptor, NEWCOMER_PAUSE, Newcomer, Next, Wait, bootstrap_of_log, delete_agreements,
};
use stanchion_replica::membership::{Change, Cluster};
use stanchion_replica::supervisor::{self, Duty};

use super::machines::{Machine, list};
use super::node::{LEAST_TTL, Node, Trouble, layout};
use super::queue::Event;
use super::{Outcome, State, World, url};
use crate::check::Ledger;
use crate::scenario::Fault;
use crate::trace::What;

/// Time limit of a request for a descriptor, in microseconds.
const LIMIT_US: u64 = 1_000_000;

/// Part of a round.
#[derive(Debug)]
pub(crate) enum Phase {
    /// A process without a log sends its requests for descriptors. The supervisor begins the rounds of a member.
    Begin,
    /// The request to this URL arrives.
    Arrive(String),
    /// All answers have returned, or the time is up.
    Decide,
}

/// The process of a machine, as far as `--auto-join` concerns it.
#[derive(Debug, Default)]
pub(super) struct Process {
    /// Its decisions while it has no log.
    newcomer: Option<Newcomer>,
    descriptor: Option<Descriptor>,
    pub(super) waits: Vec<Wait>,
    /// Number of the round. Events of other rounds are ignored.
    round: u64,
    /// Size of the list in this round.
    size: usize,
    /// The membership that a member has had at the beginning of this round.
    cluster: Cluster,
    answers: Vec<(String, Answer)>,
}

impl World {
    /// Prepares a start. Returns whether the member starts now. Otherwise the machine is off, or waits without a log.
    pub(super) fn prepare_start(&mut self, slot: usize) -> Result<bool, String> {
        let Some(n) = self.machine_of(slot) else { return Ok(true) };
        if self.machines.all[n].is_off || std::mem::take(&mut self.machines.all[n].life.is_admitted) {
            return Ok(!self.machines.all[n].is_off);
        }
        let (disk, random) = (self.slots[slot].disk.clone(), self.work_random.number());
        let mut prepare = || -> Result<bool, BootError> {
            if let Some(bootstrap) = bootstrap_of_log(&disk, &layout())? {
                self.slots[slot].bootstrap = bootstrap;
                return Ok(true);
            }
            let newcomer = Newcomer::open(Arc::new(disk.clone()), layout(), self.settings_of(n), random)?;
            let list = list(self.machines.all[n].size);
            self.machines.all[n].life.claims = newcomer.ids(&list);
            self.slots[slot].state = State::Up;
            let (descriptor, newcomer) = (Some(newcomer.descriptor(&list)), Some(newcomer));
            self.machines.all[n].life.process = Some(Process { newcomer, descriptor, ..Process::default() });
            self.plan_newcomer(n, Duration::ZERO);
            Ok(false)
        };
        prepare().or_else(|error| self.stopped(slot, &error.to_string(), true).map(|()| false))
    }

    /// Finishes the start of a member. Returns `false` if it has stopped.
    pub(super) fn finish_start(&mut self, slot: usize, node: &Node) -> Result<bool, String> {
        let Some(n) = self.machine_of(slot) else { return Ok(true) };
        if let Err(error) = delete_agreements(&self.slots[slot].disk, &layout()) {
            return self.stopped(slot, &error.to_string(), true).map(|()| false);
        }
        if *self.by_id.entry(node.id).or_insert(slot) != slot {
            return Err(format!("m{n} takes the id {:x}, whose log is lost", node.id));
        }
        self.slots[slot].id = node.id;
        self.machines.all[n].life.has_run = true;
        self.machines.all[n].life.process = Some(Process::default());
        Ok(true)
    }

    /// Gives the process of machine `n` a new round. Returns its number.
    fn next_round(&mut self, n: usize) -> u64 {
        self.machines.rounds += 1;
        if let Some(process) = &mut self.machines.all[n].life.process {
            process.round = self.machines.rounds;
        }
        self.machines.rounds
    }

    fn plan_newcomer(&mut self, n: usize, pause: Duration) {
        let begin = Event::Round(self.machines.all[n].slot, self.next_round(n), Phase::Begin);
        self.queue.plan(self.now + pause.as_micros() as u64, begin);
    }

    fn process_of(&mut self, slot: usize) -> Option<&mut Process> {
        let n = self.machine_of(slot)?;
        self.machines.all[n].life.process.as_mut()
    }

    /// Takes the descriptor and the waits of a member.
    pub(super) fn show(&mut self, slot: usize, descriptor: Descriptor, waits: Vec<Wait>) {
        let process = self.process_of(slot).expect("a member with a descriptor has a machine");
        (process.descriptor, process.waits) = (Some(descriptor), waits);
    }

    /// Sends the requests for descriptors that the supervisor of a member has ordered.
    pub(super) fn ask_for_member(&mut self, slot: usize, node: &Node, urls: BTreeSet<String>) {
        let n = self.machine_of(slot).expect("a member with a descriptor has a machine");
        self.next_round(n);
        self.process_of(slot).expect("it runs").cluster = node.applier().cluster().clone();
        self.ask_descriptors(n, urls);
    }

    /// Runs one phase of a round.
    pub(super) fn round(&mut self, slot: usize, round: u64, phase: Phase) -> Result<Option<Outcome>, String> {
        let is_due =
            self.slots[slot].state == State::Up && self.process_of(slot).is_some_and(|it| it.round == round);
        let Some(n) = self.machine_of(slot).filter(|_| is_due) else { return Ok(None) };
        match phase {
            Phase::Begin => {
                let list = list(self.machines.all[n].size);
                let urls =
                    self.process_of(slot).and_then(|process| Some(process.newcomer.as_ref()?.urls(&list)));
                self.ask_descriptors(n, urls.expect("only a process without a log begins so"));
            }
            Phase::Arrive(url) => {
                let answer = self.answer_at(slot, &url);
                if matches!(answer, Answer::Descriptor(_)) && self.slots[slot].node.is_some() {
                    self.call(n, self.slot_at(&url).expect("it has answered"));
                }
                self.process_of(slot).expect("its round is due").answers.push((url, answer));
            }
            Phase::Decide => return self.decide(n),
        }
        Ok(None)
    }

    fn ask_descriptors(&mut self, n: usize, urls: BTreeSet<String>) {
        let Machine { slot, size, .. } = self.machines.all[n];
        let process = self.process_of(slot).expect("it runs");
        process.size = size;
        let (round, mut longest) = (process.round, 0);
        for url in urls {
            let (there, back) = (self.delay(), self.delay());
            let is_lost = self.faulty(Fault::Loss) && self.network_random.chance(self.scenario.loss);
            let takes = if is_lost { LIMIT_US } else { LIMIT_US.min(there + back) };
            if takes < LIMIT_US {
                self.queue.plan(self.now + there, Event::Round(slot, round, Phase::Arrive(url)));
            }
            longest = longest.max(takes);
        }
        self.queue.plan(self.now + longest, Event::Round(slot, round, Phase::Decide));
    }

    fn answer_at(&self, asking: usize, at: &str) -> Answer {
        let machine = self.slot_at(at).and_then(|slot| self.machine_of(slot)).map(|n| &self.machines.all[n]);
        let answer = machine.and_then(|Machine { slot, life, .. }| {
            let place = &self.slots[*slot];
            let is_cut = self.is_cut(asking, *slot) || self.is_cut(*slot, asking);
            if place.state != State::Up || place.paused_until > self.now || is_cut {
                return None;
            }
            let descriptor = Answer::Descriptor(Box::new(life.process.as_ref()?.descriptor.clone()?));
            Some(if place.node.is_some() && self.is_like_etcd(*slot) { Answer::Plain } else { descriptor })
        });
        answer.unwrap_or_else(|| Answer::Silent("no connection".to_owned()))
    }

    fn decide(&mut self, n: usize) -> Result<Option<Outcome>, String> {
        let slot = self.machines.all[n].slot;
        self.callers_of(n).into_iter().for_each(|caller| self.call(caller, slot));
        let life = &mut self.machines.all[n].life;
        let process = life.process.as_mut().expect("its round is due");
        let (size, answers) = (process.size, std::mem::take(&mut process.answers).into_iter().collect());
        let Some(newcomer) = &mut process.newcomer else {
            self.with_node(slot, None, |world, node| {
                world.end_job(slot, node, Duty::Membership, supervisor::Outcome::Descriptors(answers))
            })?;
            return Ok(None);
        };
        let list = list(size);
        let next = newcomer.decide(&list, &answers, None);
        let claims = newcomer.ids(&list);
        life.waived.extend(life.claims.iter().filter(|id| !claims.contains(id)));
        (process.descriptor, life.claims) = (Some(newcomer.descriptor(&list)), claims);
        let bootstrap = match next {
            Ok(Next::Wait(waits)) => {
                process.waits = waits;
                self.plan_newcomer(n, NEWCOMER_PAUSE);
                return Ok(None);
            }
            Ok(Next::Open(_)) => unreachable!("a disk changes only between two starts"),
            Ok(Next::Found(founding)) => Ok(Bootstrap::New(founding)),
            Ok(Next::Join { identity, .. }) => Ok(Bootstrap::Join(identity)),
            Err(error) => Err(error),
        };
        life.process = None;
        match bootstrap {
            Ok(bootstrap) => self.admit(n, size, bootstrap),
            Err(error) => self.stopped(slot, &error.to_string(), true).map(|()| None),
        }
    }

    /// Passes a request of the member on machine `caller` to the process in `slot`.
    fn call(&mut self, caller: usize, slot: usize) {
        if let Some(newcomer) = self.process_of(slot).and_then(|process| process.newcomer.as_mut()) {
            newcomer.handle_call(vec![url(caller as u64)]);
        }
    }

    /// Returns the machines that call the peer port of machine `n`, because they know a member at this URL.
    fn callers_of(&self, n: usize) -> Vec<usize> {
        let calls = |caller: &usize| {
            let slot = self.machines.all[*caller].slot;
            let mut members =
                self.slots[slot].node.iter().flat_map(|node| node.applier().cluster().members());
            !self.is_cut(slot, self.machines.all[n].slot) && members.any(|it| it.peer_urls == [url(n as u64)])
        };
        (0..self.machines.all.len()).filter(calls).collect()
    }

    /// Starts a member with a new log.
    fn admit(&mut self, n: usize, size: usize, bootstrap: Bootstrap) -> Result<Option<Outcome>, String> {
        let slot = self.machines.all[n].slot;
        let (what, identity) = match &bootstrap {
            Bootstrap::New(founding) => ("founds", founding.identity().map_err(|error| error.to_string())?),
            Bootstrap::Join(identity) => ("joins", *identity),
        };
        self.trace.add(self.now, Some(slot), What::Decided(what, identity.member_id));
        if std::mem::replace(&mut self.cluster_id, identity.cluster_id) != identity.cluster_id
            && !self.scenario.forks
        {
            let all = &self.machines.all;
            let survivor = all.iter().position(|machine| machine.life.has_run);
            // The first machine is in every list, so it knows every agreement unless it has lost its disk.
            if let Some(other) = survivor.filter(|other| *other < size || !all[0].has_lost_log) {
                return Err(format!(
                    "m{n} {what} a second cluster, although m{other} has the log of the first"
                ));
            }
            if survivor.is_some() || self.elections.newest_term() > 0 {
                return Ok(Some(Outcome::NoQuorum));
            }
            // The first founders have lost their disks before they had a leader.
            self.ledger = Ledger::new(LEAST_TTL);
        }
        self.copy_empty_disk(n);
        let life = &mut self.machines.all[n].life;
        (life.is_admitted, self.slots[slot].state, self.slots[slot].bootstrap) =
            (true, State::Down, bootstrap);
        self.start(slot).map(|()| None)
    }

    /// Checks and proposes a change that the supervisor of a member has decided.
    pub(super) fn change_members(
        &mut self,
        slot: usize,
        node: &mut Node,
        change: &Change,
        reason: &'static str,
    ) -> Result<(), Trouble> {
        if self.is_like_etcd(slot) {
            return Ok(());
        }
        self.trace.add(self.now, Some(slot), What::Decided(reason, change.id()));
        let process = self.process_of(slot).expect("it runs");
        let (size, cluster) = (process.size, process.cluster.clone());
        if !self.scenario.forks {
            self.check_change(size, &cluster, change)?;
        }
        node.consensus.propose_change(change.to_raft(self.number()));
        self.hand_out(slot, node)
    }

    /// Checks a change against the true state of the machines. `size` is that of the list which has caused it.
    fn check_change(&self, size: usize, cluster: &Cluster, change: &Change) -> Result<(), String> {
        let (all, id) = (&self.machines.all, change.id());
        let is_alive = |machine: &Machine| match machine.life.has_run {
            true => self.slots[machine.slot].id == id && !self.is_gone(id),
            false => machine.life.claims.contains(&id) && !machine.life.waived.contains(&id),
        };
        let Some(n) = all.iter().position(is_alive) else { return Ok(()) };
        let has_had_list = |machine: &&Machine| machine.sizes.contains(&size);
        let voters = cluster.voters().count();
        let votes = cluster.voters().any(|voter| voter.id == id);
        // A learner may lose its place to a listed machine that waits.
        let is_awaited = (0..size).any(|n| cluster.members().all(|it| it.peer_urls != [url(n as u64)]));
        let wrong = match change {
            Change::Remove(_) if n < size && all[n].life.has_returned => return Ok(()),
            Change::Remove(_) if n < size && !votes && is_awaited => return Ok(()),
            Change::Remove(_) if n < size => "removed, although it is listed and has its disk",
            Change::Remove(_) if votes && all.iter().take(size).filter(has_had_list).count() < size => {
                "removed, although a remaining member has never had the shorter list"
            }
            Change::Remove(_) if all.iter().filter(has_had_list).count() <= voters / 2 => {
                "removed, although no majority has ever had the shorter list"
            }
            Change::Promote(_) if all[n].life.current_rounds < 3 => "promoted before it has been current",
            _ => return Ok(()),
        };
        Err(format!("m{n} is {wrong}"))
    }
}
