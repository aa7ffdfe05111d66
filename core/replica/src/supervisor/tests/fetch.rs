//! The download of a database while the member votes, and the wait of a member without a log.

use super::*;

const SOUND: [Peer; 2] = [Peer::Leads, Peer::Follows];

/// A member of three during its download.
fn fetching() -> Driver {
    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.answer(&SOUND);
    driver.prepare();
    driver
}

/// Ends the download after the third member has failed.
fn ready_without_a_majority() -> Driver {
    let mut driver = fetching();
    driver.wait(SECOND);
    driver.answer(&[Peer::Leads, Peer::Silent]);
    driver.fetch(Outcome::Done);
    assert_eq!((driver.take(), driver.condition().phase), (vec![], Phase::Serving));
    driver
}

#[test]
fn a_member_with_a_copy_stays_until_the_others_can_serve_again() {
    let mut driver = ready_without_a_majority();
    driver.wait(SECOND);
    driver.answer_steadily(&SOUND);
    driver.prepare();
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Database))]);
}

#[test]
fn a_copy_holds_the_log_for_at_most_a_minute() {
    let mut driver = ready_without_a_majority();
    driver.wait(59 * SECOND);
    assert!(driver.supervisor.keeps_log() && driver.take().is_empty());
    driver.wait(SECOND);
    assert_eq!(driver.finish(Outcome::Done), Job::DiscardCopy);
    assert!(!driver.supervisor.keeps_log());
}

#[test]
fn a_dispute_during_the_download_prevents_the_swap() {
    let mut driver = fetching();
    driver.supervisor.handle_disputed_copy();
    driver.fetch(Outcome::Done);
    assert_eq!(driver.finish(Outcome::Done), Job::DiscardCopy);
    assert_eq!((driver.take(), driver.condition().phase), (vec![], Phase::Serving));
}

#[test]
fn a_copy_that_differs_begins_a_dispute_and_ends_the_repair() {
    let mut driver = fetching();
    driver.fetch(Outcome::Differs("leases".to_owned()));
    let Job::Record { finding, is_pending: false } = driver.finish(Outcome::Done) else {
        panic!("no record")
    };
    assert!(finding.damage == Damage::Disputed && driver.condition().is_disputed());
    driver.wait(60 * SECOND);
    driver.assert_keeps_its_files();
}

#[test]
fn the_donors_take_turns_and_pause_for_as_long_as_a_download_has_taken() {
    let mut driver = fetching();
    let answer_for = |driver: &mut Driver, seconds| {
        for _ in 0..seconds {
            driver.wait(SECOND);
            driver.answer(&SOUND);
        }
    };
    for (donor, seconds) in [(3, 1), (2, 10), (3, 2)] {
        answer_for(&mut driver, seconds);
        assert_eq!(driver.fetch(Outcome::Failed("reset".to_owned())), donor);
        answer_for(&mut driver, seconds - 1);
        assert!(driver.actions.is_empty() && !driver.supervisor.keeps_log());
        answer_for(&mut driver, 1);
    }
}

#[test]
fn only_a_current_voter_with_a_sound_database_is_a_donor() {
    use Peer::{Damaged, Etcd, Follows, Lags, Leads, Silent};
    for (peers, expected) in [
        ([Etcd, Etcd, Leads, Lags], Some(4)),
        ([Damaged, Leads, Etcd, Follows], Some(5)),
        ([Silent, Etcd, Etcd, Etcd], None),
    ] {
        let mut driver = Driver::serving(5);
        driver.find(Damage::Rows);
        driver.answer(&peers);
        let donor = (!driver.actions.is_empty()).then(|| {
            driver.prepare();
            driver.fetch(Outcome::Done)
        });
        assert_eq!(donor, expected, "{peers:?}");
    }
}

#[test]
fn a_download_waits_until_it_leaves_the_disk_usable() {
    let (mut driver, needed) = (Driver::serving(3), 50_000_000 + crate::space::disk::FULL_BELOW);
    driver.local.free = Some(needed - 1);
    driver.find(Damage::Rows);
    driver.answer(&SOUND);
    driver.prepare();
    assert_eq!(driver.take(), []);
    driver.local.free = Some(needed);
    driver.wait(Duration::ZERO);
    driver.fetch(Outcome::Done);
}

#[test]
fn a_member_without_repairs_ends_only_if_the_others_can_serve() {
    for (third, ends) in [(Peer::Follows, true), (Peer::Silent, false)] {
        let mut driver = fetching();
        driver.wait(SECOND);
        driver.answer(&[Peer::Leads, third]);
        driver.fetch(Outcome::Forbidden("off".to_owned()));
        assert_eq!(driver.take().pop(), ends.then(|| Action::Exit(Exit::Forbidden("off".to_owned()))));
    }
}

#[test]
fn a_stalled_member_without_members_finds_its_peers_at_the_known_urls() {
    let mut driver = Driver::opened(0, Memory::default());
    driver.supervisor.config.known_urls = [url(2), url(3)].into();
    driver.find(Damage::Stalled);
    driver.local.cluster = cluster(3, 0);
    driver.answer(&SOUND);
    driver.assert_leaves_for_its_database();
}

#[test]
fn a_member_without_a_log_takes_a_new_id_only_if_a_majority_serves() {
    use Peer::{Damaged, Etcd, Follows, Hangs, Leads, Silent, Stalled};
    for (voters, learners, peers, expected) in [
        (3, 0, &[Etcd, Damaged][..], true),
        (3, 0, &[Stalled, Follows], true),
        (3, 0, &[Silent, Leads], false),
        (3, 0, &[Hangs, Leads], false),
        (3, 1, &[Silent, Leads, Follows], false),
        (5, 0, &[Silent, Etcd, Follows, Follows], true),
        (2, 0, &[Leads], false),
    ] {
        let (members, mut wait) = (cluster(voters, learners), NewIdWait::new(SECOND));
        wait.begin_round((2..=voters + learners).map(url).collect());
        let answers = (2..).zip(peers).map(|(id, peer)| (url(id), peer.report(id, &members)));
        assert_eq!(wait.end_round(Duration::ZERO, answers.collect()), expected, "{voters} voters, {peers:?}");
    }
}
