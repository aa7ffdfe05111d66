//! Compares the users of a sick member with those of its substitute. With equal users, the member can admit a new stream itself.

use std::future::pending;
use std::sync::Arc;

use http::HeaderMap;
use stanchion_member::Caller;
use stanchion_member::refusal::RpcError;
use tokio::time::{sleep, timeout};
use tonic::body::Body;

use crate::Front;
use crate::calls::diversion::Policy;
use crate::calls::permissions::Need;
use crate::calls::route::Route;
use crate::calls::tokens::{attest_user, attestation};
use crate::calls::tunnel::send;
use crate::connection::origin::Origin;

/// The path of a call without messages, which only tunnels serve. The headers of its response are [`identify`]'s.
pub(crate) const IDENTIFY: &str = "/stanchion.Tunnel/Identify";

/// The auth revision, or 0 while authentication is disabled.
fn auth_revision(front: &Front) -> u64 {
    front.backend.identify(&Caller::Server).ok().flatten().map_or(0, |it| it.revision)
}

/// Attests the auth revision, and the user of `caller`. The name is empty for an invalid token.
pub(crate) async fn identify(front: &Front, caller: &Caller, headers: &mut HeaderMap) {
    if front.permit(Need::Content, caller).await.is_ok() {
        // The revision comes first, so that it cannot belong to a change that has ended the token.
        attest_user(headers, auth_revision(front), &front.backend.user(caller).unwrap_or_default());
    }
}

/// Whether `substitute` has this member's users and permissions. If so, the member adopts the simple token of `caller`.
/// Returns `None` without a response.
pub(crate) async fn compare(
    front: &Arc<Front>,
    origin: &Origin,
    caller: &Caller,
    substitute: u64,
) -> Option<bool> {
    let response = send(front, origin, caller, substitute, IDENTIFY, Body::empty());
    let (response, _tunnel) = timeout(front.limits.request_timeout, response).await.ok()??;
    let Some((revision, user)) = attestation(response.headers()) else { return Some(false) };
    if let Caller::Token(token) = caller
        && caller.has_simple_token()
        && !user.is_empty()
    {
        front.backend.adopt_token(token, &user, revision);
    }
    Some(revision == auth_revision(front))
}

/// Waits for the simple token of a stream that stays at this member. A sick member takes it from its substitute.
pub(crate) async fn await_token(
    front: &Arc<Front>,
    route: Route,
    origin: &Origin,
    caller: &Caller,
) -> Result<(), RpcError> {
    let Some(applied) = front.backend.await_token(caller) else { return Ok(()) };
    let adopted = async {
        loop {
            let substitute = front.diverted.find(Policy::substitute_while_sick).await;
            if front.backend.user(caller).is_some() {
                return;
            }
            match compare(front, origin, caller, substitute).await {
                // Only the relay of renewals can leave the permissions to the substitute.
                Some(false) if route.watches_keys() => pending().await,
                Some(_) => return,
                None => sleep(front.limits.election_timeout / 2).await,
            }
        }
    };
    tokio::select! {
        biased;
        applied = applied => applied,
        () = adopted => Ok(()),
    }
}
