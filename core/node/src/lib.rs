//! Runtime of a member: the threads, queues and timers around `stanchion-replica` and `stanchion-peer`.
//!
//! [`runtime::Runtime`] starts a member and implements [`stanchion_member::Member`] for the crates that serve
//! clients. The replica decides about data. HTTP and gRPC for clients and command-line flags belong to other
//! crates.

pub mod auto_compaction;
pub mod free_space;
mod inboxes;
mod pacer;
pub mod peers;
pub mod runtime;
mod shared;

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the current time in milliseconds since 1970.
#[must_use]
pub fn unix_ms() -> u64 {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}
