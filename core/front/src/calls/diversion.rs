//! The [`Diversion`] of a sick member, in the form that each call can read without a lock.

use std::any::Any;
use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stanchion_api::etcdserverpb::RangeRequest;
use stanchion_member::condition::Diversion;
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError};
use tokio::sync::Notify;

use crate::Front;
use crate::calls::route::Route;

#[derive(Debug, Default)]
pub(crate) struct Diverted {
    /// 0 = none.
    substitute: AtomicU64,
    is_blocked: AtomicBool,
    blocking: Notify,
}

impl Diverted {
    /// The member that executes the calls of this method now.
    pub(crate) fn substitute(&self, route: Route) -> Option<u64> {
        Some(self.substitute.load(Ordering::Relaxed)).filter(|id| *id != 0 && route.concerns_cluster())
    }

    /// Refuses a call that would wait without end. etcd's client repeats it, also if it is a write.
    pub(crate) fn admit(&self, route: Route, request: &dyn Any) -> Result<(), RpcError> {
        let needs_no_progress = || {
            route.path.ends_with("/LeaseKeepAlive")
                || route.path.ends_with("/MemberList")
                || request.downcast_ref().is_some_and(|range: &RangeRequest| range.serializable)
        };
        match self.is_blocked.load(Ordering::Relaxed) && route.concerns_cluster() && !needs_no_progress() {
            true => Err(NOT_SERVING_YET),
            false => Ok(()),
        }
    }

    /// Resolves when a unary call of this method must stop waiting.
    pub(crate) async fn interruption(&self, route: Route) {
        self.blocking.notified().await;
        // A waiter that leaves deletes its key. Here, that could happen after its client has got the lock elsewhere.
        if !route.concerns_cluster() || route.path.ends_with("/Lock") || route.path.ends_with("/Campaign") {
            pending().await
        }
    }
}

impl Front {
    /// Applies each change of the member's diversion.
    pub(crate) async fn follow_diversion(&self) -> Infallible {
        let Some(mut conditions) = self.backend.conditions() else { return pending().await };
        loop {
            let Diversion { substitute, is_blocked } =
                conditions.borrow_and_update().diversion.unwrap_or_default();
            self.diverted.substitute.store(substitute.unwrap_or(0), Ordering::Relaxed);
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
