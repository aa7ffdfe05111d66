//! Read transactions: immutable snapshots of the store.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use stanchion_bolt::Finder;

use crate::buffer::{Buffer, Row};
use crate::checksums::{Candidates, named};
use crate::file::Image;
use crate::hash::{Crc, Kept, KvHash, KvHasher};
use crate::index::KeyIndex;
use crate::range::{self, ROWS_TOGETHER, RowBytes, RowSource};
use crate::schema::{ReadRecords, Table, meta_is_outside_hash};
use crate::{
    DeferredRows, Error, KeyRange, RangeOptions, RangeResult, Result, Revision, RowKey, Rows, SortOrder,
};

/// A snapshot of the store at its current revision. It can also read older revisions down to the compact revision.
///
/// A snapshot keeps old pages of the file and old nodes of the index alive, but blocks no other thread. It is `Send`
/// and `Sync`, and clones share its data. Rows and revisions never change; records of other buckets ([`ReadRecords`])
/// may include later changes.
#[derive(Clone, Debug)]
pub struct ReadTxn {
    pub(crate) index: KeyIndex,
    pub(crate) current: i64,
    pub(crate) compacted: i64,
    pub(crate) rows: RowImage,
}

/// The rows of a [`ReadTxn`]: in the file, in the frozen buffer of a running commit, and in the active buffer.
#[derive(Clone, Debug)]
pub(crate) struct RowImage {
    pub(crate) image: Arc<Image>,
    pub(crate) frozen: Option<Arc<Buffer>>,
    pub(crate) active: Arc<Buffer>,
}

impl RowImage {
    /// The buffers that may contain rows or records, newest first.
    fn buffers(&self) -> impl DoubleEndedIterator<Item = &Arc<Buffer>> {
        std::iter::once(&self.active).chain(&self.frozen)
    }

    /// The first main revision that is not in the file.
    pub(crate) fn buffered_from(&self) -> i64 {
        self.frozen.as_ref().unwrap_or(&self.active).first_main()
    }

    /// Visits the rows with main revisions from `from` to `to` in order, until the visitor breaks.
    pub(crate) fn scan(
        &self,
        from: i64,
        to: i64,
        mut visit: impl FnMut(RowKey, RowBytes<'_>) -> ControlFlow<()>,
    ) -> Result<()> {
        let start = Revision::new(from.max(0), 0);
        let buffered_from = self.buffered_from();
        let mut rows = self.image.rows_from(start)?;
        while let Some((row, value)) = rows.next()? {
            if row.revision.main >= buffered_from {
                let what = format!("the file ends before revision {buffered_from}");
                return Err(self.image.note(Error::DamagedRow { revision: row.revision, what }));
            }
            if row.revision.main > to || visit(row, RowBytes::Mapped(value)).is_break() {
                return Ok(());
            }
        }
        for buffer in self.buffers().rev() {
            let mut next = start;
            loop {
                let some = buffer.rows_from(next);
                let Some(last) = some.last() else { break };
                next = Revision::new(last.key.revision.main, last.key.revision.sub + 1);
                for Row { key, value } in some {
                    if key.revision.main > to || visit(key, RowBytes::Buffered(value)).is_break() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }
}

impl RowImage {
    /// The value of a row that is not in the file yet.
    #[inline]
    pub(crate) fn buffered(&self, key: RowKey) -> Result<Option<Bytes>> {
        let revision = key.revision;
        match self.buffers().find(|buffer| revision.main >= buffer.first_main()) {
            Some(buffer) => Ok(Some(buffer.row(revision).ok_or(Error::MissingRow { revision })?)),
            None => Ok(None),
        }
    }

    /// See [`RowSource::each_row`].
    fn each_row(&self, revisions: &[Revision], mut visit: impl FnMut(RowBytes<'_>) -> bool) -> Result<bool> {
        let buffered_from = self.buffered_from();
        let in_file = |revision: &Revision| revision.main < buffered_from;
        for run in revisions.chunk_by(|a, b| in_file(a) == in_file(b)) {
            if !in_file(&run[0]) {
                for &revision in run {
                    let row = self.buffered(RowKey::put(revision))?;
                    if !visit(RowBytes::Buffered(row.ok_or(Error::MissingRow { revision })?)) {
                        return Ok(false);
                    }
                }
                continue;
            }
            let keys = run.iter().map(|&revision| RowKey::put(revision).encode());
            let keys: SmallVec<[_; ROWS_TOGETHER]> = keys.collect();
            let rows = self.image.get_each(Table::Key, &keys).map_err(|error| {
                // Single lookups tell which row is damaged.
                let failed = run.iter().find_map(|&revision| self.image.row(RowKey::put(revision)).err());
                failed.unwrap_or_else(|| self.image.note(error))
            })?;
            let sums: SmallVec<[_; ROWS_TOGETHER]> =
                run.iter().map(|&revision| self.image.candidates(revision)).collect();
            sums.iter().flatten().for_each(Candidates::touch);
            for ((row, &revision), &sums) in rows.into_iter().zip(run).zip(&sums) {
                if !visit(RowBytes::Mapped(self.image.checked(RowKey::put(revision), sums, Ok(row))?)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Looks up the bucket of rows once, for reading many rows.
    pub(crate) fn reader(&self) -> Result<RowReader<'_>> {
        Ok(RowReader { rows: self, finder: self.image.bucket(Table::Key)?.map(|bucket| bucket.finder()) })
    }
}

/// Reads rows of a [`RowImage`]. Rows that were written consecutively are usually in the same page, so consecutive
/// lookups are fast.
#[derive(Clone, Debug)]
pub(crate) struct RowReader<'a> {
    rows: &'a RowImage,
    finder: Option<Finder<'a>>,
}

impl<'a> RowReader<'a> {
    /// The value of a row or a tombstone.
    #[inline]
    pub(crate) fn row_of(&self, key: RowKey) -> Result<RowBytes<'a>> {
        if let Some(buffered) = self.rows.buffered(key)? {
            return Ok(RowBytes::Buffered(buffered));
        }
        let image = &*self.rows.image;
        let found = self.finder.as_ref().map_or(Ok(None), |finder| image.find(finder, &key.encode()));
        image.checked(key, image.candidates(key.revision), found).map(RowBytes::Mapped)
    }
}

impl Image {
    /// The value of a row in the file.
    #[inline]
    pub(crate) fn row(&self, key: RowKey) -> Result<&[u8]> {
        let found = self.get(Table::Key, &key.encode());
        self.checked(key, self.candidates(key.revision), found)
    }
}

impl RowSource for RowReader<'_> {
    #[inline]
    fn row(&self, revision: Revision) -> Result<RowBytes<'_>> {
        self.row_of(RowKey::put(revision))
    }

    fn each_row(&self, revisions: &[Revision], visit: impl FnMut(RowBytes<'_>) -> bool) -> Result<bool> {
        self.rows.each_row(revisions, visit)
    }
}

impl ReadRecords for RowImage {
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>> {
        match self.buffers().find_map(|buffer| buffer.records().get(table, key)) {
            Some(buffered) => Ok(buffered),
            None => FileRecords { image: &self.image }.record(table, key),
        }
    }

    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>> {
        let stored = FileRecords { image: &self.image }.records(table)?;
        Ok(self.buffers().rev().fold(stored, |records, buffer| buffer.records().apply(table, records)))
    }
}

/// The records in the file of a snapshot, as [`ReadTxn::write_file_to`] copies them. Uncommitted changes are not
/// included.
#[derive(Clone, Copy, Debug)]
pub struct FileRecords<'a> {
    pub(crate) image: &'a Image,
}

impl ReadRecords for FileRecords<'_> {
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>> {
        if self.image.checksums().is_none() {
            return Ok(self.image.get(table, key)?.map(Bytes::copy_from_slice));
        }
        // A checksum covers the whole bucket.
        let mut found = None;
        self.image.each_checked_record(table, |other, value| {
            if other == key {
                found = Some(Bytes::copy_from_slice(value));
            }
        })?;
        Ok(found)
    }

    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>> {
        let mut all = Vec::new();
        self.image.each_checked_record(table, |key, value| {
            all.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        })?;
        Ok(all)
    }
}

impl ReadRecords for ReadTxn {
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>> {
        self.rows.record(table, key)
    }

    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>> {
        self.rows.records(table)
    }
}

/// Converts the `revision` of a request to a main revision. Fails if that revision is not readable.
pub(crate) fn readable(requested: i64, current: i64, compacted: i64) -> Result<i64> {
    if requested > current {
        return Err(Error::Future { requested, current });
    }
    if requested <= 0 {
        return Ok(current);
    }
    if requested < compacted {
        return Err(Error::Compacted { requested, compacted });
    }
    Ok(requested)
}

/// Like [`readable`], for ranges inside transactions: only 0 stands for the current revision.
pub(crate) fn readable_in_txn(requested: i64, current: i64, compacted: i64) -> Result<i64> {
    if requested > current {
        return Err(Error::Future { requested, current });
    }
    if requested == 0 {
        return Ok(current);
    }
    if requested < compacted {
        return Err(Error::Compacted { requested, compacted });
    }
    // If the store was never compacted, −1 is accepted and stands for the current revision, like all negative numbers.
    Ok(if requested < 0 { current } else { requested })
}

impl ReadTxn {
    /// The newest revision of this snapshot.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.current
    }

    /// The revision of the last accepted compaction; −1 if there was none.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compacted
    }

    /// The encoded `KeyValue` of `key` at `revision`; 0 or less stands for the current one.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn get(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>> {
        let main = readable(revision, self.current, self.compacted)?;
        let reader = self.rows.reader()?;
        let row = range::row_of(&self.index, &reader, key, main);
        self.checked(KeyRange::single(key), row.map(|row| row.map(Bytes::from)))
    }

    /// Reads the pairs of a range.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn range(&self, range: KeyRange<'_>, options: &RangeOptions) -> Result<RangeResult> {
        Ok(self.range_within(range, options, usize::MAX)?.0)
    }

    /// Reads a range like [`range`](Self::range) if its [framed](crate::Rows::framed) pairs have at most `bytes_max`
    /// bytes. Otherwise the result has no pairs, and the second value reads them in pieces.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn range_within(
        &self,
        range: KeyRange<'_>,
        options: &RangeOptions,
        bytes_max: usize,
    ) -> Result<(RangeResult, Option<DeferredRows>)> {
        let main = readable(options.revision, self.current, self.compacted)?;
        self.checked(
            range,
            range::read(&self.index, &self.rows.reader()?, range, main, self.current, options, bytes_max),
        )
    }

    /// Reads the first pairs of a range at `revision` in the order of their keys, without counting the others. The page ends after
    /// `limit` pairs (0 = unlimited), or with the pair that reaches `bytes`. Also returns whether more follow.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn page(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        sort_order: SortOrder,
        limit: usize,
        bytes: usize,
    ) -> Result<(Rows, bool)> {
        let main = readable(revision, self.current, self.compacted)?;
        let options = RangeOptions { limit, sort_order, ..RangeOptions::default() };
        self.checked(range, range::page(&self.index, &self.rows.reader()?, range, main, &options, bytes))
    }

    /// Completes a read of `range`: checks that the index was complete, and names the key of a damaged row.
    #[inline]
    pub(crate) fn checked<T>(&self, range: KeyRange<'_>, read: Result<T>) -> Result<T> {
        self.check_index()?;
        read.map_err(|error| named(error, &self.index, range))
    }

    /// An upper bound for the number of pairs in the result of a range read, in O(log n). Returns `None` if this would
    /// require visiting the keys: with sorting, filters or a past revision.
    #[must_use]
    pub fn pairs_at_most(&self, range: KeyRange<'_>, options: &RangeOptions) -> Option<u64> {
        let is_current = options.revision <= 0 || options.revision == self.current;
        if !is_current || !(options.is_in_key_order() || options.count_only) {
            return None;
        }
        if options.count_only {
            return Some(0);
        }
        let limit = if options.limit == 0 { u64::MAX } else { options.limit as u64 };
        Some(self.index.count_live(range).min(limit))
    }

    /// Number of keys in a range at `revision`; 0 or less stands for the current one. Takes O(log n) at the current
    /// revision, and slightly longer at recent ones.
    ///
    /// # Errors
    /// [`Error::Future`] or [`Error::Compacted`].
    pub fn count(&self, range: KeyRange<'_>, revision: i64) -> Result<u64> {
        let options = RangeOptions { revision, count_only: true, ..RangeOptions::default() };
        Ok(self.range(range, &options)?.count)
    }

    /// Returns the revision at which a range inside a transaction is read. There, only 0 stands for the current
    /// revision.
    ///
    /// # Errors
    /// [`Error::Future`] or [`Error::Compacted`].
    pub fn check_revision_in_txn(&self, revision: i64) -> Result<i64> {
        readable_in_txn(revision, self.current, self.compacted)
    }

    /// Create revision, last revision and version of `key` at the current revision.
    #[must_use]
    pub fn meta(&self, key: &[u8]) -> Option<crate::KeyMeta> {
        self.index.meta(key, self.current)
    }

    /// Computes the hash of all keys at `revision` from the rows; 0 stands for the current revision. Members compare
    /// the result of [`Store::hash_kv`](crate::Store::hash_kv) instead.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn hash_kv(&self, revision: i64) -> Result<KvHash> {
        let (current, compacted) = (self.current, self.compacted);
        if revision > current {
            return Err(Error::Future { requested: revision, current });
        }
        if revision > 0 && revision < compacted {
            return Err(Error::Compacted { requested: revision, compacted });
        }
        let main = if revision == 0 { current } else { revision };
        let (mut kept, any) = Kept::for_hash(&self.index, main, compacted);
        let mut hasher = KvHasher::new(main, compacted);
        self.rows.scan(0, main, |key, value| {
            hasher.row(key, &value, || !any || kept.contains(key.revision));
            ControlFlow::Continue(())
        })?;
        self.check_index()?;
        // A scan accepts gaps up to the compact revision.
        if let Some(revision) = kept.first_unseen().filter(|revision| revision.main < compacted)
            && self.rows.image.checksums().is_some()
        {
            return Err(self.rows.image.note(Error::MissingRow { revision }));
        }
        Ok(hasher.finish())
    }

    /// CRC-32C over all bucket names, keys and values of the file, except records that may differ between members.
    /// Uncommitted changes are not included, so call [commit](crate::Store::commit) first.
    ///
    /// # Errors
    /// An error of the file.
    pub fn hash_file(&self) -> Result<u32> {
        self.hash_buckets(|bucket, key| bucket != Table::Meta.name().as_bytes() || !meta_is_outside_hash(key))
    }

    /// CRC-32C over the whole contents of the file, without exceptions. Tools show this hash for a snapshot file.
    ///
    /// # Errors
    /// An error of the file.
    pub fn hash_snapshot(&self) -> Result<u32> {
        self.hash_buckets(|_, _| true)
    }

    /// Writes a copy of the file to `out`, for another member or as a backup. Returns its length in bytes. The copy
    /// contains the last commit before this snapshot was taken, so call [commit](crate::Store::commit) first. Writers
    /// are not blocked. With checksums, the copy is complete only if the file [is right](Self::verify). During that
    /// check, `out` gets one byte now and then, so that a receiver keeps its connection.
    ///
    /// # Errors
    /// An error of the file or of `out`.
    pub fn write_file_to(&self, out: &mut dyn std::io::Write) -> Result<u64> {
        let image = &self.rows.image;
        if image.checksums().is_some() { image.write_checked_to(out) } else { Ok(image.write_to(out)?) }
    }

    /// Like [`write_file_to`](Self::write_file_to), but also completes the copy of a damaged file.
    ///
    /// # Errors
    /// An error of the file or of `out`.
    pub fn write_unchecked_file_to(&self, out: &mut dyn std::io::Write) -> Result<u64> {
        Ok(self.rows.image.write_to(out)?)
    }

    /// The records of the file without uncommitted changes, as [`write_file_to`](Self::write_file_to) copies them.
    #[must_use]
    pub fn file(&self) -> FileRecords<'_> {
        FileRecords { image: &self.rows.image }
    }

    /// Length in bytes of the copy that [`write_file_to`](Self::write_file_to) writes.
    #[must_use]
    pub fn file_size(&self) -> u64 {
        self.rows.image.size()
    }

    fn hash_buckets(&self, counts: impl Fn(&[u8], &[u8]) -> bool) -> Result<u32> {
        let mut crc = Crc::new();
        for bucket in self.rows.image.buckets()? {
            crc.update(&bucket);
            self.rows.image.each_record(&bucket, |key, value| {
                if counts(&bucket, key) {
                    crc.update(key);
                    crc.update(value);
                }
            })?;
        }
        if self.rows.image.checksums().is_some() {
            self.verify(&mut || true)?;
        }
        Ok(crc.finish())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use stanchion_disk::SimDisk;

    use super::*;
    use crate::index::Change;
    use crate::{Put, Store, StoreOptions};

    #[test]
    fn a_row_that_the_index_names_and_the_file_lacks_is_an_error_with_its_revision() {
        let disk = Arc::new(SimDisk::new(1));
        let (store, _) = Store::open(disk, Path::new("db"), &StoreOptions::default()).expect("a new store");
        let mut txn = store.write();
        txn.put(Put::new(b"k", b"v")).expect("a put");
        assert_eq!(txn.end().revision, 2);
        store.commit().expect("a commit");
        let mut view = store.read();
        view.index.apply(b"lost", Change { main: 2, sub: 5, tombstone: false });
        let expected = r#"key "lost": the row of revision 2.5 is in the key index but not in the file"#;
        let error = view.get(b"lost", 0).expect_err("there is no such row");
        assert_eq!(error.to_string(), expected);
        let error = view.range(KeyRange::ALL, &RangeOptions::default()).expect_err("nor in a range");
        assert_eq!(error.to_string(), expected);
    }
}
