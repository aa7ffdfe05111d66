//! Deliberate faults that test whether the simulator detects them. One can be active per thread. Never enable them in
//! production.

stanchion_mutants::mutants! {
    /// Compaction removes the newest row of a key if its revision equals the compact revision.
    CompactionDropsLast,
    /// A compaction that was interrupted by a crash is not resumed.
    CompactionNotResumed,
    /// A row that a lookup finds is not compared with its checksum.
    LookupNotChecked,
    /// The rows of a scan are not compared with their checksums.
    ScanNotChecked,
    /// Records are not compared with their checksum when they are read.
    RecordsNotChecked,
    /// Records are not compared with the commit checksum at the start.
    SealNotChecked,
    /// The rows since the checkpoint are not compared with their sum at the start.
    NewRowsNotChecked,
    /// All rows are not compared with their sum if their checksums are computed again.
    TotalNotChecked,
    /// A copy of the file is completed without a check.
    CopyNotChecked,
}
