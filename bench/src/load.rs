//! Command line of `load`.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::address::{Address, TlsFiles};
use crate::arrival::Spread;
use crate::busy;
use crate::cluster::Cluster;
use crate::echo::{self, EchoProcess};
use crate::engine::{self, Plan, Workload, runtime};
use crate::error::Failure;
use crate::pause::Pause;
use crate::proc::Watched;
use crate::report::{Ceiling, Report};
use crate::workloads::put::Put;
use crate::workloads::{
    Common, churn, kube, lease, list, maintenance, mixed, new_clients, put, range, txn, watch,
};

/// Exit status for partial figures. Status 1 means no figures, and 2 invalid flags.
pub const EXIT_PARTIAL: u8 = 3;

/// Warm-up before the echo measurement (`--ceiling`).
const CEILING_WARM_UP: Duration = Duration::from_millis(300);

/// Load generator for etcd v3 endpoints. It measures rates and latencies as clients see them.
///
/// Without --rate the loop is closed: each client sends its next request after a response. With --rate the
/// loop is open: operations are due at that rate even if the server is slower, and latencies count from the
/// due time. Exit status: 0 = success, 1 = no figures, 2 = wrong flags, 3 = partial figures.
#[derive(Parser, Clone, Debug)]
#[command(name = "load", version, args_override_self = true)]
struct Args {
    /// Client URLs of the members; connections are spread over them
    #[arg(long, global = true, default_value = "http://127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: TlsFiles,
    /// NAME:PASSWORD, for a cluster with authentication
    #[arg(long, global = true)]
    user: Option<String>,
    /// Total number of HTTP/2 connections
    #[arg(long, global = true, default_value_t = 1, value_parser = positive)]
    connections: usize,
    /// Number of clients; each has one active operation at a time
    #[arg(long, global = true, default_value_t = 1, value_parser = positive)]
    clients: usize,
    /// Number of threads of this program
    #[arg(long, global = true, default_value_t = 1, value_parser = positive)]
    threads: usize,
    /// Operations per second in an open loop
    #[arg(long, global = true, value_parser = rate)]
    rate: Option<f64>,
    /// Milliseconds between an answer and the client's next request in a closed loop, such as 5-50
    #[arg(long, global = true, conflicts_with = "rate")]
    pause: Option<Pause>,
    /// Distribution of the arrivals in an open loop
    #[arg(long, global = true, value_enum, default_value_t = Spread::Constant)]
    arrivals: Spread,
    /// Length of the warm-up in seconds
    #[arg(long, global = true, default_value = "2", value_parser = seconds)]
    warm_up: Duration,
    /// Length of the measured window in seconds
    #[arg(long, global = true, default_value = "10", value_parser = seconds)]
    duration: Duration,
    /// Maximum number of operations, warm-up included
    #[arg(long, global = true)]
    operations: Option<u64>,
    /// Time limit in seconds for responses after the window
    #[arg(long, global = true, default_value = "10", value_parser = seconds)]
    drain: Duration,
    /// Prefix of all written keys
    #[arg(long, global = true, default_value = "load/", value_parser = prefix)]
    prefix: String,
    /// Write even if the cluster contains keys outside the prefix
    #[arg(long, global = true)]
    beside_foreign_keys: bool,
    /// Seed of all random choices
    #[arg(long, global = true, default_value_t = 1)]
    seed: u64,
    /// Seconds to measure an empty gRPC server with the same clients, as the limit of this machine; 0 = none
    #[arg(long, global = true, default_value = "2", value_parser = seconds)]
    ceiling: Duration,
    /// Process ids of the servers on this machine, in the order of the endpoints, to report their CPU time,
    /// memory and syncs
    #[arg(long, global = true, value_delimiter = ',')]
    pids: Vec<u32>,
    /// Process ids of relays in front of the servers; their CPU time counts neither as the servers' nor as a disturbance
    #[arg(long, global = true, value_delimiter = ',')]
    relay_pids: Vec<u32>,
    /// Print the report as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    work: Work,
}

#[derive(Subcommand, Clone, Debug)]
enum Work {
    /// Single puts
    Put(put::PutArgs),
    /// Reads: points, spans, pages, counts
    Range(range::RangeArgs),
    /// Puts and reads at any ratio
    Mixed(mixed::MixedArgs),
    /// Transactions: one put, compare-and-swap, many operations
    Txn(txn::TxnArgs),
    /// Leases: grant, keep alive, expire
    Lease(lease::LeaseArgs),
    /// Watch fan-out: from a put to the event at every watcher
    Watch(watch::WatchArgs),
    /// The request mix of kube-apiserver
    Kube(kube::KubeArgs),
    /// Compactions, defragmentations or snapshots during puts and reads
    Maintenance(maintenance::MaintenanceArgs),
    /// All keys, in pages or in one response
    List(list::ListArgs),
    /// A new connection for each read
    Churn(churn::ChurnArgs),
    /// Puts, while new clients connect or log in
    NewClients(new_clients::NewClientsArgs),
    /// The empty gRPC server alone
    Echo(echo::Settings),
    /// Runs the empty gRPC server; for internal use
    #[command(name = echo::SUBCOMMAND, hide = true)]
    EchoServer(echo::Settings),
    /// Keeps a processor busy; started by `compare`
    #[command(name = busy::SUBCOMMAND, hide = true)]
    Busy,
}

/// Checks that `load` accepts these flags and this workload.
#[cfg(test)]
pub(crate) fn check<'a>(args: impl IntoIterator<Item = &'a str>) -> Result<(), clap::Error> {
    Args::try_parse_from(std::iter::once("load").chain(args)).map(|_| ())
}

/// Runs `load` with the arguments of the process.
pub fn main(
    args: impl IntoIterator<Item = OsString>,
    out: &mut impl Write,
    log: &mut impl Write,
) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let command = args.iter().skip(1).map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let parsed = Args::try_parse_from(&args).unwrap_or_else(|error| error.exit());
    // If the output is closed, an error cannot be reported.
    match run(&parsed, command, out) {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(report)) => {
            let _ = if parsed.json {
                serde_json::to_string(&report).map_err(Into::into).and_then(|json| writeln!(out, "{json}"))
            } else {
                write!(out, "{report}")
            };
            if report.partial.is_some() { ExitCode::from(EXIT_PARTIAL) } else { ExitCode::SUCCESS }
        }
        Err(failure) => {
            let _ = writeln!(log, "load: {failure}");
            ExitCode::from(if matches!(failure, Failure::Settings(_)) { 2 } else { 1 })
        }
    }
}

fn run(args: &Args, command: String, out: &mut impl Write) -> Result<Option<Report>, Failure> {
    let common = Common { prefix: args.prefix.clone(), seed: args.seed };
    let report = match &args.work {
        Work::Put(work) => measure(args, command, work.workload(&common)),
        Work::Range(work) => measure(args, command, work.workload(&common)?),
        Work::Mixed(work) => measure(args, command, work.workload(&common)?),
        Work::Txn(work) => measure(args, command, work.workload(&common)),
        Work::Lease(work) => measure(args, command, work.workload(&common)),
        Work::Watch(work) => measure(args, command, work.workload(&common)?),
        Work::Kube(work) => measure(args, command, work.workload(&common)),
        Work::Maintenance(work) => measure(args, command, work.workload(&common)?),
        Work::List(work) => measure(args, command, work.workload(&common)),
        Work::Churn(work) => measure(args, command, work.workload(&common)),
        Work::NewClients(work) => measure(args, command, work.workload(&common)),
        Work::Echo(settings) => echo_alone(args, settings, command),
        Work::Busy => busy::run(),
        Work::EchoServer(settings) => return echo::serve(settings, out).map(|()| None),
    };
    report.map(Some)
}

fn plan(args: &Args, cluster: &Cluster) -> Result<Plan, Failure> {
    if args.threads > args.clients {
        return Err(Failure::Settings(format!("{} threads for {} clients", args.threads, args.clients)));
    }
    if args.connections > args.clients {
        let Args { connections, clients, .. } = args;
        return Err(Failure::Settings(format!(
            "{connections} connections for {clients} clients: some would idle"
        )));
    }
    let servers = args.pids.iter().enumerate().map(|(at, &pid)| {
        let address = cluster.addresses().get(at).cloned();
        Watched { pid, address }
    });
    Ok(Plan {
        threads: args.threads,
        connections: args.connections,
        clients: args.clients,
        rate: args.rate.map(|rate| (rate, args.arrivals)),
        pause: args.pause,
        warm_up: args.warm_up,
        duration: args.duration,
        operations: args.operations,
        drain: args.drain,
        seed: args.seed,
        // The report only has the first ones.
        servers: servers.chain(args.relay_pids.iter().map(|&pid| Watched { pid, address: None })).collect(),
    })
}

fn measure<W: Workload>(args: &Args, command: String, workload: W) -> Result<Report, Failure> {
    let workload = Arc::new(workload);
    let kinds = workload.kinds();
    let runtime = runtime()?;
    let (cluster, plan) = runtime.block_on(async {
        let addresses = Address::parse(&args.endpoints, &args.tls)?;
        let cluster = Cluster::reach(addresses, args.user.as_deref()).await?;
        let plan = plan(args, &cluster)?;
        if !args.beside_foreign_keys {
            cluster.refuse_foreign_keys(&args.prefix).await?;
        }
        workload.prepare(&cluster).await?;
        Ok::<_, Failure>((cluster, plan))
    })?;
    // Closes the connections that were used for preparation.
    drop(runtime);
    let ceiling = if args.ceiling.is_zero() { None } else { Some(echo_ceiling(args)?) };
    let outcome = engine::run(&cluster, &plan, workload)?;
    let report = Report::new(command, &kinds, &args.pids, &outcome, ceiling);
    Ok(Report { tls: cluster.uses_tls(), ..report })
}

/// Size of the echo server's values in bytes: that of a typical put.
const ECHO_VALUE_SIZE: usize = 256;

/// Measures puts on an echo server. The settings are those of the run, except for the rate, which is not
/// limited.
fn echo_outcome(
    args: &Args,
    settings: &echo::Settings,
    warm_up: Duration,
    duration: Duration,
) -> Result<(u32, engine::Outcome), Failure> {
    let echo = EchoProcess::start(settings)?;
    let runtime = runtime()?;
    let addresses = Address::parse(std::slice::from_ref(&echo.endpoint), &TlsFiles::default())?;
    let cluster = runtime.block_on(Cluster::reach(addresses, None))?;
    let mut plan = plan(args, &cluster)?;
    plan.servers = vec![Watched { pid: echo.pid(), address: None }];
    (plan.rate, plan.pause, plan.operations) = (None, None, None);
    (plan.warm_up, plan.duration) = (warm_up, duration);
    let common = Common { prefix: args.prefix.clone(), seed: args.seed };
    let outcome = engine::run(&cluster, &plan, Arc::new(Put::of_size(&common, settings.value_size)))?;
    match outcome.cut_short {
        Some(failure) => Err(failure),
        None => Ok((echo.pid(), outcome)),
    }
}

fn echo_ceiling(args: &Args) -> Result<Ceiling, Failure> {
    let settings = echo::Settings { value_size: ECHO_VALUE_SIZE, sync_in: None };
    let (pid, outcome) = echo_outcome(args, &settings, CEILING_WARM_UP, args.ceiling)?;
    let report = Report::new(String::new(), &["put"], &[pid], &outcome, None);
    Ok(Ceiling {
        rate: report.rate,
        p50_us: report.kinds[0].p50_us,
        p99_us: report.kinds[0].p99_us,
        server_cpu_per_100k: report.servers[0].cpu_per_100k,
        client_cpu_per_100k: report.client_cpu_per_100k,
    })
}

fn echo_alone(args: &Args, settings: &echo::Settings, command: String) -> Result<Report, Failure> {
    let (pid, outcome) = echo_outcome(args, settings, args.warm_up, args.duration)?;
    Ok(Report::new(command, &["put"], &[pid], &outcome, None))
}

fn positive(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("it must be at least 1".to_owned()),
        Ok(number) => Ok(number),
        Err(error) => Err(format!("{error}")),
    }
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= 1e7 => Ok(rate),
        Ok(rate) => Err(format!("{rate} operations a second: it wants more than 0, at most 10 million")),
        Err(error) => Err(format!("{error}")),
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.0..=1e6).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        Ok(seconds) => Err(format!("{seconds} seconds: it wants 0 to a million")),
        Err(error) => Err(format!("{error}")),
    }
}

fn prefix(text: &str) -> Result<String, String> {
    match text {
        "" => Err("an empty prefix would take every key for its own".to_owned()),
        _ => Ok(text.to_owned()),
    }
}
