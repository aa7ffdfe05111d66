#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! The file consists of two meta pages, branch and leaf pages, and free pages.
//!
//! | modules | topic |
//! |---|---|
//! | `format`, `page`, `snapshot`, `map` | checked reading of the mapped file; the only `unsafe` code |
//! | `db`, `open`, `scan` | opening, locks, search for free pages |
//! | `tree`, `cursor`, `range`, `descent`, `search`, `finder`, `together`, `leaf_hints` | lookups |
//! | `write`, `node`, `overlay`, `children` | changed pages of a transaction |
//! | `commit`, `spill`, `output`, `ahead` | writing them |
//! | `free_set`, `freelist` | free pages |
//! | `shrink`, `relocate` | online shrinking |
//! | `check`, `inspect` | tools |
//!
//! # Invariants
//!
//! - A page that a reader's snapshot reaches is never written. A page freed by a commit is reused after the last older
//!   reader has ended.
//! - Of the two meta pages, the newest valid one counts.
//! - The search for free pages visits every page of the tree. It may run after opening; until its end, commits append to
//!   the file.
//! - A lookup interpolates the position from the first eight bytes of neighbouring keys. Ascending keys are found at once;
//!   other keys cost at most twice a binary search. Predicted pages are prefetched but never read before the lookup reaches
//!   them.
//! - Shrinking moves pages from the end of the file into free pages. The file never becomes shorter than a registered
//!   reader or either meta page needs.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | huge pages for the mapped file | reads 5 to 10 % faster, but the page cache must hold the file in pieces of 2 MiB |
//! | a second thread that writes pages during a commit | faster alone, but takes a core from clients and breaks deterministic simulation |
//! | marks on the path to leaves that may be too small | deletes of ascending keys 4 % slower |

mod ahead;
mod backup;
mod check;
mod children;
mod cold;
mod collect;
mod commit;
mod commit_checksum;
mod compact;
mod cursor;
mod cursor_mut;
mod db;
mod descent;
mod error;
mod finder;
mod format;
mod free_set;
mod freelist;
mod inspect;
mod leaf_hints;
mod map;
mod memory;
#[cfg(feature = "mutants")]
pub mod mutant;
mod node;
mod open;
mod output;
mod overlay;
mod page;
mod range;
mod raw;
mod read;
mod relocate;
mod scan;
mod search;
mod shrink;
mod snapshot;
mod spill;
mod sync;
mod together;
mod totals;
mod tree;
mod write;

pub use stanchion_disk as disk;

pub use check::Finding;
pub use cursor::{Bucket, Cursor, Entry};
pub use cursor_mut::{CursorMut, OwnedEntry};
pub use db::{Db, DbStats, Options};
pub use error::{Error, Result};
pub use finder::Finder;
pub use format::{MAX_KEY_SIZE, MAX_VALUE_SIZE, Meta, RawMeta};
pub use inspect::{BucketStats, PageInfo, PageKind};
pub use range::Range;
pub use raw::{RawContent, RawElement, RawFile, RawPage};
pub use read::ReadTx;
pub use shrink::ShrinkReport;
pub use totals::PageTotals;
pub use write::{BucketMut, WriteTx};

/// Configuration for a property test. Miri runs only one case, because each takes seconds.
#[cfg(test)]
fn cases(number: u32) -> proptest::test_runner::Config {
    proptest::test_runner::Config::with_cases(if cfg!(miri) { 1 } else { number })
}
