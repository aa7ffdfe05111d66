//! Finds the free pages when a file is opened for writing: all pages that its tree does not use. Compares the stored
//! freelist with the result.

use crate::check::freelist_ids;
use crate::error::{Error, Result};
use crate::format::NO_FREELIST;
use crate::free_set::FreeSet;
use crate::page::Page;
use crate::snapshot::Snapshot;
use crate::tree::bucket_root;

/// Number of pages after which the search asks whether to go on. Reading them takes about a millisecond.
pub(crate) const PAGES_PER_CALL: usize = 256;

/// A set of pages with one bit per page.
#[derive(Debug)]
pub(crate) struct PageSet {
    words: Vec<u64>,
}

impl PageSet {
    pub(crate) fn new(pages: u64) -> Self {
        Self { words: vec![0; pages.div_ceil(64) as usize] }
    }

    /// Adds a page. Returns whether it was new.
    pub(crate) fn insert(&mut self, page: u64) -> bool {
        let (word, bit) = (&mut self.words[(page / 64) as usize], 1 << (page % 64));
        let new = *word & bit == 0;
        *word |= bit;
        new
    }

    pub(crate) fn contains(&self, page: u64) -> bool {
        self.words[(page / 64) as usize] & 1 << (page % 64) != 0
    }
}

/// Finds the free pages of a file: all pages from 2 to the high-water mark that no bucket uses. Fails if a page is
/// used twice, or if the stored freelist contains a page that is in use. Returns `None` if `go_on` returns false, which is
/// called once per [`PAGES_PER_CALL`] pages.
///
/// A stored freelist would make the scan unnecessary, but it is never trusted. The writer overwrites free pages while
/// readers hold slices of all others. A wrong list would therefore change borrowed memory.
pub(crate) fn free_pages(snapshot: &Snapshot, go_on: &mut dyn FnMut() -> bool) -> Result<Option<FreeSet>> {
    let meta = &snapshot.meta;
    let mut used = PageSet::new(meta.high_water);
    let mut open = vec![meta.root];
    let mut visited = 0_usize;
    while let Some(id) = open.pop() {
        visited += 1;
        if visited.is_multiple_of(PAGES_PER_CALL) && !go_on() {
            return Ok(None);
        }
        let page = snapshot.page(id)?;
        mark(&mut used, id, page.pages())?;
        if page.is_leaf() {
            open_buckets(&page, &mut open)?;
        } else {
            open.extend((0..page.len()).map(|i| page.child(i)));
        }
    }
    if meta.freelist != NO_FREELIST {
        check_stored(snapshot, &mut used)?;
    }
    Ok(Some(FreeSet::complement(used.words, meta.high_water)))
}

/// Compares the stored freelist with the pages in use. Free pages that are missing in the list are still free.
fn check_stored(snapshot: &Snapshot, used: &mut PageSet) -> Result<()> {
    let meta = &snapshot.meta;
    let len = snapshot.header(meta.freelist)?.1 / snapshot.page_size();
    mark(used, meta.freelist, len as u64)?;
    let mut listed = PageSet::new(meta.high_water);
    for page in freelist_ids(snapshot)? {
        let what = match () {
            () if page < 2 || page >= meta.high_water => format!("outside 2..{}", meta.high_water),
            () if used.contains(page) => "which is in use".to_owned(),
            () if !listed.insert(page) => "twice".to_owned(),
            () => continue,
        };
        return Err(Error::corrupt(meta.freelist, format!("freelist holds page {page}, {what}")));
    }
    Ok(())
}

fn mark(used: &mut PageSet, start: u64, len: u64) -> Result<()> {
    for page in start..start + len {
        if !used.insert(page) {
            return Err(Error::corrupt(page, "used twice"));
        }
    }
    Ok(())
}

/// Adds the root pages of the buckets in a leaf. Inline buckets have no pages and are checked here.
fn open_buckets(page: &Page<'_>, open: &mut Vec<u64>) -> Result<()> {
    for i in 0..page.len() {
        if !page.is_bucket(i) {
            continue;
        }
        let value = page.leaf(i)?.value;
        match bucket_root(value)?.0 {
            0 => no_buckets_inside(&Page::inline(&value[16..], 0)?)?,
            root => open.push(root),
        }
    }
    Ok(())
}

/// Checks that an inline bucket contains only values.
fn no_buckets_inside(page: &Page<'_>) -> Result<()> {
    match (0..page.len()).find(|&i| page.is_bucket(i)) {
        Some(i) => Err(page.fault(format!("element {i} of an inline bucket is a bucket"))),
        None => Ok(()),
    }
}
