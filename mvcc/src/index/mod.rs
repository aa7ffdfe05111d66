//! The in-memory key index: maps each key and revision to the revision of the stored row.
//!
//! A clone of [`KeyIndex`] costs two reference counts and is an immutable snapshot. So readers of large ranges and the
//! writer do not block each other.
//!
//! The index contains only keys and their histories. It does not access stored rows or files, and uses no locks.

mod deferred;
mod keys;
mod recent;
mod slot;
mod slots;
pub(crate) mod stored;
mod tree;

use std::ops::ControlFlow;
use std::sync::Arc;

pub(crate) use self::deferred::{LoadPart, Part};
use self::recent::Recent;
pub(crate) use self::slot::Change;
pub use self::slot::KeyMeta;
use self::slot::{Revision32, Slot};
use self::slots::History;
use self::tree::Node;
use crate::{Revision, RowKey};

/// An interval of keys in bytewise order. Use [`Prefix`](crate::Prefix) for all keys with a common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// The lowest key.
    pub start: &'a [u8],
    /// End of the range.
    pub end: RangeEnd<'a>,
}

/// End of a [`KeyRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd<'a> {
    /// The range contains only the start key.
    Single,
    /// The range ends before this key.
    Before(&'a [u8]),
    /// The range contains all keys from the start key on.
    Unbounded,
}

impl<'a> KeyRange<'a> {
    /// All keys.
    pub const ALL: KeyRange<'static> = KeyRange { start: b"", end: RangeEnd::Unbounded };

    /// A range of one key.
    #[must_use]
    pub const fn single(key: &'a [u8]) -> Self {
        Self { start: key, end: RangeEnd::Single }
    }

    /// Creates a range from the fields `key` and `range_end` of a request. An empty `range_end` selects a single key;
    /// one zero byte selects all keys from `key` on.
    #[must_use]
    pub fn from_request(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => RangeEnd::Single,
            [0] => RangeEnd::Unbounded,
            end => RangeEnd::Before(end),
        };
        Self { start: key, end }
    }

    /// Whether the range contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self.end {
            RangeEnd::Single => key == self.start,
            RangeEnd::Before(end) => self.start <= key && key < end,
            RangeEnd::Unbounded => self.start <= key,
        }
    }
}

/// The keys and their histories; see the module documentation. A clone is cheap and is an immutable snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex {
    root: Arc<Node>,
    recent: Arc<Recent>,
}

impl KeyIndex {
    /// The revision of the row that holds the value of `key` at main revision `main`.
    #[inline]
    pub(crate) fn get(&self, key: &[u8], main: i64) -> Option<Revision> {
        self.root.get(key)?.revision_at(main)
    }

    /// Approximate [`get`](Self::get) that compares key prefixes. It is faster and finds almost every existing key,
    /// but may return `None` or the row of another key. The caller must compare the key of the row.
    #[inline]
    pub(crate) fn guess(&self, key: &[u8], main: i64) -> Option<Revision> {
        self.root.guess(key)?.revision_at(main)
    }

    /// Returns the revision, create revision and version of `key` at `main`.
    pub(crate) fn meta(&self, key: &[u8], main: i64) -> Option<KeyMeta> {
        self.root.get(key)?.meta_at(main)
    }

    /// The stored rows of `key` with main revisions from `from` to `to`, oldest first.
    pub(crate) fn changes(&self, key: &[u8], from: i64, to: i64) -> impl Iterator<Item = RowKey> {
        let slot = self.root.get(key).map(|history| history.slot);
        let until = slot.map_or(0, |slot| slot.count_until(to));
        let before = slot.map_or(0, |slot| slot.count_until(from - 1));
        (before..until).filter_map(move |i| slot.map(|slot| slot.change(i).row_key()))
    }

    /// Records a change, which must be newer than all other changes of the key. Panics at a tombstone for a key that
    /// does not exist.
    pub(crate) fn apply(&mut self, key: &[u8], change: Change) {
        let mut lived = false;
        tree::upsert(&mut self.root, key, |slot| match slot {
            Some(slot) => {
                lived = slot.is_live();
                assert!(lived || !change.tombstone, "a tombstone at {} ends no life", change.revision());
                slot.append(change);
                None
            }
            None => {
                assert!(!change.tombstone, "a tombstone at {} ends no life", change.revision());
                Some(Slot::put(change.main, 1, Revision32 { main: change.main, sub: change.sub }))
            }
        });
        if lived == change.tombstone {
            Arc::make_mut(&mut self.recent).push(key, change.main, !change.tombstone);
        }
    }

    /// Returns to the main revision `main`. `keys` must include all keys that have changed since.
    pub(crate) fn revert<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>, main: i64) {
        keys.for_each(|key| tree::revert(&mut self.root, key, main));
        self.recent = Arc::new(Recent::after(main));
    }

    /// Visits the keys of `range` that exist at `main`, in ascending or descending order, until the visitor breaks.
    pub(crate) fn walk(
        &self,
        range: KeyRange<'_>,
        main: i64,
        descending: bool,
        mut visit: impl FnMut(&[u8], Revision) -> ControlFlow<()>,
    ) {
        self.walk_slots(range, Some(main), descending, |key, history| match history.revision_at(main) {
            Some(revision) => visit(key, revision),
            None => ControlFlow::Continue(()),
        });
    }

    /// Visits keys like [`walk`](Self::walk), with their create revisions and versions.
    pub(crate) fn walk_meta(
        &self,
        range: KeyRange<'_>,
        main: i64,
        descending: bool,
        mut visit: impl FnMut(&[u8], KeyMeta) -> ControlFlow<()>,
    ) {
        self.walk_slots(range, Some(main), descending, |key, history| match history.meta_at(main) {
            Some(meta) => visit(key, meta),
            None => ControlFlow::Continue(()),
        });
    }

    /// Visits the histories of `range`. With `main`, it may omit keys that do not exist at that revision.
    fn walk_slots(
        &self,
        range: KeyRange<'_>,
        main: Option<i64>,
        descending: bool,
        mut visit: impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
    ) {
        let end = match range.end {
            RangeEnd::Single => {
                if let Some(slot) = self.root.get(range.start) {
                    let _ = visit(range.start, slot);
                }
                return;
            }
            RangeEnd::Before(end) if end <= range.start => return,
            RangeEnd::Before(end) => Some(end),
            RangeEnd::Unbounded => None,
        };
        let _ = if descending {
            self.root.walk_back(range.start, end, main, &mut visit)
        } else {
            self.root.walk(range.start, end, main, &mut visit)
        };
    }

    /// Number of existing keys in `range` at the current revision, in O(log n).
    pub(crate) fn count_live(&self, range: KeyRange<'_>) -> u64 {
        match range.end {
            RangeEnd::Single => {
                u64::from(self.root.get(range.start).is_some_and(|history| history.is_live()))
            }
            RangeEnd::Before(end) if end <= range.start => 0,
            RangeEnd::Before(end) => self.root.live_below(end) - self.root.live_below(range.start),
            RangeEnd::Unbounded => self.root.live() - self.root.live_below(range.start),
        }
    }

    /// Number of keys in `range` that exist at `main`. Takes O(log n + keys created or deleted since) if the record of
    /// recent changes covers `main`; otherwise it visits the range.
    pub(crate) fn count_at(&self, range: KeyRange<'_>, main: i64) -> u64 {
        if range.end != RangeEnd::Single
            && let Some(grown) = self.recent.grown_since(range, main)
        {
            return self
                .count_live(range)
                .checked_add_signed(-grown)
                .expect("no range has fewer than no keys");
        }
        let mut count = 0;
        self.walk(range, main, false, |_, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }

    /// Whether few keys were created or deleted after `main`, so that reads at it cost about as much as current ones.
    pub(crate) fn is_recent(&self, main: i64) -> bool {
        self.recent.covers(main)
    }

    /// Number of keys with a history. Visits the whole index.
    pub(crate) fn len(&self) -> usize {
        self.root.len()
    }

    /// Compacts some keys from `cursor` on and passes kept revisions up to `main` to `keep`. Returns the next cursor,
    /// or `None` after the last key.
    pub(crate) fn compact_some(
        &mut self,
        cursor: &[u8],
        main: i64,
        mut keep: impl FnMut(Revision),
    ) -> Option<Vec<u8>> {
        tree::compact_leaf(&mut self.root, cursor, main, &mut keep)
    }

    /// Loads the next deferred part from `cursor` on. Returns a key for [`settle`](Self::settle), or `None` if there is
    /// no further part.
    pub(crate) fn load_next(&self, cursor: &[u8]) -> Option<Vec<u8>> {
        tree::load_next(&self.root, cursor)
    }

    /// Links a loaded part into the tree, which frees its source and shortens later searches.
    pub(crate) fn settle(&mut self, key: &[u8]) {
        tree::settle(&mut self.root, key);
    }

    /// Passes the revisions that are part of the hash at `main` to `keep`, in key order.
    pub(crate) fn hash_keep(&self, main: i64, mut keep: impl FnMut(Revision)) {
        self.walk_slots(KeyRange::ALL, None, false, |_, history| {
            history.slot.hash_keep(main, &mut keep);
            ControlFlow::Continue(())
        });
    }
}

/// Builds a [`KeyIndex`] from keys in ascending order.
#[derive(Debug, Default)]
pub(crate) struct IndexBuilder(tree::Builder);

impl IndexBuilder {
    /// Adds a key with its changes. `create` and `version` belong to the first change.
    pub(crate) fn push(&mut self, key: &[u8], create: i64, version: i64, changes: &[Change]) {
        self.0.push(key, Slot::from_changes(create, version, changes));
    }

    /// Appends the keys of another builder, which must all be higher.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.append(other.0);
    }

    /// Creates the index of a store at revision `main`.
    pub(crate) fn finish(self, main: i64) -> KeyIndex {
        KeyIndex { root: self.0.finish(), recent: Arc::new(Recent::after(main)) }
    }

    /// Creates the index of a store at revision `main` from parts in ascending order.
    pub(crate) fn join(parts: Vec<Part>, main: i64) -> KeyIndex {
        let parts = parts.into_iter().map(|part| (part.first, part.node)).collect();
        KeyIndex { root: tree::join(parts), recent: Arc::new(Recent::after(main)) }
    }
}

#[cfg(test)]
mod tests;
