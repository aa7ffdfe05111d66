//! Running member: its raft and apply state machines, log, store, and the work queued between them.
//!
//! This module contains the state of one process and the operations that need no access to the world.
//! Scheduling, network and checks are elsewhere.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{CheckpointSizes, StoreOptions, StoreSettings};
use stanchion_raft::{ConfChange, ConfChangeType, Entry, Message, Snapshot};
use stanchion_replica::apply::{Applier, Config, Effect};
use stanchion_replica::boot::{Bootstrap, Layout, boot};
use stanchion_replica::consensus::{
    AppendWork, ApplyWork, Confirmation, Consensus, ConsensusConfig, Report, Truncation, TruncationPolicy,
};
use stanchion_replica::member::{DatabaseFiles, LogWriter, Retention, StateMachine};
use stanchion_replica::repair::{Journal, LogEnd, Opened, Recipient, Start};
use stanchion_replica::snapshot::{Incoming, mark_damaged, of_image};
use stanchion_replica::supervisor::{self, Damage, Duty, Finding, Memory, Supervisor};
use stanchion_wal::{Options, Prepare};
use stanchion_watch::{CaughtUp, Hub};

use super::damage;
use crate::check::LeaseClock;
use crate::mutant::{self, Mutant};
use crate::random::Random;
use crate::scenario::{Scenario, TICK_US};

/// Maximum number of responses buffered in a watch stream. It is small so that watchers fall behind.
const STREAM_CAPACITY: usize = 4;
/// Minimum lease TTL in seconds.
pub(crate) const LEAST_TTL: i64 = 2;
/// Data directory on the simulated disk.
const DATA_DIR: &str = "/data";

/// Reason why a member cannot continue.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// The member stopped with an error, possibly because its disk failed.
    Stopped(String),
    /// A check failed.
    Broken(String),
    /// The member cannot start with its id.
    Damaged,
    /// The member refuses a database that contradicts its log. Without checksums, damage can look like this.
    Foreign(String),
}

impl From<String> for Trouble {
    fn from(what: String) -> Trouble {
        Trouble::Broken(what)
    }
}

/// Unwraps a result, or returns its error as `Trouble::Stopped`.
macro_rules! or_stop {
    ($result:expr, $what:literal) => {
        match $result {
            Ok(value) => value,
            Err(error) => {
                return Err($crate::world::node::Trouble::Stopped(format!("{}: {error}", $what)));
            }
        }
    };
}
pub(crate) use or_stop;

/// Clock with its own rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    since: u64,
    base: u64,
    /// Rate in thousandths of real time.
    pub(crate) rate: u64,
}

impl Clock {
    pub(crate) fn new(now: u64, rate: u64) -> Clock {
        Clock { since: now, base: 0, rate }
    }

    /// Converts real time to this clock's time, in microseconds.
    pub(crate) fn at(&self, now: u64) -> u64 {
        self.base + (now - self.since) * self.rate / 1000
    }

    pub(crate) fn millis(&self, now: u64) -> u64 {
        self.at(now) / 1000
    }

    /// Returns the real duration of `own` microseconds on this clock.
    pub(crate) fn lasts(&self, own: u64) -> u64 {
        own * 1000 / self.rate
    }

    /// Changes the rate and moves the clock forward by `leap` microseconds.
    pub(crate) fn change(&mut self, now: u64, rate: u64, leap: u64) {
        *self = Clock { since: now, base: self.at(now) + leap, rate };
    }
}

/// One running member.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) cluster_id: u64,
    /// Number of this process start, unique within the run.
    pub(crate) start: u64,
    /// Raft, with the operation numbers of waiting reads.
    pub(crate) consensus: Consensus<u64>,
    pub(crate) machine: StateMachine,
    pub(crate) log: LogWriter,
    pub(crate) files: DatabaseFiles,
    pub(crate) supervisor: Supervisor,
    /// Set in runs with damage.
    pub(crate) recipient: Option<Recipient>,
    /// The URLs that have not answered their last probes.
    pub(crate) silent: BTreeSet<String>,
    reports: damage::Reports,
    /// The supervisor has findings or a leader that no tick has seen.
    pub(crate) needs_tick: bool,
    /// The barriers of the supervisor that wait, by the number of their read.
    pub(crate) barriers: BTreeMap<u64, Duty>,
    /// Number of databases that this process has installed.
    pub(crate) installed: u64,
    /// Index of the last entry that this process has made durable.
    pub(crate) durable_index: u64,
    pub(crate) timers: super::sickness::Timers,
    pub(crate) hub: Hub,
    pub(crate) clock: Clock,
    /// Writes queued for the log writer.
    pub(crate) to_write: Vec<AppendWork>,
    /// Truncations queued for the log writer.
    pub(crate) truncations: VecDeque<Truncation>,
    /// The log writer has been woken and has not finished.
    pub(crate) writing: bool,
    /// The log writer's thread may apply the entries that the next step returns.
    pub(crate) applies_on_writer: bool,
    /// Work queued for the applier.
    pub(crate) to_apply: VecDeque<ApplyWork>,
    /// Applied batch that raft and clients have not been notified of.
    pub(crate) applied: Option<(Report, Vec<Effect>)>,
    pub(crate) applying: bool,
    /// Index before which the log is to be truncated, after a commit of the store.
    pub(crate) truncate_before: Option<u64>,
    /// Linearizable reads run at once.
    pub(crate) reads_are_free: bool,
    /// The last term in which it has begun a transfer as the leader.
    pub(crate) transferred_in: Option<u64>,
    pub(crate) confirmation: Confirmation,
    pub(crate) leases: LeaseClock,
    pub(crate) caught_up: Option<CaughtUp>,
    pub(crate) catching_up: bool,
    pub(crate) commit_index: u64,
    /// The membership changes in the log.
    changes: Vec<Entry>,
    /// Decides when the member writes a checkpoint of its key index.
    pub(crate) checkpoint_random: Random,
}

/// Parameters for starting a member.
pub(crate) struct StartWith<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) bootstrap: &'a Bootstrap,
    pub(crate) disk: &'a SimDisk,
    pub(crate) start: u64,
    pub(crate) seed: u64,
    pub(crate) clock: Clock,
    pub(crate) supervisor: supervisor::Config,
}

impl Node {
    /// Starts a member from the files on its disk.
    pub(crate) fn start(with: &StartWith<'_>) -> Result<Node, Trouble> {
        let scenario = with.scenario.with_flags_of(with.start);
        let config = applier_config(&scenario);
        let layout = layout();
        let disk: Arc<dyn Disk> = Arc::new(with.disk.clone());
        let wal = Options::default().segment_size(scenario.segment_bytes).prepare(Prepare::OnDemand);
        let mut checkpoint_random = Random::of(with.seed, "checkpoints", with.start);
        // Like etcd, some processes do not know the checkpoint. They write and compact without updating it.
        let checkpoint = checkpoint_random.chance(0.8).then(|| layout.checkpoint.clone());
        let options =
            StoreSettings::from(StoreOptions { restore_threads: 1, checkpoint, ..StoreOptions::default() })
                .with_checkpoint_sizes(CheckpointSizes::SMALL);
        let reports = damage::Reports::default();
        let (mut settings, mut recipient, mut finding) = (with.supervisor.clone(), None, None);
        let (booted, options, end) = if scenario.damage_us.is_none() {
            (
                or_stop!(boot(disk.clone(), &layout, config, &options, wal, with.bootstrap), "start"),
                options,
                None,
            )
        } else {
            let mut start = Start {
                disk: disk.clone(),
                layout: layout.clone(),
                config,
                options,
                wal_options: wal,
                bootstrap: with.bootstrap.clone(),
                repairs_per_day: usize::MAX,
                is_forced: false,
            };
            let Opened { booted, stall } = damage::open(&mut start, &reports)?;
            settings.known_urls = start.known_urls(&booted, &damage::journal(with.disk));
            (recipient, finding) = (Some(Recipient::new(start.clone(), &booted)), stall);
            let end = or_stop!(LogEnd::open(&*disk, &layout, &booted.wal), "start");
            (booted, start.options, Some(end))
        };
        let (id, begins_empty) = (booted.identity.member_id, booted.begins_empty());
        let consensus_config = ConsensusConfig {
            election_ticks: scenario.election_ticks,
            election_timeout: Duration::from_millis(if scenario.confirmations {
                election_ms(&scenario)
            } else {
                0
            }),
            pre_vote: scenario.pre_vote,
            request_timeout: Duration::from_micros(scenario.patience_us),
            read_retry_ticks: 5,
            truncation: TruncationPolicy {
                snapshot_count: scenario.snapshot_count,
                catch_up_entries: scenario.catch_up_entries,
                ..TruncationPolicy::default()
            },
            seed: with.seed,
            start_id: with.start,
            rejoins: scenario.auto_join,
        };
        let mut consensus = or_stop!(Consensus::new(id, &booted.start, &consensus_config), "log");
        or_stop!(consensus.start(), "raft");
        let retention = Retention { segments: 1, snapshots: 2 };
        let changes = booted.start.entries.iter().map(Entry::from).filter(Entry::is_conf_change);
        let memory = scenario.damage_us.map_or_else(Memory::default, |_| {
            Memory::of(&Journal::open(disk.clone(), &layout), begins_empty)
        });
        let mut supervisor = Supervisor::new(Duration::ZERO, booted.identity, settings, memory);
        // Simulated members have no client URLs to publish.
        supervisor.handle_published();
        if let Some(finding) = finding {
            supervisor.handle_damage(finding);
        }
        Ok(Node {
            id,
            cluster_id: booted.identity.cluster_id,
            start: with.start,
            checkpoint_random,
            commit_index: consensus.committed(),
            changes: changes.collect(),
            consensus,
            hub: Hub::new(booted.applier.store().revision(), STREAM_CAPACITY),
            machine: StateMachine::new(booted.applier, id, election_ms(&scenario)),
            log: LogWriter::new(disk.clone(), booted.wal, booted.snapshots.clone(), retention).with_end(end),
            supervisor,
            recipient,
            silent: BTreeSet::new(),
            reports,
            needs_tick: true,
            barriers: BTreeMap::new(),
            installed: 0,
            timers: Default::default(),
            durable_index: 0,
            files: DatabaseFiles { disk, layout, options, snapshots: booted.snapshots },
            clock: with.clock,
            to_write: Vec::new(),
            truncations: VecDeque::new(),
            writing: false,
            applies_on_writer: false,
            to_apply: VecDeque::new(),
            applied: None,
            applying: false,
            truncate_before: None,
            reads_are_free: false,
            transferred_in: None,
            confirmation: Confirmation::default(),
            leases: LeaseClock::default(),
            caught_up: None,
            catching_up: false,
        })
    }

    /// The applied state.
    pub(crate) fn applier(&self) -> &Applier {
        self.machine.applier()
    }

    /// The time of the member's clock at the real time `now`.
    pub(crate) fn time(&self, now: u64) -> Duration {
        Duration::from_micros(self.clock.at(now))
    }

    /// Reports damage to the supervisor.
    pub(crate) fn report(&mut self, damage: Damage, what: impl Display) {
        self.needs_tick |= self.supervisor.handle_damage(Finding::new(damage, what));
    }

    /// Passes on the damage that the store has reported. Returns whether the database is known to be damaged.
    pub(crate) fn take_reports(&mut self) -> bool {
        if let Some(what) = self.reports.get().cloned() {
            self.report(Damage::Rows, what);
        }
        self.supervisor.damage().is_some_and(Damage::is_in_database)
    }

    /// Unwraps the result of a use of the database. If that is damaged, an error means `damage`, and gives `None`. Otherwise it
    /// stops the member.
    pub(crate) fn survive<T>(
        &mut self,
        result: Result<T, impl Display>,
        damage: Damage,
        step: &str,
    ) -> Result<Option<T>, Trouble> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if self.take_reports() => {
                self.report(damage, error);
                Ok(None)
            }
            Err(error) => Err(Trouble::Stopped(format!("{step}: {error}"))),
        }
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.supervisor.damage() == Some(Damage::Stalled)
    }

    pub(crate) fn refuses_keys(&self) -> bool {
        self.supervisor.damage().is_some_and(Damage::affects_all_keys)
    }

    /// Updates [`changes`](Self::changes) for a write to the log.
    pub(crate) fn note_changes(&mut self, write: &AppendWork) {
        if write.snapshot().is_some() {
            self.changes.clear();
        }
        let Some(first) = write.entries().first() else { return };
        self.changes.retain(|entry| entry.index < first.index);
        self.changes.extend(write.entries().iter().filter(|entry| entry.is_conf_change()).cloned());
    }

    /// Number of unapplied membership changes. At a stalled member, only those count that lead to other voters.
    pub(crate) fn unapplied_changes(&self) -> usize {
        let mut voters: BTreeSet<u64> = self.applier().cluster().voters().map(|voter| voter.id).collect();
        let mut changes_voters = |entry: &Entry| {
            let change = ConfChange::decode(entry.data.clone()).expect("members propose valid changes");
            match change.change_type {
                ConfChangeType::AddNode => voters.insert(change.node_id),
                ConfChangeType::AddLearnerNode | ConfChangeType::RemoveNode => voters.remove(&change.node_id),
                ConfChangeType::UpdateNode => false,
            }
        };
        let unapplied = self.changes.iter().filter(|entry| entry.index > self.consensus.applied());
        unapplied.filter(|entry| !self.is_stalled() || changes_voters(entry)).count()
    }

    /// Commits all applied entries and returns the snapshot metadata with the bytes of the database, unless that is damaged.
    pub(crate) fn database(&mut self) -> Result<Option<(Snapshot, Vec<u8>)>, Trouble> {
        if self.is_stalled() {
            return Ok(None);
        }
        let (ahead, store) = (mutant::active(Mutant::SnapshotAheadOfFile), self.applier().store().clone());
        let mut bytes = Vec::new();
        let mut copy = || {
            if !ahead {
                store.commit()?;
            }
            let image = store.read();
            image.write_file_to(&mut bytes)?;
            of_image(&image)
        };
        let Some(mut snapshot) = self.survive(copy(), Damage::Rows, "copying the database")? else {
            return Ok(None);
        };
        if ahead {
            let applied = self.applier().applied();
            (snapshot.metadata.index, snapshot.metadata.term) = (applied.index, applied.term);
        }
        Ok(Some((snapshot, bytes)))
    }

    /// Like [`database`](Self::database), for a database that is known to be damaged.
    pub(crate) fn damaged_database(&mut self) -> Result<Option<(Snapshot, Vec<u8>)>, Trouble> {
        let (store, mut bytes) = (self.applier().store().clone(), Vec::new());
        let copied = store.commit().and_then(|_| {
            let image = store.read();
            image.write_unchecked_file_to(&mut bytes)?;
            of_image(&image)
        });
        let Some(mut snapshot) = self.survive(copied, Damage::Stalled, "copying the database")? else {
            return Ok(None);
        };
        mark_damaged(&mut snapshot);
        Ok(Some((snapshot, bytes)))
    }

    /// Stores a received database next to the current one. Raft then receives the message that announces it.
    pub(crate) fn receive(&mut self, message: &Message, bytes: &[u8]) -> Result<(), Trouble> {
        let Some(snapshot) = &message.snapshot else { return Ok(()) };
        let mut receiver = or_stop!(Incoming::new(&self.files.snapshots, snapshot), "receiving a database");
        or_stop!(receiver.write(bytes), "receiving a database");
        or_stop!(receiver.finish(), "receiving a database");
        Ok(())
    }

    /// Replaces the current database with a received one.
    pub(crate) fn install(&mut self, now_ms: u64, index: u64) -> Result<(), Trouble> {
        if mutant::active(Mutant::InstallForgotten) {
            return Ok(());
        }
        let installed = self.machine.install(now_ms, &self.files, index, self.supervisor.is_disputed());
        self.survive(installed, Damage::Stalled, "installing a database")?;
        self.installed += 1;
        if !mutant::active(Mutant::WatchNotRestored) {
            self.hub.restore(self.applier().store().revision());
        }
        Ok(())
    }
}

/// The settings of the applier.
pub(crate) fn applier_config(scenario: &Scenario) -> Config {
    Config {
        quota_bytes: scenario.quota_bytes,
        max_learners: 1,
        lease: stanchion_lease::Config {
            min_ttl_seconds: LEAST_TTL,
            checkpoint_interval_ms: scenario.checkpoint_ms,
            ..stanchion_lease::Config::default()
        },
    }
}

/// The election timeout in milliseconds.
pub(crate) fn election_ms(scenario: &Scenario) -> u64 {
    u64::from(scenario.election_ticks) * TICK_US / 1000
}

/// Returns the paths of a member's files.
pub(crate) fn layout() -> Layout {
    Layout::new(Path::new(DATA_DIR), None)
}
