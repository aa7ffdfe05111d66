//! Full disks, and the limits of the history.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use stanchion_store::disk::{Faults, SimDisk};
use stanchion_store::{Error, Options, Result, Store};

use crate::{Clock, open};

fn limit(disk: &SimDisk, bytes: u64) {
    disk.set_faults(Faults { space_bytes: Some(bytes), ..Faults::default() });
}

/// Whether a write has succeeded. It must otherwise have found a full disk.
fn fits<T>(result: Result<T>) -> bool {
    let is_full =
        |error: &Error| matches!((error, error.io_kind()), (Error::Io(_), Some(ErrorKind::StorageFull)));
    result.inspect_err(|error| assert!(is_full(error), "{error}")).is_ok()
}

#[test]
fn a_write_without_space_has_no_effect_and_later_ones_work() {
    let (disk, clock) = (SimDisk::new(1), Clock::default());
    let store = Store::open_with("db", clock.options(&disk)).unwrap();
    let mut watcher = store.watch(..);
    store.put_with_ttl("k", "old", Duration::from_millis(10)).unwrap();
    limit(&disk, disk.used_bytes());
    assert!(!fits(store.put("k", vec![7; 1 << 20])));
    assert_eq!(store.update(|txn| txn.get("k")).unwrap().unwrap().value, "old");
    assert_eq!((watcher.recv().unwrap().revision(), watcher.try_recv().unwrap()), (2, None));
    disk.set_faults(Faults::default());
    clock.set(10);
    assert_eq!(store.get("k").unwrap(), None);
    assert_eq!(store.put("large", vec![7; 1 << 20]).unwrap(), 4);
    assert!(watcher.take(2).map(|event| event.unwrap().key().clone()).eq(["k", "large"]));
    assert_eq!(open(&disk.after_power_cut(1), 10).unwrap().revision(), 4);
}

#[test]
fn the_history_gives_way_before_the_disk_is_full_or_else_at_that_moment() {
    for (is_maintained, most) in [(true, 6 << 20), (false, 8 << 20)] {
        let disk = SimDisk::new(1);
        limit(&disk, 8 << 20);
        let store = open(&disk, 10_000).unwrap();
        for n in 0..200 {
            store.put("document", vec![n; 100_000]).unwrap();
            if is_maintained {
                store.maintain().unwrap();
            }
            assert!(disk.used_bytes() <= most, "{} bytes", disk.used_bytes());
            assert!(store.revision() - store.oldest_revision() >= n.min(15).into());
        }
        let oldest = store.oldest_revision();
        assert!(!fits(store.put("too large in any case", vec![0; 9 << 20])));
        assert_eq!(store.oldest_revision(), oldest);
    }
}

#[test]
fn the_limit_of_the_history_counts_only_replaced_and_deleted_values() {
    let disk = SimDisk::new(1);
    let run = |work: &dyn Fn(&Store)| {
        let store = Store::open_with("db", Clock::default().options(&disk).history_bytes(1 << 20)).unwrap();
        work(&store);
        store.maintain().unwrap();
        store.revision() - store.oldest_revision()
    };
    let put = |store: &Store, n: u8| _ = store.put([n], vec![n; 100_000]).unwrap();
    assert_eq!(run(&|store| (0..30).for_each(|n| put(store, n))), 30);
    assert_eq!(run(&|store| (0..10).for_each(|_| put(store, 0))), 40);
    assert_eq!(run(&|store| put(store, 0)), 5);
    assert_eq!(run(&|store| _ = store.update(|txn| txn.delete_range(..)).unwrap()), 0);
    assert!(disk.used_bytes() < 1 << 20, "{} bytes", disk.used_bytes());
}

#[test]
fn deletions_and_expiries_free_a_disk_that_the_store_has_filled() {
    for expires in [false, true] {
        let (disk, clock) = (SimDisk::new(1), Clock::default());
        limit(&disk, 1 << 20);
        let put = |store: &Store, batch: u8| {
            let ttl = Duration::from_millis(1);
            fits(store.update(|txn| (0..200).try_for_each(|n| txn.put_with_ttl([n, batch], [7; 20], ttl))))
        };
        let store = Store::open_with("db", clock.options(&disk)).unwrap();
        let batches = (0..).find(|batch| !put(&store, *batch)).unwrap();
        assert!(batches > 30, "{batches}");
        drop(store);
        clock.set(expires.into());
        let store = Store::open_with("db", clock.options(&disk)).unwrap();
        for n in (0..200).step_by(10) {
            assert_eq!(store.update(|txn| txn.delete_range([n]..[n + 10])).unwrap() == 0, expires);
        }
        assert!((0..batches * 3 / 4).all(|batch| put(&store, batch)));
        store.verify().unwrap();
    }
}

#[test]
fn the_reserve_outlasts_a_batch_of_any_values_and_a_copy() {
    for lens in [
        [150; 2],
        [1000; 2],
        [1174; 2],
        [1400; 2],
        [1786; 2],
        [1900; 2],
        [2100; 2],
        [4100; 2],
        [10, 4100],
        [1000, 3000],
    ] {
        for is_copied in [false, true] {
            let disk = SimDisk::new(1);
            let options = Clock::default().options(&disk);
            let mut store = Store::open_with("db", options.clone()).unwrap();
            store
                .update(|txn| {
                    (0..1000).try_for_each(|n: usize| txn.put(n.to_be_bytes(), vec![1; lens[n % 2]]))
                })
                .unwrap();
            if is_copied {
                store.copy_to("copy").unwrap();
                store = Store::open_with("copy", options).unwrap();
            }
            limit(&disk, disk.used_bytes());
            let deleted = store.update(|txn| txn.delete_range(..));
            assert_eq!(deleted.map_err(|error| error.to_string()), Ok(1000), "{lens:?}, copied: {is_copied}");
        }
    }
}

#[test]
fn deletions_continue_while_another_program_takes_all_free_space() {
    const ROWS: u64 = 20_000;
    let disk = SimDisk::new(1);
    let store = Store::open_with("db", Clock::default().options(&disk)).unwrap();
    for first in (0..ROWS).step_by(100) {
        store
            .update(|txn| (first..first + 100).try_for_each(|n| txn.put(n.to_be_bytes(), [1; 100])))
            .unwrap();
    }
    for first in (0..8000).step_by(1000) {
        limit(&disk, disk.used_bytes());
        let mut keys = (first..first + 1000).map(|n| (n * 7919 % ROWS).to_be_bytes());
        store.update(|txn| keys.try_for_each(|key| txn.delete(key).map(drop))).unwrap();
        fits(store.maintain());
    }
    assert_eq!(store.snapshot().count(..).unwrap(), 12_000);
}

#[test]
fn a_copy_with_expired_keys_opens_on_a_full_disk() {
    let (disk, clock) = (SimDisk::new(1), Clock::default());
    let store = Store::open_with("db", clock.options(&disk)).unwrap();
    let mut txn = store.begin().unwrap();
    (0..5000_u32).for_each(|n| txn.put_with_ttl(n.to_be_bytes(), "", Duration::from_millis(1)).unwrap());
    txn.put("lasting", "value").and_then(|_| txn.commit()).unwrap();
    // A copy has no reserve.
    store.copy_to("copy").unwrap();
    clock.set(2);
    limit(&disk, disk.used_bytes());
    let store = Store::open_with("copy", clock.options(&disk)).unwrap();
    assert!(!fits(store.put("k", "v")));
    assert!(store.range(..).map(|entry| entry.unwrap().value).eq(["value"]));
    assert_eq!((store.revision(), store.snapshot().count(..).unwrap()), (2, 1));
    disk.set_faults(Faults::default());
    assert_eq!(store.snapshot_at(store.put("k", "v").unwrap()).unwrap().count(..).unwrap(), 2);
}

#[test]
fn concurrent_writes_on_a_full_disk_exist_exactly_if_they_have_succeeded() {
    let disk = SimDisk::new(1);
    limit(&disk, 512 << 10);
    let store = Store::open_with("db", Options::default().disk(Arc::new(disk.clone()))).unwrap();
    let write = |thread: u8| {
        let put = |n: u8| {
            let result = store.put([thread, n], vec![7; if n % 5 == thread { 512 << 10 } else { 10 }]);
            fits(result.clone()).then(|| (vec![thread, n], result.unwrap()))
        };
        (0..100).filter_map(put).collect::<Vec<_>>()
    };
    let written = std::thread::scope(|scope| {
        [0, 1, 2, 3].map(|thread| scope.spawn(move || write(thread))).map(|it| it.join().unwrap()).concat()
    });
    for store in [open(&disk.after_power_cut(1), 10).unwrap(), store] {
        let found = store.range(..).map(Result::unwrap).map(|entry| (entry.key.to_vec(), entry.revision));
        assert_eq!(found.collect::<Vec<_>>(), written);
        assert_eq!(store.put("next", "").unwrap(), written.len() as u64 + 2);
    }
}

#[test]
fn the_space_of_every_second_key_is_reused_for_values_of_any_size() {
    for (len, expires) in [
        (300, false),
        (1000, true),
        (1500, true),
        (3000, false),
        (6000, false),
        (15_000, true),
        (200_000, true),
        (400_000, false),
    ] {
        let (disk, clock) = (SimDisk::new(1), Clock::default());
        limit(&disk, 2 << 20);
        let store = Store::open_with("db", clock.options(&disk)).unwrap();
        let each = (20_000 / len).max(1);
        let keys = |batch: usize| batch * each..(batch + 1) * each;
        let put = |batch| {
            let ttl = |n| if n % 2 == 0 { Duration::from_millis(1) } else { Duration::MAX };
            fits(store.update(|txn| {
                keys(batch).try_for_each(|n| txn.put_with_ttl(n.to_be_bytes(), vec![7; len], ttl(n)))
            }))
        };
        let batches = (0..1000).find(|batch| !put(*batch)).unwrap();
        assert!(batches * each * len > 1 << 20, "{batches} batches with values of {len} bytes");
        clock.set(expires.into());
        for batch in 0..batches {
            let mut even = keys(batch).filter(|n| n % 2 == 0);
            store.update(|txn| even.try_for_each(|n| txn.delete(n.to_be_bytes()).map(drop))).unwrap();
        }
        assert!((batches..batches + batches / 3).all(put), "values of {len} bytes");
        store.verify().unwrap();
    }
}

#[test]
fn a_large_value_can_be_replaced_if_the_disk_has_room_for_one_more() {
    let disk = SimDisk::new(1);
    limit(&disk, 4 << 20);
    for n in 0..10 {
        open(&disk, 10_000).unwrap().put([n % 2], vec![n; 1 << 20]).unwrap();
    }
}
