//! [`Replica`]: a node that returns results for requests, and streams its snapshots. It has no thread, clock or network.

mod members;
mod requests;
mod service;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;

use bytes::Buf;
use stanchion_raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
use stanchion_raft::{self as raft, ConfChange, ConfState, Config, Entry, Message, MessageType, RawNode};

pub use self::members::Change;
pub use self::service::{COMMAND_LEN_MAX, Failure, Refusal, Service, SnapshotWriter};
pub use self::snapshots::{Finished, Job, Snapshots};

use self::members::Addresses;
use self::requests::{Requests, Tag, split_command};
use crate::node::{failed, raw_node};
use crate::{DiskStorage, Error, Options, Result};

/// Beginning of the log's metadata. The node's ID in 8 little-endian bytes and the list of the first members follow.
const FORMAT: &[u8] = b"stanchion-replica 2\n";
/// The context of an acknowledgement from a node that restores a snapshot.
const RESTORING: &[u8] = b"restoring";
/// Election timeouts for which a request waits for a leader, and again for its result. They allow for a split vote.
const TIMEOUT_ELECTIONS: u64 = 5;

/// Settings of a [`Replica`].
#[derive(Clone, Debug)]
pub struct Settings {
    /// Settings of raft, with the rules of [`Node::new`](crate::Node::new).
    pub raft: Config,
    /// Settings of the storage.
    pub storage: Options,
    /// Whether an empty directory becomes a new node; false by default. Set it only for the first start with this ID. A node that starts
    /// again without its files can undo acknowledged writes.
    pub may_create: bool,
    dir: PathBuf,
    members: String,
}

impl Settings {
    /// The defaults for the node `id` with its files in `dir`.
    ///
    /// `members` has the form `1=host:port,2=host:port`. At a node's first start, it lists the first members of the group, also if the
    /// node joins later. This list identifies the group. At later starts, it only has addresses to try if the replicated ones fail.
    pub fn new(id: u64, dir: impl Into<PathBuf>, members: &str) -> Self {
        Self {
            raft: Config::new(id),
            storage: Options::default(),
            may_create: false,
            dir: dir.into(),
            members: members.to_owned(),
        }
    }
}

/// A member of a replicated [`Service`], for a program or simulation with its own clock, threads and network.
///
/// After any input, call [`work`](Self::work) until it returns false, and run the [`next_job`](Self::next_job). Each request gets one
/// result, unless the replica stops first. The caller limits the number of waiting requests.
pub struct Replica<S: Service> {
    raft: RawNode<DiskStorage>,
    /// `None` while a job restores it.
    service: Option<S>,
    /// Index of the last entry that the service includes.
    applied: u64,
    /// Term of the last applied entry, or of a later snapshot.
    applied_term: u64,
    /// The entries behind it that raft has returned, without the applied commands. Their changes of the members are in force.
    committed: VecDeque<Entry>,
    requests: Requests<S>,
    /// Appends that only commit the leader's own commands, by receiver. No follower waits for them, so they leave with the next message.
    held: BTreeMap<u64, Message>,
    /// The members that were restoring a snapshot at their last acknowledgement. They are not promoted before they can serve.
    restoring: BTreeSet<u64>,
    group: String,
    /// The replicated addresses, and those of the settings.
    stored: Addresses,
    given: Addresses,
    snapshots: Snapshots,
    /// Size of the newest snapshot's state in bytes.
    state_size: u64,
    /// Index of the snapshot before which the files were removed.
    cleaned: u64,
    has_job: bool,
    is_stopped: bool,
}

impl<S: Service> Replica<S> {
    /// Opens or creates the directory, and restores its newest snapshot. `service` is the state before the first command.
    /// `session` marks the requests of this replica, so it must differ between all nodes and starts: draw it at random.
    ///
    /// # Errors
    /// [`Error::Settings`], and the errors of [`DiskStorage::open`] and [`Node::new`](crate::Node::new).
    pub fn open(settings: Settings, session: u64, service: S) -> Result<Self> {
        let Settings { raft: config, storage, may_create, dir, members } = settings;
        config.validate().map_err(raft::Error::from)?;
        let (given, mut stored) = (members::parse(members.as_bytes(), false)?, Addresses::new());
        let new = || {
            let remedy = "mount its disk, replace the node, or set `may_create` if this ID has never started";
            let metadata = [FORMAT, &config.id.to_le_bytes(), members::print(&given).as_bytes()].concat();
            may_create
                .then_some(metadata)
                .ok_or(Error::Settings(format!("{} has no log; {remedy}", dir.display())))
        };
        let mut storage = DiskStorage::open_as(&dir, storage, FORMAT, new, |metadata| {
            let Some((&owner, first)) = metadata.split_first_chunk() else { return Ok(None) };
            let (owner, id, dir) = (u64::from_le_bytes(owner), config.id, dir.display());
            if owner != id {
                return Err(Error::Settings(format!(
                    "{dir} belongs to node {owner}; give node {id} its own directory"
                )));
            }
            stored = members::parse(first, false)?;
            Ok(Some(ConfState::new(&stored.keys().copied().collect::<Vec<_>>(), &[])))
        })?;
        storage.check_lost(false)?;
        let (group, snapshot) = (members::print(&stored), storage.load_snapshot()?);
        let mut this = Self {
            snapshots: Snapshots { files: storage.share_files(), damage: Default::default() },
            requests: Requests::new(session, TIMEOUT_ELECTIONS * u64::from(config.election_ticks)),
            raft: raw_node(&Config { seed: config.seed ^ session, ..config }, storage)?,
            service: Some(service),
            applied: 0,
            committed: VecDeque::new(),
            applied_term: snapshot.metadata.term,
            held: Default::default(),
            restoring: BTreeSet::new(),
            group,
            stored: if snapshot.is_empty() { stored } else { members::parse(&snapshot.data, true)? },
            given,
            state_size: 0,
            cleaned: 0,
            has_job: false,
            is_stopped: false,
        };
        this.next_job().map_or(Ok(()), |job| this.finish(job()))?;
        if this.raft.is_only_voter() {
            this.raft.campaign()?;
        }
        Ok(this)
    }

    /// Proposes a command. `done` gets its output when this node has applied it.
    pub fn propose(
        &mut self,
        command: Vec<u8>,
        done: impl FnOnce(Result<S::Output, Failure>) + Send + 'static,
    ) {
        if command.len() > COMMAND_LEN_MAX {
            return done(Err(Refusal::TooLarge(command.len()).into()));
        }
        self.requests
            .propose(&command, Box::new(|result| done(result.and_then(|it| it.ok_or(Failure::Unknown)))));
    }

    /// Proposes a change of the members. `done` gets its result when this node has applied it.
    pub fn change(&mut self, change: Change, done: impl FnOnce(Result<(), Failure>) + Send + 'static) {
        let (change_type, node_id, address) = match change {
            Change::Add(id, address) | Change::Move(id, address) if !members::is_valid(id, &address) => {
                return done(Err(Refusal::InvalidMember.into()));
            }
            Change::Add(id, address) => (AddLearnerNode, id, address.into()),
            Change::Move(id, address) => (UpdateNode, id, address.into()),
            Change::Promote(id) => (AddNode, id, Vec::new()),
            Change::Remove(id) => (RemoveNode, id, Vec::new()),
        };
        // The leader counts only members that have acknowledged this index.
        let id = self.raft.status().hard_state.commit;
        let change =
            |tag: Tag| ConfChange { id, change_type, node_id, context: tag.append_to(address).into() };
        self.requests.change(|tag| change(tag).to_entry(), Box::new(|result| done(result.map(drop))));
    }

    /// Begins a linearizable read. `query` gets a state with all commands that were committed before this call.
    pub fn read(&mut self, query: impl FnOnce(Result<&S, Failure>) + Send + 'static) {
        self.requests.read(Box::new(query));
    }

    /// Advances the timers of raft and of the requests. It has the errors of [`RawNode::tick`].
    pub fn tick(&mut self) -> Result<()> {
        self.requests.tick();
        Ok(self.raft.tick()?)
    }

    /// Takes a message of another member. The network may lose and reorder messages, but must not duplicate them.
    ///
    /// # Errors
    /// [`Error::Lost`] if the log contradicts that of the leader; the replica then stops for good. Log other errors, and continue.
    pub fn step(&mut self, mut message: Message) -> Result<()> {
        if let Some(snapshot) = &message.snapshot {
            members::parse(&snapshot.data, true)?;
            self.snapshots.files.database(snapshot.metadata.index)?;
        }
        if message.msg_type == MessageType::Prop {
            message
                .entries
                .iter_mut()
                .for_each(|entry| members::review(&self.raft, &self.stored, &self.restoring, entry));
        }
        if message.msg_type == MessageType::AppResp && self.raft.peer(message.from).is_some() {
            match message.context == RESTORING {
                true => self.restoring.insert(message.from),
                false => self.restoring.remove(&message.from),
            };
        }
        match self.raft.step(message) {
            Err(raft::Error::CommitBeyondLog { .. } | raft::Error::ConflictWithCommitted { .. }) => {
                self.is_stopped = true;
                self.raft.storage().check_lost(true)
            }
            other => Ok(other?),
        }
    }

    /// Stores, sends and applies one batch. Returns false if there was none. When `has_time` returns false, the remaining
    /// commands wait for the next call, so that a slow service delays no heartbeat.
    ///
    /// A message with a snapshot travels with its state: see [`Snapshots`]. Report its fate with [`RawNode::report_snapshot`].
    ///
    /// # Errors
    /// Those of [`Node::work`](crate::Node::work). They stop the replica.
    pub fn work(&mut self, mut send: impl FnMut(Message), has_time: impl Fn() -> bool) -> Result<bool> {
        self.guarded(|this| {
            this.check_reads()?;
            this.submit();
            this.raft.pause_apply(this.is_restoring() || !this.committed.is_empty());
            let has_work = this.raft.has_ready() || !this.committed.is_empty();
            match has_work {
                true => this.process_ready(&mut send, has_time).map(|()| true),
                false => this.apply(has_time).map(|()| false),
            }
        })
    }

    /// Runs a call. After its error or panic, the replica must not continue.
    fn guarded<T>(&mut self, call: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if std::mem::replace(&mut self.is_stopped, true) {
            return Err(Error::Stopped);
        }
        call(self).inspect(|_| self.is_stopped = false)
    }

    /// Passes the waiting reads and one entry to raft, if this node has applied an entry of the current leader.
    fn submit(&mut self) {
        if self.stored.get(&self.raft.id()).is_some_and(String::is_empty) {
            return self.requests.refuse(u64::MAX, &Refusal::Removed);
        }
        if self.raft.leader() == raft::NONE || self.applied_term != self.raft.term() || self.is_restoring() {
            return;
        }
        // The next tick repeats a request that is refused or lost.
        let _ = self.requests.ask().map(|context| self.raft.read_index(context));
        self.requests.submit(|mut entry| {
            members::review(&self.raft, &self.stored, &self.restoring, &mut entry);
            self.raft.propose_batch(vec![entry]).map_err(Refusal::Raft)
        });
    }

    fn process_ready(&mut self, send: &mut impl FnMut(Message), has_time: impl Fn() -> bool) -> Result<()> {
        let mut ready = self.raft.ready()?;
        self.send_early(&mut ready, send);
        ready.read_states.iter().for_each(|state| self.requests.confirm(state));
        // A majority has the committed commands, so they need not wait for this sync. A change waits for its commit index.
        let commands = ready.committed_entries.iter().take_while(|entry| !entry.is_conf_change()).count();
        self.committed.extend(ready.committed_entries.drain(..commands));
        self.apply(has_time)?;
        self.raft.storage_mut().save(&ready)?;
        for mut message in ready.messages_after_persist.drain(..) {
            if message.msg_type == MessageType::AppResp && self.is_restoring() {
                message.context = RESTORING.into();
            }
            send(message);
        }
        if let Some(snapshot) = &ready.snapshot {
            (self.stored, self.applied_term) =
                (members::parse(&snapshot.data, true)?, snapshot.metadata.term);
            self.committed.clear();
            self.requests.abandon(u64::MAX);
        }
        for entry in ready.committed_entries.drain(..) {
            let entry = if entry.is_conf_change() { self.apply_change(entry)? } else { entry };
            self.committed.push_back(entry);
        }
        Ok(self.raft.advance(ready)?)
    }

    /// Sends the messages that do not wait for the sync.
    fn send_early(&mut self, ready: &mut raft::Ready, send: &mut impl FnMut(Message)) {
        // No follower waits for the commit of this node's commands. A later commit index may cover any entry.
        let is_own = ready.committed_entries.iter().all(|it| self.requests.is_own(it));
        let own_commit = ready.committed_entries.last().filter(|_| is_own).map(|it| it.index);
        for message in ready.messages.drain(..) {
            let held = self.held.remove(&message.to).filter(|_| message.msg_type != MessageType::App);
            held.into_iter().for_each(&mut *send);
            match &message.snapshot {
                // The receiver would refuse it. A job writes one that names the new member.
                Some(old) if !old.metadata.conf_state.contains(message.to) => {
                    self.raft.report_snapshot(message.to, false)
                }
                None if message.msg_type == MessageType::App
                    && message.entries.is_empty()
                    && Some(message.commit) <= own_commit =>
                {
                    self.held.insert(message.to, message);
                }
                _ => send(message),
            }
        }
    }

    /// Changes the members, and returns the entry with its result in place of the change.
    fn apply_change(&mut self, entry: Entry) -> Result<Entry> {
        let change = ConfChange::decode(entry.data).map_err(raft::Error::from)?;
        self.raft.apply_conf_change(change.clone())?;
        let (address, tag) = Tag::split(&change.context).unwrap_or_default();
        if change.change_type != AddNode {
            self.stored.insert(change.node_id, String::from_utf8_lossy(address).into_owned());
        }
        Ok(Entry { data: tag.with_verdict(&Ok(())).into(), ..entry })
    }

    /// Applies committed commands, at least one, and serves the reads that have waited for them.
    fn apply(&mut self, has_time: impl Fn() -> bool) -> Result<()> {
        let Some(service) = &mut self.service else { return Ok(()) };
        while let Some(entry) = self.committed.front_mut() {
            if entry.term > self.applied_term {
                self.requests.abandon(u64::MAX);
            }
            let (commands, tag) = Tag::split(&entry.data).unwrap_or_default();
            let (result, rest) = match split_command(commands) {
                Some((command, rest)) => {
                    (Ok(Some(service.apply(command).map_err(failed(entry.index))?)), rest)
                }
                None => (tag.verdict().map(|()| None), &[][..]),
            };
            self.requests.complete(tag, result);
            if rest.is_empty() {
                (self.applied, self.applied_term) = (entry.index, entry.term);
                self.committed.pop_front();
            } else {
                entry.data.advance(commands.len() - rest.len());
            }
            if !has_time() {
                break;
            }
        }
        self.requests.serve_reads(service, self.applied);
        Ok(())
    }

    fn is_restoring(&self) -> bool {
        self.applied < self.raft.storage().snapshot_metadata().index
    }

    /// The list of the first members. Accept messages only from replicas with the same one.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// The IDs and addresses of the members, ascending. A node that lags may not know its leader yet.
    pub fn addresses(&self) -> impl Iterator<Item = (&u64, &String)> {
        self.stored.iter().filter(|(_, address)| !address.is_empty())
    }

    /// The addresses of the settings. Try them if the replicated ones fail.
    pub fn listed(&self) -> &BTreeMap<u64, String> {
        &self.given
    }

    /// Index of the last entry that the service includes.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The states for the transfer of snapshots.
    pub fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// The raft node, for its status and for the reports of the network. Leave all other calls to the replica.
    pub fn raft(&mut self) -> &mut RawNode<DiskStorage> {
        &mut self.raft
    }
}
