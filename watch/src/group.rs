//! Transitions of watchers between the groups synced, unsynced, victim and parked.
//!
//! ```text
//!            created, start <= current                  created, start > current
//!                     |                                          |
//!                     v      a scan read to the end              v
//!    +--------->  unsynced --------------------------------->  synced <-----------+
//!    |             ^    |                                        |                |
//!    |   room, but |    | stream full                stream full |                | room, nothing missed
//!    |   missed    |    v                                        v                |
//!    |   too much  +- parked                                  victim -------------+
//!    |                                                           |
//!    +-----------------------------------------------------------+
//!                       room, but missed too much
//! ```
//!
//! | state | meaning |
//! |---|---|
//! | synced | receives live events |
//! | unsynced | waits for a scan of history |
//! | victim | has one response that its full stream did not accept |
//! | parked | needs history, but its stream has no room |

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use crate::catch_up::{Found, Reader};
use crate::event::Events;
use crate::hub::{Group, Hub, StreamId};
use crate::{CATCH_UP_WATCHERS_MAX, CatchUp, CaughtUp, Event, Response};

/// Watchers that wait for a scan, and the pending responses of victims.
#[derive(Debug, Default)]
pub(crate) struct Slow {
    /// Queue of slots with generations. Entries whose watcher no longer exists are skipped.
    unsynced: VecDeque<(u32, u32)>,
    /// The response of each [`Group::Victim`] that did not fit into its stream, by the watcher's slot.
    pub(crate) victims: BTreeMap<u32, Response>,
    /// The jobs that are not finished yet.
    jobs: Vec<Job>,
}

/// The hub's record of a [`CatchUp`] job.
#[derive(Debug)]
struct Job {
    /// Shared with the job and then with its result. If both are dropped, this is the last reference.
    token: Arc<()>,
    /// Slots and generations of its watchers.
    watchers: Vec<(u32, u32)>,
}

impl Job {
    fn is_dropped(&self) -> bool {
        Arc::strong_count(&self.token) == 1
    }
}

/// The most recently published batches. A watcher that has missed only these does not need to read history.
///
/// Invariant: revisions ascend, and all published revisions after `base` are present.
#[derive(Debug)]
pub(crate) struct Recent {
    batches: VecDeque<(i64, Arc<[Event]>)>,
    base: i64,
    bytes: usize,
}

impl Recent {
    /// Usual maximum of batches and of their bytes. It is small because each returning watcher searches all batches.
    pub(crate) const USUAL: (usize, usize) = (256, 4 << 20);
    /// Maximum number of batches that the waiting watchers of one stream search together, beyond the usual number.
    const SEARCHED_MAX: usize = 1 << 20;

    /// Creates an empty list for a store at revision `current`.
    pub(crate) fn after(current: i64) -> Recent {
        Recent { batches: VecDeque::new(), base: current, bytes: 0 }
    }

    pub(crate) fn push(
        &mut self,
        revision: i64,
        batch: Arc<[Event]>,
        (batches_max, bytes_max): (usize, usize),
    ) {
        self.bytes += weight(&batch);
        self.batches.push_back((revision, batch));
        self.drop_while(|it| it.batches.len() > batches_max || it.bytes > bytes_max);
    }

    /// Drops the oldest batch while the condition holds.
    fn drop_while(&mut self, condition: impl Fn(&Recent) -> bool) {
        while condition(self) {
            let Some((revision, batch)) = self.batches.pop_front() else { break };
            self.bytes -= weight(&batch);
            self.base = revision;
        }
    }

    /// The positions of the batches after revision `seen`, or `None` if one of them is missing.
    fn since(&self, seen: i64) -> Option<Range<usize>> {
        let first = self.batches.partition_point(|(revision, _)| *revision <= seen);
        (seen >= self.base).then_some(first..self.batches.len())
    }
}

fn weight(batch: &[Event]) -> usize {
    batch.iter().map(|event| event.encoded.len() + event.key.len() + size_of::<Event>()).sum()
}

impl Hub {
    /// Creates a scan for watchers that need history, or returns `None` if no watcher does. Several scans may run at
    /// once. If a job or its result is dropped, a later job gets its watchers.
    pub fn begin_catch_up(&mut self) -> Option<CatchUp> {
        let dropped: Vec<Job> = self.slow.jobs.extract_if(.., |job| job.is_dropped()).collect();
        for (slot, generation) in dropped.into_iter().flat_map(|job| job.watchers) {
            if self.same(slot, generation).is_some_and(|watcher| watcher.group == Group::Scanned) {
                self.enter_unsynced(slot);
            }
        }
        let mut readers = Vec::new();
        while readers.len() < CATCH_UP_WATCHERS_MAX {
            let Some((slot, generation)) = self.slow.unsynced.pop_front() else { break };
            let Some(watcher) = self.same(slot, generation) else { continue };
            debug_assert!(watcher.group == Group::Unsynced, "only unsynced watchers wait for a scan");
            let (range, flags, seen) = (watcher.range.clone(), watcher.flags, watcher.seen);
            if self.is_full(watcher.stream) {
                self.enter_parked(slot);
                continue;
            }
            self.watcher_mut(slot).group = Group::Scanned;
            readers.push(Reader { slot, generation, range, flags, seen });
        }
        if readers.is_empty() {
            return None;
        }
        let token = Arc::new(());
        let watchers = readers.iter().map(|reader| (reader.slot, reader.generation)).collect();
        self.slow.jobs.push(Job { token: token.clone(), watchers });
        Some(CatchUp { token, readers, to: self.current, bytes_max: self.scan_bytes_max() })
    }

    /// The stream of each watcher in a running scan. Other slow watchers may need no history.
    pub fn scanned_streams(&self) -> impl Iterator<Item = StreamId> + '_ {
        let watchers = self.slow.jobs.iter().flat_map(|job| &job.watchers);
        let present = watchers.filter_map(|(slot, generation)| self.same(*slot, *generation));
        present.filter(|watcher| watcher.group == Group::Scanned).map(|watcher| watcher.stream)
    }

    /// Whether a watcher waits for a scan.
    pub fn needs_catch_up(&self) -> bool {
        !self.slow.unsynced.is_empty() || self.slow.jobs.iter().any(Job::is_dropped)
    }

    /// Queues the events that a scan found. Watchers that need no more history become synced. Results for watchers
    /// that were removed or restored meanwhile are dropped. So is the result of another hub's job.
    pub fn finish_catch_up(&mut self, caught_up: CaughtUp) {
        let CaughtUp { token, batch, readers, to, .. } = caught_up;
        let Some(job) = self.slow.jobs.iter().position(|job| Arc::ptr_eq(&job.token, &token)) else { return };
        self.slow.jobs.remove(job);
        for (reader, found) in readers {
            let slot = reader.slot;
            let expected = self.same(slot, reader.generation).is_some_and(|w| {
                // A restore during the scan may have put the watcher back into the queue.
                w.group == Group::Scanned && w.seen == reader.seen
            });
            if !expected {
                continue;
            }
            match found {
                Found::Compacted { compact_revision } => self.enter_gone(slot, compact_revision),
                Found::Nothing => self.enter_unsynced(slot),
                Found::Events { picks, seen } => {
                    let watcher = self.watcher_mut(slot);
                    (watcher.seen, watcher.has_partial_scan) = (seen, seen < to);
                    let events = Events::new(batch.clone(), picks);
                    let response = (!events.is_empty()).then(|| self.watcher(slot).events(events));
                    match response.map_or(Ok(()), |response| self.enqueue(slot, response)) {
                        #[cfg(feature = "mutants")]
                        Ok(()) if crate::mutant::active(crate::mutant::Mutant::SyncedTooEarly) => {
                            self.watcher_mut(slot).seen = self.current;
                            self.enter_synced(slot);
                        }
                        Ok(()) => self.advance(slot),
                        Err(response) => self.enter_victims(slot, response),
                    }
                }
            }
        }
    }

    /// Resumes all watchers after a snapshot at revision `current` replaced the store. The hub did not see the events
    /// between, so each watcher reads history from its next revision on.
    pub fn restore(&mut self, current: i64) {
        let before = std::mem::replace(&mut self.current, current);
        self.recent = Recent::after(current);
        for slot in 0..self.watchers.slots() as u32 {
            let Some(watcher) = self.watchers.get_mut(slot) else { continue };
            match watcher.group {
                Group::Synced => {
                    watcher.seen = watcher.seen.max(before);
                    let (range, seen) = (watcher.range.clone(), watcher.seen);
                    if seen < current {
                        self.synced.remove(&range, slot);
                        self.enter_unsynced(slot);
                    }
                }
                Group::Scanned => self.enter_unsynced(slot),
                Group::Unsynced | Group::Victim | Group::Parked | Group::Gone => {}
            }
        }
    }

    /// The oldest revision of the [backlog](Self::set_backlog), unless that is empty.
    #[must_use]
    pub fn backlog_start(&self) -> Option<i64> {
        self.recent.batches.front().map(|(revision, _)| *revision)
    }

    /// Frees the events of the backlog up to `revision`, and all that no present watcher can use then. Returns the bytes of the
    /// others. It visits each watcher. Call it if many hubs share the memory.
    pub fn trim_backlog(&mut self, revision: i64) -> usize {
        let (base, mut needed_after) = (self.recent.base.max(revision), self.current);
        for slot in 0..self.watchers.slots() as u32 {
            let Some(watcher) = self.watchers.get_mut(slot) else { continue };
            match watcher.group {
                Group::Scanned => needed_after = base,
                Group::Victim | Group::Parked if watcher.seen >= base => {
                    needed_after = needed_after.min(watcher.seen)
                }
                _ => {}
            }
        }
        self.recent
            .drop_while(|it| it.batches.front().is_some_and(|(revision, _)| *revision <= needed_after));
        if self.recent.batches.is_empty() {
            self.recent.batches.shrink_to_fit();
        }
        self.recent.bytes
    }

    /// Resumes watchers that waited for room in this stream, until the stream is full again. The one with the lowest revision
    /// comes first, so that the events of the backlog keep their order across watchers.
    pub(crate) fn readmit(&mut self, stream: StreamId) {
        while !self.is_full(stream) {
            let Some(open) = self.streams.get_mut(&stream) else { return };
            let Some(Reverse((_, slot, generation))) = open.waiting.pop() else { return };
            if self.same(slot, generation).is_none() {
                continue;
            }
            match std::mem::replace(&mut self.watcher_mut(slot).group, Group::Scanned) {
                Group::Victim => {
                    let response =
                        self.slow.victims.remove(&slot).expect("a victim has an answer that waits");
                    self.enqueue(slot, response).expect("the stream was found to have room");
                    self.advance(slot);
                }
                Group::Parked => self.advance(slot),
                group => unreachable!("a watcher that waits for room is a victim or parked, not {group:?}"),
            }
        }
    }

    /// Brings a watcher up to the current revision from the recent batches, or queues it for a scan.
    fn advance(&mut self, slot: u32) {
        let seen = self.watcher(slot).seen;
        if seen >= self.current {
            return self.enter_synced(slot);
        }
        if self.watcher(slot).has_partial_scan {
            return self.enter_unsynced(slot);
        }
        let waiting = self.streams.get(&self.watcher(slot).stream).map_or(0, |open| open.waiting.len());
        let batches_max = Recent::USUAL.0.max(Recent::SEARCHED_MAX / (waiting + 1));
        let batches = self.recent.since(seen).filter(|batches| batches.len() <= batches_max);
        let Some(batches) = batches else { return self.enter_unsynced(slot) };
        for position in batches {
            let (revision, batch) = &self.recent.batches[position];
            let watcher = self.watchers.get_mut(slot).expect("a slot in use holds a watcher");
            watcher.seen = *revision;
            let wanted =
                |event: &Event| watcher.range.contains(&event.key) && !watcher.flags.drops(event.kind);
            let picks: Vec<u32> =
                batch.iter().zip(0u32..).filter(|(e, _)| wanted(e)).map(|(_, n)| n).collect();
            if picks.is_empty() {
                continue;
            }
            let response = self.watcher(slot).events(Events::new(batch.clone(), picks));
            if let Err(response) = self.enqueue(slot, response) {
                return self.enter_victims(slot, response);
            }
        }
        self.watcher_mut(slot).seen = self.current;
        self.enter_synced(slot);
    }

    pub(crate) fn enter_synced(&mut self, slot: u32) {
        let watcher = self.watchers.get_mut(slot).expect("a slot in use holds a watcher");
        debug_assert!(
            watcher.seen >= self.current,
            "synced at {} but has seen {}",
            self.current,
            watcher.seen
        );
        watcher.group = Group::Synced;
        self.synced.insert_shared(&mut watcher.range, slot);
    }

    pub(crate) fn enter_unsynced(&mut self, slot: u32) {
        let watcher = self.watcher_mut(slot);
        watcher.group = Group::Unsynced;
        let generation = watcher.generation;
        self.slow.unsynced.push_back((slot, generation));
    }

    /// Keeps `response` for a watcher whose stream is full.
    pub(crate) fn enter_victims(&mut self, slot: u32, response: Response) {
        self.wait_for_space(slot, Group::Victim);
        self.slow.victims.insert(slot, response);
    }

    fn enter_parked(&mut self, slot: u32) {
        self.wait_for_space(slot, Group::Parked);
    }

    fn wait_for_space(&mut self, slot: u32, group: Group) {
        let watcher = self.watchers.get_mut(slot).expect("a slot in use holds a watcher");
        if watcher.group == Group::Synced {
            self.synced.remove(&watcher.range, slot);
        }
        watcher.group = group;
        let entry = Reverse((watcher.seen, slot, watcher.generation));
        self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open").waiting.push(entry);
    }
}
