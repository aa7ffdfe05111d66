//! Requests to `/v2/auth`. They manage the users and roles of the v3 API, which apply to all requests.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use serde::Deserialize;
use stanchion_api::{authpb, etcdserverpb as pb};
use stanchion_auth::{AuthStore, ROOT_ROLE, ROOT_USER, User};
use stanchion_front::{Entrance, HttpRequest, HttpResponse, Need, Pass};
use stanchion_member::refusal::{ROOT_USER_MISSING, RpcError};
use tonic::body::Body;

use crate::access::is_read;
use crate::answers::{json, json_of, message, method_not_allowed, not_found};
use crate::cluster::{failed, read_json};
use crate::patterns::{Patterns, Permissions, RoleAnswer, nullable, range};
use crate::service::Service;

/// Body of a request that changes a user or a role.
#[derive(Deserialize)]
#[serde(bound = "Grant: Default + Deserialize<'de>")]
struct Change<Grant> {
    /// Name of the user or the role.
    #[serde(default, alias = "user", alias = "role")]
    name: String,
    #[serde(default)]
    password: String,
    #[serde(default, deserialize_with = "nullable")]
    roles: Vec<String>,
    #[serde(default, deserialize_with = "nullable")]
    permissions: Permissions,
    #[serde(default, deserialize_with = "nullable")]
    grant: Grant,
    #[serde(default, deserialize_with = "nullable")]
    revoke: Grant,
}

/// A refusal with its own status, or an error of the member.
enum Refused {
    Answer(StatusCode, String),
    Failed(RpcError),
}

impl From<RpcError> for Refused {
    fn from(error: RpcError) -> Refused {
        Refused::Failed(error)
    }
}

fn conflict(text: impl Into<String>) -> Refused {
    Refused::Answer(StatusCode::CONFLICT, text.into())
}

fn missing(text: impl Into<String>) -> Refused {
    Refused::Answer(StatusCode::NOT_FOUND, text.into())
}

fn invalid(text: impl Into<String>) -> Refused {
    Refused::Answer(StatusCode::BAD_REQUEST, text.into())
}

/// Answer to a successful request without a result.
fn done() -> HttpResponse {
    json(StatusCode::OK, "")
}

impl Service {
    /// Answers a request to a path below `/v2/auth/`.
    pub(crate) async fn auth(&self, path: &str, request: HttpRequest, entrance: &Entrance) -> HttpResponse {
        let (kind, name) = path.split_once('/').unwrap_or((path, ""));
        let allowed = match (kind, name) {
            ("users" | "roles", "") => "GET",
            ("enable", "") | ("users" | "roles", _) => "GET,PUT,DELETE",
            _ => return not_found(),
        };
        if !allowed.split(',').any(|method| method == request.method().as_str()) {
            return method_not_allowed(allowed);
        }
        let (head, body) = request.into_parts();
        let need = if kind == "enable" && is_read(&head) { Need::Nothing } else { Need::Root };
        let mut pass = match self.access.admit(entrance, &head, "/v2/auth", need).await {
            Ok(pass) => pass,
            Err(error) => return failed(error),
        };
        let answered = async {
            // A change depends on users and roles that another member may just have changed.
            if !is_read(&head) {
                self.store.member.read_barrier().await?;
            }
            match (kind, &head.method) {
                ("enable", method) => self.enable(&mut pass, method).await,
                ("users", &Method::PUT) => self.put_user(&mut pass, name, body).await,
                ("users", method) => self.users(&mut pass, name, method).await,
                (_, method) => self.roles(&mut pass, name, method, body).await,
            }
        };
        let answered = answered.await;
        let mut response = answered.unwrap_or_else(|refused| match refused {
            Refused::Answer(status, text) => message(status, &text),
            Refused::Failed(error) => failed(error),
        });
        pass.end_with_status(response.status());
        if response.status() != StatusCode::UNAUTHORIZED {
            self.identify_cluster(response.headers_mut());
        }
        response
    }

    async fn enable(&self, pass: &mut Pass, method: &Method) -> Result<HttpResponse, Refused> {
        let enabled = self.store.member.auth_is_enabled();
        if *method == Method::GET {
            return Ok(json_of(StatusCode::OK, &serde_json::json!({ "enabled": enabled })));
        }
        match (*method == Method::PUT, enabled) {
            (true, true) => return Err(conflict("auth: already enabled")),
            (false, false) => return Err(conflict("auth: already disabled")),
            (true, false) => {
                let changed = pass.call("/etcdserverpb.Auth/AuthEnable", &pb::AuthEnableRequest {}).await;
                if changed == Err(ROOT_USER_MISSING) {
                    return Err(conflict("auth: No root user available, please create one"));
                }
                changed?;
            }
            (false, true) => {
                pass.call("/etcdserverpb.Auth/AuthDisable", &pb::AuthDisableRequest {}).await?;
            }
        }
        Ok(done())
    }

    async fn users(&self, pass: &mut Pass, name: &str, method: &Method) -> Result<HttpResponse, Refused> {
        let auth = self.store.member.auth();
        if name.is_empty() {
            let users: Vec<_> = auth.users().map(|user| with_roles(&auth, user)).collect();
            let users = if users.is_empty() { None } else { Some(users) };
            return Ok(json_of(StatusCode::OK, &serde_json::json!({ "users": users })));
        }
        let user = auth.user(name);
        if *method == Method::GET {
            let user = user.ok_or_else(|| missing(format!("auth: User {name} does not exist.")))?;
            return Ok(json_of(StatusCode::OK, &with_roles(&auth, user)));
        }
        if user.is_none() {
            return Err(missing(format!("auth: User {name} does not exist")));
        }
        if name == ROOT_USER && auth.is_enabled() {
            let text = "auth: Cannot delete root user while auth is enabled.";
            return Err(Refused::Answer(StatusCode::FORBIDDEN, text.to_owned()));
        }
        let request = pb::AuthUserDeleteRequest { name: name.to_owned() };
        pass.call("/etcdserverpb.Auth/UserDelete", &request).await?;
        Ok(done())
    }

    async fn put_user(&self, pass: &mut Pass, name: &str, body: Body) -> Result<HttpResponse, Refused> {
        let change: Change<Vec<String>> = read_change("User", name, body).await?;
        let auth = self.store.member.auth();
        let old = auth.user(name);
        let (grant, revoke) = (change.grant, change.revoke);
        let changes_roles = !grant.is_empty() || !revoke.is_empty();
        let is_new = old.is_none() && !changes_roles;
        let has_password = !change.password.is_empty();
        if changes_roles && !change.roles.is_empty() {
            return Err(invalid("User JSON contains both roles and grant/revoke"));
        }
        if (is_new || !change.roles.is_empty()) && !has_password {
            return Err(invalid(format!("auth: Cannot create user {name} with an empty password")));
        }
        if old.is_some() && !change.roles.is_empty() {
            return Err(conflict(format!("auth: User {name} already exists.")));
        }
        if old.is_none() && !is_new {
            return Err(missing(format!("auth: User {name} does not exist.")));
        }
        let mut roles: BTreeSet<String> =
            old.map(|user| user.roles.iter().cloned().collect()).unwrap_or_default();
        let before = roles.clone();
        roles.extend(change.roles.iter().cloned());
        if let Some(role) = grant.iter().find(|role| !roles.insert((*role).clone())) {
            return Err(conflict(format!("auth: Granting duplicate role {role} for user {name}")));
        }
        if let Some(role) = revoke.iter().find(|role| !roles.remove(*role)) {
            return Err(conflict(format!("auth: Revoking ungranted role {role} for user {name}")));
        }
        if !is_new && !has_password && roles == before {
            return Err(invalid("auth: User not updated. Use grant/revoke/password to update the user."));
        }
        // The user root always has the role root.
        if name == ROOT_USER {
            if revoke.iter().any(|role| role == ROOT_ROLE) {
                let text = "auth: Cannot revoke role root from user root.";
                return Err(Refused::Answer(StatusCode::FORBIDDEN, text.to_owned()));
            }
            roles.insert(ROOT_ROLE.to_owned());
        }
        if let Some(role) =
            roles.difference(&before).find(|role| *role != ROOT_ROLE && auth.role(role).is_none())
        {
            return Err(missing(format!("auth: Role {role} does not exist.")));
        }
        let name = name.to_owned();
        if has_password {
            let (name, password) = (name.clone(), change.password);
            if is_new {
                let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
                pass.call("/etcdserverpb.Auth/UserAdd", &request).await?;
            } else {
                let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
                pass.call("/etcdserverpb.Auth/UserChangePassword", &request).await?;
            }
        }
        for role in roles.difference(&before).cloned() {
            let request = pb::AuthUserGrantRoleRequest { user: name.clone(), role };
            pass.call("/etcdserverpb.Auth/UserGrantRole", &request).await?;
        }
        for role in before.difference(&roles).cloned() {
            let request = pb::AuthUserRevokeRoleRequest { name: name.clone(), role };
            pass.call("/etcdserverpb.Auth/UserRevokeRole", &request).await?;
        }
        let auth = self.store.member.auth();
        // As in etcd, the list of a new user is `null`.
        let roles = auth.user(&name).map(|user| &user.roles).filter(|roles| !is_new || !roles.is_empty());
        let status = if is_new && change.roles.is_empty() { StatusCode::CREATED } else { StatusCode::OK };
        Ok(json_of(status, &serde_json::json!({ "user": name, "roles": roles })))
    }

    async fn roles(
        &self,
        pass: &mut Pass,
        name: &str,
        method: &Method,
        body: Body,
    ) -> Result<HttpResponse, Refused> {
        let auth = self.store.member.auth();
        if name.is_empty() {
            let mut roles: Vec<_> = auth.roles().map(|role| RoleAnswer::new(role)).collect();
            roles.retain(|role| role.role != ROOT_ROLE);
            roles.push(RoleAnswer::root());
            roles.sort_by(|one, other| one.role.cmp(&other.role));
            return Ok(json_of(StatusCode::OK, &serde_json::json!({ "roles": roles })));
        }
        if name == ROOT_ROLE {
            return match *method {
                Method::GET => Ok(json_of(StatusCode::OK, &RoleAnswer::root())),
                _ => Err(Refused::Answer(
                    StatusCode::FORBIDDEN,
                    "auth: Cannot modify role root: is root role.".into(),
                )),
            };
        }
        if *method == Method::PUT {
            return self.put_role(pass, name, body).await;
        }
        let role = auth.role(name);
        if *method == Method::GET {
            let role = role.ok_or_else(|| missing(format!("auth: Role {name} does not exist.")))?;
            return Ok(json_of(StatusCode::OK, &RoleAnswer::new(role)));
        }
        if role.is_none() {
            return Err(missing(format!("auth: Role {name} doesn't exist.")));
        }
        let request = pb::AuthRoleDeleteRequest { role: name.to_owned() };
        pass.call("/etcdserverpb.Auth/RoleDelete", &request).await?;
        Ok(done())
    }

    async fn put_role(&self, pass: &mut Pass, name: &str, body: Body) -> Result<HttpResponse, Refused> {
        let change: Change<Permissions> = read_change("Role", name, body).await?;
        let auth = self.store.member.auth();
        let old = auth.role(name);
        let (mut grant, revoke) = (change.grant.kv, change.revoke.kv);
        let is_new = grant.is_empty() && revoke.is_empty();
        if is_new {
            grant = change.permissions.kv;
            grant.sort();
        } else if !change.permissions.kv.is_empty() {
            return Err(invalid("Role JSON contains both permissions and grant/revoke"));
        }
        match old {
            Some(_) if is_new => return Err(conflict(format!("auth: Role {name} already exists."))),
            None if !is_new => return Err(missing(format!("auth: Role {name} does not exist."))),
            _ => {}
        }
        if grant.read.iter().chain(&grant.write).any(String::is_empty) {
            return Err(invalid(
                "auth: A pattern cannot be empty. Use a path, or the beginning of paths and *.",
            ));
        }
        let mut kv = old.map(|role| RoleAnswer::new(role).permissions.kv).unwrap_or_default();
        let before = kv.clone();
        grant_all(&mut kv.read, grant.read, "read")?;
        grant_all(&mut kv.write, grant.write, "write")?;
        kv.read.retain(|pattern| !revoke.read.contains(pattern));
        kv.write.retain(|pattern| !revoke.write.contains(pattern));
        if !is_new && kv == before {
            return Err(invalid("auth: Role not updated. Use grant/revoke to update the role."));
        }
        if is_new {
            pass.call("/etcdserverpb.Auth/RoleAdd", &pb::AuthRoleAddRequest { name: name.to_owned() })
                .await?;
        }
        let patterns: BTreeSet<&String> =
            [&before.read, &before.write, &kv.read, &kv.write].into_iter().flatten().collect();
        for pattern in patterns {
            let access = |kv: &Patterns| (kv.read.contains(pattern), kv.write.contains(pattern));
            if access(&before) != access(&kv) {
                self.permit(pass, name, pattern, access(&kv)).await?;
            }
        }
        let auth = self.store.member.auth();
        let role = auth.role(name).map(|role| RoleAnswer::new(role));
        let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
        Ok(json_of(status, &role))
    }

    /// Replaces a role's permission for a pattern. `access` tells whether it may read, and whether it may write.
    async fn permit(
        &self,
        pass: &mut Pass,
        role: &str,
        pattern: &str,
        access: (bool, bool),
    ) -> Result<(), RpcError> {
        let (key, range_end) = range(pattern);
        // A grant replaces only the first permission that begins with its key, and `/a` and `/a*` have the same one.
        let held =
            self.store.member.auth().role(role).map(|role| role.permissions.clone()).unwrap_or_default();
        let mut others = held.iter().filter(|held| held.key == key).skip(1);
        let role = role.to_owned();
        if access == (false, false) || others.any(|held| held.range_end == range_end) {
            let request = pb::AuthRoleRevokePermissionRequest {
                role: role.clone(),
                key: key.clone(),
                range_end: range_end.clone(),
            };
            pass.call("/etcdserverpb.Auth/RoleRevokePermission", &request).await?;
        }
        let kind = match access {
            (false, false) => return Ok(()),
            (true, false) => authpb::permission::Type::Read,
            (false, true) => authpb::permission::Type::Write,
            (true, true) => authpb::permission::Type::Readwrite,
        };
        let permission = authpb::Permission { perm_type: kind.into(), key, range_end };
        let request = pb::AuthRoleGrantPermissionRequest { name: role, perm: Some(permission) };
        pass.call("/etcdserverpb.Auth/RoleGrantPermission", &request).await.map(drop)
    }
}

fn grant_all(patterns: &mut Vec<String>, granted: Vec<String>, access: &str) -> Result<(), Refused> {
    for pattern in granted {
        if patterns.contains(&pattern) {
            return Err(conflict(format!("auth: Granting duplicate {access} permission {pattern}")));
        }
        patterns.push(pattern);
    }
    Ok(())
}

/// Reads a change of a user or a role. `kind` is its name in errors.
async fn read_change<Grant: Default + for<'a> Deserialize<'a>>(
    kind: &str,
    name: &str,
    body: Body,
) -> Result<Change<Grant>, Refused> {
    let change: Option<Change<Grant>> = read_json(body).await;
    let change = change.ok_or_else(|| invalid("Invalid JSON in request body."))?;
    if change.name != name {
        return Err(invalid(format!("{kind} JSON name does not match the name in the URL")));
    }
    Ok(change)
}

/// A user with the permissions of its roles.
fn with_roles(auth: &AuthStore, user: &User) -> serde_json::Value {
    let role = |name: &String| match name.as_str() {
        ROOT_ROLE => Some(RoleAnswer::root()),
        name => auth.role(name).map(|role| RoleAnswer::new(role)),
    };
    let roles: Vec<_> = user.roles.iter().filter_map(role).collect();
    if roles.is_empty() {
        return serde_json::json!({ "user": user.name });
    }
    serde_json::json!({ "user": user.name, "roles": roles })
}
