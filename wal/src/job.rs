//! A write and a sync of the log that can run on another thread.
//!
//! The log and the holder of a [`SyncJob`] share its state. The first one that needs the result does the work, and the other
//! one waits for it. So a job that is dropped, delayed or brought to the wrong log loses no records.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use stanchion_disk::File;
use stanchion_sync::Mutex;

use crate::error::is_no_space;
use crate::zeros::fill;

/// Records to write and sync.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) file: Arc<dyn File>,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
    /// Part of the file behind the records to fill with zeros.
    pub(crate) zeros: Range<u64>,
    pub(crate) sync: bool,
}

/// The result of a [`Write`], with its buffer.
#[derive(Debug)]
pub(crate) struct Written {
    pub(crate) bytes: Vec<u8>,
    pub(crate) outcome: Result<(), Failure>,
}

#[derive(Debug)]
pub(crate) enum Failure {
    /// The write can be repeated.
    NotWritten(io::Error),
    /// The contents of the file are unknown.
    NotSynced(io::Error),
}

impl Write {
    pub(crate) fn run(self) -> Written {
        let outcome = write(&*self.file, &self.bytes, self.offset).and_then(|()| {
            // The log does not need the zeros. If the file cannot be written any more, the sync fails.
            let _ = fill(&*self.file, self.zeros);
            if self.sync { self.file.sync_data().map_err(Failure::NotSynced) } else { Ok(()) }
        });
        Written { bytes: self.bytes, outcome }
    }
}

/// Writes records at the end of a segment.
pub(crate) fn write(file: &dyn File, bytes: &[u8], offset: u64) -> Result<(), Failure> {
    if bytes.is_empty() {
        return Ok(());
    }
    let Err(source) = file.write_all_at(bytes, offset) else { return Ok(()) };
    // Remove a part that ends within a sector. It looks like damage to etcd, and also here if a power cut keeps only later sectors
    // of the next attempt. A full disk ends a write at a block, and the truncation would give the reserved space away.
    if !is_no_space(&source) && file.set_len(offset).is_ok() {
        file.sync_data().map_err(Failure::NotSynced)?;
    }
    Err(Failure::NotWritten(source))
}

/// The state that a log shares with its job.
#[derive(Debug)]
pub(crate) struct Job {
    /// Identifies the log by its address.
    log: Arc<()>,
    /// Locked during the write and the sync.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    write: Option<Write>,
    written: Option<Written>,
    has_succeeded: bool,
}

impl Job {
    /// Creates a job of `log`. Returns the handles of the log and of the thread that runs it.
    pub(crate) fn begin(log: &Arc<()>, write: Write) -> (Arc<Self>, SyncJob) {
        let (len, state) = (write.bytes.len(), State { write: Some(write), ..State::default() });
        let job = Arc::new(Self { log: Arc::clone(log), state: Mutex::new(state) });
        (Arc::clone(&job), SyncJob { job, len })
    }

    pub(crate) fn belongs_to(&self, log: &Arc<()>) -> bool {
        Arc::ptr_eq(&self.log, log)
    }

    /// Does the work, or waits for the thread that does it.
    fn complete(&self) {
        let mut state = self.state.lock();
        if let Some(written) = state.write.take().map(Write::run) {
            state.has_succeeded = written.outcome.is_ok();
            state.written = Some(written);
        }
    }

    /// Completes the job and takes its result.
    pub(crate) fn take(&self) -> Written {
        self.complete();
        self.state.lock().written.take().unwrap_or_else(|| Written {
            bytes: Vec::new(),
            outcome: Err(Failure::NotSynced(io::Error::other("the thread of the sync job has panicked"))),
        })
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.state.lock().has_succeeded
    }
}

/// The log's handle of its job. Dropping it cancels a job that has not started, which would keep the segment locked.
#[derive(Debug)]
pub(crate) struct Running(pub(crate) Arc<Job>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.state.lock().write = None;
    }
}

/// A write and a sync that can run on any thread.
#[derive(Debug)]
#[must_use = "the records are not durable until the job was run and brought back"]
pub struct SyncJob {
    job: Arc<Job>,
    len: usize,
}

impl SyncJob {
    /// Number of bytes to write.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is nothing to write, only to sync.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Performs the write and the sync, unless the log has done that meanwhile or was dropped.
    #[must_use = "bring the result back with finish_sync"]
    pub fn run(self) -> SyncDone {
        self.job.complete();
        SyncDone { job: self.job }
    }
}

/// The result of a [`SyncJob`].
#[derive(Debug)]
#[must_use = "bring it back with finish_sync"]
pub struct SyncDone {
    pub(crate) job: Arc<Job>,
}
