//! Calls over gRPC: their messages, deadlines and statuses.

pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod prefixed;
pub(crate) mod status;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderName;
use hyper::body::Incoming;
use prost::Message;
use stanchion_api::txn;
use tonic::{Status, Streaming};

use crate::calls::codec::RawDecoder;
use crate::calls::request::{Arrived, Serve};
use crate::calls::route::Route;
use crate::calls::upload::Upload;
use crate::connection::accept::ClientInfo;
use crate::grpc::message::{Answer, refused};
use crate::{Front, Inbound, Outbound, Raw, calls};
use stanchion_member::Encoded;
use stanchion_member::refusal::TOO_MANY_OPS;

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

pub(crate) type GrpcRequest = http::Request<Incoming>;
pub(crate) type GrpcResponse = http::Response<Answer>;

/// Decodes the request of a method. `Out` is its response or its stream of responses.
pub(crate) type Decode<Out> = fn(Bytes) -> Arrived<Out>;

/// Future that creates a response. It is boxed, so that its memory is freed when the response starts. The
/// HTTP/2 library keeps a slot for the future until the response ends, which may take days for a stream.
pub(crate) type Serving = Pin<Box<dyn Future<Output = GrpcResponse> + Send>>;

/// Serves a call with one request and one response.
pub(crate) async fn unary(
    front: Arc<Front>,
    request: http::Request<impl http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin>,
    client: Arc<ClientInfo>,
    route: Route,
    decode: Decode<Encoded<()>>,
) -> GrpcResponse {
    let limit = front.limits.max_message_bytes();
    let deadline = timeout_of(request.headers());
    let (head, body) = request.into_parts();
    let answer = async {
        let mut call_info = front.call_info(&head.headers, &client);
        let upload = Upload::new(&front, &call_info.requester);
        let received = message::receive(body, &head.headers, limit, Some(upload)).await?;
        call_info.memory = received.memory;
        let request = decode(received.message)?;
        calls::unary(front.clone(), route, call_info, deadline, request).await
    };
    match answer.await.map(Encoded::into_deferred) {
        Ok(Ok(deferred)) => {
            message::answer_in_pieces(&front, front.call_info(&head.headers, &client).requester, *deferred)
        }
        Ok(Err(whole)) => message::answer(whole),
        Err(status) => refused(&status),
    }
}

/// Serves a call with one request and a stream of responses.
pub(crate) async fn server_stream(
    front: Arc<Front>,
    request: http::Request<impl http_body::Body<Data = Bytes, Error: std::fmt::Display> + Unpin>,
    client: Arc<ClientInfo>,
    route: Route,
    decode: Decode<Outbound<()>>,
) -> GrpcResponse {
    let limit = front.limits.max_message_bytes();
    let (head, body) = request.into_parts();
    let answers = async {
        let call_info = front.call_info(&head.headers, &client);
        let upload = Some(Upload::new(&front, &call_info.requester));
        let request = decode(message::receive(body, &head.headers, limit, upload).await?.message)?;
        calls::server_stream(front, route, call_info, request).await
    };
    answers.await.map_or_else(|status| refused(&status), messages::answer)
}

/// Serves a call with a stream of requests and a stream of responses.
pub(crate) async fn both_stream<Req: Message + Default + 'static>(
    front: Arc<Front>,
    request: GrpcRequest,
    client: Arc<ClientInfo>,
    route: Route,
    serve: Serve<Inbound<Req>, Outbound<()>>,
) -> GrpcResponse {
    let limit = front.limits.max_message_bytes();
    let (head, body) = request.into_parts();
    let answers = async {
        let encoding = message::encoding(&head.headers)?;
        let requests = Streaming::new_request(RawDecoder::default(), body, encoding, Some(limit));
        let call_info = front.call_info(&head.headers, &client);
        calls::both_stream(front, route, call_info, Box::pin(requests), serve).await
    };
    answers.await.map_or_else(|status| refused(&status), messages::answer)
}

/// Decodes the message of a request.
pub(crate) fn decode<Req: Message + Default + 'static>(bytes: Bytes) -> Result<Raw<Req>, Status> {
    let message = txn::decode::<Req>(bytes.clone()).map_err(|error| match error {
        // Each nesting level needs at least one operation.
        txn::MessageError::TooDeep => TOO_MANY_OPS.into(),
        error => Status::internal(format!("grpc: error unmarshalling request: {error}")),
    })?;
    Ok(Raw { message, bytes })
}

/// Returns the deadline of the `grpc-timeout` header. A malformed one is ignored.
fn timeout_of(headers: &http::HeaderMap) -> Option<Duration> {
    parse_timeout(headers.get(GRPC_TIMEOUT)?.to_str().ok()?)
}

/// Parses an integer followed by its unit: H, M, S, m, u or n.
pub(crate) fn parse_timeout(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let number = text.strip_suffix(unit)?.parse::<u64>().ok()?;
    Some(match unit {
        'H' => Duration::from_secs(number.checked_mul(3600)?),
        'M' => Duration::from_secs(number.checked_mul(60)?),
        'S' => Duration::from_secs(number),
        'm' => Duration::from_millis(number),
        'u' => Duration::from_micros(number),
        'n' => Duration::from_nanos(number),
        _ => return None,
    })
}
