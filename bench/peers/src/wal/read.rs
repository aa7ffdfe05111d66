//! Measures the replay of a log of 256 MiB, from closed files in a warm page cache.
//!
//! stanchion-wal and okaywal read the files in order. raft-engine reads them to build an index in memory, and then
//! fetches the entries, which are `eraftpb.Entry` messages of one region.

use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use okaywal::{EntryId, LogManager, ReadChunkResult, SegmentReader, WriteAheadLog};
use raft_engine::MessageExt;
use raft_proto::eraftpb::Entry;
use stanchion_disk::RealDisk;
use stanchion_wal::{EntryRef, HardState, Options, Replay};

use super::{LogBatch, LogVoid, create_ours, noise, okaywal, raft_engine};
use crate::figures::{Contender, Row, compare, once};
use crate::{Outcome, Settings};

const ROUNDS: usize = 5;
/// Bytes of data in the log.
const LOG_LEN: u64 = 256 << 20;
/// Bytes of data per sync.
const BATCH_LEN: usize = 1 << 20;
/// Name, and size of a record.
const LOADS: [(&str, usize); 2] =
    [("replay of 2,097,152 records of 128 B, ms", 128), ("replay of 262,144 records of 1 KiB, ms", 1024)];
/// One segment for the whole log, because okaywal empties all older segments after a replay.
const OKAYWAL_SEGMENT_LEN: u32 = 512 << 20;
/// Entries per read of raft-engine.
const FETCH: u64 = 4096;
/// The region of all entries.
const REGION: u64 = 1;

pub struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut rows = Vec::new();
    for (name, len) in LOADS {
        let place = settings.place()?;
        let dir = place.path();
        let count = settings.size(LOG_LEN) / len as u64;
        write(dir, len, count)?;
        let check = move |found: usize| match count as usize * len {
            expected if expected == found => Ok(()),
            expected => Err(format!("{found} bytes read, {expected} written").into()),
        };
        let contenders: Vec<Contender<'_, 1>> = vec![
            ("wal", Box::new(move || once(|| check(read_ours(dir)?)))),
            ("raft-engine", Box::new(move || once(|| check(read_raft_engine(dir)?)))),
            ("okaywal", Box::new(move || once(|| check(read_okaywal(dir)?)))),
        ];
        rows.extend(compare([name], settings.rounds(ROUNDS), contenders)?);
    }
    Ok(rows)
}

/// Writes the same records to all logs.
fn write(dir: &Path, len: usize, count: u64) -> Outcome<()> {
    let data = noise(len);
    let mut ours = create_ours(dir, Options::default())?;
    let engine = raft_engine(dir, None)?;
    let okaywal = okaywal(dir, OKAYWAL_SEGMENT_LEN, LogVoid)?;
    let batch_len = (BATCH_LEN / len) as u64;
    for first in (1..=count).step_by(batch_len as usize) {
        let indexes = first..(first + batch_len).min(count + 1);
        let entries: Vec<_> = indexes.clone().map(|index| EntryRef::new(index, 1, 0, &data)).collect();
        ours.save(&HardState { term: 1, vote: 1, commit: first }, &entries)?;

        let entries: Vec<_> = indexes.clone().map(|index| entry(index, &data)).collect();
        let mut batch = LogBatch::default();
        batch.add_entries::<Entries>(REGION, &entries)?;
        engine.write(&mut batch, true)?;

        let mut entry = okaywal.begin_entry()?;
        for _ in indexes {
            entry.write_chunk(&data)?;
        }
        entry.commit()?;
    }
    okaywal.shutdown()?;
    Ok(ours.close()?)
}

pub fn entry(index: u64, data: &[u8]) -> Entry {
    let mut entry = Entry::default();
    entry.set_index(index);
    entry.set_term(1);
    entry.set_data(data.to_vec().into());
    entry
}

fn read_ours(dir: &Path) -> Outcome<usize> {
    let mut bytes = 0;
    for entry in Replay::open(Arc::new(RealDisk), dir.join("wal"), 0, 0)? {
        bytes += entry?.data.len();
    }
    Ok(bytes)
}

fn read_raft_engine(dir: &Path) -> Outcome<usize> {
    let engine = raft_engine(dir, None)?;
    let mut next = engine.first_index(REGION).ok_or("no entries")?;
    let end = engine.last_index(REGION).ok_or("no entries")? + 1;
    let (mut bytes, mut entries) = (0, Vec::new());
    while next < end {
        entries.clear();
        let to = (next + FETCH).min(end);
        engine.fetch_entries_to::<Entries>(REGION, next, to, None, &mut entries)?;
        bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        next = to;
    }
    Ok(bytes)
}

fn read_okaywal(dir: &Path) -> Outcome<usize> {
    let counter = Counter::default();
    okaywal(dir, OKAYWAL_SEGMENT_LEN, counter.clone())?.shutdown()?;
    Ok(counter.0.load(Ordering::Relaxed))
}

/// Counts the bytes of all records.
#[derive(Clone, Debug, Default)]
struct Counter(Arc<AtomicUsize>);

impl LogManager for Counter {
    fn recover(&mut self, entry: &mut okaywal::Entry<'_>) -> io::Result<()> {
        let (mut record, mut bytes) = (Vec::new(), 0);
        while let ReadChunkResult::Chunk(mut chunk) = entry.read_chunk()? {
            record.resize(chunk.bytes_remaining() as usize, 0);
            chunk.read_exact(&mut record)?;
            if !chunk.check_crc()? {
                return Err(io::Error::other("a record is damaged"));
            }
            bytes += record.len();
        }
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn checkpoint_to(&mut self, _: EntryId, _: &mut SegmentReader, _: &WriteAheadLog) -> io::Result<()> {
        Ok(())
    }
}
