//! The `status` command: tells on one screen whether the cluster is safe.

use serde::{Serialize, Serializer};
use serde_json::json;
use stanchion_checks::backup::Backup;
use stanchion_checks::damage::Damage;
use stanchion_checks::data::different_revisions;
use stanchion_checks::rules::sickness_fact;
use stanchion_checks::standby::{REMEDY, Standby};
use stanchion_checks::survey::{Cluster, Seen, Silence, Survey};
use stanchion_checks::waits;
use stanchion_client::Client;
use stanchion_client::proto::{AlarmType, MemberListRequest};
use stanchion_member::condition::Damage::Disputed;
use stanchion_member::condition::Sickness;
use stanchion_replica::membership::auto::Wait;
use stanchion_replica::space::disk::FreeSpace;

use super::print::print;
use super::unsurveyed;
use crate::failure::{Failure, exit_code};
use crate::output::size;

/// Tell whether the cluster is safe: number of members that may still fail, leader, space and alarms
///
/// The exit code is 1 if the cluster cannot accept writes, or if a second one runs.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl status")]
pub(crate) struct Status {}

pub(crate) async fn run(client: &Client, is_json: bool) -> Result<(), Failure> {
    let mut survey = Survey::at_sound_member(client).await;
    if let Some(standbys) = Standby::at(client).await {
        return report_standbys(&standbys, is_json);
    }
    let surveyed = survey.ask().await;
    let waits = waits::ask(client, surveyed.as_ref().ok()).await;
    let cluster = match surveyed {
        Ok(cluster) => cluster,
        Err(error) => {
            let cause = waits::cause_of_silence(client).await.unwrap_or(error);
            if waits.is_empty() || matches!(cause, Silence::OnlyVotes { .. }) {
                return Err(unsurveyed(cause));
            }
            let text = format!(
                "WAITING: no process at these endpoints serves clients yet\n\n{}",
                wait_lines(&waits)
            );
            print(if is_json {
                format!("{}\n", json!({"accepts_writes": false, "waits": waits}))
            } else {
                text
            })?;
            return Err(Failure::verbatim(exit_code::ERROR, ""));
        }
    };
    let mut report = Report { waits, ..Report::new(&cluster, has_quorum(client, &cluster).await) };
    report.has_different_revisions = !different_revisions(client, &cluster).await.is_empty();
    report.damage.extend(Damage::of_silent(client, &cluster).await);
    print(if is_json { format!("{}\n", json!(report)) } else { report.text() })?;
    if report.accepts_writes && report.second_cluster.is_empty() {
        Ok(())
    } else {
        Err(Failure::verbatim(exit_code::ERROR, ""))
    }
}

fn wait_lines(waits: &[Wait]) -> String {
    waits.iter().map(|wait| format!("waits   for {wait}\n")).collect::<Vec<_>>().concat()
}

/// Tells whether a majority of the voters works. If too few of them answer here, or their leader does not, a linearizable read proves it.
async fn has_quorum(client: &Client, cluster: &Cluster) -> bool {
    let led = cluster.answers().filter(|(seen, answer)| !seen.member.is_learner && answer.status.leader != 0);
    let endpoints: Vec<&str> = led.map(|(_, answer)| answer.endpoint.as_str()).collect();
    let has_leader = cluster.answers().any(|(seen, answer)| answer.status.leader == seen.member.id);
    if has_leader && endpoints.len() > cluster.membership().voters().count() / 2 {
        return true;
    }
    let Some(Ok(client)) = endpoints.first().map(|endpoint| client.at(endpoint)) else { return false };
    client.call(&MemberListRequest { linearizable: true }).await.is_ok()
}

#[derive(Debug, Serialize)]
struct Report {
    /// A majority works and has space on its disks, and no alarm prevents writes.
    accepts_writes: bool,
    /// Number of voting members that may fail before the cluster loses its majority. Only those that answer count as sound.
    may_fail: usize,
    /// The same if all that cannot be reached are sound.
    #[serde(skip)]
    may_fail_at_best: usize,
    voters: usize,
    /// Voting members that are down, do not know the leader, or cannot write their log.
    failed: Vec<String>,
    /// Voting members that do not answer here, but are connected to the others or needed for the proven majority.
    not_reached: Vec<String>,
    /// Voting members with a full disk.
    full_disks: Vec<String>,
    /// Two voting members without a connection to each other. They count as one.
    #[serde(skip)]
    unconnected: Option<String>,
    #[serde(skip)]
    has_quorum: bool,
    /// The cluster refuses all keys in favour of a second one.
    #[serde(skip)]
    yields: bool,
    /// Members and endpoints at which a second cluster runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    second_cluster: Vec<String>,
    /// The alarm `CORRUPT` is active.
    #[serde(skip)]
    is_corrupt: bool,
    /// Each voter that runs refuses all keys.
    #[serde(skip)]
    refuses_keys: bool,
    leader: Option<String>,
    alarms: Vec<String>,
    members: Vec<Line>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    damage: Vec<Damage>,
    /// Members have applied the same log, and are at different revisions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_different_revisions: bool,
    /// Members with a file `db.disputed`, which may have the last right data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disputed_files: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits: Vec<Wait>,
}

#[derive(Debug, Default, Serialize)]
struct Line {
    name: String,
    /// `leader`, `follower`, `learner`, `no leader` or `down`. Without an answer here also `connected` or `unknown`.
    role: &'static str,
    version: String,
    db_bytes: i64,
    quota_bytes: i64,
    disk_free_bytes: Option<u64>,
    #[serde(skip)]
    space: FreeSpace,
    /// `slow-log`, `hung-log`, `hung-database` or `cut-off`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "sickness_name")]
    sickness: Option<Sickness>,
    /// Reason why the member does not answer.
    error: Option<String>,
}

fn sickness_name<S: Serializer>(sickness: &Option<Sickness>, serializer: S) -> Result<S::Ok, S::Error> {
    sickness.map(Sickness::name).serialize(serializer)
}

impl Line {
    fn new(cluster: &Cluster, seen: &Seen) -> Line {
        let line =
            Line { name: seen.name(), role: seen.role(), sickness: seen.sickness(), ..Line::default() };
        match &seen.answer {
            Ok(answer) => Line {
                version: answer.status.version.clone(),
                db_bytes: answer.status.db_size,
                quota_bytes: answer.quota().unwrap_or_default(),
                disk_free_bytes: answer.disk_free(),
                space: answer.space(),
                ..line
            },
            Err(reason) => {
                let role = if cluster.runs(seen) { "connected" } else { line.role };
                Line { error: Some(reason.to_string()), role, ..line }
            }
        }
    }

    /// Returns the used share of the quota in percent.
    fn share(&self) -> Option<f64> {
        (self.quota_bytes > 0).then(|| 100.0 * self.db_bytes as f64 / self.quota_bytes as f64)
    }
}

impl Report {
    fn new(cluster: &Cluster, has_quorum: bool) -> Report {
        let mut members: Vec<Line> = cluster.members.iter().map(|seen| Line::new(cluster, seen)).collect();
        let voters = cluster.membership().voters().count();
        let majority = voters / 2 + 1;
        let running = cluster.members.iter().filter(|seen| !seen.member.is_learner && cluster.runs(seen));
        if has_quorum && running.count() < majority {
            // Some of these members work, but no metrics tell which.
            members.iter_mut().filter(|line| line.role == "down").for_each(|line| line.role = "unknown");
        }
        let names = |is_meant: &dyn Fn(&Line) -> bool| -> Vec<String> {
            let votes = cluster.members.iter().zip(&members).filter(|(seen, _)| !seen.member.is_learner);
            votes.filter(|(_, line)| is_meant(line)).map(|(_, line)| line.name.clone()).collect()
        };
        let leader = cluster.answers().map(|(_, answer)| answer.status.leader).find(|id| *id != 0);
        let is_out = |line: &Line| matches!(line.sickness, Some(Sickness::HungLog | Sickness::CutOff));
        let fails =
            |line: &Line| line.role == "down" || line.role == "no leader" && leader.is_some() || is_out(line);
        // A member whose log hangs still answers heartbeats, and stores no write.
        let has_quorum =
            has_quorum && (names(&is_out).is_empty() || voters - names(&fails).len() >= majority);
        let with_space = names(&|line| !fails(line) && line.space != FreeSpace::Full).len();
        // A damaged member votes, but may not survive a restart.
        let damage = Damage::of(cluster);
        let is_sound = |line: &Line| {
            line.sickness != Some(Sickness::HungDatabase)
                && damage.iter().all(|it| it.is_repaired || it.member != line.name)
        };
        let sound = names(&|line| !fails(line) && line.space != FreeSpace::Full && is_sound(line)).len();
        let unconnected = cluster.unconnected_voters().map(|ids| cluster.names(&ids));
        let sound = sound.saturating_sub(usize::from(unconnected.is_some()));
        let alarms = cluster.alarms();
        let yields = cluster.answers().any(|(_, answer)| answer.condition().yields);
        let not_reached =
            names(&|line| matches!(line.role, "connected" | "unknown") && line.sickness.is_none());
        let mut answers = cluster.answers().filter(|(seen, _)| !seen.member.is_learner);
        let refuses_keys =
            not_reached.is_empty() && answers.all(|(_, answer)| answer.condition().refuses_keys());
        Report {
            accepts_writes: has_quorum
                && with_space >= majority
                && alarms.is_empty()
                && !yields
                && !refuses_keys,
            may_fail: if has_quorum { sound.saturating_sub(not_reached.len() + majority) } else { 0 },
            may_fail_at_best: sound.saturating_sub(majority),
            voters,
            failed: names(&fails),
            not_reached,
            full_disks: names(&|line| line.space == FreeSpace::Full),
            unconnected,
            has_quorum,
            yields,
            second_cluster: cluster.second_cluster(),
            is_corrupt: cluster.answers().any(|(_, answer)| answer.condition().has_alarm(AlarmType::Corrupt)),
            refuses_keys,
            leader: leader.map(|id| cluster.name(id)),
            alarms,
            members,
            backup: Backup::of(cluster),
            damage,
            disputed_files: cluster
                .members
                .iter()
                .filter(|seen| seen.has_disputed_file())
                .map(Seen::name)
                .collect(),
            has_different_revisions: false,
            waits: Vec::new(),
        }
    }

    /// Returns the known facts about the members, as the end of the verdict.
    fn details(&self) -> String {
        let counted = |names: &[String], what: &str| {
            let (count, list) = (names.len(), names.join(", "));
            (count > 0).then(|| format!("{count} of {} voting members {what} ({list})", self.voters))
        };
        let missing =
            [counted(&self.failed, "failed"), counted(&self.not_reached, "cannot be reached from here")];
        let mut details: Vec<String> = missing.into_iter().flatten().collect();
        if details.is_empty() {
            details.push(format!("all {} voting members answer", self.voters));
        }
        details.extend(self.disks());
        details
            .extend(self.unconnected.iter().map(|names| format!("{names} have no connection to each other")));
        let sick = self.members.iter().filter_map(|line| Some((&line.name, line.sickness?)));
        details.extend(sick.map(|(name, sickness)| format!("{name} {}", sickness_fact(sickness))));
        details.join("; ")
    }

    /// Returns a warning for each disk that is full or nearly so.
    fn disks(&self) -> impl Iterator<Item = String> {
        self.members.iter().filter_map(|line| match line.space {
            FreeSpace::Enough => None,
            FreeSpace::Low => Some(format!("the disk of {} has little space left", line.name)),
            FreeSpace::Full => Some(format!("the disk of {} is full", line.name)),
        })
    }

    /// Returns the answer to "is the cluster safe?" as a sentence.
    fn verdict(&self) -> String {
        let failed = self.details();
        if !self.has_quorum {
            let may_elect = self.leader.is_none() && self.voters - self.failed.len() > self.voters / 2;
            let lack = if may_elect { "leader" } else { "majority" };
            return format!("DOWN: the cluster has no {lack} and refuses writes; {failed}");
        }
        if self.yields {
            return format!(
                "DOWN: the cluster refuses all keys, because a second one has its list; {failed}"
            );
        }
        if !self.second_cluster.is_empty() {
            let places = self.second_cluster.join(" and ");
            return format!("SPLIT: clients may reach a second cluster at {places}; {failed}");
        }
        if self.is_corrupt {
            return format!("DOWN: the cluster refuses writes because of the alarm CORRUPT; {failed}");
        }
        if self.refuses_keys {
            return format!("DOWN: each member that runs is damaged and refuses all keys; {failed}");
        }
        if !self.alarms.is_empty() {
            return format!("READ-ONLY: the cluster refuses writes because of an alarm; {failed}");
        }
        if !self.accepts_writes {
            return format!(
                "READ-ONLY: the cluster refuses writes because no majority has disk space; {failed}"
            );
        }
        // A difference comes first, because it needs the operator and holds up all repairs.
        let open = self.damage.iter().filter(|damage| !damage.is_repaired);
        if let Some(damage) = open.min_by_key(|damage| !damage.is_difference()) {
            if damage.is_covering() {
                return format!("AT RISK: a volume covers the files of {}; {failed}", damage.member);
            }
            if damage.is_difference() && damage.effect == Some(Disputed) {
                return format!(
                    "AT RISK: the members have different data, as {} has noticed; {failed}",
                    damage.member
                );
            }
            let state =
                if damage.is_difference() { "differs from that of other members" } else { "is damaged" };
            return format!("AT RISK: the {} of {} {state}; {failed}", damage.part, damage.member);
        }
        if self.has_different_revisions {
            return format!(
                "AT RISK: the members have applied the same log, but their revisions differ; {failed}"
            );
        }
        if let Some(member) = self.disputed_files.first() {
            return format!("AT RISK: {member} has had other data, and keeps it as db.disputed; {failed}");
        }
        match self.may_fail {
            0 if self.voters == 1 => {
                let disks: String = self.disks().map(|warning| format!("; {warning}")).collect();
                format!("AT RISK: the only member works, and no other one can replace it{disks}")
            }
            0 if self.may_fail_at_best > 0 => {
                format!("UNKNOWN: the cluster works, but it is not known whether a member may fail; {failed}")
            }
            0 => format!("AT RISK: the cluster works, but no other member may fail; {failed}"),
            1 => format!("SAFE: one more member may fail; {failed}"),
            more => format!("SAFE: {more} more members may fail; {failed}"),
        }
    }

    fn text(&self) -> String {
        let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
        let fullest = self.members.iter().filter_map(|line| Some((line, line.share()?)));
        let fullest = fullest.max_by(|(_, a), (_, b)| a.total_cmp(b));
        let space = fullest.map_or("no quota".to_owned(), |(line, share)| {
            let [used, quota] = [line.db_bytes, line.quota_bytes].map(|bytes| size(bytes.unsigned_abs()));
            format!("{used} of {quota} used ({share:.0} %) on {}", line.name)
        });
        let tightest = self.members.iter().filter_map(|line| Some((line.disk_free_bytes?, &line.name))).min();
        let disk =
            tightest.map_or("unknown".to_owned(), |(free, name)| format!("{} free on {name}", size(free)));
        let width = self.members.iter().map(|line| line.name.chars().count()).max().unwrap_or_default();
        let members = self.members.iter().map(|line| {
            let rest = match &line.error {
                Some(error) => error.clone(),
                None => format!("{:8} {}", line.version, size(line.db_bytes.unsigned_abs())),
            };
            format!("{:width$}  {:9}  {rest}\n", line.name, line.role)
        });
        format!(
            "{}\n\nleader  {}\nspace   {space}\ndisk    {disk}\nalarms  {}\n{}{}{}\n{}",
            self.verdict(),
            or_none(self.leader.clone().unwrap_or_default()),
            or_none(self.alarms.join(", ")),
            self.backup.as_ref().map(Backup::lines).unwrap_or_default(),
            self.damage.iter().map(Damage::line).collect::<String>(),
            wait_lines(&self.waits),
            members.collect::<String>()
        )
    }
}

/// Prints the result of `status`. The command fails if a standby is late.
fn report_standbys(standbys: &[Standby], is_json: bool) -> Result<(), Failure> {
    let text = |standby: &Standby| {
        if let Some(fault) = standby.fault() {
            format!("{fault}: {}: {}\nfix: {REMEDY}\n", standby.endpoint, standby.fact())
        } else {
            format!("STANDBY: {}: {}\n", standby.endpoint, standby.fact())
        }
    };
    print(if is_json {
        format!("{}\n", json!({ "accepts_writes": false, "standbys": standbys }))
    } else {
        standbys.iter().map(text).collect::<String>()
    })?;
    if standbys.iter().any(|it| it.fault().is_some()) {
        Err(Failure::verbatim(exit_code::ERROR, ""))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use stanchion_client::proto::{Member, StatusResponse};
    use stanchion_member::refusal::DISK_RESERVE;

    use super::*;
    use stanchion_checks::metrics::Metrics;
    use stanchion_checks::survey::Answer;

    /// Returns the verdict for members with these leaders; `None` for a member that does not answer.
    fn verdict(leaders: &[Option<u64>], alarm: &str) -> (String, bool) {
        let has_quorum = leaders.iter().filter(|leader| **leader == Some(1)).count() > leaders.len() / 2;
        let report = Report::new(&cluster(leaders, alarm), has_quorum);
        (report.verdict(), report.accepts_writes)
    }

    fn cluster(leaders: &[Option<u64>], alarm: &str) -> Cluster {
        let member = |(id, leader): (u64, &Option<u64>)| {
            let errors = if alarm.is_empty() { vec![] } else { vec![format!("memberID:1 alarm:{alarm}")] };
            let status = leader.map(|leader| StatusResponse { leader, errors, ..Default::default() });
            let answer =
                status.map(|status| Answer { endpoint: String::new(), status, metrics: Err(String::new()) });
            let member = Member { id, name: format!("m{id}"), ..Default::default() };
            Seen { member, answer: answer.ok_or(Silence::Other("refused")) }
        };
        let members = (1..).zip(leaders).map(member).collect();
        Cluster { members, unusable: Vec::new(), at: Instant::now() }
    }

    #[test]
    fn damaged_members_are_no_spares_and_may_leave_no_keys() {
        use stanchion_member::condition::{Condition, Damage, to_errors};
        for (stalled, words) in
            [(1, "AT RISK: the database of m1 is damaged"), (2, "DOWN: each member that runs")]
        {
            let mut cluster = cluster(&[Some(1), Some(1), None], "");
            for seen in &mut cluster.members[..stalled] {
                let condition = Condition { damage: Some(Damage::Stalled), ..Condition::default() };
                seen.answer.as_mut().unwrap().status.errors = to_errors(&condition);
            }
            let report = Report::new(&cluster, true);
            assert!(report.verdict().starts_with(words), "{}", report.verdict());
            assert_eq!(report.accepts_writes, stalled == 1);
        }
        let mut cluster = cluster(&[Some(1); 3], "");
        let condition = Condition { damage: Some(Damage::Log), ..Condition::default() };
        cluster.members[1].answer.as_mut().unwrap().status.errors = to_errors(&condition);
        assert_eq!(Report::new(&cluster, true).may_fail, 0);
    }

    #[test]
    fn the_verdict_names_a_difference_before_other_damage() {
        use stanchion_member::condition::{Condition, Damage, to_errors};
        let mut cluster = cluster(&[Some(1); 3], "");
        for (seen, damage) in cluster.members.iter_mut().zip([Damage::Log, Damage::Disputed]) {
            let condition = Condition { damage: Some(damage), ..Condition::default() };
            seen.answer.as_mut().unwrap().status.errors = to_errors(&condition);
        }
        let verdict = Report::new(&cluster, true).verdict();
        assert!(verdict.starts_with("AT RISK: the members have different data, as m2"), "{verdict}");
    }

    #[test]
    fn different_revisions_are_a_risk() {
        let report =
            Report { has_different_revisions: true, ..Report::new(&cluster(&[Some(1); 3], ""), true) };
        assert!(report.verdict().starts_with("AT RISK: the members have applied the same log"));
    }

    #[test]
    fn a_database_that_was_set_aside_in_a_dispute_is_a_risk() {
        for (files, words) in [(0, "SAFE"), (1, "AT RISK: m2 has had other data")] {
            let mut cluster = cluster(&[Some(1); 3], "");
            let metrics = Metrics::parse(&format!("stanchion_disputed_databases {files}\n"));
            cluster.members[1].answer.as_mut().unwrap().metrics = Ok(metrics);
            assert!(Report::new(&cluster, true).verdict().starts_with(words), "{words}");
        }
    }

    #[test]
    fn members_out_of_reach_are_not_called_down() {
        for (connected, has_quorum, words) in [
            // A connected member may hang, or have damage or a full disk.
            (&[2, 3][..], true, "UNKNOWN: the cluster works"),
            (
                &[2],
                true,
                "AT RISK: the cluster works, but no other member may fail; 1 of 3 voting members failed (m3)",
            ),
            (&[], true, "UNKNOWN: the cluster works"),
            (&[2, 3], false, "DOWN: the cluster has no majority"),
        ] {
            let mut cluster = cluster(&[Some(1), None, None], "");
            let peers =
                connected.iter().map(|id| format!("etcd_network_active_peers{{Remote=\"{id}\"}} 1\n"));
            cluster.members[0].answer.as_mut().unwrap().metrics =
                Ok(Metrics::parse(&peers.collect::<String>()));
            let report = Report::new(&cluster, has_quorum);
            assert!(report.verdict().starts_with(words), "{}", report.verdict());
            assert_eq!(report.accepts_writes, has_quorum);
        }
    }

    #[test]
    fn voters_with_swapped_volumes_are_not_safe() {
        let mut cluster = cluster(&[Some(1); 3], "");
        for (at, words) in [(1, "SAFE: "), (2, "AT RISK: ")] {
            cluster.members[at].answer.as_mut().unwrap().metrics =
                Ok(Metrics::parse("etcd_network_active_peers{Remote=\"1\"} 1\n"));
            let verdict = Report::new(&cluster, true).verdict();
            assert!(verdict.starts_with(words), "{verdict}");
        }
    }

    #[test]
    fn a_member_with_a_full_disk_counts_as_about_to_fail() {
        let mut cluster = cluster(&[Some(1); 3], "");
        for (at, words) in [(0, "AT RISK: "), (1, "READ-ONLY: ")] {
            cluster.members[at]
                .answer
                .as_mut()
                .unwrap()
                .status
                .errors
                .push(DISK_RESERVE.message.into_owned());
            let verdict = Report::new(&cluster, true).verdict();
            assert!(verdict.starts_with(words) && verdict.contains("the disk of m1 is full"), "{verdict}");
        }
    }

    #[test]
    fn the_verdict_tells_how_many_members_may_fail() {
        for (leaders, alarm, words, accepts_writes) in [
            (&[Some(1); 5][..], "", "SAFE: 2 more members may fail; all 5 voting members answer", true),
            (&[Some(1); 3], "", "SAFE: one more member may fail", true),
            (
                &[Some(1), Some(1), None],
                "",
                "AT RISK: the cluster works, but no other member may fail; 1 of 3",
                true,
            ),
            (&[Some(1), Some(1), Some(0)], "", "AT RISK: ", true),
            (
                &[Some(0), None, None],
                "",
                "DOWN: the cluster has no majority and refuses writes; 2 of 3",
                false,
            ),
            (&[Some(0); 3], "", "DOWN: the cluster has no leader", false),
            (&[Some(1); 3], "NOSPACE", "READ-ONLY: ", false),
            (
                &[Some(1); 3],
                "CORRUPT",
                "DOWN: the cluster refuses writes because of the alarm CORRUPT",
                false,
            ),
            (&[Some(1)], "", "AT RISK: the only member works", true),
        ] {
            let (verdict, writes) = verdict(leaders, alarm);
            assert!(verdict.starts_with(words) && writes == accepts_writes, "{leaders:?} {alarm}: {verdict}");
        }
    }
}
