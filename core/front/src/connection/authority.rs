//! Replaces each HTTP/2 `:authority` with commas. etcd accepts any text there, and the HTTP library only a host.
//!
//! gRPC libraries send a list of addresses, the path of a socket, or an IPv6 address without brackets, and proxies pass it on.
//!
//! No field grows, so the HPACK table of this side keeps each entry that the client still uses.

use super::frames::{CONTINUATION, Frames, HEADERS};

const NAME: &[u8] = b":authority";
/// Index of that name in the static table of HPACK.
const NAME_INDEX: u32 = 1;
/// Number of pseudo-headers at the start of a request.
const PSEUDO_HEADERS: u8 = 4;
/// The flags `PADDED` and `PRIORITY`. They add other bytes to a header block, and gRPC libraries and proxies use neither.
const EXTRAS: u8 = 0x28;
/// The bit in the length of a string that announces the Huffman code.
const HUFFMAN: u8 = 0x80;

/// Follows the header blocks of a connection.
#[derive(Debug, Default)]
pub(super) struct AuthorityMask {
    frames: Frames,
    /// Number of fields of the present block that have begun.
    fields: u8,
    next: Next,
    /// The present field is the authority, as far as it has arrived.
    is_authority: bool,
}

/// The meaning of the next byte of a header block (RFC 7541, sections 5 and 6).
#[derive(Clone, Copy, Debug, Default)]
enum Next {
    /// It lies outside the pseudo-headers.
    #[default]
    Ignored,
    Field,
    Length(Integer),
    Digit {
        of: Integer,
        sum: u32,
        shift: u32,
    },
    Name {
        left: usize,
    },
    Value {
        left: usize,
    },
}

#[derive(Clone, Copy, Debug)]
enum Integer {
    /// The index of a whole field, or the size of the table.
    Whole,
    NameIndex,
    NameLength,
    ValueLength,
}

impl AuthorityMask {
    /// Takes the next bytes after the preface.
    pub(super) fn apply(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let (len, is_payload) = self.frames.next_part();
            let (part, rest) = bytes.split_at_mut(len.min(bytes.len()));
            for byte in &mut *part {
                if !is_payload || matches!(self.next, Next::Ignored) {
                    break;
                }
                self.next = self.step(byte);
            }
            self.frames.feed(part, |frame| match frame.kind {
                HEADERS if frame.flags & EXTRAS == 0 => (self.next, self.fields) = (Next::Field, 0),
                CONTINUATION => {}
                _ => self.next = Next::Ignored,
            });
            bytes = rest;
        }
    }

    fn field(&mut self, byte: &mut u8) -> Next {
        if (0x20..0x40).contains(byte) {
            return self.begin(Integer::Whole, *byte, 0x1f);
        }
        self.fields += 1;
        match (self.fields, *byte) {
            (fields, _) if fields > PSEUDO_HEADERS => Next::Ignored,
            // The empty authority of the static table has no text to replace. It becomes the empty `accept-charset`.
            (PSEUDO_HEADERS, 0x81) => {
                *byte = 0x8f;
                Next::Ignored
            }
            (_, 0x80..) => self.begin(Integer::Whole, *byte, 0x7f),
            (_, 0x40..) => self.begin(Integer::NameIndex, *byte, 0x3f),
            _ => self.begin(Integer::NameIndex, *byte, 0x0f),
        }
    }

    fn step(&mut self, byte: &mut u8) -> Next {
        match self.next {
            Next::Ignored => Next::Ignored,
            Next::Field => self.field(byte),
            Next::Length(Integer::ValueLength) if self.is_authority => {
                *byte &= !HUFFMAN;
                self.begin(Integer::ValueLength, *byte, 0x7f)
            }
            Next::Length(of) => {
                self.is_authority &= matches!(of, Integer::NameLength) && *byte & HUFFMAN == 0;
                self.begin(of, *byte, 0x7f)
            }
            // The library refuses such a long integer.
            Next::Digit { shift: 28.., .. } => Next::Ignored,
            Next::Digit { of, sum, shift } => {
                let sum = sum + (u32::from(*byte & 0x7f) << shift);
                if *byte < 0x80 { self.after(of, sum) } else { Next::Digit { of, sum, shift: shift + 7 } }
            }
            Next::Name { left } => {
                self.is_authority &= NAME.iter().nth_back(left - 1) == Some(byte);
                Next::name(left - 1)
            }
            Next::Value { left } => {
                if self.is_authority {
                    *byte = b',';
                }
                Next::value(left - 1)
            }
        }
    }

    /// Reads the first byte of an integer, which has the bits of `prefix`.
    fn begin(&mut self, of: Integer, byte: u8, prefix: u8) -> Next {
        let sum = u32::from(byte & prefix);
        if byte & prefix == prefix { Next::Digit { of, sum, shift: 0 } } else { self.after(of, sum) }
    }

    fn after(&mut self, integer: Integer, value: u32) -> Next {
        match integer {
            Integer::Whole => Next::Field,
            Integer::NameIndex => {
                self.is_authority = matches!(value, 0 | NAME_INDEX);
                Next::Length(if value == 0 { Integer::NameLength } else { Integer::ValueLength })
            }
            Integer::NameLength => {
                self.is_authority &= value as usize == NAME.len();
                Next::name(value as usize)
            }
            Integer::ValueLength => Next::value(value as usize),
        }
    }
}

impl Next {
    fn name(left: usize) -> Next {
        if left == 0 { Next::Length(Integer::ValueLength) } else { Next::Name { left } }
    }

    fn value(left: usize) -> Next {
        if left == 0 { Next::Field } else { Next::Value { left } }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frames::{DATA, END_HEADERS};
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let [.., a, b, c] = payload.len().to_be_bytes();
        [&[a, b, c, kind, flags, 0, 0, 0, stream], payload].concat()
    }

    /// Two requests, with commas in other fields and in a message.
    fn requests(authority: &str) -> Vec<u8> {
        let value = [&[authority.len() as u8], authority.as_bytes()].concat();
        let others = [&b"\x3f\xe1\x1f\x83\x00\x09authority\x01,\x0f\x2b\x7f\x01"[..], &[b','; 128]].concat();
        let first = [&others[..], b"\x40\x0a:authority", &value].concat();
        let (head, tail) = first.split_at(first.len() - 2);
        [
            frame(HEADERS, 0, 1, head),
            frame(CONTINUATION, END_HEADERS, 1, tail),
            frame(DATA, 0, 1, b"\x41\x03a,b"),
            frame(HEADERS, END_HEADERS, 3, &[b"\x41", &value[..], b"\x44\x83a,b"].concat()),
        ]
        .concat()
    }

    #[test]
    fn only_the_authority_changes_in_any_chunks() {
        for sent in ["a:1", "a:1,b:2", "a:1%2Cb:2", "[::1]:1,[::2]:2", "run%2Fetcd", "::1:2379"] {
            let read = &",".repeat(sent.len());
            read.parse::<http::uri::Authority>().unwrap();
            for piece in 1..=requests(sent).len() {
                let (mut bytes, mut mask) = (requests(sent), AuthorityMask::default());
                bytes.chunks_mut(piece).for_each(|chunk| mask.apply(chunk));
                assert_eq!(bytes, requests(read), "{sent} in pieces of {piece}");
            }
        }
    }

    #[test]
    fn each_request_of_a_proxy_gets_a_valid_authority() {
        let first = frame(HEADERS, END_HEADERS, 1, b"\x83\x86\x01\x03,,,\x84");
        let requests = |block: &[u8]| [first.clone(), frame(HEADERS, END_HEADERS, 3, block)].concat();
        for (sent, read) in [
            (&b"\x83\x86\x84\x81"[..], &b"\x83\x86\x84\x8f"[..]),
            (b"\x83\x86\x84\x41\x03::1", b"\x83\x86\x84\x41\x03,,,"),
            // `run%2Fetcd.sock` and `no-cache` in the Huffman code.
            (b"\x41\x8b\xb2\xda\x95\x16\x12\xa4\x92\x2e\x83\x93\xaf\x83", b"\x41\x0b,,,,,,,,,,,\x83"),
            (b"\x41\x86\xa8\xeb\x10\x64\x9c\xbf", b"\x41\x06,,,,,,"),
            (b"\x83\x86\x84\x41\x03a:1", b"\x83\x86\x84\x41\x03,,,"),
            (b"\x20\x83\x86\x41\x01a\x84", b"\x20\x83\x86\x41\x01,\x84"),
        ] {
            let mut bytes = requests(sent);
            AuthorityMask::default().apply(&mut bytes);
            assert_eq!(bytes, requests(read));
        }
    }

    #[test]
    fn no_malformed_block_changes_the_next_message() {
        const BYTES: [u8; 8] = [0x00, 0x01, b',', 0x3f, 0x41, 0x7f, 0x81, 0xff];
        let message = frame(DATA, 0, 1, b"\x41\x03a,b");
        for choice in 0..BYTES.len().pow(6) {
            let block = [0, 1, 2, 3, 4, 5].map(|at| BYTES[choice / BYTES.len().pow(at) % BYTES.len()]);
            let mut bytes = [frame(HEADERS, END_HEADERS, 1, &block), message.clone()].concat();
            AuthorityMask::default().apply(&mut bytes);
            assert!(bytes.ends_with(&message), "{block:x?}");
        }
    }

    #[test]
    fn an_endless_integer_and_a_padded_block_pass_unchanged() {
        for sent in [frame(HEADERS, 0, 1, &[0xff; 40]), frame(HEADERS, 8, 1, b"\x01\x03a,b")] {
            let mut bytes = sent.clone();
            AuthorityMask::default().apply(&mut bytes);
            assert_eq!(bytes, sent);
        }
    }
}
