//! Append messages between members, for the statistics of the v2 API. Prometheus does not get them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stanchion_sync::Mutex;

/// Messages to all followers and from leaders. They are counted from [`enable`](Self::enable) on.
#[derive(Debug, Default)]
pub struct Appends {
    is_enabled: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    followers: BTreeMap<u64, Follower>,
    sent: Volume,
    received: Volume,
}

/// Number of messages and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// Number of messages.
    pub messages: u64,
    /// Number of bytes.
    pub bytes: u64,
}

impl Volume {
    fn add(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes as u64;
    }
}

/// Messages to one follower. Times are in milliseconds, from the creation of a message to its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Follower {
    /// Number of messages that were sent.
    pub success: u64,
    /// Number of messages that could not be sent.
    pub fail: u64,
    /// Time of the last message.
    pub last: f64,
    /// Shortest time.
    pub minimum: f64,
    /// Longest time.
    pub maximum: f64,
    /// Sum of all times.
    pub sum: f64,
    /// Sum of the squares of all times.
    pub squares: f64,
}

impl Appends {
    /// Starts to count.
    pub fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    /// Counts a message that was sent.
    pub fn sent(&self, follower: u64, bytes: usize, time: Duration) {
        self.count(|state| {
            state.sent.add(bytes);
            let follower = state.followers.entry(follower).or_default();
            let time = time.as_secs_f64() * 1000.0;
            follower.minimum = if follower.success == 0 { time } else { follower.minimum.min(time) };
            follower.maximum = follower.maximum.max(time);
            follower.last = time;
            follower.sum += time;
            follower.squares += time * time;
            follower.success += 1;
        });
    }

    /// Counts a message that could not be sent.
    pub fn failed(&self, follower: u64) {
        self.count(|state| state.followers.entry(follower).or_default().fail += 1);
    }

    /// Counts a message from a leader.
    pub fn received(&self, bytes: usize) {
        self.count(|state| state.received.add(bytes));
    }

    fn count(&self, change: impl FnOnce(&mut State)) {
        if self.is_enabled.load(Ordering::Relaxed) {
            change(&mut self.state.lock());
        }
    }

    /// Messages to a follower.
    #[must_use]
    pub fn follower(&self, id: u64) -> Follower {
        self.state.lock().followers.get(&id).copied().unwrap_or_default()
    }

    /// All sent messages, and all received ones.
    #[must_use]
    pub fn volumes(&self) -> (Volume, Volume) {
        let state = self.state.lock();
        (state.sent, state.received)
    }
}
