//! The stored value of a row: a protobuf `KeyValue` message.
//!
//! Clients receive the stored bytes unchanged. This module encodes and decodes them.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use stanchion_protobuf::{Excess, take_varint};

use crate::pb::{self, DecodeError, Reader};

/// The fields of a stored `KeyValue`, borrowed from its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValueRef<'a> {
    /// The user's key.
    pub key: &'a [u8],
    /// Main revision of the put that created the key; 0 in a tombstone.
    pub create_revision: i64,
    /// Main revision of this change. 0 in a stored tombstone; its row key contains the revision.
    pub mod_revision: i64,
    /// Number of puts since the key was created, including this one; 0 in a tombstone.
    pub version: i64,
    /// The user's value.
    pub value: &'a [u8],
    /// ID of the lease that the key is attached to; 0 if there is none.
    pub lease: i64,
}

const KEY: u8 = 1;
const CREATE_REVISION: u8 = 2;
const MOD_REVISION: u8 = 3;
const VERSION: u8 = 4;
const VALUE: u8 = 5;
const LEASE: u8 = 6;

impl<'a> KeyValueRef<'a> {
    /// Decodes the message. Unknown fields are skipped; if a field is repeated, the last value counts.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a valid `KeyValue`.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Self::decode_ordered(bytes).map_or_else(|| Self::decode_any(bytes), Ok)
    }

    /// Decodes a valid message with its fields in the order of [`encode_to`](Self::encode_to).
    #[inline]
    fn decode_ordered(mut bytes: &'a [u8]) -> Option<Self> {
        let rest = &mut bytes;
        let kv = Self {
            key: take_bytes(rest, KEY)?,
            create_revision: take_int(rest, CREATE_REVISION)?,
            mod_revision: take_int(rest, MOD_REVISION)?,
            version: take_int(rest, VERSION)?,
            value: take_bytes(rest, VALUE)?,
            lease: take_int(rest, LEASE)?,
        };
        rest.is_empty().then_some(kv)
    }

    #[cold]
    fn decode_any(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut kv = Self::default();
        let mut reader = Reader::new(bytes);
        while let Some((field, value)) = reader.next()? {
            match field {
                1 => kv.key = value.bytes(field)?,
                2 => kv.create_revision = value.int(field)?,
                3 => kv.mod_revision = value.int(field)?,
                4 => kv.version = value.int(field)?,
                5 => kv.value = value.bytes(field)?,
                6 => kv.lease = value.int(field)?,
                _ => {}
            }
        }
        Ok(kv)
    }

    /// Length of the output of [`encode`](Self::encode) in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        pb::bytes_len(self.key)
            + pb::int_len(self.create_revision)
            + pb::int_len(self.mod_revision)
            + pb::int_len(self.version)
            + pb::bytes_len(self.value)
            + pb::int_len(self.lease)
    }

    /// Encodes the message as etcd does: fields in ascending order, without zeros. Equal contents give equal bytes,
    /// which the hashes require.
    pub fn encode_to(&self, out: &mut impl BufMut) {
        pb::put_bytes(out, KEY, self.key);
        pb::put_int(out, CREATE_REVISION, self.create_revision);
        pb::put_int(out, MOD_REVISION, self.mod_revision);
        pb::put_int(out, VERSION, self.version);
        pb::put_bytes(out, VALUE, self.value);
        pb::put_int(out, LEASE, self.lease);
    }

    /// Encodes the message into a new buffer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.encoded_len());
        self.encode_to(&mut out);
        out.freeze()
    }
}

/// Removes a tag and the number behind it. Returns 0 if another tag is next, and `None` for an invalid number.
#[inline(always)]
fn take_tagged(bytes: &mut &[u8], tag: u8) -> Option<u64> {
    let Some(rest) = bytes.strip_prefix(&[tag]) else { return Some(0) };
    *bytes = rest;
    take_varint(bytes, Excess::Ignore).ok()
}

#[inline(always)]
fn take_int(bytes: &mut &[u8], field: u8) -> Option<i64> {
    take_tagged(bytes, field << 3).map(u64::cast_signed)
}

#[inline(always)]
fn take_bytes<'a>(bytes: &mut &'a [u8], field: u8) -> Option<&'a [u8]> {
    let len = usize::try_from(take_tagged(bytes, field << 3 | 2)?).ok()?;
    bytes.split_off(..len)
}

/// Position of the key in an encoded `KeyValue` that starts with it.
pub(crate) fn key_span(key_len: usize) -> Range<usize> {
    let start = 1 + pb::varint_len(key_len as u64);
    start..start + key_len
}

/// Returns the user key of a stored row. If the key is the first field, as in all rows written by etcd, the other
/// fields are not decoded.
///
/// # Errors
/// [`DecodeError`] if the bytes are not a valid `KeyValue`.
pub(crate) fn user_key(row: &[u8]) -> Result<&[u8], DecodeError> {
    let mut reader = Reader::new(row);
    match reader.next()? {
        Some((1, value)) => value.bytes(1),
        _ => Ok(KeyValueRef::decode(row)?.key),
    }
}

/// Returns the `mod_revision` of an encoded `KeyValue` without reading later fields; `None` if it has none or is invalid.
#[inline]
pub(crate) fn mod_revision(row: &[u8]) -> Option<i64> {
    let rest = &mut &row[..];
    take_bytes(rest, KEY)?;
    take_int(rest, CREATE_REVISION)?;
    if let found @ 1.. = take_int(rest, MOD_REVISION)? {
        return Some(found);
    }
    let mut reader = Reader::new(row);
    loop {
        if let (field @ 3, value) = reader.next().ok()?? {
            return value.int(field).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_put_has_the_documented_bytes() {
        let kv = KeyValueRef {
            key: b"foo",
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            value: b"bar2",
            ..KeyValueRef::default()
        };
        assert_eq!(&kv.encode()[..], b"\x0a\x03foo\x10\x02\x18\x03\x20\x02\x2a\x04bar2");
    }

    proptest! {
        #[test]
        fn every_message_reads_back(
            key in proptest::collection::vec(any::<u8>(), 0..40),
            value in proptest::collection::vec(any::<u8>(), 0..300),
            numbers in any::<[i64; 4]>(),
        ) {
            let [create_revision, mod_revision, version, lease] = numbers;
            let kv = KeyValueRef { key: &key, create_revision, mod_revision, version, value: &value, lease };
            let bytes = kv.encode();
            prop_assert_eq!(bytes.len(), kv.encoded_len());
            prop_assert_eq!(KeyValueRef::decode(&bytes), Ok(kv));
            prop_assert_eq!(user_key(&bytes), Ok(&key[..]));
            for len in 0..bytes.len() {
                for other in [&bytes[..len], &[&bytes[len..], &bytes[..len]].concat()] {
                    prop_assert_eq!(KeyValueRef::decode(other), KeyValueRef::decode_any(other));
                }
            }
        }

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            prop_assert_eq!(KeyValueRef::decode(&bytes), KeyValueRef::decode_any(&bytes));
            let _ = user_key(&bytes);
        }
    }
}
