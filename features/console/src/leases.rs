//! Leases with their remaining time and keys.

use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Caller, MemberHandle};

use crate::keys::encode;

/// Most leases in one answer. Each needs a request to the leader.
const LEASES_MAX: usize = 200;
/// Number of requests to the leader at the same time.
const REQUESTS: usize = 20;
/// Most keys of a lease in the answer.
const KEYS_MAX: usize = 100;

/// Question for leases.
#[derive(Debug, Deserialize)]
pub(crate) struct Question {
    /// The value of `next` in the previous answer.
    #[serde(default)]
    after: Option<String>,
}

/// Returns leases in the order of their ids.
pub(crate) async fn list(
    member: &MemberHandle,
    caller: &Caller,
    question: Question,
) -> Result<Value, RpcError> {
    // Only the leader knows the remaining time. Without one, each request would wait for its timeout.
    if member.standing().leader == 0 {
        return Err(refusal::NO_LEADER);
    }
    let after = question.after.map(|id| u64::from_str_radix(&id, 16)).transpose();
    let after = after.map_err(|_| RpcError::fixed(tonic::Code::InvalidArgument, "`after` is no lease id"))?;
    let mut ids: Vec<u64> =
        member.lease_ids(caller.clone()).await?.into_iter().map(i64::cast_unsigned).collect();
    ids.sort_unstable();
    let total = ids.len();
    ids.retain(|id| after.is_none_or(|after| *id > after));
    let next = (ids.len() > LEASES_MAX).then(|| format!("{:x}", ids[LEASES_MAX - 1]));
    ids.truncate(LEASES_MAX);
    let mut leases = Vec::new();
    for ids in ids.chunks(REQUESTS) {
        let ask = |id: &u64| {
            let request = pb::LeaseTimeToLiveRequest { id: id.cast_signed(), keys: true };
            member.lease_time_to_live(caller.clone(), request)
        };
        for (id, found) in ids.iter().zip(join_all(ids.iter().map(ask)).await) {
            leases.extend(describe(*id, found));
        }
    }
    Ok(json!({"leases": leases, "total": total, "next": next}))
}

/// Returns `None` for a lease that has expired meanwhile.
fn describe(id: u64, found: Result<pb::LeaseTimeToLiveResponse, RpcError>) -> Option<Value> {
    let id = format!("{id:x}");
    match found {
        Ok(lease) if lease.ttl < 0 => None,
        Ok(lease) => Some(json!({
            "id": id,
            "seconds": lease.ttl,
            "granted_seconds": lease.granted_ttl,
            "key_count": lease.keys.len(),
            "keys": lease.keys.iter().take(KEYS_MAX).map(|key| encode(key)).collect::<Vec<_>>(),
        })),
        Err(error) => Some(json!({"id": id, "error": error.message})),
    }
}
