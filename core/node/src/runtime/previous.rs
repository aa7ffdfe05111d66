//! Adds the previous key-value pair to watch events (`prev_kv`).

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use stanchion_sync::Mutex;
use stanchion_watch::{Event, EventKind};

use crate::shared::StoreCell;

/// Number of cached events.
const REMEMBERED: usize = 64;

/// Adds previous pairs to events. It caches recent results, so that watchers share the work and the memory.
#[derive(Debug, Default)]
pub(super) struct PreviousPairs {
    /// Encoded events without the previous pair, which serve as keys, and with it.
    made: Mutex<VecDeque<(Bytes, Bytes)>>,
}

impl PreviousPairs {
    /// Returns the encoded event with the previous pair. If there was none, or if it is compacted, the event
    /// is unchanged. Returns `None` if the pair is damaged.
    pub(super) fn add_to(&self, event: &Event, store: &StoreCell) -> Option<Bytes> {
        if event.created && event.kind == EventKind::Put {
            return Some(event.encoded.clone());
        }
        // All copies of an event share the same buffer, so its address identifies it.
        let is_same = |known: &Bytes| known.as_ptr() == event.encoded.as_ptr();
        if let Some((_, made)) = self.made.lock().iter().rev().find(|(known, _)| is_same(known)) {
            return Some(made.clone());
        }
        let made = with_previous(event, store)?;
        let mut remembered = self.made.lock();
        if remembered.len() == REMEMBERED {
            remembered.pop_front();
        }
        remembered.push_back((event.encoded.clone(), made.clone()));
        Some(made)
    }
}

/// Appends the pair at the revision before the event as field 3 of `mvccpb.Event`.
fn with_previous(event: &Event, store: &StoreCell) -> Option<Bytes> {
    const PREV_KV: u8 = 3 << 3 | 2;
    let previous = match store.now().get(&event.key, event.revision - 1) {
        Ok(Some(previous)) => previous,
        Err(error) if error.is_damage() => return None,
        _ => return Some(event.encoded.clone()),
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
        let event = || Event {
            revision: 9,
            kind: EventKind::Put,
            created: false,
            key: Bytes::from_static(b"k"),
            encoded: vec![1; 10].into(),
        };
        let pairs = PreviousPairs::default();
        let first = event();
        for _ in 0..2 {
            // The previous pair does not exist, so the event is sent without it.
            assert_eq!(pairs.add_to(&first, &store), Some(first.encoded.clone()));
        }
        assert_eq!(pairs.made.lock().len(), 1);
        for _ in 0..2 * REMEMBERED {
            pairs.add_to(&event(), &store);
        }
        assert!(pairs.made.lock().len() <= REMEMBERED);
    }
}
