//! Detects a gray failure of this member: it runs, but its disk or a link is much worse than those of its peers.
//!
//! A member probes its peers only while it has a symptom. If they serve well without it, it is sick. It then forwards its
//! clients, and [`handover`] asks for a successor. Silence proves nothing, so nothing happens without a quorum. All times
//! are multiples of the election timeout, which operators already adapt to their disks and networks.

mod damaged;
mod handover;
mod history;
mod latency;
#[cfg(test)]
mod tests;

use std::time::Duration;

use stanchion_condition::{Condition, Diversion, Phase, Sickness};
use stanchion_raft::Role;

use super::duty::{Context, Next, Task};
use super::peers::PeerReport;
use super::{Config, Job, Local, Outcome};
use crate::disk_clock::{Delay, DiskLatency, MUCH};
use crate::membership::auto::round_limit;
use handover::Handover;
use history::{Best, History};
pub use latency::{Latencies, LinkTimers};

/// Checks per election timeout. Two in sequence must agree.
const CHECKS: u32 = 4;
/// Round trips that a large forwarded response may need.
const ROUND_TRIPS: u32 = 10;
/// Election timeouts for which a verdict outlasts its evidence, and after which a sick member without progress is blocked.
const PATIENCE: u32 = 2;

/// The decisions that other duties use.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The member has a symptom, so it needs the reports of its peers.
    pub(super) needs_peers: bool,
    pub(super) sick: Option<(Sickness, Diversion)>,
    /// See [`damaged`].
    substitute_for_damage: Option<u64>,
    /// See [`Supervisor::pauses_appends`](super::Supervisor::pauses_appends).
    pub(super) pauses_appends: bool,
    /// The member has no priority before this time.
    unfit_until: Duration,
}

impl Verdict {
    /// Whether the member's priority rests.
    pub(super) fn is_unfit(&self, now: Duration) -> bool {
        now < self.unfit_until
    }

    fn suspend_priority(&mut self, until: Duration) {
        self.unfit_until = self.unfit_until.max(until);
    }

    pub(super) fn diversion(&self) -> Option<Diversion> {
        let sick = self.sick.map(|(_, diversion)| diversion);
        match (sick.unwrap_or_default(), self.substitute_for_damage) {
            (own @ Diversion { substitute: None, .. }, substitute @ Some(_)) => {
                Some(Diversion { substitute, ..own })
            }
            _ => sick,
        }
    }
}

/// The disk that has not answered for half of a request's time. This needs no comparison, and causes no action.
pub(super) fn hung_disk(local: &Local, config: &Config) -> Option<Sickness> {
    let Latencies { log, database, .. } = local.latencies;
    let disks = [(log, Sickness::HungLog), (database, Sickness::HungDatabase)];
    disks.into_iter().find(|(disk, _)| disk.pending >= config.request_timeout / 2).map(|(_, it)| it)
}

/// See [`Condition::is_frozen`]. etcd renews no lease during such a commit.
pub(super) fn is_frozen(local: &Local, config: &Config, is_sick: bool) -> bool {
    let hangs = |disk: DiskLatency| disk.delay(config.election_timeout) == Delay::Frozen;
    (is_sick || !config.avoids_sick_members)
        && local.leadership.role != Role::Leader
        && hangs(local.latencies.database)
        && (hangs(local.latencies.log) || local.has_full_buffer)
}

/// A voter that serves, and has passed a read barrier.
#[derive(Debug)]
struct Witness {
    id: u64,
    leads: bool,
    /// Its commit index, unless it runs etcd.
    committed: Option<u64>,
    /// It gets neither clients nor the leadership. Its evidence counts, because its repair waits for a sick member.
    is_damaged: bool,
    /// `None` if it runs etcd, or takes no part.
    latencies: Option<Latencies>,
    /// The own state since an election timeout before the probe.
    own: Best,
    /// This member has had no leader since the probe began.
    is_alone: bool,
    /// See [`Local::is_throttled`].
    is_throttled: bool,
}

impl Witness {
    /// Whether this member has the sickness, and the witness does not.
    fn confirms(&self, sickness: Sickness, election: Duration) -> bool {
        let Latencies { log, database, .. } = self.own.latencies;
        match (sickness, &self.latencies) {
            (Sickness::CutOff, _) => self.is_alone,
            (Sickness::HungDatabase, its) if !database.hangs(election) => {
                self.is_throttled
                    && its.as_ref().is_some_and(|its| database.is_much_slower(&its.database, election))
            }
            (Sickness::SlowLog | Sickness::HungLog, Some(its)) => log.is_much_slower(&its.log, election),
            (Sickness::HungDatabase, Some(its)) => its.database.at_most < database.pending / MUCH,
            (Sickness::SlowLog, None) => false,
            (Sickness::HungLog, None) => self.own.is_stuck && log.is_slow(election),
            // etcd passes no barrier while it commits.
            (Sickness::HungDatabase, None) => true,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Health {
    history: History,
    /// The last check has had evidence of a sickness.
    was_confirmed: bool,
    /// Last time at which the peers have justified the verdict.
    justified: Duration,
    /// Last time at which the member was not sick, or has made progress.
    progressed: Duration,
    /// Last time at which the substitute was new, or a witness.
    chosen: Duration,
    handover: Handover,
}

impl Task for Health {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.local.cluster.voters().count() < 3 || cx.local.is_learner(cx.id()) {
            // No majority exists without this voter, and a learner has no clients.
            (*self, cx.state.health) = Default::default();
            if !cx.local.is_learner(cx.id()) {
                return Next::Idle;
            }
            // No commit needs a learner, so it needs no evidence.
            cx.state.health.pauses_appends = cx.local.has_full_buffer
                && (cx.local.is_throttled || cx.local.latencies.database.hangs(cx.config.election_timeout));
            return pause(cx);
        }
        let election = cx.config.election_timeout;
        self.history.add(cx.now, cx.local, cx.config.request_timeout + election);
        damaged::update_substitute(cx);
        cx.state.health.needs_peers |= damaged::needs_substitute(cx);
        let Some(own) = self.history.best(cx.now, election) else { return pause(cx) };
        let (symptoms, mut witnesses) = (symptoms(cx, &own), self.witnesses(cx));
        self.judge(cx, &own, &symptoms, &mut witnesses);
        self.handover.check(cx, &own, &witnesses, self.was_confirmed);
        let is_sick = cx.state.health.sick.is_some();
        cx.state.health.needs_peers = is_sick
            || handover::compares_distance(cx, &own)
            || !symptoms.is_empty()
            || damaged::needs_substitute(cx);
        if is_sick && symptoms.is_empty() {
            // Clients return when the member has caught up.
            return Next::Run(Job::Barrier(round_limit(election)));
        }
        pause(cx)
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        if matches!(outcome, Outcome::Done) {
            end_sickness(cx, "it has recovered");
        }
        pause(cx)
    }
}

impl Health {
    /// The latencies for a peer.
    pub(super) fn report(&self, now: Duration, own: &Latencies, election: Duration) -> Latencies {
        let (mut own, since) = (own.clone(), now.saturating_sub(election * PATIENCE));
        // A peer that crashes or pauses again and again answers single pings. These must not attract the leadership.
        for (id, trip) in &mut own.links {
            if self.history.had_slow_link(*id, since, election / MUCH) {
                *trip = (*trip).max(election / MUCH);
            }
        }
        own
    }

    fn witnesses(&self, cx: &Context<'_>) -> Vec<Witness> {
        let is_unfit = |it: &Condition| {
            it.phase != Phase::Serving || it.yields || it.has_full_disk() || it.sickness.is_some()
        };
        let witness = |id: u64, url: &str, report: &PeerReport| {
            let (asked, status) = (cx.state.peers.asked(url)?, report.status.as_ref());
            Some(Witness {
                id,
                leads: status.is_some_and(|status| status.leads),
                committed: status.map(|status| status.committed),
                is_damaged: report.says(|condition| condition.damage.is_some()),
                latencies: report.latencies().cloned(),
                own: self.history.best(asked, cx.config.election_timeout)?,
                is_alone: !self.history.best(asked, Duration::ZERO)?.had_leader,
                is_throttled: cx.local.is_throttled,
            })
        };
        let sound = cx.state.peers.current_voters(cx.now).filter(|(.., report)| !report.says(is_unfit));
        sound.filter_map(|(voter, url, report)| witness(voter.id, url, report)).collect()
    }

    /// Updates the verdict. If the witnesses confirm a sickness, only those remain that do not have it.
    fn judge(
        &mut self,
        cx: &mut Context<'_>,
        own: &Best,
        symptoms: &[Sickness],
        witnesses: &mut Vec<Witness>,
    ) {
        let (now, local, election) = (cx.now, cx.local, cx.config.election_timeout);
        // The barrier of one peer proves a majority with a leader.
        let suffice =
            |sickness, count| local.cluster.is_majority(count) || sickness == Sickness::CutOff && count > 0;
        let confirming = |sickness| witnesses.iter().filter(|it| it.confirms(sickness, election)).count();
        // After this time a follower ignores the heartbeats of a sound leader, so the leader's barrier has passed without it.
        let is_spared = witnesses.iter().any(|it| {
            it.leads
                && it.own.latencies.log.delay(election) >= Delay::Lasting
                && it.confirms(Sickness::HungLog, election)
        });
        let confirmed = symptoms
            .iter()
            .copied()
            .find(|it| suffice(*it, confirming(*it)) || *it == Sickness::HungLog && is_spared);
        witnesses.retain(|it| confirmed.is_none_or(|sickness| it.confirms(sickness, election)));
        let is_repeated = std::mem::replace(&mut self.was_confirmed, confirmed.is_some());
        let before = cx.state.health.sick;
        let Some(sickness) = confirmed.filter(|_| is_repeated).or(before.map(|(sickness, _)| sickness))
        else {
            self.progressed = now;
            return;
        };
        let catches_up = symptoms.is_empty() && suffice(sickness, witnesses.len());
        // The start of many relays delays the probes. A member with a hung disk would serve no better, unless it withholds entries.
        let can_wait = before.is_some_and(|(_, it)| it.is_blocked && it.substitute.is_some())
            && sickness != Sickness::CutOff
            && !cx.state.health.pauses_appends;
        let patience = if can_wait { cx.config.request_timeout } else { election * PATIENCE };
        if confirmed.is_some() || catches_up {
            self.justified = now;
        } else if now >= self.justified + patience {
            return end_sickness(cx, "the other members serve no better");
        }
        let pauses_appends = local.has_full_buffer && symptoms.contains(&Sickness::HungDatabase);
        let waits = symptoms.iter().any(|it| matches!(it, Sickness::HungLog | Sickness::CutOff));
        // A member that waits for a snapshot learns of no commits.
        let is_left_behind = symptoms.contains(&Sickness::HungDatabase)
            && !own.has_applied
            && witnesses.iter().any(|it| it.committed > Some(local.committed));
        let has_hung_read = symptoms.contains(&Sickness::HungDatabase)
            && Delay::of(local.pending_read, election) >= Delay::Hung;
        if !(waits || has_hung_read || pauses_appends || is_left_behind || own.is_stuck) {
            self.progressed = now;
        }
        let present = before.and_then(|(_, diversion)| diversion.substitute);
        let is_blocked = now >= self.progressed + election * PATIENCE;
        // Each change reopens all tunnels, so a blocked member waits for a silent substitute.
        let is_near =
            present.and_then(|id| local.latencies.links.get(&id)).is_some_and(|trip| *trip < election);
        let is_silent = present.is_some_and(|id| !is_near || witnesses.iter().all(|it| it.id != id));
        let may_return = now < self.chosen + election * PATIENCE || is_near && confirmed.is_none();
        let substitute = if is_blocked && is_silent && may_return {
            present
        } else {
            substitute(cx, sickness, witnesses, present)
        };
        if !is_silent || substitute != present {
            self.chosen = now;
        }
        let diversion = Diversion { substitute, is_blocked };
        // A slow log counts as hung during each long sync, so a new cause alone gets no line.
        if before.is_none_or(|(_, former)| (former.substitute, former.is_blocked) != (substitute, is_blocked))
        {
            let to = substitute.map(|id| format!("{id:x}"));
            let cause = sickness.name();
            tracing::warn!(cause, forwards_to = to, is_blocked, "this member is sick, and the others serve");
        }
        (cx.state.health.sick, cx.state.health.pauses_appends) =
            (Some((sickness, diversion)), pauses_appends);
    }
}

/// The possible sicknesses, the worst first.
fn symptoms(cx: &Context<'_>, own: &Best) -> Vec<Sickness> {
    let election = cx.config.election_timeout;
    let is_slow = own.latencies.log.is_slow(election);
    let all = [
        (is_slow && cx.local.latencies.log.hangs(election), Sickness::HungLog),
        (own.latencies.database.hangs(election) || cx.local.is_throttled, Sickness::HungDatabase),
        (cx.local.leadership.leader == 0, Sickness::CutOff),
        (is_slow, Sickness::SlowLog),
    ];
    all.into_iter().filter_map(|(has, sickness)| has.then_some(sickness)).collect()
}

/// Chooses the member that executes the calls: the leader, because that adds no hop, or else the `present` one.
fn substitute(
    cx: &Context<'_>,
    sickness: Sickness,
    witnesses: &[Witness],
    present: Option<u64>,
) -> Option<u64> {
    let own = &cx.local.latencies;
    let limit = match (sickness, present) {
        // A forwarded call must cost less than the own disk.
        (Sickness::SlowLog, None) => own.log.at_most / ROUND_TRIPS,
        _ => cx.config.election_timeout,
    };
    let is_near = |id: &u64| own.links.get(id).is_some_and(|trip| *trip < limit);
    let able = witnesses.iter().filter(|it| it.latencies.is_some() && !it.is_damaged && is_near(&it.id));
    let best = able.max_by_key(|it| (it.leads, Some(it.id) == present));
    // No barrier passes during an election.
    best.map(|it| it.id).or(present.filter(is_near))
}

fn end_sickness(cx: &mut Context<'_>, reason: &str) {
    (cx.state.health.sick, cx.state.health.pauses_appends) = (None, false);
    tracing::info!(reason, "this member serves its clients itself again");
}

fn pause(cx: &Context<'_>) -> Next {
    Next::Sleep(cx.config.election_timeout / CHECKS)
}
