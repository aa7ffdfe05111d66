//! The rules of a method, which its calls pass.

use stanchion_observe::audit::Effect;

use crate::calls::permissions::Need;

/// Path and admission rules of a method.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    /// gRPC path.
    pub(crate) path: &'static str,
    pub(crate) served_by: ServedBy,
    pub(crate) need: Need,
    /// The kind of change that the method can cause.
    pub(crate) effect: Effect,
    /// Whether the stream of responses has no end of its own.
    pub(crate) is_endless: bool,
}

impl Route {
    /// Whether a call can read keys without an entry in the log.
    pub(crate) fn reads_keys(self) -> bool {
        matches!(self.path.strip_prefix("/etcdserverpb.KV/"), Some("Range" | "RangeStream" | "Txn"))
    }
}

/// Members that serve a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedBy {
    AnyMember,
    /// All members except learners.
    Voter,
}
