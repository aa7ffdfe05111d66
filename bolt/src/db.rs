//! The database handle: opening, starting transactions, and the state that they share.
//!
//! This module may use locks, and does not read trees.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stanchion_disk::{Disk, File, LockKind};

use crate::error::{Error, Result};
use crate::format::Meta;
use crate::freelist::Freelist;
use crate::map::Map;
use crate::memory::Arena;
use crate::node::Spare;
use crate::open;
use crate::read::ReadTx;
use crate::scan;
use crate::shrink::Progress;
use crate::snapshot::Snapshot;
use crate::sync::{Condvar, Mutex};
use crate::write::WriteTx;

/// Options for opening a database. By default, a missing file is created, the file lock is awaited without limit, and
/// no freelist is stored.
#[derive(Clone, Debug)]
pub struct Options {
    /// Open an existing file as read-only. Several processes can do this at once.
    pub read_only: bool,
    /// Maximum time to wait for the file lock of another handle; `None` waits without limit, zero tries once.
    pub lock_timeout: Option<Duration>,
    /// Minimum initial size of the memory map in bytes. A larger map is extended less often while the file grows, and
    /// uses only address space.
    pub initial_map_size: u64,
    /// Store the freelist with every commit, which writes 8 bytes per free page. If disabled, as in etcd, a scan finds
    /// the free pages when the file is opened.
    pub sync_freelist: bool,
    /// Page size in bytes for new files: a power of two from 1 KiB to 16 MiB. Existing files keep their page size.
    pub page_size: u32,
    /// Open the file without searching it for free pages, so that the time does not depend on its size. Commits then
    /// append to the file until [`Db::find_free_pages`] is called.
    pub defer_free_pages: bool,
    /// Never sync. A power cut can then destroy the file, so use this only for bulk loads that can be repeated.
    pub no_sync: bool,
    /// Permission bits for new files.
    pub mode: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            lock_timeout: None,
            initial_map_size: 0,
            sync_freelist: false,
            page_size: 4096,
            defer_free_pages: false,
            no_sync: false,
            mode: 0o600,
        }
    }
}

impl Options {
    /// The default options with `read_only` set.
    #[must_use]
    pub fn read_only() -> Self {
        Self { read_only: true, ..Self::default() }
    }

    /// Makes [`Db::open`] fail with [`Error::Locked`] at once if another handle has the file open.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use stanchion_bolt::{Db, Error, Options, disk::SimDisk};
    ///
    /// let disk = Arc::new(SimDisk::new(1));
    /// let first = Db::open(disk.clone(), "db", Options::default())?;
    /// let second = Db::open(disk, "db", Options::default().without_waiting());
    /// assert!(matches!(second, Err(Error::Locked { .. })));
    /// # Ok::<(), Error>(())
    /// ```
    #[must_use]
    pub fn without_waiting(self) -> Self {
        Self { lock_timeout: Some(Duration::ZERO), ..self }
    }
}

/// An open database. Clones share the same file. It is closed and unlocked when the last handle and the last
/// transaction are dropped.
#[derive(Clone, Debug)]
pub struct Db {
    shared: Arc<Shared>,
}

/// The state shared by all handles and transactions.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: PathBuf,
    pub(crate) options: Options,
    state: Mutex<State>,
    /// State of the writer; `None` while a write transaction is using it.
    writer: Mutex<Option<Writer>>,
    writer_back: Condvar,
    /// The commit that was found at opening, while its free pages are unknown. It is registered as a reader, so no page
    /// that it uses is written.
    unsearched: Mutex<Option<Arc<Snapshot>>>,
}

#[derive(Debug)]
struct State {
    current: Arc<Snapshot>,
    /// Open read transactions, in ascending order of the commits that they see.
    readers: Vec<Readers>,
    poisoned: bool,
}

/// The read transactions that see the same commit.
#[derive(Clone, Copy, Debug)]
struct Readers {
    txid: u64,
    count: usize,
    high_water: u64,
}

/// State that only the writer uses.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) freelist: Freelist,
    /// Buffers that are reused by the next commit.
    pub(crate) arena: Arena,
    pub(crate) spare: Spare,
    pub(crate) buffer: Vec<u8>,
    pub(crate) shrink: Progress,
    /// High-water mark of the older meta page.
    pub(crate) older_mark: u64,
    /// Whether the file is longer than necessary and should be truncated.
    pub(crate) cut: bool,
}

/// Statistics of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DbStats {
    /// Page size in bytes.
    pub page_size: u32,
    /// ID of the last commit.
    pub txid: u64,
    /// Number of pages below the high-water mark.
    pub pages: u64,
    /// Number of pages that the next transaction can use.
    pub free_pages: u64,
    /// Number of pages that become free when read transactions end.
    pub pending_pages: u64,
    /// Number of open read transactions.
    pub open_readers: usize,
    /// ID of the oldest commit that a read transaction sees.
    pub oldest_reader: Option<u64>,
    /// Size of the memory map in bytes.
    pub map_size: u64,
}

impl Db {
    /// Opens a database. Creates the file if it does not exist and `read_only` is not set.
    ///
    /// Transactions lend keys and values from a memory map of the file. No other program may write or truncate the file
    /// while it is open. That would change borrowed bytes, which is undefined behaviour, or end the process with `SIGBUS`.
    /// The file lock keeps out bbolt and other handles, but not programs like `cp`. Do not use a network file system.
    ///
    /// Waits while another handle has the file open, in this process or another one; see [`Options::lock_timeout`] and
    /// [`Options::without_waiting`].
    ///
    /// If the file is opened for writing, all pages of the tree are visited once to find the free pages. This fails if
    /// a page is used twice, or is in use but listed in the stored freelist. [`Options::defer_free_pages`] leaves this
    /// to [`Self::find_free_pages`].
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Locked`], and errors for unusable files: [`Error::NotBolt`], [`Error::Version`],
    /// [`Error::Checksum`], [`Error::PageSize`], [`Error::TooShort`], [`Error::Corrupt`].
    pub fn open(disk: Arc<dyn Disk>, path: impl AsRef<Path>, options: Options) -> Result<Self> {
        let path = path.as_ref().to_path_buf();
        let file = open::open_file(&*disk, &path, &options)?;
        let meta = open::read_metas(&*file, &path)?;
        let io = |operation, source| Error::Io { operation, path: path.clone(), source };
        if !options.read_only && !options.no_sync {
            // A killed process may not have synced its last meta page. The next commit overwrites pages of the one before.
            file.sync_data().inspect_err(|_| open::rewrite_meta(&*file, &meta)).map_err(|e| io("sync", e))?;
            // Nor may it have synced the name of a new file.
            if meta.txid <= 1 {
                disk.sync_ancestors(&path).map_err(|e| io("sync the directories of", e))?;
            }
        }
        let map = open::map(&*file, meta, options.initial_map_size).map_err(|e| io("map", e))?;
        let mut snapshot = Snapshot::new(meta, Arc::new(map), 0, 0);
        let mut freelist = Freelist::default();
        let deferred = options.defer_free_pages && !options.read_only;
        if !options.read_only
            && !deferred
            && let Some(free) = scan::free_pages(&snapshot, &mut || true)?
        {
            freelist = Freelist::new(free);
            snapshot.free_pages = freelist.free.count();
        }
        // The high-water mark of the older meta page is unknown. It may include every page of the file.
        let older_mark = file.len().map_err(|e| io("get the length of", e))? / u64::from(meta.page_size);
        // More space than growth leaves, also in bbolt, is the rest of an interrupted shrink.
        let (used, len) =
            (meta.high_water * u64::from(meta.page_size), older_mark * u64::from(meta.page_size));
        let cut = len - used > (used + open::MIN_FILE_STEP).min(2 * open::MAX_FILE_STEP);
        let writer = Writer { freelist, older_mark, cut, ..Writer::default() };
        let state = State { current: Arc::new(snapshot), readers: Vec::new(), poisoned: false };
        let shared = Shared {
            file,
            path,
            options,
            state: Mutex::new(state),
            writer: Mutex::new(Some(writer)),
            writer_back: Condvar::new(),
            unsearched: Mutex::new(None),
        };
        if deferred {
            *shared.unsearched.lock() = Some(shared.begin_read()?);
        }
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Whether the free pages of the file are known; see [`Options::defer_free_pages`]. Returns false while another
    /// thread searches them.
    #[must_use]
    pub fn knows_free_pages(&self) -> bool {
        self.shared.knows_free_pages()
    }

    /// Finds the free pages of a file that was opened with [`Options::defer_free_pages`]. Visits all pages of the tree;
    /// transactions continue meanwhile. Has no effect if the free pages are known. At its end, it waits like
    /// [`Self::begin_write`].
    ///
    /// Calls `go_on` regularly. The function may sleep to limit the load. If it returns false, the search ends, and this
    /// function returns false.
    ///
    /// # Errors
    /// [`Error::Corrupt`] in the cases in which [`Self::open`] fails without this option, [`Error::Poisoned`].
    pub fn find_free_pages(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        let mut unsearched = self.shared.unsearched.lock();
        let Some(first) = &*unsearched else { return Ok(true) };
        let Some(free) = scan::free_pages(first, go_on)? else { return Ok(false) };
        let mut tx = self.begin_write()?;
        let freelist = &mut tx.writer_mut().freelist;
        // The pages found now were free at opening. Those that are already in the list were used or did not exist then.
        let later = std::mem::replace(&mut freelist.free, free);
        later.runs().try_for_each(|run| freelist.free.insert(run))?;
        let (free, pending) = (freelist.free.count(), freelist.pending_count());
        let newest = self.shared.current()?;
        self.shared.publish(newest.meta, Arc::clone(newest.map()), free, pending);
        drop(tx);
        if let Some(first) = unsearched.take() {
            self.shared.end_read(&first);
        }
        Ok(true)
    }

    /// Starts a read transaction on the newest commit.
    ///
    /// # Errors
    /// [`Error::Poisoned`].
    pub fn begin_read(&self) -> Result<ReadTx> {
        let snapshot = self.shared.begin_read()?;
        Ok(ReadTx::new(Arc::clone(&self.shared), snapshot))
    }

    /// Starts a write transaction. Waits until the previous one ends, so a thread must not call this while it has one
    /// open. A transaction can move to another thread, so the database cannot detect this; [`Self::try_begin_write`] never
    /// waits.
    ///
    /// # Errors
    /// [`Error::ReadOnly`], [`Error::Poisoned`].
    pub fn begin_write(&self) -> Result<WriteTx> {
        if self.shared.options.read_only {
            return Err(Error::ReadOnly);
        }
        let mut slot = self.shared.writer.lock();
        let writer = loop {
            if let Some(writer) = slot.take() {
                break writer;
            }
            slot = self.shared.writer_back.wait(slot);
        };
        drop(slot);
        WriteTx::begin(Arc::clone(&self.shared), writer)
    }

    /// Starts a write transaction, or returns `None` if one is open.
    ///
    /// # Errors
    /// Those of [`Self::begin_write`].
    pub fn try_begin_write(&self) -> Result<Option<WriteTx>> {
        if self.shared.options.read_only {
            return Err(Error::ReadOnly);
        }
        let writer = self.shared.writer.lock().take();
        writer.map(|writer| WriteTx::begin(Arc::clone(&self.shared), writer)).transpose()
    }

    /// Runs `read` in a read transaction.
    ///
    /// # Errors
    /// Those of [`Self::begin_read`] and `read`.
    pub fn view<T, E: From<Error>>(&self, read: impl FnOnce(&ReadTx) -> Result<T, E>) -> Result<T, E> {
        read(&self.begin_read()?)
    }

    /// Runs `write` in a write transaction and commits it. An error rolls it back.
    ///
    /// # Errors
    /// Those of [`Self::begin_write`], `write` and [`WriteTx::commit`].
    pub fn update<T, E: From<Error>>(
        &self,
        write: impl FnOnce(&mut WriteTx) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut tx = self.begin_write()?;
        let out = write(&mut tx)?;
        tx.commit()?;
        Ok(out)
    }

    /// Path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Whether the database was opened as read-only.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.shared.options.read_only
    }

    /// Size of the file in bytes.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn file_len(&self) -> Result<u64> {
        self.shared.file.len().map_err(|e| self.shared.io("get the length of", e))
    }

    /// Current statistics.
    #[must_use]
    pub fn stats(&self) -> DbStats {
        self.shared.stats()
    }
}

impl Shared {
    pub(crate) fn io(&self, operation: &'static str, source: io::Error) -> Error {
        Error::Io { operation, path: self.path.clone(), source }
    }

    pub(crate) fn knows_free_pages(&self) -> bool {
        self.unsearched.try_lock().is_some_and(|unsearched| unsearched.is_none())
    }

    /// The newest commit. It is not registered as a reader, so only the writer may read its pages.
    pub(crate) fn current(&self) -> Result<Arc<Snapshot>> {
        let state = self.state.lock();
        if state.poisoned { Err(Error::Poisoned) } else { Ok(Arc::clone(&state.current)) }
    }

    fn begin_read(&self) -> Result<Arc<Snapshot>> {
        let mut state = self.state.lock();
        if state.poisoned {
            return Err(Error::Poisoned);
        }
        let snapshot = Arc::clone(&state.current);
        let Meta { txid, high_water, .. } = snapshot.meta;
        match state.readers.last_mut() {
            Some(readers) if readers.txid == txid => readers.count += 1,
            _ => state.readers.push(Readers { txid, count: 1, high_water }),
        }
        Ok(snapshot)
    }

    pub(crate) fn end_read(&self, snapshot: &Snapshot) {
        let mut state = self.state.lock();
        let at = state.readers.binary_search_by_key(&snapshot.meta.txid, |readers| readers.txid);
        let at = at.expect("a reader is registered until it ends");
        state.readers[at].count -= 1;
        if state.readers[at].count == 0 {
            state.readers.remove(at);
        }
    }

    /// IDs of the commits that read transactions see, in ascending order.
    pub(crate) fn readers(&self) -> Vec<u64> {
        self.state.lock().readers.iter().map(|readers| readers.txid).collect()
    }

    /// High-water mark of the newest commit, and the highest one that a read transaction sees (0 if there is none).
    pub(crate) fn marks(&self) -> (u64, u64) {
        let state = self.state.lock();
        let readers = state.readers.iter().map(|r| r.high_water).max();
        (state.current.meta.high_water, readers.unwrap_or(0))
    }

    /// Publishes a commit to new transactions.
    pub(crate) fn publish(&self, meta: Meta, map: Arc<Map>, free_pages: u64, pending_pages: u64) {
        let snapshot = Arc::new(Snapshot::new(meta, map, free_pages, pending_pages));
        self.state.lock().current = snapshot;
    }

    pub(crate) fn poison(&self) {
        self.state.lock().poisoned = true;
    }

    pub(crate) fn give_back(&self, writer: Writer) {
        *self.writer.lock() = Some(writer);
        self.writer_back.notify_one();
    }

    fn stats(&self) -> DbStats {
        let state = self.state.lock();
        let (current, meta) = (&state.current, state.current.meta);
        DbStats {
            page_size: meta.page_size,
            txid: meta.txid,
            pages: meta.high_water,
            free_pages: current.free_pages,
            pending_pages: current.pending_pages,
            open_readers: state.readers.iter().map(|r| r.count).sum(),
            oldest_reader: state.readers.first().map(|r| r.txid),
            map_size: current.map().len() as u64,
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let kind = if self.options.read_only { LockKind::FlockShared } else { LockKind::FlockExclusive };
        // Closing the file also releases the lock, so an error here has no effect.
        let _ = self.file.unlock(kind);
    }
}
