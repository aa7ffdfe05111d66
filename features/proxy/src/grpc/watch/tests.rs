//! Tests with a cluster that never answers, so that only the test publishes events.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::{FutureExt as _, StreamExt as _};
use stanchion_client::Client;
use stanchion_client::proto::{self as pb, ResponseHeader};
use stanchion_client::wrap::Prefix;
use stanchion_member::{Deliveries, NewWatcher, WATCH_STREAM_CAPACITY, WatchDelivery, WatchStream};
use tokio::net::TcpListener;

use super::*;

/// Opens a stream at revision 10, with watchers of the given keys and start revisions.
async fn watch(watchers: &[(&'static str, i64)]) -> (Arc<Feeds>, WatchStream, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new([listener.local_addr().unwrap().to_string()]).unwrap();
    let cluster = Arc::new(Cluster::new(client, Prefix::default()));
    cluster.saw(&ResponseHeader { cluster_id: 1, revision: 10, ..Default::default() });
    let feeds = Feeds::new(cluster, Arc::new(Metrics::new(false).unwrap()));
    let client = stanchion_member::WatchClient { caller: Caller::Anonymous, seen: None, needs_leader: false };
    let mut stream = open(&feeds, client, usize::MAX);
    for &(key, start_revision) in watchers {
        let (id, key, range_end) = (0, key.into(), Bytes::new());
        let [no_put, no_delete, prev_kv, progress_notify, fragment] = [false; 5];
        let new = NewWatcher {
            id,
            key,
            range_end,
            start_revision,
            no_put,
            no_delete,
            prev_kv,
            progress_notify,
            fragment,
        };
        stream.0.create(new).unwrap();
    }
    (feeds, stream, listener)
}

fn feed(feeds: &Arc<Feeds>, key: &'static str) -> Arc<Share> {
    feeds.share(WatchedRange { key: key.into(), ..Default::default() }, &Caller::Anonymous)
}

/// Publishes a put, or a progress report.
fn publish(feed: &Feed, revision: i64, is_put: bool) {
    let kv = Some(pb::KeyValue { mod_revision: revision, ..Default::default() });
    let events = is_put.then(|| pb::Event { kv, ..Default::default() }).into_iter().collect();
    let changes = Changes { header: ResponseHeader { revision, ..Default::default() }, events };
    assert!(feed.publish(&changes, feed.current() + 1, false));
}

/// Returns the available deliveries as (watcher, revision).
fn queued(deliveries: &mut Deliveries) -> Vec<(i64, i64)> {
    let mut next = || tokio::task::unconstrained(deliveries.next()).now_or_never().flatten();
    let describe = |delivery| match delivery {
        WatchDelivery::Events { id, events, .. } => {
            let [event] = &events[..] else { panic!("{events:?}") };
            (id, pb::Event::decode(event.clone()).unwrap().kv.unwrap().mod_revision)
        }
        WatchDelivery::Progress { id, revision } => (id, revision),
        WatchDelivery::Compacted { id, .. } | WatchDelivery::Canceled { id } => (id, 0),
        WatchDelivery::Interrupted(_) => unreachable!("a proxy has no damage"),
    };
    std::iter::from_fn(&mut next).map(describe).collect()
}

#[tokio::test]
async fn watchers_get_the_events_from_their_revision_on() {
    let (feeds, (mut control, mut deliveries), _listener) = watch(&[("a", 0), ("a", 12)]).await;
    (11..=12).for_each(|revision| publish(&feed(&feeds, "a"), revision, true));
    assert!(control.cancel(0));
    // More than the queue holds.
    let last = 20 + WATCH_STREAM_CAPACITY as i64;
    (13..=last).for_each(|revision| publish(&feed(&feeds, "a"), revision, true));
    let expected = [(0, 11), (0, 12), (0, 0)].into_iter().chain((12..=last).map(|revision| (1, revision)));
    assert_eq!(queued(&mut deliveries), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn progress_separates_the_events_of_all_ranges() {
    let (feeds, (mut control, mut deliveries), _listener) = watch(&[("a", 0), ("b", 0)]).await;
    let (a, b) = (feed(&feeds, "a"), feed(&feeds, "b"));
    control.request_progress_all();
    assert_eq!(queued(&mut deliveries), []);
    publish(&b, 11, false);
    publish(&a, 12, true);
    assert_eq!(queued(&mut deliveries), [(0, 12)]);
    // The answer 11 would let the client resume before its last event. Events wait for the next reports.
    publish(&a, 12, false);
    assert_eq!(queued(&mut deliveries), []);
    publish(&a, 13, true);
    publish(&b, 14, false);
    publish(&a, 15, true);
    assert_eq!(queued(&mut deliveries), []);
    publish(&a, 15, false);
    assert_eq!(queued(&mut deliveries), [(0, 13), (-1, 14), (0, 15)]);
}

#[tokio::test]
async fn a_burst_needs_no_history_if_the_feed_has_a_token() {
    let (feeds, (_control, mut deliveries), _listener) = watch(&[("a", 0)]).await;
    let feed = feed(&feeds, "a");
    feed.with(|state| state.caller = Caller::from_token("old.7"));
    feeds.watchers.fetch_add(1000, Relaxed);
    (11..30_011).for_each(|revision| publish(&feed, revision, true));
    let mut received = 0;
    while let Some(Some(WatchDelivery::Events { events, .. })) = deliveries.next().now_or_never() {
        received += events.len();
    }
    assert_eq!(received, 30_000);
    publish(&feed, 30_011, false);
    assert_eq!(feeds.backlog_bytes.load(Relaxed), 0);
}

#[tokio::test]
async fn only_the_slowest_watcher_loses_its_backlog() {
    let (feeds, (_control, mut deliveries), _listener) = watch(&[("a", 0), ("a", 1_000), ("b", 500)]).await;
    let both = [feed(&feeds, "a"), feed(&feeds, "b")];
    for feed in &both {
        feed.with(|state| state.caller = Caller::from_token("old.7"));
        (11..3_000).for_each(|revision| publish(feed, revision, true));
    }
    feeds.backlog_bytes.store(BACKLOGS_BYTES_MAX, Relaxed);
    both.iter().rev().for_each(|feed| publish(feed, 3_000, true));
    let received = queued(&mut deliveries);
    assert_eq!([0, 1, 2].map(|id| received.contains(&(id, 3_000))), [false, true, true]);
    // A failed scan ends only this watcher, although the other one is slow again.
    (3_001..5_000).for_each(|revision| publish(&both[0], revision, true));
    both[0].with(|state| {
        let _scan = state.hub.begin_catch_up();
        assert_eq!(state.hub.scanned_streams().map(|it| state.readers[&it].id).collect::<Vec<_>>(), [0]);
    });
}
