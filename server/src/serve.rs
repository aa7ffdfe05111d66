//! Starts and stops a member: threads, listeners and readiness. It leaves the state of the process alone.
//!
//! The work of the threads is in `runtime`, and the handling of requests in `front`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use stanchion_api::membershippb::Attributes;
use stanchion_peer::PeerListener;
use stanchion_replica::observer::Both;
use stanchion_replica::repair::RepairError;
use stanchion_startup::auto_join::{self, AutoJoin};
use stanchion_startup::bootstrap::{begin, new_cluster, report_ignored_members};
use stanchion_startup::log::start_audit_log;
use stanchion_startup::refusal::refused_start;
use stanchion_startup::root_user::RootPassword;
use stanchion_startup::settings::{limits, limits_file, runtime_config, token_provider};
use stanchion_startup::tls::Tls;
use stanchion_startup::{announce, listeners, repair};
use tokio::task::JoinSet;

use crate::config::Config;
use crate::embedded::{Error, Host};
use crate::features::{Backup, http_services, start_tracing};
use crate::front::{EventLoops, Front, Listener, Offer, max_connections, serve, serve_with};
use crate::member::MemberHandle;
use crate::metrics::Metrics;
use crate::runtime::{Runtime, RuntimeConfig, StartError};
use crate::{peers, refusal};

pub use crate::process::run;

/// Time in which a stopping member answers the requests that are under way.
const CLIENTS_LEAVE: Duration = Duration::from_millis(400);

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
    let mut backup = Backup::open(config)?;
    let observers = host.observer.iter().cloned().chain(backup.observer());
    let observer = observers.reduce(|first, second| Arc::new(Both(first, second)));
    let tls = Tls::load(config, &metrics)?;
    let asker = tls.asker(config.request_timeout());
    #[cfg(feature = "tools")]
    crate::features::refuse_v2_keys(config)?;
    let auto_join = AutoJoin::start(config)?;
    let removed = || match auto_join.as_ref().is_some_and(AutoJoin::is_listed) {
        true => Ok(Ending::Rejoin),
        false => Err(Error::Removed),
    };
    let archived = || backup.traces();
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
                Err(allowed.map(|()| Ending::Rejoin).map_err(Error::from))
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
    announce::name_member(&metrics, config, member.standing().member_id);
    for listener in peer_listeners {
        let server = tls.for_peers(runtime.peer_server());
        tokio::spawn(server.serve(listener, std::future::pending()));
    }
    backup.start(config, &member, &metrics)?;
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
        backup.stop();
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
            report_ignored_members(&given, &member, &metrics).await;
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
