//! gRPC's standard health service. It has one service with an empty name.
//!
//! That service is serving unless the member refuses all keys, leaves, or is sick while others serve, or
//! `StopGRPCServiceOnDefrag` applies. As in etcd,
//! the loss of the leader and alarms do not affect it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::stream::{self, Stream, StreamExt as _};
use tokio::sync::watch;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::calls::admission::Call;
use crate::{Front, Outbound, Raw};
use stanchion_member::Encoded;
use stanchion_member::condition::Phase;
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

fn status(front: &Front) -> ServingStatus {
    let condition = front.backend.condition();
    let is_out = condition.refuses_keys()
        || condition.unready_for().is_some()
        || condition.phase == Phase::Leaving
        || *front.is_defragmenting.borrow();
    if is_out { ServingStatus::NotServing } else { ServingStatus::Serving }
}

pub(crate) async fn check(
    front: Arc<Front>,
    _: Call,
    request: Raw<HealthCheckRequest>,
) -> Result<Encoded<HealthCheckResponse>, RpcError> {
    match request.message.service.as_str() {
        "" => Ok(answer(status(&front)).into()),
        _ => Err(RpcError::fixed(Code::NotFound, "unknown service")),
    }
}

pub(crate) async fn list(
    front: Arc<Front>,
    _: Call,
    _: Raw<HealthListRequest>,
) -> Result<Encoded<HealthListResponse>, RpcError> {
    Ok(HealthListResponse { statuses: BTreeMap::from([(String::new(), answer(status(&front)))]) }.into())
}

/// Streams the current status and each change. For an unknown service, it sends `SERVICE_UNKNOWN` and keeps
/// the stream open.
pub(crate) async fn watch(
    front: Arc<Front>,
    _: Call,
    request: Raw<HealthCheckRequest>,
) -> Result<Outbound<HealthCheckResponse>, RpcError> {
    if !request.message.service.is_empty() {
        let first = stream::iter([Ok(answer(ServingStatus::ServiceUnknown).into())]);
        return Ok(Box::pin(first.chain(stream::pending())));
    }
    let conditions = stream::iter(front.backend.conditions()).flat_map(changes);
    let changed = stream::select(conditions, changes(front.is_defragmenting.subscribe()));
    let mut last = None;
    let statuses = stream::iter([()]).chain(changed).filter_map(move |()| {
        let now = status(&front);
        std::future::ready((last.replace(now) != Some(now)).then(|| Ok(answer(now).into())))
    });
    Ok(Box::pin(statuses))
}

/// One item for each change of a value.
fn changes<T: Send + Sync>(value: watch::Receiver<T>) -> impl Stream<Item = ()> {
    stream::unfold(value, async |mut value| value.changed().await.ok().map(|()| ((), value)))
}
