//! Changes the records of a file that no member has open, for tools.
//!
//! No key index is built, so the size of the history does not matter.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use stanchion_disk::Disk;

use crate::changes::RecordChanges;
use crate::file::{File, FileOptions, Image};
use crate::read::FileRecords;
use crate::restore::REVISION_MAX;
use crate::schema::{self, Applied, ReadRecords, Table, WriteRecords};
use crate::{Error, Result, Revision, RowKey};

/// Changes to the records of a store's file, which [`commit`](Self::commit) writes all at once.
///
/// ```
/// use std::sync::Arc;
/// use stanchion_mvcc::{RecordEditor, Store, StoreOptions, disk::SimDisk, schema};
///
/// let (disk, path) = (Arc::new(SimDisk::new(1)), std::path::Path::new("db"));
/// drop(Store::open(disk.clone(), path, &StoreOptions::default())?);
/// let mut editor = RecordEditor::open(disk, path, None)?;
/// schema::put_cluster_version(&mut editor, "3.7.0");
/// editor.commit()?;
/// # Ok::<(), stanchion_mvcc::Error>(())
/// ```
#[derive(Debug)]
pub struct RecordEditor {
    image: Image,
    file: File,
    changes: RecordChanges,
}

impl RecordEditor {
    /// Opens and locks the file; waits at most `lock_timeout` for another holder of the lock, or for ever.
    ///
    /// # Errors
    /// A file that cannot be opened, or whose storage version is unknown.
    pub fn open(disk: Arc<dyn Disk>, path: &Path, lock_timeout: Option<Duration>) -> Result<Self> {
        Self::open_as(disk, path, lock_timeout, false)
    }

    /// Opens the file only to read its records. Waits for a writer.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn read_only(disk: Arc<dyn Disk>, path: &Path) -> Result<impl ReadRecords + use<>> {
        Self::open_as(disk, path, None, true)
    }

    fn open_as(
        disk: Arc<dyn Disk>,
        path: &Path,
        lock_timeout: Option<Duration>,
        read_only: bool,
    ) -> Result<Self> {
        let options = FileOptions {
            read_only,
            initial_map_size: 0,
            sync: true,
            lock_timeout,
            defer_free_pages: read_only,
        };
        let file = File::open(disk, path, &options)?;
        let editor = Self { image: file.image()?, file, changes: RecordChanges::default() };
        schema::check_storage_version(&editor, path)?;
        Ok(editor)
    }

    /// The newest revision; 0 in an empty store.
    ///
    /// # Errors
    /// The newest row is damaged, or has a revision that counting up cannot have reached.
    pub fn last_revision(&self) -> Result<i64> {
        let compacted = schema::finished_compaction(self)?.max(schema::scheduled_compaction(self)?);
        let found = self.image.last_main(compacted.unwrap_or(-1))?;
        if found > REVISION_MAX {
            return Err(Error::RevisionRange { found, max: REVISION_MAX });
        }
        Ok(found)
    }

    /// Lets the store go on from the revision `main`, and schedules the compaction of everything before it. Clients that
    /// remember an older revision get the error that it is compacted.
    ///
    /// # Errors
    /// [`Error::RevisionRange`].
    pub fn skip_to_revision(&mut self, main: i64) -> Result<()> {
        if main > REVISION_MAX {
            return Err(Error::RevisionRange { found: main, max: REVISION_MAX });
        }
        // As etcd's tools do it: a row without a value is a put of the empty key.
        self.changes.set(Table::Key, &RowKey::put(Revision::new(main, 0)).encode(), Some(Bytes::new()));
        schema::put_scheduled_compaction(&mut self.changes.sink(), main);
        Ok(())
    }

    /// Stores the last applied raft entry.
    pub fn set_applied(&mut self, applied: Applied) {
        schema::put_applied(&mut self.changes.sink(), applied);
    }

    /// Writes the changes durably, in one transaction.
    ///
    /// # Errors
    /// The file's; it is as it was then.
    pub fn commit(self) -> Result<()> {
        let mut txn = self.file.write()?;
        self.changes.write_to(&mut txn)?;
        txn.commit()?;
        Ok(())
    }
}

impl ReadRecords for RecordEditor {
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>> {
        match self.changes.get(table, key) {
            Some(changed) => Ok(changed),
            None => FileRecords { image: &self.image }.record(table, key),
        }
    }

    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>> {
        Ok(self.changes.apply(table, FileRecords { image: &self.image }.records(table)?))
    }
}

impl WriteRecords for RecordEditor {
    fn put_record(&mut self, table: Table, key: &[u8], value: Bytes) {
        self.changes.put_checked(table, key, value);
    }

    fn delete_record(&mut self, table: Table, key: &[u8]) {
        self.changes.delete_checked(table, key);
    }

    fn set_storage_version(&mut self, version: Option<&str>) {
        self.changes.set_storage_version(version);
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;

    use super::*;
    use crate::{Put, Store, StoreOptions};

    #[test]
    fn a_store_goes_on_from_the_revision_it_was_skipped_to() {
        let (disk, path) = (Arc::new(SimDisk::new(1)), Path::new("db"));
        let (store, _) = Store::open(disk.clone(), path, &StoreOptions::default()).expect("a new store");
        let mut txn = store.write();
        txn.put(Put::new(b"k", b"v")).expect("a put");
        let _ = txn.end();
        store.commit().expect("a commit");
        drop(store);

        let mut editor = RecordEditor::open(disk.clone(), path, None).expect("a file at rest");
        assert_eq!(editor.last_revision().expect("a revision"), 2);
        assert!(matches!(editor.skip_to_revision(i64::MAX), Err(Error::RevisionRange { .. })));
        editor.skip_to_revision(1002).expect("a revision in range");
        editor.set_applied(Applied { index: 3, term: 1 });
        assert_eq!(schema::applied(&editor).expect("a record"), Applied { index: 3, term: 1 });
        editor.commit().expect("a commit");

        let (store, recovered) = Store::open(disk, path, &StoreOptions::default()).expect("the store again");
        assert_eq!((recovered.revision, recovered.compact_revision), (1002, 1002));
        assert_eq!(recovered.applied, Applied { index: 3, term: 1 });
        assert!(store.get(b"k", 0).expect("a read").is_some());
        assert!(matches!(store.get(b"k", 2), Err(Error::Compacted { .. })));
    }
}
