//! The [`Diversion`] of a sick member, in the form that each call can read without a lock.

use std::any::Any;
use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stanchion_api::etcdserverpb::{AlarmType, RangeRequest};
use stanchion_member::Caller;
use stanchion_member::condition::{Damage, Diversion};
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError};
use stanchion_observe::audit::Effect;
use tokio::sync::Notify;

use crate::Front;
use crate::calls::route::Route;

/// The key that `etcdctl endpoint health` reads.
const PROBED_KEY: &[u8] = b"health";

#[derive(Debug, Default)]
pub(crate) struct Diverted {
    /// 0 = none.
    substitute: AtomicU64,
    is_blocked: AtomicBool,
    /// The member fails its probes.
    is_unready: AtomicBool,
    /// The member has `--avoid-sick-members`. Otherwise calls need not wait for `blocking`, which takes a lock.
    is_enabled: AtomicBool,
    /// The member refuses all keys for its damage, and no alarm stops the others.
    is_untrusted: AtomicBool,
    /// The member applies no entries.
    is_stalled: AtomicBool,
    blocking: Notify,
    changed: Notify,
}

impl Diverted {
    /// The member that executes the calls of this method now.
    pub(crate) fn substitute(&self, route: Route) -> Option<u64> {
        // A repeated call for a lock must not overtake the deletion of its key, which may still wait here.
        Some(self.substitute.load(Ordering::Relaxed))
            .filter(|id| *id != 0 && route.concerns_cluster() && !route.queues())
    }

    /// Whether the member executes a call itself although it has a substitute. It does so while it makes progress, if the
    /// client could lose its lease, or `is_at_risk` in another way.
    pub(crate) fn keeps(&self, route: Route, is_at_risk: bool) -> bool {
        !self.is_blocked.load(Ordering::Relaxed)
            && (is_at_risk || route.renews_leases() || route.path.ends_with("/Authenticate"))
    }

    /// Whether a member with a substitute could still answer each call itself.
    pub(crate) fn is_only_slow(&self) -> bool {
        !self.is_unready.load(Ordering::Relaxed) && !self.is_blocked.load(Ordering::Relaxed)
    }

    /// Resolves when the member has no substitute.
    pub(crate) async fn end(&self) {
        loop {
            let changed = self.changed.notified();
            if self.substitute.load(Ordering::Relaxed) == 0 {
                return;
            }
            changed.await;
        }
    }

    fn set_substitute(&self, substitute: Option<u64>) {
        self.substitute.store(substitute.unwrap_or(0), Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Whether calls of this method may be probes that [must fail](Self::admit).
    pub(crate) fn fails_probes(&self, route: Route) -> bool {
        self.is_unready.load(Ordering::Relaxed) && route.path.ends_with("/Range")
    }

    /// Refuses a call that would wait without end, and a probe of a member that is not ready. etcd's client repeats the call,
    /// also if it is a write.
    pub(crate) fn admit(&self, route: Route, request: &dyn Any) -> Result<(), RpcError> {
        if self.fails_probes(route) && request.downcast_ref().is_some_and(is_probe) {
            return Err(NOT_SERVING_YET);
        }
        let needs_no_progress = || {
            route.renews_leases()
                || route.path.ends_with("/MemberList")
                || request.downcast_ref().is_some_and(|range: &RangeRequest| range.serializable)
        };
        match self.is_blocked.load(Ordering::Relaxed) && route.concerns_cluster() && !needs_no_progress() {
            true => Err(NOT_SERVING_YET),
            false => Ok(()),
        }
    }

    /// Whether the member would refuse this write for its damage. The Go client repeats only reads after that refusal.
    pub(crate) fn refuses_write(&self, route: Route) -> bool {
        const WRITES: [&str; 7] =
            ["/Put", "/Txn", "/DeleteRange", "/LeaseGrant", "/LeaseRevoke", "/Lock", "/Unlock"];
        let needs_entry = || {
            route.concerns_cluster() && route.effect != Effect::Nothing
                || route.path.ends_with("/Authenticate")
        };
        self.is_untrusted.load(Ordering::Relaxed) && WRITES.iter().any(|name| route.path.ends_with(name))
            || self.is_stalled.load(Ordering::Relaxed) && needs_entry()
    }

    /// Whether the member refuses a login, or the watch that follows one, for its damage.
    pub(crate) fn refuses_opening(&self, route: Route, caller: &Caller) -> bool {
        self.is_untrusted.load(Ordering::Relaxed)
            && match route.path {
                "/etcdserverpb.Auth/Authenticate" => self.is_stalled.load(Ordering::Relaxed),
                "/etcdserverpb.Watch/Watch" => matches!(caller, Caller::Token(_)),
                _ => false,
            }
    }

    /// Resolves when a unary call of this method must stop waiting.
    pub(crate) async fn interruption(&self, route: Route) {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return pending().await;
        }
        self.blocking.notified().await;
        // A waiter that leaves deletes its key. Here, that could happen after its client has got the lock elsewhere.
        if !route.concerns_cluster() || route.queues() {
            pending().await
        }
    }
}

/// Whether the request asks for the health of the member that gets it.
pub(crate) fn is_probe(range: &RangeRequest) -> bool {
    range.key == PROBED_KEY && range.range_end.is_empty() && !range.serializable
}

/// A simple token has two parts, and a JSON Web Token has three.
pub(crate) fn has_simple_token(caller: &Caller) -> bool {
    matches!(caller, Caller::Token(token) if token.split('.').count() == 2)
}

impl Front {
    /// Applies each change of the member's diversion.
    pub(crate) async fn follow_diversion(&self) -> Infallible {
        let Some(mut conditions) = self.backend.conditions() else { return pending().await };
        self.diverted.is_enabled.store(true, Ordering::Relaxed);
        loop {
            let condition = conditions.borrow_and_update().clone();
            let Diversion { substitute, is_blocked } = condition.diversion.unwrap_or_default();
            self.diverted.is_unready.store(condition.unready_for().is_some(), Ordering::Relaxed);
            let is_untrusted = condition.damage.is_some_and(Damage::affects_all_keys)
                && !condition.has_alarm(AlarmType::Corrupt);
            self.diverted.is_untrusted.store(is_untrusted, Ordering::Relaxed);
            self.diverted.is_stalled.store(condition.damage == Some(Damage::Stalled), Ordering::Relaxed);
            self.diverted.set_substitute(substitute);
            if !self.diverted.is_blocked.swap(is_blocked, Ordering::Relaxed) && is_blocked {
                self.diverted.blocking.notify_waiters();
                self.stream_ends.send_modify(|ends| ends.interruptions += 1);
            }
            if conditions.changed().await.is_err() {
                return pending().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::calls::permissions::Need;
    use crate::calls::route::ServedBy;

    fn route_of(path: &'static str) -> Route {
        Route {
            path,
            served_by: ServedBy::Voter,
            need: Need::Nothing,
            effect: Effect::Nothing,
            is_endless: false,
        }
    }

    #[test]
    fn calls_that_wait_for_a_lock_have_no_substitute() {
        let diverted = Diverted::default();
        diverted.set_substitute(Some(1));
        let paths = ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign", "/v3lockpb.Lock/Unlock"];
        assert_eq!(paths.map(|path| diverted.substitute(route_of(path))), [None, None, Some(1)]);
    }

    #[test]
    fn simple_tokens_and_renewals_stay_until_the_member_is_blocked() {
        for (path, caller, stays) in [
            ("/etcdserverpb.KV/Put", Caller::Anonymous, false),
            ("/etcdserverpb.KV/Put", Caller::from_token("head.claims.signature"), false),
            ("/etcdserverpb.KV/Put", Caller::from_token("letters.7"), true),
            ("/etcdserverpb.Auth/Authenticate", Caller::Anonymous, true),
            ("/etcdserverpb.Lease/LeaseKeepAlive", Caller::Anonymous, true),
        ] {
            let route = route_of(path);
            let diverted = Diverted::default();
            assert_eq!(diverted.keeps(route, has_simple_token(&caller)), stays, "{path}");
            diverted.is_blocked.store(true, Ordering::Relaxed);
            assert!(!diverted.keeps(route, has_simple_token(&caller)), "{path}");
        }
    }

    #[test]
    fn an_unready_member_refuses_only_the_probe() {
        let (diverted, route) = (Diverted::default(), route_of("/etcdserverpb.KV/Range"));
        let admits = |key: &'static str| {
            diverted.admit(route, &RangeRequest { key: key.into(), ..Default::default() }).is_ok()
        };
        assert!(admits("health"));
        diverted.is_unready.store(true, Ordering::Relaxed);
        assert_eq!(["health", "healthy"].map(admits), [false, true]);
    }

    #[test]
    fn only_the_writes_of_an_untrusted_member_are_turned_away() {
        let diverted = Diverted::default();
        let paths = ["/etcdserverpb.KV/Txn", "/etcdserverpb.KV/Range", "/etcdserverpb.Maintenance/Snapshot"];
        let refused = || paths.map(|path| diverted.refuses_write(route_of(path)));
        assert_eq!(refused(), [false; 3]);
        diverted.is_untrusted.store(true, Ordering::Relaxed);
        assert_eq!(refused(), [true, false, false]);

        let refuses_login = || diverted.refuses_write(route_of("/etcdserverpb.Auth/Authenticate"));
        assert!(!refuses_login());
        diverted.is_stalled.store(true, Ordering::Relaxed);
        assert!(refuses_login());
        assert!(
            diverted.refuses_write(Route { effect: Effect::Data, ..route_of("/etcdserverpb.KV/Compact") })
        );
        assert_eq!(refused(), [true, false, false]);
    }

    #[test]
    fn only_a_refused_login_or_its_watch_needs_a_new_connection() {
        let (diverted, token) = (Diverted::default(), Caller::from_token("letters.7"));
        let calls = [
            ("/etcdserverpb.Auth/Authenticate", &Caller::Anonymous),
            ("/etcdserverpb.Watch/Watch", &token),
            ("/etcdserverpb.Watch/Watch", &Caller::Anonymous),
            ("/etcdserverpb.KV/Put", &token),
        ];
        let refused = || calls.map(|(path, caller)| diverted.refuses_opening(route_of(path), caller));
        assert_eq!(refused(), [false; 4]);
        diverted.is_untrusted.store(true, Ordering::Relaxed);
        assert_eq!(refused(), [false, true, false, false]);
        diverted.is_stalled.store(true, Ordering::Relaxed);
        assert_eq!(refused(), [true, true, false, false]);
    }

    #[test]
    fn a_diversion_ends_with_its_last_substitute() {
        let diverted = Diverted::default();
        let mut end = pin!(diverted.end());
        for substitute in [Some(1), Some(2), None] {
            diverted.set_substitute(substitute);
            assert_eq!(end.as_mut().now_or_never().is_some(), substitute.is_none());
        }
    }
}
