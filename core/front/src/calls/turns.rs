//! The resources that requests wait for: memory for large messages, and turns for reads, writes and passwords.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::raft_request::RequestKind;
use stanchion_member::flows::{ROW_COST, Usage};
use stanchion_member::refusal::{RpcError, TOO_MANY_REQUESTS};
use stanchion_member::{Answer, Caller, Encoded};
use tokio::runtime::Handle;

use crate::Front;
use crate::calls::reserved::each_write;
use crate::connection::connection_limits::{STREAM_WINDOW, UNREAD_STREAMS_MAX};
use crate::connection::origin::Origin;
use crate::flows::{
    Claim, Flow, LARGE, Lane, Party, Permit, Prefix, READ_BYTES_MAX, Room, Sender, WRITE_BYTES,
};

/// Expected size of a row without its value, in bytes.
const KEY_BYTES: u64 = 100;

/// Expected size of a read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Estimate {
    /// Size of the response in bytes.
    pub(crate) bytes: usize,
    /// Number of keys that the read visits.
    keys: usize,
}

impl Front {
    /// Returns the sender of a request for `key`.
    pub(crate) fn party(&self, origin: Origin, caller: &Caller, key: &[u8]) -> Party {
        let flow = Flow { client: origin.client(caller, &*self.backend), prefix: Prefix::of(key) };
        Arc::new(Sender { flow, origin, expansion: 1 })
    }

    /// Waits for the memory of a large request before it is read.
    pub(crate) async fn receive_in_turn(&self, party: &Party, bytes: usize) -> Result<Room, RpcError> {
        let Some(_unread) = party.origin.leave_unread(UNREAD_STREAMS_MAX) else {
            return Err(self.flows.refuse(party, "memory", TOO_MANY_REQUESTS));
        };
        let permit = self.flows.take(Lane::Memory, party, bytes, bytes.min(STREAM_WINDOW as usize)).await?;
        Ok(self.flows.transfer(party, permit, bytes))
    }

    /// Estimates the result of ranges without reading them. Rows have the size that the flow has seen lately, or else the
    /// store's average.
    pub(crate) fn estimate<'a>(
        &self,
        party: &Party,
        ranges: impl IntoIterator<Item = &'a pb::RangeRequest>,
    ) -> Result<Estimate, RpcError> {
        let (store, row_bytes) = (self.backend.reader()?, self.flows.row_bytes(&party.flow));
        let (mut bytes, mut keys) = (0_u64, 0);
        for range in ranges.into_iter().filter(|range| !range.count_only) {
            let extent = store.extent(range);
            let row_bytes = if range.keys_only { KEY_BYTES } else { row_bytes.unwrap_or(extent.row_bytes) };
            bytes = bytes.saturating_add(extent.rows.saturating_mul(row_bytes));
            keys += extent.visited_keys;
        }
        let count = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Ok(Estimate { bytes: count(bytes), keys: count(keys) })
    }

    /// Runs `read` when there are memory and a processor for it. Without an `estimate`, the read is short and begins at
    /// once. A response that turns out too large for the free memory is dropped, and read again in its turn. `bytes` is
    /// the size of the request.
    pub(crate) async fn read_in_turn<M, F: Future<Output = Result<Encoded<M>, RpcError>>>(
        &self,
        party: &Party,
        bytes: usize,
        estimate: Option<Estimate>,
        read: impl Fn() -> F,
    ) -> Result<Encoded<M>, RpcError> {
        let mut expected = estimate.unwrap_or_default();
        if estimate.is_none() {
            let response = read().await?;
            expected.bytes = response.encoded_len();
            if expected.bytes < LARGE {
                return Ok(response);
            }
            let memory =
                self.flows.gate(Lane::Memory).try_take(&party.flow, expected.bytes * party.expansion);
            if memory.is_some() {
                return Ok(self.keep(party, memory, response));
            }
        }
        // Boxed, so that the futures of short reads stay small.
        Box::pin(async move {
            let mut is_measured = estimate.is_none();
            loop {
                let needed = expected.bytes.saturating_mul(party.expansion).max(1);
                let mut memory = self.flows.take(Lane::Memory, party, needed, bytes).await?;
                let work = expected.bytes.saturating_add(expected.keys.saturating_mul(ROW_COST as usize));
                let _processor =
                    self.flows.take(Lane::Reads, party, work.clamp(1, READ_BYTES_MAX), bytes).await?;
                let response = read().await?;
                expected.bytes = response.encoded_len();
                if is_measured
                    || expected.bytes < LARGE
                    || memory.try_resize(expected.bytes * party.expansion)
                {
                    let response = self.keep(party, Some(memory), response);
                    // Reads on an event loop end without a wait. The turn lasts until the other connections have run.
                    tokio::task::yield_now().await;
                    return Ok(response);
                }
                is_measured = true;
            }
        })
        .await
    }

    /// Proposes a request. Changes of keys and new leases wait for their turn; all other kinds keep the cluster running.
    pub(crate) async fn write_in_turn<M: Message + Default>(
        &self,
        party: &Party,
        caller: Caller,
        kind: RequestKind,
        request: Bytes,
    ) -> Result<Encoded<M>, RpcError> {
        use RequestKind::{DeleteRange, LeaseGrant, Put, Txn};
        let member = self.backend.member()?;
        if !matches!(kind, Put | DeleteRange | Txn | LeaseGrant) {
            return member.propose(caller, kind, request).await.map(Encoded::from_bytes);
        }
        let bytes = request.len();
        let memory = if bytes < LARGE { self.await_overdraft(party, bytes).await? } else { None };
        let turn = self.flows.take(Lane::Writes, party, bytes + WRITE_BYTES, bytes).await?;
        if let Some(room) = member.await_room(bytes) {
            room.await?;
        }
        let claims = match kind {
            Put | Txn if self.flows.has_sizes() => {
                Box::pin(self.claim(party, &caller, kind, &request)).await?
            }
            _ => Vec::new(),
        };
        let response = Proposal(Some((member.propose(caller, kind, request), (turn, claims)))).await?;
        Ok(self.keep(party, memory, Encoded::from_bytes(response)))
    }

    /// Takes space for a put or a transaction in the prefixes of the limits file.
    async fn claim(
        &self,
        party: &Party,
        caller: &Caller,
        kind: RequestKind,
        request: &Bytes,
    ) -> Result<Vec<Claim>, RpcError> {
        let write = match kind {
            RequestKind::Put => pb::PutRequest::decode(request.clone()).map(Op::RequestPut),
            _ => pb::TxnRequest::decode(request.clone()).map(Op::RequestTxn),
        };
        let write = write.map_err(RpcError::unknown)?;
        self.flows.claim(party, &write, self.backend.reader()?).await.or_else(|refusal| {
            // A user without the permission must not learn anything about the prefix.
            if let Some(user) = self.backend.identify(caller)? {
                each_write(&write, &|key, range_end| user.check_write(key, range_end))?;
            }
            Err(refusal)
        })
    }

    /// Waits while responses exceed the budget, before a response of unknown size that cannot be dropped.
    pub(crate) async fn await_overdraft(
        &self,
        party: &Party,
        bytes: usize,
    ) -> Result<Option<Permit>, RpcError> {
        if !self.flows.gate(Lane::Memory).is_overdrawn() {
            return Ok(None);
        }
        Box::pin(self.flows.take(Lane::Memory, party, LARGE, bytes)).await.map(Some)
    }

    /// Counts a large response towards the budget until it is sent, even if it does not fit.
    pub(crate) fn keep<M>(&self, party: &Party, memory: Option<Permit>, response: Encoded<M>) -> Encoded<M> {
        let bytes = response.encoded_len();
        if bytes < LARGE {
            return response;
        }
        let mut memory = memory.unwrap_or_else(|| self.flows.gate(Lane::Memory).nothing());
        memory.force(bytes * party.expansion);
        self.flows.transfer(party, memory, bytes).until_sent(response)
    }

    /// Whether a password matches a stored hash.
    pub(crate) async fn verify_in_turn(
        &self,
        party: &Party,
        password: String,
        stored: Bytes,
    ) -> Result<bool, RpcError> {
        let _thread = self.flows.take(Lane::Passwords, party, 1, password.len()).await?;
        self.flows.count(&party.flow, &Usage { logins: 1, ..Usage::default() });
        self.passwords.verify(password, stored).await
    }

    /// Hashes a new password.
    pub(crate) async fn hash_in_turn(&self, party: &Party, password: String) -> Result<String, RpcError> {
        let _thread = self.flows.take(Lane::Passwords, party, 1, password.len()).await?;
        self.passwords.hash(password).await
    }
}

/// A proposal with the resources that it holds until its result. They stay in use if the call is cancelled, because the log
/// still processes the entry.
struct Proposal<T: Send + Unpin + 'static>(Option<(Answer<Bytes>, T)>);

impl<T: Send + Unpin + 'static> Future for Proposal<T> {
    type Output = Result<Bytes, RpcError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some((result, _)) = &mut self.0 else { return Poll::Pending };
        let result = ready!(result.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(result)
    }
}

impl<T: Send + Unpin + 'static> Drop for Proposal<T> {
    fn drop(&mut self) {
        // The runtime ends before the process.
        if let Some((result, held)) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { drop((result.await, held)) });
        }
    }
}
