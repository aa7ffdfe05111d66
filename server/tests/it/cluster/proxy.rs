//! Tests that the gRPC proxy keeps the promises of a member during failures, restores and compactions.

use prost::Message as _;
use stanchion_client::grpc::{Connection, Method, Stream};
use stanchion_client::proto::watch_request::RequestUnion;
use stanchion_client::{Client, Kv as _};

use super::*;
use crate::grpc_proxy::{Proxy, client, metric};
use crate::system::process::http;

fn address(member: &Member) -> &str {
    member.client.trim_start_matches("http://")
}

async fn proxy_of(members: &[Member]) -> Proxy {
    agreed_leader(members).await;
    Proxy::of(&members.iter().map(address).collect::<Vec<_>>().join(","), &[])
}

/// A watch stream that does not resume.
struct Watches(Stream);

impl Watches {
    async fn open(client: &Client) -> Watches {
        Watches(client.open_stream(Method::Watch).await.unwrap())
    }

    fn send(&mut self, request: RequestUnion) {
        self.0.send(&pb::WatchRequest { request_union: Some(request) }, false).unwrap();
    }

    fn create(&mut self, key: &str, start_revision: i64) {
        let key = key.to_owned().into();
        self.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key,
            start_revision,
            ..Default::default()
        }));
    }

    /// Creates a watcher and returns the revision of its confirmation.
    async fn created(&mut self, key: &str, start_revision: i64) -> i64 {
        self.create(key, start_revision);
        let response = self.next().await;
        assert!(response.created && !response.canceled, "{response:?}");
        response.header.unwrap().revision
    }

    fn request_progress(&mut self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    /// Requests progress until a response arrives.
    async fn progress(&mut self) -> pb::WatchResponse {
        eventually("a response", async || {
            self.request_progress();
            tokio::time::timeout(Duration::from_millis(200), self.next()).await.ok()
        })
        .await
    }

    async fn next(&mut self) -> pb::WatchResponse {
        tokio::time::timeout(SOON, self.0.next()).await.unwrap().unwrap().unwrap()
    }
}

fn revisions(response: &pb::WatchResponse) -> Vec<i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

async fn cached(client: &Client) -> Option<String> {
    let found = client.get("k").serializable().await.ok()?;
    Some(String::from_utf8(found.kvs[0].value.to_vec()).unwrap())
}

/// Writes `value`, and reads it until the proxy has used its cache.
async fn fill_cache(member: &Member, proxy: &Proxy, reader: &Client, value: &str) {
    put(member, "k", value).await;
    eventually("a cached value", async || {
        let hits = proxy.metric("etcd_grpc_proxy_cache_hits_total");
        // The cache answers only within a second of a read from the cluster, and the metrics may take longer.
        cached(reader).await?;
        (cached(reader).await? == value && proxy.metric("etcd_grpc_proxy_cache_hits_total") > hits)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_outlives_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let ([member], reader) = (&mut members, proxy.client());
    let run = |line: String| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        let output = command.current_dir(dir.path()).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let restore = |member: &mut Member| {
        member.kill();
        std::fs::remove_dir_all(flag(member, "data-dir")).unwrap();
        let names = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"];
        let flags = names.map(|name| format!("--{name}={}", flag(member, name)));
        run(format!("util snapshot restore backup.db {}", flags.join(" ")));
        member.start();
    };
    let saved = put(member, "k", "saved").await;
    run(format!("ctl --endpoints={} snapshot save backup.db", member.client));

    // The revision goes back.
    for _ in 0..5 {
        put(member, "other", "").await;
    }
    fill_cache(member, &proxy, &reader, "lost").await;
    let mut old = Watches::open(&reader).await;
    old.created("k", 0).await;
    restore(member);
    let ended = tokio::time::timeout(SOON, old.0.next::<pb::WatchResponse>()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Some(stanchion_client::Code::Unavailable));
    assert_eq!(eventually("a read", async || cached(&reader).await).await, "saved");
    let mut new = reader.watch("k").open().await.unwrap();
    assert_eq!(new.header().revision, saved);
    fill_cache(member, &proxy, &reader, "lost again").await;
    assert_eq!(new.next().await.unwrap().events[0].kv.as_ref().unwrap().value, "lost again");

    // The revision has passed the old one when the proxy sees the cluster again.
    kill_process(proxy.pid(), Signal::STOP).unwrap();
    restore(member);
    for _ in 0..10 {
        put(member, "other", "").await;
    }
    kill_process(proxy.pid(), Signal::CONT).unwrap();
    eventually("a read", async || reader.get("other").await.ok()).await;
    let fresh = proxy.client();
    for _ in 0..5 {
        assert_eq!(cached(&fresh).await.unwrap(), "saved");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_follows_the_past_events_of_confirmed_watchers() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let client = proxy.client();
    for round in 0..20 {
        let revision = put(&members[0], &format!("old{round}"), "").await;
        let mut watches = Watches::open(&client).await;
        watches.create(&format!("quiet{round}"), 0);
        watches.request_progress();
        watches.create(&format!("old{round}"), revision);
        let mut created = 0;
        loop {
            let response = watches.next().await;
            if revisions(&response) == [revision] {
                break;
            }
            assert!(created < 2, "round {round}: {response:?} has overtaken the event");
            created += usize::from(response.created);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_watcher_of_a_quiet_key_is_treated_like_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let client = proxy.client();
    let mut first = Watches::open(&client).await;
    let began = first.created("quiet", 0).await;
    put(&members[0], "other", "").await;
    let revision = put(&members[0], "other", "").await;
    client.call(&pb::CompactionRequest { revision, physical: true }).await.unwrap();

    let mut second = Watches::open(&client).await;
    second.created("quiet", began + 1).await;
    assert_eq!(second.next().await.compact_revision, revision);
    let revision = put(&members[0], "other", "").await;
    assert_eq!(second.created("quiet", 0).await, revision);
    for watches in [&mut second, &mut first] {
        let progress = watches.progress().await;
        assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, revision));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_client_is_not_cancelled_by_an_earlier_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let client = proxy.client();
    let mut watches = Watches::open(&client).await;
    watches.created("quiet", 0).await;
    watches.created("busy", 0).await;
    put(&members[0], "other", "").await;
    let revision = put(&members[0], "other", "").await;
    client.call(&pb::CompactionRequest { revision, physical: true }).await.unwrap();
    // More than the client's window, the watcher's queue and the recent events of the hub.
    let (value, mut written) = ("x".repeat(200_000), Vec::new());
    for key in ["busy"; 70].into_iter().chain(["quiet"]) {
        written.push(put(&members[0], key, &value).await);
    }
    let mut received = Vec::new();
    while received.len() < written.len() {
        let response = watches.next().await;
        assert!(!response.canceled, "{response:?}");
        received.extend(revisions(&response));
    }
    received.sort_unstable();
    assert_eq!(received, written);
}

async fn enable_auth(client: &Client) {
    let user =
        pb::AuthUserAddRequest { name: "root".into(), password: "secret".into(), ..Default::default() };
    client.call(&user).await.unwrap();
    client.call(&pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
    client.call(&pb::AuthEnableRequest {}).await.unwrap();
}

async fn grant(client: &Client) -> i64 {
    client.call(&pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id
}

async fn renewed(stream: &mut Stream) -> Result<i64, stanchion_client::Error> {
    let answer = tokio::time::timeout(SOON, stream.next::<pb::LeaseKeepAliveResponse>()).await.unwrap();
    Ok(answer?.unwrap().ttl)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_renewal_ends_only_the_stream_of_its_client() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(1, dir.path(), &[("bcrypt-cost", "4")]);
    let proxy = proxy_of(&members).await;
    let anyone = proxy.client();
    let (own, foreign) = (grant(&anyone).await, grant(&anyone).await);
    anyone
        .call(&pb::PutRequest { key: "secret".into(), lease: foreign, ..Default::default() })
        .await
        .unwrap();
    for name in ["root", "ann"] {
        let user =
            pb::AuthUserAddRequest { name: name.into(), password: "secret".into(), ..Default::default() };
        anyone.call(&user).await.unwrap();
    }
    anyone.call(&pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
    anyone.call(&pb::AuthEnableRequest {}).await.unwrap();

    let ann = client(&proxy.address, Some("ann"));
    let mut good = ann.open_stream(Method::LeaseKeepAlive).await.unwrap();
    for _ in 0..50 {
        let mut bad = ann.open_stream(Method::LeaseKeepAlive).await.unwrap();
        bad.send(&pb::LeaseKeepAliveRequest { id: foreign }, false).unwrap();
        (0..3).for_each(|_| good.send(&pb::LeaseKeepAliveRequest { id: own }, false).unwrap());
        assert_eq!(renewed(&mut bad).await.unwrap_err().to_string(), "etcdserver: permission denied");
        for _ in 0..3 {
            assert_eq!(renewed(&mut good).await.unwrap(), 600);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_and_watches_leave_a_member_that_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let followers = [&members[(leader + 1) % 3], &members[(leader + 2) % 3]];
    // Periodic pings would not reveal the member within the time of the test.
    let proxy = Proxy::of(&followers.map(address).join(","), &["--dial-keepalive-time=1h"]);
    let client = proxy.client();
    let id = grant(&client).await;
    let mut watches = Watches::open(&client).await;
    watches.created("k", 0).await;
    let mut renewals = client.open_stream(Method::LeaseKeepAlive).await.unwrap();
    let watchers =
        |member: &&Member| metric(address(member), "/metrics", "etcd_debugging_mvcc_watcher_total");
    let used = followers.into_iter().max_by_key(watchers).unwrap();
    kill_process(Pid::from_child(&used.process.as_ref().unwrap().child), Signal::STOP).unwrap();

    renewals.send(&pb::LeaseKeepAliveRequest { id }, false).unwrap();
    assert_eq!(renewed(&mut renewals).await.unwrap(), 600);
    let revision = put(&members[leader], "k", "").await;
    assert_eq!(revisions(&watches.next().await), [revision]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_with_an_old_token_outlasts_the_leader_and_moves_with_a_new_token() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = founders(2, dir.path(), &[("bcrypt-cost", "4")]);
    let proxy = proxy_of(&members).await;
    let (anyone, root) = (proxy.client(), client(&proxy.address, Some("root")));
    let (name, password) = (|| "root".to_owned(), || "secret".to_owned());
    enable_auth(&anyone).await;
    let socket = tokio::net::TcpStream::connect(&proxy.address).await.unwrap();
    let connection = Connection::plain(socket, &proxy.address, Default::default()).await.unwrap();
    let watch = async |header: (&str, &str)| {
        let login =
            anyone.call(&pb::AuthenticateRequest { name: name(), password: password() }).await.unwrap();
        let headers =
            [("token", &login.token[..]), header].map(|(n, v)| (n.parse().unwrap(), v.parse().unwrap()));
        let mut watches =
            Watches(connection.open(Method::Watch, &headers.into_iter().collect()).await.unwrap());
        watches.created("k", 0).await;
        watches
    };
    let write = async |key: &str| root.put(key, "").await.unwrap().header.unwrap().revision;
    let with_leader = ("hasleader", "true");
    let (mut other, mut led) = (watch(("user-agent", "other")).await, watch(with_leader).await);
    let first = write("k").await;
    assert_eq!([revisions(&other.next().await), revisions(&led.next().await)], [[first]; 2]);
    // The change voids all tokens.
    let change =
        pb::AuthUserChangePasswordRequest { name: name(), password: password(), ..Default::default() };
    root.call(&change).await.unwrap();
    let quiet = write("quiet").await;

    // The other member continues alone, so that the proxy's member never gets a leader again.
    let watchers =
        |member: &&mut Member| metric(address(member), "/metrics", "etcd_debugging_mvcc_watcher_total");
    let spare = members.iter_mut().min_by_key(watchers).unwrap();
    client(address(spare), Some("root")).get("k").await.unwrap();
    spare.stop().await;
    spare.set("force-new-cluster", "true");
    spare.set("listen-peer-urls", &format!("http://127.0.0.1:{}", ports(1)[0]));
    spare.start();
    let progress = led.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (0, quiet));
    assert!(led.0.next::<pb::WatchResponse>().await.is_err());
    let second = write("k").await;
    let mut led = watch(with_leader).await;
    assert_eq!(revisions(&other.next().await), [second]);
    let third = write("k").await;
    assert_eq!([revisions(&other.next().await), revisions(&led.next().await)], [[third]; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_in_use_stays_valid_at_all_members() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &[("bcrypt-cost", "4"), ("auth-token-ttl", "20")]);
    let proxy = proxy_of(&members).await;
    enable_auth(&proxy.client()).await;
    let login = async || client(&proxy.address, Some("root")).token().await.unwrap().unwrap();
    let (used, idle) = (login().await, login().await);
    let read = async |address, token| client(address, None).with_token(token).unwrap().get("k").await;
    let uses = async {
        loop {
            read(&proxy.address, &used).await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let expiries = members.iter().map(|member| logins::until_idle_tokens_expire(member, 20));
    tokio::select! {
        _ = futures_util::future::join_all(expiries) => {}
        () = uses => unreachable!(),
    }
    for member in &members {
        read(address(member), &used).await.unwrap();
        read(address(member), &idle).await.unwrap_err();
    }
}

#[tokio::test]
async fn the_version_is_that_of_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let page = |address: &str| {
        let (status, head, body) = http(address, "GET", "/version", "");
        (status, head.contains("application/json"), String::from_utf8(body).unwrap())
    };
    // The member decides on the version of the cluster after its start.
    let expected = |(status, is_json, body): &(u16, bool, String)| {
        *status == 200 && *is_json && body.contains("etcdcluster")
    };
    eventually("the member's page", async || {
        Some(page(&proxy.address))
            .filter(|through| expected(through) && *through == page(address(&members[0])))
    })
    .await;
}

/// Waits until `/health` fails with this cause.
async fn unhealthy(proxy: &Proxy, cause: &str) {
    eventually(cause, async || {
        let (status, _, body) = http(&proxy.address, "GET", "/health", "");
        (status == 503 && String::from_utf8(body).unwrap().contains(cause)).then_some(())
    })
    .await;
}

/// Sums the series of a member's metric that have this label.
fn total(member: &Member, name: &str, label: &str) -> u64 {
    let page = String::from_utf8(http(address(member), "GET", "/metrics", "").2).unwrap();
    let series = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_needs_all_members_and_has_a_cause() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut members = three(dir.path());
    let proxy = proxy_of(&members).await;
    members[1..].iter_mut().for_each(Member::kill);
    unhealthy(&proxy, "etcdserver: no leader").await;

    // The proxy does not repeat a call that requires a leader.
    let once = proxy.client().with_timeout(Duration::ZERO).awaiting_answers();
    let request = pb::PutRequest { key: "k".into(), ..Default::default() }.encode_to_vec();
    let calls = || total(&members[0], "etcd_server_client_requests_total", "unary");
    eventually("a single attempt", async || {
        let before = calls();
        let error = once.forward(Method::Put, &request, true).await.unwrap_err();
        assert_eq!(error.to_string(), "etcdserver: no leader");
        (calls() == before + 1).then_some(())
    })
    .await;

    // The proxy admits streams while it looks for the one endpoint with a leader.
    let sound = [alone(other_dir.path())];
    agreed_leader(&sound).await;
    let mut endpoints = vec![address(&members[0]); 15];
    endpoints.push(address(&sound[0]));
    let searching = Proxy::of(&endpoints.join(","), &[]);
    let client = searching.client();
    eventually("the proxy's watch", async || {
        let mut watches = Watches::open(&client).await;
        // The proxy itself refuses this revision.
        watches.create("k", -1);
        // A search that takes three election timeouts ends the stream.
        assert!(
            tokio::time::timeout(SOON, watches.0.next::<pb::WatchResponse>())
                .await
                .unwrap()
                .ok()?
                .unwrap()
                .created
        );
        (metric(address(&sound[0]), "/metrics", "etcd_debugging_mvcc_watcher_total") > 0).then_some(())
    })
    .await;

    members[0].kill();
    unhealthy(&proxy, "Connection refused").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_watch_survives_a_compaction_and_the_loss_of_its_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let ([member], client) = (&mut members, proxy.client());
    // This stream requires no leader. The proxy would otherwise end it during a slow restart.
    let socket = tokio::net::TcpStream::connect(&proxy.address).await.unwrap();
    let connection = Connection::plain(socket, &proxy.address, Default::default()).await.unwrap();
    let mut watches = Watches(connection.open(Method::Watch, &Default::default()).await.unwrap());
    watches.created("quiet", 0).await;
    let reports = |member: &Member| total(member, "grpc_server_msg_sent_total", "etcdserverpb.Watch");
    // One confirmation is for the watch that observes the leader.
    eventually("two confirmations", async || (reports(member) >= 2).then_some(())).await;
    put(member, "other", "").await;
    let revision = put(member, "other", "").await;
    client.call(&pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let before = reports(member);
    eventually("a progress report", async || (reports(member) > before).then_some(())).await;
    // The response follows the report on the proxy's connection.
    client.get("other").await.unwrap();

    member.kill();
    member.start();
    agreed_leader(&members).await;
    let revision = put(&members[0], "quiet", "").await;
    assert_eq!(revisions(&watches.next().await), [revision]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_watcher_of_past_events_needs_one_stream_of_the_cluster() {
    const STARTED: &str = r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}"#;
    let dir = tempfile::tempdir().unwrap();
    let members = [alone(dir.path())];
    let proxy = proxy_of(&members).await;
    let written = [put(&members[0], "k", "1").await, put(&members[0], "k", "2").await];
    let of_member = |name| metric(address(&members[0]), "/metrics", name);
    eventually("the watch for the leader", async || {
        (of_member("etcd_debugging_mvcc_watcher_total") > 0).then_some(())
    })
    .await;
    let before = of_member(STARTED);

    let mut watches = Watches::open(&proxy.client()).await;
    watches.created("k", 1).await;
    let mut seen = Vec::new();
    while seen.len() < written.len() {
        seen.extend(revisions(&watches.next().await));
    }
    assert_eq!((&seen[..], of_member(STARTED) - before), (&written[..], 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_whose_filter_hides_all_events_gets_periodic_progress() {
    use pb::watch_create_request::FilterType;
    let dir = tempfile::tempdir().unwrap();
    let members = founders(1, dir.path(), &[("watch-progress-notify-interval", "2s")]);
    let proxy = proxy_of(&members).await;
    let client = proxy.client();
    let (mut plain, mut filtered) = (Watches::open(&client).await, Watches::open(&client).await);
    plain.created("k", 0).await;
    filtered.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: "k".into(),
        progress_notify: true,
        filters: vec![FilterType::Noput.into()],
        ..Default::default()
    }));
    assert!(filtered.next().await.created);
    let first = put(&members[0], "k", "").await;
    let writing = async {
        let mut revision = first;
        loop {
            assert_eq!(revisions(&plain.next().await), [revision]);
            revision = put(&members[0], "k", "").await;
        }
    };
    let reports = async {
        for _ in 0..2 {
            let report = filtered.next().await;
            assert_eq!((report.watch_id, report.events.len()), (0, 0));
        }
    };
    tokio::select! {
        () = writing => {}
        () = reports => {}
    }
    let deleted = client.delete("k").await.unwrap().header.unwrap().revision;
    eventually("the deletion", async || (revisions(&filtered.next().await) == [deleted]).then_some(())).await;
}
