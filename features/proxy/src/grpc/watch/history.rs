//! Past events for the hub of a feed, from another watch of the cluster. Watchers need them if they start in the past or
//! read slowly.

use std::cell::Cell;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use stanchion_client::{Changes, Error, Watcher as Source};
use stanchion_watch::{Event, History, HistoryError};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::feed::Feed;
use super::{PROGRESS_PAUSE, REOPEN_PAUSE, events};
use crate::grpc::cluster::may_pass;

/// Number of feeds that read history at the same time. Each needs a thread, and may have 2 MiB of unread events in the window
/// of the connection.
pub(super) const SCANS_MAX: usize = 64;
/// Time for which the watch stays open for the next scan of a slow watcher.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// Time without a response after which a scan no longer expects a progress report.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Runs the scans of a feed's hub.
pub(super) async fn catch_up(feed: &Arc<Feed>) -> Infallible {
    let scans = &feed.feeds.scans;
    loop {
        feed.behind.notified().await;
        // The semaphore is never closed.
        let _permit = scans.acquire().await;
        let mut cursor = None;
        while let Some(job) = feed.with(|state| state.hub.begin_catch_up()) {
            let scanner = Scanner { feed: feed.clone(), cursor: Cell::new(cursor) };
            let scan = spawn_blocking(move || (job.run(&scanner), scanner.cursor.into_inner()));
            let Ok((caught_up, rest)) = scan.await else {
                feed.end();
                break;
            };
            cursor = rest;
            let has_failed = matches!(caught_up.error, Some(HistoryError::Failed(_)));
            let has_slow = feed.with(|state| {
                state.hub.finish_catch_up(caught_up);
                state.hub.counts().slow_watchers > 0
            });
            if has_failed {
                sleep(REOPEN_PAUSE).await;
            }
            if !has_slow || scans.available_permits() == 0 {
                break;
            }
            let needed = async {
                while !feed.with(|state| state.hub.needs_catch_up()) {
                    feed.behind.notified().await;
                }
            };
            // Without another scan, the loop ends.
            let _ = timeout(LINGER_TIME, needed).await;
        }
    }
}

/// A watch of past events.
struct Cursor {
    source: Source,
    /// `events` has all events from this revision on that the source has returned.
    from: i64,
    events: Vec<Event>,
}

/// The history of a feed's range. A scan blocks its thread.
struct Scanner {
    feed: Arc<Feed>,
    /// The watch of the previous scan.
    cursor: Cell<Option<Cursor>>,
}

type Visit<'a> = &'a mut dyn FnMut(Event) -> ControlFlow<()>;

impl History for Scanner {
    /// Only the cluster knows it, and tells it to a scan.
    fn compact_revision(&self) -> i64 {
        0
    }

    fn scan(
        &self,
        from: i64,
        to: i64,
        _: &dyn Fn(&[u8]) -> bool,
        visit: Visit<'_>,
    ) -> Result<(), HistoryError> {
        let (feed, caller) = (&self.feed, self.feed.caller());
        feed.feeds.runtime.block_on(self.read(from, to, visit)).map_err(|error| match error {
            Error::Compacted { first_revision } if first_revision > from => {
                HistoryError::Compacted { compact_revision: first_revision }
            }
            error => {
                if !may_pass(&error) && feed.caller() == caller {
                    tracing::info!(key = %feed.range.key.escape_ascii(), %error, "a watch of past events has ended");
                    feed.with(|state| state.end_streams(state.hub.scanned_streams().collect()));
                }
                HistoryError::Failed(error.to_string())
            }
        })
    }
}

impl Scanner {
    async fn read(&self, from: i64, to: i64, visit: Visit<'_>) -> Result<(), Error> {
        let feed = &self.feed;
        let mut cursor = match self.cursor.take() {
            Some(cursor) if (cursor.from..=cursor.source.next_revision()).contains(&from) => cursor,
            _ => {
                let mut source = feed.range.open(&feed.feeds.cluster, &feed.caller(), from, true).await?;
                source.request_progress();
                Cursor { source, from, events: Vec::new() }
            }
        };
        loop {
            let wanted = cursor.events.iter().filter(|event| (from..=to).contains(&event.revision));
            let next = cursor.source.next_revision();
            if wanted.cloned().try_for_each(&mut *visit).is_break() || next > to {
                self.cursor.set(Some(cursor));
                return Ok(());
            }
            (cursor.from, cursor.events) = (next, events(&self.next(&mut cursor.source, from).await?));
        }
    }

    /// Returns the next response. After the last event, only a progress report shows that nothing is missing.
    ///
    /// The reports of etcd before 3.4.25 and 3.5.8 are unusable. A scan of a quiet range would thus never
    /// end, so the feed itself continues at revision `from`.
    async fn next(&self, source: &mut Source, from: i64) -> Result<Changes, Error> {
        let began = Instant::now();
        while !self.feed.is_ended() {
            match timeout(PROGRESS_PAUSE, source.next()).await {
                Ok(changes) => return changes,
                Err(_) => source.request_progress(),
            }
            if began.elapsed() > SILENCE_MAX && self.feed.rewind(from) {
                break;
            }
        }
        Err(Error::TimedOut { limit: began.elapsed(), cause: None })
    }
}
