//! Log lines for operators when this member loses its quorum, and when a leader exists again.

use std::sync::Weak;
use std::time::{Duration, Instant};

use super::handle::Handle;
use crate::shared::Shared;

/// Logs each loss of the quorum that lasts longer than `delay`, and its end. Ends when the member stops.
pub(super) async fn report(handle: Weak<Handle>, delay: Duration) {
    while report_one(&handle, delay).await.is_some() {}
}

/// Waits for the next loss and its end. Returns `None` when the member stops.
async fn report_one(handle: &Weak<Handle>, delay: Duration) -> Option<()> {
    // A follower can have a leader without a connection to the other followers.
    let is_lost = |shared: &Shared| shared.leader() == 0 && !shared.reaches_quorum();
    until(handle, is_lost).await?;
    let began = Instant::now();
    tokio::time::sleep(delay).await;
    {
        let member = handle.upgrade()?;
        if !is_lost(&member.shared) {
            return Some(());
        }
        let missing = member.shared.missing_voters();
        tracing::warn!(missing_members = ?missing, "no quorum: writes are refused until more members are back");
    }
    until(handle, |shared| shared.leader() != 0).await?;
    let member = handle.upgrade()?;
    let missing = member.shared.missing_voters();
    tracing::info!(took = ?began.elapsed(), missing_members = ?missing, "the quorum is back: writes are accepted");
    Some(())
}

/// Waits for a state of leadership and connections. Returns `None` when the member stops.
async fn until(handle: &Weak<Handle>, reached: impl Fn(&Shared) -> bool) -> Option<()> {
    let (mut leader, mut peers) = {
        let member = handle.upgrade()?;
        (member.shared.leader_changes.subscribe(), member.shared.active_peers.subscribe())
    };
    while !reached(&handle.upgrade()?.shared) {
        tokio::select! {
            changed = leader.changed() => changed.ok()?,
            changed = peers.changed() => changed.ok()?,
        }
    }
    Some(())
}
