//! Adds the previous key-value pair to watch events (`prev_kv`).

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use stanchion_sync::Mutex;
use stanchion_watch::{Event, EventKind};

use crate::shared::StoreCell;

/// Maximum size of the cached events in bytes. It covers the difference between streams that keep up.
const BYTES_MAX: usize = 4 << 20;

/// Adds previous pairs to events. It caches the newest results, so that watchers share the work and the memory.
#[derive(Debug)]
pub(crate) struct PreviousPairs {
    made: Mutex<Made>,
    bytes_max: usize,
}

/// Encoded events with their previous pairs, by revision and key.
#[derive(Debug, Default)]
struct Made {
    events: BTreeMap<(i64, Box<[u8]>), Bytes>,
    bytes: usize,
}

impl PreviousPairs {
    /// Creates a cache of at most `memory` bytes.
    pub(crate) fn new(memory: usize) -> PreviousPairs {
        PreviousPairs { made: Mutex::default(), bytes_max: memory.min(BYTES_MAX) }
    }

    /// Returns the encoded event with the previous pair. If there was none, or if it is compacted, the event
    /// is unchanged. Returns `None` if the pair is damaged.
    pub(crate) fn add_to(&self, event: &Event, store: &StoreCell) -> Option<Bytes> {
        // The cache may still have a pair that is compacted.
        let is_compacted = || event.revision <= store.now().compact_revision();
        if event.created && event.kind == EventKind::Put || is_compacted() {
            return Some(event.encoded.clone());
        }
        let name = (event.revision, Box::from(&event.key[..]));
        // A transaction can change a key twice.
        if let Some(made) = self.made.lock().events.get(&name).filter(|made| made.starts_with(&event.encoded))
        {
            return Some(made.clone());
        }
        let made = with_previous(event, store)?;
        let Made { events, bytes } = &mut *self.made.lock();
        *bytes += made.len();
        *bytes -= events.insert(name, made.clone()).map_or(0, |replaced| replaced.len());
        while *bytes > self.bytes_max && events.len() > 1 {
            *bytes -= events.pop_first().map_or(0, |(_, oldest)| oldest.len());
        }
        Some(made)
    }
}

/// Appends the pair at the revision before the event as field 3 of `mvccpb.Event`.
fn with_previous(event: &Event, store: &StoreCell) -> Option<Bytes> {
    const PREV_KV: u8 = 3 << 3 | 2;
    let previous = match store.now().get(&event.key, event.revision - 1) {
        Ok(Some(previous)) => previous,
        Err(error) if error.is_damage() => return None,
        // The cache must not keep the memory of an event from history in use.
        _ => return Some(Bytes::copy_from_slice(&event.encoded)),
    };
    let mut out = BytesMut::with_capacity(event.encoded.len() + previous.len() + 8);
    out.put_slice(&event.encoded);
    out.put_u8(PREV_KV);
    prost::encoding::encode_varint(previous.len() as u64, &mut out);
    out.put_slice(&previous);
    Some(out.freeze())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stanchion_disk::SimDisk;
    use stanchion_mvcc::{Store, StoreOptions};

    use super::*;

    #[test]
    fn recent_events_are_made_once() {
        let (store, _) =
            Store::open(Arc::new(SimDisk::new(1)), "db".as_ref(), &StoreOptions::default()).unwrap();
        let store = StoreCell::new(Arc::new(store));
        let event = |revision| Event {
            revision,
            kind: EventKind::Put,
            created: false,
            key: Bytes::from_static(b"k"),
            encoded: vec![1; 10].into(),
        };
        let pairs = PreviousPairs::new(30);
        // The previous pair does not exist, so the event is sent without it.
        let [first, second] = [9, 9].map(|revision| pairs.add_to(&event(revision), &store).unwrap());
        assert!(first == event(9).encoded && first.as_ptr() == second.as_ptr());
        (10..20).for_each(|revision| _ = pairs.add_to(&event(revision), &store));
        assert!(pairs.made.lock().events.keys().map(|(revision, _)| *revision).eq(17..20));
    }
}
