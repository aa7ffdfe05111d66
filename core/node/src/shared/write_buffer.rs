//! The memory of applied entries that the database file lacks. It hastens commits, and delays writes while they lag.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Size of the store's write buffer, estimated from the log entries.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    bytes: AtomicUsize,
    /// Size at which writes wait. A commit needs as much memory again for its pages.
    bytes_max: AtomicUsize,
    /// The throttle waits for a commit.
    is_requested: AtomicBool,
    is_throttled: AtomicBool,
    /// Many entries wait behind the throttle.
    has_backlog: AtomicBool,
}

impl WriteBuffer {
    pub(crate) fn unlimited() -> WriteBuffer {
        WriteBuffer { bytes_max: AtomicUsize::new(usize::MAX), ..WriteBuffer::default() }
    }

    /// Sets the memory for the buffer and its commit, in bytes.
    pub(crate) fn limit(&self, memory: usize) {
        self.bytes_max.store(memory / 2, Ordering::Relaxed);
    }

    /// Counts applied entries. Returns whether a commit has just become due.
    pub(crate) fn add(&self, bytes: usize) -> bool {
        let before = self.bytes.fetch_add(bytes, Ordering::SeqCst);
        (before..before + bytes).contains(&(self.bytes_max() / 2))
    }

    /// Whether a commit should begin before its interval has passed.
    pub(crate) fn is_due(&self) -> bool {
        self.bytes() > self.bytes_max() / 2 || self.is_requested()
    }

    /// Makes a commit due, and delays writes until one has ended. Returns whether the request is new.
    pub(crate) fn request_commit(&self) -> bool {
        !self.is_requested.swap(true, Ordering::SeqCst)
    }

    pub(crate) fn withdraw_request(&self) {
        self.is_requested.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::SeqCst)
    }

    pub(crate) fn set_throttled(&self, is_throttled: bool, has_backlog: bool) {
        self.is_throttled.store(is_throttled, Ordering::Relaxed);
        self.has_backlog.store(has_backlog, Ordering::Relaxed);
    }

    /// Whether the throttle has delayed writes recently.
    pub(crate) fn is_throttled(&self) -> bool {
        self.is_throttled.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::SeqCst)
    }

    /// Takes the result of [`bytes`](Self::bytes) from before a commit.
    pub(crate) fn committed(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::SeqCst);
        self.withdraw_request();
    }

    /// Whether further writes should wait for a commit.
    pub(crate) fn delays_writes(&self) -> bool {
        self.is_full() || self.is_requested()
    }

    /// Whether the entries that wait for a commit have used up their memory.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() > self.bytes_max() || self.has_backlog.load(Ordering::Relaxed)
    }

    fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_begins_before_writes_wait() {
        let buffer = WriteBuffer::unlimited();
        buffer.limit(400);
        let add = |bytes| (buffer.add(bytes), buffer.is_due(), buffer.is_full());
        assert_eq!(add(100), (false, false, false));
        assert_eq!(add(1), (true, true, false));
        assert_eq!(add(100), (false, true, true));
        buffer.committed(200);
        assert_eq!(add(0), (false, false, false));
    }
}
