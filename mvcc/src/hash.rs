//! Checksums that members use to compare their stores.
//!
//! All of them are CRC-32C over stored bytes, as in etcd.

use crate::index::KeyIndex;
use crate::schema::Table;
use crate::{Revision, RowKey};

/// An incremental CRC-32C (Castagnoli).
#[derive(Clone, Debug)]
pub(crate) struct Crc(u32);

impl Crc {
    pub(crate) fn new() -> Self {
        Self(0)
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    pub(crate) fn finish(&self) -> u32 {
        self.0
    }
}

/// Hash of the keys at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// CRC-32C over the relevant rows.
    pub hash: u32,
    /// The compact revision at the time of hashing; −1 if there was none. Only hashes with equal compact revisions can
    /// be compared.
    pub compact_revision: i64,
    /// The hashed revision.
    pub revision: i64,
}

/// The revisions that a compaction keeps. They must be queried in ascending order.
#[derive(Debug)]
pub(crate) struct Kept {
    revisions: Vec<Revision>,
    at: usize,
    /// Number of revisions from the first one on that have all been queried.
    seen: usize,
}

impl Kept {
    /// Creates the set from revisions in any order.
    pub(crate) fn new(mut revisions: Vec<Revision>) -> Self {
        revisions.sort_unstable();
        Self { revisions, at: 0, seen: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }

    /// Whether `revision` is kept. Queries must be in ascending order.
    pub(crate) fn contains(&mut self, revision: Revision) -> bool {
        while self.revisions.get(self.at).is_some_and(|kept| *kept < revision) {
            self.at += 1;
        }
        let is_kept = self.revisions.get(self.at) == Some(&revision);
        self.seen += usize::from(is_kept && self.seen == self.at);
        is_kept
    }

    /// The lowest kept revision that has not been queried.
    pub(crate) fn first_unseen(&self) -> Option<Revision> {
        self.revisions.get(self.seen).copied()
    }

    /// Determines which revisions up to the compact revision are part of the hash at `main`. Later revisions are never
    /// queried.
    pub(crate) fn for_hash(index: &KeyIndex, main: i64, compact_revision: i64) -> (Self, bool) {
        let (mut revisions, mut any) = (Vec::new(), false);
        index.hash_keep(main, |revision| {
            any = true;
            if revision.main <= compact_revision {
                revisions.push(revision);
            }
        });
        (Self::new(revisions), any)
    }
}

/// Hashes rows in the order of their revisions.
#[derive(Debug)]
pub(crate) struct KvHasher {
    crc: Crc,
    main: i64,
    compact_revision: i64,
}

impl KvHasher {
    /// Creates the hasher for revision `main` with the given compact revision.
    pub(crate) fn new(main: i64, compact_revision: i64) -> Self {
        let mut crc = Crc::new();
        crc.update(Table::Key.name().as_bytes());
        Self { crc, main, compact_revision }
    }

    /// Processes the next row. `kept` returns whether the row is in the set of kept revisions; true if there is no
    /// set.
    pub(crate) fn row(&mut self, key: RowKey, value: &[u8], kept: impl FnOnce() -> bool) {
        let main = key.revision.main;
        if main > self.main
            || (main == self.compact_revision && key.tombstone)
            || (main <= self.compact_revision && !kept())
        {
            return;
        }
        self.crc.update(&key.encode());
        self.crc.update(value);
    }

    pub(crate) fn finish(&self) -> KvHash {
        KvHash { hash: self.crc.finish(), compact_revision: self.compact_revision, revision: self.main }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_polynomial_is_castagnoli() {
        let mut crc = Crc::new();
        crc.update(b"1234");
        crc.update(b"56789");
        assert_eq!(crc.finish(), 0xe306_9283);
    }
}
