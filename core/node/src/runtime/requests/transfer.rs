//! Leadership transfers: on request, and before the leader stops or is removed. Without a transfer, writes would wait for
//! an election timeout.

use std::sync::Arc;

use futures_util::future::join_all;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Answer, condition};
use stanchion_replica::supervisor::is_unfit_to_lead;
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
        self.successor(own, &[]).filter(|_| self.shared.is_leader())?;
        let mut connected = self.shared.active_peers.subscribe();
        let (transfers, proposer) = (self.clone(), self.proposer.clone());
        let transferred = async move {
            let successor = transfers.choose(own).await.ok_or(refusal::UNHEALTHY)?;
            transfers.transfer_leadership(successor).await?;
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
        let mut changes = self.shared.leader_changes.subscribe();
        let (transfers, proposer) = (self.clone(), self.proposer.clone());
        async move {
            if transfers.shared.leader() != leaving {
                return Ok(());
            }
            let Some(successor) = transfers.choose(leaving).await else { return Ok(()) };
            proposer.send(ToRaft::TransferLeader(successor));
            let succeeded = changes.wait_for(|now| now.leader != 0 && now.leader != leaving);
            if timeout(2 * proposer.config.peers.election, succeeded).await.is_err() {
                tracing::warn!("the leader is removed without a transfer; writes wait for an election");
            }
            // The next leader refuses membership changes until it has applied the entries of its predecessors.
            proposer.barrier().await
        }
    }

    /// Chooses the successor after a short wait for the conditions of the voters. A sound member has no reports of them.
    async fn choose(&self, leaving: u64) -> Option<u64> {
        let (local, asker) = (self.reports.local(), self.reports.peers.asker());
        let limit = self.proposer.config.tick;
        let ask = async |(id, url): (u64, String)| {
            let status = timeout(limit, asker.report(&url)).await.ok()?.ok()?.status?;
            is_unfit_to_lead(&condition::of_status(&status)).then_some(id)
        };
        let voters = local.cluster.voters().filter(|it| local.connected.contains(&it.id));
        let urls: Vec<_> = voters.filter_map(|it| Some((it.id, it.peer_urls.first()?.clone()))).collect();
        let unfit: Vec<u64> = join_all(urls.into_iter().map(ask)).await.into_iter().flatten().collect();
        let successor = self.successor(leaving, &unfit)?;
        tracing::info!(transferee = %format_args!("{successor:x}"), "leadership transfer starting");
        Some(successor)
    }

    /// Asks the supervisor for the voter that takes over from `leaving`. The `unfit` ones come last.
    fn successor(&self, leaving: u64, unfit: &[u64]) -> Option<u64> {
        let since = self.shared.connected_since.lock().clone();
        let mut connected: Vec<u64> = since.keys().copied().collect();
        let lags = self.shared.lags.lock().clone();
        connected.sort_by_key(|id| (unfit.contains(id), lags.get(id), since[id]));
        let local = self.reports.local();
        self.shared.supervision.with(|supervisor| supervisor.successor(&local, leaving, &connected))
    }
}
