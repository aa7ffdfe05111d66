//! Users, roles and permissions: requests that change them, and the permission checks of all other requests.
//!
//! The rules are in `stanchion-auth`. This module maps requests to them, stores their changes in the same write
//! transaction as the applied index, and forms the responses.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use prost::Message;
use sha1::{Digest, Sha1};
use stanchion_api::raft_request::RequestKind;
use stanchion_api::txn::{Operation, Txn};
use stanchion_api::{authpb, etcdserverpb as pb};
use stanchion_auth::{AuthInfo, AuthStore, Change, Error, Permission, ROOT_ROLE, Role, User};
use stanchion_bolt::MAX_KEY_SIZE;
use stanchion_lease::Lessor;
use stanchion_mvcc::Applied;
use stanchion_mvcc::schema::{self, PermissionRecord, ReadRecords, RoleRecord, UserRecord, WriteRecords};

use super::error::Undecodable;
use super::state::{load, unreadable};
use super::{Applier, Fatal, Request, read};

/// A request about users and roles.
#[derive(Debug)]
pub(crate) enum AuthRequest {
    Enable,
    Disable,
    Status,
    Authenticate(pb::InternalAuthenticateRequest),
    UserAdd(pb::AuthUserAddRequest),
    UserDelete(pb::AuthUserDeleteRequest),
    UserGet(pb::AuthUserGetRequest),
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    UserList,
    RoleAdd(pb::AuthRoleAddRequest),
    RoleDelete(pb::AuthRoleDeleteRequest),
    RoleGet(pb::AuthRoleGetRequest),
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    RoleList,
}

/// Response to a request about users and roles.
#[derive(Clone, PartialEq)]
pub struct AuthReply {
    /// The store's revision, for the header.
    pub revision: i64,
    /// Encoded response without its header.
    pub response: Bytes,
    /// Change of the simple tokens.
    pub tokens: Option<TokenChange>,
}

impl fmt::Debug for AuthReply {
    /// Leaves the response out, as it may hold a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthReply").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// A change of the simple tokens that a member accepts.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenChange {
    /// The user can log in with this token.
    Assign {
        /// Name of the user.
        user: String,
        /// The token.
        token: String,
    },
    /// All tokens of this user become invalid.
    RemoveUser(String),
    /// All tokens become invalid.
    Clear,
}

/// The response to an authentication. As in etcd, the token is the proposer's random prefix and the index before the entry.
fn authenticate(
    auth: &AuthStore,
    request: &pb::InternalAuthenticateRequest,
    index: u64,
) -> Result<(pb::AuthenticateResponse, Option<TokenChange>), Error> {
    auth.authenticate(&request.name)?;
    let token = format!("{}.{}", request.simple_token, index.saturating_sub(1));
    // Members that issue signed tokens leave the prefix empty.
    let assign = (!request.simple_token.is_empty())
        .then(|| TokenChange::Assign { user: request.name.clone(), token: token.clone() });
    Ok((pb::AuthenticateResponse { header: None, token }, assign))
}

impl AuthRequest {
    /// Decodes a request about users and roles.
    pub(super) fn decode(kind: RequestKind, bytes: Bytes) -> Result<AuthRequest, Undecodable> {
        Ok(match kind {
            RequestKind::AuthEnable => AuthRequest::Enable,
            RequestKind::AuthDisable => AuthRequest::Disable,
            RequestKind::AuthStatus => AuthRequest::Status,
            RequestKind::AuthUserList => AuthRequest::UserList,
            RequestKind::AuthRoleList => AuthRequest::RoleList,
            RequestKind::Authenticate => AuthRequest::Authenticate(read(kind, bytes)?),
            RequestKind::AuthUserAdd => AuthRequest::UserAdd(read(kind, bytes)?),
            RequestKind::AuthUserDelete => AuthRequest::UserDelete(read(kind, bytes)?),
            RequestKind::AuthUserGet => AuthRequest::UserGet(read(kind, bytes)?),
            RequestKind::AuthUserChangePassword => AuthRequest::UserChangePassword(read(kind, bytes)?),
            RequestKind::AuthUserGrantRole => AuthRequest::UserGrantRole(read(kind, bytes)?),
            RequestKind::AuthUserRevokeRole => AuthRequest::UserRevokeRole(read(kind, bytes)?),
            RequestKind::AuthRoleAdd => AuthRequest::RoleAdd(read(kind, bytes)?),
            RequestKind::AuthRoleDelete => AuthRequest::RoleDelete(read(kind, bytes)?),
            RequestKind::AuthRoleGet => AuthRequest::RoleGet(read(kind, bytes)?),
            RequestKind::AuthRoleGrantPermission => AuthRequest::RoleGrantPermission(read(kind, bytes)?),
            RequestKind::AuthRoleRevokePermission => AuthRequest::RoleRevokePermission(read(kind, bytes)?),
            other => return Err(Undecodable(format!("this version does not know {other:?} requests"))),
        })
    }

    /// Whether only users with the role `root` may send it.
    fn needs_root(&self) -> bool {
        !matches!(
            self,
            AuthRequest::Status
                | AuthRequest::Authenticate(_)
                | AuthRequest::UserGet(_)
                | AuthRequest::RoleGet(_)
        )
    }

    /// Applies the request: changes `auth`, stores the changes and gives the response.
    pub(super) fn execute(
        &self,
        auth: &mut Arc<AuthStore>,
        to: &mut impl WriteRecords,
        applied: Applied,
    ) -> Result<(Bytes, Option<TokenChange>), Error> {
        let mut tokens = None;
        let changes = match self {
            AuthRequest::Enable => Arc::make_mut(auth).enable()?,
            AuthRequest::Disable => {
                let changes = Arc::make_mut(auth).disable();
                tokens = (!changes.is_empty()).then_some(TokenChange::Clear);
                changes
            }
            AuthRequest::Status => {
                let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
                let response = pb::AuthStatusResponse { header: None, enabled, auth_revision };
                return Ok((response.encode_to_vec().into(), None));
            }
            AuthRequest::Authenticate(request) => {
                let (response, assign) = authenticate(auth, request, applied.index)?;
                return Ok((response.encode_to_vec().into(), assign));
            }
            AuthRequest::UserAdd(request) => {
                storable(&request.name)?;
                let no_password = request.options.is_some_and(|options| options.no_password);
                let password = if no_password {
                    Bytes::new()
                } else {
                    password_hash(&request.password, &request.hashed_password, &request.name, applied)?
                };
                Arc::make_mut(auth).add_user(&request.name, password, no_password)?
            }
            AuthRequest::UserDelete(request) => {
                let changes = Arc::make_mut(auth).delete_user(&request.name)?;
                tokens = Some(TokenChange::RemoveUser(request.name.clone()));
                changes
            }
            AuthRequest::UserChangePassword(request) => {
                let user = auth.user(&request.name).ok_or(Error::UserNotFound)?;
                let password = if user.no_password == Some(true) {
                    Bytes::new()
                } else {
                    password_hash(&request.password, &request.hashed_password, &request.name, applied)?
                };
                tokens = Some(TokenChange::RemoveUser(request.name.clone()));
                Arc::make_mut(auth).change_password(&request.name, password)?
            }
            AuthRequest::UserGrantRole(request) => {
                Arc::make_mut(auth).grant_role(&request.user, &request.role)?
            }
            AuthRequest::UserRevokeRole(request) => {
                Arc::make_mut(auth).revoke_role(&request.name, &request.role)?
            }
            AuthRequest::UserGet(request) => {
                let user = auth.user(&request.name).ok_or(Error::UserNotFound)?;
                let response = pb::AuthUserGetResponse { header: None, roles: user.roles.clone() };
                return Ok((response.encode_to_vec().into(), None));
            }
            AuthRequest::UserList => {
                let users = auth.users().map(|user| user.name.clone()).collect();
                let response = pb::AuthUserListResponse { header: None, users };
                return Ok((response.encode_to_vec().into(), None));
            }
            AuthRequest::RoleAdd(request) => {
                storable(&request.name)?;
                Arc::make_mut(auth).add_role(&request.name)?
            }
            AuthRequest::RoleDelete(request) => Arc::make_mut(auth).delete_role(&request.role)?,
            AuthRequest::RoleGet(request) => {
                let role = auth.role(&request.role).ok_or(Error::RoleNotFound)?;
                let response = pb::AuthRoleGetResponse { header: None, perm: permissions_of(role) };
                return Ok((response.encode_to_vec().into(), None));
            }
            AuthRequest::RoleList => {
                let roles = auth.roles().map(|role| role.name.clone()).collect();
                let response = pb::AuthRoleListResponse { header: None, roles };
                return Ok((response.encode_to_vec().into(), None));
            }
            AuthRequest::RoleGrantPermission(request) => {
                let asked = request.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
                let permission = Permission {
                    kind: asked.perm_type.into(),
                    key: asked.key.clone(),
                    range_end: asked.range_end.clone(),
                };
                Arc::make_mut(auth).grant_permission(&request.name, permission)?
            }
            AuthRequest::RoleRevokePermission(request) => {
                Arc::make_mut(auth).revoke_permission(&request.role, &request.key, &request.range_end)?
            }
        };
        changes.iter().for_each(|change| store(to, change));
        // All other responses have a header alone.
        Ok((Bytes::new(), tokens))
    }
}

/// The permissions that a role is shown with. The role `root` has none of its own and allows everything.
fn permissions_of(role: &Role) -> Vec<authpb::Permission> {
    if role.name == ROOT_ROLE {
        let perm_type = authpb::permission::Type::Readwrite as i32;
        return vec![authpb::Permission {
            perm_type,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }];
    }
    let permissions = role.permissions.iter().map(|permission| authpb::Permission {
        perm_type: permission.kind.into(),
        key: permission.key.clone(),
        range_end: permission.range_end.clone(),
    });
    permissions.collect()
}

/// Refuses a name that no bucket can hold. etcd stops all members on it.
fn storable(name: &str) -> Result<(), Error> {
    if name.len() > MAX_KEY_SIZE { Err(Error::InvalidAuthMgmt) } else { Ok(()) }
}

/// The stored form of a new password: bcrypt's text.
///
/// Since 3.5 requests bring it along, encoded in base64. Members of 3.4 leave the password itself in the log and every
/// member hashes it. Here the salt depends on the entry, so that replaying the log gives the same records.
fn password_hash(password: &str, hashed: &str, name: &str, applied: Applied) -> Result<Bytes, Error> {
    /// Go's decoder skips line breaks and does not look at unused bits.
    const BASE64: GeneralPurpose =
        GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
    const COST: u32 = 10;
    /// bcrypt looks at no more bytes. Go refuses longer passwords.
    const PASSWORD_MAX: usize = 72;
    if password.is_empty() || !hashed.is_empty() {
        let text: String = hashed.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        return BASE64.decode(text).map(Bytes::from).map_err(|_| Error::NoPasswordUser);
    }
    let mut digest = Sha1::new();
    digest.update(applied.index.to_be_bytes());
    digest.update(applied.term.to_be_bytes());
    digest.update(name);
    let mut salt = [0; 16];
    salt.copy_from_slice(&digest.finalize()[..16]);
    if password.len() > PASSWORD_MAX {
        return Err(Error::NoPasswordUser);
    }
    let hash = bcrypt::hash_with_salt(password, COST, salt).map_err(|_| Error::NoPasswordUser)?;
    Ok(hash.format_for_version(bcrypt::Version::TwoA).into())
}

/// Checks the role that a request needs, independent of its keys.
pub(super) fn check_role(auth: &AuthStore, info: AuthInfo<'_>, request: &Request) -> Result<(), Error> {
    match request {
        Request::Auth(request) if request.needs_root() => auth.check_admin(info),
        _ => Ok(()),
    }
}

/// Checks that a user may access the keys of a request, or the user or role that it asks about.
pub(super) fn check_access(
    auth: &AuthStore,
    lessor: &Lessor,
    info: AuthInfo<'_>,
    request: &Request,
) -> Result<(), Error> {
    if !auth.is_enabled() {
        return Ok(());
    }
    match request {
        Request::Put(request) => check_put(auth, lessor, info, request),
        Request::DeleteRange(request) => check_delete(auth, info, request),
        Request::Range(request) => auth.check_read(info, &request.key, &request.range_end),
        Request::Txn(row) => row.iter().try_for_each(|txn| check_txn(auth, lessor, info, txn)),
        Request::LeaseRevoke(request) => check_lease(auth, lessor, info, request.id),
        Request::Auth(AuthRequest::UserGet(request)) if request.name != info.username => {
            auth.check_admin(info)
        }
        Request::Auth(AuthRequest::RoleGet(request))
            if !auth.user(info.username).is_some_and(|user| user.has_role(&request.role)) =>
        {
            auth.check_admin(info)
        }
        _ => Ok(()),
    }
}

fn check_put(
    auth: &AuthStore,
    lessor: &Lessor,
    info: AuthInfo<'_>,
    request: &pb::PutRequest,
) -> Result<(), Error> {
    auth.check_write(info, &request.key, &[])?;
    // A user that may not revoke a lease may not attach keys to it either.
    check_lease(auth, lessor, info, request.lease)?;
    if request.prev_kv { auth.check_read(info, &request.key, &[]) } else { Ok(()) }
}

fn check_delete(auth: &AuthStore, info: AuthInfo<'_>, request: &pb::DeleteRangeRequest) -> Result<(), Error> {
    auth.check_write(info, &request.key, &request.range_end)?;
    if request.prev_kv { auth.check_read(info, &request.key, &request.range_end) } else { Ok(()) }
}

/// Both branches are checked, whichever is taken. Nested transactions have places of their own in the row.
fn check_txn(auth: &AuthStore, lessor: &Lessor, info: AuthInfo<'_>, txn: &Txn) -> Result<(), Error> {
    use pb::request_op::Request;
    for compare in &txn.compare {
        auth.check_read(info, &compare.key, &compare.range_end)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Single(Some(Request::RequestRange(request))) => {
                auth.check_read(info, &request.key, &request.range_end)?;
            }
            Operation::Single(Some(Request::RequestPut(request))) => check_put(auth, lessor, info, request)?,
            Operation::Single(Some(Request::RequestDeleteRange(request))) => {
                check_delete(auth, info, request)?
            }
            Operation::Single(Some(Request::RequestTxn(_)) | None) | Operation::Nested(_) => {}
        }
    }
    Ok(())
}

/// A lease belongs to the users that may write all its keys.
fn check_lease(auth: &AuthStore, lessor: &Lessor, info: AuthInfo<'_>, id: i64) -> Result<(), Error> {
    if auth.check_admin(info).is_ok() {
        return Ok(());
    }
    lessor.keys(id).try_for_each(|key| auth.check_write(info, key, &[]))
}

impl Applier {
    /// Checks that a user may renew a lease, which needs write access to all its keys.
    ///
    /// # Errors
    /// As [`AuthStore::check_write`].
    pub fn check_renewal(&self, info: AuthInfo<'_>, id: i64) -> Result<(), Error> {
        check_lease(&self.auth, &self.lessor, info, id)
    }

    /// Checks that a user may list the leases, which needs read access to the keys of all.
    ///
    /// # Errors
    /// As [`AuthStore::check_read`].
    pub fn check_lease_list(&self, info: AuthInfo<'_>) -> Result<(), Error> {
        if self.auth.check_admin(info).is_ok() {
            return Ok(());
        }
        let mut leases = self.lessor.list().into_iter();
        leases
            .try_for_each(|id| self.lessor.keys(id).try_for_each(|key| self.auth.check_read(info, key, &[])))
    }
}

fn store(to: &mut impl WriteRecords, change: &Change) {
    match change {
        Change::Enabled(enabled) => schema::put_auth_enabled(to, *enabled),
        Change::Revision(revision) => schema::put_auth_revision(to, *revision),
        Change::PutUser(user) => schema::put_user(to, &user_record(user)),
        Change::DeleteUser(name) => schema::delete_user(to, name.as_bytes()),
        Change::PutRole(role) => schema::put_role(to, &role_record(role)),
        Change::DeleteRole(name) => schema::delete_role(to, name.as_bytes()),
    }
}

fn user_record(user: &User) -> UserRecord {
    UserRecord {
        name: user.name.clone().into(),
        password: user.password.clone(),
        roles: user.roles.iter().map(|role| role.clone().into()).collect(),
        no_password: user.no_password,
    }
}

fn role_record(role: &Role) -> RoleRecord {
    let permissions = role.permissions.iter().map(|permission| PermissionRecord {
        kind: permission.kind.into(),
        key: permission.key.clone(),
        range_end: permission.range_end.clone(),
    });
    RoleRecord { name: role.name.clone().into(), permissions: permissions.collect() }
}

/// The users and roles that are stored.
///
/// # Errors
/// A record that cannot be read, in words.
pub(super) fn stored_auth(from: &impl ReadRecords) -> Result<AuthStore, Fatal> {
    let text = |name: Bytes| {
        String::from_utf8(name.into())
            .map_err(|e| load(format!("the name of a user or role is not UTF-8: {e}")))
    };
    let user = |record: UserRecord| {
        let roles = record.roles.into_iter().map(text).collect::<Result<_, _>>()?;
        let (name, password, no_password) = (text(record.name)?, record.password, record.no_password);
        Ok::<_, Fatal>(User { name, password, roles, no_password })
    };
    let role = |record: RoleRecord| {
        let permissions = record.permissions.into_iter().map(|permission| Permission {
            kind: permission.kind.into(),
            key: permission.key,
            range_end: permission.range_end,
        });
        Ok::<_, Fatal>(Role { name: text(record.name)?, permissions: permissions.collect() })
    };
    let users = schema::users(from).map_err(unreadable)?;
    let roles = schema::roles(from).map_err(unreadable)?;
    Ok(AuthStore::recover(
        schema::auth_enabled(from).map_err(unreadable)?,
        schema::auth_revision(from).map_err(unreadable)?,
        users.into_iter().map(user).collect::<Result<Vec<_>, _>>()?,
        roles.into_iter().map(role).collect::<Result<Vec<_>, _>>()?,
    ))
}
