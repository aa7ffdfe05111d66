//! The table of timers: one for each duty.

use std::time::Duration;

use super::Config;
use super::duty::{Next, Stage};
use crate::space::AutoCompaction;

/// Maximum time from the start to the first pass of the scrubber. A member that restarts often is thus checked too.
const FIRST_SCRUB: Duration = Duration::from_secs(300);

/// A recurring piece of work. The [module](super) has a table of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Reads and checks all files.
    Scrub,
    /// Compares the own store with those of the peers.
    Comparison,
    /// Compares the own disks and links with those of the peers.
    Health,
    /// Probes the peers.
    Survey,
    /// Records damage, and leaves for its repair.
    Repair,
    /// Fetches and checks the database of a peer.
    Fetch,
    /// Raises and ends the alarm for a full disk.
    DiskAlarm,
    /// Runs the rounds of `--auto-join` and `--leader-priority`.
    Membership,
    /// Logs the loss and the return of the quorum.
    Quorum,
    /// Updates the cluster version and the storage version.
    Versions,
    /// Ends a downgrade.
    Downgrade,
    /// Compares whole stores on the leader.
    StoreCheck,
    /// Compares the hashes of compactions on the leader.
    CompactionCheck,
    /// Compacts old revisions.
    Compaction,
    /// Frees space below the quota.
    Quota,
    /// Defragments a file that exceeds the quota or fills the disk.
    Shrink,
}

impl Duty {
    /// The order within a tick. A duty comes after those whose results it uses.
    pub(super) const ALL: [Duty; 16] = [
        Duty::Scrub,
        Duty::Comparison,
        Duty::Health,
        Duty::Survey,
        Duty::Repair,
        Duty::Fetch,
        Duty::DiskAlarm,
        Duty::Membership,
        Duty::Quorum,
        Duty::Versions,
        Duty::Downgrade,
        Duty::StoreCheck,
        Duty::CompactionCheck,
        Duty::Compaction,
        Duty::Quota,
        Duty::Shrink,
    ];

    /// The stage at which the duty starts, and the delay of its first run. Without a delay, the duty is off.
    fn first_run(self, config: &Config) -> (Stage, Option<Duration>) {
        let at_once = |is_on: bool| is_on.then_some(Duration::ZERO);
        match self {
            Duty::Survey | Duty::Repair | Duty::Fetch | Duty::DiskAlarm | Duty::Quorum => {
                (Stage::Opened, at_once(true))
            }
            Duty::Scrub => (Stage::Opened, config.scrub_interval.map(|interval| interval.min(FIRST_SCRUB))),
            Duty::Membership => (Stage::Opened, at_once(config.membership.is_some())),
            Duty::Comparison => (Stage::Joined, at_once(true)),
            Duty::Versions => (Stage::Compared, at_once(config.version_check.is_some())),
            Duty::Health => (Stage::Serving, at_once(config.avoids_sick_members)),
            Duty::Downgrade => (Stage::Serving, config.downgrade_check),
            Duty::StoreCheck => (Stage::Serving, config.store_check),
            Duty::CompactionCheck => (Stage::Serving, config.compaction_check),
            Duty::Compaction => (Stage::Serving, at_once(config.retention != AutoCompaction::Off)),
            Duty::Quota => (Stage::Serving, at_once(config.freed_quota.is_some())),
            Duty::Shrink => (Stage::Serving, at_once(config.quota.is_some())),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Timer {
    /// The duty is turned off, or its stage has not begun.
    #[default]
    Off,
    /// The duty begins at each tick.
    Idle,
    /// The duty begins at this time.
    At(Duration),
    /// The duty waits for the outcome of its job.
    Running,
}

/// The timers, by duty.
#[derive(Debug, Default)]
pub(super) struct Timers([Timer; Duty::ALL.len()]);

impl Timers {
    /// Starts the timers of the duties that begin at `stage`.
    pub(super) fn start(&mut self, now: Duration, stage: Stage, config: &Config) {
        for duty in Duty::ALL {
            if let (first, Some(delay)) = duty.first_run(config)
                && first == stage
            {
                assert_eq!(self.0[duty as usize], Timer::Off, "{duty:?} starts twice");
                self.set(duty, now, &Next::Sleep(delay));
            }
        }
    }

    pub(super) fn set(&mut self, duty: Duty, now: Duration, next: &Next) {
        self.0[duty as usize] = match next {
            Next::Run(_) => Timer::Running,
            Next::Sleep(pause) => Timer::At(now.saturating_add(*pause)),
            Next::Idle => Timer::Idle,
        };
    }

    /// Ends the pause of a duty that sleeps.
    pub(super) fn advance(&mut self, duty: Duty, now: Duration) {
        if let Timer::At(time) = &mut self.0[duty as usize] {
            *time = now.min(*time);
        }
    }

    pub(super) fn is_due(&self, duty: Duty, now: Duration) -> bool {
        match self.0[duty as usize] {
            Timer::Idle => true,
            Timer::At(time) => time <= now,
            Timer::Off | Timer::Running => false,
        }
    }

    pub(super) fn is_running(&self, duty: Duty) -> bool {
        self.0[duty as usize] == Timer::Running
    }

    /// The earliest time at which a duty begins.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.0.iter().filter_map(|timer| if let Timer::At(time) = timer { Some(*time) } else { None }).min()
    }
}
