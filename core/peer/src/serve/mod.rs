//! Server for the peer port: accepts connections and routes HTTP/1.1 requests.
//!
//! `raft` handles streams, messages and snapshots. `cluster` handles all other requests. `waiting` serves the port before
//! the member runs.

mod cluster;
mod raft;
mod reply;
mod waiting;

pub use cluster::RENEWALS_PER_REQUEST_MAX;
pub(crate) use cluster::{DESCRIPTOR, HashAnswer, RENEWALS, decode_numbers, encode_numbers, parse_members};
pub use waiting::WaitingPort;

use std::convert::Infallible;
use std::future::{Future, pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, Socket};
use stanchion_tls::Acceptor;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::Body;
use crate::dialler::keep_alive;
use crate::handler::Endpoints;
use crate::io::{Reset, Stream, WriteTimeout, limit_unacknowledged, limit_unsent};
use crate::probe;
use crate::transport::Transport;

/// Listening socket for other members.
#[derive(Debug)]
pub enum PeerListener {
    /// TCP.
    Tcp(TcpListener),
    /// Unix socket.
    Unix(UnixListener),
    /// Either of them, with TLS.
    Tls(Box<PeerListener>),
}

/// A connection from another member. Those of Unix sockets have only the stream.
struct Accepted {
    stream: Box<dyn Stream>,
    remote: Option<SocketAddr>,
    /// A second descriptor for a [`Reset`], because TLS and HTTP own the stream.
    socket: Option<Socket>,
}

/// Time limit for the head of a request. Idle connections are closed after the same time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Server of the peer port.
#[derive(Clone)]
pub struct PeerServer {
    transport: Transport,
    endpoints: Arc<dyn Endpoints>,
    tls: Option<Acceptor>,
}

impl std::fmt::Debug for PeerServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerServer").field("transport", &self.transport).finish_non_exhaustive()
    }
}

impl PeerServer {
    /// Creates a server for `transport` and `endpoints`.
    #[must_use]
    pub fn new(transport: Transport, endpoints: Arc<dyn Endpoints>) -> Self {
        Self { transport, endpoints, tls: None }
    }

    /// Sets the TLS settings, which [`PeerListener::Tls`] needs.
    #[must_use]
    pub fn with_tls(self, acceptor: Acceptor) -> Self {
        Self { tls: Some(acceptor), ..self }
    }

    /// Serves `listener` until `stop` resolves, then closes all connections. A [`PeerListener::Tls`] refuses
    /// every connection without [`with_tls`](Self::with_tls).
    pub async fn serve(mut self, listener: PeerListener, stop: impl Future<Output = ()>) {
        let listener = match listener {
            PeerListener::Tls(_) if self.tls.is_none() => {
                tracing::error!("refusing all peers: a TLS listener has no certificate");
                return stop.await;
            }
            PeerListener::Tls(listener) => *listener,
            plain => {
                self.tls = None;
                plain
            }
        };
        let (closing, closed) = watch::channel(());
        let mut connections = JoinSet::new();
        // This task ends with the transport's runtime. Connections cannot be served without it.
        let mut network = pin!(run_on(self.transport.runtime(), pending::<()>()));
        tokio::pin!(stop);
        loop {
            tokio::select! {
                biased;
                () = &mut stop => break,
                _ = &mut network => break,
                Some(_) = connections.join_next() => {}
                accepted = self.accept(&listener) => match accepted {
                    Ok(accepted) => self.admit(&mut connections, accepted, closed.clone()),
                    // The error concerns one connection or a temporary lack of file descriptors. The listener
                    // continues.
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a peer's connection");
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                }
            }
        }
        // Streams never end by themselves.
        drop(closing);
        connections.shutdown().await;
    }

    /// Accepts the next connection and registers its socket with the transport's runtime.
    async fn accept(&self, listener: &PeerListener) -> io::Result<Accepted> {
        let mut accepting = pin!(listener.accept());
        poll_fn(|context| {
            let _entered = self.transport.runtime().enter();
            accepting.as_mut().poll(context)
        })
        .await
    }

    /// Serves a connection in a new task.
    // Each crate that awaits an `async` function compiles its body again. This function keeps HTTP out of it.
    fn admit(&self, connections: &mut JoinSet<()>, accepted: Accepted, closed: watch::Receiver<()>) {
        connections.spawn(self.clone().connection(accepted, closed));
    }

    async fn connection(self, accepted: Accepted, mut closed: watch::Receiver<()>) {
        let (Accepted { stream, remote, socket }, reset) = (accepted, Reset::default());
        let socket = socket.map(Arc::new);
        tokio::select! {
            () = self.converse(stream, remote, socket.clone(), reset.clone()) => {}
            () = reset.notified() => {
                // After a normal close, the kernel would go on sending.
                if let Some(Err(error)) = socket.map(|socket| socket.set_linger(Some(Duration::ZERO))) {
                    tracing::warn!(%error, "failed to reset a peer's connection");
                }
            }
            _ = closed.changed() => {}
        }
    }

    async fn converse(
        self,
        stream: Box<dyn Stream>,
        remote: Option<SocketAddr>,
        socket: Option<Arc<Socket>>,
        reset: Reset,
    ) {
        let stream: Box<dyn Stream> = match &self.tls {
            None => stream,
            Some(acceptor) => match acceptor.accept(stream, remote.map(|remote| remote.ip())).await {
                Ok(accepted) => Box::new(accepted.stream),
                Err(rejected) => {
                    // The end of the transport's runtime also ends handshakes. The peer is not at fault.
                    if run_on(self.transport.runtime(), async {}).await.is_some() {
                        rejected.log("rejected connection on peer endpoint", remote);
                    }
                    return;
                }
            },
        };
        let write = self.transport.shared().timing.write * crate::io::UNSENT_FACTOR;
        let stream = TokioIo::new(WriteTimeout::new(stream, write));
        let (network, workers) = (self.transport.runtime().clone(), Handle::current());
        let service = service_fn(move |request: Request<Incoming>| {
            // The reader has given up after this time. If it cannot connect again, messages must go by requests.
            if let Some(socket) =
                socket.as_ref().filter(|_| request.uri().path().starts_with("/raft/stream/message/"))
            {
                limit_unacknowledged(socket, self.transport.shared().timing.read);
            }
            let (server, workers, reset) = (self.clone(), workers.clone(), reset.clone());
            async move { Ok::<_, Infallible>(server.answer(request, &workers, reset).await) }
        });
        // TLS handshakes may take long and run on the server's runtime. Raft messages are served on the
        // transport's runtime, which also sends them.
        let ended = run_on(&network, async move {
            http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT)
                .serve_connection(stream, service)
                .with_upgrades()
                .await
        });
        if let Some(Err(error)) = ended.await {
            tracing::debug!(%error, "a peer's connection ended");
        }
    }

    /// Responds to a request. Raft streams and messages are handled here; other requests may take long and
    /// run on `workers`.
    async fn answer(&self, request: Request<Incoming>, workers: &Handle, reset: Reset) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let is = |method: &Method| request.method() == method;
        match path.as_str() {
            "/raft" if !is(&Method::POST) => reply::not_allowed(Some("POST")),
            "/raft" => raft::message(&self.transport, request).await,
            "/raft/snapshot" if !is(&Method::POST) => reply::not_allowed(Some("POST")),
            "/raft/snapshot" => {
                let transport = self.transport.clone();
                answer_on_workers(workers, async move { raft::snapshot(&transport, request).await }).await
            }
            "/raft/probing" => reply::with_type(StatusCode::OK, "text/plain; charset=utf-8", probe::answer()),
            "/raft/stream" => reply::redirect("/raft/stream/"),
            "/version" | "/members" | DESCRIPTOR | "/members/status" | "/members/flows"
            | "/members/hashkv" | "/members/digest" | "/members/latencies" | "/downgrade/enabled"
                if !is(&Method::GET) =>
            {
                reply::not_allowed(Some("GET"))
            }
            "/leases" | "/leases/internal" | RENEWALS if !is(&Method::POST) => reply::not_allowed(None),
            _ => match path.strip_prefix("/raft/stream/") {
                Some(_) if !is(&Method::GET) => reply::not_allowed(Some("GET")),
                Some(rest) => raft::stream(&self.transport, rest, request.headers(), reset),
                None => {
                    let (transport, endpoints) = (self.transport.clone(), self.endpoints.clone());
                    let answer =
                        async move { cluster::answer(&transport, &*endpoints, &path, request).await };
                    answer_on_workers(workers, answer).await
                }
            },
        }
    }
}

/// Runs `task` on `runtime`. Dropping the future ends the task; `None` if it panics or the runtime stops.
async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, runtime);
    tasks.join_next().await?.ok()
}

async fn answer_on_workers(
    workers: &Handle,
    answer: impl Future<Output = Response<Body>> + Send + 'static,
) -> Response<Body> {
    let answered = run_on(workers, answer).await;
    answered
        .unwrap_or_else(|| reply::error(StatusCode::INTERNAL_SERVER_ERROR, "the request was not answered"))
}

impl PeerListener {
    /// Closes all connections that arrive, until the future is dropped. A member that does not serve yet thus lets others
    /// continue, which would otherwise wait for a response.
    pub async fn close_connections(&self) {
        while self.accept().await.is_ok() {}
        // The first call of `serve` reports a permanent error.
        pending().await
    }

    async fn accept(&self) -> io::Result<Accepted> {
        match self {
            Self::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                stream.set_nodelay(true)?;
                limit_unsent(&stream);
                keep_alive(&stream);
                let socket = Some(SockRef::from(&stream).try_clone()?);
                Ok(Accepted { stream: Box::new(stream), remote: Some(remote), socket })
            }
            Self::Unix(listener) => {
                Ok(Accepted { stream: Box::new(listener.accept().await?.0), remote: None, socket: None })
            }
            Self::Tls(listener) => Box::pin(listener.accept()).await,
        }
    }
}
