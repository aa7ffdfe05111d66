//! The applier: applies committed entries in order and publishes events to watchers and results to waiting
//! proposers. On the leader, it also expires leases.

use std::borrow::Cow;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_lease::{RenewError, Renewal};
use stanchion_member::Caller;
use stanchion_member::refusal::{self, RpcError};
use stanchion_raft::{Entry, Snapshot};
use stanchion_replica::apply::{self, ApplyError, AuthReply, Reply};
use stanchion_replica::consensus::{ApplyWork, Leadership, Report};
use stanchion_replica::member::{AppliedBatch, DatabaseFiles, OwnRequest, StateMachine};
use stanchion_replica::repair::Part;
use stanchion_replica::snapshot;
use stanchion_replica::supervisor::Damage;
use stanchion_replica::version::Version;
use stanchion_sync::pipeline::Second;
use stanchion_sync::{Mutex, Queue};

use crate::inboxes::{Found, Inboxes, Question, ToApplier, ToCommitter, ToRaft};
use crate::peers::Peers;
use crate::runtime::catch_up::CatchUp;
use crate::runtime::config::{AppliedObserver, RuntimeConfig};
use crate::runtime::fatal::Guarded;
use crate::runtime::watch::WatchHub;
use crate::shared::{ApplyMetrics, Fatal, Shared, View, own_version};

/// Maximum number of entries that other threads apply at once. More entries keep two threads busy, and the
/// log writer should start its next sync soon.
const ENTRIES_MAX: usize = 4;

pub(crate) struct ApplierLoop {
    machine: StateMachine,
    files: DatabaseFiles,
    inboxes: Inboxes,
    shared: Arc<Shared>,
    watch: Arc<WatchHub>,
    peers: Arc<Peers>,
    clock: Instant,
    apply_metrics: ApplyMetrics,
    catch_up: CatchUp,
    observer: Option<Arc<dyn AppliedObserver>>,
    /// The applier's thread wakes for the next round of lease expiry.
    leases_are_scheduled: bool,
    /// Version of the settings last published in `Shared`. `u64::MAX` before the first publication.
    published_settings: u64,
}

/// Handle for other threads: the applier's queue and its state.
#[derive(Clone)]
pub(crate) struct ApplierInbox {
    pub(crate) applier: Arc<Mutex<ApplierLoop>>,
    pub(crate) queue: Arc<Queue<ToApplier>>,
    pub(crate) questions: Arc<Queue<Question>>,
}

impl ApplierInbox {
    /// Queues `input` for the applier's thread.
    pub(crate) fn send(&self, input: ToApplier) {
        self.queue.push(input);
    }

    /// Answers a question on the calling thread if the applier is idle, and otherwise after its present entry.
    pub(crate) fn ask(&self, question: Question) {
        self.questions.push(question);
        match self.applier.try_lock().filter(|applier| applier.is_idle()) {
            Some(mut applier) => _ = applier.guarded(|applier| applier.handle(ToApplier::Question)),
            None => self.send(ToApplier::Question),
        }
    }
}

impl ApplierLoop {
    pub(crate) fn new(
        machine: StateMachine,
        files: DatabaseFiles,
        inboxes: Inboxes,
        shared: Arc<Shared>,
        watch: Arc<WatchHub>,
        peers: Arc<Peers>,
        config: &RuntimeConfig,
    ) -> ApplierLoop {
        ApplierLoop {
            machine,
            files,
            inboxes,
            apply_metrics: ApplyMetrics::new(shared.metrics.clone(), config.warning_apply_duration),
            shared,
            watch,
            peers,
            clock: Instant::now(),
            catch_up: CatchUp::new(config.quota_bytes),
            observer: config.observer.clone(),
            leases_are_scheduled: false,
            published_settings: u64::MAX,
        }
    }

    /// Main loop of the applier's thread. While its queue is empty, other threads may apply entries in its
    /// place (see `raft/thread.rs`). `to_raft` takes the report of each batch.
    pub(crate) fn run(applier: &Mutex<ApplierLoop>, to_raft: impl Fn(ToRaft)) {
        let inbox = applier.lock().inboxes.applier.clone();
        let mut next_round = None;
        loop {
            match next_round {
                Some(time) => inbox.wait_until(time),
                None => inbox.wait(),
            }
            let mut applier = applier.lock();
            match inbox.try_pop() {
                Some(ToApplier::Stop) => return,
                Some(ToApplier::Work(work)) => {
                    applier.guarded(|applier| applier.apply(work, |report| to_raft(ToRaft::Applied(report))));
                }
                Some(ToApplier::Install { snapshot, done }) => {
                    applier.guarded(|applier| applier.install(&snapshot));
                    done.push(());
                }
                Some(input) => _ = applier.guarded(|applier| applier.handle(input)),
                None => {}
            }
            if next_round.is_none_or(|time| Instant::now() >= time) {
                next_round = applier.guarded(|applier| Ok(applier.propose_lease_changes())).flatten();
            }
        }
    }

    fn now_ms(&self) -> u64 {
        millis_since(self.clock)
    }

    /// Ends the care for leases if this member is stalled, because it no longer learns of new or revoked ones.
    fn demote_if_stalled(&mut self) {
        if self.shared.supervision.is_stalled() {
            self.machine.handle_leadership(self.now_ms(), Leadership::default());
        }
    }

    fn handle(&mut self, input: ToApplier) -> Result<(), Fatal> {
        self.demote_if_stalled();
        match input {
            ToApplier::Leadership(leadership) => {
                let now_ms = self.now_ms();
                self.machine.handle_leadership(now_ms, leadership);
            }
            ToApplier::Question => {
                if let Some(question) = self.inboxes.questions.try_pop() {
                    answer(&mut self.machine, &self.shared, self.clock, question);
                }
            }
            ToApplier::TimeToLive(id, keys, reply) => {
                let _ = reply.send(self.time_to_live(id, keys));
            }
            ToApplier::Leases(reply) => {
                let _ = reply.send(self.machine.applier().lessor().list());
            }
            ToApplier::Digest(index, reply) => _ = reply.send(self.machine.digest(index)),
            // The round of expiry follows each input.
            ToApplier::ScheduleLeases => {}
            ToApplier::Work(_) | ToApplier::Install { .. } | ToApplier::Stop => unreachable!("taken before"),
        }
        Ok(())
    }

    /// Applies a batch of entries. `report_to_raft` passes the report to raft.
    fn apply(&mut self, work: ApplyWork, report_to_raft: impl FnOnce(Report)) -> Result<(), Fatal> {
        if self.shared.supervision.is_stalled() {
            return Ok(());
        }
        self.shared.timers.entry.set(work.entries().first().map(|entry| entry.index));
        self.shared.cold.load_for(work.entries());
        let now_ms = self.now_ms();
        self.machine.limit_ranges(self.shared.response_bytes_max());
        self.apply_metrics.begin();
        let (apply_metrics, Shared { access, supervision, .. }) = (&mut self.apply_metrics, &*self.shared);
        let (mut refused, mut recorded) = (Vec::new(), Ok(()));
        let applied = self.machine.apply(now_ms, work, |machine, entry, effect| {
            apply_metrics.applied(entry, effect);
            self.shared.timers.entry.set(Some(entry.index + 1));
            if let Some(Err(ApplyError::Damaged { .. })) = effect.map(|effect| &effect.result) {
                // The last write of the journal has all entries.
                recorded = supervision.journal.change(|journal| journal.refuse(entry.index, &entry.data));
                refused.push(entry.index);
            }
            // Readers see the data of the next entry at once, so they must know the permissions before.
            if let Some(Ok(Reply::Auth(AuthReply { tokens, .. }))) = effect.map(|effect| &effect.result) {
                access.publish(machine.applier().auth(), tokens.as_ref());
            }
            // The store reports damage itself, and ends the compaction.
            if let Err(error) = self.catch_up.applied(&self.shared, machine.applier().store(), entry, effect)
                && !error.is_damage()
            {
                self.inboxes.committer.push(ToCommitter::Failed(error));
            }
            // Later questions wait for the next entry, so they cannot hold back the writes.
            let questions = &self.inboxes.questions;
            for question in (0..questions.len()).map_while(|_| questions.try_pop()) {
                answer(machine, &self.shared, self.clock, question);
            }
        });
        self.shared.timers.entry.set(None);
        recorded.map_err(|error| Fatal::new("a refused entry cannot be recorded", error))?;
        let AppliedBatch { mut effects, report, requests } = match applied {
            Ok(batch) => batch,
            Err(error) => {
                let is_damage = matches!(&error, apply::Fatal::Store { source, .. } if source.is_damage());
                return self.stall("a committed entry cannot be applied", &error, is_damage);
            }
        };
        if let Some(observer) = &self.observer {
            observer.applied(
                &without(report.work.entries(), &refused),
                self.machine.applier().store().revision(),
            );
        }
        if self.machine.applier().settings_changed() != self.published_settings {
            self.publish_settings()?;
        }
        if !report.changes.is_empty() {
            self.peers.update_members(self.machine.applier().cluster());
        }
        let applied = self.machine.applier().applied();
        self.shared.applied_term.store(applied.term, Ordering::Relaxed);
        let before = self.shared.applied.swap(applied.index, Ordering::Relaxed);
        assert!(before <= applied.index, "the applied index falls from {before} to {}", applied.index);
        if !requests.is_empty() {
            tracing::warn!("message exceeded backend quota; raising alarm");
            self.propose(&requests);
        }
        if self.shared.write_buffer.add(report.work.entries().iter().map(|entry| entry.data.len()).sum()) {
            self.inboxes.committer.push(ToCommitter::Changes);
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
            self.inboxes.committer.push(ToCommitter::Compact);
        }
        self.inboxes.committer.notice_changes(self.machine.applier().store());
        if !self.leases_are_scheduled && self.leases_can_expire() {
            self.inboxes.applier.push(ToApplier::ScheduleLeases);
        }
        Ok(())
    }

    /// Stops applying after an error. Only an error that damage has caused is not fatal.
    fn stall(&self, what: &'static str, error: &dyn Display, is_damage: bool) -> Result<(), Fatal> {
        let fatal = Fatal::new(what, error);
        if !is_damage && !self.shared.supervision.has_damaged_database() {
            return Err(fatal);
        }
        self.shared.supervision.report(Damage::Stalled, &fatal);
        Ok(())
    }

    /// Publishes members, alarms, versions and users to other threads. Called only after a change, so most
    /// batches copy nothing.
    fn publish_settings(&mut self) -> Result<(), Fatal> {
        let view = View::of(self.machine.applier());
        if let Some(cluster) = view.cluster_version.as_deref().and_then(Version::parse)
            && cluster > own_version()
        {
            return Err(Fatal::new(
                "the cluster has gone on to a release that this one does not know",
                cluster,
            ));
        }
        *self.shared.view.write() = view;
        self.shared.supervision.wake();
        self.shared.access.publish(self.machine.applier().auth(), None);
        self.published_settings = self.machine.applier().settings_changed();
        Ok(())
    }

    /// Whether this member is the leader and has leases.
    fn leases_can_expire(&self) -> bool {
        let lessor = self.machine.applier().lessor();
        lessor.is_primary() && !lessor.is_empty()
    }

    /// Proposes to revoke expired leases. Returns the time of the next round, or `None` if no lease can expire.
    fn propose_lease_changes(&mut self) -> Option<Instant> {
        self.demote_if_stalled();
        let now_ms = self.now_ms();
        // A leader that runs etcd has the pace of its own disk too.
        let etcd_commit = match self.leases_can_expire() && self.peers.has_etcd() {
            true => self.shared.timers.commits.lock().median(),
            false => Duration::ZERO,
        };
        let requests = self.machine.handle_lease_round(now_ms, etcd_commit);
        let expired = requests.iter().filter(|request| request.kind == RequestKind::LeaseRevoke).count();
        self.shared.metrics.debugging.leases_expired.inc_by(expired as u64);
        self.propose(&requests);
        self.leases_are_scheduled = self.leases_can_expire();
        let longest =
            if self.leases_are_scheduled { self.machine.applier().lessor().longest_ttl_seconds() } else { 0 };
        self.shared.timers.longest_lease.store(longest.unsigned_abs(), Ordering::Relaxed);
        self.leases_are_scheduled.then(|| Instant::now() + Duration::from_millis(stanchion_lease::ROUND_MS))
    }

    /// Proposes requests of the member itself without waiting for the results.
    fn propose(&self, requests: &[OwnRequest]) {
        for request in requests {
            self.shared.record_own_alarm(request.kind, &request.body);
            let identity = self.shared.access.identify(&Caller::Server).ok().flatten();
            let data = wrap(&self.shared.request_header(identity), request.kind, &request.body);
            self.inboxes.raft.push(match request.term {
                Some(term) => ToRaft::ProposeAsLeader(term, data),
                None => ToRaft::Propose(data),
            });
        }
    }

    /// Replaces the store with the database that was received for the leader's snapshot. Reads use
    /// the old state until the new one is complete.
    ///
    /// Entries that the snapshot covers give no results here. Requests from before its transfer therefore end with an
    /// error.
    fn install(&mut self, received: &Snapshot) -> Result<(), Fatal> {
        if snapshot::is_damaged(received) {
            let finding = self.machine.skip_to(received);
            let finding =
                finding.map_err(|error| Fatal::new("the leader's snapshot cannot be read", error))?;
            self.publish_settings()?;
            self.peers.update_members(self.machine.applier().cluster());
            self.shared.supervision.report_finding(finding);
        }
        if self.shared.supervision.is_stalled() {
            return Ok(());
        }
        let index = received.metadata.index;
        tracing::info!(
            current_applied_index = self.machine.applier().applied().index,
            incoming_leader_snapshot_index = index,
            "applying snapshot"
        );
        self.shared.metrics.server.snapshot_apply_in_progress.set(1);
        let now_ms = self.now_ms();
        self.shared.arrivals.lock().begin();
        if snapshot::is_disputed(received) {
            self.shared.supervision.join_dispute();
        }
        // A new member has nothing to keep.
        let is_disputed = self.shared.supervision.with(|supervisor| supervisor.is_disputed())
            && self.machine.applier().applied().index > 0;
        let installed = self.machine.install(now_ms, &self.files, index, is_disputed);
        self.shared.arrivals.lock().end(Instant::now(), installed.is_ok());
        let store = match installed {
            Ok(store) => store,
            Err(error) => {
                let is_damage = error.damaged_part() == Some(Part::Database);
                return self.stall("the leader's snapshot cannot be installed", &error, is_damage);
            }
        };
        tracing::info!("applySnapshot: opened snapshot backend");
        let revision = store.revision();
        self.shared.store.replace(store);
        self.publish_settings()?;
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
        Ok(())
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

fn millis_since(clock: Instant) -> u64 {
    crate::millis(clock.elapsed())
}

fn answer(machine: &mut StateMachine, shared: &Shared, clock: Instant, question: Question) {
    match question {
        Question::Renew(id, reply) => {
            let renewal = machine.renew(millis_since(clock), id);
            if matches!(renewal, Ok(Renewal::Renewed { .. })) {
                shared.metrics.debugging.leases_renewed.inc();
            }
            let _ = reply.send(renewal);
        }
        Question::MayRenew(user, id, reply) => {
            let _ = reply.send(machine.applier().check_renewal(user.info(), id).map_err(RpcError::from));
        }
        Question::MayListLeases(user, reply) => {
            let _ = reply.send(machine.applier().check_lease_list(user.info()).map_err(RpcError::from));
        }
    }
}

/// Empties the entries with the indexes `refused`, so that they have no effect on a restored database either.
fn without<'a>(entries: &'a [Entry], refused: &[u64]) -> Cow<'a, [Entry]> {
    let mut entries = Cow::Borrowed(entries);
    if !refused.is_empty() {
        let refused = entries.to_mut().iter_mut().filter(|entry| refused.contains(&entry.index));
        refused.for_each(|entry| entry.data.clear());
    }
    entries
}

impl Guarded for ApplierLoop {
    fn shared(&self) -> &Shared {
        &self.shared
    }
}

impl Second for ApplierLoop {
    type Work = Vec<ApplyWork>;
    type Report = ToRaft;

    fn is_idle(&self) -> bool {
        self.inboxes.applier.is_empty()
    }

    fn is_short(works: &Vec<ApplyWork>) -> bool {
        let entries: usize = works.iter().map(|work| work.entries().len()).sum();
        (1..=ENTRIES_MAX).contains(&entries)
    }

    fn process(&mut self, works: Vec<ApplyWork>, mut report: impl FnMut(ToRaft)) {
        for work in works {
            self.guarded(|applier| applier.apply(work, |applied| report(ToRaft::Applied(applied))));
        }
    }
}
