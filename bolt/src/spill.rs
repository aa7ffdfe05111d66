//! Writes the opened nodes of a tree, from the leaves up. Nodes with small changes are copied from their old pages.
//! Others are encoded again and split into as many pages as necessary.

use crate::ahead::Ahead;
use crate::error::{Error, Result};
use crate::free_set::Run;
use crate::memory::{Memory, Span};
use crate::node::{Inode, NodeId, size_of_page};
use crate::output::Output;
use crate::page::Page;
use crate::tree::{Tree, fits_page};

/// A tree that is being written.
pub(crate) struct Spill<'s, 'w> {
    tree: &'s mut Tree,
    memory: &'s mut Memory,
    /// Old pages of the written nodes.
    freed: &'s mut Vec<Run>,
    out: &'s mut Output<'w>,
    ahead: Ahead,
}

/// A branch after its opened children were written.
enum Branch {
    /// The branch was also written. Contains the element that refers to it.
    Copied(Inode),
    /// The elements of the branch, which are to be written.
    Changed(Vec<Inode>),
}

impl<'s, 'w> Spill<'s, 'w> {
    pub(crate) fn new(
        tree: &'s mut Tree,
        memory: &'s mut Memory,
        freed: &'s mut Vec<Run>,
        out: &'s mut Output<'w>,
    ) -> Self {
        let ahead = Ahead::new(tree);
        Self { tree, memory, freed, out, ahead }
    }

    /// Writes all opened nodes. Returns the page of the root.
    pub(crate) fn root(mut self) -> Result<u64> {
        let mut level = Vec::new();
        self.node(self.tree.root_node, &mut level)?;
        while level.len() > 1 {
            let mut above = Vec::new();
            self.parts(false, &level, &mut above)?;
            level = above;
        }
        Ok(level[0].value.position)
    }

    /// Writes a node and the opened ones below it. Adds the branch elements that refer to the written pages to
    /// `above`.
    fn node(&mut self, id: NodeId, above: &mut Vec<Inode>) -> Result<()> {
        self.ahead.step(&self.memory.snapshot, &self.tree.nodes);
        let node = &mut self.tree.nodes[id as usize];
        let old = node.old.take();
        self.freed.extend(old);
        let is_leaf = node.is_leaf;
        let inodes = if is_leaf {
            if let Some(leaf) = node.overlay()
                && let Some(page) = self.out.copy_leaf(self.memory, leaf)?
            {
                above.push(Inode::branch(leaf.inode(self.memory, 0)?.key, page));
                return Ok(());
            }
            std::mem::take(node.list(self.memory)?)
        } else {
            match self.branch(id)? {
                Branch::Copied(inode) => {
                    above.push(inode);
                    return Ok(());
                }
                Branch::Changed(inodes) => inodes,
            }
        };
        if !is_leaf && inodes.is_empty() {
            return Err(Error::corrupt(0, "a branch has lost all its children"));
        }
        if is_leaf && self.tree.isolates_large && !inodes.is_empty() {
            self.isolating(&inodes, old, above)?;
        } else {
            self.parts(is_leaf, &inodes, above)?;
        }
        self.memory.spare.give(is_leaf, inodes);
        Ok(())
    }

    /// Writes elements into leaves of one page or one element. `old` was freed last. It stays if it is one of the latter.
    fn isolating(&mut self, mut inodes: &[Inode], old: Option<Run>, above: &mut Vec<Inode>) -> Result<()> {
        let page_size = self.out.page_size();
        while !inodes.is_empty() {
            let part;
            (part, inodes) = inodes.split_at(self.tree.fitting(inodes, page_size));
            match (old, part) {
                (Some(run), [only]) if self.has_only(run, only)? => {
                    assert_eq!(self.freed.pop(), old, "writing a leaf frees no other page");
                    above.push(Inode::branch(only.key, run.start));
                }
                _ => self.parts(true, part, above)?,
            }
        }
        Ok(())
    }

    /// Whether `inode` is the only element of a stored leaf, and unchanged.
    fn has_only(&self, run: Run, inode: &Inode) -> Result<bool> {
        let page = self.memory.snapshot.page(run.start)?;
        let is_at = |span: Span, part| span.position == page.position(part);
        Ok(page.is_leaf()
            && page.len() == 1
            && page.leaf(0).map(|only| is_at(inode.key, only.key) && is_at(inode.value, only.value))?)
    }

    /// Writes the opened children of a branch. Also writes the branch itself if its keys are unchanged.
    fn branch(&mut self, id: NodeId) -> Result<Branch> {
        // `below` contains the elements that refer to the written children. `children` contains the index of each
        // child and the end of its elements in `below`.
        let (mut below, mut children) = (self.memory.spare.take(false, 0), Vec::new());
        let mut next = 0;
        while let Some((index, child)) = self.tree.node(id).next_opened(next) {
            self.node(child, &mut below)?;
            children.push((index, below.len()));
            next = index + 1;
        }
        let node = self.tree.node(id);
        let branch = match node.page(self.memory) {
            Some(page) if same_keys(page, &children, &below, self.memory)? => {
                let moved = children.iter().zip(&below).map(|(&(index, _), new)| (index, new.value.position));
                let key = Span::in_page(&page, page.key(0)?);
                Branch::Copied(Inode::branch(key, self.out.copy_branch(page, moved)?))
            }
            _ => {
                let mut inodes = self.memory.spare.take(false, node.len() + below.len());
                let (mut unopened, mut start) = (0, 0);
                for (index, end) in children {
                    node.extend(&mut inodes, self.memory, unopened..index)?;
                    inodes.extend_from_slice(&below[start..end]);
                    (unopened, start) = (index + 1, end);
                }
                node.extend(&mut inodes, self.memory, unopened..node.len())?;
                Branch::Changed(inodes)
            }
        };
        self.memory.spare.give(false, below);
        Ok(branch)
    }

    /// Writes the elements of a node into as many pages as necessary.
    fn parts(&mut self, is_leaf: bool, inodes: &[Inode], above: &mut Vec<Inode>) -> Result<()> {
        let page_size = self.out.page_size();
        let mut write = |part: &[Inode], size| {
            let key = part.first().map_or(Span::default(), |inode| inode.key);
            above.push(Inode::branch(key, self.out.node(self.memory, is_leaf, part, size)?));
            Ok(())
        };
        let size = size_of_page(inodes);
        if fits_page(inodes.len(), size, page_size) {
            return write(inodes, size);
        }
        let mut rest = inodes;
        for len in self.tree.split(inodes, page_size) {
            let (part, after) = rest.split_at(len);
            write(part, size_of_page(part))?;
            rest = after;
        }
        Ok(())
    }
}

/// Whether each of these children is still one page and starts with the key that its branch contains.
fn same_keys(page: Page<'_>, children: &[(usize, usize)], below: &[Inode], memory: &Memory) -> Result<bool> {
    for (n, &(index, end)) in children.iter().enumerate() {
        if end != n + 1 || memory.bytes(below[n].key) != page.key(index)? {
            return Ok(false);
        }
    }
    Ok(true)
}
