//! The times at which the peers have returned.
//!
//! A rolling restart stops the next member as soon as the last one serves again. A damaged member that still serves must not
//! leave at this moment.

use std::collections::BTreeMap;
use std::time::Duration;

use stanchion_condition::{Damage, Phase};

use super::Latencies;
use super::duty::{Context, Stage};
use super::peers::PeerReport;

/// Number of election timeouts after its return from which a voter counts. By default, this is etcd's time for changes of members.
const STEADY: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The connections at the last tick. All are new when this member begins to serve.
    connected: Vec<u64>,
    /// For each peer, the last time at which it has connected, has failed a probe, or had a slow log.
    times: BTreeMap<u64, Duration>,
}

impl Returns {
    /// Call it at each tick.
    pub(super) fn update(&mut self, cx: &Context<'_>) {
        if cx.state.stage != Stage::Serving {
            return;
        }
        let (peers, connected) = (&cx.state.peers, &cx.local.connected);
        // A sickness has gaps, such as after a restart.
        let is_slow =
            |its: &Latencies| its.log.is_much_slower(&cx.local.latencies.log, cx.config.election_timeout);
        let is_back = |report: &PeerReport| {
            report.is_current
                && !report.says(|it| it.phase != Phase::Serving)
                && !report.latencies().is_some_and(is_slow)
                || report.says(|it| it.damage == Some(Damage::Stalled))
        };
        self.times.retain(|_, time| cx.now < *time + STEADY * cx.config.election_timeout);
        for peer in peers.others(&cx.local.cluster) {
            let is_new = connected.contains(&peer.id) && !self.connected.contains(&peer.id);
            if is_new || peers.has_probed(peer) && !peers.report(peer).is_some_and(is_back) {
                self.times.insert(peer.id, cx.now);
            }
        }
        self.connected.clone_from(connected);
    }

    /// The peers on which the member does not count yet. A stalled member serves nothing, and a covered one ends at its next log
    /// segment, so these do not wait.
    pub(super) fn recent(&self, cx: &Context<'_>) -> Vec<u64> {
        self.times.keys().copied().filter(|_| !cx.state.is_covered && !cx.is_stalled()).collect()
    }
}
