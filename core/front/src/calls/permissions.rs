//! Permissions that the methods require while authentication is enabled.

use std::sync::Arc;

use http::HeaderMap;

use crate::Front;
use crate::calls::admission::stays;
use crate::calls::route::Route;
use crate::calls::users;
use crate::connection::origin::Origin;
use stanchion_member::Caller;
use stanchion_member::refusal::{RpcError, USER_EMPTY};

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

    /// Same as [`permit`](Self::permit) for a client's call. Its simple token can also come from a substitute.
    pub(super) async fn permit_call(
        self: &Arc<Self>,
        route: Route,
        origin: &Origin,
        metadata: &HeaderMap,
        caller: &Caller,
    ) -> Result<(), RpcError> {
        if route.need == Need::Nothing || !self.backend.auth_is_enabled() {
            return Ok(());
        }
        match self.backend.await_token(caller) {
            Some(applied) if stays(route, origin, metadata) => tokio::select! {
                biased;
                applied = applied => applied?,
                () = Box::pin(users::await_adoption(self, route, origin, caller)) => return Ok(()),
            },
            Some(applied) => applied.await?,
            None => {}
        }
        if users::may_lack_login(self, origin, caller) {
            Box::pin(users::look_up(self, origin, caller)).await.map_err(RpcError::unknown)?;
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
