//! A watch of the cluster that all clients with the same range share.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use stanchion_client::{Changes, Client, Error, Watcher as Source};
use stanchion_member::{Caller, WatchDelivery};
use stanchion_sync::Mutex;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

use super::batch::Batch;
use super::progress::ProgressRequest;
use super::queue::{Offer, Watcher};
use super::{Feeds, catch_up};
use crate::grpc::cluster::{Cluster, may_pass};

/// Limits of the recent events that a feed keeps for watchers that join it.
const RECENT_BATCHES_MAX: usize = 16;
const RECENT_BYTES_MAX: usize = 64 << 10;
/// Pause before a watch that could not be opened is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);
/// Time after which an unanswered progress request is repeated. Members ignore it while a watcher reads history.
pub(super) const PROGRESS_PAUSE: Duration = Duration::from_millis(500);

/// Watched keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct WatchedRange {
    pub(crate) key: Bytes,
    pub(crate) range_end: Bytes,
    /// Events contain previous pairs.
    pub(crate) prev_kv: bool,
}

impl WatchedRange {
    /// Opens a watch of the cluster. It resumes after failures without a gap or a duplicate.
    pub(super) async fn open(&self, cluster: &Cluster, client: &Client, next: i64) -> Result<Source, Error> {
        loop {
            let watch = client.watch(&self.key[..]).range_end(&self.range_end[..]).from_revision(next);
            let watch = if self.prev_kv { watch.prev_kv() } else { watch };
            match watch.below(&cluster.prefix).progress_notify().open().await {
                Err(error) if may_pass(&error) => sleep(REOPEN_PAUSE).await,
                opened => return opened,
            }
        }
    }
}

/// A shared watch. It ends when its last user drops it.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(super) feeds: Arc<Feeds>,
    pub(super) range: WatchedRange,
    /// The first revision that the feed reports.
    pub(crate) first: i64,
    /// Revision of the newest event.
    changed: AtomicI64,
    state: Mutex<State>,
    /// A client has requested progress.
    asked: Arc<Notify>,
    task: OnceLock<AbortHandle>,
}

#[derive(Debug)]
struct State {
    /// The first revision that the cluster has not reported.
    next: i64,
    /// `recent` contains all events from this revision on.
    recent_begin: i64,
    recent: VecDeque<Arc<Batch>>,
    recent_bytes: usize,
    watchers: Vec<Arc<Watcher>>,
    /// Cancelled watchers that are still in `watchers`.
    cancelled: usize,
    /// Progress requests that the next answer of the cluster confirms.
    asking: Vec<Arc<ProgressRequest>>,
    /// Progress requests that came later.
    to_ask: Vec<Arc<ProgressRequest>>,
    /// The last caller with a confirmed permission. The watch of the cluster uses these credentials.
    caller: Caller,
    is_ended: bool,
}

impl Feed {
    /// Starts a watch from revision `next` on.
    pub(super) fn start(feeds: Arc<Feeds>, range: WatchedRange, next: i64, caller: Caller) -> Arc<Feed> {
        let state = State {
            next,
            recent_begin: next,
            recent: VecDeque::new(),
            recent_bytes: 0,
            watchers: Vec::new(),
            cancelled: 0,
            asking: Vec::new(),
            to_ask: Vec::new(),
            caller,
            is_ended: false,
        };
        let feed = Arc::new(Feed {
            feeds: feeds.clone(),
            range: range.clone(),
            first: next,
            changed: AtomicI64::new(0),
            state: Mutex::new(state),
            asked: Arc::default(),
            task: OnceLock::new(),
        });
        let follower = Follower {
            feed: Arc::downgrade(&feed),
            cluster: feeds.cluster.clone(),
            range,
            asked: feed.asked.clone(),
        };
        let task = feeds.runtime.spawn(follower.run());
        // The cell was empty.
        let _ = feed.task.set(task.abort_handle());
        feed
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.state.lock().is_ended
    }

    /// Revision of the newest event in the range, or 0.
    pub(crate) fn changed(&self) -> i64 {
        self.changed.load(Ordering::Acquire)
    }

    /// All events up to this revision were received.
    pub(crate) fn covered(&self) -> i64 {
        self.state.lock().next - 1
    }

    /// Number of watchers that use the watch of another one.
    pub(super) fn merged(&self) -> usize {
        let state = self.state.lock();
        state.watchers.len().saturating_sub(state.cancelled + 1)
    }

    /// Uses the credentials of a caller with a confirmed permission.
    pub(super) fn trust(&self, caller: &Caller) {
        self.state.lock().caller = caller.clone();
    }

    /// Adds a watcher if the feed has all events that it needs.
    pub(super) fn join(&self, watcher: &Arc<Watcher>) -> bool {
        let mut state = self.state.lock();
        if state.is_ended || watcher.next() < state.recent_begin {
            return false;
        }
        if state.recent.iter().any(|batch| watcher.offer(batch, false) == Offer::Full) {
            return false;
        }
        state.watchers.push(watcher.clone());
        true
    }

    /// Counts a cancelled watcher. They are removed together, because each removal searches all watchers.
    pub(super) fn cancelled_one(&self) {
        let mut state = self.state.lock();
        state.cancelled += 1;
        if state.cancelled * 2 > state.watchers.len() {
            state.cancelled = 0;
            state.watchers.retain(|watcher| !watcher.is_cancelled());
        }
    }

    /// Requests the progress of the cluster.
    pub(super) fn ask_progress(&self, request: Arc<ProgressRequest>) {
        self.state.lock().to_ask.push(request);
        self.asked.notify_one();
    }

    /// Starts the next round of progress requests, or repeats the current one. Returns whether the cluster must be asked.
    fn begin_asking(&self) -> bool {
        let mut state = self.state.lock();
        if state.asking.is_empty() {
            state.asking = take(&mut state.to_ask);
            state.asking.iter().for_each(|request| request.is_sent.store(true, Ordering::Relaxed));
        }
        !state.asking.is_empty()
    }

    /// Distributes a response of the cluster. `next` is the first revision that is still to come.
    fn publish(self: &Arc<Self>, changes: &Changes, next: i64) {
        let Some(batch) = Batch::new(changes) else { return self.progressed(changes.header.revision, next) };
        let batch = Arc::new(batch);
        let mut state = self.state.lock();
        state.next = state.next.max(next);
        self.changed.store(batch.last(), Ordering::Release);
        state.remember(&batch);
        let merged = state.watchers.len().saturating_sub(1) * batch.len();
        let mut behind = Vec::new();
        let mut wakers = Vec::with_capacity(state.watchers.len());
        state.watchers.retain(|watcher| match watcher.offer_quietly(&batch, false, &mut wakers) {
            Offer::Taken => true,
            Offer::Full => {
                behind.push(watcher.clone());
                false
            }
            Offer::Cancelled => false,
        });
        state.cancelled = 0;
        // Started under the lock, so that the next progress report finds these watchers behind.
        behind.into_iter().for_each(|watcher| catch_up::start(self.clone(), watcher));
        drop(state);
        // Streams of one connection thus find their events together and send them with few system calls.
        wakers.into_iter().for_each(Waker::wake);
        self.feeds.metrics.proxy.events_coalescing.inc_by(merged as u64);
    }

    fn progressed(&self, revision: i64, next: i64) {
        let mut state = self.state.lock();
        state.next = state.next.max(next);
        let asking = take(&mut state.asking);
        if asking.is_empty() {
            // A periodic report, which the cluster sends if there were no events.
            let is_due = |watcher: &&Arc<Watcher>| watcher.progress_notify && watcher.next() <= revision + 1;
            for watcher in state.watchers.iter().filter(is_due).filter(|watcher| !watcher.is_cancelled()) {
                watcher.queue.push(WatchDelivery::Progress { id: watcher.id, revision });
            }
        }
        asking.iter().for_each(|request| request.confirm(revision));
        if !state.to_ask.is_empty() {
            self.asked.notify_one();
        }
    }

    /// Continues at `first`, because earlier events are compacted. Cancels the watchers that need them.
    fn compacted(&self, first: i64) {
        let mut state = self.state.lock();
        let (missed, kept) =
            take(&mut state.watchers).into_iter().partition(|watcher| watcher.next() < first);
        state.watchers = kept;
        state.next = first;
        state.recent_begin = first;
        state.recent.clear();
        state.recent_bytes = 0;
        // Older responses in the cache may be outdated.
        self.changed.fetch_max(first - 1, Ordering::Release);
        drop(state);
        let missed: Vec<Arc<Watcher>> = missed;
        missed.iter().for_each(|watcher| watcher.compacted(first));
    }

    /// Ends the feed and the streams of its watchers. Each client opens another one with its own credentials.
    fn end(&self, error: &Error) {
        let mut state = self.state.lock();
        state.is_ended = true;
        let watchers = take(&mut state.watchers);
        drop(state);
        tracing::info!(key = %self.range.key.escape_ascii(), watchers = watchers.len(), %error, "a shared watch has ended");
        watchers.iter().for_each(|watcher| watcher.queue.end());
    }
}

impl State {
    fn remember(&mut self, batch: &Arc<Batch>) {
        self.recent_bytes += batch.bytes;
        self.recent.push_back(batch.clone());
        while self.recent.len() > RECENT_BATCHES_MAX || self.recent_bytes > RECENT_BYTES_MAX {
            let Some(oldest) = self.recent.pop_front() else { return };
            self.recent_bytes -= oldest.bytes;
            self.recent_begin = oldest.last() + 1;
        }
    }
}

impl Watcher {
    /// Cancels the watcher because a compaction has removed events that it needs.
    pub(super) fn compacted(&self, compact_revision: i64) {
        if !self.is_cancelled() {
            self.finish(Some(WatchDelivery::Compacted { id: self.id, compact_revision }));
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
        self.feeds.forget(&self.range);
    }
}

/// Task that receives the events of a feed. It does not keep the feed alive.
struct Follower {
    feed: Weak<Feed>,
    cluster: Arc<Cluster>,
    range: WatchedRange,
    asked: Arc<Notify>,
}

impl Follower {
    /// Runs until the watch fails for good, or until the feed is dropped.
    async fn run(self) {
        loop {
            let Some((caller, next)) = self.feed.upgrade().map(|feed| {
                let state = feed.state.lock();
                (state.caller.clone(), state.next)
            }) else {
                return;
            };
            let error = self.follow(&caller, next).await;
            let Some(feed) = self.feed.upgrade() else { return };
            if let Error::Compacted { first_revision } = error {
                feed.compacted(first_revision);
                continue;
            }
            // The credentials may have expired. Those of a later watcher may still be valid.
            if feed.state.lock().caller == caller {
                return feed.end(&error);
            }
        }
    }

    /// Distributes events from revision `next` on. Returns the error that ends the watch.
    async fn follow(&self, caller: &Caller, next: i64) -> Error {
        let opened = match self.cluster.client_of(caller) {
            Ok(client) => self.range.open(&self.cluster, &client, next).await,
            Err(refusal) => Err(Error::Invalid(refusal.to_string())),
        };
        let mut source = match opened {
            Ok(source) => source,
            Err(error) => return error,
        };
        // Time at which an unanswered progress request is repeated.
        let mut repetition: Option<Instant> = None;
        loop {
            let changes = tokio::select! {
                changes = source.next() => Some(changes),
                () = self.asked.notified() => None,
                () = sleep_until(repetition.unwrap_or_else(Instant::now)), if repetition.is_some() => None,
            };
            let Some(feed) = self.feed.upgrade() else {
                return Error::WatchCanceled { reason: "the feed has no user".to_owned() };
            };
            match changes {
                Some(Ok(changes)) => {
                    self.cluster.saw(&changes.header);
                    feed.publish(&changes, source.next_revision());
                }
                Some(Err(error)) => return error,
                None if feed.begin_asking() => {
                    source.request_progress();
                    repetition = Some(Instant::now() + PROGRESS_PAUSE);
                }
                None => repetition = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_client::proto::{Event, KeyValue, ResponseHeader};
    use stanchion_client::wrap::Prefix;
    use stanchion_member::{Deliveries, NewWatcher, WATCH_STREAM_CAPACITY, WatchControl};
    use stanchion_observe::metrics::Metrics;
    use tokio::net::TcpListener;
    use tokio_stream::StreamExt as _;

    use super::*;

    /// Feeds of a cluster that never answers, so that only the test publishes events.
    struct Silent {
        feeds: Arc<Feeds>,
        _listener: TcpListener,
    }

    impl Silent {
        async fn new() -> Silent {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = Client::new([listener.local_addr().unwrap().to_string()]).unwrap();
            let cluster = Arc::new(Cluster::new(client, Prefix::default()));
            cluster.saw(&ResponseHeader { cluster_id: 1, revision: 10, ..Default::default() });
            let feeds = Feeds::new(cluster, Arc::new(Metrics::new(false).unwrap()));
            Silent { feeds, _listener: listener }
        }

        fn feed(&self) -> Arc<Feed> {
            let range = WatchedRange { key: "k".into(), range_end: Bytes::new(), prev_kv: false };
            self.feeds.feed(range, 11, &Caller::Anonymous)
        }

        /// Opens a stream with watchers that begin at the given revisions.
        fn watch(&self, begins: &[i64]) -> (Box<dyn WatchControl>, Deliveries) {
            let (mut control, deliveries) = self.feeds.open(&Caller::Anonymous, None, usize::MAX);
            for &start_revision in begins {
                let (key, range_end) = ("k".into(), Bytes::new());
                let new = NewWatcher {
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
                control.create(new).unwrap();
            }
            (control, deliveries)
        }
    }

    fn put(revision: i64) -> Changes {
        let pair = KeyValue { key: "k".into(), mod_revision: revision, ..Default::default() };
        let event = Event { kv: Some(pair), ..Default::default() };
        Changes { header: ResponseHeader { revision, ..Default::default() }, events: vec![event] }
    }

    fn progress(revision: i64) -> Changes {
        Changes { header: ResponseHeader { revision, ..Default::default() }, events: Vec::new() }
    }

    /// Returns the queued deliveries as (watcher, revision), and ends at the first empty poll.
    async fn queued(deliveries: &mut Deliveries) -> Vec<(i64, i64)> {
        let mut all = Vec::new();
        while let Ok(Some(delivery)) = tokio::time::timeout(Duration::ZERO, deliveries.next()).await {
            all.push(match delivery {
                WatchDelivery::Events { id, revision, events, .. } => {
                    assert_eq!(events.len(), 1);
                    (id, revision)
                }
                WatchDelivery::Progress { id, revision } => (id, revision),
                WatchDelivery::Compacted { id, compact_revision } => (id, -compact_revision),
                WatchDelivery::Canceled { id } => (id, 0),
            });
        }
        all
    }

    #[tokio::test]
    async fn watchers_get_the_events_from_their_revision_on() {
        let silent = Silent::new().await;
        let feed = silent.feed();
        for revision in [11, 12] {
            feed.publish(&put(revision), revision + 1);
            silent.feeds.cluster.saw(&put(revision).header);
        }
        // The recent events of the feed are enough for the second one. The last one begins in the future.
        let (mut control, mut deliveries) = silent.watch(&[0, 12, 14]);
        assert_eq!(queued(&mut deliveries).await, [(1, 12)]);
        feed.publish(&put(13), 14);
        feed.publish(&put(14), 15);
        assert!(control.cancel(0));
        feed.publish(&put(15), 16);
        let expected = [(0, 13), (1, 13), (0, 14), (1, 14), (2, 14), (0, 0), (1, 15), (2, 15)];
        assert_eq!(queued(&mut deliveries).await, expected);
    }

    #[tokio::test]
    async fn a_progress_request_is_answered_only_if_nothing_is_missing() {
        let silent = Silent::new().await;
        let feed = silent.feed();
        let (mut control, mut deliveries) = silent.watch(&[0]);
        control.request_progress_all();
        assert!(feed.begin_asking());
        feed.publish(&put(11), 12);
        feed.publish(&progress(15), 16);
        assert_eq!(queued(&mut deliveries).await, [(0, 11), (-1, 15)]);
        assert!(!feed.begin_asking());

        // The stream is full before the answer arrives.
        control.request_progress_all();
        assert!(feed.begin_asking());
        let last = 16 + WATCH_STREAM_CAPACITY as i64;
        (16..=last).for_each(|revision| feed.publish(&put(revision), revision + 1));
        feed.publish(&progress(last), last + 1);
        // The watcher gets the last event from the feed's recent ones when there is room, and no progress before it.
        let expected: Vec<_> = (16..=last).map(|revision| (0, revision)).collect();
        assert_eq!(queued(&mut deliveries).await, expected);
    }

    #[tokio::test]
    async fn a_compaction_cancels_only_watchers_that_miss_events() {
        let silent = Silent::new().await;
        let feed = silent.feed();
        let (_control, mut deliveries) = silent.watch(&[11, 20]);
        feed.compacted(15);
        feed.publish(&put(20), 21);
        assert_eq!(queued(&mut deliveries).await, [(0, -15), (1, 20)]);
        assert_eq!(feed.covered(), 20);
    }
}
