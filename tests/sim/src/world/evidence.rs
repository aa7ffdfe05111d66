//! Evidence that a leader's process has ended. In the server, refused connections provide it.

use super::World;
use super::queue::{Event, Work};
use crate::random::Random;
use crate::scenario::TICK_US;

/// Longest delays of the reports to each member, in microseconds. The last one may arrive after the leader has returned
/// and leads again.
const REPORTS_US: [u64; 3] = [5_000, 200_000, 10_000_000];

impl World {
    /// Schedules reports to all other members. The process in `slot` has ended, and its machine still runs.
    pub(super) fn report_end(&mut self, slot: usize) {
        self.report(slot, false);
    }

    /// Lets the peer port of the leader refuse connections. The leader continues to serve clients.
    pub(super) fn refuse_peers(&mut self, random: &mut Random) {
        let Some(leader) = self.leader() else { return };
        self.report(leader, true);
        let others = (0..self.slots.len()).filter(|other| *other != leader);
        self.block(others.flat_map(|other| [(leader, other), (other, leader)]).collect(), random);
    }

    fn report(&mut self, slot: usize, lives: bool) {
        let leader = self.slots[slot].id;
        let Some(term) = self.elections.last_term_of(leader) else { return };
        for other in (0..self.slots.len()).filter(|other| *other != slot) {
            for latest in REPORTS_US {
                let at = self.now + self.evidence_random.below(latest);
                self.queue.plan(at, Event::LeaderEnded { slot: other, leader, term, lives });
            }
        }
    }

    /// Passes a report to a member. It must not change the member's knowledge of other terms.
    pub(super) fn leader_ended(
        &mut self,
        slot: usize,
        (leader, term): (u64, u64),
        lives: bool,
    ) -> Result<(), String> {
        let is_cut = |&from: &usize| self.is_cut(from, slot) || self.is_cut(slot, from);
        if !lives && self.by_id.get(&leader).is_some_and(is_cut) || self.is_like_etcd(slot) {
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
