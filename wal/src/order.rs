//! Rules for the indexes and terms of the entries in a log.

/// Maximum difference between the term of an entry and the highest known term. Every election increases the term by
/// one, so a higher difference means that another record was read as an entry. (The CRC covers the payload of a
/// record, but not its type.)
pub(crate) const TERM_LEAP_MAX: u64 = 1 << 32;

/// Reasons for which an entry does not fit its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// Entries before this one are missing.
    #[error("entry {index} leaves a gap: the log ends before {next}")]
    Gap {
        /// Index of the entry.
        index: u64,
        /// Highest valid index.
        next: u64,
    },
    /// The term is lower than that of the previous entry.
    #[error("entry {index} has term {term}, but the entry before it has term {before}")]
    TermBack {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
        /// Term of the previous entry.
        before: u64,
    },
    /// The term is so much higher than all known terms that it cannot be valid.
    #[error("entry {index} has term {term}, more than 2^32 above {known}")]
    TermLeap {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: u64,
        /// Highest term known before.
        known: u64,
    },
    /// The index is covered by a snapshot.
    #[error("entry {index} is covered by the snapshot at {base}")]
    Covered {
        /// Index of the entry.
        index: u64,
        /// Index of the snapshot.
        base: u64,
    },
}

/// The indexes and terms of a log: `base < index < next`.
///
/// Terms are stored as runs, one per term instead of one per entry.
#[derive(Debug)]
pub(crate) struct Order {
    /// Index of the snapshot that covers all earlier entries.
    base: u64,
    /// Index after the last entry; `next > base`.
    next: u64,
    /// First index and term of each run. Invariant: not empty, indexes strictly ascend, and the first run starts at
    /// `base`.
    runs: Vec<(u64, u64)>,
    /// Highest term of all hard states and entries.
    known_term: u64,
    /// Highest index of a snapshot record; 0 after an entry that it covers.
    recorded: u64,
}

impl Order {
    /// Creates the state for a log that continues after a snapshot; (0, 0) for none.
    pub(crate) fn after(index: u64, term: u64) -> Self {
        Self {
            base: index,
            next: index.saturating_add(1),
            runs: vec![(index, term)],
            known_term: term,
            recorded: 0,
        }
    }

    /// Index of the last entry that cannot be overwritten.
    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    /// Index of the newest snapshot at which the log can be opened.
    pub(crate) fn snapshot(&self) -> u64 {
        self.recorded.max(self.base)
    }

    /// Notes the record of a snapshot.
    pub(crate) fn observe_snapshot(&mut self, index: u64) {
        if index < self.next {
            self.recorded = self.recorded.max(index);
        }
    }

    /// Highest term of all hard states and entries.
    pub(crate) fn known_term(&self) -> u64 {
        self.known_term
    }

    /// Index after the last entry.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Records the term of a hard state.
    pub(crate) fn observe_term(&mut self, term: u64) {
        self.known_term = self.known_term.max(term);
    }

    /// Adds an entry. If its index is below `next`, it replaces that entry and all later ones.
    #[inline]
    pub(crate) fn admit(&mut self, index: u64, term: u64) -> Result<(), OrderError> {
        if index > self.next {
            return Err(OrderError::Gap { index, next: self.next });
        }
        if index <= self.base {
            return Err(OrderError::Covered { index, base: self.base });
        }
        // The run before `index` always exists, because the first run starts at `base`.
        let kept = self.runs.partition_point(|&(first, _)| first < index);
        let before = self.runs[kept - 1].1;
        if term < before {
            return Err(OrderError::TermBack { index, term, before });
        }
        if term > self.known_term.saturating_add(TERM_LEAP_MAX) {
            return Err(OrderError::TermLeap { index, term, known: self.known_term });
        }
        if index <= self.recorded {
            self.recorded = 0;
        }
        self.runs.truncate(kept);
        if term > before {
            self.runs.push((index, term));
        }
        self.next = index.saturating_add(1);
        self.known_term = self.known_term.max(term);
        Ok(())
    }

    /// Applies a snapshot record. If the log contains the last entry of the snapshot with the same term, it continues
    /// unchanged. Otherwise the snapshot replaces the log. Returns whether it did.
    pub(crate) fn install(&mut self, index: u64, term: u64) -> bool {
        let replaced = index >= self.base && self.term_at(index) != Some(term);
        if replaced {
            let known_term = self.known_term.max(term);
            *self = Self { known_term, ..Self::after(index, term) };
        }
        self.observe_snapshot(index);
        replaced
    }

    /// Handles an entry at or below `base`, which invalidates all later entries.
    pub(crate) fn rewind_below_base(&mut self, term: u64) {
        self.recorded = 0;
        self.runs.clear();
        self.runs.push((self.base, term));
        self.next = self.base.saturating_add(1);
        self.known_term = self.known_term.max(term);
    }

    /// Discards the terms before `index`, which becomes the first entry that may still be overwritten.
    pub(crate) fn forget_before(&mut self, index: u64) {
        let base = index.saturating_sub(1);
        if base <= self.base || base >= self.next {
            return;
        }
        let kept = self.runs.partition_point(|&(first, _)| first <= base);
        self.runs.drain(..kept - 1);
        self.runs[0].0 = base;
        self.base = base;
    }

    /// The term of the entry at `index`, or of the snapshot at `base`.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index < self.base || index >= self.next {
            return None;
        }
        let run = self.runs.partition_point(|&(first, _)| first <= index);
        Some(self.runs[run - 1].1)
    }
}

impl Clone for Order {
    fn clone(&self) -> Self {
        Self { runs: self.runs.clone(), ..*self }
    }

    /// Copies without allocation if the runs fit.
    fn clone_from(&mut self, source: &Self) {
        self.base = source.base;
        self.next = source.next;
        self.runs.clone_from(&source.runs);
        self.known_term = source.known_term;
        self.recorded = source.recorded;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn gaps_and_odd_terms_are_refused() {
        let mut order = Order::after(5, 2);
        assert_eq!(order.admit(7, 2), Err(OrderError::Gap { index: 7, next: 6 }));
        assert_eq!(order.admit(6, 1), Err(OrderError::TermBack { index: 6, term: 1, before: 2 }));
        assert_eq!(
            order.admit(6, 3 + TERM_LEAP_MAX),
            Err(OrderError::TermLeap { index: 6, term: 3 + TERM_LEAP_MAX, known: 2 })
        );
        assert_eq!(order.admit(5, 2), Err(OrderError::Covered { index: 5, base: 5 }));
        assert_eq!(order.next(), 6, "a refused entry changes nothing");
        order.admit(6, 2).unwrap();
        order.admit(7, 4).unwrap();
        order.admit(7, 3).unwrap();
        assert_eq!(order.next(), 8);
    }

    #[test]
    fn a_snapshot_ahead_starts_the_log_anew() {
        let mut order = Order::after(0, 0);
        order.admit(1, 1).unwrap();
        order.install(74, 3);
        assert_eq!(order.admit(76, 3), Err(OrderError::Gap { index: 76, next: 75 }));
        order.admit(75, 3).unwrap();
        order.install(70, 3);
        assert_eq!(order.next(), 76, "a snapshot behind the end keeps the log");
        order.admit(76, 4).unwrap();
        order.install(76, 4);
        order.install(75, 3);
        assert_eq!(order.next(), 77, "so does one of an entry that it has");
        order.install(76, 5);
        assert_eq!(order.next(), 77, "but one of another term replaces it");
        assert!(order.admit(77, 4).is_err());
    }

    #[test]
    fn entries_after_the_released_one_may_be_overwritten() {
        let mut order = Order::after(0, 0);
        for index in 1..=10 {
            order.admit(index, 1).unwrap();
        }
        order.forget_before(8);
        assert_eq!(order.admit(7, 2), Err(OrderError::Covered { index: 7, base: 7 }));
        order.admit(8, 2).unwrap();
    }

    proptest! {
        /// Compares the implementation with a vector of terms.
        #[test]
        fn agrees_with_a_plain_log(ops in proptest::collection::vec((0..12_u64, -1..3_i64, proptest::bool::weighted(0.2)), 0..60)) {
            let mut order = Order::after(0, 0);
            let mut terms = vec![0_u64];
            for (back, raise, forget) in ops {
                let last = terms.len() as u64 - 1;
                let index = (last + 1).saturating_sub(back);
                let term = terms[last as usize].saturating_add_signed(raise);
                if forget {
                    order.forget_before(index);
                    continue;
                }
                if index <= order.base {
                    continue;
                }
                let fits = term >= terms[index as usize - 1];
                prop_assert_eq!(order.admit(index, term).is_ok(), fits);
                if fits {
                    terms.truncate(index as usize);
                    terms.push(term);
                }
                prop_assert_eq!(order.next(), terms.len() as u64);
            }
        }
    }
}
