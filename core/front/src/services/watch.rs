//! The Watch service. Each stream has a session that connects the client's requests with the member's
//! deliveries. The member finds the events.

use std::collections::VecDeque;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use prost::Message;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, encoded_len_varint, key_len};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tokio_stream::Stream;
use tonic::{Code, Status};

use crate::calls::admission::Call;
use crate::calls::spans::WatcherSpans;
use crate::connection::wake_flag::WakeFlag;
use crate::flows::{LARGE, Lane, Party, Prefix, READ_BYTES_MAX, Room};
use crate::{Front, Inbound, Outbound};
use stanchion_member::flows::Usage;
use stanchion_member::refusal::{COMPACTED, NO_LEADER, RpcError, STOPPED};
use stanchion_member::{Answer, Caller, Deliveries, Encoded, NewWatcher, WatchControl, WatchDelivery};

/// Watch id in responses that belong to no watcher.
const NO_WATCHER: i64 = -1;
/// Field number of the events in a response.
const EVENTS_FIELD: u32 = 11;
const NO_PUT: i32 = pb::watch_create_request::FilterType::Noput as i32;
const NO_DELETE: i32 = pb::watch_create_request::FilterType::Nodelete as i32;

pub(crate) async fn watch(
    front: Arc<Front>,
    call: Call,
    requests: Inbound<pb::WatchRequest>,
) -> Result<Outbound<pb::WatchResponse>, RpcError> {
    Ok(Box::pin(Session::new(front, call, requests)?))
}

/// Output of a watch stream, sent in order.
enum Item {
    Response(pb::WatchResponse),
    Events(Parts),
    /// Ends the stream.
    End(Status),
}

/// Maximum number of deliveries taken from the member before the queued items are sent.
const DELIVERIES_MAX: usize = 16;

/// Size of the queued events at which no further delivery is taken, in bytes. The member limits the memory for
/// events that it holds, but not for those that it has delivered.
const DELIVERY_BYTES_MAX: usize = 64 << 10;

/// Size from which a response needs memory from the budget, in bytes. It is lower than for other messages, because one
/// change causes responses on many streams at once.
const LARGE_RESPONSE: usize = 16 << 10;

/// Work of the event loop for a byte of events, which it copies to new memory and sends, relative to a byte of a range.
const EVENT_WORK: usize = 8;

/// A watch stream: processes the client's requests and the member's deliveries.
///
/// It runs only when the connection polls for the next response. So concurrent events are written together,
/// and the only memory of a slow client is the member's queue.
struct Session {
    front: Arc<Front>,
    caller: Caller,
    /// Its prefix is that of the last events.
    party: Party,
    /// The wait for the memory of the next response. It is a task, so that the deadline of the transfer begins even if
    /// the connection no longer polls the stream.
    memory: Option<JoinSet<Room>>,
    control: Box<dyn WatchControl>,
    deliveries: Deliveries,
    /// New watcher of a proxy whose permission the cluster checks. Later requests wait for it.
    permitting: Option<(Answer<()>, pb::WatchCreateRequest)>,
    /// `None` after the client has closed its sending side. The stream continues.
    requests: Option<Inbound<pb::WatchRequest>>,
    /// Cancelled watchers of which the member still has deliveries. Those are dropped.
    cancelled: Vec<i64>,
    output: VecDeque<Item>,
    leader_lost: Pin<Box<dyn Future<Output = ()> + Send>>,
    ticks: Interval,
    /// The task that polls the stream.
    task: Arc<AtomicWaker>,
    /// Wake-ups by the requests and the timers. Most polls are for deliveries only.
    for_others: WakeFlag,
    ended: bool,
    /// `None` unless the call is sampled.
    spans: Option<Box<WatcherSpans>>,
}

/// Returns the configured interval plus up to 10%, so that streams do not send notifications at the same
/// time.
fn progress_interval(front: &Front) -> Duration {
    let base = front.limits.watch_progress_interval.max(Duration::from_millis(100));
    base + base / 10 * (front.backend.next_id() % 1000) as u32 / 1000
}

impl Stream for Session {
    type Item = Result<Encoded<pb::WatchResponse>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Each wake-up removes the waker, also one that arrives late. The poll after it registers the waker again.
        self.task.register(context.waker());
        loop {
            if self.ended {
                return Poll::Ready(None);
            }
            let Some(item) = self.output.pop_front() else {
                if self.advance(context) {
                    continue;
                }
                // Frees the buffer, so that an idle stream uses no memory for it.
                self.output = VecDeque::new();
                return Poll::Pending;
            };
            match item {
                Item::Response(response) => return Poll::Ready(Some(Ok(response.into()))),
                Item::Events(parts) => {
                    let Poll::Ready(room) = self.poll_memory(&parts, context) else {
                        self.output.push_front(Item::Events(parts));
                        return Poll::Pending;
                    };
                    let events = parts.next.len() as u64;
                    let (mut part, rest) = parts.cut();
                    let usage = Usage { events, sent_bytes: part.encoded_len() as u64, ..Usage::default() };
                    self.front.flows.count(&self.party.flow, &usage);
                    if let Some(room) = room {
                        part = room.until_sent(part);
                    }
                    if let Some(rest) = rest {
                        self.output.push_front(Item::Events(rest));
                    }
                    return Poll::Ready(Some(Ok(part)));
                }
                Item::End(status) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(status)));
                }
            }
        }
    }
}

impl Session {
    fn new(front: Arc<Front>, call: Call, requests: Inbound<pb::WatchRequest>) -> Result<Session, RpcError> {
        let response_bytes = front.limits.max_message_bytes();
        let (control, deliveries) = match front.backend.upstream() {
            Some(upstream) => upstream.watch_stream(&call.caller, call.seen.clone(), response_bytes),
            None => front.backend.reader()?.watch_stream(response_bytes),
        };
        let every = progress_interval(&front);
        let mut ticks = interval_at(tokio::time::Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let checking = front.clone();
        let task = Arc::default();
        Ok(Session {
            front,
            caller: call.caller.clone(),
            party: call.party.clone(),
            memory: None,
            control,
            deliveries,
            permitting: None,
            requests: Some(requests),
            cancelled: Vec::new(),
            output: VecDeque::new(),
            leader_lost: Box::pin(async move { checking.leader_lost(&call).await }),
            ticks,
            for_others: WakeFlag::new(&task),
            task,
            ended: false,
            spans: WatcherSpans::of_call(),
        })
    }

    /// Waits for the memory and the turn of the next response of `parts`. A small one needs neither.
    fn poll_memory(&mut self, parts: &Parts, context: &mut Context<'_>) -> Poll<Option<Room>> {
        if self.memory.is_none() {
            let events = &parts.events[parts.next.clone()];
            Arc::make_mut(&mut self.party).flow.prefix =
                Prefix::of(events.first().and_then(|event| key_of(event)).unwrap_or_default());
            let bytes: usize = events.iter().map(Bytes::len).sum();
            if bytes < LARGE_RESPONSE {
                return Poll::Ready(None);
            }
            let (flows, amount) = (&self.front.flows, bytes * self.party.expansion);
            if bytes < LARGE
                && let Some(permit) = flows.gate(Lane::Memory).try_take(&self.party.flow, amount)
            {
                return Poll::Ready(Some(flows.transfer(&self.party, permit, bytes)));
            }
            let (flows, party) = (flows.clone(), self.party.clone());
            self.memory.insert(JoinSet::new()).spawn(async move {
                let memory = flows.take_patiently(Lane::Memory, &party, amount).await;
                // The turn lasts until the other connections have run, which limits the responses between their requests.
                let _processor = flows
                    .take_patiently(Lane::Reads, &party, (amount * EVENT_WORK).min(READ_BYTES_MAX))
                    .await;
                tokio::task::yield_now().await;
                flows.transfer(&party, memory, bytes)
            });
        }
        let room = ready!(self.memory.get_or_insert_default().poll_join_next(context));
        self.memory = None;
        Poll::Ready(room.and_then(Result::ok))
    }

    /// Processes input from the client, the member and the timers. Returns `false` if there was none.
    fn advance(&mut self, context: &mut Context<'_>) -> bool {
        let has_other = self.for_others.is_woken() && self.take_others(context);
        let has_delivery = self.take_deliveries(context);
        has_other || has_delivery
    }

    fn take_others(&mut self, context: &mut Context<'_>) -> bool {
        self.for_others.take();
        if self.leader_lost.as_mut().poll(&mut self.for_others.context()).is_ready() {
            self.output.push_back(Item::End(NO_LEADER.into()));
            return true;
        }
        let has_request = self.take_request(context);
        let has_tick = self.ticks.poll_tick(&mut self.for_others.context()).is_ready();
        if has_tick {
            self.control.progress_tick();
        }
        if has_request || has_tick {
            // There may be more.
            self.for_others.set();
        }
        has_request || has_tick
    }

    fn take_request(&mut self, context: &mut Context<'_>) -> bool {
        if let Some((permitted, _)) = &mut self.permitting {
            let permitted = permitted.as_mut().poll(&mut self.for_others.context());
            let Poll::Ready(permitted) = permitted else { return false };
            if let Some((_, create)) = self.permitting.take() {
                self.create_after(permitted, create);
            }
            return true;
        }
        let Some(requests) = &mut self.requests else { return false };
        let next = requests.as_mut().poll_next(&mut self.for_others.context());
        match next {
            Poll::Pending => return false,
            Poll::Ready(None) => self.requests = None,
            Poll::Ready(Some(Ok(request))) => self.request(request.message, context),
            Poll::Ready(Some(Err(status))) => self.output.push_back(Item::End(status)),
        }
        true
    }

    /// Queues some of the available deliveries. Returns whether there were any.
    fn take_deliveries(&mut self, context: &mut Context<'_>) -> bool {
        let mut bytes = 0;
        for taken in 0..DELIVERIES_MAX {
            if bytes >= DELIVERY_BYTES_MAX {
                break;
            }
            match self.deliveries.as_mut().poll_next(context) {
                Poll::Pending => return taken > 0,
                Poll::Ready(Some(delivery)) => {
                    if let WatchDelivery::Events { events, .. } = &delivery {
                        bytes += events.iter().map(Bytes::len).sum::<usize>();
                    }
                    self.deliver(delivery);
                }
                Poll::Ready(None) => {
                    self.output.push_back(Item::End(STOPPED.into()));
                    return true;
                }
            }
        }
        true
    }

    fn request(&mut self, request: pb::WatchRequest, context: &mut Context<'_>) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id, context),
            Some(RequestUnion::ProgressRequest(_)) => self.control.request_progress_all(),
            None => {}
        }
    }

    /// Creates a watcher. The audit log records it like a call.
    fn create(&mut self, mut create: pb::WatchCreateRequest) {
        if create.key.is_empty() {
            create.key = Bytes::from_static(b"\0");
        }
        match self.front.begin_watcher(&self.caller, &self.party.origin, &create) {
            Ok(line) => {
                let code = self.create_unrecorded(create);
                if let Some((audit, line)) = line {
                    audit.end(line, code as i32, self.front.backend.standing().revision);
                }
            }
            Err(refusal) => _ = self.refuse(Code::Unavailable, refusal.go_text()),
        }
    }

    fn create_unrecorded(&mut self, create: pb::WatchCreateRequest) -> Code {
        if create.start_revision < 0 {
            return self.refuse(COMPACTED.code, COMPACTED.message.into_owned());
        }
        // Permissions and tokens may have changed since the start of the stream.
        if let Err(refusal) = self.front.permit_watch(&self.caller, &create.key, &create.range_end) {
            return self.refuse(refusal.code, refusal.go_text());
        }
        if let Some(upstream) = self.front.backend.upstream() {
            let permitted = upstream.permit_watch(&self.caller, &create.key, &create.range_end);
            self.permitting = Some((permitted, create));
            return Code::Ok;
        }
        self.create_permitted(create)
    }

    /// Creates a watcher of a proxy after the cluster has decided on its permission.
    fn create_after(&mut self, permitted: Result<(), RpcError>, create: pb::WatchCreateRequest) {
        match permitted {
            Ok(()) => _ = self.create_permitted(create),
            // The client repeats the call, as after the loss of a member.
            Err(refusal) if refusal.code == Code::Unavailable => {
                self.output.push_back(Item::End(refusal.into()));
            }
            Err(refusal) => _ = self.refuse(refusal.code, refusal.go_text()),
        }
    }

    fn create_permitted(&mut self, create: pb::WatchCreateRequest) -> Code {
        let traced = self.spans.as_mut().map(|spans| (spans, create.clone()));
        let created = self.control.create(NewWatcher {
            id: create.watch_id,
            no_put: create.filters.contains(&NO_PUT),
            no_delete: create.filters.contains(&NO_DELETE),
            key: create.key,
            range_end: create.range_end,
            start_revision: create.start_revision,
            prev_kv: create.prev_kv,
            progress_notify: create.progress_notify,
            fragment: create.fragment,
        });
        match created {
            Err(refused) => self.refuse(Code::InvalidArgument, refused.to_string()),
            Ok(created) => {
                if let Some((spans, create)) = traced {
                    spans.begin(created.id, &create);
                }
                // Only this task reads deliveries, so none of this watcher can precede this response.
                let header = Some(self.front.backend.header(created.revision));
                self.send(pb::WatchResponse {
                    header,
                    watch_id: created.id,
                    created: true,
                    ..Default::default()
                });
                Code::Ok
            }
        }
    }

    fn refuse(&mut self, code: Code, cancel_reason: String) -> Code {
        let response = pb::WatchResponse {
            header: Some(self.front.header()),
            watch_id: NO_WATCHER,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        };
        self.send(response);
        code
    }

    fn cancel(&mut self, id: i64, context: &mut Context<'_>) {
        if !self.control.cancel(id) {
            return;
        }
        if let Some(spans) = &mut self.spans {
            spans.end(id);
        }
        // Deliveries that are ready were queued before the cancellation, so they are sent first.
        loop {
            match self.deliveries.as_mut().poll_next(context) {
                Poll::Ready(Some(WatchDelivery::Canceled { id: last }))
                    if last == id && !self.cancelled.contains(&id) =>
                {
                    break;
                }
                Poll::Ready(Some(delivery)) => self.deliver(delivery),
                Poll::Ready(None) => return self.output.push_back(Item::End(STOPPED.into())),
                Poll::Pending => break self.cancelled.push(id),
            }
        }
        let header = Some(self.front.header());
        self.send(pb::WatchResponse { header, watch_id: id, canceled: true, ..Default::default() });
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
                let header = self.front.backend.header(revision);
                self.output.push_back(Item::Events(Parts::new(header, id, events, fragments)));
            }
            WatchDelivery::Progress { id, revision } => {
                let header = Some(self.front.backend.header(revision));
                self.send(pb::WatchResponse { header, watch_id: id, ..Default::default() });
            }
            WatchDelivery::Compacted { id, compact_revision } => {
                let header = Some(self.front.backend.header(0));
                self.send(pb::WatchResponse {
                    header,
                    watch_id: id,
                    canceled: true,
                    compact_revision,
                    ..Default::default()
                });
            }
        }
    }

    fn send(&mut self, response: pb::WatchResponse) {
        self.output.push_back(Item::Response(response));
    }
}

/// Size from which an event is not copied, in bytes. The responses of all watchers share its memory.
const SHARED_BYTES: usize = 4 * 1024;

/// Events for a watcher, to be sent in one or more responses.
struct Parts {
    header: pb::ResponseHeader,
    id: i64,
    events: Vec<Bytes>,
    /// The events of the next response.
    next: Range<usize>,
    /// The events of each later response.
    later: VecDeque<Range<usize>>,
}

impl Parts {
    /// Without `fragments`, one response contains all events.
    fn new(header: pb::ResponseHeader, id: i64, events: Vec<Bytes>, fragments: Vec<Range<usize>>) -> Parts {
        let mut later = VecDeque::from(fragments);
        let next = later.pop_front().unwrap_or(0..events.len());
        Parts { header, id, events, next, later }
    }

    /// Returns the next response, and the events for later ones if there are any.
    fn cut(mut self) -> (Encoded<pb::WatchResponse>, Option<Parts>) {
        let following = self.later.pop_front();
        let head = pb::WatchResponse {
            header: Some(self.header),
            watch_id: self.id,
            fragment: following.is_some(),
            ..Default::default()
        };
        let response = assemble(&head, &self.events[self.next.clone()]);
        (response, following.map(|next| Parts { next, ..self }))
    }
}

/// Returns the key of an encoded event. Its pair follows an optional type, and begins with the key.
fn key_of(event: &[u8]) -> Option<&[u8]> {
    let field = |tag: u8, bytes| {
        let mut bytes = <[u8]>::strip_prefix(bytes, &[tag])?;
        let len = decode_varint(&mut bytes).ok()?;
        bytes.get(..usize::try_from(len).ok()?)
    };
    field(0x0a, field(0x12, event.strip_prefix(&[0x08, 1]).unwrap_or(event))?)
}

fn field_len(event: &Bytes) -> usize {
    key_len(EVENTS_FIELD) + encoded_len_varint(event.len() as u64) + event.len()
}

/// Encodes `head` with the given events, which are already encoded.
fn assemble(head: &pb::WatchResponse, events: &[Bytes]) -> Encoded<pb::WatchResponse> {
    let is_shared = |event: &Bytes| event.len() >= SHARED_BYTES;
    let copied = |event: &Bytes| field_len(event) - if is_shared(event) { event.len() } else { 0 };
    let mut out = BytesMut::with_capacity(head.encoded_len() + events.iter().map(copied).sum::<usize>());
    head.encode_raw(&mut out);
    let mut parts = Vec::new();
    for event in events {
        encode_key(EVENTS_FIELD, WireType::LengthDelimited, &mut out);
        encode_varint(event.len() as u64, &mut out);
        if is_shared(event) {
            parts.extend([out.split().freeze(), event.clone()]);
        } else {
            out.put_slice(event);
        }
    }
    if parts.is_empty() {
        return Encoded::from_bytes(out.freeze());
    }
    parts.push(out.freeze());
    Encoded::from_parts(Bytes::new(), parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stanchion_api::mvccpb::{Event, KeyValue};

    fn events(sizes: &[usize]) -> Vec<Bytes> {
        let event = |&size: &usize| {
            let kv = KeyValue { key: "k".into(), value: vec![1; size].into(), ..Default::default() };
            Event { kv: Some(kv), ..Default::default() }.encode_to_vec().into()
        };
        sizes.iter().map(event).collect()
    }

    #[test]
    fn the_key_of_an_event_is_found_without_decoding() {
        let deletion =
            Event { r#type: 1, kv: Some(KeyValue { key: "d".into(), ..Default::default() }), prev_kv: None };
        assert_eq!(key_of(&events(&[300])[0]), Some(&b"k"[..]));
        assert_eq!(key_of(&deletion.encode_to_vec()), Some(&b"d"[..]));
        assert_eq!(key_of(b"\x12\x05\x0a"), None);
    }

    #[test]
    fn assembled_bytes_are_the_message() {
        let head = pb::WatchResponse {
            watch_id: 3,
            fragment: true,
            header: Some(Default::default()),
            ..Default::default()
        };
        for sizes in [&[1, 2][..], &[SHARED_BYTES], &[1, SHARED_BYTES, 2, 3, 9000, 9000]] {
            let given = events(sizes);
            let response = assemble(&head, &given);
            let shared = response.clone().into_parts().1.iter().filter(|part| given.contains(part)).count();
            assert_eq!(shared, sizes.iter().filter(|size| **size >= SHARED_BYTES).count());
            let read = response.decode().unwrap();
            let read_events: Vec<Bytes> =
                read.events.iter().map(|event| event.encode_to_vec().into()).collect();
            assert_eq!(read_events, given);
            assert_eq!(pb::WatchResponse { events: vec![], ..read }, head);
        }
    }

    #[test]
    fn fragments_are_sent_in_order_and_the_last_one_is_marked() {
        let given = events(&[1, 2, 3]);
        let mut rest = Some(Parts::new(Default::default(), 7, given, vec![0..2, 2..3]));
        let mut sent = Vec::new();
        while let Some(parts) = rest {
            let (response, following) = parts.cut();
            let response = response.decode().unwrap();
            sent.push((response.watch_id, response.events.len(), response.fragment));
            rest = following;
        }
        assert_eq!(sent, [(7, 2, true), (7, 1, false)]);
    }
}
