//! Reference model of access control: users have roles, and roles have permissions. Lookups are linear scans.
//!
//! The model shares no code with the crate `auth`. A role has at most one permission for each first key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_auth::{AuthStore, Error};

use super::{Check, hold};

/// Name of the superuser, and of its role.
pub const ROOT: &str = "root";

/// Permission types of etcd's protocol.
const READ: i32 = 0;
const WRITE: i32 = 1;
const BOTH: i32 = 2;

/// User name and auth revision of a caller, as recorded in the header of a log entry.
pub type Who<'a> = (&'a str, u64);

/// Users, roles and permissions after a log entry.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Whether permissions are enforced.
    pub enabled: bool,
    changes: u64,
    /// Role names of each user.
    pub users: BTreeMap<String, BTreeSet<String>>,
    /// Permissions of each role: first key to permission type and range end.
    pub roles: BTreeMap<String, BTreeMap<Bytes, (i32, Bytes)>>,
}

impl Access {
    /// Returns the auth revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.changes + 1
    }

    fn is_root(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|roles| roles.contains(ROOT))
    }

    /// Returns whether requests of this kind change users, roles or permissions.
    #[must_use]
    pub fn is_changed_by(kind: RequestKind) -> bool {
        use RequestKind as Kind;
        matches!(
            kind,
            Kind::AuthEnable
                | Kind::AuthDisable
                | Kind::AuthUserAdd
                | Kind::AuthUserDelete
                | Kind::AuthUserGrantRole
                | Kind::AuthUserRevokeRole
                | Kind::AuthRoleAdd
                | Kind::AuthRoleDelete
                | Kind::AuthRoleGrantPermission
                | Kind::AuthRoleRevokePermission
        )
    }

    /// Applies an auth request.
    ///
    /// # Errors
    /// The request cannot be decoded.
    pub fn change(
        &mut self,
        (name, _): Who<'_>,
        kind: RequestKind,
        bytes: Bytes,
    ) -> Result<(), prost::DecodeError> {
        if self.enabled && !self.is_root(name) {
            return Ok(());
        }
        let changed = match kind {
            RequestKind::AuthEnable => {
                // This request does not increase the auth revision.
                self.enabled |= self.is_root(ROOT);
                return Ok(());
            }
            RequestKind::AuthDisable => std::mem::take(&mut self.enabled),
            RequestKind::AuthUserAdd => {
                let name = pb::AuthUserAddRequest::decode(bytes)?.name;
                let is_new = !self.users.contains_key(&name);
                self.users.entry(name).or_default();
                is_new
            }
            RequestKind::AuthUserDelete => {
                let name = pb::AuthUserDeleteRequest::decode(bytes)?.name;
                !(self.enabled && name == ROOT) && self.users.remove(&name).is_some()
            }
            RequestKind::AuthRoleAdd => {
                let name = pb::AuthRoleAddRequest::decode(bytes)?.name;
                let is_new = !self.roles.contains_key(&name);
                self.roles.entry(name).or_default();
                is_new
            }
            RequestKind::AuthRoleDelete => {
                let name = pb::AuthRoleDeleteRequest::decode(bytes)?.role;
                let was_there = self.roles.remove(&name).is_some();
                if was_there {
                    self.users.values_mut().for_each(|roles| _ = roles.remove(&name));
                }
                was_there
            }
            RequestKind::AuthUserGrantRole => {
                let request = pb::AuthUserGrantRoleRequest::decode(bytes)?;
                let exists = request.role == ROOT || self.roles.contains_key(&request.role);
                let roles = self.users.get_mut(&request.user).filter(|_| exists);
                roles.is_some_and(|roles| roles.insert(request.role))
            }
            RequestKind::AuthUserRevokeRole => {
                let request = pb::AuthUserRevokeRoleRequest::decode(bytes)?;
                let locks_out =
                    self.enabled && (request.name.as_str(), request.role.as_str()) == (ROOT, ROOT);
                let roles = self.users.get_mut(&request.name).filter(|_| !locks_out);
                roles.is_some_and(|roles| roles.remove(&request.role))
            }
            RequestKind::AuthRoleGrantPermission => {
                let request = pb::AuthRoleGrantPermissionRequest::decode(bytes)?;
                let granted = request.perm.zip(self.roles.get_mut(&request.name));
                granted.is_some_and(|(new, role)| {
                    role.insert(new.key, (new.perm_type, new.range_end));
                    true
                })
            }
            RequestKind::AuthRoleRevokePermission => {
                let request = pb::AuthRoleRevokePermissionRequest::decode(bytes)?;
                let role = self.roles.get_mut(&request.role);
                role.is_some_and(|role| role.remove(&request.key).is_some())
            }
            _ => false,
        };
        self.changes += u64::from(changed);
        Ok(())
    }

    /// Checks whether a user may read a range.
    ///
    /// # Errors
    /// The error that the member must return.
    pub fn read(&self, who: Who<'_>, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.check(who, key, range_end, READ)
    }

    /// Checks whether a user may execute a put.
    ///
    /// # Errors
    /// The error that the member must return.
    pub fn put(&self, who: Who<'_>, request: &pb::PutRequest) -> Result<(), Error> {
        self.check(who, &request.key, &[], WRITE)?;
        if request.prev_kv { self.read(who, &request.key, &[]) } else { Ok(()) }
    }

    /// Checks whether a user may execute a deletion.
    ///
    /// # Errors
    /// The error that the member must return.
    pub fn delete(&self, who: Who<'_>, request: &pb::DeleteRangeRequest) -> Result<(), Error> {
        self.check(who, &request.key, &request.range_end, WRITE)?;
        if request.prev_kv { self.read(who, &request.key, &request.range_end) } else { Ok(()) }
    }

    /// Checks whether a user may run a transaction. This includes all compares and the operations of both
    /// branches.
    ///
    /// # Errors
    /// The error that the member must return.
    pub fn txn(&self, who: Who<'_>, request: &pb::TxnRequest) -> Result<(), Error> {
        use pb::request_op::Request;
        for compare in &request.compare {
            self.read(who, &compare.key, &compare.range_end)?;
        }
        for operation in request.success.iter().chain(&request.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => self.read(who, &range.key, &range.range_end)?,
                Some(Request::RequestPut(put)) => self.put(who, put)?,
                Some(Request::RequestDeleteRange(delete)) => self.delete(who, delete)?,
                Some(Request::RequestTxn(_)) | None => {}
            }
        }
        Ok(())
    }

    fn check(&self, (name, revision): Who<'_>, key: &[u8], range_end: &[u8], kind: i32) -> Result<(), Error> {
        if !self.enabled {
            return Ok(());
        }
        if revision == 0 {
            return Err(Error::UserEmpty);
        }
        if revision < self.revision() {
            return Err(Error::AuthOldRevision);
        }
        if self.is_root(name) || self.covers(name, key, range_end, kind) {
            return Ok(());
        }
        Err(Error::PermissionDenied)
    }

    /// Returns whether the user's permissions cover the whole range without a gap. Each step continues at the
    /// end of a matching permission.
    fn covers(&self, name: &str, key: &[u8], range_end: &[u8], kind: i32) -> bool {
        let roles = self.users.get(name).into_iter().flatten().filter_map(|role| self.roles.get(role));
        let granted: Vec<_> =
            roles.flatten().filter(|(_, (held, _))| *held == kind || *held == BOTH).collect();
        let behind = |key: &[u8]| [key, &[0]].concat();
        let end = if range_end.is_empty() { behind(key) } else { range_end.to_vec() };
        let mut at = key.to_vec();
        if end <= at {
            return false;
        }
        while at < end {
            let ends = granted
                .iter()
                .filter(|(first, _)| first[..] <= at[..])
                .map(|(first, (_, end))| if end.is_empty() { behind(first) } else { end.to_vec() });
            match ends.max().filter(|end| *end > at) {
                Some(next) => at = next,
                None => return false,
            }
        }
        true
    }

    /// Compares a member's auth revision, users, roles and number of permissions per role with the model.
    ///
    /// # Errors
    /// The first difference.
    pub fn check_state(&self, member: u64, auth: &AuthStore) -> Check {
        let found = (auth.is_enabled(), auth.revision());
        let expected = (self.enabled, self.revision());
        hold!(found == expected, "member {member:x} has auth state {found:?}, expected {expected:?}");
        let users: Vec<(&str, Vec<&str>)> = auth
            .users()
            .map(|user| (user.name.as_str(), user.roles.iter().map(String::as_str).collect()))
            .collect();
        let expected: Vec<(&str, Vec<&str>)> = self
            .users
            .iter()
            .map(|(name, roles)| (name.as_str(), roles.iter().map(String::as_str).collect()))
            .collect();
        hold!(users == expected, "member {member:x} has users {users:?}, expected {expected:?}");
        let counts: Vec<usize> = auth.roles().map(|role| role.permissions.len()).collect();
        let expected: Vec<usize> = self.roles.values().map(BTreeMap::len).collect();
        hold!(counts == expected, "member {member:x} has {counts:?} permissions, expected {expected:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::authpb;

    use super::*;

    #[test]
    fn permissions_of_several_roles_add_up() {
        let mut access = Access::default();
        let mut change = |kind, request: Vec<u8>| access.change((ROOT, 1), kind, request.into()).unwrap();
        for name in [ROOT, "ann"] {
            let user = pb::AuthUserAddRequest { name: name.into(), ..Default::default() };
            change(RequestKind::AuthUserAdd, user.encode_to_vec());
        }
        let grant = |user: &str, role: &str| {
            pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() }.encode_to_vec()
        };
        for (role, perm_type, key, range_end) in [("r", 0, "a", "c"), ("s", 2, "c", "e")] {
            change(RequestKind::AuthRoleAdd, pb::AuthRoleAddRequest { name: role.into() }.encode_to_vec());
            let perm = Some(authpb::Permission { perm_type, key: key.into(), range_end: range_end.into() });
            let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
            change(RequestKind::AuthRoleGrantPermission, request.encode_to_vec());
            change(RequestKind::AuthUserGrantRole, grant("ann", role));
        }
        change(RequestKind::AuthUserGrantRole, grant(ROOT, ROOT));
        change(RequestKind::AuthEnable, Vec::new());
        assert_eq!(access.revision(), 10);
        let ann = ("ann", 10);
        assert_eq!((access.read(ann, b"a", b"e"), access.read(ann, b"b", b"")), (Ok(()), Ok(())));
        assert_eq!(access.read(ann, b"a", b"f"), Err(Error::PermissionDenied));
        assert_eq!(access.read(("ann", 9), b"a", b""), Err(Error::AuthOldRevision));
        assert_eq!(access.read(("", 0), b"a", b""), Err(Error::UserEmpty));
        let put = |key: &'static str| pb::PutRequest { key: key.into(), ..Default::default() };
        assert_eq!(
            (access.put(ann, &put("a")), access.put(ann, &put("c"))),
            (Err(Error::PermissionDenied), Ok(()))
        );
    }
}
