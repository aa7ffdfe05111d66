//! Kernel counters: CPU time, memory and written bytes of processes, and the load of the machine.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::time::{Duration, Instant};

use crate::address::Address;
use crate::connection::Connection;
use crate::engine::runtime;
use crate::error::Failure;

/// Time limit for a response with metrics. A server that checks 1,000 passwords answers late.
const METRICS_TIMEOUT: Duration = Duration::from_secs(120);

/// Stanchion's threads that each handle all requests of a kind, one after another. The slowest one limits the rate on any
/// number of cores.
pub(crate) const SERIAL_THREADS: [&str; 4] = ["raft", "log-writer", "applier", "committer"];

/// Counters of one process at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Process {
    /// User and system time of all threads, ended ones included.
    pub(crate) cpu_seconds: f64,
    /// Resident anonymous memory.
    pub(crate) anonymous_bytes: u64,
    /// Resident pages of mapped files.
    pub(crate) file_bytes: u64,
    /// Bytes that the process caused to be written to storage.
    pub(crate) written_bytes: u64,
    pub(crate) threads: Threads,
}

/// Scheduler statistics of the running threads of a process, by their IDs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Threads(HashMap<OsString, Scheduling>);

/// Scheduler statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Scheduling {
    /// Number of times that threads blocked. Each is followed by a wake-up.
    pub(crate) wake_ups: u64,
    /// Time for which runnable threads waited for a processor, in seconds.
    pub(crate) queue_seconds: f64,
    /// CPU time of each of [`SERIAL_THREADS`], in seconds.
    serial_seconds: [f64; SERIAL_THREADS.len()],
}

impl Scheduling {
    /// CPU time of the serial threads that have run, in microseconds per operation.
    pub(crate) fn serial_us(&self, operations: u64) -> BTreeMap<String, f64> {
        let threads = SERIAL_THREADS.into_iter().zip(self.serial_seconds);
        let ran = threads.filter(|(_, seconds)| *seconds > 0.0 && operations > 0);
        ran.map(|(name, seconds)| (name.to_owned(), seconds * 1e6 / operations as f64)).collect()
    }
}

impl Process {
    pub(crate) fn sample(pid: u32) -> Result<Process, Failure> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).map_err(|error| Failure::local(path, &error))
        };
        let unreadable = |name: &str| Failure::Local {
            what: format!("/proc/{pid}/{name}"),
            reason: "not of the form that Linux writes".to_owned(),
        };
        let status = read("status")?;
        let kilobytes = |name| field(&status, name).map(|kilobytes| kilobytes * 1024);
        Ok(Process {
            cpu_seconds: cpu_seconds(&read("stat")?).ok_or_else(|| unreadable("stat"))?,
            anonymous_bytes: kilobytes("RssAnon:").ok_or_else(|| unreadable("status"))?,
            file_bytes: kilobytes("RssFile:").ok_or_else(|| unreadable("status"))?,
            written_bytes: field(&read("io")?, "write_bytes:").ok_or_else(|| unreadable("io"))?,
            threads: Threads::sample(pid)
                .map_err(|error| Failure::local(format!("/proc/{pid}/task"), &error))?,
        })
    }
}

impl Threads {
    fn sample(pid: u32) -> io::Result<Threads> {
        let mut threads = HashMap::new();
        for task in fs::read_dir(format!("/proc/{pid}/task"))? {
            let task = task?;
            let read = |name| fs::read_to_string(task.path().join(name));
            // The thread may have ended already.
            let (Ok(status), Ok(schedstat)) = (read("status"), read("schedstat")) else { continue };
            let name = status.lines().find_map(|line| line.strip_prefix("Name:")).map(str::trim);
            let running = scheduled_seconds(&schedstat, 0).unwrap_or_default();
            let scheduling = Scheduling {
                serial_seconds: SERIAL_THREADS.map(|serial| if name == Some(serial) { running } else { 0.0 }),
                wake_ups: field(&status, "voluntary_ctxt_switches:").unwrap_or_default(),
                queue_seconds: scheduled_seconds(&schedstat, 1).unwrap_or_default(),
            };
            threads.insert(task.file_name(), scheduling);
        }
        Ok(Threads(threads))
    }

    /// Returns the sum of all threads since `earlier`. Threads that have ended are missing.
    pub(crate) fn since(&self, earlier: &Threads) -> Scheduling {
        let mut sum = Scheduling::default();
        for (id, now) in &self.0 {
            let then = earlier.0.get(id).copied().unwrap_or_default();
            sum.wake_ups += now.wake_ups.saturating_sub(then.wake_ups);
            sum.queue_seconds += (now.queue_seconds - then.queue_seconds).max(0.0);
            for (at, seconds) in sum.serial_seconds.iter_mut().enumerate() {
                *seconds += (now.serial_seconds[at] - then.serial_seconds[at]).max(0.0);
            }
        }
        sum
    }
}

/// Converts a field of `schedstat` from nanoseconds to seconds. Field 0 is the time on a processor, and 1 the wait for one.
fn scheduled_seconds(schedstat: &str, at: usize) -> Option<f64> {
    schedstat.split_whitespace().nth(at)?.parse().ok().map(|nanoseconds: u64| nanoseconds as f64 / 1e9)
}

/// CPU time of all cores since the machine started, in seconds. Waiting for disks does not count.
pub(crate) fn machine_busy_seconds() -> Result<f64, Failure> {
    let stat = fs::read_to_string("/proc/stat").map_err(|error| Failure::local("/proc/stat", &error))?;
    busy_ticks(&stat).map(ticks_to_seconds).ok_or_else(|| Failure::Local {
        what: "/proc/stat".to_owned(),
        reason: "not of the form that Linux writes".to_owned(),
    })
}

fn ticks_to_seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

/// Sum of fields 14 and 15 of `stat`. The name in field 2 may contain spaces and parentheses.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    let mut fields = behind_name.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(ticks_to_seconds(user + system))
}

/// Number after `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Sum of user, nice, system, irq, softirq and steal time; idle and iowait are not included.
fn busy_ticks(stat: &str) -> Option<u64> {
    let numbers: Vec<u64> =
        stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().map_while(|n| n.parse().ok()).collect();
    [0, 1, 2, 5, 6, 7].iter().map(|&at| numbers.get(at)).sum()
}

/// Syncs of log and database, from the `/metrics` of a server.
pub(crate) fn syncs(address: &Address) -> Result<u64, Failure> {
    let page = metrics(address)?;
    count_syncs(&page).ok_or_else(|| Failure::Foreign {
        endpoint: address.place().to_owned(),
        what: "/metrics has no count of syncs".to_owned(),
    })
}

fn count_syncs(page: &str) -> Option<u64> {
    let names =
        ["etcd_disk_wal_fsync_duration_seconds_count ", "etcd_disk_backend_commit_duration_seconds_count "];
    names.iter().map(|name| field(page, name)).sum()
}

/// Reads the metrics on a connection that is then closed.
fn metrics(address: &Address) -> Result<String, Failure> {
    let runtime = runtime()?;
    let late = |_| Failure::Unreachable {
        endpoint: address.place().to_owned(),
        reason: format!("no metrics within {METRICS_TIMEOUT:?}"),
    };
    let page = runtime.block_on(async {
        let read = async {
            if address.tls().is_some() {
                return Connection::open(address, None).await?.page("/metrics").await;
            }
            // Servers without TLS expect HTTP/1.1.
            let page = stanchion_http::page(address.place(), "/metrics").await;
            let unread = |error| Failure::local(format!("{address}/metrics"), &io::Error::other(error));
            Ok(page.map_err(unread)?.into_body())
        };
        tokio::time::timeout(METRICS_TIMEOUT, read).await.map_err(late)?
    })?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

/// An observed server process and the address of its metrics.
#[derive(Clone, Debug)]
pub(crate) struct Watched {
    pub(crate) pid: u32,
    pub(crate) address: Option<Address>,
}

/// All counters at the start or end of the measured window.
#[derive(Clone, Debug)]
pub(crate) struct Edge {
    pub(crate) at: Instant,
    pub(crate) own: Process,
    pub(crate) servers: Vec<Process>,
    pub(crate) syncs: Option<u64>,
    pub(crate) machine_busy_seconds: f64,
}

impl Edge {
    pub(crate) fn sample(servers: &[Watched]) -> Result<Edge, Failure> {
        let sync_counts: Vec<u64> = servers
            .iter()
            .filter_map(|server| server.address.as_ref())
            .map(syncs)
            .collect::<Result<_, _>>()?;
        Ok(Edge {
            at: Instant::now(),
            own: Process::sample(std::process::id())?,
            servers: servers.iter().map(|server| Process::sample(server.pid)).collect::<Result<_, _>>()?,
            syncs: (!sync_counts.is_empty()).then(|| sync_counts.iter().sum()),
            machine_busy_seconds: machine_busy_seconds()?,
        })
    }

    /// Average number of cores that other processes used since `earlier`.
    pub(crate) fn other_cores(&self, earlier: &Edge) -> f64 {
        let servers: f64 = self
            .servers
            .iter()
            .zip(&earlier.servers)
            .map(|(now, then)| now.cpu_seconds - then.cpu_seconds)
            .sum();
        let own = self.own.cpu_seconds - earlier.own.cpu_seconds;
        let all = self.machine_busy_seconds - earlier.machine_busy_seconds;
        ((all - own - servers) / (self.at - earlier.at).as_secs_f64().max(1e-3)).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_with_an_odd_name_is_read() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194304 100 0 0 0 250 150 0 0 20 0 3 0 1 2 3";
        assert_eq!(cpu_seconds(stat), Some(ticks_to_seconds(400)));
        assert_eq!(cpu_seconds("42 (a) S 1"), None);
    }

    #[test]
    fn the_wait_for_a_processor_is_the_second_field() {
        assert_eq!(scheduled_seconds("5000 1500000000 7\n", 1), Some(1.5));
        assert_eq!(scheduled_seconds("5000", 1), None);
    }

    #[test]
    fn the_machines_idle_time_is_not_work() {
        let stat = "cpu  100 1 20 5000 300 4 5 6 7 8\ncpu0 1 1 1 1\n";
        assert_eq!(busy_ticks(stat), Some(100 + 1 + 20 + 4 + 5 + 6));
        assert_eq!(busy_ticks("cpu 1 2"), None);
    }

    #[test]
    fn this_process_is_sampled() {
        let sample = Process::sample(std::process::id()).unwrap();
        assert!(sample.anonymous_bytes > 4096);
        std::thread::sleep(Duration::from_millis(1));
        let later = Process::sample(std::process::id()).unwrap();
        assert!(later.threads.since(&sample.threads).wake_ups > 0, "this thread has slept");
        assert!(matches!(Process::sample(u32::MAX), Err(Failure::Local { .. })));
    }

    #[test]
    fn an_ended_thread_does_not_reduce_the_wake_ups_of_others() {
        let threads = |all: &[(&str, u64)]| {
            let one =
                |&(id, wake_ups): &(&str, u64)| (id.into(), Scheduling { wake_ups, ..Scheduling::default() });
            Threads(all.iter().map(one).collect())
        };
        let later = threads(&[("2", 7), ("3", 1)]);
        assert_eq!(later.since(&threads(&[("1", 100), ("2", 5)])).wake_ups, 2 + 1);
    }

    #[test]
    fn serial_threads_are_counted_per_operation() {
        let threads = |serial_seconds| {
            Threads(HashMap::from([("1".into(), Scheduling { serial_seconds, ..Scheduling::default() })]))
        };
        let used = threads([3.0, 0.0, 0.0, 0.0]).since(&threads([1.0, 0.0, 0.0, 0.0]));
        assert_eq!(used.serial_us(100_000), BTreeMap::from([("raft".to_owned(), 20.0)]));
        assert!(used.serial_us(0).is_empty());
    }

    #[test]
    fn syncs_are_those_of_log_and_database() {
        let page = "etcd_disk_wal_fsync_duration_seconds_count 12\netcd_disk_backend_commit_duration_seconds_count 3\n";
        assert_eq!(count_syncs(page), Some(15));
        assert_eq!(count_syncs("up 1\n"), None);
    }
}
