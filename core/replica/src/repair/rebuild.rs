//! Replacement of a stopped member's database by an older state of the same log, such as that of an archive. The next start
//! applies the rest of the log.

use std::path::PathBuf;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{Applied, DamageHandler, Store, StoreOptions, StoreSettings};
use stanchion_raft::Entry;
use stanchion_wal::{Options, Prepare, Wal, newest_snapshot, read_entry};

use super::{Event, Journal, Now, Part, Remedy, RepairError, SPACE_LEFT, ignore_missing, set_database_aside};
use crate::boot::{BootError, Identity, Layout, identity, log_continues};
use crate::snapshot::keep_disputed;

/// A stopped member that gets another database. It holds the lock of the log.
#[derive(Debug)]
pub struct Rebuild {
    disk: Arc<dyn Disk>,
    layout: Layout,
    identity: Identity,
    _lock: Wal,
    /// The newest snapshot record and the entries after it.
    log: Vec<Applied>,
}

impl Rebuild {
    /// Reads the log, and removes the rest of an interrupted rebuild.
    ///
    /// # Errors
    /// The log is missing, damaged or in use.
    pub fn open(disk: Arc<dyn Disk>, layout: Layout) -> Result<Rebuild, BootError> {
        let mark = newest_snapshot(&disk, &layout.wal)?;
        let options = Options::default().prepare(Prepare::OnDemand);
        let (lock, recovery, entries) =
            Wal::open_at(disk.clone(), &layout.wal, mark.id(), options)?.read_all()?;
        let entries = entries.iter().map(|entry| Applied { index: entry.index, term: entry.term });
        let log = [Applied { index: mark.index, term: mark.term }].into_iter().chain(entries).collect();
        layout.move_outer_files(&*disk)?;
        let identity = identity(&layout.wal, &recovery.metadata)?;
        let rebuild = Rebuild { disk, layout, identity, _lock: lock, log };
        ignore_missing(rebuild.disk.remove_file(&rebuild.path())).map_err(|source| rebuild.failed(source))?;
        Ok(rebuild)
    }

    /// Ids of the member and its cluster.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The path at which the caller creates the new database. A start removes files with such names.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.layout.db.with_extension("tmp.0")
    }

    /// Reads the entry at an index, if the log still has it.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn entry(&self, index: u64) -> Result<Option<Entry>, BootError> {
        Ok(read_entry(self.disk.clone(), &self.layout.wal, index)?.as_ref().map(Entry::from))
    }

    /// Whether the log has all entries after `applied`.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn continues(&self, applied: Applied) -> Result<bool, BootError> {
        if applied.index < self.log[0].index {
            log_continues(&self.disk, &self.layout, applied.index)
        } else {
            Ok(self.log.contains(&applied))
        }
    }

    /// Installs the new database, which has the entries up to `applied`. Returns the number of later entries in the log.
    ///
    /// # Errors
    /// After [`RepairError::Unfit`], the member is unchanged.
    pub fn install(self, applied: Applied, now: Now) -> Result<u64, RepairError> {
        let Self { disk, layout, log, .. } = &self;
        if !self.continues(applied)? {
            let Applied { index, term } = applied;
            return Err(RepairError::Unfit(format!(
                "the log does not continue its entry {index} of term {term}; if other members have gone on, stop all, \
                 and rebuild the one that has stopped last"
            )));
        }
        self.add_checksums().map_err(BootError::from)?;
        let mut journal = Journal::open(disk.clone(), layout);
        journal.renew(now.seconds)?;
        journal.record(Event::new(now.seconds, Part::Database, "an operator has ordered a rebuild"))?;
        if journal.has_differed() {
            keep_disputed(&**disk, &layout.db, applied.index)?;
        }
        set_database_aside(&**disk, layout, now.free >= SPACE_LEFT)?;
        let renamed = disk.rename(&self.path(), &layout.db).and_then(|()| disk.sync_dir(&layout.snap));
        renamed.map_err(|source| self.failed(source))?;
        journal.close(Part::Database, Remedy::Restored)?;
        Ok(log[log.len() - 1].index - applied.index)
    }

    /// Only a database with checksums repairs other members. If all of them are damaged, no comparison could confirm this one.
    fn add_checksums(&self) -> stanchion_mvcc::Result<()> {
        let settings =
            StoreSettings::from(StoreOptions::default()).with_checksums(DamageHandler::new(|_| {}));
        Store::open_with(self.disk.clone(), &self.path(), &settings)?.0.mark_verified()
    }

    fn failed(&self, source: std::io::Error) -> BootError {
        BootError::Io { path: self.path(), source }
    }
}

impl Drop for Rebuild {
    /// Frees the space of a database that was not installed.
    fn drop(&mut self) {
        let _ = self.disk.remove_file(&self.path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::supervisor::{Damage, Finding};

    fn opened() -> (Arc<dyn Disk>, Rebuild) {
        let disk: Arc<dyn Disk> = Arc::new(stanchion_disk::SimDisk::new(1));
        let layout = Layout::new("/m".as_ref(), None);
        disk.create_dir_all(&layout.snap, 0o700).unwrap();
        let ids = [8, 1, 16, 1];
        Wal::create(disk.clone(), &layout.wal, &ids, Options::default()).unwrap().close().unwrap();
        (disk.clone(), Rebuild::open(disk, layout).unwrap())
    }

    #[test]
    fn a_rebuild_keeps_a_disputed_database() {
        let (disk, rebuild) = opened();
        let layout = rebuild.layout.clone();
        crate::small_file::write(&*disk, &layout.db, b"right").unwrap();
        Journal::open(disk.clone(), &layout)
            .record_finding(0, &Finding::new(Damage::Disputed, ""), false)
            .unwrap();
        rebuild.install(Applied::default(), Now { seconds: 0, free: 0 }).unwrap();
        assert_eq!(disk.read(&layout.db.with_extension("disputed")).unwrap(), b"right");
    }

    #[test]
    fn a_failed_rebuild_leaves_no_database() {
        let (disk, rebuild) = opened();
        let path = rebuild.path();
        crate::small_file::write(&*disk, &path, b"a part").unwrap();
        drop(rebuild);
        assert!(!disk.exists(&path).unwrap());
    }
}
