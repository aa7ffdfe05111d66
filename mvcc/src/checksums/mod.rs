//! Checksums of rows and records, so that the store never returns damaged data.
//!
//! | checksum | place | proves |
//! |---|---|---|
//! | of each row | in memory, and in the checkpoint | a row that is read is right, and a scan lacks none |
//! | sum over all rows that were ever added | sequence number of the bucket `alarm` | the rows since the checkpoint are right |
//! | sum over the rows of the file | the same number | all rows are right, so lost checksums can be computed again |
//! | of that number and of all records | the [commit checksum](stanchion_bolt::WriteTx::set_seal) | the sums and the records are right |
//!
//! The sums change in the same transaction as the data, and every copy of the file contains them. etcd preserves both numbers
//! and never reads them. Its commits remove the commit checksum. The store accepts a file without one, but writes none before
//! [`Store::mark_verified`].
//!
//! The table in memory may contain rows that a compaction has removed. A scan therefore accepts gaps up to the compact revision.
//! There, the index and the sum over the file reveal missing rows.

mod copy;
mod records;
mod table;
mod verify;

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

pub(crate) use self::table::{Candidates, NewSums, RowSums, put_sums, take_sums};

use self::records::RecordSums;
use self::table::Place;
use crate::file::{FileTxn, Image};
use crate::index::KeyIndex;
use crate::schema::Table;
use crate::{Error, KeyRange, Result, Revision, RowKey, Store};

/// The bucket with the [`Totals`] as its sequence number. It is small, so a change of it writes no further page.
pub(crate) const TOTALS: Table = Table::Alarm;

/// A function that the store calls with each [damage](Error::is_damage) that it finds after its opening. It runs on the
/// thread that has found the damage, and must not call the store.
#[derive(Clone)]
pub struct DamageHandler(Arc<dyn Fn(&Error) + Send + Sync>);

impl DamageHandler {
    /// Wraps a function.
    pub fn new(handle: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        Self(Arc::new(handle))
    }
}

impl fmt::Debug for DamageHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DamageHandler")
    }
}

/// The damage of one store.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) handler: OnceLock<DamageHandler>,
    /// Why the index lacks a part. All results of the index are then errors.
    pub(crate) lost_index: OnceLock<String>,
}

impl Reports {
    /// Passes an error to the handler if it is damage.
    #[cold]
    pub(crate) fn note(&self, error: impl Into<Error>) -> Error {
        let error = error.into();
        if let Some(DamageHandler(handle)) = self.handler.get().filter(|_| error.is_damage()) {
            handle(&error);
        }
        error
    }

    /// Fails if the index is incomplete. Call this after its use.
    #[inline]
    pub(crate) fn check_index(&self) -> Result<()> {
        match self.lost_index.get() {
            Some(what) => Err(self.note(Error::Damaged { what: what.clone() })),
            None => Ok(()),
        }
    }
}

/// Adds the key to an error about a row of `range`.
#[cold]
pub(crate) fn named(error: Error, index: &KeyIndex, range: KeyRange<'_>) -> Error {
    let (Error::DamagedRow { revision, .. } | Error::MissingRow { revision }) = error else { return error };
    let mut found = None;
    index.walk(range, revision.main, false, |key, at| {
        found = (at == revision).then(|| bytes::Bytes::copy_from_slice(key));
        if found.is_some() { std::ops::ControlFlow::Break(()) } else { std::ops::ControlFlow::Continue(()) }
    });
    match found {
        Some(key) => Error::DamagedKey { key, cause: Box::new(error) },
        None => error,
    }
}

/// CRC-32C of a row. Its initial value depends on the row's key.
#[inline]
#[must_use]
pub fn row_sum(key: RowKey, value: &[u8]) -> u32 {
    let Revision { main, sub } = key.revision;
    let mix = |n: u64| (n ^ n >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = mix(mix(main.cast_unsigned()) ^ (sub.cast_unsigned() << 1 | u64::from(key.tombstone)));
    crc32c::crc32c_append((mixed >> 32) as u32, value)
}

/// The expected sum of [`row_sum`] over all rows of a file with checksums, modulo 2^32. `sequence` reads the sequence number
/// of a bucket.
pub fn stored_row_sum(sequence: impl FnOnce(Table) -> Option<u64>) -> Option<u32> {
    sequence(TOTALS).map(|number| Totals::decode(number).present)
}

pub(crate) fn record_sum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(key.len() as u32, key), value)
}

/// Sums of checksums, modulo 2^32.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Over the rows of the file.
    pub(crate) present: u32,
    /// Over all rows that were added. A compaction does not change it.
    pub(crate) added: u32,
}

impl Totals {
    fn decode(number: u64) -> Self {
        Self { present: (number >> 32) as u32, added: number as u32 }
    }

    pub(crate) fn encode(self) -> u64 {
        u64::from(self.present) << 32 | u64::from(self.added)
    }
}

/// The checksums of one image of the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checksums {
    pub(crate) rows: RowSums,
    pub(crate) totals: Totals,
    /// Sum over the records of each bucket.
    records: [u32; Table::ALL.len()],
    /// All images share them. Only the next commit uses them, and a rollback computes them again.
    newest_records: Arc<RecordSums>,
    /// Rows up to this main revision may have been removed.
    compacted: i64,
    /// Main revision of the newest row.
    newest: i64,
}

impl Checksums {
    pub(crate) fn commit_checksum(&self) -> u32 {
        let totals = crc32c::crc32c(&self.totals.encode().to_le_bytes());
        self.records.iter().fold(totals, |crc, sum| crc32c::crc32c_append(crc, &sum.to_le_bytes()))
    }

    /// Whether the image contains these totals, if it has a commit checksum.
    pub(crate) fn has_totals_of(&self, image: &Image) -> bool {
        image.commit_checksum().is_none()
            || image.sequence(TOTALS).is_ok_and(|stored| stored == self.totals.encode())
    }

    pub(crate) fn add_row(&mut self, key: RowKey, value: &[u8]) {
        let sum = row_sum(key, value);
        self.rows.push(key.revision, sum);
        let Totals { present, added } = self.totals;
        self.totals = Totals { present: present.wrapping_add(sum), added: added.wrapping_add(sum) };
        self.newest = key.revision.main;
    }

    /// Records that the compaction at `main` has removed rows with this sum of checksums.
    pub(crate) fn remove_rows(&mut self, main: i64, sum: u32) {
        self.totals.present = self.totals.present.wrapping_sub(sum);
        self.compacted = self.compacted.max(main);
    }

    /// Records a change of a record. The old value in the file does not count, so its damage ends with it.
    pub(crate) fn change_record(&mut self, table: Table, key: &[u8], new: Option<&[u8]>) {
        let new = new.map(|value| record_sum(key, value));
        let old = self.newest_records.replace(table, key, new);
        let total = &mut self.records[table as usize];
        *total = total.wrapping_sub(old.unwrap_or(0)).wrapping_add(new.unwrap_or(0));
    }

    /// These checksums of `image`, without the changes of records that a failed commit has left in them.
    pub(crate) fn rolled_back(&self, image: &Image) -> Result<Self> {
        let newest_records = RecordSums::default();
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            image.each_checked_record(table, |key, value| {
                newest_records.replace(table, key, Some(record_sum(key, value)));
            })?;
        }
        Ok(Self { newest_records: Arc::new(newest_records), ..self.clone() })
    }

    /// Whether the row was written with these bytes, if its checksum is known.
    pub(crate) fn matches(&self, key: RowKey, value: &[u8]) -> Option<bool> {
        let is_found = self.rows.contains(key.revision, row_sum(key, value));
        // A compaction may have dropped the checksum of a damaged row.
        (is_found || key.revision.main > self.compacted).then_some(is_found)
    }

    pub(crate) fn check_records(&self, table: Table, sum: u32) -> Result<()> {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::RecordsNotChecked) {
            return Ok(());
        }
        if self.records[table as usize] == sum {
            return Ok(());
        }
        Err(Error::Damaged { what: format!("the checksum of the bucket {} is wrong", table.name()) })
    }

    /// Begins the check of a scan that starts at `from`.
    pub(crate) fn sequence(&self, from: Revision) -> Sequence<'_> {
        Sequence { checksums: self, from, previous: None }
    }
}

impl Candidates<'_> {
    #[inline]
    pub(crate) fn check_row(&self, key: RowKey, value: &[u8]) -> Result<()> {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::LookupNotChecked) {
            return Ok(());
        }
        if self.contain(row_sum(key, value)) { Ok(()) } else { Err(wrong_row(key)) }
    }
}

#[cold]
fn wrong_row(key: RowKey) -> Error {
    Error::DamagedRow { revision: key.revision, what: "its checksum is wrong".to_owned() }
}

/// Compares the rows of a scan with the table.
#[derive(Debug)]
pub(crate) struct Sequence<'a> {
    checksums: &'a Checksums,
    from: Revision,
    /// Place and checksum of the last row.
    previous: Option<(Place, u32)>,
}

impl Sequence<'_> {
    /// The checksum of the last row.
    pub(crate) fn sum(&self) -> u32 {
        self.previous.map_or(0, |(_, sum)| sum)
    }

    /// Checks a row, and that no row is missing before it.
    #[inline]
    pub(crate) fn check(&mut self, key: RowKey, value: &[u8]) -> Result<()> {
        let sum = row_sum(key, value);
        let next = self.previous.and_then(|(place, _)| self.checksums.rows.after(place));
        self.previous = Some(match next.filter(|(_, expected)| *expected == sum) {
            Some(next) => next,
            None => (self.find(key, sum)?, sum),
        });
        Ok(())
    }

    /// Passes a row that [`check`](Self::check) has refused, if its own checksum is wrong. [`sum`](Self::sum) is then the next one
    /// of the table. After a gap, that belongs to another row, and the sum over the file stays wrong.
    pub(crate) fn pass_damaged(&mut self, key: RowKey, value: &[u8]) -> bool {
        let rows = &self.checksums.rows;
        let next = self.previous.map_or(rows.first(), |(place, _)| rows.after(place));
        let passes = next.is_some() && rows.candidates(key.revision).check_row(key, value).is_err();
        if passes {
            self.previous = next;
        }
        passes
    }

    /// Finds the place of the first row, or of one that does not follow the previous place.
    fn find(&self, key: RowKey, sum: u32) -> Result<Place> {
        let Checksums { rows, compacted, .. } = self.checksums;
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::ScanNotChecked) {
            return Ok(rows.places(key.revision, sum).next().unwrap_or_default());
        }
        let first = rows.places(key.revision, sum).next().ok_or_else(|| wrong_row(key))?;
        // The revisions above the compact revision have no gaps, and a new store begins with 2.
        let is_after_gap = key.revision <= Revision::new((*compacted).max(1) + 1, 0);
        let found = match self.previous {
            _ if is_after_gap => Some(first),
            None => (key.revision == self.from).then_some(first),
            Some((_, before)) => {
                rows.places(key.revision, sum).find(|place| rows.before(*place) == Some(before))
            }
        };
        let what = "rows before it are missing".to_owned();
        found.ok_or(Error::DamagedRow { revision: key.revision, what })
    }

    /// Checks that no row is missing at the end of the file.
    pub(crate) fn end(&self) -> Result<()> {
        let Checksums { rows, compacted, newest, .. } = self.checksums;
        if newest <= compacted || *newest < self.from.main || rows.last() == self.previous.map(|(_, sum)| sum)
        {
            return Ok(());
        }
        Err(Error::Damaged { what: format!("the newest rows, up to revision {newest}, are missing") })
    }
}

/// The checksums of a file while it is opened. Those of the single rows are still unknown.
#[derive(Debug)]
pub(crate) struct Opening {
    checksums: Checksums,
    has_commit_checksum: bool,
}

impl Opening {
    /// Reads the records, and compares them with the commit checksum.
    pub(crate) fn begin(image: &Image) -> Result<Self> {
        let totals = Totals::decode(image.sequence(TOTALS)?);
        let mut checksums = Checksums { totals, ..Checksums::default() };
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            image.each_record(table.name().as_bytes(), |key, value| {
                checksums.change_record(table, key, Some(value));
            })?;
        }
        let is_wrong = image.commit_checksum().is_some_and(|stored| stored != checksums.commit_checksum());
        #[cfg(feature = "mutants")]
        let is_wrong = is_wrong && !crate::mutant::active(crate::mutant::Mutant::SealNotChecked);
        if is_wrong {
            return Err(Error::Damaged { what: "the checksum of its records is wrong".to_owned() });
        }
        Ok(Self { checksums, has_commit_checksum: image.commit_checksum().is_some() })
    }

    /// Reads only the sums over the rows.
    pub(crate) fn without_records(image: &Image) -> Result<Self> {
        let checksums = Checksums { totals: Totals::decode(image.sequence(TOTALS)?), ..Checksums::default() };
        Ok(Self { checksums, has_commit_checksum: image.commit_checksum().is_some() })
    }

    /// The sum over all added rows; `None` if the file has no commit checksum.
    pub(crate) fn added(&self) -> Option<u32> {
        self.has_commit_checksum.then_some(self.checksums.totals.added)
    }

    /// Completes the checksums with those of the rows. Without `rows` from a checkpoint, computes them from the file.
    pub(crate) fn finish(
        self,
        image: &Image,
        rows: Option<RowSums>,
        compacted: i64,
        newest: i64,
    ) -> Result<Checksums> {
        if let Some(rows) = rows {
            return Ok(Checksums { rows, compacted, newest, ..self.checksums });
        }
        let (mut rows, mut scan) = (RowSums::default(), image.rows_from(Revision::default())?);
        while let Some((key, value)) = scan.next()? {
            rows.push(key.revision, row_sum(key, value));
        }
        self.finish_computed(rows, compacted, newest)
    }

    /// Completes the checksums with `rows` that were computed from the file, and checks their sum.
    pub(crate) fn finish_computed(self, rows: RowSums, compacted: i64, newest: i64) -> Result<Checksums> {
        let total = rows.total();
        let checksums = Checksums { rows, compacted, newest, ..self.checksums };
        if !self.has_commit_checksum {
            return Ok(Checksums { totals: Totals { present: total, added: total }, ..checksums });
        }
        checksums.check_total(total).map(|()| checksums)
    }
}

impl Store {
    /// Whether the contents are known to be right. They are not if another program has written the file last, or if there are no
    /// [checksums](crate::StoreSettings::checksums). Damage before the opening is then undetected.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed)
    }

    /// Accepts the contents as right, for example after a comparison with another copy.
    ///
    /// # Errors
    /// Those of [`commit`](Self::commit).
    pub fn mark_verified(&self) -> Result<()> {
        self.check_no_transaction()?;
        self.is_verified.store(true, Ordering::Relaxed);
        self.commit_with(Some(|_: &mut FileTxn<'_>| Ok(()))).map(drop)
    }
}
