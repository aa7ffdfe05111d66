//! Restore of a state: writes the database of a base, then applies the entries behind it.
//!
//! A restore ends with the state that it looks for. A standby keeps its [`Replay`] and applies further segments.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use stanchion_disk::{Disk, OpenOptions};
use stanchion_mvcc::{Store, StoreOptions};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::apply::{Applier, Config, Effect, Fatal};
use stanchion_replica::membership::Change;

use crate::archive::{Plan, Point};
use crate::format::{Batch, Complete, Damage, Keys, decode, open};
use crate::name::{Base, Name, Position, Segment};
use crate::target::{Target, TargetError};

/// Number of changes after which they are written to the database file.
const COMMIT_CHANGES: usize = 100_000;
/// Number of rows that one step of a compaction examines.
const COMPACTION_ROWS: usize = 10_000;

/// Reason why a state cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An object cannot be read.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// An object cannot be used.
    #[error("{name}: {cause}")]
    Object {
        /// Its name.
        name: String,
        /// The reason.
        cause: Damage,
    },
    /// The database file cannot be written.
    #[error("write the database: {0}")]
    File(#[from] io::Error),
    /// The database cannot be used.
    #[error("open the database: {0}")]
    Store(#[from] stanchion_mvcc::Error),
    /// An entry cannot be applied.
    #[error(transparent)]
    Apply(#[from] Fatal),
    /// An entry is missing.
    #[error("entry {expected} is missing before entry {found}")]
    Gap {
        /// The next index.
        expected: u64,
        /// The index that follows in the archive.
        found: u64,
    },
    /// The restored state differs from that of the leader.
    #[error("after entry {index}, the restored revision is {found} instead of {expected}")]
    Diverged {
        /// Index of the entry.
        index: u64,
        /// Revision of the leader.
        expected: i64,
        /// Revision of the restored state.
        found: i64,
    },
    /// The archive does not have the revision yet.
    #[error("the archive ends at revision {newest}")]
    TooNew {
        /// The last revision.
        newest: i64,
    },
}

fn damaged(name: impl ToString, cause: Damage) -> Error {
    Error::Object { name: name.to_string(), cause }
}

/// Reader of an archive's objects, which verifies them.
#[derive(Clone, Debug)]
pub struct Objects {
    target: Arc<dyn Target>,
    keys: Keys,
}

impl Objects {
    /// Creates a reader.
    #[must_use]
    pub fn new(target: Arc<dyn Target>, keys: Keys) -> Objects {
        Objects { target, keys }
    }

    /// Reads a segment and compares its content with its name.
    ///
    /// # Errors
    /// [`Error::Target`], [`Error::Object`].
    pub fn segment(&self, segment: &Segment) -> Result<Vec<Batch>, Error> {
        let name = segment.to_string();
        let batches = open(&name, &self.target.get(&name)?, &self.keys).and_then(decode);
        let batches = batches.map_err(|cause| damaged(&name, cause))?;
        let ends =
            (batches.first().map(Batch::first), batches.last().map(|batch| (batch.last(), batch.revision)));
        if ends != (Some(segment.first), Some((segment.last.index, segment.last.revision))) {
            return Err(damaged(&name, Damage::Content("its entries are not those of its name".to_owned())));
        }
        Ok(batches)
    }

    /// Reads a base and passes its content on in parts, each with the size of the whole base.
    ///
    /// # Errors
    /// [`Error::Target`], [`Error::Object`], and those of `write`.
    pub fn base(
        &self,
        base: &Base,
        mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
    ) -> Result<(), Error> {
        let read = |name: Name| {
            let name = name.to_string();
            open(&name, &self.target.get(&name)?, &self.keys).map_err(|cause| damaged(&name, cause))
        };
        let last = Name::Complete(*base);
        let complete = Complete::decode(read(last)?).map_err(|cause| damaged(last, cause))?;
        let (mut hash, mut size) = (Context::new(&SHA256), 0);
        for part in 0..complete.parts {
            let content = read(Name::Part(*base, part))?;
            hash.update(&content);
            size += content.len() as u64;
            write(&content, complete.size)?;
        }
        if size != complete.size || hash.finish().as_ref() != complete.hash {
            return Err(damaged(last, Damage::Hash));
        }
        Ok(())
    }
}

/// Progress of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// A part of the base is written.
    Base {
        /// Number of written bytes.
        written: u64,
        /// Size of the base in bytes.
        size: u64,
    },
    /// Entries up to here are applied.
    Entries(Position),
}

/// State that follows the archived log.
#[derive(Debug)]
pub struct Replay {
    applier: Applier,
    /// Time of the last applied batch, in milliseconds since 1970.
    time_ms: u64,
}

impl Replay {
    /// Opens the database of a base that [`write_base`] has written. Without `sync`, the caller must sync the file after
    /// [`commit`](Self::commit).
    ///
    /// # Errors
    /// [`Error`].
    pub fn begin(disk: Arc<dyn Disk>, path: &Path, base: &Base, sync: bool) -> Result<Replay, Error> {
        let replay = Replay::open(disk, path, base.at.time_ms, sync)?;
        let applied = replay.applier.applied().index;
        if applied < base.at.index {
            let cause = format!("its database ends at entry {applied}");
            return Err(damaged(Name::Complete(*base), Damage::Content(cause)));
        }
        Ok(replay)
    }

    /// Opens a database that follows an archive. `time_ms` is the time of its state.
    ///
    /// # Errors
    /// [`Error`].
    pub fn open(disk: Arc<dyn Disk>, path: &Path, time_ms: u64, sync: bool) -> Result<Replay, Error> {
        let (store, recovered) = Store::open(disk, path, &StoreOptions { sync, ..StoreOptions::default() })?;
        let config = Config {
            // The leader has decided about quota and learners, and the log contains the results.
            quota_bytes: None,
            max_learners: usize::MAX,
            lease: stanchion_lease::Config::default(),
        };
        Ok(Replay { applier: Applier::open(config, Arc::new(store), &recovered)?, time_ms })
    }

    /// The state.
    #[must_use]
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// Position of the state.
    #[must_use]
    pub fn at(&self) -> Position {
        let applied = self.applier.applied();
        let revision = self.applier.store().revision();
        Position { index: applied.index, term: applied.term, revision, time_ms: self.time_ms }
    }

    /// Applies the entries that the state lacks, up to `point`. Returns whether it is reached. Calls `applied` after each
    /// request with the new state and the request's effect.
    ///
    /// # Errors
    /// [`Error`]. The state must not be used then.
    pub fn apply(
        &mut self,
        batches: Vec<Batch>,
        point: Point,
        mut applied: impl FnMut(&Applier, Effect),
    ) -> Result<bool, Error> {
        for batch in batches {
            if batch.last() <= self.applier.applied().index {
                continue;
            }
            if matches!(point, Point::Time(time_ms) if batch.time_ms > time_ms) {
                return Ok(true);
            }
            let Batch { time_ms, revision: expected, entries } = batch;
            for entry in entries {
                if matches!(point, Point::Revision(revision) if self.applier.store().revision() >= revision) {
                    return Ok(true);
                }
                if let Some(effect) = self.apply_entry(entry)? {
                    applied(&self.applier, effect);
                }
                self.time_ms = time_ms;
            }
            let Position { index, revision: found, .. } = self.at();
            if found != expected {
                return Err(Error::Diverged { index, expected, found });
            }
            let store = self.applier.store();
            while store.is_compacting() {
                store.compaction_step(COMPACTION_ROWS)?;
            }
            if store.pending() >= COMMIT_CHANGES {
                store.commit()?;
            }
        }
        Ok(matches!(point, Point::Revision(revision) if self.applier.store().revision() >= revision))
    }

    fn apply_entry(&mut self, entry: Entry) -> Result<Option<Effect>, Error> {
        let Entry { entry_type, term, index, data } = entry;
        let applied = self.applier.applied().index;
        if index <= applied {
            return Ok(None);
        }
        if index != applied + 1 {
            return Err(Error::Gap { expected: applied + 1, found: index });
        }
        if entry_type == EntryType::Normal {
            return Ok(self.applier.apply(0, index, term, data)?);
        }
        let (_, change) = Change::read(data).map_err(|what| Fatal::Entry { index, what })?;
        // A refused change is refused on every member.
        let _ = self.applier.apply_change(index, term, &change);
        Ok(None)
    }

    /// Writes all applied entries to the database file.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn commit(&self) -> Result<(), Error> {
        self.applier.store().commit()?;
        Ok(())
    }
}

/// Writes the database of a base durably to `path`, which must not exist. Calls `progress` with each part.
///
/// # Errors
/// [`Error`]. The file is incomplete then.
pub fn write_base(
    objects: &Objects,
    disk: &dyn Disk,
    path: &Path,
    base: &Base,
    mut progress: impl FnMut(Progress),
) -> Result<(), Error> {
    let file = disk.open(path, OpenOptions::create_new())?;
    let mut written = 0;
    objects.base(base, |part, size| {
        file.write_all_at(part, written)?;
        written += part.len() as u64;
        progress(Progress::Base { written, size });
        Ok(())
    })?;
    file.sync_all()?;
    Ok(())
}

/// Restores a state as the database file `path`, which must not exist. Calls `progress` after each object.
///
/// # Errors
/// [`Error`]. The file is unusable then.
pub fn restore(
    objects: &Objects,
    plan: &Plan,
    point: Point,
    disk: &Arc<dyn Disk>,
    path: &Path,
    mut progress: impl FnMut(Progress),
) -> Result<Position, Error> {
    write_base(objects, &**disk, path, &plan.base, &mut progress)?;
    let mut replay = Replay::begin(disk.clone(), path, &plan.base, false)?;
    for segment in &plan.segments {
        let is_reached = replay.apply(objects.segment(segment)?, point, |_, _| {})?;
        progress(Progress::Entries(replay.at()));
        if is_reached {
            break;
        }
    }
    replay.commit()?;
    let at = replay.at();
    drop(replay);
    disk.open(path, OpenOptions::write())?.sync_all()?;
    match point {
        Point::Revision(revision) if at.revision < revision => Err(Error::TooNew { newest: at.revision }),
        _ => Ok(at),
    }
}
