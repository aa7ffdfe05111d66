//! Tests the timers of disks and links.

use super::*;

#[test]
fn long_syncs_between_short_ones_count_unless_all_members_have_them() {
    for throttled in [2..=2, 1..=3] {
        let mut model = Model::new(3);
        for step in 0..200 {
            for id in throttled.clone() {
                model.machine(id).log.takes = if (step + 2 * id) % 6 == 0 { STEP } else { NEVER };
            }
            model.run(100);
            if throttled.contains(&1) {
                model.assert_no_action();
            } else if step >= 45 {
                assert_eq!(model.verdict(2), Some((Sickness::SlowLog, Some(1), false)), "{step}");
            }
        }
    }
}

#[test]
fn a_new_connection_has_no_round_trip_before_its_first_ping() {
    let (cluster, mut links) = (Model::new(3).cluster, LinkTimers::default());
    links.connected(ms(0), 2);
    let trips = [0, 600, 2_000].map(|now| links.latencies(ms(now), PING, &cluster).get(&2).copied());
    assert_eq!(trips, [None, None, Some(ms(1_500))]);
}

#[test]
fn repeated_connections_do_not_hide_lost_pings() {
    let (cluster, mut links) = (Model::new(3).cluster, LinkTimers::default());
    for start in [0, 20_000] {
        links.answered(ms(start), 2, ms(1));
        let trips = [start + 5_000, start + 10_000].map(|now| {
            links.connected(ms(now), 2);
            links.latencies(ms(now), PING, &cluster)[&2]
        });
        assert_eq!(trips, [ms(1), ms(4_500)]);
    }
}

#[test]
fn a_sync_is_overdue_relative_to_the_last_ones() {
    let ms = Duration::from_millis;
    for (usual, limit) in [(1, 10), (300, 1200)] {
        let mut timer = DiskTimer::default();
        timer.begin(ms(0));
        timer.synced(ms(usual));
        assert!(!timer.is_overdue(ms(9000)));
        timer.begin(ms(9000));
        assert_eq!([limit - 1, limit].map(|age| timer.is_overdue(ms(9000 + age))), [false, true]);
    }
}
