//! Bounded queueing of messages from peers to the raft thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use stanchion_peer::{Handler, Refused, SnapshotOutcome, SnapshotSink};
use stanchion_raft::Message;
use stanchion_snap::Snapshotter;

use super::snapshots;
use crate::runtime::{RaftInbox, Shared, ToRaft};

/// Maximum number of messages that wait for the raft thread.
const MESSAGES_MAX: usize = 16_384;
/// Maximum size of the entries that wait for the raft thread, in bytes. A larger message is accepted if the
/// queue is empty.
const BYTES_MAX: usize = 256 << 20;

/// Number and size of the messages that wait for the raft thread.
#[derive(Debug, Default)]
struct Waiting {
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

/// Receives messages and reports from the peer transport.
#[derive(Debug)]
pub(super) struct Inbox {
    shared: Arc<Shared>,
    to_raft: Arc<RaftInbox>,
    snapshots: Arc<Snapshotter>,
    waiting: Arc<Waiting>,
}

impl Inbox {
    pub(super) fn new(shared: Arc<Shared>, to_raft: Arc<RaftInbox>, snapshots: Arc<Snapshotter>) -> Inbox {
        Inbox { shared, to_raft, snapshots, waiting: Arc::default() }
    }

    /// Counts a message towards the limits. Returns `None` if a limit is exceeded.
    fn admit(&self, message: Message) -> Option<PeerMessage> {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        let before = self.waiting.messages.fetch_add(1, Ordering::Relaxed);
        let bytes_before = self.waiting.bytes.fetch_add(bytes, Ordering::Relaxed);
        let admitted = PeerMessage { message, bytes, waiting: self.waiting.clone() };
        let full = before >= MESSAGES_MAX || bytes_before + bytes > BYTES_MAX;
        (before == 0 || !full).then_some(admitted)
    }
}

impl Handler for Inbox {
    fn process(&self, message: Message) -> Result<(), Refused> {
        if self.is_removed(message.from) {
            return Err(Refused::RemovedSender);
        }
        if message.to != self.shared.identity.member_id {
            return Err(Refused::WrongTarget);
        }
        // Messages beyond the limits are dropped. Raft tolerates message loss.
        if let Some(admitted) = self.admit(message) {
            self.to_raft.push(ToRaft::Message(admitted));
        }
        Ok(())
    }

    fn is_removed(&self, member_id: u64) -> bool {
        self.shared.view.read().cluster.is_removed(member_id)
    }

    fn report_unreachable(&self, member_id: u64) {
        self.to_raft.push(ToRaft::Unreachable(member_id));
    }

    fn leader_ended(&self, leader: u64, term: u64, began: Instant) -> bool {
        // If the connections to other members were lost too, the cause may be a restarted proxy or the network.
        if self.shared.has_reached_quorum_since(began) {
            self.to_raft.push(ToRaft::LeaderEnded { leader, term });
        }
        [0, leader].contains(&self.shared.leader())
    }

    fn report_snapshot(&self, member_id: u64, outcome: SnapshotOutcome) {
        self.to_raft
            .push(ToRaft::SnapshotSent { member_id, delivered: outcome == SnapshotOutcome::Finished });
    }

    fn removed_by(&self, peer_id: u64) {
        // Each peer reports the removal on each stream; only the first report is logged.
        if !self.shared.removed.send_replace(true) {
            tracing::error!(
                peer = %format_args!("{peer_id:x}"),
                error = "the member has been permanently removed from the cluster",
                "server error"
            );
            tracing::warn!("data-dir used by this member must be removed");
        }
    }

    fn receive_snapshot(&self, message: &Message) -> io::Result<Box<dyn SnapshotSink>> {
        *self.shared.snapshot_began.lock() = Some(Instant::now());
        snapshots::receive(&self.snapshots, message)
    }
}
