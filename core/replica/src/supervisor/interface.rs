//! The inputs and outputs of the supervisor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stanchion_api::etcdserverpb::AlarmMember;
use stanchion_condition::Disk;
use stanchion_mvcc::{KeyRange, KvHash, RangeOptions, Store};

use super::{Duty, Finding, Latencies, PeerState};
use crate::consensus::Leadership;
use crate::corruption::PeerHash;
use crate::member::{Digest, OwnRequest};
use crate::membership::auto::{Answers, Descriptor, List, Wait};
use crate::membership::{Change, Cluster};
use crate::repair::Part;
use crate::version::Version;

/// The member's own state at the time of a call.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// The applied membership.
    pub cluster: Cluster,
    /// The leader and its term.
    pub leadership: Leadership,
    /// The other members to which raft has a connection.
    pub connected: Vec<u64>,
    /// The applied alarms.
    pub alarms: Vec<AlarmMember>,
    /// The state of the disk.
    pub disk: Disk,
    /// Free bytes on the disk of the database, if they are known.
    pub free: Option<u64>,
    /// The state of the database.
    pub database: Database,
    /// The latencies of the disks and the links.
    pub latencies: Latencies,
    /// The commit index.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// The applied entries that the database lacks have used up their memory.
    pub has_full_buffer: bool,
    /// The age of the oldest running read of uncached rows, or of history for watchers.
    pub pending_read: Duration,
    /// Writes wait for commits of the database, because late compactions could fill its disk.
    pub is_throttled: bool,
    /// Bytes that the member has sent to its peers since its start.
    pub sent_bytes: u64,
    /// Longest TTL of a lease, if the member leads.
    pub longest_lease: Duration,
    /// The applied cluster version.
    pub cluster_version: Option<Version>,
    /// The target of a downgrade that is in progress.
    pub downgrade: Option<Version>,
    /// The list of `--auto-join`, or the reason why it is unknown. `None` without the flag.
    pub list: Option<Result<List, String>>,
}

impl Local {
    pub(super) fn is_learner(&self, id: u64) -> bool {
        self.cluster.member(id).is_some_and(|member| member.is_learner)
    }

    pub(super) fn has_alarm(&self, member_id: u64, alarm: i32) -> bool {
        self.alarms.contains(&AlarmMember { member_id, alarm })
    }
}

/// The state of a member's database.
#[derive(Clone, Debug, Default)]
pub struct Database {
    /// Number of snapshots of a leader that have replaced the database since the start.
    pub generation: u64,
    /// The current revision.
    pub revision: i64,
    /// Number of keys at this revision.
    pub keys: u64,
    /// Size of the file in bytes.
    pub size: u64,
    /// Bytes of the file that are not free.
    pub in_use: u64,
    /// See [`Store::is_verified`].
    pub is_verified: bool,
    /// See [`Store::compaction_hashes`].
    pub compaction_hashes: Vec<KvHash>,
}

impl Database {
    /// Describes `store` without reading its file.
    #[must_use]
    pub fn of(store: &Store, generation: u64) -> Database {
        Database {
            generation,
            revision: store.revision(),
            keys: store.key_count(),
            size: store.size(),
            in_use: store.size_in_use(),
            is_verified: store.is_verified(),
            compaction_hashes: store.compaction_hashes(),
        }
    }
}

/// An order for the driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Run the job, and pass its outcome to [`handle_outcome`](super::Supervisor::handle_outcome).
    Run(Duty, Job),
    /// Ask the process at this peer URL for a [`PeerReport`](super::PeerReport), within the request timeout. Pass the answer to
    /// [`handle_report`](super::Supervisor::handle_report).
    Probe(String),
    /// Ask raft to transfer the leadership to this member.
    TransferLeader(u64),
    /// Call [`prolong_transfer`](crate::consensus::Consensus::prolong_transfer).
    ProlongTransfer,
    /// Show the descriptor on the peer port, and the waits to the operator.
    Show(Box<Descriptor>, Vec<Wait>),
    /// Store whether the disk is the cause of this member's alarm `NOSPACE`.
    RememberDiskAlarm(bool),
    /// Stop the member.
    Exit(Exit),
}

/// The reason why a member stops by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Its next start repairs this part. If both are damaged, it is the log.
    Repair(Part),
    /// Its id has ended: its cluster has removed it, or it is a learner with a log that has gone back in time.
    Removed,
    /// It is the only voter, and this damage keeps it from applying entries.
    Failed(String),
    /// Its database is damaged, and `--max-repairs-per-day` allows no repair. The text has the remedy.
    Forbidden(String),
}

/// Work that takes time. Each job ends with [`Outcome::Failed`], or with the outcome that is named here, or else with
/// [`Outcome::Done`].
#[derive(Debug, PartialEq, Eq)]
pub enum Job {
    /// Wait until all entries that are committed now are applied, at most for this time.
    Barrier(Duration),
    /// Propose the request, and wait until it is applied. A compaction also succeeds if another one has come first.
    Propose(OwnRequest),
    /// Propose a change of the membership, and wait until it is applied.
    ChangeMembers {
        /// The change.
        change: Change,
        /// Name of the member that it concerns, for the audit log.
        name: String,
        /// The reason, for the audit log.
        reason: &'static str,
        /// Time limit. Raft drops a change without a notice while another one is pending.
        limit: Duration,
    },
    /// Write a finding to the journal. Before a repair, it also fails if a restart would lack files or peer connections.
    Record {
        /// The finding.
        finding: Finding,
        /// The member is about to repair the damage. The repair of the log
        /// needs a sound database, and the reverse, so the driver then checks the other part.
        is_pending: bool,
    },
    /// Download and check a database with the [`Recipient`](crate::repair::Recipient), which gives the outcome.
    Fetch {
        /// The id of the member that sends it.
        donor: u64,
        /// The peer URL at which that has answered.
        url: String,
    },
    /// Call [`Recipient::discard`](crate::repair::Recipient::discard).
    DiscardCopy,
    /// Read and check all files. It fails if the pass is interrupted.
    Scrub,
    /// Hash the own store: [`Outcome::of_hashing`].
    Hash,
    /// Ask all other members for their hashes: [`Outcome::Hashes`].
    AskHashes {
        /// The revision; 0 = the current one of each member.
        revision: i64,
        /// Time limit.
        limit: Duration,
    },
    /// Ask all other members for a read barrier, then for their hashes, and at last for their digests: [`Outcome::States`].
    AskStates {
        /// The revision of the hashes; 0 = the current one of each member.
        revision: i64,
        /// Time limit of each request.
        limit: Duration,
        /// Members that are not asked.
        omitted: Vec<u64>,
    },
    /// Look up the own digests at these indexes: [`Outcome::Digests`].
    Digests(Vec<u64>),
    /// Call [`Store::mark_verified`] and [`Journal::settle`](crate::repair::Journal::settle), if the database still
    /// has this generation.
    MarkVerified(u64),
    /// Defragment the own database.
    Defragment,
    /// Ask for the descriptors at these URLs, at most for this time: [`Outcome::Descriptors`].
    AskDescriptors(BTreeSet<String>, Duration),
    /// Ask all other members for their releases: [`Outcome::Releases`].
    AskReleases,
    /// Read the storage version: [`Outcome::StorageVersion`].
    ReadStorageVersion,
    /// Write a snapshot record to the log, and then this storage version to the database.
    SetStorageVersion(Option<Version>),
}

/// The result of a [`Job`].
#[derive(Debug)]
pub enum Outcome {
    /// The job has succeeded.
    Done,
    /// The job has failed for this reason.
    Failed(String),
    /// The donor's database contradicts own data with valid checksums in this part.
    Differs(String),
    /// No download has begun, because of [`Exit::Forbidden`].
    Forbidden(String),
    /// The hash of the own store at its current revision.
    Hash {
        /// The hash.
        hash: KvHash,
        /// Whether the store has keys at that revision. Without keys, a hash also covers the rows that a compaction has not
        /// removed yet, as in etcd. A difference then proves nothing.
        has_keys: bool,
    },
    /// The hashes of the members that have answered.
    Hashes(Vec<PeerHash>),
    /// The states of the members that have answered.
    States(Vec<PeerState>),
    /// The own digests that are still known.
    Digests(Vec<Digest>),
    /// The answers to the requests for descriptors.
    Descriptors(Answers),
    /// The releases of the members that have answered.
    Releases(BTreeMap<u64, Version>),
    /// The storage version in the database.
    StorageVersion {
        /// The version. Files of etcd 3.5 have none.
        stored: Option<Version>,
        /// Whether the database has the index and the term of an applied entry.
        has_applied: bool,
    },
}

impl Outcome {
    /// Runs [`Job::Hash`]. It reads the whole store.
    #[must_use]
    pub fn of_hashing(store: &Store) -> Outcome {
        let hash = match store.hash_kv(0) {
            Ok(hash) => hash,
            Err(error) => return Outcome::Failed(error.to_string()),
        };
        let options = RangeOptions { revision: hash.revision, count_only: true, ..RangeOptions::default() };
        let has_keys = store.read().range(KeyRange::ALL, &options).is_ok_and(|result| result.count > 0);
        Outcome::Hash { hash, has_keys }
    }

    /// Runs [`Job::ReadStorageVersion`].
    #[must_use]
    pub fn of_storage_version(store: &Store) -> Outcome {
        match stanchion_mvcc::schema::storage_version(&store.read()) {
            Ok(stored) => Outcome::StorageVersion {
                stored: stored.as_deref().and_then(Version::parse),
                has_applied: store.applied() != stanchion_mvcc::Applied::default(),
            },
            Err(error) => Outcome::Failed(error.to_string()),
        }
    }
}

impl<T, E: std::fmt::Display> From<Result<T, E>> for Outcome {
    fn from(result: Result<T, E>) -> Outcome {
        result.map_or_else(|error| Outcome::Failed(error.to_string()), |_| Outcome::Done)
    }
}
