//! Deliberate faults that test whether the simulator detects them. One can be active per thread. Never enable them in
//! production.

stanchion_mutants::mutants! {
    /// A full segment is not synced before the next one starts.
    TailNotSynced,
    /// The directory is not synced after a new segment is renamed.
    NameNotSynced,
    /// A new term or vote does not require a sync.
    VoteNeedsNoSync,
    /// A snapshot record is not synced.
    MarkNotSynced,
    /// A salvage drops the entries after the snapshot, and does not ask whether some are lost.
    SalvageDropsEntries,
}
