//! Bounded queueing of messages from peers to the raft thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use stanchion_peer::{Handler, Refused, SnapshotOutcome, SnapshotSink};
use stanchion_raft::Message;
use stanchion_replica::snapshot::Incoming;
use stanchion_snap::Snapshotter;

use crate::inboxes::{PeerMessage, RaftInbox, ToRaft, Waiting};
use crate::shared::{Fatal, Shared};

/// Receives messages and reports from the peer transport.
#[derive(Debug)]
pub(super) struct Inbox {
    shared: Arc<Shared>,
    to_raft: Arc<RaftInbox>,
    snapshots: Arc<Snapshotter>,
    waiting: Arc<Waiting>,
    /// The member has `--auto-join`. A removal then moves its files, so only the supervisor decides it.
    rejoins: bool,
}

impl Inbox {
    pub(super) fn new(
        shared: Arc<Shared>,
        to_raft: Arc<RaftInbox>,
        snapshots: Arc<Snapshotter>,
        rejoins: bool,
    ) -> Inbox {
        Inbox { shared, to_raft, snapshots, waiting: Arc::default(), rejoins }
    }

    /// Ends a new member that has lost the directory for the leader's snapshot, because only a restart lets it catch up.
    /// A member with data stays: its open database may be the last right one.
    fn end_without_directory(&self, error: &stanchion_snap::Error) {
        let is_lost = matches!(error, stanchion_snap::Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound);
        // A member that votes without its database has applied nothing either, but the others need it.
        let is_new =
            self.shared.applied.load(Ordering::Relaxed) == 0 && !self.shared.supervision.is_stalled();
        if is_lost && is_new {
            let cause = format!(
                "{} has been deleted, or a volume covers it; check the mounts, and start the member again",
                self.snapshots.dir().display()
            );
            self.shared.fail(Fatal::new("the leader's snapshot cannot be stored", cause));
        }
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
        if let Some(admitted) = PeerMessage::admit(message, &self.waiting) {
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
        if self.rejoins {
            return self.shared.is_called_removed.store(true, Ordering::Relaxed);
        }
        // Each peer reports the removal on each stream; only the first report is logged.
        // A peer that this member has removed may have been forced into a cluster of its own.
        if !self.is_removed(peer_id) && !self.shared.removed.send_replace(true) {
            tracing::error!(
                peer = %format_args!("{peer_id:x}"),
                error = "the member has been permanently removed from the cluster",
                "server error"
            );
            tracing::warn!("data-dir used by this member must be removed");
        }
    }

    fn receive_snapshot(&self, message: &Message) -> io::Result<Box<dyn SnapshotSink>> {
        if self.shared.supervision.pauses_appends() {
            // The leader would keep its log in memory until the answer.
            return Err(io::Error::other("the disk of the database hangs"));
        }
        *self.shared.snapshot_began.lock() = Some(Instant::now());
        let Some(snapshot) = message.snapshot.as_ref().filter(|snapshot| snapshot.metadata.index > 0) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the message holds no snapshot"));
        };
        let file = timed(&self.shared, || Incoming::new(&self.snapshots, snapshot))
            .inspect_err(|error| self.end_without_directory(error))
            .map_err(io::Error::other)?;
        Ok(Box::new(Sink { file, shared: self.shared.clone() }))
    }
}

/// Receives a database snapshot from the leader into a file.
struct Sink {
    file: Incoming,
    shared: Arc<Shared>,
}

impl SnapshotSink for Sink {
    fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        timed(&self.shared, || self.file.write(piece)).map_err(io::Error::other)
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        let Sink { file, shared } = *self;
        timed(&shared, || file.finish()).map_err(io::Error::other)
    }
}

/// Shows a write to the supervisor. A member that waits for a snapshot makes no other write that could reveal a hung disk.
fn timed<T>(shared: &Shared, write: impl FnOnce() -> T) -> T {
    shared.timers.snapshot_writes.run(write)
}
