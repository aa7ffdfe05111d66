//! Effects of an applied entry: the response for the waiting call, events for watchers, changes for other
//! parts of the member.

use std::sync::Arc;

use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_mvcc::{KeyValueRef, Written};

use super::{ApplyError, AuthReply, DeferredTxn};

/// Response to a committed request. Its header contains only the revision; `front` adds the other fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Response to a put.
    Put(pb::PutResponse),
    /// Response to a delete.
    DeleteRange(pb::DeleteRangeResponse),
    /// Response to a transaction.
    Txn(pb::TxnResponse),
    /// Response to a transaction whose ranges exceed [`Applier::limit_ranges`](super::Applier::limit_ranges).
    DeferredTxn(Box<DeferredTxn>),
    /// Response to a range that went through the log.
    Range(pb::RangeResponse),
    /// Response to a compaction. The revision is accepted, and rows are removed in the background.
    Compaction(pb::CompactionResponse),
    /// Response to a lease grant.
    LeaseGrant(pb::LeaseGrantResponse),
    /// Response to a lease revocation.
    LeaseRevoke(pb::LeaseRevokeResponse),
    /// Response to a checkpoint of leases.
    LeaseCheckpoint(pb::LeaseCheckpointResponse),
    /// Response to an alarm request.
    Alarm(pb::AlarmResponse),
    /// Response to a request about users and roles.
    Auth(AuthReply),
    /// Response without content.
    Done,
}

/// Effect of one entry.
#[derive(Debug)]
pub struct Effect {
    /// Kind of the request; `None` for a membership change or an unreadable entry.
    pub kind: Option<RequestKind>,
    /// Id under which the proposer waits; 0 if there is none.
    pub id: u64,
    /// Response for the proposer.
    pub result: Result<Reply, ApplyError>,
    /// Revision and its events, if the entry created a revision.
    pub events: Option<(i64, Arc<[stanchion_watch::Event]>)>,
    /// The database exceeds its quota: propose the alarm.
    pub raise_no_space: bool,
    /// Size of all keys and values that were put, in bytes.
    pub put_bytes: u64,
}

impl Effect {
    /// An entry without effect and without a waiting proposer.
    pub(crate) fn silent() -> Effect {
        Effect {
            kind: None,
            id: 0,
            result: Ok(Reply::Done),
            events: None,
            raise_no_space: false,
            put_bytes: 0,
        }
    }
}

/// Events of a write transaction for watchers. Each is encoded once as `mvccpb.Event`.
pub(super) fn watch_events(written: &Written) -> Option<(i64, Arc<[stanchion_watch::Event]>)> {
    if written.events.is_empty() {
        return None;
    }
    Some((written.revision, written.events.iter().map(stanchion_watch::Event::from).collect()))
}

/// Size of the keys and values that a transaction has put, in bytes.
pub(super) fn put_bytes(written: &Written) -> u64 {
    let size = |event: &stanchion_mvcc::Event| {
        KeyValueRef::decode(&event.kv).map_or(0, |kv| (kv.key.len() + kv.value.len()) as u64)
    };
    written.events.iter().filter(|event| !event.delete).map(size).sum()
}
