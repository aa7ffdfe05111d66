//! Sizes of the prefixes in the limits file.
//!
//! The member reads a prefix once and then watches it, so the size includes the changes through other members and by leases.
//! Each check takes the pending events first.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::keys::prefix_end;
use stanchion_api::mvccpb::event::EventType;
use stanchion_api::mvccpb::{Event, KeyValue};
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, Deliveries, NewWatcher, Reader, WatchControl, WatchDelivery};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

/// Size of a page of the first read at which the next page has half or twice as many keys, in bytes.
const PAGE_BYTES: usize = 256 << 10;
/// Maximum number of keys in a page. It limits the size if large values follow small ones.
const PAGE_KEYS_MAX: i64 = 256;
/// Time after which a request for progress is repeated, because a watcher ignores it while it is behind.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);
/// Number of such requests after which a check uses the known size.
const PROGRESS_REQUESTS_MAX: usize = 50;

/// The size of the current keys and values with one prefix.
pub(crate) struct Size {
    pub(crate) prefix: String,
    /// Size in bytes after the last event that was taken.
    bytes: AtomicU64,
    /// Bytes of the admitted writes that have no result yet.
    claimed: AtomicU64,
    /// `None` if events are missing, so that the prefix must be read again.
    watch: Mutex<Option<(Box<dyn WatchControl>, Deliveries)>>,
}

/// Space for a write in progress.
pub(crate) struct Claim {
    size: Arc<Size>,
    bytes: u64,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.size.claimed.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

pub(crate) fn pair_bytes(pair: &KeyValue) -> u64 {
    (pair.key.len() + pair.value.len()) as u64
}

impl Size {
    pub(crate) fn new(prefix: &str) -> Arc<Size> {
        let (bytes, claimed, watch) = Default::default();
        Arc::new(Size { prefix: prefix.to_owned(), bytes, claimed, watch })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Takes space for `bytes`, unless the prefix would then exceed `limit`.
    pub(crate) async fn claim(self: &Arc<Self>, bytes: u64, limit: u64) -> Option<Claim> {
        let mut watch = self.watch.lock().await;
        // A write that ends between these two lines counts twice. In the other order, it would not count.
        let claimed = self.claimed.load(Ordering::Relaxed);
        self.take_events(&mut watch).await;
        (self.bytes() + claimed + bytes <= limit).then(|| {
            self.claimed.fetch_add(bytes, Ordering::Relaxed);
            Claim { size: self.clone(), bytes }
        })
    }

    /// Makes the size current. Reads the whole prefix at first, and after missed events.
    pub(crate) async fn refresh(&self, store: &dyn Reader) -> Result<(), RpcError> {
        let mut watch = self.watch.lock().await;
        self.take_events(&mut watch).await;
        if watch.is_some() {
            return Ok(());
        }
        // Writes are checked against the last size meanwhile.
        drop(watch);
        let key =
            Bytes::from(if self.prefix.is_empty() { vec![0] } else { self.prefix.clone().into_bytes() });
        let range_end = prefix_end(self.prefix.as_bytes());
        let (bytes, revision) = measure(store, key.clone(), range_end.clone()).await?;
        let (mut control, deliveries) = store.watch_stream(usize::MAX);
        let watcher =
            NewWatcher { key, range_end, start_revision: revision + 1, prev_kv: true, ..Default::default() };
        control.create(watcher).map_err(RpcError::unknown)?;
        let mut watch = self.watch.lock().await;
        self.bytes.store(bytes, Ordering::Relaxed);
        *watch = Some((control, deliveries));
        Ok(())
    }

    async fn take_events(&self, watch: &mut Option<(Box<dyn WatchControl>, Deliveries)>) {
        for _ in 0..PROGRESS_REQUESTS_MAX {
            let Some((control, deliveries)) = watch else { return };
            control.request_progress_all();
            while let Ok(delivery) = timeout(PROGRESS_INTERVAL, deliveries.next()).await {
                let bytes = match delivery {
                    Some(WatchDelivery::Progress { .. }) => return,
                    Some(WatchDelivery::Events { events, .. }) => {
                        events.into_iter().try_fold(self.bytes(), after)
                    }
                    _ => None,
                };
                match bytes {
                    Some(bytes) => self.bytes.store(bytes, Ordering::Relaxed),
                    None => return *watch = None,
                }
            }
        }
    }
}

/// Returns the size after an encoded event, or `None` if a compaction has removed the previous pair.
fn after(bytes: u64, event: Bytes) -> Option<u64> {
    let event = Event::decode(event).ok()?;
    let is_put = event.r#type() == EventType::Put;
    let pair = event.kv.as_ref()?;
    let before = if is_put && pair.version == 1 { 0 } else { pair_bytes(event.prev_kv.as_ref()?) };
    (bytes + if is_put { pair_bytes(pair) } else { 0 }).checked_sub(before)
}

/// Returns the size of a range in bytes, and the revision at which it has this size.
async fn measure(store: &dyn Reader, key: Bytes, range_end: Bytes) -> Result<(u64, i64), RpcError> {
    let mut request = pb::RangeRequest { key, range_end, limit: 1, serializable: true, ..Default::default() };
    let mut bytes = 0;
    loop {
        let page = store.range(Caller::Server, request.clone()).await?;
        let is_small = page.encoded_len() < PAGE_BYTES;
        let page = page.decode()?;
        bytes += page.kvs.iter().map(pair_bytes).sum::<u64>();
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok((bytes, request.revision)) };
        request.key = [&last.key, &b"\0"[..]].concat().into();
        request.limit = if is_small { request.limit * 2 } else { request.limit / 2 }.clamp(1, PAGE_KEYS_MAX);
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_change_the_size_by_the_difference_to_the_previous_pair() {
        let pair = |value: &'static str, version| {
            Some(KeyValue { key: "k".into(), value: value.into(), version, ..Default::default() })
        };
        let size = |kind: EventType, kv, prev_kv| {
            after(10, Event { r#type: kind.into(), kv, prev_kv }.encode_to_vec().into())
        };
        assert_eq!(size(EventType::Put, pair("abc", 1), None), Some(14));
        assert_eq!(size(EventType::Put, pair("a", 2), pair("abc", 1)), Some(8));
        assert_eq!(size(EventType::Delete, pair("", 0), pair("abc", 1)), Some(6));
        assert_eq!(size(EventType::Put, pair("a", 2), None), None);
        assert_eq!(size(EventType::Delete, pair("", 0), None), None);
    }
}
