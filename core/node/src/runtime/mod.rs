//! The threads of a member: event loops around the consensus and apply halves of the replica, its WAL and its
//! store.
//!
//! | thread | file | owns | waits for |
//! |---|---|---|---|
//! | raft | `raft_thread`, `raft_loop` | consensus, waiting reads, connections to members | its inbox, messages, the next tick |
//! | log writer | `log_writer` | the WAL | its inbox, `fdatasync` |
//! | applier | `applier` | the store's write side, leases | its inbox |
//! | committer | `committer` | commits, compaction steps | the database's sync |
//! | catch-up | `watch` | history scans for watchers | its wake-up |
//!
//! This module connects the threads and serves client requests (`handle`). It takes no decisions
//! about data. The inboxes are unbounded; `handle` limits the load at admission.

mod access;
mod applier;
mod checkpoints;
mod committer;
mod corruption;
mod disk_alarm;
mod disk_space;
mod handle;
mod leases;
mod log_writer;
mod lost_proposals;
mod maintenance;
mod previous;
mod proposals;
mod quorum;
mod raft_loop;
mod raft_metrics;
mod raft_thread;
mod read_replica;
mod reads;
mod reconfiguration;
mod report;
mod request_metrics;
mod shared;
mod time_slices;
mod transfer;
mod versions;
mod watch;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use stanchion_disk::{Disk, RealDisk};
use stanchion_mvcc::StoreOptions;
use stanchion_peer::{Asker, PeerServer};
use stanchion_raft::Entry;
use stanchion_replica::apply;
use stanchion_replica::boot::{BootError, Bootstrap, Layout, boot};
use stanchion_replica::consensus::{Consensus, ConsensusConfig, ConsensusError, TruncationPolicy};
use stanchion_replica::force::{check_not_interrupted, force_new_cluster};
use stanchion_replica::member::{DatabaseFiles, LogWriter, Retention, StateMachine};
use stanchion_replica::membership::RequestIds;
use stanchion_sync::{Mutex, Queue};
use stanchion_tokens::TokenProvider;

use stanchion_replica::version::Version;

use crate::peers::{Peers, PeersConfig, Questions};
use crate::unix_ms;
use access::Access;
pub use applier::AppliedObserver;
use applier::ApplierLoop;
use committer::{Committer, CommitterInbox};
pub use corruption::CorruptionChecks;
use handle::Handle;
pub(crate) use raft_loop::ToRaft;
pub(crate) use raft_thread::RaftInbox;
use raft_thread::{EndsWithIt, RaftPipeline};
pub use read_replica::{ReadReplica, ReadReplicaConfig};
pub(crate) use reconfiguration::client_member;
pub(crate) use shared::Shared;
use stanchion_member::ETCD_VERSION;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Answer, MemberHandle};
use stanchion_observe::audit::AuditLog;
use stanchion_observe::metrics::Metrics;

/// Configuration of a member's runtime.
#[derive(Clone, Debug)]
pub struct RuntimeConfig {
    /// Data directory.
    pub data_dir: PathBuf,
    /// Directory of the WAL, if it is outside `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// How to initialize an empty data directory.
    pub bootstrap: Bootstrap,
    /// Duration of a raft tick.
    pub tick: Duration,
    /// Election timeout in ticks.
    pub election_ticks: u32,
    /// Timeout of a request.
    pub request_timeout: Duration,
    /// Maximum size of a request with its header, in bytes.
    pub max_request_bytes: usize,
    /// Maximum size of the events that wait for watchers, in bytes.
    pub watch_memory: usize,
    /// Quota of the database in bytes. `None` disables it.
    pub quota_bytes: Option<u64>,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Enables pre-vote.
    pub pre_vote: bool,
    /// Rules for truncating the log.
    pub truncation: TruncationPolicy,
    /// Number of WAL and snapshot files to keep.
    pub retention: Retention,
    /// Maximum time between a write and its commit to the database file.
    pub commit_interval: Duration,
    /// Number of pending operations that triggers a commit.
    pub commit_changes: usize,
    /// Number of rows that one compaction step examines.
    pub compaction_batch: usize,
    /// Pause between two compaction steps.
    pub compaction_pause: Duration,
    /// Interval between lease checkpoints. `None` disables them.
    pub lease_checkpoint_interval: Option<Duration>,
    /// Fill segments of the WAL with zeros before use, see [`stanchion_wal::Options::zero_fill`].
    pub wal_zero_fill: bool,
    /// Write the WAL and the database without syncing to disk.
    pub unsafe_no_fsync: bool,
    /// Remove all other members from the cluster at startup.
    pub force_new_cluster: bool,
    /// Reject membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// Requests that take longer are counted and logged.
    pub warning_apply_duration: Duration,
    /// Do not raise the cluster version and the storage version.
    pub hold_cluster_version: bool,
    /// Schedule of the corruption checks.
    pub corruption: CorruptionChecks,
    /// Shorten the wait before the first election.
    pub initial_election_tick_advance: bool,
    /// Issues and verifies authentication tokens.
    pub token_provider: Arc<TokenProvider>,
    /// Lifetime of a simple token without use.
    pub simple_token_ttl: Duration,
    /// Audit log for alarms that the member raises itself.
    pub audit: Option<AuditLog>,
    /// Follows the applied log.
    pub observer: Option<Arc<dyn AppliedObserver>>,
    /// Configuration of the peer layer.
    pub peers: PeersConfig,
}

/// Replication rate for a lagging member that no quorum depends on, in bytes per second. Four times the bytes
/// appended meanwhile are added.
///
/// The rate gives [`ConsensusConfig::catch_up_bytes`]: 256 KiB in a default tick of 100 ms, which a processor
/// applies in a few milliseconds. No commit waits for the throttled member. The limit ends as soon as a
/// quorum needs it.
const CATCH_UP_RATE: u64 = 2560 << 10;

fn catch_up_bytes(tick: Duration) -> u64 {
    u64::try_from(u128::from(CATCH_UP_RATE) * tick.as_millis() / 1000).unwrap_or(u64::MAX).max(1)
}

/// Reason why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The WAL cannot be written.
    #[error(transparent)]
    Wal(#[from] stanchion_wal::Error),
    /// The log cannot be loaded into raft.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The cluster version is newer than this release.
    #[error(
        "invalid downgrade; server version is lower than determined cluster version (current-server-version: {ETCD_VERSION}, determined-cluster-version: {cluster})"
    )]
    NewerCluster {
        /// The cluster's version.
        cluster: Version,
    },
    /// The store differs from the stores of other members.
    #[error(
        "{local:x} found data inconsistency with peers: {members} have another store at the same revision; find out which is right, then remove the member that is wrong and add it again"
    )]
    Inconsistent {
        /// This member.
        local: u64,
        /// The members that differ.
        members: String,
    },
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] stanchion_mvcc::Error),
    /// The operating system provides no thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// A running member.
#[derive(Debug)]
pub struct Runtime {
    handle: Arc<Handle>,
    peers: Arc<Peers>,
    raft: Option<JoinHandle<()>>,
    others: Vec<JoinHandle<()>>,
    stop: Arc<watch::WatchHub>,
    stop_checkpoints: Arc<Queue<()>>,
}

impl Runtime {
    /// Opens or creates the data directory and starts the threads.
    ///
    /// Must be called within a tokio runtime. Its workers prepare large responses to watchers.
    ///
    /// # Errors
    /// [`StartError`].
    // Each crate that awaits an `async` function compiles its body again. The box keeps the threads out of it.
    pub fn start(
        config: RuntimeConfig,
        metrics: &Arc<Metrics>,
    ) -> Pin<Box<dyn Future<Output = Result<Runtime, StartError>> + Send + '_>> {
        Box::pin(Runtime::start_on(Arc::new(RealDisk), config, metrics))
    }

    /// Same as [`start`](Self::start), with a given disk.
    async fn start_on(
        disk: Arc<dyn Disk>,
        config: RuntimeConfig,
        metrics: &Arc<Metrics>,
    ) -> Result<Runtime, StartError> {
        let config = Arc::new(config);
        let layout = Layout::new(&config.data_dir, config.wal_dir.as_deref());
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let election_ms = millis(config.tick) * u64::from(config.election_ticks);
        let apply_config = apply::Config {
            quota_bytes: config.quota_bytes,
            max_learners: config.max_learners,
            lease: stanchion_lease::Config {
                min_ttl_seconds: (election_ms * 3 / 2).div_ceil(1000).cast_signed(),
                retry_ms: millis(config.request_timeout),
                checkpoint_interval_ms: config.lease_checkpoint_interval.map(millis),
            },
        };
        let store_options = StoreOptions {
            sync: !config.unsafe_no_fsync,
            checkpoint: Some(layout.checkpoint.clone()),
            ..StoreOptions::default()
        };
        let wal_options =
            stanchion_wal::Options::default().sync(!config.unsafe_no_fsync).zero_fill(config.wal_zero_fill);
        let mut booted =
            boot(disk.clone(), &layout, apply_config, &store_options, wal_options, &config.bootstrap)?;
        if let Some(repair) = booted.recovery.as_ref().and_then(|recovery| recovery.repair.as_ref()) {
            tracing::warn!(?repair, "the log's torn end was cut off");
        }
        if let Some(reason) = &booted.unused_checkpoint
            && booted.applier.store().is_checkpoint_due()
        {
            checkpoints::report_unused(&layout.checkpoint, reason);
        }
        disk_space::warn_if_low(&*disk, &layout, booted.start.base.index);
        if let Some(applied) = booted.rebuilt_after {
            tracing::warn!(applied, "the database is missing or old; applying the log behind it");
        }
        if let Some(cluster) = booted.applier.cluster_version().and_then(Version::parse)
            && cluster > versions::own()
        {
            return Err(StartError::NewerCluster { cluster });
        }
        if !config.force_new_cluster {
            check_not_interrupted(&*disk, &layout)?;
        } else if booted.recovery.is_none() {
            // As in etcd. A wrong path must not turn a founder or a joining member into an empty cluster of its own.
            tracing::warn!(data_dir = %config.data_dir.display(), "--force-new-cluster has no effect on a new data directory");
        } else {
            let gone = force_new_cluster(&*disk, &layout, &mut booted)?;
            let gone: Vec<String> = gone.iter().map(|id| format!("{id:x}")).collect();
            tracing::warn!(removed = gone.join(","), "forcing restart member: this member goes on alone");
        }
        let identity = booted.identity;
        if config.corruption.initial && booted.recovery.is_some() {
            let asker = Asker::with_dialler(config.request_timeout, config.peers.dialler.clone());
            corruption::check_before_serving(identity, &booted.applier, &asker).await?;
        }
        // Makes ids differ from those of earlier starts.
        let start_ms = unix_ms();
        let consensus_config = ConsensusConfig {
            election_ticks: config.election_ticks,
            pre_vote: config.pre_vote,
            request_timeout: config.request_timeout,
            read_retry_ticks: u32::try_from(500 / config.tick.as_millis().max(1)).unwrap_or(1).max(1),
            truncation: config.truncation,
            catch_up_bytes: catch_up_bytes(config.tick),
            seed: identity.member_id ^ start_ms,
            start_id: start_ms,
        };
        let consensus = Consensus::new(identity.member_id, &booted.start, &consensus_config)?;
        let start_term = consensus.status().hard_state.term;
        if let Some(observer) = &config.observer {
            let applied = booted.applier.applied().index;
            let entries = booted.start.entries.iter().take_while(|entry| entry.index <= applied);
            let entries: Vec<Entry> = entries.map(Entry::from).collect();
            observer.applied(&entries, booted.applier.store().revision());
        }

        let disk_space = Arc::new(disk_space::DiskSpace::new(&layout, metrics.clone()));
        disk_space.measure(booted.applier.store().size());
        let access = Access::new(
            booted.applier.auth().clone(),
            config.token_provider.clone(),
            config.simple_token_ttl,
        );
        let request_metrics =
            request_metrics::RequestMetrics::new(metrics.clone(), config.warning_apply_duration);
        let shared = Arc::new(Shared::new(identity, &booted.applier, access, request_metrics));
        let watch = watch::WatchHub::new(shared.store.clone(), config.watch_memory);
        let to_raft = Arc::new(RaftInbox::default());
        let network = raft_thread::Network::new()?;
        let peers = Peers::start(
            config.peers.clone(),
            shared.clone(),
            to_raft.clone(),
            booted.snapshots.clone(),
            network.handle().clone(),
        );
        peers.update_members(&booted.committed_members());
        let to_writer = Arc::new(Queue::new());
        let to_applier = Arc::new(Queue::new());
        let to_committer = Arc::new(CommitterInbox::new());
        let clock = Instant::now();
        let applier = Arc::new(Mutex::new(ApplierLoop {
            machine: StateMachine::new(booted.applier, identity.member_id, election_ms),
            inbox: to_applier.clone(),
            raft: Weak::new(),
            to_committer: to_committer.clone(),
            shared: shared.clone(),
            watch: watch.clone(),
            peers: peers.clone(),
            handle: Weak::new(),
            clock,
            observer: config.observer.clone(),
            leases_are_scheduled: false,
            published_settings: u64::MAX,
            apply_metrics: request_metrics::ApplyMetrics::new(metrics.clone(), config.warning_apply_duration),
            files: DatabaseFiles {
                disk: disk.clone(),
                layout,
                options: StoreOptions { restore_threads: restore_threads(), ..store_options },
                snapshots: booted.snapshots.clone(),
            },
        }));
        let raft = raft_loop::RaftLoop::new(
            consensus,
            to_raft.clone(),
            raft_loop::Outlets {
                writer: to_writer.clone(),
                applier: to_applier.clone(),
                committer: to_committer.clone(),
                peers: peers.clone(),
            },
            shared.clone(),
            config.clone(),
        );
        let raft = Arc::new(RaftPipeline::new(raft, to_raft, applier.clone()));
        let log = log_writer::LogThread {
            writer: LogWriter::new(disk, booted.wal, booted.snapshots.clone(), config.retention),
            raft: raft.clone(),
            to_applier: to_applier.clone(),
            metrics: metrics.clone(),
        };
        let proposer =
            proposals::Proposer { shared: shared.clone(), raft: raft.clone(), config: config.clone() };
        let ids = Arc::new(Mutex::new(RequestIds::new(identity.member_id, start_ms)));
        let handle = Arc::new(Handle {
            shared: shared.clone(),
            watch: watch.clone(),
            leases: Arc::new(leases::Leases {
                shared: shared.clone(),
                proposer: proposer.clone(),
                applier: applier::ApplierInbox { applier: applier.clone(), queue: to_applier },
                peers: peers.clone(),
                ids: ids.clone(),
            }),
            proposer,
            to_committer: to_committer.clone(),
            peers: peers.clone(),
            disk: disk_space.clone(),
            ids,
            config: config.clone(),
        });
        {
            let mut applier = applier.lock();
            (applier.handle, applier.raft) = (Arc::downgrade(&handle), Arc::downgrade(&raft));
        }
        let stop_checkpoints = Arc::new(Queue::new());
        let checkpoints = checkpoints::Checkpoints {
            store: shared.store.clone(),
            disk: disk_space.clone(),
            stop: stop_checkpoints.clone(),
            to_committer: to_committer.clone(),
        };
        let committer =
            Committer::new(shared, disk_space, to_committer, to_writer.clone(), config.clone(), clock);
        let spawn = |name: &str, run: Box<dyn FnOnce() + Send>| {
            Builder::new().name(name.to_owned()).spawn(move || {
                let _guard = EndsWithIt;
                run();
            })
        };
        let others = vec![
            spawn("log-writer", Box::new(move || log.run(&to_writer)))?,
            spawn("applier", Box::new(move || ApplierLoop::run(&applier)))?,
            spawn("committer", Box::new(move || committer.run()))?,
            spawn("checkpoints", Box::new(move || checkpoints.run()))?,
            spawn("catch-up", watch::catch_up_loop(watch.clone()))?,
        ];
        let raft = Some(spawn("raft", Box::new(move || raft_thread::run(raft, network)))?);
        if config.initial_election_tick_advance {
            let (ticks, tick) = (config.election_ticks.saturating_sub(2), config.tick);
            tokio::spawn(shorten_first_election(Arc::downgrade(&handle), start_term, ticks, tick));
        }
        tokio::spawn(reads::keep_trimming_cache(Arc::downgrade(&handle.shared.store)));
        tokio::spawn(disk_alarm::keep(Arc::downgrade(&handle)));
        tokio::spawn(quorum::report(Arc::downgrade(&handle), config.peers.election));
        Ok(Runtime { handle, peers, raft, others, stop: watch, stop_checkpoints })
    }

    /// Handle of the member for the crates that serve clients.
    #[must_use]
    pub fn member(&self) -> MemberHandle {
        self.handle.clone()
    }

    /// Handler for requests on the peer port.
    #[must_use]
    pub fn peer_server(&self) -> PeerServer {
        let questions = Questions::new(self.handle.shared.clone(), self.handle.clone());
        PeerServer::new(self.peers.transport().clone(), Arc::new(questions))
    }

    /// Starts a leadership transfer to the voter that has been connected for the longest time. Returns `None`
    /// if this member is not the leader or no voter is connected.
    #[must_use]
    pub fn transfer_leadership(&self) -> Option<Answer<()>> {
        self.handle.transfer_before_stop()
    }

    /// Resolves when this member has been removed from its cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut removed = self.handle.shared.removed.subscribe();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                // The member has stopped for another reason.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Checks the cluster version and the storage version once, then starts a background task that checks
    /// them periodically.
    ///
    /// # Errors
    /// The cluster version could not be set. The background task tries again.
    pub async fn keep_versions(&self) -> Result<(), RpcError> {
        let checked = versions::check(&self.handle).await;
        tokio::spawn(versions::check_periodically(Arc::downgrade(&self.handle)));
        checked
    }

    /// Starts a background task that ends a downgrade once all members run the target version. It checks
    /// every `period`; zero disables it.
    pub fn keep_ending_downgrades(&self, period: Duration) {
        if !period.is_zero() {
            tokio::spawn(versions::keep_ending_downgrades(Arc::downgrade(&self.handle), period));
        }
    }

    /// Starts a background task that adapts the time slices of all threads of the process to the load.
    pub fn keep_adapting_time_slices(&self) {
        tokio::spawn(time_slices::keep_adapting(Arc::downgrade(&self.handle)));
    }

    /// Starts the periodic corruption checks that `checks` enables.
    pub fn keep_comparing(&self, checks: CorruptionChecks) {
        let handle = || Arc::downgrade(&self.handle);
        if let Some(period) = checks.period {
            tokio::spawn(corruption::keep_comparing(handle(), period));
        }
        if let Some(period) = checks.compaction_period {
            tokio::spawn(corruption::keep_comparing_compactions(handle(), period));
        }
    }

    /// Ends all watch streams, and the calls that wait for a lock or an election. Other requests continue.
    pub fn end_watches(&self) {
        self.stop.end_streams();
    }

    /// Stops the threads and commits the database, so that the next start replays fewer entries. Acknowledged
    /// writes are already in the WAL.
    pub fn stop(mut self) {
        self.peers.stop();
        self.stop_checkpoints.push(());
        self.handle.proposer.send(ToRaft::Stop);
        if let Some(raft) = self.raft.take()
            && raft.join().is_err()
        {
            tracing::error!("the raft thread had panicked");
        }
        self.handle.shared.waiters.close();
        self.stop.stop();
        self.handle.stop_threads();
        for thread in self.others.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread had panicked");
            }
        }
        let store = self.handle.shared.store.now();
        if let Err(error) = store.commit().and_then(|_| checkpoints::finish(&store)) {
            tracing::error!(%error, "the last commit of the database failed");
        }
    }
}

/// Number of threads that read a received database. Half of the processors stay free, because the member
/// serves clients meanwhile.
fn restore_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2))
}

/// Term of the first entries of a new cluster. It has no leader.
const FOUNDING_TERM: u64 = 1;

/// Shortens the wait for the first leader once a quorum is connected and no leader is known.
///
/// With pre-vote, this member asks for votes at each of the following ticks. That disturbs no leader. Without it, two
/// ticks of the election timeout remain for a leader to send a heartbeat.
async fn shorten_first_election(handle: Weak<Handle>, start_term: u64, ticks: u32, tick: Duration) {
    let Some(mut active_peers) = handle.upgrade().map(|handle| handle.shared.active_peers.subscribe()) else {
        return;
    };
    while handle.upgrade().is_some_and(|handle| !handle.shared.reaches_quorum()) {
        if active_peers.changed().await.is_err() {
            return;
        }
    }
    let send = |input| match handle.upgrade() {
        Some(handle) if handle.shared.leader() == 0 => {
            handle.proposer.send(input);
            true
        }
        _ => false,
    };
    if !send(ToRaft::AdvanceElection(ticks)) {
        return;
    }
    tracing::info!(
        forward_ticks = ticks,
        active_remote_members = *active_peers.borrow(),
        "initialized peer connections; fast-forwarding election ticks"
    );
    if start_term > FOUNDING_TERM {
        tokio::time::sleep(tick * 2).await;
    }
    for _ in 0..ticks {
        // A candidate that got this member's vote has a newer term. The report then has no effect.
        if !send(ToRaft::LeaderEnded { leader: 0, term: start_term }) {
            return;
        }
        tokio::time::sleep(tick).await;
    }
}

/// Stops the process after an unrecoverable error, so that no further request is acknowledged. A restart
/// recovers from the log.
fn fatal(what: &str, error: &dyn std::fmt::Display) -> ! {
    tracing::error!(%error, "fatal: {what}");
    // The thread that writes log lines needs time to write this one.
    std::thread::sleep(Duration::from_millis(50));
    std::process::exit(1)
}
