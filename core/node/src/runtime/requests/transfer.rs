//! Leadership transfers: on request, and before the leader stops or is removed. Without a transfer, writes would wait for
//! an election timeout.

use std::sync::Arc;

use stanchion_member::Answer;
use stanchion_member::refusal::{self, RpcError};
use tokio::time::timeout;

use crate::inboxes::ToRaft;
use crate::runtime::requests::proposals::Proposer;
use crate::runtime::requests::report::Reports;
use crate::shared::Shared;

/// The parts of a member that transfer leadership.
#[derive(Clone)]
pub(crate) struct Transfers {
    pub(crate) shared: Arc<Shared>,
    pub(crate) proposer: Proposer,
    pub(crate) reports: Reports,
}

impl Transfers {
    /// Transfers leadership and resolves when `target` is the leader. The caller sets the timeout.
    pub(crate) fn transfer_leadership(&self, target: u64) -> Answer<()> {
        let standing = self.shared.standing();
        let votes = self.shared.view.read().cluster.member(target).is_some_and(|member| !member.is_learner);
        let mut changes = self.shared.leader_changes.subscribe();
        let proposer = self.proposer.clone();
        Box::pin(async move {
            match () {
                () if standing.leader != standing.member_id => return Err(refusal::NOT_LEADER),
                () if !votes => return Err(refusal::BAD_TRANSFEREE),
                () if target == standing.member_id => return Ok(()),
                () => {}
            }
            proposer.send(ToRaft::TransferLeader(target));
            let led = changes.wait_for(|leadership| leadership.leader == target).await;
            led.map(|_| ()).map_err(|_| refusal::STOPPED)
        })
    }

    /// Starts a transfer from this member to another voter. Returns `None` if this member is not the leader or no
    /// voter is connected. The transfer fails if all other members disconnect, as when the whole cluster stops.
    pub(crate) fn transfer_before_stop(&self) -> Option<Answer<()>> {
        let own = self.shared.identity.member_id;
        let successor = self.successor(own).filter(|_| self.shared.is_leader())?;
        tracing::info!(transferee = %format_args!("{successor:x}"), "leadership transfer starting");
        let mut connected = self.shared.active_peers.subscribe();
        let transferred = self.transfer_leadership(successor);
        let proposer = self.proposer.clone();
        let transferred = async move {
            transferred.await?;
            // The request follows the writes that this member has held during the transfer, so they have left with its answer.
            let _ = timeout(proposer.config.peers.election / 2, proposer.barrier()).await;
            Ok(())
        };
        Some(Box::pin(async move {
            tokio::select! {
                transferred = transferred => transferred,
                _ = connected.wait_for(|members| *members == 0) => Err(refusal::UNHEALTHY),
            }
        }))
    }

    /// Transfers leadership to another member if `leaving` is the leader. If that takes longer than two election timeouts,
    /// the removal can go on without it.
    ///
    /// # Errors
    /// There is no leader within the request timeout.
    pub(crate) fn transfer_before_removal(
        &self,
        leaving: u64,
    ) -> impl Future<Output = Result<(), RpcError>> + Send + use<> {
        let successor = self.successor(leaving).filter(|_| self.shared.leader() == leaving);
        let mut changes = self.shared.leader_changes.subscribe();
        let proposer = self.proposer.clone();
        async move {
            let Some(successor) = successor else { return Ok(()) };
            tracing::info!(transferee = %format_args!("{successor:x}"), "leadership transfer starting");
            proposer.send(ToRaft::TransferLeader(successor));
            let succeeded = changes.wait_for(|now| now.leader != 0 && now.leader != leaving);
            if timeout(2 * proposer.config.peers.election, succeeded).await.is_err() {
                tracing::warn!("the leader is removed without a transfer; writes wait for an election");
            }
            // The next leader refuses membership changes until it has applied the entries of its predecessors.
            proposer.barrier().await
        }
    }

    /// Asks the supervisor for the voter that takes over from `leaving`.
    fn successor(&self, leaving: u64) -> Option<u64> {
        let since = self.shared.connected_since.lock().clone();
        let mut connected: Vec<u64> = since.keys().copied().collect();
        let lags = self.shared.lags.lock().clone();
        connected.sort_by_key(|id| (lags.get(id), since[id]));
        let local = self.reports.local();
        self.shared.supervision.with(|supervisor| supervisor.successor(&local, leaving, &connected))
    }
}
