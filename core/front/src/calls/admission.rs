//! Admission of calls: checks that do not need the request, and the caller's credentials.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderName};
use tokio::time::{MissedTickBehavior, interval};

use stanchion_api::version::Version;

use crate::Front;
use crate::calls::forward::table::Class;
use crate::calls::forward::tokens::attested_user;
use crate::calls::forward::tunnel::is_of_member;
use crate::calls::route::{Route, ServedBy};
use crate::connection::accept::{ClientInfo, CommonName};
use crate::connection::origin::Origin;
use crate::flows::{Permit, Requester};
use stanchion_member::refusal::{INVALID_CLIENT_API_VERSION, LEARNER, NO_LEADER, RpcError};
use stanchion_member::{Caller, ForwardedCall, SeenRevision};
use stanchion_observe::metrics::Metrics;

// Constants, because every call looks these headers up.
const CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
pub(crate) const TOKEN: HeaderName = HeaderName::from_static("token");

/// Number of consecutive checks without a leader after which a stream ends.
const LEADERLESS_CHECKS: u32 = 3;

/// A call that requests admission.
#[derive(Debug)]
pub(crate) struct CallInfo<'a> {
    pub(crate) metadata: &'a HeaderMap,
    pub(crate) caller: Caller,
    pub(crate) requester: Requester,
    pub(crate) seen: Option<&'a SeenRevision>,
    /// Memory of a large request.
    pub(crate) memory: Option<Box<Permit>>,
}

impl CallInfo<'_> {
    pub(super) fn needs_leader(&self) -> bool {
        self.metadata.get(HAS_LEADER).is_some_and(|value| value == "true")
    }

    /// Prepares the call for another server, which decides on its admission.
    pub(crate) fn forwarded(&self, path: &'static str, request: &Bytes) -> ForwardedCall {
        ForwardedCall {
            path,
            caller: self.caller.clone(),
            needs_leader: self.needs_leader(),
            request: request.clone(),
            seen: self.seen.cloned(),
        }
    }
}

/// An admitted call.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) needs_leader: bool,
    /// Whether the member was a learner at the admission.
    pub(crate) is_at_learner: bool,
    /// Whether another member makes the call for its relay.
    pub(crate) is_of_member: bool,
    pub(crate) requester: Requester,
    pub(crate) seen: Option<SeenRevision>,
}

/// Counts a call. Only valid versions become labels, so that clients cannot create arbitrary ones.
fn count(metrics: &Metrics, kind: &str, version: &str) {
    let is_valid = version.len() <= 8 && (version.is_empty() || Version::parse(version).is_some());
    metrics
        .server
        .client_requests
        .with_label_values(&[kind, if is_valid { version } else { "unknown" }])
        .inc();
}

/// Returns the caller identified by the token in the metadata. The certificate is ignored, because requests
/// to the JSON gateway may share a proxy's connection.
pub(crate) fn token_caller(metadata: &HeaderMap) -> Caller {
    match metadata.get(TOKEN).or_else(|| metadata.get(AUTHORIZATION)) {
        // A token that is not UTF-8 remains invalid.
        Some(token) => Caller::from_token(&String::from_utf8_lossy(token.as_bytes())),
        None => Caller::Anonymous,
    }
}

/// Returns the caller. A token takes precedence over a certificate, even if it is invalid.
fn caller(metadata: &HeaderMap, certified: Option<&CommonName>) -> Caller {
    match (token_caller(metadata), certified) {
        (Caller::Anonymous, Some(CommonName(name))) => Caller::CommonName(name.clone()),
        (caller, _) => caller,
    }
}

impl Front {
    /// Prepares a gRPC call for admission. The caller is identified by its token, or else by its client
    /// certificate.
    pub(crate) fn call_info<'a>(&self, metadata: &'a HeaderMap, client: &'a ClientInfo) -> CallInfo<'a> {
        let attested = attested_user(&client.origin, metadata).map(|(_, user)| CommonName(user.into()));
        let certified = client.common_name.as_ref().filter(|_| self.limits.client_cert_auth);
        let caller = caller(metadata, attested.as_ref().or(certified));
        self.call_of(metadata, caller, client.origin.clone(), client.seen.as_ref())
    }

    /// Prepares a call of any entrance for admission. Its flow has no prefix until the request is known.
    pub(crate) fn call_of<'a>(
        &self,
        metadata: &'a HeaderMap,
        caller: Caller,
        origin: Origin,
        seen: Option<&'a SeenRevision>,
    ) -> CallInfo<'a> {
        CallInfo { metadata, requester: self.requester(origin, &caller, b""), caller, seen, memory: None }
    }

    /// Returns the user of the client's certificate, or [`Caller::Anonymous`] if certificates do not identify callers.
    pub(crate) fn certified_caller(&self, extensions: &Extensions) -> Caller {
        caller(&HeaderMap::new(), extensions.get().filter(|_| self.limits.client_cert_auth))
    }

    /// Admits a call or returns an error. Checks in this order: learner, client version, leader, condition, permission.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        call_info: CallInfo<'_>,
        route: Route,
        kind: &'static str,
        request: &(dyn Any + Sync),
    ) -> Result<Call, RpcError> {
        let needs_leader = call_info.needs_leader();
        let CallInfo { metadata, caller, requester, seen, .. } = call_info;
        let standing = self.backend.standing();
        if standing.is_learner && route.served_by == ServedBy::Voter {
            return Err(LEARNER);
        }
        let version = match metadata.get(CLIENT_API_VERSION) {
            None => "unknown",
            Some(version) => {
                std::str::from_utf8(version.as_bytes()).map_err(|_| INVALID_CLIENT_API_VERSION)?
            }
        };
        count(&self.metrics, kind, version);
        if needs_leader
            && standing.leader == 0
            && self.forwarding.policy().relays_from(Class::of(route)).is_none()
        {
            // The members of etcd would still name the former leader, because they begin their election later.
            Box::pin(self.unless_relayed(route, self.backend.await_election().ok_or(NO_LEADER)?)).await?;
        }
        self.await_ability(route, request).await?;
        self.permit_call(route, &caller).await?;
        Ok(Call {
            caller,
            needs_leader,
            is_at_learner: standing.is_learner,
            is_of_member: is_of_member(&requester.origin, metadata),
            requester,
            seen: seen.cloned(),
        })
    }

    /// Resolves after three consecutive checks without a leader, one election timeout apart. With a relay, the leader of the
    /// substitute counts too.
    pub(super) async fn leader_lost(&self) {
        let mut checks = interval(self.limits.election_timeout);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        checks.tick().await;
        let mut leaderless = 0;
        while leaderless < LEADERLESS_CHECKS {
            checks.tick().await;
            let is_relayed = self.forwarding.policy().relays_from(Class::Watch).is_some();
            leaderless = if self.backend.standing().leader == 0 && !is_relayed { leaderless + 1 } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn requests_are_counted_by_their_version_if_it_is_valid() {
        let metrics = Metrics::new(false).unwrap();
        let total = |kind: &str, version: &str| {
            metrics.server.client_requests.with_label_values(&[kind, version]).get()
        };
        for minor in 0..10 {
            let version = format!("3.{minor}");
            for kind in ["unary", "stream", "unary"] {
                count(&metrics, kind, &version);
            }
            count(&metrics, "unary", &format!("x{minor}"));
            assert_eq!((total("unary", &version), total("stream", &version)), (2, 1));
        }
        assert_eq!(total("unary", "unknown"), 10);
    }

    #[test]
    fn a_token_takes_precedence_over_the_certificate() {
        let headers = |pairs: &[(HeaderName, &'static str)]| -> HeaderMap {
            pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
        };
        let certified = CommonName("ann".into());
        let token = |text: &str| Caller::Token(text.into());
        for (metadata, expected) in [
            (headers(&[]), Caller::CommonName("ann".into())),
            (headers(&[(TOKEN, "a.1")]), token("a.1")),
            (headers(&[(AUTHORIZATION, "Bearer b.1")]), token("b.1")),
            (headers(&[(AUTHORIZATION, "b.1"), (TOKEN, "Bearer a.1")]), token("a.1")),
            (headers(&[(TOKEN, "")]), token("")),
        ] {
            assert!(caller(&metadata, Some(&certified)) == expected, "{metadata:?}");
        }
        assert_eq!(caller(&headers(&[]), None), Caller::Anonymous);
    }
}
