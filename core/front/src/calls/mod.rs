//! A call of a method, from gRPC or JSON: admission, deadline and metrics.
//!
//! Every request of a client passes the rules in this folder: `permissions`, `reserved`, `audit` and `turns`. Those of other
//! HTTP services reach them through `http/entrance.rs`.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod check;
pub(crate) mod codec;
pub(crate) mod forward;
pub(crate) mod permissions;
pub(crate) mod pieces;
pub(crate) mod request;
pub(crate) mod reserved;
pub(crate) mod route;
pub(crate) mod spans;
pub(crate) mod subject;
pub(crate) mod turns;
pub(crate) mod upload;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb::ResponseHeader;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

use crate::calls::admission::{Call, CallInfo};
use crate::calls::forward::steps::Step;
use crate::calls::forward::table::{Class, is_probe};
use crate::calls::forward::tokens::keep_token;
use crate::calls::request::{Request, Serve, Serving};
use crate::calls::route::Route;
use crate::calls::spans::CallSpans;
use crate::calls::subject::{Subject, logged};
use crate::flows::{Permit, Prefix, Requester, micros};
use crate::{Front, Inbound, Outbound, Raw};
use stanchion_member::flows::Usage;
use stanchion_member::refusal::{DEADLINE, NO_LEADER, PERMISSION_DENIED, RpcError, STOPPED};
use stanchion_member::{Encoded, Responses, Upstream};
use stanchion_observe::audit::{Effect, Pending};
use stanchion_observe::metrics::Method;

/// A call in progress. Dropping it updates the metrics and ends the audit record and the spans. A call that is dropped
/// without a result counts as cancelled.
struct Counted {
    front: Arc<Front>,
    method: Arc<Method>,
    path: &'static str,
    began: Instant,
    requester: Requester,
    subject: Subject,
    /// Traffic that the table of flows lacks.
    usage: Usage,
    is_unary: bool,
    code: Code,
    /// Whether it lacked a permission. Locks and elections report this to the client with the code `Unknown`.
    is_denied: bool,
    /// Its audit record.
    line: Option<Pending>,
    /// Revision in the response header, or 0 if there is none.
    revision: i64,
    /// `None` unless the call is sampled.
    spans: Option<Box<CallSpans>>,
}

impl Counted {
    fn begin(front: &Arc<Front>, route: Route, call_info: &mut CallInfo<'_>, subject: Subject) -> Counted {
        Arc::make_mut(&mut call_info.requester).flow.prefix = Prefix::of(&subject.key);
        let method = front.metrics.grpc.method(route.path);
        method.started.inc();
        Counted {
            front: front.clone(),
            method,
            path: route.path,
            began: Instant::now(),
            requester: call_info.requester.clone(),
            subject,
            usage: Usage { requests: 1, ..Usage::default() },
            is_unary: false,
            code: Code::Cancelled,
            is_denied: false,
            line: None,
            revision: 0,
            spans: front.tracer.get().and_then(|tracer| CallSpans::begin(tracer, route, call_info.metadata)),
        }
    }

    /// Calls the handler of an admitted request.
    fn serve<Out: 'static>(
        &mut self,
        route: Route,
        call: Call,
        request: Box<dyn Request<Out>>,
    ) -> Serving<Out> {
        if let Some(spans) = &mut self.spans {
            spans.begin_operation(route, request.message());
        }
        self.traced(request.serve(self.front.clone(), call))
    }

    fn traced<Out: 'static>(&self, serving: Serving<Out>) -> Serving<Out> {
        match &self.spans {
            Some(spans) => spans.around(serving),
            None => serving,
        }
    }

    fn fail(&mut self, code: Code, message: &str) {
        self.code = code;
        self.is_denied = message == PERMISSION_DENIED.message;
        if let Some(spans) = &self.spans {
            spans.fail(code, message);
        }
    }

    /// Waits for the client's rate. A delayed request gives up its `memory`, so that other clients do not wait with it.
    async fn await_rate(&self, memory: &mut Option<Box<Permit>>) -> Result<(), RpcError> {
        if self.subject.is_rated
            && let Some(delay) =
                self.front.flows.delay(&self.requester, self.usage.received_bytes as usize)?
        {
            *memory = None;
            delay.wait().await;
        }
        Ok(())
    }

    /// Adds the traffic since the last call to the table of flows, and to the client's rate if it has an answer.
    fn count(&mut self, now: Instant) {
        let usage = std::mem::take(&mut self.usage);
        self.front.flows.count_ended(now, &self.requester.flow, &usage);
        if self.subject.is_rated && usage.sent_bytes > 0 {
            self.front.flows.charge(&self.requester, usage.received_bytes + usage.sent_bytes);
        }
    }

    fn log_slow(&self, took: Duration) {
        tracing::warn!(
            method = self.path,
            ?took,
            client = &*self.requester.flow.client,
            remote = self.requester.origin.address(),
            key = logged(&self.subject.key),
            range_end = logged(&self.subject.range_end),
            request_size = self.usage.received_bytes,
            response_size = self.usage.sent_bytes,
            response_count = self.usage.rows,
            "request stats"
        );
    }

    fn received(&mut self, bytes: usize) {
        self.usage.received_bytes += bytes as u64;
        self.method.received.inc();
        self.front.metrics.network.client_received_bytes.inc_by(bytes as u64);
    }

    fn sent(&mut self, answer: &Encoded<()>) {
        let bytes = answer.encoded_len();
        self.usage.sent_bytes += bytes as u64;
        self.usage.rows += u64::from(answer.rows());
        self.method.sent.inc();
        self.front.metrics.network.client_sent_bytes.inc_by(bytes as u64);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let now = Instant::now();
        let took = now - self.began;
        self.method.handled(self.code as i32, took.as_secs_f64());
        if self.is_unary {
            if took > self.front.limits.warn_unary {
                self.log_slow(took);
            }
            self.usage.micros = micros(took);
            self.count(now);
        }
        let code = if self.is_denied { Code::PermissionDenied } else { self.code };
        self.front.end_line(self.line.take(), code, self.revision);
        if let Some(spans) = self.spans.take() {
            spans.end(self.code);
        }
    }
}

/// Serves a unary call.
pub(crate) async fn unary(
    front: Arc<Front>,
    route: Route,
    mut call_info: CallInfo<'_>,
    deadline: Option<Duration>,
    request: Box<dyn Request<Encoded<()>>>,
) -> Result<Encoded<()>, Status> {
    // A lock waits for other clients, so only the calls for keys keep the memory of their request.
    let is_for_keys = || route.path.starts_with("/etcdserverpb.KV/");
    let mut memory = call_info.memory.take().filter(|_| is_for_keys());
    if memory.is_some() {
        Arc::make_mut(&mut call_info.requester).is_admitted = true;
    }
    let mut counted = Counted::begin(&front, route, &mut call_info, Subject::of(request.message()));
    counted.is_unary = true;
    counted.received(request.bytes().len());
    let is_repeatable = audit::effect(route, request.message()) == Effect::Nothing
        && front.forwarding.applies_to(&call_info.requester.origin)
        && Class::of(route) == Class::Unary
        && !is_probe(request.message());
    let repetition = is_repeatable
        .then(|| (call_info.requester.clone(), call_info.caller.clone(), request.bytes().clone()));
    let answer = {
        // Pinned in place, because a function that takes a future by value makes the call larger by its size.
        let answer = pin!(async {
            if let Some(upstream) = front.upstream_of(route) {
                let answer = upstream.call(call_info.forwarded(route.path, request.bytes())).await?;
                return Ok(front.until_sent(&counted.requester, Encoded::from_bytes(answer)));
            }
            let message = request.message();
            let call = front.admit_recorded(call_info, route, "unary", message, &mut counted.line).await?;
            if front.flows.has_limits() {
                Box::pin(counted.await_rate(&mut memory)).await?;
            }
            counted.serve(route, call, request).await
        });
        let answer = pin!(async {
            let Some((requester, caller, request)) = repetition else { return answer.await };
            let step =
                Step { front: &front, origin: &requester.origin, caller: &caller, path: route.path, request };
            step.at_both(answer).await
        });
        within(deadline, answer).await
    };
    match &answer {
        Ok(answer) => {
            counted.code = Code::Ok;
            counted.sent(answer);
            if counted.line.is_some() {
                counted.revision = revision(answer.bytes());
            }
        }
        Err(refusal) => counted.fail(refusal.code, &refusal.message),
    }
    answer.map_err(Status::from)
}

impl Front {
    /// Returns the cluster that executes the calls of this method, if this is a proxy. It answers only the questions for its
    /// own health.
    fn upstream_of(&self, route: Route) -> Option<&dyn Upstream> {
        self.backend.upstream().filter(|_| !route.path.starts_with("/grpc.health."))
    }
}

/// Adapts the responses of a forwarded call.
fn forwarded(responses: Responses) -> Outbound<()> {
    Box::pin(responses.map(|response| response.map(Encoded::from_bytes).map_err(Status::from)))
}

/// Returns the revision in the header of an encoded response, or 0 if there is none.
fn revision(answer: &Bytes) -> i64 {
    /// The fields that all responses have in common.
    #[derive(Clone, PartialEq, Message)]
    struct Headed {
        #[prost(message, optional, tag = "1")]
        header: Option<ResponseHeader>,
    }
    let headed = Headed::decode(answer.clone());
    headed.ok().and_then(|headed| headed.header).map_or(0, |header| header.revision)
}

/// Cancels a call after its deadline.
pub(crate) async fn within<T, E: From<RpcError>>(
    deadline: Option<Duration>,
    answer: Pin<&mut impl Future<Output = Result<T, E>>>,
) -> Result<T, E> {
    match deadline {
        None => answer.await,
        Some(deadline) => tokio::time::timeout(deadline, answer).await.map_err(|_| DEADLINE)?,
    }
}

/// Serves a call with one request and a stream of responses.
pub(crate) async fn server_stream(
    front: Arc<Front>,
    route: Route,
    mut call_info: CallInfo<'_>,
    request: Box<dyn Request<Outbound<()>>>,
) -> Result<Outbound<()>, Status> {
    let mut counted = Counted::begin(&front, route, &mut call_info, Subject::of(request.message()));
    counted.received(request.bytes().len());
    let end = route.is_endless.then(|| end_of(&front, &call_info));
    if let Some(upstream) = front.upstream_of(route) {
        let opened = upstream.stream(call_info.forwarded(route.path, request.bytes())).await;
        return answers(counted, end, opened.map(forwarded), true);
    }
    let opened = async {
        let admitted = front.admit_recorded(call_info, route, "stream", request.message(), &mut counted.line);
        let call = admitted.await?;
        counted.await_rate(&mut None).await?;
        counted.serve(route, call, request).await
    };
    let opened = opened.await;
    answers(counted, end, opened, true)
}

/// Serves a call with a stream of requests and a stream of responses.
pub(crate) async fn both_stream<Req: 'static>(
    front: Arc<Front>,
    route: Route,
    mut call_info: CallInfo<'_>,
    requests: Inbound<Req>,
    serve: Serve<Inbound<Req>, Outbound<()>>,
) -> Result<Outbound<()>, Status> {
    let mut counted = Counted::begin(&front, route, &mut call_info, Subject::default());
    let received = Received {
        method: counted.method.clone(),
        api: if Class::of(route) == Class::Watch { "watch" } else { "lease-keepalive" },
        front: front.clone(),
        requester: counted.requester.clone(),
        requests,
        _token: keep_token(&front, route, &call_info),
    };
    let end = Some(end_of(&front, &call_info));
    let admitted = front.admit_recorded(call_info, route, "stream", &(), &mut counted.line);
    let opened = match admitted.await {
        Ok(call) => counted.traced(serve(front, call, Box::pin(received))).await,
        Err(refusal) => Err(refusal),
    };
    // A watch counts its events under their prefixes.
    answers(counted, end, opened, false)
}

fn answers(
    mut counted: Counted,
    end: Option<End>,
    opened: Result<Outbound<()>, RpcError>,
    counts_responses: bool,
) -> Result<Outbound<()>, Status> {
    counted.count(Instant::now());
    match opened {
        Ok(answers) => Ok(Box::pin(Answers { counted, answers, counts_responses, end })),
        Err(refusal) => {
            counted.fail(refusal.code, &refusal.message);
            Err(refusal.into())
        }
    }
}

/// Stream of requests that updates the metrics.
struct Received<Req> {
    front: Arc<Front>,
    method: Arc<Method>,
    api: &'static str,
    requester: Requester,
    requests: Inbound<Req>,
    _token: Option<JoinSet<()>>,
}

impl<Req> Stream for Received<Req> {
    type Item = Result<Raw<Req>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.requests.as_mut().poll_next(context);
        match &next {
            Poll::Ready(Some(Ok(request))) => {
                let usage =
                    Usage { requests: 1, received_bytes: request.bytes.len() as u64, ..Usage::default() };
                self.front.flows.count(&self.requester.flow, &usage);
                self.method.received.inc();
                self.front.metrics.network.client_received_bytes.inc_by(request.bytes.len() as u64);
            }
            Poll::Ready(Some(Err(_))) => {
                self.front.metrics.network.stream_failures.with_label_values(&["receive", self.api]).inc();
            }
            Poll::Ready(None) | Poll::Pending => {}
        }
        next
    }
}

/// Stream of responses that updates the metrics.
struct Answers {
    counted: Counted,
    answers: Outbound<()>,
    /// Whether the table of flows gets each response.
    counts_responses: bool,
    end: Option<End>,
}

/// Ends a stream without an end of its own: when the member stops, or lacks a leader that the call requires.
type End = Pin<Box<dyn Future<Output = RpcError> + Send>>;

fn end_of(front: &Arc<Front>, call_info: &CallInfo<'_>) -> End {
    let (front, needs_leader) = (front.clone(), call_info.needs_leader());
    // Without this adapter, a poll may return before it has stored the waker.
    Box::pin(unconstrained(async move {
        tokio::select! {
            () = front.stopping() => STOPPED,
            () = front.leader_lost(), if needs_leader => NO_LEADER,
        }
    }))
}

impl Stream for Answers {
    type Item = Result<Encoded<()>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut next = self.answers.as_mut().poll_next(context);
        if next.is_pending()
            && let Some(Poll::Ready(reason)) = self.end.as_mut().map(|end| end.as_mut().poll(context))
        {
            (self.answers, self.end) = (Box::pin(tokio_stream::empty()), None);
            next = Poll::Ready(Some(Err(reason.into())));
        }
        match &next {
            Poll::Ready(Some(Ok(answer))) => {
                self.counted.sent(answer);
                if self.counts_responses {
                    self.counted.count(Instant::now());
                }
            }
            Poll::Ready(Some(Err(status))) => self.counted.fail(status.code(), status.message()),
            // An earlier error remains the result of the call.
            Poll::Ready(None) if self.counted.code == Code::Cancelled => self.counted.code = Code::Ok,
            Poll::Ready(None) | Poll::Pending => {}
        }
        next
    }
}
