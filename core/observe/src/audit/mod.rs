//! Audit log: one JSON line per recorded call, with its user, client address, method and result.
//!
//! A call reserves queue space for its line before it is served. If lines must not be lost, a call therefore
//! waits before it has any effect. A separate thread writes the lines.

mod line;
mod target;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use prometheus::IntCounter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use line::Facts;
use target::Target;

use crate::metrics::code_name;

/// Maximum total size of queued lines in bytes.
const QUEUE_BYTES: u32 = 4 << 20;
/// Reserved space for the result of a call, in bytes.
const END_BYTES: usize = 80;
/// Maximum size of a batch of lines that is written at once, in bytes.
const BATCH_BYTES: usize = 64 << 10;
/// Maximum time to write the queued lines at exit if the target is blocked.
const LAST_LINES: Duration = Duration::from_secs(1);

/// Kind of cluster state that a call can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Users, roles, members or alarms.
    Administration,
    /// Keys or leases.
    Data,
    /// No state.
    Nothing,
}

/// Settings of the audit log.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Path of the log file, or `stderr`.
    pub target: String,
    /// Weakest effect that is recorded.
    pub weakest: Effect,
    /// Whether calls wait if the queue is full. Otherwise their lines are dropped and counted.
    pub blocks: bool,
}

/// Handle to the audit log of a process.
#[derive(Clone)]
pub struct AuditLog(Arc<Shared>);

struct Shared {
    settings: Settings,
    queue: Sender<Input>,
    capacity: Arc<Semaphore>,
    lost: IntCounter,
}

enum Input {
    Line(String, Option<OwnedSemaphorePermit>),
    End,
}

/// Guard that writes the queued lines when it is dropped.
#[derive(Debug)]
pub struct Flush {
    queue: Sender<Input>,
    /// Disconnects when the thread ends.
    ended: Receiver<()>,
}

/// Line of a call in progress. Pass it to [`AuditLog::end`].
#[must_use]
#[derive(Debug)]
pub struct Pending {
    line: String,
    permit: OwnedSemaphorePermit,
}

/// Error: the queue stayed full for the maximum waiting time of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl AuditLog {
    /// Opens the target and starts the writer thread. `lost` counts dropped lines.
    ///
    /// # Errors
    /// The target cannot be opened, or the thread cannot be created.
    pub fn start(settings: Settings, lost: IntCounter) -> io::Result<(AuditLog, Flush)> {
        let mut target = Target::open(&settings.target)?;
        let ((queue, inbox), (running, ended)) = (unbounded(), bounded(0));
        Builder::new().name("audit".to_owned()).spawn(move || {
            write_lines(&mut target, &inbox);
            drop(running);
        })?;
        let capacity = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
        let shared = Shared { settings, queue: queue.clone(), capacity, lost };
        Ok((AuditLog(Arc::new(shared)), Flush { queue, ended }))
    }

    /// Returns whether calls with this effect are recorded.
    #[must_use]
    pub fn records(&self, effect: Effect) -> bool {
        effect <= self.0.settings.weakest
    }

    /// Reserves queue space for a call that is about to be served. Returns `None` if its line is dropped.
    ///
    /// # Errors
    /// [`Full`] if lines must not be dropped and the queue stays full for `limit`.
    pub async fn begin(&self, facts: &Facts, limit: Duration) -> Result<Option<Pending>, Full> {
        let line = facts.to_line();
        if !self.0.settings.blocks {
            return Ok(self.take_permit(line));
        }
        let permit = self.0.capacity.clone().acquire_many_owned(permits_of(&line));
        match tokio::time::timeout(limit, permit).await {
            Ok(Ok(permit)) => Ok(Some(Pending { line, permit })),
            Ok(Err(_)) | Err(_) => Err(Full),
        }
    }

    /// Reserves queue space like [`begin`](Self::begin), but without waiting.
    ///
    /// # Errors
    /// [`Full`] if lines must not be dropped and the queue is full.
    pub fn try_begin(&self, facts: &Facts) -> Result<Option<Pending>, Full> {
        let line = facts.to_line();
        if !self.0.settings.blocks {
            return Ok(self.take_permit(line));
        }
        let permit = self.0.capacity.clone().try_acquire_many_owned(permits_of(&line));
        permit.map(|permit| Some(Pending { line, permit })).map_err(|_| Full)
    }

    fn take_permit(&self, line: String) -> Option<Pending> {
        let permit = self.0.capacity.clone().try_acquire_many_owned(permits_of(&line));
        if permit.is_err() {
            self.0.lost.inc();
        }
        permit.ok().map(|permit| Pending { line, permit })
    }

    /// Completes and queues the line of a call. `code` is its numeric gRPC status, and `revision` the store's
    /// current revision.
    pub fn end(&self, pending: Pending, code: i32, revision: i64) {
        let Pending { mut line, permit } = pending;
        line::end(&mut line, Some(code_name(code)), revision);
        self.queue(Input::Line(line, Some(permit)));
    }

    /// Queues a line for an action of the member itself. It needs no reservation, because such lines are
    /// rare.
    pub fn note(&self, facts: &Facts, revision: i64) {
        let mut line = facts.to_line();
        line::end(&mut line, None, revision);
        self.queue(Input::Line(line, None));
    }

    /// Queues a line. It counts as lost if the log is closed.
    fn queue(&self, line: Input) {
        if self.0.queue.send(line).is_err() {
            self.0.lost.inc();
        }
    }
}

fn permits_of(line: &str) -> u32 {
    u32::try_from(line.len() + END_BYTES).unwrap_or(u32::MAX).min(QUEUE_BYTES)
}

/// Writes queued lines in batches until the log is closed. Their queue space is released after the write.
fn write_lines(target: &mut Target, inbox: &Receiver<Input>) {
    let (mut text, mut permits) = (String::new(), Vec::new());
    while let Ok(first) = inbox.recv() {
        let mut ended = false;
        for input in std::iter::once(first).chain(inbox.try_iter()) {
            let Input::Line(line, permit) = input else {
                ended = true;
                break;
            };
            text.push_str(&line);
            permits.push(permit);
            if text.len() >= BATCH_BYTES {
                break;
            }
        }
        target.write(text.as_bytes());
        text.clear();
        permits.clear();
        if ended {
            return;
        }
    }
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AuditLog").field(&self.0.settings).finish()
    }
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Input::End) { "End" } else { "Line(..)" })
    }
}

impl Drop for Flush {
    fn drop(&mut self) {
        if self.queue.send(Input::End).is_ok() {
            let _ = self.ended.recv_timeout(LAST_LINES);
        }
    }
}

#[cfg(test)]
mod tests;
