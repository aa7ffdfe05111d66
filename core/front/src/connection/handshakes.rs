//! TLS handshakes of clients. A handshake takes a millisecond or more of CPU time. A few threads of their own
//! run them with pauses, so that they hardly delay requests.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::{available_parallelism, sleep};
use std::time::{Duration, Instant};

use stanchion_tls::{Accepted, Acceptor};
use tokio::runtime::{Builder, Runtime};

use crate::connection::accept::{Socket, move_to};
use crate::connection::event_loops::run_on;

/// Handle to the handshake threads. They end when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Handshakes {
    acceptor: Acceptor,
    threads: Arc<Threads>,
}

/// A runtime that can be dropped within another runtime.
#[derive(Debug)]
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Handshakes {
    /// Starts one thread for every two processors.
    ///
    /// # Errors
    /// The operating system provides no thread or no I/O event queue.
    pub fn start(acceptor: Acceptor) -> io::Result<Handshakes> {
        let threads = available_parallelism().map_or(1, usize::from).div_ceil(2);
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("handshakes")
            .enable_all()
            .build()?;
        Ok(Handshakes { acceptor, threads: Arc::new(Threads(Some(runtime))) })
    }

    /// Runs the handshake of a connection from `remote`. Returns `None` if it fails, and logs the reason.
    pub(crate) async fn accept(
        &self,
        mut socket: Socket,
        remote: Option<SocketAddr>,
    ) -> Option<Accepted<Socket>> {
        let runtime = self.threads.0.as_ref()?.handle();
        if let Err(error) = move_to(&mut socket, runtime) {
            tracing::debug!(%error, "a connection ended before its handshake");
            return None;
        }
        let (acceptor, address) = (self.acceptor.clone(), remote.map(|remote| remote.ip()));
        match run_on(runtime, Paced(Box::pin(async move { acceptor.accept(socket, address).await }))).await? {
            Ok(accepted) => Some(accepted),
            Err(rejected) => {
                rejected.log("rejected connection on client endpoint", remote);
                None
            }
        }
    }
}

/// Duration of the pause after a step of a handshake, in multiples of the step's duration.
const PAUSE: u32 = 2;
/// A step that seems longer was interrupted by other threads.
const LONGEST_STEP: Duration = Duration::from_millis(2);
/// Shorter pauses are combined with the next one.
const SHORTEST_PAUSE: Duration = Duration::from_micros(500);

/// End of the pause of a handshake thread. If many clients connect, the pauses leave most of the CPU time to
/// requests. A single client does not wait.
#[derive(Clone, Copy)]
struct Pause {
    until: Instant,
}

impl Pause {
    /// Returns how long a step must still wait at `now`.
    fn left(self, now: Instant) -> Duration {
        let left = self.until.saturating_duration_since(now);
        if left < SHORTEST_PAUSE { Duration::ZERO } else { left }
    }

    /// Returns the pause after a step.
    fn after(self, began: Instant, ended: Instant) -> Pause {
        let step = ended.duration_since(began).min(LONGEST_STEP);
        Pause { until: self.until.max(ended) + step * PAUSE }
    }
}

thread_local! {
    static THREADS_PAUSE: Cell<Pause> = Cell::new(Pause { until: Instant::now() });
}

/// A handshake that waits for the end of the thread's pause before each step.
struct Paced<F>(Pin<Box<F>>);

impl<F: Future> Future for Paced<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let pause = THREADS_PAUSE.get();
        // The thread runs only handshakes, and they may all wait.
        sleep(pause.left(Instant::now()));
        let began = Instant::now();
        let result = self.0.as_mut().poll(context);
        THREADS_PAUSE.set(pause.after(began, Instant::now()));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_steps_in_sequence_wait() {
        let start = Instant::now();
        let at = |micros| start + Duration::from_micros(micros);
        let idle = Pause { until: start };
        assert_eq!(idle.left(at(10)), Duration::ZERO);
        let after_one = idle.after(at(1000), at(2000));
        assert_eq!(after_one.left(at(2000)), Duration::from_millis(2));
        assert_eq!(after_one.left(at(3000)), Duration::from_millis(1));
        assert_eq!(after_one.left(at(4000)), Duration::ZERO);
        // Short pauses add up.
        let after_short = idle.after(at(1000), at(1100)).after(at(1100), at(1350));
        assert_eq!(after_short.left(at(1350)), Duration::from_micros(500));
        let interrupted = idle.after(at(0), at(90_000));
        assert_eq!(interrupted.left(at(90_000)), LONGEST_STEP * PAUSE);
    }
}
