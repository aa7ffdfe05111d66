//! The histories of the keys in a leaf, with a copy of each key's newest revision.
//!
//! Histories are stored outside the node. The newest revision, which most reads need, is also stored in the node
//! itself. This saves one memory access per read.

use smallvec::SmallVec;

use super::keys::USUAL_LEN;
use super::slot::{KeyMeta, SUB_BITS, Slot};
use crate::Revision;

/// The newest revision of an existing key, packed into eight bytes. 0 for a deleted key and for a revision that does
/// not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Newest(u64);

impl Newest {
    fn of(slot: &Slot) -> Self {
        let last = slot.last();
        let (main, sub) = (last.main as u64, u64::from(last.sub));
        let fits = !last.tombstone && main < 1 << (u64::BITS - SUB_BITS) && sub < 1 << SUB_BITS;
        Self(if fits { main << SUB_BITS | sub } else { 0 })
    }

    #[inline]
    fn revision(self) -> Option<Revision> {
        let sub = self.0 & ((1 << SUB_BITS) - 1);
        (self.0 != 0).then(|| Revision::new((self.0 >> SUB_BITS) as i64, sub as i64))
    }
}

/// Histories in key order.
///
/// Invariant: both lists have the same length, and `newest[i]` is [`Newest::of`] `all[i]`.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    newest: SmallVec<[Newest; USUAL_LEN]>,
    all: Vec<Slot>,
}

/// The history of one key.
#[derive(Clone, Copy, Debug)]
pub(super) struct History<'a> {
    newest: Newest,
    pub(super) slot: &'a Slot,
}

impl History<'_> {
    /// Returns the same as [`Slot::revision_at`], but reads the slot only if necessary.
    #[inline]
    pub(super) fn revision_at(&self, main: i64) -> Option<Revision> {
        match self.newest.revision() {
            Some(newest) if newest.main <= main => Some(newest),
            _ => self.slot.revision_at(main),
        }
    }

    /// Returns the same as [`Slot::is_live`].
    #[inline]
    pub(super) fn is_live(&self) -> bool {
        self.newest != Newest::default() || self.slot.is_live()
    }

    pub(super) fn meta_at(&self, main: i64) -> Option<KeyMeta> {
        self.slot.meta_at(main)
    }
}

impl Slots {
    /// A copy with room for `more` histories.
    pub(super) fn with_room(&self, more: usize) -> Self {
        let mut all = Vec::with_capacity(self.all.len() + more);
        all.extend_from_slice(&self.all);
        Self { newest: SmallVec::from_slice(&self.newest), all }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    #[inline]
    pub(super) fn get(&self, i: usize) -> History<'_> {
        History { newest: self.newest[i], slot: &self.all[i] }
    }

    /// Prefetches the revisions while the search still waits for the heads of the keys.
    #[inline]
    pub(super) fn touch(&self) {
        let lines = self.newest.iter().step_by(8);
        std::hint::black_box(lines.fold(0, |all, newest| all | newest.0));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = History<'_>> {
        self.newest.iter().zip(&self.all).map(|(&newest, slot)| History { newest, slot })
    }

    pub(super) fn set(&mut self, i: usize, slot: Slot) {
        self.newest[i] = Newest::of(&slot);
        self.all[i] = slot;
    }

    /// Applies `change` to a history and updates the copy of its newest revision.
    pub(super) fn change<T>(&mut self, i: usize, change: impl FnOnce(&mut Slot) -> T) -> T {
        let result = change(&mut self.all[i]);
        self.newest[i] = Newest::of(&self.all[i]);
        result
    }

    pub(super) fn push(&mut self, slot: Slot) {
        self.newest.push(Newest::of(&slot));
        self.all.push(slot);
    }

    pub(super) fn insert(&mut self, i: usize, slot: Slot) {
        if self.all.len() == self.all.capacity() {
            self.all.reserve_exact(4);
        }
        self.newest.insert(i, Newest::of(&slot));
        self.all.insert(i, slot);
    }

    pub(super) fn remove(&mut self, i: usize) {
        self.newest.remove(i);
        self.all.remove(i);
    }

    /// Splits the list at `i` and returns the upper part.
    pub(super) fn split_off(&mut self, i: usize) -> Self {
        let rest =
            Self { newest: SmallVec::from_slice(&self.newest[i..]), all: self.all.drain(i..).collect() };
        self.newest.truncate(i);
        self.shrink();
        rest
    }

    pub(super) fn append(&mut self, other: &Self) {
        self.newest.extend_from_slice(&other.newest);
        self.all.reserve_exact(other.all.len());
        self.all.extend_from_slice(&other.all);
    }

    pub(super) fn shrink(&mut self) {
        self.newest.shrink_to_fit();
        self.all.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::super::slot::Revision32;
    use super::*;

    #[test]
    fn revisions_that_do_not_fit_are_found_in_the_history() {
        for (main, sub) in
            [(2, 0), (2, (1 << 23) - 1), (2, 1 << 23), ((1 << 41) - 1, 1), (1 << 41, 1), (i64::MAX, u32::MAX)]
        {
            let mut slots = Slots::default();
            slots.push(Slot::put(main, 1, Revision32 { main, sub }));
            let history = slots.get(0);
            assert_eq!(history.revision_at(i64::MAX), Some(Revision::new(main, sub.into())));
            assert_eq!(history.revision_at(main - 1), None);
            assert!(history.is_live());
        }
    }
}
