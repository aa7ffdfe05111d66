//! Runs the supervisors of a cluster on a model of its disks and links.

mod diversion;
mod handover;
mod latency;

use std::collections::BTreeMap;

use super::*;
use crate::boot::Identity;
use crate::consensus::Leadership;
use crate::disk_clock::DiskTimer;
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
