//! Checker for watchers: they receive every change of their range exactly once, in order, in whole revisions,
//! and across reconnections.

use prost::Message as _;
use stanchion_api::mvccpb;
use stanchion_watch::{Events, Response, ResponseKind};

use super::model::Change;
use super::{Check, Model, hold};

/// Progress of one watcher.
#[derive(Clone, Debug)]
pub struct WatchState {
    /// First key of the range.
    pub key: Vec<u8>,
    /// Exclusive end of the range.
    pub range_end: Vec<u8>,
    /// First revision that the watcher has not received. It resumes from here after a reconnection.
    pub next: i64,
    /// Whether the server reported that the next revision is compacted. The client must then create a new
    /// watch at the compact revision.
    pub gone: bool,
}

impl WatchState {
    /// Creates a watcher of a range, starting at revision `next`.
    #[must_use]
    pub fn new(key: Vec<u8>, range_end: Vec<u8>, next: i64) -> WatchState {
        WatchState { key, range_end, next, gone: false }
    }

    /// Checks a watch response and advances the watcher.
    ///
    /// # Errors
    /// An event is missing, duplicated, out of order or wrong.
    pub fn take(&mut self, model: &Model, response: &Response) -> Check {
        match &response.kind {
            ResponseKind::Created | ResponseKind::Canceled => Ok(()),
            ResponseKind::Events { events, .. } => self.take_events(model, events),
            ResponseKind::Progress => self.pass(model, response.revision, "a progress notification"),
            ResponseKind::Compacted { compact_revision } => {
                hold!(
                    self.next < *compact_revision && *compact_revision <= model.compact_revision,
                    "a watcher that needs {} is told that it is compacted at {compact_revision}",
                    self.next
                );
                (self.next, self.gone) = (*compact_revision, true);
                Ok(())
            }
        }
    }

    /// Returns whether the watcher has received all changes up to `revision`.
    #[must_use]
    pub fn has_all(&self, model: &Model, revision: i64) -> bool {
        (self.next..=revision).all(|at| self.wanted(model, at).next().is_none())
    }

    fn wanted<'m>(&self, model: &'m Model, revision: i64) -> impl Iterator<Item = &'m Change> {
        let (key, end) = (self.key.clone(), self.range_end.clone());
        model.changes(revision).iter().filter(move |change| change.key >= key && change.key < end)
    }

    /// Advances the watcher past `revision` and fails if that skips a change of its range. `by` describes the
    /// response.
    fn pass(&mut self, model: &Model, revision: i64, by: &str) -> Check {
        if let Some(missed) = (self.next..=revision).find(|at| self.wanted(model, *at).next().is_some()) {
            return Err(format!("{by} at {revision} passes over revision {missed}, which was not told"));
        }
        self.next = self.next.max(revision + 1);
        Ok(())
    }

    fn take_events(&mut self, model: &Model, events: &Events) -> Check {
        let events: Vec<_> = events.iter().collect();
        for revision in events.chunk_by(|a, b| a.revision == b.revision) {
            let at = revision[0].revision;
            hold!(at >= self.next, "events of revision {at} are told again: {} is next", self.next);
            self.pass(model, at - 1, "an event")?;
            let told: Result<Vec<Change>, String> = revision.iter().map(|event| change(event)).collect();
            let (told, wanted) = (told?, self.wanted(model, at).cloned().collect::<Vec<_>>());
            hold!(told == wanted, "a watcher is told of revision {at}: {told:?}, which is {wanted:?}");
            self.next = at + 1;
        }
        Ok(())
    }
}

/// Converts a watch event to the model's form.
pub(crate) fn change(event: &stanchion_watch::Event) -> Result<Change, String> {
    let decoded = mvccpb::Event::decode(event.encoded.clone())
        .map_err(|e| format!("an event of revision {} is damaged: {e}", event.revision))?;
    let kv = decoded.kv.unwrap_or_default();
    let key = kv.key.clone();
    Ok(match decoded.r#type {
        0 => Change { key, pair: Some(kv) },
        _ => Change { key, pair: None },
    })
}
