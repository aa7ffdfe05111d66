//! One HTTP/2 connection to a server.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{Ping, PingPong};
use http::uri::{Authority, InvalidUri, Scheme};
use http::{HeaderMap, Request, Response, Uri};
use prost::Message;
use stanchion_api::etcdserverpb::StatusRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OnceCell, oneshot};
use tokio::time::Instant;

use crate::error::Error;
use crate::grpc::refusals::WatchRefusals;
use crate::grpc::{Call, Frame, Method, Stream};

/// Timeout for a ping that is sent because a call is overdue.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between two pings without a response in between. etcd closes connections that ping more often.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// HTTP/2 flow-control windows: bytes that a server may send before the client reads them.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    /// Window of one call, in bytes.
    pub stream: u32,
    /// Window of the whole connection, in bytes.
    pub connection: u32,
}

/// By default, the connection window holds 512 call windows, so that an unread call does not block the
/// others.
impl Default for Windows {
    fn default() -> Self {
        Windows { stream: 2 << 20, connection: 1 << 30 }
    }
}

/// Ping settings for detecting a dead server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAlive {
    /// Time between two pings while calls are open. etcd closes connections that ping more than once in 5 s.
    pub(crate) interval: Duration,
    /// Timeout for the response to a ping.
    pub(crate) timeout: Duration,
}

/// One HTTP/2 connection to a server. Clones share it. It closes after the last clone is dropped and the last
/// call has ended.
#[derive(Clone)]
pub struct Connection {
    sender: SendRequest<Bytes>,
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) endpoint: String,
    /// Request URIs, indexed by the position of the method in [`Method::ALL`]. Cloning a URI is cheaper than
    /// building one.
    uris: Vec<Uri>,
    pub(crate) message_bytes_max: usize,
    pub(crate) open_calls: AtomicUsize,
    /// Number of received parts of responses. It grows while the server answers.
    pub(crate) received: AtomicUsize,
    closed: AtomicBool,
    /// Requests an immediate ping.
    pub(crate) doubt: Notify,
    /// Version of the server, once it is known.
    version: OnceCell<String>,
    refusals: WatchRefusals,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("endpoint", &self.shared.endpoint).finish_non_exhaustive()
    }
}

/// Settings of a connection other than its socket.
pub(crate) struct Terms<'a> {
    /// The server address, for error messages.
    pub(crate) endpoint: &'a str,
    pub(crate) scheme: Scheme,
    pub(crate) authority: &'a str,
    pub(crate) windows: Windows,
    pub(crate) message_bytes_max: usize,
    pub(crate) keep_alive: Option<KeepAlive>,
}

impl Connection {
    /// Starts HTTP/2 on `io`, a connection to `endpoint` (`host:port`) without TLS. A task on the caller's
    /// runtime drives the connection.
    ///
    /// # Errors
    /// [`Error::Unreachable`], or [`Error::Invalid`] if `endpoint` is not valid in a URL.
    pub async fn plain<IO>(io: IO, endpoint: &str, windows: Windows) -> Result<Connection, Error>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::without_pings(io, endpoint, Scheme::HTTP, windows).await
    }

    /// Starts HTTP/2 on `io`, a TLS connection to `endpoint` (`host:port`) that has negotiated `h2`. A
    /// task on the caller's runtime drives the connection.
    ///
    /// # Errors
    /// Those of [`plain`](Self::plain).
    pub async fn secure<IO>(io: IO, endpoint: &str, windows: Windows) -> Result<Connection, Error>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::without_pings(io, endpoint, Scheme::HTTPS, windows).await
    }

    async fn without_pings<IO>(
        io: IO,
        endpoint: &str,
        scheme: Scheme,
        windows: Windows,
    ) -> Result<Connection, Error>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let terms = Terms {
            endpoint,
            scheme,
            authority: endpoint,
            windows,
            message_bytes_max: 1 << 30,
            keep_alive: None,
        };
        Self::begin(io, &terms).await
    }

    /// Waits until the server keeps refusing watch streams with these headers.
    pub(crate) async fn watch_refusal(&self, headers: &HeaderMap) -> Error {
        self.shared.refusals.next(self, headers).await
    }

    /// Starts HTTP/2 on `io`. With keep-alive, this method returns only after the server has answered a ping.
    pub(crate) async fn begin<IO>(io: IO, terms: &Terms<'_>) -> Result<Connection, Error>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let unreachable =
            |error: h2::Error| Error::Unreachable { reason: format!("{}: {error}", terms.endpoint) };
        let invalid = |error: http::Error| Error::Invalid(format!("endpoint {}: {error}", terms.endpoint));
        let authority = Authority::try_from(terms.authority).map_err(|error| invalid(error.into()))?;
        let uri = |method: &Method| {
            let builder = Uri::builder().scheme(terms.scheme.clone()).authority(authority.clone());
            builder.path_and_query(method.path()).build().map_err(invalid)
        };
        let shared = Arc::new(Shared {
            endpoint: terms.endpoint.to_owned(),
            uris: Method::ALL.iter().map(uri).collect::<Result<_, _>>()?,
            message_bytes_max: terms.message_bytes_max,
            open_calls: AtomicUsize::new(0),
            received: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            doubt: Notify::new(),
            version: OnceCell::new(),
            refusals: WatchRefusals::default(),
        });
        let mut builder = h2::client::Builder::new();
        builder
            // Each answer to a cancelled call may count. The default ends the connection with all its calls after 1,024.
            .max_local_error_reset_streams(None)
            .initial_window_size(terms.windows.stream)
            .initial_connection_window_size(terms.windows.connection);
        let (sender, mut connection) = builder.handshake(io).await.map_err(unreachable)?;
        let pings = connection.ping_pong().zip(terms.keep_alive);
        let (alive, answered) = oneshot::channel();
        let (ended, end) = oneshot::channel();
        let driven = shared.clone();
        tokio::spawn(async move {
            let failure = match pings {
                Some((mut pings, keep_alive)) => tokio::select! {
                    result = connection => result.err(),
                    () = silence(&mut pings, keep_alive, &driven, alive) => None,
                },
                None => {
                    // Without pings, the connection counts as established immediately.
                    let _ = alive.send(());
                    connection.await.err()
                }
            };
            driven.closed.store(true, Ordering::Release);
            let _ = ended.send(failure);
        });
        // A suspended server process still accepts connections but does not answer.
        if answered.await.is_err() {
            // With TLS 1.3, a server refuses the client's certificate only after the handshake.
            let failure = end.await.ok().flatten().map(|error| error.to_string());
            let reason = failure.unwrap_or_else(|| "the server ended the connection".to_owned());
            return Err(Error::Unreachable { reason: format!("{}: {reason}", terms.endpoint) });
        }
        Ok(Connection { sender, shared })
    }

    /// Returns the address of the server.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.shared.endpoint
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::Acquire)
    }

    /// Tells whether calls take half of the streams that the server allows. The other half is for the calls that have chosen
    /// this connection and are not open yet.
    pub(crate) fn is_crowded(&self) -> bool {
        let calls = self.shared.open_calls.load(Ordering::Relaxed);
        calls > 0 && calls >= self.sender.current_max_send_streams() / 2
    }

    pub(crate) fn is_same(&self, other: &Connection) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(crate) fn carries(&self, stream: &Stream) -> bool {
        stream.uses(&self.shared)
    }

    /// Pings the server as soon as it accepts another ping. The connection closes if no answer arrives in time.
    pub(crate) fn check(&self) {
        self.shared.doubt.notify_one();
    }

    /// Sends one request and waits for the response.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Unreachable`], [`Error::Lost`] or [`Error::Malformed`].
    pub async fn call<C: Call>(&self, request: &C, headers: &HeaderMap) -> Result<C::Answer, Error> {
        self.call_as(C::METHOD, request, headers).await
    }

    /// Works like [`call`](Self::call) but decodes the response as `A`, which may omit fields.
    ///
    /// # Errors
    /// Those of `call`.
    pub async fn call_as<A: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        headers: &HeaderMap,
    ) -> Result<A, Error> {
        let (stream, answer) = self.exchange(method, Frame::of(request)?, headers).await?;
        stream.decoded(answer)
    }

    /// Sends one encoded request and returns the encoded response, with the stream of the call.
    pub(crate) async fn exchange(
        &self,
        method: Method,
        request: Frame,
        headers: &HeaderMap,
    ) -> Result<(Stream, Bytes), Error> {
        let mut stream = self.open(method, headers).await?;
        // etcd's gRPC proxy drops the answer to a renewal if the client has ended the call before.
        let ends_late = method == Method::LeaseKeepAlive;
        stream.send_frame(request, !ends_late)?;
        let answer = if ends_late { stream.first().await? } else { stream.only().await? };
        Ok((stream, answer))
    }

    /// Opens a call and sends its headers. The caller sends the messages through the [`Stream`].
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn open(&self, method: Method, headers: &HeaderMap) -> Result<Stream, Error> {
        let unsent =
            |error: h2::Error| Error::Unreachable { reason: format!("{}: {error}", self.shared.endpoint) };
        let mut sender = self.sender.clone().ready().await.map_err(unsent)?;
        let mut request = Request::new(());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = self.shared.uris[method as usize].clone();
        *request.headers_mut() = headers.clone();
        let grpc = http::HeaderValue::from_static("application/grpc");
        request.headers_mut().entry(http::header::CONTENT_TYPE).or_insert(grpc);
        let (response, send) = sender.send_request(request, false).map_err(unsent)?;
        Ok(Stream::new(method, self.shared.clone(), send, response))
    }

    /// Returns the version of the server, such as `3.7.0`, after [`ask_version`](Self::ask_version) has succeeded.
    pub(crate) fn version(&self) -> Option<&str> {
        self.shared.version.get().map(String::as_str)
    }

    /// Asks the server for its version. Concurrent calls share one answer.
    pub(crate) async fn ask_version(&self, headers: &HeaderMap) -> Result<(), Error> {
        let ask = async || Ok(self.call(&StatusRequest {}, headers).await?.version);
        self.shared.version.get_or_try_init(ask).await.map(drop)
    }

    /// Tells whether the connection uses TLS.
    pub(crate) fn is_secure(&self) -> bool {
        self.shared.uris.iter().all(|uri| uri.scheme() == Some(&Scheme::HTTPS))
    }

    /// Reads an HTTP page, such as `/metrics`, with a GET request. Without TLS, etcd's servers offer pages only
    /// over HTTP/1.1.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Lost`], [`Error::Malformed`], or [`Error::Invalid`] if `path` is not
    /// valid in a URL.
    pub async fn page(&self, path: &str) -> Result<Response<Bytes>, Error> {
        let endpoint = &self.shared.endpoint;
        let unsent = |error: h2::Error| Error::Unreachable { reason: format!("{endpoint}: {error}") };
        let lost = |error: h2::Error| Error::Lost { endpoint: endpoint.clone(), reason: error.to_string() };
        let invalid = |error: http::Error| Error::Invalid(format!("page {path:?}: {error}"));
        let mut parts = self.shared.uris[0].clone().into_parts();
        parts.path_and_query = Some(path.parse().map_err(|error: InvalidUri| invalid(error.into()))?);
        let request = Request::get(Uri::from_parts(parts).map_err(|error| invalid(error.into()))?);
        let mut sender = self.sender.clone().ready().await.map_err(unsent)?;
        let (response, _) = sender.send_request(request.body(()).map_err(invalid)?, true).map_err(unsent)?;
        let (head, mut body) = response.await.map_err(lost)?.into_parts();
        let mut page = BytesMut::new();
        while let Some(data) = body.data().await {
            let data = data.map_err(lost)?;
            body.flow_control().release_capacity(data.len()).map_err(lost)?;
            if page.len() + data.len() > self.shared.message_bytes_max {
                let what = format!("{path}: more than {} bytes", self.shared.message_bytes_max);
                return Err(Error::Malformed { endpoint: endpoint.clone(), what });
            }
            page.extend_from_slice(&data);
        }
        Ok(Response::from_parts(head, page.freeze()))
    }
}

/// Pings the server and returns when it stops answering. The first ping is sent immediately, later ones only
/// while calls are open.
async fn silence(
    pings: &mut PingPong,
    keep_alive: KeepAlive,
    shared: &Shared,
    first_answer: oneshot::Sender<()>,
) {
    let mut first_answer = Some(first_answer);
    let mut response_timeout = keep_alive.timeout;
    let mut next_ping = Instant::now() + PING_INTERVAL_MIN;
    while is_alive(pings.ping(Ping::opaque()), response_timeout, &shared.received).await {
        if let Some(first_answer) = first_answer.take() {
            // The caller may have dropped the receiver.
            let _ = first_answer.send(());
        }
        let received = shared.received.load(Ordering::Relaxed);
        response_timeout = loop {
            tokio::select! {
                () = tokio::time::sleep(keep_alive.interval) => {
                    if shared.open_calls.load(Ordering::Relaxed) > 0 {
                        break keep_alive.timeout;
                    }
                }
                () = shared.doubt.notified() => {
                    // Each response allows another ping at once.
                    if shared.received.load(Ordering::Relaxed) == received {
                        tokio::time::sleep_until(next_ping).await;
                    }
                    if shared.open_calls.load(Ordering::Relaxed) > 0 {
                        break keep_alive.timeout.min(DOUBT_TIMEOUT);
                    }
                }
            }
        };
        next_ping = Instant::now() + PING_INTERVAL_MIN;
    }
}

/// Waits for the answer to a ping. Responses to calls prove the same, because an overloaded server answers pings
/// late. Returns `false` after two silent halves of `response_timeout`: if this process was paused itself, it reads the
/// answer in the second half.
async fn is_alive<A>(
    ping: impl Future<Output = Result<A, h2::Error>>,
    response_timeout: Duration,
    received: &AtomicUsize,
) -> bool {
    let mut ping = std::pin::pin!(ping);
    let mut silent_halves = 0;
    while silent_halves < 2 {
        let before = received.load(Ordering::Relaxed);
        if let Ok(answer) = tokio::time::timeout(response_timeout / 2, &mut ping).await {
            return answer.is_ok();
        }
        let is_silent = received.load(Ordering::Relaxed) == before;
        silent_halves = if is_silent { silent_halves + 1 } else { 0 };
    }
    false
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn a_server_that_answers_calls_is_alive() {
        let received = AtomicUsize::new(0);
        let response_timeout = Duration::from_millis(2);
        assert!(!is_alive::<()>(std::future::pending(), response_timeout, &received).await);

        // A response arrives in each half of the time, and the answer to the ping after ten of them.
        let ping = std::future::poll_fn(|_| match received.fetch_add(1, Ordering::Relaxed) {
            10.. => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        });
        assert!(is_alive(ping, response_timeout, &received).await);
    }

    #[tokio::test]
    async fn pages_are_read_with_get() {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(far).await.unwrap();
            while let Some(Ok((request, mut respond))) = connection.accept().await {
                let uri = request.uri().to_string();
                assert_eq!((request.method(), uri.as_str()), (&http::Method::GET, "https://a:1/metrics"));
                let mut body = respond.send_response(Response::new(()), false).unwrap();
                body.send_data(Bytes::from_static(b"up "), false).unwrap();
                body.send_data(Bytes::from_static(b"1\n"), true).unwrap();
            }
        });
        let terms = Terms {
            endpoint: "https://a:1",
            scheme: Scheme::HTTPS,
            authority: "a:1",
            windows: Windows::default(),
            message_bytes_max: 5,
            keep_alive: None,
        };
        let connection = Connection::begin(near, &terms).await.unwrap();
        assert!(connection.is_secure());
        assert_eq!(connection.page("/metrics").await.unwrap().into_body(), "up 1\n");
        assert!(matches!(connection.page("no path").await, Err(Error::Invalid(_))));
    }
}
