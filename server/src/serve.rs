//! Starts and stops a member: threads, listeners and readiness. It leaves the state of the process alone.
//!
//! `starting` has the steps until the threads run, and `running` the later ones. The work of the threads is in `runtime`, and
//! the handling of requests in `front`.

mod inputs;
mod running;
mod starting;

use std::borrow::Cow;

use anyhow::{Context as _, Result};
use stanchion_startup::auto_join;

use self::inputs::Inputs;
use self::running::Running;
use self::starting::Parts;
use crate::config::Config;
use crate::embedded::{Error, Host};
use crate::front::EventLoops;

pub use crate::process::run;

/// Runs a member on this thread until it has ended, and reports that to `host`. Returns when its threads, ports and locks are
/// released, so the next call can start it again.
pub(crate) fn run_member(config: &Config, host: &Host) {
    let inputs = match Inputs::read(config) {
        Ok(inputs) => inputs,
        Err(error) => return host.report_end(Err(error.into())),
    };
    let mut config = Cow::Borrowed(config);
    loop {
        let (tokio, readers, mut event_loops) = match start_threads() {
            Ok(started) => started,
            Err(error) => return host.report_end(Err(error.into())),
        };
        let event_loop_threads = event_loops.take_threads();
        let ending = tokio.block_on(serve_member(&config, &inputs, host, event_loops));
        let restart = ending.as_ref().ok().copied().filter(|ending| *ending != Ending::Stopped);
        if restart.is_none() {
            host.report_end(ending.map(drop));
        }
        // The end of the workers cancels all tasks of the member, and closes its listeners.
        drop(tokio);
        drop(event_loop_threads);
        drop(readers);
        match restart {
            None | Some(Ending::Stopped) => return,
            Some(Ending::Repair) => tracing::warn!("the member starts again for its repair"),
            // The volume may have another cluster.
            Some(Ending::Mounted) => inputs.has_set_password.set(false),
            Some(Ending::Rejoin) => {
                if let Err(error) = auto_join::retire(&config) {
                    return host.report_end(Err(error.into()));
                }
            }
        }
        if config.force_new_cluster {
            // The cluster may have new members by now.
            config.to_mut().force_new_cluster = false;
        }
    }
}

/// Regular end of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// The program has stopped it.
    Stopped,
    /// It was removed or has a damaged log, and `--auto-join` starts it again with a new id.
    Rejoin,
    /// It has found damage, which its next start repairs.
    Repair,
    /// A volume was mounted over its files, and its next start opens those of the volume.
    Mounted,
}

/// Starts the workers, the threads for long reads, and the event loops for clients.
fn start_threads() -> Result<(tokio::runtime::Runtime, tokio::runtime::Runtime, EventLoops)> {
    let tokio =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("no worker threads")?;
    // Leave the other cores to clients, peers and the member's own threads.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let event_loops = tokio.block_on(async { EventLoops::start(cores.div_ceil(2)) });
    let readers = tokio::runtime::Builder::new_multi_thread().thread_name("reader").enable_all().build();
    let readers = readers.context("no reading threads")?;
    let event_loops = event_loops.context("no serving threads")?.with_readers(readers.handle().clone());
    Ok((tokio, readers, event_loops))
}

/// Runs one life of a member, from its start to its stop.
async fn serve_member(
    config: &Config,
    inputs: &Inputs,
    host: &Host,
    event_loops: EventLoops,
) -> Result<Ending, Error> {
    let mut parts = Parts::prepare(config, inputs, host)?;
    let runtime = match parts.start().await {
        Ok(runtime) => runtime,
        Err(ending) => return ending,
    };
    let mut running = Running::new(&mut parts, runtime, event_loops)?;
    let ending = match running.become_ready(&parts).await {
        Ok(()) => running.serve_clients(&mut parts).await,
        Err(ending) => ending,
    };
    parts.backup.stop();
    running.stop().and(ending)
}
