//! Replication: the leader sends entries, snapshots and heartbeats, and processes the responses (paper, 5.3; thesis,
//! 10.2.1).

use super::{Raft, pace};
use crate::error::Error;
use crate::log::EntryId;
use crate::mutant::{self, Mutant};
use crate::proto::{Entry, Message, MessageType as T, NONE};
use crate::storage::{Storage, StorageError};
use crate::trace::TraceEvent;
use crate::tracker::{ProgressState, Queued};

/// Encoded bytes of entries above which a probe is not repeated with them. A smaller probe is cheap, and repeating it
/// saves a round trip.
const LARGE_PROBE_BYTES: u64 = 16 << 10;

impl<S: Storage> Raft<S> {
    /// Sends new entries to all peers. Peers without new entries receive an empty append with the commit index.
    pub(super) fn broadcast_append(&mut self) {
        self.append_to_all(true);
    }

    /// Sends new entries to all peers, as [`send_append`](Self::send_append) does.
    ///
    /// The call that has led here has taken effect, so a failed read for one peer fails neither it nor the other peers.
    /// The next heartbeat response of that peer repeats the read, and returns its error.
    pub(super) fn append_to_all(&mut self, even_empty: bool) {
        for at in 0..self.tracker.progress.len() {
            if self.tracker.progress.id_at(at) != Some(self.id) {
                let _ = self.send_append_at(at, even_empty);
            }
        }
    }

    /// Sends the next entries to `to`, or a snapshot if they are compacted. Returns false if nothing was sent, because
    /// the peer is paused or because there are no new entries and `even_empty` is false.
    pub(super) fn send_append(&mut self, to: u64, even_empty: bool) -> Result<bool, Error> {
        let Some(at) = self.tracker.progress.find(to) else { return Ok(false) };
        self.send_append_at(at, even_empty)
    }

    /// Sends the next entries to the peer at position `at`, as [`send_append`](Self::send_append) does. An error
    /// pauses the peer, so that further proposals do not repeat the read.
    pub(super) fn send_append_at(&mut self, at: usize, even_empty: bool) -> Result<bool, Error> {
        self.try_append_at(at, even_empty).inspect_err(|_| {
            if let Some(pr) = self.tracker.progress.get_at_mut(at) {
                pr.paused = true;
            }
        })
    }

    fn try_append_at(&mut self, at: usize, even_empty: bool) -> Result<bool, Error> {
        let Some((to, pr)) = self.tracker.progress.get_at(at) else { return Ok(false) };
        // There are no new entries, or the peer is paused. This is how the loop that fills the window usually ends.
        if pr.is_paused() || (!even_empty && pr.next > self.log.last_index()) {
            return Ok(false);
        }
        let budget = self.budget(to, pr);
        if budget == 0 && pr.next <= self.log.last_index() {
            return Ok(false);
        }
        let is_full = pr.state == ProgressState::Replicate && pr.inflights.is_full();
        let (next, window_open) = (pr.next, !is_full && !pr.has_large_probe);
        if let Some(sent) = self.extend_queued(at, even_empty) {
            return Ok(sent);
        }
        let Some(log_term) = self.unless_compacted(self.log.term(next - 1))? else {
            return self.send_snapshot(to);
        };
        let (mut entries, mut encoded) = (Vec::new(), 0);
        if window_open {
            let max_bytes = self.settings.max_bytes_per_msg.min(budget);
            let found = self.log.entries_from(next, max_bytes, &mut entries);
            let Some(bytes) = self.unless_compacted(found)? else { return self.send_snapshot(to) };
            encoded = bytes;
            entries.truncate(pace::affordable(&entries, budget));
        }
        if entries.is_empty() && !even_empty {
            return Ok(false);
        }
        let (count, bytes) = (entries.len() as u64, entries.iter().map(Entry::payload_len).sum());
        let cost = pace::cost(&entries);
        let queued = Queued { filling: self.filling, at: self.msgs.len(), bytes: encoded };
        let commit = self.log.committed;
        let m = super::blank(&mut self.msgs);
        (m.msg_type, m.to, m.from, m.term) = (T::App, to, self.id, self.term);
        (m.index, m.log_term, m.commit) = (next - 1, log_term, commit);
        m.entries = entries;
        if let Some(pr) = self.tracker.progress.get_at_mut(at) {
            pr.sent_entries(count, bytes);
            pr.has_large_probe |= pr.state == ProgressState::Probe && encoded > LARGE_PROBE_BYTES;
            pr.sent_commit = commit;
            pr.queued = Some(queued);
            pr.pace = pr.pace.map(|left| left.saturating_sub_unsigned(cost));
        }
        Ok(true)
    }

    /// Adds new entries and the commit index to the last append to this peer, if that was not sent yet. This saves a
    /// message and its response for every proposal and every commit. Returns whether entries were added, or `None` if
    /// a new message is needed.
    fn extend_queued(&mut self, at: usize, even_empty: bool) -> Option<bool> {
        let (last, committed) = (self.log.last_index(), self.log.committed);
        let pr = self.tracker.progress.get_at_mut(at)?;
        let queued =
            pr.queued.filter(|q| q.filling == self.filling && pr.state == ProgressState::Replicate)?;
        if pr.pace.is_some() {
            return None;
        }
        let m = self.msgs.get_mut(queued.at)?;
        let held = m.entries.len();
        if m.index + held as u64 != pr.next - 1 {
            return None;
        }
        if pr.next <= last {
            let room = self.settings.max_bytes_per_msg.saturating_sub(queued.bytes);
            let bytes = self.log.extend_from(pr.next, room, &mut m.entries);
            if bytes == 0 {
                return None;
            }
            let payload = m.entries[held..].iter().map(Entry::payload_len).sum();
            pr.extended((m.entries.len() - held) as u64, payload, held == 0);
            pr.queued = Some(Queued { bytes: queued.bytes + bytes, ..queued });
        } else if !even_empty {
            return Some(false);
        }
        m.commit = committed;
        pr.sent_commit = committed;
        Some(m.entries.len() > held)
    }

    fn unless_compacted<T>(&self, answer: Result<T, StorageError>) -> Result<Option<T>, Error> {
        match answer {
            Ok(v) => Ok(Some(v)),
            Err(StorageError::Compacted { .. }) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    fn send_snapshot(&mut self, to: u64) -> Result<bool, Error> {
        let active = self.tracker.progress.get(to).is_some_and(|pr| pr.recent_active);
        if !active {
            return Ok(false);
        }
        let snapshot = match self.log.snapshot() {
            Err(Error::Storage(StorageError::SnapshotTemporarilyUnavailable)) => return Ok(false),
            other => other?,
        };
        if snapshot.is_empty() {
            return Err(Error::EmptySnapshot { to });
        }
        let index = snapshot.metadata.index;
        if let Some(pr) = self.tracker.progress.get_mut(to) {
            pr.become_snapshot(index);
        }
        self.trace_progress(to);
        self.send(Message { snapshot: Some(Box::new(snapshot)), ..Message::new(T::Snap, to) });
        Ok(true)
    }

    pub(super) fn broadcast_heartbeat(&mut self) {
        self.read_round = Some(self.msgs.len());
        let context = self.reads.context();
        let committed = self.log.committed;
        for at in 0..self.tracker.progress.len() {
            let Some(id) = self.tracker.progress.id_at(at).filter(|id| *id != self.id) else { continue };
            let Some(pr) = self.tracker.progress.get_mut(id) else { continue };
            // The peer adopts this commit index without a check, so it must not exceed the peer's match index.
            let mut commit = committed.min(pr.match_index);
            if mutant::active(Mutant::HeartbeatCommitUnclamped) {
                commit = committed;
            }
            pr.sent_commit = commit;
            self.send(Message { commit, context: context.clone(), ..Message::new(T::Heartbeat, id) });
        }
    }

    pub(super) fn take_append_answer(&mut self, m: &Message) -> Result<(), Error> {
        let last = self.log.last_index();
        let at = self.tracker.progress.find(m.from);
        let Some((at, pr)) = at.and_then(|at| Some((at, self.tracker.progress.get_at_mut(at)?))) else {
            self.ignore(m.msg_type, m.from, "not in the configuration");
            return Ok(());
        };
        if !m.reject && m.index > last {
            return Err(Error::AckBeyondLog { from: m.from, index: m.index, last });
        }
        pr.recent_active = true;
        if m.reject { self.take_rejection(m) } else { self.take_acknowledgement(m, at) }
    }

    fn take_rejection(&mut self, m: &Message) -> Result<(), Error> {
        let mut hint = m.reject_hint;
        if m.log_term > 0 {
            // All entries of this log above that index have a higher term than any entry of the peer, so skip them at
            // once.
            hint = self.log.find_conflict_by_term(EntryId { index: hint, term: m.log_term })?.index;
        }
        let Some(pr) = self.tracker.progress.get_mut(m.from) else { return Ok(()) };
        if !pr.maybe_decrease(m.index, hint) {
            self.ignore(m.msg_type, m.from, "a rejection that is out of date");
            return Ok(());
        }
        if pr.state == ProgressState::Replicate {
            pr.become_probe();
            self.trace_progress(m.from);
        }
        self.send_append(m.from, true).map(drop)
    }

    /// Processes an acknowledgement from the peer at position `at`.
    fn take_acknowledgement(&mut self, m: &Message, at: usize) -> Result<(), Error> {
        let last = self.log.last_index();
        let Some(pr) = self.tracker.progress.get_at_mut(at) else { return Ok(()) };
        let rose = pr.maybe_update(m.index);
        if !rose && (pr.match_index != m.index || pr.state != ProgressState::Probe) {
            return Ok(());
        }
        let before = pr.state;
        match before {
            ProgressState::Probe => pr.become_replicate(),
            // Any snapshot that reaches the start of this log is sufficient, even if it is not the one that was sent.
            ProgressState::Snapshot if pr.match_index + 1 >= self.log.first_index()? => {
                pr.become_probe();
                pr.become_replicate();
            }
            ProgressState::Snapshot => {}
            ProgressState::Replicate => pr.inflights.free_to(m.index),
        }
        let (state, caught_up) = (pr.state, pr.match_index == last);
        let behind_commit = pr.can_bump_commit(self.log.committed);
        if state != before {
            self.trace_progress(m.from);
        }
        // An acknowledgement below the commit index cannot commit further entries.
        if m.index > self.log.committed && self.maybe_commit()? {
            self.broadcast_append();
        } else if m.from != self.id && behind_commit {
            self.send_append_at(at, true)?;
        }
        if m.from != self.id {
            while self.send_append_at(at, false)? {}
            if caught_up && m.from == self.transferee {
                self.send_timeout_now(m.from);
            }
        }
        Ok(())
    }

    pub(super) fn take_heartbeat_answer(&mut self, m: &Message) -> Result<(), Error> {
        let last = self.log.last_index();
        let Some(pr) = self.tracker.progress.get_mut(m.from) else { return Ok(()) };
        pr.recent_active = true;
        // The append reveals lost messages. Reads cause many heartbeats, and one append per interval is sufficient.
        let is_repeated = pr.is_checked && !m.context.is_empty() && pr.state == ProgressState::Replicate;
        let mut sent = Ok(false);
        if !is_repeated {
            pr.resume();
            if pr.match_index < last || pr.state == ProgressState::Probe {
                pr.is_checked = true;
                sent = self.send_append(m.from, true);
            }
        }
        self.take_read_ack(m);
        sent.map(drop)
    }

    /// Raises the commit index to the highest index stored on a quorum. Returns whether it rose.
    pub(super) fn maybe_commit(&mut self) -> Result<bool, Error> {
        // An uninitialised configuration has no voters and returns the highest possible index.
        let index = self.tracker.committed_index().min(self.log.last_index());
        // Only entries of the current term are committed by counting replicas. Earlier entries are committed with them
        // (paper, 5.4.2).
        let own_term = index >= self.leader_first_index || mutant::active(Mutant::CommitOldTerm);
        if index <= self.log.committed || !own_term {
            return Ok(false);
        }
        self.log.commit_to(index)?;
        self.trace(|| TraceEvent::Committed { index });
        self.release_parked_reads();
        Ok(true)
    }

    /// Records that `id` is unreachable. Entries sent to it may be lost, so the leader probes again.
    pub(crate) fn report_unreachable(&mut self, id: u64) {
        let Some(pr) = self.tracker.progress.get_mut(id) else { return };
        if pr.state == ProgressState::Replicate {
            pr.become_probe();
            self.trace_progress(id);
        }
    }

    /// Records whether the snapshot to `id` was delivered.
    pub(crate) fn report_snapshot(&mut self, id: u64, delivered: bool) {
        let Some(pr) = self.tracker.progress.get_mut(id) else { return };
        if pr.state != ProgressState::Snapshot {
            return;
        }
        if !delivered {
            pr.abandon_snapshot();
        }
        pr.become_probe();
        // If the snapshot was delivered, its response follows soon; if not, a retry is not urgent. In both cases wait
        // for the next heartbeat response.
        pr.paused = true;
        self.trace_progress(id);
    }

    pub(super) fn trace_progress(&mut self, id: u64) {
        let Some(pr) = self.tracker.progress.get(id) else { return };
        let (state, next) = (pr.state, pr.next);
        self.trace(|| TraceEvent::Progress { id, state, next });
    }

    pub(super) fn send_timeout_now(&mut self, to: u64) {
        debug_assert_ne!(to, NONE);
        self.send(Message::new(T::TimeoutNow, to));
    }
}
