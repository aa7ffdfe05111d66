//! Takes damaged rows from another copy of the database, which may be older or have damage of its own.
//!
//! A revision has the same row in all copies. The stored sum over all rows shows which side of each difference is right.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options};
use stanchion_disk::Disk;
use stanchion_mvcc::schema::Table;
use stanchion_mvcc::{RowKey, row_sum, stored_row_sum};

/// Maximum number of rows that may differ. Each doubles the chance of a wrong match, which is 2^-24 with all of them.
const DIFFERENCES_MAX: usize = 8;

/// A row of the other copy, and the change that it makes to the sum.
struct Difference<'a> {
    key: RowKey,
    value: &'a [u8],
    change: u32,
}

/// Replaces the wrong rows of the database at `path` by those of `other`, and returns their revisions.
pub(super) fn mend(disk: &Arc<dyn Disk>, path: &Path, other: &Db) -> Result<Vec<i64>, Box<dyn Error>> {
    let db = Db::open(disk.clone(), path, Options::default())?;
    let (own, theirs) = (db.begin_read()?, other.begin_read()?);
    let (Some(rows), Some(their_rows)) = (own.bucket(Table::Key.name())?, theirs.bucket(Table::Key.name())?)
    else {
        return Err("a file has no keys".into());
    };
    let expected = stored_row_sum(|table| Some(own.bucket(table.name()).ok()??.sequence()));
    let (seal, expected) = own.seal().zip(expected).ok_or("the database has no checksums")?;

    let (mut sum, mut differences, mut cursor) = (0u32, Vec::new(), rows.cursor());
    let mut next = cursor.first()?;
    while let Some((name, value)) = next {
        let (key, value) = RowKey::decode(name).zip(value).ok_or("the revision of a row is damaged")?;
        let own_sum = row_sum(key, value);
        sum = sum.wrapping_add(own_sum);
        if let Some(value) = their_rows.get(name)?.filter(|theirs| *theirs != value) {
            differences.push(Difference { key, value, change: row_sum(key, value).wrapping_sub(own_sum) });
        }
        if differences.len() > DIFFERENCES_MAX {
            return Err(format!("more than {DIFFERENCES_MAX} rows differ").into());
        }
        next = cursor.next()?;
    }
    drop(cursor);
    drop(own);

    let chosen =
        |set: u32| differences.iter().enumerate().filter(move |(at, _)| set >> at & 1 == 1).map(|(_, it)| it);
    let fits = |set: &u32| chosen(*set).fold(sum, |sum, it| sum.wrapping_add(it.change)) == expected;
    let set = (1..1 << differences.len()).find(fits).ok_or("it does not have all damaged rows")?;
    let mut tx = db.begin_write()?;
    let mut rows = tx.bucket_mut(Table::Key.name())?;
    chosen(set).try_for_each(|it| rows.put(it.key.encode(), it.value))?;
    tx.set_seal(seal);
    tx.commit()?;
    Ok(chosen(set).map(|it| it.key.revision.main).collect())
}
