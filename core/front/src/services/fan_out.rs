//! Backpressure from watch streams on the writers of their events.
//!
//! A stream that lags sends one response in each round of its event loop, so that the loop sees the window updates of all
//! connections early. Results of writes to the same prefix wait meanwhile, if the lagging watchers see them. A stream that
//! waits for its network or reads history delays no write.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use stanchion_sync::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::flows::Prefix;

/// Maximum wait of a write. Writes through other members can keep the streams busy for ever.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Number of ranges from which they count as their whole prefix. It limits the work of a write.
const RANGES_MAX: usize = 64;

/// A key with the end of its range, as in a request.
pub(crate) type Keys = [Box<[u8]>; 2];

/// Work on the events of a prefix. It ends with its last clone.
#[derive(Debug)]
pub(crate) struct Busy {
    ended: watch::Sender<()>,
    /// The ranges of the watchers that have lagged since the work began.
    ranges: Mutex<Vec<Keys>>,
}

impl Busy {
    /// Whether a write to a key or a range can add to this work.
    pub(crate) fn concerns(&self, key: &[u8], range_end: &[u8]) -> bool {
        let reaches = |key: &[u8], range_end: &[u8], other: &[u8]| match range_end {
            [] => other <= key,
            [0] => true,
            end => other < end,
        };
        let ranges = self.ranges.lock();
        ranges.len() == RANGES_MAX
            || ranges.iter().any(|[begin, end]| reaches(begin, end, key) && reaches(key, range_end, begin))
    }
}

/// The prefixes whose events the member sends just now.
#[derive(Debug, Default)]
pub(crate) struct FanOut {
    prefixes: Mutex<HashMap<Prefix, Weak<Busy>>>,
    /// Whether `prefixes` has an entry. Without one, a write takes no lock.
    has_any: AtomicBool,
}

impl FanOut {
    pub(crate) fn begin(&self, prefix: Prefix, watched: Keys) -> Arc<Busy> {
        let mut prefixes = self.prefixes.lock();
        let busy = prefixes.get(&prefix).and_then(Weak::upgrade).unwrap_or_else(|| {
            let busy = Arc::new(Busy { ended: watch::Sender::new(()), ranges: Mutex::default() });
            prefixes.retain(|_, other| other.strong_count() > 0);
            prefixes.insert(prefix, Arc::downgrade(&busy));
            self.has_any.store(true, Ordering::Relaxed);
            busy
        });
        let mut ranges = busy.ranges.lock();
        if ranges.len() < RANGES_MAX && !ranges.contains(&watched) {
            ranges.push(watched);
        }
        drop(ranges);
        busy
    }

    /// Returns a future that waits for the present work on a prefix, if there is any and the write adds to it.
    pub(crate) fn end_of(
        &self,
        prefix: &Prefix,
        adds_to: &dyn Fn(&Busy) -> bool,
    ) -> Option<impl Future<Output = ()> + use<>> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let mut prefixes = self.prefixes.lock();
        prefixes.retain(|_, busy| busy.strong_count() > 0);
        self.has_any.store(!prefixes.is_empty(), Ordering::Relaxed);
        let busy = prefixes.get(prefix)?.upgrade()?;
        drop(prefixes);
        let mut ended = adds_to(&busy).then(|| busy.ended.subscribe())?;
        Some(Box::pin(async move { _ = timeout(WAIT_MAX, ended.changed()).await }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn keys(key: &str, range_end: &str) -> Keys {
        [key, range_end].map(|key| key.as_bytes().into())
    }

    #[test]
    fn a_write_does_not_wait_for_the_events_of_other_keys() {
        let fan_out = FanOut::default();
        let waits = |key: &str, end: &str| {
            fan_out.end_of(&Prefix::NONE, &|busy| busy.concerns(key.as_bytes(), end.as_bytes())).is_some()
        };
        let _busy = [keys("b", ""), keys("d", "f")].map(|watched| fan_out.begin(Prefix::NONE, watched));
        assert!(waits("b", "") && waits("d", "") && waits("e", "") && waits("a", "c") && waits("c", "\0"));
        assert!(!waits("a", "") && !waits("b1", "") && !waits("f", "") && !waits("c", "d"));
        for number in 0..RANGES_MAX {
            fan_out.begin(Prefix::NONE, keys(&number.to_string(), ""));
        }
        assert!(waits("a", ""));
    }

    #[tokio::test]
    async fn a_write_waits_for_all_streams_of_its_own_prefix() {
        let (fan_out, [pods, leases]) =
            (FanOut::default(), [b"/pods/", b"/lease"].map(|key| Prefix::of(key)));
        let [first, second] = [pods, pods].map(|prefix| fan_out.begin(prefix, keys("/", "0")));
        assert!(fan_out.end_of(&leases, &|_| true).is_none());
        let mut write = Box::pin(fan_out.end_of(&pods, &|_| true).unwrap());
        drop(first);
        assert!((&mut write).now_or_never().is_none());
        drop(second);
        assert!(write.now_or_never().is_some() && fan_out.end_of(&pods, &|_| true).is_none());
    }
}
