//! Lagging members catch up from the log without a burst, and no commit waits for them.

use stanchion_replica::consensus::TruncationPolicy;
use tempfile::TempDir;

use crate::cluster::{CATCH_UP_BYTES, Cluster, Member, founders};

/// Entries that the member has missed.
const MISSED: usize = 300;
/// Minimum cost of an entry in [`CATCH_UP_BYTES`].
const ENTRY: u64 = 512;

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
fn a_member_that_lags_is_caught_up_at_a_pace_and_no_write_waits_for_it() {
    let dirs = dirs();
    let (mut cluster, lagging, _) = with_a_laggard(&dirs);
    let mut missing = lacks(&mut cluster, lagging);
    assert!(missing >= MISSED as u64);
    let mut ticks = 0;
    while missing > 0 {
        write(&mut cluster);
        cluster.tick(1);
        let left = lacks(&mut cluster, lagging);
        // The rest of the previous tick's budget, this tick's budget, and four times the written bytes.
        let most = 2 * CATCH_UP_BYTES / ENTRY + 4;
        assert!(missing - left <= most, "{} entries in one tick", missing - left);
        missing = left;
        ticks += 1;
    }
    assert!((15..40).contains(&ticks), "{ticks} ticks");
    assert_eq!(cluster.members.iter().filter(|member| member.get("k299").is_some()).count(), 3);
}

#[test]
fn a_member_that_lags_gets_everything_at_once_when_the_quorum_needs_it() {
    let dirs = dirs();
    let (mut cluster, lagging, other) = with_a_laggard(&dirs);
    cluster.tick(1);
    assert!(lacks(&mut cluster, lagging) > MISSED as u64 / 2);
    cluster.cut_off.push(other);
    cluster.leader().put("k", "2");
    cluster.settle();
    assert!(cluster.leader().raft.committed() < cluster.leader().raft.status().last_index);
    cluster.tick(3);
    assert_eq!(lacks(&mut cluster, lagging), 0);
    write(&mut cluster);
}
