//! A raft step: passes inputs to the consensus state machine and distributes its results. It never waits for a disk.
//! `thread.rs` says which threads run it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stanchion_member::refusal::{self, RpcError};
use stanchion_raft::MessageType;
use stanchion_replica::consensus::{AppendWork, ApplyWork, Consensus, ConsensusError, Report};
use stanchion_sync::pipeline::First;
use tokio::sync::oneshot;

use crate::inboxes::{Inboxes, ToApplier, ToCommitter, ToRaft, ToWriter};
use crate::peers::Peers;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space::DiskSpace;
use crate::runtime::fatal::Guarded;
use crate::runtime::raft::lost_proposals::LostProposals;
use crate::runtime::raft::metrics::RaftMetrics;
use crate::runtime::raft::throttle::Throttle;
use crate::shared::{Fatal, Shared, Step};

/// Maximum number of inputs that one step processes as a batch.
const BATCH_MAX: usize = 4096;

/// Delay of a tick that ends waiting requests.
const EARLY_TICK: Duration = Duration::from_millis(5);

/// Sender that ends the wait of a linearizable read.
pub(crate) type Reader = oneshot::Sender<Result<(), RpcError>>;

/// The consensus state machine with its inputs and the receivers of its results.
pub(crate) struct RaftLoop {
    consensus: Consensus<Reader>,
    inboxes: Inboxes,
    peers: Arc<Peers>,
    shared: Arc<Shared>,
    config: Arc<RuntimeConfig>,
    next_tick: Instant,
    /// A message has arrived since the last tick.
    heard: bool,
    /// At the last tick, this member followed a leader and had received a message since the tick before.
    hears_leader: bool,
    lost_proposals: LostProposals,
    throttle: Throttle,
    /// Callers that wait for the end of a truncation.
    truncations: Vec<oneshot::Sender<()>>,
    /// Value of `reads_are_free` that was last published in `shared`.
    reads_are_free: bool,
    metrics: RaftMetrics,
    /// Raft has stopped and accepts no more inputs.
    stopped: bool,
}

impl RaftLoop {
    pub(crate) fn new(
        consensus: Consensus<Reader>,
        inboxes: Inboxes,
        peers: Arc<Peers>,
        shared: Arc<Shared>,
        disk: Arc<DiskSpace>,
        config: Arc<RuntimeConfig>,
    ) -> RaftLoop {
        RaftLoop {
            consensus,
            throttle: Throttle::new(shared.clone(), disk, inboxes.committer.clone()),
            inboxes,
            peers,
            metrics: RaftMetrics::new(shared.metrics.clone()),
            shared,
            next_tick: Instant::now() + config.tick,
            config,
            heard: false,
            hears_leader: false,
            lost_proposals: LostProposals::default(),
            truncations: Vec::new(),
            reads_are_free: false,
            stopped: false,
        }
    }

    /// Time of the next step if there is no input. A follower that receives heartbeats processes its ticks
    /// together with them, which saves wake-ups. If a heartbeat is missing, ticks follow the clock.
    pub(crate) fn deadline(&self) -> Instant {
        let tick = if self.hears_leader { self.next_tick + self.config.tick * 3 / 4 } else { self.next_tick };
        self.consensus.next_read_round().map_or(tick, |round| tick.min(self.shared.clock + round))
    }

    /// Starts the raft state machine.
    pub(crate) fn start(&mut self) -> Result<(), ConsensusError> {
        self.consensus.start()
    }

    /// Processes all queued inputs and distributes the results. Returns `false` after `Stop`.
    pub(crate) fn step_with_queued(&mut self) -> Result<bool, ConsensusError> {
        for _ in 0..BATCH_MAX {
            match self.inboxes.raft.try_pop() {
                Some(ToRaft::Stop) => {
                    self.stopped = true;
                    let writes = self.consensus.take_deferred();
                    self.hand_to_writer(writes);
                    return Ok(false);
                }
                Some(input) => self.handle(input)?,
                None => break,
            }
        }
        let committed = self.distribute()?;
        self.hand_over(committed);
        Ok(true)
    }

    /// Queues log writes for the log writer's thread.
    fn hand_to_writer(&self, writes: Vec<AppendWork>) {
        if !writes.is_empty() {
            self.inboxes.writer.push(ToWriter::Append(writes));
        }
    }

    /// Runs a tick if one is due. Missed ticks are skipped, because a burst of ticks would look like a silent
    /// leader.
    fn tick_if_due(&mut self, now: Instant) -> Result<(), ConsensusError> {
        if now < self.next_tick {
            return Ok(());
        }
        self.notice_pause(now);
        self.metrics.record_tick(now - self.next_tick, self.config.tick, self.shared.is_leader());
        self.consensus.set_apply_stalled(self.shared.supervision.is_stalled());
        self.handle_applied(None)?;
        self.shared.cold.suspect_disk(self.shared.timers.has_overdue_sync(now - self.shared.clock));
        self.throttle.handle_tick(self.election_timeout());
        self.consensus.set_throttled(self.shared.write_buffer.is_requested());
        self.consensus.handle_tick(now - self.shared.clock)?;
        self.metrics.record_state(&self.consensus);
        *self.shared.lags.lock() = self.consensus.lags().collect();
        self.next_tick = (self.next_tick + self.config.tick).max(now + self.config.tick / 2);
        let follows = self.shared.leader() != 0 && !self.shared.is_leader();
        self.hears_leader = std::mem::take(&mut self.heard) && follows;
        // Without a leader, requests would use memory after their clients have timed out.
        if let Some(time) = now.checked_sub(self.config.request_timeout) {
            self.shared.waiters.remove_before(time);
        }
        let applied_term = self.shared.applied_term.load(Ordering::Relaxed);
        if !self.lost_proposals.awaits_leader(|| self.shared.waiters.oldest())
            && !self.lost_proposals.awaits_log(self.consensus.applied(), self.consensus.status().last_index)
            && let Some(time) = self.lost_proposals.handle_tick(*self.shared.leadership.read(), applied_term)
        {
            if self.shared.waiters.oldest().is_some_and(|began| began < time) {
                self.peers.discard_proposals(self.shared.leader());
            }
            self.shared.waiters.fail_before(time, &refusal::TIMEOUT_LEADER_LOSS);
        } else if self.lost_proposals.are_known() && applied_term == self.shared.leadership.read().term {
            self.tick_within(EARLY_TICK);
        }
        self.consensus.retain_reads(|reader| !reader.is_closed());
        Ok(())
    }

    /// Tells raft if no tick has run for an election timeout.
    fn notice_pause(&mut self, now: Instant) {
        if now + self.config.tick > self.next_tick + self.election_timeout() {
            self.consensus.handle_pause();
        }
    }

    fn election_timeout(&self) -> Duration {
        self.config.tick * self.config.election_ticks
    }

    /// Moves the next tick forward if it is further away.
    fn tick_within(&mut self, delay: Duration) {
        self.next_tick = self.next_tick.min(Instant::now() + delay);
        self.hears_leader = false;
    }

    fn handle(&mut self, input: ToRaft) -> Result<(), ConsensusError> {
        let raft = &mut self.consensus;
        match input {
            ToRaft::Propose(request) => raft.propose(self.shared.clock.elapsed(), request),
            ToRaft::ProposeAsLeader(term, request) => raft.propose_as_leader(term, request),
            ToRaft::ProposeChange(change) => raft.propose_change(change),
            ToRaft::Message(message) => {
                self.heard = true;
                let message = message.take();
                if message.msg_type == MessageType::App && self.shared.supervision.pauses_appends() {
                    return Ok(());
                }
                self.throttle.handle_appended(&message.entries);
                if message.msg_type == MessageType::Prop {
                    self.notice_pause(Instant::now());
                }
                if let Some(error) = self.consensus.handle_message(message)? {
                    tracing::debug!(%error, "a peer's message was refused");
                }
            }
            ToRaft::Unreachable(member_id) => raft.handle_unreachable(member_id),
            ToRaft::LeaderEnded { leader, term } => {
                raft.handle_leader_ended(leader, term);
                self.lost_proposals.handle_leader_ended(term);
                if raft.status().soft_state.leader == 0 {
                    // The other members get the evidence at the same time. At different times, candidates do not compete.
                    let [random, ..] = RandomState::new().hash_one(leader).to_le_bytes();
                    self.tick_within(self.config.tick / 512 * u32::from(random));
                }
            }
            ToRaft::SnapshotSent { member_id, delivered } => raft.handle_snapshot_sent(member_id, delivered),
            ToRaft::Truncate(done) => {
                raft.truncate_now();
                self.truncations.push(done);
            }
            ToRaft::AdvanceElection(ticks) => raft.advance_election(ticks)?,
            ToRaft::TransferLeader(target) => raft.transfer_leader(target)?,
            ToRaft::ProlongTransfer => raft.prolong_transfer()?,
            ToRaft::Matched(member_id, reply) => {
                let matched = raft.matched(member_id);
                let own = raft.matched(self.shared.identity.member_id).unwrap_or_default();
                let _ = reply.send(matched.map(|matched| (matched, own)));
            }
            ToRaft::Read(reader) => raft.read(reader),
            ToRaft::Written(writes) => {
                self.handle_applied(None)?;
                self.consensus.handle_written(writes)?;
            }
            ToRaft::Applied(report) => self.handle_applied(Some(report))?,
            ToRaft::Truncated(truncation) => raft.handle_truncated(&truncation)?,
            ToRaft::Stop => unreachable!("taken before"),
        }
        Ok(())
    }

    /// Passes the held reports of the applier and a new one to raft, unless they must wait.
    fn handle_applied(&mut self, new: Option<Report>) -> Result<(), ConsensusError> {
        for report in self.throttle.release(new) {
            let opened_term = report.opened_term.is_some();
            self.consensus.handle_applied(report)?;
            if opened_term && self.lost_proposals.are_known() {
                self.tick_within(EARLY_TICK);
            }
        }
        Ok(())
    }

    /// Takes the outputs of raft and distributes them, except committed entries.
    fn distribute(&mut self) -> Result<Vec<ApplyWork>, ConsensusError> {
        let now = Instant::now();
        self.tick_if_due(now)?;
        self.consensus.set_time(now - self.shared.clock);
        let abandoned = std::mem::take(&mut *self.shared.waiters.abandoned.lock());
        self.consensus.withdraw(&abandoned);
        let outputs = self.consensus.take_outputs()?;
        let committed = self.consensus.committed();
        if let Some(observer) = &self.config.observer
            && committed > self.shared.committed.load(Ordering::Relaxed)
        {
            observer.committed(committed);
        }
        self.shared.committed.store(committed, Ordering::Relaxed);
        if self.reads_are_free != outputs.reads_are_free {
            self.reads_are_free = outputs.reads_are_free;
            self.shared.reads_are_free.store(outputs.reads_are_free, Ordering::SeqCst);
        }
        if let Some(confirmation) = outputs.confirmation {
            *self.shared.confirmation.write() = confirmation;
        }
        if let Some(leadership) = outputs.leadership {
            let before = *self.shared.leadership.read();
            self.lost_proposals.handle_leadership(Instant::now(), before, leadership);
            self.metrics.record_leader(self.shared.identity.member_id, before.leader, leadership);
            self.shared.set_leadership(leadership, self.consensus.status().hard_state.vote);
            self.inboxes.applier.push(ToApplier::Leadership(leadership));
        }
        if !outputs.messages.is_empty() {
            self.peers.send(outputs.messages);
        }
        for message in outputs.snapshots {
            self.peers.send_snapshot(message);
        }
        for reader in outputs.confirmed {
            // Fails if the caller no longer waits.
            let _ = reader.send(Ok(()));
        }
        if !outputs.interrupted.is_empty() {
            self.shared.metrics.server.read_indexes_failed.inc();
        }
        for reader in outputs.interrupted {
            let _ = reader.send(Err(refusal::LEADER_CHANGED));
        }
        if let Some(keep_from) = outputs.truncate_before {
            self.inboxes.committer.push(ToCommitter::Truncate(keep_from));
        }
        if !self.consensus.is_truncating() {
            for done in self.truncations.drain(..) {
                let _ = done.send(());
            }
        }
        self.hand_to_writer(outputs.writes);
        self.shared.traced_writes.reach(Step::Committed, outputs.apply.iter().flat_map(ApplyWork::entries));
        Ok(outputs.apply)
    }
}

impl Guarded for RaftLoop {
    fn shared(&self) -> &Shared {
        &self.shared
    }
}

impl From<ConsensusError> for Fatal {
    fn from(error: ConsensusError) -> Fatal {
        Fatal::new("raft", error)
    }
}

impl First for RaftLoop {
    type Input = ToRaft;
    type Work = Vec<ApplyWork>;

    fn is_idle(&self) -> bool {
        self.inboxes.raft.is_empty() && !self.stopped
    }

    fn step(&mut self, input: ToRaft) -> Vec<ApplyWork> {
        self.guarded(|raft| Ok(raft.handle(input).and_then(|()| raft.distribute())?)).unwrap_or_default()
    }

    fn hand_over(&self, work: Vec<ApplyWork>) {
        for work in work {
            self.inboxes.applier.push(ToApplier::Work(work));
        }
    }
}
