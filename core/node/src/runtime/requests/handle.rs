//! Implementation of `Member` for the crates that serve clients: admission control, proposals and reads.
//!
//! Reads run on the calling thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_api::report::MemberReport;
use stanchion_auth::AuthStore;
use stanchion_member::condition::Condition;
use stanchion_member::flows::{FlowReport, FlowSource};
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{
    Administration, Answer, Caller, Duplex, Encoded, Image, Inspection, Leases, RaftStatus, Reads,
    ResponseLimit, Space, Standing, State, TunnelAdmission, TunnelClient, Users, WatchStream, Writes,
    has_queue, refused,
};
use stanchion_observe::metrics::Metrics;
use stanchion_replica::apply::lacks_space;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::inboxes::{CommitterInbox, ToCommitter, ToRaft};
use crate::peers::Peers;
use crate::runtime::applier::ApplierInbox;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space::DiskSpace;
use crate::runtime::requests::leases::LeaseRequests;
use crate::runtime::requests::maintenance;
use crate::runtime::requests::proposals::Proposer;
use crate::runtime::requests::reads;
use crate::runtime::requests::reconfiguration::Reconfiguration;
use crate::runtime::requests::replies::encode;
use crate::runtime::requests::report::Reports;
use crate::runtime::requests::transfer::Transfers;
use crate::runtime::watch::WatchHub;
use crate::shared::{Callback, Shared, UNTRUSTED, damaged, delegate_state};

/// Maximum number of committed entries that are not applied yet. Beyond it, requests without a queue are rejected. From half
/// of it, the window of the other ones stays closed.
const BACKLOG_MAX: u64 = 5_000;
/// Maximum number of requests that wait for their result. Beyond it, requests without a queue are rejected, such as
/// revocations of leases.
const WAITING_MAX: usize = 100_000;
/// Time between two checks whether the window of writes can open.
const BACKLOG_PAUSE: Duration = Duration::from_millis(1);

/// Whether clients send these requests to change keys. Others, such as logins, are small.
fn needs_space(kind: RequestKind) -> bool {
    has_queue(kind) || kind == RequestKind::Compaction
}

/// Whether a request changes data, so that its client must go to the cluster that serves.
fn needs_serving_cluster(caller: &Caller, kind: RequestKind) -> bool {
    match kind {
        RequestKind::Compaction | RequestKind::LeaseRevoke => *caller != Caller::Server,
        // The steps of `--root-password-file` are anonymous, and a start waits for them.
        RequestKind::AuthDisable
        | RequestKind::AuthUserAdd
        | RequestKind::AuthUserDelete
        | RequestKind::AuthUserChangePassword
        | RequestKind::AuthUserGrantRole
        | RequestKind::AuthUserRevokeRole
        | RequestKind::AuthRoleAdd
        | RequestKind::AuthRoleDelete
        | RequestKind::AuthRoleGrantPermission
        | RequestKind::AuthRoleRevokePermission => *caller != Caller::Anonymous,
        _ => has_queue(kind),
    }
}

/// A running member.
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) watch: Arc<WatchHub>,
    pub(crate) proposer: Proposer,
    pub(crate) leases: Arc<LeaseRequests>,
    reconfiguration: Reconfiguration,
    pub(crate) reports: Reports,
    pub(crate) transfers: Transfers,
    pub(crate) to_committer: Arc<CommitterInbox>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) config: Arc<RuntimeConfig>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("identity", &self.shared.identity).finish_non_exhaustive()
    }
}

impl Handle {
    pub(crate) fn new(
        proposer: Proposer,
        applier: ApplierInbox,
        to_committer: Arc<CommitterInbox>,
        watch: Arc<WatchHub>,
        peers: Arc<Peers>,
        disk: Arc<DiskSpace>,
    ) -> Handle {
        let (shared, config) = (proposer.shared.clone(), proposer.config.clone());
        let leases = LeaseRequests {
            shared: shared.clone(),
            proposer: proposer.clone(),
            applier,
            peers: peers.clone(),
        };
        let reports = Reports {
            shared: shared.clone(),
            watch: watch.clone(),
            peers: peers.clone(),
            disk: disk.clone(),
            config: config.clone(),
        };
        let transfers =
            Transfers { shared: shared.clone(), proposer: proposer.clone(), reports: reports.clone() };
        Handle {
            leases: Arc::new(leases),
            reconfiguration: Reconfiguration {
                shared: shared.clone(),
                proposer: proposer.clone(),
                transfers: transfers.clone(),
                peers: peers.clone(),
                config: config.clone(),
            },
            reports,
            transfers,
            shared,
            watch,
            proposer,
            to_committer,
            peers,
            disk,
            config,
        }
    }

    /// Proposes a write only if the alarm `NOSPACE` has ended meanwhile. A refused write would take space in the log.
    fn propose_despite_alarm(
        &self,
        id: u64,
        data: Bytes,
        kind: RequestKind,
        request: Bytes,
    ) -> Answer<Encoded<()>> {
        let (barrier, proposer, shared) =
            (self.proposer.barrier(), self.proposer.clone(), self.shared.clone());
        let refusal = if self.disk.is_full() { refusal::DISK_RESERVE } else { refusal::NO_SPACE };
        Box::pin(async move {
            barrier.await?;
            if lacks_space(&shared.view.read().alarms, kind, &request) {
                return Err(refusal);
            }
            let reply = proposer.submit(id, ToRaft::Propose(data)).await?;
            Ok(encode(reply, &shared))
        })
    }
}

impl State for Handle {
    delegate_state!();

    fn standing(&self) -> Standing {
        self.shared.standing()
    }

    fn space(&self) -> Space {
        Space { allocated: self.shared.store.now().size_needed(), quota: self.config.quota_bytes }
    }

    fn refresh(&self, metrics: &Metrics) {
        self.reports.set_gauges(metrics);
    }

    fn condition(&self) -> Condition {
        self.reports.condition()
    }

    fn conditions(&self) -> Option<watch::Receiver<Condition>> {
        Some(self.shared.supervision.conditions.subscribe())
    }

    fn raft_status(&self) -> RaftStatus {
        self.shared.raft_status()
    }

    fn adopt_token(&self, token: &str, user: &str, revision: u64) {
        self.shared.access.adopt_token(token, user, revision);
    }

    fn await_slow_sync(&self) -> Option<Answer<()>> {
        let Shared { timers, clock, supervision, .. } = &*self.shared;
        if self.shared.backlog() == 0
            || !timers.log.lock().is_overdue(clock.elapsed())
            || supervision.is_stalled()
        {
            return None;
        }
        let (shared, wait) = (self.shared.clone(), self.config.request_timeout);
        let committed = shared.raft_status().commit;
        // The time counts from now, also if the caller queues first.
        let applied = timeout(wait, async move { shared.await_applied(committed).await });
        Some(Box::pin(async { applied.await.map_err(|_| refusal::TIMEOUT) }))
    }

    fn await_election(&self) -> Option<Answer<()>> {
        let election = Duration::from_millis(self.config.election_ms());
        let left = election.checked_sub(self.shared.leader_lost.lock().elapsed())?;
        let mut changes = self.shared.leader_changes.subscribe();
        Some(Box::pin(async move {
            // After a split vote, the next campaign begins within two election timeouts.
            match timeout(left + election, changes.wait_for(|now| now.leader != 0)).await {
                Ok(Ok(_)) => Ok(()),
                _ => Err(refusal::NO_LEADER),
            }
        }))
    }

    fn await_token(&self, caller: &Caller) -> Option<Answer<()>> {
        let index = self.shared.access.index_of(caller).filter(|index| *index >= self.shared.applied())?;
        // This member never applies the login. The client repeats its call at one that has.
        if self.shared.supervision.is_stalled() && self.shared.access.user(caller).is_none() {
            return Some(refused(refusal::NOT_SERVING_YET));
        }
        let (shared, caller, wait) = (self.shared.clone(), caller.clone(), self.config.request_timeout);
        let proposer = self.proposer.clone();
        Some(Box::pin(async move {
            let applied = async {
                shared.await_applied(index).await;
                if shared.access.user(&caller).is_none() {
                    shared.await_applied(index.saturating_add(1)).await;
                }
            };
            // After a restore, a token can have an index that the new log lacks. Its client must log in again.
            let is_decided = async {
                tokio::select! {
                    biased;
                    () = applied => {}
                    Ok(()) = async { proposer.barrier().await } => {}
                }
            };
            timeout(wait, is_decided).await.map_err(|_| refusal::INVALID_TOKEN)
        }))
    }
}

impl Users for Handle {
    fn auth(&self) -> Arc<AuthStore> {
        self.shared.access.auth()
    }

    fn log_in(&self, name: String) -> Answer<pb::AuthenticateResponse> {
        let simple_token = match self.shared.access.token_prefix() {
            Ok(prefix) => prefix,
            Err(refusal) => return refused(refusal),
        };
        let request =
            pb::InternalAuthenticateRequest { name: name.clone(), simple_token, ..Default::default() };
        let applied =
            self.propose(Caller::Anonymous, RequestKind::Authenticate, request.encode_to_vec().into());
        let shared = self.shared.clone();
        Box::pin(async move {
            let mut response = pb::AuthenticateResponse::decode(applied.await?).map_err(RpcError::unknown)?;
            let revision = shared.access.auth().revision();
            response.token = shared.access.token(&name, revision, response.token)?;
            Ok(response)
        })
    }
}

impl Reads for Handle {
    fn read_barrier(&self) -> Answer<()> {
        Box::pin(self.proposer.barrier())
    }

    fn range(&self, caller: Caller, request: pb::RangeRequest) -> Answer<Encoded<pb::RangeResponse>> {
        let barrier = (!request.serializable).then(|| self.proposer.barrier());
        reads::range(self.shared.clone(), barrier, caller, request)
    }

    fn reads_briefly(&self, request: &pb::RangeRequest) -> bool {
        reads::is_short_range(&self.shared.store.now(), request)
    }

    fn work(&self, request: &pb::RangeRequest) -> usize {
        reads::work(&self.shared.store.now(), request)
    }

    fn limit_responses(&self, limit: ResponseLimit) {
        self.shared.response_limit.get_or_init(|| Callback(limit));
    }

    fn read_txn(&self, caller: Caller, request: pb::TxnRequest) -> Answer<Encoded<pb::TxnResponse>> {
        let barrier = reads::is_linearizable(&request).then(|| self.proposer.barrier());
        reads::txn(self.shared.clone(), barrier, caller, request)
    }

    fn watch_stream(&self, response_bytes: usize) -> WatchStream {
        self.watch.open(response_bytes)
    }
}

impl Inspection for Handle {
    fn members(&self, linearizable: bool) -> Answer<Vec<pb::Member>> {
        let barrier = linearizable.then(|| self.proposer.barrier());
        let shared = self.shared.clone();
        Box::pin(async move {
            if let Some(barrier) = barrier {
                barrier.await?;
            }
            Ok(shared.members())
        })
    }

    fn status(&self) -> Answer<pb::StatusResponse> {
        let status = self.reports.status();
        Box::pin(async move { Ok(status) })
    }

    fn hash(&self) -> Answer<u32> {
        maintenance::hash_file(self.shared.clone())
    }

    fn hash_kv(&self, revision: i64) -> Answer<pb::HashKvResponse> {
        maintenance::hash_history(self.shared.clone(), revision)
    }

    fn image(&self) -> Answer<Image> {
        if self.shared.supervision.yields() {
            return refused(refusal::SECOND_CLUSTER);
        }
        maintenance::open_image(self.shared.clone())
    }
}

impl Writes for Handle {
    fn propose(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Bytes> {
        let written = self.write(caller, kind, request);
        Box::pin(async move { written.await?.into_bytes() })
    }

    fn write(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Encoded<()>> {
        // Revoking leases frees space, so revocations may exceed the limit by a factor of two.
        let backlog = if kind == RequestKind::LeaseRevoke { 2 * BACKLOG_MAX } else { BACKLOG_MAX };
        // The alarm for a full disk must also leave a member that lags or is stalled.
        let is_own_alarm = kind == RequestKind::Alarm && caller == Caller::Server;
        if !has_queue(kind) && !is_own_alarm {
            let waiting = self.shared.waiters.len();
            // The writes of this member's window must not keep out the requests that run the cluster.
            if self.shared.backlog() > backlog + waiting as u64 || waiting > WAITING_MAX {
                return refused(refusal::TOO_MANY_REQUESTS);
            }
        }
        if self.shared.disk_is_full.load(Ordering::Relaxed) && needs_space(kind) {
            return refused(refusal::DISK_FULL);
        }
        if self.shared.supervision.yields() && needs_serving_cluster(&caller, kind) {
            return refused(refusal::SECOND_CLUSTER);
        }
        match self.shared.supervision.refuses_keys() {
            true if self.shared.supervision.is_stalled() && !is_own_alarm => return refused(UNTRUSTED),
            // The response could show the different data. Clients take `CORRUPT` for a fault of all members.
            true if has_queue(kind) => {
                let is_corrupt = self.shared.alarms().iter().any(|it| it.alarm() == pb::AlarmType::Corrupt);
                return refused(if is_corrupt { refusal::CORRUPT } else { UNTRUSTED });
            }
            _ => {}
        }
        let identity = match self.shared.access.identify(&caller) {
            Ok(identity) => identity,
            Err(refusal) => return refused(refusal),
        };
        if caller == Caller::Server {
            self.shared.record_own_alarm(kind, &request);
        }
        let header = self.shared.request_header(identity);
        let id = header.id;
        let data = wrap(&header, kind, &request);
        if data.len() > self.config.max_request_bytes {
            return refused(refusal::REQUEST_TOO_LARGE);
        }
        if lacks_space(&self.shared.view.read().alarms, kind, &request) {
            return self.propose_despite_alarm(id, data, kind, request);
        }
        let physical = kind == RequestKind::Compaction
            && pb::CompactionRequest::decode(request).is_ok_and(|r| r.physical);
        let submitted = self.proposer.submit(id, ToRaft::Propose(data));
        let (shared, began) = (self.shared.clone(), Instant::now());
        Box::pin(async move {
            let reply = submitted.await;
            shared.request_metrics.proposed(kind, began, reply.is_ok());
            // As in etcd, a physical compaction also waits if the revision is already compacted.
            let compacts =
                physical && reply.as_ref().err().is_none_or(|refusal| *refusal == refusal::COMPACTED);
            while compacts && shared.store.now().is_compacting() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            if compacts && shared.store.now().is_compaction_stopped() {
                return Err(damaged(
                    &"the compaction has ended at a damaged row, and old revisions stay in the file",
                ));
            }
            let reply = reply?;
            Ok(encode(reply, &shared))
        })
    }

    fn await_backlog(&self) -> Option<Answer<()>> {
        // A full disk or damage ends the commits, and further proposals get its error.
        let lags = |shared: &Shared| {
            (shared.backlog() > BACKLOG_MAX / 2 || shared.write_buffer.delays_writes())
                && !shared.disk_is_full.load(Ordering::Relaxed)
                && !shared.supervision.is_stalled()
                && !shared.waiters.are_closed()
        };
        let shared = lags(&self.shared).then(|| self.shared.clone())?;
        Some(Box::pin(async move {
            while lags(&shared) {
                tokio::time::sleep(BACKLOG_PAUSE).await;
            }
            Ok(())
        }))
    }

    fn failed_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Answer<Option<Encoded<pb::TxnResponse>>> {
        let none = || -> Answer<_> { Box::pin(std::future::ready(Ok(None))) };
        // The rows arrive before the proposal, so that the applier does not wait for them.
        if let Some(loading) = self.shared.cold.loading(|plan| plan.txn(request)) {
            return Box::pin(async move {
                loading.await;
                Ok(None)
            });
        }
        if !reads::seems_to_fail(&self.shared.store.now(), request) {
            return none();
        }
        // A proposal is refused without permissions for both branches, during some alarms, and if it is too large.
        let may_all = match self.shared.access.identify(caller) {
            Ok(identity) => identity.is_none_or(|identity| identity.check_root().is_ok()),
            Err(_) => false,
        };
        let is_small = request.encoded_len() <= self.config.max_request_bytes;
        if !may_all || !is_small || !self.shared.view.read().alarms.is_empty() {
            return none();
        }
        let (compare, failure) = (request.compare.clone(), request.failure.clone());
        let request = pb::TxnRequest { compare, success: Vec::new(), failure };
        reads::failed_txn(self.shared.clone(), self.proposer.barrier(), caller.clone(), request)
    }
}

impl Leases for Handle {
    fn lease_renew(&self, caller: Caller, id: i64) -> Answer<i64> {
        let renewal = self.leases.clone().renew(caller, id);
        if !self.shared.supervision.yields() {
            return Box::pin(renewal);
        }
        // The other cluster may have the lease. Own ones stay, because the operator may keep this cluster.
        Box::pin(async move { Some(renewal.await?).filter(|ttl| *ttl > 0).ok_or(refusal::SECOND_CLUSTER) })
    }

    fn lease_time_to_live(
        &self,
        caller: Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        if self.shared.supervision.yields() {
            return refused(refusal::SECOND_CLUSTER);
        }
        Box::pin(self.leases.clone().time_to_live(caller, request))
    }

    fn lease_ids(&self, caller: Caller) -> Answer<Vec<i64>> {
        if self.shared.supervision.yields() {
            return refused(refusal::SECOND_CLUSTER);
        }
        Box::pin(self.leases.clone().ids(caller))
    }
}

impl Administration for Handle {
    fn member_add(&self, peer_urls: Vec<String>, learner: bool) -> Answer<(pb::Member, Vec<pb::Member>)> {
        self.reconfiguration.add_member(peer_urls, learner)
    }

    fn member_remove(&self, id: u64) -> Answer<Vec<pb::Member>> {
        self.reconfiguration.remove_member(id)
    }

    fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Answer<Vec<pb::Member>> {
        self.reconfiguration.update_member(id, peer_urls)
    }

    fn member_promote(&self, caller: Caller, id: u64) -> Answer<Vec<pb::Member>> {
        self.reconfiguration.promote_member(caller, id)
    }

    fn move_leader(&self, target: u64) -> Answer<()> {
        self.transfers.transfer_leadership(target)
    }

    fn report(&self, id: u64) -> Answer<MemberReport> {
        self.reports.report_of(id)
    }

    fn offer_flows(&self, source: FlowSource) {
        self.shared.flows.get_or_init(|| Callback(source));
    }

    fn flows(&self, id: u64) -> Answer<Option<FlowReport>> {
        if id != self.shared.identity.member_id {
            return Box::pin(self.peers.clone().ask_flows(id));
        }
        Box::pin(std::future::ready(Ok(self.shared.flows.get().map(|Callback(source)| source()))))
    }

    fn accept_tunnels(&self, admission: TunnelAdmission) {
        self.shared.tunnels.get_or_init(|| Callback(admission));
    }

    fn open_tunnel(&self, id: u64, client: TunnelClient) -> Answer<Box<dyn Duplex>> {
        Box::pin(self.peers.clone().open_tunnel(id, client))
    }

    /// Resolves when no more free pages can be returned to the file system.
    fn defragment(&self) -> Answer<()> {
        let (reply, done) = oneshot::channel();
        self.to_committer.push(ToCommitter::Defragment(reply));
        Box::pin(async move { done.await.unwrap_or(Err(refusal::STOPPED)) })
    }
}
