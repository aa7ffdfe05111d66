//! Events for single watchers from a second source, such as another replica that is ahead of the own store.

use std::sync::Arc;

use crate::event::Events;
use crate::hub::Group;
use crate::{Event, Hub, KeyRange, Options, Response, ResponseKind, StreamId, WatchId};

impl Hub {
    /// The range and the options with which a watcher continues at another source. The start revision follows its queued
    /// events. `None` if the watcher is unknown, or a compaction has cancelled it.
    pub fn continuation(&self, stream: StreamId, id: WatchId) -> Option<(&KeyRange, Options)> {
        let slot = self.live_slot(stream, id)?;
        let watcher = self.watcher(slot);
        Some((&watcher.range, watcher.flags.options(self.position(slot).saturating_add(1))))
    }

    /// Queues the next response of a [`continuation`](Self::continuation), which has all its events up to `revision`. They
    /// must already be filtered, and have their previous pairs. A response without events is a progress notification.
    ///
    /// The watcher gets each revision once, from the source that has it first. Returns `false` if the stream is full; repeat
    /// the call after [`poll`](Self::poll).
    #[must_use]
    pub fn supply(&mut self, stream: StreamId, id: WatchId, revision: i64, batch: Arc<[Event]>) -> bool {
        let Some(slot) = self.live_slot(stream, id) else { return true };
        let (position, watcher) = (self.position(slot), self.watcher(slot));
        let (group, Options { fragment, progress_notify, .. }) = (watcher.group, watcher.flags.options(0));
        if revision < position || revision == position && !batch.is_empty() {
            return true;
        }
        // The waiting response of a victim must come first.
        if group == Group::Victim {
            return false;
        }
        let picks = batch.iter().zip(0u32..).filter(|(event, _)| event.revision > position);
        let events = Events::new(batch.clone(), picks.map(|(_, n)| n).collect());
        let kind = match events.is_empty() {
            true => progress_notify.then_some(ResponseKind::Progress),
            false => Some(ResponseKind::Events { events, prev_kv: false, fragment }),
        };
        if kind.is_some_and(|kind| self.enqueue(slot, Response { watch_id: id, revision, kind }).is_err()) {
            return false;
        }
        self.skip_to(slot, revision);
        true
    }

    /// Answers a progress request for the other source, which has [supplied](Self::supply) all watchers of the stream up to
    /// `revision`. Queues nothing and returns `false` if a watcher is beyond that revision, or if the stream is full.
    pub fn supply_progress(&mut self, stream: StreamId, revision: i64) -> bool {
        let slots: Vec<u32> =
            self.watch_ids(stream).into_iter().filter_map(|id| self.live_slot(stream, id)).collect();
        let fits = |&slot: &u32| self.watcher(slot).group != Group::Victim && self.position(slot) <= revision;
        let is_due = !slots.is_empty() && slots.iter().all(fits) && !self.is_full(stream);
        if is_due {
            // No later notification from the own store may go back.
            slots.into_iter().for_each(|slot| self.skip_to(slot, revision));
            self.reply(stream, Response { watch_id: -1, revision, kind: ResponseKind::Progress });
        }
        is_due
    }

    fn skip_to(&mut self, slot: u32, revision: i64) {
        self.watcher_mut(slot).seen = revision;
        if self.watcher(slot).group == Group::Scanned {
            // The running scan began at the former position, so its result is dropped.
            self.enter_unsynced(slot);
        }
    }

    /// The revision up to which the watcher needs no more events.
    fn position(&self, slot: u32) -> i64 {
        let watcher = self.watcher(slot);
        if watcher.group == Group::Synced { watcher.seen.max(self.current) } else { watcher.seen }
    }
}
