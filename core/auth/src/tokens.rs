//! etcd's simple tokens: random texts that a member remembers for a while.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Tokens and their users. Times are milliseconds on any clock that does not go back.
///
/// A token expires when it has not been used for the time to live. Looking one up needs no exclusive access.
pub struct SimpleTokens {
    ttl_ms: u64,
    tokens: HashMap<Box<str>, Token>,
    /// Expired tokens are removed when there are so many, so that each costs constant time on average.
    next_sweep: usize,
}

struct Token {
    user: Arc<str>,
    expires_ms: AtomicU64,
}

const MIN_SWEEP: usize = 64;

impl SimpleTokens {
    /// No tokens yet.
    #[must_use]
    pub fn new(ttl_ms: u64) -> SimpleTokens {
        SimpleTokens { ttl_ms, tokens: HashMap::new(), next_sweep: MIN_SWEEP }
    }

    /// Gives a user a token.
    pub fn assign(&mut self, now_ms: u64, token: &str, user: &str) {
        if self.tokens.len() >= self.next_sweep {
            self.tokens.retain(|_, token| now_ms <= token.expires_ms.load(Ordering::Relaxed));
            self.next_sweep = MIN_SWEEP.max(self.tokens.len() * 2);
        }
        let expires_ms = AtomicU64::new(now_ms.saturating_add(self.ttl_ms));
        self.tokens.insert(token.into(), Token { user: user.into(), expires_ms });
    }

    /// The user of a token, and extends the token's life. `None` for an unknown or expired token.
    #[must_use]
    pub fn user(&self, now_ms: u64, token: &str) -> Option<Arc<str>> {
        let token = self.tokens.get(token)?;
        if now_ms > token.expires_ms.load(Ordering::Relaxed) {
            return None;
        }
        token.expires_ms.fetch_max(now_ms.saturating_add(self.ttl_ms), Ordering::Relaxed);
        Some(token.user.clone())
    }

    /// Drops all tokens of a user.
    pub fn remove_user(&mut self, user: &str) {
        self.tokens.retain(|_, token| &*token.user != user);
    }

    /// Drops all tokens.
    pub fn clear(&mut self) {
        self.tokens.clear();
    }
}

impl fmt::Debug for SimpleTokens {
    /// Leaves the tokens out, as knowing one is enough to act as its user.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimpleTokens").field("tokens", &self.tokens.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_extends_a_token_and_silence_ends_it() {
        let mut tokens = SimpleTokens::new(100);
        tokens.assign(0, "t.1", "ann");
        assert_eq!(tokens.user(90, "t.1").as_deref(), Some("ann"));
        assert_eq!(tokens.user(190, "t.1").as_deref(), Some("ann"));
        assert_eq!(tokens.user(291, "t.1"), None);
        assert_eq!(tokens.user(0, "t"), None);
    }

    #[test]
    fn a_user_loses_all_tokens_at_once() {
        let mut tokens = SimpleTokens::new(100);
        for (token, user) in [("a", "ann"), ("b", "bob"), ("c", "ann")] {
            tokens.assign(0, token, user);
        }
        tokens.remove_user("ann");
        assert_eq!(["a", "b", "c"].map(|token| tokens.user(0, token).is_some()), [false, true, false]);
        tokens.clear();
        assert_eq!(tokens.user(0, "b"), None);
    }

    #[test]
    fn expired_tokens_do_not_pile_up() {
        let mut tokens = SimpleTokens::new(10);
        for now_ms in 0..10_000 {
            tokens.assign(now_ms, &format!("t.{now_ms}"), "ann");
        }
        assert!(tokens.tokens.len() <= MIN_SWEEP, "{tokens:?}");
        assert_eq!(format!("{tokens:?}").matches("ann").count(), 0);
    }
}
