//! Starts and stops a member: threads, listeners and readiness. It leaves the state of the process alone.
//!
//! The work of the threads is in `runtime`, and the handling of requests in `front`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use stanchion_api::membershippb::Attributes;
use stanchion_disk::RealDisk;
use stanchion_observe::duration;
use stanchion_peer::{Asker, PeerListener};
use stanchion_raft::Entry;
use stanchion_replica::boot::{Bootstrap, Layout, NewCluster};
use stanchion_replica::consensus::TruncationPolicy;
use stanchion_replica::member::Retention;
use stanchion_replica::repair::RepairError;
use stanchion_tokens::TokenProvider;
use stanchion_wal as wal;
use tokio::task::JoinSet;

use crate::announce;
use crate::auto_join::{self, AutoJoin};
#[cfg(feature = "backup")]
use crate::backup::Backup;
use crate::config::{self, Config, ETCD_VERSION, GATES, Stage};
use crate::discovery;
use crate::embedded::{Error, Host};
use crate::existing;
use crate::front::{
    EventLoops, Front, HttpService, Limits, LimitsFile, Listener, Offer, max_connections, memory_limit,
    serve, serve_with,
};
use crate::listeners;
use crate::log::{start_audit_log, start_tracing};
use crate::member::{Budget, MemberHandle};
use crate::metrics::Metrics;
use crate::peers::{self, PeersConfig};
use crate::refusal;
use crate::repair;
use crate::root_user::RootPassword;
use crate::runtime::{AppliedObserver, CorruptionChecks, Runtime, RuntimeConfig, StartError};
use crate::tls::Tls;

pub use crate::process::run;

/// Time in which a stopping member answers the requests that are under way.
const CLIENTS_LEAVE: Duration = Duration::from_millis(400);

/// Smallest size of the entries between two truncations of the log, in bytes. Each truncation delays writes by several syncs.
const SNAPSHOT_BYTES_MIN: u64 = 8 << 20;

/// Runs a member on this thread until it has ended, and reports that to `host`. Returns when its threads, ports and locks are
/// released, so the next call can start it again.
pub(crate) fn run_member(config: &Config, host: &Host) {
    loop {
        let (tokio, mut event_loops) = match start_threads() {
            Ok(started) => started,
            Err(error) => return host.report_end(Err(error.into())),
        };
        let event_loop_threads = event_loops.take_threads();
        let ending = tokio.block_on(serve_member(config, host, event_loops));
        let (rejoins, repairs) = (ending == Ok(Ending::Rejoin), ending == Ok(Ending::Repair));
        if !rejoins && !repairs {
            host.report_end(ending.map(drop));
        }
        // The end of the workers cancels all tasks of the member, and closes its listeners.
        drop(tokio);
        drop(event_loop_threads);
        if repairs {
            tracing::warn!("the member starts again for its repair");
        } else if !rejoins {
            return;
        } else if let Err(error) = auto_join::retire(config) {
            return host.report_end(Err(error.into()));
        }
    }
}

/// Regular end of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// The program has stopped it.
    Stopped,
    /// It was removed or has a damaged log, and `--auto-join` starts it again with a new id.
    Rejoin,
    /// It has found damage, which its next start repairs.
    Repair,
}

/// Starts the workers, and the event loops for clients.
fn start_threads() -> Result<(tokio::runtime::Runtime, EventLoops)> {
    let tokio =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("no worker threads")?;
    // Leave the other cores to clients, peers and the member's own threads.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let event_loops = tokio.block_on(async { EventLoops::start(cores.div_ceil(2)) });
    Ok((tokio, event_loops.context("no serving threads")?))
}

async fn serve_member(config: &Config, host: &Host, event_loops: EventLoops) -> Result<Ending, Error> {
    let max_connections = max_connections()?;
    let token_provider = token_provider(config)?;
    let root_password = config.root_password_file.as_ref();
    let root_password = root_password.map(|file| RootPassword::read(file, config.bcrypt_cost)).transpose()?;
    let limits_file = limits_file(config)?;
    // Bind before opening the data directory, so that a port in use is reported immediately.
    let listeners = listeners::bind(config)?;
    let peer_listeners = listeners::bind_for_peers(config)?;
    let metrics = Arc::new(Metrics::new(config.extensive_metrics).context("metrics")?);
    let (audit, _flush) = start_audit_log(config, &metrics)?.unzip();
    let observers = host.observer.iter().cloned();
    #[cfg(feature = "backup")]
    let backup = config.backup.as_ref().map(Backup::new).transpose()?;
    #[cfg(feature = "backup")]
    let observers = observers.chain(backup.as_ref().map(Backup::observer));
    let observer = observers.reduce(|first, second| Arc::new(Both(first, second)));
    let tls = Tls::load(config, &metrics)?;
    let asker = tls.asker(config.request_timeout());
    #[cfg(feature = "tools")]
    existing::refuse_v2_keys(config)?;
    let auto_join = AutoJoin::start(config)?;
    let removed = || match auto_join.as_ref().is_some_and(AutoJoin::is_listed) {
        true => Ok(Ending::Rejoin),
        false => Err(Error::Removed),
    };
    let archived = || async {
        #[cfg(feature = "backup")]
        if let Some(backup) = &backup {
            return backup.traces().await;
        }
        None
    };
    let not_serving =
        || futures_util::future::join_all(peer_listeners.iter().map(PeerListener::close_connections));
    let beginning = async {
        if let Some(auto_join) = &auto_join {
            return auto_join.begin(&peer_listeners, &tls, &metrics, archived).await;
        }
        tokio::select! {
            begun = begin(config, &asker) => begun,
            _ = not_serving(), if !peer_listeners.is_empty() => unreachable!("it never ends"),
        }
    };
    let (bootstrap, initial_peers) = tokio::select! {
        begun = beginning => begun?,
        () = host.ordered_to_stop() => return Ok(Ending::Stopped),
        never = auto_join::serve_probes(config.auto_join, &listeners, &tls, &metrics) => match never? {},
    };
    let starting = Runtime::start(
        RuntimeConfig {
            audit,
            observer,
            reconciler: auto_join::reconciler(config, auto_join.as_ref()),
            ..runtime_config(config, &tls, bootstrap, initial_peers, token_provider)?
        },
        &metrics,
    );
    let starting = async {
        match starting.await {
            Ok(runtime) => Ok(runtime),
            Err(StartError::Removed) => Err(removed()),
            Err(StartError::Repair(cause @ (RepairError::NeedsNewId { .. } | RepairError::NoDonor))) => {
                let allowed = repair::await_new_id(&cause, config, auto_join.as_ref(), &asker).await;
                Err(allowed.map(|()| Ending::Rejoin))
            }
            Err(error) => Err(Err(refused_start(error, &config.data_dir).into())),
        }
    };
    // A repair may wait for other members.
    let started = tokio::select! {
        biased;
        started = starting => started,
        () = host.ordered_to_stop() => return Ok(Ending::Stopped),
        never = auto_join::serve_probes(true, &listeners, &tls, &metrics) => match never? {},
        _ = not_serving(), if !peer_listeners.is_empty() => unreachable!("it never ends"),
    };
    let runtime = match started {
        Ok(runtime) => runtime,
        Err(ending) => return ending,
    };
    let member = runtime.member();
    announce::member(config, &member);
    name_member(&metrics, config, member.standing().member_id);
    for listener in peer_listeners {
        let server = tls.for_peers(runtime.peer_server());
        tokio::spawn(server.serve(listener, std::future::pending()));
    }
    #[cfg(feature = "backup")]
    let backup = backup.map(|backup| {
        let layout = Layout::new(&config.data_dir, Some(&config.wal_dir));
        backup.start(member.clone(), layout, metrics.clone()).context("no thread for the backup")
    });
    #[cfg(feature = "backup")]
    let backup = backup.transpose()?;
    let mut services = http_services(config, &member, &metrics)?;
    services.extend(host.services.iter().cloned());
    let front = Front::new(
        member.clone(),
        limits(config, max_connections),
        metrics.clone(),
        event_loops,
        host.process_log.clone(),
        services,
    );
    let exporter = start_tracing(config, &front);
    let (stop_serving, stopping) = tokio::sync::watch::channel(false);
    let mut serving = JoinSet::new();
    // Metrics and health probes are served until the member ends, also while the member waits for a quorum.
    let (_keep_metrics, always) = tokio::sync::watch::channel(false);
    let mut serving_metrics = JoinSet::new();
    let (for_metrics, for_clients): (Vec<_>, Vec<_>) =
        listeners.into_iter().partition(|bound| bound.offer == Offer::Metrics);
    for bound in for_metrics {
        tracing::info!(address = bound.address, "serving metrics");
        let security = tls.for_clients(&bound)?;
        serving_metrics.spawn(serve_with(
            front.clone(),
            bound.listener,
            security,
            bound.offer,
            always.clone(),
        ));
    }
    let finish = |runtime: Runtime, ending: Result<Ending, Error>| {
        #[cfg(feature = "backup")]
        if let Some(backup) = backup {
            backup.stop();
        }
        runtime.stop().map_err(Error::from).and(ending)
    };
    let prepare = async {
        let ready = async {
            runtime.await_compatible_peers().await?;
            let client_urls = config.advertise_client_urls.iter().map(ToString::to_string).collect();
            runtime.become_ready(Attributes { name: config.name.clone(), client_urls }).await;
            if let Some(password) = &root_password {
                password.enable_access_control(&member).await;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            ready = ready => ready?,
            never = auto_join::serve_probes(config.auto_join, &for_clients, &tls, &metrics) => match never? {},
            never = peers::report_other_clusters(&asker, &member) => match never {},
        }
        // With --auto-join, the cluster follows the list.
        if auto_join.is_none() {
            let given = new_cluster(config, &config.initial_cluster, &config.initial_cluster_token);
            existing::report_ignored_members(&given, &member, &metrics).await;
        }
        defragment_at_start(&member, config).await;
        anyhow::Ok(())
    };
    let ended = tokio::select! {
        prepared = prepare => prepared.err().map(|error| Err(error.into())),
        ending = await_end(host, &runtime, removed) => Some(ending),
    };
    if let Some(ending) = ended {
        return finish(runtime, ending);
    }

    if host.owns_process() {
        runtime.keep_adapting_time_slices();
    }
    let mut upkeep = JoinSet::new();
    if let Some(file) = limits_file {
        upkeep.spawn(front.clone().limit_with(file).await);
    }
    tracing::info!("ready to serve client requests");
    let addresses: Vec<String> = for_clients.iter().map(|bound| bound.address.clone()).collect();
    for bound in for_clients {
        announce::serving(config, &bound);
        let security = tls.for_clients(&bound)?;
        serving.spawn(serve_with(front.clone(), bound.listener, security, bound.offer, stopping.clone()));
    }
    serving.spawn(serve(front.clone(), Listener::Local(host.clients.clone()), Offer::Grpc, stopping));
    if host.owns_process() {
        announce::greeting(config, &addresses);
    }
    host.report_ready(&member);
    let ending = await_end(host, &runtime, removed).await;
    if host.is_killed() || matches!(ending, Err(Error::Failed(_))) {
        return finish(runtime, ending);
    }
    drop(upkeep);
    // An error means that no listener is left, and the wait below ends as well.
    let _ = stop_serving.send(true);
    front.end_streams();
    runtime.end_watches();
    let clients_leave = tokio::time::sleep(CLIENTS_LEAVE);
    // The others ignore a removed member.
    let transfer = if matches!(ending, Ok(Ending::Stopped | Ending::Repair)) {
        runtime.transfer_leadership()
    } else {
        None
    };
    if let Some(transfer) = transfer {
        // After a timeout the other members elect a leader anyway, only later.
        let handed = tokio::time::timeout(config.election_timeout, transfer).await;
        if let Err(error) = handed.unwrap_or(Err(refusal::TRANSFER_TIMEOUT)) {
            tracing::warn!(%error, "leadership could not be handed over");
        }
    }
    tokio::select! {
        () = async { while serving.join_next().await.is_some() {} } => {}
        () = clients_leave => tracing::warn!("clients were still connected at the end"),
    }
    if let Some(exporter) = exporter {
        exporter.stop().await;
    }
    finish(runtime, ending)
}

/// Waits for a reason to end the member. `removed` selects the reaction to its removal from the cluster.
async fn await_end(
    host: &Host,
    runtime: &Runtime,
    removed: impl Fn() -> Result<Ending, Error>,
) -> Result<Ending, Error> {
    let ending = tokio::select! {
        () = host.ordered_to_stop() => Ok(Ending::Stopped),
        () = runtime.removed() => removed(),
        () = runtime.damaged() => Ok(Ending::Repair),
        fatal = runtime.failed() => Err(fatal.into()),
    };
    if host.is_killed() {
        runtime.halt();
    }
    match &ending {
        // A thread may hang on the failed disk. The program must not wait for it.
        Err(failed @ Error::Failed(_)) => host.report_end(Err(failed.clone())),
        Ok(Ending::Repair | Ending::Rejoin) => host.report_restart(),
        Ok(Ending::Stopped) | Err(_) => {}
    }
    ending
}

/// Passes applied entries on to two observers.
#[derive(Debug)]
struct Both(Arc<dyn AppliedObserver>, Arc<dyn AppliedObserver>);

impl AppliedObserver for Both {
    fn applied(&self, entries: &[Entry], revision: i64) {
        self.0.applied(entries, revision);
        self.1.applied(entries, revision);
    }
}

/// Adds a remedy to an error that prevents the start on this data directory.
fn refused_start(error: StartError, data_dir: &Path) -> anyhow::Error {
    let error = anyhow::Error::from(error);
    let chain: Vec<String> = error.chain().map(ToString::to_string).collect();
    let is = |kind| {
        let io = |cause: &(dyn std::error::Error + 'static)| cause.downcast_ref().map(std::io::Error::kind);
        error.chain().any(|cause| io(cause) == Some(kind))
    };
    let denied = is(std::io::ErrorKind::PermissionDenied);
    let advice = if chain.iter().any(|text| text.contains("locked")) {
        "; another process uses this data directory: stop it, or choose another --data-dir"
    } else if chain
        .iter()
        .any(|text| text.starts_with("storage version") || text.starts_with("invalid downgrade"))
    {
        "; a newer etcd has written it: start that one, and run `etcdctl downgrade enable 3.7` first"
    } else if is(std::io::ErrorKind::StorageFull) {
        "; the disk is full: free some space, but keep the files of this directory"
    } else if denied && !data_dir.exists() {
        let parent = data_dir.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        return anyhow::anyhow!(
            "cannot create {}: no write permission in {}",
            data_dir.display(),
            parent.display()
        );
    } else if denied {
        "; the directory belongs to another user: run as that one, or hand it over (chown -R)"
    } else {
        ""
    };
    error.context(format!("the member cannot start on {}{advice}", data_dir.display()))
}

/// Defragments the database before clients are served if its free space reaches
/// `--bootstrap-defrag-threshold-megabytes`.
async fn defragment_at_start(member: &MemberHandle, config: &Config) {
    let threshold = config.bootstrap_defrag_threshold_bytes;
    let free = match member.status().await {
        Ok(status) => u64::try_from(status.db_size - status.db_size_in_use).unwrap_or(0),
        Err(_) => return,
    };
    if threshold == 0 {
        return;
    }
    if free < threshold {
        tracing::info!(free, threshold, "Skipping defragmentation");
    } else if let Err(error) = member.defragment().await {
        tracing::warn!(%error, "failed to defragment at start");
    }
}

/// Sets the gauges that are constant during the life of the member.
fn name_member(metrics: &Metrics, config: &Config, member_id: u64) {
    metrics.server.version.with_label_values(&[ETCD_VERSION]).set(1);
    metrics.server.id.with_label_values(&[format!("{member_id:x}").as_str()]).set(1);
    for (name, stage, _) in GATES {
        let stage = match stage {
            Stage::Alpha => "ALPHA",
            Stage::Beta => "BETA",
        };
        let on = config.feature_gates.enabled(name);
        metrics.server.feature_enabled.with_label_values(&[*name, stage]).set(i64::from(on));
    }
}

/// Determines how the member starts, and the peers that it knows. Without a log, a running cluster provides
/// its current members.
async fn begin(config: &Config, asker: &Asker) -> Result<(Bootstrap, Vec<(u64, Vec<String>)>)> {
    let has_log = wal::exists(&RealDisk, &Layout::new(&config.data_dir, Some(&config.wal_dir)).wal);
    let has_log = has_log.with_context(|| format!("the log {} cannot be read", config.wal_dir.display()))?;
    if has_log {
        return Ok((
            Bootstrap::New(new_cluster(config, &config.initial_cluster, &config.initial_cluster_token)),
            Vec::new(),
        ));
    }
    config::confirm_advertised(config).await?;
    let (list, token) = discovery::initial_cluster(config).await?;
    let given = new_cluster(config, &list, &token);
    if config.join_existing {
        let joined = peers::join(asker, &given, config.max_learners).await?;
        let id = format!("{:x}", joined.identity.member_id);
        tracing::info!(local_member_id = id, members = joined.others.len() + 1, "joining a running cluster");
        return Ok((Bootstrap::Join(joined.identity), joined.others));
    }
    // An invalid list is reported by the code that uses it.
    let Ok(identity) = given.identity() else { return Ok((Bootstrap::New(given), Vec::new())) };
    peers::check_new(asker, &given, identity.member_id).await?;
    match discovery::await_founders(config, identity.member_id).await {
        Ok(Some(list)) => Ok((Bootstrap::New(new_cluster(config, &list, &token)), Vec::new())),
        Ok(None) => Ok((Bootstrap::New(given), Vec::new())),
        Err(error) => {
            tracing::warn!(token, "failed to bootstrap; discovery token was already used");
            tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
            Err(anyhow::Error::from(error).context("failed to join discovery cluster"))
        }
    }
}

fn runtime_config(
    config: &Config,
    tls: &Tls,
    bootstrap: Bootstrap,
    initial_peers: Vec<(u64, Vec<String>)>,
    token_provider: Arc<TokenProvider>,
) -> Result<RuntimeConfig> {
    let checkpoints = config.feature_gates.enabled("LeaseCheckpoint");
    let (budget, log) = (budget(config), TruncationPolicy::default());
    Ok(RuntimeConfig {
        data_dir: config.data_dir.clone(),
        wal_dir: config.dedicated_wal_dir.then(|| config.wal_dir.clone()),
        bootstrap,
        tick: config.heartbeat_interval,
        election_ticks: u32::try_from(config.election_ticks()).context("--election-timeout")?,
        request_timeout: config.request_timeout(),
        max_request_bytes: config.max_request_bytes,
        budget,
        write_buffer_memory: budget.write_buffer(),
        quota_bytes: config.quota_backend_bytes,
        max_learners: config.max_learners,
        pre_vote: config.pre_vote,
        truncation: TruncationPolicy {
            snapshot_count: config.snapshot_count,
            catch_up_entries: config.snapshot_catchup_entries,
            snapshot_bytes: (budget.log() as u64 / 2).clamp(SNAPSHOT_BYTES_MIN, log.snapshot_bytes),
            log_bytes: log.log_bytes.min(budget.log() as u64 / 2),
        },
        retention: Retention { segments: count(config.max_wals), snapshots: count(config.max_snapshots) },
        commit_interval: config.backend_batch_interval,
        commit_changes: config.backend_batch_limit,
        compaction_batch: config.fixes_compaction_batch.then_some(config.compaction_batch_limit),
        compaction_pause: config.fixes_compaction_pause.then_some(config.compaction_sleep_interval),
        lease_checkpoint_interval: checkpoints.then_some(Duration::from_secs(300)),
        wal_zero_fill: config.wal_zero_fill,
        unsafe_no_fsync: config.unsafe_no_fsync,
        force_new_cluster: config.force_new_cluster,
        strict_reconfig_check: config.strict_reconfig_check,
        warning_apply_duration: config.warning_apply_duration,
        hold_cluster_version: config.hold_cluster_version,
        downgrade_check: (!config.downgrade_check_time.is_zero()).then_some(config.downgrade_check_time),
        auto_compaction: config.auto_compaction,
        auto_free_space: config.auto_free_space,
        corruption: corruption_checks(config),
        scrub_interval: (!config.scrub_interval.is_zero()).then_some(config.scrub_interval),
        repairs_per_day: count(config.max_repairs_per_day),
        initial_election_tick_advance: config.initial_election_tick_advance,
        token_provider,
        simple_token_ttl: config.auth_token_ttl,
        audit: None,
        observer: None,
        reconciler: None,
        peers: PeersConfig {
            advertised: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
            initial_peers,
            election: config.election_timeout,
            request_timeout: config.request_timeout(),
            read_timeout: config.raft_read_timeout,
            write_timeout: config.raft_write_timeout,
            dialler: tls.dialler.clone(),
        },
    })
}

/// Parses `--auth-token` and loads its keys.
pub(crate) fn token_provider(config: &Config) -> Result<Arc<TokenProvider>> {
    let duration = |text: &str| u64::try_from(duration::parse(text).ok()?).ok().map(Duration::from_nanos);
    Ok(Arc::new(TokenProvider::read(&config.auth_token, duration).context("--auth-token")?))
}

fn corruption_checks(config: &Config) -> CorruptionChecks {
    let gates = &config.feature_gates;
    CorruptionChecks {
        initial: gates.enabled("InitialCorruptCheck"),
        period: (!config.corrupt_check_time.is_zero()).then_some(config.corrupt_check_time),
        compaction_period: gates.enabled("CompactHashCheck").then_some(config.compact_hash_check_time),
    }
}

/// Converts a number of files. Values that do not fit mean unlimited.
fn count(files: u64) -> usize {
    usize::try_from(files).unwrap_or(usize::MAX)
}

/// Parses `name=url,name=url,…`. A repeated name adds a URL to the same member.
fn new_cluster(config: &Config, list: &str, token: &str) -> NewCluster {
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for (name, url) in list.split(',').filter_map(|item| item.trim().split_once('=')) {
        match members.iter_mut().find(|(known, _)| known == name) {
            Some((_, urls)) => urls.push(url.to_owned()),
            None => members.push((name.to_owned(), vec![url.to_owned()])),
        }
    }
    NewCluster { token: token.to_owned(), members, name: config.name.clone() }
}

pub(crate) fn limits(config: &Config, max_connections: usize) -> Limits {
    let set = |duration: Duration| (!duration.is_zero()).then_some(duration);
    Limits {
        max_request_bytes: config.max_request_bytes,
        max_txn_ops: config.max_txn_ops,
        max_connections,
        client_memory: budget(config).0,
        max_concurrent_streams: config.max_concurrent_streams,
        watch_progress_interval: config.watch_progress_notify_interval,
        election_timeout: config.election_timeout,
        request_timeout: config.request_timeout(),
        stop_on_defrag: config.feature_gates.enabled("StopGRPCServiceOnDefrag"),
        warn_unary: config.warning_unary_request_duration,
        keepalive_min: config.grpc_keepalive_min_time,
        keepalive_interval: set(config.grpc_keepalive_interval),
        keepalive_timeout: set(config.grpc_keepalive_timeout).unwrap_or(Duration::from_secs(20)),
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        gateway: config.enable_grpc_gateway,
        bcrypt_cost: config.bcrypt_cost,
        client_cert_auth: config.client_tls.client_cert_auth,
    }
}

/// Starts the enabled HTTP services of other crates.
#[cfg_attr(not(any(feature = "console", feature = "v2")), expect(unused, reason = "there are none"))]
fn http_services(
    config: &Config,
    member: &MemberHandle,
    metrics: &Arc<Metrics>,
) -> Result<Vec<Arc<dyn HttpService>>> {
    let mut services: Vec<Arc<dyn HttpService>> = Vec::new();
    #[cfg(feature = "console")]
    if config.enable_console {
        services.push(crate::console::start(config, member.clone(), metrics.clone())?);
    }
    #[cfg(feature = "v2")]
    if config.enable_v2 {
        let settings = stanchion_v2::Settings {
            memory: budget(config).events(),
            request_timeout: config.request_timeout(),
            compacts: config.v2_compacts,
        };
        services.push(Arc::new(stanchion_v2::V2::start(member.clone(), metrics.clone(), settings)));
    }
    Ok(services)
}

/// Converts `--client-memory-percent` to bytes.
pub(crate) fn budget(config: &Config) -> Budget {
    let percent = config.client_memory_percent;
    let bytes = if percent == 0 { u64::MAX } else { (memory_limit() / 100).saturating_mul(percent) };
    Budget(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Reads the file of `--limits-file`.
pub(crate) fn limits_file(config: &Config) -> Result<Option<LimitsFile>> {
    let read = config.limits_file.as_deref().map(LimitsFile::read).transpose();
    read.map_err(|error| anyhow::anyhow!("--limits-file {error}"))
}
