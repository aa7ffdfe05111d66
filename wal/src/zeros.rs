//! Fills the reserved space behind the log with zeros, so that most syncs change no metadata of the file system.
//!
//! A file system marks reserved space as unwritten. A sync after a write to such space must also change this mark, which takes
//! longer. So one sync in a while writes zeros behind its records, and the records of the next syncs replace them.
//!
//! The zeros double the written bytes. For large syncs this costs more than it saves, so they get none. Unwritten space reads
//! as zeros too, so the recovery of a torn write is the same in both cases.

use std::io;
use std::ops::Range;

use stanchion_disk::File;

/// Number of bytes that one sync fills (1 MiB). It takes longer than the others, on a slow disk about 10 ms.
const STEP: u64 = 1 << 20;

/// Number of bytes per write. Linux caches each write as one folio, and every later sync of any of its bytes processes
/// the whole folio. Therefore write single pages.
const PIECE: u64 = 4096;

/// Average size of a sync in bytes from which no zeros are written.
const LARGE_SYNC: u64 = 64 << 10;
/// The average covers about this many syncs.
const AVERAGED: u64 = 8;

/// Extent of the zeros in a segment.
#[derive(Debug)]
pub(crate) struct Zeros {
    /// Offset at which they end.
    end: u64,
    /// End of the records of the previous sync.
    synced: u64,
    /// Moving average of the size of a sync in bytes.
    average: u64,
}

impl Zeros {
    /// Begins with a segment that has records up to `written`.
    pub(crate) fn new(written: u64) -> Self {
        Self { end: 0, synced: written, average: 0 }
    }

    /// Continues at `written` in a segment that has no known zeros.
    pub(crate) fn restart(&mut self, written: u64) {
        (self.end, self.synced) = (0, written);
    }

    /// Returns the range to fill in the same sync as the records up to `written`. It is empty if these replace zeros,
    /// or if the recent syncs were large.
    pub(crate) fn extend(&mut self, written: u64, segment_size: u64) -> Range<u64> {
        let size = written.saturating_sub(std::mem::replace(&mut self.synced, written));
        self.average = (self.average * (AVERAGED - 1) + size.min(STEP)) / AVERAGED;
        if written <= self.end || self.average >= LARGE_SYNC {
            return 0..0;
        }
        // The file system marks whole pages.
        let start = written.next_multiple_of(PIECE);
        self.end = (start + STEP).min(segment_size);
        start..self.end
    }
}

/// Fills a range with zeros. The device does this itself if it can.
pub(crate) fn fill(file: &dyn File, range: Range<u64>) -> io::Result<()> {
    if range.is_empty() || file.write_zeros(range.start, range.end - range.start)? {
        return Ok(());
    }
    for offset in range.clone().step_by(PIECE as usize) {
        let len = (range.end - offset).min(PIECE);
        file.write_all_at(&[0; PIECE as usize][..len as usize], offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_syncs_get_zeros() {
        let (mut zeros, mut written) = (Zeros::new(0), 0);
        let mut filled_by = |syncs: u64, size: u64| -> u64 {
            let sync = |_| {
                written += size;
                let range = zeros.extend(written, u64::MAX);
                assert!(range.is_empty() || range.start >= written, "zeros never replace records");
                range.end - range.start
            };
            (0..syncs).map(sync).sum()
        };
        assert_eq!(filled_by(200, 20_000), 4 * STEP);
        assert!(filled_by(8, 200_000) <= STEP);
        assert_eq!(filled_by(200, 200_000), 0);
        assert_eq!(filled_by(200, 300), STEP);
    }
}
