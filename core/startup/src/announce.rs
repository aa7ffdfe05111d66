//! Log lines and gauges of a start: the settings, the member's identity, and the addresses that it serves.

use std::io::IsTerminal as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use stanchion_config::{Config, ETCD_VERSION, Endpoint, GATES, Stage, VERSION, format_duration};
use stanchion_front::Offer;
use stanchion_member::MemberHandle;
use stanchion_observe::logging::Format;
use stanchion_observe::metrics::Metrics;

use crate::listeners::Bound;
use crate::log::log_format;

/// Returns the end of a line about traffic without TLS. On a terminal, it warns only if other machines can
/// reach the address. `address` is an IP address with a port, or the path of a Unix socket.
pub fn insecurely(config: &Config, address: &str) -> &'static str {
    let is_local =
        address.parse().map_or(true, |address: SocketAddr| address.ip().to_canonical().is_loopback());
    if is_local && matches!(log_format(config), Format::Terminal { .. }) {
        " on this machine"
    } else {
        " insecurely; this is strongly discouraged!"
    }
}

/// Logs the settings before any file is opened. Field names are those of etcd.
pub fn settings(config: &Config) {
    tracing::info!(
        "etcd-version" = ETCD_VERSION,
        "server-version" = VERSION,
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "wal-dir" = %config.wal_dir.display(),
        "force-new-cluster" = config.force_new_cluster,
        "heartbeat-interval" = text(config.heartbeat_interval),
        "election-timeout" = text(config.election_timeout),
        "snapshot-count" = config.snapshot_count,
        "max-wals" = config.max_wals,
        "max-snapshots" = config.max_snapshots,
        "snapshot-catchup-entries" = config.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = list(&config.initial_advertise_peer_urls),
        "listen-peer-urls" = list(&config.listen_peer_urls),
        "advertise-client-urls" = list(&config.advertise_client_urls),
        "listen-client-urls" = list(&config.listen_client_urls),
        "listen-metrics-urls" = list(&config.listen_metrics_urls),
        "initial-cluster" = config.initial_cluster,
        "initial-cluster-state" = if config.join_existing { "existing" } else { "new" },
        "initial-cluster-token" = config.initial_cluster_token,
        "quota-backend-bytes" = config.quota_backend_bytes.unwrap_or(0),
        "max-request-bytes" = config.max_request_bytes,
        "max-concurrent-streams" = config.max_concurrent_streams,
        "pre-vote" = config.pre_vote,
        "corrupt-check-time-interval" = text(config.corrupt_check_time),
        "max-learners" = config.max_learners,
        "feature-gates" = config.feature_gates.explicit_text(),
        "downgrade-check-interval" = text(config.downgrade_check_time),
        "v2-deprecation" = "write-only",
        "starting an etcd server"
    );
}

/// Logs the identity of the member after its data directory is opened.
pub fn member(config: &Config, member: &MemberHandle) {
    let standing = member.standing();
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", standing.member_id),
        "local-server-version" = ETCD_VERSION,
        "cluster-id" = %format_args!("{:x}", standing.cluster_id),
        "data-dir" = %config.data_dir.display(),
        "starting etcd server"
    );
}

/// Sets the gauges that are constant during the life of the member.
pub fn name_member(metrics: &Metrics, config: &Config, member_id: u64) {
    metrics.server.version.with_label_values(&[ETCD_VERSION]).set(1);
    metrics.server.id.with_label_values(&[format!("{member_id:x}").as_str()]).set(1);
    for (name, stage, _) in GATES {
        let stage = match stage {
            Stage::Alpha => "ALPHA",
            Stage::Beta => "BETA",
        };
        let on = config.feature_gates.enabled(name);
        metrics.server.feature_enabled.with_label_values(&[*name, stage]).set(i64::from(on));
    }
}

/// Logs the address and protocols of a client listener.
pub fn serving(config: &Config, bound: &Bound) {
    let (traffic, address) = (bound.offer.traffic(), &bound.address);
    if bound.is_plain {
        tracing::info!(traffic, address, "serving client traffic{}", insecurely(config, address));
    }
    if bound.is_tls {
        tracing::info!(traffic, address, "serving client traffic securely");
    }
}

/// Returns the version, the addresses and a first command, for an operator who starts the member on a terminal.
#[must_use]
pub fn greeting(config: &Config, listeners: &[Bound]) -> String {
    let program = std::env::args_os().next().unwrap_or_else(|| "stanchion".into());
    let program = program.display();
    let addresses: Vec<&str> = listeners.iter().map(|bound| bound.address.as_str()).collect();
    let urls = |other: Offer| listeners.iter().filter(move |bound| bound.offer != other).filter_map(url);
    let console = match (urls(Offer::Grpc).next(), config.enable_console) {
        (Some(url), true) => format!("; console: {url}/console/"),
        (Some(url), false) => format!("; with --enable-console: {url}/console/"),
        (None, _) => String::new(),
    };
    let endpoint = match urls(Offer::Http).next() {
        _ if urls(Offer::Http).any(|url| url == "http://127.0.0.1:2379") => String::new(),
        Some(url) if url.starts_with("https") => format!(" --endpoints={url} --cacert=FILE"),
        Some(url) => format!(" --endpoints={}", url.trim_start_matches("http://")),
        None => String::new(),
    };
    format!(
        "{VERSION} serves on {} with its data in {}{console}; try: {program} ctl put greeting hello{endpoint}",
        addresses.join(", "),
        config.data_dir.display()
    )
}

/// Logs the greeting on a terminal. It is an ordinary log line, so programs can parse the output if a format is chosen.
pub fn greet(greeting: &str) {
    if std::io::stderr().is_terminal() {
        tracing::info!("{greeting}");
    }
}

/// Returns the URL at which this machine reaches a listener, unless that is a Unix socket.
fn url(bound: &Bound) -> Option<String> {
    let mut socket: SocketAddr = bound.address.parse().ok()?;
    if socket.ip().is_unspecified() {
        socket.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    Some(format!("{}://{socket}", if bound.is_plain { "http" } else { "https" }))
}

fn list(urls: &[Endpoint]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn text(duration: Duration) -> String {
    format_duration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}
