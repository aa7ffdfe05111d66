//! State and time limits that all parts of a transport share.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::{Connection, Waits};
use crate::dialler::Dialler;
use crate::handler::{Handler, Observer};
use crate::identity::Identity;
use crate::refusals::Refusals;
use crate::url::PeerUrl;

/// Time limits of a transport. [`Timing::for_election`] returns etcd's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time limit for opening a connection.
    pub dial: Duration,
    /// Longest silence before a stream is closed.
    pub read: Duration,
    /// Longest time of a blocked write. Responses, and so streams, get six times as long.
    pub write: Duration,
    /// Interval of heartbeats on a stream.
    pub heartbeat: Duration,
    /// Usual pause between two connection attempts. It doubles with each failure, up to ten times this value. After the
    /// end of a stream, the first pauses are shorter.
    pub redial: Duration,
    /// Interval of probes.
    pub probe: Duration,
    /// Time limit for a message by POST.
    pub post: Duration,
    /// Longest pause in a snapshot transfer.
    pub snapshot_stall: Duration,
    /// Maximum rate of a snapshot transfer in bytes per second. Without a limit, transfers would delay
    /// clients' requests.
    pub snapshot_rate: u64,
}

impl Timing {
    /// etcd's values for an election timeout. Snapshots differ: they may pause twice as long, and are limited to 100 MiB
    /// per second, about the speed of a gigabit network.
    #[must_use]
    pub fn for_election(election: Duration) -> Self {
        Self {
            dial: Duration::from_secs(1) + election,
            read: Duration::from_secs(5),
            write: Duration::from_secs(5),
            heartbeat: Duration::from_secs(5) / 3,
            redial: Duration::from_millis(100),
            probe: Duration::from_secs(4),
            post: Duration::from_secs(5) + election,
            snapshot_stall: Duration::from_secs(10),
            snapshot_rate: 100 << 20,
        }
    }
}

/// Shared state of a transport.
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) timing: Timing,
    pub(crate) dialler: Dialler,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) refusals: Refusals,
    pub(crate) schedule: Schedule,
}

/// Times of periodic work. All streams and probes share them, so that one wake-up serves them all.
#[derive(Debug)]
pub(crate) struct Schedule {
    start: Instant,
}

impl Schedule {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the first time after `last` for work with this interval.
    pub(crate) fn next(&self, interval: Duration, last: Instant) -> Instant {
        let interval = interval.max(Duration::from_millis(1));
        let since_previous = last.duration_since(self.start).as_nanos() % interval.as_nanos();
        last + interval - Duration::from_nanos_u128(since_previous)
    }
}

impl Shared {
    /// Opens a connection to a peer.
    pub(crate) async fn connect(&self, url: &PeerUrl) -> io::Result<Connection> {
        let waits = Waits { dial: self.timing.dial, write: self.timing.write };
        Connection::open(&self.dialler, url, waits).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_with_the_same_interval_is_due_at_the_same_time() {
        let schedule = Schedule::new();
        let at = |millis| schedule.start + Duration::from_millis(millis);
        for (last, next) in [(0, 100), (1, 100), (99, 100), (100, 200), (350, 400)] {
            assert_eq!(schedule.next(Duration::from_millis(100), at(last)), at(next), "after {last} ms");
        }
    }
}
