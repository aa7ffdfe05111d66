//! Requests that wait for raft: proposals and linearizable reads.
//!
//! Proposals wait until raft accepts them. A leader may be elected before their clients time out.
//!
//! Reads are confirmed in rounds: one confirmation of leadership serves all reads that wait when it begins.
//! A round asks raft for a read index. A read that arrives later waits for the next round, because only a
//! confirmation that began after the read is valid for it. A round may make several attempts with different
//! ids. A response to any of them ends the round; responses to earlier rounds are ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use stanchion_raft::{ConfChange, Entry, EntryType, Error, MemStorage, Message, RawNode, Role};

use super::{Consensus, ConsensusError, Leadership};

/// Proposals that raft has not accepted yet.
#[derive(Debug)]
pub(super) struct Proposals {
    /// Maximum time that a request waits.
    timeout: Duration,
    /// Time of the last tick.
    now: Duration,
    /// Requests with their arrival time.
    requests: Vec<(Duration, Bytes)>,
    /// Requests with the term of the leadership that has decided them.
    decisions: Vec<(u64, Bytes)>,
    changes: Vec<ConfChange>,
}

impl Proposals {
    pub(super) fn new(timeout: Duration) -> Proposals {
        Proposals {
            timeout,
            now: Duration::ZERO,
            requests: Vec::new(),
            decisions: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Drops the requests that have timed out.
    pub(super) fn handle_tick(&mut self, now: Duration) {
        self.now = now;
        let timeout = self.timeout;
        self.requests.retain(|(came, _)| now.saturating_sub(*came) < timeout);
    }

    /// Keeps forwarded requests for the next leader. A refusal would cost their clients a timeout. Returns `false`
    /// for other proposals.
    pub(super) fn keep(&mut self, message: &Message) -> bool {
        let only_requests = message.entries.iter().all(|entry| entry.entry_type == EntryType::Normal);
        if only_requests {
            self.requests.extend(message.entries.iter().map(|entry| (self.now, entry.data.clone())));
        }
        only_requests
    }

    /// Proposes everything that waits. Raft accepts either all requests or none. Requests that it cannot accept now are
    /// kept.
    pub(super) fn offer_to(&mut self, node: &mut RawNode<MemStorage>) -> Result<(), Error> {
        self.decisions.retain(|(term, _)| node.is_leader() && node.term() == *term);
        if !self.decisions.is_empty() {
            let entries = self.decisions.iter().map(|(_, request)| Entry::normal(request.clone())).collect();
            match node.propose_batch(entries) {
                Ok(()) => self.decisions.clear(),
                Err(Error::ProposalDropped(_)) => {}
                Err(error) => return Err(error),
            }
        }
        if !self.requests.is_empty() {
            let entries = self.requests.iter().map(|(_, request)| Entry::normal(request.clone())).collect();
            match node.propose_batch(entries) {
                #[cfg(feature = "mutants")]
                Ok(()) if crate::mutant::active(crate::mutant::Mutant::ProposalRepeated) => {}
                Ok(()) => self.requests.clear(),
                Err(Error::ProposalDropped(_)) => {}
                Err(error) => return Err(error),
            }
        }
        while let Some(change) = self.changes.first() {
            match node.propose_conf_change(change) {
                Ok(()) => _ = self.changes.remove(0),
                Err(Error::ProposalDropped(_)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Linearizable reads that may not run yet.
#[derive(Debug)]
pub(super) struct Reads<R> {
    /// Prefix of attempt ids, which makes them unique in the cluster.
    member_id: u64,
    /// Separates attempts of this start from those of an earlier one.
    start_id: u64,
    /// Ticks after which an unanswered attempt is repeated.
    retry_ticks: u32,
    attempts_made: u64,
    /// Reads for the next round.
    waiting: Vec<R>,
    running: Option<Round<R>>,
    /// Confirmed reads by the index that must be applied first.
    confirmed: BTreeMap<u64, Vec<R>>,
    /// Attempts made because a response was late.
    late: u64,
}

#[derive(Debug)]
struct Round<R> {
    reads: Vec<R>,
    attempts: Vec<Bytes>,
    ticks: u32,
}

impl<R> Reads<R> {
    pub(super) fn new(member_id: u64, start_id: u64, retry_ticks: u32) -> Reads<R> {
        Reads {
            member_id,
            start_id,
            retry_ticks,
            attempts_made: 0,
            waiting: Vec::new(),
            running: None,
            confirmed: BTreeMap::new(),
            late: 0,
        }
    }

    /// Begins the next round if reads wait and no round is running. Returns the id of its first attempt.
    fn begin(&mut self) -> Option<Bytes> {
        if self.waiting.is_empty() || self.running.is_some() {
            return None;
        }
        let reads = std::mem::take(&mut self.waiting);
        self.running = Some(Round { reads, attempts: Vec::new(), ticks: 0 });
        self.retry()
    }

    /// Advances the time by one tick. Returns the id of another attempt every `retry_ticks`.
    pub(super) fn tick(&mut self) -> Option<Bytes> {
        let running = self.running.as_mut()?;
        running.ticks += 1;
        if !running.ticks.is_multiple_of(self.retry_ticks.max(1)) {
            return None;
        }
        self.late += 1;
        self.retry()
    }

    /// Starts another attempt of the running round, for example after the last one may have been lost. Returns its id.
    pub(super) fn retry(&mut self) -> Option<Bytes> {
        let running = self.running.as_mut()?;
        self.attempts_made += 1;
        let parts = [self.member_id, self.start_id, self.attempts_made];
        let id: Bytes = parts.iter().flat_map(|part| part.to_be_bytes()).collect::<Vec<u8>>().into();
        running.attempts.push(id.clone());
        Some(id)
    }

    /// Processes raft's response to an attempt. The reads of its round wait until `index` is applied.
    pub(super) fn answer(&mut self, attempt: &Bytes, index: u64) {
        if let Some(round) = self.running.take_if(|running| running.attempts.contains(attempt)) {
            self.confirmed.entry(index).or_default().extend(round.reads);
        }
    }

    /// Ends the running round after a change of leader. Returns its reads, which fail and may try again.
    pub(super) fn abort(&mut self) -> Vec<R> {
        self.running.take().map_or_else(Vec::new, |round| round.reads)
    }

    /// Returns the confirmed reads that need no entry after `applied`.
    pub(super) fn take_confirmed(&mut self, applied: u64) -> Vec<R> {
        let mut confirmed = Vec::new();
        while let Some(first) = self.confirmed.first_entry() {
            let is_applied = *first.key() <= applied;
            #[cfg(feature = "mutants")]
            let is_applied = is_applied || crate::mutant::active(crate::mutant::Mutant::ReadBeforeApplied);
            if !is_applied {
                break;
            }
            confirmed.extend(first.remove());
        }
        confirmed
    }
}

impl<R> Consensus<R> {
    /// Queues a request. `now` is the time on the clock of [`handle_tick`](Self::handle_tick).
    pub fn propose(&mut self, now: Duration, request: Bytes) {
        self.proposals.requests.push((now, request));
    }

    /// Queues a request that this member has decided as the leader of `term`. The request enters the log in this term or
    /// never: a successor may have renewed a lease that has expired by this member's clock.
    pub fn propose_as_leader(&mut self, term: u64, request: Bytes) {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::DecisionForwarded) {
            return self.propose(self.proposals.now, request);
        }
        self.proposals.decisions.push((term, request));
    }

    /// Queues a membership change.
    pub fn propose_change(&mut self, change: ConfChange) {
        self.proposals.changes.push(change);
    }

    /// Queues a linearizable read.
    pub fn read(&mut self, read: R) {
        self.reads.waiting.push(read);
    }

    /// Drops the unconfirmed reads for which `waits` is false.
    pub fn retain_reads(&mut self, waits: impl Fn(&R) -> bool) {
        self.reads.waiting.retain(&waits);
        if let Some(running) = &mut self.reads.running {
            running.reads.retain(&waits);
        }
    }

    /// Number of read requests that were repeated because the response was late.
    #[must_use]
    pub fn late_reads(&self) -> u64 {
        self.reads.late
    }

    /// Whether linearizable reads need neither a round nor a wait. This holds while the member leads, has
    /// applied an entry of its term, and is the only member: every acknowledged write was then applied here
    /// first. A learner could apply entries earlier. So could a removed member, up to its removal.
    ///
    /// The answer is valid until the next [`take_outputs`](Self::take_outputs). The caller must withdraw it
    /// before sending those outputs, because they may let another member lead.
    #[must_use]
    pub fn reads_are_free(&self) -> bool {
        let Leadership { role, term, .. } = self.leadership;
        let is_alone = self.is_alone();
        #[cfg(feature = "mutants")]
        let is_alone = is_alone
            || crate::mutant::active(crate::mutant::Mutant::ReadsAlwaysFree)
            || crate::mutant::active(crate::mutant::Mutant::ReadsFreeWithLearner)
                && self.node.is_only_voter();
        let is_current = |(index, applied)| applied == term && index >= self.known_to_others;
        role == Role::Leader && self.last_applied.is_some_and(is_current) && is_alone
    }

    pub(super) fn begin_reads(&mut self) -> Result<(), ConsensusError> {
        self.reads.begin().map_or(Ok(()), |attempt| self.request_read_index(attempt))
    }

    /// Requests the read index for a round. If raft has too many requests, the next retry asks again.
    pub(super) fn request_read_index(&mut self, attempt: Bytes) -> Result<(), ConsensusError> {
        match self.node.read_index(attempt) {
            Err(Error::TooManyReads { .. }) => Ok(()),
            requested => Ok(requested?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads() -> Reads<char> {
        Reads::new(1, 2, 2)
    }

    #[test]
    fn a_read_during_a_round_waits_for_the_next() {
        let mut reads = reads();
        assert_eq!(reads.begin(), None);
        reads.waiting.extend(['a', 'b']);
        let attempt = reads.begin().unwrap();
        reads.waiting.push('c');
        assert_eq!(reads.begin(), None, "one round at a time");
        reads.answer(&attempt, 9);
        assert_eq!(reads.take_confirmed(8), []);
        assert_eq!(reads.take_confirmed(9), ['a', 'b']);
        let attempt = reads.begin().unwrap();
        reads.answer(&attempt, 9);
        assert_eq!(reads.take_confirmed(9), ['c']);
        assert_eq!(reads.begin(), None);
    }

    #[test]
    fn a_response_to_any_attempt_ends_the_round_and_older_ones_have_no_effect() {
        let mut reads = reads();
        reads.waiting.push('a');
        let lost = reads.begin().unwrap();
        assert_eq!(reads.tick(), None);
        let retried = reads.tick().unwrap();
        assert_ne!(lost, retried);
        reads.answer(&lost, 5);
        reads.answer(&retried, 4);
        assert_eq!(reads.take_confirmed(4), []);
        assert_eq!(reads.take_confirmed(5), ['a']);
        reads.waiting.push('b');
        reads.begin().unwrap();
        reads.answer(&retried, 6);
        assert_eq!(reads.take_confirmed(6), []);
        assert_eq!(reads.abort(), ['b']);
        assert_eq!(reads.retry(), None);
    }
}
