//! Runtime of a member: the threads, queues and timers around `stanchion-replica` and `stanchion-peer`.
//!
//! [`runtime::Runtime`] starts a member and implements [`stanchion_member::Member`] for the crates that serve
//! clients. The replica decides about data. HTTP and gRPC for clients and command-line flags belong to other
//! crates.
//!
//! # Modules
//!
//! `shared/` has the state that several threads read, and `inboxes.rs` their queues. `peers/` connects the member to
//! `peer`. `runtime/` has the threads around `replica`, with one module for each.
//!
//! - `supervisor/` drives the supervisor of `replica`, which decides about damage, comparisons, space, versions and
//!   `--auto-join`. `peers/descriptors.rs` runs the rounds of a process without a log.
//! - `disk_space.rs` releases a reserve before a commit can fail on a full disk.
//! - `watch/` holds the hub behind one lock and limits the memory for undelivered events.
//! - Messages that wait for the raft thread are limited to 16,384 and 256 MiB. Further ones are dropped, as by a network.

pub mod auto_compaction;
mod channel;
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

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
