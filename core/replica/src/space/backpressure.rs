//! Backpressure: decides when a follower stops applying entries, because its late compactions would fill its disk.
//!
//! The other members set the pace of the writes. A follower with a slow disk applies them in memory, and can thus add rows
//! faster than it removes them. It goes on storing the log during the pause, so the quorum stays.

use super::disk::RESERVE;

/// Bytes that a member always applies between two pauses. They fit into the reserve of a full disk.
const BATCH_MIN: u64 = RESERVE / 4;
/// Bytes in the file for each byte of an entry, if pages are half full.
const EXPANSION: u64 = 2;

/// The state of a follower's compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compactions {
    /// None is unfinished.
    Idle,
    /// One runs.
    Running,
    /// One waits behind another one.
    Late {
        /// Size of the rows in the file and in the write buffer, in bytes.
        stored: u64,
        /// See [`room_to_grow`](super::disk::room_to_grow).
        room: u64,
    },
}

/// The pauses of one database.
#[derive(Debug, Default)]
pub struct Backpressure {
    /// Size of the entries since the compactions were last idle, in bytes.
    applied: u64,
    pauses: bool,
}

impl Backpressure {
    /// Counts `bytes` of applied entries. Returns whether further entries wait. A pause lasts until the compactions are idle.
    pub fn pauses(&mut self, bytes: u64, compactions: Compactions) -> bool {
        self.applied += bytes;
        match compactions {
            Compactions::Idle => *self = Backpressure::default(),
            Compactions::Running => {}
            Compactions::Late { stored, room } => {
                // Compactions can keep up although they are never idle.
                self.pauses |= self.applied.min(stored) >= BATCH_MIN.max(room / EXPANSION);
            }
        }
        self.pauses
    }
}

#[cfg(test)]
mod tests {
    use super::Compactions::{Idle, Running};
    use super::*;

    const MB: u64 = 1_000_000;

    fn late(stored: u64, room: u64) -> Compactions {
        Compactions::Late { stored: stored * MB, room: room * MB }
    }

    fn pauses<const N: usize>(steps: [(u64, Compactions); N]) -> [bool; N] {
        let mut backpressure = Backpressure::default();
        steps.map(|(applied, compactions)| backpressure.pauses(applied * MB, compactions))
    }

    #[test]
    fn a_pause_begins_before_the_disk_is_full_and_ends_with_the_compactions() {
        let steps = [(10, late(20, 40)), (6, late(26, 30)), (0, Running), (0, Idle), (6, late(26, 30))];
        assert_eq!(pauses(steps), [false, true, true, false, false]);
    }

    #[test]
    fn timely_compactions_enough_room_and_few_writes_cause_no_pause() {
        assert_eq!(
            pauses([(9000, Running), (9000, late(100, 300)), (0, Idle), (3, late(100, 0))]),
            [false; 4]
        );
    }
}
