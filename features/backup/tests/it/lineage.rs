//! Only a cluster that descends from an archive writes to it.

use std::sync::Arc;

use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::archiver::{Condition, Refusal};
use stanchion_backup::format::{Batch, Keys};
use stanchion_backup::note::Cause;

use crate::cluster::{Cluster, State, empty_disk, keys, restored_state};
use crate::target::Memory;

fn archived(keys: Keys) -> Cluster {
    let mut cluster = Cluster::new(1, keys);
    cluster.pass(12, true);
    cluster.pass(3, false);
    assert!(cluster.is_green());
    cluster
}

/// Checks that a cluster is refused and changes nothing, however far its log grows.
fn assert_refused(cluster: &mut Cluster, refusal: Refusal) {
    let before = cluster.target.state().objects.clone();
    for _ in 0..2 {
        cluster.pass(25, true);
        assert_eq!(cluster.condition(), Condition::Refused(refusal));
        cluster.truncated = cluster.log.last().map_or(0, Batch::first);
        cluster.restart_all();
    }
    assert!(before == cluster.target.state().objects);
}

fn causes(cluster: &Cluster) -> Vec<Cause> {
    let archive = Archive::read(&cluster.objects()).unwrap();
    archive.periods().iter().map(|period| archive.origin(period.history).unwrap().0).collect()
}

fn successor(old: &Cluster, id: u64) -> Cluster {
    let disk = Cluster::restored(&old.objects(), Point::Newest).unwrap();
    Cluster::on(&disk, (id, id), old.target.clone(), old.keys.clone(), old.now_ms)
}

#[test]
fn an_empty_start_and_another_cluster_archive_nothing() {
    for (id, is_format_1) in [(7, false), (8, false), (7, true), (8, true)] {
        let old = archived(Keys::default());
        old.target.state().objects.retain(|name, _| !(is_format_1 && name.starts_with("notes/")));
        let later_ms = old.now_ms + 10 * old.retention_ms;
        let mut other = Cluster::on(&empty_disk(2), (2, id), old.target.clone(), Keys::default(), later_ms);
        assert_refused(&mut other, Refusal::Foreign);
    }
}

#[test]
fn a_member_without_the_key_archives_nothing() {
    for other in [Keys::default(), keys(&["0b"])] {
        let mut cluster = archived(keys(&["0a"]));
        cluster.keys = other;
        cluster.restart_all();
        assert_refused(&mut cluster, Refusal::Key);
        cluster.keys = keys(&["0b", "0a"]);
        cluster.restart_all();
        cluster.pass(15, false);
        // The new key has a base of its own.
        cluster.keys = keys(&["0b"]);
        let (objects, point) = (cluster.objects(), (None, Point::Newest));
        let (state, _) = restored_state(&objects, &mut Archive::read(&objects).unwrap(), point).unwrap();
        assert_eq!(state, cluster.newest());
    }
}

#[test]
fn a_former_follower_goes_on_after_its_log_has_lost_the_last_archived_entry() {
    let mut cluster = archived(Keys::default());
    cluster.target.state().failures = 100;
    cluster.pass(80, true);
    cluster.truncated = cluster.log.last().map_or(0, Batch::first);
    cluster.elect(1);
    cluster.target.state().failures = 0;
    cluster.pass(5, true);
    assert!(cluster.is_green());
    assert_eq!(causes(&cluster), [Cause::First, Cause::Gap]);
}

#[test]
fn a_restored_cluster_waits_for_the_end_of_the_old_one_and_replaces_it() {
    let mut old = archived(Keys::default());
    let (mut new, mut second) = (successor(&old, 8), successor(&old, 9));
    for _ in 0..30 {
        old.pass(1, false);
        new.pass(1, true);
        assert_eq!(new.condition(), Condition::Refused(Refusal::Busy));
    }
    new.pass(12, true);
    assert!(new.is_green());
    assert_eq!(causes(&new), [Cause::First, Cause::Restore]);
    (old.now_ms, second.now_ms) = (new.now_ms, new.now_ms);
    old.restart_all();
    assert_refused(&mut old, Refusal::Replaced);
    assert_refused(&mut second, Refusal::Replaced);
}

#[test]
fn a_running_leader_notices_its_successor() {
    let mut old = archived(Keys::default());
    let mut new = successor(&old, 8);
    new.pass(15, true);
    old.now_ms = new.now_ms;
    old.pass(3, true);
    assert_eq!(old.condition(), Condition::Refused(Refusal::Replaced));
    new.pass(15, true);
    assert!(new.is_green());
}

fn newest_archived(cluster: &Cluster) -> State {
    let objects = cluster.objects();
    restored_state(&objects, &mut Archive::read(&objects).unwrap(), (None, Point::Newest)).unwrap().0
}

#[test]
fn a_copy_of_a_running_cluster_archives_nothing() {
    let mut original = archived(Keys::default());
    let mut copy = original.copy(2);
    // While the original is idle, the log of the copy has the last archived entry.
    for second in 0..40 {
        copy.pass(1, true);
        original.pass(1, (25..35).contains(&second));
        assert!(!copy.is_green() && original.is_green(), "{second}");
        assert!(second < 20 || copy.condition() == Condition::Refused(Refusal::Busy), "{second}");
    }
    assert_eq!(newest_archived(&original), original.newest());
}

#[test]
fn an_older_copy_of_a_lost_cluster_begins_a_fork() {
    let mut original = archived(Keys::default());
    let mut copy = original.copy(2);
    original.pass(5, true);
    original.pass(3, false);
    copy.now_ms = original.now_ms;
    copy.pass(12, true);
    copy.pass(3, false);
    assert_eq!(causes(&copy), [Cause::First, Cause::Fork]);
    assert_eq!(newest_archived(&copy), copy.newest());
    let objects = original.objects();
    let mut archive = Archive::read(&objects).unwrap();
    let first = (Some(archive.periods()[0].history), Point::Newest);
    assert_eq!(restored_state(&objects, &mut archive, first).unwrap().0, original.newest());
    original.now_ms = copy.now_ms;
    original.restart_all();
    assert_refused(&mut original, Refusal::Replaced);
}

#[test]
fn a_leader_leaves_a_history_that_a_copy_has_continued_during_its_pause() {
    let mut original = archived(Keys::default());
    let mut copy = original.copy(2);
    copy.pass(12, true);
    assert!(copy.is_green());
    original.now_ms = copy.now_ms;
    for second in 0..40 {
        original.pass(1, second < 35);
        copy.pass(1, true);
        // The history stays that of the copy, and the original is green only with its own one.
        let newest = newest_archived(&original);
        let is_forked = causes(&original).len() > 1;
        assert!(
            if is_forked { &original } else { &copy }.states[&newest.revision].contains(&newest),
            "{second}"
        );
        assert!(is_forked || !original.is_green(), "{second}");
    }
    assert_eq!(copy.condition(), Condition::Refused(Refusal::Replaced));
    assert!(original.is_green());
    assert_eq!(newest_archived(&original), original.newest());
}

#[test]
fn a_follower_with_another_target_reports_it() {
    let mut cluster = archived(Keys::default());
    let shared = std::mem::replace(&mut cluster.target, Arc::new(Memory::new(2)));
    cluster.restart(1);
    cluster.target = shared;
    cluster.pass(40, true);
    assert!(cluster.is_green());
    assert_eq!([1, 2].map(|member| cluster.condition_of(member)), [Condition::Elsewhere, Condition::Unknown]);
}

#[test]
fn a_follower_with_another_key_reports_it() {
    for other in [Keys::default(), keys(&["0b"])] {
        let mut cluster = archived(keys(&["0a"]));
        let shared = std::mem::replace(&mut cluster.keys, other);
        cluster.restart(1);
        cluster.keys = shared;
        cluster.pass(40, true);
        assert!(cluster.is_green());
        assert_eq!(
            [1, 2].map(|member| cluster.condition_of(member)),
            [Condition::Elsewhere, Condition::Unknown]
        );
    }
}

#[test]
fn of_two_copies_that_start_together_one_writes() {
    let original = archived(Keys::default());
    let (mut first, mut second) = (original.copy(2), original.copy(3));
    // The second one has decided to continue the history, but has not written yet.
    second.target.state().lost_writes = u64::MAX;
    second.pass(10, true);
    second.target.state().lost_writes = 0;
    first.pass(10, true);
    for _ in 0..30 {
        second.pass(1, true);
        first.pass(1, true);
        assert!(first.is_green() && !second.is_green());
    }
    first.pass(3, false);
    assert_eq!(second.condition(), Condition::Refused(Refusal::Busy));
    assert_eq!(newest_archived(&first), first.newest());
}

#[test]
fn a_restored_copy_with_a_clock_that_is_ahead_does_not_replace_a_running_cluster() {
    let mut old = archived(Keys::default());
    let mut new = successor(&old, 8);
    for _ in 0..30 {
        new.now_ms += 3_600_000 * u64::from(new.now_ms <= old.now_ms);
        new.pass(1, true);
        old.pass(1, false);
    }
    assert!(old.is_green());
    assert_eq!(new.condition(), Condition::Refused(Refusal::Busy));
}

#[test]
fn a_member_that_joins_and_leads_at_once_inherits_the_lineage() {
    for cause in [Cause::Gap, Cause::Restore, Cause::Fork] {
        let mut old = archived(Keys::default());
        let mut copy = old.copy(2);
        old.pass(3, true);
        copy.now_ms = old.now_ms;
        let mut cluster = match cause {
            Cause::Gap => old,
            Cause::Restore => successor(&old, 8),
            _ => copy,
        };
        cluster.target.state().failures = 100;
        cluster.pass(if cause == Cause::Gap { 80 } else { 1 }, true);
        cluster.join(1);
        cluster.elect(1);
        cluster.target.state().failures = 0;
        cluster.pass(90, false);
        assert!(cluster.is_green(), "{cause:?}: {:?}", cluster.condition());
        assert_eq!(causes(&cluster), [Cause::First, cause]);
    }
}

#[test]
fn an_empty_start_inherits_nothing_from_an_unfinished_history() {
    let mut new = successor(&archived(Keys::default()), 8);
    let bases = new.target.names("bases/");
    new.pass(12, true);
    new.target.state().objects.retain(|name, _| !name.starts_with("bases/") || bases.contains(name));
    let mut empty = Cluster::on(&empty_disk(2), (2, 8), new.target.clone(), Keys::default(), new.now_ms);
    assert_refused(&mut empty, Refusal::Foreign);
}

#[test]
fn the_origin_is_never_older_than_the_last_base_and_comes_back() {
    let mut cluster = successor(&archived(Keys::default()), 8);
    cluster.pass(12, true);
    let origin = |cluster: &Cluster| {
        let archive = Archive::read(&cluster.objects()).unwrap();
        archive.origin(archive.head().unwrap())
    };
    let (expected, first) = (origin(&cluster), cluster.target.names("/origin_"));
    cluster.pass(cluster.retention_ms / 2000, false);
    cluster.target.state().objects.retain(|name, _| !first.contains(name));
    assert_eq!(origin(&cluster), expected);
    for restarts in [false, true] {
        cluster.target.state().objects.retain(|name, _| !name.contains("/origin_"));
        if restarts {
            cluster.restart_all();
        }
        cluster.pass(15, false);
        assert_eq!(origin(&cluster), expected);
    }
}

#[test]
fn a_follower_with_the_archived_entries_passes_the_lineage_to_a_new_leader() {
    let mut cluster = archived(Keys::default());
    cluster.write();
    cluster.replace(1);
    cluster.elect(1);
    cluster.pass(3, false);
    cluster.replace(0);
    cluster.replace(2);
    cluster.pass(30, false);
    assert!(cluster.is_green(), "{:?}", cluster.condition());
    assert_eq!(newest_archived(&cluster), cluster.newest());
}

#[test]
fn the_lineage_survives_a_move_while_the_leader_waits_for_the_last_writer() {
    for cause in [Cause::Gap, Cause::Restore] {
        let old = archived(Keys::default());
        let mut cluster = if cause == Cause::Gap { old } else { successor(&old, 8) };
        cluster.restart_all();
        cluster.write();
        cluster.replace(1);
        cluster.replace(2);
        cluster.pass(3, true);
        cluster.elect(1);
        cluster.replace(0);
        cluster.pass(30, false);
        assert!(cluster.is_green(), "{cause:?}: {:?}", cluster.condition());
        assert_eq!(causes(&cluster), [Cause::First, cause]);
        assert_eq!(newest_archived(&cluster), cluster.newest());
    }
}

#[test]
fn a_member_that_has_joined_seconds_ago_continues_the_history_at_once() {
    let mut cluster = archived(Keys::default());
    for member in [1, 2, 0, 1] {
        cluster.replace(member);
        cluster.pass(4, true);
        cluster.elect(member);
        cluster.pass(1, true);
        assert!(cluster.is_green(), "{member}: {:?}", cluster.condition());
    }
    assert_eq!(causes(&cluster), [Cause::First]);
}

#[test]
fn green_means_restorable_while_disks_go_back_and_clocks_jump() {
    const JUMPS_MS: [u64; 4] = [3000, 90_000, 3_600_000, 365 * 86_400_000];
    let mut green = 0;
    for seed in 0..8 {
        let mut cluster = Cluster::new(seed, Keys::default());
        cluster.now_ms += 20 * JUMPS_MS[3];
        cluster.restart_all();
        cluster.pass(12, true);
        let mut earlier = Vec::new();
        for round in 0..8 {
            let id = 100 * (seed + 1) + round;
            earlier.push(cluster.copy(id));
            cluster.pass(2, true);
            let jump_ms = JUMPS_MS[usize::try_from(cluster.draw(4)).unwrap()];
            match cluster.draw(6) {
                0 | 1 => cluster.skip(jump_ms),
                2 | 3 => cluster.now_ms -= jump_ms,
                4 => {
                    let (target, now_ms) = (cluster.target.clone(), cluster.now_ms);
                    let mut empty =
                        Cluster::on(&empty_disk(id), (id + 50, 7), target, Keys::default(), now_ms);
                    empty.pass(15, true);
                    assert!(!empty.is_green(), "seed {seed}, round {round}: a start without the disk");
                    cluster.now_ms = empty.now_ms;
                    cluster.restart_all();
                }
                _ => {
                    let at = usize::try_from(cluster.draw(earlier.len() as u64)).unwrap();
                    let now_ms = cluster.now_ms;
                    cluster = earlier.swap_remove(at);
                    cluster.now_ms = now_ms;
                    cluster.restart_all();
                }
            }
            cluster.pass(15, true);
            cluster.pass(10, false);
            if cluster.is_green() {
                assert_eq!(newest_archived(&cluster), cluster.newest(), "seed {seed}, round {round}");
                green += 1;
            }
        }
    }
    assert!(green > 32, "{green} of 64 rounds were green");
}
