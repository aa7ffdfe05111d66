mod comparison;
mod covered;
mod fetch;
mod repair;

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
    Slow,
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
                committed: 0,
                size: 50_000_000,
                condition,
                latencies: matches!(self, Peer::Hangs | Peer::Slow | Peer::Unlinked).then(|| Latencies {
                    links: [(2, SECOND * u32::from(self == Peer::Unlinked)), (3, Duration::ZERO)].into(),
                    log: DiskLatency {
                        pending: SECOND * u32::from(self == Peer::Hangs),
                        at_least: SECOND / 2 * u32::from(self == Peer::Slow),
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
        let config = Config { quota: Some(2 << 30), ..Config::new(Version::parse("3.7.0").unwrap()) };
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

    /// Ends the record before a download, which then runs.
    fn prepare(&mut self) {
        assert!(matches!(self.finish(Outcome::Done), Job::Record { is_pending: true, .. }));
    }

    /// Ends the download, and returns its donor.
    fn fetch(&mut self, outcome: Outcome) -> u64 {
        assert!(self.supervisor.keeps_log() && self.condition().phase != Phase::Leaving);
        let Job::Fetch { donor, url: asked } = self.finish(outcome) else { panic!("no download") };
        assert_eq!(asked, url(donor));
        donor
    }

    fn assert_leaves_for_its_database(&mut self) {
        self.prepare();
        self.fetch(Outcome::Done);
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
fn a_stalled_member_with_a_full_disk_counts_the_present_voters() {
    for has_successor in [false, true] {
        let mut driver = Driver::serving(2);
        driver.find(Damage::Stalled);
        let present = cluster(2 + u64::from(has_successor), 0);
        for round in 0..4 {
            driver.local.disk = if round < 3 { Disk::Usable } else { Disk::Full };
            driver.local.free = Some(0);
            for id in [2, 3].into_iter().filter(|id| driver.probes.remove(&url(*id))) {
                driver.supervisor.handle_report(
                    driver.now,
                    &driver.local,
                    &url(id),
                    Peer::Follows.report(id, &present),
                );
            }
            driver.wait(SECOND);
        }
        assert_eq!(driver.take().contains(&Action::RememberDiskAlarm(true)), !has_successor);
    }
}

#[test]
fn free_pages_return_to_a_full_disk_despite_its_alarm() {
    let mut driver = Driver::serving(3);
    (driver.local.database.size, driver.local.database.in_use) = (100 << 20, 10 << 20);
    driver.local.alarms = vec![AlarmMember { member_id: 1, alarm: NO_SPACE }];
    for disk in [Disk::Usable, Disk::Full] {
        driver.local.disk = disk;
        driver.wait(Duration::ZERO);
        assert_eq!(driver.take().contains(&Action::Run(Duty::Shrink, Job::Defragment)), disk == Disk::Full);
    }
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
