//! The handlers of all methods with their message types, from the table in `stanchion-api`, and the dispatch of calls to them.

use std::sync::Arc;

use http_body::Frame;
use stanchion_api::etcdserverpb::*;
use stanchion_api::grpc_methods;
use stanchion_api::v3electionpb::*;
use stanchion_api::v3lockpb::*;
use stanchion_observe::audit::Effect;
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::calls::codec::Source;
use crate::calls::forward::call::{Encoding, divert, may_divert};
use crate::calls::permissions::Need;
use crate::calls::request::{self, Serve, response, responses};
use crate::calls::route::{Route, ServedBy};
use crate::connection::accept::ClientInfo;
use crate::connection::origin::Origin;
use crate::connection::unread::ReadToEnd;
use crate::gateway::{self, Json};
use crate::grpc::GrpcRequest;
use crate::grpc::head::Head;
use crate::grpc::message::{Answer, refused};
use crate::grpc::status::failed;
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
    pub(crate) serve: fn(Arc<Front>, HttpRequest, Head, ClientInfo, Route) -> grpc::Serving,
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
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    let found = Head::of(&request).and_then(|head| match by_path(path) {
        Some(method) => Ok((head, method)),
        None => Err(Box::new(head.respond(request.headers(), Err(unknown(path))))),
    });
    let (head, method) = match found {
        Ok(found) => found,
        Err(refusal) => {
            drop(ReadToEnd::new(request.into_body()));
            return Box::pin(async { *refusal });
        }
    };
    if !may_divert(&front, method.route) {
        return execute_grpc(front, method, request, head, client);
    }
    let mut request = request.map(|body| Body::new(ReadToEnd::new(body)));
    Box::pin(async move {
        let encoding = Encoding { is_json: false, failure: |status| Frame::trailers(failed(status)) };
        match divert(&front, &client.origin, method.route, &mut request, encoding).await {
            Ok(Some(response)) => response.map(Answer::Any),
            Ok(None) => execute_grpc(front, method, request, head, client).await,
            Err(status) => refused(&status),
        }
    })
}

fn execute_grpc(
    front: Arc<Front>,
    method: &Method,
    request: http::Request<impl Source>,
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
        Handler::BothStreams(handler) => {
            (handler.serve)(front, request.map(Body::new), head, client, method.route)
        }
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
pub(crate) async fn serve_json(front: Arc<Front>, mut request: HttpRequest) -> HttpResponse {
    let path = request.uri().path();
    let Some(Method { route, handler, .. }) = METHODS.iter().find(|it| it.json_paths.contains(&path)) else {
        return gateway::error(&Status::not_found("Not Found"));
    };
    if request.method() != http::Method::POST {
        return gateway::error(&Status::unimplemented("Method Not Allowed"));
    }
    if may_divert(&front, *route) {
        let encoding = Encoding { is_json: true, failure: |status| Frame::data(gateway::error_line(status)) };
        let origin = Origin::of(request.extensions());
        if let Some(response) =
            Box::pin(divert(&front, &origin, *route, &mut request, encoding)).await.transpose()
        {
            return response.unwrap_or_else(|status| gateway::error(&status));
        }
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
