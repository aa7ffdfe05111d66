//! Builds the key index from the file when the store is opened.
//!
//! In the first phase, each thread reads a part of the rows directly from the mapped file. It collects the data for
//! the index, partitioned by key. In the second phase, each thread sorts partitions and builds their parts of the
//! tree. A partition fits into the CPU cache, which makes sorting fast. Values are read only for checksums. The index
//! does not depend on the number of threads.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::checksums::{NewSums, RowSums, row_sum};
use crate::file::Image;
use crate::index::stored::StoredChange;
use crate::index::{Change, IndexBuilder};
use crate::schema::Table;
use crate::store::LeaseKey;
use crate::{Error, KeyValueRef, Result, Revision, RowKey, kv};

/// Number of tasks per thread. Several small tasks distribute the work evenly.
const PIECES_PER_THREAD: usize = 4;
/// Approximate number of rows per partition.
const PART_ROWS: i64 = 8 << 10;
/// Bytes of the file for which the number of partitions assumes at least one row.
const USUAL_ROW_BYTES: u64 = 256;
/// Maximum number of partitions, so that finding the partition of a row stays cheap.
const PARTS_MAX: usize = 256;
/// Number of rows sampled per partition, to find keys that divide the rows evenly.
const SAMPLES_PER_PART: usize = 4;

/// Highest revision and version that a file may contain. No real store can reach it.
pub(crate) const REVISION_MAX: i64 = 1 << 62;

/// Data read from the file.
#[derive(Debug, Default)]
pub(crate) struct Restored {
    pub(crate) index: IndexBuilder,
    pub(crate) lease_keys: Vec<LeaseKey>,
    /// The checksums of all rows, if they were requested.
    pub(crate) sums: RowSums,
}

/// The data that the index needs from a set of rows.
#[derive(Debug, Default)]
struct Notes {
    /// The keys of all rows, concatenated.
    keys: Vec<u8>,
    rows: Vec<Note>,
}

/// The data that the index needs from one row.
#[derive(Clone, Copy, Debug)]
struct Note {
    /// End of the row's key in `keys`. It starts at the end of the previous key.
    key_end: usize,
    change: Change,
    create: i64,
    version: i64,
    lease: i64,
}

/// A row during sorting.
#[derive(Clone, Copy, Debug)]
struct Item<'a> {
    /// Eight bytes of the key as a number. Equal keys have equal ones.
    prefix: u64,
    key: &'a [u8],
    note: &'a Note,
}

impl Notes {
    fn push(&mut self, changed: &StoredChange<'_>) {
        let StoredChange { key, change, create, version, lease } = *changed;
        self.keys.extend_from_slice(key);
        self.rows.push(Note { key_end: self.keys.len(), change, create, version, lease });
    }

    fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let mut start = 0;
        self.rows.iter().map(move |note| {
            let key = &self.keys[start..note.key_end];
            start = note.key_end;
            Item { prefix: 0, key, note }
        })
    }
}

/// Reads all rows with `threads` threads; 0 uses one thread per processor. `last_main` is the store's revision.
pub(crate) fn restore(image: &Image, last_main: i64, threads: usize, has_sums: bool) -> Result<Restored> {
    let threads = match threads {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        threads => threads,
    };
    let Some((first, _)) = image.rows_from(Revision::default())?.next()? else {
        return Ok(Restored::default());
    };
    // The first row is higher only in a damaged file, which the scans report.
    let first = first.revision.main.min(last_main);
    let pieces = if threads == 1 { 1 } else { threads * PIECES_PER_THREAD };
    // A revision can have many rows.
    let rows = last_main.saturating_sub(first).max((image.size() / USUAL_ROW_BYTES).cast_signed());
    let parts = usize::try_from(rows / PART_ROWS).unwrap_or(PARTS_MAX).clamp(pieces, PARTS_MAX.max(pieces));
    let pivots = pivots(image, first, last_main, parts)?;
    let segments = segments(first, last_main, pieces);
    let read = in_parallel(threads, segments.len(), |i| read_segment(image, segments[i], &pivots, has_sums))?;
    let (read, sums): (Vec<_>, Vec<_>) = read.into_iter().unzip();
    let read = Mutex::new(read);
    let built = in_parallel(threads, pivots.len() + 1, |part| {
        let mine: Vec<_> = read.lock().iter_mut().map(|segment| std::mem::take(&mut segment[part])).collect();
        build_part(&mine)
    })?;
    let mut restored = Restored::default();
    sums.into_iter().for_each(|sums| restored.sums.append(sums));
    for (index, lease_keys) in built {
        restored.index.append(index);
        restored.lease_keys.extend(lease_keys);
    }
    Ok(restored)
}

/// Runs `task` with the numbers 0 to `tasks` − 1 on `threads` threads. Returns the results in order, or the error of
/// the first failed task.
fn in_parallel<T: Send>(
    threads: usize,
    tasks: usize,
    task: impl Fn(usize) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let results: Vec<Mutex<Option<Result<T>>>> = (0..tasks).map(|_| Mutex::new(None)).collect();
    let next = AtomicUsize::new(0);
    let work = || {
        loop {
            let i = next.fetch_add(1, Ordering::Relaxed);
            if i >= tasks {
                return;
            }
            *results[i].lock() = Some(task(i));
        }
    };
    if threads <= 1 || tasks <= 1 {
        work();
    } else {
        std::thread::scope(|scope| {
            for _ in 0..threads.min(tasks) {
                scope.spawn(work);
            }
        });
    }
    results.into_iter().map(|result| result.into_inner().expect("every task was run")).collect()
}

/// Divides a range of main revisions into intervals. The end of an interval is exclusive.
fn segments(first: i64, last: i64, parts: usize) -> Vec<(i64, i64)> {
    let (span, parts) = (i128::from(last) - i128::from(first) + 1, parts as i128);
    let at = |i: i128| (i128::from(first) + span * i / parts) as i64;
    (0..parts)
        .map(|i| (at(i), if i + 1 == parts { i64::MAX } else { at(i + 1) }))
        .filter(|(a, b)| a < b)
        .collect()
}

/// Samples keys that divide the rows into `parts` partitions of similar size.
fn pivots(image: &Image, first: i64, last: i64, parts: usize) -> Result<Vec<Vec<u8>>> {
    if parts == 1 {
        return Ok(Vec::new());
    }
    let mut samples = Vec::new();
    let places = segments(first, last, parts * SAMPLES_PER_PART);
    for (from, _) in &places {
        let mut rows = image.rows_from(Revision::new(*from, 0))?;
        for _ in 0..parts * SAMPLES_PER_PART / places.len() {
            let Some((row, value)) = rows.next()? else { break };
            samples.push(kv::user_key(value).map_err(|e| Error::row(&row.encode(), e))?);
        }
    }
    samples.sort_unstable();
    let pivots = (1..parts).filter_map(|i| samples.get(samples.len() * i / parts));
    let mut pivots: Vec<_> = pivots.map(|key| key.to_vec()).collect();
    // A key that was sampled several times must not create empty partitions.
    pivots.dedup();
    Ok(pivots)
}

/// Reads the rows of a segment and adds them to the partitions between the pivots, in revision order.
fn read_segment(
    image: &Image,
    (from, to): (i64, i64),
    pivots: &[Vec<u8>],
    has_sums: bool,
) -> Result<(Vec<Notes>, NewSums)> {
    let mut parts: Vec<Notes> = (0..=pivots.len()).map(|_| Notes::default()).collect();
    let prefixes: Vec<u64> = pivots.iter().map(|pivot| prefix(pivot)).collect();
    let mut sums = NewSums::default();
    image.rows_from(Revision::new(from, 0))?.visit_until(to - 1, |row, value| {
        if has_sums {
            sums.push(row.revision, row_sum(row, value));
        }
        let changed = change_of(row, value)?;
        let own = prefix(changed.key);
        let mut part = prefixes.partition_point(|other| *other < own);
        if prefixes.get(part) == Some(&own) {
            part += pivots[part..].partition_point(|pivot| &pivot[..] <= changed.key);
        }
        parts[part].push(&changed);
        Ok(())
    })?;
    Ok((parts, sums))
}

/// Visits the rows with main revisions from `from` to `to` in order, as changes for the index.
pub(crate) fn changes(
    image: &Image,
    from: i64,
    to: i64,
    mut visit: impl FnMut(StoredChange<'_>),
) -> Result<()> {
    image
        .rows_from(Revision::new(from, 0))?
        .visit_until(to, |row, value| change_of(row, value).map(&mut visit))
}

/// Decodes a row. Checks that its numbers are low enough to be incremented without overflow.
#[inline(always)]
pub(crate) fn change_of(row: RowKey, value: &[u8]) -> Result<StoredChange<'_>> {
    let invalid = |what: String| Error::record(Table::Key.name(), &row.encode(), what);
    let KeyValueRef { key, create_revision: create, version, lease, .. } =
        KeyValueRef::decode(value).map_err(|e| Error::row(&row.encode(), e))?;
    if ![create, version].iter().all(|number| (0..=REVISION_MAX).contains(number)) {
        return Err(invalid(format!("create revision {create} or version {version} is out of range")));
    }
    let Revision { main, sub } = row.revision;
    let sub = u32::try_from(sub).map_err(|_| invalid(format!("sub revision {sub} is too large")))?;
    Ok(StoredChange { key, change: Change { main, sub, tombstone: row.tombstone }, create, version, lease })
}

/// Builds the part of the index for one partition from the notes of all segments.
fn build_part(notes: &[Notes]) -> Result<(IndexBuilder, Vec<LeaseKey>)> {
    let mut items = Vec::with_capacity(notes.iter().map(|notes| notes.rows.len()).sum());
    notes.iter().for_each(|notes| items.extend(notes.items()));
    sort(&mut items, 0);
    let (mut index, mut lease_keys, mut changes) = (IndexBuilder::default(), Vec::new(), Vec::new());
    for rows in items.chunk_by(|a, b| a.prefix == b.prefix && a.key == b.key) {
        changes.clear();
        for Item { note: Note { change, .. }, .. } in rows {
            // A tombstone of a deleted key has no effect, so skip repeated ones.
            if !(change.tombstone && changes.last().is_some_and(|before: &Change| before.tombstone)) {
                changes.push(*change);
            }
        }
        let (first, last) = (rows[0], rows[rows.len() - 1]);
        index.push(first.key, first.note.create, first.note.version, &changes);
        if !last.note.change.tombstone && last.note.lease != 0 {
            lease_keys.push(LeaseKey { lease: last.note.lease, key: Bytes::copy_from_slice(last.key) });
        }
    }
    Ok((index, lease_keys))
}

/// Shorter slices are sorted by comparing whole keys.
const SMALL: usize = 24;

/// Sorts rows by key, then by revision. All keys must have the same first `depth` bytes.
///
/// The next eight bytes of each key are stored next to the row and compared as one number. This avoids a memory access
/// per comparison.
fn sort(items: &mut [Item<'_>], depth: usize) {
    if items.len() < SMALL || items.iter().all(|item| item.key.len() <= depth) {
        return sort_small(items, depth);
    }
    for item in items.iter_mut() {
        item.prefix = prefix(&item.key[depth.min(item.key.len())..]);
    }
    items.sort_unstable_by_key(|item| item.prefix);
    for same in items.chunk_by_mut(|a, b| a.prefix == b.prefix) {
        // If a key ends within these eight bytes, its padding is equal to zero bytes of another key. Compare the whole
        // keys instead.
        if same.len() > 1 && same.iter().any(|item| item.key.len() < depth + 8) {
            sort_small(same, depth);
        } else if same.len() > 1 {
            sort(same, depth + 8);
        }
    }
}

fn sort_small(items: &mut [Item<'_>], depth: usize) {
    let rest = |key: &'_ [u8]| -> usize { depth.min(key.len()) };
    items.sort_unstable_by(|a, b| {
        let keys = a.key[rest(a.key)..].cmp(&b.key[rest(b.key)..]);
        let at = |item: &Item<'_>| (item.note.change.main, item.note.change.sub);
        keys.then_with(|| at(a).cmp(&at(b)))
    });
}

#[inline]
fn prefix(key: &[u8]) -> u64 {
    if let Some(bytes) = key.first_chunk() {
        return u64::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 8];
    bytes[..key.len()].copy_from_slice(key);
    u64::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_are_sorted_by_key_and_revision(
            keys in proptest::collection::vec(proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(255)], 0..20), 0..300),
        ) {
            let mut notes = Notes::default();
            for (main, key) in keys.iter().enumerate() {
                let change = Change { main: main as i64, sub: 0, tombstone: false };
                notes.push(&StoredChange { key, change, create: 0, version: 0, lease: 0 });
            }
            let mut items: Vec<_> = notes.items().collect();
            sort(&mut items, 0);
            let mut expected: Vec<_> = keys.iter().enumerate().map(|(main, key)| (&key[..], main as i64)).collect();
            expected.sort_unstable();
            prop_assert_eq!(items.iter().map(|item| (item.key, item.note.change.main)).collect::<Vec<_>>(), expected);
        }

        #[test]
        fn segments_cover_every_revision_once(first in 1i64..50, len in 0i64..100, parts in 1usize..9) {
            let segments = segments(first, first + len, parts);
            prop_assert_eq!(segments[0].0, first);
            prop_assert_eq!(segments[segments.len() - 1].1, i64::MAX);
            prop_assert!(segments.windows(2).all(|pair| pair[0].1 == pair[1].0));
        }
    }
}
