//! Lookups in a file that is not completely in the page cache.
//!
//! A page fault blocks its thread, and reads many pages around the missing one. That suits scans. Before lookups, a caller can
//! instead ask whether their pages are cached, and load exactly these pages, many at a time.

use std::hint::black_box;
use std::ops::Range;

use crate::cursor::Bucket;
use crate::node::child_index;
use crate::search::Keys as _;
use crate::tree::{MAX_DEPTH, Root};

/// The smallest page of any system, in bytes.
const SYSTEM_PAGE_MIN: usize = 4096;

impl Bucket<'_> {
    /// Whether lookups of `keys` find all their pages in the page cache. Does not wait for the disk, but makes a system
    /// call for each page. Sorted keys share these calls.
    #[must_use]
    pub fn is_cached<K: AsRef<[u8]>>(&self, keys: &[K]) -> bool {
        let map = self.memory.snapshot.map();
        self.visit_paths(keys, |parts| parts.iter().all(|part| map.is_cached(part.clone())))
    }

    /// Reads the pages for lookups of `keys` into the page cache, and waits for them. The disk gets all requests for one
    /// level of the tree together. Damaged pages are skipped; the lookups report them.
    pub fn load<K: AsRef<[u8]>>(&self, keys: &[K]) {
        let snapshot = &self.memory.snapshot;
        self.visit_paths(keys, |parts| {
            parts.iter().for_each(|part| snapshot.map().read_ahead(part.clone()));
            for at in parts.iter().flat_map(|part| part.clone().step_by(SYSTEM_PAGE_MIN)) {
                black_box(snapshot.bytes(at as u64, 1)[0]);
            }
            true
        });
    }

    /// Descends to the leaves of `keys`, level by level. Passes parts of the file to `may_read` before it reads them. Ends
    /// with false if that function returns false.
    fn visit_paths<K: AsRef<[u8]>>(&self, keys: &[K], may_read: impl Fn(&[Range<usize>]) -> bool) -> bool {
        let Root::Page(root) = self.root() else { return true };
        let snapshot = &self.memory.snapshot;
        let bytes = |pages: Range<u64>| {
            pages.start as usize * snapshot.page_size()..pages.end as usize * snapshot.page_size()
        };
        // The pages of a level, each with the positions of its keys.
        let mut level = vec![(root, 0..keys.len())];
        for _ in 0..MAX_DEPTH {
            level.retain(|(id, keys)| (2..snapshot.meta.high_water).contains(id) && !keys.is_empty());
            if level.is_empty() {
                break;
            }
            if !may_read(&joined(level.iter().map(|(id, _)| bytes(*id..id + 1)))) {
                return false;
            }
            let sound = level.drain(..).filter_map(|(id, keys)| Some((snapshot.sound_page_below(id)?, keys)));
            let pages: Vec<_> = sound.collect();
            if !may_read(&joined(
                pages.iter().map(|(page, _)| bytes(page.id() + 1..page.id() + page.pages())),
            )) {
                return false;
            }
            for (branch, positions) in pages.into_iter().filter(|(page, _)| !page.is_leaf()) {
                for at in positions {
                    let Some(found) = branch.find(keys[at].as_ref(), None) else { continue };
                    let child = branch.child(child_index(found));
                    match level.last_mut() {
                        Some((last, positions)) if *last == child => positions.end = at + 1,
                        _ => level.push((child, at..at + 1)),
                    }
                }
            }
        }
        true
    }
}

/// Joins adjacent ranges, and leaves out empty ones.
fn joined(ranges: impl Iterator<Item = Range<usize>>) -> Vec<Range<usize>> {
    let mut all: Vec<Range<usize>> = Vec::new();
    for range in ranges.filter(|range| !range.is_empty()) {
        match all.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => all.push(range),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use stanchion_disk::SimDisk;

    use crate::{Db, Error, Options};

    #[test]
    fn the_visited_parts_contain_the_values_and_little_else() {
        let db = Db::open(Arc::new(SimDisk::new(1)), "db", Options::default()).unwrap();
        let fill = db.update::<_, Error>(|tx| {
            let mut bucket = tx.create_bucket("b")?;
            (0..300_u32)
                .try_for_each(|n| bucket.put(n.to_be_bytes(), vec![7; if n == 150 { 20_000 } else { 900 }]))
        });
        fill.unwrap();
        let tx = db.begin_read().unwrap();
        let bucket = tx.bucket("b").unwrap().unwrap();
        let keys = [3_u32, 4, 150, 299].map(u32::to_be_bytes);
        let visited = RefCell::new(Vec::new());
        assert!(bucket.visit_paths(&keys, |parts| {
            visited.borrow_mut().extend_from_slice(parts);
            true
        }));
        let visited = visited.into_inner();
        for value in keys.map(|key| bucket.get(key).unwrap().unwrap()) {
            let start = value.as_ptr().addr() - tx.snapshot().map().as_ptr().addr();
            assert!((start..start + value.len()).all(|at| visited.iter().any(|part| part.contains(&at))));
        }
        assert!(visited.iter().map(ExactSizeIterator::len).sum::<usize>() <= 13 * 4096, "{visited:?}");
        assert!(!bucket.visit_paths(&keys, |_| false));
        bucket.load(&keys);
        assert!(bucket.is_cached(&keys));
    }
}
