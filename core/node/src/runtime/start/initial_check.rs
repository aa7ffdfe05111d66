//! etcd's initial corruption check: compares the store with those of the other members before raft starts.

use stanchion_peer::Asker;
use stanchion_replica::apply::Applier;
use stanchion_replica::boot::Identity;
use stanchion_replica::corruption::differing;

use crate::peers::{ask_hashes, others};
use crate::runtime::start::error::StartError;

/// Compares this member's recovered store with the stores of the members that respond.
///
/// # Errors
/// [`StartError::Inconsistent`] if a store differs, unless the majority agrees with this member.
pub(crate) async fn check_before_serving(
    identity: Identity,
    applier: &Applier,
    asker: &Asker,
) -> Result<(), StartError> {
    let local = format!("{:x}", identity.member_id);
    tracing::info!(local_member_id = local, "starting initial corruption check");
    let store = applier.store().clone();
    let own = tokio::task::spawn_blocking(move || store.hash_kv(0)).await.map_err(std::io::Error::from)??;
    let others = others(applier.cluster(), identity.member_id);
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
