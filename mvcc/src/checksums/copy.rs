//! Corrects a copy from the rows that have checksums.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::Disk;

use crate::file::{File, FileOptions, Image};
use crate::schema::Table;
use crate::{ReadTxn, Result, Revision, RowKey};

/// Maximum number of rows to correct. A copy with more differences has another history.
const ROWS_MAX: usize = 16;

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
        let options = |read_only| FileOptions {
            read_only,
            initial_map_size: 0,
            sync: true,
            lock_timeout: None,
            defer_free_pages: read_only,
        };
        let rows = self.corrections(&File::open(disk.clone(), path, &options(true))?.image()?, main)?;
        if !rows.is_empty() {
            let file = File::open(disk, path, &options(false))?;
            let mut txn = file.write()?;
            rows.iter().try_for_each(|(key, value)| txn.put(Table::Key, &key.encode(), value))?;
            txn.commit()?;
        }
        Ok(rows.into_iter().map(|(key, _)| key.revision).collect())
    }

    /// The own rows that differ in `copy`. The checksums find them, so the own file is hardly read.
    fn corrections(&self, copy: &Image, main: i64) -> Result<Vec<(RowKey, Bytes)>> {
        let (image, mut rows) = (&self.rows.image, Vec::new());
        let Some(checksums) = image.checksums() else {
            return Ok(rows);
        };
        let mut scan = copy.rows_from(Revision::default())?;
        while let Some((key, theirs)) = scan.next_until(main.min(self.current))? {
            let is_sound = |value: &[u8]| checksums.check_row(key, value).is_ok();
            let own = if key.revision.main >= self.rows.buffered_from() {
                self.rows.buffered(key)?
            } else if is_sound(theirs) {
                continue;
            } else {
                image.get(Table::Key, &key.encode())?.filter(|own| is_sound(own)).map(Bytes::copy_from_slice)
            };
            let Some(own) = own.filter(|own| own[..] != *theirs) else { continue };
            if own.len() != theirs.len() || rows.len() == ROWS_MAX {
                return Ok(Vec::new());
            }
            rows.push((key, own));
        }
        Ok(rows)
    }
}
