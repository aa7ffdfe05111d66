//! The rules of a relay of watches, as a state machine: its requests to a substitute, and the effects of the responses.
//!
//! The watchers stay at this member, which [takes each revision](WatchControl::supply) from the source that has it first.

use std::collections::{HashMap, HashSet};

use stanchion_api::etcdserverpb::watch_create_request::FilterType;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchResponse};
use stanchion_member::{NO_WATCHER, NewWatcher, WatchControl};

/// The effect of a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Taken {
    Done,
    /// The client's stream has no room. The response must be offered again.
    Full,
    /// The cluster has compacted the next revision of this watcher.
    Compacted(i64),
    /// The substitute has cancelled a watcher that this member has served meanwhile. The relay must begin again.
    Outdated,
}

/// The watchers of one stream at a substitute.
#[derive(Default)]
pub(super) struct Continuations {
    /// The client's watch ids by those at the substitute. These are never reused, so late responses find no watcher.
    local_ids: HashMap<i64, i64>,
    /// The inverse of `local_ids`.
    remote_ids: HashMap<i64, i64>,
    /// The ids at the substitute without a response. The progress of its stream may not include these watchers.
    unanswered: HashSet<i64>,
    last_id: i64,
}

impl Continuations {
    pub(super) fn add(&mut self, control: &dyn WatchControl, id: i64) -> Option<RequestUnion> {
        let watcher = control.continuation(id)?;
        self.last_id += 1;
        self.local_ids.insert(self.last_id, id);
        self.remote_ids.insert(id, self.last_id);
        self.unanswered.insert(self.last_id);
        Some(RequestUnion::CreateRequest(creation(self.last_id, watcher)))
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<RequestUnion> {
        let watch_id = self.remote_ids.remove(&id)?;
        self.local_ids.remove(&watch_id);
        self.unanswered.remove(&watch_id);
        Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
    }

    pub(super) fn take(&mut self, control: &mut dyn WatchControl, response: &WatchResponse) -> Taken {
        let WatchResponse { watch_id, header, events, compact_revision, .. } = response;
        // With earlier releases, the header of a replay is ahead of its events.
        let last = events.last().and_then(|last| last.kv.as_ref());
        let revision = last.map_or(header.unwrap_or_default().revision, |pair| pair.mod_revision);
        match self.local_ids.get(watch_id) {
            _ if response.created => {}
            Some(&id) if response.canceled => {
                let lags = control.continuation(id).is_some_and(|it| it.start_revision < *compact_revision);
                return if lags { Taken::Compacted(id) } else { Taken::Outdated };
            }
            Some(&id) if !control.supply(id, revision, events) => return Taken::Full,
            Some(_) => _ = self.unanswered.remove(watch_id),
            None if *watch_id == NO_WATCHER && self.unanswered.is_empty() => {
                _ = control.supply_progress(revision)
            }
            None => {}
        }
        Taken::Done
    }
}

/// The request for whole responses to a watcher. This member splits them for its client.
fn creation(watch_id: i64, watcher: NewWatcher) -> WatchCreateRequest {
    let NewWatcher { key, range_end, start_revision, no_put, no_delete, prev_kv, .. } = watcher;
    let filters = [no_put.then_some(FilterType::Noput), no_delete.then_some(FilterType::Nodelete)];
    let filters = filters.into_iter().flatten().map(i32::from).collect();
    WatchCreateRequest { key, range_end, start_revision, filters, prev_kv, watch_id, ..Default::default() }
}

#[cfg(test)]
mod tests;
