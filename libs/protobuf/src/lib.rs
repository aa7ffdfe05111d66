#![doc = include_str!("../README.md")]
//!
//! The functions are inlined, because reading a small log record consists mostly of reading varints.

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A number.
    Varint(u64),
    /// A length-delimited value: bytes, a string or a message.
    Bytes(&'a [u8]),
    /// A fixed-width value. Its bytes are skipped.
    Fixed,
}

/// Reasons for which bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The input ends within a value.
    Truncated,
    /// A varint is longer than ten bytes, or exceeds 64 bits and [`Excess::Refuse`] applies.
    Overflow,
    /// The wire type of a field does not exist, or is a group. Groups are obsolete.
    WireType {
        /// The field's tag: its number times eight, plus the wire type.
        tag: u64,
    },
}

/// Handling of the bits above the 64th that the tenth byte of a varint can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    /// Refuse the varint.
    Refuse,
    /// Ignore these bits, as the decoder of etcd up to 3.6 does.
    Ignore,
}

/// Writes a varint by passing each byte to `push`.
#[inline]
pub fn put_varint(mut value: u64, mut push: impl FnMut(u8)) {
    while value >= 0x80 {
        push(value as u8 | 0x80);
        value >>= 7;
    }
    push(value as u8);
}

/// Length of a varint in bytes.
#[inline]
#[must_use]
pub fn varint_len(value: u64) -> usize {
    // The factor 9/64 approximates 1/7. With this rounding, the result is exact for all widths from 1 to 64 bits.
    ((64 - (value | 1).leading_zeros() as usize) * 9 + 64) / 64
}

/// Removes a varint from the front. After an error, `bytes` is unchanged.
///
/// # Errors
/// [`Error::Truncated`] or [`Error::Overflow`].
#[inline]
pub fn take_varint(bytes: &mut &[u8], excess: Excess) -> Result<u64, Error> {
    if let [first, rest @ ..] = *bytes
        && *first < 0x80
    {
        *bytes = rest;
        return Ok(u64::from(*first));
    }
    take_long_varint(bytes, excess)
}

/// Reads a varint of at least two bytes. If eight bytes are available, the length follows from their high bits without
/// a loop. A loop would take a third of the time for reading a small log record.
#[inline]
fn take_long_varint(bytes: &mut &[u8], excess: Excess) -> Result<u64, Error> {
    if let Some((word, _)) = bytes.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*word);
        let ends = !word & 0x8080_8080_8080_8080;
        if ends != 0 {
            let len = (ends.trailing_zeros() as usize + 1) / 8;
            *bytes = &bytes[len..];
            return Ok(pack_sevens(word & (u64::MAX >> (64 - 8 * len))));
        }
    }
    take_varint_bytewise(bytes, excess)
}

/// Combines the lower seven bits of each byte, in three steps.
#[inline]
fn pack_sevens(word: u64) -> u64 {
    let word = (word & 0x007f_007f_007f_007f) | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let word = (word & 0x0000_3fff_0000_3fff) | (word & 0x3fff_0000_3fff_0000) >> 2;
    (word & 0x0fff_ffff) | (word & 0x0fff_ffff_0000_0000) >> 4
}

/// Reads any varint byte by byte. Needed near the end of the input and for more than eight bytes.
#[cold]
fn take_varint_bytewise(bytes: &mut &[u8], excess: Excess) -> Result<u64, Error> {
    let mut value = 0_u64;
    for (i, &byte) in bytes.iter().enumerate().take(10) {
        // The tenth byte contains only the 64th bit.
        if i == 9 && byte > 1 && excess == Excess::Refuse {
            return Err(Error::Overflow);
        }
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            *bytes = &bytes[i + 1..];
            return Ok(value);
        }
    }
    Err(if bytes.len() < 10 { Error::Truncated } else { Error::Overflow })
}

/// Removes one field from the front and returns its number and value. After an error, `bytes` begins with the part that
/// is invalid, or follows the tag with the invalid wire type.
///
/// # Errors
/// The bytes are not a valid field. Field number 0 is accepted.
#[inline]
pub fn take_field<'a>(bytes: &mut &'a [u8], excess: Excess) -> Result<(u64, Value<'a>), Error> {
    let tag = take_varint(bytes, excess)?;
    let value = match tag & 7 {
        0 => Value::Varint(take_varint(bytes, excess)?),
        1 => take_bytes(bytes, 8).map(|_| Value::Fixed)?,
        2 => {
            let len = take_varint(bytes, excess)?;
            Value::Bytes(take_bytes(bytes, len)?)
        }
        5 => take_bytes(bytes, 4).map(|_| Value::Fixed)?,
        _ => return Err(Error::WireType { tag }),
    };
    Ok((tag >> 3, value))
}

#[inline]
fn take_bytes<'a>(bytes: &mut &'a [u8], len: u64) -> Result<&'a [u8], Error> {
    let len = usize::try_from(len).map_err(|_| Error::Truncated)?;
    let (head, rest) = bytes.split_at_checked(len).ok_or(Error::Truncated)?;
    *bytes = rest;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(value, |byte| out.push(byte));
        out
    }

    proptest! {
        #[test]
        fn a_varint_comes_back(value: u64, shift in 0..64_u32, tail: u8) {
            let value = value >> shift;
            let mut out = encoded(value);
            prop_assert_eq!(out.len(), varint_len(value));
            out.push(tail);
            for excess in [Excess::Refuse, Excess::Ignore] {
                let mut rest = &out[..];
                prop_assert_eq!(take_varint(&mut rest, excess), Ok(value));
                prop_assert_eq!(rest, &[tail][..]);
            }
        }

        #[test]
        fn both_ways_to_read_a_varint_agree(bytes in proptest::collection::vec(prop_oneof![any::<u8>(), 0x80..=0xff_u8], 1..14)) {
            for excess in [Excess::Refuse, Excess::Ignore] {
                let (mut quick, mut bytewise) = (&bytes[..], &bytes[..]);
                prop_assert_eq!(take_varint(&mut quick, excess), take_varint_bytewise(&mut bytewise, excess));
                prop_assert_eq!(quick, bytewise);
            }
        }

        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let before = rest.len();
                if take_field(&mut rest, Excess::Ignore).is_err() {
                    break;
                }
                prop_assert!(rest.len() < before);
            }
        }
    }

    #[test]
    fn lengths_are_exact_for_every_width() {
        for bits in 0..64 {
            for value in [1_u64 << bits, (1 << bits) - 1, u64::MAX >> bits] {
                assert_eq!(encoded(value).len(), varint_len(value), "{value}");
            }
        }
    }

    #[test]
    fn varints_beyond_64_bits_are_refused_or_cut() {
        let read = |mut bytes: &[u8], excess| take_varint(&mut bytes, excess);
        let over = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02];
        assert_eq!(read(&over, Excess::Refuse), Err(Error::Overflow));
        assert_eq!(read(&over, Excess::Ignore), Ok(u64::MAX >> 1));
        for excess in [Excess::Refuse, Excess::Ignore] {
            assert_eq!(read(&[0x80; 11], excess), Err(Error::Overflow));
            assert_eq!(read(&[0x80; 2], excess), Err(Error::Truncated));
            assert_eq!(read(&[], excess), Err(Error::Truncated));
        }
    }

    #[test]
    fn an_invalid_field_leaves_its_position() {
        let read = |mut bytes: &'static [u8]| {
            let error = take_field(&mut bytes, Excess::Refuse).unwrap_err();
            (error, bytes.len())
        };
        assert_eq!(read(&[0x0a, 5, 1]), (Error::Truncated, 1));
        assert_eq!(read(&[0x10]), (Error::Truncated, 0));
        assert_eq!(read(&[0xff; 11]), (Error::Overflow, 11));
        assert_eq!(read(&[0x0b, 7]), (Error::WireType { tag: 0x0b }, 1));
    }
}
