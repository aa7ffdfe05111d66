#![doc = include_str!("../README.md")]
//!
//! # Files
//!
//! `wal/` is a log of `stanchion-wal`. Its metadata contains the first members. `snap/` is a directory of `stanchion-snap`.
//!
//! # Modules
//!
//! - `node`: the order of storing, sending and applying
//! - `storage`: opening, and the order of the writes
//! - `entries`: terms, places and the cache of the entries
//!
//! # Invariants
//!
//! - A snapshot counts when its file, its record in the log and a commit index that reaches it are durable. They are written
//!   in this order, and only then is anything older removed.
//! - The log contains a term before the entries of that term, and entries before a commit index that covers them.
//! - An entry leaves the cache only after it is in the file.
#![forbid(unsafe_code)]

mod end;
mod entries;
mod error;
mod node;
mod storage;

pub use stanchion_disk as disk;
pub use stanchion_raft as raft;

pub use error::{Cause, Error, Result};
pub use node::{Node, StateMachine};
pub use storage::{DiskStorage, Options};
