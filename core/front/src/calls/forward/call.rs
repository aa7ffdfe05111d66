//! Forwards a whole call to the substitute, without decoding it. Permissions, limits and the audit log are those of the substitute.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use prost::Message as _;
use stanchion_api::etcdserverpb::RangeRequest;
use stanchion_member::refusal::STOPPED;
use tonic::Status;
use tonic::body::Body;

use super::table::is_probe;
use super::tunnel::{OpenTunnel, RANGE, exchange, tunnel};
use crate::calls::codec::PREFIX_LEN;
use crate::calls::route::Route;
use crate::connection::origin::Origin;
use crate::{Front, HttpRequest, HttpResponse};

/// The form of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding {
    pub(crate) is_json: bool,
    /// Creates the frame that ends a stream with an error.
    pub(crate) failure: fn(&Status) -> Frame<Bytes>,
}

/// Whether a call needs [`divert`]. This check spares the calls of a sound member its cost.
pub(crate) fn may_divert(front: &Front, route: Route) -> bool {
    front.forwarding.policy().forwards_to(route).is_some() || front.holds(route)
}

/// Returns the response of the substitute, or `None` if this member must execute the request.
pub(crate) async fn divert(
    front: &Arc<Front>,
    origin: &Origin,
    route: Route,
    request: &mut HttpRequest,
    encoding: Encoding,
) -> Result<Option<HttpResponse>, Status> {
    if !front.forwarding.applies_to(origin) {
        return Ok(None);
    }
    front.hold(route).await?;
    let policy = front.forwarding.policy();
    let Some(substitute) = policy.forwards_to(route) else { return Ok(None) };
    if !policy.is_only_slow() && route.path == RANGE && begins_with_probe(request.body_mut()).await {
        return Ok(None);
    }
    let Some(mut tunnel) = tunnel(front, origin, substitute).await else { return Ok(None) };
    if encoding.is_json {
        // The type tells the substitute the encoding.
        request.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    }
    front.metrics.server.forwarded_calls.inc();
    let response = exchange(front, &mut tunnel, std::mem::take(request)).await?;
    Ok(Some(response.map(|body| match route.is_endless && !body.is_end_stream() {
        true => endless(front.clone(), tunnel, body, encoding),
        false => Body::new(body),
    })))
}

/// Whether the first frame of a `Range` is a probe. The frame stays in the body.
async fn begins_with_probe(body: &mut Body) -> bool {
    let first = body.frame().await;
    let message = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()?.get(PREFIX_LEN..));
    let found = message.and_then(|it| RangeRequest::decode(it).ok()).is_some_and(|it| is_probe(&it));
    *body = Body::new(StreamBody::new(stream::iter(first).chain(BodyStream::new(std::mem::take(body)))));
    found
}

/// Passes a watch stream on until this member stops, or loses the tunnel or the substitute. Clients resume it after that error.
fn endless(front: Arc<Front>, tunnel: OpenTunnel, body: Incoming, encoding: Encoding) -> Body {
    let frames = stream::unfold(Some((front, tunnel, body)), move |open| async move {
        let (front, tunnel, mut body) = open?;
        let next = tokio::select! {
            biased;
            frame = next_frame(&mut body, encoding.is_json) => frame?.ok(),
            () = front.stopping() => None,
            () = front.forwarding.replaced(tunnel.substitute) => None,
        };
        let Some(frame) = next else { return Some(((encoding.failure)(&STOPPED.into()), None)) };
        front.metrics.server.forwarded_event_bytes.inc_by(frame.data_ref().map_or(0, Bytes::len) as u64);
        Some((frame, Some((front, tunnel, body))))
    });
    Body::new(StreamBody::new(frames.map(Ok::<_, Status>)))
}

/// Returns the next frame of a stream. With JSON, it joins the frames of a line, because clients parse each chunk alone.
async fn next_frame<B>(body: &mut B, is_json: bool) -> Option<Result<Frame<Bytes>, B::Error>>
where
    B: http_body::Body<Data = Bytes> + Unpin,
{
    if !is_json {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_search_for_a_probe_leaves_the_body_whole() {
        const PROBE: &[u8] = b"\0\0\0\0\x08\x0a\x06health";
        for bytes in [PROBE, b"\0\0\0\0\x08\x0a\x06wealth", b"\0", b""] {
            let mut body = Body::new(http_body_util::Full::new(Bytes::from(bytes)));
            assert_eq!(begins_with_probe(&mut body).await, bytes == PROBE);
            assert_eq!(body.collect().await.unwrap().to_bytes(), bytes);
        }
    }

    #[tokio::test]
    async fn a_json_stream_has_only_whole_lines() {
        let parts = [Ok("a"), Ok("b\n"), Ok("c\n"), Ok("d"), Err("lost")];
        let frames = parts.map(|part| part.map(|text| Frame::data(Bytes::from(text))));
        let mut body = StreamBody::new(stream::iter(frames));
        for expected in [Ok("ab\n"), Ok("c\n"), Err("lost")] {
            let frame = next_frame(&mut body, true).await.unwrap();
            assert_eq!(frame.map(|frame| frame.into_data().unwrap()), expected.map(Bytes::from));
        }
        assert!(next_frame(&mut body, true).await.is_none());
    }
}
