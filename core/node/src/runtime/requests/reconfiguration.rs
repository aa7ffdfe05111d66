//! Membership changes: checks before a proposal (`--strict-reconfig-check`), and waiting until raft uses the
//! new configuration. Whether a change takes effect is decided when it is applied, equally on all members.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stanchion_api::etcdserverpb as pb;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Answer, Caller, refused};
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_replica::membership::{ChangeContext, Member as Peer, added_member_id};
use tokio::sync::oneshot;

use crate::inboxes::ToRaft;
use crate::peers::Peers;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::requests::proposals::Proposer;
use crate::runtime::requests::transfer::Transfers;
use crate::shared::{Shared, client_member};

/// Minimum duration of a connection before a voter counts as healthy.
const STEADY: Duration = Duration::from_secs(5);

/// Minimum share of the leader's log that a learner must have before it can become a voter, in percent.
const READY_PERCENT: u64 = 90;

/// Proposes a change and waits until it is applied and raft uses it. Returns all members.
fn changed(
    proposer: &Proposer,
    id: u64,
    kind: ConfChangeType,
    node_id: u64,
    context: Option<ChangeContext>,
) -> impl Future<Output = Result<Vec<pb::Member>, RpcError>> + Send + use<> {
    let context = context.map(|context| context.to_json().into()).unwrap_or_default();
    let change = ConfChange { id, context, ..ConfChange::new(kind, node_id) };
    let submitted = proposer.submit(id, ToRaft::ProposeChange(change));
    let shared = proposer.shared.clone();
    async move {
        submitted.await?;
        Ok(shared.members())
    }
}

/// The parts of a member that change the membership.
pub(crate) struct Reconfiguration {
    pub(crate) shared: Arc<Shared>,
    pub(crate) proposer: Proposer,
    pub(crate) transfers: Transfers,
    pub(crate) peers: Arc<Peers>,
    pub(crate) config: Arc<RuntimeConfig>,
}

impl Reconfiguration {
    fn change(
        &self,
        kind: ConfChangeType,
        node_id: u64,
        context: Option<ChangeContext>,
    ) -> Answer<Vec<pb::Member>> {
        Box::pin(changed(&self.proposer, self.shared.next_id(), kind, node_id, context))
    }

    pub(crate) fn add_member(
        &self,
        peer_urls: Vec<String>,
        learner: bool,
    ) -> Answer<(pb::Member, Vec<pb::Member>)> {
        if let Err(refusal) = self.may_change().and_then(|()| self.may_add(learner)) {
            return refused(refusal);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let id = added_member_id(&peer_urls, now.as_secs());
        let member = Peer { id, peer_urls, is_learner: learner, ..Peer::default() };
        let kind = if learner { ConfChangeType::AddLearnerNode } else { ConfChangeType::AddNode };
        let added = client_member(&member);
        let changed = self.change(kind, id, Some(ChangeContext { member, is_promote: false }));
        Box::pin(async move { Ok((added, changed.await?)) })
    }

    pub(crate) fn remove_member(&self, id: u64) -> Answer<Vec<pb::Member>> {
        if self.shared.supervision.with(|supervisor| supervisor.handle_removal(id)) {
            return Box::pin(std::future::ready(Ok(self.shared.members())));
        }
        if let Err(refusal) = self.may_change().and_then(|()| self.may_remove(id)) {
            return refused(refusal);
        }
        let transferred = self.transfers.transfer_before_removal(id);
        let (proposer, request_id) = (self.proposer.clone(), self.shared.next_id());
        Box::pin(async move {
            transferred.await?;
            changed(&proposer, request_id, ConfChangeType::RemoveNode, id, None).await
        })
    }

    pub(crate) fn update_member(&self, id: u64, peer_urls: Vec<String>) -> Answer<Vec<pb::Member>> {
        if let Err(refusal) = self.may_change() {
            return refused(refusal);
        }
        let member = Peer { id, peer_urls, ..Peer::default() };
        self.change(ConfChangeType::UpdateNode, id, Some(ChangeContext { member, is_promote: false }))
    }

    /// Promotes a learner to voter. Only the leader knows the learner's progress, so other members forward
    /// the request.
    pub(crate) fn promote_member(&self, caller: Caller, id: u64) -> Answer<Vec<pb::Member>> {
        if !self.shared.is_leader() {
            let promoted = self.peers.clone().promote_at_leader(id, caller);
            return Box::pin(async { Ok(promoted.await?.into_iter().map(listed_member).collect()) });
        }
        let promoting = self.promote_ready(id);
        let shared = self.shared.clone();
        Box::pin(async move {
            let promoted = promoting.await;
            match &promoted {
                Ok(_) => shared.metrics.server.learner_promote_successes.inc(),
                Err(refusal) => {
                    let reason: &str = &refusal.message;
                    shared.metrics.server.learner_promote_failures.with_label_values(&[reason]).inc();
                }
            }
            promoted
        })
    }

    fn promote_ready(
        &self,
        id: u64,
    ) -> impl Future<Output = Result<Vec<pb::Member>, RpcError>> + Send + use<> {
        let (reply, matched) = oneshot::channel();
        self.proposer.send(ToRaft::Matched(id, reply));
        let may = self.may_promote();
        let (proposer, request_id) = (self.proposer.clone(), self.shared.next_id());
        async move {
            match matched.await.map_err(|_| refusal::STOPPED)? {
                None => return Err(refusal::MEMBER_NOT_FOUND),
                Some((matched, own)) if matched < own.saturating_mul(READY_PERCENT) / 100 => {
                    return Err(refusal::LEARNER_NOT_READY);
                }
                Some(_) => may?,
            }
            let member = Peer { id, ..Peer::default() };
            let context = ChangeContext { member, is_promote: true };
            changed(&proposer, request_id, ConfChangeType::AddNode, id, Some(context)).await
        }
    }

    fn may_add(&self, learner: bool) -> Result<(), RpcError> {
        // The new member would get the leader's database.
        if self.shared.is_leader() && self.shared.supervision.has_damaged_database() {
            return Err(refusal::DAMAGED);
        }
        if !self.config.strict_reconfig_check {
            return Ok(());
        }
        let voters = {
            let view = self.shared.view.read();
            if !learner && !view.cluster.is_ready_to_add_voter() {
                return Err(refusal::NOT_ENOUGH_STARTED);
            }
            view.cluster.voters().count()
        };
        let quorum_after = voters.div_ceil(2) + 1;
        if voters > 1 && self.shared.steady_voters(STEADY).len() < quorum_after {
            return Err(refusal::UNHEALTHY);
        }
        Ok(())
    }

    /// A stalled member would check a change against outdated members, and never learn its result. Clients repeat the call elsewhere.
    fn may_change(&self) -> Result<(), RpcError> {
        if self.shared.supervision.is_stalled() { Err(refusal::NOT_SERVING_YET) } else { Ok(()) }
    }

    fn may_remove(&self, id: u64) -> Result<(), RpcError> {
        let view = self.shared.view.read().cluster.clone();
        if !self.config.strict_reconfig_check || view.member(id).is_some_and(|member| member.is_learner) {
            return Ok(());
        }
        if !view.is_ready_to_remove(id) {
            return Err(refusal::NOT_ENOUGH_STARTED);
        }
        let own = id == self.shared.identity.member_id;
        if !own && !self.shared.connected_since.lock().contains_key(&id) {
            // Removing a disconnected member does not reduce the number of healthy members.
            return Ok(());
        }
        let quorum_after = (view.voters().count().saturating_sub(1)) / 2 + 1;
        // etcd also needs a steady connection to the member that leaves. That of a sick member may be new.
        if self.shared.steady_voters(STEADY).iter().filter(|voter| **voter != id).count() < quorum_after {
            return Err(refusal::UNHEALTHY);
        }
        Ok(())
    }

    fn may_promote(&self) -> Result<(), RpcError> {
        self.may_change()?;
        if self.config.strict_reconfig_check && !self.shared.view.read().cluster.is_ready_to_promote() {
            return Err(refusal::NOT_ENOUGH_STARTED);
        }
        Ok(())
    }
}

/// Converts a member that another member has listed.
fn listed_member(member: stanchion_peer::MemberInfo) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
        is_learner: member.is_learner,
    }
}
