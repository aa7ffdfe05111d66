//! Renews the leases of a keep-alive stream at the substitute of a member that cannot.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryFutureExt as _};
use prost::Message as _;
use stanchion_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use stanchion_member::Caller;
use stanchion_member::refusal::RpcError;
use stanchion_sync::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::table::{Class, Policy};
use super::tokens::lasting_caller;
use super::tunnel::{framed, streaming};
use crate::Front;
use crate::calls::admission::Call;
use crate::connection::origin::Origin;

/// Maximum number of concurrent renewals of one stream. It bounds the stream's memory, and allows 20,000 renewals per
/// second at a round trip of 200 ms to the leader.
pub(crate) const RENEWALS_MAX: usize = 4096;
/// Maximum number of renewals in one HTTP/2 frame.
const FRAME_RENEWALS: usize = 128;

/// The relay of one client stream. Its renewals share a stream at the substitute, because single calls need far more CPU time.
#[derive(Default)]
pub(crate) struct RenewalRelay {
    remote: Mutex<Option<Remote>>,
}

/// The sending side of the stream at a substitute. Its responses have the order of its requests.
struct Remote {
    substitute: u64,
    user: Caller,
    ids: mpsc::Sender<i64>,
    replies: mpsc::Sender<oneshot::Sender<i64>>,
}

impl RenewalRelay {
    /// Renews a lease here, and also at the substitute while this member is blocked or not ready. Returns its TTL.
    pub(crate) async fn renew(
        self: Arc<Self>,
        front: Arc<Front>,
        call: Call,
        id: i64,
    ) -> Result<i64, RpcError> {
        let (forwarding, election) = (&front.forwarding, front.limits.election_timeout);
        let applies = forwarding.applies_to(&call.requester.origin);
        let substitute = |policy: Policy| policy.relays_from(Class::Renewal).filter(|_| applies);
        let while_unable =
            |policy: Policy| substitute(policy).filter(|_| policy.is_blocked || policy.is_unready);
        let here = async {
            // Otherwise the renewals would fill the queue of an applier that hangs.
            if while_unable(forwarding.policy()).is_some() {
                sleep(election / 3).await;
            }
            forwarding.until(|policy| !policy.suspends_renewals()).await;
            let member = front.backend.member()?;
            let renew = || member.lease_renew(call.caller.clone(), id);
            let own = renew().await;
            // A refusal may come from outdated users or tokens.
            if let Some(substitute) = substitute(forwarding.policy()).filter(|_| own.is_err())
                && let Ok(ttl) = self.send(&front, &call, substitute, id).await
            {
                return Ok(ttl);
            }
            // A stream that has begun with a substitute has not waited for its login.
            match own.is_err().then(|| front.backend.await_token(&call.caller)).flatten() {
                Some(login) => login.and_then(|()| renew()).await,
                None => own,
            }
        };
        let there = async {
            loop {
                match self.send(&front, &call, forwarding.find(while_unable).await, id).await {
                    Ok(ttl) => return Ok(ttl),
                    Err(_) => sleep(election / 2).await,
                }
            }
        };
        tokio::select! {
            biased;
            renewed = here => renewed,
            renewed = there, if applies => renewed,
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
    loop {
        let reply = tokio::select! {
            biased;
            // An exhausted budget of the task must not hide a reply that waits for the next response.
            reply = tokio::task::unconstrained(replies.recv()) => reply?,
            _ = responses.next() => return None,
            () = front.forwarding.replaced(substitute) => return None,
        };
        let response = timeout(silence, responses.next()).await.ok()??.ok()?;
        let _ = reply.send(response.message.ttl);
    }
}
