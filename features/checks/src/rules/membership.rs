//! Checks of the membership: reachability, voters, leader, replication lag and client URLs.

use std::collections::BTreeMap;

use stanchion_replica::corruption::Compared;

use super::connection;
use super::finding::{Finding, Severity};
use super::sickness::CHECK_LINK;
use crate::address::{host_and_port, is_local, is_unspecified};
use crate::data::Data;
use crate::survey::{Answer, Cluster, Seen, Silence};

/// Maximum replication lag in log entries. Servers reject writes when 5000 entries are committed but not
/// applied.
const LAG_MAX: u64 = 1000;

/// Remedy for a lost member of a cluster with `--auto-join`.
const REPLACE_LISTED: &str = "start a member with its name and address, --auto-join and an empty data directory; the cluster \
                              then replaces it. For another address or fewer members, change the list of all members; see \
                              docs/membership.md";

/// `data` is `None` if the members were not compared.
pub(super) fn check(cluster: &Cluster, data: Option<&Data>) -> Vec<Finding> {
    let mut findings = Vec::new();
    // A member that is down does not tell which program it runs.
    let start = if has_etcd(cluster) {
        "on its machine, start the service that it has run, etcd or stanchion, and read its log"
    } else {
        connection::START
    };
    // Members that do not answer are reported separately.
    let silent = cluster.members.iter().filter(|seen| seen.answer.is_err());
    let silent: Vec<_> =
        silent.flat_map(|seen| &seen.member.client_ur_ls).map(|url| host_and_port(url)).collect();
    for (endpoint, reason) in &cluster.unusable {
        if silent.contains(&host_and_port(endpoint)) {
            continue;
        }
        let remedy = connection::specific_remedy(reason)
            .map_or_else(|| format!("remove it from --endpoints, or {start}"), str::to_owned);
        findings.push(Finding::new(Severity::Error, "endpoint", endpoint, reason.to_string(), remedy));
    }
    let yields = cluster.answers().any(|(_, answer)| answer.condition().yields);
    let mut second = cluster.second_cluster();
    // An endpoint may name another cluster by mistake, and has its finding.
    second.retain(|place| cluster.unusable.iter().all(|(endpoint, _)| endpoint != place));
    if yields || !second.is_empty() || cluster.unusable.iter().any(|(_, it)| matches!(it, Silence::Forked)) {
        let fact = if yields {
            "the cluster refuses all keys, because a second one has its list".to_owned()
        } else {
            format!("clients may reach a second cluster at {}", cluster.second_cluster().join(" and "))
        };
        findings.push(Finding::new(
            Severity::Error,
            "second-cluster",
            "cluster",
            fact,
            connection::SECOND_CLUSTER,
        ));
    }
    findings.extend(cluster.unconnected_voters().map(|ids| {
        let fact = format!("{} have no connection to each other", cluster.names(&ids));
        let remedy =
            "check that each has its own data directory, and answers at its peer URL in `member list`";
        Finding::new(Severity::Warning, "cut-link", cluster.name(ids[0]), fact, remedy)
    }));
    findings.extend(voters(cluster));
    findings.extend(versions(cluster));
    findings.extend(ignored_members(cluster));
    let spans_machines =
        cluster.members.iter().flat_map(|seen| &seen.member.peer_ur_ls).any(|url| !is_local(url));
    let led = cluster.answers().filter(|(seen, answer)| answer.status.leader != 0 && !seen.member.is_learner);
    // The leader itself may be out of reach.
    let committed = led.map(|(_, answer)| answer.status.raft_index).max();
    // Only a cluster with a quorum can remove a member. If the data differs, the missing member may decide which is right.
    let may_remove = committed.is_some() && data.is_none_or(|data| data.compared != Compared::NoMajority);
    let removal = |seen: &Seen| {
        may_remove.then(|| match follows_list(cluster) {
            true => REPLACE_LISTED.to_owned(),
            false => format!("stanchion ctl member remove {:x}", seen.member.id),
        })
    };
    for seen in &cluster.members {
        // Members publish their client URLs when they join.
        let has_joined = seen.answer.is_ok() || !seen.member.client_ur_ls.is_empty();
        if has_joined {
            findings.extend(urls(seen, spans_machines));
        }
        match &seen.answer {
            // A member with wrong data must not be promoted.
            Ok(_) if data.is_some_and(|data| data.damaged().contains(&seen.member.id)) => {}
            Ok(answer) => findings.extend(progress(seen, answer, committed, is_on_trial(cluster, seen))),
            Err(Silence::Sick(_)) => {}
            // It may run in the other cluster, so neither a start nor a removal helps.
            Err(_) if yields || second.contains(&seen.name()) => {}
            Err(reason) if cluster.runs(seen) => findings.push(not_reached(cluster, seen, reason)),
            Err(reason) if seen.member.name.is_empty() => findings.push(Finding::new(
                Severity::Warning,
                "not-started",
                seen.name(),
                format!("the member was added but has not started: {reason}"),
                format!(
                    "start it with --initial-cluster-state=existing{}",
                    removal(seen).map(|command| format!(", or: {command}")).unwrap_or_default()
                ),
            )),
            Err(_) if !has_joined => findings.push(Finding::new(
                Severity::Error,
                "unreachable",
                seen.name(),
                "the member has never joined the cluster",
                "start it. If it runs, the others refuse its connection: search its log and theirs for \"rejected\", \
                 \"certificate\" and \"cluster ID mismatch\", and check port 2380 between the machines",
            )),
            Err(reason) => findings.push(Finding::new(
                Severity::Error,
                "unreachable",
                seen.name(),
                format!("the member does not answer: {reason}"),
                connection::specific_remedy(reason).map_or_else(|| format!(
                    "{start}. If its machine or data is lost for good: {}",
                    removal(seen).unwrap_or_else(|| {
                        match committed {
                            Some(_) => "first see \"Members with different data\" in docs/emergencies.md",
                            None => "restore a backup, see \"No quorum\" in docs/troubleshooting.md",
                        }.to_owned()
                    })
                ), str::to_owned),
            )),
        }
    }
    findings
}

/// The finding for a member that is connected to a peer, and does not answer here. A member serves only after it has had a leader.
fn not_reached(cluster: &Cluster, seen: &Seen, reason: &Silence) -> Finding {
    let mut leaders = cluster.answers().filter(|(it, answer)| answer.status.leader == it.member.id);
    let (state, remedy) = match leaders.find(|(leader, _)| leader.is_connected_to(seen) == Some(false)) {
        Some((leader, _)) => {
            (format!("runs without a connection to the leader {}, and", leader.name()), CHECK_LINK)
        }
        None => (
            "is connected to the others, but".to_owned(),
            "add an address that reaches it to --endpoints; otherwise check its --advertise-client-urls and the firewall. \
             If it has not finished its start, its log names the cause, such as a full disk",
        ),
    };
    let fact = format!("the member {state} was not checked, because it does not answer here: {reason}");
    let remedy = connection::specific_remedy(reason).unwrap_or(remedy);
    Finding::new(Severity::Warning, "not-reached", seen.name(), fact, remedy)
}

/// Whether a member has `--auto-join`.
fn follows_list(cluster: &Cluster) -> bool {
    cluster.members.iter().filter_map(Seen::metrics).any(|it| it.value("stanchion_auto_join") == Some(1.0))
}

fn voters(cluster: &Cluster) -> Option<Finding> {
    let voters = cluster.members.iter().filter(|seen| !seen.member.is_learner).count();
    // A learner is the next voter, and has a finding of its own.
    let has_learner = cluster.members.iter().any(|seen| seen.member.is_learner);
    let scheme = scheme(cluster.members.iter().flat_map(|seen| &seen.member.peer_ur_ls));
    let remedy = if follows_list(cluster) {
        "the cluster follows its list of members (--auto-join): start each listed member, or give all a list with one more \
         or one less; see \"Change the size\" in docs/membership.md"
            .to_owned()
    } else if cluster.members.iter().all(|seen| cluster.runs(seen)) {
        format!("stanchion ctl member add NAME --learner --peer-urls={scheme}://HOST:2380")
    } else {
        "start or remove the missing members first: until then, the cluster may refuse a new one".to_owned()
    };
    (voters > 0 && voters % 2 == 0 && !has_learner).then(|| {
        Finding::new(
            Severity::Warning,
            "even-voters",
            "cluster",
            format!(
                "{voters} members vote; a cluster of {voters} survives the loss of {}, the same as one of {}",
                (voters - 1) / 2,
                voters - 1
            ),
            remedy,
        )
    })
}

/// Reports a member that serves alone although its `--initial-cluster` lists others.
fn ignored_members(cluster: &Cluster) -> Option<Finding> {
    let [seen] = cluster.members.as_slice() else { return None };
    let ignored = seen.metrics()?.by_label("stanchion_initial_cluster_ignored_member", "name");
    let names: Vec<&str> = ignored.map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| {
        Finding::new(
            Severity::Warning,
            "initial-cluster",
            seen.name(),
            format!(
                "--initial-cluster lists {}, but the data directory belongs to a cluster with only this member",
                names.join(" and ")
            ),
            "to form the listed cluster, start each member on an empty --data-dir; to keep this data, add each of the others: \
             stanchion ctl member add NAME --learner --peer-urls=URL",
        )
    })
}

fn versions(cluster: &Cluster) -> Option<Finding> {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (seen, answer) in cluster.answers().filter(|(seen, _)| !is_on_trial(cluster, seen)) {
        versions.entry(&answer.status.version).or_default().push(seen.name());
    }
    (versions.len() > 1).then(|| {
        let list = versions.iter().map(|(version, names)| format!("{version} on {}", names.join(" and ")));
        Finding::new(
            Severity::Warning,
            "mixed-versions",
            "cluster",
            format!("members run different versions: {}", list.collect::<Vec<_>>().join(", ")),
            if has_etcd(cluster) {
                "finish the upgrade or the migration (docs/migration.md), one member after the other"
            } else {
                "install the newest version on all members, then on one after the other: systemctl restart stanchion"
            },
        )
    })
}

/// Whether a member runs Stanchion or etcd. This is unknown without its metrics.
fn runs_stanchion(seen: &Seen) -> Option<bool> {
    Some(seen.metrics()?.value("stanchion_disk_free_bytes").is_some())
}

fn has_etcd(cluster: &Cluster) -> bool {
    cluster.members.iter().any(|seen| runs_stanchion(seen) == Some(false))
}

/// Whether a member is a learner that runs Stanchion next to voters of etcd. During a migration, a learner that would make the
/// number of voters odd is the next voter instead.
fn is_on_trial(cluster: &Cluster, seen: &Seen) -> bool {
    let voters: Vec<_> =
        cluster.members.iter().filter(|seen| !seen.member.is_learner).map(runs_stanchion).collect();
    let (etcd, stanchion) = (voters.contains(&Some(false)), voters.contains(&Some(true)));
    seen.member.is_learner
        && match runs_stanchion(seen) {
            Some(false) => false,
            _ if stanchion => etcd && voters.len() % 2 == 1,
            own => etcd || own.is_some(),
        }
}

/// Returns the scheme of the first URL, which a new URL of the same kind needs too.
fn scheme<'a>(mut urls: impl Iterator<Item = &'a String>) -> &'static str {
    if urls.next().is_some_and(|url| url.starts_with("https")) { "https" } else { "http" }
}

fn urls(seen: &Seen, spans_machines: bool) -> Vec<Finding> {
    let member = &seen.member;
    let scheme = scheme(member.client_ur_ls.iter());
    let advertise = format!("restart the member with --advertise-client-urls={scheme}://HOST:2379");
    let warning =
        |fact: String| Finding::new(Severity::Warning, "client-urls", seen.name(), fact, &advertise);
    if member.client_ur_ls.is_empty() && !member.name.is_empty() {
        return vec![warning("the member advertises no client URL, so clients cannot find it".to_owned())];
    }
    let bad = member.client_ur_ls.iter().filter_map(|url| {
        if is_unspecified(url) {
            Some(warning(format!("the member advertises {url}, which no client can connect to")))
        } else if spans_machines && is_local(url) {
            Some(warning(format!("the member advertises {url}, which only its own machine reaches")))
        } else {
            None
        }
    });
    bad.collect()
}

/// Checks the replication progress of a member. `committed` is the commit index of the leader.
fn progress(seen: &Seen, answer: &Answer, committed: Option<u64>, is_on_trial: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let status = &answer.status;
    if status.leader == 0 && seen.sickness().is_none() {
        findings.push(Finding::new(
            Severity::Error,
            "no-leader",
            seen.name(),
            "the member knows no leader, so it serves neither writes nor linearizable reads",
            "start the other members, and check port 2380 between the machines: nc -zv HOST 2380",
        ));
    }
    let behind = committed.unwrap_or_default().saturating_sub(status.raft_index);
    let waiting = status.raft_index.saturating_sub(status.raft_applied_index);
    let watch = "stanchion ctl endpoint status --cluster -w table";
    let is_sound = seen.sickness().is_none() && answer.condition().damage.is_none();
    // Without a leader, the progress of a learner is unknown.
    if status.is_learner && committed.is_some() && !is_on_trial && is_sound {
        let condition = if answer.metrics.is_ok() { "" } else { "unless it is on trial: " };
        let promote = format!("{condition}stanchion ctl member promote {:x}", seen.member.id);
        // Servers accept the promotion of a learner that has 90 % of the log.
        let is_ready = committed.is_some_and(|committed| status.raft_index >= committed / 10 * 9);
        findings.push(if is_ready {
            Finding::new(
                Severity::Note,
                "learner",
                seen.name(),
                "the learner has caught up, but does not vote",
                promote,
            )
        } else {
            let fact = format!("the learner is {behind} log entries behind the leader");
            Finding::new(
                Severity::Warning,
                "learner",
                seen.name(),
                fact,
                format!("wait for it ({watch}), then: {promote}"),
            )
        });
    } else if behind > LAG_MAX || waiting > LAG_MAX {
        let fact = format!("{behind} log entries behind the leader, {waiting} not applied yet");
        let remedy = format!("check the load and the disk of its machine (iostat -x 1), and watch: {watch}");
        findings.push(Finding::new(Severity::Warning, "lag", seen.name(), fact, remedy));
    }
    if is_on_trial {
        let runs = if answer.metrics.is_ok() { "runs" } else { "may run" };
        findings.push(Finding::new(
            Severity::Note,
            "trial",
            seen.name(),
            format!("this learner {runs} Stanchion and copies the data of an etcd cluster; it does not vote"),
            format!("to end the trial: stanchion ctl member remove {:x}", seen.member.id),
        ));
    }
    findings
}
