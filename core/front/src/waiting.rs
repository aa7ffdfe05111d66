//! Client and metrics ports of a process that cannot serve clients yet. It is live and not ready.

use std::convert::Infallible;
use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::json;
use stanchion_member::Member;
use stanchion_member::condition::{Condition, Phase};
use stanchion_member::refusal::{DAMAGED, NOT_SERVING_YET};
use stanchion_observe::metrics::Metrics;
use tokio::io::{AsyncReadExt as _, join, split};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use crate::HttpResponse;
use crate::connection::Offer;
use crate::connection::accept::{Arrival, Listener, Security, accept};
use crate::connection::frames::read_until_request;
use crate::grpc::status;
use crate::http::health::Query;
use crate::http::{METRICS, PLAIN, refusal, text};

/// Maximum number of connections. Further ones are closed.
const CONNECTIONS_MAX: usize = 256;
/// Maximum duration of a connection.
const CONNECTION_LIMIT: Duration = Duration::from_secs(5);
/// Maximum time for which a connection without a request takes the place of a probe.
const FIRST_REQUEST: Duration = Duration::from_millis(500);
/// Maximum time for which a refusal waits for the beginning of its request's body.
const FIRST_MESSAGE: Duration = Duration::from_millis(250);

/// Source of the current reason why a process serves no clients.
pub trait Obstacle: fmt::Debug + Send + Sync {
    /// Returns the cause with its place and a remedy.
    fn reason(&self) -> String;
}

/// The condition that a process waits for.
#[derive(Clone, Debug)]
pub enum Awaited {
    /// Its vote in a cluster. Its metrics have the reason.
    ///
    /// A connection that can only carry gRPC is closed, so that clients choose another member before they send a call. With
    /// TLS, HTTP/2 also carries pages. Calls then get the refusal that etcd's client repeats, here or elsewhere.
    Vote,
    /// The end of its start as a member. Its metrics have its condition. Calls are treated as with `Vote`.
    Start(Weak<dyn Member>),
    /// The repair of its database. It votes, and its metrics have its condition. Calls are treated as with `Vote`.
    ///
    /// This wait can last for days, and no client repeats a refused `RangeStream`. So gRPC libraries get no connection with TLS either.
    Repair(Weak<dyn Member>),
    /// Its first data. Calls and probes fail at once with the reason.
    Data(Arc<dyn Obstacle>),
}

impl Awaited {
    fn closes_grpc(&self) -> bool {
        !matches!(self, Awaited::Data(_))
    }

    /// Returns the reason for a refusal. A process that only starts gives `usual`.
    fn reason_or(&self, usual: &str) -> String {
        match self {
            Awaited::Vote | Awaited::Start(_) => usual.to_owned(),
            Awaited::Repair(_) => DAMAGED.to_string(),
            Awaited::Data(obstacle) => obstacle.reason(),
        }
    }
}

/// Serves probes and metrics on `listener`. Dropping the future closes the connections.
pub async fn serve_waiting(
    listener: &Listener,
    security: Security,
    offer: Offer,
    metrics: Arc<Metrics>,
    awaited: Awaited,
) -> Infallible {
    // `ctl` knows only this port, and reads the condition of a member that only votes from its metrics.
    let is_closed = offer == Offer::Grpc && matches!(awaited, Awaited::Vote | Awaited::Start(_));
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok(socket) if connections.len() < CONNECTIONS_MAX && !is_closed => {
                admit(&mut connections, socket, security.clone(), metrics.clone(), awaited.clone());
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
fn admit(
    connections: &mut JoinSet<()>,
    socket: Arrival,
    security: Security,
    metrics: Arc<Metrics>,
    awaited: Awaited,
) {
    connections.spawn(async move {
        if let Ok(Err(error)) = timeout(CONNECTION_LIMIT, converse(socket, &security, metrics, awaited)).await
        {
            tracing::debug!(%error, "connection ended");
        }
    });
}

async fn converse(
    socket: Arrival,
    security: &Security,
    metrics: Arc<Metrics>,
    awaited: Awaited,
) -> io::Result<()> {
    let client = accept(socket, security).await?;
    let Some(client) =
        client.filter(|client| !client.is_http2 || client.client_info.is_secure || !awaited.closes_grpc())
    else {
        return Ok(());
    };
    let (mut input, output) = split(client.connection.move_to(&Handle::current())?);
    let opening = match awaited {
        // Probes and `ctl` ask at once. A gRPC library waits for the server's settings, and uses its other endpoints meanwhile.
        Awaited::Repair(_) if client.is_http2 => {
            timeout(FIRST_REQUEST, read_until_request(&mut input)).await??
        }
        _ => Vec::new(),
    };
    let stream = TokioIo::new(join(io::Cursor::new(opening).chain(input), output));
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        let response = answer(&request, &metrics, &awaited);
        async move {
            // If a stream ends before its first message, the Go client gets `EOF` and does not repeat the call.
            drop(timeout(FIRST_MESSAGE, request.body_mut().frame()).await);
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false);
    builder.serve_connection(stream, service).await.map_err(io::Error::other)
}

fn answer<B>(request: &http::Request<B>, metrics: &Metrics, awaited: &Awaited) -> HttpResponse {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let mut response = text(StatusCode::OK, "application/grpc", "");
        let refused = match awaited {
            Awaited::Vote | Awaited::Start(_) | Awaited::Repair(_) => Status::from(NOT_SERVING_YET),
            Awaited::Data(obstacle) => Status::failed_precondition(obstacle.reason()),
        };
        status::add(response.headers_mut(), &refused);
        return response;
    }
    if let Awaited::Start(member) | Awaited::Repair(member) = awaited
        && let Some(member) = member.upgrade()
    {
        member.refresh(metrics);
    } else if matches!(awaited, Awaited::Vote) {
        let condition = Condition { phase: Phase::Starting, ..Condition::default() };
        condition.causes().for_each(|cause| metrics.server.condition.with_label_values(&[cause]).set(1));
    }
    let is_damaged = || match awaited {
        Awaited::Start(member) => member.upgrade().is_some_and(|it| it.condition().has_damaged_database()),
        _ => matches!(awaited, Awaited::Repair(_)),
    };
    match request.uri().path() {
        "/livez" | "/livez/serializable_read" => text(StatusCode::OK, PLAIN, "ok\n"),
        "/metrics" => match metrics.render() {
            Ok(page) => text(StatusCode::OK, METRICS, page),
            Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        },
        // Liveness probes ask this way. A restart would cost the cluster a vote that it needs, or repeat a download.
        "/health" if is_damaged() && Query::of(request).serializable => {
            text(StatusCode::OK, PLAIN, r#"{"health":"true","reason":""}"#)
        }
        "/health" => {
            let health = json!({ "health": "false", "reason": awaited.reason_or("NO VOTER") });
            refusal(StatusCode::SERVICE_UNAVAILABLE, format!("{health}\n"))
        }
        _ => {
            let reason = awaited.reason_or("this process serves no clients yet; see 'stanchion ctl status'");
            refusal(StatusCode::SERVICE_UNAVAILABLE, reason + "\n")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With one endpoint, etcd's client repeats a write only after this code and this message.
    #[test]
    fn a_call_before_the_vote_may_be_repeated() {
        let call =
            http::Request::builder().header(http::header::CONTENT_TYPE, "application/grpc").body(()).unwrap();
        let response = answer(&call, &Metrics::new(false).unwrap(), &Awaited::Vote);
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(
            (status.code(), status.message()),
            (tonic::Code::Unavailable, "there is no connection available")
        );
    }
}
