//! Deliberate bugs in the code that drives a member. They prove that the checkers detect such bugs.
//!
//! They model errors that a server could make when it calls the other crates. The crate `raft` has its own
//! mutants. Without the feature `mutants`, every call of `active` is the constant `false` and costs nothing.

stanchion_mutants::mutants! {
    /// Raft is notified that entries are durable before the log is synced.
    LogNotSynced,
    /// A new term or vote without entries is not synced.
    VoteNotSynced,
    /// A linearizable read is served immediately, like a serializable one.
    ReadWithoutIndex,
    /// A client receives success when its write is proposed, before it is committed.
    AnswerAtProposal,
    /// The applied index in the database file is one too high (etcd 3.5.0 to 3.5.2).
    AppliedIndexAhead,
    /// The applied index in the database file is one too low. The entry is applied again after a restart.
    AppliedIndexBehind,
    /// A snapshot record is written to the log before the database has committed that index.
    ReleaseWithoutCommit,
    /// A database is sent with the index applied in memory instead of the index committed to the file.
    SnapshotAheadOfFile,
    /// A leader's snapshot is acknowledged, but the database is not installed.
    InstallForgotten,
    /// Watchers are not notified that a received database has replaced the store.
    WatchNotRestored,
    /// Only the first event of a revision is published.
    WatchFirstEventOnly,
    /// Deletions are not published.
    WatchWithoutDeletes,
    /// A watcher with a past start revision starts one revision too late.
    WatchStartsLate,
    /// Leases expire two seconds early by the primary lessor's clock.
    LeaseExpiresEarly,
    /// A leader renews a lease without a read barrier.
    RenewalWithoutBarrier,
    /// Expired leases are never revoked.
    LeaseNeverExpires,
    /// The member that receives a compaction request executes it locally, without the log.
    CompactionNotAgreed,
    /// Raft is not notified of applied membership changes.
    ChangeNotTold,
    /// A commit includes the index of an entry whose changes follow in the next commit (etcd 3.5.0 to 3.5.2).
    AppliedIndexBeforeData,
    /// Shrinking the file commits changes without their applied index (etcd 3.5.0 to 3.5.5, defragmentation).
    ShrinkForgetsIndex,
    /// Raft still counts a removed voter.
    RemovedStillCounts,
    /// The member continues to write after a failed sync, as if the earlier data were durable.
    FailedSyncForgotten,
    /// A candidate assumes leadership without waiting for candidates with older keys.
    CandidateDoesNotWait,
    /// A candidate also waits for its own key, so no election ever succeeds.
    CandidateWaitsForItself,
    /// A leader proclaims a value without checking that its key still exists.
    ProclaimWithoutGuard,
    /// A leader proclaims a value without attaching it to its lease.
    ProclaimWithoutLease,
    /// A candidate does not notice that its key was deleted with its lease.
    LostLeaseUnnoticed,
    /// An observer reads the leader with a serializable read and may see an older state.
    ObserverReadsStale,
    /// An observer takes the newest candidate for the leader.
    ObserverFollowsLast,
    /// The permission for a read is checked before the read has waited for its log position.
    PermissionCheckedBeforeWait,
    /// The log writer's thread applies entries although earlier ones wait for the applier.
    AppliedOutOfTurn,
}
