//! Copies the readable keys and records out of a database with damaged pages.
//!
//! The newest tree decides. Rows outside of it only fill its gaps, because free pages also have deleted keys, unfinished commits,
//! and writes after a restored snapshot. The new database has only the newest row of each key. Its history counts as compacted,
//! so that watchers learn of the gap.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options, RawContent, RawElement, RawFile};
use stanchion_disk::Disk;
use stanchion_mvcc::schema::{self, Table};
use stanchion_mvcc::{RecordEditor, Revision, RowKey, Store, StoreOptions, stored_row_sum};
use stanchion_wal::newest_snapshot;

use super::records::{Records, is_readable, log_loss};
use super::rows::{Pages, REVISIONS, Row};
use super::tree::{Gap, Tree};
use crate::util::log;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Size of the rows in one transaction, in bytes.
const TRANSACTION_BYTES: usize = 64 << 20;

/// The readable contents of a database.
#[derive(Debug)]
pub(super) struct Salvage {
    /// Holds the lock of the file.
    db: Db,
    pages: Pages,
    newest: Newest,
    /// The revisions that the newest tree may lack.
    gaps: Vec<Gap>,
    includes_free_pages: bool,
}

/// The newest row of each key.
#[derive(Debug, Default)]
struct Newest(HashMap<Box<[u8]>, Row>);

impl Newest {
    fn add(&mut self, row: Row) {
        if self.0.get(&row.key).is_none_or(|known| known.revision < row.revision) {
            self.0.insert(row.key.clone(), row);
        }
    }

    /// Whether this row would create, change or delete its key.
    fn changes_with(&self, row: &Row) -> bool {
        match self.0.get(&row.key) {
            Some(known) => known.revision < row.revision && !(known.is_deletion && row.is_deletion),
            None => !row.is_deletion,
        }
    }

    /// The rows of the keys that exist, in the order of the revisions.
    fn live(&self) -> Vec<&Row> {
        let mut live: Vec<_> = self.0.values().filter(|row| !row.is_deletion).collect();
        live.sort_unstable_by_key(|row| (row.revision, row.page, row.element));
        live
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
        let mut pages = Pages::new(RawFile::open(&**disk, path, false)?, disk.metadata(path)?.len)?;
        let tx = db.begin_read()?;
        let has_checksums = tx.seal().is_some();
        let total = stored_row_sum(|table| Some(tx.bucket(table.name()).ok()??.sequence()));
        drop(tx);
        if pages.buckets.fault.is_none()
            && Table::ALL.iter().all(|table| pages.buckets.bucket(*table).is_none())
            && !has_checksums
        {
            return Err("it is a database, but not one of etcd; check the path".into());
        }
        let mut newest = Newest::default();
        let mut tree = Tree::walk(&pages, pages.root(Table::Key).map(|it| it.id()), |row| newest.add(row));
        tree.pages.iter().for_each(|id| pages.check_header(*id));
        let (missing, others) =
            rows_outside(&pages, &mut tree, total.filter(|_| has_checksums), has_wrong_checksum);
        let is_outside = |row: &Row| tree.sum_at(row.revision).is_none();
        missing.into_iter().for_each(|row| newest.add(row));

        let mut free = Newest::default();
        others.into_iter().for_each(|row| free.add(row));
        free.0.retain(|_, row| newest.changes_with(row));
        let ends_free_row = |row: &Row| {
            row.is_deletion
                && row.revision.main <= pages.compacted
                && newest.0.get(&row.key).is_some_and(is_outside)
        };
        let (taken, left): (Vec<_>, Vec<_>) =
            free.0.into_values().partition(|row| includes_free_pages || ends_free_row(row));
        taken.into_iter().for_each(|row| newest.add(row));
        if includes_free_pages {
            newest.live().into_iter().filter(|row| is_outside(row)).for_each(log_free_row);
        } else if has_wrong_checksum || !has_checksums {
            log_left_rows(&left);
        }

        let is_whole = tree.gaps.is_empty() && !newest.0.values().any(is_outside);
        let salvage = Salvage { db, pages, newest, gaps: tree.gaps, includes_free_pages };
        Ok((!is_whole || !salvage.is_usable(disk, path)?).then_some(salvage))
    }

    /// The records of a bucket other than rows. An outdated page of leases shows only in their keys.
    fn records(&self, table: Table) -> Records {
        let mut records = if table == Table::Key { Records::default() } else { self.pages.records(table) };
        if table == Table::Lease {
            let ids: HashSet<&[u8]> = records.found.iter().map(|(id, _)| &id[..]).collect();
            if self.newest.0.values().any(|row| row.lease != 0 && !ids.contains(&row.lease.to_be_bytes()[..]))
            {
                records.fault.get_or_insert_with(|| "the lease of a key is missing".to_owned());
            }
        }
        records
    }

    /// Whether a member would find all buckets, and open the file.
    fn is_usable(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<bool> {
        let tx = self.db.begin_read()?;
        let is_whole = |table: Table| match tx.bucket(table.name()) {
            Ok(Some(_)) => self.records(table).fault.is_none(),
            // A file of etcd may lack a bucket.
            Ok(None) => tx.seal().is_none() && self.pages.buckets.bucket(table).is_none(),
            Err(_) => false,
        };
        let options = StoreOptions { read_only: true, ..StoreOptions::default() };
        Ok(tx.check().is_empty()
            && Table::ALL.into_iter().all(is_whole)
            && self
                .pages
                .records(Table::Meta)
                .found
                .iter()
                .all(|(key, value)| is_readable(Table::Meta, key, value))
            && !Store::open(disk.clone(), path, &options).is_err_and(|error| error.is_damage()))
    }

    /// Writes the new database, and logs its gaps.
    pub(super) fn write(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<()> {
        let db = Db::open(disk.clone(), path, Options::default())?;
        let mut tx = db.begin_write()?;
        for table in Table::ALL {
            let mut bucket = tx.create_bucket(table.name())?;
            let mut records = self.records(table);
            if let Some(cause) = records.fault.take() {
                log::warn("records are lost", &[("bucket", table.name().into()), ("cause", cause.into())]);
                let whole = self.pages.all().filter(|page| self.pages.own_bytes(page) == page.size());
                records.add_free(table, whole, self.includes_free_pages);
            }
            for (key, value) in records.found {
                match is_readable(table, &key, &value) {
                    true => bucket.put(key, value)?,
                    false => log_loss(table, &key),
                }
            }
        }
        let live = self.newest.live();
        let (mut bytes, mut next) = (0, REVISIONS.start);
        for rows in live.chunk_by(|a, b| a.page == b.page) {
            let page = self.pages.page(rows[0].page)?;
            let elements: Vec<_> = page.each_element().collect();
            let mut bucket = tx.bucket_mut(Table::Key.name())?;
            for row in rows {
                let Some(Ok(RawElement { content: RawContent::Value(value), .. })) =
                    elements.get(row.element)
                else {
                    return Err(
                        format!("page {} has changed; copy the file to another disk", row.page).into()
                    );
                };
                // Damage can give two keys the same revision.
                let revision = row.revision.max(next);
                next = Revision::new(revision.main, revision.sub + 1);
                bucket.put(RowKey { revision, tombstone: false }.encode(), value)?;
                bytes += value.len();
            }
            if bytes >= TRANSACTION_BYTES {
                tx.commit()?;
                (tx, bytes) = (db.begin_write()?, 0);
            }
        }
        tx.commit()?;
        drop(db);

        let mut editor = RecordEditor::open(disk.clone(), path, None)?;
        let known =
            self.newest.0.values().map(|row| row.revision).chain(self.gaps.iter().map(|(gap, _)| gap.start));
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

/// Returns the rows of all pages with a revision that `tree` lacks: those that belong to it, and the others. Completes its gaps.
///
/// `total` is the stored sum over all rows.
fn rows_outside(
    pages: &Pages,
    tree: &mut Tree,
    total: Option<u32>,
    has_wrong_checksum: bool,
) -> (Vec<Row>, Vec<Row>) {
    let mut previous = Tree::walk(pages, pages.previous_root().ok_or_else(String::new), drop);
    let mut rows: Vec<Row> = pages
        .all()
        .flat_map(|page| pages.rows(&page).into_iter().flatten())
        .filter(|row| tree.sum_at(row.revision).is_none())
        .collect();
    rows.sort_unstable_by_key(|row| (row.revision, !previous.pages.contains(&row.page), row.sum));
    rows.dedup_by_key(|row| (row.revision, row.sum));

    let (compacted, last) = (pages.compacted, tree.last());
    let lacking = total.map(|total| total.wrapping_sub(tree.sum()));
    // After a lost write, the tree can be older than that of the previous commit. A wrong value alone does not suggest that.
    let is_outdated = has_wrong_checksum
        && (lacking == Some(0) || !tree.gaps.is_empty())
        && previous.gaps.is_empty()
        && previous.last() > last;
    let root = pages.root(Table::Key).ok().map(|it| it.id());
    let ends_early =
        has_wrong_checksum && rows.iter().any(|row| row.revision > last && row.revision.main <= compacted);
    if lacking != Some(0)
        && tree.gaps.is_empty()
        && (ends_early || root.is_some_and(|root| tree.is_subtree(pages, root)))
    {
        tree.gaps.push((REVISIONS, "the tree has a wrong root".to_owned()));
        // A snapshot has only one commit.
        if pages.previous_root() == root {
            previous.gaps.clone_from(&tree.gaps);
        }
    }
    tree.add_skipped_revisions(compacted, is_outdated);
    previous.add_skipped_revisions(compacted, true);

    // A compacted row may belong to a deleted key, so it counts only where both trees have a gap.
    let (mut missing, mut others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| {
        row.revision.main > compacted && (row.revision > last || tree.may_lack(row.revision))
            || previous.sum_at(row.revision) == Some(row.sum)
            || tree.may_lack(row.revision) && previous.may_lack(row.revision)
    });
    let proven = lacking.filter(|_| !is_outdated).and_then(|lacking| rows_with_sum(&missing, lacking));
    let fits = |row: &&Row| row.revision < last || tree.may_lack(row.revision);
    others.extend(missing.split_off(proven.unwrap_or_else(|| missing.iter().take_while(fits).count())));
    (missing, others)
}

/// The number of leading rows with this sum of checksums.
fn rows_with_sum(rows: &[Row], sum: u32) -> Option<usize> {
    let rests = rows.iter().scan(sum, |rest, row| {
        *rest = rest.wrapping_sub(row.sum);
        Some(*rest)
    });
    [sum].into_iter().chain(rests).position(|rest| rest == 0)
}

/// Logs the entries that only the log next to `db` has. They cannot be applied, because their results may depend on lost rows.
pub(super) fn log_later_entries(disk: &Arc<dyn Disk>, db: &Path, applied: Option<u64>) {
    let dir = db.with_file_name("../wal");
    let log = newest_snapshot(disk, &dir)
        .and_then(|it| stanchion_wal::verify(disk.clone(), &dir, it.index, it.term));
    match applied.zip(log.ok().map(|log| log.last_index)) {
        Some((applied, last)) if last <= applied => {}
        Some((applied, last)) => log::warn(
            "the newest writes are lost, because only the log has them; keep the old directory, and prefer `util recover` or the \
             database of another member",
            &[("from-index", (applied + 1).into()), ("to-index", last.into())],
        ),
        None => log::warn(
            "the log of this database could not be read; writes that only the log has are lost",
            &[],
        ),
    }
}

fn log_free_row(row: &Row) {
    let key = row.key.escape_ascii().to_string();
    log::info("took a key from a free page", &[("key", key.into()), ("revision", row.revision.main.into())]);
}

fn log_left_rows(rows: &[Row]) {
    let revisions = || rows.iter().map(|row| row.revision.main);
    let (Some(from), Some(to), Some(key)) =
        (revisions().min(), revisions().max(), rows.iter().map(|row| &row.key).min())
    else {
        return;
    };
    log::warn(
        "writes may be lost: only free pages have their keys, which are deleted, newer than this file, or hidden by damage",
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
