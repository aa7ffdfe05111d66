//! Decides when the store's history is compacted. Clients of v2 cannot do this themselves.

use prost::Message as _;
use stanchion_api::mvccpb::{Event, KeyValue};

/// Share of the quota that the kept changes take.
const QUOTA_SHARE: u64 = 16;
/// Size that stands for a disabled quota, in bytes: its default.
const QUOTA_DEFAULT: u64 = 2 << 30;
/// Size of a row in the database without its key and value, in bytes.
const ROW_BYTES: u64 = 64;

/// Keeps between one and two times a size of changes.
#[derive(Debug)]
pub(crate) struct Retention {
    /// Minimum size of the kept changes in bytes.
    pub(crate) kept_bytes: u64,
    /// Revision of the next compaction; `None` before the first change.
    next: Option<i64>,
    /// Size of the changes after it.
    bytes: u64,
}

impl Retention {
    /// `quota` is the maximum size of the database in bytes.
    pub(crate) fn new(quota: Option<u64>) -> Retention {
        Retention { kept_bytes: quota.unwrap_or(QUOTA_DEFAULT) / QUOTA_SHARE, next: None, bytes: 0 }
    }

    /// Counts the changes of a revision. Returns the revision to compact, if one is due.
    pub(crate) fn note(&mut self, revision: i64, changed: &[Event]) -> Option<i64> {
        let Some(next) = self.next else {
            self.next = Some(revision);
            return None;
        };
        // A deletion is small, but the removed value stays in the history.
        let size = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, KeyValue::encoded_len) as u64;
        let rows = changed.iter().map(|change| ROW_BYTES + size(&change.kv).max(size(&change.prev_kv)));
        self.bytes += rows.sum::<u64>();
        if self.bytes < self.kept_bytes {
            return None;
        }
        (self.next, self.bytes) = (Some(revision), 0);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_leaves_a_sixteenth_of_the_quota() {
        // With its row, it has 1,000 bytes.
        let kv = Some(KeyValue { value: vec![0; 933].into(), ..Default::default() });
        let put = Event { kv: kv.clone(), ..Default::default() };
        let delete = Event { prev_kv: kv, ..Default::default() };
        for change in [put, delete] {
            let mut retention = Retention::new(Some(16 * 10_000));
            let changed = [change];
            let due = (1..=35).filter_map(|revision| Some((revision, retention.note(revision, &changed)?)));
            assert_eq!(due.collect::<Vec<_>>(), [(11, 1), (21, 11), (31, 21)]);
        }
    }
}
