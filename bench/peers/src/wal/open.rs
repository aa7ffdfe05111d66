//! Measures opening a log for append: one of 100 small segments, and a new one with the default sizes.
//!
//! Both libraries read all records. okaywal has no part, because it empties the segments when it opens them.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::RealDisk;
use stanchion_wal::{EntryRef, HardState, Options, Wal};

use super::read::{Entries, entry};
use super::{LogBatch, create_ours, noise, raft_engine};
use crate::figures::{Contender, Row, compare, once};
use crate::{Outcome, Settings};

const ROUNDS: usize = 21;
const SEGMENTS: u64 = 100;
const SEGMENT_LEN: u64 = 256 << 10;
const RECORD_LEN: usize = 1 << 10;
const RECORDS: u64 = SEGMENTS * SEGMENT_LEN / RECORD_LEN as u64;

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let place = settings.place()?;
    let dir = place.path();
    write(dir)?;
    let contenders: Vec<Contender<'_, 1>> = vec![
        ("wal", Box::new(|| once(|| open(dir, options())))),
        ("raft-engine", Box::new(|| once(|| raft_engine(dir, Some(SEGMENT_LEN)).map(drop)))),
        ("okaywal", Box::new(|| Ok([f64::NAN]))),
    ];
    let mut rows =
        compare(["open 100 segments from the beginning, ms"], settings.rounds(ROUNDS), contenders)?;

    let place = settings.place()?;
    let dir = place.path();
    create_ours(dir, Options::default())?.close()?;
    drop(raft_engine(dir, None)?);
    let contenders: Vec<Contender<'_, 1>> = vec![
        ("wal", Box::new(|| once(|| open(dir, Options::default())))),
        ("raft-engine", Box::new(|| once(|| raft_engine(dir, None).map(drop)))),
        ("okaywal", Box::new(|| Ok([f64::NAN]))),
    ];
    rows.extend(compare(["open an empty log, ms"], settings.rounds(ROUNDS), contenders)?);
    Ok(rows)
}

fn options() -> Options {
    Options::default().segment_size(SEGMENT_LEN)
}

fn write(dir: &Path) -> Outcome<()> {
    let data = noise(RECORD_LEN);
    let mut wal = create_ours(dir, options())?;
    let engine = raft_engine(dir, Some(SEGMENT_LEN))?;
    let batch_len = SEGMENT_LEN / RECORD_LEN as u64;
    for first in (1..=RECORDS).step_by(batch_len as usize) {
        let indexes = first..first + batch_len;
        let entries: Vec<_> = indexes.clone().map(|index| EntryRef::new(index, 1, 0, &data)).collect();
        wal.save(&HardState { term: 1, vote: 1, commit: first }, &entries)?;
        let entries: Vec<_> = indexes.map(|index| entry(index, &data)).collect();
        let mut batch = LogBatch::default();
        batch.add_entries::<Entries>(1, &entries)?;
        engine.write(&mut batch, true)?;
    }
    Ok(wal.close()?)
}

fn open(dir: &Path, options: Options) -> Outcome<()> {
    let opening = Wal::open(Arc::new(RealDisk), dir.join("wal"), 0, 0, options)?;
    drop(opening.finish()?);
    Ok(())
}
