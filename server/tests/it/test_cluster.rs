//! Tests of the faults of `TestCluster`, and of `stanchion demo-cluster --json`.

use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use stanchion_server::TestCluster;
use stanchion_server::client::proto::{LeaseGrantRequest, StatusRequest};
use stanchion_server::client::{self, Client, Kv as _, op};
use stanchion_server::test_cluster::Error;

use crate::system::process::TIMEOUT;

/// Time in which a request must not be answered.
const SILENCE: Duration = Duration::from_millis(300);

/// Returns a cluster that keeps its leader on a busy machine.
async fn steady() -> TestCluster {
    TestCluster::start_with(|member| member.election_timeout(Duration::from_secs(20))).await.unwrap()
}

fn client_of(cluster: &TestCluster, member: usize) -> Client {
    cluster.client().at(&cluster.endpoints()[member]).unwrap().with_timeout(TIMEOUT)
}

/// Writes a key, also during an election.
async fn put(client: &Client, key: &str, value: &str) {
    client.txn().then(op::put(key, value)).repeatable().await.unwrap();
}

#[tokio::test]
async fn killed_members_refuse_connections_and_restart_with_their_data() {
    let mut cluster = TestCluster::start().await.unwrap();
    let (client, endpoints) = (cluster.client().with_timeout(TIMEOUT), cluster.endpoints());
    put(&client, "first", "").await;
    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).await.unwrap();
    assert_eq!(TcpStream::connect(&endpoints[leader]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    assert_ne!(cluster.leader().await.unwrap(), leader);
    put(&client, "second", "").await;
    for member in 0..3 {
        cluster.kill(member).await.unwrap();
    }
    assert!(matches!(cluster.leader().await, Err(Error::NoMajority)));
    for member in 0..3 {
        cluster.restart(member).await.unwrap();
    }
    assert_eq!(cluster.endpoints(), endpoints);
    assert_eq!(client_of(&cluster, leader).get("").prefix().await.unwrap().count, 2);
    let dir = cluster.dir().to_owned();
    drop(cluster);
    assert!(!dir.exists());
}

#[tokio::test]
async fn a_leader_that_is_cut_off_serves_only_old_data() {
    let cluster = TestCluster::start().await.unwrap();
    let former = cluster.leader().await.unwrap();
    let alone = client_of(&cluster, former);
    put(&alone, "key", "old").await;
    cluster.cut_off(former).await.unwrap();
    assert_eq!(alone.call(&StatusRequest {}).await.unwrap().leader, 0);
    put(&client_of(&cluster, cluster.leader().await.unwrap()), "key", "new").await;
    assert!(alone.with_timeout(SILENCE).get("key").await.is_err());
    assert_eq!(alone.get("key").serializable().await.unwrap().kvs[0].value, "old");
    cluster.reconnect(former).await.unwrap();
    assert_eq!(alone.get("key").await.unwrap().kvs[0].value, "new");
}

#[tokio::test]
async fn a_task_on_any_thread_can_own_the_cluster() {
    let task = tokio::spawn(async {
        let mut cluster = steady().await;
        let member = cluster.follower().await?;
        cluster.restart(member).await?;
        cluster.reconnect(member).await?;
        cluster.move_leader(member).await?;
        cluster.compact_under_watchers(Vec::new()).await
    });
    assert_eq!(task.await.unwrap().unwrap(), 3);
}

#[tokio::test]
async fn a_member_that_hangs_answers_later() {
    let cluster = steady().await;
    let member = cluster.follower().await.unwrap();
    let client = client_of(&cluster, member);
    client.get("key").await.unwrap();
    cluster.hang(member).unwrap();
    let mut read = Box::pin(client.get("key").serializable().into_future());
    assert!(tokio::time::timeout(SILENCE, &mut read).await.is_err());
    cluster.reconnect(member).await.unwrap();
    read.await.unwrap();
}

#[tokio::test]
async fn each_member_can_become_the_leader() {
    let mut cluster = steady().await;
    for member in [0, 1, 2, 0] {
        cluster.move_leader(member).await.unwrap();
        let status = client_of(&cluster, member).call(&StatusRequest {}).await.unwrap();
        assert_eq!(status.leader, status.header.unwrap().member_id);
    }
    cluster.kill(1).await.unwrap();
    assert!(matches!(cluster.move_leader(1).await, Err(Error::Absent(1))));
    assert!(matches!(cluster.move_leader(3).await, Err(Error::NoSuchMember(3))));
}

#[tokio::test]
async fn exactly_one_write_loses_its_answer() {
    let cluster = steady().await;
    for (version, member) in (1..).step_by(2).zip([0, 1, 2].repeat(5)) {
        let client = client_of(&cluster, member);
        cluster.drop_next_answer().await.unwrap();
        // These are no writes of keys.
        client.get("key").await.unwrap();
        client.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap();
        let error = client.put("key", "").await.unwrap_err();
        assert!(matches!(error, client::Error::Lost { .. }), "{error}");
        assert_eq!(client.get("key").await.unwrap().kvs[0].version, version);
        client.put("key", "").await.unwrap();
    }
}

#[tokio::test]
async fn a_compaction_leaves_the_dropped_answer_to_a_client() {
    let cluster = steady().await;
    let refused = vec![op::put("", "").into()];
    for (missed, is_valid) in [(vec![op::put("key", "").into()], true), (refused, false)] {
        cluster.drop_next_answer().await.unwrap();
        assert_eq!(cluster.compact_under_watchers(missed).await.is_ok(), is_valid);
        let error = client_of(&cluster, 0).put("key", "").await.unwrap_err();
        assert!(matches!(error, client::Error::Lost { .. }), "{error}");
    }
}

#[tokio::test]
async fn the_lease_of_the_oldest_key_ends() {
    let cluster = steady().await;
    let client = cluster.client().with_timeout(TIMEOUT);
    client.put("lock/without", "").await.unwrap();
    for (key, id) in [("lock/b", 7), ("lock/a", 8)] {
        client.call(&LeaseGrantRequest { ttl: 600, id }).await.unwrap();
        client.put(key, "").lease(id).await.unwrap();
    }
    assert_eq!(cluster.end_lease_of("lock/").await.unwrap(), 7);
    assert_eq!(client.get("lock/").prefix().await.unwrap().kvs[0].key, "lock/a");
    cluster.end_lease(8).await.unwrap();
    assert_eq!(client.get("lock/").prefix().await.unwrap().count, 1);
    assert_eq!(cluster.end_lease(8).await.unwrap_err().to_string(), "etcdserver: requested lease not found");
    assert!(matches!(cluster.end_lease_of("lock/").await, Err(Error::NoLease(_))));
}

#[tokio::test]
async fn watchers_of_all_members_find_their_revision_compacted() {
    let cluster = steady().await;
    for missed in [vec![], vec![op::put("key", "missed").into()]] {
        let mut watchers = Vec::new();
        for member in 0..3 {
            watchers.push(client_of(&cluster, member).watch("key").open().await.unwrap());
        }
        let revision = cluster.compact_under_watchers(missed).await.unwrap();
        for mut watcher in watchers {
            let error = watcher.next().await.unwrap_err();
            assert!(
                matches!(error, client::Error::Compacted { first_revision } if first_revision == revision),
                "{error}"
            );
        }
    }
    let twice = vec![op::put("key", "1").into(), op::put("key", "2").into()];
    assert!(matches!(cluster.compact_under_watchers(twice).await, Err(Error::Operations(_))));
    let left = client_of(&cluster, 0).get("").prefix().await.unwrap().kvs;
    assert_eq!((left.len(), &left[0].value[..]), (1, &b"missed"[..]));
}

#[tokio::test]
async fn the_command_answers_each_line_and_ends_with_its_input() {
    // No member can start with this limit of open files, so the command must raise it.
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -Sn 100 && exec "$@""#, "sh", env!("CARGO_BIN_EXE_stanchion")]);
    command.args(["demo-cluster", "--json", "--election-timeout=20000"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut answers = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let started = answers.next().unwrap();
    let endpoints =
        started["endpoints"].as_array().unwrap().iter().map(|endpoint| endpoint.as_str().unwrap());
    let client = Client::new(endpoints).unwrap().with_timeout(TIMEOUT);
    for id in [i64::MAX - 1, 5, 6] {
        client.call(&LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    }
    client.put("lock", "").lease(6).await.unwrap();
    let mut send = |line: &[u8]| {
        input.write_all(&[line, b"\r\n\n"].concat()).unwrap();
        answers.next().unwrap()
    };
    for (command, answer) in [
        (json!({"command": "end-lease", "lease": (i64::MAX - 1).to_string()}), json!({})),
        (json!({"command": "end-lease", "lease": 5}), json!({})),
        (json!({"command": "end-lease-of", "prefix": "lock"}), json!({"lease": "6"})),
        (
            json!({"command": "compact-under-watchers", "put": {"a": "1"}, "delete": ["b"]}),
            json!({"revision": 6}),
        ),
        (json!({"command": "move-leader", "member": 2}), json!({})),
        (json!({"command": "kill", "member": 0}), json!({})),
        (json!({"command": "leader"}), json!({"member": 2})),
        (json!({"command": "follower"}), json!({"member": 1})),
        (json!({"command": "cut-off", "member": 0}), json!({})),
        (json!({"command": "restart", "member": 0}), json!({})),
        (json!({"command": "hang", "member": 0}), json!({})),
        (json!({"command": "reconnect", "member": 0}), json!({})),
        (json!({"command": "cut-connections"}), json!({})),
        (json!({"command": "drop-next-answer"}), json!({})),
    ] {
        assert_eq!(send(command.to_string().as_bytes()), answer, "{command}");
    }
    for (line, expected) in [
        (&b"kill 0"[..], "write a command such as"),
        (b"\xff", "write a command such as"),
        (br#"{"command": "kil"}"#, "expected one of `leader`"),
        (br#"{"command": "kill"}"#, "missing field `member`"),
        (br#"{"command": "leader", "member": 1}"#, "unknown field `member`"),
        (br#"{"command": "kill", "member": 3}"#, "there is no member 3"),
        (br#"{"command": "end-lease", "lease": "ff"}"#, "no decimal id"),
        (&vec![b'x'; 5 << 20], "at most 4194304 bytes"),
    ] {
        let answer = send(line);
        assert!(answer["error"].as_str().is_some_and(|error| error.contains(expected)), "{answer}");
    }
    drop(input);
    assert_eq!(answers.next(), None);
    assert!(child.wait().unwrap().success());
    assert!(!Path::new(started["dir"].as_str().unwrap()).exists());
}
