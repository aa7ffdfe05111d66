//! The condition of a member.
//!
//! The supervisor in `replica` decides it. The probes, gRPC health, the status, the metrics and `Embedded::ready` show it, and
//! `member` converts it to and from a status. Neither of these crates depends on the other one, so the type has its own.

use stanchion_api::etcdserverpb::{AlarmMember, AlarmType};

/// The condition of a member at one moment. The default is that of a sound voter that serves clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The part of its life that the member is in.
    pub phase: Phase,
    /// It knows no leader.
    pub lacks_leader: bool,
    /// It has no vote.
    pub is_learner: bool,
    /// The state of its disk.
    pub disk: Disk,
    /// The worst damage that it has found in its files since its start.
    pub damage: Option<Damage>,
    /// Members had different data before it found that damage. Its other rows may be the last right ones.
    pub has_earlier_dispute: bool,
    /// It refuses all keys, because a second cluster runs on the machines of its list.
    pub yields: bool,
    /// The fault of its disk or its links that delays requests.
    pub sickness: Option<Sickness>,
    /// The treatment of its clients while it is sick or damaged, and the others serve. A status does not show it.
    pub diversion: Option<Diversion>,
    /// It follows, applies no entries, and a commit of its database hangs. A status does not show it.
    pub is_frozen: bool,
    /// The active alarms of all members.
    pub alarms: Vec<AlarmMember>,
}

/// A part of a member's life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// It takes part in its cluster, and serves no clients yet.
    Starting,
    /// It serves clients.
    #[default]
    Serving,
    /// It stops: on request, for a repair, after its removal, or after a fatal error.
    Leaving,
}

/// The state of a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disk {
    /// It has space.
    #[default]
    Usable,
    /// The next segment of the log does not fit. The member has released its reserve.
    Full,
    /// A write of the database has failed for lack of space. The member serves only reads.
    Unwritable,
}

/// A gray failure: the member runs, but its clients would be better off at another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// The syncs of its log are much slower than those of the majority.
    SlowLog,
    /// A write of its log does not end.
    HungLog,
    /// A commit of its database does not end.
    HungDatabase,
    /// It does not reach the leader that the others have.
    CutOff,
}

impl Sickness {
    /// All kinds.
    pub const ALL: [Sickness; 4] =
        [Sickness::SlowLog, Sickness::HungLog, Sickness::HungDatabase, Sickness::CutOff];

    /// The name in metrics and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Sickness::SlowLog => "slow-log",
            Sickness::HungLog => "hung-log",
            Sickness::HungDatabase => "hung-database",
            Sickness::CutOff => "cut-off",
        }
    }
}

/// The treatment of a sick or damaged member's clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Diversion {
    /// The member that executes new calls, if one can.
    pub substitute: Option<u64>,
    /// The member makes no progress. Its own answers would wait for its recovery.
    pub is_blocked: bool,
}

/// Damage to the files of a running member, from the mildest to the worst. The member votes and stores the log with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    /// Members have different data, and nothing shows that this one is wrong. It serves all requests.
    Disputed,
    /// A file of the log is damaged. The member serves all requests.
    Log,
    /// A volume was mounted over the member's files, so its next start opens other ones. It serves all requests.
    Covered,
    /// Rows of the database are damaged. The member refuses the requests that need them.
    Rows,
    /// The majority of the voters has other data. The member keeps its own, and refuses all requests for keys.
    Diverged,
    /// The member cannot apply or commit entries. It refuses all requests for keys, and all proposals.
    Stalled,
}

impl Damage {
    /// Whether the damage is in the database.
    #[must_use]
    pub fn is_in_database(self) -> bool {
        self >= Damage::Rows
    }

    /// Whether it makes all keys of the member untrustworthy.
    #[must_use]
    pub fn affects_all_keys(self) -> bool {
        self >= Damage::Diverged
    }

    /// The name in metrics and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Damage::Disputed => "disputed",
            Damage::Log => "damaged-log",
            Damage::Covered => "covered",
            Damage::Rows => "damaged-rows",
            Damage::Diverged => "diverged",
            Damage::Stalled => "stalled",
        }
    }
}

impl Condition {
    /// Whether the member has found damage in its database.
    #[must_use]
    pub fn has_damaged_database(&self) -> bool {
        self.damage.is_some_and(Damage::is_in_database)
    }

    /// Whether the member knows that members have different data, and may have the right one.
    #[must_use]
    pub fn is_disputed(&self) -> bool {
        self.damage == Some(Damage::Disputed) || self.has_earlier_dispute
    }

    /// Whether the member refuses all requests for keys, so that clients need another one.
    #[must_use]
    pub fn refuses_keys(&self) -> bool {
        self.yields || self.damage.is_some_and(Damage::affects_all_keys)
    }

    /// Whether the member serves keys, and intends to go on.
    #[must_use]
    pub fn serves_keys(&self) -> bool {
        self.phase == Phase::Serving && !self.refuses_keys()
    }

    /// The sickness for which load balancers should choose another member. One that is only slow stays ready.
    #[must_use]
    pub fn unready_for(&self) -> Option<Sickness> {
        self.sickness.filter(|sickness| match sickness {
            Sickness::SlowLog => false,
            Sickness::HungLog => true,
            Sickness::HungDatabase | Sickness::CutOff => self.diversion.is_some(),
        })
    }

    /// Whether the member's disk has no space.
    #[must_use]
    pub fn has_full_disk(&self) -> bool {
        self.disk != Disk::Usable
    }

    /// Whether any member has an alarm of this kind.
    #[must_use]
    pub fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|alarm| alarm.alarm() == kind)
    }

    /// The names of all differences from the default, for metrics and JSON.
    pub fn causes(&self) -> impl Iterator<Item = &'static str> + use<> {
        let flags = [
            (self.phase == Phase::Starting, "starting"),
            (self.phase == Phase::Leaving, "leaving"),
            (self.lacks_leader, "no-leader"),
            (self.is_learner, "learner"),
            (self.has_full_disk(), "full-disk"),
            (!self.alarms.is_empty(), "alarm"),
            (self.yields, "second-cluster"),
            (self.has_earlier_dispute, Damage::Disputed.name()),
        ];
        let names = flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name));
        names.chain(self.damage.map(Damage::name)).chain(self.sickness.map(Sickness::name))
    }
}
