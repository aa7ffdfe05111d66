//! Reads the rows on the pages of a damaged database.

use std::collections::BTreeSet;
use std::ops::Range;

use stanchion_bolt::{RawContent, RawElement, RawFile, RawPage};
use stanchion_mvcc::schema::Table;
use stanchion_mvcc::{KeyValueRef, Revision, RowKey, row_sum};

use super::records::{REVISION_END, Records, compact_revision};

/// All revisions that a store can have.
pub(super) const REVISIONS: Range<Revision> = Revision::new(1, 0)..Revision::new(REVISION_END, 0);
/// The root of a bucket that has no page of its own.
pub(super) const INLINE: u64 = 0;

/// A readable row without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) revision: Revision,
    pub(super) is_deletion: bool,
    /// The user's key.
    pub(super) key: Box<[u8]>,
    pub(super) lease: i64,
    pub(super) sum: u32,
    pub(super) page: u64,
    /// Its position among the [elements](RawPage::each_element) of the page.
    pub(super) element: usize,
}

/// The pages of a database. Errors are texts for the log.
#[derive(Debug)]
pub(super) struct Pages {
    file: RawFile,
    count: u64,
    pub(super) buckets: Records,
    /// The revision up to which a compaction may have removed rows.
    pub(super) compacted: i64,
    /// The leaves with a damaged header.
    headerless: BTreeSet<u64>,
}

impl Pages {
    pub(super) fn new(file: RawFile, bytes: u64) -> stanchion_bolt::Result<Pages> {
        let root = file.page(file.newest_meta()?.1.root).map_err(|it| it.to_string());
        let (buckets, count) = (Records::read(&file, root), bytes / u64::from(file.page_size()));
        let pages = Pages { file, count, buckets, compacted: REVISION_END, headerless: BTreeSet::new() };
        let Records { found, fault: None } = pages.records(Table::Meta) else { return Ok(pages) };
        let revisions = found.iter().map(|(key, value)| compact_revision(key, value).unwrap_or(REVISION_END));
        Ok(Pages { compacted: revisions.max().unwrap_or(0), ..pages })
    }

    pub(super) fn root(&self, table: Table) -> Result<RawPage, String> {
        let stored = self.buckets.bucket(table).ok_or("the bucket is missing")?;
        self.file.bucket_page(stored).map_err(|cause| cause.to_string())
    }

    /// The root of the rows in the commit before the newest one.
    pub(super) fn previous_root(&self) -> Option<u64> {
        let meta = self.file.meta(1 - self.file.newest_meta().ok()?.0).ok()?;
        let buckets = Records::read(&self.file, Ok(self.file.page(meta.root).ok()?));
        Some(self.file.bucket_page(buckets.bucket(Table::Key)?).ok()?.id()).filter(|id| *id != INLINE)
    }

    pub(super) fn records(&self, table: Table) -> Records {
        Records::read(&self.file, self.root(table))
    }

    pub(super) fn page(&self, id: u64) -> Result<RawPage, String> {
        let page = match id {
            INLINE => return self.root(Table::Key),
            _ if self.headerless.contains(&id) => self.file.leaf_without_header(id),
            _ => self.file.page(id),
        };
        page.map_err(|cause| cause.to_string())
    }

    /// All readable pages, free ones included.
    pub(super) fn all(&self) -> impl Iterator<Item = RawPage> {
        [INLINE].into_iter().chain(2..self.count).flat_map(|id| self.page(id))
    }

    /// The number of bytes of a page before the first of its overflow pages that another page has replaced.
    pub(super) fn own_bytes(&self, page: &RawPage) -> usize {
        let is_page =
            |id| self.file.page(id).is_ok_and(|it| it.elements().is_ok() || it.free_pages().is_ok());
        let size = self.file.page_size() as usize;
        (1..page.size() / size).find(|n| is_page(page.id() + *n as u64)).map_or(page.size(), |n| n * size)
    }

    /// Reads a page without its header from now on, if that differs and hides no row.
    pub(super) fn check_header(&mut self, id: u64) {
        let Ok(leaf) = self.file.leaf_without_header(id) else { return };
        let count = |page: &RawPage| self.rows(page).iter().flatten().count();
        let stored = self.page(id);
        if stored.as_ref() != Ok(&leaf) && count(&leaf) >= stored.as_ref().map_or(0, count).max(1) {
            self.headerless.insert(id);
        }
    }

    /// The rows of a leaf, with `None` for each unreadable one.
    pub(super) fn rows(&self, page: &RawPage) -> Vec<Option<Row>> {
        let (elements, own): (Vec<_>, _) =
            (page.each_element().map(Result::ok).collect(), self.own_bytes(page));
        let key_at = |at: usize| RowKey::decode(elements.get(at)?.as_ref()?.key);
        let row_at = |element: usize| {
            let RawElement { content: RawContent::Value(value), .. } = elements[element]? else {
                return None;
            };
            let row @ RowKey { revision, tombstone: is_deletion } = key_at(element)?;
            let pair = decode(row, value).filter(|_| page.end_of(value) <= own)?;
            // A deletion does not repeat its revision in its value. But the revisions above a compaction are consecutive.
            let neighbours = [element.wrapping_sub(1), element + 1].into_iter().filter_map(key_at);
            let is_misplaced = is_deletion
                && revision.main > self.compacted + 1
                && neighbours.map(|it| it.revision.main.abs_diff(revision.main)).min() > Some(1);
            (!is_misplaced).then(|| Row {
                revision,
                is_deletion,
                key: pair.key.into(),
                lease: pair.lease,
                sum: row_sum(row, value),
                page: page.id(),
                element,
            })
        };
        (0..elements.len()).map(row_at).collect()
    }
}

/// Decodes a row that the store accepts.
fn decode(row: RowKey, value: &[u8]) -> Option<KeyValueRef<'_>> {
    let pair = KeyValueRef::decode(value).ok()?;
    // A restore that skips revisions writes a row without a value.
    let fits = row.tombstone || value.is_empty() || pair.mod_revision == row.revision.main;
    let are_in_range =
        [pair.create_revision, pair.version].iter().all(|it| (0..REVISIONS.end.main).contains(it));
    // The store skips zeros after the last field, but clients cannot decode them.
    let is_exact = pair.encoded_len() == value.len();
    let is_possible = REVISIONS.contains(&row.revision) && u32::try_from(row.revision.sub).is_ok();
    (fits && is_exact && are_in_range && is_possible).then_some(pair)
}
