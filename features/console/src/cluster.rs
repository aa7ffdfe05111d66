//! The cluster as this member sees it.

use std::sync::Arc;

use prometheus::core::Collector;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_checks::Standpoint;
use stanchion_member::refusal::RpcError;

use crate::{Shared, unix_seconds};

impl Shared {
    /// Returns the members and the status of this one. Works without a leader, and waits for no other member.
    pub(crate) async fn cluster(self: &Arc<Self>) -> Result<Value, RpcError> {
        let members = self.member.members(false).await?;
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        self.ask_members(&ids).await;
        let (standing, status) = (self.member.standing(), self.member.status().await?);
        let connected = self.connected();
        let raft = self.member.raft_status();
        let versions = self.member.versions();
        let describe = |member: &pb::Member| {
            let is_own = member.id == standing.member_id;
            json!({
                "id": format!("{:x}", member.id),
                "name": member.name,
                "is_own": is_own,
                "is_leader": member.id == standing.leader,
                "is_learner": member.is_learner,
                "is_connected": is_own || connected.contains(&member.id),
                "lag": self.reports.lag(member.id, standing.leader),
                "facts": self.reports.facts(member.id),
                "client_urls": member.client_ur_ls,
                "peer_urls": member.peer_ur_ls,
            })
        };
        let alarm = |alarm: pb::AlarmMember| {
            let kind = pb::AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
            json!({"member": format!("{:x}", alarm.member_id), "type": kind})
        };
        Ok(json!({
            "cluster_id": format!("{:x}", standing.cluster_id),
            "member_id": format!("{:x}", standing.member_id),
            "leader": (standing.leader != 0).then(|| format!("{:x}", standing.leader)),
            "term": raft.term,
            "revision": standing.revision,
            "cluster_version": versions.cluster,
            "version": status.version,
            "storage_version": status.storage_version,
            "db_size": status.db_size,
            "db_size_in_use": status.db_size_in_use,
            "db_size_quota": status.db_size_quota,
            "alarms": self.member.alarms().into_iter().map(alarm).collect::<Vec<_>>(),
            "members": members.iter().map(describe).collect::<Vec<_>>(),
        }))
    }

    /// Returns the findings of `ctl doctor` that need no other member.
    pub(crate) async fn checks(&self) -> Result<Value, RpcError> {
        let standing = self.member.standing();
        self.member.refresh(&self.metrics);
        let metrics = self.metrics.render().map_err(RpcError::unknown)?;
        let status = self.member.status().await?;
        let standpoint = Standpoint {
            members: self.member.members(false).await?,
            connected: self.connected(),
            status: pb::StatusResponse { header: Some(standing.header(standing.revision)), ..status },
            metrics: String::from_utf8_lossy(&metrics).into_owned(),
            has_access_control: self.member.auth_is_enabled(),
        };
        Ok(json!({"findings": standpoint.check(unix_seconds())}))
    }

    /// Returns the ids of the other members that are connected to this one.
    fn connected(&self) -> Vec<u64> {
        let families = self.metrics.network.active_peers.collect();
        let id = |metric: &prometheus::proto::Metric| {
            let remote = metric.get_label().iter().find(|label| label.name() == "Remote")?;
            u64::from_str_radix(remote.value(), 16).ok().filter(|_| metric.get_gauge().get_value() == 1.0)
        };
        families.iter().flat_map(|family| family.get_metric()).filter_map(id).collect()
    }
}
