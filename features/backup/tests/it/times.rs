//! A time selects one state, or none.

use stanchion_backup::archive::{Archive, Point, Unreachable};
use stanchion_backup::format::Keys;

use crate::cluster::{Cluster, State, restored_state};

const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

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
    let state = |cluster: &Cluster, only, time_ms| {
        restored_state(&cluster.objects(), &mut archive(cluster), (only, Point::Time(time_ms))).unwrap()
    };
    // The clocks of the next leaders are behind.
    for behind_ms in [0, 20_000, 3_600_000] {
        let end_ms = archive(&cluster).periods().last().unwrap().to.time_ms;
        states.push((end_ms, state(&cluster, None, end_ms)));
        states.iter().for_each(|(time_ms, expected)| assert_eq!(state(&cluster, None, *time_ms), *expected));
        cluster.now_ms -= behind_ms.min(cluster.now_ms - 1);
        cluster.elect((cluster.leader + 1) % 3);
        cluster.write();
        cluster.pass(25, true);
        assert!(cluster.is_green());
    }
    // The last clock will show these times again, so only their history selects them.
    for (time_ms, expected) in states {
        let histories = vec![expected.1.history];
        assert_eq!(archive(&cluster).plan(Point::Time(time_ms)), Err(Unreachable::Ambiguous { histories }));
        assert_eq!(state(&cluster, Some(expected.1.history), time_ms), expected);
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
    cluster.pass(16, true);
    let archive = archive(&cluster);
    assert_eq!(archive.periods().len(), 1);
    assert!(matches!(archive.plan(Point::Time(time_ms)), Err(Unreachable::Untimed { .. })));
    assert!(
        archive.plan(Point::Revision(revision)).is_ok()
            && archive.plan(Point::Time(cluster.now_ms - 5000)).is_ok()
    );
}

/// A cluster whose clock can go back by a year.
fn in_1972() -> Cluster {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.now_ms += 2 * YEAR_MS;
    cluster.restart_all();
    cluster
}

/// Lets seconds pass with writes, and returns a time and the state at it.
fn mark(cluster: &mut Cluster, seconds: u64) -> (u64, State) {
    cluster.pass(seconds - 5, true);
    let marked = (cluster.now_ms + 500, cluster.newest());
    cluster.pass(5, true);
    marked
}

fn state_at(cluster: &Cluster, time_ms: u64) -> Result<State, String> {
    let restored = restored_state(&cluster.objects(), &mut archive(cluster), (None, Point::Time(time_ms)));
    restored.map(|(state, _)| state).map_err(|error| error.to_string())
}

#[test]
fn a_clock_that_is_wrong_for_a_while_costs_no_state() {
    for (jump_ms, restarts) in
        [(YEAR_MS.cast_signed(), false), (YEAR_MS.cast_signed(), true), (-YEAR_MS.cast_signed(), false)]
    {
        let mut cluster = in_1972();
        let early = mark(&mut cluster, 10);
        cluster.pass(210, false);
        let (late, hidden_ms) = (mark(&mut cluster, 10), cluster.now_ms + 15_000);
        cluster.now_ms = cluster.now_ms.strict_add_signed(jump_ms);
        if restarts {
            cluster.restart_all();
        }
        cluster.pass(40, true);
        cluster.now_ms = cluster.now_ms.strict_sub_signed(jump_ms);
        let after = mark(&mut cluster, 30);
        assert!(cluster.is_green());
        for (time_ms, state) in [early, late, after] {
            assert_eq!(state_at(&cluster, time_ms), Ok(state), "{jump_ms}");
        }
        for unknown_ms in [hidden_ms, cluster.now_ms + 1] {
            assert!(state_at(&cluster, unknown_ms).is_err(), "{jump_ms}");
        }
        cluster.pass(cluster.retention_ms / 1000, false);
        assert_eq!(archive(&cluster).histories().count(), 1, "{jump_ms}: the old history goes in its time");
    }
}

#[test]
fn a_clock_that_is_set_back_begins_one_history_and_repeats_no_time() {
    let mut cluster = in_1972();
    let once = mark(&mut cluster, 10);
    cluster.pass(100, false);
    let (twice_ms, _) = mark(&mut cluster, 10);
    cluster.now_ms -= 90_000;
    cluster.pass(3, false);
    assert!(cluster.is_green());
    // First the new history has not reached the time, and then both have it.
    for _ in 0..2 {
        let refused = archive(&cluster).plan(Point::Time(twice_ms));
        assert!(matches!(refused, Err(Unreachable::Ambiguous { .. })), "{refused:?}");
        cluster.pass(100, false);
    }
    assert_eq!(state_at(&cluster, once.0), Ok(once.1));
    assert_eq!(archive(&cluster).histories().count(), 2);
}

#[test]
fn a_follower_that_catches_up_gives_no_times() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(10, true);
    (cluster.target.state().failures, cluster.cut_off) = (100, Some(1));
    let (time_ms, _) = mark(&mut cluster, 10);
    cluster.elect(1);
    cluster.target.state().failures = 0;
    let later = mark(&mut cluster, 10);
    assert!(matches!(archive(&cluster).plan(Point::Time(time_ms)), Err(Unreachable::Untimed { .. })));
    assert_eq!(state_at(&cluster, later.0), Ok(later.1));
}

#[test]
fn an_idle_leader_does_not_look_silent_while_its_clock_is_a_little_behind() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(10, true);
    let mut copy = cluster.copy(2);
    cluster.pass(3, true);
    cluster.now_ms -= 50_000;
    for _ in 0..30 {
        cluster.pass(1, false);
        copy.pass(1, false);
    }
    assert!(cluster.is_green() && !copy.is_green());
    assert_eq!(archive(&cluster).periods().len(), 1);
}

fn is_untimed(cluster: &Cluster, time_ms: u64) -> bool {
    matches!(archive(cluster).plan(Point::Time(time_ms)), Err(Unreachable::Untimed { .. }))
}

#[test]
fn times_that_the_clock_shows_twice_are_refused() {
    for next_leader in [None, Some(1)] {
        let mut cluster = in_1972();
        let once = mark(&mut cluster, 10);
        cluster.pass(40, true);
        cluster.now_ms -= 30_000;
        let twice_ms = cluster.now_ms + 15_000;
        next_leader.into_iter().for_each(|leader| cluster.elect(leader));
        let after = mark(&mut cluster, 40);
        assert!(is_untimed(&cluster, twice_ms));
        for (time_ms, state) in [once, after] {
            assert_eq!(state_at(&cluster, time_ms), Ok(state));
        }
        assert_eq!(archive(&cluster).histories().count(), 1);
    }
}

#[test]
fn times_that_the_clock_has_skipped_before_a_write_are_refused() {
    for jump_ms in [30_000, 3_600_000] {
        let mut cluster = in_1972();
        let before = mark(&mut cluster, 10);
        cluster.pass(5, false);
        let (skipped_ms, idle) = (cluster.now_ms + 10_000, cluster.newest());
        cluster.skip(jump_ms);
        cluster.pass(5, false);
        assert_eq!(state_at(&cluster, skipped_ms).ok(), (jump_ms > 60_000).then_some(idle));
        let after = mark(&mut cluster, 10);
        assert!(is_untimed(&cluster, skipped_ms));
        for (time_ms, state) in [before, after] {
            assert_eq!(state_at(&cluster, time_ms), Ok(state));
        }
    }
}

#[test]
fn a_reader_notices_a_leader_whose_clock_is_ahead() {
    let mut cluster = in_1972();
    let (before_ms, _) = mark(&mut cluster, 10);
    let now_ms = cluster.now_ms + 10_000;
    cluster.now_ms += 3_600_000;
    cluster.elect(1);
    let (leaders_ms, _) = mark(&mut cluster, 10);
    let archive = archive(&cluster);
    assert!(matches!(archive.check_time(now_ms - 5000, now_ms), Err(Unreachable::Future { .. })));
    assert_eq!(archive.check_time(before_ms, now_ms), Ok(()));
    assert_eq!(archive.check_time(leaders_ms, now_ms), Ok(()));
    // For a reader with the new leader's clock, the cluster was down.
    assert_eq!(archive.check_time(now_ms - 5000, cluster.now_ms), Ok(()));
    assert!(archive.silence_at(archive.head().unwrap(), now_ms - 5000).is_some());
}

#[test]
fn a_leader_without_a_read_barrier_confirms_no_time() {
    let mut cluster = Cluster::new(1, Keys::default());
    cluster.pass(5, true);
    cluster.is_deposed = true;
    cluster.pass(20, false);
    let refused = archive(&cluster).plan(Point::Time(cluster.now_ms - 10_000));
    assert!(matches!(refused, Err(Unreachable::TooNew { .. })), "{refused:?}");
}

#[test]
fn the_time_after_a_dispute_has_one_new_history() {
    let mut cluster = Cluster::new(1, Keys::default());
    let bases = [false, true, false].map(|is_disputed| {
        cluster.is_disputed = is_disputed;
        cluster.pass(5, true);
        cluster.target.names("/complete").len()
    });
    assert_eq!(bases, [1, 1, 2]);
    assert_eq!(archive(&cluster).histories().count(), 2);
}
