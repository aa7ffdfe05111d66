//! The error type of the crate.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Result of the calls of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of a database operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("{operation} {path:?}: {source}")]
    Io {
        /// The operation: `open`, `write`, `sync`, …
        operation: &'static str,
        /// The database file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Neither meta page has the magic number of the format.
    #[error(
        "{path:?} is not a bolt file: no meta page with magic 0xED0CDAED (file has {len} bytes); check the path"
    )]
    NotBolt {
        /// The file.
        path: PathBuf,
        /// Size of the file in bytes.
        len: u64,
    },
    /// A meta page has an unsupported format version.
    #[error("{path:?} has format version {found}, expected 2; open it with the program that wrote it")]
    Version {
        /// The file.
        path: PathBuf,
        /// The version found.
        found: u32,
    },
    /// Both meta pages have the magic number, but their checksums are wrong.
    #[error(
        "{path:?}: both meta pages are damaged (meta checksum {found:#018x}, expected {expected:#018x}); restore a backup"
    )]
    Checksum {
        /// The file.
        path: PathBuf,
        /// The stored checksum.
        found: u64,
        /// The checksum of the stored fields.
        expected: u64,
    },
    /// The page size is not a power of two from 1024 to 16 MiB, or does not match the position of the meta page.
    #[error("{path:?} has page size {found}, which is no power of two from 1024 to 16777216")]
    PageSize {
        /// The file.
        path: PathBuf,
        /// The page size found.
        found: u32,
    },
    /// The file is shorter than its meta page states.
    #[error("{path:?} has {len} bytes, but its meta page counts {expected} bytes; restore a backup")]
    TooShort {
        /// The file.
        path: PathBuf,
        /// Size of the file in bytes.
        len: u64,
        /// High-water mark times page size.
        expected: u64,
    },
    /// A page violates the format.
    #[error("page {page}: {what}")]
    Corrupt {
        /// Page ID. The offset in the file is the ID times the page size.
        page: u64,
        /// Description of the problem with the numbers found.
        what: String,
    },
    /// Another handle held the file lock for the whole waiting time.
    #[error(
        "{path:?} is locked by another handle; gave up after {waited:?}: close that handle, or set `Options::lock_timeout` to wait longer"
    )]
    Locked {
        /// The file.
        path: PathBuf,
        /// The waiting time.
        waited: Duration,
    },
    /// A write operation on a database that was opened as read-only.
    #[error("the database was opened read-only; open it with `read_only: false` to write")]
    ReadOnly,
    /// An earlier sync or write of a meta page failed. The contents of the file are unknown until it is reopened.
    #[error("an earlier sync or meta write failed; open the database again")]
    Poisoned,
    /// The key is empty.
    #[error("the key is empty; it needs at least one byte")]
    KeyEmpty,
    /// The bucket name is empty.
    #[error("the bucket name is empty; it needs at least one byte")]
    BucketNameEmpty,
    /// The key is longer than [`crate::MAX_KEY_SIZE`].
    #[error("the key has {len} bytes, at most {max} are allowed", max = crate::MAX_KEY_SIZE)]
    KeyTooLarge {
        /// Length of the key in bytes.
        len: usize,
    },
    /// The value is longer than [`crate::MAX_VALUE_SIZE`].
    #[error("the value has {len} bytes, at most {max} are allowed", max = crate::MAX_VALUE_SIZE)]
    ValueTooLarge {
        /// Length of the value in bytes.
        len: usize,
    },
    /// The bucket to create, or the target of a move, already exists.
    #[error(
        "bucket {:?} exists; open it with `bucket_mut` or `create_bucket_if_not_exists`",
        String::from_utf8_lossy(name)
    )]
    BucketExists {
        /// Name of the bucket.
        name: Vec<u8>,
    },
    /// There is no bucket with this name.
    #[error("bucket {:?} not found; create it with `create_bucket`", String::from_utf8_lossy(name))]
    BucketNotFound {
        /// Name of the bucket.
        name: Vec<u8>,
    },
    /// A bucket was used as a value, or a value as a bucket.
    #[error("{:?} is {found}, not {expected}", String::from_utf8_lossy(name))]
    IncompatibleValue {
        /// The key or bucket name.
        name: Vec<u8>,
        /// The stored kind of entry: `a bucket` or `a value`.
        found: &'static str,
        /// The kind that the call requires.
        expected: &'static str,
    },
    /// The source and the target of a move are the same.
    #[error("bucket {:?} is moved to where it is", String::from_utf8_lossy(name))]
    SameBucket {
        /// Name of the bucket.
        name: Vec<u8>,
    },
    /// Writing a backup or a compacted copy failed.
    #[error("writing a copy: {0}")]
    Copy(#[source] io::Error),
}

impl Error {
    /// Whether the contents of the file are invalid, or the disk cannot read them.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        /// The error number of a failed device.
        const EIO: i32 = 5;
        match self {
            Self::Io { operation, source, .. } => {
                *operation == "read"
                    && (source.raw_os_error() == Some(EIO) || source.kind() == io::ErrorKind::UnexpectedEof)
            }
            Self::NotBolt { .. }
            | Self::Checksum { .. }
            | Self::PageSize { .. }
            | Self::TooShort { .. }
            | Self::Corrupt { .. } => true,
            _ => false,
        }
    }

    pub(crate) fn corrupt(page: u64, what: impl Into<String>) -> Self {
        Self::Corrupt { page, what: what.into() }
    }
}
