//! Cache of the results of long range reads.
//!
//! The file stores rows by revision, so the rows of a range are far apart, and each lookup waits for memory. Clients often
//! read the same range again after few changes. The unchanged rows are then copied from the previous result.
//!
//! The index decides which revisions a result contains, and a row never changes. So no write has to invalidate the cache.
//! Keys only serve to find a revision in it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use stanchion_sync::Mutex;

use crate::kv::user_key;
use crate::range::{Bounded, ROWS_TOGETHER, RowsBuilder, visit_rows, walk_to_limit};
use crate::read::{ReadTxn, readable};
use crate::{DeferredRows, KeyRange, RangeEnd, RangeOptions, RangeResult, Result, Revision, Rows, SortOrder};

/// Minimum number of rows of a cached result.
const ROWS_MIN: usize = ROWS_TOGETHER;

/// Maximum memory of all results in bytes (16 MiB). A full cache keeps its results, so a scan of the store replaces none.
const BYTES_MAX: usize = 16 << 20;

/// Memory for the revision and the position of a row, in bytes.
const ROW_OVERHEAD: usize = size_of::<(Revision, Range<usize>)>();

/// Expected size of a result; see [`Store::estimate_cached_range`](crate::Store::estimate_cached_range).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSize {
    /// Number of pairs.
    pub pairs: u64,
    /// Size of the encoded pairs in bytes.
    pub bytes: u64,
}

/// Recent results of one store.
#[derive(Debug, Default)]
pub(crate) struct RangeCache(Mutex<Results>);

#[derive(Debug, Default)]
struct Results {
    by_last_key: BTreeMap<Vec<u8>, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    result: Arc<Cached>,
    /// Whether a read has returned this result since the last call of [`RangeCache::trim`].
    is_used: bool,
}

/// Rows in ascending order of their keys, with their revisions.
#[derive(Debug)]
struct Cached {
    rows: Rows,
    revisions: Vec<Revision>,
    /// Memory in bytes.
    bytes: usize,
}

impl Cached {
    /// Key of a row. That of a damaged row is empty, which only causes misses.
    fn key(&self, row: usize) -> &[u8] {
        user_key(self.rows.row(row)).unwrap_or_default()
    }

    /// Position of the first row with a key for which `is_before` is false.
    fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.rows.partition_point(|row| is_before(user_key(row).unwrap_or_default()))
    }
}

/// Consecutive rows of a cached result that a new result contains too.
struct Run {
    source: Arc<Cached>,
    rows: Range<usize>,
    /// Position of the first row in the new result.
    position: usize,
}

/// Origins of the rows of a new result.
#[derive(Default)]
struct Plan {
    /// Revisions of all rows.
    revisions: Vec<Revision>,
    runs: Vec<Run>,
    /// Revisions of the rows outside the runs.
    missing: Vec<Revision>,
}

/// The rows of a [`Plan`].
enum Built {
    Whole(Arc<Cached>),
    Deferred(DeferredRows),
}

impl Plan {
    /// Appends a row, with its place in the cache if it has one.
    fn push(&mut self, revision: Revision, found: Option<(&Arc<Cached>, usize)>) {
        let position = self.revisions.len();
        self.revisions.push(revision);
        let Some((source, row)) = found else { return self.missing.push(revision) };
        match self.runs.last_mut() {
            Some(run)
                if Arc::ptr_eq(&run.source, source)
                    && (run.rows.end, run.position + run.rows.len()) == (row, position) =>
            {
                run.rows.end += 1;
            }
            _ => self.runs.push(Run { source: source.clone(), rows: row..row + 1, position }),
        }
    }

    /// Builds the result. If it equals a cached one, both share their memory.
    fn run(self, txn: &ReadTxn, options: &RangeOptions, bytes_max: usize) -> Result<Built> {
        if let [Run { source, .. }] = &self.runs[..]
            && source.revisions == self.revisions
            && source.rows.framed().len() <= bytes_max
        {
            return Ok(Built::Whole(source.clone()));
        }
        let mut out = RowsBuilder::within(self.revisions.len(), bytes_max);
        let mut runs = self.runs.iter().peekable();
        let mut copy_runs = |out: &mut RowsBuilder| {
            while let Some(run) = runs.next_if(|run| run.position == out.len()) {
                out.extend(&run.source.rows, run.rows.clone());
            }
        };
        copy_runs(&mut out);
        visit_rows(&txn.rows.reader()?, &self.missing, |row| {
            out.push(&row);
            copy_runs(&mut out);
        })?;
        let bytes = out.capacity() + self.revisions.capacity() * ROW_OVERHEAD;
        Ok(match out.finish_or_defer(options, || self.revisions.iter().copied()) {
            (rows, None) => Built::Whole(Arc::new(Cached { rows, revisions: self.revisions, bytes })),
            (_, Some(rows)) => Built::Deferred(rows),
        })
    }
}

/// Finds rows in the cache, in ascending order of their keys.
struct Cursor<'c> {
    cache: &'c RangeCache,
    /// `None` if the cache has no further keys.
    result: Option<Arc<Cached>>,
    /// Next row of `result`.
    row: usize,
}

impl<'c> Cursor<'c> {
    fn new(cache: &'c RangeCache, key: &[u8]) -> Self {
        let result = cache.result_from(key);
        let row = result.as_ref().map_or(0, |result| result.partition_point(|cached| cached < key));
        Self { cache, result, row }
    }

    /// Returns the cached result that contains `revision` of `key`, and the position of the row.
    fn find(&mut self, key: &[u8], revision: Revision) -> Option<(&Arc<Cached>, usize)> {
        let result = self.result.as_ref()?;
        let is_passed = |row: &usize| result.revisions[*row] != revision && result.key(*row) < key;
        self.row += (self.row..result.revisions.len()).take_while(is_passed).count();
        if self.row == result.revisions.len() {
            *self = Self::new(self.cache, key);
        }
        let result =
            self.result.as_ref().filter(|result| result.revisions.get(self.row) == Some(&revision))?;
        self.row += 1;
        Some((result, self.row - 1))
    }
}

impl RangeCache {
    /// Reads like [`ReadTxn::range_within`]. All transactions must belong to the same store.
    pub(crate) fn read(
        &self,
        txn: &ReadTxn,
        range: KeyRange<'_>,
        options: &RangeOptions,
        bytes_max: usize,
    ) -> Result<Bounded> {
        let Some(expected) = cacheable_rows(txn, range, options) else {
            return txn.range_within(range, options, bytes_max);
        };
        let main = readable(options.revision, txn.current, txn.compacted)?;
        let mut plan = Plan { revisions: Vec::with_capacity(expected), ..Plan::default() };
        let mut cursor = Cursor::new(self, range.start);
        let more = walk_to_limit(&txn.index, range, main, options, |key, revision| {
            plan.push(revision, cursor.find(key, revision));
        });
        let count = if more { txn.count(range, main)? } else { plan.revisions.len() as u64 };
        let (rows, deferred) = match plan.run(txn, options, bytes_max)? {
            Built::Whole(result) => {
                let rows = result.rows.clone();
                if rows.len() >= ROWS_MIN {
                    self.insert(result);
                }
                (rows, None)
            }
            Built::Deferred(rows) => (Rows::default(), Some(rows)),
        };
        Ok((RangeResult { rows, count, more }, deferred))
    }

    /// Estimates the size of a result from a cached one that has at least half of its rows.
    pub(crate) fn estimate(
        &self,
        txn: &ReadTxn,
        range: KeyRange<'_>,
        options: &RangeOptions,
    ) -> Option<RangeSize> {
        let main = readable(options.revision, txn.current, txn.compacted).ok()?;
        let pairs = cacheable_rows(txn, range, options).filter(|_| txn.index.is_recent(main))?;
        let cached = self.result_from(range.start)?;
        let end = cached.partition_point(|key| key < range.start || range.contains(key));
        let known = end.saturating_sub(cached.partition_point(|key| key < range.start));
        let average = cached.rows.framed().len() / cached.rows.len();
        (known >= pairs / 2).then_some(RangeSize { pairs: pairs as u64, bytes: (pairs * average) as u64 })
    }

    /// The first result that ends at `key` or later.
    fn result_from(&self, key: &[u8]) -> Option<Arc<Cached>> {
        let results = self.0.lock();
        let mut later = results.by_last_key.range::<[u8], _>((Bound::Included(key), Bound::Unbounded));
        later.next().map(|(_, entry)| entry.result.clone())
    }

    /// Adds a result if there is room. It replaces the results that end within its keys.
    fn insert(&self, result: Arc<Cached>) {
        let (first, last) = (result.key(0).to_vec(), result.key(result.rows.len() - 1).to_vec());
        if first > last {
            // The rows are damaged.
            return;
        }
        let mut results = self.0.lock();
        let replaced: Vec<_> = results.by_last_key.extract_if(first..=last.clone(), |_, _| true).collect();
        results.bytes -= replaced.iter().map(|(_, entry)| entry.result.bytes).sum::<usize>();
        if results.bytes + result.bytes <= BYTES_MAX {
            results.bytes += result.bytes;
            results.by_last_key.insert(last, Entry { result, is_used: true });
        }
        // Other readers need not wait until the replaced results are freed.
        drop(results);
    }

    /// Removes the results that no read has returned since the previous call.
    pub(crate) fn trim(&self) {
        let mut results = self.0.lock();
        results.by_last_key.retain(|_, entry| std::mem::take(&mut entry.is_used));
        results.bytes = results.by_last_key.values().map(|entry| entry.result.bytes).sum();
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = Default::default();
    }
}

/// Expected number of rows of a read that returns many stored rows in ascending order of their keys; otherwise `None`.
fn cacheable_rows(txn: &ReadTxn, range: KeyRange<'_>, options: &RangeOptions) -> Option<usize> {
    let is_ascending = options.is_in_key_order() && options.sort_order != SortOrder::Descend;
    if range.end == RangeEnd::Single || !is_ascending || options.keys_only || options.count_only {
        return None;
    }
    Some(options.most().min(txn.index.count_live(range) as usize)).filter(|rows| *rows >= ROWS_MIN)
}
