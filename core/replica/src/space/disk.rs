//! Decides when a disk counts as full, and when the cluster refuses writes for this reason.
//!
//! A member with a full disk stops at its next failed write. The cluster continues if a majority of the voters has
//! space. Otherwise the member raises the alarm `NOSPACE` before, so that deletes and compactions still work.

use stanchion_wal::SEGMENT_SIZE;

/// Bytes that a member allocates while it has space, and releases when its disk is full. They remain for deletes and
/// compactions, even if another program has taken the last free byte.
pub const RESERVE: u64 = 16_000_000;
/// Free bytes below which the next segment of the log does not fit.
pub(crate) const FULL_BELOW: u64 = SEGMENT_SIZE;
/// Free bytes at which a full disk has space again. The allocation of the reserve must not fill it.
pub const USABLE_FROM: u64 = FULL_BELOW + RESERVE + RESERVE / 2;
/// Free bytes below which the log alone can fill the disk: five kept segments, and the next one.
const LOW_BELOW: u64 = 6 * SEGMENT_SIZE;

/// Classification of the free space on a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FreeSpace {
    /// No action is needed.
    #[default]
    Enough,
    /// The log, or a database that the leader sends, can fill the disk.
    Low,
    /// The next segment of the log does not fit.
    Full,
}

impl FreeSpace {
    /// Returns the state after a measurement of `free` bytes, for a database of `database` bytes.
    #[must_use]
    pub fn after(self, free: u64, database: u64) -> FreeSpace {
        if free < FULL_BELOW || self == FreeSpace::Full && free < USABLE_FROM {
            FreeSpace::Full
        } else if free < LOW_BELOW.max(database) {
            FreeSpace::Low
        } else {
            FreeSpace::Enough
        }
    }
}

/// Size of the entries that a commit may add while compactions are late, in bytes. The disk has `free` bytes, and the database
/// `size` bytes with `in_use` ones. A quarter of the room allows for half-full pages, and for a commit that runs.
#[must_use]
pub fn commit_bytes_max(free: u64, size: u64, in_use: u64) -> u64 {
    let room = free.saturating_sub(FULL_BELOW) + size.saturating_sub(in_use);
    (room / 4).max(1 << 20)
}

/// Size of the rows that a step of a compaction or defragmentation may write again, in bytes. The copies of two steps must fit
/// into the `free` bytes, also in half-full pages. The upper limit is for the memory.
#[must_use]
pub fn step_bytes_max(free: Option<u64>) -> u64 {
    (free.unwrap_or(u64::MAX) / 16).clamp(256 << 10, 32 << 20)
}

/// The same in pages of the usual size.
#[must_use]
pub fn step_pages_max(free: Option<u64>) -> u64 {
    step_bytes_max(free) / 4096
}

/// Whether a disk with `free` bytes stays usable during a download of a database of `size` bytes. The download holds the pages
/// that are `in_use`, and clients may replace all of them meanwhile.
#[must_use]
pub fn has_room_to_donate(free: u64, size: u64, in_use: u64) -> bool {
    free >= FULL_BELOW + (2 * in_use).saturating_sub(size)
}

/// Checks that a disk with `free` bytes does not count as full with a peer's database of `size` bytes next to the own one.
///
/// # Errors
/// The reason why the repair waits.
pub fn check_repair(size: u64, free: u64) -> Result<(), String> {
    let needed = size.saturating_add(FULL_BELOW);
    let (mb, why) =
        (needed.div_ceil(1_000_000), "the damaged database stays until its replacement is checked");
    if free < needed {
        Err(format!("the repair needs {mb} MB of free disk space, because {why}"))
    } else {
        Ok(())
    }
}

/// A change of this member's alarm `NOSPACE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmStep {
    /// Propose the alarm.
    Raise,
    /// Propose its end.
    Disarm,
}

/// The alarm that a member raises for its disk. It never ends an alarm that has another cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskAlarm {
    /// The disk is the cause of this member's alarm. The value must survive a restart.
    pub is_raised: bool,
}

impl DiskAlarm {
    /// Returns the next step. `is_needed`: this voter's disk is full, and no majority has space. `is_active`: the log
    /// has this member's alarm.
    pub fn step(&mut self, is_needed: bool, is_active: bool) -> Option<AlarmStep> {
        self.is_raised = is_needed || self.is_raised && is_active;
        match (is_needed, is_active) {
            (true, false) => Some(AlarmStep::Raise),
            (false, true) if self.is_raised => Some(AlarmStep::Disarm),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn a_disk_is_low_before_it_is_full_and_recovers_with_a_margin() {
        let mut space = FreeSpace::default();
        for (free, database, expected) in [
            (1000, 1, FreeSpace::Enough),
            (1000, 2000, FreeSpace::Low),
            (383, 1, FreeSpace::Low),
            (64, 1, FreeSpace::Low),
            (63, 1, FreeSpace::Full),
            // The reserve is released.
            (79, 1, FreeSpace::Full),
            (88, 1, FreeSpace::Low),
            // It is allocated again.
            (72, 1, FreeSpace::Low),
        ] {
            space = space.after(free * MB, database * MB);
            assert_eq!(space, expected, "{free} MB");
        }
    }

    #[test]
    fn the_alarm_ends_only_if_the_disk_has_caused_it() {
        let mut alarm = DiskAlarm::default();
        for (is_needed, is_active, expected) in [
            // The alarm of the quota.
            (false, true, None),
            (true, false, Some(AlarmStep::Raise)),
            (true, true, None),
            // An operator has disarmed it too early.
            (true, false, Some(AlarmStep::Raise)),
            (false, true, Some(AlarmStep::Disarm)),
            (false, true, Some(AlarmStep::Disarm)),
            (false, false, None),
            (false, true, None),
        ] {
            assert_eq!(alarm.step(is_needed, is_active), expected, "{is_needed} {is_active}");
        }
    }
}
