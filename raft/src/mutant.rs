//! Deliberate faults that test whether the tests detect them.
//!
//! Without the feature `mutants`, `active` is the constant `false` and costs nothing. With it, one fault at a time
//! can be enabled for the current thread. This module is not part of the API and must not be used in production.

stanchion_mutants::mutants! {
    /// A quorum of n voters is n/2.
    QuorumOffByOne,
    /// Commit counts only the incoming half of a joint configuration.
    CommitIgnoresOutgoing,
    /// Elections count only the incoming half of a joint configuration.
    VoteIgnoresOutgoing,
    /// Votes are granted without comparing the logs.
    VoteWithoutLogCheck,
    /// Votes compare only the lengths of the logs.
    VoteComparesLengthOnly,
    /// A node grants votes to two candidates in one term.
    VoteTwicePerTerm,
    /// A node adopts the commit index of a vote message although its log has another entry there.
    VoteCommitUnmatched,
    /// The hard state lacks the vote.
    VoteNotPersisted,
    /// The term in the hard state is one too low.
    TermNotPersisted,
    /// A granted vote is sent before it is durable.
    VoteBeforePersist,
    /// An append is acknowledged before it is durable.
    AckBeforePersist,
    /// The leader counts its own entries before they are durable.
    LeaderCountsUnstable,
    /// A storage acknowledgement of an earlier term is accepted.
    StaleStorageAck,
    /// Entries of earlier terms are committed by counting replicas.
    CommitOldTerm,
    /// A follower does not compare the term of the previous entry.
    AppendWithoutMatch,
    /// A follower truncates its log even if it matches.
    AppendTruncatesAlways,
    /// A follower acknowledges its whole log instead of the matching part.
    AckWholeLog,
    /// A follower adopts the leader's commit index beyond the matching part of its log.
    CommitBeyondMatch,
    /// A heartbeat carries the leader's commit index even if the follower has fewer entries.
    HeartbeatCommitUnclamped,
    /// A message of an earlier term is treated as one of the current term.
    StaleTermAccepted,
    /// A leader ignores higher terms.
    HigherTermIgnored,
    /// Learners vote and count towards quorums.
    LearnerCounts,
    /// A node campaigns although committed configuration changes are not applied yet.
    CampaignWithPendingConf,
    /// A node campaigns although its log has two configuration changes behind its commit index.
    FollowedChangeNotCommitted,
    /// A second configuration change is accepted while one is pending.
    TwoPendingConfChanges,
    /// A snapshot at or below the commit index is installed.
    OldSnapshotInstalled,
    /// The outgoing voters of a snapshot's configuration are dropped.
    SnapshotForgetsOutgoing,
    /// A read is confirmed without a quorum.
    ReadWithoutQuorum,
    /// A read is confirmed before the leader has committed an entry of its term.
    ReadBeforeTermCommit,
    /// An acknowledgement of any read round confirms the newest one.
    ReadAckOfAnyRound,
    /// A leader confirms its waiting reads when it steps down.
    ReadsAnsweredOnStepDown,
    /// The entry after a page of committed entries is skipped.
    ApplySkipsAfterPage,
    /// Uncommitted entries are returned to be applied.
    ApplyUncommitted,
    /// A node forgets its vote when it recognises a leader of the same term.
    VoteForgottenInTerm,
    /// A paused probe is never resumed.
    ProbeNeverResumes,
    /// Acknowledged messages are not removed from the inflight window.
    InflightsNeverFreed,
    /// Evidence that the leader of an earlier term has ended counts against the current one.
    StaleEvidenceAccepted,
    /// A joint configuration is never left automatically.
    AutoLeaveNever,
}
