//! Watch streams: access to the watch hub, delivery of its responses, and the thread that reads history.

mod history;
mod interruption;
mod previous;
mod unreadable;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::{Range, RangeBounds};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::mvccpb;
use stanchion_protobuf::varint_len;
use stanchion_sync::{Condvar, Mutex};
use stanchion_watch::{
    Counts, CreateError, Event, EventKind, Hub, KeyRange, Options, Response, ResponseKind, StreamId,
    fragments,
};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::runtime::watch::history::HistoryMemory;
use crate::runtime::watch::interruption::{Undelivered, reached_revisions};
use crate::runtime::watch::previous::PreviousPairs;
use crate::runtime::watch::unreadable::Unreadable;
use crate::shared::{ColdReads, Plan, StoreCell};
use stanchion_member::{
    Budget, NewWatcher, WATCH_STREAM_CAPACITY, WatchControl, WatchDelivery, WatchStream, WatcherCreated,
    WatcherRefused,
};

/// The watch hub with the wakers of its streams and of the history reader.
#[derive(Debug)]
pub(crate) struct WatchHub {
    state: Mutex<State>,
    /// Notified when a watcher needs history, and at the end.
    behind: Condvar,
    budget: Budget,
    store: Arc<StoreCell>,
    previous: PreviousPairs,
    /// Loads previous pairs.
    cold: Arc<ColdReads>,
    /// Workers that prepare responses with [`WORKER_EVENTS_MIN`] events or more.
    workers: Handle,
}

#[derive(Debug)]
struct State {
    hub: Hub,
    /// Open streams and the wakers of their readers. Accessed by key only.
    readers: HashMap<StreamId, Option<Waker>>,
    /// The watchers that wait for [`WatchControl::notify_when_synced`].
    replaying: BTreeSet<(StreamId, i64)>,
    /// The awaited revision and the number of waiting progress requests of each stream. Reads see an entry before
    /// its batch is published.
    asking: BTreeMap<StreamId, (i64, usize)>,
    /// The history reader sleeps and has not been notified since.
    reader_sleeps: bool,
    /// All streams have ended, including those that are opened from now on.
    ended: bool,
    /// They have ended by [`WatchHub::interrupt_streams`].
    is_interrupted: bool,
    /// The highest revision from another member.
    supplied: i64,
    /// The compact revision for [`WatchHub::cancel_streams`].
    cancelled_at: Option<i64>,
    stopped: bool,
}

impl State {
    fn interrupts(&self) -> bool {
        self.is_interrupted && self.cancelled_at.is_none()
    }

    fn answer_progress_requests(&mut self) {
        let current = self.hub.current();
        for (stream, (_, requests)) in self.asking.extract_if(.., |_, (revision, _)| *revision <= current) {
            (0..requests).take_while(|_| self.hub.request_progress(stream)).for_each(drop);
        }
    }

    fn notify_synced(&mut self, watchers: impl RangeBounds<(StreamId, i64)>) {
        self.replaying
            .extract_if(watchers, |&(stream, id)| self.hub.notify_progress(stream, id))
            .for_each(drop);
    }
}

fn watchers_of(stream: StreamId) -> impl RangeBounds<(StreamId, i64)> {
    (stream, i64::MIN)..=(stream, i64::MAX)
}

/// Number of responses that a stream takes out of the hub at once. The hub holds the rest.
const TAKEN: usize = 16;
/// Size at which such a batch of responses ends, in bytes of events.
const TAKEN_BYTES: usize = 64 << 10;
/// Size of the previous pairs at which a response is divided, in bytes.
const PREVIOUS_BYTES: usize = 256 << 10;

/// Revisions and bytes of events that a stream may lag before it reads history: about a second of writes at the highest rate.
const BACKLOG_REVISIONS: usize = 64 << 10;
const BACKLOG_BYTES: usize = 64 << 20;

/// Number of events in a response from which a worker prepares it. Each event may need a read for its
/// previous pair, which would delay the other calls of a serving thread.
const WORKER_EVENTS_MIN: usize = 256;

/// Maximum size of a response without events, in bytes: its header, and the watcher's id.
const EMPTY_RESPONSE_BYTES: usize = 64;

impl WatchHub {
    /// Creates a hub that keeps queued and recent events and previous pairs within `budget`. Must be called on the tokio
    /// runtime whose workers prepare large responses.
    pub(crate) fn new(store: Arc<StoreCell>, budget: Budget) -> Arc<WatchHub> {
        let memory = budget.events();
        let mut hub = Hub::new(store.now().revision(), WATCH_STREAM_CAPACITY - TAKEN);
        hub.set_memory(memory / 8);
        hub.set_backlog(BACKLOG_REVISIONS, (memory / 4).min(BACKLOG_BYTES));
        let state = State {
            hub,
            readers: HashMap::new(),
            replaying: BTreeSet::new(),
            asking: BTreeMap::new(),
            reader_sleeps: false,
            ended: false,
            is_interrupted: false,
            supplied: 0,
            cancelled_at: None,
            stopped: false,
        };
        let workers = Handle::current();
        Arc::new(WatchHub {
            state: Mutex::new(state),
            behind: Condvar::new(),
            cold: ColdReads::new(store.clone()),
            budget,
            store,
            previous: PreviousPairs::new(memory / 8),
            workers,
        })
    }

    /// Publishes revisions with their events. A stream wakes once for as many revisions as it takes together.
    pub(crate) fn publish(&self, revisions: impl IntoIterator<Item = (i64, Arc<[Event]>)>) {
        let mut revisions = revisions.into_iter().peekable();
        while revisions.peek().is_some() {
            let some = revisions.by_ref().take(TAKEN);
            self.with(|state| some.for_each(|(revision, events)| state.hub.publish(revision, events)));
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.state.lock().hub.counts()
    }

    /// Restarts all watchers from the history of a store that a leader's snapshot has installed.
    pub(crate) fn restore(&self, revision: i64) {
        self.with(|state| state.hub.restore(revision));
    }

    /// Ends all streams. Clients can continue on another member.
    pub(crate) fn end_streams(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        let wakers: Vec<Waker> = state.readers.values_mut().filter_map(Option::take).collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Ends all streams for a change of the database, each with a [`WatchDelivery::Interrupted`].
    pub(crate) fn interrupt_streams(&self) {
        self.state.lock().is_interrupted = true;
        self.end_streams();
    }

    /// Cancels all watchers as compacted, and then ends their streams. Their clients read the keys again.
    pub(crate) fn cancel_streams(&self, compact_revision: i64) {
        self.state.lock().cancelled_at = Some(compact_revision);
        self.end_streams();
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.behind.notify_all();
    }

    /// Runs `f` on the hub. Then wakes the streams that have responses, and the history reader if it is
    /// needed.
    fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = f(&mut state);
        if !state.asking.is_empty() {
            state.answer_progress_requests();
        }
        let ready = state.hub.take_ready();
        let wakers: Vec<Waker> =
            ready.iter().filter_map(|stream| state.readers.get_mut(stream)?.take()).collect();
        let wakes = state.hub.needs_catch_up() && std::mem::take(&mut state.reader_sleeps);
        drop(state);
        if wakes {
            self.behind.notify_one();
        }
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    pub(crate) fn open(self: &Arc<Self>, response_bytes: usize) -> WatchStream {
        let stream = {
            let mut state = self.state.lock();
            let stream = state.hub.open();
            state.readers.insert(stream, None);
            stream
        };
        let deliveries = Stream {
            hub: self.clone(),
            stream,
            response_bytes,
            taken: VecDeque::new(),
            preparing: None,
            compacted: BTreeSet::new(),
            uncancelled: None,
            is_interrupted: false,
        };
        (Box::new(Control { hub: self.clone(), stream, unnotified: Vec::new() }), Box::pin(deliveries))
    }

    /// Takes the next responses of a stream. If there are none, `waker` is woken when some arrive. Returns whether the
    /// stream has ended.
    fn take(&self, stream: StreamId, taken: &mut VecDeque<Response>, waker: &Waker) -> bool {
        self.with(|state| {
            if state.ended {
                return true;
            }
            let mut bytes = 0;
            while taken.len() < TAKEN
                && bytes < TAKEN_BYTES
                && let Some(response) = state.hub.poll(stream)
            {
                if matches!(response.kind, ResponseKind::Compacted { .. }) {
                    state.replaying.remove(&(stream, response.watch_id));
                }
                bytes += response.bytes();
                taken.push_back(response);
            }
            // A full stream takes no notification.
            state.notify_synced(watchers_of(stream));
            if taken.is_empty()
                && let Some(reader) = state.readers.get_mut(&stream)
            {
                *reader = Some(waker.clone());
            }
            false
        })
    }

    /// Converts a response for the gRPC layer. Returns `None` for `Created`, which that layer sends itself. If
    /// previous pairs make the delivery large, later revisions remain in `rest`.
    fn delivery(&self, response: Response, response_bytes: usize, rest: &mut Option<Response>) -> Prepared {
        let undelivered = Undelivered::of(&response);
        let Response { watch_id: id, mut revision, kind } = response;
        Ok(Some(match kind {
            ResponseKind::Created => return Ok(None),
            ResponseKind::Canceled => WatchDelivery::Canceled { id },
            ResponseKind::Progress => WatchDelivery::Progress { id, revision },
            // The history is not compacted, but unreadable.
            ResponseKind::Compacted { compact_revision }
                if compact_revision > self.store.now().compact_revision() =>
            {
                return Err(undelivered);
            }
            ResponseKind::Compacted { compact_revision } => WatchDelivery::Compacted { id, compact_revision },
            ResponseKind::Events { mut events, prev_kv, fragment } => {
                let mut encoded: Vec<Bytes> = Vec::with_capacity(events.len());
                let (mut previous_bytes, mut last) = (0, 0);
                for event in events.iter() {
                    if previous_bytes >= PREVIOUS_BYTES && event.revision > last {
                        break;
                    }
                    last = event.revision;
                    encoded.push(match prev_kv {
                        true => self.previous.add_to(event, &self.store).ok_or(undelivered)?,
                        false => event.encoded.clone(),
                    });
                    previous_bytes += encoded[encoded.len() - 1].len() - event.encoded.len();
                }
                if encoded.len() < events.len() {
                    let events = events.split_off(encoded.len());
                    let kind = ResponseKind::Events { events, prev_kv, fragment };
                    *rest = Some(Response { watch_id: id, revision, kind });
                    revision = last;
                }
                let fragments = if fragment { split(&encoded, response_bytes) } else { Vec::new() };
                WatchDelivery::Events { id, revision, events: encoded, fragments }
            }
        }))
    }
}

/// An error means that a previous pair or the history is damaged. The stream ends, so that its client continues at another member.
type Prepared = Result<Option<WatchDelivery>, Undelivered>;

/// A task that returns a delivery, and the rest of its response.
type Preparation = JoinHandle<(Prepared, Option<Response>)>;

/// Returns the events of each response, if one response would reach `limit` bytes.
fn split(events: &[Bytes], limit: usize) -> Vec<Range<usize>> {
    // The tag of the field takes one byte.
    let size = |event: &Bytes| 1 + varint_len(event.len() as u64) + event.len();
    if EMPTY_RESPONSE_BYTES + events.iter().map(size).sum::<usize>() < limit {
        return Vec::new();
    }
    let sizes: Vec<usize> = events.iter().map(size).collect();
    fragments(EMPTY_RESPONSE_BYTES, &sizes, limit)
}

/// Responses of one stream, in the gRPC layer's format.
struct Stream {
    hub: Arc<WatchHub>,
    stream: StreamId,
    response_bytes: usize,
    taken: VecDeque<Response>,
    /// Task that prepares a large response. Later responses wait for it.
    preparing: Option<(Preparation, Undelivered)>,
    /// The watchers that a compaction has cancelled. Node's client crashes at a second cancellation.
    compacted: BTreeSet<i64>,
    /// The watchers that remain for [`WatchHub::cancel_streams`].
    uncancelled: Option<Vec<i64>>,
    is_interrupted: bool,
}

impl Stream {
    /// Starts a task that prepares `response` if it is large or needs the disk. Otherwise returns it.
    fn prepare_on_worker(&mut self, response: Response) -> Result<(), Response> {
        let ResponseKind::Events { events, prev_kv, .. } = &response.kind else { return Err(response) };
        let changes = events.iter().filter(|event| !event.created).take(WORKER_EVENTS_MIN);
        let previous =
            |plan: &mut Plan<'_>| changes.for_each(|event| plan.pair(&event.key, event.revision - 1));
        let loading = prev_kv.then(|| self.hub.cold.loading(previous)).flatten();
        if loading.is_none() && events.len() < WORKER_EVENTS_MIN {
            return Err(response);
        }
        let (hub, response_bytes) = (self.hub.clone(), self.response_bytes);
        let (workers, undelivered) = (hub.workers.clone(), Undelivered::of(&response));
        let task = workers.spawn(async move {
            if let Some(loading) = loading {
                loading.await;
            }
            let mut rest = None;
            (hub.delivery(response, response_bytes, &mut rest), rest)
        });
        self.preparing = Some((task, undelivered));
        Ok(())
    }

    /// The next delivery of a stream that has ended.
    fn next_after_end(&mut self) -> Option<WatchDelivery> {
        let state = self.hub.state.lock();
        if state.interrupts() {
            drop(state);
            return Some(self.interrupt(None));
        }
        let compact_revision = state.cancelled_at?;
        let ids = self.uncancelled.get_or_insert_with(|| state.hub.watch_ids(self.stream));
        let id = std::iter::from_fn(|| ids.pop()).find(|id| !self.compacted.contains(id))?;
        Some(WatchDelivery::Compacted { id, compact_revision })
    }

    /// Drops the queued responses, which follow `failed`. Returns the last delivery.
    fn interrupt(&mut self, failed: Option<Undelivered>) -> WatchDelivery {
        self.is_interrupted = true;
        let taken = failed.into_iter().chain(self.taken.iter().filter_map(Undelivered::unless_empty));
        WatchDelivery::Interrupted(
            self.hub.with(|state| reached_revisions(&mut state.hub, self.stream, state.supplied, taken)),
        )
    }

    /// Queues the rest of a divided response as the next one.
    fn put_back(&mut self, rest: Option<Response>) {
        if let Some(rest) = rest {
            self.taken.push_front(rest);
        }
    }
}

impl tokio_stream::Stream for Stream {
    type Item = WatchDelivery;

    /// Returns `None` when the member stops, or if a response cannot be prepared.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WatchDelivery>> {
        if self.is_interrupted {
            return Poll::Ready(None);
        }
        loop {
            if let Some((task, undelivered)) = &mut self.preparing {
                let (prepared, undelivered) = (Pin::new(task).poll(context), *undelivered);
                // The task may wait for a hung disk.
                if prepared.is_pending() && self.hub.state.lock().interrupts() {
                    return Poll::Ready(Some(self.interrupt(Some(undelivered))));
                }
                let (delivery, rest) = match ready!(prepared) {
                    Ok((Ok(delivery), rest)) => (delivery, rest),
                    Ok((Err(failed), _)) => return Poll::Ready(Some(self.interrupt(Some(failed)))),
                    Err(_) => return Poll::Ready(None),
                };
                self.preparing = None;
                self.put_back(rest);
                if delivery.is_some() {
                    return Poll::Ready(delivery);
                }
            }
            let Some(response) = self.taken.pop_front() else {
                let this = &mut *self;
                let ended = this.hub.take(this.stream, &mut this.taken, context.waker());
                if this.taken.is_empty() {
                    return if ended { Poll::Ready(this.next_after_end()) } else { Poll::Pending };
                }
                continue;
            };
            let Err(response) = self.prepare_on_worker(response) else { continue };
            let mut rest = None;
            let delivery = match self.hub.delivery(response, self.response_bytes, &mut rest) {
                Ok(delivery) => delivery,
                Err(failed) => return Poll::Ready(Some(self.interrupt(Some(failed)))),
            };
            self.put_back(rest);
            match delivery {
                None => continue,
                Some(WatchDelivery::Compacted { id, .. }) => _ = self.compacted.insert(id),
                Some(WatchDelivery::Canceled { id }) => _ = self.compacted.remove(&id),
                Some(_) => {}
            }
            return Poll::Ready(delivery);
        }
    }
}

/// Main loop of the thread that reads history for slow watchers.
pub(crate) fn catch_up_loop(watch: Arc<WatchHub>) -> Box<dyn FnOnce() + Send> {
    Box::new(move || {
        let mut memory = HistoryMemory::new(watch.budget);
        let unreadable = Unreadable::default();
        loop {
            memory.await_memory();
            let job = {
                let mut state = watch.state.lock();
                loop {
                    if state.stopped {
                        return;
                    }
                    if let Some(job) = state.hub.begin_catch_up() {
                        break job;
                    }
                    state.reader_sleeps = true;
                    state = watch.behind.wait(state);
                }
            };
            // The store is read after the job was created, so that it contains all events published by then.
            let history = memory.counting(watch.store.now().read());
            let caught_up = watch.store.reads.run(|| job.run(&unreadable.dropping(Instant::now(), history)));
            watch.with(|state| {
                state.hub.finish_catch_up(caught_up);
                state.notify_synced(..);
            });
        }
    })
}

/// Control handle of one stream for the gRPC layer.
struct Control {
    hub: Arc<WatchHub>,
    stream: StreamId,
    /// The watchers that remain for [`WatchControl::request_progress_each`].
    unnotified: Vec<i64>,
}

impl WatchControl for Control {
    fn create(&mut self, watcher: NewWatcher) -> Result<WatcherCreated, WatcherRefused> {
        let range = KeyRange::new(&watcher.key, &watcher.range_end).map_err(refused)?;
        let visible = self.hub.store.now().revision();
        let mut options = Options {
            start_revision: watcher.start_revision,
            no_put: watcher.no_put,
            no_delete: watcher.no_delete,
            prev_kv: watcher.prev_kv,
            progress_notify: watcher.progress_notify,
            fragment: watcher.fragment,
        };
        self.hub.with(|state| {
            let revision = state.hub.current().max(visible);
            if options.start_revision == 0 {
                options.start_revision = revision + 1;
            }
            let id = state.hub.create(self.stream, watcher.id, range, options).map_err(refused)?;
            Ok(WatcherCreated { id, revision })
        })
    }

    fn cancel(&mut self, id: i64) -> bool {
        self.hub.with(|state| {
            state.replaying.remove(&(self.stream, id));
            state.hub.cancel(self.stream, id)
        })
    }

    fn progress_tick(&mut self) {
        self.hub.with(|state| state.hub.progress_tick(self.stream));
    }

    fn request_progress_all(&mut self) {
        let visible = self.hub.store.now().revision();
        self.hub.with(|state| {
            let (revision, requests) = state.asking.entry(self.stream).or_default();
            (*revision, *requests) = (visible, *requests + 1);
        });
    }

    fn request_progress_each(&mut self) -> bool {
        let Control { hub, stream, unnotified } = self;
        hub.with(|State { hub, .. }| {
            // Node's client crashes at a notification for the whole stream.
            if unnotified.is_empty() {
                *unnotified = hub.watch_ids(*stream);
            }
            for id in unnotified.drain(unnotified.len().saturating_sub(TAKEN)..) {
                hub.notify_progress(*stream, id);
            }
        });
        unnotified.is_empty()
    }

    fn notify_when_synced(&mut self, id: i64) -> bool {
        self.hub.with(|state| {
            if !state.hub.notify_progress(self.stream, id) {
                state.replaying.insert((self.stream, id));
            }
        });
        true
    }

    fn ids(&self) -> Vec<i64> {
        self.hub.state.lock().hub.watch_ids(self.stream)
    }

    fn continuation(&self, id: i64) -> Option<NewWatcher> {
        let state = self.hub.state.lock();
        let (range, options) = state.hub.continuation(self.stream, id)?;
        let end = range.end().unwrap_or(if range.is_point() { &[] } else { &[0] });
        let [key, range_end] = [range.begin(), end].map(Bytes::copy_from_slice);
        let Options { start_revision, no_put, no_delete, prev_kv, progress_notify, fragment } = options;
        Some(NewWatcher {
            id,
            key,
            range_end,
            start_revision,
            no_put,
            no_delete,
            prev_kv,
            progress_notify,
            fragment,
        })
    }

    fn supply(&mut self, id: i64, revision: i64, events: &[mvccpb::Event]) -> bool {
        let convert = |event: &mvccpb::Event| {
            let pair = event.kv.as_ref()?;
            Some(Event {
                revision: pair.mod_revision,
                kind: if event.r#type() == mvccpb::event::EventType::Delete {
                    EventKind::Delete
                } else {
                    EventKind::Put
                },
                created: pair.version == 1,
                key: Bytes::copy_from_slice(&pair.key),
                encoded: event.encode_to_vec().into(),
            })
        };
        let batch = events.iter().filter_map(convert).collect();
        self.hub.with(|state| {
            state.supplied = state.supplied.max(revision);
            state.hub.supply(self.stream, id, revision, batch)
        })
    }

    fn supply_progress(&mut self, revision: i64) -> bool {
        self.hub.with(|state| {
            state.supplied = state.supplied.max(revision);
            state.hub.supply_progress(self.stream, revision)
        })
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        let mut state = self.hub.state.lock();
        state.hub.close(self.stream);
        state.readers.remove(&self.stream);
        state.asking.remove(&self.stream);
        state.replaying.extract_if(watchers_of(self.stream), |_| true).for_each(drop);
    }
}

fn refused(error: CreateError) -> WatcherRefused {
    match error {
        CreateError::Duplicate { .. } => WatcherRefused::DuplicateId,
        CreateError::EmptyRange | CreateError::NegativeStart { .. } => WatcherRefused::EmptyRange,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use stanchion_disk::{Disk as _, SimDisk};
    use stanchion_mvcc::{DamageHandler, Put, Store, StoreOptions, StoreSettings};
    use tokio_stream::StreamExt as _;

    use super::*;

    /// A store with the revisions 3 to 6 of the key `k`, of which 5 is damaged.
    fn damaged_store() -> Store {
        const VALUE: &str = "the damaged value";
        let (disk, path) = (SimDisk::new(1), Path::new("db"));
        let settings =
            StoreSettings::from(StoreOptions::default()).with_checksums(DamageHandler::new(|_| {}));
        let open = || Store::open_with(Arc::new(disk.clone()), path, &settings).unwrap().0;
        let store = open();
        for value in ["2", "3", "4", VALUE, "6"] {
            let mut txn = store.write();
            txn.put(Put::new(b"k", value.as_bytes())).unwrap();
            _ = txn.end();
        }
        store.commit().unwrap();
        drop(store);
        let store = open();
        store.compact(3).unwrap();
        for (at, text) in (0..).zip(disk.read(path).unwrap().windows(VALUE.len())) {
            if text == VALUE.as_bytes() {
                disk.flip_bit(path, at, 0).unwrap();
            }
        }
        store
    }

    fn watcher(start_revision: i64) -> NewWatcher {
        NewWatcher {
            id: 0,
            key: Bytes::from_static(b"k"),
            range_end: Bytes::new(),
            start_revision,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_notify: false,
            fragment: false,
        }
    }

    #[tokio::test]
    async fn damaged_history_ends_only_the_streams_that_need_it() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let watch = |start_revision: i64| {
            let (mut control, deliveries) = hub.open(usize::MAX);
            assert!(control.create(watcher(start_revision)).is_ok());
            (control, deliveries)
        };
        // The first group shares one scan. The second one meets the remembered failure.
        let mut first = Some([2, 3, 5, 6].map(watch));
        let reader = std::thread::spawn(catch_up_loop(hub.clone()));
        for _ in 0..2 {
            let [mut compacted, mut before, mut at, mut after] =
                first.take().unwrap_or_else(|| [2, 3, 5, 6].map(watch));
            assert_eq!(
                compacted.1.next().await,
                Some(WatchDelivery::Compacted { id: 0, compact_revision: 3 })
            );
            for (_, deliveries) in [&mut before, &mut at] {
                assert_eq!(deliveries.collect::<Vec<_>>().await, [WatchDelivery::Interrupted(Vec::new())]);
            }
            assert!(matches!(after.1.next().await, Some(WatchDelivery::Events { revision: 6, .. })));
        }
        hub.stop();
        reader.join().unwrap();
    }

    #[tokio::test]
    async fn a_watcher_of_the_future_keeps_no_other_one_from_its_last_notification() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, mut deliveries) = hub.open(usize::MAX);
        assert!([99].into_iter().chain([0; 2000]).all(|start| control.create(watcher(start)).is_ok()));
        let mut drain =
            || std::iter::from_fn(|| futures_util::FutureExt::now_or_never(deliveries.next())?).count();
        let mut notified = drain();
        while !control.request_progress_each() {
            notified += drain();
        }
        assert_eq!(notified + drain(), 2000);
    }

    #[tokio::test]
    async fn no_confirmation_or_progress_is_behind_a_read() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        hub.restore(5);
        let (mut control, mut deliveries) = hub.open(usize::MAX);
        assert_eq!(control.create(watcher(0)).unwrap().revision, 6);
        control.request_progress_all();
        let event =
            Event { revision: 6, kind: EventKind::Put, created: true, key: "k".into(), encoded: "e".into() };
        hub.publish([(6, [event].into())]);
        assert_eq!(deliveries.next().await, Some(WatchDelivery::Progress { id: -1, revision: 6 }));
    }

    #[tokio::test]
    async fn the_last_notification_names_its_watcher() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, mut deliveries) = hub.open(usize::MAX);
        assert!(control.create(watcher(0)).is_ok() && control.request_progress_each());
        assert!(matches!(deliveries.next().await, Some(WatchDelivery::Progress { id: 0, .. })));
    }

    #[tokio::test]
    async fn a_damaged_previous_pair_lets_each_watcher_resume_where_it_is() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, deliveries) = hub.open(usize::MAX);
        let watchers = [watcher(0), NewWatcher { prev_kv: true, ..watcher(6) }, watcher(99)];
        assert!(watchers.into_iter().all(|watcher| control.create(watcher).is_ok()));
        let reader = std::thread::spawn(catch_up_loop(hub.clone()));
        assert_eq!(deliveries.collect::<Vec<_>>().await, [WatchDelivery::Interrupted(vec![(0, 6), (1, 5)])]);
        hub.stop();
        reader.join().unwrap();
    }

    #[tokio::test]
    async fn an_interruption_does_not_wait_for_a_response_in_preparation() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, mut deliveries) = hub.open(usize::MAX);
        let watchers = [watcher(0), NewWatcher { key: "quiet".into(), ..watcher(0) }];
        assert!(watchers.into_iter().all(|watcher| control.create(watcher).is_ok()));
        let event =
            Event { revision: 7, kind: EventKind::Put, created: true, key: "k".into(), encoded: "e".into() };
        hub.publish([(7, vec![event; WORKER_EVENTS_MIN].into())]);
        let mut next = || futures_util::FutureExt::now_or_never(deliveries.next());
        assert!(next().is_none());
        hub.interrupt_streams();
        assert_eq!(
            [next(), next()],
            [Some(Some(WatchDelivery::Interrupted(vec![(0, 6), (1, 7)]))), Some(None)]
        );
    }

    #[tokio::test]
    async fn a_cancelled_stream_reports_each_watcher_once() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, mut deliveries) = hub.open(usize::MAX);
        assert!([2, 0].into_iter().all(|start| control.create(watcher(start)).is_ok()));
        let reader = std::thread::spawn(catch_up_loop(hub.clone()));
        assert_eq!(deliveries.next().await, Some(WatchDelivery::Compacted { id: 0, compact_revision: 3 }));
        hub.cancel_streams(4);
        assert_eq!(
            deliveries.collect::<Vec<_>>().await,
            [WatchDelivery::Compacted { id: 1, compact_revision: 4 }]
        );
        hub.stop();
        reader.join().unwrap();
    }

    #[tokio::test]
    async fn a_continuation_has_the_range_and_the_options_of_its_watcher() {
        let hub = WatchHub::new(StoreCell::new(Arc::new(damaged_store())), Budget(64 << 20));
        let (mut control, _deliveries) = hub.open(usize::MAX);
        for (id, end) in (1..).zip(["", "l", "\0"]) {
            let (no_put, no_delete, prev_kv) = (id == 1, id == 2, id == 3);
            let new = NewWatcher { id, range_end: end.into(), no_put, no_delete, prev_kv, ..watcher(0) };
            assert!(control.create(new.clone()).is_ok());
            assert_eq!(control.continuation(id), Some(NewWatcher { start_revision: 7, ..new }));
        }
    }

    #[test]
    fn responses_stay_below_the_limit_and_contain_an_event_each() {
        let events = vec![Bytes::from(vec![1; 100]); 5];
        assert!(split(&events, usize::MAX).is_empty());
        assert_eq!(split(&events, 300), [0..2, 2..4, 4..5]);
        assert_eq!(split(&events, 10).len(), 5);
        assert!(split(&events[..1], 300).is_empty());
    }
}
