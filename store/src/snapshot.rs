//! Reads of the store at one revision.

use std::collections::VecDeque;
use std::fmt;
use std::iter::{FusedIterator, Take};
use std::time::Duration;

use stanchion_mvcc::{ReadTxn, SortOrder};

use crate::deadlines::Schedule;
use crate::keys::successor;
use crate::{Entry, Error, Keys, Result};

/// Maximum number of entries that a [`Range`] reads at once. Their waits for memory overlap.
const MOST_ENTRIES: usize = 128;
/// It reads fewer if they have more than this many bytes on average.
const ENTRY_BYTES: usize = 1024;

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

    /// Reads up to `limit` entries from one end of a range. Also returns whether more follow.
    fn page(&self, keys: &Keys, order: SortOrder, limit: usize) -> Result<(Vec<Entry>, bool)> {
        let page = self.view.page(keys.range(), self.revision, order, limit, limit * ENTRY_BYTES);
        let (rows, more) = page.map_err(Error::of)?;
        Ok((Entry::decode_all(&rows)?, more))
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
    /// Like [`Iterator::take`], but reads the entries together, which is faster.
    pub fn take(self, entries: usize) -> Take<Self> {
        Iterator::take(Self { limit: entries.clamp(1, MOST_ENTRIES), ..self }, entries)
    }

    /// The page at the end from which `order` reads, and the other one.
    #[inline]
    fn pages(&mut self, order: SortOrder) -> (&mut VecDeque<Entry>, &mut VecDeque<Entry>) {
        match order {
            SortOrder::Descend => (&mut self.back, &mut self.front),
            _ => (&mut self.front, &mut self.back),
        }
    }

    #[inline]
    fn pop(&mut self, order: SortOrder) -> Option<Result<Entry>> {
        while self.pages(order).0.is_empty()
            && let Some(keys) = self.unread.take()
        {
            if let Err(error) = self.read_page(keys, order) {
                self.pages(order).1.clear();
                return Some(Err(error));
            }
        }
        let (near, far) = self.pages(order);
        near.pop_front().or_else(|| far.pop_back()).map(Ok)
    }

    fn read_page(&mut self, mut keys: Keys, order: SortOrder) -> Result<()> {
        let (mut entries, more) = self.snapshot.page(&keys, order, self.limit)?;
        if let Some(last) = entries.last().filter(|_| more) {
            match order {
                SortOrder::Descend => keys.end = Some(last.key.to_vec()),
                _ => keys.start = successor(&last.key),
            }
            (self.unread, self.limit) = (Some(keys), MOST_ENTRIES.min(4 * self.limit));
        }
        entries.retain(|entry| self.snapshot.shows(entry));
        *self.pages(order).0 = entries.into();
        Ok(())
    }
}

impl Iterator for Range {
    type Item = Result<Entry>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.pop(SortOrder::Ascend)
    }
}

impl DoubleEndedIterator for Range {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.pop(SortOrder::Descend)
    }
}

impl FusedIterator for Range {}
