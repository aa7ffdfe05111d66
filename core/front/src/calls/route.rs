//! The rules of a method, which its calls pass.

use stanchion_member::refusal::{NOT_SERVING_YET, RpcError, TIMEOUT};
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
    /// Whether a call waits with a key, which the member deletes if the call ends early.
    pub(crate) fn queues(self) -> bool {
        self.path.ends_with("/Lock") || self.path.ends_with("/Campaign")
    }

    /// Whether a call may change keys or leases, and waits for no other client.
    pub(crate) fn is_write(self) -> bool {
        self.effect == Effect::Data && !self.is_endless && !self.queues()
    }

    pub(crate) fn logs_in(self) -> bool {
        self.path.ends_with("/Authenticate")
    }

    /// The error of a call with an unknown result. A second login does no harm, and the Go client ends its watches after one
    /// that times out.
    pub(crate) fn unanswered(self) -> RpcError {
        if self.logs_in() { NOT_SERVING_YET } else { TIMEOUT }
    }

    pub(crate) fn watches_keys(self) -> bool {
        self.path == "/etcdserverpb.Watch/Watch"
    }

    pub(crate) fn renews_leases(self) -> bool {
        self.path.ends_with("/LeaseKeepAlive")
    }

    /// Whether any member can answer. The other methods describe or maintain the member that gets the call.
    pub(crate) fn concerns_cluster(self) -> bool {
        !self.path.starts_with("/etcdserverpb.Maintenance/") && !self.path.starts_with("/grpc.health.")
    }
}

/// Members that serve a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedBy {
    AnyMember,
    /// All members except learners.
    Voter,
}
