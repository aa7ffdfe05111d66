//! Paths of nodes, and the ranges of keys below them.

use std::fmt;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use stanchion_front::unescaped;

/// Maximum number of parts of a path. Keys of v3 clients with more parts do not exist in v2.
pub(crate) const DEPTH_MAX: usize = 256;

/// Absolute path of a node: `/`, or parts that each follow a slash. No part is empty, `.` or `..`.
///
/// The bytes need not be UTF-8.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Path(Bytes);

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text(), f)
    }
}

impl Path {
    /// The path `/`.
    #[must_use]
    pub(crate) fn root() -> Path {
        Path(Bytes::from_static(b"/"))
    }

    /// Returns the path with the same bytes as a key, if the key is a path other than `/`.
    #[must_use]
    pub(crate) fn of_key(key: Bytes) -> Option<Path> {
        let mut parts = key.split(|byte| *byte == b'/');
        let is_path = parts.next() == Some(b"") && key.len() > 1;
        let mut depth = 0;
        let is_clean = parts.all(|part| {
            depth += 1;
            !matches!(part, b"" | b"." | b"..") && depth <= DEPTH_MAX
        });
        (is_path && is_clean).then_some(Path(key))
    }

    /// The same path with memory of its own.
    #[must_use]
    pub(crate) fn detached(&self) -> Path {
        Path(Bytes::copy_from_slice(&self.0))
    }

    /// The bytes of the path.
    #[must_use]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The key of a file with this path.
    #[must_use]
    pub(crate) fn key(&self) -> Bytes {
        self.0.clone()
    }

    /// The path as text. Bytes that are not UTF-8 become U+FFFD.
    #[must_use]
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }

    /// Whether this is `/`.
    #[must_use]
    pub(crate) fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// The directory that contains the node, or `None` for `/`.
    #[must_use]
    pub(crate) fn parent(&self) -> Option<Path> {
        let slash = self.0.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
        (!self.is_root()).then(|| if slash == 0 { Path::root() } else { Path(self.0.slice(..slash)) })
    }

    /// The names of the path, after an empty part.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b'/')
    }

    /// All directories above the node, without `/`, from the top.
    #[must_use]
    pub(crate) fn ancestors(&self) -> Vec<Path> {
        let slashes = self.0.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        slashes.map(|(at, _)| Path(self.0.slice(..at))).collect()
    }

    /// The path of `name` in this directory. `name` is one part.
    #[must_use]
    pub(crate) fn join(&self, name: &[u8]) -> Path {
        Path([self.trunk(), b"/", name].concat().into())
    }

    /// The path without its last slash: empty for `/`.
    fn trunk(&self) -> &[u8] {
        if self.is_root() { b"" } else { &self.0 }
    }

    /// The part of `path` below this directory, without the first slash. `None` if it is not below.
    #[must_use]
    pub(crate) fn relative<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        path.strip_prefix(self.trunk())?.strip_prefix(b"/").filter(|rest| !rest.is_empty())
    }

    /// Whether a watcher of this directory does not see `path` below it, because a part in between is hidden.
    #[must_use]
    pub(crate) fn hides(&self, path: &Path) -> bool {
        self.relative(&path.0).is_some_and(|rest| rest.split(|byte| *byte == b'/').any(is_hidden))
    }

    /// Range of the keys below this directory: start and exclusive end. `prefix` precedes the path in each key.
    #[must_use]
    pub(crate) fn inside(&self, prefix: &[u8]) -> (Bytes, Bytes) {
        // `0` follows `/`.
        let range = |end: &[u8]| Bytes::from([prefix, self.trunk(), end].concat());
        (range(b"/"), range(b"0"))
    }
}

/// Whether a name is hidden: listings of its directory omit it.
pub(crate) fn is_hidden(name: &[u8]) -> bool {
    name.first() == Some(&b'_')
}

/// Location that a request's path names.
#[derive(Debug, PartialEq, Eq)]
pub enum Location {
    /// A clean path. A slash at its end is removed.
    Path(Vec<u8>),
    /// The path has duplicate slashes or dot segments. The client must repeat the request with this one.
    Moved(String),
    /// A malformed escape.
    Malformed,
}

/// Decodes the path of a request.
#[must_use]
pub fn locate(escaped: &str) -> Location {
    let Ok(path) = unescaped(escaped.as_bytes()) else { return Location::Malformed };
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let clean = [b"/", parts.join(&b'/').as_slice()].concat();
    match path.strip_suffix(b"/") {
        _ if path == clean => Location::Path(clean),
        Some(path) if path == clean && clean.len() > 1 => Location::Path(clean),
        _ => {
            let slash = if path.ends_with(b"/") && clean.len() > 1 { "/" } else { "" };
            Location::Moved(percent_encode(&clean, ESCAPED).to_string() + slash)
        }
    }
}

/// Bytes that Go escapes in a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b':')
    .remove(b'=')
    .remove(b'@');

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &'static str) -> Path {
        Path::of_key(text.into()).unwrap()
    }

    #[test]
    fn keys_that_are_no_paths_do_not_exist_in_v2() {
        for key in ["", "/", "a", "a/b", "//", "/a/", "/a//b", "/.", "/a/../b"] {
            assert_eq!(Path::of_key(key.into()), None, "{key}");
        }
        assert!(Path::of_key("/a".repeat(DEPTH_MAX).into()).is_some());
        assert_eq!(Path::of_key("/a".repeat(DEPTH_MAX + 1).into()), None);
        assert_eq!(path("/a/.b/...").ancestors(), [path("/a"), path("/a/.b")]);
        assert_eq!(path("/a/b").parent(), Some(path("/a")));
        assert_eq!(path("/a").parent(), Some(Path::root()));
        assert_eq!(Path::root().parent(), None);
        assert_eq!(Path::root().join(b"a"), path("/a"));
    }

    #[test]
    fn hidden_parts_count_only_below_the_watched_path() {
        assert!(Path::root().hides(&path("/a/_b/c")));
        assert!(!path("/a/_b").hides(&path("/a/_b/c")));
        assert!(!path("/a").hides(&path("/ab/_c")));
    }

    /// The path is cleaned after its escapes are decoded. One slash at its end is clean.
    #[test]
    fn unclean_paths_are_moved() {
        let clean = |text: &str| Location::Path(text.into());
        assert_eq!(locate("/v2/keys/a%2Fb/"), clean("/v2/keys/a/b"));
        assert_eq!(locate("/v2/keys/a+%20"), clean("/v2/keys/a+ "));
        assert_eq!(locate("/"), clean("/"));
        for (from, to) in [
            ("/v2/keys//a b", "/v2/keys/a%20b"),
            ("/v2/keys/%2E%2E/x", "/v2/x"),
            ("/v2/keys/./x/", "/v2/keys/x/"),
            ("//", "/"),
        ] {
            assert_eq!(locate(from), Location::Moved(to.into()), "{from}");
        }
        assert_eq!(locate("/v2/keys/%zz"), Location::Malformed);
        assert_eq!(locate("/%2"), Location::Malformed);
    }
}
