//! Serves a listener: accepts connections, selects their protocol and their thread, and ends them gracefully.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Buf;
use http_body::Frame;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use stanchion_member::{SeenRevision, Tunnel};
use tokio::io::{copy, join, sink};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::body::Body;

use crate::calls::forward::tunnel;
use crate::connection::accept::{
    Arrival, Client, ClientInfo, CommonName, Listener, Security, Stream, accept,
};
use crate::connection::coalescing::CoalescingWriter;
use crate::connection::event_loops::run_on;
use crate::connection::executor::CallExecutor;
use crate::connection::half_closed::{HalfClosed, PendingResponse};
use crate::connection::inspected::Inspected;
use crate::connection::origin::Origin;
use crate::connection::unread::ReadToEnd;
use crate::connection::{Offer, connection_limits};
use crate::grpc::message::Answer;
use crate::grpc::prefixed::Prefixed;
use crate::{Front, grpc, http as plain, methods};

/// Minimum interval between two warnings about the number of connections.
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// Time without progress after which a stop no longer waits for the transfers of a connection.
const TRANSFER_PAUSE: Duration = Duration::from_millis(400);

/// Listeners that are served together and stop together. Dropping them ends their connections.
pub struct Servers {
    front: Arc<Front>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<io::Result<()>>,
}

impl Servers {
    /// Creates a group without listeners.
    #[must_use]
    pub fn new(front: Arc<Front>) -> Servers {
        Servers { front, stop: watch::Sender::new(false), tasks: JoinSet::new() }
    }

    /// Serves `listener` in a new task.
    pub fn add(&mut self, listener: Listener, security: Security, offer: Offer) {
        self.tasks.spawn(serve(self.front.clone(), listener, security, offer, self.stop.subscribe()));
    }

    /// Serves the clients that other members forward, and prepares the own calls for a sickness.
    pub fn add_tunnels(&mut self) {
        self.front.forwarding.enable();
        // The permits limit the length of this queue.
        let (sender, tunnels) = mpsc::unbounded_channel();
        if let Ok(member) = self.front.backend.member() {
            let permits = self.front.permits.clone();
            member.accept_tunnels(Box::new(move || {
                let (permit, sender) =
                    (permits.for_tunnel().filter(|_| !sender.is_closed())?, sender.clone());
                Some(Box::new(move |tunnel| drop(sender.send((tunnel, permit)))))
            }));
            self.tasks.spawn(serve_tunnels(self.front.clone(), tunnels, self.stop.subscribe()));
        }
    }

    /// Accepts no more connections, and [ends the streams](Front::end_streams). Other calls continue.
    pub fn begin_stop(&self) {
        self.stop.send_replace(true);
        self.front.end_streams();
    }

    /// Waits until the calls in progress have ended, at most until `limit`. Connections that keep moving data get up to a
    /// request timeout more. Call [`begin_stop`](Self::begin_stop) first.
    pub async fn finish(&mut self, limit: impl Future<Output = ()>) {
        let limit = async {
            limit.await;
            // A connection drops its receiver when it pauses.
            let _ = timeout(self.front.limits.request_timeout, self.stop.closed()).await;
        };
        tokio::select! {
            biased;
            () = async { while self.tasks.join_next().await.is_some() {} } => {}
            () = limit => tracing::warn!("clients were still connected at the end"),
        }
    }
}

/// Serves `listener` until `stop` becomes true. Then it finishes the requests in progress and returns.
pub async fn serve(
    front: Arc<Front>,
    listener: Listener,
    security: Security,
    offer: Offer,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let permits = front.permits.of(offer).clone();
    let mut connections = JoinSet::new();
    // An accepted connection that waits for a permit. No other connection is accepted meanwhile.
    let mut waiting: Option<Arrival> = None;
    let mut warned: Option<Instant> = None;
    loop {
        let (socket, permit) = tokio::select! {
            () = stopping(&mut stop) => break,
            Some(_) = connections.join_next() => continue,
            Ok(permit) = permits.clone().acquire_owned(), if waiting.is_some() => (waiting.take(), permit),
            accepted = listener.accept(), if waiting.is_none() => match accepted {
                Ok(socket) => match permits.clone().try_acquire_owned() {
                    Ok(permit) => (Some(socket), permit),
                    Err(_) => {
                        if warned.is_none_or(|at| at.elapsed() > WARNING_PAUSE) {
                            warned = Some(Instant::now());
                            let limit = front.limits.max_connections;
                            tracing::warn!(limit, "too many client connections; new ones wait until others end");
                        }
                        waiting = Some(socket);
                        continue;
                    }
                },
                // The client caused the error, or descriptors are temporarily exhausted. The listener
                // continues.
                Err(error) => {
                    tracing::warn!(%error, "failed to accept connection");
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                }
            }
        };
        if let Some(socket) = socket {
            let admitted = Admitted { front: front.clone(), permit, offer, stop: stop.clone() };
            admit(&mut connections, admitted, socket, security.clone());
        }
    }
    // An open port would hold new clients in its backlog. A refusal sends them to another member at once.
    drop((listener, waiting, stop));
    while connections.join_next().await.is_some() {}
    Ok(())
}

/// Serves tunnels like the connections of a listener.
async fn serve_tunnels(
    front: Arc<Front>,
    mut tunnels: mpsc::UnboundedReceiver<(Tunnel, OwnedSemaphorePermit)>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (Tunnel { client, stream }, permit) = tokio::select! {
            () = stopping(&mut stop) => break,
            Some(_) = connections.join_next() => continue,
            Some(tunnel) = tunnels.recv() => tunnel,
        };
        let (common_name, origin) =
            (client.common_name.clone().map(CommonName), Origin::of_client(client, true));
        // As with TLS, the content type tells gRPC from JSON, and pings have no limit.
        let client_info = ClientInfo { is_secure: true, common_name, origin, seen: None };
        let admitted =
            Admitted { front: front.clone(), permit, offer: Offer::Everything, stop: stop.clone() };
        let slot = front.event_loops.slot();
        connections.spawn(slot.run(connection(admitted, Box::new(stream), true, client_info)));
    }
    drop((tunnels, stop));
    while connections.join_next().await.is_some() {}
    Ok(())
}

/// Resolves when `stop` becomes true or its sender is dropped.
async fn stopping(stop: &mut watch::Receiver<bool>) {
    // The guard of the value must not be held across an await point.
    let _ = stop.wait_for(|stop| *stop).await.map(|_| ());
}

/// The settings and the permit of one connection.
struct Admitted {
    front: Arc<Front>,
    permit: OwnedSemaphorePermit,
    offer: Offer,
    stop: watch::Receiver<bool>,
}

/// Serves a connection in a new task.
// Each crate that awaits an `async` function compiles its body again. This function keeps the protocols out of it.
fn admit(connections: &mut JoinSet<()>, admitted: Admitted, socket: Arrival, security: Security) {
    connections.spawn(async move {
        if let Err(error) = dispatch(admitted, socket, &security).await {
            tracing::debug!(%error, "a connection ended before it began");
        }
    });
}

/// Assigns a connection to a thread: gRPC to an event loop, everything else to a worker, because it may have
/// to produce much JSON. The client's first two bytes decide. If only one has arrived, a worker serves the
/// connection.
async fn dispatch(mut admitted: Admitted, socket: Arrival, security: &Security) -> io::Result<()> {
    let accepted = tokio::select! {
        accepted = accept(socket, security) => accepted?,
        () = stopping(&mut admitted.stop) => None,
    };
    let Some(Client { connection: socket, is_http2, client_info }) = accepted else { return Ok(()) };
    if is_http2 && admitted.offer != Offer::Metrics {
        let slot = admitted.front.event_loops.slot();
        let stream = socket.move_to(&slot.runtime)?;
        slot.run(connection(admitted, stream, is_http2, client_info)).await;
    } else {
        let stream = socket.move_to(admitted.front.event_loops.workers())?;
        connection(admitted, stream, is_http2, client_info).await;
    }
    Ok(())
}

async fn connection(
    admitted: Admitted,
    stream: Box<dyn Stream>,
    is_http2: bool,
    mut client_info: ClientInfo,
) {
    let Admitted { front, permit, offer, mut stop } = admitted;
    let limits = &front.limits;
    client_info.seen = front.backend.upstream().map(|_| SeenRevision::default());
    let executor = CallExecutor::default();
    let builder = connection_limits::builder(limits, executor.clone());
    // As in etcd, where a generic HTTP/2 server answers on TLS ports that serve more than gRPC.
    let ping_interval_min = (!client_info.is_secure || offer == Offer::Grpc).then_some(limits.keepalive_min);
    let writer = CoalescingWriter::new(stream, client_info.origin.clone());
    let pending_response = PendingResponse::default();
    let input = HalfClosed { stream: writer.clone(), response: pending_response.clone() };
    let stream = Inspected::new(join(input, writer.clone()), ping_interval_min, permit);
    let (serving, origin, calls) = (front.clone(), client_info.origin.clone(), executor.clone());
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        let mut client_info = client_info.clone();
        if request.version() == http::Version::HTTP_2 {
            client_info.origin = calls.begin_stream(&client_info.origin);
        }
        let origin = client_info.origin.clone();
        let complete = origin.is_tunnel().then(|| tunnel::receive(serving.clone(), request.headers_mut()));
        let mut answer = answer(serving.clone(), request, client_info, offer, pending_response.clone());
        if let Some(complete) = complete {
            answer = Box::pin(async move {
                let mut response = answer.await;
                complete(response.headers_mut());
                response
            });
        }
        let count = move |frame: &Frame<Prefixed>| origin.taken(frame.data_ref().map_or(0, Buf::remaining));
        async move { Ok::<_, Infallible>(answer.await.map(|body| body.inspect_frame(count))) }
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let mut input = writer.clone();
    let until_stopped = async {
        tokio::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = stopping(&mut stop) => {
                connection.as_mut().graceful_shutdown();
                // Boxed, because the future of each connection would otherwise have room for the timers.
                let mut finished = Box::pin(async {
                    let ended = connection.as_mut().await;
                    if is_http2 && ended.is_ok() {
                        // A window update would reset a closed socket, which discards the end of the last response.
                        let _ = timeout(TRANSFER_PAUSE, copy(&mut input, &mut sink())).await;
                    }
                    ended
                });
                tokio::select! {
                    ended = &mut finished => return ended,
                    () = Box::pin(origin.account().paused(TRANSFER_PAUSE)) => drop(stop),
                }
                finished.await
            }
        }
    };
    // Over HTTP/1.1, an upgrade takes the socket over after a flush.
    let until_stopped = pin!(until_stopped);
    tokio::select! {
        biased;
        ended = executor.drive(writer.run(until_stopped, is_http2)) => {
            if let Err(error) = ended {
                tracing::debug!(%error, "connection ended");
            }
        }
        () = front.stalled(&origin) => {}
    }
}

/// Dispatches a request. Without TLS, HTTP/2 is always gRPC and HTTP/1.1 never is. With TLS, clients choose
/// the HTTP version freely, so the content type decides.
fn answer(
    front: Arc<Front>,
    mut request: http::Request<Incoming>,
    client_info: ClientInfo,
    offer: Offer,
    pending_response: PendingResponse,
) -> grpc::Serving {
    let http2 = request.version() == http::Version::HTTP_2;
    let is_grpc = http2 && (!client_info.is_secure || offer == Offer::Grpc || has_grpc_type(&request));
    if is_grpc && matches!(offer, Offer::Everything | Offer::Grpc) {
        return methods::serve_grpc(front, request, client_info);
    }
    if let Some(name) = &client_info.common_name {
        request.extensions_mut().insert(name.clone());
    }
    request.extensions_mut().insert(client_info.origin);
    if client_info.is_secure {
        request.extensions_mut().insert(plain::Encrypted);
    }
    let is_call = request.uri().path().starts_with("/v3");
    let is_head = request.method() == http::Method::HEAD;
    let request = request.map(|body| Body::new(ReadToEnd::new(body)));
    let workers = front.event_loops.workers().clone();
    let answer = async move {
        let answer = match offer {
            Offer::Everything | Offer::Http if !is_grpc => plain::serve(front, request).await,
            Offer::Metrics => plain::serve_metrics(front, request).await,
            _ => plain::not_found(),
        };
        match (http2, is_head) {
            (true, true) => without_body(answer),
            (true, false) => answer.map(Answer::Any),
            (false, _) => answer.map(Answer::Chunks),
        }
    };
    match (http2, is_call) {
        // Producing much JSON would block the other connections of the event loop.
        (true, _) => {
            let failed =
                || plain::refusal(http::StatusCode::INTERNAL_SERVER_ERROR, "500 Internal Server Error");
            Box::pin(
                async move { run_on(&workers, answer).await.unwrap_or_else(|| failed().map(Answer::Any)) },
            )
        }
        // Calls may take arbitrarily long and are cancelled when the client disconnects.
        (false, true) => Box::pin(answer),
        (false, false) => Box::pin(pending_response.until(answer)),
    }
}

/// Creates the response to `HEAD` from the response to `GET`. For HTTP/1.1, the HTTP library does this.
fn without_body(answer: http::Response<Body>) -> http::Response<Answer> {
    let (mut head, body) = answer.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.entry(http::header::CONTENT_LENGTH).or_insert(length.into());
    }
    http::Response::from_parts(head, Answer::Ended)
}

/// Whether the content type of a request is gRPC.
fn has_grpc_type(request: &http::Request<Incoming>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().windows(16).any(|part| part == b"application/grpc"))
}
