//! State that several threads read: log positions, leadership, members, and waiting requests.

mod access;
mod arrivals;
mod cold;
mod halt;
mod journal;
mod logins;
mod request_metrics;
mod state;
mod supervision;
mod timers;
mod traced_writes;
mod waiters;
mod write_buffer;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_member::flows::FlowSource;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{ETCD_VERSION, RaftStatus, ResponseLimit, Standing, TunnelAdmission, Versions, audit};
use stanchion_mvcc::{Store, schema};
use stanchion_observe::audit::AuditLog;
use stanchion_observe::metrics::Metrics;
use stanchion_raft::Role;
use stanchion_replica::apply::Applier;
use stanchion_replica::boot::Identity;
use stanchion_replica::consensus::{Confirmation, Leadership};
use stanchion_replica::membership::{Cluster, Member, RequestIds};
use stanchion_replica::version::Version;
use stanchion_sync::{Mutex, RwLock};

use crate::unix_ms;
pub(crate) use access::Access;
use arrivals::Arrivals;
pub(crate) use cold::{ColdReads, Plan};
pub use halt::Fatal;
pub(crate) use journal::SharedJournal;
pub use logins::{Logins, SharedLogins};
use request_metrics::RequestMetrics;
pub(crate) use request_metrics::{ApplyMetrics, Trace};
pub(crate) use state::delegate_state;
pub(crate) use supervision::{Supervision, UNTRUSTED, damaged};
pub(crate) use traced_writes::{Step, TracedWrites};
use waiters::Waiters;
use write_buffer::WriteBuffer;

const APPLY_PAUSE: Duration = Duration::from_millis(2);
/// Maximum pause between two checks while waiting for a token's entry. Clients can invent tokens whose entry
/// never comes, so waiting must be cheap.
const APPLY_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Shared reference to the current store, which a snapshot from the leader can replace.
///
/// For a consistent view, call [`now`](Self::now) once, after any waiting. A reference obtained earlier may
/// point to a replaced store.
#[derive(Debug)]
pub(crate) struct StoreCell {
    current: RwLock<(Arc<Store>, u64)>,
    /// A copy of the store's record, so that the status and the metrics need no disk.
    storage_version: Mutex<Option<String>>,
    /// The loads of uncached rows, and the scans for watchers.
    pub(crate) reads: timers::PendingCalls,
}

impl StoreCell {
    pub(crate) fn new(store: Arc<Store>) -> Arc<StoreCell> {
        let cell = StoreCell {
            current: RwLock::new((store, 0)),
            storage_version: Mutex::default(),
            reads: timers::PendingCalls::default(),
        };
        cell.read_storage_version();
        Arc::new(cell)
    }

    /// Updates the copy of the storage version.
    pub(crate) fn read_storage_version(&self) {
        let version = schema::storage_version(&self.now().read()).ok().flatten();
        *self.storage_version.lock() = version;
    }

    pub(crate) fn now(&self) -> Arc<Store> {
        self.current.read().0.clone()
    }

    /// The store, and the number of replacements before it.
    pub(crate) fn with_generation(&self) -> (Arc<Store>, u64) {
        self.current.read().clone()
    }

    /// Replaces the store. Open read transactions on the old one stay valid.
    pub(crate) fn replace(&self, store: Arc<Store>) {
        let mut current = self.current.write();
        let old = std::mem::replace(&mut current.0, store);
        current.1 += 1;
        drop(current);
        self.read_storage_version();
        // This may be the last reference. Dropping it outside the lock keeps the release of a large index
        // from blocking readers.
        drop(old);
    }
}

/// A function of the server for clients.
pub(crate) struct Callback<F>(pub(crate) F);

impl<F> std::fmt::Debug for Callback<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Callback")
    }
}

/// State that all threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) store: Arc<StoreCell>,
    pub(crate) cold: Arc<ColdReads>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) request_metrics: RequestMetrics,
    pub(crate) audit: Option<AuditLog>,
    ids: Mutex<RequestIds>,
    pub(crate) committed: AtomicU64,
    pub(crate) applied: AtomicU64,
    pub(crate) applied_term: AtomicU64,
    /// Linearizable reads need no confirmation: see `Consensus::reads_are_free`.
    pub(crate) reads_are_free: AtomicBool,
    /// Origin of the times that raft gets.
    pub(crate) clock: Instant,
    /// Says which renewals of leases need no read barrier.
    pub(crate) confirmation: RwLock<Confirmation>,
    pub(crate) leadership: RwLock<Leadership>,
    /// Member that this one has voted for in the current term; 0 = none.
    pub(crate) vote: AtomicU64,
    pub(crate) view: RwLock<View>,
    /// The database cannot be written, because the disk is full. Only reads are served.
    pub(crate) disk_is_full: AtomicBool,
    pub(crate) is_defragmenting: Arc<AtomicBool>,
    pub(crate) supervision: Arc<Supervision>,
    /// End of the scrubber's last complete pass, or the time of the start.
    pub(crate) scrubbed: Mutex<Instant>,
    /// Users, permissions and tokens.
    pub(crate) access: Access,
    pub(crate) waiters: Waiters,
    pub(crate) write_buffer: WriteBuffer,
    pub(crate) timers: timers::Timers,
    /// Empty until the member serves clients.
    pub(crate) flows: OnceLock<Callback<FlowSource>>,
    pub(crate) tunnels: OnceLock<Callback<TunnelAdmission>>,
    pub(crate) response_limit: OnceLock<Callback<ResponseLimit>>,
    pub(crate) traced_writes: Arc<TracedWrites>,
    /// Time at which the last transfer of a snapshot to this member began.
    pub(crate) snapshot_began: Mutex<Option<Instant>>,
    pub(crate) arrivals: Mutex<Arrivals>,
    /// Members with an active connection, and the time at which it was established.
    pub(crate) connected_since: Mutex<BTreeMap<u64, Instant>>,
    /// The number of members in `connected_since`.
    pub(crate) active_peers: tokio::sync::watch::Sender<usize>,
    /// Time at which this member last became leader.
    pub(crate) elected: Mutex<Option<Instant>>,
    /// Time at which this member has last lost its leader, or has started.
    pub(crate) leader_lost: Mutex<Instant>,
    /// The descriptor for the peer port. `None` without `--auto-join` and `--leader-priority`.
    pub(crate) descriptor: Mutex<Option<bytes::Bytes>>,
    /// Becomes true when this member is removed from its cluster.
    pub(crate) removed: tokio::sync::watch::Sender<bool>,
    /// Number of entries that each follower has lacked at the last tick of this member as the leader.
    pub(crate) lags: Mutex<BTreeMap<u64, u64>>,
    /// A peer has called this member removed since the last round of `--auto-join`.
    pub(crate) is_called_removed: AtomicBool,
    is_halted: AtomicBool,
    /// The error that has halted the member.
    pub(crate) failure: tokio::sync::watch::Sender<Option<Fatal>>,
    /// Notified of each leadership change.
    pub(crate) leader_changes: tokio::sync::watch::Sender<Leadership>,
}

/// Cluster settings that the applier publishes after a batch changed them.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    pub(crate) cluster: Cluster,
    pub(crate) cluster_version: Option<String>,
    pub(crate) downgrade: pb::DowngradeInfo,
    pub(crate) alarms: Vec<pb::AlarmMember>,
}

impl View {
    pub(crate) fn of(applier: &Applier) -> View {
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
    /// Takes the state of `applier`. Requests that take longer than `slow` are counted and logged.
    pub(crate) fn new(
        identity: Identity,
        applier: &Applier,
        access: Access,
        supervision: Arc<Supervision>,
        metrics: Arc<Metrics>,
        slow: Duration,
        audit: Option<AuditLog>,
    ) -> Arc<Shared> {
        let applied = applier.applied();
        let store = StoreCell::new(applier.store().clone());
        Arc::new(Shared {
            identity,
            cold: ColdReads::new(store.clone()),
            store,
            request_metrics: RequestMetrics::new(metrics.clone(), slow),
            metrics,
            audit,
            ids: Mutex::new(RequestIds::new(identity.member_id, unix_ms())),
            committed: AtomicU64::new(applied.index),
            applied: AtomicU64::new(applied.index),
            applied_term: AtomicU64::new(applied.term),
            reads_are_free: AtomicBool::new(false),
            disk_is_full: AtomicBool::new(false),
            clock: Instant::now(),
            confirmation: RwLock::default(),
            leadership: RwLock::default(),
            vote: AtomicU64::new(0),
            view: RwLock::new(View::of(applier)),
            access,
            is_defragmenting: Arc::default(),
            supervision,
            scrubbed: Mutex::new(Instant::now()),
            waiters: Waiters::new(),
            write_buffer: WriteBuffer::unlimited(),
            timers: timers::Timers::default(),
            flows: OnceLock::new(),
            tunnels: OnceLock::new(),
            response_limit: OnceLock::new(),
            traced_writes: Arc::default(),
            snapshot_began: Mutex::default(),
            arrivals: Mutex::default(),
            connected_since: Mutex::default(),
            active_peers: tokio::sync::watch::Sender::default(),
            elected: Mutex::default(),
            leader_lost: Mutex::new(Instant::now()),
            descriptor: Mutex::default(),
            removed: tokio::sync::watch::Sender::new(false),
            lags: Mutex::default(),
            is_called_removed: AtomicBool::new(false),
            is_halted: AtomicBool::new(false),
            failure: tokio::sync::watch::Sender::new(None),
            leader_changes: tokio::sync::watch::Sender::new(Leadership::default()),
        })
    }

    /// Versions of this member, its cluster and its database.
    pub(crate) fn versions(&self) -> Versions {
        let storage = self.store.storage_version.lock().clone();
        let view = self.view.read();
        Versions {
            server: ETCD_VERSION.to_owned(),
            cluster: view.cluster_version.clone(),
            storage,
            downgrade: view.downgrade.clone(),
        }
    }

    /// Status of this member for the header of a response.
    pub(crate) fn standing(&self) -> Standing {
        let member_id = self.identity.member_id;
        Standing {
            cluster_id: self.identity.cluster_id,
            member_id,
            raft_term: self.applied_term.load(Ordering::Relaxed),
            revision: self.store.now().revision(),
            leader: self.leadership.read().leader,
            is_learner: self.view.read().cluster.member(member_id).is_some_and(|member| member.is_learner),
        }
    }

    pub(crate) fn raft_status(&self) -> RaftStatus {
        let leadership = *self.leadership.read();
        RaftStatus {
            term: leadership.term,
            vote: self.vote.load(Ordering::Relaxed),
            commit: self.committed.load(Ordering::Relaxed),
            applied: self.applied.load(Ordering::Relaxed),
            role: match leadership.role {
                Role::Leader => "StateLeader",
                Role::Follower => "StateFollower",
                Role::Candidate => "StateCandidate",
                Role::PreCandidate => "StatePreCandidate",
            },
        }
    }

    /// Number of reads and applied entries so far.
    pub(crate) fn requests(&self) -> u64 {
        self.applied.load(Ordering::Relaxed) + self.request_metrics.reads.load(Ordering::Relaxed)
    }

    pub(crate) fn is_defragmenting(&self) -> bool {
        self.is_defragmenting.load(Ordering::Relaxed)
    }

    pub(crate) fn set_defragmenting(&self, is_running: bool) {
        self.is_defragmenting.store(is_running, Ordering::Relaxed);
        self.metrics.backend.defrag_inflight.set(is_running.into());
    }

    pub(crate) fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.view.read().alarms.clone()
    }

    /// All members, sorted by id.
    pub(crate) fn members(&self) -> Vec<pb::Member> {
        self.view.read().cluster.members().map(client_member).collect()
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.ids.lock().next_id()
    }

    /// Writes an audit record if a proposal of this member raises a new alarm.
    pub(crate) fn record_own_alarm(&self, kind: RequestKind, request: &[u8]) {
        let Some(audit) = self.audit.as_ref().filter(|_| kind == RequestKind::Alarm) else { return };
        let Ok(request) = pb::AlarmRequest::decode(request) else { return };
        let raised = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
        if request.action() != pb::alarm_request::AlarmAction::Get && !self.alarms().contains(&raised) {
            audit.note(&audit::alarm(&request), self.standing().revision);
        }
    }

    /// Request header of a log entry, with a new id.
    pub(crate) fn request_header(&self, identity: Option<stanchion_member::Identity>) -> pb::RequestHeader {
        let (username, auth_revision) =
            identity.map(|identity| (identity.username.to_string(), identity.revision)).unwrap_or_default();
        pb::RequestHeader { id: self.next_id(), username, auth_revision }
    }

    /// Sets the gauges that show the state of the store.
    pub(crate) fn set_store_gauges(&self) {
        let (store, metrics) = (self.store.now(), &self.metrics);
        metrics.server.scrub_age.set(self.scrubbed.lock().elapsed().as_secs().cast_signed());
        metrics.server.database_verified.set(store.is_verified().into());
        metrics.mvcc.db_size.set(store.size().cast_signed());
        metrics.mvcc.db_size_in_use.set(store.size_in_use().cast_signed());
        metrics.debugging.auth_revision.set(self.access.auth().revision().cast_signed());
        metrics.debugging.current_revision.set(store.revision());
        metrics.debugging.compact_revision.set(store.compact_revision());
        metrics.debugging.keys.set(store.key_count().cast_signed());
    }

    /// Header of a response with the given `revision`. Takes no lock.
    pub(crate) fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            revision,
            raft_term: self.applied_term.load(Ordering::Relaxed),
        }
    }

    /// The other members to which raft has a connection.
    pub(crate) fn connected(&self) -> Vec<u64> {
        self.connected_since.lock().keys().copied().collect()
    }

    /// The voters, including this member, that have been connected for at least `long`.
    pub(crate) fn steady_voters(&self, long: Duration) -> Vec<u64> {
        let connected = self.connected_since.lock();
        let steady = |id: u64| {
            id == self.identity.member_id || connected.get(&id).is_some_and(|since| since.elapsed() >= long)
        };
        self.view.read().cluster.voters().map(|voter| voter.id).filter(|id| steady(*id)).collect()
    }

    /// Whether this member and the connected ones are a majority of the voters.
    pub(crate) fn reaches_quorum(&self) -> bool {
        self.has_reached_quorum_since(Instant::now())
    }

    /// Whether this member and those that have been connected since `began` are a majority of the voters.
    pub(crate) fn has_reached_quorum_since(&self, began: Instant) -> bool {
        let steady = self.steady_voters(began.elapsed()).len();
        self.view.read().cluster.is_majority(steady)
    }

    /// Selects the error for a proposal that was sent at `began` and not applied before its timeout.
    pub(crate) fn timeout_error(&self, began: Instant, election: Duration) -> RpcError {
        let leader = self.leadership.read().leader;
        let own = self.identity.member_id;
        let connected = self.connected_since.lock();
        let steady = |id: u64| id == own || connected.get(&id).is_some_and(|since| *since <= began);
        let heard = if leader == own {
            let view = self.view.read();
            let reached = view.cluster.voters().filter(|voter| steady(voter.id)).count();
            view.cluster.is_majority(reached)
        } else {
            steady(leader)
        };
        match *self.elected.lock() {
            _ if leader == 0 && *self.leader_lost.lock() <= began => refusal::DEADLINE,
            _ if leader == 0 => refusal::TIMEOUT,
            Some(elected) if began < elected && elected - began < election * 2 => {
                refusal::TIMEOUT_LEADER_LOSS
            }
            _ if !heard => refusal::TIMEOUT_CONNECTION_LOST,
            _ => refusal::TIMEOUT,
        }
    }

    pub(crate) fn set_leadership(&self, leadership: Leadership, vote: u64) {
        self.vote.store(vote, Ordering::Relaxed);
        if leadership.role == Role::Leader {
            *self.elected.lock() = Some(Instant::now());
        }
        if leadership.leader == 0 && self.leader() != 0 {
            *self.leader_lost.lock() = Instant::now();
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
    pub(crate) async fn await_applied(&self, index: u64) {
        let mut pause = APPLY_PAUSE;
        while self.applied() < index {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(APPLY_PAUSE_MAX);
        }
    }

    /// Number of entries that are committed and not applied.
    pub(crate) fn backlog(&self) -> u64 {
        self.committed.load(Ordering::Relaxed).saturating_sub(self.applied.load(Ordering::Relaxed))
    }

    /// Size above which the ranges of a response are deferred, in bytes.
    pub(crate) fn response_bytes_max(&self) -> usize {
        self.response_limit.get().map_or(usize::MAX, |Callback(limit)| limit())
    }
}

/// Version of the etcd release that this release is compatible with.
pub(crate) fn own_version() -> Version {
    Version::parse(ETCD_VERSION).expect("our own version is one")
}

/// Converts a member for a client response.
pub(crate) fn client_member(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}
