//! Client and metrics ports of a process that waits to become a voter. It is live and not ready, and its metrics say why.
//!
//! A connection that can only carry gRPC is closed, so that clients choose another member before they send a call. With
//! TLS, HTTP/2 also carries pages. Calls then get the refusal of a learner, which etcd's client repeats elsewhere.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use stanchion_member::refusal::LEARNER;
use stanchion_observe::metrics::Metrics;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use crate::connection::accept::{Socket, accept};
use crate::grpc::status;
use crate::http::{HttpResponse, METRICS, PLAIN, refusal, text};
use crate::{Listener, Offer, Security};

/// Maximum number of connections. Further ones are closed.
const CONNECTIONS_MAX: usize = 256;
/// Maximum duration of a connection.
const CONNECTION_LIMIT: Duration = Duration::from_secs(5);

/// Serves probes and metrics on `listener`. Dropping the future closes the connections.
pub async fn serve_waiting(
    listener: &Listener,
    security: Security,
    offer: Offer,
    metrics: Arc<Metrics>,
) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok(socket) if connections.len() < CONNECTIONS_MAX && offer != Offer::Grpc => {
                admit(&mut connections, socket, security.clone(), metrics.clone());
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

// Each crate that awaits an `async` function compiles its body again. This function keeps the protocols out of it.
fn admit(connections: &mut JoinSet<()>, socket: Socket, security: Security, metrics: Arc<Metrics>) {
    connections.spawn(async move {
        if let Ok(Err(error)) = timeout(CONNECTION_LIMIT, converse(socket, &security, metrics)).await {
            tracing::debug!(%error, "connection ended");
        }
    });
}

async fn converse(socket: Socket, security: &Security, metrics: Arc<Metrics>) -> io::Result<()> {
    let client = accept(socket, security).await?;
    let Some(client) = client.filter(|client| !client.is_http2 || client.client_info.is_secure) else {
        return Ok(());
    };
    let stream = TokioIo::new(client.connection.on_current(&Handle::current())?);
    let service = service_fn(move |request| ready(Ok::<_, Infallible>(answer(&request, &metrics))));
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false);
    builder.serve_connection(stream, service).await.map_err(io::Error::other)
}

fn answer(request: &http::Request<Incoming>, metrics: &Metrics) -> HttpResponse {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let mut response = text(StatusCode::OK, "application/grpc", "");
        status::add(response.headers_mut(), &Status::from(LEARNER));
        return response;
    }
    match request.uri().path() {
        "/livez" | "/livez/serializable_read" => text(StatusCode::OK, PLAIN, "ok\n"),
        "/metrics" => match metrics.render() {
            Ok(page) => text(StatusCode::OK, METRICS, page),
            Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        },
        "/health" => {
            refusal(StatusCode::SERVICE_UNAVAILABLE, "{\"health\":\"false\",\"reason\":\"NO VOTER\"}\n")
        }
        _ => refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "this process is no voter yet; see 'stanchion ctl status'\n",
        ),
    }
}
