#![doc = include_str!("../README.md")]
//!
//! # Reading order
//!
//! [`Wal`] writes a log. [`Opening`] and [`Replay`] return the valid entries, [`Records`] returns all records with
//! their positions. Segments are named `<seq>-<index>.wal`, and one CRC-32C continues through all their records.
//!
//! The crate does not interpret the data of entries, and accesses files only through [`stanchion_disk`].
//!
//! | modules | topic |
//! |---|---|
//! | `record`, `entry`, `frame`, `proto`, `crc`, `name` | format |
//! | `segment`, `torn`, `records` | reading; torn ends and damage |
//! | `replay`, `order` | which entries count: overwritten ones, gaps, terms, snapshots |
//! | `open`, `draft`, `repair`, `dir`, `held` | creation, opening, truncation of a torn end, locks and removal of segments |
//! | `wal`, `job`, `pipeline`, `zeros` | append, sync, next segment, zeros behind the log |
//! | `end`, `salvage` | durable end, which reveals lost records; a new log from the sound rest of a damaged one |
//! | `committer` | group commit for several threads |
//! | `journal` | calls for programs without terms and snapshot files |
//!
//! # Invariants
//!
//! - `append` encodes into memory. `begin_sync` returns a job with one write and one `fdatasync`, which any thread may run
//!   while others append. `finish_sync` takes its result. A call that needs the file meanwhile waits for the job.
//! - Space after the last record contains zeros. A sector that was never written is thus recognizable, which separates a
//!   torn write from damage.
//! - Length fields and record types are outside the checksum. The reader therefore accepts only the one encoding that
//!   writers produce, and tests whether one flipped bit explains an invalid length.
//! - A failed sync closes the handle. A full disk does not: unwritten records stay queued.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | `RWF_DSYNC` or direct I/O instead of `fdatasync` | no difference |

mod committer;
mod dir;
mod draft;
mod end;
mod entry;
mod error;
mod frame;
mod held;
mod job;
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
pub use job::{SyncDone, SyncJob};
pub use name::SegmentName;
pub use open::{Opening, Options, SEGMENT_SIZE};
pub use order::OrderError;
pub use pipeline::Prepare;
pub use read_entry::read_entry;
pub use record::{HardState, Record, SnapshotMark};
pub use records::{Bookmark, End, Position, Records};
pub use repair::Repair;
pub use replay::{Recovery, Replay, newest_snapshot, valid_snapshots, verify};
pub use salvage::Salvaged;
pub use wal::Wal;
