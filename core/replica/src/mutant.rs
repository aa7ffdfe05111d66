//! Deliberate bugs, one at a time per thread, which the simulator must detect. They are not for production.

stanchion_mutants::mutants! {
    /// A revoked lease remains in the file and returns with a restart.
    RevokedLeaseStays,
    /// A start does not compare the log with its recorded durable end.
    LogEndNotChecked,
    /// A damaged member leaves after its download, and does not ask again whether the others can serve without it.
    LeavesOnOldEvidence,
    /// A damaged member leaves if the other voters are a majority, whether or not they run.
    LeavesWithoutSpareVoter,
    /// A damaged member with `--force-new-cluster` waits for the database of a peer.
    ForcedWaitsForPeers,
    /// Hashes of keys overrule a member with valid checksums.
    VoteOverrulesChecksums,
    /// With one of etcd's periodic checks, a member ignores that the majority has other data.
    DivergenceIgnored,
    /// A member that the majority has outvoted replaces its database.
    OutvotedIsReplaced,
    /// Members compare only their keys.
    OnlyKeysCompared,
    /// A fetched database is installed without a snapshot record in the log.
    FetchedWithoutRecord,
    /// A member forgets its term and vote when it installs a fetched database.
    FetchForgetsVote,
    /// Entries at or below the applied index are applied again.
    AppliedAgain,
    /// The log gets a snapshot record for an entry that no hard state covers.
    SnapshotRecordWithoutCommit,
    /// Proposals that raft has accepted are proposed again.
    ProposalRepeated,
    /// Linearizable reads do not wait until their read index is applied.
    ReadBeforeApplied,
    /// A leader answers linearizable reads at once, although there are other voters.
    ReadsAlwaysFree,
    /// The only voter answers linearizable reads at once, although a learner may have applied more.
    ReadsFreeWithLearner,
    /// Deferred log writes wait for the next entry, even if none comes.
    DeferredWriteForgotten,
    /// The leases of a new leader are not extended.
    LeaseNotExtended,
    /// A new leader assumes that its predecessor has been silent for an election timeout.
    ElectionTakesTimeout,
    /// A former leader forwards the revocations of leases to its successor.
    DecisionForwarded,
    /// A lease is renewed while a checkpoint of its remaining time waits for its commit.
    RenewalOvertakesCheckpoint,
    /// A lease is renewed without a barrier while its revocation is in the leader's log.
    RenewalOvertakesRevocation,
    /// A cluster is founded without the initial members that do not say that they are empty.
    SilenceMeansEmpty,
    /// A cluster is founded as soon as all initial members are empty, without their agreement.
    FoundedWithoutAgreement,
    /// An empty process takes the id of the member that had its URL.
    FormerIdTaken,
    /// An empty process takes the id of an agreement on its disk, although that member may have voted.
    OldAgreementTrusted,
    /// An empty process forgets its agreements at each start.
    AgreementsForgotten,
    /// A listed member that does not answer is removed.
    SilenceRemoves,
    /// One shorter list removes a member.
    OneListRemoves,
    /// A learner is promoted before it has caught up.
    PromotedAtOnce,
}
