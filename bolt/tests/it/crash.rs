//! Simulates a power cut at every disk operation of random transactions. The file must contain the state before or
//! after the commit.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use stanchion_bolt::{Db, Error, Options, ReadTx, Result};
use stanchion_disk::{Disk as _, Faults, OpenOptions, SimDisk};

use crate::seeds::each_seed;

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(disk: &SimDisk, sync_freelist: bool) -> Result<Db> {
    let options = Options { page_size: 1024, sync_freelist, ..Options::default() };
    Db::open(Arc::new(disk.clone()), "db", options)
}

/// The disk operations at which the power is cut: all of them, or one of `few` under Miri.
fn cuts(few: usize) -> impl Iterator<Item = u64> {
    (1..).step_by(if cfg!(miri) { few } else { 1 })
}

/// Opens the results of several power cuts on a crashed disk. Each must pass the consistency check and `sound`.
fn survivors(disk: &SimDisk, seed: u64, at: u64, sound: impl Fn(&Contents) -> bool) {
    for survivor in 0..if cfg!(miri) { 1 } else { 4 } {
        let db = open(&disk.after_power_cut(survivor), seed.is_multiple_of(2)).unwrap();
        let tx = db.begin_read().unwrap();
        assert_eq!(tx.check(), [], "seed {seed}, crash at {at}, survivor {survivor}");
        assert!(sound(&contents(&tx)), "seed {seed}, crash at {at}, survivor {survivor}");
    }
}

fn contents(tx: &ReadTx) -> Contents {
    let Some(bucket) = tx.bucket("b").unwrap() else { return Contents::new() };
    bucket.iter().map(|e| e.map(|(k, v)| (k.to_vec(), v.unwrap().to_vec())).unwrap()).collect()
}

/// Runs one random transaction. Also returns the expected contents after its commit.
fn transaction(db: &Db, rng: &mut Xoshiro256PlusPlus, before: &Contents) -> (Contents, Result<()>) {
    let mut after = before.clone();
    let result = db.update(|tx| {
        let mut bucket = tx.create_bucket_if_not_exists("b")?;
        for _ in 0..rng.next_u64() % 12 {
            let key = vec![b'k', (rng.next_u64() % 64) as u8];
            if rng.next_u64().is_multiple_of(3) {
                bucket.delete(&key)?;
                after.remove(&key);
            } else {
                let value = vec![rng.next_u64() as u8; (rng.next_u64() % 400) as usize];
                bucket.put(&key, &value)?;
                after.insert(key, value);
            }
        }
        Ok(())
    });
    (after, result)
}

/// Runs three transactions and cuts the power at each disk operation. Returns the number of cases.
fn crash_everywhere(seed: u64, survivors: u64) -> u64 {
    let mut cases = 0;
    let base = SimDisk::new(seed);
    let mut start = Contents::new();
    // Every fifth seed starts without a file, so that the power is also cut during its creation.
    if !seed.is_multiple_of(5) {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
        let db = open(&base, seed.is_multiple_of(2)).unwrap();
        for _ in 0..4 {
            let (after, result) = transaction(&db, rng, &start);
            result.unwrap();
            start = after;
        }
    }
    for at in cuts(11) {
        let disk = base.fork(seed + at).unwrap();
        disk.crash_at(disk.changes() + at);
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(!seed);
        let mut before = start.clone();
        let mut tried = before.clone();
        if let Ok(db) = open(&disk, seed.is_multiple_of(2)) {
            for _ in 0..3 {
                let (after, result) = transaction(&db, rng, &before);
                tried = after;
                if result.is_err() {
                    break;
                }
                before = tried.clone();
            }
        }
        if !disk.is_crashed() {
            return cases;
        }
        for survivor in 0..survivors {
            let db = open(&disk.after_power_cut(survivor), seed.is_multiple_of(2)).unwrap();
            let tx = db.begin_read().unwrap();
            assert_eq!(tx.check(), [], "seed {seed}, crash at {at}, survivor {survivor}");
            let found = contents(&tx);
            assert!(found == before || found == tried, "seed {seed}, crash at {at}, survivor {survivor}");
            cases += 1;
        }
    }
    cases
}

#[test]
fn a_power_cut_leaves_the_state_before_or_after_a_commit() {
    let (seeds, survivors) = if cfg!(miri) { (1, 1) } else { (180, 8) };
    each_seed(seeds, |seed| assert!(crash_everywhere(seed, survivors) > 0));
}

/// Number of rows that [`overwrite`] changes in one commit.
const OVERWRITTEN: u32 = if cfg!(miri) { 30 } else { 1500 };

/// Overwrites a megabyte in one commit, so that writing starts while later pages are still being built.
fn overwrite(db: &Db, byte: u8) -> Result<()> {
    db.update(|tx| {
        let mut bucket = tx.create_bucket_if_not_exists("b")?;
        (0..OVERWRITTEN).try_for_each(|i| bucket.put(i.wrapping_mul(0x9e37_79b9).to_be_bytes(), [byte; 700]))
    })
}

#[test]
fn a_power_cut_between_the_writes_of_a_large_commit_loses_nothing() {
    for seed in if cfg!(miri) { 3..4 } else { 0..4 } {
        let base = SimDisk::new(seed);
        let db = open(&base, seed.is_multiple_of(2)).unwrap();
        // The second commit can only write at the end of the file. The third one writes to pages that the second one
        // freed.
        for byte in 1..=1 + seed as u8 / 2 {
            overwrite(&db, byte).unwrap();
        }
        let before = contents(&db.begin_read().unwrap());
        drop(db);
        for at in cuts(3) {
            let disk = base.fork(seed + at).unwrap();
            let db = open(&disk, seed.is_multiple_of(2)).unwrap();
            disk.crash_at(disk.changes() + at);
            let committed = overwrite(&db, 9).is_ok();
            if !disk.is_crashed() {
                assert!(committed && (at > 8 || cfg!(miri)), "a large commit takes {at} changes of the disk");
                break;
            }
            survivors(&disk, seed, at, |found| {
                let after = found.len() == OVERWRITTEN as usize && found.values().all(|v| v[..] == [9; 700]);
                after || !committed && *found == before
            });
        }
    }
}

#[test]
fn a_creation_that_was_cut_short_begins_again() {
    let sizes: &[u32] = if cfg!(miri) { &[1 << 10] } else { &[1 << 10, 1 << 16, 1 << 20] };
    for &page_size in sizes {
        let options = Options { page_size, ..Options::default() };
        let open = |disk: &SimDisk| Db::open(Arc::new(disk.clone()), "db", options.clone());
        for at in cuts(1) {
            let disk = SimDisk::new(at);
            disk.crash_at(disk.changes() + at);
            let created = open(&disk).is_ok();
            if !disk.is_crashed() {
                assert!(created && at > 4, "creation takes {at} changes of the disk");
                break;
            }
            for survivor in 0..if cfg!(miri) { 1 } else { 8 } {
                let db = open(&disk.after_power_cut(survivor)).unwrap();
                assert_eq!((db.stats().page_size, db.begin_read().unwrap().check()), (page_size, vec![]));
            }
        }
    }
}

/// Creates a fragmented database: 400 rows, of which nine of ten are deleted.
fn fragmented(seed: u64) -> (SimDisk, Contents) {
    let disk = SimDisk::new(seed);
    let db = open(&disk, seed.is_multiple_of(2)).unwrap();
    let mut contents = Contents::new();
    let row = |i: u64| (format!("row-{i:04}").into_bytes(), vec![i as u8; 300 + (i % 7) as usize]);
    db.update::<_, Error>(|tx| {
        let mut bucket = tx.create_bucket("b")?;
        (0..400).map(row).try_for_each(|(key, value)| bucket.put(key, value))
    })
    .unwrap();
    db.update::<_, Error>(|tx| {
        let mut bucket = tx.bucket_mut("b")?;
        for i in 0..400 {
            let (key, value) = row(i);
            // Half of the seeds free whole pages; the others leave pages with few rows.
            let stays = if seed % 4 < 2 { i % 10 == 0 } else { i / 20 % 10 == 9 };
            if stays {
                contents.insert(key, value);
            } else {
                bucket.delete(key)?;
            }
        }
        Ok(())
    })
    .unwrap();
    drop(db);
    (disk, contents)
}

/// Shrinks the file, with a transaction after every other step. Stops at the first error. Returns the contents before
/// and after the last operation.
fn shrink(db: &Db, rng: &mut Xoshiro256PlusPlus, start: &Contents) -> (Contents, Contents) {
    let (mut before, mut tried) = (start.clone(), start.clone());
    for step in 0..40 {
        match db.shrink_step(8) {
            Ok(report) if report.done => break,
            Ok(_) => {}
            Err(_) => break,
        }
        if step % 2 == 0 {
            let (after, result) = transaction(db, rng, &before);
            tried = after;
            if result.is_err() {
                break;
            }
            before = tried.clone();
        }
    }
    (before, tried)
}

#[test]
fn a_power_cut_while_the_file_shrinks_loses_nothing() {
    each_seed(if cfg!(miri) { 1 } else { 12 }, |seed| {
        let (base, start) = fragmented(seed);
        for at in cuts(70) {
            let disk = base.fork(seed + at).unwrap();
            disk.crash_at(disk.changes() + at);
            let rng = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
            let (before, tried) = match open(&disk, seed.is_multiple_of(2)) {
                Ok(db) => shrink(&db, rng, &start),
                Err(_) => (start.clone(), start.clone()),
            };
            if !disk.is_crashed() {
                // The copy has no planned power cut, which the sync of this opening could meet.
                let pages = open(&disk.fork(0).unwrap(), false).unwrap().stats().pages;
                assert!(pages < 130, "seed {seed}: the file has shrunk to {pages} pages only");
                break;
            }
            survivors(&disk, seed, at, |found| *found == before || *found == tried);
        }
    });
}

/// A defragmentation that replaced the file without a sync of the directory would lose this commit.
#[test]
fn a_commit_after_the_last_shrink_step_survives_a_power_cut() {
    each_seed(if cfg!(miri) { 1 } else { 4 }, |seed| {
        let (disk, before) = fragmented(seed);
        let db = open(&disk, seed.is_multiple_of(2)).unwrap();
        while !db.shrink_step(8).unwrap().done {}
        let (rng, mut after) = (&mut Xoshiro256PlusPlus::seed_from_u64(seed), before.clone());
        // A random transaction may change nothing.
        while after == before {
            let (contents, result) = transaction(&db, rng, &before);
            result.unwrap();
            after = contents;
        }
        disk.cut_power();
        survivors(&disk, seed, disk.changes(), |found| *found == after);
    });
}

#[test]
fn a_shrunken_file_is_whole_by_its_older_meta_page_too() {
    for seed in 0..if cfg!(miri) { 1 } else { 8 } {
        let (disk, contents_before) = fragmented(seed);
        let db = open(&disk, seed.is_multiple_of(2)).unwrap();
        let mut steps = 0;
        while !db.shrink_step(8).unwrap().done {
            let txid = db.begin_read().unwrap().txid();
            let copy = disk.fork(steps).unwrap();
            copy.flip_bit(Path::new("db"), (txid % 2) * 1024 + 40, 3).unwrap();
            let older = open(&copy, seed.is_multiple_of(2)).unwrap();
            let tx = older.begin_read().unwrap();
            assert_eq!((tx.txid(), tx.check()), (txid - 1, vec![]), "seed {seed}, step {steps}");
            assert_eq!(contents(&tx), contents_before);
            steps += 1;
        }
        assert!(steps > 3, "{steps} steps");
    }
}

#[test]
fn opening_syncs_the_last_commit_of_a_killed_process() {
    let disk = SimDisk::new(1);
    let options = Options { page_size: 1024, no_sync: true, ..Options::default() };
    let db = Db::open(Arc::new(disk.clone()), "db", options).unwrap();
    db.update(|tx| tx.create_bucket_if_not_exists("b")?.put("key", "value")).unwrap();
    drop(db);
    drop(open(&disk, false).unwrap());
    (0..8).for_each(|seed| survivors(&disk, seed, 0, |found| found.len() == 1));
}

#[test]
fn opening_syncs_the_name_of_a_file_whose_creator_was_killed() {
    let (other, disk, path) = (SimDisk::new(1), SimDisk::new(1), Path::new("db"));
    drop(open(&other, false).unwrap());
    disk.open(path, OpenOptions::create()).unwrap().write_all_at(&other.read(path).unwrap(), 0).unwrap();
    drop(open(&disk, false).unwrap());
    assert!((0..20).all(|seed| disk.after_power_cut(seed).exists(path).unwrap()));
}

/// Otherwise the next sync of a real disk would skip the page.
#[test]
fn the_meta_page_is_written_again_after_a_failed_sync() {
    let disk = SimDisk::new(1);
    open(&disk, false).unwrap().update(|tx| tx.create_bucket("b").map(drop)).unwrap();
    let changes = |sync_error| {
        disk.set_faults(Faults { sync_error, ..Faults::default() });
        let before = disk.changes();
        assert_eq!(open(&disk, false).is_ok(), sync_error == 0.0);
        disk.changes() - before
    };
    assert_eq!(changes(1.0), changes(0.0) + 1);
}
