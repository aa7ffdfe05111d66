//! The Lease service.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use futures_util::stream::try_unfold;
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::encoding::int64;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{etcdserverpb as pb, quota};
use stanchion_observe::trace::{self, Value};
use tonic::Status;

use crate::calls::admission::Call;
use crate::calls::forward::renewals::{RENEWALS_MAX, RenewalRelay};
use crate::services::proposed;
use crate::{Front, Inbound, Outbound, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::RpcError;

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
        if let Some(span) = trace::current() {
            span.set("id", Value::Int(id));
        }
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
        let id = (front.backend.next_id() & (i64::MAX as u64)) as i64;
        if id != 0 {
            return id;
        }
    }
}

proposed!(revoke: LeaseRevokeRequest => LeaseRevokeResponse, LeaseRevoke;);

pub(crate) async fn time_to_live(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::LeaseTimeToLiveRequest>,
) -> Result<Encoded<pb::LeaseTimeToLiveResponse>, RpcError> {
    let mut found = front.backend.member()?.lease_time_to_live(call.caller, request.message).await?;
    found.header = Some(front.shown_header());
    Ok(found.into())
}

pub(crate) async fn leases(
    front: Arc<Front>,
    call: Call,
    _: Raw<pb::LeaseLeasesRequest>,
) -> Result<Encoded<pb::LeaseLeasesResponse>, RpcError> {
    let ids = front.backend.member()?.lease_ids(call.caller).await?;
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    Ok(pb::LeaseLeasesResponse { header: Some(front.shown_header()), leases }.into())
}

/// Renews leases, with one response per request, in order. The response header is created before the renewal.
pub(crate) async fn keep_alive(
    front: Arc<Front>,
    call: Call,
    requests: Inbound<pb::LeaseKeepAliveRequest>,
) -> Result<Outbound<pb::LeaseKeepAliveResponse>, RpcError> {
    let call_span = trace::current();
    let relay = Arc::new(RenewalRelay::default());
    let renewals = requests.map(move |request| {
        let begun = request.map(|Raw { message: pb::LeaseKeepAliveRequest { id }, .. }| {
            let span = call_span.as_ref().map(|call| call.child("lease_renew", vec![("id", Value::Int(id))]));
            let renewal = match front.backend.upstream() {
                Some(upstream) => upstream.lease_renew(call.caller.clone(), id),
                None => Box::pin(relay.clone().renew(front.clone(), call.clone(), id)),
            };
            (Some(front.shown_header()), id, span, renewal)
        });
        async move {
            let (header, id, _span, renewal) = begun?;
            Ok::<_, Status>(Encoded::from(pb::LeaseKeepAliveResponse { header, id, ttl: renewal.await? }))
        }
    });
    // The connection polls the stream, so that no other task is woken. The stream ends after the first error.
    let responses = renewals.buffered(RENEWALS_MAX);
    Ok(Box::pin(try_unfold(responses, |mut rest| async move {
        Ok(rest.try_next().await?.map(|response| (response, rest)))
    })))
}

impl Front {
    /// Returns a response header with the current revision.
    pub(crate) fn header(&self) -> pb::ResponseHeader {
        let standing = self.backend.standing();
        standing.header(standing.revision)
    }
}
