//! The first proposal of a member: its name and its client URLs.

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use stanchion_api::raft_request::RequestKind;
use stanchion_member::{Caller, Writes as _};

use crate::runtime::requests::handle::Handle;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Proposes the attributes until they are applied.
pub(crate) async fn publish(member: &Handle, attributes: Attributes) {
    let member_id = member.shared.identity.member_id;
    let request = ClusterMemberAttrSetRequest { member_id, member_attributes: Some(attributes) };
    let request = Bytes::from(request.encode_to_vec());
    loop {
        let began = Instant::now();
        match member.propose(Caller::default(), RequestKind::ClusterMemberAttrSet, request.clone()).await {
            Ok(_) => return tracing::info!("published local member to cluster through raft"),
            // Only the next start can succeed. The supervisor has logged the cause.
            Err(_) if member.shared.supervision.is_stalled() => std::future::pending().await,
            Err(_) if member.shared.arrivals.lock().any_since(began) => {
                tracing::info!("waiting for the leader's database snapshot before serving clients");
            }
            Err(error) => tracing::warn!(%error, "failed to publish local member to cluster through raft"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
