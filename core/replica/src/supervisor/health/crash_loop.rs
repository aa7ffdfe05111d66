//! Keeps a member in a crash loop from taking the leadership for its priority after each start.
//!
//! A leader with a descriptor delays such transfers itself. Under any other leader the member asks for them, and a restart clears
//! its memory. Its peers therefore report the members that have lost the leadership twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::handover::{PAUSE, peer_reports};
use crate::membership::auto::LOSS_MEMORY;
use crate::supervisor::duty::Context;

#[derive(Debug, Default)]
pub(super) struct CrashLoop {
    /// Time at which this process has first known a leader.
    joined: Duration,
    /// The last known leader.
    leader: u64,
    /// The last time at which each member has lost the leadership, and whether that was a repetition.
    losses: BTreeMap<u64, (Duration, bool)>,
}

impl CrashLoop {
    /// Notes the leader, and suspends the own priority if a peer reports this member.
    pub(super) fn check(&mut self, cx: &mut Context<'_>) {
        let leader = cx.local.leadership.leader;
        self.losses.retain(|_, (time, _)| cx.now < *time + LOSS_MEMORY);
        if self.leader == 0 {
            (self.leader, self.joined) = (leader, cx.now);
        } else if leader != 0 && leader != self.leader {
            self.losses.insert(self.leader, (cx.now, self.losses.contains_key(&self.leader)));
            self.leader = leader;
        }
        if cx.state.asks_for_leadership && peer_reports(cx, |it| it.unsteady_leaders.contains(&cx.id())) {
            cx.state.health.unsteady_until = self.joined + PAUSE;
        }
    }

    /// See [`Latencies::unsteady_leaders`](super::Latencies::unsteady_leaders).
    pub(super) fn unsteady_leaders(&self) -> BTreeSet<u64> {
        self.losses.iter().filter(|(_, (_, is_repeated))| *is_repeated).map(|(id, _)| *id).collect()
    }
}
