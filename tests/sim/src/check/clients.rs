//! Linearizability checker: compares client responses with the committed history and with real time.
//!
//! No search is needed, because the log orders all writes and every response names its position (an index or
//! a revision). The ledger checks that each response is correct at its position. This module checks real
//! time: an operation that starts after a response must have a later position.

use std::collections::BTreeMap;

use stanchion_api::mvccpb::KeyValue;

use super::{Check, Ledger, hold};

/// Lower bound for the position of an operation: the latest positions that were answered before it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    index: u64,
    revision: i64,
}

/// State of the linearizability checker.
#[derive(Debug, Default)]
pub struct Clients {
    floor: Floor,
    /// Newest revision that serializable reads returned, for each start of a member.
    shown: BTreeMap<u64, i64>,
    /// Number of answered operations.
    pub answered: u64,
}

impl Clients {
    /// Returns the lower bound for an operation that starts now.
    #[must_use]
    pub fn asked(&self) -> Floor {
        self.floor
    }

    /// Checks the response to a request that went through the log.
    ///
    /// # Errors
    /// The request is not committed, or its position precedes an operation that was answered before it
    /// started.
    pub fn wrote(&mut self, ledger: &Ledger, op: u64, floor: Floor, revision: Option<i64>) -> Check {
        let Some(index) = ledger.index_of(op) else {
            return Err(format!("#{op} was answered, but is not committed"));
        };
        hold!(
            index > floor.index,
            "#{op} took effect at entry {index}, but entry {} was answered before it began",
            floor.index
        );
        if let Some(revision) = revision {
            hold!(
                revision >= floor.revision,
                "#{op} is answered with revision {revision}, but revision {} was answered before it began",
                floor.revision
            );
            self.floor.revision = self.floor.revision.max(revision);
        }
        self.floor.index = self.floor.index.max(index);
        self.answered += 1;
        Ok(())
    }

    /// Checks the response to a range request. `start` identifies the process start of the member for
    /// serializable reads, which that member serves alone.
    ///
    /// # Errors
    /// The pairs differ from the model at this revision, or the revision is too old.
    pub fn read(
        &mut self,
        ledger: &Ledger,
        op: u64,
        (key, range_end): (&[u8], &[u8]),
        answer: (i64, &[KeyValue]),
        place: Result<Floor, u64>,
    ) -> Check {
        let (revision, pairs) = answer;
        hold!(
            revision <= ledger.model.revision,
            "#{op} shows revision {revision}, but {} is the newest",
            ledger.model.revision
        );
        let expected = ledger.model.range_at(key, range_end, revision);
        hold!(
            pairs == expected,
            "#{op} shows {} pairs at revision {revision}, expected {}: {pairs:?}, not {expected:?}",
            pairs.len(),
            expected.len()
        );
        match place {
            Ok(floor) => {
                hold!(
                    revision >= floor.revision,
                    "#{op} is stale: it reads revision {revision}, but {} was answered before it began",
                    floor.revision
                );
                self.floor.revision = self.floor.revision.max(revision);
            }
            Err(start) => {
                let shown = self.shown.entry(start).or_default();
                hold!(
                    revision >= *shown,
                    "#{op} goes back: it reads {revision} where {shown} was shown before"
                );
                *shown = revision;
            }
        }
        self.answered += 1;
        Ok(())
    }
}
