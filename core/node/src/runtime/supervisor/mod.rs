//! The task that drives the supervisor of `stanchion_replica`. It passes observations on and executes actions. It decides
//! nothing.

mod download;
mod jobs;
mod scrubber;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_member::condition::Sickness;
use stanchion_member::refusal;
use stanchion_replica::boot::Booted;
use stanchion_replica::repair::{Recipient, Start};
use stanchion_replica::supervisor::{
    Action, Condition, Config, Duty, Exit, Finding, Local, Memory, Outcome, PeerReport, Phase, Supervisor,
};
use tokio::task::JoinSet;

use crate::inboxes::ToRaft;
use crate::peers::{Waits, probe};
use crate::runtime::config::RuntimeConfig;
use crate::runtime::fatal::caught;
use crate::runtime::requests::handle::Handle;
use crate::shared::{Fatal, Supervision, own_version};
pub(crate) use scrubber::Scrubber;

/// The remedy for an only voter that cannot use its database.
const WAYS_OUT: &str = "run `stanchion util recover --data-dir DIR`, with --from if there is an archive";

/// Creates the supervisor of a member that has opened its files. `finding` is the damage that the start has not repaired.
pub(crate) fn create(
    supervision: &Supervision,
    start: &Start,
    booted: &Booted,
    finding: Option<Finding>,
    config: &RuntimeConfig,
) {
    let memory = supervision.journal.change(|journal| Memory::of(journal, booted.begins_empty()));
    let is_alone = booted.committed_members().voters().map(|voter| voter.id).eq([booted.identity.member_id]);
    let alone_at = if is_alone { booted.start.hard_state.commit } else { 0 };
    let memory = Memory { has_disk_alarm: start.layout.disk_full.exists(), alone_at, ..memory };
    let config = Config {
        election_timeout: config.peers.election,
        request_timeout: config.request_timeout,
        scrub_interval: config.scrub_interval,
        repairs: config.repairs_per_day > 0,
        store_check: config.corruption.period,
        compaction_check: config.corruption.compaction_period,
        version_check: Some(Config::VERSION_CHECK),
        downgrade_check: config.downgrade_check,
        release: own_version(),
        holds_version: config.hold_cluster_version,
        retention: config.auto_compaction,
        quota: config.quota_bytes,
        freed_quota: config.quota_bytes.filter(|_| config.auto_free_space),
        max_request_bytes: config.max_request_bytes as u64,
        avoids_sick_members: config.peers.avoids_sick_members,
        membership: config.reconciler.as_ref().map(|reconciler| reconciler.settings.clone()),
        known_urls: supervision.journal.change(|journal| start.known_urls(booted, journal)),
    };
    supervision.begin(Supervisor::new(supervision.now(), booted.identity, config, memory));
    if let Some(finding) = finding {
        supervision.report_finding(finding);
    }
}

/// Runs the first tick, and starts the task. Dropping the result ends the task and its jobs.
pub(crate) fn start(member: Arc<Handle>, scrubber: Arc<Scrubber>, recipient: Arc<Recipient>) -> JoinSet<()> {
    let waits = Waits::new(member.shared.metrics.clone());
    let mut driver = Driver { member, scrubber, recipient, waits, running: JoinSet::new() };
    // The peer port needs the descriptor before it opens.
    driver.turn(None);
    let mut task = JoinSet::new();
    task.spawn(driver.run());
    task
}

/// The end of a job or of a probe.
enum Ended {
    Job(Duty, Outcome),
    Probe(String, Box<Option<PeerReport>>),
}

struct Driver {
    member: Arc<Handle>,
    scrubber: Arc<Scrubber>,
    recipient: Arc<Recipient>,
    waits: Waits,
    running: JoinSet<Ended>,
}

impl Driver {
    async fn run(mut self) {
        let shared = self.member.shared.clone();
        let (mut leadership, mut connections) =
            (shared.leader_changes.subscribe(), shared.active_peers.subscribe());
        let mut ended = None;
        while !shared.is_halted() {
            let turn = caught(|| {
                self.turn(ended.take());
                Ok(shared.supervision.with(|supervisor| supervisor.deadline()))
            });
            let pause = match turn {
                Ok(deadline) => deadline.map(|deadline| deadline.saturating_sub(shared.supervision.now())),
                Err(fatal) => return shared.fail(fatal),
            };
            tokio::select! {
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                () = shared.supervision.woken() => {}
                _ = leadership.changed() => {}
                _ = connections.changed() => {}
                Some(joined) = self.running.join_next() => match joined {
                    Ok(result) => ended = Some(result),
                    Err(error) if error.is_cancelled() => return,
                    Err(panic) => return shared.fail(Fatal::new("a thread has panicked", panic)),
                },
            }
        }
    }

    /// Passes the member's state and a result to the supervisor, executes its actions, and publishes the condition.
    fn turn(&mut self, ended: Option<Ended>) {
        let (supervision, local) = (self.member.shared.supervision.clone(), self.member.reports.local());
        let now = supervision.now();
        let (actions, condition) = supervision.with(|supervisor| {
            observe(supervisor, now, &local, ended);
            (
                std::iter::from_fn(|| supervisor.poll_action()).collect::<Vec<_>>(),
                supervisor.condition(&local),
            )
        });
        actions.into_iter().for_each(|action| self.execute(action));
        if *supervision.conditions.borrow() != condition {
            let has_left = supervision.conditions.borrow().phase == Phase::Leaving;
            assert!(
                !has_left || condition.phase == Phase::Leaving,
                "a member that leaves returns: {condition:?}"
            );
            self.end_waits(&condition);
            supervision.conditions.send_replace(condition);
        }
    }

    fn execute(&mut self, action: Action) {
        let (member, shared) = (self.member.clone(), &self.member.shared);
        match action {
            Action::Run(duty, job) => {
                let (scrubber, recipient) = (self.scrubber.clone(), self.recipient.clone());
                self.running.spawn(async move {
                    Ended::Job(duty, jobs::run(&member, scrubber, recipient, job).await)
                });
            }
            Action::Probe(url) => {
                let asker = member.peers.asker().within(member.config.request_timeout);
                self.running.spawn(async move {
                    let report = probe(&asker, &url).await;
                    Ended::Probe(url, Box::new(report))
                });
            }
            Action::TransferLeader(to) => member.proposer.send(ToRaft::TransferLeader(to)),
            Action::ProlongTransfer => member.proposer.send(ToRaft::ProlongTransfer),
            Action::Show(descriptor, waits) => {
                *shared.descriptor.lock() = Some(descriptor.to_json().into());
                self.waits.show(&waits);
            }
            Action::RememberDiskAlarm(is_raised) => member.disk.remember_alarm(is_raised),
            Action::Exit(Exit::Repair(part)) => _ = shared.supervision.repair.send_replace(Some(part)),
            Action::Exit(Exit::Removed) => _ = shared.removed.send_replace(true),
            Action::Exit(Exit::Forbidden(what)) => shared.fail(Fatal::new("the database is damaged", what)),
            Action::Exit(Exit::Failed(what)) => {
                shared.fail(Fatal::new("the database is damaged", format!("{what}; {WAYS_OUT}")))
            }
        }
    }

    /// Ends the watches and the proposals that can get no result in this condition. Their clients continue elsewhere.
    fn end_waits(&self, condition: &Condition) {
        if condition.refuses_keys() {
            match self.member.shared.supervision.with(|supervisor| supervisor.other_revision()) {
                Some(revision) => self.member.watch.cancel_streams(revision),
                None => self.member.watch.interrupt_streams(),
            }
        }
        // Forwarded writes would overtake the proposals that wait in the socket to the former leader.
        let forwards = |condition: &Condition| {
            condition.sickness == Some(Sickness::CutOff)
                && condition.diversion.is_some_and(|it| it.substitute.is_some())
        };
        if forwards(condition) && !forwards(&self.member.shared.supervision.conditions.borrow()) {
            self.member.peers.discard_proposals(0);
        }
        if self.member.shared.supervision.is_stalled() {
            self.member.shared.waiters.fail_before(Instant::now(), &refusal::TIMEOUT);
        }
    }
}

fn observe(supervisor: &mut Supervisor, now: Duration, local: &Local, ended: Option<Ended>) {
    match ended {
        None => supervisor.handle_tick(now, local),
        Some(Ended::Job(duty, outcome)) => supervisor.handle_outcome(now, local, duty, outcome),
        Some(Ended::Probe(url, report)) => supervisor.handle_report(now, local, &url, *report),
    }
}
