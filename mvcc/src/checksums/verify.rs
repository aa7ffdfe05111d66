//! Checks of a whole file: for the scrubber, and for copies.

use std::io::{self, Write};

use super::{Checksums, named};
use crate::file::Image;
use crate::schema::Table;
use crate::{Error, KeyRange, ReadTxn, Result, Revision};

/// Size of the rows in bytes after which a check asks whether to go on.
const STEP_BYTES: usize = 256 << 10;
/// Number of bytes at the end of a copy that wait for its check.
const HELD_BYTES: u64 = 4096;
/// Number of steps of that check after which one of these bytes is written.
const STEPS_PER_BYTE: u32 = 64;

impl Checksums {
    /// Compares the sum over all rows of the file with the stored one.
    pub(super) fn check_total(&self, sum: u32) -> Result<()> {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::TotalNotChecked) {
            return Ok(());
        }
        if self.totals.present == sum {
            return Ok(());
        }
        Err(Error::Damaged { what: "the checksum over all rows is wrong".to_owned() })
    }
}

impl Image {
    /// Checks all rows, if there are checksums. Returns false if `go_on` did.
    pub(crate) fn verify_rows(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        let Some(checksums) = self.checksums() else { return Ok(true) };
        let (mut scan, mut total, mut bytes) = (self.rows_from(Revision::default())?, 0u32, 0);
        while let Some((_, value)) = scan.next()? {
            total = total.wrapping_add(scan.sum());
            bytes += value.len();
            if bytes >= STEP_BYTES {
                bytes = 0;
                if !go_on() {
                    return Ok(false);
                }
            }
        }
        checksums.check_total(total).map(|()| true).map_err(|error| self.note(error))
    }

    /// Checks records, rows and the tree. Returns false if `go_on` did.
    pub(crate) fn verify(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        for table in Table::ALL.into_iter().filter(|table| *table != Table::Key) {
            self.each_checked_record(table, |_, _| {})?;
        }
        Ok(self.verify_rows(go_on)? && self.verify_tree(go_on).map_err(|error| self.note(error))?)
    }

    /// Writes a copy of the file. Its last bytes follow a check, so a damaged copy is never complete. The check comes
    /// after the other bytes, because damage can occur while they are read.
    pub(crate) fn write_checked_to(&self, out: &mut dyn Write) -> Result<u64> {
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::CopyNotChecked) {
            return Ok(self.write_to(out)?);
        }
        let mut copy = Withholding { out, passing: self.size().saturating_sub(HELD_BYTES), held: Vec::new() };
        let len = self.write_to(&mut copy).map_err(|error| self.note(error))?;
        let (mut held, mut steps, mut written) = (&copy.held[..], 0, Ok(()));
        self.verify(&mut || {
            steps += 1;
            // A receiver may end a connection that stays silent.
            if steps % STEPS_PER_BYTE == 0 && held.len() > 1 {
                written = copy.out.write_all(&held[..1]).and_then(|()| copy.out.flush());
                held = &held[1..];
            }
            written.is_ok()
        })?;
        written.and_then(|()| copy.out.write_all(held)).map_err(|error| self.copy_failed(error))?;
        Ok(len)
    }
}

/// Passes a number of bytes to `out`, and keeps the rest.
struct Withholding<'a> {
    out: &'a mut dyn Write,
    passing: u64,
    held: Vec<u8>,
}

impl Write for Withholding<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (now, later) = bytes.split_at(self.passing.min(bytes.len() as u64) as usize);
        self.out.write_all(now)?;
        self.passing -= now.len() as u64;
        self.held.extend_from_slice(later);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl ReadTxn {
    /// Reads the whole file, and checks the structure of its tree. With [checksums](crate::StoreSettings::checksums), also
    /// checks all rows and records.
    ///
    /// Calls `go_on` regularly. The function may sleep to limit the load. If it returns false, so does this method.
    ///
    /// # Errors
    /// The first [damage](Error::is_damage).
    pub fn verify(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        self.rows.image.verify(go_on).map_err(|error| named(error, &self.index, KeyRange::ALL))
    }

    /// Fails if a part of the key index is lost. Call this after [`meta`](Self::meta), which has no errors.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    #[inline]
    pub fn check_index(&self) -> Result<()> {
        self.rows.image.reports().check_index()
    }
}
