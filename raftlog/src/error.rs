//! The error type of the crate.

use std::path::PathBuf;

use stanchion_raft::StorageError;

/// Result of a storage operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of a [`StateMachine`](crate::StateMachine) or a [`Service`](crate::Service).
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// An error of a storage or a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments do not fit the stored state. The call had no effect.
    #[error(transparent)]
    Refused(#[from] StorageError),
    /// The log is locked or damaged, cannot be written, or has refused an entry.
    #[error(transparent)]
    Log(#[from] stanchion_wal::Error),
    /// A snapshot file cannot be read or written.
    #[error(transparent)]
    Snapshot(#[from] stanchion_snap::Error),
    /// A directory, or the file with the end of the log, cannot be opened or synced.
    #[error("cannot open or sync {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the file system.
        source: std::io::Error,
    },
    /// The directory has the log of another program, for example of etcd. A `Replica` and a `DiskStorage` refuse each other's logs.
    #[error("{dir} holds the log of another program or kind of node; choose another directory")]
    Foreign {
        /// The directory.
        dir: PathBuf,
    },
    /// A part of the stored state is missing or damaged. The node must not take part in its group any more.
    #[error(
        "{dir} has lost {what}; mount a disk that is missing, or else remove the node from its group, and add one with a new ID and \
         directory"
    )]
    Lost {
        /// The directory.
        dir: PathBuf,
        /// The part.
        what: String,
    },
    /// The raft node has refused its settings, or has failed.
    #[error(transparent)]
    Raft(#[from] stanchion_raft::Error),
    /// A call of the state machine has failed.
    #[error("the state machine has failed at entry {index}: {source}")]
    State {
        /// Index of the entry or snapshot.
        index: u64,
        /// Its error.
        source: Cause,
    },
    /// The node could not read entries or the snapshot for raft. It has tried to store its state in their place, so the storage
    /// may open again, also after damage.
    #[error("the node has stopped after a failed read; first try to open its storage again ({0})")]
    Read(#[source] Box<Error>),
    /// An earlier call of the node has failed or panicked.
    #[error("the node has stopped after an earlier failure; drop it, and open its storage again")]
    Stopped,
    /// The settings of a replica are invalid, or do not fit its directory.
    #[error("{0}")]
    Settings(String),
    /// A running node cannot start a thread or its network.
    #[error("cannot start a thread or the network: {0}")]
    Start(#[source] std::io::Error),
    /// A thread of a running node has panicked with this message.
    #[error("the node or its state machine has panicked: {0}")]
    Panic(String),
}

/// Raft accepts only its own error type, so other errors become text.
impl From<Error> for StorageError {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(error) => error,
            other => Self::Other(other.to_string()),
        }
    }
}
