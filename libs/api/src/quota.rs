//! The database quota: the cost of requests, and the check of the quota.
//!
//! As in etcd, a member checks the quota twice. Before a proposal, it refuses a request that does not fit. When it applies
//! the entry, a request that no longer fits still takes effect, but raises the `NOSPACE` alarm.

use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

/// Overhead of a put in bytes, in addition to key and value.
const PUT_OVERHEAD: u64 = 256;

/// Cost of a new lease in bytes.
pub const LEASE_COST: u64 = 64;

/// Cost of a put in bytes.
#[must_use]
pub fn put_cost(request: &PutRequest) -> u64 {
    PUT_OVERHEAD + (request.key.len() + request.value.len()) as u64
}

/// Cost of a transaction in bytes: that of its more expensive branch.
#[must_use]
pub fn txn_cost(request: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| -> u64 {
        let cost = |op: &RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => put_cost(put),
            Some(Request::RequestTxn(txn)) => txn_cost(txn),
            _ => 0,
        };
        ops.iter().map(cost).sum()
    };
    branch(&request.success).max(branch(&request.failure))
}

/// Whether a request with this `cost` fits into a database of `size` bytes. Without a quota every request fits, and
/// a request without cost always does.
#[must_use]
pub fn fits(cost: u64, size: u64, quota: Option<u64>) -> bool {
    cost == 0 || quota.is_none_or(|quota| size.saturating_add(cost) < quota)
}
