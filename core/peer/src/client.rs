//! HTTP/1.1 connections to other members, over TCP or a Unix socket, with a time limit for every wait.
//!
//! The module sends single requests and reads small responses. Requests are formed elsewhere, and `dialler`
//! opens the sockets.

use std::error::Error as _;
use std::io;
use std::iter;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::codec::StreamError;
use crate::dialler::Dialler;
use crate::io::WriteTimeout;
use crate::url::PeerUrl;

/// Body of a request or response.
pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(crate) fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct Connection {
    sender: SendRequest<Body>,
    /// Runs the connection. Its error is the reason why a request cannot be sent.
    task: Option<JoinHandle<hyper::Result<()>>>,
    authority: String,
}

/// Time limits of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    /// Limit for opening it.
    pub(crate) dial: Duration,
    /// Limit for a write that makes no progress.
    pub(crate) write: Duration,
}

impl Connection {
    /// Connects to `url`.
    pub(crate) async fn open(dialler: &Dialler, url: &PeerUrl, waits: Waits) -> io::Result<Connection> {
        let dialled = timeout(waits.dial, dialler.dial(url)).await;
        let stream = dialler.secure(dialled.map_err(|_| timed_out("dialling"))??, url).await?;
        let stream = TokioIo::new(WriteTimeout::new(stream, waits.write));
        let (sender, connection) = http1::handshake(stream).await.map_err(with_cause)?;
        // The task ends with the sender and its last response.
        let task = Some(tokio::spawn(connection.with_upgrades()));
        Ok(Connection { sender, task, authority: url.authority() })
    }

    /// Whether the other side has not closed the connection, as far as known.
    pub(crate) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request and waits for the head of the response.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
        mut headers: HeaderMap,
        body: Body,
    ) -> io::Result<Response<Incoming>> {
        let host = self.authority.parse().map_err(io::Error::other)?;
        headers.insert(header::HOST, host);
        let mut request = Request::builder().method(method).uri(path).body(body).map_err(io::Error::other)?;
        *request.headers_mut() = headers;
        let sent = match self.sender.ready().await {
            Ok(()) => self.sender.send_request(request).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(response) => Ok(response),
            Err(error) if error.is_closed() || error.is_canceled() => Err(self.end().await.unwrap_or(error)),
            Err(error) => Err(error),
        }
        .map_err(with_cause)
    }

    /// Returns the error that has ended the connection.
    async fn end(&mut self) -> Option<hyper::Error> {
        self.task.take()?.await.ok()?.err()
    }
}

/// Reason why a request failed or a stream has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Garbled(#[from] StreamError),
    #[error("the peer's release does not support this stream")]
    Unsupported,
    #[error("refused with {status}: {text}")]
    Refused { status: StatusCode, text: String },
    #[error("this member was removed from the cluster")]
    Removed,
}

impl PeerError {
    /// Whether the peer may have no listener.
    pub(crate) fn is_refusal(&self) -> bool {
        use io::ErrorKind::{ConnectionRefused, NotFound};
        matches!(self, PeerError::Io(error) if matches!(error.kind(), ConnectionRefused | NotFound))
    }
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct Whole {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Whole {
    /// Body as text for error messages.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body[..self.body.len().min(256)]).trim().to_owned()
    }
}

/// Reads a response, and refuses bodies above `limit` bytes.
pub(crate) async fn read_whole(response: Response<Incoming>, limit: usize) -> io::Result<Whole> {
    let (head, body) = response.into_parts();
    let body = collect(body, limit).await?;
    Ok(Whole { status: head.status, headers: head.headers, body })
}

/// Reads a body, and refuses more than `limit` bytes.
pub(crate) async fn collect(mut body: Incoming, limit: usize) -> io::Result<Bytes> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(with_cause)?.into_data() {
            if whole.len() + data.len() > limit {
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the body is longer than its limit"));
            }
            whole.extend_from_slice(&data);
        }
    }
    Ok(whole.freeze())
}

/// Adds all causes, such as a refused certificate, to an error of the HTTP library. The last one tells most.
/// A stream that has ended early keeps its kind.
pub(crate) fn with_cause(error: hyper::Error) -> io::Error {
    let causes = || iter::successors(error.source(), |&cause| cause.source());
    let kinds = causes().filter_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
    let kind = kinds.last().filter(|kind| *kind == io::ErrorKind::UnexpectedEof);
    let text = causes().fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    io::Error::new(kind.unwrap_or(io::ErrorKind::Other), text)
}

pub(crate) fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} took too long"))
}
