//! Protection against clients that ping too often. As in gRPC's servers, they receive `GOAWAY` with
//! `ENHANCE_YOUR_CALM` and the text `too_many_pings`, which makes gRPC clients slow down.
//!
//! The HTTP/2 library answers pings without reporting them. So this module parses the frame headers on the
//! socket.

use std::collections::HashSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_LEN: usize = 9;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;

/// Number of early pings that are tolerated between two responses.
const EARLY_PINGS_MAX: u32 = 2;
/// Minimum interval between pings while no call is in progress.
const IDLE_MIN: Duration = Duration::from_secs(2 * 3600);

/// `GOAWAY` frame for all streams: last stream 2^31-1, error code 11.
const TOO_MANY_PINGS: &[u8] =
    b"\x00\x00\x16\x07\x00\x00\x00\x00\x00\x7f\xff\xff\xff\x00\x00\x00\x0btoo_many_pings";

/// Parser for frame headers in a byte stream.
#[derive(Debug, Default)]
struct Frames {
    head: [u8; HEAD_LEN],
    /// Number of header bytes received.
    known: usize,
    /// Number of payload bytes to skip.
    left: usize,
}

/// The header fields that the ping policy needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Frames {
    fn feed(&mut self, mut bytes: &[u8], mut found: impl FnMut(Frame)) {
        while !bytes.is_empty() {
            if self.left > 0 {
                let skipped = self.left.min(bytes.len());
                self.left -= skipped;
                bytes = &bytes[skipped..];
                continue;
            }
            let taken = (HEAD_LEN - self.known).min(bytes.len());
            self.head[self.known..self.known + taken].copy_from_slice(&bytes[..taken]);
            self.known += taken;
            bytes = &bytes[taken..];
            if self.known == HEAD_LEN {
                let [a, b, c, kind, flags, s @ ..] = self.head;
                found(Frame { kind, flags, stream: u32::from_be_bytes(s) & 0x7fff_ffff });
                self.left = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
                self.known = 0;
            }
        }
    }

    /// Whether the stream is at a frame boundary.
    fn is_between(&self) -> bool {
        self.known == 0 && self.left == 0
    }
}

/// Ping policy. It receives the time as an argument.
#[derive(Debug)]
struct PingPolicy {
    min: Duration,
    last: Option<Instant>,
    early_pings: u32,
    /// Streams of the calls in progress.
    open: HashSet<u32>,
    newest: u32,
}

impl PingPolicy {
    fn new(min: Duration) -> PingPolicy {
        PingPolicy { min, last: None, early_pings: 0, open: HashSet::new(), newest: 0 }
    }

    /// Processes a frame from the client. Returns `true` if it is one ping too many.
    fn received(&mut self, frame: Frame, now: Instant) -> bool {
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
    fn sent(&mut self, frame: Frame) {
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

/// A connection with an optional ping policy for HTTP/2. Other protocols pass unchanged.
pub(crate) struct PingLimited<S> {
    stream: S,
    /// Number of bytes of the HTTP/2 preface received. `None` for another protocol or without a policy.
    preface: Option<usize>,
    inbound: Frames,
    outbound: Frames,
    policy: PingPolicy,
    /// Set after too many pings: the part of the `GOAWAY` frame that is still to be sent. Nothing more is
    /// read from the client.
    goaway: Option<&'static [u8]>,
    /// Connection permit, released when the socket is closed. A websocket keeps the socket open after the end
    /// of its HTTP connection.
    _permit: OwnedSemaphorePermit,
}

impl<S> PingLimited<S> {
    /// Without `min`, the minimum interval between pings, clients may ping as often as they like.
    pub(crate) fn new(stream: S, min: Option<Duration>, permit: OwnedSemaphorePermit) -> PingLimited<S> {
        PingLimited {
            stream,
            _permit: permit,
            preface: min.map(|_| 0),
            inbound: Frames::default(),
            outbound: Frames::default(),
            policy: PingPolicy::new(min.unwrap_or_default()),
            goaway: None,
        }
    }

    fn inspect(&mut self, mut bytes: &[u8]) {
        let Some(seen) = self.preface else { return };
        if seen < PREFACE.len() {
            let part = bytes.len().min(PREFACE.len() - seen);
            if bytes[..part] != PREFACE[seen..seen + part] {
                self.preface = None;
                return;
            }
            self.preface = Some(seen + part);
            bytes = &bytes[part..];
        }
        let (now, policy) = (Instant::now(), &mut self.policy);
        let mut too_many = false;
        self.inbound.feed(bytes, |frame| too_many |= policy.received(frame, now));
        if too_many {
            self.goaway = Some(TOO_MANY_PINGS);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> PingLimited<S> {
    /// Sends the `GOAWAY` frame at the next frame boundary. Nothing more is read from the client.
    fn send_goaway(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.goaway.filter(|rest| !rest.is_empty() && self.outbound.is_between()) {
            match Pin::new(&mut self.stream).poll_write(context, rest) {
                Poll::Ready(Ok(written)) => self.goaway = Some(&rest[written..]),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingLimited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.goaway.is_some() {
            return self.send_goaway(context);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buf);
        if let Poll::Ready(Ok(())) = &read {
            self.inspect(&buf.filled()[before..]);
            if self.goaway.is_some() {
                buf.set_filled(before);
                return self.send_goaway(context);
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PingLimited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, buf);
        if let (Poll::Ready(Ok(len)), true) = (&written, self.preface.is_some()) {
            let PingLimited { outbound, policy, .. } = &mut *self;
            outbound.feed(&buf[..*len], |frame| policy.sent(frame));
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASK: Frame = Frame { kind: PING, flags: 0, stream: 0 };
    const CALL: Frame = Frame { kind: HEADERS, flags: 4, stream: 1 };

    #[test]
    fn frame_headers_are_found_in_any_chunks() {
        let mut bytes = Vec::new();
        for (kind, len) in [(DATA, 3usize), (PING, 8), (HEADERS, 0)] {
            bytes.extend([0, 0, len as u8, kind, 1, 0, 0, 0, 5]);
            bytes.extend(vec![0xff; len]);
        }
        for piece in 1..bytes.len() {
            let (mut frames, mut found) = (Frames::default(), Vec::new());
            bytes.chunks(piece).for_each(|piece| frames.feed(piece, |frame| found.push(frame.kind)));
            assert_eq!(found, [DATA, PING, HEADERS]);
            assert!(frames.is_between());
        }
    }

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
        policy.sent(Frame { kind: DATA, flags: 0, stream: 1 });
        assert!((48..51).all(|second| !policy.received(ASK, at(second))));
        assert!(policy.received(ASK, at(51)));
    }

    #[test]
    fn pings_without_a_call_need_long_intervals() {
        let start = Instant::now();
        let mut policy = PingPolicy::new(Duration::from_secs(5));
        let _ = policy.received(CALL, start);
        policy.sent(Frame { kind: HEADERS, flags: END_STREAM, stream: 1 });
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
