//! Forwards the calls of a sick or damaged member's clients to its substitute, without decoding them.
//!
//! Each client connection gets its own tunnel, which the substitute serves like a connection of that client. Permissions,
//! limits, fairness and the audit log are thus those of the substitute, and a client that does not read delays no other one.
//! After the member has recovered, a tunnel closes with its last call. Only Go's renewals and some of its watches are ended for this.

pub(crate) mod lists;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, OptionFuture, Shared};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::header::{CONTENT_TYPE, HeaderMap};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use prost::Message as _;
use stanchion_api::etcdserverpb::RangeRequest;
use stanchion_member::Caller;
use stanchion_member::refusal::{NOT_SERVING_YET, RpcError, STOPPED};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;

use crate::calls::admission::{RETURNS, is_go_stream, token_caller};
use crate::calls::codec::{PREFIX_LEN, announced};
use crate::calls::library::Library;
use crate::calls::route::Route;
use crate::calls::tokens::attest_token;
use crate::calls::tunnel::{EventShare, tunnel};
use crate::calls::users;
use crate::connection::origin::{OpenTunnel, Origin};
use crate::grpc::status;
use crate::{Front, HttpRequest, HttpResponse, gateway};

/// Time over which the forwarded renewals of Go clients with a password leave their tunnels, in milliseconds. Each client then
/// logs in, and a processor verifies about 15 passwords per second.
const LOGIN_SPREAD_MILLIS: u64 = 60_000;

/// The form of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Grpc,
    Json,
}

/// The substitute for a call of this connection. A call passes at most one tunnel.
pub(crate) fn substitute(front: &Front, route: Route, origin: &Origin, headers: &HeaderMap) -> Option<u64> {
    front.diverted.policy().substitute(route, headers).filter(|_| !origin.is_tunnel())
}

/// The tunnel for a call that has a [`substitute`]. Returns `None` if this member relays the call, or cannot forward it.
/// Fails for a watch stream that would stay silent.
pub(crate) async fn tunnel_for(
    front: &Arc<Front>,
    route: Route,
    origin: &Origin,
    headers: &HeaderMap,
    substitute: u64,
) -> Result<Option<OpenTunnel>, RpcError> {
    if front.relays_new_stream(route, origin, headers) {
        // This member checks the permissions of relayed watchers.
        let needs_users = route.watches_keys() && !is_go_stream(headers);
        if !needs_users
            || users::compare(front, origin, &token_caller(headers), substitute)
                .await
                .ok_or(NOT_SERVING_YET)?
        {
            return Ok(None);
        }
    }
    Ok(tunnel(front, origin, substitute).await)
}

/// Sends a call through a tunnel.
pub(crate) async fn call(
    front: Arc<Front>,
    mut tunnel: OpenTunnel,
    mut request: HttpRequest,
    route: Route,
    encoding: Encoding,
) -> Result<HttpResponse, Status> {
    let uri = format!("http://member{}", request.uri().path());
    *request.uri_mut() = uri.parse().map_err(RpcError::unknown)?;
    *request.version_mut() = http::Version::HTTP_2;
    // The type tells the substitute the encoding.
    let kind = if encoding == Encoding::Grpc { "application/grpc" } else { "application/json" };
    request.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(kind));
    attest_token(&front, request.headers_mut());
    let caller = token_caller(request.headers());
    let end = End::of(&front, tunnel.substitute, route, encoding, request.headers());
    if let Some(closing) = end.closing.clone() {
        request.headers_mut().insert(RETURNS, http::HeaderValue::from_static("1"));
        let frames = |body| BodyStream::new(body).chain(stream::pending()).take_until(closing);
        request = request.map(|body| Body::new(StreamBody::new(frames(body))));
    }
    front.metrics.server.forwarded_calls.inc();
    let response = tokio::select! {
        response = tunnel.sender.try_send_request(request) => response,
        () = front.stream_stops(route) => return Err(STOPPED.into()),
    };
    let mut response = response
        .map_err(|error| if error.message().is_some() { NOT_SERVING_YET } else { route.unanswered() })?;
    users::adopt(&front, &caller, response.headers_mut());
    *response.version_mut() = http::Version::default();
    let is_plain = response.body().is_end_stream() || !route.is_endless;
    Ok(response.map(|body| {
        if is_plain { Body::new(body) } else { endless(front, tunnel, body, route, encoding, end) }
    }))
}

/// The events that end a forwarded stream.
struct End {
    /// A silence of this length after a change of the substitute.
    grace: Option<Duration>,
    /// Ends the requests. The substitute then sends the last progress notifications.
    closing: Option<Shared<BoxFuture<'static, ()>>>,
    /// Ends the responses.
    overdue: BoxFuture<'static, ()>,
}

impl End {
    fn of(front: &Arc<Front>, substitute: u64, route: Route, encoding: Encoding, headers: &HeaderMap) -> End {
        let (is_go, has_token) = (is_go_stream(headers), matches!(token_caller(headers), Caller::Token(_)));
        let (front, is_other) = (front.clone(), move |now| now != Some(substitute));
        if route.renews_leases() && is_go && has_token {
            let delay = Duration::from_millis(RandomState::new().hash_one(()) % LOGIN_SPREAD_MILLIS);
            let overdue = async move { front.diverted.until(is_other).then(|()| sleep(delay)).await };
            return End { grace: None, closing: None, overdue: overdue.boxed() };
        }
        let follows_substitute = match route.renews_leases() {
            // A short lease would expire before the tunnel notices that a former substitute is gone.
            // Other clients may never open the stream again.
            true => is_go && encoding == Encoding::Grpc,
            // Next to a damaged member, a former substitute may lack the witnesses that make it end its silent watches.
            // The Go client would repeat a quiet watch from a revision that may be compacted.
            false => front.diverted.policy().refuses_keys() && !is_go,
        };
        // Watches first get the events that are under way.
        let grace = follows_substitute
            .then(|| if is_go { Duration::ZERO } else { front.limits.election_timeout / 2 });
        let library = Library::of(headers);
        let notifies =
            library == Library::Node || library.takes_notifications() && front.diverted.returns_streams();
        if !(notifies && route.watches_keys() && encoding == Encoding::Grpc) {
            return End { grace, closing: None, overdue: std::future::pending().boxed() };
        }
        // Behind a narrow link, the substitute may never get to the end of its events.
        let limit = front.limits.request_timeout;
        let closing = async move {
            tokio::select! {
                () = recovery(front.clone(), has_token), if is_go => {}
                () = front.diverted.until(is_other), if follows_substitute => {}
                () = front.stream_stops(route) => {}
            }
        };
        let closing = closing.boxed().shared();
        End { grace, overdue: closing.clone().then(move |()| sleep(limit)).boxed(), closing: Some(closing) }
    }
}

/// Resolves when a Go client can open its watch stream at this member again.
async fn recovery(front: Arc<Front>, has_token: bool) {
    let election = front.limits.election_timeout;
    loop {
        front.diverted.recovery().await;
        // The client gives up its watchers if its login times out.
        let barrier = async { front.backend.reader()?.read_barrier().await };
        if !has_token || matches!(timeout(election, barrier).await, Ok(Ok(_))) {
            return;
        }
        sleep(election).await;
    }
}

/// Decodes the request of a `Range` if its first frame has the whole message, without compression. The frame stays in the body.
pub(crate) async fn peek_range(body: &mut Body) -> Option<RangeRequest> {
    let first = body.frame().await;
    let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref().cloned());
    *body = Body::new(StreamBody::new(stream::iter(first).chain(BodyStream::new(std::mem::take(body)))));
    let data = data?;
    let message = data.get(PREFIX_LEN..).filter(|it| data[0] == 0 && announced(&data) == Some(it.len()))?;
    RangeRequest::decode(message).ok()
}

/// Ends a stream with an error that clients repeat: at `end`, or when this member stops or loses the tunnel.
fn endless(
    front: Arc<Front>,
    tunnel: OpenTunnel,
    body: Incoming,
    route: Route,
    encoding: Encoding,
    end: End,
) -> Body {
    let End { grace, closing, overdue } = end;
    // A stop waits for the last progress notifications.
    let linger = closing.map(|_| front.limits.election_timeout / 2);
    let open = (front, tunnel, body, overdue, EventShare::default());
    let frames = stream::unfold(Some(open), move |open| async move {
        let (front, tunnel, mut body, mut overdue, mut share) = open?;
        let replaced = async {
            front.diverted.until(|now| now != Some(tunnel.substitute)).await;
            if let Some(grace) = grace.filter(|it| !it.is_zero()) {
                sleep(grace).await;
            }
        };
        let next = tokio::select! {
            biased;
            () = &mut overdue => None,
            frame = share.ready(&front).then(|()| next_frame(&mut body, encoding)) => frame?.ok(),
            _ = front.stream_stops(route).then(|()| OptionFuture::from(linger.map(sleep))) => None,
            () = replaced, if grace.is_some() => None,
        };
        if let Some(data) = next.as_ref().and_then(Frame::data_ref).filter(|_| !route.renews_leases()) {
            share.count(&front, data.len());
        }
        let (frame, open) = match (next, encoding) {
            (Some(frame), _) => (frame, Some((front, tunnel, body, overdue, share))),
            (None, Encoding::Json) => (Frame::data(gateway::error_line(&STOPPED.into())), None),
            (None, Encoding::Grpc) => {
                let mut trailers = HeaderMap::new();
                status::add(&mut trailers, &STOPPED.into());
                (Frame::trailers(trailers), None)
            }
        };
        Some((Ok::<_, Status>(frame), open))
    });
    Body::new(StreamBody::new(frames))
}

/// Returns the next frame of a stream. With JSON, it joins the frames of a line, because clients parse each chunk alone.
async fn next_frame<B>(body: &mut B, encoding: Encoding) -> Option<Result<Frame<Bytes>, B::Error>>
where
    B: http_body::Body<Data = Bytes> + Unpin,
{
    if encoding == Encoding::Grpc {
        return body.frame().await;
    }
    let mut line: Vec<u8> = Vec::new();
    while !line.ends_with(b"\n") {
        match body.frame().await {
            Some(Ok(frame)) => line.extend_from_slice(&frame.into_data().unwrap_or_default()),
            None if !line.is_empty() => break,
            ended => return ended,
        }
    }
    Some(Ok(Frame::data(line.into())))
}

impl Front {
    /// Resolves when the member stops, if the method has no end of its own.
    async fn stream_stops(&self, route: Route) {
        if !route.is_endless {
            return std::future::pending().await;
        }
        let _ = self.stream_ends.subscribe().wait_for(|ends| ends.is_stopping).await.map(|_| ());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::diversion::is_probe;

    #[test]
    fn the_user_agent_names_a_go_client_without_a_version() {
        let is_go = |agent: &str| {
            is_go_stream(&[(http::header::USER_AGENT, agent.parse().unwrap())].into_iter().collect())
        };
        assert_eq!(
            ["grpc-go/1.79", "app grpc-go/1.79", "grpc-java-netty/1.60"].map(is_go),
            [true, true, false]
        );
        let with_token = [("user-agent", "grpc-go/1.79"), ("token", "letters.7")];
        assert!(!is_go_stream(
            &with_token
                .into_iter()
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect()
        ));
    }

    #[test]
    fn a_stream_with_a_fixed_token_cannot_move() {
        let mut headers = HeaderMap::new();
        for (name, moves) in [("client-api-version", true), ("token", true), ("stanchion-fixed-token", false)]
        {
            headers.insert(name, "1".parse().unwrap());
            assert_eq!(is_go_stream(&headers), moves, "{name}");
        }
    }

    #[tokio::test]
    async fn the_search_for_a_probe_leaves_the_body_whole() {
        const PROBE: &[u8] = b"\0\0\0\0\x08\x0a\x06health";
        for bytes in [PROBE, b"\0\0\0\0\x08\x0a\x06wealth", b"\0", b""] {
            let mut body = Body::new(http_body_util::Full::new(Bytes::from(bytes)));
            assert_eq!(peek_range(&mut body).await.as_ref().is_some_and(is_probe), bytes == PROBE);
            assert_eq!(body.collect().await.unwrap().to_bytes(), bytes);
        }
    }

    #[tokio::test]
    async fn a_json_stream_has_only_whole_lines() {
        let parts = [Ok("a"), Ok("b\n"), Ok("c\n"), Ok("d"), Err("lost")];
        let frames = parts.map(|part| part.map(|text| Frame::data(Bytes::from(text))));
        let mut body = StreamBody::new(stream::iter(frames));
        for expected in [Ok("ab\n"), Ok("c\n"), Err("lost")] {
            let frame = next_frame(&mut body, Encoding::Json).await.unwrap();
            assert_eq!(frame.map(|frame| frame.into_data().unwrap()), expected.map(Bytes::from));
        }
        assert!(next_frame(&mut body, Encoding::Json).await.is_none());
    }
}
