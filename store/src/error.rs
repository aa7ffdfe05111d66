//! The error type of the crate.

use std::io::ErrorKind;
use std::iter::successors;
use std::path::PathBuf;
use std::sync::Arc;

use stanchion_mvcc::{self as mvcc, FileError};

/// Result of a store operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The error of a lower layer. Several callers may get the same one.
pub type Cause = Arc<dyn std::error::Error + Send + Sync>;

/// An error of a store operation.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The key of a put is empty.
    #[error("the key is empty; it needs at least one byte")]
    EmptyKey,
    /// The key and value of a put are too large.
    #[error("key and value of {len} bytes are over the limit of {max}")]
    TooLarge {
        /// Length of key and value together, in bytes.
        len: usize,
        /// Limit in bytes.
        max: usize,
    },
    /// The revision is older than the history.
    #[error(
        "revision {requested} is compacted: the history begins at {oldest}; `Options::history` keeps more"
    )]
    Compacted {
        /// The revision to read, or the one after which changes are missing.
        requested: u64,
        /// The oldest revision of the store.
        oldest: u64,
    },
    /// The revision does not exist yet.
    #[error("revision {requested} does not exist yet: the store is at {current}")]
    Future {
        /// The requested revision.
        requested: u64,
        /// The newest revision of the store.
        current: u64,
    },
    /// The call would wait for a transaction that the calling thread has open.
    #[error("this thread has a transaction open; use it, or commit or drop it first")]
    TransactionOpen,
    /// The store has been dropped, and the watcher has returned all its events.
    #[error("the store is closed")]
    Closed,
    /// Another store has the file open, in this process or another one.
    #[error(
        "{path} is open elsewhere; drop that store with its snapshots and watchers, or share it with `clone`"
    )]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// Another program has created the database, or has written it last.
    #[error("{path} was written by another program; choose another path, or restore a copy")]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// The contents of the file are invalid, or the disk cannot read them.
    #[error("{0}")]
    Damaged(Cause),
    /// An operation on a file has failed. The changes of a failed commit may or may not exist after the next start.
    #[error("{0}")]
    Io(Cause),
    /// The store refuses writes after this earlier error. They had no effect.
    #[error("the store refuses writes after an earlier failure ({0}); open it again")]
    Stopped(Box<Error>),
}

impl Error {
    pub(crate) fn io(text: String) -> Self {
        Self::Io(Arc::new(std::io::Error::other(text)))
    }

    /// Whether the disk or the quota is full.
    pub(crate) fn is_no_space(&self) -> bool {
        let Self::Io(cause) = self else { return false };
        successors(cause.source(), |error| error.source())
            .filter_map(|error| error.downcast_ref::<std::io::Error>())
            .any(|error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    }

    /// Converts an error of the engine. This is no `From`, which would make the engine part of the interface.
    pub(crate) fn of(error: mvcc::Error) -> Self {
        match error {
            mvcc::Error::EmptyKey => Self::EmptyKey,
            mvcc::Error::TooLarge { len, max } => Self::TooLarge { len, max },
            mvcc::Error::Compacted { requested, compacted } => {
                Self::Compacted { requested: requested.cast_unsigned(), oldest: compacted.cast_unsigned() }
            }
            mvcc::Error::File(FileError::Bolt { path, source: stanchion_bolt::Error::Locked { .. } }) => {
                Self::Locked { path }
            }
            error if error.is_damage() => Self::Damaged(Arc::new(error)),
            error => Self::Io(Arc::new(error)),
        }
    }
}
