// The first program of the README needs the feature.
#![cfg_attr(any(feature = "running", not(doctest)), doc = include_str!("../README.md"))]
//!
//! # Files
//!
//! `wal/` is a log of `stanchion-wal`. Its metadata contains the first members. `snap/` is a directory of `stanchion-snap`.
//!
//! The metadata begins with the format: `stanchion-raftlog 1` for a [`DiskStorage`], and `stanchion-replica 2` for a [`Replica`]. A
//! replica's entry has commands, each after its length, and ends with the tag of their proposal. Its snapshot has the addresses, and the state
//! is a [`stream`] in `snap/INDEX.snap.db`, which is durable first. The file `snap/lost` marks a log that contradicts that of the group.
//!
//! # Modules
//!
//! - `running`: the thread, the handle and the network of a running node
//! - `replica`: requests and their results, members, and jobs for snapshots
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
mod replica;
#[cfg(feature = "running")]
mod running;
mod storage;

pub use stanchion_disk as disk;
pub use stanchion_raft as raft;
pub use stanchion_snap::stream;

pub use error::{Cause, Error, Result};
pub use node::{Node, StateMachine};
pub use replica::{
    COMMAND_LEN_MAX, Change, Failure, Finished, Job, Refusal, Replica, Service, Settings, SnapshotWriter,
    Snapshots,
};
#[cfg(feature = "running")]
pub use running::{Handle, Inbox, Network, Reply, Status, Tcp};
pub use storage::{DiskStorage, Options};
