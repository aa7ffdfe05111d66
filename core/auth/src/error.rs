//! Refusals, with etcd's texts.

/// Why a change or a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Enabling needs the user `root`.
    #[error("auth: root user does not exist")]
    RootUserNotExist,
    /// Enabling needs the user `root` to hold the role `root`.
    #[error("auth: root user does not have root role")]
    RootRoleNotExist,
    /// The user exists already.
    #[error("auth: user already exists")]
    UserAlreadyExist,
    /// A user without a name, or a request without an identity.
    #[error("auth: user name is empty")]
    UserEmpty,
    /// No such user.
    #[error("auth: user not found")]
    UserNotFound,
    /// The role exists already.
    #[error("auth: role already exists")]
    RoleAlreadyExist,
    /// No such role.
    #[error("auth: role not found")]
    RoleNotFound,
    /// A role without a name.
    #[error("auth: role name is empty")]
    RoleEmpty,
    /// A grant without a permission.
    #[error("auth: permission not given")]
    PermissionNotGiven,
    /// Unknown user or wrong password.
    #[error("auth: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A user without password was given one.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// The user's roles do not allow the request.
    #[error("auth: permission denied")]
    PermissionDenied,
    /// The user does not hold the role.
    #[error("auth: role is not granted to the user")]
    RoleNotGranted,
    /// The role has no permission on exactly this range.
    #[error("auth: permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication is off.
    #[error("auth: authentication is not enabled")]
    AuthNotEnabled,
    /// Users or roles have changed since the request was authenticated.
    #[error("auth: revision in header is old")]
    AuthOldRevision,
    /// A token that is unknown, expired or malformed.
    #[error("auth: invalid auth token")]
    InvalidAuthToken,
    /// A change that would take the role `root` from its last user, or a permission on an invalid range.
    #[error("auth: invalid auth management")]
    InvalidAuthMgmt,
    /// The member has only the public key of a token's signature.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
}
