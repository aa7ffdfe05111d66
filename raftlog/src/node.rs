//! [`Node`]: processes the output of a raft node in the required order, for a [`DiskStorage`] and a [`StateMachine`].

use std::collections::VecDeque;

use bytes::Bytes;
use stanchion_raft::{self as raft, ConfChangeV2, Config, Entry, Message, RawNode, ReadState, Snapshot};

use crate::{Cause, DiskStorage, Error, Result};

/// Default of `Config::max_inflight_bytes`. Raft reads a whole window from the disk at once for a follower that lags.
const INFLIGHT_BYTES: u64 = 8 << 20;

/// The replicated state of an application. Equal calls must give equal states on all nodes.
///
/// An error stops the [`Node`], and the next start repeats the call. So record an invalid request in the state or ignore it, and
/// return no error for it.
pub trait StateMachine {
    /// Applies a committed proposal. Entries without data are skipped, because raft appends such entries itself.
    ///
    /// # Errors
    /// The state cannot be changed.
    fn apply(&mut self, entry: &Entry) -> Result<(), Cause>;

    /// Encodes the state.
    ///
    /// # Errors
    /// The state cannot be read.
    fn snapshot(&self) -> Result<Vec<u8>, Cause>;

    /// Replaces the state with a result of [`snapshot`](Self::snapshot), from this node or from the leader.
    ///
    /// # Errors
    /// The data cannot be decoded.
    fn restore(&mut self, data: &[u8]) -> Result<(), Cause>;

    /// Notes a change of the members that has taken effect. Its context can carry the address of a new member.
    ///
    /// # Errors
    /// The state cannot be changed.
    fn change_members(&mut self, _change: &ConfChangeV2) -> Result<(), Cause> {
        Ok(())
    }
}

/// A raft node with its storage and its state. The caller provides the network and the clock.
///
/// Pass ticks, messages and proposals to [`raft_mut`](Self::raft_mut), and then call [`work`](Self::work).
#[derive(Debug)]
pub struct Node<M> {
    raft: RawNode<DiskStorage>,
    state: M,
    /// Index of the last entry that the state includes.
    applied: u64,
    /// Confirmed reads that the caller has not taken.
    reads: VecDeque<ReadState>,
    /// Set during `work`, so it stays set after an error or a panic.
    is_stopped: bool,
}

impl<M: StateMachine> Node<M> {
    /// Creates a node from the state before the first entry, and restores the newest snapshot. [`work`](Self::work) applies the
    /// entries behind it.
    ///
    /// A `Config::max_inflight_bytes` of 0 stands for 8 MiB, or for one message if that is larger. `u64::MAX` sets no limit.
    /// `Config::step_down_on_removal` is always on, because a removed leader refuses all proposals of its group.
    ///
    /// # Errors
    /// [`Error::Raft`] for invalid settings, also for `Config::applied` and `Config::async_storage_writes`. [`Error::State`], or an
    /// error of the storage.
    pub fn new(config: &Config, storage: DiskStorage, state: M) -> Result<Self> {
        let raft = raw_node(config, storage)?;
        let snapshot = raft.storage().load_snapshot()?;
        let mut node = Self { raft, state, applied: 0, reads: VecDeque::new(), is_stopped: false };
        if !snapshot.is_empty() {
            node.restore(&snapshot)?;
        }
        Ok(node)
    }

    /// Stores, sends and applies all output of the raft node, and creates the snapshots that are due.
    ///
    /// `send` takes each message as soon as it may leave. It may lose messages. It should keep the order of those to one node: a
    /// snapshot that later messages overtake is sent again. The node calls [`RawNode::report_snapshot`] itself and at once, so
    /// a newer snapshot can follow while one is in transit. Limit the queue to each node, and drop messages when it is full.
    ///
    /// # Errors
    /// An error of the storage, of raft or of the state. [`Error::Read`] if a read has failed in an earlier call of raft, such as
    /// `step`. After an error, and after a panic, each call returns [`Error::Stopped`].
    pub fn work(&mut self, mut send: impl FnMut(Message)) -> Result<()> {
        if std::mem::replace(&mut self.is_stopped, true) {
            return Err(Error::Stopped);
        }
        while self.raft.has_ready() {
            let mut ready = self.raft.ready()?;
            self.send_all(&mut ready.messages, &mut send);
            self.raft.storage_mut().save(&ready)?;
            self.send_all(&mut ready.messages_after_persist, &mut send);
            if let Some(snapshot) = &ready.snapshot {
                self.restore(snapshot)?;
            }
            ready.committed_entries.iter().try_for_each(|entry| self.apply(entry))?;
            self.reads.extend(ready.read_states.drain(..));
            self.raft.advance(ready)?;
            if self.raft.storage().is_snapshot_due(self.applied) {
                let (data, members) =
                    (self.state.snapshot().map_err(failed(self.applied))?, self.raft.conf_state());
                self.raft.storage_mut().create_snapshot(self.applied, members, data)?;
            }
        }
        // A leader that cannot read its log would keep its role, and never serve a follower that the quorum may need.
        if let Some(error) = self.raft.storage_mut().take_read_failure() {
            // The state in memory may be the only sound copy. If this fails too, the first error is the one to report.
            if let Ok(data) = self.state.snapshot() {
                let members = self.raft.conf_state();
                let _ = self.raft.storage_mut().replace_old_files(self.applied, members, data.into());
            }
            return Err(Error::Read(Box::new(error)));
        }
        self.is_stopped = false;
        Ok(())
    }

    fn send_all(&mut self, messages: &mut Vec<Message>, send: &mut impl FnMut(Message)) {
        for message in messages.drain(..) {
            if message.snapshot.is_some() {
                // If the snapshot is lost, the follower rejects the next append, and the leader sends it again.
                self.raft.report_snapshot(message.to, true);
            }
            send(message);
        }
    }

    fn restore(&mut self, snapshot: &Snapshot) -> Result<()> {
        self.state.restore(&snapshot.data).map_err(failed(snapshot.metadata.index))?;
        self.applied = snapshot.metadata.index;
        Ok(())
    }

    fn apply(&mut self, entry: &Entry) -> Result<()> {
        match ConfChangeV2::from_entry(entry).map_err(raft::Error::from)? {
            Some(change) => match self.raft.apply_conf_change(change.clone()) {
                Ok(_) => self.state.change_members(&change).map_err(failed(entry.index))?,
                // All nodes refuse the same changes, such as the removal of the last voter.
                Err(raft::Error::ConfChange(_)) => {}
                Err(error) => return Err(error.into()),
            },
            None if entry.data.is_empty() => {}
            None => self.state.apply(entry).map_err(failed(entry.index))?,
        }
        self.applied = entry.index;
        Ok(())
    }

    /// Takes the context of a [`RawNode::read_index`] that is complete. A read of the [state](Self::state) is then linearizable.
    pub fn next_read(&mut self) -> Option<Bytes> {
        self.reads
            .pop_front_if(|read| !self.is_stopped && read.index <= self.applied)
            .map(|read| read.context)
    }

    /// The state after the applied entries. It may lag behind that of the leader.
    #[must_use]
    pub fn state(&self) -> &M {
        &self.state
    }

    /// The raft node, for its status.
    #[must_use]
    pub fn raft(&self) -> &RawNode<DiskStorage> {
        &self.raft
    }

    /// The raft node, for its inputs. Leave `ready`, `advance`, `apply_conf_change` and the storage to [`work`](Self::work).
    pub fn raft_mut(&mut self) -> &mut RawNode<DiskStorage> {
        &mut self.raft
    }
}

/// Creates the raft node that continues from the newest snapshot of `storage`.
pub(crate) fn raw_node(config: &Config, storage: DiskStorage) -> Result<RawNode<DiskStorage>> {
    if config.async_storage_writes {
        return Err(raft::Error::WrongStorageMode { call: "Node::new", mode: "asynchronous" }.into());
    }
    if config.applied != 0 {
        let what = "a `Node` restores its state itself, so `Config::applied` is 0";
        let refusal = raft::StorageError::Inconsistent { what, expected: 0, found: config.applied };
        return Err(raft::Error::from(refusal).into());
    }
    let mut config =
        Config { applied: storage.snapshot_metadata().index, step_down_on_removal: true, ..config.clone() };
    if config.max_inflight_bytes == 0 {
        config.max_inflight_bytes = INFLIGHT_BYTES.max(config.max_bytes_per_msg);
    }
    Ok(RawNode::new(&config, storage)?)
}

pub(crate) fn failed(index: u64) -> impl FnOnce(Cause) -> Error {
    move |source| Error::State { index, source }
}
