#![doc = include_str!("../README.md")]

mod ahead;
mod backup;
mod check;
mod children;
mod cold;
mod collect;
mod commit;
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
mod seal;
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
