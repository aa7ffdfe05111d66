//! The emergency exit of a member with a hung log. It needs neither the supervisor nor reports of peers.
//!
//! A leader with a hung log could still send heartbeats, and the cluster would wait for it. As soon as a majority has stored
//! more, it therefore transfers the leadership to the most advanced responsive voter. If that fails for half an election timeout,
//! it stops its heartbeats and appends, and the others elect a leader. It stays while their stalls would prevent that election.
//!
//! A member with a hung log does not campaign, and accepts no leadership. Safety does not depend on this, because only durable
//! writes are acknowledged. etcd has no such check.

use std::collections::BTreeMap;
use std::time::Duration;

use stanchion_raft::{Message, MessageType, Role};

use super::{Consensus, ConsensusError};
use crate::disk_clock::{Delay, DiskTimer};

/// The time of a tick on the timer. Only its ratio to the election timeout matters.
const TICK: Duration = Duration::from_millis(100);
/// Election timeouts for which a stall that has ended is expected again. Each handover restarts the time of all leases.
const STALL_MEMORY: u32 = 60;
/// Election timeouts for which a leader stays although a majority has stored more. One of etcd can stay as long.
const STAY: u32 = 2;
/// The same if only a minority has stored more. The silent voters are probably down, so no election could end before the stall.
/// But they may only be cut off from the leader.
const STAY_WITHOUT_MAJORITY: u32 = 10;

/// The wait for the log writer, and the stalls that peers report.
///
/// Invariant: the timer runs only while writes are outstanding.
#[derive(Debug, Default)]
pub(super) struct Stall {
    timer: DiskTimer,
    now: Duration,
    election_timeout: Duration,
    /// Number of writes that the log writer has not finished.
    outstanding: usize,
    /// Until this time, only a lasting stall counts.
    expected_until: Duration,
    /// The last heartbeat has said that the log of its leader stalls.
    of_leader: bool,
    /// Followers that have reported a stall, with the time until which it counts. Disks do not return at the same instant.
    of_followers: BTreeMap<u64, Duration>,
    /// Ticks for which the disk has [hung](Consensus::disk_hangs).
    hung: u32,
}

impl Stall {
    pub(super) fn new(election_ticks: u32) -> Stall {
        Stall { election_timeout: TICK * election_ticks, ..Stall::default() }
    }

    /// Registers new writes for the log writer.
    pub(super) fn hand_out(&mut self, writes: usize) {
        if self.outstanding == 0 && writes > 0 {
            self.timer.begin(self.now);
        }
        self.outstanding += writes;
    }

    /// Registers finished writes.
    pub(super) fn take_back(&mut self, writes: usize, have_entries: bool) {
        if writes == 0 {
            return;
        }
        if self.delay() >= Delay::Hung {
            self.expected_until = self.now + self.election_timeout * STALL_MEMORY;
        }
        // Without entries, only its time shows that a write had a sync.
        if have_entries || self.age() >= self.election_timeout / 2 {
            self.timer.synced(self.now);
        }
        self.outstanding = self.outstanding.saturating_sub(writes);
        self.progress();
    }

    /// Registers any finished work of the log writer.
    pub(super) fn progress(&mut self) {
        match self.outstanding {
            0 => self.timer.cancel(),
            _ => self.timer.begin(self.now),
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.of_followers.retain(|_, until| self.now < *until);
    }

    fn age(&self) -> Duration {
        self.timer.pending(self.now)
    }

    fn delay(&self) -> Delay {
        Delay::of(self.age(), self.election_timeout)
    }

    /// Whether the log hangs, and its recent writes do not explain that.
    fn is_unexpected(&self) -> bool {
        let threshold = if self.now < self.expected_until { Delay::Lasting } else { Delay::Hung };
        self.delay() >= threshold && self.timer.is_unusual(self.now)
    }
}

impl<R> Consensus<R> {
    /// Advances the time of the stalls by one tick.
    pub(super) fn tick_stall(&mut self) {
        self.stall.tick();
        self.stall.hung = if self.disk_hangs() { self.stall.hung.saturating_add(1) } else { 0 };
    }

    /// Whether the log writer has had work for too long without finishing any. Such a member
    /// transfers leadership and does not campaign. A leader waits for its disk unless other voters have stored more, and may elect a successor.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.stall.is_unexpected()
            && !self.node.is_only_voter()
            && (!self.node.is_leader() || self.is_overtaken() && !self.stalls_prevent_election())
    }

    /// Whether voters have acknowledged an entry that this leader has not stored, and it has waited long enough.
    fn is_overtaken(&self) -> bool {
        let stored = |id| self.node.peer(id).map(|peer| peer.match_index);
        let voters = self.node.conf_state().voters;
        let ahead = voters.iter().filter(|id| stored(**id) > stored(self.member_id)).count();
        // These have answered, and the stall holds up their snapshot.
        let waits = |id: &&u64| self.node.peer(**id).is_some_and(|peer| peer.pending_snapshot > 0);
        let is_majority = ahead + voters.iter().filter(waits).count() > voters.len() / 2;
        let stay = if is_majority { STAY } else { STAY_WITHOUT_MAJORITY };
        ahead > 0 && self.stall.age() >= self.stall.election_timeout * stay
    }

    /// Whether each majority without this leader has a follower that cannot store its vote.
    fn stalls_prevent_election(&self) -> bool {
        let voters = self.node.conf_state().voters;
        let stalled = voters.iter().filter(|id| self.stall.of_followers.contains_key(id)).count();
        stalled > 0 && (stalled + 1) * 2 >= voters.len()
    }

    /// Whether the log writer may have a vote. Another election would discard it, so with slow disks no election would end.
    pub(super) fn awaits_own_vote(&self) -> bool {
        let status = || self.node.status();
        let has_voted = || status().soft_state.role == Role::PreCandidate || status().hard_state.vote != 0;
        self.stall.outstanding > 0 && self.node.leader() == 0 && has_voted()
    }

    /// Transfers leadership to the most advanced responsive voter, until [`is_muted`](Self::is_muted)
    /// applies.
    pub(super) fn give_up_leadership(&mut self) -> Result<(), ConsensusError> {
        if self.is_muted() {
            return Ok(());
        }
        let voters = self.node.conf_state().voters;
        let others = voters.into_iter().filter(|id| *id != self.member_id);
        let live = others.filter_map(|id| self.node.peer(id)).filter(|peer| peer.recent_active);
        match live.max_by_key(|peer| (peer.match_index, peer.id)).map(|peer| peer.id) {
            Some(successor) => self.transfer_leader(successor),
            None => Ok(()),
        }
    }

    /// Drops the messages of a [muted](Self::is_muted) member. Another one marks its heartbeats or their responses during a stall. It uses
    /// the field `reject`, which raft and etcd ignore there.
    pub(super) fn show_stall(&self, messages: &mut Vec<Message>) {
        use MessageType::{App, Heartbeat, HeartbeatResp};
        if self.is_muted() {
            messages.retain(|m| !matches!(m.msg_type, Heartbeat | HeartbeatResp | App));
        } else if self.stall.delay() >= Delay::Hung {
            // A follower that is only slow can elect a successor.
            let is_unusual = self.stall.timer.is_unusual(self.stall.now);
            for message in messages {
                message.reject |=
                    message.msg_type == Heartbeat || message.msg_type == HeartbeatResp && is_unusual;
            }
        }
    }

    /// Registers the mark of a peer's [`show_stall`](Self::show_stall).
    pub(super) fn notice_stall(&mut self, message: &Message) {
        match message.msg_type {
            MessageType::Heartbeat => self.stall.of_leader = message.reject,
            MessageType::HeartbeatResp if message.reject && self.node.peer(message.from).is_some() => {
                self.stall.of_followers.insert(message.from, self.stall.now + self.stall.election_timeout);
            }
            _ => {}
        }
    }

    /// Whether a member with a stalled disk neither sends heartbeats and appends, nor answers heartbeats. A leader does so if
    /// no successor has taken over within half an election timeout, and the others then elect one. A follower would otherwise
    /// keep a leader in office that cannot commit. If the log of that leader stalls too, it stays and renews the leases.
    fn is_muted(&self) -> bool {
        // The log writer waits for that, however large the database is.
        let installs_snapshot = || self.node.first_index().is_ok_and(|first| self.applied + 1 < first);
        self.disk_hangs()
            && !installs_snapshot()
            && (self.node.is_leader() || !self.stall.of_leader && self.stall.delay() >= Delay::Lasting)
            && self.stall.hung > self.election_ticks / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_has_stalled_gets_more_time_for_a_minute() {
        for (idle_ticks, limit) in [(0, 30), (600, 10)] {
            let mut stall = Stall::new(10);
            for expected in [10, limit] {
                stall.hand_out(1);
                while !stall.is_unexpected() {
                    stall.tick();
                }
                assert_eq!(stall.age(), TICK * expected);
                stall.take_back(1, true);
                (0..idle_ticks).for_each(|_| stall.tick());
            }
        }
    }

    #[test]
    fn only_silence_with_work_outstanding_counts() {
        let mut stall = Stall::new(10);
        stall.tick();
        assert_eq!(stall.age(), Duration::ZERO, "no write is outstanding");
        stall.hand_out(2);
        stall.tick();
        stall.tick();
        assert_eq!(stall.age(), TICK * 2);
        stall.take_back(1, true);
        assert_eq!(stall.age(), Duration::ZERO, "a disk that finishes a write is only slow");
        stall.tick();
        assert_eq!(stall.age(), TICK);
        stall.take_back(1, true);
        stall.tick();
        assert_eq!(stall.age(), Duration::ZERO);
    }
}
