//! The store's file: a bolt file with a fixed set of buckets.
//!
//! This module contains all uses of `stanchion-bolt`. The module `schema` interprets the records.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use stanchion_bolt::{Bucket, BucketMut, Db, Entry, Finder, Options, ReadTx, WriteTx};
use stanchion_disk::Disk;

use crate::checksums::{Candidates, Checksums, Reports, TOTALS, record_sum};
use crate::schema::Table;
use crate::shrink::ShrinkStep;
use crate::{Error, Revision, RowKey};

/// Fill factor for split pages. Rows are added in ascending order, so the lower page of a split needs little free
/// space.
const ROWS_FILL: f64 = 0.9;

/// An error of the file.
#[derive(Debug)]
#[non_exhaustive]
pub enum FileError {
    /// An error of the file engine.
    Bolt {
        /// Path of the file.
        path: PathBuf,
        /// The error.
        source: stanchion_bolt::Error,
    },
    /// A nested bucket was found in place of a record.
    NestedBucket {
        /// Name of the bucket.
        bucket: String,
        /// Name of the nested bucket.
        key: Vec<u8>,
    },
}

impl FileError {
    pub(crate) fn is_damage(&self) -> bool {
        use stanchion_bolt::Error::{BucketNotFound, IncompatibleValue};
        match self {
            // The store creates its buckets when it opens the file.
            Self::Bolt { source, .. } => {
                source.is_damage() || matches!(source, BucketNotFound { .. } | IncompatibleValue { .. })
            }
            Self::NestedBucket { .. } => true,
        }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bolt { path, source } => write!(f, "{}: {source}", path.display()),
            Self::NestedBucket { bucket, key } => write!(
                f,
                "bucket {bucket} contains the nested bucket {} in place of a record",
                key.escape_ascii()
            ),
        }
    }
}

impl std::error::Error for FileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Bolt { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Key and value.
pub(crate) type Record<'a> = (&'a [u8], &'a [u8]);

/// Options for opening a [`File`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileOptions {
    pub(crate) read_only: bool,
    pub(crate) initial_map_size: u64,
    pub(crate) sync: bool,
    pub(crate) lock_timeout: Option<Duration>,
    /// Leave the search for free pages to [`File::find_free_pages`].
    pub(crate) defer_free_pages: bool,
}

/// An open file.
#[derive(Debug)]
pub(crate) struct File {
    db: Db,
    /// See [`StoreSettings::isolate_large_rows`](crate::StoreSettings::isolate_large_rows).
    pub(crate) isolates_large_rows: bool,
    pub(crate) reports: Arc<Reports>,
}

/// A read-only image of the file after a commit.
#[derive(Debug)]
pub(crate) struct Image {
    tx: ReadTx,
    path: PathBuf,
    /// Set before the store uses the image, if it has checksums.
    checksums: OnceLock<Checksums>,
    reports: Arc<Reports>,
}

/// A write transaction on the file.
#[derive(Debug)]
pub(crate) struct FileTxn<'f> {
    tx: WriteTx,
    file: &'f File,
    /// The checksums with the changes of this transaction.
    pub(crate) checksums: Option<Checksums>,
}

fn fault(path: &Path) -> impl Fn(stanchion_bolt::Error) -> FileError {
    move |source| FileError::Bolt { path: path.to_path_buf(), source }
}

impl File {
    /// Opens the file. If it is writable, creates missing buckets.
    pub(crate) fn open(disk: Arc<dyn Disk>, path: &Path, options: &FileOptions) -> Result<Self, FileError> {
        let mut bolt = if options.read_only { Options::read_only() } else { Options::default() };
        bolt.initial_map_size = options.initial_map_size;
        bolt.no_sync = !options.sync;
        bolt.lock_timeout = options.lock_timeout;
        bolt.defer_free_pages = options.defer_free_pages;
        let file = Self {
            db: Db::open(disk, path, bolt).map_err(fault(path))?,
            isolates_large_rows: false,
            reports: Arc::default(),
        };
        if !options.read_only {
            file.create_buckets()?;
        }
        Ok(file)
    }

    fn create_buckets(&self) -> Result<(), FileError> {
        let fault = fault(self.db.path());
        let tx = self.db.begin_read().map_err(&fault)?;
        let mut missing = Vec::new();
        for table in Table::ALL {
            if tx.bucket(table.name()).map_err(&fault)?.is_none() {
                missing.push(table);
            }
        }
        let Some(first) = missing.first() else { return Ok(()) };
        if tx.seal().is_some() {
            // A commit with a checksum had all buckets.
            return Err(fault(stanchion_bolt::Error::BucketNotFound { name: first.name().into() }));
        }
        drop(tx);
        let mut tx = self.db.begin_write().map_err(&fault)?;
        for table in missing {
            tx.create_bucket(table.name()).map_err(&fault)?;
        }
        tx.commit().map_err(&fault)
    }

    /// Takes an image of the file. Its pages are not reused while the image exists.
    pub(crate) fn image(&self) -> Result<Image, FileError> {
        let path = self.db.path().to_path_buf();
        let tx = self.db.begin_read().map_err(fault(&path))?;
        // A transaction caches the first bucket that it looks up. Make that the bucket of rows.
        tx.bucket(Table::Key.name()).map_err(fault(&path))?;
        Ok(Image { tx, path, checksums: OnceLock::new(), reports: self.reports.clone() })
    }

    pub(crate) fn write(&self) -> Result<FileTxn<'_>, FileError> {
        let tx = self.db.begin_write().map_err(fault(self.db.path()))?;
        Ok(FileTxn { tx, file: self, checksums: None })
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.db.is_read_only()
    }

    /// Finds the free pages if that was deferred; see [`Db::find_free_pages`]. Returns false if `go_on` did.
    pub(crate) fn find_free_pages(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool, FileError> {
        self.db.find_free_pages(go_on).map_err(fault(self.db.path()))
    }

    pub(crate) fn restart_shrinking(&self) -> Result<(), FileError> {
        self.db.restart_shrinking().map_err(fault(self.db.path()))
    }

    /// Performs one shrink step of limited size.
    pub(crate) fn shrink_step(&self, pages: u64, min_len: u64) -> Result<ShrinkStep, FileError> {
        let report = self.db.shrink_step_above(pages, min_len).map_err(fault(self.db.path()))?;
        Ok(ShrinkStep {
            pages_moved: report.moved + report.joined,
            file_size: report.file_pages * u64::from(self.db.stats().page_size),
            done: report.done,
            waits_for_readers: report.waiting_for_readers,
        })
    }

    /// File size in bytes, up to the highest page in use.
    pub(crate) fn size(&self) -> u64 {
        let stats = self.db.stats();
        stats.pages * u64::from(stats.page_size)
    }

    /// Total size of the pages that the last commit uses, in bytes. Pages used only by older images do not count.
    pub(crate) fn size_in_use(&self) -> u64 {
        let stats = self.db.stats();
        (stats.pages - stats.free_pages - stats.pending_pages) * u64::from(stats.page_size)
    }
}

impl Image {
    #[inline]
    pub(crate) fn checksums(&self) -> Option<&Checksums> {
        self.checksums.get()
    }

    pub(crate) fn set_checksums(&self, checksums: Checksums) {
        assert!(self.checksums.set(checksums).is_ok(), "an image gets its checksums once");
    }

    pub(crate) fn commit_checksum(&self) -> Option<u32> {
        self.tx.seal()
    }

    #[inline]
    pub(crate) fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Reports an error if it is damage.
    pub(crate) fn note(&self, error: impl Into<Error>) -> Error {
        self.reports.note(error)
    }

    /// The argument of [`checked`](Self::checked); `None` without checksums.
    #[inline]
    pub(crate) fn candidates(&self, revision: Revision) -> Option<Candidates<'_>> {
        Some(self.checksums()?.rows.candidates(revision))
    }

    /// Checks the result of the lookup of a row that must exist.
    #[inline]
    pub(crate) fn checked<'a>(
        &self,
        key: RowKey,
        sums: Option<Candidates<'_>>,
        found: Result<Option<&'a [u8]>, FileError>,
    ) -> Result<&'a [u8], Error> {
        let revision = key.revision;
        let error = match found {
            Ok(Some(value)) => match sums.map_or(Ok(()), |sums| sums.check_row(key, value)) {
                Ok(()) => return Ok(value),
                Err(error) => error,
            },
            Ok(None) => Error::MissingRow { revision },
            Err(error) if error.is_damage() => Error::DamagedRow { revision, what: error.to_string() },
            Err(error) => error.into(),
        };
        Err(self.note(error))
    }

    /// Visits all records of a table. They are right unless this method fails afterwards.
    pub(crate) fn each_checked_record<'a>(
        &'a self,
        table: Table,
        mut visit: impl FnMut(&'a [u8], &'a [u8]),
    ) -> Result<(), Error> {
        let (checksums, mut sum) = (self.checksums().filter(|_| table != Table::Key), 0u32);
        let visited = self.each_record(table.name().as_bytes(), |key, value| {
            sum = sum.wrapping_add(checksums.map_or(0, |_| record_sum(key, value)));
            visit(key, value);
        });
        visited.map_err(|error| self.note(error))?;
        checksums
            .map_or(Ok(()), |checksums| checksums.check_records(table, sum))
            .map_err(|error| self.note(error))
    }

    /// Checks the structure of the tree. Returns false if `go_on` did.
    pub(crate) fn verify_tree(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool, Error> {
        let Some(findings) = self.tx.check_while(go_on) else { return Ok(false) };
        // No sum covers the name of an empty bucket, and a file with a commit checksum does not open without it.
        for table in Table::ALL {
            if self.tx.seal().is_some() && self.bucket(table)?.is_none() {
                return Err(Error::Damaged { what: format!("the bucket {} is missing", table.name()) });
            }
        }
        // This image has cached the root of the rows. A copy or the next start reads it from the file.
        let stored = self.tx.root().bucket(Table::Key.name()).map_err(fault(&self.path))?;
        if stored.map(|it| it.root_page()) != self.bucket(Table::Key)?.map(|it| it.root_page()) {
            return Err(Error::Damaged { what: "the bucket key has a wrong root page".to_owned() });
        }
        match findings.first() {
            Some(finding) => Err(Error::Damaged { what: finding.to_string() }),
            None if self.checksums().is_some_and(|checksums| !checksums.has_totals_of(self)) => {
                Err(Error::Damaged { what: "the sums of its checksums are wrong".to_owned() })
            }
            None => Ok(true),
        }
    }

    /// The error for a failed write of a copy.
    pub(crate) fn copy_failed(&self, error: std::io::Error) -> FileError {
        fault(&self.path)(stanchion_bolt::Error::Copy(error))
    }

    /// The bucket of a table; `None` if it is missing in a read-only file.
    #[inline]
    pub(crate) fn bucket(&self, table: Table) -> Result<Option<Bucket<'_>>, FileError> {
        self.tx.bucket(table.name()).map_err(fault(&self.path))
    }

    /// Sequence number of a table's bucket; 0 if it is missing.
    pub(crate) fn sequence(&self, table: Table) -> Result<u64, FileError> {
        Ok(self.bucket(table)?.map_or(0, |bucket| bucket.sequence()))
    }

    #[inline]
    pub(crate) fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, FileError> {
        match self.bucket(table)? {
            Some(bucket) => bucket.get(key).map_err(fault(&self.path)),
            None => Ok(None),
        }
    }

    /// Looks up several keys, which may be far apart, in one call.
    pub(crate) fn get_each(
        &self,
        table: Table,
        keys: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Option<&[u8]>>, FileError> {
        match self.bucket(table)? {
            Some(bucket) => bucket.get_each(keys).map_err(fault(&self.path)),
            None => Ok(vec![None; keys.len()]),
        }
    }

    /// Looks up one of many keys in the same bucket. This is fast if consecutive keys are adjacent.
    #[inline]
    pub(crate) fn find<'a>(&'a self, finder: &Finder<'a>, key: &[u8]) -> Result<Option<&'a [u8]>, FileError> {
        finder.get(key).map_err(fault(&self.path))
    }

    /// Visits all records of a bucket. Module `scan` reads rows by revision.
    pub(crate) fn each_record<'a>(
        &'a self,
        name: &[u8],
        mut visit: impl FnMut(&'a [u8], &'a [u8]),
    ) -> Result<(), FileError> {
        let fault = fault(&self.path);
        let Some(bucket) = self.tx.bucket(name).map_err(&fault)? else {
            return Ok(());
        };
        for entry in bucket.iter() {
            let (key, value) = entry.map_err(&fault)?;
            visit(key, plain(name, key, value)?);
        }
        Ok(())
    }

    /// The names of all buckets, in order.
    pub(crate) fn buckets(&self) -> Result<Vec<Vec<u8>>, FileError> {
        let names = self.tx.buckets().map(|entry| entry.map(|(name, _)| name.to_vec()));
        names.collect::<Result<_, _>>().map_err(fault(&self.path))
    }

    /// Creates a cursor without a position.
    pub(crate) fn cursor(&self, table: Table) -> Result<Cursor<'_>, FileError> {
        Ok(Cursor { inner: self.bucket(table)?.map(|bucket| bucket.cursor()), table, path: &self.path })
    }

    /// Writes a copy of the file as of this image to `out`. Returns its length in bytes.
    pub(crate) fn write_to(&self, out: &mut dyn std::io::Write) -> Result<u64, FileError> {
        self.tx.write_to(out).map_err(fault(&self.path))
    }

    /// Length in bytes of the copy that [`write_to`](Self::write_to) writes.
    pub(crate) fn size(&self) -> u64 {
        self.tx.size()
    }
}

/// A position in a table. Without one, which is also the case behind either end, `prev` moves to the last record.
#[derive(Clone, Debug)]
pub(crate) struct Cursor<'a> {
    /// `None` if the bucket is missing in a read-only file.
    inner: Option<stanchion_bolt::Cursor<'a>>,
    table: Table,
    path: &'a Path,
}

impl<'a> Cursor<'a> {
    /// Moves to the first record with a key of at least `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<Option<Record<'a>>, FileError> {
        self.moved(|cursor| cursor.seek(key))
    }

    #[inline]
    pub(crate) fn next(&mut self) -> Result<Option<Record<'a>>, FileError> {
        self.moved(stanchion_bolt::Cursor::next)
    }

    pub(crate) fn prev(&mut self) -> Result<Option<Record<'a>>, FileError> {
        self.moved(stanchion_bolt::Cursor::prev)
    }

    #[inline]
    fn moved(
        &mut self,
        step: impl FnOnce(&mut stanchion_bolt::Cursor<'a>) -> Result<Option<Entry<'a>>, stanchion_bolt::Error>,
    ) -> Result<Option<Record<'a>>, FileError> {
        match self.inner.as_mut().map_or(Ok(None), step).map_err(fault(self.path))? {
            Some((key, value)) => Ok(Some((key, plain(self.table.name().as_bytes(), key, value)?))),
            None => Ok(None),
        }
    }
}

/// Returns the value of a record, or an error if the entry is a nested bucket.
fn plain<'a>(bucket: &[u8], key: &[u8], value: Option<&'a [u8]>) -> Result<&'a [u8], FileError> {
    value.ok_or_else(|| FileError::NestedBucket {
        bucket: String::from_utf8_lossy(bucket).into_owned(),
        key: key.to_vec(),
    })
}

impl FileTxn<'_> {
    /// Opens the bucket of rows for several changes.
    pub(crate) fn rows(&mut self) -> Result<RowsMut<'_>, FileError> {
        let path = self.file.db.path();
        let mut bucket = self.tx.bucket_mut(Table::Key.name()).map_err(fault(path))?;
        bucket.set_fill_percent(ROWS_FILL);
        if self.file.isolates_large_rows {
            bucket.isolate_large_values();
        }
        Ok(RowsMut { bucket, path })
    }

    pub(crate) fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), FileError> {
        self.count_change(table, key, Some(value));
        let put = |tx: &mut WriteTx| tx.bucket_mut(table.name())?.put(key, value);
        put(&mut self.tx).map_err(fault(self.file.db.path()))
    }

    pub(crate) fn set_sequence(&mut self, table: Table, sequence: u64) -> Result<(), FileError> {
        let set = |tx: &mut WriteTx| tx.bucket_mut(table.name()).map(|mut b| b.set_sequence(sequence));
        set(&mut self.tx).map_err(fault(self.file.db.path()))
    }

    pub(crate) fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), FileError> {
        self.count_change(table, key, None);
        let delete = |tx: &mut WriteTx| tx.bucket_mut(table.name())?.delete(key).map(drop);
        delete(&mut self.tx).map_err(fault(self.file.db.path()))
    }

    /// Updates the checksums before a record gets a new value, or none.
    fn count_change(&mut self, table: Table, key: &[u8], new: Option<&[u8]>) {
        if let Some(checksums) = &mut self.checksums {
            checksums.change_record(table, key, new);
        }
    }

    /// Stores the sums of the checksums, and the commit checksum. Call this after all changes.
    pub(crate) fn store_checksums(&mut self) -> Result<(), FileError> {
        let Some(checksums) = &self.checksums else { return Ok(()) };
        let (totals, checksum) = (checksums.totals.encode(), checksums.commit_checksum());
        self.tx.set_seal(checksum);
        self.set_sequence(TOTALS, totals)
    }

    /// Commits, and returns the checksums of the new state.
    pub(crate) fn commit(self) -> Result<Option<Checksums>, FileError> {
        self.tx.commit().map_err(fault(self.file.db.path()))?;
        Ok(self.checksums)
    }
}

/// The bucket of rows within a [`FileTxn`].
#[derive(Debug)]
pub(crate) struct RowsMut<'t> {
    bucket: BucketMut<'t>,
    path: &'t Path,
}

impl RowsMut<'_> {
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), FileError> {
        self.bucket.put(key, value).map_err(fault(self.path))
    }

    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<(), FileError> {
        self.bucket.delete(key).map(drop).map_err(fault(self.path))
    }
}
