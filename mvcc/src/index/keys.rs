//! A sorted list of byte strings in one buffer: the keys of a leaf, or the separators of an inner node.
//!
//! One buffer makes copying a node cheap. For each key, the node also stores its end and its *head*: the four bytes
//! after the common prefix of all keys. A search compares the heads, which are contiguous in memory. It therefore
//! waits for memory only twice: for the node, and for the one key with a matching head. Heads and ends are in separate
//! arrays, so that a search reads only the heads.

use std::ops::Range;

use smallvec::SmallVec;

/// Spare capacity after growing. It limits the number of reallocations at a small cost per key.
const SPARE_KEYS: usize = 4;
/// Maximum number of strings for which heads and ends are stored inline. Longer lists are valid but slower.
pub(super) const USUAL_LEN: usize = 64;

/// Sorted byte strings in one buffer.
///
/// Invariant: ends never decrease, the last one is `bytes.len()`, and the strings strictly ascend. All strings start
/// with the same `common` bytes, and each head is the [`head`] of the rest of the string.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    bytes: Vec<u8>,
    heads: SmallVec<[u32; USUAL_LEN]>,
    ends: SmallVec<[u32; USUAL_LEN]>,
    common: usize,
}

/// The first four bytes as a number with the same order. Missing bytes count as zero.
fn head(rest: &[u8]) -> u32 {
    match rest.first_chunk::<4>() {
        Some(four) => u32::from_be_bytes(*four),
        None => rest
            .iter()
            .fold(0, |head, byte| head << 8 | u32::from(*byte))
            .unbounded_shl(8 * (4 - rest.len() as u32)),
    }
}

/// Length of the common prefix of two strings.
fn common_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl Keys {
    /// A copy with room for `more` bytes.
    pub(super) fn with_room(&self, more: usize) -> Self {
        let mut bytes = Vec::with_capacity(self.bytes.len() + more);
        bytes.extend_from_slice(&self.bytes);
        Self {
            bytes,
            heads: SmallVec::from_slice(&self.heads),
            ends: SmallVec::from_slice(&self.ends),
            ..*self
        }
    }

    /// Adds the highest string without its head. Only [`take`](Self::take) makes the list valid again.
    pub(super) fn collect(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.heads.push(0);
        self.ends.push(u32::try_from(self.bytes.len()).expect("a node is shorter than 4 GiB"));
    }

    /// Moves the strings to a list without spare capacity. This list keeps its buffer.
    pub(super) fn take(&mut self) -> Self {
        self.rebuild_heads();
        let taken = self.with_room(0);
        self.bytes.clear();
        self.heads.clear();
        self.ends.clear();
        taken
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    fn start(&self, i: usize) -> usize {
        if i == 0 { 0 } else { self.ends[i - 1] as usize }
    }

    #[inline]
    pub(super) fn get(&self, i: usize) -> &[u8] {
        &self.bytes[self.start(i)..self.ends[i] as usize]
    }

    /// Positions of the strings with the same head as `key`. If the list contains `key`, it is one of them.
    #[inline]
    pub(super) fn alike(&self, key: &[u8]) -> Range<usize> {
        let wanted = head(key.get(self.common..).unwrap_or_default());
        // The counter has the width of a head, so the compiler can vectorise the comparison.
        let below = self.heads.iter().fold(0_u32, |below, head| below + u32::from(*head < wanted)) as usize;
        let alike = self.heads[below..].iter().take_while(|head| **head == wanted).count();
        below..below + alike
    }

    /// Returns `Ok` with the position of `key`, or `Err` with the position at which to insert it.
    #[inline]
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        if self.ends.is_empty() {
            return Err(0);
        }
        // Compare the heads first, while the processor still loads the strings.
        let Range { start: mut low, end: mut high } = self.alike(key);
        // A key with a different prefix, or one that ends within the common prefix, is below or above all strings.
        let shared = &self.bytes[..self.common];
        match key[..key.len().min(self.common)].cmp(shared) {
            std::cmp::Ordering::Less => return Err(0),
            std::cmp::Ordering::Greater => return Err(self.len()),
            std::cmp::Ordering::Equal => {}
        }
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.get(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Position of the first string that is not below `key`.
    pub(super) fn lower_bound(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }

    pub(super) fn push(&mut self, key: &[u8]) {
        self.insert(self.len(), key);
    }

    pub(super) fn insert(&mut self, i: usize, key: &[u8]) {
        let at = self.start(i);
        let common =
            if self.ends.is_empty() { key.len() } else { common_len(key, &self.bytes[..self.common]) };
        if self.bytes.capacity() - self.bytes.len() < key.len() {
            self.bytes.reserve_exact(SPARE_KEYS * key.len());
        }
        // Append the key and rotate it into place. This needs no further allocation.
        self.bytes.extend_from_slice(key);
        if i < self.len() {
            self.bytes[at..].rotate_right(key.len());
        }
        let len = u32::try_from(key.len()).expect("a key is shorter than 4 GiB");
        let end = u32::try_from(at).expect("a node is shorter than 4 GiB");
        self.heads.insert(i, head(&key[common..]));
        self.ends.insert(i, end);
        for end in &mut self.ends[i..] {
            *end += len;
        }
        if common != self.common {
            self.set_common(common);
        }
    }

    /// Replaces the first string by `key`, which must be below all strings.
    pub(super) fn lower_first(&mut self, key: &[u8]) {
        self.remove(0);
        self.insert(0, key);
    }

    /// Recomputes all heads for a common prefix of `common` bytes.
    fn set_common(&mut self, common: usize) {
        self.common = common;
        let mut start = 0;
        for (string_head, &end) in self.heads.iter_mut().zip(&self.ends) {
            *string_head = head(&self.bytes[start + common..end as usize]);
            start = end as usize;
        }
    }

    /// Recomputes the common prefix and all heads.
    fn rebuild_heads(&mut self) {
        let common = match self.len() {
            0 => 0,
            len => common_len(self.get(0), self.get(len - 1)),
        };
        self.set_common(common);
    }

    pub(super) fn remove(&mut self, i: usize) {
        let range = self.start(i)..self.ends[i] as usize;
        let len = range.len() as u32;
        self.bytes.drain(range);
        self.heads.remove(i);
        self.ends.remove(i);
        for end in &mut self.ends[i..] {
            *end -= len;
        }
    }

    /// Splits the list at `i` and returns the upper part. Neither part keeps spare capacity.
    pub(super) fn split_off(&mut self, i: usize) -> Self {
        let at = self.start(i);
        let bytes = self.bytes[at..].to_vec();
        let heads = SmallVec::from_slice(&self.heads[i..]);
        let ends = self.ends[i..].iter().map(|end| end - at as u32).collect();
        self.bytes.truncate(at);
        self.heads.truncate(i);
        self.ends.truncate(i);
        self.rebuild_heads();
        self.shrink();
        let mut rest = Self { bytes, heads, ends, common: 0 };
        rest.rebuild_heads();
        rest
    }

    pub(super) fn append(&mut self, other: &Self) {
        let base = self.bytes.len() as u32;
        self.bytes.reserve_exact(other.bytes.len());
        self.bytes.extend_from_slice(&other.bytes);
        self.heads.extend_from_slice(&other.heads);
        self.ends.extend(other.ends.iter().map(|end| end + base));
        self.rebuild_heads();
    }

    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.heads.shrink_to_fit();
        self.ends.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn strings(keys: &Keys) -> Vec<Vec<u8>> {
        (0..keys.len()).map(|i| keys.get(i).to_vec()).collect()
    }

    #[test]
    fn an_emptied_list_may_be_searched() {
        let mut keys = Keys::default();
        keys.push(b"key");
        keys.remove(0);
        assert_eq!(keys.search(b""), Err(0));
        assert_eq!(keys.search(b"key"), Err(0));
    }

    proptest! {
        #[test]
        fn it_is_a_sorted_list(ops in proptest::collection::vec((any::<bool>(), proptest::collection::vec(0u8..3, 0..8)), 0..80)) {
            let (mut keys, mut model) = (Keys::default(), Vec::<Vec<u8>>::new());
            for (insert, key) in ops {
                let (got, expected) = (keys.search(&key), model.binary_search(&key));
                prop_assert_eq!(got, expected);
                match (insert, got) {
                    (true, Err(at)) => {
                        keys.insert(at, &key);
                        model.insert(at, key);
                    }
                    (false, Ok(at)) => {
                        keys.remove(at);
                        model.remove(at);
                    }
                    _ => {}
                }
                prop_assert_eq!(strings(&keys), model.clone());
            }
            let middle = model.len() / 2;
            let mut left = keys;
            let right = left.split_off(middle);
            prop_assert_eq!(strings(&left), &model[..middle]);
            prop_assert_eq!(strings(&right), &model[middle..]);
            left.append(&right);
            prop_assert_eq!(strings(&left), model);
        }
    }
}
