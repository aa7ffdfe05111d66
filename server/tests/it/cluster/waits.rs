//! Tests of a member's waiting threads: those for requests block without `sched_yield`, and an idle member wakes rarely.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use nix::libc::{SYS_fdatasync, SYS_sched_yield};
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use stanchion_api::etcdserverpb::lease_client::LeaseClient;
use tokio::task::JoinSet;

use super::failover::signal;
use super::*;
use crate::system::threads::time_slice;

fn task_dir(process: u32) -> PathBuf {
    PathBuf::from(format!("/proc/{process}/task"))
}

fn threads(process: u32) -> BTreeSet<i32> {
    let tasks = fs::read_dir(task_dir(process)).unwrap();
    tasks.map(|task| task.unwrap().file_name().to_str().unwrap().parse().unwrap()).collect()
}

/// System calls of a traced process.
#[derive(Default)]
struct Seen {
    calls: BTreeSet<i64>,
    /// Names of the threads that called `sched_yield`.
    yielding: BTreeSet<String>,
}

/// Traces the system calls of all threads of a process. `ptrace` binds a trace to the attaching thread, so
/// the tracer has its own.
struct Trace {
    end: Arc<AtomicBool>,
    tracer: JoinHandle<Seen>,
}

impl Trace {
    fn begin(process: u32) -> Trace {
        let end = Arc::new(AtomicBool::new(false));
        let ended = end.clone();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let tracer = std::thread::spawn(move || {
            seize_all(process);
            ready.send(()).unwrap();
            follow(process, &ended)
        });
        is_ready.recv().expect("the process is traced");
        Trace { end, tracer }
    }

    /// Ends the trace. The kernel detaches all threads when the tracer thread exits.
    fn end(self) -> Seen {
        self.end.store(true, Ordering::Relaxed);
        self.tracer.join().unwrap()
    }
}

/// Attaches to all threads of a process. New threads of traced threads are traced automatically.
fn seize_all(process: u32) {
    let options = ptrace::Options::PTRACE_O_TRACESYSGOOD | ptrace::Options::PTRACE_O_TRACECLONE;
    let mut seized = BTreeSet::new();
    loop {
        let new: Vec<i32> = threads(process).difference(&seized).copied().collect();
        if new.is_empty() {
            return;
        }
        for thread in new {
            seized.insert(thread);
            // This fails if the thread has exited or is already traced.
            if ptrace::seize(Pid::from_raw(thread), options).is_ok() {
                let _ = ptrace::interrupt(Pid::from_raw(thread));
            }
        }
    }
}

fn follow(process: u32, ended: &AtomicBool) -> Seen {
    let mut seen = Seen::default();
    // Raft ticks cause regular system calls, so `waitpid` returns often enough to notice `ended`.
    while !ended.load(Ordering::Relaxed) {
        // `__WNOTHREAD`: do not collect children of other threads of this process.
        let (thread, signal) = match waitpid(None, Some(WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD)) {
            Ok(WaitStatus::PtraceSyscall(thread)) => {
                seen.note(&task_dir(process).join(thread.to_string()));
                (thread, None)
            }
            Ok(WaitStatus::PtraceEvent(thread, ..)) => (thread, None),
            Ok(WaitStatus::Stopped(thread, signal)) => (thread, Some(signal)),
            Ok(_) => continue,
            Err(error) => panic!("the process has ended: {error}"),
        };
        // The thread may exit at any time.
        let _ = ptrace::syscall(thread, signal);
    }
    seen
}

impl Seen {
    /// Records the system call in which `thread` is stopped.
    fn note(&mut self, thread: &Path) {
        let Ok(call) = fs::read_to_string(thread.join("syscall")) else { return };
        let Some(Ok(number)) = call.split_whitespace().next().map(str::parse) else { return };
        self.calls.insert(number);
        if number == SYS_sched_yield {
            self.yielding.insert(fs::read_to_string(thread.join("comm")).unwrap_or_default());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_member_yields_only_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let (leader, follower) = (&members[leader], &members[(leader + 1) % 3]);
    put(leader, "k", "before").await;

    let trace = Trace::begin(leader.pid());
    for round in 0..5 {
        let value = round.to_string();
        put(leader, "k", &value).await;
        assert_eq!(get(leader, "k").await.as_ref(), Some(&value));
        assert_eq!(get(follower, "k").await.as_ref(), Some(&value));
        join_all((0..4).map(|n| put(if n % 2 == 0 { leader } else { follower }, "many", &value))).await;
    }
    let mut seen = trace.end();
    seen.yielding.retain(|name| !crate::system::threads::BACKGROUND.contains(&name.trim_end()));
    assert!(seen.calls.contains(&SYS_fdatasync), "calls are seen: {:?}", seen.calls);
    assert!(seen.yielding.is_empty(), "{:?} call sched_yield", seen.yielding);
}

/// The longer slices let each thread process more requests at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduling_follows_the_waiting_writes() {
    const WRITES: usize = 20;
    // Old kernels ignore the request or do not show the slice.
    let expected = std::thread::spawn(|| {
        stanchion_system::scheduler::set_time_slices(Duration::from_micros(3200)).unwrap();
        time_slice(Path::new("/proc/thread-self"))
    });
    let expected = expected.join().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &[("election-timeout", "50000")]);
    let leader = agreed_leader(&members).await;
    put(&members[leader], "k", "v").await;
    // Without the other member, no write is committed.
    signal(&members[1 - leader], Signal::STOP);
    let mut writes = JoinSet::new();
    for _ in 0..WRITES {
        let mut client = members[leader].kv();
        writes
            .spawn(async move { client.put(pb::PutRequest { key: "k".into(), ..Default::default() }).await });
    }
    let process = members[leader].pid();
    eventually("longer time slices", async || {
        let changed = |thread: i32| time_slice(&task_dir(process).join(thread.to_string())) == expected;
        threads(process).into_iter().all(changed).then_some(())
    })
    .await;
}

/// Returns how often the threads with matching names have blocked.
fn blocked(process: u32, name: impl Fn(&str) -> bool) -> u64 {
    let of = |thread: i32| {
        let status = fs::read_to_string(task_dir(process).join(thread.to_string()).join("status")).ok()?;
        let field = |key: &str| status.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);
        name(field("Name:")?).then(|| field("voluntary_ctxt_switches:")?.parse::<u64>().ok())?
    };
    threads(process).into_iter().filter_map(of).sum()
}

/// The raft thread of an idle member wakes 10 times per second, once per tick. The test counts time in these
/// ticks, so its result does not depend on the speed of the machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_member_wakes_at_most_25_times_a_second() {
    const TICKS: u64 = 30;
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path());
    put(&member, "k", "v").await;
    let wakes = || (blocked(member.pid(), |name| name == "raft"), blocked(member.pid(), |_| true));
    // The first ticks leave time to commit the put.
    let later = async |ticks: u64| {
        let (begin, _) = wakes();
        eventually("ticks of raft", async || (wakes().0 >= begin + ticks).then_some(())).await;
        wakes()
    };
    let before = later(10).await;
    let after = later(TICKS).await;
    let (ticks, all) = (after.0 - before.0, after.1 - before.1);
    assert!(all * 10 <= ticks * 25, "{all} wake-ups in {ticks} ticks");
}

/// A member without leases does not check for expired ones. The first lease resumes these checks, even if no other
/// request follows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_lease_of_an_idle_member_expires() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path());
    put(&member, "other", "v").await;
    let request = pb::LeaseGrantRequest { ttl: 1, id: 0 };
    let lease = LeaseClient::new(member.channel()).lease_grant(request).await.unwrap().into_inner().id;
    let request = pb::PutRequest { key: "k".into(), value: "v".into(), lease, ..Default::default() };
    KvClient::new(member.channel()).put(request).await.unwrap();
    assert_eq!(get(&member, "k").await, Some("v".to_owned()));
    eventually("the expiry", async || get(&member, "k").await.is_none().then_some(())).await;
}
