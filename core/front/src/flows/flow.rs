//! The identity of a flow: a client and a prefix of keys.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::connection::origin::Client;

/// Maximum length of a prefix in bytes. The longest one of Kubernetes has 44.
const PREFIX_MAX: usize = 63;

/// The traffic of one client for one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flow {
    pub(crate) client: Client,
    pub(crate) prefix: Prefix,
    /// Whether it consists of events from before the creation of their watcher. New events do not wait behind them.
    pub(crate) is_replay: bool,
}

/// The first two directories of a key, such as `/registry/pods/`. It does not share the memory of the request.
#[derive(Clone, Copy, Eq)]
pub(crate) struct Prefix {
    len: u8,
    bytes: [u8; PREFIX_MAX],
}

impl Prefix {
    /// The prefix of requests without a key, and of keys without a directory.
    pub(crate) const NONE: Prefix = Prefix { len: 0, bytes: [0; PREFIX_MAX] };

    pub(crate) fn of(key: &[u8]) -> Prefix {
        let slashes = key.iter().take(PREFIX_MAX).enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        let len = slashes.take(2).last().map_or(0, |(at, _)| at + 1);
        let mut prefix = Prefix { len: len as u8, ..Prefix::NONE };
        prefix.bytes[..len].copy_from_slice(&key[..len]);
        prefix
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl PartialEq for Prefix {
    fn eq(&self, other: &Prefix) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Hash for Prefix {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.as_bytes());
    }
}

impl fmt::Debug for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
impl Flow {
    pub(crate) fn new(client: &str, key: &str) -> Flow {
        Flow { client: client.into(), prefix: Prefix::of(key.as_bytes()), is_replay: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_up_to_two_directories() {
        let long = format!("/a/{}/c", "b".repeat(PREFIX_MAX));
        for (key, prefix) in [
            ("/registry/pods/default/web", "/registry/pods/"),
            ("/registry/pods/", "/registry/pods/"),
            ("/big/000123", "/big/"),
            ("service/a/leader", "service/a/"),
            ("/alone", ""),
            ("plain", ""),
            ("", ""),
            (&long, "/a/"),
        ] {
            assert_eq!(Prefix::of(key.as_bytes()).as_bytes(), prefix.as_bytes(), "{key}");
        }
    }
}
