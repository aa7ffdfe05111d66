//! Restore of a state: writes the database of a base, then applies the entries behind it.
//!
//! A restore ends with the state that it looks for. A standby keeps its [`Replay`] and applies further segments.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, OpenOptions};
use stanchion_mvcc::{KvHash, Store, StoreOptions, StoreSettings};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::apply::{Applier, Config, Effect, Fatal};
use stanchion_replica::membership::Change;

use crate::archive::{Archive, Plan, Point, Unreachable};
use crate::format::{Batch, Damage};
use crate::name::{Base, Name, Position, Segment};
pub use crate::objects::Objects;
use crate::target::TargetError;

/// Number of changes after which they are written to the database file.
const COMMIT_CHANGES: usize = 100_000;
/// Number of rows that one step of a compaction examines.
const COMPACTION_ROWS: usize = 10_000;

/// Reason why a state cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The target does not work.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// An object cannot be read.
    #[error("{cause}")]
    Read {
        /// Its name.
        name: String,
        /// The reason.
        cause: TargetError,
    },
    /// No objects contain the state.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// A base contains entries behind the selected one.
    #[error("{} contains later entries", .0.folder())]
    Ahead(Base),
    /// The selected entry and revision do not belong together.
    #[error("entry {} has revision {}", .0.index, .0.revision)]
    OtherRevision(Position),
    /// The newest objects of a history have an unknown key.
    #[error("the archive is encrypted with a key that the key file lacks, or no key file is given")]
    Locked,
    /// A trial restore has nothing to compare with.
    #[error(
        "the cluster has not recorded a hash in this history yet; its leader does so after each base, unless it writes format 1"
    )]
    NoHash,
    /// A trial restore differs from the cluster.
    #[error(
        "at revision {}, the restored state has hash {} and compact revision {}, but the cluster had {} and {}",
        .recorded.revision, .found.hash, .found.compact_revision, .recorded.hash, .recorded.compact_revision
    )]
    Hash {
        /// Hash of the cluster.
        recorded: KvHash,
        /// Hash of the restored state.
        found: KvHash,
    },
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

impl Error {
    pub(crate) fn damaged(name: impl ToString, cause: Damage) -> Error {
        Error::Object { name: name.to_string(), cause }
    }

    /// The object that has caused the error. Other objects may contain the same state.
    #[must_use]
    pub fn object(&self) -> Option<Name> {
        match self {
            Error::Read { name, .. } | Error::Object { name, .. } => Name::parse(name),
            Error::Ahead(base) => Some(Name::Complete(*base)),
            _ => None,
        }
    }

    /// Whether an object is encrypted with an unknown key.
    #[must_use]
    pub fn lacks_key(&self) -> bool {
        matches!(self, Error::Object { cause: Damage::MissingKey(_), .. })
    }
}

/// Progress of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The restore begins with these objects.
    Planned {
        /// The base.
        base: Base,
        /// Number of segments.
        segments: usize,
    },
    /// An object is unusable for this reason. The restore looks for others.
    Unusable(String),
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
        Replay::open(disk, path, base.at.time_ms, sync)?.of_base(base)
    }

    /// Checks that a database that has just been opened has the entries of its base.
    ///
    /// # Errors
    /// [`Error`].
    pub fn of_base(self, base: &Base) -> Result<Replay, Error> {
        let applied = self.applier.applied().index;
        if applied < base.at.index {
            let cause = format!("its database ends at entry {applied}");
            return Err(Error::damaged(Name::Complete(*base), Damage::Content(cause)));
        }
        Ok(self)
    }

    /// Opens a database that follows an archive. `time_ms` is the time of its state.
    ///
    /// # Errors
    /// [`Error`].
    pub fn open(disk: Arc<dyn Disk>, path: &Path, time_ms: u64, sync: bool) -> Result<Replay, Error> {
        Replay::open_with(disk, path, time_ms, &StoreOptions { sync, ..StoreOptions::default() }.into())
    }

    /// Same as [`open`](Self::open), with all settings of the store.
    ///
    /// # Errors
    /// [`Error`].
    pub fn open_with(
        disk: Arc<dyn Disk>,
        path: &Path,
        time_ms: u64,
        settings: &StoreSettings,
    ) -> Result<Replay, Error> {
        let (store, recovered) = Store::open_with(disk, path, settings)?;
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
                if self.has_reached(point) {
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
        Ok(self.has_reached(point))
    }

    fn has_reached(&self, point: Point) -> bool {
        match point {
            Point::Revision(revision) => self.applier.store().revision() >= revision,
            Point::Entry { index, .. } => self.applier.applied().index >= index,
            Point::Newest | Point::Time(_) => false,
        }
    }

    /// Reads segments ahead and applies them up to `point`. Calls `progress` after each.
    ///
    /// If the leader has merged and deleted a segment since the listing, the merged one takes its place.
    pub(crate) fn follow(
        &mut self,
        objects: &Objects,
        segments: &[Segment],
        point: Point,
        mut progress: impl FnMut(Position),
    ) -> Result<(), Error> {
        let Some(&Segment { history, last, .. }) = segments.last().filter(|_| !self.has_reached(point))
        else {
            return Ok(());
        };
        let mut segments = segments.to_vec();
        loop {
            let followed = objects.segments(segments, |_, batches| {
                let is_reached = self.apply(batches?, point, |_, _| {})?;
                progress(self.at());
                Ok(if is_reached { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            });
            let Err(error @ Error::Read { .. }) = followed else { return followed };
            let archive = Archive::read(objects)?;
            let is_listed =
                archive.segments(history).any(|segment| error.object() == Some(Name::Segment(segment)));
            segments = archive.chain(history, self.at().index);
            match segments.iter().position(|segment| segment.last.index >= last.index) {
                Some(end) if !is_listed => segments.truncate(end + 1),
                _ => return Err(error),
            }
        }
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
    if matches!(point, Point::Entry { index, .. } if replay.at().index > index) {
        return Err(Error::Ahead(plan.base));
    }
    replay.follow(objects, &plan.segments, point, |at| progress(Progress::Entries(at)))?;
    replay.commit()?;
    let at = replay.at();
    drop(replay);
    disk.open(path, OpenOptions::write())?.sync_all()?;
    match point {
        Point::Revision(revision) if at.revision < revision => Err(Error::TooNew { newest: at.revision }),
        Point::Entry { revision, index } if (at.revision, at.index) != (revision, index) => {
            Err(Error::OtherRevision(at))
        }
        _ => Ok(at),
    }
}
