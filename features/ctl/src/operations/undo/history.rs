//! Reads the deletions below a prefix from the history of the cluster.

use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_client::{Client, Error};

/// Time between two requests for a progress report. A server ignores them while the watch reads the history.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// Time without a response after which the search ends.
const SILENCE: Duration = Duration::from_secs(120);

/// Calls `found` with the revision and the key of each deletion from revision `first` to `last`, in this order.
///
/// # Errors
/// [`Error::Compacted`] if the history begins after `first`.
pub(super) async fn deletions(
    client: &Client,
    prefix: &[u8],
    (first, last): (i64, i64),
    mut found: impl FnMut(i64, &Bytes),
) -> Result<(), Error> {
    if first > last {
        return Ok(());
    }
    let mut watcher =
        client.watch(prefix).prefix().no_put().no_fragments().from_revision(first).open().await?;
    let mut heard = Instant::now();
    while watcher.next_revision() <= last {
        watcher.request_progress();
        let Ok(changes) = tokio::time::timeout(ASK_EVERY, watcher.next()).await else {
            if heard.elapsed() > SILENCE {
                return Err(Error::TimedOut { limit: SILENCE, cause: None });
            }
            continue;
        };
        heard = Instant::now();
        let pairs = changes?.events.into_iter().filter_map(|event| event.kv);
        pairs.filter(|pair| pair.mod_revision <= last).for_each(|pair| found(pair.mod_revision, &pair.key));
    }
    Ok(())
}

/// Tells whether a read failed because a compaction has removed its revision.
pub(super) fn is_compacted(error: &Error) -> bool {
    match error {
        Error::Refused { message, .. } => message.contains("has been compacted"),
        error => matches!(error, Error::Compacted { .. }),
    }
}
