//! Group commit, also on a full disk.
//!
//! A transaction first ends in memory, where the next one can build on it. Its thread then waits until a commit has reached its
//! revision. One of the waiting threads makes that commit for all.
//!
//! If the disk is full, that thread rolls back, and commits the transactions one by one. It removes history where that makes room.
//! The first transaction that does not fit fails. So do the later ones, which may have read its changes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, OnceLock};
use std::{io, mem};

use parking_lot::MutexGuard;
use stanchion_mvcc::{self as mvcc, Event, KeyRange, KeyValueRef, Put, WriteTxn};

use crate::chores::Chores;
use crate::deadlines::{Deadlines, Schedule};
use crate::engine::Engine;
use crate::space::Pages;
use crate::{Error, Result};

/// The last revision that a full disk has left, and the error of the later ones. Transactions share it until it is set.
type Loss = Arc<OnceLock<(i64, Error)>>;

/// A revision that may not be durable yet. Its number alone does not identify it, because the numbers of lost ones are reused.
#[derive(Debug)]
pub(crate) struct Ticket {
    pub(crate) revision: i64,
    loss: Loss,
}

impl Ticket {
    /// Fails if the revision was lost.
    pub(crate) fn check(&self) -> Result<()> {
        let loss = self.loss.get().filter(|(kept, _)| *kept < self.revision);
        loss.map_or(Ok(()), |(_, error)| Err(error.clone()))
    }
}

/// The state at the newest revision in memory. That revision changes only while this is locked.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    pub(crate) deadlines: Deadlines,
    /// No later revision has deleted expired keys.
    pub(crate) last_expiry: i64,
    /// The rows that wait for a commit.
    pending: Pages,
    loss: Loss,
}

impl Newest {
    /// Ends a transaction in memory.
    pub(crate) fn end(&mut self, txn: WriteTxn<'_>) -> Ticket {
        let written = txn.end();
        written.events.iter().for_each(|event| self.deadlines.set(&event.key, event.lease));
        self.pending.add(&written.events);
        self.ticket(written.revision)
    }

    pub(crate) fn ticket(&self, revision: i64) -> Ticket {
        Ticket { revision, loss: self.loss.clone() }
    }
}

fn decode(row: &[u8]) -> Result<KeyValueRef<'_>> {
    KeyValueRef::decode(row).map_err(|error| Error::Damaged(Arc::new(error)))
}

impl Engine {
    /// Waits until a revision is durable, and returns it. Makes the commit, unless another thread does.
    pub(crate) fn make_durable(&self, ticket: &Ticket) -> Result<u64> {
        let mut progress = self.progress.lock();
        loop {
            ticket.check()?;
            if self.durable() >= ticket.revision {
                return Ok(ticket.revision.cast_unsigned());
            }
            if let Some(failure) = &progress.failure {
                return Err(failure.clone());
            }
            if progress.is_committing {
                self.changed.wait(&mut progress);
                continue;
            }
            progress.is_committing = true;
            MutexGuard::unlocked(&mut progress, || {
                // The ticket or `failure` has the error, if it concerns this revision.
                let committed =
                    self.change_file(|chores| self.commit(chores).and_then(|()| chores.may_be_due(self)));
                self.announce(|progress| {
                    progress.is_committing = false;
                    progress.has_news |= committed.unwrap_or(true);
                });
            });
        }
    }

    /// Runs work that writes to the file. After a full disk, this decides all waiting transactions before it returns the error.
    /// Another error or a panic stops all writes. The caller must [announce](Self::announce) an error.
    pub(crate) fn change_file<T>(&self, work: impl FnOnce(&mut Chores) -> Result<T>) -> Result<T> {
        let mut chores = self.chores.lock();
        self.check_writable()?;
        let result = self.stop_on_failure(|| match work(&mut chores) {
            Err(error) if error.is_no_space() => self.commit_singly(&mut chores, &error).map(|()| Err(error)),
            result => result.map(Ok),
        });
        // A commit waits for at most one step of a compaction.
        MutexGuard::unlock_fair(chores);
        result?
    }

    /// Runs `work`. Its error or panic stops all writes.
    pub(crate) fn stop_on_failure<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
            Err(Error::io(format!("cannot write {}", self.file.path().display()), io::Error::other("panic")))
        });
        result.inspect_err(|error| _ = self.progress.lock().failure.get_or_insert_with(|| error.clone()))
    }

    /// Commits the waiting transactions, if the disk has room for them and for the reserve.
    pub(crate) fn commit(&self, chores: &mut Chores) -> Result<()> {
        // No transaction may join the commit after its space has been allocated.
        let (writer, mut newest) = (self.writer.lock(), self.newest.lock());
        let (revision, schedule) = (self.file.revision(), newest.deadlines.schedule.clone());
        let bytes = mem::take(&mut newest.pending).bytes;
        drop(newest);
        self.peak_keys.fetch_max(self.file.key_count(), Relaxed);
        chores.space.allocate(&self.file, bytes)?;
        self.file.commit_releasing(writer).map_err(Error::of)?;
        self.publish(revision, schedule);
        Ok(())
    }

    /// Shows a durable revision to readers.
    fn publish(&self, revision: i64, mut schedule: Schedule) {
        let mut progress = self.progress.lock();
        mem::swap(&mut progress.schedule, &mut schedule);
        self.durable.store(revision, Release);
    }

    /// Commits or fails each waiting transaction, after `cause` has shown a full disk. An error is final.
    fn commit_singly(&self, chores: &mut Chores, cause: &Error) -> Result<()> {
        let (_writer, mut newest) = (self.writer.lock(), self.newest.lock());
        let events = self.roll_back(&mut newest, cause)?;
        for events in events.chunk_by(|a, b| a.revision.main == b.revision.main) {
            if let Err(error) = self.commit_again(chores, &mut newest, events)? {
                mem::take(&mut newest.loss).get_or_init(|| (self.durable(), error));
                break;
            }
        }
        Ok(())
    }

    /// Commits a transaction that was rolled back. The inner error means that it does not fit; the outer one is final.
    fn commit_again(&self, chores: &mut Chores, newest: &mut Newest, events: &[Event]) -> Result<Result<()>> {
        let mut pages = Pages::default();
        pages.add(events);
        let bytes = pages.bytes;
        let full = loop {
            let committed =
                chores.space.allocate(&self.file, bytes).and_then(|()| self.repeat(newest, events));
            let Err(full) = self.undo_if_full(newest, committed)? else { return Ok(Ok(())) };
            if !matches!(self.undo_if_full(newest, chores.make_room(self, bytes))?, Ok(true)) {
                break full;
            }
        };
        if events.iter().any(|event| !event.delete) {
            return Ok(Err(full));
        }
        // Deletions may use the reserve.
        let committed = self.repeat(newest, events);
        self.undo_if_full(newest, committed)
    }

    /// Makes the changes of a transaction again, with the same revision, and commits them.
    fn repeat(&self, newest: &mut Newest, events: &[Event]) -> Result<()> {
        let mut txn = self.file.write();
        for event in events {
            let KeyValueRef { key, value, lease, .. } = decode(&event.kv)?;
            let changed = match event.delete {
                true => txn.delete_range(KeyRange::single(key), false).map(drop),
                false => txn.put(Put { lease: Some(lease), ..Put::new(key, value) }).map(drop),
            };
            changed.map_err(Error::of)?;
        }
        let revision = newest.end(txn).revision;
        newest.pending = Pages::default();
        self.file.commit().map_err(Error::of)?;
        self.publish(revision, newest.deadlines.schedule.clone());
        Ok(())
    }

    /// Rolls back if `result` shows a full disk, which becomes the inner error. The outer one is final.
    fn undo_if_full<T>(&self, newest: &mut Newest, result: Result<T>) -> Result<Result<T>> {
        match result {
            Err(error) if error.is_no_space() => self.roll_back(newest, &error).map(|_| Err(error)),
            result => result.map(Ok),
        }
    }

    /// Returns to the state of the file, and returns the discarded changes. Fails if `cause` was a failed sync.
    fn roll_back(&self, newest: &mut Newest, cause: &Error) -> Result<Vec<Event>> {
        // Callers take the kind of a full disk for a write without effect, so a failed sync gets another one.
        let unknown =
            || Error::io("the result of a commit is unknown".to_owned(), io::Error::other(cause.clone()));
        let refused = |error: mvcc::Error| if error.is_damage() { Error::of(error) } else { unknown() };
        let events = self.file.roll_back().map_err(refused)?;
        for event in &events {
            let row = self.file.get(&event.key, 0).map_err(Error::of)?;
            newest
                .deadlines
                .set(&event.key, row.as_deref().map(decode).transpose()?.map_or(0, |kv| kv.lease));
        }
        newest.pending = Pages::default();
        self.publish(self.file.revision(), newest.deadlines.schedule.clone());
        Ok(events)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use stanchion_disk::{Faults, SimDisk};

    use super::*;
    use crate::{Options, Transaction};

    #[test]
    fn a_sync_that_lacks_space_does_not_look_like_a_write_without_effect() {
        let disk = SimDisk::new(1);
        let engine = Engine::open(Path::new("db"), Options::default().disk(Arc::new(disk.clone()))).unwrap();
        disk.set_faults(Faults { sync_error: 1.0, ..Faults::default() });
        let mut txn = Transaction::begin(&engine).unwrap();
        txn.put("k", "v").and_then(|()| txn.commit()).unwrap_err();
        // The simulated disk fails its syncs with another kind.
        let cause = Error::io("cannot sync".to_owned(), io::ErrorKind::StorageFull.into());
        let error = engine.roll_back(&mut engine.newest.lock(), &cause).unwrap_err();
        assert!(!error.is_no_space() && error.to_string().contains("cannot sync"), "{error}");
    }
}
