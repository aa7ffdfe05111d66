//! The handle of a store, and the lifetime of its threads.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use crate::awaited::{self, Job};
use crate::engine::{Engine, Progress};
use crate::transaction::always_ready;
use crate::watcher::Cursor;
use crate::{Entry, Error, History, Keys, Options, Range, Result, Snapshot, Transaction, Watcher, copy};

/// An open store. Clones share it, and any thread can use it.
///
/// Dropping the last clone loses nothing. It waits for a compaction that is due, so that the file also stays small in a program that
/// runs only briefly.
#[derive(Clone, Debug)]
pub struct Store(Arc<Owner>);

/// Closes the store when it is dropped. Watchers and the threads hold only the engine.
#[derive(Debug)]
struct Owner {
    engine: Arc<Engine>,
    chores: Option<JoinHandle<()>>,
    /// The queue and the thread for awaited writes. The first one starts them.
    awaited: Mutex<Option<(mpsc::Sender<Job>, JoinHandle<()>)>>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        let (engine, chores) = (&self.engine, self.chores.take());
        match self.awaited.get_mut().take().map(|(_, thread)| thread) {
            // That thread closes the store after its last job.
            Some(writer) if is_current(&writer) => return,
            Some(writer) => drop(writer.join()),
            None => {}
        }
        engine.close();
        // The panic hook has reported a panic of a thread.
        drop(chores.filter(|chores| !is_current(chores)).map(JoinHandle::join));
    }
}

fn spawn(
    name: &str,
    engine: &Arc<Engine>,
    body: impl FnOnce(&Engine) + Send + 'static,
) -> Result<JoinHandle<()>> {
    let engine = engine.clone();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || body(&engine));
    thread.map_err(|error| Error::io(format!("cannot start the thread {name}"), error))
}

/// Whether this is the calling thread. A thread of the store can drop the last handle with a job or a task.
fn is_current(thread: &JoinHandle<()>) -> bool {
    thread.thread().id() == thread::current().id()
}

impl Store {
    /// Opens the store in the file at `path`, or creates it in an existing directory.
    ///
    /// The store reads the file through a memory map. No other program may write or truncate the file while it is open. That
    /// would be undefined behaviour, or end the process with `SIGBUS`. The file lock keeps out other stores, but not programs like
    /// `cp`. Do not use a network file system.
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
        let chores = engine
            .options
            .has_thread
            .then(|| spawn("store-chores", &engine, Engine::run_chores))
            .transpose()?;
        Ok(Self(Arc::new(Owner { engine, chores, awaited: Mutex::default() })))
    }

    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.0.engine
    }

    /// Passes a job to the thread for awaited writes. A store without threads runs it at once.
    pub(crate) fn submit(&self, job: Job) -> Result<()> {
        let engine = self.engine();
        engine.check_writable()?;
        if !engine.options.has_thread {
            job(engine)(engine);
            return Ok(());
        }
        let mut awaited = self.0.awaited.lock();
        let (queue, _) = match &mut *awaited {
            Some(started) => started,
            None => {
                let (queue, jobs) = mpsc::channel();
                awaited.insert((
                    queue,
                    spawn("store-writer", engine, move |engine| awaited::run(engine, &jobs))?,
                ))
            }
        };
        queue.send(job).map_err(|_| Error::Closed)
    }

    /// Returns the entry of a key, unless it has expired.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>> {
        // A snapshot would make the writer copy parts of the index. It is needed only if a compaction comes between.
        match Entry::found(self.engine().file.get(key.as_ref(), self.engine().durable())) {
            Err(Error::Compacted { .. }) => self.snapshot().get(key),
            found => Ok(found?.filter(|entry| !entry.has_expired(|| self.engine().options.now()))),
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

    /// Lets an existing key expire after `ttl`, or never for `None`, and keeps its value. Returns whether the key exists.
    ///
    /// # Errors
    /// Those of [`begin`](Self::begin), [`Transaction::set_ttl`] and [`Transaction::commit`].
    pub fn set_ttl(&self, key: impl AsRef<[u8]>, ttl: impl Into<Option<Duration>>) -> Result<bool> {
        self.update(|txn| txn.set_ttl(key, ttl))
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
    /// [`Error::TransactionOpen`], [`Error::Stopped`], [`Error::ReadOnly`].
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
        self.update_when(always_ready(work))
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
        let engine = self.engine();
        loop {
            let (result, ticket) = Transaction::run(engine, &mut work)?;
            if let Poll::Ready(result) = result {
                engine.make_durable(&ticket)?;
                return result;
            }
            let is_current = |progress: &mut Progress| !engine.is_outdated(&ticket, progress);
            engine.changed.wait_while(&mut engine.progress.lock(), is_current);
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

    /// The current contents, without the keys that have expired by now. This copies nothing.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.engine().snapshot()
    }

    /// The contents at a past revision. They include each expired key that a later revision deletes.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`].
    pub fn snapshot_at(&self, revision: u64) -> Result<Snapshot> {
        let snapshot = self.snapshot();
        Ok(Snapshot { revision: snapshot.readable(revision)?, expiry: None, ..snapshot })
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
        Watcher::new(self.engine(), Cursor::after(keys.into(), self.revision()))
    }

    /// Watches the changes of `keys` after `revision`: first the past ones, and then those that follow.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`].
    pub fn watch_after(&self, keys: impl Into<Keys>, revision: u64) -> Result<Watcher> {
        self.snapshot().readable(revision)?;
        Ok(Watcher::new(self.engine(), Cursor::after(keys.into(), revision)))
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
        self.engine().maintain()
    }
}
