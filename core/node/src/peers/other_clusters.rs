//! Cluster id check during startup: warns when members of another cluster answer at the peer addresses. The
//! reason may be a wrong token or data directory. It may also be a cluster that is being replaced in place,
//! so the member keeps waiting.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use stanchion_peer::Asker;

use stanchion_member::MemberHandle;

/// Timeout for a request to one member, and pause between two rounds of requests.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Logs a warning when so many others belong to another cluster that this member finds no quorum. Each such cluster
/// is logged once.
pub async fn report_other_clusters(asker: &Asker, member: &MemberHandle) -> Infallible {
    let asker = asker.within(ASK_TIMEOUT);
    let (member_id, own) = (member.standing().member_id, member.standing().cluster_id);
    let mut reported = BTreeSet::new();
    loop {
        let members = member.members(false).await.unwrap_or_default();
        let voters = members.iter().filter(|member| !member.is_learner).count();
        let mut other_clusters = Vec::new();
        for member in members.iter().filter(|member| !member.is_learner && member.id != member_id) {
            other_clusters.extend(other_cluster(&asker, own, &member.peer_ur_ls).await);
        }
        if leaves_no_quorum(voters, other_clusters.len())
            && let Some((other, url)) = other_clusters.pop()
            && reported.insert(other)
        {
            tracing::warn!(
                "cluster ID mismatch: this member is of cluster {own:x}, the one at {url} of cluster {other:x}; it waits \
                 until enough members of its own cluster answer. To join that cluster, add this member there (stanchion ctl \
                 member add, with --learner if it shall not vote), and start it on an empty --data-dir with \
                 --initial-cluster-state=existing; if it founds a cluster, give all members the same --initial-cluster and \
                 --initial-cluster-token"
            );
        }
        tokio::time::sleep(ASK_TIMEOUT).await;
    }
}

fn leaves_no_quorum(voters: usize, other_clusters: usize) -> bool {
    voters.saturating_sub(other_clusters) <= voters / 2
}

/// Returns the id of another cluster, and the URL, if a member of it responds at one of these URLs.
async fn other_cluster(asker: &Asker, own: u64, urls: &[String]) -> Option<(u64, String)> {
    for url in urls {
        match asker.members(url).await {
            Ok((other, _)) if other == own => return None,
            Ok((other, _)) => return Some((other, url.clone())),
            Err(error) => tracing::debug!(url, %error, "failed to ask for a member's cluster"),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::leaves_no_quorum;

    #[test]
    fn a_minority_in_other_clusters_leaves_a_quorum() {
        for (voters, other_clusters, stops) in [
            (1, 0, false),
            (2, 1, true),
            (3, 1, false),
            (3, 2, true),
            (4, 1, false),
            (4, 2, true),
            (5, 2, false),
        ] {
            assert_eq!(leaves_no_quorum(voters, other_clusters), stops, "{other_clusters} of {voters}");
        }
    }
}
