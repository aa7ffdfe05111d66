//! The pause in which neither a disk, a distance nor a priority moves the leadership.
//!
//! Each new leader restarts the time of all leases, so a fault that recurs could keep them from expiring. A pause follows each
//! handover, and each repeated failure of a leader. The members report it to each other, so it outlasts a restart of one.

use std::time::Duration;

use super::RETRY;
use crate::supervisor::Latencies;
use crate::supervisor::duty::Context;

/// Length of a first pause.
pub(crate) const PAUSE: Duration = Duration::from_secs(60);
/// Time within which a further failure of a leader is a repetition.
const FAILURE_MEMORY: Duration = Duration::from_secs(900);

#[derive(Debug, Default)]
pub(crate) struct Pause {
    last: Option<Period>,
    /// The leader at the last step, and its term.
    leader: (u64, u64),
    /// The term of a leader that has failed, until a leader is known again.
    failed_term: Option<u64>,
    /// Time at which the last failed leader was replaced.
    last_failure: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    began: Duration,
    /// The term that the fault ends. Its leader may repeat its attempt.
    term: u64,
    /// The time in which the leases expire.
    expiry: Duration,
    /// The leases from before the previous pause may still exist, so this one lasts for `expiry`.
    is_repeated: bool,
}

impl Pause {
    /// Whether the pause that this member has begun still lasts.
    pub(crate) fn lasts(&self, now: Duration) -> bool {
        self.last
            .is_some_and(|it| now < it.began.saturating_add(if it.is_repeated { it.expiry } else { PAUSE }))
    }

    /// Whether leases from before that pause may still exist.
    pub(crate) fn has_extended_leases(&self, now: Duration) -> bool {
        self.last.is_some_and(|it| now < it.began.saturating_add(it.expiry))
    }
}

/// Whether this member or a probed peer knows of a pause.
pub(in crate::supervisor) fn is_paused(cx: &Context<'_>) -> bool {
    let pause = &cx.state.pause;
    let has_moved = pause.last.is_some_and(|it| it.term != cx.local.leadership.term);
    has_moved && pause.lasts(cx.now) || peer_reports(cx, |it| it.has_handed_over)
}

/// Begins a pause, because a fault ends the leadership of `term`.
pub(super) fn begin(cx: &mut Context<'_>, term: u64) {
    let previous = cx.state.pause.last.filter(|_| cx.state.pause.has_extended_leases(cx.now));
    let is_repeated = match previous {
        Some(previous) => previous.is_repeated || previous.term != term,
        // A peer in its own pause may have seen the same fault.
        None => peer_reports(cx, |it| it.has_extended_leases && !it.has_handed_over),
    };
    let expiry = previous.filter(|_| !cx.leads()).map_or_else(|| expiry_time(cx), |it| it.expiry);
    cx.state.pause.last = Some(Period { began: cx.now, term, expiry, is_repeated });
}

/// Notes the leader, and begins a pause at a repeated failure. Call it before each step.
pub(in crate::supervisor) fn watch_leader(cx: &mut Context<'_>) {
    let (now, leader, term) = (cx.now, cx.local.leadership.leader, cx.local.leadership.term);
    let (former, its_term) = std::mem::replace(&mut cx.state.pause.leader, (leader, term));
    if former != 0 && former != leader && has_failed(cx, former) {
        cx.state.pause.failed_term = Some(its_term);
    }
    // In the same term, the leader was only out of reach.
    if let Some(ended) = cx.state.pause.failed_term.take_if(|_| leader != 0).filter(|it| *it != term) {
        let previous = cx.state.pause.last_failure.replace(now);
        if previous.is_some_and(|time| now < time + FAILURE_MEMORY) {
            begin(cx, ended);
        }
    }
    // Only a leader knows the leases, so a successor learns of them during its pause.
    let expiry = expiry_time(cx);
    if let Some(period) = cx.state.pause.last.as_mut().filter(|it| now < it.began + PAUSE) {
        period.expiry = period.expiry.max(expiry);
    }
}

/// Whether a fault explains that the member `id` no longer leads. A stop or a transfer on request is none.
fn has_failed(cx: &Context<'_>, id: u64) -> bool {
    let (latencies, election) = (&cx.local.latencies, cx.config.election_timeout);
    if id == cx.id() {
        return latencies.log.hangs(election);
    }
    let is_silent = latencies.links.get(&id).is_some_and(|trip| *trip >= election / 2);
    is_silent || !cx.local.connected.contains(&id)
}

/// The time in which the leases expire despite one further election.
fn expiry_time(cx: &Context<'_>) -> Duration {
    cx.local.longest_lease.saturating_add(cx.config.election_timeout * RETRY).saturating_mul(2).max(PAUSE)
}

fn peer_reports(cx: &Context<'_>, property: impl Fn(&Latencies) -> bool) -> bool {
    let reports = cx.local.cluster.voters().filter_map(|voter| cx.state.peers.report(voter));
    reports.filter_map(|it| it.latencies()).any(property)
}
