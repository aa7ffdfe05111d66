//! [`DiskStorage`]: opens the files of a node, and writes them in an order that survives a crash at any point.

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use stanchion_disk::{Disk, OpenOptions, RealDisk, SnapshotId, anchor};
use stanchion_raft::{
    ConfState, Entry, HardState, InitialState, Ready, Snapshot, SnapshotMetadata, Storage, StorageError,
};
use stanchion_snap::Snapshotter;
use stanchion_wal::{Prepare, SEGMENT_SIZE, SnapshotMark, Wal, exists, newest_snapshot, purge};

use crate::end::EndFile;
use crate::entries::Entries;
use crate::{Error, Result};

/// Beginning of the log's metadata. The encoded first members follow.
const FORMAT: &[u8] = b"stanchion-raftlog 1\n";
/// Name of an empty file that marks a log which contradicts that of its group.
const LOST: &str = "lost";
/// Maximum size in bytes of the entries that are read together. It is raft's default size of a message.
const RUN_SIZE: u64 = 1 << 20;

/// Settings of a [`DiskStorage`]. They may differ from start to start.
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    disk: Arc<dyn Disk>,
    log_size: u64,
    cache_size: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { disk: Arc::new(RealDisk), log_size: 16 << 20, cache_size: 4 << 20 }
    }
}

impl Options {
    /// Sets the bytes of applied entries after which a [snapshot is due](DiskStorage::is_snapshot_due); 16 MiB by default.
    /// As many stay before a snapshot until the next start, so that a follower that lags less needs no snapshot. An entry
    /// counts with its data and 64 bytes.
    pub fn log_size(self, log_size: u64) -> Self {
        Self { log_size, ..self }
    }

    /// Sets the bytes of the newest entries that stay in memory; 4 MiB by default. Older ones are read from the disk.
    pub fn cache_size(self, cache_size: u64) -> Self {
        Self { cache_size, ..self }
    }

    /// Sets the file system, for example a [`SimDisk`](stanchion_disk::SimDisk) for tests with power cuts.
    pub fn disk(self, disk: Arc<dyn Disk>) -> Self {
        Self { disk, ..self }
    }

    fn segment_size(&self) -> u64 {
        (self.log_size / 4).clamp(256, SEGMENT_SIZE)
    }
}

/// The durable state of one raft node: its log, hard state and newest snapshot. It starts no thread, and dropping it loses
/// nothing that raft needs.
#[derive(Debug)]
pub struct DiskStorage {
    options: Options,
    wal: Wal,
    end: EndFile,
    /// The commit index that survives a power cut.
    synced_commit: u64,
    entries: Entries,
    snapshots: Snapshotter,
    /// The newest snapshot. Without one, index 0 with the first members.
    snapshot: SnapshotMetadata,
    /// Size of its data in bytes.
    snapshot_size: u64,
    /// The data of the newest snapshot while a message has it. Further messages share it.
    in_transit: Mutex<Weak<Bytes>>,
    /// The first error of the files in a read of raft. Raft passes it on only as text, and not from every call.
    read_failure: Mutex<Option<Error>>,
    /// Whether the owner runs the removal of old files.
    defers_removal: bool,
}

/// The owner of the data of a snapshot in a message.
struct Shared(Arc<Bytes>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl DiskStorage {
    /// Opens and locks the storage in `dir`, or creates it.
    ///
    /// `members` is the configuration of a new storage. All first nodes of a group pass the same one. A node that joins
    /// later passes the same one too, because it applies all changes since. An existing storage ignores the argument.
    ///
    /// # Errors
    /// [`Error::Foreign`], [`Error::Lost`], or an error of the files, also if another handle has them open.
    /// [`Error::Refused`] if a new storage would have no voter, the ID 0, or an ID twice.
    pub fn open(dir: impl AsRef<Path>, members: &ConfState) -> Result<Self> {
        Self::open_with(dir, members, Options::default())
    }

    /// Opens the storage like [`open`](Self::open), with other settings.
    ///
    /// # Errors
    /// Those of `open`.
    pub fn open_with(dir: impl AsRef<Path>, members: &ConfState, options: Options) -> Result<Self> {
        let new = || Ok(check_members(members).map(|()| [FORMAT, &members.encode()].concat())?);
        Self::open_as(dir.as_ref(), options, FORMAT, new, |members| Ok(ConfState::decode(members).ok()))
    }

    /// Opens a storage with `format` at the start of its metadata. `new` returns the metadata of a new one. `first_members` decodes the
    /// bytes behind `format`.
    pub(crate) fn open_as(
        dir: &Path,
        options: Options,
        format: &[u8],
        new: impl FnOnce() -> Result<Vec<u8>>,
        first_members: impl FnOnce(Bytes) -> Result<Option<ConfState>>,
    ) -> Result<Self> {
        let options = Options { disk: anchor(options.disk, dir), ..options };
        let disk = &options.disk;
        let (log_dir, snap_dir) = (dir.join("wal"), dir.join("snap"));
        let segment_size = options.segment_size();
        let log_options = stanchion_wal::Options::default()
            .segment_size(segment_size)
            .prepare(Prepare::OnDemand)
            .zero_fill(true);
        if !exists(&**disk, &log_dir)? {
            // The directory of the snapshots is created after the log.
            if disk.list(&snap_dir).is_ok() {
                return Err(Error::Lost { dir: dir.to_owned(), what: "its log".to_owned() });
            }
            let metadata = new()?;
            EndFile::remove(&**disk, dir)?;
            Wal::create(disk.clone(), &log_dir, &metadata, log_options)?;
        }
        let foreign = || Error::Foreign { dir: dir.to_owned() };
        // Opening may repair a log, so the owner is checked first.
        let members = first_members(read_metadata(disk, &log_dir, format)?.ok_or_else(foreign)?)?
            .ok_or_else(foreign)?;
        let id = newest_snapshot(disk, &log_dir)?.id();
        let mut opening = Wal::open_at(disk.clone(), &log_dir, id, log_options)?;
        let (end, recorded) = EndFile::open(&**disk, dir)?;
        if let Some(recorded) = recorded {
            opening = opening.reaching(recorded);
        }
        let mut entries = Entries::new(disk.clone(), log_dir, segment_size.min(RUN_SIZE), id);
        while let (bookmark, Some(entry)) = (opening.bookmark(), opening.next().transpose()?) {
            entries.note(&Entry::from(&entry), bookmark);
        }
        let (wal, recovery) = opening.finish()?;
        entries.truncate(recovery.last_index);
        if let Some(repair) = &recovery.repair {
            // The copy differs only by a write that was never acknowledged. If it stays, it merely takes space.
            let _ = disk.remove_file(&repair.copy);
        }

        let (snapshots, _) = Snapshotter::open(disk.clone(), snap_dir)?;
        // The caller, or an interrupted start, may have created directories without a sync.
        let synced = disk.sync_dir(dir).and_then(|()| disk.sync_ancestors(dir));
        synced.map_err(|source| Error::Io { path: dir.to_owned(), source })?;
        let snapshot = SnapshotMetadata { conf_state: members, index: id.index, term: id.term };
        let synced_commit = wal.hard_state().commit;
        let mut storage = Self {
            options,
            wal,
            end,
            synced_commit,
            entries,
            snapshots,
            snapshot,
            snapshot_size: 0,
            in_transit: Mutex::default(),
            read_failure: Mutex::default(),
            defers_removal: false,
        };
        let Snapshot { data, metadata } = storage.load_snapshot()?;
        (storage.snapshot, storage.snapshot_size) = (metadata, data.len() as u64);
        storage.remove_old_files()?;
        Ok(storage)
    }

    /// Writes the snapshot, entries and hard state of `ready`. On return, its
    /// [`messages_after_persist`](Ready::messages_after_persist) may be sent.
    ///
    /// # Errors
    /// Those of [`write`](Self::write).
    pub fn save(&mut self, ready: &Ready) -> Result<()> {
        self.write(ready.snapshot.as_deref(), &ready.entries, ready.hard_state)
    }

    /// Writes the parts of a [`Ready`] durably. The entries replace all from their first index on. A hard state that only
    /// raises the commit index becomes durable with a later call, unless it commits a change of the configuration.
    ///
    /// A snapshot replaces the whole log. Raft passes none whose last entry is in the log; the entries behind such a snapshot
    /// would return at the next start.
    ///
    /// # Errors
    /// [`Error::Refused`] if the parts contradict each other or the stored state. After an error of the files, some of the
    /// parts may be stored. Repeat the same call, or open the storage again.
    pub fn write(
        &mut self,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
        state: Option<HardState>,
    ) -> Result<()> {
        // A repeated call finds its snapshot stored.
        let new_snapshot = snapshot.filter(|snapshot| snapshot.metadata != self.snapshot);
        let state = state.unwrap_or(self.hard_state());
        let entries = self.check(new_snapshot, entries, state)?;
        let stored = self.hard_state();
        if (state.term, state.vote) != (stored.term, stored.vote) {
            self.append_state(HardState { commit: stored.commit, ..state })?;
        }
        if let Some(snapshot) = new_snapshot {
            self.append_snapshot(snapshot)?;
            self.entries.restart(self.snapshot_id());
        }
        for entry in entries {
            let bookmark = self.wal.bookmark();
            self.wal.append(&Default::default(), &[entry.into()])?;
            self.entries.push(entry, bookmark);
        }
        // The hard state may begin a segment, which syncs only the records before it.
        let needs_sync = self.wal.needs_sync();
        if state.commit > self.hard_state().commit {
            self.append_state(state)?;
        }
        // A node that forgets a committed change would wait for the votes of members that are gone.
        let commits_change = self.entries.has_change_between(self.synced_commit + 1, state.commit + 1);
        if snapshot.is_some() {
            self.sync()?;
            self.remove_old_files()?;
        } else if needs_sync || commits_change {
            self.sync()?;
        }
        Ok(())
    }

    /// Makes the commit index durable too. This is only necessary before the application stores a state of its own, and
    /// passes its index as [`Config::applied`](stanchion_raft::Config::applied) at the next start.
    ///
    /// A start takes the members from the newest snapshot. Such an application must therefore create a snapshot after each change of
    /// the members, before it stores a state that includes the change.
    ///
    /// # Errors
    /// An error of the log.
    pub fn sync(&mut self) -> Result<()> {
        self.wal.sync()?;
        self.synced_commit = self.hard_state().commit;
        self.end.record(&self.wal.end());
        self.entries.trim_cache(self.options.cache_size);
        Ok(())
    }

    /// The last written term, vote and commit index.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.wal.hard_state().into()
    }

    /// Index, term and members of the newest snapshot, without reading its data. The index is 0 if there is none.
    #[must_use]
    pub fn snapshot_metadata(&self) -> &SnapshotMetadata {
        &self.snapshot
    }

    /// Whether the application should create a snapshot of its state after the entry `applied`. There are two reasons:
    ///
    /// - The entries since the newest snapshot are larger than [`Options::log_size`] and than that snapshot. Snapshots of a
    ///   steady size then take at most half of all written bytes.
    /// - The configuration has changed since. A new member refuses a snapshot that does not name it.
    #[must_use]
    pub fn is_snapshot_due(&self, applied: u64) -> bool {
        let (low, high) = (self.snapshot.index + 1, applied.saturating_add(1));
        self.has_outgrown(applied, self.snapshot_size)
            || (self.snapshot.index > 0 && self.entries.has_change_between(low, high))
    }

    /// Whether the entries from the newest snapshot to `applied` are larger than `Options::log_size` and than `size` bytes.
    pub(crate) fn has_outgrown(&self, applied: u64, size: u64) -> bool {
        self.entries.size_between(self.snapshot.index + 1, applied.saturating_add(1))
            > self.options.log_size.max(size)
    }

    /// Stores a snapshot durably, and removes the previous one and old entries. `data` is the application's state after
    /// the entry at `index`, and `members` is the configuration after that entry.
    ///
    /// # Errors
    /// [`Error::Refused`] if the entry is not committed, or not newer than the last snapshot, or if `members` are invalid.
    /// After an error of the files, either snapshot may be the stored one.
    pub fn create_snapshot(&mut self, index: u64, members: ConfState, data: impl Into<Bytes>) -> Result<()> {
        let (held, commit) = (self.snapshot.index, self.hard_state().commit);
        if index <= held {
            return Err(StorageError::SnapshotOutOfDate { index, held }.into());
        }
        require(index <= commit, "the highest index of a snapshot is the commit index", commit, index)?;
        check_members(&members)?;
        let metadata = SnapshotMetadata { conf_state: members, index, term: self.entries.term(index)? };
        self.append_snapshot(&Snapshot { data: data.into(), metadata })?;
        self.sync()?;
        self.entries.compact(index, self.options.log_size);
        self.remove_old_files()
    }

    /// Fails if the log was ever found to contradict that of its group. `is_lost` durably notes this first.
    pub(crate) fn check_lost(&self, is_lost: bool) -> Result<()> {
        let (disk, dir) = (&self.options.disk, self.snapshots.dir());
        let path = dir.join(LOST);
        if is_lost {
            // If this fails too, the loss is the error to report.
            let _ = disk.open(&path, OpenOptions::create()).and_then(|_| disk.sync_dir(dir));
        } else if !disk.exists(&path).map_err(|source| Error::Io { path, source })? {
            return Ok(());
        }
        Err(Error::Lost { dir: dir.with_file_name(""), what: "entries that it had acknowledged".to_owned() })
    }

    pub(crate) fn take_read_failure(&mut self) -> Option<Error> {
        self.read_failure.get_mut().take()
    }

    /// Stores the state after the entry at `index`, also if the newest snapshot has it, and keeps no entries for followers.
    pub(crate) fn replace_old_files(&mut self, index: u64, members: ConfState, data: Bytes) -> Result<()> {
        if index > self.snapshot.index {
            self.create_snapshot(index, members, data)?;
        } else if index > 0 {
            self.snapshots
                .save_as(self.snapshot_id(), &Snapshot { data, metadata: self.snapshot.clone() }.encode())?;
        }
        self.entries.compact(index, 0);
        self.remove_old_files()
    }

    /// Converts the error of a read for raft, and keeps it if it comes from the files.
    fn note_failure(&self, error: Error) -> StorageError {
        if let Error::Refused(refusal) = error {
            return refusal;
        }
        let text = error.to_string();
        self.read_failure.lock().get_or_insert(error);
        StorageError::Other(text)
    }

    /// Checks the arguments of a write. Returns the entries that are not committed yet.
    fn check<'e>(
        &self,
        snapshot: Option<&Snapshot>,
        entries: &'e [Entry],
        state: HardState,
    ) -> Result<&'e [Entry], StorageError> {
        let stored = self.hard_state();
        require(state.term >= stored.term, "the lowest term is the stored one", stored.term, state.term)?;
        let keeps_vote = state.term > stored.term || stored.vote == 0 || state.vote == stored.vote;
        require(keeps_vote, "a term has one vote", stored.vote, state.vote)?;

        let (mut commit, mut last) = (stored.commit, self.entries.last());
        let mut base = None;
        if let Some(Snapshot { metadata: SnapshotMetadata { index, term, .. }, .. }) = snapshot {
            if *index <= commit {
                return Err(StorageError::SnapshotOutOfDate { index: *index, held: commit });
            }
            require(*index <= i64::MAX as u64, "the highest index", i64::MAX as u64, *index)?;
            require(
                (1..=state.term).contains(term),
                "the term of a snapshot is from 1 to the current one",
                state.term,
                *term,
            )?;
            (commit, last, base) = (*index, *index, Some((*index, *term)));
        }
        let term_at = |index| match base {
            Some((at, term)) => (at == index).then_some(term),
            None => self.entries.term(index).ok(),
        };
        let (known, new) = entries.split_at(entries.iter().take_while(|entry| entry.index <= commit).count());
        for entry in known {
            let term = term_at(entry.index).unwrap_or(entry.term);
            require(entry.term == term, "a committed entry keeps its term", term, entry.term)?;
        }
        if let Some(first) = new.first() {
            let mut term = term_at(first.index - 1).ok_or(StorageError::Gap { index: first.index, last })?;
            last = first.index - 1;
            for entry in new {
                if entry.index != last + 1 {
                    return Err(StorageError::Gap { index: entry.index, last });
                }
                require(
                    entry.term >= term,
                    "the lowest term of an entry is that of the previous one",
                    term,
                    entry.term,
                )?;
                (last, term) = (entry.index, entry.term);
            }
            require(term <= state.term, "the highest term of an entry is the current one", state.term, term)?;
        }
        require(state.commit <= last, "the highest commit index is the last index", last, state.commit)?;
        require(state.term > 0 || (state.is_empty() && new.is_empty()), "the lowest term", 1, 0)?;
        Ok(new)
    }

    fn append_state(&mut self, state: HardState) -> Result<()> {
        Ok(self.wal.append(&state.into(), &[])?)
    }

    /// Writes the file and the record of a snapshot, and raises the commit index to it. It counts after the next sync.
    fn append_snapshot(&mut self, snapshot: &Snapshot) -> Result<()> {
        let mark = SnapshotMark::from(&snapshot.metadata);
        self.snapshots.save_as(mark.id(), &snapshot.encode())?;
        self.wal.save_snapshot(&mark)?;
        let state = self.hard_state();
        if state.commit < mark.index {
            self.append_state(HardState { commit: mark.index, ..state })?;
        }
        (self.snapshot, self.snapshot_size) = (snapshot.metadata.clone(), snapshot.data.len() as u64);
        *self.in_transit.get_mut() = Weak::new();
        Ok(())
    }

    /// Removes the segments before the first entry, and the older snapshots. The newest one must be durable.
    fn remove_old_files(&mut self) -> Result<()> {
        self.wal.release_to(self.entries.first())?;
        if self.defers_removal { Ok(()) } else { self.removal()() }
    }

    /// Returns the removal of the released segments and the older snapshots, which may run on another thread.
    pub(crate) fn removal(&self) -> impl FnOnce() -> Result<()> + Send + use<> {
        let (disk, log_dir) = (self.options.disk.clone(), self.wal.dir().to_owned());
        let (snapshots, index, has_streams) =
            (self.snapshots.clone(), self.snapshot.index, self.defers_removal);
        move || {
            purge(&*disk, &log_dir, 1)?;
            // A failed call may have left a later snapshot with its record, from which the next start continues.
            snapshots.retain(|id| id.index >= index)?;
            if has_streams {
                snapshots.remove_databases_below(index)?;
            }
            Ok(())
        }
    }

    /// Returns the directory of the snapshots for streams. From now on, the caller runs each [`removal`](Self::removal).
    pub(crate) fn share_files(&mut self) -> Snapshotter {
        self.defers_removal = true;
        self.snapshots.clone()
    }

    fn snapshot_id(&self) -> SnapshotId {
        SnapshotId { index: self.snapshot.index, term: self.snapshot.term }
    }

    pub(crate) fn load_snapshot(&self) -> Result<Snapshot> {
        let id = self.snapshot_id();
        if id.index == 0 {
            return Ok(Snapshot { data: Bytes::new(), metadata: self.snapshot.clone() });
        }
        let (file, broken) = self.snapshots.load_newest_recorded(&[id])?;
        let snapshot = file.and_then(|file| Snapshot::decode(file.data).ok());
        let is_right = |found: &Snapshot| (found.metadata.index, found.metadata.term) == (id.index, id.term);
        snapshot.filter(is_right).ok_or_else(|| {
            let damage = broken.last().map(|file| format!(" ({}: {})", file.name, file.damage));
            let what = format!("the snapshot at index {}{}", id.index, damage.unwrap_or_default());
            Error::Lost { dir: self.snapshots.dir().to_owned(), what }
        })
    }
}

/// Fails unless `holds`.
fn require(holds: bool, what: &'static str, expected: u64, found: u64) -> Result<(), StorageError> {
    if holds { Ok(()) } else { Err(StorageError::Inconsistent { what, expected, found }) }
}

/// Refuses a configuration with which raft cannot start.
fn check_members(members: &ConfState) -> Result<(), StorageError> {
    require(!members.voters.is_empty(), "the lowest number of voters", 1, 0)?;
    let mut ids = [&members.voters[..], &members.learners].concat();
    ids.sort_unstable();
    require(ids[0] > 0, "the lowest ID of a member", 1, 0)?;
    let different = ids.chunk_by(u64::eq).count() as u64;
    require(different == ids.len() as u64, "each member has an ID of its own", ids.len() as u64, different)
}

/// Reads the metadata of a log behind `format`. Returns `None` for the log of another program.
fn read_metadata(disk: &Arc<dyn Disk>, log_dir: &Path, format: &[u8]) -> Result<Option<Bytes>> {
    let mut records = stanchion_wal::Records::open(disk.clone(), log_dir)?;
    while records.metadata().is_none() && records.next_record()?.is_some() {}
    let metadata = records.metadata().filter(|metadata| metadata.starts_with(format));
    Ok(metadata.map(|metadata| metadata.slice(format.len()..)))
}

impl Storage for DiskStorage {
    fn initial_state(&self) -> Result<InitialState, StorageError> {
        Ok(InitialState { hard_state: self.hard_state(), conf_state: self.snapshot.conf_state.clone() })
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64, out: &mut Vec<Entry>) -> Result<(), StorageError> {
        self.entries.read(low, high, max_bytes, out).map_err(|error| self.note_failure(error))
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        self.entries.term(index)
    }

    fn first_index(&self) -> Result<u64, StorageError> {
        Ok(self.entries.first())
    }

    fn last_index(&self) -> Result<u64, StorageError> {
        Ok(self.entries.last())
    }

    /// Reads the newest snapshot from its file, unless an earlier result still has the data. Without a snapshot, the index is 0
    /// and the data is empty.
    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        let mut in_transit = self.in_transit.lock();
        let data = match in_transit.upgrade() {
            Some(data) => data,
            None => Arc::new(self.load_snapshot().map_err(|error| self.note_failure(error))?.data),
        };
        *in_transit = Arc::downgrade(&data);
        Ok(Snapshot { data: Bytes::from_owner(Shared(data)), metadata: self.snapshot.clone() })
    }
}
