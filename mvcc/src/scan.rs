//! Reads the rows of the file in order, and checks that order.
//!
//! A damaged revision can mislead the search for the first row of a scan, or look like the end
//! of the wanted revisions. The scan would then lack sound rows. Therefore a row is returned only if its revision is between
//! those of its neighbours, and equal to the one in its value. The row before the first one passes the same checks. If the image
//! has checksums, each returned row is also compared with them.

use crate::checksums::Sequence;
use crate::file::{Cursor, Image, Record};
use crate::schema::Table;
use crate::{Error, Result, Revision, RowKey, kv};

/// Key and value of a row.
pub(crate) type FileRow<'a> = (RowKey, &'a [u8]);

/// The rows from some revision on.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    image: &'a Image,
    cursor: Cursor<'a>,
    sequence: Option<Sequence<'a>>,
    /// The row at the cursor. It has not been compared with its successor yet.
    ahead: Option<FileRow<'a>>,
}

impl Image {
    /// Starts a scan at the first row with a revision of at least `from`.
    pub(crate) fn rows_from(&self, from: Revision) -> Result<Scan<'_>> {
        self.seek(from).map_err(|error| self.note(error))
    }

    fn seek(&self, from: Revision) -> Result<Scan<'_>> {
        let mut cursor = self.cursor(Table::Key)?;
        let first = decode(cursor.seek(&RowKey::put(from).encode())?)?;
        // A cursor behind the last row moves back to it.
        let before = previous(cursor.clone())?;
        let too_low = first.filter(|(row, _)| row.revision < from);
        if let Some((row, _)) = too_low.or(before.filter(|(row, _)| row.revision >= from)) {
            return Err(damaged(
                row,
                format!("the search for revision {from} leads to the wrong side of it"),
            ));
        }
        let sequence = self.checksums().map(|checksums| checksums.sequence(from));
        Ok(Scan { image: self, cursor, sequence, ahead: first })
    }

    /// Main revision of the newest row; 0 if there is none. `compacted` is the compact revision.
    pub(crate) fn last_main(&self, compacted: i64) -> Result<i64> {
        let mut cursor = self.cursor(Table::Key)?;
        let Some((last, _)) = previous(cursor.clone())? else { return Ok(0) };
        // A tombstone has no revision in its value, and the last one has no successor. But revisions above the compact
        // revision have no gaps.
        cursor.prev()?;
        let before = decode(cursor.prev()?)?.map_or(1, |(row, _)| row.revision.main).max(compacted);
        if last.tombstone && last.revision.main - 1 > before {
            return Err(damaged(last, format!("the revisions between {before} and this one are missing")));
        }
        Ok(last.revision.main)
    }
}

impl<'a> Scan<'a> {
    /// Returns the next row, or `None` after the last one of the file.
    #[inline]
    pub(crate) fn next(&mut self) -> Result<Option<FileRow<'a>>> {
        self.advance().map_err(|error| self.image.note(error))
    }

    /// Visits the remaining rows up to the main revision `main`. This is faster than calls of [`next`](Self::next), whose results
    /// pass through memory.
    #[inline]
    pub(crate) fn visit_until(
        self,
        main: i64,
        mut visit: impl FnMut(RowKey, &'a [u8]) -> Result<()>,
    ) -> Result<()> {
        let Self { image, mut cursor, mut sequence, mut ahead } = self;
        while let Some((RowKey { revision, tombstone }, value)) = ahead {
            let row = RowKey { revision, tombstone };
            if let Some(sequence) = &mut sequence {
                sequence.check(row, value).map_err(|error| image.note(error))?;
            }
            ahead = decode(cursor.next().map_err(|error| image.note(error))?)
                .map_err(|error| image.note(error))?;
            check_order(Some((row, value)), ahead).map_err(|error| image.note(error))?;
            if revision.main > main {
                return Ok(());
            }
            visit(row, value)?;
        }
        sequence.map_or(Ok(()), |sequence| sequence.end().map_err(|error| image.note(error)))
    }

    /// The checksum of the last returned row; 0 without checksums.
    pub(crate) fn sum(&self) -> u32 {
        self.sequence.as_ref().map_or(0, Sequence::sum)
    }

    #[inline]
    fn advance(&mut self) -> Result<Option<FileRow<'a>>> {
        let Some(row) = self.ahead else {
            return self.sequence.as_ref().map_or(Ok(()), Sequence::end).map(|()| None);
        };
        if let Some(sequence) = &mut self.sequence {
            sequence.check(row.0, row.1)?;
        }
        self.pass(row).map(Some)
    }

    #[inline]
    fn pass(&mut self, row: FileRow<'a>) -> Result<FileRow<'a>> {
        self.ahead = decode(self.cursor.next()?)?;
        check_order(Some(row), self.ahead)?;
        Ok(row)
    }

    /// Like [`next`](Self::next), but only reports a wrong checksum. The result then has the row with that error.
    pub(crate) fn next_or_damaged(&mut self) -> Result<Option<(FileRow<'a>, Option<Error>)>> {
        let (Some(row), Some(sequence)) = (self.ahead, &mut self.sequence) else {
            return Ok(self.next()?.map(|row| (row, None)));
        };
        let damage = match sequence.check(row.0, row.1).map_err(|error| self.image.note(error)) {
            Err(error) if !sequence.pass_damaged(row.0, row.1) => return Err(error),
            checked => checked.err(),
        };
        self.pass(row).map(|row| Some((row, damage))).map_err(|error| self.image.note(error))
    }

    /// Returns the next row unless its main revision is above `main`. The scan ends with `None`.
    #[inline]
    pub(crate) fn next_until(&mut self, main: i64) -> Result<Option<FileRow<'a>>> {
        Ok(self.next()?.filter(|(row, _)| row.revision.main <= main))
    }
}

/// Returns the row before the cursor, after a comparison with its own predecessor.
fn previous(mut cursor: Cursor<'_>) -> Result<Option<FileRow<'_>>> {
    let row = decode(cursor.prev()?)?;
    if row.is_some() {
        check_order(decode(cursor.prev()?)?, row)?;
    }
    Ok(row)
}

#[inline]
fn check_order(before: Option<FileRow<'_>>, after: Option<FileRow<'_>>) -> Result<()> {
    match (before, after) {
        (Some((before, _)), Some((after, _))) if after.revision <= before.revision => {
            Err(damaged(after, format!("it stands after revision {}", before.revision)))
        }
        _ => Ok(()),
    }
}

/// Decodes the key of a row, and compares it with the value.
#[inline(always)]
fn decode(record: Option<Record<'_>>) -> Result<Option<FileRow<'_>>> {
    let Some((key, value)) = record else { return Ok(None) };
    let Some(row) = RowKey::decode(key).filter(|row| row.revision.main > 0) else {
        return Err(Error::record(Table::Key.name(), key, "the key is not a revision"));
    };
    match kv::mod_revision(value) {
        Some(main) if main != row.revision.main && !row.tombstone => {
            Err(damaged(row, format!("its value belongs to revision {main}")))
        }
        _ => Ok(Some((row, value))),
    }
}

#[cold]
fn damaged(row: RowKey, what: String) -> Error {
    Error::DamagedRow { revision: row.revision, what }
}
