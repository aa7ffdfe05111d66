//! Executor that runs the calls of a connection on the connection's own task. Responses to requests from one
//! read leave with one write, and no other thread is woken. Long computations must run elsewhere (see
//! `event_loops`).
//!
//! Polling the connection costs more than most calls. It is therefore polled only after it was woken itself.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use futures_util::task::AtomicWaker;
use hyper::rt::Executor;
use stanchion_sync::Mutex;
use tokio::task::coop::has_budget_remaining;

use crate::connection::origin::Origin;
use crate::connection::wake_flag::WakeFlag;

/// Number of times that calls continue before the connection writes their data. More rounds save system calls, but a client
/// then waits for its first data: 4 keep the latency of 100 large streams on one connection, and all rounds raise it by half.
const CALL_ROUNDS: usize = 4;

/// A stream of the HTTP/2 library. The library resets it if it is dropped before its end.
struct Call {
    serving: Pin<Box<dyn Future<Output = ()> + Send>>,
    origin: Option<Origin>,
}

impl Future for Call {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let polled = self.serving.as_mut().poll(context);
        let Some(origin) = &self.origin else { return polled };
        if polled.is_pending() && !origin.stream().is_some_and(|stream| stream.is_reset(context.waker())) {
            return Poll::Pending;
        }
        origin.account().streams.fetch_sub(1, Relaxed);
        Poll::Ready(())
    }
}

/// Queue of the calls that the HTTP/2 library has started.
#[derive(Clone, Default)]
pub(crate) struct CallExecutor {
    new: Arc<Mutex<NewCalls>>,
}

#[derive(Default)]
struct NewCalls {
    calls: Vec<Call>,
    /// The stream of the next call.
    next: Option<Origin>,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        let NewCalls { calls, next } = &mut *self.new.lock();
        calls.push(Call { serving: Box::pin(call), origin: next.take() });
    }
}

impl CallExecutor {
    /// Returns the origin for a request that the library has just passed to its service. The library starts that call next.
    pub(crate) fn begin_stream(&self, connection: &Origin) -> Origin {
        connection.account().streams.fetch_add(1, Relaxed);
        self.new.lock().next.insert(connection.with_stream()).clone()
    }

    /// Polls a connection and its calls until the connection ends. Remaining calls are dropped, because their
    /// client is gone.
    pub(crate) async fn drive<C: Future>(&self, connection: C) -> C::Output {
        let mut connection = pin!(connection);
        let mut running = FuturesUnordered::new();
        let task = Arc::new(AtomicWaker::new());
        let (for_connection, for_calls) = (WakeFlag::new(&task), WakeFlag::new(&task));
        poll_fn(|context| {
            loop {
                if for_connection.take() {
                    let polled = connection.as_mut().poll(&mut for_connection.context());
                    if let Poll::Ready(ended) = polled {
                        return Poll::Ready(ended);
                    }
                    running.extend(self.new.lock().calls.drain(..));
                    for_calls.set();
                }
                // Completed calls have queued responses, which wakes the connection. The HTTP/2 library also wakes each call
                // that sends data. Those calls continue first, so that the connection writes the data of all together.
                for _ in 0..CALL_ROUNDS {
                    if !for_calls.take() {
                        break;
                    }
                    while let Poll::Ready(Some(())) = running.poll_next_unpin(&mut for_calls.context()) {}
                }
                let is_idle = || !for_connection.is_woken() && !for_calls.is_woken();
                if is_idle() {
                    task.register(context.waker());
                    // A wake-up before the registration did not reach the task.
                    if is_idle() {
                        return Poll::Pending;
                    }
                }
                if !has_budget_remaining() {
                    // Let the other connections of this event loop run.
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    /// Counts the polls of `future`.
    fn counted<F: Future>(polls: &Arc<AtomicUsize>, future: F) -> impl Future<Output = F::Output> {
        let polls = polls.clone();
        let mut future = Box::pin(future);
        poll_fn(move |context| {
            polls.fetch_add(1, Ordering::Relaxed);
            future.as_mut().poll(context)
        })
    }

    #[tokio::test]
    async fn a_connection_is_not_polled_for_its_calls() {
        let executor = CallExecutor::default();
        let polls = Arc::new(AtomicUsize::new(0));
        let (end, ended) = oneshot::channel();
        let (ask, asked) = oneshot::channel();
        executor.execute(async move {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            _ = ask.send(());
            tokio::task::yield_now().await;
            _ = end.send(());
        });
        let connection = counted(&polls, async move { (asked.await, ended.await) });
        assert_eq!(executor.drive(connection).await, (Ok(()), Ok(())));
        assert_eq!(polls.load(Ordering::Relaxed), 3, "at first, when it is asked, and at its end");
    }

    #[tokio::test]
    async fn the_connection_waits_for_calls_that_wake_themselves() {
        let executor = CallExecutor::default();
        let polls = Arc::new(AtomicUsize::new(0));
        let (respond, mut responses) = mpsc::unbounded_channel();
        for _ in 0..6 {
            let respond = respond.clone();
            executor.execute(async move {
                respond.send(()).unwrap();
                let mut is_first = true;
                poll_fn(|context| {
                    if !std::mem::take(&mut is_first) {
                        return Poll::Ready(());
                    }
                    context.waker().wake_by_ref();
                    Poll::Pending
                })
                .await;
            });
        }
        let connection = counted(&polls, async move {
            for _ in 0..6 {
                responses.recv().await.unwrap();
            }
        });
        executor.drive(connection).await;
        assert_eq!(polls.load(Ordering::Relaxed), 2, "at first, and after all responses");
    }

    #[tokio::test]
    async fn calls_run_until_the_connection_ends() {
        let executor = CallExecutor::default();
        let ran = Arc::new(AtomicUsize::new(0));
        let (end, ended) = oneshot::channel();
        let mut end = Some(end);
        for _ in 0..10 {
            let ran = ran.clone();
            executor.execute(async move {
                tokio::task::yield_now().await;
                ran.fetch_add(1, Ordering::Relaxed);
            });
        }
        let (watched, left) = (ran.clone(), ran.clone());
        executor.execute(async move {
            while watched.load(Ordering::Relaxed) < 10 {
                tokio::task::yield_now().await;
            }
            _ = end.take().map(|end| end.send(7));
            std::future::pending::<()>().await;
            left.fetch_add(1, Ordering::Relaxed);
        });
        assert_eq!(executor.drive(ended).await, Ok(7));
        assert_eq!(ran.load(Ordering::Relaxed), 10, "what waits for ever is dropped");
    }
}
