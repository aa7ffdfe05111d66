//! The load of the clients on all members.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_checks::flows::Flows;
use stanchion_member::MemberHandle;
use stanchion_member::refusal::RpcError;
use tokio::time::timeout;

/// Longest wait for the report of a member.
const WAIT: Duration = Duration::from_secs(1);
/// Maximum number of flows in an answer.
const FLOWS_MAX: usize = 1000;

/// Returns the same flows as `ctl top`.
pub(crate) async fn list(own: &MemberHandle) -> Result<Value, RpcError> {
    let ask = |member: pb::Member| async move {
        let reported = match timeout(WAIT, own.flows(member.id)).await {
            Ok(reported) => reported.map_err(|error| error.to_string()),
            Err(_) => Err("it does not answer".to_owned()),
        };
        (if member.name.is_empty() { format!("{:x}", member.id) } else { member.name }, reported)
    };
    let mut flows = Flows::of(join_all(own.members(false).await?.into_iter().map(ask)).await);
    flows.flows.truncate(FLOWS_MAX);
    Ok(json!(flows))
}
