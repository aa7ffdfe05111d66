//! Parser for the headers of HTTP/2 frames.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_LEN: usize = 9;
/// Maximum number of bytes before a client's first request. Its settings need about 100.
const OPENING_MAX: u64 = 4096;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PING: u8 = 6;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_STREAM: u8 = 1;
pub(super) const ACK: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;

/// Parser for frame headers in a byte stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Frames {
    head: [u8; HEAD_LEN],
    /// Number of header bytes received.
    known: usize,
    /// Number of payload bytes to skip.
    left: usize,
    /// Whether a header block continues in the next frame.
    is_continued: bool,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    /// Length of the payload in bytes.
    pub(super) len: u32,
}

/// Reads the beginning of a client's connection until it has the header of a request or a ping.
pub(crate) async fn read_until_request(input: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let (mut input, mut read, mut has_asked) = (input.take(OPENING_MAX), Vec::new(), false);
    while !has_asked {
        if input.read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let frames = read.get(PREFACE.len()..).unwrap_or_default();
        Frames::default().feed(frames, |frame| has_asked |= matches!(frame.kind, HEADERS | PING));
    }
    Ok(read)
}

impl Frames {
    pub(super) fn feed(&mut self, mut bytes: &[u8], mut found: impl FnMut(Frame)) {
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
                let len = u32::from_be_bytes([0, a, b, c]);
                found(Frame { kind, flags, len, stream: u32::from_be_bytes(s) & 0x7fff_ffff });
                self.left = len as usize;
                self.is_continued = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
                self.known = 0;
            }
        }
    }

    /// Returns the offset of the first frame in `bytes` that `matches`. The bytes follow those that were fed.
    pub(super) fn find(&self, bytes: &[u8], matches: impl Fn(&[u8]) -> bool) -> Option<usize> {
        let (mut ahead, mut rest) = (self.clone(), bytes);
        while !(ahead.is_between() && matches(rest)) {
            let (step, _) = ahead.next_part();
            ahead.feed(rest.split_off(..step)?, |_| {});
        }
        Some(bytes.len() - rest.len())
    }

    /// The number of bytes that the present header or payload still lacks, and whether it is a payload.
    pub(super) fn next_part(&self) -> (usize, bool) {
        if self.left > 0 { (self.left, true) } else { (HEAD_LEN - self.known, false) }
    }

    /// Whether any frame may follow.
    pub(super) fn is_between(&self) -> bool {
        self.known == 0 && self.left == 0 && !self.is_continued
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_headers_are_found_in_any_chunks() {
        let mut bytes = Vec::new();
        for (kind, len) in [(DATA, 3usize), (PING, 8), (HEADERS, 0)] {
            bytes.extend([0, 0, len as u8, kind, END_HEADERS, 0, 0, 0, 5]);
            bytes.extend(vec![0xff; len]);
        }
        for piece in 1..bytes.len() {
            let (mut frames, mut found) = (Frames::default(), Vec::new());
            bytes.chunks(piece).for_each(|piece| frames.feed(piece, |frame| found.push(frame.kind)));
            assert_eq!(found, [DATA, PING, HEADERS]);
            assert!(frames.is_between());
        }
    }

    #[tokio::test]
    async fn settings_alone_are_no_request() {
        let opening = |settings: usize, last: u8| {
            let frame = |kind| [0, 0, 1, kind, 0, 0, 0, 0, 0, HEADERS];
            [PREFACE, &frame(SETTINGS).repeat(settings), &frame(last)].concat()
        };
        for asked in [opening(1, HEADERS), opening(2, PING)] {
            let mut rest = &asked[..];
            assert_eq!([&read_until_request(&mut rest).await.unwrap(), rest].concat(), asked);
        }
        for other in [opening(1, SETTINGS), opening(1000, HEADERS)] {
            read_until_request(&other[..]).await.unwrap_err();
        }
    }
}
