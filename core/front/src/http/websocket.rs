//! Websockets on the gateway's routes, which browsers need for bidirectional streams. The client's messages
//! form a request body without an end, and each line of the response becomes a text frame.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _};
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::Status;
use tonic::body::Body;

use crate::connection::origin::Origin;
use crate::http::refusal;
use crate::{Front, HttpRequest, HttpResponse, methods};

/// Subprotocol name that announces a token.
const BEARER: &str = "Bearer";

/// Number of request body chunks that are buffered.
const PIECES_AHEAD: usize = 1;

type Pieces = mpsc::Sender<Result<Frame<Bytes>, Status>>;

/// Whether a request asks for an upgrade to a websocket.
pub(crate) fn is_asked_for(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE);
    upgrade.is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Completes the handshake. A separate task serves the websocket, because the HTTP connection ends.
pub(crate) fn serve(front: Arc<Front>, mut request: HttpRequest) -> HttpResponse {
    let headers = request.headers();
    let version = headers.get(header::SEC_WEBSOCKET_VERSION).map(HeaderValue::as_bytes);
    let Some(key) = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| version == Some(b"13")) else {
        let text = "websocket: the handshake needs Sec-WebSocket-Key and Sec-WebSocket-Version: 13\n";
        return refusal(StatusCode::BAD_REQUEST, text);
    };
    let accepted = derive_accept_key(key.as_bytes());
    let mut response = HttpResponse::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let answered = response.headers_mut();
    answered.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    answered.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    if let Ok(accepted) = HeaderValue::try_from(accepted) {
        answered.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    }
    if protocol_token(headers).is_some() {
        answered.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let (pieces, body) = mpsc::channel(PIECES_AHEAD);
    let mut inner = HttpRequest::new(Body::new(StreamBody::new(ReceiverStream::new(body))));
    *inner.method_mut() = Method::POST;
    *inner.uri_mut() = request.uri().clone();
    inner.headers_mut().extend(authorization(headers).map(|token| (header::AUTHORIZATION, token)));
    inner.extensions_mut().insert(Origin::of(request.extensions()));
    tokio::spawn(converse(front, hyper::upgrade::on(&mut request), inner, pieces));
    response
}

/// Returns the token of the handshake in the form of the gateway's header.
fn authorization(headers: &HeaderMap) -> Option<HeaderValue> {
    let token = cookie_token(headers).or_else(|| protocol_token(headers))?;
    HeaderValue::try_from(format!("{BEARER} {token}")).ok()
}

/// Returns the token from `Bearer, <token>` in the list of subprotocols. Browsers can set no other header.
fn protocol_token(headers: &HeaderMap) -> Option<String> {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let (bearer, token) = protocols.split_once(',')?;
    (bearer.trim() == BEARER).then(|| token.trim().to_owned())
}

fn cookie_token(headers: &HeaderMap) -> Option<String> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    cookies
        .flat_map(|line| line.split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix("token="))
        .map(str::to_owned)
}

/// Serves the websocket until either side ends. The call ends with it.
async fn converse(front: Arc<Front>, upgrade: OnUpgrade, request: HttpRequest, pieces: Pieces) {
    let upgraded: Upgraded = match upgrade.await {
        Ok(upgraded) => upgraded,
        Err(error) => return tracing::debug!(%error, "a websocket was not opened"),
    };
    let config = WebSocketConfig::default().max_message_size(Some(front.limits.max_message_bytes()));
    let socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;
    let (frames_out, frames_in) = socket.split();
    let origin = Origin::of(request.extensions());
    let ended = tokio::select! {
        () = front.stalled(&origin) => Ok(()),
        ended = receive(frames_in, pieces) => ended,
        ended = send(methods::serve_json(front.clone(), request), frames_out) => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a websocket ended");
    }
}

/// Writes incoming messages to the request body, one line each.
async fn receive(
    mut frames: impl Stream<Item = Result<Message, Error>> + Unpin,
    pieces: Pieces,
) -> Result<(), Error> {
    while let Some(message) = frames.next().await {
        let data = match message? {
            Message::Text(text) => Bytes::from(text),
            Message::Binary(data) => data,
            Message::Close(_) => return Ok(()),
            // The library answers pings.
            _ => continue,
        };
        let mut line = BytesMut::with_capacity(data.len() + 1);
        line.put(data);
        line.put_u8(b'\n');
        if pieces.send(Ok(Frame::data(line.freeze()))).await.is_err() {
            // The call accepts no more requests, but its responses may continue.
            std::future::pending::<()>().await;
        }
    }
    Ok(())
}

/// Sends each line of the response as a message.
async fn send(
    answer: impl Future<Output = HttpResponse>,
    mut frames: impl Sink<Message, Error = Error> + Unpin,
) -> Result<(), Error> {
    let mut body = answer.await.into_body();
    // A unary response has no line feed, and may come in pieces.
    let mut unary = BytesMut::new();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(lines) = frame.into_data() else { continue };
        if !lines.ends_with(b"\n") {
            unary.put(lines);
            continue;
        }
        for line in messages(&lines) {
            frames.send(line).await?;
        }
    }
    for line in messages(&unary) {
        frames.send(line).await?;
    }
    frames.close().await
}

fn messages(lines: &[u8]) -> Vec<Message> {
    String::from_utf8_lossy(lines).lines().filter(|line| !line.is_empty()).map(Message::text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (header::HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn tokens_in_subprotocols_and_cookies_are_forwarded() {
        let given = headers(&[("sec-websocket-protocol", "Bearer,abc"), ("origin", "o"), ("x", "y")]);
        assert_eq!(authorization(&given).unwrap(), "Bearer abc");
        let both = headers(&[("sec-websocket-protocol", "Bearer, abc"), ("cookie", "a=b; token=def")]);
        assert_eq!(authorization(&both).unwrap(), "Bearer def");
        assert_eq!(protocol_token(&headers(&[("sec-websocket-protocol", "chat, abc")])), None);
    }
}
