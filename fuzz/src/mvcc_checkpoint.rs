//! Fuzzes the checkpoint of a store's key index. The first byte of the input selects what the [edits](Edit) change.
//!
//! With wrong checksums, the store must behave like one without a checkpoint. With corrected checksums, the edits reach the
//! decoders. The store cannot know that such contents are wrong, but it must not panic.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use arbitrary::{Arbitrary as _, Unstructured};
use stanchion_disk::{Disk as _, OpenOptions, SimDisk};
use stanchion_mvcc::{
    CheckpointExtent, CheckpointSizes, CompactionStep, KeyRange, LeaseKey, Put, RangeOptions, Recovered,
    Result, Store, StoreOptions, StoreSettings,
};
use stanchion_protobuf::{Excess, put_varint, take_varint};

use crate::{Edit, damage};

const DB: &str = "db";
const CHECKPOINT: &str = "checkpoint";
const HEADER_LEN: usize = 32;
/// Length and checksum of a section of changes.
const PREFIX_LEN: usize = 12;

pub(crate) fn run(input: &[u8]) {
    let Some((mode, rest)) = input.split_first() else { return };
    let Ok(edits) = Vec::<Edit>::arbitrary_take_rest(Unstructured::new(rest)) else { return };
    let mut sections = Sections::of(&SAMPLE.checkpoint);
    match mode % 5 {
        before_start @ (0 | 1) => check_damaged(&edits, before_start == 0),
        2 => {
            let at = usize::from(mode / 5) % sections.parts.len();
            let part = &mut sections.parts[at].1;
            *part = damage(std::mem::take(part), &edits);
            // Wrong revisions lead to missing rows.
            let _ = exercise(&open(&disk_with(&sections.encode(&[]))).0);
        }
        // Only the start decodes these two. Wrong numbers of keys in them would count as a damaged database later.
        3 => drop(open(&disk_with(&sections.encode(&edits)))),
        _ => {
            sections.changes = damage(sections.changes, &edits);
            drop(open(&disk_with(&sections.encode(&[]))));
        }
    }
}

fn check_damaged(edits: &[Edit], before_start: bool) {
    let damaged = damage(SAMPLE.checkpoint.clone(), edits);
    let disk = disk_with(if before_start { &damaged } else { &SAMPLE.checkpoint });
    let (store, recovered) = open(&disk);
    write(&disk, CHECKPOINT, &damaged);
    let seen = (recovered.lease_keys, exercise(&store).expect("the database is sound"));
    assert!(seen == EXPECTED[0], "the first start");
    drop(store);
    let (store, recovered) = open(&disk);
    assert_eq!(recovered.unused_checkpoint, None, "the checkpoint was replaced");
    assert!(
        (recovered.lease_keys, contents(&store).expect("a sound database")) == EXPECTED[1],
        "the next start"
    );
}

/// The files of a store whose checkpoint has several parts, leases and one section of changes.
struct Sample {
    db: Vec<u8>,
    checkpoint: Vec<u8>,
}

static SAMPLE: LazyLock<Sample> = LazyLock::new(|| {
    let disk = SimDisk::new(0);
    let (store, _) = open(&disk);
    for i in 0..90u8 {
        let mut txn = store.write();
        let (key, lease) = ([b'k', if i < 60 { i % 50 } else { i - 20 }], Some(i64::from(i % 3)));
        txn.put(Put { key: &key, value: Some(b"v"), lease, prev_kv: false }).expect("a put");
        if i % 9 == 0 {
            txn.delete_range(KeyRange::single(&[b'k', i / 2]), false).expect("a delete");
        }
        drop(txn.end());
        match i {
            59 => store.checkpoint(CheckpointExtent::Whole, &mut || true).expect("a checkpoint"),
            80 => store.checkpoint(CheckpointExtent::Changes, &mut || true).expect("its changes"),
            _ => {}
        }
    }
    store.compact(30).expect("a compaction");
    store.commit().expect("a commit");
    let read = |name: &str| disk.read(name.as_ref()).expect("a file");
    Sample { db: read(DB), checkpoint: read(CHECKPOINT) }
});

type Contents = Vec<Vec<u8>>;

/// Leases and contents of a store without a checkpoint: before and after [`exercise`].
static EXPECTED: LazyLock<[(Vec<LeaseKey>, Contents); 2]> = LazyLock::new(|| {
    let disk = disk_with(&[]);
    [exercise, contents].map(|read| {
        disk.remove_file(CHECKPOINT.as_ref()).expect("a file");
        let (store, recovered) = open(&disk);
        (recovered.lease_keys, read(&store).expect("a sound store"))
    })
});

fn write(disk: &SimDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(name.as_ref(), OpenOptions::create().truncate()).expect("a file");
    file.write_all_at(bytes, 0).expect("written");
}

fn disk_with(checkpoint: &[u8]) -> SimDisk {
    let disk = SimDisk::new(0);
    write(&disk, DB, &SAMPLE.db);
    write(&disk, CHECKPOINT, checkpoint);
    disk
}

fn open(disk: &SimDisk) -> (Store, Recovered) {
    let options = StoreSettings::from(StoreOptions {
        restore_threads: 1,
        sync: false,
        checkpoint: Some(CHECKPOINT.into()),
        ..StoreOptions::default()
    })
    .with_checkpoint_sizes(CheckpointSizes::SMALL);
    Store::open_with(Arc::new(disk.clone()), Path::new(DB), &options).expect("no checkpoint prevents a start")
}

/// The pairs at the compact revision and at the current one, and their numbers.
fn contents(store: &Store) -> Result<Contents> {
    let mut all = Vec::new();
    for revision in [store.compact_revision(), 0] {
        let found =
            store.read().range(KeyRange::ALL, &RangeOptions { revision, ..RangeOptions::default() })?;
        all.push(found.count.to_le_bytes().to_vec());
        all.extend(found.rows.iter().map(<[u8]>::to_vec));
    }
    Ok(all)
}

/// Writes, compacts, and replaces the checkpoint. Returns the contents from before the compaction.
fn exercise(store: &Store) -> Result<Contents> {
    let mut txn = store.write();
    txn.put(Put::new(b"k\x03", b"more"))?;
    txn.delete_range(KeyRange::from_request(b"k\x0e", b"k\x14"), false)?;
    drop(txn.end());
    let seen = contents(store)?;
    store.compact(70)?;
    while store.compaction_step(100)? != CompactionStep::Idle {}
    store.checkpoint(CheckpointExtent::Whole, &mut || true)?;
    Ok(seen)
}

/// A checkpoint without its lengths and checksums. Module `checkpoint::format` of `stanchion-mvcc` describes the file.
struct Sections {
    /// The table up to its first part.
    state: Vec<u8>,
    /// For each part: its first key and number of keys as in the table, and its contents.
    parts: Vec<(Vec<u8>, Vec<u8>)>,
    leases: Vec<u8>,
    changes: Vec<u8>,
}

impl Sections {
    fn of(file: &[u8]) -> Self {
        let word = |at: usize| u64::from_le_bytes(*file[at..].first_chunk().expect("a header")) as usize;
        let number = |from: &mut &[u8]| take_varint(from, Excess::Refuse).expect("a number") as usize;
        let between = |from: &[u8], rest: &[u8]| from[..from.len() - rest.len()].to_vec();
        let (table, changes) = file[word(8)..].split_at(word(16));
        let (mut rest, mut contents) = (table, &file[HEADER_LEN..]);
        let [_id, _revision, count] = [(); 3].map(|()| number(&mut rest));
        let state = between(table, rest);
        let mut parts = Vec::new();
        for _ in 0..count {
            let entry = rest;
            let key_len = number(&mut rest);
            rest = &rest[key_len..];
            number(&mut rest);
            let entry = between(entry, rest);
            let [len, _checksum] = [(); 2].map(|()| number(&mut rest));
            parts.push((entry, contents.split_off(..len).expect("a part").to_vec()));
        }
        Self { state, parts, leases: rest.to_vec(), changes: changes[PREFIX_LEN..].to_vec() }
    }

    /// Creates a file with correct checksums.
    fn encode(&self, edits_of_table: &[Edit]) -> Vec<u8> {
        let prefix = |bytes: &[u8]| {
            [&(bytes.len() as u64).to_le_bytes()[..], &crc32c::crc32c(bytes).to_le_bytes()].concat()
        };
        let (mut table, mut parts) = (self.state.clone(), Vec::new());
        for (entry, bytes) in &self.parts {
            table.extend(entry);
            put_varint(bytes.len() as u64, |byte| table.push(byte));
            put_varint(crc32c::crc32c(bytes).into(), |byte| table.push(byte));
            parts.extend(bytes);
        }
        table.extend(&self.leases);
        let table = damage(table, edits_of_table);
        let offset = (HEADER_LEN + parts.len()) as u64;
        let mut header = [&SAMPLE.checkpoint[..8], &offset.to_le_bytes(), &prefix(&table)].concat();
        header.extend(crc32c::crc32c(&header).to_le_bytes());
        [header, parts, table, prefix(&self.changes), self.changes.clone()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise all edits would end at a checksum.
    #[test]
    fn sections_without_edits_give_the_same_file() {
        let sections = Sections::of(&SAMPLE.checkpoint);
        assert!(sections.parts.len() > 2);
        assert_eq!(sections.encode(&[]), SAMPLE.checkpoint);
        assert_eq!(open(&disk_with(&SAMPLE.checkpoint)).1.unused_checkpoint, None);
    }
}
