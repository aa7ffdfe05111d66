//! Deterministic core of a member: consensus, log order, application of entries, and the start from a data
//! directory.
//!
//! The crate has no threads, clocks or sockets. Time, randomness, disk and network are arguments or outputs.

pub mod apply;
pub mod boot;
pub mod consensus;
pub mod corruption;
pub mod force;
pub mod member;
pub mod membership;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod older;
pub mod repair;
pub mod snapshot;
pub mod space;
pub mod version;
