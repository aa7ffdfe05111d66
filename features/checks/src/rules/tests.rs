//! Tests of the findings for clusters with known mistakes.

use std::collections::BTreeMap;
use std::time::Instant;

use stanchion_client::Error;
use stanchion_client::proto::{Member, ResponseHeader, StatusResponse};
use stanchion_member::refusal::DISK_RESERVE;
use stanchion_replica::corruption::{Compared, compare};

use super::finding::{Finding, Severity};
use super::{alarms, measurements, membership};
use crate::data::Data;
use crate::metrics::Metrics;
use crate::survey::{Answer, Cluster, Seen, Silence};

const MANUAL: &str = include_str!("../../../../docs/troubleshooting.md");
/// The time 2026-01-01 00:00 UTC.
const NOW: f64 = 1_767_225_600.0;
/// A metric that etcd lacks.
const STANCHION: &str = "stanchion_disk_free_bytes 9000000000\n";

fn member(id: u64) -> Seen {
    let header = ResponseHeader { cluster_id: 1, member_id: id, revision: 500, raft_term: 2 };
    let status = StatusResponse {
        header: Some(header),
        version: "3.7.1".to_owned(),
        db_size: 1 << 20,
        db_size_in_use: 1 << 19,
        db_size_quota: 2 << 30,
        leader: 1,
        raft_index: 100_000,
        raft_applied_index: 100_000,
        ..Default::default()
    };
    let endpoint = format!("http://10.0.0.{id}:2379");
    let member = Member {
        id,
        name: format!("m{id}"),
        peer_ur_ls: vec![format!("http://10.0.0.{id}:2380")],
        client_ur_ls: vec![endpoint.clone()],
        is_learner: false,
    };
    let metrics = Ok(Metrics::default());
    Seen { member, answer: Ok(Answer { endpoint, status, metrics }) }
}

fn cluster(members: u64) -> Cluster {
    Cluster { members: (1..=members).map(member).collect(), unusable: Vec::new(), at: Instant::now() }
}

fn status(cluster: &mut Cluster, index: usize) -> &mut StatusResponse {
    &mut cluster.members[index].answer.as_mut().unwrap().status
}

fn measure(cluster: &mut Cluster, index: usize, text: &str) {
    cluster.members[index].answer.as_mut().unwrap().metrics = Ok(Metrics::parse(text));
}

fn check(cluster: &Cluster) -> Vec<Finding> {
    [
        membership::check(cluster, None),
        alarms::check(cluster, None),
        measurements::check(cluster, NOW),
        super::sickness::check(cluster),
    ]
    .concat()
}

/// Returns the remedies for a cluster whose first members have these hashes, while an alarm blames the member 2.
fn remedies(mut cluster: Cluster, hashes: &[u32]) -> Vec<String> {
    status(&mut cluster, 0).errors = vec!["memberID:2 alarm:CORRUPT".to_owned()];
    cluster.members[hashes.len()..].iter_mut().for_each(|seen| seen.answer = Err(Silence::Other("refused")));
    let hashes = (1..).zip(hashes.iter().copied()).collect();
    let compared = compare(&cluster.membership(), &hashes);
    let data = Data { compared, revision: 500, hashes, skipped: BTreeMap::new(), revisions: BTreeMap::new() };
    let findings = [alarms::check(&cluster, Some(&data)), membership::check(&cluster, Some(&data))].concat();
    assert!(findings.iter().all(|finding| MANUAL.contains(&format!("| `{}` |", finding.check))));
    findings.into_iter().map(|finding| finding.remedy).collect()
}

/// Changes a healthy cluster of three members and expects exactly one finding, which contains `words` in its
/// fact or remedy.
fn expect(severity: Severity, name: &str, words: &str, change: impl FnOnce(&mut Cluster)) {
    let mut cluster = cluster(3);
    change(&mut cluster);
    let findings = check(&cluster);
    let [finding] = findings.as_slice() else { panic!("{name}: {findings:#?}") };
    assert_eq!((finding.severity, finding.check), (severity, name));
    assert!(MANUAL.contains(&format!("| `{name}` |")), "the manual lacks {name}");
    let said = format!("{}: {} / {}", finding.subject, finding.fact, finding.remedy);
    assert!(said.contains(words), "{words:?} is not in {said:?}");
}

#[test]
fn a_member_with_more_writes_or_with_checksums_is_not_outvoted() {
    use stanchion_member::condition::{self, Condition, Damage};
    let mut cluster = cluster(3);
    let remedy = |cluster: &Cluster, hashes: [u32; 3], revisions: &[i64]| {
        let hashes = (1..).zip(hashes).collect();
        let compared = compare(&cluster.membership(), &hashes);
        let data =
            Data { compared, revision: 2, hashes, skipped: BTreeMap::new(), revisions: BTreeMap::new() };
        let data = data.weigh(cluster, (1..).zip(revisions.iter().copied()).collect());
        alarms::check(cluster, Some(&data)).remove(0).remedy
    };
    assert!(remedy(&cluster, [7; 3], &[6, 2, 2]).starts_with("remove no member"));
    assert!(remedy(&cluster, [7; 3], &[2, 6, 6]).contains("member remove 1 "));
    assert!(remedy(&cluster, [8, 7, 7], &[]).contains("member remove 1 "));

    let (etcd, copy, checked) = ("", "stanchion_database_verified 0", "stanchion_database_verified 1");
    for (members, is_named) in [
        ([etcd, checked, checked], true),
        ([copy, checked, checked], true),
        ([checked, checked, checked], false),
        ([checked, etcd, etcd], false),
        ([etcd, etcd, copy], false),
        ([etcd, etcd, checked], false),
        ([copy, copy, copy], false),
    ] {
        let mut cluster = cluster.clone();
        members.iter().enumerate().for_each(|(index, text)| measure(&mut cluster, index, text));
        assert_eq!(remedy(&cluster, [8, 7, 7], &[]).contains("member remove"), is_named, "{members:?}");
        cluster.members[0].answer.as_mut().unwrap().metrics = Err("refused".to_owned());
        assert!(remedy(&cluster, [8, 7, 7], &[]).starts_with("remove no member"), "{members:?}");
    }

    let disputed = Condition { damage: Some(Damage::Disputed), ..Condition::default() };
    cluster.members[0].answer.as_mut().unwrap().status.errors = condition::to_errors(&disputed);
    assert!(remedy(&cluster, [8, 7, 7], &[]).starts_with("remove no member"));
    let found: Vec<_> = super::damage::check(&cluster).into_iter().map(|it| (it.subject, it.fact)).collect();
    assert_eq!(
        found,
        [("cluster".into(), "members have different data, and serve it; noticed by m1".into())]
    );
}

#[test]
fn a_damaged_member_is_not_replaced_while_members_differ() {
    use stanchion_member::condition::{self, Condition, Damage};
    let mut cluster = cluster(3);
    for (seen, damage) in cluster.members.iter_mut().zip([Damage::Rows, Damage::Disputed]) {
        let condition = Condition { damage: Some(damage), ..Condition::default() };
        seen.answer.as_mut().unwrap().status.errors = condition::to_errors(&condition);
    }
    assert!(super::damage::check(&cluster)[0].remedy.contains("Members with different data"));
}

#[test]
fn a_dispute_that_only_the_damaged_member_knows_is_shown() {
    use stanchion_member::condition::{self, Condition, Damage};
    let mut cluster = cluster(3);
    let both = Condition { damage: Some(Damage::Rows), has_earlier_dispute: true, ..Condition::default() };
    cluster.members[0].answer.as_mut().unwrap().status.errors = condition::to_errors(&both);
    let found = super::damage::check(&cluster);
    assert!(found[0].remedy.contains("Members with different data"), "{found:?}");
    assert_eq!(found[1].fact, "members have different data, and serve it; noticed by m1");

    let hashes = BTreeMap::from([(2, 7), (3, 7)]);
    let compared = compare(&cluster.membership(), &hashes);
    let data = Data { compared, revision: 2, hashes, skipped: BTreeMap::new(), revisions: BTreeMap::new() };
    let data = data.weigh(&cluster, BTreeMap::new());
    assert_eq!((alarms::check(&cluster, Some(&data)).len(), &data.compared), (0, &Compared::NoMajority));

    let hashes = BTreeMap::from([(1, 7), (2, 7), (3, 7)]);
    let same_keys = Data { compared: Compared::Same, hashes, ..data.clone() };
    for damage in [Damage::Disputed, Damage::Diverged] {
        let condition = Condition { damage: Some(damage), ..Condition::default() };
        cluster.members[0].answer.as_mut().unwrap().status.errors = condition::to_errors(&condition);
        assert_eq!(same_keys.clone().weigh(&cluster, BTreeMap::new()).compared, Compared::NoMajority);
    }

    for is_disputed in [false, true] {
        cluster.members[0].answer = Err(Silence::OnlyVotes { is_disputed });
        let compared = compare(&cluster.membership(), &data.hashes);
        let data = Data { compared, ..data.clone() }.weigh(&cluster, BTreeMap::new());
        assert_eq!(data.compared == Compared::NoMajority, is_disputed);
    }
}

#[test]
fn voters_with_swapped_volumes_are_named() {
    expect(Severity::Warning, "cut-link", "m2 and m3 have no connection", |cluster| {
        measure(cluster, 1, "etcd_network_active_peers{Remote=\"1\"} 1\n");
        measure(cluster, 2, "etcd_network_active_peers{Remote=\"1\"} 1\n");
    });
}

#[test]
fn a_bad_disk_or_link_is_named_with_its_member() {
    use stanchion_member::condition::{Sickness, sickness_text};
    expect(Severity::Warning, "sick", "m2: the member syncs its log much more slowly", |cluster| {
        status(cluster, 1).errors = vec![sickness_text(Sickness::SlowLog).to_owned()];
    });
    expect(Severity::Error, "sick", "m3: the member waits for the disk of its log", |cluster| {
        cluster.members[2].answer = Err(Silence::Sick(Sickness::HungLog));
    });
    let links = |cluster: &mut Cluster, latency: fn(usize, usize) -> f64| {
        for from in 1..=3 {
            let line = |to| format!("stanchion_peer_latency_seconds{{To=\"{to}\"}} {}\n", latency(from, to));
            measure(cluster, from - 1, &(1..=3).filter(|to| *to != from).map(line).collect::<String>());
        }
    };
    expect(Severity::Warning, "cut-link", "m1: the member gets no answer from m3", |cluster| {
        links(cluster, |from, to| if (from, to) == (1, 3) { 2.5 } else { 0.3 });
    });
    expect(Severity::Warning, "slow-peer", "m1: the member is 600 ms away", |cluster| {
        links(cluster, |from, to| if from.min(to) == 1 { 0.6 } else { 0.002 });
    });
    let mut cluster = cluster(3);
    links(&mut cluster, |from, to| if from + to == 4 { 0.6 } else { 0.002 });
    let text = super::finding::text(&check(&cluster));
    assert!(text.contains("to m3 takes 600 ms") && !text.contains("m2"), "{text}");
}

#[test]
fn reads_are_slow_only_next_to_a_much_faster_member() {
    let found = |millis: [u64; 3]| {
        let times = (1..).zip(millis.map(std::time::Duration::from_millis)).collect();
        super::sickness::slow_readers(&cluster(3), &times).len()
    };
    assert_eq!([[2, 4, 250], [2, 4, 100], [200, 250, 250]].map(found), [1, 0, 0]);
}

#[test]
fn a_damaged_member_is_not_replaced_if_no_voter_has_a_sound_database() {
    use stanchion_member::condition::{self, Condition, Damage};
    let (mut cluster, damaged) =
        (cluster(3), Condition { damage: Some(Damage::Rows), ..Condition::default() });
    for (index, words) in ["replace the member", "replace the member", "util recover"].into_iter().enumerate()
    {
        status(&mut cluster, index).errors = condition::to_errors(&damaged);
        assert!(super::damage::check(&cluster)[0].remedy.contains(words), "{index}");
    }
    // The first member has left for its repair, and waits for a donor.
    let damage = crate::damage::Damage::of(&cluster);
    cluster.members[0].answer = Err(Silence::Starts);
    assert!(super::damage::findings(&cluster, damage)[0].remedy.contains("util recover"));
}

#[test]
fn a_repair_that_waits_for_space_names_the_amount() {
    use stanchion_member::condition::{self, Condition, Damage};
    let mut cluster = cluster(3);
    status(&mut cluster, 0).errors =
        condition::to_errors(&Condition { damage: Some(Damage::Rows), ..Condition::default() });
    status(&mut cluster, 1).db_size = 500_000_000;
    for (free, words) in [("4e8", "needs 564 MB"), ("6e8", "start all members that are down")] {
        measure(&mut cluster, 0, &format!("stanchion_disk_free_bytes {free}"));
        assert!(super::damage::check(&cluster)[0].remedy.contains(words), "{free}");
    }
}

#[test]
fn a_failed_check_is_an_error_unless_something_explains_it() {
    use Severity::Note;
    use stanchion_client::Code;
    let refused = |code, text: &str| Error::Refused { code, message: format!("etcdserver: {text}") };
    let late = |cause: Option<Error>| Error::TimedOut {
        limit: std::time::Duration::ZERO,
        cause: cause.map(Box::new),
    };
    for (error, severity) in [
        (refused(Code::DataLoss, "the database is damaged: row 7"), Severity::Error),
        (late(Some(refused(Code::Unavailable, "the database is damaged: row 7"))), Severity::Error),
        (late(None), Severity::Error),
        (Error::Unreachable { reason: "http://a:1: refused".to_owned() }, Severity::Error),
        (refused(Code::PermissionDenied, "permission denied"), Note),
        (late(Some(refused(Code::Unavailable, "rpc not supported for learner"))), Note),
        (refused(Code::OutOfRange, "mvcc: required revision has been compacted"), Note),
    ] {
        let (cluster, hashes) = (cluster(3), BTreeMap::from([(1, 7), (2, 7)]));
        let compared = compare(&cluster.membership(), &hashes);
        let skipped = [(3, Some(error.clone()))].into();
        let data = Data { compared, revision: 500, hashes, skipped, revisions: BTreeMap::new() };
        let mut findings = alarms::check(&cluster, Some(&data));
        findings.push(super::access::unchecked("leases", &error));
        let severities = |findings: &mut [Finding]| {
            super::access::demote_explained(findings);
            findings.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(severities(&mut findings), [severity; 2], "{error}");
        findings.push(Finding::new(Severity::Error, "damage", "m3", "", ""));
        assert_eq!(severities(&mut findings), [Note, Note, Severity::Error], "{error}");
    }
}

#[test]
fn a_second_cluster_is_found_from_the_side_that_serves() {
    for reason in [Silence::Forked, Silence::OtherCluster(0x7f)] {
        expect(Severity::Error, "second-cluster", "a second cluster at m2 / remove no member", |cluster| {
            cluster.members[1].answer = Err(reason);
        });
    }
    expect(Severity::Error, "second-cluster", "a second cluster at m9", |cluster| {
        measure(cluster, 0, "stanchion_second_cluster_member{name=\"m9\"} 1\n");
    });
    expect(Severity::Warning, "not-reached", "belongs to another cluster", |cluster| {
        cluster.members[1].answer = Err(Silence::OtherCluster(0x7f));
        measure(cluster, 0, "etcd_network_active_peers{Local=\"1\",Remote=\"2\"} 1\n");
    });
    expect(Severity::Error, "endpoint", "no longer a member / stop its process", |cluster| {
        cluster.unusable.push(("10.9.9.9:2379".to_owned(), Silence::Unlisted(9)));
    });
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(check(&cluster(3)), []);
    assert_eq!(check(&cluster(1)), []);
}

#[test]
fn an_ignored_initial_cluster_is_reported_until_members_are_added() {
    let ignored = "stanchion_initial_cluster_ignored_member{name=\"m2\"} 1\n";
    expect(Severity::Warning, "initial-cluster", "m1: --initial-cluster lists m2, but", |cluster| {
        cluster.members.truncate(1);
        measure(cluster, 0, ignored);
    });
    let mut grown = cluster(3);
    measure(&mut grown, 0, ignored);
    assert_eq!(check(&grown), []);
}

#[test]
fn a_cluster_that_follows_a_list_gets_no_member_by_hand() {
    for (value, words) in [(0, "member add"), (1, "list of members")] {
        expect(Severity::Warning, "even-voters", words, |cluster| {
            cluster.members.truncate(2);
            measure(cluster, 1, &format!("stanchion_auto_join {value}"));
        });
    }
}

#[test]
fn a_cluster_that_follows_a_list_loses_no_member_by_hand() {
    for (value, words) in [(0, "for good: stanchion ctl member remove 3"), (1, "for good: start a member")] {
        expect(Severity::Error, "unreachable", words, |cluster| {
            cluster.members[2].answer = Err(Silence::Other("refused"));
            measure(cluster, 1, &format!("stanchion_auto_join {value}"));
        });
    }
}

#[test]
fn mistakes_of_the_membership_are_found() {
    use Severity::{Error, Note, Warning};
    let four = check(&cluster(4));
    assert_eq!(four[0].fact, "4 members vote; a cluster of 4 survives the loss of 1, the same as one of 3");
    expect(Error, "endpoint", "another cluster", |cluster| {
        cluster.unusable.push(("10.9.9.9:2379".to_owned(), Silence::OtherCluster(0x7f)));
    });
    expect(Error, "unreachable", "m2: the member does not answer: refused", |cluster| {
        cluster.members[1].answer = Err(Silence::Other("refused"));
        cluster.unusable.push(("10.0.0.2:2379".to_owned(), Silence::Other("refused")));
    });
    expect(Error, "unreachable", "m2: the member has never joined the cluster", |cluster| {
        cluster.members[1].member.client_ur_ls.clear();
        cluster.members[1].answer = Err(Silence::Other("no URL"));
    });
    expect(Warning, "not-started", "member remove 4", |cluster| {
        let mut added = member(4);
        added.member = Member { id: 4, is_learner: true, ..Default::default() };
        added.answer = Err(Silence::Other("no URL"));
        cluster.members.push(added);
    });
    expect(Error, "no-leader", "m3: the member knows no leader", |cluster| status(cluster, 2).leader = 0);
    expect(Warning, "mixed-versions", "3.6.2 on m2, 3.7.1 on m1 and m3", |cluster| {
        status(cluster, 1).version = "3.6.2".to_owned();
    });
    expect(Warning, "lag", "m2: 5000 log entries behind", |cluster| {
        (status(cluster, 1).raft_index, status(cluster, 1).raft_applied_index) = (95_000, 95_000);
    });
    expect(Warning, "lag", "2000 not applied yet", |cluster| status(cluster, 1).raft_applied_index = 98_000);
    for (index, severity, words) in
        [(99_000, Note, "m4: the learner has caught up"), (50_000, Warning, "50000 log entries behind")]
    {
        expect(severity, "learner", words, |cluster| {
            cluster.members.push(member(4));
            cluster.members[3].member.is_learner = true;
            (status(cluster, 3).is_learner, status(cluster, 3).raft_index) = (true, index);
            status(cluster, 3).raft_applied_index = index;
        });
    }
    expect(Error, "alarm", "cluster: alarm CORRUPT", |cluster| {
        status(cluster, 0).errors = vec!["alarm:CORRUPT ".to_owned()];
    });
    expect(Error, "alarm", "m2: alarm NOSPACE", |cluster| {
        // Each member reports the alarm of member m2.
        (0..3)
            .for_each(|index| status(cluster, index).errors = vec!["memberID:2  alarm:NOSPACE ".to_owned()]);
    });
}

#[test]
fn no_member_is_removed_without_a_quorum() {
    let mut cluster = cluster(3);
    status(&mut cluster, 0).leader = 0;
    cluster.members[1].answer = Err(Silence::Other("refused"));
    cluster.members[2].answer = Err(Silence::Other("no URL"));
    cluster.members[2].member.name.clear();
    let findings = check(&cluster);
    let checks: Vec<&str> = findings.iter().map(|finding| finding.check).collect();
    assert_eq!(checks, ["no-leader", "unreachable", "not-started"]);
    assert!(findings.iter().all(|finding| !finding.remedy.contains("member remove")), "{findings:#?}");
}

#[test]
fn only_a_majority_of_hashes_leads_to_a_removal() {
    let sound = "--endpoints=http://10.0.0.2:2379,http://10.0.0.3:2379";
    let first = format!(
        "a majority can be wrong, so keep a snapshot of each side, and compare them with stanchion util snapshot diff. If the \
         majority is right, add m1 again without data, after: stanchion ctl member remove 1 {sound} && stanchion ctl alarm disarm {sound}"
    );
    assert_eq!(remedies(cluster(3), &[8, 7, 7]), [first.as_str(); 2]);
    let two = remedies(cluster(5), &[8, 9, 7, 7, 7]).remove(0);
    let commands: Vec<_> =
        two.split("stanchion ctl ").skip(1).filter_map(|one| one.split(" --").next()).collect();
    assert_eq!(commands, ["member remove 1", "member remove 2", "alarm disarm"]);
    assert_eq!(remedies(cluster(3), &[7, 7, 7]), ["stanchion ctl alarm disarm"]);
    for hashes in [&[7, 8][..], &[7, 8, 9]] {
        let remedies = remedies(cluster(3), hashes);
        assert!(remedies[0].starts_with("remove no member"), "{remedies:?}");
        assert!(remedies.iter().all(|remedy| !remedy.contains("stanchion ctl")), "{remedies:?}");
    }
    assert!(remedies(cluster(3), &[7, 7])[0].starts_with("not all members were compared"));
}

#[test]
fn a_member_that_runs_is_neither_started_nor_removed() {
    expect(Severity::Warning, "not-reached", "add an address that reaches it", |cluster| {
        cluster.members[1].answer = Err(Silence::Other("refused"));
        measure(cluster, 0, "etcd_network_active_peers{Local=\"1\",Remote=\"2\"} 1\n");
    });
    expect(Severity::Warning, "not-reached", "without a connection to the leader m1", |cluster| {
        cluster.members[1].answer = Err(Silence::Other("no answer"));
        measure(cluster, 0, "etcd_network_active_peers{Remote=\"3\"} 1\n");
        measure(cluster, 2, "etcd_network_active_peers{Remote=\"2\"} 1\n");
    });
    expect(Severity::Error, "unreachable", "/ add --cacert FILE", |cluster| {
        cluster.members[1].answer =
            Err(Silence::Failed(Error::Invalid("x509: certificate signed by unknown authority".to_owned())));
    });
    expect(Severity::Error, "endpoint", "write https://", |cluster| {
        cluster.unusable.push((
            "10.9.9.9:2379".to_owned(),
            Silence::Failed(Error::Invalid("http://10.9.9.9:2379: broken pipe".to_owned())),
        ));
    });
}

#[test]
fn the_fix_for_space_depends_on_the_cause() {
    let remedy = |db_size, errors: &[&str]| {
        let mut cluster = cluster(3);
        cluster.members[2].answer = Err(Silence::Other("refused"));
        let errors = errors.iter().chain(&["memberID:1 alarm:NOSPACE"]).map(ToString::to_string).collect();
        (status(&mut cluster, 0).db_size, status(&mut cluster, 0).errors) = (db_size, errors);
        let findings = alarms::check(&cluster, None);
        findings.into_iter().find(|finding| finding.fact.contains("NOSPACE")).unwrap().remedy
    };
    assert_eq!(
        remedy(2 << 30, &[]),
        "stanchion ctl compact 500; stanchion ctl defrag --endpoints=http://10.0.0.1:2379,http://10.0.0.2:2379; \
         stanchion ctl alarm disarm # defragment m3 too when it answers; if the database stays full, delete keys or raise \
         --quota-backend-bytes"
    );
    assert!(remedy(1 << 20, &[]).starts_with("stanchion ctl alarm disarm #"));
    assert!(remedy(1 << 20, &[&DISK_RESERVE.message]).starts_with("free space on the disk"));
    assert!(remedy(2 << 30, &["alarm:CORRUPT"]).starts_with("repair the alarm CORRUPT first"));
    expect(
        Severity::Warning,
        "disk-space",
        "m1: the disk has little space left (200 MB are free)",
        |cluster| {
            measure(cluster, 0, "stanchion_disk_free_bytes 200000000\n");
        },
    );
}

#[test]
fn unusable_client_urls_are_found() {
    let cases = [
        (vec![], "advertises no client URL"),
        (vec!["http://localhost:2379".to_owned()], "only its own machine reaches"),
        (vec!["http://0.0.0.0:2379".to_owned()], "no client can connect to"),
    ];
    for (urls, words) in cases {
        expect(Severity::Warning, "client-urls", words, |cluster| {
            cluster.members[0].member.client_ur_ls = urls
        });
    }
    let mut local = cluster(3);
    for seen in &mut local.members {
        seen.member.peer_ur_ls = vec!["http://127.0.0.1:2380".to_owned()];
        seen.member.client_ur_ls = vec!["http://127.0.0.1:2379".to_owned()];
    }
    assert_eq!(check(&local), [], "all members are on one machine");
}

#[test]
fn mistakes_are_found_in_the_metrics() {
    use Severity::{Error, Warning};
    expect(Warning, "quota", "1.8 GB of its quota of 2.1 GB (85 %)", |cluster| {
        let status = status(cluster, 0);
        (status.db_size, status.db_size_in_use) = (1_825_361_100, 1_800_000_000);
    });
    expect(Error, "quota", "/ stanchion ctl defrag --endpoints=http://10.0.0.1:2379", |cluster| {
        let status = status(cluster, 0);
        (status.db_size, status.db_size_in_use, status.db_size_quota) = (6_500_000, 500_000, 6_000_000);
    });
    expect(Error, "quota", "(98 %)", |cluster| {
        // etcd 3.5 reports the quota only in its metrics.
        measure(cluster, 0, "etcd_server_quota_backend_bytes 1e+09\n");
        let status = status(cluster, 0);
        (status.db_size, status.db_size_in_use, status.db_size_quota) = (980_000_000, 900_000_000, 0);
    });
    expect(Warning, "fragmentation", "defrag --endpoints=http://10.0.0.1:2379", |cluster| {
        (status(cluster, 0).db_size, status(cluster, 0).db_size_in_use) = (500 << 20, 100 << 20);
    });
    let slow = |name: &str, label: &str| {
        format!("{name}_bucket{{{label}le=\"0.128\"}} 50\n{name}_bucket{{{label}le=\"0.256\"}} 200\n")
    };
    expect(Warning, "slow-disk", "m1: 1 % of the writes to the log take more than 254 ms", |cluster| {
        measure(cluster, 0, &slow("etcd_disk_wal_fsync_duration_seconds", ""));
    });
    expect(Warning, "slow-disk", "m1: 1 % of the writes", |cluster| {
        measure(cluster, 0, &slow("etcd_disk_wal_fsync_duration_seconds", "").replace(" 200", " 65"));
    });
    expect(Warning, "slow-disk", "m1: 1 % of the commits of the database take more", |cluster| {
        measure(cluster, 0, &slow("etcd_disk_backend_commit_duration_seconds", "").replace("0.256", "1.024"));
    });
    expect(Warning, "slow-peer", "m1: 1 % of the round trips to m3 take more", |cluster| {
        measure(cluster, 0, &slow("etcd_network_peer_round_trip_time_seconds", "To=\"3\","));
    });
    for (days, severity, words) in
        [(10.2, Warning, "/tls/a.pem expires in 10 days"), (-3.0, Error, "expired 3 days ago")]
    {
        expect(severity, "certificate", words, |cluster| {
            let end = NOW + days * 86_400.0;
            measure(
                cluster,
                0,
                &format!("stanchion_certificate_expiry_timestamp_seconds{{file=\"/tls/a.pem\"}} {end}\n"),
            );
        });
    }
    expect(
        Warning,
        "certificate",
        "the client \"billing\" uses a certificate that expires in 5 days",
        |cluster| {
            let end = NOW + 5.0 * 86_400.0;
            measure(
                cluster,
                0,
                &format!("stanchion_client_certificate_expiry_timestamp_seconds{{name=\"billing\"}} {end}\n"),
            );
        },
    );
    expect(
        Warning,
        "no-compaction",
        "20000 revisions are kept for 50 keys; the last compaction was never",
        |cluster| {
            let text =
                "etcd_debugging_mvcc_current_revision 20000\netcd_debugging_mvcc_compact_revision -1\n";
            measure(cluster, 0, &format!("{text}etcd_debugging_mvcc_keys_total 50\n"));
        },
    );
    expect(Warning, "clocks", "the clock of m3 is 60 s ahead of that of m1", |cluster| {
        for (index, ahead) in [(0, -0.4), (1, -0.1), (2, 59.8)] {
            let answer = cluster.members[index].answer.as_mut().unwrap();
            if let Ok(metrics) = &mut answer.metrics {
                metrics.clock_ahead = Some(ahead);
            }
        }
    });
}

#[test]
fn a_learner_among_voters_of_etcd_is_a_trial() {
    let found = |runs_stanchion: &[usize], index| {
        let mut cluster = cluster(4);
        cluster.members[3].member.is_learner = true;
        let learner = status(&mut cluster, 3);
        (learner.is_learner, learner.raft_index, learner.raft_applied_index) = (true, index, index);
        learner.version = "3.7.5".to_owned();
        runs_stanchion.iter().for_each(|at| measure(&mut cluster, *at, STANCHION));
        let findings = membership::check(&cluster, None);
        assert!(findings.iter().all(|finding| MANUAL.contains(&format!("| `{}` |", finding.check))));
        let promotes = findings.iter().any(|finding| finding.remedy.contains("promote"));
        (findings.iter().map(|finding| finding.check).collect::<Vec<_>>(), promotes)
    };
    assert_eq!(found(&[3], 100_000), (vec!["trial"], false));
    assert_eq!(found(&[3], 50_000), (vec!["lag", "trial"], false));
    assert_eq!(found(&[0, 3], 100_000), (vec!["trial"], false), "the migration has begun");
    for others in [&[][..], &[0, 1, 2, 3]] {
        assert_eq!(found(others, 100_000), (vec!["mixed-versions", "learner"], true), "{others:?}");
    }
}

#[test]
fn no_advice_gives_a_vote_to_a_learner_that_may_be_on_trial() {
    let with_learner = |members: u64, programs: &[Option<&str>]| {
        let mut cluster = cluster(members);
        let last = cluster.members.len() - 1;
        cluster.members[last].member.is_learner = true;
        status(&mut cluster, last).is_learner = true;
        for (seen, text) in cluster.members.iter_mut().zip(programs) {
            seen.answer.as_mut().unwrap().metrics = text.map(Metrics::parse).ok_or_else(String::new);
        }
        cluster
    };
    let (etcd, stanchion) = (Some(""), Some(STANCHION));
    for (programs, remedy) in [
        (&[None, None, None, stanchion][..], "to end the trial"),
        (&[etcd, None, None, None], "to end the trial"),
        (&[None, None, None, None], "unless it is on trial: stanchion ctl member promote 4"),
        (&[stanchion, etcd, stanchion], "stanchion ctl member promote 3"),
    ] {
        let findings = membership::check(&with_learner(programs.len() as u64, programs), None);
        assert!(findings.len() == 1 && findings[0].remedy.starts_with(remedy), "{programs:?}: {findings:#?}");
    }
    let unknown = membership::check(&with_learner(4, &[etcd, None, None, None]), None).remove(0);
    assert!(unknown.fact.contains("may run Stanchion"), "{unknown:?}");
    let repair = remedies(with_learner(4, &[]), &[7, 7, 7, 8]).remove(0);
    assert!(repair.contains("add m4 again without data (a learner with --learner)"), "{repair}");
}

#[test]
fn a_cluster_with_etcd_gets_no_command_for_the_service_of_stanchion() {
    let found = |runs_stanchion: &[usize]| {
        let mut cluster = cluster(3);
        runs_stanchion.iter().for_each(|at| measure(&mut cluster, *at, STANCHION));
        status(&mut cluster, 0).version = "3.7.5".to_owned();
        cluster.members[2].answer = Err(Silence::Other("refused"));
        cluster.unusable.push(("10.9.9.9:2379".to_owned(), Silence::Other("refused")));
        let findings = membership::check(&cluster, None);
        findings
            .iter()
            .map(|finding| (finding.check, finding.remedy.contains("systemctl")))
            .collect::<Vec<_>>()
    };
    for (runs_stanchion, has_command) in [(&[][..], false), (&[0], false), (&[0, 1], true)] {
        let expected = ["endpoint", "mixed-versions", "unreachable"].map(|check| (check, has_command));
        assert_eq!(found(runs_stanchion), expected, "{runs_stanchion:?}");
    }
}

#[test]
fn a_mixed_cluster_gets_a_note_about_the_parts_that_etcd_does_not_compare() {
    let mut cluster = cluster(3);
    let hashes = (1..).zip([7; 3]).collect();
    let compared = compare(&cluster.membership(), &hashes);
    let data = Data { compared, revision: 2, hashes, skipped: BTreeMap::new(), revisions: BTreeMap::new() };
    (0..3).for_each(|index| measure(&mut cluster, index, "stanchion_database_verified 1"));
    assert!(alarms::check(&cluster, Some(&data)).is_empty());
    measure(&mut cluster, 2, "");
    let note = alarms::check(&cluster, Some(&data)).remove(0);
    assert_eq!(note.severity, Severity::Note);
    assert!(note.fact.contains(&format!("not compared with {},", cluster.name(3))), "{}", note.fact);
}
