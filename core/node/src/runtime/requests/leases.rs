//! Requests about leases that need no log entry: renewals, remaining times and the list.
//!
//! Only the leader knows the deadlines, and other members ask it. A paused or disconnected leader may already have a
//! successor. It therefore answers after a read barrier, except for the renewals that its
//! [`Confirmation`](stanchion_replica::consensus::Confirmation) covers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::wrap;
use stanchion_lease::{RenewError, Renewal};
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Caller, Identity};
use stanchion_replica::member::Digest;
use stanchion_replica::member::OwnRequest;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::inboxes::{Question, ToApplier, ToRaft};
use crate::peers::Peers;
use crate::runtime::applier::ApplierInbox;
use crate::runtime::requests::proposals::Proposer;
use crate::shared::{Shared, UNTRUSTED};

/// Pause before the leader looks again at a lease that is being revoked, or at its own role.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The parts of a member that answer requests about leases.
pub(crate) struct LeaseRequests {
    pub(crate) shared: Arc<Shared>,
    pub(crate) proposer: Proposer,
    pub(crate) applier: ApplierInbox,
    pub(crate) peers: Arc<Peers>,
}

impl LeaseRequests {
    /// The digest of the leases and the other applied state at an index, or the current one.
    pub(crate) async fn digest(&self, index: Option<u64>) -> Option<Digest> {
        let (reply, digest) = oneshot::channel();
        self.applier.send(ToApplier::Digest(index, reply));
        digest.await.ok()?
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    pub(crate) async fn renew(self: Arc<Self>, caller: Caller, id: i64) -> Result<i64, RpcError> {
        if self.shared.is_leader() {
            let leading = async {
                if self.is_covered(id) {
                    self.may_renew(&caller, id).await?;
                    if let Some(ttl) = self.try_renew(id).await? {
                        return Ok(Some(ttl));
                    }
                }
                // This future is large, and most renewals do not need it.
                Box::pin(self.renew_after_barrier(&caller, id)).await
            };
            let renewed = tokio::select! {
                biased;
                renewed = self.in_time(leading) => renewed?,
                // The applier may hang, and the next leader can answer.
                () = self.until_deposed() => None,
            };
            if let Some(ttl) = renewed {
                return Ok(ttl);
            }
        }
        self.may_renew(&caller, id).await?;
        self.peers.clone().renew_lease(id).await
    }

    /// Renews leases for a follower, which has checked the permissions. Returns their TTLs in seconds, and `None` for each
    /// lease that needs [`renew`](Self::renew).
    pub(crate) async fn renew_batch(&self, ids: &[i64]) -> Result<Vec<Option<i64>>, RpcError> {
        self.in_time(async {
            let needs_barrier = !self.shared.confirmation.read().is_valid(self.shared.clock.elapsed());
            if needs_barrier && !self.leads().await? {
                return Err(refusal::NOT_PRIMARY_LESSOR);
            }
            try_join_all(ids.iter().map(|&id| async move {
                if needs_barrier || self.is_covered(id) { self.try_renew(id).await } else { Ok(None) }
            }))
            .await
        })
        .await
    }

    /// A diverged member may lack live leases and their keys. If it leads, such requests wait for its successor.
    fn knows_all_leases(&self) -> bool {
        !self.shared.supervision.refuses_keys()
    }

    fn is_covered(&self, id: i64) -> bool {
        self.shared.confirmation.read().covers(self.shared.clock.elapsed(), id)
    }

    async fn may_renew(&self, caller: &Caller, id: i64) -> Result<(), RpcError> {
        self.check(caller, |user, reply| Question::MayRenew(user, id, reply)).await
    }

    /// Returns the TTL if the lease exists, and its renewal needs no log entry.
    async fn try_renew(&self, id: i64) -> Result<Option<i64>, RpcError> {
        Ok(match self.ask(|reply| Question::Renew(id, reply)).await? {
            Ok(Renewal::Renewed { ttl_seconds }) => Some(ttl_seconds),
            Ok(Renewal::ClearCheckpoint) | Err(_) => None,
        })
    }

    /// Decides about every renewal. Returns `None` if this member does not lead.
    async fn renew_after_barrier(&self, caller: &Caller, id: i64) -> Result<Option<i64>, RpcError> {
        while self.leads().await? {
            self.may_renew(caller, id).await?;
            match self.ask(|reply| Question::Renew(id, reply)).await? {
                Ok(Renewal::Renewed { ttl_seconds }) => return Ok(Some(ttl_seconds)),
                Ok(Renewal::ClearCheckpoint) => self.clear_checkpoint(id).await?,
                Err(RenewError::NotFound { .. }) if self.knows_all_leases() => return Ok(Some(0)),
                // An expired lease counts as missing only after its revocation.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        Ok(None)
    }

    /// Returns the remaining TTL of a lease, or -1 if it does not exist.
    pub(crate) async fn time_to_live(
        self: Arc<Self>,
        caller: Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, RpcError> {
        let leading = async {
            while self.leads().await? {
                let (reply, found) = oneshot::channel();
                // A lease can have many keys, so the calling thread does not collect them.
                self.applier.send(ToApplier::TimeToLive(request.id, request.keys, reply));
                if let Ok(found) = found.await.map_err(|_| refusal::STOPPED)?
                    && (self.knows_all_leases() || found.is_some() && !request.keys)
                {
                    let none = pb::LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() };
                    return Ok(Some(found.unwrap_or(none)));
                }
                sleep(RETRY_PAUSE).await;
            }
            Ok(None)
        };
        let found = match self.in_time(leading).await? {
            Some(found) => found,
            None => self.peers.clone().lease_time_to_live(request).await?,
        };
        if let Some(identity) = self.shared.access.identify(&caller)? {
            found.keys.iter().try_for_each(|key| identity.check_read(key, &[]))?;
        }
        Ok(found)
    }

    /// Lists the leases that this member knows.
    pub(crate) async fn ids(self: Arc<Self>, caller: Caller) -> Result<Vec<i64>, RpcError> {
        if !self.knows_all_leases() {
            return Err(UNTRUSTED);
        }
        self.check(&caller, Question::MayListLeases).await?;
        let (reply, ids) = oneshot::channel();
        self.applier.send(ToApplier::Leases(reply));
        ids.await.map_err(|_| refusal::STOPPED)
    }

    /// Whether this member leads after a read barrier. The applier then knows of this leadership, because raft reports it
    /// before the entries of its term.
    async fn leads(&self) -> Result<bool, RpcError> {
        while self.shared.is_leader() {
            match self.proposer.barrier_while(Shared::is_leader).await {
                Err(error) if error == refusal::LEADER_CHANGED => {}
                confirmed => return confirmed.map(|()| self.shared.is_leader()),
            }
        }
        Ok(false)
    }

    async fn until_deposed(&self) {
        let mut changes = self.shared.leader_changes.subscribe();
        while self.shared.is_leader() && changes.changed().await.is_ok() {}
    }

    /// Commits that the next leader gives the lease its full TTL.
    async fn clear_checkpoint(&self, lease: i64) -> Result<(), RpcError> {
        let (id, request) = (self.shared.next_id(), OwnRequest::clear_checkpoint(lease));
        let data = wrap(&pb::RequestHeader { id, ..Default::default() }, request.kind, &request.body);
        let mut changes = self.shared.leader_changes.subscribe();
        tokio::select! {
            cleared = self.proposer.submit(id, ToRaft::Propose(data)) => cleared.map(drop),
            // The next leader decides whether the lease still has a checkpoint.
            _ = changes.changed() => Ok(()),
        }
    }

    /// Checks through the applier whether a caller may use leases. Users with the role `root` always may, so the
    /// applier is not asked.
    async fn check(
        &self,
        caller: &Caller,
        question: impl FnOnce(Identity, oneshot::Sender<Result<(), RpcError>>) -> Question,
    ) -> Result<(), RpcError> {
        let Some(identity) = self.shared.access.identify(caller)? else { return Ok(()) };
        if *caller == Caller::Anonymous {
            return Err(refusal::USER_EMPTY);
        }
        if identity.check_root().is_ok() {
            return Ok(());
        }
        self.ask(|reply| question(identity, reply)).await?
    }

    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Question) -> Result<T, RpcError> {
        let (reply, answer) = oneshot::channel();
        self.applier.ask(question(reply));
        answer.await.map_err(|_| refusal::STOPPED)
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
        timeout(self.proposer.config.request_timeout, work).await.unwrap_or(Err(refusal::TIMEOUT))
    }
}
