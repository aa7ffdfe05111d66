//! Page counts of a bucket with all buckets in it, branches and leaves apart, as in bbolt's `stats`.

use crate::cursor::Bucket;
use crate::error::{Error, Result};
use crate::format::{ELEMENT_SIZE, HEADER_SIZE};
use crate::page::Page;
use crate::read::ReadTx;
use crate::scan::PageSet;
use crate::snapshot::Snapshot;
use crate::tree::{MAX_DEPTH, bucket_root};

/// Deepest nesting that is counted; deeper files are made by hand.
const MAX_NESTING: u64 = 256;

/// Totals of some buckets. Elements count as keys, nested buckets too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageTotals {
    /// Branch pages, without overflow.
    pub branch_pages: u64,
    /// Overflow pages of branch pages.
    pub branch_overflow: u64,
    /// Bytes in use in branch pages.
    pub branch_used: u64,
    /// Leaf pages, without overflow.
    pub leaf_pages: u64,
    /// Overflow pages of leaf pages.
    pub leaf_overflow: u64,
    /// Bytes in use in leaf pages.
    pub leaf_used: u64,
    /// Keys.
    pub keys: u64,
    /// Pages from the root to the lowest leaf, those of nested buckets added.
    pub depth: u64,
    /// Buckets.
    pub buckets: u64,
    /// Buckets stored inside their parent's leaf.
    pub inline_buckets: u64,
    /// Bytes in use in those.
    pub inline_used: u64,
}

impl PageTotals {
    /// Adds the counts of sibling buckets.
    pub fn add(&mut self, other: &Self) {
        self.depth = self.depth.max(other.depth);
        for (sum, more) in [
            (&mut self.branch_pages, other.branch_pages),
            (&mut self.branch_overflow, other.branch_overflow),
            (&mut self.branch_used, other.branch_used),
            (&mut self.leaf_pages, other.leaf_pages),
            (&mut self.leaf_overflow, other.leaf_overflow),
            (&mut self.leaf_used, other.leaf_used),
            (&mut self.keys, other.keys),
            (&mut self.buckets, other.buckets),
            (&mut self.inline_buckets, other.inline_buckets),
            (&mut self.inline_used, other.inline_used),
        ] {
            *sum += more;
        }
    }
}

impl ReadTx {
    /// Page counts of a bucket with all buckets in it.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub fn page_totals(&self, bucket: &Bucket<'_>) -> Result<PageTotals> {
        Ok(self.count(bucket)?.totals)
    }

    /// Counts the pages and elements of a bucket with all buckets in it.
    pub(crate) fn count(&self, bucket: &Bucket<'_>) -> Result<Counted> {
        if bucket.root_page() != 0 {
            let seen = PageSet::new(self.meta().high_water);
            return Count { snapshot: self.snapshot(), seen }.bucket(bucket.root_page(), 0);
        }
        // Its page lies in the parent's; the entries determine the bytes in use.
        let mut counted = Counted::inline(0, HEADER_SIZE as u64);
        for entry in bucket.iter() {
            let (key, value) = entry?;
            let len = (key.len() + value.map_or(0, <[u8]>::len)) as u64;
            counted.totals.keys += 1;
            counted.totals.inline_used += ELEMENT_SIZE as u64 + len;
            counted.data_bytes += len;
        }
        Ok(counted)
    }
}

/// Counts of a bucket.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) totals: PageTotals,
    /// Size of all keys and values, without the entries of nested buckets.
    pub(crate) data_bytes: u64,
    /// Most pages from the root of a bucket to a leaf.
    pub(crate) depth: u64,
}

impl Counted {
    fn inline(keys: u64, inline_used: u64) -> Self {
        let totals = PageTotals {
            buckets: 1,
            inline_buckets: 1,
            depth: 1,
            keys,
            inline_used,
            ..PageTotals::default()
        };
        Self { totals, ..Self::default() }
    }

    fn add(&mut self, other: &Self) {
        self.totals.add(&other.totals);
        self.data_bytes += other.data_bytes;
        self.depth = self.depth.max(other.depth);
    }
}

struct Count<'a> {
    snapshot: &'a Snapshot,
    seen: PageSet,
}

impl Count<'_> {
    fn bucket(&mut self, root: u64, nesting: u64) -> Result<Counted> {
        if nesting > MAX_NESTING {
            return Err(Error::corrupt(root, format!("buckets nested deeper than {MAX_NESTING}")));
        }
        let (mut totals, mut data_bytes) = (PageTotals { buckets: 1, ..PageTotals::default() }, 0);
        let mut nested = Counted::default();
        let mut todo = vec![(root, 0)];
        while let Some((id, depth)) = todo.pop() {
            let page = self.snapshot.page(id)?;
            if !self.seen.insert(id) || depth >= MAX_DEPTH as u64 {
                return Err(Error::corrupt(id, "reached twice (a cycle?)"));
            }
            totals.depth = totals.depth.max(depth + 1);
            let (overflow, used) = (page.pages() - 1, page.used()? as u64);
            if !page.is_leaf() {
                totals.branch_pages += 1;
                totals.branch_overflow += overflow;
                totals.branch_used += used;
                todo.extend((0..page.len()).map(|i| (page.child(i), depth + 1)));
                continue;
            }
            totals.leaf_pages += 1;
            totals.leaf_overflow += overflow;
            totals.leaf_used += used;
            totals.keys += page.len() as u64;
            for i in 0..page.len() {
                let element = page.leaf(i)?;
                if !page.is_bucket(i) {
                    data_bytes += (element.key.len() + element.value.len()) as u64;
                    continue;
                }
                nested.add(&match bucket_root(element.value)? {
                    (0, _) => inline(&Page::inline(&element.value[HEADER_SIZE..], 0)?)?,
                    (root, _) => self.bucket(root, nesting + 1)?,
                });
            }
        }
        let mut all = Counted { totals, data_bytes, depth: totals.depth };
        all.add(&nested);
        all.totals.depth = totals.depth + nested.totals.depth;
        Ok(all)
    }
}

fn inline(page: &Page<'_>) -> Result<Counted> {
    let mut counted = Counted::inline(page.len() as u64, page.used()? as u64);
    for i in 0..page.len() {
        let element = page.leaf(i)?;
        counted.data_bytes += (element.key.len() + element.value.len()) as u64;
    }
    Ok(counted)
}
