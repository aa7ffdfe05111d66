//! The identity of a snapshot, shared by the crates for logs and snapshots.

use std::fmt;

/// Index and term of the last log entry that a snapshot covers. The log and the snapshot file identify the snapshot by
/// these numbers.
///
/// Named fields prevent mixing up the two numbers. The default stands for the beginning of a log.
///
/// ```
/// use stanchion_disk::SnapshotId;
///
/// let id = SnapshotId { index: 11, term: 2 };
/// assert_eq!(id.to_string(), "index 11, term 2");
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotId {
    /// Index of the last log entry that the snapshot covers; 0 for none.
    pub index: u64,
    /// Term of that entry; 0 for none.
    pub term: u64,
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {}, term {}", self.index, self.term)
    }
}
