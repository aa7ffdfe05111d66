//! Holds writes back while the log seems to hang. The others would commit them, and this member could not answer them.

use std::sync::Arc;

use http::HeaderMap;
use stanchion_member::Answer;

use crate::Front;
use crate::calls::diversion::Policy;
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
    /// Returns the wait of a write until the sync ends or the policy decides about it; `None` if no wait is necessary.
    pub(crate) fn hold(self: &Arc<Self>, route: Route, headers: &HeaderMap) -> Option<Answer<()>> {
        if !route.is_write() || !self.diverted.may_block() || decides(self.diverted.policy(), route, headers)
        {
            return None;
        }
        let waits = &self.diverted.held.waits;
        // A learner refuses writes, and its clients must try another endpoint at once.
        let sync = self.backend.await_slow_sync().filter(|_| !self.backend.standing().is_learner);
        let sync = sync.map(|synced| (synced, waits.clone()));
        if Arc::strong_count(waits) == 1 {
            return None;
        }
        let (front, headers) = (self.clone(), headers.clone());
        Some(Box::pin(async move {
            let _head = front.diverted.held.head.lock().await;
            let Some((synced, _wait)) = sync else { return Ok(()) };
            tokio::select! {
                biased;
                () = front.diverted.find(|policy| decides(policy, route, &headers).then_some(())) => Ok(()),
                synced = synced => synced,
            }
        }))
    }
}

/// Whether the policy forwards or refuses a write.
fn decides(policy: Policy, route: Route, headers: &HeaderMap) -> bool {
    policy.is_blocked() || policy.substitute(route, headers).is_some()
}
