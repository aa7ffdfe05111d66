//! The Lease service.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use futures_util::stream::unfold;
use prost::encoding::int64;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{etcdserverpb as pb, quota};
use tokio_stream::StreamExt as _;
use tonic::Status;

use crate::calls::admission::Call;
use crate::{Front, Inbound, Outbound, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::{NO_LEADER, RpcError};

const ID_FIELD: u32 = 2;

pub(crate) async fn grant(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::LeaseGrantRequest>,
) -> Result<Encoded<pb::LeaseGrantResponse>, RpcError> {
    front.check_quota(quota::LEASE_COST).await?;
    let mut bytes = request.bytes;
    if request.message.id == 0 {
        // In protobuf, the last value of a field counts. So the chosen id is appended to the request.
        let id = choose_id(&front);
        let mut longer = BytesMut::with_capacity(bytes.len() + 11);
        longer.put_slice(&bytes);
        int64::encode(ID_FIELD, &id, &mut longer);
        bytes = longer.freeze();
    }
    front.propose(call, RequestKind::LeaseGrant, bytes).await
}

/// Returns a new lease id: positive, 63 bits.
pub(crate) fn choose_id(front: &Front) -> i64 {
    loop {
        let id = (front.member.next_id() & (i64::MAX as u64)) as i64;
        if id != 0 {
            return id;
        }
    }
}

pub(crate) async fn revoke(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::LeaseRevokeRequest>,
) -> Result<Encoded<pb::LeaseRevokeResponse>, RpcError> {
    front.propose(call, RequestKind::LeaseRevoke, request.bytes).await
}

pub(crate) async fn time_to_live(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::LeaseTimeToLiveRequest>,
) -> Result<Encoded<pb::LeaseTimeToLiveResponse>, RpcError> {
    let mut found = front.member.lease_time_to_live(call.caller, request.message).await?;
    found.header = Some(front.header());
    Ok(found.into())
}

pub(crate) async fn leases(
    front: Arc<Front>,
    call: Call,
    _: Raw<pb::LeaseLeasesRequest>,
) -> Result<Encoded<pb::LeaseLeasesResponse>, RpcError> {
    let ids = front.member.lease_ids(call.caller).await?;
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    Ok(pb::LeaseLeasesResponse { header: Some(front.header()), leases }.into())
}

/// A keep-alive stream in progress.
struct KeepAlive {
    front: Arc<Front>,
    call: Call,
    requests: Inbound<pb::LeaseKeepAliveRequest>,
    leader_lost: Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// Renews leases, with one response per request, in order. The response header is created before the renewal.
pub(crate) async fn keep_alive(
    front: Arc<Front>,
    call: Call,
    requests: Inbound<pb::LeaseKeepAliveRequest>,
) -> Result<Outbound<pb::LeaseKeepAliveResponse>, RpcError> {
    let (looking, asked) = (front.clone(), call.clone());
    let leader_lost = Box::pin(async move { looking.leader_lost(&asked).await });
    let stream = KeepAlive { front, call, requests, leader_lost };
    // The connection polls the stream, so that no other task is woken. The stream ends after the first error.
    Ok(Box::pin(unfold(Some(stream), |stream| async move {
        let mut stream = stream?;
        let answer = stream.next().await?;
        let going_on = answer.is_ok().then_some(stream);
        Some((answer, going_on))
    })))
}

impl KeepAlive {
    /// Returns the next response, or `None` after the client's last request.
    async fn next(&mut self) -> Option<Result<Encoded<pb::LeaseKeepAliveResponse>, Status>> {
        let request = tokio::select! {
            () = &mut self.leader_lost => return Some(Err(NO_LEADER.into())),
            request = self.requests.next() => request?,
        };
        Some(match request {
            Ok(request) => renew(&self.front, &self.call, request.message.id).await.map_err(Status::from),
            Err(status) => Err(status),
        })
    }
}

async fn renew(front: &Front, call: &Call, id: i64) -> Result<Encoded<pb::LeaseKeepAliveResponse>, RpcError> {
    let header = Some(front.header());
    let ttl = front.member.lease_renew(call.caller.clone(), id).await?;
    Ok(pb::LeaseKeepAliveResponse { header, id, ttl }.into())
}

impl Front {
    /// Returns a response header with the current revision.
    pub(crate) fn header(&self) -> pb::ResponseHeader {
        let standing = self.member.standing();
        standing.header(standing.revision)
    }
}
