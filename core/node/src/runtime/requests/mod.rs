//! Requests of clients. This code runs on the threads of the callers, and `handle` is its entry.
//!
//! - `proposals` sends requests to raft and returns the results to the waiting calls. Raft's ticks end calls that take
//!   too long, so a request needs no timer.
//! - `reads` sends long results from the memory of the store's range cache. Results that no client reads for 15 to 30 s
//!   are freed.
//! - `leases` answers renewals. A follower sends them to the leader in batches (`peers/renewals.rs`), and asks the next
//!   leader as soon as it is elected.
//! - `transfer` transfers leadership before the leader stops or is removed, so that writes need not wait for an election.
//! - `time_slices` lengthens the time slices of all threads while many writes wait, so that each thread processes larger
//!   batches.

pub(super) mod deferred;
pub(super) mod handle;
pub(super) mod leases;
pub(super) mod maintenance;
pub(super) mod proposals;
pub(super) mod reads;
pub(super) mod reconfiguration;
pub(super) mod replies;
pub(super) mod report;
pub(super) mod time_slices;
pub(super) mod transfer;
