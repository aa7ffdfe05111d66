//! Condition of the continuous backup, from the metrics of the members. `status` and `doctor` show it.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;
use stanchion_backup::archiver::Refusal;

use crate::survey::{Cluster, Seen};

/// Age of the newest restorable state from which the backup is late, in seconds. The alert has the same limit.
pub(crate) const LATE_SECONDS: u64 = 60;
const ARCHIVED: &str = "stanchion_backup_archived_timestamp_seconds";
const ELSEWHERE: &str = "stanchion_backup_elsewhere";
const STARTED: &str = "process_start_time_seconds";
const REFUSED: &str = "stanchion_backup_refused";

/// Condition of a cluster's backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backup {
    /// Age of the newest state that a leader has verified as restorable. `None` without such a state.
    pub age_seconds: Option<u64>,
    /// Why the backup lacks writes.
    pub problem: Option<String>,
    /// The remedy for the problem.
    pub remedy: Option<&'static str>,
    /// The only problem is that a new leader has not verified the archive yet.
    #[serde(skip)]
    pub is_pending: bool,
    /// Members that archive nothing while they lead.
    pub members_without: Vec<String>,
    /// Followers that do not find the writes of a working backup in their own target. If they are the majority, the leader has the problem.
    pub members_elsewhere: Vec<String>,
}

impl Backup {
    /// Returns `None` if no member that answers has a backup.
    pub fn of(cluster: &Cluster) -> Option<Backup> {
        Backup::at(cluster, SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64())
    }

    /// `now` is the Unix time in seconds.
    fn at(cluster: &Cluster, now: f64) -> Option<Backup> {
        let archived = |seen: &Seen| Some(seen.metrics()?.value(ARCHIVED).unwrap_or(0.0));
        let has_backup = |seen: &&Seen| archived(seen).is_some_and(|time| time > 0.0);
        let with: Vec<&Seen> = cluster.members.iter().filter(has_backup).collect();
        // A former leader knows nothing about later damage.
        let leader = with.iter().find(|seen| seen.role() == "leader");
        let witness =
            leader.or_else(|| with.iter().max_by_key(|seen| archived(seen).map(|time| time as u64)))?;
        let metrics = witness.metrics()?;
        let verified = archived(witness).filter(|time| *time > 1.0);
        let age_seconds = verified.map(|time| (now + metrics.clock_ahead.unwrap_or(0.0) - time) as u64);
        let is_set = |refusal: &Refusal| metrics.sum(REFUSED, ("reason", refusal.word())) > Some(0.0);
        let without: Vec<&Seen> = cluster.members.iter().filter(|seen| archived(seen) == Some(0.0)).collect();
        // A start or the last verified state of a member shows that the leader may be new.
        let is_recent = |seen: &&Seen| {
            let Some(metrics) = seen.metrics() else { return false };
            let now = now + metrics.clock_ahead.unwrap_or(0.0);
            let mut times = [STARTED, ARCHIVED].into_iter().filter_map(|name| metrics.value(name));
            times.any(|time| (now - time).abs() <= LATE_SECONDS as f64)
        };
        let mut is_pending = false;
        let mut trouble = if let Some(refusal) = Refusal::ALL.into_iter().find(is_set) {
            Some((format!("nothing is archived: {}", refusal.fact()), refusal.remedy()))
        } else if let Some(leader) = without.iter().find(|seen| seen.role() == "leader") {
            let remedy = "set --backup-to on all members; until then, move the leadership to one that has it";
            Some((format!("nothing is archived: the leader {} has no --backup-to", leader.name()), remedy))
        } else {
            let remedy = "check the target of --backup-to: space, permissions and network; the leader's log has the error";
            match age_seconds {
                // Only a leader reads the archive back.
                None if leader.is_none() => {
                    let remedy = "check the archive itself with `stanchion util backup verify`";
                    Some(("no leader answers, so the state of the archive is unknown".to_owned(), remedy))
                }
                None => {
                    is_pending = with.iter().any(is_recent);
                    let remedy = "after a start, repeat this in a minute. If it lasts, check the target of --backup-to: \
                                  space, permissions and network; the leader's log has the error";
                    let problem =
                        "the archive has no verified state: the leader has just begun, or cannot write to it";
                    Some((problem.to_owned(), remedy))
                }
                Some(age) => (age > LATE_SECONDS).then(|| ("the backup is late".to_owned(), remedy)),
            }
        };
        let is_elsewhere =
            |seen: &&&Seen| seen.metrics().and_then(|metrics| metrics.value(ELSEWHERE)) == Some(1.0);
        let mut elsewhere: Vec<String> = with.iter().filter(is_elsewhere).map(|seen| seen.name()).collect();
        elsewhere.retain(|_| leader.is_some() && trouble.is_none());
        if let Some(leader) = leader.filter(|_| 2 * elsewhere.len() >= with.len().max(1)) {
            // Without a majority, each side may be the wrong one.
            let is_tie = 2 * elsewhere.len() == with.len();
            elsewhere.retain(|_| is_tie);
            let others = if is_tie { "half of the members have" } else { "the majority has" };
            let problem = format!("the leader {} writes to another archive than {others}", leader.name());
            let remedy = "compare its --backup-to, mount, keys and credentials with theirs; until then, move the leadership";
            trouble = Some((problem, remedy));
        }
        let (problem, remedy) = trouble.unzip();
        Some(Backup {
            members_elsewhere: elsewhere,
            age_seconds,
            is_pending,
            problem,
            remedy,
            members_without: without.into_iter().map(Seen::name).collect(),
        })
    }

    /// Problem and age as one sentence.
    pub fn fact(&self) -> String {
        let age = self.age_seconds.map(|age| format!("the newest restorable state is {age} s old"));
        self.problem.iter().cloned().chain(age).collect::<Vec<_>>().join("; ")
    }

    /// The lines of `status`.
    pub fn lines(&self) -> String {
        let remedy = self.remedy.map(|remedy| format!("        fix: {remedy}\n"));
        let elsewhere =
            |name| format!("        {name} does not find this backup at its --backup-to, or lacks its key\n");
        let elsewhere: String = self.members_elsewhere.iter().map(elsewhere).collect();
        format!("backup  {}\n{}{elsewhere}", self.fact(), remedy.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use stanchion_client::proto::{Member, StatusResponse};

    use super::*;
    use crate::metrics::Metrics;
    use crate::survey::Answer;

    /// The lines at the time 1000 for members with these metrics. The first one leads.
    fn lines(pages: &[&str]) -> Option<String> {
        lines_with(1, pages)
    }

    fn lines_with(leader: u64, pages: &[&str]) -> Option<String> {
        backup(leader, pages).map(|it| it.lines())
    }

    fn backup(leader: u64, pages: &[&str]) -> Option<Backup> {
        let member = |(id, page): (u64, &&str)| {
            let status = StatusResponse { leader, ..Default::default() };
            let metrics = Ok(Metrics::parse(&format!("{ARCHIVED} {page}")));
            let member = Member { id, name: format!("m{id}"), ..Default::default() };
            Seen { member, answer: Ok(Answer { endpoint: String::new(), status, metrics }) }
        };
        let members = (1..).zip(pages).map(member).collect();
        Backup::at(&Cluster { members, unusable: Vec::new(), at: Instant::now() }, 1000.0)
    }

    #[test]
    fn a_new_leader_has_a_minute_to_verify_the_archive() {
        for (pages, is_pending) in [
            (["1", "1\nprocess_start_time_seconds 990"], true),
            (["1", "990"], true),
            (["1\nprocess_start_time_seconds 900", "930"], false),
            (["1\nstanchion_backup_refused{reason=\"key\"} 1", "990"], false),
        ] {
            assert_eq!(backup(1, &pages).unwrap().is_pending, is_pending, "{pages:?}");
        }
    }

    #[test]
    fn a_member_that_never_led_does_not_judge_the_archive() {
        assert!(lines_with(0, &["1"]).unwrap().contains("the state of the archive is unknown"));
    }

    #[test]
    fn no_target_is_blamed_without_a_leader() {
        assert!(!lines_with(0, &["997\nstanchion_backup_elsewhere 1"]).unwrap().contains("does not find"));
    }

    #[test]
    fn the_member_that_differs_from_the_majority_is_named() {
        let elsewhere = "1\nstanchion_backup_elsewhere 1";
        let said = lines(&["997", elsewhere, elsewhere]).unwrap();
        assert!(said.contains("the leader m1 writes to another archive") && !said.contains("m2"), "{said}");
        let said = lines(&["997", elsewhere, "1"]).unwrap();
        assert!(said.contains("m2 does not find") && !said.contains("m1"), "{said}");
        let said = lines(&["997", elsewhere]).unwrap();
        assert!(said.contains("the leader m1 writes to another") && said.contains("m2 does not"), "{said}");
    }

    #[test]
    fn the_leader_tells_the_condition() {
        assert_eq!(lines(&["0", "0"]), None);
        assert_eq!(lines(&["997", "1"]).unwrap(), "backup  the newest restorable state is 3 s old\n");
        for (pages, words) in [
            (["900", "1"], "late; the newest restorable state is 100 s old\n        fix: check the target"),
            (["1", "999"], "no verified state: the leader has just begun, or cannot write to it"),
            (["1", "1"], "fix: after a start, repeat"),
            (["997", "1\nstanchion_backup_elsewhere 1"], "m2 does not find this backup"),
            (["0", "990"], "the leader m1 has no --backup-to; the newest restorable state is 10 s old"),
            (
                ["1\nstanchion_backup_refused{reason=\"key\"} 1", "1"],
                "fix: give all members a --backup-key-file",
            ),
        ] {
            let lines = lines(&pages).unwrap();
            assert!(lines.contains(words), "{lines}");
        }
    }
}
