//! Servers for clients: gRPC, the JSON gateway and the plain HTTP endpoints of the client port, on top of a
//! [`Backend`].
//!
//! This crate validates requests and enforces limits. It has no access to storage engines, the log or the
//! store.
//!
//! # Modules
//!
//! Each part uses only the parts below it in this table, and the shared state [`Front`]. A test of `server` checks that.
//!
//! | part | content |
//! |---|---|
//! | `serve`, `waiting` | listeners of a member, and of a process that is none yet |
//! | `http` | plain HTTP: probes, metrics, websockets, services of other crates |
//! | `methods` | table of all methods, dispatch by path |
//! | `gateway` | calls in JSON |
//! | `grpc` | calls in gRPC |
//! | `services` | handlers, one file for each service |
//! | `calls` | admission, permissions, reserved keys, audit, metrics, forwarding |
//! | `flows` | fair queues, the window of writes, the limits file |
//! | `connection`, `memory_limit` | sockets, TLS handshakes, event loops, memory of transfers |
//!
//! # Invariants
//!
//! - Every request of a client passes `calls/`. An `HttpService` of another crate exchanges its `Entrance` for a `Pass`,
//!   which checks the permission and begins the audit record. The pass makes the service's calls and transactions.
//! - A gRPC connection, its calls and its streams stay on one thread. Responses to calls that arrived together leave with
//!   one system call.
//! - `calls/request.rs` hides message types, so the code around the handlers is compiled once.
//! - Checksums and large batches of events run on tokio's workers, and long ranges on those of a second runtime.
//! - TLS handshakes run on threads of their own and pause, so that requests get processors.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | for a single client, its connection thread writes the log | puts 16 % faster. If the disk is slow, a second thread must take over the connections |
//! | a smaller flow-control window if memory is small | waiting uploads need less memory, but a put of 1.4 MB times out at a round trip of 200 ms |
//! | busy waiting instead of sleeping | twice the CPU time per put |

mod calls;
mod connection;
mod flows;
mod gateway;
mod grpc;
mod http;
mod memory_limit;
mod methods;
mod serve;
mod services;
mod waiting;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio_stream::Stream;
use tonic::Status;

use stanchion_member::{Backend, Budget, Encoded};
use stanchion_observe::audit::AuditLog;
use stanchion_observe::logging::Control;
use stanchion_observe::metrics::Metrics;
use stanchion_observe::trace::Tracer;
use stanchion_sync::Mutex;

pub use calls::permissions::Need;
pub use calls::upload::BodyError;
pub use connection::Offer;
pub use connection::accept::CommonName;
pub use connection::accept::{Listener, LocalListener, Security};
pub use connection::descriptors::{max_connections, raise_limit};
pub use connection::event_loops::{EventLoopThreads, EventLoops};
pub use connection::handshakes::Handshakes;
pub use flows::LimitsFile;
pub use flows::passwords::Passwords;
pub use http::entrance::{Entrance, Pass};
pub use http::service::{HttpAnswer, HttpService};
pub use http::{text as http_response, unescaped};
pub use memory_limit::memory_limit;
pub use serve::{Servers, serve};
pub use waiting::{Awaited, Obstacle, serve_waiting};

/// An HTTP request. Its body arrives in parts.
pub type HttpRequest = ::http::Request<tonic::body::Body>;
/// An HTTP response.
pub type HttpResponse = ::http::Response<tonic::body::Body>;

/// Configured limits and intervals.
#[derive(Debug, Clone)]
pub struct Limits {
    /// `--max-request-bytes`: maximum size of a request with its log header, in bytes.
    pub max_request_bytes: usize,
    /// `--max-txn-ops`.
    pub max_txn_ops: usize,
    /// Maximum number of client connections; further ones wait. Metrics listeners do not count.
    pub max_connections: usize,
    /// The [`Budget`] of memory for the traffic of clients, in bytes.
    pub client_memory: usize,
    /// `--max-concurrent-streams` per connection.
    pub max_concurrent_streams: u32,
    /// `--experimental-watch-progress-notify-interval` and its successor.
    pub watch_progress_interval: Duration,
    /// `--auth-token-ttl`.
    pub simple_token_ttl: Duration,
    /// Election timeout. Streams that require a leader check for one at this interval.
    pub election_timeout: Duration,
    /// Timeout of a health check, and the time for which a stalled transfer may hold memory.
    pub request_timeout: Duration,
    /// Feature gate `StopGRPCServiceOnDefrag`: the health service reports `NOT_SERVING` during a
    /// defragmentation.
    pub stop_on_defrag: bool,
    /// `--warning-unary-request-duration`: unary calls that take longer are logged.
    pub warn_unary: Duration,
    /// `--grpc-keepalive-min-time`: minimum interval between pings. The server closes connections that ping
    /// more often.
    pub keepalive_min: Duration,
    /// Interval of the server's pings on idle connections. `None` disables them.
    pub keepalive_interval: Option<Duration>,
    /// Maximum wait for the response to a ping.
    pub keepalive_timeout: Duration,
    /// `--cors`: allowed origins; empty or `*` = all.
    pub cors: Vec<String>,
    /// `--host-whitelist`: accepted hosts without TLS; empty or `*` = all.
    pub host_whitelist: Vec<String>,
    /// `--enable-grpc-gateway`.
    pub gateway: bool,
    /// `--client-cert-auth`: callers without a token are identified by the common name of their certificate.
    pub client_cert_auth: bool,
    /// `--bcrypt-cost`: binary logarithm of the number of hashing rounds for a password.
    pub bcrypt_cost: u32,
}

/// Number of bytes by which a gRPC message may exceed `--max-request-bytes`.
const GRPC_OVERHEAD: usize = 512 * 1024;

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_request_bytes: 1_572_864,
            max_txn_ops: 128,
            max_connections: usize::MAX,
            client_memory: usize::MAX,
            max_concurrent_streams: u32::MAX,
            watch_progress_interval: Duration::from_secs(600),
            simple_token_ttl: Duration::from_secs(300),
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(7),
            stop_on_defrag: false,
            warn_unary: Duration::from_millis(300),
            keepalive_min: Duration::from_secs(5),
            keepalive_interval: Some(Duration::from_secs(7200)),
            keepalive_timeout: Duration::from_secs(20),
            cors: vec!["*".into()],
            host_whitelist: vec!["*".into()],
            gateway: true,
            client_cert_auth: false,
            bcrypt_cost: 10,
        }
    }
}

impl Limits {
    /// Maximum size of a gRPC request message in bytes. Watch responses of this size are split if the client
    /// allows it.
    pub fn max_message_bytes(&self) -> usize {
        self.max_request_bytes + GRPC_OVERHEAD
    }
}

/// Shared state of all client connections and requests.
pub struct Front {
    backend: Backend,
    limits: Limits,
    metrics: Arc<Metrics>,
    /// A defragmentation runs, and `grpc.health.v1` must say so.
    is_defragmenting: tokio::sync::watch::Sender<bool>,
    event_loops: EventLoops,
    passwords: flows::passwords::Passwords,
    permits: connection::descriptors::Permits,
    flows: Arc<flows::Flows>,
    /// Places of ended writes, which the window gets back when the member has caught up. A task waits for that unless it is empty.
    behind: Mutex<Vec<flows::Permit>>,
    fan_out: services::fan_out::FanOut,
    /// Control of this process's log, if it has one.
    log: Option<Control>,
    audit: Option<AuditLog>,
    tracer: OnceLock<Tracer>,
    services: Vec<Arc<dyn HttpService>>,
    reserved: calls::reserved::Reserved,
    forwarding: calls::forward::Forwarding,
    /// The streams without an end of their own must end.
    is_stopping: tokio::sync::watch::Sender<bool>,
}

impl Front {
    /// Creates the server state for `backend`. Connections run on `event_loops`. `log` gives access to the log
    /// level. `services` answer their paths on the client port.
    pub fn new(
        backend: impl Into<Backend>,
        limits: Limits,
        metrics: Arc<Metrics>,
        event_loops: EventLoops,
        log: Option<Control>,
        services: Vec<Arc<dyn HttpService>>,
    ) -> Arc<Self> {
        let backend = backend.into();
        let flows = Arc::new(flows::Flows::new(Budget(limits.client_memory), metrics.clone()));
        if let Ok(store) = backend.reader() {
            let transfers = flows.transfers.clone();
            store.limit_responses(Arc::new(move || transfers.response_bytes()));
        }
        if let Ok(member) = backend.member() {
            let flows = flows.clone();
            member.offer_flows(Arc::new(move || flows.report()));
        }
        Arc::new(Front {
            passwords: flows::passwords::Passwords::new(limits.bcrypt_cost),
            permits: connection::descriptors::Permits::new(limits.max_connections),
            flows,
            behind: Mutex::default(),
            fan_out: services::fan_out::FanOut::default(),
            audit: backend.audit_log(),
            tracer: OnceLock::new(),
            backend,
            limits,
            metrics,
            is_defragmenting: tokio::sync::watch::Sender::new(false),
            event_loops,
            log,
            reserved: calls::reserved::Reserved(
                services
                    .iter()
                    .filter_map(|service| Some((service.reserved()?, service.described_end())))
                    .collect(),
            ),
            services,
            forwarding: calls::forward::Forwarding::default(),
            is_stopping: tokio::sync::watch::Sender::default(),
        })
    }

    /// Gives the calls from now on spans. Only the first tracer counts.
    pub fn trace_with(&self, tracer: Tracer) {
        self.tracer.get_or_init(|| tracer);
    }

    /// Ends watches and all other streams without an end, so that their clients continue on another member. Other calls
    /// continue.
    pub fn end_streams(&self) {
        self.is_stopping.send_replace(true);
        self.services.iter().for_each(|service| service.end_streams());
    }

    /// Resolves at [`end_streams`](Self::end_streams).
    fn stopping(&self) -> impl Future<Output = ()> + use<> {
        let mut is_stopping = self.is_stopping.subscribe();
        async move { drop(is_stopping.wait_for(|it| *it).await) }
    }

    fn service_for(&self, path: &str) -> Option<Arc<dyn HttpService>> {
        self.services.iter().find(|service| service.serves(path)).cloned()
    }

    /// Returns all metrics in Prometheus' text format, with current gauges.
    fn metrics_text(&self) -> Vec<u8> {
        self.backend.refresh(&self.metrics);
        self.flows.set_gauges();
        self.metrics.render().unwrap_or_else(|error| format!("# {error}\n").into_bytes())
    }
}

/// A decoded request with its original bytes.
#[derive(Clone)]
struct Raw<M> {
    message: M,
    bytes: Bytes,
}

type Inbound<M> = Pin<Box<dyn Stream<Item = Result<Raw<M>, Status>> + Send>>;
type Outbound<M> = Pin<Box<dyn Stream<Item = Result<Encoded<M>, Status>> + Send>>;
