//! The first election after a start, which need not wait for a whole election timeout.

use std::sync::Weak;
use std::time::Duration;

use crate::inboxes::ToRaft;
use crate::runtime::requests::handle::Handle;

/// Term of the first entries of a new cluster. It has no leader.
const FOUNDING_TERM: u64 = 1;

/// Shortens the wait for the first leader once a quorum is connected and no leader is known.
///
/// With pre-vote, this member asks for votes at each of the following ticks. That disturbs no leader. Without it, two
/// ticks of the election timeout remain for a leader to send a heartbeat.
pub(crate) async fn shorten(handle: Weak<Handle>, start_term: u64, ticks: u32, tick: Duration) {
    let Some(mut active_peers) = handle.upgrade().map(|handle| handle.shared.active_peers.subscribe()) else {
        return;
    };
    while handle.upgrade().is_some_and(|handle| !handle.shared.reaches_quorum()) {
        if active_peers.changed().await.is_err() {
            return;
        }
    }
    let send = |input| match handle.upgrade() {
        Some(handle) if handle.shared.leader() == 0 => {
            handle.proposer.send(input);
            true
        }
        _ => false,
    };
    if !send(ToRaft::AdvanceElection(ticks)) {
        return;
    }
    tracing::info!(
        forward_ticks = ticks,
        active_remote_members = *active_peers.borrow(),
        "initialized peer connections; fast-forwarding election ticks"
    );
    if start_term > FOUNDING_TERM {
        tokio::time::sleep(tick * 2).await;
    }
    for _ in 0..ticks {
        // A candidate that got this member's vote has a newer term. The report then has no effect.
        if !send(ToRaft::LeaderEnded { leader: 0, term: start_term }) {
            return;
        }
        tokio::time::sleep(tick).await;
    }
}
