//! Starts a member: creates its data directory, or opens an existing one of Stanchion or etcd.
//!
//! The module orders the steps of a start and checks that log, database and snapshots belong together.
//! Entries are applied in `apply`, and a torn end of the log is repaired by the log itself.
//!
//! A new data directory looks like that of a member which stopped right after the creation of its cluster:
//! the log contains one committed membership change per initial member. From there on, both cases are the
//! same.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use stanchion_api::etcdserverpb::Metadata;
use stanchion_disk::Disk;
use stanchion_mvcc::{Applied, Recovered, Store, StoreSettings, schema};
use stanchion_raft::{ConfState, Snapshot};
use stanchion_snap::{DIR_MODE, Snapshotter};
use stanchion_wal::{
    Damage, Entry, HardState, Options, Recovery, SnapshotMark, Wal, newest_snapshot, valid_snapshots,
};

use crate::apply::{Applier, Config, Fatal};
use crate::membership::Cluster;
use crate::repair::{Journal, read_log_end};
use crate::snapshot::{UNLISTED, conf_state, contradicts, keep_disputed, of_image, save_file};
use crate::{is_mutant, older, small_file};

mod base;
mod error;
mod founding;
mod move_log;
mod outer_files;
mod restored;
mod short_log;

pub use error::BootError;
pub(crate) use error::{WAYS_BACK, at};
pub use founding::{Bootstrap, Identity, NewCluster};
pub(crate) use founding::{ENTRY_CONF_CHANGE, append_changes};
pub use move_log::move_log;
pub use restored::restore_member;

/// Paths of a member's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Its folder `member`, with all files of one member.
    pub member: PathBuf,
    /// Path of the copy of the log's durable end. etcd ignores this file. It may be deleted while the member is stopped.
    pub log_end: PathBuf,
    /// Path of the journal of damage and repairs. etcd ignores this file.
    pub repairs: PathBuf,
    /// Path of an empty file that marks a full disk as the cause of the member's alarm.
    pub disk_full: PathBuf,
    /// Directory of the log.
    pub wal: PathBuf,
    /// Directory of snapshot files and of the database.
    pub snap: PathBuf,
    /// Path of the database.
    pub db: PathBuf,
    /// Path of the checkpoint of the database's key index. etcd ignores this file. It may be deleted at any time.
    pub checkpoint: PathBuf,
    /// Path of an empty file that exists while `--force-new-cluster` changes the log.
    pub forcing: PathBuf,
    /// Path of the file with the new clusters to which a process of `--auto-join` has agreed.
    pub agreements: PathBuf,
    /// Directory to which `--auto-join` moves the files of a member after the end of its id.
    pub former: PathBuf,
}

impl Layout {
    /// Name of the checked copy of a peer's database.
    pub(crate) const FETCHED: &str = "db.fetched";

    /// Layout of etcd's data directory. `wal_dir` moves the log (`--wal-dir`).
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Layout {
        let member = data_dir.join("member");
        let snap = member.join("snap");
        Layout {
            data_dir: data_dir.to_path_buf(),
            log_end: member.join("log-end"),
            repairs: member.join("repairs"),
            disk_full: member.join("disk-full"),
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf),
            db: snap.join("db"),
            snap,
            checkpoint: member.join("index-checkpoint"),
            forcing: member.join("force-new-cluster"),
            agreements: data_dir.join("join-ticket"),
            former: data_dir.join("member.former"),
            member,
        }
    }

    /// Path of the checked copy of a peer's database, which waits for the swap.
    #[must_use]
    pub fn fetched(&self) -> PathBuf {
        self.snap.join(Self::FETCHED)
    }

    /// The directory of the databases in [`former`](Self::former).
    #[must_use]
    pub fn former_snap(&self) -> PathBuf {
        self.former.join("snap")
    }
}

/// A member after its start.
#[derive(Debug)]
pub struct Booted {
    /// Ids of the member and its cluster.
    pub identity: Identity,
    /// Log, open for appending.
    pub wal: Wal,
    /// Snapshot files and databases received from other members.
    pub snapshots: Arc<Snapshotter>,
    /// State of the store, leases, users and members.
    pub applier: Applier,
    /// Input for [`Consensus::new`](crate::consensus::Consensus::new).
    pub start: RaftStart,
    /// Result of opening the log; `None` for a new member.
    pub recovery: Option<Recovery>,
    /// Set if the database was missing or older than the newest snapshot. The log then restores the entries
    /// after this index.
    pub rebuilt_after: Option<u64>,
    /// Why the key index was built from all rows; see [`Recovered::unused_checkpoint`].
    pub unused_checkpoint: Option<String>,
    /// Set if the log has ended before [`Layout::log_end`], and the member starts nevertheless. Describes the loss.
    pub short_log: Option<String>,
}

impl Booted {
    /// Whether this start has created an initial member of a cluster, or rebuilds the database from the first entry.
    #[must_use]
    pub fn begins_empty(&self) -> bool {
        self.recovery.is_none() && !self.start.entries.is_empty() || self.rebuilt_after == Some(0)
    }

    /// Members as of the last committed entry. Raft sends messages to them before the applier reaches that entry.
    #[must_use]
    pub fn committed_members(&self) -> Cluster {
        let mut cluster = self.applier.cluster().clone();
        // The applier stops at an unreadable entry and reports it.
        let _ = self.replay_changes(&mut cluster, self.start.hard_state.commit, usize::MAX);
        cluster
    }

    /// Adds the changes of the members that the applier lacks, up to the entry `commit`.
    pub(crate) fn replay_changes(
        &self,
        cluster: &mut Cluster,
        commit: u64,
        max_learners: usize,
    ) -> Result<(), Fatal> {
        let (unapplied, entries) = (self.applier.applied().index + 1..=commit, self.start.entries.iter());
        let mut changes = entries.filter(|it| it.kind == ENTRY_CONF_CHANGE && unapplied.contains(&it.index));
        changes.try_for_each(|it| {
            cluster.replay(&it.data, max_learners).map_err(|what| Fatal::Entry { index: it.index, what })
        })
    }
}

/// State from which raft continues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStart {
    /// Last recorded hard state. Its commit index is at least the applied index.
    pub hard_state: HardState,
    /// Index and term of the snapshot record before the first entry.
    pub base: Applied,
    /// All entries after `base`.
    pub entries: Vec<Entry>,
    /// Index up to which entries, membership changes included, have been applied.
    pub applied: u64,
    /// Voters at the applied index.
    pub voters: Vec<u64>,
    /// Learners at the applied index.
    pub learners: Vec<u64>,
}

/// Opens the member's directory if it contains a log. Otherwise creates a new member as `bootstrap` says. A
/// missing database is rebuilt if the log contains all of its data.
///
/// # Errors
/// [`BootError`]. An existing directory then remains unchanged, except for a truncated torn end of the log.
pub fn boot(
    disk: Arc<dyn Disk>,
    layout: &Layout,
    config: Config,
    options: &StoreSettings,
    wal_options: Options,
    bootstrap: &Bootstrap,
) -> Result<Booted, BootError> {
    Boot { disk, layout, config, options, wal_options, bootstrap, leaves_cluster: false }.run()
}

/// Arguments of [`boot`].
pub(crate) struct Boot<'a> {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) layout: &'a Layout,
    pub(crate) config: Config,
    pub(crate) options: &'a StoreSettings,
    pub(crate) wal_options: Options,
    pub(crate) bootstrap: &'a Bootstrap,
    /// [`force_new_cluster`](crate::force::force_new_cluster) follows. No other member then relies on the log's newest records.
    pub(crate) leaves_cluster: bool,
}

impl Boot<'_> {
    pub(crate) fn run(self) -> Result<Booted, BootError> {
        if stanchion_wal::exists(&*self.disk, &self.layout.wal)? {
            self.restart()
        } else {
            // Invalid ids are found before any file is written.
            let identity = self.bootstrap.identity()?;
            self.create(identity)
        }
    }

    fn create(self, identity: Identity) -> Result<Booted, BootError> {
        self.disk.create_dir_all(&self.layout.snap, DIR_MODE).map_err(at(&self.layout.snap))?;
        // Without its log, a member does not know its votes and the entries that it has acknowledged.
        let without_log = |found: String| BootError::MissingLog { wal: self.layout.wal.clone(), found };
        let names = self.disk.list(&self.layout.snap).map_err(at(&self.layout.snap))?;
        if let Some(name) = names.into_iter().find(|name| name.ends_with(".snap")) {
            return Err(without_log(format!("the snapshot {}", self.layout.snap.join(name).display())));
        }
        // The lock on the database comes before any change.
        let (store, recovered) = self.open_store()?;
        if recovered.applied.index > 0 {
            let (db, applied) = (self.layout.db.display(), recovered.applied.index);
            return Err(without_log(format!("the database {db} with entries up to {applied}")));
        }
        if self.options.checksums.is_some() && exists(&*self.disk, &self.layout.log_end)? {
            // It belongs to a former log, which may have had the same ids.
            small_file::remove(&*self.disk, &self.layout.log_end).map_err(at(&self.layout.log_end))?;
        }
        let snapshots = self.open_snapshots()?;
        let metadata = Metadata { node_id: Some(identity.member_id), cluster_id: Some(identity.cluster_id) };
        let metadata = metadata.encode_to_vec();
        let mut wal = Wal::create(self.disk, &self.layout.wal, &metadata, self.wal_options)?;
        let (hard_state, entries) = self.bootstrap.found(&mut wal)?;
        let applier = Applier::open(self.config, Arc::new(store), &recovered)?;
        let start = RaftStart { hard_state, entries, ..RaftStart::default() };
        Ok(Booted {
            identity,
            wal,
            snapshots,
            applier,
            start,
            recovery: None,
            rebuilt_after: None,
            unused_checkpoint: None,
            short_log: None,
        })
    }

    fn restart(self) -> Result<Booted, BootError> {
        let newest = newest_snapshot(&self.disk, &self.layout.wal)?;
        let open_log = |mark: &SnapshotMark| {
            Wal::open(self.disk.clone(), &self.layout.wal, mark.index, mark.term, self.wal_options)
        };
        // The lock on the log comes first, because another process may be receiving a database.
        let mut log = open_log(&newest)?;
        let snapshots = self.open_snapshots()?;
        let had_database = exists(&*self.disk, &self.layout.db)?;
        let (store, recovered, mut mark) = self.newest_store(&snapshots, &newest)?;
        if mark != newest {
            drop(log);
            log = open_log(&mark)?;
        }
        // A program that has changed the database may have replaced the log too.
        let is_own = store.is_verified() && !is_mutant!(LogEndNotChecked);
        if is_own && let Some(end) = read_log_end(&*self.disk, self.layout) {
            log = log.reaching(end);
        }
        let applied = recovered.applied.index;
        let mut short_log = None;
        let (mut wal, mut recovery, mut entries) = match log.read_all() {
            Err(error @ stanchion_wal::Error::Damaged { damage: Damage::Lost { last_index }, .. })
                if match applied < last_index {
                    // The repair of the log loses nothing.
                    false => self.leaves_cluster,
                    true if short_log::has_only_old_damage(&*self.disk, self.layout, recovered.applied)? => {
                        false
                    }
                    true => {
                        self.leaves_cluster || short_log::is_alone(&self.disk, self.layout, &mark, &store)?
                    }
                } =>
            {
                short_log = Some(error.to_string());
                let (mut wal, recovery, entries) = open_log(&mark)?.read_all()?;
                let is_replaced = |it: &Entry| it.index == applied && it.term < recovered.applied.term;
                if applied > recovery.last_index
                    || applied > recovery.hard_state.commit && entries.iter().any(is_replaced)
                {
                    // The database was copied after the log, or has entries that have replaced the log's last ones.
                    let snapshot = of_image(&store.read())?;
                    record_snapshot(&mut wal, &snapshots, &snapshot)?;
                    mark = SnapshotMark::from(&snapshot.metadata);
                }
                wal.close()?;
                open_log(&mark)?.read_all()?
            }
            read => read?,
        };
        let identity = identity(&self.layout.wal, &recovery.metadata)?;
        let foreign = || BootError::ForeignDatabase {
            db: self.layout.db.clone(),
            wal: self.layout.wal.clone(),
            member_id: identity.member_id,
        };
        let max_learners = self.config.max_learners;
        let mut applier = Applier::open(self.config, Arc::new(store), &recovered)?;
        if schema::storage_version(&applier.store().read())?.is_none()
            && let Some(mut members) = older::members_at(&snapshots, &mark)?
        {
            older::follow(&mut members, &entries, applied, max_learners)?;
            // Records may be old, but one must be of a member that the cluster has or had. Before the first write of v3,
            // etcd 3.4 stores no applied index, and the log adds the members again.
            let knows = |id| members.member(id).is_some() || members.is_removed(id);
            let mut stored = applier.cluster().members().map(|member| member.id).peekable();
            if applied > 0 && stored.peek().is_some() && !stored.any(knows) {
                return Err(foreign());
            }
            drop(stored);
            if members.members().next().is_some() && *applier.cluster() != members {
                applier.replace_cluster(members);
            }
        }
        if applied > 0 && applier.cluster().members().next().is_none() {
            return Err(BootError::NoMembers { applied });
        }
        if entries.iter().any(|it| it.index == applied && it.term < recovered.applied.term)
            || is_foreign((applier.cluster(), applied), identity.member_id, &mark, &entries, max_learners)?
        {
            return Err(foreign());
        }
        if recovery.last_index == 0
            && recovery.hard_state.is_empty()
            && self.bootstrap.identity().ok() == Some(identity)
        {
            // The previous start stopped after creating the log, before the first entries.
            (recovery.hard_state, entries) = self.bootstrap.found(&mut wal)?;
            recovery.last_index = recovery.hard_state.commit;
        }
        let rebuilt_after = (applied < newest.index || !had_database).then_some(applied);
        let start = raft_start(&recovery, mark, entries, &applier);
        let last = recovery.last_index;
        if applied > last && start.voters == [identity.member_id] {
            // No other member can send the missing entries. New entries at these indexes would have no
            // effect.
            return Err(BootError::DatabaseAhead { applied, last });
        }
        Ok(Booted {
            identity,
            wal,
            snapshots,
            applier,
            start,
            recovery: Some(recovery),
            rebuilt_after,
            unused_checkpoint: recovered.unused_checkpoint,
            short_log,
        })
    }

    fn open_snapshots(&self) -> Result<Arc<Snapshotter>, BootError> {
        let (snapshots, _orphans) = Snapshotter::open(self.disk.clone(), &self.layout.snap)?;
        Ok(Arc::new(snapshots))
    }

    fn open_store(&self) -> Result<(Store, Recovered), BootError> {
        Ok(Store::open_with(self.disk.clone(), &self.layout.db, self.options)?)
    }

    /// Opens the database and returns the snapshot record from which the log continues. Installs a leader's
    /// database that was received but not installed before the last stop.
    fn newest_store(
        &self,
        snapshots: &Snapshotter,
        newest: &SnapshotMark,
    ) -> Result<(Store, Recovered, SnapshotMark), BootError> {
        let received = newest.index != UNLISTED && snapshots.database(newest.index).is_ok();
        let base = |applied| {
            let marks = valid_snapshots(self.disk.clone(), &self.layout.wal)?;
            Ok::<_, BootError>(base::for_replay(self.disk.clone(), &self.layout.wal, &marks, applied))
        };
        if exists(&*self.disk, &self.layout.db)? {
            let (store, recovered) = self.open_store()?;
            let applied = recovered.applied.index;
            if applied >= newest.index {
                return Ok((store, recovered, newest.clone()));
            }
            if !received {
                let too_old = BootError::DatabaseTooOld { applied, snapshot: newest.index };
                return Ok((store, recovered, base(applied)?.ok_or(too_old)?));
            }
            let path = snapshots.database(newest.index)?;
            let is_contradicted =
                store.is_verified() && contradicts(&store.read(), store.revision(), &self.disk, &path)?;
            drop(store);
            let journal = Journal::open(self.disk.clone(), self.layout);
            if is_contradicted || journal.has_differed() {
                keep_disputed(&*self.disk, &self.layout.db, newest.index)?;
            }
        } else if !received {
            let (db, wal) = (self.layout.db.clone(), self.layout.wal.clone());
            let mark = base(0)?.ok_or(BootError::MissingDatabase { db, wal })?;
            let (store, recovered) = self.open_store()?;
            return Ok((store, recovered, mark));
        }
        install_database(snapshots, self.layout, newest.index)?;
        let (store, recovered) = self.open_store()?;
        let applied = recovered.applied.index;
        if applied < newest.index {
            return Err(BootError::DatabaseTooOld { applied, snapshot: newest.index });
        }
        Ok((store, recovered, newest.clone()))
    }
}

/// Whether a database with these members and this last entry lacks the member `own`, although `mark` or `entries` have added it.
///
/// # Errors
/// An entry cannot be read.
pub fn is_foreign(
    (cluster, applied): (&Cluster, u64),
    own: u64,
    mark: &SnapshotMark,
    entries: &[Entry],
    max_learners: usize,
) -> Result<bool, BootError> {
    if applied == 0 || cluster.member(own).is_some() || cluster.is_removed(own) {
        return Ok(false);
    }
    // A new member first applies the entries before its own addition, and may write a snapshot record there.
    let at_mark = mark.conf_state.clone().and_then(|bytes| ConfState::decode(bytes).ok()).unwrap_or_default();
    let mut members = Cluster::default();
    older::follow(&mut members, entries, applied, max_learners)?;
    Ok(at_mark.contains(own) || members.member(own).is_some())
}

/// Whether the log has all entries after `applied`.
pub(crate) fn log_continues(disk: &Arc<dyn Disk>, layout: &Layout, applied: u64) -> Result<bool, BootError> {
    let marks = valid_snapshots(disk.clone(), &layout.wal)?;
    Ok(base::for_replay(disk.clone(), &layout.wal, &marks, applied).is_some())
}

/// Replaces the member's database with the one received for a snapshot. Open read transactions keep the old
/// file.
///
/// # Errors
/// The received database is missing, or cannot be renamed.
pub fn install_database(
    snapshots: &Snapshotter,
    layout: &Layout,
    index: u64,
) -> Result<(), stanchion_snap::Error> {
    let name = layout.db.file_name().and_then(std::ffi::OsStr::to_str).unwrap_or("db");
    snapshots.install_database(index, name).map(drop)
}

/// Lets the log continue from a database: writes the snapshot file, its record, and the hard state that makes the record valid.
///
/// # Errors
/// Those of the file system.
pub fn record_snapshot(wal: &mut Wal, snapshots: &Snapshotter, snapshot: &Snapshot) -> Result<(), BootError> {
    let mark = save_file(snapshots, snapshot)?;
    wal.save_snapshot(&mark)?;
    let HardState { term, vote, commit } = wal.hard_state();
    // A later term has no vote yet, as after any message of that term.
    let (term, vote) =
        if mark.term > term || is_mutant!(FetchForgetsVote) { (mark.term, 0) } else { (term, vote) };
    wal.append(&HardState { term, vote, commit: commit.max(mark.index) }, &[])?;
    Ok(wal.sync()?)
}

/// Builds the input for raft. The database may be ahead of the recorded commit index and of the log's end,
/// because applied entries were committed.
fn raft_start(recovery: &Recovery, mark: SnapshotMark, entries: Vec<Entry>, applier: &Applier) -> RaftStart {
    let applied = applier.applied().index.min(recovery.last_index).max(mark.index);
    let mut hard_state = recovery.hard_state;
    hard_state.commit = hard_state.commit.max(applied);
    let ConfState { voters, learners, .. } = conf_state(applier.cluster());
    RaftStart {
        hard_state,
        base: Applied { index: mark.index, term: mark.term },
        entries,
        applied,
        voters,
        learners,
    }
}

/// Reads the ids in the log of a directory. Changes no file.
///
/// # Errors
/// The log cannot be read.
pub fn identity_of_log(disk: Arc<dyn Disk>, layout: &Layout) -> Result<Identity, BootError> {
    let mut records = stanchion_wal::Records::open(disk, &layout.wal)?;
    while records.metadata().is_none() && records.next_record()?.is_some() {}
    identity(&layout.wal, &records.metadata().cloned().unwrap_or_default())
}

pub(crate) fn identity(wal: &Path, metadata: &[u8]) -> Result<Identity, BootError> {
    let wrong = |what: String| BootError::Metadata { wal: wal.to_path_buf(), what };
    let metadata = Metadata::decode(metadata).map_err(|e| wrong(e.to_string()))?;
    match (metadata.node_id(), metadata.cluster_id()) {
        (0, _) | (_, 0) => Err(wrong("an id is missing".to_owned())),
        (member_id, cluster_id) => Ok(Identity { member_id, cluster_id }),
    }
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, BootError> {
    disk.exists(path).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Change;
    use stanchion_disk::RealDisk;

    fn config() -> Config {
        Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() }
    }

    fn cluster() -> NewCluster {
        let member = |name: &str, port: u16| (name.to_owned(), vec![format!("http://127.0.0.1:{port}")]);
        NewCluster {
            token: "tok1".into(),
            members: vec![member("a", 24791), member("b", 24792)],
            name: "a".into(),
        }
    }

    fn start_as(dir: &Path, bootstrap: &Bootstrap) -> Result<Booted, BootError> {
        let layout = Layout::new(dir, None);
        boot(Arc::new(RealDisk), &layout, config(), &StoreSettings::default(), Options::default(), bootstrap)
    }

    fn start(dir: &Path) -> Result<Booted, BootError> {
        start_as(dir, &Bootstrap::New(cluster()))
    }

    /// Applies all membership changes of the log, as a running member does first.
    fn apply_all(booted: &mut Booted) {
        for entry in booted.start.entries.clone() {
            let (_, change) = Change::read(entry.data.clone()).unwrap();
            booted.applier.apply_change(entry.index, entry.term, &change);
        }
        booted.applier.store().commit().unwrap();
    }

    #[test]
    fn a_new_member_is_one_that_stopped_after_its_bootstrap() {
        let dir = tempfile::tempdir().unwrap();
        let first = start(dir.path()).unwrap();
        assert_eq!(first.identity.member_id, 0x249a_333a_f4fe_0c78);
        assert_eq!(first.start.hard_state.commit, 2);
        let (identity, entries) = (first.identity, first.start.entries.clone());
        drop(first);
        let mut second = start(dir.path()).unwrap();
        assert_eq!(second.identity, identity);
        assert_eq!(second.start.applied, 0);
        let payloads =
            |entries: &[Entry]| entries.iter().map(|e| (e.index, e.data.clone())).collect::<Vec<_>>();
        assert_eq!(payloads(&second.start.entries), payloads(&entries));
        let committed = second.committed_members();
        assert_eq!(second.applier.cluster().members().count(), 0);
        apply_all(&mut second);
        assert_eq!(*second.applier.cluster(), committed, "known before they are applied");
        drop(second);
        let third = start(dir.path()).unwrap();
        assert_eq!((third.start.applied, third.start.voters.len()), (2, 2));
        assert!(third.start.learners.is_empty());
    }

    #[test]
    fn contradictory_directories_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), None);
        let unknown = NewCluster { name: "x".into(), ..cluster() };
        let refused = start_as(dir.path(), &Bootstrap::New(unknown));
        assert!(matches!(refused, Err(BootError::NotAmongMembers { .. })));
        assert!(!layout.wal.exists());
        let twice = NewCluster { members: vec![cluster().members[0].clone(); 2], ..cluster() };
        assert!(matches!(twice.identity(), Err(BootError::EqualIds { .. })));
    }

    #[test]
    fn a_directory_in_use_is_refused_and_not_touched() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), None);
        let running = start(dir.path()).unwrap();
        // Name of an incomplete database that is being received.
        let arriving = layout.snap.join("tmp123456");
        std::fs::write(&arriving, b"half of it").unwrap();
        let refused = start(dir.path());
        assert!(matches!(refused, Err(BootError::Wal(stanchion_wal::Error::Locked { .. }))), "{refused:?}");
        assert!(arriving.exists());
        drop(running);
        drop(start(dir.path()).unwrap());
        assert!(!arriving.exists(), "what nobody is writing any more is removed");
    }

    #[test]
    fn the_download_of_an_interrupted_repair_is_not_installed() {
        let dir = tempfile::tempdir().unwrap();
        let mut booted = start(dir.path()).unwrap();
        let mut receiver = booted.snapshots.receive_database(UNLISTED).unwrap();
        receiver.write(b"unchecked").unwrap();
        receiver.finish(9).unwrap();
        apply_all(&mut booted);
        drop(booted);
        std::fs::remove_file(Layout::new(dir.path(), None).db).unwrap();
        assert_eq!(start(dir.path()).unwrap().rebuilt_after, Some(0));
    }

    #[test]
    fn a_joining_member_begins_with_an_empty_log() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity { member_id: 5, cluster_id: 6 };
        for _ in 0..2 {
            let joined = start_as(dir.path(), &Bootstrap::Join(identity)).unwrap();
            assert_eq!(joined.identity, identity);
            assert_eq!((joined.start.entries.len(), joined.start.voters.len()), (0, 0));
            assert!(joined.start.hard_state.is_empty());
        }
    }
}
