//! Finds the revisions at which the watchers of an interrupted stream can resume.
//!
//! A client otherwise resumes a quiet watcher after its last event, and a compaction may have passed that.

use std::collections::BTreeMap;

use stanchion_watch::{Hub, Response, ResponseKind, StreamId};

/// A response that the client does not get.
#[derive(Clone, Copy, Debug)]
pub(super) struct Undelivered {
    id: i64,
    /// The revision before its events. `None` if it ends the watcher.
    reached: Option<i64>,
}

impl Undelivered {
    pub(super) fn of(response: &Response) -> Undelivered {
        let reached = match &response.kind {
            ResponseKind::Events { events, .. } => events.iter().next().map(|first| first.revision - 1),
            _ => None,
        };
        Undelivered { id: response.watch_id, reached }
    }

    /// Returns `None` if the client loses nothing with the response.
    pub(super) fn unless_empty(response: &Response) -> Option<Undelivered> {
        (!matches!(response.kind, ResponseKind::Created | ResponseKind::Progress))
            .then(|| Undelivered::of(response))
    }
}

/// Empties the queue of a stream, which follows `taken`. Returns its watchers with the revisions up to which they have all
/// events, as far as those are known. Another member has supplied revisions up to `supplied`.
pub(super) fn reached_revisions(
    hub: &mut Hub,
    stream: StreamId,
    supplied: i64,
    taken: impl Iterator<Item = Undelivered>,
) -> Vec<(i64, i64)> {
    let mut all = BTreeMap::new();
    let mut note = |Undelivered { id, reached }| _ = all.entry(id).or_insert(reached);
    taken.for_each(&mut note);
    for id in hub.watch_ids(stream) {
        let queued = std::iter::from_fn(|| hub.poll(stream));
        queued.filter_map(|response| Undelivered::unless_empty(&response)).for_each(&mut note);
        if hub.notify_progress(stream, id) {
            note(Undelivered { id, reached: Some(hub.current()) });
        } else if let Some((_, next)) = hub.continuation(stream, id)
            && (hub.current() + 1..=supplied).contains(&(next.start_revision - 1))
        {
            note(Undelivered { id, reached: Some(next.start_revision - 1) });
        }
    }
    all.into_iter().filter_map(|(id, reached)| Some((id, reached?))).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stanchion_watch::{Event, EventKind, KeyRange, Options};

    use super::*;

    #[test]
    fn a_relayed_watcher_resumes_at_its_supplied_revision() {
        let mut hub = Hub::new(4, 4);
        let stream = hub.open();
        for (id, start_revision) in [(1, 0), (2, 100)] {
            let options = Options { start_revision, ..Options::default() };
            hub.create(stream, id, KeyRange::new(b"k", &[]).unwrap(), options).unwrap();
            drop(hub.poll(stream));
        }
        assert!(hub.supply(stream, 1, 9, [].into()));
        assert_eq!(reached_revisions(&mut hub, stream, 9, std::iter::empty()), [(1, 9)]);
    }

    #[test]
    fn no_watcher_resumes_after_an_event_that_waits_in_a_full_stream() {
        let mut hub = Hub::new(4, 4);
        let stream = hub.open();
        for key in ["quiet", "busy", "late"] {
            hub.create(stream, 0, KeyRange::new(key.as_bytes(), &[]).unwrap(), Options::default()).unwrap();
            drop(hub.poll(stream));
        }
        for revision in 5..=20 {
            let key = if revision == 15 { "late" } else { "busy" }.into();
            let event = Event { revision, kind: EventKind::Put, created: true, key, encoded: "e".into() };
            hub.publish(revision, Arc::from([event]));
        }
        assert_eq!(reached_revisions(&mut hub, stream, 0, std::iter::empty()), [(0, 20), (1, 4), (2, 14)]);
    }
}
