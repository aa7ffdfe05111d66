//! Handlers of the gRPC methods, by service.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
mod confirmation;
pub(crate) mod downgrade;
pub(crate) mod fan_out;
pub(crate) mod grpc_health;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod watch;
mod watch_output;

/// Defines handlers that propose the request with its original bytes.
macro_rules! proposed {
    ($($name:ident: $request:ident => $response:ident, $kind:ident;)*) => {
        $(pub(crate) async fn $name(
            front: Arc<Front>,
            call: Call,
            request: Raw<pb::$request>,
        ) -> Result<Encoded<pb::$response>, RpcError> {
            front.propose(call, RequestKind::$kind, request.bytes).await
        })*
    };
}
use proposed;
