//! Settings of a member's runtime.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use stanchion_member::Budget;
use stanchion_observe::audit::AuditLog;
use stanchion_replica::boot::Bootstrap;
use stanchion_replica::consensus::TruncationPolicy;
use stanchion_replica::member::Retention;
use stanchion_replica::membership::auto::Settings;
pub use stanchion_replica::observer::AppliedObserver;
use stanchion_replica::space::AutoCompaction;
use stanchion_tokens::TokenProvider;

use super::Directories;
use crate::millis;
use crate::peers::{MemberList, PeersConfig};
use crate::shared::SharedLogins;

/// Configuration of a member's runtime.
#[derive(Clone, Debug)]
pub struct RuntimeConfig {
    /// Data directory.
    pub data_dir: PathBuf,
    /// Directory of the WAL, if it is outside `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The directories that these paths have led to at the start.
    pub directories: Arc<Directories>,
    /// How to initialize an empty data directory.
    pub bootstrap: Bootstrap,
    /// Duration of a raft tick.
    pub tick: Duration,
    /// Election timeout in ticks.
    pub election_ticks: u32,
    /// Timeout of a request.
    pub request_timeout: Duration,
    /// Maximum size of a request with its header, in bytes.
    pub max_request_bytes: usize,
    /// The memory for clients. It limits the events that wait for watchers.
    pub budget: Budget,
    /// Memory for changes that the database file lacks, and for their commit, in bytes.
    pub write_buffer_memory: usize,
    /// Quota of the database in bytes. `None` disables it.
    pub quota_bytes: Option<u64>,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Enables pre-vote.
    pub pre_vote: bool,
    /// Rules for truncating the log.
    pub truncation: TruncationPolicy,
    /// Number of WAL and snapshot files to keep.
    pub retention: Retention,
    /// Maximum time between a write and its commit to the database file.
    pub commit_interval: Duration,
    /// Number of pending operations that triggers a commit.
    pub commit_changes: usize,
    /// Number of rows that one compaction step removes. `None` adapts it to the load.
    pub compaction_batch: Option<usize>,
    /// Pause between two compaction steps. `None` is the shortest one.
    pub compaction_pause: Option<Duration>,
    /// Interval between lease checkpoints. `None` disables them.
    pub lease_checkpoint_interval: Option<Duration>,
    /// Fill segments of the WAL with zeros before use, see [`stanchion_wal::Options::zero_fill`].
    pub wal_zero_fill: bool,
    /// Write the WAL and the database without syncing to disk.
    pub unsafe_no_fsync: bool,
    /// Remove all other members from the cluster at startup.
    pub force_new_cluster: bool,
    /// Reject membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// Requests that take longer are counted and logged.
    pub warning_apply_duration: Duration,
    /// Do not raise the cluster version and the storage version.
    pub hold_cluster_version: bool,
    /// Interval at which the leader checks whether a downgrade is complete. `None` disables the check.
    pub downgrade_check: Option<Duration>,
    /// The history that automatic compactions keep.
    pub auto_compaction: AutoCompaction,
    /// Compact and defragment before and after the database reaches its quota.
    pub auto_free_space: bool,
    /// Schedule of the corruption checks.
    pub corruption: CorruptionChecks,
    /// Time between two passes of the scrubber. `None` disables it.
    pub scrub_interval: Option<Duration>,
    /// Number of repairs within a day after which a damaged member stops; 0 = no repairs.
    pub repairs_per_day: usize,
    /// Shorten the wait before the first election.
    pub initial_election_tick_advance: bool,
    /// Issues and verifies authentication tokens.
    pub token_provider: Arc<TokenProvider>,
    /// The simple tokens.
    pub logins: SharedLogins,
    /// Audit log for the alarms and membership changes of the member itself.
    pub audit: Option<AuditLog>,
    /// Follows the applied log.
    pub observer: Option<Arc<dyn AppliedObserver>>,
    /// Settings of `--auto-join` and `--leader-priority`; `None` without both.
    pub reconciler: Option<ReconcilerConfig>,
    /// Configuration of the peer layer.
    pub peers: PeersConfig,
}

impl RuntimeConfig {
    /// Election timeout in milliseconds.
    pub(crate) fn election_ms(&self) -> u64 {
        millis(self.tick) * u64::from(self.election_ticks)
    }
}

/// Settings of `--auto-join` and `--leader-priority`.
#[derive(Clone, Debug)]
pub struct ReconcilerConfig {
    /// Name, URLs and priority of the member.
    pub settings: Settings,
    /// The list of members. `None` without `--auto-join`.
    pub list: Option<MemberList>,
}

/// Schedule of the corruption checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CorruptionChecks {
    /// Check before a restarted member serves clients.
    pub initial: bool,
    /// Interval at which the leader compares the hashes of whole stores. `None` disables the check.
    pub period: Option<Duration>,
    /// Interval at which the leader compares the hashes taken at compactions. `None` disables the check.
    pub compaction_period: Option<Duration>,
}
