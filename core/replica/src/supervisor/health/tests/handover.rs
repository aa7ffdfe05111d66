//! Tests when the leadership moves, and when it pauses.

use super::*;

#[test]
fn a_leader_with_a_slow_log_hands_over_and_stays_ready() {
    for voters in [3, 5] {
        let mut model = Model::new(voters);
        model.machine(1).log.takes = ms(300);
        model.run(4_000);
        assert_eq!(model.transfers.len(), 1);
        model.run(10_000);
        assert_eq!(model.verdict(1), Some((Sickness::SlowLog, Some(model.leader), false)));
        assert_eq!(model.condition(1).unready_for(), None);
    }
}

#[test]
fn a_cut_off_follower_forwards_and_the_leader_stays() {
    let mut model = Model::new(3);
    model.set_links(&[[1, 2]], NEVER);
    model.run(1_000);
    assert_eq!(model.verdict(2), Some((Sickness::CutOff, Some(3), false)));
    model.run(2_000);
    for _ in 0..140 {
        model.run(500);
        assert_eq!(model.verdict(2), Some((Sickness::CutOff, Some(3), true)));
    }
    model.set_links(&[[1, 2]], Duration::ZERO);
    model.run(2_000);
    assert_eq!((model.transfers.len(), model.verdict(2)), (0, None));
}

/// A cluster with a lease of an hour, a minute after its second handover. Member 2 leads.
fn in_long_pause() -> Model {
    let mut model = Model { longest_lease: ms(3_600_000), ..Model::new(3) };
    for leader in [1, 3] {
        model.machine(leader).log.takes = ms(300);
        model.run(5_000);
        model.machine(leader).log.takes = STEP;
        model.run(60_000);
    }
    assert_eq!(model.leader, 2);
    model
}

#[test]
fn a_sick_leader_stays_if_each_successor_would_cut_off_a_voter() {
    let mut model = Model::new(3);
    model.set_links(&[[2, 3]], NEVER);
    model.machine(1).database.takes = NEVER;
    model.run(10_000);
    assert_eq!((model.leader, model.verdict(1)), (1, Some((Sickness::HungDatabase, Some(3), false))));
}

#[test]
fn a_damaged_leader_stays_if_its_followers_have_no_link() {
    let mut model = Model::new(3);
    model.set_links(&[[2, 3]], NEVER);
    model.run(5_000);
    model.machine(1).supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    model.run(30_000);
    assert_eq!((model.leader, model.condition(1).phase), (1, Phase::Serving));
}

#[test]
fn a_distant_leader_hands_over_unless_its_own_traffic_may_fill_the_link() {
    for (traffic, transfers) in [(10, 1), (10_000, 0)] {
        let mut model = Model { traffic, ..Model::new(3) };
        model.set_links(&[[1, 2], [1, 3]], ms(600));
        model.run(4_500);
        assert_eq!((model.transfers.len(), model.has_diverted), (transfers, false));
    }
}

#[test]
fn a_cause_that_follows_the_leader_moves_it_once_a_minute() {
    let mut model = Model::new(3);
    for _ in 0..130 {
        let leader = model.leader;
        model
            .machines
            .iter_mut()
            .for_each(|(id, it)| it.log.takes = if *id == leader { ms(300) } else { STEP });
        model.run(1_000);
    }
    assert_eq!(model.transfers.len(), 3);
    assert!(model.transfers.windows(2).all(|pair| pair[1] - pair[0] >= ms(60_000)));
}

#[test]
fn slow_spells_leave_a_long_lease_the_time_to_expire() {
    let mut model = Model::new(3);
    model.longest_lease = ms(90_000);
    let mut spell = |slow, sound| {
        let leader = model.leader;
        model.machine(leader).log.takes = ms(300);
        model.run(slow);
        assert!(model.verdict(leader).is_some_and(|(_, substitute, _)| substitute.is_some()));
        model.machine(leader).log.takes = STEP;
        model.run(sound);
        model.transfers.len()
    };
    assert_eq!([0; 6].map(|_| spell(5_000, 65_000)), [1, 2, 2, 2, 3, 4]);
    assert_eq!(spell(65_000, 0), 4, "long spells may recur too");
}

#[test]
fn a_frozen_disk_does_not_wait_for_a_lease() {
    let mut model = in_long_pause();
    let leader = model.leader;
    model.machine(leader).database.takes = ms(3_600_000);
    model.run(25_000);
    assert_eq!(model.transfers.len(), 2);
    model.run(10_000);
    assert_eq!(model.transfers.len(), 3);
}

#[test]
fn neither_a_slow_link_nor_a_distant_follower_moves_the_leadership() {
    for links in [&[[1, 3]][..], &[[1, 3], [2, 3]]] {
        let mut model = Model::new(3);
        model.set_links(links, ms(600));
        model.run(75_000);
        model.assert_no_action();
    }
}

fn has_priority(model: &Model, id: u64) -> bool {
    !model.machines[&id].supervisor.state.health.is_unfit(model.now)
}

/// Three members, of which the last one is distant.
fn two_sites() -> Model {
    let mut model = Model::new(3);
    model.set_links(&[[1, 3], [2, 3]], ms(100));
    model.run(10_000);
    model
}

#[test]
fn a_distant_leader_stays_if_an_operator_has_chosen_it() {
    let mut model = Model { leader: 3, ..two_sites() };
    model.run(70_000);
    model.assert_no_action();
}

#[test]
fn a_follower_that_would_hand_over_has_no_priority() {
    let site: &[[u64; 2]] = &[[1, 3], [1, 4], [1, 5], [2, 3], [2, 4], [2, 5]];
    for (voters, slow, expected) in
        [(5, site, false), (3, &[[1, 2]], true), (3, &[[1, 2], [1, 3], [2, 3]], true)]
    {
        let mut model = Model::new(voters);
        let (name, peer_urls) = Default::default();
        let settings = crate::membership::auto::Settings {
            name,
            peer_urls,
            may_found: false,
            priority: 5,
            max_learners: 1,
        };
        model.machine(2).supervisor.config.membership = Some(settings);
        model.set_links(slow, ms(600));
        model.run(15_000);
        for _ in 0..70 {
            model.run(1_000);
            assert_eq!(has_priority(&model, 2), expected, "{slow:?} at {:?}", model.now);
        }
        model.set_links(slow, Duration::ZERO);
        model.run(8_000);
        assert!(has_priority(&model, 2), "{slow:?}");
    }
}

#[test]
fn a_member_in_a_crash_loop_causes_no_handover() {
    for period in (1_100..3_000).step_by(300) {
        let mut model = Model::new(3);
        model.set_links(&[[1, 3], [2, 3]], NEVER);
        for _ in 0..20 {
            model.run(period);
            // Only the follower's pings fall into the short runs.
            let now = model.now;
            model.machine(2).links.answered(now, 3, ms(1));
        }
        assert_eq!(model.transfers, [], "{period}");
    }
}

#[test]
fn a_member_that_answers_late_gets_no_leadership_for_its_own_quick_pings() {
    for has_third_voter in [true, false] {
        let mut model = Model::new(3);
        if !has_third_voter {
            model.set_links(&[[1, 2], [2, 3]], NEVER);
        }
        for _ in 0..1_000 {
            let now = model.now;
            for id in [1, 2] {
                model.machine(id).pings.insert(3, now + PING);
                model.machine(id).links.answered(now, 3, ms(1_500));
            }
            model.run(STEP.as_millis() as u64);
        }
        assert_eq!(model.transfers, []);
    }
}

#[test]
fn the_successor_is_the_voter_nearest_to_a_majority() {
    let mut model = two_sites();
    model.machine(1).log.takes = ms(300);
    model.run(5_000);
    assert_eq!(model.leader, 2);
}

/// Lets member 1 lead, and replaces it while its links have this round trip. Returns the seconds of the pause that a peer reports.
fn pause_after_election(model: &mut Model, trip: Duration) -> u64 {
    for (leader, trip) in [(1, Duration::ZERO), (2, trip)] {
        model.set_links(&[[1, 2], [1, 3]], trip);
        model.run(1_000);
        model.leader = leader;
        model.transfers.push(model.now);
        model.run(100);
    }
    model.set_links(&[[1, 2], [1, 3]], Duration::ZERO);
    let began = model.now;
    while model.machines[&2].supervisor.latencies(model.now, &model.local(2)).unwrap().has_handed_over {
        model.run(1_000);
    }
    (model.now - began).as_secs()
}

#[test]
fn only_repeated_failures_of_a_leader_begin_a_pause_in_which_leases_expire() {
    for (trip, pauses) in [(Duration::ZERO, [0, 0, 0]), (NEVER, [0, 60, 200])] {
        let mut model = Model { longest_lease: ms(90_000), ..Model::new(3) };
        assert_eq!([0; 3].map(|_| pause_after_election(&mut model, trip)), pauses);
    }
}

#[test]
fn a_follower_that_loses_its_link_repeatedly_begins_no_pause() {
    let mut model = Model::new(3);
    for trip in [NEVER, STEP, NEVER, STEP] {
        model.set_links(&[[1, 2]], trip);
        model.run(5_000);
    }
    assert!(!model.machines[&2].supervisor.state.pause.lasts(model.now));
}

#[test]
fn a_report_may_have_unknown_and_missing_fields() {
    let report: Latencies =
        serde_json::from_str(r#"{"has_handed_over":true,"unsteady_leaders":[1]}"#).unwrap();
    assert_eq!(report, Latencies { has_handed_over: true, ..Latencies::default() });
}
