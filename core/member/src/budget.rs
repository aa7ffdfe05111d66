//! The memory for the traffic of clients, and its division among the stages of a request.

/// Smallest memory for waiting calls, in bytes. It holds a burst of 10,000 small calls, or of 128 large ones.
const WAITING_MIN: usize = 48 << 20;

/// Memory for the traffic of clients, in bytes. The methods return its parts in bytes. From 96 MiB, they add up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget(pub usize);

impl Budget {
    /// Calls that wait for their turn, in all queues together.
    #[must_use]
    pub fn waiting(self) -> usize {
        (self.0 / 2).max(WAITING_MIN)
    }

    /// Large requests from their turn to their result.
    #[must_use]
    pub fn requests(self) -> usize {
        self.0 / 8
    }

    /// Messages on their way to or from clients.
    #[must_use]
    pub fn transfers(self) -> usize {
        self.0 / 16 * 3
    }

    /// Events that wait for their watchers.
    #[must_use]
    pub fn events(self) -> usize {
        self.0 / 16
    }

    /// Limit for the events from history that slow clients keep, and another one for the compacted rows of their ranges. It is
    /// no part, and uses the memory of the machine that the budget leaves.
    #[must_use]
    pub fn overdraft(self) -> usize {
        self.0 / 2
    }

    /// Applied entries of the log.
    #[must_use]
    pub fn log(self) -> usize {
        self.0 / 16
    }

    /// Changes that are not in the database file yet.
    #[must_use]
    pub fn write_buffer(self) -> usize {
        self.0 / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_add_up_to_the_budget() {
        let all = Budget(1 << 30);
        let parts =
            [all.waiting(), all.requests(), all.transfers(), all.events(), all.log(), all.write_buffer()];
        assert_eq!(parts.iter().sum::<usize>(), all.0);
    }
}
