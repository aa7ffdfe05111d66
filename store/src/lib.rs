#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! - `store`, `options`: the handle, its opening and its threads
//! - `engine`: the state that all handles share
//! - `commit`, `space`: group commit, and the reserve for a full disk
//! - `awaited`, `listener`: writes of async tasks, and their wakers
//! - `transaction`, `deadlines`: writes, and the times at which keys expire
//! - `snapshot`, `watcher`: reads of states and of changes
//! - `chores`, `history_size`: compaction, its limits, and shrinking
//! - `copy`: copies of the file
//! - `keys`, `entry`, `error`: arguments and results
//!
//! # File
//!
//! The file is that of `stanchion-mvcc`. The lease of a key is its deadline in milliseconds since 1970. A record in the bucket
//! `meta` marks the file, because the leases of other programs have another meaning.
//!
//! # Invariants
//!
//! - Nothing above the durable revision is shown outside a transaction, and no compaction passes it.
//! - The writer has the deadlines of the newest revision, and readers have those of the durable one.
//! - A rollback holds the writer's lock, so no transaction builds on a lost revision afterwards.
//! - Each commit holds the writer's lock until it has taken its changes, so no transaction enters the file without its space.
#![forbid(unsafe_code)]

mod awaited;
mod chores;
mod commit;
mod copy;
mod deadlines;
mod engine;
mod entry;
mod error;
mod history_size;
mod keys;
mod listener;
mod options;
mod snapshot;
mod space;
mod store;
mod transaction;
mod watcher;

pub use bytes::Bytes;
pub use stanchion_disk as disk;

pub use entry::{Entry, Event};
pub use error::{Cause, Error, Result};
pub use keys::Keys;
pub use options::Options;
pub use snapshot::{Range, Snapshot};
pub use store::Store;
pub use transaction::Transaction;
pub use watcher::{History, Watcher};
