//! Checkpoints of the key index, so that the time of a start does not depend on the number of keys.
//!
//! A checkpoint is a file next to the database. It contains the index at some revision. At a start, the store reads the
//! changes since then from the database, and the parts of the index when they are first needed. Without a usable
//! checkpoint, it builds the index from all rows.
//!
//! # Which checkpoint belongs to a database
//!
//! Every checkpoint has a random ID. A transaction writes the ID to the database after all rows of the checkpoint. So a
//! database with this ID contains that transaction, and everything since has continued from it. The ID is the sequence
//! number of a bucket, which etcd preserves but never uses; no hash includes it.
//!
//! Two buckets hold the IDs of the last two checkpoints in turn. If the process ends between the transaction and the
//! write of the checkpoint, the previous one is thus still valid.
//!
//! After the ID was written, rows only change in two ways:
//!
//! - New rows have higher revisions. The start reads them.
//! - A compaction removes rows. If it is at or below the revision of the checkpoint, the same compaction is applied to
//!   each part of the index. Above it, the store cannot know which keys were deleted, and does not use the checkpoint.
//!   Therefore [`Store::compaction_step`] writes a checkpoint before it removes rows that the last one lacks.
//!
//! | case | reason why no wrong index is used |
//! |---|---|
//! | the data directory was copied with the checkpoint | the copy has the ID: its history contains the checkpoint |
//! | the checkpoint of another member or copy | the database lacks the ID |
//! | two copies that continued separately before the checkpoint | only one of them has the ID |
//! | a database restored from a snapshot or a backup, or received from the leader | it lacks IDs that were written later or elsewhere |
//! | etcd wrote rows | they have higher revisions, and are read at the start |
//! | etcd compacted | as for compactions above |
//! | etcd defragmented | its copy of the file has no sequence numbers |
//! | `--force-new-cluster` | it changes no rows |
//! | the checkpoint was not written completely | its header or the last changes have a wrong checksum |
//!
//! # Damage
//!
//! Every section has a checksum, and the rows replace a section that cannot be read:
//!
//! | section | found | consequence |
//! |---|---|---|
//! | header, table | at the start | the index is built from all rows |
//! | changes | at the start | the checkpoint ends before them; it is used if the database still has the ID of that state |
//! | part | when it is first needed, at the latest in [`Store::finish_opening`] | the part is built from all rows while its readers wait, and a new checkpoint is due |
//! | table or changes, after the start | when the whole index is written | the leases of the new file come from the rows |
//! | any | by [`Store::verify_checkpoint`] | a new checkpoint is due |
//!
//! If the rows cannot replace a part because they are damaged too, all further operations of the store fail.

mod format;
mod load;
mod part;

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use stanchion_disk::{Disk, OpenOptions};
use stanchion_sync::CheckedMutex;

pub(crate) use self::load::{Facts, Loaded};

use self::format::{Fault, State};
use self::load::{Chain, Leases};
use crate::checksums::RowSums;
use crate::file::{FileTxn, Image};
use crate::index::KeyIndex;
use crate::schema::Table;
use crate::{Error, LeaseKey, Result, Revision, Store, StoreSettings, restore};

/// The buckets whose sequence numbers contain the IDs of the last two checkpoints.
const SLOTS: [Table; 2] = [Table::Key, Table::Meta];

/// A checkpoint is due when the rows since the last one have this size in bytes. A start reads them from the database.
const ROWS_DUE: u64 = 64 << 20;
/// Assumed minimum size of a row in bytes. It limits the number of rows.
pub(crate) const ROW_MIN: usize = 512;
/// The changes in the file may always take one part in this many of the size of the index.
const CHANGES_SHARE: u64 = 4;
/// Number of sections of changes at which the whole index is written. A start reads each with its own calls.
const SECTIONS_MAX: usize = 4096;

/// Sizes within a checkpoint. A store reads checkpoints of any sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointSizes {
    /// Number of keys in a part, which is the unit of loading.
    pub part_keys: usize,
    /// A part with more new keys is loaded and split at the start.
    pub new_keys_max: u64,
    /// The whole index is written when the changes in the file exceed this size in bytes, and a quarter of the index. A
    /// start applies all of them.
    pub changes_max: u64,
}

impl CheckpointSizes {
    /// Sizes for simulations and random tests, with which a few keys reach every limit.
    pub const SMALL: Self = Self { part_keys: 16, new_keys_max: 8, changes_max: 2 << 10 };
}

impl Default for CheckpointSizes {
    /// A part with its new keys fits into one inner node of the index.
    fn default() -> Self {
        Self { part_keys: 48 * 56, new_keys_max: 512, changes_max: 16 << 20 }
    }
}

/// Why a part of the current file could not be loaded.
type Damage = Arc<Mutex<Option<String>>>;

/// How much of the index a checkpoint writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointExtent {
    /// Only the changes since the last checkpoint. Has no effect if there is none.
    Changes,
    /// The changes, or the whole index if the file has become long.
    Usual,
    /// The whole index.
    Whole,
}

/// Where the checkpoint is.
#[derive(Debug)]
struct Files {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

/// The checkpoints of an open store.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    files: Files,
    sizes: CheckpointSizes,
    damage: Damage,
    /// Revision of the last checkpoint. Rows above it must not be removed.
    revision: AtomicI64,
    /// Size of the rows since the last checkpoint, in bytes.
    since: AtomicU64,
    state: CheckedMutex<Last>,
}

/// The last checkpoint.
#[derive(Debug)]
enum Last {
    /// There is none yet. The leases are those at [`Checkpoints::revision`].
    Missing(Leases),
    Written(Chain),
    /// A write has failed. The error is reported once.
    Failed(Option<io::Error>),
}

impl Checkpoints {
    /// Opens the index from the checkpoint at `path`. Returns the reason if it cannot be used.
    pub(crate) fn load(
        disk: &Arc<dyn Disk>,
        path: &Path,
        image: &Arc<Image>,
        facts: Facts,
        settings: &StoreSettings,
    ) -> Result<std::result::Result<Loaded, String>> {
        let files = Files { disk: disk.clone(), path: path.to_path_buf() };
        Ok(load::load(files, image, facts, settings)?.map_err(|fault| match fault {
            Fault::Io(error) if error.kind() == io::ErrorKind::NotFound => "there is none".to_owned(),
            fault => fault.to_string(),
        }))
    }

    /// Continues the checkpoint from which the index was opened.
    pub(crate) fn continued(
        disk: Arc<dyn Disk>,
        path: &Path,
        sizes: CheckpointSizes,
        loaded: &Loaded,
    ) -> Self {
        let Loaded { chain, damage, .. } = loaded;
        Self {
            damage: damage.clone(),
            ..Self::new(disk, path, sizes, chain.state.revision, Last::Written(chain.clone()))
        }
    }

    /// Starts without a checkpoint at `revision`. `size` is that of the database in bytes. A small one needs no
    /// checkpoint.
    pub(crate) fn missing(
        disk: Arc<dyn Disk>,
        path: &Path,
        sizes: CheckpointSizes,
        revision: i64,
        leases: &[LeaseKey],
        size: u64,
    ) -> Self {
        let leases = leases.iter().map(|LeaseKey { lease, key }| (key.clone(), *lease)).collect();
        let checkpoints = Self::new(disk, path, sizes, revision, Last::Missing(leases));
        checkpoints.since.store(size, Ordering::Relaxed);
        checkpoints
    }

    fn new(disk: Arc<dyn Disk>, path: &Path, sizes: CheckpointSizes, revision: i64, last: Last) -> Self {
        let files = Files { disk, path: path.to_path_buf() };
        Self {
            files,
            sizes,
            damage: Damage::default(),
            revision: revision.into(),
            since: 0.into(),
            state: CheckedMutex::new(last),
        }
    }

    /// Refuses a path at which a checkpoint would replace the database.
    pub(crate) fn check_path(path: &Path, database: &Path) -> Result<()> {
        let names =
            |path: &Path| path.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>();
        if [names(path), names(&path.with_added_extension("tmp"))].contains(&names(database)) {
            let source = io::Error::new(
                io::ErrorKind::InvalidInput,
                "it would replace the database; choose another path",
            );
            return Err(Error::Checkpoint { path: path.to_owned(), source });
        }
        Ok(())
    }

    /// Counts committed rows by their size in bytes, at least [`ROW_MIN`] each.
    pub(crate) fn count(&self, bytes: u64) {
        self.since.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Files {
    fn create(&self) -> io::Result<Arc<dyn stanchion_disk::File>> {
        self.disk.open(&self.new_path(), OpenOptions::create().truncate())
    }

    fn new_path(&self) -> PathBuf {
        self.path.with_added_extension("tmp")
    }

    /// Replaces the checkpoint by the new file.
    fn install(&self) -> io::Result<()> {
        self.disk.rename(&self.new_path(), &self.path)?;
        self.disk
            .sync_dir(self.path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))
    }
}

/// Result of writing a file.
enum Written {
    Complete(Chain),
    Interrupted,
}

impl Store {
    /// Whether many rows have been written since the last checkpoint, or that one is [damaged](Self::checkpoint_damage).
    /// False without [`StoreOptions::checkpoint`](crate::StoreOptions::checkpoint).
    #[must_use]
    pub fn is_checkpoint_due(&self) -> bool {
        let due = |checkpoints: &Checkpoints| checkpoints.since.load(Ordering::Relaxed) >= ROWS_DUE;
        self.checkpoints.as_ref().is_some_and(due) || self.checkpoint_damage().is_some()
    }

    /// Describes the damage if a part of the index had to be built from the rows after the start. The next
    /// [`checkpoint`](Self::checkpoint) of the usual extent replaces the file.
    #[must_use]
    pub fn checkpoint_damage(&self) -> Option<String> {
        self.checkpoints.as_ref()?.damage.lock().clone()
    }

    /// Reads the whole checkpoint and checks it; [`checkpoint_damage`](Self::checkpoint_damage) has the result. Calls `go_on`
    /// regularly, which may sleep, and ends early if it returns false.
    ///
    /// # Panics
    /// If this thread has a write transaction open.
    pub fn verify_checkpoint(&self, go_on: &mut dyn FnMut() -> bool) {
        self.assert_no_transaction();
        let Some(checkpoints) = &self.checkpoints else { return };
        // Compactions need the lock meanwhile.
        let chain = match &*checkpoints.state.lock() {
            Last::Written(chain) => chain.clone(),
            _ => return,
        };
        let exists = checkpoints.files.disk.metadata(&checkpoints.files.path);
        if let Err(fault) = exists.map_err(Fault::Io).and_then(|_| load::verify(&chain, go_on)) {
            *checkpoints.damage.lock() = Some(fault.to_string());
        }
    }

    /// Writes a checkpoint of the key index, from which the next [`open`](Self::open) starts. Reads, write transactions
    /// and commits continue meanwhile.
    ///
    /// Calls `go_on` regularly while it writes the whole index. The function may sleep to limit the load. If it returns
    /// false, the last checkpoint stays in place.
    ///
    /// # Errors
    /// Those of [`commit`](Self::commit). [`Error::Checkpoint`] if the checkpoint cannot be written. The store continues
    /// without checkpoints until one of the [whole](CheckpointExtent::Whole) index succeeds. A start before that builds the
    /// index from all rows.
    ///
    /// # Panics
    /// If `go_on` writes or verifies a checkpoint.
    pub fn checkpoint(&self, extent: CheckpointExtent, go_on: &mut dyn FnMut() -> bool) -> Result<()> {
        self.check_no_transaction()?;
        let Some(checkpoints) = &self.checkpoints else { return Ok(()) };
        let mut last = checkpoints.state.lock();
        self.write_checkpoint(checkpoints, &mut last, extent, go_on)?;
        match &mut *last {
            Last::Failed(error) => match error.take() {
                Some(source) => Err(Error::Checkpoint { path: checkpoints.files.path.clone(), source }),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Ensures that the last checkpoint includes all rows up to `revision`, which a compaction will remove. They must be
    /// committed. Returns false if another thread is writing a checkpoint.
    pub(crate) fn checkpoint_before_removal(&self, revision: i64) -> Result<bool> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(true) };
        if checkpoints.revision.load(Ordering::Relaxed) >= revision {
            return Ok(true);
        }
        let Some(mut last) = checkpoints.state.try_lock() else { return Ok(false) };
        match self.follow_rows(checkpoints, &mut last) {
            // No start can use the last checkpoint with this row after it, so the compaction need not wait for another one.
            Err(damage @ Error::DamagedRow { .. }) => {
                checkpoints.give_up(&mut last, io::Error::other(damage.to_string()))
            }
            followed => followed?,
        }
        Ok(true)
    }

    /// Adds the committed rows to the last checkpoint, or to the state for the first one.
    fn follow_rows(&self, checkpoints: &Checkpoints, last: &mut Last) -> Result<()> {
        let Last::Missing(leases) = last else {
            return self.write_checkpoint(checkpoints, last, CheckpointExtent::Changes, &mut || true);
        };
        // The first checkpoint needs the leases of rows that may be removed now.
        let (image, committed) = self.committed();
        let before = checkpoints.revision.load(Ordering::Relaxed);
        restore::changes(&image, before + 1, committed, |changed| load::follow_lease(leases, &changed))?;
        checkpoints.revision.store(committed, Ordering::Relaxed);
        Ok(())
    }

    /// The file, and the last revision in it.
    fn committed(&self) -> (Arc<Image>, i64) {
        let rows = &self.published.read().rows;
        (rows.image.clone(), rows.buffered_from() - 1)
    }

    fn write_checkpoint(
        &self,
        checkpoints: &Checkpoints,
        last: &mut Last,
        extent: CheckpointExtent,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<()> {
        let begins_again = matches!(last, Last::Failed(None)) && extent == CheckpointExtent::Whole;
        let (index, revision) = {
            let published = self.published.read();
            if begins_again {
                // Under this lock, no compaction has a later revision.
                checkpoints.revision.store(published.current, Ordering::Relaxed);
            }
            (published.index.clone(), published.current)
        };
        let before = checkpoints.revision.load(Ordering::Relaxed);
        let is_damaged = checkpoints.damage.lock().is_some();
        let extent =
            if is_damaged && extent == CheckpointExtent::Usual { CheckpointExtent::Whole } else { extent };
        let slot = match last {
            Last::Failed(_) if begins_again => 0,
            Last::Failed(_) => return Ok(()),
            Last::Missing(_) if extent == CheckpointExtent::Changes => return Ok(()),
            Last::Missing(_) => 0,
            Last::Written(_) if extent != CheckpointExtent::Whole && revision == before => return Ok(()),
            Last::Written(chain) => 1 - chain.slot,
        };
        let since = checkpoints.since.load(Ordering::Relaxed);
        let id = random_id();
        // This commit includes all rows up to the revision of the index.
        self.commit_with(Some(|txn: &mut FileTxn<'_>| Ok(txn.set_sequence(SLOTS[slot], id)?)))?;
        let (image, _) = self.committed();
        let NewRows { changes, sums, added, table } = NewRows::read(&image, before, revision)?;
        let state = State { id, revision, added };

        let is_long = |chain: &Chain| {
            let index_bytes = chain.end - chain.changes;
            chain.sections >= SECTIONS_MAX
                || chain.changes + changes.len() as u64
                    > checkpoints.sizes.changes_max.max(index_bytes / CHANGES_SHARE)
        };
        let written = match last {
            Last::Written(chain)
                if extent == CheckpointExtent::Changes
                    || extent == CheckpointExtent::Usual && !is_long(chain) =>
            {
                drop((index, image));
                append(chain, state, slot, &changes, &sums).map(Written::Complete)
            }
            _ => {
                let leases = leases_at(revision, last, &changes, &image)?;
                drop(image);
                // An index that has lost a part must not be written.
                let go_on = &mut || go_on() && self.file.reports.lost_index.get().is_none();
                checkpoints.rewrite(&index, table.as_ref(), &leases, state, slot, go_on)
            }
        };
        match written {
            Ok(Written::Interrupted) => return self.file.reports.check_index(),
            Ok(Written::Complete(chain)) => {
                *last = Last::Written(chain);
                checkpoints.revision.store(revision, Ordering::Relaxed);
                checkpoints.since.fetch_sub(since, Ordering::Relaxed);
            }
            Err(error) => {
                // The old file would be valid until the next compaction, but it takes space that the disk may lack.
                let _ = checkpoints.files.disk.remove_file(&checkpoints.files.new_path());
                let _ = checkpoints.files.disk.remove_file(&checkpoints.files.path);
                checkpoints.give_up(last, error);
            }
        }
        Ok(())
    }
}

/// The rows between two checkpoints, and the checksums at the later one if the store has some.
struct NewRows {
    changes: Vec<u8>,
    /// The checksum of each change.
    sums: Vec<u32>,
    added: Option<u32>,
    table: Option<RowSums>,
}

impl NewRows {
    /// Reads the rows above `before` up to `revision`. The image may have newer ones.
    fn read(image: &Image, before: i64, revision: i64) -> Result<Self> {
        let mut new = Self {
            changes: Vec::new(),
            sums: Vec::new(),
            added: image.checksums().map(|checksums| checksums.totals.added),
            table: image.checksums().map(|checksums| checksums.rows.clone()),
        };
        let mut rows = image.rows_from(Revision::new(before + 1, 0))?;
        while let Some((row, value)) = rows.next()? {
            if row.revision.main <= revision {
                restore::change_of(row, value)?.encode(&mut new.changes);
                new.sums.push(rows.sum());
            } else if let (Some(added), Some(table)) = (&mut new.added, &mut new.table) {
                *added = added.wrapping_sub(rows.sum());
                table.pop();
            }
        }
        Ok(new)
    }
}

/// Appends the changes of a new state to the file.
fn append(chain: &Chain, state: State, slot: usize, changes: &[u8], sums: &[u32]) -> io::Result<Chain> {
    let end = format::write_changes(&*chain.file, chain.end, chain.state, state, changes, sums)?;
    let (changes, sections) = (chain.changes + (end - chain.end), chain.sections + 1);
    Ok(Chain { end, state, slot, changes, sections, ..chain.clone() })
}

/// Returns the leases at `revision`: those of the last checkpoint after `changes`. Reads all rows if it is damaged or has failed.
fn leases_at(revision: i64, last: &Last, changes: &[u8], image: &Image) -> Result<Leases> {
    let stored = match last {
        Last::Missing(leases) => Some(leases.clone()),
        Last::Written(chain) => load::read_leases(chain).ok(),
        Last::Failed(_) => None,
    };
    let followed =
        stored.and_then(|mut leases| load::follow_leases(&mut leases, changes).ok().map(|()| leases));
    followed.map(Ok).unwrap_or_else(|| {
        let mut leases = Leases::new();
        image.verify_rows(&mut || true)?;
        restore::changes(image, 1, revision, |changed| load::follow_lease(&mut leases, &changed))?;
        Ok(leases)
    })
}

impl Checkpoints {
    /// Ends the checkpoints until one of the whole index is asked for.
    fn give_up(&self, last: &mut Last, error: io::Error) {
        *last = Last::Failed(Some(error));
        *self.damage.lock() = None;
        self.revision.store(i64::MAX, Ordering::Relaxed);
    }

    /// Writes the whole index to a new file.
    fn rewrite(
        &self,
        index: &KeyIndex,
        sums: Option<&RowSums>,
        leases: &Leases,
        state: State,
        slot: usize,
        go_on: &mut dyn FnMut() -> bool,
    ) -> io::Result<Written> {
        let file = self.files.create()?;
        let mut writer = format::Writer::new(file.clone());
        let done = index.encode(self.sizes.part_keys, |part| {
            writer.part(part).map_err(Some)?;
            if go_on() { Ok(()) } else { Err(None) }
        });
        match done.and_then(|()| if go_on() { Ok(()) } else { Err(None) }) {
            Ok(()) => {}
            Err(Some(error)) => return Err(error),
            Err(None) => {
                self.files.disk.remove_file(&self.files.new_path())?;
                return Ok(Written::Interrupted);
            }
        }
        let end = writer.finish(state, sums, leases)?;
        self.files.install()?;
        *self.damage.lock() = None;
        Ok(Written::Complete(Chain { file, end, state, slot, changes: 0, sections: 0 }))
    }
}

/// A number that no other checkpoint has. 0 means that a database has no checkpoint.
fn random_id() -> u64 {
    // The standard library seeds its hash tables from the operating system.
    RandomState::new().build_hasher().finish().max(1)
}
