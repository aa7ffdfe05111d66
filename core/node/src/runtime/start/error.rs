//! Errors of a member's start.

use stanchion_member::ETCD_VERSION;
use stanchion_replica::boot::BootError;
use stanchion_replica::consensus::ConsensusError;
use stanchion_replica::repair::RepairError;
use stanchion_replica::version::Version;

/// Reason why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The data directory is damaged, and the member cannot repair it.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// The WAL cannot be written.
    #[error(transparent)]
    Wal(#[from] stanchion_wal::Error),
    /// The log cannot be loaded into raft.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The cluster version is newer than this release.
    #[error(
        "invalid downgrade; server version is lower than determined cluster version (current-server-version: {ETCD_VERSION}, determined-cluster-version: {cluster})"
    )]
    NewerCluster {
        /// The cluster's version.
        cluster: Version,
    },
    /// The store differs from the stores of other members.
    #[error(
        "{local:x} found data inconsistency with peers: {members} have another store at the same revision; find out which is right, then remove the member that is wrong and add it again (a learner with --learner)"
    )]
    Inconsistent {
        /// This member.
        local: u64,
        /// The members that differ.
        members: String,
    },
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] stanchion_mvcc::Error),
    /// The operating system provides no thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}
