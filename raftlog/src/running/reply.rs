//! The result of a call on its way to the caller, and the limit of the bytes that wait in a queue.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use parking_lot::Mutex;

use crate::Failure;

/// The result or the panic of a query, and the task that waits for it.
type Slot<T> = Arc<Mutex<(Option<thread::Result<Result<T, Failure>>>, Option<Waker>)>>;

/// The result of a call. Use `.await` on any executor, or [`wait`](Self::wait). Dropping it does not cancel the call.
#[derive(Debug)]
#[must_use = "the call can fail"]
pub struct Reply<T>(Slot<T>);

impl<T> Reply<T> {
    pub(super) fn new() -> (Self, Responder<T>) {
        let slot = Slot::default();
        (Self(slot.clone()), Responder { slot: Some(slot), share: None })
    }

    /// Blocks until the call has its result.
    pub fn wait(mut self) -> Result<T, Failure> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }
}

impl<T> Future for Reply<T> {
    type Output = Result<T, Failure>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = self.0.lock();
        let Some(result) = slot.0.take() else {
            slot.1 = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The node's side of a [`Reply`]. Dropping it without a result sends [`Failure::Unknown`].
pub(super) struct Responder<T> {
    slot: Option<Slot<T>>,
    pub(super) share: Option<Share>,
}

impl<T> Responder<T> {
    pub(super) fn send(mut self, result: thread::Result<Result<T, Failure>>) {
        self.finish(result);
    }

    fn finish(&mut self, result: thread::Result<Result<T, Failure>>) {
        let Some(slot) = self.slot.take() else { return };
        self.share = None;
        let (_, waker) = std::mem::replace(&mut *slot.lock(), (Some(result), None));
        // The caller then frees the slot, on the thread that has allocated it.
        drop(slot);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Responder<T> {
    fn drop(&mut self) {
        self.finish(Ok(Err(Failure::Unknown)));
    }
}

/// Counts the bytes in a queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

/// Bytes of a [`Budget`]. Dropping it returns them.
pub(super) struct Share(Budget, usize);

impl Budget {
    /// Takes `len` bytes, and 512 for the item itself, unless `limit` bytes are taken already.
    pub(super) fn take(&self, len: usize, limit: usize) -> Option<Share> {
        let share = Share(self.clone(), len + 512);
        (self.0.fetch_add(share.1, Relaxed) < limit).then_some(share)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.0.fetch_sub(self.1, Relaxed);
    }
}
