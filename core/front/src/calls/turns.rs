//! The turns that requests wait for: processors for large reads and passwords, and the window of writes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::raft_request::RequestKind;
use stanchion_member::flows::Usage;
use stanchion_member::refusal::{RpcError, TOO_MANY_REQUESTS};
use stanchion_member::{Answer, Caller, Encoded, has_queue};
use tokio::runtime::Handle;

use crate::Front;
use crate::calls::reserved::{each_encoded_write, each_write};
use crate::connection::origin::Origin;
use crate::flows::{
    Claim, Flow, LARGE, Prefix, READ_BYTES_MAX, Requester, RequesterParts, Resource, WriteTurn,
};

impl Front {
    /// Returns the sender of a request for `key`.
    pub(crate) fn requester(&self, origin: Origin, caller: &Caller, key: &[u8]) -> Requester {
        let flow =
            Flow { client: origin.client(caller, &*self.backend), prefix: Prefix::of(key), is_replay: false };
        Arc::new(RequesterParts { flow, origin, is_admitted: false })
    }

    /// Runs `read`, which needs `work`, when there is a processor for it. A short read begins at once. `bytes` is the size of
    /// the request.
    pub(crate) async fn read_in_turn<T>(
        &self,
        requester: &Requester,
        bytes: usize,
        work: usize,
        read: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        if work < LARGE {
            return read.await;
        }
        let _processor = self.flows.take(Resource::Reads, requester, work.min(READ_BYTES_MAX), bytes).await?;
        let response = read.await;
        // Reads on an event loop end without a wait. The turn lasts until the other connections have run.
        tokio::task::yield_now().await;
        response
    }

    /// Counts a large response towards the budget until it is sent.
    pub(crate) fn until_sent<M>(&self, requester: &Requester, response: Encoded<M>) -> Encoded<M> {
        self.flows.transfers.until_sent(&requester.origin, response)
    }

    /// Proposes a request whose ranges need `work`. Changes of keys and new leases wait for their turn.
    pub(crate) async fn write_in_turn<M>(
        self: &Arc<Self>,
        requester: &Requester,
        caller: Caller,
        (kind, request): (RequestKind, Bytes),
        work: usize,
    ) -> Result<Encoded<M>, RpcError> {
        let member = self.backend.member()?;
        if !has_queue(kind) {
            return member.write(caller, kind, request).await.map(Encoded::retyped);
        }
        let claims = match kind {
            RequestKind::Put | RequestKind::Txn if self.flows.has_sizes() => {
                Box::pin(self.claim(requester, &caller, kind, &request)).await?
            }
            _ => Vec::new(),
        };
        let turn = self.flows.begin_write(requester, request.len(), work).await?;
        let result = member.write(caller, kind, request.clone());
        let response = Proposal { front: self, held: Some((result, turn, claims)) }.await?;
        let response = self.until_sent(requester, response.retyped());
        let events_sent = self.fan_out.end_of(&requester.flow.prefix, &|busy| {
            // Any error ends the search.
            let check = |key: &[u8], end: &[u8]| {
                if busy.concerns(key, end) { Err(TOO_MANY_REQUESTS) } else { Ok(()) }
            };
            each_encoded_write(kind, request.clone(), &check).is_err()
        });
        drop(request);
        if let Some(events_sent) = events_sent {
            events_sent.await;
        }
        Ok(response)
    }

    /// Ends a write. Its place in the window stays taken while the member lags behind the results that it has sent.
    fn end_write(self: &Arc<Self>, turn: WriteTurn, is_applied: bool) {
        let place = self.flows.end_write(turn, is_applied);
        let Some(caught_up) = self.backend.member().ok().and_then(|member| member.await_backlog()) else {
            return;
        };
        let mut behind = self.behind.lock();
        if behind.is_empty() {
            let front = self.clone();
            self.event_loops.workers().spawn(async move {
                let _ = caught_up.await;
                let places = std::mem::take(&mut *front.behind.lock());
                drop(places);
            });
        }
        behind.push(place);
    }

    /// Frees the places of lost writes in the window, until the future is dropped.
    pub async fn free_lost_writes(self: Arc<Self>) {
        self.flows.free_lost_writes(|| self.probe_log()).await;
    }

    /// Sends a request without an effect through the log: that of `etcdctl alarm list`. Returns whether the earlier writes have
    /// left the window, unless they are lost.
    async fn probe_log(&self) -> bool {
        let Ok(member) = self.backend.member() else { return false };
        let can_prove = || self.backend.standing().leader != 0 && member.await_backlog().is_none();
        let list = pb::AlarmRequest::default().encode_to_vec().into();
        can_prove() && member.write(Caller::Server, RequestKind::Alarm, list).await.is_ok() && can_prove()
    }

    /// Takes space for a put or a transaction in the prefixes of the limits file.
    async fn claim(
        &self,
        requester: &Requester,
        caller: &Caller,
        kind: RequestKind,
        request: &Bytes,
    ) -> Result<Vec<Claim>, RpcError> {
        let write = match kind {
            RequestKind::Put => pb::PutRequest::decode(request.clone()).map(Op::RequestPut),
            _ => pb::TxnRequest::decode(request.clone()).map(Op::RequestTxn),
        };
        let write = write.map_err(RpcError::unknown)?;
        self.flows.claim(requester, &write, self.backend.reader()?).await.or_else(|refusal| {
            // A user without the permission must not learn anything about the prefix.
            if let Some(user) = self.backend.identify(caller)? {
                each_write(&write, &|key, range_end| user.check_write(key, range_end))?;
            }
            Err(refusal)
        })
    }

    /// Whether a password matches a stored hash.
    pub(crate) async fn verify_in_turn(
        &self,
        requester: &Requester,
        password: String,
        stored: Bytes,
    ) -> Result<bool, RpcError> {
        let _thread = self.flows.take(Resource::Passwords, requester, 1, password.len()).await?;
        self.flows.count(&requester.flow, &Usage { logins: 1, ..Usage::default() });
        self.passwords.verify(password, stored).await
    }

    /// Hashes a new password.
    pub(crate) async fn hash_in_turn(
        &self,
        requester: &Requester,
        password: String,
    ) -> Result<String, RpcError> {
        let _thread = self.flows.take(Resource::Passwords, requester, 1, password.len()).await?;
        self.passwords.hash(password).await
    }

    /// Ends the streams of a connection that use up the memory and make no progress. Resolves when the connection must end too.
    pub(crate) async fn stalled(&self, origin: &Origin) {
        let remote = origin.address();
        let report = |streams| {
            self.metrics.clients.stalled.inc_by(streams as u64);
            tracing::warn!(
                remote,
                streams,
                "ending streams that use up the memory for clients and make no progress"
            );
        };
        self.flows.transfers.stalled(origin, self.limits.request_timeout, report).await;
        self.metrics.clients.stalled.inc();
        tracing::warn!(
            remote,
            "closing a connection that uses up the memory for clients and makes no progress"
        );
    }
}

/// A proposal with the resources that it holds until its result. They stay in use if the call is cancelled, because the log
/// still processes the entry. Without a leader, they are free at once.
struct Proposal<'a> {
    front: &'a Arc<Front>,
    held: Option<(Answer<Encoded<()>>, WriteTurn, Vec<Claim>)>,
}

impl Future for Proposal<'_> {
    type Output = Result<Encoded<()>, RpcError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some((result, ..)) = &mut self.held else { return Poll::Pending };
        let result = ready!(result.as_mut().poll(context));
        if let Some((_, turn, _claims)) = self.held.take() {
            self.front.end_write(turn, result.is_ok());
        }
        Poll::Ready(result)
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        let Some((result, turn, claims)) = self.held.take() else { return };
        if self.front.backend.standing().leader == 0 {
            // Dropping the result withdraws the proposal.
            self.front.end_write(turn, false);
        } else if let Ok(runtime) = Handle::try_current() {
            // The runtime ends before the process.
            let front = self.front.clone();
            runtime.spawn(async move {
                front.end_write(turn, result.await.is_ok());
                drop(claims);
            });
        }
    }
}
