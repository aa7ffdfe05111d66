//! The state that all handles of a store share: the file, the writer's lock, and the durable revision.
//!
//! A transaction first ends in memory, where the next one can build on it. Its thread then waits until a commit has reached its
//! revision. One of the waiting threads makes that commit for all.
//!
//! Locks are acquired in the order `chores`, `writer`, `deadlines`, those of `mvcc`, `progress`.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard, ReentrantMutex, ReentrantMutexGuard};
use stanchion_bolt as bolt;
use stanchion_disk::{Disk, OpenOptions};
use stanchion_mvcc::schema::{ReadRecords as _, Table, WriteRecords as _};
use stanchion_mvcc::{self as mvcc, DamageHandler, KeyRange, StoreSettings, WriteTxn};

use crate::chores::Chores;
use crate::deadlines::Deadlines;
use crate::{Error, Options, Result, Snapshot};

/// Key and value of the record that marks the file of a store.
const MARK: (&[u8], &[u8]) = (b"stanchionStore", b"1");
/// Maximum number of expired keys in one revision. It limits the memory of a watcher, which reads whole revisions.
const EXPIRED_MAX: usize = 10_000;
/// Time for which another process may keep the file locked while it ends.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// An open file with its state in memory.
pub(crate) struct Engine {
    pub(crate) file: mvcc::Store,
    pub(crate) options: Options,
    pub(crate) chores: Mutex<Chores>,
    /// The highest number of keys since the last compaction, including the deleted ones that it has kept.
    pub(crate) peak_keys: AtomicU64,
    /// Held by a transaction. The caller's code runs meanwhile, so a second call of that thread must be refused. This type
    /// knows its holder; no thread locks it twice.
    writer: ReentrantMutex<()>,
    /// Locked only by the holder of `writer`.
    pub(crate) deadlines: Mutex<Deadlines>,
    pub(crate) progress: Mutex<Progress>,
    /// Signals each change of `progress`.
    pub(crate) changed: Condvar,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("path", &self.file.path()).finish_non_exhaustive()
    }
}

/// The state for which writers, watchers and the thread wait.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The newest revision that survives a power cut.
    pub(crate) durable: i64,
    is_committing: bool,
    /// The first error that has left the file in an unknown state.
    pub(crate) failure: Option<Error>,
    /// Whether the store has changed since the thread has last looked for work.
    pub(crate) has_news: bool,
    pub(crate) is_closed: bool,
}

impl Engine {
    /// Opens or creates the file, and deletes the keys that have expired meanwhile. On a full disk, an existing store opens
    /// without that, and refuses writes.
    pub(crate) fn open(path: &Path, options: Options) -> Result<Self> {
        check_owner(&options.disk, path)?;
        // The call that finds damage returns it, so the handler has nothing to do.
        let settings = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
        let (file, found) =
            mvcc::Store::open_with(options.disk.clone(), path, &settings).map_err(Error::of)?;
        let is_new = match file.read().record(Table::Meta, MARK.0).map_err(Error::of)? {
            Some(mark) if mark == MARK.1 && file.is_verified() => false,
            None if found.revision == 1 && found.applied.index == 0 => true,
            _ => return Err(Error::Foreign { path: path.to_owned() }),
        };
        // The caller may have created the directories, or put a copy in place, without a sync.
        let synced = options.disk.sync_ancestors(path);
        synced
            .map_err(|error| Error::io(format!("cannot sync the folders of {}: {error}", path.display())))?;
        if is_new {
            let mut txn = file.write();
            txn.put_record(Table::Meta, MARK.0, MARK.1.into());
            drop(txn.end());
            file.commit().map_err(Error::of)?;
        } else {
            // A killed process may not have synced its last commit, which reads must not show earlier.
            let synced = options.disk.open(path, OpenOptions::write()).and_then(|file| file.sync_data());
            synced.map_err(|error| Error::io(format!("cannot sync {}: {error}", path.display())))?;
        }

        let mut deadlines = Deadlines::default();
        found.lease_keys.iter().for_each(|leased| deadlines.set(&leased.key, leased.lease));
        let metadata = options.disk.metadata(path);
        let len =
            metadata.map_err(|error| Error::io(format!("cannot look up {}: {error}", path.display())))?.len;
        let engine = Self {
            chores: Mutex::new(Chores::recover(&file, len)?),
            peak_keys: AtomicU64::new(file.indexed_key_count() as u64),
            file,
            options,
            writer: ReentrantMutex::new(()),
            deadlines: Mutex::new(deadlines),
            progress: Mutex::new(Progress { durable: found.revision, ..Progress::default() }),
            changed: Condvar::new(),
        };
        match engine.expire() {
            Err(error) if !error.is_no_space() => Err(error),
            _ => Ok(engine),
        }
    }

    pub(crate) fn durable(&self) -> i64 {
        self.progress.lock().durable
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        // In this order, the revision is not below a compaction that the view knows.
        let view = self.file.read();
        Snapshot { revision: self.durable().min(view.revision()), view }
    }

    /// Whether this thread has a transaction open.
    pub(crate) fn is_writing_here(&self) -> bool {
        self.writer.is_owned_by_current_thread()
    }

    /// Fails if this thread cannot write.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.is_writing_here() {
            return Err(Error::TransactionOpen);
        }
        self.progress.lock().failure.clone().map_or(Ok(()), |failure| Err(Error::Stopped(failure.into())))
    }

    /// Waits for the writer's lock, and deletes the expired keys. The deletions are not durable yet.
    pub(crate) fn lock_writer(&self) -> Result<ReentrantMutexGuard<'_, ()>> {
        self.check_writable()?;
        let writer = self.writer.lock();
        let mut deadlines = self.deadlines.lock();
        let now = self.options.now();
        while deadlines.iter().next().is_some_and(|(time, _)| time <= now) {
            let mut txn = self.file.write();
            for (_, key) in deadlines.iter().take_while(|(time, _)| *time <= now).take(EXPIRED_MAX) {
                txn.delete_range(KeyRange::single(key), false).map_err(Error::of)?;
            }
            end(txn, &mut deadlines);
            // The caller may drop its transaction. The thread then commits the deletions.
            self.announce(|progress| progress.has_news = true);
        }
        Ok(writer)
    }

    /// Deletes the expired keys durably. Returns the time since 1970 at which the next key expires.
    pub(crate) fn expire(&self) -> Result<Option<Duration>> {
        let writer = self.lock_writer()?;
        let next = self.deadlines.lock().iter().next().map(|(time, _)| time);
        drop(writer);
        self.make_durable(self.file.revision())?;
        Ok(next)
    }

    /// Waits until `revision` is durable. Makes the commit, unless another thread does.
    pub(crate) fn make_durable(&self, revision: i64) -> Result<()> {
        let mut progress = self.progress.lock();
        while progress.durable < revision {
            if let Some(failure) = &progress.failure {
                return Err(failure.clone());
            }
            if progress.is_committing {
                self.changed.wait(&mut progress);
                continue;
            }
            progress.is_committing = true;
            let reached = MutexGuard::unlocked(&mut progress, || {
                let reached = self.file.revision();
                self.peak_keys.fetch_max(self.file.key_count(), Relaxed);
                self.change_file(|| self.file.commit().map_err(Error::of)).map(|_| reached)
            });
            (progress.is_committing, progress.has_news) = (false, true);
            self.changed.notify_all();
            progress.durable = reached?;
        }
        Ok(())
    }

    /// Waits until another thread has made `revision` durable, or the store has failed.
    pub(crate) fn wait_for(&self, revision: i64) {
        let is_early = |progress: &mut Progress| progress.durable < revision && progress.failure.is_none();
        self.changed.wait_while(&mut self.progress.lock(), is_early);
    }

    /// Runs work on the file. Its error or panic stops all writes, and wakes the threads that wait for them.
    pub(crate) fn change_file<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let panicked = |_| Err(Error::io(format!("a write to {} has panicked", self.file.path().display())));
        let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(panicked);
        result.inspect_err(|error| {
            self.announce(|progress| _ = progress.failure.get_or_insert_with(|| error.clone()))
        })
    }

    pub(crate) fn announce(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock());
        self.changed.notify_all();
    }
}

/// Refuses the database of another program before `mvcc` adds its buckets to it. Each commit of a store has a checksum, except those
/// that create its empty buckets. `mvcc` reports all other faults.
fn check_owner(disk: &Arc<dyn Disk>, path: &Path) -> Result<()> {
    let is_foreign = || -> bolt::Result<bool> {
        let options = bolt::Options { lock_timeout: Some(LOCK_TIMEOUT), ..bolt::Options::read_only() };
        let tx = bolt::Db::open(disk.clone(), path, options)?.begin_read()?;
        if tx.seal().is_some() {
            return Ok(false);
        }
        for bucket in tx.buckets() {
            let (name, _) = bucket?;
            let is_known = Table::ALL.iter().any(|table| table.name().as_bytes() == name);
            if !is_known || tx.bucket(name)?.is_none_or(|bucket| bucket.iter().next().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    // A new file has four pages until its meta pages are durable.
    let new_len = 4 * u64::from(bolt::Options::default().page_size);
    match is_foreign() {
        Ok(true) => Err(Error::Foreign { path: path.to_owned() }),
        Err(bolt::Error::Locked { .. }) => Err(Error::Locked { path: path.to_owned() }),
        // `bolt` would take up to 256 KiB of zeros for an interrupted creation with larger pages, and overwrite them.
        Err(error @ bolt::Error::NotBolt { len, .. }) if len > new_len => {
            Err(Error::Damaged(Arc::new(error)))
        }
        Ok(false) | Err(_) => Ok(()),
    }
}

/// Ends a transaction in memory, and returns its revision.
pub(crate) fn end(txn: WriteTxn<'_>, deadlines: &mut Deadlines) -> i64 {
    let written = txn.end();
    written.events.iter().for_each(|event| deadlines.set(&event.key, event.lease));
    written.revision
}
