//! Compares stanchion-store with redb, fjall and surrealkv on the loads of redb's benchmark: random keys of 24 bytes, and values of 150.
//!
//! CPU times are those of the process, so they include the background threads of a library.

mod engines;

use std::ops::Range;
use std::path::Path;

use engines::{Engine, Fjall, Key, Ours, Pair, Redb, Surreal};

use crate::bolt::bytes_in;
use crate::figures::{Contender, Row, compare, once, process_micros_each};
use crate::keys::mix;
use crate::{Outcome, Settings};

const ROUNDS: usize = 5;
const ROWS: u64 = 500_000;
const BATCH: usize = 1000;
const WRITERS: usize = 16;
const NAMES: [&str; 13] = [
    "durable put, one thread, ms",
    "durable put, 16 threads, ms",
    "durable put, 16 tasks, ms",
    "bulk load, CPU µs per row",
    "batches, CPU µs per row",
    "removals, CPU µs per row",
    "get, CPU µs",
    "get, two threads, CPU µs",
    "range of 10 keys, CPU µs",
    "full scan, CPU µs per row",
    "open, CPU ms",
    "heap, MiB",
    "files, MiB",
];

type Open = fn(&Path) -> Outcome<Box<dyn Engine>>;

const ENGINES: [(&str, Open); 4] = [
    ("store", |dir| Ok(Box::new(Ours::open(dir)?))),
    ("redb", |dir| Ok(Box::new(Redb::open(dir)?))),
    ("fjall", |dir| Ok(Box::new(Fjall::open(dir)?))),
    ("surrealkv", |dir| Ok(Box::new(Surreal::open(dir)?))),
];

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut contenders: Vec<Contender<'_, 13>> = Vec::new();
    for (name, open) in ENGINES {
        contenders.push((name, Box::new(move || round(settings.place()?.path(), open, settings.size(ROWS)))));
    }
    compare(NAMES, settings.rounds(ROUNDS), contenders)
}

fn random<const N: usize>(seed: u64) -> [u8; N] {
    let mut bytes = [0; N];
    for (chunk, n) in bytes.chunks_mut(8).zip(seed << 8..) {
        chunk.copy_from_slice(&mix(n).to_le_bytes()[..chunk.len()]);
    }
    bytes
}

fn pairs(numbers: Range<u64>) -> Vec<Pair> {
    numbers.map(|n| (random(2 * n), random(2 * n + 1))).collect()
}

/// Divides `items` among threads.
fn in_threads<T: Sync>(
    threads: usize,
    items: &[T],
    work: impl Fn(&[T]) -> Outcome<()> + Sync,
) -> Outcome<()> {
    std::thread::scope(|scope| {
        let parts = items.chunks(items.len().div_ceil(threads));
        let threads: Vec<_> =
            parts.map(|part| scope.spawn(|| work(part).map_err(|error| error.to_string()))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| Ok(thread.join().map_err(|_| "a thread has panicked")??))
    })
}

fn expect(found: usize, expected: usize) -> Outcome<()> {
    if found == expected { Ok(()) } else { Err(format!("{found} rows instead of {expected}").into()) }
}

/// Bytes that the process has allocated and not freed; NaN if the C library does not tell.
fn heap_bytes() -> f64 {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: the call has no arguments.
        let info = unsafe { libc::mallinfo2() };
        (info.uordblks + info.hblkhd) as f64
    }
    #[cfg(not(target_env = "gnu"))]
    f64::NAN
}

fn round(dir: &Path, open: Open, rows: u64) -> Outcome<[f64; 13]> {
    const MIB: f64 = (1 << 20) as f64;
    let (all, singles) = (pairs(0..rows), rows / 1000);
    let (bulk, batches) = all.split_at(all.len() / 2);
    let keys: Vec<Key> = (0..rows / 5).map(|n| all[(mix(!n) % rows) as usize].0).collect();
    // Ten keys follow each of these.
    let starts: Vec<Key> = keys.iter().copied().filter(|key| key[0] < 250).take(keys.len() / 4).collect();
    let heap_before = heap_bytes();

    let engine = open(dir)?;
    let bulk = process_micros_each(bulk.len(), || engine.put(bulk))?;
    let batches =
        process_micros_each(batches.len(), || batches.chunks(BATCH).try_for_each(|rows| engine.put(rows)))?;
    // The first pass maps the pages or fills the cache.
    let scan = || expect(engine.scan(&[Key::default()], usize::MAX)?, all.len());
    let get = |keys: &[Key]| expect(engine.get(keys)?, keys.len());
    scan().and_then(|()| get(&keys))?;
    let one = process_micros_each(keys.len(), || get(&keys))?;
    let two = process_micros_each(keys.len(), || in_threads(2, &keys, get))?;
    let range = process_micros_each(starts.len(), || expect(engine.scan(&starts, 10)?, 10 * starts.len()))?;
    let scan = process_micros_each(all.len(), scan)?;
    let heap = (heap_bytes() - heap_before) / MIB;

    let new = |n: u64| pairs(rows + n * singles..rows + (n + 1) * singles);
    let put_singly = |rows: &[Pair]| rows.chunks(1).try_for_each(|row| engine.put(row));
    let [single] = once(|| put_singly(&new(0)))?;
    let [threads] = once(|| in_threads(WRITERS, &new(1), put_singly))?;
    let tasks = engine.put_in_tasks(WRITERS, &new(2))?;
    let [single, threads, tasks] = [single, threads, tasks].map(|millis| millis / singles as f64);
    engine.close()?;
    let files = bytes_in(dir)? as f64 / MIB;

    let mut reopened = None;
    let opening = process_micros_each(1000, || open(dir).map(|engine| reopened = Some(engine)))?;
    let engine = reopened.ok_or("not open")?;
    let removed: Vec<Key> = all.iter().step_by(5).map(|(key, _)| *key).collect();
    let removals = process_micros_each(removed.len(), || engine.delete(&removed))?;
    expect(engine.get(&removed[..BATCH])?, 0)?;
    engine.close()?;
    Ok([single, threads, tasks, bulk, batches, removals, one, two, range, scan, opening, heap, files])
}
