//! Outputs of a node: data to store, send and apply, and the acknowledgement of its completion.

use super::RawNode;
use crate::error::Error;
use crate::proto::{
    Entry, HardState, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, Message, MessageType as T, Snapshot,
};
use crate::raft::{AppliedBatch, SoftState, StorageAck};
use crate::read_only::ReadState;
use crate::storage::Storage;

/// All outputs that are due (the effects of the rules in the paper's figure 2), equivalent to etcd's `Ready`. In
/// synchronous mode only one ready is outstanding at a time; return it with [`RawNode::advance`]. In asynchronous mode
/// drop it.
///
/// Process a ready in this order in synchronous mode:
///
/// 1. Send [`messages`](Self::messages). They do not depend on the writes of this ready.
/// 2. Persist [`snapshot`](Self::snapshot), then [`entries`](Self::entries) and [`hard_state`](Self::hard_state). If
///    [`must_sync`](Self::must_sync) is set, wait until they are durable. Writing an entry discards all stored entries
///    from its index on.
/// 3. Send [`messages_after_persist`](Self::messages_after_persist).
/// 4. Apply the snapshot, then [`committed_entries`](Self::committed_entries) in order. Pass configuration changes to
///    [`RawNode::apply_conf_change`].
/// 5. Call [`RawNode::advance`]. This is possible before all entries are applied, as long as those of the next ready
///    are applied later.
///
/// In asynchronous mode, messages to [`LOCAL_APPEND_THREAD`] and [`LOCAL_APPLY_THREAD`] contain everything to store or
/// apply. The fields hold the same data for inspection.
///
/// # Examples
///
/// Two nodes elect a leader, and apply its first entry.
///
/// ```
/// use stanchion_raft::{ConfState, Config, MemStorage, RawNode};
///
/// let node = |id| RawNode::new(&Config::new(id), MemStorage::with_conf_state(ConfState::new(&[1, 2], &[])));
/// let (mut nodes, mut network, mut applied) = ([node(1)?, node(2)?], Vec::new(), Vec::new());
/// nodes[0].campaign()?;
/// while let Some(node) = nodes.iter_mut().find(|node| node.has_ready()) {
///     let mut ready = node.ready()?;
///     network.append(&mut ready.messages); // 1
///     node.storage_mut().save(&ready)?; // 2
///     network.append(&mut ready.messages_after_persist); // 3
///     applied.extend(ready.committed_entries.iter().map(|entry| (node.id(), entry.index))); // 4
///     node.advance(ready)?; // 5
///     network.drain(..).try_for_each(|message| nodes[message.to as usize - 1].step(message))?;
/// }
/// assert_eq!(applied, [(1, 1), (2, 1)]);
/// # Ok::<(), stanchion_raft::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "a ready holds entries to persist and messages to send"]
pub struct Ready {
    number: u64,
    /// Leader and role, if one has changed (paper, 5.1).
    pub soft_state: Option<SoftState>,
    /// Term, vote and commit index, if one has changed (persistent state: paper, figure 2).
    pub hard_state: Option<HardState>,
    /// Confirmed reads (thesis, 6.4).
    pub read_states: Vec<ReadState>,
    /// Entries to persist (paper, 5.3).
    pub entries: Vec<Entry>,
    /// Snapshot to persist and apply (paper, 7).
    pub snapshot: Option<Box<Snapshot>>,
    /// Committed entries to apply (paper, 5.3).
    pub committed_entries: Vec<Entry>,
    /// Messages to send immediately. They include a leader's appends, which can be sent in parallel with its own disk
    /// write (thesis, 10.2.1).
    pub messages: Vec<Message>,
    /// Messages to send after the writes of this ready are durable (before responding to RPCs: paper, figure 2). Empty
    /// in asynchronous mode, where they are responses of the storage message.
    pub messages_after_persist: Vec<Message>,
    /// Whether the writes must be durable before continuing. False if only the commit index has changed.
    pub must_sync: bool,
}

impl Ready {
    /// Number of this ready, starting at 1. etcd's library has no numbers and relies on the order of `Ready` and
    /// `Advance`.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }
}

/// Vectors of the last ready, kept for reuse by the next one. This avoids all allocations except for messages that are
/// sent.
#[derive(Clone, Debug, Default)]
pub(super) struct Spare {
    messages: Vec<Message>,
    after_append: Vec<Message>,
    entries: Vec<Entry>,
    committed_entries: Vec<Entry>,
}

impl Spare {
    /// Maximum capacity of a kept vector. Larger ones are freed, so that a burst does not hold memory permanently.
    const MOST: usize = 4096;

    fn keep(&mut self, ready: &mut Ready, own_messages: &mut Vec<Message>) {
        recycle(&mut self.messages, &mut ready.messages);
        recycle(&mut self.after_append, &mut ready.messages_after_persist);
        recycle(&mut self.after_append, own_messages);
        recycle(&mut self.entries, &mut ready.entries);
        recycle(&mut self.committed_entries, &mut ready.committed_entries);
    }
}

/// Keeps the vector with the larger capacity.
#[inline]
fn recycle<T>(spare: &mut Vec<T>, used: &mut Vec<T>) {
    if used.capacity() > spare.capacity() && used.capacity() <= Spare::MOST {
        std::mem::swap(spare, used);
        spare.clear();
    }
}

impl<S: Storage> RawNode<S> {
    /// Whether [`ready`](Self::ready) would return any output (effects of the rules in the paper's figure 2).
    #[must_use]
    pub fn has_ready(&self) -> bool {
        let (raft, log) = (&self.raft, &self.raft.log);
        !raft.msgs.is_empty()
            || !raft.msgs_after_append.is_empty()
            || log.unstable.has_next_entries()
            || log.has_next_committed(!self.async_storage_writes)
            || log.unstable.next_snapshot().is_some()
            || !raft.read_states.is_empty()
            || raft.soft_state() != self.handed_soft
            || raft.hard_state() != self.handed_hard
    }

    /// Takes all outputs that are due, as etcd's `RawNode.Ready` does (rules for servers: paper, figure 2).
    ///
    /// # Errors
    /// The previous ready is outstanding, or storage failed. No output is lost in either case.
    pub fn ready(&mut self) -> Result<Ready, Error> {
        if self.outstanding.is_some() {
            return Err(Error::ReadyOutOfOrder { expected: self.outstanding, found: self.last_ready + 1 });
        }
        let allow_unstable = !self.async_storage_writes;
        // Run all fallible steps first, so that an error loses no output.
        let mut committed_entries = std::mem::take(&mut self.turn.spare.committed_entries);
        let encoded_bytes = self.raft.log.next_committed(allow_unstable, &mut committed_entries)?;
        let ack = StorageAck::next(&self.raft)?;
        let snapshot = self.raft.log.unstable.next_snapshot().map(|s| Box::new(s.clone()));
        let mut entries = std::mem::take(&mut self.turn.spare.entries);
        self.raft.log.unstable.next_entries(&mut entries);
        let (soft, hard) = (self.raft.soft_state(), self.raft.hard_state());
        let must_sync = !entries.is_empty()
            || snapshot.is_some()
            || (hard.term, hard.vote) != (self.handed_hard.term, self.handed_hard.vote);
        let soft_state = (soft != self.handed_soft).then_some(soft);
        let hard_state = (hard != self.handed_hard).then_some(hard);
        (self.handed_soft, self.handed_hard) = (soft, hard);
        self.last_ready += 1;

        let mut messages = self.raft.take_msgs(std::mem::take(&mut self.turn.spare.messages));
        let spare = std::mem::take(&mut self.turn.spare.after_append);
        let after_append = std::mem::replace(&mut self.raft.msgs_after_append, spare);
        let applied = AppliedBatch::counted(&committed_entries, encoded_bytes);
        let messages_after_persist = if self.async_storage_writes {
            let snapshot = snapshot.as_deref();
            messages.extend(self.append_message(&entries, snapshot, hard_state, after_append, ack));
            messages.extend(self.apply_message(&committed_entries));
            Vec::new()
        } else {
            self.keep_for_advance(after_append, ack, applied)
        };
        self.raft.log.unstable.accept_in_progress();
        if let Some(batch) = &applied {
            self.raft.log.accept_applying(batch.last, batch.encoded_bytes, allow_unstable);
        }
        // Construct the ready directly in the return value, because copying it has a measurable cost.
        Ok(Ready {
            number: self.last_ready,
            soft_state,
            hard_state,
            read_states: std::mem::take(&mut self.raft.read_states),
            entries,
            snapshot,
            committed_entries,
            messages,
            messages_after_persist,
            must_sync,
        })
    }

    /// Keeps the data for `advance`. Returns the messages to other nodes that depend on the writes.
    fn keep_for_advance(
        &mut self,
        after_append: Vec<Message>,
        storage_ack: StorageAck,
        applied: Option<AppliedBatch>,
    ) -> Vec<Message> {
        let id = self.raft.id;
        // Usually all messages go to this node (leader) or all go to other nodes (follower).
        self.outstanding = Some(self.last_ready);
        self.turn.storage_ack = storage_ack;
        self.turn.applied = applied;
        if after_append.iter().all(|m| m.to == id) {
            self.turn.own_messages = after_append;
            return Vec::new();
        }
        if after_append.iter().all(|m| m.to != id) {
            self.turn.own_messages.clear();
            return after_append;
        }
        let (own_messages, others) = after_append.into_iter().partition(|m| m.to == id);
        self.turn.own_messages = own_messages;
        others
    }

    /// Builds the message to the append thread, if there is anything to write.
    fn append_message(
        &self,
        entries: &[Entry],
        snapshot: Option<&Snapshot>,
        hard_state: Option<HardState>,
        after_append: Vec<Message>,
        ack: StorageAck,
    ) -> Option<Message> {
        let id = self.raft.id;
        if entries.is_empty() && snapshot.is_none() && hard_state.is_none() && after_append.is_empty() {
            return None;
        }
        let hard_state = hard_state.unwrap_or_default();
        // This node's own acknowledgements come first: the leader counts itself before the log becomes stable.
        let mut responses = after_append;
        responses.extend(ack.into_message(id, snapshot));
        Some(Message {
            from: id,
            term: hard_state.term,
            vote: hard_state.vote,
            commit: hard_state.commit,
            entries: entries.to_vec(),
            snapshot: snapshot.map(|s| Box::new(s.clone())),
            responses,
            ..Message::new(T::StorageAppend, LOCAL_APPEND_THREAD)
        })
    }

    /// Builds the message to the apply thread, if there are committed entries.
    fn apply_message(&self, committed: &[Entry]) -> Option<Message> {
        if committed.is_empty() {
            return None;
        }
        let id = self.raft.id;
        let done = Message {
            from: LOCAL_APPLY_THREAD,
            entries: committed.to_vec(),
            ..Message::new(T::StorageApplyResp, id)
        };
        Some(Message {
            from: id,
            entries: committed.to_vec(),
            responses: vec![done],
            ..Message::new(T::StorageApply, LOCAL_APPLY_THREAD)
        })
    }

    /// Confirms that `ready` was processed: written, sent, and applied or queued to be applied in order (etcd's
    /// `RawNode.Advance`; `lastApplied` and stable storage: paper, figure 2).
    ///
    /// # Errors
    /// `ready` is not the outstanding one, or the node is in asynchronous mode.
    pub fn advance(&mut self, mut ready: Ready) -> Result<(), Error> {
        if self.async_storage_writes {
            return Err(Error::WrongStorageMode { call: "advance", mode: "asynchronous" });
        }
        if self.outstanding != Some(ready.number) {
            return Err(Error::ReadyOutOfOrder { expected: self.outstanding, found: ready.number });
        }
        self.outstanding = None;
        let turn = &mut *self.turn;
        for m in &mut turn.own_messages {
            self.raft.step(m)?;
        }
        turn.spare.keep(&mut ready, &mut turn.own_messages);
        turn.own_messages.clear();
        self.raft.stored(&turn.storage_ack)?;
        match &turn.applied {
            Some(batch) => self.raft.applied(batch),
            None => Ok(()),
        }
    }
}
