//! The table of simple tokens, which outlasts a restart within the process.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_auth::{AuthStore, SimpleTokens};
use stanchion_replica::apply::TokenChange;
use stanchion_sync::RwLock;

use crate::millis;

/// etcd removes expired tokens once a second. So a client can keep its token with one call per time to live.
const GRACE_MS: u64 = 500;

/// A handle of [`Logins`].
pub type SharedLogins = Arc<RwLock<Logins>>;

/// Simple tokens and their users. Some clients log in only once, so a repair must not end their tokens.
///
/// A token is valid only with the password that its user had at the login. A member that replaces its database skips entries,
/// and one of them may have changed that password.
pub struct Logins {
    tokens: SimpleTokens,
    /// The password hash of each user with tokens.
    passwords: HashMap<String, Bytes>,
    clock: Instant,
}

impl Logins {
    /// Creates an empty table. A token expires when it has not been used for `ttl`.
    #[must_use]
    pub fn shared(ttl: Duration) -> SharedLogins {
        let tokens = SimpleTokens::new(millis(ttl).saturating_add(GRACE_MS));
        Arc::new(RwLock::new(Logins { tokens, passwords: HashMap::new(), clock: Instant::now() }))
    }

    pub(super) fn change(&mut self, auth: &AuthStore, change: &TokenChange) {
        match change {
            TokenChange::Assign { user, token } => {
                let Some(password) = auth.user(user).map(|it| &it.password) else { return };
                if self.passwords.insert(user.clone(), password.clone()).is_some_and(|it| it != password) {
                    self.tokens.remove_user(user);
                }
                self.tokens.assign(millis(self.clock.elapsed()), token, user);
            }
            TokenChange::RemoveUser(user) => {
                self.passwords.remove(user);
                self.tokens.remove_user(user);
            }
            TokenChange::Clear => {
                self.passwords.clear();
                self.tokens.clear();
            }
        }
    }

    /// Returns the user of a valid token, and extends its life.
    pub(super) fn user(&self, auth: &AuthStore, token: &str) -> Option<Arc<str>> {
        let name = self.tokens.user(millis(self.clock.elapsed()), token)?;
        (auth.user(&name)?.password == self.passwords.get(&*name)?).then_some(name)
    }
}

impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").field("tokens", &self.tokens).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_ends_with_its_password_although_the_change_was_skipped() {
        let shared = Logins::shared(Duration::MAX);
        let (mut auth, mut logins) = (AuthStore::default(), shared.write());
        let login = |user: &str, token: &str| TokenChange::Assign { user: user.into(), token: token.into() };
        let names = ["ann", "bob", "eve"];
        for name in names {
            auth.add_user(name, "first".into(), false).unwrap();
            logins.change(&auth, &login(name, name));
        }
        auth.change_password("bob", "second".into()).unwrap();
        auth.delete_user("eve").unwrap();
        assert_eq!(names.map(|token| logins.user(&auth, token).is_some()), [true, false, false]);

        logins.change(&auth, &login("bob", "next"));
        assert_eq!(["bob", "next"].map(|token| logins.user(&auth, token).is_some()), [false, true]);
    }
}
