//! Users, roles and permissions, as far as the API shows them to the caller.

use serde_json::{Value, json};
use stanchion_auth::{AuthStore, Permission, PermissionType, Role, User};
use stanchion_member::Identity;

use crate::keys::encode;

/// Returns all users and roles, or only the caller's own without the role `root`. `caller` is `None` while access
/// control is disabled. The API would need a log entry for each user and role.
pub(crate) fn list(auth: &AuthStore, caller: Option<&Identity>) -> Value {
    let limited = caller.filter(|identity| identity.check_root().is_err());
    let users = auth.users().filter(|user| limited.is_none_or(|identity| *identity.username == user.name));
    let users: Vec<&User> = users.map(AsRef::as_ref).collect();
    let is_shown = |role: &&Role| limited.is_none() || users.iter().any(|user| user.has_role(&role.name));
    let user = |user: &&User| {
        let has_password = user.no_password != Some(true);
        json!({"name": user.name, "roles": user.roles, "has_password": has_password})
    };
    let role = |role: &Role| {
        let permissions: Vec<Value> = role.permissions.iter().map(describe).collect();
        json!({"name": role.name, "permissions": permissions})
    };
    json!({
        "users": users.iter().map(user).collect::<Vec<_>>(),
        "roles": auth.roles().map(AsRef::as_ref).filter(is_shown).map(role).collect::<Vec<_>>(),
    })
}

/// Returns the permissions of all roles of a user.
pub(crate) fn permissions(identity: &Identity) -> Vec<Value> {
    let auth = &identity.auth;
    let roles = auth.user(&identity.username).into_iter().flat_map(|user| &user.roles);
    roles.filter_map(|role| auth.role(role)).flat_map(|role| &role.permissions).map(describe).collect()
}

fn describe(permission: &Permission) -> Value {
    json!({
        "key": encode(&permission.key),
        "range_end": encode(&permission.range_end),
        "read": matches!(permission.kind, PermissionType::Read | PermissionType::ReadWrite),
        "write": matches!(permission.kind, PermissionType::Write | PermissionType::ReadWrite),
    })
}
