//! The committer: writes the write buffer to the database file, and runs compactions and defragmentations in
//! steps. Its thread sleeps while there is nothing to commit.

mod steps;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use stanchion_member::refusal::{self, RpcError};
use stanchion_mvcc::{CommitSchedule, Committed, CompactionStep, Store};
use stanchion_observe::metrics::Metrics;
use stanchion_replica::consensus::Truncation;
use stanchion_replica::space::disk::{step_bytes_max, step_pages_max};
use stanchion_replica::supervisor::Damage;
use stanchion_snap::Snapshotter;
use stanchion_sync::Queue;
use tokio::sync::oneshot;

use crate::inboxes::{CommitterInbox, Inboxes, ToCommitter, ToWriter};
use crate::runtime::committer::steps::Steps;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space::{self, DiskSpace};
use crate::shared::{Fatal, Shared, damaged};

/// Number of rows that the first compaction step removes, as in etcd.
const COMPACTION_ROWS: usize = 1000;
/// Largest compaction step, as a multiple of the first one. It must keep up with the writes if its syncs take seconds.
const COMPACTION_SCALE_MAX: usize = 256;
/// Number of pages that the first defragmentation step moves. This is about as much as a normal commit writes.
const DEFRAGMENTATION_PAGES: usize = 256;
/// Largest defragmentation step, as a multiple of the first one.
const DEFRAGMENTATION_SCALE_MAX: usize = 16;
/// Maximum time that a defragmentation waits for open read transactions, such as a slow snapshot download.
/// Then it fails.
const READERS_MAX: Duration = Duration::from_secs(10);

/// Maximum time to wait for the report of another thread whose commit has failed.
const FAILURE_WAIT: Duration = Duration::from_millis(100);

/// Interval at which a member with a full disk checks for free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Additional free space in bytes at which it stops for a restart.
const ENOUGH_SPACE: u64 = 16 << 20;

/// A defragmentation in progress.
struct Defragmentation {
    began: Instant,
    size_before: u64,
    /// Smallest size of the database so far, and the time for which readers have blocked the steps at that size.
    smallest: (u64, Duration),
    /// End of the last step, if readers have blocked it.
    blocked_at: Option<Instant>,
    waiting: Vec<oneshot::Sender<Result<(), RpcError>>>,
    steps: Steps,
}

impl Defragmentation {
    /// Takes the result of a step. Returns the time for which readers have blocked the steps since the database last shrank.
    /// Each commit of clients lets a few steps move pages, so the waits add up.
    fn count_wait(&mut self, size: u64, is_blocked: bool) -> Duration {
        let (now, (smallest, waited)) = (Instant::now(), &mut self.smallest);
        *waited += std::mem::replace(&mut self.blocked_at, is_blocked.then_some(now))
            .map_or(Duration::ZERO, |at| now - at);
        if size < *smallest {
            (*smallest, *waited) = (size, Duration::ZERO);
        }
        *waited
    }
}

pub(crate) struct Committer {
    shared: Arc<Shared>,
    disk: Arc<DiskSpace>,
    snapshots: Arc<Snapshotter>,
    inbox: Arc<CommitterInbox>,
    to_writer: Arc<Queue<ToWriter>>,
    schedule: CommitSchedule,
    config: Arc<RuntimeConfig>,
    /// Present while the store has compactions to do.
    compaction_steps: Option<Steps>,
    clock: Instant,
    /// The compaction in progress: its start, and the number of removed rows already counted in the metrics.
    compacting: Option<(Instant, u64)>,
    defragmentation: Option<Defragmentation>,
}

impl Committer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        disk: Arc<DiskSpace>,
        snapshots: Arc<Snapshotter>,
        inboxes: &Inboxes,
        config: Arc<RuntimeConfig>,
    ) -> Committer {
        let clock = Instant::now();
        Committer {
            schedule: CommitSchedule::new(config.commit_interval, config.commit_changes),
            shared,
            disk,
            snapshots,
            inbox: inboxes.committer.clone(),
            to_writer: inboxes.writer.clone(),
            config,
            compaction_steps: None,
            clock,
            compacting: None,
            defragmentation: None,
        }
    }

    pub(crate) fn run(mut self) -> Result<(), Fatal> {
        let ended = self.work();
        self.shared.timers.database.lock().cancel();
        let Err(error) = ended else { return Ok(()) };
        let error = self.first_failure(error);
        // The callers of a running defragmentation get an error.
        (self.defragmentation, self.compaction_steps) = (None, None);
        self.shared.set_defragmenting(false);
        let is_poisoned = matches!(error, stanchion_mvcc::Error::Poisoned);
        if !(error.is_damage() || is_poisoned && self.shared.supervision.has_damaged_database()) {
            return self.serve_reads_only(&error);
        }
        self.shared.supervision.report(Damage::Stalled, &error);
        // Dropping a request ends the wait of its caller.
        while !matches!(self.inbox.queue.try_pop(), Some(ToCommitter::Stop)) {
            self.inbox.queue.wait();
        }
        Ok(())
    }

    /// Returns the error that made the store refuse commits, if another thread has met it and reports it soon.
    fn first_failure(&self, error: stanchion_mvcc::Error) -> stanchion_mvcc::Error {
        let until = Instant::now() + FAILURE_WAIT;
        while matches!(error, stanchion_mvcc::Error::Poisoned) && Instant::now() < until {
            self.inbox.queue.wait_until(until);
            if let Some(ToCommitter::Failed(first)) = self.inbox.queue.try_pop() {
                return first;
            }
        }
        error
    }

    /// Commits the database and saves a snapshot file, once for all truncations that wait. A slow disk would otherwise never
    /// catch up with them.
    fn prepare_truncation(&mut self, mut keep_from: u64, mut requests: usize) -> stanchion_mvcc::Result<()> {
        let began = Instant::now();
        for input in std::iter::from_fn(|| self.inbox.queue.try_pop()).collect::<Vec<_>>() {
            match input {
                ToCommitter::Truncate(later) => (keep_from, requests) = (later, requests + 1),
                other => self.inbox.push(other),
            }
        }
        let buffered = self.shared.write_buffer.bytes();
        let (mut truncation, committed) = Truncation::prepare(keep_from, &self.shared.store.now())?;
        self.shared.write_buffer.committed(buffered);
        count(&self.shared.metrics, began, committed);
        tracing::info!(
            local_member_applied_index = truncation.snapshot.metadata.index,
            "triggering snapshot"
        );
        self.begin_write();
        if let Err(error) = truncation.save_file(&self.snapshots) {
            tracing::warn!(%error, "failed to save snapshot");
        }
        // Raft waits for an answer to each request.
        (0..requests).for_each(|_| self.to_writer.push(ToWriter::Truncate(Box::new(truncation.clone()))));
        self.begin_write();
        Ok(())
    }

    fn purge(&self, index: u64) {
        match self.config.retention.purge_snapshots(&self.snapshots, index) {
            Ok(removed) => removed.iter().for_each(|path| tracing::info!(path, "purged")),
            Err(error) => tracing::warn!(%error, "failed to purge snap file"),
        }
        self.begin_write();
    }

    /// Main loop. Returns after `Stop`, when the member is halted, or when the database cannot be written.
    fn work(&mut self) -> stanchion_mvcc::Result<()> {
        // The next truncation answers those that were skipped to keep the log.
        let mut skipped = 0;
        loop {
            self.sleep();
            if self.shared.is_halted() {
                return Ok(());
            }
            self.begin_write();
            // A failed commit cannot be repeated, so a full disk must get the reserve before.
            self.disk.measure(self.shared.store.now().size());
            let input = self.inbox.queue.try_pop();
            let is_short = matches!(input, Some(ToCommitter::Purge(_) | ToCommitter::Changes));
            match input {
                Some(ToCommitter::Truncate(_)) if self.shared.supervision.keeps_log() => skipped += 1,
                Some(ToCommitter::Purge(_)) if self.shared.supervision.keeps_log() => {}
                Some(ToCommitter::Truncate(keep_from)) => {
                    self.prepare_truncation(keep_from, 1 + std::mem::take(&mut skipped))?
                }
                Some(ToCommitter::Purge(index)) => self.purge(index),
                Some(ToCommitter::Defragment(reply)) => self.begin_defragmentation(reply),
                // The code below checks for commits and compactions after every input.
                Some(ToCommitter::Changes | ToCommitter::Compact) | None => {}
                Some(ToCommitter::Failed(error)) => return Err(error),
                Some(ToCommitter::Stop) => return Ok(()),
            }
            // With a slow commit after each input, truncations would fall behind, and the log would fill the memory.
            if is_short && !self.inbox.queue.is_empty() {
                continue;
            }
            let began = Instant::now();
            let (store, buffered) = (self.shared.store.now(), self.shared.write_buffer.bytes());
            let is_due = self.shared.write_buffer.is_due();
            let committed =
                if is_due { store.commit()? } else { self.schedule.step(&store, self.clock.elapsed())? };
            if is_due || committed.is_some() {
                self.shared.write_buffer.committed(buffered);
            }
            count(&self.shared.metrics, began, committed);
            if committed.is_some() && (store.is_compacting() || self.defragmentation.is_some()) {
                // With slow syncs, the next commit would be due at once, and each short step would wait for one.
                self.schedule.begin_interval(self.clock.elapsed());
            }
            if committed.is_some() {
                self.shared.timers.database.lock().synced(self.shared.clock.elapsed());
                self.shared.timers.commits.lock().add(began.elapsed());
            }
            self.begin_write();
            self.compaction_step()?;
            self.defragment_step()?;
            self.shared.timers.database.lock().cancel();
        }
    }

    /// Starts the timer by which the supervisor notices a disk that hangs.
    fn begin_write(&self) {
        self.shared.timers.database.lock().begin(self.shared.clock.elapsed());
    }

    /// Handles a failed write of the database. The store refuses further commits until it is opened again.
    ///
    /// If the disk is full, the only voter continues to serve reads. It stops when there is space, and the next start
    /// applies the entries of the log that the database lacks. Every other member stops at once, so that its clients
    /// use the other members. Returns when the member is stopped.
    fn serve_reads_only(&mut self, error: &stanchion_mvcc::Error) -> Result<(), Fatal> {
        let path = self.shared.store.now().path().to_path_buf();
        let free = disk_space::free(&path).unwrap_or(0);
        let is_only_voter = self.shared.view.read().cluster.voters().count() == 1;
        if !is_only_voter || !disk_space::is_full(error) {
            return Err(Fatal::new("the database cannot be written", error));
        }
        self.shared.disk_is_full.store(true, Ordering::Relaxed);
        tracing::error!(%error, "the disk is full: writes are refused, reads continue; free some space");
        self.shared.supervision.wake();
        loop {
            self.inbox.queue.wait_until(Instant::now() + SPACE_CHECK_INTERVAL);
            if let Some(ToCommitter::Stop) = self.inbox.queue.try_pop() {
                return Ok(());
            }
            let Some(now) = disk_space::free(&path) else { continue };
            self.shared.metrics.server.disk_free.set(i64::try_from(now).unwrap_or(i64::MAX));
            if now >= free + ENOUGH_SPACE {
                let what = "the disk has space again, and the member must restart";
                return Err(Fatal::new(what, format_args!("{now} bytes are free")));
            }
        }
    }

    /// Blocks until there is an input, a commit or a step of a compaction or defragmentation to do. Under
    /// load, it wakes once per commit interval, and the applier need not wake it. After an interval without
    /// changes, the applier wakes it with the next change.
    fn sleep(&mut self) {
        let now = Instant::now();
        let due = self.clock + self.schedule.next();
        let idle = now >= due;
        let awaited = if idle { 1 } else { self.config.commit_changes.max(1) };
        let store = self.shared.store.now();
        // Stored before the changes are counted, so that the applier sees it with the next change.
        self.inbox.wake_at.store(awaited, Ordering::SeqCst);
        if store.pending() >= awaited || self.shared.write_buffer.is_due() {
            return;
        }
        let step = match &self.compaction_steps {
            Some(steps) => Some(steps.next),
            None if store.is_compacting() => Some(now),
            None => self.defragmentation.as_ref().map(|defragmentation| defragmentation.steps.next),
        };
        // A snapshot may replace the store during the wait. Its file must then lose its lock and free its space.
        drop(store);
        match (!idle).then_some(due).into_iter().chain(step).min() {
            Some(until) => self.inbox.queue.wait_until(until),
            None => self.inbox.queue.wait(),
        }
        if idle {
            self.schedule.begin_interval(self.clock.elapsed());
        }
    }

    fn begin_defragmentation(&mut self, reply: oneshot::Sender<Result<(), RpcError>>) {
        // etcd would write a new file, so an operator could take a success for a rescue.
        if self.shared.supervision.has_damaged_database() && !self.shared.store.now().path().exists() {
            let cause = "its file is deleted, and a defragmentation does not write it again; save a snapshot before the member stops";
            return drop(reply.send(Err(damaged(&cause))));
        }
        let size_before = self.shared.store.now().size();
        let defragmentation = self.defragmentation.get_or_insert_with(|| {
            self.shared.set_defragmenting(true);
            Defragmentation {
                began: Instant::now(),
                size_before,
                smallest: (size_before, Duration::ZERO),
                blocked_at: None,
                waiting: Vec::new(),
                steps: Steps::new(DEFRAGMENTATION_SCALE_MAX),
            }
        });
        defragmentation.waiting.push(reply);
    }

    /// Runs one bounded step of a defragmentation.
    fn defragment_step(&mut self) -> stanchion_mvcc::Result<()> {
        let Some(defragmentation) = &mut self.defragmentation else { return Ok(()) };
        // The compaction frees the pages that the caller wants to return.
        let (store, began) = (self.shared.store.now(), Instant::now());
        if store.is_compacting() || began < defragmentation.steps.next {
            return Ok(());
        }
        let pages = (defragmentation.steps.scale * DEFRAGMENTATION_PAGES) as u64;
        let step = match store.shrink_step(pages.min(step_pages_max(self.disk.free_for_database()))) {
            // The store has reported it, and can still commit.
            Err(error) if error.is_damage() => {
                self.shared.set_defragmenting(false);
                for waiting in self.defragmentation.take().into_iter().flat_map(|it| it.waiting) {
                    let _ = waiting.send(Err(damaged(&error)));
                }
                return Ok(());
            }
            step => step?,
        };
        defragmentation.steps.stepped(began.elapsed(), step.pages_moved > 0);
        if step.pages_moved > 0 {
            // With slow syncs, a commit would be due after each step. Many changes or a full write buffer still cause one.
            self.schedule.begin_interval(self.clock.elapsed());
        }
        let timed_out =
            defragmentation.count_wait(store.size(), step.waits_for_readers) > READERS_MAX && !step.done;
        if !step.done && !timed_out {
            return Ok(());
        }
        if let Some(defragmentation) = self.defragmentation.take() {
            self.end_defragmentation(defragmentation, timed_out);
        }
        Ok(())
    }

    fn end_defragmentation(&self, defragmentation: Defragmentation, timed_out: bool) {
        let took = defragmentation.began.elapsed();
        self.shared.metrics.backend.defrag_duration.observe(took.as_secs_f64());
        self.shared.set_defragmenting(false);
        let store = self.shared.store.now();
        let (size_before, size_after, size_in_use) =
            (defragmentation.size_before, store.size(), store.size_in_use());
        if timed_out {
            tracing::warn!(
                ?took,
                size_before,
                size_after,
                size_in_use,
                "a running snapshot blocks the defragmentation"
            );
        } else {
            tracing::info!(?took, size_before, size_after, size_in_use, "finished defragmenting directory");
        }
        for waiting in defragmentation.waiting {
            // Fails if the caller no longer waits.
            let _ = waiting.send(if timed_out { Err(refusal::DEFRAGMENTATION_BLOCKED) } else { Ok(()) });
        }
    }

    /// Runs a step of a compaction if one is due.
    fn compaction_step(&mut self) -> stanchion_mvcc::Result<()> {
        let store = self.shared.store.now();
        let steps = self.compaction_steps.take();
        if !store.is_compacting() {
            return Ok(());
        }
        let mut steps = steps.unwrap_or_else(|| Steps::new(COMPACTION_SCALE_MAX));
        let began = Instant::now();
        if began >= steps.next {
            if store.has_late_compaction() {
                steps.hurry();
            }
            let rows = self.config.compaction_batch.unwrap_or(steps.scale * COMPACTION_ROWS);
            let has_removed = self.compact(&store, rows)?;
            steps.stepped(began.elapsed(), has_removed);
            if has_removed {
                // The step has also committed the changes of clients.
                self.schedule.begin_interval(self.clock.elapsed());
            }
            steps.next = self.config.compaction_pause.map_or(steps.next, |pause| Instant::now() + pause);
        }
        self.compaction_steps = store.is_compacting().then_some(steps);
        Ok(())
    }

    /// Removes up to `rows` rows. Returns whether there were any.
    fn compact(&mut self, store: &Store, rows: usize) -> stanchion_mvcc::Result<bool> {
        let began = Instant::now();
        let step = match store.compaction_step_within(rows, step_bytes_max(self.disk.free_for_database())) {
            // The store has reported it, and ends the compaction.
            Err(error) if error.is_damage() => return Ok(false),
            step => step?,
        };
        let families = &self.shared.metrics.debugging;
        let (CompactionStep::Working(progress) | CompactionStep::Finished(progress)) = step else {
            return Ok(false);
        };
        families.compaction_pause.observe(millis(began.elapsed()));
        let (since, counted) = self.compacting.unwrap_or((began, 0));
        families.compaction_keys.inc_by(progress.rows_removed.saturating_sub(counted));
        self.compacting = Some((since, progress.rows_removed));
        if matches!(step, CompactionStep::Finished(_)) {
            self.compacting = None;
            families.compaction_duration.observe(millis(since.elapsed()));
            let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            families.compaction_last.set(unix.as_secs().cast_signed());
            tracing::info!(
                compact_revision = progress.revision,
                took = ?since.elapsed(),
                rows_removed = progress.rows_removed,
                "finished scheduled compaction"
            );
        }
        Ok(progress.rows_removed > counted)
    }
}

/// Commits immediately, for callers that need all applied entries in the database file.
pub(crate) fn commit_now(store: &Store, metrics: &Metrics) -> stanchion_mvcc::Result<()> {
    let began = Instant::now();
    count(metrics, began, store.commit()?);
    Ok(())
}

fn count(metrics: &Metrics, began: Instant, committed: Option<Committed>) {
    if committed.is_some() {
        metrics.backend.commit_duration.observe(began.elapsed().as_secs_f64());
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
