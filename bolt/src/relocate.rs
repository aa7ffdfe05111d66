//! Traversal for online shrinking. It opens pages near the end of the file, so that the commit writes them to lower
//! pages. It also merges leaves that have few entries after deletions.
//!
//! Module [`crate::shrink`] decides when, how often and how far to move pages.

use crate::cursor::{Bucket, Source};
use crate::error::{Error, Result};
use crate::format::{BUCKET_FLAG, HEADER_SIZE};
use crate::free_set::Run;
use crate::node::child_index;
use crate::tree::{MAX_DEPTH, bucket_root, split};
use crate::write::WriteTx;

/// Fill factor for merged leaves.
const JOINED_FILL: f64 = 0.9;
/// Number of leaves to examine together, and the maximum number of pages after merging them. A fragmented bucket then
/// uses at most about a fifteenth more pages than necessary. Groups that start with a fuller leaf may use slightly
/// more.
const WINDOW: usize = 16;
const JOINED: usize = WINDOW - 1;
/// Maximum nesting depth of buckets. Deeper nesting occurs only in manipulated files.
const MAX_NESTING: usize = 256;

/// Position at which to continue: names of buckets from the top level, then a key in the last one. Everything before
/// it is done.
pub(crate) type Position = Vec<Vec<u8>>;

/// Limits and results of one step of the traversal.
#[derive(Debug)]
pub(crate) struct Walk {
    /// Pages that extend beyond this page ID are moved.
    pub(crate) goal: u64,
    /// Maximum number of pages to open, which the commit then writes. The last leaf may exceed it.
    pub(crate) budget: u64,
    /// Number of leaves that may still be examined.
    pub(crate) visits: u64,
    /// Number of opened pages, including overflow pages.
    pub(crate) opened: u64,
    /// Number of opened pages that were beyond the goal.
    pub(crate) moved: u64,
    /// Number of leaf pages saved by merging.
    pub(crate) joined: u64,
}

impl Walk {
    pub(crate) fn new(goal: u64, budget: u64, visits: u64) -> Self {
        Self { goal, budget, visits, opened: 0, moved: 0, joined: 0 }
    }

    fn is_over(&self) -> bool {
        self.visits == 0 || self.opened >= self.budget
    }

    fn is_beyond(&self, run: Run) -> bool {
        run.end() > self.goal
    }
}

/// A leaf and its surroundings during the traversal.
struct Place {
    /// Pages of the leaf, if it was not opened.
    run: Option<Run>,
    /// Unopened branches above the leaf.
    branches: Vec<Run>,
    /// Number of all branches above the leaf.
    depth: usize,
    /// The first key after the leaf in its bucket.
    upper: Option<Vec<u8>>,
    /// Number of leaves to merge, starting with this one, and number of pages that this saves.
    thin: Option<(usize, u64)>,
    /// Number of leaves read to determine this.
    looked_at: u64,
    /// Names of nested buckets with their own pages, from the requested key on.
    buckets: Vec<Vec<u8>>,
}

impl WriteTx {
    /// Continues in bucket `tree` until the end of the bucket or of the step. Returns the position at which to
    /// continue.
    pub(crate) fn relocate(
        &mut self,
        tree: usize,
        from: &[Vec<u8>],
        depth: usize,
        walk: &mut Walk,
    ) -> Result<Option<Position>> {
        if depth > MAX_NESTING {
            return Err(Error::corrupt(0, format!("buckets nested deeper than {MAX_NESTING}")));
        }
        let mut key = from.first().cloned().unwrap_or_default();
        let mut inner = from.get(1..).unwrap_or_default();
        loop {
            if walk.is_over() {
                return Ok(Some(vec![key]));
            }
            let Some(place) = self.place(tree, &key)? else { return Ok(None) };
            walk.visits = walk.visits.saturating_sub(place.looked_at);
            if place.branches.iter().copied().chain(place.run).any(|run| walk.is_beyond(run)) {
                self.open_for_move(tree, &key, &place, walk)?;
            }
            let place = self.join(tree, &key, place, walk)?;
            if walk.is_over() && from.first() != Some(&key) {
                // The last merged page may have few entries. Let the next step start here again, once.
                return Ok(Some(vec![key]));
            }
            for name in &place.buckets {
                let within = if *name == key { std::mem::take(&mut inner) } else { &[] };
                let nested = self
                    .open_tree(tree, name)?
                    .ok_or_else(|| Error::BucketNotFound { name: name.clone() })?;
                if let Some(mut rest) = self.relocate(nested, within, depth + 1, walk)? {
                    rest.insert(0, name.clone());
                    return Ok(Some(rest));
                }
            }
            inner = &[];
            match place.upper {
                Some(upper) if upper > key => key = upper,
                Some(_) => return Err(Error::corrupt(0, "branch keys do not rise")),
                None => return Ok(None),
            }
        }
    }

    /// Opens a leaf and its branches. A leaf of several pages moves only if consecutive free pages can be reserved for it.
    /// Otherwise its branches move without it, if one of them is beyond the goal.
    fn open_for_move(&mut self, tree: usize, key: &[u8], place: &Place, walk: &mut Walk) -> Result<()> {
        let freelist = &mut self.writer_mut().freelist;
        let stays = place.run.is_some_and(|run| run.len > 1 && !freelist.reserve(run.len, run.start));
        let runs = place.branches.iter().copied().chain(place.run.filter(|_| !stays));
        let moved: u64 = runs.filter(|&run| walk.is_beyond(run)).map(|run| run.len).sum();
        walk.moved += moved;
        if moved == 0 {
            return Ok(());
        }
        self.opening(tree, walk, |tx| match stays {
            true => tx.trees[tree].open_branches(&mut tx.memory, key, place.depth),
            false => tx.trees[tree].open_path(&mut tx.memory, key).map(drop),
        })
    }

    /// Merges the leaf with the following ones that have few entries. The commit splits the result into pages.
    fn join(&mut self, tree: usize, key: &[u8], mut place: Place, walk: &mut Walk) -> Result<Place> {
        while let Some((leaves, saved)) = place.thin.filter(|_| !walk.is_over()) {
            self.trees[tree].fill_percent = JOINED_FILL;
            for _ in 1..leaves {
                self.opening(tree, walk, |tx| {
                    let tree = &mut tx.trees[tree];
                    match tree.open_path(&mut tx.memory, key)?.above {
                        Some((branch, index)) => tree.merge(branch, index, &mut tx.memory, &mut tx.freed),
                        None => Err(Error::corrupt(0, "a leaf with a neighbour has no branch")),
                    }
                })?;
            }
            walk.joined += saved;
            walk.visits = walk.visits.saturating_sub(leaves as u64);
            place = self.place(tree, key)?.ok_or_else(|| Error::corrupt(0, "a joined leaf is not found"))?;
        }
        Ok(place)
    }

    /// Runs `open`, which opens nodes of a tree, and counts their pages.
    fn opening(
        &mut self,
        tree: usize,
        walk: &mut Walk,
        open: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let before = self.trees[tree].nodes.len();
        open(self)?;
        self.trees[tree].dirty = true;
        walk.opened +=
            self.trees[tree].nodes[before..].iter().map(|n| n.old.map_or(1, |r| r.len)).sum::<u64>();
        Ok(())
    }

    /// The leaf that contains `key` or would contain it.
    fn place(&self, tree: usize, key: &[u8]) -> Result<Option<Place>> {
        let memory = &self.memory;
        let Some(mut at) = Bucket::opened(memory, &self.trees, &self.trees[tree]).source()? else {
            return Ok(None);
        };
        let (mut branches, mut upper, mut above) = (Vec::new(), None, None);
        for depth in 0..MAX_DEPTH {
            if at.is_leaf() {
                let (thin, looked_at) = self.thin(at, above)?;
                let buckets = nested(&at, memory, key)?;
                return Ok(Some(Place { run: at.run(), branches, depth, upper, thin, looked_at, buckets }));
            }
            branches.extend(at.run());
            let index = child_index(at.search(memory, key)?);
            if index + 1 < at.len() {
                upper = Some(at.key(memory, index + 1)?.to_vec());
            }
            above = Some((at, index));
            at = at.child(memory, index)?;
        }
        Err(crate::tree::too_deep(&self.trees[tree].root))
    }

    /// Determines how many leaves below one branch, starting with `leaf`, should be merged. Also returns the number of
    /// leaves read. For an opened leaf, only the last page that will be written counts.
    fn thin<'a>(
        &'a self,
        leaf: Source<'a>,
        above: Option<(Source<'a>, usize)>,
    ) -> Result<(Option<(usize, u64)>, u64)> {
        let page_size = self.memory.snapshot.page_size();
        let Some((branch, index)) = above else { return Ok((None, 1)) };
        let mut sizes: Vec<usize> =
            (0..leaf.len()).map(|i| leaf.element_size(&self.memory, i)).collect::<Result<_>>()?;
        let last = split(sizes.len(), |i| sizes[i], page_size, JOINED_FILL).pop().unwrap_or(0);
        sizes.drain(..sizes.len() - last);
        if sizes.iter().sum::<usize>() > page_size / 4 * 3 {
            return Ok((None, 1));
        }
        let (mut best, mut looked_at) = (None, 1);
        for leaves in 2..=(branch.len() - index).min(WINDOW) {
            let next = branch.child(&self.memory, index + leaves - 1)?;
            if !next.is_leaf() || next.run().is_some_and(|run| run.len > 1) {
                break;
            }
            for i in 0..next.len() {
                sizes.push(next.element_size(&self.memory, i)?);
            }
            looked_at += 1;
            let pages = pages_of(&sizes, page_size);
            if pages * WINDOW <= leaves * JOINED {
                best = Some((leaves, (leaves - pages) as u64));
            }
        }
        Ok((best, looked_at))
    }
}

/// Number of pages for elements of these sizes.
fn pages_of(sizes: &[usize], page_size: usize) -> usize {
    let mut start = 0;
    let parts = split(sizes.len(), |i| sizes[i], page_size, JOINED_FILL).into_iter().map(|len| {
        start += len;
        (HEADER_SIZE + sizes[start - len..start].iter().sum::<usize>()).div_ceil(page_size)
    });
    parts.sum()
}

/// Names of the buckets in a leaf, from `key` on, that have their own pages.
fn nested(leaf: &Source<'_>, memory: &crate::memory::Memory, key: &[u8]) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    let (first, _) = leaf.search(memory, key)?;
    for index in first..leaf.len() {
        if !leaf.is_bucket(memory, index)? {
            continue;
        }
        let element = leaf.element(memory, index)?;
        if element.flags & BUCKET_FLAG != 0 && bucket_root(memory.bytes(element.value))?.0 != 0 {
            names.push(element.key.to_vec());
        }
    }
    Ok(names)
}
