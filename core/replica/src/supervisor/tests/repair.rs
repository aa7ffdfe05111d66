//! The time at which a damaged member leaves for its repair.

use super::*;

#[test]
fn a_damaged_member_stays_while_the_others_could_not_commit() {
    for third in [Peer::Unlinked, Peer::Hangs] {
        let mut driver = Driver::serving(3);
        driver.find(Damage::Rows);
        driver.answer_steadily(&[Peer::Leads, third]);
        assert_eq!(driver.take(), []);
        driver.answer(&[Peer::Leads, Peer::Follows]);
        driver.assert_leaves_for_its_database();
    }
}

#[test]
fn a_damaged_member_stays_until_a_sound_majority_can_serve_without_it() {
    let mut driver = Driver::serving(3);
    assert!(!driver.find(Damage::Rows));
    for third in [Peer::Silent, Peer::Lags, Peer::Damaged, Peer::FullDisk, Peer::Foreign] {
        driver.answer(&[Peer::Leads, third]);
        assert_eq!((driver.take(), driver.condition().phase), (vec![], Phase::Serving), "{third:?}");
        driver.wait(SECOND);
    }
    driver.answer_steadily(&[Peer::Leads, Peer::Etcd]);
    driver.assert_leaves_for_its_database();
}

#[test]
fn a_damaged_member_that_serves_does_not_leave_just_after_a_restart() {
    let after_restart_of_peer = |voters| {
        let mut driver = Driver::serving(voters);
        driver.local.connected.pop();
        driver.wait(SECOND);
        driver.local.connected.push(voters);
        driver
    };
    for mut driver in [Driver::published(3, true, Memory::default()), after_restart_of_peer(3)] {
        driver.find(Damage::Rows);
        driver.answer_steadily(&[Peer::Leads, Peer::Follows]);
        driver.assert_leaves_for_its_database();
    }
    for (voters, damage) in [(3, Damage::Stalled), (5, Damage::Rows)] {
        let mut driver = after_restart_of_peer(voters);
        driver.find(damage);
        driver.answer(&vec![Peer::Follows; voters as usize - 1]);
        driver.assert_leaves_for_its_database();
    }
}

#[test]
fn the_damaged_member_with_the_lowest_id_leaves_when_the_others_know_of_its_damage() {
    for (own, other) in [(Damage::Rows, Peer::Damaged), (Damage::Stalled, Peer::Stalled)] {
        let mut driver = Driver::serving(3);
        driver.find(own);
        for _ in 0..16 {
            driver.answer(&[Peer::Leads, other]);
            assert_eq!(driver.take(), []);
            driver.wait(SECOND);
        }
        driver.answer(&[Peer::Leads, other]);
        driver.assert_leaves_for_its_database();
    }
}

#[test]
fn exactly_one_of_two_damaged_members_has_its_turn() {
    let may_leave = |member_id: u64, own: Peer, other: Peer| {
        let mut peers = Peers::new(Some(Identity { member_id, ..OWN }), SECOND);
        for (id, peer) in [(4 - member_id, other), (2, Peer::Leads)] {
            peers.begin_probe(&url(id));
            peers.record(SECOND, &url(id), peer.report(id, &cluster(3, 0)));
        }
        let (known_from, is_stalled) = (Duration::ZERO, own == Peer::Stalled);
        peers
            .may_leave(
                SECOND,
                peers::Absence::Planned { known_from, is_stalled, is_empty: false, returned: &[] },
            )
            .is_ok()
    };
    for (first, third, turns) in [
        (Peer::Damaged, Peer::Damaged, [true, false]),
        (Peer::Stalled, Peer::Stalled, [true, false]),
        (Peer::Stalled, Peer::Damaged, [true, false]),
        (Peer::Damaged, Peer::Stalled, [false, true]),
    ] {
        assert_eq!([may_leave(1, first, third), may_leave(3, third, first)], turns, "{first:?} {third:?}");
    }
}

#[test]
fn a_member_stays_if_a_peer_fails_while_it_records_its_repair() {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads, Peer::Follows]);
    driver.wait(SECOND);
    driver.answer(&[Peer::Leads, Peer::Silent]);
    assert!(matches!(driver.finish(Outcome::Done), Job::Record { is_pending: true, .. }));
    assert_eq!(driver.take(), []);
}

#[test]
fn an_old_answer_does_not_let_a_member_leave() {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads, Peer::Silent]);
    driver.wait(60 * SECOND);
    driver.supervisor.handle_report(
        driver.now,
        &driver.local,
        &url(3),
        Peer::Follows.report(3, &cluster(3, 0)),
    );
    assert_eq!(driver.supervisor.poll_action(), None);
}

#[test]
fn the_answer_of_a_peer_does_not_outlast_its_connection() {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Stalled);
    driver.answer(&[Peer::Lags, Peer::Follows]);
    driver.local.connected.pop();
    driver.wait(SECOND);
    driver.answer(&[Peer::Leads]);
    assert_eq!(driver.take(), []);
}

#[test]
fn a_probe_from_before_the_finding_does_not_let_a_member_leave() {
    let mut driver = Driver::serving(3);
    driver.local.disk = Disk::Full;
    driver.wait(Duration::ZERO);
    // The barrier of the duty for the disk stays pending.
    driver.take();
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads, Peer::Follows]);
    assert_eq!(driver.take(), []);
    driver.wait(SECOND);
    driver.answer(&[Peer::Leads, Peer::Follows]);
    driver.assert_leaves_for_its_database();
}

#[test]
fn the_last_report_of_a_removed_member_does_not_end_the_probes() {
    let mut driver = Driver::serving(2);
    driver.find(Damage::Rows);
    // Member 2 has applied its own removal. Two others join afterwards.
    driver.local.cluster = cluster(1, 0);
    driver.answer(&[Peer::Follows]);
    driver.local.cluster = cluster(3, 0);
    driver.wait(SECOND);
    driver.answer(&[Peer::Silent]);
    driver.wait(SECOND);
    assert_eq!(driver.probes, [url(2), url(3)].into());
}

#[test]
fn a_damaged_leader_that_must_stay_passes_the_leadership_on() {
    let mut driver = Driver::serving(3);
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.find(Damage::Stalled);
    driver.answer(&[Peer::Damaged, Peer::Follows]);
    assert_eq!(driver.take(), [Action::TransferLeader(3)]);
}

#[test]
fn a_damaged_leader_with_a_successor_does_not_wait_for_other_probes() {
    let mut driver = Driver::serving(3);
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Follows]);
    assert_eq!(driver.take(), [Action::TransferLeader(2)]);
}

#[test]
fn a_damaged_leader_chooses_a_sound_successor_before_it_leaves() {
    let mut driver = Driver::serving(5);
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Damaged, Peer::Follows, Peer::Follows, Peer::Follows]);
    assert_eq!(driver.actions.remove(0), Action::TransferLeader(3));
    driver.prepare();
    driver.fetch(Outcome::Done);
    assert_eq!(driver.take(), []);
    driver.local.leadership =
        Leadership { leader: 3, role: Role::Follower, term: 2, ..Leadership::default() };
    driver.wait(Duration::ZERO);
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Database))]);
}

#[test]
fn a_damaged_leader_without_a_current_peer_tries_the_sound_voters_in_turn() {
    let mut driver = Driver::serving(5);
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.find(Damage::Rows);
    for successor in [3, 5, 3] {
        driver.answer(&[Peer::Silent, Peer::Lags, Peer::Stalled, Peer::Lags]);
        assert_eq!(driver.take(), [Action::TransferLeader(successor)]);
        driver.wait(10 * SECOND);
    }
}

#[test]
fn only_the_laggards_that_the_majority_needs_get_a_damaged_database() {
    use Peer::{Damaged, Etcd, Follows, Lags, Silent, Stalled};
    for (peers, laggards, expected, keeps_log) in [
        (&[Lags, Silent][..], &[2][..], &[2][..], true),
        (&[Silent, Silent], &[], &[], true),
        (&[Lags], &[2], &[2], false),
        (&[Lags, Follows], &[2], &[], false),
        (&[Lags, Damaged], &[2], &[], false),
        (&[Etcd, Silent], &[2], &[], false),
        (&[Lags, Stalled], &[2, 3], &[3], true),
        (&[Lags, Lags, Silent, Silent], &[2, 3], &[2, 3], true),
        (&[Lags, Lags, Damaged, Silent], &[2, 3], &[2], true),
        (&[Lags, Lags, Silent, Silent], &[2], &[], false),
        (&[Lags, Silent, Silent, Silent], &[2], &[], true),
    ] {
        let mut driver = Driver::serving(peers.len() as u64 + 1);
        driver.local.leadership =
            Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
        driver.local.connected.retain(|id| peers[*id as usize - 2] != Silent);
        assert_eq!(driver.supervisor.handle_snapshot_request(2), SnapshotPlan::Send);
        driver.find(Damage::Rows);
        for id in laggards {
            assert_eq!(driver.supervisor.handle_snapshot_request(*id), SnapshotPlan::Refuse);
        }
        driver.answer(peers);
        let mut served: Vec<u64> = laggards.to_vec();
        served.retain(|id| driver.supervisor.handle_snapshot_request(*id) == SnapshotPlan::SendDamaged);
        assert_eq!((&served[..], driver.supervisor.keeps_log()), (expected, keeps_log), "{peers:?}");
        assert!(served.is_empty() || driver.take().is_empty(), "a laggard is no successor: {peers:?}");

        driver.local.leadership.term = 2;
        driver.wait(Duration::ZERO);
        assert_eq!(driver.supervisor.handle_snapshot_request(2), SnapshotPlan::Refuse);
    }
}

#[test]
fn a_stalled_leader_sends_no_database_and_prefers_a_voter_that_applies_entries() {
    let mut driver = Driver::serving(5);
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.find(Damage::Stalled);
    driver.supervisor.handle_snapshot_request(2);
    driver.answer(&[Peer::Lags, Peer::Damaged, Peer::Silent, Peer::Silent]);
    assert_eq!(driver.supervisor.handle_snapshot_request(2), SnapshotPlan::Refuse);
    assert_eq!(driver.take(), [Action::TransferLeader(3)]);
}

#[test]
fn without_a_spare_voter_only_a_single_member_restarts_for_its_log() {
    let mut driver = Driver::serving(2);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads]);
    assert_eq!(driver.take(), []);
    assert!(driver.find(Damage::Log));
    assert_eq!(driver.take(), []);

    let mut driver = Driver::serving(1);
    assert!(driver.find(Damage::Log));
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Log))]);

    let repairable = [(1, 0, 1), (2, 0, 1), (3, 0, 1), (1, 1, 1), (1, 1, 2)];
    let found = repairable.map(|(voters, learners, own)| peers_can_repair(&cluster(voters, learners), own));
    assert_eq!(found, [false, false, true, false, true]);
}

#[test]
fn the_only_voter_restarts_for_its_log_only_if_it_will_start_again() {
    for (repairs, has_sound_rows) in [(true, true), (true, false), (false, true)] {
        let mut driver = Driver::serving(1);
        driver.supervisor.config.repairs = repairs;
        if !has_sound_rows {
            driver.find(Damage::Rows);
        }
        driver.find(Damage::Log);
        assert_eq!(
            driver.take().pop(),
            (repairs && has_sound_rows).then_some(Action::Exit(Exit::Repair(Part::Log)))
        );
    }
}

#[test]
fn the_only_voter_waits_for_space_before_it_repairs_its_log() {
    let mut driver = Driver::serving(1);
    driver.supervisor.handle_damage(Finding::new(Damage::Log, "segment 0"));
    driver.wait(Duration::ZERO);
    driver.local.disk = Disk::Full;
    driver.finish(Outcome::Done);
    for disk in [Disk::Full, Disk::Usable] {
        driver.local.disk = disk;
        driver.wait(SECOND);
        assert_eq!(driver.take().contains(&Action::Exit(Exit::Repair(Part::Log))), disk == Disk::Usable);
    }
}

#[test]
fn the_only_voter_stops_when_it_cannot_apply_entries() {
    let mut driver = Driver::serving(1);
    driver.find(Damage::Rows);
    assert_eq!(driver.take(), []);
    driver.find(Damage::Stalled);
    assert_eq!(driver.take(), [Action::Exit(Exit::Failed("page 7".to_owned()))]);
    assert!(!driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 8")));
}

#[test]
fn a_stalled_member_does_not_wait_for_peers_that_its_log_removes() {
    for (applied, ends) in [(8, true), (9, false)] {
        let mut driver = Driver::published(3, true, Memory { alone_at: 9, ..Memory::default() });
        driver.local.applied = applied;
        driver.take();
        driver.find(Damage::Stalled);
        assert_eq!(driver.take().contains(&Action::Exit(Exit::Failed("page 7".to_owned()))), ends);
    }
}

#[test]
fn a_member_does_not_leave_for_a_repair_that_would_end_it() {
    for mut driver in [Driver::serving(3), Driver::with_auto_join(3)] {
        driver.find(Damage::Rows);
        driver.answer_steadily(&[Peer::Etcd, Peer::Etcd]);
        assert_eq!(driver.take(), []);
    }

    for voters in [1, 3] {
        let mut driver = Driver::serving(voters);
        driver
            .supervisor
            .handle_damage(Finding { needs_new_id: true, ..Finding::new(Damage::Log, "deleted") });
        driver.wait(Duration::ZERO);
        driver.finish(Outcome::Done);
        driver.assert_keeps_its_files();
        driver.find(Damage::Rows);
        driver.assert_keeps_its_files();
    }
}

#[test]
fn a_member_without_auto_join_stays_if_both_its_log_and_its_database_are_damaged() {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.find(Damage::Log);
    driver.answer(&[Peer::Leads, Peer::Follows]);
    driver.wait(60 * SECOND);
    driver.assert_keeps_its_files();
}

#[test]
fn a_member_that_has_had_damage_keeps_its_log_for_an_absent_voter_until_it_is_scrubbed() {
    let mut driver = Driver::opened(3, Memory::default());
    let config = Config { scrub_interval: Some(3600 * SECOND), ..driver.supervisor.config.clone() };
    driver.supervisor =
        Supervisor::new(Duration::ZERO, OWN, config, Memory { had_damage: true, ..Memory::default() });
    assert!(driver.supervisor.keeps_log());
    for (connected, leader, keeps_log) in [(vec![2, 3], 0, true), (vec![2, 3], 2, false), (vec![2], 2, true)]
    {
        (driver.local.connected, driver.local.leadership.leader) = (connected, leader);
        driver.wait(Duration::ZERO);
        assert_eq!(driver.supervisor.keeps_log(), keeps_log);
    }
    assert_eq!(driver.finish(Outcome::Done), Job::Scrub);
    assert!(!driver.supervisor.keeps_log());
}

#[test]
fn a_member_that_keeps_its_log_serves_before_its_storage_version_is_set() {
    for (had_damage, phase) in [(false, Phase::Starting), (true, Phase::Serving)] {
        let mut driver = Driver::opened(3, Memory::default());
        let config = Config {
            scrub_interval: Some(SECOND),
            version_check: Some(SECOND),
            ..driver.supervisor.config.clone()
        };
        driver.supervisor =
            Supervisor::new(Duration::ZERO, OWN, config, Memory { had_damage, ..Memory::default() });
        (driver.local.connected, driver.local.database.is_verified) = (vec![2], true);
        driver.supervisor.handle_published();
        driver.wait(Duration::ZERO);
        assert_eq!(driver.condition().phase, phase);
    }
}

#[test]
fn a_member_leaves_only_after_it_has_recorded_its_damage() {
    let failed = || Outcome::Failed("no inodes".to_owned());
    let mut driver = Driver::serving(1);
    driver.supervisor.handle_damage(Finding::new(Damage::Log, "entry 7"));
    driver.wait(Duration::ZERO);
    driver.finish(failed());
    assert_eq!(driver.take(), []);
    driver.wait(SECOND);
    driver.finish(Outcome::Done);
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Log))]);

    for damage in [Damage::Rows, Damage::Log] {
        let mut driver = Driver::serving(3);
        driver.find(damage);
        driver.answer_steadily(&[Peer::Leads, Peer::Hangs]);
        driver.answer(&[Peer::Leads, Peer::Follows]);
        assert!(matches!(driver.finish(failed()), Job::Record { is_pending: true, .. }));
        assert_eq!(driver.take(), []);
    }
}

#[test]
fn a_damaged_member_stays_next_to_a_slow_one_that_is_not_sick_yet() {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.answer_steadily(&[Peer::Leads, Peer::Slow]);
    driver.answer_steadily(&[Peer::Leads, Peer::Follows]);
    driver.assert_leaves_for_its_database();
}
