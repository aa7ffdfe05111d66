//! Evidence in the messages of other members that the own disk has gone back in time.
//!
//! Without [`ConsensusConfig::rejoins`](super::ConsensusConfig::rejoins), such a member ends like
//! etcd. With it, the member ignores the messages that could do harm, and its supervisor decides the rest.

use stanchion_raft::{Error, Message, MessageType};

use super::Consensus;

/// The state of the log of a member with `--auto-join`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogState {
    /// Nothing of the following is known.
    #[default]
    Sound,
    /// The log has only the initial members. No leader has added an entry.
    Founding,
    /// The log lacks committed entries that this member has acknowledged.
    Short {
        /// The leader that has counted on them. It never sends them again, but its successor does.
        leader: u64,
    },
    /// This member is the only voter according to its log, and a leader that the log does not name sends entries.
    Forked,
}

/// The `leader` of `term` has committed `index` with the acknowledgement of this member. The own log ends before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) leader: u64,
    pub(super) term: u64,
    pub(super) index: u64,
}

/// The evidence so far.
#[derive(Debug, Default)]
pub(super) struct Rollback {
    pub(super) lost: Option<Loss>,
    /// Remaining ticks for which the last message of an unknown leader counts.
    forked_ticks: u32,
}

impl Rollback {
    pub(super) fn tick(&mut self) {
        self.forked_ticks = self.forked_ticks.saturating_sub(1);
    }
}

impl<R> Consensus<R> {
    /// Whether raft must not see this message.
    pub(super) fn ignores(&mut self, message: &Message) -> bool {
        use MessageType::{App, Heartbeat, PreVote, PreVoteResp, Vote, VoteResp};
        if let Some(Loss { term, index, .. }) = self.lost_entries() {
            // A cluster that needs this vote gets it, but only for a candidate that has the entries.
            return message.term <= term
                || matches!(message.msg_type, VoteResp | PreVoteResp)
                || matches!(message.msg_type, Vote | PreVote)
                    && (message.index < index || message.log_term < term);
        }
        // The entries of a fork can have the terms of the true ones. Raft would then append behind them.
        let is_stranger = self.node.is_only_voter()
            && self.node.peer(message.from).is_none()
            && (self.node.is_leader() || self.applied >= self.committed());
        if is_stranger && matches!(message.msg_type, Heartbeat | App) {
            self.rollback.forked_ticks = 2 * self.election_ticks;
        }
        is_stranger
    }

    /// Fails if the leader has another entry than one that this member has committed. Raft would reject it without end.
    pub(super) fn check_committed(&self, message: &Message) -> Result<(), Error> {
        let (index, committed) = (message.index, self.committed());
        let is_append = message.msg_type == MessageType::App && message.term >= self.node.term();
        let differs = || self.node.entry_term(index).is_some_and(|own| own != message.log_term);
        let is_conflict = is_append && index <= committed && differs();
        if is_conflict { Err(Error::ConflictWithCommitted { index, committed }) } else { Ok(()) }
    }

    pub(super) fn log_state(&self) -> LogState {
        match self.lost_entries() {
            _ if !self.rejoins => LogState::Sound,
            Some(Loss { leader, .. }) => LogState::Short { leader },
            None if self.rollback.forked_ticks > 0 => LogState::Forked,
            None if self.node.entry_term(self.node.status().last_index) == Some(1) => LogState::Founding,
            None => LogState::Sound,
        }
    }

    /// The loss, until another leader has sent the entries again.
    pub(super) fn lost_entries(&self) -> Option<Loss> {
        self.rollback.lost.filter(|loss| self.node.status().last_index < loss.index)
    }
}
