//! Deadlines in the order of their times, with at most one per slot. They can be changed or removed in O(log n).
//!
//! The owner assigns slots to leases. They form a sorted linked list, and a B-tree finds the place for a time. A renewal
//! moves a lease from near the front to near the end, for which a heap would need its whole height.

use std::collections::BTreeMap;

/// The end of the list.
const NONE: u32 = u32::MAX;

/// One deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) at_ms: u64,
    pub(crate) slot: u32,
}

/// The place of a slot in the list.
#[derive(Debug, Clone, Copy)]
struct Link {
    at_ms: u64,
    /// The slot itself if it has no deadline.
    before: u32,
    after: u32,
}

/// The list. Deadlines with equal times are in the order in which they were set.
#[derive(Debug)]
pub(crate) struct Deadlines {
    links: Vec<Link>,
    first: u32,
    /// The last slot of each time.
    last_at: BTreeMap<u64, u32>,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self { links: Vec::new(), first: NONE, last_at: BTreeMap::new() }
    }
}

impl Deadlines {
    /// The earliest deadline.
    pub(crate) fn peek(&self) -> Option<Deadline> {
        self.links.get(self.first as usize).map(|link| Deadline { at_ms: link.at_ms, slot: self.first })
    }

    /// The deadline of `slot`.
    fn get(&self, slot: u32) -> Option<u64> {
        self.links.get(slot as usize).filter(|link| link.before != slot).map(|link| link.at_ms)
    }

    /// Sets or replaces the deadline of `slot`.
    pub(crate) fn set(&mut self, slot: u32, at_ms: u64) {
        self.remove(slot);
        let unused = self.links.len() as u32..=slot;
        self.links.extend(unused.map(|slot| Link { at_ms: 0, before: slot, after: NONE }));
        let before = match self.last_at.range_mut(..=at_ms).next_back() {
            Some((&time, last)) if time == at_ms => std::mem::replace(last, slot),
            earlier => {
                let before = earlier.map_or(NONE, |(_, last)| *last);
                self.last_at.insert(at_ms, slot);
                before
            }
        };
        let after = std::mem::replace(self.after_mut(before), slot);
        self.links[slot as usize] = Link { at_ms, before, after };
        if let Some(next) = self.links.get_mut(after as usize) {
            next.before = slot;
        }
    }

    /// Removes the deadline of `slot`, if it has one.
    pub(crate) fn remove(&mut self, slot: u32) {
        let Some(at_ms) = self.get(slot) else { return };
        let Link { before, after, .. } = self.links[slot as usize];
        self.links[slot as usize].before = slot;
        *self.after_mut(before) = after;
        if let Some(next) = self.links.get_mut(after as usize) {
            next.before = before;
            if next.at_ms == at_ms {
                return;
            }
        }
        match self.links.get(before as usize) {
            Some(previous) if previous.at_ms == at_ms => self.last_at.insert(at_ms, before),
            _ => self.last_at.remove(&at_ms),
        };
    }

    /// Removes all deadlines.
    pub(crate) fn clear(&mut self) {
        self.links.clear();
        self.last_at.clear();
        self.first = NONE;
    }

    /// The reference to the slot after `slot`, or to the first one for [`NONE`].
    fn after_mut(&mut self, slot: u32) -> &mut u32 {
        self.links.get_mut(slot as usize).map_or(&mut self.first, |link| &mut link.after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn pops_as_a_sorted_list_would(steps in prop::collection::vec((0u32..24, 0u64..20, 0u8..60), 0..200)) {
            let (mut deadlines, mut model) = (Deadlines::default(), Vec::<Deadline>::new());
            for (slot, at_ms, step) in steps {
                model.retain(|deadline| deadline.slot != slot && step > 0);
                match step {
                    0 => deadlines.clear(),
                    1..20 => deadlines.remove(slot),
                    _ => {
                        deadlines.set(slot, at_ms);
                        model.insert(model.partition_point(|it| it.at_ms <= at_ms), Deadline { at_ms, slot });
                    }
                }
                prop_assert_eq!(deadlines.get(slot), (step >= 20).then_some(at_ms));
                prop_assert_eq!(deadlines.peek(), model.first().copied());
            }
            for first in model {
                prop_assert_eq!(deadlines.peek(), Some(first));
                deadlines.remove(first.slot);
            }
            prop_assert!(deadlines.peek().is_none() && deadlines.last_at.is_empty());
        }
    }
}
