//! Holds writes back while the log seems to hang. The others would commit them, and this member could not answer them.

use std::sync::Arc;

use stanchion_member::refusal::RpcError;
use stanchion_observe::audit::Effect;

use super::table::Class;
use crate::Front;
use crate::calls::route::Route;

/// The queue of the held writes. They leave it in the order of their arrival, because a client may not wait for each response.
#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    /// A fair lock.
    head: tokio::sync::Mutex<()>,
    /// Each write that waits for a sync has a clone. Those that only queue behind it have none, so the queue ends under load.
    waits: Arc<()>,
}

impl Front {
    /// Whether a call must pass [`hold`](Self::hold).
    pub(super) fn holds(&self, route: Route) -> bool {
        route.effect == Effect::Data
            && (Arc::strong_count(&self.forwarding.held.waits) > 1 || self.backend.await_slow_sync().is_some())
            // A learner refuses writes, and its clients must try another endpoint at once.
            && !self.backend.standing().is_learner
    }

    /// Lets a write wait until the sync ends, or the member has a substitute for it.
    pub(super) async fn hold(&self, route: Route) -> Result<(), RpcError> {
        if route.effect != Effect::Data {
            return Ok(());
        }
        let sync = self.backend.await_slow_sync().map(|synced| (synced, self.forwarding.held.waits.clone()));
        let _head = self.forwarding.held.head.lock().await;
        let Some((synced, _wait)) = sync else { return Ok(()) };
        tokio::select! {
            biased;
            _ = self.forwarding.find(|it| it.forwards_to(route).or(it.relays_from(Class::of(route)))) => Ok(()),
            synced = synced => synced,
        }
    }
}
