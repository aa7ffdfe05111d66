//! Preparation of reads of rows that may not be in the page cache.
//!
//! A read waits for each missing page in turn. A thread that must not wait asks [`Store::is_cached`] first, and lets another
//! thread call [`Store::load`]. Both are hints: they change no result, and leave all errors to the read.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::file::Image;
use crate::read::readable;
use crate::schema::Table;
use crate::{EncodedRowKey, KeyRange, RangeOptions, RowKey, SortOrder, SortTarget, Store};

/// A range that is going to be read.
#[derive(Clone, Debug, Default)]
pub struct PlannedRead {
    /// The first key.
    pub key: Bytes,
    /// The end of the range, as for [`KeyRange::from_request`].
    pub range_end: Bytes,
    /// The options of the read.
    pub options: RangeOptions,
}

impl Store {
    /// Whether the first `rows` rows of these reads are in memory. Does not wait for the disk, but takes some system calls per
    /// row. Returns false until [`finish_opening`](Self::finish_opening) has loaded the index.
    #[must_use]
    pub fn is_cached(&self, reads: &[PlannedRead], rows: usize) -> bool {
        if !self.has_whole_index.load(Ordering::Relaxed) {
            return false;
        }
        let (image, keys) = self.rows_in_file(reads, rows);
        image.bucket(Table::Key).ok().flatten().is_none_or(|bucket| bucket.is_cached(&keys))
    }

    /// Brings the first `rows` rows of these reads into memory, with their parts of the index. The disk gets many requests
    /// at a time, and reads no other pages.
    pub fn load(&self, reads: &[PlannedRead], rows: usize) {
        let (image, keys) = self.rows_in_file(reads, rows);
        if let Ok(Some(bucket)) = image.bucket(Table::Key) {
            bucket.load(&keys);
        }
    }

    /// The file, and the sorted keys of the rows that `reads` take from it. Considers at most `rows` rows.
    fn rows_in_file(&self, reads: &[PlannedRead], mut rows: usize) -> (Arc<Image>, Vec<EncodedRowKey>) {
        let txn = self.read();
        let mut revisions = Vec::new();
        for PlannedRead { key, range_end, options } in reads {
            let Ok(main) = readable(options.revision, txn.current, txn.compacted) else { continue };
            let by_value = options.sort_target == SortTarget::Value;
            let mut left = match options {
                RangeOptions { count_only: true, .. } => 0,
                _ if by_value => usize::MAX,
                RangeOptions { keys_only: true, .. } => 0,
                _ if options.is_in_key_order() => options.most(),
                // Other orders and filters may select any of the keys.
                _ => 0,
            };
            let descending = options.sort_order == SortOrder::Descend;
            txn.index.walk(KeyRange::from_request(key, range_end), main, descending, |_, revision| {
                if left.min(rows) == 0 {
                    return ControlFlow::Break(());
                }
                (left, rows) = (left - 1, rows - 1);
                revisions.push(revision);
                ControlFlow::Continue(())
            });
        }
        revisions.retain(|revision| revision.main < txn.rows.buffered_from());
        revisions.sort_unstable();
        let keys = revisions.into_iter().map(|revision| RowKey::put(revision).encode());
        (txn.rows.image.clone(), keys.collect())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use stanchion_disk::SimDisk;

    use super::*;
    use crate::{Put, StoreOptions};

    #[test]
    fn only_rows_that_a_read_takes_from_the_file_count() {
        let (store, _) =
            Store::open(Arc::new(SimDisk::new(1)), Path::new("db"), &StoreOptions::default()).unwrap();
        let put = |key: &[u8]| {
            let mut txn = store.write();
            txn.put(Put::new(key, b"v")).unwrap();
            drop(txn.end());
        };
        [b"c", b"b", b"a", b"d"].into_iter().for_each(|key| put(key));
        store.commit().unwrap();
        put(b"d");
        let mains = |options: RangeOptions, rows| -> Vec<i64> {
            let read = PlannedRead { key: "a".into(), range_end: "z".into(), options };
            let keys = store.rows_in_file(&[read], rows).1;
            keys.iter().map(|key| RowKey::decode(key).unwrap().revision.main).collect()
        };
        let all = RangeOptions::default;
        assert_eq!(mains(all(), 9), [2, 3, 4], "the last row is in the write buffer");
        assert_eq!(mains(all(), 1), [4]);
        assert_eq!(mains(RangeOptions { revision: 5, ..all() }, 9), [2, 3, 4, 5]);
        assert_eq!(mains(RangeOptions { limit: 2, sort_order: SortOrder::Descend, ..all() }, 9), [2]);
        for options in [
            RangeOptions { keys_only: true, ..all() },
            RangeOptions { count_only: true, ..all() },
            RangeOptions { revision: 99, ..all() },
        ] {
            assert_eq!(mains(options, 9), [0; 0]);
        }
    }
}
