//! An interval tree over byte strings: a B-tree of ranges in which a branch knows the highest range end below each child.
//!
//! A lookup compares the ends within one node independently of each other, so the processor loads their bytes at the same
//! time. A binary tree waits for memory at each of its levels.

use std::sync::Arc;

use crate::KeyRange;
use crate::index::{Entry, Members};

/// Maximum number of items in a node. Tests reach several levels with few ranges.
const ITEMS_MAX: usize = if cfg!(test) { 8 } else { 16 };
/// A node with fewer items is joined with its neighbour.
const ITEMS_MIN: usize = ITEMS_MAX / 4;

/// The interval tree, or one of its subtrees.
///
/// Invariants: the ranges ascend, all leaves have the same depth, and each node below the root has at least `ITEMS_MIN` items.
#[derive(Debug)]
pub(crate) enum IntervalTree {
    Leaf(Vec<Entry>),
    Branch(Vec<Child>),
}

use IntervalTree::{Branch, Leaf};

/// A subtree with its bounds.
#[derive(Debug)]
pub(crate) struct Child {
    /// Its lowest range.
    first: Arc<KeyRange>,
    /// One of its ranges with the highest end.
    furthest: Arc<KeyRange>,
    tree: IntervalTree,
}

impl Default for IntervalTree {
    fn default() -> Self {
        Leaf(Vec::new())
    }
}

impl IntervalTree {
    /// The entry of `range`, inserted if it does not exist.
    pub(crate) fn entry(&mut self, range: &Arc<KeyRange>) -> &mut Entry {
        if self.len() >= ITEMS_MAX {
            *self = Branch(vec![Child::of(std::mem::take(self))]);
        }
        let mut tree = self;
        loop {
            let children = match tree {
                Leaf(entries) => {
                    let at = position(entries, range).unwrap_or_else(|at| {
                        entries.insert(at, Entry::of(range));
                        at
                    });
                    return &mut entries[at];
                }
                Branch(children) => children,
            };
            // Full nodes are split on the way down, so that their parent has room.
            let mut at = child_for(children, range);
            if children[at].tree.len() >= ITEMS_MAX {
                split(children, at);
                at += usize::from(children[at + 1].first <= *range);
            }
            let child = &mut children[at];
            if at == 0 && *range < child.first {
                child.first = range.clone();
            }
            if range.outreaches(&child.furthest) {
                child.furthest = range.clone();
            }
            tree = &mut child.tree;
        }
    }

    /// Calls `change` with the values of `range`, if it is in the tree. Removes the range if no value is left.
    pub(crate) fn shrink(&mut self, range: &KeyRange, change: impl FnOnce(&mut Members)) {
        self.shrink_below(range, change);
        if let Branch(children) = self
            && children.len() == 1
        {
            *self = children.remove(0).tree;
        }
    }

    /// Calls `found` with the values of every range that contains `key`, in the order of the ranges, until it returns false.
    /// Returns whether all were visited.
    pub(crate) fn visit(&self, key: &[u8], found: &mut impl FnMut(&Members) -> bool) -> bool {
        match self {
            Leaf(entries) => entries[..entries.partition_point(|entry| entry.range.begin() <= key)]
                .iter()
                .all(|entry| !entry.range.ends_after(key) || found(&entry.members)),
            Branch(children) => children[..children.partition_point(|child| child.first.begin() <= key)]
                .iter()
                .all(|child| !child.furthest.ends_after(key) || child.tree.visit(key, found)),
        }
    }

    /// Returns the range if it was removed.
    fn shrink_below(&mut self, range: &KeyRange, change: impl FnOnce(&mut Members)) -> Option<Arc<KeyRange>> {
        let children = match self {
            Leaf(entries) => {
                let at = position(entries, range).ok()?;
                change(&mut entries[at].members);
                return entries[at].members.is_empty().then(|| entries.remove(at).range);
            }
            Branch(children) => children,
        };
        let at = child_for(children, range);
        let child = &mut children[at];
        let removed = child.tree.shrink_below(range, change)?;
        if child.tree.len() < ITEMS_MIN && children.len() > 1 {
            join(children, at.saturating_sub(1));
        } else if [&children[at].first, &children[at].furthest]
            .iter()
            .any(|bound| Arc::ptr_eq(bound, &removed))
        {
            children[at].refresh();
        }
        Some(removed)
    }

    /// The number of items in the top node.
    fn len(&self) -> usize {
        match self {
            Leaf(entries) => entries.len(),
            Branch(children) => children.len(),
        }
    }
}

impl Child {
    /// Finds the bounds of a tree that is not empty.
    fn of(tree: IntervalTree) -> Child {
        fn further<'a>(a: &'a Arc<KeyRange>, b: &'a Arc<KeyRange>) -> &'a Arc<KeyRange> {
            if b.outreaches(a) { b } else { a }
        }
        let (first, furthest) = match &tree {
            Leaf(entries) => (&entries[0].range, entries.iter().map(|entry| &entry.range).reduce(further)),
            Branch(children) => {
                (&children[0].first, children.iter().map(|child| &child.furthest).reduce(further))
            }
        };
        Child { first: first.clone(), furthest: furthest.unwrap_or(first).clone(), tree }
    }

    fn refresh(&mut self) {
        *self = Child::of(std::mem::take(&mut self.tree));
    }
}

/// The position of `range` in a leaf, or else the one at which it belongs.
fn position(entries: &[Entry], range: &KeyRange) -> Result<usize, usize> {
    entries.binary_search_by(|entry| (*entry.range).cmp(range))
}

/// The position of the child to which `range` belongs.
fn child_for(children: &[Child], range: &KeyRange) -> usize {
    children[1..].partition_point(|child| *child.first <= *range)
}

/// Moves the upper half of the child `at` to a new one behind it.
fn split(children: &mut Vec<Child>, at: usize) {
    let child = &mut children[at];
    let half = child.tree.len() / 2;
    let upper = match &mut child.tree {
        Leaf(entries) => Leaf(entries.split_off(half)),
        Branch(below) => Branch(below.split_off(half)),
    };
    child.refresh();
    children.insert(at + 1, Child::of(upper));
}

/// Joins the child `at` with the next one, and splits the result if it is too large.
fn join(children: &mut Vec<Child>, at: usize) {
    let upper = children.remove(at + 1).tree;
    match (&mut children[at].tree, upper) {
        (Leaf(entries), Leaf(upper)) => entries.extend(upper),
        (Branch(below), Branch(upper)) => below.extend(upper),
        _ => unreachable!("all leaves have the same depth"),
    }
    if children[at].tree.len() > ITEMS_MAX { split(children, at) } else { children[at].refresh() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Checks the invariants. Returns the depth, and appends the ranges.
    fn check(tree: &IntervalTree, ranges: &mut Vec<Arc<KeyRange>>) -> usize {
        assert!(tree.len() <= ITEMS_MAX);
        let children = match tree {
            Leaf(entries) => {
                ranges.extend(entries.iter().map(|entry| entry.range.clone()));
                return 0;
            }
            Branch(children) => children,
        };
        let depths = children.iter().map(|child| {
            let start = ranges.len();
            let depth = check(&child.tree, ranges);
            assert!(child.tree.len() >= ITEMS_MIN && Arc::ptr_eq(&child.first, &ranges[start]));
            assert!(ranges[start..].iter().any(|range| Arc::ptr_eq(range, &child.furthest)));
            assert!(!ranges[start..].iter().any(|range| range.outreaches(&child.furthest)));
            depth
        });
        let depths: BTreeSet<usize> = depths.collect();
        assert_eq!(depths.len(), 1);
        depths.into_iter().sum::<usize>() + 1
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// The tree grows to three or four levels, changes, and becomes empty again.
        #[test]
        fn the_tree_equals_a_sorted_set(steps in prop::collection::vec((1..=255_u8, 0..12_u8, any::<usize>()), 900)) {
            let (mut tree, mut model) = (IntervalTree::default(), BTreeSet::<Arc<KeyRange>>::new());
            for (step, (begin, len, choice)) in steps.into_iter().enumerate() {
                if step < 300 || step < 500 && choice % 2 == 0 {
                    // An end of 0 is unbounded.
                    let end = begin.checked_add(1 + len * len / 8).unwrap_or(0);
                    let range = Arc::new(KeyRange::new(&[begin], &[end]).unwrap());
                    tree.entry(&range).members = Members::from_slice(&[begin.into()]);
                    model.insert(range);
                } else if let Some(range) = model.iter().nth(choice / 2 % model.len().max(1)).cloned() {
                    tree.shrink(&range, Members::clear);
                    model.remove(&range);
                }
                let (mut ranges, mut found) = (Vec::new(), Vec::new());
                check(&tree, &mut ranges);
                prop_assert!(ranges.iter().eq(&model));
                tree.visit(&[begin], &mut |members| {
                    found.push(members[0]);
                    true
                });
                let expected = model.iter().filter(|range| range.contains(&[begin]));
                prop_assert_eq!(found, expected.map(|range| range.begin()[0].into()).collect::<Vec<u32>>());
            }
        }
    }
}
