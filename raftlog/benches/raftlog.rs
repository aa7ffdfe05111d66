//! Benchmarks of the storage, and of three running nodes.

mod support;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use stanchion_raftlog::DiskStorage;
use stanchion_raftlog::raft::{ConfState, Entry, HardState};

const COMMAND: &[u8] = &[7; 128];
const BATCHES: [u64; 3] = [1, 64, 1024];

fn storage(c: &mut Criterion) {
    let (dir, members) = (tempfile::tempdir().unwrap(), ConfState::new(&[1], &[]));
    let (mut storage, mut commit) = (DiskStorage::open(dir.path(), &members).unwrap(), 0);
    let mut g = c.benchmark_group("storage");
    for count in BATCHES {
        g.throughput(Throughput::Elements(count)).bench_function(BenchmarkId::new("write", count), |b| {
            b.iter(|| {
                let entry = |n| Entry { index: commit + n, term: 1, ..Entry::normal(COMMAND) };
                let entries: Vec<_> = (1..=count).map(entry).collect();
                commit += count;
                storage.write(None, &entries, Some(HardState { term: 1, vote: 1, commit })).unwrap();
                if storage.is_snapshot_due(commit) {
                    storage.create_snapshot(commit, members.clone(), "state").unwrap();
                }
            });
        });
    }
}

fn nodes(c: &mut Criterion) {
    let dir = tempfile::tempdir().unwrap();
    for (name, dir) in [("in_memory", None), ("durable", Some(dir.path()))] {
        let (group, mut g) = (support::group(dir), c.benchmark_group(name));
        for count in BATCHES {
            g.throughput(Throughput::Elements(count));
            for (call, is_read) in [("propose", false), ("read", true)] {
                let begin = |_| if is_read { group[0].read(|_| ()) } else { group[0].propose(COMMAND) };
                g.bench_function(BenchmarkId::new(call, count), |b| {
                    b.iter(|| {
                        Vec::from_iter((0..count).map(begin)).into_iter().for_each(|it| it.wait().unwrap())
                    });
                });
            }
        }
    }
}

criterion_group!(benches, storage, nodes);
criterion_main!(benches);
