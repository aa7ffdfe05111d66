//! Simulated network between members, with loss, delay, duplication and partitions.

use stanchion_raft::{Message, MessageType};
use stanchion_replica::snapshot::is_damaged;
use stanchion_replica::supervisor::SnapshotPlan;

use super::node::{Node, Trouble, or_stop};
use super::queue::{Event, Work};
use super::{State, World};
use crate::scenario::Fault;
use crate::trace::What;

impl World {
    /// Sends a message.
    pub(super) fn send(&mut self, slot: usize, node: &mut Node, mut message: Message) {
        use MessageType::{PreVote, PreVoteResp, Vote, VoteResp};
        let Some(&to) = self.by_id.get(&message.to) else { return };
        let is_vote = matches!(message.msg_type, Vote | VoteResp | PreVote | PreVoteResp);
        if is_vote && (self.is_like_etcd(slot) || self.is_like_etcd(to)) {
            (message.commit, message.reject_hint) = (0, 0);
        }
        if self.is_cut(slot, to) || self.slots[to].state != State::Up {
            // With 30 % probability, the sender detects immediately that the receiver is unreachable.
            if self.network_random.chance(0.3) {
                node.consensus.handle_unreachable(message.to);
            }
            return;
        }
        if self.faulty(Fault::Loss) && self.network_random.chance(self.scenario.loss) {
            return;
        }
        // The transport never duplicates a proposal, because raft would append it twice.
        if self.faulty(Fault::Duplication)
            && message.msg_type != MessageType::Prop
            && self.network_random.chance(self.scenario.duplication)
        {
            let at = self.now + self.delay();
            self.queue.plan(at, Event::Deliver(message.clone()));
        }
        let at = self.now + self.delay() + self.distance(slot, to);
        self.queue.plan(at, Event::Deliver(message));
    }

    /// Returns whether a kind of fault is enabled and the fault phase has not ended.
    pub(super) fn faulty(&self, fault: Fault) -> bool {
        self.finish.is_none() && self.scenario.has(fault)
    }

    /// Returns whether a member behaves like etcd now. This ends with the faults, because members of etcd can refuse each
    /// other's votes permanently after a membership change.
    pub(super) fn is_like_etcd(&self, slot: usize) -> bool {
        self.slots[slot].like_etcd && self.faulty(Fault::Etcd)
    }

    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        !self.blocked.is_empty() && self.blocked.contains(&(from, to))
    }

    pub(super) fn delay(&mut self) -> u64 {
        let usual = 100 + self.network_random.below(900);
        if self.faulty(Fault::Delay) && self.network_random.chance(self.scenario.late) {
            return usual + self.network_random.below(self.scenario.delay_us);
        }
        usual
    }

    /// Delivers a message.
    pub(super) fn deliver(&mut self, message: Message) -> Result<(), String> {
        let (Some(&slot), Some(&from)) = (self.by_id.get(&message.to), self.by_id.get(&message.from)) else {
            return Ok(());
        };
        if self.is_cut(from, slot) {
            return Ok(());
        }
        self.with_node(slot, None, |world, node| {
            if node.applier().cluster().is_removed(message.from) {
                return Ok(());
            }
            world.trace.add(world.now, Some(slot), What::Received(message.msg_type, message.from));
            world.give(node, message)?;
            world.hand_out(slot, node)
        })
    }

    /// Passes a message to raft. Raft may reject it; only a fatal error is a failure.
    fn give(&mut self, node: &mut Node, message: Message) -> Result<(), Trouble> {
        if message.msg_type == MessageType::App && node.supervisor.pauses_appends() {
            return Ok(());
        }
        match node.consensus.handle_message(message) {
            Err(refused) => {
                let what = format!("member {:x} must stop: {refused}", node.id);
                // A bit flip in a large record that contains zeros can look like the torn end of the log. The
                // entries after it are then missing, which raft notices when the leader relies on them.
                let damaged = self.by_id.get(&node.id).is_some_and(|&slot| self.slots[slot].damaged);
                Err(if damaged { Trouble::Stopped(what) } else { Trouble::Broken(what) })
            }
            Ok(_) => Ok(()),
        }
    }

    /// Sends the database to a follower that needs entries older than the log.
    pub(super) fn send_database(
        &mut self,
        slot: usize,
        node: &mut Node,
        mut message: Message,
    ) -> Result<(), Trouble> {
        let to = message.to;
        let reachable = self
            .by_id
            .get(&to)
            .is_some_and(|&other| self.slots[other].state == State::Up && !self.is_cut(slot, other));
        let database = match node.supervisor.handle_snapshot_request(to) {
            SnapshotPlan::Send if reachable => node.database()?,
            SnapshotPlan::SendDamaged if reachable => node.damaged_database()?,
            _ => None,
        };
        let Some((snapshot, bytes)) = database else {
            if reachable {
                let place = &mut self.slots[self.by_id[&to]];
                place.health.refused_at = place.node.as_ref().map(|receiver| receiver.commit_index);
            }
            let at = self.now + 50_000;
            self.plan(slot, node, at, Work::SnapshotSent(to, false));
            return Ok(());
        };
        let index = snapshot.metadata.index;
        self.trace.add(self.now, Some(slot), What::SnapshotSent(to, index));
        message.snapshot = Some(Box::new(snapshot));
        let takes = 5_000 + self.network_random.below(200_000);
        let lost = self.faulty(Fault::Loss) && self.network_random.chance(self.scenario.loss.max(0.1));
        if lost {
            self.plan(slot, node, self.now + takes, Work::SnapshotSent(to, false));
        } else {
            self.queue.plan(self.now + takes, Event::Database(message, bytes));
        }
        Ok(())
    }

    /// Delivers a database and notifies its sender.
    pub(super) fn deliver_database(&mut self, message: Message, bytes: &[u8]) -> Result<(), String> {
        let (Some(&slot), Some(&from)) = (self.by_id.get(&message.to), self.by_id.get(&message.from)) else {
            return Ok(());
        };
        let (sender, receiver) = (message.from, message.to);
        let mut delivered = false;
        if !self.is_cut(from, slot) {
            self.with_node(slot, None, |world, node| {
                if node.applier().cluster().is_removed(sender) {
                    return Ok(());
                }
                world.trace.add(world.now, Some(slot), What::Received(message.msg_type, sender));
                node.receive(&message, bytes)?;
                // A start after the record of the snapshot finds a database that is too old.
                world.slots[slot].health.has_bad_database |=
                    message.snapshot.as_deref().is_some_and(is_damaged);
                delivered = true;
                world.give(node, message)?;
                world.hand_out(slot, node)
            })?;
        }
        self.with_node(from, None, |world, node| {
            node.consensus.handle_snapshot_sent(receiver, delivered);
            world.hand_out(from, node)
        })
    }

    /// Requests a transfer of leadership.
    pub(super) fn transfer(&mut self, node: &mut Node, to: u64) -> Result<(), Trouble> {
        node.transferred_in = node.machine.leads();
        or_stop!(node.consensus.transfer_leader(to), "raft");
        Ok(())
    }
}
