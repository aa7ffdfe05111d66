//! Holds back the confirmation of a watcher that starts in the past, until its first response or the next watcher.
//!
//! As in etcd, a confirmation has the store's revision, and some clients resume a watcher there until they get events. They would
//! skip the history if the stream ended in between, as at a damaged row.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use stanchion_api::etcdserverpb::WatchResponse;
use tokio::time::{Instant, Sleep, sleep};

/// Total time for which the confirmations of a stream may wait. Some clients create their next watcher only after one.
const PATIENCE: Duration = Duration::from_secs(1);

/// The place for the one confirmation that a stream holds back.
pub(super) struct HeldConfirmation {
    held: Option<(Box<WatchResponse>, Pin<Box<Sleep>>)>,
    /// The rest of [`PATIENCE`].
    patience: Duration,
}

impl HeldConfirmation {
    pub(super) fn new() -> HeldConfirmation {
        HeldConfirmation { held: None, patience: PATIENCE }
    }

    pub(super) fn has_patience(&self) -> bool {
        !self.patience.is_zero()
    }

    pub(super) fn hold(&mut self, confirmation: WatchResponse) {
        self.held = Some((Box::new(confirmation), Box::pin(sleep(self.patience))));
    }

    /// The watcher of the held confirmation.
    pub(super) fn watch_id(&self) -> Option<i64> {
        self.held.as_ref().map(|(confirmation, _)| confirmation.watch_id)
    }

    pub(super) fn is_overdue(&mut self, context: &mut Context<'_>) -> bool {
        self.held.as_mut().is_some_and(|(_, timer)| timer.as_mut().poll(context).is_ready())
    }

    /// Takes the confirmation if it is that of watcher `id`.
    pub(super) fn take(&mut self, id: i64) -> Option<WatchResponse> {
        let (confirmation, timer) = self.held.take_if(|(confirmation, _)| confirmation.watch_id == id)?;
        self.patience = timer.deadline().saturating_duration_since(Instant::now());
        Some(*confirmation)
    }
}
