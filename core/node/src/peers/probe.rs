//! Probes of other members for the supervisor.

use http::StatusCode;
use stanchion_api::etcdserverpb::StatusResponse;
use stanchion_member::condition;
use stanchion_peer::{AskError, Asker, MemberInfo};
use stanchion_replica::membership::{Cluster, Member};
use stanchion_replica::supervisor::{Latencies, PeerReport, PeerStatus};

/// Asks the process at `url` for its report. Returns `None` if it does not answer.
pub(crate) async fn probe(asker: &Asker, url: &str) -> Option<PeerReport> {
    let membership = async {
        // Also etcd answers this after a linearizable read.
        let is_current = asker.downgrade_enabled(url).await.is_ok();
        asker.members(url).await.map(|members| (is_current, members))
    };
    let report = async {
        match asker.report(url).await {
            Err(AskError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            answer => answer.map(Some),
        }
    };
    // The first failure ends the probe, so a process that hangs costs only one time limit.
    let ((is_current, (cluster_id, members)), report, latencies) =
        tokio::try_join!(membership, report, latencies(asker, url)).ok()?;
    let status = match report {
        Some(report) => Some(peer_status(&report.status?, latencies)?),
        None => None,
    };
    Some(PeerReport {
        is_current,
        cluster_id,
        members: Cluster::new(members.into_iter().map(member), []),
        status,
    })
}

async fn latencies(asker: &Asker, url: &str) -> Result<Option<Latencies>, AskError> {
    Ok(asker.latencies(url).await?.and_then(|json| serde_json::from_slice(&json).ok()))
}

fn peer_status(status: &StatusResponse, latencies: Option<Latencies>) -> Option<PeerStatus> {
    let member_id = status.header?.member_id;
    Some(PeerStatus {
        member_id,
        leads: status.leader == member_id,
        committed: status.raft_index,
        size: u64::try_from(status.db_size).unwrap_or(0),
        condition: condition::of_status(status),
        latencies,
    })
}

fn member(MemberInfo { id, peer_urls, is_learner, name, client_urls }: MemberInfo) -> Member {
    Member { id, name, peer_urls, client_urls, is_learner }
}
