//! Signed tokens: JSON Web Tokens with etcd's claims.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::Value;

use super::keys::{Key, KeyError};

/// Go's decoder refuses padding and does not look at unused bits.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);

/// Claims of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Name of the user.
    pub username: String,
    /// Auth revision at which the token was issued.
    pub revision: u64,
}

/// Why no token was issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The member has only a public key.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The signature could not be made.
    #[error("auth: the token cannot be signed")]
    Failed,
}

/// Issues and verifies tokens with one key and one signing method.
pub struct SignedTokens {
    key: Key,
    ttl: Duration,
}

impl fmt::Debug for SignedTokens {
    /// Leaves the key out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignedTokens")
            .field("method", &self.key.method)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

impl SignedTokens {
    /// Reads the keys for a signing method from the content of their files. `None` for an unknown method.
    ///
    /// # Errors
    /// [`KeyError`], inside.
    pub fn new(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        ttl: Duration,
    ) -> Option<Result<SignedTokens, KeyError>> {
        Some(Key::read(method, private, public)?.map(|key| SignedTokens { key, ttl }))
    }

    /// Issues a token. `now` is the time since 1970.
    ///
    /// # Errors
    /// [`SignError`].
    pub fn issue(&self, now: Duration, username: &str, revision: u64) -> Result<String, SignError> {
        let header = serde_json::json!({"alg": self.key.method, "typ": "JWT"});
        let expires = now.saturating_add(self.ttl).as_secs();
        let claims = serde_json::json!({"exp": expires, "revision": revision, "username": username});
        let mut token =
            format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
        let signature = self.key.sign(token.as_bytes()).ok_or(SignError::VerifyOnly)?;
        token.push('.');
        BASE64.encode_string(signature.map_err(|_| SignError::Failed)?, &mut token);
        Ok(token)
    }

    /// The claims of a token; `None` if any check fails. `now` is the time since 1970.
    #[must_use]
    pub fn verify(&self, now: Duration, token: &str) -> Option<Claims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let parse = |part: &str| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
        if parse(header)?.get("alg")? != self.key.method {
            return None;
        }
        if !self.key.verifies(signed.as_bytes(), &BASE64.decode(signature).ok()?) {
            return None;
        }
        let claims = parse(claims)?;
        // Times may have fractions. Zero counts as absent.
        let time = |name: &str| match claims.get(name) {
            None => Some(None),
            Some(time) => time.as_f64().map(|time| Some(time).filter(|time| *time != 0.0)),
        };
        let now = now.as_secs_f64();
        if time("exp")?.is_some_and(|expires| now >= expires)
            || time("nbf")?.is_some_and(|begins| now < begins)
        {
            return None;
        }
        let revision = claims.get("revision")?.as_f64().filter(|revision| *revision >= 0.0)?;
        Some(Claims { username: claims.get("username")?.as_str()?.to_owned(), revision: revision as u64 })
    }
}
