//! Checkpoints of the store's key index, so that the next start does not read the whole database.
//!
//! The thread first finishes the opening of the store: it loads the index, and finds the free pages of the file. Then it
//! writes a checkpoint whenever one is due. The checkpoint also has the checksums of the rows.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_mvcc::{CheckpointExtent, Error, Store};
use stanchion_replica::boot::identity_of_log;
use stanchion_replica::member::DatabaseFiles;
use stanchion_replica::repair::{Part, deleted_files};
use stanchion_replica::supervisor::{Damage, Finding, Supervisor};

use crate::channel::Channel;
use crate::inboxes::{CommitterInbox, ToCommitter};
use crate::pacer::paced;
use crate::runtime::Directories;
use crate::runtime::disk_space::{self, DiskSpace};
use crate::runtime::replaced_files::ReplacedFiles;
use crate::shared::Shared;

/// Interval at which the thread checks whether a checkpoint is due.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum time until the checksum of a new row is stored. Before that, a start can tell that a row is damaged, but not which.
const AGE_MAX: Duration = Duration::from_secs(10);
/// Free space in bytes below which the member refuses writes. A checkpoint must not cause that.
const SPACE_LEFT: u64 = 64 << 20;
/// Free space in bytes that a checkpoint leaves in any case. A failed write would cost the whole file.
const SPACE_MIN: u64 = 4 << 20;
/// Assumed size of a key in a checkpoint, in bytes.
const KEY_BYTES: u64 = 64;

/// The last attempt to write a checkpoint.
#[derive(Clone, Copy)]
struct Attempt {
    time: Instant,
    /// The store's revision before it.
    revision: i64,
    /// The file is lost for want of space, so the next one must be whole.
    lacked_space: bool,
}

pub(crate) struct Checkpoints {
    pub(crate) shared: Arc<Shared>,
    /// This thread also notices their deletion.
    pub(crate) files: DatabaseFiles,
    /// It also notices a volume over these.
    pub(crate) directories: Arc<Directories>,
    /// This thread measures it while the committer sleeps.
    pub(crate) disk: Arc<DiskSpace>,
    /// Receives an item when the thread must stop.
    pub(crate) stop: Arc<Channel<()>>,
    pub(crate) to_committer: Arc<CommitterInbox>,
}

impl Checkpoints {
    pub(crate) fn run(self) {
        let mut last = None;
        let (mut is_covered, mut replaced) = (false, ReplacedFiles::default());
        while self.stop.is_empty() {
            self.disk.measure(self.shared.store.now().size());
            is_covered = self.look_at_files(is_covered, &mut replaced);
            if let Err(error) = self.keep(&self.shared.store.now(), &mut last) {
                // The store refuses further commits. The committer decides whether the member can serve reads.
                return self.to_committer.push(ToCommitter::Failed(error));
            }
            self.stop.wait_until(Instant::now() + LOOK);
        }
    }

    /// Reports deleted or replaced files, or a volume over them. Returns whether there is such a volume.
    fn look_at_files(&self, was_covered: bool, replaced: &mut ReplacedFiles) -> bool {
        let (DatabaseFiles { disk, layout, .. }, supervision) = (&self.files, &self.shared.supervision);
        if let Ok(mut names) = disk.list(&layout.snap) {
            names.extend(disk.list(&layout.former_snap()).unwrap_or_default());
            let disputed = names.iter().filter(|name| name.starts_with("db.disputed")).count();
            self.shared.metrics.server.disputed_databases.set(disputed as i64);
        }
        // Covered files look deleted, so they count only between two looks without a volume.
        let deleted: Vec<Finding> = deleted_files(&**disk, layout).collect();
        let (covers_database, covers_log) = self.directories.covered(layout);
        let is_covered = covers_database || covers_log;
        if is_covered {
            let has_log = covers_log && !matches!(stanchion_wal::exists(&**disk, &layout.wal), Ok(false));
            let log = has_log.then(|| identity_of_log(disk.clone(), layout).map_or(0, |it| it.member_id));
            let keeps_data = !covers_log && deleted.is_empty();
            if supervision.with(|supervisor| supervisor.handle_covering(keeps_data, log)) {
                tracing::error!(
                    data_dir = %layout.data_dir.display(),
                    log = %layout.wal.display(),
                    remedy = "run stanchion ctl doctor before you restart the member",
                    "a volume covers files of this member; only the covered files have its last writes"
                );
                supervision.wake();
            }
        } else if was_covered {
            supervision.with(Supervisor::handle_uncovering);
        } else {
            let replaced = replaced.look(&**disk, layout, &self.shared);
            deleted.into_iter().chain(replaced).for_each(|finding| supervision.report_finding(finding));
        }
        is_covered
    }

    /// Paces a job, except while a compaction or defragmentation runs. These may wait for its end.
    fn paced(&self, store: &Store) -> impl FnMut() -> bool {
        let mut rest = paced(&self.shared, &self.stop);
        move || {
            let is_awaited = store.is_compacting() || self.shared.is_defragmenting();
            if is_awaited { self.stop.is_empty() } else { rest() }
        }
    }

    fn keep(&self, store: &Store, last: &mut Option<Attempt>) -> stanchion_mvcc::Result<()> {
        let is_old = last.is_none_or(|it| {
            it.time.elapsed() >= AGE_MAX && (it.lacked_space || it.revision != store.revision())
        });
        let lacked_space = last.is_some_and(|it| it.lacked_space);
        if !store.finish_opening(&mut self.paced(store))?
            || !(is_old || store.is_checkpoint_due() && !lacked_space)
        {
            return Ok(());
        }
        let extent = match extent(disk_space::free(store.path()), store.key_count()) {
            Some(CheckpointExtent::Usual) if lacked_space => CheckpointExtent::Whole,
            Some(extent) if !lacked_space => extent,
            _ => return Ok(()),
        };
        // The file may be deleted at any time.
        let damage = store.checkpoint_damage().filter(|_| self.files.layout.checkpoint.exists());
        let (time, revision) = (Instant::now(), store.revision());
        let written = store.checkpoint(extent, &mut self.paced(store));
        let lacked_space =
            matches!(&written, Err(Error::Checkpoint { source, .. }) if disk_space::is_full(source));
        *last = Some(Attempt { time, revision, lacked_space });
        match written {
            // The last checkpoint stays, and a single member goes on with its other rows.
            Err(error) if error.is_damage() => self.shared.supervision.report(Damage::Rows, &error),
            written => warn(written)?,
        }
        if let Some(damage) = damage.filter(|_| store.checkpoint_damage().is_none()) {
            self.shared.supervision.journal.record_rewritten(Part::Checkpoint, &damage);
        }
        Ok(())
    }
}

/// The checkpoint of an index with this number of keys that fits into `free` bytes.
fn extent(free: Option<u64>, keys: u64) -> Option<CheckpointExtent> {
    let free = free.unwrap_or(u64::MAX);
    let spare = free.checked_sub(SPACE_LEFT).or(free.checked_sub(SPACE_MIN))?;
    Some(if spare < keys * KEY_BYTES { CheckpointExtent::Changes } else { CheckpointExtent::Usual })
}

/// Writes the last changes to the checkpoint of a member that stops. The store must be committed.
pub(crate) fn finish(store: &Store) -> stanchion_mvcc::Result<()> {
    warn(store.checkpoint(CheckpointExtent::Changes, &mut || true))
}

/// Logs the failure of a checkpoint, which does not affect the store. Returns other errors.
fn warn(written: stanchion_mvcc::Result<()>) -> stanchion_mvcc::Result<()> {
    match written {
        Err(error @ Error::Checkpoint { .. }) => {
            tracing::warn!(%error, "the next start reads the whole database");
            Ok(())
        }
        other => other,
    }
}

/// Logs why the key index was built from all rows of the database at `path`.
pub(crate) fn report_unused(path: &Path, reason: &str) {
    tracing::info!(
        checkpoint = %path.display(),
        reason,
        "the key index was built from the whole database, because its checkpoint cannot be used"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_almost_full_disk_still_gets_the_checksums_of_new_rows() {
        use CheckpointExtent::{Changes, Usual};
        let extents = [1, 5, 20, 65, 80].map(|mib| extent(Some(mib << 20), 100_000));
        assert_eq!(extents, [None, Some(Changes), Some(Usual), Some(Changes), Some(Usual)]);
    }
}
