//! The `status` command: tells on one screen whether the cluster is safe.

use serde::Serialize;
use serde_json::json;
use stanchion_client::Client;

use super::backup::Backup;
use super::print::print;
use super::refused;
use super::survey::{Cluster, Seen, Survey};
use crate::failure::{Failure, exit_code};
use crate::output::size;

/// Tell whether the cluster is safe: number of members that may still fail, leader, space and alarms
///
/// The exit code is 1 if the cluster cannot accept writes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl status")]
pub(crate) struct Status {}

pub(crate) async fn run(client: &Client, is_json: bool) -> Result<(), Failure> {
    let report = Report::new(&Survey::new(client).ask().await.map_err(refused)?);
    print(if is_json { format!("{}\n", json!(report)) } else { report.text() })?;
    if report.accepts_writes { Ok(()) } else { Err(Failure::verbatim(exit_code::ERROR, "")) }
}

#[derive(Debug, Serialize)]
struct Report {
    /// A leader is known, a majority answers, and no alarm prevents writes.
    accepts_writes: bool,
    /// Number of voting members that may fail before the cluster loses its majority.
    may_fail: usize,
    voters: usize,
    /// Voting members that do not answer, or do not know the leader.
    failed: Vec<String>,
    leader: Option<String>,
    alarms: Vec<String>,
    members: Vec<Line>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
}

#[derive(Debug, Default, Serialize)]
struct Line {
    name: String,
    /// `leader`, `follower`, `learner`, `no leader` or `down`.
    role: &'static str,
    version: String,
    db_bytes: i64,
    quota_bytes: i64,
    /// Reason why the member does not answer.
    error: Option<String>,
}

impl Line {
    fn new(seen: &Seen) -> Line {
        let line = Line { name: seen.name(), role: seen.role(), ..Line::default() };
        let status = match &seen.answer {
            Ok(answer) => &answer.status,
            Err(reason) => return Line { error: Some(reason.clone()), ..line },
        };
        // etcd 3.5 reports the quota only in its metrics.
        let measured = seen.metrics().and_then(|metrics| metrics.value("etcd_server_quota_backend_bytes"));
        let quota_bytes = match status.db_size_quota {
            0 => measured.unwrap_or_default() as i64,
            quota => quota,
        };
        Line { version: status.version.clone(), db_bytes: status.db_size, quota_bytes, ..line }
    }

    /// Returns the used share of the quota in percent.
    fn share(&self) -> Option<f64> {
        (self.quota_bytes > 0).then(|| 100.0 * self.db_bytes as f64 / self.quota_bytes as f64)
    }
}

impl Report {
    fn new(cluster: &Cluster) -> Report {
        let members: Vec<Line> = cluster.members.iter().map(Line::new).collect();
        let votes = cluster.members.iter().zip(&members).filter(|(seen, _)| !seen.member.is_learner);
        let voters = votes.clone().count();
        let has_leader = members.iter().any(|line| !matches!(line.role, "down" | "no leader"));
        let fails = |line: &Line| line.role == "down" || line.role == "no leader" && has_leader;
        let failed: Vec<String> =
            votes.filter(|(_, line)| fails(line)).map(|(_, line)| line.name.clone()).collect();
        let majority = voters / 2 + 1;
        let answers = cluster.members.iter().filter_map(|seen| seen.answer.as_ref().ok());
        let alarms = cluster.alarms();
        let leader =
            answers.map(|answer| answer.status.leader).find(|id| *id != 0).map(|id| cluster.name(id));
        let working = voters - failed.len();
        Report {
            accepts_writes: working >= majority && leader.is_some() && alarms.is_empty(),
            may_fail: working.saturating_sub(majority),
            voters,
            failed,
            leader,
            alarms,
            members,
            backup: Backup::of(cluster),
        }
    }

    /// Returns the answer to "is the cluster safe?" as a sentence.
    fn verdict(&self) -> String {
        let failed = match self.failed.as_slice() {
            [] => format!("all {} voting members answer", self.voters),
            names => {
                format!("{} of {} voting members failed ({})", names.len(), self.voters, names.join(", "))
            }
        };
        if self.voters - self.failed.len() <= self.voters / 2 {
            return format!("DOWN: the cluster has no majority and refuses writes; {failed}");
        }
        if self.leader.is_none() {
            return format!("DOWN: the cluster has no leader and refuses writes; {failed}");
        }
        if self.alarms.iter().any(|alarm| alarm.starts_with("CORRUPT")) {
            return format!("DOWN: the cluster refuses writes because the data of members differs; {failed}");
        }
        if !self.alarms.is_empty() {
            return format!("READ-ONLY: the cluster refuses writes because of an alarm; {failed}");
        }
        match self.may_fail {
            0 if self.voters == 1 => {
                "AT RISK: the only member works, and no other one can replace it".to_owned()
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
        let width = self.members.iter().map(|line| line.name.chars().count()).max().unwrap_or_default();
        let members = self.members.iter().map(|line| {
            let rest = match &line.error {
                Some(error) => error.clone(),
                None => format!("{:8} {}", line.version, size(line.db_bytes.unsigned_abs())),
            };
            format!("{:width$}  {:9}  {rest}\n", line.name, line.role)
        });
        format!(
            "{}\n\nleader  {}\nspace   {space}\nalarms  {}\n{}\n{}",
            self.verdict(),
            or_none(self.leader.clone().unwrap_or_default()),
            or_none(self.alarms.join(", ")),
            self.backup.as_ref().map(Backup::lines).unwrap_or_default(),
            members.collect::<String>()
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use stanchion_client::proto::{Member, StatusResponse};

    use super::*;
    use crate::more::survey::Answer;

    /// Returns the verdict for members with these leaders; `None` for a member that does not answer.
    fn verdict(leaders: &[Option<u64>], alarm: &str) -> (String, bool) {
        let member = |(id, leader): (u64, &Option<u64>)| {
            let errors = if alarm.is_empty() { vec![] } else { vec![format!("memberID:1 alarm:{alarm}")] };
            let status = leader.map(|leader| StatusResponse { leader, errors, ..Default::default() });
            let answer =
                status.map(|status| Answer { endpoint: String::new(), status, metrics: Err(String::new()) });
            let member = Member { id, name: format!("m{id}"), ..Default::default() };
            Seen { member, answer: answer.ok_or_else(|| "refused".to_owned()) }
        };
        let members = (1..).zip(leaders).map(member).collect();
        let report = Report::new(&Cluster { members, unusable: Vec::new(), at: Instant::now() });
        (report.verdict(), report.accepts_writes)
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
            (&[Some(1); 3], "CORRUPT", "DOWN: the cluster refuses writes because the data", false),
            (&[Some(1)], "", "AT RISK: the only member works", true),
        ] {
            let (verdict, writes) = verdict(leaders, alarm);
            assert!(verdict.starts_with(words) && writes == accepts_writes, "{leaders:?} {alarm}: {verdict}");
        }
    }
}
