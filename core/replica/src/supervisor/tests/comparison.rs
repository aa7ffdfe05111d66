//! Comparisons with the peers, disputes and outvotes.

use super::*;

#[test]
fn an_outvoted_leader_passes_the_leadership_on() {
    let mut driver = Driver::published(3, false, Memory::default());
    driver.local.leadership = Leadership { leader: 1, role: Role::Leader, term: 1, ..Leadership::default() };
    driver.compare(&[8, 8]);
    driver.finish(Outcome::Done);
    driver.answer(&[Peer::Follows, Peer::Follows]);
    assert_eq!(driver.take(), [Action::TransferLeader(2)]);
}

#[test]
fn a_restart_does_not_end_a_dispute() {
    let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
    assert_eq!(driver.condition(), Condition { damage: Some(Damage::Disputed), ..Condition::default() });
    driver.compare(&[7, 7]);
    assert_eq!(driver.finish(Outcome::Done), Job::MarkVerified(0));
    assert_eq!(driver.condition(), Condition::default());
}

#[test]
fn a_database_without_checksums_is_compared_before_the_member_serves() {
    let mut driver = Driver::opened(3, Memory::default());
    driver.wait(SECOND);
    assert_eq!(driver.take(), []);
    driver.supervisor.handle_published();
    driver.wait(Duration::ZERO);
    driver.compare(&[7, 8]);
    assert_eq!(driver.condition().phase, Phase::Starting);
    driver.local.database.is_verified = true;
    assert_eq!(driver.finish(Outcome::Done), Job::MarkVerified(0));
    assert_eq!(driver.condition(), Condition::default());
}

#[test]
fn a_start_waits_only_briefly_for_the_state_of_a_peer_without_a_connection() {
    let outvoted = Memory { was_outvoted: true, ..Memory::default() };
    for (memory, connected, limit, omitted) in [
        (Memory::default(), vec![2, 3], 7 * SECOND, vec![]),
        (Memory::default(), vec![2], 2 * SECOND, vec![3]),
        (outvoted, vec![2], 2 * SECOND, vec![]),
    ] {
        let mut driver = Driver::published(3, false, memory);
        driver.local.connected = connected;
        assert_eq!(question(&mut driver), Job::AskStates { revision: 9, limit, omitted });
    }
}

/// Runs a comparison up to its question to the peers, and returns that.
fn question(driver: &mut Driver) -> Job {
    driver.finish(Outcome::Done);
    driver
        .finish(Outcome::Hash { hash: KvHash { hash: 7, compact_revision: 3, revision: 9 }, has_keys: true });
    driver.finish(Outcome::States(Vec::new()))
}

#[test]
fn the_connected_peers_allow_a_start_but_neither_confirm_nor_dispute_the_database() {
    for (hash, phase, limit) in [(7, Phase::Serving, 7 * SECOND), (8, Phase::Starting, 2 * SECOND)] {
        let mut driver = Driver::published(3, false, Memory::default());
        driver.local.connected = vec![2];
        driver.compare(&[hash]);
        assert_eq!(driver.condition(), Condition { phase, ..Condition::default() });
        assert_eq!(driver.take(), []);
        driver.wait(SECOND / 10);
        assert_eq!(question(&mut driver), Job::AskStates { revision: 9, limit, omitted: vec![] });
    }
}

#[test]
fn an_outvoted_member_keeps_its_data_and_refuses_keys() {
    let mut driver = Driver::published(3, false, Memory::default());
    driver.compare(&[8, 8]);
    assert!(matches!(driver.finish(Outcome::Done), Job::Record { is_pending: false, .. }));
    assert_eq!(driver.condition(), Condition { damage: Some(Damage::Diverged), ..Condition::default() });
    assert_eq!(driver.supervisor.other_revision(), None);
    driver.find(Damage::Stalled);
    driver.assert_keeps_its_files();
}

#[test]
fn a_restart_does_not_end_an_outvote() {
    let memory = Memory { was_outvoted: true, ..Memory::default() };
    let mut driver = Driver::published(3, true, memory);
    assert_eq!(driver.condition().phase, Phase::Starting);
    driver.compare(&[8]);
    assert_eq!(driver.condition().damage, Some(Damage::Diverged));

    for (hashes, digest) in
        [(&[7][..], Some(Digest::default())), (&[7], None), (&[7, 8], Some(Digest::default()))]
    {
        let mut driver = Driver::published(3, true, memory);
        driver.compare_with(hashes, digest);
        assert_eq!(driver.condition().damage, Some(Damage::Diverged), "this peer may have a copy");
    }

    for (hashes, is_verified) in [(&[7, 7][..], false), (&[7], true)] {
        let mut driver = Driver::published(3, true, memory);
        driver.compare_with(hashes, Some(Digest { is_verified, ..Digest::default() }));
        assert_eq!(driver.finish(Outcome::Done), Job::MarkVerified(0));
        assert_eq!(driver.condition(), Condition::default());
    }
}

#[test]
fn a_member_with_checksums_serves_against_the_majority_until_all_agree() {
    let disputed = Condition { damage: Some(Damage::Disputed), ..Condition::default() };
    let mut driver = Driver::published(3, true, Memory { begins_empty: true, ..Memory::default() });
    driver.compare(&[8, 8]);
    assert!(matches!(driver.finish(Outcome::Done), Job::Record { is_pending: false, .. }));
    assert_eq!((driver.condition(), driver.take()), (disputed.clone(), vec![]));
    driver.local.connected.pop();
    driver.wait(Duration::ZERO);
    driver.compare(&[7]);
    assert_eq!(driver.condition(), disputed);
    driver.wait(SECOND);
    driver.compare(&[7, 7]);
    assert_eq!(driver.finish(Outcome::Done), Job::MarkVerified(0));
    driver.wait(SECOND);
    assert_eq!((driver.condition(), driver.supervisor.deadline()), (Condition::default(), None));
}

#[test]
fn a_dispute_ends_only_with_the_state_of_each_peer() {
    let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
    for pause in [SECOND, 4 * SECOND] {
        driver.compare(&[7]);
        // No probe asks why the state is missing.
        assert_eq!((driver.condition().damage, driver.take()), (Some(Damage::Disputed), vec![]));
        driver.wait(pause);
    }
    driver.compare(&[7, 7]);
    assert_eq!(driver.condition().damage, None);
}

#[test]
fn a_compaction_during_the_comparison_ends_no_dispute() {
    let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
    let hash = KvHash { hash: 7, compact_revision: 3, revision: 9 };
    let peers = [(2, hash), (3, KvHash { hash: 8, compact_revision: 4, ..hash })]
        .map(|(member_id, keys)| PeerState { member_id, revision: 9, keys, digest: None });
    driver.finish(Outcome::Done);
    driver.finish(Outcome::Hash { hash, has_keys: true });
    driver.finish(Outcome::States(peers.into()));
    driver.finish(Outcome::Done);
    driver.finish(Outcome::Digests(Vec::new()));
    assert_eq!(driver.condition().damage, Some(Damage::Disputed));
}

#[test]
fn a_compaction_repeats_the_comparison_of_a_dispute() {
    let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
    driver.compare(&[8, 8]);
    driver.local.database.compaction_hashes.push(KvHash { hash: 1, compact_revision: 0, revision: 3 });
    driver.wait(Duration::ZERO);
    driver.compare(&[7, 7]);
    assert_eq!(driver.condition().damage, None);
}

#[test]
fn damage_after_a_restart_does_not_hide_an_outvote() {
    let mut driver = Driver::published(3, true, Memory { was_outvoted: true, ..Memory::default() });
    driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    driver.wait(Duration::ZERO);
    assert_eq!(driver.condition().damage, Some(Damage::Diverged));
    assert!(driver.supervisor.other_revision().is_some(), "forwarded calls could mix revisions");
}

#[test]
fn a_failed_record_of_a_difference_is_repeated() {
    for is_verified in [true, false] {
        let mut driver =
            Driver::published(3, is_verified, Memory { begins_empty: true, ..Memory::default() });
        driver.compare(&[8, 8]);
        let record = Action::Run(Duty::Repair, driver.finish(Outcome::Failed("no space".to_owned())));
        assert_eq!(driver.take(), []);
        driver.wait(SECOND);
        assert!(driver.take().contains(&record));
        driver.supervisor.handle_outcome(driver.now, &driver.local, Duty::Repair, Outcome::Done);
        driver.wait(SECOND);
        assert!(!driver.take().contains(&record));
    }
}

#[test]
fn damage_does_not_hide_a_dispute() {
    let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
    driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    assert_eq!(driver.condition().causes().collect::<Vec<_>>(), ["disputed", "damaged-rows"]);
}

#[test]
fn a_database_without_checksums_is_donated_only_as_the_last_resort() {
    let mut driver = Driver::published(3, false, Memory::default());
    assert_eq!([true, false].map(|it| driver.supervisor.may_donate(it).is_ok()), [true, false]);
    assert_eq!((1..=20).filter(|_| driver.supervisor.may_donate(false).is_ok()).collect::<Vec<_>>(), [10]);
    driver.supervisor.may_donate(true).unwrap();
    driver.compare(&[8]);
    assert_eq!((0..=20).filter(|_| driver.supervisor.may_donate(false).is_ok()).collect::<Vec<_>>(), [10]);
    driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    assert!(driver.supervisor.may_donate(true).is_err());
}
