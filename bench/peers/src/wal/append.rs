//! Measures appends: threads that each make single records durable in one log.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use stanchion_wal::{Committer, EntryRef, HardState, Options, Wal};

use super::{
    Config, Engine, LogBatch, LogVoid, ReadableSize, WriteAheadLog, create_ours, engine_config, noise,
    okaywal, raft_engine,
};
use crate::figures::{Contender, Row, compare};
use crate::{Outcome, Settings};

const ROUNDS: usize = 9;
const ROUND_MILLIS: u64 = 400;
/// Name, number of threads and size of a record.
const LOADS: [(&str, usize, usize); 3] = [
    ("durable records per second, 64 threads, 128 B", 64, 128),
    ("durable records per second, 64 threads, 1 KiB", 64, 1024),
    ("durable records per second, 1 thread, 128 B", 1, 128),
];
/// The size of a segment of stanchion-wal.
const SEGMENT_LEN: u32 = 64 << 20;

/// A compared log. Its method makes one record durable.
trait Log: Sync {
    fn commit(&self, number: u64, data: &[u8]);
}

impl Log for Committer {
    fn commit(&self, _number: u64, data: &[u8]) {
        let append = |wal: &mut Wal| {
            let entry = EntryRef::new(wal.last_index() + 1, 1, 0, data);
            wal.append(&HardState::default(), &[entry])
        };
        Committer::commit(self, append).expect("durable");
    }
}

/// A record is a key-value pair of a region with a key of 8 bytes, which is the cheapest form.
impl Log for Engine {
    fn commit(&self, number: u64, data: &[u8]) {
        let mut batch = LogBatch::with_capacity(1);
        // Few keys are overwritten repeatedly. The index in memory thus stays small, as after a purge.
        batch.put(1, (number % 4096).to_be_bytes().to_vec(), data.to_vec()).expect("put");
        self.write(&mut batch, true).expect("durable");
    }
}

impl Log for WriteAheadLog {
    fn commit(&self, _number: u64, data: &[u8]) {
        let mut entry = self.begin_entry().expect("a segment");
        entry.write_chunk(data).expect("written");
        entry.commit().expect("durable");
    }
}

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut rows = Vec::new();
    for (name, threads, len) in LOADS {
        let data = noise(len);
        // Each round has a new log, so that no library uses the segments of an earlier round.
        let round = |open: fn(&Path) -> Outcome<Box<dyn Log>>| {
            let place = settings.place()?;
            let log = open(place.path())?;
            // The first sync also writes the space that a log reserves.
            log.commit(0, &data);
            Ok([rate(&*log, threads, &data, settings.length(ROUND_MILLIS))])
        };
        let contenders: Vec<Contender<'_, 1>> = vec![
            ("wal", Box::new(|| round(ours))),
            ("raft-engine", Box::new(|| round(|dir| Ok(Box::new(raft_engine(dir, None)?))))),
            ("raft-engine", Box::new(|| round(recycling_engine))),
            ("okaywal", Box::new(|| round(|dir| Ok(Box::new(okaywal(dir, SEGMENT_LEN, LogVoid)?))))),
        ];
        rows.extend(compare([name], settings.rounds(ROUNDS), contenders)?);
    }
    Ok(rows)
}

fn ours(dir: &Path) -> Outcome<Box<dyn Log>> {
    Ok(Box::new(Committer::new(create_ours(dir, Options::default())?)))
}

/// Opens raft-engine with files that it has written before, as after a purge. Their syncs change no metadata.
fn recycling_engine(dir: &Path) -> Outcome<Box<dyn Log>> {
    let target_file_size = ReadableSize(SEGMENT_LEN.into());
    let prefill_limit = Some(ReadableSize(2 * target_file_size.0));
    let config = Config { target_file_size, prefill_for_recycle: true, prefill_limit, ..engine_config(dir) };
    Ok(Box::new(Engine::open(config)?))
}

/// Durable records per second.
fn rate(log: &dyn Log, threads: usize, data: &[u8], length: Duration) -> f64 {
    let (stop, next) = (AtomicBool::new(false), AtomicU64::new(0));
    let start = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    log.commit(next.fetch_add(1, Ordering::Relaxed), data);
                }
            });
        }
        std::thread::sleep(length);
        stop.store(true, Ordering::Relaxed);
    });
    next.into_inner() as f64 / start.elapsed().as_secs_f64()
}
