//! Snapshots for members that need entries before the start of the log.

use std::path::Path;

use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_replica::boot::{Bootstrap, Identity};
use stanchion_replica::consensus::TruncationPolicy;
use stanchion_replica::membership::{self, ChangeContext, added_member_id};
use stanchion_replica::older;
use stanchion_watch::{KeyRange, Options, ResponseKind};
use tempfile::TempDir;

use crate::cluster::{Cluster, Member, founders};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Truncates the log often and keeps few entries.
const EAGER: TruncationPolicy = TruncationPolicy {
    snapshot_count: 20,
    catch_up_entries: 5,
    snapshot_bytes: u64::MAX,
    log_bytes: u64::MAX,
};

fn dirs() -> Vec<TempDir> {
    (0..4).map(|_| tempfile::tempdir().unwrap()).collect()
}

fn three(dirs: &[TempDir]) -> Cluster {
    three_with(dirs, EAGER)
}

fn three_with(dirs: &[TempDir], policy: TruncationPolicy) -> Cluster {
    let start = |(name, dir): (&&str, &TempDir)| Member::start(dir.path(), &founders(&NAMES, name), policy);
    let mut cluster = Cluster::new(NAMES.iter().zip(dirs).map(start).collect());
    cluster.tick(40);
    cluster
}

fn put_many(cluster: &mut Cluster, n: usize) {
    for i in 0..n {
        cluster.leader().put(&format!("k{}", i % 7), &i.to_string());
        cluster.settle();
    }
    cluster.tick(2);
}

fn assert_equal(cluster: &Cluster) {
    let hashes: Vec<_> = cluster.members.iter().map(|m| m.applier().store().hash_kv(0).unwrap()).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

/// Position of a follower.
fn follower(cluster: &mut Cluster) -> usize {
    let leader = cluster.leader().id;
    cluster.members.iter().position(|member| member.id != leader).unwrap()
}

#[test]
fn a_member_behind_the_truncated_log_gets_the_database_and_its_watchers_all_events() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    put_many(&mut cluster, 3);
    let lagging = follower(&mut cluster);
    let id = cluster.members[lagging].id;
    let stream = cluster.members[lagging].hub.open();
    let all = KeyRange::new(b"k", b"l").unwrap();
    cluster.members[lagging].hub.create(stream, 0, all, Options::default()).unwrap();

    cluster.cut_off.push(id);
    put_many(&mut cluster, 100);
    cluster.cut_off.clear();
    cluster.tick(40);
    assert_eq!(cluster.members[lagging].installed, 1);
    assert_equal(&cluster);
    put_many(&mut cluster, 10);
    assert_eq!(cluster.members[lagging].installed, 1, "from there on entries are enough");
    assert_equal(&cluster);

    let member = &mut cluster.members[lagging];
    let mut revisions = Vec::new();
    loop {
        while let Some(response) = member.hub.poll(stream) {
            if let ResponseKind::Events { events, .. } = response.kind {
                revisions.extend(events.iter().map(|event| event.revision));
            }
        }
        let Some(job) = member.hub.begin_catch_up() else { break };
        let history = member.applier().store().read();
        member.hub.finish_catch_up(job.run(&history));
    }
    assert_eq!(revisions, (5..=114).collect::<Vec<i64>>(), "each event once, in order");

    // The member restarts from the received database.
    let revision = member.applier().store().revision();
    let name = NAMES[lagging];
    drop(cluster);
    let again = Member::start(dirs[lagging].path(), &founders(&NAMES, name), EAGER);
    assert!(again.applier().store().revision() > revision - 30, "the database was kept");
}

/// A member with old permissions after a snapshot would accept users whose access was revoked.
#[test]
fn a_received_database_brings_users_and_permissions() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let lagging = follower(&mut cluster);
    let id = cluster.members[lagging].id;
    cluster.cut_off.push(id);
    let user = pb::AuthUserAddRequest { name: "root".into(), ..Default::default() };
    cluster.leader().propose(RequestKind::AuthUserAdd, &user);
    cluster.settle();
    let role = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    cluster.leader().propose(RequestKind::AuthUserGrantRole, &role);
    cluster.settle();
    cluster.leader().propose(RequestKind::AuthEnable, &pb::AuthEnableRequest::default());
    cluster.settle();
    // These writes are refused, but their entries count.
    put_many(&mut cluster, 100);
    cluster.cut_off.clear();
    cluster.tick(40);
    assert_eq!(cluster.members[lagging].installed, 1);
    for member in &cluster.members {
        let auth = member.applier().auth();
        assert_eq!((auth.is_enabled(), auth.revision(), auth.users().count()), (true, 3, 1));
    }
}

#[test]
fn a_crash_before_the_database_is_in_place_is_healed_by_the_next_start() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let lagging = follower(&mut cluster);
    let id = cluster.members[lagging].id;
    cluster.cut_off.push(id);
    put_many(&mut cluster, 100);

    // The member stops after it has received the leader's database and recorded the snapshot.
    let leader = cluster.leader();
    let heartbeat = leader.raft.leadership();
    let (snapshot, bytes) = leader.image();
    let mut message = stanchion_raft::Message::new(stanchion_raft::MessageType::Snap, id);
    (message.from, message.term) = (leader.id, heartbeat.term);
    let index = snapshot.metadata.index;
    message.snapshot = Some(Box::new(snapshot));
    cluster.members[lagging].receive_database(message, &bytes);
    cluster.members[lagging].run_only_the_log();
    let name = NAMES[lagging];
    drop(cluster.members.remove(lagging));
    let received = format!("member/snap/{index:016x}.snap.db");
    assert!(dirs[lagging].path().join(&received).exists());

    let again = Member::start(dirs[lagging].path(), &founders(&NAMES, name), EAGER);
    assert_eq!(again.applier().applied().index, index);
    assert!(!dirs[lagging].path().join(&received).exists());
    cluster.members.insert(lagging, again);
    cluster.cut_off.clear();
    cluster.tick(40);
    assert_equal(&cluster);
}

#[test]
fn a_lost_database_is_sent_again() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let lagging = follower(&mut cluster);
    let id = cluster.members[lagging].id;
    cluster.cut_off.push(id);
    put_many(&mut cluster, 100);
    cluster.cut_off.clear();
    cluster.lose_databases = 2;
    cluster.tick(60);
    assert_eq!(cluster.members[lagging].installed, 1);
    let sent: usize = cluster.members.iter().map(|member| member.sent).sum();
    assert!(sent >= 3, "{sent} databases set out");
    put_many(&mut cluster, 1);
    assert_equal(&cluster);
}

#[test]
fn the_log_keeps_eight_times_as_much_for_responsive_members() {
    for (entries, databases) in [(35, 0), (100, 1)] {
        let dirs = dirs();
        let mut cluster = three(&dirs);
        let lagging = follower(&mut cluster);
        let id = cluster.members[lagging].id;
        cluster.cut_off.push(id);
        for i in 0..entries {
            cluster.leader().put("k", &i.to_string());
            cluster.settle();
        }
        cluster.cut_off.clear();
        cluster.tick(40);
        assert!(cluster.leader().truncations > 0);
        assert_eq!(cluster.members[lagging].installed, databases, "{entries} entries");
        assert_equal(&cluster);
    }
}

#[test]
fn the_log_keeps_eight_times_the_bytes_for_an_absent_member() {
    for (entries, databases) in [(60, 0), (120, 1)] {
        let dirs = dirs();
        let mut cluster =
            three_with(&dirs, TruncationPolicy { catch_up_entries: 5000, log_bytes: 10_000, ..EAGER });
        let lagging = follower(&mut cluster);
        cluster.cut_off.push(cluster.members[lagging].id);
        cluster.tick(30);
        for _ in 0..entries {
            cluster.leader().put("k", &"x".repeat(1000));
            cluster.settle();
        }
        cluster.cut_off.clear();
        cluster.tick(40);
        assert_eq!(cluster.members[lagging].installed, databases, "{entries} entries");
    }
}

/// Writes during `ticks`, enough to truncate the log in most of them.
fn write_for(cluster: &mut Cluster, ticks: usize) {
    for _ in 0..ticks {
        put_many(cluster, 30);
    }
}

#[test]
fn one_database_is_enough_however_long_it_and_its_answer_take() {
    catches_up_with_one_database(EAGER);
}

#[test]
fn one_database_is_enough_if_bytes_limit_the_log() {
    catches_up_with_one_database(TruncationPolicy { catch_up_entries: 5000, log_bytes: 50, ..EAGER });
}

fn catches_up_with_one_database(policy: TruncationPolicy) {
    let dirs = dirs();
    let mut cluster = three_with(&dirs, policy);
    let lagging = follower(&mut cluster);
    let id = cluster.members[lagging].id;
    cluster.cut_off.push(id);
    put_many(&mut cluster, 100);
    cluster.cut_off.clear();
    cluster.hold_databases = true;
    // The member is unreachable for more than two election timeouts, several times.
    for _ in 0..4 {
        write_for(&mut cluster, 2);
        cluster.cut_off.push(id);
        cluster.tick(20);
        write_for(&mut cluster, 2);
        cluster.cut_off.clear();
    }
    assert!(cluster.leader().truncations > 16);
    // The database arrives, and heartbeats are answered long before it is installed.
    cluster.members[lagging].hang();
    cluster.hold_databases = false;
    cluster.tick(400);
    write_for(&mut cluster, 3);
    cluster.members[lagging].wake();
    write_for(&mut cluster, 10);
    let sent: usize = cluster.members.iter().map(|member| member.sent).sum();
    assert_eq!((sent, cluster.members[lagging].installed), (1, 1));
    cluster.tick(20);
    assert_equal(&cluster);
}

/// Adds a new member and starts it.
fn join(cluster: &mut Cluster, dir: &Path, is_learner: bool) -> u64 {
    let peer_urls = vec!["http://127.0.0.1:4".to_owned()];
    let id = added_member_id(&peer_urls, 1);
    let member = membership::Member { id, peer_urls, is_learner, ..membership::Member::default() };
    let context = ChangeContext { member, is_promote: false }.to_json().into();
    let kind = if is_learner { ConfChangeType::AddLearnerNode } else { ConfChangeType::AddNode };
    let change = ConfChange { context, ..ConfChange::new(kind, id) };
    cluster.leader().raft.propose_change(change);
    cluster.tick(2);
    let identity = Identity { member_id: id, cluster_id: 1 };
    cluster.members.push(Member::start_as(dir, &Bootstrap::Join(identity), EAGER));
    cluster.tick(40);
    id
}

#[test]
fn a_joining_member_gets_the_whole_log_or_the_database() {
    for entries in [3, 100] {
        let dirs = dirs();
        let mut cluster = three(&dirs);
        put_many(&mut cluster, entries);
        join(&mut cluster, dirs[3].path(), entries == 100);
        put_many(&mut cluster, 3);
        assert_equal(&cluster);
        assert_eq!(cluster.members[3].installed, usize::from(entries == 100));
        for member in &cluster.members {
            assert_eq!(member.applier().cluster().members().count(), 4);
        }
        // The new member now counts: if it votes, a quorum needs it.
        drop(cluster.members.remove(3));
        let identity = Identity { member_id: 1, cluster_id: 1 };
        let again = Member::start_as(dirs[3].path(), &Bootstrap::Join(identity), EAGER);
        assert_ne!(again.id, identity.member_id, "its directory says who it is");
        cluster.members.push(again);
        put_many(&mut cluster, 3);
        cluster.tick(10);
        assert_equal(&cluster);
    }
}

#[test]
fn a_snapshot_record_has_its_snapshot_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::start(dir.path(), &founders(&["a"], "a"), EAGER);
    member.run();
    for i in 0..100 {
        member.put("k", &i.to_string());
        member.run();
    }
    assert!(member.truncations > 3);
    let (newest, broken) = member.files.snapshots.load_newest().unwrap();
    assert!(broken.is_empty());
    let snapshot = stanchion_raft::Snapshot::decode(newest.unwrap().data).unwrap();
    assert_eq!(snapshot.metadata.conf_state.voters, [member.id]);
    let cluster = older::members_of_snapshot(&snapshot.data).unwrap();
    assert_eq!(&cluster, member.applier().cluster());
    let files = std::fs::read_dir(dir.path().join("member/snap")).unwrap().count();
    assert_eq!(files, 1 + 2, "the database and the newest two");
}

/// Creates a cluster of one member with some writes.
fn alone(dir: &Path) -> Cluster {
    let mut cluster = Cluster::new(vec![Member::start(dir, &founders(&["a"], "a"), EAGER)]);
    cluster.tick(2);
    put_many(&mut cluster, 3);
    cluster
}

#[test]
fn reads_are_free_until_another_member_joins() {
    let dirs = dirs();
    let mut cluster = alone(dirs[0].path());
    assert!(cluster.leader().raft.reads_are_free());
    join(&mut cluster, dirs[1].path(), true);
    assert!(!cluster.leader().raft.reads_are_free(), "a learner may apply entries first");
    let mut cluster = alone(dirs[2].path());
    join(&mut cluster, dirs[3].path(), false);
    assert!(cluster.members.iter().all(|member| !member.raft.reads_are_free()));
}

#[test]
fn a_database_that_is_older_than_its_snapshot_is_not_served() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    put_many(&mut cluster, 30);
    let snap = dirs[0].path().join("member/snap");
    std::fs::copy(snap.join("db"), snap.join(format!("{:016x}.snap.db", 99))).unwrap();
    let error = cluster.members[0].install(99).unwrap_err().to_string();
    assert!(error.contains("older than snapshot 99"), "{error}");
}

#[test]
fn each_snapshot_with_another_history_leaves_a_file() {
    let dirs = dirs();
    let (mut own, snap) = (alone(dirs[0].path()), dirs[0].path().join("member/snap"));
    own.leader().put("k", "own");
    own.tick(1);
    for (dir, value) in dirs[1..].iter().zip(["other", "a further one"]) {
        let mut other = alone(dir.path());
        other.leader().put("k", value);
        other.tick(1);
        let (snapshot, bytes) = other.leader().image();
        std::fs::write(snap.join(format!("{:016x}.snap.db", snapshot.metadata.index)), bytes).unwrap();
        own.members[0].install(snapshot.metadata.index).unwrap();
        std::fs::remove_file(snap.join("db.disputed")).expect(value);
    }
}

#[test]
fn a_leader_with_a_hanging_disk_does_not_hold_up_a_snapshot() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let old = cluster.leader().id;
    cluster.cut_off =
        cluster.members.iter().map(|member| member.id).filter(|id| *id != old).take(1).collect();
    cluster.tick(25);
    put_many(&mut cluster, 60);
    (cluster.cut_off, cluster.hold_databases) = (Vec::new(), true);
    cluster.leader().hang();
    cluster.leader().put("k", "1");
    cluster.tick(25);
    assert_ne!(cluster.leader().id, old);
}
