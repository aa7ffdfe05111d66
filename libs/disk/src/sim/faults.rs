//! Faults of a simulated disk, except power cuts.

use std::fmt;
use std::io;

/// Rates and limits of faults. All are disabled by default. Rates are probabilities per call; the seed of the disk
/// determines the choices.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// Rate of reads that fail with EIO.
    pub read_error: f64,
    /// Rate of writes that fail with EIO after writing a part of the bytes, or none.
    pub write_error: f64,
    /// Rate of syncs that fail with EIO. A file loses its dirty pages. The changes of a directory stay visible, but
    /// are not durable.
    pub sync_error: f64,
    /// Rate of creations, renames and removals that fail with EIO and have no effect.
    pub name_error: f64,
    /// Rate of reads that find a flipped bit. The bit stays flipped on the medium for all later reads.
    pub bit_flip: f64,
    /// Total space in bytes, allocated in chunks of 4 KiB. A write beyond the limit stores the part that fits and
    /// fails with ENOSPC. An allocation beyond the limit fails without effect.
    pub space_bytes: Option<u64>,
    /// Whether all changes of files and names fail with EROFS.
    pub read_only: bool,
    /// Virtual duration of each call. [`crate::SimDisk::elapsed_nanos`] returns the sum.
    pub latency: Latency,
}

/// Virtual duration of calls. No thread sleeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// Nanoseconds per read.
    pub read_nanos: u64,
    /// Nanoseconds per write, allocation, or change of a name.
    pub write_nanos: u64,
    /// Nanoseconds per sync of a file or directory.
    pub sync_nanos: u64,
}

/// The error of all calls on a disk after a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PowerCut;

impl fmt::Display for PowerCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated disk has lost its power")
    }
}

impl std::error::Error for PowerCut {}

impl PowerCut {
    /// Whether an error is a power cut, directly or as its source.
    #[must_use]
    pub fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}
