//! The raft thread: consensus, waiting reads, and the connections to other members.
//!
//! `thread` has the loop, and `step` one step of it. `lost_proposals` ends calls after the loss of their proposal with its leader.

pub(super) mod lost_proposals;
pub(super) mod metrics;
pub(super) mod step;
pub(super) mod thread;
mod throttle;
pub(super) mod timer;
