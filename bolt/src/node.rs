//! Nodes: pages that were opened for changes. The sorted elements refer to keys and values by [`Span`]s. As long as an
//! [`Overlay`] is sufficient, the node uses that instead.

use std::ops::Range;

use crate::error::Result;
use crate::format::{ELEMENT_SIZE, HEADER_SIZE};
use crate::free_set::Run;
use crate::memory::{KEPT, Memory, Span};
use crate::overlay::Overlay;
use crate::page::Page;
use crate::search::{Bounds, Keys};

/// Minimum number of elements per page after a split.
pub(crate) const MIN_KEYS_PER_PAGE: usize = 2;

/// Index of a node in its tree; [`NONE`] if there is no node.
pub(crate) type NodeId = u32;
pub(crate) const NONE: NodeId = u32::MAX;
/// Maximum length of an element list that is kept for reuse. A page of 4 KiB has fewer elements.
const KEPT_ROOM: usize = 256;

/// An element of a leaf or branch node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inode {
    pub(crate) key: Span,
    /// Leaf: the value. Branch: `position` is the page ID of the child.
    pub(crate) value: Span,
    /// Leaf: the flags of the element.
    pub(crate) flags: u32,
    /// Branch: the node of the child, if it was opened.
    pub(crate) child: NodeId,
}

impl Inode {
    pub(crate) fn leaf(key: Span, value: Span, flags: u32) -> Self {
        Self { key, value, flags, child: NONE }
    }

    pub(crate) fn branch(key: Span, page: u64) -> Self {
        Self { key, value: Span { position: page, len: 0 }, flags: 0, child: NONE }
    }

    /// Element `i` of a page (`i < len`).
    #[inline]
    pub(crate) fn in_page(page: &Page<'_>, i: usize) -> Result<Self> {
        if page.is_leaf() {
            let e = page.leaf(i)?;
            Ok(Self::leaf(Span::in_page(page, e.key), Span::in_page(page, e.value), e.flags))
        } else {
            Ok(Self::branch(Span::in_page(page, page.key(i)?), page.child(i)))
        }
    }

    /// Number of bytes that the element takes in a page.
    pub(crate) fn size(&self) -> usize {
        ELEMENT_SIZE + self.key.len as usize + self.value.len as usize
    }
}

/// An opened page.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) is_leaf: bool,
    /// The page from which the node was read. It is freed when the transaction commits.
    pub(crate) old: Option<Run>,
    /// Whether an element was deleted, so that the node may have to be merged with a sibling.
    pub(crate) unbalanced: bool,
    elements: Elements,
}

#[derive(Debug)]
enum Elements {
    List(Vec<Inode>),
    Page(Overlay),
}

impl Node {
    pub(crate) fn empty_leaf() -> Self {
        Self { is_leaf: true, old: None, unbalanced: false, elements: Elements::List(Vec::new()) }
    }

    /// Opens a page. A page with overflow pages is converted to a list at once, because a small change may require a
    /// split.
    pub(crate) fn open(page: &Page<'_>) -> Result<Self> {
        let elements = if page.pages() == 1 {
            Elements::Page(Overlay::new(page))
        } else {
            Elements::List((0..page.len()).map(|i| Inode::in_page(page, i)).collect::<Result<_>>()?)
        };
        let old = Some(Run { start: page.id(), len: page.pages() });
        Ok(Self { is_leaf: page.is_leaf(), old, unbalanced: false, elements })
    }

    /// Opens an inline bucket, which has no page of its own.
    pub(crate) fn open_inline(page: &Page<'_>) -> Result<Self> {
        let inodes = (0..page.len()).map(|i| Inode::in_page(page, i)).collect::<Result<_>>()?;
        Ok(Self { elements: Elements::List(inodes), ..Self::empty_leaf() })
    }

    pub(crate) fn len(&self) -> usize {
        match &self.elements {
            Elements::List(inodes) => inodes.len(),
            Elements::Page(overlay) => overlay.len(),
        }
    }

    /// Element `i` (`i < len`).
    #[inline]
    pub(crate) fn inode(&self, memory: &Memory, i: usize) -> Result<Inode> {
        match &self.elements {
            Elements::List(inodes) => Ok(inodes[i]),
            Elements::Page(overlay) => overlay.inode(memory, i),
        }
    }

    /// Converts the elements to a list, which allows any changes.
    pub(crate) fn list(&mut self, memory: &mut Memory) -> Result<&mut Vec<Inode>> {
        if let Elements::Page(overlay) = &self.elements {
            let mut inodes = memory.spare.take(self.is_leaf, overlay.len() + 2);
            overlay.list(&mut inodes, memory)?;
            self.elements = Elements::List(inodes);
        }
        let Elements::List(inodes) = &mut self.elements else { unreachable!("made above") };
        Ok(inodes)
    }

    /// Inserts an element before element `index` of a leaf, or replaces that element if `exact`.
    pub(crate) fn put(&mut self, memory: &mut Memory, index: usize, exact: bool, inode: Inode) -> Result<()> {
        if let Elements::Page(overlay) = &mut self.elements
            && overlay.change(index, exact, Some(inode))
        {
            return Ok(());
        }
        let inodes = self.list(memory)?;
        if exact {
            inodes[index] = inode;
        } else {
            inodes.insert(index, inode);
        }
        Ok(())
    }

    /// Removes element `index` of a leaf. Returns whether the leaf may have become too small.
    pub(crate) fn remove(&mut self, memory: &mut Memory, index: usize) -> Result<bool> {
        if let Elements::Page(overlay) = &mut self.elements
            && overlay.change(index, true, None)
        {
            // The elements were just searched and are still in the cache. When the tree is merged later, they would
            // have to be loaded again.
            return self.underfilled(memory);
        }
        self.list(memory)?.remove(index);
        Ok(true)
    }

    /// Number of bytes that the node takes in a page.
    pub(crate) fn size(&self, memory: &Memory) -> Result<usize> {
        match &self.elements {
            Elements::List(inodes) => Ok(size_of_page(inodes)),
            Elements::Page(overlay) => overlay.size(memory),
        }
    }

    /// Whether the node uses less than a quarter of a page or has too few keys.
    pub(crate) fn underfilled(&self, memory: &Memory) -> Result<bool> {
        let min_keys = if self.is_leaf { 1 } else { MIN_KEYS_PER_PAGE };
        Ok(self.len() < min_keys || self.size(memory)? <= memory.snapshot.page_size() / 4)
    }

    /// The page of child `index`. If the child was opened, this is its original page.
    pub(crate) fn child_page(&self, memory: &Memory, index: usize) -> u64 {
        match &self.elements {
            Elements::List(inodes) => inodes[index].value.position,
            Elements::Page(overlay) => overlay.page(memory).child(index),
        }
    }

    /// The node of child `index`, if it was opened.
    pub(crate) fn child(&self, index: usize) -> NodeId {
        match &self.elements {
            Elements::List(inodes) => inodes[index].child,
            Elements::Page(overlay) => overlay.child(index),
        }
    }

    pub(crate) fn set_child(&mut self, index: usize, child: NodeId) {
        match &mut self.elements {
            Elements::List(inodes) => inodes[index].child = child,
            Elements::Page(overlay) => overlay.set_child(index, child),
        }
    }

    /// The first opened child at or after `index`, with its index.
    pub(crate) fn next_opened(&self, index: usize) -> Option<(usize, NodeId)> {
        match &self.elements {
            Elements::List(inodes) => {
                let mut children = inodes.iter().map(|inode| inode.child).enumerate().skip(index);
                children.find(|&(_, child)| child != NONE)
            }
            Elements::Page(overlay) => overlay.next_opened(index),
        }
    }

    /// Appends some of the elements to a list.
    pub(crate) fn extend(&self, list: &mut Vec<Inode>, memory: &Memory, range: Range<usize>) -> Result<()> {
        match &self.elements {
            Elements::List(inodes) => list.extend_from_slice(&inodes[range]),
            Elements::Page(overlay) => return overlay.extend(list, memory, range),
        }
        Ok(())
    }

    /// Whether the last key is below `key`.
    pub(crate) fn ends_before(&self, memory: &Memory, key: &[u8]) -> Result<bool> {
        match &self.elements {
            Elements::List(inodes) => Ok(inodes.last().is_some_and(|last| memory.bytes(last.key) < key)),
            Elements::Page(overlay) => Ok(overlay.len() > 0 && overlay.key(memory, overlay.len() - 1)? < key),
        }
    }

    /// The overlay, if the node still uses one.
    pub(crate) fn overlay(&self) -> Option<&Overlay> {
        if let Elements::Page(overlay) = &self.elements { Some(overlay) } else { None }
    }

    /// The original page, if its keys are unchanged.
    #[inline]
    pub(crate) fn page<'a>(&self, memory: &'a Memory) -> Option<Page<'a>> {
        match &self.elements {
            Elements::Page(overlay) => overlay.same_keys(memory),
            Elements::List(_) => None,
        }
    }

    /// Searches the keys of the node; see [`Keys::search_evenly`].
    pub(crate) fn search(
        &self,
        memory: &Memory,
        key: &[u8],
        bounds: Option<Bounds>,
    ) -> Result<(usize, bool)> {
        match self.page(memory) {
            Some(page) => page.search_evenly(key, bounds),
            None => self.keys(memory).search_evenly(key, bounds),
        }
    }

    /// Returns the bounds of a child; see [`Keys::bounds_of_child`].
    pub(crate) fn bounds_of_child(&self, memory: &Memory, index: usize) -> Option<Bounds> {
        match self.page(memory) {
            Some(page) => page.bounds_of_child(index),
            None => self.keys(memory).bounds_of_child(index),
        }
    }

    #[inline]
    pub(crate) fn keys<'a>(&'a self, memory: &'a Memory) -> NodeKeys<'a> {
        match &self.elements {
            Elements::List(inodes) => NodeKeys::List { inodes, memory },
            Elements::Page(overlay) => NodeKeys::Page { overlay, memory },
        }
    }
}

/// Number of bytes that these elements take in a page.
pub(crate) fn size_of_page(inodes: &[Inode]) -> usize {
    HEADER_SIZE + inodes.iter().map(Inode::size).sum::<usize>()
}

/// Element lists of earlier nodes, kept for reuse. A transaction with many small changes opens a node for almost each
/// of them. Reuse avoids an allocation per node.
#[derive(Debug, Default)]
pub(crate) struct Spare {
    leaves: Vec<Vec<Inode>>,
    branches: Vec<Vec<Inode>>,
    /// Total capacity of the kept lists, in elements.
    room: usize,
    /// Number of the lists of branches and of leaves that were taken and not given back.
    lent: [usize; 2],
}

impl Spare {
    /// Returns an empty list with capacity for `len` elements.
    pub(crate) fn take(&mut self, is_leaf: bool, len: usize) -> Vec<Inode> {
        self.lent[usize::from(is_leaf)] += 1;
        let Some(mut list) = self.lists(is_leaf).pop() else { return Vec::with_capacity(len) };
        self.room -= list.capacity();
        list.reserve(len);
        list
    }

    /// Keeps a list for reuse, unless it is long, as after a bulk load, or many lists are already kept.
    pub(crate) fn give(&mut self, is_leaf: bool, mut list: Vec<Inode>) {
        // Some nodes allocate their list themselves. Each small commit would otherwise add one.
        let Some(lent) = self.lent[usize::from(is_leaf)].checked_sub(1) else { return };
        self.lent[usize::from(is_leaf)] = lent;
        let room = self.room + list.capacity();
        if list.capacity() <= KEPT_ROOM && room * size_of::<Inode>() <= KEPT {
            list.clear();
            self.room = room;
            self.lists(is_leaf).push(list);
        }
    }

    fn lists(&mut self, is_leaf: bool) -> &mut Vec<Vec<Inode>> {
        if is_leaf { &mut self.leaves } else { &mut self.branches }
    }
}

/// The keys of a node.
#[derive(Clone, Copy)]
pub(crate) enum NodeKeys<'a> {
    List { inodes: &'a [Inode], memory: &'a Memory },
    Page { overlay: &'a Overlay, memory: &'a Memory },
}

impl<'a> Keys<'a> for NodeKeys<'a> {
    #[inline]
    fn count(self) -> usize {
        match self {
            Self::List { inodes, .. } => inodes.len(),
            Self::Page { overlay, .. } => overlay.len(),
        }
    }

    #[inline]
    fn key_at(self, i: usize) -> Result<&'a [u8]> {
        match self {
            Self::List { inodes, memory } => Ok(memory.bytes(inodes[i].key)),
            Self::Page { overlay, memory } => overlay.key(memory, i),
        }
    }
}

/// Converts the result of a search among the keys of a branch to the index of the child for the key.
#[inline]
pub(crate) fn child_index((index, exact): (usize, bool)) -> usize {
    if exact { index } else { index.saturating_sub(1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_commits_do_not_pile_up_spare_lists() {
        let mut spare = Spare::default();
        for _ in 0..100 {
            let taken = spare.take(true, 9);
            spare.give(true, Vec::with_capacity(9));
            spare.give(true, taken);
        }
        assert_eq!(spare.leaves.len(), 1);
    }

    #[test]
    fn spare_lists_come_back_empty_and_are_bounded() {
        let inode = Inode::branch(Span::default(), 7);
        let mut spare = Spare { lent: [usize::MAX / 2; 2], ..Spare::default() };
        spare.give(true, vec![inode; 5]);
        spare.give(false, vec![inode; KEPT_ROOM + 1]);
        assert_eq!((spare.leaves.len(), spare.branches.len(), spare.room), (1, 0, 5));
        let list = spare.take(true, 9);
        assert!(list.is_empty() && list.capacity() >= 9 && spare.room == 0);
        for _ in 0..2 * KEPT / size_of::<Inode>() / KEPT_ROOM {
            spare.give(false, Vec::with_capacity(KEPT_ROOM));
        }
        assert!(spare.room * size_of::<Inode>() <= KEPT, "{} elements", spare.room);
        assert!(spare.room * size_of::<Inode>() > KEPT / 2, "{} elements", spare.room);
    }
}
