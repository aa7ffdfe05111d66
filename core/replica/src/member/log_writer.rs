//! The log side of a member: writes the log and the snapshot files in an order that survives crashes.
//!
//! A crash between any two records leaves a directory that Stanchion and etcd can start from.

use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{Committed, Store};
use stanchion_raft::Snapshot;
use stanchion_snap::Snapshotter;
use stanchion_wal::{EntryRef, HardState, SnapshotMark, Wal};

use crate::consensus::{AppendWork, Truncation};
use crate::is_mutant;
use crate::repair::LogEnd;
use crate::snapshot::{of_image, save_file};

impl Truncation {
    /// Commits the store before the log is truncated. `keep_from` comes from
    /// [`Outputs::truncate_before`](crate::consensus::Outputs::truncate_before).
    ///
    /// # Errors
    /// The database cannot be written: the member must stop.
    pub fn prepare(keep_from: u64, store: &Store) -> stanchion_mvcc::Result<(Truncation, Option<Committed>)> {
        let committed = store.commit()?;
        Ok((Truncation { keep_from, snapshot: of_image(&store.read())?, has_file: false }, committed))
    }

    /// Saves the snapshot file. It lies on the disk of the database, for which the log must not wait.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn save_file(&mut self, snapshots: &Snapshotter) -> Result<(), stanchion_snap::Error> {
        save_file(snapshots, &self.snapshot)?;
        self.has_file = true;
        Ok(())
    }
}

/// A failed write of the log or of a snapshot file. The member must stop, because the content of the file is unknown.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// Error of the log.
    #[error(transparent)]
    Wal(#[from] stanchion_wal::Error),
    /// Error of a snapshot file.
    #[error(transparent)]
    Snapshot(#[from] stanchion_snap::Error),
}

/// Number of files that are kept; 0 = all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Log segments (`--max-wals`).
    pub segments: usize,
    /// Snapshot files (`--max-snapshots`).
    pub snapshots: usize,
}

impl Retention {
    /// Removes the snapshot files and received databases that the durable record at `index` makes obsolete. Returns their names.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn purge_snapshots(
        &self,
        files: &Snapshotter,
        index: u64,
    ) -> Result<Vec<String>, stanchion_snap::Error> {
        Ok([files.purge_up_to(index, self.snapshots)?, files.remove_databases_below(index)?].concat())
    }
}

/// The log and the snapshot files, with the writes that are not acknowledged yet.
///
/// Call [`write`](Self::write), then [`sync`](Self::sync) if [`needs_sync`](Self::needs_sync), then
/// [`take_durable`](Self::take_durable).
///
/// # Errors
/// After a [`LogError`], the member must stop.
#[derive(Debug)]
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    wal: Wal,
    snapshots: Arc<Snapshotter>,
    retention: Retention,
    /// Index of the newest snapshot record written since the start.
    snapshot_index: u64,
    /// Writes that are in the log and may not be durable.
    written: Vec<AppendWork>,
    end: Option<LogEnd>,
}

impl LogWriter {
    /// Creates a log writer for an open log.
    #[must_use]
    pub fn new(
        disk: Arc<dyn Disk>,
        wal: Wal,
        snapshots: Arc<Snapshotter>,
        retention: Retention,
    ) -> LogWriter {
        LogWriter { disk, wal, snapshots, retention, snapshot_index: 0, written: Vec::new(), end: None }
    }

    /// Records the end of the log after each sync.
    #[must_use]
    pub fn with_end(self, end: Option<LogEnd>) -> LogWriter {
        LogWriter { end, ..self }
    }

    /// Appends writes to the log.
    ///
    /// A leader's snapshot is durable at once, in etcd's order: the snapshot file, its record in the log, the
    /// hard state. The snapshot record is valid only with the hard state. The snapshot's database must have
    /// been received before.
    pub fn write(&mut self, writes: Vec<AppendWork>) -> Result<(), LogError> {
        for write in writes {
            self.append(&write)?;
            self.written.push(write);
        }
        Ok(())
    }

    fn append(&mut self, write: &AppendWork) -> Result<(), LogError> {
        if let Some(snapshot) = write.snapshot() {
            self.save_snapshot(snapshot)?;
        }
        let entries: Vec<EntryRef<'_>> = write.entries().iter().map(EntryRef::from).collect();
        let mut state = HardState::from(write.hard_state().unwrap_or_default());
        // Raft's commit index may be older than the one that `truncate` has recorded. Writing it would
        // invalidate the newest snapshot record, and the previous one is gone.
        if write.hard_state().is_some() {
            state.commit = state.commit.max(self.wal.hard_state().commit);
        }
        self.wal.append(&state, &entries)?;
        if write.snapshot().is_some() {
            // A hard state that only raises the commit index requests no sync. Here it must be durable,
            // because the response tells the leader that the snapshot is safe.
            self.sync()?;
        }
        Ok(())
    }

    /// Whether an acknowledgement waits for a sync. A new commit index alone needs none.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.wal.needs_sync() && self.written.iter().any(AppendWork::is_awaited)
    }

    /// Makes all writes durable.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.wal.sync()?;
        self.record_end();
        Ok(())
    }

    /// Records the end of the log, which must be durable.
    fn record_end(&self) {
        if let Some(end) = &self.end {
            end.record(&self.wal);
        }
    }

    /// Writes that are in the log and not taken yet.
    pub fn written(&self) -> &[AppendWork] {
        &self.written
    }

    /// Returns the writes for [`Consensus::handle_written`](crate::consensus::Consensus::handle_written).
    ///
    /// If one contains a snapshot, [install](super::StateMachine::install) its database first: the next
    /// committed entries apply to it. If a crash comes first, the next start installs it.
    pub fn take_durable(&mut self) -> Vec<AppendWork> {
        std::mem::take(&mut self.written)
    }

    /// Starts the next segment of the log if the current one is full. Call it after the acknowledgements.
    pub fn cut_if_due(&mut self) -> Result<(), LogError> {
        Ok(self.wal.cut_if_due()?)
    }

    /// Name of the current segment, and the offset of the next record in bytes.
    #[must_use]
    pub fn tail(&self) -> (stanchion_wal::SegmentName, u64) {
        self.wal.tail()
    }

    /// Writes the snapshot record, then removes obsolete log segments. Call [`Retention::purge_snapshots`] and
    /// [`Consensus::handle_truncated`](crate::consensus::Consensus::handle_truncated) afterwards.
    ///
    /// A truncation that a leader's snapshot has overtaken is ignored. A start would otherwise take its record
    /// for the newest one and stop before the commit index.
    ///
    /// Returns the names of the removed files, or `None` if the truncation was ignored.
    pub fn truncate(&mut self, truncation: &Truncation) -> Result<Option<Vec<String>>, LogError> {
        let index = truncation.snapshot.metadata.index;
        if index <= self.snapshot_index {
            return Ok(None);
        }
        let mut removed = Vec::new();
        self.record_commit(index)?;
        match truncation.has_file {
            true => self.record_snapshot(&truncation.snapshot)?,
            false => self.save_snapshot(&truncation.snapshot)?,
        }
        self.wal.release_to(truncation.keep_from)?;
        if self.retention.segments > 0 {
            match stanchion_wal::purge(&*self.disk, self.wal.dir(), self.retention.segments) {
                // Somebody has deleted the segments. That is reported as damage, and the majority may need this member.
                Err(stanchion_wal::Error::NotALog { .. }) => {}
                segments => removed.extend(segments?.iter().map(ToString::to_string)),
            }
        }
        Ok(Some(removed))
    }

    /// Writes a snapshot file in place of a damaged one, with its record. `snapshot` describes the committed database.
    pub fn renew_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), LogError> {
        // The database may be ahead of the log, which raft continues at its own end.
        if !(self.snapshot_index..=self.wal.last_index()).contains(&snapshot.metadata.index) {
            return Ok(());
        }
        self.record_commit(snapshot.metadata.index)?;
        self.save_snapshot(snapshot)
    }

    /// The numbers of files that are kept.
    #[must_use]
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Closes the log.
    pub fn close(mut self) -> Result<(), LogError> {
        if self.end.is_some() {
            self.sync()?;
        }
        Ok(self.wal.close()?)
    }

    /// Raises the recorded commit index to `index`. A snapshot record is valid only if a hard state covers
    /// its entry. After a power cut the recorded commit index may be behind the database, and raft does not
    /// write it again.
    fn record_commit(&mut self, index: u64) -> Result<(), LogError> {
        let state = self.wal.hard_state();
        if state.commit < index && !is_mutant!(SnapshotRecordWithoutCommit) {
            self.wal.append(&HardState { commit: index, ..state }, &[])?;
        }
        Ok(())
    }

    /// Saves the snapshot file, then its record in the log. Every valid record thus has a file.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), LogError> {
        save_file(&self.snapshots, snapshot)?;
        self.record_snapshot(snapshot)
    }

    fn record_snapshot(&mut self, Snapshot { metadata, .. }: &Snapshot) -> Result<(), LogError> {
        self.wal.save_snapshot(&SnapshotMark::from(metadata))?;
        self.record_end();
        self.snapshot_index = metadata.index;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use stanchion_disk::SimDisk;
    use stanchion_raft::{Entry, HardState as RaftState, SnapshotMetadata};
    use stanchion_wal::{Options, valid_snapshots};

    use super::*;

    const WAL: &str = "/wal";

    /// A log with five entries of term 1, two of them committed.
    fn log(disk: &Arc<dyn Disk>) -> LogWriter {
        let wal = Wal::create(disk.clone(), Path::new(WAL), b"", Options::default()).unwrap();
        let snapshots = Arc::new(Snapshotter::open(disk.clone(), Path::new("/snap")).unwrap().0);
        let mut log = LogWriter::new(disk.clone(), wal, snapshots, Retention::default());
        let entry = |index| Entry { term: 1, index, ..Entry::default() };
        log.write(vec![AppendWork::of((1..=5).map(entry).collect(), committed(2))]).unwrap();
        log.sync().unwrap();
        log
    }

    fn committed(commit: u64) -> RaftState {
        RaftState { term: 1, vote: 1, commit }
    }

    fn snapshot(index: u64) -> Snapshot {
        let metadata = SnapshotMetadata { index, term: 1, ..SnapshotMetadata::default() };
        Snapshot { metadata, ..Snapshot::default() }
    }

    fn truncation(index: u64) -> Truncation {
        Truncation { keep_from: index, snapshot: snapshot(index), has_file: false }
    }

    fn last_snapshot_record(disk: Arc<dyn Disk>) -> Option<u64> {
        valid_snapshots(disk, Path::new(WAL)).unwrap().last().map(|mark| mark.index)
    }

    /// The log writer may still hold an older hard state when `truncate` writes a newer one.
    #[test]
    fn an_older_commit_index_after_a_truncation_keeps_its_snapshot_record_valid() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let mut log = log(&disk);
        log.truncate(&truncation(4)).unwrap();
        log.write(vec![AppendWork::of(Vec::new(), committed(3))]).unwrap();
        log.close().unwrap();
        assert_eq!(last_snapshot_record(disk), Some(4));
    }

    #[test]
    fn a_truncation_with_its_file_needs_only_the_disk_of_the_log() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let (mut log, mut all) = (log(&disk), [2, 3, 4].map(truncation));
        all.iter_mut().for_each(|it| it.save_file(&log.snapshots).unwrap());
        let removed = Retention { segments: 1, snapshots: 1 }.purge_snapshots(&log.snapshots, 3).unwrap();
        assert_eq!(removed, ["0000000000000001-0000000000000002.snap"]);
        disk.remove_dir_all(Path::new("/snap")).unwrap();
        log.truncate(&all[2]).unwrap();
        log.close().unwrap();
        assert_eq!(last_snapshot_record(disk), Some(4));
    }

    /// A truncation may wait for the log writer while a leader's snapshot replaces the log.
    #[test]
    fn a_truncation_before_a_leaders_snapshot_is_ignored() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let mut log = log(&disk);
        log.write(vec![AppendWork::of_snapshot(snapshot(9), committed(9))]).unwrap();
        log.truncate(&truncation(4)).unwrap();
        log.close().unwrap();
        assert_eq!(last_snapshot_record(disk), Some(9));
    }
}
