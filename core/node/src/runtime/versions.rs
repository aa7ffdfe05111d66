//! Maintenance of the cluster version and of the storage version. The leader derives the former from the
//! members' releases; each member updates the latter in its database. `stanchion_replica::version` contains
//! the rules.

use std::sync::{Arc, Weak};
use std::time::Duration;

use prost::Message as _;
use stanchion_api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use stanchion_api::raft_request::RequestKind;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, ETCD_VERSION, State as _, Writes as _};
use stanchion_mvcc::{Applied, schema};
use stanchion_replica::version::{
    Known, Version, downgrade_is_over, next_cluster_version, next_storage_version,
};
use tokio::sync::oneshot;

use super::handle::Handle;
use crate::inboxes::ToRaft;
use crate::shared::own_version;

/// Interval between two checks.
const INTERVAL: Duration = Duration::from_secs(4);

/// Runs a check every [`INTERVAL`] and after each leader change. Ends when the member stops.
pub(super) async fn check_periodically(handle: Weak<Handle>) {
    let Some(mut leader_changes) = handle.upgrade().map(|handle| handle.shared.leader_changes.subscribe())
    else {
        return;
    };
    loop {
        let Some(member) = handle.upgrade() else { return };
        if let Err(error) = check(&member).await {
            tracing::warn!(%error, "failed to update cluster version");
        }
        drop(member);
        if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, leader_changes.changed()).await {
            return;
        }
    }
}

/// Runs one check: proposes a new cluster version if this member is the leader, and updates the storage
/// version.
pub(super) async fn check(handle: &Arc<Handle>) -> Result<(), RpcError> {
    if handle.shared.is_leader() {
        handle.peers.learn_versions().await;
        let known = known(handle);
        let held = |next: &Version| {
            handle.config.hold_cluster_version && known.cluster.is_some_and(|now| *next > now)
        };
        if let Some(next) = next_cluster_version(known).filter(|next| !held(next)) {
            let request = ClusterVersionSetRequest { ver: next.full() }.encode_to_vec();
            handle.propose(Caller::default(), RequestKind::ClusterVersionSet, request.into()).await?;
            tracing::info!(cluster_version = %next, "cluster version is updated");
        }
    }
    bring_storage(handle).await;
    Ok(())
}

/// Checks every `period` whether all members run the target version of a downgrade. Ends when the member
/// stops.
pub(super) async fn keep_ending_downgrades(handle: Weak<Handle>, period: Duration) {
    loop {
        tokio::time::sleep(period).await;
        let Some(member) = handle.upgrade() else { return };
        if let Err(error) = end_downgrade(&member).await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    }
}

/// Ends the cluster's downgrade if this member is the leader and all members run the target version.
async fn end_downgrade(handle: &Arc<Handle>) -> Result<(), RpcError> {
    let is_enabled = handle.shared.view.read().downgrade.enabled;
    if !is_enabled || !handle.shared.is_leader() {
        return Ok(());
    }
    handle.peers.learn_versions().await;
    let known = known(handle);
    if next_cluster_version(known).is_none() && downgrade_is_over(known) {
        let request = DowngradeInfoSetRequest { enabled: false, ver: String::new() }.encode_to_vec();
        handle.propose(Caller::default(), RequestKind::DowngradeInfoSet, request.into()).await?;
        tracing::info!("the cluster has been downgraded");
    }
    Ok(())
}

fn known(handle: &Handle) -> Known {
    let view = handle.shared.view.read();
    let versions = handle.shared.member_versions.lock();
    let running = |id: u64| {
        if id == handle.shared.identity.member_id { Some(own_version()) } else { versions.get(&id).copied() }
    };
    // If one version is unknown, the lowest and the highest are unknown, too.
    let all = view.cluster.members().map(|member| running(member.id)).collect::<Option<Vec<_>>>();
    let all = all.unwrap_or_default();
    let downgrade = view.downgrade.enabled.then(|| Version::parse(&view.downgrade.target_version)).flatten();
    Known {
        cluster: view.cluster_version.as_deref().and_then(Version::parse),
        lowest_member: all.iter().min().copied(),
        highest_member: all.iter().max().copied(),
        downgrade,
    }
}

/// Updates the storage version in the database to match the cluster version.
///
/// With `hold_cluster_version` it never rises, so that the release that wrote the directory can use it again.
async fn bring_storage(handle: &Handle) {
    let versions = handle.versions();
    let read = |text: &Option<String>| text.as_deref().and_then(Version::parse);
    let (cluster, stored) = (read(&versions.cluster), read(&versions.storage));
    let Some(next) = next_storage_version(cluster, stored) else { return };
    if handle.config.hold_cluster_version && stored.is_some() && next > stored {
        return;
    }
    // Without an applied term, the database looks like one of release 3.4. Its version is set after the first
    // entry.
    if handle.shared.store.now().applied() == Applied::default() {
        return;
    }
    // Write a snapshot record first, so that the next release need not read log entries in another release's
    // format. In the opposite order, a crash could leave a storage version whose release cannot read the log.
    let (done, truncated) = oneshot::channel();
    handle.proposer.send(ToRaft::Truncate(done));
    if truncated.await.is_err() {
        return;
    }
    let text = next.map(Version::full);
    let store = handle.shared.store.now();
    let mut txn = store.write();
    schema::put_storage_version(&mut txn, text.as_deref());
    let _ = txn.end();
    handle.to_committer.notice_changes(&store);
    tracing::info!(new_storage_version = text.as_deref().unwrap_or("3.5.0"), "updated storage version");
    if versions.downgrade.enabled {
        tracing::info!(
            target_version = versions.downgrade.target_version,
            server_version = ETCD_VERSION,
            "The server is ready to downgrade"
        );
    }
}

#[cfg(test)]
pub(super) mod tests;
