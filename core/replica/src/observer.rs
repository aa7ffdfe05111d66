//! Access to the applied entries for other parts, such as the backup.

use std::fmt;

use stanchion_raft::Entry;

/// Receives the entries that the member applies, in log order.
pub trait AppliedObserver: fmt::Debug + Send + Sync {
    /// Takes applied entries with the store's revision after them. Clients get their responses after the call, so it must
    /// not block.
    ///
    /// At start, the member passes the applied entries of its log in one call. After a snapshot of the leader, the indexes
    /// have a gap.
    fn applied(&self, entries: &[Entry], revision: i64);

    /// Takes each new commit index, before other members learn it from this one. They may apply and acknowledge these entries
    /// long before this member. It must not block.
    fn committed(&self, _index: u64) {}
}
