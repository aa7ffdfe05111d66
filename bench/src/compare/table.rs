//! Medians, ranges, ratios and verdicts of several runs, as Markdown.

use std::fmt::Write as _;

use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};

use super::limits::{DiskRates, Limits};
use super::scenario::{Figure, Scenario, Target};
use super::setting::Setting;
use crate::proc::SERIAL_THREADS;
use crate::report::Report;
use crate::workloads::maintenance::{DURING, TASK};
use crate::workloads::new_clients::MEANWHILE;
use crate::workloads::range::HOT_KEY;

/// Result of one run of a scenario with one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) scenario: String,
    pub(crate) server: String,
    pub(crate) members: usize,
    pub(crate) setting: Setting,
    /// Number of busy processes during the run.
    pub(crate) busy: usize,
    /// Name of the place of the data directory.
    pub(crate) place: String,
    pub(crate) round: usize,
    /// Reason not to trust the result.
    pub(crate) marked: Option<String>,
    pub(crate) start_seconds: f64,
    /// Duration of a member's replacement, if there was one.
    pub(crate) join_seconds: Option<f64>,
    /// Median of a 4 KiB write with `fdatasync` before the run, in microseconds. Only for scenarios with an
    /// echo server.
    pub(crate) sync_p50_us: Option<f64>,
    /// Median response time of an echo server with such a write, in microseconds.
    pub(crate) synced_echo_p50_us: Option<f64>,
    /// Only for scenarios with a target that refers to them.
    pub(crate) disk: Option<DiskRates>,
    pub(crate) report: Report,
}

/// Median, lowest and highest value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Spread {
    /// Summarizes values; `None` if there are none.
    pub(crate) fn of(figures: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut sorted: Vec<f64> = figures.into_iter().collect();
        sorted.sort_unstable_by(f64::total_cmp);
        let (low, high) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 };
        Some(Spread { median, low, high })
    }
}

impl Run {
    /// A figure of this run; `None` if the run does not have it.
    pub(crate) fn figure(&self, figure: Figure) -> Option<f64> {
        let report = &self.report;
        // Flags may exclude some kinds of operations.
        let first = report.kinds.iter().find(|kind| kind.count > 0).or(report.kinds.first())?;
        let grown = |from: fn(&crate::report::ServerReport) -> u64,
                     to: fn(&crate::report::ServerReport) -> u64| {
            report.servers.iter().map(|server| to(server) as f64 - from(server) as f64).sum::<f64>() / 1024.0
        };
        let p99_ms = |name| report.kind(name).filter(|kind| kind.count > 0).map(|kind| kind.p99_us / 1e3);
        let thread = |name: &str| {
            report.servers.iter().filter_map(|server| server.serial_us.get(name).copied()).reduce(f64::max)
        };
        let [raft, log_writer, applier, committer] = SERIAL_THREADS;
        match figure {
            Figure::Rate => Some(report.rate),
            Figure::P50 => Some(first.p50_us / 1e3),
            Figure::P99 => Some(first.p99_us / 1e3),
            Figure::NewClientsP99 => p99_ms(MEANWHILE),
            Figure::HotKeyP99 => p99_ms(HOT_KEY),
            Figure::TaskP99 => DURING.into_iter().filter_map(p99_ms).reduce(f64::max),
            Figure::Task => {
                let task = report.kind(DURING[0]).and(report.kinds.get(TASK))?;
                (task.count > 0).then_some(task.max_us / 1e6)
            }
            Figure::ReadMax => report.kind("range").map(|kind| kind.max_us / 1e3),
            Figure::Cpu => report.server_cpu_per_100k(),
            Figure::Raft => thread(raft),
            Figure::LogWriter => thread(log_writer),
            Figure::Applier => thread(applier),
            Figure::Committer => thread(committer),
            Figure::SerialCeiling => {
                SERIAL_THREADS.into_iter().filter_map(thread).reduce(f64::max).map(|us| 1e6 / us)
            }
            Figure::EventCpu => {
                let events = report.kind("+ event")?.count as f64;
                let cpu: f64 = report.servers.iter().map(|server| server.cpu_seconds).sum();
                (events > 0.0).then(|| cpu * 1e5 / events)
            }
            Figure::Memory => Some(
                report.servers.iter().map(|server| server.anonymous_bytes as f64).sum::<f64>()
                    / f64::from(1 << 20),
            ),
            Figure::WatcherMemory => {
                let watchers = report.figures.get("watchers")?;
                Some(
                    grown(|server| server.anonymous_bytes_before, |server| server.anonymous_bytes_idle)
                        / watchers,
                )
            }
            Figure::LeaseMemory => {
                let granted = report.kind("grant")?.count as f64;
                let grown = grown(|server| server.anonymous_bytes_first, |server| server.anonymous_bytes);
                // The result is meaningless if the allocator has returned more memory than the leases took.
                (granted > 0.0 && grown > 0.0).then(|| grown / granted)
            }
            Figure::Written => {
                let written: u64 = report.servers.iter().map(|server| server.written_bytes).sum();
                (report.operations > 0).then(|| written as f64 / 1024.0 / report.operations as f64)
            }
            Figure::Syncs => {
                let syncs = report.syncs? as f64;
                (report.operations > 0).then(|| syncs * 100.0 / report.operations as f64)
            }
            Figure::WakeUps => {
                let wake_ups: u64 = report.servers.iter().map(|server| server.wake_ups).sum();
                (report.operations > 0).then(|| wake_ups as f64 / report.operations as f64)
            }
            Figure::QueueWait => {
                let seconds: f64 = report.servers.iter().map(|server| server.queue_seconds).sum();
                (report.operations > 0).then(|| seconds * 1e3 / report.operations as f64)
            }
            Figure::Start => Some(self.start_seconds),
            Figure::Join => self.join_seconds,
        }
    }
}

/// All runs of one scenario with one place and number of members.
pub(crate) struct Group<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) members: usize,
    /// Number of busy processes during the runs.
    pub(crate) busy: usize,
    pub(crate) place: &'a str,
    /// Names of the servers in the order of the command line.
    pub(crate) servers: &'a [String],
    pub(crate) runs: Vec<&'a Run>,
}

impl Group<'_> {
    /// Result of one server. Marked runs are ignored, unless all are marked.
    pub(crate) fn spread(&self, server: &str, figure: Figure) -> Option<Spread> {
        let of = |marked: bool| {
            let runs =
                self.runs.iter().filter(|run| run.server == server && (marked || run.marked.is_none()));
            Spread::of(runs.filter_map(|run| run.figure(figure)))
        };
        of(false).or_else(|| of(true))
    }

    /// Formats the number of members, the place, the use of TLS, the setting and the number of busy processes.
    pub(crate) fn conditions(&self) -> String {
        let plural = |count: usize, end: &'static str| if count == 1 { "" } else { end };
        let mut text = format!("{} member{}, {}", self.members, plural(self.members, "s"), self.place);
        if self.runs.iter().any(|run| run.report.tls) {
            text.push_str(", mutual TLS");
        }
        text.extend(self.runs.first().map(|run| run.setting.words()));
        if self.busy > 0 {
            let _ = write!(text, ", {} busy process{}", self.busy, plural(self.busy, "es"));
        }
        text
    }

    /// Returns the first server's median divided by that of the reference.
    pub(crate) fn ratio(&self, figure: Figure) -> Option<f64> {
        let reference = self.spread(self.servers.last()?, figure)?.median;
        let ours = self.spread(self.servers.first()?, figure)?.median;
        (self.servers.len() > 1 && reference != 0.0).then(|| ours / reference)
    }

    fn ceiling(&self, what: fn(&crate::report::Ceiling) -> f64) -> Option<f64> {
        Spread::of(self.runs.iter().filter_map(|run| run.report.ceiling.as_ref()).map(what))
            .map(|spread| spread.median)
    }

    /// Rate of the first server divided by that of the echo server.
    fn share_of_echo(&self) -> Option<f64> {
        Some(
            self.spread(self.servers.first()?, Figure::Rate)?.median
                / self.ceiling(|ceiling| ceiling.rate)?,
        )
    }

    /// Whether every measured server has an undisturbed run. Otherwise there are no verdicts.
    fn undisturbed(&self) -> bool {
        let clean =
            |server: &String| self.runs.iter().any(|run| run.server == *server && run.marked.is_none());
        self.runs.iter().all(|run| clean(&run.server))
    }

    /// Description of each target, and whether it was met. `all` contains the groups for comparisons between
    /// scenarios.
    pub(crate) fn verdicts(&self, all: &[Group<'_>]) -> Vec<(String, bool)> {
        self.scenario.targets.iter().filter_map(|target| self.verdict(*target, all)).collect()
    }

    fn limits<'l>(&self, limits: &'l [(String, Limits)]) -> Option<&'l Limits> {
        limits.iter().find(|(place, _)| place == self.place).map(|(_, limits)| limits)
    }

    /// Ratio of the first server's result to its own in another scenario with the same place and members.
    fn growth(&self, base: &str, figure: Figure, all: &[Group<'_>]) -> Option<f64> {
        let alike = |group: &&Group<'_>| {
            let conditions = |group: &Group<'_>| (group.members, group.busy, group.place.to_owned());
            group.scenario.name == base && conditions(group) == conditions(self)
        };
        let server = self.servers.first()?;
        let before = all.iter().find(alike)?.spread(server, figure)?.median;
        Some(self.spread(server, figure)?.median / before)
    }

    fn verdict(&self, target: Target, all: &[Group<'_>]) -> Option<(String, bool)> {
        match target {
            Target::AtMost(figure, limit) => {
                let ratio = self.ratio(figure)?;
                Some((format!("{} {ratio:.3}× (≤ {limit})", figure.title()), ratio <= limit))
            }
            Target::AtLeast(figure, limit) => {
                let ratio = self.ratio(figure)?;
                Some((format!("{} {ratio:.2}× (≥ {limit})", figure.title()), ratio >= limit))
            }
            Target::Absolute(figure, limit) => {
                let ours = self.spread(self.servers.first()?, figure)?.median;
                Some((format!("{} {} (≤ {limit})", figure.title(), short(ours)), ours <= limit))
            }
            Target::Growth(base, figure, limit) => {
                let ratio = self.growth(base, figure, all)?;
                Some((format!("{} {ratio:.2}× that of `{base}` (≤ {limit})", figure.title()), ratio <= limit))
            }
            Target::DiskWrite(figure, limit) => {
                let disk = self.runs.first()?.disk?.gigabyte_seconds;
                let ratio = self.spread(self.servers.first()?, figure)?.median / disk;
                let words =
                    format!("{} {ratio:.2}× a synced write of 1 GB, {disk:.2} s (≤ {limit})", figure.title());
                Some((words, ratio <= limit))
            }
            Target::DiskReads(limit) => {
                let disk = self.runs.first()?.disk?.pages_per_second;
                let ratio = self.spread(self.servers.first()?, Figure::Rate)?.median / disk;
                let words =
                    format!("rate {ratio:.2}× the disk's random pages, {disk:.0} a second (≥ {limit})");
                Some((words, ratio >= limit))
            }
            // Several members cannot be compared with a single sync and echo.
            Target::EchoCpu(_) | Target::SyncAndEcho(_) if self.members > 1 => None,
            Target::SyncAndEcho(limit) => {
                let ours = 1e3 * self.spread(self.servers.first()?, Figure::P50)?.median;
                let both = Spread::of(self.runs.iter().filter_map(|run| run.synced_echo_p50_us))?.median;
                let sync = Spread::of(self.runs.iter().filter_map(|run| run.sync_p50_us))?.median;
                let echo = self.ceiling(|ceiling| ceiling.p50_us)?;
                let (ratio, together) = (ours / (sync + echo), ours / both);
                let words = format!(
                    "p50 {ratio:.2}× a bare `fdatasync` and a bare echo, {sync:.0} + {echo:.0} µs (≤ {limit}); {together:.2}× an \
                     echo that syncs, {both:.0} µs"
                );
                Some((words, ratio <= limit))
            }
            Target::EchoCpu(limit) => {
                let ours = self.spread(self.servers.first()?, Figure::Cpu)?.median;
                let ratio = ours / self.ceiling(|ceiling| ceiling.server_cpu_per_100k)?;
                Some((format!("CPU {ratio:.2}× the bare echo's (≤ {limit})"), ratio <= limit))
            }
        }
    }
}

/// Formats a comparison as a Markdown section.
pub(crate) fn markdown(groups: &[Group<'_>], limits: &[(String, Limits)]) -> String {
    let mut text = String::new();
    for (place, limits) in limits {
        let _ = writeln!(
            text,
            "Limits on {place}: a 4 KiB write with `fdatasync` {:.0} µs (p99 {:.0}), memory copied at {:.1} GB/s.",
            limits.sync_p50_us,
            limits.sync_p99_us,
            limits.copy_bytes_per_second / 1e9
        );
    }
    for group in groups {
        let _ = writeln!(
            text,
            "\n**{}** (`{}`), {}\n",
            group.scenario.title,
            group.scenario.name,
            group.conditions()
        );
        figures(&mut text, group);
        let _ = writeln!(text);
        shares(&mut text, group, limits);
        for (words, met) in group.verdicts(groups) {
            let verdict = match (group.undisturbed(), met) {
                (false, _) => "no verdict, all runs of a server are marked",
                (true, true) => "met",
                (true, false) => "**not met**",
            };
            let _ = writeln!(text, "- {verdict}: {words}");
        }
        for run in group.runs.iter().filter(|run| run.marked.is_some()) {
            let reason = run.marked.as_deref().unwrap_or_default();
            let _ = writeln!(text, "- marked: {} in round {}: {reason}", run.server, run.round);
        }
    }
    text
}

fn figures(text: &mut String, group: &Group<'_>) {
    let names = group.servers.join(" | ");
    let _ = writeln!(text, "| | {names} | ratio |\n|---|---|{}", "---|".repeat(group.servers.len()));
    for &figure in Figure::value_variants() {
        let spreads: Vec<_> = group.servers.iter().map(|server| group.spread(server, figure)).collect();
        if spreads.iter().all(Option::is_none) {
            continue;
        }
        let _ = write!(text, "| {} |", figure.title());
        for spread in spreads {
            let _ = match spread {
                Some(Spread { median, low, high }) => {
                    write!(text, " {} ({}–{}) |", short(median), short(low), short(high))
                }
                None => write!(text, " |"),
            };
        }
        let _ = match group.ratio(figure) {
            Some(ratio) => writeln!(text, " {} |", short(ratio)),
            None => writeln!(text, " |"),
        };
    }
}

fn shares(text: &mut String, group: &Group<'_>, limits: &[(String, Limits)]) {
    if let Some(share) = group.share_of_echo() {
        let rate = group.ceiling(|ceiling| ceiling.rate).unwrap_or_default();
        let cpu = group.ceiling(|ceiling| ceiling.server_cpu_per_100k).unwrap_or_default();
        let _ = writeln!(
            text,
            "- {:.0} % of the bare echo's rate ({} calls/s, server CPU {} s per 100,000)",
            100.0 * share,
            short(rate),
            short(cpu)
        );
    }
    let Some(limit) = group.limits(limits) else { return };
    if let Some(rate) = bytes_per_second(group) {
        let share = 100.0 * rate / limit.copy_bytes_per_second;
        let _ = writeln!(
            text,
            "- {:.0} MB/s of values, {share:.1} % of what one thread copies in memory",
            rate / 1e6
        );
    }
}

/// Value bytes per second of the first server, if the workload counts them.
fn bytes_per_second(group: &Group<'_>) -> Option<f64> {
    let first = group.servers.first()?;
    let ours = group.runs.iter().filter(|run| run.server == *first);
    let rate = |run: &&Run| Some(run.report.figures.get("bytes of values")? / run.report.seconds);
    Spread::of(ours.filter_map(rate)).map(|spread| spread.median)
}

/// Formats a number with at least three digits.
pub(crate) fn short(figure: f64) -> String {
    match figure.abs() {
        size if size >= 100.0 => format!("{figure:.0}"),
        size if size >= 10.0 => format!("{figure:.1}"),
        size if size >= 1.0 => format!("{figure:.2}"),
        size if size >= 0.01 || size == 0.0 => format!("{figure:.3}"),
        _ => format!("{figure:.5}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_between_the_lowest_and_the_highest() {
        assert_eq!(Spread::of([3.0, 1.0, 2.0]), Some(Spread { median: 2.0, low: 1.0, high: 3.0 }));
        assert_eq!(Spread::of([4.0, 1.0]).map(|spread| spread.median), Some(2.5));
        assert_eq!(Spread::of([]), None);
    }

    #[test]
    fn figures_have_three_digits() {
        for (figure, text) in [
            (12345.6, "12346"),
            (12.34, "12.3"),
            (1.234, "1.23"),
            (0.1234, "0.123"),
            (0.00123, "0.00123"),
            (0.0, "0.000"),
        ] {
            assert_eq!(short(figure), text);
        }
    }

    #[test]
    fn verdicts_and_tables_follow_from_the_runs() {
        let scenario = scenario(&[
            Target::AtLeast(Figure::Rate, 1.8),
            Target::AtMost(Figure::P99, 0.6),
            Target::EchoCpu(1.8),
        ]);
        let servers = ["ours".to_owned(), "etcd".to_owned()];
        let runs: Vec<Run> = [("ours", 2000.0, None), ("etcd", 1000.0, None), ("ours", 9.0, Some("noise"))]
            .map(|(server, rate, marked)| run(server, rate, marked))
            .into();
        let group = group(&scenario, &servers, &runs);
        let met: Vec<bool> = group.verdicts(&[]).into_iter().map(|(_, met)| met).collect();
        assert_eq!(met, [true, false, true]);
        let limits = Limits { sync_p50_us: 80.0, sync_p99_us: 90.0, copy_bytes_per_second: 1e10 };
        let text = markdown(&[group], &[("disk".to_owned(), limits)]);
        assert!(text.contains("| operations/s | 2000 (2000–2000) | 1000 (1000–1000) | 2.00 |"), "{text}");
        assert!(text.contains("- **not met**: p99, ms 1.000× (≤ 0.6)"), "{text}");
        assert!(text.contains("- marked: ours in round 1: noise"), "{text}");
        assert!(text.contains("50 % of the bare echo's rate"), "{text}");
    }

    #[test]
    fn the_slowest_serial_thread_gives_the_ceiling() {
        let run = run("ours", 1000.0, None);
        let figures =
            [Figure::Raft, Figure::LogWriter, Figure::SerialCeiling].map(|figure| run.figure(figure));
        assert_eq!(figures, [Some(10.0), None, Some(40_000.0)]);
    }

    #[test]
    fn growth_is_over_the_own_figure_elsewhere() {
        let (base, grown) =
            (scenario(&[]), Scenario { name: "t", ..scenario(&[Target::Growth("s", Figure::Rate, 1.5)]) });
        let servers = ["ours".to_owned()];
        let before = [run("ours", 1000.0, None)];
        for (rate, met) in [(1400.0, true), (1600.0, false)] {
            let after = [run("ours", rate, None)];
            let (before, after) = (group(&base, &servers, &before), group(&grown, &servers, &after));
            let verdicts = after.verdicts(std::slice::from_ref(&before));
            assert_eq!(verdicts.iter().map(|(_, met)| *met).collect::<Vec<_>>(), [met]);
            assert!(after.verdicts(&[]).is_empty(), "nothing to be over");
        }
    }

    #[test]
    fn a_put_is_measured_by_a_sync_and_an_echo() {
        let scenario = scenario(&[Target::SyncAndEcho(1.3)]);
        let servers = ["ours".to_owned()];
        let mut run = run("ours", 1000.0, None);
        run.report.kinds[0].p50_us = 120.0;
        run.sync_p50_us = Some(99.0);
        run.synced_echo_p50_us = Some(150.0);
        let verdicts = group(&scenario, &servers, std::slice::from_ref(&run)).verdicts(&[]);
        let words = "p50 1.20× a bare `fdatasync` and a bare echo, 99 + 1 µs (≤ 1.3); 0.80× an echo that syncs, 150 µs";
        assert_eq!(verdicts, [(words.to_owned(), true)]);
    }

    #[test]
    fn bulk_work_is_measured_by_the_disk() {
        let scenario = scenario(&[Target::DiskWrite(Figure::Join, 1.6), Target::DiskReads(0.5)]);
        let servers = ["ours".to_owned()];
        let disk = Some(DiskRates { gigabyte_seconds: 2.0, pages_per_second: 4000.0 });
        let run = Run { disk, join_seconds: Some(3.0), ..run("ours", 1000.0, None) };
        let verdicts = group(&scenario, &servers, std::slice::from_ref(&run)).verdicts(&[]);
        assert_eq!(verdicts.iter().map(|(_, met)| *met).collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn disturbed_runs_are_no_grounds_for_a_verdict() {
        let scenario = scenario(&[Target::AtLeast(Figure::Rate, 1.8)]);
        let servers = ["ours".to_owned(), "etcd".to_owned()];
        let runs = [run("ours", 2000.0, Some("noise")), run("etcd", 1000.0, None)];
        let group = group(&scenario, &servers, &runs);
        let text = markdown(&[group], &[]);
        assert!(text.contains("- no verdict, all runs of a server are marked: operations/s 2.00×"), "{text}");
        assert!(!text.contains("met:"), "{text}");
    }

    fn scenario(targets: &'static [Target]) -> Scenario {
        Scenario {
            name: "s",
            title: "a scenario",
            load: "put",
            echo: true,
            data: None,
            course: super::super::scenario::Course::Steady,
            auth: false,
            targets,
        }
    }

    fn group<'a>(scenario: &'a Scenario, servers: &'a [String], runs: &'a [Run]) -> Group<'a> {
        Group { scenario, members: 1, busy: 0, place: "disk", servers, runs: runs.iter().collect() }
    }

    fn run(server: &str, rate: f64, marked: Option<&str>) -> Run {
        let kind = crate::report::KindReport {
            name: "put".to_owned(),
            count: 10,
            rate,
            mean_us: 1.0,
            min_us: 1.0,
            p50_us: 1.0,
            p90_us: 1.0,
            p99_us: 1.0,
            p999_us: 1.0,
            max_us: 1.0,
        };
        let server_report = crate::report::ServerReport {
            pid: 1,
            cpu_seconds: 1.0,
            cpu_per_100k: 3.0,
            anonymous_bytes_before: 0,
            anonymous_bytes_idle: 0,
            anonymous_bytes_first: 0,
            anonymous_bytes: 1 << 20,
            file_bytes: 0,
            written_bytes: 0,
            wake_ups: 40,
            queue_seconds: 0.0,
            serial_us: [("raft".to_owned(), 10.0), ("applier".to_owned(), 25.0)].into(),
        };
        let ceiling = crate::report::Ceiling {
            rate: 4000.0,
            p50_us: 1.0,
            p99_us: 1.0,
            server_cpu_per_100k: 2.0,
            client_cpu_per_100k: 1.0,
        };
        let report = Report {
            command: String::new(),
            tls: false,
            partial: None,
            seconds: 1.0,
            operations: 10,
            rate,
            unanswered: 0,
            errors: Default::default(),
            kinds: vec![kind],
            figures: Default::default(),
            client_cpu_per_100k: 1.0,
            servers: vec![server_report],
            syncs: None,
            other_cores: 0.0,
            ceiling: Some(ceiling),
        };
        Run {
            scenario: "s".to_owned(),
            server: server.to_owned(),
            members: 1,
            setting: Setting::default(),
            busy: 0,
            place: "disk".to_owned(),
            round: 1,
            marked: marked.map(str::to_owned),
            start_seconds: 0.1,
            join_seconds: None,
            sync_p50_us: None,
            synced_echo_p50_us: None,
            disk: None,
            report,
        }
    }
}
