//! Error types of the store. The messages contain the relevant numbers.

use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;

use crate::{DecodeError, Revision};

/// An error of the store.
///
/// [`Future`](Error::Future), [`Compacted`](Error::Compacted), [`KeyNotFound`](Error::KeyNotFound),
/// [`EmptyKey`](Error::EmptyKey), [`TooLarge`](Error::TooLarge) and [`TransactionOpen`](Error::TransactionOpen) reject a
/// request and leave the store unchanged. The other errors concern the file. After them, do not write to the store any more.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The revision does not exist yet.
    Future {
        /// Requested revision.
        requested: i64,
        /// Current revision of the store.
        current: i64,
    },
    /// The revision is below the compact revision. For a compaction, also if it is equal.
    Compacted {
        /// Requested revision.
        requested: i64,
        /// Revision of the last accepted compaction; −1 if there was none.
        compacted: i64,
    },
    /// A put that keeps the value or lease of its key refers to a key that does not exist.
    KeyNotFound {
        /// The key.
        key: Bytes,
    },
    /// The key is empty.
    EmptyKey,
    /// The key and value exceed the size limit of a row.
    TooLarge {
        /// Length of key and value together, in bytes.
        len: usize,
        /// Limit in bytes.
        max: usize,
    },
    /// The transaction makes more changes than there are sub revisions.
    TooManyChanges {
        /// Maximum number of changes per transaction.
        max: u32,
    },
    /// The storage version of the file is not supported.
    StorageVersion {
        /// Path of the file.
        path: PathBuf,
        /// Version found in the file.
        found: String,
        /// Newest supported version, as `major.minor`.
        supported: &'static str,
    },
    /// The newest revision in the file is higher than any store can have reached.
    RevisionRange {
        /// Newest revision in the file.
        found: i64,
        /// Highest valid revision.
        max: i64,
    },
    /// The index contains a row that is missing in the file.
    MissingRow {
        /// Revision of the row.
        revision: Revision,
    },
    /// A row contradicts its checksum, its revision or its position in the file.
    DamagedRow {
        /// Revision in the key of the row.
        revision: Revision,
        /// Description of the contradiction.
        what: String,
    },
    /// A row of this key is damaged or missing.
    DamagedKey {
        /// The key.
        key: Bytes,
        /// The error of the row.
        cause: Box<Error>,
    },
    /// The file is damaged in an unknown row, in its records or in its tree.
    Damaged {
        /// Description of the damage.
        what: String,
    },
    /// A record of a bucket cannot be decoded.
    Record {
        /// Name of the bucket.
        bucket: &'static str,
        /// Key of the record.
        key: Bytes,
        /// Description of the error.
        what: String,
    },
    /// A checkpoint of the key index cannot be written. The store itself is not affected.
    Checkpoint {
        /// Path of the checkpoint.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// The store was opened as read-only.
    ReadOnly {
        /// Path of the file.
        path: PathBuf,
    },
    /// An earlier commit failed, so the contents of the file are unknown. Reopen the store.
    Poisoned,
    /// An error of the file.
    File(crate::file::FileError),
    /// The call would wait for a write transaction that the calling thread has open.
    TransactionOpen,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Future { requested, current } => {
                write!(f, "required revision {requested} is a future revision; the store is at {current}")
            }
            Self::Compacted { requested, compacted } => write!(
                f,
                "required revision {requested} has been compacted; the compact revision is {compacted}"
            ),
            Self::KeyNotFound { key } => write!(f, "key {} not found", key.escape_ascii()),
            Self::EmptyKey => f.write_str("the key is empty; it needs at least one byte"),
            Self::TooLarge { len, max } => {
                write!(f, "key and value of {len} bytes are over the limit of {max}")
            }
            Self::TooManyChanges { max } => write!(f, "a transaction makes more than {max} changes"),
            Self::StorageVersion { path, found, supported } => write!(
                f,
                "storage version {found:?} of {} is not supported; the newest supported one is {supported}",
                path.display()
            ),
            Self::RevisionRange { found, max } => write!(f, "the newest revision {found} is above {max}"),
            Self::MissingRow { revision } => {
                write!(f, "the row of revision {revision} is in the key index but not in the file")
            }
            Self::DamagedRow { revision, what } => {
                write!(f, "the database is damaged at the row of revision {revision}: {what}")
            }
            Self::DamagedKey { key, cause } => write!(f, "key \"{}\": {cause}", key.escape_ascii()),
            Self::Damaged { what } => write!(f, "the database is damaged: {what}"),
            Self::Record { bucket, key, what } => {
                write!(f, "record {} of bucket {bucket}: {what}", key.escape_ascii())
            }
            Self::Checkpoint { path, source } => {
                write!(f, "the checkpoint {} of the key index cannot be written: {source}", path.display())
            }
            Self::ReadOnly { path } => write!(
                f,
                "{} is open for reading only; open it with `read_only: false` to write",
                path.display()
            ),
            Self::Poisoned => f.write_str("an earlier commit failed; open the store again"),
            Self::File(error) => error.fmt(f),
            Self::TransactionOpen => {
                f.write_str("this thread has a write transaction open; end or drop it first")
            }
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::File(error) => error.source(),
            _ => None,
        }
    }
}

impl From<crate::file::FileError> for Error {
    fn from(error: crate::file::FileError) -> Self {
        Self::File(error)
    }
}

impl Error {
    /// Whether the contents of the file are invalid, or the disk cannot read them.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::RevisionRange { .. }
            | Self::MissingRow { .. }
            | Self::DamagedRow { .. }
            | Self::DamagedKey { .. }
            | Self::Damaged { .. }
            | Self::Record { .. } => true,
            Self::File(error) => error.is_damage(),
            _ => false,
        }
    }

    /// Whether a call of the disk has failed.
    pub(crate) fn is_io_failure(&self) -> bool {
        matches!(self, Self::File(crate::FileError::Bolt { source: stanchion_bolt::Error::Io { .. }, .. }))
    }

    /// Creates an error about a record.
    pub(crate) fn record(bucket: &'static str, key: &[u8], what: impl ToString) -> Self {
        Self::Record { bucket, key: Bytes::copy_from_slice(key), what: what.to_string() }
    }

    /// Creates an error about a row with an invalid `KeyValue`.
    pub(crate) fn row(key: &[u8], error: DecodeError) -> Self {
        Self::record("key", key, error)
    }
}

/// Result of a store operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;
