//! Forwarding: a member that cannot serve gets the answer from another one, its substitute. If it cannot, the call behaves as on etcd.
//!
//! `table` decides by method and condition. `call` forwards a whole call, `steps` a part of one that stays here, and `watches` and
//! `renewals` relay streams. All use the `tunnel` of the client's connection. `DESIGN.md` has the rules.

pub(crate) mod call;
mod continuations;
mod fence;
mod floor;
mod hold;
pub(crate) mod renewals;
pub(crate) mod steps;
pub(crate) mod table;
pub(crate) mod tokens;
pub(crate) mod tunnel;
pub(crate) mod watches;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use stanchion_member::Answer;
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError, TIMEOUT};
use stanchion_sync::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use self::table::{Class, Policy, is_probe};
use crate::Front;
use crate::calls::route::Route;
use crate::connection::origin::Origin;

/// The current [`Policy`], and the state that the calls share. The calls of a sound member take no lock.
#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    policy: Mutex<Policy>,
    /// The policy differs from the default.
    is_active: AtomicBool,
    /// The member has `--avoid-sick-members`.
    is_enabled: AtomicBool,
    changed: Notify,
    held: hold::HeldWrites,
    /// The highest revision from another member, or 0.
    floor: AtomicI64,
    openings: watches::Openings,
}

impl Forwarding {
    pub(crate) fn policy(&self) -> Policy {
        if self.is_active.load(Ordering::Relaxed) { *self.policy.lock() } else { Policy::default() }
    }

    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Whether the calls of a connection can get a substitute. A call passes at most one tunnel.
    pub(crate) fn applies_to(&self, origin: &Origin) -> bool {
        self.is_enabled.load(Ordering::Relaxed) && !origin.is_tunnel()
    }

    fn replace(&self, policy: Policy) {
        *self.policy.lock() = policy;
        self.is_active.store(policy != Policy::default(), Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Waits until `select` finds a value in the policy.
    async fn find<T>(&self, select: impl Fn(Policy) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = select(self.policy()) {
                return found;
            }
            changed.await;
        }
    }

    async fn until(&self, holds: impl Fn(Policy) -> bool) {
        self.find(|policy| holds(policy).then_some(())).await;
    }

    /// Resolves when the member has another substitute, or none.
    async fn replaced(&self, substitute: u64) {
        self.until(|policy| policy.substitute != Some(substitute)).await;
    }
}

impl Front {
    /// Applies the member's condition to its calls, now and then after each change.
    pub fn follow_condition(self: Arc<Self>) -> impl Future<Output = ()> {
        let conditions = self.backend.conditions();
        self.forwarding.replace(Policy::of(&self.backend.condition()));
        async move {
            let Some(mut conditions) = conditions else { return };
            conditions.mark_changed();
            while conditions.changed().await.is_ok() {
                self.forwarding.replace(Policy::of(&conditions.borrow_and_update()));
            }
        }
    }

    /// Runs a wait of a call's admission, until the call is relayed. The substitute then decides about each of its requests.
    pub(super) async fn unless_relayed(&self, route: Route, wait: Answer<()>) -> Result<(), RpcError> {
        tokio::select! {
            biased;
            _ = self.forwarding.find(|policy| policy.relays_from(Class::of(route))) => Ok(()),
            waited = wait => waited,
        }
    }

    /// Waits until this member may execute a call itself.
    pub(super) async fn await_ability(
        &self,
        route: Route,
        request: &(dyn Any + Sync),
    ) -> Result<(), RpcError> {
        let policy = self.forwarding.policy();
        if policy.refuses(route) {
            // This is the only error after which etcd's client repeats a write.
            return Err(NOT_SERVING_YET);
        }
        if policy.is_unready && is_probe(request) {
            let ready = self.forwarding.until(|policy| !policy.is_unready);
            Box::pin(timeout(self.limits.request_timeout, ready)).await.map_err(|_| TIMEOUT)?;
        }
        if self.is_below_floor() && route.reads_keys() && !policy.refuses_keys() {
            Box::pin(self.reach_floor()).await?;
        }
        Ok(())
    }
}
