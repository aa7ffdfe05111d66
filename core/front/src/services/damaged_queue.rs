//! Refuses a waiter of Go's `Mutex` or `Election` before its key commits, if it would read a damaged row of the queue.
//!
//! The library keeps its key after that read has failed, and the key would hold up all later waiters.

use std::sync::Arc;

use stanchion_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use stanchion_api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use stanchion_api::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use stanchion_api::keys::prefix_end;
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError};
use tonic::Code;

use crate::Front;
use crate::calls::admission::Call;
use crate::calls::library::Library;

/// The first read of the waiter that this transaction queues: the holder of a mutex, or the last candidate of an election.
pub(super) fn first_read(txn: &TxnRequest) -> Option<RangeRequest> {
    let [RequestOp { request: Some(RequestPut(put)) }, rest @ ..] = &txn.success[..] else { return None };
    match rest {
        _ if put.lease == 0 => None,
        [RequestOp { request: Some(RequestRange(range)) }] => (range.limit == 1).then(|| range.clone()),
        [] => {
            let key = put.key.slice_ref(put.key.strip_suffix(format!("{:x}", put.lease).as_bytes())?);
            key.ends_with(b"/").then(|| RangeRequest {
                range_end: prefix_end(&key),
                key,
                limit: 1,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                ..Default::default()
            })
        }
        _ => None,
    }
}

/// Fails if `read` meets damage. The transaction has its own checks for all other errors.
pub(super) async fn check(front: &Arc<Front>, call: &Call, read: RangeRequest) -> Result<(), RpcError> {
    match front.read(call, RangeRequest { serializable: true, ..read }).await {
        Err(refusal) if call.requester.origin.note_damage(&refusal) => {
            let can_move = call.library == Library::Go && refusal.code == Code::Unavailable;
            Err(if can_move { NOT_SERVING_YET } else { refusal })
        }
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
            assert_eq!(first_read(&txn).map(|it| it.key), queue.map(Into::into), "{key}");
        }
    }
}
