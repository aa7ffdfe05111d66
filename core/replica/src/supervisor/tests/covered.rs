//! A volume that is mounted over the data directory.

use super::*;

#[test]
fn a_covered_member_records_nothing_and_restarts_only_if_it_can_be_spared() {
    for keeps_data in [true, false] {
        let mut driver = Driver::with_auto_join(3);
        assert!(driver.supervisor.handle_covering(keeps_data, None));
        driver.wait(Duration::ZERO);
        driver.answer(&[Peer::Leads, Peer::Silent]);
        assert_eq!(driver.take(), []);
        driver.wait(SECOND);
        driver.answer(&[Peer::Leads, Peer::Follows]);
        assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Log))]);
    }

    let mut driver = Driver::with_auto_join(1);
    assert!(driver.supervisor.handle_covering(false, None));
    driver.assert_keeps_its_files();
    assert_eq!(driver.condition().damage, Some(Damage::Covered));
}

#[test]
fn a_covered_member_stays_while_the_volume_may_have_another_history() {
    // An unreadable log, those of the members, and that of an unknown member.
    for id in [0, 1, 2, 3, 99] {
        let mut driver = Driver::with_auto_join(3);
        driver.supervisor.handle_covering(false, Some(id));
        driver.assert_keeps_its_files();
        assert_eq!(driver.condition().damage, Some(Damage::Covered));
    }
}

#[test]
fn a_covered_member_gives_up_its_data_only_if_a_peer_has_a_sound_database() {
    let mut driver = Driver::with_auto_join(3);
    driver.supervisor.handle_covering(false, None);
    driver.wait(Duration::ZERO);
    driver.answer(&[Peer::Covered, Peer::Covered]);
    assert_eq!(driver.take(), []);
    driver.wait(60 * SECOND);
    driver.answer(&[Peer::Damaged, Peer::Damaged]);
    assert_eq!(driver.take(), []);
    driver.wait(SECOND);
    driver.answer(&[Peer::Damaged, Peer::Covered]);
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Log))]);
}

#[test]
fn without_auto_join_a_covered_member_stays_and_writes_no_snapshot_file() {
    for (voters, keeps_data) in [(1, true), (1, false), (3, true), (3, false)] {
        let mut driver = Driver::serving(voters);
        assert!(driver.supervisor.handle_covering(keeps_data, None));
        driver.assert_keeps_its_files();
        assert!(driver.supervisor.keeps_log());
        driver.supervisor.handle_uncovering();
        assert!(!driver.supervisor.keeps_log());
        assert_eq!(driver.condition().damage, Some(Damage::Covered));
    }
}

#[test]
fn a_failed_record_is_not_repeated_on_a_covering_volume() {
    let mut driver = Driver::serving(1);
    driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    driver.wait(Duration::ZERO);
    driver.finish(Outcome::Failed("no inodes".to_owned()));
    assert!(driver.supervisor.handle_covering(false, None));
    driver.wait(SECOND);
    assert_eq!(driver.take(), []);
}
