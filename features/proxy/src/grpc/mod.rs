//! gRPC proxy: serves many clients with few connections, watches and lease renewals of the cluster.
//!
//! `front` serves the clients. It forwards calls through `member`, which gives the proxy the form of a member. `cluster` has
//! the connection to the cluster, `watch` the shared watches, `renewals` the shared lease renewals, and `cache` the responses
//! to serializable reads.
//!
//! These calls are not simply forwarded:
//!
//! - **Watches.** Clients with the same range share one watch of the cluster, a `Feed`. It publishes its events to a
//!   `watch::Hub`, as the store of a member does. The hub's scans of history read another watch of the cluster
//!   (`watch/history.rs`).
//! - **Progress.** Each range has its own hub, because the cluster orders revisions only within a watch. `watch/stream.rs`
//!   merges the hubs of a client's stream, and answers a progress request with their lowest revision.
//! - **Revision of a new watcher.** The cluster checks the permission with a read. Its revision is the one at which the
//!   watcher begins.
//! - **Lease renewals** with the same credentials share one stream. A refusal belongs to its oldest renewal, and the others
//!   are repeated.
//! - **Serializable reads** without credentials come from a cache. A feed of each cached range tells when it changes. Each
//!   interruption of the feed invalidates the response.
//! - **Restores.** Another cluster id, or a linearizable response below the known revision, ends all feeds (`cluster.rs`).
//!
//! `SeenRevision` is the highest revision that a client connection has received. No later read of this connection has a
//! lower one.

mod cache;
mod cluster;
mod command;
mod leader;
mod member;
mod namespace;
mod pages;
mod registration;
mod renewals;
mod tokens;
mod watch;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use stanchion_client::wrap::Prefix;
use stanchion_client::{Client, Endpoint, Options};
use stanchion_front::{HttpService, Limits};
use stanchion_member::Backend;
use stanchion_observe::metrics::Metrics;
use stanchion_tls::{Acceptor, Connector, Protocol, Refresh, Settings, self_signed};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use cache::Cache;
use cluster::Cluster;
pub use command::{Cli, Command, Start};
use member::Proxy;
use pages::Pages;
use registration::Registration;
use renewals::Renewals;
use watch::Feeds;

/// Time in which a call must reach a member. A member that has received the call may take longer.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which unused cached responses are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(15);

/// Reason why the gRPC proxy does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `--resolver-prefix` without a TTL.
    #[error("invalid resolver-ttl {0}; give --resolver-ttl and --resolver-prefix, or neither")]
    ResolverTtl(i64),
    /// `--resolver-ttl` without a prefix.
    #[error("invalid resolver-prefix {0:?}; give --resolver-ttl and --resolver-prefix, or neither")]
    ResolverPrefix(String),
    /// A registration without an address.
    #[error("invalid advertise-client-url {0:?}; give the address of this proxy for clients")]
    Advertised(String),
    /// A generated certificate would be invalid at once.
    #[error("selfSignedCertValidity is invalid, it should be greater than 0")]
    Validity,
    /// `--experimental-leasing-prefix` is given.
    #[error(
        "--experimental-leasing-prefix is not supported; leave it out, and send reads that may be stale as serializable ones"
    )]
    Leasing,
    /// The domain has no records, or no DNS server answers.
    #[error("--discovery-srv: {0}; create the records, or write --endpoints instead")]
    Records(#[source] stanchion_client::Error),
    /// The DNS records contain only endpoints without TLS.
    #[error("the DNS records of {0} have no https endpoint; accept http endpoints with --insecure-discovery")]
    Insecure(String),
    /// An endpoint is invalid.
    #[error("--endpoints: {0}")]
    Endpoints(#[source] stanchion_client::Error),
    /// The proxy would forward each call to itself.
    #[error(
        "the endpoint {0} is this proxy (--listen-addr); give the client URLs of the members with --endpoints"
    )]
    OwnEndpoint(String),
    /// A certificate, key or option of TLS cannot be used.
    #[error("TLS for {side} cannot be used")]
    Tls {
        /// `clients` or `members`.
        side: &'static str,
        /// Cause.
        source: stanchion_tls::ConfigError,
    },
    /// No certificate could be generated.
    #[error("--auto-tls failed")]
    Generated(#[from] stanchion_tls::IssueError),
}

/// The parts of a proxy that its clients share.
#[derive(Debug)]
struct Shared {
    cluster: Arc<Cluster>,
    feeds: Arc<Feeds>,
    renewals: Renewals,
    cache: Cache,
    registration: Registration,
    metrics: Arc<Metrics>,
    ids: AtomicU64,
}

/// A gRPC proxy that is ready to serve clients with `stanchion_front`.
#[derive(Debug)]
pub struct GrpcProxy {
    shared: Arc<Shared>,
    /// TLS for clients.
    acceptor: Option<Acceptor>,
    connector: Option<Connector>,
    /// Background tasks, which end with the proxy.
    _tasks: JoinSet<()>,
}

impl GrpcProxy {
    /// Prepares a proxy. It connects to the cluster in the background. Must be called on the tokio runtime that runs the
    /// background tasks.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn open(start: &Start, metrics: Arc<Metrics>) -> Result<GrpcProxy, StartError> {
        start.check()?;
        for (flag, reason) in start.without_effect() {
            tracing::info!(flag, reason, "a flag has no effect");
        }
        let acceptor = start.acceptor()?;
        let connector = start.connector()?;
        let client = start.client(connector.clone()).await?;
        tracing::info!(endpoints = ?client.endpoints(), "forwarding requests to these members");
        let cluster = Arc::new(Cluster::new(client, Prefix::new(start.namespace.as_str())));
        let registration = Registration {
            address: start.advertise_client_url.clone(),
            prefix: start.resolver_prefix.clone(),
            ttl: Duration::from_secs(start.resolver_ttl.unsigned_abs()),
        };
        let shared = Arc::new(Shared {
            feeds: Feeds::new(cluster.clone(), metrics.clone()),
            renewals: Renewals::new(cluster.clone()),
            cache: Cache::new(metrics.clone()),
            registration,
            cluster,
            metrics,
            ids: AtomicU64::new(1),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(leader::observe(shared.cluster.clone()));
        tasks.spawn(clean_up(shared.clone()));
        let cluster = shared.cluster.clone();
        tasks.spawn(async move { cluster.tokens.refresh(&cluster.client).await });
        if !start.endpoints_auto_sync_interval.is_zero() {
            tasks.spawn(sync_endpoints(shared.cluster.clone(), start.endpoints_auto_sync_interval));
        }
        if !shared.registration.prefix.is_empty() {
            let (registration, cluster) = (shared.registration.clone(), shared.cluster.clone());
            tasks.spawn(async move { registration.run(&cluster).await });
        }
        Ok(GrpcProxy { shared, acceptor, connector, _tasks: tasks })
    }

    /// Returns the proxy in the form of a member.
    #[must_use]
    pub fn member(&self) -> Backend {
        Backend::Proxy(Arc::new(Proxy(self.shared.clone())))
    }

    /// Returns the pages for metrics and health.
    #[must_use]
    pub fn pages(&self) -> Arc<dyn HttpService> {
        Arc::new(Pages(self.shared.clone()))
    }

    /// Returns the TLS configuration for clients, or `None` without TLS.
    #[must_use]
    pub fn acceptor(&self) -> Option<Acceptor> {
        self.acceptor.clone()
    }

    /// Returns the TLS configurations, so that the caller can reload changed files.
    #[must_use]
    pub fn certificates(&self) -> Vec<Box<dyn Refresh>> {
        let acceptor = self.acceptor.clone().map(|acceptor| Box::new(acceptor) as Box<dyn Refresh>);
        let connector = self.connector.clone().map(|connector| Box::new(connector) as Box<dyn Refresh>);
        acceptor.into_iter().chain(connector).collect()
    }
}

impl Start {
    fn check(&self) -> Result<(), StartError> {
        let (prefix, ttl) = (&self.resolver_prefix, self.resolver_ttl);
        match (prefix.is_empty(), ttl > 0) {
            (false, false) => return Err(StartError::ResolverTtl(ttl)),
            (true, true) => return Err(StartError::ResolverPrefix(prefix.clone())),
            (false, true) if self.advertise_client_url.is_empty() => {
                return Err(StartError::Advertised(self.advertise_client_url.clone()));
            }
            _ => {}
        }
        if self.auto_tls && self.self_signed_cert_validity == 0 {
            return Err(StartError::Validity);
        }
        if self.experimental_leasing_prefix.is_empty() { Ok(()) } else { Err(StartError::Leasing) }
    }

    /// Returns the limits for clients.
    #[must_use]
    pub fn limits(&self) -> Limits {
        let set = |duration: Duration| (!duration.is_zero()).then_some(duration);
        let defaults = Limits::default();
        Limits {
            max_request_bytes: self.max_send_bytes as usize,
            max_concurrent_streams: self.max_concurrent_streams,
            keepalive_min: self.grpc_keepalive_min_time,
            keepalive_interval: set(self.grpc_keepalive_interval),
            keepalive_timeout: set(self.grpc_keepalive_timeout).unwrap_or(defaults.keepalive_timeout),
            warn_unary: if self.experimental_enable_grpc_logging {
                Duration::ZERO
            } else {
                defaults.warn_unary
            },
            ..defaults
        }
    }

    /// Returns the TLS configuration for clients.
    fn acceptor(&self) -> Result<Option<Acceptor>, StartError> {
        let failed = |source| StartError::Tls { side: "clients", source };
        let protocol =
            Protocol::new(&self.listen_cipher_suites, &self.tls_min_version, &self.tls_max_version)
                .map_err(failed)?;
        for suite in protocol.skipped_suites() {
            tracing::warn!("cipher-suite" = suite, "skipped a weak TLS cipher suite");
        }
        let files = [&self.cert_file, &self.key_file, &self.trusted_ca_file];
        let (cert_file, key_file) = if files.iter().any(|file| !file.as_os_str().is_empty()) {
            (self.cert_file.clone(), self.key_file.clone())
        } else if self.auto_tls {
            let host = self.listen_addr.rsplit_once(':').map_or(self.listen_addr.as_str(), |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let folder = self.data_dir.join("fixtures").join("proxy");
            let pair = self_signed(&folder, &[host], self.self_signed_cert_validity)?;
            (pair.cert_file, pair.key_file)
        } else {
            return Ok(None);
        };
        let settings = Settings {
            cert_file,
            key_file,
            trusted_ca_file: self.trusted_ca_file.clone(),
            crl_file: self.client_crl_file.clone(),
            protocol,
            ..Settings::default()
        };
        tracing::info!("tls-info" = %settings, "gRPC proxy server TLS");
        Acceptor::new(settings, &["h2", "http/1.1"]).map(Some).map_err(failed)
    }

    /// Returns the TLS configuration for members.
    fn connector(&self) -> Result<Option<Connector>, StartError> {
        let settings = Settings {
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            trusted_ca_file: self.cacert.clone(),
            skips_verification: self.insecure_skip_tls_verify,
            ..Settings::default()
        };
        let files = [&self.cert, &self.key, &self.cacert];
        let is_given = files.iter().any(|file| !file.as_os_str().is_empty()) || self.insecure_skip_tls_verify;
        let is_needed = self.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
        if !is_given && !is_needed && self.discovery_srv.is_empty() {
            return Ok(None);
        }
        if self.insecure_skip_tls_verify {
            tracing::warn!(
                "--insecure-skip-tls-verify: certificates of members are not verified; use it only for tests"
            );
        }
        // An endpoint without a scheme uses TLS only if a flag for it is given.
        let connector = Connector::anonymous(settings, &["h2"]);
        connector.map(Some).map_err(|source| StartError::Tls { side: "members", source })
    }

    async fn client(&self, connector: Option<Connector>) -> Result<Client, StartError> {
        let endpoints =
            if self.discovery_srv.is_empty() { self.endpoints.clone() } else { self.discovered().await? };
        if let Some(own) = endpoints.iter().find(|endpoint| reaches(endpoint, &self.listen_addr)) {
            return Err(StartError::OwnEndpoint(own.clone()));
        }
        let mut options = Options::new(endpoints)
            .map_err(StartError::Endpoints)?
            .request_timeout(REACH_TIMEOUT)
            .message_bytes_max(self.max_send_bytes as usize, self.max_recv_bytes as usize);
        if !self.dial_keepalive_time.is_zero() {
            options = options.keep_alive(self.dial_keepalive_time, self.dial_keepalive_timeout);
        }
        if let Some(connector) = connector {
            options = options.connector(connector);
        }
        Ok(Client::with_options(options).map_err(StartError::Endpoints)?.awaiting_answers())
    }

    /// Returns the endpoints in the records of the domain.
    async fn discovered(&self) -> Result<Vec<String>, StartError> {
        let records = stanchion_client::discover_records(&self.discovery_srv, &self.discovery_srv_name)
            .await
            .map_err(StartError::Records)?;
        let is_accepted = |url: &String| self.insecure_discovery || url.starts_with("https://");
        let endpoints: Vec<String> =
            records.into_iter().map(|record| record.url).filter(is_accepted).collect();
        if endpoints.is_empty() {
            Err(StartError::Insecure(self.discovery_srv.clone()))
        } else {
            Ok(endpoints)
        }
    }
}

/// Tells whether an endpoint leads to the listener with this address. Names other than `localhost` are not resolved.
fn reaches(endpoint: &str, listen_addr: &str) -> bool {
    let split = |address: &str| {
        let endpoint: Endpoint = address.parse().ok()?;
        let (host, port) = endpoint.host_and_port()?;
        Some((if host == "localhost" { "127.0.0.1" } else { host }.to_owned(), port))
    };
    let any_host = listen_addr.strip_prefix(':').map(|port| format!("0.0.0.0:{port}"));
    let (Some(to), Some(own)) = (split(endpoint), split(any_host.as_deref().unwrap_or(listen_addr))) else {
        return false;
    };
    let is_local = to.0.parse().is_ok_and(|host: IpAddr| host.is_ipv4() && host.is_loopback());
    let is_any = own.0.parse().is_ok_and(|host: IpAddr| host.is_unspecified());
    to == own || to.1 == own.1 && is_local && is_any
}

/// Removes unused responses from the cache until the task is aborted.
async fn clean_up(shared: Arc<Shared>) {
    loop {
        sleep(CLEANUP_INTERVAL).await;
        shared.cache.remove_idle(Instant::now());
    }
}

/// Replaces the endpoints by those of the members until the task is aborted.
async fn sync_endpoints(cluster: Arc<Cluster>, every: Duration) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let before = cluster.client.endpoints();
        match cluster.client.sync_endpoints().await {
            Ok(()) if cluster.client.endpoints() != before => {
                tracing::info!(endpoints = ?cluster.client.endpoints(), "the endpoints of the members have changed");
            }
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, "failed to update the endpoints of the members"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn the_own_listener_is_recognized() {
        for own in ["127.0.0.1:7", "localhost:7", "0.0.0.0:7", "[::]:7", ":7"] {
            for endpoint in ["127.0.0.1:7", "https://localhost:7"] {
                assert!(reaches(endpoint, own), "{endpoint} {own}");
            }
            for endpoint in ["127.0.0.1:8", "member:7", "[::1]:8"] {
                assert!(!reaches(endpoint, own), "{endpoint} {own}");
            }
        }
        assert!(reaches("http://[::1]:7", "[::1]:7"));
        assert!(!reaches("127.0.0.2:7", "127.0.0.1:7"));
    }

    #[test]
    fn a_certificate_with_a_common_name_is_never_used() {
        let dir = tempfile::tempdir().unwrap();
        let authority = stanchion_tls::Authority::new(dir.path()).unwrap();
        let [own, root] = ["", "root"].map(|name| authority.issue(name, &[]).unwrap());
        let (cert, key) = (own.cert_file.to_str().unwrap(), own.key_file.to_str().unwrap());
        let Command::Start(start) = Cli::parse_from(["", "start", "--cert", cert, "--key", key]).command;
        let connector = start.connector().unwrap().unwrap();
        std::fs::rename(root.cert_file, cert).unwrap();
        std::fs::rename(root.key_file, key).unwrap();
        connector.refresh(std::time::SystemTime::now());
        assert_eq!(connector.common_name().unwrap_or_default(), "");
        let Err(StartError::Tls { source, .. }) = start.connector() else { panic!("it is accepted") };
        assert!(source.to_string().contains("cert has non empty Common Name (root)"), "{source}");
    }
}
