//! Measurements of the disks and the links, which the supervisor compares with those of the peers.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use stanchion_replica::member::CommitTimes;
use stanchion_replica::supervisor::{DiskTimer, LinkTimers};
use stanchion_sync::Mutex;

/// The timers. Their times are those of [`Shared::clock`](super::Shared::clock).
#[derive(Debug, Default)]
pub(crate) struct Timers {
    pub(crate) log: Mutex<DiskTimer>,
    pub(crate) database: Mutex<DiskTimer>,
    /// The starts of the pending writes of incoming snapshots. A leader may repeat a transfer that hangs.
    pub(crate) snapshot_writes: Mutex<BTreeSet<Duration>>,
    pub(crate) links: Mutex<LinkTimers>,
    /// They pace the revocations of leases for members of etcd.
    pub(crate) commits: Mutex<CommitTimes>,
    /// Traffic to all peers since the start.
    pub(crate) sent_bytes: AtomicU64,
    /// Traffic from them.
    pub(crate) received_bytes: AtomicU64,
    /// Longest TTL of a lease at the last round of the leases, in seconds. 0 if none can expire here.
    pub(crate) longest_lease: AtomicU64,
}
