//! Leaf hints: estimate the leaf of a key without reading the branches above it.
//!
//! In a large tree, only the upper pages stay in the CPU cache. A lookup waits for the lowest branch and then for the
//! leaf. Ascending keys fill the leaves evenly, and one commit writes these leaves next to each other. So the result
//! of one lookup allows an estimate of the leaf for nearby keys, which can then be prefetched.
//!
//! Lookups of random keys in a file with 1 million revisions take 11 to 33 % less time with the hints.
//!
//! The hints may be outdated. They are used only for prefetching, never for reading.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::search::{Bounds, number};

/// Number of keys that share a hint. Keys are compared by the numbers of their [`Bounds`].
const SPAN: u64 = 1024;
/// Number of hints, sufficient for a few million keys.
const HINTS: u64 = 8192;
/// From this value on, the counter at the end of a key is its number. Keys with its prefix then fill whole leaves.
const COUNTER_MIN: u64 = 16;

/// The hints for one file: one [`Hint`] per span of keys, found by the low bits of the span's number. Allocated at the
/// first use.
#[derive(Debug, Default)]
pub(crate) struct LeafHints(OnceLock<Box<[AtomicU64]>>);

/// The hint for a span of keys. It assumes that the leaves of the span are consecutive pages with equal numbers of
/// keys.
#[derive(Clone, Copy, Debug)]
struct Hint {
    /// The leaf with the first key of the span.
    first: u32,
    /// Number of keys per leaf; 0 if there is no hint.
    keys: u8,
    /// Number of keys in the first leaf that precede the span.
    before: u8,
    /// High bits of the number of the span.
    tag: u16,
}

impl Hint {
    fn unpack(bits: u64) -> Self {
        Self {
            first: bits as u32,
            keys: (bits >> 32) as u8,
            before: (bits >> 40) as u8,
            tag: (bits >> 48) as u16,
        }
    }

    fn pack(self) -> u64 {
        u64::from(self.first)
            | u64::from(self.keys) << 32
            | u64::from(self.before) << 40
            | u64::from(self.tag) << 48
    }
}

/// The number of a key, the length of the prefix before it, and the index and tag of its hint.
#[inline]
fn place(key: &[u8]) -> Option<(u64, usize, usize, u16)> {
    let (first, last) = (number(key)?, u64::from_be_bytes(*key.last_chunk()?));
    let (number, skip, span) = if key.len() >= 16 && (COUNTER_MIN..1 << 32).contains(&last) {
        // The factor spreads the prefixes over the hints.
        (last, key.len() - 8, (first.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) + last / SPAN)
    } else {
        (first, 0, first / SPAN)
    };
    Some((number, skip, (span % HINTS) as usize, (span / HINTS) as u16))
}

impl LeafHints {
    /// The expected leaf of `key`, and the bounds of the keys in it.
    #[inline]
    pub(crate) fn expected(&self, key: &[u8]) -> Option<(u64, Bounds)> {
        let hints = self.0.get()?;
        let (number, skip, place, tag) = place(key)?;
        let hint = Hint::unpack(hints[place].load(Ordering::Relaxed));
        if hint.keys == 0 || hint.tag != tag {
            return None;
        }
        let (offset, keys) = ((number % SPAN) as u32 + u32::from(hint.before), u32::from(hint.keys));
        let low = number.saturating_sub(u64::from(offset % keys));
        Some((
            u64::from(hint.first.wrapping_add(offset / keys)),
            Bounds::numbers(low, low.saturating_add(keys.into())).behind(skip),
        ))
    }

    /// Records that `key` was searched in `leaf`, with keys within `bounds`.
    #[inline]
    pub(crate) fn remember(&self, key: &[u8], leaf: u64, bounds: Bounds) {
        let (Some((number, skip, place, tag)), Ok(keys @ 1..)) = (place(key), u8::try_from(bounds.width()))
        else {
            return;
        };
        let Some(low) = bounds.low(skip) else { return };
        // Distance from the start of the span to the first key of the leaf, in either direction.
        let start = number - number % SPAN;
        let (ahead, back) = (low.saturating_sub(start), start.saturating_sub(low));
        let leaves = ahead.div_ceil(keys.into());
        // Damaged branches can have arbitrary bounds.
        let before = leaves.wrapping_mul(keys.into()).wrapping_sub(ahead).wrapping_add(back);
        let first = leaf.checked_sub(leaves).map(u32::try_from);
        if let (Some(Ok(first)), Ok(before)) = (first, u8::try_from(before)) {
            let hints = self.0.get_or_init(|| (0..HINTS).map(|_| AtomicU64::new(0)).collect());
            hints[place].store(Hint { first, keys, before, tag }.pack(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lookup_gives_a_hint_for_nearby_keys() {
        let leaf_hints = LeafHints::default();
        let start = 0xabcd * SPAN * HINTS;
        let key = |n: u64| (start + n).to_be_bytes();
        assert!(leaf_hints.expected(&key(500)).is_none());
        // Leaves with eleven keys each. One of them starts seven keys before the span.
        for seen in [0, 1, 40, 92] {
            let low = start + 11 * seen - 7;
            leaf_hints.remember(&key(11 * seen), 300 + seen, Bounds::numbers(low, low + 11));
            for (n, leaf, place) in [(0, 300, 7), (3, 300, 10), (4, 301, 0), (1023, 393, 7)] {
                let (found, bounds) = leaf_hints.expected(&key(n)).expect("a hint");
                assert_eq!((found, bounds.place(&key(n), 11)), (leaf, Some(place)), "{n} after {seen}");
            }
        }
        assert!(leaf_hints.expected(&key(SPAN)).is_none(), "another span");
        assert!(leaf_hints.expected(&key(SPAN * HINTS)).is_none(), "another span with the same place");
        assert!(leaf_hints.expected(b"short").is_none());
    }

    #[test]
    fn each_prefix_has_its_own_hints_for_a_counter() {
        let leaf_hints = LeafHints::default();
        let key = |prefix: u64, counter: u64| [prefix.to_be_bytes(), counter.to_be_bytes()].concat();
        leaf_hints.remember(&key(7, 105), 300, Bounds::new(&key(7, 100), &key(7, 110)).expect("numbers"));
        let (leaf, bounds) = leaf_hints.expected(&key(7, 523)).expect("a hint");
        assert_eq!((leaf, bounds.place(&key(7, 523), 10)), (342, Some(3)));
        assert!(leaf_hints.expected(&key(8, 523)).is_none());
    }
}
