//! Settings of the supervisor, and its knowledge from before the start.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::membership::auto::Settings;
use crate::repair::Journal;
use crate::space::AutoCompaction;
use crate::version::Version;

/// Settings of the supervisor. An interval of `None` turns its duty off.
#[derive(Clone, Debug)]
pub struct Config {
    /// The election timeout.
    pub election_timeout: Duration,
    /// Time limit of a request.
    pub request_timeout: Duration,
    /// Time between two passes of the scrubber.
    pub scrub_interval: Option<Duration>,
    /// Whether a start repairs damage.
    pub repairs: bool,
    /// Interval at which the leader compares the hashes of whole stores.
    pub store_check: Option<Duration>,
    /// Interval at which the leader compares the hashes that were taken at compactions.
    pub compaction_check: Option<Duration>,
    /// Interval at which the cluster version and the storage version are checked.
    pub version_check: Option<Duration>,
    /// Interval at which the leader checks whether a downgrade is complete.
    pub downgrade_check: Option<Duration>,
    /// The release of this member.
    pub release: Version,
    /// Neither the cluster version nor the storage version rises.
    pub holds_version: bool,
    /// The history that automatic compactions keep.
    pub retention: AutoCompaction,
    /// The quota of the database in bytes.
    pub quota: Option<u64>,
    /// The quota in bytes that `--auto-free-space` keeps the database below.
    pub freed_quota: Option<u64>,
    /// Maximum size of a request in bytes.
    pub max_request_bytes: u64,
    /// Value of `--avoid-sick-members`.
    pub avoids_sick_members: bool,
    /// Settings of `--auto-join` and `--leader-priority`.
    pub membership: Option<Settings>,
    /// See [`Start::known_urls`](crate::repair::Start::known_urls).
    pub known_urls: BTreeSet<String>,
}

impl Config {
    /// etcd's interval between two checks of the versions.
    pub const VERSION_CHECK: Duration = Duration::from_secs(4);

    /// Returns settings with etcd's timeouts, and with all optional duties off.
    #[must_use]
    pub fn new(release: Version) -> Config {
        Config {
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(7),
            scrub_interval: None,
            repairs: true,
            store_check: None,
            compaction_check: None,
            version_check: None,
            downgrade_check: None,
            release,
            holds_version: false,
            retention: AutoCompaction::Off,
            quota: None,
            freed_quota: None,
            max_request_bytes: 0,
            avoids_sick_members: false,
            membership: None,
            known_urls: BTreeSet::new(),
        }
    }
}

/// Facts that the member's files keep across a start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// The last finding in the journal has had no repair.
    pub had_damage: bool,
    /// See [`Journal::was_outvoted`].
    pub was_outvoted: bool,
    /// See [`Journal::was_disputed`].
    pub was_disputed: bool,
    /// The member builds its database from the first entry. The others may have been restored from a snapshot, or damaged.
    pub begins_empty: bool,
    /// The last value of [`Action::RememberDiskAlarm`](super::Action::RememberDiskAlarm).
    pub has_disk_alarm: bool,
    /// The commit index, if the member is the only voter there, as after `--force-new-cluster`; otherwise 0.
    pub alone_at: u64,
}

impl Memory {
    /// The facts of the journal.
    #[must_use]
    pub fn of(journal: &Journal, begins_empty: bool) -> Memory {
        let (had_damage, was_outvoted) = (journal.has_tolerated_damage(), journal.was_outvoted());
        Memory {
            had_damage,
            was_outvoted,
            was_disputed: journal.was_disputed(),
            begins_empty,
            ..Memory::default()
        }
    }
}
