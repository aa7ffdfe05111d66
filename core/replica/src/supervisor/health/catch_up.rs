//! Frees the link of a recovered member for its log, if the watch streams that it still forwards keep it from catching up.
//!
//! Each stream has its own copy of the events and its own TCP connection, so many of them leave the log a small share.
//! A hold also delays the locks of these streams. So it begins only if the link is so full that their events are late anyway.

use std::time::Duration;

/// Election timeouts for which the lag is measured. On a full link, one message with entries takes seconds.
const PERIOD: u32 = 10;
/// The log takes all bandwidth that the events leave. If they get this multiple of its bytes, they alone fill the link.
const CROWDED: u64 = 8;
/// Fewer bytes of Raft in a period are only heartbeats, so the log does not wait for the link.
const RAFT_MIN: u64 = 32 << 10;
/// Election timeouts of the first hold. Each further one is twice as long, because the streams first fill their windows.
const FIRST_HOLD: u32 = 60;

/// Bytes that a member has received from its peers since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Raft's messages and snapshots.
    pub raft: u64,
    /// Responses of forwarded and relayed watch streams.
    pub events: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) time: Duration,
    pub(super) received: Received,
    /// Number of committed entries that have not arrived.
    pub(super) lag: u64,
}

/// The state of one catch-up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The start of the current measurement.
    start: Option<Progress>,
    last_hold: Duration,
    holds_until: Duration,
}

impl CatchUp {
    pub(super) fn holds_events(&self, now: Duration) -> bool {
        now < self.holds_until
    }

    /// Begins a hold if the lag has grown during a period in which the events have filled the link.
    pub(super) fn observe(&mut self, now: Progress, election: Duration) {
        if self.holds_events(now.time) {
            return;
        }
        self.start.get_or_insert(now);
        let Some(start) = self.start.take_if(|start| now.time >= start.time + election * PERIOD) else {
            return;
        };
        let (raft, events) =
            (now.received.raft - start.received.raft, now.received.events - start.received.events);
        if now.lag > start.lag && raft >= RAFT_MIN && events > raft * CROWDED {
            self.last_hold = (self.last_hold * 2).max(election * FIRST_HOLD);
            self.holds_until = now.time + self.last_hold;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a hold begins or ends, for these kilobytes and entries per second.
    fn changes(raft: u64, events: u64, lag: i64) -> Vec<u64> {
        let (mut catch_up, mut held) = (CatchUp::default(), false);
        let changes = |second: &u64| {
            let (time, lag) = (Duration::from_secs(*second), (1000 + lag * *second as i64) as u64);
            let received = Received { raft: raft * second * 1000, events: events * second * 1000 };
            catch_up.observe(Progress { time, received, lag }, Duration::from_secs(1));
            std::mem::replace(&mut held, catch_up.holds_events(time)) != held
        };
        (0..205).filter(changes).collect()
    }

    #[test]
    fn events_wait_only_if_they_take_the_link_and_the_lag_grows() {
        assert_eq!(changes(60, 1200, 1), [10, 70, 80, 200]);
        assert!(changes(60, 1200, -1).is_empty());
        assert!(changes(300, 900, 1).is_empty());
        assert!(changes(1, 900, 1).is_empty());
    }
}
