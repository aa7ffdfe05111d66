//! The Lock and Election services. They use the member's transactions, leases and watches like a client. As
//! in etcd, errors of these inner calls get the code `Unknown`.
//!
//! The removal of a waiter that has left may arrive at any time, also after its client has repeated the call. So each call writes
//! its key, and its removal applies only while that write is the last one.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::task::AtomicWaker;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use stanchion_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_api::keys::prefix_end;
use stanchion_api::mvccpb::{Event, KeyValue, event::EventType};
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{v3electionpb as el, v3lockpb as lk};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tonic::Code;

use crate::calls::admission::Call;
use crate::calls::check::{self, name_prefix};
use crate::calls::forward::tunnel::{RANGE, TXN};
use crate::calls::forward::watches::Relay;
use crate::calls::permissions::Need;
use crate::calls::request::{Responder, produced};
use crate::services::lease;
use crate::{Front, Outbound, Raw};
use stanchion_member::refusal::{RpcError, STOPPED};
use stanchion_member::{Deliveries, Encoded, NewWatcher, WatchControl, WatchDelivery};

/// TTL of the lease for callers without one, in seconds.
const SESSION_TTL: i64 = 60;

const SESSION_EXPIRED: RpcError = RpcError::fixed(Code::Unknown, "mutex: session is expired");
const ELECTION_NO_LEADER: RpcError = RpcError::fixed(Code::Unknown, "election: no leader");
const ELECTION_NOT_LEADER: RpcError = RpcError::fixed(Code::Unknown, "election: not leader");
const LEADER_MISSING: RpcError = RpcError::fixed(Code::Unknown, "\"leader\" field must be provided");

/// Replaces the code of an inner error by `Unknown` and keeps its message. A stop keeps its code, because etcd closes the connection then.
fn inner(refusal: RpcError) -> RpcError {
    if refusal == STOPPED { refusal } else { RpcError { code: Code::Unknown, ..refusal } }
}

pub(crate) async fn lock(
    front: Arc<Front>,
    call: Call,
    request: Raw<lk::LockRequest>,
) -> Result<Encoded<lk::LockResponse>, RpcError> {
    let steps = Steps { front: &front, call: &call };
    let lease = steps.lease_or_new(request.message.lease).await?;
    let place = steps.queue_up(&request.message.name, lease, None).await?;
    let header = steps.wait_for_turn(&place).await?.ok_or(SESSION_EXPIRED)?;
    Ok(lk::LockResponse { header: Some(header), key: place.key }.into())
}

pub(crate) async fn unlock(
    front: Arc<Front>,
    call: Call,
    request: Raw<lk::UnlockRequest>,
) -> Result<Encoded<lk::UnlockResponse>, RpcError> {
    check::key(&request.message.key).map_err(inner)?;
    let delete = pb::DeleteRangeRequest { key: request.message.key, ..Default::default() };
    let answer = front.propose(call, RequestKind::DeleteRange, delete.encode_to_vec().into()).await;
    let deleted: pb::DeleteRangeResponse = answer.map_err(inner)?.decode()?;
    Ok(lk::UnlockResponse { header: deleted.header }.into())
}

pub(crate) async fn campaign(
    front: Arc<Front>,
    call: Call,
    request: Raw<el::CampaignRequest>,
) -> Result<Encoded<el::CampaignResponse>, RpcError> {
    let el::CampaignRequest { name, lease, value } = request.message;
    let steps = Steps { front: &front, call: &call };
    let lease = steps.lease_or_new(lease).await?;
    let place = steps.queue_up(&name, lease, Some(value)).await?;
    steps.wait_for_turn(&place).await?.ok_or(ELECTION_NOT_LEADER)?;
    let leader = el::LeaderKey { name, key: place.key, rev: place.revision, lease };
    Ok(el::CampaignResponse { header: Some(place.written), leader: Some(leader) }.into())
}

pub(crate) async fn proclaim(
    front: Arc<Front>,
    call: Call,
    request: Raw<el::ProclaimRequest>,
) -> Result<Encoded<el::ProclaimResponse>, RpcError> {
    let leader = request.message.leader.ok_or(LEADER_MISSING)?;
    let steps = Steps { front: &front, call: &call };
    let write = put(&leader.key, request.message.value, leader.lease);
    let done = steps.guarded(&leader.key, leader.rev, write).await?;
    if !done.succeeded {
        return Err(ELECTION_NOT_LEADER);
    }
    Ok(el::ProclaimResponse { header: done.header }.into())
}

pub(crate) async fn resign(
    front: Arc<Front>,
    call: Call,
    request: Raw<el::ResignRequest>,
) -> Result<Encoded<el::ResignResponse>, RpcError> {
    let leader = request.message.leader.ok_or(LEADER_MISSING)?;
    let steps = Steps { front: &front, call: &call };
    let done = steps.guarded(&leader.key, leader.rev, delete(&leader.key)).await?;
    Ok(el::ResignResponse { header: done.header }.into())
}

pub(crate) async fn leader(
    front: Arc<Front>,
    call: Call,
    request: Raw<el::LeaderRequest>,
) -> Result<Encoded<el::LeaderResponse>, RpcError> {
    let steps = Steps { front: &front, call: &call };
    let found = steps.first_under(&name_prefix(&request.message.name), 0).await?;
    let kv = found.kvs.into_iter().next().ok_or(ELECTION_NO_LEADER)?;
    Ok(el::LeaderResponse { header: found.header, kv: Some(kv) }.into())
}

/// Streams the current leader, each new leader and each new value of a leader.
pub(crate) async fn observe(
    front: Arc<Front>,
    call: Call,
    request: Raw<el::LeaderRequest>,
) -> Result<Outbound<el::LeaderResponse>, RpcError> {
    Ok(produced(&Handle::current(), 1, |news| async move {
        Steps { front: &front, call: &call }.observe(&name_prefix(&request.message.name), &news).await
    }))
}

type News = Responder<el::LeaderResponse>;

/// A key in the queue of a lock or an election. The key with the lowest create revision is the owner.
struct Place {
    key: Bytes,
    prefix: Bytes,
    revision: i64,
    /// The header of this call's write of the key.
    written: pb::ResponseHeader,
}

impl Place {
    /// The request for the newest key that is older than this one. It needs no row, which could be damaged.
    fn next_older(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            limit: 1,
            keys_only: true,
            max_create_revision: self.revision - 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        }
    }
}

/// The read of a key without its row, which could be damaged.
fn revisions_of(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() }
}

/// The write that changes only the revision and the version of a key.
fn touch(key: &Bytes) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.clone(),
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    })
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.clone(), value, lease, ..Default::default() })
}

fn delete(key: &Bytes) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
}

fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Removes a queued key if its call ends while it waits.
struct LeaveOnDrop<'a> {
    steps: &'a Steps<'a>,
    place: Option<&'a Place>,
}

impl LeaveOnDrop<'_> {
    /// Proposes the removal, once. A task awaits it, so it does not end with the call.
    fn begin(&mut self) -> Option<JoinHandle<()>> {
        let (Place { key, written, .. }, front, call) =
            (self.place.take()?, self.steps.front.clone(), self.steps.call.clone());
        let target_union = Some(TargetUnion::ModRevision(written.revision));
        let compare =
            vec![pb::Compare { target: CompareTarget::Mod.into(), target_union, ..created_at(key, 0) }];
        let removal = pb::TxnRequest { compare, success: vec![op(delete(key))], failure: vec![] };
        let removal = Bytes::from(removal.encode_to_vec());
        let here = front.backend.member().ok()?.write(call.caller.clone(), RequestKind::Txn, removal.clone());
        Some(tokio::spawn(async move { drop(call.step(&front, TXN, removal).at_both(pin!(here)).await) }))
    }
}

impl Drop for LeaveOnDrop<'_> {
    fn drop(&mut self) {
        self.begin();
    }
}

struct Steps<'a> {
    front: &'a Arc<Front>,
    call: &'a Call,
}

impl Steps<'_> {
    async fn lease_or_new(&self, lease: i64) -> Result<i64, RpcError> {
        if lease != 0 {
            return Ok(lease);
        }
        let grant = pb::LeaseGrantRequest { ttl: SESSION_TTL, id: lease::choose_id(self.front) };
        let step = self.call.step(self.front, "/etcdserverpb.Lease/LeaseGrant", grant.encode_to_vec().into());
        let here = self.front.propose(self.call.clone(), RequestKind::LeaseGrant, step.request.clone());
        let here = self.front.permit(Need::Identity, &self.call.caller).and_then(|()| here);
        Ok(step.once::<pb::LeaseGrantResponse>(here).await.map_err(inner)?.decode()?.id)
    }

    async fn txn(&self, txn: pb::TxnRequest) -> Result<pb::TxnResponse, RpcError> {
        let step = self.call.step(self.front, TXN, txn.encode_to_vec().into());
        let here = self.front.propose(self.call.clone(), RequestKind::Txn, step.request.clone());
        step.once(here).await.map_err(inner)?.decode()
    }

    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, RpcError> {
        let step = self.call.step(self.front, RANGE, request.encode_to_vec().into());
        let found = match step.at_both(pin!(self.front.read(self.call, request))).await {
            Err(refusal) => Box::pin(step.after_damage(refusal)).await,
            found => found,
        };
        found.map_err(inner)?.decode()
    }

    /// Returns the key with the lowest create revision under `prefix`, at `revision` (0 = current).
    async fn first_under(&self, prefix: &Bytes, revision: i64) -> Result<pb::RangeResponse, RpcError> {
        self.range(pb::RangeRequest {
            key: prefix.clone(),
            range_end: prefix_end(prefix),
            limit: 1,
            revision,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        })
        .await
    }

    /// Writes or deletes `key` if its create revision is still `revision`.
    async fn guarded(&self, key: &Bytes, revision: i64, write: Request) -> Result<pb::TxnResponse, RpcError> {
        check::key(key).map_err(inner)?;
        let compare = vec![created_at(key, revision)];
        self.txn(pb::TxnRequest { compare, success: vec![op(write)], failure: vec![] }).await
    }

    /// Writes the caller's key, and returns its position in the queue. Without `value`, an existing key keeps its own.
    async fn queue_up(&self, name: &[u8], lease: i64, value: Option<Bytes>) -> Result<Place, RpcError> {
        let prefix = name_prefix(name);
        let key: Bytes = [prefix.as_ref(), format!("{lease:x}").as_bytes()].concat().into();
        let again = value.clone().map_or_else(|| touch(&key), |value| put(&key, value, lease));
        let txn = pb::TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![op(put(&key, value.unwrap_or_default(), lease))],
            failure: vec![op(again), op(Request::RequestRange(revisions_of(&key)))],
        };
        let answer = self.txn(txn).await?;
        let written = answer.header.unwrap_or_default();
        let existing = answer.responses.into_iter().find_map(|r| match r.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let revision = existing.map_or(written.revision, |kv| kv.create_revision);
        Ok(Place { key, prefix, revision, written })
    }

    /// Waits until all older keys are gone. Returns `None` if the own one is gone too. If the caller stops waiting, its key is removed.
    async fn wait_for_turn(&self, place: &Place) -> Result<Option<pb::ResponseHeader>, RpcError> {
        // An existing key may own the lock for another call, unless an older one exists.
        let is_new = place.revision == place.written.revision;
        let mut leave = LeaveOnDrop { steps: self, place: is_new.then_some(place) };
        let waiting = async {
            loop {
                let found = self.range(place.next_older()).await?;
                let Some(older) = found.kvs.first() else { return self.take_turn(place).await };
                leave.place = Some(place);
                self.wait_for_delete(&older.key, found.header.unwrap_or_default().revision).await?;
            }
        };
        let waited = waiting.await;
        // A member that stops waits only for its calls.
        if waited.is_err()
            && let Some(removal) = leave.begin()
        {
            drop(removal.await);
        }
        leave.place = None;
        waited
    }

    /// Checks that the first key of a queue still exists. If another call has written it since, a write voids that call's removal.
    async fn take_turn(&self, place: &Place) -> Result<Option<pb::ResponseHeader>, RpcError> {
        let own = self.range(revisions_of(&place.key)).await?;
        match own.kvs.first().filter(|kv| kv.create_revision == place.revision) {
            None => Ok(None),
            Some(kv) if kv.mod_revision == place.written.revision => Ok(own.header),
            Some(_) => self
                .guarded(&place.key, place.revision, touch(&place.key))
                .await
                .map(|it| it.header.filter(|_| it.succeeded)),
        }
    }

    async fn wait_for_delete(&self, key: &Bytes, seen_at: i64) -> Result<(), RpcError> {
        let mut changes = Changes::of(self, key.clone(), Bytes::new(), seen_at + 1)?;
        loop {
            // After a compaction the delete event may be lost. The caller then reads the queue again.
            let Some(events) = changes.next().await? else { return Ok(()) };
            if events.iter().any(|e| e.r#type() == EventType::Delete) {
                return Ok(());
            }
        }
    }

    async fn observe(&self, prefix: &Bytes, news: &News) -> Result<(), RpcError> {
        loop {
            let first = self.first_under(prefix, 0).await?;
            let header = first.header.unwrap_or_default();
            let Some(kv) = first.kvs.into_iter().next() else {
                // The next event with this prefix triggers another read.
                let mut any = Changes::of(self, prefix.clone(), prefix_end(prefix), header.revision + 1)?;
                any.next().await?;
                continue;
            };
            let key = kv.key.clone();
            tell(news, header, kv).await;
            let mut changes = Changes::of(self, key, Bytes::new(), header.revision + 1)?;
            'leader: while let Some(events) = changes.next().await? {
                for event in events {
                    let (EventType::Put, Some(kv)) = (event.r#type(), event.kv) else { break 'leader };
                    tell(news, self.front.backend.header(kv.mod_revision), kv).await;
                }
            }
        }
    }
}

/// Sends a response. If that fails, [`produced`] ends the task.
async fn tell(news: &News, header: pb::ResponseHeader, kv: KeyValue) {
    let _ = news.send(Ok(el::LeaderResponse { header: Some(header), kv: Some(kv) }.into())).await;
}

/// A watch stream with one watcher.
struct Changes {
    control: Box<dyn WatchControl>,
    relay: Option<Relay>,
    /// The task that waits for the relay.
    task: Arc<AtomicWaker>,
    deliveries: Deliveries,
}

impl Changes {
    /// The caller must have read these keys just before, which checks its permission.
    fn of(steps: &Steps<'_>, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<Self, RpcError> {
        let (mut control, deliveries) = steps.front.backend.reader()?.watch_stream(usize::MAX);
        let watcher = NewWatcher { key, range_end, start_revision, ..NewWatcher::default() };
        control.create(watcher).map_err(RpcError::unknown)?;
        let task = Arc::default();
        Ok(Changes { control, relay: Relay::new(steps.front, steps.call, &task), task, deliveries })
    }

    fn poll_delivery(&mut self, context: &mut Context<'_>) -> Poll<Option<WatchDelivery>> {
        self.task.register(context.waker());
        loop {
            let delivery = self.deliveries.as_mut().poll_next(context);
            let (Poll::Pending, Some(relay)) = (&delivery, &mut self.relay) else { return delivery };
            if let Some((id, compact_revision)) = ready!(relay.poll(&mut *self.control)) {
                return Poll::Ready(Some(WatchDelivery::Compacted { id, compact_revision }));
            }
        }
    }

    /// Returns the next events, or `None` if the start revision is compacted.
    async fn next(&mut self) -> Result<Option<Vec<Event>>, RpcError> {
        loop {
            match poll_fn(|context| self.poll_delivery(context)).await {
                None => return Err(STOPPED),
                Some(WatchDelivery::Compacted { .. }) => return Ok(None),
                Some(WatchDelivery::Events { events, .. }) => {
                    let events: Result<Vec<_>, _> = events.into_iter().map(Event::decode).collect();
                    return Ok(Some(events.map_err(RpcError::unknown)?));
                }
                Some(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_member::refusal::TIMEOUT;

    use super::*;

    #[test]
    fn only_a_stop_keeps_its_code() {
        assert_eq!([STOPPED, TIMEOUT].map(|error| inner(error).code), [Code::Unavailable, Code::Unknown]);
    }
}
