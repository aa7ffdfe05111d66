//! Fetches the events of a watch stream from the substitute of a sick member.
//!
//! The watchers stay at this member, which [takes each revision](WatchControl::supply) from the source that has it first.
//! So neither a failure of the substitute nor the recovery ends the stream.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb::watch_create_request::FilterType;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{
    RangeRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use stanchion_member::{Caller, NewWatcher, WatchControl};
use stanchion_sync::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::calls::tunnel::{EventShare, framed, read_key, streaming};
use crate::connection::origin::Origin;
use crate::{Front, Raw};

/// Watch id in responses that belong to no watcher.
pub(super) const NO_WATCHER: i64 = -1;
/// Number of later creations and cancellations that may wait for the substitute. One more ends the relay.
const CHANGES_MAX: usize = 1024;

/// Number of relays that may open at once. Hundreds would delay the probes of the peers, and so end the sickness.
const OPENING_MAX: usize = 32;

/// The queue of the relays that open.
pub(crate) struct Openings {
    turns: Semaphore,
    advanced: Mutex<Option<Instant>>,
}

impl Openings {
    pub(crate) fn new() -> Openings {
        Openings { turns: Semaphore::new(OPENING_MAX), advanced: Mutex::default() }
    }

    /// The last time at which a relay has opened while all turns were taken.
    pub(super) fn advanced(&self) -> Option<Instant> {
        *self.advanced.lock()
    }

    /// Runs `opening` in its turn, for at most `limit`.
    async fn run<T>(&self, limit: Duration, opening: impl Future<Output = Option<T>>) -> Option<T> {
        let _turn = self.turns.acquire().await.ok()?;
        let opened = timeout(limit, opening).await.ok()??;
        if self.turns.available_permits() == 0 {
            *self.advanced.lock() = Some(Instant::now());
        }
        Some(opened)
    }
}

/// The result of [`Relay::poll`].
pub(super) enum Relayed {
    /// A watcher has got a response, or needs it no more.
    Supplied,
    /// The cluster has compacted the next revision of a watcher, which the caller must cancel.
    Compacted {
        id: i64,
        compact_revision: i64,
    },
    Ended,
}

/// One watch stream at a substitute. After its end, a new relay continues where the watchers are.
pub(super) struct Relay {
    /// The client's watch ids by those at the substitute. These are never reused, so late responses find no watcher.
    local_ids: HashMap<i64, i64>,
    /// The inverse of `local_ids`.
    remote_ids: HashMap<i64, i64>,
    /// The ids at the substitute without a response. The progress of its stream may not include these watchers.
    unanswered: HashSet<i64>,
    /// The substitute has confirmed or refused a watcher.
    is_connected: bool,
    last_id: i64,
    requests: mpsc::Sender<RequestUnion>,
    responses: mpsc::Receiver<WatchResponse>,
    /// The response for which the client's stream had no room.
    held: Option<WatchResponse>,
    task: JoinSet<()>,
}

impl Relay {
    /// Starts to fetch the events of all watchers of `control`, with the permissions of `user`.
    pub(super) fn open(front: Arc<Front>, origin: Origin, user: Caller, control: &dyn WatchControl) -> Relay {
        let ids = control.ids();
        let ((requests, queued), (received, responses)) =
            (mpsc::channel(ids.len() + CHANGES_MAX), mpsc::channel(1));
        let task = JoinSet::from_iter([async move {
            let Some(substitute) = front.diverted.substitute_or_recovery().await else { return };
            let attempt = async {
                receive(&front, &origin, &user, substitute, queued, &received).await;
                tokio::time::sleep(front.limits.election_timeout / 2).await;
            };
            tokio::select! {
                () = attempt => {}
                () = front.diverted.until(|now| now != Some(substitute)) => {}
            }
        }]);
        let (local_ids, remote_ids, unanswered, is_connected) = Default::default();
        let mut relay = Relay {
            local_ids,
            remote_ids,
            unanswered,
            is_connected,
            last_id: 0,
            requests,
            responses,
            held: None,
            task,
        };
        ids.into_iter().for_each(|id| relay.add(control, id));
        relay
    }

    pub(super) fn add(&mut self, control: &dyn WatchControl, id: i64) {
        let Some(watcher) = control.continuation(id) else { return };
        self.last_id += 1;
        self.local_ids.insert(self.last_id, id);
        self.remote_ids.insert(id, self.last_id);
        self.unanswered.insert(self.last_id);
        self.request(RequestUnion::CreateRequest(creation(self.last_id, watcher)));
    }

    pub(super) fn remove(&mut self, id: i64) {
        let Some(watch_id) = self.remote_ids.remove(&id) else { return };
        self.local_ids.remove(&watch_id);
        self.unanswered.remove(&watch_id);
        self.request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    /// Passes a progress request on. The own revision answers it too, while the substitute may lack a watcher.
    pub(super) fn request_progress(&mut self, control: &mut dyn WatchControl) {
        if !self.unanswered.is_empty() {
            control.request_progress_all();
        }
        // A client must repeat a request that gets no answer.
        if self.requests.capacity() > CHANGES_MAX / 2 {
            self.request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
    }

    /// Whether watchers wait for the first response of the substitute.
    pub(super) fn is_connecting(&self) -> bool {
        !self.is_connected && !self.unanswered.is_empty()
    }

    fn request(&mut self, request: RequestUnion) {
        if let Err(mpsc::error::TrySendError::Full(_)) = self.requests.try_send(request) {
            self.task.abort_all();
        }
    }

    /// Passes one response to `control`. While the client's stream is full, its deliveries wake the task.
    pub(super) fn poll(
        &mut self,
        control: &mut dyn WatchControl,
        context: &mut Context<'_>,
    ) -> Poll<Relayed> {
        if self.held.is_none() {
            self.held = ready!(self.responses.poll_recv(context));
        }
        if self.held.take_if(|it| it.created).is_some() {
            self.is_connected = true;
            return Poll::Ready(Relayed::Supplied);
        }
        if let Some(WatchResponse { watch_id, compact_revision, .. }) = self.held.take_if(|it| it.canceled) {
            let lags =
                |id: &i64| control.continuation(*id).is_some_and(|it| it.start_revision < compact_revision);
            let id = self.local_ids.get(&watch_id).copied().filter(lags);
            // Otherwise this member has supplied the compacted revisions meanwhile, or the watcher is gone.
            return Poll::Ready(id.map_or(Relayed::Ended, |id| Relayed::Compacted { id, compact_revision }));
        }
        let Some(WatchResponse { watch_id, header, events, .. }) = &self.held else {
            return Poll::Ready(Relayed::Ended);
        };
        // With earlier releases, the header of a replay is ahead of its events.
        let revision = match events.last() {
            Some(last) => last.kv.as_ref().map(|pair| pair.mod_revision),
            None => header.map(|header| header.revision),
        };
        if let Some((id, revision)) = self.local_ids.get(watch_id).zip(revision)
            && !control.supply(*id, revision, events)
        {
            return Poll::Pending;
        }
        self.unanswered.remove(watch_id);
        if let Some(revision) = revision.filter(|_| *watch_id == NO_WATCHER && self.unanswered.is_empty())
            && !control.supply_progress(revision)
        {
            control.request_progress_all();
        }
        self.held = None;
        Poll::Ready(Relayed::Supplied)
    }
}

/// The revision of the substitute, at which a new watcher of `key` starts. `None` after a failure or an election timeout.
pub(super) async fn current_revision(
    front: Arc<Front>,
    origin: Origin,
    user: Caller,
    substitute: u64,
    key: Bytes,
) -> Option<i64> {
    let range = RangeRequest { key, count_only: true, serializable: true, ..Default::default() };
    let read = async { read_key(&front, &origin, &user, substitute, &range).await?.ok()?.header };
    Some(timeout(front.limits.election_timeout, read).await.ok()??.revision)
}

/// The request for whole responses to a watcher. This member splits them for its client.
fn creation(watch_id: i64, watcher: NewWatcher) -> WatchCreateRequest {
    let NewWatcher { key, range_end, start_revision, no_put, no_delete, prev_kv, .. } = watcher;
    let filters = [no_put.then_some(FilterType::Noput), no_delete.then_some(FilterType::Nodelete)];
    let filters = filters.into_iter().flatten().map(i32::from).collect();
    WatchCreateRequest { key, range_end, start_revision, filters, prev_kv, watch_id, ..Default::default() }
}

/// Sends the requests to `substitute`, and passes its responses on until the first failure, except those to cancellations.
async fn receive(
    front: &Arc<Front>,
    origin: &Origin,
    user: &Caller,
    substitute: u64,
    requests: mpsc::Receiver<RequestUnion>,
    responses: &mpsc::Sender<WatchResponse>,
) -> Option<Infallible> {
    let frames = ReceiverStream::new(requests)
        .map_while(|it| framed(&WatchRequest { request_union: Some(it) }.encode_to_vec()));
    let opening = streaming(front, origin, user, substitute, "/etcdserverpb.Watch/Watch", frames);
    let (mut messages, _tunnel) = front.opening_relays.run(front.limits.request_timeout, opening).await?;
    let (mut share, mut has_warned) = (EventShare::default(), false);
    loop {
        share.ready(front).await;
        let Raw { message: response, bytes } = messages.next().await?.ok()?;
        share.count(front, bytes.len());
        let WatchResponse { created, canceled, compact_revision, cancel_reason: reason, .. } = &response;
        if !reason.is_empty() && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(
                remote = origin.address(),
                reason,
                "another member has refused a watcher, which gets its events when this one recovers"
            );
        }
        if *created || !canceled || *compact_revision > 0 {
            responses.send(response).await.ok()?;
        }
    }
}
