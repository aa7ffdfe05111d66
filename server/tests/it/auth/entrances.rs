//! Sends each kind of change through each entrance: gRPC, JSON, the console, websockets and the v2 API. The tests of the
//! standby cover its entrance.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt as _, StreamExt as _};
use serde::Serialize;
use serde_json::Value;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::{v3electionpb as el, v3lockpb as lk};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::*;
use crate::system::process::TIMEOUT;

/// Paths of the JSON API that the console forwards.
const CONSOLE: [&str; 12] = [
    "kv/txn",
    "kv/deleterange",
    "lease/revoke",
    "auth/user/add",
    "auth/user/changepw",
    "auth/user/delete",
    "auth/user/grant",
    "auth/user/revoke",
    "auth/role/add",
    "auth/role/delete",
    "auth/role/grant",
    "auth/role/revoke",
];
const PEER_URL: &str = "http://127.0.0.1:1";
const LEASE: i64 = 7;

/// One way to send a change.
#[derive(Clone, Debug)]
enum Way {
    Grpc(String, Vec<u8>),
    /// Path and body of a POST with a token.
    Json(String, String),
    /// Method, path and body of a request with a password.
    V2(&'static str, String, String),
}

/// A change with all its ways.
struct Change {
    /// The last part of `call` in the audit log.
    call: &'static str,
    ways: Vec<Way>,
    /// Calls that make the change possible again. They may fail.
    preparations: Vec<(&'static str, Vec<u8>)>,
    /// Result for a user with the role `root`.
    result: &'static str,
}

fn change(method: &'static str, path: &str, request: &(impl Message + Serialize)) -> Change {
    let json = serde_json::to_string(request).unwrap();
    let mut ways = vec![
        Way::Grpc(method.into(), request.encode_to_vec()),
        Way::Json(format!("/v3/{path}"), json.clone()),
    ];
    ways.extend(CONSOLE.contains(&path).then(|| Way::Json(format!("/console/change/v3/{path}"), json)));
    Change { call: method.rsplit('/').next().unwrap(), ways, preparations: Vec::new(), result: "OK" }
}

impl Change {
    fn v2(mut self, method: &'static str, path: &str, body: &str) -> Change {
        self.ways.push(Way::V2(method, format!("/v2/{path}"), body.to_owned()));
        self
    }

    fn after(mut self, method: &'static str, request: &impl Message) -> Change {
        self.preparations.push((method, request.encode_to_vec()));
        self
    }
}

/// A member with all entrances. The user `admin` has the role `root`.
struct Entrances {
    guarded: Guarded,
    log: std::path::PathBuf,
    /// Number of lines of `admin` and `nobody` that were read.
    read: usize,
}

impl Entrances {
    async fn start(dir: &Path) -> Entrances {
        let peer = format!("--initial-advertise-peer-urls={PEER_URL}");
        let flags = [
            "--enable-v2",
            "--enable-console",
            "--console-writes",
            "--audit-log=audit.log",
            "--audit-log-events=calls",
            &peer,
        ];
        let guarded = Guarded::start(dir, &flags).await;
        let admin =
            pb::AuthUserAddRequest { name: "admin".into(), password: "admin".into(), ..Default::default() };
        guarded.by_root("Auth/UserAdd", &admin).await;
        guarded
            .by_root(
                "Auth/UserGrantRole",
                &pb::AuthUserGrantRoleRequest { user: "admin".into(), role: "root".into() },
            )
            .await;
        guarded.by_root("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: LEASE, ttl: 6000 }).await;
        Entrances { guarded, log: dir.join("audit.log"), read: 0 }
    }

    /// Sends a request of a user. Returns the error.
    async fn send(&self, user: &str, way: &Way) -> Result<(), String> {
        let token = self.guarded.log_in(user).await;
        let (method, path, authorization, body) = match way {
            Way::Grpc(method, request) => {
                let answer = self.guarded.call(&token, method, request.clone()).await;
                return answer.map(drop).map_err(|status| status.message().to_owned());
            }
            Way::Json(path, body) => {
                (if path.starts_with("/config") { "PUT" } else { "POST" }, path, token, body)
            }
            Way::V2(method, path, body) => {
                (*method, path, format!("Basic {}", STANDARD.encode(format!("{user}:{user}"))), body)
            }
        };
        let head = format!(
            "Authorization: {authorization}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (status, _, answer) = self.guarded.server.http(method, path, &head);
        if status < 300 { Ok(()) } else { Err(String::from_utf8_lossy(&answer).into_owned()) }
    }

    /// Waits for the next line of `admin` or `nobody`. Returns its call, user and result.
    async fn line(&mut self) -> (String, String, String) {
        let deadline = std::time::Instant::now() + TIMEOUT;
        loop {
            let text = std::fs::read_to_string(&self.log).unwrap();
            let is_tested = |line: &&str| {
                line.ends_with('}')
                    && [r#""user":"admin""#, r#""user":"nobody""#].iter().any(|user| line.contains(user))
            };
            if let Some(line) = text.lines().filter(is_tested).nth(self.read) {
                self.read += 1;
                let line: Value = serde_json::from_str(line).unwrap();
                let field = |name: &str| line[name].as_str().unwrap().to_owned();
                assert!(field("address").starts_with("127.0.0.1:"), "{line}");
                return (field("call"), field("user"), field("result"));
            }
            assert!(std::time::Instant::now() < deadline, "a line is missing in {text}");
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }

    /// The revisions of keys and of users, and the members.
    async fn state(&self) -> [Bytes; 2] {
        [
            self.guarded.by_root("Auth/AuthStatus", &pb::AuthStatusRequest {}).await,
            self.guarded.by_root("Cluster/MemberList", &pb::MemberListRequest::default()).await,
        ]
    }
}

fn txn(request: Op) -> pb::TxnRequest {
    pb::TxnRequest { success: vec![pb::RequestOp { request: Some(request) }], ..Default::default() }
}

/// All changes of keys, for the key or the name `key`.
fn changes_of_keys(key: &'static str) -> Vec<Change> {
    let delete = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
    // A missing key has the create revision 0.
    let leader = Some(el::LeaderKey { key: key.into(), ..Default::default() });
    let proclaim = el::ProclaimRequest { leader: leader.clone(), value: "v".into() };
    let campaign = el::CampaignRequest { name: key.into(), lease: LEASE, value: "v".into() };
    vec![
        change("KV/Put", "kv/put", &put(key)),
        change("KV/Txn", "kv/txn", &txn(Op::RequestTxn(txn(Op::RequestPut(put(key)))))),
        change("KV/DeleteRange", "kv/deleterange", &delete).after("KV/Put", &put(key)),
        change("/v3lockpb.Lock/Lock", "lock/lock", &lk::LockRequest { name: key.into(), lease: LEASE }),
        change("/v3lockpb.Lock/Unlock", "lock/unlock", &lk::UnlockRequest { key: key.into() }),
        change("/v3electionpb.Election/Campaign", "election/campaign", &campaign),
        change("/v3electionpb.Election/Proclaim", "election/proclaim", &proclaim)
            .after("KV/DeleteRange", &delete),
        change("/v3electionpb.Election/Resign", "election/resign", &el::ResignRequest { leader }),
    ]
}

fn changes_of_users() -> Vec<Change> {
    let (user, role) = (|| "u".to_owned(), || "r".to_owned());
    let add = pb::AuthUserAddRequest { name: user(), password: "p".into(), ..Default::default() };
    let delete = pb::AuthUserDeleteRequest { name: user() };
    let password =
        pb::AuthUserChangePasswordRequest { name: user(), password: "q".into(), ..Default::default() };
    let (add_role, delete_role) =
        (pb::AuthRoleAddRequest { name: role() }, pb::AuthRoleDeleteRequest { role: role() });
    let grant = pb::AuthUserGrantRoleRequest { user: user(), role: role() };
    let revoke = pb::AuthUserRevokeRoleRequest { name: user(), role: role() };
    let permit = pb::AuthRoleGrantPermissionRequest {
        name: role(),
        perm: Some(authpb::Permission { key: "/a".into(), ..Default::default() }),
    };
    let forbid = pb::AuthRoleRevokePermissionRequest { role: role(), key: "/a".into(), ..Default::default() };
    let (users, roles) = ("auth/users/u", "auth/roles/r");
    vec![
        change("Auth/UserAdd", "auth/user/add", &add)
            .v2("PUT", users, r#"{"user":"u","password":"p"}"#)
            .after("Auth/UserDelete", &delete),
        change("Auth/UserChangePassword", "auth/user/changepw", &password).v2(
            "PUT",
            users,
            r#"{"user":"u","password":"q"}"#,
        ),
        change("Auth/RoleAdd", "auth/role/add", &add_role)
            .v2("PUT", roles, r#"{"role":"r"}"#)
            .after("Auth/RoleDelete", &delete_role),
        change("Auth/UserGrantRole", "auth/user/grant", &grant)
            .v2("PUT", users, r#"{"user":"u","grant":["r"]}"#)
            .after("Auth/UserRevokeRole", &revoke),
        change("Auth/UserRevokeRole", "auth/user/revoke", &revoke)
            .v2("PUT", users, r#"{"user":"u","revoke":["r"]}"#)
            .after("Auth/UserGrantRole", &grant),
        change("Auth/RoleGrantPermission", "auth/role/grant", &permit)
            .v2("PUT", roles, r#"{"role":"r","grant":{"kv":{"read":["/a"]}}}"#)
            .after("Auth/RoleRevokePermission", &forbid),
        change("Auth/RoleRevokePermission", "auth/role/revoke", &forbid)
            .v2("PUT", roles, r#"{"role":"r","revoke":{"kv":{"read":["/a"]}}}"#)
            .after("Auth/RoleGrantPermission", &permit),
        change("Auth/RoleDelete", "auth/role/delete", &delete_role)
            .v2("DELETE", roles, "")
            .after("Auth/RoleAdd", &add_role),
        change("Auth/UserDelete", "auth/user/delete", &delete)
            .v2("DELETE", users, "")
            .after("Auth/UserAdd", &add),
        change("Auth/AuthDisable", "auth/disable", &pb::AuthDisableRequest {}).v2(
            "DELETE",
            "auth/enable",
            "",
        ),
    ]
}

/// `id` is that of the only member. Another voter would end the quorum, so it is refused.
fn other_changes(id: u64) -> Vec<Change> {
    let (urls, json) = (|| vec![PEER_URL.to_owned()], format!(r#"{{"peerURLs":["{PEER_URL}"]}}"#));
    let add = change(
        "Cluster/MemberAdd",
        "cluster/member/add",
        &pb::MemberAddRequest { peer_ur_ls: urls(), is_learner: false },
    );
    let remove = change("Cluster/MemberRemove", "cluster/member/remove", &pb::MemberRemoveRequest { id: 5 });
    let update = change(
        "Cluster/MemberUpdate",
        "cluster/member/update",
        &pb::MemberUpdateRequest { id, peer_ur_ls: urls() },
    );
    let own = |call, ways| Change { call, ways, preparations: Vec::new(), result: "OK" };
    vec![
        own("keys", Vec::new())
            .v2("PUT", "keys/file?value=1", "")
            .v2("PUT", "keys/file?refresh=true&ttl=6000", "")
            .v2("PUT", "keys/directory?dir=true", "")
            .v2("POST", "keys/directory?value=1", "")
            .v2("DELETE", "keys/directory?recursive=true", "")
            .v2("DELETE", "keys/file", ""),
        change("Lease/LeaseRevoke", "lease/revoke", &pb::LeaseRevokeRequest { id: LEASE })
            .after("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: LEASE, ttl: 6000 })
            .after("KV/Put", &pb::PutRequest { lease: LEASE, ..put("/leased") }),
        Change { result: "FailedPrecondition", ..add.v2("POST", "members", &json) },
        Change { result: "NotFound", ..remove.v2("DELETE", "members/5", "") },
        update.v2("PUT", &format!("members/{id:x}"), &json),
        change(
            "Maintenance/Alarm",
            "maintenance/alarm",
            &pb::AlarmRequest { action: 2, member_id: id, alarm: 1 },
        ),
        own("log", vec![Way::Json("/config/local/log".into(), r#"{"Level":"info"}"#.into())]),
    ]
}

#[tokio::test]
async fn each_change_needs_its_permission_and_is_recorded_at_each_entrance() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    let members = pb::MemberListResponse::decode(member.state().await[1].clone()).unwrap().members;
    for change in
        [changes_of_keys("/a"), other_changes(members[0].id), changes_of_users()].into_iter().flatten()
    {
        for way in &change.ways {
            for (method, request) in &change.preparations {
                let _ = member.guarded.call(&member.guarded.root, method, request.clone()).await;
            }
            let before = member.state().await;
            let refusal = member.send("nobody", way).await.unwrap_err();
            assert!(
                refusal.contains("permission denied") || refusal.contains("Insufficient credentials"),
                "{way:?}: {refusal}"
            );
            assert_eq!(member.state().await, before, "{way:?}");
            let (call, user, result) = member.line().await;
            assert!(call.ends_with(change.call) || call.starts_with("/v2/"), "{way:?}: {call}");
            assert_eq!((user.as_str(), result.as_str()), ("nobody", "PermissionDenied"), "{way:?}");

            let done = member.send("admin", way).await;
            assert_eq!(done.is_ok(), change.result == "OK", "{way:?}: {done:?}");
            let (call, user, result) = member.line().await;
            assert_eq!(
                (call.rsplit('/').next().unwrap(), user.as_str(), result.as_str()),
                (change.call, "admin", change.result),
                "{way:?}"
            );
            if change.call == "AuthDisable" {
                member.guarded.call("", "Auth/AuthEnable", Vec::new()).await.unwrap();
                member.guarded.root = member.guarded.log_in("root").await;
            }
        }
    }
}

#[tokio::test]
async fn no_entrance_writes_reserved_keys() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    member.send("root", &Way::V2("PUT", "/v2/keys/a?dir=true".into(), String::new())).await.unwrap();
    let before = member.state().await;
    for way in changes_of_keys(".etcd-v2/node/a").into_iter().flat_map(|change| change.ways) {
        let refusal = member.send("admin", &way).await.unwrap_err();
        assert!(refusal.contains("are reserved"), "{way:?}: {refusal}");
        assert_ne!(member.line().await.2, "OK", "{way:?}");
    }
    assert_eq!(member.state().await, before);
}

#[tokio::test]
async fn a_wrong_password_of_v2_is_recorded_with_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    let head = format!("Authorization: Basic {}\r\n\r\n", STANDARD.encode("admin:guessed"));
    for path in ["/v2/keys/a", "/v2/auth/users/root"] {
        assert_eq!(member.guarded.server.http("DELETE", path, &head).0, 401);
    }
    member.send("admin", &Way::V2("GET", "/v2/keys/".into(), String::new())).await.unwrap();
    assert_eq!(member.line().await.2, "OK");
    let text = std::fs::read_to_string(&member.log).unwrap();
    assert_eq!(text.matches(r#""claimed_user":"admin""#).count(), 2, "{text}");
    assert!(!text.contains("guessed"), "{text}");
}

/// A websocket carries streams, and a renewal is the only change among them.
#[tokio::test]
async fn a_renewal_through_a_websocket_needs_its_permission_and_is_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    member.guarded.by_root("KV/Put", &pb::PutRequest { lease: LEASE, ..put("/leased") }).await;
    for (user, expected) in [("nobody", "permission denied"), ("admin", r#""TTL":"6000""#)] {
        let address = &member.guarded.server.address;
        let mut request = format!("ws://{address}/v3/lease/keepalive").into_client_request().unwrap();
        let protocol = format!("Bearer, {}", member.guarded.log_in(user).await);
        request.headers_mut().insert("sec-websocket-protocol", protocol.parse().unwrap());
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
        socket.send(format!(r#"{{"ID":{LEASE}}}"#).into()).await.unwrap();
        let answer = socket.next().await.unwrap().unwrap().into_text().unwrap();
        assert!(answer.contains(expected), "{answer}");
        drop(socket);
        let (call, recorded, _) = member.line().await;
        assert_eq!((call.as_str(), recorded.as_str()), ("/etcdserverpb.Lease/LeaseKeepAlive", user));
    }
}

#[tokio::test]
async fn reads_of_v2_and_the_console_are_recorded_as_calls() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    for (way, call) in [
        (Way::V2("GET", "/v2/keys/".into(), String::new()), "/v2/keys"),
        (Way::V2("GET", "/v2/auth/users".into(), String::new()), "/v2/auth"),
        (Way::Json("/console/data/cluster".into(), String::new()), "/console/data"),
    ] {
        member.send("admin", &way).await.unwrap();
        assert_eq!(member.line().await, (call.into(), "admin".into(), "OK".into()));
    }
}

#[tokio::test]
async fn scans_of_the_console_need_the_permission_of_a_range_and_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Entrances::start(dir.path()).await;
    for name in ["search", "usage", "locks"] {
        let way = Way::Json(format!("/console/data/{name}"), r#"{"text":"YQ=="}"#.into());
        for (user, result) in [("nobody", "PermissionDenied"), ("admin", "OK")] {
            assert_eq!(member.send(user, &way).await.is_ok(), result == "OK", "{name}");
            assert_eq!(member.line().await, ("/etcdserverpb.KV/Range".into(), user.into(), result.into()));
        }
    }
}
