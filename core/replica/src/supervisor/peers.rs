//! The view of the peers: who answers, who is current, and what each has reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stanchion_condition::{Condition, Damage, Phase, Sickness};

use super::Latencies;
use crate::boot::Identity;
use crate::membership::auto::round_limit;
use crate::membership::replacement::called;
use crate::membership::{Cluster, Member};

/// The answer of a process to a probe. It needs only routes that etcd has, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// Whether it has passed a read barrier for this probe. It then has a quorum, and all committed entries.
    pub is_current: bool,
    /// The id of its cluster.
    pub cluster_id: u64,
    /// Its members, after the barrier.
    pub members: Cluster,
    /// Its status. `None` if it runs etcd.
    pub status: Option<PeerStatus>,
}

/// The status that a peer reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its id.
    pub member_id: u64,
    /// Whether it is the leader.
    pub leads: bool,
    /// Its commit index.
    pub committed: u64,
    /// Size of its database in bytes.
    pub size: u64,
    /// Its condition.
    pub condition: Condition,
    /// Its latencies, if it has `--avoid-sick-members`.
    pub latencies: Option<Latencies>,
}

impl PeerReport {
    pub(super) fn latencies(&self) -> Option<&Latencies> {
        self.status.as_ref()?.latencies.as_ref()
    }

    /// Whether the peer says that its condition has this property. etcd says nothing.
    pub(super) fn says(&self, property: impl Fn(&Condition) -> bool) -> bool {
        self.status.as_ref().is_some_and(|status| property(&status.condition))
    }
}

/// Whether a member in this condition has damage that it will leave to repair.
fn awaits_repair(condition: &Condition) -> bool {
    matches!(condition.damage, Some(Damage::Log | Damage::Covered | Damage::Rows | Damage::Stalled))
}

/// Whether a member in this condition votes, although it passes no read barrier.
fn only_votes(condition: &Condition) -> bool {
    condition.damage == Some(Damage::Stalled) && !condition.lacks_leader
}

/// The situation of a member that asks whether it may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence<'a> {
    /// It still votes. A peer with damage or a full disk may fail next, and does not count. Nor does one that has just `returned`.
    ///
    /// Damaged members take turns: stalled ones first, because they serve no client, and then by id. So a damaged peer with a later
    /// turn does count, if it has answered at or after `known_from`. It can then no longer act on an older state of this member.
    ///
    /// Peers in a dispute count only if this member `is_empty`. It then has no keys to give up, and their dispute cannot end
    /// without its state.
    Planned { known_from: Duration, is_stalled: bool, is_empty: bool, returned: &'a [u64] },
    /// It gives no vote and serves no client. Each peer that votes and stores entries counts.
    Ongoing,
}

/// The last answers of the peers, by URL.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// The ids of this member. A member with a damaged log may not know them.
    identity: Option<Identity>,
    /// Time for which an answer shows that a peer is current. It covers the difference between a near and a distant peer.
    validity: Duration,
    election_timeout: Duration,
    /// The time and the content of each answer. A process of another cluster counts as silent.
    answers: BTreeMap<String, (Duration, Option<PeerReport>)>,
    /// The probes under way, and whether their answers count.
    probes: BTreeMap<String, bool>,
    /// The starts of the last probe and of the last one that has ended.
    starts: BTreeMap<String, (Duration, Duration)>,
    /// The members with a connection at the last tick.
    connected: Vec<u64>,
}

impl Peers {
    pub(super) fn new(identity: Option<Identity>, election_timeout: Duration) -> Peers {
        Peers { identity, validity: 2 * round_limit(election_timeout), election_timeout, ..Peers::default() }
    }

    /// Time after a change of this member's condition by which each peer has seen it, or has stopped on older evidence.
    /// `probe_limit` is the longest time of a probe.
    pub(super) fn time_to_be_known(&self, probe_limit: Duration) -> Duration {
        // The peer's probe, the validity of its answer, and this member's probe.
        probe_limit + self.validity + probe_limit
    }

    /// Notes a probe of `url`. Returns false if one is under way.
    pub(super) fn begin_probe(&mut self, url: &str) -> bool {
        !self.probes.contains_key(url) && self.probes.insert(url.to_owned(), true).is_none()
    }

    pub(super) fn time_probe(&mut self, now: Duration, url: &str) {
        self.starts.entry(url.to_owned()).or_default().0 = now;
    }

    /// The start of the probe that has brought the last answer from `url`.
    pub(super) fn asked(&self, url: &str) -> Option<Duration> {
        self.starts.get(url).map(|(_, ended)| *ended)
    }

    /// Takes the answer to a probe.
    pub(super) fn record(&mut self, now: Duration, url: &str, report: Option<PeerReport>) {
        let counts = self.probes.remove(url).unwrap_or_else(|| panic!("{url} answers without a probe"));
        let is_ours = |it: &PeerReport| self.identity.is_none_or(|own| own.cluster_id == it.cluster_id);
        if let Some((last, ended)) = self.starts.get_mut(url) {
            *ended = *last;
        }
        if counts {
            self.answers.insert(url.to_owned(), (now, report.filter(is_ours)));
        }
    }

    /// Takes the present connections. A member that has lost its connection counts as silent until its next answer.
    pub(super) fn update_connections(&mut self, cluster: &Cluster, connected: &[u64]) {
        let lost = self.connected.iter().filter(|id| !connected.contains(id));
        for url in lost.filter_map(|id| cluster.member(*id)).flat_map(|member| &member.peer_urls) {
            // An answer that is under way may be from before the loss.
            if let Some(counts) = self.probes.get_mut(url) {
                *counts = false;
                self.answers.entry(url.clone()).or_default();
            }
            if let Some((_, report)) = self.answers.get_mut(url) {
                *report = None;
            }
        }
        connected.clone_into(&mut self.connected);
    }

    /// Drops all answers, also those that are under way.
    pub(super) fn forget(&mut self) {
        self.answers.clear();
        self.probes.values_mut().for_each(|counts| *counts = false);
    }

    /// The members according to the last peer that was current. A member that cannot apply entries has no other source.
    pub(super) fn members(&self) -> Option<&Cluster> {
        let reports = self.answers.values().filter_map(|(time, report)| Some((time, report.as_ref()?)));
        let newest = reports.filter(|(_, report)| report.is_current).max_by_key(|(time, _)| **time);
        newest.map(|(_, report)| &report.members)
    }

    /// The members of `cluster` without this one.
    pub(super) fn others<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Member> + use<'a> {
        let own = self.identity.map(|identity| identity.member_id);
        cluster.members().filter(move |member| Some(member.id) != own)
    }

    /// The URLs to probe: those of the other members of `cluster`, and those with a current report, whose members may be outdated.
    pub(super) fn urls(&self, cluster: &Cluster) -> BTreeSet<String> {
        let current = self.answers.iter().filter(|(_, (_, it))| it.as_ref().is_some_and(|it| it.is_current));
        self.others(cluster).flat_map(|it| &it.peer_urls).chain(current.map(|it| it.0)).cloned().collect()
    }

    /// Whether a probe of the member has ended, with or without an answer.
    pub(super) fn has_probed(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.answers.contains_key(url))
    }

    /// The last report of a member, with its URL and its time. An outdated URL may lead to another member.
    fn answer<'a>(&'a self, member: &'a Member) -> Option<(&'a str, Duration, &'a PeerReport)> {
        let answers = member.peer_urls.iter().filter_map(|url| {
            let (time, report) = self.answers.get(url)?;
            Some((url.as_str(), *time, report.as_ref()?))
        });
        let own =
            answers.filter(|(.., it)| it.status.as_ref().is_none_or(|status| status.member_id == member.id));
        own.max_by_key(|(_, time, _)| *time)
    }

    /// The last report of a member, unless it has been silent since.
    pub(super) fn report<'a>(&'a self, member: &'a Member) -> Option<&'a PeerReport> {
        self.answer(member).map(|(.., report)| report)
    }

    /// The other voters with a valid answer, each with its URL, its time and its report.
    fn answering_voters(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (&Member, &str, Duration, &PeerReport)> {
        let others = self.members().into_iter().flat_map(|cluster| self.others(cluster));
        others.filter(|member| !member.is_learner).filter_map(move |voter| {
            let (url, time, report) = self.answer(voter)?;
            (now <= time + self.validity).then_some((voter, url, time, report))
        })
    }

    /// Whether a current voter knows that members have different data.
    pub(super) fn is_disputed(&self, now: Duration) -> bool {
        self.current_voters(now).any(|(.., report)| report.says(Condition::is_disputed))
    }

    /// The other voters that are current now, each with the URL at which it has answered, and its report.
    pub(super) fn current_voters(&self, now: Duration) -> impl Iterator<Item = (&Member, &str, &PeerReport)> {
        let current = self.answering_voters(now).filter(|(.., report)| report.is_current);
        current.map(|(voter, url, _, report)| (voter, url, report))
    }

    /// The voters to which the current peer `id` reports no link. etcd reports nothing.
    pub(super) fn lost_by(&self, now: Duration, id: u64) -> Vec<u64> {
        let reports = self.current_voters(now).filter(|(voter, ..)| voter.id == id);
        let lost = reports.flat_map(|(.., report)| {
            report.members.voters().filter(move |voter| voter.id != id && !self.has_link(report, voter.id))
        });
        lost.map(|voter| voter.id).collect()
    }

    /// Whether a peer reaches the member `to`. A link counts unless the peer reports its loss.
    fn has_link(&self, report: &PeerReport, to: u64) -> bool {
        report
            .latencies()
            .is_none_or(|it| it.links.get(&to).is_some_and(|trip| *trip < self.election_timeout))
    }

    /// Whether the log of a peer hangs. It may still pass read barriers.
    fn has_hung_log(&self, report: &PeerReport) -> bool {
        report.latencies().is_some_and(|it| it.log.hangs(self.election_timeout))
            || report.says(|it| it.sickness == Some(Sickness::HungLog))
    }

    /// Whether one of these voters has links to enough others of them for a majority.
    fn can_elect(&self, cluster: &Cluster, voters: &BTreeMap<u64, &PeerReport>) -> bool {
        let reaches = |from: &u64, to: &u64| from == to || self.has_link(voters[from], *to);
        let linked = |a| voters.keys().filter(|b| reaches(a, b) && reaches(b, a)).count();
        voters.keys().any(|voter| cluster.is_majority(linked(voter)))
    }

    /// Whether this member may leave service now: a majority of the voters serves without it. A peer that stops does not count.
    ///
    /// # Errors
    /// The reason to wait, for the operator.
    pub(super) fn may_leave(&self, now: Duration, absence: Absence<'_>) -> Result<(), String> {
        let Some(cluster) = self.members() else {
            let urls: Vec<&str> = self.answers.keys().map(String::as_str).collect();
            return Err(format!("no member with a quorum answers at {}", urls.join(", ")));
        };
        let stays = |id: u64, time: Duration, report: &PeerReport| match absence {
            _ if report.says(|it| it.phase == Phase::Leaving) || self.has_hung_log(report) => false,
            Absence::Ongoing => true,
            Absence::Planned { returned, .. } if returned.contains(&id) => false,
            Absence::Planned { .. } if report.says(|it| it.has_full_disk() || it.sickness.is_some()) => false,
            Absence::Planned { is_empty: false, .. } if report.says(Condition::is_disputed) => false,
            Absence::Planned { known_from, is_stalled, .. } if report.says(awaits_repair) => {
                let its_turn = (!report.says(|it| it.damage == Some(Damage::Stalled)), id);
                time >= known_from && self.identity.is_some_and(|own| (!is_stalled, own.member_id) < its_turn)
            }
            Absence::Planned { .. } => !report.says(|it| it.damage > Some(Damage::Disputed)),
        };
        let able = self.answering_voters(now).filter(|(voter, _, time, it)| {
            (it.is_current || it.says(only_votes)) && stays(voter.id, *time, it)
        });
        let able: BTreeMap<u64, &PeerReport> = able.map(|(voter, .., report)| (voter.id, report)).collect();
        if cluster.is_majority(able.len()) {
            // Their barriers may have passed only through this member.
            return match absence == Absence::Ongoing || self.can_elect(cluster, &able) {
                true => Ok(()),
                false => Err("the other voters do not reach each other".to_owned()),
            };
        }
        let missing =
            self.others(cluster).filter(|member| !member.is_learner && !able.contains_key(&member.id));
        let names: Vec<String> = missing.map(called).collect();
        Err(match names.is_empty() {
            true => "the other voters are no majority".to_owned(),
            false => format!("no majority is sound and steady; missing: {}", names.join(", ")),
        })
    }
}
