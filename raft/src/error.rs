//! Errors of calls and messages.

use crate::confchange::ConfChangeError;
use crate::config::ConfigError;
use crate::proto::{DecodeError, MessageType};
use crate::storage::StorageError;

/// Reasons for which a proposal is dropped (routing to the leader: thesis, 6.2). The caller may retry later or on
/// another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DropReason {
    /// No leader is known.
    #[error("no leader is known; propose again after an election")]
    NoLeader,
    /// An election is in progress (paper, 5.2).
    #[error("an election is running; propose again after it")]
    Campaigning,
    /// The leader has been removed from the configuration (thesis, 4.2.2).
    #[error("this leader is no longer a member; propose to another node")]
    NotMember,
    /// A leadership transfer is in progress (thesis, 3.10).
    #[error("leadership is being transferred; propose again after that")]
    Transferring,
    /// The uncommitted entries exceed [`Config::max_uncommitted_bytes`](crate::Config::max_uncommitted_bytes), as in
    /// etcd.
    #[error("too much is uncommitted; propose again when entries are committed")]
    UncommittedTooLarge,
    /// Forwarding of proposals is disabled on this follower.
    #[error("this follower does not forward; propose to the leader")]
    ForwardingDisabled,
}

/// Reasons for which a call or a message is rejected (rules for servers: paper, figure 2). The state is unchanged
/// unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Storage failed or returned inconsistent data. The message may already have taken effect. A leader that cannot
    /// read its log keeps its role while a lagging peer waits, so stop the node if the error repeats.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The configuration change or configuration state is invalid (thesis, 4.1 and 4.3).
    #[error(transparent)]
    ConfChange(#[from] ConfChangeError),
    /// A configuration change entry cannot be decoded.
    #[error("configuration change: {0}")]
    Decode(#[from] DecodeError),
    /// The proposal was dropped.
    #[error("proposal dropped: {0}")]
    ProposalDropped(DropReason),
    /// The proposal contains no entries.
    #[error("proposal without entries")]
    EmptyProposal,
    /// The leader has reached its limit of waiting reads. Retry after some are confirmed.
    #[error("the queue of read requests is full ({limit}); retry later")]
    TooManyReads {
        /// The configured limit.
        limit: usize,
    },
    /// A message type that is only used within a node, or a message that claims to come from this node or its threads.
    #[error("{msg_type:?} from {from} is a local message and cannot come from a peer")]
    LocalMessage {
        /// Message type.
        msg_type: MessageType,
        /// Sender.
        from: u64,
    },
    /// The message is addressed to another node.
    #[error("{msg_type:?} is addressed to node {to}, but this is node {id}")]
    WrongReceiver {
        /// Message type.
        msg_type: MessageType,
        /// Addressee.
        to: u64,
        /// ID of this node.
        id: u64,
    },
    /// A response from a node that is not in the configuration.
    #[error("{msg_type:?} from {from}, which is not in the configuration")]
    UnknownPeer {
        /// Message type.
        msg_type: MessageType,
        /// Sender.
        from: u64,
    },
    /// The fields of the message contradict each other.
    #[error("malformed {msg_type:?} from {from}: {what}")]
    Malformed {
        /// Message type.
        msg_type: MessageType,
        /// Sender.
        from: u64,
        /// The violated rule.
        what: &'static str,
    },
    /// The leader's entry differs from one that is committed on this node. This violates leader completeness (paper,
    /// 5.4 and figure 3), so one of the two logs is corrupt.
    #[error("entry {index} conflicts with the committed log (commit index {committed})")]
    ConflictWithCommitted {
        /// Index of the entry.
        index: u64,
        /// Commit index of this node.
        committed: u64,
    },
    /// The commit index is beyond the end of the log. This node has lost entries, or the leader is corrupt.
    #[error(
        "commit index {commit} is beyond the last entry, {last}: this member has lost its log; remove it from the cluster and add \
         it again, empty"
    )]
    CommitBeyondLog {
        /// Commit index received or restored.
        commit: u64,
        /// Last index of this node.
        last: u64,
    },
    /// A peer acknowledges entries that were never sent (`matchIndex` beyond the log: paper, 5.3).
    #[error("node {from} acknowledges entry {index}, the log ends at {last}")]
    AckBeyondLog {
        /// Sender.
        from: u64,
        /// Acknowledged index.
        index: u64,
        /// Last index of this node.
        last: u64,
    },
    /// A peer needs a snapshot (paper, 7), but the one in storage is empty.
    #[error("storage has no snapshot, and node {to} needs one")]
    EmptySnapshot {
        /// The peer.
        to: u64,
    },
    /// The applied index decreases or exceeds the commit index (state-machine safety: paper, 5.4).
    #[error("applied index {index} is outside {applied}..={committed}")]
    AppliedOutOfRange {
        /// The rejected applied index.
        index: u64,
        /// Current applied index.
        applied: u64,
        /// Commit index.
        committed: u64,
    },
    /// `advance` was called with a ready that is not outstanding, or `ready` before `advance`. Writes, sends and
    /// applies would lose their order (paper, figure 2; etcd's `Ready`).
    #[error("ready {found} is not the outstanding one, {expected:?}")]
    ReadyOutOfOrder {
        /// Number of the outstanding ready, if any.
        expected: Option<u64>,
        /// Number of the given ready.
        found: u64,
    },
    /// The call belongs to the other storage mode.
    #[error("`{call}` cannot be used with {mode} storage writes")]
    WrongStorageMode {
        /// The called method.
        call: &'static str,
        /// The storage mode of the node.
        mode: &'static str,
    },
    /// Bootstrap of a node that already has log entries.
    #[error("cannot bootstrap: the log ends at {last}, not at 0")]
    NotEmpty {
        /// Last index of the log.
        last: u64,
    },
}
