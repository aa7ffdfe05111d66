#![doc = include_str!("../README.md")]
//!
//! # Reading order
//!
//! [`Wal`] writes a log. [`Opening`] and [`Replay`] return the valid entries, [`Records`] returns all records with
//! their positions. In the source, `record` defines the format, `segment` and `torn` distinguish torn writes from
//! damage, and `wal` determines the order of disk operations.
//!
//! The crate does not interpret the data of entries, and accesses files only through [`stanchion_disk`].

mod committer;
mod dir;
mod end;
mod entry;
mod error;
mod frame;
mod journal;
#[cfg(feature = "mutants")]
pub mod mutant;
mod name;
mod open;
mod order;
mod pipeline;
mod proto;
#[cfg(feature = "raft")]
mod raft;
mod read_entry;
mod record;
mod records;
mod repair;
mod replay;
mod salvage;
mod segment;
mod torn;
mod wal;
mod zeros;

pub use stanchion_disk as disk;
pub use stanchion_disk::SnapshotId;

pub use committer::Committer;
pub use dir::{exists, purge};
pub use end::DurableEnd;
pub use entry::{ENTRY_NORMAL, Entry, EntryRef};
pub use error::{Damage, Error, Result, Torn};
pub use name::SegmentName;
pub use open::{Opening, Options, SEGMENT_SIZE};
pub use order::OrderError;
pub use pipeline::Prepare;
pub use read_entry::read_entry;
pub use record::{HardState, Record, SnapshotMark};
pub use records::{End, Position, Records};
pub use repair::Repair;
pub use replay::{Recovery, Replay, newest_snapshot, valid_snapshots, verify};
pub use salvage::Salvaged;
pub use wal::{SyncDone, SyncJob, Wal};
