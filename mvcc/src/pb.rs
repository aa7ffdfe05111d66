//! The protobuf codec of the stored messages. It supports integers and length-delimited fields.

use std::fmt;

use bytes::BufMut;
use stanchion_protobuf::{self as protobuf, Error, Excess, take_field};

pub(crate) use stanchion_protobuf::varint_len;

/// Reasons for which bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The message ends within a field.
    Truncated {
        /// Offset in the message.
        at: usize,
    },
    /// A varint is longer than ten bytes.
    Varint {
        /// Offset in the message.
        at: usize,
    },
    /// The wire type of a field is wrong or unsupported.
    WireType {
        /// Field number.
        field: u64,
        /// Wire type found.
        wire_type: u8,
        /// Offset in the message.
        at: usize,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { at } => write!(f, "the message ends inside a field at byte {at}"),
            Self::Varint { at } => write!(f, "the varint at byte {at} is longer than ten bytes"),
            Self::WireType { field, wire_type, at } => {
                write!(f, "field {field} before byte {at} has wire type {wire_type}")
            }
        }
    }
}

impl std::error::Error for DecodeError {}

/// Reads the fields of a message in their encoded order.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns the next field number and value, or `None` at the end.
    #[inline]
    pub(crate) fn next(&mut self) -> Result<Option<(u64, Value<'a>)>, DecodeError> {
        let mut rest = &self.bytes[self.at..];
        if rest.is_empty() {
            return Ok(None);
        }
        let field = take_field(&mut rest, Excess::Ignore);
        let at = self.bytes.len() - rest.len();
        self.at = at;
        field.map(|(number, value)| Some((number, Value(value)))).map_err(|error| match error {
            Error::Truncated => DecodeError::Truncated { at },
            Error::Overflow => DecodeError::Varint { at },
            Error::WireType { tag } => {
                DecodeError::WireType { field: tag >> 3, wire_type: (tag & 7) as u8, at }
            }
        })
    }
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Value<'a>(protobuf::Value<'a>);

impl<'a> Value<'a> {
    /// Returns the value of an integer field.
    pub(crate) fn int(self, field: u64) -> Result<i64, DecodeError> {
        match self.0 {
            protobuf::Value::Varint(v) => Ok(v.cast_signed()),
            other => Err(wrong_type(field, other)),
        }
    }

    /// Returns the value of a bytes, string or message field.
    pub(crate) fn bytes(self, field: u64) -> Result<&'a [u8], DecodeError> {
        match self.0 {
            protobuf::Value::Bytes(bytes) => Ok(bytes),
            other => Err(wrong_type(field, other)),
        }
    }
}

#[cold]
fn wrong_type(field: u64, found: protobuf::Value<'_>) -> DecodeError {
    let wire_type = match found {
        protobuf::Value::Varint(_) => 0,
        protobuf::Value::Bytes(_) => 2,
        protobuf::Value::Fixed => 5,
    };
    DecodeError::WireType { field, wire_type, at: 0 }
}

/// Writes a varint.
#[inline]
pub(crate) fn put_varint(out: &mut impl BufMut, value: u64) {
    protobuf::put_varint(value, |byte| out.put_u8(byte));
}

/// Number of bytes that [`put_int`] writes. All stored messages use field numbers below 16.
pub(crate) fn int_len(value: i64) -> usize {
    if value == 0 { 0 } else { 1 + varint_len(value.cast_unsigned()) }
}

/// Writes an integer field. Zero is omitted, as in proto3.
pub(crate) fn put_int(out: &mut impl BufMut, field: u8, value: i64) {
    if value != 0 {
        out.put_u8(field << 3);
        put_varint(out, value.cast_unsigned());
    }
}

/// Number of bytes that [`put_bytes`] writes.
pub(crate) fn bytes_len(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + varint_len(bytes.len() as u64) + bytes.len() }
}

/// Writes a bytes or string field. An empty value is omitted, as in proto3.
pub(crate) fn put_bytes(out: &mut impl BufMut, field: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_message(out, field, bytes);
    }
}

/// Writes a length-delimited field even if it is empty. Messages and list elements require this.
pub(crate) fn put_message(out: &mut impl BufMut, field: u8, bytes: &[u8]) {
    out.put_u8(field << 3 | 2);
    put_varint(out, bytes.len() as u64);
    // For longer copies, the C library uses an instruction that is several times slower on some processors if source and target
    // have almost the same offset in their pages. That is the rule between a request, its row and its event.
    bytes.chunks(2048).for_each(|part| out.put_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_is_as_long_as_it_says_and_reads_back() {
        for bits in 0..64 {
            for value in [1u64 << bits, (1u64 << bits) - 1, u64::MAX >> bits] {
                let mut out = vec![0x08];
                put_varint(&mut out, value);
                assert_eq!(out.len(), 1 + varint_len(value), "{value}");
                let field = Reader::new(&out).next();
                assert_eq!(field, Ok(Some((1, Value(protobuf::Value::Varint(value))))));
            }
        }
    }

    #[test]
    fn broken_messages_are_errors_with_an_offset() {
        assert_eq!(Reader::new(&[0x0a, 5, 1]).next(), Err(DecodeError::Truncated { at: 2 }));
        assert_eq!(Reader::new(&[0x10]).next(), Err(DecodeError::Truncated { at: 1 }));
        assert_eq!(Reader::new(&[0xff; 11]).next(), Err(DecodeError::Varint { at: 0 }));
        assert_eq!(Reader::new(&[0x0b]).next(), Err(DecodeError::WireType { field: 1, wire_type: 3, at: 1 }));
    }
}
