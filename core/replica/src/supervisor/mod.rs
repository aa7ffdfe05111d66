#![doc = include_str!("README.md")]

mod comparison;
mod config;
mod damage;
mod duty;
mod fetch;
mod health;
mod interface;
mod laggards;
mod leader_checks;
mod leadership;
mod membership;
mod new_id;
mod peers;
mod quorum;
mod returns;
mod short_log;
mod space;
mod survey;
#[cfg(test)]
mod tests;
mod timers;
mod verdict;
mod versions;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use stanchion_condition::{Condition, Damage, Disk, Diversion, Phase, Sickness};

pub use crate::disk_clock::{DiskLatency, DiskTimer};
pub use config::{Config, Memory};
pub use damage::Finding;
pub use health::{Latencies, LinkTimers};
pub use interface::{Action, Database, Exit, Job, Local, Outcome};
pub use laggards::SnapshotPlan;
pub use leadership::ranking::is_unfit_to_lead;
pub use new_id::NewIdWait;
pub use peers::{PeerReport, PeerStatus};
pub use timers::Duty;
pub use verdict::PeerState;

use crate::boot::Identity;
use duty::{Context, Next, Stage, State, Task};
use leadership::ranking::Ranking;
use peers::Peers;
use timers::Timers;

/// Decides the upkeep of a running member. See the [module](self).
///
/// The `handle_*` methods take observations, with the time since any fixed moment. After each of them, the driver takes all
/// actions from [`poll_action`](Self::poll_action), and then waits at most until [`deadline`](Self::deadline).
#[derive(Debug)]
pub struct Supervisor {
    config: Config,
    timers: Timers,
    state: State,
    tasks: Tasks,
    actions: VecDeque<Action>,
}

/// The private state of each duty. Those with a field of their own also take inputs between their steps.
#[derive(Debug)]
struct Tasks {
    health: health::Health,
    membership: membership::Rounds,
    comparison: comparison::Comparison,
    versions: versions::Versions,
    others: BTreeMap<Duty, Box<dyn Task>>,
}

impl Tasks {
    fn new(config: &Config, memory: Memory) -> Tasks {
        Tasks {
            health: health::Health::default(),
            membership: membership::Rounds::new(config.membership.clone().unwrap_or_default()),
            comparison: comparison::Comparison::new(memory),
            versions: versions::Versions::default(),
            others: BTreeMap::from([
                (Duty::Survey, Box::new(survey::Survey) as Box<dyn Task>),
                (Duty::Repair, Box::<damage::Repair>::default()),
                (Duty::Fetch, Box::<fetch::Fetch>::default()),
                (Duty::Scrub, Box::new(damage::Scrub)),
                (Duty::DiskAlarm, Box::<space::DiskAlarmTask>::default()),
                (Duty::Quorum, Box::<quorum::QuorumLog>::default()),
                (Duty::Downgrade, Box::new(versions::Downgrade)),
                (Duty::StoreCheck, Box::<leader_checks::StoreCheck>::default()),
                (Duty::CompactionCheck, Box::<leader_checks::CompactionCheck>::default()),
                (Duty::Compaction, Box::new(space::Compaction::new(config.retention))),
                (Duty::Quota, Box::new(space::Quota::new(config))),
                (Duty::Shrink, Box::new(space::Shrink)),
            ]),
        }
    }

    fn of(&mut self, duty: Duty) -> &mut dyn Task {
        match duty {
            Duty::Health => &mut self.health,
            Duty::Membership => &mut self.membership,
            Duty::Comparison => &mut self.comparison,
            Duty::Versions => &mut self.versions,
            _ => &mut **self.others.get_mut(&duty).expect("each duty has a task"),
        }
    }
}

impl Supervisor {
    /// Creates the supervisor of a member that has opened its files. Its first deadline is `now`.
    #[must_use]
    pub fn new(now: Duration, identity: Identity, config: Config, memory: Memory) -> Supervisor {
        let (tasks, peers) =
            (Tasks::new(&config, memory), Peers::new(Some(identity), config.election_timeout));
        let mut state = State { identity, peers, alone_at: memory.alone_at, ..State::default() };
        (state.is_disputed, state.disk_alarm.is_raised) = (memory.was_disputed, memory.has_disk_alarm);
        let mut timers = Timers::default();
        timers.start(now, Stage::Opened, &config);
        if memory.had_damage && config.scrub_interval.is_some() {
            (state.expects_damage, state.laggards.keeps_log) = (true, true);
            timers.advance(Duty::Scrub, now);
        }
        Supervisor { config, timers, state, tasks, actions: VecDeque::new() }
    }

    /// Runs the duties that are due. Call it at the deadline, and when the leadership, the connections, the members, the
    /// alarms, the disk or the database of `local` have changed.
    pub fn handle_tick(&mut self, now: Duration, local: &Local) {
        self.state.peers.update_connections(&local.cluster, &local.connected);
        self.actions.extend(self.tasks.membership.end_founding(local));
        if self.tasks.versions.is_outdated(local) {
            self.timers.advance(Duty::Versions, now);
        }
        if self.state.is_disputed && self.tasks.comparison.has_new_witnesses(local) {
            self.timers.advance(Duty::Comparison, now);
        }
        for duty in Duty::ALL {
            self.enter_next_stages(now, local);
            if self.state.exit.is_none() && self.timers.is_due(duty, now) {
                self.step(now, local, duty, None);
            }
        }
    }

    /// Takes the outcome of the job that [`Action::Run`] has given out for `duty`.
    pub fn handle_outcome(&mut self, now: Duration, local: &Local, duty: Duty, outcome: Outcome) {
        assert!(self.timers.is_running(duty), "{duty:?} has no job, but gets {outcome:?}");
        if self.state.exit.is_none() {
            self.step(now, local, duty, Some(outcome));
            self.handle_tick(now, local);
        }
    }

    /// Takes the answer to [`Action::Probe`]; `None` if the process at `url` has not answered in time.
    pub fn handle_report(&mut self, now: Duration, local: &Local, url: &str, report: Option<PeerReport>) {
        self.state.peers.record(now, url, report);
        self.timers.advance(Duty::DiskAlarm, now);
        self.handle_tick(now, local);
    }

    /// Takes damage that the member has found. It is part of the [`condition`](Self::condition) at once. Returns whether it
    /// is new; the next tick then acts on it.
    pub fn handle_damage(&mut self, finding: Finding) -> bool {
        self.state.add_finding(finding)
    }

    /// Same as [`handle_damage`](Self::handle_damage), for a volume that was mounted over the member's files. With `--auto-join`,
    /// the member restarts from it when the others can serve without it. `keeps_data` means that the paths still lead to its own
    /// log, and to a database. Nothing is recorded, because the journal would concern the volume's files.
    ///
    /// `log` is the member id of a log on the volume, or 0 if it is unreadable. The member stays unless the cluster has removed that id.
    pub fn handle_covering(&mut self, keeps_data: bool, log: Option<u64>) -> bool {
        (self.state.is_covered, self.state.covering_log) = (true, log);
        let finding = Finding::new(Damage::Covered, "a volume covers the files of this member");
        self.state.add_finding(Finding { needs_new_id: !keeps_data, ..finding })
    }

    /// Notes that the volume is gone. The finding stays, because the member may have written files to the volume.
    pub fn handle_uncovering(&mut self) {
        (self.state.is_covered, self.state.covering_log) = (false, None);
    }

    /// Takes raft's request to send a snapshot to the member `to`.
    pub fn handle_snapshot_request(&mut self, to: u64) -> SnapshotPlan {
        self.state.laggards.plan(self.state.findings.worst(), to)
    }

    /// Checks that the database may go to a damaged member. `is_verified` says whether it has checksums.
    ///
    /// One without them is the last resort, because it and its copy could outvote a right member. A recipient tries the other
    /// donors after each refusal, so one that keeps asking gets the database.
    ///
    /// # Errors
    /// The reason for the recipient's log.
    pub fn may_donate(&mut self, is_verified: bool) -> Result<(), &'static str> {
        const REFUSALS_MAX: u32 = 10;
        if self.state.findings.has_damaged_database() {
            Err("the database of this member is damaged too")
        } else if !is_verified && self.state.refused_donations < REFUSALS_MAX {
            self.state.refused_donations += 1;
            Err("the others have not confirmed the database of this member")
        } else {
            self.state.refused_donations = 0;
            Ok(())
        }
    }

    /// Whether the member must not truncate its log: it applies no entries, a sound voter or a fetched database may need them, or
    /// the snapshot file would go to a volume that covers its directory.
    #[must_use]
    pub fn keeps_log(&self) -> bool {
        let State { laggards, is_covered, fetch, .. } = &self.state;
        let has_copy = matches!(fetch, fetch::Progress::Fetching | fetch::Progress::Ready(_));
        self.damage() == Some(Damage::Stalled) || laggards.keeps_log || *is_covered || has_copy
    }

    /// Notes that the member has published its name and client URLs through the log. The next tick continues the start.
    pub fn handle_published(&mut self) {
        self.state.is_published = true;
    }

    /// Notes that the member stops, for any reason. If it has served clients, it is [`Phase::Leaving`] at once.
    pub fn handle_stop(&mut self) {
        self.state.is_stopping = true;
    }

    /// Takes an operator's order to remove the member `id`. Returns true if `id` names a second cluster of the same list. The order
    /// is then done, and needs no change of the membership.
    pub fn handle_removal(&mut self, id: u64) -> bool {
        self.tasks.membership.reconciler.remove_second_cluster(id)
    }

    /// Chooses the voter that takes over from the leader `leaving`, which stops or is removed. `connected` has the other
    /// members with a connection. Their order decides among equal ranks.
    ///
    /// This member comes before them. Voters with known damage, a sickness, a full disk or an alarm come last.
    #[must_use]
    pub fn successor(&self, local: &Local, leaving: u64, connected: &[u64]) -> Option<u64> {
        let own = self.state.identity.member_id;
        let members = std::iter::once(&own).chain(connected).filter_map(|id| local.cluster.member(*id));
        let voters = members.filter(|member| !member.is_learner && member.id != leaving);
        let ranking = Ranking::new(&self.state, local, &self.config).with_own(&self.condition(local));
        ranking.best(voters.map(|voter| voter.id).collect(), &[])
    }

    /// Notes that the member installs a [disputed](crate::snapshot::is_disputed) database. Only a comparison ends that dispute.
    pub fn handle_disputed_copy(&mut self) {
        self.state.is_disputed = true;
        self.tasks.comparison.doubt();
    }

    /// Whether the member serves no keys before a comparison, because its last process was outvoted. It has no vote in one.
    #[must_use]
    pub fn was_outvoted(&self) -> bool {
        self.tasks.comparison.was_outvoted
    }

    /// The revision of the majority that has outvoted this member, if the two count differently. Its watchers cannot resume there.
    #[must_use]
    pub fn other_revision(&self) -> Option<i64> {
        self.state.other_revision
    }

    /// Whether a comparison has shown that members differ.
    #[must_use]
    pub fn is_disputed(&self) -> bool {
        self.state.is_disputed || self.tasks.comparison.was_outvoted
    }

    /// See [`Condition::yields`].
    #[must_use]
    pub fn yields(&self) -> bool {
        self.tasks.membership.reconciler.yields()
    }

    /// Whether the member drops the leader's entries. Its database hangs, so they would fill its memory, and a majority stores
    /// them without it.
    #[must_use]
    pub fn pauses_appends(&self) -> bool {
        self.state.health.pauses_appends
    }

    /// The latencies for the probe of a peer. `None` if the member takes no part in their comparison.
    #[must_use]
    pub fn latencies(&self, now: Duration, local: &Local) -> Option<Latencies> {
        self.config.avoids_sick_members.then(|| Latencies {
            has_handed_over: self.state.pause.lasts(now),
            has_extended_leases: self.state.pause.has_extended_leases(now),
            ..self.tasks.health.report(now, &local.latencies, self.config.election_timeout)
        })
    }

    /// Returns the next action for the driver.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// The time of the next tick, if a timer runs.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        self.timers.deadline().filter(|_| self.state.exit.is_none())
    }

    /// The worst damage that the member has found.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        self.state.findings.worst().or(self.state.is_disputed.then_some(Damage::Disputed))
    }

    /// Whether both the log and the database are damaged. Without `--auto-join`, their repair waits for an operator's restart.
    #[must_use]
    pub fn has_double_damage(&self) -> bool {
        self.state.findings.has_both()
    }

    /// The condition of the member.
    #[must_use]
    pub fn condition(&self, local: &Local) -> Condition {
        let sickness = self.state.health.sick.map(|(sickness, _)| sickness);
        Condition {
            phase: match self.state.stage {
                _ if self.state.exit.is_some() => Phase::Leaving,
                Stage::Serving if self.state.is_stopping => Phase::Leaving,
                Stage::Serving => Phase::Serving,
                Stage::Opened | Stage::Joined | Stage::Compared => Phase::Starting,
            },
            lacks_leader: local.leadership.leader == 0,
            is_learner: local.is_learner(self.state.identity.member_id),
            disk: local.disk,
            damage: self.damage(),
            has_earlier_dispute: self.state.is_disputed
                && !matches!(self.damage(), Some(Damage::Disputed | Damage::Diverged)),
            yields: self.yields(),
            sickness: sickness.or_else(|| health::hung_disk(local, &self.config)),
            diversion: self.state.health.diversion(),
            is_frozen: health::is_frozen(local, &self.config, sickness.is_some()),
            alarms: local.alarms.clone(),
        }
    }

    /// Begins the work of a duty, or continues it with the outcome of its job.
    fn step(&mut self, now: Duration, local: &Local, duty: Duty, outcome: Option<Outcome>) {
        let Supervisor { config, state, actions, .. } = self;
        let context = &mut Context { now, local, config, state, actions };
        leadership::watch_leader(context);
        self.tasks.comparison.renew_outvote(context);
        let next = match outcome {
            None => self.tasks.of(duty).begin(context),
            Some(outcome) => self.tasks.of(duty).resume(context, outcome),
        };
        self.timers.set(duty, now, &next);
        if let Next::Run(job) = next {
            self.actions.push_back(Action::Run(duty, job));
        }
    }

    /// Continues the start as far as its conditions hold, and starts the timers of each new stage.
    fn enter_next_stages(&mut self, now: Duration, local: &Local) {
        // With `--auto-join`, a learner soon votes. Until then, it would refuse the calls of its clients.
        let awaits_vote = local.list.is_some() && local.is_learner(self.state.identity.member_id);
        loop {
            self.state.stage = match self.state.stage {
                Stage::Opened if self.tasks.membership.delays_start(local) => return,
                Stage::Opened if self.state.is_published && !awaits_vote => Stage::Joined,
                Stage::Joined if self.tasks.comparison.allows_start() => Stage::Compared,
                Stage::Compared if self.tasks.versions.has_run() || self.config.version_check.is_none() => {
                    Stage::Serving
                }
                // A new storage version waits for a truncation of the log.
                Stage::Compared if self.keeps_log() => Stage::Serving,
                _ => return,
            };
            self.timers.start(now, self.state.stage, &self.config);
        }
    }
}
