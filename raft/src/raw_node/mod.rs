//! Interface of the state machine: methods for inputs, [`Ready`] for outputs.
//!
//! [`Config::async_storage_writes`](crate::Config) selects one of two storage modes. In synchronous mode, the caller
//! takes a ready, processes it in the documented order and returns it with [`RawNode::advance`]. In asynchronous mode,
//! the caller sends storage messages to an append thread and an apply thread, and steps their responses.

mod bootstrap;
mod ready;
mod status;

pub use self::bootstrap::Peer;
pub use self::ready::Ready;
pub use self::status::{PeerStatus, Status};

use bytes::Bytes;

use crate::config::Config;
use crate::error::Error;
use crate::proto::{ConfChange, ConfChangeV2, ConfState, Entry, HardState, Message, MessageType as T};
use crate::raft::{AppliedBatch, Raft, Role, SoftState, StorageAck};
use crate::storage::Storage;
use crate::trace::TraceEvent;

/// One node of a Raft group with storage `S` (a server in the paper's figure 2).
///
/// It never blocks and reads no clock. The seed in its configuration is the only source of randomness, so equal calls
/// give equal outputs. A model checker can clone a node to try several inputs; only one clone may take part in a group.
///
/// # Examples
///
/// A group of one elects itself, and commits a proposal. [`Ready`] has an example with messages.
///
/// ```
/// use stanchion_raft::{ConfState, Config, MemStorage, RawNode};
///
/// let storage = MemStorage::with_conf_state(ConfState::new(&[1], &[]));
/// let (mut node, mut text) = (RawNode::new(&Config::new(1), storage)?, Vec::new());
/// while text.is_empty() {
///     node.tick()?; // in a real node, at a steady pace
///     if node.is_leader() {
///         node.propose("hello")?;
///     }
///     while node.has_ready() {
///         let ready = node.ready()?;
///         node.storage_mut().save(&ready)?;
///         ready.committed_entries.iter().for_each(|entry| text.extend_from_slice(&entry.data));
///         node.advance(ready)?;
///     }
/// }
/// assert_eq!(text, b"hello");
/// # Ok::<(), stanchion_raft::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct RawNode<S> {
    raft: Raft<S>,
    async_storage_writes: bool,
    /// The soft state and hard state of the last ready.
    handed_soft: SoftState,
    handed_hard: HardState,
    /// Number of the ready that waits for `advance`.
    outstanding: Option<u64>,
    last_ready: u64,
    turn: Box<Turn>,
}

/// Data kept from a ready until its `advance` and the next ready. It is boxed because an idle group does not use it,
/// and a process may tick thousands of groups.
#[derive(Clone, Debug, Default)]
struct Turn {
    own_messages: Vec<Message>,
    storage_ack: StorageAck,
    applied: Option<AppliedBatch>,
    spare: ready::Spare,
}

impl<S: Storage> RawNode<S> {
    /// Creates a follower that continues from the state in `storage` (paper, 5.2 and 5.5; thesis, 3.8).
    ///
    /// # Errors
    /// A setting or the configuration is invalid, or storage fails or is inconsistent.
    pub fn new(config: &Config, storage: S) -> Result<Self, Error> {
        let raft = Raft::new(config, storage)?;
        let (handed_soft, handed_hard) = (raft.soft_state(), raft.hard_state());
        Ok(Self {
            raft,
            async_storage_writes: config.async_storage_writes,
            handed_soft,
            handed_hard,
            outstanding: None,
            last_ready: 0,
            turn: Box::default(),
        })
    }

    /// Advances the timers by one tick. A follower may start a campaign. A leader sends heartbeats (paper, 5.2) and
    /// checks that a quorum is active (thesis, 6.2).
    ///
    /// # Errors
    /// Storage failed.
    #[inline]
    pub fn tick(&mut self) -> Result<(), Error> {
        self.raft.tick()
    }

    /// Starts a campaign now, if this node may campaign (paper, 5.2; with pre-vote, thesis, 9.6).
    ///
    /// # Errors
    /// Storage failed.
    pub fn campaign(&mut self) -> Result<(), Error> {
        self.raft.hup()
    }

    /// Proposes one entry. A leader appends it, a follower forwards it to the leader (paper, 5.3; thesis, 6.2).
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] with the reason.
    pub fn propose(&mut self, data: impl Into<Bytes>) -> Result<(), Error> {
        self.propose_batch(vec![Entry::normal(data)])
    }

    /// Proposes several entries, which are appended together or not at all (batching: thesis, 10.2.2). The leader sets
    /// their terms and indexes.
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] with the reason, or [`Error::EmptyProposal`].
    pub fn propose_batch(&mut self, entries: Vec<Entry>) -> Result<(), Error> {
        if self.raft.role == Role::Leader {
            // Same result as the step below, without constructing a message.
            return self.raft.propose(entries);
        }
        let from = self.raft.id;
        self.raft.step(&mut Message { from, entries, ..Message::new(T::Prop, from) })
    }

    /// Proposes a change of one node (thesis, 4.1). If the change is not allowed now, the leader appends an empty
    /// entry instead. The proposer notices this when that entry is applied.
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] with the reason.
    ///
    /// # Examples
    ///
    /// The change takes effect when the caller applies its entry.
    ///
    /// ```
    /// use stanchion_raft::{ConfChange, ConfChangeType, ConfChangeV2, ConfState, Config, Error, MemStorage, RawNode};
    ///
    /// fn work(node: &mut RawNode<MemStorage>) -> Result<(), Error> {
    ///     while node.has_ready() {
    ///         let ready = node.ready()?; // a real node also sends its messages
    ///         node.storage_mut().save(&ready)?;
    ///         for entry in &ready.committed_entries {
    ///             if let Some(change) = ConfChangeV2::from_entry(entry)? {
    ///                 node.apply_conf_change(change)?;
    ///             }
    ///         }
    ///         node.advance(ready)?;
    ///     }
    ///     Ok(())
    /// }
    ///
    /// let mut node = RawNode::new(&Config::new(1), MemStorage::with_conf_state(ConfState::new(&[1], &[])))?;
    /// node.campaign()?;
    /// work(&mut node)?;
    /// node.propose_conf_change(&ConfChange::new(ConfChangeType::AddLearnerNode, 2))?;
    /// work(&mut node)?;
    /// assert_eq!(node.conf_state(), ConfState::new(&[1], &[2]));
    /// # Ok::<(), Error>(())
    /// ```
    pub fn propose_conf_change(&mut self, change: &ConfChange) -> Result<(), Error> {
        self.propose_batch(vec![change.to_entry()])
    }

    /// Proposes a change of any number of nodes, by joint consensus if necessary (thesis, 4.3). etcd servers cannot
    /// apply such changes.
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] with the reason.
    pub fn propose_conf_change_v2(&mut self, change: &ConfChangeV2) -> Result<(), Error> {
        self.propose_batch(vec![change.to_entry()])
    }

    /// Index of the first entry in the log. Earlier entries are covered by a snapshot (paper, 7).
    ///
    /// # Errors
    /// Storage failed.
    pub fn first_index(&self) -> Result<u64, Error> {
        self.raft.log.first_index()
    }

    /// Applies a committed configuration change. As in etcd, it takes effect now; in the thesis (chapter 4) it takes
    /// effect when it is appended. Call this for every committed configuration entry in order. To cancel a change,
    /// apply it with all node IDs set to 0.
    ///
    /// Exception: a leader's snapshot may replace entries that were already handed out to be applied. The snapshot's
    /// configuration takes effect when its message is stepped. Therefore do not pass changes of entries below
    /// [`first_index`] to this method.
    ///
    /// [`first_index`]: Self::first_index
    ///
    /// # Errors
    /// The change is invalid. The configuration stays unchanged.
    pub fn apply_conf_change(&mut self, change: impl Into<ConfChangeV2>) -> Result<ConfState, Error> {
        self.raft.apply_conf_change(&change.into())
    }

    /// Processes a message from a peer (the RPCs of the paper's figures 2 and 13, as one-way messages).
    ///
    /// # Errors
    /// The message is invalid, a response comes from a node outside the configuration, a proposal is dropped, or
    /// storage fails. The caller may log most errors and continue. [`Error::Storage`], [`Error::CommitBeyondLog`] and
    /// [`Error::ConflictWithCommitted`] indicate that this node's log may be damaged.
    pub fn step(&mut self, mut message: Message) -> Result<(), Error> {
        self.raft.check_network(&message)?;
        self.raft.step(&mut message)
    }

    /// Processes a response to a storage message, addressed to this node (etcd's asynchronous writes; thesis, 10.2.1).
    /// It comes from the append or apply thread, or is this node's own acknowledgement or vote. Asynchronous mode
    /// only.
    ///
    /// # Errors
    /// The message has another type or does not match the entries that were handed out.
    pub fn step_response(&mut self, mut message: Message) -> Result<(), Error> {
        if !self.async_storage_writes {
            return Err(Error::WrongStorageMode { call: "step_response", mode: "synchronous" });
        }
        let own = message.from == self.raft.id && message.to == self.raft.id;
        match message.msg_type {
            T::StorageAppendResp => self.raft.stored(&StorageAck::of(&message)),
            T::StorageApplyResp => match AppliedBatch::of(&message.entries) {
                Some(batch) => self.raft.applied(&batch),
                None => Ok(()),
            },
            T::AppResp | T::VoteResp | T::PreVoteResp if own => self.raft.step(&mut message),
            msg_type => Err(Error::LocalMessage { msg_type, from: message.from }),
        }
    }

    /// Requests an index at which a read is linearizable (thesis, 6.4). A later ready returns it as a
    /// [`ReadState`](crate::ReadState) with `context`. Requests are lost when the leader changes; retry with a new
    /// context.
    ///
    /// The request is dropped without an error if no leader is known, or if the leader's queue is full and this node
    /// is a follower.
    ///
    /// # Errors
    /// [`Error::TooManyReads`] on a leader with a full queue.
    pub fn read_index(&mut self, context: impl Into<Bytes>) -> Result<(), Error> {
        let entries = vec![Entry::normal(context)];
        self.raft.step(&mut Message { entries, ..Message::new(T::ReadIndex, self.raft.id) })
    }

    /// Requests the transfer of leadership to `to` (thesis, 3.10). A follower forwards the request to the leader.
    ///
    /// # Errors
    /// Storage failed.
    pub fn transfer_leader(&mut self, to: u64) -> Result<(), Error> {
        self.raft.step(&mut Message { from: to, ..Message::new(T::TransferLeader, self.raft.id) })
    }

    /// Forgets the leader without changing the term, so that this node can grant pre-votes at once (as in etcd). Has
    /// no effect on leaders and candidates, or with lease-based reads.
    pub fn forget_leader(&mut self) {
        self.raft.forget_leader();
    }

    /// Reports that the process which led `term` as `leader` has ended, for example because its machine refuses
    /// connections. `leader` is 0 if the term has had no leader. This node then votes for others at once, and asks for
    /// pre-votes at its next tick instead of after an election timeout (which the paper requires in 5.2).
    ///
    /// Several nodes may get the same report. Their next ticks should therefore follow after different, short times.
    /// Repeat the report while no leader is known, because nodes without evidence ignore the request, and votes may be
    /// split. Late and wrong reports are harmless: the term identifies the process, and the next message of a live leader
    /// restores it.
    ///
    /// Has no effect with lease-based reads. Without pre-vote, the node only votes for others.
    pub fn leader_ended(&mut self, leader: u64, term: u64) {
        self.raft.leader_ended(leader, term);
    }

    /// Reports that messages to `id` may be lost. A leader then sends one append at a time until the peer responds
    /// (thesis, 10.2.2).
    pub fn report_unreachable(&mut self, id: u64) {
        self.raft.report_unreachable(id);
    }

    /// Reports whether the snapshot (paper, 7) sent to `id` was delivered. The caller must report this for every
    /// snapshot message.
    pub fn report_snapshot(&mut self, id: u64, delivered: bool) {
        self.raft.report_snapshot(id, delivered);
    }

    /// The storage (persistent state: paper, figure 2).
    #[must_use]
    pub fn storage(&self) -> &S {
        &self.raft.log.storage
    }

    /// Mutable access to the storage, to write the contents of a ready (updated before responding to RPCs: paper,
    /// figure 2).
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.raft.log.storage
    }

    /// ID of this node (`candidateId`, `leaderId`: paper, figure 2).
    #[must_use]
    pub fn id(&self) -> u64 {
        self.raft.id
    }

    /// Sets the election timeout to `ticks` instead of a random value, until the next reset (paper, 5.2). For tests.
    pub fn set_randomized_election_timeout(&mut self, ticks: u32) {
        self.raft.set_randomized_timeout(ticks);
    }

    /// Reports whether the application has stopped applying entries. The node then also campaigns behind a single unapplied
    /// change of the voters (thesis, 4.1). Otherwise no node could win if this one has the longest log of the majority.
    pub fn set_apply_stalled(&mut self, is_stalled: bool) {
        self.raft.is_apply_stalled = is_stalled;
    }

    /// Keeps committed entries out of the readies, or returns them again. The node still votes and appends, so the application can
    /// restore a snapshot in the background (thesis, 5.1).
    pub fn pause_apply(&mut self, is_paused: bool) {
        self.raft.log.paused_by_caller = is_paused;
    }

    /// Enables or disables the trace of decisions (paper, 5, unless an event says otherwise).
    pub fn set_tracing(&mut self, on: bool) {
        self.raft.set_tracing(on);
    }

    /// Takes the decisions traced since the last call (paper, 5, unless an event says otherwise).
    pub fn take_trace(&mut self) -> Vec<TraceEvent> {
        self.raft.take_trace()
    }
}
