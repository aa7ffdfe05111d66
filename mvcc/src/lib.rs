#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! The store maps revisions to encoded `KeyValue` messages in a `bolt` file.
//!
//! - `revision`, `kv`, `pb`: encoding of rows
//! - `index`: copy-on-write B+tree in memory that maps each key to its revisions; inner nodes count live keys
//! - `buffer`, `changes`, `commit`, `file`: the path of rows and records to the file; `rollback` discards them
//! - `read`, `range`, `prefix`, `history`, `write`: transactions
//! - `range_cache`: results of long ranges, for the next read of the same keys
//! - `watch`: history for watchers
//! - `checkpoint`: copy of the index that shortens the next start
//! - `checksums`: detection of damage
//! - `compact`, `shrink`, `restore`, `hash`: operations on all rows
//! - `schema`: the other buckets; `records` changes them in a file that no store uses
//! - `store`: the shared state and its locks
//!
//! # Invariants
//!
//! - Rows never change. Only compaction removes them from the file, and a rollback from the buffers.
//! - The range cache needs no invalidation: the index selects the revisions of a result, and the cache only supplies their
//!   rows.
//! - Every readable revision has its rows in a write buffer or in the file version that its readers hold.
//! - The index and term of the last applied entry are stored in the same transaction as its effects.
//! - No lock is held during a disk sync, except the committer's own.
//! - A checkpoint belongs to a database if the database contains its random ID. The documentation of module `checkpoint`
//!   lists the possible changes of a data directory, and why no wrong index is used.
//! - The rows replace a damaged part of a checkpoint. The store therefore keeps its first version of the file until all
//!   parts are loaded.
//! - Every scan by revision goes through `scan.rs`, which compares each row with its neighbours and its value. A damaged
//!   revision is an error, and never the end of a scan.
//! - Each row has a checksum in memory and in the checkpoint. Their sum is part of each commit, in places that etcd
//!   ignores. A start can therefore check the rows after a loss of their checksums, and every copy of the file proves
//!   itself.
//! - A commit of another program removes that proof. The store is then not verified until its owner has compared it with
//!   other copies.
//! - Compaction removes a row only after a checkpoint includes its deletion or replacement.
//! - The store does not know leases, watchers or raft. It returns events, and takes an index as an argument.
//! - Leaves of the index store four bytes of each key and its newest revision. A lookup therefore waits for memory once
//!   before it reads the row, and the row confirms the key.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | a reader lock with one part per thread | reads equal, puts 12 % slower |
//! | a cursor that steps across pages for ranges | rows in random places 20 % slower |

mod buffer;
mod changes;
mod checkpoint;
mod checksums;
mod cold;
mod commit;
mod compact;
mod deferred;
mod error;
mod file;
mod hash;
mod history;
mod index;
mod kv;
#[cfg(feature = "mutants")]
pub mod mutant;
mod pb;
mod prefix;
mod range;
mod range_cache;
mod read;
mod records;
mod restore;
mod revision;
mod rollback;
mod scan;
pub mod schema;
mod shrink;
mod store;
#[cfg(feature = "watch")]
mod watch;
mod write;

pub use stanchion_disk as disk;

pub use crate::checkpoint::{CheckpointExtent, CheckpointSizes};
pub use crate::checksums::{DamageHandler, row_sum, stored_row_sum};
pub use crate::cold::PlannedRead;
pub use crate::commit::{CommitSchedule, Committed};
pub use crate::compact::{CompactionProgress, CompactionStep};
pub use crate::deferred::DeferredRows;
pub use crate::error::{Error, Result};
pub use crate::file::FileError;
pub use crate::hash::KvHash;
pub use crate::history::History;
pub use crate::index::{KeyMeta, KeyRange, RangeEnd};
pub use crate::kv::KeyValueRef;
pub use crate::pb::DecodeError;
pub use crate::prefix::Prefix;
pub use crate::range::{RangeOptions, RangeResult, RevisionFilter, Rows, SortOrder, SortTarget};
pub use crate::range_cache::RangeSize;
pub use crate::read::{FileRecords, ReadTxn};
pub use crate::records::RecordEditor;
pub use crate::revision::{EncodedRowKey, REVISION_LEN, Revision, RowKey, TOMBSTONE_LEN};
pub use crate::schema::Applied;
pub use crate::shrink::ShrinkStep;
pub use crate::store::{LeaseKey, Recovered, Store, StoreOptions, StoreSettings};
pub use crate::write::{Deleted, Event, Put, ROW_MAX, ROW_OVERHEAD, WriteTxn, Written};
