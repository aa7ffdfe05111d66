//! Keeps the watchers of Node and Java free of gaps if their stream ends during a replay of history, as at a damaged row.
//!
//! These clients resume a watcher at the revision of a response header, which is ahead of a replay. Node takes each header. So its
//! events have their own revision there, and a last progress notification takes back that of the confirmation. Only events set
//! Java back, so its confirmation waits for the first ones or for the end of the replay.

use std::collections::BTreeMap;

use stanchion_api::etcdserverpb::WatchResponse;
use stanchion_member::WatchControl;

use crate::calls::library::Library;

/// The watchers of one stream that replay history.
pub(super) struct Replays {
    library: Library,
    /// The revision that the events of each watcher have reached.
    reached: BTreeMap<i64, i64>,
    confirmation: Option<Box<WatchResponse>>,
}

impl Replays {
    pub(super) fn new(library: Library) -> Replays {
        Replays { library, reached: BTreeMap::new(), confirmation: None }
    }

    /// Adds a watcher that starts in the past. Returns its confirmation, unless that waits.
    pub(super) fn begin(
        &mut self,
        control: &mut dyn WatchControl,
        start_revision: i64,
        confirmation: WatchResponse,
    ) -> Option<WatchResponse> {
        let id = confirmation.watch_id;
        if matches!(self.library, Library::Node | Library::Java) && control.notify_when_synced(id) {
            self.reached.insert(id, start_revision - 1);
            if self.library == Library::Java {
                self.confirmation = Some(Box::new(confirmation));
                return None;
            }
        }
        Some(confirmation)
    }

    /// Notes a response with events. Returns the revision for its header, if the client needs that of the last event.
    pub(super) fn advance(&mut self, id: i64, last_event: impl FnOnce() -> Option<i64>) -> Option<i64> {
        let revision = (self.library == Library::Node).then(last_event)??;
        self.reached.entry(id).and_modify(|reached| *reached = revision);
        Some(revision)
    }

    /// Removes a watcher. Returns whether it has been replaying.
    pub(super) fn end(&mut self, id: i64) -> bool {
        self.reached.remove(&id).is_some()
    }

    /// Takes the confirmation that must precede the next response.
    pub(super) fn take_confirmation(&mut self) -> Option<WatchResponse> {
        self.confirmation.take().map(|it| *it)
    }

    /// Whether the end of the stream needs [notifications](Self::take_rewinds).
    pub(super) fn has_rewinds(&self) -> bool {
        self.library == Library::Node && !self.reached.is_empty()
    }

    /// Takes the watch ids and revisions of the progress notifications that precede the end of the stream.
    pub(super) fn take_rewinds(&mut self) -> BTreeMap<i64, i64> {
        if self.has_rewinds() { std::mem::take(&mut self.reached) } else { BTreeMap::new() }
    }
}
