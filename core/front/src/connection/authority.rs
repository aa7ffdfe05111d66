//! Overwrites the part of an HTTP/2 `:authority` that the HTTP library would refuse.
//!
//! gRPC for C++, Python and Ruby sends its whole target there: a list of addresses, or the path of a socket. etcd's Go client 3.5.0
//! sends an empty value, or `#initially=[...]` with the Huffman code. etcd accepts all of these.
//! The decoded value never grows, so the HPACK table of this side keeps each entry that the client still uses.

use super::frames::{CONTINUATION, Frames, HEADERS};

const NAME: &[u8] = b":authority";
/// Index of that name in the static table of HPACK.
const NAME_INDEX: u32 = 1;
/// Two fields of that table. `accept-charset` has no effect, and gRPC for Go sends no pseudo-header after the authority.
const EMPTY_AUTHORITY: u8 = 0x81;
const EMPTY_CHARSET: u8 = 0x8f;
/// The flags `PADDED` and `PRIORITY`. They add other bytes to a header block, and these clients use neither.
const EXTRAS: u8 = 0x28;

/// Follows the header blocks of a connection, unless its first authority needs no change.
#[derive(Debug, Default)]
pub(super) struct AuthorityMask {
    frames: Frames,
    is_in_block: bool,
    next: Next,
    /// The name of the present field is [`NAME`], as far as it has arrived.
    is_authority: bool,
    /// The present string has the Huffman code.
    is_coded: bool,
    has_masked: bool,
}

/// The meaning of the next byte of a header block (RFC 7541, sections 5 and 6).
#[derive(Clone, Copy, Debug, Default)]
enum Next {
    #[default]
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
        place: Place,
    },
    Unneeded,
}

#[derive(Clone, Copy, Debug)]
enum Integer {
    /// The index of a whole field, or the size of the table.
    Whole,
    NameIndex,
    NameLength,
    ValueLength,
}

/// A position in an authority.
#[derive(Clone, Copy, Debug)]
enum Place {
    FirstAddress,
    Brackets,
    Rest,
    CodedStart,
    CodedSecond,
    CodedRest,
    /// In a value that stays as it is.
    Elsewhere,
}

impl Place {
    /// Returns the position after `byte`, and its replacement.
    fn after(self, byte: u8) -> (Place, Option<u8>) {
        match (self, byte) {
            (Place::FirstAddress, b',' | b'%' | b'/' | b'#') | (Place::Rest, _) => (Place::Rest, Some(b',')),
            (Place::FirstAddress, b'[') => (Place::Brackets, None),
            (Place::Brackets, b']') => (Place::FirstAddress, None),
            // The code of `#i` begins with `ff a3`. `ff 60` is that of `+0`, and `fa` that of a comma.
            (Place::CodedStart, 0xff) => (Place::CodedSecond, None),
            (Place::CodedSecond, 0xa3) => (Place::CodedRest, Some(0x60)),
            (Place::CodedRest, _) => (self, Some(0xfa)),
            (Place::CodedStart | Place::CodedSecond, _) => (Place::Elsewhere, None),
            (Place::FirstAddress | Place::Brackets | Place::Elsewhere, _) => (self, None),
        }
    }
}

impl AuthorityMask {
    /// Takes the next bytes after the preface.
    pub(super) fn apply(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() && !matches!(self.next, Next::Unneeded) {
            let payload = self.frames.payload_left().min(bytes.len());
            let (part, rest) = bytes.split_at_mut(payload.max(1));
            if payload > 0 && self.is_in_block {
                part.iter_mut().for_each(|byte| self.next = self.step(byte));
            }
            self.frames.feed(part, |frame| {
                self.is_in_block = matches!(frame.kind, HEADERS | CONTINUATION);
                if frame.kind == HEADERS
                    && (frame.flags & EXTRAS != 0 || frame.stream > 1 && !self.has_masked)
                {
                    self.next = Next::Unneeded;
                }
            });
            bytes = rest;
        }
    }

    fn step(&mut self, byte: &mut u8) -> Next {
        match self.next {
            Next::Field => match *byte {
                EMPTY_AUTHORITY => {
                    (*byte, self.has_masked) = (EMPTY_CHARSET, true);
                    Next::Field
                }
                0x80.. => self.begin(Integer::Whole, *byte, 0x7f),
                0x40.. => self.begin(Integer::NameIndex, *byte, 0x3f),
                0x20.. => self.begin(Integer::Whole, *byte, 0x1f),
                _ => self.begin(Integer::NameIndex, *byte, 0x0f),
            },
            Next::Length(of) => {
                self.is_coded = *byte >= 0x80;
                self.begin(of, *byte, 0x7f)
            }
            // The library refuses such a long integer.
            Next::Digit { shift: 28.., .. } | Next::Unneeded => Next::Unneeded,
            Next::Digit { of, sum, shift } => {
                let sum = sum + (u32::from(*byte & 0x7f) << shift);
                if *byte < 0x80 { self.after(of, sum) } else { Next::Digit { of, sum, shift: shift + 7 } }
            }
            Next::Name { left } => {
                self.is_authority &= NAME.iter().nth_back(left - 1) == Some(byte);
                Next::name(left - 1)
            }
            Next::Value { left, place } => {
                let (place, replacement) = place.after(*byte);
                self.has_masked |= replacement.is_some();
                *byte = replacement.unwrap_or(*byte);
                Next::value(left - 1, place)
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
                self.is_authority &= !self.is_coded && value as usize == NAME.len();
                Next::name(value as usize)
            }
            Integer::ValueLength if !self.is_authority => Next::value(value as usize, Place::Elsewhere),
            Integer::ValueLength if self.is_coded => Next::value(value as usize, Place::CodedStart),
            Integer::ValueLength => Next::value(value as usize, Place::FirstAddress),
        }
    }
}

impl Next {
    fn name(left: usize) -> Next {
        if left == 0 { Next::Length(Integer::ValueLength) } else { Next::Name { left } }
    }

    fn value(left: usize, place: Place) -> Next {
        if left == 0 { Next::Field } else { Next::Value { left, place } }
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
            frame(HEADERS, END_HEADERS, 3, &[b"\x41", &value[..], b"\x41\x83a,b"].concat()),
        ]
        .concat()
    }

    #[test]
    fn only_the_rest_of_a_target_changes_in_any_chunks() {
        for (sent, read) in [
            ("a:1,b:2", "a:1,,,,"),
            ("a:1%2Cb:2", "a:1,,,,,,"),
            ("[::1]:1,[::2]:2", "[::1]:1,,,,,,,,"),
            ("run%2Fetcd", "run,,,,,,,"),
            ("[fe80::1%25eth0]:1", "[fe80::1%25eth0]:1"),
            ("a:1", "a:1"),
        ] {
            read.parse::<http::uri::Authority>().unwrap();
            for piece in 1..=requests(sent).len() {
                let (mut bytes, mut mask) = (requests(sent), AuthorityMask::default());
                bytes.chunks_mut(piece).for_each(|chunk| mask.apply(chunk));
                assert_eq!(bytes, requests(read), "{sent} in pieces of {piece}");
                assert_eq!(matches!(mask.next, Next::Unneeded), sent == read);
            }
        }
    }

    #[test]
    fn an_empty_authority_becomes_another_field_in_each_request() {
        let requests =
            |field| [1, 3].map(|stream| frame(HEADERS, END_HEADERS, stream, &[0x83, field])).concat();
        let mut bytes = requests(0x81);
        AuthorityMask::default().apply(&mut bytes);
        assert_eq!(bytes, requests(0x8f));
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
