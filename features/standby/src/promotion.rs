//! Makes the database of a standby that of the first member of a new cluster.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use stanchion_backup::lineage::{Lineage, LineageFile};
use stanchion_disk::Disk;
use stanchion_mvcc::RecordEditor;
use stanchion_replica::boot::{BootError, Layout, NewCluster, move_log, restore_member};
use stanchion_wal::Options;

use crate::record::{Places, Promotion, Record};

/// Maximum time to wait for the lock of the database.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Reason why the member cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The database cannot be read.
    #[error(transparent)]
    Store(#[from] stanchion_mvcc::Error),
    /// The member's files cannot be written.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The member would lack the promoted state.
    #[error(
        "the database {} with the promoted revision {revision} is missing; put it back, or mount its volume. On an empty \
         --data-dir, this command reads the archive again, which lacks all writes since the promotion",
        database.display()
    )]
    Missing {
        /// Path of the database.
        database: PathBuf,
        /// The promoted revision.
        revision: i64,
    },
}

/// Finishes a promotion: creates the log of the only member of `cluster`. After an interruption, the next call continues.
/// Returns `None` if the directory belongs to no promoted standby.
///
/// # Errors
/// [`Error`].
pub fn finish(
    disk: &Arc<dyn Disk>,
    places: &Places,
    cluster: &NewCluster,
    wal_options: Options,
) -> Result<Option<Promotion>, Error> {
    let record = Record::read(&**disk, places)?;
    let Some(Record::Promoting(promotion) | Record::Promoted(promotion)) = record else { return Ok(None) };
    let Layout { wal, db, former, .. } = &places.layout;
    let missing = || Error::Missing { database: db.clone(), revision: promotion.revision };
    let has_log = stanchion_wal::exists(&**disk, wal).map_err(BootError::from)?;
    if record == Some(Record::Promoted(promotion)) {
        // Without any file of the member, the server would found an empty cluster.
        let has_files = has_log || disk.exists(db)? || disk.exists(former)?;
        return if has_files { Ok(Some(promotion)) } else { Err(missing()) };
    }
    if !disk.exists(db)? {
        return Err(missing());
    }
    let part = places.new_log();
    if !has_log {
        if disk.exists(&part)? {
            disk.remove_dir_all(&part)?;
        }
        // An interrupted call may have skipped the revisions already.
        let last = RecordEditor::open(disk.clone(), db, Some(LOCK_TIMEOUT))?.last_revision()?;
        // A store without rows has the revision 1.
        if last.max(1) < promotion.revision {
            return Err(missing());
        }
        let skips = promotion.skipped_revisions > 0 && last <= promotion.revision;
        let layout = Layout { wal: part.clone(), ..places.layout.clone() };
        let skipped = skips.then_some(promotion.skipped_revisions);
        restore_member(disk.clone(), &layout, cluster, skipped, wal_options)?;
    }
    if disk.exists(&part)? {
        move_log(&**disk, &part, wal)?;
        disk.remove_dir_all(&part)?;
    }
    // An interrupted call may have moved the log without this sync.
    disk.sync_dir(wal)?;
    if let Some(relatives) = promotion.relatives {
        LineageFile::new(disk.clone(), &places.layout).write(Lineage::Restored(relatives.into()))?;
    }
    Record::Promoted(promotion).write(&**disk, places)?;
    Ok(Some(promotion))
}
