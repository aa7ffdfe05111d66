//! Members that end: the others elect a leader, and clients continue elsewhere.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::watch_client::WatchClient;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::{Member, agreed_leader, eventually, flag, founders, get, ports, put, three, three_with};
use crate::system::process::http;

pub(super) fn signal(member: &Member, signal: Signal) {
    kill_process(Pid::from_raw(member.pid().cast_signed()).unwrap(), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_the_first_nor_the_next_leader_waits_for_the_election_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(50);
    let dir = tempfile::tempdir().unwrap();
    let began = Instant::now();
    let mut members = three_with(dir.path(), &[("election-timeout", "50000")]);
    let leader = agreed_leader(&members).await;
    assert!(began.elapsed() < TIMEOUT, "the first leader took {:?}", began.elapsed());
    let other = (leader + 1) % 3;
    put(&members[other], "k", "0").await;
    // The end of a process counts only if the followers have been connected to each other for 100 ms before.
    eventually("connections between all members", async || {
        members.iter().all(|member| member.lines(&["peer became active"]) >= 2).then_some(())
    })
    .await;
    tokio::time::sleep(Duration::from_millis(200)).await;

    let began = Instant::now();
    members[leader].kill();
    put(&members[other], "k", "1").await;
    assert!(began.elapsed() < TIMEOUT, "the next leader took {:?}", began.elapsed());
    members[leader].start();
    agreed_leader(&members).await;
    assert_eq!(get(&members[leader], "k").await, Some("1".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_ends_its_watches_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut changes = eventually("a watch", async || {
        // The client never closes its side of the stream.
        let requests =
            tokio_stream::StreamExt::chain(tokio_stream::once(create.clone()), tokio_stream::pending());
        let watch = WatchClient::new(members[0].channel()).watch(requests).await;
        Some(watch.ok()?.into_inner())
    })
    .await;
    assert!(changes.message().await.unwrap().unwrap().created);
    members[0].terminate();
    let ended = changes.message().await.unwrap_err();
    assert_eq!((ended.code(), ended.message()), (tonic::Code::Unavailable, "etcdserver: server stopped"));
    members[0].ended().await;
}

/// The leader cannot stop before its successor answers, or until the election timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_still_serves_its_metrics_address() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        ("election-timeout", "50000"),
        ("raft-read-timeout", "100s"),
        ("listen-metrics-urls", "http://127.0.0.1:0"),
    ];
    let members = founders(2, dir.path(), &flags);
    let leader = agreed_leader(&members).await;
    signal(&members[1 - leader], Signal::STOP);
    let leader = &members[leader];
    leader.terminate();
    let clients = leader.client.trim_start_matches("http://");
    eventually("the end of the client port", async || TcpStream::connect(clients).await.err()).await;

    let serving =
        leader.log.borrow().lines().find(|line| line.contains("serving metrics")).map(str::to_owned);
    let serving: serde_json::Value = serde_json::from_str(&serving.unwrap()).unwrap();
    let address = serving["address"].as_str().unwrap();
    for _ in 0..10 {
        for path in ["/metrics", "/health?serializable=true"] {
            assert_eq!(http(address, "GET", path, "").0, 200, "{path}");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for path in ["/readyz", "/health"] {
        let (code, _, body) = http(address, "GET", path, "");
        let text = String::from_utf8_lossy(&body);
        assert!(code == 503 && text.contains("server stopped"), "{path}: {text}");
    }
    let metrics = String::from_utf8(http(address, "GET", "/metrics", "").2).unwrap();
    assert!(metrics.contains("stanchion_member_condition{cause=\"leaving\"} 1"));
    assert!(!leader.said("leadership could not be handed over"), "it has not stopped yet");
}

/// Forwards connections from one local port to another until the result is dropped.
async fn proxy(from: u16, to: u16) -> JoinSet<()> {
    // A process that another test is starting can hold an earlier listener for a moment.
    let listener =
        eventually("a free port", async || TcpListener::bind(("127.0.0.1", from)).await.ok()).await;
    let mut proxy = JoinSet::new();
    proxy.spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((mut near, _)) = listener.accept().await {
            open.spawn(async move {
                let mut far = TcpStream::connect(("127.0.0.1", to)).await?;
                tokio::io::copy_bidirectional(&mut near, &mut far).await
            });
        }
    });
    proxy
}

/// The proxies in front of all members restart. The last one belongs to the leader, which does not run meanwhile, as
/// during the migration of its virtual machine. For the others, it looks like an ended process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_proxies_do_not_end_a_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &[("election-timeout", "50000")]);
    agreed_leader(&members).await;
    members.iter_mut().for_each(Member::kill);
    let mut routes = Vec::new();
    let mut proxies = Vec::new();
    for (member, behind) in members.iter_mut().zip(ports(3)) {
        let advertised = flag(member, "listen-peer-urls").rsplit(':').next().unwrap().parse().unwrap();
        member.set("listen-peer-urls", &format!("http://127.0.0.1:{behind}"));
        routes.push((advertised, behind));
        proxies.push(proxy(advertised, behind).await);
        member.start();
    }
    let leader = agreed_leader(&members).await;
    put(&members[leader], "k", "").await;
    let term = members[leader].status().await.unwrap().raft_term;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let connected = |at: usize| members[at].lines(&["peer became active"]);

    signal(&members[leader], Signal::STOP);
    let before = followers.map(connected);
    for mut proxy in proxies {
        proxy.shutdown().await;
    }
    let mut proxies = Vec::new();
    for follower in followers {
        let (advertised, behind) = routes[follower];
        proxies.push(proxy(advertised, behind).await);
    }
    eventually("a connection between the followers", async || {
        (0..2).all(|i| connected(followers[i]) > before[i]).then_some(())
    })
    .await;
    // They try to reach the leader several times.
    tokio::time::sleep(Duration::from_millis(500)).await;
    proxies.push(proxy(routes[leader].0, routes[leader].1).await);
    signal(&members[leader], Signal::CONT);
    put(&members[leader], "k", "").await;
    assert_eq!(agreed_leader(&members).await, leader);
    assert_eq!(members[leader].status().await.unwrap().raft_term, term);
}
