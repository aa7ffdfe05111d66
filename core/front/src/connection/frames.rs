//! Parser for the headers of HTTP/2 frames.

const HEAD_LEN: usize = 9;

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

    /// Returns the offset of the first frame with the header `head` in `bytes`, which follow those that were fed.
    pub(super) fn find(&self, bytes: &[u8], head: &[u8; HEAD_LEN]) -> Option<usize> {
        let (mut ahead, mut rest) = (self.clone(), bytes);
        while !(ahead.is_between() && rest.starts_with(head)) {
            let step = if ahead.left > 0 { ahead.left } else { HEAD_LEN - ahead.known };
            ahead.feed(rest.split_off(..step)?, |_| {});
        }
        Some(bytes.len() - rest.len())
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
}
