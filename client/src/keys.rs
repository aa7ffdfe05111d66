//! Key ranges in the encoding of `range_end`.

use bytes::Bytes;

/// The `range_end` value for "all keys from the first one on".
pub(crate) const OPEN_END: &[u8] = &[0];

/// Returns the end of the range of all keys that begin with `prefix`. It increments the last byte below 0xff
/// and drops the bytes after it.
///
/// ```
/// use stanchion_client::prefix_end;
///
/// assert_eq!(prefix_end(b"a/"), "a0");
/// assert_eq!(prefix_end(b"a\xff"), "b");
/// assert_eq!(prefix_end(b"\xff"), "\0"); // no key is larger
/// ```
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    stanchion_api::keys::prefix_end(prefix)
}

/// Translates the range of `key` and `range_end` to a store in which all keys begin with `prefix`.
pub(crate) fn move_below(prefix: &[u8], key: &mut Bytes, range_end: &mut Bytes) {
    *key = [prefix, key].concat().into();
    *range_end = match &range_end[..] {
        [] => Bytes::new(),
        OPEN_END => prefix_end(prefix),
        end => [prefix, end].concat().into(),
    };
}

/// Implements the range methods for a builder with the fields `key` and `range_end` in `$request`.
macro_rules! interval {
    ($request:ident) => {
        /// Selects all keys that begin with the given one. The empty prefix selects all keys.
        pub fn prefix(mut self) -> Self {
            self.$request.range_end = $crate::prefix_end(&self.$request.key);
            if self.$request.key.is_empty() {
                self.$request.key = bytes::Bytes::from_static($crate::keys::OPEN_END);
            }
            self
        }

        /// Selects all keys from the given one on.
        pub fn from_key(mut self) -> Self {
            self.$request.range_end = bytes::Bytes::from_static($crate::keys::OPEN_END);
            if self.$request.key.is_empty() {
                self.$request.key = bytes::Bytes::from_static($crate::keys::OPEN_END);
            }
            self
        }

        /// Selects the keys from the given one up to `end`, exclusive.
        pub fn range_end(mut self, end: impl Into<Vec<u8>>) -> Self {
            self.$request.range_end = end.into().into();
            self
        }
    };
}

pub(crate) use interval;
