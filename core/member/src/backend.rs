//! The three kinds of servers behind a client port, and the errors for the services that they lack.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use tonic::Code;

use crate::refusal::{RpcError, STANDBY_WRITE};
use crate::services::{Member, MemberHandle, Reader, State};
use crate::upstream::Upstream;

const NOT_FORWARDED: RpcError = RpcError::fixed(Code::Unimplemented, "the proxy does not forward this call");

/// The server that executes the calls of clients. It dereferences to its [`State`].
#[derive(Clone)]
pub enum Backend {
    /// A member of a cluster.
    Member(MemberHandle),
    /// A copy of a cluster's state.
    Standby(Arc<dyn Reader>),
    /// A proxy, which forwards most calls.
    Proxy(Arc<dyn Upstream>),
}

impl Backend {
    /// Returns all services.
    ///
    /// # Errors
    /// The server is a standby or a proxy.
    pub fn member(&self) -> Result<&dyn Member, RpcError> {
        match self {
            Backend::Member(member) => Ok(&**member),
            Backend::Standby(_) => Err(STANDBY_WRITE),
            Backend::Proxy(_) => Err(NOT_FORWARDED),
        }
    }

    /// Returns the services that read.
    ///
    /// # Errors
    /// The server is a proxy.
    pub fn reader(&self) -> Result<&dyn Reader, RpcError> {
        match self {
            Backend::Member(member) => Ok(&**member),
            Backend::Standby(standby) => Ok(&**standby),
            Backend::Proxy(_) => Err(NOT_FORWARDED),
        }
    }

    /// Returns the cluster that executes calls, if the server is a proxy.
    #[must_use]
    pub fn upstream(&self) -> Option<&dyn Upstream> {
        match self {
            Backend::Proxy(upstream) => Some(&**upstream),
            Backend::Member(_) | Backend::Standby(_) => None,
        }
    }
}

impl Deref for Backend {
    type Target = dyn State;

    fn deref(&self) -> &Self::Target {
        match self {
            Backend::Member(member) => &**member,
            Backend::Standby(standby) => &**standby,
            Backend::Proxy(upstream) => &**upstream,
        }
    }
}

impl From<MemberHandle> for Backend {
    fn from(member: MemberHandle) -> Backend {
        Backend::Member(member)
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Backend").field(&self.standing()).finish()
    }
}
