//! Databases received from another member. They are written as a stream and installed with one rename.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use stanchion_disk::{Disk, File};

use crate::error::{Error, Result};
use crate::{Snapshotter, name};

/// Least number of bytes between two syncs (8 MiB). A single sync at the end of a large database would delay other users of
/// the disk for seconds.
const SYNC_AFTER: u64 = 8 << 20;

/// Receives a database and writes it to a temporary file. Uses no memory beyond the pieces of the caller. A thread
/// syncs while the next ones arrive, so only [`finish`](Self::finish) waits for a sync.
///
/// Dropping an unfinished receiver removes the file; after a crash,
/// [`Snapshotter::open`] removes it.
#[derive(Debug)]
pub struct Receiver {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    temp: PathBuf,
    file: Option<Arc<dyn File>>,
    index: u64,
    written: u64,
    /// Value of `written` at the start of the last sync, and the thread of that sync.
    synced: u64,
    sync: Option<JoinHandle<io::Result<()>>>,
}

impl Receiver {
    /// Appends a piece.
    ///
    /// # Errors
    /// [`Error::Io`]. The temporary file is then removed, and all further calls fail. Request the database again.
    pub fn write(&mut self, piece: &[u8]) -> Result<()> {
        self.append(piece).inspect_err(|_| self.abandon())
    }

    /// Appends a small piece, and syncs on this thread, before a sync on another one is due.
    pub(crate) fn write_paced(&mut self, piece: &[u8]) -> Result<()> {
        if self.written - self.synced >= SYNC_AFTER / 2 {
            self.file()?
                .sync_data()
                .map_err(Error::io("sync", &self.temp))
                .inspect_err(|_| self.abandon())?;
            self.synced = self.written;
        }
        self.write(piece)
    }

    fn append(&mut self, piece: &[u8]) -> Result<()> {
        let file = self.file()?;
        file.write_all_at(piece, self.written).map_err(Error::io("write", &self.temp))?;
        self.written += piece.len() as u64;
        if self.written - self.synced >= SYNC_AFTER && self.sync.as_ref().is_none_or(JoinHandle::is_finished)
        {
            self.wait_for_sync()?;
            let sync = thread::Builder::new().name("receiver-sync".into()).spawn(move || file.sync_data());
            self.sync = Some(sync.map_err(Error::io("sync", &self.temp))?);
            self.synced = self.written;
        }
        Ok(())
    }

    fn file(&self) -> Result<Arc<dyn File>> {
        let failed =
            || Error::io("write", &self.temp)(io::Error::other("an earlier write or sync has failed"));
        self.file.clone().ok_or_else(failed)
    }

    /// Removes the temporary file, if it still exists.
    fn abandon(&mut self) {
        if self.file.take().is_some() {
            drop(self.sync.take().map(JoinHandle::join));
            // An error is harmless, because the next start removes remaining files.
            let _ = self.disk.remove_file(&self.temp);
        }
    }

    /// Returns the result of the running sync. The system reports a lost write only once, so later syncs may succeed.
    fn wait_for_sync(&mut self) -> Result<()> {
        let Some(sync) = self.sync.take() else { return Ok(()) };
        let result = sync.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        result.map_err(Error::io("sync", &self.temp))
    }

    /// Number of bytes received so far.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Makes the database durable under its final name, and returns its path. Replaces a database with the same index.
    ///
    /// # Errors
    /// [`Error::WrongSize`] if the number of received bytes differs from `announced_bytes`, [`Error::Io`]. In both
    /// cases the temporary file is removed, and an existing database is not changed.
    pub fn finish(mut self, announced_bytes: u64) -> Result<PathBuf> {
        if self.written != announced_bytes {
            return Err(Error::WrongSize {
                index: self.index,
                expected: announced_bytes,
                found: self.written,
            });
        }
        self.wait_for_sync()?;
        self.file()?.sync_all().map_err(Error::io("sync", &self.temp))?;
        let path = self.dir.join(name::database(self.index));
        self.disk.rename(&self.temp, &path).map_err(Error::io("rename", &self.temp))?;
        self.file = None;
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))?;
        Ok(path)
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.abandon();
    }
}

impl Snapshotter {
    /// Starts to receive the database of the snapshot at `index`.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn receive_database(&self, index: u64) -> Result<Receiver> {
        let (temp, file) = self.create_temp(None)?;
        let (disk, dir, file) = (Arc::clone(&self.disk), self.dir.clone(), Some(file));
        Ok(Receiver { disk, dir, temp, file, index, written: 0, synced: 0, sync: None })
    }

    /// Path of the received database of the snapshot at `index`.
    ///
    /// # Errors
    /// [`Error::NoDatabase`] if it does not exist, [`Error::Io`].
    pub fn database(&self, index: u64) -> Result<PathBuf> {
        let path = self.dir.join(name::database(index));
        if self.disk.exists(&path).map_err(Error::io("look up", &path))? {
            Ok(path)
        } else {
            Err(Error::NoDatabase { index, path })
        }
    }

    /// Durably renames the received database of `index` to `target` in the same directory.
    ///
    /// # Errors
    /// [`Error::NoDatabase`], [`Error::Io`].
    pub fn install_database(&self, index: u64, target: &str) -> Result<PathBuf> {
        let from = self.database(index)?;
        let to = self.dir.join(target);
        self.disk.rename(&from, &to).map_err(Error::io("rename", &from))?;
        self.disk.sync_dir(&self.dir).map_err(Error::io("sync", &self.dir))?;
        Ok(to)
    }

    /// Removes the received databases of snapshots before `index`. Returns their names.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn remove_databases_below(&self, index: u64) -> Result<Vec<String>> {
        self.remove_where(|name| name::database_index(name).is_some_and(|found| found < index))
    }
}
