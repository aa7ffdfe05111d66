//! The handle of a store, and the lifetime of its thread.

use std::path::Path;
use std::sync::Arc;
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::engine::Engine;
use crate::watcher::Cursor;
use crate::{Entry, Error, History, Keys, Options, Range, Result, Snapshot, Transaction, Watcher, copy};

/// An open store. Clones share it, and any thread can use it.
///
/// Dropping the last clone loses nothing. It waits for a compaction that is due, so that the file also stays small in a program that
/// runs only briefly.
#[derive(Clone, Debug)]
pub struct Store(Arc<Owner>);

/// Closes the store when it is dropped. Watchers and the thread hold only the engine.
#[derive(Debug)]
struct Owner {
    engine: Arc<Engine>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.engine.announce(|progress| progress.is_closed = true);
        // The panic hook has reported a panic of the thread.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Store {
    /// Opens the store in the file at `path`, or creates it in an existing directory.
    ///
    /// The store reads the file through a memory map. No other program may write or truncate the file while it is open. That
    /// would be undefined behaviour, or end the process with `SIGBUS`. The file lock keeps out other stores, but not programs like
    /// `cp`. Do not use a network file system.
    ///
    /// If the disk is too full to delete the expired keys, the store opens with them, and refuses writes.
    ///
    /// # Errors
    /// [`Error::Locked`] after a second, [`Error::Foreign`], [`Error::Damaged`], [`Error::Io`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Self::open_with(path, Options::default())
    }

    /// Opens the store like [`open`](Self::open), with other settings.
    ///
    /// # Errors
    /// Those of `open`.
    pub fn open_with(path: impl AsRef<Path>, options: Options) -> Result<Self> {
        let engine = Arc::new(Engine::open(path.as_ref(), options)?);
        let spawn = || {
            let engine = engine.clone();
            thread::Builder::new().name("store-chores".to_owned()).spawn(move || engine.run_chores())
        };
        let thread = engine.options.has_thread.then(spawn).transpose();
        let thread =
            thread.map_err(|error| Error::io(format!("cannot start the thread of the store: {error}")))?;
        Ok(Self(Arc::new(Owner { engine, thread })))
    }

    fn engine(&self) -> &Arc<Engine> {
        &self.0.engine
    }

    /// Returns the entry of a key. An expired key exists until its deletion is durable.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>> {
        // A snapshot would make the writer copy parts of the index. It is needed only if a compaction comes between.
        match Entry::found(self.engine().file.get(key.as_ref(), self.engine().durable())) {
            Err(Error::Compacted { .. }) => self.snapshot().get(key),
            found => found,
        }
    }

    /// Iterates over the entries of `keys` in order, in a new [snapshot](Self::snapshot).
    pub fn range(&self, keys: impl Into<Keys>) -> Range {
        self.snapshot().range(keys)
    }

    /// Sets the value of a key durably, and returns the new revision. The key does not expire, even if it had a TTL.
    ///
    /// # Errors
    /// Those of [`begin`](Self::begin), [`Transaction::put`] and [`Transaction::commit`].
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<u64> {
        let mut txn = self.begin()?;
        txn.put(key, value)?;
        txn.commit()
    }

    /// Sets the value of a key like [`put`](Self::put). The key expires after `ttl`, unless a later put renews it.
    ///
    /// # Errors
    /// Those of `put`.
    pub fn put_with_ttl(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Result<u64> {
        let mut txn = self.begin()?;
        txn.put_with_ttl(key, value, ttl)?;
        txn.commit()
    }

    /// Deletes a key durably. Returns whether it existed.
    ///
    /// # Errors
    /// Those of [`begin`](Self::begin) and [`Transaction::commit`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        let mut txn = self.begin()?;
        let existed = txn.delete(key)?;
        txn.commit().map(|_| existed)
    }

    /// Starts a transaction. Waits while another thread has one open.
    ///
    /// # Errors
    /// [`Error::TransactionOpen`], [`Error::Stopped`].
    pub fn begin(&self) -> Result<Transaction<'_>> {
        Transaction::begin(self.engine())
    }

    /// Runs `work` in a transaction, and commits it. An error or a panic of `work` discards its changes. All that `work`
    /// has read is durable when this returns its result, also an error.
    ///
    /// # Errors
    /// Those of [`begin`](Self::begin), `work` and [`Transaction::commit`].
    pub fn update<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut txn = self.begin()?;
        let result = work(&mut txn);
        if result.is_ok() {
            txn.commit()?;
        } else {
            txn.discard()?;
        }
        result
    }

    /// Runs `work` like [`update`](Self::update), until it is ready. If it is pending, the store discards its changes, and runs it
    /// again after the next change or expiry of any key. Other threads can write meanwhile.
    ///
    /// The wait has no time limit. To end it, write a key that `work` checks. [Without the thread](Options::without_thread),
    /// an expiry ends it only when another thread writes or calls [`maintain`](Self::maintain).
    ///
    /// ```
    /// # use std::{task::Poll, time::Duration};
    /// # use stanchion_store::{Error, Options, Store, disk::SimDisk};
    /// # let store = Store::open_with("db", Options::default().disk(std::sync::Arc::new(SimDisk::new(1))))?;
    /// // Waits until the lock is free, and takes it.
    /// store.update_when(|txn| match txn.get("lock")? {
    ///     Some(_) => Ok(Poll::Pending),
    ///     None => txn.put_with_ttl("lock", "me", Duration::from_secs(60)).map(Poll::Ready),
    /// })?;
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// Those of `update`.
    pub fn update_when<T, E: From<Error>>(
        &self,
        mut work: impl FnMut(&mut Transaction<'_>) -> Result<Poll<T>, E>,
    ) -> Result<T, E> {
        loop {
            let mut txn = self.begin()?;
            match work(&mut txn) {
                Ok(Poll::Ready(result)) => {
                    txn.commit()?;
                    return Ok(result);
                }
                Err(error) => {
                    txn.discard()?;
                    return Err(error);
                }
                Ok(Poll::Pending) => {}
            }
            let next = txn.revision();
            drop(txn);
            self.engine().wait_for(next.cast_signed());
        }
    }

    /// The newest revision. A new store is at 1, and each transaction with a change adds 1.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.engine().durable().cast_unsigned()
    }

    /// The oldest revision that can be read now.
    #[must_use]
    pub fn oldest_revision(&self) -> u64 {
        self.engine().file.compact_revision().max(1).cast_unsigned()
    }

    /// The current contents. This copies nothing.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.engine().snapshot()
    }

    /// The contents at a past revision.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`].
    pub fn snapshot_at(&self, revision: u64) -> Result<Snapshot> {
        let snapshot = self.snapshot();
        Ok(Snapshot { revision: snapshot.readable(revision)?, ..snapshot })
    }

    /// Iterates over the changes of `keys` after `revision`, up to now.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`].
    pub fn history(&self, keys: impl Into<Keys>, revision: u64) -> Result<History> {
        let snapshot = self.snapshot();
        snapshot.readable(revision)?;
        Ok(History { snapshot, cursor: Cursor::after(keys.into(), revision) })
    }

    /// Watches the changes of `keys` from now on.
    pub fn watch(&self, keys: impl Into<Keys>) -> Watcher {
        Watcher::new(self.engine().clone(), Cursor::after(keys.into(), self.revision()))
    }

    /// Watches the changes of `keys` after `revision`: first the past ones, and then those that follow.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`].
    pub fn watch_after(&self, keys: impl Into<Keys>, revision: u64) -> Result<Watcher> {
        self.snapshot().readable(revision)?;
        Ok(Watcher::new(self.engine().clone(), Cursor::after(keys.into(), revision)))
    }

    /// Writes a checked copy of the store with its history to a new file, while reads and writes continue. The copy contains all
    /// writes that have returned before this call. Only its owner can read it. It has the name `<path>.stanchion-part` until it is
    /// complete and durable. The next copy replaces such a file that a crash has left.
    ///
    /// # Errors
    /// [`Error::Io`], also if `path` exists or is a link; [`Error::Damaged`]; [`Error::Locked`] during another copy to `path`.
    pub fn copy_to(&self, path: impl AsRef<Path>) -> Result<()> {
        copy::copy(&*self.engine().options.disk, &self.engine().file.read(), path.as_ref())
    }

    /// Reads and checks the whole file, while reads and writes continue.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn verify(&self) -> Result<()> {
        self.engine().file.read().verify(&mut || true).map(drop).map_err(Error::of)
    }

    /// Does the work of the store's thread that is due now: expiry, compaction and shrinking. Only a store
    /// [without the thread](Options::without_thread) needs this call.
    ///
    /// # Errors
    /// Those of [`begin`](Self::begin) and [`Transaction::commit`].
    pub fn maintain(&self) -> Result<()> {
        self.engine().maintain().map(drop)
    }
}
