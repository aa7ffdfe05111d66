//! Checker for Raft elections: a term has at most one leader. Terms and commit indexes of a running member
//! never decrease. The end of a leader's process affects no other term.

use std::collections::BTreeMap;

use super::{Check, hold};

/// Leaders seen so far, by term.
#[derive(Debug, Default)]
pub struct Elections {
    leaders: BTreeMap<u64, u64>,
}

impl Elections {
    /// Records that a member became leader of a term.
    ///
    /// # Errors
    /// Another member already led this term.
    pub fn leads(&mut self, member: u64, term: u64) -> Check {
        let leader = *self.leaders.entry(term).or_insert(member);
        hold!(leader == member, "members {leader:x} and {member:x} both lead term {term}");
        Ok(())
    }

    /// Checks a member that asks for votes. Its log has `changes` membership changes that it has not applied.
    ///
    /// # Errors
    /// The quorums of its configuration need not overlap with those of the newest one.
    pub fn campaigns(&self, member: u64, changes: usize) -> Check {
        hold!(
            changes <= 1,
            "member {member:x} campaigns with a configuration that is {changes} changes behind its log"
        );
        Ok(())
    }

    /// Returns the newest term that a member has led.
    #[must_use]
    pub fn last_term_of(&self, member: u64) -> Option<u64> {
        self.leaders.iter().rev().find(|(_, leader)| **leader == member).map(|(term, _)| *term)
    }

    /// Records that a member got evidence about the `ended` leader. `before` and `after` are the leader that it knew.
    /// Leaders are pairs of member and term.
    ///
    /// # Errors
    /// The member has forgotten another leader.
    pub fn ended(&self, member: u64, ended: (u64, u64), before: (u64, u64), after: (u64, u64)) -> Check {
        let ((leader, term), (_, ended_term)) = (before, ended);
        hold!(
            before == after || before == ended,
            "member {member:x} forgets leader {leader:x} of term {term}, because its process of term {ended_term} has ended"
        );
        Ok(())
    }

    /// Returns the newest term that had a leader.
    #[must_use]
    pub fn newest_term(&self) -> u64 {
        self.leaders.last_key_value().map_or(0, |(term, _)| *term)
    }
}
