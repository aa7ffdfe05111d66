//! Proposals and read requests on their way to the raft thread, the callers that wait for the results, and their
//! responses.
//!
//! Callers have no timers. Raft's ticks remove those that have timed out.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::with_header;
use stanchion_replica::apply::{ApplyError, AuthReply, Reply};
use stanchion_replica::membership::ChangeError;
use stanchion_sync::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::RuntimeConfig;
use super::raft_loop::ToRaft;
use super::raft_thread::RaftPipeline;
use super::shared::Shared;

/// Client of the raft thread. Its futures own their data, so that they can outlive the call.
#[derive(Clone)]
pub(super) struct Proposer {
    pub(super) shared: Arc<Shared>,
    pub(super) raft: Arc<RaftPipeline>,
    pub(super) config: Arc<RuntimeConfig>,
}

/// Removes a waiter from the list if its future is dropped early.
struct Waiting {
    shared: Arc<Shared>,
    id: u64,
    ended: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.ended {
            self.shared.waiters.remove(self.id);
        }
    }
}

impl Proposer {
    pub(super) fn send(&self, input: ToRaft) {
        self.raft.inbox().push(input);
    }

    /// Waits until this member has applied all entries that were committed before the call.
    pub(super) fn barrier(&self) -> impl Future<Output = Result<(), RpcError>> + Send + use<> {
        let confirmed = (!self.shared.reads_are_free.load(Ordering::SeqCst)).then(|| {
            let (sender, receiver) = oneshot::channel();
            self.raft.inbox().push_with_others(ToRaft::Read(sender));
            receiver
        });
        let (wait, shared) = (self.config.request_timeout, self.shared.clone());
        async move {
            let Some(confirmed) = confirmed else { return Ok(()) };
            match timeout(wait, confirmed).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_)) => Err(refusal::STOPPED),
                Err(_) => {
                    shared.metrics.server.read_indexes_failed.inc();
                    Err(refusal::TIMEOUT)
                }
            }
        }
    }

    /// Proposes `input` with the request id `id` and waits for the result.
    pub(super) fn submit(
        &self,
        id: u64,
        input: ToRaft,
    ) -> impl Future<Output = Result<Reply, RpcError>> + Send + use<> {
        let began = Instant::now();
        let (ending, all) = self.shared.waiters.add(id, began);
        let mut waiting = Waiting { shared: self.shared.clone(), id, ended: false };
        if all == 1 {
            self.raft.offer(input);
        } else {
            // The raft thread processes the requests of several clients together.
            self.raft.inbox().push_with_others(input);
        }
        let election = self.config.peers.election;
        async move {
            let ending = ending.await;
            waiting.ended = true;
            let error = match ending {
                Ok(Ok(outcome)) => return outcome.map_err(error_of),
                Ok(Err(error)) => error,
                Err(_) if waiting.shared.waiters.are_closed() => refusal::STOPPED,
                Err(_) => waiting.shared.timeout_error(began, election),
            };
            waiting.shared.metrics.server.proposals_failed.inc();
            Err(error)
        }
    }
}

/// Result of a proposal.
pub(super) type Outcome = Result<Reply, ApplyError>;

/// Result of a proposal, or an error if the result stays unknown.
pub(super) type Ending = Result<Outcome, RpcError>;

/// Waiting proposers by request id. The receiver's channel is closed after the request timeout and when the member
/// stops.
#[derive(Debug)]
pub(super) struct Waiters {
    /// Never iterated for results, so the order of the map does not matter. `None` after `close`.
    waiting: Mutex<Option<HashMap<u64, Waiter>>>,
    /// Most waiters at the same time since the last call of [`Waiters::take_most`].
    most: AtomicUsize,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    ending: oneshot::Sender<Ending>,
}

impl Waiters {
    pub(super) fn new() -> Waiters {
        Waiters { waiting: Mutex::new(Some(HashMap::new())), most: AtomicUsize::new(0) }
    }

    /// Registers a waiter for a request that is about to be proposed. Returns its receiver and the number of
    /// waiters.
    pub(super) fn add(&self, id: u64, now: Instant) -> (oneshot::Receiver<Ending>, usize) {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let Some(waiting) = waiting.as_mut() else { return (receiver, 0) };
        waiting.insert(id, Waiter { since: now, ending: sender });
        self.most.fetch_max(waiting.len(), Ordering::Relaxed);
        (receiver, waiting.len())
    }

    /// Removes a waiter after its caller has gone.
    pub(super) fn remove(&self, id: u64) {
        self.waiting.lock().as_mut().and_then(|waiting| waiting.remove(&id));
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.lock().as_ref().map_or(0, HashMap::len)
    }

    /// Returns the largest number of waiters at the same time since the last call.
    pub(super) fn take_most(&self) -> usize {
        self.most.swap(self.len(), Ordering::Relaxed)
    }

    /// Sends results to the waiters. They are woken after the lock is released, because they may need it
    /// immediately.
    pub(super) fn send_results(&self, outcomes: Vec<(u64, Outcome)>) {
        if outcomes.is_empty() {
            return;
        }
        let ended: Vec<_> = {
            let mut waiting = self.waiting.lock();
            let Some(waiting) = waiting.as_mut() else { return };
            let waiter = |(id, outcome)| Some((waiting.remove(&id)?, outcome));
            outcomes.into_iter().filter_map(waiter).collect()
        };
        for (waiter, outcome) in ended {
            // Fails if the caller no longer waits.
            let _ = waiter.ending.send(Ok(outcome));
        }
    }

    /// Removes the waiters that have waited since before `time`.
    pub(super) fn remove_before(&self, time: Instant) {
        if let Some(waiting) = self.waiting.lock().as_mut() {
            waiting.retain(|_, waiter| waiter.since >= time);
        }
    }

    /// Sends `error` to the waiters that have waited since before `time`, because their results will not arrive.
    pub(super) fn fail_before(&self, time: Instant, error: &RpcError) {
        if let Some(waiting) = self.waiting.lock().as_mut() {
            for (_, waiter) in waiting.extract_if(|_, waiter| waiter.since < time) {
                let _ = waiter.ending.send(Err(error.clone()));
            }
        }
    }

    /// Whether [`close`](Self::close) was called.
    pub(super) fn are_closed(&self) -> bool {
        self.waiting.lock().is_none()
    }

    /// Removes all waiters and rejects new ones.
    pub(super) fn close(&self) {
        *self.waiting.lock() = None;
    }
}

/// Encodes a response with its header. `current` has the store's revision, for responses without one of their own.
pub(super) fn encode(reply: Reply, current: pb::ResponseHeader) -> Bytes {
    fn fill<M: Message>(
        mut message: M,
        current: pb::ResponseHeader,
        header: fn(&mut M) -> &mut Option<pb::ResponseHeader>,
    ) -> Bytes {
        let header = header(&mut message);
        let revision = header.as_ref().map_or(current.revision, |header| header.revision);
        *header = Some(pb::ResponseHeader { revision, ..current });
        message.encode_to_vec().into()
    }
    match reply {
        Reply::Put(m) => fill(m, current, |m| &mut m.header),
        Reply::DeleteRange(m) => fill(m, current, |m| &mut m.header),
        Reply::Txn(m) => fill(m, current, |m| &mut m.header),
        Reply::Range(m) => fill(m, current, |m| &mut m.header),
        Reply::Compaction(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseGrant(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseRevoke(m) => fill(m, current, |m| &mut m.header),
        Reply::LeaseCheckpoint(m) => fill(m, current, |m| &mut m.header),
        Reply::Alarm(m) => fill(m, current, |m| &mut m.header),
        Reply::Auth(AuthReply { revision, response, .. }) => {
            with_header(&pb::ResponseHeader { revision, ..current }, &response)
        }
        Reply::Done => Bytes::new(),
    }
}

/// Converts an apply error into etcd's error.
pub(super) fn error_of(refusal: ApplyError) -> RpcError {
    match refusal {
        ApplyError::KeyNotFound => refusal::KEY_NOT_FOUND,
        ApplyError::EmptyKey => refusal::EMPTY_KEY,
        ApplyError::LeaseNotFound => refusal::LEASE_NOT_FOUND,
        ApplyError::LeaseExists => refusal::LEASE_EXISTS,
        ApplyError::LeaseTtlTooLarge => refusal::LEASE_TTL_TOO_LARGE,
        ApplyError::Compacted => refusal::COMPACTED,
        ApplyError::Future => refusal::FUTURE_REVISION,
        ApplyError::NoSpace => refusal::NO_SPACE,
        ApplyError::Corrupt => refusal::CORRUPT,
        ApplyError::Membership(error) => match error {
            ChangeError::IdExists => refusal::MEMBER_EXISTS,
            ChangeError::IdRemoved | ChangeError::IdNotFound => refusal::MEMBER_NOT_FOUND,
            ChangeError::PeerUrlExists => refusal::PEER_URL_EXISTS,
            ChangeError::NotLearner => refusal::NOT_A_LEARNER,
            ChangeError::TooManyLearners => refusal::TOO_MANY_LEARNERS,
        },
        ApplyError::Auth(error) => error.into(),
        ApplyError::Unknown { what } => RpcError::unknown(what),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LONG: Duration = Duration::from_secs(7);

    #[test]
    fn waiters_are_removed_after_the_timeout() {
        let (waiters, began) = (Waiters::new(), Instant::now());
        let (mut early, first) = waiters.add(1, began);
        let (mut late, second) = waiters.add(2, began + LONG / 2);
        assert_eq!((first, second), (1, 2));
        waiters.remove_before(began + LONG / 2);
        assert_eq!(early.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        waiters.send_results(vec![(1, Ok(Reply::Done)), (2, Ok(Reply::Done))]);
        assert_eq!(late.try_recv(), Ok(Ok(Ok(Reply::Done))));
        assert_eq!(waiters.len(), 0);
        assert_eq!((waiters.take_most(), waiters.take_most()), (2, 0));
    }

    #[test]
    fn lost_results_are_reported() {
        let (waiters, began) = (Waiters::new(), Instant::now());
        let (mut lost, _) = waiters.add(1, began);
        let (mut later, _) = waiters.add(2, began + LONG);
        waiters.fail_before(began + LONG, &refusal::TIMEOUT);
        assert_eq!(lost.try_recv(), Ok(Err(refusal::TIMEOUT)));
        assert_eq!(later.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[test]
    fn a_stopped_member_has_no_waiters() {
        let waiters = Waiters::new();
        let (mut before, _) = waiters.add(1, Instant::now());
        waiters.close();
        let (mut after, _) = waiters.add(2, Instant::now());
        for outcome in [&mut before, &mut after] {
            assert_eq!(outcome.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        }
    }
}
