#![doc = include_str!("../README.md")]
//!
//! # Invariants
//!
//! - Payloads are opaque, except for the index and term in their metadata.
//! - Files with a name that ends in `.snap` or `.snap.db` were complete and durable when they got that name.
#![forbid(unsafe_code)]

mod codec;
mod database;
mod error;
mod name;
pub mod stream;

use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, File, LockKind, OpenOptions, anchor};

pub use stanchion_disk as disk;
pub use stanchion_disk::SnapshotId;

pub use database::Receiver;
pub use error::{Damage, Error, Result};

/// Maximum size of a snapshot file in bytes (512 MiB). The payload contains the membership of a cluster, not its data.
const FILE_BYTES_MAX: u64 = 512 << 20;

/// Maximum size of a payload in bytes. The rest is for the CRC and the length field.
const DATA_BYTES_MAX: u64 = FILE_BYTES_MAX - 64;

/// Permissions of the snapshot directory, as in etcd: only the owner has access. Use the same value if you create the
/// directory before [`Snapshotter::open`].
pub const DIR_MODE: u32 = 0o700;

/// A snapshot that was read from its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Raft term of the last entry that the snapshot covers.
    pub term: u64,
    /// Raft index of the last entry that the snapshot covers.
    pub index: u64,
    /// The saved payload. For raft members, an encoded `raftpb.Snapshot`.
    pub data: Bytes,
}

impl Snapshot {
    /// Index and term, as in the log's record of the snapshot.
    #[must_use]
    pub fn id(&self) -> SnapshotId {
        SnapshotId { index: self.index, term: self.term }
    }
}

/// An invalid file that was renamed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// Name of the file before `.broken` was appended.
    pub name: String,
    /// The kind of damage.
    pub damage: Damage,
}

/// A directory of snapshots.
///
/// Invariant: this crate gives a file a name ending in `.snap` or `.snap.db` only after the file is complete and
/// durable.
#[derive(Clone, Debug)]
pub struct Snapshotter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Snapshotter {
    /// Opens a directory and creates it if necessary. Removes incomplete files left by a crash, and returns their
    /// names. Files that another handle is writing stay.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn open(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Result<(Self, Vec<String>)> {
        let dir = dir.into();
        let disk = anchor(disk, &dir);
        disk.create_dir_all(&dir, DIR_MODE).map_err(Error::io("create", &dir))?;
        let this = Self { disk, dir };
        if !this.list()?.iter().any(|name| name::is_snapshot(name) || name == name::INSTALLED) {
            // The caller, or an attempt that has failed, may have created directories without a sync.
            this.disk
                .sync_ancestors(&this.dir)
                .map_err(Error::io("sync the directories above", &this.dir))?;
        }
        let removed = this.remove_where(|name| name::is_orphan(name) && !this.is_being_written(name))?;
        Ok((this, removed))
    }

    fn is_being_written(&self, name: &str) -> bool {
        let file = self.disk.open(&self.dir.join(name), OpenOptions::write());
        matches!(file.and_then(|file| file.try_lock(LockKind::OfdExclusive)), Ok(false))
    }

    /// Creates and locks a temporary file that no other call uses. It has the name `preferred` if that is free.
    fn create_temp(&self, preferred: Option<String>) -> Result<(PathBuf, Arc<dyn File>)> {
        let mut names = preferred.into_iter().chain((0_u64..).map(|number| format!("tmp{number:06}")));
        loop {
            let temp = self.dir.join(names.next().expect("a directory has fewer than 2^64 files"));
            match self.disk.open(&temp, OpenOptions::create_new()) {
                // Another handle is opening the directory, and removes the file. A file system without locks is no error.
                Ok(file) if matches!(file.try_lock(LockKind::OfdExclusive), Ok(false)) => {}
                Ok(file) => return Ok((temp, file)),
                Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
                Err(e) => return Err(Error::io("create", &temp)(e)),
            }
        }
    }

    /// Path of the directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Saves a snapshot durably and returns its path. `data` can have any contents. etcd expects an encoded
    /// `raftpb.Snapshot` with the same term and index.
    ///
    /// The data is written and synced under a temporary name, which is then renamed, and the directory is synced. So a
    /// crash leaves the whole file or none.
    ///
    /// # Errors
    /// Those of [`Snapshotter::save`].
    pub fn save_as(&self, id: SnapshotId, data: &[u8]) -> Result<PathBuf> {
        self.save(id.term, id.index, data)
    }

    /// Saves a snapshot like [`Snapshotter::save_as`], with term and index as separate arguments.
    ///
    /// # Errors
    /// [`Error::NoData`], [`Error::TooMuchData`], [`Error::Io`]. Existing snapshots are not changed.
    pub fn save(&self, term: u64, index: u64, data: &[u8]) -> Result<PathBuf> {
        if data.is_empty() {
            return Err(Error::NoData { term, index });
        }
        let size = data.len() as u64;
        if size > DATA_BYTES_MAX {
            return Err(Error::TooMuchData { term, index, size, max: DATA_BYTES_MAX });
        }
        let name = name::snapshot(term, index);
        let (temp, file) = self.create_temp(Some(format!("tmp-{name}")))?;
        let path = self.dir.join(name);
        Self::write_durably(&*file, &temp, data)
            .and_then(|()| self.disk.rename(&temp, &path).map_err(Error::io("rename", &temp)))
            .inspect_err(|_| {
                // An error is harmless, because the next start removes remaining files.
                let _ = self.disk.remove_file(&temp);
            })?;
        self.sync_dir()?;
        Ok(path)
    }

    fn write_durably(file: &dyn File, temp: &Path, data: &[u8]) -> Result<()> {
        let header = codec::header(data);
        file.write_vectored_at(&[IoSlice::new(&header), IoSlice::new(data)], 0)
            .map_err(Error::io("write", temp))?;
        file.sync_all().map_err(Error::io("sync", temp))
    }

    /// Loads the newest valid snapshot. Renames newer invalid files to `<name>.broken` and returns them.
    ///
    /// If a process was killed in [`Snapshotter::save`], a power cut can still remove that snapshot. Call [`Disk::sync_dir`]
    /// before you discard the records that it replaces.
    ///
    /// # Errors
    /// [`Error::Io`]. A file that cannot be read does not count as invalid.
    pub fn load_newest(&self) -> Result<(Option<Snapshot>, Vec<Broken>)> {
        self.load_where(|_| true)
    }

    /// Loads the newest snapshot in `recorded`, the list of snapshots with a record in the log. A file without a
    /// record was left by a crash and must not be used.
    ///
    /// # Errors
    /// Those of [`Snapshotter::load_newest`].
    pub fn load_newest_recorded(&self, recorded: &[SnapshotId]) -> Result<(Option<Snapshot>, Vec<Broken>)> {
        self.load_where(|snapshot| recorded.contains(&snapshot.id()))
    }

    /// Loads a snapshot like [`Snapshotter::load_newest_recorded`], with the records as pairs `(term, index)`.
    ///
    /// # Errors
    /// Those of [`Snapshotter::load_newest`].
    pub fn load_newest_of(&self, records: &[(u64, u64)]) -> Result<(Option<Snapshot>, Vec<Broken>)> {
        self.load_where(|snapshot| records.contains(&(snapshot.term, snapshot.index)))
    }

    fn load_where(&self, wanted: impl Fn(&Snapshot) -> bool) -> Result<(Option<Snapshot>, Vec<Broken>)> {
        let mut broken = Vec::new();
        let mut names = self.list()?;
        while let Some(name) = names.pop() {
            let Some(place) = name::snapshot_place(&name) else { continue };
            let loaded = self.load(&name, place);
            // Another thread may have saved a newer snapshot, and removed this one.
            if loaded.is_err()
                && let Some(now) = self.list().ok().filter(|now| !now.contains(&name))
            {
                names = now;
                continue;
            }
            match loaded? {
                Ok(snapshot) if wanted(&snapshot) => return Ok((Some(snapshot), broken)),
                Ok(_) => {}
                Err(damage) => {
                    self.set_aside(&name)?;
                    broken.push(Broken { name, damage });
                }
            }
        }
        Ok((None, broken))
    }

    /// Loads a file. Term and index come from its name, because the payload may have any format.
    fn load(&self, name: &str, (term, index): (u64, u64)) -> Result<std::result::Result<Snapshot, Damage>> {
        let path = self.dir.join(name);
        let size = self.disk.metadata(&path).map_err(Error::io("look up", &path))?.len;
        if size > FILE_BYTES_MAX {
            return Ok(Err(Damage::TooLarge { size }));
        }
        let bytes = self.disk.read(&path).map_err(Error::io("read", &path))?;
        Ok(codec::decode(&bytes.into()).map(|data| Snapshot { term, index, data }))
    }

    fn set_aside(&self, name: &str) -> Result<()> {
        let path = self.dir.join(name);
        self.disk
            .rename(&path, &self.dir.join(format!("{name}.broken")))
            .map_err(Error::io("set aside", &path))?;
        self.sync_dir()
    }

    /// Removes all snapshot files except the newest `keep`; 0 keeps all. Returns the names of the removed files.
    ///
    /// Unlike in etcd, received databases are neither counted nor removed, because an older one may still have to be
    /// installed. Use [`Snapshotter::remove_databases_below`] for them.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn purge(&self, keep: usize) -> Result<Vec<String>> {
        self.purge_up_to(u64::MAX, keep)
    }

    /// Same as [`Snapshotter::purge`], but neither counts nor removes snapshots after `index`. They may have no record in the log yet.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn purge_up_to(&self, index: u64, keep: usize) -> Result<Vec<String>> {
        if keep == 0 {
            return Ok(Vec::new());
        }
        let names = self.list()?;
        let counts = |name: &&String| {
            name::is_snapshot(name) && name::snapshot_place(name).is_none_or(|(_, its)| its <= index)
        };
        let doomed: Vec<_> = names.iter().rev().filter(counts).skip(keep).collect();
        self.remove_where(|name| doomed.iter().any(|d| *d == name))
    }

    /// Removes the snapshot files that `keep` does not accept, and returns their names. Unlike [`Snapshotter::purge`], this
    /// can keep a snapshot that is older than a file without a record in the log.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn retain(&self, keep: impl Fn(SnapshotId) -> bool) -> Result<Vec<String>> {
        self.remove_where(|name| {
            name::snapshot_place(name).is_some_and(|(term, index)| !keep(SnapshotId { index, term }))
        })
    }

    fn remove_where(&self, doomed: impl Fn(&str) -> bool) -> Result<Vec<String>> {
        let mut removed = Vec::new();
        for name in self.list()?.into_iter().filter(|name| doomed(name)) {
            let path = self.dir.join(&name);
            match self.disk.remove_file(&path) {
                Ok(()) => removed.push(name),
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => return Err(Error::io("remove", &path)(e)),
            }
        }
        if !removed.is_empty() {
            self.sync_dir()?;
        }
        Ok(removed)
    }

    fn list(&self) -> Result<Vec<String>> {
        self.disk.list(&self.dir).map_err(Error::io("list", &self.dir))
    }

    fn sync_dir(&self) -> Result<()> {
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))
    }
}

/// Decodes the snapshot file of a raft member without its name. Term and index come from the `raftpb.Snapshot` in it.
///
/// # Errors
/// The kind of damage. Arbitrary bytes never cause a panic.
pub fn decode(file: Bytes) -> std::result::Result<Snapshot, Damage> {
    let data = codec::decode(&file)?;
    let (term, index) = codec::term_and_index(&data)?;
    Ok(Snapshot { term, index, data })
}
