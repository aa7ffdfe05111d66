//! Maintenance's `Downgrade`: checks and requests a downgrade of the cluster by one minor version. The leader
//! then lowers the cluster version.

use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::downgrade_request::DowngradeAction;
use stanchion_api::membershippb::DowngradeInfoSetRequest;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::version::Version;

use crate::calls::admission::Call;
use crate::{Front, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::{
    DOWNGRADE_FORMAT, DOWNGRADE_IN_PROGRESS, DOWNGRADE_NO_VERSION, DOWNGRADE_TARGET, RpcError, UNKNOWN_METHOD,
};

pub(crate) async fn downgrade(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::DowngradeRequest>,
) -> Result<Encoded<pb::DowngradeResponse>, RpcError> {
    let action = DowngradeAction::try_from(request.message.action).map_err(|_| UNKNOWN_METHOD)?;
    if action == DowngradeAction::Cancel {
        let cancel = DowngradeInfoSetRequest { enabled: false, ver: String::new() };
        // As in etcd, a cancellation always succeeds. Errors are only logged.
        if let Err(error) = front.set_downgrade(call, &cancel).await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    } else {
        let target = Version::parse(&request.message.version).ok_or(DOWNGRADE_FORMAT)?;
        front.check_downgrade(target).await?;
        if action == DowngradeAction::Enable {
            let enable = DowngradeInfoSetRequest { enabled: true, ver: target.full() };
            front.set_downgrade(call, &enable).await?;
        }
    }
    let version = front.cluster_version()?.to_string();
    Ok(pb::DowngradeResponse { header: Some(front.header()), version }.into())
}

impl Front {
    fn cluster_version(&self) -> Result<Version, RpcError> {
        let known = self.backend.versions().cluster;
        known.as_deref().and_then(Version::parse).ok_or(DOWNGRADE_NO_VERSION)
    }

    /// Checks the target version first, and then whether another downgrade is in progress.
    async fn check_downgrade(&self, target: Version) -> Result<(), RpcError> {
        self.cluster_version()?;
        self.backend.reader()?.read_barrier().await?;
        if self.cluster_version()?.one_below() != Some(target) {
            return Err(DOWNGRADE_TARGET);
        }
        if self.backend.versions().downgrade.enabled { Err(DOWNGRADE_IN_PROGRESS) } else { Ok(()) }
    }

    async fn set_downgrade(&self, call: Call, request: &DowngradeInfoSetRequest) -> Result<(), RpcError> {
        let bytes = request.encode_to_vec().into();
        self.backend.member()?.propose(call.caller, RequestKind::DowngradeInfoSet, bytes).await.map(|_| ())
    }
}
