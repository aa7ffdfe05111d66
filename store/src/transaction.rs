//! Transactions: reads and writes that take effect together.

use std::fmt;
use std::task::Poll;
use std::time::Duration;

use parking_lot::ReentrantMutexGuard;
use stanchion_mvcc::{KeyRange, Put, RangeOptions, SortOrder, WriteTxn};

use crate::commit::Ticket;
use crate::deadlines::deadline;
use crate::engine::Engine;
use crate::{Entry, Error, Keys, Result};

/// Reads and writes that take effect together with [`commit`](Self::commit). Dropping it discards its changes.
///
/// It sees its own changes and those of all earlier transactions, also if their threads still wait for the disk. The values that it has read
/// are therefore durable only after its commit. It sees no key that had expired when it began. Other writers wait while it is open.
///
/// ```
/// # use stanchion_store::{Options, Store, disk::SimDisk};
/// # let store = Store::open_with("db", Options::default().disk(std::sync::Arc::new(SimDisk::new(1))))?;
/// let mut txn = store.begin()?;
/// if txn.get("owner")?.is_none() {
///     txn.put_with_ttl("owner", "me", std::time::Duration::from_secs(60))?;
/// }
/// txn.commit()?;
/// # Ok::<(), stanchion_store::Error>(())
/// ```
#[must_use = "a transaction has no effect without `commit`"]
pub struct Transaction<'s> {
    engine: &'s Engine,
    txn: WriteTxn<'s>,
    writer: ReentrantMutexGuard<'s, ()>,
    revision: u64,
    /// The error of a delete that may have removed only some of its keys.
    failure: Option<Error>,
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl<'s> Transaction<'s> {
    pub(crate) fn begin(engine: &'s Engine) -> Result<Self> {
        let writer = engine.lock_writer()?;
        let txn = engine.file.write();
        Ok(Self { engine, revision: txn.revision().cast_unsigned() + 1, txn, writer, failure: None })
    }

    /// The revision that the changes of this transaction get. It is above that of all earlier changes, so it can serve as an ID.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the entry of a key.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Entry>> {
        Entry::found(self.txn.get(key.as_ref()))
    }

    /// Returns the first `limit` entries of `keys` in order. They are copies, so the caller can write while it goes through them.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn range(&mut self, keys: impl Into<Keys>, limit: usize) -> Result<Vec<Entry>> {
        self.sorted(&keys.into(), limit, SortOrder::None)
    }

    /// Returns the last `limit` entries of `keys` like [`range`](Self::range), from the highest key down.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn range_rev(&mut self, keys: impl Into<Keys>, limit: usize) -> Result<Vec<Entry>> {
        self.sorted(&keys.into(), limit, SortOrder::Descend)
    }

    fn sorted(&mut self, keys: &Keys, limit: usize, sort_order: SortOrder) -> Result<Vec<Entry>> {
        // For the engine, a limit of 0 means none.
        let options = RangeOptions { limit, sort_order, count_only: limit == 0, ..RangeOptions::default() };
        Entry::decode_all(&self.txn.range(keys.range(), &options).map_err(Error::of)?.rows)
    }

    /// Counts the existing ones of `keys`, without visiting them.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn count(&mut self, keys: impl Into<Keys>) -> Result<usize> {
        let options = RangeOptions { count_only: true, ..RangeOptions::default() };
        Ok(self.txn.range(keys.into().range(), &options).map_err(Error::of)?.count as usize)
    }

    /// Sets the value of a key. The key does not expire, even if it had a TTL.
    ///
    /// # Errors
    /// [`Error::EmptyKey`], or [`Error::TooLarge`] above 1 GiB. The transaction is unchanged and can continue.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.txn.put(Put::new(key.as_ref(), value.as_ref())).map(drop).map_err(Error::of)
    }

    /// Sets the value of a key that expires `ttl` after this call. Another such put renews it.
    ///
    /// # Errors
    /// Those of [`put`](Self::put).
    pub fn put_with_ttl(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<()> {
        let lease = Some(self.deadline(ttl));
        self.txn.put(Put { lease, ..Put::new(key.as_ref(), value.as_ref()) }).map(drop).map_err(Error::of)
    }

    /// Lets an existing key expire `ttl` after this call, or never for `None`. Returns whether the key exists. For the history
    /// and for watchers, this is a put of the same value.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn set_ttl(&mut self, key: impl AsRef<[u8]>, ttl: impl Into<Option<Duration>>) -> Result<bool> {
        let (key, lease) = (key.as_ref(), Some(ttl.into().map_or(0, |ttl| self.deadline(ttl))));
        let exists = self.txn.meta(key).is_some();
        if exists {
            self.txn.put(Put { key, value: None, lease, prev_kv: false }).map_err(Error::of)?;
        }
        Ok(exists)
    }

    fn deadline(&self, ttl: Duration) -> i64 {
        deadline(self.engine.options.now().saturating_add(ttl))
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// Those of [`delete_range`](Self::delete_range).
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<bool> {
        Ok(!key.as_ref().is_empty() && self.delete_all(KeyRange::single(key.as_ref()))? > 0)
    }

    /// Deletes `keys`. Returns the number that existed.
    ///
    /// # Errors
    /// [`Error::Damaged`]. The transaction then cannot be committed.
    pub fn delete_range(&mut self, keys: impl Into<Keys>) -> Result<usize> {
        self.delete_all(keys.into().range())
    }

    fn delete_all(&mut self, range: KeyRange<'_>) -> Result<usize> {
        let deleted = self.txn.delete_range(range, false).map_err(Error::of);
        Ok(deleted.inspect_err(|error| self.failure = Some(error.clone()))?.count as usize)
    }

    /// Applies the changes, and waits until they are durable. Returns the revision of the store after them. A transaction
    /// without changes creates no revision.
    ///
    /// # Errors
    /// [`Error::Io`] or [`Error::Damaged`]. After the next start, the store has all of the changes or none.
    pub fn commit(self) -> Result<u64> {
        self.engine.make_durable(&self.end(true)?)
    }

    /// Applies or discards the changes in memory. Returns the revision that must be durable before a result is used.
    pub(crate) fn end(self, keeps_changes: bool) -> Result<Ticket> {
        let Self { engine, txn, writer, revision, failure } = self;
        let ticket = match failure {
            None if keeps_changes => Ok(engine.newest.lock().end(txn)),
            Some(failure) if keeps_changes => Err(failure),
            _ => Ok(engine.newest.lock().ticket(revision.cast_signed() - 1)),
        };
        drop(writer);
        ticket
    }

    /// Runs `work` in a transaction, and [ends](Self::end) it. The changes stay if `work` is ready without an error.
    pub(crate) fn run<T, E>(
        engine: &'s Engine,
        work: impl FnOnce(&mut Self) -> Result<Poll<T>, E>,
    ) -> Result<(Poll<Result<T, E>>, Ticket)> {
        let mut txn = Self::begin(engine)?;
        let result = work(&mut txn).map_or_else(|error| Poll::Ready(Err(error)), |poll| poll.map(Ok));
        let ticket = txn.end(matches!(result, Poll::Ready(Ok(_))))?;
        Ok((result, ticket))
    }
}

/// Adapts work that is always ready to the calls that repeat pending work.
pub(crate) fn always_ready<T, E>(
    work: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
) -> impl FnMut(&mut Transaction<'_>) -> Result<Poll<T>, E> {
    let mut work = Some(work);
    move |txn| work.take().expect("ready work is not repeated")(txn).map(Poll::Ready)
}
