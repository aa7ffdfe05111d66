//! Drives the supervisor of each member: passes observations on, and executes its actions on the simulated disk and network.
//!
//! In runs with `--damage`, `--auto-join` or `--sick`, a raft tick also ticks a supervisor whose deadline has passed. In other runs, its
//! only duty is that for versions, and each inspection ticks it.

use std::time::Duration;

use stanchion_mvcc::schema;
use stanchion_replica::repair::Part;
use stanchion_replica::supervisor::{
    Action, Config, Damage, Database, Duty, Exit, Job, Latencies, Local, Outcome, PeerReport, PeerState,
    PeerStatus,
};
use stanchion_replica::version::Version;

use super::damage::journal;
use super::machines::list;
use super::node::{Node, Trouble, election_ms, or_stop};
use super::queue::Work;
use super::{State, World, url};
use crate::random::Random;
use crate::scenario::{Fault, TICK_US};
use crate::trace::What;

/// Longest pause between two passes of the scrubber, in microseconds.
const SCRUB_US: u64 = 4_000_000;
/// Added to the number of a barrier, it gives the number of its read. No operation of a client has such a number.
const BARRIER: u64 = 1 << 62;

impl World {
    /// The settings of the supervisor for a start.
    pub(super) fn supervisor_config(&self, slot: usize) -> Config {
        let (place, scenario) = (&self.slots[slot], &self.scenario);
        let scrub_us = Random::of(scenario.seed, "scrub", self.starts).between(TICK_US, SCRUB_US);
        let version_check = if self.supervises_often() { 10 * TICK_US } else { TICK_US };
        Config {
            election_timeout: Duration::from_millis(election_ms(scenario)),
            request_timeout: Duration::from_micros(scenario.patience_us),
            scrub_interval: scenario.damage_us.map(|_| Duration::from_micros(scrub_us)),
            // No run lasts until the first check.
            store_check: place.health.has_corrupt_check.then_some(Duration::from_secs(24 * 3600)),
            version_check: scenario.has(Fault::Upgrade).then_some(Duration::from_micros(version_check)),
            holds_version: place.holds_version,
            avoids_sick_members: scenario.sick,
            membership: self.machine_of(slot).map(|n| self.settings_of(n)),
            ..Config::new(Version { major: 3, minor: place.release })
        }
    }

    /// Whether the supervisors have other duties than that for versions.
    pub(super) fn supervises_often(&self) -> bool {
        self.scenario.auto_join || self.scenario.damage_us.is_some() || self.scenario.sick
    }

    /// Ticks the supervisor if its deadline has passed, if it has new findings or a new leader, or during a dispute, which depends on its connections.
    pub(super) fn supervise(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let now = node.time(self.now);
        let is_disputed = node.supervisor.damage() == Some(Damage::Disputed);
        if std::mem::take(&mut node.needs_tick)
            || is_disputed
            || node.supervisor.deadline().is_some_and(|at| at <= now)
        {
            node.supervisor.handle_tick(now, &self.local(slot, node));
            self.execute(slot, node)?;
        }
        Ok(())
    }

    /// Passes the outcome of a job to the supervisor.
    pub(super) fn end_job(
        &mut self,
        slot: usize,
        node: &mut Node,
        duty: Duty,
        outcome: Outcome,
    ) -> Result<(), Trouble> {
        self.note_outcome(slot, node, &outcome);
        node.supervisor.handle_outcome(node.time(self.now), &self.local(slot, node), duty, outcome);
        self.execute(slot, node)
    }

    /// Passes the answer to a probe to the supervisor.
    pub(super) fn end_probe(
        &mut self,
        slot: usize,
        node: &mut Node,
        url: &str,
        report: Option<PeerReport>,
    ) -> Result<(), Trouble> {
        node.silent.retain(|other| other != url);
        node.silent.extend(report.is_none().then(|| url.to_owned()));
        node.supervisor.handle_report(node.time(self.now), &self.local(slot, node), url, report);
        self.execute(slot, node)
    }

    /// Ends a barrier, unless its confirmation or its time limit has come before.
    pub(super) fn end_barrier(
        &mut self,
        slot: usize,
        node: &mut Node,
        read: u64,
        is_confirmed: bool,
    ) -> Result<(), Trouble> {
        let Some(duty) = node.barriers.remove(&read) else { return Ok(()) };
        let has_passed = is_confirmed && !node.is_stalled();
        if let Some(n) = self.machine_of(slot).filter(|_| has_passed && duty == Duty::Membership) {
            self.machines.all[n].life.current_rounds += 1;
        }
        let outcome = if has_passed { Outcome::Done } else { Outcome::Failed("no barrier".to_owned()) };
        self.end_job(slot, node, duty, outcome)
    }

    /// Takes a confirmed read. Returns whether it is a barrier of the supervisor.
    pub(super) fn passes_barrier(&mut self, slot: usize, node: &Node, read: u64) -> bool {
        if read >= BARRIER {
            self.plan(slot, node, self.now, Work::Barrier { read, is_confirmed: true });
        }
        read >= BARRIER
    }

    /// The state of a member, as its supervisor sees it.
    pub(super) fn local(&self, slot: usize, node: &Node) -> Local {
        let is_connected =
            |other: &usize| *other != slot && self.slots[*other].node.is_some() && !self.is_cut(*other, slot);
        let (applier, database) = (node.applier(), Database::of(node.applier().store(), node.installed));
        Local {
            cluster: applier.cluster().clone(),
            leadership: node.consensus.leadership(),
            connected: (0..self.slots.len()).filter(is_connected).map(|other| self.slots[other].id).collect(),
            // Only runs with damage have checksums.
            database: Database {
                is_verified: database.is_verified || self.scenario.damage_us.is_none(),
                ..database
            },
            cluster_version: applier.cluster_version().and_then(Version::parse),
            list: self.machine_of(slot).map(|n| Ok(list(self.machines.all[n].size))),
            latencies: if self.scenario.sick { self.latencies(node) } else { Latencies::default() },
            committed: node.consensus.committed(),
            applied: node.consensus.applied(),
            has_full_buffer: self.scenario.sick,
            ..Local::default()
        }
    }

    fn execute(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        while let Some(action) = node.supervisor.poll_action() {
            match action {
                Action::Run(duty, job) => {
                    if let Some(outcome) = self.run_job(slot, node, duty, job)? {
                        node.take_reports();
                        self.end_job(slot, node, duty, outcome)?;
                    }
                }
                Action::Probe(url) => {
                    let (report, takes) = (self.probe(slot, &url), self.delay() + self.delay());
                    self.plan(slot, node, self.now + takes, Work::Probed(url, report.map(Box::new)));
                }
                Action::TransferLeader(_) if self.is_like_etcd(slot) => {}
                Action::TransferLeader(to) => {
                    self.trace.add(self.now, Some(slot), What::Decided("it should lead", to));
                    self.transfer(node, to)?;
                    self.hand_out(slot, node)?;
                }
                Action::ProlongTransfer => {
                    or_stop!(node.consensus.prolong_transfer(), "raft");
                    self.hand_out(slot, node)?;
                }
                Action::Show(descriptor, waits) => self.show(slot, *descriptor, waits),
                Action::RememberDiskAlarm(_) => unreachable!("simulated members do not measure their disks"),
                Action::Exit(exit) => self.exit(slot, node, exit)?,
            }
        }
        Ok(())
    }

    /// Runs a job. Returns its outcome if it takes no time. Proposals count as done at once, which a supervisor must tolerate
    /// like a result that is lost.
    fn run_job(
        &mut self,
        slot: usize,
        node: &mut Node,
        duty: Duty,
        job: Job,
    ) -> Result<Option<Outcome>, Trouble> {
        let store = node.applier().store().clone();
        Ok(Some(match job {
            Job::Barrier(limit) => {
                let read = BARRIER + self.number();
                node.barriers.insert(read, duty);
                let end = self.now + node.clock.lasts(limit.as_micros() as u64);
                self.plan(slot, node, end, Work::Barrier { read, is_confirmed: false });
                node.consensus.read(read);
                return self.hand_out(slot, node).map(|()| None);
            }
            Job::Propose(request) => {
                self.propose_own(node, &request);
                self.hand_out(slot, node)?;
                Outcome::Done
            }
            Job::ChangeMembers { change, reason, .. } => {
                self.change_members(slot, node, &change, reason)?;
                Outcome::Done
            }
            Job::Record { finding, is_pending } => {
                if is_pending && finding.damage.is_in_database() {
                    super::damage::check_log(node)?;
                } else if is_pending {
                    node.survive(store.read().verify(&mut || true), Damage::Rows, "reading the database")?;
                }
                self.record(slot, &finding, is_pending)?
            }
            Job::Fetch { url, .. } => {
                self.request_database(slot, node, url);
                return Ok(None);
            }
            Job::DiscardCopy => {
                self.trace.add(self.now, Some(slot), What::Repair("discards a copy"));
                node.recipient.as_ref().expect("only runs with damage fetch").discard()
            }
            Job::Scrub => self.scrub(slot, node)?,
            Job::Hash => Outcome::of_hashing(&store),
            Job::AskHashes { .. } => unreachable!("no run lasts until the first check of a leader"),
            Job::AskStates { revision, omitted, .. } => {
                let (mut states, takes) = (self.states(slot, node, revision), self.delay() + self.delay());
                states.retain(|state| !omitted.contains(&state.member_id));
                self.plan(slot, node, self.now + takes, Work::Ended(duty, Outcome::States(states)));
                return Ok(None);
            }
            Job::Digests(indexes) => Outcome::Digests(
                indexes.into_iter().filter_map(|index| node.machine.digest(Some(index))).collect(),
            ),
            Job::MarkVerified(_) => match node.survive(store.mark_verified(), Damage::Stalled, "commit")? {
                Some(()) => journal(&self.slots[slot].disk).end_outvote().into(),
                None => Outcome::Failed("the database is damaged".to_owned()),
            },
            Job::Defragment => unreachable!("simulated members free no space"),
            Job::AskDescriptors(urls, _) => {
                self.ask_for_member(slot, node, urls);
                return Ok(None);
            }
            Job::AskReleases => {
                let running = self.slots.iter().filter(|place| place.state == State::Up);
                Outcome::Releases(
                    running.map(|place| (place.id, Version { major: 3, minor: place.release })).collect(),
                )
            }
            Job::ReadStorageVersion => Outcome::of_storage_version(&store),
            Job::SetStorageVersion(version) => {
                let mut txn = store.write();
                schema::put_storage_version(&mut txn, version.map(Version::full).as_deref());
                let _ = txn.end();
                Outcome::Done
            }
        }))
    }

    fn exit(&mut self, slot: usize, node: &mut Node, exit: Exit) -> Result<(), Trouble> {
        match exit {
            Exit::Repair(part) => {
                self.check_departure(slot, node)?;
                if part == Part::Log && !node.is_stalled() {
                    let committed = node.applier().store().commit();
                    node.survive(committed, Damage::Stalled, "commit")?;
                }
                self.slots[slot].health.has_left = true;
                self.trace.add(self.now, Some(slot), What::Repair("leaves for its repair"));
                self.report_end(slot);
                self.take_down(slot);
            }
            Exit::Removed => {
                self.trace.add(self.now, Some(slot), What::Removed);
                self.slots[slot].state = State::Removed;
            }
            Exit::Forbidden(_) => unreachable!("the simulation has no limit of repairs"),
            Exit::Failed(what) => or_stop!(Err::<(), _>(what), "damage"),
        }
        Ok(())
    }

    /// The running member in `other`, if it answers a request of `slot` now.
    pub(super) fn answering(&self, slot: usize, other: usize) -> Option<&Node> {
        let place = &self.slots[other];
        let is_reached =
            place.paused_until <= self.now && !self.is_cut(slot, other) && !self.is_cut(other, slot);
        place.node.as_deref().filter(|_| is_reached)
    }

    /// The slot of the process at a peer URL.
    pub(super) fn slot_at(&self, at: &str) -> Option<usize> {
        let n = (0..self.slots.len()).find(|n| url(*n as u64) == at)?;
        if self.scenario.auto_join { self.machines.all.get(n).map(|machine| machine.slot) } else { Some(n) }
    }

    /// Probes the process at `url`. A member that knows a leader and applies entries counts as current, and then has the newest
    /// membership.
    pub(super) fn probe(&self, slot: usize, url: &str) -> Option<PeerReport> {
        let other = self.slot_at(url)?;
        let peer = self.answering(slot, other)?;
        let local = self.local(other, peer);
        let (leader, condition) = (local.leadership.leader, peer.supervisor.condition(&local));
        let latencies = peer.supervisor.latencies(peer.time(self.now), &local);
        Some(PeerReport {
            is_current: leader != 0 && !peer.is_stalled() && !self.awaits_snapshot(other),
            cluster_id: peer.cluster_id,
            members: if self.scenario.forks { peer } else { self.most_advanced()? }
                .applier()
                .cluster()
                .clone(),
            status: Some(PeerStatus {
                member_id: peer.id,
                leads: leader == peer.id,
                committed: local.committed,
                size: local.database.size,
                condition,
                latencies,
            })
            .filter(|_| !self.is_like_etcd(other) || self.scenario.damage_us.is_none()),
        })
    }

    /// The states of the peers. Those that have applied less than `node` have not passed their barrier in time.
    fn states(&self, slot: usize, node: &Node, revision: i64) -> Vec<PeerState> {
        if self.scenario.wrong_value && self.is_like_etcd(slot) {
            // etcd does not notice its own difference.
            return Vec::new();
        }
        let state = |member_id: u64| {
            let other = *self.by_id.get(&member_id)?;
            let peer = self.answering(slot, other).filter(|peer| !peer.is_stalled())?;
            let store = (peer.applier().applied().index >= node.applier().applied().index)
                .then(|| peer.applier().store())?;
            let keys = store.hash_kv(revision).or_else(|_| store.hash_kv(0)).ok()?;
            let digest = peer.machine.digest(None).filter(|_| !self.is_like_etcd(other));
            let refuses_keys = peer.refuses_keys() || peer.supervisor.was_outvoted();
            let digest = digest.map(|digest| stanchion_replica::member::Digest { refuses_keys, ..digest });
            Some(PeerState { member_id, revision: store.revision(), keys, digest })
        };
        node.applier().cluster().members().filter_map(|member| state(member.id)).collect()
    }
}
