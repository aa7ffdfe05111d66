//! Repeats a read or a login at the substitute, if it still waits when the member becomes blocked.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, Encoded};
use stanchion_observe::audit::Effect;

use crate::Front;
use crate::calls::admission::CallInfo;
use crate::calls::audit::effect;
use crate::calls::diversion::is_probe;
use crate::calls::library::Library;
use crate::calls::route::Route;
use crate::calls::tunnel::{STREAM_WINDOW, unary};
use crate::flows::Requester;

/// A call that may run twice.
pub(super) struct Repeatable {
    caller: Caller,
    request: Bytes,
}

impl Repeatable {
    /// Returns `None` for a change, and for a probe. The Go client repeats its calls itself.
    pub(super) fn of(route: Route, call: &CallInfo<'_>, message: &dyn Any, bytes: &Bytes) -> Option<Self> {
        let is_repeatable = effect(route, message) == Effect::Nothing
            && Library::of(call.metadata) != Library::Go
            && !call.requester.origin.is_tunnel()
            && !message.downcast_ref().is_some_and(is_probe);
        is_repeatable.then(|| Repeatable { caller: call.caller.clone(), request: bytes.clone() })
    }

    /// Returns `None` without a substitute or its response. All calls repeat at once, so a response gets only the memory of a forwarded one.
    pub(super) async fn repeat(
        self,
        front: &Arc<Front>,
        route: Route,
        requester: &Requester,
    ) -> Option<Result<Encoded<()>, RpcError>> {
        let substitute = front.diverted.policy().substitute_while_sick()?;
        front.metrics.server.forwarded_calls.inc();
        let (call, limit) = ((route.path, self.request), STREAM_WINDOW.0);
        let response = unary(front, &requester.origin, &self.caller, substitute, call, limit).await?;
        Some(response.map(|it| front.flows.transfers.until_sent(&requester.origin, Encoded::from_bytes(it))))
    }
}
