#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! - `revision`, `kv`, `pb`: encoding of rows
//! - `index`: in-memory index of keys and revisions
//! - `buffer`, `changes`, `commit`, `file`: the path of rows and records to the file
//! - `read`, `range`, `prefix`, `history`, `write`: transactions
//! - `range_cache`: results of long ranges, for the next read of the same keys
//! - `watch`: history for watchers
//! - `checkpoint`: copy of the index that shortens the next start
//! - `checksums`: detection of damage
//! - `compact`, `shrink`, `restore`, `hash`: operations on all rows
//! - `schema`: the other buckets; `records` changes them in a file that no store uses
//! - `store`: the shared state and its locks

mod buffer;
mod changes;
mod checkpoint;
mod checksums;
mod cold;
mod commit;
mod compact;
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
mod scan;
pub mod schema;
mod shrink;
mod store;
#[cfg(feature = "watch")]
mod watch;
mod write;

pub use stanchion_disk as disk;

pub use crate::checkpoint::{CheckpointExtent, CheckpointSizes};
pub use crate::checksums::DamageHandler;
pub use crate::cold::PlannedRead;
pub use crate::commit::{CommitSchedule, Committed};
pub use crate::compact::{CompactionProgress, CompactionStep};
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
pub use crate::write::{Deleted, Event, Put, ROW_MAX, WriteTxn, Written};
