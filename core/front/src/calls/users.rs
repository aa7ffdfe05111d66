//! Passes simple tokens from a substitute to a sick member. That applies their logins late, or never if it catches up by snapshot.
//!
//! A member adopts a token only if both have the same auth revision, and thus the same users and permissions.

use std::future::pending;
use std::sync::Arc;

use http::HeaderMap;
use stanchion_member::Caller;
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};
use tonic::body::Body;

use crate::Front;
use crate::calls::admission::token_caller;
use crate::calls::diversion::Policy;
use crate::calls::route::Route;
use crate::calls::tokens::{TOKEN_USER, attest_user, attestation};
use crate::calls::tunnel::send;
use crate::connection::origin::Origin;

/// The path of a call without messages, which only tunnels serve. Its response has the header of [`attest`].
pub(crate) const IDENTIFY: &str = "/stanchion.Tunnel/Identify";

/// The auth revision, or 0 while authentication is disabled.
fn auth_revision(front: &Front) -> u64 {
    front.backend.identify(&Caller::Server).ok().flatten().map_or(0, |it| it.revision)
}

/// Adds the auth revision and the user of `caller` to a response for another member. The name is empty for an invalid token.
pub(crate) fn attest(front: &Front, caller: &Caller, response: &mut HeaderMap) {
    // The revision comes first, so that it cannot belong to a change that has ended the token.
    attest_user(response, auth_revision(front), &front.backend.user(caller).unwrap_or_default());
}

/// Removes the header of [`attest`], and adopts the simple token of `caller`. Returns whether the auth revisions are equal.
pub(crate) fn adopt(front: &Front, caller: &Caller, response: &mut HeaderMap) -> bool {
    let Some((revision, user)) = attestation(response) else { return false };
    // A stalled member refuses an unknown token at once, but would wait for the login of a known one.
    if let Caller::Token(token) = caller
        && caller.has_simple_token()
        && !user.is_empty()
        && !front.diverted.policy().refuses_keys()
    {
        front.backend.adopt_token(token, &user, revision);
    }
    response.remove(TOKEN_USER);
    revision == auth_revision(front)
}

/// The caller of a forwarded call, if the forwarding member does not know its simple token.
pub(crate) fn unattested(origin: &Origin, request: &HeaderMap) -> Option<Caller> {
    let lacks_user = origin.is_tunnel() && !request.contains_key(TOKEN_USER);
    lacks_user.then(|| token_caller(request)).filter(Caller::has_simple_token)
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
    let (mut response, _tunnel) = timeout(front.limits.request_timeout, response).await.ok()??;
    Some(adopt(front, caller, response.headers_mut()))
}

/// Whether this member may have missed the login of a client's simple token.
pub(crate) fn may_lack_login(front: &Front, origin: &Origin, caller: &Caller) -> bool {
    front.diverted.missed_logins.source(caller, front.limits.simple_token_ttl).is_some()
        && !origin.is_tunnel()
        && front.backend.user(caller).is_none()
}

/// Asks the last substitute for a simple token. The lookup outlasts a short deadline, so the next call gets its result.
pub(crate) async fn look_up(front: &Arc<Front>, origin: &Origin, caller: &Caller) -> Result<(), JoinError> {
    let lookup = front.diverted.missed_logins.begin_lookup(caller, front.limits.simple_token_ttl);
    let Some((substitute, permit)) = lookup.await else { return Ok(()) };
    let (front, origin, caller) = (front.clone(), origin.clone(), caller.clone());
    tokio::spawn(async move {
        if compare(&front, &origin, &caller, substitute).await.is_none() {
            front.diverted.missed_logins.give_up();
        }
        drop(permit);
    })
    .await
}

/// Resolves when the member is sick, and can relay a stream although it has not applied its login.
pub(crate) async fn await_adoption(front: &Arc<Front>, route: Route, origin: &Origin, caller: &Caller) {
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
}
