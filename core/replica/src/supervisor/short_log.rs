//! The recovery of a member that has lost acknowledged entries of its log.
//!
//! Its leader never sends them again, so a voter asks for another leader. It keeps its id and its vote. A learner has no vote to
//! lose, and its cluster may have only one voter, so it takes a new id.

use super::duty::Context;
use super::leadership::{self, Reason};
use crate::consensus::LogState;

#[derive(Debug, Default)]
pub(super) struct ShortLog {
    is_logged: bool,
}

impl ShortLog {
    /// Asks for a transfer if one is due. Returns whether the member needs a new id instead.
    pub(super) fn recover(&mut self, cx: &mut Context<'_>) -> bool {
        let LogState::Short { leader } = cx.local.leadership.log else {
            *self = ShortLog::default();
            return false;
        };
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(
                remedy = "keep it running until it has caught up; a restart lets it vote for a member that lacks them too",
                "the log lacks entries that this member has acknowledged; its disk has gone back in time"
            );
        }
        // The member follows only a later leader, which sends the entries.
        if cx.local.leadership.leader != 0 {
            return false;
        }
        // The own membership has gone back too.
        let peers = &cx.state.peers;
        if peers.members().and_then(|cluster| cluster.member(cx.id())).is_some_and(|own| own.is_learner) {
            return true;
        }
        let followers =
            peers.current_voters(cx.now).map(|(voter, ..)| voter.id).filter(|id| *id != leader).collect();
        leadership::request(cx, Reason::ShortLog, followers);
        false
    }
}

pub(super) fn has_short_log(cx: &Context<'_>) -> bool {
    matches!(cx.local.leadership.log, LogState::Short { .. })
}
