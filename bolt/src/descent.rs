//! Finds the leaf for a key through unopened pages.
//!
//! Normally each page is known only after the branch above it is read. Within a page, a search needs the header, an
//! element and a key, one after the other. If the keys are evenly distributed, these positions can be estimated and
//! prefetched at once. Then the search waits for memory only once per page.

use crate::format::{ELEMENT_SIZE, HEADER_SIZE};
use crate::node::child_index;
use crate::page::Page;
use crate::search::{Bounds, Keys};
use crate::snapshot::Snapshot;
use crate::tree::MAX_DEPTH;

/// Number of bytes to prefetch of a page if no position can be estimated: the header and some elements.
const SEARCHED: usize = 256;
/// Number of bytes to prefetch of a page whose keys have a common prefix: all elements, and about half of the keys.
const PREFIXED: usize = 2048;
/// Maximum number of bytes to prefetch of a row. The processor prefetches the rest itself.
const ROW: usize = 512;

/// A page on the path to a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    id: u64,
    /// Bounds of the keys in the page.
    pub(crate) bounds: Option<Bounds>,
}

impl Step {
    /// The next page below `branch`, whose own keys are within `bounds`. Returns `None` if a key cannot be read.
    #[inline]
    pub(crate) fn of(branch: &Page<'_>, key: &[u8], bounds: Option<Bounds>) -> Option<Self> {
        let index = child_index(branch.find(key, bounds)?);
        Some(Self { id: branch.child(index), bounds: branch.bounds_of_child(index) })
    }

    /// Reads the page. Returns `None` if it is damaged.
    #[inline]
    pub(crate) fn page<'a>(&self, snapshot: &'a Snapshot) -> Option<Page<'a>> {
        snapshot.sound_page_below(self.id)
    }

    /// Whether all keys of the page begin with the same eight bytes, as paths do. No position can be estimated then.
    #[inline]
    fn has_common_prefix(&self) -> bool {
        self.bounds.is_some_and(|bounds| bounds.width() == 0)
    }

    /// Prefetches the header of the page, and the page table entry for its address.
    #[inline]
    pub(crate) fn prefetch_header(&self, snapshot: &Snapshot) {
        snapshot.prefetch_page(self.id, HEADER_SIZE);
    }

    /// Prefetches the parts of the page that a search for `key` will probably read. The estimate assumes a page that
    /// was filled with ascending keys. Includes the row if `row` is set.
    #[inline]
    pub(crate) fn prefetch(&self, snapshot: &Snapshot, key: &[u8], row: bool) {
        let start = self.id.wrapping_mul(snapshot.page_size() as u64);
        let fetch = |at: usize, len| snapshot.prefetch(start.wrapping_add(at as u64), len);
        let full = snapshot.page_size() * 9 / 10 - HEADER_SIZE;
        let most = full / (ELEMENT_SIZE + key.len());
        if self.bounds.is_some_and(|bounds| bounds.width() > (most * most) as u64) {
            // The page is either near the root, and therefore probably cached, or its keys do not ascend evenly.
            return fetch(0, SEARCHED);
        }
        // If the range of keys exceeds the capacity of a page without values, the page is a branch.
        let rows = self
            .bounds
            .and_then(|bounds| usize::try_from(bounds.width()).ok())
            .filter(|&width| width <= most);
        let count = rows.unwrap_or(most);
        let Some(place) = self.bounds.and_then(|bounds| bounds.place(key, count)) else {
            return fetch(0, SEARCHED);
        };
        fetch(0, HEADER_SIZE);
        fetch(HEADER_SIZE + place * ELEMENT_SIZE, 2 * ELEMENT_SIZE);
        let data = HEADER_SIZE + count * ELEMENT_SIZE;
        if rows.is_none() {
            fetch(data + place * key.len(), 2 * key.len());
        } else if row {
            // Estimated size of a row, if the page contains `count` rows and half a row of free space.
            let size = (2 * full / (2 * count + 1)).saturating_sub(ELEMENT_SIZE);
            fetch(data + place * size, size.min(ROW));
        }
    }
}

/// Prefetches the row that a search for `key` in a leaf will read first.
#[inline]
pub(crate) fn prefetch_row(snapshot: &Snapshot, leaf: &Page<'_>, key: &[u8], bounds: Option<Bounds>) {
    if let Some(place) = bounds.and_then(|bounds| bounds.place(key, leaf.len()))
        && let Ok(row) = leaf.leaf(place.min(leaf.len() - 1))
    {
        snapshot.prefetch(leaf.position(row.key), (row.key.len() + row.value.len()).min(ROW));
    }
}

/// Prefetches the keys that the first three steps of a binary search can read. With [`PREFIXED`], lookups of paths take a fifth
/// less time.
#[inline]
fn prefetch_probes(snapshot: &Snapshot, page: &Page<'_>) {
    for key in (1..8).filter_map(|eighth| page.sound_key_at(page.len() * eighth / 8)) {
        snapshot.prefetch(page.position(key), key.len().min(SEARCHED));
    }
}

/// Finds the leaf for `key` below the page `root`. Returns the leaf, the position of the first key that is not below
/// `key`, and whether it is equal. Returns `None` if a page is damaged or the tree is empty.
#[inline]
pub(crate) fn leaf_of<'a>(
    snapshot: &'a Snapshot,
    root: u64,
    key: &[u8],
) -> Option<(Page<'a>, (usize, bool))> {
    let expected =
        snapshot.map().leaf_hints.expected(key).map(|(id, bounds)| Step { id, bounds: Some(bounds) });
    if let Some(leaf) = expected {
        leaf.prefetch(snapshot, key, true);
    }
    let is_expected = |page: &Step| expected.is_some_and(|leaf| leaf.id == page.id);
    let mut at = Step { id: root, bounds: None };
    for _ in 0..MAX_DEPTH {
        let page = at.page(snapshot)?;
        if at.has_common_prefix() {
            prefetch_probes(snapshot, &page);
        }
        if page.is_leaf() {
            if let (false, Some(bounds)) = (is_expected(&at), at.bounds) {
                snapshot.map().leaf_hints.remember(key, at.id, bounds);
            }
            return Some((page, page.find(key, at.bounds)?));
        }
        at = Step::of(&page, key, at.bounds)?;
        if at.has_common_prefix() {
            snapshot.prefetch_page(at.id, PREFIXED);
        } else if !is_expected(&at) {
            at.prefetch(snapshot, key, true);
        }
    }
    None
}
