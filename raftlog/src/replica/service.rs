//! The application's side of a replica: its state machine, and the results of its requests.

use std::io::{self, BufRead, Write};

use crate::Cause;

/// Maximum size of a command in bytes (16 MiB). Heartbeats wait behind its message.
pub const COMMAND_LEN_MAX: usize = 16 << 20;

/// Writes a fixed view of a state. It runs in the background, while further commands are applied.
pub type SnapshotWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// A replicated state with outputs and streamed snapshots. Equal commands must give equal states on all nodes.
///
/// An error or a panic stops the node, and the next start repeats the call. So answer an invalid command with an output.
pub trait Service: Send + 'static {
    /// The result of a command, for its proposer.
    type Output: Send + 'static;

    /// Applies a committed command. The node waits for this call, so it must take much less than an election timeout.
    fn apply(&mut self, command: &[u8]) -> Result<Self::Output, Cause>;

    /// Takes a view of the current state. The node waits for this call, so share large data, for example with `Arc`.
    fn snapshot(&self) -> Result<SnapshotWriter, Cause>;

    /// Replaces the state with the bytes of a [`SnapshotWriter`], in the background. Free the old state first.
    fn restore(&mut self, snapshot: &mut dyn BufRead) -> Result<(), Cause>;
}

/// The reason why a request has no output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request has no effect, now or later.
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    /// The request may have taken effect, or may still do so, at most once.
    #[error(
        "unknown: the leader has changed, the result is overdue, or the node has stopped; the request may take effect"
    )]
    Unknown,
}

/// The reason for a certain refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The node has no leader, or has not caught up with it.
    #[error("this node has no leader or lags behind; try another node, or see the status of this one")]
    Unavailable,
    /// Too many requests are waiting.
    #[error("too many requests are waiting; repeat this one when others have ended")]
    Busy,
    /// The command has this size in bytes, which is above [`COMMAND_LEN_MAX`].
    #[error("the command has {0} bytes, and the limit is {COMMAND_LEN_MAX}; split it")]
    TooLarge(usize),
    /// Raft has not accepted the proposal.
    #[error(transparent)]
    Raft(stanchion_raft::Error),
    /// This node was removed from its group.
    #[error("this node was removed from its group; use another node")]
    Removed,
    /// The node has stopped for this reason.
    #[error("the node has stopped: {0}")]
    Stopped(String),
    /// Another change of the members is not applied yet.
    #[error("another change of the members is in progress; repeat this one later")]
    ChangeInProgress,
    /// The learner, or too many of the voters that would remain, do not follow the leader.
    #[error(
        "the change needs members that are down or lag behind; see the leader's status, and repeat it later"
    )]
    Lagging,
    /// The ID or the address of a new member is invalid.
    #[error("a member needs an ID from 1 to 2^64 - 3, and an address of the form HOST:PORT")]
    InvalidMember,
    /// The ID was used before, or another member has the address.
    #[error(
        "the ID was used before, or another member has the address; use a new ID, or first remove or move that member"
    )]
    InUse,
    /// No member has the ID.
    #[error("no member has this ID; the status lists the members")]
    NoMember,
    /// The change would remove the last voter.
    #[error("the last voter cannot be removed; promote another member first")]
    LastVoter,
}
