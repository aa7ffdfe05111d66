//! Protection against clients that ping too often. As in gRPC's servers, they receive `GOAWAY` with
//! `ENHANCE_YOUR_CALM` and the text `too_many_pings`, which makes gRPC clients slow down.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use crate::connection::frames::{ACK, DATA, END_STREAM, Frame, HEADERS, PING, RST_STREAM};

/// Number of early pings that are tolerated between two responses.
const EARLY_PINGS_MAX: u32 = 2;
/// Minimum interval between pings while no call is in progress.
const IDLE_MIN: Duration = Duration::from_secs(2 * 3600);

/// `GOAWAY` frame for all streams: last stream 2^31-1, error code 11.
pub(super) const TOO_MANY_PINGS: &[u8] =
    b"\x00\x00\x16\x07\x00\x00\x00\x00\x00\x7f\xff\xff\xff\x00\x00\x00\x0btoo_many_pings";

/// Ping policy. It receives the time as an argument.
#[derive(Debug)]
pub(super) struct PingPolicy {
    min: Duration,
    last: Option<Instant>,
    early_pings: u32,
    /// Streams of the calls in progress.
    open: HashSet<u32>,
    newest: u32,
}

impl PingPolicy {
    pub(super) fn new(min: Duration) -> PingPolicy {
        PingPolicy { min, last: None, early_pings: 0, open: HashSet::new(), newest: 0 }
    }

    /// Processes a frame from the client. Returns `true` if it is one ping too many.
    pub(super) fn received(&mut self, frame: Frame, now: Instant) -> bool {
        match frame.kind {
            HEADERS if frame.stream > self.newest => {
                self.newest = frame.stream;
                self.open.insert(frame.stream);
            }
            RST_STREAM => _ = self.open.remove(&frame.stream),
            PING if frame.flags & ACK == 0 => {
                let min = if self.open.is_empty() { IDLE_MIN } else { self.min };
                let early = self.last.is_some_and(|last| now.saturating_duration_since(last) < min);
                self.last = Some(now);
                self.early_pings += u32::from(early);
                return self.early_pings > EARLY_PINGS_MAX;
            }
            _ => {}
        }
        false
    }

    /// Processes a frame to the client. Data and headers reset the count, because the client may then check
    /// the connection again.
    pub(super) fn sent(&mut self, frame: Frame) {
        let ends = matches!(frame.kind, DATA | HEADERS) && frame.flags & END_STREAM != 0;
        if ends || frame.kind == RST_STREAM {
            self.open.remove(&frame.stream);
        }
        if matches!(frame.kind, DATA | HEADERS) {
            self.early_pings = 0;
            self.last = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::frames::Frames;

    const ASK: Frame = Frame { kind: PING, flags: 0, stream: 0, len: 8 };
    const CALL: Frame = Frame { kind: HEADERS, flags: 4, stream: 1, len: 0 };

    #[test]
    fn two_early_pings_are_tolerated_between_responses() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut policy = PingPolicy::new(Duration::from_secs(5));
        assert!(!policy.received(CALL, at(0)));
        // Pings at the minimum interval are never counted.
        assert!((0..10).all(|n| !policy.received(ASK, at(5 * n))));
        assert!(!policy.received(ASK, at(46)));
        assert!(!policy.received(ASK, at(47)));
        policy.sent(Frame { kind: DATA, flags: 0, stream: 1, len: 0 });
        assert!((48..51).all(|second| !policy.received(ASK, at(second))));
        assert!(policy.received(ASK, at(51)));
    }

    #[test]
    fn pings_without_a_call_need_long_intervals() {
        let start = Instant::now();
        let mut policy = PingPolicy::new(Duration::from_secs(5));
        let _ = policy.received(CALL, start);
        policy.sent(Frame { kind: HEADERS, flags: END_STREAM, stream: 1, len: 0 });
        let pings = (0..4).map(|n| policy.received(ASK, start + Duration::from_secs(60 * n)));
        assert_eq!(pings.collect::<Vec<_>>(), [false, false, false, true]);
    }

    #[test]
    fn the_goaway_is_one_frame() {
        let mut frames = Frames::default();
        let mut found = Vec::new();
        frames.feed(TOO_MANY_PINGS, |frame| found.push(frame.kind));
        assert_eq!(found, [7]);
        assert!(frames.is_between());
    }
}
