//! Rounds of `--auto-join` on the simulated network and disks, and the checks of their decisions.
//!
//! Each answer of a round is taken at a time of its own, and faults can happen between any two phases.

use std::sync::Arc;
use std::time::Duration;

use stanchion_replica::boot::{BootError, Bootstrap, Identity};
use stanchion_replica::membership::Change;
use stanchion_replica::membership::auto::{
    Answer, Card, NEWCOMER_PAUSE, Newcomer, Next, STEWARD_PAUSE, Step, Steward, View, Wait,
    unfinished_founding, void_ticket,
};

use super::machines::{Machine, NO_BOOTSTRAP, list};
use super::node::{LEAST_TTL, Node, layout};
use super::queue::Event;
use super::{Outcome, State, World, url};
use crate::check::Ledger;
use crate::scenario::Fault;
use crate::trace::What;

/// Time limit of a barrier and of a request for a card, in microseconds.
const LIMIT_US: u64 = 1_000_000;
/// Added to the number of a round, it gives the number of its barrier. No operation of a client has such a number.
const BARRIER: u64 = 1 << 62;

/// Part of a round.
#[derive(Debug)]
pub(crate) enum Phase {
    /// A member begins its barrier.
    Begin,
    /// The requests for cards leave. The flag says whether the barrier has succeeded.
    Ask(bool),
    /// The request to this URL arrives.
    Arrive(String),
    /// All answers have returned, or the time is up.
    Decide,
}

/// The process of a machine, as far as `--auto-join` concerns it.
#[derive(Debug)]
pub(super) struct Process {
    role: Role,
    card: Card,
    /// Number of the round. Events of other rounds are ignored.
    round: u64,
    has_asked: bool,
    /// Size of the list in this round.
    size: usize,
    answers: Vec<(String, Answer)>,
}

#[derive(Debug)]
enum Role {
    Newcomer(Newcomer, Vec<Wait>),
    Steward(Steward, View),
}

impl Process {
    pub(super) fn waits(&self) -> &[Wait] {
        match &self.role {
            Role::Newcomer(_, waits) => waits,
            Role::Steward(steward, _) => steward.waits(),
        }
    }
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
            if stanchion_wal::exists(&disk, &layout().wal)? {
                let founding = unfinished_founding(&disk, &layout())?;
                self.slots[slot].bootstrap = founding.map_or(NO_BOOTSTRAP, Bootstrap::New);
                return Ok(true);
            }
            let newcomer = Newcomer::open(Arc::new(disk.clone()), layout(), self.settings_of(n), random)?;
            let list = list(self.machines.all[n].size);
            self.machines.all[n].life.claims = newcomer.ids(&list);
            self.slots[slot].state = State::Up;
            self.run_process(n, newcomer.card(&list), Role::Newcomer(newcomer, Vec::new()));
            Ok(false)
        };
        prepare().or_else(|error| self.stopped(slot, &error.to_string(), true).map(|()| false))
    }

    /// Finishes the start of a member. Returns `false` if it has stopped.
    pub(super) fn finish_start(&mut self, slot: usize, node: &Node) -> Result<bool, String> {
        let Some(n) = self.machine_of(slot) else { return Ok(true) };
        if let Err(error) = void_ticket(&self.slots[slot].disk, &layout()) {
            return self.stopped(slot, &error.to_string(), true).map(|()| false);
        }
        if *self.by_id.entry(node.id).or_insert(slot) != slot {
            return Err(format!("m{n} takes the id {:x}, whose log is lost", node.id));
        }
        self.slots[slot].id = node.id;
        self.machines.all[n].life.has_run = true;
        let (steward, view) = (Steward::new(self.settings_of(n)), self.view(slot, node, false));
        let card = steward.card(&view, Some(&list(self.machines.all[n].size)));
        self.run_process(n, card, Role::Steward(steward, view));
        Ok(true)
    }

    fn run_process(&mut self, n: usize, card: Card, role: Role) {
        let process = Process { role, card, round: 0, has_asked: false, size: 0, answers: Vec::new() };
        self.machines.all[n].life.process = Some(process);
        self.next_round(n, Duration::ZERO);
    }

    fn next_round(&mut self, n: usize, pause: Duration) {
        self.machines.rounds += 1;
        let (round, machine) = (self.machines.rounds, &mut self.machines.all[n]);
        let Some(process) = &mut machine.life.process else { return };
        (process.round, process.has_asked) = (round, false);
        self.queue.plan(self.now + pause.as_micros() as u64, Event::Round(machine.slot, round, Phase::Begin));
    }

    fn view(&self, slot: usize, node: &Node, is_current: bool) -> View {
        let is_connected =
            |other: &usize| *other != slot && self.slots[*other].node.is_some() && !self.is_cut(*other, slot);
        View {
            identity: Identity { member_id: node.id, cluster_id: self.cluster_id },
            cluster: node.applier().cluster().clone(),
            leadership: node.consensus.leadership(),
            is_current,
            connected: (0..self.slots.len()).filter(is_connected).map(|other| self.slots[other].id).collect(),
        }
    }

    /// Takes a confirmed read. Returns whether it is the barrier of a round.
    pub(super) fn passes_barrier(&mut self, slot: usize, read: u64) -> bool {
        let Some(round) = read.checked_sub(BARRIER) else { return false };
        self.queue.plan(self.now, Event::Round(slot, round, Phase::Ask(true)));
        true
    }

    /// Runs one phase of a round.
    pub(super) fn round(&mut self, slot: usize, round: u64, phase: Phase) -> Result<Option<Outcome>, String> {
        let Some(n) = self.machine_of(slot).filter(|_| self.slots[slot].state == State::Up) else {
            return Ok(None);
        };
        let is_due = |process: &mut Process| process.round == round;
        let Some(mut process) = self.machines.all[n].life.process.take_if(is_due) else { return Ok(None) };
        match (phase, &process.role) {
            (Phase::Decide, _) => return self.decide(n, process),
            (Phase::Begin, Role::Steward(..)) => {
                self.queue.plan(self.now + LIMIT_US, Event::Round(slot, round, Phase::Ask(false)));
                self.with_node(slot, None, |world, node| {
                    node.consensus.read(BARRIER + round);
                    world.hand_out(slot, node)
                })?;
            }
            (Phase::Begin, Role::Newcomer(..)) => self.ask_cards(n, &mut process, false),
            (Phase::Ask(_), _) if process.has_asked => {}
            (Phase::Ask(is_current), _) => self.ask_cards(n, &mut process, is_current),
            (Phase::Arrive(url), _) => process.answers.push((url.clone(), self.answer_at(slot, &url))),
        }
        self.machines.all[n].life.process = Some(process);
        Ok(None)
    }

    fn ask_cards(&mut self, n: usize, process: &mut Process, is_current: bool) {
        let Machine { slot, size, .. } = self.machines.all[n];
        (process.has_asked, process.size) = (true, size);
        let urls = match (&mut process.role, &self.slots[slot].node) {
            (Role::Newcomer(newcomer, _), _) => newcomer.urls(&list(size)),
            (Role::Steward(steward, view), Some(node)) => {
                *view = self.view(slot, node, is_current);
                steward.urls(view, Some(&list(size)))
            }
            (Role::Steward(..), None) => return,
        };
        self.machines.all[n].life.current_rounds += u64::from(is_current);
        let mut longest = 0;
        for url in urls {
            let (there, back) = (self.delay(), self.delay());
            let is_lost = self.faulty(Fault::Loss) && self.network_random.chance(self.scenario.loss);
            let takes = if is_lost { LIMIT_US } else { LIMIT_US.min(there + back) };
            if takes < LIMIT_US {
                self.queue.plan(self.now + there, Event::Round(slot, process.round, Phase::Arrive(url)));
            }
            longest = longest.max(takes);
        }
        self.queue.plan(self.now + longest, Event::Round(slot, process.round, Phase::Decide));
    }

    fn answer_at(&self, asking: usize, at: &str) -> Answer {
        let machine = self.machines.all.iter().enumerate().find(|(n, _)| url(*n as u64) == at);
        let answer = machine.and_then(|(_, Machine { slot, life, .. })| {
            let place = &self.slots[*slot];
            let is_cut = self.is_cut(asking, *slot) || self.is_cut(*slot, asking);
            if place.state != State::Up || place.paused_until > self.now || is_cut {
                return None;
            }
            let card = Answer::Card(Box::new(life.process.as_ref()?.card.clone()));
            Some(if place.node.is_some() && self.is_like_etcd(*slot) { Answer::Plain } else { card })
        });
        answer.unwrap_or_else(|| Answer::Silent("no connection".to_owned()))
    }

    fn decide(&mut self, n: usize, mut process: Process) -> Result<Option<Outcome>, String> {
        let (slot, size) = (self.machines.all[n].slot, process.size);
        let (list, answers) = (list(size), std::mem::take(&mut process.answers).into_iter().collect());
        let mut pause = NEWCOMER_PAUSE;
        match &mut process.role {
            Role::Newcomer(newcomer, waits) => {
                let next = newcomer.decide(&list, &answers, self.caller_of(n));
                process.card = newcomer.card(&list);
                self.machines.all[n].life.claims = newcomer.ids(&list);
                match next {
                    Ok(Next::Wait(new)) => *waits = new,
                    Ok(Next::Found(founding)) => return self.admit(n, size, Bootstrap::New(founding)),
                    Ok(Next::Join { identity, .. }) => return self.admit(n, size, Bootstrap::Join(identity)),
                    Err(error) => return self.stopped(slot, &error.to_string(), true).map(|()| None),
                }
            }
            Role::Steward(steward, view) => {
                let now = self.slots[slot].node.as_ref().map_or(0, |node| node.clock.at(self.now));
                let step = steward.decide(Duration::from_micros(now), view, Some(&list), &answers);
                process.card = steward.card(view, Some(&list));
                pause = STEWARD_PAUSE;
                if let Some(step) = step.filter(|_| !self.is_like_etcd(slot)) {
                    self.take_step(slot, size, view, step)?;
                    pause = Duration::from_micros(self.work_random.below(100_000));
                }
            }
        }
        self.machines.all[n].life.process = Some(process);
        self.next_round(n, pause);
        Ok(None)
    }

    /// Returns a running member that reaches the peer port of a machine, because it knows a member at this URL.
    fn caller_of(&self, n: usize) -> Option<String> {
        let calls = |slot: &usize| {
            let mut members =
                self.slots[*slot].node.iter().flat_map(|node| node.applier().cluster().members());
            !self.is_cut(*slot, self.machines.all[n].slot)
                && members.any(|it| it.peer_urls == [url(n as u64)])
        };
        (0..self.slots.len()).find(calls).map(|slot| format!("member {:x} calls it", self.slots[slot].id))
    }

    /// Starts a member with a new log.
    fn admit(&mut self, n: usize, size: usize, bootstrap: Bootstrap) -> Result<Option<Outcome>, String> {
        let slot = self.machines.all[n].slot;
        let (what, identity) = match &bootstrap {
            Bootstrap::New(founding) => ("founds", founding.identity().map_err(|error| error.to_string())?),
            Bootstrap::Join(identity) => ("joins", *identity),
        };
        self.trace.add(self.now, Some(slot), What::Decided(what, identity.member_id));
        if std::mem::replace(&mut self.cluster_id, identity.cluster_id) != identity.cluster_id {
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
        let life = &mut self.machines.all[n].life;
        (life.is_admitted, self.slots[slot].state, self.slots[slot].bootstrap) =
            (true, State::Down, bootstrap);
        self.start(slot).map(|()| None)
    }

    fn take_step(&mut self, slot: usize, size: usize, view: &View, step: Step) -> Result<(), String> {
        match step {
            Step::Leave => {
                self.trace.add(self.now, Some(slot), What::Removed);
                (self.slots[slot].state, self.slots[slot].node) = (State::Removed, None);
                Ok(())
            }
            Step::Transfer { to, reason } => {
                self.trace.add(self.now, Some(slot), What::Decided(reason, to));
                self.with_node(slot, None, |world, node| {
                    world.transfer(node, to)?;
                    world.hand_out(slot, node)
                })
            }
            Step::Change { change, reason, .. } => {
                self.trace.add(self.now, Some(slot), What::Decided(reason, change.id()));
                self.check_change(size, view, &change)?;
                self.propose_change(slot, change.to_raft(0))
            }
        }
    }

    /// Checks a change against the true state of the machines. `size` is that of the list which has caused it.
    fn check_change(&self, size: usize, view: &View, change: &Change) -> Result<(), String> {
        let (all, id) = (&self.machines.all, change.id());
        let is_alive = |machine: &Machine| match machine.life.has_run {
            true => self.slots[machine.slot].id == id && !self.is_gone(id),
            false => machine.life.claims.contains(&id),
        };
        let Some(n) = all.iter().position(is_alive) else { return Ok(()) };
        let has_had_list = |machine: &&Machine| machine.sizes.contains(&size);
        let voters = view.cluster.voters().count();
        let votes = view.cluster.voters().any(|voter| voter.id == id);
        let wrong = match change {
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
