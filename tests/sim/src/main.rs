//! Command line of the simulator: runs one seed, many seeds, or the mutation tests of the checkers.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program for the terminal")]

mod options;

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use stanchion_sim::run::{Run, run};
use stanchion_sim::{Outcome, Scenario, replay, report, shrink, timeline};

use options::{Command, Options};

fn main() -> ExitCode {
    // The simulator catches panics of members as results. The report contains their text.
    std::panic::set_hook(Box::new(|_| {}));
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = Options::parse(&arguments).and_then(|options| match options.command {
        Command::Help => {
            println!("{}", options::HELP);
            Ok(true)
        }
        Command::Run => run_one(&options),
        Command::Soak => soak(&options),
        Command::Mutants => mutants(&options),
    });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(wrong) => {
            eprintln!("error: {wrong}\n\n{}", options::HELP);
            ExitCode::from(2)
        }
    }
}

/// Runs one seed and prints the line `trace <hash>` at the end.
fn run_one(options: &Options) -> Result<bool, String> {
    let scenario = match &options.replay {
        Some(path) => replay::read(path).map_err(|wrong| wrong.to_string())?,
        None => options.scenario(options.seed.unwrap_or(1))?,
    };
    let began = Instant::now();
    let run = run(&scenario, options.timeline.is_some());
    let took = began.elapsed();
    if let Some(path) = &options.timeline {
        let page = timeline::page(&format!("seed {}", scenario.seed), &run);
        std::fs::write(path, page).map_err(|e| format!("cannot write {}: {e}", path.display()))?;
    }
    let simulated = Duration::from_micros(run.figures.simulated_us);
    println!("{scenario:?}");
    println!("{} after {simulated:?} simulated in {took:?}: {:?}", ended(&run), run.figures);
    let passed = passed(&run);
    if !passed {
        report_run(&scenario, &run, options)?;
    }
    println!("trace {:016x}", run.hash);
    Ok(passed)
}

/// Prints the report of a failure. On request it also shrinks the scenario and saves it to a file.
fn report_run(scenario: &Scenario, run: &Run, options: &Options) -> Result<(), String> {
    print!("{}", run.story);
    let mut kept = scenario.clone();
    if options.shrink {
        kept = shrink::shrink(scenario);
        println!("shrunk: cargo run --release -p stanchion-sim -- {}", report::replay_arguments(&kept));
    }
    if let Some(dir) = &options.save {
        let path = dir.join(format!("seed-{}.json", scenario.seed));
        replay::write(&path, &kept).map_err(|wrong| wrong.to_string())?;
        println!("kept: cargo run --release -p stanchion-sim -- run --replay {}", path.display());
    }
    Ok(())
}

fn ended(run: &Run) -> &'static str {
    match run.outcome {
        Outcome::Passed => "passed",
        Outcome::NoQuorum => "passed without a quorum in the end",
        Outcome::Failed(_) => "FAILED",
    }
}

fn passed(run: &Run) -> bool {
    !matches!(run.outcome, Outcome::Failed(_))
}

/// Runs many seeds on several threads and prints `seeds: N run, F failed` at the end.
fn soak(options: &Options) -> Result<bool, String> {
    let until = options.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    // Start at an unused seed unless `--seed` is set.
    let first = options.seed.unwrap_or_else(|| {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64 * 1_000_000
    });
    let soak = Soak {
        options,
        began: Instant::now(),
        until,
        first,
        most: options.seeds.unwrap_or(if until.is_some() { u64::MAX } else { 100 }),
        taken: AtomicU64::new(0),
        tally: Mutex::new(Tally::default()),
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..options.threads).map(|_| scope.spawn(|| soak.work())).collect();
        // A panic outside the members is a bug of the simulator itself.
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().map_err(|_| "the simulator panicked".to_owned())?)
    })?;
    let took = soak.began.elapsed().as_secs_f64();
    let Tally { ran, failed, without_quorum, simulated } =
        soak.tally.into_inner().unwrap_or_else(PoisonError::into_inner);
    println!(
        "{:.0} simulated seconds in {took:.1} s, {:.0} per second, from seed {first} on",
        simulated.as_secs_f64(),
        simulated.as_secs_f64() / took
    );
    println!("no quorum: {without_quorum} of {ran} seeds");
    println!("seeds: {ran} run, {failed} failed");
    Ok(failed == 0)
}

/// State shared by the threads of a soak test.
struct Soak<'a> {
    options: &'a Options,
    began: Instant,
    until: Option<Duration>,
    first: u64,
    /// Maximum number of seeds to run.
    most: u64,
    /// Number of seeds that threads have claimed.
    taken: AtomicU64,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    ran: u64,
    failed: u64,
    /// Runs that have passed, but could not check that the cluster serves again.
    without_quorum: u64,
    simulated: Duration,
}

impl Soak<'_> {
    /// Claims and runs seeds until the limit is reached.
    fn work(&self) -> Result<(), String> {
        while self.until.is_none_or(|until| self.began.elapsed() < until) {
            let taken = self.taken.fetch_add(1, Ordering::Relaxed);
            if taken >= self.most {
                break;
            }
            let scenario = self.options.scenario(self.first.wrapping_add(taken))?;
            let run = run(&scenario, false);
            // The lock is held while a failure is printed, so that reports do not interleave.
            let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
            tally.ran += 1;
            tally.without_quorum += u64::from(run.outcome == Outcome::NoQuorum);
            tally.simulated += Duration::from_micros(run.figures.simulated_us);
            if !passed(&run) {
                tally.failed += 1;
                report_run(&scenario, &run, self.options)?;
            }
        }
        Ok(())
    }
}

/// Runs the mutation tests: the known seeds of the list, or a search for all mutants. Prints
/// `mutants: K of K caught` at the end.
#[cfg(feature = "mutants")]
fn mutants(options: &Options) -> Result<bool, String> {
    use stanchion_sim::mutants::{self, Caught};
    let known = mutants::known();
    let (mut caught, mut missed, mut rows) = (0, Vec::new(), Vec::new());
    for mistake in mutants::all() {
        let row = known.iter().find(|known| known.name == mistake.name);
        let (name, first) = (mistake.name.clone(), row.map(|row| row.seed));
        let is_of_mode =
            |it: Scenario| options.damage && it.damage_us.is_some() || options.auto_join && it.auto_join;
        let wanted = match &options.only {
            Some(only) => name.contains(only.as_str()),
            None if options.damage || options.auto_join => {
                first.map(mutants::scenario).is_some_and(is_of_mode)
            }
            None => options.all || first.is_some(),
        };
        if !wanted {
            rows.extend(row.cloned());
            continue;
        }
        let began = Instant::now();
        let last = options.seeds.unwrap_or(300);
        // A change of the simulator can take a seed's luck away. Its range has the kind of scenario that the mutant needs.
        let range = first.map_or(0, |known| known / mutants::STORMS);
        let from = options.seed.unwrap_or((range * mutants::STORMS).max(1));
        let seeds = first.into_iter().chain(from..from + last);
        let found = seeds.map(|seed| (seed, mistake.found_by(&mutants::scenario(seed))));
        let found = found.filter_map(|(seed, what)| Some((seed, what?))).next();
        let took = began.elapsed();
        match found {
            Some((seed, what)) => {
                let what = mutants::one_line(&what);
                println!("{name}: seed {seed}, {:.1} s: {what}", took.as_secs_f64());
                caught += 1;
                rows.push(Caught { name, seed, tenths: took.as_millis() as u64 / 100, what });
            }
            None => {
                println!("{name}: NOT caught by {last} seeds, {:.1} s", took.as_secs_f64());
                missed.push((name, last));
            }
        }
    }
    if let Some(path) = &options.write {
        std::fs::write(path, mutants::page(&rows, &missed))
            .map_err(|e| format!("cannot write {}: {e}", path.display()))?;
    }
    if caught == 0 && missed.is_empty() {
        return Err("no mistake was tried: see `--only` and tests/sim/MUTANTS.md".to_owned());
    }
    println!("mutants: {} of {} caught", caught, caught + missed.len());
    Ok(missed.is_empty())
}

#[cfg(not(feature = "mutants"))]
fn mutants(options: &Options) -> Result<bool, String> {
    let _ = options;
    Err("the deliberate mistakes are not compiled in: build with --features mutants".to_owned())
}
