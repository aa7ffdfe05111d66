//! Checks for members that run with a bad disk or link now. The checks in `measurements` look at the time since the start.

use std::collections::BTreeMap;
use std::time::Duration;

use stanchion_member::condition::Sickness;

use super::finding::{Finding, Severity};
use crate::survey::{Cluster, Seen};

/// Latency of a link, in seconds, from which its member is distant: a quarter of the default election timeout.
const DISTANT: f64 = 0.25;
/// Latency from which a link counts as cut.
const CUT: f64 = 2.0;
pub(super) const CHECK_LINK: &str =
    "check the MTU and port 2380 between the machines, in both directions: nc -zv HOST 2380";

/// Describes a sickness, as the end of a sentence about the member.
pub fn sickness_fact(sickness: Sickness) -> &'static str {
    match sickness {
        Sickness::SlowLog => "syncs its log much more slowly than the others",
        Sickness::HungLog => "waits for the disk of its log, which does not answer",
        Sickness::HungDatabase => "waits for the disk of its database, which hangs or is too slow",
        Sickness::CutOff => "does not reach the leader that the others have",
    }
}

pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let of_member = |seen| {
        sick(seen)
            .into_iter()
            .chain(distant(cluster, seen).or_else(|| slow_link(cluster, seen)))
            .chain(cut(cluster, seen))
    };
    cluster.members.iter().flat_map(of_member).collect()
}

/// Finds the members that get the leader's entries late, although their links pass pings.
pub(super) fn slow_readers(cluster: &Cluster, times: &BTreeMap<u64, Duration>) -> Vec<Finding> {
    let finding = |seen: &Seen| {
        let (own, best) = (*times.get(&seen.member.id)?, *times.values().min()?);
        (own.as_secs_f64() >= DISTANT && best < own / 4 && distant(cluster, seen).is_none()).then(|| {
            let fact = format!("reads at the member take at least {} ms, and {} ms at another one", own.as_millis(), best.as_millis());
            let remedy = "check its load, and the loss and bandwidth of its link to the leader (mtr HOST); until then, take it out \
                          of the endpoints of clients";
            Finding::new(Severity::Warning, "slow-peer", seen.name(), fact, remedy)
        })
    };
    cluster.members.iter().filter_map(finding).collect()
}

fn sick(seen: &Seen) -> Option<Finding> {
    let sickness = seen.sickness()?;
    let severity = if sickness == Sickness::SlowLog { Severity::Warning } else { Severity::Error };
    let remedy = match sickness {
        Sickness::CutOff => CHECK_LINK,
        _ => "check that disk on its machine (iostat -x 1, dmesg); the member returns by itself",
    };
    Some(Finding::new(
        severity,
        "sick",
        seen.name(),
        format!("the member {}", sickness_fact(sickness)),
        remedy,
    ))
}

/// The latencies from a member to the others that answer here, in seconds.
fn links<'a>(cluster: &'a Cluster, from: &'a Seen) -> impl Iterator<Item = (&'a Seen, f64)> {
    cluster.answers().filter_map(|(to, _)| {
        let mut all = from.metrics()?.by_label("stanchion_peer_latency_seconds", "To");
        all.find(|(id, _)| u64::from_str_radix(id, 16) == Ok(to.member.id)).map(|(_, time)| (to, time))
    })
}

fn distant(cluster: &Cluster, seen: &Seen) -> Option<Finding> {
    let nearest = |seen| links(cluster, seen).map(|(_, time)| time).min_by(f64::total_cmp);
    let (own, best) = (nearest(seen)?, cluster.members.iter().filter_map(nearest).min_by(f64::total_cmp)?);
    ((DISTANT..CUT).contains(&own) && best < own / 4.0).then(|| {
        let fact = format!("the member is {:.0} ms away from the others, and its clients wait as long", own * 1e3);
        let remedy = "measure the network of its machine (ping HOST); until then, remove it from the endpoints of clients";
        Finding::new(Severity::Warning, "slow-peer", seen.name(), fact, remedy)
    })
}

/// Finds a link that both ends measure as much slower than the way through a third member.
fn slow_link(cluster: &Cluster, seen: &Seen) -> Option<Finding> {
    let between =
        |from, to: &Seen| links(cluster, from).find(|(it, _)| it.member.id == to.member.id).map(|it| it.1);
    links(cluster, seen).find_map(|(to, time)| {
        let time = time.min(between(to, seen)?);
        let mut detours = links(cluster, seen).filter_map(|(third, first)| Some(first + between(third, to)?));
        ((DISTANT..CUT).contains(&time) && detours.any(|detour| detour < time / 4.0)).then(|| {
            let fact = format!("the link from the member to {} takes {:.0} ms", to.name(), time * 1e3);
            Finding::new(
                Severity::Warning,
                "slow-peer",
                seen.name(),
                fact,
                "measure the route between the two machines: mtr HOST",
            )
        })
    })
}

fn cut(cluster: &Cluster, seen: &Seen) -> Option<Finding> {
    let lost: Vec<u64> =
        links(cluster, seen).filter(|(_, time)| *time >= CUT).map(|(to, _)| to.member.id).collect();
    (!lost.is_empty()).then(|| {
        let fact = format!("the member gets no answer from {} on the peer port", cluster.names(&lost));
        Finding::new(Severity::Warning, "cut-link", seen.name(), fact, CHECK_LINK)
    })
}
