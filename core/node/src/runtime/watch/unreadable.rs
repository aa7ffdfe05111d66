//! History that cannot be read, because a row is damaged.
//!
//! Watchers share a scan, so one that waited for such a row would stop all others. The hub therefore drops it as if its next
//! revision were compacted. Its stream ends instead of sending that response.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use stanchion_watch::{Event, History, HistoryError};

/// Time for which a failed scan is not repeated for clients that return. A leader's snapshot may replace the store meanwhile.
const REMEMBERED: Duration = Duration::from_secs(10);

/// The time and the first revision of the last failed scan.
#[derive(Default)]
pub(super) struct Unreadable(Cell<Option<(Instant, i64)>>);

impl Unreadable {
    /// Returns the same history, in which a failed scan drops its oldest watchers.
    pub(super) fn dropping<H: History>(&self, now: Instant, history: H) -> impl History {
        Dropping { history, now, last: self }
    }
}

struct Dropping<'a, H> {
    history: H,
    now: Instant,
    last: &'a Unreadable,
}

impl<H: History> History for Dropping<'_, H> {
    fn compact_revision(&self) -> i64 {
        self.history.compact_revision()
    }

    fn scan(
        &self,
        from: i64,
        to: i64,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        let failed = match self.last.0.get() {
            Some((time, failed)) if from <= failed && self.now < time + REMEMBERED => failed,
            _ => match self.history.scan(from, to, wanted, visit) {
                Err(error @ HistoryError::Failed(_)) => {
                    tracing::warn!(%error, revision = from, "ending the watch streams that need this revision");
                    self.last.0.set(Some((self.now, from)));
                    from
                }
                result => return result,
            },
        };
        Err(HistoryError::Compacted { compact_revision: failed + 1 })
    }
}
