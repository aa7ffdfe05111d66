//! The log writer: appends entries to the WAL. One `fdatasync` covers all entries that arrived during the
//! previous one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_replica::consensus::AppendWork;
use stanchion_replica::member::{LogError, LogWriter};
use stanchion_sync::Queue;

use crate::inboxes::{CommitterInbox, ToApplier, ToCommitter, ToRaft, ToWriter};
use crate::runtime::raft::thread::RaftPipeline;
use crate::shared::{Fatal, Shared, Step};

/// The log with the threads that wait for its results.
pub(crate) struct LogThread {
    pub(crate) writer: LogWriter,
    pub(crate) raft: Arc<RaftPipeline>,
    pub(crate) to_applier: Arc<Queue<ToApplier>>,
    pub(crate) to_committer: Arc<CommitterInbox>,
    pub(crate) shared: Arc<Shared>,
}

/// Syncs that take longer are logged as a warning.
const SLOW_SYNC: Duration = Duration::from_secs(1);

impl LogThread {
    /// Main loop of the log writer's thread. An error is fatal: after a failed sync, the content of the file is unknown.
    pub(crate) fn run(mut self, inbox: &Queue<ToWriter>) -> Result<(), Fatal> {
        loop {
            let first = inbox.pop();
            let gathered = std::iter::once(first).chain(std::iter::from_fn(|| inbox.try_pop()));
            if self.shared.is_halted() {
                return Ok(());
            }
            if !self.write(gathered).map_err(|error| Fatal::new("the log cannot be written", error))? {
                break;
            }
        }
        if let Err(error) = self.writer.close() {
            tracing::error!(%error, "the log could not be closed");
        }
        Ok(())
    }

    /// Processes a batch of inputs. Returns `false` after `Stop`.
    fn write(&mut self, gathered: impl Iterator<Item = ToWriter>) -> Result<bool, LogError> {
        let mut writes = Vec::new();
        let mut truncations = Vec::new();
        let mut renewed = None;
        let mut go_on = true;
        for input in gathered {
            match input {
                ToWriter::Append(more) => writes.extend(more),
                ToWriter::Truncate(truncation) => truncations.push(truncation),
                ToWriter::RenewSnapshot(snapshot) => renewed = Some(snapshot),
                ToWriter::Stop => go_on = false,
            }
        }
        self.shared.traced_writes.reach(Step::Taken, writes.iter().flat_map(AppendWork::entries));
        let durable = self.make_durable(writes)?;
        self.shared.traced_writes.reach(Step::Synced, durable.iter().flat_map(AppendWork::entries));
        // A halted member may not have installed a snapshot among the writes, so no file may be removed.
        if self.shared.is_halted() {
            return Ok(go_on);
        }
        self.report(durable);
        self.shared.timers.log.lock().begin(self.shared.clock.elapsed());
        self.writer.cut_if_due()?;
        for truncation in truncations {
            if let Some(removed) = self.writer.truncate(&truncation)? {
                let index = truncation.snapshot.metadata.index;
                tracing::info!(snapshot_index = index, "saved snapshot to disk");
                tracing::debug!(compact_index = truncation.keep_from, "compacted Raft logs");
                removed.iter().for_each(|path| tracing::info!(path, "purged"));
                self.to_committer.push(ToCommitter::Purge(index));
            }
            self.raft.offer(ToRaft::Truncated(truncation));
        }
        if let Some(snapshot) = renewed {
            self.writer.renew_snapshot(&snapshot)?;
        }
        self.shared.timers.log.lock().cancel();
        Ok(go_on)
    }

    /// Appends `writes`, and syncs the file if necessary.
    fn make_durable(&mut self, writes: Vec<AppendWork>) -> Result<Vec<AppendWork>, LogError> {
        let began = Instant::now();
        let (segment, offset) = self.writer.tail();
        self.shared.timers.log.lock().begin(began - self.shared.clock);
        self.writer.write(writes)?;
        if self.writer.written().is_empty() {
            return Ok(Vec::new());
        }
        self.shared.metrics.wal.write_duration.observe(began.elapsed().as_secs_f64());
        if self.writer.needs_sync() {
            self.sync()?;
        }
        self.shared.timers.log.lock().cancel();
        let (last, end) = self.writer.tail();
        if last == segment {
            self.shared.metrics.wal.write_bytes.add(end.saturating_sub(offset).cast_signed());
        }
        let durable = self.writer.take_durable();
        durable.iter().for_each(|write| self.install(write));
        Ok(durable)
    }

    fn report(&self, durable: Vec<AppendWork>) {
        if !durable.is_empty() {
            self.raft.offer_through(ToRaft::Written(durable));
        }
    }

    fn sync(&mut self) -> Result<(), LogError> {
        let began = Instant::now();
        self.writer.sync()?;
        let took = began.elapsed();
        self.shared.timers.log.lock().synced(began + took - self.shared.clock);
        self.shared.metrics.wal.fsync_duration.observe(took.as_secs_f64());
        if took > SLOW_SYNC {
            tracing::warn!(?took, expected_duration = ?SLOW_SYNC, "slow fdatasync");
        }
        Ok(())
    }

    /// Waits until the applier has installed the snapshot, if `write` contains one. Raft is notified
    /// afterwards, because the next committed entries apply to the snapshot's state.
    fn install(&self, write: &AppendWork) {
        let Some(snapshot) = write.snapshot() else { return };
        let done = Arc::new(Queue::new());
        self.to_applier.push(ToApplier::Install { snapshot: Box::new(snapshot.clone()), done: done.clone() });
        done.pop();
    }
}
