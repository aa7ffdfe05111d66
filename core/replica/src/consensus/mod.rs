//! Raft side of a member: raft over the log in memory, with the proposals and reads that wait for it.
//!
//! Inputs are proposals, reads, peer messages, ticks, and finished work of the log writer and the applier. Outputs
//! are messages, log writes, entries to apply and confirmed reads. The module does not access files, the store,
//! clocks or threads.
//!
//! | file | topic |
//! |---|---|
//! | `requests` | proposals and linearizable reads that wait |
//! | `confirmation` | the time in which a leader renews leases without a read barrier |
//! | `work` | data that other threads get and return |
//! | `stall` | a log that hangs |
//! | `truncation` | truncation of the log |
//! | `rollback` | a log that has gone back in time |

mod confirmation;
mod requests;
mod rollback;
mod stall;
#[cfg(test)]
mod tests;
mod truncation;
mod work;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use stanchion_raft::{
    ConfChange, ConfState, Entry, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, MemStorage, Message, MessageType,
    RawNode, Snapshot, SnapshotMetadata,
};

use crate::boot::RaftStart;
pub use confirmation::Confirmation;
use confirmation::Confirmations;
use requests::{Proposals, Reads};
pub use rollback::LogState;
use rollback::{Loss, Rollback};
use stall::Stall;
use truncation::CatchingUp;
pub use truncation::TruncationPolicy;
use work::Acknowledged;
pub use work::{AppendWork, ApplyWork, Leadership, Outputs, Report, Truncation, is_acknowledgement};

/// Timing and limits of [`Consensus`].
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// Election timeout in ticks.
    pub election_ticks: u32,
    /// The same as a time, for the [`Confirmation`]. With zero, every renewal of a lease needs a read barrier.
    pub election_timeout: Duration,
    /// Enables pre-vote: a candidate first asks whether it could win.
    pub pre_vote: bool,
    /// Maximum time that a proposal waits for a leader.
    pub request_timeout: Duration,
    /// Ticks after which an unanswered read request is repeated.
    pub read_retry_ticks: u32,
    /// Rules for truncating the log.
    pub truncation: TruncationPolicy,
    /// Seed of the random election timeouts. It must differ between members.
    pub seed: u64,
    /// Unique number of this start, such as the time. It separates read requests from those of an earlier
    /// start.
    pub start_id: u64,
    /// Whether the member can take a new id by itself. It then reports a [`LogState`], and goes on after a loss of entries.
    pub rejoins: bool,
}

/// A contradiction in the member's log or storage, or an invalid message of a peer. The methods of [`Consensus`]
/// return only the former as `Err`, and the member must then stop.
#[derive(Debug, thiserror::Error)]
#[error("raft: {0}{note}", note = note(.0))]
pub struct ConsensusError(#[from] stanchion_raft::Error);

/// Completes the advice for a disk that has gone back in time.
fn note(error: &stanchion_raft::Error) -> &'static str {
    match error {
        stanchion_raft::Error::CommitBeyondLog { .. } => " (a learner with --learner)",
        stanchion_raft::Error::ConflictWithCommitted { .. } => AFTER_CONFLICT,
        _ => "",
    }
}

const AFTER_CONFLICT: &str = "; the other members have gone back in time. To follow them, run `stanchion util recover \
                              --data-dir DIR --set-aside all`";

impl From<stanchion_raft::StorageError> for ConsensusError {
    fn from(error: stanchion_raft::StorageError) -> ConsensusError {
        ConsensusError(error.into())
    }
}

/// Raft with everything that waits for it. `R` identifies a linearizable read.
///
/// [`take_outputs`](Self::take_outputs) returns the results of the inputs before it. The caller may take them after
/// several inputs, which then form one batch.
///
/// # Errors
/// After a [`ConsensusError`], the member must stop.
#[derive(Debug)]
pub struct Consensus<R> {
    node: RawNode<MemStorage>,
    member_id: u64,
    election_ticks: u32,
    leadership: Leadership,
    /// Ticks for which proposals still wait after a pause.
    held_ticks: u32,
    /// The same for [`set_throttled`](Self::set_throttled).
    throttled_ticks: u32,
    /// The target of a transfer lacked entries at the last tick.
    successor_lagged: bool,
    proposals: Proposals,
    reads: Reads<R>,
    confirmations: Confirmations,
    stall: Stall,
    /// Ticks since the last append or heartbeat of a leader.
    leader_silence: u32,
    /// Log writes that no acknowledgement depends on, such as a new commit index.
    deferred: Vec<AppendWork>,
    acknowledged: Acknowledged,
    /// A tick has passed since the last handover of log writes.
    writes_are_due: bool,
    /// Last index that is applied or part of an installed snapshot.
    applied: u64,
    /// Index and term of the last entry applied since the start.
    last_applied: Option<(u64, u64)>,
    /// Commit index at the last membership change in a cluster of several members. The others may have applied
    /// entries up to it.
    known_to_others: u64,
    truncation: TruncationPolicy,
    /// Index of the newest snapshot record in the log.
    snapshot_index: u64,
    /// Bytes of entries applied since the last snapshot record was requested.
    applied_bytes: u64,
    /// Number of truncations that are requested and not done.
    truncating: usize,
    /// Members that are receiving a snapshot. The log keeps the entries that they need next.
    catching_up: BTreeMap<u64, CatchingUp>,
    rejoins: bool,
    rollback: Rollback,
    outputs: Outputs<R>,
}

impl<R> Consensus<R> {
    /// Creates the state from the result of a member's start.
    pub fn new(
        member_id: u64,
        start: &RaftStart,
        config: &ConsensusConfig,
    ) -> Result<Consensus<R>, ConsensusError> {
        let conf_state = ConfState::new(&start.voters, &start.learners);
        let mut log = MemStorage::with_conf_state(conf_state.clone());
        if start.base.index > 0 {
            let metadata = SnapshotMetadata { conf_state, index: start.base.index, term: start.base.term };
            log.apply_snapshot(Snapshot { data: Bytes::new(), metadata })?;
        }
        log.append(&start.entries.iter().map(Entry::from).collect::<Vec<_>>())?;
        log.set_hard_state(start.hard_state.into());
        let raft = stanchion_raft::Config {
            election_ticks: config.election_ticks,
            applied: start.applied,
            async_storage_writes: true,
            pre_vote: config.pre_vote,
            seed: config.seed,
            ..stanchion_raft::Config::new(member_id)
        };
        Ok(Consensus {
            node: RawNode::new(&raft, log)?,
            member_id,
            election_ticks: config.election_ticks,
            leadership: Leadership::default(),
            held_ticks: 0,
            throttled_ticks: 0,
            successor_lagged: false,
            proposals: Proposals::new(config.request_timeout),
            reads: Reads::new(member_id, config.start_id, config.read_retry_ticks),
            confirmations: Confirmations::new(config.election_timeout),
            stall: Stall::new(config.election_ticks),
            leader_silence: 0,
            deferred: Vec::new(),
            acknowledged: Acknowledged::default(),
            writes_are_due: false,
            applied: start.applied,
            last_applied: None,
            known_to_others: 0,
            truncation: config.truncation,
            snapshot_index: start.base.index,
            applied_bytes: 0,
            truncating: 0,
            catching_up: BTreeMap::new(),
            rejoins: config.rejoins,
            rollback: Rollback::default(),
            outputs: Outputs::default(),
        })
    }

    /// Starts an election at once if this member is the only voter. Other members wait for their election
    /// timeout. Raft refuses while a committed membership change is not applied.
    pub fn start(&mut self) -> Result<(), ConsensusError> {
        if self.node.leader() == 0 && self.node.is_only_voter() && !self.awaits_own_vote() {
            self.node.campaign()?;
        }
        Ok(())
    }

    /// Advances the time by one tick, and drops the proposals that have timed out. Log writes that were
    /// deferred so far are part of the next outputs. `now` is the time since any fixed moment.
    pub fn handle_tick(&mut self, now: Duration) -> Result<(), ConsensusError> {
        self.tick_stall();
        self.prolong_for_election()?;
        if !self.disk_hangs() && !self.awaits_own_vote() {
            self.node.tick()?;
        } else if self.node.is_leader() {
            self.give_up_leadership()?;
            // Without heartbeats there are no responses, so raft's quorum check ends this leadership.
            self.node.tick()?;
        } else if self.leader_silence >= self.election_ticks.saturating_mul(2) {
            // Without ticks, raft would keep a leader that is out of reach.
            self.node.forget_leader();
        }
        self.leader_silence = self.leader_silence.saturating_add(1);
        for (member_id, laggard) in &mut self.catching_up {
            let heard = self.node.peer(*member_id).is_some_and(|peer| peer.recent_active);
            laggard.silent = if heard { 0 } else { laggard.silent.saturating_add(1) };
        }
        if let Some(attempt) = self.reads.tick() {
            self.request_read_index(attempt)?;
        }
        self.request_confirmation(now)?;
        self.proposals.handle_tick(now);
        self.held_ticks = self.held_ticks.saturating_sub(1);
        self.throttled_ticks = self.throttled_ticks.saturating_sub(1);
        self.writes_are_due = true;
        if self.rejoins {
            self.rollback.tick();
            self.notice_leadership();
        }
        Ok(())
    }

    /// See [`RawNode::set_apply_stalled`].
    pub fn set_apply_stalled(&mut self, is_stalled: bool) {
        self.node.set_apply_stalled(is_stalled);
    }

    /// Says whether the database lags. A leader then takes the waiting proposals of all members once per election timeout. Call it
    /// before each tick.
    pub fn set_throttled(&mut self, is_throttled: bool) {
        if !is_throttled {
            self.throttled_ticks = 0;
        } else if self.throttled_ticks == 0 {
            self.throttled_ticks = self.election_ticks;
        }
    }

    /// Processes a pause of this process that may have caused an election. Entries of a former term would be lost, so a leader
    /// reads its waiting messages first: it holds proposals until its majority confirms it, and at most for three ticks.
    pub fn handle_pause(&mut self) {
        self.confirmations.forget_request();
        // Further pauses do not prolong a hold, which could otherwise fill all of the running time.
        if self.held_ticks == 0 && self.node.is_leader() && !self.node.is_only_voter() {
            self.held_ticks = 3;
        }
    }

    /// Advances the election timer by `ticks` if no leader is known. A starting member thus need not wait for
    /// a whole timeout.
    pub fn advance_election(&mut self, ticks: u32) -> Result<(), ConsensusError> {
        for _ in 0..ticks {
            if self.node.leader() == 0 && !self.awaits_own_vote() {
                self.node.tick()?;
            }
        }
        Ok(())
    }

    /// Processes a message of another member. Returns the error of an invalid message, which has no effect.
    pub fn handle_message(&mut self, message: Message) -> Result<Option<ConsensusError>, ConsensusError> {
        if self.rejoins && self.ignores(&message) {
            return Ok(None);
        }
        if message.msg_type == MessageType::Prop
            && self.must_keep_proposals()
            && self.proposals.keep(&message)
        {
            return Ok(None);
        }
        if message.msg_type == MessageType::TimeoutNow && self.disk_hangs() {
            // A member that cannot write must not lead. The leader cancels the transfer after an election
            // timeout.
            return Ok(None);
        }
        use stanchion_raft::Error;
        let (leader, term) = (message.from, message.term);
        if matches!(message.msg_type, MessageType::App | MessageType::Heartbeat) {
            self.leader_silence = 0;
        }
        self.notice_stall(&message);
        match self.check_committed(&message).and_then(|()| self.node.step(message)) {
            Ok(()) => Ok(None),
            Err(error @ Error::CommitBeyondLog { commit, .. }) if self.rejoins => {
                self.rollback.lost = Some(Loss { leader, term, index: commit });
                self.node.forget_leader();
                Ok(Some(error.into()))
            }
            // The member's own log is inconsistent.
            Err(
                error @ (Error::Storage(_)
                | Error::CommitBeyondLog { .. }
                | Error::ConflictWithCommitted { .. }),
            ) => Err(error.into()),
            Err(error) => Ok(Some(error.into())),
        }
    }

    /// Reports that messages to a member were lost.
    pub fn handle_unreachable(&mut self, member_id: u64) {
        self.node.report_unreachable(member_id);
    }

    /// Processes evidence that the process which led `term` as `leader` has ended. Without a leader since the start,
    /// `leader` is 0. See [`RawNode::leader_ended`]: this member asks for votes at its next tick.
    pub fn handle_leader_ended(&mut self, leader: u64, term: u64) {
        self.node.leader_ended(leader, term);
    }

    /// Reports whether a database snapshot has reached a member.
    pub fn handle_snapshot_sent(&mut self, member_id: u64, delivered: bool) {
        if !delivered {
            self.catching_up.remove(&member_id);
        }
        self.node.report_snapshot(member_id, delivered);
    }

    /// Starts a transfer of leadership to `member_id`.
    pub fn transfer_leader(&mut self, member_id: u64) -> Result<(), ConsensusError> {
        if let Some(Loss { leader, term, .. }) = self.lost_entries() {
            // Raft has forgotten that leader. The sender of this message is the successor.
            let request = Message::new(MessageType::TransferLeader, leader);
            self.outputs.messages.push(Message { from: member_id, term, ..request });
            return Ok(());
        }
        Ok(self.node.transfer_leader(member_id)?)
    }

    /// Gives a running transfer of leadership another election timeout.
    pub fn prolong_transfer(&mut self) -> Result<(), ConsensusError> {
        let transferee = self.node.status().transferee;
        if transferee != 0 {
            // A transfer to the leader itself ends the running one.
            self.node.transfer_leader(self.member_id)?;
            self.node.transfer_leader(transferee)?;
        }
        Ok(())
    }

    /// Restarts the time of a transfer when its target has caught up and campaigns. With slow syncs, raft would give up and
    /// append further entries. The target would then end this term, but lose its election.
    fn prolong_for_election(&mut self) -> Result<(), ConsensusError> {
        let status = self.node.status();
        let lags = self.matched(status.transferee).is_some_and(|index| index < status.last_index);
        if std::mem::replace(&mut self.successor_lagged, lags) && !lags {
            self.prolong_transfer()?;
        }
        Ok(())
    }

    /// Takes applied entries back, in the order of the outputs.
    pub fn handle_applied(&mut self, report: Report) -> Result<(), ConsensusError> {
        let Report { work: ApplyWork { message }, changes, opened_term } = report;
        let last = message.entries.last().map(|entry| (entry.index, entry.term));
        self.applied = self.applied.max(last.map_or(0, |(index, _)| index));
        self.confirmations.applied(self.applied);
        for (index, change) in changes {
            self.apply_change(index, change)?;
        }
        self.applied_bytes += message.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        self.deliver(message.responses)?;
        self.start()?;
        self.last_applied = last.or(self.last_applied);
        self.forget_applied()?;
        if last
            .is_some_and(|(index, _)| self.truncation.is_due(index, self.snapshot_index, self.applied_bytes))
        {
            self.truncate_now();
        }
        // The read request before the first entry of a term may be lost.
        if opened_term.is_some()
            && let Some(attempt) = self.reads.retry()
        {
            self.request_read_index(attempt)?;
        }
        Ok(())
    }

    /// Passes a committed membership change to raft. A refused change has node 0. A change that a leader's snapshot
    /// already covers is ignored, because later entries may have reverted it.
    fn apply_change(&mut self, index: u64, change: ConfChange) -> Result<(), ConsensusError> {
        if index >= self.node.first_index()? {
            if !self.is_alone() {
                self.known_to_others = self.committed();
            }
            self.node.apply_conf_change(change)?;
        }
        Ok(())
    }

    fn offer_proposals(&mut self) -> Result<(), ConsensusError> {
        if !self.delays_proposals() {
            self.proposals.offer_to(&mut self.node)?;
        }
        Ok(())
    }

    /// Passes waiting proposals to raft and returns all results since the last call.
    pub fn take_outputs(&mut self) -> Result<Outputs<R>, ConsensusError> {
        self.offer_proposals()?;
        self.begin_reads()?;
        while self.node.has_ready() {
            let ready = self.node.ready()?;
            for read in &ready.read_states {
                self.reads.answer(&read.context, read.index);
                if self.confirmations.answer(&read.context) && self.held_ticks > 0 {
                    self.held_ticks = 0;
                    self.offer_proposals()?;
                }
            }
            for message in ready.messages {
                self.route(message);
            }
            if ready.soft_state.is_some() || ready.hard_state.is_some() {
                self.notice_leadership();
            }
            self.begin_reads()?;
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        self.stall.hand_out(outputs.writes.len());
        self.show_stall(&mut outputs.messages);
        outputs.writes = self.defer_writes(outputs.writes);
        outputs.reads_are_free = self.reads_are_free();
        outputs.confirmation = self.take_confirmation();
        outputs.confirmed = self.reads.take_confirmed(self.applied);
        Ok(outputs)
    }

    fn route(&mut self, message: Message) {
        match message.to {
            LOCAL_APPEND_THREAD => {
                if self.node.is_leader() {
                    self.confirmations.appended(&message.entries);
                }
                self.outputs.writes.push(AppendWork { message });
            }
            LOCAL_APPLY_THREAD => self.outputs.apply.push(ApplyWork { message }),
            _ if message.msg_type == MessageType::Snap => {
                let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
                // An earlier snapshot may still arrive, so its position is kept.
                let new = CatchingUp { index, ..CatchingUp::default() };
                self.catching_up.entry(message.to).or_insert(new).silent = 0;
                self.outputs.snapshots.push(message);
            }
            _ => self.outputs.messages.push(message),
        }
    }

    /// Delivers the responses of finished work: to this member directly, to others as messages.
    fn deliver(&mut self, responses: Vec<Message>) -> Result<(), ConsensusError> {
        for response in responses {
            if response.to == self.member_id {
                self.node.step_response(response)?;
            } else {
                self.outputs.messages.push(response);
            }
        }
        Ok(())
    }

    fn notice_leadership(&mut self) {
        let status = self.node.status();
        let now = Leadership {
            leader: status.soft_state.leader,
            role: status.soft_state.role,
            term: status.hard_state.term,
            log: self.log_state(),
        };
        if now == self.leadership {
            return;
        }
        let led = self.leadership.leader;
        if led != 0 && led != now.leader {
            self.outputs.interrupted.extend(self.reads.abort());
        }
        self.leadership = now;
        self.outputs.leadership = Some(now);
    }

    /// Whether this member transfers its leadership.
    fn is_transferring(&self) -> bool {
        self.node.status().transferee != 0
    }

    /// Whether raft would drop or lose a proposal now.
    fn must_keep_proposals(&self) -> bool {
        self.node.leader() == 0 || self.is_transferring() || self.delays_proposals()
    }

    fn delays_proposals(&self) -> bool {
        self.held_ticks > 0 || self.throttled_ticks > 0 && self.node.is_leader()
    }

    /// Whether the cluster has no other member, learners included.
    fn is_alone(&self) -> bool {
        self.node.is_only_voter() && self.node.peers().count() == 1
    }

    /// Current leader, role and term.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Commit index.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.node.status().hard_state.commit
    }

    /// Last index that raft knows to be applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// First entry in the log in memory.
    pub fn first_index(&self) -> Result<u64, ConsensusError> {
        Ok(self.node.first_index()?)
    }

    /// Highest log index that another member is known to have, while this one leads. `None` if it is not a
    /// member.
    #[must_use]
    pub fn matched(&self, member_id: u64) -> Option<u64> {
        self.node.peer(member_id).map(|peer| peer.match_index)
    }

    /// Returns each other member with the number of committed log entries that it has not acknowledged. Valid only on
    /// the leader.
    pub fn lags(&self) -> impl Iterator<Item = (u64, u64)> {
        let (own, committed) = (self.member_id, self.committed());
        let others = self.node.peers().filter(move |peer| peer.id != own);
        others.map(move |peer| (peer.id, committed.saturating_sub(peer.match_index)))
    }

    /// Status of the raft node.
    #[must_use]
    pub fn status(&self) -> stanchion_raft::Status {
        self.node.status()
    }
}
