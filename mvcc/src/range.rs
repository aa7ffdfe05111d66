//! Range reads with limit, filters, sort order and projection.
//!
//! This module builds a result from the index and the stored rows. The caller checks that the revision is readable,
//! and provides access to the rows.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;
use stanchion_protobuf::varint_len;

use crate::index::KeyIndex;
use crate::kv::user_key;
use crate::{DeferredRows, Error, KeyMeta, KeyRange, KeyValueRef, RangeEnd, Result, Revision, pb};

/// Number of the protobuf field `kvs` in a `RangeResponse`; see [`Rows::framed`].
const KVS_FIELD: u8 = 2;

/// Sort key of a range result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// Number of puts since the key was created.
    Version,
    /// Revision of the put that created the key.
    Create,
    /// Revision of the last put.
    Mod,
    /// The value, compared bytewise.
    Value,
}

/// Sort order of a range result. Pairs with equal sort keys stay in key order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Ascending by key. With another sort target, only the first `limit` + 1 keys are read and then sorted in
    /// ascending order.
    #[default]
    None,
    /// Ascending, over the whole range.
    Ascend,
    /// Descending, over the whole range.
    Descend,
}

/// Options of a range read. The default reads all pairs at the current revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeOptions {
    /// Main revision to read; 0 or less stands for the current one.
    pub revision: i64,
    /// Maximum number of pairs to return; 0 = unlimited.
    pub limit: usize,
    /// Return only the count.
    pub count_only: bool,
    /// Return keys, revisions and versions, without values and leases.
    pub keys_only: bool,
    /// Sort key.
    pub sort_target: SortTarget,
    /// Sort order.
    pub sort_order: SortOrder,
    /// Return only pairs within these bounds.
    pub filter: RevisionFilter,
}

impl RangeOptions {
    /// Whether the result has all keys in index order, without sorting or filtering.
    pub(crate) fn is_in_key_order(&self) -> bool {
        self.sort_target == SortTarget::Key && self.filter.is_off()
    }

    fn projection(&self) -> Projection {
        match (self.keys_only, self.sort_target) {
            (false, _) => Projection::Whole,
            (true, SortTarget::Value) => Projection::KeyAndLease,
            (true, _) => Projection::Key,
        }
    }

    /// Maximum number of pairs to return.
    pub(crate) fn most(&self) -> usize {
        if self.limit == 0 { usize::MAX } else { self.limit }
    }
}

/// The parts of a pair in a result. All have its revisions and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Projection {
    Whole,
    Key,
    /// Sorting by value reads the rows, and etcd then includes the lease in a result without values.
    KeyAndLease,
}

/// Inclusive bounds for revisions; 0 = no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionFilter {
    /// Lowest `mod_revision`.
    pub min_mod: i64,
    /// Highest `mod_revision`.
    pub max_mod: i64,
    /// Lowest `create_revision`.
    pub min_create: i64,
    /// Highest `create_revision`.
    pub max_create: i64,
}

impl RevisionFilter {
    fn is_off(&self) -> bool {
        *self == Self::default()
    }

    fn passes(&self, meta: &KeyMeta) -> bool {
        let (modified, created) = (meta.revision.main, meta.create_revision);
        (self.min_mod == 0 || modified >= self.min_mod)
            && (self.max_mod == 0 || modified <= self.max_mod)
            && (self.min_create == 0 || created >= self.min_create)
            && (self.max_create == 0 || created <= self.max_create)
    }
}

/// Result of a range read.
#[derive(Clone, Debug, Default)]
pub struct RangeResult {
    /// The pairs.
    pub rows: Rows,
    /// Number of keys in the range at the requested revision, regardless of filters and limit.
    pub count: u64,
    /// Whether the limit excluded further pairs.
    pub more: bool,
}

/// A result, and its rows if they are too large for it.
pub(crate) type Bounded = (RangeResult, Option<DeferredRows>);

/// Free bytes before the first row, for the fields that precede the rows in a response.
const HEADROOM: usize = 64;

/// Encoded `KeyValue` messages in one buffer.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    /// [`HEADROOM`] bytes followed by the rows; empty if there are no rows.
    buffer: Bytes,
    /// Start and end of each message in the buffer, without tag and length.
    spans: Vec<(usize, usize)>,
}

impl Rows {
    /// Number of pairs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there are no pairs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The encoded `KeyValue` at position `i`. Shares the buffer.
    #[must_use]
    pub fn get(&self, i: usize) -> Option<Bytes> {
        let &(start, end) = self.spans.get(i)?;
        Some(self.buffer.slice(start..end))
    }

    /// Shares the buffer for a part of a message from [`iter`](Self::iter), such as its value.
    ///
    /// # Panics
    /// If `part` is neither empty nor in the buffer.
    #[must_use]
    #[inline]
    pub fn share(&self, part: &[u8]) -> Bytes {
        self.buffer.slice_ref(part)
    }

    /// The encoded `KeyValue` messages in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.spans.iter().map(|&(start, end)| &self.buffer[start..end])
    }

    /// All pairs as elements of the repeated protobuf field 2, which is `kvs` in a `RangeResponse`. The bytes can be
    /// sent as part of the response.
    #[must_use]
    pub fn framed(&self) -> &[u8] {
        self.buffer.get(HEADROOM..).unwrap_or_default()
    }

    /// Same as [`framed`](Self::framed), but shares the buffer.
    #[must_use]
    pub fn into_framed(self) -> Bytes {
        self.buffer.slice_ref(self.framed())
    }

    /// Builds a complete response from `head`, [`framed`](Self::framed) and `tail`. The rows are copied only if the
    /// buffer is shared or `head` is longer than 64 bytes.
    #[must_use]
    pub fn framed_between(self, head: &[u8], tail: &[u8]) -> Bytes {
        let start = HEADROOM.checked_sub(head.len());
        match (start, self.buffer.try_into_mut()) {
            (Some(start), Ok(mut whole)) if !whole.is_empty() => {
                whole[start..HEADROOM].copy_from_slice(head);
                whole.extend_from_slice(tail);
                whole.freeze().slice(start..)
            }
            (_, buffer) => {
                let buffer = buffer.map_or_else(|shared| shared, BytesMut::freeze);
                let framed = buffer.get(HEADROOM..).unwrap_or_default();
                [head, framed, tail].concat().into()
            }
        }
    }

    /// The encoded `KeyValue` at position `i`, which must exist.
    pub(crate) fn row(&self, i: usize) -> &[u8] {
        let (start, end) = self.spans[i];
        &self.buffer[start..end]
    }

    /// Position of the first row for which `is_before` is false, found by a binary search.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.spans.partition_point(|&(start, end)| is_before(&self.buffer[start..end]))
    }
}

/// Maximum length of the tag and length before a row.
const FRAME_MAX: usize = 11;
/// Free bytes after the last row, for the fields that follow the rows in a response.
const TAILROOM: usize = 32;
/// Upper bound in bytes for the initial buffer size, which is extrapolated from the first row (4 MiB).
const FORESIGHT_MAX: usize = 4 << 20;
/// Upper bound in bytes for a later extension that is extrapolated (64 MiB).
const GROWTH_MAX: usize = 64 << 20;

/// Collects rows into one buffer. If they exceed a limit, it only counts them.
#[derive(Debug)]
pub(crate) struct RowsBuilder {
    buffer: BytesMut,
    spans: Vec<(usize, usize)>,
    /// Expected number of rows.
    expected: usize,
    len: usize,
    /// Size of the rows with their tags and lengths, in bytes.
    framed_len: usize,
    bytes_max: usize,
}

impl RowsBuilder {
    pub(crate) fn expecting(rows: usize) -> Self {
        Self::within(rows, usize::MAX)
    }

    pub(crate) fn within(expected: usize, bytes_max: usize) -> Self {
        let spans = Vec::with_capacity(expected.min(1024));
        Self { buffer: BytesMut::new(), spans, expected, len: 0, framed_len: 0, bytes_max }
    }

    /// Number of rows so far.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn framed_len(&self) -> usize {
        self.framed_len
    }

    /// Counts rows. Returns whether they are still within the limit.
    fn count(&mut self, rows: usize, framed_len: usize) -> bool {
        self.len += rows;
        self.framed_len += framed_len;
        self.framed_len <= self.bytes_max
    }

    /// Size of the buffer in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Reserves space for a row. Rows of a range often have similar sizes, so the first one determines the initial
    /// buffer size.
    fn make_room(&mut self, len: usize) {
        let needed = len + FRAME_MAX + TAILROOM;
        if self.buffer.is_empty() {
            let all = (len + FRAME_MAX).saturating_mul(self.expected).min(FORESIGHT_MAX).min(self.bytes_max);
            self.buffer.reserve(HEADROOM + needed.max(all + TAILROOM));
            self.buffer.put_bytes(0, HEADROOM);
        } else if self.buffer.capacity() - self.buffer.len() < needed {
            // Each step of growth leaves a copy behind, so the rows so far predict the rest.
            let rest = (self.buffer.len() / self.spans.len().max(1))
                .saturating_mul(self.expected.saturating_sub(self.spans.len()));
            let most = GROWTH_MAX.min(16 * self.buffer.len()).min(self.bytes_max - self.framed_len);
            self.buffer.reserve(needed + rest.saturating_add(rest / 16).min(most));
        }
    }

    pub(crate) fn push(&mut self, row: &[u8]) {
        if self.count(1, framed_len(row.len())) {
            self.make_room(row.len());
            pb::put_message(&mut self.buffer, KVS_FIELD, row);
            self.spans.push((self.buffer.len() - row.len(), self.buffer.len()));
        }
    }

    pub(crate) fn push_projected(&mut self, row: &[u8], at: Revision, projection: Projection) -> Result<()> {
        match projection {
            Projection::Whole => self.push(row),
            Projection::Key => self.push_kv(&KeyValueRef { value: b"", lease: 0, ..decode(row, at)? }),
            Projection::KeyAndLease => self.push_kv(&KeyValueRef { value: b"", ..decode(row, at)? }),
        }
        Ok(())
    }

    /// Appends some rows of `source` with one copy. There must be at least one.
    pub(crate) fn extend(&mut self, source: &Rows, rows: Range<usize>) {
        let from = rows.start.checked_sub(1).map_or(HEADROOM, |before| source.spans[before].1);
        let framed = &source.buffer[from..source.spans[rows.end - 1].1];
        if self.count(rows.len(), framed.len()) {
            self.make_room(source.row(rows.start).len());
            let to = self.buffer.len();
            self.buffer.extend_from_slice(framed);
            self.spans
                .extend(source.spans[rows].iter().map(|(start, end)| (start - from + to, end - from + to)));
        }
    }

    fn push_kv(&mut self, kv: &KeyValueRef<'_>) {
        let len = kv.encoded_len();
        if self.count(1, framed_len(len)) {
            self.make_room(len);
            self.buffer.put_u8(KVS_FIELD << 3 | 2);
            pb::put_varint(&mut self.buffer, len as u64);
            kv.encode_to(&mut self.buffer);
            self.spans.push((self.buffer.len() - len, self.buffer.len()));
        }
    }

    /// Returns the rows of a builder without a limit.
    pub(crate) fn finish(self) -> Rows {
        debug_assert_eq!(self.len, self.spans.len());
        Rows { buffer: self.buffer.freeze(), spans: self.spans }
    }

    /// Returns the rows, or defers them all if they exceed the limit.
    pub(crate) fn finish_or_defer<I: IntoIterator<Item = Revision>>(
        self,
        options: &RangeOptions,
        revisions: impl FnOnce() -> I,
    ) -> (Rows, Option<DeferredRows>) {
        if self.framed_len <= self.bytes_max {
            return (self.finish(), None);
        }
        let deferred = DeferredRows::new(revisions(), self.len, self.framed_len, options.projection());
        (Rows::default(), Some(deferred))
    }
}

/// Size of a row of `len` bytes with its tag and length.
fn framed_len(len: usize) -> usize {
    1 + varint_len(len as u64) + len
}

/// The value of a stored row, in the mapped file or in the write buffer.
#[derive(Clone, Debug)]
pub(crate) enum RowBytes<'a> {
    Mapped(&'a [u8]),
    Buffered(Bytes),
}

impl From<RowBytes<'_>> for Bytes {
    /// Shares the memory of the write buffer, and copies from the mapped file.
    fn from(row: RowBytes<'_>) -> Self {
        match row {
            RowBytes::Mapped(bytes) => Self::copy_from_slice(bytes),
            RowBytes::Buffered(bytes) => bytes,
        }
    }
}

impl std::ops::Deref for RowBytes<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Mapped(bytes) => bytes,
            Self::Buffered(bytes) => bytes,
        }
    }
}

/// Access to stored rows.
pub(crate) trait RowSource {
    /// Returns the value of the row at `revision`, which must be in the index.
    fn row(&self, revision: Revision) -> Result<RowBytes<'_>>;

    /// Visits the values of up to [`ROWS_TOGETHER`] such rows in order. For rows that are far apart, this is much
    /// faster than calls of [`row`](Self::row), because the memory accesses overlap. Stops and returns false if `visit` does.
    fn each_row(&self, revisions: &[Revision], visit: impl FnMut(RowBytes<'_>) -> bool) -> Result<bool>;
}

/// Maximum number of rows to look up together.
pub(crate) const ROWS_TOGETHER: usize = 64;
/// Rows with revisions at most this far apart are often in the same page. There the next row is found without a
/// search.
const NEAR: u64 = 4;

/// Reads `range` at the main revision `main`, which must be readable. Rows of more than `bytes_max` are deferred.
pub(crate) fn read(
    index: &KeyIndex,
    rows: &impl RowSource,
    range: KeyRange<'_>,
    main: i64,
    current: i64,
    options: &RangeOptions,
    bytes_max: usize,
) -> Result<Bounded> {
    let count = || if main == current { index.count_live(range) } else { index.count_at(range, main) };
    if options.count_only {
        return Ok((RangeResult { count: count(), ..RangeResult::default() }, None));
    }
    if options.is_in_key_order() {
        return read_in_key_order(index, rows, range, main, options, bytes_max, count);
    }
    let mut found = Found::collect(index, range, main, options);
    let total = if found.complete { found.total } else { count() };
    found.sort(rows, options)?;
    let more = options.limit > 0 && found.entries.len() > options.limit;
    if more {
        found.entries.truncate(options.limit);
    }
    let (rows, deferred) = found.rows(rows, options, bytes_max)?;
    Ok((RangeResult { rows, count: total, more }, deferred))
}

/// Returns the row with the value of `key` at the main revision `main`.
#[inline]
pub(crate) fn row_of<'a>(
    index: &KeyIndex,
    rows: &'a impl RowSource,
    key: &[u8],
    main: i64,
) -> Result<Option<RowBytes<'a>>> {
    // Try the approximate lookup first, because most requested keys exist.
    // A damaged row may belong to another key.
    if let Some(Ok(row)) = index.guess(key, main).map(|at| rows.row(at))
        && user_key(&row) == Ok(key)
    {
        return Ok(Some(row));
    }
    index.get(key, main).map(|at| rows.row(at)).transpose()
}

/// Reads a range without sorting and filtering. This is the common case; rows are added to the result in index order.
fn read_in_key_order(
    index: &KeyIndex,
    rows: &impl RowSource,
    range: KeyRange<'_>,
    main: i64,
    options: &RangeOptions,
    bytes_max: usize,
    count: impl Fn() -> u64,
) -> Result<Bounded> {
    let (out, more) = if range.end == RangeEnd::Single && !options.keys_only {
        let mut out = RowsBuilder::within(1, bytes_max);
        if let Some(row) = row_of(index, rows, range.start, main)? {
            out.push(&row);
        }
        (out, false)
    } else if options.keys_only {
        let limit = options.most();
        // At a past revision, this number is an estimate.
        let existing = if range.end == RangeEnd::Single { 1 } else { index.count_live(range) };
        let (mut out, mut more) = (RowsBuilder::within(limit.min(existing as usize), bytes_max), false);
        index.walk_meta(range, main, options.sort_order == SortOrder::Descend, |key, meta| {
            if out.len() == limit {
                more = true;
                return ControlFlow::Break(());
            }
            out.push_kv(&projected(key, &meta));
            ControlFlow::Continue(())
        });
        (out, more)
    } else {
        let mut revisions = SmallVec::<[Revision; ROWS_TOGETHER]>::new();
        let more = walk_to_limit(index, range, main, options, |_, revision| revisions.push(revision));
        let mut out = RowsBuilder::within(revisions.len(), bytes_max);
        visit_rows(rows, &revisions, |row| out.push(&row))?;
        (out, more)
    };
    let count = if more { count() } else { out.len() as u64 };
    let (rows, deferred) = out.finish_or_defer(options, || {
        let mut revisions = Vec::new();
        walk_to_limit(index, range, main, options, |_, revision| revisions.push(revision));
        revisions
    });
    Ok((RangeResult { rows, count, more }, deferred))
}

/// Visits the keys of a result in key order, with their revisions. Returns whether the limit excluded further keys.
pub(crate) fn walk_to_limit(
    index: &KeyIndex,
    range: KeyRange<'_>,
    main: i64,
    options: &RangeOptions,
    mut visit: impl FnMut(&[u8], Revision),
) -> bool {
    let (mut left, mut more) = (options.most(), false);
    index.walk(range, main, options.sort_order == SortOrder::Descend, |key, revision| {
        if left == 0 {
            more = true;
            return ControlFlow::Break(());
        }
        left -= 1;
        visit(key, revision);
        ControlFlow::Continue(())
    });
    more
}

/// Visits the rows of `revisions` in order. Rows that are far apart are looked up together.
pub(crate) fn visit_rows(
    rows: &impl RowSource,
    revisions: &[Revision],
    mut visit: impl FnMut(RowBytes<'_>),
) -> Result<()> {
    visit_rows_while(rows, revisions, |row| {
        visit(row);
        true
    })
}

/// Like [`visit_rows`], but only while `visit` returns true.
fn visit_rows_while(
    rows: &impl RowSource,
    mut revisions: &[Revision],
    mut visit: impl FnMut(RowBytes<'_>) -> bool,
) -> Result<()> {
    let mut neighbour = revisions.get(1).copied();
    while let Some(&next) = revisions.first() {
        let is_near = neighbour.is_none_or(|other| are_near(other.min(next), other.max(next)));
        let (now, later) = revisions.split_at(if is_near { 1 } else { revisions.len().min(ROWS_TOGETHER) });
        let goes_on = if is_near { visit(rows.row(next)?) } else { rows.each_row(now, &mut visit)? };
        (neighbour, revisions) = (now.last().copied(), if goes_on { later } else { &[] });
    }
    Ok(())
}

fn are_near(older: Revision, newer: Revision) -> bool {
    let since = if older.main == newer.main { older.sub } else { 0 };
    older.main.abs_diff(newer.main) <= NEAR && newer.sub.abs_diff(since) <= NEAR
}

/// Implements [`ReadTxn::page`](crate::ReadTxn::page).
pub(crate) fn page(
    index: &KeyIndex,
    rows: &impl RowSource,
    range: KeyRange<'_>,
    main: i64,
    options: &RangeOptions,
    bytes: usize,
) -> Result<(Rows, bool)> {
    let mut revisions = SmallVec::<[Revision; ROWS_TOGETHER]>::new();
    let more = walk_to_limit(index, range, main, options, |_, revision| revisions.push(revision));
    let mut out = RowsBuilder::expecting(revisions.len());
    visit_rows_while(rows, &revisions, |row| {
        out.expected = out.expected.min(out.len + 1 + bytes / row.len().max(1));
        out.push(&row);
        out.framed_len < bytes
    })?;
    let more = more || out.len < revisions.len();
    Ok((out.finish(), more))
}

/// A pair without its value, for results with keys only.
fn projected<'a>(key: &'a [u8], meta: &KeyMeta) -> KeyValueRef<'a> {
    KeyValueRef {
        key,
        create_revision: meta.create_revision,
        mod_revision: meta.revision.main,
        version: meta.version,
        value: b"",
        lease: 0,
    }
}

/// The keys found in a range, before sorting.
struct Found {
    keys: Vec<u8>,
    entries: Vec<Entry>,
    /// Number of keys seen, before filtering.
    total: u64,
    /// Whether the whole range was visited, so that `total` is its count.
    complete: bool,
}

struct Entry {
    key: (usize, usize),
    meta: KeyMeta,
}

impl Found {
    fn collect(index: &KeyIndex, range: KeyRange<'_>, main: i64, options: &RangeOptions) -> Self {
        // Without sort order and filters, the limit applies before sorting. One more key shows whether the limit
        // excludes any.
        let pushed_down =
            options.sort_order == SortOrder::None && options.filter.is_off() && options.limit > 0;
        let most = if pushed_down { options.limit + 1 } else { usize::MAX };
        let mut found = Self { keys: Vec::new(), entries: Vec::new(), total: 0, complete: true };
        index.walk_meta(range, main, false, |key, meta| {
            if found.entries.len() == most {
                found.complete = false;
                return ControlFlow::Break(());
            }
            found.total += 1;
            if options.filter.passes(&meta) {
                let start = found.keys.len();
                found.keys.extend_from_slice(key);
                found.entries.push(Entry { key: (start, found.keys.len()), meta });
            }
            ControlFlow::Continue(())
        });
        found
    }

    fn sort(&mut self, rows: &impl RowSource, options: &RangeOptions) -> Result<()> {
        let falling = options.sort_order == SortOrder::Descend;
        match options.sort_target {
            SortTarget::Key if falling => self.entries.reverse(),
            SortTarget::Key => {}
            SortTarget::Version => self.sort_by_number(|meta| meta.version, falling),
            SortTarget::Create => self.sort_by_number(|meta| meta.create_revision, falling),
            SortTarget::Mod => self.sort_by_number(|meta| meta.revision.main, falling),
            SortTarget::Value => {
                let revisions = self.entries.iter().map(|entry| entry.meta.revision);
                let stored = revisions.map(|revision| rows.row(revision)).collect::<Result<Vec<_>>>()?;
                self.sort_by_value(&stored, falling)?;
            }
        }
        Ok(())
    }

    /// Entries with equal numbers stay in key order, because the sort is stable.
    fn sort_by_number(&mut self, number: fn(&KeyMeta) -> i64, falling: bool) {
        self.entries.sort_by(|a, b| directed(number(&a.meta).cmp(&number(&b.meta)), falling));
    }

    /// Like [`sort_by_number`](Self::sort_by_number), with the stored row of each entry.
    fn sort_by_value(&mut self, stored: &[RowBytes<'_>], falling: bool) -> Result<()> {
        let mut values = Vec::with_capacity(stored.len());
        for (row, entry) in stored.iter().zip(self.entries.drain(..)) {
            values.push((decode(row, entry.meta.revision)?.value, entry));
        }
        values.sort_by(|a, b| directed(a.0.cmp(b.0), falling));
        self.entries = values.into_iter().map(|(_, entry)| entry).collect();
        Ok(())
    }

    fn rows(
        &self,
        rows: &impl RowSource,
        options: &RangeOptions,
        bytes_max: usize,
    ) -> Result<(Rows, Option<DeferredRows>)> {
        let mut out = RowsBuilder::within(self.entries.len(), bytes_max);
        for Entry { key, meta } in &self.entries {
            match options.projection() {
                Projection::Key => out.push_kv(&projected(&self.keys[key.0..key.1], meta)),
                projection => out.push_projected(&rows.row(meta.revision)?, meta.revision, projection)?,
            }
        }
        Ok(out.finish_or_defer(options, || self.entries.iter().map(|entry| entry.meta.revision)))
    }
}

fn directed(ordering: Ordering, falling: bool) -> Ordering {
    if falling { ordering.reverse() } else { ordering }
}

/// Decodes a row that was read from the file.
pub(crate) fn decode(row: &[u8], revision: Revision) -> Result<KeyValueRef<'_>> {
    KeyValueRef::decode(row).map_err(|e| Error::row(&crate::RowKey::put(revision).encode(), e))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use stanchion_disk::SimDisk;

    use super::*;
    use crate::{Put, Store, StoreOptions};

    #[test]
    fn the_buffer_does_not_grow_at_a_past_revision() {
        let (disk, path) = (Arc::new(SimDisk::new(1)), Path::new("db"));
        let (store, _) = Store::open(disk, path, &StoreOptions::default()).expect("a new store");
        let mut txn = store.write();
        for number in 0..100u8 {
            txn.put(Put::new(&[b'k', number], &[7; 1000])).expect("a put");
        }
        let revision = txn.end().revision;
        let capacity = |revision| {
            let options = RangeOptions { revision, ..RangeOptions::default() };
            let rows =
                store.read().range(KeyRange::from_request(b"k", b"l"), &options).expect("a range").rows;
            assert_eq!(rows.len(), 100);
            rows.buffer.try_into_mut().expect("nothing else uses the buffer").capacity()
        };
        let expected = capacity(revision);
        let mut txn = store.write();
        txn.put(Put::new(b"other", b"")).expect("a put");
        assert!(txn.end().revision > revision);
        assert_eq!(capacity(revision), expected);
    }
}
