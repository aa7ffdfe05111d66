//! Reads the deletions below a prefix from the history of the cluster.
//!
//! A progress report shows that a watch of the prefix has passed the last revision. etcd before 3.4.25 and 3.5.8 has no usable
//! reports, so the search continues there with a watch of all keys.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use stanchion_client::proto::{EventType, StatusRequest};
use stanchion_client::{Client, Error, Kv as _, Reason, Watcher};

/// Time between two requests for a progress report. A server ignores them while the watch reads the history.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// Time without a response after which the search checks the versions of the servers.
const CHECK_AFTER: Duration = Duration::from_millis(500);
/// Time limit for the version of one endpoint.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a response after which the search ends.
const SILENCE: Duration = Duration::from_secs(120);

const NEEDS_ALL_KEYS: &str = "the server is older than etcd 3.4.25 or 3.5.8, or does not tell its version, so the search for \
                              deletions must read all keys. Choose a --user who may read them, or upgrade etcd. \
                              '--to REVISION' without --seen needs no search";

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
    let mut has_checked_servers = false;
    while watcher.next_revision() <= last {
        watcher.request_progress();
        let Ok(changes) = tokio::time::timeout(ASK_EVERY, watcher.next()).await else {
            if heard.elapsed() > SILENCE {
                return Err(Error::TimedOut { limit: SILENCE, cause: None });
            }
            if heard.elapsed() > CHECK_AFTER && !has_checked_servers {
                has_checked_servers = true;
                if !reports_progress(client).await {
                    watcher = watch_all_keys(client, watcher.next_revision(), last).await?;
                }
            }
            continue;
        };
        heard = Instant::now();
        let events = changes?.events.into_iter().filter(|event| event.r#type() == EventType::Delete);
        for pair in events.filter_map(|event| event.kv) {
            if pair.mod_revision <= last && pair.key.starts_with(prefix) {
                found(pair.mod_revision, &pair.key);
            }
        }
    }
    Ok(())
}

/// Tells whether the client accepts the progress reports of all endpoints that tell their version. One must tell it.
async fn reports_progress(client: &Client) -> bool {
    let ask = async |endpoint: String| {
        client.with_timeout(STATUS_TIMEOUT).at(&endpoint)?.call(&StatusRequest {}).await
    };
    let statuses: Vec<_> =
        join_all(client.endpoints().into_iter().map(ask)).await.into_iter().flatten().collect();
    !statuses.is_empty() && statuses.iter().all(|status| has_ordered_progress(&status.version))
}

/// Tells whether this version sends a progress report only after all earlier events; see [`Watcher::request_progress`].
fn has_ordered_progress(version: &str) -> bool {
    let numbers: Vec<u32> = version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect();
    match numbers[..] {
        [3, 4, patch, ..] => patch >= 25,
        [3, 5, patch, ..] => patch >= 8,
        [major, minor, ..] => (major, minor) >= (3, 6),
        _ => false,
    }
}

/// Opens a watch that reaches revision `last` without a progress report, because each revision changes some key.
async fn watch_all_keys(client: &Client, first: i64, last: i64) -> Result<Watcher, Error> {
    // A compaction at `last` removes the deletions of that revision, and no event would come.
    let opened = match client.get([0]).revision(last - 1).count_only().await {
        Ok(_) => client.watch([]).prefix().no_fragments().from_revision(first).open().await,
        Err(error) if is_compacted(&error) => Err(Error::Compacted { first_revision: last }),
        Err(error) => Err(error),
    };
    opened.map_err(|error| match error {
        error if error.reason() == Some(Reason::PermissionDenied) => {
            Error::Invalid(NEEDS_ALL_KEYS.to_owned())
        }
        error => error,
    })
}

/// Tells whether a read failed because a compaction has removed its revision.
pub(super) fn is_compacted(error: &Error) -> bool {
    error.reason() == Some(Reason::Compacted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_unknown_versions_have_no_ordered_progress() {
        for version in ["3.4.25", "3.5.8", "3.6.0-rc.1", "3.7.5", "4.0.0"] {
            assert!(has_ordered_progress(version), "{version}");
        }
        for version in ["3.3.27", "3.4.24", "3.5.7", ""] {
            assert!(!has_ordered_progress(version), "{version}");
        }
    }
}
