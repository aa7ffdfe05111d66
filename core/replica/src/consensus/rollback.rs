//! Evidence in the messages of other members that the own disk has gone back in time.
//!
//! Without [`ConsensusConfig::rejoins`](super::ConsensusConfig::rejoins), nothing here applies, and such a member ends like
//! etcd. With it, the member ignores the messages that could do harm, and its supervisor decides the rest.

use stanchion_raft::{Message, MessageType};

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
    Short,
    /// This member is the only voter according to its log, and a leader that the log does not name sends entries.
    Forked,
}

/// The evidence so far.
#[derive(Debug, Default)]
pub(super) struct Rollback {
    /// The term of the leader that has counted on lost entries, and the last committed one of them.
    lost: Option<(u64, u64)>,
    /// Remaining ticks for which the last message of an unknown leader counts.
    forked_ticks: u32,
}

impl Rollback {
    pub(super) fn tick(&mut self) {
        self.forked_ticks = self.forked_ticks.saturating_sub(1);
    }

    /// Notes that the leader of `term` has committed `index` with the acknowledgement of this member. The log ends before it.
    pub(super) fn note_loss(&mut self, term: u64, index: u64) {
        self.lost = Some((term, index));
    }
}

impl<R> Consensus<R> {
    /// Whether raft must not see this message.
    pub(super) fn ignores(&mut self, message: &Message) -> bool {
        use MessageType::{App, Heartbeat, PreVote, PreVoteResp, Vote, VoteResp};
        if let Some((term, index)) = self.lost_entries() {
            // That leader never sends the entries again. Its successor does, so a cluster that needs this vote gets it, but
            // only for a candidate that has the entries.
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

    pub(super) fn log_state(&self) -> LogState {
        match () {
            () if !self.rejoins => LogState::Sound,
            () if self.lost_entries().is_some() => LogState::Short,
            () if self.rollback.forked_ticks > 0 => LogState::Forked,
            () if self.node.entry_term(self.node.status().last_index) == Some(1) => LogState::Founding,
            () => LogState::Sound,
        }
    }

    /// The loss, until another leader has sent the entries again.
    fn lost_entries(&self) -> Option<(u64, u64)> {
        self.rollback.lost.filter(|(_, index)| self.node.status().last_index < *index)
    }
}
