//! Copies the readable keys and records out of a database with damaged pages.
//!
//! A row never changes, so each copy of it is right, also on a page that the tree no longer reaches. The new database has only
//! the newest row of each key. Its history counts as compacted, so that watchers learn of the gap.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options, RawContent, RawElement, RawFile, RawPage};
use stanchion_disk::Disk;
use stanchion_mvcc::schema::{self, Table};
use stanchion_mvcc::{KeyValueRef, RecordEditor, Revision, RowKey, Store, StoreOptions};
use stanchion_wal::newest_snapshot;

use super::records::{REVISION_END, Record, Records, compact_revision, is_readable, log_loss};
use crate::util::log;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// All revisions that a store can have.
const REVISIONS: Range<Revision> = Revision::new(1, 0)..Revision::new(REVISION_END, 0);
/// The root of a bucket that has no page of its own.
const INLINE: u64 = 0;
/// Size of the rows in one transaction, in bytes.
const TRANSACTION_BYTES: usize = 64 << 20;

/// The readable contents of a database.
#[derive(Debug)]
pub(super) struct Salvage {
    /// Holds the lock of the file.
    db: Db,
    file: RawFile,
    buckets: Records,
    /// The revision up to which a compaction may have removed rows.
    compacted: i64,
    newest: Rows,
    /// The revisions that the newest tree may lack.
    gaps: Vec<Gap>,
}

/// The newest row of each key, and its page.
type Rows = HashMap<Vec<u8>, (RowKey, u64)>;

/// Revisions that may be missing, and the cause.
type Gap = (Range<Revision>, String);

/// The result of a walk through the rows of one commit.
#[derive(Debug, Default)]
struct Walk {
    /// The revisions of the readable rows.
    revisions: Vec<Revision>,
    /// The depth and the revisions of each readable leaf.
    leaves: Vec<(usize, Range<Revision>)>,
    gaps: Vec<Gap>,
}

impl Walk {
    /// Adds a gap for each leaf that is not as deep as the others. A wrong pointer has skipped a branch there.
    fn add_shallow_leaves(&mut self) {
        let deepest = self.leaves.iter().map(|(depth, _)| *depth).max();
        let shallow = self.leaves.iter().filter(|(depth, _)| Some(*depth) < deepest);
        self.gaps.extend(shallow.map(|(_, it)| (it.clone(), "a leaf has the place of a branch".to_owned())));
    }

    /// Adds the gaps that no page shows. After a lost write or with a wrong pointer, a tree has outdated but valid pages.
    ///
    /// The revisions above `compacted` are consecutive, and another page has the revision `newest`.
    fn into_gaps(mut self, compacted: i64, newest: Revision) -> Vec<Gap> {
        self.revisions.sort_unstable();
        let mut before = REVISIONS.start;
        let end = self.revisions.last().is_none_or(|last| *last < newest) && newest > before;
        for revision in self.revisions.iter().copied().chain(end.then_some(REVISIONS.end)) {
            let (sibling, next) = (
                Revision::new(before.main, before.sub + 1),
                Revision::new(before.main.max(compacted) + 1, 0),
            );
            let is_missing = revision == REVISIONS.end || revision > next && revision != sibling;
            if is_missing && !self.gaps.iter().any(|(gap, _)| gap.start <= next && gap.end >= revision) {
                let start = if before.main > compacted { before } else { REVISIONS.start };
                self.gaps.push((start..revision, "the tree lacks these rows".to_owned()));
            }
            before = revision;
        }
        self.gaps
    }
}

impl Salvage {
    /// Reads all rows. Returns `None` if the store can use the file as it is.
    pub(super) fn read(
        disk: &Arc<dyn Disk>,
        path: &Path,
        db: Db,
        has_wrong_checksum: bool,
        includes_free_pages: bool,
    ) -> Result<Option<Salvage>> {
        let file = RawFile::open(&**disk, path, false)?;
        let buckets =
            Records::read(&file, file.page(file.newest_meta()?.1.root).map_err(|it| it.to_string()));
        let has_checksums = db.begin_read()?.seal().is_some();
        if buckets.fault.is_none()
            && Table::ALL.iter().all(|table| buckets.bucket(*table).is_none())
            && !has_checksums
        {
            return Err("it is a database, but not one of etcd; check the path".into());
        }
        let mut salvage =
            Salvage { db, file, buckets, compacted: 0, newest: HashMap::new(), gaps: Vec::new() };
        salvage.compacted = salvage.read_compacted();
        let root = salvage.root(Table::Key).map(|root| root.id());
        let previous_root = salvage.previous_root().map_err(|cause| cause.to_string());
        let mut current = salvage.walk(root.clone());
        let live = salvage.live();
        let mut previous = salvage.walk(previous_root.clone());
        let may_lack_rows = has_wrong_checksum || !has_checksums;
        if may_lack_rows {
            current.add_shallow_leaves();
            previous.add_shallow_leaves();
        }

        let (compacted, pages) =
            (salvage.compacted, disk.metadata(path)?.len / u64::from(salvage.file.page_size()));
        if has_wrong_checksum
            && current.gaps.is_empty()
            && root.as_ref().is_ok_and(|it| salvage.is_part(*it, &current, pages))
        {
            current.gaps.push((REVISIONS, "the tree has a wrong root".to_owned()));
            // A snapshot has only one commit.
            if previous_root == root {
                previous.gaps.clone_from(&current.gaps);
            }
        }
        let newest = salvage.scan(pages, |revision| revision.main > compacted);
        salvage.gaps = current.into_gaps(compacted, newest);
        if !salvage.gaps.is_empty() {
            // A compacted row may belong to a deleted key, so it counts only where both trees have a gap.
            let both = [salvage.gaps.clone(), previous.into_gaps(compacted, REVISIONS.end)];
            salvage.scan(pages, |it| both.iter().all(|gaps| gaps.iter().any(|(gap, _)| gap.contains(&it))));
        }
        if includes_free_pages {
            salvage.take_unreachable_keys(pages);
        } else if may_lack_rows {
            log_unreachable_keys(&salvage.unreachable_keys(pages));
        }
        let is_whole = salvage.gaps.is_empty() && salvage.live() == live && salvage.is_usable(disk, path)?;
        Ok((!is_whole).then_some(salvage))
    }

    /// The keys that the other pages would change. Damage may hide these rows, but a compaction leaves such rows too.
    fn unreachable_keys(&mut self, pages: u64) -> Rows {
        let taken = std::mem::take(&mut self.newest);
        self.scan(pages, |_| true);
        let mut left = std::mem::replace(&mut self.newest, taken);
        left.retain(|key, (row, _)| match self.newest.get(key) {
            Some((known, _)) => known.revision < row.revision && !(known.tombstone && row.tombstone),
            None => !row.tombstone,
        });
        left
    }

    /// Takes and logs each of the [unreachable keys](Self::unreachable_keys).
    fn take_unreachable_keys(&mut self, pages: u64) {
        for (key, (row, page)) in BTreeMap::from_iter(self.unreachable_keys(pages)) {
            let fields =
                [("key", key.escape_ascii().to_string().into()), ("revision", row.revision.main.into())];
            log::info("took a row from a free page", &fields);
            self.add(&key, row, page);
        }
    }

    /// Whether a tree is only a part of the rows: a branch has its root as a child, or it ends before a row that is compacted.
    fn is_part(&self, root: u64, tree: &Walk, pages: u64) -> bool {
        let (first, last, compacted) = (tree.revisions.first(), tree.revisions.last(), self.compacted);
        let is_outside = |RawElement { key, content }: RawElement<'_>| match content {
            RawContent::Page(child) => {
                child == root && RowKey::decode(key).is_some_and(|it| Some(&it.revision) == first)
            }
            RawContent::Value(value) => decode(key, value)
                .is_some_and(|(it, _)| Some(&it.revision) > last && it.revision.main <= compacted),
            _ => false,
        };
        (2..pages).flat_map(|id| self.file.page(id)).any(|page| page.each_element().flatten().any(is_outside))
    }

    /// Takes the wanted rows of all pages, free ones included. Returns the newest of their revisions.
    fn scan(&mut self, pages: u64, is_wanted: impl Fn(Revision) -> bool) -> Revision {
        let mut newest = REVISIONS.start;
        for page in [INLINE].into_iter().chain(2..pages) {
            for (key, value) in self.leaf(page).unwrap_or_default() {
                let fits =
                    |(row, _): &(RowKey, _)| REVISIONS.contains(&row.revision) && is_wanted(row.revision);
                if let Some((row, key)) = decode(&key, &value).filter(fits) {
                    self.add(key, row, page);
                    newest = newest.max(row.revision);
                }
            }
        }
        newest
    }

    /// The rows of the keys that exist, and their pages, in the order of the revisions.
    fn live(&self) -> Vec<(RowKey, u64)> {
        let mut live: Vec<_> = self.newest.values().copied().filter(|(row, _)| !row.tombstone).collect();
        live.sort_unstable_by_key(|(row, _)| row.revision);
        live
    }

    fn read_compacted(&self) -> i64 {
        let Records { found, fault } = self.records(Table::Meta);
        let revisions = found.iter().map(|(key, value)| compact_revision(key, value).unwrap_or(REVISION_END));
        if fault.is_some() { REVISION_END } else { revisions.max().unwrap_or(0) }
    }

    /// The root of the rows in the commit before the newest one.
    fn previous_root(&self) -> Result<u64> {
        let meta = self.file.meta(1 - self.file.newest_meta()?.0)?;
        let buckets = Records::read(&self.file, Ok(self.file.page(meta.root)?));
        let root = buckets.bucket(Table::Key).map(|stored| self.file.bucket_page(stored)).transpose()?;
        Ok(root.map(|root| root.id()).filter(|id| *id != INLINE).ok_or("its rows have no page")?)
    }

    /// Whether a member would find all buckets, and open the file.
    fn is_usable(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<bool> {
        let tx = self.db.begin_read()?;
        let is_whole = |table: Table| match tx.bucket(table.name()) {
            Ok(Some(_)) => table == Table::Key || self.records(table).fault.is_none(),
            // A file of etcd may lack a bucket.
            Ok(None) => tx.seal().is_none() && self.buckets.bucket(table).is_none(),
            Err(_) => false,
        };
        let options = StoreOptions { read_only: true, ..StoreOptions::default() };
        Ok(tx.check().is_empty()
            && Table::ALL.into_iter().all(is_whole)
            && self
                .records(Table::Meta)
                .found
                .iter()
                .all(|(key, value)| is_readable(Table::Meta, key, value))
            && !Store::open(disk.clone(), path, &options).is_err_and(|error| error.is_damage()))
    }

    fn root(&self, table: Table) -> std::result::Result<RawPage, String> {
        let stored = self.buckets.bucket(table).ok_or("the bucket is missing")?;
        self.file.bucket_page(stored).map_err(|cause| cause.to_string())
    }

    fn records(&self, table: Table) -> Records {
        Records::read(&self.file, self.root(table))
    }

    fn page(&self, id: u64) -> Result<RawPage> {
        Ok(if id == INLINE { self.root(Table::Key)? } else { self.file.page(id)? })
    }

    /// Visits the tree of rows in the order of the revisions.
    fn walk(&mut self, root: std::result::Result<u64, String>) -> Walk {
        let mut walk = Walk::default();
        let root = match root {
            Ok(root) => root,
            Err(cause) => return Walk { gaps: vec![(REVISIONS, cause)], ..walk },
        };
        let (mut todo, mut seen) = (vec![((root, REVISIONS), 0)], BTreeSet::new());
        while let Some(((page, revisions), depth)) = todo.pop() {
            let visited = match seen.insert(page) {
                true => self.visit(page, &revisions, &mut walk),
                false => Err(format!("page {page} is in the tree twice").into()),
            };
            match visited {
                Ok(children) if children.is_empty() => walk.leaves.push((depth, revisions)),
                Ok(children) => todo.extend(children.into_iter().rev().map(|child| (child, depth + 1))),
                Err(cause) => walk.gaps.push((revisions, cause.to_string())),
            }
        }
        walk
    }

    /// Takes the rows of a leaf, or returns the children of a branch with their revisions.
    fn visit(
        &mut self,
        page: u64,
        revisions: &Range<Revision>,
        walk: &mut Walk,
    ) -> Result<Vec<(u64, Range<Revision>)>> {
        let invalid = || format!("page {page} has an invalid element");
        if page == INLINE && *revisions != REVISIONS {
            return Err(invalid().into());
        }
        let mut children: Vec<(u64, Range<Revision>)> = Vec::new();
        for element in self.page(page)?.elements()? {
            let RawContent::Page(child) = element.content else { break };
            let from = match children.last_mut() {
                None => revisions.start,
                Some((_, before)) => {
                    let from = RowKey::decode(element.key).map(|row| row.revision);
                    before.end = from.filter(|from| before.contains(from)).ok_or_else(invalid)?;
                    before.end
                }
            };
            children.push((child, from..revisions.end));
        }
        if children.is_empty() {
            let rows = self.leaf(page)?;
            let mut is_whole = !rows.is_empty() || *revisions == REVISIONS;
            for (key, value) in &rows {
                match decode(key, value).filter(|(row, _)| revisions.contains(&row.revision)) {
                    Some((row, key)) => {
                        self.add(key, row, page);
                        walk.revisions.push(row.revision);
                    }
                    None => is_whole = false,
                }
            }
            if !is_whole {
                return Err(invalid().into());
            }
        }
        Ok(children)
    }

    /// The records of a leaf. Unreadable ones are empty.
    fn leaf(&self, page: u64) -> Result<Vec<Record>> {
        let page = self.page(page)?;
        let records = page.each_element().map(|element| match element {
            Ok(RawElement { key, content: RawContent::Value(value) }) => (key.to_vec(), value.to_vec()),
            _ => Record::default(),
        });
        let mut records: Vec<Record> = records.collect();
        let rows: Vec<_> = records.iter().map(|(key, _)| RowKey::decode(key)).collect();
        for (at, record) in records.iter_mut().enumerate() {
            // A deletion does not repeat its revision in its value. But the revisions above a compaction are consecutive.
            let Some(row) = rows[at].filter(|it| it.tombstone && it.revision.main > self.compacted + 1)
            else {
                continue;
            };
            let neighbours = [at.wrapping_sub(1), at + 1].into_iter().filter_map(|at| *rows.get(at)?);
            if neighbours.map(|it| it.revision.main.abs_diff(row.revision.main)).min() > Some(1) {
                *record = Record::default();
            }
        }
        Ok(records)
    }

    fn add(&mut self, key: &[u8], row: RowKey, page: u64) {
        if self.newest.get(key).is_none_or(|(known, _)| known.revision < row.revision) {
            self.newest.insert(key.to_vec(), (row, page));
        }
    }

    /// Writes the new database, and logs its gaps.
    pub(super) fn write(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<()> {
        let db = Db::open(disk.clone(), path, Options::default())?;
        let mut tx = db.begin_write()?;
        for table in Table::ALL {
            let mut bucket = tx.create_bucket(table.name())?;
            let Records { found, fault } =
                if table == Table::Key { Records::default() } else { self.records(table) };
            if let Some(cause) = fault {
                log::warn("records are lost", &[("bucket", table.name().into()), ("cause", cause.into())]);
            }
            for (key, value) in found {
                match is_readable(table, &key, &value) {
                    true => bucket.put(key, value)?,
                    false => log_loss(table, &key),
                }
            }
        }
        let live = self.live();
        let mut bytes = 0;
        for rows in live.chunk_by(|a, b| a.1 == b.1) {
            let wanted: BTreeSet<Revision> = rows.iter().map(|(row, _)| row.revision).collect();
            let mut bucket = tx.bucket_mut(Table::Key.name())?;
            for (key, value) in self.leaf(rows[0].1)? {
                if decode(&key, &value).is_some_and(|(row, _)| wanted.contains(&row.revision)) {
                    bytes += value.len();
                    bucket.put(key, value)?;
                }
            }
            if bytes >= TRANSACTION_BYTES {
                tx.commit()?;
                (tx, bytes) = (db.begin_write()?, 0);
            }
        }
        tx.commit()?;
        drop(db);

        let mut editor = RecordEditor::open(disk.clone(), path, None)?;
        let known = self
            .newest
            .values()
            .map(|(row, _)| row.revision)
            .chain(self.gaps.iter().map(|(gap, _)| gap.start));
        let compacted = schema::scheduled_compaction(&editor)?.max(schema::finished_compaction(&editor)?);
        let revision = known.map(|revision| revision.main).chain(compacted).max().unwrap_or(1) + 1;
        editor.skip_to_revision(revision)?;
        editor.commit()?;
        self.gaps.iter().for_each(|(gap, cause)| log_gap(gap, cause));
        log::warn(
            "salvaged the database without its history",
            &[("keys", live.len().into()), ("revision", revision.into())],
        );
        Ok(())
    }
}

/// Logs the entries that only the log next to `db` has. They cannot be applied, because their results may depend on lost rows.
pub(super) fn log_later_entries(disk: &Arc<dyn Disk>, db: &Path, applied: Option<u64>) {
    let dir = db.with_file_name("../wal");
    let log = newest_snapshot(disk, &dir)
        .and_then(|it| stanchion_wal::verify(disk.clone(), &dir, it.index, it.term));
    match applied.zip(log.ok().map(|log| log.last_index)) {
        Some((applied, last)) if last <= applied => {}
        Some((applied, last)) => log::warn(
            "the newest writes are lost, because only the log has them; keep the old directory, and prefer `util rebuild` or the \
             database of another member",
            &[("from-index", (applied + 1).into()), ("to-index", last.into())],
        ),
        None => log::warn(
            "the log of this database could not be read; writes that only the log has are lost",
            &[],
        ),
    }
}

fn log_unreachable_keys(rows: &Rows) {
    let revisions = || rows.values().map(|(row, _)| row.revision.main);
    let (Some(from), Some(to), Some(key)) = (revisions().min(), revisions().max(), rows.keys().min()) else {
        return;
    };
    log::warn(
        "writes may be lost: only free pages have their keys, which are either deleted or hidden by damage",
        &[
            ("from-revision", from.into()),
            ("to-revision", to.into()),
            ("keys", rows.len().into()),
            ("first-key", key.escape_ascii().to_string().into()),
            ("remedy", "if keys are missing, restore again with --include-free-pages".into()),
        ],
    );
}

fn log_gap(gap: &Range<Revision>, cause: &str) {
    let (from, cause) = (("from-revision", gap.start.main.into()), ("cause", cause.into()));
    if gap.end == REVISIONS.end {
        log::warn(
            "the newest writes may be lost; use --bump-revision if clients know their revisions",
            &[from, cause],
        );
    } else {
        let to = ("to-revision", (gap.end.main - i64::from(gap.end.sub == 0)).into());
        log::warn("writes may be lost: their keys are missing, older or not deleted", &[from, to, cause]);
    }
}

/// Returns the revision and the user's key of a row that the store accepts.
fn decode<'a>(key: &[u8], value: &'a [u8]) -> Option<(RowKey, &'a [u8])> {
    let (row, pair) = (RowKey::decode(key)?, KeyValueRef::decode(value).ok()?);
    // A restore that skips revisions writes a row without a value.
    let fits = row.tombstone || value.is_empty() || pair.mod_revision == row.revision.main;
    let are_in_range =
        [pair.create_revision, pair.version].iter().all(|it| (0..REVISIONS.end.main).contains(it));
    // The store skips zeros after the last field, but clients cannot decode them.
    let is_exact = pair.encoded_len() == value.len();
    (fits && is_exact && are_in_range && u32::try_from(row.revision.sub).is_ok()).then_some((row, pair.key))
}
