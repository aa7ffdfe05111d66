//! Decides when a recovered member takes the leadership back from a distant successor.
//!
//! A short fault would otherwise slow all writes until the next election.

use std::time::Duration;

use super::handover::{PAUSE, expiry_time};
use super::{Latencies, MUCH, PATIENCE};
use crate::supervisor::duty::Context;

/// Round trips per election timeout from which two members are near each other.
const SAME_SITE: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Comeback {
    loss: Option<Loss>,
    /// Leases from the time of the last comeback may exist until this time.
    leases_end: Duration,
    /// No comeback happens before this time, so that leases expire although a disk hangs again and again.
    pause_end: Duration,
}

/// A leadership that a fault has ended, or is about to end.
#[derive(Debug)]
struct Loss {
    /// The number of voters that the member has reached then.
    reach: usize,
    successor: Option<u64>,
    /// The last time at which the member was not the better leader.
    worse_at: Duration,
}

impl Comeback {
    /// Notes a fault that may end this member's leadership.
    pub(super) fn note_fault(&mut self, cx: &Context<'_>) {
        self.loss = Some(Loss { reach: reach(cx), successor: None, worse_at: cx.now });
    }

    /// Returns whether the member has been the better leader for a [`PAUSE`]. `usual` has its recent best latencies.
    pub(super) fn check(&mut self, cx: &Context<'_>, usual: &Latencies) -> bool {
        let (leader, election) = (cx.local.leadership.leader, cx.config.election_timeout);
        let stalls = cx.local.latencies.log.pending >= election;
        if cx.leads() {
            self.loss.take_if(|loss| cx.now > loss.worse_at + election * PATIENCE);
            if stalls {
                self.note_fault(cx);
            }
            return false;
        }
        let Some((loss, &trip)) = self.loss.as_mut().zip(usual.links.get(&leader)) else { return false };
        let is_near = cx.local.latencies.links.get(&leader).is_some_and(|it| *it <= election / SAME_SITE);
        // A further leader may be the choice of an operator.
        if *loss.successor.get_or_insert(leader) != leader || is_near {
            self.loss = None;
            return false;
        }
        if stalls || reach(cx) < loss.reach || !is_distant(cx, trip, usual) {
            loss.worse_at = cx.now;
        }
        cx.now >= self.pause_end.max(loss.worse_at + PAUSE)
    }

    /// Asks the leader for the leadership.
    pub(super) fn start(&mut self, cx: &mut Context<'_>) {
        let leases_end = cx.now.saturating_add(expiry_time(cx));
        let pause_end = if cx.now < self.leases_end { leases_end } else { cx.now };
        *self = Comeback { loss: None, leases_end, pause_end };
        cx.transfer_leader(cx.id(), "it has recovered, and is much nearer to a majority");
    }
}

/// Whether a round trip is much longer than the `usual` one of this member to its majority.
pub(super) fn is_distant(cx: &Context<'_>, trip: Duration, usual: &Latencies) -> bool {
    trip > usual
        .to_majority(&cx.local.cluster)
        .saturating_mul(MUCH)
        .max(cx.config.election_timeout / SAME_SITE)
}

fn reach(cx: &Context<'_>) -> usize {
    cx.local.latencies.reach(&cx.local.cluster, cx.config.election_timeout)
}
