//! The proxy in the place of a member: `front` serves clients with it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;
use stanchion_client::grpc::Method;
use stanchion_client::proto as pb;
use stanchion_member::refusal::RpcError;
use stanchion_member::{
    Answer, Caller, ETCD_VERSION, ForwardedCall, Identity, RaftStatus, Responses, Space, Standing, State,
    Upstream, Versions, WatchClient, WatchStream,
};
use stanchion_observe::metrics::Metrics;
use tonic::Code;

use super::Shared;
use super::cache::{Found, Guard};
use super::cluster::{header, refusal};
use super::namespace;
use super::watch::{self, WatchedRange};

/// The proxy as `front` sees it.
#[derive(Clone, Debug)]
pub(super) struct Proxy(pub(super) Arc<Shared>);

impl Shared {
    async fn call(&self, call: ForwardedCall) -> Result<Bytes, RpcError> {
        let Some(method) = Method::by_path(call.path) else { return Err(not_forwarded(call.path)) };
        match method {
            Method::Range => self.range(&call).await,
            Method::MemberList if !self.registration.address.is_empty() => {
                Ok(self.registration.members(&self.cluster, &call).await?.encode_to_vec().into())
            }
            _ => self.cluster.send(method, &call).await,
        }
    }

    /// Reads a range. Serializable reads of clients without credentials may use the cache.
    async fn range(&self, call: &ForwardedCall) -> Result<Bytes, RpcError> {
        let request = pb::RangeRequest::decode(call.request.clone()).map_err(RpcError::unknown)?;
        let seen = match &call.seen {
            // A higher revision than the cluster's belongs to a replaced history.
            Some(seen) if request.serializable => seen.get().min(self.cluster.standing().revision),
            _ => return self.cluster.send(Method::Range, call).await,
        };
        if call.caller != Caller::Anonymous || request.revision > 0 || request.key.is_empty() {
            return self.cluster.read(call, seen).await;
        }
        let guard = match self.cache.find(&call.request, seen, Instant::now()) {
            Found::Response(response) => {
                call.seen.iter().for_each(|shown| shown.raise(header(&response).revision));
                return Ok(response);
            }
            Found::Repeated => {
                let range =
                    WatchedRange { key: request.key, range_end: request.range_end, ..Default::default() };
                let feed = self.feeds.share(range, &call.caller);
                feed.start(0);
                Guard::new(feed)
            }
            Found::Nothing => None,
        };
        let answer = self.cluster.read(call, seen).await;
        match &answer {
            Ok(response) => self.cache.answered(&call.request, response, guard, Instant::now()),
            Err(_) => self.cache.failed(),
        }
        answer
    }

    async fn stream(&self, call: ForwardedCall) -> Result<Responses, RpcError> {
        let Some(method) = Method::by_path(call.path) else { return Err(not_forwarded(call.path)) };
        let request = namespace::enter(&self.cluster.prefix, method, &call.request)?;
        let client = self.cluster.client_of(&call.caller)?;
        let stream = client.forward_stream(method, &request, call.needs_leader).await.map_err(refusal)?;
        let prefix = self.cluster.prefix.clone();
        Ok(Box::pin(futures_util::stream::unfold(Some(stream), move |stream| {
            let prefix = prefix.clone();
            async move {
                let mut stream = stream?;
                match stream.next_bytes().await.map_err(refusal) {
                    Ok(None) => None,
                    Ok(Some(response)) => Some((namespace::leave(&prefix, method, response), Some(stream))),
                    Err(refusal) => Some((Err(refusal), None)),
                }
            }
        })))
    }
}

impl Upstream for Proxy {
    fn call(&self, call: ForwardedCall) -> Answer<Bytes> {
        let shared = self.0.clone();
        Box::pin(async move { shared.call(call).await })
    }

    fn stream(&self, call: ForwardedCall) -> Answer<Responses> {
        let shared = self.0.clone();
        Box::pin(async move { shared.stream(call).await })
    }

    fn lease_renew(&self, caller: Caller, id: i64) -> Answer<i64> {
        let shared = self.0.clone();
        Box::pin(async move { shared.renewals.renew(&caller, id).await })
    }

    fn permit_watch(&self, caller: &Caller, key: &Bytes, range_end: &Bytes) -> Answer<()> {
        let (shared, caller) = (self.0.clone(), caller.clone());
        let (key, range_end) = (key.clone(), range_end.clone());
        Box::pin(async move {
            shared.cluster.confirm(caller, key.clone(), range_end.clone()).await?;
            shared.feeds.update(&key, &range_end).await;
            Ok(())
        })
    }

    fn watch_stream(&self, client: WatchClient, response_bytes: usize) -> WatchStream {
        watch::open(&self.0.feeds, client, response_bytes)
    }
}

/// Error for a method that the client does not know.
fn not_forwarded(path: &str) -> RpcError {
    RpcError { code: Code::Unimplemented, message: format!("the proxy does not forward {path}").into() }
}

impl State for Proxy {
    fn standing(&self) -> Standing {
        self.0.cluster.standing()
    }
    fn next_id(&self) -> u64 {
        self.0.ids.fetch_add(1, Ordering::Relaxed)
    }

    // The cluster authenticates callers.
    fn auth_is_enabled(&self) -> bool {
        false
    }
    fn identify(&self, _: &Caller) -> Result<Option<Identity>, RpcError> {
        Ok(None)
    }

    fn versions(&self) -> Versions {
        let downgrade = pb::DowngradeInfo::default();
        Versions { server: ETCD_VERSION.to_owned(), cluster: None, storage: None, downgrade }
    }
    fn space(&self) -> Space {
        Space { allocated: 0, quota: None }
    }
    fn refresh(&self, _: &Metrics) {}
    fn alarms(&self) -> Vec<pb::AlarmMember> {
        Vec::new()
    }
    fn raft_status(&self) -> RaftStatus {
        RaftStatus::default()
    }
}
