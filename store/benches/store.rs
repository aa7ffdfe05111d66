//! Benchmarks of a store with random keys of 24 bytes and values of 150, in a file in the temporary directory.

use std::hint::black_box;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use stanchion_store::{Range, Store};
use tempfile::TempDir;

const KEYS: u64 = 100_000;
const BATCH: u64 = 1000;
const VALUE: [u8; 150] = [7; 150];

fn key(n: u64) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&(n % KEYS).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    key
}

/// Returns all keys again and again, in another order than that of the file.
fn keys() -> impl FnMut() -> [u8; 24] {
    let mut n = 0;
    move || {
        n += 7919;
        key(n)
    }
}

fn open(dir: &TempDir) -> Store {
    Store::open(dir.path().join("db")).unwrap()
}

fn filled() -> (TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    for first in (0..KEYS).step_by(BATCH as usize) {
        store.update(|txn| (first..first + BATCH).try_for_each(|n| txn.put(key(n), VALUE))).unwrap();
    }
    (dir, store)
}

fn read(range: Range, entries: usize) {
    range.take(entries).for_each(|entry| drop(black_box(entry.unwrap())));
}

fn reads(c: &mut Criterion) {
    let ((dir, store), mut next) = (filled(), keys());
    let mut group = c.benchmark_group("store reads");
    group.bench_function("get", |b| b.iter(|| store.get(next()).unwrap().unwrap()));
    group.bench_function("range of 10 keys", |b| b.iter(|| read(store.range(next()..), 10)));
    group.sample_size(10).throughput(Throughput::Elements(KEYS));
    group.bench_function("full scan", |b| b.iter(|| read(store.range(..), usize::MAX)));
    drop(store);
    group.bench_function("open", |b| b.iter_batched(|| &dir, open, BatchSize::PerIteration));
    group.finish();
}

fn queue(c: &mut Criterion) {
    let (_dir, store) = filled();
    store.update(|txn| txn.delete_range(..).and_then(|_| txn.put([255; 24], VALUE))).unwrap();
    c.bench_function("store queue/first key behind deleted ones", |b| b.iter(|| read(store.range(..), 1)));
}

fn writes(c: &mut Criterion) {
    let ((_dir, store), mut next) = (filled(), keys());
    let mut group = c.benchmark_group("store writes");
    group.bench_function("put", |b| b.iter(|| store.put(next(), VALUE).unwrap()));
    group.sample_size(10).throughput(Throughput::Elements(BATCH));
    group.bench_function("batch", |b| {
        b.iter(|| store.update(|txn| (0..BATCH).try_for_each(|_| txn.put(next(), VALUE))).unwrap());
    });
    group.finish();
}

criterion_group!(benches, reads, queue, writes);
criterion_main!(benches);
