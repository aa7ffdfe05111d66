//! Hanging disks: a leader transfers leadership, a follower does not campaign, and both recover.

use std::time::Duration;

use stanchion_raft::MessageType;
use stanchion_replica::consensus::TruncationPolicy;

use crate::cluster::{Cluster, Member, founders};

/// Election timeout of the test cluster, in ticks.
const ELECTION: usize = 10;

fn three(dirs: &[tempfile::TempDir]) -> Cluster {
    let names = ["a", "b", "c"];
    let start = |(name, dir): (&&str, &tempfile::TempDir)| {
        Member::start(dir.path(), &founders(&names, name), TruncationPolicy::default())
    };
    let mut cluster = Cluster::new(names.iter().zip(dirs).map(start).collect());
    cluster.tick(40);
    cluster
}

fn dirs() -> Vec<tempfile::TempDir> {
    (0..3).map(|_| tempfile::tempdir().unwrap()).collect()
}

fn place(cluster: &Cluster, id: u64) -> usize {
    cluster.members.iter().position(|member| member.id == id).unwrap()
}

fn term(member: &Member) -> u64 {
    member.raft.leadership().term
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_after_two_election_timeouts() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let old = cluster.leader().id;
    let at = place(&cluster, old);
    let before = term(&cluster.members[at]);
    cluster.members[at].hang();
    cluster.members[at].put("k", "1");
    cluster.settle();
    cluster.tick(2 * ELECTION - 1);
    assert!(cluster.members[at].is_leader(), "a disk that is merely slow costs no leadership");
    cluster.tick(1);
    assert!(!cluster.members[at].is_leader());
    let leader = cluster.leader().id;
    assert_ne!(leader, old);
    assert_eq!(cluster.leader().raft.leadership().term, before + 1, "one election, which was asked for");

    // The other members continue, and the old leader's unwritten entry is not lost.
    cluster.leader().put("k", "2");
    cluster.tick(3 * ELECTION);
    assert_eq!(cluster.leader().id, leader, "nobody is disturbed by the member whose disk hangs");
    for member in cluster.members.iter().filter(|member| member.id != old) {
        assert_eq!(member.get("k").as_deref(), Some("2"));
    }
    cluster.members[at].wake();
    cluster.tick(2);
    assert_eq!(cluster.members[at].get("k").as_deref(), Some("2"));
    let hashes: Vec<_> = cluster.members.iter().map(|m| m.applier().store().hash_kv(0).unwrap()).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

/// Receivers of a member's messages of this type, in ascending order. The messages are dropped.
fn receivers(member: &mut Member, msg_type: MessageType) -> Vec<u64> {
    member.run();
    let sent = std::mem::take(&mut member.outbox);
    let mut to: Vec<u64> = sent.iter().filter(|m| m.msg_type == msg_type).map(|m| m.to).collect();
    to.sort_unstable();
    to
}

#[test]
fn heartbeats_do_not_wait_behind_fsync() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let leader = cluster.leader().id;
    let at = place(&cluster, leader);
    let mut others: Vec<u64> =
        cluster.members.iter().map(|member| member.id).filter(|id| *id != leader).collect();
    others.sort_unstable();
    // The log has an entry, and its sync does not return.
    let member = &mut cluster.members[at];
    member.hang();
    member.put("k", "1");
    assert_eq!(receivers(member, MessageType::App), others, "entries leave before they are synced");
    for tick in 1..ELECTION {
        member.raft.handle_tick(Duration::ZERO).unwrap();
        assert_eq!(receivers(member, MessageType::Heartbeat), others, "tick {tick}");
        assert!(member.owes_syncs(), "the sync has not returned meanwhile");
    }
    // The round that confirms a read also waits.
    let read = member.read();
    assert_eq!(receivers(member, MessageType::Heartbeat), others);
    assert!(!member.has_confirmed(read), "nobody has answered yet");
}

#[test]
fn a_heartbeat_is_answered_during_a_sync_until_the_log_hangs() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let leader = cluster.leader().id;
    let (hanging, silent) = ((place(&cluster, leader) + 1) % 3, (place(&cluster, leader) + 2) % 3);
    let before = term(&cluster.members[hanging]);
    cluster.members[hanging].hang();
    // The leader only gets responses from this member.
    let silent = cluster.members[silent].id;
    cluster.cut_off.push(silent);
    let put = cluster.leader().put("k", "1");
    cluster.settle();
    assert!(cluster.members[hanging].owes_syncs());
    for _ in 1..3 * ELECTION {
        cluster.tick(1);
        let read = cluster.leader().read();
        cluster.settle();
        assert!(cluster.leader().has_confirmed(read), "a read needs answers, not syncs");
    }
    assert_eq!((cluster.leader().id, term(&cluster.members[hanging])), (leader, before));
    assert!(!cluster.leader().effects.contains_key(&put), "what one log of three has is not committed");
    cluster.tick(3 * ELECTION);
    assert!(!cluster.members.iter().any(Member::is_leader), "a leader that cannot commit steps down");
    cluster.members[hanging].wake();
    cluster.tick(4 * ELECTION);
    assert_eq!(cluster.leader().get("k").as_deref(), Some("1"));
}

#[test]
fn a_leader_stays_confirmed_while_all_disks_hang() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let before = term(cluster.leader());
    cluster.members.iter_mut().for_each(Member::hang);
    cluster.leader().put("k", "1");
    cluster.tick(15 * ELECTION);
    let read = cluster.leader().read();
    cluster.settle();
    assert!(cluster.leader().has_confirmed(read));
    cluster.members.iter_mut().for_each(Member::wake);
    cluster.tick(ELECTION);
    assert_eq!((term(cluster.leader()), cluster.leader().get("k").as_deref()), (before, Some("1")));
}

#[test]
fn a_leader_stays_while_the_disks_of_its_majority_hang() {
    for (delay, stays) in [(0, true), (ELECTION / 2, true), (ELECTION + 1, false)] {
        let dirs = dirs();
        let mut cluster = three(&dirs);
        let (old, before) = (cluster.leader().id, term(cluster.leader()));
        let leader = place(&cluster, old);
        let follower = (leader + 1) % 3;
        cluster.members[leader].hang();
        cluster.members[follower].hang();
        cluster.leader().put("k", "1");
        cluster.tick(15 * ELECTION);
        let read = cluster.leader().read();
        cluster.settle();
        assert!(cluster.leader().has_confirmed(read));

        cluster.members[follower].wake();
        cluster.tick(delay);
        assert_eq!(cluster.leader().id == old, stays, "{delay}");
        cluster.members[leader].wake();
        cluster.tick(3 * ELECTION);
        assert_eq!(term(cluster.leader()), before + u64::from(!stays), "{delay}");
        assert_eq!(cluster.leader().get("k").as_deref(), Some("1"));
    }
}

#[test]
fn a_leader_outlasts_a_short_stall_while_a_voter_is_down() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let old = cluster.leader().id;
    cluster.members.remove((place(&cluster, old) + 1) % 3);
    let at = place(&cluster, old);
    cluster.members[at].hang();
    cluster.members[at].put("k", "1");
    cluster.tick(9 * ELECTION);
    assert!(cluster.members[at].is_leader());
    cluster.tick(2 * ELECTION);
    assert!(!cluster.members[at].is_leader(), "the other voter may reach the silent one");
}

#[test]
fn a_leader_with_a_hanging_disk_stops_heartbeats_without_a_successor() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let old = cluster.leader().id;
    let at = place(&cluster, old);
    cluster.members[at].hang();
    cluster.members[at].put("k", "1");
    cluster.settle();
    // The transfer messages are lost.
    for _ in 0..2 * ELECTION + ELECTION / 2 {
        cluster.tick_without_offers();
    }
    assert!(cluster.members[at].is_leader());
    let mut waited = 0;
    while cluster.members[at].is_leader() {
        cluster.tick_without_offers();
        waited += 1;
        assert!(waited <= 2 * ELECTION, "followers that hear nothing elect somebody");
    }
    assert_ne!(cluster.leader().id, old);
    cluster.leader().put("k", "2");
    cluster.tick(1);
    assert_eq!(cluster.leader().get("k").as_deref(), Some("2"));
}

#[test]
fn a_follower_whose_disk_hangs_neither_campaigns_nor_takes_leadership() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let leader = cluster.leader().id;
    let at = (place(&cluster, leader) + 1) % 3;
    let id = cluster.members[at].id;
    cluster.members[at].hang();
    cluster.leader().put("k", "1");
    cluster.tick(ELECTION);
    let before = term(&cluster.members[at]);
    // The member receives no messages and still does not campaign.
    cluster.cut_off.push(id);
    cluster.tick(5 * ELECTION);
    assert_eq!(term(&cluster.members[at]), before);
    assert_eq!(cluster.leader().id, leader);
    cluster.cut_off.clear();
    cluster.tick(1);
    cluster.leader().raft.transfer_leader(id).unwrap();
    cluster.tick(2 * ELECTION);
    assert_eq!(cluster.leader().id, leader, "the offer is not taken");
    cluster.members[at].wake();
    cluster.tick(2);
    cluster.leader().raft.transfer_leader(id).unwrap();
    cluster.settle();
    assert_eq!(cluster.leader().id, id, "with its disk it leads like anybody");
}

#[test]
fn the_only_member_waits_for_its_disk() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(dir.path(), &founders(&["a"], "a"), TruncationPolicy::default());
    let mut cluster = Cluster::new(vec![member]);
    cluster.settle();
    cluster.members[0].hang();
    cluster.members[0].put("k", "1");
    cluster.tick(5 * ELECTION);
    assert!(cluster.members[0].is_leader(), "there is nobody to give way to");
    cluster.members[0].wake();
    cluster.settle();
    assert_eq!(cluster.members[0].get("k").as_deref(), Some("1"));
}

#[test]
fn a_cluster_whose_syncs_all_outlast_an_election_timeout_has_a_leader() {
    for sync in [ELECTION - 1, ELECTION + 3, 3 * ELECTION] {
        let dirs = dirs();
        let mut cluster = three(&dirs);
        let mut led = Vec::new();
        for _ in 0..20 {
            cluster.members.iter_mut().for_each(Member::hang);
            if let Some(leader) = cluster.members.iter_mut().find(|member| member.is_leader()) {
                leader.put("k", "1");
            }
            cluster.tick(sync);
            cluster.members.iter_mut().for_each(Member::wake);
            led.push(cluster.members.iter().find(|member| member.is_leader()).map(term));
        }
        assert!(led[10].is_some() && led[10..].iter().all(|it| *it == led[10]), "{sync}: {led:?}");
    }
}

#[test]
fn the_target_of_a_transfer_has_a_whole_timeout_for_its_election() {
    let dirs = dirs();
    let mut cluster = three(&dirs);
    let leader = cluster.leader().id;
    let at = (place(&cluster, leader) + 1) % 3;
    let target = cluster.members[at].id;
    cluster.members[at].hang();
    cluster.leader().put("k", "1");
    cluster.settle();
    cluster.leader().raft.transfer_leader(target).unwrap();
    cluster.tick(ELECTION - 3);
    cluster.members[at].wake();
    cluster.members[at].run();
    // The next sync has its vote.
    cluster.members[at].hang();
    cluster.settle();
    cluster.cut_off.push(target);
    cluster.tick(ELECTION - 3);
    let old = &cluster.members[place(&cluster, leader)];
    assert_eq!(old.raft.status().transferee, target, "the leader appends nothing yet");
}
