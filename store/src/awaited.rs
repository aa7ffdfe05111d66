//! Writes that can be awaited, with any runtime.
//!
//! A transaction waits for the writer's lock and for the disk, so one thread of the store runs those of all tasks. It ends all that
//! have gathered, and commits them together.

use std::future::poll_fn;
use std::iter::once;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use crate::engine::Engine;
use crate::listener::Listener;
use crate::transaction::always_ready;
use crate::{Error, Result, Store, Transaction};

/// Runs a transaction up to its end in memory. Its result waits for the commit, and wakes the task.
pub(crate) type Job = Box<dyn FnOnce(&Engine) -> Box<dyn FnOnce(&Engine)> + Send>;

/// The body of the thread. It ends after the last job of a store that was dropped.
pub(crate) fn run(engine: &Engine, jobs: &mpsc::Receiver<Job>) {
    for first in jobs {
        let gathered: Vec<Job> = once(first).chain(jobs.try_iter()).collect();
        let ended: Vec<_> = gathered.into_iter().map(|job| job(engine)).collect();
        ended.into_iter().for_each(|finish| finish(engine));
    }
    engine.close();
}

/// A channel for one value.
fn oneshot<T: Send>() -> (impl FnOnce(T) + Send, impl Future<Output = T> + Send) {
    let sender = Arc::new(Mutex::new((None, Waker::noop().clone())));
    let receiver = sender.clone();
    let send = move |value| {
        let (_, waker) = std::mem::replace(&mut *sender.lock(), (Some(value), Waker::noop().clone()));
        waker.wake();
    };
    let receive = poll_fn(move |cx| {
        let (value, waker) = &mut *receiver.lock();
        waker.clone_from(cx.waker());
        value.take().map_or(Poll::Pending, Poll::Ready)
    });
    (send, receive)
}

/// Writes for async code. They block no thread of the runtime, and concurrent ones share their syncs.
///
/// A write is queued when its future is first polled. Dropping the future cancels it only until its transaction begins.
impl Store {
    /// Like [`put`](Self::put).
    ///
    /// # Errors
    /// Those of `put`.
    pub async fn put_async(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<u64> {
        let (key, value) = (key.as_ref().to_vec(), value.as_ref().to_vec());
        self.update_async(|txn| txn.put(key, value).map(|()| txn.revision())).await
    }

    /// Like [`put_with_ttl`](Self::put_with_ttl).
    ///
    /// # Errors
    /// Those of `put_with_ttl`.
    pub async fn put_with_ttl_async(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<u64> {
        let (key, value) = (key.as_ref().to_vec(), value.as_ref().to_vec());
        self.update_async(move |txn| txn.put_with_ttl(key, value, ttl).map(|()| txn.revision())).await
    }

    /// Like [`set_ttl`](Self::set_ttl).
    ///
    /// # Errors
    /// Those of `set_ttl`.
    pub async fn set_ttl_async(
        &self,
        key: impl AsRef<[u8]>,
        ttl: impl Into<Option<Duration>>,
    ) -> Result<bool> {
        let (key, ttl) = (key.as_ref().to_vec(), ttl.into());
        self.update_async(move |txn| txn.set_ttl(key, ttl)).await
    }

    /// Like [`delete`](Self::delete).
    ///
    /// # Errors
    /// Those of `delete`.
    pub async fn delete_async(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        let key = key.as_ref().to_vec();
        self.update_async(|txn| txn.delete(key)).await
    }

    /// Like [`update`](Self::update). `work` runs on a thread of the store, and its panic continues in the calling task.
    ///
    /// # Errors
    /// Those of `update`.
    pub async fn update_async<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        work: impl FnOnce(&mut Transaction<'_>) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        self.update_when_async(always_ready(work)).await
    }

    /// Like [`update_when`](Self::update_when), with `work` on a thread of the store. Dropping the future ends the wait, but a run
    /// of `work` that has begun can still take effect.
    ///
    /// # Errors
    /// Those of `update_when`.
    pub async fn update_when_async<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        mut work: impl FnMut(&mut Transaction<'_>) -> Result<Poll<T>, E> + Send + 'static,
    ) -> Result<T, E> {
        loop {
            let (send, receive) = oneshot();
            let awaiting = Arc::new(());
            let awaited = Arc::downgrade(&awaiting);
            self.submit(Box::new(move |engine| {
                let unless_cancelled = |txn: &mut Transaction<'_>| {
                    if awaited.strong_count() > 0 { work(txn) } else { Ok(Poll::Pending) }
                };
                let ended = catch_unwind(AssertUnwindSafe(|| Transaction::run(engine, unless_cancelled)));
                Box::new(move |engine| {
                    let durable = ended.map(|ended| match &ended {
                        Ok((Poll::Ready(_), ticket)) => engine.make_durable(ticket).and(ended),
                        _ => ended,
                    });
                    send((durable, work));
                })
            }))?;
            let (durable, returned) = receive.await;
            let (result, ticket) = durable.unwrap_or_else(|panic| resume_unwind(panic))?;
            if let Poll::Ready(result) = result {
                return result;
            }
            work = returned;
            let listener = Listener::new(self.engine());
            poll_fn(|cx| listener.poll(cx, |progress| self.engine().is_outdated(&ticket, progress))).await;
        }
    }
}
