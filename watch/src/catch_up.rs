//! Catch-up jobs: read history for watchers that start in the past or have missed events.
//!
//! [`Hub::begin_catch_up`](crate::Hub::begin_catch_up) returns a [`CatchUp`] job. [`CatchUp::run`] reads history once
//! for all watchers of the job, without access to the hub, so publishing continues meanwhile.
//! [`Hub::finish_catch_up`](crate::Hub::finish_catch_up) takes the result, a [`CaughtUp`].

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::hub::Flags;
use crate::{Event, EventKind, HistoryError, KeyRange, RangeIndex};

/// Maximum number of watchers that share one scan.
pub const CATCH_UP_WATCHERS_MAX: usize = 512;
/// Maximum number of revisions with events that one scan delivers to one watcher.
pub const CATCH_UP_REVISIONS_MAX: usize = 1000;
/// Maximum number of events that one scan keeps in memory. The scan ends after the revision that reaches the limit;
/// later scans read the rest.
pub const CATCH_UP_EVENTS_MAX: usize = 20_000;
/// Maximum number of event bytes that one scan keeps in memory (1 MiB). The scan ends as for [`CATCH_UP_EVENTS_MAX`].
/// The limit is lower if the hub has little [memory](crate::Hub::set_memory) for each stream.
pub const CATCH_UP_BYTES_MAX: usize = 1 << 20;

/// Read access to past events, implemented by the store.
pub trait History {
    /// The compact revision: events before it are incomplete. Zero if nothing is compacted.
    fn compact_revision(&self) -> i64;

    /// Calls `visit` for the events with `from <= revision <= to` whose key is `wanted`, in the order of the changes,
    /// until `visit` breaks. Events of other keys need not be decoded or encoded.
    ///
    /// # Errors
    /// [`HistoryError::Compacted`] if a compaction removed revisions of the range during the scan;
    /// [`HistoryError::Failed`] if the store cannot be read.
    fn scan(
        &self,
        from: i64,
        to: i64,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> Result<(), HistoryError>;
}

/// One watcher of a scan.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) slot: u32,
    pub(crate) generation: u32,
    pub(crate) range: Arc<KeyRange>,
    pub(crate) flags: Flags,
    /// The revision before the next one that the watcher needs.
    pub(crate) seen: i64,
}

impl Reader {
    /// Whether its next revision is below `compact_revision`.
    fn is_compacted(&self, compact_revision: i64) -> bool {
        self.seen < compact_revision.saturating_sub(1)
    }
}

/// A job that reads history for a group of watchers. Created by [`Hub::begin_catch_up`](crate::Hub::begin_catch_up).
#[derive(Debug)]
pub struct CatchUp {
    /// Identifies the job in its hub.
    pub(crate) token: Arc<()>,
    pub(crate) readers: Vec<Reader>,
    /// The last revision to read: the last published one when the job was created.
    pub(crate) to: i64,
    /// Number of event bytes after which the scan ends.
    pub(crate) bytes_max: usize,
}

/// Result of a scan for one watcher.
#[derive(Debug)]
pub(crate) enum Found {
    /// Positions of the watcher's events in the batch. Everything up to `seen` has been read.
    Events { picks: Vec<u32>, seen: i64 },
    /// The next revision of the watcher is compacted.
    Compacted { compact_revision: i64 },
    /// The store failed. The watcher waits for another scan.
    Nothing,
}

/// The result of a [`CatchUp`] job, for [`Hub::finish_catch_up`](crate::Hub::finish_catch_up).
#[derive(Debug)]
pub struct CaughtUp {
    pub(crate) token: Arc<()>,
    pub(crate) batch: Arc<[Event]>,
    pub(crate) readers: Vec<(Reader, Found)>,
    pub(crate) to: i64,
    /// The error, if history could not be read. The hub retries the watchers; the caller should log the error.
    pub error: Option<HistoryError>,
}

impl CatchUp {
    /// The number of watchers of this job.
    pub fn watchers(&self) -> usize {
        self.readers.len()
    }

    /// Reads history. The store must already show every revision up to the last published one.
    pub fn run(self, history: &impl History) -> CaughtUp {
        let compact_revision = history.compact_revision();
        let mut scan = Scan::new(&self.readers, compact_revision, self.bytes_max);
        let seen = self.readers.iter().filter(|r| !r.is_compacted(compact_revision)).map(|r| r.seen).min();
        let result = match seen {
            Some(seen) if seen < self.to => {
                let index = RangeIndex::of(&self.readers);
                let wanted = |key: &[u8]| index.matches(key);
                history
                    .scan(seen + 1, self.to, &wanted, &mut |event| scan.handle(&index, &self.readers, event))
            }
            _ => Ok(()),
        };
        let stopped_at = scan.stopped_at;
        let found =
            scan.states.into_iter().zip(&self.readers).map(|(state, reader)| match (&result, state) {
                (_, State::Compacted) => Found::Compacted { compact_revision },
                (Err(HistoryError::Compacted { compact_revision }), _)
                    if reader.is_compacted(*compact_revision) =>
                {
                    Found::Compacted { compact_revision: *compact_revision }
                }
                (Err(_), _) => Found::Nothing,
                (Ok(()), State::Reading { picks, full_at, .. }) => {
                    let seen = full_at.or(stopped_at).map_or(self.to, |unread| unread - 1);
                    Found::Events { picks, seen: seen.max(reader.seen) }
                }
            });
        let found: Vec<Found> = found.collect();
        CaughtUp {
            token: self.token,
            batch: scan.batch.into(),
            readers: self.readers.into_iter().zip(found).collect(),
            to: self.to,
            error: result.err(),
        }
    }
}

impl RangeIndex {
    fn of(readers: &[Reader]) -> RangeIndex {
        let mut index = RangeIndex::new();
        for (reader, n) in readers.iter().zip(0u32..) {
            index.insert(&reader.range, n);
        }
        index
    }
}

enum State {
    Reading {
        picks: Vec<u32>,
        revisions: usize,
        last: i64,
        /// The first revision that was left out because the watcher already had [`CATCH_UP_REVISIONS_MAX`] revisions.
        full_at: Option<i64>,
    },
    Compacted,
}

/// State of a running scan. Invariant: `batch` holds only whole revisions.
struct Scan {
    states: Vec<State>,
    batch: Vec<Event>,
    /// Total length of the encoded events in bytes.
    bytes: usize,
    bytes_max: usize,
    stopped_at: Option<i64>,
    reading: usize,
}

impl Scan {
    fn new(readers: &[Reader], compact_revision: i64, bytes_max: usize) -> Scan {
        let states: Vec<State> = readers
            .iter()
            .map(|reader| match reader.is_compacted(compact_revision) {
                #[cfg(feature = "mutants")]
                _ if crate::mutant::active(crate::mutant::Mutant::CompactionUnnoticed) => {
                    State::Reading { picks: Vec::new(), revisions: 0, last: 0, full_at: None }
                }
                true => State::Compacted,
                false => State::Reading { picks: Vec::new(), revisions: 0, last: 0, full_at: None },
            })
            .collect();
        let reading = states.iter().filter(|state| matches!(state, State::Reading { .. })).count();
        Scan { states, batch: Vec::new(), bytes: 0, bytes_max, stopped_at: None, reading }
    }

    fn handle(&mut self, index: &RangeIndex, readers: &[Reader], event: Event) -> ControlFlow<()> {
        let revision = event.revision;
        let opens_revision = self.batch.last().is_none_or(|last| last.revision < revision);
        let is_long = self.batch.len() >= CATCH_UP_EVENTS_MAX || self.bytes >= self.bytes_max;
        if opens_revision && (is_long || self.reading == 0) {
            self.stopped_at = Some(revision);
            return ControlFlow::Break(());
        }
        let at = self.batch.len() as u32;
        let mut picked = false;
        index.for_each_match(&event.key, |n| {
            picked |= self.offer(n as usize, &readers[n as usize], revision, event.kind, at);
        });
        if picked {
            self.bytes += event.encoded.len();
            self.batch.push(event);
        }
        ControlFlow::Continue(())
    }

    /// Offers the event at position `at` of the batch to one reader. Returns whether the reader takes it.
    fn offer(&mut self, n: usize, reader: &Reader, revision: i64, kind: EventKind, at: u32) -> bool {
        let State::Reading { picks, revisions, last, full_at } = &mut self.states[n] else { return false };
        if revision <= reader.seen || full_at.is_some() || reader.flags.drops(kind) {
            return false;
        }
        if *last < revision {
            if *revisions == CATCH_UP_REVISIONS_MAX {
                *full_at = Some(revision);
                self.reading -= 1;
                return false;
            }
            *revisions += 1;
            *last = revision;
        }
        picks.push(at);
        true
    }
}
