//! `--root-password-file`: enables access control before a member serves its first client.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_auth::{AuthStore, ROOT_ROLE, ROOT_USER};
use stanchion_front::Passwords;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, MemberHandle};
use stanchion_observe::audit::Facts;

/// Length in bytes above which bcrypt ignores a password.
const PASSWORD_MAX: usize = 72;

/// The password that the user `root` gets.
pub struct RootPassword {
    password: String,
    passwords: Passwords,
}

impl RootPassword {
    /// Reads a file with one line.
    pub fn read(path: &Path, bcrypt_cost: u32) -> Result<RootPassword> {
        let place = format!("--root-password-file: {}", path.display());
        let text = stanchion_text::read(path, 4096)
            .with_context(|| format!("{place} must be a readable text file"))?;
        let password = text.trim_end_matches(['\r', '\n']);
        ensure!(
            (1..=PASSWORD_MAX).contains(&password.len()) && !password.contains(['\r', '\n']),
            "{place} must have one line with a password of 1 to {PASSWORD_MAX} bytes"
        );
        Ok(RootPassword { password: password.to_owned(), passwords: Passwords::new(bcrypt_cost) })
    }

    /// Returns when access control is enabled. Other members may take the same steps at the same time.
    pub async fn enable_access_control(&self, member: &MemberHandle) {
        // A refusal would stop a member of a cluster that already has this password.
        if self.password.trim() != self.password {
            tracing::warn!(
                "the line in --root-password-file begins or ends with a blank, which is part of the password; \
                 if that is a mistake, correct the file and run `stanchion ctl user passwd root`"
            );
        }
        loop {
            match self.step(member).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(refusal) => {
                    tracing::info!(error = %refusal, "a step of --root-password-file is repeated");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Proposes the next missing change. Returns whether none is missing.
    async fn step(&self, member: &MemberHandle) -> Result<bool, RpcError> {
        member.read_barrier().await?;
        let auth = member.auth();
        if auth.is_enabled() {
            if let Some(root) = auth.user(ROOT_USER)
                && !self.passwords.verify(self.password.clone(), root.password.clone()).await?
            {
                tracing::warn!(
                    "root keeps its password, which differs from --root-password-file; \
                     change the file, or run `stanchion ctl user passwd root`"
                );
            }
            return Ok(true);
        }
        let (call, kind, request) = self.next_change(&auth).await?;
        // An anonymous change fails once another member has enabled access control.
        member.propose(Caller::Anonymous, kind, request.into()).await?;
        tracing::info!(call, "changed access control for --root-password-file");
        if let Some(audit) = member.audit_log() {
            let mut facts = Facts::new(call);
            facts.add("target_user", ROOT_USER);
            audit.note(&facts, member.standing().revision);
        }
        Ok(false)
    }

    /// An existing root keeps its password, which may be newer than the file.
    async fn next_change(&self, auth: &AuthStore) -> Result<(&'static str, RequestKind, Vec<u8>), RpcError> {
        let name = ROOT_USER.to_owned();
        Ok(match auth.user(ROOT_USER) {
            None => {
                let hashed_password = STANDARD.encode(self.passwords.hash(self.password.clone()).await?);
                let add = pb::AuthUserAddRequest { name, hashed_password, ..Default::default() };
                ("/etcdserverpb.Auth/UserAdd", RequestKind::AuthUserAdd, add.encode_to_vec())
            }
            Some(root) if root.roles.iter().any(|role| role == ROOT_ROLE) => {
                ("/etcdserverpb.Auth/AuthEnable", RequestKind::AuthEnable, Vec::new())
            }
            Some(_) => {
                let grant = pb::AuthUserGrantRoleRequest { user: name, role: ROOT_ROLE.to_owned() };
                ("/etcdserverpb.Auth/UserGrantRole", RequestKind::AuthUserGrantRole, grant.encode_to_vec())
            }
        })
    }
}
