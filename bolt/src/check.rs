//! Consistency check of a file. It visits all pages and reports all problems.

use std::fmt;

use crate::error::Result;
use crate::format::{FLAG_FREELIST, HEADER_SIZE, Header, NO_FREELIST, u64_at};
use crate::page::Page;
use crate::read::ReadTx;
use crate::scan::{PAGES_PER_CALL, PageSet};
use crate::snapshot::Snapshot;
use crate::tree::{MAX_DEPTH, bucket_root};

/// One problem in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The page with the problem; 0 in inline buckets.
    pub page: u64,
    /// Description of the problem with the numbers found.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "page {}: {}", self.page, self.what)
    }
}

/// Maximum number of findings to return. Further ones are only counted, because a badly damaged file may have one per
/// page.
const MAX_FINDINGS: usize = 10_000;

impl ReadTx {
    /// Performs the checks of `bbolt check`. Returns an empty list for a valid file.
    ///
    /// - Each free page is listed once.
    /// - Each page is reachable at most once and is not free.
    /// - Page types and sizes are valid.
    /// - Keys are in order within a page and within the bounds of its branch.
    /// - If a freelist is stored, every page is either reachable or free.
    #[must_use]
    pub fn check(&self) -> Vec<Finding> {
        let snapshot = self.snapshot();
        let mut check = Check::new(snapshot);
        check.bucket(snapshot.meta.root, &mut || true);
        if snapshot.meta.freelist != NO_FREELIST {
            check.unreachable();
        }
        check.finish()
    }

    /// Verifies the tree below one page, with all buckets in it. Pages outside it are not looked at.
    #[must_use]
    pub fn check_from(&self, page: u64) -> Vec<Finding> {
        let mut check = Check::new(self.snapshot());
        check.bucket(page, &mut || true);
        check.finish()
    }

    /// Verifies the whole tree like [`check_from`](Self::check_from). Calls `go_on` regularly, which may sleep to limit the
    /// load. Returns `None` if it returns false.
    pub fn check_while(&self, go_on: &mut dyn FnMut() -> bool) -> Option<Vec<Finding>> {
        let mut check = Check::new(self.snapshot());
        check.bucket(self.snapshot().meta.root, go_on).then(|| check.finish())
    }
}

struct Check<'a> {
    snapshot: &'a Snapshot,
    reachable: PageSet,
    free: PageSet,
    findings: Vec<Finding>,
    unreported: usize,
}

/// A page to visit, with the bounds of its keys according to its branch.
struct Visit<'a> {
    page: u64,
    depth: usize,
    from: Option<&'a [u8]>,
    below: Option<&'a [u8]>,
}

impl<'a> Check<'a> {
    /// Begins with the freelist.
    fn new(snapshot: &'a Snapshot) -> Self {
        let pages = snapshot.meta.high_water;
        let mut check = Self {
            snapshot,
            reachable: PageSet::new(pages),
            free: PageSet::new(pages),
            findings: Vec::new(),
            unreported: 0,
        };
        check.freelist();
        check
    }

    fn finish(mut self) -> Vec<Finding> {
        if self.unreported > 0 {
            let what = format!("{} more findings", self.unreported);
            self.findings.push(Finding { page: 0, what });
        }
        self.findings
    }

    fn report(&mut self, page: u64, what: impl Into<String>) {
        if self.findings.len() < MAX_FINDINGS {
            self.findings.push(Finding { page, what: what.into() });
        } else {
            self.unreported += 1;
        }
    }

    fn freelist(&mut self) {
        let id = self.snapshot.meta.freelist;
        if id == NO_FREELIST {
            return;
        }
        let ids = match freelist_ids(self.snapshot) {
            Ok(ids) => ids,
            Err(e) => return self.report(id, e.to_string()),
        };
        let mut before = 0;
        for page in ids {
            if page < 2 || page >= self.snapshot.meta.high_water {
                self.report(
                    id,
                    format!("freelist holds page {page}, outside 2..{}", self.snapshot.meta.high_water),
                );
            } else if !self.free.insert(page) {
                self.report(id, format!("freelist holds page {page} twice"));
            } else if page <= before {
                self.report(id, format!("freelist holds page {page} after {before}"));
            }
            before = page;
        }
        if let Ok((header, _)) = self.snapshot.header(id) {
            self.claim(id, u64::from(header.overflow) + 1);
        }
    }

    /// Marks the pages of a run as reachable. Returns false if one was already marked.
    fn claim(&mut self, start: u64, len: u64) -> bool {
        let mut new = true;
        for page in start..start + len {
            if !self.reachable.insert(page) {
                self.report(page, "referenced more than once");
                new = false;
            }
            if self.free.contains(page) {
                self.report(page, "reachable, but in the freelist");
            }
        }
        new
    }

    /// Checks a bucket with all nested buckets. Returns false if `go_on` did.
    fn bucket(&mut self, root: u64, go_on: &mut dyn FnMut() -> bool) -> bool {
        let mut visited = 0_usize;
        let mut visits = vec![Visit { page: root, depth: 0, from: None, below: None }];
        while let Some(visit) = visits.pop() {
            visited += 1;
            if visited.is_multiple_of(PAGES_PER_CALL) && !go_on() {
                return false;
            }
            let page = match self.snapshot.page(visit.page) {
                Ok(page) => page,
                Err(e) => {
                    self.report(visit.page, e.to_string());
                    continue;
                }
            };
            if !self.claim(visit.page, page.pages()) {
                continue;
            }
            if visit.depth >= MAX_DEPTH {
                self.report(visit.page, format!("tree deeper than {MAX_DEPTH} pages"));
                continue;
            }
            self.keys(&page, visit.from, visit.below);
            if page.is_leaf() {
                if page.len() == 0 && visit.depth > 0 {
                    self.report(visit.page, "leaf page below a branch is empty");
                }
                self.elements(&page, &mut visits);
                continue;
            }
            for i in (0..page.len()).rev() {
                let below = if i + 1 < page.len() { page.key(i + 1).ok() } else { visit.below };
                let depth = visit.depth + 1;
                visits.push(Visit { page: page.child(i), depth, from: page.key(i).ok(), below });
            }
        }
        true
    }

    /// Checks the order of the keys in a page and its bounds.
    fn keys(&mut self, page: &Page<'a>, from: Option<&[u8]>, below: Option<&[u8]>) {
        let mut before: Option<&[u8]> = None;
        for i in 0..page.len() {
            let key = match page.key(i) {
                Ok(key) => key,
                Err(e) => {
                    self.report(page.id(), e.to_string());
                    continue;
                }
            };
            if i == 0 && from.is_some_and(|from| key < from) {
                self.report(page.id(), format!("first key {} is below its branch key", hex(key)));
            }
            if before.is_some_and(|before| key <= before) {
                self.report(page.id(), format!("key {} of element {i} does not rise", hex(key)));
            }
            if below.is_some_and(|below| key >= below) {
                self.report(
                    page.id(),
                    format!("key {} of element {i} is not below the next branch key", hex(key)),
                );
            }
            if key.is_empty() && page.is_leaf() {
                self.report(page.id(), format!("element {i} has an empty key"));
            }
            before = Some(key);
        }
    }

    /// Checks the values of a leaf, and its nested buckets.
    fn elements(&mut self, page: &Page<'a>, visits: &mut Vec<Visit<'a>>) {
        for i in 0..page.len() {
            let element = match page.leaf(i) {
                Ok(element) => element,
                Err(e) => {
                    self.report(page.id(), e.to_string());
                    continue;
                }
            };
            if !page.is_bucket(i) {
                continue;
            }
            match bucket_root(element.value) {
                Ok((0, _)) => self.inline(page.id(), &element.value[HEADER_SIZE..]),
                Ok((root, _)) => visits.push(Visit { page: root, depth: 0, from: None, below: None }),
                Err(e) => self.report(page.id(), e.to_string()),
            }
        }
    }

    fn inline(&mut self, parent: u64, image: &'a [u8]) {
        let page = match Page::inline(image, 0) {
            Ok(page) => page,
            Err(e) => return self.report(parent, e.to_string()),
        };
        self.keys(&page, None, None);
        for i in 0..page.len() {
            if page.is_bucket(i) {
                self.report(parent, format!("element {i} of an inline bucket is a bucket"));
            } else if let Err(e) = page.leaf(i) {
                self.report(parent, e.to_string());
            }
        }
    }

    fn unreachable(&mut self) {
        for page in 2..self.snapshot.meta.high_water {
            if !self.reachable.contains(page) && !self.free.contains(page) {
                self.report(page, "neither reachable nor free");
            }
        }
    }
}

/// The page IDs in the stored freelist, in their stored order.
pub(crate) fn freelist_ids(snapshot: &Snapshot) -> Result<Vec<u64>> {
    let id = snapshot.meta.freelist;
    let (header, size) = snapshot.header(id)?;
    ids_in(header, snapshot.bytes(id * snapshot.page_size() as u64, size))
}

/// The ids in a freelist page; `bytes` is the whole page.
pub(crate) fn ids_in(header: Header, bytes: &[u8]) -> Result<Vec<u64>> {
    let fault = |what: String| crate::Error::corrupt(header.id, what);
    if header.flags != FLAG_FREELIST {
        return Err(fault(format!("type {:#x}, expected freelist (0x10)", header.flags)));
    }
    let (start, count) = match header.count {
        u16::MAX => (HEADER_SIZE + 8, u64_at(bytes, HEADER_SIZE)),
        count => (HEADER_SIZE, u64::from(count)),
    };
    let room = ((bytes.len() - start) / 8) as u64;
    if count > room {
        return Err(fault(format!("{count} ids do not fit into {} bytes", bytes.len())));
    }
    Ok((0..count as usize).map(|i| u64_at(bytes, start + i * 8)).collect())
}

/// The start of a key in hexadecimal.
fn hex(key: &[u8]) -> String {
    let shown: String = key.iter().take(32).map(|b| format!("{b:02x}")).collect();
    if key.len() > 32 { format!("{shown}… ({} bytes)", key.len()) } else { shown }
}
