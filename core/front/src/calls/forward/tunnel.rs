//! Opens the tunnel of a client connection to a substitute, which serves it like a connection of that client.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::header::{CONTENT_TYPE, HeaderMap, USER_AGENT};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use prost::Message;
use stanchion_member::Caller;
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError, TIMEOUT};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;

use super::fence::Fence;
use super::tokens::{TOKEN_USER, adopt_token, attest_token, attest_user};
use crate::calls::admission::{TOKEN, token_caller};
use crate::calls::codec::{Decoder, Kind};
use crate::connection::origin::Origin;
use crate::{Front, HttpRequest, Inbound};

/// Smallest and largest flow-control window of a forwarded response, in bytes.
const STREAM_WINDOW: (usize, usize) = (64 << 10, 1 << 20);
/// Number of unread responses that a tunnel holds before they delay the others.
const UNREAD_STREAMS: usize = 1024;
/// Marks the calls that a member makes itself in a tunnel.
const RELAY_AGENT: &str = "stanchion-relay";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";

/// The last attempt to open the tunnel of a connection.
#[derive(Clone)]
enum Outlet {
    Open(OpenTunnel),
    /// This member has not taken it. The next attempt waits until this time.
    Failed(u64, Instant),
}

/// A handle of a tunnel, which closes after its last handle and call.
#[derive(Clone)]
pub(crate) struct OpenTunnel {
    pub(super) substitute: u64,
    sender: SendRequest<Body>,
    fence: Fence,
    _permit: Arc<OwnedSemaphorePermit>,
}

/// Returns the connection's tunnel to `substitute`. Without one, the member serves the call itself.
pub(crate) async fn tunnel(front: &Arc<Front>, origin: &Origin, substitute: u64) -> Option<OpenTunnel> {
    let mut outlet = origin.outlet().lock().await;
    match outlet.get() {
        Some(Outlet::Open(open)) if open.substitute == substitute && !open.sender.is_closed() => {
            return Some(open.clone());
        }
        Some(Outlet::Failed(id, retry)) if *id == substitute && Instant::now() < *retry => return None,
        _ => {}
    }
    let election = front.limits.election_timeout;
    // Calls wait for each attempt, although a member that is only slow could answer them.
    let is_optional = front.forwarding.policy().is_only_slow();
    let (limit, pause) = if is_optional { (election / 3, 5 * election) } else { (2 * election, election) };
    let opened = timeout(limit, open(front.clone(), origin, substitute)).await.unwrap_or(Err(TIMEOUT));
    outlet.insert(match &opened {
        Ok(open) => Outlet::Open(open.clone()),
        Err(error) => {
            tracing::warn!(%error, remote = origin.address(), "failed to forward a client to another member");
            Outlet::Failed(substitute, Instant::now() + pause)
        }
    });
    opened.ok()
}

async fn open(front: Arc<Front>, origin: &Origin, substitute: u64) -> Result<OpenTunnel, RpcError> {
    let permit =
        front.permits.for_tunnel().ok_or_else(|| RpcError::unknown("too many client connections"))?;
    let mut client = origin.tunnel_client();
    client.common_name.take_if(|_| !front.limits.client_cert_auth);
    let stream = front.backend.member()?.open_tunnel(substitute, client).await?;
    let window = (front.limits.client_memory / UNREAD_STREAMS).clamp(STREAM_WINDOW.0, STREAM_WINDOW.1);
    let fence = Fence::default();
    let (sender, connection) = Builder::new(fence.clone())
        .timer(TokioTimer::new())
        .initial_stream_window_size(window as u32)
        .initial_connection_window_size((STREAM_WINDOW.1 * UNREAD_STREAMS) as u32)
        .max_send_buf_size(STREAM_WINDOW.0)
        .max_local_error_reset_streams(None)
        // The client's own pings end here, so they do not notice a substitute that is gone.
        .keep_alive_interval(front.limits.election_timeout)
        .keep_alive_timeout(front.limits.request_timeout)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(RpcError::unknown)?;
    let (outlet, retiring) = (Arc::downgrade(origin.outlet()), fence.clone());
    tokio::spawn(async move {
        let retire = async {
            front.forwarding.replaced(substitute).await;
            retiring.retire();
            front.forwarding.until(|policy| policy.substitute.is_none()).await;
            if let Some(outlet) = outlet.upgrade() {
                outlet.lock().await.clear();
            }
            pending().await
        };
        // The connection ends with its last sender.
        tokio::select! { biased; () = retire => {}, _ = connection => {} }
    });
    Ok(OpenTunnel { substitute, sender, fence, _permit: Arc::new(permit) })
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
    let mut request =
        http::Request::post(path).header(CONTENT_TYPE, "application/grpc").header(USER_AGENT, RELAY_AGENT);
    if let Caller::Token(token) = caller {
        request = request.header(TOKEN, &**token);
    }
    let mut request = request.body(body).ok()?;
    request.extensions_mut().insert(caller.clone());
    let mut tunnel = tunnel(front, origin, substitute).await?;
    Some((exchange(front, &mut tunnel, request).await.ok()?, tunnel))
}

/// Sends a request through a tunnel. Both members learn the other one's revision, and the user of a simple token.
pub(super) async fn exchange(
    front: &Front,
    tunnel: &mut OpenTunnel,
    mut request: HttpRequest,
) -> Result<http::Response<Incoming>, RpcError> {
    *request.uri_mut() =
        format!("http://member{}", request.uri().path()).parse().map_err(RpcError::unknown)?;
    *request.version_mut() = http::Version::HTTP_2;
    let caller = token_caller(request.headers());
    attest_token(front, &caller, request.headers_mut());
    if let Some(Caller::CommonName(user)) = request.extensions_mut().remove() {
        attest_user(request.headers_mut(), 0, &user);
    }
    front.tell_floor(request.headers_mut());
    let may_write = request.uri().path() != RANGE;
    let response = tunnel.fence.guard(may_write, tunnel.sender.try_send_request(request)).await;
    let mut response =
        response.map_err(|error| if error.message().is_some() { NOT_SERVING_YET } else { TIMEOUT })?;
    *response.version_mut() = http::Version::default();
    front.take_floor(response.headers_mut());
    adopt_token(front, &caller, response.headers());
    response.headers_mut().remove(TOKEN_USER);
    Ok(response)
}

/// The substitute's part of an [`exchange`]. Takes the headers of the request, and returns a function for those of the response.
pub(crate) fn receive(front: Arc<Front>, request: &mut HeaderMap) -> impl FnOnce(&mut HeaderMap) + use<> {
    let (caller, knows_user) = (token_caller(request), request.contains_key(TOKEN_USER));
    adopt_token(&front, &caller, request);
    front.take_floor(request);
    move |response| {
        front.tell_floor(response);
        if !knows_user {
            attest_token(&front, &caller, response);
        }
    }
}

/// Whether a call comes from another member itself, and not from its client.
pub(crate) fn is_of_member(origin: &Origin, headers: &HeaderMap) -> bool {
    origin.is_tunnel()
        && headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(RELAY_AGENT.as_bytes()))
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

pub(super) fn status_of(mut headers: HeaderMap) -> Option<Status> {
    // tonic panics if this value is not base64.
    headers.remove("grpc-status-details-bin");
    Status::from_header_map(&headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_details_of_a_status_are_ignored() {
        let headers = [("grpc-status", "7"), ("grpc-status-details-bin", "?")];
        let headers =
            headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        assert_eq!(status_of(headers.collect()).unwrap().code(), tonic::Code::PermissionDenied);
    }
}
