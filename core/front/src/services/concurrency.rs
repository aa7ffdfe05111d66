//! The Lock and Election services. They use the member's transactions, leases and watches like a client. As
//! in etcd, errors of these inner calls get the code `Unknown`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _};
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
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::calls::admission::Call;
use crate::calls::check::name_prefix;
use crate::calls::permissions::Need;
use crate::calls::tokens::lasting_caller;
use crate::calls::tunnel::{RANGE, read_key};
use crate::services::{damaged_rows, lease};
use crate::{Front, Outbound, Raw};
use stanchion_member::refusal::{EMPTY_KEY, RpcError, STOPPED};
use stanchion_member::{Deliveries, Encoded, Member, NewWatcher, WatchDelivery};

/// TTL of the lease for callers without one, in seconds.
const SESSION_TTL: i64 = 60;

const SESSION_EXPIRED: RpcError = RpcError::fixed(Code::Unknown, "mutex: session is expired");
const ELECTION_NO_LEADER: RpcError = RpcError::fixed(Code::Unknown, "election: no leader");
const ELECTION_NOT_LEADER: RpcError = RpcError::fixed(Code::Unknown, "election: not leader");
const LEADER_MISSING: RpcError = RpcError::fixed(Code::Unknown, "\"leader\" field must be provided");

/// Replaces the code of an inner error by `Unknown` and keeps its message.
fn inner(refusal: RpcError) -> RpcError {
    RpcError { code: Code::Unknown, ..refusal }
}

pub(crate) async fn lock(
    front: Arc<Front>,
    call: Call,
    request: Raw<lk::LockRequest>,
) -> Result<Encoded<lk::LockResponse>, RpcError> {
    let steps = Steps { front: &front, call: &call };
    let lease = steps.lease_or_new(request.message.lease).await?;
    let place = steps.queue_up(&request.message.name, lease, Bytes::new()).await?;
    let own = match steps.wait_for_turn(&place).await? {
        Some(own) => own,
        // The own row could be damaged.
        None => steps.range(pb::RangeRequest { keys_only: true, ..get(&place.key) }).await?,
    };
    if !has_key_of(&own, place.revision) {
        return Err(SESSION_EXPIRED);
    }
    Ok(lk::LockResponse { header: own.header, key: place.key }.into())
}

pub(crate) async fn unlock(
    front: Arc<Front>,
    call: Call,
    request: Raw<lk::UnlockRequest>,
) -> Result<Encoded<lk::UnlockResponse>, RpcError> {
    if request.message.key.is_empty() {
        return Err(inner(EMPTY_KEY));
    }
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
    let place = steps.queue_up(&name, lease, value.clone()).await?;
    if place.value != value {
        let won = steps.guarded(&place.key, place.revision, put(&place.key, value, lease)).await?;
        if !won.succeeded {
            return Err(ELECTION_NOT_LEADER);
        }
    }
    if steps.wait_for_turn(&place).await?.is_some_and(|own| !has_key_of(&own, place.revision)) {
        return Err(ELECTION_NOT_LEADER);
    }
    let leader = el::LeaderKey { name, key: place.key, rev: place.revision, lease };
    Ok(el::CampaignResponse { header: place.header, leader: Some(leader) }.into())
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
    let delete = pb::DeleteRangeRequest { key: leader.key.clone(), ..Default::default() };
    let done = steps.guarded(&leader.key, leader.rev, Request::RequestDeleteRange(delete)).await?;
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
    let (news, out) = mpsc::channel(1);
    tokio::spawn(async move {
        let steps = Steps { front: &front, call: &call };
        let name = name_prefix(&request.message.name);
        tokio::select! {
            () = news.closed() => {}
            ended = steps.observe(&name, &news) => if let Err(refusal) = ended {
                // Fails if the client no longer listens.
                let _ = news.send(Err(refusal.into())).await;
            },
        }
    });
    Ok(Box::pin(ReceiverStream::new(out)))
}

type News = mpsc::Sender<Result<Encoded<el::LeaderResponse>, Status>>;

/// A key in the queue of a lock or an election. The key with the lowest create revision is the owner.
struct Place {
    key: Bytes,
    prefix: Bytes,
    revision: i64,
    /// Value of the key. It differs from the requested one if the key existed before.
    value: Bytes,
    header: Option<pb::ResponseHeader>,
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

fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), ..Default::default() }
}

fn has_key_of(found: &pb::RangeResponse, create_revision: i64) -> bool {
    found.kvs.first().is_some_and(|kv| kv.create_revision == create_revision)
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest { key: key.clone(), value, lease, ..Default::default() })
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

/// Deletes a queued key if its call ends while it waits.
struct LeaveOnDrop<'a> {
    member: &'a dyn Member,
    call: &'a Call,
    key: Option<Bytes>,
}

impl LeaveOnDrop<'_> {
    /// Proposes the deletion, once. A task awaits it, so it does not end with the call.
    fn begin(&mut self) -> Option<JoinHandle<()>> {
        let delete = pb::DeleteRangeRequest { key: self.key.take()?, ..Default::default() }.encode_to_vec();
        let gone = self.member.propose(self.call.caller.clone(), RequestKind::DeleteRange, delete.into());
        Some(tokio::spawn(gone.map(drop)))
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
        self.front.permit(Need::Identity, &self.call.caller).await.map_err(inner)?;
        let grant = pb::LeaseGrantRequest { ttl: SESSION_TTL, id: lease::choose_id(self.front) };
        let bytes = grant.encode_to_vec().into();
        let granted: Encoded<pb::LeaseGrantResponse> =
            self.front.propose(self.call.clone(), RequestKind::LeaseGrant, bytes).await.map_err(inner)?;
        Ok(granted.decode()?.id)
    }

    async fn txn(&self, txn: pb::TxnRequest) -> Result<pb::TxnResponse, RpcError> {
        let bytes = txn.encode_to_vec().into();
        let answer: Encoded<pb::TxnResponse> =
            self.front.propose(self.call.clone(), RequestKind::Txn, bytes).await.map_err(inner)?;
        answer.decode()
    }

    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, RpcError> {
        let repeat = |refusal| {
            Box::pin(damaged_rows::repeat(
                self.front,
                self.call,
                (RANGE, request.encode_to_vec().into()),
                refusal,
            ))
        };
        self.front.read(self.call, request.clone()).or_else(repeat).await.map_err(inner)?.decode()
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
        if key.is_empty() {
            return Err(inner(EMPTY_KEY));
        }
        let compare = vec![created_at(key, revision)];
        self.txn(pb::TxnRequest { compare, success: vec![op(write)], failure: vec![] }).await
    }

    /// Creates the caller's key if it does not exist, and returns its position in the queue.
    async fn queue_up(&self, name: &[u8], lease: i64, value: Bytes) -> Result<Place, RpcError> {
        let prefix = name_prefix(name);
        let key: Bytes = [prefix.as_ref(), format!("{lease:x}").as_bytes()].concat().into();
        // The key can commit although a blocked member does not apply it. An older one does not count, because its deletion
        // may still wait here.
        let began = self.front.backend.standing().revision;
        let committed = async {
            loop {
                let mut found = self.read_at_substitute(get(&key)).await?;
                if let Some(KeyValue { key, create_revision: revision, value, .. }) = found.kvs.pop()
                    && revision > began
                {
                    return Ok(Place { key, prefix: prefix.clone(), revision, value, header: found.header });
                }
                self.pause().await;
            }
        };
        tokio::select! {
            biased;
            place = self.create_key(key.clone(), prefix.clone(), lease, value) => place,
            place = committed => place,
        }
    }

    async fn create_key(
        &self,
        key: Bytes,
        prefix: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Place, RpcError> {
        let read = Request::RequestRange(get(&key));
        let answer = self
            .txn(pb::TxnRequest {
                compare: vec![created_at(&key, 0)],
                success: vec![op(put(&key, value.clone(), lease))],
                failure: vec![op(read)],
            })
            .await?;
        let revision = answer.header.unwrap_or_default().revision;
        let existing = answer.responses.into_iter().find_map(|r| match r.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let (revision, value) = existing.map_or((revision, value), |kv| (kv.create_revision, kv.value));
        Ok(Place { key, prefix, revision, value, header: answer.header })
    }

    /// Waits until all older keys are gone. If the caller stops waiting, its key is deleted. If a substitute has decided, the
    /// result is its read of the own key.
    async fn wait_for_turn(&self, place: &Place) -> Result<Option<pb::RangeResponse>, RpcError> {
        let mut leave = LeaveOnDrop {
            member: self.front.backend.member()?,
            call: self.call,
            key: Some(place.key.clone()),
        };
        // The token has just been accepted. It may expire during the wait, and a blocked member would refuse a repeated call.
        let caller = lasting_caller(self.front, &self.call.caller);
        let as_user = Steps { front: self.front, call: &Call { caller, ..self.call.clone() } };
        let own = tokio::select! {
            biased;
            waited = self.wait_here(place) => {
                // After the error, the client may take the lock elsewhere with the same key. So the deletion comes first.
                if waited.is_err() && let Some(deletion) = leave.begin() {
                    drop(deletion.await);
                }
                waited.map(|()| None)?
            }
            own = as_user.wait_at_substitute(place) => Some(own),
        };
        // Refused credentials cannot delete the key.
        leave.key = None;
        own.transpose()
    }

    async fn wait_here(&self, place: &Place) -> Result<(), RpcError> {
        loop {
            let found = match self.range(place.next_older()).await {
                Err(_) if self.front.diverted.substitute_while_blocked().now_or_never().is_some() => {
                    self.pause().await;
                    continue;
                }
                found => found?,
            };
            let Some(older) = found.kvs.first() else { return Ok(()) };
            self.wait_for_delete(&older.key, found.header.unwrap_or_default().revision).await?;
        }
    }

    /// A blocked member sees no deletion, and its waiter would hold up all later ones. The substitute only reads, so it cannot
    /// delete the waiter's key late.
    async fn wait_at_substitute(&self, place: &Place) -> Result<pb::RangeResponse, RpcError> {
        while let Some(older) = self.read_at_substitute(place.next_older()).await?.kvs.pop() {
            while has_key_of(&self.read_at_substitute(get(&older.key)).await?, older.create_revision) {
                self.pause().await;
            }
        }
        self.read_at_substitute(get(&place.key)).await
    }

    async fn read_at_substitute(&self, range: pb::RangeRequest) -> Result<pb::RangeResponse, RpcError> {
        loop {
            let substitute = self.front.diverted.substitute_while_blocked().await;
            let Call { requester, caller, .. } = self.call;
            match Box::pin(read_key(self.front, &requester.origin, caller, substitute, &range)).await {
                Some(found) => return found.map_err(inner),
                None => self.pause().await,
            }
        }
    }

    async fn pause(&self) {
        sleep(self.front.limits.election_timeout / 2).await;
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
            if !tell(news, header, kv).await {
                return Ok(());
            }
            let mut changes = Changes::of(self, key, Bytes::new(), header.revision + 1)?;
            'leader: while let Some(events) = changes.next().await? {
                for event in events {
                    match (event.r#type(), event.kv) {
                        (EventType::Put, Some(kv)) => {
                            let header = self.front.backend.header(kv.mod_revision);
                            if !tell(news, header, kv).await {
                                return Ok(());
                            }
                        }
                        _ => break 'leader,
                    }
                }
            }
        }
    }
}

async fn tell(news: &News, header: pb::ResponseHeader, kv: KeyValue) -> bool {
    let message = el::LeaderResponse { header: Some(header), kv: Some(kv) };
    news.send(Ok(message.into())).await.is_ok()
}

/// A watch stream with one watcher.
struct Changes {
    // Dropping the control handle removes the watcher.
    _control: Box<dyn stanchion_member::WatchControl>,
    deliveries: Deliveries,
}

impl Changes {
    fn of(steps: &Steps<'_>, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<Self, RpcError> {
        steps.front.permit_watch(&steps.call.caller, &key, &range_end).map_err(inner)?;
        let (mut control, deliveries) = steps.front.backend.reader()?.watch_stream(usize::MAX);
        let watcher = NewWatcher {
            id: 0,
            key,
            range_end,
            start_revision,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_notify: false,
            fragment: false,
        };
        control.create(watcher).map_err(RpcError::unknown)?;
        Ok(Changes { _control: control, deliveries })
    }

    /// Returns the next events, or `None` if the start revision is compacted.
    async fn next(&mut self) -> Result<Option<Vec<Event>>, RpcError> {
        loop {
            match self.deliveries.next().await {
                None => return Err(inner(STOPPED)),
                Some(WatchDelivery::Compacted { .. }) => return Ok(None),
                Some(
                    WatchDelivery::Progress { .. }
                    | WatchDelivery::Canceled { .. }
                    | WatchDelivery::Interrupted(_),
                ) => {}
                Some(WatchDelivery::Events { events, .. }) => {
                    let events: Result<Vec<_>, _> = events.into_iter().map(Event::decode).collect();
                    return Ok(Some(events.map_err(RpcError::unknown)?));
                }
            }
        }
    }
}
