//! Answers a repeated campaign of Node's `etcd3` with the revision of its first attempt.
//!
//! The library waits for all keys below the revision of the response. If its first attempt has timed out and committed, it would
//! wait for its own key. A sick member keeps the lease of that key alive, so the election would never have a leader again.

use stanchion_api::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use stanchion_api::etcdserverpb::response_op::Response::ResponseRange;
use stanchion_api::etcdserverpb::{RequestOp, ResponseOp, TxnRequest, TxnResponse};

/// The beginning of the keys of elections, after the namespace of the client.
const PREFIX: &[u8] = b"election/";

/// Whether the transaction puts `election/<name>/<lease>`, or else reads that key. A proxy hides the user agent, but only
/// this library writes the lease as a decimal number.
pub(super) fn is_campaign(txn: &TxnRequest) -> bool {
    match (&txn.success[..], &txn.failure[..]) {
        (
            [RequestOp { request: Some(RequestPut(put)) }],
            [RequestOp { request: Some(RequestRange(range)) }],
        ) => {
            put.lease != 0
                && range.key == put.key
                && put.key.windows(PREFIX.len()).any(|part| part == PREFIX)
                && put.key.ends_with(format!("/{}", put.lease).as_bytes())
        }
        _ => false,
    }
}

/// Sets the revision of the response to that of the key, if the campaign has found it unchanged.
pub(super) fn with_first_revision(mut response: TxnResponse) -> TxnResponse {
    if let [ResponseOp { response: Some(ResponseRange(range)) }] = &response.responses[..]
        && let ([pair], Some(header)) = (&range.kvs[..], &mut response.header)
        && pair.version == 1
    {
        header.revision = pair.create_revision;
    }
    response
}
