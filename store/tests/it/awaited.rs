//! Writes and watchers that are awaited, with an executor of the standard library's parts.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use stanchion_store::disk::{Faults, Latency, SimDisk};
use stanchion_store::{Error, Keys, Options, Store};

struct Signal(mpsc::Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // The future may have been ready before this call.
        _ = self.0.send(());
    }
}

fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let (mut future, (sender, woken)) = (pin!(future), mpsc::channel());
    let waker = Waker::from(Arc::new(Signal(sender)));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => woken.recv().unwrap(),
        }
    }
}

/// Polls a future that cannot be ready yet.
fn start<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    assert!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    future
}

/// Begins a write that has a handle of the store, and drops its future. The write ends when the result is dropped.
fn occupy(store: &Store) -> mpsc::SyncSender<()> {
    let ((sender, messages), handle) = (mpsc::sync_channel(0), store.clone());
    let _future = start(store.update_async(move |txn| {
        messages.iter().for_each(drop);
        txn.put("begun", handle.revision().to_string())
    }));
    sender.send(()).unwrap();
    sender
}

fn open(disk: &SimDisk) -> Store {
    Store::open_with("db", Options::default().disk(Arc::new(disk.clone()))).unwrap()
}

#[test]
fn awaited_writes_have_the_results_of_blocking_ones() {
    for store in [open(&SimDisk::new(1)), crate::open(&SimDisk::new(1), 10).unwrap()] {
        assert_eq!(block_on(store.put_with_ttl_async("k", "v", Duration::from_secs(3600))).unwrap(), 2);
        assert!(store.get("k").unwrap().unwrap().expires.is_some());
        assert!(block_on(store.set_ttl_async("k", None)).unwrap());
        assert!(store.get("k").unwrap().unwrap().expires.is_none());
        let failed = store.update_async(|txn| txn.delete("k").and_then(|_| txn.put("", "")));
        assert!(matches!(block_on(failed), Err(Error::EmptyKey)));
        let panics = store.update_async(|txn| txn.delete("k").map(|_| panic!("in a job")));
        assert_eq!(
            catch_unwind(AssertUnwindSafe(|| block_on(panics))).unwrap_err().downcast_ref(),
            Some(&"in a job")
        );
        assert!(matches!(store.update(|_| block_on(store.put_async("k", ""))), Err(Error::TransactionOpen)));
        assert!(block_on(store.delete_async("k")).unwrap());
        assert_eq!(store.revision(), 4);
    }
}

#[test]
fn tasks_of_one_thread_share_their_syncs() {
    let disk = SimDisk::new(1);
    let store = open(&disk);
    let before = disk.elapsed_nanos();
    disk.set_faults(Faults { latency: Latency { sync_nanos: 1, ..Latency::default() }, ..Faults::default() });
    let busy = occupy(&store);
    let puts: Vec<_> = (0..100).map(|n| start(store.put_async([n], ""))).collect();
    drop(busy);
    assert!(puts.into_iter().map(|put| block_on(put).unwrap()).eq(3..103));
    assert_eq!(open(&disk.after_power_cut(1)).revision(), 102);
    let syncs = disk.elapsed_nanos() - before;
    assert_eq!(syncs, 4, "two commits");
}

#[test]
fn only_a_write_that_has_begun_outlives_its_future_and_its_store() {
    let store = open(&SimDisk::new(1));
    let (busy, watcher) = (occupy(&store), store.watch(..));
    drop(start(store.put_async("cancelled", "")));
    drop((store, busy));
    assert!(watcher.map(|event| event.unwrap().key().clone()).eq(["begun"]));
}

#[test]
fn a_pending_update_lets_other_tasks_write() {
    let store = open(&SimDisk::new(1));
    let (tried, has_tried) = mpsc::channel();
    let take = store.update_when_async(move |txn| {
        tried.send(()).unwrap();
        Ok::<_, Error>(if txn.delete("job")? { Poll::Ready(txn.revision()) } else { Poll::Pending })
    });
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(block_on(take).unwrap(), 4));
        for key in ["other", "job"] {
            has_tried.recv().unwrap();
            block_on(store.put_async(key, "")).unwrap();
        }
    });
}

#[test]
fn a_commit_or_the_end_of_the_store_wakes_a_watcher() {
    let store = crate::open(&SimDisk::new(1), 10).unwrap();
    let (sender, woken) = mpsc::channel();
    let signal = Arc::new(Signal(sender));
    let waker = Waker::from(signal.clone());
    let (mut watcher, cx) = (store.watch(Keys::one("k")), &mut Context::from_waker(&waker));
    assert!(
        (0..10).all(|_| watcher.poll_recv(cx).is_pending() && store.watch(..).poll_recv(cx).is_pending())
    );
    assert_eq!((Arc::strong_count(&signal), woken.try_iter().count()), (3, 0));
    store.put("k", "v").unwrap();
    assert_eq!((woken.try_iter().count(), block_on(watcher.recv_async()).unwrap().revision()), (1, 2));
    assert!(watcher.poll_recv(cx).is_pending());
    drop(store);
    assert!(woken.try_recv().is_ok() && matches!(watcher.poll_recv(cx), Poll::Ready(Err(Error::Closed))));
}
