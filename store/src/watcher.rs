//! Reads of changes: past ones, and those that follow.
//!
//! Both read the history in the file from a revision on. A writer therefore queues nothing for watchers.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::iter::FusedIterator;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use crate::engine::Engine;
use crate::listener::Listener;
use crate::{Error, Event, Keys, Result, Snapshot};

/// Maximum number of revisions with events that are read at once.
const PIECE_REVISIONS: usize = 1000;

/// A position in the changes of some keys.
pub(crate) struct Cursor {
    keys: Keys,
    /// The last revision that was read.
    read: u64,
    /// Its events that were not returned yet, and earlier ones.
    events: VecDeque<Event>,
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cursor").field("keys", &self.keys).field("read", &self.read).finish_non_exhaustive()
    }
}

impl Cursor {
    pub(crate) fn after(keys: Keys, revision: u64) -> Self {
        Self { keys, read: revision, events: VecDeque::new() }
    }

    /// Returns the next event up to the revision of `snapshot`.
    fn next(&mut self, snapshot: &Snapshot) -> Result<Option<Event>> {
        while self.events.is_empty() && self.read < snapshot.revision() {
            let from = snapshot.readable(self.read)? + 1;
            let piece = snapshot.view.history(self.keys.range(), from, PIECE_REVISIONS).map_err(Error::of)?;
            let durable =
                piece.events.into_iter().take_while(|event| event.revision.main <= snapshot.revision);
            self.events = durable.map(Event::decode).collect::<Result<_>>()?;
            self.read = snapshot.revision().min(piece.next.cast_unsigned() - 1);
        }
        Ok(self.events.pop_front())
    }
}

/// The past changes of some keys in order, from [`Store::history`](crate::Store::history). It holds a [`Snapshot`], and ends after
/// an error.
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct History {
    pub(crate) snapshot: Snapshot,
    pub(crate) cursor: Cursor,
}

impl Iterator for History {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        self.cursor.next(&self.snapshot).inspect_err(|_| self.cursor.read = u64::MAX).transpose()
    }
}

impl FusedIterator for History {}

/// Receives the changes of some keys in order, each once and after it is durable.
///
/// As an iterator, it waits for the next event. It ends after an error, and after the last event of a store that was dropped. The
/// file stays locked while a watcher exists.
#[derive(Debug)]
#[must_use = "a watcher does nothing unless it is read"]
pub struct Watcher {
    listener: Listener,
    cursor: Cursor,
    has_ended: bool,
}

impl Watcher {
    pub(crate) fn new(engine: &Arc<Engine>, cursor: Cursor) -> Self {
        Self { listener: Listener::new(engine), cursor, has_ended: false }
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the watcher lags by more than the [history](crate::Options::history) of the store: read a new
    /// snapshot, and watch after it. [`Error::Closed`] or [`Error::Stopped`] if no further event can come. [`Error::Damaged`].
    /// [`Error::TransactionOpen`] if this thread blocks the writers that it would wait for.
    pub fn recv(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.recv_timeout(Duration::MAX)? {
                return Ok(event);
            }
        }
    }

    /// Awaits the next event, with any runtime and without a thread. Dropping the future loses no event.
    ///
    /// # Errors
    /// Those of [`recv`](Self::recv), except [`Error::TransactionOpen`].
    pub async fn recv_async(&mut self) -> Result<Event> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Polls for the next event, for example in a `Stream`. The errors are those of [`recv`](Self::recv).
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Event>> {
        if let Some(event) = self.try_recv()? {
            return Poll::Ready(Ok(event));
        }
        let Self { listener, cursor, .. } = self;
        let has_news = || listener.engine.durable().cast_unsigned() > cursor.read;
        ready!(listener.poll(cx, |progress| has_news() || progress.is_closed || progress.failure.is_some()));
        // A loop would keep other tasks waiting while other keys change.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns the next event if there is one, without waiting.
    ///
    /// # Errors
    /// Those of [`recv`](Self::recv).
    pub fn try_recv(&mut self) -> Result<Option<Event>> {
        self.recv_timeout(Duration::ZERO)
    }

    /// Waits for the next event. Returns `None` if there is none within `timeout`.
    ///
    /// # Errors
    /// Those of [`recv`](Self::recv).
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<Event>> {
        if let Some(event) = self.cursor.events.pop_front() {
            return Ok(Some(event));
        }
        let engine = &self.listener.engine;
        let deadline = Instant::now().checked_add(timeout);
        loop {
            if let Some(event) = self.cursor.next(&engine.snapshot())? {
                return Ok(Some(event));
            }
            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            let mut progress = engine.progress.lock();
            if engine.durable().cast_unsigned() <= self.cursor.read {
                if let Some(failure) = &progress.failure {
                    return Err(Error::Stopped(failure.clone().into()));
                }
                match deadline {
                    _ if progress.is_closed => return Err(Error::Closed),
                    Some(deadline) if !is_late => _ = engine.changed.wait_until(&mut progress, deadline),
                    Some(_) => {}
                    None if engine.is_writing_here() => return Err(Error::TransactionOpen),
                    None => engine.changed.wait(&mut progress),
                }
            }
            if is_late {
                return Ok(None);
            }
        }
    }

    /// The revision up to which all events were returned. [`Store::watch_after`](crate::Store::watch_after) continues from it
    /// without a gap, also after a restart. It repeats the events of a transaction that was returned only in part.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.cursor.events.front().map_or(self.cursor.read, |event| event.revision() - 1)
    }
}

impl Iterator for Watcher {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let event = self.recv();
        self.has_ended = event.is_err();
        (!matches!(event, Err(Error::Closed))).then_some(event)
    }
}

impl FusedIterator for Watcher {}
