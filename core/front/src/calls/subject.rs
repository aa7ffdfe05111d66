//! The keys that a request concerns, for its flow and for the log, and whether limits apply to it.

use std::any::Any;

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::{v3electionpb as el, v3lockpb as lk};

/// Maximum length of a key in a log line, in bytes.
const LOGGED_BYTES_MAX: usize = 256;

/// The first range of a request. Both keys are empty if it has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subject {
    pub(crate) key: Bytes,
    pub(crate) range_end: Bytes,
    /// Whether it counts towards its client's rate. Deletions and the calls that keep a cluster running do not.
    pub(crate) is_rated: bool,
}

impl Subject {
    pub(crate) fn of(request: &dyn Any) -> Subject {
        let rated = |key: &Bytes, range_end: &Bytes| Subject {
            key: key.clone(),
            range_end: range_end.clone(),
            is_rated: true,
        };
        let unrated = |key, range_end| Subject { is_rated: false, ..rated(key, range_end) };
        let none = &Bytes::new();
        if let Some(range) = request.downcast_ref::<pb::RangeRequest>() {
            rated(&range.key, &range.range_end)
        } else if let Some(put) = request.downcast_ref::<pb::PutRequest>() {
            rated(&put.key, none)
        } else if let Some(txn) = request.downcast_ref::<pb::TxnRequest>() {
            let (key, range_end) = first_range(txn).unwrap_or((none, none));
            let puts = has(txn, |op| matches!(op, Op::RequestPut(_)));
            let deletes = has(txn, |op| matches!(op, Op::RequestDeleteRange(_)));
            Subject { is_rated: puts || !deletes, ..rated(key, range_end) }
        } else if let Some(delete) = request.downcast_ref::<pb::DeleteRangeRequest>() {
            unrated(&delete.key, &delete.range_end)
        } else if let Some(lock) = request.downcast_ref::<lk::LockRequest>() {
            rated(&lock.name, none)
        } else if let Some(unlock) = request.downcast_ref::<lk::UnlockRequest>() {
            unrated(&unlock.key, none)
        } else if let Some(campaign) = request.downcast_ref::<el::CampaignRequest>() {
            rated(&campaign.name, none)
        } else if let Some(leader) = request.downcast_ref::<el::LeaderRequest>() {
            rated(&leader.name, none)
        } else if let Some(proclaim) = request.downcast_ref::<el::ProclaimRequest>() {
            rated(proclaim.leader.as_ref().map_or(none, |leader| &leader.key), none)
        } else {
            let is_rated = request.is::<pb::LeaseGrantRequest>() || request.is::<pb::AuthenticateRequest>();
            Subject { is_rated, ..Subject::default() }
        }
    }
}

/// Formats a key for the log.
pub(crate) fn logged(key: &[u8]) -> String {
    key[..key.len().min(LOGGED_BYTES_MAX)].escape_ascii().to_string()
}

fn operations(txn: &pb::TxnRequest) -> impl Iterator<Item = &Op> {
    txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref())
}

fn has(txn: &pb::TxnRequest, is_wanted: fn(&Op) -> bool) -> bool {
    operations(txn)
        .any(|op| if let Op::RequestTxn(nested) = op { has(nested, is_wanted) } else { is_wanted(op) })
}

fn first_range(txn: &pb::TxnRequest) -> Option<(&Bytes, &Bytes)> {
    static NONE: Bytes = Bytes::new();
    let range = operations(txn).find_map(|op| match op {
        Op::RequestRange(range) => Some((&range.key, &range.range_end)),
        Op::RequestPut(put) => Some((&put.key, &NONE)),
        Op::RequestDeleteRange(delete) => Some((&delete.key, &delete.range_end)),
        Op::RequestTxn(nested) => first_range(nested),
    });
    range.or_else(|| txn.compare.first().map(|compare| (&compare.key, &compare.range_end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_and_maintenance_have_no_rate() {
        let txn = |ops: &[&Op]| pb::TxnRequest {
            success: ops.iter().map(|op| pb::RequestOp { request: Some((*op).clone()) }).collect(),
            ..Default::default()
        };
        let delete = Op::RequestDeleteRange(pb::DeleteRangeRequest { key: "d".into(), ..Default::default() });
        let get = Op::RequestRange(pb::RangeRequest { key: "g".into(), ..Default::default() });
        let put = Op::RequestPut(pb::PutRequest { key: "p".into(), ..Default::default() });
        let nested = Op::RequestTxn(txn(&[&put]));
        for (request, key, is_rated) in [
            (&txn(&[&delete, &get]) as &dyn Any, "d", false),
            (&txn(&[&delete, &nested]), "d", true),
            (&txn(&[&nested]), "p", true),
            (&txn(&[&get]), "g", true),
            (&pb::DeleteRangeRequest::default(), "", false),
            (&pb::LeaseRevokeRequest::default(), "", false),
            (&pb::CompactionRequest::default(), "", false),
            (&pb::StatusRequest::default(), "", false),
            (&pb::AuthenticateRequest::default(), "", true),
        ] {
            let subject = Subject::of(request);
            assert_eq!((&subject.key[..], subject.is_rated), (key.as_bytes(), is_rated));
        }
    }
}
