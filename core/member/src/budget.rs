//! The memory for the traffic of clients, and its division among the stages of a request.

/// Smallest memory for the calls in one queue, in bytes. It holds a burst of 10,000 small calls.
const WAITING_MIN: usize = 32 << 20;

/// Memory for the traffic of clients, in bytes. All methods return bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget(pub usize);

impl Budget {
    /// Large requests and responses, from their first byte to their last.
    #[must_use]
    pub fn messages(self) -> usize {
        self.0 / 8 * 3
    }

    /// Calls that wait for their turn.
    #[must_use]
    pub fn waiting(self) -> usize {
        (self.0 / 4).max(WAITING_MIN)
    }

    /// Events that wait for their watchers.
    #[must_use]
    pub fn events(self) -> usize {
        self.0 / 8
    }

    /// Applied entries of the log.
    #[must_use]
    pub fn log(self) -> usize {
        self.0 / 8
    }

    /// Changes that are not in the database file yet.
    #[must_use]
    pub fn write_buffer(self) -> usize {
        self.0 / 8
    }
}
