//! The Watch service. Each stream has a session that connects the client's requests with the member's
//! deliveries. The member finds the events.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use futures_util::task::AtomicWaker;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_sync::Mutex;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tonic::{Code, Status};

use crate::calls::admission::Call;
use crate::calls::forward::watches::Relay;
use crate::calls::spans::WatcherSpans;
use crate::flows::{LARGE, Prefix, Requester, Resource};
use crate::services::confirmation::HeldConfirmation;
use crate::services::fan_out::Keys;
use crate::services::watch_output::{Cut, Item, Pace, Parts, joined, key_of, revision_of};
use crate::{Front, Inbound, Outbound};
use stanchion_member::refusal::{COMPACTED, RpcError, STOPPED};
use stanchion_member::{
    Answer, Caller, Deliveries, Encoded, NO_WATCHER, NewWatcher, WatchClient, WatchControl, WatchDelivery,
};

const NO_PUT: i32 = pb::watch_create_request::FilterType::Noput as i32;
const NO_DELETE: i32 = pb::watch_create_request::FilterType::Nodelete as i32;

pub(crate) async fn watch(
    front: Arc<Front>,
    call: Call,
    requests: Inbound<pb::WatchRequest>,
) -> Result<Outbound<pb::WatchResponse>, RpcError> {
    let session = Arc::new(Mutex::new(Session::new(front, call, requests)?));
    let weak = Arc::downgrade(&session);
    let reader = poll_fn(move |context| weak.upgrade().map_or(Poll::Ready(()), |it| it.lock().read(context)));
    let reader = JoinSet::from_iter([reader]);
    Ok(Box::pin(stream::poll_fn(move |context| {
        let _ends_with_the_stream = &reader;
        session.lock().respond(context)
    })))
}

/// Number of waiting deliveries from which a stream [lags](joined); fewer suffice if they are large.
const LAGGING: usize = 16;

/// Number of queued responses without events at which no further request is read. etcd has 16.
const RESPONSES_MAX: usize = 128;

/// Size of the queued events at which no further delivery is taken, in bytes. The member limits the memory for
/// events that it holds, but not for those that it has delivered.
const DELIVERY_BYTES_MAX: usize = 128 << 10;

/// Work of the event loop for a byte of events, which it copies to new memory and sends, relative to a byte of a range.
const EVENT_WORK: usize = 8;

/// A watch stream: processes the client's requests and the member's deliveries.
///
/// It takes deliveries only when the connection polls for the next response. So concurrent events are written together, and those
/// of a slow client stay in the member's queue. A task reads the requests, so they take effect even while the client reads nothing.
struct Session {
    front: Arc<Front>,
    caller: Caller,
    /// Its prefix is that of the last events.
    requester: Requester,
    /// The next response, which a task holds back for its turn. The turn ends even if the connection no longer polls the stream.
    building: Option<oneshot::Receiver<Cut>>,
    control: Box<dyn WatchControl>,
    deliveries: Deliveries,
    /// New watcher that needs an answer of the cluster: a proxy's permission, or a sick member's revision. Later requests
    /// wait for it.
    permitting: Option<(Answer<Option<i64>>, pb::WatchCreateRequest)>,
    /// `None` after the client has closed its sending side. The stream continues.
    requests: Option<Inbound<pb::WatchRequest>>,
    /// Cancelled watchers of which the member still has deliveries. Those are dropped.
    cancelled: Vec<i64>,
    /// The ranges of the watchers of several keys.
    ranges: HashMap<i64, Keys>,
    /// Revision at the last creation of a watcher that begins in the past.
    replayed_until: i64,
    confirmation: HeldConfirmation,
    /// The watchers that read history. Their next progress only marks its end. The client has not asked for it.
    replaying: BTreeSet<i64>,
    output: VecDeque<Item>,
    ticks: Interval,
    /// The client is the relay of another member. Each tick notifies all its watchers.
    serves_relay: bool,
    /// Some of them still lack the notification of the last tick.
    owes_progress: bool,
    /// The task that polls the stream.
    task: Arc<AtomicWaker>,
    /// The task that reads the requests, while it waits for room in `output`.
    reader: Option<Waker>,
    ended: bool,
    relay: Option<Relay>,
    /// `None` unless the call is sampled.
    spans: Option<Box<WatcherSpans>>,
}

/// Returns the configured interval plus up to 10%, so that streams do not send notifications at the same
/// time.
fn progress_interval(front: &Front) -> Duration {
    let base = front.limits.watch_progress_interval.max(Duration::from_millis(100));
    base + base / 10 * (front.backend.next_id() % 1000) as u32 / 1000
}

impl Session {
    fn respond(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Encoded<pb::WatchResponse>, Status>>> {
        // Each wake-up removes the waker, also one that arrives late. The poll after it registers the waker again.
        self.task.register(context.waker());
        loop {
            if self.ended {
                return Poll::Ready(None);
            }
            if let Some(building) = &mut self.building {
                let Ok(cut) = ready!(Pin::new(building).poll(context)) else {
                    return Poll::Ready(None);
                };
                self.building = None;
                return Poll::Ready(Some(Ok(self.next_of(cut))));
            }
            let Some(item) = self.output.pop_front() else {
                if self.take_deliveries(context) || self.notify_relay() || self.take_relayed(context) {
                    continue;
                }
                // Frees the buffer, so that an idle stream uses no memory for it.
                self.output = VecDeque::new();
                return Poll::Pending;
            };
            match item {
                Item::Response(response) => {
                    self.reader.take().into_iter().for_each(Waker::wake);
                    return Poll::Ready(Some(Ok(response.into())));
                }
                Item::Events(parts) => {
                    if let Some(cut) = self.build(parts) {
                        return Poll::Ready(Some(Ok(self.next_of(cut))));
                    }
                }
                Item::End(status) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(status)));
                }
            }
        }
    }

    fn new(front: Arc<Front>, call: Call, requests: Inbound<pb::WatchRequest>) -> Result<Session, RpcError> {
        let response_bytes = front.limits.max_message_bytes();
        let (control, deliveries) = match front.backend.upstream() {
            Some(upstream) => {
                let Call { caller, seen, needs_leader, .. } = call.clone();
                upstream.watch_stream(WatchClient { caller, seen, needs_leader }, response_bytes)
            }
            None => front.backend.reader()?.watch_stream(response_bytes),
        };
        let serves_relay = call.is_of_member;
        let every = if serves_relay { front.limits.election_timeout } else { progress_interval(&front) };
        let mut ticks = interval_at(tokio::time::Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let task = Arc::default();
        let relay = Relay::new(&front, &call, &task);
        Ok(Session {
            front,
            caller: call.caller.clone(),
            requester: call.requester.clone(),
            building: None,
            control,
            deliveries,
            permitting: None,
            requests: Some(requests),
            cancelled: Vec::new(),
            ranges: HashMap::new(),
            replayed_until: 0,
            confirmation: HeldConfirmation::new(),
            replaying: BTreeSet::new(),
            output: VecDeque::new(),
            ticks,
            serves_relay,
            owes_progress: false,
            reader: None,
            task,
            ended: false,
            relay,
            spans: WatcherSpans::of_call(),
        })
    }

    /// Prepares the next progress notifications for a relay. Returns whether any were due.
    fn notify_relay(&mut self) -> bool {
        let was_due = self.owes_progress;
        self.owes_progress = was_due && !self.control.request_progress_each();
        was_due
    }

    /// Gives the watchers a response of the substitute. Returns `false` if there was none.
    fn take_relayed(&mut self, context: &mut Context<'_>) -> bool {
        let Some(Poll::Ready(compacted)) = self.relay.as_mut().map(|it| it.poll(&mut *self.control)) else {
            return false;
        };
        if let Some((id, compact_revision)) = compacted {
            self.cancel(id, compact_revision, context);
        }
        true
    }

    fn end(&mut self, refusal: RpcError) {
        self.output.push_back(Item::End(refusal.into()));
    }

    /// Builds the next response of `parts`, or starts a task for a large or a lagging one.
    fn build(&mut self, parts: Parts) -> Option<Cut> {
        let events = &parts.events[parts.next.clone()];
        let key = events.first().and_then(|event| key_of(event)).unwrap_or_default();
        Arc::make_mut(&mut self.requester).flow.prefix = Prefix::of(key);
        let (flows, bytes) = (&self.front.flows, parts.bytes());
        if parts.pace == Pace::Lagging {
            let watched = self.ranges.get(&parts.id).cloned().unwrap_or_else(|| [key.into(), Box::default()]);
            let (busy, (sender, cut)) =
                (self.front.fan_out.begin(self.requester.flow.prefix, watched), oneshot::channel());
            let response = parts.cut_counted(flows, &self.requester);
            tokio::spawn(async move {
                yield_now().await;
                let _ = sender.send(response);
                // If the network takes the response, the work on the next one begins meanwhile.
                yield_now().await;
                drop(busy);
            });
            self.building = Some(cut);
            return None;
        }
        if bytes < LARGE || parts.pace == Pace::Immediate {
            return Some(parts.cut_counted(flows, &self.requester));
        }
        let (flows, requester, (mut sender, cut)) =
            (flows.clone(), self.requester.clone(), oneshot::channel());
        let mut queued = requester.clone();
        Arc::make_mut(&mut queued).flow.is_replay =
            events.first().and_then(revision_of).is_some_and(|revision| revision <= self.replayed_until);
        self.building = Some(cut);
        tokio::spawn(async move {
            let _processor = tokio::select! {
                processor = flows.take_processor(Resource::Events, &queued, bytes * EVENT_WORK) => processor,
                () = sender.closed() => return,
            };
            let cut = parts.cut_counted(&flows, &requester);
            // The turn lasts until the other connections have run, which limits the responses between their requests.
            yield_now().await;
            let _ = sender.send(cut);
        });
        None
    }

    /// Returns the response, and queues the events for later ones.
    fn next_of(&mut self, (response, rest): Cut) -> Encoded<pb::WatchResponse> {
        if let Some(rest) = rest {
            self.output.push_front(Item::Events(rest));
        }
        response
    }

    /// Processes the requests and the timers. It never ends.
    fn read(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.take_request(context) || self.take_tick(context) {
            self.task.wake();
        }
        Poll::Pending
    }

    fn take_tick(&mut self, context: &mut Context<'_>) -> bool {
        let has_tick = self.ticks.poll_tick(context).is_ready();
        if has_tick && !self.front.is_below_floor() {
            self.control.progress_tick();
            self.owes_progress = self.serves_relay;
        }
        has_tick || self.confirmation.is_overdue(context) && self.confirm_held()
    }

    fn take_request(&mut self, context: &mut Context<'_>) -> bool {
        if let Some((permitted, _)) = &mut self.permitting {
            let Poll::Ready(permitted) = permitted.as_mut().poll(context) else { return false };
            if let Some((_, create)) = self.permitting.take() {
                self.create_after(permitted, create);
            }
            return true;
        }
        if self.output.iter().filter(|item| matches!(item, Item::Response(_))).count() >= RESPONSES_MAX {
            self.reader = Some(context.waker().clone());
            return false;
        }
        let Some(requests) = &mut self.requests else { return false };
        match requests.as_mut().poll_next(context) {
            Poll::Pending => return false,
            Poll::Ready(None) => self.requests = None,
            Poll::Ready(Some(Ok(request))) => self.request(request.message, context),
            Poll::Ready(Some(Err(status))) => self.output.push_back(Item::End(status)),
        }
        true
    }

    /// Queues some of the available deliveries. Returns whether there were any.
    fn take_deliveries(&mut self, context: &mut Context<'_>) -> bool {
        let bytes_max = DELIVERY_BYTES_MAX.min(self.front.flows.transfers.response_bytes());
        let (mut bytes, mut taken) = (0, 0);
        while bytes < bytes_max
            && let Poll::Ready(delivery) = self.deliveries.as_mut().poll_next(context)
        {
            let Some(delivery) = delivery else {
                self.end(STOPPED);
                return true;
            };
            bytes += size_of::<Item>();
            if let WatchDelivery::Events { events, .. } = &delivery {
                bytes += events.iter().map(Bytes::len).sum::<usize>();
            }
            self.deliver(delivery);
            taken += 1;
        }
        if taken >= LAGGING || bytes >= bytes_max {
            self.output = joined(std::mem::take(&mut self.output), self.front.backend.standing().revision);
        }
        taken > 0
    }

    fn request(&mut self, request: pb::WatchRequest, context: &mut Context<'_>) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id, 0, context),
            // As with etcd, a client must repeat a request that gets no answer.
            Some(RequestUnion::ProgressRequest(_)) if self.front.is_below_floor() => {
                self.relay.iter_mut().for_each(Relay::request_progress)
            }
            Some(RequestUnion::ProgressRequest(_)) => self.control.request_progress_all(),
            None => {}
        }
    }

    /// Creates a watcher. The audit log records it like a call.
    fn create(&mut self, mut create: pb::WatchCreateRequest) {
        if self.front.forwarding.policy().refuses_keys() {
            // The client would resume at the revision of the confirmation, which the other members do not share.
            // The stream ends after the last deliveries of its watchers.
            return;
        }
        // Confirmations have the order of their requests.
        self.confirm_held();
        if create.key.is_empty() {
            create.key = Bytes::from_static(b"\0");
        }
        match self.front.begin_watcher(&self.caller, &self.requester.origin, &create) {
            Ok(line) => {
                let code = self.create_unrecorded(create);
                self.front.end_line(line, code, 0);
            }
            Err(refusal) => _ = self.refuse(Code::Unavailable, refusal.go_text()),
        }
    }

    fn create_unrecorded(&mut self, create: pb::WatchCreateRequest) -> Code {
        if create.start_revision < 0 {
            return self.refuse(COMPACTED.code, COMPACTED.message.into_owned());
        }
        // Permissions and tokens may have changed since the start of the stream.
        let permitted = self.front.permit_watch(&self.caller, &create.key, &create.range_end);
        if let Some(answer) =
            self.relay.as_ref().and_then(|it| it.permit(&self.caller, &create, permitted.is_ok()))
        {
            self.permitting = Some((answer, create));
            return permitted.map_or_else(|refusal| refusal.code, |()| Code::Ok);
        }
        if let Err(refusal) = permitted {
            return self.refuse(refusal.code, refusal.go_text());
        }
        if let Some(upstream) = self.front.backend.upstream() {
            let permitted = upstream.permit_watch(&self.caller, &create.key, &create.range_end);
            self.permitting = Some((Box::pin(async { permitted.await.map(|()| None) }), create));
            return Code::Ok;
        }
        let shown = (create.start_revision == 0 && self.front.is_below_floor())
            .then(|| self.front.shown_header().revision);
        self.create_permitted(create, shown)
    }

    /// Creates a watcher after the cluster has answered.
    fn create_after(&mut self, permitted: Result<Option<i64>, RpcError>, create: pb::WatchCreateRequest) {
        match permitted {
            Ok(current) => _ = self.create_permitted(create, current),
            // The client repeats the call, as after the loss of a member.
            Err(refusal) if refusal.code == Code::Unavailable => {
                self.output.push_back(Item::End(refusal.into()));
            }
            Err(refusal) => _ = self.refuse(refusal.code, refusal.go_text()),
        }
    }

    /// With `current`, the watcher starts after that revision of another member.
    fn create_permitted(&mut self, create: pb::WatchCreateRequest, current: Option<i64>) -> Code {
        let traced = self.spans.as_mut().map(|spans| (spans, create.clone()));
        let range: Option<Keys> = (!create.range_end.is_empty())
            .then(|| [Box::from(&create.key[..]), Box::from(&create.range_end[..])]);
        let start_revision = current.map_or(create.start_revision, |current| current.saturating_add(1));
        let created = self.control.create(NewWatcher {
            id: create.watch_id,
            no_put: create.filters.contains(&NO_PUT),
            no_delete: create.filters.contains(&NO_DELETE),
            key: create.key,
            range_end: create.range_end,
            start_revision,
            prev_kv: create.prev_kv,
            progress_notify: create.progress_notify,
            fragment: create.fragment,
        });
        match created {
            Err(refused) => self.refuse(Code::InvalidArgument, refused.to_string()),
            Ok(created) => {
                self.ranges.extend(range.map(|range| (created.id, range)));
                self.relay.iter_mut().for_each(|relay| relay.add(&*self.control, created.id));
                if self.serves_relay {
                    // The relay can answer progress requests only after a response for each watcher.
                    self.control.notify_when_synced(created.id);
                }
                if let Some((spans, create)) = traced {
                    spans.begin(created.id, &create);
                }
                // The session is locked, so no delivery for this watcher can precede this response.
                let header = Some(match current {
                    Some(current) => self.front.backend.header(current),
                    None if create.start_revision > 0 && self.front.is_below_floor() => {
                        self.front.shown_header()
                    }
                    None => self.front.backend.header(created.revision),
                });
                let confirmation =
                    pb::WatchResponse { header, watch_id: created.id, created: true, ..Default::default() };
                if (1..=created.revision).contains(&create.start_revision) {
                    self.replayed_until = created.revision;
                    self.begin_replay(confirmation);
                } else {
                    self.send(confirmation);
                }
                Code::Ok
            }
        }
    }

    /// Holds the confirmation of a watcher back, if the member will report the end of its history.
    fn begin_replay(&mut self, confirmation: pb::WatchResponse) {
        let id = confirmation.watch_id;
        if !self.serves_relay && self.confirmation.has_patience() && self.control.notify_when_synced(id) {
            self.replaying.insert(id);
            self.confirmation.hold(confirmation);
        } else {
            self.send(confirmation);
        }
    }

    /// Sends the held confirmation of a watcher. Returns whether there was one.
    fn confirm(&mut self, id: i64) -> bool {
        let Some(confirmation) = self.confirmation.take(id) else { return false };
        self.send(confirmation);
        true
    }

    fn confirm_held(&mut self) -> bool {
        self.confirmation.watch_id().is_some_and(|id| self.confirm(id))
    }

    fn refuse(&mut self, code: Code, cancel_reason: String) -> Code {
        let response = pb::WatchResponse {
            header: Some(self.front.shown_header()),
            watch_id: NO_WATCHER,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        };
        self.send(response);
        code
    }

    /// Ends a watcher. `compact_revision` is 0 if the client has asked for that.
    fn cancel(&mut self, id: i64, compact_revision: i64, context: &mut Context<'_>) {
        self.confirm(id);
        if !self.control.cancel(id) {
            return;
        }
        self.relay.iter_mut().for_each(|relay| relay.remove(id));
        if let Some(spans) = &mut self.spans {
            spans.end(id);
        }
        // Deliveries that are ready were queued before the cancellation, so they are sent first, unless the stream lags.
        loop {
            let lags = self.output.len() >= LAGGING;
            match if lags { Poll::Pending } else { self.deliveries.as_mut().poll_next(context) } {
                Poll::Ready(Some(WatchDelivery::Canceled { id: last }))
                    if last == id && !self.cancelled.contains(&id) =>
                {
                    break;
                }
                Poll::Ready(Some(delivery)) => self.deliver(delivery),
                Poll::Ready(None) => return self.end(STOPPED),
                Poll::Pending => break self.cancelled.push(id),
            }
        }
        self.send_end(id, self.front.shown_header(), compact_revision);
    }

    fn deliver(&mut self, delivery: WatchDelivery) {
        match delivery {
            WatchDelivery::Canceled { id } => {
                let at = self.cancelled.iter().position(|cancelled| *cancelled == id);
                at.map(|at| self.cancelled.remove(at));
            }
            WatchDelivery::Events { id, .. }
            | WatchDelivery::Progress { id, .. }
            | WatchDelivery::Compacted { id, .. }
                if self.cancelled.contains(&id) => {}
            WatchDelivery::Events { id, revision, events, fragments } => {
                let mut parts = Parts::new(self.front.backend.header(revision), id, events, fragments);
                if self.confirm(id) {
                    parts.pace = Pace::Immediate;
                }
                self.output.push_back(Item::Events(parts));
            }
            WatchDelivery::Progress { id, revision } => {
                self.confirm(id);
                if !self.replaying.remove(&id) {
                    self.send_progress(id, revision);
                }
            }
            WatchDelivery::Interrupted(reached) => {
                for (id, revision) in reached {
                    let is_known = !self.cancelled.contains(&id) && self.confirmation.watch_id() != Some(id);
                    if is_known && self.control.continuation(id).is_some_and(|it| it.progress_notify) {
                        self.send_progress(id, revision);
                    }
                }
            }
            WatchDelivery::Compacted { id, compact_revision } => {
                self.confirm(id);
                self.send_end(id, self.front.backend.header(0), compact_revision);
            }
        }
    }

    /// Sends the last response of a watcher.
    fn send_end(&mut self, watch_id: i64, header: pb::ResponseHeader, compact_revision: i64) {
        self.replaying.remove(&watch_id);
        self.ranges.remove(&watch_id);
        let header = Some(header);
        self.send(pb::WatchResponse {
            header,
            watch_id,
            canceled: true,
            compact_revision,
            ..Default::default()
        });
    }

    fn send_progress(&mut self, watch_id: i64, revision: i64) {
        let header = Some(self.front.backend.header(revision));
        self.send(pb::WatchResponse { header, watch_id, ..Default::default() });
    }

    fn send(&mut self, response: pb::WatchResponse) {
        self.output.push_back(Item::Response(response));
    }
}
