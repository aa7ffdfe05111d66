//! The applier: applies committed entries in order and publishes events to watchers and results to waiting
//! proposers. On the leader, it also expires leases.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_lease::{RenewError, Renewal};
use stanchion_member::Identity;
use stanchion_member::refusal::{self, RpcError};
use stanchion_raft::Entry;
use stanchion_replica::apply::{AuthReply, Reply};
use stanchion_replica::consensus::{ApplyWork, Leadership, Report};
use stanchion_replica::member::{AppliedBatch, DatabaseFiles, OwnRequest, StateMachine};
use stanchion_replica::version::Version;
use stanchion_sync::pipeline::Second;
use stanchion_sync::{Mutex, Queue};
use tokio::sync::oneshot;

use super::committer::{CommitterInbox, ToCommitter};
use super::fatal;
use super::handle::Handle;
use super::raft_loop::ToRaft;
use super::raft_thread::{EndsWithIt, RaftPipeline};
use super::request_metrics::ApplyMetrics;
use super::shared::{Shared, View};
use super::versions;
use super::watch::WatchHub;
use crate::peers::Peers;

/// Receives the entries that the member applies, in log order.
pub trait AppliedObserver: fmt::Debug + Send + Sync {
    /// Takes applied entries with the store's revision after them. Clients get their responses after the call, so it must
    /// not block.
    ///
    /// At start, the member passes the applied entries of its log in one call. After a snapshot of the leader, the indexes
    /// have a gap.
    fn applied(&self, entries: &[Entry], revision: i64);
}

/// Result of a lease lookup at the leader; `None` if there is no such lease.
///
/// [`RenewError::NotPrimary`] means that the leader has not applied the first entry of its term yet.
/// Committed leases may still be missing there.
pub(super) type Found = Result<Option<pb::LeaseTimeToLiveResponse>, RenewError>;

/// Input of the applier.
#[derive(Debug)]
pub(super) enum ToApplier {
    /// Committed entries to apply.
    Work(ApplyWork),
    /// The log has reached a snapshot from the leader, and its database was received. Replace the store with
    /// it, then notify `done`.
    Install { index: u64, done: Arc<Queue<()>> },
    /// The leader or this member's role has changed.
    Leadership(Leadership),
    /// Renew a lease.
    Renew(i64, oneshot::Sender<Result<Renewal, RenewError>>),
    /// Look a lease up.
    TimeToLive(i64, bool, oneshot::Sender<Found>),
    /// List all leases.
    Leases(oneshot::Sender<Vec<i64>>),
    /// Check that a user may renew a lease.
    MayRenew(Identity, i64, oneshot::Sender<Result<(), RpcError>>),
    /// Check that a user may list all leases.
    MayListLeases(Identity, oneshot::Sender<Result<(), RpcError>>),
    /// Another thread has applied an entry after which leases can expire.
    ScheduleLeases,
    /// Stop the applier.
    Stop,
}

/// Maximum number of entries that other threads apply at once. More entries keep two threads busy, and the
/// log writer should start its next sync soon.
const ENTRIES_MAX: usize = 4;

pub(super) struct ApplierLoop {
    pub(super) machine: StateMachine,
    pub(super) inbox: Arc<Queue<ToApplier>>,
    /// Notifies raft of applied entries.
    pub(super) raft: Weak<RaftPipeline>,
    pub(super) to_committer: Arc<CommitterInbox>,
    pub(super) shared: Arc<Shared>,
    pub(super) watch: Arc<WatchHub>,
    pub(super) peers: Arc<Peers>,
    pub(super) handle: Weak<Handle>,
    pub(super) clock: Instant,
    pub(super) apply_metrics: ApplyMetrics,
    pub(super) observer: Option<Arc<dyn AppliedObserver>>,
    /// The applier's thread wakes for the next round of lease expiry.
    pub(super) leases_are_scheduled: bool,
    /// Version of the settings last published in `Shared`. `u64::MAX` before the first publication.
    pub(super) published_settings: u64,
    pub(super) files: DatabaseFiles,
}

/// Handle for other threads: the applier's queue and its state.
#[derive(Clone)]
pub(super) struct ApplierInbox {
    pub(super) applier: Arc<Mutex<ApplierLoop>>,
    pub(super) queue: Arc<Queue<ToApplier>>,
}

impl ApplierInbox {
    /// Queues `input` for the applier's thread.
    pub(super) fn send(&self, input: ToApplier) {
        self.queue.push(input);
    }

    /// Handles a short request on the calling thread if the applier is idle. Otherwise it is queued for the
    /// applier's thread.
    pub(super) fn ask(&self, question: ToApplier) {
        match self.applier.try_lock().filter(|applier| applier.is_idle()) {
            Some(mut applier) => applier.handle(question),
            None => self.send(question),
        }
    }
}

impl ApplierLoop {
    /// Main loop of the applier's thread. While its queue is empty, other threads may apply entries in its
    /// place (see `raft_thread`).
    pub(super) fn run(applier: &Mutex<ApplierLoop>) {
        let inbox = applier.lock().inbox.clone();
        let mut next_round = None;
        loop {
            match next_round {
                Some(time) => inbox.wait_until(time),
                None => inbox.wait(),
            }
            let mut applier = applier.lock();
            match inbox.try_pop() {
                Some(ToApplier::Stop) => return,
                Some(input) => applier.handle(input),
                None => {}
            }
            if next_round.is_none_or(|time| Instant::now() >= time) {
                next_round = applier.propose_lease_changes();
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn handle(&mut self, input: ToApplier) {
        match input {
            ToApplier::Work(work) => {
                let raft = self.raft.upgrade();
                // During shutdown, raft may be gone.
                self.apply(work, |report| {
                    if let Some(raft) = raft {
                        raft.offer(ToRaft::Applied(report));
                    }
                });
            }
            ToApplier::Install { index, done } => {
                self.install(index);
                done.push(());
            }
            ToApplier::Leadership(leadership) => {
                let now_ms = self.now_ms();
                self.machine.handle_leadership(now_ms, leadership);
            }
            ToApplier::Renew(id, reply) => {
                let now_ms = self.now_ms();
                let renewal = self.machine.renew(now_ms, id);
                if matches!(renewal, Ok(Renewal::Renewed { .. })) {
                    self.shared.metrics.debugging.leases_renewed.inc();
                }
                let _ = reply.send(renewal);
            }
            ToApplier::TimeToLive(id, keys, reply) => {
                let _ = reply.send(self.time_to_live(id, keys));
            }
            ToApplier::Leases(reply) => {
                let _ = reply.send(self.machine.applier().lessor().list());
            }
            ToApplier::MayRenew(user, id, reply) => {
                let _ =
                    reply.send(self.machine.applier().check_renewal(user.info(), id).map_err(RpcError::from));
            }
            ToApplier::MayListLeases(user, reply) => {
                let _ =
                    reply.send(self.machine.applier().check_lease_list(user.info()).map_err(RpcError::from));
            }
            // The round of expiry follows each input.
            ToApplier::ScheduleLeases => {}
            ToApplier::Stop => unreachable!("taken before"),
        }
    }

    /// Applies a batch of entries. `report_to_raft` passes the report to raft.
    pub(super) fn apply(&mut self, work: ApplyWork, report_to_raft: impl FnOnce(Report)) {
        let now_ms = self.now_ms();
        self.apply_metrics.begin();
        let (apply_metrics, access) = (&mut self.apply_metrics, &self.shared.access);
        let applied = self.machine.apply(now_ms, work, |applier, entry, effect| {
            apply_metrics.applied(entry, effect);
            // Readers see the data of the next entry at once, so they must know the permissions before.
            if let Some(Ok(Reply::Auth(AuthReply { tokens, .. }))) = effect.map(|effect| &effect.result) {
                access.publish(applier.auth(), tokens.as_ref());
            }
        });
        let AppliedBatch { mut effects, report, requests } =
            applied.unwrap_or_else(|error| fatal("a committed entry cannot be applied", &error));
        if let Some(observer) = &self.observer {
            observer.applied(report.work.entries(), self.machine.applier().store().revision());
        }
        if self.machine.applier().settings_changed() != self.published_settings {
            self.publish_settings();
        }
        if !report.changes.is_empty() {
            self.peers.update_members(self.machine.applier().cluster());
        }
        let applied = self.machine.applier().applied();
        self.shared.applied_term.store(applied.term, Ordering::Relaxed);
        self.shared.applied.store(applied.index, Ordering::Relaxed);
        if !requests.is_empty() {
            tracing::warn!("message exceeded backend quota; raising alarm");
            self.propose(&requests);
        }
        let compacts = effects.iter().any(|effect| effect.kind == Some(RequestKind::Compaction));
        self.watch.publish(effects.iter_mut().filter_map(|effect| effect.events.take()));
        let outcomes: Vec<_> = effects.into_iter().map(|effect| (effect.id, effect.result)).collect();
        if report.precedes_responses() {
            report_to_raft(report);
            self.shared.waiters.send_results(outcomes);
        } else {
            self.shared.waiters.send_results(outcomes);
            report_to_raft(report);
        }
        // Compactions come last, because no client waits for them.
        if compacts {
            self.to_committer.push(ToCommitter::Compact);
        }
        self.to_committer.notice_changes(self.machine.applier().store());
        if !self.leases_are_scheduled && self.leases_can_expire() {
            self.inbox.push(ToApplier::ScheduleLeases);
        }
    }

    /// Publishes members, alarms, versions and users to other threads. Called only after a change, so most
    /// batches copy nothing.
    pub(super) fn publish_settings(&mut self) {
        let view = View::of(self.machine.applier());
        if let Some(cluster) = view.cluster_version.as_deref().and_then(Version::parse)
            && cluster > versions::own()
        {
            fatal("the cluster has gone on to a release that this one does not know", &cluster);
        }
        *self.shared.view.write() = view;
        self.shared.access.publish(self.machine.applier().auth(), None);
        self.published_settings = self.machine.applier().settings_changed();
    }

    /// Whether this member is the leader and has leases.
    fn leases_can_expire(&self) -> bool {
        let lessor = self.machine.applier().lessor();
        lessor.is_primary() && !lessor.is_empty()
    }

    /// Proposes to revoke expired leases. Returns the time of the next round, or `None` if no lease can expire.
    fn propose_lease_changes(&mut self) -> Option<Instant> {
        let now_ms = self.now_ms();
        let requests = self.machine.handle_lease_round(now_ms);
        let expired = requests.iter().filter(|request| request.kind == RequestKind::LeaseRevoke).count();
        self.shared.metrics.debugging.leases_expired.inc_by(expired as u64);
        self.propose(&requests);
        self.leases_are_scheduled = self.leases_can_expire();
        self.leases_are_scheduled.then(|| Instant::now() + Duration::from_millis(stanchion_lease::ROUND_MS))
    }

    /// Proposes requests of the member itself without waiting for the results.
    fn propose(&self, requests: &[OwnRequest]) {
        if let Some(handle) = self.handle.upgrade() {
            requests.iter().for_each(|request| handle.propose_own(request));
        }
    }

    /// Replaces the store with the database that was received for the leader's snapshot at `index`. Reads use
    /// the old state until the new one is complete.
    ///
    /// Entries that the snapshot covers give no results here. Requests from before its transfer therefore end with an
    /// error.
    fn install(&mut self, index: u64) {
        tracing::info!(
            current_applied_index = self.machine.applier().applied().index,
            incoming_leader_snapshot_index = index,
            "applying snapshot"
        );
        self.shared.metrics.server.snapshot_apply_in_progress.set(1);
        let now_ms = self.now_ms();
        let store = self.machine.install(now_ms, &self.files, index);
        let store = store.unwrap_or_else(|error| fatal("the leader's snapshot cannot be installed", &error));
        tracing::info!("applySnapshot: opened snapshot backend");
        let revision = store.revision();
        self.shared.store.replace(store);
        self.publish_settings();
        self.peers.update_members(self.machine.applier().cluster());
        let applied = self.machine.applier().applied();
        self.shared.applied_term.store(applied.term, Ordering::Relaxed);
        self.shared.applied.store(applied.index, Ordering::Relaxed);
        self.watch.restore(revision);
        if let Some(began) = self.shared.snapshot_began.lock().take() {
            self.shared.waiters.fail_before(began, &refusal::TIMEOUT);
        }
        self.shared.metrics.server.snapshot_apply_in_progress.set(0);
        tracing::info!(current_applied_index = applied.index, revision, "applied snapshot");
    }

    fn time_to_live(&self, id: i64, keys: bool) -> Found {
        let lessor = self.machine.applier().lessor();
        if !lessor.is_primary() {
            return Err(RenewError::NotPrimary);
        }
        let Some(left) = lessor.time_to_live(self.now_ms(), id) else { return Ok(None) };
        let keys = if keys { lessor.keys(id).map(|key| key.to_vec().into()).collect() } else { Vec::new() };
        Ok(Some(pb::LeaseTimeToLiveResponse {
            header: None,
            id,
            ttl: left.remaining_seconds,
            granted_ttl: left.granted_seconds,
            keys,
        }))
    }
}

impl Second for ApplierLoop {
    type Work = Vec<ApplyWork>;
    type Report = ToRaft;

    fn is_idle(&self) -> bool {
        self.inbox.is_empty()
    }

    fn is_short(works: &Vec<ApplyWork>) -> bool {
        let entries: usize = works.iter().map(|work| work.entries().len()).sum();
        (1..=ENTRIES_MAX).contains(&entries)
    }

    fn process(&mut self, works: Vec<ApplyWork>, mut report: impl FnMut(ToRaft)) {
        let _guard = EndsWithIt;
        for work in works {
            self.apply(work, |applied| report(ToRaft::Applied(applied)));
        }
    }
}
