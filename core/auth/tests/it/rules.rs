//! etcd's rules one by one; the ids are those of its behaviour list.

use std::sync::Arc;

use stanchion_auth::{AuthInfo, AuthStore, Change, Error, Permission, PermissionType, User};

fn permission(kind: PermissionType, key: &str, range_end: &str) -> Permission {
    Permission { kind, key: key.to_owned().into(), range_end: range_end.to_owned().into() }
}

/// Authentication is on; `ann` holds the role `r`.
fn store() -> AuthStore {
    let mut auth = AuthStore::default();
    auth.add_user("root", "hash".into(), false).unwrap();
    auth.grant_role("root", "root").unwrap();
    auth.add_user("ann", "hash".into(), false).unwrap();
    auth.add_role("r").unwrap();
    auth.grant_role("ann", "r").unwrap();
    auth.enable().unwrap();
    auth
}

fn ann(auth: &AuthStore) -> AuthInfo<'static> {
    AuthInfo { username: "ann", revision: auth.revision() }
}

#[test]
fn enabling_needs_root_with_the_role_root() {
    let mut auth = AuthStore::default();
    assert_eq!(auth.revision(), 1);
    assert_eq!(auth.enable(), Err(Error::RootUserNotExist));
    auth.add_user("root", "hash".into(), false).unwrap();
    assert_eq!(auth.enable(), Err(Error::RootRoleNotExist));
    auth.grant_role("root", "root").unwrap();
    assert_eq!((auth.enable(), auth.enable()), (Ok(vec![Change::Enabled(true)]), Ok(vec![])));
    assert_eq!(auth.revision(), 3);
    assert_eq!(auth.disable(), [Change::Enabled(false), Change::Revision(4)]);
    assert_eq!(auth.disable(), []);
}

#[test]
fn only_changes_count() {
    let mut auth = store();
    let before = auth.revision();
    assert_eq!(auth.grant_role("ann", "r"), Ok(vec![]));
    assert_eq!(auth.grant_role("ann", "none"), Err(Error::RoleNotFound));
    assert_eq!(auth.grant_role("bob", "r"), Err(Error::UserNotFound));
    assert_eq!(auth.revoke_role("ann", "root"), Err(Error::RoleNotGranted));
    assert_eq!(auth.add_user("ann", "".into(), false), Err(Error::UserAlreadyExist));
    assert_eq!(auth.add_user("", "".into(), false), Err(Error::UserEmpty));
    assert_eq!(auth.add_role("r"), Err(Error::RoleAlreadyExist));
    assert_eq!(auth.add_role(""), Err(Error::RoleEmpty));
    assert_eq!(auth.delete_role("none"), Err(Error::RoleNotFound));
    assert_eq!(auth.revoke_permission("r", b"a", b""), Err(Error::PermissionNotGranted));
    assert_eq!(auth.revision(), before);
    let again = permission(PermissionType::Read, "a", "");
    auth.grant_permission("r", again.clone()).unwrap();
    auth.grant_permission("r", again).unwrap();
    assert_eq!(auth.revision(), before + 2);
    assert_eq!(auth.role("r").unwrap().permissions.len(), 1);
}

#[test]
fn root_cannot_be_locked_out_while_auth_is_on() {
    let mut auth = store();
    assert_eq!(auth.delete_user("root"), Err(Error::InvalidAuthMgmt));
    assert_eq!(auth.delete_role("root"), Err(Error::InvalidAuthMgmt));
    assert_eq!(auth.revoke_role("root", "root"), Err(Error::InvalidAuthMgmt));
    auth.disable();
    auth.revoke_role("root", "root").unwrap();
    auth.delete_user("root").unwrap();
}

#[test]
fn deleting_a_role_takes_it_from_its_users() {
    let mut auth = store();
    let ann = User { name: "ann".into(), password: "hash".into(), roles: vec![], no_password: Some(false) };
    let revision = auth.revision() + 1;
    let changes =
        vec![Change::DeleteRole("r".into()), Change::PutUser(Arc::new(ann)), Change::Revision(revision)];
    assert_eq!(auth.delete_role("r"), Ok(changes));
}

#[test]
fn a_user_without_password_never_gets_one() {
    let mut auth = store();
    auth.add_user("cert", "".into(), true).unwrap();
    auth.change_password("cert", "hash".into()).unwrap();
    assert_eq!(auth.user("cert").unwrap().password, "");
    assert_eq!(auth.authenticate("cert"), Err(Error::AuthFailed));
    assert_eq!(auth.authenticate("nobody"), Err(Error::AuthFailed));
    assert_eq!(auth.authenticate("ann"), Ok(()));
    auth.disable();
    assert_eq!(auth.authenticate("ann"), Err(Error::AuthNotEnabled));
}

#[test]
fn invalid_ranges_cannot_be_granted_and_grant_nothing() {
    let mut auth = store();
    let invalid = [("", ""), ("", "\0"), ("", "b"), ("b", "a"), ("b", "b")];
    for (key, range_end) in invalid {
        let asked = permission(PermissionType::ReadWrite, key, range_end);
        assert_eq!(auth.grant_permission("r", asked), Err(Error::InvalidAuthMgmt), "{key:?}..{range_end:?}");
    }
    // Old releases of etcd have stored them.
    let mut role = stanchion_auth::Role::clone(auth.role("r").unwrap());
    role.permissions = invalid.map(|(key, end)| permission(PermissionType::ReadWrite, key, end)).into();
    let users: Vec<User> = auth.users().map(|user| User::clone(user)).collect();
    let auth = AuthStore::recover(true, auth.revision(), users, [role]);
    for key in ["", "a", "b", "c"] {
        assert_eq!(auth.check_read(ann(&auth), key.as_bytes(), b""), Err(Error::PermissionDenied), "{key:?}");
    }
}

#[test]
fn touching_ranges_of_several_roles_cover_a_request() {
    let mut auth = store();
    auth.add_role("s").unwrap();
    auth.grant_role("ann", "s").unwrap();
    auth.grant_permission("r", permission(PermissionType::Read, "a", "c")).unwrap();
    auth.grant_permission("s", permission(PermissionType::ReadWrite, "c", "e")).unwrap();
    auth.grant_permission("s", permission(PermissionType::Read, "x", "\0")).unwrap();
    let read = |key: &str, end: &str| auth.check_read(ann(&auth), key.as_bytes(), end.as_bytes()).is_ok();
    assert!(read("a", "e") && read("b", "d") && read("d", "") && read("x", "\0") && read("y", "z"));
    assert!(!read("a", "f") && !read("a", "\0") && !read("e", "") && !read("\0", "\0") && !read("", ""));
    assert_eq!(auth.check_write(ann(&auth), b"b", b"d"), Err(Error::PermissionDenied));
    assert_eq!(auth.check_write(ann(&auth), b"c", b"e"), Ok(()));
}

#[test]
fn identity_is_checked_before_keys() {
    let auth = store();
    let none = AuthInfo::default();
    let nobody = AuthInfo { username: "nobody", revision: auth.revision() };
    let old = AuthInfo { username: "root", revision: auth.revision() - 1 };
    let root = AuthInfo { username: "root", revision: auth.revision() };
    let results = |info| (auth.check_read(info, b"k", b""), auth.check_admin(info));
    assert_eq!(results(none), (Err(Error::UserEmpty), Err(Error::UserEmpty)));
    assert_eq!(results(nobody), (Err(Error::PermissionDenied), Err(Error::UserNotFound)));
    assert_eq!(results(old), (Err(Error::AuthOldRevision), Ok(())));
    assert_eq!(results(root), (Ok(()), Ok(())));
    assert_eq!(results(ann(&auth)), (Err(Error::PermissionDenied), Err(Error::PermissionDenied)));
    let off = AuthStore::default();
    assert_eq!((off.check_read(none, b"k", b""), off.check_admin(none)), (Ok(()), Ok(())));
}

#[test]
fn debug_output_has_no_password_hashes() {
    let mut auth = store();
    let changes = auth.add_user("eve", "$2a$secret".into(), false).unwrap();
    assert!(!format!("{auth:?} {changes:?}").contains("secret"));
}
