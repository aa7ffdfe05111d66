//! The writer of the log: append, sync, start of new segments, release of old ones.
//!
//! This module determines the order of disk operations. Module `record` encodes the records, and `open` creates and
//! opens logs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, File};

use crate::end::DurableEnd;
use crate::entry::EntryRef;
use crate::error::{Error, Result};
use crate::frame::put_frame;
use crate::held::Held;
use crate::job::{self, Failure, Job, Running, SyncDone, SyncJob, Write, Written};
use crate::name::SegmentName;
use crate::open::Options;
use crate::order::Order;
use crate::pipeline::Pipeline;
use crate::record::{HardState, Kind, SnapshotMark};
use crate::records::{Bookmark, Position};
use crate::zeros::Zeros;

/// Number of buffered bytes at which they are written to the file without a sync (512 KiB). The buffer then stays in
/// the CPU caches.
const FLUSH_LEN: usize = 512 << 10;

/// Maximum capacity of a kept write buffer in bytes (4 MiB). A larger one, caused by a large record, is freed.
const BUFFER_KEEP_MAX: usize = 4 << 20;

/// The next segment is preallocated when 1/4 of the current one is written. This is early enough to be ready in time.
/// It is late enough that a rarely written log does not take the space of two segments.
const PREPARE_SHARE: u64 = 4;

/// Reserved bytes behind the entries. They take a hard state, and on a full disk the records that free old segments.
const SPARE_LEN: u64 = 256;

/// A segment without reserved space grows by 1/64 of its usual size more than necessary.
const GROWTH_SHARE: u64 = 64;

/// A write-ahead log that is open for appending.
///
/// # Durability
///
/// [`append`](Wal::append) encodes records into memory. [`sync`](Wal::sync) makes all appended records durable with
/// one write and one `fdatasync`. [`save`](Wal::save) combines both, and syncs under the same conditions as etcd.
/// Dropping the log discards unsynced records, like a crash; [`close`](Wal::close) syncs first.
///
/// # After an error
///
/// | error | records appended before | the failed call | the handle |
/// |---|---|---|---|
/// | [`Error::NoSpace`], [`Error::Io`] from a write or a preallocation | kept, written by the next successful `sync` | see the call | usable |
/// | a failed sync or rename, or another error that leaves the file unknown | synced records are safe | unknown until the log is reopened | returns [`Error::Poisoned`] from now on |
/// | [`Error::Order`], [`Error::StateWithoutTerm`], [`Error::InvalidRecord`] | kept | had no effect | usable |
///
/// # Invariants
///
/// The file of the last segment contains valid records up to `written`. `pending` continues there, and only zeros or
/// unwritten space follow. `crc` is the CRC after `pending`.
#[derive(Debug)]
pub struct Wal {
    pub(crate) disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    metadata: Bytes,
    /// The last appended hard state; empty if there is none.
    state: HardState,
    pub(crate) order: Order,
    /// Index of the newest snapshot whose record is durable.
    snapshot: u64,
    /// Buffer of [`Wal::admit`], kept to avoid allocations.
    order_after: Order,
    crc: u32,
    /// The last of these segments is being written.
    pub(crate) held: Held,
    /// Offset up to which the last segment has space on the disk.
    reserved: u64,
    /// Encoded records that are not in the file yet.
    pending: Vec<u8>,
    /// Offset of `pending` in the file of the last segment.
    written: u64,
    /// Value of `written` at the last successful sync.
    synced: u64,
    /// Zeros behind the log in the file of the last segment.
    zeros: Zeros,
    /// An empty buffer to exchange with `pending`.
    spare: Vec<u8>,
    /// Whether a record that must be durable was appended since the last sync.
    needs_sync: bool,
    /// Whether data was written to the file since the last sync.
    dirty: bool,
    /// The [`SyncJob`] that was handed out, until its result is processed.
    job: Option<Running>,
    /// Identifies this log in its jobs.
    id: Arc<()>,
    /// The first error that left a file in an unknown state.
    poison: Option<String>,
    pipeline: Pipeline,
}

/// The initial state of a [`Wal`].
pub(crate) struct Start {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    pub(crate) metadata: Bytes,
    pub(crate) state: HardState,
    pub(crate) order: Order,
    pub(crate) crc: u32,
    pub(crate) held: Held,
    pub(crate) written: u64,
}

impl Wal {
    pub(crate) fn start(start: Start) -> Result<Self> {
        let path = start.dir.join(start.held.last_name().to_string());
        Ok(Self {
            reserved: start.held.last_file().len().map_err(|e| Error::io("read the length of", &path, e))?,
            pipeline: Pipeline::start(Arc::clone(&start.disk), &start.dir, start.options)?,
            disk: start.disk,
            dir: start.dir,
            options: start.options,
            metadata: start.metadata,
            state: start.state,
            snapshot: start.order.snapshot(),
            order_after: start.order.clone(),
            order: start.order,
            crc: start.crc,
            held: start.held,
            pending: Vec::new(),
            written: start.written,
            synced: start.written,
            zeros: Zeros::new(start.written),
            spare: Vec::new(),
            needs_sync: false,
            dirty: false,
            job: None,
            id: Arc::default(),
            poison: None,
        })
    }

    /// The directory of the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The metadata that was passed at the creation of the log.
    #[must_use]
    pub fn metadata(&self) -> &Bytes {
        &self.metadata
    }

    /// The last appended hard state; empty if there is none.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.state
    }

    /// Index of the last appended entry, or of the snapshot from which the log continues.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.order.next() - 1
    }

    /// The current segment, and the offset of the next record in it, in bytes.
    #[must_use]
    pub fn tail(&self) -> (SegmentName, u64) {
        (self.held.last_name(), self.written + self.pending.len() as u64)
    }

    /// The place before the next appended record. [`Records::open_at`](crate::Records::open_at) reads from there after a sync.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        let (segment, offset) = self.tail();
        Bookmark { position: Position { segment, offset }, crc: Some(self.crc) }
    }

    /// The end of the appended records. It is durable after a [`sync`](Wal::sync), and after the opening.
    #[must_use]
    pub fn end(&self) -> DurableEnd {
        let (name, offset) = self.tail();
        let (crc, state, metadata) = (self.crc, self.state, self.metadata.clone());
        DurableEnd { place: (name.seq, offset), crc, last_index: self.last_index(), state, metadata }
    }

    /// Whether unsynced records must be durable before other nodes or clients rely on them: an entry, a snapshot
    /// record, or a hard state with a new term or vote. A hard state with only a new commit index can wait for the
    /// next sync.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.needs_sync
    }

    /// Appends entries, and the hard state unless it is empty. They stay in memory until [`Wal::sync`].
    ///
    /// The index of an entry may be at most [`Wal::last_index`] + 1. A lower index replaces that entry and all later
    /// ones. If the current segment is full, a new one is started first.
    ///
    /// # Errors
    /// [`Error::Order`], [`Error::StateWithoutTerm`], [`Error::InvalidRecord`], [`Error::Poisoned`], [`Error::NoSpace`], or
    /// another error of starting a new segment. The call has no effect in these cases.
    pub fn append(&mut self, state: &HardState, entries: &[EntryRef<'_>]) -> Result<()> {
        self.check_usable()?;
        self.check_state(state)?;
        self.admit(state, entries)?;
        self.cut_if_due()?;
        self.reserve(entries)?;
        std::mem::swap(&mut self.order, &mut self.order_after);
        for entry in entries {
            entry.put(&mut self.pending, &mut self.crc);
            if self.pending.len() >= FLUSH_LEN && self.job.is_none() && self.poison.is_none() {
                // This early write is optional. After an error the records stay in the buffer, and the next sync
                // reports the error.
                let _ = self.flush();
            }
        }
        self.needs_sync |= !entries.is_empty();
        self.put_state(state);
        Ok(())
    }

    /// Ensures that the segment has space for `entries` and the spare bytes. Records that wait for space would keep the log from
    /// recording a snapshot, and so from freeing any.
    pub(crate) fn reserve(&mut self, entries: &[EntryRef<'_>]) -> Result<()> {
        let needed = self.tail().1 + entries.iter().map(EntryRef::frame_len_max).sum::<u64>() + SPARE_LEN;
        if needed > self.reserved {
            let end = needed + self.options.segment_size / GROWTH_SHARE;
            let allocated = self.held.last_file().allocate(self.reserved, end - self.reserved);
            allocated.map_err(|e| Error::io("preallocate", &self.tail_path(), e))?;
            self.reserved = end;
        }
        Ok(())
    }

    /// Makes all appended records durable, with at most one write and one `fdatasync`. Completes a [`SyncJob`] first, if
    /// one is under way.
    ///
    /// # Errors
    /// If the write fails ([`Error::NoSpace`]), all records are kept and `sync` can be repeated. After a failed
    /// `fdatasync` the handle is poisoned.
    pub fn sync(&mut self) -> Result<()> {
        self.settle()?;
        self.take_write().map_or(Ok(()), |write| self.process(write.run()))
    }

    /// Appends records like [`Wal::append`], and calls [`Wal::sync`] if they include an entry or a new term or vote. A
    /// new commit index alone does not cause a sync; it is written with the next one.
    ///
    /// # Errors
    /// Those of the two methods.
    pub fn save(&mut self, state: &HardState, entries: &[EntryRef<'_>]) -> Result<()> {
        self.append(state, entries)?;
        if self.needs_sync { self.sync() } else { Ok(()) }
    }

    /// Appends the record of a snapshot and syncs. The snapshot itself must already be durable. If the log ends before
    /// the snapshot, it continues after it. If it has that entry with another term, the snapshot replaces all entries, like that of
    /// a raft leader.
    ///
    /// # Errors
    /// Those of [`Wal::append`] and [`Wal::sync`]. [`Error::InvalidRecord`] for another term that no leader can have sent: the entry
    /// is committed, or the log has seen no election.
    pub fn save_snapshot(&mut self, mark: &SnapshotMark) -> Result<()> {
        self.settle()?;
        self.check_mark(mark).map_err(|reason| Error::InvalidRecord {
            record: "snapshot",
            index: mark.index,
            reason,
        })?;
        match self.cut_if_due() {
            // The record fits into the spare bytes, and lets the caller remove segments.
            Err(error) if error.is_no_space() => {}
            cut => cut?,
        }
        self.put_snapshot(mark)
    }

    fn check_mark(
        &self,
        &SnapshotMark { index, term, .. }: &SnapshotMark,
    ) -> std::result::Result<(), &'static str> {
        if i64::try_from(index).is_err() {
            return Err("an index has at most 63 bits");
        }
        if self.order.term_at(index).is_none_or(|own| own == term) {
            return Ok(());
        }
        if index == self.order.base() {
            return Err("the log continues from this index with another term");
        }
        let has_leaders = self.order.known_term() > 1 || self.state.vote != 0;
        let may_replace = has_leaders && term > 0 && index > self.state.commit;
        if index < self.last_index() && !may_replace {
            return Err(
                "its term is not that of this entry, so it would drop the later ones; pass the entry's term",
            );
        }
        Ok(())
    }

    /// Appends the record of a snapshot to the current segment, and syncs.
    pub(crate) fn put_snapshot(&mut self, mark: &SnapshotMark) -> Result<()> {
        put_frame(&mut self.pending, &mut self.crc, Kind::Snapshot, &mark.encode(), Some(&[]));
        self.order.install(mark.index, mark.term);
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::MarkNotSynced) {
            self.snapshot = self.order.snapshot();
            return Ok(());
        }
        self.needs_sync = true;
        self.sync()?;
        self.snapshot = self.order.snapshot();
        Ok(())
    }

    /// Ends the current segment and starts the next one, regardless of the size. On return, all appended records are
    /// durable.
    ///
    /// # Errors
    /// [`Error::NoSpace`] if there is no space for the next segment. No data is lost, the current segment stays in
    /// use, and the call can be repeated. After a failed sync or rename the handle is poisoned.
    pub fn cut(&mut self) -> Result<()> {
        self.settle()?;
        self.flush()?;
        let next = self.pipeline.take()?;
        if let Err(error) = self.finish_tail() {
            self.pipeline.put_back(next);
            return Err(error);
        }

        let mut head = Vec::new();
        let mut crc = self.crc;
        put_frame(&mut head, &mut crc, Kind::Crc, &[], None);
        put_frame(&mut head, &mut crc, Kind::Metadata, &self.metadata, Some(&[]));
        if !self.state.is_empty() {
            put_frame(&mut head, &mut crc, Kind::State, &self.state.encode(), Some(&[]));
        }
        let name = SegmentName { seq: self.held.last_name().seq + 1, index: self.order.next() };
        if let Err(error) = self.publish(&*next, &head, name) {
            // The file may contain a part of this head, so the next attempt needs a new file.
            self.pipeline.discard();
            return Err(error);
        }
        self.crc = crc;
        self.written = head.len() as u64;
        self.synced = self.written;
        self.zeros.restart(self.written);
        self.reserved = self.options.segment_size;
        self.held.push(name, next);
        Ok(())
    }

    /// Starts a new segment if the current one is full. While a [`SyncJob`] is running, this is postponed.
    ///
    /// [`Wal::append`] does this automatically. If a job is always running during appends, call this method between
    /// two jobs.
    ///
    /// # Errors
    /// Those of [`Wal::cut`].
    pub fn cut_if_due(&mut self) -> Result<()> {
        let full = self.written + self.pending.len() as u64 >= self.options.segment_size;
        if full && !self.is_syncing() { self.cut() } else { Ok(()) }
    }

    /// Ensures that the next segment is preallocated. With [`Prepare::OnDemand`](crate::Prepare::OnDemand), call this
    /// to avoid a delay at the start of the next segment.
    ///
    /// # Errors
    /// [`Error::NoSpace`], or an error of the file system. The log is not affected.
    pub fn prepare_next(&mut self) -> Result<()> {
        self.pipeline.prepare()
    }

    /// Releases the segments that are not needed for a replay from `index` on, so that [`purge`](crate::purge) can
    /// remove them. The segment that contains `index` stays.
    ///
    /// The log opens only at a snapshot, so the entries after the newest [saved](Wal::save_snapshot) one stay too, whatever `index` is.
    /// [`Wal::discard_before`] needs no snapshot.
    ///
    /// # Errors
    /// Errors of the file system; [`Error::Poisoned`].
    pub fn release_to(&mut self, index: u64) -> Result<()> {
        self.check_usable()?;
        let index = index.min(self.snapshot.min(self.order.snapshot()).saturating_add(1));
        self.held.release_before(&*self.disk, &self.dir, index)?;
        self.order.forget_before(index);
        Ok(())
    }

    /// The segments that this log has not released, oldest first.
    pub fn held_segments(&self) -> impl Iterator<Item = SegmentName> + '_ {
        self.held.names()
    }

    /// Creates a job that makes all appended records durable. Another thread can run it while this one continues to
    /// append. Returns `None` if there is nothing to do.
    ///
    /// The records are durable only after the job was run and its result was passed to [`Wal::finish_sync`]. Calls that sync
    /// by themselves are possible meanwhile: they wait for the job, or do its work if it has not started. So does this
    /// method if the previous job or its result was dropped.
    ///
    /// # Errors
    /// [`Error::SyncInFlight`] while another job is running; [`Error::Poisoned`].
    pub fn begin_sync(&mut self) -> Result<Option<SyncJob>> {
        self.check_usable()?;
        if self.is_syncing() {
            return Err(Error::SyncInFlight);
        }
        self.settle()?;
        Ok(self.take_write().map(|write| {
            let (own, job) = Job::begin(&self.id, write);
            self.job = Some(Running(own));
            job
        }))
    }

    /// Completes the job that was handed out, if there is one, and checks that the log is usable.
    fn settle(&mut self) -> Result<()> {
        // After a failed write, the records are back in the buffer, and the caller writes them with its own.
        let _ = self.finish_job();
        self.check_usable()
    }

    fn finish_job(&mut self) -> Result<()> {
        self.job.take().map_or(Ok(()), |job| self.process(job.0.take()))
    }

    /// Takes the records that are not durable yet. Returns `None` if there are none.
    fn take_write(&mut self) -> Option<Write> {
        if self.pending.is_empty() && !self.dirty {
            return None;
        }
        let bytes = std::mem::replace(&mut self.pending, std::mem::take(&mut self.spare));
        let offset = self.written;
        self.written += bytes.len() as u64;
        self.needs_sync = false;
        self.dirty = false;
        if self.written >= self.options.segment_size / PREPARE_SHARE {
            self.pipeline.order_next();
        }
        let zeros = if self.options.zero_fill && self.options.sync {
            self.zeros.extend(self.written, self.options.segment_size)
        } else {
            0..0
        };
        Some(Write { file: Arc::clone(self.held.last_file()), offset, bytes, zeros, sync: self.options.sync })
    }

    /// Processes the result of a sync job. After a success, the records from before [`Wal::begin_sync`] are durable.
    ///
    /// # Errors
    /// Those of [`Wal::sync`]; [`Error::ForeignSync`] for the job of another log, which takes the result by itself.
    pub fn finish_sync(&mut self, done: SyncDone) -> Result<()> {
        if !done.job.belongs_to(&self.id) {
            return Err(Error::ForeignSync { dir: self.dir.clone() });
        }
        if self.job.as_ref().is_some_and(|job| Arc::ptr_eq(&job.0, &done.job)) {
            return self.finish_job();
        }
        // Another call has processed the result. After a failed write, it has put the records back.
        if done.job.has_succeeded() { Ok(()) } else { self.sync() }
    }

    fn process(&mut self, Written { mut bytes, outcome }: Written) -> Result<()> {
        match outcome {
            Ok(()) => {
                bytes.clear();
                bytes.shrink_to(BUFFER_KEEP_MAX);
                self.spare = bytes;
                // Nothing else writes to the file during a job.
                self.synced = self.written;
                Ok(())
            }
            Err(failure) => {
                // Put the bytes back at the front of the buffer, at the same offset. Bytes that were already written
                // are written again.
                self.written -= bytes.len() as u64;
                bytes.append(&mut self.pending);
                self.pending = bytes;
                self.needs_sync = true;
                self.dirty = true;
                Err(self.failed(failure))
            }
        }
    }

    /// Converts the failure of a write at `written`, or of a sync.
    fn failed(&mut self, failure: Failure) -> Error {
        self.zeros.restart(self.written);
        self.reserved = self.written;
        match failure {
            Failure::NotWritten(source) => Error::io("write", &self.tail_path(), source),
            Failure::NotSynced(source) => {
                // Linux keeps the pages of a failed sync in its cache, and never writes them. The next start would replay
                // them, and append behind a hole. Report the error of the sync, not that of the truncation.
                let _ = self.held.last_file().set_len(self.synced);
                self.poisoned_by(Error::io("sync", &self.tail_path(), source))
            }
        }
    }

    /// Syncs and closes the log. Removes the preallocated next segment.
    ///
    /// # Errors
    /// Those of [`Wal::sync`], or an error of the file system.
    pub fn close(mut self) -> Result<()> {
        self.settle()?;
        self.flush()?;
        self.sync_tail()?;
        self.pipeline.close()
    }

    /// Whether a [`SyncJob`] is under way: it or its result exists, and is not processed yet.
    pub(crate) fn is_syncing(&self) -> bool {
        self.job.as_ref().is_some_and(|job| Arc::strong_count(&job.0) > 1)
    }

    /// Whether a job has taken records, and its result is not processed yet.
    pub(crate) fn awaits_job(&self) -> bool {
        self.job.is_some()
    }

    fn tail_path(&self) -> PathBuf {
        self.dir.join(self.held.last_name().to_string())
    }

    fn check_usable(&self) -> Result<()> {
        match &self.poison {
            Some(reason) => Err(Error::Poisoned { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    fn poisoned_by(&mut self, error: Error) -> Error {
        // This is no `NoSpace` even on a full disk, because the call cannot be repeated.
        let error = match error {
            Error::NoSpace { op, path, source } => Error::Io { op, path, source },
            other => other,
        };
        self.poison.get_or_insert_with(|| error.to_string());
        error
    }

    fn check_state(&self, state: &HardState) -> Result<()> {
        if state.is_empty() {
            return Ok(());
        }
        if state.term == 0 {
            return Err(Error::StateWithoutTerm);
        }
        // A snapshot counts only up to the commit index, and the segments before it may be gone.
        if state.commit < self.order.base().min(self.state.commit) {
            let reason = "its commit index goes back behind the snapshot from which the log continues";
            return Err(Error::InvalidRecord { record: "hard state", index: state.commit, reason });
        }
        Ok(())
    }

    /// Computes the order after this append in `order_after`, so that an invalid entry does not change the log.
    fn admit(&mut self, state: &HardState, entries: &[EntryRef<'_>]) -> Result<()> {
        self.order_after.clone_from(&self.order);
        self.order_after.observe_term(state.term);
        for entry in entries {
            self.order_after.admit(entry.index, entry.term)?;
            let index = entry.index;
            entry.check().map_err(|reason| Error::InvalidRecord { record: "entry", index, reason })?;
        }
        Ok(())
    }

    pub(crate) fn put_state(&mut self, state: &HardState) {
        if state.is_empty() {
            return;
        }
        put_frame(&mut self.pending, &mut self.crc, Kind::State, &state.encode(), Some(&[]));
        self.needs_sync |= state.term != self.state.term || state.vote != self.state.vote;
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::VoteNeedsNoSync) {
            self.needs_sync = false;
        }
        self.state = *state;
    }

    /// Writes the buffered records to the file.
    fn flush(&mut self) -> Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        job::write(&**self.held.last_file(), &self.pending, self.written).map_err(|e| self.failed(e))?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        self.pending.shrink_to(BUFFER_KEEP_MAX);
        self.dirty = true;
        Ok(())
    }

    fn sync_tail(&mut self) -> Result<()> {
        if self.options.sync {
            self.held.last_file().sync_data().map_err(|e| self.failed(Failure::NotSynced(e)))?;
        }
        self.synced = self.written;
        self.needs_sync = false;
        self.dirty = false;
        Ok(())
    }

    /// Truncates the current segment to its used size and syncs it for the last time.
    fn finish_tail(&mut self) -> Result<()> {
        self.reserved = self.written;
        let cut = self.held.last_file().set_len(self.written);
        cut.map_err(|e| Error::io("take the unused space off", &self.tail_path(), e))?;
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::TailNotSynced) {
            return Ok(());
        }
        self.sync_tail()
    }

    /// Writes the initial records of the next segment and renames it. From then on it is part of the log.
    fn publish(&mut self, next: &dyn File, head: &[u8], name: SegmentName) -> Result<()> {
        let from = self.pipeline.path().to_owned();
        next.write_all_at(head, 0).map_err(|e| Error::io("write", &from, e))?;
        next.sync_data().map_err(|e| self.poisoned_by(Error::io("sync", &from, e)))?;
        let to = self.dir.join(name.to_string());
        match self.disk.rename(&from, &to).map_err(|e| Error::io("rename a prepared segment to", &to, e)) {
            // If the disk is full, a rename fails without any effect. After other errors, the new name may or may not
            // exist. Continuing in the old segment could then lead to two different ends of the log.
            Err(error) if error.is_no_space() => return Err(error),
            Err(error) => return Err(self.poisoned_by(error)),
            Ok(()) => {}
        }
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::NameNotSynced) {
            return Ok(());
        }
        self.disk.sync_dir(&self.dir).map_err(|e| self.poisoned_by(Error::io("sync", &self.dir, e)))
    }
}
