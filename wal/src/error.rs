//! Error types of the log.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::order::OrderError;

/// Result of a log operation.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of a log operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An operation of the file system failed.
    #[error("cannot {op} {path}: {source}")]
    Io {
        /// The operation.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the file system.
        source: io::Error,
    },
    /// The disk is full. Appended records are kept; repeat the call after freeing space.
    #[error("cannot {op} {path}: {source}; nothing that was appended is lost, try again when there is space")]
    NoSpace {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the file system.
        source: io::Error,
    },
    /// An earlier write or sync failed and left the contents of the file unknown. This handle rejects all further
    /// calls. Reopen the log to recover the records on the disk.
    #[error("the log is closed after an earlier failure ({reason}): open it again")]
    Poisoned {
        /// The first error.
        reason: String,
    },
    /// Another handle has opened the segment for writing.
    #[error("{path} is locked: the log is open for writing elsewhere; close it there first")]
    Locked {
        /// The locked file.
        path: PathBuf,
    },
    /// The directory for the new log already contains a log.
    #[error("{dir} already holds a log; open it with `Wal::open_at`")]
    Exists {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory for the new log contains other files. No call returns this error: a log accepts such a directory.
    #[error("{dir} is not empty (it holds {name:?}): choose a directory that is empty or missing")]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// One of these files.
        name: String,
    },
    /// The directory contains no segments.
    #[error("{dir} is not a log: no segment (<seq>-<index>.wal) in it; create one with `Wal::create`")]
    NotALog {
        /// The directory.
        dir: PathBuf,
    },
    /// The sequence numbers of the segments have a gap.
    #[error("segments {first_seq:#018x} to {last_seq:#018x} are missing in {dir}, before {found}")]
    MissingSegments {
        /// The directory.
        dir: PathBuf,
        /// First missing sequence number.
        first_seq: u64,
        /// Last missing sequence number.
        last_seq: u64,
        /// The segment after the gap.
        found: String,
    },
    /// Two segments have the same sequence number.
    #[error("{dir} holds two segments with sequence number {seq:#018x}")]
    DoubledSegment {
        /// The directory.
        dir: PathBuf,
        /// The sequence number.
        seq: u64,
    },
    /// The log starts after the requested snapshot.
    #[error("no segment in {dir} reaches back to snapshot index {index}: the oldest is {oldest}")]
    SnapshotNotCovered {
        /// The directory.
        dir: PathBuf,
        /// Index of the snapshot.
        index: u64,
        /// Name of the oldest segment.
        oldest: String,
    },
    /// The log has no record of the requested snapshot.
    #[error(
        "the log in {dir} has no record of a snapshot at index {index}; `valid_snapshots` lists those it has"
    )]
    SnapshotNotFound {
        /// The directory.
        dir: PathBuf,
        /// Index of the snapshot.
        index: u64,
    },
    /// The log has recorded the snapshot with a different term.
    #[error("snapshot at index {index} has term {expected}, but {path} says {found} at offset {offset}")]
    SnapshotMismatch {
        /// The segment.
        path: PathBuf,
        /// Offset of the frame in bytes.
        offset: u64,
        /// Index of the snapshot.
        index: u64,
        /// Requested term.
        expected: u64,
        /// Term in the log.
        found: u64,
    },
    /// A segment without records is the only segment or is followed by others. A crash cannot cause this.
    #[error("{path} holds no record ({len} bytes, all zero or none): its part of the log is lost")]
    EmptySegment {
        /// The segment.
        path: PathBuf,
        /// Size of the file in bytes.
        len: u64,
    },
    /// The type of a record is unknown. The log was written by a newer release, or it is damaged.
    #[error("{path} has a record of unknown type {kind} at offset {offset}: written by a newer release?")]
    UnknownRecordType {
        /// The segment.
        path: PathBuf,
        /// Offset of the frame in bytes.
        offset: u64,
        /// Number of the type.
        kind: u64,
    },
    /// The log is damaged in a way that a crash cannot cause.
    #[error("{path} is damaged at offset {offset}: {damage}")]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Offset of the frame in bytes.
        offset: u64,
        /// Kind of damage.
        damage: Damage,
    },
    /// The entry cannot follow the end of the log. The call had no effect.
    #[error("refused to append: {0}")]
    Order(#[from] OrderError),
    /// The hard state has no term. The call had no effect.
    #[error("refused to append: a hard state needs a term of at least 1")]
    StateWithoutTerm,
    /// The batch of a group commit could not be made durable.
    #[error("the batch was not made durable: {0}")]
    Batch(std::sync::Arc<Error>),
    /// A sync job is running and must be finished first.
    #[error("a sync job is under way: finish it first")]
    SyncInFlight,
    /// The result of a sync job was passed to another log than the one that began it. The call had no effect.
    #[error("the log in {dir} has not begun this sync job: pass each result to its own log")]
    ForeignSync {
        /// The directory of the log that refused the result.
        dir: PathBuf,
    },
    /// The log could not be opened again with this entry, hard state or snapshot record. The call had no effect.
    #[error("refused to append the {record} at index {index}: {reason}")]
    InvalidRecord {
        /// Type of the record.
        record: &'static str,
        /// Index of the entry or the snapshot, or the commit index.
        index: u64,
        /// The broken rule.
        reason: &'static str,
    },
}

/// Whether the disk or the quota is full.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Error {
    /// Converts an error of the file system.
    pub(crate) fn io(op: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        if is_no_space(&source) { Self::NoSpace { op, path, source } } else { Self::Io { op, path, source } }
    }

    /// Whether the contents of the log are invalid or incomplete, or the disk cannot read them.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        /// The error number of a failed device.
        const EIO: i32 = 5;
        match self {
            Self::Io { op, source, .. } => *op == "read" && source.raw_os_error() == Some(EIO),
            Self::MissingSegments { .. }
            | Self::SnapshotNotCovered { .. }
            | Self::SnapshotNotFound { .. }
            | Self::SnapshotMismatch { .. }
            | Self::EmptySegment { .. }
            | Self::UnknownRecordType { .. }
            | Self::Damaged { .. } => true,
            _ => false,
        }
    }

    /// Whether the call can succeed after freeing space.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        match self {
            Self::NoSpace { .. } => true,
            Self::Batch(error) => error.is_no_space(),
            _ => false,
        }
    }
}

/// Kind of damage of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Damage {
    /// The CRC over all payloads up to this record differs from the stored one.
    Crc {
        /// The value computed from the payloads.
        expected: u32,
        /// The value stored in the record.
        found: u32,
    },
    /// The length field is invalid, or a value that differs in one bit leads to a valid record.
    Length {
        /// The length field in the file.
        found: u64,
        /// The value with which the record is valid, if one differs in a single bit.
        expected: Option<u64>,
    },
    /// The encoding of the record is invalid.
    Record(&'static str),
    /// The CRC is correct, but the payload does not match the type of the record.
    Payload(&'static str),
    /// The segment does not start with a CRC record and the metadata.
    Head(&'static str),
    /// The metadata differs from that of the previous segments.
    Metadata,
    /// The record is torn, but further segments follow. A crash can tear only the last segment.
    Torn(Torn),
    /// The index or term of the entry does not fit its position.
    Order(OrderError),
    /// The log ends before its [durable end](crate::DurableEnd).
    Lost {
        /// Index of the last entry at that end.
        last_index: u64,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crc { expected, found } => {
                write!(f, "CRC mismatch: expected {expected:08x}, found {found:08x}")
            }
            Self::Length { found, expected: Some(expected) } => {
                write!(f, "length field is {found:#018x}, but the record behind it fits {expected:#018x}")
            }
            Self::Length { found, expected: None } => write!(f, "impossible length field {found:#018x}"),
            Self::Record(what) | Self::Payload(what) | Self::Head(what) => f.write_str(what),
            Self::Metadata => f.write_str("metadata differs from that at the head of the log"),
            Self::Torn(torn) => write!(f, "{torn}, but more segments follow"),
            Self::Order(error) => error.fmt(f),
            Self::Lost { last_index } => {
                write!(f, "the log ends here, but later records up to entry {last_index} were durable")
            }
        }
    }
}

/// Kinds of torn writes that a power cut can leave at the end of the last segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Torn {
    /// The file ends within a length field.
    LengthField {
        /// Number of existing bytes of the field.
        found: u64,
    },
    /// The file ends within a record.
    Short {
        /// Length of record and padding in bytes, according to the length field.
        expected: u64,
        /// Number of existing bytes.
        found: u64,
    },
    /// The record is invalid, and at least one of its sectors was never written.
    UnwrittenSector,
    /// There is a record, but the sector with its length field at the end was never written.
    UnwrittenLengthField,
    /// The newest segment was never written.
    UnwrittenSegment,
    /// A failed write has ended within the record. Only zeros follow.
    UnwrittenEnd,
}

impl fmt::Display for Torn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LengthField { found } => write!(f, "the file ends {found} bytes into a length field"),
            Self::Short { expected, found } => {
                write!(f, "the file ends inside a record: {expected} bytes expected, {found} found")
            }
            Self::UnwrittenSector => f.write_str("a record with a sector that was never written"),
            Self::UnwrittenLengthField => f.write_str("a record whose length field was never written"),
            Self::UnwrittenSegment => f.write_str("a new segment to which nothing was written"),
            Self::UnwrittenEnd => f.write_str("a record whose end was never written"),
        }
    }
}
