//! Lagging members catch up from the log without a delay, because their clients wait for them.

use stanchion_replica::consensus::TruncationPolicy;
use tempfile::TempDir;

use crate::cluster::{Cluster, Member, founders};

/// Entries that the member has missed.
const MISSED: usize = 300;

/// Starts three members and writes while one is disconnected. Returns the ids of that member and of the other
/// follower.
fn with_a_laggard(dirs: &[TempDir]) -> (Cluster, u64, u64) {
    let names = ["a", "b", "c"];
    let start = |(name, dir): (&&str, &TempDir)| {
        Member::start(dir.path(), &founders(&names, name), TruncationPolicy::default())
    };
    let mut cluster = Cluster::new(names.iter().zip(dirs).map(start).collect());
    cluster.tick(40);
    let leader = cluster.leader().id;
    let mut followers = cluster.members.iter().map(|member| member.id).filter(|id| *id != leader);
    let (lagging, other) = (followers.next().unwrap(), followers.next().unwrap());
    cluster.cut_off.push(lagging);
    for n in 0..MISSED {
        cluster.leader().put(&format!("k{n}"), "1");
        cluster.settle();
    }
    cluster.tick(3);
    cluster.cut_off.clear();
    (cluster, lagging, other)
}

fn dirs() -> Vec<TempDir> {
    (0..3).map(|_| tempfile::tempdir().unwrap()).collect()
}

fn lacks(cluster: &mut Cluster, id: u64) -> u64 {
    let leader = cluster.leader();
    leader.raft.status().last_index - leader.raft.matched(id).unwrap()
}

/// Writes once. The commit needs an exchange of messages, but no tick.
fn write(cluster: &mut Cluster) {
    cluster.leader().put("k", "2");
    cluster.settle();
    let leader = cluster.leader();
    assert_eq!(leader.raft.committed(), leader.raft.status().last_index);
}

#[test]
fn a_member_that_lags_gets_everything_at_once_and_completes_the_quorum() {
    let dirs = dirs();
    let (mut cluster, lagging, other) = with_a_laggard(&dirs);
    assert!(lacks(&mut cluster, lagging) >= MISSED as u64);
    cluster.tick(1);
    assert_eq!(lacks(&mut cluster, lagging), 0);
    assert_eq!(cluster.members.iter().filter(|member| member.get("k299").is_some()).count(), 3);
    cluster.cut_off.push(other);
    write(&mut cluster);
}
