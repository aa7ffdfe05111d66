//! Queue of a client's watch stream, and its watchers.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use stanchion_member::{Caller, NewWatcher, SeenRevision, WATCH_STREAM_CAPACITY, WatchDelivery};
use stanchion_sync::Mutex;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::batch::{Batch, Filter};

/// Limit for the events in the queues of all streams together, in bytes. Queues that share a batch count it once each.
const QUEUES_BYTES_MAX: usize = 256 << 20;
/// Bounds of one stream's share of this limit.
const SHARE_BYTES: (usize, usize) = (64 << 10, 4 << 20);

/// Undelivered responses of a client's stream.
#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<State>,
    /// Notified when a full queue has room again.
    room: Notify,
    /// Number of watchers that read history.
    behind: AtomicUsize,
    /// Number of open streams.
    streams: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    /// Event bytes in `items`.
    bytes: usize,
    waker: Option<Waker>,
    is_ended: bool,
}

#[derive(Debug)]
enum Item {
    Events { id: i64, from: i64, filter: Filter, is_split: bool, batch: Arc<Batch> },
    Other(WatchDelivery),
}

impl Queue {
    pub(super) fn new(streams: Arc<AtomicUsize>) -> Arc<Queue> {
        streams.fetch_add(1, Ordering::Relaxed);
        Arc::new(Queue { state: Mutex::default(), room: Notify::new(), behind: AtomicUsize::new(0), streams })
    }

    /// Queues a response without events, regardless of the limits.
    pub(super) fn push(&self, delivery: WatchDelivery) {
        self.change(|state| state.items.push_back(Item::Other(delivery)));
    }

    /// Tells whether watchers of the stream miss events that others have received.
    pub(super) fn is_behind(&self) -> bool {
        self.behind.load(Ordering::Acquire) > 0
    }

    /// Ends the stream after the queued responses. The client then opens another one.
    pub(super) fn end(&self) {
        self.change(|state| state.is_ended = true);
    }

    /// Waits until half of the queue is free.
    pub(super) async fn room(&self) {
        loop {
            let notified = self.room.notified();
            if self.is_below(2) {
                return;
            }
            notified.await;
        }
    }

    pub(super) fn has_some_room(&self) -> bool {
        self.is_below(1)
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let (result, waker) = self.change_quietly(change);
        waker.into_iter().for_each(Waker::wake);
        result
    }

    /// Changes the state and returns the reader's waker, which the caller must wake.
    fn change_quietly<T>(&self, change: impl FnOnce(&mut State) -> T) -> (T, Option<Waker>) {
        let mut state = self.state.lock();
        (change(&mut state), state.waker.take())
    }

    /// Tells whether the queue uses less than the given part of its limits. An empty queue accepts a batch of any size.
    fn is_below(&self, part: usize) -> bool {
        self.has_room(&self.state.lock(), part)
    }

    fn has_room(&self, state: &State, part: usize) -> bool {
        let share = QUEUES_BYTES_MAX / self.streams.load(Ordering::Relaxed).max(1);
        let bytes_max = share.clamp(SHARE_BYTES.0, SHARE_BYTES.1) / part;
        state.items.len() < WATCH_STREAM_CAPACITY / part && (state.bytes == 0 || state.bytes < bytes_max)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Marks a watcher that reads history until it is dropped.
#[derive(Debug)]
pub(super) struct Behind(Arc<Queue>);

impl Behind {
    pub(super) fn new(queue: &Arc<Queue>) -> Behind {
        queue.behind.fetch_add(1, Ordering::AcqRel);
        Behind(queue.clone())
    }
}

impl Drop for Behind {
    fn drop(&mut self) {
        self.0.behind.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Result of offering events to a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    Taken,
    /// The queue is full. The watcher needs the events again.
    Full,
    Cancelled,
}

/// A client's watcher.
///
/// Invariant: all matching events below `next` have been queued, and none at or above it.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) queue: Arc<Queue>,
    pub(super) id: i64,
    /// Credentials for reading history.
    pub(super) caller: Caller,
    pub(super) filter: Filter,
    pub(super) progress_notify: bool,
    pub(super) fragment: bool,
    next: AtomicI64,
    /// Changed only while the queue is locked.
    is_cancelled: AtomicBool,
    /// Task that reads history for this watcher.
    pub(super) catch_up: Mutex<Option<AbortHandle>>,
}

impl Watcher {
    pub(super) fn new(queue: Arc<Queue>, id: i64, next: i64, caller: &Caller, new: &NewWatcher) -> Watcher {
        Watcher {
            queue,
            id,
            caller: caller.clone(),
            filter: Filter { no_put: new.no_put, no_delete: new.no_delete },
            progress_notify: new.progress_notify,
            fragment: new.fragment,
            next: AtomicI64::new(next),
            is_cancelled: AtomicBool::new(false),
            catch_up: Mutex::new(None),
        }
    }

    /// The first revision that was not queued.
    pub(super) fn next(&self) -> i64 {
        self.next.load(Ordering::Relaxed)
    }

    /// Records that there are no further events below `next`.
    pub(super) fn advance(&self, next: i64) {
        self.next.fetch_max(next, Ordering::Relaxed);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Queues the events of a batch that the watcher has not received. With `is_urgent`, a full queue accepts them, too.
    pub(super) fn offer(&self, batch: &Arc<Batch>, is_urgent: bool) -> Offer {
        let mut wakers = Vec::new();
        let offer = self.offer_quietly(batch, is_urgent, &mut wakers);
        wakers.into_iter().for_each(Waker::wake);
        offer
    }

    /// Does the same as [`offer`](Self::offer), but leaves the wake-up of the stream to the caller.
    pub(super) fn offer_quietly(
        &self,
        batch: &Arc<Batch>,
        is_urgent: bool,
        wakers: &mut Vec<Waker>,
    ) -> Offer {
        let from = self.next();
        if batch.last() >= from && batch.has_events(from, self.filter) {
            let (offer, waker) = self.queue.change_quietly(|state| {
                if self.is_cancelled() {
                    return Offer::Cancelled;
                }
                if !is_urgent && !self.queue.has_room(state, 1) {
                    return Offer::Full;
                }
                state.bytes += batch.bytes;
                state.items.push_back(Item::Events {
                    id: self.id,
                    from,
                    filter: self.filter,
                    is_split: self.fragment,
                    batch: batch.clone(),
                });
                Offer::Taken
            });
            wakers.extend(waker);
            if offer != Offer::Taken {
                return offer;
            }
        }
        self.advance(batch.last() + 1);
        if self.is_cancelled() { Offer::Cancelled } else { Offer::Taken }
    }

    /// Queues a last response, after which the watcher receives nothing more. Returns `false` if it had one before.
    pub(super) fn finish(&self, last: Option<WatchDelivery>) -> bool {
        let is_first = self.queue.change(|state| {
            state.items.extend(last.map(Item::Other));
            !self.is_cancelled.swap(true, Ordering::Relaxed)
        });
        let task = self.catch_up.lock().take();
        task.iter().for_each(AbortHandle::abort);
        is_first
    }
}

/// The responses of a stream, for `front`.
pub(super) struct Deliveries {
    pub(super) queue: Arc<Queue>,
    pub(super) response_bytes: usize,
    pub(super) seen: Option<SeenRevision>,
}

impl tokio_stream::Stream for Deliveries {
    type Item = WatchDelivery;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<WatchDelivery>> {
        let mut state = self.queue.state.lock();
        let Some(item) = state.items.pop_front() else {
            if state.is_ended {
                return Poll::Ready(None);
            }
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        if let Item::Events { batch, .. } = &item {
            state.bytes -= batch.bytes;
        }
        let has_room = self.queue.has_room(&state, 2);
        drop(state);
        // Only watchers that read history wait for room.
        if has_room && self.queue.is_behind() {
            self.queue.room.notify_waiters();
        }
        let delivery = match item {
            Item::Events { id, from, filter, is_split, batch } => {
                batch.delivery(id, from, filter, is_split.then_some(self.response_bytes))
            }
            Item::Other(delivery) => delivery,
        };
        if let (
            Some(seen),
            WatchDelivery::Events { revision, .. } | WatchDelivery::Progress { revision, .. },
        ) = (&self.seen, &delivery)
        {
            seen.raise(*revision);
        }
        Poll::Ready(Some(delivery))
    }
}
