//! Users and permissions during application.

use pb::request_op::Request as Op;
use stanchion_api::authpb;
use stanchion_auth::Error;

use super::*;
use crate::apply::{AuthReply, TokenChange};

const ALL: [&str; 2] = ["\0", "\0"];

impl World {
    /// Authentication is on; `ann` may read `a`, `b` may write `b`, `reader` may read all keys.
    fn with_users() -> World {
        let mut world = World::new();
        world.root(RequestKind::AuthUserAdd, &user("root"));
        world.root(RequestKind::AuthUserGrantRole, &grant_role("root", "root"));
        for (name, kind, range) in [("ann", 0, ["a", ""]), ("bob", 1, ["b", ""]), ("reader", 0, ALL)] {
            world.root(RequestKind::AuthUserAdd, &user(name));
            world.root(RequestKind::AuthRoleAdd, &pb::AuthRoleAddRequest { name: name.to_owned() });
            world.root(RequestKind::AuthRoleGrantPermission, &grant(name, kind, range));
            world.root(RequestKind::AuthUserGrantRole, &grant_role(name, name));
        }
        world.root(RequestKind::AuthEnable, &pb::AuthEnableRequest::default());
        world
    }

    /// Applies a request of the user `root`, which must succeed.
    fn root(&mut self, kind: RequestKind, request: &impl Message) -> Reply {
        self.by("root", kind, request).expect("root may do everything")
    }

    /// Applies a request of a user with the current auth revision.
    fn by(&mut self, user: &str, kind: RequestKind, request: &impl Message) -> Result<Reply, ApplyError> {
        let revision = self.applier.auth().revision();
        self.apply_as(user, revision, kind, request).result
    }

    fn txn_by(&mut self, user: &str, operations: Vec<pb::RequestOp>) -> Result<Reply, ApplyError> {
        self.by(user, RequestKind::Txn, &pb::TxnRequest { failure: operations, ..Default::default() })
    }
}

fn user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.to_owned(), hashed_password: "aGFzaA==".into(), ..Default::default() }
}

fn grant_role(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() }
}

fn grant(role: &str, perm_type: i32, [key, range_end]: [&str; 2]) -> pb::AuthRoleGrantPermissionRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let perm = Some(authpb::Permission { perm_type, key, range_end });
    pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm }
}

fn range(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn nested(operation: Op) -> pb::RequestOp {
    op(Op::RequestTxn(pb::TxnRequest { success: vec![op(operation)], ..Default::default() }))
}

fn denied<T>() -> Result<T, ApplyError> {
    Err(ApplyError::Auth(Error::PermissionDenied))
}

fn response<M: Message + Default>(reply: Reply) -> (M, Option<TokenChange>) {
    let Reply::Auth(AuthReply { response, tokens, .. }) = reply else { panic!("{reply:?}") };
    (M::decode(response).expect("a response"), tokens)
}

#[test]
fn identity_and_revision_come_from_the_header() {
    let mut world = World::with_users();
    let current = world.applier.auth().revision();
    for (name, revision, expected) in [
        ("", 0, Error::UserEmpty),
        ("root", current - 1, Error::AuthOldRevision),
        ("nobody", current, Error::PermissionDenied),
        ("ann", current, Error::PermissionDenied),
    ] {
        let effect = world.apply_as(name, revision, RequestKind::Put, &put("b", "1"));
        assert_eq!(effect.result, Err(expected.into()), "{name:?}");
    }
    assert_eq!(world.get("b"), None);
    world.by("bob", RequestKind::Put, &put("b", "1")).unwrap();
    // A higher revision comes from a member that is ahead.
    world.apply_as("bob", current + 1, RequestKind::Put, &put("b", "2")).result.unwrap();
}

#[test]
fn nested_transactions_are_checked_in_both_branches() {
    let mut world = World::with_users();
    assert_eq!(world.txn_by("ann", vec![nested(Op::RequestRange(range("b")))]), denied());
    assert_eq!(world.txn_by("ann", vec![nested(Op::RequestPut(put("a", "1")))]), denied());
    assert!(world.txn_by("ann", vec![nested(Op::RequestRange(range("a")))]).is_ok());
    // The other branch is checked as well.
    let untaken = pb::TxnRequest { success: vec![op(Op::RequestPut(put("b", "1")))], ..Default::default() };
    assert!(world.by("bob", RequestKind::Txn, &untaken).is_ok());
    let failure = vec![op(Op::RequestDeleteRange(delete("a")))];
    assert_eq!(world.by("bob", RequestKind::Txn, &pb::TxnRequest { failure, ..untaken.clone() }), denied());
    let compare = vec![pb::Compare { key: "a".into(), range_end: "c".into(), ..Default::default() }];
    assert_eq!(world.by("bob", RequestKind::Txn, &pb::TxnRequest { compare, ..untaken }), denied());
}

#[test]
fn previous_pairs_need_read_access() {
    let mut world = World::with_users();
    let with_prev = pb::PutRequest { prev_kv: true, ..put("b", "1") };
    assert_eq!(world.by("bob", RequestKind::Put, &with_prev), denied());
    assert_eq!(world.txn_by("bob", vec![op(Op::RequestPut(with_prev))]), denied());
    let with_prev = pb::DeleteRangeRequest { prev_kv: true, ..delete("b") };
    assert_eq!(world.by("bob", RequestKind::DeleteRange, &with_prev), denied());
    assert_eq!(world.txn_by("bob", vec![op(Op::RequestDeleteRange(with_prev))]), denied());
    assert!(world.by("bob", RequestKind::DeleteRange, &delete("b")).is_ok());
}

#[test]
fn a_lease_requires_write_permission_for_its_keys() {
    let mut world = World::with_users();
    world.by("bob", RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 3, ttl: 60 }).unwrap();
    let leased = |key| pb::PutRequest { lease: 3, ..put(key, "1") };
    world.by("bob", RequestKind::Put, &leased("b")).unwrap();
    world.root(RequestKind::Put, &leased("secret"));
    assert_eq!(world.by("bob", RequestKind::Put, &leased("b")), denied());
    assert_eq!(world.txn_by("bob", vec![op(Op::RequestPut(leased("b")))]), denied());
    let revoke = pb::LeaseRevokeRequest { id: 3 };
    assert_eq!(world.by("bob", RequestKind::LeaseRevoke, &revoke), denied());
    // Revocations of expired leases carry the user root and any auth revision.
    assert!(world.apply_as("root", 1, RequestKind::LeaseRevoke, &revoke).result.is_ok());
    assert_eq!(world.get("secret"), None);
}

#[test]
fn leases_are_renewed_and_listed_by_those_who_may_access_their_keys() {
    let mut world = World::with_users();
    world.root(RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id: 3, ttl: 60 });
    let auth = world.applier.auth().clone();
    let info = |username| AuthInfo { username, revision: auth.revision() };
    assert_eq!(world.applier.check_renewal(info("ann"), 3), Ok(()), "it has no keys");
    world.root(RequestKind::Put, &pb::PutRequest { lease: 3, ..put("b", "1") });
    let allowed = |check: &dyn Fn(AuthInfo<'_>) -> Result<(), Error>| {
        ["root", "reader", "bob", "ann"].map(|user| check(info(user)).is_ok())
    };
    assert_eq!(allowed(&|user| world.applier.check_renewal(user, 3)), [true, false, true, false]);
    assert_eq!(allowed(&|user| world.applier.check_lease_list(user)), [true, true, false, false]);
}

#[test]
fn alarms_do_not_lift_permissions() {
    let mut world = World::with_users();
    for alarm in [NO_SPACE, CORRUPT] {
        let raise = pb::AlarmRequest { action: 1, member_id: 5, alarm };
        world.root(RequestKind::Alarm, &raise);
        let disable = pb::AuthDisableRequest::default();
        assert_eq!(world.by("ann", RequestKind::AuthDisable, &disable), denied());
        if alarm == NO_SPACE {
            assert_eq!(world.by("ann", RequestKind::DeleteRange, &delete("b")), denied());
        }
    }
    assert!(world.applier.auth().is_enabled());
}

#[test]
fn changes_of_users_need_the_role_root() {
    let mut world = World::with_users();
    let before = world.applier.auth().revision();
    let change = pb::AuthUserChangePasswordRequest { name: "ann".into(), ..Default::default() };
    assert_eq!(world.by("ann", RequestKind::AuthUserChangePassword, &change), denied());
    assert_eq!(world.by("ann", RequestKind::AuthUserList, &pb::AuthUserListRequest::default()), denied());
    assert_eq!(world.by("ann", RequestKind::AuthUserAdd, &user("eve")), denied());
    let nobody = world.by("nobody", RequestKind::AuthUserAdd, &user("eve"));
    assert_eq!(nobody, Err(Error::UserNotFound.into()));
    assert_eq!(world.applier.auth().revision(), before);
}

#[test]
fn users_see_themselves_and_their_roles() {
    let mut world = World::with_users();
    let get = |name: &str| pb::AuthUserGetRequest { name: name.to_owned() };
    let role = |role: &str| pb::AuthRoleGetRequest { role: role.to_owned() };
    let own: (pb::AuthUserGetResponse, _) =
        response(world.by("ann", RequestKind::AuthUserGet, &get("ann")).unwrap());
    assert_eq!(own.0.roles, ["ann"]);
    assert_eq!(world.by("ann", RequestKind::AuthUserGet, &get("bob")), denied());
    let own: (pb::AuthRoleGetResponse, _) =
        response(world.by("ann", RequestKind::AuthRoleGet, &role("ann")).unwrap());
    assert_eq!(own.0.perm.len(), 1);
    assert_eq!(world.by("ann", RequestKind::AuthRoleGet, &role("bob")), denied());
    let missing = world.by("root", RequestKind::AuthRoleGet, &role("root"));
    assert_eq!(missing, Err(Error::RoleNotFound.into()));
    world.root(RequestKind::AuthRoleAdd, &pb::AuthRoleAddRequest { name: "root".into() });
    let root: (pb::AuthRoleGetResponse, _) = response(world.root(RequestKind::AuthRoleGet, &role("root")));
    let all = authpb::Permission { perm_type: 2, key: Bytes::new(), range_end: Bytes::from_static(&[0]) };
    assert_eq!(root.0.perm, [all]);
}

#[test]
fn a_login_gives_a_token_with_the_index_before_its_entry() {
    let mut world = World::with_users();
    let login = |name: &str, simple_token: &str| pb::InternalAuthenticateRequest {
        name: name.to_owned(),
        simple_token: simple_token.to_owned(),
        ..Default::default()
    };
    let reply = world.apply(RequestKind::Authenticate, &login("ann", "abcdef")).result.unwrap();
    assert!(!format!("{reply:?}").contains("abcdef"));
    let (answer, tokens): (pb::AuthenticateResponse, _) = response(reply);
    let token = format!("abcdef.{}", world.index - 1);
    assert_eq!(answer.token, token);
    assert!(tokens == Some(TokenChange::Assign { user: "ann".into(), token }));
    // Members that sign tokens send no prefix. An index alone would be guessable.
    let (_, tokens): (pb::AuthenticateResponse, _) =
        response(world.apply(RequestKind::Authenticate, &login("ann", "")).result.unwrap());
    assert!(tokens.is_none());
    let unknown = world.apply(RequestKind::Authenticate, &login("nobody", "abcdef")).result;
    assert_eq!(unknown, Err(Error::AuthFailed.into()));
}

#[test]
fn changed_users_lose_their_tokens() {
    let mut world = World::with_users();
    let tokens = |reply| response::<pb::AuthDisableResponse>(reply).1;
    let change = pb::AuthUserChangePasswordRequest { name: "ann".into(), ..Default::default() };
    let changed = tokens(world.root(RequestKind::AuthUserChangePassword, &change));
    assert!(changed == Some(TokenChange::RemoveUser("ann".into())));
    assert!(tokens(world.root(RequestKind::AuthUserGrantRole, &grant_role("ann", "bob"))).is_none());
    let deleted = pb::AuthUserDeleteRequest { name: "ann".into() };
    let deleted = tokens(world.root(RequestKind::AuthUserDelete, &deleted));
    assert!(deleted == Some(TokenChange::RemoveUser("ann".into())));
    let disabled = tokens(world.root(RequestKind::AuthDisable, &pb::AuthDisableRequest::default()));
    assert!(disabled == Some(TokenChange::Clear));
}

#[test]
fn users_and_permissions_are_there_after_a_restart() {
    let world = World::with_users();
    world.applier.store().commit().unwrap();
    let World { dir, applier: before, .. } = world;
    let (records, revision) = (format!("{:?}", before.auth()), before.auth().revision());
    drop(before);
    let mut after = open(dir.path(), None);
    assert_eq!((format!("{:?}", after.auth()), after.auth().revision()), (records, revision));
    assert!(after.auth().is_enabled());
    // The last entries are applied again after a crash, and must count once.
    let Applied { index, term } = after.applied();
    let disable = wrap(&pb::RequestHeader::default(), RequestKind::AuthDisable, &[]);
    assert!(after.apply(0, index, term, disable).unwrap().is_none());
    assert_eq!(after.auth().revision(), revision);
}

#[test]
fn records_have_the_bytes_of_etcd() {
    let mut world = World::with_users();
    let cert = pb::AuthUserAddRequest {
        name: "cert".into(),
        password: "ignored".into(),
        options: Some(authpb::UserAddOptions { no_password: true }),
        ..Default::default()
    };
    world.root(RequestKind::AuthUserAdd, &cert);
    let view = world.applier.store().read();
    let record = |table, key: &[u8]| stanchion_mvcc::schema::ReadRecords::record(&view, table, key).unwrap();
    use stanchion_mvcc::schema::Table;
    let expected: [(Table, &[u8], &[u8]); 5] = [
        (Table::AuthUsers, b"ann", b"\x0a\x03ann\x12\x04hash\x1a\x03ann\x22\x00"),
        (Table::AuthUsers, b"cert", b"\x0a\x04cert\x22\x02\x08\x01"),
        (Table::AuthRoles, b"bob", b"\x0a\x03bob\x12\x05\x08\x01\x12\x01b"),
        (Table::Auth, b"authEnabled", b"\x01"),
        (Table::Auth, b"authRevision", &[0, 0, 0, 0, 0, 0, 0, 16]),
    ];
    for (table, key, value) in expected {
        assert_eq!(record(table, key).as_deref(), Some(value), "{table:?} {key:?}");
    }
}

/// Members of 3.4 leave the password in the log, and each member hashes it.
#[test]
fn a_password_from_a_3_4_member_is_hashed_alike_everywhere() {
    let old = pb::AuthUserAddRequest { name: "ann".into(), password: "pass".into(), ..Default::default() };
    let hash = || {
        let mut world = World::new();
        world.apply(RequestKind::AuthUserAdd, &old).result.unwrap();
        String::from_utf8(world.applier.auth().user("ann").unwrap().password.to_vec()).unwrap()
    };
    let first = hash();
    assert_eq!(first, hash());
    assert!(first.starts_with("$2a$10$"), "{first}");
    assert!(bcrypt::verify("pass", &first).unwrap());
}

#[test]
fn names_that_no_bucket_can_hold_are_refused() {
    let mut world = World::new();
    let long = "u".repeat(40_000);
    assert_eq!(
        world.apply(RequestKind::AuthUserAdd, &user(&long)).result,
        Err(Error::InvalidAuthMgmt.into())
    );
    let role = pb::AuthRoleAddRequest { name: long };
    assert_eq!(world.apply(RequestKind::AuthRoleAdd, &role).result, Err(Error::InvalidAuthMgmt.into()));
    world.applier.store().commit().expect("the member goes on");
}
