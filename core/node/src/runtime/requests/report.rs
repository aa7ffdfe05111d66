//! State of a member: for its supervisor, for its status, for the console of this and of other members, and as gauges.
//!
//! Gauges are set when metrics are read, so that the threads that change the state pay nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prometheus::core::Collector as _;
use prometheus::proto::Metric;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::report::MemberReport;
use stanchion_member::Answer;
use stanchion_member::condition::{self, Condition, Disk};
use stanchion_observe::metrics::Metrics;
use stanchion_replica::membership::Cluster;
use stanchion_replica::supervisor::{Database, Latencies, Local};
use stanchion_replica::version::Version;

use crate::peers::Peers;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space::DiskSpace;
use crate::runtime::watch::WatchHub;
use crate::shared::Shared;

/// Quota that the status shows if none is configured, in bytes.
const DEFAULT_QUOTA: i64 = 2 * 1024 * 1024 * 1024;

/// The parts of a member that its report describes.
#[derive(Clone)]
pub(crate) struct Reports {
    pub(crate) shared: Arc<Shared>,
    pub(crate) watch: Arc<WatchHub>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) config: Arc<RuntimeConfig>,
}

impl Reports {
    /// The state that the supervisor observes.
    pub(crate) fn local(&self) -> Local {
        let (view, (store, generation)) =
            (self.shared.view.read().clone(), self.shared.store.with_generation());
        let (leadership, connected) = (*self.shared.leadership.read(), self.shared.connected());
        let list = self.config.reconciler.as_ref().and_then(|reconciler| reconciler.list.as_ref());
        Local {
            leadership,
            connected,
            disk: match () {
                () if self.shared.disk_is_full.load(Ordering::Relaxed) => Disk::Unwritable,
                () if self.disk.is_full() => Disk::Full,
                () => Disk::Usable,
            },
            free: self.disk.free_for_database(),
            database: Database::of(&store, generation),
            latencies: self.latencies(&view.cluster),
            committed: self.shared.committed.load(Ordering::Relaxed),
            applied: self.shared.applied(),
            pending_read: self.shared.store.reads.longest(),
            has_full_buffer: self.shared.write_buffer.is_full(),
            is_throttled: self.shared.write_buffer.is_throttled(),
            longest_lease: Duration::from_secs(self.shared.timers.longest_lease.load(Ordering::Relaxed)),
            sent_bytes: self.shared.timers.sent_bytes.load(Ordering::Relaxed),
            cluster_version: view.cluster_version.as_deref().and_then(Version::parse),
            downgrade: Version::parse(&view.downgrade.target_version).filter(|_| view.downgrade.enabled),
            cluster: view.cluster,
            alarms: view.alarms,
            list: list.map(|list| list.borrow().clone()),
        }
    }

    fn latencies(&self, cluster: &Cluster) -> Latencies {
        let (timers, now) = (&self.shared.timers, self.shared.clock.elapsed());
        let log = timers.log.lock().latency(now);
        let pending = timers.entry.pending(now).max(timers.snapshot_writes.longest());
        let database = timers.database.lock().latency(now).with_pending(pending);
        let links = timers.links.lock().latencies(now, self.config.peers.ping_interval(), cluster);
        Latencies { log, database, links, ..Latencies::default() }
    }

    /// The condition at this moment.
    pub(crate) fn condition(&self) -> Condition {
        let local = self.local();
        self.shared.supervision.with(|supervisor| supervisor.condition(&local))
    }

    pub(crate) fn status(&self) -> pb::StatusResponse {
        let (standing, raft, versions) =
            (self.shared.standing(), self.shared.raft_status(), self.shared.versions());
        pb::StatusResponse {
            header: None,
            version: versions.server,
            db_size: self.shared.store.now().size().cast_signed(),
            leader: standing.leader,
            raft_index: raft.commit,
            raft_term: raft.term,
            raft_applied_index: raft.applied,
            errors: condition::to_errors(&self.condition()),
            db_size_in_use: self.shared.store.now().size_in_use().cast_signed(),
            is_learner: standing.is_learner,
            storage_version: versions.storage.unwrap_or_default(),
            db_size_quota: self.config.quota_bytes.map_or(DEFAULT_QUOTA, u64::cast_signed),
            downgrade_info: Some(versions.downgrade),
        }
    }

    /// Returns the state of the member `id`, which may be this one.
    pub(crate) fn report_of(&self, id: u64) -> Answer<MemberReport> {
        if id == self.shared.identity.member_id {
            let own = self.own_report();
            return Box::pin(async move { Ok(own) });
        }
        Box::pin(self.peers.clone().ask_report(id))
    }

    fn own_report(&self) -> MemberReport {
        let standing = self.shared.standing();
        let header = Some(standing.header(standing.revision));
        let server = &self.shared.metrics.server;
        let (mut reads, mut writes) = (0, 0);
        for metric in server.request_duration.collect().iter().flat_map(|family| family.get_metric()) {
            let is_read = matches!(label(metric, "type"), Some("Range" | "ReadonlyTxn"));
            let sum = if is_read { &mut reads } else { &mut writes };
            *sum += metric.get_histogram().get_sample_count();
        }
        let lag = |metric: &Metric| {
            let id = u64::from_str_radix(label(metric, "To")?, 16).ok()?;
            Some((id, metric.get_gauge().get_value() as u64))
        };
        let families = server.follower_lag.collect();
        let lags: BTreeMap<u64, u64> =
            families.iter().flat_map(|family| family.get_metric()).filter_map(lag).collect();
        MemberReport {
            status: Some(pb::StatusResponse { header, ..self.status() }),
            reads,
            writes,
            lags: if standing.leader == standing.member_id { lags } else { BTreeMap::new() },
        }
    }

    /// Sets all gauges to the current values.
    pub(crate) fn set_gauges(&self, metrics: &Metrics) {
        let (standing, raft) = (self.shared.standing(), self.shared.raft_status());
        let (server, condition) = (&metrics.server, self.condition());
        server.condition.reset();
        condition.causes().for_each(|cause| server.condition.with_label_values(&[cause]).set(1));
        server.has_leader.set(i64::from(!condition.lacks_leader));
        server.is_leader.set(i64::from(standing.leader == standing.member_id));
        server.is_learner.set(i64::from(condition.is_learner));
        server.proposals_committed.set(raft.commit.cast_signed());
        server.proposals_applied.set(raft.applied.cast_signed());
        server.proposals_pending.set(self.shared.waiters.len() as i64);
        server.quota_backend_bytes.set(self.config.quota_bytes.map_or(-1, u64::cast_signed));
        if let Some(version) = self.shared.versions().cluster.as_deref().and_then(minor) {
            server.cluster_version.reset();
            server.cluster_version.with_label_values(&[version]).set(1);
        }
        self.shared.set_store_gauges();
        self.set_watch_gauges(metrics);
        self.set_members(metrics);
    }

    fn set_watch_gauges(&self, metrics: &Metrics) {
        let counts = self.watch.counts();
        let families = &metrics.debugging;
        families.watch_streams.set(counts.streams as i64);
        families.watchers.set(counts.watchers as i64);
        families.slow_watchers.set(counts.slow_watchers as i64);
        families.events.inc_by(counts.events.saturating_sub(families.events.get()));
    }

    fn set_members(&self, metrics: &Metrics) {
        let view = self.shared.view.read();
        let own = format!("{:x}", self.shared.identity.member_id);
        metrics.network.known_peers.reset();
        for member in view.cluster.members() {
            let labels = [own.clone(), format!("{:x}", member.id)];
            metrics.network.known_peers.with_label_values(&labels).set(1);
        }
        metrics.server.link_latency.reset();
        for (id, latency) in self.latencies(&view.cluster).links {
            metrics.server.link_latency.with_label_values(&[format!("{id:x}")]).set(latency.as_secs_f64());
        }
        metrics.debugging.alarms.reset();
        for alarm in &view.alarms {
            let labels = [format!("{:x}", alarm.member_id), condition::alarm_name(alarm).to_owned()];
            metrics.debugging.alarms.with_label_values(&labels).set(1);
        }
    }
}

/// Shortens a version such as `3.7.0` to `3.7`.
fn minor(version: &str) -> Option<&str> {
    version.rsplit_once('.').map(|(minor, _)| minor)
}

fn label<'a>(metric: &'a Metric, name: &str) -> Option<&'a str> {
    metric.get_label().iter().find(|label| label.name() == name).map(|label| label.value())
}
