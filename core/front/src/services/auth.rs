//! The Auth service. It hashes and verifies passwords. All other decisions are made when the entry is
//! applied.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;

use crate::calls::admission::Call;
use crate::services::proposed;
use crate::{Front, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::{AUTH_FAILED, AUTH_NOT_ENABLED, NO_PASSWORD_USER, RpcError};

proposed! {
    enable: AuthEnableRequest => AuthEnableResponse, AuthEnable;
    disable: AuthDisableRequest => AuthDisableResponse, AuthDisable;
    status: AuthStatusRequest => AuthStatusResponse, AuthStatus;
    user_get: AuthUserGetRequest => AuthUserGetResponse, AuthUserGet;
    user_list: AuthUserListRequest => AuthUserListResponse, AuthUserList;
    user_delete: AuthUserDeleteRequest => AuthUserDeleteResponse, AuthUserDelete;
    user_grant_role: AuthUserGrantRoleRequest => AuthUserGrantRoleResponse, AuthUserGrantRole;
    user_revoke_role: AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse, AuthUserRevokeRole;
    role_add: AuthRoleAddRequest => AuthRoleAddResponse, AuthRoleAdd;
    role_get: AuthRoleGetRequest => AuthRoleGetResponse, AuthRoleGet;
    role_list: AuthRoleListRequest => AuthRoleListResponse, AuthRoleList;
    role_delete: AuthRoleDeleteRequest => AuthRoleDeleteResponse, AuthRoleDelete;
    role_grant: AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse, AuthRoleGrantPermission;
    role_revoke: AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse, AuthRoleRevokePermission;
}

/// Logs a user in with a password. The member issues the token.
pub(crate) async fn authenticate(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::AuthenticateRequest>,
) -> Result<Encoded<pb::AuthenticateResponse>, RpcError> {
    let pb::AuthenticateRequest { name, password } = request.message;
    front.backend.reader()?.read_barrier().await?;
    loop {
        let auth = front.backend.reader()?.auth();
        if !auth.is_enabled() {
            return Err(AUTH_NOT_ENABLED);
        }
        let verified = match auth.user(&name) {
            Some(user) if user.no_password == Some(true) => Err(NO_PASSWORD_USER),
            Some(user)
                if front.verify_in_turn(&call.requester, password.clone(), user.password.clone()).await? =>
            {
                Ok(())
            }
            _ => Err(AUTH_FAILED),
        };
        if let Err(refusal) = verified {
            tracing::warn!(user = name, error = %refusal, "invalid authentication was requested");
            return Err(refusal);
        }
        let response = front.backend.reader()?.log_in(name.clone()).await?;
        // The password may have changed during the verification.
        if front.backend.reader()?.auth().revision() == auth.revision() {
            return Ok(response.into());
        }
        tracing::info!("revision when password checked became stale; retrying");
    }
}

/// Adds a user. The log entry contains a hash instead of the password, or neither for a user without
/// password.
pub(crate) async fn user_add(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::AuthUserAddRequest>,
) -> Result<Encoded<pb::AuthUserAddResponse>, RpcError> {
    let mut message = request.message;
    let password = std::mem::take(&mut message.password);
    let no_password = message.options.is_some_and(|options| options.no_password);
    message.hashed_password = if no_password {
        String::new()
    } else {
        STANDARD.encode(front.hash_in_turn(&call.requester, password).await?)
    };
    front.propose(call, RequestKind::AuthUserAdd, message.encode_to_vec().into()).await
}

/// Changes a password. If it is empty, the hash in the request is used. If that is empty, too, no password is
/// valid.
pub(crate) async fn user_change_password(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::AuthUserChangePasswordRequest>,
) -> Result<Encoded<pb::AuthUserChangePasswordResponse>, RpcError> {
    let mut message = request.message;
    let password = std::mem::take(&mut message.password);
    if !password.is_empty() {
        message.hashed_password = STANDARD.encode(front.hash_in_turn(&call.requester, password).await?);
    }
    front.propose(call, RequestKind::AuthUserChangePassword, message.encode_to_vec().into()).await
}
