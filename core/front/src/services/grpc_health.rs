//! gRPC's standard health service. It has one service with an empty name, which is serving as soon as the
//! port is open. Leader loss and alarms do not affect it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_stream::StreamExt as _;
use tonic::{Code, Request};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health as _;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::HealthService;

use crate::calls::admission::Call;
use crate::{Front, Outbound, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::RpcError;

/// A request for the health of all services.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct HealthListRequest {}

/// The health of all services by name.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HealthListResponse {
    /// The status of each service.
    #[prost(btree_map = "string, message", tag = "1")]
    pub statuses: BTreeMap<String, HealthCheckResponse>,
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

fn service(front: &Front) -> HealthService {
    HealthService::from_health_reporter(front.health.clone())
}

pub(crate) async fn check(
    front: Arc<Front>,
    _: Call,
    request: Raw<HealthCheckRequest>,
) -> Result<Encoded<HealthCheckResponse>, RpcError> {
    match service(&front).check(Request::new(request.message)).await {
        Ok(answer) => Ok(answer.into_inner().into()),
        Err(_) => Err(RpcError::fixed(Code::NotFound, "unknown service")),
    }
}

pub(crate) async fn list(
    front: Arc<Front>,
    _: Call,
    _: Raw<HealthListRequest>,
) -> Result<Encoded<HealthListResponse>, RpcError> {
    let all = Request::new(HealthCheckRequest::default());
    let status = service(&front).check(all).await.map_err(RpcError::unknown)?;
    Ok(HealthListResponse { statuses: BTreeMap::from([(String::new(), status.into_inner())]) }.into())
}

/// Streams the current status and each change. For an unknown service, it sends `SERVICE_UNKNOWN` and keeps
/// the stream open.
pub(crate) async fn watch(
    front: Arc<Front>,
    _: Call,
    request: Raw<HealthCheckRequest>,
) -> Result<Outbound<HealthCheckResponse>, RpcError> {
    match service(&front).watch(Request::new(request.message)).await {
        Ok(stream) => Ok(Box::pin(stream.into_inner().map(|answer| answer.map(Encoded::from)))),
        Err(_) => {
            let first = tokio_stream::once(Ok(answer(ServingStatus::ServiceUnknown).into()));
            Ok(Box::pin(first.chain(tokio_stream::pending())))
        }
    }
}
