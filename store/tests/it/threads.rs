//! Stores with their thread on a real disk, and concurrent writers, watchers and copies.

use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use stanchion_store::disk::{Faults, SimDisk};
use stanchion_store::{Entry, Error, Event, Keys, Options, Store};

fn number(entry: Option<Entry>) -> u64 {
    entry.map_or(0, |entry| u64::from_be_bytes(entry.value[..].try_into().unwrap()))
}

#[test]
fn concurrent_increments_are_serial_and_all_observers_see_whole_ones() {
    const THREADS: u64 = 8;
    const EACH: u64 = 25;
    // A short history is compacted meanwhile, but a watcher could lag behind it.
    for history in [0, THREADS * EACH] {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open_with(dir.path().join("db"), Options::default().history(history)).unwrap();
        let increment = || {
            let mut txn = store.begin().unwrap();
            let next = number(txn.get("a").unwrap()) + 1;
            ["a", "b"].into_iter().try_for_each(|key| txn.put(key, next.to_be_bytes())).unwrap();
            assert_eq!(txn.commit().unwrap(), next + 1);
            assert!(number(store.get("b").unwrap()) >= next);
            let snapshot = store.snapshot();
            assert!(snapshot.range(..).all(|entry| number(entry.ok()) == snapshot.revision() - 1));
        };
        let watcher = store.watch(Keys::one("b"));
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| (0..EACH).for_each(|_| increment()));
            }
            let before = store.revision();
            store.copy_to(dir.path().join("copy")).unwrap();
            let copy = Store::open(dir.path().join("copy")).unwrap();
            assert!(copy.revision() >= before && number(copy.get("b").unwrap()) == copy.revision() - 1);
            let revisions = watcher.take(history as usize).map(|event| event.unwrap().revision());
            assert!(revisions.eq(2..history + 2));
        });
        drop(store);
        assert_eq!(number(Store::open(dir.path().join("db")).unwrap().get("a").unwrap()), THREADS * EACH);
    }
}

#[test]
fn the_thread_deletes_a_key_after_its_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().join("db")).unwrap();
    let mut watcher = store.watch(Keys::one("soon"));
    store.put_with_ttl("late", "", Duration::from_secs(3600)).unwrap();
    store.put_with_ttl("soon", "", Duration::from_millis(20)).unwrap();
    let Event::Put(entry) = watcher.recv().unwrap() else { panic!("the put comes first") };
    assert!(matches!(watcher.recv().unwrap(), Event::Delete { .. }));
    assert!(entry.expires.unwrap() <= SystemTime::now());
    assert_eq!(
        (store.get("soon").unwrap(), watcher.recv_timeout(Duration::from_millis(1)).unwrap()),
        (None, None)
    );
    assert!(matches!(Store::open(dir.path().join("db")), Err(Error::Locked { .. })));

    let waiting = std::thread::spawn(move || watcher.recv());
    drop(store);
    assert!(matches!(waiting.join().unwrap(), Err(Error::Closed)));
}

#[test]
fn pending_updates_continue_after_a_write_or_an_expiry() {
    const THREADS: u64 = 6;
    let store = Store::open_with("db", Options::default().disk(Arc::new(SimDisk::new(1)))).unwrap();
    store.put_with_ttl("closed", "", Duration::from_millis(20)).unwrap();
    let take_turn = |turn: u64| {
        store.update_when(|txn| {
            let is_due = txn.get("closed")?.is_none() && number(txn.get("turn")?) == turn;
            txn.put("turn", (turn + 1).to_be_bytes())?;
            Ok::<_, Error>(if is_due { Poll::Ready(txn.revision()) } else { Poll::Pending })
        })
    };
    std::thread::scope(|scope| {
        for turn in (0..THREADS).rev() {
            scope.spawn(move || assert_eq!(take_turn(turn).unwrap(), 4 + turn));
        }
    });
    assert_eq!(number(store.get("turn").unwrap()), THREADS);
}

#[test]
fn a_failure_of_the_store_ends_a_pending_update() {
    let disk = SimDisk::new(1);
    let store = Store::open_with("db", Options::default().disk(Arc::new(disk.clone()))).unwrap();
    let (tried, has_tried) = mpsc::channel();
    std::thread::scope(|scope| {
        let waiting =
            scope.spawn(|| store.update_when(|_| Ok(tried.send(()).map(|()| Poll::<()>::Pending).unwrap())));
        has_tried.recv().unwrap();
        disk.set_faults(Faults { read_only: true, ..Faults::default() });
        assert!(matches!(store.put("key", ""), Err(Error::Io(_))));
        assert!(matches!(waiting.join().unwrap(), Err(Error::Stopped(_))));
    });
}
