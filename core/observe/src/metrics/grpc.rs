//! Metrics of gRPC calls by method, status code and kind of stream.

use std::fmt;
use std::sync::{Arc, OnceLock};

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, Result};
use stanchion_api::grpc_methods;

use super::buckets;
use super::registrar::Registrar;

/// Names of the gRPC status codes in numeric order, as used in metric labels.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Returns the name of a numeric gRPC status code, or `Unknown` for an invalid one.
#[must_use]
pub fn code_name(code: i32) -> &'static str {
    CODES[place(code)]
}

fn place(code: i32) -> usize {
    const UNKNOWN: usize = 2;
    usize::try_from(code).ok().filter(|code| *code < CODES.len()).unwrap_or(UNKNOWN)
}

/// Path and kind of a method.
type Known = (&'static str, &'static str);

macro_rules! known {
    ($({ $($service:literal { $(
        $name:ident: $kind:ident $request:ident => $response:ident, $module:ident::$handler:ident, $json:tt,
        $members:ident, $credentials:ident, $change:ident, $retry:ident;
    )* })* })*) => {
        &[$($($((concat!("/", $service, "/", stringify!($name)), kind!($kind))),*),*),*]
    };
}

macro_rules! kind {
    (Unary) => {
        "unary"
    };
    (ServerStream) => {
        "server_stream"
    };
    (Subscription) => {
        "server_stream"
    };
    (BothStreams) => {
        "bidi_stream"
    };
}

const KNOWN: &[Known] = grpc_methods!(known);

/// Whether a method is exported before its first call. As in etcd, locks and elections are not.
fn is_exported_at_start(path: &str) -> bool {
    !path.starts_with("/v3")
}

/// `grpc_server_*`.
pub struct Grpc {
    started: IntCounterVec,
    handled: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    seconds: Option<HistogramVec>,
    /// Handles in the order of `KNOWN`. Looking up the label values for each call would hash them four times.
    methods: Vec<OnceLock<Arc<Method>>>,
}

/// Metric handles of one method.
pub struct Method {
    /// Number of started calls.
    pub started: IntCounter,
    /// Number of messages from clients.
    pub received: IntCounter,
    /// Number of messages to clients.
    pub sent: IntCounter,
    handled: [IntCounter; 17],
    seconds: Option<Histogram>,
}

impl fmt::Debug for Grpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grpc").field("methods", &self.methods.len()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Method").field("started", &self.started.get()).finish_non_exhaustive()
    }
}

impl Method {
    /// Counts a finished call by its numeric gRPC status; invalid codes count as `Unknown`. With extensive
    /// metrics, also records its duration in seconds.
    pub fn handled(&self, code: i32, seconds: f64) {
        self.handled[place(code)].inc();
        if let Some(histogram) = &self.seconds {
            histogram.observe(seconds);
        }
    }
}

impl Grpc {
    pub(super) fn register(r: &Registrar<'_>, extensive: bool) -> Result<Self> {
        let labels = ["grpc_method", "grpc_service", "grpc_type"];
        let with_code = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];
        let seconds = extensive.then(|| {
            r.histograms(
                "grpc_server_handling_seconds",
                "Seconds of a call on the server.",
                &labels,
                buckets::grpc(),
            )
        });
        let families = Self {
            started: r.counters("grpc_server_started_total", "Calls started on the server.", &labels)?,
            handled: r.counters(
                "grpc_server_handled_total",
                "Calls completed on the server, regardless of success or failure.",
                &with_code,
            )?,
            received: r.counters(
                "grpc_server_msg_received_total",
                "Messages received from clients on the server.",
                &labels,
            )?,
            sent: r.counters(
                "grpc_server_msg_sent_total",
                "Messages sent to clients by the server.",
                &labels,
            )?,
            seconds: seconds.transpose()?,
            methods: KNOWN.iter().map(|_| OnceLock::new()).collect(),
        };
        for (path, _) in KNOWN.iter().filter(|(path, _)| is_exported_at_start(path)) {
            let _ = families.method(path);
        }
        Ok(families)
    }

    /// Returns the handles of the method with this request path (`/etcdserverpb.KV/Put`).
    ///
    /// The path must belong to an existing method, because handles are never freed.
    #[must_use]
    pub fn method(&self, path: &str) -> Arc<Method> {
        // The most frequent methods come first.
        match KNOWN.iter().position(|(known, _)| *known == path) {
            Some(index) => self.methods[index].get_or_init(|| Arc::new(self.make(path))).clone(),
            None => Arc::new(self.make(path)),
        }
    }

    fn make(&self, path: &str) -> Method {
        let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or(("unknown", path));
        let kind = KNOWN.iter().find(|(known, _)| *known == path).map_or("unary", |(_, kind)| kind);
        let labels = [method, service, kind];
        Method {
            started: self.started.with_label_values(&labels),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handled: CODES.map(|code| self.handled.with_label_values(&[code, method, service, kind])),
            seconds: self.seconds.as_ref().map(|histograms| histograms.with_label_values(&labels)),
        }
    }
}
