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
use std::sync::Arc;
use std::time::Instant;

use stanchion_sync::pipeline::Pipeline;
use tokio::runtime::{Builder, Runtime};

use crate::inboxes::RaftInbox;
use crate::runtime::applier::ApplierLoop;
use crate::runtime::fatal::Guarded as _;
use crate::runtime::raft::step::RaftLoop;
use crate::runtime::raft::timer::Timer;
use crate::shared::Fatal;

/// Raft and the applier, connected for all threads.
pub(crate) type RaftPipeline = Pipeline<RaftLoop, ApplierLoop, Arc<RaftInbox>>;

/// Tokio runtime of the raft thread. It also serves the connections to other members. Dropping it cancels its tasks
/// without blocking.
pub(crate) struct Network(Option<Runtime>);

impl Network {
    /// # Errors
    /// The operating system provides no I/O event queue.
    pub(crate) fn new() -> io::Result<Network> {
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
pub(crate) fn run(pipeline: Arc<RaftPipeline>, network: Network) -> Result<(), Fatal> {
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
