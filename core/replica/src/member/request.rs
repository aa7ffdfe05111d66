//! Requests that a member proposes without a client: alarms, compactions, versions, expired leases and their checkpoints.

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use stanchion_api::raft_request::RequestKind;

use crate::version::Version;

/// A request of the member itself. The caller adds a header with a new id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnRequest {
    /// Kind of the request.
    pub kind: RequestKind,
    /// The encoded request.
    pub body: Bytes,
    /// Term of the leadership that has decided the request, if it is valid only there. Pass such a request to
    /// [`Consensus::propose_as_leader`](crate::consensus::Consensus::propose_as_leader).
    pub term: Option<u64>,
}

impl OwnRequest {
    fn new(kind: RequestKind, request: &impl prost::Message) -> OwnRequest {
        OwnRequest { kind, body: request.encode_to_vec().into(), term: None }
    }

    /// Raises an alarm for a member: [`NO_SPACE`](crate::apply::NO_SPACE) or
    /// [`CORRUPT`](crate::apply::CORRUPT).
    #[must_use]
    pub fn raise(alarm: i32, member_id: u64) -> OwnRequest {
        let action = pb::alarm_request::AlarmAction::Activate as i32;
        OwnRequest::new(RequestKind::Alarm, &pb::AlarmRequest { action, member_id, alarm })
    }

    /// Ends an alarm of a member.
    #[must_use]
    pub fn disarm(alarm: i32, member_id: u64) -> OwnRequest {
        let action = pb::alarm_request::AlarmAction::Deactivate as i32;
        OwnRequest::new(RequestKind::Alarm, &pb::AlarmRequest { action, member_id, alarm })
    }

    /// Compacts the history up to a revision.
    pub(crate) fn compact(revision: i64) -> OwnRequest {
        OwnRequest::new(RequestKind::Compaction, &pb::CompactionRequest { revision, physical: false })
    }

    /// Sets the version of the cluster.
    pub(crate) fn set_cluster_version(version: Version) -> OwnRequest {
        OwnRequest::new(RequestKind::ClusterVersionSet, &ClusterVersionSetRequest { ver: version.full() })
    }

    /// Ends the downgrade of the cluster.
    pub(crate) fn end_downgrade() -> OwnRequest {
        OwnRequest::new(RequestKind::DowngradeInfoSet, &DowngradeInfoSetRequest::default())
    }

    /// Revokes an expired lease.
    #[must_use]
    pub fn revoke(lease: i64) -> OwnRequest {
        OwnRequest::new(RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id: lease })
    }

    /// Records the remaining time of leases, so that a new leader continues from there.
    #[must_use]
    pub fn checkpoint(leases: impl IntoIterator<Item = stanchion_lease::Checkpoint>) -> OwnRequest {
        let checkpoint = |c: stanchion_lease::Checkpoint| pb::LeaseCheckpoint {
            id: c.id,
            remaining_ttl: c.remaining_seconds,
        };
        let checkpoints = leases.into_iter().map(checkpoint).collect();
        OwnRequest::new(RequestKind::LeaseCheckpoint, &pb::LeaseCheckpointRequest { checkpoints })
    }

    /// Clears the recorded remaining time of a lease. All members must do so before a renewal of the lease
    /// counts.
    #[must_use]
    pub fn clear_checkpoint(lease: i64) -> OwnRequest {
        OwnRequest::checkpoint([stanchion_lease::Checkpoint { id: lease, remaining_seconds: 0 }])
    }
}
