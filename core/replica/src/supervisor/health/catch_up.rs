//! Shares the link of a recovered member between its log and the watch streams that it still forwards.
//!
//! Each stream has its own copy of the events and its own TCP connection. Many of them would leave the log too small a share.

use std::time::Duration;

/// Election timeouts at the start of a period in which no stream waits. Most catch-ups end in them.
const GRACE: u32 = 4;
/// Election timeouts after which the count begins again. So a log that does not arrive stops no stream for good.
const PERIOD: u32 = 30;

/// Bytes that a member has received from its peers since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Raft's messages and snapshots.
    pub raft: u64,
    /// Responses of forwarded and relayed watch streams.
    pub events: u64,
}

/// The start of the current period, if the member catches up.
#[derive(Debug, Default)]
pub(super) struct CatchUp(Option<(Duration, Received)>);

impl CatchUp {
    /// Whether the events have taken more of the link than Raft. `received` is `None` unless the member catches up.
    pub(super) fn is_crowded(
        &mut self,
        now: Duration,
        received: Option<Received>,
        election: Duration,
    ) -> bool {
        self.0.take_if(|(began, _)| received.is_none() || now >= *began + election * PERIOD);
        let Some(Received { raft, events }) = received else { return false };
        let (began, before) = *self.0.get_or_insert((now, Received { raft, events }));
        now >= began + election * GRACE
            && events.saturating_sub(before.events) > raft.saturating_sub(before.raft)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_wait_in_a_long_catch_up_while_they_exceed_the_log() {
        let mut catch_up = CatchUp::default();
        for (second, received, expected) in [
            (0, Some((900, 0)), false),
            (3, Some((901, 30)), false),
            (4, Some((902, 40)), true),
            (8, Some((940, 40)), false),
            (29, Some((940, 50)), true),
            (30, Some((940, 50)), false),
            (34, Some((940, 60)), true),
            (35, None, false),
            (36, Some((940, 70)), false),
        ] {
            let received = received.map(|(raft, events)| Received { raft, events });
            let [now, election] = [second, 1].map(Duration::from_secs);
            assert_eq!(catch_up.is_crowded(now, received, election), expected, "{second}");
        }
    }
}
