//! Log entries, as read from the log and as passed to the writer.
//!
//! The module decodes only the fields of `raftpb.Entry` that the log needs. The data of an entry is opaque.

use bytes::Bytes;

use crate::frame::put_frame;
use crate::proto::{StackBytes, Value, expect_tag, take_field, take_varint};
use crate::record::Kind;

/// The kind of a log entry with application data. Kinds 1 and 2 are membership changes, which the log stores
/// unchanged.
pub const ENTRY_NORMAL: u8 = 0;

/// An entry that was read from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Position in the log, starting at 1.
    pub index: u64,
    /// Term in which the entry was proposed. Never lower than that of the previous entry.
    pub term: u64,
    /// `raftpb.EntryType`: 0 = normal, 1 and 2 = membership changes.
    pub kind: u8,
    /// The data of the entry; may be empty. Shares memory with `encoded`.
    pub data: Bytes,
    /// The whole `raftpb.Entry` as stored in the file. It keeps the block in memory from which it was read (about 1
    /// MiB). Copy it to keep a few entries for a long time.
    pub encoded: Bytes,
}

impl Entry {
    /// Fast path of [`Entry::decode`] for normal entries with data and all fields in order. `encoded` must be a part
    /// of `block`. Returns `None` for all other forms.
    #[inline]
    pub(crate) fn decode_usual(block: &Bytes, encoded: &[u8]) -> Option<Self> {
        let EntryFields { kind, term, index, data } = EntryFields::in_order(encoded)?;
        (kind == u64::from(ENTRY_NORMAL) && index > 0 && !data.is_empty()).then(|| Self {
            index,
            term,
            kind: ENTRY_NORMAL,
            data: block.slice_ref(data),
            encoded: block.slice_ref(encoded),
        })
    }

    #[inline]
    pub(crate) fn decode(encoded: Bytes) -> Result<Self, &'static str> {
        let fields = EntryFields::any(&encoded)?;
        fields.check()?;
        let EntryFields { kind, term, index, data } = fields;
        let data = if data.is_empty() { Bytes::new() } else { encoded.slice_ref(data) };
        Ok(Self { index, term, kind: kind as u8, data, encoded })
    }
}

/// The undecoded fields of a `raftpb.Entry`.
struct EntryFields<'a> {
    kind: u64,
    term: u64,
    index: u64,
    data: &'a [u8],
}

impl<'a> EntryFields<'a> {
    /// Checks the rules that hold for every entry of a log.
    #[inline]
    fn check(&self) -> Result<(), &'static str> {
        let Self { kind, term, index, data } = *self;
        if kind > 2 {
            return Err("an entry of unknown type");
        }
        if index == 0 {
            return Err("an entry without an index");
        }
        // The CRC does not cover the type of a record, so reject a hard state that is read as an entry. Every
        // membership change has a term and data, except that kind 2 has no data when it leaves a joint configuration.
        if kind != u64::from(ENTRY_NORMAL) && (term == 0 || (kind == 1 && data.is_empty())) {
            return Err("not a membership change");
        }
        Ok(())
    }

    /// Decodes an entry with exactly the four fields in order. Returns `None` for any other form.
    #[inline]
    fn in_order(mut bytes: &'a [u8]) -> Option<Self> {
        let rest = &mut bytes;
        expect_tag(rest, 0x08)?;
        let kind = take_varint(rest)?;
        expect_tag(rest, 0x10)?;
        let term = take_varint(rest)?;
        expect_tag(rest, 0x18)?;
        let index = take_varint(rest)?;
        expect_tag(rest, 0x22)?;
        let len = take_varint(rest)?;
        (len == rest.len() as u64).then_some(Self { kind, term, index, data: rest })
    }

    /// Decodes any valid protobuf encoding.
    fn any(mut rest: &'a [u8]) -> Result<Self, &'static str> {
        let mut fields = Self { kind: 0, term: 0, index: 0, data: &[] };
        while !rest.is_empty() {
            match take_field(&mut rest) {
                Some((1, Value::Varint(v))) => fields.kind = v,
                Some((2, Value::Varint(v))) => fields.term = v,
                Some((3, Value::Varint(v))) => fields.index = v,
                Some((4, Value::Bytes(b))) => fields.data = b,
                Some((number, _)) if number > 4 => {}
                _ => return Err("not an entry"),
            }
        }
        Ok(fields)
    }
}

/// An entry to append. Its bytes are copied once, into the write buffer of the log.
#[derive(Clone, Copy, Debug)]
pub struct EntryRef<'a> {
    /// Position in the log, starting at 1.
    pub index: u64,
    /// Term in which the entry was proposed.
    pub term: u64,
    body: Body<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Body<'a> {
    Encoded(&'a [u8]),
    Parts { kind: u8, data: &'a [u8] },
}

impl<'a> EntryRef<'a> {
    /// Creates an entry of the given kind: [`ENTRY_NORMAL`], or 1 and 2 for membership changes.
    ///
    /// The entry is written with all fields, like in etcd up to 3.6. Later releases read both forms.
    #[must_use]
    pub fn new(index: u64, term: u64, kind: u8, data: &'a [u8]) -> Self {
        Self { index, term, body: Body::Parts { kind, data } }
    }

    /// Creates an entry from an encoded `raftpb.Entry`, which is written unchanged. `index` and `term` must equal
    /// those in `bytes`.
    #[must_use]
    pub fn encoded(index: u64, term: u64, bytes: &'a [u8]) -> Self {
        Self { index, term, body: Body::Encoded(bytes) }
    }

    /// An upper bound for the size of its frame in bytes.
    pub(crate) fn frame_len_max(&self) -> u64 {
        let (Body::Encoded(bytes) | Body::Parts { data: bytes, .. }) = self.body;
        bytes.len() as u64 + 64
    }

    /// Checks that a reader accepts the entry, and finds the same index and term.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let Self { index, term, body } = *self;
        let fields = match body {
            Body::Encoded(bytes) => EntryFields::any(bytes)?,
            Body::Parts { kind, data } => EntryFields { kind: kind.into(), term, index, data },
        };
        if (fields.index, fields.term) != (index, term) {
            return Err("its bytes have another index or term");
        }
        fields.check()
    }

    /// Appends the frame of the entry.
    pub(crate) fn put(&self, out: &mut Vec<u8>, crc: &mut u32) {
        match self.body {
            Body::Encoded(bytes) => put_frame(out, crc, Kind::Entry, &[], Some(bytes)),
            Body::Parts { kind, data } => {
                let head = entry_head(self.index, self.term, kind, data);
                put_frame(out, crc, Kind::Entry, head.as_slice(), Some(data));
            }
        }
    }

    /// The `raftpb.Entry` as written.
    #[cfg(test)]
    pub(crate) fn to_vec(self) -> Vec<u8> {
        match self.body {
            Body::Encoded(bytes) => bytes.to_vec(),
            Body::Parts { kind, data } => {
                [entry_head(self.index, self.term, kind, data).as_slice(), data].concat()
            }
        }
    }
}

/// The encoded `raftpb.Entry` up to its data: three varint fields, and the tag and length of the data.
fn entry_head(index: u64, term: u64, kind: u8, data: &[u8]) -> StackBytes<{ 4 * 11 }> {
    let mut head = StackBytes::new();
    head.put(0x08, u64::from(kind));
    head.put(0x10, term);
    head.put(0x18, index);
    // An entry without data, such as the first entry of a leader, has no data field.
    if !data.is_empty() {
        head.put(0x22, data.len() as u64);
    }
    head
}
