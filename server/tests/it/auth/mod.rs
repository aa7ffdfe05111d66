//! Tests of users and permissions on a running member, through gRPC and JSON.
//!
//! The table lists the test for each known weakness of access control. A test below checks that these tests exist:
//!
//! | weakness | file | test |
//! |---|---|---|
//! | calls without credentials (CVE-2026-33413) | `server/tests/it/auth/matrix.rs` | `each_method_requires_its_permission` |
//! | nested transactions (CVE-2026-33343) | `core/replica/src/apply/tests/auth.rs` | `nested_transactions_are_checked_in_both_branches` |
//! | previous pairs and leases of puts in transactions (CVE-2026-44283) | `core/replica/src/apply/tests/auth.rs` | `previous_pairs_need_read_access` |
//! | keys of a lease (CVE-2023-32082) | `server/tests/it/auth/matrix.rs` | `each_method_requires_its_permission` |
//! | watches up to the end of the key space (GHSA-xg4h-6gfc-h4m8) | `server/tests/it/auth/tokens.rs` | `an_open_watch_stream_gets_no_watcher_after_a_revocation` |
//! | empty or inverted ranges in permissions | `core/auth/tests/it/rules.rs` | `invalid_ranges_cannot_be_granted_and_grant_nothing` |
//! | revocation of leases with foreign keys | `core/replica/src/apply/tests/auth.rs` | `a_lease_requires_write_permission_for_its_keys` |
//! | maintenance calls | `server/tests/it/auth/matrix.rs` | `each_method_requires_its_permission` |
//! | permissions during an alarm | `core/replica/src/apply/tests/auth.rs` | `alarms_do_not_lift_permissions` |
//! | client certificates in the gateway (CVE-2018-16886) | `server/tests/it/auth/gateway.rs` | `no_certificate_counts_in_the_gateway` |
//! | old permissions after a snapshot | `core/replica/tests/it/snapshots.rs` | `a_received_database_brings_users_and_permissions` |
//! | different permissions on members after a crash | `core/replica/src/apply/tests/auth.rs` | `users_and_permissions_are_there_after_a_restart` |
//! | promotion of a learner by an update | `core/replica/src/membership/tests.rs` | `an_update_keeps_the_learner_flag_and_the_name` |
//! | new watchers after a revocation | `server/tests/it/auth/tokens.rs` | `an_open_watch_stream_gets_no_watcher_after_a_revocation` |
//! | paths other than that of the called method (CVE-2026-33186) | `core/front/tests/it/admission.rs` | `a_path_without_its_slash_reaches_no_method` |
//! | passwords in log lines (CVE-2021-28235) | `server/tests/it/auth/secrets.rs` | `secrets_appear_nowhere` |
//! | passwords in the write-ahead log | `server/tests/it/auth/secrets.rs` | `secrets_appear_nowhere` |
//! | tokens in log lines | `server/tests/it/auth/secrets.rs` | `signed_tokens_are_not_logged` |
//! | values in log lines | `server/tests/it/auth/secrets.rs` | `secrets_appear_nowhere` |
//! | predictable tokens | `core/node/src/shared/access.rs` | `simple_tokens_cannot_be_guessed` |
//! | files that other users can read (CVE-2020-15113) | `server/tests/it/auth/secrets.rs` | `other_users_cannot_read_the_data` |

mod audit;
mod entrances;
mod gateway;
mod matrix;
mod root_password;
mod secrets;
mod tokens;

use std::path::Path;

use prost::Message;
use prost::bytes::{Buf as _, BufMut as _, Bytes};
use stanchion_api::{authpb, etcdserverpb as pb};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::system::process::Server;

/// Codec that sends and receives encoded messages of any method.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// Member with authentication enabled, and a connection to it.
///
/// `reader` may read and `writer` may write the keys from `k` to `l`; `nobody` has no role. Passwords equal
/// the user names.
struct Guarded {
    server: Server,
    channel: Channel,
    root: String,
}

impl Guarded {
    async fn start(dir: &Path, flags: &[&str]) -> Guarded {
        let flags: Vec<&str> = ["--bcrypt-cost=4"].iter().chain(flags).copied().collect();
        let server = Server::start(dir, &flags);
        let address = format!("http://{}", server.address.trim_start_matches("http://"));
        let channel = Channel::from_shared(address).unwrap().connect().await.unwrap();
        let mut guarded = Guarded { server, channel, root: String::new() };
        for name in ["root", "nobody", "reader", "writer"] {
            let user =
                pb::AuthUserAddRequest { name: name.into(), password: name.into(), ..Default::default() };
            guarded.by_root("Auth/UserAdd", &user).await;
        }
        let root = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        guarded.by_root("Auth/UserGrantRole", &root).await;
        for (name, perm_type) in [("reader", 0), ("writer", 1)] {
            guarded.by_root("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: name.into() }).await;
            let perm = Some(authpb::Permission { perm_type, key: "k".into(), range_end: "l".into() });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            guarded.by_root("Auth/RoleGrantPermission", &grant).await;
            let role = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            guarded.by_root("Auth/UserGrantRole", &role).await;
        }
        guarded.by_root("Auth/AuthEnable", &pb::AuthEnableRequest::default()).await;
        guarded.root = guarded.log_in("root").await;
        guarded
    }

    /// Calls a method and returns the first response message. `token` may be empty.
    async fn call(&self, token: &str, method: &str, request: Vec<u8>) -> Result<Bytes, Status> {
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|e| Status::unknown(e.to_string()))?;
        // Stream and unary requests have the same encoding.
        let mut request = Request::new(tokio_stream::iter([Bytes::from(request)]));
        if !token.is_empty() {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        let path =
            if method.starts_with('/') { method.to_owned() } else { format!("/etcdserverpb.{method}") };
        let mut answers = client.streaming(request, path.parse().unwrap(), Raw).await?.into_inner();
        Ok(answers.message().await?.unwrap_or_default())
    }

    async fn by_root(&self, method: &str, request: &impl Message) -> Bytes {
        let answer = self.call(&self.root, method, request.encode_to_vec()).await;
        answer.unwrap_or_else(|status| panic!("{method}: {status}"))
    }

    async fn log_in(&self, name: &str) -> String {
        let login = pb::AuthenticateRequest { name: name.into(), password: name.into() };
        let answer = self.call("", "Auth/Authenticate", login.encode_to_vec()).await.unwrap();
        pb::AuthenticateResponse::decode(answer).unwrap().token
    }
}

#[test]
fn each_weakness_has_its_test() {
    let rows = include_str!("mod.rs").lines().filter_map(|line| line.strip_prefix("//! | "));
    let mut count = 0;
    for row in rows.filter(|row| row.contains(".rs` | ")) {
        count += 1;
        let [_, file, test] = row.trim_end_matches(" |").split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{row}");
        };
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file.trim_matches('`'));
        let code = std::fs::read_to_string(&path).unwrap();
        assert!(code.contains(&format!("fn {}()", test.trim_matches('`'))), "{test} is not in {file}");
    }
    assert_eq!(count, 21);
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), ..Default::default() }
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}
