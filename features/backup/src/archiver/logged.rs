//! Entries that the queue has forgotten, read from the member's log.

use std::fmt;

use stanchion_raft::Entry;

use crate::format::Batch;
use crate::name::Position;

/// Maximum size of a batch in bytes. A batch becomes one object.
const MAX_BYTES: usize = 128 << 20;

/// Entries of a log in the order in which they were written. An entry replaces all earlier ones from its index on.
pub type Written = Box<dyn Iterator<Item = Result<Entry, String>> + Send>;

/// Reader of a member's log.
pub(crate) struct Logged {
    written: Written,
    /// Index of the last entry that was read.
    index: u64,
}

impl fmt::Debug for Logged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logged").field("index", &self.index).finish_non_exhaustive()
    }
}

impl Logged {
    /// Reads committed entries after `index` from `written`, which begins there.
    pub(crate) fn new(written: Written, index: u64) -> Logged {
        Logged { written, index }
    }

    /// Index of the last entry that was read.
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Reads the next entries up to `end`, which is committed.
    ///
    /// A log can contain entries that were replaced later. Two logs that have an entry with the same index and term are equal
    /// up to it, so all entries are committed when the last one is that of `end`.
    ///
    /// # Errors
    /// The reason why the log lacks them. The reader must not be used then.
    pub(crate) fn batch(&mut self, end: &Position) -> Result<Batch, String> {
        let (mut entries, mut bytes): (Vec<Entry>, _) = (Vec::new(), 0);
        while entries.last().is_none_or(|last| (last.index, last.term) != (end.index, end.term)) {
            let entry = self.written.next().ok_or_else(|| format!("it has no entry {}", end.index))??;
            let place = entry.index.checked_sub(self.index + 1).and_then(|place| usize::try_from(place).ok());
            let place = place.filter(|place| *place <= entries.len());
            let place =
                place.ok_or_else(|| format!("entry {} does not follow its predecessor", entry.index))?;
            bytes += entry.data.len();
            if bytes > MAX_BYTES {
                return Err(format!("there are more than {MAX_BYTES} bytes before entry {}", end.index));
            }
            entries.truncate(place);
            entries.push(entry);
        }
        self.index = end.index;
        Ok(Batch { time_ms: end.time_ms, revision: end.revision, entries })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(entries: &[(u64, u64)]) -> Logged {
        let entry = |&(index, term): &_| Ok(Entry { index, term, ..Entry::normal(vec![7]) });
        Logged::new(Box::new(entries.iter().map(entry).collect::<Vec<_>>().into_iter()), 3)
    }

    fn read(log: &mut Logged, index: u64, term: u64) -> Result<Vec<(u64, u64)>, String> {
        let batch = log.batch(&Position { index, term, revision: 9, time_ms: 5 })?;
        assert_eq!((batch.time_ms, batch.revision), (5, 9));
        Ok(batch.entries.iter().map(|entry| (entry.index, entry.term)).collect())
    }

    #[test]
    fn replaced_entries_are_left_out() {
        let mut log = logged(&[(4, 1), (5, 1), (6, 1), (7, 1), (5, 2), (6, 3), (7, 3), (8, 3)]);
        assert_eq!(read(&mut log, 4, 1).unwrap(), [(4, 1)]);
        assert_eq!(read(&mut log, 6, 3).unwrap(), [(5, 2), (6, 3)]);
        assert_eq!(read(&mut log, 8, 3).unwrap(), [(7, 3), (8, 3)]);
        assert_eq!(read(&mut log, 9, 3).unwrap_err(), "it has no entry 9");
    }

    #[test]
    fn a_log_with_a_gap_is_refused() {
        assert_eq!(
            read(&mut logged(&[(5, 1)]), 5, 1).unwrap_err(),
            "entry 5 does not follow its predecessor"
        );
        assert_eq!(
            read(&mut logged(&[(4, 1), (6, 1)]), 6, 1).unwrap_err(),
            "entry 6 does not follow its predecessor"
        );
        assert!(read(&mut logged(&[(3, 1)]), 4, 1).is_err());
        assert_eq!(read(&mut logged(&[(4, 1), (5, 1)]), 5, 2).unwrap_err(), "it has no entry 5");
    }
}
