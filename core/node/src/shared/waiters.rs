//! Callers that wait for the results of their proposals.
//!
//! Callers have no timers. Raft's ticks remove those that have timed out.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use stanchion_member::refusal::RpcError;
use stanchion_replica::apply::{ApplyError, Reply};
use stanchion_sync::Mutex;
use tokio::sync::oneshot;

/// Result of a proposal.
pub(crate) type Outcome = Result<Reply, ApplyError>;

/// Result of a proposal, or an error if the result stays unknown.
pub(crate) type Ending = Result<Outcome, RpcError>;

/// Waiting proposers by request id. The receiver's channel is closed after the request timeout and when the member
/// stops.
#[derive(Debug)]
pub(crate) struct Waiters {
    /// Never iterated for results, so the order of the map does not matter. `None` after `close`.
    waiting: Mutex<Option<HashMap<u64, Waiter>>>,
    /// Most waiters at the same time since the last call of [`Waiters::take_most`].
    most: AtomicUsize,
    /// Ids of the requests that callers have given up since the last step of raft.
    pub(crate) abandoned: Mutex<BTreeSet<u64>>,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    ending: oneshot::Sender<Ending>,
}

impl Waiters {
    pub(crate) fn new() -> Waiters {
        Waiters {
            waiting: Mutex::new(Some(HashMap::new())),
            most: AtomicUsize::new(0),
            abandoned: Mutex::default(),
        }
    }

    /// Registers a waiter for a request that is about to be proposed. Returns its receiver and the number of
    /// waiters.
    pub(crate) fn add(&self, id: u64, now: Instant) -> (oneshot::Receiver<Ending>, usize) {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let Some(waiting) = waiting.as_mut() else { return (receiver, 0) };
        let other = waiting.insert(id, Waiter { since: now, ending: sender });
        assert!(other.is_none(), "two waiting requests have the id {id:x}");
        self.most.fetch_max(waiting.len(), Ordering::Relaxed);
        (receiver, waiting.len())
    }

    /// Removes a waiter after its caller has gone.
    pub(crate) fn remove(&self, id: u64) {
        self.waiting.lock().as_mut().and_then(|waiting| waiting.remove(&id));
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().as_ref().map_or(0, HashMap::len)
    }

    /// Returns the largest number of waiters at the same time since the last call.
    pub(crate) fn take_most(&self) -> usize {
        self.most.swap(self.len(), Ordering::Relaxed)
    }

    /// Sends results to the waiters. They are woken after the lock is released, because they may need it
    /// immediately.
    pub(crate) fn send_results(&self, outcomes: Vec<(u64, Outcome)>) {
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

    /// The time at which the longest wait has begun.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.waiting.lock().as_ref()?.values().map(|waiter| waiter.since).min()
    }

    /// Removes the waiters that have waited since before `time`.
    pub(crate) fn remove_before(&self, time: Instant) {
        if let Some(waiting) = self.waiting.lock().as_mut() {
            waiting.retain(|_, waiter| waiter.since >= time);
        }
    }

    /// Sends `error` to the waiters that have waited since before `time`, because their results will not arrive.
    pub(crate) fn fail_before(&self, time: Instant, error: &RpcError) {
        if let Some(waiting) = self.waiting.lock().as_mut() {
            for (_, waiter) in waiting.extract_if(|_, waiter| waiter.since < time) {
                let _ = waiter.ending.send(Err(error.clone()));
            }
        }
    }

    /// Whether [`close`](Self::close) was called.
    pub(crate) fn are_closed(&self) -> bool {
        self.waiting.lock().is_none()
    }

    /// Removes all waiters and rejects new ones.
    pub(crate) fn close(&self) {
        *self.waiting.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use stanchion_member::refusal;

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
