//! Corruption checks: compare KV hashes with the other members at startup, and periodically on the leader.
//! `stanchion_replica::corruption` evaluates the results.

use std::sync::{Arc, Weak};
use std::time::Duration;

use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, Inspection as _, Reads as _, Writes as _};
use stanchion_mvcc::KvHash;
use stanchion_peer::Asker;
use stanchion_replica::apply::{Applier, CORRUPT};
use stanchion_replica::boot::Identity;
use stanchion_replica::corruption::{
    Compared, LeadersLook, PeerHash, compare_with_peers, differing, find_corrupt,
};
use stanchion_replica::member::OwnRequest;

use super::handle::Handle;
use super::start_error::StartError;
use crate::peers::ask_hashes;

/// Compares this member's recovered store with the stores of the members that respond.
///
/// # Errors
/// [`StartError::Inconsistent`] if a store differs, unless the majority agrees with this member.
pub(super) async fn check_before_serving(
    identity: Identity,
    applier: &Applier,
    asker: &Asker,
) -> Result<(), StartError> {
    let local = format!("{:x}", identity.member_id);
    tracing::info!(local_member_id = local, "starting initial corruption check");
    let store = applier.store().clone();
    let own = tokio::task::spawn_blocking(move || store.hash_kv(0)).await.map_err(std::io::Error::from)??;
    let others = applier.cluster().members().filter(|member| member.id != identity.member_id);
    let others: Vec<_> = others.map(|member| (member.id, member.peer_urls.clone())).collect();
    let peers = ask_hashes(asker, others, identity.cluster_id, own.revision).await;
    let differing = differing(applier.cluster(), identity.member_id, own, &peers);
    if !differing.is_empty() {
        let members: Vec<String> = differing.iter().map(|id| format!("{id:x}")).collect();
        return Err(StartError::Inconsistent { local: identity.member_id, members: members.join(", ") });
    }
    tracing::info!(
        local_member_id = local,
        compared = peers.len(),
        "initial corruption checking passed; no corruption"
    );
    Ok(())
}

/// Compares whole stores every `period` while this member is the leader. Ends when the member stops.
pub(super) async fn keep_comparing(handle: Weak<Handle>, period: Duration) {
    loop {
        tokio::time::sleep(period).await;
        let Some(member) = handle.upgrade() else { return };
        if !member.shared.is_leader() {
            continue;
        }
        if let Err(error) = compare(&member).await {
            tracing::warn!(%error, "failed to check hash KV");
        }
    }
}

/// Runs one check: hashes the local store, requests the peers' hashes, confirms leadership, and hashes the
/// local store again.
async fn compare(handle: &Arc<Handle>) -> Result<(), RpcError> {
    let first = own_hash(handle).await?;
    let peers = ask(handle, first.revision).await;
    handle.read_barrier().await?;
    let second = own_hash(handle).await?;
    let look = LeadersLook { member_id: handle.shared.identity.member_id, first, second };
    let compared = find_corrupt(&handle.shared.view.read().cluster, &look, &peers);
    for member_id in compared.alarms() {
        alarm(handle, *member_id).await?;
    }
    tracing::info!(revision = first.revision, compared = peers.len(), "finished peer corruption check");
    Ok(())
}

/// Compares the hashes taken at compactions every `period` while this member is the leader. Ends when the
/// member stops.
pub(super) async fn keep_comparing_compactions(handle: Weak<Handle>, period: Duration) {
    // Highest revision at which all members had the same hash.
    let mut settled = 0;
    loop {
        tokio::time::sleep(period).await;
        let Some(member) = handle.upgrade() else { return };
        if !member.shared.is_leader() {
            continue;
        }
        if let Err(error) = compare_compactions(&member, &mut settled).await {
            tracing::warn!(%error, "failed to compare compaction hashes");
        }
    }
}

/// Runs one check, from the newest compaction back to the first for which enough members respond.
async fn compare_compactions(handle: &Arc<Handle>, settled: &mut i64) -> Result<(), RpcError> {
    let mut hashes = handle.shared.store.now().compaction_hashes();
    hashes.retain(|hash| hash.revision > *settled);
    hashes.sort_by_key(|hash| std::cmp::Reverse(hash.revision));
    let leader = handle.shared.identity.member_id;
    for own in hashes {
        let peers = ask(handle, own.revision).await;
        let compared = compare_with_peers(&handle.shared.view.read().cluster, leader, own, &peers);
        match compared {
            Compared::Incomplete => continue,
            Compared::Same => *settled = own.revision,
            Compared::Minority(_) | Compared::NoMajority => {
                tracing::error!(revision = own.revision, "Detected compaction hash mismatch");
            }
        }
        for member_id in compared.alarms() {
            alarm(handle, *member_id).await?;
        }
        break;
    }
    tracing::info!(settled, "finished compaction hash check");
    Ok(())
}

pub(super) fn others(handle: &Handle) -> Vec<(u64, Vec<String>)> {
    let own = handle.shared.identity.member_id;
    let view = handle.shared.view.read();
    let others = view.cluster.members().filter(|member| member.id != own);
    others.map(|member| (member.id, member.peer_urls.clone())).collect()
}

async fn ask(handle: &Handle, revision: i64) -> Vec<PeerHash> {
    let cluster_id = handle.shared.identity.cluster_id;
    let asker = handle.peers.asker().within(handle.config.request_timeout);
    ask_hashes(&asker, others(handle), cluster_id, revision).await
}

/// Returns the hash of the local store at the current revision.
async fn own_hash(handle: &Handle) -> Result<KvHash, RpcError> {
    let answer = handle.hash_kv(0).await?;
    Ok(KvHash {
        hash: answer.hash,
        compact_revision: answer.compact_revision,
        revision: answer.hash_revision,
    })
}

/// Raises the `CORRUPT` alarm in the cluster. It blocks writes until an operator disarms it. The id is 0 if no
/// majority tells which member is wrong.
async fn alarm(handle: &Arc<Handle>, member_id: u64) -> Result<(), RpcError> {
    tracing::error!(
        corrupt_member = %format_args!("{member_id:x}"),
        "found data inconsistency with peers; raising the CORRUPT alarm"
    );
    let OwnRequest { kind, body, .. } = OwnRequest::raise(CORRUPT, member_id);
    handle.propose(Caller::Server, kind, body).await.map(drop)
}
