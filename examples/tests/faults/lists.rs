//! Programs that follow a list of keys: discovery, monitoring, balancing, configuration and notification.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stanchion_client::{Kv as _, op};

use crate::program::{Language, Program};
use crate::{SOON, TTL, replace_leader, start_cluster};

/// Measures how long this machine delays processes, because such a delay also extends the measured times.
struct Delays {
    ends: Arc<AtomicBool>,
    sum: std::thread::JoinHandle<Duration>,
}

impl Delays {
    fn measure() -> Delays {
        const STEP: Duration = Duration::from_millis(20);
        let ends = Arc::new(AtomicBool::new(false));
        let ended = ends.clone();
        let sum = std::thread::spawn(move || {
            let mut sum = Duration::ZERO;
            while !ended.load(Ordering::Relaxed) {
                let start = Instant::now();
                std::thread::sleep(STEP);
                sum += start.elapsed() - STEP;
            }
            sum
        });
        Delays { ends, sum }
    }

    /// Checks that an instance that failed at one time was listed for at most its TTL plus one second.
    fn check(self, failed: Instant, removed: Instant) {
        self.ends.store(true, Ordering::Relaxed);
        let (listed, delays) = (removed - failed, self.sum.join().unwrap());
        println!("listed for {listed:?} after its failure; the machine delayed processes by {delays:?}");
        assert!(listed <= TTL + Duration::from_secs(1) + delays, "listed for {listed:?}");
    }
}

async fn discovery(language: Language) {
    let mut cluster = start_cluster().await;
    let mut observer = Program::start(&cluster, language, "discovery", &["a", "10.0.0.1:80"]);
    let mut instance = Program::start(&cluster, language, "discovery", &["b", "10.0.0.2:80"]);
    let alone = |line: &str| (line == "instances: a=10.0.0.1:80").then_some(());
    let both = |line: &str| (line == "instances: a=10.0.0.1:80 b=10.0.0.2:80").then_some(());
    observer.prints(both).await;

    let delays = Delays::measure();
    let paused = Instant::now();
    instance.pause();
    delays.check(paused, observer.prints(alone).await.0);
    instance.resume();
    observer.prints(both).await;

    let delays = Delays::measure();
    let killed = instance.kill();
    cluster.cut_connections();
    cluster.restart(cluster.follower().await.unwrap()).await.unwrap();
    delays.check(killed, observer.prints(alone).await.0);

    replace_leader(&mut cluster).await;
    let _third = Program::start(&cluster, language, "discovery", &["c", "10.0.0.3:80"]);
    observer.says("instances: a=10.0.0.1:80 c=10.0.0.3:80").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_removes_dead_instances_in_time() {
    discovery(Language::Rust).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/conformance/setup"]
async fn discovery_in_go() {
    discovery(Language::Go).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tests/conformance/setup"]
async fn discovery_in_python() {
    discovery(Language::Python).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring_reports_machines_that_failed_before_its_start() {
    let mut cluster = start_cluster().await;
    let mut monitor = Program::start(&cluster, Language::Rust, "monitoring", &["a"]);
    let mut machine = Program::start(&cluster, Language::Rust, "monitoring", &["b"]);
    monitor.says("b: load").await;

    let delays = Delays::measure();
    let paused = Instant::now();
    machine.pause();
    delays.check(paused, monitor.says("b: DOWN").await);
    machine.resume();
    monitor.says("b: load").await;

    let delays = Delays::measure();
    let killed = machine.kill();
    cluster.cut_connections();
    cluster.restart(cluster.follower().await.unwrap()).await.unwrap();
    delays.check(killed, monitor.says("b: DOWN").await);
    replace_leader(&mut cluster).await;
    let mut later = Program::start(&cluster, Language::Rust, "monitoring", &["c"]);
    later.says("b: DOWN").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn balancing_answers_every_request() {
    let mut cluster = start_cluster().await;
    let start = || Program::start(&cluster, Language::Rust, "balancing", &[]);
    let mut client = start();
    let (_, own) = client.prints(answer).await;
    let (mut second, third) = (start(), start());
    let mut answers = vec![own.clone()];
    while answers.len() < 3 {
        let (_, answer) = client.prints(answer).await;
        if !answers.contains(&answer) {
            answers.push(answer);
        }
    }

    second.kill();
    third.pause();
    cluster.cut_connections();
    replace_leader(&mut cluster).await;
    // The others disappear from the list, so that the client asks only itself.
    let mut last = Vec::new();
    while last.len() < 10 || last.iter().any(|answer| *answer != own) {
        last.push(client.prints(answer).await.1);
        last.drain(..last.len().saturating_sub(10));
    }
    third.resume();
    client.prints(|line| answer(line).filter(|answer| *answer != own)).await;
}

/// Returns the address of the instance that has answered.
fn answer(line: &str) -> Option<String> {
    assert_ne!(line, "no instance answers");
    line.strip_prefix("answer from ").map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn configuration_never_mixes_two_changes() {
    /// Changes between two faults.
    const CHANGES: u32 = 20;
    let mut cluster = start_cluster().await;
    let mut service = Program::start(&cluster, Language::Rust, "configuration", &["workers=0", "color=c0"]);
    service.says(r#"Settings { workers: 0, color: "c0" }"#).await;

    let client = cluster.client().with_timeout(SOON);
    let change = async |from: u32| {
        for n in from..from + CHANGES {
            let put = |name: &str, value: String| op::put(format!("config/{name}"), value);
            let change = client.txn().then(put("workers", n.to_string())).then(put("color", format!("c{n}")));
            change.repeatable().await.unwrap();
        }
    };
    change(1).await;
    cluster.cut_connections();
    change(1 + CHANGES).await;
    service.pause();
    change(1 + 2 * CHANGES).await;
    replace_leader(&mut cluster).await;
    service.resume();
    change(1 + 3 * CHANGES).await;
    client.put("config/workers", "many").await.unwrap();
    change(1 + 4 * CHANGES).await;

    let mut last = 0;
    while last < 5 * CHANGES {
        let (_, (workers, color)) = service.prints(settings).await;
        assert!(workers > last && color == workers, "{workers} workers and color {color} after {last}");
        last = workers;
    }
}

/// Parses `Settings { workers: 7, color: "c7" }`.
fn settings(line: &str) -> Option<(u32, u32)> {
    let (workers, color) = line.strip_prefix("Settings { workers: ")?.split_once(", color: \"c")?;
    Some((workers.parse().unwrap(), color.strip_suffix("\" }")?.parse().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_arrive_once_and_in_order() {
    let mut cluster = start_cluster().await;
    let subscriber = || Program::start(&cluster, Language::Rust, "notification", &[]);
    let (mut first, mut second) = (subscriber(), subscriber());
    let messages: Vec<String> = (0..100).map(|n| format!("message {n}")).collect();
    let texts: Vec<&str> = messages.iter().map(String::as_str).collect();
    let publish = |texts: &[&str]| Program::start(&cluster, Language::Rust, "notification", texts);

    let _publisher = publish(&texts[..50]);
    receive(&mut first, &texts[..20]).await;
    second.pause();
    cluster.cut_connections();
    receive(&mut first, &texts[20..50]).await;
    let _publisher = publish(&texts[50..]);
    replace_leader(&mut cluster).await;
    second.resume();
    receive(&mut first, &texts[50..]).await;
    receive(&mut second, &texts).await;
    // A new subscriber reads all messages of the last hour.
    let mut third = Program::start(&cluster, Language::Rust, "notification", &[]);
    receive(&mut third, &texts).await;
}

/// Checks that the next messages are these.
async fn receive(subscriber: &mut Program, texts: &[&str]) {
    for text in texts {
        let (_, message) =
            subscriber.prints(|line| line.starts_with("message").then(|| line.to_owned())).await;
        assert_eq!(message, *text);
    }
}
