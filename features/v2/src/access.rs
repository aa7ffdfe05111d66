//! Credentials and permissions. A request needs the same permissions as a v3 request for the same keys.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{HeaderMap, Method};
use sha2::{Digest as _, Sha256};
use stanchion_front::{Entrance, Need, Pass};
use stanchion_member::refusal::{AUTH_FAILED, INVALID_TOKEN, RpcError};
use stanchion_member::{Caller, Identity, MemberHandle};
use stanchion_observe::audit::{Effect, Facts};
use stanchion_sync::Mutex;

use crate::node::Node;
use crate::path::Path;
use crate::record::Action;
use crate::request::Parameters;
use crate::write::{Operation, Write};

/// Maximum number of remembered passwords.
const VERIFIED_MAX: usize = 10_000;

/// Access control of the member for requests of v2.
pub(crate) struct Access {
    member: MemberHandle,
    /// Digests of users with their passwords and the stored hashes that matched. A new password has a new hash.
    verified: Mutex<HashSet<[u8; 32]>>,
}

impl Access {
    pub(crate) fn new(member: MemberHandle) -> Access {
        Access { member, verified: Mutex::default() }
    }

    /// Admits a request about users, members or statistics. `call` is its name in the audit log.
    pub(crate) async fn admit(
        &self,
        entrance: &Entrance,
        head: &Parts,
        call: &'static str,
        need: Need,
    ) -> Result<Pass, RpcError> {
        let caller = match need {
            Need::Nothing => Ok(entrance.certified().clone()),
            _ => self.identify(&head.headers, entrance).await,
        };
        let effect = if is_read(head) { Effect::Nothing } else { Effect::Administration };
        let is_refused = caller.is_err();
        let facts = || {
            let mut facts = facts(call, head, is_refused);
            facts.add("path", head.uri.path());
            facts
        };
        entrance.admit(caller, need, effect, facts).await
    }

    /// Admits a request for the node `path`. Its permission depends on the kind of the node, and is checked later.
    pub(crate) async fn admit_keys(
        &self,
        entrance: &Entrance,
        head: &Parts,
        path: &Path,
        parameters: &Parameters,
    ) -> Result<Pass, RpcError> {
        let caller = self.identify(&head.headers, entrance).await;
        let effect = if is_read(head) { Effect::Nothing } else { Effect::Data };
        let is_refused = caller.is_err();
        let facts = || {
            let mut facts = facts("/v2/keys", head, is_refused);
            facts.add_range(path.as_bytes(), b"");
            if parameters.recursive || parameters.dir || head.method == Method::POST {
                let (start, end) = path.inside(b"");
                facts.add_range(&start, &end);
            }
            facts
        };
        entrance.admit(caller, Need::Content, effect, facts).await
    }

    /// Returns the user of a request: from its `Authorization` header, or else from its certificate.
    pub(crate) async fn identify(
        &self,
        headers: &HeaderMap,
        entrance: &Entrance,
    ) -> Result<Caller, RpcError> {
        let Some(header) = headers.get(AUTHORIZATION).filter(|_| self.member.auth_is_enabled()) else {
            return Ok(entrance.certified().clone());
        };
        let (name, password) = header.to_str().ok().and_then(credentials).ok_or(INVALID_TOKEN)?;
        let known = self.member.auth().revision();
        if self.verify(entrance, &name, &password).await? {
            return Ok(Caller::CommonName(name.into()));
        }
        // The password may be newer than this member's state.
        self.member.read_barrier().await?;
        if self.member.auth().revision() != known && self.verify(entrance, &name, &password).await? {
            return Ok(Caller::CommonName(name.into()));
        }
        tracing::warn!(user = name, "invalid authentication was requested");
        Err(AUTH_FAILED)
    }

    async fn verify(&self, entrance: &Entrance, name: &str, password: &str) -> Result<bool, RpcError> {
        let auth = self.member.auth();
        let Some(user) = auth.user(name).filter(|user| user.no_password != Some(true)) else {
            return Ok(false);
        };
        let mut digest = Sha256::new();
        for part in [name.as_bytes(), password.as_bytes(), &user.password] {
            digest.update(part.len().to_le_bytes());
            digest.update(part);
        }
        let digest: [u8; 32] = digest.finalize().into();
        if self.verified.lock().contains(&digest) {
            return Ok(true);
        }
        let is_valid = entrance.verify_password(password.to_owned(), user.password.clone()).await?;
        if is_valid {
            let mut verified = self.verified.lock();
            if verified.len() >= VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(digest);
        }
        Ok(is_valid)
    }
}

/// Whether a request only reads.
pub(crate) fn is_read(head: &Parts) -> bool {
    matches!(head.method, Method::GET | Method::HEAD)
}

/// Describes a request for the audit log. `is_refused` tells that its credentials were not accepted.
fn facts(call: &'static str, head: &Parts, is_refused: bool) -> Facts {
    let mut facts = Facts::new(call);
    facts.add("method", head.method.as_str());
    let header = head.headers.get(AUTHORIZATION).filter(|_| is_refused);
    if let Some((name, _)) = header.and_then(|header| credentials(header.to_str().ok()?)) {
        facts.add("claimed_user", &name);
    }
    facts
}

/// Permissions of a user for one path. The file `/a` is the key `/a`, and the directory `/a` is the prefix `/a/`.
pub(crate) struct Rights {
    file: Result<(), RpcError>,
    directory: Result<(), RpcError>,
}

impl Rights {
    /// Permissions to read. `identity` is `None` while access control is disabled.
    pub(crate) fn to_read(identity: Option<&Identity>, path: &Path) -> Rights {
        Rights::new(identity, path, Identity::check_read)
    }

    /// Permissions to change a node. The answer contains the old value, so they include those to read.
    pub(crate) fn to_write(identity: Option<&Identity>, path: &Path) -> Rights {
        Rights::new(identity, path, |identity, key, end| {
            identity.check_read(key, end).and_then(|()| identity.check_write(key, end))
        })
    }

    fn new(
        identity: Option<&Identity>,
        path: &Path,
        check: impl Fn(&Identity, &[u8], &[u8]) -> Result<(), RpcError>,
    ) -> Rights {
        let Some(identity) = identity else { return Rights { file: Ok(()), directory: Ok(()) } };
        let (start, end) = path.inside(b"");
        Rights { file: check(identity, path.as_bytes(), b""), directory: check(identity, &start, &end) }
    }

    /// Checks the access to the node at the path. Either permission tells that it is missing.
    pub(crate) fn check_node(&self, node: Option<&Node>) -> Result<(), RpcError> {
        match node {
            Some(node) if node.dir => self.directory.clone(),
            Some(_) => self.file.clone(),
            None => self.file.clone().or_else(|_| self.directory.clone()),
        }
    }

    /// Checks a write: for the node at the path, and for the one that the write creates.
    pub(crate) fn check_write(&self, write: &Write, node: Option<&Node>) -> Result<(), RpcError> {
        self.check_node(node)?;
        match write.operation {
            Operation::CreateInOrder => self.directory.clone(),
            Operation::Plain(Action::Set | Action::Create) if write.dir => self.directory.clone(),
            Operation::Plain(Action::Set | Action::Create) if node.is_none() => self.file.clone(),
            Operation::Plain(_) => Ok(()),
        }
    }

    /// Checks a request that waits for events. Returns whether it may see those of a file at the path.
    pub(crate) fn check_wait(&self, recursive: bool) -> Result<bool, RpcError> {
        if recursive { self.directory.clone() } else { self.check_node(None) }?;
        Ok(self.file.is_ok())
    }
}

/// Decodes the user and the password of Basic authentication.
fn credentials(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(decoded).ok()?;
    let (name, password) = decoded.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}
