//! Elections after the end of the leader's process. Without evidence, followers wait for the election timeout.
//!
//! Evidence changes only the time of an election, so it may be late or wrong:
//!
//! - A process that has ended never leads the same term again. Evidence therefore names the term, and never concerns the
//!   leader of another one. In a later term without a leader, it repeats a failed election.
//! - A follower with evidence grants votes, and asks for pre-votes at its next tick. A pre-vote changes no term. Nodes
//!   that still hear a leader ignore it.
//! - The next message of the leader restores it. The election timer is not affected.
//! - Several nodes may ask at almost the same time. Within a tick, a node with evidence supports only the candidate with
//!   the longest log and the highest ID. It gives up its own attempt for a better one. So the votes are rarely split.
//!   Its own attempt counts for two more ticks. On a slow network, two candidates would otherwise give up for each other.

use super::{Raft, Role};
use crate::error::Error;
use crate::log::EntryId;
use crate::mutant::{self, Mutant};
use crate::proto::{Message, NONE};
use crate::quorum::VoteResult;
use crate::storage::Storage;

/// Further ticks in which a pre-candidate ignores worse ones. Their requests may have crossed its own.
const CROSSING_TICKS: u32 = 2;

/// The last pre-vote that this node has granted, to itself or to another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Support {
    term: u64,
    /// Value of the election timer, which identifies the tick.
    elapsed: u32,
    /// Term and index of the candidate's last entry, and its ID.
    rank: (u64, u64, u64),
}

impl<S: Storage> Raft<S> {
    /// Processes evidence that no process leads `term` any more. `leader` has led it, or is 0 if no node has.
    pub(crate) fn leader_ended(&mut self, leader: u64, term: u64) {
        let is_current = term == self.term || mutant::active(Mutant::StaleEvidenceAccepted);
        // As far as this node knows, no later election has succeeded. If it has voted for another node, that one tries again.
        let is_repeated =
            leader != NONE && term < self.term && self.leader == NONE && [NONE, self.id].contains(&self.vote);
        match self.role {
            Role::Follower | Role::PreCandidate if is_current || is_repeated => {
                if self.leader == leader && leader != NONE {
                    self.forget_leader();
                }
                if self.leader == NONE {
                    self.ended_term = self.term;
                    self.asks_early = self.settings.pre_vote;
                }
            }
            Role::Candidate if leader != NONE && term < self.term => self.count_missing_vote(leader),
            _ => {}
        }
    }

    /// Counts the vote of an ended process as refused. If the votes are split, the next attempt need not wait for a
    /// timeout.
    fn count_missing_vote(&mut self, voter: u64) {
        self.tracker.record_vote(voter, false);
        if self.tracker.vote_result() == VoteResult::Lost {
            self.become_follower(self.term, NONE);
            self.asks_early = self.settings.pre_vote;
        }
    }

    /// Asks for pre-votes before the election timeout, unless a leader has been heard since.
    pub(super) fn ask_early(&mut self) -> Result<(), Error> {
        self.asks_early = false;
        if self.leader == NONE { self.hup() } else { Ok(()) }
    }

    pub(super) fn support(&self, candidate: u64, term: u64, last: EntryId) -> Support {
        Support { term, elapsed: self.election_elapsed, rank: (last.term, last.index, candidate) }
    }

    /// Decides about a pre-vote that the other rules allow.
    pub(super) fn supports(&mut self, m: &Message) -> bool {
        if self.leader != NONE || self.ended_term != self.term {
            return true;
        }
        let last = EntryId { index: m.index, term: m.log_term };
        let (before, now) = (self.supported, self.support(m.from, m.term, last));
        // With a short election timeout, a candidate without a quorum must not block the others all the time.
        let crossing = CROSSING_TICKS.min(self.settings.election_ticks / 4);
        let ticks = if self.role == Role::PreCandidate { crossing } else { 0 };
        let is_recent = now.elapsed.checked_sub(before.elapsed).is_some_and(|age| age <= ticks);
        if before.term == now.term && is_recent && before.rank > now.rank {
            return false;
        }
        self.supported = now;
        self.asks_early = false;
        if self.role == Role::PreCandidate {
            // The timer continues, so another attempt follows if the other candidate fails.
            self.role = Role::Follower;
            self.trace_role();
        }
        true
    }
}
