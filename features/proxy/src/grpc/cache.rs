//! Cache for serializable reads of callers without credentials.
//!
//! Each cached response has a feed of its range, which tells when the range changes. A range gets a feed with its second
//! read, because a single read does not justify a watch. An interruption of the feed invalidates the response, because a
//! restore of the cluster changes keys without events.
//!
//! Members check permissions for each read. The cache therefore contains no responses to users. It detects that access
//! control was enabled, or that no member can be reached, by sending one read per second to the cluster.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use stanchion_client::proto::ResponseHeader;
use stanchion_member::with_header;
use stanchion_observe::metrics::Metrics;
use stanchion_sync::Mutex;

use super::cluster::header;
use super::watch::Share;

/// Number of responses, as in etcd.
const RESPONSES_MAX: usize = 2048;
/// Total size of requests and responses in bytes.
const BYTES_MAX: usize = 64 << 20;
/// Responses above this size are not cached.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// Time after which an unused response is removed, and its watch ends.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Interval at which a read is sent to the cluster although its response is cached.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which responses are no longer used if such a read has no result.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Cached responses by encoded request.
#[derive(Debug)]
pub(super) struct Cache {
    state: Mutex<State>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct State {
    entries: HashMap<Bytes, Entry>,
    bytes: usize,
    /// Time of the last read that a member has answered.
    confirmed: Option<Instant>,
    /// A read is on its way to the cluster.
    is_confirming: bool,
}

#[derive(Debug)]
struct Entry {
    used: Instant,
    /// Size of request and response at the time of insertion, in bytes.
    size: usize,
    /// `None` after the first read.
    response: Option<Response>,
}

#[derive(Debug)]
struct Response {
    guard: Guard,
    bytes: Bytes,
    header: ResponseHeader,
}

/// The feed of a range, as it was before the range was read.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    feed: Arc<Share>,
    session: u64,
}

impl Guard {
    /// Returns `None` while the feed is interrupted.
    pub(super) fn new(feed: Arc<Share>) -> Option<Guard> {
        Some(Guard { session: feed.session()?, feed })
    }
}

/// Result of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The response is valid.
    Response(Bytes),
    /// The range is read repeatedly.
    Repeated,
    Nothing,
}

impl Cache {
    pub(super) fn new(metrics: Arc<Metrics>) -> Cache {
        Cache { state: Mutex::default(), metrics }
    }

    /// Looks up the response to a request. Its revision must be `seen` or later.
    pub(super) fn find(&self, request: &Bytes, seen: i64, now: Instant) -> Found {
        if request.len() > REQUEST_BYTES_MAX {
            return Found::Nothing;
        }
        let mut state = self.state.lock();
        let is_confirmed = state.is_confirmed(now);
        let found = match state.entries.get_mut(request) {
            Some(entry) => {
                entry.used = now;
                let response = entry.response.as_mut().filter(|_| is_confirmed);
                response.and_then(|response| response.at(seen)).map_or(Found::Repeated, Found::Response)
            }
            None => Found::Nothing,
        };
        drop(state);
        let proxy = &self.metrics.proxy;
        if matches!(found, Found::Response(_)) {
            proxy.cache_hits.inc()
        } else {
            proxy.cache_misses.inc()
        }
        found
    }

    /// Records a response of the cluster. `guard` is absent if the range was not read before.
    pub(super) fn answered(&self, request: &Bytes, response: &Bytes, guard: Option<Guard>, now: Instant) {
        let mut state = self.state.lock();
        state.confirmed = Some(now);
        state.is_confirming = false;
        if request.len() > REQUEST_BYTES_MAX || response.len() > RESPONSE_BYTES_MAX {
            return;
        }
        let header = header(response);
        let guard = guard.filter(|_| header.revision > 0);
        // Copied, because received messages may share the memory of larger buffers.
        let response = guard.map(|guard| Response { guard, bytes: Bytes::copy_from_slice(response), header });
        let size = request.len() + response.as_ref().map_or(0, |response| response.bytes.len());
        let removed = state.insert(Bytes::copy_from_slice(request), Entry { used: now, size, response });
        self.metrics.proxy.cache_keys.set(i64::try_from(state.entries.len()).unwrap_or(i64::MAX));
        drop(state);
        // Ends watches, which takes other locks.
        drop(removed);
    }

    /// Records that the cluster has refused or not answered a read.
    pub(super) fn failed(&self) {
        let mut state = self.state.lock();
        state.confirmed = None;
        state.is_confirming = false;
    }

    /// Removes responses that were not used for some time.
    pub(super) fn remove_idle(&self, now: Instant) {
        let mut state = self.state.lock();
        let is_idle = |entry: &Entry| now.duration_since(entry.used) > IDLE_TIME;
        let idle: Vec<Bytes> =
            state.entries.iter().filter(|(_, entry)| is_idle(entry)).map(|(key, _)| key.clone()).collect();
        let removed: Vec<_> = idle.iter().filter_map(|key| state.remove(key)).collect();
        self.metrics.proxy.cache_keys.set(i64::try_from(state.entries.len()).unwrap_or(i64::MAX));
        drop(state);
        drop(removed);
    }
}

impl State {
    /// Tells whether cached responses may be used. If the last confirmation is old, one read goes to the cluster.
    fn is_confirmed(&mut self, now: Instant) -> bool {
        let Some(age) = self.confirmed.map(|confirmed| now.duration_since(confirmed)) else { return false };
        if age < CONFIRM_INTERVAL {
            return true;
        }
        age < CONFIRM_TIMEOUT && std::mem::replace(&mut self.is_confirming, true)
    }

    /// Adds an entry. Returns those that it replaces: the former one, and the least recently used ones beyond the limits.
    fn insert(&mut self, key: Bytes, entry: Entry) -> Vec<Entry> {
        let mut removed: Vec<Entry> = self.remove(&key).into_iter().collect();
        while self.entries.len() >= RESPONSES_MAX || self.bytes + entry.size > BYTES_MAX {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used).map(|(key, _)| key.clone());
            let Some(oldest) = oldest else { break };
            removed.extend(self.remove(&oldest));
        }
        self.bytes += entry.size;
        self.entries.insert(key, entry);
        removed
    }

    fn remove(&mut self, key: &Bytes) -> Option<Entry> {
        let removed = self.entries.remove(key)?;
        self.bytes -= removed.size;
        Some(removed)
    }
}

impl Response {
    /// Returns the response if the range has not changed since. If the client knows later revisions, the header gets the
    /// revision up to which this is certain.
    fn at(&mut self, seen: i64) -> Option<Bytes> {
        let covered = self.guard.feed.unchanged(self.header.revision, self.guard.session)?;
        if seen > self.header.revision {
            if seen > covered {
                return None;
            }
            let mut rest = self.bytes.clone();
            // The header has less than 128 bytes, so its key and its length take one byte each.
            rest.advance(2 + usize::from(rest[1]));
            self.header.revision = covered;
            self.bytes = with_header(&self.header, &rest);
        }
        Some(self.bytes.clone())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use stanchion_client::Client;
    use stanchion_client::proto::RangeResponse;
    use stanchion_client::wrap::Prefix;
    use stanchion_member::Caller;
    use tokio::net::TcpListener;

    use super::*;
    use crate::grpc::cluster::Cluster;
    use crate::grpc::watch::{Feeds, WatchedRange};

    /// Returns a cache, and a feed of a cluster that never answers. The feed has all events after revision 10.
    async fn cache() -> (Cache, Guard, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new([listener.local_addr().unwrap().to_string()]).unwrap();
        let cluster = Arc::new(Cluster::new(client, Prefix::default()));
        cluster.saw(&ResponseHeader { cluster_id: 1, revision: 10, ..Default::default() });
        let metrics = Arc::new(Metrics::new(false).unwrap());
        let range = WatchedRange { key: "k".into(), ..Default::default() };
        let feed = Feeds::new(cluster, metrics.clone()).share(range, &Caller::Anonymous);
        (Cache::new(metrics), Guard::new(feed).unwrap(), listener)
    }

    fn response(revision: i64) -> Bytes {
        let header = Some(ResponseHeader { cluster_id: 1, revision, ..Default::default() });
        RangeResponse { header, count: 3, ..Default::default() }.encode_to_vec().into()
    }

    #[tokio::test]
    async fn responses_are_used_while_the_cluster_answers() {
        let (cache, feed, _listener) = cache().await;
        let (request, now) = (Bytes::from("request"), Instant::now());
        assert_eq!(cache.find(&request, 0, now), Found::Nothing);
        cache.answered(&request, &response(10), None, now);
        assert_eq!(cache.find(&request, 0, now), Found::Repeated);
        cache.answered(&request, &response(10), Some(feed.clone()), now);
        let cached = Found::Response(response(10));
        assert_eq!(cache.find(&request, 10, now), cached);
        assert_eq!(cache.find(&request, 11, now), Found::Repeated, "the client knows a later revision");

        // One read goes to the cluster after a second. The others wait for its result only for another second.
        let later = now + CONFIRM_INTERVAL;
        assert_eq!(cache.find(&request, 0, later), Found::Repeated);
        assert_eq!(cache.find(&request, 0, later), cached);
        assert_eq!(cache.find(&request, 0, now + CONFIRM_TIMEOUT), Found::Repeated);
        cache.answered(&request, &response(10), Some(feed.clone()), later);
        assert_eq!(cache.find(&request, 0, later), cached);
        cache.failed();
        assert_eq!(cache.find(&request, 0, later), Found::Repeated);

        // The feed has not reported the events between revisions 9 and 11.
        cache.answered(&request, &response(9), Some(feed), later);
        assert_eq!(cache.find(&request, 0, later), Found::Repeated);
        cache.remove_idle(later + IDLE_TIME * 2);
        assert_eq!(cache.find(&request, 0, later), Found::Nothing);
    }

    #[tokio::test]
    async fn the_oldest_responses_are_evicted() {
        let (cache, feed, _listener) = cache().await;
        let now = Instant::now();
        let request = |number: u32| Bytes::from(number.to_string());
        let large = [response(10), vec![0; RESPONSE_BYTES_MAX / 2].into()].concat().into();
        for (answer, kept) in [(response(10), RESPONSES_MAX), (large, 2 * BYTES_MAX / RESPONSE_BYTES_MAX - 1)]
        {
            for number in 0..3000 {
                let at = now + Duration::from_micros(number.into());
                cache.answered(&request(number), &answer, Some(feed.clone()), at);
            }
            let state = cache.state.lock();
            assert_eq!(state.entries.len(), kept);
            assert!(state.bytes <= BYTES_MAX && state.entries.contains_key(&request(2999)));
        }
    }
}
