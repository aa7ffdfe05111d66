//! Work that [`Consensus`] gives to the log writer and the applier, and their reports. This module decides which log
//! writes can wait.

use stanchion_raft::{ConfChange, Entry, HardState, Message, MessageType, Role, Snapshot};

use super::{Confirmation, Consensus, ConsensusError};
use crate::is_mutant;

/// A write to the log. Return it to [`Consensus::handle_written`](super::Consensus::handle_written) when it is
/// durable.
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct AppendWork {
    pub(super) message: Message,
}

impl AppendWork {
    /// Entries to append. An entry with an existing index replaces that entry and all later ones.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.message.entries
    }

    /// Term, vote and commit index to record; `None` if they have not changed.
    #[must_use]
    pub fn hard_state(&self) -> Option<HardState> {
        let Message { term, vote, commit, .. } = self.message;
        (term != 0 || vote != 0 || commit != 0).then_some(HardState { term, vote, commit })
    }

    /// A leader's snapshot to record before the entries.
    #[must_use]
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.message.snapshot.as_deref()
    }

    /// Whether a response depends on this write. Otherwise it need not be synced.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        !self.message.responses.is_empty()
    }
}

/// Committed entries to apply in order. Return them in a [`Report`].
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct ApplyWork {
    pub(super) message: Message,
}

impl ApplyWork {
    /// Entries in log order.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.message.entries
    }
}

/// Report of an applied batch for [`Consensus::handle_applied`](super::Consensus::handle_applied).
#[derive(Debug)]
#[must_use = "raft waits for it"]
pub struct Report {
    /// The batch.
    pub work: ApplyWork,
    /// Membership changes with their index, in log order. A refused change has node 0.
    pub changes: Vec<(u64, ConfChange)>,
    /// Term of the last new leader whose first entry is in the batch. That leader measures the time of leases
    /// from then on.
    pub opened_term: Option<u64>,
}

impl Report {
    /// Whether raft must take the report before waiting clients get their responses. Otherwise, a client's
    /// next membership change could be refused because the previous one is still pending.
    #[must_use]
    pub fn precedes_responses(&self) -> bool {
        !self.changes.is_empty()
    }
}

/// Truncation of the log after a commit of the database. The order is: commit the database, write the snapshot
/// record, remove the entries on disk, remove them in memory. The database is thus never older than the
/// record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncation {
    /// First entry to keep.
    pub keep_from: u64,
    /// Description of the committed database, which gives the position of the snapshot record.
    pub snapshot: Snapshot,
    /// Whether [`save_file`](Self::save_file) has succeeded. Otherwise the log writer saves the snapshot file.
    pub has_file: bool,
}

/// Current leader, and the role of this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Id of the leader; 0 if unknown.
    pub leader: u64,
    /// Role of this member.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The state of the log of this member.
    pub log: super::LogState,
}

/// Results of the inputs since the last call. Process them in the order of the fields.
#[derive(Debug)]
pub struct Outputs<R> {
    /// Whether linearizable reads may run at once from now on. Publish this before any message leaves,
    /// because a message may let another member lead.
    pub reads_are_free: bool,
    /// The new confirmation, if it has changed. Publish this, too, before any message leaves.
    pub confirmation: Option<Confirmation>,
    /// The new leadership, if it has changed.
    pub leadership: Option<Leadership>,
    /// Messages to other members.
    pub messages: Vec<Message>,
    /// Requests to send a snapshot to members that need entries before the start of the log. The snapshot in
    /// the message only names a position. Send the current state with
    /// [`snapshot::of_image`](crate::snapshot::of_image), and report the result to
    /// [`Consensus::handle_snapshot_sent`](super::Consensus::handle_snapshot_sent).
    pub snapshots: Vec<Message>,
    /// Writes for the log writer. They must reach it in this order.
    pub writes: Vec<AppendWork>,
    /// Committed entries for the state machine. They must reach it in this order.
    pub apply: Vec<ApplyWork>,
    /// Reads that may run now.
    pub confirmed: Vec<R>,
    /// Reads that a change of leader has interrupted. They fail.
    pub interrupted: Vec<R>,
    /// Request to truncate the log: the first entry to keep. See [`Truncation`].
    pub truncate_before: Option<u64>,
}

// The derived implementation would require a default read.
impl<R> Default for Outputs<R> {
    fn default() -> Self {
        Outputs {
            reads_are_free: false,
            confirmation: None,
            leadership: None,
            messages: Vec::new(),
            snapshots: Vec::new(),
            writes: Vec::new(),
            apply: Vec::new(),
            confirmed: Vec::new(),
            interrupted: Vec::new(),
            truncate_before: None,
        }
    }
}

/// The furthest acknowledgement of entries that earlier log writes contain.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    leader: u64,
    term: u64,
    index: u64,
}

impl Acknowledged {
    fn record(&mut self, write: &AppendWork) {
        for response in write.message.responses.iter().filter(|response| is_acknowledgement(response)) {
            if !self.includes(response) {
                *self = Acknowledged { leader: response.to, term: response.term, index: response.index };
            }
        }
    }

    fn includes(&self, acknowledgement: &Message) -> bool {
        (acknowledgement.to, acknowledgement.term) == (self.leader, self.term)
            && acknowledgement.index <= self.index
    }

    /// Whether a write has neither entries nor a snapshot, and its responses only repeat those of earlier writes.
    fn covers(&self, write: &AppendWork) -> bool {
        let is_repeated = |response: &Message| {
            response.msg_type == MessageType::StorageAppendResp
                || is_acknowledgement(response) && self.includes(response)
        };
        write.entries().is_empty()
            && write.snapshot().is_none()
            && write.message.responses.iter().all(is_repeated)
    }
}

/// Whether a message tells the leader that a follower has stored entries.
#[must_use]
pub fn is_acknowledgement(message: &Message) -> bool {
    message.msg_type == MessageType::AppResp && !message.reject
}

impl<R> Consensus<R> {
    /// Takes durable log writes back, in the order of the outputs. Releases the responses that depend on them.
    pub fn handle_written(&mut self, writes: Vec<AppendWork>) -> Result<(), ConsensusError> {
        self.stall.take_back(writes.len(), writes.iter().any(|write| !write.entries().is_empty()));
        for write in writes {
            let hard_state = write.hard_state();
            let Message { entries, snapshot, responses, .. } = write.message;
            let log = self.node.storage_mut();
            if let Some(snapshot) = snapshot {
                self.snapshot_index = snapshot.metadata.index;
                // Reads may wait for an entry that the snapshot covers.
                self.applied = self.applied.max(self.snapshot_index);
                log.apply_snapshot(*snapshot)?;
            }
            log.append(&entries)?;
            if let Some(hard_state) = hard_state {
                log.set_hard_state(hard_state);
            }
            self.deliver(responses)?;
        }
        Ok(())
    }

    /// Returns the log writes that the log writer needs now: all of them if an acknowledgement depends on
    /// one, or none.
    ///
    /// Each put is followed by a new commit index. Writing it at once would delay the next response, and it
    /// needs no sync of its own. It is written with the next entry or after the next tick. A follower's response
    /// to it only repeats an acknowledgement, and waits as well.
    pub(super) fn defer_writes(&mut self, new: Vec<AppendWork>) -> Vec<AppendWork> {
        let is_awaited = new.iter().any(|write| write.is_awaited() && !self.acknowledged.covers(write));
        new.iter().for_each(|write| self.acknowledged.record(write));
        self.deferred.extend(new);
        let are_due = std::mem::take(&mut self.writes_are_due) && !is_mutant!(DeferredWriteForgotten);
        if are_due || is_awaited { std::mem::take(&mut self.deferred) } else { Vec::new() }
    }

    /// Returns the deferred log writes of a member that stops.
    pub fn take_deferred(&mut self) -> Vec<AppendWork> {
        std::mem::take(&mut self.deferred)
    }
}
