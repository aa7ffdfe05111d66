//! Spans of sampled calls, with the names and attributes of etcd 3.7: one for the call, and one below it for its
//! operation on the store.

use std::any::Any;
use std::collections::HashMap;

use http::{HeaderMap, HeaderName};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_observe::trace::Value::{Bool, Int};
use stanchion_observe::trace::{self, Parent, Span, Tracer, Value};
use tonic::Code;

use crate::calls::check;
use crate::calls::request::Serving;
use crate::calls::route::Route;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Names of the codes in the gRPC specification.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

type Attributes = Vec<(&'static str, Value)>;

/// The spans of a call. They end in the order of the fields.
pub(super) struct CallSpans {
    operation: Option<Span>,
    call: Span,
}

impl CallSpans {
    /// Begins the span of a call, if that is sampled.
    pub(super) fn begin(tracer: &Tracer, route: Route, metadata: &HeaderMap) -> Option<Box<CallSpans>> {
        let text = |name| metadata.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let method = route.path.trim_start_matches('/');
        let call = tracer.begin(method, Parent::parse(text(TRACEPARENT), text(TRACESTATE)))?;
        call.set("rpc.system.name", Value::text("grpc"));
        call.set("rpc.method", Value::text(method));
        Some(Box::new(CallSpans { operation: None, call }))
    }

    /// Begins the span for the request `message`, if etcd has one.
    pub(super) fn begin_operation(&mut self, route: Route, message: &dyn Any) {
        self.operation =
            operation(route, message).map(|(name, attributes)| self.call.child(name, attributes));
    }

    /// Lets a handler and the member find the innermost span.
    pub(super) fn around<T: 'static>(&self, serving: Serving<T>) -> Serving<T> {
        Box::pin(self.operation.as_ref().unwrap_or(&self.call).clone().around(serving))
    }

    /// Records an error. Only faults of the server make the span fail.
    pub(super) fn fail(&self, code: Code, message: &str) {
        use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
        if matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss) {
            self.call.fail(message);
        }
    }

    pub(super) fn end(self, code: Code) {
        self.call.set("rpc.response.status_code", Value::text(CODES[code as usize]));
    }
}

fn operation(route: Route, message: &dyn Any) -> Option<(&'static str, Attributes)> {
    let range = |key, end| vec![("range_begin", Value::text(key)), ("range_end", Value::text(end))];
    Some(if let Some(request) = message.downcast_ref::<pb::RangeRequest>() {
        let mut attributes = range(&request.key, &request.range_end);
        attributes.extend([
            ("rev", Int(request.revision)),
            ("limit", Int(request.limit)),
            ("count_only", Bool(request.count_only)),
        ]);
        if route.path.ends_with("Stream") {
            return Some(("range_streaming", attributes));
        }
        attributes.push(("keys_only", Bool(request.keys_only)));
        ("range", attributes)
    } else if let Some(request) = message.downcast_ref::<pb::PutRequest>() {
        ("put", vec![("key", Value::text(&request.key))])
    } else if let Some(request) = message.downcast_ref::<pb::DeleteRangeRequest>() {
        ("delete_range", range(&request.key, &request.range_end))
    } else if let Some(request) = message.downcast_ref::<pb::TxnRequest>() {
        ("txn", of_txn(request))
    } else if let Some(request) = message.downcast_ref::<pb::CompactionRequest>() {
        ("compact", vec![("is_physical", Bool(request.physical)), ("rev", Int(request.revision))])
    } else if let Some(request) = message.downcast_ref::<pb::LeaseGrantRequest>() {
        ("lease_grant", vec![("id", Int(request.id)), ("ttl", Int(request.ttl))])
    } else {
        ("lease_revoke", vec![("id", Int(message.downcast_ref::<pb::LeaseRevokeRequest>()?.id))])
    })
}

fn of_txn(txn: &pb::TxnRequest) -> Attributes {
    let success = || txn.success.iter().filter_map(|op| op.request.as_ref());
    let described = || {
        success().map(|op| match op {
            Op::RequestPut(put) => ("put", &put.key[..]),
            Op::RequestRange(range) => ("range", &range.key[..]),
            Op::RequestDeleteRange(delete) => ("delete_range", &delete.key[..]),
            Op::RequestTxn(_) => ("txn", &[][..]),
        })
    };
    let compared = txn.compare.iter().map(|compare| &compare.key[..]).find(|key| !key.is_empty());
    let key = described().map(|(_, key)| key).find(|key| !key.is_empty());
    let lease = success().find_map(|op| if let Op::RequestPut(put) = op { Some(put.lease) } else { None });
    vec![
        ("compare_first_key", Value::text(compared.unwrap_or_default())),
        ("success_first_key", Value::text(key.unwrap_or_default())),
        ("success_first_type", Value::text(described().next().map_or("", |(kind, _)| kind))),
        ("success_first_lease", Int(lease.unwrap_or(-1))),
        ("compare_len", Int(txn.compare.len() as i64)),
        ("success_len", Int(txn.success.len() as i64)),
        ("failure_len", Int(txn.failure.len() as i64)),
        ("read_only", Bool(check::is_read_only(txn))),
    ]
}

/// The spans of a stream's watchers. Each lasts until its watcher is cancelled or the stream ends.
pub(crate) struct WatcherSpans {
    watchers: HashMap<i64, Span>,
    call: Span,
}

impl WatcherSpans {
    /// Returns `None` if the running call is not sampled.
    pub(crate) fn of_call() -> Option<Box<WatcherSpans>> {
        trace::current().map(|call| Box::new(WatcherSpans { watchers: HashMap::new(), call }))
    }

    pub(crate) fn begin(&mut self, id: i64, create: &pb::WatchCreateRequest) {
        let range_end: &[u8] = if create.range_end[..] == [0] { &[] } else { &create.range_end };
        let attributes = vec![
            ("key", Value::text(&create.key)),
            ("range_end", Value::text(range_end)),
            ("start_rev", Int(create.start_revision)),
            ("progress_notify", Bool(create.progress_notify)),
            ("prev_kv", Bool(create.prev_kv)),
            ("fragment", Bool(create.fragment)),
        ];
        self.watchers.insert(id, self.call.child("watch", attributes));
    }

    pub(crate) fn end(&mut self, id: i64) {
        self.watchers.remove(&id);
    }
}
