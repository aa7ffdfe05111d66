//! Rollbacks after failed commits, and the size of the history.

use std::sync::Arc;

use stanchion_disk::{Faults, SimDisk};
use stanchion_mvcc::schema::{Table, WriteRecords as _};
use stanchion_mvcc::{DamageHandler, Error, Event, KeyRange, Put, ROW_OVERHEAD, Store, StoreSettings};

fn open(disk: &SimDisk) -> Store {
    let settings = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
    Store::open_with(Arc::new(disk.clone()), "db".as_ref(), &settings).unwrap().0
}

/// Puts values of these lengths, or deletes keys. Also changes a record.
fn write(store: &Store, changes: &[(&str, Option<usize>)]) -> Vec<Event> {
    let mut txn = store.write();
    for (key, len) in changes {
        match len {
            Some(len) => drop(txn.put(Put::new(key.as_bytes(), &vec![7; *len])).unwrap()),
            None => drop(txn.delete_range(KeyRange::single(key.as_bytes()), false).unwrap()),
        }
    }
    txn.put_record(Table::Meta, b"changes", format!("{changes:?}").into());
    txn.end().events
}

#[test]
fn a_rollback_returns_to_the_file_unless_a_sync_has_failed() {
    let disk = SimDisk::new(1);
    let store = open(&disk);
    let kept = write(&store, &[("a", Some(1)), ("b", Some(2))]);
    store.commit().unwrap();
    disk.set_faults(Faults { space_bytes: Some(disk.used_bytes()), ..Faults::default() });
    let mut lost = write(&store, &[("a", None), ("c", Some(1 << 20))]);
    assert!(store.commit().is_err() && matches!(store.commit(), Err(Error::Poisoned)));
    lost.extend(write(&store, &[("b", Some(3)), ("d", Some(4))]));
    store.compact(4).unwrap();
    assert!(store.roll_back().unwrap() == lost);
    assert_eq!((store.revision(), store.compact_revision(), store.key_count()), (2, -1, 2));
    assert!(kept.iter().all(|event| store.get(&event.key, 0).unwrap().unwrap() == event.kv));

    disk.set_faults(Faults::default());
    write(&store, &[("c", Some(5))]);
    store.commit().unwrap();
    assert_eq!(open(&disk.after_power_cut(1)).hash_kv(3).unwrap(), store.hash_kv(3).unwrap());

    disk.set_faults(Faults { sync_error: 1.0, ..Faults::default() });
    write(&store, &[("c", None)]);
    assert!(store.commit().is_err());
    disk.set_faults(Faults::default());
    assert!(store.roll_back().is_err() && matches!(store.commit(), Err(Error::Poisoned)));
}

#[test]
fn each_obsolete_row_counts_once_at_the_revision_that_replaces_it() {
    let store = open(&SimDisk::new(1));
    let size = |event: &Event| (event.kv.len() + ROW_OVERHEAD) as u64;
    let first = write(&store, &[("a", Some(100)), ("b", Some(200))]);
    store.commit().unwrap();
    let second = write(&store, &[("a", Some(400)), ("a", Some(800))]);
    write(&store, &[("b", None)]);
    let tombstone = 3 + ROW_OVERHEAD as u64;
    let expected = [(2, 0), (3, size(&first[0]) + size(&second[0])), (4, size(&first[1]) + tombstone)];
    assert_eq!(store.read().obsolete_bytes(2, usize::MAX).unwrap(), expected);
    assert_eq!(store.read().obsolete_bytes(2, 3).unwrap(), expected[..2]);
}
