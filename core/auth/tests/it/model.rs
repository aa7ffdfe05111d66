//! Random changes and checks, compared with a model that keeps plain lists and looks at every key.

use std::collections::BTreeMap;

use proptest::prelude::*;
use stanchion_auth::{AuthInfo, AuthStore, Change, Error, Permission, PermissionType, Role, User};

const USERS: [&str; 3] = ["root", "ann", "bob"];
const ROLES: [&str; 3] = ["root", "r", "s"];
/// Bounds of ranges. The empty text is a single key's end, the zero byte the open end.
const KEYS: [&str; 7] = ["", "\0", "a", "a\0", "b", "ba", "c"];

#[derive(Clone, Debug)]
enum Step {
    Enable,
    Disable,
    AddUser(usize),
    DeleteUser(usize),
    ChangePassword(usize),
    GrantRole(usize, usize),
    RevokeRole(usize, usize),
    AddRole(usize),
    DeleteRole(usize),
    Grant(usize, i32, usize, usize),
    Revoke(usize, usize, usize),
}

fn step() -> impl Strategy<Value = Step> {
    let (user, role) = (0..USERS.len(), 0..ROLES.len());
    let (key, kind) = (0..KEYS.len(), 0..3_i32);
    prop_oneof![
        2 => Just(Step::Enable),
        1 => Just(Step::Disable),
        4 => user.clone().prop_map(Step::AddUser),
        1 => user.clone().prop_map(Step::DeleteUser),
        1 => user.clone().prop_map(Step::ChangePassword),
        6 => (user.clone(), role.clone()).prop_map(|(u, r)| Step::GrantRole(u, r)),
        1 => (user, role.clone()).prop_map(|(u, r)| Step::RevokeRole(u, r)),
        4 => role.clone().prop_map(Step::AddRole),
        1 => role.clone().prop_map(Step::DeleteRole),
        12 => (role.clone(), kind, key.clone(), key.clone()).prop_map(|(r, t, k, e)| Step::Grant(r, t, k, e)),
        2 => (role, key.clone(), key).prop_map(|(r, k, e)| Step::Revoke(r, k, e)),
    ]
}

/// The state that a store on disk would have after the returned changes.
#[derive(Default)]
struct Disk {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
}

impl Disk {
    fn store(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Enabled(enabled) => self.enabled = enabled,
                Change::Revision(revision) => self.revision = revision,
                Change::PutUser(user) => _ = self.users.insert(user.name.clone(), User::clone(&user)),
                Change::DeleteUser(name) => _ = self.users.remove(&name),
                Change::PutRole(role) => _ = self.roles.insert(role.name.clone(), Role::clone(&role)),
                Change::DeleteRole(name) => _ = self.roles.remove(&name),
            }
        }
    }

    /// Whether a permission of any of the user's roles holds the key.
    fn holds(&self, user: &User, key: &str, write: bool) -> bool {
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        roles.flat_map(|role| &role.permissions).any(|p| {
            let kind = match p.kind {
                PermissionType::Read => !write,
                PermissionType::Write => write,
                PermissionType::ReadWrite => true,
                PermissionType::Unknown(_) => false,
            };
            let (begin, end) = (&p.key[..], &p.range_end[..]);
            let key = key.as_bytes();
            kind && match end {
                [] => key == begin,
                [0] => key >= begin,
                _ => key >= begin && key < end,
            }
        })
    }

    fn may(&self, name: &str, key: &str, range_end: &str, write: bool) -> Result<(), Error> {
        if !self.enabled {
            return Ok(());
        }
        let Some(user) = self.users.get(name) else {
            return Err(Error::PermissionDenied);
        };
        if user.roles.iter().any(|role| role == "root") {
            return Ok(());
        }
        // Access changes only at the bounds of permissions, and right behind a single key.
        let bounds = KEYS.iter().flat_map(|key| [(*key).to_owned(), format!("{key}\0")]);
        let inside = |at: &String| {
            at.as_str() > key && !range_end.is_empty() && (range_end == "\0" || at.as_str() < range_end)
        };
        let mut asked: Vec<String> = bounds.filter(inside).collect();
        asked.push(key.to_owned());
        let all = !key.is_empty() && asked.iter().all(|key| self.holds(user, key, write));
        if all { Ok(()) } else { Err(Error::PermissionDenied) }
    }
}

fn run(auth: &mut AuthStore, step: &Step) -> Result<Vec<Change>, Error> {
    match *step {
        Step::Enable => auth.enable(),
        Step::Disable => Ok(auth.disable()),
        Step::AddUser(user) => auth.add_user(USERS[user], "hash".into(), false),
        Step::DeleteUser(user) => auth.delete_user(USERS[user]),
        Step::ChangePassword(user) => auth.change_password(USERS[user], "other".into()),
        Step::GrantRole(user, role) => auth.grant_role(USERS[user], ROLES[role]),
        Step::RevokeRole(user, role) => auth.revoke_role(USERS[user], ROLES[role]),
        Step::AddRole(role) => auth.add_role(ROLES[role]),
        Step::DeleteRole(role) => auth.delete_role(ROLES[role]),
        Step::Grant(role, kind, key, end) => {
            let permission =
                Permission { kind: kind.into(), key: KEYS[key].into(), range_end: KEYS[end].into() };
            auth.grant_permission(ROLES[role], permission)
        }
        Step::Revoke(role, key, end) => {
            auth.revoke_permission(ROLES[role], KEYS[key].as_bytes(), KEYS[end].as_bytes())
        }
    }
}

proptest! {
    #[test]
    fn checks_agree_with_the_model(steps in proptest::collection::vec(step(), 1..60)) {
        let mut auth = AuthStore::default();
        let mut disk = Disk { revision: 1, ..Disk::default() };
        for step in &steps {
            let before = auth.revision();
            match run(&mut auth, step) {
                Ok(changes) => disk.store(changes),
                Err(_) => prop_assert_eq!(auth.revision(), before),
            }
        }
        let (users, roles) = (disk.users.clone().into_values(), disk.roles.clone().into_values());
        let recovered = AuthStore::recover(disk.enabled, disk.revision, users, roles);
        prop_assert_eq!((auth.is_enabled(), auth.revision()), (disk.enabled, disk.revision));
        for username in USERS {
            let info = AuthInfo { username, revision: disk.revision };
            for (key, end) in KEYS.iter().flat_map(|key| KEYS.iter().map(move |end| (*key, *end))) {
                for store in [&auth, &recovered] {
                    let read = store.check_read(info, key.as_bytes(), end.as_bytes());
                    prop_assert_eq!(read, disk.may(username, key, end, false), "{} reads {:?}..{:?}", username, key, end);
                    let write = store.check_write(info, key.as_bytes(), end.as_bytes());
                    prop_assert_eq!(write, disk.may(username, key, end, true), "{} writes {:?}..{:?}", username, key, end);
                }
            }
        }
    }
}
