//! Evidence that a leader's process has ended. In the server, refused connections provide it.

use super::World;
use super::queue::{Event, Work};
use crate::scenario::TICK_US;

/// Longest delays of the reports to each member, in microseconds. The last one may arrive after the leader has returned
/// and leads again.
const REPORTS_US: [u64; 3] = [5_000, 200_000, 10_000_000];

impl World {
    /// Schedules reports to all other members. The process in `slot` has ended, and its machine still runs.
    pub(super) fn report_end(&mut self, slot: usize) {
        let leader = self.slots[slot].id;
        let Some(term) = self.elections.last_term_of(leader) else { return };
        for other in (0..self.slots.len()).filter(|other| *other != slot) {
            for latest in REPORTS_US {
                let at = self.now + self.evidence_random.below(latest);
                self.queue.plan(at, Event::LeaderEnded { slot: other, leader, term });
            }
        }
    }

    /// Passes a report to a member. It must not change what the member knows about other terms.
    pub(super) fn leader_ended(&mut self, slot: usize, leader: u64, term: u64) -> Result<(), String> {
        if self.by_id.get(&leader).is_some_and(|&from| self.is_cut(from, slot) || self.is_cut(slot, from)) {
            return Ok(());
        }
        self.with_node(slot, None, |world, node| {
            let leadership =
                |status: stanchion_raft::Status| (status.soft_state.leader, status.hard_state.term);
            let before = leadership(node.consensus.status());
            node.consensus.handle_leader_ended(leader, term);
            let after = leadership(node.consensus.status());
            world.elections.ended(node.id, (leader, term), before, after)?;
            let at = world.now + world.evidence_random.below(TICK_US / 2);
            world.plan(slot, node, at, Work::EarlyTick);
            world.hand_out(slot, node)
        })
    }
}
