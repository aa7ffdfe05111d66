//! Compares a copy with the rows that have checksums, and corrects it.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::Disk;

use crate::file::{File, FileOptions, Image};
use crate::kv::user_key;
use crate::read::FileRecords;
use crate::schema::{self, Table};
use crate::{Error, KeyRange, ReadTxn, Result, Revision, RowKey};

/// Maximum number of rows to correct. A copy with more differences has another history.
const ROWS_MAX: usize = 16;

/// A row that differs in a copy.
struct Correction {
    key: RowKey,
    own: Bytes,
    has_same_length: bool,
}

impl ReadTxn {
    /// Corrects the closed file at `path`, which has a later state of this store. A row never changes, so each one up to the
    /// revision `main` must equal the own one. Returns the revisions of the rows that it has replaced.
    ///
    /// The file stays as it is if this store has no [checksums](crate::StoreSettings::checksums), or if the two have
    /// different histories: more than 16 rows differ, or one differs in its length. Damaged own rows are not used. A corrected file
    /// loses its own checksums, which were computed from wrong rows.
    ///
    /// # Errors
    /// Those of the two files.
    pub fn correct_copy(&self, disk: Arc<dyn Disk>, path: &Path, main: i64) -> Result<Vec<Revision>> {
        let rows = self.corrections(&open(disk.clone(), path, true)?.image()?, main)?;
        if rows.is_empty() || rows.len() > ROWS_MAX || rows.iter().any(|row| !row.has_same_length) {
            return Ok(Vec::new());
        }
        let file = open(disk, path, false)?;
        let mut txn = file.write()?;
        rows.iter().try_for_each(|row| txn.put(Table::Key, &row.key.encode(), &row.own))?;
        txn.commit()?;
        Ok(rows.iter().map(|row| row.key.revision).collect())
    }

    /// Returns a row up to the revision `main` in which the closed file at `path` contradicts this store:
    ///
    /// - It passes its [checksum](crate::StoreSettings::checksums) here, and differs there.
    /// - It has the value of a key at `main` here, and is missing there. A compaction of the file beyond `main` explains that,
    ///   except for keys in the ranges `unchanged`.
    /// - It has the value of a key at `main` there, but not here.
    ///
    /// # Errors
    /// Those of the two files. Damaged own rows are skipped.
    pub fn find_difference(
        &self,
        disk: Arc<dyn Disk>,
        path: &Path,
        main: i64,
        unchanged: &[KeyRange<'_>],
    ) -> Result<Option<Revision>> {
        let file = open(disk, path, true)?;
        let (copy, main) = (file.image()?, main.min(self.current));
        if let Some(row) = self.corrections(&copy, main)?.first() {
            return Ok(Some(row.key.revision));
        }
        if main < self.compacted {
            return Ok(None);
        }
        let records = FileRecords { image: &copy };
        let compacted = schema::scheduled_compaction(&records)?.max(schema::finished_compaction(&records)?);
        let complete = if compacted <= Some(main) { &[KeyRange::ALL] } else { unchanged };
        match self.missing_row(&copy, main, complete)? {
            None => self.outdated_row(&copy, main),
            missing => Ok(missing),
        }
    }

    /// The first row that has the value of a key at the revision `main` only in `copy`. No compaction explains it, because
    /// that removes the oldest rows first.
    fn outdated_row(&self, copy: &Image, main: i64) -> Result<Option<Revision>> {
        let (mut scan, mut outdated) = (copy.rows_from(Revision::default())?, HashMap::new());
        while let Some((row, value)) = scan.next_until(main)? {
            let key = user_key(value).map_err(|error| Error::row(&row.encode(), error))?;
            if row.tombstone || self.index.get(key, main) == Some(row.revision) {
                outdated.remove(key);
            } else {
                outdated.insert(key, row.revision);
            }
        }
        self.check_index()?;
        Ok(outdated.into_values().min())
    }

    /// The first row of a key in `ranges` at the revision `main` that `copy` lacks.
    fn missing_row(&self, copy: &Image, main: i64, ranges: &[KeyRange<'_>]) -> Result<Option<Revision>> {
        let mut revisions = Vec::new();
        for range in ranges {
            self.index.walk(*range, main, false, |_, revision| {
                revisions.push(revision);
                ControlFlow::Continue(())
            });
        }
        self.check_index()?;
        // This is the order of the file.
        revisions.sort_unstable();
        for revision in revisions {
            if copy.get(Table::Key, &RowKey { revision, tombstone: false }.encode())?.is_none() {
                return Ok(Some(revision));
            }
        }
        Ok(None)
    }

    /// The own rows that differ in `copy`, up to one beyond the limit. The checksums find them, so the own file is hardly read.
    fn corrections(&self, copy: &Image, main: i64) -> Result<Vec<Correction>> {
        let (image, mut rows) = (&self.rows.image, Vec::new());
        let Some(checksums) = image.checksums() else {
            return Ok(rows);
        };
        let mut scan = copy.rows_from(Revision::default())?;
        while let Some((key, theirs)) = scan.next_until(main.min(self.current))? {
            let is_sound =
                |value: &[u8]| checksums.rows.candidates(key.revision).check_row(key, value).is_ok();
            let own = if key.revision.main >= self.rows.buffered_from() {
                self.rows.buffered(key)?
            } else if is_sound(theirs) {
                continue;
            } else {
                match image.get(Table::Key, &key.encode()) {
                    Err(error) if error.is_damage() => None,
                    own => own?.filter(|own| is_sound(own)).map(Bytes::copy_from_slice),
                }
            };
            let Some(own) = own.filter(|own| own[..] != *theirs) else { continue };
            rows.push(Correction { key, has_same_length: own.len() == theirs.len(), own });
            if rows.len() > ROWS_MAX {
                break;
            }
        }
        Ok(rows)
    }
}

fn open(disk: Arc<dyn Disk>, path: &Path, read_only: bool) -> Result<File> {
    let options = FileOptions {
        read_only,
        initial_map_size: 0,
        sync: true,
        lock_timeout: None,
        defer_free_pages: read_only,
    };
    Ok(File::open(disk, path, &options)?)
}
