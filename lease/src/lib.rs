//! Leases with a time to live. The current time is an argument of all methods that need it.
//!
//! A [`Lessor`] is a state machine. It stores the leases and the keys attached to them. If it is the *primary*, it
//! also stores their deadlines. It has no clock, threads or storage. The caller has these tasks:
//!
//! - Store the results of [`Lessor::grant`] and [`Lessor::checkpoint`].
//! - Delete the keys that [`Lessor::revoke`] returns.
//! - Propose the batches of [`Lessor::take_expired`] and [`Lessor::take_checkpoints`] to the cluster.
//!
//! Modules: `lessor` contains the state machine, `attachments` its keys, `deadlines` the sorted list, `schedule` the
//! periodic tasks of the primary, and `error` the error types.
#![doc = include_str!("../README.md")]
//!
//! # Invariants
//!
//! - The methods of [`Lessor`] are changes that every member applies in log order, methods for the leader's lessor only, or
//!   getters.
//! - The list holds one deadline per lease; a renewal moves it.
//! - Deadlines exist only while the lessor is primary. A follower can thus never propose a revocation.
//! - The lessor does not delete keys. It returns them in order, and the caller deletes them.
#![forbid(unsafe_code)]

mod attachments;
mod deadlines;
mod error;
mod lessor;
#[cfg(feature = "mutants")]
pub mod mutant;
mod schedule;

pub use error::{Error, RenewError};
pub use lessor::{Config, LeaseId, Lessor, MAX_TTL_SECONDS, Renewal, Stored, TimeToLive};
pub use schedule::{
    CHECKPOINT_BATCH_MAX, CHECKPOINT_BATCHES_PER_ROUND, Checkpoint, EXPIRED_BATCH_MAX, EXPIRED_BATCHES_MAX,
    EXPIRIES_PER_SECOND_MAX, ROUND_MS, SPREAD_FROM_LEASES,
};
