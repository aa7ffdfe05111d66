//! The request of `TraceService/Export`, with the fields of OpenTelemetry's protocol that the exporter sets.

use std::time::Duration;

use prost::{Message, Oneof};
use stanchion_observe::trace::{Record, Settings, Value};

const SCOPE: &str = "go.etcd.io/etcd";
const KIND_INTERNAL: i32 = 1;
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;
const FLAG_SAMPLED: u32 = 0x1;
const FLAG_KNOWS_REMOTE: u32 = 0x100;
const FLAG_PARENT_IS_REMOTE: u32 = 0x200;

/// Encodes a request with these spans.
pub(crate) fn request(settings: &Settings, records: Vec<Record>) -> Vec<u8> {
    let service = [("service.name", &settings.service_name), ("service.instance.id", &settings.instance_id)];
    let service = service.into_iter().filter(|(_, text)| !text.is_empty());
    let resource =
        Resource { attributes: service.map(|(key, text)| attribute((key, Value::text(text)))).collect() };
    let scope_spans = ScopeSpans {
        scope: Scope { name: SCOPE.to_owned() },
        spans: records.into_iter().map(span).collect(),
    };
    ExportRequest { resource_spans: ResourceSpans { resource, scope_spans } }.encode_to_vec()
}

fn span(record: Record) -> Span {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let event = |(name, time): (&str, Duration)| Event { time: nanos(time), name: name.to_owned() };
    let parent = record.parent;
    let remote = if record.is_call && parent.span_id != 0 { FLAG_PARENT_IS_REMOTE } else { 0 };
    Span {
        trace_id: parent.trace_id.to_be_bytes().into(),
        span_id: record.id.to_be_bytes().into(),
        trace_state: parent.state,
        parent_span_id: if parent.span_id == 0 { Vec::new() } else { parent.span_id.to_be_bytes().into() },
        name: record.name.to_owned(),
        kind: if record.is_call { KIND_SERVER } else { KIND_INTERNAL },
        start_time: nanos(record.began),
        end_time: nanos(record.ended),
        attributes: record.attributes.into_iter().map(attribute).collect(),
        events: record.events.into_iter().map(event).collect(),
        status: record.error.map_or_else(Status::default, |message| Status { message, code: STATUS_ERROR }),
        flags: FLAG_SAMPLED | FLAG_KNOWS_REMOTE | remote,
    }
}

fn attribute((key, value): (&str, Value)) -> KeyValue {
    let value = match value {
        Value::Text(text) => Any::Text(text),
        Value::Bool(on) => Any::Bool(on),
        Value::Int(number) => Any::Int(number),
    };
    KeyValue { key: key.to_owned(), value: AnyValue { value: Some(value) } }
}

/// A repeated field with one element has the encoding of a required one.
#[derive(Message)]
struct ExportRequest {
    #[prost(message, required, tag = "1")]
    resource_spans: ResourceSpans,
}

#[derive(Message)]
struct ResourceSpans {
    #[prost(message, required, tag = "1")]
    resource: Resource,
    #[prost(message, required, tag = "2")]
    scope_spans: ScopeSpans,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Message)]
struct ScopeSpans {
    #[prost(message, required, tag = "1")]
    scope: Scope,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
}

#[derive(Message)]
struct Span {
    #[prost(bytes, tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes, tag = "2")]
    span_id: Vec<u8>,
    #[prost(string, tag = "3")]
    trace_state: String,
    #[prost(bytes, tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time: u64,
    #[prost(fixed64, tag = "8")]
    end_time: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
    #[prost(message, required, tag = "15")]
    status: Status,
    #[prost(fixed32, tag = "16")]
    flags: u32,
}

#[derive(Message)]
struct Event {
    #[prost(fixed64, tag = "1")]
    time: u64,
    #[prost(string, tag = "2")]
    name: String,
}

#[derive(Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, required, tag = "2")]
    value: AnyValue,
}

#[derive(Message)]
struct AnyValue {
    #[prost(oneof = "Any", tags = "1, 2, 3")]
    value: Option<Any>,
}

#[derive(Oneof)]
enum Any {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
}
