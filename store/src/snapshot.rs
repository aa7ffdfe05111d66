//! Reads of the store at one revision.

use std::collections::VecDeque;
use std::fmt;
use std::iter::FusedIterator;
use std::time::Duration;

use stanchion_mvcc::{RangeOptions, ReadTxn, SortOrder};

use crate::deadlines::Schedule;
use crate::keys::successor;
use crate::{Entry, Error, Keys, Result};

/// Maximum bytes that a [`Range`] reads at once in addition to one entry, and the maximum number of these entries.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_ENTRIES: usize = 16_384;

/// The contents of a store at one revision. Later writes, expiries and compactions do not change it.
///
/// It blocks no thread, but the file stays locked and cannot reuse its pages while the snapshot exists.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) view: ReadTxn,
    pub(crate) revision: i64,
    /// The deadlines at that revision, and the time since 1970 up to which they hide their keys.
    pub(crate) expiry: Option<(Schedule, Duration)>,
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Snapshot {
    /// The revision. [`Store::watch_after`](crate::Store::watch_after) continues from it without a gap. It also reports the
    /// deletions of expired keys that this snapshot omits already.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision.cast_unsigned()
    }

    /// Returns the entry of a key.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>> {
        Ok(Entry::found(self.view.get(key.as_ref(), self.revision))?.filter(|entry| self.shows(entry)))
    }

    fn shows(&self, entry: &Entry) -> bool {
        self.expiry.as_ref().is_none_or(|(_, now)| !entry.has_expired(|| *now))
    }

    /// Iterates over the entries of `keys` in order.
    pub fn range(&self, keys: impl Into<Keys>) -> Range {
        let (front, back) = Default::default();
        Range { snapshot: self.clone(), unread: Some(keys.into()), front, back, limit: 1 }
    }

    /// Counts the existing ones of `keys`. At a recent revision, this does not visit them.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn count(&self, keys: impl Into<Keys>) -> Result<usize> {
        let keys = keys.into();
        let stored = self.view.count(keys.range(), self.revision).map_err(Error::of)? as usize;
        let expired = self.expiry.iter().flat_map(|(schedule, now)| schedule.expired(*now));
        Ok(stored - expired.filter(|key| keys.contains(key)).count())
    }

    /// Reads the first entries of a range, up to [`PAGE_BYTES`]. Also returns whether more follow.
    fn page(&self, keys: &Keys, options: &RangeOptions) -> Result<(Vec<Entry>, bool)> {
        let (mut page, deferred) =
            self.view.range_within(keys.range(), options, PAGE_BYTES).map_err(Error::of)?;
        if let Some(mut deferred) = deferred {
            page.rows = deferred.read(&self.view, PAGE_BYTES).map_err(Error::of)?;
            page.more |= !deferred.is_empty();
        }
        Ok((Entry::decode_all(&page.rows)?, page.more))
    }

    /// Converts a revision from the oldest one up to that of this snapshot. 0 stands for the first one, the empty store.
    pub(crate) fn readable(&self, requested: u64) -> Result<i64> {
        let (oldest, current) = (self.view.compact_revision().max(1).cast_unsigned(), self.revision());
        match requested.max(1) {
            revision if revision < oldest => Err(Error::Compacted { requested, oldest }),
            revision if revision > current => Err(Error::Future { requested, current }),
            revision => Ok(revision.cast_signed()),
        }
    }
}

/// The entries of a [`Snapshot`] in the order of their keys, from either end. It reads them in pages, and ends after an error.
#[must_use = "iterators are lazy"]
pub struct Range {
    snapshot: Snapshot,
    /// The keys between the two pages; `None` if none is left.
    unread: Option<Keys>,
    /// The pages at both ends, each in the order in which its end returns the entries.
    front: VecDeque<Entry>,
    back: VecDeque<Entry>,
    /// Number of entries of the next page. It begins small, because many callers take only the first entries.
    limit: usize,
}

impl fmt::Debug for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Range").field("snapshot", &self.snapshot).finish_non_exhaustive()
    }
}

impl Range {
    fn pop_shown(&mut self, sort_order: SortOrder) -> Result<Option<Entry>> {
        loop {
            match self.pop(sort_order)? {
                Some(entry) if !self.snapshot.shows(&entry) => {}
                entry => return Ok(entry),
            }
        }
    }

    fn pop(&mut self, sort_order: SortOrder) -> Result<Option<Entry>> {
        let is_backward = sort_order == SortOrder::Descend;
        let (near, far) =
            if is_backward { (&mut self.back, &mut self.front) } else { (&mut self.front, &mut self.back) };
        let Some(mut keys) = self.unread.take_if(|_| near.is_empty()) else {
            return Ok(near.pop_front().or_else(|| far.pop_back()));
        };
        let options = RangeOptions {
            revision: self.snapshot.revision,
            limit: self.limit,
            sort_order,
            ..RangeOptions::default()
        };
        let (entries, more) = self.snapshot.page(&keys, &options).inspect_err(|_| far.clear())?;
        if let Some(last) = entries.last().filter(|_| more) {
            if is_backward {
                keys.end = Some(last.key.to_vec())
            } else {
                keys.start = successor(&last.key)
            }
            self.unread = Some(keys);
            let average = entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>()
                / entries.len();
            self.limit = (PAGE_BYTES / average.max(1)).clamp(1, PAGE_ENTRIES.min(4 * self.limit));
        }
        *near = entries.into();
        Ok(near.pop_front().or_else(|| far.pop_back()))
    }
}

impl Iterator for Range {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pop_shown(SortOrder::None).transpose()
    }
}

impl DoubleEndedIterator for Range {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.pop_shown(SortOrder::Descend).transpose()
    }
}

impl FusedIterator for Range {}
