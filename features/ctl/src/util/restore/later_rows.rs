//! Removes the writes that a snapshot has only on its free pages, because they came while it was saved.
//!
//! The new member uses their revisions again, so a salvage could not tell them from its own rows.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options, PageKind, RawFile};
use stanchion_disk::Disk;
use stanchion_mvcc::RowKey;
use stanchion_mvcc::schema::Table;

/// Empties the free pages with a revision after the last row. The caller must sync the file.
pub(super) fn erase(disk: &Arc<dyn Disk>, path: &Path) -> Result<(), Box<dyn Error>> {
    let db = Db::open(disk.clone(), path, Options::read_only())?;
    let (tx, file) = (db.begin_read()?, RawFile::open(&**disk, path, true)?);
    let Some(rows) = tx.bucket(Table::Key.name())? else { return Ok(()) };
    let revision = |key: &[u8]| RowKey::decode(key).map(|row| row.revision);
    let last = rows.cursor().last()?.and_then(|(key, _)| revision(key));
    let free = tx.pages()?.into_iter().filter(|page| page.kind == PageKind::Free);
    for mut page in free.flat_map(|page| file.page(page.id)) {
        if page.each_element().flatten().any(|element| revision(element.key) > last) {
            page.remove_elements(0, page.count().into(), file.page_size())?;
            file.write_page(&page)?;
        }
    }
    Ok(())
}
