//! Files with one inverted bit in the revision of a row, in a key of a branch page, or in the count of a page. Each operation
//! must fail, or give the result of the sound file.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk as _, SimDisk};
use stanchion_mvcc::{
    CheckpointExtent, CompactionStep, Error, KeyRange, Put, RangeOptions, RecordEditor, Revision, RowKey,
    Store, StoreOptions,
};

const DB: &str = "db";
const PAGE: usize = 4096;
/// The last revision. Its row is a tombstone, like every seventh one.
const LAST: i64 = 70;
/// Revision of the checkpoint.
const CHECKPOINTED: i64 = 50;

fn open(disk: &SimDisk, checkpoint: bool, restore_threads: usize) -> Result<Store, Error> {
    let checkpoint = checkpoint.then(|| "checkpoint".into());
    let options = StoreOptions { restore_threads, checkpoint, ..StoreOptions::default() };
    Store::open(Arc::new(disk.clone()), Path::new(DB), &options).map(|(store, _)| store)
}

fn sample() -> SimDisk {
    let disk = SimDisk::new(1);
    let store = open(&disk, true, 1).unwrap();
    for main in 2..=LAST {
        let mut txn = store.write();
        if main % 7 == 0 {
            txn.delete_range(KeyRange::single(format!("k{}", (main - 1) % 40).as_bytes()), false).unwrap();
        } else {
            txn.put(Put::new(format!("k{}", main % 40).as_bytes(), &[b'v'; 200])).unwrap();
        }
        assert_eq!(txn.end().revision, main);
        if main == CHECKPOINTED {
            store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
        }
    }
    store.commit().unwrap();
    disk
}

/// The result of each kind of scan as text; `None` for an error.
fn results(store: &Store) -> Vec<Option<String>> {
    let keys = || {
        let found = store.read().range(KeyRange::ALL, &RangeOptions::default());
        found.ok().map(|found| found.rows.iter().map(|row| format!("{} ", crc32c::crc32c(row))).collect())
    };
    let history = |mut next: i64| {
        let mut revisions = Vec::new();
        while next <= LAST {
            let piece = store.read().history(KeyRange::ALL, next, 1)?;
            revisions.extend(piece.events.iter().map(|event| event.revision));
            next = piece.next;
            if revisions.len() == 12 {
                break;
            }
        }
        Ok::<_, Error>(format!("{revisions:?}"))
    };
    let compaction = || {
        store.compact(60)?;
        while store.compaction_step(20)? != CompactionStep::Idle {}
        Ok::<_, Error>(format!("{:?}", store.compaction_hashes()))
    };
    let mut all = vec![Some(store.revision().to_string()), keys()];
    all.extend((1..=LAST).step_by(9).map(|from| history(from).ok()));
    all.extend([20, 45, LAST].map(|main| store.hash_kv(main).ok().map(|hash| hash.hash.to_string())));
    all.extend([compaction().ok(), keys()]);
    all
}

/// Inverts a bit of the database, and compares the results of a start with and without the checkpoint with `sound`. Returns
/// the number of errors.
fn check(sample: &SimDisk, sound: &[Option<String>], at: usize, bit: u32) -> usize {
    let mut errors = 0;
    for (checkpoint, threads) in [(false, 1), (false, 3), (true, 1)] {
        let disk = sample.fork(1).unwrap();
        disk.flip_bit(DB.as_ref(), at as u64, bit).unwrap();
        let found = open(&disk, checkpoint, threads).map_or(vec![None], |store| results(&store));
        for (found, sound) in found.iter().zip(sound) {
            assert!(
                found.is_none() || found == sound,
                "byte {at}, bit {bit}, {checkpoint}: {found:?}, not {sound:?}"
            );
            errors += usize::from(found.is_none());
        }
    }
    errors
}

/// Positions of the key of a row: in its leaf, in branch pages, and in free pages.
fn positions(file: &[u8], main: i64) -> Vec<usize> {
    let key = RowKey::put(Revision::new(main, 0)).encode();
    file.windows(key.len()).enumerate().filter(|(_, bytes)| **bytes == *key).map(|(at, _)| at).collect()
}

fn sound_results(sample: &SimDisk) -> Vec<Option<String>> {
    let sound = results(&open(&sample.fork(1).unwrap(), false, 1).unwrap());
    assert!(sound.iter().all(Option::is_some));
    sound
}

#[test]
fn a_damaged_revision_hides_no_row() {
    let sample = sample();
    let (sound, file) = (sound_results(&sample), sample.read(DB.as_ref()).unwrap());
    for main in 2..=LAST {
        // Neighbours, the other side of the file, revisions behind the last one, and negative ones.
        for (byte, bit) in [(7, 0), (7, 1), (7, 3), (7, 5), (7, 6), (6, 1), (0, 7)] {
            let errors = positions(&file, main).into_iter().map(|at| check(&sample, &sound, at + byte, bit));
            assert!(errors.sum::<usize>() >= 3, "bit {bit} of byte {byte} of revision {main} is not noticed");
        }
    }
}

#[test]
fn a_damaged_count_of_a_page_hides_no_row() {
    let sample = sample();
    let (sound, file) = (sound_results(&sample), sample.read(DB.as_ref()).unwrap());
    let counts = (2..file.len() / PAGE).map(|page| page * PAGE + 10).filter(|at| file[*at] > 1);
    let errors: usize = counts
        .flat_map(|at| (0..4).map(move |bit| (at, bit)))
        .map(|(at, bit)| check(&sample, &sound, at, bit))
        .sum();
    assert!(errors > 0);
}

/// With another sub revision, the row stays in order. The index of the checkpoint no longer names it.
#[test]
fn a_compaction_does_not_remove_a_live_row_with_a_damaged_revision() {
    let disk = sample();
    for at in positions(&disk.read(DB.as_ref()).unwrap(), 36) {
        disk.flip_bit(DB.as_ref(), at as u64 + 16, 0).unwrap();
    }
    let store = open(&disk, true, 1).unwrap();
    store.compact(60).unwrap();
    let error = std::iter::repeat_with(|| store.compaction_step(20)).take(100).find_map(Result::err);
    assert!(matches!(error, Some(Error::MissingRow { revision }) if revision.main == 36), "{error:?}");
    drop(store);
    assert!(open(&disk, false, 1).unwrap().get(b"k36", 0).unwrap().is_some());
}

#[test]
fn tools_do_not_take_a_damaged_revision_for_the_last_one() {
    let disk = sample();
    for at in positions(&disk.read(DB.as_ref()).unwrap(), LAST) {
        disk.flip_bit(DB.as_ref(), at as u64 + 7, 6).unwrap();
    }
    let error = RecordEditor::open(Arc::new(disk), Path::new(DB), None).unwrap().last_revision().unwrap_err();
    assert!(
        error.to_string().contains("at the row of revision 6.0: it stands after revision 69.0"),
        "{error}"
    );
}
