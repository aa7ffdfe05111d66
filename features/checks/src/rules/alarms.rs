//! Checks of the alarms and of the members' data.
//!
//! An alarm may name a sound member: a leader that runs etcd blames each member that differs from it. So only the comparison
//! of hashes leads to the advice to remove a member.

use std::collections::BTreeSet;

use stanchion_replica::corruption::Compared;

use super::access;
use super::finding::{Finding, Severity};
use crate::data::{Data, is_verified, runs_etcd};
use crate::survey::{Cluster, Seen};
use crate::text::shell_word;

const DISARM: &str = "stanchion ctl alarm disarm";

/// `data` is `None` if the members were not compared.
pub(super) fn check(cluster: &Cluster, data: Option<&Data>) -> Vec<Finding> {
    let raised: BTreeSet<(u64, &str)> = cluster.answers().flat_map(|(_, answer)| answer.alarms()).collect();
    let is_corrupt = raised.iter().any(|(_, alarm)| *alarm == "CORRUPT");
    let finding = |(id, alarm): (u64, &str)| {
        let (fact, remedy) = match alarm {
            "NOSPACE" => no_space(cluster, id, is_corrupt),
            "CORRUPT" => corrupt(cluster, id, data),
            other => (format!("alarm {other}"), "stanchion ctl alarm list".to_owned()),
        };
        let subject = if id == 0 { "cluster".to_owned() } else { cluster.name(id) };
        Finding::new(Severity::Error, "alarm", subject, fact, remedy)
    };
    let alarms = raised.into_iter().map(finding);
    alarms.chain(data.into_iter().flat_map(|data| differences(cluster, data))).collect()
}

fn no_space(cluster: &Cluster, id: u64, is_corrupt: bool) -> (String, String) {
    let fact = |cause: &str| format!("alarm NOSPACE: {cause}, and the cluster refuses writes");
    if cluster.members.iter().any(|seen| seen.member.id == id && seen.has_full_disk()) {
        return (
            fact("the disk is full"),
            "free space on the disk; the alarm then ends by itself".to_owned(),
        );
    }
    let quota = fact("the database has reached its quota");
    if is_corrupt {
        return (quota, "repair the alarm CORRUPT first, which refuses compactions".to_owned());
    }
    let headers = cluster.answers().filter_map(|(_, answer)| answer.status.header);
    let revision = headers.map(|header| header.revision).max().unwrap_or_default();
    // Each command runs even if the one before fails: after an interrupted repair, or at a learner that runs etcd.
    let freeing =
        format!("stanchion ctl compact {revision}; stanchion ctl defrag {}; {DISARM}", at(cluster, |_| true));
    let has_space = cluster
        .answers()
        .all(|(_, answer)| answer.quota().is_some_and(|quota| answer.status.db_size < quota / 2));
    let is_silent = cluster.members.iter().any(|seen| seen.member.id == id && seen.answer.is_err());
    let is_below_quota = cluster
        .answers()
        .all(|(_, answer)| answer.quota().is_some_and(|quota| answer.status.db_size < quota / 10 * 9));
    if is_silent && is_below_quota {
        (
            fact("the member does not answer, so it is unknown whether its disk or its database is full"),
            format!("{DISARM} # then check the free space on its disk, and start it"),
        )
    } else if has_space {
        (
            fact("the database has space now, but the alarm is active"),
            format!("{DISARM} # only if it returns: {freeing}"),
        )
    } else {
        let silent =
            cluster.members.iter().filter(|seen| seen.answer.is_err() && !seen.member.name.is_empty());
        let later: String =
            silent.map(|seen| format!("defragment {} too when it answers; ", seen.name())).collect();
        (
            quota,
            format!(
                "{freeing} # {later}if the database stays full, delete keys or raise --quota-backend-bytes"
            ),
        )
    }
}

fn corrupt(cluster: &Cluster, id: u64, data: Option<&Data>) -> (String, String) {
    let fact = |cause: &str| format!("alarm CORRUPT: {cause}, and the cluster refuses writes");
    let unknown = fact("the data of members differs");
    let Some(data) = data else {
        return (
            unknown,
            "compare the data of the members before you remove one: stanchion ctl doctor".to_owned(),
        );
    };
    let is_compared = |seen: &Seen| data.hashes.contains_key(&seen.member.id);
    let is_needed = |seen: &&Seen| !seen.member.is_learner || seen.member.id == id;
    match &data.compared {
        Compared::Minority(ids) if ids.contains(&id) => {
            (fact("the data of this member differs from that of the majority"), removal(cluster, ids))
        }
        Compared::Minority(ids) => {
            let cause = format!("the wrong data is that of {}", cluster.names(ids));
            (fact(&cause), removal(cluster, ids))
        }
        Compared::NoMajority => (unknown, NO_MAJORITY.to_owned()),
        Compared::Incomplete if !cluster.members.iter().filter(is_needed).all(is_compared) => (
            unknown,
            "not all members were compared: fix the other findings, then run this command again".to_owned(),
        ),
        Compared::Same | Compared::Incomplete => {
            (fact("the data of the members is equal now, but the alarm is active"), DISARM.to_owned())
        }
    }
}

const NO_MAJORITY: &str = "remove no member, because it may have the right data. Start the missing members and run this \
                           command again; if none is missing, see \"Members with different data\" in docs/emergencies.md";

fn differences(cluster: &Cluster, data: &Data) -> Vec<Finding> {
    let revision = data.revision;
    let mut findings = Vec::new();
    for id in data.damaged() {
        let fact =
            format!("the data of this member differs from that of the majority at revision {revision}");
        let remedy = removal(cluster, data.damaged());
        findings.push(Finding::new(Severity::Error, "data", cluster.name(*id), fact, remedy));
    }
    // The rule for damage reports a dispute that the hashes do not show.
    let differs = !data.revisions.is_empty() || data.hashes.values().min() != data.hashes.values().max();
    if data.compared == Compared::NoMajority && differs {
        let list = |values: Vec<(u64, String)>| {
            values
                .iter()
                .map(|(id, value)| format!("{} has {value}", cluster.name(*id)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let fact = if data.revisions.is_empty() {
            let hashes = list(data.hashes.iter().map(|(id, hash)| (*id, hash.to_string())).collect());
            format!("the data differs at revision {revision}, and no majority can decide: {hashes}")
        } else {
            let revisions =
                list(data.revisions.iter().map(|(id, it)| (*id, format!("revision {it}"))).collect());
            format!("the members have applied the same log, but their data differs: {revisions}")
        };
        findings.push(Finding::new(Severity::Error, "data", "cluster", fact, NO_MAJORITY));
    }
    for (id, error) in &data.skipped {
        let (what, subject) = ("its data was not compared", cluster.name(*id));
        findings.push(match error {
            Some(error) => Finding { subject, ..access::unchecked(what, error) },
            None => {
                let fact = format!("{what}: it has another revision or compact revision");
                Finding::new(Severity::Note, access::NOT_CHECKED, subject, fact, access::RETRY)
            }
        });
    }
    findings.extend(only_keys(cluster));
    findings
}

/// Names the members of a mixed cluster that offer only the hash of their keys.
fn only_keys(cluster: &Cluster) -> Option<Finding> {
    let ids: Vec<u64> =
        cluster.answers().filter(|(_, it)| runs_etcd(it)).map(|(seen, _)| seen.member.id).collect();
    let is_mixed = cluster.answers().any(|(_, it)| is_verified(it).is_some());
    (is_mixed && !ids.is_empty()).then(|| {
        let fact = format!(
            "users, roles and leases were not compared with {}, because etcd offers only its keys",
            cluster.names(&ids)
        );
        let remedy = "none; each member compares them as soon as it runs Stanchion";
        Finding::new(Severity::Note, access::NOT_CHECKED, "cluster", fact, remedy)
    })
}

/// Returns the repair of damaged members. A removed member stops, so the commands go to the others.
fn removal(cluster: &Cluster, damaged: &[u64]) -> String {
    let sound = at(cluster, |seen| !seen.member.is_learner && !damaged.contains(&seen.member.id));
    let removals: String =
        damaged.iter().map(|id| format!("stanchion ctl member remove {id:x} {sound} && ")).collect();
    let has_learner =
        cluster.members.iter().any(|seen| seen.member.is_learner && damaged.contains(&seen.member.id));
    let role = if has_learner { " (a learner with --learner)" } else { "" };
    format!(
        "a majority can be wrong, so keep a snapshot of each side, and compare them with stanchion util snapshot diff. If \
         the majority is right, add {} again without data{role}, after: {removals}{DISARM} {sound}",
        cluster.names(damaged)
    )
}

/// Returns the flag for the endpoints at which the selected members have answered.
fn at(cluster: &Cluster, is_selected: impl Fn(&Seen) -> bool) -> String {
    let selected = cluster.answers().filter(|(seen, _)| is_selected(seen));
    let endpoints: Vec<&str> = selected.map(|(_, answer)| answer.endpoint.as_str()).collect();
    format!("--endpoints={}", shell_word(&endpoints.join(",")))
}
