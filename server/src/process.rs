//! Runs an embedded member as the purpose of a process: with a logger, signals, raised limits and the service manager.

use std::time::Duration;

use anyhow::{Context as _, Result};
use stanchion_startup::announce;
use stanchion_startup::log::start_log;
use stanchion_system::mapped::{is_resident, read_errors_as_zeros};
use stanchion_system::scheduler::shorten_time_slices;

use crate::config::{Config, Notice};
use crate::embedded::{Builder, Embedded, Error};
use crate::front::raise_limit;
use crate::lifecycle::{Signals, Stop, extend_start, lock_memory, notify_ready};
use crate::metrics::check_descriptors;

/// Runs a member until it is stopped.
///
/// # Errors
/// The error that prevents the start, with a remedy, or the fatal error that has ended the member.
pub fn run(config: &Config, notices: &[Notice]) -> Result<Stop> {
    let logging = start_log(config, notices)?;
    announce::settings(config);
    raise_limit()?;
    read_errors_as_zeros().context("SIGBUS cannot be handled")?;
    if config.memory_mlock {
        lock_memory()?;
    }
    if let Err(error) = is_resident(std::ptr::from_ref(config).cast(), 1) {
        tracing::warn!(%error, "mincore is refused, so reads from the disk delay other requests; allow this system call");
    }
    // The other threads are created later and inherit it.
    if let Err(error) = shorten_time_slices() {
        tracing::debug!(%error, "no short time slices; requests take longer while the machine is busy");
    }
    let tokio =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("no event loop")?;
    tokio.block_on(until_signal(Embedded::builder().config(config.clone()).own_process(logging.control())))
}

async fn until_signal(builder: Builder) -> Result<Stop> {
    let mut signals = Signals::install().context("signals cannot be handled")?;
    let member = builder.spawn()?;
    let stop = tokio::select! {
        stop = signals.stop() => stop,
        ended = member.ended() => match ended {
            Ok(()) | Err(Error::Removed) => Stop::Removed,
            Err(error) => return Err(error.into()),
        },
        () = attend(&member) => unreachable!("it never ends"),
    };
    tracing::info!(signal = stop.name(), "received signal; shutting down");
    member.begin_stop();
    // The exit releases the rest. It does not wait for the lookup of a host name.
    match member.ended().await {
        Ok(()) | Err(Error::Removed) => Ok(stop),
        Err(error) => Err(error.into()),
    }
}

/// Informs the service manager about the start. Then it warns whenever the process has few file descriptors left.
async fn attend(member: &Embedded) {
    let started = tokio::select! {
        started = member.started() => started,
        () = extend_start() => member.started().await,
    };
    if started.is_ok() {
        notify_ready();
    }
    loop {
        check_descriptors();
        tokio::time::sleep(Duration::from_secs(600)).await;
    }
}
