//! Limit for the memory of large events that wait for their readers.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Smaller events do not count, in bytes.
const LARGE: usize = 64 << 10;
/// Number of bytes per permit. A call can take at most 2^32 permits.
const UNIT: usize = 1 << 10;

/// The memory for events.
#[derive(Clone, Debug)]
pub(crate) struct Unsent {
    free: Arc<Semaphore>,
    permits: u32,
}

struct Counted(Bytes, #[expect(dead_code, reason = "dropping it frees the memory")] OwnedSemaphorePermit);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Unsent {
    pub(crate) fn new(bytes: usize) -> Unsent {
        let permits = u32::try_from((bytes / UNIT).clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        Unsent { free: Arc::new(Semaphore::new(permits as usize)), permits }
    }

    /// Counts an event until its last clone is dropped. Returns `None` at the limit. A larger event takes all memory.
    pub(crate) fn count(&self, event: Bytes) -> Option<Bytes> {
        if event.len() < LARGE {
            return Some(event);
        }
        let permits = u32::try_from(event.len() / UNIT).unwrap_or(u32::MAX).min(self.permits);
        let permit = self.free.clone().try_acquire_many_owned(permits).ok()?;
        Some(Bytes::from_owner(Counted(event, permit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_events_count_until_they_are_dropped() {
        let (unsent, event) = (Unsent::new(200 << 10), |kib: usize| Bytes::from(vec![7; kib << 10]));
        let first = unsent.count(event(150)).unwrap();
        assert!(unsent.count(event(100)).is_none() && unsent.count(event(1)).is_some());
        drop(first);
        assert_eq!(unsent.count(event(1000)), Some(event(1000)));
    }
}
