//! Permissions that the methods require while authentication is enabled.

use crate::Front;
use crate::calls::forward::table::Class;
use crate::calls::route::Route;
use stanchion_member::Caller;
use stanchion_member::refusal::{DAMAGED, NOT_SERVING_YET, RpcError, USER_EMPTY};

/// Credentials or role that a method or another request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// None. Credentials are not checked.
    Nothing,
    /// Any credentials, even those of a user without roles.
    Identity,
    /// The role `root`.
    Root,
    /// Depends on the keys, users or roles in the request. The member checks reads after the read barrier,
    /// and all changes when it applies the entry.
    Content,
}

impl Front {
    /// Checks the permission for a method, except for the content of its request.
    pub(crate) async fn permit(&self, need: Need, caller: &Caller) -> Result<(), RpcError> {
        if need == Need::Nothing || !self.backend.auth_is_enabled() {
            return Ok(());
        }
        if let Some(known) = self.backend.await_token(caller) {
            known.await?;
        }
        self.check(need, caller)
    }

    /// Same as [`permit`](Self::permit) for a client's call.
    pub(super) async fn permit_call(&self, route: Route, caller: &Caller) -> Result<(), RpcError> {
        if route.need == Need::Nothing || !self.backend.auth_is_enabled() {
            return Ok(());
        }
        if let Some(known) = self.backend.await_token(caller) {
            // A stalled member never learns the token, and the client would repeat a call for this member without end.
            let is_own = || Class::of(route) == Class::Own && !route.path.ends_with("/Alarm");
            let known = Box::pin(self.unless_relayed(route, known)).await;
            known
                .map_err(|refusal| if refusal == NOT_SERVING_YET && is_own() { DAMAGED } else { refusal })?;
        }
        self.check(route.need, caller)
    }

    fn check(&self, need: Need, caller: &Caller) -> Result<(), RpcError> {
        match need {
            Need::Nothing | Need::Content => Ok(()),
            Need::Identity if *caller == Caller::Anonymous => Err(USER_EMPTY),
            Need::Identity => self.backend.identify(caller).map(drop),
            Need::Root => self.require_root(caller),
        }
    }

    /// Checks that the caller holds the role `root`.
    pub(crate) fn require_root(&self, caller: &Caller) -> Result<(), RpcError> {
        self.backend.identify(caller)?.map_or(Ok(()), |identity| identity.check_root())
    }

    /// Checks that the caller may watch a range.
    pub(crate) fn permit_watch(&self, caller: &Caller, key: &[u8], range_end: &[u8]) -> Result<(), RpcError> {
        self.backend.identify(caller)?.map_or(Ok(()), |identity| identity.check_read(key, range_end))
    }
}
