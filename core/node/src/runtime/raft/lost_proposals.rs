//! Detects proposals that were lost with their leader.
//!
//! A leader can fail before it has replicated a proposal. All entries that survive it come before the first entry of
//! the next leader. So a member knows the lost proposals when it has applied that entry, long before their timeout.
//!
//! A former leader that still runs forwards late proposals to the next leader. If its process has ended, there are
//! none. Otherwise it may be paused or cut off, and they get
//! their whole timeout: after an earlier error, a late write could undo the next one of its client.

use std::time::Instant;

use stanchion_replica::consensus::Leadership;

/// Ticks that a forwarded proposal may take. A tick is longer than the way to another member and back.
const FORWARDING_TICKS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct LostProposals {
    /// Time at which this member lost its last leader; `None` if the proposals before it have ended.
    leader_lost: Option<Instant>,
    /// Term of that leader.
    term: u64,
    /// A leader before that one may still have proposals too.
    has_predecessor: bool,
    /// Ticks since this member applied the first entry of the current leader.
    ticks: u32,
    /// The end of the log after the last of these ticks. With slow syncs, its entries are applied much later.
    last_index: u64,
    /// Newest term whose leader's process has ended.
    ended_term: u64,
}

impl LostProposals {
    /// Processes a change of leader, role or term.
    pub(crate) fn handle_leadership(&mut self, now: Instant, before: Leadership, after: Leadership) {
        if before.leader != 0 && (before.leader, before.term) != (after.leader, after.term) {
            self.has_predecessor |=
                self.term < before.term && self.leader_lost.is_some() && !self.are_known();
            (self.leader_lost, self.term, self.ticks) = (Some(now), before.term, 0);
        }
    }

    /// Processes evidence that the process of the leader of `term` has ended.
    pub(crate) fn handle_leader_ended(&mut self, term: u64) {
        self.ended_term = self.ended_term.max(term);
    }

    /// Whether the next ticks end proposals whose leader's process has ended. They should then follow soon.
    pub(crate) fn are_known(&self) -> bool {
        self.leader_lost.is_some() && !self.has_predecessor && self.ended_term >= self.term
    }

    /// Returns whether a tick must wait, because the former leader may return. `oldest` is the time of the first open proposal.
    pub(crate) fn awaits_leader(&self, oldest: impl FnOnce() -> Option<Instant>) -> bool {
        let silent_since = self.leader_lost.filter(|_| !self.are_known());
        silent_since.is_some_and(|lost| oldest().is_some_and(|began| began < lost))
    }

    /// Takes the indexes of the log before a tick. Returns whether the tick must wait, because forwarded proposals may be among
    /// the entries that are not applied.
    pub(crate) fn awaits_log(&mut self, applied: u64, last_index: u64) -> bool {
        if self.ticks < FORWARDING_TICKS {
            self.last_index = last_index;
        }
        self.ticks == FORWARDING_TICKS && applied < self.last_index.min(last_index)
    }

    /// Processes a tick. Returns a time if all proposals before it that have no result are lost.
    pub(crate) fn handle_tick(&mut self, leadership: Leadership, applied_term: u64) -> Option<Instant> {
        let is_succeeded = leadership.leader != 0 && leadership.term > self.term;
        if self.leader_lost.is_none() || !is_succeeded || applied_term < leadership.term {
            return None;
        }
        self.ticks += 1;
        // The waiters of the last batch may not have got their results yet.
        let grace = if self.are_known() { 1 } else { FORWARDING_TICKS };
        if self.ticks <= grace {
            return None;
        }
        self.has_predecessor = false;
        self.leader_lost.take()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn leadership(leader: u64, term: u64) -> Leadership {
        Leadership { leader, term, ..Leadership::default() }
    }

    #[test]
    fn proposals_are_lost_when_the_next_leader_has_served_for_some_ticks() {
        let (mut lost, began) = (LostProposals::default(), Instant::now());
        lost.handle_leadership(began, leadership(0, 4), leadership(1, 5));
        assert_eq!(lost.handle_tick(leadership(1, 5), 5), None, "no leader was lost");

        let (failed, elected) = (began + Duration::from_secs(1), began + Duration::from_secs(2));
        lost.handle_leadership(failed, leadership(1, 5), leadership(0, 6));
        lost.handle_leadership(elected, leadership(0, 6), leadership(2, 6));
        for _ in 0..10 {
            assert_eq!(lost.handle_tick(leadership(0, 6), 5), None, "there is no leader");
            assert_eq!(lost.handle_tick(leadership(1, 5), 5), None, "the same leader was only out of reach");
            assert_eq!(lost.handle_tick(leadership(2, 6), 5), None, "earlier entries may follow");
        }
        for _ in 0..FORWARDING_TICKS {
            assert!(!lost.awaits_log(10, 20));
            assert_eq!(lost.handle_tick(leadership(2, 6), 6), None, "forwarded proposals may follow");
        }
        assert!(lost.awaits_log(19, 30) && !lost.awaits_log(20, 30));
        assert_eq!(lost.handle_tick(leadership(2, 6), 6), Some(failed));
        assert_eq!(lost.handle_tick(leadership(2, 6), 6), None);
    }

    #[test]
    fn only_an_end_shortens_the_wait_for_a_leader() {
        let (mut lost, began, second) = (LostProposals::default(), Instant::now(), Duration::from_secs(1));
        lost.handle_leadership(began + second, leadership(1, 5), leadership(2, 6));
        assert!(lost.awaits_leader(|| Some(began)));
        lost.handle_leader_ended(5);
        assert!(!lost.awaits_leader(|| Some(began)));
    }

    #[test]
    fn a_successor_does_not_shorten_the_wait_for_a_silent_leader() {
        let (mut lost, began, second) = (LostProposals::default(), Instant::now(), Duration::from_secs(1));
        lost.handle_leadership(began + second, leadership(1, 5), leadership(2, 6));
        lost.handle_leadership(began + second * 2, leadership(2, 6), leadership(3, 7));
        lost.handle_leader_ended(6);
        assert!(lost.awaits_leader(|| Some(began)));
    }

    #[test]
    fn an_ended_process_forwards_nothing() {
        let (mut lost, failed) = (LostProposals::default(), Instant::now());
        lost.handle_leader_ended(5);
        assert!(!lost.are_known(), "no leader was lost");
        lost.handle_leadership(failed, leadership(1, 5), leadership(0, 5));
        assert!(lost.are_known());
        assert_eq!(lost.handle_tick(leadership(2, 6), 5), None, "earlier entries may follow");
        assert_eq!(lost.handle_tick(leadership(2, 6), 6), None);
        assert_eq!(lost.handle_tick(leadership(2, 6), 6), Some(failed));
        lost.handle_leadership(failed, leadership(2, 6), leadership(0, 6));
        assert!(!lost.are_known(), "the evidence concerned an earlier leader");
    }
}
