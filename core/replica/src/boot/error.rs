//! Errors of a member's start, with the remedy.

use std::path::{Path, PathBuf};

use crate::apply::Fatal;
use crate::older::OlderError;

/// Remedy after the loss of a file.
pub(crate) const WAYS_BACK: &str = "stop the member, and run `stanchion util recover --data-dir DIR`";

/// Reason why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The member's name is not among the initial members.
    #[error("couldn't find local name {name:?} in the initial cluster configuration")]
    NotAmongMembers {
        /// Name of this member.
        name: String,
    },
    /// Two initial members have the same URLs.
    #[error("member {id:x} exists twice in the initial cluster configuration")]
    EqualIds {
        /// Id that both would get.
        id: u64,
    },
    /// The database is missing, and the log does not contain all of its data.
    #[error(
        "the database {} is missing, and the log {} does not go back to the first entry: {WAYS_BACK}",
        db.display(), wal.display()
    )]
    MissingDatabase {
        /// Path of the database.
        db: PathBuf,
        /// Path of the log.
        wal: PathBuf,
    },
    /// The log is missing, but other files of the member exist.
    #[error(
        "the log {} is missing, but there is {found}: check --wal-dir; if the log is lost, {WAYS_BACK}",
        wal.display()
    )]
    MissingLog {
        /// Expected path of the log.
        wal: PathBuf,
        /// The other files.
        found: String,
    },
    /// A part of the log is missing.
    #[error("{source}; {WAYS_BACK}")]
    IncompleteLog {
        /// Error of the log.
        source: Box<stanchion_wal::Error>,
    },
    /// The database ends before the log begins.
    #[error(
        "the database is applied up to {applied}, but the log begins after snapshot {snapshot}, of which there is no \
         file: {WAYS_BACK}"
    )]
    DatabaseTooOld {
        /// Applied index of the database.
        applied: u64,
        /// Index of the newest snapshot.
        snapshot: u64,
    },
    /// The log lacks entries that the database contains, and no other member can send them.
    #[error(
        "the database is newer than the log (adjusted commit index is ahead of the last WAL entry): entries up to \
         {applied} are applied, the log ends at {last}; {WAYS_BACK}"
    )]
    DatabaseAhead {
        /// Applied index of the database.
        applied: u64,
        /// Last entry in the log.
        last: u64,
    },
    /// `--force-new-cluster` was given to a member that its cluster has removed. Its id cannot be used again.
    #[error(
        "--force-new-cluster is refused, because this member was removed from its cluster: use another member, or make a \
         new cluster from this one's data with `stanchion util snapshot restore {} --skip-hash-check --data-dir NEW`",
        db.display()
    )]
    ForcedAfterRemoval {
        /// Path of the database.
        db: PathBuf,
    },
    /// `--force-new-cluster` was given to a new member that has received nothing from its cluster.
    #[error(
        "--force-new-cluster is refused, because this member has no data yet: use another member, or restore a backup"
    )]
    ForcedWithoutData,
    /// The last start with `--force-new-cluster` has not finished its changes of the log.
    #[error(
        "a start with --force-new-cluster was interrupted ({} exists): start once more with this flag",
        path.display()
    )]
    ForceInterrupted {
        /// Path of the file that records it.
        path: PathBuf,
    },
    /// The database and the log belong to different members.
    #[error(
        "the database {} does not belong to the log {} of member {member_id:x}: put the member's own database there, \
         or {WAYS_BACK}",
        db.display(), wal.display()
    )]
    ForeignDatabase {
        /// Path of the database.
        db: PathBuf,
        /// Path of the log.
        wal: PathBuf,
        /// Id of the log's member.
        member_id: u64,
    },
    /// The database has no members. This happens in directories of 3.5 and older that 3.6 has never served.
    #[error(
        "the database has no members, but entries up to {applied} are applied: start etcd 3.6 on it once"
    )]
    NoMembers {
        /// Applied index of the database.
        applied: u64,
    },
    /// The first record of the log has no valid member and cluster id.
    #[error("the log {} has no valid member id: {what}", wal.display())]
    Metadata {
        /// Path of the log.
        wal: PathBuf,
        /// Cause.
        what: String,
    },
    /// Error of the log.
    #[error(transparent)]
    Wal(stanchion_wal::Error),
    /// Error of the snapshot files.
    #[error(transparent)]
    Snapshot(#[from] stanchion_snap::Error),
    /// Error of the database.
    #[error(transparent)]
    Store(#[from] stanchion_mvcc::Error),
    /// The stored state cannot be loaded.
    #[error(transparent)]
    State(#[from] Fatal),
    /// The member list of an older release cannot be read.
    #[error(transparent)]
    Older(#[from] OlderError),
    /// Error of the file system.
    #[error("{}: {source}", path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
}

/// Adds the path to an error of the file system.
pub(crate) fn at(path: &Path) -> impl Fn(std::io::Error) -> BootError + Copy {
    move |source| BootError::Io { path: path.to_owned(), source }
}

impl From<stanchion_wal::Error> for BootError {
    fn from(error: stanchion_wal::Error) -> Self {
        use stanchion_wal::Error;
        match error {
            Error::MissingSegments { .. }
            | Error::SnapshotNotCovered { .. }
            | Error::SnapshotNotFound { .. }
            | Error::EmptySegment { .. } => BootError::IncompleteLog { source: Box::new(error) },
            other => BootError::Wal(other),
        }
    }
}
