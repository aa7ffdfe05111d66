//! Scenario of a run: cluster size, tuning, client load, and the enabled faults with their rates.
//!
//! The design is swarm testing: each kind of fault is on or off for a whole run. Some runs therefore have a
//! single kind of fault, and others combine many.

use serde::{Deserialize, Serialize};

use crate::random::{Random, mix};

/// Declares the kinds of faults, each with its name on the command line and in replay files.
macro_rules! faults {
    ($($(#[doc = $doc:literal])+ $fault:ident = $name:literal,)+) => {
        /// Kind of fault or intervention that a run may have.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Fault {
            $($(#[doc = $doc])+ #[serde(rename = $name)] $fault,)+
        }

        impl Fault {
            /// All kinds of faults.
            pub const ALL: [Fault; [$($name),+].len()] = [$(Fault::$fault),+];

            /// Returns the name used on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Fault::$fault => $name,)+ }
            }
        }
    };
}

faults! {
    /// The network drops messages.
    Loss = "loss",
    /// Messages are delayed and reordered.
    Delay = "delay",
    /// Messages are delivered twice.
    Duplication = "duplication",
    /// The network is partitioned: into two parts, in one direction only, or with a single member that
    /// reaches both parts.
    Partition = "partition",
    /// A member loses power, immediately or during one of its next disk operations.
    PowerCut = "power-cut",
    /// A member's process is killed. Its disk keeps all written data.
    Kill = "kill",
    /// Syncs, writes or directory operations fail on a disk for a limited time.
    DiskError = "disk-error",
    /// A disk is full for a limited time.
    DiskFull = "disk-full",
    /// Some disks have slow syncs.
    SlowDisk = "slow-disk",
    /// Clocks run at different rates and jump forward.
    Clock = "clock",
    /// Processes pause.
    Pause = "pause",
    /// Members are added as learners, promoted and removed.
    Membership = "membership",
    /// A disk is lost permanently, and its member is replaced.
    DiskLoss = "disk-loss",
    /// Leadership is transferred.
    Transfer = "transfer",
    /// The store's history is compacted.
    Compaction = "compaction",
    /// The database file is shrunk while it is in use.
    Shrink = "shrink",
    /// A bit flips in a log or snapshot file while its member is down.
    BitFlip = "bit-flip",
    /// `NOSPACE` alarms are raised and cleared, and some runs have a small quota.
    Alarm = "alarm",
    /// Members restart with different flags.
    Flags = "flags",
    /// Members run different releases and restart with newer ones. Some members do not raise the cluster
    /// version.
    Upgrade = "upgrade",
    /// The leader's peer port refuses connections. The others get evidence that its process has ended, although it runs.
    Refusal = "refusal",
    /// Some members behave like etcd. Their votes have no commit index, they take no evidence, and as leaders they renew
    /// leases without a read barrier.
    Etcd = "etcd",
    /// A member loses power while it writes a membership change to its log.
    TornChange = "torn-change",
    /// With `--auto-join`, a disk returns to an earlier state, or is absent at a start.
    Rollback = "rollback",
    /// A member stops on request, and restarts. A leader hands over first.
    Stop = "stop",
}

/// Kinds of faults that have their own random generator. They do not change the rest of a seed's scenario.
pub(crate) const SEPARATE_FAULTS: [Fault; 4] = [Fault::Refusal, Fault::Etcd, Fault::TornChange, Fault::Stop];

/// Complete input of a run. Equal scenarios produce equal runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Seed of all random numbers.
    pub seed: u64,
    /// Number of scheduler steps until faults stop.
    pub steps: u64,
    /// Number of initial members, 1 to 7.
    pub members: usize,
    /// Whether the members found, join and resize their cluster by themselves. Defaults to false in replay files
    /// without this field.
    #[serde(default)]
    pub auto_join: bool,
    /// Whether the history forks, in a run with `auto_join`. Defaults to false in replay files without this field.
    #[serde(default)]
    pub forks: bool,
    /// Whether a member gets a bad disk or link, and all have `--avoid-sick-members`.
    #[serde(default)]
    pub sick: bool,
    /// Longest interval between two damages of files, in microseconds. With it, the members have checksums and repair
    /// themselves. Defaults to none in replay files without this field.
    #[serde(default)]
    pub damage_us: Option<u64>,
    /// Whether members get a wrong value that no checksum reveals. Defaults to false in replay files without this field.
    #[serde(default)]
    pub wrong_value: bool,
    /// Whether, with `wrong_value`, the members start from snapshots, and one from another than the rest.
    #[serde(default)]
    pub restored: bool,
    /// Whether damage also hits a cluster that has a damaged member, a lost voter or wrong data already.
    #[serde(default)]
    pub overlaps: bool,
    /// Enabled kinds of faults.
    pub faults: Vec<Fault>,
    /// Numbers of the interventions to skip. The shrinker fills this list.
    pub skipped: Vec<u64>,
    /// Mean interval between interventions, in microseconds.
    pub intervention_us: u64,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message is delivered twice.
    pub duplication: f64,
    /// Probability that a message is delayed by up to [`delay_us`](Self::delay_us).
    pub late: f64,
    /// Maximum additional delay of a late message, in microseconds.
    pub delay_us: u64,
    /// Number of clients that read and write.
    pub clients: usize,
    /// Number of clients that watch keys.
    pub watchers: usize,
    /// Number of clients that campaign in an election. Defaults to 0 in replay files without this field.
    #[serde(default)]
    pub electors: usize,
    /// Number of clients that observe the election. Defaults to 0 in replay files without this field.
    #[serde(default)]
    pub observers: usize,
    /// Number of clients with their own user, including the administrator who changes permissions. Defaults
    /// to 0 in replay files without this field.
    #[serde(default)]
    pub users: usize,
    /// Percentage of client operations that concern leases.
    pub lease_share: u64,
    /// Number of distinct keys.
    pub keys: u64,
    /// Mean pause between the operations of a client, in microseconds.
    pub think_us: u64,
    /// Client timeout in microseconds.
    pub patience_us: u64,
    /// Number of applied entries between snapshot records in the log.
    pub snapshot_count: u64,
    /// Number of entries that log truncation keeps before a snapshot record, for lagging followers.
    pub catch_up_entries: u64,
    /// No effect. Replay files may have this field.
    #[serde(default)]
    pub catch_up_bytes: u64,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Mean interval between commits of the store, in microseconds.
    pub commit_us: u64,
    /// Number of rows per compaction step.
    pub compaction_rows: usize,
    /// Whether candidates run a pre-vote before an election.
    pub pre_vote: bool,
    /// Whether a leader renews leases without a read barrier after a confirmation by its majority, as the server does.
    #[serde(default)]
    pub confirmations: bool,
    /// Whether the rounds that confirm reads may overlap, as in the server on a slow network.
    #[serde(default)]
    pub overlapping_reads: bool,
    /// Election timeout in ticks. Low values cause many elections.
    pub election_ticks: u32,
    /// Maximum duration of a log sync, in microseconds.
    pub sync_us: u64,
    /// Interval between checkpoints of a lease, in milliseconds; `None` disables checkpoints.
    pub checkpoint_ms: Option<u64>,
    /// Percentage of client operations that concern locks.
    pub lock_share: u64,
    /// Size limit of the database file in bytes; `None` means unlimited. A member above the limit raises the
    /// `NOSPACE` alarm.
    pub quota_bytes: Option<u64>,
}

/// Error of a scenario that cannot be run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScenarioError {
    /// The number of initial members is out of range.
    #[error("a cluster has 1 to 7 founding members, not {found}")]
    Members {
        /// Requested number.
        found: usize,
    },
    /// The run has no steps.
    #[error("a run has at least one step")]
    NoSteps,
    /// The run has no clients.
    #[error("a run without clients proves nothing: at least one is needed")]
    NoClients,
    /// A kind of client exceeds its maximum number.
    #[error("{found} {what} are too many: at most {most}")]
    TooMany {
        /// Kind of client.
        what: &'static str,
        /// Requested number.
        found: usize,
        /// Maximum number.
        most: usize,
    },
    /// A duration or number that must be positive is zero.
    #[error("{what} must be at least 1")]
    Zero {
        /// Name of the field.
        what: &'static str,
    },
    /// A probability is outside 0 to 1.
    #[error("{what} is a probability, 0 to 1, not {found}")]
    Probability {
        /// Name of the field.
        what: &'static str,
        /// Requested value.
        found: String,
    },
}

/// Maximum number of clients of each kind.
pub const CLIENTS_MAX: usize = 1000;

/// Duration of a raft tick, in microseconds of the member's own clock.
pub const TICK_US: u64 = 100_000;
/// Default number of steps per run.
pub const STEPS: u64 = 12_000;

impl Scenario {
    /// Generates the scenario of a seed.
    #[must_use]
    pub fn of_seed(seed: u64, steps: u64) -> Scenario {
        let mut random = Random::of(seed, "scenario", 0);
        let members = *random.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 7]);
        let calm = random.chance(0.05);
        let density = random.between(10, 60) as f64 / 100.0;
        let mut separate = Random::of(seed, "faults", 0);
        let mut is_drawn = |fault: &Fault| match SEPARATE_FAULTS.contains(fault) {
            _ if *fault == Fault::Rollback => false,
            true => separate.chance(density),
            false => random.chance(density),
        };
        let faults: Vec<Fault> = Fault::ALL.into_iter().filter(|fault| is_drawn(fault) && !calm).collect();
        // These values have their own random generators. They do not change the rest of a seed's scenario.
        let mut election = Random::of(seed, "election", 0);
        let electors = *election.pick(&[0, 0, 0, 0, 2, 3]);
        let observers = if electors > 0 { election.between(1, 2) } else { 0 } as usize;
        let users = *Random::of(seed, "users", 0).pick(&[0, 0, 0, 4]);
        let quota = *random.pick(&[None, Some(100 << 10), Some(400 << 10)]);
        Scenario {
            quota_bytes: quota.filter(|_| faults.contains(&Fault::Alarm)),
            checkpoint_ms: *random.pick(&[None, Some(500), Some(2_000)]),
            lock_share: *random.pick(&[0, 0, 10, 30]),
            electors,
            observers,
            users,
            seed,
            steps,
            members,
            auto_join: false,
            forks: false,
            sick: false,
            damage_us: None,
            wrong_value: false,
            restored: false,
            overlaps: false,
            faults,
            skipped: Vec::new(),
            intervention_us: *random.pick(&[100_000, 300_000, 1_000_000, 3_000_000]),
            loss: *random.pick(&[0.001, 0.01, 0.05, 0.2]),
            duplication: *random.pick(&[0.01, 0.1, 0.3]),
            late: *random.pick(&[0.01, 0.1, 0.5]),
            delay_us: *random.pick(&[20_000, 200_000, 1_500_000]),
            clients: random.between(1, 6) as usize,
            watchers: random.between(0, 3) as usize,
            lease_share: *random.pick(&[0, 0, 5, 20]),
            keys: *random.pick(&[1, 3, 8, 30]),
            think_us: *random.pick(&[2_000, 20_000, 100_000, 400_000]),
            patience_us: *random.pick(&[1_000_000, 5_000_000]),
            snapshot_count: *random.pick(&[5, 20, 100, 1000]),
            catch_up_entries: *random.pick(&[0, 3, 20, 200]),
            segment_bytes: *random.pick(&[4 << 10, 64 << 10, 64 << 10, 1 << 20]),
            commit_us: *random.pick(&[20_000, 100_000, 500_000, 2_000_000]),
            compaction_rows: *random.pick(&[1, 10, 1000]),
            pre_vote: random.chance(0.6),
            confirmations: true,
            overlapping_reads: Random::of(seed, "reads", 0).chance(0.25),
            election_ticks: *random.pick(&[3, 10, 10]),
            sync_us: *random.pick(&[200, 2_000, 20_000]),
            catch_up_bytes: 0,
        }
    }

    /// Lets the members use `--auto-join`, and adds lost disks and changes of their list. The load is light, because a
    /// step of `--auto-join` takes seconds.
    #[must_use]
    pub fn with_auto_join(mut self) -> Scenario {
        let mut random = Random::of(self.seed, "auto-join", 0);
        for fault in [Fault::DiskLoss, Fault::Membership] {
            if !self.has(fault) && random.chance(0.8) {
                self.faults.push(fault);
            }
        }
        self.members = *random.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5]);
        self.think_us = self.think_us.max(*random.pick(&[100_000, 400_000]));
        self.commit_us = self.commit_us.max(100_000);
        self.intervention_us = *random.pick(&[300_000, 1_000_000, 1_000_000, 3_000_000]);
        self.faults.extend(random.chance(0.5).then_some(Fault::Rollback));
        Scenario { auto_join: true, ..self }
    }

    /// Lets a disk return to any earlier state, or a second cluster begin. One client writes. Faults that silence a member are
    /// off, because a fork can then lose writes.
    #[must_use]
    pub fn with_forks(mut self) -> Scenario {
        self.faults.retain(|fault| matches!(fault, Fault::Clock | Fault::Duplication | Fault::Flags));
        let quiet = Scenario {
            watchers: 0,
            electors: 0,
            observers: 0,
            users: 0,
            lease_share: 0,
            lock_share: 0,
            ..self
        };
        let timing =
            Scenario { think_us: 100_000, commit_us: 500_000, election_ticks: 10, pre_vote: true, ..quiet };
        Scenario { auto_join: true, forks: true, clients: 1, quota_bytes: None, ..timing }
    }

    /// Gives one member a bad disk or link. Half of the runs have no other fault, so that the reaction is certain.
    #[must_use]
    pub fn with_sickness(mut self) -> Scenario {
        let mut random = Random::of(self.seed, "sickness", 0);
        (self.sick, self.members, self.think_us) = (true, *random.pick(&[3, 3, 5]), 400_000);
        if random.chance(0.5) {
            (self.faults, self.quota_bytes, self.clients, self.patience_us) =
                (Vec::new(), None, 6, 1_000_000);
            (self.election_ticks, self.pre_vote, self.commit_us) = (10, true, 100_000);
        }
        self
    }

    /// Adds damage. One run in ten has [wrong data](Self::with_wrong_data), and the others have
    /// [damaged files](Self::with_damaged_files). Half of those use `--auto-join`.
    #[must_use]
    pub fn with_damage(self) -> Scenario {
        if !self.auto_join && Random::of(self.seed, "wrong value", 0).chance(0.1) {
            return self.with_wrong_data();
        }
        let adds_auto_join = Random::of(self.seed, "damage", u64::MAX).chance(0.5) && !self.auto_join;
        if adds_auto_join { self.with_auto_join() } else { self }.with_damaged_files()
    }

    /// Gives members data that is wrong, although no checksum reveals it. Some behave like etcd. With
    /// [`overlaps`](Self::overlaps), a database also gets damage. Nothing else fails.
    #[must_use]
    pub fn with_wrong_data(self) -> Scenario {
        let mut random = Random::of(self.seed, "wrong data", 0);
        let (has_etcd, restored) = (random.chance(0.4), random.chance(0.3));
        Scenario {
            members: 3,
            faults: has_etcd.then_some(Fault::Etcd).into_iter().collect(),
            quota_bytes: None,
            // A member can then rebuild its database from its log, and gets no copy of another one.
            snapshot_count: 1_000_000,
            damage_us: Some(300_000),
            wrong_value: true,
            restored,
            overlaps: !restored && random.chance(0.6),
            think_us: 20_000,
            ..self
        }
    }

    /// Damages files. Some runs have hardly any damage, so that they show false alarms. In half of the runs, damage
    /// [overlaps](Self::overlaps) with other losses.
    #[must_use]
    pub fn with_damaged_files(mut self) -> Scenario {
        let mut random = Random::of(self.seed, "damaged files", 0);
        self.faults.retain(|fault| {
            !matches!(fault, Fault::BitFlip | Fault::DiskLoss | Fault::Membership | Fault::Rollback)
        });
        if !self.has(Fault::PowerCut) {
            self.faults.retain(|fault| !matches!(fault, Fault::TornChange | Fault::DiskError));
        }
        self.overlaps = random.chance(0.5);
        // Nothing replaces these voters.
        self.faults
            .extend((random.chance(0.6) && self.overlaps && !self.auto_join).then_some(Fault::DiskLoss));
        self.members = *random.pick(&[3, 3, 3, 5]);
        self.think_us = self.think_us.max(20_000);
        self.damage_us = Some(*random.pick(&[300_000, 1_000_000, 1_000_000, 3_000_000, 1_000_000_000]));
        self
    }

    /// Returns whether a kind of fault is enabled.
    #[must_use]
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    /// Returns whether clients use leases.
    #[must_use]
    pub fn uses_leases(&self) -> bool {
        self.lease_share > 0 || self.lock_share > 0 || self.electors > 0
    }

    /// Validates the scenario.
    ///
    /// # Errors
    /// [`ScenarioError`].
    pub fn check(&self) -> Result<(), ScenarioError> {
        match self {
            Scenario { members, .. } if !(1..=7).contains(members) => {
                Err(ScenarioError::Members { found: *members })
            }
            Scenario { steps: 0, .. } => Err(ScenarioError::NoSteps),
            Scenario { clients: 0, .. } => Err(ScenarioError::NoClients),
            _ => self.check_numbers(),
        }
    }

    /// Checks numbers that only a replay file or the command line can set to invalid values.
    fn check_numbers(&self) -> Result<(), ScenarioError> {
        let numbers = [
            ("clients", self.clients),
            ("watchers", self.watchers),
            ("electors", self.electors),
            ("observers", self.observers),
            ("users", self.users),
        ];
        for (what, found) in numbers {
            if found > CLIENTS_MAX {
                return Err(ScenarioError::TooMany { what, found, most: CLIENTS_MAX });
            }
        }
        if self.election_ticks < 2 {
            return Err(ScenarioError::Zero { what: "election_ticks, beyond the heartbeat's 1," });
        }
        let numbers = [
            ("intervention_us", self.intervention_us),
            ("keys", self.keys),
            ("think_us", self.think_us),
            ("patience_us", self.patience_us),
            ("snapshot_count", self.snapshot_count),
            ("segment_bytes", self.segment_bytes),
            ("commit_us", self.commit_us),
            ("compaction_rows", self.compaction_rows as u64),
        ];
        if let Some((what, _)) = numbers.into_iter().find(|(_, number)| *number == 0) {
            return Err(ScenarioError::Zero { what });
        }
        let shares = [("loss", self.loss), ("duplication", self.duplication), ("late", self.late)];
        match shares.into_iter().find(|(_, share)| !(0.0..=1.0).contains(share)) {
            Some((what, found)) => Err(ScenarioError::Probability { what, found: found.to_string() }),
            None => Ok(()),
        }
    }

    /// Returns the scenario for one start of a member. If `Fault::Flags` is enabled, each start draws new
    /// flags.
    #[must_use]
    pub fn with_flags_of(&self, start: u64) -> Scenario {
        let mut flagged = self.clone();
        if self.has(Fault::Flags) {
            let drawn = Scenario::of_seed(mix(self.seed ^ mix(start)), self.steps);
            flagged.snapshot_count = drawn.snapshot_count;
            flagged.catch_up_entries = drawn.catch_up_entries;
            flagged.segment_bytes = drawn.segment_bytes;
            flagged.compaction_rows = drawn.compaction_rows;
            flagged.checkpoint_ms = drawn.checkpoint_ms;
            // Mixed `pre_vote` settings are unsafe during membership changes. A removed member without
            // pre-vote that does not know of its removal keeps raising the term of the members that know it.
            // The only electable member may never receive that term, so no leader is elected. etcd's raft has
            // the same limitation: operators must change this flag only while the membership is stable.
            if !self.has(Fault::Membership) && !self.auto_join {
                flagged.pre_vote = drawn.pre_vote;
            }
        }
        flagged
    }
}
