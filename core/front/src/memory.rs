//! Limits for the memory that clients can occupy: one for large requests in progress, one for large unsent
//! responses. Small messages do not count, so that point reads and lease renewals continue at the limit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use stanchion_member::refusal::{RpcError, TOO_MANY_REQUESTS};

/// Messages smaller than this are not counted, in bytes.
pub(super) const SMALL: usize = 64 << 10;

/// Number of bytes per permit. A call can take at most 2^32 permits.
const UNIT: usize = 1 << 10;

/// The limits for requests and responses.
#[derive(Debug)]
pub struct Memory {
    requests: Budget,
    answers: Budget,
    /// Maximum time that a request waits for memory.
    timeout: Duration,
}

#[derive(Debug)]
struct Budget {
    free: Arc<Semaphore>,
    /// Total number of permits.
    size: u32,
}

impl Budget {
    fn new(bytes: usize) -> Budget {
        let size = u32::try_from((bytes / UNIT).clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        Budget { free: Arc::new(Semaphore::new(size as usize)), size }
    }

    /// Returns the number of permits for a message of `len` bytes. A message larger than the limit takes all
    /// permits.
    fn permits(&self, len: usize) -> u32 {
        u32::try_from(len / UNIT).unwrap_or(u32::MAX).min(self.size)
    }
}

/// A response with its permits.
struct Unsent {
    answer: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.answer
    }
}

impl Memory {
    /// Creates two limits of `bytes` each. Requests wait for memory for at most `timeout`.
    pub fn new(bytes: usize, timeout: Duration) -> Memory {
        Memory { requests: Budget::new(bytes), answers: Budget::new(bytes), timeout }
    }

    /// Waits for the permits of a request of `len` bytes. Dropping the permit releases the memory.
    ///
    /// # Errors
    /// The permits were not available in time.
    pub async fn request(&self, len: usize) -> Result<Option<OwnedSemaphorePermit>, RpcError> {
        if len < SMALL {
            return Ok(None);
        }
        let room = self.requests.free.clone().acquire_many_owned(self.requests.permits(len));
        match tokio::time::timeout(self.timeout, room).await {
            Ok(Ok(permit)) => Ok(Some(permit)),
            _ => Err(TOO_MANY_REQUESTS),
        }
    }

    /// Counts a response until its last clone is dropped. The HTTP library drops it after sending.
    ///
    /// # Errors
    /// The limit is exceeded.
    pub fn answer(&self, answer: Bytes) -> Result<Bytes, RpcError> {
        if answer.len() < SMALL {
            return Ok(answer);
        }
        let permits = self.answers.permits(answer.len());
        match self.answers.free.clone().try_acquire_many_owned(permits) {
            Ok(permit) => Ok(Bytes::from_owner(Unsent { answer, _permit: permit })),
            Err(_) => Err(TOO_MANY_REQUESTS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(kib: usize) -> Bytes {
        vec![7; kib << 10].into()
    }

    #[test]
    fn responses_count_until_they_are_dropped() {
        let memory = Memory::new(200 << 10, Duration::ZERO);
        let first = memory.answer(answer(150)).unwrap();
        assert_eq!(first, answer(150));
        let part = first.slice(1..2);
        drop(first);
        assert_eq!(memory.answer(answer(100)), Err(TOO_MANY_REQUESTS));
        assert!(memory.answer(answer(1)).is_ok(), "small ones are free");
        drop(part);
        // A response larger than the limit must be possible, too.
        assert!(memory.answer(answer(1000)).is_ok());
    }

    #[tokio::test]
    async fn requests_wait_for_memory() {
        let memory = Memory::new(100 << 10, Duration::from_secs(3600));
        let first = memory.request(100 << 10).await.unwrap();
        assert!(first.is_some());
        assert!(memory.request(SMALL - 1).await.unwrap().is_none());
        let second = async { memory.request(SMALL).await.unwrap().is_some() };
        let (found, ()) = tokio::join!(second, async { drop(first) });
        assert!(found);
        let immediate = Memory::new(1, Duration::ZERO);
        let _all = immediate.request(SMALL).await.unwrap();
        assert_eq!(immediate.request(SMALL).await.unwrap_err(), TOO_MANY_REQUESTS);
    }
}
