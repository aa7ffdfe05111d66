//! Deadlines of the transfers of large messages.
//!
//! A client that reads no responses, or sends half a request, keeps their memory. That does no harm until another connection
//! waits for memory, so only a waiting request looks for overdue transfers.

use std::collections::BTreeMap;
use std::time::Duration;

/// Lowest rate at which a client must transfer a message, in bytes per second.
const RATE_MIN: f64 = (1 << 20) as f64;

/// Identifies a transfer.
pub(crate) type Key = (Duration, u64);

/// Transfers in progress by their deadlines. `C` is a connection.
#[derive(Debug)]
pub(crate) struct Stalls<C> {
    /// Time that a transfer may take in addition to that for its bytes.
    patience: Duration,
    transfers: BTreeMap<Key, C>,
    last_number: u64,
}

impl<C: PartialEq> Stalls<C> {
    pub(crate) fn new(patience: Duration) -> Stalls<C> {
        Stalls { patience, transfers: BTreeMap::new(), last_number: 0 }
    }

    pub(crate) fn begin(&mut self, now: Duration, connection: C, bytes: usize) -> Key {
        self.last_number += 1;
        let key = (now + self.patience + Duration::from_secs_f64(bytes as f64 / RATE_MIN), self.last_number);
        self.transfers.insert(key, connection);
        key
    }

    pub(crate) fn end(&mut self, key: Key) {
        self.transfers.remove(&key);
    }

    /// Returns the connections with an overdue transfer, except the one that waits.
    pub(crate) fn overdue<'a>(&'a self, now: Duration, waiting: &'a C) -> impl Iterator<Item = &'a C> {
        self.transfers.range(..(now, 0)).map(|(_, connection)| connection).filter(move |one| *one != waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_has_the_patience_and_a_second_for_each_mebibyte() {
        let seconds = Duration::from_secs;
        let mut stalls = Stalls::new(seconds(7));
        stalls.begin(seconds(0), 'a', 30 << 20);
        let small = stalls.begin(seconds(1), 'b', 1 << 20);
        let overdue = |stalls: &Stalls<char>, now, waiting| -> String {
            stalls.overdue(seconds(now), &waiting).collect()
        };
        assert_eq!([9, 10, 38].map(|now| overdue(&stalls, now, 'c')), ["", "b", "ba"]);
        assert_eq!(overdue(&stalls, 38, 'a'), "b", "a connection may wait for itself");
        stalls.end(small);
        assert_eq!(overdue(&stalls, 38, 'c'), "a");
    }
}
