//! The queues of a member's threads, and their inputs. A thread that sends to another one knows only its queue.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_lease::{RenewError, Renewal};
use stanchion_member::Identity;
use stanchion_member::refusal::RpcError;
use stanchion_mvcc::Store;
use stanchion_raft::{ConfChange, Message};
use stanchion_replica::consensus::{AppendWork, ApplyWork, Leadership, Report, Truncation};
use stanchion_replica::member::Digest;
use stanchion_sync::Queue;
use stanchion_sync::pipeline::Inbox;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;

use crate::channel::Channel;

/// The queues of all threads.
#[derive(Clone, Debug)]
pub(crate) struct Inboxes {
    pub(crate) raft: Arc<RaftInbox>,
    pub(crate) writer: Arc<Queue<ToWriter>>,
    pub(crate) applier: Arc<Queue<ToApplier>>,
    pub(crate) questions: Arc<Queue<Question>>,
    pub(crate) committer: Arc<CommitterInbox>,
    /// Receives an item when the thread for checkpoints must stop.
    pub(crate) checkpoints: Arc<Channel<()>>,
}

impl Inboxes {
    pub(crate) fn new() -> Inboxes {
        Inboxes {
            raft: Arc::default(),
            writer: Arc::default(),
            applier: Arc::default(),
            questions: Arc::default(),
            committer: Arc::new(CommitterInbox::new()),
            checkpoints: Arc::default(),
        }
    }
}

/// Input of the raft thread.
#[derive(Debug)]
pub(crate) enum ToRaft {
    /// Propose an encoded request.
    Propose(Bytes),
    /// Propose an encoded request if this member still leads the term.
    ProposeAsLeader(u64, Bytes),
    /// Propose a membership change.
    ProposeChange(ConfChange),
    /// A message from a peer.
    Message(PeerMessage),
    /// Messages to this member were lost.
    Unreachable(u64),
    /// The process that led `term` has ended. `leader` is 0 if this member has heard no leader since its start.
    LeaderEnded { leader: u64, term: u64 },
    /// The transfer of a database snapshot to this member has ended.
    SnapshotSent { member_id: u64, delivered: bool },
    /// Truncate the log at the applied index, and notify the sender when that is done.
    Truncate(oneshot::Sender<()>),
    /// Shorten the current election timeout by this number of ticks, if no leader is known.
    AdvanceElection(u32),
    /// Transfer leadership to this member.
    TransferLeader(u64),
    /// Give that transfer more time.
    ProlongTransfer,
    /// Return the highest log index known to be replicated to a member, and the same for this member.
    Matched(u64, oneshot::Sender<Option<(u64, u64)>>),
    /// Confirm a linearizable read.
    Read(oneshot::Sender<Result<(), RpcError>>),
    /// Log writes are durable.
    Written(Vec<AppendWork>),
    /// A batch of entries is applied.
    Applied(Report),
    /// The log's files are truncated. Truncate the log in memory.
    Truncated(Box<Truncation>),
    /// Stop raft.
    Stop,
}

/// Maximum number of messages that wait for the raft thread.
const MESSAGES_MAX: usize = 16_384;
/// Maximum size of the entries that wait for the raft thread, in bytes. A larger message is accepted if the
/// queue is empty.
const BYTES_MAX: usize = 256 << 20;

/// Number and size of the messages that wait for the raft thread.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

/// A message in the queue of the raft thread. It counts towards the limits until it is dropped.
#[derive(Debug)]
pub struct PeerMessage {
    message: Message,
    bytes: usize,
    waiting: Arc<Waiting>,
}

impl PeerMessage {
    /// Counts a message towards the limits. Returns `None` if a limit is exceeded.
    pub(crate) fn admit(message: Message, waiting: &Arc<Waiting>) -> Option<PeerMessage> {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        let before = waiting.messages.fetch_add(1, Ordering::Relaxed);
        let bytes_before = waiting.bytes.fetch_add(bytes, Ordering::Relaxed);
        let admitted = PeerMessage { message, bytes, waiting: waiting.clone() };
        let full = before >= MESSAGES_MAX || bytes_before + bytes > BYTES_MAX;
        (before == 0 || !full).then_some(admitted)
    }

    /// Returns the message and releases its share of the limits.
    pub(crate) fn take(mut self) -> Message {
        std::mem::take(&mut self.message)
    }
}

impl Drop for PeerMessage {
    fn drop(&mut self) {
        self.waiting.messages.fetch_sub(1, Ordering::Relaxed);
        self.waiting.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// An unbounded queue from any thread to the raft task.
#[derive(Debug, Default)]
pub(crate) struct RaftInbox {
    queue: Queue<ToRaft>,
    filled: Notify,
}

impl RaftInbox {
    /// Appends an input. On the raft thread this costs no system call.
    pub(crate) fn push(&self, input: ToRaft) {
        self.queue.push(input);
        self.filled.notify_one();
    }

    /// Appends an input. The raft thread wakes only after the tasks that are ready on this thread have run, so that it finds
    /// their inputs too. With many clients, this saves most of its wake-ups. Panics outside a tokio runtime.
    pub(crate) fn push_with_others(self: &Arc<Self>, input: ToRaft) {
        self.queue.push(input);
        WAKE.with_borrow_mut(|pending| {
            if pending.upgrade().is_none_or(|wake| !Arc::ptr_eq(&wake.0, self)) {
                let wake = Arc::new(Wake(self.clone()));
                *pending = Arc::downgrade(&wake);
                tokio::spawn(async move { drop(wake) });
            }
        });
    }

    pub(crate) fn try_pop(&self) -> Option<ToRaft> {
        self.queue.try_pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Waits for an input or for `expired`. Other tasks of the thread, such as
    /// connections, run at least once in each call.
    pub(crate) async fn wait_until(&self, expired: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        if !self.is_empty() {
            yield_now().await;
        }
        let mut expired = pin!(expired);
        // The notification may belong to an input that was already taken.
        while self.is_empty() {
            tokio::select! {
                biased;
                () = self.filled.notified() => {}
                ended = &mut expired => return ended,
            }
        }
        Ok(())
    }
}

thread_local! {
    /// The last wake-up that this thread has planned. It no longer exists after the raft thread was notified.
    static WAKE: RefCell<Weak<Wake>> = const { RefCell::new(Weak::new()) };
}

/// Notifies the raft thread when it is dropped.
struct Wake(Arc<RaftInbox>);

impl Drop for Wake {
    fn drop(&mut self) {
        self.0.filled.notify_one();
    }
}

impl Inbox<ToRaft> for Arc<RaftInbox> {
    fn push(&self, input: ToRaft) {
        RaftInbox::push(self, input);
    }
}

/// Input of the log writer.
#[derive(Debug)]
pub(crate) enum ToWriter {
    /// Entries and state to append to the WAL.
    Append(Vec<AppendWork>),
    /// Truncate the log. The database is committed.
    Truncate(Box<Truncation>),
    /// Replace a damaged snapshot file by this description of the committed database.
    RenewSnapshot(Box<stanchion_raft::Snapshot>),
    /// Stop the log writer.
    Stop,
}

/// Result of a lease lookup at the leader; `None` if there is no such lease.
///
/// [`RenewError::NotPrimary`] means that the leader has not applied the first entry of its term yet.
/// Committed leases may still be missing there.
pub(crate) type Found = Result<Option<pb::LeaseTimeToLiveResponse>, RenewError>;

/// Input of the applier.
#[derive(Debug)]
pub(crate) enum ToApplier {
    /// Committed entries to apply.
    Work(ApplyWork),
    /// The log has reached a snapshot from the leader, and its database was received. Replace the store with
    /// it, then notify `done`.
    Install { snapshot: Box<stanchion_raft::Snapshot>, done: Arc<Queue<()>> },
    /// The leader or this member's role has changed.
    Leadership(Leadership),
    /// Answer the next [`Question`], if one is left.
    Question,
    /// Look a lease up.
    TimeToLive(i64, bool, oneshot::Sender<Found>),
    /// List all leases.
    Leases(oneshot::Sender<Vec<i64>>),
    /// Look up the digest at an index, or the current one.
    Digest(Option<u64>, oneshot::Sender<Option<Digest>>),
    /// Another thread has applied an entry after which leases can expire.
    ScheduleLeases,
    /// Stop the applier.
    Stop,
}

/// A short request to the applier. It overtakes committed entries, so that slow ones do not let a lease expire.
#[derive(Debug)]
pub(crate) enum Question {
    /// Renew a lease.
    Renew(i64, oneshot::Sender<Result<Renewal, RenewError>>),
    /// Check that a user may renew a lease.
    MayRenew(Identity, i64, oneshot::Sender<Result<(), RpcError>>),
    /// Check that a user may list all leases.
    MayListLeases(Identity, oneshot::Sender<Result<(), RpcError>>),
}

/// Input of the committer.
#[derive(Debug)]
pub(crate) enum ToCommitter {
    /// The log has the snapshot record at this index, so older snapshot files may be removed.
    Purge(u64),
    /// Truncate the log before this index. Commit all applied entries to the database first.
    Truncate(u64),
    /// Return free pages to the file system. The sender gets the result.
    Defragment(oneshot::Sender<Result<(), RpcError>>),
    /// The store has changes to commit.
    Changes,
    /// A compaction was applied.
    Compact,
    /// A commit of another thread has failed, so the store refuses further ones.
    Failed(stanchion_mvcc::Error),
    /// Stop the committer.
    Stop,
}

/// The committer's queue, and the number of changes that wakes it.
#[derive(Debug)]
pub(crate) struct CommitterInbox {
    pub(crate) queue: Channel<ToCommitter>,
    /// Number of uncommitted changes at which the applier must wake the committer. `usize::MAX` after it has
    /// done so.
    pub(crate) wake_at: AtomicUsize,
}

impl CommitterInbox {
    pub(crate) fn new() -> CommitterInbox {
        CommitterInbox { queue: Channel::default(), wake_at: AtomicUsize::new(usize::MAX) }
    }

    pub(crate) fn push(&self, input: ToCommitter) {
        self.queue.push(input);
    }

    /// Wakes the committer if `store` has enough uncommitted changes. Must be called after each change.
    pub(crate) fn notice_changes(&self, store: &Store) {
        if store.pending() >= self.wake_at.load(Ordering::SeqCst)
            && self.wake_at.swap(usize::MAX, Ordering::SeqCst) != usize::MAX
        {
            self.push(ToCommitter::Changes);
        }
    }
}
