//! The checks of one member from inside its own process, for its console.

use std::collections::BTreeMap;
use std::time::Instant;

use stanchion_api::etcdserverpb as pb;

use super::finding::{self, Finding};
use super::{access, alarms, backup, damage, measurements, membership};
use crate::metrics::Metrics;
use crate::survey::{Answer, Cluster, Seen, Silence};

/// Knowledge of one member about its cluster, without requests to other members.
#[derive(Clone, Debug)]
pub struct Standpoint {
    /// All members.
    pub members: Vec<pb::Member>,
    /// Ids of the other members that are connected to this one.
    pub connected: Vec<u64>,
    /// Status of this member, with its header.
    pub status: pb::StatusResponse,
    /// Metrics of this member in Prometheus' text format.
    pub metrics: String,
    /// Whether access control is enabled.
    pub has_access_control: bool,
}

impl Standpoint {
    /// Runs the checks that need no other member, errors first. `now` is the Unix time in seconds.
    #[must_use]
    pub fn check(self, now: f64) -> Vec<Finding> {
        self.check_with(BTreeMap::new(), now)
    }

    /// Same as [`check`](Self::check), with the statuses that other members have reported, by id.
    #[must_use]
    pub fn check_with(self, mut reported: BTreeMap<u64, pb::StatusResponse>, now: f64) -> Vec<Finding> {
        let own = self.status.header.as_ref().map_or(0, |header| header.member_id);
        let metrics = Metrics::parse(&self.metrics);
        let seen = |member: pb::Member| {
            let answer = if member.id == own {
                let endpoint = member.client_ur_ls.first().cloned().unwrap_or_default();
                Ok(Answer { endpoint, status: self.status.clone(), metrics: Ok(metrics.clone()) })
            } else {
                Err(Silence::Other("it is not connected to this one"))
            };
            Seen { member, answer }
        };
        let members: Vec<Seen> = self.members.into_iter().map(seen).collect();
        let connected: Vec<String> =
            members.iter().filter(|seen| self.connected.contains(&seen.member.id)).map(Seen::name).collect();
        let mut cluster = Cluster { members, unusable: Vec::new(), at: Instant::now() };
        let mut findings = membership::check(&cluster, None);
        let has_stanchion_voter =
            cluster.members.iter().any(|it| !it.member.is_learner && reported.contains_key(&it.member.id));
        // A connected member works, although its status is unknown here.
        findings.retain(|finding| match finding.check {
            "unreachable" => !connected.contains(&finding.subject),
            // etcd reports no status.
            "trial" => !has_stanchion_voter,
            check => check != "not-reached",
        });
        findings.extend(measurements::check(&cluster, now));
        // Only the leader verifies the archive.
        if self.status.leader == own {
            findings.extend(backup::check(&cluster));
        }
        if !self.has_access_control {
            findings.extend(access::exposure(&access::open_addresses(&cluster)));
        }
        // The cause of an alarm, and the remedy for damage, depend on the conditions of all members.
        for seen in cluster.members.iter_mut().filter(|seen| seen.member.id != own) {
            let Some(status) = reported.remove(&seen.member.id) else { continue };
            let endpoint = seen.member.client_ur_ls.first().cloned().unwrap_or_default();
            let answer = Answer { endpoint, status, metrics: Err("a report has none".to_owned()) };
            findings.extend(measurements::disk_space(seen, &answer));
            seen.answer = Ok(answer);
        }
        findings.extend(alarms::check(&cluster, None));
        findings.extend(damage::check(&cluster));
        finding::sort(&mut findings);
        findings
    }
}

#[cfg(test)]
mod tests {
    use stanchion_member::condition::{Condition, Damage, Disk, to_errors};

    use super::*;

    #[test]
    fn a_member_reports_the_conditions_of_the_others() {
        let alarms = vec![pb::AlarmMember { member_id: 2, alarm: pb::AlarmType::Nospace.into() }];
        let full = Condition { disk: Disk::Full, alarms, ..Condition::default() };
        let diverged = Condition { damage: Some(Damage::Diverged), ..Condition::default() };
        let status =
            |condition| pb::StatusResponse { leader: 1, errors: to_errors(condition), ..Default::default() };
        let findings =
            standpoint(vec![2, 3]).check_with([(2, status(&full)), (3, status(&diverged))].into(), 0.0);
        for (check, subject, words) in [
            ("alarm", "m2", "disk is full"),
            ("disk-space", "m2", "disk is full"),
            ("damage", "m3", "majority"),
        ] {
            let is_meant =
                |one: &Finding| one.check == check && one.subject == subject && one.fact.contains(words);
            assert!(findings.iter().any(is_meant), "{findings:?}");
        }
    }

    #[test]
    fn the_quota_is_not_blamed_for_the_alarm_of_a_silent_member() {
        let alarms = vec![pb::AlarmMember { member_id: 2, alarm: pb::AlarmType::Nospace.into() }];
        let mut own = standpoint(vec![3]);
        own.status.errors = to_errors(&Condition { alarms, ..Condition::default() });
        (own.status.db_size, own.status.db_size_quota) = (700, 1000);
        let findings = own.check(0.0);
        let alarm = findings.iter().find(|one| one.check == "alarm").unwrap();
        assert!(alarm.fact.contains("its disk") && !alarm.remedy.contains("compact"), "{alarm:?}");
    }

    #[test]
    fn a_learner_next_to_stanchion_is_not_on_trial() {
        let is_on_trial = |reported| {
            let mut own = standpoint(vec![2, 3]);
            (own.members[0].is_learner, own.status.is_learner, own.status.leader) = (true, true, 2);
            own.metrics = "stanchion_disk_free_bytes 1e12".to_owned();
            own.check_with(reported, 0.0).iter().any(|finding| finding.check == "trial")
        };
        assert!(is_on_trial(BTreeMap::new()));
        assert!(!is_on_trial([(2, pb::StatusResponse::default())].into()));
    }

    #[test]
    fn the_leader_reports_a_late_backup() {
        let is_reported = |leader| {
            let mut standpoint = standpoint(vec![2, 3]);
            standpoint.status.leader = leader;
            standpoint.metrics = "stanchion_backup_archived_timestamp_seconds 1000".to_owned();
            standpoint.check(2000.0).iter().any(|finding| finding.check == "backup")
        };
        assert_eq!([1, 2].map(is_reported), [true, false]);
    }

    fn standpoint(connected: Vec<u64>) -> Standpoint {
        let member = |id| pb::Member {
            id,
            name: format!("m{id}"),
            peer_ur_ls: vec![format!("http://127.0.0.1:238{id}")],
            client_ur_ls: vec![format!("http://127.0.0.1:237{id}")],
            is_learner: false,
        };
        let header = pb::ResponseHeader { member_id: 1, ..Default::default() };
        let status = pb::StatusResponse {
            header: Some(header),
            leader: 1,
            db_size: 90,
            db_size_in_use: 90,
            db_size_quota: 100,
            ..Default::default()
        };
        let members = (1..=3).map(member).collect();
        Standpoint { members, connected, status, metrics: String::new(), has_access_control: true }
    }

    #[test]
    fn a_member_reports_itself_and_lost_connections() {
        let found = |connected| -> Vec<(&str, String)> {
            standpoint(connected).check(0.0).into_iter().map(|one| (one.check, one.subject)).collect()
        };
        assert_eq!(found(vec![2, 3]), [("quota", "m1".to_owned())]);
        assert_eq!(found(vec![2]), [("unreachable", "m3".to_owned()), ("quota", "m1".to_owned())]);
    }

    #[test]
    fn a_member_reports_its_repairs() {
        let metrics = r#"stanchion_damage_timestamp_seconds{part="log",repair="repaired it"} 1e12"#;
        let findings = Standpoint { metrics: metrics.to_owned(), ..standpoint(vec![2, 3]) }.check(0.0);
        assert!(findings.iter().any(|one| one.check == "damage" && one.subject == "m1"), "{findings:?}");
    }
}
