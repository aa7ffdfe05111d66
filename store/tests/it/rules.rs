//! One test for each rule about files, failures and sizes.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use stanchion_store::disk::{Disk as _, Faults, OpenOptions, SimDisk};
use stanchion_store::{Bytes, Error, Event, Keys, Store};

use crate::{Clock, open};

fn file_len(disk: &SimDisk) -> u64 {
    disk.metadata(Path::new("db")).unwrap().len
}

/// Writes values of 16 KiB in one transaction.
fn fill(store: &Store, count: u32, byte: u8) {
    let mut txn = store.begin().unwrap();
    (0..count).for_each(|n| txn.put(n.to_be_bytes(), [byte; 16 << 10]).unwrap());
    txn.commit().unwrap();
}

#[test]
fn entries_have_their_revisions_and_versions() {
    let store = open(&SimDisk::new(1), 10).unwrap();
    assert_eq!(
        [store.put("k", "1").unwrap(), store.put("other", "").unwrap(), store.put("k", "2").unwrap()],
        [2, 3, 4]
    );
    let entry = store.get("k").unwrap().unwrap();
    assert_eq!((entry.create_revision, entry.revision, entry.version, entry.expires), (2, 4, 2, None));
    store.put_with_ttl("k", "3", Duration::MAX).unwrap();
    assert!(store.delete("k").unwrap() && !store.delete("k").unwrap());
    assert_eq!(store.revision(), 6);
}

#[test]
fn a_copy_without_space_names_its_target_and_leaves_the_store_writable() {
    let disk = SimDisk::new(1);
    let store = open(&disk, 10).unwrap();
    fill(&store, 20, 1);
    disk.set_faults(Faults { space_bytes: Some(disk.used_bytes() + (64 << 10)), ..Faults::default() });
    let text = store.copy_to("monday").unwrap_err().to_string();
    assert!(text.starts_with("cannot copy the store to monday: "), "{text}");
    assert!(!disk.exists(Path::new("monday.stanchion-part")).unwrap());
    disk.set_faults(Faults::default());
    store.put("k", "v").unwrap();
}

#[test]
fn long_ranges_and_histories_are_complete() {
    let disk = SimDisk::new(1);
    let store = open(&disk, u64::MAX).unwrap();
    (0..3).for_each(|round| fill(&store, 100, round));
    let keys = || (0..100_u32).map(|n| n.to_be_bytes().to_vec());
    assert!(store.range(..).map(|entry| entry.unwrap().key).eq(keys()));
    assert!(store.snapshot_at(2).unwrap().range(..).rev().map(|entry| entry.unwrap().key).eq(keys().rev()));
    store.maintain().unwrap();
    assert!(
        store
            .history(.., 0)
            .unwrap()
            .map(|event| event.unwrap().revision())
            .eq((2..5).flat_map(|revision| [revision; 100]))
    );
}

#[test]
fn many_keys_expire_while_the_store_is_closed() {
    let (disk, clock) = (SimDisk::new(1), Clock::default());
    let store = Store::open_with("db", clock.options(&disk)).unwrap();
    let mut txn = store.begin().unwrap();
    (0..12_000_u32).for_each(|n| {
        txn.put_with_ttl(n.to_be_bytes(), "", Duration::from_micros(1500 + u64::from(n / 11_999) * 1000))
            .unwrap()
    });
    txn.commit().unwrap();
    drop(store);
    for (millis, left) in [(1, 12_000), (2, 1), (3, 0)] {
        clock.set(millis);
        let store = Store::open_with("db", clock.options(&disk)).unwrap();
        assert_eq!(store.snapshot_at(store.revision()).unwrap().count(..).unwrap(), left);
    }
}

#[test]
fn the_file_stays_bounded_and_shrinks_in_a_program_that_runs_briefly() {
    let disk = SimDisk::new(1);
    let run = |work: &dyn Fn(&Store)| {
        let options = stanchion_store::Options::default().disk(Arc::new(disk.clone())).history(2);
        work(&Store::open_with("db", options).unwrap());
        file_len(&disk)
    };
    let largest = (0..40).map(|round| run(&|store| fill(store, 32, round))).max().unwrap();
    assert!(largest <= 8 << 20, "{largest} bytes for 1.5 MiB of history");
    assert!(run(&|store| fill(store, 700, 0)) > 11 << 20);
    let emptied = run(&|store| {
        let mut txn = store.begin().unwrap();
        txn.delete_range(..).and_then(|_| txn.commit()).unwrap();
        (0..70).for_each(|_| _ = store.put("k", "v").unwrap());
    });
    assert!(emptied <= 2 << 20, "{emptied} bytes");
}

#[test]
fn a_power_cut_at_each_write_of_a_compaction_or_a_copy_loses_nothing() {
    let sample = SimDisk::new(1);
    let store = open(&sample, 1).unwrap();
    (0..4).for_each(|round| fill(&store, if round < 2 { 50 } else { 2 }, round));
    let mut txn = store.begin().unwrap();
    txn.delete_range(2_u32.to_be_bytes()..).and_then(|_| txn.commit()).unwrap();
    store.put("last", "write").unwrap();
    let expected: Vec<_> = store.range(..).map(Result::unwrap).collect();
    for change in 1.. {
        let disk = sample.fork(change).unwrap();
        let store = open(&disk, 1).unwrap();
        disk.crash_at(disk.changes() + change);
        let is_done = store.maintain().and_then(|()| store.copy_to("copy")).is_ok();
        let disk = disk.after_power_cut(change);
        let has_copy = disk.exists(Path::new("copy")).unwrap();
        for path in ["db"].into_iter().chain(has_copy.then_some("copy")) {
            let store = Store::open_with(path, Clock::default().options(&disk).history(1)).unwrap();
            store.maintain().and_then(|()| store.verify()).unwrap();
            assert!(
                store.range(..).map(Result::unwrap).eq(expected.clone()) && store.oldest_revision() == 6,
                "change {change}"
            );
        }
        if is_done {
            return assert!(has_copy && change > 20 && file_len(&disk) < file_len(&sample) / 2);
        }
    }
}

#[test]
fn a_copy_replaces_no_file() {
    let disk = SimDisk::new(1);
    let store = Store::open_with("db.stanchion-part", Clock::default().options(&disk)).unwrap();
    store.put("k", "v").unwrap();
    assert!(store.copy_to("db.stanchion-part").unwrap_err().to_string().contains("it exists"));
    assert!(matches!(store.copy_to("db"), Err(Error::Locked { .. })));
    store.verify().unwrap();
    disk.open(Path::new("copy.part"), OpenOptions::create()).unwrap().write_all_at(b"mine", 0).unwrap();
    store.copy_to("copy").unwrap();
    assert_eq!(disk.read(Path::new("copy.part")).unwrap(), b"mine");
}

#[test]
fn a_store_opens_after_a_failed_creation() {
    for seed in 0..1000 {
        let disk = SimDisk::new(seed);
        disk.set_faults(Faults { write_error: 0.4, sync_error: 0.1, ..Faults::default() });
        drop(open(&disk, 10));
        disk.set_faults(Faults::default());
        for disk in [disk.after_power_cut(seed), disk] {
            open(&disk, 10).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}

#[test]
fn a_truncation_that_a_power_cut_has_undone_is_repeated() {
    let disk = SimDisk::new(1);
    open(&disk, 10).unwrap().put("k", "v").unwrap();
    disk.open(Path::new("db"), OpenOptions::write()).unwrap().set_len(8 << 20).unwrap();
    open(&disk, 10).unwrap().maintain().unwrap();
    assert!(file_len(&disk) < 1 << 20, "{} bytes", file_len(&disk));
}

#[test]
fn a_watcher_that_lags_behind_the_history_gets_an_error() {
    let store = open(&SimDisk::new(1), 10).unwrap();
    let (mut slow, mut idle) = (store.watch(..), store.watch(Keys::one("rare")));
    for n in 0..200 {
        store.put("k", [n]).and_then(|_| store.maintain()).unwrap();
        assert_eq!(idle.try_recv().unwrap(), None);
    }
    assert!(matches!(slow.next(), Some(Err(Error::Compacted { requested: 1, .. }))) && slow.next().is_none());
    assert!(matches!(store.watch_after(.., store.oldest_revision() - 1), Err(Error::Compacted { .. })));
    let txn = store.begin().unwrap();
    assert!(matches!(idle.recv(), Err(Error::TransactionOpen)));
    drop(txn);
    store.put("rare", "now").unwrap();
    drop(store);
    assert!(
        matches!(&idle.map(Result::unwrap).collect::<Vec<_>>()[..], [Event::Put(entry)] if entry.value == "now")
    );
}

#[test]
fn a_failed_sync_is_invisible_and_stops_further_ones() {
    let disk = SimDisk::new(1);
    let store = open(&disk, 10).unwrap();
    let mut watcher = store.watch(..);
    store.put("k", "old").unwrap();
    disk.set_faults(Faults { sync_error: 1.0, ..Faults::default() });
    assert!(matches!(store.put("k", vec![7; 1 << 20]), Err(Error::Io(_))));
    disk.set_faults(Faults::default());
    assert!(matches!(store.put("k", "small"), Err(Error::Stopped(_))));
    assert_eq!(store.get("k").unwrap().unwrap().value, "old");
    assert_eq!(watcher.recv().unwrap().revision(), 2);
    assert!(matches!(watcher.recv(), Err(Error::Stopped(_))));
    drop((store, watcher));
    assert_eq!(open(&disk, 10).unwrap().put("k", "new").unwrap(), 3);
}

#[test]
fn a_damaged_value_is_an_error() {
    let disk = SimDisk::new(1);
    let store = open(&disk, 10).unwrap();
    store.put("fruit", "a ripe apple").unwrap();
    let bytes = disk.read(Path::new("db")).unwrap();
    for (offset, _) in bytes.windows(4).enumerate().filter(|(_, window)| window == b"ripe") {
        disk.flip_bit(Path::new("db"), offset as u64, 0).unwrap();
    }
    assert!(store.get("fruit").unwrap_err().to_string().starts_with("key \"fruit\": "));
    let mut range = store.range(..);
    let errors = [
        range.next().unwrap().map(drop),
        store.history(.., 0).unwrap().next().unwrap().map(drop),
        store.verify(),
        store.copy_to("copy"),
    ];
    assert!(
        errors.iter().all(|error| matches!(error, Err(Error::Damaged(_)))) && range.next().is_none(),
        "{errors:?}"
    );
    assert_eq!(disk.list(Path::new("/")).unwrap(), ["db"]);
    drop((range, store));
    assert!(matches!(open(&disk, 10), Err(Error::Damaged(_))));
}

#[test]
fn files_of_other_programs_are_refused() {
    let write_with_mvcc = |disk: &SimDisk| {
        let (store, _) =
            stanchion_mvcc::Store::open(Arc::new(disk.clone()), Path::new("db"), &Default::default())
                .unwrap();
        let mut txn = store.write();
        txn.put(stanchion_mvcc::Put { lease: Some(7), ..stanchion_mvcc::Put::new(b"k", b"v") }).unwrap();
        drop(txn.end());
        store.commit().unwrap();
    };
    for was_ours in [false, true] {
        let disk = SimDisk::new(1);
        drop(was_ours.then(|| open(&disk, 10).unwrap()));
        write_with_mvcc(&disk);
        let before = disk.read(Path::new("db")).unwrap();
        assert!(matches!(open(&disk, 10), Err(Error::Foreign { .. })));
        assert!(disk.read(Path::new("db")).unwrap() == before);
    }
    let disk = SimDisk::new(1);
    disk.open(Path::new("db"), OpenOptions::create()).unwrap().write_all_at(b"my notes", 0).unwrap();
    assert!(open(&disk, 10).is_err());
    assert_eq!(disk.read(Path::new("db")).unwrap(), b"my notes");
}

#[test]
fn bolt_files_of_other_programs_stay_unchanged() {
    for (name, rows) in [("fruit", 0), ("fruit", 1), ("meta", 1), ("key", 1)] {
        let disk = SimDisk::new(1);
        let db = stanchion_bolt::Db::open(Arc::new(disk.clone()), "db", Default::default()).unwrap();
        let mut tx = db.begin_write().unwrap();
        let mut bucket = tx.create_bucket(name).unwrap();
        (0..rows).for_each(|_| bucket.put("apple", "green").unwrap());
        tx.commit().unwrap();
        drop(db);
        let changes = disk.changes();
        assert!(matches!(open(&disk, 10), Err(Error::Foreign { .. })), "{name}");
        assert_eq!(disk.changes(), changes);
    }
}

#[test]
fn deleted_keys_free_their_space_when_they_leave_the_history() {
    let disk = SimDisk::new(1);
    let store = open(&disk, 0).unwrap();
    fill(&store, 400, 1);
    store.maintain().unwrap();
    let mut txn = store.begin().unwrap();
    txn.delete_range(..).and_then(|_| txn.commit()).and_then(|_| store.maintain()).unwrap();
    assert!(file_len(&disk) <= 2 << 20, "{} bytes", file_len(&disk));
}

#[test]
fn a_copy_is_private_and_follows_no_link() {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let store = Store::open(path("db")).unwrap();
    store.copy_to(path("copy")).unwrap();
    assert_eq!(path("copy").metadata().unwrap().mode() & 0o777, 0o600);
    std::fs::write(path("notes"), "mine").unwrap();
    symlink("notes", path("one.stanchion-part"))
        .and_then(|()| symlink("unmounted/two", path("two")))
        .unwrap();
    assert!(store.copy_to(path("one")).is_err() && store.copy_to(path("two")).is_err());
    assert!(std::fs::read(path("notes")).unwrap() == b"mine" && path("two").is_symlink());
}

#[test]
fn directories_that_were_never_synced_survive_a_power_cut() {
    let disk = SimDisk::new(1);
    ["a", "a/b"].iter().for_each(|dir| disk.create_dir(Path::new(dir), 0o700).unwrap());
    let open = |disk: &SimDisk| Store::open_with("a/b/db", Clock::default().options(disk)).unwrap();
    let store = open(&disk);
    store.put("key", "value").unwrap();
    assert!((0..20).all(|seed| open(&disk.after_power_cut(seed)).get("key").unwrap().is_some()));
    assert!(format!("{store:?}").len() < 300, "{store:?}");

    disk.create_dir(Path::new("monday"), 0o700).unwrap();
    store.copy_to("monday/db").unwrap();
    assert!((0..20).all(|seed| disk.after_power_cut(seed).exists(Path::new("monday/db")).unwrap()));
    drop(store);
    disk.rename(Path::new("monday/db"), Path::new("a/b/db")).unwrap();
    let restored = open(&disk);
    restored.put("later", "value").unwrap();
    assert!((0..20).all(|seed| open(&disk.after_power_cut(seed)).get("later").unwrap().is_some()));
}

#[test]
fn a_file_of_zeros_is_no_new_store() {
    let disk = SimDisk::new(1);
    open(&disk, 10).unwrap().put("key", "value").unwrap();
    let len = file_len(&disk);
    disk.open(Path::new("db"), OpenOptions::write())
        .unwrap()
        .write_all_at(&vec![0; len as usize], 0)
        .unwrap();
    assert!(matches!(open(&disk, 10), Err(Error::Damaged(_))));
    assert_eq!(disk.read(Path::new("db")).unwrap(), vec![0; len as usize]);
}

#[test]
fn a_range_reads_few_large_values_at_once_also_after_many_small_ones() {
    const LARGE: usize = 300 << 10;
    let store = open(&SimDisk::new(1), 10).unwrap();
    let size = |n| if (400..420).contains(&n) { LARGE } else { 1 };
    store.update(|txn| (0..820_u32).try_for_each(|n| txn.put(n.to_be_bytes(), vec![7; size(n)]))).unwrap();
    let forward: Vec<_> = store.range(..).map(Result::unwrap).collect();
    let backward: Vec<_> = store.range(..).rev().map(Result::unwrap).collect();
    assert!(forward.iter().map(|entry| entry.value.len()).eq((0..820).map(size)));
    assert!(backward.iter().rev().eq(&forward));
    for entries in [forward, backward] {
        // Entries that were read together share one buffer, which the last of them owns alone.
        let large = entries.into_iter().map(|entry| entry.value).filter(|value| value.len() == LARGE);
        let pages = large.collect::<Vec<_>>().into_iter().filter(Bytes::is_unique).count();
        assert!(pages >= 5, "20 large values in {pages} pages");
    }
}

#[test]
fn the_debug_forms_omit_the_contents() {
    let store = open(&SimDisk::new(1), 10).unwrap();
    fill(&store, 10, 7);
    let (mut range, mut history) = (store.range(..), store.history(.., 0).unwrap());
    assert!(range.nth(1).is_some() && history.next().is_some());
    let text = format!("{:?}", (store.snapshot(), range, history, store.begin().unwrap()));
    assert!(text.len() < 500, "{text}");
}

#[test]
fn an_error_or_a_panic_discards_an_update() {
    let store = open(&SimDisk::new(1), 10).unwrap();
    let failed = store.update(|txn| txn.put("key", "value").and_then(|()| txn.put("", "")));
    assert!(matches!(failed, Err(Error::EmptyKey)));
    let nested = store.update(|txn| txn.put("key", "value").and_then(|()| store.put("other", "")));
    assert!(matches!(nested, Err(Error::TransactionOpen)));
    let panics = || store.update(|txn| txn.put("key", "value").map(|()| panic!("in a transaction")));
    assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
    assert_eq!((store.get("key").unwrap(), store.put("next", "").unwrap()), (None, 2));
}

#[test]
fn the_state_that_a_failed_update_has_read_is_durable() {
    let clock = Clock::default();
    let store = Store::open_with("db", clock.options(&SimDisk::new(1))).unwrap();
    store.put_with_ttl("a", "", Duration::from_millis(10)).unwrap();
    store.put_with_ttl("b", "", Duration::from_millis(20)).unwrap();
    // Like the change of a concurrent writer, an expiry is in a transaction before it is durable.
    clock.set(15);
    assert!(store.update(|txn| txn.get("a")?.ok_or(Error::EmptyKey)).is_err());
    assert_eq!((store.get("a").unwrap(), store.revision()), (None, 4));
    clock.set(25);
    assert!(store.update_when(|txn| txn.get("b")?.map(Poll::Ready).ok_or(Error::EmptyKey)).is_err());
    assert_eq!((store.get("b").unwrap(), store.revision()), (None, 5));
}

#[test]
fn an_open_transaction_delays_the_deletion_of_a_key_but_not_its_expiry() {
    let clock = Clock::default();
    let store = Store::open_with("db", clock.options(&SimDisk::new(1))).unwrap();
    let revision = store.put_with_ttl("session", "user", Duration::from_millis(10)).unwrap();
    let (before, txn) = (store.snapshot(), store.begin().unwrap());
    clock.set(10);
    assert_eq!(store.get("session").unwrap(), None);
    for (snapshot, keys) in [(store.snapshot(), 0), (before, 1), (store.snapshot_at(revision).unwrap(), 1)] {
        let found = snapshot.get("session").unwrap().iter().count();
        let ranges = (snapshot.range(..).count(), snapshot.range(..).rev().count());
        assert_eq!((found, ranges, snapshot.count(..).unwrap()), (keys, (keys, keys), keys));
    }
    drop(txn);
    assert!(!store.set_ttl("session", Duration::MAX).unwrap());
}

#[test]
fn a_file_of_commit_4e9891c4_opens_on_read_only_media_and_for_writing() {
    let (disk, clock) = (SimDisk::new(1), Clock::default());
    let read_only = || Store::open_with("db", clock.options(&disk).read_only());
    assert_eq!(read_only().unwrap_err().io_kind(), Some(ErrorKind::NotFound));
    let bytes = include_bytes!("released/format-1.db");
    disk.open(Path::new("db"), OpenOptions::create_new()).unwrap().write_all_at(bytes, 0).unwrap();
    disk.set_faults(Faults { read_only: true, ..Faults::default() });
    let (changes, first) = (disk.changes(), read_only().unwrap());
    assert_eq!(first.get("session").unwrap().unwrap().value, "user");
    clock.set(60_000);
    for store in [first, read_only().unwrap()] {
        assert!(store.range(..).map(|entry| entry.unwrap().value).eq([vec![79], vec![7; 5000]]));
        assert_eq!((store.oldest_revision(), store.revision()), (71, 83));
        assert_eq!(store.watch_after(.., 71).unwrap().map(Result::unwrap).count(), 14);
        assert!(matches!(store.put("k", "v"), Err(Error::ReadOnly { .. })));
        assert!(matches!(store.maintain(), Err(Error::ReadOnly { .. })));
        store.verify().unwrap();
    }
    assert_eq!(disk.changes(), changes);
    disk.set_faults(Faults::default());
    let store = Store::open_with("db", clock.options(&disk)).unwrap();
    assert_eq!(store.put("k", "v").unwrap(), 85);
    store.verify().unwrap();
}

#[test]
fn errors_keep_their_source_and_their_kind() {
    let disk = SimDisk::new(1);
    let store = open(&disk, 10).unwrap();
    store.put("k", "v").unwrap();
    disk.set_faults(Faults { read_only: true, ..Faults::default() });
    let opened = Store::open_with("other", Clock::default().options(&disk));
    for error in
        [opened.err(), store.copy_to("copy").err(), store.put("k", "").err(), store.delete("k").err()]
    {
        let error = error.unwrap();
        assert_eq!(error.io_kind(), Some(ErrorKind::ReadOnlyFilesystem), "{error}");
        let root = std::iter::successors(error.source(), |&error| error.source()).last().unwrap();
        assert!(root.downcast_ref::<io::Error>().unwrap().raw_os_error().is_some(), "{error}");
    }
}
