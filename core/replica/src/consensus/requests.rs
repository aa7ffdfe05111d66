//! Requests that wait for raft: proposals and linearizable reads.
//!
//! Proposals wait until raft accepts them. A leader may be elected before their clients time out.
//!
//! Reads are confirmed in rounds: one confirmation of leadership serves all reads that wait when it begins.
//! A round asks raft for a read index. A read that arrives later waits for the next round, because only a
//! confirmation that began after the read is valid for it. A round may make several attempts with different
//! ids. A response to any of them ends that round and the earlier ones; responses to ended rounds are ignored.
//!
//! On a slow network, rounds overlap, so that a read does not wait for the round before its own. The clock only decides
//! when a round begins. It has no part in a confirmation.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use stanchion_api::raft_request::RaftRequest;
use stanchion_raft::{ConfChange, Entry, EntryType, Error, MemStorage, Message, RawNode, Role};

use super::{Consensus, ConsensusError, Leadership};
use crate::is_mutant;

/// Shortest round trip at which rounds overlap. Below it, larger rounds save more time than earlier ones.
const OVERLAP_FROM: Duration = Duration::from_millis(1);
/// Maximum number of rounds that begin within a round trip.
const ROUNDS_PER_TRIP: u32 = 8;
/// Maximum number of running rounds. It limits the requests while no peer responds.
const RUNNING_MAX: usize = 2 * ROUNDS_PER_TRIP as usize;
/// Bytes of requests in one message to the leader. On a narrow link, it replicates the first ones while it receives the next.
const FORWARDED_BYTES: usize = 256 << 10;
/// Length of a period of [`RoundTrip`].
const PERIOD: Duration = Duration::from_secs(1);

/// Proposals that raft has not accepted yet.
#[derive(Debug, Default)]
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
        Proposals { timeout, ..Proposals::default() }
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

    /// Number of requests for the next message to the leader.
    fn next_to_forward(&self) -> usize {
        let mut bytes = 0;
        let fitting = self.requests.iter().take_while(|(_, request)| {
            bytes += request.len();
            bytes <= FORWARDED_BYTES
        });
        fitting.count().max(1)
    }

    /// Proposes everything that waits. Requests that raft cannot accept now are kept.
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
        while !self.requests.is_empty() {
            let count = if node.is_leader() { self.requests.len() } else { self.next_to_forward() };
            let entries =
                self.requests[..count].iter().map(|(_, request)| Entry::normal(request.clone())).collect();
            match node.propose_batch(entries) {
                Ok(()) if is_mutant!(ProposalRepeated) => break,
                Ok(()) => _ = self.requests.drain(..count),
                Err(Error::ProposalDropped(_)) => break,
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
    /// Rounds without a response, the oldest first.
    running: VecDeque<Round<R>>,
    /// The last time of [`Consensus::set_time`].
    now: Duration,
    /// `None` before the first response.
    round_trip: Option<RoundTrip>,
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
    began: Duration,
}

/// Durations of the shortest rounds in the last two periods with reads. A mean would take a busy processor for a slow
/// network.
#[derive(Clone, Copy, Debug)]
struct RoundTrip {
    previous: Duration,
    current: Duration,
    /// Start of the current period.
    since: Duration,
}

impl RoundTrip {
    /// Adds a round that has ended at `now`.
    fn with(known: Option<RoundTrip>, took: Duration, now: Duration) -> RoundTrip {
        match known {
            Some(known) if now < known.since + PERIOD => {
                RoundTrip { current: known.current.min(took), ..known }
            }
            _ => RoundTrip { previous: known.map_or(took, |known| known.current), current: took, since: now },
        }
    }

    fn shortest(self) -> Duration {
        self.previous.min(self.current)
    }
}

impl<R> Reads<R> {
    pub(super) fn new(member_id: u64, start_id: u64, retry_ticks: u32) -> Reads<R> {
        Reads {
            member_id,
            start_id,
            retry_ticks,
            attempts_made: 0,
            waiting: Vec::new(),
            running: VecDeque::new(),
            now: Duration::ZERO,
            round_trip: None,
            confirmed: BTreeMap::new(),
            late: 0,
        }
    }

    /// Time at which the waiting reads get a round besides the running ones. `None` if they must wait for a response.
    fn next_round(&self) -> Option<Duration> {
        let (last, round_trip) = (self.running.back()?, self.round_trip?.shortest());
        let overlaps = round_trip >= OVERLAP_FROM && self.running.len() < RUNNING_MAX;
        (overlaps && !self.waiting.is_empty()).then(|| last.began + round_trip / ROUNDS_PER_TRIP)
    }

    /// Begins the next round if reads wait and it is due. Returns the id of its first attempt.
    fn begin(&mut self) -> Option<Bytes> {
        let is_due = self.running.is_empty() || self.next_round().is_some_and(|time| time <= self.now);
        if self.waiting.is_empty() || !is_due {
            return None;
        }
        let reads = std::mem::take(&mut self.waiting);
        self.running.push_back(Round { reads, attempts: Vec::new(), ticks: 0, began: self.now });
        self.retry()
    }

    /// Advances the time by one tick. Returns the id of another attempt every `retry_ticks` of the oldest round.
    pub(super) fn tick(&mut self) -> Option<Bytes> {
        self.running.iter_mut().for_each(|round| round.ticks += 1);
        if !self.running.front()?.ticks.is_multiple_of(self.retry_ticks.max(1)) {
            return None;
        }
        self.late += 1;
        self.retry()
    }

    /// Starts another attempt of the newest round, for example after the last one may have been lost. Returns its id.
    pub(super) fn retry(&mut self) -> Option<Bytes> {
        let running = self.running.back_mut()?;
        self.attempts_made += 1;
        let parts = [self.member_id, self.start_id, self.attempts_made];
        let id: Bytes = parts.iter().flat_map(|part| part.to_be_bytes()).collect::<Vec<u8>>().into();
        running.attempts.push(id.clone());
        Some(id)
    }

    /// Processes raft's response to an attempt. The reads of its round and of earlier rounds have arrived before the attempt.
    /// They wait until `index` is applied.
    pub(super) fn answer(&mut self, attempt: &Bytes, index: u64) {
        let Some(at) = self.running.iter().position(|round| round.attempts.contains(attempt)) else { return };
        let took = self.now.saturating_sub(self.running[at].began);
        self.round_trip = Some(RoundTrip::with(self.round_trip, took, self.now));
        let confirmed = self.confirmed.entry(index).or_default();
        self.running.drain(..=at).for_each(|round| confirmed.extend(round.reads));
    }

    /// Ends all rounds after a change of leader. Returns the reads of the oldest one, which fail and may try again. The
    /// others wait for a new round, as they do in etcd.
    pub(super) fn abort(&mut self) -> Vec<R> {
        let failed = self.running.pop_front().map_or_else(Vec::new, |round| round.reads);
        self.waiting.extend(self.running.drain(..).flat_map(|round| round.reads));
        failed
    }

    /// Returns the confirmed reads that need no entry after `applied`.
    pub(super) fn take_confirmed(&mut self, applied: u64) -> Vec<R> {
        let mut confirmed = Vec::new();
        while let Some(first) = self.confirmed.first_entry()
            && (*first.key() <= applied || is_mutant!(ReadBeforeApplied))
        {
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
        if is_mutant!(DecisionForwarded) {
            return self.propose(self.proposals.now, request);
        }
        self.proposals.decisions.push((term, request));
    }

    /// Queues a membership change.
    pub fn propose_change(&mut self, change: ConfChange) {
        self.proposals.changes.push(change);
    }

    /// Drops the queued requests and changes with these request ids.
    pub fn withdraw(&mut self, ids: &BTreeSet<u64>) {
        if ids.is_empty() {
            return;
        }
        let is_listed =
            |request: &Bytes| RaftRequest::parse(request.clone()).is_ok_and(|it| ids.contains(&it.id()));
        self.proposals.requests.retain(|(_, request)| !is_listed(request));
        self.proposals.changes.retain(|change| !ids.contains(&change.id));
    }

    /// Queues a linearizable read.
    pub fn read(&mut self, read: R) {
        self.reads.waiting.push(read);
    }

    /// Drops the unconfirmed reads for which `waits` is false.
    pub fn retain_reads(&mut self, waits: impl Fn(&R) -> bool) {
        self.reads.waiting.retain(&waits);
        self.reads.running.iter_mut().for_each(|round| round.reads.retain(&waits));
    }

    /// Sets the time for the next outputs, on the clock of [`handle_tick`](Self::handle_tick). Without it, rounds of reads
    /// do not overlap.
    pub fn set_time(&mut self, now: Duration) {
        self.reads.now = now;
    }

    /// Time at which [`take_outputs`](Self::take_outputs) begins a round for waiting reads, even without another input.
    #[must_use]
    pub fn next_read_round(&self) -> Option<Duration> {
        self.reads.next_round()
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
        let is_alone = self.is_alone()
            || is_mutant!(ReadsAlwaysFree)
            || is_mutant!(ReadsFreeWithLearner) && self.node.is_only_voter();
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

    /// Lets a read arrive at `now_us`. Returns the attempt of the round that begins.
    fn arrive(reads: &mut Reads<char>, now_us: u64, read: char) -> Option<Bytes> {
        reads.now = Duration::from_micros(now_us);
        reads.waiting.push(read);
        reads.begin()
    }

    /// Completes a round.
    fn measure(reads: &mut Reads<char>, began_us: u64, took_us: u64) {
        let attempt = arrive(reads, began_us, '-').unwrap();
        reads.now += Duration::from_micros(took_us);
        reads.answer(&attempt, 0);
        assert_eq!(reads.take_confirmed(0), ['-']);
    }

    /// Returns three running rounds with the reads `a`, `b` and `c`, at a round trip of 8 ms.
    fn overlapping() -> (Reads<char>, [Bytes; 3]) {
        let mut reads = reads();
        measure(&mut reads, 0, 8_000);
        let arrivals = [(10_000, 'a'), (11_000, 'b'), (12_000, 'c')];
        let attempts = arrivals.map(|(now_us, read)| arrive(&mut reads, now_us, read).unwrap());
        (reads, attempts)
    }

    #[test]
    fn a_response_confirms_earlier_rounds_and_no_later_one() {
        let (mut reads, [first, second, third]) = overlapping();
        reads.answer(&second, 5);
        assert_eq!(reads.take_confirmed(9), ['a', 'b']);
        reads.answer(&first, 4);
        reads.answer(&second, 5);
        assert_eq!(reads.take_confirmed(9), []);
        reads.answer(&third, 6);
        assert_eq!(reads.take_confirmed(9), ['c']);
    }

    #[test]
    fn overlapping_rounds_are_limited_in_rate_and_number() {
        let (mut reads, _) = overlapping();
        assert_eq!(reads.next_round(), None, "no read waits");
        assert_eq!(arrive(&mut reads, 12_999, 'd'), None);
        assert_eq!(reads.next_round(), Some(Duration::from_millis(13)));
        let begun = (13..100).filter_map(|now_ms| arrive(&mut reads, now_ms * 1_000, 'e')).count();
        assert_eq!((3 + begun, reads.next_round()), (RUNNING_MAX, None));
    }

    #[test]
    fn one_retry_serves_all_running_rounds() {
        let (mut reads, _) = overlapping();
        assert_eq!(reads.tick(), None);
        let retried = reads.tick().unwrap();
        reads.answer(&retried, 5);
        assert_eq!((reads.take_confirmed(5), reads.late), (vec!['a', 'b', 'c'], 1));
    }

    #[test]
    fn a_change_of_leader_fails_only_the_oldest_round() {
        let (mut reads, [.., third]) = overlapping();
        assert_eq!(reads.abort(), ['a']);
        let attempt = reads.begin().unwrap();
        reads.answer(&third, 5);
        assert_eq!(reads.take_confirmed(9), []);
        reads.answer(&attempt, 6);
        assert_eq!(reads.take_confirmed(9), ['b', 'c']);
    }

    #[test]
    fn rounds_overlap_only_after_two_periods_without_a_short_one() {
        let overlaps = |rounds: &[(u64, u64)]| {
            let mut reads = reads();
            rounds.iter().for_each(|&(began_us, took_us)| measure(&mut reads, began_us, took_us));
            arrive(&mut reads, 9_000_000, 'a').unwrap();
            arrive(&mut reads, 9_500_000, 'b').is_some()
        };
        let rounds = [(0, 5_000), (10_000, 999), (20_000, 5_000), (1_500_000, 5_000), (3_000_000, 1_000)];
        let after = [0, 1, 2, 3, 4, 5].map(|count| overlaps(&rounds[..count]));
        assert_eq!(after, [false, true, false, false, false, true]);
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
