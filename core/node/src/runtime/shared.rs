//! State that several threads read: log positions, leadership, members, and waiting requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use stanchion_api::etcdserverpb as pb;
use stanchion_mvcc::{Store, schema};
use stanchion_observe::metrics::Metrics;
use stanchion_raft::Role;
use stanchion_replica::apply::Applier;
use stanchion_replica::boot::Identity;
use stanchion_replica::consensus::Leadership;
use stanchion_replica::membership::{Cluster, Member};
use stanchion_replica::version::Version;
use stanchion_sync::{Mutex, RwLock};

use super::access::Access;
use super::proposals::Waiters;
use super::request_metrics::RequestMetrics;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{ETCD_VERSION, Standing, Versions};

const APPLY_PAUSE: Duration = Duration::from_millis(2);
/// Maximum pause between two checks while waiting for a token's entry. Clients can invent tokens whose entry
/// never comes, so waiting must be cheap.
const APPLY_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Shared reference to the current store, which a snapshot from the leader can replace.
///
/// For a consistent view, call [`now`](Self::now) once, after any waiting. A reference obtained earlier may
/// point to a replaced store.
#[derive(Debug)]
pub(crate) struct StoreCell(RwLock<Arc<Store>>);

impl StoreCell {
    pub(super) fn new(store: Arc<Store>) -> Arc<StoreCell> {
        Arc::new(StoreCell(RwLock::new(store)))
    }

    pub(crate) fn now(&self) -> Arc<Store> {
        self.0.read().clone()
    }

    /// Replaces the store. Open read transactions on the old one stay valid.
    pub(super) fn replace(&self, store: Arc<Store>) {
        let old = std::mem::replace(&mut *self.0.write(), store);
        // This may be the last reference. Dropping it outside the lock keeps the release of a large index
        // from blocking readers.
        drop(old);
    }
}

/// State that all threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) store: Arc<StoreCell>,
    pub(crate) metrics: Arc<Metrics>,
    pub(super) request_metrics: RequestMetrics,
    pub(super) committed: AtomicU64,
    pub(super) applied: AtomicU64,
    pub(super) applied_term: AtomicU64,
    /// Linearizable reads need no confirmation: see `Consensus::reads_are_free`.
    pub(super) reads_are_free: AtomicBool,
    pub(crate) leadership: RwLock<Leadership>,
    /// Member that this one has voted for in the current term; 0 = none.
    pub(super) vote: AtomicU64,
    pub(crate) view: RwLock<View>,
    /// The database cannot be written, because the disk is full. Only reads are served.
    pub(super) disk_is_full: AtomicBool,
    /// Users, permissions and tokens.
    pub(crate) access: Access,
    pub(super) waiters: Waiters,
    /// Time at which the last transfer of a snapshot to this member began.
    pub(crate) snapshot_began: Mutex<Option<Instant>>,
    /// Releases of the other members, as far as known.
    pub(crate) member_versions: Mutex<BTreeMap<u64, Version>>,
    /// Members with an active connection, and the time at which it was established.
    pub(crate) connected_since: Mutex<BTreeMap<u64, Instant>>,
    /// The number of members in `connected_since`.
    pub(crate) active_peers: tokio::sync::watch::Sender<usize>,
    /// Time at which this member last became leader.
    pub(crate) elected: Mutex<Option<Instant>>,
    /// Becomes true when this member is removed from its cluster.
    pub(crate) removed: tokio::sync::watch::Sender<bool>,
    /// Notified of each leadership change.
    pub(crate) leader_changes: tokio::sync::watch::Sender<Leadership>,
}

/// Cluster settings that the applier publishes after a batch changed them.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    pub(crate) cluster: Cluster,
    pub(super) cluster_version: Option<String>,
    pub(super) downgrade: pb::DowngradeInfo,
    pub(super) alarms: Vec<pb::AlarmMember>,
}

impl View {
    pub(super) fn of(applier: &Applier) -> View {
        let alarms = applier.alarms().map(|a| pb::AlarmMember { member_id: a.member_id, alarm: a.alarm });
        View {
            cluster: applier.cluster().clone(),
            cluster_version: applier.cluster_version().map(str::to_owned),
            downgrade: pb::DowngradeInfo {
                enabled: applier.downgrade().enabled,
                target_version: applier.downgrade().target_version.clone(),
            },
            alarms: alarms.collect(),
        }
    }
}

impl Shared {
    pub(super) fn new(
        identity: Identity,
        applier: &Applier,
        access: Access,
        request_metrics: RequestMetrics,
    ) -> Shared {
        let applied = applier.applied();
        Shared {
            identity,
            store: StoreCell::new(applier.store().clone()),
            metrics: request_metrics.metrics.clone(),
            request_metrics,
            committed: AtomicU64::new(applied.index),
            applied: AtomicU64::new(applied.index),
            applied_term: AtomicU64::new(applied.term),
            reads_are_free: AtomicBool::new(false),
            disk_is_full: AtomicBool::new(false),
            leadership: RwLock::default(),
            vote: AtomicU64::new(0),
            view: RwLock::new(View::of(applier)),
            access,
            waiters: Waiters::new(),
            snapshot_began: Mutex::default(),
            member_versions: Mutex::default(),
            connected_since: Mutex::default(),
            active_peers: tokio::sync::watch::Sender::default(),
            elected: Mutex::default(),
            removed: tokio::sync::watch::Sender::new(false),
            leader_changes: tokio::sync::watch::Sender::new(Leadership::default()),
        }
    }

    /// Versions of this member, its cluster and its database.
    pub(super) fn versions(&self) -> Versions {
        let storage = schema::storage_version(&self.store.now().read()).ok().flatten();
        let view = self.view.read();
        Versions {
            server: ETCD_VERSION.to_owned(),
            cluster: view.cluster_version.clone(),
            storage,
            downgrade: view.downgrade.clone(),
        }
    }

    /// Status of this member for the header of a response from `store`.
    pub(super) fn standing(&self, store: &Store) -> Standing {
        let member_id = self.identity.member_id;
        Standing {
            cluster_id: self.identity.cluster_id,
            member_id,
            raft_term: self.applied_term.load(Ordering::Relaxed),
            revision: store.revision(),
            leader: self.leadership.read().leader,
            is_learner: self.view.read().cluster.member(member_id).is_some_and(|member| member.is_learner),
        }
    }

    /// Sets the gauges that show the state of the store.
    pub(super) fn set_store_gauges(&self) {
        let (store, metrics) = (self.store.now(), &self.metrics);
        metrics.mvcc.db_size.set(store.size().cast_signed());
        metrics.mvcc.db_size_in_use.set(store.size_in_use().cast_signed());
        metrics.debugging.auth_revision.set(self.access.auth().revision().cast_signed());
        metrics.debugging.current_revision.set(store.revision());
        metrics.debugging.compact_revision.set(store.compact_revision());
        metrics.debugging.keys.set(store.key_count().cast_signed());
    }

    /// Header of a response with the given `revision`. Takes no lock.
    pub(super) fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            revision,
            raft_term: self.applied_term.load(Ordering::Relaxed),
        }
    }

    /// Number of voters, including this member, that have been connected for at least `long`.
    pub(super) fn steady_voters(&self, long: Duration) -> usize {
        let connected = self.connected_since.lock();
        let steady = |id: u64| {
            id == self.identity.member_id || connected.get(&id).is_some_and(|since| since.elapsed() >= long)
        };
        self.view.read().cluster.voters().filter(|voter| steady(voter.id)).count()
    }

    /// Sorted names of the voters without a connection to this member. A member that has never started has no name,
    /// so its peer URLs stand for it.
    pub(super) fn missing_voters(&self) -> Vec<String> {
        let connected = self.connected_since.lock();
        let is_missing = |id: &u64| *id != self.identity.member_id && !connected.contains_key(id);
        let view = self.view.read();
        let missing = view.cluster.voters().filter(|voter| is_missing(&voter.id));
        let name = |voter: &Member| match voter.name.as_str() {
            "" => voter.peer_urls.join(","),
            name => name.to_owned(),
        };
        let mut names: Vec<String> = missing.map(name).collect();
        names.sort_unstable();
        names
    }

    /// Whether this member and the connected ones are a majority of the voters.
    pub(crate) fn reaches_quorum(&self) -> bool {
        self.has_reached_quorum_since(Instant::now())
    }

    /// Whether this member and those that have been connected since `began` are a majority of the voters.
    pub(crate) fn has_reached_quorum_since(&self, began: Instant) -> bool {
        self.steady_voters(began.elapsed()) > self.view.read().cluster.voters().count() / 2
    }

    /// Selects the error for a proposal that was sent at `began` and not applied before its timeout.
    pub(super) fn timeout_error(&self, began: Instant, election: Duration) -> RpcError {
        let leader = self.leadership.read().leader;
        let own = self.identity.member_id;
        let connected = self.connected_since.lock();
        let steady = |id: u64| id == own || connected.get(&id).is_some_and(|since| *since <= began);
        let heard = if leader == own {
            let view = self.view.read();
            let reached = view.cluster.voters().filter(|voter| steady(voter.id)).count();
            reached > view.cluster.voters().count() / 2
        } else {
            steady(leader)
        };
        match *self.elected.lock() {
            _ if leader == 0 => refusal::DEADLINE,
            Some(elected) if began < elected && elected - began < election * 2 => {
                refusal::TIMEOUT_LEADER_LOSS
            }
            _ if !heard => refusal::TIMEOUT_CONNECTION_LOST,
            _ => refusal::TIMEOUT,
        }
    }

    pub(super) fn set_leadership(&self, leadership: Leadership, vote: u64) {
        self.vote.store(vote, Ordering::Relaxed);
        if leadership.role == Role::Leader {
            *self.elected.lock() = Some(Instant::now());
        }
        *self.leadership.write() = leadership;
        self.leader_changes.send_replace(leadership);
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leadership.read().role == Role::Leader
    }

    /// The current leader's id, or 0 if none is known.
    pub(crate) fn leader(&self) -> u64 {
        self.leadership.read().leader
    }

    /// The last applied index.
    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Relaxed)
    }

    /// Waits until this member has applied the entry at `index`.
    pub(super) async fn await_applied(&self, index: u64) {
        let mut pause = APPLY_PAUSE;
        while self.applied() < index {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(APPLY_PAUSE_MAX);
        }
    }

    /// Number of entries that are committed and not applied.
    pub(super) fn backlog(&self) -> u64 {
        self.committed.load(Ordering::Relaxed).saturating_sub(self.applied.load(Ordering::Relaxed))
    }
}
