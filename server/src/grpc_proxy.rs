//! `stanchion grpc-proxy`: runs the gRPC proxy as a process with log lines, signals and listeners.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Parser as _;
use stanchion_proxy::grpc::{Cli, Command, GrpcProxy, Start};
use stanchion_tls::Keeper;
use tokio::time::sleep;

use crate::front::{
    EventLoops, Front, Handshakes, Limits, Listener, Offer, Security, Servers, memory_limit, raise_limit,
};
use crate::gateway::{command_line, run_proxy};
use crate::lifecycle::{Signals, Stop, notify_ready};
use crate::listeners;
use crate::metrics::Metrics;

/// Time for calls to finish after the signal to stop. Watches end at once, and their clients continue on another proxy.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses the arguments after `grpc-proxy`.
///
/// # Errors
/// The help text or the invalid argument.
pub fn parse(args: &[OsString]) -> Result<Box<Start>, clap::Error> {
    let Command::Start(start) = Cli::try_parse_from(command_line("grpc-proxy", args))?.command;
    Ok(start)
}

/// Runs the proxy until a signal stops it.
///
/// # Errors
/// The error that prevents the start, with a remedy.
pub fn run(start: &Start) -> Result<Stop> {
    run_proxy(if start.debug { "debug" } else { "info" }, serve(start))
}

async fn serve(start: &Start) -> Result<Stop> {
    let max_connections = raise_limit()?;
    let listener = listeners::bind_proxy(&start.listen_addr)
        .with_context(|| format!("cannot listen on {} (--listen-addr)", start.listen_addr))?;
    let address = listener.local_addr()?;
    let metrics = Arc::new(Metrics::new(true).context("metrics")?);
    let proxy = GrpcProxy::open(start, metrics.clone()).await?;
    // Reloads changed certificates until it is dropped.
    let _keeper = Keeper::spawn(proxy.certificates(), |_| {});
    let acceptor = proxy.acceptor();
    let handshakes = acceptor.map(Handshakes::start).transpose().context("no threads for TLS handshakes")?;
    let security = handshakes.map_or(Security::Plain, Security::Tls);
    let mut offers = vec![(listener, security.clone(), Offer::Everything)];
    if !start.metrics_addr.is_empty() {
        offers.push(metrics_listener(&start.metrics_addr, &security)?);
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let event_loops = EventLoops::start(cores.div_ceil(2)).context("no serving threads")?;
    // A quarter of the memory is for requests and responses.
    let client_memory = usize::try_from(memory_limit() / 4).unwrap_or(usize::MAX);
    let limits = Limits { max_connections, client_memory, ..start.limits() };
    let front = Front::new(proxy.member(), limits, metrics, event_loops, None, vec![proxy.pages()]);
    let mut signals = Signals::install().context("signals cannot be handled")?;
    let mut servers = Servers::new(front);
    for (listener, security, offer) in offers {
        let address = listener.local_addr()?;
        tracing::info!(%address, "listening for gRPC proxy client requests");
        servers.add(Listener::Tcp(listener), security, offer);
    }
    tracing::info!(%address, "started gRPC proxy");
    notify_ready();
    let stop = signals.stop().await;
    tracing::info!(signal = stop.name(), "received signal; shutting down");
    servers.begin_stop();
    servers.finish(sleep(FINISH_TIMEOUT)).await;
    Ok(stop)
}

/// Binds `--metrics-addr`. An `https` URL uses the certificate for clients.
fn metrics_listener(url: &str, security: &Security) -> Result<(tokio::net::TcpListener, Security, Offer)> {
    let (security, address) = match stanchion_api::url::split_scheme(url) {
        ("http", address) => (Security::Plain, address),
        ("https", _) if matches!(security, Security::Plain) => {
            bail!("--metrics-addr={url} needs a certificate; give --cert-file and --key-file, or an http URL")
        }
        ("https", address) => (security.clone(), address),
        _ => bail!("--metrics-addr={url} is no URL; write http://HOST:PORT"),
    };
    let listener = listeners::bind_proxy(address.trim_end_matches('/'))
        .with_context(|| format!("cannot listen on {url} (--metrics-addr)"))?;
    Ok((listener, security, Offer::Metrics))
}
