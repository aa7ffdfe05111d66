//! Tests that embedded members leave their process as they found it. They observe the whole process, so one test runs them in turn.
//!
//! `STARTS=1000` sets the number of starts that must leak nothing.
#![cfg(target_os = "linux")]
#![allow(clippy::print_stdout, reason = "the tests print what they measure")]

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stanchion_server::client::Kv as _;
use stanchion_server::embedded::{Builder, Error};
use stanchion_server::{Embedded, TestCluster};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<std::alloc::System> = &INSTRUMENTED_SYSTEM;

/// Only failing tests reach this time limit.
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn members_leave_the_process_alone() {
    let starts = std::env::var("STARTS").map_or(40, |starts| starts.parse().unwrap());
    settings_of_the_process_stay().await;
    starts_leak_nothing(starts).await;
    a_failed_write_reaches_the_caller().await;
}

fn member(dir: &Path) -> Builder {
    Embedded::builder().data_dir(dir.join("data")).unsafe_no_fsync(true).wal_zero_fill(false)
}

/// Returns the lines of a file in `/proc` that have one of these beginnings.
fn lines_of(file: impl AsRef<Path>, beginnings: &[&str]) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines()
        .filter(|line| beginnings.iter().any(|start| line.starts_with(start)))
        .map(str::to_owned)
        .collect()
}

async fn settings_of_the_process_stay() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(500), ..limit }).unwrap();
    let scheduling = |thread: &Path| lines_of(thread.join("sched"), &["policy", "prio", "se.slice"]);
    let settings = || (lines_of("/proc/self/status", &["SigIgn", "SigCgt"]), getrlimit(Resource::Nofile));
    let (before, usual) = (settings(), scheduling(Path::new("/proc/thread-self")));
    let dir = tempfile::tempdir().unwrap();
    let member = member(dir.path()).start().await.unwrap();
    member.client().with_timeout(TIMEOUT).put("key", "").await.unwrap();
    assert_eq!(settings(), before);
    assert!(!tracing::dispatcher::has_been_set());
    for thread in fs::read_dir("/proc/self/task").unwrap() {
        let found = scheduling(&thread.unwrap().path());
        // The thread may have ended.
        assert!(found == usual || found.is_empty(), "{found:?}");
    }
    member.stop().await.unwrap();
}

/// Returns the numbers of threads and descriptors, and of mappings of files in `dir`.
fn resources(dir: &Path) -> [usize; 3] {
    let count = |folder| fs::read_dir(folder).unwrap().count();
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    [count("/proc/self/task"), count("/proc/self/fd"), maps.matches(dir.to_str().unwrap()).count()]
}

fn heap_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

async fn starts_leak_nothing(starts: usize) {
    let dir = tempfile::tempdir().unwrap();
    let plain = member(dir.path())
        .listen_client_urls(["http://127.0.0.1:0"])
        .listen_peer_urls(["http://127.0.0.1:0"]);
    let full = plain
        .clone()
        .listen_client_urls(["https://127.0.0.1:0"])
        .auto_tls(true)
        .audit_log(dir.path().join("audit"));
    let full = full.enable_console(true).enable_v2(true).backup_to(dir.path().join("backup"));
    let round = async |builder: &Builder| {
        let member = builder.clone().start().await.unwrap();
        let client = member.client().with_timeout(TIMEOUT);
        let _watcher = client.watch("key").open().await.unwrap();
        let _lease = client.lease(Duration::from_secs(2)).await.unwrap();
        client.put("key", "").await.unwrap();
        member.stop().await.unwrap();
    };
    let cluster = async || {
        let mut cluster = TestCluster::start().await.unwrap();
        cluster.restart(cluster.follower().await.unwrap()).await.unwrap();
    };
    let before = resources(dir.path());
    // Threads without files, and the tasks of the clients, end a moment after the stop.
    let settle = async || {
        let began = Instant::now();
        while resources(dir.path()).iter().zip(before).any(|(now, before)| *now > before) {
            assert!(began.elapsed() < TIMEOUT, "{:?} instead of {before:?}", resources(dir.path()));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        heap_bytes()
    };
    // Libraries fill their tables at the first use.
    round(&full).await;
    cluster().await;
    let heap = settle().await;
    for start in 0..starts {
        round(if start % 10 == 0 { &full } else { &plain }).await;
    }
    cluster().await;
    let growth = settle().await.saturating_sub(heap);
    println!("{starts} starts: the heap has grown by {growth} bytes");
    assert!(growth < 16 << 10, "{growth} bytes");
}

async fn a_failed_write_reaches_the_caller() {
    // The signal for a write beyond the limit would end the process.
    let _ignored = tokio::signal::unix::signal(rustix::process::Signal::XFSZ.as_raw().into()).unwrap();
    let (dir, unlimited) = (tempfile::tempdir().unwrap(), getrlimit(Resource::Fsize));
    let failing = member(dir.path()).start().await.unwrap();
    let client = failing.client().with_timeout(TIMEOUT);
    client.put("acknowledged", "").await.unwrap();
    setrlimit(Resource::Fsize, Rlimit { current: Some(1 << 20), ..unlimited }).unwrap();
    let (written, ended) = (client.put("lost", vec![0; 1 << 20]).await, failing.ended().await);
    let stopped = failing.stop().await;
    setrlimit(Resource::Fsize, unlimited).unwrap();
    assert!(written.is_err());
    assert!(matches!(&ended, Err(Error::Failed(text)) if text.contains("File too large")), "{ended:?}");
    assert_eq!(stopped, ended);

    let again = member(dir.path()).start().await.unwrap();
    assert_eq!(again.client().with_timeout(TIMEOUT).get("acknowledged").await.unwrap().count, 1);
    again.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "a measurement"]
async fn figures() {
    let (mut alone, mut three) = (Vec::new(), Vec::new());
    for _ in 0..21 {
        let (dir, began) = (tempfile::tempdir().unwrap(), Instant::now());
        let member = Embedded::builder().data_dir(dir.path()).start().await.unwrap();
        alone.push(began.elapsed());
        member.stop().await.unwrap();
        let began = Instant::now();
        let _cluster = TestCluster::start().await.unwrap();
        three.push(began.elapsed());
    }
    for (name, mut times) in [("Embedded", alone), ("TestCluster", three)] {
        times.sort();
        println!(
            "{name} starts in {:.0?} ({:.0?}-{:.0?})",
            times[times.len() / 2],
            times[0],
            times[times.len() - 1]
        );
    }
}
