//! Tests of `defrag` and `migrate`, including their errors while a member is running.

use std::sync::Arc;

use stanchion_disk::RealDisk;
use stanchion_mvcc::{CompactionStep, Put, Store, StoreOptions};
use stanchion_wal::{EntryRef, HardState, Options, Wal};

use crate::{Place, recovered};

const DB: &str = "data/member/snap/db";

#[test]
fn defragmenting_makes_the_file_shorter_and_keeps_the_data() {
    let place = Place::with_directory();
    let (store, _) = Store::open(Arc::new(RealDisk), &place.path(DB), &StoreOptions::default()).unwrap();
    for _ in 0..50 {
        let mut txn = store.write();
        txn.put(Put::new(b"large", &[7; 100_000])).unwrap();
        let _ = txn.end();
        store.commit().unwrap();
    }
    store.compact(store.revision()).unwrap();
    while matches!(store.compaction_step(1000).unwrap(), CompactionStep::Working(_)) {}
    store.commit().unwrap();
    let state = (3, store.revision(), store.compact_revision());
    drop(store);
    let before = place.read(DB).len();
    place.succeed("defrag --data-dir data");
    assert!(place.read(DB).len() * 4 < before);
    assert_eq!(recovered(&place.path(DB)), state);
    assert_eq!(place.succeed(&format!("bbolt check {DB}")), "OK\n");
}

#[test]
fn a_storage_version_goes_up_and_down() {
    let place = Place::with_directory();
    let version = || place.run(&format!("bbolt get {DB} meta storageVersion")).out;
    for (target, stored) in [("3.6", "3.6.0\n"), ("3.5", ""), ("3.5", ""), ("3.7", "3.7.0\n")] {
        place.succeed(&format!("migrate --data-dir data --target-version {target}"));
        assert_eq!(version(), stored, "{target}");
    }
    place.fail(
        "migrate --data-dir data --target-version 3",
        128,
        "wrong target version format, expected \"X.Y\"",
    );
    place.fail("migrate --data-dir data --target-version 3.8", 1, "version \"3.8.0\" is not supported");
    assert_eq!(version(), "3.7.0\n");
    place.succeed("migrate --data-dir data --target-version 3.8 --force");
    assert_eq!(version(), "3.8.0\n");
    // The storage version is now 3.8, whose file format this release does not know.
    place.fail("migrate --data-dir data --target-version 3.7", 1, "storage version \"3.8.0\"");
    place.fail(&format!("hashkv {DB}"), 1, "use the tools of the release that wrote it");
}

#[test]
fn a_v2_entry_of_etcd_3_5_does_not_prevent_a_downgrade() {
    let place = Place::with_directory();
    let log = Wal::open(Arc::new(RealDisk), place.path("data/member/wal"), 0, 0, Options::default());
    let (mut wal, recovery, _) = log.unwrap().read_all().unwrap();
    let state = HardState { commit: recovery.last_index + 1, ..recovery.hard_state };
    // The fields are id, method, path and value.
    let request = b"\x08\x01\x12\x03PUT\x1a\x0a/0/version\x22\x053.5.0";
    wal.save(&state, &[EntryRef::new(state.commit, state.term, 0, request)]).unwrap();
    wal.close().unwrap();
    for target in ["3.7", "3.6"] {
        place.succeed(&format!("migrate --data-dir data --target-version {target}"));
    }
    assert_eq!(place.succeed(&format!("bbolt get {DB} meta storageVersion")), "3.6.0\n");
}

#[test]
fn the_directory_of_a_running_member_is_not_changed() {
    let place = Place::with_directory();
    let before = place.read(DB);
    let running = Store::open(Arc::new(RealDisk), &place.path(DB), &StoreOptions::default()).unwrap();
    for line in [
        "defrag --data-dir data --timeout 1ms",
        "migrate --data-dir data --target-version 3.6 --timeout 1ms",
        "hashkv data/member/snap/db --timeout 1ms",
        "snapshot status data/member/snap/db --timeout 1ms",
        "bbolt check data/member/snap/db --timeout 1ms",
    ] {
        place.fail(line, 1, "is in use by another process");
    }
    drop(running);
    assert_eq!(place.read(DB), before);
}

#[test]
fn a_missing_directory_is_named() {
    let place = Place::new();
    let missing = "stat none/member/snap/db: no such file or directory";
    place.fail("defrag --data-dir none", 1, &format!("Failed to defragment etcd data[none] ({missing})"));
    place.fail("migrate --data-dir none --target-version 3.6", 1, missing);
    place.fail("defrag", 1, "required flag(s) \"data-dir\" not set");
    assert_eq!(place.names(), [""; 0]);
}
