//! Events, which are encoded once and shared by all streams, and the responses that carry them.

use std::sync::Arc;

use bytes::Bytes;

use crate::WatchId;

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or updated.
    Put,
    /// The key was deleted, by a request or because its lease expired.
    Delete,
}

/// One change of one key.
///
/// A clone shares the bytes. The publisher encodes the event once, in any format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The main revision of the change.
    pub revision: i64,
    /// Put or delete.
    pub kind: EventKind,
    /// Whether the key did not exist before. Such an event has no previous key-value pair to look up.
    pub created: bool,
    /// The key.
    pub key: Bytes,
    /// The encoded event as sent to clients, without the previous key-value pair.
    pub encoded: Bytes,
}

/// A selection of events from a shared batch, in the order of the changes.
#[derive(Debug, Clone)]
pub struct Events {
    batch: Arc<[Event]>,
    /// Ascending positions of the selected events; `None` selects all.
    picks: Option<Box<[u32]>>,
}

impl Events {
    pub(crate) fn new(batch: Arc<[Event]>, picks: Vec<u32>) -> Events {
        debug_assert!(picks.is_sorted() && picks.last().is_none_or(|&last| (last as usize) < batch.len()));
        let picks = (picks.len() < batch.len()).then(|| picks.into_boxed_slice());
        Events { batch, picks }
    }

    pub(crate) fn all(batch: Arc<[Event]>) -> Events {
        Events { batch, picks: None }
    }

    /// The number of events.
    pub fn len(&self) -> usize {
        self.picks.as_ref().map_or(self.batch.len(), |picks| picks.len())
    }

    /// Whether there are no events.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Total length of the encoded events in bytes.
    pub fn bytes(&self) -> usize {
        self.iter().map(|event| event.encoded.len()).sum()
    }

    /// Removes the events from position `at` on and returns them.
    ///
    /// # Panics
    /// If there are fewer than `at` events.
    pub fn split_off(&mut self, at: usize) -> Events {
        let mut picks = match self.picks.take() {
            None => (0..self.batch.len() as u32).collect(),
            Some(picks) => picks.into_vec(),
        };
        let rest = picks.split_off(at);
        self.picks = Some(picks.into_boxed_slice());
        Events { batch: self.batch.clone(), picks: Some(rest.into_boxed_slice()) }
    }

    /// The events in order.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        (0..self.len()).map(|n| match &self.picks {
            None => &self.batch[n],
            Some(picks) => &self.batch[picks[n] as usize],
        })
    }
}

/// One response to the client of a stream.
#[derive(Debug, Clone)]
pub struct Response {
    /// The watcher's id; −1 if the response concerns the whole stream or a watcher that does not exist.
    pub watch_id: WatchId,
    /// The revision for the response header. With events, the watcher has all of them up to this revision, and can resume after it.
    /// Otherwise it is the store's revision.
    pub revision: i64,
    /// The content of the response.
    pub kind: ResponseKind,
}

impl Response {
    /// Total length of the encoded events in bytes; 0 for responses without events.
    pub fn bytes(&self) -> usize {
        match &self.kind {
            ResponseKind::Events { events, .. } => events.bytes(),
            _ => 0,
        }
    }
}

/// The content of a [`Response`].
#[derive(Debug, Clone)]
pub enum ResponseKind {
    /// The watcher was created. This is always the first response of a watcher.
    Created,
    /// Events of one revision (live) or of several (catching up). A revision is never split.
    Events {
        /// The events.
        events: Events,
        /// Whether to attach previous key-value pairs. Each is read at the revision before that of its event.
        prev_kv: bool,
        /// Whether the response may be split (see [`fragments`](crate::fragments)).
        fragment: bool,
    },
    /// Progress notification: all events up to `revision` have been sent.
    Progress,
    /// The watcher was removed at the client's request.
    Canceled,
    /// The watcher was removed because events that it needed are compacted. `revision` is zero, as in etcd.
    Compacted {
        /// The first revision that can still be watched.
        compact_revision: i64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_events_keep_their_order() {
        let event = |revision| Event {
            revision,
            kind: EventKind::Put,
            created: false,
            key: Bytes::new(),
            encoded: Bytes::new(),
        };
        let batch: Arc<[Event]> = (1..=5).map(event).collect();
        let revisions = |events: &Events| events.iter().map(|event| event.revision).collect::<Vec<_>>();
        for (mut first, at, expected) in [
            (Events::all(batch.clone()), 2, [vec![1, 2], vec![3, 4, 5]]),
            (Events::new(batch.clone(), vec![0, 3, 4]), 1, [vec![1], vec![4, 5]]),
            (Events::new(batch.clone(), vec![0, 3, 4]), 3, [vec![1, 4, 5], vec![]]),
        ] {
            let rest = first.split_off(at);
            assert_eq!([revisions(&first), revisions(&rest)], expected);
        }
    }
}
