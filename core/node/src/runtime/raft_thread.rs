//! The raft thread. Other threads also step raft and the applier while these are idle.
//!
//! Waking a thread costs more than a step, and a single client waits for every wake-up in sequence. Its put
//! needs two:
//!
//! | thread | work |
//! |---|---|
//! | connection | proposes the request and steps raft; wakes the log writer |
//! | log writer | writes and syncs the log, steps raft, applies the committed entry; wakes the connection |
//! | connection | sends the response |
//!
//! With more clients, the raft thread, the log writer and the applier work at the same time, and each processes
//! all that has arrived as one batch.
//!
//! `stanchion_sync::pipeline` has the rules that keep the order of the log, and a test of their thread schedules.
//! Only the raft thread blocks on a lock here. Only the log writer writes the log, and it holds no lock meanwhile.
//! The simulator applies entries on the log writer in the same way (`applies_at_writer`).

use std::io;
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use stanchion_sync::pipeline::Pipeline;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Builder, Runtime};

use super::applier::ApplierLoop;
use super::fatal::Guarded as _;
use super::raft_loop::RaftLoop;
use crate::inboxes::RaftInbox;
use crate::shared::Fatal;

/// Raft and the applier, connected for all threads.
pub(super) type RaftPipeline = Pipeline<RaftLoop, ApplierLoop, Arc<RaftInbox>>;

/// Tokio runtime of the raft thread. It also serves the connections to other members. Dropping it cancels its tasks
/// without blocking.
pub(super) struct Network(Option<Runtime>);

impl Network {
    /// # Errors
    /// The operating system provides no I/O event queue.
    pub(super) fn new() -> io::Result<Network> {
        Ok(Network(Some(Builder::new_current_thread().enable_all().build()?)))
    }
}

impl Deref for Network {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        self.0.as_ref().expect("only dropping takes it")
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // A name lookup may still be running for a connection, and it can take arbitrarily long.
            runtime.shutdown_background();
        }
    }
}

/// Main loop of the raft thread. It also runs the tasks of `network`, which serve the connections to
/// other members. So a message reaches raft, and the response is sent, without another thread.
pub(super) fn run(pipeline: Arc<RaftPipeline>, network: Network) -> Result<(), Fatal> {
    // The loop runs as a task, because waking the future in `block_on` costs a system call even on the
    // same thread.
    let steps = network.spawn(async move { run_steps(&pipeline).await });
    network.block_on(steps).map_err(|panic| Fatal::new("a thread has panicked", panic))?
}

/// Steps raft with all queued inputs, again and again. Returns after `Stop`, or when the member is halted.
async fn run_steps(pipeline: &RaftPipeline) -> Result<(), Fatal> {
    let mut timer = Timer::new().map_err(|error| Fatal::new("no timer for raft", error))?;
    pipeline.first().lock().guarded(|raft| Ok(raft.start()?));
    while let Some(deadline) = run_step(pipeline) {
        // The input stays in the queue until raft is locked. Otherwise later input could overtake it.
        let waited = pipeline.inbox().wait_until(timer.wait_until(deadline)).await;
        waited.map_err(|error| Fatal::new("the timer of raft", error))?;
    }
    Ok(())
}

/// Returns the time of the next step if there is no input.
fn run_step(pipeline: &RaftPipeline) -> Option<Instant> {
    pipeline.first().lock().guarded(|raft| Ok(raft.step_with_queued()?.then(|| raft.deadline())))?
}

/// Kernel timer for the next tick. Tokio's timer would wake the thread twice for each tick, because it first waits
/// for a multiple of 64 ms.
struct Timer {
    timer: AsyncFd<OwnedFd>,
    deadline: Option<Instant>,
}

impl Timer {
    /// Creates the timer. Panics outside a tokio runtime.
    ///
    /// # Errors
    /// The operating system provides no timer.
    #[allow(deprecated, reason = "an OwnedFd keeps its number, which is what the newer, unsafe one asks for")]
    fn new() -> io::Result<Timer> {
        let timer =
            timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        Ok(Timer { timer: AsyncFd::with_interest(timer, Interest::READABLE)?, deadline: None })
    }

    /// Waits until `deadline`. Returns early if an earlier deadline passed while nobody waited.
    async fn wait_until(&mut self, deadline: Instant) -> io::Result<()> {
        if self.deadline != Some(deadline) {
            // Zero would stop the timer.
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            let once = Itimerspec {
                it_interval: Timespec::default(),
                it_value: left.try_into().map_err(io::Error::other)?,
            };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
            self.deadline = Some(deadline);
        }
        self.timer.readable().await?.clear_ready();
        self.deadline = None;
        Ok(())
    }
}
