//! Finds the reasons for which this member should not lead: its disk, or its distance from a majority.
//!
//! A leader then asks for a transfer, and a follower has no priority. One bad link causes neither: a cut-off follower forwards.

use stanchion_condition::Sickness;

use super::Witness;
use super::history::Best;
use crate::disk_clock::{Delay, MUCH};
use crate::supervisor::duty::Context;
use crate::supervisor::leadership::{self, PAUSE, Reason};

/// Election timeouts for which a nearer peer suspends the own priority. They cover an election, in which no peer is a witness.
const OUTRANKED: u32 = 5;
/// Traffic to the peers, in bytes per second, that may fill a link. Its round trip would then rise under each leader.
const BUSY_LINK: f64 = 1e6;

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The last check has found a peer that is much nearer to a majority.
    had_nearer_peer: bool,
}

impl Handover {
    /// `is_confirmed` says whether the witnesses confirm the sickness now.
    pub(super) fn check(
        &mut self,
        cx: &mut Context<'_>,
        own: &Best,
        witnesses: &[Witness],
        is_confirmed: bool,
    ) {
        let has_bad_disk = cx.state.health.sick.is_some_and(|(sickness, _)| sickness != Sickness::CutOff);
        let sound = || witnesses.iter().rev().filter(|it| !it.is_damaged);
        let nearer: Vec<u64> = sound().filter(|it| is_much_nearer(cx, it)).map(|it| it.id).collect();
        let had_nearer_peer = std::mem::replace(&mut self.had_nearer_peer, !nearer.is_empty());
        let may_be_outranked = compares_distance(cx, own) && (witnesses.is_empty() || !nearer.is_empty());
        if has_bad_disk {
            cx.state.health.suspend_priority(cx.now + PAUSE);
        } else if may_be_outranked {
            cx.state.health.suspend_priority(cx.now + cx.config.election_timeout * OUTRANKED);
        }
        if !cx.leads() {
            return;
        }
        leadership::prolong(cx);
        if has_bad_disk && is_confirmed {
            let reason = if has_failed_disk(cx, own) { Reason::FailedDisk } else { Reason::Disk };
            leadership::request(cx, reason, sound().map(|it| it.id).collect());
        } else if had_nearer_peer {
            leadership::request(cx, Reason::Distance, nearer);
        }
    }
}

/// Whether the member needs the distances of its peers.
pub(super) fn compares_distance(cx: &Context<'_>, own: &Best) -> bool {
    let has_priority = cx.config.membership.as_ref().is_some_and(|it| it.priority > 0);
    (cx.leads() || has_priority) && is_far(cx, own)
}

/// Whether a majority has been much further away than the election timeout assumes.
fn is_far(cx: &Context<'_>, own: &Best) -> bool {
    own.latencies.to_majority(&cx.local.cluster) >= cx.config.election_timeout / MUCH
        && own.send_rate < BUSY_LINK
}

fn is_much_nearer(cx: &Context<'_>, witness: &Witness) -> bool {
    let own = witness.own.latencies.to_majority(&cx.local.cluster);
    is_far(cx, &witness.own) && cx.ranking().distance(witness.id).is_some_and(|its| its < own / MUCH)
}

/// See [`Reason::FailedDisk`].
fn has_failed_disk(cx: &Context<'_>, own: &Best) -> bool {
    let disks = [own.latencies.log, own.latencies.database];
    cx.state.health.pauses_appends
        || disks.iter().any(|it| it.delay(cx.config.election_timeout) == Delay::Frozen)
}
