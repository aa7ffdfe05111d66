//! Watches of many clients with one watch of the cluster for each range.
//!
//! A [`Feed`] publishes the events of a range to a [`Hub`](stanchion_watch::Hub), which has all rules for watchers. `history`
//! reads past events for the hub. `stream` merges the responses to the watchers of one client.
//!
//! Each range has its own hub, because a hub needs revisions in order, and the cluster orders them only within a watch. With
//! one hub, each event would wait for the progress of all other ranges.
//!
//! The cluster confirms the permission of each new watcher, so users can share a feed. As with a direct connection, a
//! running watch does not depend on later changes of permissions. If the watch of the cluster must be opened again and its
//! credentials are refused, the streams of its clients end. So a watch with a token leaves a running member only after its
//! successor is open.

mod feed;
mod history;
mod stream;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_client::proto::EventType;
use stanchion_client::{Changes, Error, Watcher as Source};
use stanchion_member::Caller;
use stanchion_observe::metrics::Metrics;
use stanchion_sync::Mutex;
use stanchion_watch::{Event, EventKind};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::cluster::Cluster;
use feed::{Feed, State};
pub(super) use stream::open;

/// Pause before a failed watch of the cluster is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);
/// Time after which an unanswered progress request is repeated. Members ignore it while a watcher reads history.
const PROGRESS_PAUSE: Duration = Duration::from_millis(25);
/// Time after which a progress request remains unanswered. As with a member, a client must then ask again.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Limit for the events that all feeds together keep for their slow watchers, in bytes.
const BACKLOGS_BYTES_MAX: usize = 128 << 20;
/// The key of all events and watchers in a hub. The cluster has selected the events of the range already.
const HUB_KEY: &[u8] = b"*";

/// Watched keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WatchedRange {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    /// Events contain previous pairs.
    pub(super) prev_kv: bool,
    /// Filters that the cluster applies. It reports progress only to a watch without events, so a watcher that wants these
    /// reports cannot share a watch with other filters.
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl WatchedRange {
    /// Opens a watch of the cluster from revision `next` on. It ends with its first failure.
    async fn open(
        &self,
        cluster: &Cluster,
        caller: &Caller,
        next: i64,
        needs_leader: bool,
    ) -> Result<Source, Error> {
        let client = cluster.client_of(caller).map_err(|refusal| Error::Invalid(refusal.to_string()))?;
        let watch = client.watch(&self.key[..]).range_end(&self.range_end[..]).from_revision(next);
        let watch = if self.prev_kv { watch.prev_kv() } else { watch };
        let watch = if self.no_put { watch.no_put() } else { watch };
        let watch = if self.no_delete { watch.no_delete() } else { watch };
        let watch = if needs_leader { watch } else { watch.without_leader() };
        watch.below(&cluster.prefix).progress_notify().without_resuming().open().await
    }
}

/// Converts the events of the cluster for a hub.
fn events(changes: &Changes) -> Vec<Event> {
    let convert = |event: &stanchion_client::proto::Event| Event {
        revision: event.kv.as_ref().map_or(0, |pair| pair.mod_revision),
        kind: if event.r#type() == EventType::Delete { EventKind::Delete } else { EventKind::Put },
        created: event.kv.as_ref().is_some_and(|pair| pair.version == 1),
        key: Bytes::from_static(HUB_KEY),
        encoded: event.encode_to_vec().into(),
    };
    changes.events.iter().map(convert).collect()
}

/// The shared watches of all clients.
#[derive(Debug)]
pub(super) struct Feeds {
    cluster: Arc<Cluster>,
    metrics: Arc<Metrics>,
    /// Runs the tasks that receive events.
    runtime: Handle,
    by_range: Mutex<HashMap<WatchedRange, Weak<Share>>>,
    /// Permits for watches that read history.
    scans: Semaphore,
    /// Number of watchers of all feeds.
    watchers: AtomicUsize,
    /// Size of the events that all feeds keep for their slow watchers.
    backlog_bytes: AtomicUsize,
}

impl Feeds {
    /// Must be called on the tokio runtime that receives the events.
    pub(super) fn new(cluster: Arc<Cluster>, metrics: Arc<Metrics>) -> Arc<Feeds> {
        Arc::new(Feeds {
            cluster,
            metrics,
            runtime: Handle::current(),
            by_range: Mutex::default(),
            scans: Semaphore::new(history::SCANS_MAX),
            watchers: AtomicUsize::new(0),
            backlog_bytes: AtomicUsize::new(0),
        })
    }

    /// Returns the feed of a range. A new one uses the credentials of `caller`, and waits for [`Share::start`].
    pub(super) fn share(self: &Arc<Self>, range: WatchedRange, caller: &Caller) -> Arc<Share> {
        // Dropped after the lock, because the last user of a feed takes the lock, too.
        let known;
        let mut by_range = self.by_range.lock();
        known = by_range.get(&range).and_then(Weak::upgrade);
        if let Some(share) = known.as_ref().filter(|share| !share.is_ended()) {
            return share.clone();
        }
        let feed = Arc::new(Feed::new(self.clone(), range.clone(), caller.clone()));
        let share = Arc::new(Share { feed, task: OnceLock::new() });
        by_range.insert(range, Arc::downgrade(&share));
        share
    }

    /// Brings the feeds of a range to the cluster's known revision. A new watcher that starts before it then reads
    /// history, and learns of a compaction.
    pub(super) async fn update(&self, key: &Bytes, range_end: &Bytes) {
        let revision = self.cluster.standing().revision;
        for variant in 0..8 {
            let [prev_kv, no_put, no_delete] = [1, 2, 4].map(|bit| variant & bit != 0);
            let range =
                WatchedRange { key: key.clone(), range_end: range_end.clone(), prev_kv, no_put, no_delete };
            let feed = self.by_range.lock().get(&range).and_then(Weak::upgrade);
            let is_behind = |state: &mut State| state.hub.current() < revision && !state.is_silent;
            if let Some(feed) = feed.filter(|feed| !feed.is_ended() && feed.with(is_behind))
                && timeout(PROGRESS_TIMEOUT, feed.reach(revision)).await.is_err()
            {
                feed.with(|state| state.is_silent = true);
            }
        }
    }

    fn all(&self) -> Vec<Arc<Share>> {
        self.by_range.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Frees the oldest events until the backlogs are within their limit. The slowest watchers then read history.
    fn limit_backlogs(&self) {
        let is_too_much = || self.backlog_bytes.load(Ordering::Relaxed) > BACKLOGS_BYTES_MAX;
        if !is_too_much() {
            return;
        }
        let feeds = self.all();
        let start = |at: usize| Some((feeds[at].with(|state| state.hub.backlog_start())?, at));
        let mut starts: BTreeSet<_> = (0..feeds.len()).filter_map(start).collect();
        while let Some((revision, at)) = starts.pop_first().filter(|_| is_too_much()) {
            feeds[at].with(|state| feeds[at].trim_backlog(state, revision));
            starts.extend(start(at));
        }
    }

    /// Updates the gauges.
    pub(super) fn refresh(&self) {
        let merged: usize = self.all().iter().map(|feed| feed.with(|state| state.merged())).sum();
        self.metrics.proxy.watchers_coalescing.set(i64::try_from(merged).unwrap_or(i64::MAX));
    }
}

/// A feed for its users. The feed ends when the last of them drops this.
#[derive(Debug)]
pub(super) struct Share {
    feed: Arc<Feed>,
    task: OnceLock<AbortHandle>,
}

impl Share {
    /// Starts a new feed. It begins at a past revision `next`, so that its first watcher needs no second watch for history.
    pub(super) fn start(&self, next: i64) {
        self.task.get_or_init(|| {
            if (1..=self.current()).contains(&next) {
                self.rewind(next);
            }
            self.feeds.runtime.spawn(self.feed.clone().run()).abort_handle()
        });
    }
}

impl Deref for Share {
    type Target = Feed;

    fn deref(&self) -> &Feed {
        &self.feed
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.task.get().into_iter().for_each(AbortHandle::abort);
        self.feed.end();
        let mut by_range = self.feeds.by_range.lock();
        if by_range.get(&self.range).is_some_and(|share| share.strong_count() == 0) {
            by_range.remove(&self.range);
        }
    }
}
