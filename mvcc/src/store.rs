//! The store: state that the writer, readers, committer and compactor share.
//!
//! # Locks
//!
//! | lock | holder | duration |
//! |---|---|---|
//! | `next_writer` | a write transaction that waits for `writer` | until it holds `writer` |
//! | `writer` | a write transaction, freezing of the buffer, compaction of an index leaf | microseconds, or the whole transaction |
//! | `published` (write) | end of a write transaction, compaction of an index leaf, start and end of a commit | about a microsecond |
//! | `published` (read) | creation of a snapshot, index lookup of a point read | less than a microsecond |
//! | `committer` | a commit, a compaction step, a shrink step | one disk sync |
//!
//! Locks are acquired in the order `compactor`, `opening`, the state of the checkpoints, `committer`, `next_writer`,
//! `writer`, `published`. No disk sync
//! happens while `writer` or `published` is held, so reads and write transactions never wait for a sync.
//!
//! The caller's code runs while its write transaction holds `writer`. Every method that takes `writer` or an earlier lock
//! therefore begins with [`Store::check_no_transaction`].

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use stanchion_disk::{Disk, anchor};
use stanchion_sync::{CheckedMutex, Mutex, RwLock};

use crate::buffer::{Buffer, RowArena};
use crate::checkpoint::{CheckpointSizes, Checkpoints, Facts};
use crate::checksums::{DamageHandler, Opening};
use crate::compact::{Queue, Running};
use crate::file::{File, FileOptions};
use crate::hash::KvHash;
use crate::index::KeyIndex;
use crate::range_cache::{RangeCache, RangeSize};
use crate::read::{ReadTxn, RowImage, readable};
use crate::restore::Restored;
use crate::schema::{self, Applied};
use crate::write::WriteTxn;
use crate::{Error, KeyRange, RangeOptions, RangeResult, Result, Revision, RowKey, kv, restore};

/// Number of compaction hashes that are kept.
const HASHES_KEPT: usize = 10;

/// Maximum time to wait for the file lock of another process.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for opening a [`Store`].
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Number of threads that read the file at start; 0, the default, uses one per processor.
    pub restore_threads: usize,
    /// Open the file as read-only. No file is created, and write transactions cannot be committed.
    pub read_only: bool,
    /// Initial size of the memory map in bytes; 0, the default, uses the file size. A larger value avoids remapping
    /// while the file grows.
    pub initial_map_size: u64,
    /// Sync the file at every commit; enabled by default. Otherwise a power cut may corrupt the file.
    pub sync: bool,
    /// Path of the checkpoint of the key index, in an existing directory; `None`, the default, keeps none. With a
    /// checkpoint, the time to open a store does not depend on its size. The caller then runs
    /// [`Store::finish_opening`] and, regularly, [`Store::checkpoint`]. The file may be deleted at any time. The store
    /// also writes this path with the suffix `.tmp`.
    pub checkpoint: Option<PathBuf>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { restore_threads: 0, read_only: false, initial_map_size: 0, sync: true, checkpoint: None }
    }
}

/// [`StoreOptions`] and further settings, for [`Store::open_with`]. Later versions may add fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StoreSettings {
    /// The options that [`Store::open`] takes.
    pub options: StoreOptions,
    /// Sizes within the checkpoint.
    pub checkpoint_sizes: CheckpointSizes,
    /// Check all data that is read against checksums, and report damage to this function; `None`, the default, checks
    /// nothing. The checksums take 4 bytes of memory per row. Without a checkpoint, the store computes them from the whole
    /// file when it opens.
    pub checksums: Option<DamageHandler>,
    /// Let rows share a leaf only if they fit into one page. Commits and compactions then copy no large rows, and need no
    /// consecutive free pages for them. By default, a leaf has at least two rows, as in etcd.
    pub isolate_large_rows: bool,
}

impl From<StoreOptions> for StoreSettings {
    fn from(options: StoreOptions) -> Self {
        Self { options, ..Self::default() }
    }
}

impl StoreSettings {
    /// Sets [`checkpoint_sizes`](Self::checkpoint_sizes).
    #[must_use]
    pub fn with_checkpoint_sizes(self, checkpoint_sizes: CheckpointSizes) -> Self {
        Self { checkpoint_sizes, ..self }
    }

    /// Enables [`checksums`](Self::checksums).
    #[must_use]
    pub fn with_checksums(self, handler: DamageHandler) -> Self {
        Self { checksums: Some(handler), ..self }
    }
}

/// State that [`Store::open`] found in the file.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The last raft entry whose effects are in the file. Replay starts after it.
    pub applied: Applied,
    /// Current revision.
    pub revision: i64,
    /// Revision of the last accepted compaction; −1 if there was none.
    pub compact_revision: i64,
    /// Number of existing keys.
    pub keys: u64,
    /// The keys with leases, in key order.
    pub lease_keys: Vec<LeaseKey>,
    /// Why the key index was built from all rows, although there is a path for its checkpoint.
    pub unused_checkpoint: Option<String>,
}

/// A key with its lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseKey {
    /// Lease ID, never 0.
    pub lease: i64,
    /// The key.
    pub key: Bytes,
}

/// A multi-version key-value store. All methods take `&self`; share the store in an `Arc`.
#[derive(Debug)]
pub struct Store {
    pub(crate) path: PathBuf,
    pub(crate) file: File,
    pub(crate) published: RwLock<Published>,
    pub(crate) writer: CheckedMutex<Writer>,
    /// Held by a write transaction while it waits for `writer`. Compaction acquires it between two leaves, so that a
    /// waiting transaction goes first.
    pub(crate) next_writer: Mutex<()>,
    pub(crate) committer: Mutex<Committing>,
    pub(crate) compactions: Mutex<Queue>,
    pub(crate) compactor: Mutex<Option<Running>>,
    pub(crate) hashes: Mutex<VecDeque<KvHash>>,
    pub(crate) checkpoints: Option<Checkpoints>,
    pub(crate) is_verified: AtomicBool,
    /// Whether no part of the index waits in the checkpoint.
    pub(crate) has_whole_index: AtomicBool,
    /// Whether [`Store::size_in_use`] leaves out the pages that were free at the opening.
    pub(crate) knows_free_pages: AtomicBool,
    pub(crate) ranges: RangeCache,
    /// Held while the rest of the index is loaded and free pages are searched. True after that.
    opening: CheckedMutex<bool>,
}

/// State published to readers. Aligned so that it does not share a cache line with its lock word, which every reader
/// writes.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Published {
    pub(crate) index: KeyIndex,
    pub(crate) current: i64,
    pub(crate) compacted: i64,
    pub(crate) rows: RowImage,
    /// The last applied entry. It changes only while `writer` is held, like `pending`.
    pub(crate) applied: Applied,
    /// Number of changes since the buffer was frozen; see [`Store::pending`].
    pub(crate) pending: usize,
    /// Size of the pairs that were written since the opening or the last accepted compaction, in bytes.
    pub(crate) recent_bytes: u64,
}

/// Additional state of the writer.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    /// The applied entry at the last freeze of the buffer.
    pub(crate) applied_frozen: Applied,
    pub(crate) rows: RowArena,
}

/// State of the committer.
#[derive(Debug, Default)]
pub(crate) struct Committing {
    pub(crate) poisoned: bool,
    /// Whether the cause of `poisoned` is a failed call of the disk, after which [`Store::roll_back`] may help.
    pub(crate) is_io_failure: bool,
}

impl Store {
    /// Opens the file at `path` and builds the key index from it. Creates the file if it does not exist.
    ///
    /// The store reads the file through a memory map. No other program may write or truncate the file while it is open. That
    /// would change bytes which the store has borrowed, which is undefined behaviour, or end the process with `SIGBUS`. The
    /// file lock keeps out etcd and other stores, but not programs like `cp`. Do not use a network file system.
    ///
    /// # Errors
    /// The file cannot be opened, has an unsupported storage version, or contains invalid records.
    pub fn open(disk: Arc<dyn Disk>, path: &Path, options: &StoreOptions) -> Result<(Self, Recovered)> {
        Self::open_with(disk, path, &options.clone().into())
    }

    /// Same as [`open`](Self::open), with further settings.
    ///
    /// # Errors
    /// Those of `open`.
    pub fn open_with(
        disk: Arc<dyn Disk>,
        path: &Path,
        settings: &StoreSettings,
    ) -> Result<(Self, Recovered)> {
        Self::open_checked(disk, path, settings, Opening::begin)
    }

    /// Opens a file with damaged records read-only, to [compare](crate::ReadTxn::find_difference) its rows. Their checksums must hold.
    /// The applied index and the compact revision are unchecked, and reads of records may fail.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_rows(disk: Arc<dyn Disk>, path: &Path) -> Result<(Self, Recovered)> {
        let options = StoreOptions { read_only: true, ..StoreOptions::default() };
        let settings = StoreSettings::from(options).with_checksums(DamageHandler::new(|_| {}));
        Self::open_checked(disk, path, &settings, Opening::without_records)
    }

    fn open_checked(
        disk: Arc<dyn Disk>,
        path: &Path,
        settings: &StoreSettings,
        begin_check: fn(&crate::file::Image) -> Result<Opening>,
    ) -> Result<(Self, Recovered)> {
        let options = &settings.options;
        let file_options = FileOptions {
            read_only: options.read_only,
            initial_map_size: options.initial_map_size,
            sync: options.sync,
            lock_timeout: Some(LOCK_TIMEOUT),
            defer_free_pages: options.checkpoint.is_some(),
        };
        if let Some(checkpoint) = &options.checkpoint {
            Checkpoints::check_path(checkpoint, path)?;
        }
        let mut file = File::open(disk.clone(), path, &file_options)?;
        file.isolates_large_rows = settings.isolate_large_rows;
        let disk = anchor(disk, options.checkpoint.as_deref().unwrap_or(path));
        let image = Arc::new(file.image()?);
        let opening = settings.checksums.as_ref().map(|_| begin_check(&image)).transpose()?;
        let mut rows = RowImage { image, frozen: None, active: Arc::new(Buffer::new(i64::MAX)) };
        schema::check_storage_version(&rows, path)?;
        let applied = schema::applied(&rows)?;
        let finished = schema::finished_compaction(&rows)?;
        let scheduled = schema::scheduled_compaction(&rows)?;
        let compact_revision = finished.unwrap_or(-1).max(scheduled.unwrap_or(-1));
        let revision = rows.image.last_main(compact_revision)?.max(compact_revision).max(1);
        if revision > restore::REVISION_MAX {
            return Err(Error::RevisionRange { found: revision, max: restore::REVISION_MAX });
        }
        let from = options.checkpoint.as_deref().filter(|_| !options.read_only);
        let facts =
            Facts { compacted: compact_revision, revision, added: opening.as_ref().and_then(Opening::added) };
        let loaded =
            from.map(|path| Checkpoints::load(&disk, path, &rows.image, facts, settings)).transpose()?;
        let is_new = revision == 1 && applied.index == 0;
        let is_verified = opening.is_some() && (facts.added.is_some() || is_new);
        let has_whole_index = !matches!(loaded, Some(Ok(_)));
        let (index, lease_keys, checkpoints, unused_checkpoint) = match (from, loaded) {
            (Some(path), Some(Ok(mut loaded))) => {
                if let Some(opening) = opening {
                    let sums = loaded.sums.take();
                    rows.image.set_checksums(opening.finish(
                        &rows.image,
                        sums,
                        compact_revision,
                        revision,
                    )?);
                }
                let checkpoints = Checkpoints::continued(disk, path, settings.checkpoint_sizes, &loaded);
                (loaded.index, loaded.lease_keys, Some(checkpoints), None)
            }
            (from, loaded) => {
                let Restored { index, lease_keys, sums } =
                    restore::restore(&rows.image, revision, options.restore_threads, opening.is_some())?;
                if let Some(opening) = opening {
                    rows.image.set_checksums(opening.finish_computed(sums, compact_revision, revision)?);
                    // With checksums, a scan notices that the oldest rows are missing.
                    rows.image.rows_from(Revision::default())?.next()?;
                }
                let size = file.size();
                let missing = |path| {
                    Checkpoints::missing(disk, path, settings.checkpoint_sizes, revision, &lease_keys, size)
                };
                let checkpoints = from.map(missing);
                (index.finish(revision), lease_keys, checkpoints, loaded.and_then(std::result::Result::err))
            }
        };
        rows.active = Arc::new(Buffer::new(revision + 1));
        let recovered = Recovered {
            applied,
            revision,
            compact_revision,
            keys: index.count_live(KeyRange::ALL),
            lease_keys,
            unused_checkpoint,
        };
        if let Some(handler) = &settings.checksums {
            file.reports.handler.get_or_init(|| handler.clone());
        }
        let store = Self {
            path: path.to_path_buf(),
            file,
            published: RwLock::new(Published {
                index,
                current: revision,
                compacted: compact_revision,
                rows,
                applied,
                pending: 0,
                recent_bytes: 0,
            }),
            writer: CheckedMutex::new(Writer { applied_frozen: applied, ..Writer::default() }),
            next_writer: Mutex::default(),
            committer: Mutex::default(),
            compactions: Mutex::new(Queue::recovered(finished, scheduled)),
            compactor: Mutex::default(),
            hashes: Mutex::default(),
            checkpoints,
            is_verified: is_verified.into(),
            has_whole_index: has_whole_index.into(),
            knows_free_pages: (is_new || !file_options.defer_free_pages).into(),
            ranges: RangeCache::default(),
            opening: CheckedMutex::default(),
        };
        Ok((store, recovered))
    }

    /// Does the work that [`open`](Self::open) has deferred because of [`StoreOptions::checkpoint`]: loads the rest of
    /// the index, and finds the free pages of the file. Reads, write transactions and commits continue meanwhile. Until
    /// the end, commits append to the file, and compactions remove nothing from it.
    ///
    /// Calls `go_on` regularly. The function may sleep to limit the load. If it returns false, the work stays unfinished,
    /// and this method returns false.
    ///
    /// # Errors
    /// The file contains a page that is used twice, or a part of the index can be loaded neither from the checkpoint nor from
    /// the rows. Do not write to the store any more. [`Error::TransactionOpen`] has no effect.
    ///
    /// # Panics
    /// If `go_on` calls this method.
    pub fn finish_opening(&self, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        self.check_no_transaction()?;
        self.open_rest(&mut self.opening.lock(), go_on)
    }

    fn open_rest(&self, is_finished: &mut bool, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        if *is_finished {
            return Ok(true);
        }
        let mut cursor = Vec::new();
        loop {
            let index = self.published.read().index.clone();
            let Some(loaded) = index.load_next(&cursor) else { break };
            // The writer would copy nodes that this snapshot shares.
            drop(index);
            self.file.reports.check_index()?;
            let writer = self.writer.lock();
            self.published.write().index.settle(&loaded);
            drop(writer);
            drop(self.next_writer.lock());
            cursor = loaded;
            if !go_on() {
                return Ok(false);
            }
        }
        self.has_whole_index.store(true, Ordering::Relaxed);
        *is_finished = self.file.find_free_pages(go_on).map_err(|error| self.file.reports.note(error))?;
        self.knows_free_pages.fetch_or(*is_finished, Ordering::Release);
        Ok(*is_finished)
    }

    /// Prepares the removal of rows or pages: [finishes the opening](Self::finish_opening), which releases the first image
    /// of the file. Returns false if another thread is doing that.
    pub(crate) fn prepare_removal(&self) -> Result<bool> {
        match self.opening.try_lock() {
            Some(mut is_finished) => self.open_rest(&mut is_finished, &mut || true),
            None => Ok(false),
        }
    }

    /// Takes a snapshot of the current state.
    #[must_use]
    pub fn read(&self) -> ReadTxn {
        let published = self.published.read();
        ReadTxn {
            index: published.index.clone(),
            current: published.current,
            compacted: published.compacted,
            rows: published.rows.clone(),
        }
    }

    /// Fails if this thread has a write transaction open.
    pub(crate) fn check_no_transaction(&self) -> Result<()> {
        if self.writer.is_held_here() { Err(Error::TransactionOpen) } else { Ok(()) }
    }

    /// Panics if this thread has a write transaction open.
    #[track_caller]
    pub(crate) fn assert_no_transaction(&self) {
        assert!(!self.writer.is_held_here(), "{}", Error::TransactionOpen);
    }

    /// Starts a write transaction. Waits for that of another thread to end.
    ///
    /// # Panics
    /// If this thread has a write transaction open.
    #[must_use]
    #[track_caller]
    pub fn write(&self) -> WriteTxn<'_> {
        self.assert_no_transaction();
        let turn = self.next_writer.lock();
        let writer = self.writer.lock();
        drop(turn);
        WriteTxn::new(self, writer)
    }

    /// Returns the encoded `KeyValue` of a key at `revision`; 0 or less stands for the current one. This is the
    /// cheapest read, because it takes no snapshot that would force the writer to copy index nodes.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn get(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>> {
        // Try the approximate lookup first, because most requested keys exist.
        if let Ok(Some(row)) = self.row(revision, |index, main| index.guess(key, main))
            && kv::user_key(&row) == Ok(key)
        {
            return Ok(Some(row));
        }
        match self.row(revision, |index, main| index.get(key, main)) {
            Ok(row) => self.file.reports.check_index().map(|()| row),
            failed => self.read().checked(KeyRange::single(key), failed),
        }
    }

    /// Returns the row for the revision that `find` returns from the index.
    #[inline]
    fn row(
        &self,
        revision: i64,
        find: impl FnOnce(&KeyIndex, i64) -> Option<Revision>,
    ) -> Result<Option<Bytes>> {
        let (row, image) = {
            let published = self.published.read();
            let main = readable(revision, published.current, published.compacted)?;
            let Some(at) = find(&published.index, main) else {
                return Ok(None);
            };
            let row = RowKey::put(at);
            // Read buffered rows under the lock. Reading the file may block, so it happens after the lock is released.
            if let Some(buffered) = published.rows.buffered(row)? {
                return Ok(Some(buffered));
            }
            (row, published.rows.image.clone())
        };
        Ok(Some(Bytes::copy_from_slice(image.row(row)?)))
    }

    /// Reads a range like [`ReadTxn::range`] of a new snapshot. Returns the result and the revision of that snapshot.
    ///
    /// The store keeps up to 16 MiB of long results, and copies their unchanged rows into later ones. This is faster than
    /// lookups in the file. Call [`trim_range_cache`](Self::trim_range_cache) regularly to free them.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn range(&self, range: KeyRange<'_>, options: &RangeOptions) -> Result<(RangeResult, i64)> {
        let txn = self.read();
        Ok((self.range_within(&txn, range, options, usize::MAX)?.0, txn.current))
    }

    /// Reads a range like [`ReadTxn::range_within`], with the cache of [`range`](Self::range). `txn` must be a snapshot
    /// of this store.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn range_within(
        &self,
        txn: &ReadTxn,
        range: KeyRange<'_>,
        options: &RangeOptions,
        bytes_max: usize,
    ) -> Result<(RangeResult, Option<crate::DeferredRows>)> {
        txn.checked(range, self.ranges.read(txn, range, options, bytes_max))
    }

    /// Estimates the size of a result of [`range`](Self::range) without visiting its keys. Returns `None` unless the read
    /// mostly copies cached rows, and its revision is recent.
    #[must_use]
    pub fn estimate_cached_range(&self, range: KeyRange<'_>, options: &RangeOptions) -> Option<RangeSize> {
        self.ranges.estimate(&self.read(), range, options)
    }

    /// Frees the results of [`range`](Self::range) that no read has returned since the previous call.
    pub fn trim_range_cache(&self) {
        self.ranges.trim();
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.published.read().current
    }

    /// The revision of the last accepted compaction; −1 if there was none.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.published.read().compacted
    }

    /// Number of existing keys.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.published.read().index.count_live(KeyRange::ALL)
    }

    /// Number of keys in the index, including deleted keys that are not compacted yet. Visits the whole index.
    #[must_use]
    pub fn indexed_key_count(&self) -> usize {
        self.read().index.len()
    }

    /// The last applied raft entry, whether it is committed to the file or not. An open transaction does not count.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.published.read().applied
    }

    /// Records an applied entry that did not change the store. It is written with the next commit. An entry with
    /// changes is recorded by its [write transaction](WriteTxn::set_applied).
    ///
    /// # Panics
    /// If this thread has a write transaction open.
    #[track_caller]
    pub fn set_applied(&self, applied: Applied) {
        self.assert_no_transaction();
        let _writer = self.writer.lock();
        self.published.write().applied = applied;
    }

    /// Returns the hash that members compare for `revision`; 0 stands for the current one. If one of the last ten
    /// compactions of this process was at this revision, returns its hash. Otherwise computes the hash now.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn hash_kv(&self, revision: i64) -> Result<KvHash> {
        let stored = self.hashes.lock().iter().find(|hash| hash.revision == revision).copied();
        match stored {
            Some(hash) => Ok(hash),
            None => self.read().hash_kv(revision),
        }
    }

    /// The hashes of the last ten compactions of this process, by ascending revision.
    #[must_use]
    pub fn compaction_hashes(&self) -> Vec<KvHash> {
        self.hashes.lock().iter().copied().collect()
    }

    pub(crate) fn keep_hash(&self, hash: KvHash) {
        let mut hashes = self.hashes.lock();
        hashes.push_back(hash);
        if hashes.len() > HASHES_KEPT {
            hashes.pop_front();
        }
    }

    /// File size in bytes up to the highest page in use.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.file.size()
    }

    /// Bytes of the file that the newest state uses. The rest is free, or becomes free when older snapshots are
    /// dropped.
    #[must_use]
    pub fn size_in_use(&self) -> u64 {
        self.file.size_in_use()
    }

    /// Path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn check_compaction(&self, requested: i64) -> Result<()> {
        let published = self.published.read();
        let (current, compacted) = (published.current, published.compacted);
        if requested <= compacted {
            return Err(Error::Compacted { requested, compacted });
        }
        if requested > current {
            return Err(Error::Future { requested, current });
        }
        Ok(())
    }
}
