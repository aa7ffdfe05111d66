//! Decisions about space: on the disk of a member, and within the quota of its database.

pub mod disk;
pub mod quota;
pub(crate) mod retention;

use std::time::Duration;

/// Retention policy of automatic compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// No automatic compaction.
    Off,
    /// Keep the history of this period.
    Periodic(Duration),
    /// Keep this number of revisions.
    Revision(i64),
}
