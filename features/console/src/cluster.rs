//! The cluster as this member sees it.

use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Collector;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_checks::Standpoint;
use stanchion_member::condition::alarm_name;
use stanchion_member::refusal::RpcError;

use crate::{Shared, unix_seconds};

/// Longest wait for members without a current report.
const WAIT: Duration = Duration::from_millis(300);

impl Shared {
    /// Returns the members and the status of this one. Works without a leader, and waits at most a moment for others.
    pub(crate) async fn cluster(self: &Arc<Self>) -> Result<Value, RpcError> {
        let members = self.member.members(false).await?;
        self.ask_members(&members, WAIT).await;
        let (standing, status) = (self.member.standing(), self.member.status().await?);
        let connected = self.connected();
        let raft = self.member.raft_status();
        let versions = self.member.versions();
        let describe = |member: &pb::Member| {
            let mut described = outline(member, standing.member_id, &connected);
            described["is_leader"] = json!(member.id == standing.leader);
            described["lag"] = json!(self.reports.lag(member.id, standing.leader));
            described["facts"] = self.reports.facts(member.id);
            described["client_urls"] = json!(member.client_ur_ls);
            described["peer_urls"] = json!(member.peer_ur_ls);
            described
        };
        let alarm = |alarm: pb::AlarmMember| json!({"member": format!("{:x}", alarm.member_id), "type": alarm_name(&alarm)});
        Ok(json!({
            "cluster_id": format!("{:x}", standing.cluster_id),
            "member_id": format!("{:x}", standing.member_id),
            "leader": (standing.leader != 0).then(|| format!("{:x}", standing.leader)),
            "term": raft.term,
            "revision": standing.revision,
            "auth_revision": self.member.auth().revision(),
            "cluster_version": versions.cluster,
            "version": status.version,
            "storage_version": status.storage_version,
            "db_size": status.db_size,
            "db_size_in_use": status.db_size_in_use,
            "db_size_quota": status.db_size_quota,
            "backup": self.backup_outline(),
            "alarms": self.member.alarms().into_iter().map(alarm).collect::<Vec<_>>(),
            "members": members.iter().map(describe).collect::<Vec<_>>(),
        }))
    }

    /// Returns the members and their connections while the cluster lacks a leader. Logins fail then, so this needs
    /// no token. It has no addresses, and `/metrics` shows the same connections.
    pub(crate) async fn members_without_leader(&self) -> Result<Option<Vec<Value>>, RpcError> {
        let (standing, connected) = (self.member.standing(), self.connected());
        if standing.leader != 0 {
            return Ok(None);
        }
        let describe = |member: &pb::Member| outline(member, standing.member_id, &connected);
        Ok(Some(self.member.members(false).await?.iter().map(describe).collect()))
    }

    /// Returns the findings of `ctl doctor` that follow from this member's state and the reports of the others.
    pub(crate) async fn checks(self: &Arc<Self>) -> Result<Value, RpcError> {
        let members = self.member.members(false).await?;
        self.ask_members(&members, WAIT).await;
        let status_of =
            |member: &pb::Member| Some((member.id, self.reports.current(member.id)?.status()?.clone()));
        let reported = members.iter().filter_map(status_of).collect();
        let standing = self.member.standing();
        self.member.refresh(&self.metrics);
        let metrics = self.metrics.render().map_err(RpcError::unknown)?;
        let status = self.member.status().await?;
        let standpoint = Standpoint {
            members,
            connected: self.connected(),
            status: pb::StatusResponse { header: Some(standing.header(standing.revision)), ..status },
            metrics: String::from_utf8_lossy(&metrics).into_owned(),
            has_access_control: self.member.auth_is_enabled(),
        };
        Ok(json!({"findings": standpoint.check_with(reported, unix_seconds())}))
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

fn outline(member: &pb::Member, own: u64, connected: &[u64]) -> Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "is_own": member.id == own,
        "is_learner": member.is_learner,
        "is_connected": member.id == own || connected.contains(&member.id),
    })
}
