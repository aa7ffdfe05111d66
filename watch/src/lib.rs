//! Watchers on keys and ranges. Each watcher receives all matching events in order, without gaps or duplicates.
//!
//! A [`Hub`] is a state machine without clock, threads, sockets or storage. The writer publishes the events of each
//! revision to it, and the server polls the responses of each stream. A [`CatchUp`] job reads missed events from
//! history without holding the hub.
//!
//! Modules:
//! - `hub`: streams and publishing
//! - `group`: transitions between synced, unsynced and victim watchers
//! - `catch_up`: reading history
//! - `range`, `index`, `tree`: finding watchers by key
//! - `event`: events and responses
//! - `fragment`: splitting of large responses
//! - `slab`: storage of watchers
//! - `error`: error types
#![doc = include_str!("../README.md")]
//!
//! # Invariants
//!
//! - A stream has received every matching event up to the watcher's `seen` revision, and no later one.
//! - A short buffer of recent batches covers the events that are published during a scan of history.
#![forbid(unsafe_code)]

mod catch_up;
mod error;
mod event;
mod fragment;
mod group;
mod hub;
mod index;
#[cfg(feature = "mutants")]
pub mod mutant;
mod range;
mod slab;
mod supply;
mod tree;

pub use catch_up::{
    CATCH_UP_BYTES_MAX, CATCH_UP_EVENTS_MAX, CATCH_UP_REVISIONS_MAX, CATCH_UP_WATCHERS_MAX, CatchUp,
    CaughtUp, History,
};
pub use error::{CreateError, HistoryError};
pub use event::{Event, EventKind, Events, Response, ResponseKind};
pub use fragment::fragments;
pub use hub::{Counts, Hub, Options, StreamId, WatchId};
pub use index::RangeIndex;
pub use range::KeyRange;
