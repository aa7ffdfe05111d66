//! `stanchion gateway`: runs the TCP gateway as a process with log lines, signals and a listener.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use stanchion_proxy::gateway::{Cli, Command, Gateway, Start};

use crate::front::raise_limit;
use crate::lifecycle::{Signals, Stop, notify_ready};
use crate::listeners;
use crate::logging::{Format, Logging, parse_level};

/// Time for open connections to finish after the signal to stop. Most requests take milliseconds. Watches never finish, and
/// their clients continue on another connection.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses the arguments after `gateway`.
///
/// # Errors
/// The help text or the invalid argument.
pub fn parse(args: &[OsString]) -> Result<Start, clap::Error> {
    let Command::Start(start) = Cli::try_parse_from(command_line("gateway", args))?.command;
    Ok(start)
}

/// Returns the command line of a proxy. As with etcd, flags may precede the command `start`.
pub(crate) fn command_line(program: &str, args: &[OsString]) -> Vec<OsString> {
    let mut words: Vec<OsString> = args.to_vec();
    let start = words.iter().position(|word| word == "start");
    if let Some(place) = start.filter(|_| words[0].as_encoded_bytes().starts_with(b"-")) {
        words[..=place].rotate_right(1);
    }
    words.insert(0, program.into());
    words
}

/// Runs a proxy with log lines on stderr until it stops.
pub(crate) fn run_proxy(log_level: &str, proxy: impl Future<Output = Result<Stop>>) -> Result<Stop> {
    let level = parse_level(log_level).context("unknown log level")?;
    let outputs = ["stderr".to_owned()];
    let format = Format::for_terminals(&outputs).unwrap_or(Format::Json);
    let _logging = Logging::start(&outputs, None, format, level).context("logging cannot start")?;
    let tokio =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("no worker threads")?;
    let stop = tokio.block_on(proxy);
    // A pending lookup of a host name must not delay the exit.
    tokio.shutdown_background();
    stop
}

/// Runs the gateway until a signal stops it.
///
/// # Errors
/// The error that prevents the start, with a remedy.
pub fn run(start: &Start) -> Result<Stop> {
    run_proxy("info", async {
        // Each forwarded connection needs two descriptors.
        let connections_max = (raise_limit()? / 2).max(1);
        let listener = listeners::bind_proxy(&start.listen_addr)
            .with_context(|| format!("cannot listen on {} (--listen-addr)", start.listen_addr))?;
        let gateway = Gateway::open(start, listener).await?;
        let mut signals = Signals::install().context("signals cannot be handled")?;
        notify_ready();
        let stop = async {
            let stop = signals.stop().await;
            tracing::info!(signal = stop.name(), "received signal; shutting down");
            stop
        };
        Ok(gateway.serve(connections_max, FINISH_TIMEOUT, stop).await)
    })
}
