//! The members for which `--auto-join` and `--leader-priority` wait, from the metrics of members and of waiting processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stanchion_client::Client;
use stanchion_member::condition::Damage;
use stanchion_replica::membership::auto::Wait;
use tokio::task::JoinSet;

use crate::metrics::Metrics;
use crate::survey::{Cluster, Seen, Silence};

const METRIC: &str = "stanchion_waiting_for_member";
/// Time limit for the metrics of a process that has not answered a call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The same limit if no endpoint has answered, so that the metrics are the only result. They take up to four round trips.
const LAST_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn only_votes(metrics: &Metrics) -> bool {
    has_condition(metrics, Damage::Stalled.name())
}

pub(crate) fn is_disputed(metrics: &Metrics) -> bool {
    has_condition(metrics, Damage::Disputed.name())
}

pub(crate) fn has_condition(metrics: &Metrics, name: &str) -> bool {
    metrics.by_label("stanchion_member_condition", "cause").any(|(cause, _)| cause == name)
}

/// Returns the waits of all members, and of the processes at endpoints that serve no calls. `cluster` is `None` if no
/// endpoint does.
pub async fn ask(client: &Client, cluster: Option<&Cluster>) -> Vec<Wait> {
    let members = cluster.map_or(&[][..], |cluster| &cluster.members);
    let waiting = metrics_at(client, silent(client, cluster), REQUEST_TIMEOUT).await;
    let answering = || members.iter().filter_map(Seen::metrics);
    let (own, mut all) = (waits(answering()), waits(answering().chain(waiting.values())));
    // The command that keeps this cluster precedes that of a second one.
    all.sort_by_key(|wait| !own.contains(wait));
    all
}

/// Says what the processes at the client's endpoints wait for. Returns `None` if none waits for its cluster.
pub async fn cause_of_silence(client: &Client) -> Option<Silence> {
    let all = metrics_at(client, silent(client, None), LAST_TIMEOUT).await;
    explanation(&all.values().collect::<Vec<_>>())
}

/// Replaces the error of each process that waits for its cluster with the cause of the wait.
pub async fn explain(client: &Client, cluster: &mut Cluster) {
    for (endpoint, metrics) in metrics_at(client, silent(client, Some(cluster)), REQUEST_TIMEOUT).await {
        let Some(cause) = explanation(&[&metrics]) else { continue };
        let unusable = cluster.unusable.iter_mut().filter(|(known, _)| *known == endpoint);
        let members = cluster.members.iter_mut().filter(|seen| seen.member.client_ur_ls.contains(&endpoint));
        let errors = members.filter_map(|seen| seen.answer.as_mut().err());
        errors.chain(unusable.map(|(_, error)| error)).for_each(|error| error.clone_from(&cause));
    }
}

/// Returns the endpoints and client URLs that serve no calls.
fn silent(client: &Client, cluster: Option<&Cluster>) -> BTreeSet<String> {
    let Some(cluster) = cluster else { return client.endpoints().into_iter().collect() };
    let down = cluster.members.iter().filter(|seen| seen.answer.is_err());
    let unusable = cluster.unusable.iter().map(|(endpoint, _)| endpoint);
    unusable.chain(down.flat_map(|seen| &seen.member.client_ur_ls)).cloned().collect()
}

async fn metrics_at(
    client: &Client,
    endpoints: BTreeSet<String>,
    limit: Duration,
) -> BTreeMap<String, Metrics> {
    let mut asking = JoinSet::new();
    for endpoint in endpoints {
        let Ok(client) = client.at(&endpoint) else { continue };
        asking.spawn(async move {
            let metrics = Metrics::fetch(&client, &endpoint, limit).await.ok()?;
            Some((endpoint, metrics))
        });
    }
    asking.join_all().await.into_iter().flatten().collect()
}

fn waits<'a>(all: impl Iterator<Item = &'a Metrics>) -> Vec<Wait> {
    let pairs =
        all.flat_map(|metrics| metrics.by_label(METRIC, "member").zip(metrics.by_label(METRIC, "reason")));
    let pairs: BTreeSet<(&str, &str)> = pairs.map(|((member, _), (reason, _))| (member, reason)).collect();
    pairs.into_iter().map(|(member, reason)| Wait::new(member, reason)).collect()
}

/// Returns the most specific reason why these processes serve no calls.
fn explanation(all: &[&Metrics]) -> Option<Silence> {
    if all.iter().copied().any(only_votes) {
        return Some(Silence::OnlyVotes { is_disputed: all.iter().copied().any(is_disputed) });
    }
    let starting = all.iter().filter(|it| has_condition(it, "starting"));
    let lacks_leader = starting.map(|it| has_condition(it, "no-leader")).max();
    let starts = lacks_leader.map(|lacks| if lacks { Silence::WaitsForLeader } else { Silence::Starts });
    cause(all.iter().copied()).or(starts)
}

/// Describes the waits of the processes without an id. Those of a member do not explain why it serves no calls.
fn cause<'a>(all: impl IntoIterator<Item = &'a Metrics>) -> Option<Silence> {
    let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for wait in waits(all.into_iter().filter(|metrics| metrics.value("etcd_server_id").is_none())) {
        members.entry(wait.reason).or_default().push(wait.member);
    }
    let texts: Vec<String> =
        members.iter().map(|(reason, names)| format!("{}: {reason}", names.join(" and "))).collect();
    (!texts.is_empty()).then(|| Silence::Waits(texts.join("; and for ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_appears_once_and_none_of_a_member() {
        let waiting = |member, reason| format!("{METRIC}{{member=\"{member}\",reason=\"{reason}\"}} 1\n");
        let member = Metrics::parse(&(waiting("d", "it is late") + "etcd_server_id{server_id=\"1\"} 1\n"));
        let [a, b, c] = [("a", "no list"), ("b", "no list"), ("c", "off")]
            .map(|(member, reason)| Metrics::parse(&waiting(member, reason)));
        assert!(cause([&member]).is_none());
        assert_eq!(
            cause([&member, &a, &b, &c]).unwrap().to_string(),
            "the process runs, and waits for a and b: no list; and for c: off"
        );
    }
}
