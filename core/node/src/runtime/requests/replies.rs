//! Results of applied entries in the form of etcd's responses and errors.

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Encoded, with_header};
use stanchion_replica::apply::{ApplyError, AuthReply, DeferredTxn, Reply};
use stanchion_replica::membership::ChangeError;

use crate::runtime::requests::deferred;
use crate::shared::Shared;

/// Encodes a response with its header. Responses without a revision of their own get that of the store.
pub(crate) fn encode<M>(reply: Reply, shared: &Shared) -> Encoded<M> {
    fn fill<R: Message>(
        mut message: R,
        current: pb::ResponseHeader,
        header: fn(&mut R) -> &mut Option<pb::ResponseHeader>,
    ) -> Bytes {
        let header = header(&mut message);
        let revision = header.as_ref().map_or(current.revision, |header| header.revision);
        *header = Some(pb::ResponseHeader { revision, ..current });
        message.encode_to_vec().into()
    }
    let store = shared.store.now();
    let current = shared.header(store.revision());
    let bytes = match reply {
        Reply::DeferredTxn(txn) => {
            let DeferredTxn { mut response, rows, snapshot } = *txn;
            let header = shared.header(snapshot.revision());
            response.header = Some(header);
            return deferred::response(
                header,
                Response::ResponseTxn(response),
                rows,
                snapshot,
                &store,
                shared,
            );
        }
        Reply::Put(m) => fill(m, current, |m| &mut m.header),
        Reply::DeleteRange(m) => fill(m, current, |m| &mut m.header),
        Reply::Txn(m) => fill(m, current, |m| &mut m.header),
        Reply::Range(m) => fill(m, current, |m| &mut m.header),
        Reply::Compaction(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseGrant(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseRevoke(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseCheckpoint(m) => fill(m, current, |m| &mut m.header),
        Reply::Alarm(m) => fill(m, current, |m| &mut m.header),
        Reply::Auth(AuthReply { revision, response, .. }) => {
            with_header(&pb::ResponseHeader { revision, ..current }, &response)
        }
        Reply::Done => Bytes::new(),
    };
    Encoded::from_parts(bytes, Vec::new())
}

/// Converts an apply error into etcd's error.
pub(crate) fn error_of(refusal: ApplyError) -> RpcError {
    match refusal {
        ApplyError::KeyNotFound => refusal::KEY_NOT_FOUND,
        ApplyError::EmptyKey => refusal::EMPTY_KEY,
        ApplyError::LeaseNotFound => refusal::LEASE_NOT_FOUND,
        ApplyError::LeaseExists => refusal::LEASE_EXISTS,
        ApplyError::LeaseTtlTooLarge => refusal::LEASE_TTL_TOO_LARGE,
        ApplyError::Compacted => refusal::COMPACTED,
        ApplyError::Future => refusal::FUTURE_REVISION,
        ApplyError::NoSpace => refusal::NO_SPACE,
        ApplyError::Corrupt => refusal::CORRUPT,
        ApplyError::Damaged { what } => crate::shared::damaged(&what),
        // Clients know that a write with this error may have taken effect.
        ApplyError::Unanswered => refusal::TIMEOUT,
        ApplyError::Membership(error) => match error {
            ChangeError::IdExists => refusal::MEMBER_EXISTS,
            ChangeError::IdRemoved | ChangeError::IdNotFound => refusal::MEMBER_NOT_FOUND,
            ChangeError::PeerUrlExists => refusal::PEER_URL_EXISTS,
            ChangeError::NotLearner => refusal::NOT_A_LEARNER,
            ChangeError::TooManyLearners => refusal::TOO_MANY_LEARNERS,
        },
        ApplyError::Auth(error) => error.into(),
        ApplyError::Unknown { what } => RpcError::unknown(what),
    }
}
