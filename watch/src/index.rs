//! Index from keys to the watchers whose range contains them: a hash table for single keys, an interval tree for
//! ranges.
//!
//! It maps ranges to `u32` values. The order of results depends only on the sequence of operations.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;

use crate::KeyRange;
use crate::slab::Slab;
use crate::tree::IntervalTree;

/// The values of one range, ascending. Up to four are stored inline.
pub(crate) type Members = SmallVec<[u32; 4]>;

/// A range with its values.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) range: Arc<KeyRange>,
    pub(crate) members: Members,
}

impl Entry {
    /// Creates an entry without values.
    pub(crate) fn of(range: &Arc<KeyRange>) -> Entry {
        Entry { range: range.clone(), members: Members::new() }
    }
}

/// Maps ranges of keys to sets of `u32` values.
///
/// Insert, remove and lookup take O(log n + matches). Each value is stored at most once per range.
#[derive(Debug, Default)]
pub struct RangeIndex {
    points: Points,
    ranges: IntervalTree,
    len: usize,
}

impl RangeIndex {
    /// Creates an empty index.
    pub fn new() -> RangeIndex {
        RangeIndex::default()
    }

    /// Adds `value` to `range`. Returns whether it was not there before.
    pub fn insert(&mut self, range: &Arc<KeyRange>, value: u32) -> bool {
        self.insert_shared(&mut range.clone(), value)
    }

    /// Inserts like [`insert`](Self::insert), and replaces `range` with the index's own copy. Watchers of the same
    /// keys thus share one allocation.
    pub(crate) fn insert_shared(&mut self, range: &mut Arc<KeyRange>, value: u32) -> bool {
        let entry = match range.is_point() {
            true => self.points.entry(range),
            false => self.ranges.entry(range),
        };
        if !Arc::ptr_eq(range, &entry.range) {
            *range = entry.range.clone();
        }
        let Err(at) = entry.members.binary_search(&value) else { return false };
        entry.members.insert(at, value);
        self.len += 1;
        true
    }

    /// Removes `value` from `range`. Returns whether it was there.
    pub fn remove(&mut self, range: &KeyRange, value: u32) -> bool {
        let mut was_there = false;
        let mut remove = |members: &mut Members| {
            was_there = members.binary_search(&value).map(|at| members.remove(at)).is_ok();
        };
        if !range.is_point() {
            self.ranges.shrink(range, remove);
        } else if let Some(members) = self.points.members_mut(range.begin()) {
            remove(members);
            if members.is_empty() {
                self.points.remove(range.begin());
            }
        }
        self.len -= usize::from(was_there);
        was_there
    }

    /// Calls `found` with every value whose range contains `key`, once for each such range.
    pub fn for_each_match(&self, key: &[u8], mut found: impl FnMut(u32)) {
        if let Some(members) = self.points.members(key) {
            members.iter().copied().for_each(&mut found);
        }
        self.ranges.visit(key, &mut |members| {
            members.iter().copied().for_each(&mut found);
            true
        });
    }

    /// Whether any range contains `key`.
    pub fn matches(&self, key: &[u8]) -> bool {
        self.points.members(key).is_some() || !self.ranges.visit(key, &mut |_| false)
    }

    /// The number of values.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the index is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// Hash table of single keys. It stores slot numbers instead of entries, so an unused bucket takes only five bytes.
///
/// Invariant: the table refers to exactly the slots that are in use.
#[derive(Debug, Default)]
struct Points {
    /// Used only for lookups. Iteration would expose the random order of the hasher.
    table: HashTable<u32>,
    hasher: DefaultHashBuilder,
    slots: Slab<Entry>,
}

impl Points {
    fn members(&self, key: &[u8]) -> Option<&Members> {
        let slot = self.table.find(self.hasher.hash_one(key), |&slot| key_of(&self.slots, slot) == key)?;
        self.slots.get(*slot).map(|entry| &entry.members)
    }

    fn members_mut(&mut self, key: &[u8]) -> Option<&mut Members> {
        let slot = self.table.find(self.hasher.hash_one(key), |&slot| key_of(&self.slots, slot) == key)?;
        self.slots.get_mut(*slot).map(|entry| &mut entry.members)
    }

    /// The entry of `range`, inserted if it does not exist.
    fn entry(&mut self, range: &Arc<KeyRange>) -> &mut Entry {
        let Points { table, hasher, slots } = self;
        let hash = hasher.hash_one(range.begin());
        let found = table.find(hash, |&slot| key_of(slots, slot) == range.begin()).copied();
        let slot = found.unwrap_or_else(|| {
            let slot = slots.insert(Entry::of(range));
            table.insert_unique(hash, slot, |&slot| hasher.hash_one(key_of(slots, slot)));
            slot
        });
        slots.get_mut(slot).expect("the table names slots in use")
    }

    fn remove(&mut self, key: &[u8]) {
        let slots = &self.slots;
        if let Ok(entry) =
            self.table.find_entry(self.hasher.hash_one(key), |&slot| key_of(slots, slot) == key)
        {
            let (slot, _) = entry.remove();
            self.slots.remove(slot);
        }
    }
}

fn key_of(slots: &Slab<Entry>, slot: u32) -> &[u8] {
    slots.get(slot).expect("the table names slots in use").range.begin()
}
