//! The error type of the crate.

use std::io::{self, ErrorKind};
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
        "revision {requested} is compacted: the history begins at {oldest}; its limits are `Options::history`, `Options::history_bytes` and the free space"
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
    /// The store has been dropped or is read-only, and the watcher has returned all its events.
    #[error("the store is closed or read-only")]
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
    #[error(transparent)]
    Damaged(Cause),
    /// An operation on a file has failed; [`io_kind`](Self::io_kind) tells how. A write that has found no space had no effect,
    /// and later ones can succeed. Any other failed write, and any failed sync, [stops](Self::Stopped) the store. The changes of
    /// that commit may or may not exist after the next start, and the kind is not that of a full disk.
    #[error(transparent)]
    Io(Cause),
    /// The store refuses writes after this earlier error. They had no effect.
    #[error("the store refuses writes after an earlier failure ({0}); open it again")]
    Stopped(#[source] Box<Error>),
    /// The store was opened [read-only](crate::Options::read_only).
    #[error("{path} is open for reading only; open it without `Options::read_only` to write")]
    ReadOnly {
        /// The file.
        path: PathBuf,
    },
}

/// An error of the operating system with the action that has failed.
#[derive(Debug, thiserror::Error)]
#[error("{action}: {source}")]
struct Failed {
    action: String,
    source: io::Error,
}

impl Error {
    /// The kind of the [`io::Error`] that has caused this error, such as [`ErrorKind::StorageFull`]. That error itself is among the
    /// [sources](std::error::Error::source).
    #[must_use]
    pub fn io_kind(&self) -> Option<ErrorKind> {
        let mut sources = successors(std::error::Error::source(self), |error| error.source());
        sources.find_map(|error| error.downcast_ref().map(io::Error::kind))
    }

    pub(crate) fn io(action: String, source: io::Error) -> Self {
        Self::Io(Arc::new(io::Error::new(source.kind(), Failed { action, source })))
    }

    /// Whether the disk or the quota is full, or the file has its maximum size.
    pub(crate) fn is_no_space(&self) -> bool {
        use ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        matches!((self, self.io_kind()), (Self::Io(_), Some(StorageFull | QuotaExceeded | FileTooLarge)))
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
