//! Crash tests: after a power cut, the file must contain exactly the state of its applied index. Replay from there
//! must lead to the same bytes as a run without crashes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use stanchion_disk::SimDisk;
use stanchion_mvcc::{
    Applied, CheckpointExtent, CheckpointSizes, CompactionStep, Error, KeyRange, Put, Recovered, Store,
    StoreOptions, StoreSettings, schema,
};

use crate::seeds::each_seed;

/// Number of log entries in a run.
const ENTRIES: u64 = 60;

fn open(disk: &SimDisk) -> Result<(Store, Recovered), Error> {
    let checkpoint = Some("checkpoint".into());
    let options =
        StoreSettings::from(StoreOptions { restore_threads: 1, checkpoint, ..StoreOptions::default() })
            .with_checkpoint_sizes(CheckpointSizes::SMALL);
    Store::open_with(Arc::new(disk.clone()), Path::new("db"), &options)
}

/// Applies the log entry `index`. Its changes depend only on the seed and the index.
fn apply(store: &Store, seed: u64, index: u64) -> Result<(), Error> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed ^ index << 32);
    let mut txn = store.write();
    txn.set_applied(Applied { index, term: 1 + index / 20 });
    for _ in 0..1 + random.next_u64() % 3 {
        let key = format!("k{:02}", random.next_u64() % 30);
        match random.next_u64() % 8 {
            0 => {
                txn.delete_range(KeyRange::single(key.as_bytes()), false)?;
            }
            1 => {
                txn.delete_range(KeyRange::from_request(key.as_bytes(), b"k99"), false)?;
            }
            2 => schema::put_lease(
                &mut txn,
                schema::LeaseRecord { id: index as i64, ttl: 60, remaining_ttl: 0 },
            ),
            _ => {
                // Some values span many pages, so that their removal frees pages for shrinking.
                let most = if random.next_u64().is_multiple_of(6) { 60_000 } else { 600 };
                let value = vec![index as u8; (random.next_u64() % most) as usize];
                txn.put(Put::new(key.as_bytes(), &value))?;
            }
        }
    }
    let _told = txn.end();
    if random.next_u64().is_multiple_of(9) {
        let at = store.revision() - (random.next_u64() % 5) as i64;
        if at > store.compact_revision() {
            let mut txn = store.write();
            txn.set_applied(Applied { index, term: 1 + index / 20 });
            txn.compact(at)?;
            let _told = txn.end();
        }
    }
    Ok(())
}

/// Applies the entries after `from`, with random commits, compaction steps and shrink steps. Returns the number of
/// pages that shrinking moved.
fn run(store: &Store, seed: u64, from: u64) -> Result<u64, Error> {
    let mut moved = 0;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(!seed ^ from);
    for index in from + 1..=ENTRIES {
        apply(store, seed, index)?;
        match random.next_u64() % 7 {
            0 => drop(store.commit()?),
            3 => store.checkpoint(CheckpointExtent::Usual, &mut || true)?,
            4 => drop(store.finish_opening(&mut || random.next_u64() % 8 > 0)?),
            1 => drop(store.compaction_step(10)?),
            2 => moved += store.shrink_step(8)?.pages_moved,
            _ => {}
        }
    }
    while store.compaction_step(10)? != CompactionStep::Idle {}
    store.commit()?;
    Ok(moved + shrink(store)?)
}

/// Shrinks the file as far as possible. Returns the number of moved pages.
fn shrink(store: &Store) -> Result<u64, Error> {
    let mut moved = 0;
    for _ in 0..1000 {
        let step = store.shrink_step(8)?;
        assert!(!step.waits_for_readers, "nobody reads");
        moved += step.pages_moved;
        if step.done {
            return Ok(moved);
        }
    }
    panic!("shrinking does not end");
}

/// The hashes and the revision that must be equal at the end of every run.
fn fingerprint(store: &Store) -> (u32, u32, i64) {
    let view = store.read();
    let file = view.hash_file().expect("a hash");
    (file, view.hash_kv(0).expect("a hash").hash, view.revision())
}

/// Runs without crashes. Returns the revision after each entry and the final fingerprint.
fn without_crashes(seed: u64) -> (Vec<i64>, (u32, u32, i64)) {
    let disk = SimDisk::new(seed);
    let (store, _) = open(&disk).expect("a new store");
    let mut revisions = vec![1];
    for index in 1..=ENTRIES {
        apply(&store, seed, index).expect("no crash");
        revisions.push(store.revision());
    }
    while store.compaction_step(10).expect("no crash") != CompactionStep::Idle {}
    store.commit().expect("no crash");
    (revisions, fingerprint(&store))
}

/// Simulates a power cut at change `at` of the disk, followed by a restart and replay. Returns whether the restart used a
/// checkpoint.
fn crash(seed: u64, at: u64, survivor: u64, revisions: &[i64], expected: (u32, u32, i64)) -> bool {
    let disk = SimDisk::new(seed);
    disk.crash_at(at);
    if let Ok((store, _)) = open(&disk) {
        let _error = run(&store, seed, 0);
    }
    disk.cut_power();
    let disk = disk.after_power_cut(survivor);
    let case = format!("seed {seed}, crash at {at}, survivor {survivor}");
    let (store, recovered) = open(&disk).unwrap_or_else(|error| panic!("{case}: {error}"));
    let index = recovered.applied.index;
    assert_eq!(recovered.revision, revisions[index as usize], "{case}: the revision after entry {index}");
    run(&store, seed, index).unwrap_or_else(|error| panic!("{case}: {error}"));
    assert_eq!(fingerprint(&store), expected, "{case}");
    recovered.unused_checkpoint.is_none()
}

#[test]
fn a_power_cut_leaves_the_state_of_the_applied_index() {
    let (moved, with_checkpoint, without) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    each_seed(6, |seed| {
        let (revisions, expected) = without_crashes(seed);
        let disk = SimDisk::new(seed);
        let (store, _) = open(&disk).expect("a new store");
        moved.fetch_add(run(&store, seed, 0).expect("no crash"), Relaxed);
        assert_eq!(fingerprint(&store), expected, "when commits happen does not matter");
        let changes = disk.changes();
        assert!(changes > 50, "the run writes to the disk");
        for at in 1..=changes {
            let used = crash(seed, at, seed ^ at, &revisions, expected);
            if used { &with_checkpoint } else { &without }.fetch_add(1, Relaxed);
        }
    });
    assert!(moved.into_inner() > 0, "shrinking moves pages");
    let (with, without) = (with_checkpoint.into_inner(), without.into_inner());
    assert!(with > without, "{with} starts with a checkpoint, {without} without");
}
