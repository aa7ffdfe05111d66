//! Event loops for gRPC connections, each on its own thread. A connection stays on one event loop with all
//! its calls and streams. In a shared queue, each wake-up would wake another thread, which costs more than it
//! gains.
//!
//! Long computations would block all connections of an event loop. They run on separate workers: see
//! [`EventLoops::workers`].

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use futures_util::FutureExt as _;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The event loops, and the workers for long computations.
#[derive(Debug)]
pub struct EventLoops {
    /// Never empty.
    event_loops: Vec<EventLoop>,
    workers: Handle,
    readers: Option<Handle>,
    threads: Vec<Thread>,
}

/// The thread of an event loop. It ends when this is dropped.
#[derive(Debug)]
struct Thread {
    end: watch::Sender<()>,
    handle: JoinHandle<()>,
}

/// The threads of [`EventLoops`]. Dropping this ends their connections and waits for the threads.
#[derive(Debug)]
pub struct EventLoopThreads(Vec<Thread>);

impl Drop for EventLoopThreads {
    fn drop(&mut self) {
        for Thread { end, handle } in self.0.drain(..) {
            drop(end);
            // The panic hook has reported a panic.
            let _ = handle.join();
        }
    }
}

/// An event loop, and the number of its connections.
#[derive(Debug)]
struct EventLoop {
    runtime: Handle,
    /// Cloned for each connection, to count them.
    connections: Arc<()>,
}

/// Connection slot of an event loop. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) runtime: Handle,
    _connection: Arc<()>,
}

impl Slot {
    /// Runs a connection on the event loop, and then frees the slot.
    pub(crate) fn run(
        self,
        connection: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> {
        run_on(&self.runtime, connection).map(move |_| drop(self))
    }
}

impl EventLoops {
    /// Starts `threads` event loops, at least one. Must be called on the tokio runtime that runs long
    /// computations.
    ///
    /// # Errors
    /// The operating system provides no thread or no I/O event queue.
    pub fn start(threads: usize) -> io::Result<EventLoops> {
        let (event_loops, threads) = (0..threads.max(1)).map(EventLoop::start).collect::<io::Result<_>>()?;
        Ok(EventLoops { event_loops, workers: Handle::current(), readers: None, threads })
    }

    /// Runs long reads on `readers` instead of the workers. A hung disk then blocks no other task.
    #[must_use]
    pub fn with_readers(self, readers: Handle) -> EventLoops {
        EventLoops { readers: Some(readers), ..self }
    }

    /// Hands the threads to an owner that waits for their end. Otherwise they end in the background.
    pub fn take_threads(&mut self) -> EventLoopThreads {
        EventLoopThreads(std::mem::take(&mut self.threads))
    }

    /// Uses the current runtime for everything.
    #[must_use]
    pub fn here() -> EventLoops {
        let event_loop = EventLoop { runtime: Handle::current(), connections: Arc::new(()) };
        EventLoops {
            event_loops: vec![event_loop],
            workers: Handle::current(),
            readers: None,
            threads: Vec::new(),
        }
    }

    /// Returns a slot of the event loop with the fewest connections.
    pub(crate) fn slot(&self) -> Slot {
        let emptiest =
            self.event_loops.iter().min_by_key(|event_loop| Arc::strong_count(&event_loop.connections));
        let event_loop = emptiest.expect("there is an event loop");
        Slot { runtime: event_loop.runtime.clone(), _connection: event_loop.connections.clone() }
    }

    /// Runtime for long computations.
    pub(crate) fn workers(&self) -> &Handle {
        &self.workers
    }

    /// Runtime for long reads of the store, which can wait for the disk.
    pub(crate) fn readers(&self) -> &Handle {
        self.readers.as_ref().unwrap_or(&self.workers)
    }
}

/// Starts `task` on `runtime`. Dropping the returned future cancels it. The result is `None` if the runtime has ended.
pub(crate) fn run_on<F>(runtime: &Handle, task: F) -> impl Future<Output = Option<F::Output>> + use<F>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut running = JoinSet::new();
    running.spawn_on(task, runtime);
    async move { running.join_next().await?.ok() }
}

impl EventLoop {
    fn start(number: usize) -> io::Result<(EventLoop, Thread)> {
        let event_loop = Builder::new_current_thread().enable_all().build()?;
        let runtime = event_loop.handle().clone();
        let (end, mut ended) = watch::channel(());
        let handle = thread::Builder::new().name(format!("serve-{number}")).spawn(move || {
            // The sender is dropped and never sends.
            _ = event_loop.block_on(ended.changed());
        })?;
        Ok((EventLoop { runtime, connections: Arc::new(()) }, Thread { end, handle }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_gets_the_event_loop_with_the_fewest() {
        let event_loop = || EventLoop { runtime: Handle::current(), connections: Arc::new(()) };
        let event_loops = EventLoops {
            event_loops: vec![event_loop(), event_loop()],
            workers: Handle::current(),
            readers: None,
            threads: Vec::new(),
        };
        let first = event_loops.slot();
        let second = event_loops.slot();
        let taken = |event_loops: &EventLoops| -> Vec<usize> {
            event_loops
                .event_loops
                .iter()
                .map(|event_loop| Arc::strong_count(&event_loop.connections) - 1)
                .collect()
        };
        assert_eq!(taken(&event_loops), [1, 1]);
        drop(first);
        let third = event_loops.slot();
        assert_eq!(taken(&event_loops), [1, 1]);
        drop((second, third));
        assert_eq!(taken(&event_loops), [0, 0]);
    }

    #[tokio::test]
    async fn an_event_loop_has_its_own_thread() {
        let event_loops = EventLoops::start(1).unwrap();
        let name = || thread::current().name().map(str::to_owned);
        let slot = event_loops.slot();
        assert_eq!(slot.runtime.spawn(async move { name() }).await.unwrap().as_deref(), Some("serve-0"));
        let worker = event_loops.workers().spawn(async move { name() }).await.unwrap();
        assert_eq!(worker, name());
    }
}
