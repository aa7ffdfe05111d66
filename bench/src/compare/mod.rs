//! Command line of `compare`: choice of servers and scenarios, their order, and the output files.

mod certificates;
mod criterion;
mod limits;
mod plot;
mod scenario;
pub(crate) mod servers;
mod setting;
mod table;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use serde::Serialize;

use self::certificates::Certificates;
use self::limits::{DiskRates, Limits, sync_quantiles_us};
use self::scenario::{Course, Figure, SCENARIOS, Scenario, Target};
use self::servers::{Cluster, Kind};
use self::setting::{At, Delay, Setting};
use self::table::{Group, Run, markdown, short};
use crate::busy::Busy;
use crate::error::Failure;
use crate::page_cache::forget_directory;
use crate::report::Report;

/// Number of cores that other processes may use during a run. Above it, the run is repeated.
const OTHER_CORES_MAX: f64 = 0.2;

/// Duration of the sync measurement before each round. The speed of a shared disk varies from minute to
/// minute.
const SYNCS_OF_A_ROUND: Duration = Duration::from_millis(300);

/// Factor for the measured time while a member is replaced. The new member must serve within that time.
const REPLACEMENT_FACTOR: f64 = 3.0;

/// Compares servers: starts each in turn (A B A B …), runs the same loads, and writes tables and plots.
///
/// Ratios are those of the first server to the last. All connections use loopback.
#[derive(Parser, Clone, Debug)]
#[command(name = "compare", version, subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
struct Args {
    #[command(subcommand)]
    other: Option<Other>,
    /// Server as NAME=PROGRAM; repeatable
    #[arg(long = "server", required = true, value_parser = kind)]
    servers: Vec<Kind>,
    /// Names of scenarios; default: all
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<String>,
    /// Numbers of members
    #[arg(long, value_delimiter = ',', default_value = "1", value_parser = members)]
    members: Vec<usize>,
    /// Use mutual TLS between clients and members, and between members, with generated certificates
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    setting: Setting,
    /// Program that adds the delays of --round-trip and --sync; `tests/conformance/setup delay` builds it
    #[arg(long, default_value = "tests/conformance/.work/bin/delay")]
    delay_program: PathBuf,
    /// Number of threads of the load generator
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    threads: u32,
    /// Numbers of other processes that keep the machine busy during a run
    #[arg(long, value_delimiter = ',', default_value = "0", value_parser = busy)]
    busy: Vec<usize>,
    /// Data directory as NAME=DIRECTORY; repeatable, for example for a disk and a tmpfs
    #[arg(long = "place", value_parser = place)]
    places: Vec<(String, PathBuf)>,
    /// Directory of a control group with a memory limit of 512 MB, for the scenario get-beyond-memory
    #[arg(long)]
    cgroup: Option<PathBuf>,
    /// Number of runs per server and scenario
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of the measured window in seconds
    #[arg(long, default_value_t = 5.0, value_parser = window)]
    seconds: f64,
    /// Length of the warm-up in seconds
    #[arg(long, default_value_t = 1.0)]
    warm_up: f64,
    /// Seconds to measure an empty gRPC server before the first server's run, in scenarios that need it; never
    /// with --tls
    #[arg(long, default_value_t = 1.0)]
    ceiling: f64,
    /// Maximum number of repetitions of a run that other processes disturbed
    #[arg(long, default_value_t = 2)]
    repeats: u32,
    /// Directory for tables, plots and JSON
    #[arg(long, default_value = "target/compare")]
    out: PathBuf,
}

#[derive(Subcommand, Clone, Debug)]
enum Other {
    /// Names and titles of all scenarios
    List,
    /// Print a table of Criterion's results
    Criterion {
        /// Directories with Criterion's results, such as target/criterion
        #[arg(default_value = "target/criterion")]
        directories: Vec<PathBuf>,
    },
}

/// All results, for the JSON file.
#[derive(Serialize)]
struct Record<'a> {
    limits: &'a [(String, Limits)],
    runs: &'a [Run],
}

/// Runs `compare` with the arguments of the process.
pub fn main(
    args: impl IntoIterator<Item = OsString>,
    out: &mut impl Write,
    log: &mut impl Write,
) -> ExitCode {
    let args = Args::try_parse_from(args).unwrap_or_else(|error| error.exit());
    let done = match &args.other {
        Some(Other::List) => {
            let list = SCENARIOS
                .iter()
                .try_for_each(|scenario| writeln!(out, "{:<22}{}", scenario.name, scenario.title));
            list.map_err(|error| Failure::local("writing", &error))
        }
        Some(Other::Criterion { directories }) => criterion::table(directories, out),
        None => compare(&args, out, log),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // If the output is closed, the message cannot be reported.
            let _ = writeln!(log, "compare: {failure}");
            ExitCode::from(if matches!(failure, Failure::Settings(_)) { 2 } else { 1 })
        }
    }
}

fn compare(args: &Args, out: &mut impl Write, log: &mut impl Write) -> Result<(), Failure> {
    let scenarios = chosen(args)?;
    let delay = delay(args)?;
    let load = load_binary()?;
    let places = match &args.places[..] {
        [] => vec![("disk".to_owned(), std::env::temp_dir())],
        places => places.to_vec(),
    };
    let interrupted = interruption()?;
    let certificates = args.tls.then(Certificates::make).transpose()?;
    let mut limits = Vec::new();
    for (name, directory) in &places {
        limits.push((name.clone(), Limits::measure(directory)?));
    }
    let mut runs = Vec::new();
    for (place, directory) in &places {
        let needs_rates = scenarios.iter().any(|scenario| scenario.needs_disk_rates());
        let disk = needs_rates.then(|| DiskRates::measure(directory)).transpose()?;
        let members = args.members.iter();
        for (&members, &busy) in members.flat_map(|members| args.busy.iter().map(move |busy| (members, busy)))
        {
            let certificates = certificates.as_ref();
            let turn = Turn {
                args,
                load: &load,
                certificates,
                delay: delay.as_ref(),
                members,
                busy,
                place,
                disk,
                interrupted: &interrupted,
            };
            // The directory and its files are deleted at the end of this turn.
            let work = tempfile::tempdir_in(directory)
                .map_err(|error| Failure::local(directory.display().to_string(), &error))?;
            for scenario in
                scenarios.iter().filter(|scenario| members > 2 || scenario.course != Course::Replacement)
            {
                turn.rounds(scenario, work.path(), &mut runs, log)?;
                // The files are written after each scenario, so that an interrupted comparison leaves
                // results.
                write_files(args, &scenarios, &limits, &runs)?;
            }
        }
    }
    let text = write_files(args, &scenarios, &limits, &runs)?;
    write!(out, "{text}").map_err(|error| Failure::local("writing", &error))
}

/// Common conditions of several runs.
struct Turn<'a> {
    args: &'a Args,
    load: &'a Path,
    /// Certificates for mutual TLS; `None` without TLS.
    certificates: Option<&'a Certificates>,
    delay: Option<&'a Delay>,
    members: usize,
    busy: usize,
    place: &'a str,
    disk: Option<DiskRates>,
    interrupted: &'a AtomicBool,
}

impl Turn<'_> {
    /// Runs all rounds of a scenario, alternating the servers.
    fn rounds(
        &self,
        scenario: &Scenario,
        work: &Path,
        runs: &mut Vec<Run>,
        log: &mut impl Write,
    ) -> Result<(), Failure> {
        // The disk is the reference of these. etcd would need minutes for them.
        let is_alone = matches!(scenario.course, Course::Addition | Course::LittleMemory);
        let servers = if is_alone { 1 } else { self.args.servers.len() };
        for round in 1..=self.args.rounds as usize {
            for (at, kind) in self.args.servers.iter().enumerate().take(servers) {
                let mut tries = 0;
                let run = loop {
                    let begun = Instant::now();
                    let run = self.one(scenario, kind, work, round, at == 0)?;
                    if self.interrupted.load(Ordering::Relaxed) {
                        return Err(Failure::Interrupted);
                    }
                    progress(log, &run, begun);
                    tries += 1;
                    if run.marked.is_none() || tries > self.args.repeats {
                        break run;
                    }
                };
                runs.push(run);
            }
        }
        Ok(())
    }

    /// Starts one server, measures it and stops it.
    fn one(
        &self,
        scenario: &Scenario,
        kind: &Kind,
        work: &Path,
        round: usize,
        first: bool,
    ) -> Result<Run, Failure> {
        let directory = work.join(format!("{}-{}", scenario.data.unwrap_or("fresh"), kind.name));
        // The empty server has no TLS and no delays, so its figures are no limits for servers with them.
        let has_echo = scenario.echo && first && self.certificates.is_none() && self.delay.is_none();
        let echo = if has_echo { self.args.ceiling } else { 0.0 };
        let sync_p50_us =
            (echo > 0.0).then(|| sync_quantiles_us(work, SYNCS_OF_A_ROUND, [0.5])).transpose()?;
        let bounds = |target: &Target| matches!(target, Target::SyncAndEcho(_));
        let synced_echo_p50_us = (echo > 0.0 && scenario.targets.iter().any(bounds))
            .then(|| self.synced_echo_p50_us(work, echo))
            .transpose()?;
        let mut cluster = Cluster::start(kind, self.members, &directory, self.certificates, self.delay)?;
        if matches!(scenario.course, Course::ColdStart | Course::LittleMemory) {
            self.fill(scenario, &cluster, self.members)?;
            cluster.end();
            forget_directory(&directory)?;
            cluster.cgroup = self.args.cgroup.clone().filter(|_| scenario.course == Course::LittleMemory);
            cluster.start = cluster.restart()?;
        }
        let only = match self.args.setting.at {
            At::All => None,
            at => Some(cluster.find(at == At::Leader)?),
        };
        if scenario.auth {
            cluster.enable_auth()?;
        }
        let busy = Busy::start(self.load, self.busy)?;
        let report = if scenario.course == Course::Replacement {
            self.replacement(scenario, &mut cluster)
        } else {
            let members = self.members;
            let loaded =
                self.load(scenario, &cluster, Load { members, only, echo, seconds: self.args.seconds });
            loaded.and_then(|load| report(scenario.name, load)).and_then(|report| {
                let adds = scenario.course == Course::Addition;
                Ok((report, adds.then(|| cluster.grow_and_shrink()).transpose()?))
            })
        };
        drop(busy);
        let start_seconds = cluster.start.as_secs_f64();
        if scenario.data.is_some() {
            cluster.end();
        } else {
            drop(cluster);
            fs::remove_dir_all(&directory)
                .map_err(|error| Failure::local(directory.display().to_string(), &error))?;
        }
        let (report, join) = report?;
        let late = scenario.course == Course::Replacement
            && join.is_some_and(|join: Duration| join.as_secs_f64() > report.seconds);
        let marked = marks(&report, self.busy)
            .or_else(|| late.then(|| "the new member was not there when the time was over".to_owned()));
        Ok(Run {
            scenario: scenario.name.to_owned(),
            server: kind.name.clone(),
            members: self.members,
            setting: self.args.setting,
            busy: self.busy,
            place: self.place.to_owned(),
            round,
            marked,
            start_seconds,
            join_seconds: join.map(|join| join.as_secs_f64()),
            sync_p50_us: sync_p50_us.map(|[p50]| p50),
            synced_echo_p50_us,
            disk: self.disk.filter(|_| scenario.needs_disk_rates()),
            report,
        })
    }

    /// Measures all members but the last, which is replaced meanwhile. Also returns the duration of the
    /// replacement.
    fn replacement(
        &self,
        scenario: &Scenario,
        cluster: &mut Cluster<'_>,
    ) -> Result<(Report, Option<Duration>), Failure> {
        let members = self.members - 1;
        self.fill(scenario, cluster, members)?;
        let seconds = REPLACEMENT_FACTOR * self.args.seconds;
        let load = self.load(scenario, cluster, Load { members, only: None, echo: 0.0, seconds })?;
        let join = cluster.replace_last();
        // The load generator must end even if the replacement failed.
        let report = report(scenario.name, load);
        Ok((report?, Some(join?)))
    }

    /// Writes the keys of a scenario through the first members, with a short run of its load.
    fn fill(&self, scenario: &Scenario, cluster: &Cluster<'_>, members: usize) -> Result<(), Failure> {
        let short = self
            .command(scenario, cluster, Load { members, only: None, echo: 0.0, seconds: 0.1 })
            .arg("--operations=1")
            .spawn();
        report(scenario.name, short.map_err(|error| self.unstarted(&error))?).map(drop)
    }

    fn unstarted(&self, error: &std::io::Error) -> Failure {
        Failure::local(self.load.display().to_string(), error)
    }

    /// Median response time in microseconds of an echo server that syncs a file in `directory` first.
    fn synced_echo_p50_us(&self, directory: &Path, seconds: f64) -> Result<f64, Failure> {
        let echo = Command::new(self.load)
            .args(["--json", "--ceiling=0"])
            .arg(format!("--duration={seconds}"))
            .arg(format!("--warm-up={}", self.args.warm_up))
            .args([Path::new("echo"), Path::new("--sync-in"), directory])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| self.unstarted(&error))?;
        Ok(report("an echo with a sync", echo)?.kinds[0].p50_us)
    }

    /// Starts the load generator for the first members.
    fn load(&self, scenario: &Scenario, cluster: &Cluster<'_>, load: Load) -> Result<Child, Failure> {
        self.command(scenario, cluster, load).spawn().map_err(|error| self.unstarted(&error))
    }

    fn command(&self, scenario: &Scenario, cluster: &Cluster<'_>, load: Load) -> Command {
        let mut pids: Vec<String> = cluster.pids()[..load.members].iter().map(u32::to_string).collect();
        let mut endpoints: Vec<String> =
            cluster.addresses[..load.members].iter().map(ToString::to_string).collect();
        if let Some(at) = load.only {
            // The CPU time of the other members counts too.
            pids.swap(0, at);
            endpoints = vec![endpoints.swap_remove(at)];
        }
        let mut command = Command::new(self.load);
        command
            .arg("--json")
            .arg(format!("--endpoints={}", endpoints.join(",")))
            .arg(format!("--pids={}", pids.join(",")))
            .args(cluster.relay_pids().iter().map(|pid| format!("--relay-pids={pid}")))
            .arg(format!("--threads={}", self.args.threads))
            .arg(format!("--duration={}", load.seconds))
            .arg(format!("--warm-up={}", self.args.warm_up))
            .arg(format!("--ceiling={}", load.echo))
            .args(self.certificates.iter().flat_map(|files| files.of_client().flags()))
            .args(scenario.auth.then(Cluster::user_flag))
            .args(scenario.load.split(' '))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }
}

/// Parameters of the load generator besides the scenario.
struct Load {
    /// Number of members that get requests.
    members: usize,
    /// Position of the only one of them that gets requests.
    only: Option<usize>,
    /// Duration of the echo measurement in seconds.
    echo: f64,
    seconds: f64,
}

/// Waits for the load generator. Returns its report or its error message.
fn report(name: &str, load: Child) -> Result<Report, Failure> {
    let what = format!("load, {name}");
    let output = load.wait_with_output().map_err(|error| Failure::local(&what, &error))?;
    serde_json::from_slice(&output.stdout).map_err(|_| Failure::Local {
        what,
        reason: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}

/// A flag that becomes true on SIGINT or SIGTERM, so that the started processes are stopped first.
fn interruption() -> Result<Arc<AtomicBool>, Failure> {
    let asked = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&asked))
            .map_err(|error| Failure::local("a handler for signals", &error))?;
    }
    Ok(asked)
}

/// Returns the reason not to trust a result. With `busy` processes, the load by other processes is unknown
/// and not checked.
fn marks(report: &Report, busy: usize) -> Option<String> {
    if let Some(reason) = &report.partial {
        return Some(format!("partial: {reason}"));
    }
    if busy == 0 && report.other_cores > OTHER_CORES_MAX {
        return Some(format!("other processes used {:.2} cores", report.other_cores));
    }
    let refused: u64 = report.errors.values().sum();
    if refused > 0 {
        let message = report.errors.keys().next().cloned().unwrap_or_default();
        return Some(format!("{refused} requests refused, such as {message}"));
    }
    (report.unanswered > 0).then(|| format!("{} operations were not answered in time", report.unanswered))
}

fn progress(log: &mut impl Write, run: &Run, begun: Instant) {
    let figure = |figure| run.figure(figure).map_or_else(|| "-".to_owned(), short);
    // Continues even if the terminal is closed.
    let _ = writeln!(
        log,
        "{} x{} {}{} round {} {}: {}/s, p50 {} ms, p99 {} ms, CPU {} s/100k, {} wake-ups each ({:.0} s){}",
        run.scenario,
        run.members,
        run.place,
        if run.busy > 0 { format!(" busy {}", run.busy) } else { String::new() },
        run.round,
        run.server,
        figure(Figure::Rate),
        figure(Figure::P50),
        figure(Figure::P99),
        figure(Figure::Cpu),
        figure(Figure::WakeUps),
        begun.elapsed().as_secs_f64(),
        run.marked.as_ref().map(|mark| format!(" MARKED: {mark}")).unwrap_or_default()
    );
}

/// Writes tables, plots and JSON. Returns the tables.
fn write_files(
    args: &Args,
    scenarios: &[&Scenario],
    limits: &[(String, Limits)],
    runs: &[Run],
) -> Result<String, Failure> {
    let servers: Vec<String> = args.servers.iter().map(|kind| kind.name.clone()).collect();
    let mut groups: BTreeMap<(usize, usize, usize, &str), Vec<&Run>> = BTreeMap::new();
    for run in runs {
        let at = scenarios.iter().position(|scenario| scenario.name == run.scenario);
        groups.entry((at.unwrap_or_default(), run.members, run.busy, &run.place)).or_default().push(run);
    }
    let groups: Vec<Group<'_>> = groups
        .into_iter()
        .map(|((at, members, busy, place), runs)| Group {
            scenario: scenarios[at],
            members,
            busy,
            place,
            servers: &servers,
            runs,
        })
        .collect();
    let text = markdown(&groups, limits);
    let failed = |error: std::io::Error| Failure::local(args.out.display().to_string(), &error);
    fs::create_dir_all(&args.out).map_err(failed)?;
    fs::write(args.out.join("compare.md"), &text).map_err(failed)?;
    let json = serde_json::to_vec_pretty(&Record { limits, runs });
    fs::write(args.out.join("compare.json"), json.expect("figures have a JSON form")).map_err(failed)?;
    let plots = [
        (Figure::Rate, "rate.svg"),
        (Figure::P50, "p50.svg"),
        (Figure::P99, "p99.svg"),
        (Figure::Cpu, "cpu.svg"),
        (Figure::Memory, "memory.svg"),
    ];
    for (figure, name) in plots {
        if let Some(svg) = plot::svg(&groups, figure) {
            fs::write(args.out.join(name), svg).map_err(failed)?;
        }
    }
    Ok(text)
}

fn chosen(args: &Args) -> Result<Vec<&'static Scenario>, Failure> {
    let can_run = |scenario: &&Scenario| match scenario.course {
        Course::LittleMemory => args.cgroup.is_some(),
        Course::Addition => !args.tls,
        Course::Replacement => args.setting.at == At::All,
        _ => true,
    };
    if args.scenarios.is_empty() {
        return Ok(SCENARIOS.iter().filter(can_run).collect());
    }
    let find = |name: &String| {
        let reason = match SCENARIOS.iter().find(|scenario| scenario.name == name) {
            Some(scenario) if can_run(&scenario) => return Ok(scenario),
            Some(scenario) if scenario.course == Course::Addition => {
                format!("{name} does not run with --tls")
            }
            Some(scenario) if scenario.course == Course::Replacement => {
                format!("{name} does not run with --at")
            }
            Some(_) => format!("{name} needs --cgroup"),
            None => format!("no scenario {name:?}; `compare list` names them"),
        };
        Err(Failure::Settings(reason))
    };
    args.scenarios.iter().map(find).collect()
}

/// Checks the setting. Returns the program for its delays, if it has some.
fn delay(args: &Args) -> Result<Option<Delay>, Failure> {
    if args.setting.at == At::Follower && args.members.contains(&1) {
        return Err(Failure::Settings("--at=follower needs --members of at least 2".to_owned()));
    }
    if args.setting.round_trip_ms > 0 && args.members.iter().all(|&members| members == 1) {
        return Err(Failure::Settings("--round-trip needs --members of at least 2".to_owned()));
    }
    if !args.setting.has_delays() {
        return Ok(None);
    }
    let program = fs::canonicalize(&args.delay_program).map_err(|error| {
        let path = args.delay_program.display();
        Failure::Settings(format!("{path}: {error}; `tests/conformance/setup delay` builds it"))
    })?;
    Ok(Some(Delay { program, setting: args.setting }))
}

/// Path of the load generator from the same build.
fn load_binary() -> Result<PathBuf, Failure> {
    let own = std::env::current_exe().map_err(|error| Failure::local("the own binary", &error))?;
    let load = own.with_file_name("load");
    match load.exists() {
        true => Ok(load),
        false => Err(Failure::Settings(format!("{} is not built: build the whole package", load.display()))),
    }
}

fn kind(text: &str) -> Result<Kind, String> {
    let (name, binary) = text.split_once('=').ok_or("it wants NAME=BINARY")?;
    let binary = fs::canonicalize(binary).map_err(|error| format!("{binary}: {error}"))?;
    Ok(Kind { name: name.to_owned(), binary })
}

fn members(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(members @ 1..=9) => Ok(members),
        _ => Err("it wants 1 to 9".to_owned()),
    }
}

fn window(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 => Ok(seconds),
        _ => Err("it wants a number above 0".to_owned()),
    }
}

fn busy(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(busy @ 0..=64) => Ok(busy),
        _ => Err("it wants 0 to 64".to_owned()),
    }
}

fn place(text: &str) -> Result<(String, PathBuf), String> {
    let (name, directory) = text.split_once('=').ok_or("it wants NAME=DIRECTORY")?;
    let directory = PathBuf::from(directory);
    if !directory.is_dir() {
        return Err(format!("{} is not a directory", directory.display()));
    }
    Ok((name.to_owned(), directory))
}
