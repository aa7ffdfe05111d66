//! The members for which `--auto-join` and `--leader-priority` wait, from the metrics of members and of waiting processes.

use std::collections::BTreeSet;
use std::time::Duration;

use stanchion_checks::metrics::Metrics;
use stanchion_checks::survey::{Cluster, Seen};
use stanchion_client::Client;
use stanchion_replica::membership::auto::Wait;
use tokio::task::JoinSet;

const METRIC: &str = "stanchion_waiting_for_member";
/// Time limit for the metrics of a process that has not answered a call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the waits of all members, and of the processes at endpoints that serve no calls. `cluster` is `None` if no
/// endpoint does.
pub(super) async fn ask(client: &Client, cluster: Option<&Cluster>) -> Vec<Wait> {
    let members = cluster.map_or(&[][..], |cluster| &cluster.members);
    let mut silent = match cluster {
        Some(cluster) => cluster.unusable.iter().map(|(endpoint, _)| endpoint.clone()).collect(),
        None => BTreeSet::from_iter(client.endpoints()),
    };
    let down = members.iter().filter(|seen| seen.answer.is_err());
    silent.extend(down.flat_map(|seen| seen.member.client_ur_ls.clone()));
    let mut asking = JoinSet::new();
    for endpoint in silent {
        let Ok(client) = client.at(&endpoint) else { continue };
        asking.spawn(async move { Metrics::fetch(&client, &endpoint, REQUEST_TIMEOUT).await });
    }
    let waiting: Vec<Metrics> = asking.join_all().await.into_iter().flatten().collect();
    let all = members.iter().filter_map(Seen::metrics).chain(&waiting);
    let pairs =
        all.flat_map(|metrics| metrics.by_label(METRIC, "member").zip(metrics.by_label(METRIC, "reason")));
    let pairs: BTreeSet<(&str, &str)> = pairs.map(|((member, _), (reason, _))| (member, reason)).collect();
    pairs.into_iter().map(|(member, reason)| Wait::new(member, reason)).collect()
}

/// Returns one line for each wait.
pub(super) fn lines(waits: &[Wait]) -> String {
    waits.iter().map(|wait| format!("waits   for {wait}\n")).collect::<Vec<_>>().concat()
}
