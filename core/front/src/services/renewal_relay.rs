//! Renews the leases of a keep-alive stream at the substitute of a blocked member.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use prost::Message as _;
use stanchion_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use stanchion_member::Caller;
use stanchion_member::refusal::{INVALID_TOKEN, RpcError, STOPPED};
use stanchion_sync::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::Front;
use crate::calls::admission::Call;
use crate::calls::tokens::lasting_caller;
use crate::calls::tunnel::{framed, streaming};
use crate::connection::origin::Origin;

/// Maximum number of concurrent renewals of one stream. It bounds the stream's memory, and allows 20,000 renewals per
/// second at a round trip of 200 ms to the leader.
pub(super) const RENEWALS_MAX: usize = 4096;
/// Maximum number of renewals in one HTTP/2 frame.
const FRAME_RENEWALS: usize = 128;

/// The relay of one client stream. Its renewals share a stream at the substitute, because single calls need far more CPU time.
pub(super) struct RenewalRelay {
    remote: Mutex<Option<Remote>>,
    /// The substitute at the start of the stream. It may have a login that this member lacks.
    first_substitute: Option<u64>,
}

/// The sending side of the stream at a substitute. Its responses have the order of its requests.
struct Remote {
    substitute: u64,
    user: Caller,
    ids: mpsc::Sender<i64>,
    replies: mpsc::Sender<oneshot::Sender<i64>>,
}

impl RenewalRelay {
    pub(super) fn new(front: &Front) -> RenewalRelay {
        let first_substitute = front.diverted.policy().substitute_while_sick();
        RenewalRelay { remote: Mutex::default(), first_substitute }
    }

    /// Takes this member's `own` result of a renewal. A substitute overrules a refusal that may come from outdated users or tokens.
    pub(super) async fn review(
        &self,
        front: &Arc<Front>,
        call: &Call,
        id: i64,
        own: Result<i64, RpcError>,
    ) -> Result<i64, RpcError> {
        if call.can_move() {
            return own;
        }
        let Err(refusal) = &own else {
            self.remote.lock().take_if(|it| matches!(it.user, Caller::Token(_)));
            return own;
        };
        let deadline = Instant::now() + front.limits.request_timeout;
        loop {
            // A snapshot has no simple tokens, so the member can lack one after its recovery, too.
            let last = self.remote.lock().as_ref().map(|it| it.substitute).or(self.first_substitute);
            let former = last.filter(|_| *refusal == INVALID_TOKEN);
            let Some(substitute) = front.diverted.policy().substitute_while_sick().or(former) else {
                return own;
            };
            if let Ok(ttl) = self.send(front, call, substitute, id).await {
                return Ok(ttl);
            }
            let lacks_login = *refusal == INVALID_TOKEN && front.backend.await_token(&call.caller).is_some();
            if !lacks_login || Instant::now() >= deadline {
                return own;
            }
            sleep(front.limits.election_timeout / 2).await;
        }
    }

    /// Renews a lease as soon as this member is blocked. It fails only for a client that can move.
    pub(super) async fn renew(&self, front: &Arc<Front>, call: &Call, id: i64) -> Result<i64, RpcError> {
        let (began, election) = (Instant::now(), front.limits.election_timeout);
        loop {
            if let Some(substitute) = front.diverted.until_blocked().await
                && let Ok(ttl) = self.send(front, call, substitute, id).await
            {
                return Ok(ttl);
            }
            if call.can_move() && began.elapsed() >= election {
                return Err(STOPPED);
            }
            sleep(election / 2).await;
        }
    }

    fn send(&self, front: &Arc<Front>, call: &Call, substitute: u64, id: i64) -> oneshot::Receiver<i64> {
        let (user, (reply, ttl)) = (lasting_caller(front, &call.caller), oneshot::channel());
        let mut remote = self.remote.lock();
        remote.take_if(|it| it.substitute != substitute || it.user != user || it.replies.is_closed());
        let remote = remote.get_or_insert_with(|| {
            let ((ids, queued), (replies, awaited)) =
                (mpsc::channel(RENEWALS_MAX), mpsc::channel(RENEWALS_MAX));
            let origin = call.requester.origin.clone();
            tokio::spawn(exchange(front.clone(), origin, user.clone(), substitute, queued, awaited));
            Remote { substitute, user, ids, replies }
        });
        if let (Ok(replies), Ok(ids)) = (remote.replies.try_reserve(), remote.ids.try_reserve()) {
            replies.send(reply);
            ids.send(id);
        }
        ttl
    }
}

/// Sends the renewals to `substitute`, and passes their TTLs on until a failure, or until this member can do without it.
async fn exchange(
    front: Arc<Front>,
    origin: Origin,
    user: Caller,
    substitute: u64,
    ids: mpsc::Receiver<i64>,
    mut replies: mpsc::Receiver<oneshot::Sender<i64>>,
) -> Option<Infallible> {
    let requests = ReceiverStream::new(ids).ready_chunks(FRAME_RENEWALS).map(|ids| {
        let messages = ids.into_iter().filter_map(|id| framed(&LeaseKeepAliveRequest { id }.encode_to_vec()));
        messages.flatten().collect::<Bytes>()
    });
    let (path, silence) = ("/etcdserverpb.Lease/LeaseKeepAlive", 2 * front.limits.election_timeout);
    let opening = streaming::<LeaseKeepAliveResponse>(&front, &origin, &user, substitute, path, requests);
    let (mut responses, _tunnel) = timeout(silence, opening).await.ok()??;
    let knows_user = !matches!(user, Caller::Token(_));
    loop {
        let reply = tokio::select! {
            biased;
            // An exhausted budget of the task must not hide a reply that waits for the next response.
            reply = tokio::task::unconstrained(replies.recv()) => reply?,
            _ = responses.next() => return None,
            () = front.diverted.until(|now| now != Some(substitute)), if knows_user => return None,
        };
        let response = timeout(silence, responses.next()).await.ok()??.ok()?;
        let _ = reply.send(response.message.ttl);
    }
}
