//! Fetches the events of a watch stream from the substitute, whenever the member is sick.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use prost::Message as _;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{
    RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use stanchion_member::{Answer, Caller, WatchControl};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::continuations::{Continuations, Taken};
use super::steps::Step;
use super::table::Class;
use super::tokens::lasting_caller;
use super::tunnel::{RANGE, framed, streaming};
use crate::calls::admission::Call;
use crate::calls::permissions::Need;
use crate::connection::origin::Origin;
use crate::connection::wake_flag::WakeFlag;
use crate::{Front, Raw};

/// Number of later requests that may wait for the substitute. After one more, the relay begins again.
const REQUESTS_MAX: usize = 1024;

/// The turns of the relays that open. Hundreds at once would delay the probes of the peers, and so end the sickness.
#[derive(Debug)]
pub(super) struct Openings(Semaphore);

impl Default for Openings {
    fn default() -> Openings {
        Openings(Semaphore::new(32))
    }
}

/// The relay of one stream. After each failure, it continues where the watchers are.
pub(crate) struct Relay {
    client: Client,
    state: State,
    woken: WakeFlag,
}

#[derive(Clone)]
struct Client {
    front: Arc<Front>,
    origin: Origin,
    user: Caller,
}

enum State {
    /// Waits for a substitute.
    Idle(BoxFuture<'static, u64>),
    Open(Box<Remote>),
}

/// A watch stream at a substitute.
struct Remote {
    watchers: Continuations,
    requests: mpsc::Sender<RequestUnion>,
    responses: mpsc::Receiver<WatchResponse>,
    /// The response for which the client's stream had no room.
    held: Option<WatchResponse>,
    _task: JoinSet<()>,
}

impl Relay {
    /// Returns `None` if the call can have no substitute. The stream must register its waker in `task`.
    pub(crate) fn new(front: &Arc<Front>, call: &Call, task: &Arc<AtomicWaker>) -> Option<Relay> {
        let origin = Some(&call.requester.origin).filter(|it| front.forwarding.applies_to(it))?.clone();
        let client = Client { front: front.clone(), origin, user: lasting_caller(front, &call.caller) };
        Some(Relay { state: client.idle(), client, woken: WakeFlag::new(task) })
    }

    pub(crate) fn add(&mut self, control: &dyn WatchControl, id: i64) {
        self.request(|watchers| watchers.add(control, id));
    }

    pub(crate) fn remove(&mut self, id: i64) {
        self.request(|watchers| watchers.remove(id));
    }

    pub(crate) fn request_progress(&mut self) {
        self.request(|_| Some(RequestUnion::ProgressRequest(Default::default())));
    }

    fn request(&mut self, request: impl FnOnce(&mut Continuations) -> Option<RequestUnion>) {
        if let State::Open(remote) = &mut self.state
            && let Some(request) = request(&mut remote.watchers)
            && let Err(mpsc::error::TrySendError::Full(_)) = remote.requests.try_send(request)
        {
            self.state = self.client.idle();
            self.woken.set();
        }
    }

    /// Takes one step. Its result names a watcher that the caller must cancel, with the compact revision. While the client's stream
    /// is full, its deliveries wake the task.
    pub(crate) fn poll(&mut self, control: &mut dyn WatchControl) -> Poll<Option<(i64, i64)>> {
        let remote = match &mut self.state {
            State::Open(remote) => remote,
            State::Idle(_) if !self.woken.take() => return Poll::Pending,
            State::Idle(substitute) => {
                let substitute = ready!(substitute.as_mut().poll(&mut self.woken.context()));
                let ids = control.ids();
                self.state = self.client.clone().open(substitute, ids.len() + REQUESTS_MAX);
                ids.into_iter().for_each(|id| self.add(control, id));
                return Poll::Ready(None);
            }
        };
        if remote.held.is_none() {
            self.woken.take();
            remote.held = ready!(remote.responses.poll_recv(&mut self.woken.context()));
        }
        match remote.held.as_ref().map(|response| remote.watchers.take(control, response)) {
            Some(Taken::Done) => remote.held = None,
            Some(Taken::Full) => return Poll::Pending,
            Some(Taken::Compacted(id)) => {
                return Poll::Ready(remote.held.take().map(|it| (id, it.compact_revision)));
            }
            Some(Taken::Outdated) | None => {
                self.state = self.client.idle();
                self.woken.set();
            }
        }
        Poll::Ready(None)
    }

    /// Asks the substitute, if there is one, about a new watcher. This member may lack the last writes of its client, and its
    /// permissions unless it `is_permitted`. The answer is the revision after which a watcher of the present starts.
    pub(crate) fn permit(
        &self,
        caller: &Caller,
        create: &WatchCreateRequest,
        is_permitted: bool,
    ) -> Option<Answer<Option<i64>>> {
        let is_present = create.start_revision == 0;
        let substitute = self
            .client
            .front
            .forwarding
            .policy()
            .relays_from(Class::Watch)
            .filter(|_| is_present || !is_permitted)?;
        let (Client { front, origin, .. }, caller) = (self.client.clone(), caller.clone());
        let WatchCreateRequest { key, range_end, .. } = create.clone();
        let range =
            RangeRequest { key, range_end, count_only: true, serializable: true, ..Default::default() };
        Some(Box::pin(async move {
            let step = Step {
                front: &front,
                origin: &origin,
                caller: &caller,
                path: RANGE,
                request: range.encode_to_vec().into(),
            };
            let read = step.at::<RangeResponse>(substitute, front.limits.max_message_bytes());
            if let Ok(Some(Ok(found))) = timeout(front.limits.election_timeout, read).await {
                front.raise_floor(found.decode()?.header.unwrap_or_default().revision);
            } else if !is_permitted {
                front.permit(Need::Content, &caller).await?;
                front.permit_watch(&caller, &range.key, &range.range_end)?;
            }
            Ok(is_present.then(|| front.shown_header().revision))
        }))
    }
}

impl Client {
    fn idle(&self) -> State {
        let front = self.front.clone();
        State::Idle(Box::pin(async move { front.forwarding.find(|it| it.relays_from(Class::Watch)).await }))
    }

    fn open(self, substitute: u64, capacity: usize) -> State {
        let ((requests, queued), (received, responses)) = (mpsc::channel(capacity), mpsc::channel(1));
        let _task = JoinSet::from_iter([async move {
            let attempt = async {
                self.receive(substitute, queued, &received).await;
                sleep(self.front.limits.election_timeout / 2).await;
            };
            tokio::select! {
                () = attempt => {}
                () = self.front.forwarding.replaced(substitute) => {}
            }
        }]);
        State::Open(Box::new(Remote {
            watchers: Continuations::default(),
            requests,
            responses,
            held: None,
            _task,
        }))
    }

    /// Sends the requests to `substitute`, and passes its responses on until the first failure.
    async fn receive(
        &self,
        substitute: u64,
        requests: mpsc::Receiver<RequestUnion>,
        responses: &mpsc::Sender<WatchResponse>,
    ) -> Option<Infallible> {
        let Client { front, origin, user } = self;
        let frames = ReceiverStream::new(requests)
            .map_while(|it| framed(&WatchRequest { request_union: Some(it) }.encode_to_vec()));
        let turn = front.forwarding.openings.0.acquire().await;
        let opening =
            streaming::<WatchResponse>(front, origin, user, substitute, "/etcdserverpb.Watch/Watch", frames);
        let (mut messages, _tunnel) = timeout(front.limits.request_timeout, opening).await.ok()??;
        drop(turn);
        let mut has_warned = false;
        loop {
            let Raw { message: response, bytes } = messages.next().await?.ok()?;
            front.metrics.server.forwarded_event_bytes.inc_by(bytes.len() as u64);
            front.raise_floor(response.header.unwrap_or_default().revision);
            let (remote, reason) = (origin.address(), &response.cancel_reason);
            if !reason.is_empty() && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    remote,
                    reason,
                    "another member has refused a watcher, which waits for the recovery"
                );
            }
            responses.send(response).await.ok()?;
        }
    }
}
