//! Tests of the calls that another member forwards.

use std::time::Duration;

use stanchion_front::Servers;
use stanchion_member::refusal::{AUTH_NOT_ENABLED, INVALID_TOKEN, PERMISSION_DENIED, TIMEOUT};
use stanchion_member::{Backend, Caller, Tunnel, TunnelClient, WatchDelivery};

use super::*;

/// Short, because some tests wait for several.
const ELECTION: Duration = Duration::from_millis(100);

fn member(election_timeout: Duration) -> (Fake, Arc<Front>, Servers) {
    let (fake, metrics) = (Fake::new(), Arc::new(Metrics::new(false).unwrap()));
    let backend = Backend::Member(Arc::new(fake.clone()));
    let front = Front::new(
        backend,
        Limits { election_timeout, ..Limits::default() },
        metrics,
        EventLoops::here(),
        None,
        Vec::new(),
    );
    let mut servers = Servers::new(front.clone());
    servers.add_tunnels();
    (fake, front, servers)
}

/// A member that serves clients, and its possible substitute.
struct Pair {
    fake: Fake,
    front: Arc<Front>,
    substitute: Fake,
    url: String,
    _running: ([Servers; 2], tokio::sync::watch::Sender<bool>),
}

impl Pair {
    async fn new() -> Pair {
        Pair::with(Limits::default().election_timeout).await
    }

    async fn with(election: Duration) -> Pair {
        let ((fake, front, servers), (substitute, _, its_servers)) = (member(election), member(election));
        fake.0.lock().unwrap().tunnels = substitute.0.lock().unwrap().tunnels.take();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (stop, stopped) = tokio::sync::watch::channel(false);
        tokio::spawn(serve(
            front.clone(),
            Listener::Tcp(listener),
            Security::Plain,
            Offer::Everything,
            stopped,
        ));
        Pair { fake, front, substitute, url, _running: ([servers, its_servers], stop) }
    }

    /// Both have the same users, but only the substitute knows tokens.
    async fn without_tokens() -> Pair {
        let pair = Pair::new().await;
        for fake in [&pair.fake, &pair.substitute] {
            fake.0.lock().unwrap().auth = super::admission::users();
        }
        pair.fake.0.lock().unwrap().hold_tokens = true;
        pair
    }

    /// Blocks the member as soon as `call` waits there.
    async fn block_during<T>(&self, substitute: Option<u64>, call: impl Future<Output = T>) -> T {
        let block = async {
            while self.fake.0.lock().unwrap().held_calls == 0 {
                tokio::task::yield_now().await;
            }
            self.block(substitute, false).await;
        };
        tokio::time::timeout(Duration::from_secs(60), async { tokio::join!(call, block).0 }).await.unwrap()
    }

    fn connect(&self, agent: &str) -> Channel {
        Channel::from_shared(self.url.clone()).unwrap().user_agent(agent).unwrap().connect_lazy()
    }

    async fn block(&self, substitute: Option<u64>, is_frozen: bool) {
        self.fake.0.lock().unwrap().diversion = Some(Diversion { substitute, is_blocked: true });
        self.fake.0.lock().unwrap().is_frozen = is_frozen;
        self.front.clone().follow_condition().await;
    }

    /// Waits until the substitute has watchers of exactly these keys.
    async fn until_watched(&self, keys: &[&str]) {
        while !self.substitute.0.lock().unwrap().watchers.iter().map(|(_, key, _)| key).eq(keys) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Checks that two watches of `k` get one event from the substitute, and the next one from the recovered member.
    async fn expect_events_through_recovery(&self, streams: &mut [tonic::Streaming<pb::WatchResponse>; 2]) {
        self.until_watched(&["k", "k"]).await;
        for source in [&self.substitute, &self.fake] {
            source.0.lock().unwrap().put(pb::PutRequest { key: "k".into(), ..Default::default() });
            for stream in &mut *streams {
                assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
            }
            self.fake.0.lock().unwrap().diversion = None;
            self.front.clone().follow_condition().await;
            self.until_watched(&[]).await;
        }
    }

    /// Queues the key `l/2` behind `l/1`, and waits until the blocked member watches that key at its substitute.
    async fn waiter(&self) -> tokio::task::JoinHandle<Result<(), tonic::Status>> {
        let mut client = lk::lock_client::LockClient::new(self.connect("grpc-java"));
        let request = |lease| {
            let mut request = tonic::Request::new(lk::LockRequest { name: "l".into(), lease });
            request.metadata_mut().insert("token", "root".parse().unwrap());
            request
        };
        client.lock(request(1)).await.unwrap();
        let second = tokio::spawn(async move { client.lock(request(2)).await.map(drop) });
        while self.fake.0.lock().unwrap().watchers.is_empty() {
            tokio::task::yield_now().await;
        }
        self.substitute.0.lock().unwrap().keys = self.fake.0.lock().unwrap().keys.clone();
        self.fake.0.lock().unwrap().hold_ranges = true;
        self.block(Some(2), false).await;
        self.until_watched(&["l/1"]).await;
        second
    }
}

fn with_token<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

async fn watch(channel: Channel) -> tonic::Streaming<pb::WatchResponse> {
    let (first, responses) = watch_as(channel, None).await;
    assert!(first.created);
    responses
}

async fn watch_as(
    channel: Channel,
    token: Option<&str>,
) -> (pb::WatchResponse, tonic::Streaming<pb::WatchResponse>) {
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut client = pb::watch_client::WatchClient::new(channel);
    let mut responses =
        client.watch(with_token(tokio_stream::iter([create]), token)).await.unwrap().into_inner();
    (responses.message().await.unwrap().unwrap(), responses)
}

async fn renew(channel: Channel) -> Result<i64, tonic::Status> {
    let requests = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let mut responses = pb::lease_client::LeaseClient::new(channel).lease_keep_alive(requests).await?;
    Ok(responses.get_mut().message().await?.unwrap().ttl)
}

#[tokio::test]
async fn a_waiter_at_a_blocked_member_gets_the_lock_only_if_it_owns_it_at_the_substitute() {
    for has_expired in [false, true] {
        let pair = Pair::new().await;
        let waiter = pair.waiter().await;
        pair.substitute.0.lock().unwrap().keys.retain(|key, _| key == "l/1" || !has_expired);
        pair.substitute.0.lock().unwrap().delete(&"l/1".into());
        assert_eq!(waiter.await.unwrap().is_err(), has_expired);
        assert_eq!(pair.substitute.0.lock().unwrap().proposed, []);
    }
}

#[tokio::test]
async fn a_frozen_member_suspends_renewals_only_without_a_substitute() {
    let pair = Pair::new().await;
    pair.block(Some(2), true).await;
    assert_eq!(renew(pair.connect("grpc-java")).await.unwrap(), 30);
    pair.block(None, true).await;
    let suspended = tokio::spawn(renew(pair.connect("grpc-java")));
    for _ in 0..2 {
        drop(watch(pair.connect("app")).await);
    }
    assert!(!suspended.is_finished());
    pair.block(None, false).await;
    assert_eq!(suspended.await.unwrap().unwrap(), 30);
}

#[tokio::test]
async fn renewals_that_begin_in_a_block_outlast_it() {
    for (agent, has_token) in [("grpc-c++/1", false), ("grpc-node-js/1", true), ("grpc-go/1", false)] {
        let pair = Pair::new().await;
        pair.fake.0.lock().unwrap().hold_renewals = true;
        pair.block(Some(2), false).await;
        let (renewals, queued) = tokio::sync::mpsc::unbounded_channel();
        let mut request = tonic::Request::new(tokio_stream::wrappers::UnboundedReceiverStream::new(queued));
        if has_token {
            request.metadata_mut().insert("token", "root".parse().unwrap());
        }
        let mut client = pb::lease_client::LeaseClient::new(pair.connect(agent));
        let mut responses = client.lease_keep_alive(request).await.unwrap().into_inner();
        let mut renew = async || {
            let _ = renewals.send(pb::LeaseKeepAliveRequest { id: 7 });
            responses.message().await.map(|it| it.unwrap().ttl).map_err(|it| it.code())
        };
        assert_eq!(renew().await, Ok(30));

        pair.substitute.0.lock().unwrap().hold_renewals = true;
        pair.fake.0.lock().unwrap().hold_renewals = false;
        pair.fake.0.lock().unwrap().diversion = None;
        pair.front.clone().follow_condition().await;
        assert_eq!(renew().await, Ok(30));
    }
}

#[tokio::test]
async fn a_renewal_that_waits_for_its_login_outlasts_the_start_of_a_block() {
    for has_same_users in [false, true] {
        let pair = Pair::without_tokens().await;
        pair.fake.0.lock().unwrap().hold_renewals = true;
        if !has_same_users {
            Arc::make_mut(&mut pair.substitute.0.lock().unwrap().auth).delete_user("ann").unwrap();
        }
        let request = with_token(tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 }), Some("root.9"));
        let mut client = pb::lease_client::LeaseClient::new(pair.connect("grpc-c++/1"));
        let mut responses = pair.block_during(Some(2), client.lease_keep_alive(request)).await.unwrap();
        assert_eq!(responses.get_mut().message().await.unwrap().unwrap().ttl, 30);
        assert_eq!(pair.fake.0.lock().unwrap().adopted_tokens.len(), usize::from(has_same_users));
    }
}

#[tokio::test]
async fn watches_with_new_tokens_outlast_a_block_and_its_substitute() {
    let pair = Pair::without_tokens().await;
    let open = |token| watch_as(pair.connect("grpc-c++/1"), Some(token));
    let mut streams = [pair.block_during(Some(2), open("root.8")).await.1, open("root.9").await.1];
    pair.substitute.0.lock().unwrap().range_refusal = Some(PERMISSION_DENIED);
    pair.fake.0.lock().unwrap().hold_tokens = false;
    assert!(open("ann.10").await.0.cancel_reason.ends_with(&*PERMISSION_DENIED.message));
    pair.expect_events_through_recovery(&mut streams).await;
}

#[tokio::test]
async fn a_new_watch_is_relayed_if_the_member_lacks_a_permission() {
    let pair = Pair::without_tokens().await;
    Arc::make_mut(&mut pair.substitute.0.lock().unwrap().auth).grant_role("ann", "root").unwrap();
    pair.block(Some(2), false).await;
    let (first, _responses) = watch_as(pair.connect("grpc-c++/1"), Some("ann.9")).await;
    assert!(first.created && !first.canceled);
    pair.until_watched(&["k"]).await;
}

#[tokio::test]
async fn tokens_from_a_block_stay_valid_after_a_snapshot() {
    let pair = Pair::without_tokens().await;
    pair.block(Some(2), false).await;
    let mut client = pb::kv_client::KvClient::new(pair.connect("grpc-c++/1"));
    let response = client.put(with_token(put("k", "v"), Some("root.8"))).await.unwrap();
    assert!(!response.metadata().contains_key("stanchion-token-user"));

    pair.fake.0.lock().unwrap().hold_tokens = false;
    pair.fake.0.lock().unwrap().lacks_tokens = true;
    pair.fake.0.lock().unwrap().diversion = None;
    pair.front.clone().follow_condition().await;
    let is_valid = async |token| !watch_as(pair.connect("grpc-c++/1"), Some(token)).await.0.canceled;
    assert!(is_valid("root.8").await && !is_valid("root.9").await);
}

#[tokio::test]
async fn the_confirmation_of_a_future_watcher_has_the_current_revision() {
    let pair = Pair::new().await;
    for agent in ["grpc-node-js/1", "grpc-go/1"] {
        let create = pb::WatchCreateRequest { key: "k".into(), start_revision: 50, ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let mut client = pb::watch_client::WatchClient::new(pair.connect(agent));
        let mut responses =
            client.watch(tokio_stream::once(pb::WatchRequest { request_union })).await.unwrap();
        assert_eq!(responses.get_mut().message().await.unwrap().unwrap().header.unwrap().revision, 1);
    }
}

#[tokio::test]
async fn a_waiting_login_gets_the_response_of_the_substitute() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().hold_barriers = true;
    let mut client = pb::auth_client::AuthClient::new(pair.connect("grpc-c++/1"));
    let login = client.authenticate(pb::AuthenticateRequest::default());
    assert_eq!(pair.block_during(Some(2), login).await.unwrap_err().message(), AUTH_NOT_ENABLED.message);
}

#[tokio::test]
async fn a_former_tunnel_finishes_its_calls_unless_one_of_its_writes_is_given_up() {
    for gives_up in [false, true] {
        let pair = Pair::new().await;
        let (release, held) = tokio::sync::watch::channel(false);
        pair.substitute.0.lock().unwrap().hold_proposals = Some(held);
        pair.block(Some(2), false).await;
        let client = pb::kv_client::KvClient::new(pair.connect("grpc-go/1"));
        let [first, second] = ["a", "b"].map(|key| {
            let mut client = client.clone();
            tokio::spawn(async move { client.put(put(key, "v")).await })
        });
        while pair.substitute.0.lock().unwrap().proposed.len() < 2 {
            tokio::task::yield_now().await;
        }
        pair.fake.0.lock().unwrap().diversion = None;
        pair.front.clone().follow_condition().await;
        if gives_up {
            first.abort();
        } else {
            release.send_replace(true);
        }
        assert_eq!(
            second.await.unwrap().map(drop).map_err(|it| it.code()),
            if gives_up { Err(Code::Unavailable) } else { Ok(()) }
        );
    }
}

#[tokio::test]
async fn a_repeated_call_keeps_its_deadline() {
    let pair = Pair::new().await;
    for fake in [&pair.fake, &pair.substitute] {
        fake.0.lock().unwrap().hold_barriers = true;
    }
    // Unlike tonic's client, this one leaves the deadline to the server.
    let stream = tokio::net::TcpStream::connect(pair.url.trim_start_matches("http://")).await.unwrap();
    let (executor, stream) = (hyper_util::rt::TokioExecutor::new(), hyper_util::rt::TokioIo::new(stream));
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, stream).await.unwrap();
    tokio::spawn(connection);
    let login = ::http::Request::post(format!("{}/etcdserverpb.Auth/Authenticate", pair.url))
        .header("content-type", "application/grpc")
        .header("grpc-timeout", "900m")
        .body(http_body_util::Full::new(&[0u8; 5][..]));
    let response = pair.block_during(Some(2), sender.send_request(login.unwrap())).await.unwrap();
    assert_eq!(tonic::Status::from_header_map(response.headers()).unwrap().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn a_watch_outlasts_the_loss_of_its_substitute() {
    let pair = Pair::new().await;
    let mut java = watch(pair.connect("grpc-java")).await;
    for is_frozen in [false, true] {
        pair.block(Some(2), is_frozen).await;
        pair.until_watched(&["k"]).await;
        let put =
            pair.substitute.0.lock().unwrap().put(pb::PutRequest { key: "k".into(), ..Default::default() });
        let response = java.message().await.unwrap().unwrap();
        assert_eq!(response.events[0].kv.as_ref().unwrap().mod_revision, put.header.unwrap().revision);
        pair.block(None, is_frozen).await;
        pair.until_watched(&[]).await;
    }
}

#[tokio::test]
async fn a_relay_follows_the_watchers_of_its_stream() {
    use pb::watch_request::RequestUnion::{CancelRequest, CreateRequest};
    let pair = Pair::new().await;
    let (requests, queued) = tokio::sync::mpsc::unbounded_channel();
    let send = |request| requests.send(pb::WatchRequest { request_union: Some(request) }).unwrap();
    let create =
        |key: &'static str| pb::WatchCreateRequest { key: key.into(), watch_id: 7, ..Default::default() };
    send(CreateRequest(create("a")));
    let mut client = pb::watch_client::WatchClient::new(pair.connect("grpc-java"));
    let queued = tokio_stream::wrappers::UnboundedReceiverStream::new(queued);
    let mut responses = client.watch(queued).await.unwrap().into_inner();
    let mut next = async || responses.message().await.unwrap().unwrap();
    assert!(next().await.created);
    pair.block(Some(2), false).await;
    pair.until_watched(&["a"]).await;

    send(CancelRequest(pb::WatchCancelRequest { watch_id: 7 }));
    pair.substitute.0.lock().unwrap().standing.revision = 50;
    send(CreateRequest(create("b")));
    assert!(next().await.canceled);
    let response = next().await;
    assert_eq!((response.created, response.header.unwrap().revision), (true, 50));
    pair.until_watched(&["b"]).await;
    pair.substitute.0.lock().unwrap().put(pb::PutRequest { key: "b".into(), ..Default::default() });
    let response = next().await;
    assert_eq!((response.watch_id, response.events.len()), (7, 1));

    let (id, _, deliveries) = pair.substitute.0.lock().unwrap().watchers[0].clone();
    deliveries.try_send(WatchDelivery::Compacted { id, compact_revision: 60 }).unwrap();
    let response = next().await;
    assert_eq!((response.watch_id, response.canceled, response.compact_revision), (7, true, 60));

    send(CreateRequest(pb::WatchCreateRequest { start_revision: 61, ..create("b") }));
    assert_eq!(next().await.header.unwrap().revision, 51);
}

#[tokio::test]
async fn a_client_cannot_attest_its_own_user() {
    let pair = Pair::new().await;
    for (reader, is_blocked) in [(&pair.fake, false), (&pair.substitute, true)] {
        if is_blocked {
            pair.block(Some(2), false).await;
        }
        let mut request = tonic::Request::new(pb::RangeRequest { key: "k".into(), ..Default::default() });
        request.metadata_mut().insert("stanchion-token-user", "0 root".parse().unwrap());
        pb::kv_client::KvClient::new(pair.connect("app")).range(request).await.unwrap();
        assert_eq!(reader.0.lock().unwrap().readers, [Caller::Anonymous]);
    }
}

#[tokio::test]
async fn a_relay_gets_the_progress_of_its_quiet_watchers() {
    let (fake, _, _servers) = member(ELECTION);
    let admit = fake.0.lock().unwrap().tunnels.take().unwrap()().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let stream = Box::new(listener.accept().await.unwrap().0);
        admit(Tunnel { client: TunnelClient::default(), stream });
    });

    let mut responses =
        watch(Channel::from_shared(url).unwrap().user_agent("stanchion-relay").unwrap().connect_lazy()).await;
    fake.0.lock().unwrap().standing.revision = 50;
    let progress =
        async { while responses.message().await.unwrap().unwrap().header.unwrap().revision != 50 {} };
    tokio::time::timeout(Duration::from_secs(60), progress).await.unwrap();
}

#[tokio::test]
async fn a_write_waits_for_the_substitute_if_the_log_hangs() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().sync_waiters = Some(Vec::new());
    let txn = async |channel| {
        let put =
            pb::request_op::Request::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() });
        let request =
            pb::TxnRequest { success: vec![pb::RequestOp { request: Some(put) }], ..Default::default() };
        pb::kv_client::KvClient::new(channel).txn(request).await
    };
    let first = tokio::spawn(txn(pair.connect("grpc-go/1")));
    while pair.fake.0.lock().unwrap().sync_waiters.as_ref().unwrap().is_empty() {
        assert!(!first.is_finished());
        tokio::task::yield_now().await;
    }
    pair.block(Some(2), false).await;
    first.await.unwrap().unwrap();
    assert_eq!([&pair.fake, &pair.substitute].map(|it| it.0.lock().unwrap().proposed.len()), [0, 1]);
}

#[tokio::test]
async fn a_learner_refuses_a_write_although_its_log_hangs() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().sync_waiters = Some(Vec::new());
    pair.fake.0.lock().unwrap().standing.is_learner = true;
    let mut client = pb::kv_client::KvClient::new(pair.connect("grpc-go/1"));
    let put = client.put(pb::PutRequest { key: "k".into(), ..Default::default() });
    let refusal = tokio::time::timeout(std::time::Duration::from_secs(60), put).await.unwrap().unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: rpc not supported for learner");
}

#[tokio::test]
async fn held_writes_keep_their_order() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().sync_waiters = Some(Vec::new());
    let client = pb::kv_client::KvClient::new(pair.connect("grpc-go/1"));
    let mut puts = Vec::new();
    for _ in 0..3 {
        let (mut client, put) = (client.clone(), pb::PutRequest { key: "k".into(), ..Default::default() });
        puts.push(tokio::spawn(async move { client.put(put).await.unwrap().into_inner() }));
        while pair.fake.0.lock().unwrap().sync_waiters.iter().flatten().filter(|it| !it.is_closed()).count()
            < puts.len()
        {
            tokio::task::yield_now().await;
        }
    }
    let waiters = pair.fake.0.lock().unwrap().sync_waiters.take().unwrap();
    waiters.into_iter().rev().filter(|it| !it.is_closed()).for_each(|waiter| waiter.send(()).unwrap());
    for (put, revision) in puts.into_iter().zip(2..) {
        assert_eq!(put.await.unwrap().header.unwrap().revision, revision);
    }
}

#[tokio::test]
async fn a_watch_that_requires_a_leader_lasts_as_long_as_its_relay() {
    let pair = Pair::with(ELECTION).await;
    let mut request = tonic::Request::new(tokio_stream::pending::<pb::WatchRequest>());
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut client = pb::watch_client::WatchClient::new(pair.connect("grpc-java"));
    let mut responses = client.watch(request).await.unwrap().into_inner();
    pair.block(Some(2), false).await;
    pair.fake.0.lock().unwrap().standing.leader = 0;
    assert!(tokio::time::timeout(5 * ELECTION, responses.message()).await.is_err());
    pair.block(None, false).await;
    assert_eq!(responses.message().await.unwrap_err().message(), "etcdserver: no leader");
}

#[tokio::test]
async fn the_watches_of_go_get_only_events_through_a_block_and_the_recovery() {
    let pair = Pair::new().await;
    let earlier = watch(pair.connect("grpc-go/1")).await;
    pair.block(Some(2), false).await;
    let mut streams = [earlier, watch(pair.connect("grpc-go/1")).await];
    pair.expect_events_through_recovery(&mut streams).await;
}

#[tokio::test]
async fn the_substitute_answers_the_progress_request_of_a_relayed_stream() {
    use pb::watch_request::RequestUnion::{CreateRequest, ProgressRequest};
    let pair = Pair::new().await;
    pair.substitute.0.lock().unwrap().standing.revision = 50;
    pair.substitute.0.lock().unwrap().notifies_when_synced = true;
    pair.block(Some(2), false).await;
    let create = CreateRequest(pb::WatchCreateRequest { key: "k".into(), ..Default::default() });
    let requests =
        [create, ProgressRequest(Default::default())].map(|it| pb::WatchRequest { request_union: Some(it) });
    let mut client = pb::watch_client::WatchClient::new(pair.connect("grpc-go/1"));
    let mut responses = client.watch(tokio_stream::iter(requests)).await.unwrap().into_inner();
    let progress = async {
        while responses.message().await.unwrap().map(|it| (it.watch_id, it.header.unwrap().revision))
            != Some((-1, 50))
        {}
    };
    tokio::time::timeout(Duration::from_secs(60), progress).await.unwrap();
}

#[tokio::test]
async fn a_renewal_gets_the_answer_of_either_member() {
    let pair = Pair::new().await;
    let (renewals, queued) = tokio::sync::mpsc::unbounded_channel();
    let mut request = tonic::Request::new(tokio_stream::wrappers::UnboundedReceiverStream::new(queued));
    for (name, value) in [("client-api-version", "3.7"), ("token", "root")] {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let mut client = pb::lease_client::LeaseClient::new(pair.connect("grpc-go/1"));
    let mut responses = client.lease_keep_alive(request).await.unwrap().into_inner();
    for (substitute, hangs, expected) in [(Some(2), true, Ok(30)), (None, false, Ok(30))] {
        pair.fake.0.lock().unwrap().hold_renewals = hangs;
        pair.block(substitute, false).await;
        renewals.send(pb::LeaseKeepAliveRequest { id: 7 }).unwrap();
        assert_eq!(responses.message().await.map(|it| it.unwrap().ttl).map_err(|it| it.code()), expected);
    }
}

#[tokio::test]
async fn each_relayed_renewal_gets_the_ttl_of_its_own_lease() {
    let pair = Pair::new().await;
    let (renewals, queued) = tokio::sync::mpsc::unbounded_channel();
    let mut client = pb::lease_client::LeaseClient::new(pair.connect("grpc-java"));
    let queued = tokio_stream::wrappers::UnboundedReceiverStream::new(queued);
    let mut responses = client.lease_keep_alive(queued).await.unwrap().into_inner();
    pair.fake.0.lock().unwrap().hold_renewals = true;
    pair.block(Some(2), false).await;
    let ids = (0..10_000).map(|it| it % 11);
    ids.clone().for_each(|id| renewals.send(pb::LeaseKeepAliveRequest { id }).unwrap());
    for (count, id) in ids.enumerate() {
        if count == 3_000 {
            pair.block(Some(3), false).await;
        }
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.id, response.ttl), (id, if id == 7 { 30 } else { 0 }));
    }
}

#[tokio::test]
async fn a_new_watcher_at_a_member_that_catches_up_starts_after_the_forwarded_writes() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().diversion = Some(Diversion { substitute: Some(2), is_blocked: false });
    pair.fake.0.lock().unwrap().sickness = Some(stanchion_member::condition::Sickness::HungLog);
    pair.front.clone().follow_condition().await;
    pair.substitute.0.lock().unwrap().standing.revision = 50;
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut client = pb::watch_client::WatchClient::new(pair.connect("grpc-java"));
    let mut responses = client.watch(tokio_stream::iter([create])).await.unwrap().into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().header.unwrap().revision, 50);
    pair.until_watched(&["k"]).await;
}

#[tokio::test]
async fn a_failed_waiter_gets_its_error_after_the_deletion_of_its_key() {
    let pair = Pair::new().await;
    let mut client = lk::lock_client::LockClient::new(pair.connect("grpc-java"));
    let request = |lease| lk::LockRequest { name: "l".into(), lease };
    client.lock(request(1)).await.unwrap();
    let mut waiter = tokio::spawn(async move { client.lock(request(2)).await });
    while pair.fake.0.lock().unwrap().watchers.is_empty() {
        tokio::task::yield_now().await;
    }
    let (release, held) = tokio::sync::watch::channel(false);
    pair.fake.0.lock().unwrap().hold_proposals = Some(held);
    pair.fake.0.lock().unwrap().range_refusal = Some(stanchion_member::refusal::STOPPED);
    pair.fake.0.lock().unwrap().delete(&"l/1".into());
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut waiter).await.is_err());
    release.send_replace(true);
    waiter.await.unwrap().unwrap_err();
    assert!(pair.fake.0.lock().unwrap().keys.is_empty());
}

#[tokio::test]
async fn the_removal_of_a_waiter_reaches_the_substitute() {
    let pair = Pair::new().await;
    let waiter = pair.waiter().await;
    pair.fake.0.lock().unwrap().delayed_removals = Some(Vec::new());
    waiter.abort();
    while !pair.substitute.0.lock().unwrap().keys.keys().eq(["l/1"]) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_waiter_fails_if_the_substitute_refuses_its_user() {
    let pair = Pair::new().await;
    let waiter = pair.waiter().await;
    pair.substitute.0.lock().unwrap().range_refusal = Some(PERMISSION_DENIED);
    pair.substitute.0.lock().unwrap().delete(&"l/1".into());
    assert_eq!(waiter.await.unwrap().unwrap_err().message(), PERMISSION_DENIED.message);
}

#[tokio::test]
async fn the_substitute_decides_about_a_renewal_with_an_unknown_token() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().renewal_refusal = Some(INVALID_TOKEN);
    pair.block(Some(2), false).await;
    for (refusal, expected) in [(None, Ok(30)), (Some(INVALID_TOKEN), Err(Code::Unauthenticated))] {
        pair.substitute.0.lock().unwrap().renewal_refusal = refusal;
        assert_eq!(renew(pair.connect("app")).await.map_err(|it| it.code()), expected);
    }
}

#[tokio::test]
async fn a_block_repeats_a_waiting_read_and_ends_no_call() {
    let pair = Pair::without_tokens().await;
    let (finish, finished) = tokio::sync::watch::channel(false);
    pair.fake.0.lock().unwrap().hold_proposals = Some(finished);
    pair.fake.0.lock().unwrap().hold_tokens = false;
    let mut client = pb::kv_client::KvClient::new(pair.connect("grpc-go/1"));
    let mut writer = client.clone();
    let write = tokio::spawn(async move { writer.put(with_token(put("k", "v"), Some("root"))).await });
    while pair.fake.0.lock().unwrap().proposed.is_empty() {
        tokio::task::yield_now().await;
    }
    pair.fake.0.lock().unwrap().hold_tokens = true;
    let range = with_token(pb::RangeRequest { key: "k".into(), ..Default::default() }, Some("root.9"));
    pair.block_during(Some(2), client.range(range)).await.unwrap();
    finish.send(true).unwrap();
    write.await.unwrap().unwrap();
    assert_eq!(pair.substitute.0.lock().unwrap().proposed, []);
}

#[tokio::test]
async fn a_blocked_member_without_a_tunnel_serves_its_calls_itself() {
    for substitute in [None, Some(2)] {
        let pair = Pair::new().await;
        let earlier = watch(pair.connect("grpc-go/1")).await;
        pair.fake.0.lock().unwrap().tunnels = None;
        pair.block(substitute, false).await;
        let later = watch(pair.connect("grpc-node-js/1")).await;
        pb::kv_client::KvClient::new(pair.connect("app")).put(put("k", "v")).await.unwrap();
        for mut stream in [earlier, later] {
            assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
        }
    }
}

#[tokio::test]
async fn the_revision_does_not_go_back_after_the_loss_of_the_substitute() {
    let pair = Pair::new().await;
    pair.substitute.0.lock().unwrap().standing.revision = 50;
    pair.block(Some(2), false).await;
    let mut client = pb::kv_client::KvClient::new(pair.connect("app"));
    let read = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let mut revision = async || Some(client.range(read.clone()).await.ok()?.into_inner().header?.revision);
    assert_eq!(revision().await, Some(50));
    pair.block(None, false).await;
    assert_eq!(revision().await, None);
    assert_eq!(watch_as(pair.connect("app"), None).await.0.header.unwrap().revision, 50);
    pair.fake.0.lock().unwrap().standing.revision = 50;
    assert_eq!(revision().await, Some(50));
}

#[tokio::test]
async fn a_hash_waits_only_for_a_revision_that_the_substitute_has_shown() {
    let pair = Pair::new().await;
    pair.fake.0.lock().unwrap().standing.revision = 40;
    pair.substitute.0.lock().unwrap().standing.revision = 50;
    pair.block(Some(2), false).await;
    let read = pb::RangeRequest { key: "k".into(), ..Default::default() };
    pb::kv_client::KvClient::new(pair.connect("app")).range(read).await.unwrap();
    let mut client = pb::maintenance_client::MaintenanceClient::new(pair.connect("app"));
    // The barrier of the blocked member times out.
    for (revision, waits) in [(0, false), (40, false), (41, true), (50, true), (51, false)] {
        let refusal = client.hash_kv(pb::HashKvRequest { revision }).await.err();
        assert_eq!(refusal.as_ref().map(|it| it.message()), waits.then_some(&*TIMEOUT.message), "{revision}");
    }
    pair.fake.0.lock().unwrap().diversion = None;
    client.hash_kv(pb::HashKvRequest { revision: 50 }).await.unwrap();
}
