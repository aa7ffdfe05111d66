//! Signed authentication tokens in etcd's form, and the options of `--auth-token`.
//!
//! Modules: `jwt` has the format of tokens, `keys` the signing methods.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod jwt;
mod keys;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub use jwt::{Claims, SignError, SignedTokens};
pub use keys::KeyError;

/// How this member issues and accepts tokens.
#[derive(Debug, Default)]
pub enum TokenProvider {
    /// Random texts, known to all members.
    #[default]
    Simple,
    /// Signed tokens.
    Signed(Box<SignedTokens>),
    /// No token is issued or valid.
    None,
}

/// Why `--auth-token` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// An option that is not `name=value`, or comes twice.
    #[error("auth: invalid auth options: {option:?} must have the form name=value and come once")]
    Option {
        /// The option.
        option: String,
    },
    /// A type of tokens that does not exist.
    #[error("auth: invalid auth options: {0:?} is no type of tokens; use simple or jwt")]
    Type(String),
    /// A signing method that does not exist, or none.
    #[error(
        "auth: invalid auth options: sign-method={0:?}; use one of RS256, PS256, ES256, HS256, the same with 384 or \
         512, or EdDSA"
    )]
    Method(String),
    /// A time to live that is not a duration.
    #[error("auth: invalid auth options: ttl={0:?} is no duration such as 5m")]
    Ttl(String),
    /// A file with a key.
    #[error("auth: invalid auth options: cannot read {path}: {source}")]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// A key.
    #[error(transparent)]
    Key(#[from] KeyError),
}

const DEFAULT_TTL: Duration = Duration::from_secs(5 * 60);

impl TokenProvider {
    /// Reads the value of `--auth-token` and the files that it names. `parse_duration` knows Go's durations.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn read(
        value: &str,
        parse_duration: impl FnOnce(&str) -> Option<Duration>,
    ) -> Result<TokenProvider, TokenError> {
        let mut parts = value.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options = BTreeMap::new();
        for option in parts {
            let pair = option.split_once('=').filter(|(_, value)| !value.contains('='));
            if pair.is_none_or(|(name, value)| options.insert(name, value).is_some()) {
                return Err(TokenError::Option { option: option.to_owned() });
            }
        }
        match kind {
            "simple" => {
                tracing::warn!("simple token is not cryptographically signed");
                Ok(TokenProvider::Simple)
            }
            "jwt" => TokenProvider::read_signed(options, parse_duration)
                .map(|tokens| TokenProvider::Signed(Box::new(tokens))),
            "" => Ok(TokenProvider::None),
            other => Err(TokenError::Type(other.to_owned())),
        }
    }

    fn read_signed(
        mut options: BTreeMap<&str, &str>,
        parse_duration: impl FnOnce(&str) -> Option<Duration>,
    ) -> Result<SignedTokens, TokenError> {
        let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
        let ttl = match take("ttl") {
            Some(ttl) => parse_duration(ttl).ok_or_else(|| TokenError::Ttl(ttl.to_owned()))?,
            None => DEFAULT_TTL,
        };
        let (public, private) = (take("pub-key"), take("priv-key"));
        let method = take("sign-method").unwrap_or_default();
        if !options.is_empty() {
            tracing::warn!(keys = ?options.keys(), "unknown JWT options");
        }
        let read =
            |path: &str| std::fs::read(path).map_err(|source| TokenError::File { path: path.into(), source });
        let (public, private) = (public.map(read).transpose()?, private.map(read).transpose()?);
        // An empty file counts as none.
        let content =
            |file: &Option<Vec<u8>>| file.as_deref().filter(|text| !text.is_empty()).map(<[u8]>::to_vec);
        let tokens =
            SignedTokens::new(method, content(&private).as_deref(), content(&public).as_deref(), ttl);
        Ok(tokens.ok_or_else(|| TokenError::Method(method.to_owned()))??)
    }
}

#[cfg(test)]
mod tests;
