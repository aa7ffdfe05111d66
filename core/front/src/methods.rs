//! The handlers of all methods with their message types, from the table in `stanchion-api`, and the dispatch of calls to them.

use std::sync::Arc;

use stanchion_api::etcdserverpb::*;
use stanchion_api::grpc_methods;
use stanchion_api::v3electionpb::*;
use stanchion_api::v3lockpb::*;
use stanchion_observe::audit::Effect;
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::calls::admission::token_caller;
use crate::calls::diversion::is_probe;
use crate::calls::permissions::Need;
use crate::calls::request::{self, Serve, response, responses};
use crate::calls::route::{Route, ServedBy};
use crate::calls::tokens::adopt_token;
use crate::calls::tunnel::tunnel;
use crate::calls::users::{self, IDENTIFY};
use crate::connection::accept::ClientInfo;
use crate::connection::origin::Origin;
use crate::connection::unread;
use crate::forward::lists::{LocalRead, local_read};
use crate::forward::{self, Encoding};
use crate::gateway::{self, Json};
use crate::grpc::head::Head;
use crate::grpc::message::{Answer, refused};
use crate::grpc::{GrpcRequest, GrpcResponse};
use crate::services::grpc_health::{HealthListRequest, HealthListResponse};
use crate::services::{auth, cluster, concurrency, downgrade, grpc_health, kv, lease, maintenance, watch};
use crate::{Front, HttpRequest, HttpResponse, Inbound, Outbound, Raw, grpc};
use stanchion_member::Encoded;

/// A method with its handler.
pub(crate) struct Method {
    pub(crate) route: Route,
    /// Paths in the JSON gateway.
    json_paths: &'static [&'static str],
    pub(crate) handler: Handler,
}

/// Handler of a method by the number of its messages.
pub(crate) enum Handler {
    Unary(OneRequest<Encoded<()>>),
    ServerStream(OneRequest<Outbound<()>>),
    BothStreams(RequestStream),
}

/// Functions for a method with one request message. `Out` is its response or its stream of responses.
pub(crate) struct OneRequest<Out: 'static> {
    /// Decodes a request.
    pub(crate) decode: grpc::Decode<Out>,
    /// `None` if the JSON gateway does not offer the method.
    pub(crate) json: Option<Json<Out>>,
}

/// Functions for a method with a stream of requests and a stream of responses.
pub(crate) struct RequestStream {
    /// Serves a gRPC call.
    pub(crate) serve: fn(Arc<Front>, GrpcRequest, Head, ClientInfo, Route) -> grpc::Serving,
    /// Serves a call through the JSON gateway.
    pub(crate) serve_json: fn(Arc<Front>, HttpRequest, Route) -> gateway::Serving,
}

macro_rules! methods {
    ($({ $($service:literal { $(
        $name:ident: $kind:ident $request:ident => $response:ident, $module:ident::$handler:ident, $json:tt,
        $members:ident, $credentials:ident, $change:ident, $retry:ident;
    )* })* })*) => {
        &[$($($(Method {
            route: Route {
                path: concat!("/", $service, "/", stringify!($name)),
                served_by: ServedBy::$members,
                need: Need::$credentials,
                effect: Effect::$change,
                is_endless: is_endless!($kind),
            },
            json_paths: &$json,
            handler: handler!($kind, $json, $request, $response, $module::$handler),
        }),*),*),*]
    };
}

macro_rules! is_endless {
    (Subscription) => {
        true
    };
    (BothStreams) => {
        true
    };
    ($kind:ident) => {
        false
    };
}

/// Creates a [`Handler`] and hides the message types.
macro_rules! handler {
    (Unary, $($row:tt)*) => { Handler::Unary(one_request!(Encoded<()>, response, $($row)*)) };
    (ServerStream, $($row:tt)*) => { Handler::ServerStream(one_request!(Outbound<()>, responses, $($row)*)) };
    (Subscription, $($row:tt)*) => { handler!(ServerStream, $($row)*) };
    (BothStreams, $json:tt, $request:ident, $response:ident, $handler:path) => {{
        const SERVE: Serve<Inbound<$request>, Outbound<()>> = |front, call, requests| {
            Box::pin(async move { $handler(front, call, requests).await.map(responses::<$response>) })
        };
        Handler::BothStreams(RequestStream {
            serve: |front, request, head, client, route| Box::pin(grpc::both_stream(front, request, head, client, route, SERVE)),
            serve_json: |front, request, route| {
                Box::pin(gateway::both_stream(front, request, route, SERVE, gateway::write::<$response>))
            },
        })
    }};
}

macro_rules! one_request {
    ($out:ty, $untyped:ident, $json:tt, $request:ident, $response:ident, $handler:path) => {{
        const SERVE: Serve<Raw<$request>, $out> = |front, call, request| {
            Box::pin(async move { $handler(front, call, request).await.map($untyped::<$response>) })
        };
        OneRequest {
            decode: |bytes, kind| Ok(request::request(grpc::decode(bytes, kind)?, SERVE)),
            json: json!($json, $response, SERVE),
        }
    }};
}

macro_rules! json {
    ([], $response:ident, $serve:ident) => {
        None
    };
    ($json:tt, $response:ident, $serve:ident) => {
        Some(Json {
            read: |text, limit| Ok(request::request(gateway::read(text, limit)?, $serve)),
            write: gateway::write::<$response>,
        })
    };
}

static METHODS: &[Method] = grpc_methods!(methods);

/// Serves a gRPC call.
pub(crate) fn serve_grpc(front: Arc<Front>, request: GrpcRequest, client: ClientInfo) -> grpc::Serving {
    let head = match Head::of(&request) {
        Ok(head) => head,
        Err(refusal) => {
            unread::discard(request.into_body());
            return Box::pin(async { *refusal });
        }
    };
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    let Some(method) = by_path(path) else {
        if path == IDENTIFY && client.origin.is_tunnel() {
            return Box::pin(async move {
                let (caller, mut response) = (token_caller(request.headers()), refused(&Status::ok("")));
                if front.permit(Need::Content, &caller).await.is_ok() {
                    users::attest(&front, &caller, response.headers_mut());
                }
                response
            });
        }
        let unknown = head.respond(request.headers(), Err(unknown(path)));
        unread::discard(request.into_body());
        return Box::pin(async { unknown });
    };
    adopt_token(&front, &client.origin, request.headers());
    let Some(held) = front.hold(method.route, request.headers()) else {
        return route_grpc(front, method, request, head, client);
    };
    Box::pin(async move {
        if let Err(refusal) = held.await {
            unread::discard(request.into_body());
            return refused(&refusal.into());
        }
        route_grpc(front, method, request, head, client).await
    })
}

/// Executes a gRPC call here or at the substitute.
fn route_grpc(
    front: Arc<Front>,
    method: &'static Method,
    request: GrpcRequest,
    head: Head,
    client: ClientInfo,
) -> grpc::Serving {
    let Some(substitute) = forward::substitute(&front, method.route, &client.origin, request.headers())
    else {
        return execute_grpc(front, method, request, head, client);
    };
    if method.route.path.contains("/Range") {
        return Box::pin(divert_range(front, method, request.map(Body::new), head, client, substitute));
    }
    Box::pin(async move {
        let tunnel = forward::tunnel_for(&front, method.route, &client.origin, request.headers(), substitute);
        let tunnel = match tunnel.await {
            Ok(Some(tunnel)) => tunnel,
            Ok(None) => return execute_grpc(front, method, request, head, client).await,
            Err(refusal) => {
                unread::discard(request.into_body());
                return refused(&refusal.into());
            }
        };
        relayed(forward::call(front, tunnel, request.map(Body::new), method.route, Encoding::Grpc).await)
    })
}

fn relayed(response: Result<HttpResponse, Status>) -> GrpcResponse {
    response.map_or_else(|status| refused(&status), |response| response.map(Answer::Any))
}

/// Serves `Range` or `RangeStream` at a member with a substitute. It may answer sooner itself.
async fn divert_range(
    front: Arc<Front>,
    method: &Method,
    mut request: HttpRequest,
    head: Head,
    client: ClientInfo,
    substitute: u64,
) -> GrpcResponse {
    let is_stream = matches!(method.handler, Handler::ServerStream(_));
    let tunnel = tunnel(&front, &client.origin, substitute);
    let call = |tunnel, request| forward::call(front.clone(), tunnel, request, method.route, Encoding::Grpc);
    let limit = front.limits.election_timeout / 3;
    let (policy, range) = (front.diverted.policy(), forward::peek_range(request.body_mut()).await);
    let readable = range.as_ref().filter(|_| !policy.refuses_keys());
    let local = match readable.and_then(|range| local_read(&request, range, policy.is_only_slow())) {
        _ if policy.fails_probes() && range.as_ref().is_some_and(is_probe) => request,
        // A stream does not announce its size.
        Some(LocalRead::List(local)) if is_stream => local,
        Some(read) => {
            let forwarded = async { call(tunnel.await?, request).await.ok() };
            let (response, local) = match read {
                LocalRead::List(local) => (front.link.try_read(limit, forwarded).await, local),
                LocalRead::Stale(local) => {
                    (tokio::time::timeout(limit, forwarded).await.ok().flatten(), local)
                }
            };
            match response {
                Some(response) => return relayed(Ok(response)),
                None => local,
            }
        }
        None => match tunnel.await {
            Some(tunnel) => return relayed(call(tunnel, request).await),
            None => request,
        },
    };
    let (front, client) = (front.clone(), client.clone());
    match &method.handler {
        Handler::Unary(handler) => {
            grpc::unary(front, local, head, client, method.route, handler.decode).await
        }
        Handler::ServerStream(handler) => {
            grpc::server_stream(front, local, head, client, method.route, handler.decode).await
        }
        Handler::BothStreams(_) => unreachable!("a range has one request"),
    }
}

fn execute_grpc(
    front: Arc<Front>,
    method: &Method,
    request: GrpcRequest,
    head: Head,
    client: ClientInfo,
) -> grpc::Serving {
    match &method.handler {
        Handler::Unary(handler) => {
            Box::pin(grpc::unary(front, request, head, client, method.route, handler.decode))
        }
        Handler::ServerStream(handler) => {
            Box::pin(grpc::server_stream(front, request, head, client, method.route, handler.decode))
        }
        Handler::BothStreams(handler) => (handler.serve)(front, request, head, client, method.route),
    }
}

fn unknown(path: &str) -> Status {
    let Some((service, method)) = path.strip_prefix('/').unwrap_or(path).rsplit_once('/') else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    let text = if is_service(service) {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    };
    Status::unimplemented(text)
}

/// Serves a path under `/v3/` through the JSON gateway.
pub(crate) async fn serve_json(front: Arc<Front>, request: HttpRequest) -> HttpResponse {
    let posted = request.method() == http::Method::POST;
    let path = request.uri().path();
    let Some(Method { route, handler, .. }) = by_json_path(path) else {
        return gateway::error(&Status::not_found("Not Found"));
    };
    if !posted {
        return gateway::error(&Status::unimplemented("Method Not Allowed"));
    }
    let origin = Origin::of(request.extensions());
    adopt_token(&front, &origin, request.headers());
    if let Some(held) = front.hold(*route, request.headers())
        && let Err(refusal) = held.await
    {
        return gateway::error(&refusal.into());
    }
    if let Some(substitute) = forward::substitute(&front, *route, &origin, request.headers())
        && let Some(tunnel) =
            Box::pin(forward::tunnel_for(&front, *route, &origin, request.headers(), substitute))
                .await
                .transpose()
    {
        let tunnel = match tunnel {
            Ok(tunnel) => tunnel,
            Err(refusal) => return gateway::error(&refusal.into()),
        };
        let response = Box::pin(forward::call(front, tunnel, request, *route, Encoding::Json)).await;
        return response.unwrap_or_else(|status| gateway::error(&status));
    }
    let serving: gateway::Serving = match handler {
        Handler::Unary(OneRequest { json: Some(json), .. }) => {
            Box::pin(gateway::unary(front, request, *route, json))
        }
        Handler::ServerStream(OneRequest { json: Some(json), .. }) => {
            Box::pin(gateway::server_stream(front, request, *route, json))
        }
        Handler::BothStreams(handler) => (handler.serve_json)(front, request, *route),
        // A method with a path has the functions for JSON.
        Handler::Unary(_) | Handler::ServerStream(_) => {
            return gateway::error(&Status::not_found("Not Found"));
        }
    };
    serving.await
}

/// Finds a method by its gRPC path.
pub(crate) fn by_path(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.route.path == path)
}

/// Finds a method by its path in the JSON gateway.
fn by_json_path(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.json_paths.contains(&path))
}

/// Whether a service with this name exists, for the error message about an unknown method.
fn is_service(name: &str) -> bool {
    METHODS
        .iter()
        .any(|method| method.route.path.rsplit_once('/').is_some_and(|(path, _)| &path[1..] == name))
}

#[cfg(test)]
mod tests {
    use std::any::Any;

    use stanchion_api::etcdserverpb as pb;
    use stanchion_api::etcdserverpb::request_op::Request as Op;

    use super::{Effect, by_path};
    use crate::calls::audit::effect;

    #[test]
    fn calls_that_only_read_have_no_effect() {
        let op = |request| pb::RequestOp { request: Some(request) };
        let txn = |request| pb::TxnRequest { success: vec![op(request)], ..Default::default() };
        let alarm = |action| pb::AlarmRequest { action, ..Default::default() };
        for (method, request, expected) in [
            ("KV/Range", &pb::RangeRequest::default() as &dyn Any, Effect::Nothing),
            ("KV/Txn", &txn(Op::RequestRange(pb::RangeRequest::default())), Effect::Nothing),
            ("KV/Txn", &txn(Op::RequestPut(pb::PutRequest::default())), Effect::Data),
            ("Maintenance/Alarm", &alarm(0), Effect::Nothing),
            ("Maintenance/Alarm", &alarm(2), Effect::Administration),
            ("Auth/UserAdd", &pb::AuthUserAddRequest::default(), Effect::Administration),
        ] {
            let route = by_path(&format!("/etcdserverpb.{method}")).unwrap().route;
            assert_eq!(effect(route, request), expected, "{method}");
        }
    }
}
