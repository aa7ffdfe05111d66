//! `--namespace`: adds a prefix to the keys of requests, and removes it from responses. Without a prefix, messages are not
//! decoded.

use bytes::Bytes;
use prost::Message;
use stanchion_client::grpc::Method;
use stanchion_client::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use stanchion_client::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use stanchion_client::proto::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use stanchion_client::wrap::Prefix;
use stanchion_client::{Operation, Outcome};
use stanchion_member::refusal::RpcError;

use super::cluster::refusal;

/// Decodes a message, changes it and encodes it.
fn edited<M: Message + Default>(message: &Bytes, change: impl FnOnce(&mut M)) -> Result<Bytes, RpcError> {
    let mut decoded = M::decode(message.clone()).map_err(RpcError::unknown)?;
    change(&mut decoded);
    Ok(decoded.encode_to_vec().into())
}

/// Wraps a message into an operation or an outcome, changes it and unwraps it.
macro_rules! wrapped {
    ($bytes:ident, $message:ty, $kind:ident::$variant:ident, $change:expr) => {{
        let mut whole = $kind::$variant(<$message>::decode($bytes.clone()).map_err(RpcError::unknown)?);
        $change(&mut whole)?;
        let $kind::$variant(changed) = whole else { unreachable!("a prefix changes only keys") };
        Ok(changed.encode_to_vec().into())
    }};
}

/// Moves the keys of a request below the prefix.
pub(super) fn enter(prefix: &Prefix, method: Method, request: &Bytes) -> Result<Bytes, RpcError> {
    if prefix.is_empty() {
        return Ok(request.clone());
    }
    let enter = |operation: &mut Operation| prefix.enter(operation).map_err(refusal);
    let add = |key: &mut Bytes| *key = prefix.add(key);
    let enter_leader = |leader: &mut Option<LeaderKey>| {
        if let Some(leader) = leader {
            leader.name = prefix.add(&leader.name);
            leader.key = prefix.add(&leader.key);
        }
    };
    match method {
        Method::Range | Method::RangeStream => {
            wrapped!(request, RangeRequest, Operation::RequestRange, enter)
        }
        Method::Put => wrapped!(request, PutRequest, Operation::RequestPut, enter),
        Method::DeleteRange => wrapped!(request, DeleteRangeRequest, Operation::RequestDeleteRange, enter),
        Method::Txn => wrapped!(request, TxnRequest, Operation::RequestTxn, enter),
        Method::Lock => edited::<LockRequest>(request, |request| add(&mut request.name)),
        Method::Unlock => edited::<UnlockRequest>(request, |request| add(&mut request.key)),
        Method::Campaign => edited::<CampaignRequest>(request, |request| add(&mut request.name)),
        Method::Leader | Method::Observe => {
            edited::<LeaderRequest>(request, |request| add(&mut request.name))
        }
        Method::Proclaim => edited::<ProclaimRequest>(request, |request| enter_leader(&mut request.leader)),
        Method::Resign => edited::<ResignRequest>(request, |request| enter_leader(&mut request.leader)),
        _ => Ok(request.clone()),
    }
}

/// Removes the prefix from the keys of a response.
pub(super) fn leave(prefix: &Prefix, method: Method, response: Bytes) -> Result<Bytes, RpcError> {
    if prefix.is_empty() {
        return Ok(response);
    }
    let response = &response;
    let leave = |outcome: &mut Outcome| {
        prefix.leave(outcome);
        Ok::<_, RpcError>(())
    };
    match method {
        Method::Range => wrapped!(response, RangeResponse, Outcome::ResponseRange, leave),
        Method::Put => wrapped!(response, PutResponse, Outcome::ResponsePut, leave),
        Method::DeleteRange => wrapped!(response, DeleteRangeResponse, Outcome::ResponseDeleteRange, leave),
        Method::Txn => wrapped!(response, TxnResponse, Outcome::ResponseTxn, leave),
        Method::RangeStream => edited::<RangeStreamResponse>(response, |response| {
            let pairs = response.range_response.iter_mut().flat_map(|range| &mut range.kvs);
            pairs.for_each(|pair| prefix.strip(&mut pair.key));
        }),
        Method::LeaseTimeToLive => edited::<LeaseTimeToLiveResponse>(response, |response| {
            // The lease may have keys outside of the namespace.
            response.keys.retain(|key| key.starts_with(&prefix.add(b"")));
            response.keys.iter_mut().for_each(|key| prefix.strip(key));
        }),
        Method::Lock => edited::<LockResponse>(response, |response| prefix.strip(&mut response.key)),
        Method::Campaign => edited::<CampaignResponse>(response, |response| {
            if let Some(leader) = &mut response.leader {
                prefix.strip(&mut leader.name);
                prefix.strip(&mut leader.key);
            }
        }),
        Method::Leader | Method::Observe => edited::<LeaderResponse>(response, |response| {
            response.kv.iter_mut().for_each(|pair| prefix.strip(&mut pair.key));
        }),
        _ => Ok(response.clone()),
    }
}

#[cfg(test)]
mod tests {
    use stanchion_client::proto::KeyValue;

    use super::*;

    #[test]
    fn requests_and_responses_change_only_with_a_prefix() {
        let prefix = Prefix::new("app/");
        let request = RangeRequest { key: "a".into(), range_end: "b".into(), limit: 3, ..Default::default() };
        let bytes = Bytes::from(request.encode_to_vec());
        assert_eq!(enter(&Prefix::default(), Method::Range, &bytes).unwrap(), bytes);
        let entered = RangeRequest::decode(enter(&prefix, Method::Range, &bytes).unwrap()).unwrap();
        let expected = RangeRequest { key: "app/a".into(), range_end: "app/b".into(), ..request };
        assert_eq!(entered, expected);

        let pair = |key: &'static str| KeyValue { key: key.into(), ..Default::default() };
        let response = |key| RangeResponse { kvs: vec![pair(key)], count: 1, ..Default::default() };
        let bytes = Bytes::from(response("app/a").encode_to_vec());
        let left = leave(&prefix, Method::Range, bytes).unwrap();
        assert_eq!(RangeResponse::decode(left).unwrap(), response("a"));
    }

    #[test]
    fn keys_of_locks_elections_and_leases_are_those_of_the_namespace() {
        let prefix = Prefix::new("app/");
        let lock = LockRequest { name: "l".into(), lease: 7 }.encode_to_vec().into();
        let entered = LockRequest::decode(enter(&prefix, Method::Lock, &lock).unwrap()).unwrap();
        assert_eq!((entered.name, entered.lease), ("app/l".into(), 7));

        let leader = LeaderKey { name: "e".into(), key: "e/1".into(), rev: 2, lease: 3 };
        let resign = ResignRequest { leader: Some(leader.clone()) }.encode_to_vec().into();
        let entered = enter(&prefix, Method::Resign, &resign).unwrap();
        let inner = ResignRequest::decode(entered).unwrap().leader.unwrap();
        assert_eq!((&inner.name[..], &inner.key[..]), (&b"app/e"[..], &b"app/e/1"[..]));
        let won = CampaignResponse { header: None, leader: Some(inner) }.encode_to_vec().into();
        let left = CampaignResponse::decode(leave(&prefix, Method::Campaign, won).unwrap()).unwrap();
        assert_eq!(left.leader, Some(leader));

        let keys = vec!["app/k".into(), "other".into()];
        let lease = LeaseTimeToLiveResponse { keys, ..Default::default() }.encode_to_vec().into();
        let left = leave(&prefix, Method::LeaseTimeToLive, lease).unwrap();
        assert_eq!(LeaseTimeToLiveResponse::decode(left).unwrap().keys, ["k"]);
    }

    #[test]
    fn an_empty_key_is_refused_as_by_a_member() {
        let put = PutRequest::default().encode_to_vec().into();
        let refused = enter(&Prefix::new("app/"), Method::Put, &put).unwrap_err();
        assert_eq!(refused, stanchion_member::refusal::EMPTY_KEY);
    }
}
