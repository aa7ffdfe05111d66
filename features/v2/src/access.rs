//! Credentials and permissions. A request needs the same permissions as a v3 request for the same keys.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use sha2::{Digest as _, Sha256};
use stanchion_front::Passwords;
use stanchion_member::refusal::{AUTH_FAILED, INVALID_TOKEN, RpcError};
use stanchion_member::{Caller, MemberHandle};
use stanchion_sync::Mutex;

use crate::node::Node;
use crate::path::Path;
use crate::write::{Operation, Seen, Write};

/// Maximum number of remembered passwords.
const VERIFIED_MAX: usize = 10_000;

/// Access control of the member for requests of v2.
pub(crate) struct Access {
    member: MemberHandle,
    passwords: Passwords,
    /// Digests of users with their passwords and the stored hashes that matched. A new password has a new hash.
    verified: Mutex<HashSet<[u8; 32]>>,
}

/// Range of keys: start, and end as in a v3 request.
type Range = (Bytes, Bytes);

impl Access {
    pub(crate) fn new(member: MemberHandle, bcrypt_cost: u32) -> Access {
        Access { member, passwords: Passwords::new(bcrypt_cost), verified: Mutex::default() }
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    /// Returns the user of a request: from its `Authorization` header, or else from its certificate.
    pub(crate) async fn identify(&self, headers: &HeaderMap, certified: Caller) -> Result<Caller, RpcError> {
        let Some(header) = headers.get(AUTHORIZATION).filter(|_| self.member.auth_is_enabled()) else {
            return Ok(certified);
        };
        let (name, password) = header.to_str().ok().and_then(credentials).ok_or(INVALID_TOKEN)?;
        let known = self.member.auth().revision();
        if self.verify(&name, &password).await? {
            return Ok(Caller::CommonName(name.into()));
        }
        // The password may be newer than this member's state.
        self.member.read_barrier().await?;
        if self.member.auth().revision() != known && self.verify(&name, &password).await? {
            return Ok(Caller::CommonName(name.into()));
        }
        tracing::warn!(user = name, "invalid authentication was requested");
        Err(AUTH_FAILED)
    }

    async fn verify(&self, name: &str, password: &str) -> Result<bool, RpcError> {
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
        let is_valid = self.passwords.verify(password.to_owned(), user.password.clone()).await?;
        if is_valid {
            let mut verified = self.verified.lock();
            if verified.len() >= VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(digest);
        }
        Ok(is_valid)
    }

    /// Checks that a caller may read ranges of keys.
    pub(crate) fn permit_read(&self, caller: &Caller, ranges: &[Range]) -> Result<(), RpcError> {
        let Some(identity) = self.member.identify(caller)? else { return Ok(()) };
        ranges.iter().try_for_each(|(key, end)| identity.check_read(key, end))
    }

    /// Checks that a caller may make a change. The answer contains the old value, so the caller must be allowed to
    /// read it, too. Returns the caller for the transaction, which fails if users or roles change before it is
    /// applied.
    pub(crate) fn permit_write(
        &self,
        caller: &Caller,
        write: &Write,
        seen: &Seen,
    ) -> Result<Caller, RpcError> {
        let Some(identity) = self.member.identify(caller)? else { return Ok(Caller::Server) };
        for (key, end) in written(write, seen) {
            identity.check_read(&key, &end)?;
            identity.auth.check_write(identity.info(), &key, &end)?;
        }
        Ok(Caller::Checked(identity.revision))
    }

    /// Checks that a caller has the role `root`.
    pub(crate) fn permit_root(&self, caller: &Caller) -> Result<(), RpcError> {
        self.member.identify(caller)?.map_or(Ok(()), |identity| identity.check_root())
    }
}

/// The keys of a node: all keys below a directory, or the key of a file.
pub(crate) fn keys(path: &Path, node: Option<&Node>) -> Range {
    if node.is_some_and(|node| node.dir) { path.inside(b"") } else { (path.key(), Bytes::new()) }
}

/// The keys that a write changes.
fn written(write: &Write, seen: &Seen) -> Vec<Range> {
    let mut ranges = vec![keys(&write.path, seen.node.as_ref())];
    let makes_directory = write.dir && !write.operation.action().removes();
    if makes_directory || write.operation == Operation::CreateInOrder {
        ranges.push(write.path.inside(b""));
    }
    ranges
}

/// Decodes the user and the password of Basic authentication.
fn credentials(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(decoded).ok()?;
    let (name, password) = decoded.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}
