//! Shrinks a store in parallel with a writer and a reader. The file must become almost as small as its contents,
//! without any effect on reads and writes.

use std::path::Path;
use std::sync::Arc;

use stanchion_bolt::{Db, Options};
use stanchion_disk::SimDisk;
use stanchion_mvcc::{CompactionStep, KeyRange, Put, RangeOptions, Store, StoreOptions};

use crate::world::World;

const KEYS: u32 = 40;
const ROUNDS: u32 = 60;

fn put_all(store: &Store, round: u32) {
    for key in 0..KEYS {
        let mut txn = store.write();
        txn.put(Put::new(&key.to_be_bytes(), &[round as u8; 2000])).expect("a put");
        assert_eq!(txn.end().events.len(), 1);
    }
    store.commit().expect("a commit");
}

fn compact(store: &Store) {
    store.compact(store.revision()).expect("the current revision");
    while store.compaction_step(100).expect("a step") != CompactionStep::Idle {}
}

#[test]
fn the_file_shrinks_while_the_store_is_used() {
    let mut world = World::new();
    let store = world.store();
    for round in 0..ROUNDS {
        put_all(store, round);
    }
    let full = store.size();
    compact(store);
    let (in_use, revision) = (store.size_in_use(), store.revision());
    assert!(full > 3 * in_use, "{full} bytes, {in_use} in use");
    let all = |store: &Store, revision| {
        let options = RangeOptions { revision, ..RangeOptions::default() };
        store.read().range(KeyRange::ALL, &options).expect("a read").rows.framed().to_vec()
    };
    let before = all(store, revision);
    let mut reader = Some(store.read());
    let (mut steps, mut waited) = (0, 0);
    loop {
        let step = store.shrink_step(8).expect("a step");
        assert!(step.pages_moved <= 8 + 8, "{step:?}");
        assert_eq!(all(store, revision), before, "what can be read stays as it is");
        if step.waits_for_readers {
            let held = reader.take().expect("only an open reader can keep us waiting");
            assert_eq!(
                held.range(KeyRange::ALL, &RangeOptions::default()).expect("a read").rows.framed(),
                &before
            );
            waited += 1;
        }
        if step.done {
            break;
        }
        // The writer continues.
        if steps < 20 {
            let mut txn = store.write();
            txn.put(Put::new(b"beside", &[steps; 100])).expect("a put");
            assert_eq!(txn.end().events.len(), 1);
            if steps % 4 == 0 {
                store.commit().expect("a commit");
            }
        }
        steps += 1;
        assert!(steps < 250, "shrinking does not end");
    }
    let (size, hash) = (store.size(), store.hash_kv(0).expect("a hash"));
    assert!(size < full / 2, "{full} bytes became {size}, {in_use} in use; waited {waited} times");
    let last = store.revision();
    assert!(last > revision, "the writer went on");
    assert_eq!(world.restart().revision, last);
    assert_eq!(all(world.store(), revision), before);
    assert_eq!(world.store().hash_kv(0).expect("a hash").hash, hash.hash);
}

/// The quota of 13 pages is that of etcd's own test of the space alarm.
#[test]
fn a_small_store_gets_room_below_a_small_quota() {
    const PAGE: u64 = 4096;
    const QUOTA: u64 = 13 * PAGE;
    let world = World::new();
    let store = world.store();
    let put = |key: &str, value: &[u8]| {
        let mut txn = store.write();
        txn.put(Put::new(key.as_bytes(), value)).expect("a put");
        assert_eq!(txn.end().events.len(), 1);
        store.commit().expect("a commit");
    };
    put("1st_test", &[b'a'; 64]);
    while store.size() < QUOTA {
        put("2nd_test", &[b'b'; PAGE as usize]);
    }
    let full = store.size_in_use();
    compact(store);
    let in_use = store.size_in_use();
    assert!(in_use < full && in_use <= 8 * PAGE, "{full} bytes in use became {in_use} without another write");
    while !store.shrink_step(256).expect("a step").done {}
    assert!(store.size() <= in_use + 3 * PAGE, "{} bytes, {in_use} in use", store.size());
    for round in 0..5 {
        assert!(store.size() + 512 < QUOTA, "no room for put {round}: {} bytes", store.size());
        put("3rd_test", &[b'a'; 64]);
    }
}

/// etcd creates its file with the page size of the machine.
#[test]
fn the_page_size_of_the_file_does_not_change_the_contents() {
    let hashes = [4 << 10, 16 << 10, 64 << 10].map(|page_size| {
        let (disk, path) = (Arc::new(SimDisk::new(1)), Path::new("db"));
        let open_file =
            || Db::open(disk.clone(), path, Options { page_size, ..Options::default() }).expect("a file");
        let open_store = || Store::open(disk.clone(), path, &StoreOptions::default()).expect("a store").0;
        drop(open_file());
        let store = open_store();
        (0..ROUNDS).for_each(|round| put_all(&store, round));
        let full = store.size();
        compact(&store);
        while !store.shrink_step(8).expect("a step").done {}
        assert!(store.size() < full / 2, "pages of {page_size}: {full} bytes became {}", store.size());
        drop(store);
        let file = open_file();
        assert_eq!(
            (file.stats().page_size, file.begin_read().expect("a reader").check()),
            (page_size, vec![])
        );
        drop(file);
        open_store().hash_kv(0).expect("a hash").hash
    });
    assert_eq!(hashes, [hashes[0]; 3]);
}
