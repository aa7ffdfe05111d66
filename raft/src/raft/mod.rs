//! The Raft state machine. This file holds the state and the role changes. Other topics have their own files:
//!
//! | file | topic |
//! |---|---|
//! | `step.rs` | received messages: validation, term rules, dispatch by role |
//! | `tick.rs` | timers |
//! | `election.rs` | campaigns and votes |
//! | `evidence.rs` | elections after the end of the leader's process |
//! | `proposal.rs` | proposals |
//! | `replication.rs` | the leader sends entries and counts acknowledgements |
//! | `pace.rs` | rate limit for lagging peers |
//! | `follower.rs` | a follower accepts entries, heartbeats and snapshots |
//! | `reads.rs` | linearizable reads |
//! | `transfer.rs` | leadership transfer, forgetting the leader |
//! | `membership.rs` | configuration changes take effect |
//! | `persisted.rs` | acknowledgements from storage and from the application |

mod election;
mod evidence;
mod follower;
mod membership;
mod pace;
mod persisted;
mod proposal;
mod reads;
mod replication;
mod step;
mod tick;
mod transfer;

use crate::confchange;
use crate::config::Config;
use crate::error::Error;
use crate::log::RaftLog;
use crate::mutant::{self, Mutant};
use crate::proto::{ConfState, HardState, Message, MessageType, NONE};
use crate::read_only::{ReadQueue, ReadState};
use crate::rng::Rng;
use crate::storage::Storage;
use crate::trace::TraceEvent;
use crate::tracker::{Inflights, Tracker};

pub(crate) use self::persisted::{AppliedBatch, StorageAck};

/// Role of a node in its term (paper, 5.1 and figure 4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Accepts entries from a leader, or waits for one (paper, 5.2).
    #[default]
    Follower,
    /// Asks whether it could win an election (thesis, 9.6).
    PreCandidate,
    /// Requests votes (paper, 5.2).
    Candidate,
    /// Leader of the term (paper, 5.3).
    Leader,
}

/// Volatile state, which need not be persisted (it is not in the persistent state of the paper's figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SoftState {
    /// Current leader, or 0.
    pub leader: u64,
    /// Current role.
    pub role: Role,
}

/// State of one node (paper, figure 2, with additions from the thesis).
///
/// Invariants: `term` never decreases. `vote` changes only from 0 within a term. A leader has its own ID in `leader`.
///
/// An idle tick uses only the first five fields. Their order and alignment keep them in one cache line. This matters
/// in a process with thousands of groups, most of which are not in the cache.
#[derive(Clone, Debug)]
#[repr(C, align(16))]
pub(crate) struct Raft<S> {
    pub(crate) role: Role,
    /// Ask for pre-votes at the next tick, because no leader is left.
    asks_early: bool,
    election_elapsed: u32,
    heartbeat_elapsed: u32,
    randomized_timeout: u32,
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) leader: u64,
    pub(crate) log: RaftLog<S>,
    pub(crate) tracker: Tracker,
    /// Term of which this node knows that its leader has ended, or 0.
    ended_term: u64,
    /// Last candidate that got the pre-vote of this node.
    supported: evidence::Support,
    /// Messages that can be sent immediately.
    pub(crate) msgs: Vec<Message>,
    /// Number of times that `msgs` has been taken.
    filling: u64,
    /// Messages that can be sent, or processed by this node, after all earlier writes are durable.
    pub(crate) msgs_after_append: Vec<Message>,
    pub(crate) read_states: Vec<ReadState>,
    reads: ReadQueue,
    /// Read requests that wait for the first commit of the term.
    parked_reads: Vec<Message>,
    /// Position in `msgs` of the first heartbeat of the newest read round. `None` after the messages are taken.
    read_round: Option<usize>,
    /// Target of the leadership transfer, or 0.
    pub(crate) transferee: u64,
    /// Configuration changes are rejected while `applied` is lower than this index.
    pub(crate) pending_conf_index: u64,
    /// The application applies no more entries.
    pub(crate) is_apply_stalled: bool,
    /// Payload bytes of the uncommitted entries that this leader has appended.
    pub(crate) uncommitted_bytes: u64,
    /// Index of the first entry that this leader appended. It and all later entries have the current term.
    leader_first_index: u64,
    /// Last log index two ticks ago and one tick ago. A peer that has acknowledged the older value is not lagging.
    ended: [u64; 2],
    rng: Rng,
    settings: Box<Config>,
    trace: Option<Vec<TraceEvent>>,
}

impl<S: Storage> Raft<S> {
    pub(crate) fn new(config: &Config, storage: S) -> Result<Self, Error> {
        config.validate()?;
        let initial = storage.initial_state()?;
        let limit = |v: u64, or: u64| if v == 0 { or } else { v };
        let applying = limit(config.max_committed_bytes_per_ready, config.max_bytes_per_msg);
        let mut raft = Self {
            role: Role::Follower,
            asks_early: false,
            election_elapsed: 0,
            heartbeat_elapsed: 0,
            randomized_timeout: 0,
            id: config.id,
            term: 0,
            vote: NONE,
            leader: NONE,
            log: RaftLog::new(storage, applying.max(1))?,
            tracker: Tracker::default(),
            ended_term: 0,
            supported: evidence::Support::default(),
            msgs: Vec::new(),
            filling: 0,
            msgs_after_append: Vec::new(),
            read_states: Vec::new(),
            reads: ReadQueue::default(),
            parked_reads: Vec::new(),
            read_round: None,
            transferee: NONE,
            pending_conf_index: 0,
            is_apply_stalled: false,
            uncommitted_bytes: 0,
            leader_first_index: 0,
            ended: [0; 2],
            rng: Rng::new(config.seed, config.id),
            settings: Box::new(Config {
                max_uncommitted_bytes: limit(config.max_uncommitted_bytes, u64::MAX),
                ..config.clone()
            }),
            trace: None,
        };
        (*raft.tracker.config, raft.tracker.progress) =
            confchange::restore(&initial.conf_state, raft.log.last_index(), &raft.new_inflights())?;
        raft.load_hard_state(initial.hard_state)?;
        if config.applied > raft.log.applied {
            raft.log.applied_to(config.applied, 0)?;
        }
        raft.become_follower(raft.term, NONE);
        Ok(raft)
    }

    fn load_hard_state(&mut self, hs: HardState) -> Result<(), Error> {
        if hs.is_empty() {
            return Ok(());
        }
        let (committed, last) = (self.log.committed, self.log.last_index());
        if hs.commit < committed || hs.commit > last {
            return Err(Error::CommitBeyondLog { commit: hs.commit, last });
        }
        self.log.committed = hs.commit;
        self.term = hs.term;
        self.vote = hs.vote;
        Ok(())
    }

    fn new_inflights(&self) -> Inflights {
        Inflights::new(self.settings.max_inflight_msgs, self.settings.max_inflight_bytes)
    }

    /// Term, vote and commit index, as they must be persisted.
    pub(crate) fn hard_state(&self) -> HardState {
        let mut hs = HardState { term: self.term, vote: self.vote, commit: self.log.committed };
        if mutant::active(Mutant::VoteNotPersisted) {
            hs.vote = NONE;
        }
        if mutant::active(Mutant::TermNotPersisted) {
            hs.term = hs.term.saturating_sub(1);
            hs.vote = NONE;
        }
        hs
    }

    pub(crate) fn soft_state(&self) -> SoftState {
        SoftState { leader: self.leader, role: self.role }
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        self.tracker.config.to_conf_state()
    }

    pub(crate) fn timers(&self) -> (u32, u32) {
        (self.election_elapsed, self.randomized_timeout)
    }

    pub(crate) fn set_randomized_timeout(&mut self, ticks: u32) {
        self.randomized_timeout = ticks.max(1);
    }

    pub(crate) fn pending_reads(&self) -> usize {
        self.reads.len() + self.parked_reads.len()
    }

    /// Takes the messages that can be sent immediately. The empty vector `spare` replaces them.
    pub(crate) fn take_msgs(&mut self, spare: Vec<Message>) -> Vec<Message> {
        debug_assert!(spare.is_empty());
        self.read_round = None;
        self.filling += 1;
        std::mem::replace(&mut self.msgs, spare)
    }

    /// Whether this node may campaign: it is a voter without a pending snapshot.
    pub(crate) fn promotable(&self) -> bool {
        self.tracker.progress.get(self.id).is_some_and(|p| !p.is_learner) && !self.log.has_pending_snapshot()
    }

    fn reset(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.vote = NONE;
        }
        self.leader = NONE;
        self.asks_early = false;
        self.election_elapsed = 0;
        self.heartbeat_elapsed = 0;
        self.draw_timeout();
        self.transferee = NONE;
        self.tracker.reset_votes();
        let (last, inflights, id) = (self.log.last_index(), self.new_inflights(), self.id);
        for (peer, pr) in self.tracker.progress.iter_mut() {
            let match_index = if peer == id { last } else { 0 };
            *pr = crate::tracker::Progress::new(last + 1, inflights.clone(), pr.is_learner);
            pr.match_index = match_index;
        }
        self.pending_conf_index = 0;
        self.uncommitted_bytes = 0;
        self.drop_reads();
    }

    fn draw_timeout(&mut self) {
        let election = self.settings.election_ticks;
        self.randomized_timeout = election + self.rng.below(u64::from(election)) as u32;
    }

    fn become_follower(&mut self, term: u64, leader: u64) {
        let vote = self.vote;
        self.reset(term);
        if mutant::active(Mutant::VoteForgottenInTerm) && self.vote == vote {
            self.vote = NONE;
        }
        self.leader = leader;
        self.role = Role::Follower;
        self.trace_role();
    }

    fn become_pre_candidate(&mut self) {
        // Term, vote and timers stay unchanged. Only a real campaign affects other nodes.
        self.tracker.reset_votes();
        self.leader = NONE;
        self.role = Role::PreCandidate;
        self.trace_role();
    }

    fn become_candidate(&mut self) {
        self.reset(self.term + 1);
        self.vote = self.id;
        self.role = Role::Candidate;
        self.trace_role();
    }

    fn become_leader(&mut self) {
        self.reset(self.term);
        self.leader = self.id;
        self.role = Role::Leader;
        if let Some(own) = self.tracker.progress.get_mut(self.id) {
            own.become_replicate();
            own.recent_active = true;
        }
        // Inherited entries may contain a configuration change. All of them must be applied before the next change.
        self.pending_conf_index = self.log.last_index();
        self.leader_first_index = self.log.last_index() + 1;
        self.ended = [self.log.last_index(); 2];
        self.append_own(vec![crate::proto::Entry::default()]);
        self.trace_role();
    }

    fn trace_role(&mut self) {
        let (role, term, leader) = (self.role, self.term, self.leader);
        self.trace(|| TraceEvent::Became { role, term, leader });
    }

    /// Queues `m` with this node's ID and term. Messages that depend on a disk write are held back until it is
    /// durable.
    fn send(&mut self, mut m: Message) {
        use MessageType as T;
        if m.from == NONE {
            m.from = self.id;
        }
        if m.term == 0 && !matches!(m.msg_type, T::Prop | T::ReadIndex) {
            m.term = self.term;
        }
        let vote_early =
            m.to != self.id && m.msg_type == T::VoteResp && mutant::active(Mutant::VoteBeforePersist);
        match m.msg_type {
            _ if vote_early => self.msgs.push(m),
            // A vote request is also held back. Otherwise a candidate could win, send entries, and lose its term in a
            // crash. It could then win the same term again with a different log.
            T::AppResp if !m.reject => self.acknowledge(m.to, m.index),
            T::AppResp | T::VoteResp | T::PreVoteResp | T::Vote => self.msgs_after_append.push(m),
            _ => self.msgs.push(m),
        }
    }

    /// Acknowledges to `to` that the log matches up to `index`, after the entries are durable. Raises the index of the
    /// previous queued acknowledgement instead, if that goes to the same node in the same term.
    fn acknowledge(&mut self, to: u64, index: u64) {
        if to != self.id && mutant::active(Mutant::AckBeforePersist) {
            let (from, term) = (self.id, self.term);
            self.msgs.push(Message { from, term, index, ..Message::new(MessageType::AppResp, to) });
            return;
        }
        if let Some(last) = self.msgs_after_append.last_mut()
            && last.msg_type == MessageType::AppResp
            && !last.reject
            && (last.to, last.term) == (to, self.term)
            && last.index <= index
        {
            last.index = index;
            return;
        }
        let m = blank(&mut self.msgs_after_append);
        (m.msg_type, m.to, m.from) = (MessageType::AppResp, to, self.id);
        (m.term, m.index) = (self.term, index);
    }

    pub(crate) fn set_tracing(&mut self, on: bool) {
        self.trace = on.then(Vec::new);
    }

    pub(crate) fn take_trace(&mut self) -> Vec<TraceEvent> {
        self.trace.as_mut().map(std::mem::take).unwrap_or_default()
    }

    #[inline]
    fn trace(&mut self, event: impl FnOnce() -> TraceEvent) {
        if let Some(events) = &mut self.trace {
            events.push(event());
        }
    }

    fn ignore(&mut self, msg_type: MessageType, from: u64, reason: &'static str) {
        self.trace(|| TraceEvent::Ignored { msg_type, from, reason });
    }
}

/// Appends an empty message to `queue` for the caller to fill in place. Copying a message right after writing its
/// fields would stall the processor.
fn blank(queue: &mut Vec<Message>) -> &mut Message {
    let at = queue.len();
    queue.resize_with(at + 1, Message::default);
    &mut queue[at]
}
