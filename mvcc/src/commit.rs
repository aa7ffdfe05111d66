//! Commits: write the buffered changes to the file.
//!
//! A commit freezes the write buffer, then writes and syncs it while writers fill a new one. After that it switches
//! readers to the new state of the file. The caller decides when to commit; [`CommitSchedule`] implements the usual
//! rule.

use std::sync::Arc;
use std::time::Duration;

use crate::buffer::Buffer;
use crate::checkpoint::ROW_MIN;
use crate::checksums::Checksums;
use crate::file::FileTxn;
use crate::schema::{self, Applied, RecordSink};
use crate::store::Store;
use crate::{Error, Result};

/// Result of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The last applied raft entry in the file.
    pub applied: Applied,
    /// Number of rows and records written.
    pub changes: usize,
}

/// The data of one commit, taken under the writer's lock.
struct Frozen {
    buffer: Arc<Buffer>,
    applied: Applied,
}

impl Store {
    /// Number of rows and records that wait for a commit. An open transaction does not count.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.published.read().pending
    }

    /// Writes all applied changes to the file, with their raft index and term, and returns after they are durable.
    /// Returns `None` if there is nothing to commit. Reads and write transactions continue meanwhile.
    ///
    /// # Errors
    /// [`Error::Poisoned`] after a failed commit, [`Error::ReadOnly`], [`Error::TransactionOpen`], or an error of the
    /// file. After a file error the store must be reopened, unless [`roll_back`](Self::roll_back) succeeds.
    pub fn commit(&self) -> Result<Option<Committed>> {
        self.commit_releasing(())
    }

    /// Commits like [`commit`](Self::commit), and drops `guard` when it has taken the changes, before it writes them. If
    /// the guard excludes the writers, the commit contains only the changes that its holder has seen.
    ///
    /// # Errors
    /// Those of [`commit`](Self::commit).
    pub fn commit_releasing(&self, guard: impl Sized) -> Result<Option<Committed>> {
        self.freeze_and_write(guard, None::<fn(&mut FileTxn<'_>) -> Result<()>>)
    }

    /// Commits like [`commit`](Self::commit), with the additional changes of `also` in the same file transaction. They
    /// follow the buffered changes.
    pub(crate) fn commit_with(
        &self,
        also: Option<impl FnOnce(&mut FileTxn<'_>) -> Result<()>>,
    ) -> Result<Option<Committed>> {
        self.freeze_and_write((), also)
    }

    fn freeze_and_write(
        &self,
        guard: impl Sized,
        also: Option<impl FnOnce(&mut FileTxn<'_>) -> Result<()>>,
    ) -> Result<Option<Committed>> {
        self.check_no_transaction()?;
        let mut committing = self.committer.lock();
        if committing.poisoned {
            return Err(Error::Poisoned);
        }
        if self.file.is_read_only() {
            return Err(Error::ReadOnly { path: self.path.clone() });
        }
        let Some(frozen) = self.freeze(also.is_some()) else {
            return Ok(None);
        };
        drop(guard);
        // Until the frozen rows are known to be in the file, no later commit may start.
        committing.poisoned = true;
        // The frozen rows may have been computed from an incomplete index.
        self.file.reports.check_index()?;
        let written = self.write_out(&frozen, also);
        committing.is_io_failure = written.as_ref().is_err_and(Error::is_io_failure);
        let (changes, checksums) = written.map_err(|error| self.file.reports.note(error))?;
        self.publish_image(checksums)?;
        drop(frozen.buffer);
        committing.poisoned = false;
        Ok(Some(Committed { applied: frozen.applied, changes }))
    }

    /// The checksums of the last commit. The caller must hold the committer's lock.
    pub(crate) fn checksums(&self) -> Option<Checksums> {
        let image = self.published.read().rows.image.clone();
        image.checksums().cloned()
    }

    /// Switches readers to the current state of the file, which contains the frozen buffer. The caller must hold the
    /// committer's lock.
    pub(crate) fn publish_image(&self, checksums: Option<Checksums>) -> Result<()> {
        let image = Arc::new(self.file.image().map_err(|error| self.file.reports.note(error))?);
        if let Some(checksums) = checksums {
            image.set_checksums(checksums);
        }
        let mut published = self.published.write();
        let old = (std::mem::replace(&mut published.rows.image, image), published.rows.frozen.take());
        drop(published);
        // These may be the last references to an image and a large buffer. Free them after the lock is released.
        drop(old);
        Ok(())
    }

    /// Freezes the active buffer and installs a new one. Returns `None` if there is nothing to commit.
    fn freeze(&self, even_if_empty: bool) -> Option<Frozen> {
        let mut writer = self.writer.lock();
        let mut published = self.published.write();
        if published.pending == 0 && published.applied == writer.applied_frozen && !even_if_empty {
            return None;
        }
        published.pending = 0;
        writer.applied_frozen = published.applied;
        assert!(published.rows.frozen.is_none(), "one buffer is committed at a time");
        let next = Arc::new(Buffer::new(published.current + 1));
        let buffer = std::mem::replace(&mut published.rows.active, next);
        published.rows.frozen = Some(buffer.clone());
        Some(Frozen { buffer, applied: published.applied })
    }

    fn write_out(
        &self,
        frozen: &Frozen,
        also: Option<impl FnOnce(&mut FileTxn<'_>) -> Result<()>>,
    ) -> Result<(usize, Option<Checksums>)> {
        let mut checksums = self.checksums();
        let mut txn = self.file.write()?;
        let changes = frozen.buffer.len();
        let mut rows = txn.rows()?;
        let mut bytes = 0;
        frozen.buffer.for_each_row(|row| {
            bytes += row.value.len().max(ROW_MIN) as u64;
            if let Some(checksums) = &mut checksums {
                checksums.add_row(row.key, &row.value);
            }
            rows.put(&row.key.encode(), &row.value)
        })?;
        txn.checksums = checksums;
        frozen.buffer.records().write_to(&mut txn)?;
        put_all(&mut txn, |put| schema::put_applied(put, frozen.applied))?;
        if let Some(also) = also {
            also(&mut txn)?;
        }
        if self.is_verified() {
            txn.store_checksums()?;
        }
        let checksums = txn.commit()?;
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.count(bytes);
        }
        Ok((changes, checksums))
    }
}

/// Runs a schema writer against the file and returns its first error.
pub(crate) fn put_all(txn: &mut FileTxn<'_>, write: impl FnOnce(&mut RecordSink<'_>)) -> Result<()> {
    let mut result = Ok(());
    write(&mut |table, key, value| {
        if result.is_ok() {
            result = txn.put(table, key, value);
        }
    });
    Ok(result?)
}

/// Rule for the time of commits: at a regular interval, or earlier if many changes wait.
#[derive(Clone, Copy, Debug)]
pub struct CommitSchedule {
    interval: Duration,
    changes: usize,
    /// Time of the last commit.
    last: Duration,
}

impl Default for CommitSchedule {
    /// Commits every 100 ms, or when 10,000 changes wait.
    fn default() -> Self {
        Self::new(Duration::from_millis(100), 10_000)
    }
}

impl CommitSchedule {
    /// Commits after `interval`, or when `changes` rows and records wait.
    #[must_use]
    pub fn new(interval: Duration, changes: usize) -> Self {
        Self { interval, changes, last: Duration::ZERO }
    }

    /// Whether a store with `pending` changes should commit at `now`. Any clock that starts before the store can be
    /// used.
    #[must_use]
    pub fn is_due(&self, pending: usize, now: Duration) -> bool {
        pending >= self.changes || (pending > 0 && now.saturating_sub(self.last) >= self.interval)
    }

    /// Time of the next commit, unless many changes make it due earlier.
    #[must_use]
    pub fn next(&self) -> Duration {
        self.last.saturating_add(self.interval)
    }

    /// Starts a new interval at `now`. Use this when the committer resumes after a time without changes.
    pub fn begin_interval(&mut self, now: Duration) {
        self.last = now;
    }

    /// Commits if a commit is due. Call this in the loop of the committer.
    ///
    /// # Errors
    /// Those of [`Store::commit`].
    pub fn step(&mut self, store: &Store, now: Duration) -> Result<Option<Committed>> {
        if !self.is_due(store.pending(), now) {
            return Ok(None);
        }
        self.last = now;
        store.commit()
    }
}
