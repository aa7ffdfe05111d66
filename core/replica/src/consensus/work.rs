//! Work that [`Consensus`] gives to the log writer and the applier, and their reports. This module decides which log
//! writes can wait, and how a member reacts to a disk that hangs.
//!
//! A disk hangs if it finishes nothing for an election timeout, and for [`USUAL_WRITES`] times the usual duration of a write.
//! That of a leader gets two election timeouts.
//! A leader with a hanging disk could still send heartbeats, and the cluster would wait for it. As soon as
//! a majority has stored more, the member therefore transfers leadership to the most advanced responsive voter, which
//! takes over without a timeout of its own. If that fails for half an election timeout, the leader stops its
//! heartbeats and appends, and the others elect a new leader. It stays while the stalls of others would prevent that election. A member with a hanging disk does not campaign
//! and accepts no leadership. Safety does not depend on this, because only durable writes are acknowledged.
//! etcd has no such check.

use std::collections::BTreeMap;

use stanchion_raft::{ConfChange, Entry, HardState, Message, MessageType, Role, Snapshot};

use super::{Confirmation, Consensus, ConsensusError};

/// Number of usual writes that a disk may take for one. A write may wait for a new segment and a snapshot record, which
/// need several syncs each.
const USUAL_WRITES: u32 = 8;
/// Election timeouts for which a stall that has ended is expected again. Each handover restarts the time of all leases.
const STALL_MEMORY: u32 = 60;
/// Election timeouts after which such a stall counts as a hang anyway, and after which a follower is muted.
const STALL_MAX: u32 = 3;
/// Election timeouts for which a leader stays if only a minority has stored more. The silent voters are probably down, so no
/// election could end before the stall. But they may only be cut off from the leader.
const STALL_WITHOUT_MAJORITY: u32 = 10;

/// A write to the log. Return it to [`Consensus::handle_written`](super::Consensus::handle_written) when it is
/// durable.
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct AppendWork {
    pub(super) message: Message,
}

impl AppendWork {
    #[cfg(test)]
    pub(crate) fn of(entries: Vec<Entry>, HardState { term, vote, commit }: HardState) -> AppendWork {
        AppendWork { message: Message { entries, term, vote, commit, ..Message::default() } }
    }

    #[cfg(test)]
    pub(crate) fn of_snapshot(snapshot: Snapshot, state: HardState) -> AppendWork {
        let mut work = AppendWork::of(Vec::new(), state);
        work.message.snapshot = Some(Box::new(snapshot));
        work
    }

    /// Entries to append. An entry with an existing index replaces that entry and all later ones.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.message.entries
    }

    /// Term, vote and commit index to record; `None` if they have not changed.
    #[must_use]
    pub fn hard_state(&self) -> Option<HardState> {
        let Message { term, vote, commit, .. } = self.message;
        (term != 0 || vote != 0 || commit != 0).then_some(HardState { term, vote, commit })
    }

    /// A leader's snapshot to record before the entries.
    #[must_use]
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.message.snapshot.as_deref()
    }

    /// Whether a response depends on this write. Otherwise it need not be synced.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.message.responses.is_empty()
    }
}

/// Committed entries to apply in order. Return them in a [`Report`].
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct ApplyWork {
    pub(super) message: Message,
}

impl ApplyWork {
    /// Entries in log order.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.message.entries
    }
}

/// Report of an applied batch for [`Consensus::handle_applied`](super::Consensus::handle_applied).
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct Report {
    /// The batch.
    pub work: ApplyWork,
    /// Membership changes with their index, in log order. A refused change has node 0.
    pub changes: Vec<(u64, ConfChange)>,
    /// Term of the last new leader whose first entry is in the batch. That leader measures the time of leases
    /// from then on.
    pub opened_term: Option<u64>,
}

impl Report {
    /// Whether raft must take the report before waiting clients get their responses. Otherwise, a client's
    /// next membership change could be refused because the previous one is still pending.
    #[must_use]
    pub fn precedes_responses(&self) -> bool {
        !self.changes.is_empty()
    }
}

/// Truncation of the log after a commit of the database. The order is: commit the database, write the snapshot
/// record, remove the entries on disk, remove them in memory. The database is thus never older than the
/// record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// First entry to keep.
    pub keep_from: u64,
    /// Description of the committed database, which gives the position of the snapshot record.
    pub snapshot: Snapshot,
    /// Whether [`save_file`](Self::save_file) has succeeded. Otherwise the log writer saves the snapshot file.
    pub has_file: bool,
}

/// Current leader, and the role of this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Id of the leader; 0 if unknown.
    pub leader: u64,
    /// Role of this member.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The state of the log of this member.
    pub log: super::LogState,
}

/// Results of the inputs since the last call. Process them in the order of the fields.
#[derive(Debug)]
pub struct Outputs<R> {
    /// Whether linearizable reads may run at once from now on. Publish this before any message leaves,
    /// because a message may let another member lead.
    pub reads_are_free: bool,
    /// The new confirmation, if it has changed. Publish this, too, before any message leaves.
    pub confirmation: Option<Confirmation>,
    /// The new leadership, if it has changed.
    pub leadership: Option<Leadership>,
    /// Messages to other members.
    pub messages: Vec<Message>,
    /// Requests to send a snapshot to members that need entries before the start of the log. The snapshot in
    /// the message only names a position. Send the current state with
    /// [`snapshot::of_image`](crate::snapshot::of_image), and report the result to
    /// [`Consensus::handle_snapshot_sent`](super::Consensus::handle_snapshot_sent).
    pub snapshots: Vec<Message>,
    /// Writes for the log writer. They must reach it in this order.
    pub writes: Vec<AppendWork>,
    /// Committed entries for the state machine. They must reach it in this order.
    pub apply: Vec<ApplyWork>,
    /// Reads that may run now.
    pub confirmed: Vec<R>,
    /// Reads that a change of leader has interrupted. They fail.
    pub interrupted: Vec<R>,
    /// Request to truncate the log: the first entry to keep. See [`Truncation`].
    pub truncate_before: Option<u64>,
}

// The derived implementation would require a default read.
impl<R> Default for Outputs<R> {
    fn default() -> Self {
        Outputs {
            reads_are_free: false,
            confirmation: None,
            leadership: None,
            messages: Vec::new(),
            snapshots: Vec::new(),
            writes: Vec::new(),
            apply: Vec::new(),
            confirmed: Vec::new(),
            interrupted: Vec::new(),
            truncate_before: None,
        }
    }
}

/// The furthest acknowledgement of entries that earlier log writes contain.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    leader: u64,
    term: u64,
    index: u64,
}

impl Acknowledged {
    fn record(&mut self, write: &AppendWork) {
        for response in write.message.responses.iter().filter(|response| is_acknowledgement(response)) {
            if !self.includes(response) {
                *self = Acknowledged { leader: response.to, term: response.term, index: response.index };
            }
        }
    }

    fn includes(&self, acknowledgement: &Message) -> bool {
        (acknowledgement.to, acknowledgement.term) == (self.leader, self.term)
            && acknowledgement.index <= self.index
    }

    /// Whether a write has neither entries nor a snapshot, and its responses only repeat those of earlier writes.
    fn covers(&self, write: &AppendWork) -> bool {
        let is_repeated = |response: &Message| {
            response.msg_type == MessageType::StorageAppendResp
                || is_acknowledgement(response) && self.includes(response)
        };
        write.entries().is_empty()
            && write.snapshot().is_none()
            && write.message.responses.iter().all(is_repeated)
    }
}

/// Whether a message tells the leader that a follower has stored entries.
#[must_use]
pub fn is_acknowledgement(message: &Message) -> bool {
    message.msg_type == MessageType::AppResp && !message.reject
}

/// Counter of ticks without a finished write.
///
/// Invariant: `ticks` is 0 while nothing is outstanding.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// Number of writes that the log writer has not finished.
    outstanding: usize,
    /// Ticks since the last finished write.
    ticks: u32,
    /// Ticks that the last syncs took, the newest first.
    recent: [u32; 3],
    /// Remaining ticks for which the last long sync counts.
    remembered: u32,
    /// The last heartbeat has said that the log of its leader stalls.
    of_leader: bool,
    /// Followers that have reported a stall, with the remaining ticks for which it counts. Disks do not thaw at the same instant.
    of_followers: BTreeMap<u64, u32>,
    /// Ticks for which the disk has [hung](Consensus::disk_hangs).
    hung: u32,
}

impl Stall {
    /// Registers the end of a sync, before its writes are taken back.
    fn synced(&mut self, election_ticks: u32) {
        if self.ticks >= election_ticks {
            self.remembered = STALL_MEMORY.saturating_mul(election_ticks);
        }
        self.recent = [self.ticks, self.recent[0], self.recent[1]];
    }

    /// Ticks that are unusual for one write. The median ignores a single long sync.
    fn unusual(&self) -> u32 {
        let mut recent = self.recent;
        recent.sort_unstable();
        recent[1].saturating_mul(USUAL_WRITES)
    }

    /// Ticks after which the disk hangs.
    fn limit(&self, election_ticks: u32) -> u32 {
        let least = if self.remembered > 0 { STALL_MAX } else { 1 };
        self.unusual().max(least.saturating_mul(election_ticks))
    }

    /// Registers other finished work of the log writer.
    pub(super) fn progress(&mut self) {
        self.ticks = 0;
    }

    /// Registers new writes for the log writer.
    pub(super) fn hand_out(&mut self, works: usize) {
        self.outstanding += works;
    }

    /// Registers a finished write.
    pub(super) fn take_back(&mut self) {
        self.outstanding = self.outstanding.saturating_sub(1);
        self.ticks = 0;
    }

    /// Advances the time by one tick.
    fn tick(&mut self) {
        self.of_followers.retain(|_, ticks| {
            *ticks = ticks.saturating_sub(1);
            *ticks > 0
        });
        self.remembered = self.remembered.saturating_sub(1);
        if self.outstanding > 0 {
            self.ticks = self.ticks.saturating_add(1);
        }
    }
}

impl<R> Consensus<R> {
    /// Takes durable log writes back, in the order of the outputs. Releases the responses that depend on them.
    pub fn handle_written(&mut self, writes: Vec<AppendWork>) -> Result<(), ConsensusError> {
        // Without entries, only its time shows that a write had a sync.
        if writes.iter().any(|write| !write.entries().is_empty())
            || self.stall.ticks >= self.election_ticks / 2
        {
            self.stall.synced(self.election_ticks);
        }
        for write in writes {
            self.stall.take_back();
            let hard_state = write.hard_state();
            let Message { entries, snapshot, responses, .. } = write.message;
            let log = self.node.storage_mut();
            if let Some(snapshot) = snapshot {
                self.snapshot_index = snapshot.metadata.index;
                // Reads may wait for an entry that the snapshot covers.
                self.applied = self.applied.max(self.snapshot_index);
                log.apply_snapshot(*snapshot)?;
            }
            log.append(&entries)?;
            if let Some(hard_state) = hard_state {
                log.set_hard_state(hard_state);
            }
            self.deliver(responses)?;
        }
        Ok(())
    }

    /// Returns the log writes that the log writer needs now: all of them if an acknowledgement depends on
    /// one, or none.
    ///
    /// Each put is followed by a new commit index. Writing it at once would delay the next response, and it
    /// needs no sync of its own. It is written with the next entry or after the next tick. A follower's response
    /// to it only repeats an acknowledgement, and waits as well.
    pub(super) fn defer_writes(&mut self, new: Vec<AppendWork>) -> Vec<AppendWork> {
        let is_awaited = new.iter().any(|write| write.is_awaited() && !self.acknowledged.covers(write));
        new.iter().for_each(|write| self.acknowledged.record(write));
        self.deferred.extend(new);
        let are_due = std::mem::take(&mut self.writes_are_due) || is_awaited;
        if !are_due {
            return Vec::new();
        }
        #[cfg(feature = "mutants")]
        if !is_awaited && crate::mutant::active(crate::mutant::Mutant::DeferredWriteForgotten) {
            return Vec::new();
        }
        std::mem::take(&mut self.deferred)
    }

    /// Returns the deferred log writes of a member that stops.
    pub fn take_deferred(&mut self) -> Vec<AppendWork> {
        std::mem::take(&mut self.deferred)
    }

    /// Advances the time of the stalls by one tick.
    pub(super) fn tick_stall(&mut self) {
        self.stall.tick();
        self.stall.hung = if self.disk_hangs() { self.stall.hung.saturating_add(1) } else { 0 };
    }

    /// Whether the log writer has had work for too long without finishing any. Such a member
    /// transfers leadership and does not campaign. A leader waits for its disk unless other voters have stored more, and may elect a successor.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.stall.ticks >= self.stall_limit()
            && !self.node.is_only_voter()
            && (!self.node.is_leader() || self.is_overtaken() && !self.stalls_prevent_election())
    }

    /// Ticks after which the disk hangs. Each new leader restarts all leases, so a leader stays as long as one of etcd can.
    fn stall_limit(&self) -> u32 {
        let least = if self.node.is_leader() { self.election_ticks.saturating_mul(2) } else { 0 };
        self.stall.limit(self.election_ticks).max(least)
    }

    /// Whether enough voters have acknowledged an entry that this leader has not stored.
    fn is_overtaken(&self) -> bool {
        let stored = |id| self.node.peer(id).map(|peer| peer.match_index);
        let voters = self.node.conf_state().voters;
        let ahead = voters.iter().filter(|id| stored(**id) > stored(self.member_id)).count();
        let is_long = self.stall.ticks >= STALL_WITHOUT_MAJORITY.saturating_mul(self.election_ticks);
        // These have answered, and the stall holds up their snapshot.
        let waits = |id: &&u64| self.node.peer(**id).is_some_and(|peer| peer.pending_snapshot > 0);
        ahead > 0 && (is_long || ahead + voters.iter().filter(waits).count() > voters.len() / 2)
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
        } else if self.stall.ticks >= self.election_ticks {
            // A follower that is only slow can elect a successor.
            let is_unusual = self.stall.ticks >= self.stall.unusual();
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
                self.stall.of_followers.insert(message.from, self.election_ticks);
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
            && (self.node.is_leader()
                || !self.stall.of_leader && self.stall.ticks >= STALL_MAX.saturating_mul(self.election_ticks))
            && self.stall.hung > self.election_ticks / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_has_stalled_gets_more_time_for_a_minute() {
        let mut stall = Stall::default();
        stall.hand_out(1);
        (0..12).for_each(|_| stall.tick());
        assert_eq!(stall.limit(10), 10);
        stall.synced(10);
        stall.take_back();
        assert_eq!(stall.limit(10), 30);
        (0..600).for_each(|_| stall.tick());
        assert_eq!(stall.limit(10), 10);
    }

    #[test]
    fn only_silence_with_work_outstanding_counts() {
        let mut stall = Stall::default();
        stall.tick();
        assert_eq!(stall.ticks, 0, "nothing is owed");
        stall.hand_out(2);
        stall.tick();
        stall.tick();
        assert_eq!(stall.ticks, 2);
        stall.take_back();
        assert_eq!(stall.ticks, 0, "a disk that gives something back is slow, not gone");
        stall.tick();
        assert_eq!(stall.ticks, 1);
        stall.take_back();
        stall.tick();
        assert_eq!(stall.ticks, 0);
    }
}
