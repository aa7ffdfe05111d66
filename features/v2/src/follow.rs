//! Follows the member's store: keeps the recent events and the times of expiry, removes expired nodes, and
//! compacts the history.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::StreamExt as _;
use prost::Message as _;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{etcdserverpb as pb, mvccpb};
use stanchion_member::refusal::{COMPACTED, RpcError};
use stanchion_member::{Answer, Caller, NewWatcher, WatchDelivery};
use stanchion_observe::metrics::Metrics;
use stanchion_sync::Mutex;
use tokio::sync::{Notify, watch};

use crate::changes::Changes;
use crate::expiry::{Deadlines, Expiring, expire};
use crate::history::{EVENTS_MAX, History};
use crate::node::{Event, now};
use crate::path::Path;
use crate::peers::Peers;
use crate::record::{self, Action, RESERVED, Record};
use crate::retention::Retention;
use crate::store::Store;

/// Interval between two searches for expired nodes, as in etcd.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which members other than the leader remove an expired node, too, in nanoseconds. The leader may be an etcd
/// without the v2 API.
const LEADER_LATE: i64 = 2_000_000_000;
/// Number of expired nodes that are removed at the same time.
const REMOVALS: usize = 100;
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(500);
/// Time after which a request for progress is repeated, because the watch ignores it while it is behind.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The state that follows the store.
pub(crate) struct Follower {
    store: Store,
    pub(crate) history: Mutex<History>,
    /// Revision up to which the history is complete. It is the maximum when the history has ended.
    reached: watch::Sender<i64>,
    /// Asks for the watch's progress. Writes outside the paths of v2 cause no events.
    behind: Notify,
    deadlines: Mutex<Deadlines>,
    /// `None` if the configuration has another rule.
    retention: Option<Mutex<Retention>>,
    /// The leader, and the time since when it is known.
    leader: Mutex<(u64, SystemTime)>,
    /// Number of events with the action `expire`.
    expired: AtomicU64,
    pub(crate) peers: Peers,
}

impl Follower {
    pub(crate) fn new(store: Store, metrics: Arc<Metrics>, retention: Option<Retention>) -> Arc<Follower> {
        Arc::new(Follower {
            store,
            history: Mutex::default(),
            reached: watch::Sender::default(),
            behind: Notify::new(),
            deadlines: Mutex::default(),
            retention: retention.map(Mutex::new),
            leader: Mutex::new((0, SystemTime::now())),
            expired: AtomicU64::new(0),
            peers: Peers::new(metrics),
        })
    }

    /// Returns the leader, and the time since when it is known.
    pub(crate) fn leader(&self) -> (u64, SystemTime) {
        let current = self.store.member.standing().leader;
        let mut leader = self.leader.lock();
        if leader.0 != current {
            *leader = (current, SystemTime::now());
        }
        *leader
    }

    /// Waits until the history has all events up to `revision`, which the store has reached, or has ended.
    pub(crate) async fn reach(&self, revision: i64) {
        if *self.reached.borrow() >= revision {
            return;
        }
        let mut reached = self.reached.subscribe();
        let mut is_behind = true;
        while is_behind {
            self.behind.notify_one();
            let waiting = reached.wait_for(|reached| *reached >= revision);
            is_behind = tokio::time::timeout(PROGRESS_INTERVAL, waiting).await.is_err();
        }
    }

    /// Ends the history and all waiting requests.
    pub(crate) fn end(&self) {
        self.history.lock().end();
        self.reached.send_replace(i64::MAX);
    }

    /// Returns the number of nodes that have expired since the start of the member.
    pub(crate) fn expired(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }

    /// JSON of an event for its readers. Returns `None` if the memory for answers is used up.
    pub(crate) fn render(&self, event: &Event) -> Option<Bytes> {
        self.store.unsent.count(event.json().into())
    }

    /// Processes all changes until the member stops.
    pub(crate) async fn follow(&self) {
        let revision = self.store.member.standing().revision;
        // The last events, so that clients can continue after a restart of the member.
        let mut first = revision.saturating_sub(EVENTS_MAX as i64 - 1).max(1);
        loop {
            match self.load().await {
                Ok(loaded) => match self.watch(first, loaded).await {
                    ControlFlow::Continue(next) => first = next,
                    ControlFlow::Break(()) => return self.end(),
                },
                Err(error) => {
                    tracing::warn!(%error, "the times of expiry of v2 keys could not be read; trying again");
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
    }

    /// Reads the times of expiry of all nodes. Returns the revision.
    async fn load(&self) -> Result<i64, RpcError> {
        let revision = self.store.member.standing().revision;
        let mut deadlines = Deadlines::default();
        let visit = |kv: mvccpb::KeyValue| {
            let expiring = Expiring::new(Record::decode(kv.value).ok()?, kv.mod_revision)?;
            deadlines.set(record::path(&kv.key)?, Some(expiring));
            None
        };
        self.store.scan(record::inside(&Path::root()), revision, visit).await?;
        *self.deadlines.lock() = deadlines;
        Ok(revision)
    }

    /// Processes the changes from revision `first` on. Times of expiry are known up to `loaded`. Returns the revision
    /// with which to continue if changes are compacted.
    async fn watch(&self, first: i64, loaded: i64) -> ControlFlow<(), i64> {
        self.history.lock().restart(first);
        self.reached.send_replace(first - 1);
        let (mut control, mut deliveries) = self.store.member.watch_stream(usize::MAX);
        // The records and all paths: `0` follows `/`. Other keys in this range are ignored.
        let watcher = NewWatcher {
            id: 0,
            key: Bytes::from_static(RESERVED),
            range_end: Bytes::from_static(b"0"),
            start_revision: first,
            no_put: false,
            no_delete: false,
            prev_kv: true,
            progress_notify: false,
            fragment: false,
        };
        if let Err(error) = control.create(watcher) {
            tracing::error!(%error, "v2 cannot watch the store");
            return ControlFlow::Break(());
        }
        loop {
            let delivery = tokio::select! {
                biased;
                delivery = deliveries.next() => delivery,
                () = self.behind.notified() => {
                    control.request_progress_all();
                    continue;
                }
            };
            match delivery {
                Some(WatchDelivery::Events { events, .. }) => self.process(events, loaded),
                Some(WatchDelivery::Progress { revision, .. }) => _ = self.reached.send_replace(revision),
                Some(WatchDelivery::Compacted { compact_revision, .. }) => {
                    return ControlFlow::Continue(compact_revision + 1);
                }
                Some(WatchDelivery::Canceled { .. } | WatchDelivery::Interrupted(_)) => {}
                None => return ControlFlow::Break(()),
            }
        }
    }

    fn process(&self, events: Vec<Bytes>, loaded: i64) {
        let events: Vec<_> =
            events.into_iter().filter_map(|event| mvccpb::Event::decode(event).ok()).collect();
        let revision = |event: &mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for changed in events.chunk_by(|one, other| revision(one) == revision(other)) {
            let index = revision(&changed[0]);
            if let Some(due) =
                self.retention.as_ref().and_then(|retention| retention.lock().note(index, changed))
            {
                self.compact(due);
            }
            let changes = Changes::new(index, changed, now());
            if index > loaded && !changes.expiries.is_empty() {
                let mut deadlines = self.deadlines.lock();
                changes.expiries.into_iter().for_each(|(path, expiring)| deadlines.set(path, expiring));
            }
            let mut history = self.history.lock();
            for event in changes.events {
                if event.action == Action::Expire && index > loaded {
                    self.expired.fetch_add(1, Ordering::Relaxed);
                }
                history.add(event, &changes.removed, &|event| self.render(event));
            }
        }
        if let Some(last) = events.last() {
            self.reached.send_replace(revision(last));
        }
    }

    /// Proposes a compaction. Every member does so, because the leader may lack the v2 API. The next one makes up for a
    /// failure.
    fn compact(&self, revision: i64) {
        let request = pb::CompactionRequest { revision, physical: false }.encode_to_vec().into();
        let applied = self.store.member.propose(Caller::Server, RequestKind::Compaction, request);
        tokio::spawn(async move {
            match applied.await {
                Ok(_) => tracing::info!(revision, "compacted the history for the v2 API"),
                Err(error) if error == COMPACTED => {}
                Err(error) => {
                    tracing::warn!(%error, revision, "failed to compact the history for the v2 API")
                }
            }
        });
    }

    /// Removes expired nodes and observes the other members for ever.
    pub(crate) async fn sweep(&self) {
        let mut interval = tokio::time::interval(SWEEP_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            self.peers.sample();
            self.reach(self.store.member.standing().revision).await;
            let own = self.store.member.standing().member_id;
            let (leader, _) = self.leader();
            let late = if leader == own { 0 } else { LEADER_LATE };
            let due = self.deadlines.lock().due(now() - late);
            self.remove(due).await;
        }
    }

    /// Removes expired nodes in the order of their times, as in etcd. A node that has changed meanwhile remains until the
    /// next call.
    async fn remove(&self, due: Vec<(Path, Expiring)>) {
        let mut transactions = 0;
        let mut last = None;
        for (path, expiring) in due {
            // Directories need a read.
            let removal = match expiring.removal(&path) {
                None => self.store.see(&path, false).await.ok().and_then(|seen| expire(&path, &seen, now())),
                removal => removal,
            };
            let Some(mut removal) = removal else { continue };
            self.store.fit_removal(&mut removal);
            let request = removal.encode_to_vec().into();
            last = Some(self.store.member.propose(Caller::Server, RequestKind::Txn, request));
            transactions += 1;
            if transactions % REMOVALS == 0 {
                applied(last.take()).await;
            }
        }
        applied(last).await;
    }
}

/// Waits for the result of a removal. Then all earlier ones have been applied, too.
async fn applied(last: Option<Answer<Bytes>>) {
    if let Some(last) = last
        && let Err(error) = last.await
    {
        tracing::debug!(%error, "expired keys could not be removed; trying again");
    }
}
