//! `stanchion standby`: follows the archive of a cluster and serves its data. After a promotion, the same command runs the
//! first member of a new cluster.
//!
//! `stanchion-standby` has the work. A promotion only records the decision. Then the process replaces itself, and its next
//! start finishes the data directory and runs the server. So an interruption at any time is a restart.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use stanchion_backup::service::open_archive;
use stanchion_disk::{Disk, RealDisk};
use stanchion_node::runtime::ReadReplicaConfig;
use stanchion_replica::boot::NewCluster;
use stanchion_standby::arguments::is_same_place;
pub use stanchion_standby::arguments::{USAGE, parse, wants_help};
use stanchion_standby::pages::{Health, Promotion};
use stanchion_standby::promotion::finish;
use stanchion_standby::record::Places;
use stanchion_standby::service::{Settings, Standby};
use stanchion_startup::auto_join::turn_clients_away;
use stanchion_startup::log::{start_audit_log, start_log};
use stanchion_startup::settings::{budget, limits, limits_file, token_provider};
use stanchion_startup::tls::Tls;
use stanchion_system::mapped::read_errors_as_zeros;
use stanchion_wal::{Options, Prepare};
use tokio::task::JoinSet;

use crate::config::{Config, Notice};
use crate::features::start_tracing;
use crate::front::{Awaited, EventLoops, Front, HttpService, Servers, raise_limit};
use crate::lifecycle::{Signals, Stop, extend_start, lock_memory, notify_ready};
use crate::listeners;
use crate::logging::Control;
use crate::metrics::Metrics;
use crate::serve;

/// Time for which clients wait while a new standby reads its first data without an error. Then it refuses them with the reason.
const FIRST_DATA_WAIT: Duration = Duration::from_secs(2);

/// Time for calls to finish after the signal to stop or a promotion.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the standby of the archive `from`, or the member that it has become, until a signal stops it.
///
/// # Errors
/// The error that prevents the start, with a remedy.
pub fn run(from: &str, config: &Config, notices: &[Notice]) -> Result<Stop> {
    if config.backup.as_ref().is_some_and(|backup| is_same_place(&backup.to, from)) {
        bail!(
            "--backup-to names the archive of --from; each cluster needs an archive of its own, so choose another one"
        );
    }
    let cluster = cluster(config)?;
    let wal_dir = config.dedicated_wal_dir.then_some(config.wal_dir.as_path());
    let places = Places::new(&config.data_dir, wal_dir);
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let options = Options::default().prepare(Prepare::OnDemand);
    let promoted = finish(&disk, &places, &cluster, options);
    if promoted.with_context(|| format!("cannot promote {}", config.data_dir.display()))?.is_some() {
        return serve::run(config, notices);
    }
    let logging = start_log(config, notices)?;
    let settings = settings(from, config, places, &cluster)?;
    let max_connections = raise_limit()?;
    read_errors_as_zeros().context("SIGBUS cannot be handled")?;
    if config.memory_mlock {
        lock_memory()?;
    }
    let tokio =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("no worker threads")?;
    let stop = tokio.block_on(follow(config, disk, settings, max_connections, logging.control()))?;
    // A read of the archive must not delay the end.
    tokio.shutdown_background();
    match stop {
        Some(stop) => Ok(stop),
        None => {
            drop(logging);
            replace_process()
        }
    }
}

/// The cluster after a promotion: this member alone.
fn cluster(config: &Config) -> Result<NewCluster> {
    if config.join_existing {
        bail!("a standby cannot join a cluster; leave out --initial-cluster-state");
    }
    let urls = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    Ok(NewCluster {
        token: config.initial_cluster_token.clone(),
        members: vec![(config.name.clone(), urls)],
        name: config.name.clone(),
    })
}

fn settings(from: &str, config: &Config, places: Places, cluster: &NewCluster) -> Result<Settings> {
    let (key_file, credentials_file) = (&config.backup_key_file, &config.backup_credentials_file);
    let (target, keys) = open_archive("--from", from, key_file.as_deref(), credentials_file.as_deref())?;
    Ok(Settings {
        places,
        address: from.to_owned(),
        target,
        keys,
        scrub_interval: Some(config.scrub_interval).filter(|interval| !interval.is_zero()),
        replica: ReadReplicaConfig {
            identity: cluster.identity()?,
            token_provider: token_provider(config)?,
            simple_token_ttl: config.auth_token_ttl,
            budget: budget(config),
            warning_apply_duration: config.warning_apply_duration,
            audit: None,
        },
    })
}

/// Runs the standby. Returns `None` after a promotion.
async fn follow(
    config: &Config,
    disk: Arc<dyn Disk>,
    mut settings: Settings,
    max_connections: usize,
    log: Control,
) -> Result<Option<Stop>> {
    let mut signals = Signals::install().context("signals cannot be handled")?;
    let mut starting = JoinSet::new();
    starting.spawn(extend_start());
    let listeners = listeners::bind(config)?;
    let metrics = Arc::new(Metrics::new(config.extensive_metrics).context("metrics")?);
    let tls = Tls::load(config)?;
    let _certificates = tls.follow(&metrics);
    let (audit, _flush) = start_audit_log(config, &metrics)?.unzip();
    settings.replica.audit = audit;
    let standby = Standby::start(disk, settings, metrics.clone())
        .with_context(|| format!("the standby cannot start on {}", config.data_dir.display()))?;
    let mut served = standby.member.clone();
    let refusing = async {
        let mut condition = standby.condition.clone();
        let _ = tokio::time::timeout(FIRST_DATA_WAIT, condition.wait_for(|now| now.error.is_some())).await;
        turn_clients_away(&listeners, &tls, &metrics, Awaited::Data(Arc::new(standby.clone()))).await
    };
    // A standby that starts with data refuses no client.
    let member = tokio::select! {
        biased;
        stop = signals.stop() => return Ok(Some(stop)),
        member = served.wait_for(Option::is_some) => member.ok().and_then(|member| member.clone()),
        never = refusing => match never? {},
    };
    let member = member.context("the standby has ended")?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let event_loops = EventLoops::start(cores.div_ceil(2)).context("no serving threads")?;
    let pages: Vec<Arc<dyn HttpService>> = vec![
        Arc::new(Health { standby: standby.clone(), member: member.clone() }),
        Arc::new(Promotion { standby: standby.clone() }),
    ];
    let limits = limits(config, max_connections);
    let front = Front::new(
        crate::member::Backend::Standby(member.clone()),
        limits,
        metrics,
        event_loops,
        Some(log),
        pages,
    );
    let mut upkeep = JoinSet::new();
    if let Some(file) = limits_file(config)? {
        upkeep.spawn(front.clone().limit_with(file).await);
    }
    let exporter = start_tracing(config, &front);
    let mut servers = Servers::new(front);
    for bound in listeners {
        tracing::info!(address = bound.address, "serving reads of the standby");
        let security = tls.for_clients(&bound)?;
        servers.add(bound.listener, security, bound.offer);
    }
    drop(starting);
    notify_ready();
    let mut condition = standby.condition.clone();
    let stop = tokio::select! {
        stop = signals.stop() => Some(stop),
        promoted = condition.wait_for(|condition| condition.promotion.is_some()) => {
            promoted.context("the standby has ended")?;
            None
        }
    };
    tracing::info!(reason = stop.map_or("promotion", Stop::name), "the standby ends");
    servers.begin_stop();
    member.end_streams();
    servers.finish(tokio::time::sleep(FINISH_TIMEOUT)).await;
    if let Some(exporter) = exporter {
        exporter.stop().await;
    }
    Ok(stop)
}

/// Starts this program again with the same arguments and process id. This releases the database also if a slow client still
/// reads it.
fn replace_process() -> Result<Stop> {
    let mut args = env::args_os();
    // On Linux, this path names the running program also after an upgrade has replaced its file.
    let program = if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { env::current_exe()? };
    let mut command = Command::new(program);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    let error = command.args(args).exec();
    Err(error).context("the standby is promoted, but the server cannot start; start the same command again")
}
