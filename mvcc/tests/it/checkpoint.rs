//! Checkpoints that belong to the database, and those that do not. In every case, the store must have the same contents
//! as one that builds its index from all rows. The sizes are the default ones unless a test names others.

use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options};
use stanchion_disk::{Disk, Faults, OpenOptions, SimDisk};
use stanchion_mvcc::{
    CheckpointExtent, CheckpointSizes, CompactionStep, Error, KeyRange, Put, RangeOptions, Recovered, Store,
    StoreOptions, StoreSettings,
};

const DB: &str = "db";
const CHECKPOINT: &str = "checkpoint";

fn open(disk: &SimDisk, checkpoint: bool) -> (Store, Recovered) {
    open_with(disk, checkpoint, CheckpointSizes::default())
}

fn open_with(disk: &SimDisk, checkpoint: bool, checkpoint_sizes: CheckpointSizes) -> (Store, Recovered) {
    let checkpoint = checkpoint.then(|| CHECKPOINT.into());
    let options =
        StoreSettings::from(StoreOptions { restore_threads: 1, checkpoint, ..StoreOptions::default() })
            .with_checkpoint_sizes(checkpoint_sizes);
    Store::open_with(Arc::new(disk.clone()), Path::new(DB), &options).expect("the store opens")
}

/// Copies the files of a closed store.
fn copy(disk: &SimDisk) -> SimDisk {
    let to = SimDisk::new(1);
    for name in [DB, CHECKPOINT] {
        copy_file(disk, &to, name);
    }
    to
}

fn copy_file(from: &SimDisk, to: &SimDisk, name: &str) {
    let Ok(bytes) = from.read(name.as_ref()) else { return };
    let file = to.open(name.as_ref(), OpenOptions::create().truncate()).unwrap();
    file.write_all_at(&bytes, 0).unwrap();
}

fn put(store: &Store, numbers: impl IntoIterator<Item = u32>, value: &str) {
    for number in numbers {
        let mut txn = store.write();
        let lease = Some(i64::from(number % 3));
        let key = format!("k{number:04}");
        txn.put(Put { key: key.as_bytes(), value: Some(value.as_bytes()), lease, prev_kv: false }).unwrap();
        drop(txn.end());
    }
}

fn delete(store: &Store, from: &str, to: &str) {
    let mut txn = store.write();
    txn.delete_range(KeyRange::from_request(from.as_bytes(), to.as_bytes()), false).unwrap();
    drop(txn.end());
}

fn compact(store: &Store, revision: i64) {
    store.compact(revision).unwrap();
    while store.compaction_step(50).unwrap() != CompactionStep::Idle {}
}

/// Closes a store as a member does.
fn close(store: Store) {
    store.commit().unwrap();
    store.checkpoint(CheckpointExtent::Changes, &mut || true).unwrap();
}

/// Puts many keys with one revision. Their names begin with `prefix`.
fn put_together(store: &Store, prefix: &str, numbers: impl IntoIterator<Item = u32>) {
    let mut txn = store.write();
    for number in numbers {
        let (key, lease) = (format!("{prefix}{number:05}"), Some(i64::from(number % 3)));
        txn.put(Put { key: key.as_bytes(), value: Some(b"v"), lease, prev_kv: false }).unwrap();
    }
    drop(txn.end());
}

/// Creates a store whose checkpoint has three parts of the default size, and changes of each.
fn large_sample() -> SimDisk {
    let disk = SimDisk::new(1);
    let (store, _) = open(&disk, true);
    put_together(&store, "k", 0..6000);
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    put_together(&store, "k", (0..6100).step_by(20));
    put_together(&store, "a", 0..5);
    delete(&store, "k02600", "k02800");
    close(store);
    disk
}

/// Creates a store with a checkpoint of many small parts, and some changes after it.
fn sample() -> SimDisk {
    let disk = SimDisk::new(1);
    let (store, _) = open_with(&disk, true, CheckpointSizes::SMALL);
    put(&store, 0..300, "first");
    delete(&store, "k0100", "k0110");
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    put(&store, 200..320, "second");
    delete(&store, "k0040", "k0050");
    close(store);
    disk
}

/// Everything that a reader can see.
fn contents(store: &Store, recovered: &Recovered) -> impl PartialEq + std::fmt::Debug + use<> {
    let view = store.read();
    let first = recovered.compact_revision.max(1);
    let all = (first..=view.revision()).map(|revision| {
        let options = RangeOptions { revision, ..RangeOptions::default() };
        let found = view.range(KeyRange::ALL, &options).unwrap();
        (found.count, found.rows.iter().map(<[u8]>::to_vec).collect::<Vec<_>>())
    });
    let hash = view.hash_kv(0).unwrap().hash;
    (all.collect::<Vec<_>>(), hash, recovered.keys, recovered.lease_keys.clone(), recovered.revision)
}

/// Opens the store with its checkpoint and compares it with one that does not use it. Returns why the checkpoint was not
/// used.
fn check(disk: &SimDisk) -> Option<String> {
    let (plain, with) = (copy(disk), copy(disk));
    let (store, recovered) = open(&plain, false);
    let expected = contents(&store, &recovered);
    let (store, recovered) = open(&with, true);
    assert_eq!(contents(&store, &recovered), expected);
    recovered.unused_checkpoint
}

#[track_caller]
fn assert_unused(disk: &SimDisk, reason: &str) {
    let found = check(disk).expect("the checkpoint must not be used");
    assert!(found.contains(reason), "{found}");
}

#[test]
fn a_checkpoint_is_used_after_a_stop_and_in_a_copy_of_the_directory() {
    let disk = sample();
    assert_eq!(check(&disk), None);
    assert_eq!(check(&copy(&disk)), None);
}

#[test]
fn the_checkpoint_of_another_copy_is_not_used() {
    let one = sample();
    let other = copy(&one);
    for (disk, value) in [(&one, "one"), (&other, "other")] {
        // The database knows the last two checkpoints. The first one here continues a common one.
        for _ in 0..2 {
            let (store, _) = open(disk, true);
            put(&store, 0..20, value);
            close(store);
        }
    }
    assert_eq!((check(&one), check(&other)), (None, None));
    copy_file(&one, &other, CHECKPOINT);
    assert_unused(&other, "another database");
}

#[test]
fn a_checkpoint_is_not_used_for_an_older_or_a_new_database() {
    let disk = sample();
    let backup = copy(&disk);
    let (store, _) = open(&disk, true);
    for _ in 0..2 {
        put(&store, 0..20, "later");
        store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    }
    close(store);
    copy_file(&backup, &disk, DB);
    assert_unused(&disk, "another state");
    disk.remove_file(DB.as_ref()).unwrap();
    assert_unused(&disk, "another database");
}

/// A database that was restored continues from the changes that it contains.
#[test]
fn a_longer_checkpoint_is_used_up_to_the_state_of_the_database() {
    let disk = sample();
    let backup = copy(&disk);
    let (store, _) = open(&disk, true);
    for value in ["a", "b", "c"] {
        put(&store, 0..3, value);
        store.checkpoint(CheckpointExtent::Changes, &mut || true).unwrap();
    }
    close(store);
    copy_file(&backup, &disk, DB);
    assert_eq!(check(&disk), None);
    let (store, _) = open(&disk, true);
    put(&store, 0..3, "other");
    close(store);
    assert_eq!(check(&disk), None);
}

/// etcd does not update the checkpoint. Neither does a store that has no path for it.
#[test]
fn rows_that_etcd_wrote_are_added() {
    let disk = sample();
    let (store, _) = open(&disk, false);
    put(&store, 100..400, "etcd");
    delete(&store, "k0000", "k0030");
    store.commit().unwrap();
    drop(store);
    assert_eq!(check(&disk), None);
}

#[test]
fn a_compaction_by_etcd_is_repeated_up_to_the_revision_of_the_checkpoint() {
    let disk = sample();
    let (store, recovered) = open(&disk, false);
    delete(&store, "k0000", "k0030");
    compact(&store, recovered.revision);
    drop(store);
    assert_eq!(check(&disk), None);

    // Now the file lacks the tombstones of keys that the checkpoint still contains.
    let (store, _) = open(&disk, false);
    put(&store, 100..110, "etcd");
    compact(&store, store.revision());
    drop(store);
    assert_unused(&disk, "compacted");
}

#[test]
fn an_unfinished_compaction_continues() {
    for steps in 1..12 {
        let disk = sample();
        let (store, _) = open(&disk, true);
        delete(&store, "k0000", "k0030");
        store.compact(store.revision()).unwrap();
        for _ in 0..steps {
            store.compaction_step(50).unwrap();
        }
        store.commit().unwrap();
        drop(store);
        check(&disk);
        let (store, _) = open(&disk, true);
        while store.compaction_step(50).unwrap() != CompactionStep::Idle {}
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        close(store);
        assert_eq!(check(&disk), None, "{steps} steps");
    }
}

/// etcd's defragmentation copies all buckets without their sequence numbers.
#[test]
fn a_defragmentation_by_etcd_makes_the_checkpoint_unusable() {
    let disk = sample();
    let db = Db::open(Arc::new(disk.clone()), DB, Options::default()).unwrap();
    db.update::<_, stanchion_bolt::Error>(|tx| {
        tx.bucket_mut("key")?.set_sequence(0);
        tx.bucket_mut("meta")?.set_sequence(0);
        Ok(())
    })
    .unwrap();
    drop(db);
    assert_unused(&disk, "another database");
}

#[test]
fn a_missing_checkpoint_is_written_again() {
    let disk = sample();
    disk.remove_file(CHECKPOINT.as_ref()).unwrap();
    assert_unused(&disk, "there is none");
    let (store, _) = open(&disk, true);
    compact(&store, store.revision() - 5);
    store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
    close(store);
    assert_eq!(check(&disk), None);
}

fn checkpoint_len(disk: &SimDisk) -> u64 {
    disk.metadata(CHECKPOINT.as_ref()).unwrap().len
}

/// Inverts one bit of the file, in many places. The damage is found at the start, or when the part is loaded. Damage to the
/// last changes makes them end earlier.
#[test]
fn damage_never_gives_a_wrong_index() {
    for (disk, places) in [(sample(), 30), (large_sample(), 12)] {
        let (store, recovered) = open(&copy(&disk), false);
        let expected = contents(&store, &recovered);
        let (mut unused, mut rebuilt) = (0, 0);
        for at in (0..places).map(|place| checkpoint_len(&disk) * place / places) {
            let damaged = copy(&disk);
            damaged.flip_bit(CHECKPOINT.as_ref(), at, 0).unwrap();
            let (store, recovered) = open(&damaged, true);
            assert!(contents(&store, &recovered) == expected, "byte {at}");
            unused += usize::from(recovered.unused_checkpoint.is_some());
            rebuilt += usize::from(store.checkpoint_damage().is_some());
        }
        assert!(unused > 0 && rebuilt > 0, "{unused} unused, {rebuilt} rebuilt");
    }
}

/// The store continues after each kind of first access to a damaged part, and its next checkpoint is sound.
#[test]
fn a_checkpoint_that_is_destroyed_after_the_start_is_replaced() {
    let first_uses: [fn(&Store); 5] = [
        |store| assert!(store.get(b"k03000", 0).unwrap().is_some()),
        |store| delete(store, "k02000", "k03000"),
        |store| compact(store, store.revision()),
        |store| assert!(store.finish_opening(&mut || true).unwrap()),
        |store| while !store.shrink_step(64).unwrap().done {},
    ];
    let sample = large_sample();
    for first_use in first_uses {
        let (disk, plain) = (copy(&sample), copy(&sample));
        let (store, _) = open(&disk, true);
        disk.open(CHECKPOINT.as_ref(), OpenOptions::write()).unwrap().set_len(10).unwrap();
        first_use(&store);
        assert!(store.checkpoint_damage().unwrap().contains("a section ends beyond the file"));
        assert!(store.is_checkpoint_due());
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        assert!(!store.is_checkpoint_due());
        close(store);

        let (store, _) = open(&plain, false);
        first_use(&store);
        close(store);
        let (store, recovered) = open(&plain, false);
        let expected = contents(&store, &recovered);
        let (store, recovered) = open(&disk, true);
        assert!(contents(&store, &recovered) == expected);
        assert_eq!((recovered.unused_checkpoint, store.checkpoint_damage()), (None, None));
    }
}

#[test]
fn a_damaged_part_is_rebuilt_during_an_unfinished_compaction() {
    let disk = large_sample();
    let (store, _) = open(&disk, true);
    store.compact(store.revision()).unwrap();
    while !matches!(store.compaction_step(20).unwrap(), CompactionStep::Working(done) if done.rows_removed > 0)
    {
    }
    close(store);
    disk.flip_bit(CHECKPOINT.as_ref(), 100, 0).unwrap();
    assert_eq!(check(&disk), None);
    let (store, _) = open(&disk, true);
    while store.compaction_step(500).unwrap() != CompactionStep::Idle {}
    assert!(store.checkpoint_damage().is_some());
    close(store);
    assert_eq!(check(&disk), None);
}

/// One part gets as many new keys as a deferred part may have, and one gets more. Long keys make leaves narrow.
#[test]
fn parts_take_many_new_keys() {
    let most = CheckpointSizes::default().new_keys_max as u32;
    for (prefix, new_keys) in
        [("k00100+".to_owned(), most), ("k03000+".to_owned(), 8 * most), ("k".repeat(5000), most)]
    {
        let disk = large_sample();
        let (store, _) = open(&disk, true);
        store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
        put_together(&store, &prefix, 0..new_keys);
        close(store);
        assert_eq!(check(&disk), None);
        let (store, _) = open(&disk, true);
        put_together(&store, &prefix, new_keys..new_keys + 200);
        delete(&store, "k00000", "k04000");
        compact(&store, store.revision());
        close(store);
        assert_eq!(check(&disk), None);
    }
}

#[test]
fn the_whole_index_is_written_when_the_changes_reach_their_limit() {
    let disk = SimDisk::new(1);
    let (store, _) = open(&disk, true);
    let (limit, prefix) = (CheckpointSizes::default().changes_max, "k".repeat(1 << 20));
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    // Each change of this key takes 1 MiB.
    let [below, beyond] = [15, 1].map(|changes| {
        (0..changes).for_each(|_| put_together(&store, &prefix, 0..1));
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        checkpoint_len(&disk)
    });
    assert!((15 << 20..limit).contains(&below) && beyond < 3 << 20, "{below} bytes, then {beyond}");
    close(store);
    let (store, recovered) = open(&disk, true);
    assert_eq!((recovered.unused_checkpoint, recovered.keys), (None, 1));
    assert_eq!(store.read().meta(format!("{prefix}00000").as_bytes()).unwrap().version, 16);
}

#[test]
fn a_store_continues_without_checkpoints_if_they_cannot_be_written() {
    let disk = sample();
    let (store, _) = open(&disk, true);
    put(&store, 0..20, "later");
    store.commit().unwrap();
    // There is space for commits within the file, but not for a new one.
    let mut calls = 0;
    let failed = store.checkpoint(CheckpointExtent::Whole, &mut || {
        calls += 1;
        disk.set_faults(Faults { space_bytes: Some(0), ..Faults::default() });
        true
    });
    assert!(matches!(failed, Err(Error::Checkpoint { .. })), "{failed:?}");
    disk.set_faults(Faults::default());
    put(&store, 0..20, "last");
    compact(&store, store.revision());
    close(store);
    assert!(calls > 0);
    assert_unused(&disk, "there is none");
}

#[test]
fn a_whole_checkpoint_follows_one_that_has_failed() {
    let disk = sample();
    let (store, _) = open(&disk, true);
    put(&store, 0..20, "later");
    let failed = store.checkpoint(CheckpointExtent::Whole, &mut || {
        disk.set_faults(Faults { space_bytes: Some(0), ..Faults::default() });
        true
    });
    assert!(matches!(failed, Err(Error::Checkpoint { .. })), "{failed:?}");
    disk.set_faults(Faults::default());
    put(&store, 0..20, "compacted");
    compact(&store, store.revision());
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    put(&store, 10..30, "last");
    compact(&store, store.revision());
    close(store);
    assert_eq!(check(&disk), None);
}

#[test]
fn an_interrupted_checkpoint_leaves_the_last_one() {
    let disk = sample();
    let (store, _) = open(&disk, true);
    put(&store, 0..20, "later");
    store.checkpoint(CheckpointExtent::Whole, &mut || false).unwrap();
    store.commit().unwrap();
    drop(store);
    assert_eq!(check(&disk), None);
    assert!(!disk.exists("checkpoint.tmp".as_ref()).unwrap());
}

#[test]
fn the_checkpoint_of_commit_4e9891c4_is_used() {
    let disk = SimDisk::new(1);
    for (name, bytes) in
        [(DB, &include_bytes!("released/db")[..]), (CHECKPOINT, include_bytes!("released/checkpoint"))]
    {
        disk.open(name.as_ref(), OpenOptions::create()).unwrap().write_all_at(bytes, 0).unwrap();
    }
    let options = StoreOptions { checkpoint: Some(CHECKPOINT.into()), ..StoreOptions::default() };
    let settings = StoreSettings::from(options).with_checksums(stanchion_mvcc::DamageHandler::new(|_| {}));
    let (store, found) = Store::open_with(Arc::new(disk), Path::new(DB), &settings).unwrap();
    let rows =
        |revision| store.read().range(KeyRange::ALL, &RangeOptions { revision, ..RangeOptions::default() });
    assert_eq!([3, 2].map(|revision| rows(revision).unwrap().rows.len()), [1, 100]);
    assert_eq!((found.unused_checkpoint, store.checkpoint_damage()), (None, None));
    assert!(store.read().verify(&mut || true).unwrap());
    assert!(matches!(store.roll_back(), Err(Error::Poisoned)));
}
