//! Tests of authentication tokens: transport, expiry, and signed tokens.

use rustix::process::Signal;
use tokio_stream::StreamExt as _;

use super::*;

const OLD: &str = "etcdserver: revision of auth store is old";
const INVALID: &str = "etcdserver: invalid auth token";

impl Guarded {
    async fn read(&self, token: &str) -> Result<(), String> {
        let answer = self.call(token, "KV/Range", get("k").encode_to_vec()).await;
        answer.map(drop).map_err(|status| status.message().to_owned())
    }
}

#[tokio::test]
async fn a_token_may_have_a_prefix_and_works_in_json() {
    let dir = tempfile::tempdir().unwrap();
    let guarded = Guarded::start(dir.path(), &[]).await;
    let token = guarded.log_in("reader").await;
    assert_eq!(guarded.read(&token).await, Ok(()));
    assert_eq!(guarded.read(&format!("Bearer {token}")).await, Ok(()));
    let ask = |authorization: &str| {
        let body = r#"{"key":"aw=="}"#;
        let head = format!("{authorization}Content-Length: {}\r\n\r\n{body}", body.len());
        guarded.server.http("POST", "/v3/kv/range", &head).0
    };
    assert_eq!(ask(&format!("Authorization: {token}\r\n")), 200);
    assert_eq!(ask(&format!("Authorization: Bearer {token}\r\n")), 200);
    assert_eq!((ask(""), ask("Authorization: x\r\n")), (400, 401));
}

/// Members of etcd issue either form, and each must be valid at all members.
#[tokio::test]
async fn a_simple_token_has_the_index_before_its_login_or_that_of_the_login() {
    let dir = tempfile::tempdir().unwrap();
    let guarded = Guarded::start(dir.path(), &[]).await;
    let token = guarded.log_in("reader").await;
    let (prefix, index) = token.split_once('.').unwrap();
    let index: u64 = index.parse().unwrap();
    assert_eq!(guarded.read(&format!("{prefix}.{}", index + 1)).await, Ok(()));
    for _ in 0..2 {
        guarded.log_in("reader").await;
    }
    for other in [index - 1, index + 2] {
        assert_eq!(guarded.read(&format!("{prefix}.{other}")).await, Err(INVALID.into()));
    }
}

/// A client keeps such a token across a restore. It logs in again only if the refusal comes before its timeout.
#[tokio::test]
async fn a_token_with_an_index_beyond_the_log_is_refused_at_once() {
    let dir = tempfile::tempdir().unwrap();
    // The request timeout is then 105 s.
    let guarded = Guarded::start(dir.path(), &["--election-timeout=50000"]).await;
    let read = tokio::time::timeout(std::time::Duration::from_secs(60), guarded.read("abcdef.1000000"));
    assert_eq!(read.await, Ok(Err(INVALID.into())));
}

/// Users persist across a restart, simple tokens do not.
#[tokio::test]
async fn users_survive_a_restart_and_simple_tokens_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let guarded = Guarded::start(dir.path(), &[]).await;
    let token = guarded.log_in("reader").await;
    let change = pb::AuthUserChangePasswordRequest {
        name: "reader".into(),
        password: "reader".into(),
        ..Default::default()
    };
    guarded.by_root("Auth/UserChangePassword", &change).await;
    assert_eq!(guarded.read(&token).await, Err(INVALID.into()));
    let token = guarded.log_in("reader").await;
    guarded.server.stop(Signal::TERM);

    let server = Server::start(dir.path(), &["--bcrypt-cost=4"]);
    let channel =
        Channel::from_shared(format!("http://{}", server.address)).unwrap().connect().await.unwrap();
    let guarded = Guarded { server, channel, root: String::new() };
    assert_eq!(guarded.read("").await, Err("etcdserver: user name is empty".into()));
    assert_eq!(guarded.read(&token).await, Err(INVALID.into()));
    let token = guarded.log_in("reader").await;
    assert_eq!(guarded.read(&token).await, Ok(()));
}

/// A signed token contains the auth revision at which it was issued.
#[tokio::test]
async fn signed_tokens_end_with_a_change_of_users_but_pass_for_root() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "a secret").unwrap();
    let provider = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let guarded = Guarded::start(dir.path(), &[&provider]).await;
    let token = guarded.log_in("reader").await;
    assert_eq!(token.split('.').count(), 3);
    assert_eq!(guarded.read(&token).await, Ok(()));
    guarded.by_root("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: "new".into() }).await;
    assert_eq!(guarded.read(&token).await, Err(OLD.into()));
    assert_eq!(guarded.read(&guarded.root).await, Err(OLD.into()));
    guarded.by_root("Auth/UserList", &pb::AuthUserListRequest::default()).await;
    // Signed tokens remain valid after a restart, because members do not store them.
    let token = guarded.log_in("reader").await;
    guarded.server.stop(Signal::TERM);
    let server = Server::start(dir.path(), &[&provider]);
    let channel =
        Channel::from_shared(format!("http://{}", server.address)).unwrap().connect().await.unwrap();
    let guarded = Guarded { server, channel, root: String::new() };
    assert_eq!(guarded.read(&token).await, Ok(()));
}

/// A new watcher needs the current permission, even on an existing stream.
#[tokio::test]
async fn an_open_watch_stream_gets_no_watcher_after_a_revocation() {
    use pb::watch_request::RequestUnion::CreateRequest;
    let dir = tempfile::tempdir().unwrap();
    let guarded = Guarded::start(dir.path(), &[]).await;
    let token = guarded.log_in("reader").await;
    let (requests, stream) = tokio::sync::mpsc::channel(4);
    let mut request = Request::new(tokio_stream::wrappers::ReceiverStream::new(stream));
    request.metadata_mut().insert("token", token.parse().unwrap());
    let create = |range_end: &'static str| pb::WatchRequest {
        request_union: Some(CreateRequest(pb::WatchCreateRequest {
            key: "k".into(),
            range_end: range_end.into(),
            ..Default::default()
        })),
    };
    requests.send(create("l")).await.unwrap();
    let mut client = pb::watch_client::WatchClient::new(guarded.channel.clone());
    let mut answers = client.watch(request).await.unwrap().into_inner();
    let reason = answers.message().await.unwrap().unwrap().cancel_reason;
    assert_eq!(reason, "");
    // The end of the key space is not a single key.
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    requests.send(create("\0")).await.unwrap();
    assert_eq!(answers.message().await.unwrap().unwrap().cancel_reason, denied);
    let revoke = pb::AuthUserRevokeRoleRequest { name: "reader".into(), role: "reader".into() };
    guarded.by_root("Auth/UserRevokeRole", &revoke).await;
    requests.send(create("")).await.unwrap();
    assert_eq!(answers.message().await.unwrap().unwrap().cancel_reason, denied);
    // As in etcd, the existing watcher continues.
    guarded.by_root("KV/Put", &put("k1")).await;
    assert_eq!(answers.message().await.unwrap().unwrap().events.len(), 1);
}

/// A member that can only verify tokens still revokes expired leases and is healthy.
#[tokio::test]
async fn a_member_without_a_private_key_does_its_own_work() {
    let dir = tempfile::tempdir().unwrap();
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../core/tokens/src/testdata/rsa");
    let signing = format!("--auth-token=jwt,sign-method=RS256,priv-key={keys}.pem,ttl=24h");
    let guarded = Guarded::start(dir.path(), &[&signing]).await;
    let root = guarded.root.clone();
    guarded.server.stop(Signal::TERM);

    let verifying = format!("--auth-token=jwt,sign-method=RS256,pub-key={keys}.pub.pem");
    let server = Server::start(dir.path(), &[&verifying, "--bcrypt-cost=4"]);
    let channel =
        Channel::from_shared(format!("http://{}", server.address)).unwrap().connect().await.unwrap();
    let guarded = Guarded { server, channel, root };
    assert_eq!(guarded.server.get("/health").0, 200);
    let login = pb::AuthenticateRequest { name: "root".into(), password: "root".into() };
    let refused = guarded.call("", "Auth/Authenticate", login.encode_to_vec()).await.unwrap_err();
    assert_eq!(refused.message(), "auth: token signing attempted with verify-only key");
    guarded.by_root("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: 7, ttl: 1 }).await;
    guarded.by_root("KV/Put", &pb::PutRequest { lease: 7, ..put("k") }).await;
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision: 3, ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    // Keep the stream open, because the deletion happens when the lease expires.
    let mut request = Request::new(tokio_stream::iter([create]).chain(tokio_stream::pending()));
    request.metadata_mut().insert("token", guarded.root.parse().unwrap());
    let mut client = pb::watch_client::WatchClient::new(guarded.channel.clone());
    let mut answers = client.watch(request).await.unwrap().into_inner();
    while answers.message().await.unwrap().expect("the stream goes on").events.is_empty() {}
}
