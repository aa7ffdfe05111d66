//! Compact encoding of index parts and of single changes, for checkpoints of the index.
//!
//! All numbers are varints. Keys share the prefix of the previous key, and revisions are relative to the previous one.
//! The encoding has no checksums; the checkpoint file adds them.

use std::ops::ControlFlow;

use stanchion_protobuf::{Excess, put_varint, take_varint};

use super::deferred::Part;
use super::slot::{Compacted, Slot};
use super::{Change, IndexBuilder, KeyIndex, KeyRange, RangeEnd};
use crate::restore::REVISION_MAX;

/// Approximate maximum size of an encoded part in bytes.
const PART_BYTES: usize = 256 << 10;

/// The stored bytes contradict themselves or the changes that follow them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Invalid(pub(crate) &'static str);

/// A part of the index while it is written.
#[derive(Debug, Default)]
pub(crate) struct EncodedPart {
    pub(crate) first: Vec<u8>,
    /// Number of existing keys.
    pub(crate) live: u64,
    pub(crate) bytes: Vec<u8>,
    keys: usize,
    last: Vec<u8>,
}

/// A change of a key with the fields of its row that the index or the leases need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredChange<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) change: Change,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

pub(crate) fn put_number(out: &mut Vec<u8>, number: u64) {
    put_varint(number, |byte| out.push(byte));
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(crate) fn take_number(from: &mut &[u8]) -> Result<u64, Invalid> {
    take_varint(from, Excess::Refuse).map_err(|_| Invalid("a number is incomplete"))
}

pub(crate) fn take_bytes<'a>(from: &mut &'a [u8]) -> Result<&'a [u8], Invalid> {
    let len = usize::try_from(take_number(from)?).unwrap_or(usize::MAX);
    let (bytes, rest) = from.split_at_checked(len).ok_or(Invalid("a key is incomplete"))?;
    *from = rest;
    Ok(bytes)
}

/// Encodes a change relative to the main revision `before`.
fn put_change(out: &mut Vec<u8>, before: i64, change: Change) {
    put_number(out, change.main.wrapping_sub(before).cast_unsigned());
    put_number(out, u64::from(change.sub) << 1 | u64::from(change.tombstone));
}

fn take_change(from: &mut &[u8], before: i64) -> Result<Change, Invalid> {
    let main = before.wrapping_add(take_number(from)?.cast_signed());
    let rest = take_number(from)?;
    let sub = u32::try_from(rest >> 1).map_err(|_| Invalid("a sub revision is too large"))?;
    Ok(Change { main, sub, tombstone: rest & 1 == 1 })
}

impl<'a> StoredChange<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.key);
        put_change(out, 0, self.change);
        put_number(out, self.change.main.wrapping_sub(self.create).cast_unsigned());
        put_number(out, self.version.cast_unsigned());
        put_number(out, self.lease.cast_unsigned());
    }

    pub(crate) fn take(from: &mut &'a [u8]) -> Result<Self, Invalid> {
        let key = take_bytes(from)?;
        let change = take_change(from, 0)?;
        let create = change.main.wrapping_sub(take_number(from)?.cast_signed());
        let version = take_number(from)?.cast_signed();
        let lease = take_number(from)?.cast_signed();
        Ok(Self { key, change, create, version, lease })
    }

    /// Change of the number of existing keys.
    pub(crate) fn live_delta(&self) -> i64 {
        if self.change.tombstone { -1 } else { i64::from(self.version == 1) }
    }
}

impl EncodedPart {
    fn push(&mut self, key: &[u8], slot: &Slot) {
        if self.keys == 0 {
            self.first = key.to_vec();
        }
        let shared = self.last.iter().zip(key).take_while(|(a, b)| a == b).count();
        put_number(&mut self.bytes, shared as u64);
        put_bytes(&mut self.bytes, &key[shared..]);
        self.last.clear();
        self.last.extend_from_slice(key);
        let (create, version) = slot.first_life();
        put_number(&mut self.bytes, slot.len() as u64);
        put_number(&mut self.bytes, create.cast_unsigned());
        put_number(&mut self.bytes, version.cast_unsigned());
        let mut before = create;
        for i in 0..slot.len() {
            let change = slot.change(i);
            put_change(&mut self.bytes, before, change);
            before = change.main;
        }
        self.keys += 1;
        self.live += u64::from(slot.is_live());
    }
}

impl KeyIndex {
    /// Encodes the index in parts of at most `part_keys` keys, and passes each to `write`, until it fails.
    pub(crate) fn encode<E>(
        &self,
        part_keys: usize,
        mut write: impl FnMut(&EncodedPart) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut part, mut result) = (EncodedPart::default(), Ok(()));
        self.walk_slots(KeyRange::ALL, None, false, |key, history| {
            part.push(key, history.slot);
            if part.keys >= part_keys || part.bytes.len() >= PART_BYTES {
                result = write(&std::mem::take(&mut part));
            }
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result?;
        if part.keys > 0 { write(&part) } else { Ok(()) }
    }

    /// Copies the keys of a part, in place of its damaged encoding.
    pub(crate) fn extract(&self, outline: &Outline) -> Result<Merged, Invalid> {
        let mut merged = Merged::default();
        self.walk_slots(outline.range(), None, false, |key, history| {
            merged.push_slot(outline, key, history.slot.clone());
            ControlFlow::Continue(())
        });
        merged.checked(outline)
    }
}

/// The keys of an encoded part, one at a time.
struct StoredKeys<'a> {
    rest: &'a [u8],
    key: Vec<u8>,
    create: i64,
    version: i64,
    changes: Vec<Change>,
}

impl StoredKeys<'_> {
    /// Reads the next key into the fields. Returns false at the end.
    fn advance(&mut self) -> Result<bool, Invalid> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        let (is_first, shared) = (self.changes.is_empty(), take_number(&mut self.rest)?);
        let shared = usize::try_from(shared).unwrap_or(usize::MAX);
        let tail = take_bytes(&mut self.rest)?;
        let replaced = self.key.get(shared..).ok_or(Invalid("a key has no beginning"))?;
        if !is_first && tail <= replaced {
            return Err(Invalid("keys do not ascend"));
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(tail);
        let len = take_number(&mut self.rest)?;
        self.create = take_number(&mut self.rest)?.cast_signed();
        self.version = take_number(&mut self.rest)?.cast_signed();
        self.changes.clear();
        let mut before = self.create;
        for _ in 0..len {
            let change = take_change(&mut self.rest, before)?;
            before = change.main;
            append(&mut self.changes, change)?;
        }
        if self.changes.is_empty() { Err(Invalid("a key has no changes")) } else { Ok(true) }
    }
}

/// Appends a change, which must be newer than the others. A tombstone of a deleted key has no effect.
fn append(changes: &mut Vec<Change>, change: Change) -> Result<(), Invalid> {
    if let Some(last) = changes.last() {
        if (change.main, change.sub) <= (last.main, last.sub) {
            return Err(Invalid("revisions of a key do not ascend"));
        }
        if change.tombstone && last.tombstone {
            return Ok(());
        }
    }
    changes.push(change);
    Ok(())
}

/// The properties of a part that are known before it is read.
#[derive(Debug)]
pub(crate) struct Outline {
    /// The lowest possible key.
    pub(crate) first: Vec<u8>,
    /// The lowest possible key of the next part.
    pub(crate) end: Option<Vec<u8>>,
    /// Number of existing keys.
    pub(crate) live: u64,
    /// Compact revision and current revision of the store.
    pub(crate) compacted: i64,
    pub(crate) revision: i64,
}

impl Outline {
    fn range(&self) -> KeyRange<'_> {
        KeyRange {
            start: &self.first,
            end: self.end.as_deref().map_or(RangeEnd::Unbounded, RangeEnd::Before),
        }
    }
}

/// The keys of a part after a compaction.
#[derive(Default)]
pub(crate) struct Merged {
    index: IndexBuilder,
    live: u64,
}

impl Merged {
    fn push(
        &mut self,
        outline: &Outline,
        key: &[u8],
        (create, version): (i64, i64),
        changes: &[Change],
    ) -> Result<(), Invalid> {
        let is_possible = outline.range().contains(key)
            && [create, version].iter().all(|number| (0..=REVISION_MAX).contains(number))
            && changes.iter().all(|change| (1..=outline.revision).contains(&change.main));
        if !is_possible {
            return Err(Invalid("a key or a revision is out of range"));
        }
        self.push_slot(outline, key, Slot::from_changes(create, version, changes));
        Ok(())
    }

    fn push_slot(&mut self, outline: &Outline, key: &[u8], slot: Slot) {
        self.live += u64::from(slot.is_live());
        match slot.compact(outline.compacted, |_| ()) {
            Compacted::Unchanged => self.index.0.push(key, slot),
            Compacted::Cut(rest) => self.index.0.push(key, rest),
            Compacted::Gone => {}
        }
    }

    /// Adds a key that the part did not contain.
    fn push_new(&mut self, outline: &Outline, changes: &[StoredChange<'_>]) -> Result<(), Invalid> {
        let (first, mut all) = (changes[0], Vec::with_capacity(changes.len()));
        changes.iter().try_for_each(|stored| append(&mut all, stored.change))?;
        self.push(outline, first.key, (first.create, first.version), &all)
    }

    fn checked(self, outline: &Outline) -> Result<Self, Invalid> {
        if self.live == outline.live {
            Ok(self)
        } else {
            Err(Invalid("the number of existing keys is wrong"))
        }
    }

    /// Creates one part, which may be wider than usual.
    pub(crate) fn into_part(self, outline: &Outline) -> Part {
        self.index.0.finish_parts(&outline.first, true).pop().expect("there is one part")
    }

    /// Creates parts of the usual width.
    pub(crate) fn into_parts(self, outline: &Outline) -> Vec<Part> {
        self.index.0.finish_parts(&outline.first, false)
    }
}

/// Decodes a part, applies later changes in their order, and then the compaction.
pub(crate) fn merge(outline: &Outline, part: &[u8], mut later: &[u8]) -> Result<Merged, Invalid> {
    let mut changes = Vec::new();
    while !later.is_empty() {
        changes.push(StoredChange::take(&mut later)?);
    }
    // The sort is stable, so the changes of a key stay in order.
    changes.sort_by_key(|stored| stored.key);
    let mut changed = changes.chunk_by(|a, b| a.key == b.key).peekable();
    let mut merged = Merged::default();
    let mut keys =
        StoredKeys { rest: part, key: Vec::new(), create: 0, version: 0, changes: Vec::with_capacity(8) };
    while keys.advance()? {
        while let Some(new) = changed.next_if(|of_key| *of_key[0].key < *keys.key) {
            merged.push_new(outline, new)?;
        }
        for stored in changed.next_if(|of_key| *of_key[0].key == *keys.key).into_iter().flatten() {
            append(&mut keys.changes, stored.change)?;
        }
        merged.push(outline, &keys.key, (keys.create, keys.version), &keys.changes)?;
    }
    changed.try_for_each(|new| merged.push_new(outline, new))?;
    merged.checked(outline)
}
