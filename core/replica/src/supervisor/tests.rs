use std::collections::BTreeSet;

use stanchion_api::etcdserverpb::AlarmMember;
use stanchion_mvcc::KvHash;
use stanchion_raft::Role;

use super::*;
use crate::apply::NO_SPACE;
use crate::consensus::{Leadership, LogState};
use crate::member::{Digest, OwnRequest};
use crate::membership::auto::{Answer, List};
use crate::membership::{Cluster, Member};
use crate::repair::{Part, peers_can_repair};
use crate::version::Version;

const OWN: Identity = Identity { member_id: 1, cluster_id: 9 };
const SECOND: Duration = Duration::from_secs(1);

fn url(id: u64) -> String {
    format!("http://m{id}")
}

/// Members with ids from 1 on, voters first.
fn cluster(voters: u64, learners: u64) -> Cluster {
    let member = |id| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![url(id)],
        is_learner: id > voters,
        ..Member::default()
    };
    Cluster::new((1..=voters + learners).map(member), [])
}

/// The answer of a peer to a probe.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Peer {
    Leads,
    Follows,
    Etcd,
    Covered,
    Damaged,
    Stalled,
    FullDisk,
    Hangs,
    Unlinked,
    Stops,
    Lags,
    Foreign,
    Silent,
}

impl Peer {
    fn report(self, member_id: u64, members: &Cluster) -> Option<PeerReport> {
        let condition = Condition {
            damage: match self {
                Peer::Covered => Some(Damage::Covered),
                Peer::Damaged => Some(Damage::Rows),
                Peer::Stalled => Some(Damage::Stalled),
                _ => None,
            },
            phase: if self == Peer::Stops { Phase::Leaving } else { Phase::Serving },
            disk: if self == Peer::FullDisk { Disk::Full } else { Disk::Usable },
            ..Condition::default()
        };
        (self != Peer::Silent).then(|| PeerReport {
            is_current: !matches!(self, Peer::Lags | Peer::Stalled),
            cluster_id: OWN.cluster_id + u64::from(self == Peer::Foreign),
            members: members.clone(),
            status: (self != Peer::Etcd).then_some(PeerStatus {
                member_id,
                leads: self == Peer::Leads,
                size: 50_000_000,
                condition,
                latencies: matches!(self, Peer::Hangs | Peer::Unlinked).then(|| Latencies {
                    links: [(2, SECOND * u32::from(self == Peer::Unlinked))].into(),
                    log: DiskLatency {
                        pending: SECOND * u32::from(self == Peer::Hangs),
                        ..DiskLatency::default()
                    },
                    ..Latencies::default()
                }),
            }),
        })
    }
}

/// Member 1, which follows member 2, and the actions of its supervisor.
struct Driver {
    supervisor: Supervisor,
    now: Duration,
    local: Local,
    probes: BTreeSet<String>,
    actions: Vec<Action>,
}

impl Driver {
    fn opened(voters: u64, memory: Memory) -> Driver {
        let config = Config::new(Version::parse("3.7.0").unwrap());
        let local = Local {
            cluster: cluster(voters, 0),
            leadership: Leadership { leader: 2, role: Role::Follower, term: 1, ..Leadership::default() },
            connected: (2..=voters).collect(),
            ..Local::default()
        };
        let supervisor = Supervisor::new(Duration::ZERO, OWN, config, memory);
        Driver { supervisor, now: Duration::ZERO, local, probes: BTreeSet::new(), actions: Vec::new() }
    }

    fn published(voters: u64, is_verified: bool, memory: Memory) -> Driver {
        let mut driver = Driver::opened(voters, memory);
        driver.local.database.is_verified = is_verified;
        driver.supervisor.handle_published();
        driver.wait(Duration::ZERO);
        driver
    }

    fn serving(voters: u64) -> Driver {
        let mut driver = Driver::published(voters, true, Memory::default());
        driver.wait(Duration::ZERO);
        driver.wait(5 * SECOND);
        assert_eq!((driver.condition(), driver.take()), (Condition::default(), vec![]));
        driver
    }

    fn with_auto_join(voters: u64) -> Driver {
        let mut driver = Driver::serving(voters);
        driver.local.list = Some(Err("the list is not read yet".to_owned()));
        driver
    }

    fn condition(&self) -> Condition {
        self.supervisor.condition(&self.local)
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.supervisor.handle_tick(self.now, &self.local);
        while let Some(action) = self.supervisor.poll_action() {
            match action {
                Action::Probe(url) => assert!(self.probes.insert(url)),
                action => self.actions.push(action),
            }
        }
    }

    /// The actions since the last call, without the probes.
    fn take(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Ends the only job, and returns it.
    fn finish(&mut self, outcome: Outcome) -> Job {
        let Ok([Action::Run(duty, job)]) = <[Action; 1]>::try_from(self.take()) else {
            panic!("not one job")
        };
        self.supervisor.handle_outcome(self.now, &self.local, duty, outcome);
        self.wait(Duration::ZERO);
        job
    }

    /// Reports damage, and returns whether its record makes the next start repair it.
    fn find(&mut self, damage: Damage) -> bool {
        assert!(self.supervisor.handle_damage(Finding::new(damage, "page 7")));
        self.wait(Duration::ZERO);
        matches!(self.finish(Outcome::Done), Job::Record { is_pending: true, .. })
    }

    /// Answers the probes of the members from 2 on.
    fn answer(&mut self, peers: &[Peer]) {
        for (id, peer) in (2..).zip(peers) {
            assert!(self.probes.remove(&url(id)), "member {id} is not probed");
            self.supervisor.handle_report(
                self.now,
                &self.local,
                &url(id),
                peer.report(id, &self.local.cluster),
            );
        }
        self.wait(Duration::ZERO);
    }

    /// Gives the same answers for 5 s. The member must stay until the last ones.
    fn answer_steadily(&mut self, peers: &[Peer]) {
        for _ in 0..4 {
            self.answer(peers);
            self.wait(SECOND);
            assert_eq!(self.take(), []);
        }
        self.answer(peers);
        self.wait(SECOND);
    }

    fn assert_leaves_for_its_database(&mut self) {
        assert!(matches!(self.finish(Outcome::Done), Job::Record { is_pending: true, .. }));
        assert_eq!(self.take(), [Action::Exit(Exit::Repair(Part::Database))]);
        assert_eq!((self.condition().phase, self.supervisor.deadline()), (Phase::Leaving, None));
    }

    /// Runs a comparison in which the own hash is 7.
    fn compare(&mut self, hashes: &[u32]) {
        self.compare_with(hashes, Some(Digest::default()));
    }

    fn compare_with(&mut self, hashes: &[u32], digest: Option<Digest>) {
        let hash = KvHash { hash: 7, compact_revision: 3, revision: 9 };
        let peer = |(member_id, &other)| PeerState {
            member_id,
            revision: 9,
            keys: KvHash { hash: other, ..hash },
            digest,
        };
        assert!(matches!(self.finish(Outcome::Done), Job::Barrier(_)));
        assert_eq!(self.finish(Outcome::Hash { hash, has_keys: true }), Job::Hash);
        let job = self.finish(Outcome::States((2..).zip(hashes).map(peer).collect()));
        assert!(matches!(job, Job::AskStates { revision: 9, .. }));
        assert!(matches!(self.finish(Outcome::Done), Job::Barrier(_)));
        assert_eq!(
            self.finish(Outcome::Digests(vec![Digest::default()])),
            Job::Digests(vec![0; digest.map_or(0, |_| hashes.len())])
        );
    }

    fn assert_keeps_its_files(&mut self) {
        self.wait(Duration::ZERO);
        assert_eq!((self.take(), self.probes.len(), self.condition().phase), (vec![], 0, Phase::Serving));
    }
}

#[test]
fn a_founder_shows_its_first_leader_before_its_next_round() {
    let mut driver = Driver::opened(3, Memory::default());
    let config = Config { membership: Some(Default::default()), ..driver.supervisor.config.clone() };
    driver.supervisor = Supervisor::new(Duration::ZERO, OWN, config, Memory::default());
    let mut shows_founding = |leader| {
        driver.local.leadership = Leadership { leader, log: LogState::Founding, ..Leadership::default() };
        driver.wait(Duration::ZERO);
        let Some(Action::Show(descriptor, _)) = driver.take().into_iter().next() else { return None };
        Some(String::from_utf8(descriptor.to_json()).unwrap().contains(r#""is_founding":true"#))
    };
    assert_eq!([0, 0, 2, 2].map(&mut shows_founding), [Some(true), None, Some(false), None]);
}

#[test]
fn a_voter_with_a_short_log_asks_for_another_leader_and_only_a_learner_leaves() {
    let decision = |(third, is_learner, has_flag): (Peer, bool, bool)| {
        let mut driver = Driver::opened(3, Memory::default());
        let config = Config { membership: Some(Default::default()), ..driver.supervisor.config.clone() };
        driver.supervisor = Supervisor::new(Duration::ZERO, OWN, config, Memory::default());
        driver.local.leadership = Leadership { log: LogState::Short { leader: 2 }, ..Leadership::default() };
        let member = |it: &Member| Member { is_learner: is_learner && it.id == 1, ..it.clone() };
        driver.local.cluster = Cluster::new(cluster(3, 0).members().map(member), []);
        driver.local.list = Some(List::new((1..=4).map(|id| (format!("m{id}"), url(id)))));
        let mut peer = Answer::Plain;
        while driver.now < 5 * SECOND {
            driver.wait(SECOND / 10);
            if driver.probes.contains(&url(2)) {
                assert!(driver.probes.contains(&url(4)), "only the list has this member");
                driver.answer(&[Peer::Leads, third]);
            }
            for action in driver.take() {
                let (duty, outcome) = match action {
                    Action::Run(duty, Job::AskDescriptors(..)) => {
                        (duty, Outcome::Descriptors([(url(2), peer.clone())].into_iter().collect()))
                    }
                    Action::Run(duty, _) => (duty, Outcome::Failed("no leader".to_owned())),
                    Action::Show(own, _) => {
                        // A peer with the same list is current.
                        let json = String::from_utf8(own.to_json())
                            .unwrap()
                            .replace(r#""is_current":false"#, r#""is_current":true"#)
                            .replace(r#""member_id":1,"#, r#""member_id":2,"#);
                        peer = if has_flag { Answer::from_json(json.as_bytes()) } else { Answer::Plain };
                        continue;
                    }
                    action => return Some(action),
                };
                driver.supervisor.handle_outcome(driver.now, &driver.local, duty, outcome);
            }
        }
        None
    };
    assert_eq!(decision((Peer::Follows, false, true)), Some(Action::TransferLeader(3)));
    assert_eq!(decision((Peer::Etcd, false, false)), Some(Action::TransferLeader(3)));
    assert_eq!(decision((Peer::Silent, false, true)), None);
    assert_eq!(decision((Peer::Follows, true, true)), Some(Action::Exit(Exit::Removed)));
    assert_eq!(decision((Peer::Follows, true, false)), None);
}

#[test]
fn a_sound_member_has_no_timer_and_sends_no_probes() {
    let driver = Driver::serving(3);
    assert_eq!((driver.supervisor.deadline(), driver.probes.len()), (None, 0));
}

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
    for other in [Peer::Damaged, Peer::Stalled] {
        let mut driver = Driver::serving(3);
        driver.find(Damage::Rows);
        for _ in 0..16 {
            driver.answer(&[Peer::Leads, other]);
            assert_eq!(driver.take(), []);
            driver.wait(SECOND);
        }
        driver.answer(&[Peer::Leads, other]);
        driver.assert_leaves_for_its_database();

        let mut peers = Peers::new(Some(Identity { member_id: 3, ..OWN }), SECOND);
        for (id, peer) in [(1, other), (2, Peer::Leads)] {
            peers.begin_probe(&url(id));
            peers.record(SECOND, &url(id), peer.report(id, &cluster(3, 0)));
        }
        assert!(
            peers
                .may_leave(SECOND, peers::Absence::Planned { known_from: Duration::ZERO, is_empty: false })
                .is_err()
        );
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
fn a_member_that_knows_no_spare_voter_lets_its_log_catch_up_before_it_leaves() {
    let mut driver = Driver::serving(2);
    driver.find(Damage::Stalled);
    let mut answer_after = |seconds| {
        driver.wait(seconds * SECOND);
        for (id, peer) in [(2, Peer::Leads), (3, Peer::Follows)] {
            if driver.probes.remove(&url(id)) {
                let report = peer.report(id, &cluster(3, 0));
                driver.supervisor.handle_report(driver.now, &driver.local, &url(id), report);
            }
        }
        driver.wait(Duration::ZERO);
        !driver.actions.is_empty()
    };
    assert_eq!([0, 1, 1, 20].map(&mut answer_after), [false, false, false, true]);
    driver.assert_leaves_for_its_database();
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
    driver.finish(Outcome::Done);
    assert_eq!(driver.take(), []);
    driver.local.leadership =
        Leadership { leader: 3, role: Role::Follower, term: 2, ..Leadership::default() };
    driver.wait(Duration::ZERO);
    assert_eq!(driver.take(), [Action::Exit(Exit::Repair(Part::Database))]);
}

#[test]
fn a_member_that_stops_says_so_and_is_not_counted_on() {
    let mut driver = Driver::serving(3);
    driver.supervisor.handle_stop();
    assert_eq!(driver.condition().phase, Phase::Leaving);

    let mut driver = Driver::serving(3);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads, Peer::Stops]);
    assert_eq!(driver.take(), []);
    driver.wait(SECOND);
    driver.answer_steadily(&[Peer::Leads, Peer::Follows]);
    driver.assert_leaves_for_its_database();
}

#[test]
fn the_successor_is_the_longest_connected_voter_without_a_known_fault() {
    let successor = |driver: &Driver, leaving: u64, connected: &[u64]| {
        driver.supervisor.successor(&driver.local, leaving, connected)
    };
    let mut driver = Driver::serving(5);
    driver.local.cluster = cluster(5, 1);
    assert_eq!(successor(&driver, 1, &[6, 4, 3]), Some(4), "a learner cannot lead");
    assert_eq!(successor(&driver, 1, &[6]), None);
    assert_eq!(successor(&driver, 2, &[2, 3]), Some(1), "this member comes first");

    driver.local.cluster = cluster(5, 0);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Damaged, Peer::FullDisk, Peer::Follows, Peer::Etcd]);
    driver.local.alarms = vec![AlarmMember { member_id: 4, alarm: NO_SPACE }];
    assert_eq!(successor(&driver, 1, &[2, 3, 4, 5]), Some(5));
    assert_eq!(successor(&driver, 2, &[2, 5]), Some(5), "this member is damaged");
    assert_eq!(successor(&driver, 1, &[3, 2, 4]), Some(3), "any successor saves an election");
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
fn the_only_voter_stops_when_it_cannot_apply_entries() {
    let mut driver = Driver::serving(1);
    driver.find(Damage::Rows);
    assert_eq!(driver.take(), []);
    driver.find(Damage::Stalled);
    assert_eq!(driver.take(), [Action::Exit(Exit::Failed("page 7".to_owned()))]);
    assert!(!driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 8")));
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
    for (connected, limit) in [(vec![2, 3], 7 * SECOND), (vec![2], 2 * SECOND)] {
        let mut driver = Driver::published(3, false, Memory::default());
        driver.local.connected = connected;
        driver.finish(Outcome::Done);
        driver.finish(Outcome::Hash {
            hash: KvHash { hash: 7, compact_revision: 3, revision: 9 },
            has_keys: true,
        });
        assert_eq!(driver.finish(Outcome::States(Vec::new())), Job::AskStates { revision: 9, limit });
    }
}

#[test]
fn an_outvoted_member_keeps_its_data_and_refuses_keys() {
    let mut driver = Driver::published(3, false, Memory::default());
    driver.compare(&[8, 8]);
    assert!(matches!(driver.finish(Outcome::Done), Job::Record { is_pending: false, .. }));
    assert_eq!(driver.condition(), Condition { damage: Some(Damage::Diverged), ..Condition::default() });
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
    let mut driver = Driver::published(3, true, Memory { is_founder: true, ..Memory::default() });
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
fn a_dispute_ends_without_a_damaged_peer_but_not_without_a_silent_one() {
    for (third, damage) in [(Peer::Damaged, None), (Peer::Silent, Some(Damage::Disputed))] {
        let mut driver = Driver::published(3, true, Memory { was_disputed: true, ..Memory::default() });
        driver.compare(&[7]);
        driver.answer(&[Peer::Leads, third]);
        driver.wait(SECOND);
        driver.compare(&[7]);
        assert_eq!(driver.condition().damage, damage);
    }
}

#[test]
fn a_database_without_checksums_is_donated_only_during_a_dispute() {
    let mut driver = Driver::published(3, false, Memory::default());
    assert_eq!([true, false].map(|it| driver.supervisor.may_donate(it).is_ok()), [true, false]);
    driver.compare(&[8]);
    assert_eq!(driver.supervisor.may_donate(false), Ok(()));
    driver.supervisor.handle_damage(Finding::new(Damage::Rows, "page 7"));
    assert!(driver.supervisor.may_donate(true).is_err());
}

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
fn a_full_disk_has_an_alarm_only_while_no_majority_has_space() {
    let mut driver = Driver::serving(3);
    driver.local.disk = Disk::Full;
    driver.wait(Duration::ZERO);
    driver.answer(&[Peer::Leads, Peer::FullDisk]);
    driver.finish(Outcome::Done);
    assert_eq!(driver.actions.remove(0), Action::RememberDiskAlarm(true));
    driver.local.alarms.push(AlarmMember { member_id: 1, alarm: NO_SPACE });
    assert_eq!(driver.finish(Outcome::Done), Job::Propose(OwnRequest::raise(NO_SPACE, 1)));

    driver.wait(SECOND);
    driver.answer(&[Peer::Leads, Peer::Etcd]);
    driver.finish(Outcome::Done);
    assert_eq!(driver.finish(Outcome::Done), Job::Propose(OwnRequest::disarm(NO_SPACE, 1)));
}

#[test]
fn the_leader_disarms_only_the_alarm_of_a_removed_member() {
    let mut driver = Driver::serving(3);
    driver.local.cluster = Cluster::new(driver.local.cluster.members().cloned(), [9]);
    driver.local.alarms = [2, 8, 9].map(|member_id| AlarmMember { member_id, alarm: NO_SPACE }).into();
    let disarm = Action::Run(Duty::DiskAlarm, Job::Propose(OwnRequest::disarm(NO_SPACE, 9)));
    for (leader, role) in [(2, Role::Follower), (1, Role::Leader)] {
        driver.local.leadership = Leadership { leader, role, ..driver.local.leadership };
        driver.wait(Duration::ZERO);
        assert_eq!(driver.take().contains(&disarm), role == Role::Leader);
    }
}

#[test]
fn a_stopped_member_needs_a_current_majority_and_prefers_the_leader() {
    use Peer::{Damaged, Etcd, Follows, Leads, Silent, Stalled};
    let fetch = |donor| Plan::Fetch { donor, url: url(donor) };
    let wait = |reason: &str| Plan::Wait(reason.to_owned());
    for (voters, learners, peers, expected) in [
        (3, 0, &[Follows, Leads][..], fetch(3)),
        (3, 0, &[Follows, Etcd], fetch(2)),
        (3, 0, &[Damaged, Follows], fetch(3)),
        (3, 0, &[Stalled, Follows], fetch(3)),
        (3, 0, &[Damaged, Damaged], wait("no member can send its database; missing: m2, m3")),
        (3, 0, &[Etcd, Etcd], Plan::NewId),
        (3, 0, &[Silent, Leads], wait("no majority is sound; missing: m2")),
        (3, 0, &[Peer::Hangs, Leads], wait("no majority is sound; missing: m2")),
        (3, 1, &[Silent, Leads, Follows], wait("no majority is sound; missing: m2")),
        (5, 0, &[Silent, Etcd, Follows, Follows], fetch(4)),
        (5, 0, &[Silent, Etcd, Etcd, Etcd], wait("no member can send its database; missing: m2")),
        (2, 0, &[Leads], wait("the other voters are no majority")),
    ] {
        let members = cluster(voters, learners);
        let mut search = DonorSearch::new(Some(OWN), SECOND);
        search.begin_round(&(2..=voters + learners).map(url).collect());
        let answers = (2..).zip(peers).map(|(id, peer)| (url(id), peer.report(id, &members)));
        assert_eq!(
            search.end_round(Duration::ZERO, answers.collect()),
            expected,
            "{voters} voters, {peers:?}"
        );
        assert_eq!(search.should_resume(Duration::ZERO), matches!(peers, [Damaged, Damaged]), "{peers:?}");
        assert!(!search.should_vote(SECOND));
        let lacks_majority = matches!(&expected, Plan::Wait(reason) if reason.contains("majority"));
        assert_eq!(search.should_vote(2 * SECOND), lacks_majority, "{voters} voters, {peers:?}");
    }
}

#[test]
fn a_damaged_member_stays_until_its_disk_can_take_a_second_database() {
    let mut driver = Driver::serving(3);
    driver.local.free = Some(50_000_000);
    driver.find(Damage::Rows);
    driver.answer(&[Peer::Leads, Peer::Follows]);
    assert_eq!(driver.take(), []);
    driver.local.free = Some(51_000_000);
    driver.wait(Duration::ZERO);
    driver.assert_leaves_for_its_database();
}

#[test]
fn an_absent_voter_is_missed_if_no_list_has_a_majority_without_it() {
    // The number of voters in the lists of the members from 2 on; 0 if one is silent.
    for (own, lists, expected) in [
        (1, &[3, 3][..], false),
        (1, &[3, 0], true),
        (1, &[3], false),
        (1, &[0, 0], false),
        (9, &[3, 0], false),
        (1, &[5, 0, 5, 5], false),
        (1, &[3, 0, 5, 5], false),
        (1, &[5, 0, 0, 5], true),
    ] {
        let answer = |(id, &voters): (u64, &u64)| (url(id), (voters > 0).then(|| cluster(voters, 0)));
        let answers: Vec<_> = (2..).zip(lists).map(answer).collect();
        assert_eq!(DonorSearch::is_missed(own, &answers), expected, "{own} {lists:?}");
    }
}
