//! The state that all handles of a store share: the file, the writer's lock, and the durable revision.
//!
//! Locks are acquired in the order `chores`, `writer`, `newest`, `progress`. Tasks are woken while none is held.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Acquire};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::{Condvar, Mutex, ReentrantMutex, ReentrantMutexGuard};
use stanchion_bolt as bolt;
use stanchion_disk::{Disk, OpenOptions};
use stanchion_mvcc::schema::{ReadRecords as _, Table, WriteRecords as _};
use stanchion_mvcc::{self as mvcc, DamageHandler, KeyRange, ROW_OVERHEAD, StoreOptions, StoreSettings};

use crate::chores::Chores;
use crate::commit::{Newest, Ticket};
use crate::deadlines::Schedule;
use crate::space::{self, Space};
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
    /// Held during each change of the file.
    pub(crate) chores: Mutex<Chores>,
    /// The highest number of keys since the last compaction, including the deleted ones that it has kept.
    pub(crate) peak_keys: AtomicU64,
    /// Held by a transaction. The caller's code runs meanwhile, so a second call of that thread must be refused. This type
    /// knows its holder; no thread locks it twice.
    pub(crate) writer: ReentrantMutex<()>,
    pub(crate) newest: Mutex<Newest>,
    /// The newest revision that survives a power cut. It changes only while `progress` is locked.
    pub(crate) durable: AtomicI64,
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
    /// The deadlines at the durable revision.
    pub(crate) schedule: Schedule,
    pub(crate) is_committing: bool,
    /// The first error that has left the file in an unknown state.
    pub(crate) failure: Option<Error>,
    /// Whether work may have become due since the thread has last looked.
    pub(crate) has_news: bool,
    /// Whether no further write can come.
    pub(crate) is_closed: bool,
    /// The tasks that wait for a change, by the IDs of their [listeners](crate::listener::Listener).
    pub(crate) wakers: HashMap<u64, Waker>,
    pub(crate) listeners: u64,
}

impl Engine {
    /// Opens or creates the file. Deletes the expired keys and allocates the reserve, if it can be written and has space.
    pub(crate) fn open(path: &Path, options: Options) -> Result<Self> {
        check_owner(&options.disk, path)?;
        let read_only = options.is_read_only;
        // The call that finds damage returns it, so the handler has nothing to do.
        let mut settings = StoreSettings::from(StoreOptions { read_only, ..StoreOptions::default() })
            .with_checksums(DamageHandler::new(|_| {}));
        // The reserve has no room for copies of large values.
        settings.isolate_large_rows = true;
        let (file, found) =
            mvcc::Store::open_with(options.disk.clone(), path, &settings).map_err(Error::of)?;
        let is_new = match file.read().record(Table::Meta, MARK.0).map_err(Error::of)? {
            Some(mark) if mark == MARK.1 && file.is_verified() => false,
            None if found.revision == 1 && found.applied.index == 0 => true,
            _ => return Err(Error::Foreign { path: path.to_owned() }),
        };
        let failed = |action| move |error| Error::io(format!("cannot {action} {}", path.display()), error);
        if !read_only {
            // The caller may have created the directories, or put a copy in place, without a sync.
            options.disk.sync_ancestors(path).map_err(failed("sync the folders of"))?;
        }
        if is_new && !read_only {
            let mut txn = file.write();
            txn.put_record(Table::Meta, MARK.0, MARK.1.into());
            drop(txn.end());
            file.commit().map_err(Error::of)?;
        }

        let mut newest = Newest::default();
        found.lease_keys.iter().for_each(|leased| newest.deadlines.set(&leased.key, leased.lease));
        let schedule = newest.deadlines.schedule.clone();
        let access = if read_only { OpenOptions::read() } else { OpenOptions::write() };
        let handle = options.disk.open(path, access).map_err(failed("open"))?;
        let len = handle.len().map_err(failed("look up"))?;
        let engine = Self {
            chores: Mutex::new(Chores::recover(&file, Space::new(handle, &file), len)?),
            peak_keys: AtomicU64::new(file.indexed_key_count() as u64),
            file,
            options,
            writer: ReentrantMutex::new(()),
            newest: Mutex::new(newest),
            durable: AtomicI64::new(found.revision),
            progress: Mutex::new(Progress { schedule, is_closed: read_only, ..Progress::default() }),
            changed: Condvar::new(),
        };
        // A copy has no reserve yet.
        let reserve = |()| engine.chores.lock().space.allocate(&engine.file, 0);
        match engine.expire().and_then(reserve) {
            Err(error) if !read_only && !error.is_no_space() => Err(error),
            _ => Ok(engine),
        }
    }

    pub(crate) fn durable(&self) -> i64 {
        self.durable.load(Acquire)
    }

    /// The durable revision, without the keys that have expired.
    pub(crate) fn snapshot(&self) -> Snapshot {
        // No compaction passes the durable revision, and the lock keeps that unchanged.
        let progress = self.progress.lock();
        let (view, revision) = (self.file.read(), self.durable());
        let schedule = progress.schedule.next().map(|_| progress.schedule.clone());
        drop(progress);
        Snapshot { view, revision, expiry: schedule.map(|schedule| (schedule, self.options.now())) }
    }

    /// Whether this thread has a transaction open.
    pub(crate) fn is_writing_here(&self) -> bool {
        self.writer.is_owned_by_current_thread()
    }

    /// Fails if this thread cannot write.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.options.is_read_only {
            return Err(Error::ReadOnly { path: self.file.path().to_owned() });
        }
        if self.is_writing_here() {
            return Err(Error::TransactionOpen);
        }
        self.progress.lock().failure.clone().map_or(Ok(()), |failure| Err(Error::Stopped(failure.into())))
    }

    /// Waits for the writer's lock, and deletes the expired keys. The deletions are not durable yet.
    pub(crate) fn lock_writer(&self) -> Result<ReentrantMutexGuard<'_, ()>> {
        self.check_writable()?;
        let writer = self.writer.lock();
        let mut newest = self.newest.lock();
        let now = self.options.now();
        while newest.deadlines.schedule.expired(now).next().is_some() {
            // On a full disk, each revision and its compaction must fit into the reserve.
            let (mut txn, mut room) = (self.file.write(), space::reserve(&self.file) / 4);
            for key in newest.deadlines.schedule.expired(now).take(EXPIRED_MAX) {
                txn.delete_range(KeyRange::single(key), false).map_err(Error::of)?;
                let Some(left) = room.checked_sub((key.len() + ROW_OVERHEAD) as u64) else { break };
                room = left;
            }
            newest.last_expiry = newest.end(txn).revision;
            // The caller may drop its transaction. The thread then commits the deletions.
            self.progress.lock().has_news = true;
            self.changed.notify_all();
        }
        Ok(writer)
    }

    /// Deletes the expired keys durably.
    pub(crate) fn expire(&self) -> Result<()> {
        let writer = self.lock_writer()?;
        let newest = self.newest.lock();
        let ticket = newest.ticket(newest.last_expiry.min(self.file.revision()));
        drop((newest, writer));
        self.make_durable(&ticket).map(drop)
    }

    /// Whether a transaction that has read the revision `read` could have another result now.
    pub(crate) fn is_outdated(&self, read: &Ticket, progress: &Progress) -> bool {
        self.durable() > read.revision || read.check().is_err() || progress.failure.is_some()
    }

    pub(crate) fn close(&self) {
        self.announce(|progress| progress.is_closed = true);
    }

    /// Changes `progress`, and wakes all waiting threads and tasks.
    pub(crate) fn announce(&self, change: impl FnOnce(&mut Progress)) {
        let mut progress = self.progress.lock();
        change(&mut progress);
        let wakers = mem::take(&mut progress.wakers);
        drop(progress);
        self.changed.notify_all();
        wakers.into_values().for_each(Waker::wake);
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
