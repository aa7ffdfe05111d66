//! `stanchion grpc-proxy` in front of a member.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use stanchion_client::proto::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    AuthUserAddRequest, AuthUserGrantRoleRequest, Permission, PermissionType,
};
use stanchion_client::{Client, Code, Error, Kv as _, Options, Watcher};

use crate::system::process::{Server, TIMEOUT, http};

/// A running proxy.
pub(crate) struct Proxy {
    child: Child,
    pub(crate) address: String,
}

impl Proxy {
    fn start(server: &Server, flags: &[&str]) -> Proxy {
        Proxy::of(&format!("http://{}", server.address), flags)
    }

    pub(crate) fn of(endpoints: &str, flags: &[&str]) -> Proxy {
        let mut child = Command::new(env!("CARGO_BIN_EXE_stanchion"))
            .args(["grpc-proxy", "start", "--listen-addr=127.0.0.1:0"])
            .arg(format!("--endpoints={endpoints}"))
            .args(flags)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        let started = log.find(|line| line.contains("started gRPC proxy")).unwrap();
        // The proxy must be able to write further lines.
        std::thread::spawn(move || log.for_each(drop));
        let started: serde_json::Value = serde_json::from_str(&started).unwrap();
        Proxy { child, address: started["address"].as_str().unwrap().to_owned() }
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(crate) fn client(&self) -> Client {
        client(&self.address, None)
    }

    /// Returns a metric of the proxy.
    pub(crate) fn metric(&self, name: &str) -> i64 {
        metric(&self.address, "/proxy/metrics", name)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn client(address: &str, user: Option<&str>) -> Client {
    let options = Options::new([address]).unwrap().request_timeout(TIMEOUT);
    Client::with_options(match user {
        Some(name) => options.user(name, "secret"),
        None => options,
    })
    .unwrap()
}

pub(crate) fn metric(address: &str, page: &str, name: &str) -> i64 {
    let text = String::from_utf8(http(address, "GET", page, "").2).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap();
    line.parse().unwrap()
}

/// Waits for a condition that soon becomes true.
async fn until(mut is_true: impl FnMut() -> bool) {
    let waiting = async {
        while !is_true() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.expect("it becomes true");
}

/// Returns the values of the next `count` events.
async fn values(watcher: &mut Watcher, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        let changes = tokio::time::timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap();
        let pairs = changes.events.into_iter().filter_map(|event| event.kv);
        values.extend(pairs.map(|pair| String::from_utf8(pair.value.to_vec()).unwrap()));
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_cost_the_member_one_watch() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let watches = || metric(&server.address, "/metrics", "etcd_debugging_mvcc_watcher_total");
    let proxy = Proxy::start(&server, &[]);
    let client = proxy.client();
    for value in ["1", "2", "3"] {
        client.put("k", value).await.unwrap();
    }
    // These start now, in the past and in the future.
    let mut now = Vec::new();
    for _ in 0..50 {
        now.push(client.watch("k").open().await.unwrap());
    }
    let mut past = client.watch("k").from_revision(2).open().await.unwrap();
    let mut future = client.watch("k").from_revision(7).open().await.unwrap();
    assert_eq!(values(&mut past, 3).await, ["1", "2", "3"]);
    // The other one tells the proxy whether there is a leader.
    until(|| watches() == 2).await;

    for value in ["4", "5", "6", "7"] {
        client.put("k", value).await.unwrap();
    }
    for watcher in now.iter_mut().chain([&mut past]) {
        assert_eq!(values(watcher, 4).await, ["4", "5", "6", "7"]);
    }
    assert_eq!(values(&mut future, 2).await, ["6", "7"]);
    assert_eq!(watches(), 2);
    assert_eq!(proxy.metric("etcd_grpc_proxy_watchers_coalescing_total"), 51);

    // A progress report confirms all events before it.
    let revision = client.put("other", "x").await.unwrap().header.unwrap().revision;
    past.request_progress();
    let progress = tokio::time::timeout(TIMEOUT, past.next()).await.unwrap().unwrap();
    assert!(progress.events.is_empty() && progress.header.revision >= revision, "{progress:?}");

    drop((now, past, future));
    until(|| watches() == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_client_gets_all_events_later() {
    const EVENTS: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let watches = || metric(&server.address, "/metrics", "etcd_debugging_mvcc_watcher_total");
    let proxy = Proxy::start(&server, &[]);
    let client = proxy.client();
    let mut fast = client.watch("k").open().await.unwrap();
    let mut slow = client.watch("k").open().await.unwrap();
    // Together, they do not fit into the client's window and the proxy's queue.
    let value = |number: usize| format!("{number:065000}");
    for number in 0..EVENTS {
        client.put("k", value(number)).await.unwrap();
        assert_eq!(values(&mut fast, 1).await, [value(number)]);
    }
    // Past events arrive in larger responses.
    let received = values(&mut slow, EVENTS).await;
    assert!(received.into_iter().eq((0..EVENTS).map(value)), "events are missing, repeated or out of order");
    until(|| watches() == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_cancels_a_watch_of_the_past() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let proxy = Proxy::start(&server, &[]);
    let client = proxy.client();
    for value in ["1", "2", "3"] {
        client.put("k", value).await.unwrap();
    }
    client.call(&stanchion_client::proto::CompactionRequest { revision: 4, physical: true }).await.unwrap();
    let mut watcher = client.watch("k").from_revision(2).open().await.unwrap();
    let error = tokio::time::timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::Compacted { first_revision: 4 }), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_reads_follow_the_changes_that_their_client_has_seen() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let proxy = Proxy::start(&server, &[]);
    let (reader, writer) = (proxy.client(), client(&server.address, None));
    writer.put("k", "0").await.unwrap();
    let read = async || {
        let answer = reader.get("k").serializable().await.unwrap();
        (answer.header.unwrap().revision, String::from_utf8(answer.kvs[0].value.to_vec()).unwrap())
    };
    let hits = || proxy.metric("etcd_grpc_proxy_cache_hits_total");
    for _ in 0..10 {
        assert_eq!(read().await.1, "0");
    }
    assert!(hits() > 0);

    // Another client changes the key. The cache notices it, and revisions never go back.
    writer.put("k", "1").await.unwrap();
    let mut last = read().await;
    while last.1 != "1" {
        let next = read().await;
        assert!(next.0 >= last.0, "{next:?} after {last:?}");
        last = next;
    }
    // The client's own writes, and changes that it has read, are visible at once.
    for value in 2..50 {
        let value = value.to_string();
        if value.ends_with('0') {
            writer.put("k", value.as_str()).await.unwrap();
            assert_eq!(reader.get("k").await.unwrap().kvs[0].value, value);
        } else {
            reader.put("k", value.as_str()).await.unwrap();
        }
        let next = read().await;
        assert!(next.1 == value && next.0 >= last.0, "{next:?} after {last:?}, expected {value}");
        last = next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_have_the_permissions_that_they_have_without_the_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--bcrypt-cost=4"]);
    let proxy = Proxy::start(&server, &[]);
    let anyone = proxy.client();
    anyone.put("k", "0").await.unwrap();
    anyone.get("k").serializable().await.unwrap();
    anyone.get("k").serializable().await.unwrap();
    let range = Permission { perm_type: PermissionType::Read.into(), key: "k".into(), range_end: "".into() };
    anyone.call(&AuthRoleAddRequest { name: "reader".into() }).await.unwrap();
    let grant = AuthRoleGrantPermissionRequest { name: "reader".into(), perm: Some(range) };
    anyone.call(&grant).await.unwrap();
    for (name, role) in [("root", "root"), ("ann", "reader"), ("bob", "reader")] {
        let user = AuthUserAddRequest { name: name.into(), password: "secret".into(), ..Default::default() };
        anyone.call(&user).await.unwrap();
        anyone.call(&AuthUserGrantRoleRequest { user: name.into(), role: role.into() }).await.unwrap();
    }
    anyone.call(&AuthEnableRequest {}).await.unwrap();

    // The cache forgets readers without a token.
    let refused = |error: &Error| error.to_string();
    let mut denied = None;
    for _ in 0..1000 {
        match anyone.get("k").serializable().await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            Err(error) => denied = Some(refused(&error)),
        }
        if denied.is_some() {
            break;
        }
    }
    assert_eq!(denied.as_deref(), Some("etcdserver: user name is empty"));

    let [root, ann, bob] = ["root", "ann", "bob"].map(|name| client(&proxy.address, Some(name)));
    let mut watchers = [ann.watch("k").open().await.unwrap(), bob.watch("k").open().await.unwrap()];
    let error = ann.put("k", "1").await.unwrap_err();
    assert_eq!(
        (error.code(), refused(&error).as_str()),
        (Some(Code::PermissionDenied), "etcdserver: permission denied")
    );
    assert!(ann.watch("other").open().await.is_err());
    root.put("k", "1").await.unwrap();
    for watcher in &mut watchers {
        assert_eq!(values(watcher, 1).await, ["1"]);
    }
    assert_eq!(ann.get("k").serializable().await.unwrap().kvs[0].value, "1");

    // Without the permission, reads and new watches are refused at once. A running watch continues.
    let revoke =
        AuthRoleRevokePermissionRequest { role: "reader".into(), key: "k".into(), range_end: "".into() };
    root.call(&revoke).await.unwrap();
    assert_eq!(ann.get("k").serializable().await.unwrap_err().code(), Some(Code::PermissionDenied));
    let error = ann.watch("k").open().await.unwrap_err().to_string();
    assert!(error.contains("permission denied"), "{error}");
    root.put("k", "2").await.unwrap();
    for watcher in &mut watchers {
        assert_eq!(values(watcher, 1).await, ["2"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_hides_other_keys() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let proxy = Proxy::start(&server, &["--namespace=app/", "--resolver-prefix=p", "--resolver-ttl=60"]);
    let (inside, outside) = (proxy.client(), client(&server.address, None));
    outside.put("b", "hidden").await.unwrap();
    let mut watcher = inside.watch("").prefix().open().await.unwrap();
    inside.put("a", "1").await.unwrap();
    outside.put("c", "hidden").await.unwrap();
    outside.put("app/b", "2").await.unwrap();
    assert_eq!(outside.get("app/a").await.unwrap().kvs[0].value, "1");
    // The proxy registers itself within the namespace, and may do so at any time.
    let mut keys = Vec::new();
    while keys.last().is_none_or(|key| key != "b") {
        let changes = tokio::time::timeout(TIMEOUT, watcher.next()).await.unwrap().unwrap();
        keys.extend(changes.events.into_iter().map(|event| event.kv.unwrap().key));
    }
    keys.retain(|key| !key.starts_with(b"p/"));
    assert_eq!(keys, ["a", "b"]);

    let members = async || {
        let request = stanchion_client::proto::MemberListRequest { linearizable: true };
        inside.call(&request).await.unwrap().members
    };
    let registered = "app/p/127.0.0.1:23790";
    while outside.get(registered).await.unwrap().count == 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(members().await[0].client_ur_ls, ["127.0.0.1:23790"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_proxy_ends_its_watches_and_shows_the_signal() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut proxy = Proxy::start(&server, &[]);
    let client = proxy.client();
    let _watcher = client.watch("k").open().await.unwrap();
    for page in ["/health", "/proxy/health"] {
        let (status, _, body) = http(&proxy.address, "GET", page, "");
        assert_eq!((status, &body[..]), (200, &br#"{"health":"true","reason":""}"#[..]), "{page}");
    }
    assert!(metric(&proxy.address, "/metrics", "etcd_server_has_leader") == 1);
    kill_process(proxy.pid(), Signal::TERM).unwrap();
    assert_eq!(proxy.child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
}

#[test]
fn wrong_calls_end_with_a_remedy() {
    // The proxy begins to connect before it binds the address for metrics.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = format!("--endpoints={}", silent.local_addr().unwrap());
    for (args, expected) in [
        (&["start", "--endpoints=a"][..], "endpoint \"a\" has no port; write HOST:PORT"),
        (&["start", "--endpoints=localhost:0"], "the endpoint localhost:0 is this proxy"),
        (&["start", "--resolver-prefix=p"], "invalid resolver-ttl 0"),
        (&["start", "--resolver-ttl=5"], "invalid resolver-prefix \"\""),
        (
            &["start", "--resolver-prefix=p", "--resolver-ttl=5", "--advertise-client-url="],
            "invalid advertise-client-url \"\"",
        ),
        (&["start", "--experimental-leasing-prefix=l"], "--experimental-leasing-prefix is not supported"),
        (&["start", "--cacert=/nonexistent"], "TLS for members cannot be used"),
        (&["start", "--metrics-addr=a:1", &endpoints], "write http://HOST:PORT"),
        (&["start", "--endpoint=a:1"], "'--endpoints'"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        command.arg("grpc-proxy").args(args).arg("--listen-addr=127.0.0.1:0");
        let output = command.output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}: {errors}");
        assert!(errors.contains(expected), "{args:?}: {errors}");
    }
}

#[test]
fn checks_at_a_proxy_ask_for_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let proxy = Proxy::start(&server, &[]);
    for check in ["doctor", "status", "top"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        let output = command.args(["ctl", "--endpoints", &proxy.address, check]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("is a gRPC proxy") && text.contains("fix: name a member"), "{check}: {text}");
        assert!(!output.status.success(), "{check}");
    }
}
