//! The watch stream of a client. It merges the responses of its watchers, which belong to the hubs of their ranges.
//!
//! The answer to a progress request has one revision for all watchers: the lowest one of their feeds. It follows all events
//! up to this revision, and precedes all later ones, because clients resume after the last revision that they have received.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use stanchion_member::{
    NewWatcher, WatchClient, WatchControl, WatchDelivery, WatchStream, WatcherCreated, WatcherRefused,
};
use stanchion_sync::Mutex;
use stanchion_watch::{Hub, KeyRange, Options, Response, ResponseKind, StreamId, fragments};
use tokio::time::{Instant, sleep, timeout_at};

use super::feed::Reader;
use super::{Feeds, HUB_KEY, PROGRESS_PAUSE, PROGRESS_TIMEOUT, Share, WatchedRange};

/// Watch id of the answer to a progress request.
const ALL_WATCHERS: i64 = -1;
/// Maximum size of a response without events: its header, and the watcher's id.
const EMPTY_RESPONSE_BYTES: usize = 64;
/// Maximum size of an event's key and length in a response.
const EVENT_HEAD_BYTES: usize = 6;

/// Opens a watch stream of a client.
pub(in crate::grpc) fn open(feeds: &Arc<Feeds>, client: WatchClient, response_bytes: usize) -> WatchStream {
    let session = Arc::new(Mutex::new(Session {
        feeds: feeds.clone(),
        client,
        response_bytes,
        inbox: Arc::default(),
        watchers: BTreeMap::new(),
        next_id: 0,
        output: VecDeque::new(),
        revision: 0,
        is_asked: false,
        round: None,
    }));
    (Box::new(Handle(session.clone())), Box::pin(Handle(session)))
}

/// Messages of the feeds to a stream.
#[derive(Debug, Default)]
pub(super) struct Inbox(Mutex<News>);

#[derive(Debug, Default)]
struct News {
    /// Watchers that may have responses.
    ready: VecDeque<i64>,
    waker: Option<Waker>,
    is_ended: bool,
    /// A feed needs a new token to leave a member without a leader.
    is_stranded: bool,
    /// The compact revision with which all watchers are cancelled before the end.
    cancelled_at: Option<i64>,
}

impl Inbox {
    /// Records that a watcher has responses. The caller must wake the result.
    pub(super) fn announce(&self, id: i64) -> Option<Waker> {
        let mut news = self.0.lock();
        news.ready.push_back(id);
        news.waker.take()
    }

    pub(super) fn end(&self) {
        self.0.lock().is_ended = true;
        self.wake();
    }

    /// Ends the stream if its client requires the missing leader.
    pub(super) fn strand(&self) {
        self.0.lock().is_stranded = true;
        self.wake();
    }

    pub(super) fn cancel(&self, compact_revision: i64) {
        self.0.lock().cancelled_at = Some(compact_revision);
        self.end();
    }

    fn wake(&self) {
        let waker = self.0.lock().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }
}

/// A watcher, which has a stream of its own in the hub of its feed.
struct Watcher {
    feed: Arc<Share>,
    stream: StreamId,
    /// The first revision to deliver.
    start: i64,
}

impl Watcher {
    /// Takes all queued responses if the hub meets the condition.
    fn drain(&self, condition: impl FnOnce(&mut Hub) -> bool) -> Option<Vec<Response>> {
        self.feed.with(|state| {
            condition(&mut state.hub).then(|| std::iter::from_fn(|| state.hub.poll(self.stream)).collect())
        })
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.feed.feeds.watchers.fetch_sub(1, Ordering::Relaxed);
        self.feed.with(|state| {
            state.hub.close(self.stream);
            state.readers.remove(&self.stream);
        });
    }
}

struct Session {
    feeds: Arc<Feeds>,
    client: WatchClient,
    response_bytes: usize,
    inbox: Arc<Inbox>,
    /// By id. The id of a watcher that a compaction has cancelled stays reserved.
    watchers: BTreeMap<i64, Option<Watcher>>,
    next_id: i64,
    /// Responses that have left the hubs.
    output: VecDeque<WatchDelivery>,
    /// The highest revision of all responses so far.
    revision: i64,
    /// A progress request waits for a round.
    is_asked: bool,
    round: Option<Round>,
}

/// An attempt to answer a progress request.
struct Round {
    /// Ends when the cluster has reported its progress to all feeds.
    reported: BoxFuture<'static, ()>,
    deadline: Instant,
    /// Events wait for the end of the round, because they have overtaken the previous one.
    holds_events: bool,
}

impl Session {
    fn live(&self) -> impl Iterator<Item = (i64, &Watcher)> {
        self.watchers.iter().filter_map(|(id, watcher)| Some((*id, watcher.as_ref()?)))
    }

    fn raise(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
        self.client.seen.iter().for_each(|seen| seen.raise(revision));
    }

    /// Moves a response of a watcher to the output.
    fn push(&mut self, id: i64, Response { watch_id, revision, kind }: Response) {
        let delivery = match kind {
            ResponseKind::Events { events, fragment, .. } => {
                let events: Vec<Bytes> = events.iter().map(|event| event.encoded.clone()).collect();
                let fragments = if fragment { split(&events, self.response_bytes) } else { Vec::new() };
                WatchDelivery::Events { id, revision, events, fragments }
            }
            ResponseKind::Progress if watch_id != ALL_WATCHERS => WatchDelivery::Progress { id, revision },
            ResponseKind::Compacted { compact_revision } => {
                self.watchers.entry(id).and_modify(|watcher| *watcher = None);
                WatchDelivery::Compacted { id, compact_revision }
            }
            ResponseKind::Created | ResponseKind::Canceled | ResponseKind::Progress => return,
        };
        self.raise(revision);
        self.output.push_back(delivery);
    }

    fn begin_round(&mut self, pause: Duration, deadline: Instant, holds_events: bool) {
        let mut feeds: Vec<Arc<Share>> = self.live().map(|(_, watcher)| watcher.feed.clone()).collect();
        feeds.sort_unstable_by_key(Arc::as_ptr);
        feeds.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let revision = self.feeds.cluster.standing().revision;
        let reported = Box::pin(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            // An older revision is a valid answer, too.
            let _ = timeout_at(deadline, join_all(feeds.iter().map(|feed| feed.reach(revision)))).await;
        });
        self.round = Some(Round { reported, deadline, holds_events });
    }

    /// Answers the progress request, or begins another round.
    fn end_round(&mut self, deadline: Instant) {
        let Some(revision) = self.live().map(|(_, watcher)| watcher.feed.current()).min() else { return };
        let is_overtaken = revision < self.revision;
        if (is_overtaken || !self.answer(revision)) && Instant::now() < deadline {
            let pause = if is_overtaken { Duration::ZERO } else { PROGRESS_PAUSE };
            self.begin_round(pause, deadline, is_overtaken);
        }
    }

    /// Queues the progress of all watchers between their responses up to `revision` and their later ones. Returns `false` if
    /// a watcher has not reached this revision.
    fn answer(&mut self, revision: i64) -> bool {
        let mut is_reached = true;
        let mut responses = Vec::new();
        for (id, watcher) in self.live() {
            let drained =
                watcher.drain(|hub| watcher.start - 1 <= revision && hub.request_progress(watcher.stream));
            is_reached &= drained.is_some();
            responses.extend(drained.into_iter().flatten().map(|response| (id, response)));
        }
        let (earlier, later): (Vec<_>, Vec<_>) =
            responses.into_iter().partition(|(_, response)| response.revision <= revision);
        // A response from history has the revision of its scan.
        is_reached &= !later.iter().any(|(_, response)| {
            matches!(&response.kind, ResponseKind::Events { events, .. } if events.iter().any(|event| event.revision <= revision))
        });
        earlier.into_iter().for_each(|(id, response)| self.push(id, response));
        if is_reached {
            self.raise(revision);
            self.output.push_back(WatchDelivery::Progress { id: ALL_WATCHERS, revision });
        }
        later.into_iter().for_each(|(id, response)| self.push(id, response));
        is_reached
    }

    /// Queues the progress of each watcher. One of a quiet key would otherwise resume at its last event, which may be compacted.
    fn report_each(&mut self) {
        let mut responses = Vec::new();
        for (id, watcher) in self.live() {
            let drained = watcher
                .drain(|hub| watcher.start - 1 <= hub.current() && hub.notify_progress(watcher.stream, 0));
            responses.extend(drained.into_iter().flatten().map(|response| (id, response)));
        }
        responses.into_iter().for_each(|(id, response)| self.push(id, response));
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<WatchDelivery>> {
        loop {
            if let Some(delivery) = self.output.pop_front() {
                return Poll::Ready(Some(delivery));
            }
            if self.round.is_none() && std::mem::take(&mut self.is_asked) {
                self.begin_round(Duration::ZERO, Instant::now() + PROGRESS_TIMEOUT, false);
            }
            if let Some(round) = self.round.take_if(|round| round.reported.as_mut().poll(context).is_ready())
            {
                self.end_round(round.deadline);
                continue;
            }
            let mut news = self.inbox.0.lock();
            if news.is_ended {
                let Some(compact_revision) = news.cancelled_at else { return Poll::Ready(None) };
                drop(news);
                let live = std::iter::from_fn(|| self.watchers.pop_first()).find(|(_, it)| it.is_some());
                return Poll::Ready(live.map(|(id, _)| WatchDelivery::Compacted { id, compact_revision }));
            }
            if std::mem::take(&mut news.is_stranded) && self.client.needs_leader {
                news.is_ended = true;
                drop(news);
                self.report_each();
                continue;
            }
            let is_held = self.round.as_ref().is_some_and(|round| round.holds_events);
            let Some(id) = news.ready.pop_front_if(|_| !is_held) else {
                news.waker = Some(context.waker().clone());
                // An idle stream needs no buffer.
                self.output = VecDeque::new();
                return Poll::Pending;
            };
            drop(news);
            let Some(Some(watcher)) = self.watchers.get(&id) else { continue };
            // The hub announces the watcher again only after an empty poll, which is usually the second one.
            let responses = watcher.feed.with(|state| [(); 2].map(|()| state.hub.poll(watcher.stream)));
            if responses[1].is_some() {
                self.inbox.0.lock().ready.push_back(id);
            }
            responses.into_iter().flatten().for_each(|response| self.push(id, response));
        }
    }
}

/// Returns the events of each response, if one response would reach `limit` bytes.
fn split(events: &[Bytes], limit: usize) -> Vec<Range<usize>> {
    let size = |event: &Bytes| EVENT_HEAD_BYTES + event.len();
    if EMPTY_RESPONSE_BYTES + events.iter().map(size).sum::<usize>() < limit {
        return Vec::new();
    }
    fragments(EMPTY_RESPONSE_BYTES, &events.iter().map(size).collect::<Vec<_>>(), limit)
}

/// The control handle and the deliveries of a stream.
struct Handle(Arc<Mutex<Session>>);

impl tokio_stream::Stream for Handle {
    type Item = WatchDelivery;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WatchDelivery>> {
        self.0.lock().poll(context)
    }
}

impl WatchControl for Handle {
    fn create(&mut self, new: NewWatcher) -> Result<WatcherCreated, WatcherRefused> {
        let session = &mut *self.0.lock();
        KeyRange::new(&new.key, &new.range_end).map_err(|_| WatcherRefused::EmptyRange)?;
        let mut id = new.id;
        if id == 0 {
            id = (session.next_id..).find(|id| !session.watchers.contains_key(id)).unwrap_or_default();
            session.next_id = id + 1;
        } else if session.watchers.contains_key(&id) {
            return Err(WatcherRefused::DuplicateId);
        }
        let NewWatcher { key, range_end, prev_kv, no_put, no_delete, progress_notify, fragment, .. } = new;
        let range = WatchedRange {
            key,
            range_end,
            prev_kv,
            no_put: no_put && progress_notify,
            no_delete: no_delete && progress_notify,
        };
        let feed = session.feeds.share(range, &session.client.caller);
        // Not older than the confirmation of the permission, which was a read.
        let revision = session.feeds.cluster.standing().revision;
        let start = if new.start_revision > 0 { new.start_revision } else { revision + 1 };
        let options =
            Options { start_revision: start, no_put, no_delete, prev_kv, progress_notify, fragment };
        let reader = Reader { inbox: session.inbox.clone(), id, progress_notify };
        session.feeds.watchers.fetch_add(1, Ordering::Relaxed);
        let stream = feed.with(|state| {
            let stream = state.hub.open();
            state.readers.insert(stream, reader);
            state.caller = session.client.caller.clone();
            if state.hub.create(stream, 0, KeyRange::prefix(HUB_KEY), options).is_err() || state.is_ended {
                state.end_streams(vec![stream]);
            }
            stream
        });
        feed.start(start);
        session.watchers.insert(id, Some(Watcher { feed, stream, start }));
        session.raise(revision);
        // The confirmation of the watcher precedes the output, and a queued answer does not cover this watcher.
        let queued = session.output.len();
        session
            .output
            .retain(|delivery| !matches!(delivery, WatchDelivery::Progress { id: ALL_WATCHERS, .. }));
        session.is_asked |= session.output.len() < queued;
        Ok(WatcherCreated { id, revision })
    }

    fn cancel(&mut self, id: i64) -> bool {
        let session = &mut *self.0.lock();
        let Some(watcher) = session.watchers.remove(&id) else { return false };
        let queued = watcher.and_then(|watcher| watcher.drain(|_| true));
        queued.into_iter().flatten().for_each(|response| session.push(id, response));
        session.output.push_back(WatchDelivery::Canceled { id });
        session.inbox.wake();
        true
    }

    /// The feeds pass on the cluster's periodic reports, so the proxy needs no interval of its own.
    fn progress_tick(&mut self) {}

    fn request_progress_all(&mut self) {
        let session = &mut *self.0.lock();
        session.is_asked |= session.watchers.values().any(Option::is_some);
        session.inbox.wake();
    }
}
