//! Watches of single clients that need older events than their feed has: those with an old start revision, and those that
//! read too slowly. They return to the feed as soon as nothing is missing.

use std::sync::Arc;

use stanchion_client::Error;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::batch::Batch;
use super::feed::{Feed, PROGRESS_PAUSE};
use super::queue::{Behind, Offer, Watcher};

/// Number of clients that read history at the same time. Each may have 2 MiB of unread events in its connection window.
pub(super) const CATCH_UPS_MAX: usize = 64;

/// Starts the task that reads history for a watcher.
pub(super) fn start(feed: Arc<Feed>, watcher: Arc<Watcher>) {
    // Locked until the task is known, so that a cancellation either prevents the task or ends it.
    let mut task = watcher.catch_up.lock();
    if watcher.is_cancelled() {
        return;
    }
    let (runtime, behind) = (feed.feeds.runtime.clone(), Behind::new(&watcher.queue));
    *task = Some(runtime.spawn(run(feed, watcher.clone(), behind)).abort_handle());
}

async fn run(feed: Arc<Feed>, watcher: Arc<Watcher>, _behind: Behind) {
    let ended = loop {
        watcher.queue.room().await;
        // The semaphore is never closed.
        let permit = feed.feeds.catch_ups.acquire().await.ok();
        match read(&feed, &watcher, permit).await {
            Ok(true) => break None,
            Ok(false) => {}
            Err(error) => break Some(error),
        }
    };
    match ended {
        None => {}
        Some(Error::Compacted { first_revision }) => watcher.compacted(first_revision),
        // The client opens another stream and learns the reason there.
        Some(error) => {
            tracing::info!(key = %feed.range.key.escape_ascii(), %error, "a watch of past events has ended");
            watcher.queue.end();
        }
    }
}

/// Reads events until the watcher has joined the feed, or returns `false` when its queue is full.
async fn read(
    feed: &Arc<Feed>,
    watcher: &Arc<Watcher>,
    mut permit: Option<SemaphorePermit<'_>>,
) -> Result<bool, Error> {
    if feed.join(watcher) {
        return Ok(true);
    }
    let cluster = &feed.feeds.cluster;
    let client = cluster.client_of(&watcher.caller);
    let client = client.map_err(|refusal| Error::Invalid(refusal.to_string()))?;
    let mut source = feed.range.open(cluster, &client, watcher.next()).await?;
    source.request_progress();
    loop {
        let Ok(changes) = timeout(PROGRESS_PAUSE, source.next()).await else {
            // Without further events, only a progress report shows that nothing is missing. Old releases of etcd send none
            // that can be trusted, so others may read meanwhile.
            drop(permit.take());
            source.request_progress();
            continue;
        };
        let changes = changes?;
        let has_room = match Batch::new(&changes) {
            Some(batch) => {
                watcher.offer(&Arc::new(batch), true) != Offer::Cancelled && watcher.queue.has_some_room()
            }
            None => true,
        };
        watcher.advance(source.next_revision());
        if watcher.is_cancelled() || feed.join(watcher) {
            return Ok(true);
        }
        if !has_room {
            return Ok(false);
        }
    }
}
