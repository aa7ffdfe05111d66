//! A time selects one state, or none.

use stanchion_backup::archive::{Archive, Point, Unreachable};
use stanchion_backup::format::Keys;

use crate::cluster::{Cluster, restored_state};

fn archive(cluster: &Cluster) -> Archive {
    Archive::read(&cluster.objects()).unwrap()
}

#[test]
fn an_idle_cluster_moves_the_end_of_the_archive() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(5, true);
    cluster.pass(100, false);
    assert!(archive(&cluster).plan(Point::Time(cluster.now_ms - 5000)).is_ok());
    let refused = archive(&cluster).plan(Point::Time(cluster.now_ms + 1));
    assert!(matches!(refused, Err(Unreachable::TooNew { .. })), "{refused:?}");
    assert!(cluster.target.names("/alive_").len() <= 5, "old heartbeats are deleted");
}

#[test]
fn later_writes_do_not_change_the_state_of_a_time() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(5, true);
    let mut states = Vec::new();
    let state = |cluster: &Cluster, time_ms| {
        restored_state(&cluster.objects(), &mut archive(cluster), (None, Point::Time(time_ms))).unwrap()
    };
    // The clocks of the next leaders are behind.
    for behind_ms in [0, 20_000, 3_600_000] {
        let end_ms = archive(&cluster).periods().last().unwrap().to.time_ms;
        states.push((end_ms, state(&cluster, end_ms)));
        cluster.now_ms -= behind_ms.min(cluster.now_ms - 1);
        cluster.elect((cluster.leader + 1) % 3);
        cluster.write();
        cluster.pass(25, true);
        assert!(cluster.is_green());
    }
    for (time_ms, expected) in states {
        assert_eq!(state(&cluster, time_ms), expected);
    }
}

#[test]
fn writes_without_a_known_time_have_only_revisions() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(5, true);
    cluster.target.state().failures = 100;
    cluster.pass(30, true);
    let (time_ms, revision) = (cluster.now_ms - 15_000, cluster.log[20].revision);
    cluster.restart_all();
    cluster.target.state().failures = 0;
    cluster.pass(8, true);
    let archive = archive(&cluster);
    assert_eq!(archive.periods().len(), 1);
    assert!(matches!(archive.plan(Point::Time(time_ms)), Err(Unreachable::Untimed { .. })));
    assert!(
        archive.plan(Point::Revision(revision)).is_ok()
            && archive.plan(Point::Time(cluster.now_ms - 5000)).is_ok()
    );
}
