//! Measures the figures of `README.md`. The clients run in this process. `ETCDCTL_ENDPOINTS` names an empty cluster,
//! because a test cluster does not sync its files.

use std::time::{Duration, Instant};

use stanchion_client::proto::Event;
use stanchion_client::sync::{Election, Mutex, Queue};
use stanchion_client::{Client, Kv as _, op};
use tokio::task::JoinSet;

use crate::SOON;
use crate::program::{Language, Program};

const ROUNDS: usize = 21;
/// Time for which a session has the lock.
const HOLD: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(600);

/// The endpoints of the measured cluster.
struct Cluster(Vec<String>);

impl Cluster {
    fn client(&self) -> Client {
        Client::new(&self.0).unwrap().with_timeout(SOON)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn figures() {
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS").expect("ETCDCTL_ENDPOINTS names the cluster");
    let cluster = Cluster(endpoints.split(',').map(str::to_owned).collect());
    print("discovery: a new instance is in the lists of 100 others", to_watchers(&cluster, 100, 10).await);
    print("configuration: a change has reached 10,000 watchers", to_watchers(&cluster, 10_000, 100).await);
    print("notification: a message has reached 1,000 subscribers", to_watchers(&cluster, 1000, 100).await);
    print("balancing: the client selects one of 100 instances", selection(&cluster).await);
    print("lock: the next process has the lock after `unlock`", handover(&cluster, Task::Lock).await);
    print("election: the next process leads after `resign`", handover(&cluster, Task::Election).await);
    print("queue: a worker takes and finishes a job", jobs(&cluster).await);
    print("monitoring: a killed machine is DOWN, with a TTL of 5 s", failure(&cluster).await);
}

/// Prints the median and the extremes.
fn print(name: &str, mut times: Vec<Duration>) {
    times.sort();
    println!("{name}: {:.2?} ({:.2?}-{:.2?})", times[times.len() / 2], times[0], times[times.len() - 1]);
}

/// Measures the time from the start of a put until the last of `count` watchers has the event.
async fn to_watchers(cluster: &Cluster, count: usize, clients: usize) -> Vec<Duration> {
    let key = format!("watched/{count}");
    let mut watchers = JoinSet::new();
    for _ in 0..clients {
        let (client, key) = (cluster.client(), key.clone());
        watchers.spawn(async move {
            let mut opened = Vec::new();
            for _ in 0..count / clients {
                opened.push(client.watch(key.as_str()).open().await.unwrap());
            }
            opened
        });
    }
    let mut watchers: Vec<_> = watchers.join_all().await.into_iter().flatten().collect();
    let writer = cluster.client();
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let value = round.to_string();
        let mut receivers = JoinSet::new();
        for mut watcher in watchers.drain(..) {
            let value = value.clone();
            receivers.spawn(async move {
                let is_new = |event: &Event| event.kv.as_ref().is_some_and(|kv| kv.value == value);
                while !watcher.next().await.unwrap().events.iter().any(is_new) {}
                (watcher, Instant::now())
            });
        }
        let start = Instant::now();
        writer.txn().then(op::put(key.as_str(), value)).repeatable().await.unwrap();
        let received = receivers.join_all().await;
        times.push(received.iter().map(|(_, time)| *time - start).max().unwrap());
        watchers.extend(received.into_iter().map(|(watcher, _)| watcher));
    }
    times
}

/// Measures the reading of an address from a cache.
async fn selection(cluster: &Cluster) -> Vec<Duration> {
    let client = cluster.client();
    for n in 0..100 {
        client.put(format!("selected/{n}"), format!("10.0.0.{n}:80")).await.unwrap();
    }
    let instances = client.cache("selected/", |kv| kv.value.clone()).await.unwrap();
    let select = |turn: usize| {
        let start = Instant::now();
        let list = instances.entries();
        std::hint::black_box(&list[turn % list.len()]);
        start.elapsed()
    };
    (0..ROUNDS).map(select).collect()
}

#[derive(Clone, Copy)]
enum Task {
    Lock,
    Election,
}

/// Measures the time from the start of a release until the next of two sessions has the lock or the leadership.
async fn handover(cluster: &Cluster, task: Task) -> Vec<Duration> {
    let (changes, mut changed) = tokio::sync::mpsc::unbounded_channel();
    let mut sessions = JoinSet::new();
    for _ in 0..2 {
        let (client, changes) = (cluster.client(), changes.clone());
        sessions.spawn(async move {
            let lease = client.lease(LONG).await.unwrap();
            for _ in 0..ROUNDS {
                let released = match task {
                    Task::Lock => {
                        let lock = Mutex::new(&lease, "figures/lock").lock().await.unwrap();
                        changes.send(Instant::now()).unwrap();
                        // The other session joins the queue in the meantime.
                        tokio::time::sleep(HOLD).await;
                        let start = Instant::now();
                        lock.unlock().await.unwrap();
                        start
                    }
                    Task::Election => {
                        let election = Election::new(&client, "figures/election");
                        let leadership = election.campaign(&lease, "").await.unwrap();
                        changes.send(Instant::now()).unwrap();
                        tokio::time::sleep(HOLD).await;
                        let start = Instant::now();
                        leadership.resign().await.unwrap();
                        start
                    }
                };
                changes.send(released).unwrap();
            }
        });
    }
    sessions.join_all().await;
    drop(changes);
    let mut times = Vec::new();
    while let Some(time) = changed.recv().await {
        times.push(time);
    }
    // Sorted, the times are alternately those of an acquisition and of the following release.
    times.sort();
    times[1..times.len() - 1].chunks(2).map(|pair| pair[1] - pair[0]).collect()
}

/// Measures the time that a worker needs for a job without work.
async fn jobs(cluster: &Cluster) -> Vec<Duration> {
    let client = cluster.client();
    let queue = Queue::new(&client, "figures/jobs");
    let lease = client.lease(LONG).await.unwrap();
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        queue.push("").await.unwrap();
        let start = Instant::now();
        let job = queue.take(&lease).await.unwrap();
        job.finish([op::put("figures/result", "")]).await.unwrap();
        times.push(start.elapsed());
    }
    times
}

/// Measures the time from the end of a process until the monitor reports it.
async fn failure(cluster: &Cluster) -> Vec<Duration> {
    let start =
        |name| Program::start_in(&std::env::temp_dir(), &cluster.0, Language::Rust, "monitoring", &[name]);
    let mut monitor = start("a");
    let mut times = Vec::new();
    for _ in 0..5 {
        let mut machine = start("b");
        monitor.says("b: load").await;
        let killed = machine.kill();
        times.push(monitor.says("b: DOWN").await - killed);
    }
    times
}
