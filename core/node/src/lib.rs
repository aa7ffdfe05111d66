//! Runtime of a member: the threads, queues and timers around `stanchion-replica` and `stanchion-peer`.
//!
//! [`runtime::Runtime`] starts a member and implements [`stanchion_member::Member`] for the crates that serve
//! clients. The replica decides about data. HTTP and gRPC for clients and command-line flags belong to other
//! crates.
//!
//! # Modules
//!
//! `shared/` has the state that several threads read, and `inboxes.rs` their queues. `peers/` connects the member to
//! `peer`. `runtime/` has the threads around `replica`; `assembly.rs` builds them in the order of their dependencies.
//!
//! - `proposals.rs` sends requests to raft and returns the results to the waiting calls. Raft's ticks end calls that take
//!   too long, so a request needs no timer. `lost_proposals.rs` ends calls after the loss of their proposal with its
//!   leader.
//! - `time_slices.rs` lengthens the time slices of all threads while many writes wait, so that each thread processes larger
//!   batches.
//! - `reads.rs` sends long results from the memory of the store's range cache. Results that no client reads for 15 to 30 s
//!   are freed.
//! - `leases.rs` answers renewals. A follower sends them to the leader in batches (`peers/renewals.rs`), and asks the next
//!   leader as soon as it is elected.
//! - `transfer.rs` transfers leadership before the leader stops or is removed, so that writes need not wait for an
//!   election.
//! - `supervisor/` drives the supervisor of `replica`, which decides about damage, comparisons, space, versions and
//!   `--auto-join`. `peers/descriptors.rs` runs the rounds of a process without a log.
//! - `disk_space.rs` releases a reserve before a commit can fail on a full disk.
//! - `watch.rs` holds the hub behind one lock and limits the memory for undelivered events.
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
