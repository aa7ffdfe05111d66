//! Compaction: removes revisions that are older than the compact revision.
//!
//! [`WriteTxn::compact`](crate::WriteTxn::compact) makes old revisions unreadable at once. The caller then removes
//! them with [`Store::compaction_step`], in steps of limited size: first from the index, leaf by leaf, then from the
//! file, oldest first. After a restart, an unfinished compaction starts again.
//!
//! A row with a wrong checksum is reported, and then kept or removed like any other. A compaction stops only at damage that
//! leaves open which rows are obsolete.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use crate::checksums::RowSums;
use crate::commit::put_all;
use crate::file::FileTxn;
use crate::hash::{Kept, KvHash, KvHasher};
use crate::schema;
use crate::store::Store;
use crate::{Error, Result, Revision, RowKey};

/// Number of keys of the index that a step examines for each row that it may remove. They are in memory.
const KEYS_PER_ROW: usize = 16;
/// Number of rows that a step examines for each row that it may remove.
const EXAMINED_PER_REMOVED: usize = 4;

/// Result of one compaction step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionStep {
    /// There is nothing to compact.
    Idle,
    /// Further steps are needed.
    Working(CompactionProgress),
    /// The compaction is finished and recorded in the file.
    Finished(CompactionProgress),
}

/// Progress of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionProgress {
    /// The compact revision.
    pub revision: i64,
    /// Number of rows examined.
    pub rows_scanned: u64,
    /// Number of rows removed.
    pub rows_removed: u64,
}

/// Accepted compactions that have not started, and the state of the last one.
#[derive(Debug)]
pub(crate) struct Queue {
    waiting: VecDeque<Job>,
    /// The compact revision after all accepted compactions; −1 if there was none.
    last: i64,
    /// Whether the last accepted compaction is unfinished.
    unfinished: bool,
    /// Whether a compaction has ended at a failed step.
    is_stopped: bool,
    /// Size of the values that the last finished compaction of this process has kept, in bytes.
    kept_bytes: u64,
}

/// A compaction that has been accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    revision: i64,
    previous: i64,
    /// Whether its hash is kept. This requires that the previous compaction was finished when this one was accepted.
    hashed: bool,
}

/// The compaction in progress.
#[derive(Debug)]
pub(crate) struct Running {
    job: Job,
    progress: CompactionProgress,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// Removes old revisions from the index, from this key on.
    Index { cursor: Vec<u8>, kept: Vec<Revision> },
    /// Removes old rows from the file.
    Rows(Box<Removal>),
    /// A step has failed. The next one would continue at an unknown row, so only the next opening goes on.
    Stopped,
}

/// The state of the removal of rows.
#[derive(Debug)]
struct Removal {
    next: Revision,
    kept: Kept,
    /// Size of the values of the kept rows so far, in bytes.
    kept_bytes: u64,
    hasher: KvHasher,
    /// The checksums of the kept rows below `boundary`. They replace the others at the end.
    kept_sums: RowSums,
    boundary: Revision,
    /// Whether the hash covers a damaged row.
    has_damage: bool,
}

impl Queue {
    /// Creates the queue from the compaction revisions in the file.
    pub(crate) fn recovered(finished: Option<i64>, scheduled: Option<i64>) -> Self {
        let (finished, scheduled) = (finished.unwrap_or(-1), scheduled.unwrap_or(-1));
        let mut waiting = VecDeque::new();
        #[cfg(feature = "mutants")]
        let finished = if crate::mutant::active(crate::mutant::Mutant::CompactionNotResumed) {
            scheduled
        } else {
            finished
        };
        if scheduled > finished {
            waiting.push_back(Job { revision: scheduled, previous: finished, hashed: false });
        }
        Self {
            last: finished.max(scheduled),
            unfinished: !waiting.is_empty(),
            is_stopped: false,
            kept_bytes: 0,
            waiting,
        }
    }

    fn push(&mut self, revision: i64) {
        match self.waiting.back_mut().filter(|job| !job.hashed) {
            // Each job costs a scan and several syncs, so a slow disk would fall further behind with each one.
            Some(job) => job.revision = revision,
            None => self.waiting.push_back(Job { revision, previous: self.last, hashed: !self.unfinished }),
        }
        self.last = revision;
        self.unfinished = true;
    }
}

/// The arguments of [`Store::compaction_step_within`].
#[derive(Clone, Copy)]
struct StepLimits {
    rows: usize,
    kept_bytes: u64,
}

/// Result of examining some rows of the file.
struct Found {
    stale: Vec<RowKey>,
    /// Sum of their checksums.
    stale_sum: u32,
    scanned: usize,
    next: Option<Revision>,
}

impl Store {
    /// Accepts a compaction in its own transaction; see [`WriteTxn::compact`](crate::WriteTxn::compact).
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Future`], [`Error::TransactionOpen`].
    pub fn compact(&self, revision: i64) -> Result<()> {
        self.check_no_transaction()?;
        let mut txn = self.write();
        txn.compact(revision)?;
        let written = txn.end();
        assert!(written.events.is_empty(), "a compaction changes no key");
        Ok(())
    }

    pub(crate) fn queue_compaction(&self, revision: i64) {
        self.compactions.lock().push(revision);
    }

    /// Whether a compaction is unfinished.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.compactions.lock().unfinished
    }

    /// Whether a compaction waits that was accepted before the previous one had finished, or before the store was opened.
    #[must_use]
    pub fn has_late_compaction(&self) -> bool {
        let queue = self.compactions.lock();
        !queue.is_stopped && queue.waiting.back().is_some_and(|job| !job.hashed)
    }

    /// Whether a compaction has ended at a failed step. It and all later ones leave old revisions in the file.
    #[must_use]
    pub fn is_compaction_stopped(&self) -> bool {
        self.compactions.lock().is_stopped
    }

    /// Estimates [`size_in_use`](Self::size_in_use) after the accepted compactions, in bytes. Neither a slow disk nor an open
    /// snapshot raises this value.
    ///
    /// The estimate is low while a compaction is unfinished or stopped, and before [`finish_opening`](Self::finish_opening). It then
    /// counts the writes after the last accepted one or the opening, or the kept rows of the last finished one if these are larger.
    #[must_use]
    pub fn size_needed(&self) -> u64 {
        // The size is read last, because a compaction may end meanwhile.
        let queue = self.compactions.lock();
        let (is_compacted, kept_bytes) = (!queue.unfinished && !queue.is_stopped, queue.kept_bytes);
        drop(queue);
        if is_compacted && self.knows_free_pages.load(Ordering::Acquire) {
            return self.size_in_use();
        }
        let recent_bytes = self.published.read().recent_bytes;
        // The sum could count rows that were deleted and written again twice.
        self.size_in_use().min(kept_bytes.max(recent_bytes))
    }

    /// Performs the next step of the oldest unfinished compaction. A step removes at most `rows` rows of the file, and
    /// commits the removals. It examines up to four times as many, or 16 times as many keys of the index. Reads and puts
    /// continue meanwhile. The caller chooses the pause between steps.
    ///
    /// Compactions that wait behind another one run as one, at the newest of their revisions.
    ///
    /// # Errors
    /// Those of [`commit`](Self::commit). After an error of the file, later steps remove nothing until the store is opened
    /// again.
    pub fn compaction_step(&self, rows: usize) -> Result<CompactionStep> {
        self.compaction_step_within(rows, u64::MAX)
    }

    /// Like [`compaction_step`](Self::compaction_step), but also ends after `kept_bytes` of values that stay. The commit may
    /// copy their pages, so this limits its memory and the growth of the file.
    ///
    /// # Errors
    /// Those of [`compaction_step`](Self::compaction_step).
    pub fn compaction_step_within(&self, rows: usize, kept_bytes: u64) -> Result<CompactionStep> {
        self.check_no_transaction()?;
        let rows = rows.max(1);
        let keys = rows.saturating_mul(KEYS_PER_ROW);
        let mut compactor = self.compactor.lock();
        if compactor.is_none() {
            let Some(job) = self.compactions.lock().waiting.pop_front() else {
                return Ok(CompactionStep::Idle);
            };
            // Before any removal, the file must contain the scheduled compaction and all rows that it may remove.
            self.commit()?;
            let progress = CompactionProgress { revision: job.revision, ..CompactionProgress::default() };
            let phase = Phase::Index { cursor: Vec::new(), kept: Vec::new() };
            *compactor = Some(Running { job, progress, phase });
        }
        let running = compactor.as_mut().expect("a job was taken");
        let finished = match &mut running.phase {
            Phase::Index { cursor, kept } => {
                if let Some(next) =
                    self.compact_index(std::mem::take(cursor), running.job.revision, kept, keys)
                {
                    *cursor = next;
                } else {
                    let Job { revision, previous, .. } = running.job;
                    let image = self.published.read().rows.image.clone();
                    running.phase = Phase::Rows(Box::new(Removal {
                        next: Revision::default(),
                        kept: Kept::new(std::mem::take(kept)),
                        kept_bytes: 0,
                        hasher: KvHasher::new(revision, previous),
                        kept_sums: RowSums::default(),
                        boundary: image
                            .checksums()
                            .map(|sums| sums.rows.boundary(revision))
                            .unwrap_or_default(),
                        has_damage: false,
                    }));
                }
                None
            }
            Phase::Rows(removal) => {
                let limits = StepLimits { rows, kept_bytes: kept_bytes.max(1) };
                let finished = self.compact_rows(running.job, removal, limits, &mut running.progress);
                running.job.hashed &= !removal.has_damage;
                finished.inspect_err(|_| running.phase = Phase::Stopped)?
            }
            Phase::Stopped => {
                let mut queue = self.compactions.lock();
                (queue.unfinished, queue.is_stopped) = (false, true);
                return Ok(CompactionStep::Idle);
            }
        };
        let progress = running.progress;
        let Some(hash) = finished else {
            return Ok(CompactionStep::Working(progress));
        };
        if running.job.hashed {
            self.keep_hash(hash);
        }
        *compactor = None;
        let mut queue = self.compactions.lock();
        queue.unfinished = !queue.waiting.is_empty();
        Ok(CompactionStep::Finished(progress))
    }

    /// Compacts about `keys` keys of the index, one leaf at a time. The locks are released between leaves.
    fn compact_index(
        &self,
        mut cursor: Vec<u8>,
        main: i64,
        kept: &mut Vec<Revision>,
        keys: usize,
    ) -> Option<Vec<u8>> {
        let mut of_leaf = Vec::new();
        // A leaf has at most 64 keys.
        for _ in 0..keys.div_ceil(64) {
            let writer = self.writer.lock();
            let next =
                self.published.write().index.compact_some(&cursor, main, |revision| of_leaf.push(revision));
            drop(writer);
            // Let a waiting put proceed before the next leaf is locked and before `kept` may be reallocated.
            drop(self.next_writer.lock());
            kept.append(&mut of_leaf);
            cursor = next?;
        }
        Some(cursor)
    }

    /// Removes the next obsolete rows. Returns the hash of the compaction after the last row.
    fn compact_rows(
        &self,
        job: Job,
        removal: &mut Removal,
        limits: StepLimits,
        progress: &mut CompactionProgress,
    ) -> Result<Option<KvHash>> {
        // Rows must not be removed before a checkpoint includes them.
        if !self.prepare_removal()? || !self.checkpoint_before_removal(job.revision)? {
            return Ok(None);
        }
        let found = self.find_stale(job, removal, limits)?;
        let last = found.next.is_none();
        if last || !found.stale.is_empty() {
            self.commit_with(Some(|txn: &mut FileTxn<'_>| {
                let mut rows = txn.rows()?;
                for row in &found.stale {
                    rows.delete(&row.encode())?;
                }
                if let Some(checksums) = &mut txn.checksums {
                    checksums.remove_rows(job.revision, found.stale_sum);
                    if last {
                        checksums
                            .rows
                            .replace_below(removal.boundary, std::mem::take(&mut removal.kept_sums));
                    }
                }
                if last {
                    put_all(txn, |put| schema::put_finished_compaction(put, job.revision))
                } else {
                    Ok(())
                }
            }))?;
        }
        progress.rows_scanned += found.scanned as u64;
        progress.rows_removed += found.stale.len() as u64;
        match found.next {
            Some(at) => {
                removal.next = at;
                Ok(None)
            }
            None => {
                self.compactions.lock().kept_bytes = removal.kept_bytes;
                Ok(Some(removal.hasher.finish()))
            }
        }
    }

    fn find_stale(&self, job: Job, removal: &mut Removal, limits: StepLimits) -> Result<Found> {
        let Removal { next: from, kept, kept_bytes, hasher, kept_sums, boundary, has_damage } = removal;
        let image = self.published.read().rows.image.clone();
        let mut found = Found { stale: Vec::new(), stale_sum: 0, scanned: 0, next: None };
        let (nothing_kept, kept_bytes_max) = (kept.is_empty(), kept_bytes.saturating_add(limits.kept_bytes));
        let mut scan = image.rows_from(*from)?;
        // The damage of a row that seems stale. Its revision may be wrong, until a sound row follows and no kept one is missing.
        let mut doubt = None;
        while let Some(((row, value), damage)) = scan.next_or_damaged()? {
            if row.revision.main > job.revision {
                break;
            }
            if damage.is_none() {
                if doubt.take().is_some()
                    && let Some(revision) = kept.first_unseen().filter(|it| *it < row.revision)
                {
                    return Err(image.note(Error::MissingRow { revision }));
                }
                if found.stale.len() >= limits.rows
                    || found.scanned >= limits.rows.saturating_mul(EXAMINED_PER_REMOVED)
                    || *kept_bytes >= kept_bytes_max
                {
                    found.next = Some(row.revision);
                    break;
                }
            }
            *has_damage |= damage.is_some();
            found.scanned += 1;
            let is_kept = kept.contains(row.revision);
            #[cfg(feature = "mutants")]
            let is_kept = is_kept
                && !(crate::mutant::active(crate::mutant::Mutant::CompactionDropsLast)
                    && row.revision.main == job.revision);
            hasher.row(row, value, || nothing_kept || is_kept);
            if !is_kept {
                doubt = doubt.or(damage);
                found.stale.push(row);
                found.stale_sum = found.stale_sum.wrapping_add(scan.sum());
                continue;
            }
            *kept_bytes += value.len() as u64;
            if row.revision < *boundary {
                kept_sums.push(row.revision, scan.sum());
            }
        }
        if let Some(damage) = doubt {
            return Err(damage);
        }
        // If a kept row is missing, a row that seems stale may be that one with a damaged revision. Only tombstones at the
        // compact revision may be missing: etcd removes them before 3.5.16.
        let scanned_until = found.next.unwrap_or(Revision::new(job.revision, 0));
        match kept.first_unseen() {
            Some(revision) if revision < scanned_until && revision.main < job.revision => {
                Err(image.note(Error::MissingRow { revision }))
            }
            _ => Ok(found),
        }
    }
}
