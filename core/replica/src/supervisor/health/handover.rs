//! Moves the leadership away from a member that is sick, far from its majority, or reaches fewer voters than a follower.

use std::cmp::Reverse;
use std::time::Duration;

use stanchion_condition::{Disk, Sickness};

use super::comeback::{Comeback, is_distant};
use super::history::Best;
use super::{CHECKS, Latencies, MUCH, Witness};
use crate::supervisor::Action;
use crate::supervisor::duty::Context;

/// Shortest time between two handovers in a cluster.
pub(super) const PAUSE: Duration = Duration::from_secs(60);
/// Election timeouts between two attempts. Writes wait during each of them.
const RETRY: u32 = 10;
/// Election timeouts for which better links of a peer suspend the own priority. They cover an election, in which no peer is a witness.
const OUTRANKED: u32 = 5;
/// Traffic to the peers, in bytes per second, that may fill a link. Its round trip would then rise under each leader.
const BUSY_LINK: f64 = 1e6;

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// Since this time, each check has found a better leader.
    due_since: Option<Duration>,
    last: Option<Attempt>,
    bad_link: Option<BadLink>,
    comeback: Comeback,
}

/// The link that has caused the last handover.
#[derive(Clone, Copy, Debug)]
struct BadLink {
    /// It counts as bad until this time.
    until: Duration,
    /// Round trips, each with the number of voters that the successor has clearly reached within it.
    reach: [(Duration, usize); 2],
}

#[derive(Clone, Copy, Debug, Default)]
struct Attempt {
    time: Duration,
    term: u64,
    round_trip: Duration,
    /// Until this time, only a disk that hangs for a whole [`PAUSE`] moves the leadership again.
    pause_end: Duration,
    /// From this time on, the leases of its time have had the chance to expire.
    leases_end: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Disk,
    Distance,
    Reach,
}

impl Handover {
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        self.last.is_some_and(|last| now < last.pause_end)
    }

    pub(super) fn has_extended_leases(&self, now: Duration) -> bool {
        self.last.is_some_and(|last| now < last.leases_end)
    }

    /// Shortens the pause after a further election. That has restarted the leases anyway, and may have brought a worse leader.
    /// A member with a priority causes such elections itself.
    fn notice_election(&mut self, cx: &Context<'_>) {
        if let Some(last) =
            self.last.as_mut().filter(|it| cx.local.leadership.term > it.term + 1 && !has_priority(cx))
        {
            last.pause_end = last.time + PAUSE;
        }
    }

    /// Returns whether the link of the last handover is still bad.
    fn follow_link(&mut self, cx: &Context<'_>, own: &Best) -> bool {
        let Some(link) = &mut self.bad_link else { return false };
        let local = cx.local;
        let others = local.cluster.voters().count() - 1;
        let is_bad = link
            .reach
            .iter()
            .any(|&(limit, its)| own.latencies.reach(&local.cluster, limit) < its.min(others));
        if is_bad {
            link.until = cx.now + PAUSE;
        } else if cx.now >= link.until {
            self.bad_link = None;
        }
        is_bad
    }

    /// Takes the leadership back if that is due. A pause follows, as after a handover.
    fn come_back(&mut self, cx: &mut Context<'_>, usual: &Latencies) {
        if self.comeback.check(cx, usual)
            && self.bad_link.is_none()
            && !cx.state.health.is_unfit(cx.now)
            && cx.state.findings.worst().is_none()
            && cx.local.disk == Disk::Usable
        {
            let last = self.last.get_or_insert_default();
            (last.time, last.term) = (cx.now, cx.local.leadership.term);
            last.pause_end = last.pause_end.max(cx.now + PAUSE);
            self.comeback.start(cx);
        }
    }

    /// Starts a transfer if one is due. Returns whether the member's links need a comparison. `usual` has its best latencies
    /// within the time of a request.
    pub(super) fn check(
        &mut self,
        cx: &mut Context<'_>,
        own: &Best,
        usual: &Latencies,
        witnesses: &[Witness],
        is_confirmed: bool,
    ) -> bool {
        let (now, cluster, election) = (cx.now, &cx.local.cluster, cx.config.election_timeout);
        self.notice_election(cx);
        let has_bad_disk = cx.state.health.sick.is_some_and(|(sickness, _)| sickness != Sickness::CutOff);
        let is_far = is_far(cx, own);
        let has_bad_link =
            has_slow_link(cx, own) || own.latencies.reach(cluster, election) + 1 < cluster.voters().count();
        let keeps_link = self.follow_link(cx, own);
        // A priority must not bring the leadership back to either end of the link that has moved it.
        cx.state.health.suspends_priorities =
            self.last.is_some_and(|it| now < it.time + PAUSE) || self.bad_link.is_some();
        if has_bad_disk || (is_far || keeps_link) && now < cx.state.health.unfit_until {
            cx.state.health.unfit_until = now + PAUSE;
        }
        self.come_back(cx, usual);
        if !cx.leads() {
            self.due_since = None;
            // A priority must not make a member the leader that would hand over.
            let is_in_doubt = has_priority(cx) && (is_far || has_slow_link(cx, own));
            if is_in_doubt && (witnesses.is_empty() || successor(cx, witnesses, false).is_some()) {
                cx.state.health.outranked_until = now + election * OUTRANKED;
            }
            return is_in_doubt;
        }
        let failed = self.last.filter(|last| last.term == cx.local.leadership.term);
        if failed.is_some_and(|it| now + election < it.time + it.round_trip * 2) {
            // Raft would give up after an election timeout, and the transfer needs two round trips.
            cx.act(Action::ProlongTransfer);
            self.comeback.note_fault(cx);
        }
        let better = successor(cx, witnesses, has_bad_disk && is_confirmed);
        self.due_since = better.and(self.due_since.or(Some(now)));
        if let Some(((to, cause), since)) = better.zip(self.due_since) {
            let its = witnesses.iter().find(|it| it.id == to).and_then(|it| it.latencies.as_ref());
            // A distant successor would slow all writes for a minute, so the cut must outlast a request.
            if cause == Cause::Reach && its.is_some_and(|its| is_distant(cx, its.to_majority(cluster), usual))
            {
                let reach =
                    |it: &Latencies| [election, election / MUCH].map(|limit| it.reach(cluster, limit));
                if reach(usual) != reach(&own.latencies) {
                    return true;
                }
            }
            let (wait, reason) = match cause {
                Cause::Disk => (Duration::ZERO, "its disk is much faster"),
                Cause::Distance => (election / CHECKS, "it is much nearer to a majority"),
                // The members notice the return of a peer at different times.
                Cause::Reach => (election, "it reaches more voters"),
            };
            let hangs = own.latencies.log.pending.max(own.latencies.database.pending) >= PAUSE;
            // A leader cannot pause its appends, so its memory would grow during the pause.
            let rests = !cx.state.health.pauses_appends
                && !hangs
                && (failed.is_none() && self.is_recent(now) || peer_reports(cx, |it| it.has_handed_over));
            if now >= since + wait && !rests && failed.is_none_or(|it| now >= it.time + election * RETRY) {
                let round_trip = own.latencies.links.get(&to).copied().unwrap_or_default().min(election * 2);
                let leases_end = now.saturating_add(expiry_time(cx));
                let is_repeated = match failed {
                    Some(failed) => failed.pause_end == failed.leases_end,
                    None => self.has_extended_leases(now) || peer_reports(cx, |it| it.has_extended_leases),
                };
                let pause_end = if is_repeated { leases_end } else { now + PAUSE };
                self.last = Some(Attempt {
                    time: now,
                    term: cx.local.leadership.term,
                    round_trip,
                    pause_end,
                    leases_end,
                });
                cx.state.health.unfit_until = now + PAUSE;
                self.bad_link = its.filter(|_| cause == Cause::Reach).map(|its| BadLink {
                    until: now + PAUSE,
                    reach: [election, election / MUCH].map(|limit| (limit, its.reach(cluster, limit / MUCH))),
                });
                self.comeback.note_fault(cx);
                cx.transfer_leader(to, reason);
            }
        }
        is_far || has_bad_link
    }
}

/// The time in which the leases expire despite one further election. Each new leader restarts them.
pub(super) fn expiry_time(cx: &Context<'_>) -> Duration {
    cx.local.longest_lease.saturating_add(cx.config.election_timeout * RETRY).saturating_mul(2).max(PAUSE)
}

fn has_priority(cx: &Context<'_>) -> bool {
    cx.config.membership.as_ref().is_some_and(|it| it.priority > 0)
}

/// Whether a majority has been much further away than the election timeout assumes.
fn is_far(cx: &Context<'_>, own: &Best) -> bool {
    own.latencies.to_majority(&cx.local.cluster) >= cx.config.election_timeout / MUCH
        && own.send_rate < BUSY_LINK
}

/// Whether a voter that answers has been that far away.
fn has_slow_link(cx: &Context<'_>, own: &Best) -> bool {
    let reach = |limit| own.latencies.reach(&cx.local.cluster, limit);
    reach(cx.config.election_timeout / MUCH) < reach(cx.config.election_timeout) && own.send_rate < BUSY_LINK
}

pub(super) fn peer_reports(cx: &Context<'_>, property: impl Fn(&Latencies) -> bool) -> bool {
    let reports = cx.local.cluster.voters().filter_map(|voter| cx.state.peers.report(voter));
    reports.filter_map(|it| it.latencies()).any(property)
}

/// The best of the witnesses that would be a better leader.
fn successor(cx: &Context<'_>, witnesses: &[Witness], has_bad_disk: bool) -> Option<(u64, Cause)> {
    let (cluster, election) = (&cx.local.cluster, cx.config.election_timeout);
    let mut known = witnesses.iter().filter_map(|witness| witness.latencies.as_ref());
    let has_cut_follower =
        known.any(|its| its.reach(cluster, election) < cx.local.latencies.reach(cluster, election));
    let ranked = witnesses.iter().filter(|witness| !witness.is_damaged).filter_map(|witness| {
        let Some(mut its) = witness.latencies.clone() else {
            return (has_bad_disk && !has_cut_follower).then_some((None, witness.id, Cause::Disk));
        };
        let own = &witness.own.latencies;
        // A member does not measure its own pauses, so the shared link counts with the worse of its two values.
        if let Some((trip, measured)) = its.links.get_mut(&cx.id()).zip(own.links.get(&witness.id)) {
            *trip = (*trip).max(*measured);
        }
        let (reach, distance) = (its.reach(cluster, election), its.to_majority(cluster));
        let cause = match () {
            // The clients of a voter without a leader would pay more than those of this member, which forwards them.
            () if reach < own.reach(cluster, election) && !cx.state.health.pauses_appends => return None,
            () if has_bad_disk => Cause::Disk,
            () if is_far(cx, &witness.own) && distance < own.to_majority(cluster) / MUCH => Cause::Distance,
            () if witness.own.send_rate < BUSY_LINK || is_disconnected(cx) => {
                // Only a link that clearly works counts against one that clearly does not.
                let reaches_more = |limit| its.reach(cluster, limit / MUCH) > own.reach(cluster, limit);
                (reaches_more(election) || has_slow_link(cx, &witness.own) && reaches_more(election / MUCH))
                    .then_some(Cause::Reach)?
            }
            () => return None,
        };
        Some((Some((reach, Reverse(distance))), witness.id, cause))
    });
    ranked.max_by_key(|(rank, id, _)| (*rank, *id)).map(|(_, id, cause)| (id, cause))
}

/// Whether raft has lost its connection to a voter. A link that is only full keeps it.
fn is_disconnected(cx: &Context<'_>) -> bool {
    cx.local.cluster.voters().any(|voter| voter.id != cx.id() && !cx.local.connected.contains(&voter.id))
}
