//! Calls over gRPC: their messages, deadlines and statuses.

mod gzip;
pub(crate) mod head;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod prefixed;
pub(crate) mod status;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::body::Incoming;
use prost::Message;
use stanchion_api::txn;
use tokio::time::sleep_until;
use tonic::Status;

use crate::calls::codec::{Decoder, Kind, Source};
use crate::calls::request::{Arrived, Serve};
use crate::calls::route::Route;
use crate::calls::upload::Upload;
use crate::connection::accept::ClientInfo;
use crate::flows::{LARGE, Requester};
use crate::grpc::head::Head;
use crate::grpc::message::{Answer, answer_in_pieces, response};
use crate::grpc::messages::Messages;
use crate::grpc::prefixed::Prefixed;
use crate::{Front, HttpRequest, Inbound, Outbound, Raw, calls};
use stanchion_member::Encoded;
use stanchion_member::refusal::{DEADLINE, TOO_MANY_OPS};

pub(crate) type GrpcRequest = http::Request<Incoming>;
pub(crate) type GrpcResponse = http::Response<Answer>;

/// Decodes the request of a method. `Out` is its response or its stream of responses.
pub(crate) type Decode<Out> = fn(Bytes, Kind) -> Arrived<Out>;

/// Future that creates a response. It is boxed, so that its memory is freed when the response starts. The
/// HTTP/2 library keeps a slot for the future until the response ends, which may take days for a stream.
pub(crate) type Serving = Pin<Box<dyn Future<Output = GrpcResponse> + Send>>;

/// Serves a call with one request and one response. It begins with the first message, and ignores the rest of the body.
pub(crate) async fn unary(
    front: Arc<Front>,
    request: http::Request<impl Source>,
    head: Head,
    client: ClientInfo,
    route: Route,
    decode: Decode<Encoded<()>>,
) -> GrpcResponse {
    let (http::request::Parts { headers, .. }, body) = request.into_parts();
    let requester = || front.call_info(&headers, &client).requester;
    let answer = async {
        head.check_encoding(&headers)?;
        let mut call_info = front.call_info(&headers, &client);
        let mut decoder = decoder(&front, body, head, Kind::Unary);
        let receiving = async {
            let mut upload = Upload::new(&front, &call_info.requester);
            let message = decoder.next(Some(&mut upload)).await?.ok_or_else(|| Status::unknown("EOF"))?;
            if message.len() >= LARGE {
                call_info.memory = Box::pin(upload.finish(message.len())).await?;
            }
            decode(message, Kind::Unary)
        };
        let request = calls::within(head.time_left(), pin!(receiving)).await?;
        let left = head.time_left();
        if left.is_some_and(|left| left.is_zero()) {
            return Err(DEADLINE.into());
        }
        let answer = calls::unary(front.clone(), route, call_info, left, request).await?;
        let message = match answer.into_deferred() {
            // The prefix needs the length, so a message in pieces cannot be compressed.
            Ok(deferred) => return Ok(answer_in_pieces(&front, requester(), *deferred)),
            Err(whole) if head.compresses() => {
                Box::pin(gzip::compress(front.clone(), requester(), whole)).await?
            }
            Err(whole) => Prefixed::message(whole),
        };
        Ok(response(Answer::Message(Some(message))))
    };
    head.respond(&headers, answer.await)
}

/// Serves a call with one request and a stream of responses. It begins at the end of the body.
pub(crate) async fn server_stream(
    front: Arc<Front>,
    request: http::Request<impl Source>,
    head: Head,
    client: ClientInfo,
    route: Route,
    decode: Decode<Outbound<()>>,
) -> GrpcResponse {
    let (http::request::Parts { headers, .. }, body) = request.into_parts();
    let violation =
        |found| Status::internal(format!("cardinality violation: received {found} non-client-streaming RPC"));
    let answer = pin!(async {
        head.check_encoding(&headers)?;
        let call_info = front.call_info(&headers, &client);
        let (requester, mut decoder) =
            (call_info.requester.clone(), decoder(&front, body, head, Kind::Stream));
        let message = decoder.next(Some(&mut Upload::new(&front, &requester))).await?;
        let request = decode(message.ok_or_else(|| violation("no request message from"))?, Kind::Stream)?;
        if decoder.next(Some(&mut Upload::new(&front, &requester))).await?.is_some() {
            return Err(violation("multiple request messages for"));
        }
        let answers = calls::server_stream(front.clone(), route, call_info, request).await?;
        Ok(streamed(front, requester, head, answers))
    });
    head.respond(&headers, calls::within(head.time_left(), answer).await)
}

/// Serves a call with a stream of requests and a stream of responses.
pub(crate) async fn both_stream<Req: Message + Default + 'static>(
    front: Arc<Front>,
    request: HttpRequest,
    head: Head,
    client: ClientInfo,
    route: Route,
    serve: Serve<Inbound<Req>, Outbound<()>>,
) -> GrpcResponse {
    let (http::request::Parts { headers, .. }, body) = request.into_parts();
    let answer = pin!(async {
        head.check_encoding(&headers)?;
        let call_info = front.call_info(&headers, &client);
        let (requester, decoder) = (call_info.requester.clone(), decoder(&front, body, head, Kind::Stream));
        let answers =
            calls::both_stream(front.clone(), route, call_info, decoder.into_stream(), serve).await?;
        Ok(streamed(front, requester, head, answers))
    });
    head.respond(&headers, calls::within(head.time_left(), answer).await)
}

fn decoder<B: Source>(front: &Front, body: B, head: Head, kind: Kind) -> Decoder<B> {
    Decoder::new(body, kind, front.limits.max_message_bytes()).with_gzip(head.has_gzip)
}

/// Creates a response with a stream of messages, which ends at the deadline.
fn streamed(front: Arc<Front>, requester: Requester, head: Head, answers: Outbound<()>) -> GrpcResponse {
    let mut messages = match head.compresses() {
        true => answers.and_then(move |it| gzip::compress(front.clone(), requester.clone(), it)).boxed(),
        false => answers.map_ok(Prefixed::message).boxed(),
    };
    if let Some(mut timer) = head.deadline.map(|deadline| Box::pin(sleep_until(deadline))) {
        messages = Box::pin(stream::poll_fn(move |context| match timer.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Some(Err(DEADLINE.into()))),
            Poll::Pending => messages.poll_next_unpin(context),
        }));
    }
    response(Answer::Messages(Messages::new(messages)))
}

/// Decodes the message of a request.
pub(crate) fn decode<Req: Message + Default + 'static>(bytes: Bytes, kind: Kind) -> Result<Raw<Req>, Status> {
    let message = txn::decode::<Req>(bytes.clone()).map_err(|error| match error {
        // Each nesting level needs at least one operation.
        txn::MessageError::TooDeep => TOO_MANY_OPS.into(),
        error => kind.malformed(error),
    })?;
    Ok(Raw { message, bytes })
}
