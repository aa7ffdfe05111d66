//! A counted copy-on-write B+tree from byte strings to key histories.
//!
//! A reader that holds the root `Arc` has an immutable snapshot. The writer changes a node in place if no snapshot
//! shares it; otherwise it copies the node and the path to it. Inner nodes store the number of existing keys below
//! each child, so counting a range visits only two paths, and a walk skips subtrees of deleted keys.
//!
//! This module implements the tree structure. Module `slot` implements the rules for revisions.

use std::ops::ControlFlow;
use std::sync::Arc;

use smallvec::{SmallVec, smallvec};

use super::deferred::{Deferred, Part};
use super::keys::{Keys, USUAL_LEN};
use super::slot::{Compacted, Slot};
use super::slots::{History, Slots};
use crate::Revision;

/// Maximum number of entries in a leaf, and of children in an inner node.
const WIDTH_MAX: usize = USUAL_LEN;
/// After a removal, smaller nodes are merged with a neighbour if possible.
const WIDTH_SMALL: usize = 16;
/// Maximum size of a node's keys in bytes. Larger nodes are split even if they have few entries, so that copying a
/// node stays cheap.
const BYTES_MAX: usize = 32 << 10;
/// Number of entries that the bulk builder puts into a node. The rest is space for later inserts.
const WIDTH_BUILT: usize = 56;

#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Leaf),
    Inner(Inner),
    /// Stands for a leaf or an inner node.
    Deferred(Deferred),
}

/// Invariant: `keys` and `slots` have the same length.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    keys: Keys,
    slots: Slots,
    /// See [`Node::last_deletion`].
    last_deletion: i64,
}

/// Invariants: the three lists have the same length, which is at least one. `live[i]` is the number of existing keys
/// below `nodes[i]`. Every key below `nodes[i]` is at or above `separators[i]` and below `separators[i + 1]`; the
/// first child may also contain lower keys.
#[derive(Debug)]
pub(super) struct Inner {
    separators: Keys,
    live: Vec<u64>,
    /// Stored inline, like the heads of the separators, because every search needs both.
    nodes: SmallVec<[Arc<Node>; USUAL_LEN]>,
    /// See [`Node::last_deletion`].
    last_deletion: i64,
}

impl Clone for Inner {
    fn clone(&self) -> Self {
        // Reads of the reference counts wait for memory together. Their increments would wait one by one.
        std::hint::black_box(self.nodes.iter().map(Arc::strong_count).max());
        Self {
            separators: self.separators.with_room(0),
            live: self.live.clone(),
            nodes: self.nodes.clone(),
            ..*self
        }
    }
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Leaf::default())
    }
}

/// Result of an insertion into a node.
struct Inserted {
    live_delta: i64,
    /// Main revision of the change if it is a deletion, or else 0.
    deletion: i64,
    /// The upper part of the node with its lowest key, if the node was split.
    split: Option<(Vec<u8>, Arc<Node>)>,
}

impl Inner {
    fn child_of(&self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(i) => i,
            Err(i) => i.saturating_sub(1),
        }
    }

    /// Whether all keys below a child are known to be deleted at the main revision `main`.
    #[inline]
    fn is_deleted_at(&self, child: usize, main: Option<i64>) -> bool {
        self.live[child] == 0 && main.is_some_and(|main| self.nodes[child].last_deletion() <= main)
    }

    /// Returns the child for an insertion, like [`child_of`](Self::child_of). A key below all separators goes to the
    /// first child and replaces its separator. Otherwise a later split of that child could create a separator below
    /// the first one, and separators would not ascend any more.
    fn child_for_insert(&mut self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(i) => i,
            Err(0) => {
                self.separators.lower_first(key);
                0
            }
            Err(i) => i - 1,
        }
    }
}

/// Prepares a node for a change: loads it if it is deferred, and copies it if a snapshot shares it.
fn make_mut(node: &mut Arc<Node>) -> &mut Node {
    if let Node::Deferred(deferred) = &**node {
        let loaded = deferred.node().clone();
        *node = loaded;
    }
    Arc::make_mut(node)
}

impl Node {
    /// The node itself, or the node that a deferred one stands for.
    fn loaded(&self) -> &Self {
        match self {
            Self::Deferred(deferred) => deferred.node(),
            _ => self,
        }
    }

    fn width(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.slots.len(),
            Self::Inner(inner) => inner.nodes.len(),
            Self::Deferred(deferred) => deferred.node().width(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.slots.is_empty(),
            Self::Inner(inner) => inner.nodes.len() == 1 && inner.nodes[0].is_empty(),
            Self::Deferred(deferred) => deferred.node().is_empty(),
        }
    }

    /// Number of existing keys below this node. In an inner node, this adds the counts of its children.
    pub(super) fn live(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.slots.iter().filter(History::is_live).count() as u64,
            Self::Inner(inner) => inner.live.iter().sum(),
            Self::Deferred(deferred) => deferred.live,
        }
    }

    /// An upper bound for the main revisions at which the deleted keys below this node were deleted.
    fn last_deletion(&self) -> i64 {
        match self {
            Self::Leaf(leaf) => leaf.last_deletion,
            Self::Inner(inner) => inner.last_deletion,
            Self::Deferred(deferred) => deferred.revision,
        }
    }

    /// Number of keys with a history, including deleted keys. Visits the whole tree.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.slots.len(),
            Self::Inner(inner) => inner.nodes.iter().map(|node| node.len()).sum(),
            Self::Deferred(deferred) => deferred.node().len(),
        }
    }

    /// The history of `key`.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<History<'_>> {
        let mut node = self;
        loop {
            match node {
                Self::Leaf(leaf) => return leaf.keys.search(key).ok().map(|i| leaf.slots.get(i)),
                Self::Inner(inner) => node = &inner.nodes[inner.child_of(key)],
                Self::Deferred(deferred) => node = deferred.node(),
            }
        }
    }

    /// Approximate [`get`](Self::get) that compares only the heads of the keys if they are unique. May return the
    /// history of another key or miss an existing one.
    #[inline]
    pub(super) fn guess(&self, key: &[u8]) -> Option<History<'_>> {
        let mut node = self;
        loop {
            match node {
                Self::Leaf(leaf) => {
                    leaf.slots.touch();
                    let alike = leaf.keys.alike(key);
                    let place =
                        if alike.len() > 1 { leaf.keys.search(key).ok() } else { alike.into_iter().next() };
                    return place.map(|i| leaf.slots.get(i));
                }
                Self::Inner(inner) => {
                    let alike = inner.separators.alike(key);
                    let child =
                        if alike.is_empty() { alike.start.saturating_sub(1) } else { inner.child_of(key) };
                    node = &inner.nodes[child];
                }
                Self::Deferred(deferred) => node = deferred.node(),
            }
        }
    }

    /// Number of existing keys below `key`.
    pub(super) fn live_below(&self, key: &[u8]) -> u64 {
        let (mut node, mut count) = (self, 0);
        if key.is_empty() {
            return 0;
        }
        loop {
            match node {
                Self::Leaf(leaf) => {
                    let at = leaf.keys.lower_bound(key);
                    return count + leaf.slots.iter().take(at).filter(History::is_live).count() as u64;
                }
                Self::Inner(inner) => {
                    let child = inner.child_of(key);
                    count += inner.live[..child].iter().sum::<u64>();
                    node = &inner.nodes[child];
                }
                Self::Deferred(deferred) => node = deferred.node(),
            }
        }
    }

    /// Visits the keys from `start` up to `end` (exclusive) in ascending order, until the visitor breaks. With `main`, it
    /// may omit keys that do not exist at that revision.
    pub(super) fn walk(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        main: Option<i64>,
        visit: &mut impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                leaf.slots.touch();
                for i in leaf.keys.lower_bound(start)..leaf.slots.len() {
                    let key = leaf.keys.get(i);
                    if end.is_some_and(|end| key >= end) {
                        return ControlFlow::Break(());
                    }
                    visit(key, leaf.slots.get(i))?;
                }
            }
            Self::Inner(inner) => {
                for i in inner.child_of(start)..inner.nodes.len() {
                    // Do not load a deferred part beyond the end.
                    if i > 0 && end.is_some_and(|end| inner.separators.get(i) >= end) {
                        return ControlFlow::Break(());
                    }
                    if !inner.is_deleted_at(i, main) {
                        inner.nodes[i].walk(start, end, main, visit)?;
                    }
                }
            }
            Self::Deferred(deferred) => deferred.node().walk(start, end, main, visit)?,
        }
        ControlFlow::Continue(())
    }

    /// Visits the same keys as [`walk`](Self::walk) in descending order.
    pub(super) fn walk_back(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        main: Option<i64>,
        visit: &mut impl FnMut(&[u8], History<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Self::Leaf(leaf) => {
                let upper = end.map_or(leaf.slots.len(), |end| leaf.keys.lower_bound(end));
                for i in (0..upper).rev() {
                    let key = leaf.keys.get(i);
                    if key < start {
                        return ControlFlow::Break(());
                    }
                    visit(key, leaf.slots.get(i))?;
                }
            }
            Self::Inner(inner) => {
                let upper = end.map_or(inner.nodes.len() - 1, |end| inner.child_of(end));
                for i in (0..=upper).rev() {
                    if !inner.is_deleted_at(i, main) {
                        inner.nodes[i].walk_back(start, end, main, visit)?;
                    }
                    if inner.separators.get(i) <= start {
                        return ControlFlow::Break(());
                    }
                }
            }
            Self::Deferred(deferred) => deferred.node().walk_back(start, end, main, visit)?,
        }
        ControlFlow::Continue(())
    }
}

/// Changes the history of `key` or creates it. `change` receives the existing history and modifies it, returning
/// `None`. For a new key it returns the first history.
pub(super) fn upsert(
    root: &mut Arc<Node>,
    key: &[u8],
    change: impl FnOnce(Option<&mut Slot>) -> Option<Slot>,
) {
    let inserted = upsert_below(root, key, change);
    if let Some((separator, right)) = inserted.split {
        let left = std::mem::take(root);
        let mut separators = Keys::default();
        separators.push(&lowest_key(&left));
        separators.push(&separator);
        let live = vec![left.live(), right.live()];
        let last_deletion = left.last_deletion().max(right.last_deletion());
        *root =
            Arc::new(Node::Inner(Inner { separators, live, nodes: smallvec![left, right], last_deletion }));
    }
}

fn upsert_below(
    node: &mut Arc<Node>,
    key: &[u8],
    change: impl FnOnce(Option<&mut Slot>) -> Option<Slot>,
) -> Inserted {
    // A plain copy of a shared leaf would be reallocated for a new key.
    if let Node::Leaf(leaf) = &**node
        && Arc::strong_count(node) > 1
    {
        let new = usize::from(leaf.keys.search(key).is_err());
        let copy =
            Leaf { keys: leaf.keys.with_room(new * key.len()), slots: leaf.slots.with_room(new), ..*leaf };
        *node = Arc::new(Node::Leaf(copy));
    }
    match make_mut(node) {
        Node::Leaf(leaf) => leaf.upsert(key, change),
        Node::Inner(inner) => {
            let child = inner.child_for_insert(key);
            let mut inserted = upsert_below(&mut inner.nodes[child], key, change);
            inner.live[child] = inner.live[child].wrapping_add_signed(inserted.live_delta);
            inner.last_deletion = inner.last_deletion.max(inserted.deletion);
            if let Some((separator, right)) = inserted.split.take() {
                let moved = right.live();
                inner.live[child] -= moved;
                inner.separators.insert(child + 1, &separator);
                inner.live.insert(child + 1, moved);
                inner.nodes.insert(child + 1, right);
                inserted.split = inner.split_if_wide(child + 1);
            }
            inserted
        }
        Node::Deferred(_) => unreachable!("the node was loaded"),
    }
}

/// Position at which to split a node after an insertion at `inserted_at`. Normally this is the middle. If keys arrive
/// in ascending order, only the new entry moves, so that full nodes remain.
fn cut(width: usize, inserted_at: usize) -> usize {
    if inserted_at == width - 1 { width - 1 } else { width / 2 }
}

impl Leaf {
    fn upsert(&mut self, key: &[u8], change: impl FnOnce(Option<&mut Slot>) -> Option<Slot>) -> Inserted {
        match self.keys.search(key) {
            Ok(i) => {
                let (was_live, is_live, deletion) = self.slots.change(i, |slot| {
                    let was_live = slot.is_live();
                    let fresh = change(Some(slot));
                    assert!(fresh.is_none(), "a present key keeps its history");
                    (was_live, slot.is_live(), slot.deletion())
                });
                self.last_deletion = self.last_deletion.max(deletion);
                Inserted { live_delta: i64::from(is_live) - i64::from(was_live), deletion, split: None }
            }
            Err(i) => {
                let Some(slot) = change(None) else {
                    return Inserted { live_delta: 0, deletion: 0, split: None };
                };
                let (live_delta, deletion) = (i64::from(slot.is_live()), slot.deletion());
                self.last_deletion = self.last_deletion.max(deletion);
                self.keys.insert(i, key);
                self.slots.insert(i, slot);
                Inserted { live_delta, deletion, split: self.split_if_wide(i) }
            }
        }
    }

    fn split_if_wide(&mut self, inserted_at: usize) -> Option<(Vec<u8>, Arc<Node>)> {
        let width = self.slots.len();
        if width < 2 || (width <= WIDTH_MAX && self.keys.byte_len() <= BYTES_MAX) {
            return None;
        }
        let at = cut(width, inserted_at);
        let keys = self.keys.split_off(at);
        let slots = self.slots.split_off(at);
        Some((keys.get(0).to_vec(), Arc::new(Node::Leaf(Self { keys, slots, ..*self }))))
    }
}

impl Inner {
    fn split_if_wide(&mut self, inserted_at: usize) -> Option<(Vec<u8>, Arc<Node>)> {
        let width = self.nodes.len();
        if width < 4 || (width <= WIDTH_MAX && self.separators.byte_len() <= BYTES_MAX) {
            return None;
        }
        let at = cut(width, inserted_at);
        let separators = self.separators.split_off(at);
        let live = self.live.drain(at..).collect();
        let nodes = self.nodes.drain(at..).collect();
        self.live.shrink_to_fit();
        self.nodes.shrink_to_fit();
        Some((separators.get(0).to_vec(), Arc::new(Node::Inner(Self { separators, live, nodes, ..*self }))))
    }
}

fn lowest_key(node: &Node) -> Vec<u8> {
    match node {
        Node::Leaf(leaf) if leaf.slots.is_empty() => Vec::new(),
        Node::Leaf(leaf) => leaf.keys.get(0).to_vec(),
        Node::Inner(inner) => lowest_key(&inner.nodes[0]),
        Node::Deferred(deferred) => lowest_key(deferred.node()),
    }
}

/// Compacts the keys from `cursor` to the end of their leaf. Returns the lowest possible key of the next leaf, or
/// `None` after the last one. Kept revisions up to `main` are passed to `keep`; see [`Slot::compact`]. The number of
/// existing keys does not change, because only deleted keys are removed.
pub(super) fn compact_leaf(
    root: &mut Arc<Node>,
    cursor: &[u8],
    main: i64,
    keep: &mut impl FnMut(Revision),
) -> Option<Vec<u8>> {
    let (leaf, next) = leaf_of(root, cursor);
    let edits: Vec<(usize, Compacted)> = leaf
        .slots
        .iter()
        .enumerate()
        .skip(leaf.keys.lower_bound(cursor))
        .map(|(i, history)| (i, history.slot.compact(main, &mut *keep)))
        .filter(|(_, compacted)| !matches!(compacted, Compacted::Unchanged))
        .collect();
    if !edits.is_empty() {
        edit_leaf(root, cursor, edits, 0);
        collapse(root);
    }
    next
}

/// Removes the changes of `key` after the main revision `main`.
pub(super) fn revert(root: &mut Arc<Node>, key: &[u8], main: i64) {
    let (leaf, _) = leaf_of(root, key);
    let Ok(i) = leaf.keys.search(key) else { return };
    let history = leaf.slots.get(i);
    let live_delta = i64::from(history.revision_at(main).is_some()) - i64::from(history.is_live());
    let edits = vec![(i, history.slot.until(main))];
    edit_leaf(root, key, edits, live_delta);
    collapse(root);
}

/// The leaf for `key`, and the separator of the next leaf.
fn leaf_of<'a>(root: &'a Node, key: &[u8]) -> (&'a Leaf, Option<Vec<u8>>) {
    let (mut node, mut next) = (root, None);
    loop {
        match node {
            Node::Leaf(leaf) => return (leaf, next.map(<[u8]>::to_vec)),
            Node::Inner(inner) => {
                let child = inner.child_of(key);
                if child + 1 < inner.nodes.len() {
                    next = Some(inner.separators.get(child + 1));
                }
                node = &inner.nodes[child];
            }
            Node::Deferred(deferred) => node = deferred.node(),
        }
    }
}

fn edit_leaf(node: &mut Arc<Node>, cursor: &[u8], edits: Vec<(usize, Compacted)>, live_delta: i64) {
    match make_mut(node) {
        Node::Leaf(leaf) => {
            for (i, edit) in edits.into_iter().rev() {
                match edit {
                    Compacted::Unchanged => {}
                    Compacted::Cut(slot) => leaf.slots.set(i, slot),
                    Compacted::Gone => {
                        leaf.keys.remove(i);
                        leaf.slots.remove(i);
                    }
                }
            }
            leaf.keys.shrink();
            leaf.slots.shrink();
        }
        Node::Inner(inner) => {
            let child = inner.child_of(cursor);
            edit_leaf(&mut inner.nodes[child], cursor, edits, live_delta);
            inner.live[child] = inner.live[child].wrapping_add_signed(live_delta);
            inner.tidy(child);
        }
        Node::Deferred(_) => unreachable!("the node was loaded"),
    }
}

impl Inner {
    /// Removes `child` if it is empty, or merges it with a neighbour if both are small.
    fn tidy(&mut self, child: usize) {
        // An inner node must have at least one child, so keep an only child even if it is empty. The parent removes
        // the whole node instead.
        if self.nodes.len() == 1 || self.nodes[child].width() >= WIDTH_SMALL {
            return;
        }
        if self.nodes[child].is_empty() {
            return self.remove(child);
        }
        let left = if child + 1 < self.nodes.len() { child } else { child - 1 };
        if self.nodes[left].width() + self.nodes[left + 1].width() > WIDTH_MAX - WIDTH_SMALL {
            return;
        }
        let right = self.nodes[left + 1].clone();
        match (make_mut(&mut self.nodes[left]), right.loaded()) {
            (Node::Leaf(a), Node::Leaf(b)) => {
                a.keys.append(&b.keys);
                a.slots.append(&b.slots);
                a.last_deletion = a.last_deletion.max(b.last_deletion);
            }
            (Node::Inner(a), Node::Inner(b)) => {
                a.separators.append(&b.separators);
                a.live.extend_from_slice(&b.live);
                a.nodes.extend(b.nodes.iter().cloned());
                a.last_deletion = a.last_deletion.max(b.last_deletion);
            }
            _ => unreachable!("neighbours have the same height"),
        }
        self.live[left] += self.live[left + 1];
        self.remove(left + 1);
    }

    fn remove(&mut self, child: usize) {
        self.separators.remove(child);
        self.live.remove(child);
        self.nodes.remove(child);
    }
}

/// Removes inner nodes with a single child from the top of the tree.
fn collapse(root: &mut Arc<Node>) {
    while let Node::Inner(inner) = &**root
        && inner.nodes.len() == 1
    {
        let only = inner.nodes[0].clone();
        *root = only;
    }
}

/// Loads the first deferred part from `cursor` on. Returns a key that leads to it, or `None` if there is no such part.
pub(super) fn load_next(node: &Node, cursor: &[u8]) -> Option<Vec<u8>> {
    match node {
        Node::Leaf(_) => None,
        Node::Inner(inner) if matches!(*inner.nodes[0], Node::Leaf(_)) => None,
        Node::Inner(inner) => (inner.child_of(cursor)..inner.nodes.len()).find_map(|i| {
            let lowest = if i == 0 { b"" } else { inner.separators.get(i) };
            load_next(&inner.nodes[i], cursor.max(lowest))
        }),
        Node::Deferred(deferred) => {
            deferred.node();
            Some(cursor.to_vec())
        }
    }
}

/// Replaces the deferred part that contains `key` by the node that it stands for.
pub(super) fn settle(node: &mut Arc<Node>, key: &[u8]) {
    if let Node::Inner(inner) = make_mut(node)
        && !matches!(*inner.nodes[0], Node::Leaf(_))
    {
        let child = inner.child_of(key);
        settle(&mut inner.nodes[child], key);
    }
}

/// Builds a tree from entries in ascending order, without searches.
#[derive(Debug, Default)]
pub(super) struct Builder {
    leaf: Leaf,
    done: Vec<(Vec<u8>, Arc<Node>)>,
}

impl Builder {
    pub(super) fn push(&mut self, key: &[u8], slot: Slot) {
        if self.leaf.slots.len() >= WIDTH_BUILT
            || (!self.leaf.slots.is_empty() && self.leaf.keys.byte_len() + key.len() > BYTES_MAX)
        {
            self.finish_leaf();
        }
        self.leaf.last_deletion = self.leaf.last_deletion.max(slot.deletion());
        if self.leaf.slots.is_empty() {
            self.leaf.slots = self.leaf.slots.with_room(WIDTH_BUILT);
        }
        self.leaf.keys.collect(key);
        self.leaf.slots.push(slot);
    }

    fn finish_leaf(&mut self) {
        let Leaf { keys, slots, last_deletion } = &mut self.leaf;
        if slots.is_empty() {
            return;
        }
        let mut leaf = Leaf {
            keys: keys.take(),
            slots: std::mem::take(slots),
            last_deletion: std::mem::take(last_deletion),
        };
        leaf.slots.shrink();
        self.done.push((leaf.keys.get(0).to_vec(), Arc::new(Node::Leaf(leaf))));
    }

    /// Appends the entries of another builder, which must all be higher.
    pub(super) fn append(&mut self, mut other: Self) {
        self.finish_leaf();
        other.finish_leaf();
        self.done.append(&mut other.done);
    }

    pub(super) fn finish(mut self) -> Arc<Node> {
        self.finish_leaf();
        join(self.done)
    }

    /// Creates parts of equal height. If `single` is set, creates exactly one, which may be wider than usual.
    pub(super) fn finish_parts(mut self, first: &[u8], single: bool) -> Vec<Part> {
        self.finish_leaf();
        if self.done.is_empty() {
            self.done.push((first.to_vec(), Arc::default()));
        }
        let width = if single { self.done.len() } else { WIDTH_BUILT };
        let parts = self.done.chunks(width).map(inner_of);
        parts.map(|(first, node)| Part { first, node }).collect()
    }
}

/// Builds the inner nodes above nodes of equal height.
pub(super) fn join(mut level: Vec<(Vec<u8>, Arc<Node>)>) -> Arc<Node> {
    while level.len() > 1 {
        level = level.chunks(WIDTH_BUILT).map(inner_of).collect();
    }
    level.pop().map(|(_, node)| node).unwrap_or_default()
}

fn inner_of(children: &[(Vec<u8>, Arc<Node>)]) -> (Vec<u8>, Arc<Node>) {
    let mut separators = Keys::default();
    for (key, _) in children {
        separators.push(key);
    }
    separators.shrink();
    let live = children.iter().map(|(_, node)| node.live()).collect();
    let nodes = children.iter().map(|(_, node)| node.clone()).collect();
    let last_deletion = children.iter().map(|(_, node)| node.last_deletion()).fold(0, i64::max);
    (children[0].0.clone(), Arc::new(Node::Inner(Inner { separators, live, nodes, last_deletion })))
}

#[cfg(test)]
impl Node {
    /// Checks all invariants and panics if one is violated. Returns the height of the tree.
    pub(super) fn check(&self) -> usize {
        match self {
            Self::Leaf(leaf) => {
                assert_eq!(leaf.keys.len(), leaf.slots.len());
                for i in 1..leaf.keys.len() {
                    assert!(leaf.keys.get(i - 1) < leaf.keys.get(i), "keys rise");
                }
                1
            }
            Self::Inner(inner) => {
                assert_eq!(inner.nodes.len(), inner.live.len());
                assert_eq!(inner.nodes.len(), inner.separators.len());
                let heights: Vec<_> = inner.nodes.iter().map(|node| node.check()).collect();
                assert!(heights.windows(2).all(|pair| pair[0] == pair[1]), "all leaves are equally deep");
                for (i, node) in inner.nodes.iter().enumerate() {
                    assert_eq!(inner.live[i], node.live(), "live keys under child {i}");
                    let _ = node.walk(b"", None, None, &mut |key, history| {
                        assert!(
                            history.slot.deletion() <= node.last_deletion(),
                            "last deletion under child {i}"
                        );
                        assert!(i == 0 || key >= inner.separators.get(i), "separator {i}");
                        assert!(
                            i + 1 == inner.nodes.len() || key < inner.separators.get(i + 1),
                            "separator {}",
                            i + 1
                        );
                        ControlFlow::Continue(())
                    });
                }
                heights[0] + 1
            }
            Self::Deferred(deferred) => {
                assert_eq!(deferred.live, deferred.node().live(), "live keys of a deferred part");
                deferred.node().check()
            }
        }
    }
}
