//! Repair of a member's damaged files.
//!
//! A running member that finds damage records it in the [`Journal`]. Its [supervisor](crate::supervisor) decides when it
//! fetches the database of a peer, and when it stops. The files change at the next start, in [`Start::open`], which never waits
//! for another member.
//!
//! | damage | condition | step of the start |
//! |---|---|---|
//! | database | the [`Recipient`] has checked a copy | the copy replaces it; id, term and vote stay |
//! | database | it opens | none: the member refuses the requests that need damaged rows |
//! | database | the other voters are no majority, and the log has all entries | the log is applied again |
//! | database | otherwise | none: the member only votes |
//! | log | it has lost only entries that the database has | the log drops them |
//! | log | otherwise | the member may have voted or acknowledged, so it needs a new id |
//!
//! The running member writes a damaged checkpoint or snapshot file again. With `--force-new-cluster`, the member has no peers.

mod access;
mod difference;
mod fetch;
mod journal;
mod log_end;
mod voter;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{FileError, Store, StoreSettings};
use stanchion_snap::Snapshotter;
use stanchion_wal::{Options, SEGMENT_SIZE, Salvaged, SnapshotMark};

pub(crate) use access::StoredAccess;
pub use fetch::Recipient;
pub(crate) use journal::OUTVOTED;
pub use journal::{Event, Journal, PENDING, Part, Remedy};
pub use log_end::{LogEnd, read_log_end};

use crate::apply::{Config, Fatal};
use crate::boot::{Boot, BootError, Booted, Bootstrap, Layout, at};
use crate::membership::Cluster;
use crate::snapshot::{keep_disputed, of_image, save_file};
use crate::supervisor::{Damage, Finding};
use voter::Log;

/// Free space in bytes that damaged files leave, if they are kept.
const SPACE_LEFT: u64 = 4 * SEGMENT_SIZE;

/// Reason why a damaged member does not start.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// An error other than damage.
    #[error(transparent)]
    Boot(#[from] BootError),
    /// The flag forbids repairs.
    #[error(
        "{what}; repairs are off, so the finding stays in {}: start with --max-repairs-per-day=1, or run `stanchion util recover --data-dir DIR`",
        journal.display()
    )]
    Off {
        /// The damage.
        what: String,
        /// Path of the journal.
        journal: PathBuf,
    },
    /// The member has been repaired too often.
    #[error(
        "{what}; this member was repaired {repairs} times within a day, so its disk is bad: replace the disk, or raise \
         --max-repairs-per-day"
    )]
    BadDisk {
        /// The damage.
        what: String,
        /// Number of repairs.
        repairs: usize,
    },
    /// The log has lost entries or votes.
    #[error(
        "{what}; the member may have voted or acknowledged entries that are now lost, so it needs a new id"
    )]
    NeedsNewId {
        /// The damage.
        what: String,
    },
    /// The database cannot be opened, and neither the peers nor the log can replace it.
    #[error(
        "{what}; no majority of other members can replace the database: stop this one, and run `stanchion util recover --data-dir {}`",
        data_dir.display()
    )]
    Alone {
        /// The damage.
        what: String,
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The log of a member with `--force-new-cluster` is damaged.
    #[error("{what}; no other member has the log; `stanchion util recover --data-dir DIR` continues from {}", db.display())]
    LogLost {
        /// The damage.
        what: String,
        /// Path of the database.
        db: PathBuf,
    },
}

/// The arguments of [`boot`](crate::boot::boot), and the limits of repairs.
#[derive(Clone, Debug)]
pub struct Start {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Paths of the member's files.
    pub layout: Layout,
    /// Settings of the applier.
    pub config: Config,
    /// Options of the store, with checksums.
    pub options: StoreSettings,
    /// Options of the log.
    pub wal_options: Options,
    /// How a member without a log begins.
    pub bootstrap: Bootstrap,
    /// Number of repairs within a day after which the member stops; 0 = no repairs.
    pub repairs_per_day: usize,
    /// The member leaves its cluster with [`force_new_cluster`](crate::force::force_new_cluster), so no peer can repair it.
    pub is_forced: bool,
}

/// The time and the free space at a step of a repair.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Seconds since 1970.
    pub seconds: u64,
    /// Free bytes of the disk.
    pub free: u64,
}

/// Result of [`Start::open`].
#[derive(Debug)]
pub struct Opened {
    /// The member.
    pub booted: Booted,
    /// Set if an empty store stands in for a database that does not open. The driver must report it before anything runs.
    pub stall: Option<Finding>,
}

impl Start {
    /// Opens the member like [`boot`](crate::boot::boot), and does the repairs that need no other member. `journal` gets the findings and repairs.
    ///
    /// # Errors
    /// [`RepairError`].
    pub fn open(&self, journal: &mut Journal, now: Now) -> Result<Opened, RepairError> {
        journal.renew(now.seconds)?;
        if !stanchion_wal::exists(&*self.disk, &self.layout.wal).map_err(BootError::from)? {
            if journal.has_differed() {
                keep_disputed(&*self.disk, &self.layout.former_snap().join("db"), 0)?;
            }
            let booted = self.boot()?;
            journal.begin_member()?;
            return Ok(Opened { booted, stall: None });
        }
        if self.is_forced {
            // An earlier start may have refused the same log as too short.
            journal.withdraw_log_damage()?;
        }
        let opened = self.open_repaired(journal, now)?;
        self.discard_copy(&opened.booted.snapshots);
        Ok(opened)
    }

    /// The peer URLs at which other members have been, according to the files and the settings.
    #[must_use]
    pub fn known_urls(&self, booted: &Booted, journal: &Journal) -> BTreeSet<String> {
        let mut urls: BTreeSet<String> = journal.peers().iter().cloned().collect();
        let members = booted.committed_members();
        let others = members.members().filter(|member| member.id != booted.identity.member_id);
        urls.extend(others.flat_map(|member| member.peer_urls.clone()));
        if let Bootstrap::New(cluster) = &self.bootstrap {
            let others = cluster.members.iter().filter(|(name, _)| *name != cluster.name);
            urls.extend(others.flat_map(|(_, urls)| urls.clone()));
        }
        urls
    }

    /// Repeats the start after each repair. Each part gets at most one, so the loop ends.
    fn open_repaired(&self, journal: &mut Journal, now: Now) -> Result<Opened, RepairError> {
        let mut repaired = Vec::new();
        loop {
            if let Some(Event { part: Part::Log, what, .. }) = journal.pending().cloned() {
                self.salvage_log(journal, what, now).map_err(|error| match error {
                    RepairError::NeedsNewId { what } if self.is_forced => {
                        RepairError::LogLost { what, db: self.layout.db.clone() }
                    }
                    error => error,
                })?;
                journal.close(Part::Log, Remedy::DroppedEntries)?;
                repaired.push(Part::Log);
            }
            let has_database = self.disk.metadata(&self.layout.db).is_ok_and(|file| file.len > 0);
            let error = match self.swap(journal, now).and_then(|()| self.boot()) {
                Ok(booted) => {
                    let is_known = has_database || repaired.contains(&Part::Database);
                    return Ok(self.finish(booted, journal, is_known, now)?);
                }
                Err(error) => error,
            };
            let (part, what) = self.record(journal, error, now)?;
            if repaired.contains(&part) {
                let repairs = journal.repairs_within_a_day(now.seconds);
                return Err(RepairError::BadDisk { what, repairs });
            } else if part == Part::Log {
                continue;
            }
            match self.do_without_database(journal, what, now) {
                Ok(Some(opened)) => return Ok(opened),
                Ok(None) => repaired.push(Part::Database),
                Err(RepairError::Boot(error))
                    if error.damaged_part() == Some(Part::Log) && !repaired.contains(&Part::Log) =>
                {
                    self.record(journal, error, now)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Updates the journal after the database has opened. `is_known` is false if no file was there, and no repair has removed it.
    fn finish(
        &self,
        mut booted: Booted,
        journal: &mut Journal,
        is_known: bool,
        now: Now,
    ) -> Result<Opened, BootError> {
        if booted.recovery.as_ref().map_or(0, |recovery| recovery.last_index) < journal.last_refused() {
            // A restored member has replaced the former one.
            journal.forget_refused()?;
        }
        if booted.rebuilt_after == Some(0) {
            journal.end_outvote()?;
            if !is_known {
                let what = format!("{} was missing or empty", self.layout.db.display());
                journal.record(Event::new(now.seconds, Part::Database, what))?;
                journal.close(Part::Database, Remedy::Replayed)?;
            }
        }
        // An operator has repaired it, or the damage concerns single rows.
        journal.close(Part::Database, Remedy::None)?;
        journal.blank_refused(&mut booted.start.entries);
        Ok(Opened { booted, stall: None })
    }

    /// Settings with which the store is opened for a check.
    fn read_only(&self) -> StoreSettings {
        let mut settings = self.options.clone();
        settings.options.read_only = true;
        settings
    }

    fn boot(&self) -> Result<Booted, BootError> {
        let Start { layout, options, bootstrap, .. } = self;
        let (disk, config, wal_options) = (self.disk.clone(), self.config.clone(), self.wal_options);
        Boot { disk, layout, config, options, wal_options, bootstrap, leaves_cluster: self.is_forced }.run()
    }

    /// Records an error if it is damage, and returns the pending finding. Returns other errors.
    fn record(&self, journal: &mut Journal, error: BootError, now: Now) -> Result<(Part, String), BootError> {
        let Some(part) = error.damaged_part() else { return Err(error) };
        journal.record(Event::new(now.seconds, part, error.finding()))?;
        Ok((part, journal.pending().expect("it has just been recorded").what.clone()))
    }

    /// Checks that another repair is allowed.
    fn allow(&self, journal: &Journal, what: &str, seconds: u64) -> Result<(), RepairError> {
        let (what, repairs) = (what.to_owned(), journal.repairs_within_a_day(seconds));
        match self.repairs_per_day {
            0 => Err(RepairError::Off { what, journal: self.layout.repairs.clone() }),
            most if repairs >= most => Err(RepairError::BadDisk { what, repairs }),
            _ => Ok(()),
        }
    }

    /// Drops the entries of the log that the database has.
    fn salvage_log(&self, journal: &Journal, what: String, now: Now) -> Result<(), RepairError> {
        let Self { disk, layout, .. } = self;
        let exists = disk.exists(&layout.db).map_err(at(&layout.db))?;
        let opened = exists.then(|| {
            let (store, _) = Store::open_with(disk.clone(), &layout.db, &self.options)?;
            Ok::<_, stanchion_mvcc::Error>((of_image(&store.read())?, store.is_verified()))
        });
        // A cluster of one or two voters would end with this member.
        let is_needed = matches!(&opened, Some(Ok((it, _))) if it.metadata.conf_state.voters.len() < 3);
        if !is_needed || self.repairs_per_day == 0 {
            self.allow(journal, &what, now.seconds)?;
        }
        let (snapshot, is_own) = match opened {
            Some(Ok(opened)) => opened,
            Some(Err(error)) if !is_damage(&error) => return Err(BootError::from(error).into()),
            _ => return Err(RepairError::NeedsNewId { what }),
        };
        let (mark, end) =
            (SnapshotMark::from(&snapshot.metadata), read_log_end(&**disk, layout).filter(|_| is_own));
        let salvaged =
            Salvaged::read(&**disk, &layout.wal, mark.id(), end.as_ref()).map_err(BootError::from)?;
        let salvaged = salvaged.ok_or(RepairError::NeedsNewId { what })?;
        let write = || {
            save_file(&Snapshotter::open(disk.clone(), &layout.snap)?.0, &snapshot)?;
            Ok::<_, BootError>(salvaged.write(disk, &layout.wal, &mark, now.free >= SPACE_LEFT)?)
        };
        Ok(write()?)
    }

    /// Starts a member that only votes, or returns `None` after it has removed the database for a replay of the log.
    fn do_without_database(
        &self,
        journal: &mut Journal,
        what: String,
        now: Now,
    ) -> Result<Option<Opened>, RepairError> {
        let has_cluster = !self.is_forced || crate::is_mutant!(ForcedWaitsForPeers);
        let log = has_cluster.then(|| Log::open(self)).transpose()?;
        let has_peers = log.as_ref().is_some_and(Log::has_peers);
        if !has_peers && crate::boot::log_continues(&self.disk, &self.layout, 0)? {
            self.allow(journal, &what, now.seconds)?;
            set_database_aside(&*self.disk, &self.layout, now.free >= SPACE_LEFT)?;
            journal.close(Part::Database, Remedy::Replayed)?;
            return Ok(None);
        }
        let alone = RepairError::Alone { what: what.clone(), data_dir: self.layout.data_dir.clone() };
        let (booted, what) = match log.map(|log| log.into_voter(self)).transpose()? {
            Some(booted) if has_peers => (booted, what),
            // The other voter of two needs this one.
            Some(booted) if booted.start.voters.len() > 1 => (booted, alone.to_string()),
            _ => return Err(alone),
        };
        tracing::error!(damage = what, "the member votes without its database, and serves no clients");
        Ok(Some(Opened { booted, stall: Some(Finding::new(Damage::Stalled, what)) }))
    }
}

/// Whether the voters other than `own` are a majority. Otherwise the cluster stops with this member, and cannot repair it.
#[must_use]
pub fn peers_can_repair(cluster: &Cluster, own: u64) -> bool {
    cluster.is_majority(cluster.voters().filter(|voter| voter.id != own).count())
}

/// Returns the findings about a deleted database or log. A running member still has both open, but its next
/// start would not find them.
pub fn deleted_files(disk: &dyn Disk, layout: &Layout) -> impl Iterator<Item = Finding> + use<> {
    let finding = |damage, path: &Path| Finding::new(damage, format!("{} has been deleted", path.display()));
    let database = matches!(disk.exists(&layout.db), Ok(false)).then(|| finding(Damage::Rows, &layout.db));
    let log = matches!(stanchion_wal::exists(disk, &layout.wal), Ok(false))
        .then(|| Finding { needs_new_id: true, ..finding(Damage::Log, &layout.wal) });
    database.into_iter().chain(log)
}

/// Removes the database. If `keep` is set, it replaces the last damaged one as `db.broken`.
fn set_database_aside(disk: &dyn Disk, layout: &Layout, keep: bool) -> Result<(), BootError> {
    let broken = layout.db.with_extension("broken");
    let removed = if keep {
        ignore_missing(disk.rename(&layout.db, &broken))
    } else {
        ignore_missing(disk.remove_file(&broken)).and_then(|()| ignore_missing(disk.remove_file(&layout.db)))
    };
    removed.and_then(|()| disk.sync_dir(&layout.snap)).map_err(at(&layout.db))
}

/// Whether an error of a member's database is damage. No release writes another version of the file format. The store creates
/// only the buckets that it does not find, so one that exists then is out of order.
fn is_damage(error: &stanchion_mvcc::Error) -> bool {
    use stanchion_bolt::Error::{BucketExists, Version};
    error.is_damage()
        || matches!(
            error,
            stanchion_mvcc::Error::File(FileError::Bolt { source: Version { .. } | BucketExists { .. }, .. })
        )
}

fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl BootError {
    /// The part of the data directory that is damaged, if that is the cause.
    #[must_use]
    pub fn damaged_part(&self) -> Option<Part> {
        match self {
            BootError::Wal(error) => error.is_damage().then_some(Part::Log),
            BootError::IncompleteLog { .. } => Some(Part::Log),
            BootError::Store(error) => is_damage(error).then_some(Part::Database),
            BootError::State(Fatal::Load { is_damage, .. }) => is_damage.then_some(Part::Database),
            BootError::MissingDatabase { .. } | BootError::DatabaseTooOld { .. } => Some(Part::Database),
            _ => None,
        }
    }

    /// The description without its remedy.
    fn finding(&self) -> String {
        let text = self.to_string();
        text.strip_suffix(crate::boot::WAYS_BACK)
            .map_or(&*text, |text| text.trim_end_matches([' ', ':', ';']))
            .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;
    use stanchion_mvcc::StoreOptions;

    use super::*;

    #[test]
    fn a_changed_format_version_is_damage() {
        let (disk, path) = (SimDisk::new(1), Path::new("db"));
        let open = || Store::open(Arc::new(disk.clone()), path, &StoreOptions::default());
        drop(open().unwrap());
        let page_size = stanchion_bolt::RawFile::open(&disk, path, false).unwrap().page_size();
        for meta in [0, u64::from(page_size)] {
            disk.flip_bit(path, meta + 20, 0).unwrap();
        }
        let error = BootError::from(open().unwrap_err());
        assert!(error.to_string().contains("format version 3"), "{error}");
        assert_eq!(error.damaged_part(), Some(Part::Database));
    }
}
