//! Selections of keys.

use std::ops::{self, Bound};

use stanchion_mvcc::{KeyRange, Prefix, RangeEnd};

/// A set of adjacent keys in bytewise order: one key, a prefix, or a range. Ranges like `"a".."m"` and `..` convert to it, and
/// so does any pair of [`Bound`]s.
///
/// ```
/// use std::ops::Bound::{Excluded, Unbounded};
/// use stanchion_store::Keys;
///
/// assert!(Keys::prefix("fruit/").contains("fruit/apple"));
/// assert!(Keys::from("a"..="m").contains("m") && !Keys::one("m").contains("melon"));
/// assert!(!Keys::from((Excluded("m"), Unbounded)).contains("m"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    pub(crate) start: Vec<u8>,
    /// The smallest key above the set; `None` if there is none.
    pub(crate) end: Option<Vec<u8>>,
}

/// The smallest key above `key`.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

impl Keys {
    /// Only this key.
    pub fn one(key: impl AsRef<[u8]>) -> Self {
        (key.as_ref()..=key.as_ref()).into()
    }

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = Prefix::new(prefix);
        let KeyRange { start, end } = prefix.range();
        Self {
            start: start.to_vec(),
            end: if let RangeEnd::Before(end) = end { Some(end.to_vec()) } else { None },
        }
    }

    /// Whether `key` is in the set.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.range().contains(key.as_ref())
    }

    pub(crate) fn range(&self) -> KeyRange<'_> {
        let end = match self.end.as_deref() {
            None => RangeEnd::Unbounded,
            // The engine finds the changes of a single key without a scan. It refuses the single empty key.
            Some([key @ .., 0]) if key == self.start && !key.is_empty() => RangeEnd::Single,
            Some(end) => RangeEnd::Before(end.max(&self.start)),
        };
        KeyRange { start: &self.start, end }
    }
}

impl<K: AsRef<[u8]>> From<(Bound<K>, Bound<K>)> for Keys {
    fn from((start, end): (Bound<K>, Bound<K>)) -> Self {
        let start = match start {
            Bound::Included(key) => key.as_ref().to_vec(),
            Bound::Excluded(key) => successor(key.as_ref()),
            Bound::Unbounded => Vec::new(),
        };
        let end = match end {
            Bound::Included(key) => Some(successor(key.as_ref())),
            Bound::Excluded(key) => Some(key.as_ref().to_vec()),
            Bound::Unbounded => None,
        };
        Self { start, end }
    }
}

impl From<ops::RangeFull> for Keys {
    fn from(_: ops::RangeFull) -> Self {
        Self { start: Vec::new(), end: None }
    }
}

impl<K: AsRef<[u8]>> From<ops::Range<K>> for Keys {
    fn from(range: ops::Range<K>) -> Self {
        Self { start: range.start.as_ref().to_vec(), end: Some(range.end.as_ref().to_vec()) }
    }
}

impl<K: AsRef<[u8]>> From<ops::RangeInclusive<K>> for Keys {
    fn from(range: ops::RangeInclusive<K>) -> Self {
        Self { start: range.start().as_ref().to_vec(), end: Some(successor(range.end().as_ref())) }
    }
}

impl<K: AsRef<[u8]>> From<ops::RangeFrom<K>> for Keys {
    fn from(range: ops::RangeFrom<K>) -> Self {
        Self { start: range.start.as_ref().to_vec(), end: None }
    }
}

impl<K: AsRef<[u8]>> From<ops::RangeTo<K>> for Keys {
    fn from(range: ops::RangeTo<K>) -> Self {
        Self { start: Vec::new(), end: Some(range.end.as_ref().to_vec()) }
    }
}

impl<K: AsRef<[u8]>> From<ops::RangeToInclusive<K>> for Keys {
    fn from(range: ops::RangeToInclusive<K>) -> Self {
        Self { start: Vec::new(), end: Some(successor(range.end.as_ref())) }
    }
}
