//! The KV service: validates requests, checks the quota and calls the member.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use prost::Message;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{etcdserverpb as pb, quota};
use tokio_stream::StreamExt as _;

use crate::calls::admission::Call;
use crate::calls::check;
use crate::calls::forward::tunnel::{RANGE, TXN};
use crate::calls::request::{Responder, produced};
use crate::connection::event_loops::run_on;
use crate::flows::LARGE;
use crate::services::proposed;
use crate::{Front, Outbound, Raw};
use stanchion_member::refusal::{LEARNER, NO_SPACE, RpcError, STOPPED};
use stanchion_member::{Answer, Caller, Encoded, Reader};

/// Number of keys in the first chunk of a streamed range.
const FIRST_CHUNK: i64 = 10;
/// Number of chunks buffered for a slow reader.
const CHUNKS_AHEAD: usize = 2;
/// Number of rows up to which a brief read needs no estimate of its size.
const FEW_ROWS: i64 = 16;

pub(crate) async fn range(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::RangeRequest>,
) -> Result<Encoded<pb::RangeResponse>, RpcError> {
    if !request.message.serializable && call.is_at_learner {
        return Err(LEARNER);
    }
    check::range(&request.message)?;
    match front.read(&call, request.message).await {
        Err(refusal) => Box::pin(call.step(&front, RANGE, request.bytes).after_damage(refusal)).await,
        response => response,
    }
}

pub(crate) async fn put(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::PutRequest>,
) -> Result<Encoded<pb::PutResponse>, RpcError> {
    front.check_quota(quota::put_cost(&request.message)).await?;
    check::put(&request.message)?;
    front.propose(call, RequestKind::Put, request.bytes).await
}

pub(crate) async fn delete_range(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::DeleteRangeRequest>,
) -> Result<Encoded<pb::DeleteRangeResponse>, RpcError> {
    check::key(&request.message.key)?;
    front.propose(call, RequestKind::DeleteRange, request.bytes).await
}

pub(crate) async fn txn(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::TxnRequest>,
) -> Result<Encoded<pb::TxnResponse>, RpcError> {
    front.check_quota(quota::txn_cost(&request.message)).await?;
    check::txn(&request.message, front.limits.max_txn_ops)?;
    let repeat = |refusal| Box::pin(call.step(&front, TXN, request.bytes.clone()).after_damage(refusal));
    if check::is_read_only(&request.message) {
        return Box::pin(front.read_txn(&call, request.message)).or_else(repeat).await;
    }
    // A transaction with a failed compare may need no proposal, but gets the same error.
    front.reserved.check_txn(&request.message)?;
    match front.backend.member()?.failed_txn(&call.caller, &request.message).await {
        Err(refusal) => repeat(refusal).await,
        Ok(Some(answer)) => Ok(front.until_sent(&call.requester, answer)),
        Ok(None) => {
            let work = work(front.backend.reader()?, &request.message);
            front.write_in_turn(&call.requester, call.caller, (RequestKind::Txn, request.bytes), work).await
        }
    }
}

proposed!(compact: CompactionRequest => CompactionResponse, Compaction;);

/// Streams the result of a range in chunks of the same revision.
pub(crate) async fn range_stream(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::RangeRequest>,
) -> Result<Outbound<pb::RangeStreamResponse>, RpcError> {
    check::range_stream(&request.message)?;
    let readers = front.event_loops.readers().clone();
    let mut chunks =
        produced(&readers, CHUNKS_AHEAD, |chunks| send_chunks(front, call, request.message, chunks));
    // As in etcd, the headers follow the first read. Those in a tunnel must not name an earlier revision.
    Ok(Box::pin(tokio_stream::iter(chunks.next().await).chain(chunks)))
}

async fn send_chunks(
    front: Arc<Front>,
    call: Call,
    mut request: pb::RangeRequest,
    chunks: Responder<pb::RangeStreamResponse>,
) -> Result<(), RpcError> {
    use pb::range_request::{SortOrder, SortTarget};
    if request.sort_target() != SortTarget::Key {
        // Sorting needs the complete result, which is then sent as one message.
        let answer = front.read(&call, request).await?.decode()?;
        let message = stream_response(&front, &call, answer);
        // Fails if the client has disconnected.
        let _ = chunks.send(Ok(message)).await;
        return Ok(());
    }
    request.set_sort_order(SortOrder::None);
    let mut left = (request.limit > 0).then_some(request.limit);
    let mut size = if request.limit < 0 { 0 } else { FIRST_CHUNK };
    let mut pinned: Option<(pb::ResponseHeader, i64)> = None;
    loop {
        request.limit = if request.count_only { 0 } else { left.map_or(size, |left| left.min(size)) };
        let mut chunk = front.read(&call, request.clone()).await?.decode()?;
        let (header, count) = *pinned.get_or_insert((chunk.header.unwrap_or_default(), chunk.count));
        left = left.map(|left| left - chunk.kvs.len() as i64);
        let last = !chunk.more || left == Some(0);
        let encoded = chunk.encoded_len();
        let next = chunk.kvs.last().map(|kv| Bytes::from([kv.key.as_ref(), b"\0"].concat()));
        chunk.header = last.then_some(header);
        chunk.count = if last { count } else { 0 };
        chunk.more = last && chunk.more;
        let message = stream_response(&front, &call, chunk);
        if chunks.send(Ok(message)).await.is_err() || last {
            return Ok(());
        }
        let Some(next) = next else { return Ok(()) };
        request.key = next;
        request.serializable = true;
        if request.revision <= 0 {
            request.revision = header.revision;
        }
        let transfers = &front.flows.transfers;
        size = next_size(size, encoded, front.limits.max_request_bytes.min(transfers.response_bytes()));
    }
}

fn stream_response(front: &Front, call: &Call, chunk: pb::RangeResponse) -> Encoded<pb::RangeStreamResponse> {
    let rows = chunk.kvs.len();
    let response = Encoded::from(pb::RangeStreamResponse { range_response: Some(chunk) });
    front.until_sent(&call.requester, response.with_rows(rows))
}

/// Estimates the work for the ranges of a transaction, in the branch that has more. Single keys do not count.
fn work(store: &dyn Reader, txn: &pb::TxnRequest) -> usize {
    let of_operation = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestRange(range)) if !range.range_end.is_empty() => store.work(range),
        Some(Op::RequestTxn(txn)) => work(store, txn),
        _ => 0,
    };
    let branch = |ops: &[pb::RequestOp]| ops.iter().map(of_operation).fold(0, usize::saturating_add);
    branch(&txn.success).max(branch(&txn.failure))
}

/// Returns the ranges of a read-only transaction.
fn ranges(txn: &mut pb::TxnRequest) -> impl Iterator<Item = &mut pb::RangeRequest> {
    txn.success.iter_mut().chain(&mut txn.failure).filter_map(|op| match &mut op.request {
        Some(Op::RequestRange(range)) => Some(range),
        _ => None,
    })
}

/// Returns the work of a read. One that is not brief needs a turn even if the estimate is small.
fn long_work(is_brief: bool, estimate: usize) -> usize {
    if is_brief { estimate } else { estimate.max(LARGE) }
}

fn next_size(size: i64, encoded: usize, target: usize) -> i64 {
    if encoded < target / 2 {
        size.saturating_mul(2)
    } else if encoded > target.saturating_mul(2) {
        (size / 2).max(1)
    } else {
        size
    }
}

impl Front {
    /// Reads a range. Short ranges run on the calling thread, because a switch to a worker and back costs as
    /// much as the read. Long ones run on a worker, because they would block the other connections of the
    /// event loop.
    pub(crate) async fn read(
        self: &Arc<Self>,
        call: &Call,
        mut request: pb::RangeRequest,
    ) -> Result<Encoded<pb::RangeResponse>, RpcError> {
        let store = self.backend.reader()?;
        let is_brief = store.reads_briefly(&request);
        let has_few_rows =
            request.range_end.is_empty() || request.count_only || (1..=FEW_ROWS).contains(&request.limit);
        if is_brief && has_few_rows {
            return self.read_here(store, call, request).await;
        }
        let (bytes, work) =
            (request.key.len() + request.range_end.len(), long_work(is_brief, store.work(&request)));
        // Boxed, so that the futures of short reads stay small.
        Box::pin(async move {
            if work >= LARGE {
                self.pass_barrier([&mut request]).await?;
            }
            if !is_brief {
                return self
                    .read_on_worker(call, bytes, work, |store, caller| store.range(caller, request))
                    .await;
            }
            self.read_in_turn(&call.requester, bytes, work, self.read_here(store, call, request)).await
        })
        .await
    }

    /// Reads a brief range on this thread.
    async fn read_here(
        &self,
        store: &dyn Reader,
        call: &Call,
        request: pb::RangeRequest,
    ) -> Result<Encoded<pb::RangeResponse>, RpcError> {
        let response = store.range(call.caller.clone(), request).await?;
        Ok(self.until_sent(
            &call.requester,
            self.flows.transfers.whole_if_quiet(&call.requester.origin, response)?,
        ))
    }

    /// Runs a read-only transaction on a worker.
    async fn read_txn(
        self: &Arc<Self>,
        call: &Call,
        mut request: pb::TxnRequest,
    ) -> Result<Encoded<pb::TxnResponse>, RpcError> {
        let store = self.backend.reader()?;
        let is_brief = ranges(&mut request).all(|range| store.reads_briefly(range));
        let work = long_work(is_brief, work(store, &request));
        if work >= LARGE {
            self.pass_barrier(ranges(&mut request).collect::<Vec<_>>()).await?;
        }
        let bytes = request.encoded_len();
        self.read_on_worker(call, bytes, work, |store, caller| store.read_txn(caller, request)).await
    }

    /// Waits for the barrier of linearizable ranges, and makes them serializable. A read would otherwise hold its turn during
    /// a round trip to other members.
    async fn pass_barrier(
        &self,
        ranges: impl IntoIterator<Item = &mut pb::RangeRequest>,
    ) -> Result<(), RpcError> {
        // A standby refuses linearizable reads.
        let Ok(member) = self.backend.member() else { return Ok(()) };
        let changed = ranges.into_iter().map(|range| !std::mem::replace(&mut range.serializable, true));
        let is_linearizable = changed.filter(|changed| *changed).count() > 0;
        if is_linearizable { member.read_barrier().await } else { Ok(()) }
    }

    /// Runs a read in its turn on a worker. If the call is cancelled, a running read keeps the turn until its end.
    async fn read_on_worker<M: 'static>(
        self: &Arc<Self>,
        call: &Call,
        bytes: usize,
        work: usize,
        read: impl FnOnce(&dyn Reader, Caller) -> Answer<Encoded<M>> + Send + 'static,
    ) -> Result<Encoded<M>, RpcError> {
        let (front, call) = (self.clone(), call.clone());
        let reading = async move {
            let store = front.backend.reader()?;
            let read =
                async { Ok(front.until_sent(&call.requester, read(store, call.caller.clone()).await?)) };
            front.read_in_turn(&call.requester, bytes, work, read).await
        };
        run_on(self.event_loops.readers(), reading).await.unwrap_or(Err(STOPPED))
    }

    /// Proposes the original bytes of a client's request, unless it writes reserved keys. Returns the response as type `M`.
    pub(crate) async fn propose<M>(
        self: &Arc<Self>,
        call: Call,
        kind: RequestKind,
        request: Bytes,
    ) -> Result<Encoded<M>, RpcError> {
        self.reserved.check(kind, &request)?;
        self.write_in_turn(&call.requester, call.caller, (kind, request), 0).await
    }

    /// Checks the database quota. A request that would exceed it raises this member's `NOSPACE` alarm and is
    /// rejected.
    pub(crate) async fn check_quota(&self, cost: u64) -> Result<(), RpcError> {
        let space = self.backend.space();
        if quota::fits(cost, space.allocated, space.quota) {
            return Ok(());
        }
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: self.backend.standing().member_id,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let raised =
            self.backend.member()?.propose(Caller::Server, RequestKind::Alarm, alarm.encode_to_vec().into());
        if let Err(refusal) = raised.await {
            tracing::warn!(error = %refusal, "failed to raise alarm");
        }
        Err(NO_SPACE)
    }
}

#[cfg(test)]
mod tests {
    use super::next_size;

    #[test]
    fn chunks_follow_their_encoded_size() {
        assert_eq!(next_size(10, 49, 100), 20);
        assert_eq!(next_size(10, 50, 100), 10);
        assert_eq!(next_size(10, 201, 100), 5);
        assert_eq!(next_size(1, 999, 100), 1);
    }
}
