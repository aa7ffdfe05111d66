//! Opens the tunnel of a client connection to a substitute, and reads through it for a call that stays at this member.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::header::{CONTENT_TYPE, USER_AGENT};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use stanchion_api::etcdserverpb::{RangeRequest, RangeResponse};
use stanchion_member::Caller;
use stanchion_member::refusal::{RpcError, TIMEOUT};
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::calls::admission::TOKEN;
use crate::calls::codec::{Decoder, Kind, PREFIX_LEN};
use crate::calls::library::RELAY_AGENT;
use crate::calls::tokens::{attest_token, attest_user};
use crate::connection::origin::{OpenTunnel, Origin, Outlet};
use crate::{Front, Inbound};

/// Smallest and largest flow-control window of a forwarded response on a short link, in bytes.
pub(crate) const STREAM_WINDOW: (usize, usize) = (64 << 10, 1 << 20);
/// Number of unread responses that a tunnel holds before they delay the others.
const UNREAD_STREAMS: usize = 1024;
/// Rate for which the window grows on a long link, in bytes per second.
const RATE: f64 = 50e6;
/// Largest factor of that growth.
const GROWTH: usize = 16;
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// Returns the connection's tunnel to `substitute`. Without one, the member serves the call itself.
pub(crate) async fn tunnel(front: &Arc<Front>, origin: &Origin, substitute: u64) -> Option<OpenTunnel> {
    let mut outlet = origin.outlet().lock().await;
    match &*outlet {
        Outlet::Open(open) if open.substitute == substitute && !open.sender.is_closed() => {
            return Some(open.clone());
        }
        Outlet::Failed(id, retry) if *id == substitute && Instant::now() < *retry => return None,
        _ => {}
    }
    let election = front.limits.election_timeout;
    // Calls wait for each attempt, although a member that is only slow could answer them.
    let is_optional = front.diverted.policy().is_only_slow();
    let (limit, pause) = if is_optional { (election / 3, 5 * election) } else { (2 * election, election) };
    let opened = timeout(limit, open(front.clone(), origin, substitute)).await.unwrap_or(Err(TIMEOUT));
    *outlet = match &opened {
        Ok(open) => Outlet::Open(open.clone()),
        Err(error) => {
            tracing::warn!(%error, remote = origin.address(), "failed to forward a client to another member");
            Outlet::Failed(substitute, Instant::now() + pause)
        }
    };
    opened.ok()
}

async fn open(front: Arc<Front>, origin: &Origin, substitute: u64) -> Result<OpenTunnel, RpcError> {
    let permit =
        front.permits.for_tunnel().ok_or_else(|| RpcError::unknown("too many client connections"))?;
    let (mut client, began) = (origin.tunnel_client(), Instant::now());
    client.common_name.take_if(|_| !front.limits.client_cert_auth);
    let stream = front.backend.member()?.open_tunnel(substitute, client).await?;
    // The connection and its upgrade take one round trip each.
    let window = stream_window(front.limits.client_memory, began.elapsed() / 2);
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(window as u32)
        .initial_connection_window_size((STREAM_WINDOW.1 * UNREAD_STREAMS) as u32)
        .max_send_buf_size(STREAM_WINDOW.0)
        .max_local_error_reset_streams(None)
        // The client's own pings end here, so they do not notice a substitute that is gone.
        .keep_alive_interval(front.limits.election_timeout)
        .keep_alive_timeout(front.limits.request_timeout / 2)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(RpcError::unknown)?;
    let outlet = Arc::downgrade(origin.outlet());
    tokio::spawn(async move {
        // This future ends with the last sender.
        let mut connection = pin!(connection);
        tokio::select! {
            _ = &mut connection => return,
            () = front.diverted.end() => {}
        }
        if let Some(outlet) = outlet.upgrade() {
            *outlet.lock().await = Outlet::Unused;
        }
        drop(connection.await);
    });
    Ok(OpenTunnel { substitute, sender, _permit: Arc::new(permit) })
}

/// Adds the gRPC prefix to a message.
pub(crate) fn framed(message: &[u8]) -> Option<Bytes> {
    let length = u32::try_from(message.len()).ok()?.to_be_bytes();
    Some([&[0][..], &length, message].concat().into())
}

/// Begins a gRPC call at `substitute`, with the credentials of `caller`. Keep the tunnel until the response has ended.
pub(super) async fn send(
    front: &Arc<Front>,
    origin: &Origin,
    caller: &Caller,
    substitute: u64,
    path: &str,
    body: Body,
) -> Option<(http::Response<Incoming>, OpenTunnel)> {
    let mut request = http::Request::post(format!("http://member{path}"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(USER_AGENT, RELAY_AGENT);
    if let Caller::Token(token) = caller {
        request = request.header(TOKEN, &**token);
    }
    let mut request = request.body(body).ok()?;
    attest_token(front, request.headers_mut());
    if let Caller::CommonName(user) = caller {
        attest_user(request.headers_mut(), 0, user);
    }
    let mut tunnel = tunnel(front, origin, substitute).await?;
    Some((tunnel.sender.send_request(request).await.ok()?, tunnel))
}

/// Opens a stream of [`framed`] requests at `substitute`. Keep the tunnel until the responses have ended.
pub(crate) async fn streaming<M: Message + Default + 'static>(
    front: &Arc<Front>,
    origin: &Origin,
    caller: &Caller,
    substitute: u64,
    path: &str,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Option<(Inbound<M>, OpenTunnel)> {
    let body = Body::new(StreamBody::new(requests.map(|it| Ok::<_, Infallible>(Frame::data(it)))));
    let (response, tunnel) = send(front, origin, caller, substitute, path, body).await?;
    // The decoder ignores the final status, which makes no difference to a relay.
    Some((Decoder::new(response.into_body(), Kind::Stream, front.limits.client_memory).into_stream(), tunnel))
}

/// Reads at most one key at `substitute`, with the credentials of `caller`. The error is a refusal of the credentials.
/// Returns `None` after each other failure.
pub(crate) async fn read_key(
    front: &Arc<Front>,
    origin: &Origin,
    caller: &Caller,
    substitute: u64,
    range: &RangeRequest,
) -> Option<Result<RangeResponse, RpcError>> {
    let limit = front.limits.max_message_bytes();
    match unary(front, origin, caller, substitute, (RANGE, range.encode_to_vec().into()), limit).await? {
        Ok(response) => RangeResponse::decode(response).ok().map(Ok),
        Err(refusal) => {
            matches!(refusal.code, Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument)
                .then_some(Err(refusal))
        }
    }
}

/// Makes a unary call at `substitute`. Returns `None` without a response, or if that has over `limit` bytes.
pub(crate) async fn unary(
    front: &Arc<Front>,
    origin: &Origin,
    caller: &Caller,
    substitute: u64,
    (path, request): (&str, Bytes),
    limit: usize,
) -> Option<Result<Bytes, RpcError>> {
    let body = Body::new(Full::new(framed(&request)?));
    let (response, _tunnel) = send(front, origin, caller, substitute, path, body).await?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, limit).collect().await.ok()?;
    let status = status_of(body.trailers().cloned().unwrap_or(head.headers))?;
    match (status.code(), body.to_bytes()) {
        (Code::Ok, body) => (body.len() >= PREFIX_LEN).then(|| Ok(body.slice(PREFIX_LEN..))),
        (code, _) => Some(Err(RpcError { code, message: status.message().to_owned().into() })),
    }
}

/// The bytes that a watch stream has read from its tunnel while this member holds events back.
#[derive(Debug, Default)]
pub(crate) struct EventShare(usize);

impl EventShare {
    pub(crate) fn count(&mut self, front: &Front, bytes: usize) {
        front.metrics.server.forwarded_event_bytes.inc_by(bytes as u64);
        self.0 = if front.diverted.policy().holds_events() { self.0 + bytes } else { 0 };
    }

    /// Waits until the stream may read more. Quiet ones do not reach the limit.
    pub(crate) async fn ready(&self, front: &Front) {
        if self.0 >= STREAM_WINDOW.0 {
            front.diverted.find(|policy| (!policy.holds_events()).then_some(())).await;
        }
    }
}

fn status_of(mut headers: http::HeaderMap) -> Option<Status> {
    // tonic panics if this value is not base64.
    headers.remove("grpc-status-details-bin");
    Status::from_header_map(&headers)
}

/// The bytes of a response that may be under way in a tunnel, or wait here for their client.
fn stream_window(client_memory: usize, round_trip: Duration) -> usize {
    let least = (client_memory / UNREAD_STREAMS).clamp(STREAM_WINDOW.0, STREAM_WINDOW.1);
    ((round_trip.as_secs_f64() * RATE) as usize).clamp(least, least * GROWTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_details_of_a_status_are_ignored() {
        let headers = [("grpc-status", "7"), ("grpc-status-details-bin", "?")];
        let headers =
            headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        assert_eq!(status_of(headers.collect()).unwrap().code(), Code::PermissionDenied);
    }

    #[test]
    fn the_window_grows_with_the_round_trip_up_to_a_part_of_the_memory() {
        let window = |millis| stream_window(64 << 20, Duration::from_millis(millis));
        assert_eq!([0, 10, 500].map(window), [64 << 10, 500_000, 1 << 20]);
    }
}
