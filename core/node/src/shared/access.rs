//! Identities and permissions of callers, as of the last applied entry.
//!
//! The applier publishes users and tokens here; serving threads look them up. While authentication is off, a
//! call costs one atomic load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::rand::{SecureRandom as _, SystemRandom};
use stanchion_auth::AuthStore;
use stanchion_replica::apply::TokenChange;
use stanchion_sync::RwLock;
use stanchion_tokens::{SignError, TokenProvider};

use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Caller, Identity};

use super::SharedLogins;

/// Users, permissions and tokens for serving threads.
#[derive(Debug)]
pub(crate) struct Access {
    enabled: AtomicBool,
    auth: RwLock<Arc<AuthStore>>,
    provider: Arc<TokenProvider>,
    logins: SharedLogins,
}

/// Number of random letters in a simple token. An index of the log follows.
const PREFIX_LETTERS: usize = 16;

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

impl Access {
    pub(crate) fn new(auth: Arc<AuthStore>, provider: Arc<TokenProvider>, logins: SharedLogins) -> Access {
        Access { enabled: AtomicBool::new(auth.is_enabled()), auth: RwLock::new(auth), provider, logins }
    }

    /// Publishes users and permissions, and a change to the simple tokens that belongs to them.
    pub(crate) fn publish(&self, auth: &Arc<AuthStore>, tokens: Option<&TokenChange>) {
        // A token that ends must not be taken for one of the new revision.
        if let Some(change) = tokens {
            self.logins.write().change(auth, change);
        }
        *self.auth.write() = auth.clone();
        self.enabled.store(auth.is_enabled(), Ordering::Release);
    }

    /// Applies a change to the simple tokens.
    pub(crate) fn change_tokens(&self, change: &TokenChange) {
        self.logins.write().change(&self.auth(), change);
    }

    /// See [`State::adopt_token`](stanchion_member::State::adopt_token).
    pub(crate) fn adopt_token(&self, token: &str, user: &str, revision: u64) {
        if self.logins.read().user(&self.auth(), token).is_some() {
            return;
        }
        // The lock comes first, so that no login with a later password passes in between.
        let (mut logins, auth) = (self.logins.write(), self.auth());
        if auth.revision() == revision {
            logins.change(&auth, &TokenChange::Assign { user: user.into(), token: token.into() });
        }
    }

    /// Whether authentication is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// Users and permissions.
    pub(crate) fn auth(&self) -> Arc<AuthStore> {
        self.auth.read().clone()
    }

    /// Returns the identity of a caller, or `None` while authentication is disabled.
    ///
    /// # Errors
    /// [`refusal::INVALID_TOKEN`].
    pub(crate) fn identify(&self, caller: &Caller) -> Result<Option<Identity>, RpcError> {
        self.resolve(caller).map_err(invalid)
    }

    /// Returns the user of valid credentials, and logs nothing.
    pub(crate) fn user(&self, caller: &Caller) -> Option<Arc<str>> {
        Some(self.resolve(caller).ok()??.username)
    }

    /// The error is an invalid token.
    fn resolve<'a>(&self, caller: &'a Caller) -> Result<Option<Identity>, &'a str> {
        if !self.is_enabled() {
            return Ok(None);
        }
        let auth = self.auth();
        let current = auth.revision();
        let (username, revision) = match caller {
            Caller::Anonymous => ("".into(), 0),
            Caller::Server => (stanchion_auth::ROOT_USER.into(), current),
            Caller::Checked(revision) => (stanchion_auth::ROOT_USER.into(), *revision),
            Caller::CommonName(name) => (name.clone(), current),
            Caller::Token(token) => match &*self.provider {
                TokenProvider::Simple => {
                    let user = |token: &str| self.logins.read().user(&auth, token);
                    // Early releases of etcd 3.5 and of this program issue the index of the login's entry itself.
                    let of_early_release = || {
                        let (prefix, index) = split(token)?;
                        user(&format!("{prefix}.{}", index.checked_sub(1)?))
                    };
                    (user(token).or_else(of_early_release).ok_or(&**token)?, current)
                }
                TokenProvider::Signed(tokens) => {
                    let claims = tokens.verify(since_1970(), token).ok_or(&**token)?;
                    (claims.username.into(), claims.revision)
                }
                TokenProvider::None => return Err(token),
            },
        };
        Ok(Some(Identity { auth, username, revision }))
    }

    /// Checks after a read that the auth revision has not changed since the permission check.
    ///
    /// # Errors
    /// [`refusal::AUTH_OLD_REVISION`].
    pub(crate) fn confirm(&self, identity: Option<&Identity>) -> Result<(), RpcError> {
        match identity {
            Some(identity) if identity.revision != 0 && identity.revision != self.auth.read().revision() => {
                Err(refusal::AUTH_OLD_REVISION)
            }
            _ => Ok(()),
        }
    }

    /// Returns the log index in a simple token. The login is the entry with this index or the next one. This member does not
    /// know the token before it has applied the login.
    pub(crate) fn index_of(&self, caller: &Caller) -> Option<u64> {
        match (caller, &*self.provider) {
            (Caller::Token(token), TokenProvider::Simple) if self.is_enabled() => Some(split(token)?.1),
            _ => None,
        }
    }

    /// Returns a new random prefix for a simple token, or an empty string if tokens are signed.
    ///
    /// # Errors
    /// The operating system provides no random numbers.
    pub(crate) fn token_prefix(&self) -> Result<String, RpcError> {
        const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let mut prefix = String::new();
        if !matches!(*self.provider, TokenProvider::Simple) {
            return Ok(prefix);
        }
        let (random, mut bytes) = (SystemRandom::new(), [0; 2 * PREFIX_LETTERS]);
        while prefix.len() < PREFIX_LETTERS {
            random.fill(&mut bytes).map_err(|_| RpcError::unknown("the system has no random numbers"))?;
            // Bytes beyond the last multiple of 52 would make some letters more likely.
            let fair = bytes.iter().filter(|byte| **byte < 208).map(|byte| LETTERS[usize::from(*byte % 52)]);
            prefix.extend(fair.take(PREFIX_LETTERS - prefix.len()).map(char::from));
        }
        Ok(prefix)
    }

    /// Returns the token for an applied login: `simple` from the log entry, or a new signed token.
    ///
    /// # Errors
    /// The member has no key for signing.
    pub(crate) fn token(&self, username: &str, revision: u64, simple: String) -> Result<String, RpcError> {
        match &*self.provider {
            TokenProvider::Simple => Ok(simple),
            TokenProvider::Signed(tokens) => {
                tokens.issue(since_1970(), username, revision).map_err(|error| match error {
                    SignError::VerifyOnly => refusal::VERIFY_ONLY,
                    SignError::Failed => RpcError::unknown(error),
                })
            }
            TokenProvider::None => Err(refusal::AUTH_FAILED),
        }
    }
}

/// Splits a simple token into its prefix and its index.
fn split(token: &str) -> Option<(&str, u64)> {
    let (prefix, index) = token.split_once('.').filter(|(prefix, _)| !prefix.is_empty())?;
    Some((prefix, index.parse().ok()?))
}

/// Logs the fingerprint of an invalid token. The token itself is not logged, because other members may still
/// accept it.
fn invalid(token: &str) -> RpcError {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    let fingerprint = hex::encode(&digest.as_ref()[..6]);
    tracing::warn!(token_fingerprint = fingerprint, "invalid auth token");
    refusal::INVALID_TOKEN
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::Logins;

    fn access() -> Access {
        let mut auth = AuthStore::default();
        auth.add_user("root", "hash".into(), false).unwrap();
        auth.grant_role("root", "root").unwrap();
        auth.enable().unwrap();
        Access::new(auth.into(), Arc::default(), Logins::shared(Duration::MAX))
    }

    #[test]
    fn a_token_is_adopted_only_at_the_own_auth_revision() {
        let access = access();
        let own = access.auth().revision();
        for revision in [own - 1, own + 1, own] {
            access.adopt_token("letters.7", "root", revision);
            assert_eq!(access.user(&Caller::from_token("letters.7")).is_some(), revision == own);
        }
    }

    #[test]
    fn simple_tokens_cannot_be_guessed() {
        // Members that start at the same time draw different tokens.
        let (one, other) = (access(), access());
        let mut prefixes: Vec<String> = [&one, &other]
            .into_iter()
            .cycle()
            .take(100)
            .map(|access| access.token_prefix().unwrap())
            .collect();
        assert!(prefixes.iter().all(|prefix| prefix.len() == PREFIX_LETTERS), "{prefixes:?}");
        prefixes.sort();
        prefixes.dedup();
        assert_eq!(prefixes.len(), 100);
        let letters: std::collections::BTreeSet<char> = prefixes.concat().chars().collect();
        assert_eq!(letters.len(), 52, "{letters:?}");
    }
}
