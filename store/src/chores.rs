//! The work that keeps a store bounded: expiry, compaction of old revisions, and shrinking of the file.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::ReentrantMutexGuard;
use stanchion_mvcc::schema::{ReadRecords as _, Table, WriteRecords as _};
use stanchion_mvcc::{self as mvcc, CompactionStep};

use crate::engine::{Engine, Progress};
use crate::history_size::HistorySize;
use crate::space::{self, Space};
use crate::{Error, Result};

/// Key of the record with [`Chores::compacted_size`]. Programs that run only briefly could not compact without it.
const COMPACTED_SIZE: &[u8] = b"stanchionStoreCompactedSize";
/// Rows of one compaction step, and pages of one shrink step. A write waits for one step at its start, and for one at its commit.
const STEP_ROWS: usize = 10_000;
const STEP_PAGES: u64 = 1024;
/// Bytes of old revisions or free pages, and number of old revisions, that are worth no work.
const SLACK_BYTES: u64 = 1 << 20;
const SLACK_REVISIONS: u64 = 64;
/// Longest wait for a deadline or for free space. No event announces a jump of the clock or a deleted file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of compaction and shrinking.
#[derive(Debug)]
pub(crate) struct Chores {
    /// Used bytes of the file after the last compaction.
    compacted_size: u64,
    is_shrinking: bool,
    /// Whether half-empty pages were merged after the last compaction.
    is_packed: bool,
    history: HistorySize,
    pub(crate) space: Space,
}

/// Whether most of the first `len` bytes of the file are free.
fn is_sparse(file: &mvcc::Store, len: u64) -> bool {
    len > 2 * file.size_in_use() + SLACK_BYTES
}

/// Bytes of history that may stay with `free` bytes of space. A compaction visits all keys, so it must free a part of the file.
fn tolerated_history(engine: &Engine, free: u64) -> u64 {
    engine.options.history_bytes.min(free).max(engine.file.size_in_use() / 16).max(SLACK_BYTES)
}

impl Chores {
    /// `len` is the length of the file. After an interrupted shrink, it is far above its size in pages.
    pub(crate) fn recover(file: &mvcc::Store, space: Space, len: u64) -> Result<Self> {
        let record = file.read().record(Table::Meta, COMPACTED_SIZE).map_err(Error::of)?;
        let compacted_size = record.and_then(|bytes| bytes[..].try_into().ok()).map_or(0, u64::from_be_bytes);
        Ok(Self {
            compacted_size,
            is_shrinking: is_sparse(file, len),
            is_packed: false,
            history: HistorySize::default(),
            space,
        })
    }

    /// The revision at which a compaction is due. It visits all keys, so it waits until the old revisions, the deleted keys or
    /// the growth of the file are in proportion to the store. Its cost per write then does not depend on the number of keys.
    fn compaction_due(&self, engine: &Engine) -> Option<i64> {
        let (file, history) = (&engine.file, engine.options.history);
        let revision = engine.durable().checked_sub_unsigned(history)?;
        let surplus = u64::try_from(revision.checked_sub(file.compact_revision().max(1))?).ok()?;
        let is_long = surplus >= (history / 2).max(file.key_count() / 4).max(SLACK_REVISIONS);
        let has_grown =
            file.size_in_use().saturating_sub(self.compacted_size) >= self.compacted_size / 4 + SLACK_BYTES;
        let has_emptied = surplus >= history / 2
            && file.key_count() < engine.peak_keys.load(Relaxed) / 2
            && file.size_in_use() > SLACK_BYTES;
        (surplus > 0 && (is_long || has_grown || has_emptied)).then_some(revision)
    }

    /// Whether a [step](Self::step) may find work. Otherwise the thread stays asleep, because commits wait for its steps.
    pub(crate) fn may_be_due(&self, engine: &Engine) -> Result<bool> {
        let (file, free) = (&engine.file, self.space.free(&engine.file)?.unwrap_or(u64::MAX));
        Ok(self.is_shrinking
            || file.is_compacting()
            || self.compaction_due(engine).is_some()
            || file.size_in_use() > tolerated_history(engine, free))
    }

    /// Performs one step. Returns false if there is nothing to do before the next write.
    fn step(&mut self, engine: &Engine) -> Result<bool> {
        let file = &engine.file;
        let free = self.space.free(file)?.unwrap_or(u64::MAX);
        if file.is_compacting() {
            return self.compaction_step(engine, free).map(|()| true).map_err(Error::of);
        }
        if let Some(revision) = self.compaction_due(engine) {
            return file.compact(revision).map(|()| true).map_err(Error::of);
        }
        Ok(self.limit_step(engine, free).map_err(Error::of)? || self.shrink_step(file, STEP_PAGES)?)
    }

    /// Continues a compaction. The rows that it copies take only a part of the `free` bytes.
    fn compaction_step(&mut self, engine: &Engine, free: u64) -> mvcc::Result<()> {
        let file = &engine.file;
        if let CompactionStep::Finished(_) = file.compaction_step_within(STEP_ROWS, free / 16)? {
            (self.compacted_size, self.is_packed) = (file.size_in_use(), false);
            // The file stops being sparse some steps before its end is truncated.
            self.is_shrinking |= is_sparse(file, file.size());
            engine.peak_keys.store(file.indexed_key_count() as u64, Relaxed);
            let mut txn = file.write();
            txn.put_record(Table::Meta, COMPACTED_SIZE, self.compacted_size.to_be_bytes().to_vec().into());
            drop(txn.end());
            file.commit()?;
        }
        Ok(())
    }

    /// Works on a history that may be larger than its limit, or than the `free` bytes. Returns false if it is not.
    fn limit_step(&mut self, engine: &Engine, free: u64) -> mvcc::Result<bool> {
        let (file, limit) = (&engine.file, engine.options.history_bytes);
        let tolerated = tolerated_history(engine, free);
        if file.size_in_use() <= tolerated {
            return Ok(false);
        }
        if !self.history.measure(&file.read(), engine.durable(), STEP_ROWS)? {
            return Ok(true);
        }
        let bytes = self.history.bytes;
        Ok(bytes > tolerated && self.compact_to(file, limit.min(bytes.midpoint(free)) / 2)?)
    }

    /// Begins a compaction that leaves at most `bytes` of the measured history. Returns false if there is none.
    fn compact_to(&self, file: &mvcc::Store, bytes: u64) -> mvcc::Result<bool> {
        self.history
            .revision_within(bytes)
            .map_or(Ok(false), |revision| file.compact(revision).map(|()| true))
    }

    fn shrink_step(&mut self, file: &mvcc::Store, pages: u64) -> Result<bool> {
        if !self.is_shrinking {
            return Ok(false);
        }
        let step = file.shrink_step_above(pages, space::wanted_len(file, 0)).map_err(Error::of)?;
        self.space.truncated(step.file_size);
        self.is_shrinking = !step.done;
        if step.done {
            self.space.allocate(file, 0)?;
        }
        Ok(!step.done && !step.waits_for_readers)
    }

    /// Merges half-empty pages, which new rows cannot use. Returns false if that was done already.
    fn pack(&mut self, file: &mvcc::Store) -> Result<bool> {
        if self.is_packed {
            return Ok(false);
        }
        file.restart_shrinking().map_err(Error::of)?;
        (self.is_shrinking, self.is_packed) = (true, true);
        let pages = space::reserve(file) / 4 / u64::from(stanchion_bolt::Options::default().page_size);
        while self.shrink_step(file, pages)? {}
        Ok(true)
    }

    /// Removes history for a write of `bytes` on a full disk, or else merges pages. Returns false if neither can help.
    pub(crate) fn make_room(&mut self, engine: &Engine, bytes: u64) -> Result<bool> {
        let file = &engine.file;
        if !file.is_compacting() {
            while !self.history.measure(&file.read(), engine.durable(), STEP_ROWS).map_err(Error::of)? {}
            // If the disk reports enough space, the write has met a quota.
            let lacking =
                self.space.free(file)?.and_then(|free| space::needed(file, bytes).checked_sub(free));
            let lacking = lacking.map_or(bytes, |lacking| lacking.min(bytes));
            let Some(spare) = self.history.bytes.checked_sub(lacking.max(space::STEP_BYTES)) else {
                return self.pack(file);
            };
            self.compact_to(file, spare / 2).map_err(Error::of)?;
        }
        while file.is_compacting() {
            self.compaction_step(engine, space::reserve(file)).map_err(Error::of)?;
        }
        Ok(true)
    }
}

impl Engine {
    /// Does all work that is due.
    pub(crate) fn maintain(&self) -> Result<()> {
        loop {
            // Keys also expire between the steps of a long compaction.
            self.expire()?;
            let durable = self.durable();
            let stepped = self.change_file(|chores| self.step_alone(chores));
            if stepped.is_err() || self.durable() > durable {
                self.announce(|_| {});
            }
            if !stepped? {
                return Ok(());
            }
        }
    }

    /// Performs a step while no transaction is open or waits. The commits of a step allocate no space for transactions.
    fn step_alone(&self, chores: &mut Chores) -> Result<bool> {
        let writer = self.writer.lock();
        if self.file.revision() > self.durable() {
            self.commit(chores)?;
        }
        let stepped = chores.step(self);
        ReentrantMutexGuard::unlock_fair(writer);
        stepped
    }

    /// The body of the store's thread. It ends after a final failure, or when the store is closed and no work is due.
    pub(crate) fn run_chores(&self) {
        if self.stop_on_failure(|| self.maintain_until_closed()).is_err() {
            self.announce(|_| {});
        }
    }

    fn maintain_until_closed(&self) -> Result<()> {
        loop {
            let is_last = {
                let mut progress = self.progress.lock();
                progress.has_news = false;
                progress.is_closed
            };
            match self.maintain() {
                _ if is_last => return Ok(()),
                Ok(()) => self.wait_for_work(),
                Err(error) if error.is_no_space() => {
                    self.changed.wait_while_for(
                        &mut self.progress.lock(),
                        |progress| !progress.is_closed,
                        POLL_INTERVAL,
                    );
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits for news, the next deadline, or an earlier one.
    fn wait_for_work(&self) {
        let (now, mut progress) = (self.options.now(), self.progress.lock());
        let next = progress.schedule.next();
        let is_earlier = |other| next.is_none_or(|next| other < next);
        let is_idle = |progress: &mut Progress| {
            !(progress.is_closed || progress.has_news || progress.schedule.next().is_some_and(is_earlier))
        };
        let wait = next.map_or(Duration::MAX, |time| time.saturating_sub(now).min(POLL_INTERVAL));
        self.changed.wait_while_for(&mut progress, is_idle, wait);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use stanchion_disk::{Disk as _, SimDisk};

    use super::*;
    use crate::{Options, Transaction};

    #[test]
    fn a_batch_that_waits_during_a_compaction_leaves_the_reserve() {
        let (disk, path) = (SimDisk::new(1), Path::new("db"));
        let engine = Engine::open(path, Options::default().disk(Arc::new(disk.clone())).history(0)).unwrap();
        for _ in 0..2 * SLACK_REVISIONS {
            let mut txn = Transaction::begin(&engine).unwrap();
            txn.put("k", "v").and_then(|()| txn.commit()).unwrap();
        }
        let mut txn = Transaction::begin(&engine).unwrap();
        (0..1000_u32).for_each(|n| txn.put(n.to_be_bytes(), [0; 800]).unwrap());
        let ticket = txn.end(true).unwrap();
        engine.maintain().unwrap();
        assert!(engine.durable() == ticket.revision && engine.file.compact_revision() > 1);
        assert!(disk.metadata(path).unwrap().len >= engine.file.size_in_use() + space::reserve(&engine.file));
    }

    #[test]
    fn shrinking_continues_after_another_compaction() {
        let (disk, path) = (SimDisk::new(1), Path::new("db"));
        let engine = Engine::open(path, Options::default().disk(Arc::new(disk.clone())).history(0)).unwrap();
        let write = |work: &dyn Fn(&mut Transaction<'_>) -> Result<()>| {
            let mut txn = Transaction::begin(&engine).unwrap();
            work(&mut txn).and_then(|()| txn.commit()).unwrap();
        };
        write(&|txn| (0..700_u32).try_for_each(|n| txn.put(n.to_be_bytes(), [0; 16 << 10])));
        write(&|txn| txn.delete_range(..).map(drop));
        let mut chores = engine.chores.lock();
        while !chores.is_shrinking || is_sparse(&engine.file, engine.file.size()) {
            assert!(chores.step(&engine).unwrap());
        }
        drop(chores);
        assert!(disk.metadata(path).unwrap().len > 2 << 20);
        (0..SLACK_REVISIONS).for_each(|_| write(&|txn| txn.put("k", "v")));
        engine.maintain().unwrap();
        assert!(disk.metadata(path).unwrap().len <= 2 << 20);
    }
}
