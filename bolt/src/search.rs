//! Searches a key among the sorted keys of a page or an opened node.

use std::cmp::Ordering;

use crate::error::{Error, Result};

/// Access to sorted keys, independent of their storage.
pub(crate) trait Keys<'a>: Copy {
    fn count(self) -> usize;

    /// Key `i` (`i < count`).
    fn key_at(self, i: usize) -> Result<&'a [u8]>;

    /// Key `i`, or `None` instead of an error. Errors are large, and returning them through memory would slow down
    /// every step of a search.
    #[inline]
    fn sound_key_at(self, i: usize) -> Option<&'a [u8]> {
        self.key_at(i).ok()
    }

    /// Position of the first key that is not below `key`, and whether it is equal.
    #[inline]
    fn search(self, key: &[u8]) -> Result<(usize, bool)> {
        search_between(self, key, 0, self.count()).ok_or_else(|| fault(self))
    }

    /// Searches like [`search`](Self::search), but starts at an estimated position. The estimate assumes keys that are
    /// evenly distributed within `bounds`, or between the first and the last key.
    #[inline]
    fn search_evenly(self, key: &[u8], bounds: Option<Bounds>) -> Result<(usize, bool)> {
        self.find(key, bounds).ok_or_else(|| fault(self))
    }

    /// Searches like [`search_evenly`](Self::search_evenly), but returns `None` if a key cannot be read.
    #[inline]
    fn find(self, key: &[u8], bounds: Option<Bounds>) -> Option<(usize, bool)> {
        let bounds = match bounds {
            None if number(key).is_some() && self.count() > 0 => {
                Bounds::new(self.sound_key_at(0)?, self.sound_key_at(self.count() - 1)?)
            }
            bounds => bounds,
        };
        match bounds.and_then(|bounds| Some((bounds.place(key, self.count())?, bounds.width()))) {
            // Many keys share their first eight bytes.
            Some((guess, width)) if width < self.count() as u64 / 4 => {
                search_from(self, key, extrapolate(self, key, guess).unwrap_or(guess))
            }
            Some((guess, _)) => search_from(self, key, guess),
            None => search_between(self, key, 0, self.count()),
        }
    }

    /// The bounds of the keys below child `index` of a branch. Returns `None` for the last child, which has no upper
    /// bound, and if a key cannot be read.
    #[inline]
    fn bounds_of_child(self, index: usize) -> Option<Bounds> {
        if index + 1 >= self.count() {
            return None;
        }
        Bounds::new(self.sound_key_at(index)?, self.sound_key_at(index + 1)?)
    }
}

/// Returns the error of the first key that cannot be read.
#[cold]
fn fault<'a>(keys: impl Keys<'a>) -> Error {
    (0..keys.count()).find_map(|i| keys.key_at(i).err()).expect("a key could not be read")
}

/// Estimates the position of `key` from two keys at `near`, if the three differ only in a counter at their end.
fn extrapolate<'a>(keys: impl Keys<'a>, key: &[u8], near: usize) -> Option<usize> {
    let at = near.min(keys.count().checked_sub(2)?);
    let first = keys.sound_key_at(at).filter(|first| number(first) == number(key))?;
    let step = Bounds::new(first, keys.sound_key_at(at + 1)?).filter(|step| step.skip > 0)?;
    let distance = step.number(key)?.checked_signed_diff(step.low)?;
    Some(at.saturating_add_signed(distance.checked_div_euclid(step.width().cast_signed())? as isize))
}

/// Searches like [`Keys::find`], starting at `guess`. The distance doubles with each step. This reads one or two keys
/// if the guess is good, and at most twice as many as a binary search.
#[inline]
fn search_from<'a>(keys: impl Keys<'a>, key: &[u8], guess: usize) -> Option<(usize, bool)> {
    let count = keys.count();
    let (mut low, mut high) = (0, count);
    let mut at = guess.min(high.saturating_sub(1));
    let mut step = 1;
    while low < high {
        match compare(keys.sound_key_at(at)?, key) {
            Ordering::Equal => return Some((at, true)),
            Ordering::Less if high < count => return search_between(keys, key, at + 1, high),
            Ordering::Less => {
                low = at + 1;
                at = (at + step).min(high - 1);
            }
            Ordering::Greater if low > 0 => return search_between(keys, key, low, at),
            Ordering::Greater => {
                high = at;
                at = at.saturating_sub(step);
            }
        }
        step *= 2;
    }
    Some((low, false))
}

/// Searches like [`Keys::find`], for a position between `low` and `high`.
#[inline]
fn search_between<'a>(
    keys: impl Keys<'a>,
    key: &[u8],
    mut low: usize,
    mut high: usize,
) -> Option<(usize, bool)> {
    while low < high {
        let middle = low.midpoint(high);
        match compare(keys.sound_key_at(middle)?, key) {
            Ordering::Less => low = middle + 1,
            Ordering::Equal => return Some((middle, true)),
            Ordering::Greater => high = middle,
        }
    }
    Some((low, false))
}

/// Compares keys bytewise. The first eight bytes are compared as a number, because most keys differ there.
#[inline]
pub(crate) fn compare(a: &[u8], b: &[u8]) -> Ordering {
    if let (Some((first_a, rest_a)), Some((first_b, rest_b))) = (a.split_first_chunk(), b.split_first_chunk())
    {
        let (first_a, first_b) = (u64::from_be_bytes(*first_a), u64::from_be_bytes(*first_b));
        return first_a.cmp(&first_b).then_with(|| rest_a.cmp(rest_b));
    }
    a.cmp(b)
}

/// The range of keys in a page, as numbers made of eight of their bytes. These are the first ones, or a counter behind a
/// common prefix, such as the sub revision of a row.
///
/// Ascending keys, such as revisions or timestamps, and random keys are evenly distributed in this range. Their
/// positions can therefore be estimated. A binary search would wait for memory at every key that it reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    low: u64,
    high: u64,
    /// Number of bytes of a key before its number.
    skip: usize,
}

impl Bounds {
    /// Returns `None` for keys of less than eight bytes, which are not compared as numbers.
    #[inline]
    pub(crate) fn new(low: &[u8], high: &[u8]) -> Option<Self> {
        let first = Self::numbers(number(low)?, number(high)?);
        let skip = low.len().min(high.len()) - 8;
        // A counter begins with a zero byte, and text does not. A wrong assumption only makes the estimate poor.
        if first.low != first.high || high[skip] != 0 {
            return Some(first);
        }
        Some(Self { low: number(&low[skip..])?, high: number(&high[skip..])?, skip })
    }

    #[inline]
    fn number(&self, key: &[u8]) -> Option<u64> {
        number(key.get(self.skip..)?)
    }

    /// Creates bounds from two numbers.
    pub(crate) fn numbers(low: u64, high: u64) -> Self {
        Self { low, high, skip: 0 }
    }

    /// The same numbers behind a prefix of `skip` bytes.
    pub(crate) fn behind(self, skip: usize) -> Self {
        Self { skip, ..self }
    }

    /// The lower bound, if the numbers follow a prefix of `skip` bytes.
    pub(crate) fn low(&self, skip: usize) -> Option<u64> {
        (self.skip == skip).then_some(self.low)
    }

    /// Whether `key` is certainly within the bounds. Returns false for a key with the same first eight bytes as a
    /// bound.
    pub(crate) fn surround(&self, key: &[u8]) -> bool {
        self.skip == 0 && number(key).is_some_and(|key| self.low < key && key < self.high)
    }

    /// Difference between the upper and the lower bound.
    pub(crate) fn width(&self) -> u64 {
        self.high.saturating_sub(self.low)
    }

    /// Estimated position of `key` among `len` keys that are evenly distributed within the bounds. Returns `None` if
    /// the bounds are equal.
    #[inline]
    pub(crate) fn place(&self, key: &[u8], len: usize) -> Option<usize> {
        let width = self.high.checked_sub(self.low).filter(|&width| width > 0)?;
        let offset = self.number(key)?.saturating_sub(self.low).min(width);
        // With an offset of 32 bits, the product cannot overflow for any number of keys that fits into memory.
        let shift = (u64::BITS - width.leading_zeros()).saturating_sub(32);
        Some(((offset >> shift).saturating_mul(len as u64) / (width >> shift)) as usize)
    }
}

/// The first eight bytes of a key as a number; `None` if it is shorter.
#[inline]
pub(crate) fn number(key: &[u8]) -> Option<u64> {
    key.first_chunk().map(|first| u64::from_be_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{ELEMENT_SIZE, FLAG_LEAF, Header};
    use crate::page::Page;
    use proptest::prelude::*;

    const KEYS: usize = if cfg!(miri) { 12 } else { 60 };

    /// Encodes a leaf page with these keys and without values.
    fn leaf(keys: &[Vec<u8>]) -> Vec<u8> {
        let header = Header { id: 2, flags: FLAG_LEAF, count: keys.len() as u16, overflow: 0 };
        let (mut bytes, mut data) = (header.encode().to_vec(), Vec::new());
        for (i, key) in keys.iter().enumerate() {
            let offset = (keys.len() - i) * ELEMENT_SIZE + data.len();
            for field in [0, offset as u32, key.len() as u32, 0] {
                bytes.extend_from_slice(&field.to_le_bytes());
            }
            data.extend_from_slice(key);
        }
        bytes.extend_from_slice(&data);
        bytes
    }

    fn revision(main: u64, sub: u64) -> Vec<u8> {
        [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat()
    }

    #[test]
    fn a_counter_behind_a_prefix_gives_the_place() {
        let bounds = Bounds::new(&revision(7, 100), &revision(7, 120)).unwrap();
        assert_eq!(bounds.place(&revision(7, 113), 20), Some(13));
        assert!(!bounds.surround(&revision(110, 110)));
        let keys: Vec<_> = (0..40).map(|n| revision(n / 20, n % 20 * 16)).collect();
        let bytes = leaf(&keys);
        let page = Page::new(&bytes, 0, Header::decode(&bytes)).unwrap();
        assert_eq!([0, 40].map(|near| extrapolate(page, &revision(1, 50), near)), [None, Some(23)]);
    }

    proptest! {
        #![proptest_config(crate::cases(256))]

        #[test]
        fn a_guess_of_the_place_changes_nothing_but_the_way_there(
            keys in prop::collection::btree_set(prop_oneof![
                (0_u64..200).prop_map(|n| [&n.to_be_bytes()[..], b"_"].concat()),
                (0..2_u64, any::<u64>(), 0..64).prop_map(|(main, sub, shift)| revision(main, sub >> shift)),
                prop::collection::vec(any::<u8>(), 0..12),
            ], 1..KEYS),
            asked in prop_oneof![(0_u64..200).prop_map(|n| [&n.to_be_bytes()[..], b"_"].concat()), prop::collection::vec(any::<u8>(), 0..12)],
            bounds in prop::option::of((any::<u64>(), any::<u64>(), 0..64, 0..12_usize)),
        ) {
            let keys: Vec<_> = keys.into_iter().collect();
            let bytes = leaf(&keys);
            let page = Page::new(&bytes, 0, Header::decode(&bytes)).unwrap();
            let bounds = bounds.map(|(low, high, shift, skip)| Bounds { low: low >> shift, high: high >> shift, skip });
            for key in keys.iter().chain([&asked]) {
                let expected = match keys.binary_search(key) {
                    Ok(at) => (at, true),
                    Err(at) => (at, false),
                };
                prop_assert_eq!(page.search(key).unwrap(), expected);
                prop_assert_eq!(page.search_evenly(key, None).unwrap(), expected);
                prop_assert_eq!(page.search_evenly(key, bounds).unwrap(), expected);
                for guess in 0..=keys.len() {
                    prop_assert_eq!(search_from(page, key, guess), Some(expected));
                }
            }
        }

        #[test]
        fn keys_compare_as_bytes(a in prop::collection::vec(0_u8..3, 0..12), b in prop::collection::vec(0_u8..3, 0..12)) {
            prop_assert_eq!(compare(&a, &b), a.cmp(&b));
        }
    }
}
