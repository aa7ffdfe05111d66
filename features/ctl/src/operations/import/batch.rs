//! Batches of key-value pairs that fit into one transaction.

use std::collections::HashSet;

use crate::operations::limits::{BYTES_MAX, PAIRS_MAX, pair_bytes};

/// A key-value pair to import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) line: u64,
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// Lease id; 0 means no lease.
    pub(super) lease: i64,
    /// Lease TTL in seconds.
    pub(super) lease_ttl: i64,
}

impl Entry {
    fn bytes(&self) -> usize {
        pair_bytes(&self.key, &self.value)
    }
}

/// Entries with distinct keys for one transaction.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    keys: HashSet<Vec<u8>>,
    bytes: usize,
}

impl Batch {
    /// Tells whether the entry fits. An empty batch accepts any entry, because the server decides about its
    /// size.
    pub(super) fn has_space_for(&self, entry: &Entry) -> bool {
        self.entries.is_empty()
            || (self.entries.len() < PAIRS_MAX
                && self.bytes + entry.bytes() <= BYTES_MAX
                && !self.keys.contains(&entry.key))
    }

    pub(super) fn add(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.keys.insert(entry.key.clone());
        self.entries.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, value_bytes: usize) -> Entry {
        Entry { line: 1, key: key.into(), value: vec![0; value_bytes], lease: 0, lease_ttl: 0 }
    }

    #[test]
    fn a_batch_stays_below_the_limits_of_a_transaction() {
        let mut batch = Batch::default();
        assert!(batch.has_space_for(&entry("large", 4 << 20)));
        for number in 0..PAIRS_MAX {
            let next = entry(&number.to_string(), 10);
            assert!(batch.has_space_for(&next), "{number}");
            batch.add(next);
        }
        assert!(!batch.has_space_for(&entry("one more", 10)));

        let mut batch = Batch::default();
        batch.add(entry("a", 1 << 19));
        assert!(!batch.has_space_for(&entry("b", 1 << 19)), "the overhead counts");
        assert!(batch.has_space_for(&entry("b", (1 << 19) - 1000)));
        assert!(!batch.has_space_for(&entry("a", 1)), "a transaction writes a key only once");
    }
}
