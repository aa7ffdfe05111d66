//! Repeats a read or a transaction at a sound member, after this one has refused it for a damaged row.
//!
//! Go's `Mutex` and `Election` keep their key after a failed read of their queue, which holds up all later waiters. So the member
//! tries that read before it proposes the key.

use std::sync::Arc;

use bytes::Bytes;
use stanchion_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use stanchion_api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use stanchion_api::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use stanchion_api::keys::prefix_end;
use stanchion_member::Encoded;
use stanchion_member::refusal::{DAMAGED, NOT_SERVING_YET, RpcError, TIMEOUT};
use tokio::time::timeout;
use tonic::Code;

use crate::Front;
use crate::calls::admission::Call;
use crate::calls::library::Library;
use crate::calls::tunnel::{TXN, tunnel, unary};

/// A repeated call may take this fraction of the memory for clients.
const MEMORY_SHARE: usize = 8;

fn is_damage(refusal: &RpcError) -> bool {
    refusal.message.starts_with(&*DAMAGED.message)
}

/// Repeats a call at the substitute if `refusal` is for damage. The call must have had no effect.
pub(super) async fn repeat<M: prost::Message + Default>(
    front: &Arc<Front>,
    call: &Call,
    (path, request): (&str, Bytes),
    refusal: RpcError,
) -> Result<Encoded<M>, RpcError> {
    let (origin, policy) = (&call.requester.origin, front.diverted.policy());
    if !is_damage(&refusal) || refusal.code != Code::Unavailable || policy.refuses_keys() {
        return Err(refusal);
    }
    let substitute = match policy.substitute_for_rows().filter(|_| !origin.is_tunnel()) {
        Some(substitute) if tunnel(front, origin, substitute).await.is_some() => substitute,
        // The client repeats a transaction only after this error.
        _ if path == TXN && call.library == Library::Go => return Err(NOT_SERVING_YET),
        _ => return Err(refusal),
    };
    front.metrics.server.forwarded_calls.inc();
    let limit = (front.limits.client_memory / MEMORY_SHARE).max(front.limits.max_message_bytes());
    let response = unary(front, origin, &call.caller, substitute, (path, request), limit).await;
    let response = response.ok_or(if path == TXN { TIMEOUT } else { refusal })??;
    let response = front.until_sent(&call.requester, Encoded::from_bytes(response));
    // The client's next watcher must not start before this response. A failure leaves the response valid.
    drop(timeout(front.limits.election_timeout, front.backend.member()?.read_barrier()).await);
    Ok(response)
}

/// The first read of the waiter that this transaction queues: the holder of a mutex, or the last candidate of an election.
/// A registry can have the keys of an election, and many of them, so their list must be brief.
pub(super) fn first_read(txn: &TxnRequest, is_brief: impl Fn(&RangeRequest) -> bool) -> Option<RangeRequest> {
    let [RequestOp { request: Some(RequestPut(put)) }, rest @ ..] = &txn.success[..] else { return None };
    match rest {
        _ if put.lease == 0 => None,
        [RequestOp { request: Some(RequestRange(range)) }] => (range.limit == 1).then(|| range.clone()),
        // A campaign reads its key if that exists. A proclamation does not.
        [] if !txn.failure.is_empty() => {
            let key = put.key.slice_ref(put.key.strip_suffix(format!("{:x}", put.lease).as_bytes())?);
            let all =
                RangeRequest { range_end: prefix_end(&key), key, keys_only: true, ..Default::default() };
            (all.key.ends_with(b"/") && is_brief(&all)).then(|| RangeRequest {
                limit: 1,
                keys_only: false,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                ..all
            })
        }
        _ => None,
    }
}

/// Fails if `read` meets damage. The transaction has its own checks for all other errors.
pub(super) async fn check(front: &Arc<Front>, call: &Call, read: RangeRequest) -> Result<(), RpcError> {
    match front.read(call, RangeRequest { serializable: true, ..read }).await {
        Err(refusal) if is_damage(&refusal) => Err(refusal),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn only_a_key_that_is_named_after_its_lease_is_a_candidate() {
        for (key, lease, queue) in
            [("e/1f", 31, Some("e/")), ("e/21f", 31, None), ("e/a", 31, None), ("e/0", 0, None)]
        {
            let put = RequestPut(PutRequest { key: key.into(), lease, ..Default::default() });
            let txn = TxnRequest { success: vec![RequestOp { request: Some(put) }], ..Default::default() };
            assert_eq!(first_read(&txn, |_| true), None, "a proclamation");
            let txn = TxnRequest { failure: vec![RequestOp::default()], ..txn };
            assert_eq!(first_read(&txn, |_| true).map(|it| it.key), queue.map(Into::into), "{key}");
            assert_eq!(first_read(&txn, |_| false), None);
        }
    }
}
