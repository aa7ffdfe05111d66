//! Runs the supervisors of a cluster on a model of its disks and links.

use std::collections::BTreeMap;

use super::*;
use crate::boot::Identity;
use crate::consensus::Leadership;
use crate::membership::{Cluster, Member};
use crate::supervisor::{Action, Damage, Database, Finding, Memory, PeerStatus, Phase, Supervisor};
use crate::version::Version;

const NEVER: Duration = Duration::from_secs(1 << 20);
const STEP: Duration = ms(10);
const PING: Duration = ms(500);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A disk that always has work.
#[derive(Default)]
struct BusyDisk {
    takes: Duration,
    began: Duration,
    timer: DiskTimer,
}

impl BusyDisk {
    fn step(&mut self, now: Duration) {
        if now >= self.began + self.takes {
            self.timer.synced(now);
            self.timer.begin(now);
            self.began = now;
        }
    }
}

struct Machine {
    supervisor: Supervisor,
    log: BusyDisk,
    database: BusyDisk,
    links: LinkTimers,
    /// Start of the ping to each peer that is under way.
    pings: BTreeMap<u64, Duration>,
    probes: Vec<(Duration, String, Option<PeerReport>)>,
    runs_etcd: bool,
    has_full_buffer: bool,
    is_throttled: bool,
    /// It has yet to learn of its election.
    is_candidate: bool,
    awaits_snapshot: bool,
    pending_read: Duration,
}

/// Members with ids from 1 on. The first one leads.
struct Model {
    now: Duration,
    cluster: Cluster,
    machines: BTreeMap<u64, Machine>,
    trips: BTreeMap<[u64; 2], Duration>,
    leader: u64,
    /// Traffic of each member, in bytes per millisecond.
    traffic: u64,
    longest_lease: Duration,
    transfers: Vec<Duration>,
    probes: usize,
    has_diverted: bool,
}

impl Model {
    fn new(voters: u64) -> Model {
        Model::with(voters, true)
    }

    fn with(voters: u64, avoids_sick_members: bool) -> Model {
        let member = |id: u64| Member { id, peer_urls: vec![id.to_string()], ..Member::default() };
        let machine = |member_id| {
            let config = Config { avoids_sick_members, ..Config::new(Version { major: 3, minor: 7 }) };
            let identity = Identity { member_id, cluster_id: 9 };
            let mut supervisor = Supervisor::new(Duration::ZERO, identity, config, Memory::default());
            supervisor.handle_published();
            let (log, database, links, pings, probes) = Default::default();
            Machine {
                supervisor,
                log,
                database,
                links,
                pings,
                probes,
                runs_etcd: false,
                has_full_buffer: false,
                is_throttled: false,
                is_candidate: false,
                awaits_snapshot: false,
                pending_read: Duration::ZERO,
            }
        };
        let mut model = Model {
            now: Duration::ZERO,
            cluster: Cluster::new((1..=voters).map(member), []),
            machines: (1..=voters).map(|id| (id, machine(id))).collect(),
            trips: BTreeMap::new(),
            leader: 1,
            traffic: 0,
            longest_lease: Duration::ZERO,
            transfers: Vec::new(),
            probes: 0,
            has_diverted: false,
        };
        model.run(3_000);
        assert_eq!(model.probes, 0, "sound members send no probes");
        model
    }

    fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    fn trip(&self, a: u64, b: u64) -> Duration {
        self.trips.get(&[a.min(b), a.max(b)]).copied().unwrap_or_default()
    }

    fn set_links(&mut self, links: &[[u64; 2]], trip: Duration) {
        self.trips.extend(links.iter().map(|link| (*link, trip)));
    }

    fn local(&self, id: u64) -> Local {
        let (machine, now) = (&self.machines[&id], self.now);
        let reached = |from| self.machines.keys().copied().filter(move |to| self.trip(from, *to) < NEVER);
        let has_leader =
            self.trip(id, self.leader) < NEVER && self.cluster.is_majority(reached(self.leader).count());
        let (leader, role) = match () {
            () if machine.is_candidate => (0, Role::Candidate),
            () if !has_leader => (0, Role::Follower),
            () => (self.leader, if id == self.leader { Role::Leader } else { Role::Follower }),
        };
        let stored = |machine: &Machine| machine.log.began.as_millis() as u64;
        let mut logs: Vec<u64> = self.machines.values().map(stored).collect();
        logs.sort_unstable();
        let committed = if machine.awaits_snapshot { 0 } else { logs[logs.len() / 2] };
        Local {
            cluster: self.cluster.clone(),
            leadership: Leadership {
                leader,
                role,
                term: self.transfers.len() as u64,
                ..Leadership::default()
            },
            connected: reached(id).collect(),
            database: Database { is_verified: true, ..Database::default() },
            latencies: Latencies {
                log: machine.log.timer.latency(now),
                database: machine.database.timer.latency(now),
                links: machine.links.latencies(now, PING, &self.cluster),
                ..Latencies::default()
            },
            committed,
            applied: stored(machine).min(committed),
            pending_read: machine.pending_read,
            has_full_buffer: machine.has_full_buffer,
            is_throttled: machine.is_throttled,
            longest_lease: self.longest_lease,
            sent_bytes: self.traffic * now.as_millis() as u64,
            ..Local::default()
        }
    }

    fn condition(&self, id: u64) -> Condition {
        self.machines[&id].supervisor.condition(&self.local(id))
    }

    /// The sickness, the substitute, and whether the member is blocked.
    fn verdict(&self, id: u64) -> Option<(Sickness, Option<u64>, bool)> {
        let Condition { sickness, diversion, .. } = self.condition(id);
        diversion.map(|it| (sickness.unwrap(), it.substitute, it.is_blocked))
    }

    fn probe(&mut self, from: u64, url: String) {
        let to = url.parse().unwrap();
        let (peer, condition) = (&self.machines[&to], self.condition(to));
        let latencies = peer.supervisor.latencies(self.now, &self.local(to));
        let takes = self.trip(from, to) * 2 + self.trip(to, self.leader);
        let report = PeerReport {
            is_current: !condition.lacks_leader,
            cluster_id: 9,
            members: self.cluster.clone(),
            status: (!peer.runs_etcd).then_some(PeerStatus {
                member_id: to,
                leads: to == self.leader,
                committed: self.local(to).committed,
                size: 0,
                condition,
                latencies,
            }),
        };
        let answer = (self.now + takes.min(ms(7_000)), url, (takes < NEVER).then_some(report));
        self.machine(from).probes.push(answer);
        self.probes += 1;
    }

    fn step(&mut self, id: u64) {
        let now = self.now;
        for peer in (1..=self.machines.len() as u64).filter(|peer| *peer != id) {
            let (trip, machine) = (self.trip(id, peer), self.machine(id));
            if (now + ms(170 * id)).as_millis().is_multiple_of(PING.as_millis()) {
                machine.pings.entry(peer).or_insert(now);
            }
            if let Some(began) = machine.pings.get(&peer).copied().filter(|began| now >= *began + trip) {
                machine.pings.remove(&peer);
                machine.links.answered(now, peer, now - began);
            }
        }
        self.machine(id).log.step(now);
        self.machine(id).database.step(now);
        let (local, machine) = (self.local(id), self.machine(id));
        if machine.runs_etcd {
            return;
        }
        for (_, url, report) in machine.probes.extract_if(.., |(due, ..)| *due <= now) {
            machine.supervisor.handle_report(now, &local, &url, report);
        }
        machine.supervisor.handle_tick(now, &local);
        while let Some(action) = self.machine(id).supervisor.poll_action() {
            match action {
                Action::Probe(url) => self.probe(id, url),
                Action::Run(duty, Job::Barrier(_) | Job::Record { .. }) => {
                    self.machine(id).supervisor.handle_outcome(now, &local, duty, Outcome::Done)
                }
                Action::TransferLeader(to) => {
                    self.leader = to;
                    self.transfers.push(now);
                }
                action => panic!("{action:?}"),
            }
        }
        self.has_diverted |= self.machines[&id].supervisor.condition(&local).diversion.is_some();
    }

    fn run(&mut self, millis: u64) {
        let end = self.now + ms(millis);
        while self.now < end {
            self.now += STEP;
            (1..=self.machines.len() as u64).for_each(|id| self.step(id));
        }
    }

    #[track_caller]
    fn assert_no_action(&self) {
        assert_eq!((self.has_diverted, &self.transfers[..]), (false, &[][..]));
    }
}

#[test]
fn a_follower_whose_log_hangs_forwards_then_ends_its_calls_and_returns() {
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
fn a_cut_link_moves_the_leadership_to_the_member_that_reaches_all() {
    let mut model = Model::new(3);
    model.set_links(&[[1, 2]], NEVER);
    model.run(1_000);
    assert_eq!(model.verdict(2), Some((Sickness::CutOff, Some(3), false)));
    model.run(3_500);
    assert_eq!(model.leader, 3);
    model.run(70_000);
    assert_eq!((model.transfers.len(), model.verdict(2)), (1, None));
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
fn an_election_that_cuts_off_a_voter_does_not_wait_for_a_lease() {
    let mut model = in_long_pause();
    model.set_links(&[[1, 3]], NEVER);
    model.leader = 3;
    model.transfers.push(model.now);
    model.run(5_000);
    assert_eq!(model.leader, 2);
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
fn a_distant_leader_hands_over_unless_its_own_traffic_may_fill_the_link() {
    for (traffic, transfers) in [(10, 1), (10_000, 0)] {
        let mut model = Model { traffic, ..Model::new(3) };
        model.set_links(&[[1, 2], [1, 3]], ms(600));
        model.run(4_500);
        assert_eq!((model.transfers.len(), model.has_diverted), (transfers, false));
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
fn a_disk_that_hangs_for_a_minute_does_not_wait_for_a_lease() {
    let mut model = in_long_pause();
    let leader = model.leader;
    model.machine(leader).database.takes = ms(3_600_000);
    model.run(55_000);
    assert_eq!(model.transfers.len(), 2);
    model.run(10_000);
    assert_eq!(model.transfers.len(), 3);
}

#[test]
fn next_to_etcd_only_a_hang_counts_and_calls_are_refused() {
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
fn one_slow_link_moves_the_leadership_but_a_distant_follower_does_not() {
    for (links, leader) in [(&[[1, 3]][..], 2), (&[[1, 3], [2, 3]], 1)] {
        let mut model = Model::new(3);
        model.set_links(links, ms(600));
        model.run(5_000);
        assert_eq!(model.leader, leader);
        model.run(70_000);
        assert_eq!((model.leader, model.has_diverted), (leader, false));
    }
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

fn has_priority(model: &Model, id: u64) -> bool {
    !model.machines[&id].supervisor.state.health.is_unfit(model.now)
}

#[test]
fn a_priority_returns_only_after_the_link_that_has_moved_the_leadership() {
    let mut model = Model::new(3);
    model.set_links(&[[1, 2]], NEVER);
    model.run(130_000);
    assert_eq!((model.leader, has_priority(&model, 1)), (3, false));
    model.set_links(&[[1, 2]], Duration::ZERO);
    for is_suspended in [true, false] {
        model.run(35_000);
        assert_eq!(model.machine(1).supervisor.state.health.suspends_priorities, is_suspended);
    }
    assert!(has_priority(&model, 1));
}

#[test]
fn the_leadership_returns_from_a_distant_successor_after_a_cut() {
    for (distance, leader, transfers) in [(0, 3, 1), (100, 1, 2)] {
        let mut model = Model::new(3);
        model.set_links(&[[1, 3], [2, 3]], ms(distance));
        model.set_links(&[[1, 2]], NEVER);
        model.run(8_000);
        model.set_links(&[[1, 2]], Duration::ZERO);
        model.run(55_000);
        assert_eq!(model.leader, 3);
        model.run(100_000);
        assert_eq!((model.leader, model.transfers.len()), (leader, transfers), "{distance}");
    }
}

/// Three members, of which the last one is distant.
fn two_sites() -> Model {
    let mut model = Model::new(3);
    model.set_links(&[[1, 3], [2, 3]], ms(100));
    model.run(10_000);
    model
}

#[test]
fn a_flapping_link_moves_the_leadership_between_sites_at_most_once_a_minute() {
    for (cut, moves) in [(4_000, false), (12_000, true)] {
        let mut model = two_sites();
        for _ in 0..4 {
            model.set_links(&[[1, 2]], NEVER);
            model.run(cut);
            model.set_links(&[[1, 2]], Duration::ZERO);
            model.run(65_000);
        }
        assert_eq!((model.leader, !model.transfers.is_empty()), (1, moves));
        assert!(model.transfers.is_sorted_by(|a, b| *b >= *a + ms(60_000)), "{:?}", model.transfers);
    }
}

#[test]
fn the_leadership_returns_after_a_stall_unless_leases_would_never_expire() {
    let mut model = Model { longest_lease: ms(200_000), ..two_sites() };
    for leader in [1, 1, 3] {
        [1, 2].into_iter().for_each(|id| model.machine(id).log.takes = NEVER);
        model.run(3_000);
        model.leader = 3;
        [1, 2].into_iter().for_each(|id| model.machine(id).log.takes = STEP);
        model.run(55_000);
        assert_eq!(model.leader, 3);
        model.run(10_000);
        assert_eq!(model.leader, leader);
    }
    model.run(360_000);
    assert_eq!(model.leader, 1);
}

#[test]
fn a_distant_leader_stays_if_an_operator_has_chosen_it() {
    let mut model = Model { leader: 3, ..two_sites() };
    model.run(70_000);
    model.assert_no_action();
}

#[test]
fn a_voter_that_is_far_from_all_does_not_suspend_the_priorities() {
    let mut model = Model::new(5);
    model.set_links(&[[1, 5], [2, 5], [3, 5], [4, 5]], ms(300));
    model.set_links(&[[1, 2]], NEVER);
    model.run(8_000);
    assert_ne!(model.leader, 1);
    model.set_links(&[[1, 2]], Duration::ZERO);
    model.run(70_000);
    assert!(has_priority(&model, 1) && !model.machine(1).supervisor.state.health.suspends_priorities);
}

#[test]
fn a_follower_that_would_hand_over_has_no_priority() {
    let site: &[[u64; 2]] = &[[1, 3], [1, 4], [1, 5], [2, 3], [2, 4], [2, 5]];
    for (voters, slow, expected) in
        [(5, site, false), (3, &[[1, 2]], false), (3, &[[1, 2], [1, 3], [2, 3]], true)]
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
fn a_long_pause_begins_with_the_near_leader_and_lets_leases_expire() {
    let mut model = Model::new(3);
    model.longest_lease = ms(3_600_000);
    model.set_links(&[[1, 3], [2, 3]], ms(100));
    for transfers in [2, 4, 4] {
        model.set_links(&[[1, 2]], NEVER);
        model.run(12_000);
        model.set_links(&[[1, 2]], Duration::ZERO);
        model.run(70_000);
        assert_eq!((model.leader, model.transfers.len()), (1, transfers));
        model.run(60_000);
        assert!(has_priority(&model, 1) && !model.machine(1).supervisor.state.health.suspends_priorities);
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
fn a_sync_is_overdue_relative_to_the_last_ones() {
    let ms = Duration::from_millis;
    for (usual, limit) in [(1, 10), (300, 1200)] {
        let mut timer = super::latency::DiskTimer::default();
        timer.begin(ms(0));
        timer.synced(ms(usual));
        assert!(!timer.is_overdue(ms(9000)));
        timer.begin(ms(9000));
        assert_eq!([limit - 1, limit].map(|age| timer.is_overdue(ms(9000 + age))), [false, true]);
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
fn a_priority_rests_for_a_minute_after_the_second_crash_of_its_leader() {
    let mut model = Model::new(3);
    for (leads_for, returns_at_once) in [(1_000, true), (1_000, false), (900_000, true)] {
        model.leader = 1;
        model.run(leads_for);
        model.leader = 2;
        let (identity, version) = (Identity { member_id: 1, cluster_id: 9 }, Version { major: 3, minor: 7 });
        let config = Config { avoids_sick_members: true, ..Config::new(version) };
        let mut restarted = Supervisor::new(model.now, identity, config, Memory::default());
        restarted.handle_published();
        restarted.state.asks_for_leadership = true;
        model.machine(1).supervisor = restarted;
        for time in [2_000, 55_000] {
            model.run(time);
            assert_eq!(has_priority(&model, 1), returns_at_once);
        }
        model.run(5_000);
        assert!(has_priority(&model, 1));
    }
}
