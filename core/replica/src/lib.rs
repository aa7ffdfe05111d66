//! Deterministic core of a member: consensus, log order, application of entries, and the start from a data
//! directory.
//!
//! The crate has no threads, clocks or sockets. Time, randomness, disk and network are arguments or outputs.
//! `node` and `sim` drive it.
//!
//! # Modules
//!
//! | modules | topic |
//! |---|---|
//! | `consensus/` | raft, with the proposals and reads that wait for it |
//! | `member/` | log writer, state machine, database file |
//! | `apply/` | effects of committed entries on store, leases, alarms, users and members |
//! | `boot/`, `force`, `older` | start, `--force-new-cluster`, directories of etcd 3.4 and 3.5 |
//! | [`supervisor`] | all decisions that no client causes, with their timers; the condition of the member |
//! | `disk_clock` | the measurement of a disk, and the thresholds for a slow or hung one |
//! | `repair/` | journal of damage, the copy of a peer's database, repairs at the start |
//! | `space/` | full disks and their alarm, retention of history, steps of `--auto-free-space` |
//! | `membership/`, `version` | members and their replacement, cluster version, storage version |
//! | `membership/auto/` | `--auto-join` and `--leader-priority`; its module documentation has the protocol |
//! | `corruption`, `snapshot` | comparison of hashes, description of the database for raft |
//! | `small_file` | durable changes of the journal and other small files |
//!
//! Three structs process writes. `node` gives each a thread and a queue, and `sim` runs them as events.
//!
//! | struct | owns | decides |
//! |---|---|---|
//! | `Consensus` | raft, waiting proposals and reads | when a proposal expires, when a read or a renewal may run, which log writes can wait |
//! | `LogWriter` | the log and its snapshot files | the order of writes, syncs, acknowledgements and truncations |
//! | `StateMachine` | the store, leases, members and users | lease expiry, the order in which raft and clients are notified of a batch, alarms |
//!
//! # Invariants
//!
//! - `Consensus` returns work for the log writer and the applier. A message that depends on a write leaves after that work
//!   has been handed back.
//! - A new commit index is written with the next entry or after the next tick. So is an acknowledgement that a follower has
//!   already given.
//! - A leader's revocations and checkpoints of leases enter the log in its own term or never. A renewal waits for a
//!   proposed checkpoint.
//! - A leader renews a lease after a read barrier, or within half an election timeout of a confirmation by its majority.
//! - A new leader extends all leases by two election timeouts. A predecessor that runs etcd confirms renewals for that long
//!   without a quorum.
//! - An entry at or below the applied index has no effect.
//! - After an entry that it cannot apply exactly, a member applies no further one. Only a single member refuses an entry that needs a damaged
//!   row; its journal keeps that entry from taking effect later.
//! - A running member records damage and fetches a database. It stops when the others can serve without it. Only a start
//!   replaces its database or its log, and a crash repeats that.

pub mod apply;
pub mod boot;
pub mod consensus;
pub mod corruption;
mod disk_clock;
pub mod force;
pub mod member;
pub mod membership;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod observer;
pub mod older;
pub mod repair;
pub mod small_file;
pub mod snapshot;
pub mod space;
pub mod supervisor;
pub mod version;

/// Whether a deliberate bug is enabled. Without the feature `mutants` it is the constant `false`.
macro_rules! is_mutant {
    ($name:ident) => {{
        #[cfg(feature = "mutants")]
        let is_active = crate::mutant::active(crate::mutant::Mutant::$name);
        #[cfg(not(feature = "mutants"))]
        let is_active = false;
        is_active
    }};
}
use is_mutant;
