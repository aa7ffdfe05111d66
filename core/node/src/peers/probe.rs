//! Probes of other members for the supervisor.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::StatusCode;
use stanchion_api::etcdserverpb::StatusResponse;
use stanchion_member::condition;
use stanchion_peer::{AskError, Asker, MemberInfo};
use stanchion_replica::boot::Identity;
use stanchion_replica::membership::{Cluster, Member};
use stanchion_replica::supervisor::{DonorSearch, Latencies, PeerReport, PeerStatus, Plan};
use tokio::sync::Notify;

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

/// Runs one round of `search`, whose time is that since `clock`.
pub(crate) async fn search_round(
    search: &mut DonorSearch,
    asker: &Asker,
    hints: &BTreeSet<String>,
    clock: Instant,
) -> Plan {
    let ask = async |url: String| {
        let report = probe(asker, &url).await;
        (url, report)
    };
    let answers = join_all(search.begin_round(hints).into_iter().map(ask)).await;
    search.end_round(clock.elapsed(), answers)
}

/// Returns when the members at `urls` [need the vote](DonorSearch::is_missed) of `own`. A probe would wait for their quorum.
/// A member counts as silent if a sync of its log has lasted for the time `hung`. They also need the vote if none of them has
/// passed a read barrier for that time, or if they lose their majority with free space.
pub(crate) async fn until_missed(own: Identity, asker: &Asker, urls: &BTreeSet<String>, hung: Duration) {
    let ask = async |url: String| {
        // Each of them may lead when this member returns, and must then have the entries since it has left.
        let announced = asker.announce_repair(&url, own.cluster_id, own.member_id);
        let (members, latencies, report, _) =
            tokio::join!(asker.members(&url), latencies(asker, &url), asker.report(&url), announced);
        let hangs = latencies.is_ok_and(|it| it.is_some_and(|it| it.log.pending >= hung));
        let status = report.ok().and_then(|report| report.status);
        let answer = members.ok().filter(|(cluster_id, _)| *cluster_id == own.cluster_id && !hangs);
        let list = answer.map(|(_, members)| Cluster::new(members.into_iter().map(member), []));
        (url, list, status.is_some_and(|it| condition::of_status(&it).has_full_disk()))
    };
    let silence = async {
        // A member with an unusable database may begin without such a majority. Its repair then restores one.
        let mut had_space = false;
        loop {
            let answers = join_all(urls.clone().into_iter().map(ask)).await;
            let full: Vec<_> = answers
                .iter()
                .filter(|(.., is_full)| *is_full)
                .map(|(url, ..)| (url.clone(), None))
                .collect();
            let lists: Vec<_> = answers.into_iter().map(|(url, list, _)| (url, list)).collect();
            let lacks_space = DonorSearch::is_missed(own.member_id, &[&lists[..], &full].concat());
            if had_space && lacks_space || DonorSearch::is_missed(own.member_id, &lists) {
                return;
            }
            had_space = !lacks_space;
            tokio::time::sleep(DonorSearch::PAUSE).await;
        }
    };
    let passed = Notify::new();
    let barriers = urls.iter().map(|url| repeat_barrier(asker, url, &passed)).collect::<Vec<_>>();
    tokio::select! {
        () = silence => {}
        _ = join_all(barriers) => {}
        () = async { while tokio::time::timeout(hung, passed.notified()).await.is_ok() {} } => {}
    }
}

/// Reports each read barrier that the member at `url` passes. It never ends.
async fn repeat_barrier(asker: &Asker, url: &str, passed: &Notify) {
    loop {
        if asker.downgrade_enabled(url).await.is_ok() {
            passed.notify_one();
        }
        tokio::time::sleep(DonorSearch::PAUSE).await;
    }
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
