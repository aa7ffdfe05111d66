//! Watches of many clients with one watch of the cluster for each range.
//!
//! A [`Feed`] receives the events of a range and queues them for its watchers. `catch_up` reads older events for single
//! watchers until they can join their feed.
//!
//! The cluster confirms the permission of each new watcher, so users can share a feed. As with a direct connection, a
//! running watch does not depend on later changes of permissions. If the watch of the cluster must be opened again and its
//! credentials are refused, the streams of all its clients end.

mod batch;
mod catch_up;
mod feed;
mod progress;
mod queue;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use stanchion_member::{
    Caller, NewWatcher, SeenRevision, WatchControl, WatchDelivery, WatchStream, WatcherCreated,
    WatcherRefused,
};
use stanchion_observe::metrics::Metrics;
use stanchion_sync::Mutex;
use stanchion_watch::KeyRange;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::cluster::Cluster;
pub(crate) use feed::{Feed, WatchedRange};
use progress::ProgressRequest;
use queue::{Deliveries, Queue, Watcher};

/// Number of past revisions for which a new feed starts earlier, so that its first watcher need not read them separately.
const FIRST_REVISIONS_MAX: i64 = 1000;

/// The shared watches of all clients.
#[derive(Debug)]
pub(crate) struct Feeds {
    cluster: Arc<Cluster>,
    metrics: Arc<Metrics>,
    /// Runs the tasks that receive events.
    runtime: Handle,
    by_range: Mutex<HashMap<WatchedRange, Weak<Feed>>>,
    catch_ups: Semaphore,
    streams: Arc<AtomicUsize>,
}

impl Feeds {
    /// Must be called on the tokio runtime that receives the events.
    pub(crate) fn new(cluster: Arc<Cluster>, metrics: Arc<Metrics>) -> Arc<Feeds> {
        Arc::new(Feeds {
            cluster,
            metrics,
            runtime: Handle::current(),
            by_range: Mutex::default(),
            catch_ups: Semaphore::new(catch_up::CATCH_UPS_MAX),
            streams: Arc::default(),
        })
    }

    /// Returns the feed of a range for a watcher that needs the events from revision `next` on. `caller` may read the range.
    pub(crate) fn feed(self: &Arc<Self>, range: WatchedRange, next: i64, caller: &Caller) -> Arc<Feed> {
        let current = self.cluster.standing().revision;
        // Dropped after the lock, because the last user of a feed takes the lock, too.
        let known;
        let mut by_range = self.by_range.lock();
        known = by_range.get(&range).and_then(Weak::upgrade);
        if let Some(feed) = known.as_ref().filter(|feed| !feed.is_ended()) {
            feed.trust(caller);
            return feed.clone();
        }
        let is_recent = next > current - FIRST_REVISIONS_MAX;
        let first = if is_recent { next.min(current + 1) } else { current + 1 };
        let feed = Feed::start(self.clone(), range.clone(), first, caller.clone());
        by_range.insert(range, Arc::downgrade(&feed));
        feed
    }

    /// Removes the range of a dropped feed.
    fn forget(&self, range: &WatchedRange) {
        let mut by_range = self.by_range.lock();
        if by_range.get(range).is_some_and(|feed| feed.strong_count() == 0) {
            by_range.remove(range);
        }
    }

    /// Updates the gauges.
    pub(crate) fn refresh(&self) {
        let feeds: Vec<Arc<Feed>> = self.by_range.lock().values().filter_map(Weak::upgrade).collect();
        let merged: usize = feeds.iter().map(|feed| feed.merged()).sum();
        self.metrics.proxy.watchers_coalescing.set(i64::try_from(merged).unwrap_or(i64::MAX));
    }

    /// Opens a watch stream of a client.
    pub(crate) fn open(
        self: &Arc<Self>,
        caller: &Caller,
        seen: Option<SeenRevision>,
        response_bytes: usize,
    ) -> WatchStream {
        let queue = Queue::new(self.streams.clone());
        let control = Control {
            feeds: self.clone(),
            caller: caller.clone(),
            queue: queue.clone(),
            seen: seen.clone(),
            watchers: BTreeMap::new(),
            next_id: 0,
            progress: Weak::new(),
        };
        (Box::new(control), Box::pin(Deliveries { queue, response_bytes, seen }))
    }
}

/// Control handle of a client's watch stream.
struct Control {
    feeds: Arc<Feeds>,
    caller: Caller,
    queue: Arc<Queue>,
    seen: Option<SeenRevision>,
    watchers: BTreeMap<i64, (Arc<Watcher>, Arc<Feed>)>,
    next_id: i64,
    /// The last progress request.
    progress: Weak<ProgressRequest>,
}

impl WatchControl for Control {
    fn create(&mut self, new: NewWatcher) -> Result<WatcherCreated, WatcherRefused> {
        KeyRange::new(&new.key, &new.range_end).map_err(|_| WatcherRefused::EmptyRange)?;
        if new.id != 0 && self.watchers.contains_key(&new.id) {
            return Err(WatcherRefused::DuplicateId);
        }
        let id = if new.id != 0 { new.id } else { self.free_id() };
        // Not older than the confirmation of the permission, which was a read.
        let revision = self.feeds.cluster.standing().revision;
        if let Some(seen) = &self.seen {
            seen.raise(revision);
        }
        let next = if new.start_revision == 0 { revision + 1 } else { new.start_revision };
        let range =
            WatchedRange { key: new.key.clone(), range_end: new.range_end.clone(), prev_kv: new.prev_kv };
        let feed = self.feeds.feed(range, next, &self.caller);
        let watcher = Arc::new(Watcher::new(self.queue.clone(), id, next, &self.caller, &new));
        if !feed.join(&watcher) {
            catch_up::start(feed.clone(), watcher.clone());
        }
        self.watchers.insert(id, (watcher, feed));
        Ok(WatcherCreated { id, revision })
    }

    fn cancel(&mut self, id: i64) -> bool {
        let Some((watcher, feed)) = self.watchers.remove(&id) else { return false };
        if watcher.finish(Some(WatchDelivery::Canceled { id })) {
            feed.cancelled_one();
        }
        true
    }

    /// Does nothing, because the cluster reports the progress of each feed at its own interval.
    fn progress_tick(&mut self) {}

    fn request_progress_all(&mut self) {
        // A request that the cluster has not received yet also answers this one.
        if self.progress.upgrade().is_some_and(|request| !request.is_sent.load(Ordering::Relaxed)) {
            return;
        }
        let watchers = || self.watchers.values().filter(|(watcher, _)| !watcher.is_cancelled());
        if self.queue.is_behind() || watchers().any(|(watcher, feed)| watcher.next() > feed.covered() + 1) {
            return;
        }
        let mut feeds: Vec<&Arc<Feed>> = watchers().map(|(_, feed)| feed).collect();
        feeds.sort_unstable_by_key(|feed| Arc::as_ptr(feed));
        feeds.dedup_by(|a, b| Arc::ptr_eq(a, b));
        if !feeds.is_empty() {
            let request = ProgressRequest::new(self.queue.clone(), feeds.len());
            feeds.into_iter().for_each(|feed| feed.ask_progress(request.clone()));
            self.progress = Arc::downgrade(&request);
        }
    }
}

impl Control {
    fn free_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        for (watcher, feed) in std::mem::take(&mut self.watchers).into_values() {
            if watcher.finish(None) {
                feed.cancelled_one();
            }
        }
    }
}
