//! The peer port of a process that waits to become a member. It serves only the descriptor of this process.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use stanchion_sync::Mutex;
use stanchion_tls::Acceptor;
use tokio::task::JoinSet;

use super::cluster::{DESCRIPTOR, JSON};
use super::{HEAD_TIMEOUT, PeerListener, reply};
use crate::client::Body;
use crate::identity::sender_urls;
use crate::io::{Stream, WriteTimeout};

/// Number of callers that the port keeps between two calls of [`WaitingPort::take_callers`].
const CALLERS_MAX: usize = 16;

/// State of the peer port of a process that waits to become a member. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct WaitingPort(Arc<Mutex<Waiting>>);

#[derive(Debug, Default)]
struct Waiting {
    descriptor: Option<Bytes>,
    callers: BTreeSet<Vec<String>>,
    last_caller: Option<(Instant, Vec<String>)>,
}

impl WaitingPort {
    /// Sets the response to requests for the descriptor.
    pub fn show(&self, descriptor: Bytes) {
        self.0.lock().descriptor = Some(descriptor);
    }

    /// Time of the last request of a member, and its peer URLs. That member expects another one at this port.
    #[must_use]
    pub fn last_caller(&self) -> Option<(Instant, Vec<String>)> {
        self.0.lock().last_caller.clone()
    }

    /// The peer URLs of each member that has sent a request since the last call. It expects another member at this port.
    #[must_use]
    pub fn take_callers(&self) -> BTreeSet<Vec<String>> {
        std::mem::take(&mut self.0.lock().callers)
    }

    fn answer(&self, request: &Request<Incoming>) -> Response<Body> {
        let mut waiting = self.0.lock();
        if let Some(urls) = sender_urls(request.headers()) {
            if waiting.callers.len() < CALLERS_MAX {
                waiting.callers.insert(urls.clone());
            }
            waiting.last_caller = Some((Instant::now(), urls));
        }
        match waiting
            .descriptor
            .clone()
            .filter(|_| request.method() == Method::GET && request.uri().path() == DESCRIPTOR)
        {
            Some(descriptor) => reply::with_type(StatusCode::OK, JSON, descriptor),
            None => reply::error(StatusCode::SERVICE_UNAVAILABLE, "this process waits to become a member"),
        }
    }
}

impl PeerListener {
    /// Answers requests for the descriptor of `port`, and all others with status 503. Dropping the future closes the
    /// connections. A [`PeerListener::Tls`] refuses every connection without `tls`.
    pub async fn serve_waiting(&self, tls: Option<&Acceptor>, port: &WaitingPort) -> Infallible {
        let is_tls = matches!(self, PeerListener::Tls(_));
        let mut connections = JoinSet::new();
        loop {
            match self.accept().await {
                Ok(_) if is_tls && tls.is_none() => {}
                Ok(super::Accepted { stream, remote, .. }) => {
                    while connections.try_join_next().is_some() {}
                    connections.spawn(converse(
                        stream,
                        remote,
                        tls.filter(|_| is_tls).cloned(),
                        port.clone(),
                    ));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a peer's connection");
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
    }
}

async fn converse(
    stream: Box<dyn Stream>,
    remote: Option<SocketAddr>,
    tls: Option<Acceptor>,
    port: WaitingPort,
) {
    let stream: Box<dyn Stream> = match tls {
        None => stream,
        Some(acceptor) => match acceptor.accept(stream, remote.map(|remote| remote.ip())).await {
            Ok(accepted) => Box::new(accepted.stream),
            Err(rejected) => return rejected.log("rejected connection on peer endpoint", remote),
        },
    };
    let service = service_fn(move |request| ready(Ok::<_, Infallible>(port.answer(&request))));
    let stream = TokioIo::new(WriteTimeout::new(stream, HEAD_TIMEOUT));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    if let Err(error) = builder.serve_connection(stream, service).await {
        tracing::debug!(%error, "a peer's connection ended");
    }
}
