//! Scenarios of `compare`: the command line of `load`, and the targets for the first server.

/// A measured figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Figure {
    /// Operations per second.
    Rate,
    /// Median latency of the workload's first kind of operation, in milliseconds.
    P50,
    /// 99th percentile of the same, in milliseconds.
    P99,
    /// 99th percentile of puts while new clients connect or log in, in milliseconds.
    NewClientsP99,
    /// 99th percentile of the reads of one key that is in memory, in milliseconds.
    HotKeyP99,
    /// 99th percentile during maintenance tasks, in milliseconds. The higher of puts and reads counts.
    TaskP99,
    /// Duration of the longest maintenance task in seconds.
    Task,
    /// Longest latency of a read by the foreground clients, in milliseconds.
    ReadMax,
    /// CPU seconds of the servers per 100,000 operations.
    Cpu,
    /// CPU time of the thread `raft` in microseconds per operation. Of several members, the highest counts.
    Raft,
    /// The same for the log writer.
    LogWriter,
    /// The same for the applier.
    Applier,
    /// The same for the committer.
    Committer,
    /// Operations per second at which the slowest of these threads would use a whole core.
    SerialCeiling,
    /// CPU seconds of the servers per 100,000 events.
    EventCpu,
    /// Anonymous memory of all members in MiB.
    Memory,
    /// Additional anonymous memory per watcher in KiB.
    WatcherMemory,
    /// Additional anonymous memory per lease in KiB.
    LeaseMemory,
    /// Bytes written per operation in KiB, as counted by the kernel.
    Written,
    /// Syncs of log and database per 100 operations.
    Syncs,
    /// Number of wake-ups of the servers' threads per operation.
    WakeUps,
    /// Time for which the servers' threads waited for a processor, in milliseconds per operation.
    QueueWait,
    /// Time from the start of the process to the first linearizable read, in seconds.
    Start,
    /// Time from the start of a replacement member to its first linearizable read, in seconds.
    Join,
}

impl Figure {
    /// Name with its unit.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Figure::Rate => "operations/s",
            Figure::P50 => "p50, ms",
            Figure::P99 => "p99, ms",
            Figure::NewClientsP99 => "p99 during the work of new clients, ms",
            Figure::HotKeyP99 => "p99 of a key in memory, ms",
            Figure::TaskP99 => "p99 during the task, ms",
            Figure::Task => "longest task, s",
            Figure::ReadMax => "longest read, ms",
            Figure::Cpu => "server CPU, s per 100,000",
            Figure::Raft => "thread raft, µs per operation",
            Figure::LogWriter => "thread log-writer, µs per operation",
            Figure::Applier => "thread applier, µs per operation",
            Figure::Committer => "thread committer, µs per operation",
            Figure::SerialCeiling => "ceiling of the slowest thread, operations/s",
            Figure::EventCpu => "server CPU, s per 100,000 events",
            Figure::Memory => "anonymous memory, MiB",
            Figure::WatcherMemory => "memory per watcher, KiB",
            Figure::LeaseMemory => "memory per lease, KiB",
            Figure::Written => "written, KiB per operation",
            Figure::Syncs => "syncs per 100 operations",
            Figure::WakeUps => "wake-ups per operation",
            Figure::QueueWait => "waits for a processor, ms per operation",
            Figure::Start => "start to first read, s",
            Figure::Join => "new member's start to first read, s",
        }
    }
}

/// Target for the first server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// Maximum ratio to the reference.
    AtMost(Figure, f64),
    /// Minimum ratio to the reference.
    AtLeast(Figure, f64),
    /// Maximum value, independent of the reference.
    Absolute(Figure, f64),
    /// Maximum ratio of the CPU time per operation to that of the echo server. For one member only.
    EchoCpu(f64),
    /// Maximum ratio of the median to the sum of an `fdatasync` and an echo call. For one member only.
    SyncAndEcho(f64),
    /// Maximum ratio to the first server's result in the named scenario of the same run.
    Growth(&'static str, Figure, f64),
    /// Maximum ratio of a duration to the time in which the disk writes 1 GB.
    DiskWrite(Figure, f64),
    /// Minimum ratio of the rate to the random pages that the disk reads.
    DiskReads(f64),
}

/// Events at the servers of a scenario besides its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Course {
    Steady,
    /// The last of three or more members is replaced during the load. Clients use only the other members.
    Replacement,
    /// An empty learner joins after the load.
    Addition,
    /// The servers start with their data, but without its pages in the cache.
    ColdStart,
    /// The same, in the control group of `--cgroup`.
    LittleMemory,
}

/// A compared workload.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// Flags and workload of `load`.
    pub(crate) load: &'static str,
    /// Whether the echo server is measured with the same clients.
    pub(crate) echo: bool,
    /// Scenarios with the same name share a data directory per server, which is filled once.
    pub(crate) data: Option<&'static str>,
    pub(crate) course: Course,
    /// Whether the cluster demands authentication.
    pub(crate) auth: bool,
    pub(crate) targets: &'static [Target],
}

impl Scenario {
    /// Whether a target refers to the rates of the disk.
    pub(crate) fn needs_disk_rates(&self) -> bool {
        self.targets.iter().any(|target| matches!(target, DiskWrite(..) | DiskReads(_)))
    }
}

use Figure::{
    Cpu, EventCpu, HotKeyP99, Join, LeaseMemory, Memory, P50, P99, Rate, ReadMax, Start, Task, TaskP99,
    WatcherMemory,
};
use Target::{Absolute, AtLeast, AtMost, DiskReads, DiskWrite, EchoCpu, Growth, SyncAndEcho};

macro_rules! scenario {
    ($name:literal, $title:literal, $load:literal, echo: $echo:literal, data: $data:expr, $(course: $course:ident,)? $(auth: $auth:literal,)? [$($target:expr),*]) => {
        Scenario {
            name: $name,
            title: $title,
            load: $load,
            echo: $echo,
            data: $data,
            course: [$(Course::$course,)? Course::Steady][0],
            auth: false $(|| $auth)?,
            targets: &[$($target),*],
        }
    };
}

/// All scenarios. Those with data come last and together, because each server reopens its keys for each of
/// them.
pub(crate) const SCENARIOS: &[Scenario] = &[
    scenario!("put-1", "put, 1 client, 256 B", "put", echo: true, data: None,
        [AtMost(P50, 0.7), SyncAndEcho(1.3)]),
    scenario!("put-16", "put, 16 clients, 256 B", "--clients=16 --connections=4 put", echo: false, data: None, []),
    scenario!("put-1000", "put, 1,000 clients on 100 connections, 256 B",
        "--clients=1000 --connections=100 put", echo: true, data: None,
        [AtLeast(Rate, 1.8), AtMost(P99, 0.6), AtMost(Cpu, 0.4), EchoCpu(1.8)]),
    scenario!("idle", "one get a second, so that figures per operation are those of a second without load",
        "--rate=1 range --serializable", echo: false, data: None, [AtMost(Cpu, 0.33)]),
    scenario!("put-pause", "put, 3 clients with pauses of 5 to 50 ms",
        "--clients=3 --connections=3 --pause=5-50 put", echo: false, data: None, [AtMost(P50, 0.8), AtMost(P99, 0.8)]),
    scenario!("get-pause", "linearizable get, 3 clients with pauses of 5 to 50 ms",
        "--clients=3 --connections=3 --pause=5-50 range", echo: false, data: None, [AtMost(P50, 0.8), AtMost(P99, 0.8)]),
    scenario!("get-1", "linearizable get, 1 client", "range --keys=1000", echo: false, data: None, []),
    scenario!("get-16", "linearizable get, 16 clients", "--clients=16 --connections=4 range --keys=1000", echo: false,
        data: None, [AtLeast(Rate, 1.6)]),
    scenario!("get", "linearizable get, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 range", echo: true, data: None,
        [AtLeast(Rate, 1.5), AtMost(Cpu, 0.45), EchoCpu(1.3)]),
    scenario!("get-serializable", "serializable get, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 range --serializable", echo: true, data: None,
        [AtLeast(Rate, 1.5), AtMost(Cpu, 0.45), EchoCpu(1.3)]),
    scenario!("span", "range of exactly 1,000 keys, 1 client", "range --shape=span", echo: false, data: None,
        [AtMost(P50, 0.2), AtMost(Cpu, 0.2)]),
    scenario!("mixed", "90 % gets and 10 % puts, zipf, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 mixed --order=zipf", echo: true, data: None, []),
    scenario!("open-loop", "2,000 puts a second, open loop, Poisson arrivals",
        "--clients=1000 --connections=10 --rate=2000 --arrivals=poisson put", echo: false, data: None, []),
    scenario!("txn-put", "one-put txn, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 txn --shape=put", echo: true, data: None,
        [AtLeast(Rate, 1.8), AtMost(Cpu, 0.4)]),
    scenario!("txn-cas", "compare-and-swap, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 txn --shape=cas", echo: true, data: None,
        [AtLeast(Rate, 1.8), AtMost(Cpu, 0.4)]),
    scenario!("watch", "fan-out to 10,000 watchers of one key on 100 streams",
        "--connections=1 watch --watchers=10000 --streams=100", echo: false, data: None,
        [AtMost(EventCpu, 0.3), AtMost(P99, 0.3), AtMost(WatcherMemory, 0.3)]),
    scenario!("watchers-shared", "100,000 watchers with 10,000 keys on 100 streams",
        "--clients=20 --connections=20 watch --watchers=100000 --streams=100 --watched-keys=10000", echo: false,
        data: None, [AtMost(WatcherMemory, 0.3)]),
    scenario!("watchers-own", "2,000 watchers, each with a key and a stream of its own",
        "--clients=20 --connections=20 watch --watchers=2000 --streams=2000 --watched-keys=2000", echo: false,
        data: None, [AtMost(WatcherMemory, 0.3)]),
    scenario!("keep-alive-1", "lease keep-alive, one at a time", "lease --shape=keep-alive", echo: false, data: None,
        [AtLeast(Rate, 1.0)]),
    scenario!("keep-alive", "lease keep-alive on 1,000 streams",
        "--clients=1000 --connections=100 lease --shape=keep-alive", echo: true, data: None, [AtMost(Cpu, 0.6)]),
    scenario!("grant", "lease grants, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 lease --shape=grant", echo: true, data: None,
        [AtLeast(Rate, 2.5), AtMost(LeaseMemory, 0.2)]),
    scenario!("replacement-few", "gets and puts, 1,000 a second, while an empty member takes over 1,000 keys",
        "--clients=50 --rate=1000 mixed --reads=0.5 --keys=1000", echo: false, data: None, course: Replacement,
        [Absolute(ReadMax, 50.0)]),
    scenario!("kube", "the mix of kube-apiserver, 64 clients on 4 connections",
        "--clients=64 --connections=4 kube --keys=5000 --value-size=1024", echo: false, data: None, []),
    scenario!("put-20k", "put, 64 clients on 8 connections, 20 kB",
        "--clients=64 --connections=8 put --value-size=20000", echo: false, data: None,
        [AtLeast(Rate, 2.0), AtMost(Cpu, 0.4)]),
    scenario!("put-20k-256", "put, 256 clients on 16 connections, 20 kB",
        "--clients=256 --connections=16 put --value-size=20000", echo: false, data: None, [AtLeast(Rate, 1.6)]),
    scenario!("kube-large", "kube-apiserver with objects of 10 to 20 kB, three watchers and a compaction each minute",
        "--clients=64 --connections=4 --rate=1000 kube --keys=10000 --smallest-value=10000 --value-size=20000 --watches=3 \
         --list-one-in=5000 --compact-every=60", echo: false, data: None, [AtMost(Cpu, 0.5), AtMost(P99, 1.0)]),
    scenario!("churn", "a new connection for each get, 16 clients", "--clients=16 churn", echo: false, data: None, []),
    scenario!("put-connections", "put, 100 clients, while 2,000 other clients connect",
        "--clients=100 --connections=100 new-clients --task=connect --count=2000", echo: false, data: None, []),
    scenario!("put-logins", "put, 100 clients, while 1,000 other clients log in at the same time",
        "--clients=100 --connections=100 new-clients --task=log-in --count=1000", echo: false, data: None, auth: true,
        []),
    scenario!("page", "open-ended page of 1,000 of 1 million keys",
        "range --shape=page --keys=1000000 --value-size=256", echo: false, data: Some("million"),
        [AtMost(P50, 0.012), AtMost(Memory, 0.2), AtMost(Start, 0.15)]),
    scenario!("count", "count of 1 million keys", "range --shape=count --keys=1000000 --value-size=256", echo: false,
        data: Some("million"), [AtMost(P50, 0.002)]),
    scenario!("get-million", "linearizable get of 1 million keys, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 range --keys=1000000 --value-size=256", echo: true,
        data: Some("million"), [AtLeast(Rate, 1.5), AtMost(Cpu, 0.45)]),
    scenario!("list", "all of 1 million keys by pages of 500", "list --keys=1000000 --value-size=256", echo: false,
        data: Some("million"), []),
    scenario!("snapshot", "gets, 200 a second, during snapshots of 1 million keys",
        "--clients=50 --rate=200 maintenance --task=snapshot --every=0.2 --reads=1 --keys=1000000 --value-size=256",
        echo: false, data: Some("million"), [Absolute(ReadMax, 50.0)]),
    scenario!("compaction", "gets and puts, 200 a second, during compactions of 1 million keys",
        "--clients=50 --rate=200 maintenance --task=compaction --every=0.2 --reads=0.5 --keys=1000000 --value-size=256",
        echo: false, data: Some("million"), [Absolute(ReadMax, 50.0)]),
    scenario!("defragmentation", "gets, 200 a second, during defragmentations of 1 million keys",
        "--clients=50 --rate=200 maintenance --task=defragmentation --every=0.2 --reads=1 --keys=1000000 --value-size=256",
        echo: false, data: Some("million"), [Absolute(ReadMax, 50.0)]),
    scenario!("replacement", "gets and puts, 1,000 a second, while an empty member takes over 1 million keys",
        "--clients=50 --rate=1000 mixed --reads=0.5 --keys=1000000 --value-size=256", echo: false,
        data: Some("million"), course: Replacement, [Absolute(ReadMax, 50.0)]),
    scenario!("compaction-idle", "a compaction that removes 1 million revisions, without other load",
        "--operations=1 --warm-up=0 --duration=600 maintenance --task=compaction --rewrite --reads=1 --keys=1000000",
        echo: false, data: Some("million"), [Absolute(Task, 3.0)]),
    scenario!("compaction-busy", "gets and puts, 1,000 a second, before and during such a compaction",
        "--clients=50 --rate=1000 --operations=60000 --duration=600 maintenance --task=compaction --rewrite --every=5 \
         --reads=0.5 --keys=1000000", echo: false, data: Some("million"), [AtMost(Task, 1.5), Absolute(TaskP99, 100.0)]),
    scenario!("defragmentation-busy", "the same with a defragmentation that halves the file",
        "--clients=50 --rate=1000 --operations=60000 --duration=600 maintenance --task=defragmentation --rewrite --every=5 \
         --reads=0.5 --keys=1000000", echo: false, data: Some("million"), [AtMost(Task, 1.5), Absolute(TaskP99, 100.0)]),
    scenario!("snapshot-1g", "a snapshot of 1 GB, without other load",
        "--operations=1 --warm-up=0 --duration=600 maintenance --task=snapshot --reads=1 --keys=500000 --value-size=1800",
        echo: false, data: Some("gigabyte"), [AtMost(Task, 0.6), DiskWrite(Task, 1.25)]),
    scenario!("transfer-1g", "a new member receives 1 GB, without other load",
        "--operations=1 --warm-up=0 range --keys=500000 --value-size=1800", echo: false, data: Some("gigabyte"),
        course: Addition, [DiskWrite(Join, 1.6)]),
    scenario!("get-cold-start", "gets of 64 clients in the first 3 seconds after a start with 1 GB and a cold cache",
        "--clients=64 --connections=8 --warm-up=0 --duration=3 range --keys=500000 --value-size=1800", echo: false,
        data: Some("gigabyte"), course: ColdStart, [AtMost(P99, 1.0)]),
    scenario!("get-beyond-memory", "gets of 64 clients from 1 GB with the memory of --cgroup, and of one key in memory",
        "--clients=64 --connections=8 range --hot-key --keys=500000 --value-size=1800", echo: false,
        data: Some("gigabyte"), course: LittleMemory, [DiskReads(0.5), Absolute(HotKeyP99, 5.0)]),
    scenario!("snapshot-busy", "gets and puts, 1,000 a second, before and during a snapshot of 1 GB",
        "--clients=50 --rate=1000 --operations=60000 --duration=600 maintenance --task=snapshot --every=5 --reads=0.5 \
         --keys=500000 --value-size=1800", echo: false, data: Some("gigabyte"), [AtMost(Task, 1.5), Absolute(TaskP99, 100.0)]),
    scenario!("get-10m", "linearizable get of 10 million keys, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 range --keys=10000000 --value-size=256", echo: true,
        data: Some("ten-million"), [Growth("get", Cpu, 1.5), AtMost(Memory, 0.2)]),
    scenario!("span-10m", "range of exactly 1,000 of 10 million keys, 1 client",
        "range --shape=span --keys=10000000 --value-size=256", echo: false, data: Some("ten-million"),
        [Growth("span", P50, 1.5), Growth("span", Cpu, 1.5), AtMost(Start, 0.15)]),
    scenario!("put-10m", "put over 10 million keys, 1,000 clients on 100 connections, 256 B",
        "--clients=1000 --connections=100 put --keys=10000000", echo: true, data: Some("ten-million"),
        [Growth("put-1000", Cpu, 1.5)]),
    scenario!("put-1-10m", "put over 10 million keys, 1 client, 256 B", "put --keys=10000000", echo: false,
        data: Some("ten-million"), [Growth("put-1", P50, 1.5), Growth("put-1", Cpu, 1.5)]),
    scenario!("txn-cas-10m", "compare-and-swap over 10 million keys, 1,000 clients on 100 connections",
        "--clients=1000 --connections=100 txn --shape=cas --keys=10000000", echo: true, data: Some("ten-million"),
        [Growth("txn-cas", Cpu, 1.5)]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_different_and_flags_are_loads_own() {
        for (at, scenario) in SCENARIOS.iter().enumerate() {
            assert!(SCENARIOS[..at].iter().all(|earlier| earlier.name != scenario.name), "{}", scenario.name);
            crate::load::check(scenario.load.split(' '))
                .unwrap_or_else(|error| panic!("{}: {error}", scenario.name));
        }
    }

    #[test]
    fn growth_is_over_a_scenario_that_comes_before() {
        for (at, scenario) in SCENARIOS.iter().enumerate() {
            for target in scenario.targets {
                if let Growth(base, ..) = target {
                    assert!(SCENARIOS[..at].iter().any(|earlier| earlier.name == *base), "{base}");
                }
            }
        }
    }
}
