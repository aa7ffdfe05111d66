//! The rules by which a sick or damaged member forwards, refuses or executes a call.

use std::any::Any;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::HeaderMap;
use stanchion_api::etcdserverpb::{AlarmType, RangeRequest};
use stanchion_member::Caller;
use stanchion_member::condition::{Condition, Damage, Diversion};
use stanchion_member::refusal::{DAMAGED, NOT_SERVING_YET, RpcError, TIMEOUT};
use stanchion_observe::audit::Effect;
use stanchion_sync::Mutex;
use tokio::sync::Notify;

use crate::Front;
use crate::calls::admission::{RETURNS, is_go_stream, stays, token_caller};
use crate::calls::hold::HeldWrites;
use crate::calls::library::Library;
use crate::calls::missed_logins::MissedLogins;
use crate::calls::route::Route;
use crate::connection::origin::Origin;

/// The key that `etcdctl endpoint health` reads.
const PROBED_KEY: &[u8] = b"health";

/// The parts of a [`Condition`] that decide about calls. With the default, the member executes all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    diversion: Diversion,
    is_sick: bool,
    /// The member fails its probes for its sickness.
    is_unready: bool,
    is_frozen: bool,
    /// Only that of the database.
    damage: Option<Damage>,
    /// The alarm `CORRUPT` stops the writes of all members.
    is_corrupt: bool,
}

impl Policy {
    fn of(condition: &Condition) -> Policy {
        Policy {
            diversion: condition.diversion.unwrap_or_default(),
            is_sick: condition.sickness.is_some(),
            is_unready: condition.unready_for().is_some(),
            is_frozen: condition.is_frozen,
            damage: condition.damage.filter(|damage| damage.is_in_database()),
            is_corrupt: condition.has_alarm(AlarmType::Corrupt),
        }
    }

    /// The member that executes this call, unless this one does.
    pub(crate) fn substitute(self, route: Route, headers: &HeaderMap) -> Option<u64> {
        // A repeated call for a lock must not overtake the deletion of its key, which may wait here or at a former substitute.
        let substitute = self.diversion.substitute.filter(|_| route.concerns_cluster() && !route.queues())?;
        let forwards = self.diversion.is_blocked
            || self.is_sick && !is_safer_here(route, headers)
            || self.may_meet_damage(route, headers);
        forwards.then_some(substitute)
    }

    /// The member that repeats the calls which have met a damaged row.
    pub(crate) fn substitute_for_rows(self) -> Option<u64> {
        self.diversion.substitute.filter(|_| self.damage == Some(Damage::Rows))
    }

    /// Whether the damage could fail this call. With damaged rows, only the streams count that cannot move by themselves.
    fn may_meet_damage(self, route: Route, headers: &HeaderMap) -> bool {
        match self.damage {
            Some(_) if route.is_endless && !route.renews_leases() => {
                route.watches_keys() && (self.refuses_keys() || is_go_stream(headers))
            }
            // The member knows no later tokens.
            Some(Damage::Stalled) => {
                !route.renews_leases() || matches!(token_caller(headers), Caller::Token(_))
            }
            // A short lease would end with a substitute that hangs.
            Some(Damage::Diverged) => !route.renews_leases() && !route.logs_in(),
            Some(_) => route.path.ends_with("/RangeStream"),
            None => false,
        }
    }

    /// Whether leases must expire as at etcd. Their clients can neither take nor release a lock, and would hold it up for all.
    pub(crate) fn suspends_renewals(self) -> bool {
        self.is_frozen && self.diversion.substitute.is_none()
    }

    /// Whether a substitute supplies the events of the watch streams that stay here.
    pub(crate) fn relays(self) -> bool {
        self.diversion.is_blocked && self.diversion.substitute.is_some()
    }

    pub(crate) fn substitute_while_sick(self) -> Option<u64> {
        self.diversion.substitute.filter(|_| self.is_sick || self.diversion.is_blocked)
    }

    pub(crate) fn is_blocked(self) -> bool {
        self.diversion.is_blocked
    }

    pub(super) fn holds_events(self) -> bool {
        self.diversion.holds_events
    }

    pub(crate) fn refuses_keys(self) -> bool {
        self.damage.is_some_and(Damage::affects_all_keys)
    }

    /// Whether the member has a substitute, but could still answer each call itself.
    pub(crate) fn is_only_slow(self) -> bool {
        self.diversion.substitute.is_some()
            && !self.is_unready
            && !self.diversion.is_blocked
            && self.damage.is_none()
    }

    /// Whether the member must fail a [probe](is_probe). Its substitute would answer for its own health.
    pub(crate) fn fails_probes(self) -> bool {
        self.is_unready || self.refuses_keys()
    }

    /// Refuses a call that would wait without end, and a probe of a member that is not ready. etcd's client repeats the call,
    /// also if it is a write.
    pub(crate) fn admit(self, route: Route, request: &dyn Any) -> Result<(), RpcError> {
        if self.is_unready && request.downcast_ref().is_some_and(is_probe) {
            return Err(NOT_SERVING_YET);
        }
        let needs_no_progress = || {
            route.renews_leases()
                || route.path.ends_with("/MemberList")
                || request.downcast_ref().is_some_and(|range: &RangeRequest| range.serializable)
        };
        match self.diversion.is_blocked && route.concerns_cluster() && !needs_no_progress() {
            true => Err(NOT_SERVING_YET),
            false => Ok(()),
        }
    }

    /// Whether the member would refuse this write for its damage. The Go client repeats only reads after that refusal.
    pub(crate) fn refuses_write(self, route: Route) -> bool {
        const WRITES: [&str; 10] = [
            "/Put",
            "/Txn",
            "/DeleteRange",
            "/LeaseGrant",
            "/LeaseRevoke",
            "/Lock",
            "/Unlock",
            "/Campaign",
            "/Proclaim",
            "/Resign",
        ];
        match self.damage {
            Some(Damage::Stalled) => {
                route.concerns_cluster() && route.effect != Effect::Nothing || route.logs_in()
            }
            Some(Damage::Diverged) => {
                !self.is_corrupt && WRITES.iter().any(|name| route.path.ends_with(name))
            }
            _ => false,
        }
    }

    /// Replaces the refusal of a token that a stalled member does not know, if the client would repeat its call here.
    pub(crate) fn refusal(self, route: Route, refusal: RpcError) -> RpcError {
        let has_one_endpoint = !route.concerns_cluster() && !route.path.ends_with("/Alarm");
        if self.refuses_keys() && refusal == NOT_SERVING_YET && has_one_endpoint { DAMAGED } else { refusal }
    }

    /// Whether the member refuses a login, or the stream that follows one, for its damage.
    pub(crate) fn refuses_opening(self, route: Route, caller: &Caller) -> bool {
        let follows_login = route.is_endless && matches!(caller, Caller::Token(_));
        match self.damage {
            Some(Damage::Stalled) => follows_login || route.logs_in(),
            Some(Damage::Diverged) => follows_login && !route.renews_leases(),
            _ => false,
        }
    }
}

/// Whether the client could lose its lease, its login or its stream at a substitute.
fn is_safer_here(route: Route, headers: &HeaderMap) -> bool {
    // The substitute may refuse a simple token after a change of users. The Go client then logs in again.
    let may_lose_login =
        token_caller(headers).has_simple_token() && (route.is_endless || Library::of(headers) != Library::Go);
    // A stream never leaves its tunnel, and other clients may not open it again if the substitute fails.
    let may_lose_stream = route.is_endless && !is_go_stream(headers);
    may_lose_login || may_lose_stream || route.renews_leases() || route.logs_in()
}

/// Whether the client repeats this write after a timeout, although it may have committed. It gets the whole request timeout.
pub(crate) fn is_repeated_blindly(route: Route, headers: &HeaderMap) -> bool {
    route.is_write() && Library::of(headers) == Library::Node
}

/// The current [`Policy`], and the signals of its changes. The calls of a sound member take no lock.
#[derive(Debug, Default)]
pub(crate) struct Diverted {
    policy: Mutex<Policy>,
    /// The policy differs from the default.
    is_active: AtomicBool,
    /// The member has `--avoid-sick-members`. Otherwise calls need not wait for `blocking`, which takes a lock.
    may_block: AtomicBool,
    pub(super) held: HeldWrites,
    /// A watch stream has ended since the start of the last block, because its relay has failed.
    has_failed_relay: AtomicBool,
    pub(super) missed_logins: MissedLogins,
    blocking: Notify,
    changed: Notify,
}

impl Diverted {
    pub(crate) fn policy(&self) -> Policy {
        if self.is_active.load(Ordering::Relaxed) { *self.policy.lock() } else { Policy::default() }
    }

    /// Returns the former policy.
    fn replace(&self, policy: Policy) -> Policy {
        let former = std::mem::replace(&mut *self.policy.lock(), policy);
        self.is_active.store(policy != Policy::default(), Ordering::Relaxed);
        self.changed.notify_waiters();
        former
    }

    /// Resolves when the member has no substitute.
    pub(crate) async fn end(&self) {
        self.until(|substitute| substitute.is_none()).await;
    }

    /// Resolves when the member is neither sick nor damaged.
    pub(crate) async fn recovery(&self) {
        self.find(|it| {
            (!it.is_sick && it.damage.is_none() && it.diversion == Diversion::default()).then_some(())
        })
        .await;
    }

    /// Resolves when the substitute fulfils a condition.
    pub(crate) async fn until(&self, fits: impl Fn(Option<u64>) -> bool) {
        self.find(|policy| fits(policy.diversion.substitute).then_some(())).await;
    }

    /// Waits until the member is blocked and has a substitute.
    pub(crate) async fn substitute_while_blocked(&self) -> u64 {
        self.find(|Policy { diversion, .. }| diversion.substitute.filter(|_| diversion.is_blocked)).await
    }

    /// Waits while the member is blocked without a substitute. Returns that, if the member is still sick.
    pub(crate) async fn substitute_or_recovery(&self) -> Option<u64> {
        self.find(|policy| (policy.relays() || !policy.is_blocked()).then(|| policy.substitute_while_sick()))
            .await
    }

    /// Waits until the member is blocked. Returns its substitute.
    pub(crate) async fn until_blocked(&self) -> Option<u64> {
        self.find(|policy| policy.is_blocked().then_some(policy.diversion.substitute)).await
    }

    /// Stops the relay of [new streams](Front::relays_new_stream) for this block.
    pub(crate) fn note_failed_relay(&self) {
        self.has_failed_relay.store(true, Ordering::Relaxed);
    }

    /// Whether a forwarded watch stream of the Go client ends at the recovery. That costs a progress notification, so it needs a
    /// fault that sends those anyway.
    pub(crate) fn returns_streams(&self) -> bool {
        self.policy().damage.is_some() || self.has_failed_relay.load(Ordering::Relaxed)
    }

    /// Waits while the member [suspends](Policy::suspends_renewals) renewals. Fails if the client should try another member.
    pub(crate) async fn permit_renewal(&self, can_move: bool) -> Result<(), RpcError> {
        self.find(|policy| match policy.suspends_renewals() {
            true => (can_move && policy.diversion.is_blocked).then_some(Err(NOT_SERVING_YET)),
            false => Some(Ok(())),
        })
        .await
    }

    pub(crate) async fn find<T>(&self, select: impl Fn(Policy) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = select(self.policy()) {
                return found;
            }
            changed.await;
        }
    }

    /// Makes later calls listen for an [`interruption`](Self::interruption).
    pub(crate) fn enable_interruptions(&self) {
        self.may_block.store(true, Ordering::Relaxed);
    }

    pub(crate) fn may_block(&self) -> bool {
        self.may_block.load(Ordering::Relaxed)
    }

    /// Runs `wait` until the member becomes blocked.
    pub(crate) async fn unless_blocked<T>(
        &self,
        wait: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        tokio::select! {
            biased;
            result = wait => result,
            () = self.blocked() => Err(TIMEOUT),
        }
    }

    async fn blocked(&self) {
        if self.may_block() { self.blocking.notified().await } else { pending().await }
    }

    /// Resolves when a unary call of this method must stop waiting.
    pub(crate) async fn interruption(&self, route: Route) {
        self.blocked().await;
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

impl Front {
    /// Whether this member can keep and relay a new stream. A forwarded one could return only by its end.
    pub(crate) fn relays_new_stream(&self, route: Route, origin: &Origin, headers: &HeaderMap) -> bool {
        let policy = self.diverted.policy();
        // A blocked member lacks new tokens and permissions.
        let needs_auth = || self.backend.auth_is_enabled() || token_caller(headers) != Caller::Anonymous;
        if policy.substitute_while_sick().is_none() || policy.damage.is_some() {
            return false;
        }
        if stays(route, origin, headers) {
            return true;
        }
        route.watches_keys()
            && is_go_stream(headers)
            && !headers.contains_key(RETURNS)
            && !(policy.is_blocked() && (needs_auth() || self.diverted.returns_streams()))
    }

    /// Applies the member's condition to its calls, now and then after each change.
    pub fn follow_condition(self: Arc<Self>) -> impl Future<Output = ()> {
        let conditions = self.backend.conditions();
        self.apply(&self.backend.condition());
        async move {
            let Some(mut conditions) = conditions else { return };
            conditions.mark_changed();
            while conditions.changed().await.is_ok() {
                self.apply(&conditions.borrow_and_update());
            }
        }
    }

    fn apply(&self, condition: &Condition) {
        let policy = Policy::of(condition);
        let (applied, ttl) = (self.backend.applied_index(), self.limits.simple_token_ttl);
        self.diverted.missed_logins.follow(policy.diversion.substitute, applied, ttl);
        let former = self.diverted.replace(policy);
        if !former.diversion.is_blocked && policy.diversion.is_blocked {
            self.diverted.has_failed_relay.store(false, Ordering::Relaxed);
            self.diverted.blocking.notify_waiters();
            self.stream_ends.send_modify(|ends| ends.interruptions += 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::methods::by_path;

    const FORWARDING: Diversion = Diversion { substitute: Some(1), is_blocked: false, holds_events: false };
    const GO: (&str, &str) = ("client-api-version", "3.7");
    const TOKEN: (&str, &str) = ("token", "letters.7");

    fn route(method: &str) -> Route {
        by_path(method).or(by_path(&format!("/etcdserverpb.{method}"))).unwrap().route
    }

    fn sick(is_blocked: bool) -> Policy {
        Policy { diversion: Diversion { is_blocked, ..FORWARDING }, is_sick: true, ..Policy::default() }
    }

    /// With damaged rows, diverged and stalled.
    fn damaged() -> [Policy; 3] {
        [Damage::Rows, Damage::Diverged, Damage::Stalled].map(|damage| Policy {
            diversion: FORWARDING,
            damage: Some(damage),
            ..Policy::default()
        })
    }

    fn forwards(policy: Policy, method: &str, headers: &[(&str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        policy.substitute(route(method), &headers.collect()).is_some()
    }

    #[test]
    fn a_sick_member_keeps_the_calls_that_wait_for_a_lock() {
        let paths = ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign", "/v3lockpb.Lock/Unlock"];
        assert_eq!(paths.map(|path| forwards(sick(true), path, &[])), [false, false, true]);
    }

    #[test]
    fn simple_tokens_and_renewals_stay_until_the_member_is_blocked() {
        for (method, headers, stays) in [
            ("KV/Put", &[][..], false),
            ("KV/Put", &[("token", "head.claims.signature")], false),
            ("KV/Put", &[TOKEN], true),
            ("Auth/Authenticate", &[], true),
            ("Lease/LeaseKeepAlive", &[GO], true),
        ] {
            assert_eq!(
                [false, true].map(|it| forwards(sick(it), method, headers)),
                [!stays, true],
                "{method}"
            );
        }
    }

    #[test]
    fn the_kind_of_damage_decides_which_calls_are_forwarded() {
        for (method, headers, expected) in [
            ("KV/RangeStream", &[][..], [true; 3]),
            ("Watch/Watch", &[GO, TOKEN], [true; 3]),
            ("Watch/Watch", &[], [false, true, true]),
            ("/v3lockpb.Lock/Lock", &[], [false; 3]),
            ("KV/Range", &[GO], [false, true, true]),
            ("Auth/Authenticate", &[], [false, false, true]),
            ("Lease/LeaseKeepAlive", &[GO, TOKEN], [false, false, true]),
            ("Lease/LeaseKeepAlive", &[GO], [false; 3]),
            ("Maintenance/Snapshot", &[GO], [false; 3]),
        ] {
            assert_eq!(damaged().map(|it| forwards(it, method, headers)), expected, "{method} {headers:?}");
        }
    }

    #[test]
    fn an_unready_member_refuses_only_the_probe() {
        let admits = |is_unready, key: &'static str| {
            let range = RangeRequest { key: key.into(), ..Default::default() };
            Policy { is_unready, ..sick(false) }.admit(route("KV/Range"), &range).is_ok()
        };
        assert!(admits(false, "health"));
        assert_eq!(["health", "healthy"].map(|key| admits(true, key)), [false, true]);
    }

    #[test]
    fn only_the_writes_of_a_member_that_refuses_keys_are_turned_away() {
        for (method, expected) in [
            ("KV/Txn", [false, true, true]),
            ("/v3electionpb.Election/Campaign", [false, true, true]),
            ("KV/Compact", [false, false, true]),
            ("Auth/Authenticate", [false, false, true]),
            ("KV/Range", [false; 3]),
            ("Maintenance/Snapshot", [false; 3]),
        ] {
            assert_eq!(damaged().map(|it| it.refuses_write(route(method))), expected, "{method}");
        }
    }

    #[test]
    fn only_a_refused_login_or_its_stream_needs_a_new_connection() {
        let token = Caller::from_token(TOKEN.1);
        for (method, caller, expected) in [
            ("Auth/Authenticate", &Caller::Anonymous, [false, false, true]),
            ("Lease/LeaseKeepAlive", &token, [false, false, true]),
            ("Watch/Watch", &token, [false, true, true]),
            ("Watch/Watch", &Caller::Anonymous, [false; 3]),
            ("KV/Put", &token, [false; 3]),
        ] {
            assert_eq!(damaged().map(|it| it.refuses_opening(route(method), caller)), expected, "{method}");
        }
    }

    #[test]
    fn a_stalled_member_refuses_calls_for_itself_for_good() {
        let [.., stalled] = damaged();
        let refusals = ["Maintenance/Snapshot", "Maintenance/Alarm", "KV/Range"]
            .map(|it| stalled.refusal(route(it), NOT_SERVING_YET));
        assert_eq!(refusals, [DAMAGED, NOT_SERVING_YET, NOT_SERVING_YET]);
    }

    #[test]
    fn a_blocked_member_ends_all_waits_except_those_for_a_lock() {
        let diverted = Diverted::default();
        diverted.enable_interruptions();
        let mut stream = pin!(diverted.unless_blocked::<()>(pending()));
        let mut calls =
            ["KV/Put", "/v3lockpb.Lock/Lock"].map(|it| Box::pin(diverted.interruption(route(it))));
        let mut poll = || (stream.as_mut().now_or_never(), calls.each_mut().map(|it| it.now_or_never()));
        assert_eq!(poll(), (None, [None, None]));
        diverted.blocking.notify_waiters();
        assert_eq!(poll(), (Some(Err(TIMEOUT)), [Some(()), None]));
    }

    #[test]
    fn a_diversion_ends_with_its_last_substitute() {
        let diverted = Diverted::default();
        let mut end = pin!(diverted.end());
        for substitute in [Some(1), Some(2), None] {
            diverted.replace(Policy { diversion: Diversion { substitute, ..FORWARDING }, ..sick(false) });
            assert_eq!(end.as_mut().now_or_never().is_some(), substitute.is_none());
        }
    }
}
