//! Proposals and read requests on their way to the raft thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use stanchion_member::refusal::{self, RpcError};
use stanchion_observe::trace;
use stanchion_replica::apply::Reply;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::inboxes::ToRaft;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::raft::thread::RaftPipeline;
use crate::runtime::requests::replies::error_of;
use crate::shared::{Shared, UNTRUSTED};

/// Client of the raft thread. Its futures own their data, so that they can outlive the call.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) raft: Arc<RaftPipeline>,
    pub(crate) config: Arc<RuntimeConfig>,
}

/// Removes a waiter from the list if its future is dropped early.
struct Waiting {
    shared: Arc<Shared>,
    id: u64,
    /// The caller has awaited the result. Otherwise it wants only the effect.
    is_awaited: bool,
    ended: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.ended {
            self.shared.waiters.remove(self.id);
            self.abandon();
        }
    }
}

impl Waiting {
    /// Counts a failure, and keeps the request from the next leader. Its client may have written a newer value by then.
    fn abandon(&self) {
        if self.is_awaited {
            self.shared.metrics.server.proposals_failed.inc();
            self.shared.waiters.abandoned.lock().insert(self.id);
        }
    }
}

impl Proposer {
    pub(crate) fn send(&self, input: ToRaft) {
        self.raft.inbox().push(input);
    }

    /// Waits until this member has applied all entries that were committed before the call. After a change of
    /// the leader, it asks the next one, so that a handover or a short cut fails no read.
    pub(crate) fn barrier(&self) -> impl Future<Output = Result<(), RpcError>> + Send + use<> {
        self.barrier_while(|_| true)
    }

    /// The same, but a change of the leader fails it unless it `is_needed` still.
    pub(crate) fn barrier_while(
        &self,
        is_needed: fn(&Shared) -> bool,
    ) -> impl Future<Output = Result<(), RpcError>> + Send + use<> {
        let waits =
            !self.shared.reads_are_free.load(Ordering::SeqCst) && !self.shared.supervision.is_stalled();
        let asking = waits.then(|| {
            let raft = self.raft.clone();
            let ask = move || {
                let (sender, receiver) = oneshot::channel();
                raft.inbox().push_with_others(ToRaft::Read(sender));
                receiver
            };
            (ask(), ask)
        });
        let (wait, shared) = (self.config.request_timeout, self.shared.clone());
        async move {
            if let Some((mut answer, ask)) = asking {
                let confirmed = async {
                    loop {
                        match answer.await.unwrap_or(Err(refusal::STOPPED)) {
                            Err(error) if error == refusal::LEADER_CHANGED && is_needed(&shared) => {
                                answer = ask()
                            }
                            outcome => return outcome,
                        }
                    }
                };
                let Ok(outcome) = timeout(wait, confirmed).await else {
                    shared.metrics.server.read_indexes_failed.inc();
                    return Err(refusal::TIMEOUT);
                };
                outcome?;
            }
            // Raft counts a snapshot as applied although a stalled member does not install it.
            if shared.supervision.is_stalled() { Err(UNTRUSTED) } else { Ok(()) }
        }
    }

    /// Proposes `input` with the request id `id` and waits for the result.
    pub(crate) fn submit(
        &self,
        id: u64,
        input: ToRaft,
    ) -> impl Future<Output = Result<Reply, RpcError>> + Send + use<> {
        let began = Instant::now();
        let (ending, all) = self.shared.waiters.add(id, began);
        let mut waiting = Waiting { shared: self.shared.clone(), id, is_awaited: false, ended: false };
        let span = trace::current().filter(|_| matches!(input, ToRaft::Propose(_)));
        let traced = span.map(|span| self.shared.traced_writes.begin(id, span));
        if all == 1 {
            self.raft.offer(input);
        } else {
            // The raft thread processes the requests of several clients together.
            self.raft.inbox().push_with_others(input);
        }
        let election = self.config.peers.election;
        async move {
            waiting.is_awaited = true;
            let ending = ending.await;
            waiting.ended = true;
            if let (Some(traced), Ok(Ok(_))) = (traced, &ending) {
                traced.finish();
            }
            let error = match ending {
                Ok(Ok(outcome)) => return outcome.map_err(error_of),
                Ok(Err(error)) => error,
                Err(_) if waiting.shared.waiters.are_closed() => refusal::STOPPED,
                Err(_) => waiting.shared.timeout_error(began, election),
            };
            waiting.abandon();
            Err(error)
        }
    }
}
