//! Handlers of all methods with their message types, from the table in `stanchion-api`.

use std::sync::Arc;

use bytes::Bytes;
use stanchion_api::etcdserverpb::*;
use stanchion_api::grpc_methods;
use stanchion_api::v3electionpb::*;
use stanchion_api::v3lockpb::*;
use stanchion_observe::audit::Effect;
use tonic::Status;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::calls::permissions::Need;
use crate::calls::request::{self, Request, Serve, response, responses};
use crate::connection::accept::ClientInfo;
use crate::http::gateway::WriteJson;
use crate::http::{HttpRequest, gateway};
use crate::services::grpc_health::{HealthListRequest, HealthListResponse};
use crate::services::{auth, cluster, concurrency, downgrade, grpc_health, kv, lease, maintenance, watch};
use crate::{Front, Inbound, Outbound, Raw, grpc};
use stanchion_member::Encoded;

/// Path and admission rules of a method.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    /// gRPC path.
    pub(crate) path: &'static str,
    pub(crate) served_by: ServedBy,
    pub(crate) need: Need,
    /// The kind of change that the method can cause.
    pub(crate) effect: Effect,
    /// Whether the stream of responses has no end of its own.
    pub(crate) is_endless: bool,
}

/// Members that serve a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedBy {
    AnyMember,
    /// All members except learners.
    Voter,
}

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

/// A request that has arrived, or the reason why it cannot be read.
type Arrived<Out> = Result<Box<dyn Request<Out>>, Status>;

/// Functions for a method with one request message. `Out` is its response or its stream of responses.
pub(crate) struct OneRequest<Out: 'static> {
    /// Decodes a request.
    pub(crate) decode: fn(Bytes) -> Arrived<Out>,
    /// `None` if the JSON gateway does not offer the method.
    pub(crate) json: Option<Json<Out>>,
}

/// Functions for a method in the JSON gateway.
pub(crate) struct Json<Out: 'static> {
    /// Reads a request. The number is the maximum size of the encoded message in bytes.
    pub(crate) read: fn(&[u8], usize) -> Arrived<Out>,
    /// Writes a response.
    pub(crate) write: WriteJson,
}

/// Functions for a method with a stream of requests and a stream of responses.
pub(crate) struct RequestStream {
    /// Serves a gRPC call.
    pub(crate) serve: fn(Arc<Front>, grpc::GrpcRequest, Arc<ClientInfo>, Route) -> grpc::Serving,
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
            serve: |front, request, client, route| Box::pin(grpc::both_stream(front, request, client, route, SERVE)),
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
            decode: |bytes| Ok(request::request(grpc::decode(bytes)?, SERVE)),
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

/// Finds a method by its gRPC path.
pub(crate) fn by_path(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.route.path == path)
}

/// Finds a method by its path in the JSON gateway.
pub(crate) fn by_json_path(path: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.json_paths.contains(&path))
}

/// Whether a service with this name exists, for the error message about an unknown method.
pub(crate) fn is_service(name: &str) -> bool {
    METHODS
        .iter()
        .any(|method| method.route.path.rsplit_once('/').is_some_and(|(path, _)| &path[1..] == name))
}
