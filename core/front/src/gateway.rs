//! The JSON gateway: serves the calls of gRPC methods under `/v3/…`, with etcd's JSON, status codes and
//! streams.

use std::pin::Pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_api::{etcdserverpb as pb, json};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::calls::admission::{CallInfo, token_caller};
use crate::calls::codec::too_large;
use crate::calls::request::{Arrived, Serve};
use crate::calls::route::Route;
use crate::calls::upload::{BodyError, Upload};
use crate::connection::origin::Origin;
use crate::flows::{LARGE, Permit, Requester, Resource};
use crate::grpc::head::parse_timeout;
use crate::{Front, HttpRequest, HttpResponse, Inbound, Outbound, Raw, calls};
use stanchion_member::refusal::RpcError;
use stanchion_member::{Deferred, Encoded};

/// A request that can be parsed from JSON.
pub(crate) trait FromJson: Message + DeserializeOwned + Default + 'static {}
impl<M: Message + DeserializeOwned + Default + 'static> FromJson for M {}

/// Writes an encoded response as JSON.
pub(crate) type WriteJson = fn(Encoded<()>) -> Result<Vec<u8>, Status>;

/// Future that creates a response.
pub(crate) type Serving = Pin<Box<dyn Future<Output = HttpResponse> + Send>>;

/// Functions for a method in the JSON gateway.
pub(crate) struct Json<Out: 'static> {
    /// Reads a request. The number is the maximum size of the encoded message in bytes.
    pub(crate) read: fn(&[u8], usize) -> Arrived<Out>,
    /// Writes a response.
    pub(crate) write: WriteJson,
}

/// Serves a call with one request and one response.
pub(crate) async fn unary(
    front: Arc<Front>,
    request: HttpRequest,
    route: Route,
    json: &'static Json<Encoded<()>>,
) -> HttpResponse {
    answer(front, request, route, json).await.map_or_else(|status| error(&status), ok)
}

async fn answer(
    front: Arc<Front>,
    request: HttpRequest,
    route: Route,
    json: &'static Json<Encoded<()>>,
) -> Result<Body, Status> {
    let (parts, body) = request.into_parts();
    let deadline = deadline(&parts.headers)?;
    let metadata = metadata(&parts.headers);
    let mut call_info = call_info(&front, &metadata, &parts.extensions);
    let (text, memory) = receive(&front, &call_info, body).await?;
    call_info.memory = memory;
    let request = (json.read)(&text, front.limits.max_message_bytes())?;
    drop(text);
    let requester = call_info.requester.clone();
    let answer = calls::unary(front.clone(), route, call_info, deadline, request).await?;
    let answer = match answer.into_deferred() {
        Ok(deferred) => return in_pieces(&front, requester, *deferred),
        Err(whole) => whole,
    };
    let _processor = match answer.encoded_len() {
        ..LARGE => None,
        bytes => Some(front.flows.take_processor(Resource::Reads, &requester, bytes * JSON_WORK).await),
    };
    let text = front.flows.transfers.until_part_sent(&requester.origin, (json.write)(answer)?.into());
    Ok(Body::new(http_body_util::Full::new(text)))
}

/// Creates the body of a deferred response. Each of its deferred ranges has one empty pair in the place of its rows.
fn in_pieces(
    front: &Arc<Front>,
    requester: Requester,
    Deferred { response, rows }: Deferred,
) -> Result<Body, Status> {
    let text = match &response {
        Response::ResponseRange(range) => serde_json::to_string(range),
        Response::ResponseTxn(txn) => serde_json::to_string(txn),
        Response::ResponsePut(put) => serde_json::to_string(put),
        Response::ResponseDeleteRange(delete) => serde_json::to_string(delete),
    };
    // No string of these messages can contain a bracket.
    let text = text.map_err(|error| Status::internal(error.to_string()))?.replace("[{}]", "[\0]");
    let frame = text.split('\0').map(|part| Bytes::copy_from_slice(part.as_bytes())).collect();
    let pieces = front.pieces(requester, frame, rows, |pairs, is_first| {
        let mut text = Vec::with_capacity(pairs.len() / 2 * 3);
        for pair in pb::RangeResponse::decode(pairs).map_err(RpcError::unknown)?.kvs {
            if !is_first || !text.is_empty() {
                text.push(b',');
            }
            serde_json::to_writer(&mut text, &pair).map_err(RpcError::unknown)?;
        }
        Ok(text.into())
    });
    Ok(Body::new(StreamBody::new(
        pieces.map(|piece| piece.map(http_body::Frame::data).map_err(Status::from)),
    )))
}

/// Serves a call with one request and a stream of responses.
pub(crate) async fn server_stream(
    front: Arc<Front>,
    request: HttpRequest,
    route: Route,
    json: &'static Json<Outbound<()>>,
) -> HttpResponse {
    let (parts, body) = request.into_parts();
    let opened = async {
        let metadata = metadata(&parts.headers);
        let call_info = call_info(&front, &metadata, &parts.extensions);
        let (text, _) = receive(&front, &call_info, body).await?;
        let request = (json.read)(&text, front.limits.max_message_bytes())?;
        calls::server_stream(front.clone(), route, call_info, request).await
    };
    stream(&front, Origin::of(&parts.extensions), opened.await, json.write).await
}

/// Serves a call with a stream of requests and a stream of responses.
pub(crate) async fn both_stream<Req: FromJson>(
    front: Arc<Front>,
    request: HttpRequest,
    route: Route,
    serve: Serve<Inbound<Req>, Outbound<()>>,
    write: WriteJson,
) -> HttpResponse {
    let (parts, body) = request.into_parts();
    let (requests, inbound) = mpsc::channel(1);
    let inbound = Box::pin(ReceiverStream::new(inbound));
    let metadata = metadata(&parts.headers);
    let call_info = call_info(&front, &metadata, &parts.extensions);
    let origin = call_info.requester.origin.clone();
    tokio::spawn(read_all(front.clone(), call_info.requester.clone(), body, requests));
    let opened = calls::both_stream(front.clone(), route, call_info, inbound, serve).await;
    stream(&front, origin, opened, write).await
}

/// Prepares a call for admission. The client certificate does not identify the caller here, and several clients may share
/// the connection.
fn call_info<'a>(front: &Front, metadata: &'a HeaderMap, extensions: &Extensions) -> CallInfo<'a> {
    front.call_of(metadata, token_caller(metadata), Origin::of(extensions), None)
}

/// Returns the gRPC metadata of a gateway request: the token and the headers `Grpc-Metadata-*`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let key = match name.as_str() {
            "authorization" => Some(name.clone()),
            other => other
                .strip_prefix("grpc-metadata-")
                .and_then(|key| HeaderName::from_bytes(key.as_bytes()).ok()),
        };
        if let Some(key) = key {
            metadata.append(key, value.clone());
        }
    }
    metadata
}

fn deadline(headers: &HeaderMap) -> Result<Option<std::time::Duration>, Status> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    match parse_timeout(&text) {
        Some(deadline) => Ok(Some(deadline)),
        None => Err(Status::invalid_argument(format!("invalid grpc-timeout: {text}"))),
    }
}

/// Parses a request. `limit` applies to its encoding.
pub(crate) fn read<Req: FromJson>(text: &[u8], limit: usize) -> Result<Raw<Req>, Status> {
    raw(json::read_first(text).map_err(|e| Status::invalid_argument(e.to_string()))?, limit)
}

fn raw<Req: Message>(message: Req, limit: usize) -> Result<Raw<Req>, Status> {
    let bytes = Bytes::from(message.encode_to_vec());
    if bytes.len() > limit {
        return Err(too_large(bytes.len(), limit));
    }
    Ok(Raw { message, bytes })
}

/// Maximum ratio of JSON to message size, including base64, field names and whitespace.
const JSON_EXPANSION: usize = 4;

/// Work for a byte of an encoded response that becomes JSON, relative to a byte of a range.
const JSON_WORK: usize = 3;

/// Receives the body of a request. A large one comes with its memory from the budget.
async fn receive(
    front: &Front,
    call_info: &CallInfo<'_>,
    body: Body,
) -> Result<(Bytes, Option<Box<Permit>>), Status> {
    let limit = front.limits.max_message_bytes();
    Upload::new(front, &call_info.requester).whole(body, limit * JSON_EXPANSION).await.map_err(|error| {
        match error {
            BodyError::TooLarge(size) => too_large(size, limit),
            BodyError::Cut(status) => *status,
            BodyError::Refused(refusal) => refusal.into(),
        }
    })
}

/// Reads the messages of a body as they arrive and sends them to `requests`.
async fn read_all<Req: FromJson>(
    front: Arc<Front>,
    requester: Requester,
    mut body: Body,
    requests: mpsc::Sender<Result<Raw<Req>, Status>>,
) {
    let (limit, mut text) = (front.limits.max_message_bytes(), BytesMut::new());
    let mut upload = Upload::new(&front, &requester);
    loop {
        let next = tokio::select! {
            next = upload.next(text.len(), None, body.frame()) => next,
            // The body would keep a dropped stream open.
            () = requests.closed() => return,
        };
        let frame = match next {
            Ok(frame) => frame.transpose().map_err(|status| Status::cancelled(status.to_string())),
            Err(refusal) => Err(refusal.into()),
        };
        let (data, ended) = match frame {
            Ok(Some(frame)) => (frame.into_data().unwrap_or_default(), false),
            Ok(None) => (Bytes::new(), true),
            Err(status) => return drop(requests.send(Err(status)).await),
        };
        text.extend_from_slice(&data);
        // Parsing a large message after each of its frames would take quadratic time.
        if !ended && (LARGE..=limit * JSON_EXPANSION).contains(&text.len()) && !data.contains(&b'}') {
            continue;
        }
        let (before, messages) = (text.len(), complete(&mut text, ended, limit));
        if before >= LARGE && text.len() < LARGE {
            // Frees the buffer of a large message, and its turn.
            (text, upload) = (BytesMut::from(&text[..]), Upload::new(&front, &requester));
        }
        for message in messages {
            let failed = message.is_err();
            let sent = requests.send(message).await;
            if failed || sent.is_err() {
                return;
            }
        }
        if ended {
            return;
        }
    }
}

/// Takes the complete messages from the start of `text`. A partial message remains until more data arrives.
fn complete<Req: FromJson>(text: &mut BytesMut, ended: bool, limit: usize) -> Vec<Result<Raw<Req>, Status>> {
    let mut messages = Vec::new();
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<Req>();
    let mut taken = 0;
    while let Some(read) = values.next() {
        match read {
            Ok(message) => messages.push(raw(message, limit)),
            Err(error) if error.is_eof() && !ended => break,
            Err(error) => {
                let error = json::JsonError::reading(text, error);
                messages.push(Err(Status::invalid_argument(error.to_string())));
                break;
            }
        }
        taken = values.byte_offset();
    }
    let _ = text.split_to(taken);
    if text.len() > limit * JSON_EXPANSION {
        messages.push(Err(too_large(text.len(), limit)));
    }
    messages
}

/// Sends a stream of responses, one line each. The headers follow the first response, so that an early error
/// still sets the HTTP status.
async fn stream(
    front: &Front,
    origin: Origin,
    opened: Result<Outbound<()>, Status>,
    write: WriteJson,
) -> HttpResponse {
    let answers = match opened {
        Ok(answers) => answers,
        Err(status) => return failed(&status, error_line(&status)),
    };
    // `fuse` makes it safe to poll the stream after its end, which may precede the first response.
    let mut answers = answers.fuse();
    let first = match answers.next().await {
        Some(Err(status)) => return failed(&status, error_line(&status)),
        Some(Ok(first)) => Some(Ok(first)),
        None => None,
    };
    let transfers = front.flows.transfers.clone();
    let lines = tokio_stream::iter(first).chain(answers).map(move |answer| {
        let line = answer.and_then(write).map(|text| transfers.until_part_sent(&origin, line(text)));
        let line = line.unwrap_or_else(|status| error_line(&status));
        Ok::<_, Status>(http_body::Frame::data(line))
    });
    ok(Body::new(StreamBody::new(lines)))
}

/// Writes an encoded response as JSON.
pub(crate) fn write<Resp: Message + Default + Serialize>(answer: Encoded<()>) -> Result<Vec<u8>, Status> {
    let answer = Resp::decode(answer.into_bytes()?).map_err(RpcError::unknown)?;
    json::write(&answer).map_err(|e| Status::internal(e.to_string()))
}

fn line(text: Vec<u8>) -> Bytes {
    let mut line = Vec::with_capacity(text.len() + 12);
    line.extend_from_slice(b"{\"result\":");
    // Go's encoder escapes these characters. They occur only within strings.
    for byte in text {
        match byte {
            b'<' => line.extend_from_slice(b"\\u003c"),
            b'>' => line.extend_from_slice(b"\\u003e"),
            b'&' => line.extend_from_slice(b"\\u0026"),
            other => line.push(other),
        }
    }
    line.extend_from_slice(b"}\n");
    line.into()
}

pub(crate) fn error_line(status: &Status) -> Bytes {
    let line = serde_json::json!({"error": error_object(status)});
    format!("{line}\n").into()
}

fn error_object(status: &Status) -> serde_json::Value {
    serde_json::json!({"code": status.code() as i32, "message": status.message()})
}

fn ok(body: Body) -> HttpResponse {
    let mut response = http::Response::new(body);
    let headers = response.headers_mut();
    headers.insert("content-type", HeaderValue::from_static("application/json"));
    headers.insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc"));
    response
}

pub(crate) fn error(status: &Status) -> HttpResponse {
    failed(status, error_object(status).to_string().into())
}

fn failed(status: &Status, body: Bytes) -> HttpResponse {
    let mut response = http::Response::new(Body::new(http_body_util::Full::new(body)));
    *response.status_mut() = http_status(status.code());
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/json"));
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert("www-authenticate", message);
    }
    response
}

pub(crate) fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_from_a_body_as_it_arrives() {
        let mut text = BytesMut::from(&br#" {"cancel_request":{"watch_id":1}} {"cancel_requ"#[..]);
        assert_eq!(complete::<pb::WatchRequest>(&mut text, false, 1000).len(), 1);
        text.extend_from_slice(br#"est":{}}"#);
        let second = complete::<pb::WatchRequest>(&mut text, true, 1000);
        assert_eq!(second.len(), 1);
        assert!(second[0].is_ok());
        let mut torn = BytesMut::from(&b"{"[..]);
        assert!(complete::<pb::WatchRequest>(&mut torn, true, 1000)[0].is_err());
    }

    #[test]
    fn only_named_headers_become_metadata() {
        let mut headers = HeaderMap::new();
        headers.insert("authorization", HeaderValue::from_static("t"));
        headers.insert("grpc-metadata-hasleader", HeaderValue::from_static("true"));
        headers.insert("token", HeaderValue::from_static("no"));
        let metadata = metadata(&headers);
        assert_eq!(metadata.len(), 2);
        assert_eq!(metadata["hasleader"], "true");
    }
}
