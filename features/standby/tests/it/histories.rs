//! A standby follows only histories that descend from its data, and knows how current it is.

use stanchion_backup::archive::Point;
use stanchion_backup::format::Keys;
use stanchion_standby::follower::Error;

use crate::cluster::{Cluster, empty_disk};
use crate::follow::{Standby, damage_a_value};

fn followed() -> (Cluster, Standby) {
    let (mut cluster, mut standby) = (Cluster::new(1, Keys::default()), Standby::new(1));
    cluster.pass(8, true);
    cluster.pass(3, false);
    standby.catch_up(&cluster);
    (cluster, standby)
}

/// Applies the rest of the archive, as a promotion does.
fn rest(standby: &mut Standby, cluster: &Cluster) -> Result<(), Error> {
    standby.follower.as_mut().unwrap().catch_up(cluster.now_ms, &mut standby.seen)
}

fn successor(old: &Cluster) -> Cluster {
    let (disk, id) = (Cluster::restored(&old.objects(), Point::Newest).unwrap(), old.id + 1);
    let mut new = Cluster::on(&disk, (id, id), old.target.clone(), Keys::default(), old.now_ms);
    // It waits for the silence of the old cluster.
    new.pass(9, false);
    new.pass(3, true);
    new.pass(3, false);
    new
}

#[test]
fn an_empty_cluster_in_an_emptied_archive_does_not_replace_the_data() {
    for is_format_1 in [false, true] {
        let (old, mut standby) = followed();
        old.target.state().objects.clear();
        let mut empty =
            Cluster::on(&empty_disk(2), (2, old.id), old.target.clone(), Keys::default(), old.now_ms);
        empty.pass(30, true);
        old.target.state().objects.retain(|name, _| !(is_format_1 && name.starts_with("notes/")));
        assert!(matches!(standby.step(&empty), Err(Error::Foreign(_))));
        assert!(standby.step(&empty).is_err() && rest(&mut standby, &empty).is_err());
        standby.follower = None;
        damage_a_value(&standby);
        assert!(matches!(standby.step(&empty), Err(Error::Foreign(_))));
        assert_eq!(standby.seen.state, Some(old.newest()));
    }
}

#[test]
fn a_promotion_has_the_newest_history_or_fails() {
    let (mut cluster, mut standby) = followed();
    for _ in 0..2 {
        cluster = successor(&cluster);
        standby.catch_up(&cluster);
        assert_eq!(standby.seen.state, Some(cluster.newest()));
    }
    cluster = successor(&cluster);
    let complete = cluster.target.names("/complete").pop().unwrap();
    let object = cluster.target.state().objects.remove(&complete).unwrap();
    assert!(matches!(rest(&mut standby, &cluster), Err(Error::Unfinished { .. })));
    cluster.target.state().objects.insert(complete, object);
    rest(&mut standby, &cluster).unwrap();
    assert_eq!(standby.seen.state, Some(cluster.newest()));
}

#[test]
fn only_heartbeats_of_the_cluster_make_the_standby_current() {
    for is_running in [true, false] {
        let (mut cluster, mut standby) = followed();
        if is_running {
            cluster.pass(100, false)
        } else {
            cluster.now_ms += 100_000
        }
        rest(&mut standby, &cluster).unwrap();
        let follower = standby.follower.take().unwrap();
        let lag_ms = cluster.now_ms - follower.current_until_ms();
        assert!(if is_running { lag_ms <= 5000 } else { lag_ms >= 100_000 }, "{lag_ms}");
        assert_eq!(follower.promote(0, cluster.now_ms).unwrap().alive_ms.is_some(), is_running);
    }
}

#[test]
fn a_standby_goes_around_damaged_objects() {
    let (mut cluster, mut behind) = followed();
    cluster.pass(4, true);
    let segment = cluster.target.names("segments/").pop().unwrap();
    cluster.now_ms += cluster.retention_ms / 2;
    cluster.pass(4, true);
    cluster.pass(3, false);
    let part = cluster.target.names("/complete").pop().unwrap().replace("complete", "00000000");
    for (damaged, standby) in [(part, &mut Standby::new(2)), (segment, &mut behind)] {
        cluster.target.damage(&damaged);
        let errors = (0..10).filter(|_| standby.step(&cluster).is_err()).count();
        assert_eq!((errors, &standby.seen.state), (1, &Some(cluster.newest())), "{damaged}");
        // The same bit again.
        cluster.target.damage(&damaged);
    }
}

#[test]
fn a_standby_drops_entries_that_a_copy_of_the_cluster_has_replaced() {
    let (mut original, mut standby) = followed();
    let mut copy = original.copy(2);
    // The copy decides to continue the history, and the original writes once more before the copy does.
    copy.target.state().lost_writes = u64::MAX;
    copy.pass(10, true);
    copy.target.state().lost_writes = 0;
    original.pass(2, true);
    standby.catch_up(&original);
    copy.pass(3, false);
    standby.catch_up(&copy);
    assert_eq!(standby.seen.state, Some(copy.newest()));
}
