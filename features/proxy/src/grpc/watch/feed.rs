//! A watch of the cluster that all clients with the same range share, and the hub that distributes its events.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use stanchion_client::{Changes, Code, Error, Reason, WatchServer, Watcher as Source};
use stanchion_member::{Caller, WATCH_STREAM_CAPACITY};
use stanchion_sync::Mutex;
use stanchion_watch::{Hub, StreamId};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::stream::Inbox;
use super::{Feeds, PROGRESS_PAUSE, REOPEN_PAUSE, WatchedRange, events, history};
use crate::grpc::cluster::may_pass;

/// Limit for the queued events of all watchers together, in bytes. Watchers that share an event count it once each.
const QUEUES_BYTES_MAX: usize = 256 << 20;
/// Bounds of one watcher's share of this limit.
const SHARE_BYTES: (usize, usize) = (64 << 10, 4 << 20);
/// Limit for the events that a feed with a token keeps for its slow watchers, in bytes.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Memory of a small revision, in bytes.
const REVISION_BYTES: usize = 256;
/// Time for a progress report if the known revision suffices. etcd sends none until a new watch has reached its first revision.
const REPORT_TIMEOUT: Duration = Duration::from_millis(250);
/// Time without a response after which a feed requests progress. After the loss of its member, it thus continues at a recent
/// revision, which is not compacted yet.
const QUIET_TIME: Duration = Duration::from_secs(15);

/// A shared watch.
#[derive(Debug)]
pub(in crate::grpc) struct Feed {
    pub(super) feeds: Arc<Feeds>,
    pub(super) range: WatchedRange,
    /// Number of the history that the revisions belong to.
    history: u64,
    state: Mutex<State>,
    /// Notified to request the progress of the cluster.
    asked: Notify,
    /// Changes with each progress report of the cluster.
    reports: watch::Sender<()>,
    /// Notified when a watcher needs history.
    pub(super) behind: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// Has a stream for each watcher. Its revision is the one up to which the cluster has reported all events.
    pub(super) hub: Hub,
    pub(super) readers: HashMap<StreamId, Reader>,
    /// The last caller with a confirmed permission. Watches of the cluster use these credentials.
    pub(super) caller: Caller,
    /// The hub's revision is that of an event or of a requested report, so a scan can reach it.
    is_reachable: bool,
    /// The cluster has ignored progress requests since its last answer, so new watchers do not wait for one.
    pub(super) is_silent: bool,
    /// The newest revision that has changed the range, or that the feed has not seen.
    changed: i64,
    /// This feed's part of [`Feeds::backlog_bytes`].
    backlog_bytes: usize,
    /// Number of failures of the cluster's watch.
    failures: u64,
    is_interrupted: bool,
    pub(super) is_ended: bool,
}

/// The client of a stream of the hub.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) inbox: Arc<Inbox>,
    /// The client's id for the watcher.
    pub(super) id: i64,
    pub(super) progress_notify: bool,
}

impl State {
    /// Number of watchers that use the watch of another one.
    pub(super) fn merged(&self) -> usize {
        self.readers.len().saturating_sub(1)
    }

    /// Ends the client streams of the selected watchers. Each client opens another one with its own credentials.
    pub(super) fn end_streams(&mut self, selected: Vec<StreamId>) {
        for (stream, reader) in selected.iter().filter_map(|stream| self.readers.remove_entry(stream)) {
            self.hub.close(stream);
            reader.inbox.end();
        }
    }
}

impl Feed {
    /// Creates a feed of the events after the cluster's known revision.
    pub(super) fn new(feeds: Arc<Feeds>, range: WatchedRange, caller: Caller) -> Feed {
        let (history, revision) = (feeds.cluster.history(), feeds.cluster.standing().revision);
        let state = Mutex::new(State {
            hub: Hub::new(revision, WATCH_STREAM_CAPACITY),
            readers: HashMap::new(),
            caller,
            is_reachable: false,
            is_silent: false,
            changed: revision,
            backlog_bytes: 0,
            failures: 0,
            is_interrupted: false,
            is_ended: false,
        });
        let (asked, behind) = (Notify::new(), Notify::new());
        Feed { feeds, range, history, state, asked, reports: watch::Sender::new(()), behind }
    }

    /// Runs `f` on the state. Then wakes the streams that have responses, and the reader of history if it is needed.
    pub(super) fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let share = QUEUES_BYTES_MAX / self.feeds.watchers.load(Ordering::Relaxed).max(1);
        let memory = share.clamp(SHARE_BYTES.0, SHARE_BYTES.1) * state.readers.len().max(1);
        state.hub.set_memory(memory);
        let result = f(&mut state);
        let ready = state.hub.take_ready();
        let readers = ready.iter().filter_map(|stream| state.readers.get(stream));
        let wakers: Vec<Waker> = readers.filter_map(|reader| reader.inbox.announce(reader.id)).collect();
        if state.hub.needs_catch_up() {
            self.behind.notify_one();
        }
        drop(state);
        // Streams of one connection thus find their events together and send them with few system calls.
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    /// All events up to this revision were received.
    pub(super) fn current(&self) -> i64 {
        self.state.lock().hub.current()
    }

    pub(super) fn caller(&self) -> Caller {
        self.state.lock().caller.clone()
    }

    pub(super) fn is_ended(&self) -> bool {
        self.state.lock().is_ended || self.history != self.feeds.cluster.history()
    }

    /// Returns a number that changes with each interruption, and `None` during one.
    pub(in crate::grpc) fn session(&self) -> Option<u64> {
        let state = self.state.lock();
        (!state.is_interrupted).then_some(state.failures)
    }

    /// Returns the revision up to which the range is as at `revision`, or `None` if it may have changed.
    pub(in crate::grpc) fn unchanged(&self, revision: i64, session: u64) -> Option<i64> {
        let state = self.state.lock();
        let is_valid = state.failures == session && self.history == self.feeds.cluster.history();
        (is_valid && state.changed <= revision).then(|| state.hub.current())
    }

    /// Requests the progress of the cluster until the feed has reached `revision`.
    pub(super) async fn reach(&self, revision: i64) {
        let mut reports = self.reports.subscribe();
        loop {
            self.asked.notify_one();
            let limit = if self.current() >= revision { REPORT_TIMEOUT } else { PROGRESS_PAUSE };
            // Events advance the feed, too.
            let _ = timeout(limit, reports.changed()).await;
            if self.current() >= revision {
                return;
            }
        }
    }

    /// Continues at an earlier revision, unless a scan can reach the current one. Watchers keep their positions.
    pub(super) fn rewind(&self, next: i64) -> bool {
        self.with(|state| {
            if !state.is_reachable {
                state.hub.restore(next - 1);
                self.asked.notify_one();
            }
            !state.is_reachable
        })
    }

    /// Ends the feed and the streams of its watchers.
    pub(super) fn end(&self) {
        self.with(|state| {
            state.is_ended = true;
            state.failures += 1;
            state.is_interrupted = true;
            state.end_streams(state.readers.keys().copied().collect());
            self.trim_backlog(state, 0);
        });
    }

    /// Frees the events up to `revision` and those that no slow watcher can use, and counts the others.
    pub(super) fn trim_backlog(&self, state: &mut State, revision: i64) {
        let bytes = state.hub.trim_backlog(revision);
        self.feeds.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.feeds
            .backlog_bytes
            .fetch_sub(std::mem::replace(&mut state.backlog_bytes, bytes), Ordering::Relaxed);
    }

    /// Receives events until the credentials are refused or the history is replaced.
    pub(super) async fn run(self: Arc<Self>) {
        tokio::select! {
            error = self.follow() => {
                tracing::info!(key = %self.range.key.escape_ascii(), %error, "a shared watch has ended");
            }
            never = history::catch_up(&self) => match never {},
            () = self.feeds.cluster.replaced(self.history) => {}
        }
        self.end();
    }

    /// Opens one watch of the cluster after the other. Returns the error after which none can follow.
    async fn follow(&self) -> Error {
        loop {
            let (caller, began) = (self.caller(), Instant::now());
            let Err(error) = self.receive(&caller).await;
            self.with(|state| (state.failures, state.is_interrupted) = (state.failures + 1, true));
            match error {
                Error::Compacted { first_revision } if first_revision > self.current() + 1 => {
                    self.with(|state| {
                        // Watchers that need the skipped revisions read history, and are cancelled then.
                        state.changed = state.changed.max(first_revision - 1);
                        state.hub.restore(first_revision - 1);
                    })
                }
                // The credentials may have expired. Those of a later watcher may still be valid.
                error if !may_pass(&error) && self.caller() == caller => return error,
                _ => sleep_until(began + REOPEN_PAUSE).await,
            }
        }
    }

    /// Opens a watch of the cluster after the current revision, and detects a restore.
    async fn open(&self, caller: &Caller, needs_leader: bool) -> Result<Source, Error> {
        let cluster = &self.feeds.cluster;
        let known = cluster.standing().revision;
        let source = self.range.open(cluster, caller, self.current() + 1, needs_leader).await?;
        cluster.saw(&source.header());
        if source.header().revision < known {
            let confirmed = cluster.confirm(caller.clone(), self.range.key.clone(), Bytes::new()).await;
            let code = |number| Code::from_number(number as u32);
            confirmed
                .map_err(|error| Error::Refused { code: code(error.code), message: error.message.into() })?;
        }
        Ok(source)
    }

    /// Publishes the responses of a watch of the cluster, and of its successors.
    async fn receive(&self, caller: &Caller) -> Result<Infallible, Error> {
        let has_token = matches!(caller, Caller::Token(_));
        let mut source = self.open(caller, !has_token).await?;
        self.with(|state| state.is_interrupted = false);
        loop {
            if has_token {
                // The first report makes the client ask for the member's version, which needs a valid token.
                source.request_progress();
            }
            let server = source.server().filter(|_| has_token);
            source = tokio::select! {
                failed = self.publish_all(&mut source) => return failed,
                successor = self.successor(server) => successor,
            };
        }
    }

    /// Opens a watch at a member with a leader while `server` gets no events.
    async fn successor(&self, server: Option<WatchServer>) -> Source {
        let Some(server) = server else { return pending().await };
        let mut refused = None;
        loop {
            let (cause, caller) = (server.refusal().await, self.caller());
            if !may_pass(&cause) || self.feeds.cluster.outage().is_some() {
                continue;
            }
            if refused.as_ref() == Some(&caller) {
                if cause.reason() == Some(Reason::NoLeader) {
                    self.with(|state| state.readers.values().for_each(|it| it.inbox.strand()));
                }
                continue;
            }
            self.reach(self.current()).await;
            let opening = async {
                // Only a watch that requires a leader shows that the member has one.
                self.open(&caller, true).await?;
                self.open(&caller, false).await
            };
            match opening.await {
                Ok(successor) => return successor,
                Err(error) if may_pass(&error) => {}
                Err(error) => {
                    let key = self.range.key.escape_ascii();
                    tracing::warn!(%key, %cause, %error, "a shared watch cannot leave its member without a new token");
                    refused = Some(caller);
                }
            }
        }
    }

    /// Publishes the responses of one watch of the cluster.
    async fn publish_all(&self, source: &mut Source) -> Result<Infallible, Error> {
        let cluster = &self.feeds.cluster;
        loop {
            let next = source.next_revision();
            let changes = tokio::select! {
                changes = source.next() => Some(changes.inspect_err(|error| self.pass_on_cancellation(error, next))?),
                _ = timeout(QUIET_TIME, self.asked.notified()) => None,
            };
            changes.iter().for_each(|changes| cluster.saw(&changes.header));
            if self.history != cluster.history() {
                return Err(Error::WatchCanceled {
                    reason: "the cluster was restored or replaced".to_owned(),
                });
            }
            let is_continuous = match &changes {
                Some(changes) => {
                    self.publish(changes, next, changes.events.is_empty() && !source.was_requested())
                }
                None => {
                    source.request_progress();
                    next <= self.current() + 1
                }
            };
            if !is_continuous {
                return Err(Error::Unreachable { reason: "the feed needs earlier events".to_owned() });
            }
        }
    }

    /// Cancels the watchers if a member calls revisions compacted that it has already sent. The cluster does not share them.
    fn pass_on_cancellation(&self, error: &Error, next: i64) {
        if let Error::Compacted { first_revision } = *error
            && first_revision < next
        {
            self.with(|state| state.readers.values().for_each(|reader| reader.inbox.cancel(first_revision)));
        }
    }

    /// Publishes a response that continues at revision `next`. Returns `false` if the hub needs earlier revisions.
    pub(super) fn publish(&self, changes: &Changes, next: i64, is_periodic: bool) -> bool {
        let events = events(changes);
        let merged = self.with(|state| {
            let State { hub, readers, .. } = state;
            if next > hub.current() + 1 {
                return None;
            }
            if matches!(state.caller, Caller::Token(_)) {
                // The events after a stall come at once, and a scan of history fails if the token has expired.
                hub.set_backlog(BACKLOG_BYTES_MAX / REVISION_BYTES, BACKLOG_BYTES_MAX);
            }
            for batch in events.chunk_by(|a, b| a.revision == b.revision) {
                if batch[0].revision > hub.current() {
                    hub.publish(batch[0].revision, batch.into());
                    state.changed = state.changed.max(hub.current());
                }
            }
            if events.is_empty() && changes.header.revision > hub.current() {
                hub.publish(changes.header.revision, Arc::default());
            }
            if is_periodic {
                for (stream, _) in readers.iter().filter(|(_, reader)| reader.progress_notify) {
                    hub.notify_progress(*stream, 0);
                }
            }
            self.trim_backlog(state, 0);
            state.is_reachable = !is_periodic;
            state.is_silent &= is_periodic || !events.is_empty();
            Some(state.merged())
        });
        self.feeds.limit_backlogs();
        if events.is_empty() {
            self.reports.send_replace(());
        }
        self.feeds.metrics.proxy.events_coalescing.inc_by((merged.unwrap_or(0) * events.len()) as u64);
        merged.is_some()
    }
}
