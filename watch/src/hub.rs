//! The hub: streams, their watchers and queued responses, and the publishing of events.
//!
//! Module `group` describes how watchers move between the groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;

use crate::event::Events;
use crate::group::{Recent, Slow};
use crate::index::Members;
use crate::slab::Slab;
use crate::{
    CATCH_UP_BYTES_MAX, CreateError, Event, EventKind, KeyRange, RangeIndex, Response, ResponseKind,
};

/// Identifies a stream of this hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Identifies a watcher within its stream. Any `i64`, chosen by the client or by the stream.
pub type WatchId = i64;

/// Options of a watcher, in addition to its range.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// The first revision to deliver. 0, the default, starts after the current revision.
    pub start_revision: i64,
    /// Drop put events.
    pub no_put: bool,
    /// Drop delete events.
    pub no_delete: bool,
    /// Attach previous key-value pairs to events.
    pub prev_kv: bool,
    /// Send progress notifications while no event matches.
    pub progress_notify: bool,
    /// Allow large responses to be split.
    pub fragment: bool,
}

/// The flags of [`Options`], packed into one byte.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flags(u8);

impl Flags {
    const NO_PUT: u8 = 1;
    const NO_DELETE: u8 = 1 << 1;
    const PREV_KV: u8 = 1 << 2;
    const PROGRESS_NOTIFY: u8 = 1 << 3;
    const FRAGMENT: u8 = 1 << 4;

    fn of(options: Options) -> Flags {
        let flags = [
            (options.no_put, Flags::NO_PUT),
            (options.no_delete, Flags::NO_DELETE),
            (options.prev_kv, Flags::PREV_KV),
            (options.progress_notify, Flags::PROGRESS_NOTIFY),
            (options.fragment, Flags::FRAGMENT),
        ];
        Flags(flags.iter().filter(|(set, _)| *set).map(|(_, flag)| flag).sum())
    }

    pub(crate) fn options(self, start_revision: i64) -> Options {
        Options {
            start_revision,
            no_put: self.has(Flags::NO_PUT),
            no_delete: self.has(Flags::NO_DELETE),
            prev_kv: self.has(Flags::PREV_KV),
            progress_notify: self.has(Flags::PROGRESS_NOTIFY),
            fragment: self.has(Flags::FRAGMENT),
        }
    }

    fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }

    /// Whether the watcher's filters drop events of this kind.
    pub(crate) fn drops(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => self.has(Flags::NO_PUT),
            EventKind::Delete => self.has(Flags::NO_DELETE),
        }
    }
}

/// State of a watcher: the source of its next events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    /// Has received everything up to the current revision. Publishing delivers its events.
    Synced,
    /// Needs history and waits for a scan.
    Unsynced,
    /// A running scan reads history for this watcher.
    Scanned,
    /// Its stream was full. One response waits among the victims until the stream has room.
    Victim,
    /// Needs history, but its stream is full. A scan is created only after the stream has room.
    Parked,
    /// Was cancelled because its history is compacted. Only its id is still reserved.
    Gone,
}

/// One watcher. Kept small, because a hub may hold a million of them.
///
/// Invariant: every matching event up to `seen` has been queued in its stream or waits with the
/// [victims](Group::Victim); no later event has. If no recent event matched a synced watcher, `seen` may
/// be lower than the current revision; the higher of the two then applies.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) stream: StreamId,
    pub(crate) id: WatchId,
    /// Synced watchers of the same keys share one range.
    pub(crate) range: Arc<KeyRange>,
    pub(crate) seen: i64,
    /// Distinguishes this watcher from earlier ones in the same slot.
    pub(crate) generation: u32,
    pub(crate) group: Group,
    pub(crate) flags: Flags,
    /// Whether no event was sent since the last progress tick.
    pub(crate) quiet: bool,
    /// Its last scan has ended early. Another one reads the rest, so that the last response of a replay has the store's revision.
    pub(crate) has_partial_scan: bool,
}

impl Watcher {
    /// The response with its last events up to `seen`.
    pub(crate) fn events(&self, events: Events) -> Response {
        let (prev_kv, fragment) = (self.flags.has(Flags::PREV_KV), self.flags.has(Flags::FRAGMENT));
        let kind = ResponseKind::Events { events, prev_kv, fragment };
        Response { watch_id: self.id, revision: self.seen, kind }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// The slots of its watchers, by ascending watcher id. The ids are stored in the watchers, because a map from ids
    /// to slots would take nearly as much memory as the watchers.
    watchers: Members,
    pub(crate) outbox: VecDeque<Response>,
    /// Total event bytes in `outbox`.
    bytes: usize,
    /// Its watchers in [`Group::Victim`] and [`Group::Parked`], each as its revision `seen`, slot and generation. Entries of
    /// removed watchers are skipped.
    pub(crate) waiting: BinaryHeap<Reverse<(i64, u32, u32)>>,
    next_id: WatchId,
    /// Whether the stream is in the list of ready streams.
    announced: bool,
}

/// Counters for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Open streams.
    pub streams: usize,
    /// Watchers, except those cancelled by a compaction.
    pub watchers: usize,
    /// Watchers that are not synced.
    pub slow_watchers: usize,
    /// Events queued in streams since the start.
    pub events: u64,
}

/// All watch streams of a member, with their watchers.
///
/// Inputs are commands ([`create`](Self::create), [`cancel`](Self::cancel), …) and [`publish`](Self::publish).
/// [`poll`](Self::poll) returns the responses of a stream in the order in which they must be sent.
/// [`take_ready`](Self::take_ready) lists the streams that have responses.
///
/// A stream holds a limited number of event responses and a limited share of the hub's [memory](Self::set_memory).
/// Beyond that, its watchers wait as victims; other streams are not affected. Responses to the client's own requests
/// are queued regardless of the limits. Therefore accept no further request from a stream that
/// [`is_full`](Self::is_full).
#[derive(Debug)]
pub struct Hub {
    capacity: usize,
    /// Maximum total of event bytes queued in all streams. Each stream may hold an equal share.
    memory: usize,
    /// Total event bytes queued in all streams.
    queued: usize,
    /// The last published revision.
    pub(crate) current: i64,
    pub(crate) streams: BTreeMap<StreamId, Stream>,
    next_stream: u64,
    pub(crate) watchers: Slab<Watcher>,
    generation: u32,
    /// Index of the synced watchers.
    pub(crate) synced: RangeIndex,
    pub(crate) slow: Slow,
    pub(crate) recent: Recent,
    /// Maximum number and size of the recent batches while a stream is full.
    backlog: (usize, usize),
    ready: Vec<StreamId>,
    gone: usize,
    events: u64,
    /// Buffer reused by [`publish`](Self::publish): pairs of watcher and event position.
    matches: Vec<(u32, u32)>,
}

impl Hub {
    /// Default number of event responses that a stream holds, as in etcd.
    pub const STREAM_CAPACITY: usize = 128;

    /// Creates a hub for a store at revision `current`. Each stream holds up to `capacity` event responses.
    ///
    /// # Panics
    /// If `capacity` is zero.
    pub fn new(current: i64, capacity: usize) -> Hub {
        assert!(capacity > 0, "a stream must hold at least one answer");
        Hub {
            capacity,
            memory: usize::MAX,
            queued: 0,
            current,
            streams: BTreeMap::new(),
            next_stream: 0,
            watchers: Slab::default(),
            generation: 0,
            synced: RangeIndex::new(),
            slow: Slow::default(),
            recent: Recent::after(current),
            backlog: Recent::USUAL,
            ready: Vec::new(),
            gone: 0,
            events: 0,
            matches: Vec::new(),
        }
    }

    /// Limits the total event bytes queued in all streams; unlimited by default. Each stream may hold an equal share,
    /// but an empty stream accepts a response of any size. Events shared by several streams count once for each.
    /// Responses with history are small compared with a share.
    pub fn set_memory(&mut self, bytes: usize) {
        self.memory = bytes;
    }

    /// Sets the revisions, and the bytes of their events, that a full stream can miss without a scan of history. The
    /// default is 256 revisions and 4 MiB. All streams share these events.
    pub fn set_backlog(&mut self, revisions: usize, bytes: usize) {
        self.backlog = (revisions, bytes);
    }

    /// Opens a stream.
    pub fn open(&mut self) -> StreamId {
        let id = StreamId(self.next_stream);
        self.next_stream += 1;
        self.streams.insert(id, Stream::default());
        id
    }

    /// Closes a stream and removes its watchers and queued responses.
    pub fn close(&mut self, stream: StreamId) {
        let Some(closed) = self.streams.remove(&stream) else { return };
        self.queued -= closed.bytes;
        for slot in closed.watchers {
            self.remove(slot);
        }
    }

    /// Creates a watcher and queues the response that confirms it. With `id` 0 the stream chooses an id.
    ///
    /// # Errors
    /// [`CreateError::Duplicate`], [`CreateError::NegativeStart`]. Nothing is queued in this case; the caller sends
    /// its own error response with [`reply`](Self::reply).
    ///
    /// # Panics
    /// If the stream is not open.
    pub fn create(
        &mut self,
        stream: StreamId,
        id: WatchId,
        range: KeyRange,
        options: Options,
    ) -> Result<WatchId, CreateError> {
        if options.start_revision < 0 {
            return Err(CreateError::NegativeStart { start_revision: options.start_revision });
        }
        let open = self.streams.get_mut(&stream).expect("a watcher is created on an open stream");
        let place = |id| place(&self.watchers, &open.watchers, id);
        let (id, at) = match id {
            0 => {
                let mut free = (open.next_id..).filter_map(|id| Some((id, place(id).err()?)));
                let (id, at) = free.next().expect("fewer than 2^63 watchers fit in memory");
                open.next_id = id + 1;
                (id, at)
            }
            id => (id, place(id).err().ok_or(CreateError::Duplicate { id })?),
        };
        self.reply(stream, Response { watch_id: id, revision: self.current, kind: ResponseKind::Created });
        let seen = if options.start_revision == 0 { self.current } else { options.start_revision - 1 };
        self.generation = self.generation.wrapping_add(1);
        let slot = self.watchers.insert(Watcher {
            stream,
            id,
            range: Arc::new(range),
            seen,
            generation: self.generation,
            group: Group::Scanned,
            flags: Flags::of(options),
            quiet: true,
            has_partial_scan: false,
        });
        self.streams.get_mut(&stream).expect("open above").watchers.insert(at, slot);
        if seen >= self.current {
            self.enter_synced(slot);
        } else {
            self.enter_unsynced(slot);
        }
        Ok(id)
    }

    /// Removes a watcher and queues the response that confirms it. Events queued earlier are still sent before it, and
    /// none after it. Returns whether the watcher existed; nothing is queued for an unknown id.
    pub fn cancel(&mut self, stream: StreamId, id: WatchId) -> bool {
        let Some(open) = self.streams.get_mut(&stream) else { return false };
        let Ok(at) = place(&self.watchers, &open.watchers, id) else { return false };
        let slot = open.watchers.remove(at);
        self.remove(slot);
        self.reply(stream, Response { watch_id: id, revision: self.current, kind: ResponseKind::Canceled });
        true
    }

    /// Queues a response built by the caller behind all queued responses, regardless of the capacity.
    pub fn reply(&mut self, stream: StreamId, response: Response) {
        if let Some(open) = self.streams.get_mut(&stream) {
            let bytes = response.bytes();
            open.bytes += bytes;
            self.queued += bytes;
            open.outbox.push_back(response);
            if !std::mem::replace(&mut open.announced, true) {
                self.ready.push(stream);
            }
        }
    }

    /// Publishes the events of one revision, in the order of the changes, to all synced watchers that match. Takes
    /// O(log n + matches). The events are shared, not copied.
    ///
    /// Publish before clients can read the revision. Otherwise a client could read a change before its watch event is
    /// queued.
    ///
    /// An empty batch without a new revision, as from a transaction that has changed nothing, has no effect.
    ///
    /// # Panics
    /// If there are events, and `revision` is not above the current revision or is not theirs. The hub is then unchanged.
    pub fn publish(&mut self, revision: i64, batch: Arc<[Event]>) {
        if batch.is_empty() && revision <= self.current {
            return;
        }
        assert!(revision > self.current, "revision {revision} published after {}", self.current);
        assert!(
            batch.iter().all(|event| event.revision == revision),
            "a batch of revision {revision} holds events of another"
        );
        self.current = revision;
        let mut matches = std::mem::take(&mut self.matches);
        for (event, n) in batch.iter().zip(0u32..) {
            self.synced.for_each_match(&event.key, |slot| matches.push((slot, n)));
        }
        if batch.len() > 1 {
            matches.sort_unstable();
        }
        for group in matches.chunk_by(|a, b| a.0 == b.0) {
            self.offer(group[0].0, revision, &batch, group.iter().map(|&(_, n)| n));
        }
        matches.clear();
        self.matches = matches;
        let limits = if self.slow.victims.is_empty() { Recent::USUAL } else { self.backlog };
        self.recent.push(revision, batch, limits);
    }

    /// Takes the next response of a stream. Watchers that waited for room are resumed.
    pub fn poll(&mut self, stream: StreamId) -> Option<Response> {
        let open = self.streams.get_mut(&stream)?;
        let response = open.outbox.pop_front();
        match &response {
            Some(response) => {
                let bytes = response.bytes();
                open.bytes -= bytes;
                self.queued -= bytes;
                if !open.waiting.is_empty() {
                    self.readmit(stream);
                }
            }
            None => open.announced = false,
        }
        response
    }

    /// Takes the list of streams that received a response since they were last drained, each once.
    ///
    /// A stream is listed again only after [`poll`](Self::poll) has returned `None` for it.
    pub fn take_ready(&mut self) -> Vec<StreamId> {
        std::mem::take(&mut self.ready)
    }

    /// Whether the stream has reached its limit of responses or of event bytes.
    pub fn is_full(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(|open| self.lacks_space(open))
    }

    /// Maximum number of event bytes of a scan: an eighth of a stream's share of the memory, within limits.
    pub(crate) fn scan_bytes_max(&self) -> usize {
        const MIN: usize = 16 << 10;
        (self.memory / self.streams.len().max(1) / 8).clamp(MIN, CATCH_UP_BYTES_MAX)
    }

    fn lacks_space(&self, open: &Stream) -> bool {
        // Streams may hold more than their share since there were fewer of them, so the total is limited, too.
        let exceeds_memory =
            || open.bytes.saturating_mul(self.streams.len()) >= self.memory || self.queued >= self.memory;
        open.outbox.len() >= self.capacity || (open.bytes > 0 && exceeds_memory())
    }

    /// Answers a client's progress request. The notification is queued only if the stream has watchers and all of them
    /// are synced and past their start revision. Otherwise the client must ask again.
    pub fn request_progress(&mut self, stream: StreamId) -> bool {
        let Some(open) = self.streams.get(&stream) else { return false };
        let gone = |slot: u32| self.watcher(slot).group == Group::Gone;
        let mut slots = open.watchers.iter().copied().filter(|&slot| !gone(slot)).peekable();
        let due = slots.peek().is_some() && slots.all(|slot| self.is_caught_up(slot));
        #[cfg(feature = "mutants")]
        let due = due || crate::mutant::active(crate::mutant::Mutant::ProgressAhead);
        if due && !self.is_full(stream) {
            self.reply(
                stream,
                Response { watch_id: -1, revision: self.current, kind: ResponseKind::Progress },
            );
            return true;
        }
        false
    }

    /// Queues a progress notification for one watcher, unless the watcher is not caught up or the stream is full.
    /// Returns whether it was queued.
    pub fn notify_progress(&mut self, stream: StreamId, watch_id: WatchId) -> bool {
        let Some(open) = self.streams.get(&stream) else { return false };
        let Ok(at) = place(&self.watchers, &open.watchers, watch_id) else { return false };
        let due = self.is_caught_up(open.watchers[at]) && !self.is_full(stream);
        if due {
            self.reply(stream, Response { watch_id, revision: self.current, kind: ResponseKind::Progress });
        }
        due
    }

    /// Queues progress notifications for the watchers of a stream that requested them. Skips watchers that received
    /// events since the last tick or are not caught up, and full streams. The caller provides the timer.
    pub fn progress_tick(&mut self, stream: StreamId) {
        let Some(open) = self.streams.get(&stream) else { return };
        let asked = |slot: &u32| self.watcher(*slot).flags.has(Flags::PROGRESS_NOTIFY);
        let slots: Vec<u32> = open.watchers.iter().copied().filter(asked).collect();
        for slot in slots {
            let due = self.watcher(slot).quiet && self.is_caught_up(slot);
            self.watcher_mut(slot).quiet = true;
            if due && !self.is_full(stream) {
                let watch_id = self.watcher(slot).id;
                self.reply(
                    stream,
                    Response { watch_id, revision: self.current, kind: ResponseKind::Progress },
                );
            }
        }
    }

    /// The last published revision.
    pub fn current(&self) -> i64 {
        self.current
    }

    /// The ids of the stream's watchers, ascending.
    pub fn watch_ids(&self, stream: StreamId) -> Vec<WatchId> {
        let Some(open) = self.streams.get(&stream) else { return Vec::new() };
        open.watchers.iter().map(|&slot| self.watcher(slot).id).collect()
    }

    /// Counters for metrics.
    pub fn counts(&self) -> Counts {
        let watchers = self.watchers.len() - self.gone;
        Counts {
            streams: self.streams.len(),
            watchers,
            slow_watchers: watchers - self.synced.len(),
            events: self.events,
        }
    }

    /// The slot of a watcher, unless a compaction has cancelled it.
    pub(crate) fn live_slot(&self, stream: StreamId, id: WatchId) -> Option<u32> {
        let slots = &self.streams.get(&stream)?.watchers;
        let slot = slots[place(&self.watchers, slots, id).ok()?];
        (self.watcher(slot).group != Group::Gone).then_some(slot)
    }

    /// Whether the watcher has received all events up to the current revision, and its start revision is not in the
    /// future.
    fn is_caught_up(&self, slot: u32) -> bool {
        let watcher = self.watcher(slot);
        watcher.group == Group::Synced && watcher.seen <= self.current
    }

    /// Queues the selected events of a live batch for a synced watcher.
    fn offer(
        &mut self,
        slot: u32,
        revision: i64,
        batch: &Arc<[Event]>,
        picks: impl ExactSizeIterator<Item = u32>,
    ) {
        let watcher = self.watcher_mut(slot);
        if revision <= watcher.seen {
            return;
        }
        watcher.seen = revision;
        let flags = watcher.flags;
        let keep = |n: &u32| !flags.drops(batch[*n as usize].kind);
        // If the watcher takes the whole batch, the common case, nothing is allocated.
        let events = if picks.len() == batch.len() && batch.iter().all(|event| !flags.drops(event.kind)) {
            Events::all(batch.clone())
        } else {
            Events::new(batch.clone(), picks.filter(keep).collect())
        };
        if !events.is_empty() {
            let response = watcher.events(events);
            if let Err(response) = self.enqueue(slot, response) {
                #[cfg(feature = "mutants")]
                if crate::mutant::active(crate::mutant::Mutant::FullStreamLoses) {
                    return;
                }
                self.enter_victims(slot, response);
            }
        }
    }

    /// Queues a response with events. Returns it as the error if the stream is full, or if an earlier revision waits for room.
    pub(crate) fn enqueue(&mut self, slot: u32, response: Response) -> Result<(), Response> {
        let stream = self.watcher(slot).stream;
        let open = &self.streams[&stream];
        let would_overtake = open.waiting.peek().is_some_and(|Reverse((seen, ..))| *seen < response.revision);
        if would_overtake || self.lacks_space(open) {
            return Err(response);
        }
        if let ResponseKind::Events { events, .. } = &response.kind {
            self.events += events.len() as u64;
        }
        self.watcher_mut(slot).quiet = false;
        self.reply(stream, response);
        Ok(())
    }

    fn remove(&mut self, slot: u32) {
        let watcher = self.watchers.remove(slot).expect("a stream's watcher exists");
        match watcher.group {
            Group::Synced => _ = self.synced.remove(&watcher.range, slot),
            Group::Victim => _ = self.slow.victims.remove(&slot),
            Group::Gone => self.gone -= 1,
            Group::Unsynced | Group::Scanned | Group::Parked => {}
        }
    }

    pub(crate) fn enter_gone(&mut self, slot: u32, compact_revision: i64) {
        self.gone += 1;
        let watcher = self.watcher_mut(slot);
        watcher.group = Group::Gone;
        let (stream, watch_id) = (watcher.stream, watcher.id);
        self.reply(
            stream,
            Response { watch_id, revision: 0, kind: ResponseKind::Compacted { compact_revision } },
        );
    }

    pub(crate) fn watcher(&self, slot: u32) -> &Watcher {
        self.watchers.get(slot).expect("a slot in use holds a watcher")
    }

    pub(crate) fn watcher_mut(&mut self, slot: u32) -> &mut Watcher {
        self.watchers.get_mut(slot).expect("a slot in use holds a watcher")
    }

    /// The watcher in `slot`, if it still has this generation.
    pub(crate) fn same(&self, slot: u32, generation: u32) -> Option<&Watcher> {
        self.watchers.get(slot).filter(|watcher| watcher.generation == generation)
    }
}

/// The position of watcher `id` among the watchers of its stream, or the position at which to insert it.
fn place(all: &Slab<Watcher>, of_stream: &[u32], id: WatchId) -> Result<usize, usize> {
    of_stream.binary_search_by_key(&id, |&slot| all.get(slot).expect("a stream's watcher exists").id)
}
