//! Keeps the simple tokens of streams and forwarded calls valid. A token expires at each member that does not see it in use.

use std::borrow::Cow;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use stanchion_member::Caller;
use tokio::task::JoinSet;

use super::table::Class;
use crate::Front;
use crate::calls::admission::CallInfo;
use crate::calls::route::Route;
use crate::connection::origin::Origin;

/// The auth revision at which the sending member has accepted the token, a space, and the percent-encoded user.
/// Without a token, it names the user of the member's own read, and the revision is 0.
pub(super) const TOKEN_USER: HeaderName = HeaderName::from_static("stanchion-token-user");

/// Names the user of a valid simple token to the other member. The lookup extends the token's life here, where its client returns.
pub(super) fn attest_token(front: &Front, caller: &Caller, headers: &mut HeaderMap) {
    headers.remove(TOKEN_USER);
    // Unlike `user`, `identify` would log a token that only the substitute knows.
    if caller.has_simple_token()
        && front.backend.user(caller).is_some()
        && let Ok(Some(identity)) = front.backend.identify(caller)
    {
        attest_user(headers, identity.revision, &identity.username);
    }
}

/// Replaces a valid token with the name of its user, which a substitute still accepts after the token has expired.
pub(crate) fn lasting_caller(front: &Front, caller: &Caller) -> Caller {
    front
        .backend
        .user(caller)
        .filter(|name| !name.is_empty())
        .map_or_else(|| caller.clone(), Caller::CommonName)
}

pub(crate) fn attest_user(headers: &mut HeaderMap, revision: u64, user: &str) {
    let value = format!("{revision} {}", utf8_percent_encode(user, NON_ALPHANUMERIC));
    headers.insert(TOKEN_USER, HeaderValue::try_from(value).expect("the text is printable ASCII"));
}

/// Reads [`attest_user`]. Only the header of a tunnel counts, because a client could name any user.
pub(crate) fn attested_user<'a>(origin: &Origin, headers: &'a HeaderMap) -> Option<(u64, Cow<'a, str>)> {
    origin.is_tunnel().then(|| attestation(headers))?
}

/// Reads [`attest_user`] from headers that another member has written.
fn attestation(headers: &HeaderMap) -> Option<(u64, Cow<'_, str>)> {
    let (revision, user) = headers.get(TOKEN_USER)?.to_str().ok()?.split_once(' ')?;
    Some((revision.parse().ok()?, percent_decode_str(user).decode_utf8().ok()?))
}

/// Accepts a token after [`attest_token`], if both members have the same auth revision, and thus the same users.
pub(super) fn adopt_token(front: &Front, caller: &Caller, headers: &HeaderMap) {
    // A stalled member refuses an unknown token at once, but would wait for the login of a known one.
    if let (Caller::Token(token), Some((revision, user))) = (caller, attestation(headers))
        && !user.is_empty()
        && !front.forwarding.policy().refuses_keys()
    {
        front.backend.adopt_token(token, &user, revision);
    }
}

/// Extends the life of the simple token of a stream, until the result is dropped. Each new watcher needs that token, and
/// the other calls of a tunnel's client may use it only at other members.
pub(crate) fn keep_token(front: &Arc<Front>, route: Route, call: &CallInfo<'_>) -> Option<JoinSet<()>> {
    let is_needed = call.requester.origin.is_tunnel() || Class::of(route) == Class::Watch;
    (call.caller.has_simple_token() && is_needed).then(|| {
        let (front, caller) = (front.clone(), call.caller.clone());
        JoinSet::from_iter([async move {
            loop {
                drop(front.backend.user(&caller));
                tokio::time::sleep(front.limits.simple_token_ttl / 2).await;
            }
        }])
    })
}
