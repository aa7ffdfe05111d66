//! Fake member in memory for tests. It has one map, and neither a log nor a history.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_api::mvccpb::{Event, KeyValue, event::EventType};
use stanchion_api::raft_request::RequestKind;
use stanchion_auth::AuthStore;
use stanchion_member::condition::{Condition, Diversion, Sickness};
use stanchion_member::refusal::{LEASE_NOT_FOUND, RpcError, TIMEOUT};
use stanchion_member::*;
use stanchion_observe::metrics::Metrics;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

#[derive(Default)]
pub(crate) struct State {
    pub(crate) standing: Standing,
    pub(crate) keys: BTreeMap<Bytes, KeyValue>,
    pub(crate) proposed: Vec<(RequestKind, Bytes)>,
    pub(crate) space: Option<Space>,
    pub(crate) auth: Arc<AuthStore>,
    /// The next defragmentation waits for this channel.
    pub(crate) defragmentation: Option<tokio::sync::oneshot::Receiver<()>>,
    /// The next range of several keys sends on the first channel, and then blocks its thread until the second
    /// one is closed.
    pub(crate) long_range: Option<(std::sync::mpsc::Sender<()>, std::sync::mpsc::Receiver<()>)>,
    /// If set, cancelled watchers move to `leaving` and receive no `Canceled`, so that a test can send late
    /// deliveries.
    pub(crate) leave_late: bool,
    pub(crate) leaving: Vec<(i64, mpsc::Sender<WatchDelivery>)>,
    /// If set, the log hangs, and each of these ends the wait of one call.
    pub(crate) sync_waiters: Option<Vec<tokio::sync::oneshot::Sender<()>>>,
    /// If set, lease renewals never return.
    pub(crate) hold_renewals: bool,
    /// No login is ever applied, so only the adopted tokens are valid.
    pub(crate) hold_tokens: bool,
    /// The same, but no call waits, as after a snapshot.
    pub(crate) lacks_tokens: bool,
    pub(crate) adopted_tokens: Vec<Caller>,
    /// If set, read barriers never return.
    pub(crate) hold_barriers: bool,
    /// The number of waits for a held token or barrier.
    pub(crate) held_calls: usize,
    pub(crate) renewal_refusal: Option<RpcError>,
    pub(crate) notifies_when_synced: bool,
    /// If set, no range returns.
    pub(crate) hold_ranges: bool,
    /// If set, ranges of several keys never return, and each needs a whole processor.
    pub(crate) hold_lists: bool,
    /// If set, proposals return only after it has become true.
    pub(crate) hold_proposals: Option<tokio::sync::watch::Receiver<bool>>,
    /// If set, it takes the removals of waiters, which have no effect until the test applies them.
    pub(crate) delayed_removals: Option<Vec<pb::TxnRequest>>,
    /// If set, the member lags behind its results until it has become true.
    pub(crate) backlog: Option<tokio::sync::watch::Receiver<bool>>,
    /// If set, it limits the ranges of several keys.
    pub(crate) response_limit: Option<ResponseLimit>,
    /// If set, the member is sick, and passes no read barrier.
    pub(crate) diversion: Option<Diversion>,
    pub(crate) sickness: Option<Sickness>,
    pub(crate) is_frozen: bool,
    /// If set, all ranges fail.
    pub(crate) range_refusal: Option<RpcError>,
    /// The caller of each range.
    pub(crate) readers: Vec<Caller>,
    pub(crate) tunnels: Option<stanchion_member::TunnelAdmission>,
    pub(crate) watchers: Vec<(i64, Bytes, mpsc::Sender<WatchDelivery>)>,
    ids: u64,
}

#[derive(Clone)]
pub(crate) struct Fake(pub(crate) Arc<Mutex<State>>);

impl Fake {
    pub(crate) fn new() -> Self {
        let standing =
            Standing { cluster_id: 1, member_id: 2, raft_term: 3, revision: 1, leader: 2, is_learner: false };
        Fake(Arc::new(Mutex::new(State { standing, ..Default::default() })))
    }

    /// Returns the number of deliveries that wait for each watcher.
    pub(crate) fn waiting_deliveries(&self) -> Vec<usize> {
        let state = self.0.lock().unwrap();
        state.watchers.iter().map(|(_, _, to)| to.max_capacity() - to.capacity()).collect()
    }
}

fn done<T: Send + 'static>(result: Result<T, RpcError>) -> Answer<T> {
    Box::pin(ready(result))
}

fn not_faked<T: Send + 'static>() -> Answer<T> {
    done(Err(RpcError::unknown("not faked")))
}

impl State {
    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.standing.header(self.standing.revision))
    }

    fn publish(&mut self, event: Event) {
        let key = event.kv.clone().unwrap_or_default().key;
        let events = vec![Bytes::from(event.encode_to_vec())];
        for (id, watched, deliveries) in &self.watchers {
            if *watched == key {
                let (id, revision, events) = (*id, self.standing.revision, events.clone());
                let _ = deliveries.try_send(WatchDelivery::Events {
                    id,
                    revision,
                    events,
                    fragments: Vec::new(),
                });
            }
        }
    }

    pub(crate) fn put(&mut self, put: pb::PutRequest) -> pb::PutResponse {
        self.standing.revision += 1;
        let old = self.keys.get(&put.key);
        let kv = KeyValue {
            key: put.key.clone(),
            value: put.value,
            mod_revision: self.standing.revision,
            create_revision: old.map_or(self.standing.revision, |kv| kv.create_revision),
            version: old.map_or(1, |kv| kv.version + 1),
            lease: put.lease,
        };
        self.keys.insert(put.key, kv.clone());
        self.publish(Event { kv: Some(kv), ..Default::default() });
        pb::PutResponse { header: self.header(), prev_kv: None }
    }

    pub(crate) fn delete(&mut self, key: &Bytes) -> pb::DeleteRangeResponse {
        let deleted = self.keys.remove(key).is_some();
        if deleted {
            self.standing.revision += 1;
            let kv =
                KeyValue { key: key.clone(), mod_revision: self.standing.revision, ..Default::default() };
            self.publish(Event { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv: None });
        }
        pb::DeleteRangeResponse { header: self.header(), deleted: deleted.into(), prev_kvs: vec![] }
    }

    pub(crate) fn range(&self, r: &pb::RangeRequest) -> pb::RangeResponse {
        let within = |kv: &&KeyValue| match &r.range_end[..] {
            b"" => kv.key == r.key,
            b"\0" => kv.key >= r.key,
            end => kv.key >= r.key && &kv.key[..] < end,
        };
        let mut kvs: Vec<KeyValue> = self.keys.values().filter(within).cloned().collect();
        let count = kvs.len() as i64;
        kvs.retain(|kv| r.max_create_revision == 0 || kv.create_revision <= r.max_create_revision);
        if r.sort_target() == pb::range_request::SortTarget::Create {
            kvs.sort_by_key(|kv| kv.create_revision);
        }
        if r.sort_order() == pb::range_request::SortOrder::Descend {
            kvs.reverse();
        }
        let more = r.limit > 0 && kvs.len() as i64 > r.limit;
        if more {
            kvs.truncate(r.limit as usize);
        }
        pb::RangeResponse { header: self.header(), kvs, more, count }
    }

    /// Supports only comparisons of revisions, which locks and elections use.
    pub(crate) fn txn(&mut self, txn: pb::TxnRequest) -> pb::TxnResponse {
        use pb::compare::TargetUnion::{CreateRevision, ModRevision};
        use pb::{request_op::Request, response_op::Response};
        let succeeded = txn.compare.iter().all(|c| {
            let kv = self.keys.get(&c.key).cloned().unwrap_or_default();
            [Some(CreateRevision(kv.create_revision)), Some(ModRevision(kv.mod_revision))]
                .contains(&c.target_union)
        });
        let ops = if succeeded { txn.success } else { txn.failure };
        let responses = ops.into_iter().filter_map(|op| op.request).map(|request| {
            let response = match request {
                Request::RequestRange(r) => Response::ResponseRange(self.range(&r)),
                Request::RequestPut(r) => Response::ResponsePut(self.put(r)),
                Request::RequestDeleteRange(r) => Response::ResponseDeleteRange(self.delete(&r.key)),
                Request::RequestTxn(r) => Response::ResponseTxn(self.txn(r)),
            };
            pb::ResponseOp { response: Some(response) }
        });
        let responses = responses.collect();
        pb::TxnResponse { header: self.header(), succeeded, responses }
    }
}

struct Control {
    fake: Fake,
    used: Vec<i64>,
    created: Vec<NewWatcher>,
    /// Watchers that have asked for progress notifications.
    notified: Vec<i64>,
    deliveries: mpsc::Sender<WatchDelivery>,
}

impl WatchControl for Control {
    fn create(&mut self, watcher: NewWatcher) -> Result<WatcherCreated, WatcherRefused> {
        if !watcher.range_end.is_empty() && watcher.range_end != "\0" && watcher.range_end <= watcher.key {
            return Err(WatcherRefused::EmptyRange);
        }
        let free = (0..).find(|id| !self.used.contains(id)).unwrap_or_default();
        let id = if watcher.id == 0 { free } else { watcher.id };
        if self.used.contains(&id) {
            return Err(WatcherRefused::DuplicateId);
        }
        self.used.push(id);
        self.created.push(NewWatcher { id, ..watcher.clone() });
        if watcher.progress_notify {
            self.notified.push(id);
        }
        let mut state = self.fake.0.lock().unwrap();
        state.watchers.push((id, watcher.key, self.deliveries.clone()));
        Ok(WatcherCreated { id, revision: state.standing.revision })
    }

    fn cancel(&mut self, id: i64) -> bool {
        let known = self.used.contains(&id);
        self.used.retain(|used| *used != id);
        self.notified.retain(|notified| *notified != id);
        let deliveries = &self.deliveries;
        let mut state = self.fake.0.lock().unwrap();
        state.watchers.retain(|(w, _, to)| *w != id || !to.same_channel(deliveries));
        if known && state.leave_late {
            state.leaving.push((id, deliveries.clone()));
        } else if known {
            let _ = deliveries.try_send(WatchDelivery::Canceled { id });
        }
        known
    }

    fn progress_tick(&mut self) {
        self.notified.iter().for_each(|id| self.notify(*id));
    }

    fn request_progress_all(&mut self) {
        if !self.used.is_empty() {
            self.notify(-1);
        }
    }

    fn ids(&self) -> Vec<i64> {
        self.used.clone()
    }

    fn continuation(&self, id: i64) -> Option<NewWatcher> {
        self.created.iter().rfind(|watcher| watcher.id == id).cloned()
    }

    fn notify_when_synced(&mut self, id: i64) -> bool {
        let notifies = self.fake.0.lock().unwrap().notifies_when_synced;
        if notifies {
            self.notify(id);
        }
        notifies
    }

    fn supply_progress(&mut self, revision: i64) -> bool {
        self.deliveries.try_send(WatchDelivery::Progress { id: -1, revision }).is_ok()
    }

    fn supply(&mut self, id: i64, revision: i64, events: &[Event]) -> bool {
        let events: Vec<Bytes> = events.iter().map(|event| event.encode_to_vec().into()).collect();
        events.is_empty()
            || self
                .deliveries
                .try_send(WatchDelivery::Events { id, revision, events, fragments: Vec::new() })
                .is_ok()
    }
}

impl Control {
    fn notify(&self, id: i64) {
        let revision = self.fake.0.lock().unwrap().standing.revision;
        let _ = self.deliveries.try_send(WatchDelivery::Progress { id, revision });
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        let deliveries = &self.deliveries;
        self.fake.0.lock().unwrap().watchers.retain(|(_, _, to)| !to.same_channel(deliveries));
    }
}

impl stanchion_member::State for Fake {
    fn await_token(&self, _: &Caller) -> Option<Answer<()>> {
        let mut state = self.0.lock().unwrap();
        state.held_calls += usize::from(state.hold_tokens);
        state.hold_tokens.then(|| Box::pin(std::future::pending()) as _)
    }
    fn adopt_token(&self, token: &str, _: &str, revision: u64) {
        if revision == self.auth().revision() {
            self.0.lock().unwrap().adopted_tokens.push(Caller::from_token(token));
        }
    }
    fn standing(&self) -> Standing {
        self.0.lock().unwrap().standing
    }
    fn await_slow_sync(&self) -> Option<Answer<()>> {
        let (sender, synced) = tokio::sync::oneshot::channel();
        self.0.lock().unwrap().sync_waiters.as_mut()?.push(sender);
        Some(Box::pin(async { synced.await.map_err(|_| TIMEOUT) }))
    }
    fn versions(&self) -> Versions {
        Versions {
            server: "3.7.1".into(),
            cluster: Some("3.7.0".into()),
            storage: Some("3.7.0".into()),
            downgrade: pb::DowngradeInfo::default(),
        }
    }
    fn space(&self) -> Space {
        self.0.lock().unwrap().space.unwrap_or(Space { allocated: 0, quota: None })
    }
    fn refresh(&self, _: &Metrics) {}
    fn alarms(&self) -> Vec<pb::AlarmMember> {
        vec![]
    }
    fn condition(&self) -> Condition {
        let state = self.0.lock().unwrap();
        let Standing { leader, is_learner, .. } = state.standing;
        Condition {
            lacks_leader: leader == 0,
            is_learner,
            diversion: state.diversion,
            sickness: state.sickness,
            is_frozen: state.is_frozen,
            ..Condition::default()
        }
    }
    fn raft_status(&self) -> RaftStatus {
        RaftStatus { role: "StateLeader", ..Default::default() }
    }
    fn next_id(&self) -> u64 {
        let mut state = self.0.lock().unwrap();
        state.ids += 1;
        0xabc0 + state.ids
    }
    fn auth_is_enabled(&self) -> bool {
        self.auth().is_enabled()
    }
    /// The token is the user name.
    fn identify(&self, caller: &Caller) -> Result<Option<Identity>, RpcError> {
        let auth = self.auth();
        if !auth.is_enabled() {
            return Ok(None);
        }
        let (revision, state) = (auth.revision(), self.0.lock().unwrap());
        if (state.hold_tokens || state.lacks_tokens)
            && matches!(caller, Caller::Token(_))
            && !state.adopted_tokens.contains(caller)
        {
            return Err(stanchion_member::refusal::INVALID_TOKEN);
        }
        Ok(Some(match caller {
            Caller::Anonymous => Identity { auth, username: "".into(), revision: 0 },
            Caller::Token(name) | Caller::CommonName(name) => {
                Identity { auth, username: name.split('.').next().unwrap().into(), revision }
            }
            Caller::Server => Identity { auth, username: "root".into(), revision },
            Caller::Checked(revision) => Identity { auth, username: "root".into(), revision: *revision },
        }))
    }
}

impl Users for Fake {
    fn auth(&self) -> Arc<AuthStore> {
        self.0.lock().unwrap().auth.clone()
    }
    fn log_in(&self, _: String) -> Answer<pb::AuthenticateResponse> {
        not_faked()
    }
}

/// The rows of one deferred range. Each is a piece, and one with the value `damaged` cannot be read.
struct Pairs(Vec<KeyValue>);

impl RowSource for Pairs {
    fn sizes(&self) -> Vec<usize> {
        vec![pb::RangeResponse { kvs: self.0.clone(), ..Default::default() }.encoded_len()]
    }
    fn memory(&self) -> usize {
        self.0.len()
    }
    fn piece_len(&self, _: usize, _: usize) -> usize {
        self.0.first().map_or(0, KeyValue::encoded_len)
    }
    fn read(&mut self, range: usize, _: usize) -> Result<Option<Bytes>, RpcError> {
        match (range == 0 && !self.0.is_empty()).then(|| self.0.remove(0)) {
            Some(pair) if pair.value == "damaged" => Err(RpcError::unknown("damaged")),
            pair => Ok(pair.map(|pair| {
                pb::RangeResponse { kvs: vec![pair], ..Default::default() }.encode_to_vec().into()
            })),
        }
    }
    fn refresh(&mut self) -> bool {
        true
    }
}

impl Reads for Fake {
    fn read_barrier(&self) -> Answer<()> {
        let mut state = self.0.lock().unwrap();
        if state.hold_barriers {
            state.held_calls += 1;
            return Box::pin(std::future::pending());
        }
        done(if state.diversion.is_some() { Err(TIMEOUT) } else { Ok(()) })
    }
    fn range(&self, caller: Caller, request: pb::RangeRequest) -> Answer<Encoded<pb::RangeResponse>> {
        let mut state = self.0.lock().unwrap();
        state.readers.push(caller);
        if let Some(refusal) = state.range_refusal.clone() {
            return done(Err(refusal));
        }
        if state.hold_ranges || state.hold_lists && !request.range_end.is_empty() {
            return Box::pin(std::future::pending());
        }
        let mut response = state.range(&request);
        let limit = state.response_limit.as_ref().filter(|_| !request.range_end.is_empty());
        let answer = Ok(match limit.is_some_and(|limit| response.encoded_len() > limit()) {
            false => response.into(),
            true => {
                let rows = Box::new(Pairs(std::mem::replace(&mut response.kvs, vec![KeyValue::default()])));
                let header = response.header.unwrap();
                Encoded::from_deferred(
                    &header,
                    Deferred { response: Response::ResponseRange(response), rows },
                )
            }
        });
        let long = (!request.range_end.is_empty()).then(|| state.long_range.take()).flatten();
        Box::pin(async move {
            if let Some((began, end)) = long {
                began.send(()).unwrap();
                // The test drops the sender.
                end.recv().unwrap_err();
            }
            answer
        })
    }
    fn reads_briefly(&self, request: &pb::RangeRequest) -> bool {
        request.range_end.is_empty()
    }
    fn work(&self, request: &pb::RangeRequest) -> usize {
        let state = self.0.lock().unwrap();
        if state.hold_lists { usize::MAX } else { state.range(request).encoded_len() }
    }
    fn limit_responses(&self, limit: ResponseLimit) {
        self.0.lock().unwrap().response_limit = Some(limit);
    }
    fn read_txn(&self, _: Caller, request: pb::TxnRequest) -> Answer<Encoded<pb::TxnResponse>> {
        done(Ok(self.0.lock().unwrap().txn(request).into()))
    }
    fn watch_stream(&self, _: usize) -> WatchStream {
        let (deliveries, out) = mpsc::channel(WATCH_STREAM_CAPACITY);
        (
            Box::new(Control {
                fake: self.clone(),
                used: vec![],
                created: vec![],
                notified: vec![],
                deliveries,
            }),
            Box::pin(ReceiverStream::new(out)),
        )
    }
}

impl Inspection for Fake {
    fn members(&self, _: bool) -> Answer<Vec<pb::Member>> {
        done(Ok(vec![pb::Member { id: 2, ..Default::default() }]))
    }
    fn status(&self) -> Answer<pb::StatusResponse> {
        done(Ok(pb::StatusResponse { version: "3.7.1".into(), ..Default::default() }))
    }
    fn hash(&self) -> Answer<u32> {
        done(Ok(9))
    }
    fn hash_kv(&self, _: i64) -> Answer<pb::HashKvResponse> {
        done(Ok(pb::HashKvResponse::default()))
    }
    fn image(&self) -> Answer<Image> {
        let (pieces, out) = mpsc::channel(2);
        let _ = pieces.try_send(Ok(Bytes::from(vec![5; 40_000])));
        done(Ok(Image { size: 40_000, version: "3.7.0".into(), is_behind: false, pieces: out }))
    }
}

impl Writes for Fake {
    fn propose(&self, _: Caller, kind: RequestKind, request: Bytes) -> Answer<Bytes> {
        let mut state = self.0.lock().unwrap();
        state.proposed.push((kind, request.clone()));
        let answer = match kind {
            RequestKind::Put => match pb::PutRequest::decode(request).unwrap() {
                put if put.lease == 404 => return done(Err(LEASE_NOT_FOUND)),
                put => state.put(put).encode_to_vec(),
            },
            RequestKind::DeleteRange => {
                state.delete(&pb::DeleteRangeRequest::decode(request).unwrap().key).encode_to_vec()
            }
            RequestKind::Txn => match (pb::TxnRequest::decode(request).unwrap(), &mut state.delayed_removals)
            {
                (txn, Some(delayed))
                    if matches!(
                        txn.success[0].request,
                        Some(pb::request_op::Request::RequestDeleteRange(_))
                    ) =>
                {
                    delayed.push(txn);
                    return Box::pin(std::future::pending());
                }
                (txn, _) => state.txn(txn).encode_to_vec(),
            },
            RequestKind::LeaseGrant => {
                let grant = pb::LeaseGrantRequest::decode(request).unwrap();
                let header = state.header();
                pb::LeaseGrantResponse { header, id: grant.id, ttl: grant.ttl, error: String::new() }
                    .encode_to_vec()
            }
            RequestKind::Alarm => {
                pb::AlarmResponse { header: state.header(), alarms: vec![] }.encode_to_vec()
            }
            _ => return not_faked(),
        };
        let held = state.hold_proposals.clone();
        Box::pin(async move {
            if let Some(mut held) = held {
                held.wait_for(|is_over| *is_over).await.unwrap();
            }
            Ok(answer.into())
        })
    }
    fn write(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Encoded<()>> {
        let proposed = self.propose(caller, kind, request);
        Box::pin(async { proposed.await.map(Encoded::from_bytes) })
    }
    fn await_backlog(&self) -> Option<Answer<()>> {
        let mut backlog = self.0.lock().unwrap().backlog.clone().filter(|is_over| !*is_over.borrow())?;
        Some(Box::pin(async move {
            backlog.wait_for(|is_over| *is_over).await.map(drop).map_err(RpcError::unknown)
        }))
    }
    fn failed_txn(&self, _: &Caller, _: &pb::TxnRequest) -> Answer<Option<Encoded<pb::TxnResponse>>> {
        done(Ok(None))
    }
}

impl Leases for Fake {
    fn lease_renew(&self, _: Caller, id: i64) -> Answer<i64> {
        if self.0.lock().unwrap().hold_renewals {
            return Box::pin(std::future::pending());
        }
        done(self.0.lock().unwrap().renewal_refusal.clone().map_or(Ok(if id == 7 { 30 } else { 0 }), Err))
    }
    fn lease_time_to_live(
        &self,
        _: Caller,
        r: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        done(Ok(pb::LeaseTimeToLiveResponse { id: r.id, ttl: -1, ..Default::default() }))
    }
    fn lease_ids(&self, _: Caller) -> Answer<Vec<i64>> {
        done(Ok(vec![7]))
    }
}

impl Administration for Fake {
    fn accept_tunnels(&self, admission: stanchion_member::TunnelAdmission) {
        self.0.lock().unwrap().tunnels = Some(admission);
    }
    fn open_tunnel(&self, _: u64, client: TunnelClient) -> Answer<Box<dyn Duplex>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let admit = self.0.lock().unwrap().tunnels.as_ref().and_then(|admission| admission());
        let Some(admit) = admit else { return done(Err(RpcError::unknown("no tunnel"))) };
        admit(Tunnel { client, stream: Box::new(far) });
        done(Ok(Box::new(near) as _))
    }
    fn member_add(&self, _: Vec<String>, _: bool) -> Answer<(pb::Member, Vec<pb::Member>)> {
        not_faked()
    }
    fn member_remove(&self, _: u64) -> Answer<Vec<pb::Member>> {
        not_faked()
    }
    fn member_update(&self, _: u64, _: Vec<String>) -> Answer<Vec<pb::Member>> {
        not_faked()
    }
    fn member_promote(&self, _: Caller, _: u64) -> Answer<Vec<pb::Member>> {
        not_faked()
    }
    fn move_leader(&self, _: u64) -> Answer<()> {
        done(Ok(()))
    }
    fn report(&self, _: u64) -> Answer<stanchion_api::report::MemberReport> {
        not_faked()
    }
    fn defragment(&self) -> Answer<()> {
        let until = self.0.lock().unwrap().defragmentation.take();
        Box::pin(async move {
            if let Some(until) = until {
                until.await.unwrap();
            }
            Ok(())
        })
    }
}
