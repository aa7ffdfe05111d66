//! The B+tree of one bucket in a write transaction: its opened nodes and the operations on them.

use std::collections::BTreeMap;

use crate::error::{Error, Result};
use crate::format::{BUCKET_FLAG, HEADER_SIZE, u64_at};
use crate::free_set::Run;
use crate::memory::{Memory, Span};
use crate::node::{Inode, MIN_KEYS_PER_PAGE, NONE, Node, NodeId, child_index};
use crate::page::Page;
use crate::search::Bounds;

/// Maximum depth of a tree. A deeper valid tree would need more than 2^64 leaves.
pub(crate) const MAX_DEPTH: usize = 64;
/// Number of bytes to prefetch of a page that is being opened: the header and the elements for a search.
const OPENED: usize = 1024;
/// Default fill factor of pages after a split.
pub(crate) const DEFAULT_FILL_PERCENT: f64 = 0.5;
/// Maximum number of elements per page. The count has 16 bits; only pages of at least 2 MiB can reach it.
const MAX_KEYS_PER_PAGE: usize = 0xFFFE;

/// The root of a bucket as stored in its parent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Root {
    Page(u64),
    /// The value of the bucket, which contains the header and a leaf page.
    Inline(Span),
    /// The bucket was created in this transaction.
    New,
}

/// The position of a key in opened nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    /// The branch above the leaf, if there is one, and the index of the leaf in it.
    pub(crate) above: Option<(NodeId, usize)>,
    leaf: NodeId,
    /// Position of the first key in the leaf that is not below the requested one, and whether it is equal.
    found: (usize, bool),
}

/// A bucket that a write transaction has opened.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) name: Vec<u8>,
    pub(crate) root: Root,
    pub(crate) sequence: u64,
    /// The opened root; [`NONE`] until it is needed.
    pub(crate) root_node: NodeId,
    pub(crate) nodes: Vec<Node>,
    /// Opened nested buckets, as indexes in the transaction's list of trees.
    pub(crate) children: BTreeMap<Vec<u8>, usize>,
    /// Whether the bucket differs from its stored state.
    pub(crate) dirty: bool,
    /// Whether a node is unbalanced, so that the tree may have to be rebalanced.
    unbalanced: bool,
    pub(crate) fill_percent: f64,
    /// The rightmost leaf, if known. Ascending keys are appended to it without a search.
    rightmost: NodeId,
    /// The leaf of the last search and the bounds of its keys. The next key is often in the same leaf.
    recent: Option<(NodeId, Bounds)>,
    /// See [`BucketMut::isolate_large_values`](crate::BucketMut::isolate_large_values).
    pub(crate) isolates_large: bool,
}

impl Tree {
    pub(crate) fn new(name: Vec<u8>, root: Root, sequence: u64) -> Self {
        Self {
            name,
            root,
            sequence,
            root_node: NONE,
            nodes: Vec::new(),
            children: BTreeMap::new(),
            dirty: matches!(root, Root::New),
            unbalanced: false,
            fill_percent: DEFAULT_FILL_PERCENT,
            rightmost: NONE,
            recent: None,
            isolates_large: false,
        }
    }

    /// Opens the bucket stored in `value`.
    pub(crate) fn stored(name: Vec<u8>, value: Span, memory: &Memory) -> Result<Self> {
        let bytes = memory.bytes(value);
        let (root, sequence) = bucket_root(bytes)?;
        let root = if root == 0 { Root::Inline(value) } else { Root::Page(root) };
        Ok(Self::new(name, root, sequence))
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    fn add(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        (self.nodes.len() - 1) as NodeId
    }

    /// Opens the root page.
    pub(crate) fn open_root(&mut self, memory: &mut Memory) -> Result<NodeId> {
        if self.root_node == NONE {
            let node = match self.root {
                Root::Page(id) => Node::open(&memory.snapshot.page(id)?)?,
                Root::Inline(value) => Node::open_inline(&memory.inline_page(value)?)?,
                Root::New => Node::empty_leaf(),
            };
            self.root_node = self.add(node);
        }
        Ok(self.root_node)
    }

    /// Opens child `index` of a branch.
    pub(crate) fn open_child(&mut self, parent: NodeId, index: usize, memory: &mut Memory) -> Result<NodeId> {
        let above = self.node(parent);
        let child = above.child(index);
        if child != NONE {
            return Ok(child);
        }
        let page = memory.snapshot.page_below(above.child_page(memory, index))?;
        let node = Node::open(&page)?;
        let id = self.add(node);
        self.node_mut(parent).set_child(index, id);
        Ok(id)
    }

    /// Opens all nodes on the path to the leaf for `key`.
    pub(crate) fn open_path(&mut self, memory: &mut Memory, key: &[u8]) -> Result<Path> {
        let mut leaf = self.open_root(memory)?;
        let (mut above, mut bounds, mut rightmost) = (None, None, true);
        for _ in 0..MAX_DEPTH {
            let node = self.node(leaf);
            let found = node.search(memory, key, bounds)?;
            if node.is_leaf {
                if rightmost {
                    self.rightmost = leaf;
                }
                self.recent = bounds.map(|bounds| (leaf, bounds));
                return Ok(Path { above, leaf, found });
            }
            let index = child_index(found);
            memory.snapshot.prefetch_page(node.child_page(memory, index), OPENED);
            bounds = node.bounds_of_child(memory, index);
            rightmost &= index + 1 == node.len();
            above = Some((leaf, index));
            leaf = self.open_child(leaf, index, memory)?;
        }
        Err(too_deep(&self.root))
    }

    /// Opens the first `count` nodes on the path to the leaf for `key`. At least as many branches must be above that leaf.
    pub(crate) fn open_branches(&mut self, memory: &mut Memory, key: &[u8], count: usize) -> Result<()> {
        let mut at = self.open_root(memory)?;
        for _ in 1..count {
            let index = child_index(self.node(at).search(memory, key, None)?);
            at = self.open_child(at, index, memory)?;
        }
        Ok(())
    }

    /// Finds the leaf for `key` and the position in it.
    fn find(&mut self, memory: &mut Memory, key: &[u8]) -> Result<(NodeId, (usize, bool))> {
        if let Some((leaf, bounds)) = self.recent.filter(|(_, bounds)| bounds.surround(key)) {
            return Ok((leaf, self.node(leaf).search(memory, key, Some(bounds))?));
        }
        let Path { leaf, found, .. } = self.open_path(memory, key)?;
        Ok((leaf, found))
    }

    /// Stores an element.
    pub(crate) fn put(&mut self, memory: &mut Memory, key: &[u8], value: &[u8], flags: u32) -> Result<()> {
        let leaf = self.rightmost;
        if leaf != NONE && self.node(leaf).ends_before(memory, key)? {
            let inode = store(memory, key, value, flags);
            self.node_mut(leaf).list(memory)?.push(inode);
            self.dirty = true;
            return Ok(());
        }
        let (leaf, (index, exact)) = self.find(memory, key)?;
        let inode = if exact {
            let found = self.node(leaf).inode(memory, index)?;
            if (found.flags ^ flags) & BUCKET_FLAG != 0 {
                return Err(incompatible(key, found.flags));
            }
            let value = Span { position: memory.arena.push(&[value]), len: value.len() as u32 };
            Inode { value, ..found }
        } else {
            store(memory, key, value, flags)
        };
        self.node_mut(leaf).put(memory, index, exact, inode)?;
        self.dirty = true;
        Ok(())
    }

    /// Removes a key, which must be a bucket or a value according to `flags`. Returns whether it existed.
    pub(crate) fn remove(&mut self, memory: &mut Memory, key: &[u8], flags: u32) -> Result<bool> {
        let (leaf, (index, exact)) = self.find(memory, key)?;
        if !exact {
            return Ok(false);
        }
        let found = self.node(leaf).inode(memory, index)?.flags;
        if (found ^ flags) & BUCKET_FLAG != 0 {
            return Err(incompatible(key, found));
        }
        let node = self.node_mut(leaf);
        if node.remove(memory, index)? {
            node.unbalanced = true;
            self.unbalanced = true;
        }
        self.dirty = true;
        Ok(true)
    }

    /// Merges nodes that are too small after deletions, from the leaves up. Adds the freed pages to `freed`.
    pub(crate) fn rebalance(&mut self, memory: &mut Memory, freed: &mut Vec<Run>) -> Result<()> {
        (self.rightmost, self.recent) = (NONE, None);
        if self.root_node == NONE || !self.unbalanced {
            return Ok(());
        }
        self.rebalance_below(self.root_node, memory, freed)?;
        // Replace a root with one child by that child. A root without children becomes an empty leaf.
        while !self.node(self.root_node).is_leaf && self.node(self.root_node).unbalanced {
            match self.node(self.root_node).len() {
                0 => self.node_mut(self.root_node).is_leaf = true,
                1 => {
                    let child = self.open_child(self.root_node, 0, memory)?;
                    freed.extend(self.node(self.root_node).old);
                    self.root_node = child;
                    // The child may also be a branch with only one child.
                    self.node_mut(child).unbalanced = true;
                }
                _ => break,
            }
        }
        Ok(())
    }

    fn rebalance_below(&mut self, at: NodeId, memory: &mut Memory, freed: &mut Vec<Run>) -> Result<()> {
        if self.node(at).is_leaf {
            return Ok(());
        }
        let mut too_small = false;
        let mut index = 0;
        while let Some((opened, child)) = self.node(at).next_opened(index) {
            self.rebalance_below(child, memory, freed)?;
            too_small |= self.underfilled(child, memory)?;
            index = opened + 1;
        }
        index = 0;
        while too_small && index < self.node(at).len() {
            let child = self.node(at).child(index);
            if child == NONE || !self.underfilled(child, memory)? {
                index += 1;
                continue;
            }
            if self.node(child).len() == 0 {
                freed.extend(self.node(child).old);
                let parent = self.node_mut(at);
                parent.list(memory)?.remove(index);
                parent.unbalanced = true;
                continue;
            }
            if self.node(at).len() == 1 {
                break;
            }
            let left = index.saturating_sub(1);
            if self.is_isolated(at, left, memory)? || self.is_isolated(at, left + 1, memory)? {
                index += 1;
                continue;
            }
            self.merge(at, left, memory, freed)?;
            index = left;
            if !self.underfilled(self.node(at).child(left), memory)? {
                index += 1;
            }
        }
        Ok(())
    }

    /// Whether a child is stored as a leaf of several pages with one element, and is not empty now. A merge would copy that element.
    fn is_isolated(&self, at: NodeId, index: usize, memory: &Memory) -> Result<bool> {
        let stored = match self.node(at).child(index) {
            NONE => Some(self.node(at).child_page(memory, index)),
            child => self.node(child).old.filter(|_| self.node(child).len() > 0).map(|run| run.start),
        };
        let Some(page) = stored.map(|id| memory.snapshot.page(id)).transpose()? else { return Ok(false) };
        Ok(page.is_leaf() && page.len() == 1 && page.pages() > 1)
    }

    /// Appends child `left + 1` to child `left`.
    pub(crate) fn merge(
        &mut self,
        at: NodeId,
        left: usize,
        memory: &mut Memory,
        freed: &mut Vec<Run>,
    ) -> Result<()> {
        self.recent = None;
        let target = self.open_child(at, left, memory)?;
        let source = self.open_child(at, left + 1, memory)?;
        let moved = std::mem::take(self.node_mut(source).list(memory)?);
        if self.node(target).is_leaf != self.node(source).is_leaf {
            let page = self.node(source).old.map_or(0, |run| run.start);
            return Err(Error::corrupt(page, "siblings are a leaf and a branch"));
        }
        freed.extend(self.node(source).old);
        let node = self.node_mut(target);
        node.list(memory)?.extend(moved);
        node.unbalanced = true;
        self.unbalanced = true;
        let parent = self.node_mut(at);
        parent.list(memory)?.remove(left + 1);
        parent.unbalanced = true;
        Ok(())
    }

    /// Whether the node is too small after a deletion.
    fn underfilled(&self, id: NodeId, memory: &Memory) -> Result<bool> {
        let node = self.node(id);
        Ok(node.unbalanced && node.underfilled(memory)?)
    }

    /// The elements of the opened root, if the bucket can be stored inline in its parent.
    pub(crate) fn inlineable(&mut self, memory: &mut Memory) -> Result<Option<&[Inode]>> {
        let node = self.node_mut(self.root_node);
        if !node.is_leaf || node.size(memory)? > memory.snapshot.page_size() / 4 {
            return Ok(None);
        }
        let inodes = node.list(memory)?;
        Ok(inodes.iter().all(|i| i.flags & BUCKET_FLAG == 0).then_some(inodes))
    }

    /// Number of elements for the next leaf, if only a single one may exceed a page.
    pub(crate) fn fitting(&self, inodes: &[Inode], page_size: usize) -> usize {
        let within = |limit: usize| {
            let mut size = HEADER_SIZE;
            inodes
                .iter()
                .take(MAX_KEYS_PER_PAGE)
                .take_while(|inode| {
                    size += inode.size();
                    size <= limit
                })
                .count()
        };
        if within(page_size) == inodes.len() {
            inodes.len()
        } else {
            within(filled(page_size, self.fill_percent)).max(1)
        }
    }

    /// Numbers of elements in the pages into which a node is split.
    pub(crate) fn split(&self, inodes: &[Inode], page_size: usize) -> Vec<usize> {
        split(inodes.len(), |i| inodes[i].size(), page_size, self.fill_percent)
    }
}

/// Bytes of a page that is filled up to the fraction `fill`.
fn filled(page_size: usize, fill: f64) -> usize {
    (page_size as f64 * fill.clamp(0.1, 1.0)) as usize
}

/// Whether `len` elements fit into one page. `size` is their encoded size including the header.
pub(crate) fn fits_page(len: usize, size: usize, page_size: usize) -> bool {
    size <= page_size && len <= MAX_KEYS_PER_PAGE
}

/// Splits elements into pages. Each page is filled up to the fraction `fill`; elements that fit into one page are not
/// split. Returns the number of elements per page.
pub(crate) fn split(len: usize, size: impl Fn(usize) -> usize, page_size: usize, fill: f64) -> Vec<usize> {
    let threshold = filled(page_size, fill);
    let mut left = HEADER_SIZE + (0..len).map(&size).sum::<usize>();
    let mut parts = Vec::new();
    let mut start = 0;
    // A page that is exactly full is not split, so that moving it does not create a second one.
    while len - start > 2 * MIN_KEYS_PER_PAGE && !fits_page(len - start, left, page_size) {
        let mut part = HEADER_SIZE;
        let mut end = start;
        while end < len - MIN_KEYS_PER_PAGE {
            let full = part + size(end) > threshold || end - start == MAX_KEYS_PER_PAGE;
            if end - start >= MIN_KEYS_PER_PAGE && full {
                break;
            }
            part += size(end);
            end += 1;
        }
        parts.push(end - start);
        left -= part - HEADER_SIZE;
        start = end;
    }
    parts.push(len - start);
    parts
}

/// Copies key and value into the arena.
fn store(memory: &mut Memory, key: &[u8], value: &[u8], flags: u32) -> Inode {
    let position = memory.arena.push(&[key, value]);
    let key_span = Span { position, len: key.len() as u32 };
    let value = Span { position: position + key.len() as u64, len: value.len() as u32 };
    Inode::leaf(key_span, value, flags)
}

/// Root page (0 for an inline bucket) and sequence number of a stored bucket.
pub(crate) fn bucket_root(value: &[u8]) -> Result<(u64, u64)> {
    if value.len() < HEADER_SIZE {
        return Err(Error::corrupt(0, format!("bucket value of {} bytes has no header", value.len())));
    }
    Ok((u64_at(value, 0), u64_at(value, 8)))
}

pub(crate) fn incompatible(name: &[u8], found: u32) -> Error {
    let is_bucket = found & BUCKET_FLAG != 0;
    let (found, expected) = if is_bucket { ("a bucket", "a value") } else { ("a value", "a bucket") };
    Error::IncompatibleValue { name: name.to_vec(), found, expected }
}

pub(crate) fn too_deep(root: &Root) -> Error {
    let page = if let Root::Page(id) = root { *id } else { 0 };
    Error::corrupt(page, format!("the tree is deeper than {MAX_DEPTH} pages (a cycle?)"))
}

/// The page at the root of a bucket; `None` for a new one.
pub(crate) fn root_page(memory: &Memory, root: Root) -> Result<Option<Page<'_>>> {
    match root {
        Root::Page(id) => memory.snapshot.page(id).map(Some),
        Root::Inline(value) => memory.inline_page(value).map(Some),
        Root::New => Ok(None),
    }
}
