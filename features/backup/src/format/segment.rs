//! Content of a segment: committed entries in batches, each with its time and revision.

use bytes::Bytes;
use prost::Message as _;
use stanchion_raft::Entry;

use super::object::Damage;
use crate::name::Position;

/// Entries that the leader has applied together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Time at which the leader had applied them, in milliseconds since 1970.
    pub time_ms: u64,
    /// The store's revision after them.
    pub revision: i64,
    /// The entries in log order. Never empty.
    pub entries: Vec<Entry>,
}

impl Batch {
    /// Index of the first entry.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.entries.first().map_or(0, |entry| entry.index)
    }

    /// Index of the last entry.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.index)
    }

    /// Position of the last entry.
    #[must_use]
    pub fn end(&self) -> Position {
        let term = self.entries.last().map_or(0, |entry| entry.term);
        Position { index: self.last(), term, revision: self.revision, time_ms: self.time_ms }
    }

    /// Approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| size_of::<Entry>() + entry.data.len()).sum()
    }
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct SegmentMessage {
    #[prost(message, repeated, tag = "1")]
    batches: Vec<BatchMessage>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct BatchMessage {
    #[prost(uint64, tag = "1")]
    time_ms: u64,
    #[prost(int64, tag = "2")]
    revision: i64,
    /// Encoded `raftpb.Entry` messages.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    entries: Vec<Bytes>,
}

/// Encodes the content of a segment.
#[must_use]
pub fn encode(batches: &[Batch]) -> Vec<u8> {
    let message = |batch: &Batch| BatchMessage {
        time_ms: batch.time_ms,
        revision: batch.revision,
        entries: batch.entries.iter().map(|entry| entry.encode().into()).collect(),
    };
    SegmentMessage { batches: batches.iter().map(message).collect() }.encode_to_vec()
}

/// Decodes the content of a segment. The indexes of its entries have no gaps.
///
/// # Errors
/// [`Damage::Content`].
pub fn decode(content: Bytes) -> Result<Vec<Batch>, Damage> {
    let wrong = |cause: &dyn std::fmt::Display| Damage::Content(cause.to_string());
    let segment = SegmentMessage::decode(content).map_err(|cause| wrong(&cause))?;
    let mut batches: Vec<Batch> = Vec::new();
    let mut previous = None;
    for batch in segment.batches {
        let entries = batch.entries.into_iter().map(Entry::decode).collect::<Result<Vec<_>, _>>();
        let entries = entries.map_err(|cause| wrong(&cause))?;
        for entry in &entries {
            if previous.is_some_and(|previous: u64| previous.checked_add(1) != Some(entry.index)) {
                return Err(wrong(&format_args!("entry {} does not follow its predecessor", entry.index)));
            }
            previous = Some(entry.index);
        }
        if entries.is_empty() {
            return Err(wrong(&"a batch has no entries"));
        }
        batches.push(Batch { time_ms: batch.time_ms, revision: batch.revision, entries });
    }
    if batches.is_empty() { Err(wrong(&"it has no entries")) } else { Ok(batches) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Entry {
        Entry { index, term: 2, ..Entry::normal(vec![7; 3]) }
    }

    #[test]
    fn batches_come_back() {
        let batches = [
            Batch { time_ms: 5, revision: 8, entries: vec![entry(4), entry(5)] },
            Batch { time_ms: 6, revision: 8, entries: vec![entry(6)] },
        ];
        assert_eq!(decode(encode(&batches).into()).unwrap(), batches);
    }

    #[test]
    fn gaps_and_missing_entries_are_refused() {
        let batch = |entries| Batch { time_ms: 5, revision: 8, entries };
        for batches in [
            vec![],
            vec![batch(vec![])],
            vec![batch(vec![entry(4), entry(6)])],
            vec![batch(vec![entry(4)]), batch(vec![entry(4)])],
        ] {
            assert!(decode(encode(&batches).into()).is_err(), "{batches:?}");
        }
        assert!(decode(Bytes::from_static(b"\xff")).is_err());
    }
}
