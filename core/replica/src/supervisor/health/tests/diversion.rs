//! Tests when a member counts as sick, and where its clients go.

use super::*;

#[test]
fn a_follower_whose_log_hangs_forwards_then_is_blocked_and_returns() {
    let mut model = Model::new(3);
    model.machine(2).log.takes = NEVER;
    model.run(2_200);
    assert_eq!(model.verdict(2), Some((Sickness::HungLog, Some(1), false)));
    model.run(2_000);
    assert_eq!(model.verdict(2), Some((Sickness::HungLog, Some(1), true)));
    assert_eq!((model.verdict(1), model.verdict(3), model.leader), (None, None, 1));
    model.machine(2).log.takes = STEP;
    model.run(1_000);
    assert_eq!(model.condition(2), Condition::default());
}

#[test]
fn a_follower_with_a_hung_log_keeps_forwarding_if_it_reaches_only_the_leader() {
    let mut model = Model::new(3);
    model.machine(2).log.takes = NEVER;
    model.run(5_000);
    model.set_links(&[[2, 3]], NEVER);
    for _ in 0..30 {
        model.run(500);
        assert_eq!(model.verdict(2), Some((Sickness::HungLog, Some(1), true)));
    }
}

#[test]
fn a_blocked_member_leaves_its_substitute_only_after_a_long_silence() {
    let mut model = Model::new(5);
    model.machine(2).log.takes = NEVER;
    model.run(5_000);
    model.set_links(&[[1, 2]], NEVER);
    model.run(1_500);
    assert_eq!(model.verdict(2).unwrap().1, Some(1));
    model.run(4_000);
    assert!(model.verdict(2).unwrap().1 > Some(2));
}

#[test]
fn a_blocked_member_keeps_forwarding_while_its_probes_are_late() {
    let mut model = Model::new(3);
    model.machine(2).log.takes = NEVER;
    model.run(5_000);
    let late = model.now + ms(6_000);
    while model.now < late + ms(2_000) {
        model.machine(2).probes.iter_mut().for_each(|(due, ..)| *due = late.max(*due));
        model.run(STEP.as_millis() as u64);
        assert_eq!(model.verdict(2), Some((Sickness::HungLog, Some(1), true)));
    }
}

#[test]
fn a_slow_log_is_better_than_a_long_tunnel() {
    let mut model = Model::new(3);
    model.set_links(&[[1, 2], [1, 3], [2, 3]], ms(100));
    model.machine(2).log.takes = ms(300);
    model.run(5_000);
    assert_eq!(model.verdict(2), Some((Sickness::SlowLog, None, false)));
}

#[test]
fn a_slow_database_is_a_sickness_if_it_throttles_only_its_member() {
    for (slow, is_throttled, leader) in [(1, false, 1), (3, true, 1), (0, true, 1), (1, true, 3)] {
        let mut model = Model::new(3);
        (1..=slow).for_each(|id| model.machine(id).database.takes = ms(600));
        model.machine(1).is_throttled = is_throttled;
        model.run(5_000);
        assert_eq!((model.leader, model.has_diverted), (leader, leader != 1), "{slow} {is_throttled}");
    }
}

#[test]
fn a_hung_database_pauses_the_appends_only_while_the_majority_does_not_need_them() {
    let mut model = Model::new(3);
    model.machine(1).database.takes = NEVER;
    model.run(4_000);
    assert_eq!((model.leader, model.condition(1).unready_for()), (3, Some(Sickness::HungDatabase)));
    assert!(!model.machine(1).supervisor.pauses_appends());
    model.machine(1).has_full_buffer = true;
    model.run(300);
    assert!(model.machine(1).supervisor.pauses_appends());
    model.set_links(&[[1, 2], [2, 3]], NEVER);
    model.run(4_500);
    assert_eq!((model.verdict(1), model.machine(1).supervisor.pauses_appends()), (None, false));
    assert_eq!(model.condition(1).sickness, Some(Sickness::HungDatabase));
}

#[test]
fn a_member_whose_log_hangs_is_not_ready_even_if_all_do() {
    let mut model = Model::new(3);
    model.machines.values_mut().for_each(|it| it.log.takes = NEVER);
    model.run(4_000);
    assert_eq!(model.condition(2).unready_for(), Some(Sickness::HungLog));
    model.assert_no_action();
}

#[test]
fn a_candidate_is_not_cut_off() {
    let mut model = Model::new(3);
    model.machine(1).is_candidate = true;
    model.run(1_500);
    model.assert_no_action();
}

#[test]
fn a_damaged_member_gets_no_clients_and_stays_while_another_one_is_slow() {
    let mut model = Model::new(3);
    model.machine(1).log.takes = ms(300);
    model.run(10_000);
    assert_eq!(model.leader, 3);
    model.machine(2).supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    model.run(20_000);
    assert_eq!(
        (model.verdict(1), model.condition(2).phase),
        (Some((Sickness::SlowLog, Some(3), false)), Phase::Serving)
    );
}

#[test]
fn a_diverged_member_is_a_witness_but_no_substitute() {
    let mut model = Model::new(3);
    model.machine(3).supervisor.state.is_disputed = true;
    model.machine(3).supervisor.handle_damage(Finding::new(Damage::Diverged, "keys"));
    model.machine(1).log.takes = ms(300);
    model.run(6_000);
    assert_eq!((model.leader, model.verdict(1)), (2, Some((Sickness::SlowLog, Some(2), false))));
}

#[test]
fn a_damaged_member_forwards_while_a_voter_serves_better() {
    let substitute = |model: &Model| model.condition(2).diversion.and_then(|it| it.substitute);
    for (damage, with_damaged_peer) in [(Damage::Rows, None), (Damage::Stalled, Some(1))] {
        let mut model = Model::new(3);
        model.set_links(&[[1, 3], [2, 3]], NEVER);
        model.machine(2).supervisor.handle_damage(Finding::new(damage, "page 7"));
        model.run(600);
        assert_eq!((substitute(&model), model.condition(2).sickness), (Some(1), None));
        model.machine(1).supervisor.handle_damage(Finding::new(Damage::Rows, "page 8"));
        model.run(1_000);
        assert_eq!(substitute(&model), with_damaged_peer);
        model.set_links(&[[1, 2]], NEVER);
        model.run(600);
        assert_eq!(substitute(&model), None);
    }
}

#[test]
fn a_damaged_member_forwards_neither_to_etcd_nor_without_the_flag() {
    for runs_etcd in [false, true] {
        let mut model = Model::with(3, runs_etcd);
        model.machine(1).runs_etcd = runs_etcd;
        model.set_links(&[[1, 3], [2, 3]], NEVER);
        model.machine(2).supervisor.handle_damage(Finding::new(Damage::Stalled, "page 7"));
        model.run(5_000);
        model.assert_no_action();
    }
}

#[test]
fn a_fault_of_all_members_causes_no_action() {
    let faults: [fn(&mut Model, Duration); 3] = [
        |model, time| model.machines.values_mut().for_each(|it| it.log.takes = time),
        |model, time| model.machines.values_mut().for_each(|it| it.database.takes = time),
        |model, time| model.set_links(&[[1, 2], [1, 3], [2, 3]], time),
    ];
    for (fault, time) in
        faults.into_iter().flat_map(|fault| [ms(300), ms(950), NEVER].map(|time| (fault, time)))
    {
        let mut model = Model::new(3);
        for lasts in [1_310, 2_430, 8_070] {
            fault(&mut model, time);
            model.run(lasts);
            fault(&mut model, STEP);
            model.run(3_000);
        }
        model.assert_no_action();
    }
}

#[test]
fn a_member_that_the_majority_needs_is_not_sick() {
    let mut model = Model::new(3);
    model.set_links(&[[1, 3], [2, 3]], NEVER);
    model.machine(1).log.takes = ms(300);
    model.run(10_000);
    model.machine(2).log.takes = ms(300);
    model.set_links(&[[1, 3], [2, 3]], STEP);
    model.run(10_000);
    model.assert_no_action();
}

#[test]
fn next_to_etcd_only_a_hang_counts_and_no_substitute_exists() {
    let mut model = Model::new(3);
    (model.machine(1).runs_etcd, model.machine(3).runs_etcd) = (true, true);
    model.machine(2).log.takes = ms(300);
    model.run(5_000);
    model.assert_no_action();
    model.machine(2).log.takes = NEVER;
    model.run(4_500);
    assert_eq!(model.verdict(2), Some((Sickness::HungLog, None, true)));
}

#[test]
fn without_the_flag_a_hung_disk_is_only_named() {
    let mut model = Model::with(3, false);
    model.machine(1).database.takes = NEVER;
    model.run(5_000);
    model.assert_no_action();
    assert_eq!((model.probes, model.condition(1).sickness), (0, Some(Sickness::HungDatabase)));
}

#[test]
fn a_learner_with_a_hung_database_pauses_the_appends() {
    let mut model = Model::new(2);
    model.cluster =
        Cluster::new(model.cluster.members().map(|it| Member { is_learner: it.id == 2, ..it.clone() }), []);
    model.machine(2).has_full_buffer = true;
    for takes in [NEVER, STEP] {
        model.machine(2).database.takes = takes;
        model.run(1_500);
        assert_eq!(model.machine(2).supervisor.pauses_appends(), takes == NEVER);
    }
}

#[test]
fn only_a_follower_that_neither_commits_nor_applies_is_frozen() {
    for (id, log, database, has_full_buffer, expected) in [
        (2, NEVER, NEVER, false, true),
        (2, STEP, NEVER, true, true),
        (2, STEP, NEVER, false, false),
        (2, NEVER, STEP, false, false),
        (1, NEVER, NEVER, false, false),
    ] {
        let mut model = Model::with(3, false);
        let machine = model.machine(id);
        (machine.log.takes, machine.database.takes, machine.has_full_buffer) =
            (log, database, has_full_buffer);
        model.run(29_000);
        assert!(!model.condition(id).is_frozen);
        model.run(2_000);
        assert_eq!(model.condition(id).is_frozen, expected, "{id} {log:?} {database:?}");
    }
}

#[test]
fn a_diverged_member_forwards_only_if_it_shares_the_revision() {
    for (other_revision, forwards) in [(None, true), (Some(7), false)] {
        let mut model = Model::new(3);
        let supervisor = &mut model.machine(2).supervisor;
        (supervisor.state.is_disputed, supervisor.state.other_revision) = (true, other_revision);
        supervisor.handle_damage(Finding::new(Damage::Diverged, "it differs"));
        model.run(5_000);
        assert_eq!(model.has_diverted, forwards);
    }
}

#[test]
fn a_member_is_frozen_only_if_the_others_serve() {
    for (hung, expected) in [(2..=2, true), (1..=3, false)] {
        let mut model = Model::new(3);
        for id in hung {
            (model.machine(id).log.takes, model.machine(id).database.takes) = (NEVER, NEVER);
        }
        model.run(31_000);
        assert_eq!(model.condition(2).is_frozen, expected);
    }
}

#[test]
fn a_hung_database_blocks_a_member_that_waits_for_a_snapshot() {
    for awaits_snapshot in [false, true] {
        let mut model = Model::new(3);
        (model.machine(2).database.takes, model.machine(2).awaits_snapshot) = (NEVER, awaits_snapshot);
        model.run(6_000);
        assert_eq!(model.verdict(2), Some((Sickness::HungDatabase, Some(1), awaits_snapshot)));
    }
}

#[test]
fn a_long_read_blocks_only_a_member_with_a_hung_database() {
    let mut model = Model::new(3);
    model.machine(2).pending_read = ms(1_000);
    model.run(6_000);
    assert_eq!(model.verdict(2), None);
    model.machine(2).database.takes = NEVER;
    model.run(6_000);
    assert_eq!(model.verdict(2), Some((Sickness::HungDatabase, Some(1), true)));
}
