//! Events of one response of the cluster. All watchers of the range share them.

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;
use stanchion_client::Changes;
use stanchion_client::proto::EventType;
use stanchion_member::WatchDelivery;
use stanchion_watch::fragments;

/// Maximum size of a response without events: its header, and the watcher's id.
const EMPTY_RESPONSE_BYTES: usize = 64;
/// Maximum size of an event's key and length in a response.
const EVENT_HEAD_BYTES: usize = 6;

/// Encoded events of complete revisions, oldest first. Never empty.
#[derive(Debug)]
pub(super) struct Batch {
    /// Revision for the response header.
    revision: i64,
    events: Vec<Event>,
    /// Total length of the encoded events.
    pub(super) bytes: usize,
}

#[derive(Debug)]
struct Event {
    revision: i64,
    is_delete: bool,
    encoded: Bytes,
}

/// Selection of events by a watcher.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Filter {
    /// Omit puts.
    pub(super) no_put: bool,
    /// Omit deletions.
    pub(super) no_delete: bool,
}

impl Batch {
    /// Returns `None` for a progress report.
    pub(super) fn new(changes: &Changes) -> Option<Batch> {
        let events: Vec<Event> = changes
            .events
            .iter()
            .map(|event| Event {
                revision: event.kv.as_ref().map_or(0, |pair| pair.mod_revision),
                is_delete: event.r#type() == EventType::Delete,
                encoded: event.encode_to_vec().into(),
            })
            .collect();
        let bytes = events.iter().map(|event| event.encoded.len()).sum();
        (!events.is_empty()).then_some(Batch { revision: changes.header.revision, events, bytes })
    }

    /// Revision of the newest event.
    pub(super) fn last(&self) -> i64 {
        self.events.last().map_or(0, |event| event.revision)
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    fn selected(&self, from: i64, filter: Filter) -> impl Iterator<Item = &Event> {
        let is_dropped = move |event: &Event| if event.is_delete { filter.no_delete } else { filter.no_put };
        self.events.iter().filter(move |event| event.revision >= from && !is_dropped(event))
    }

    /// Tells whether a watcher receives events of this batch.
    pub(super) fn has_events(&self, from: i64, filter: Filter) -> bool {
        self.selected(from, filter).next().is_some()
    }

    /// Returns the events from revision `from` on for a watcher. With a limit, larger responses are split.
    pub(super) fn delivery(
        &self,
        id: i64,
        from: i64,
        filter: Filter,
        response_bytes: Option<usize>,
    ) -> WatchDelivery {
        let events: Vec<Bytes> = self.selected(from, filter).map(|event| event.encoded.clone()).collect();
        let fragments = response_bytes.map_or_else(Vec::new, |limit| split(&events, limit));
        WatchDelivery::Events { id, revision: self.revision, events, fragments }
    }
}

/// Returns the events of each response, if one response would reach `limit` bytes.
fn split(events: &[Bytes], limit: usize) -> Vec<Range<usize>> {
    let size = |event: &Bytes| EVENT_HEAD_BYTES + event.len();
    if EMPTY_RESPONSE_BYTES + events.iter().map(size).sum::<usize>() < limit {
        return Vec::new();
    }
    fragments(EMPTY_RESPONSE_BYTES, &events.iter().map(size).collect::<Vec<_>>(), limit)
}
