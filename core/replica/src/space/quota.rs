//! Decides the steps of `--auto-free-space`: compactions, defragmentations, and the end of `NOSPACE` alarms.

use std::time::Duration;

/// Minimum time between two attempts of the same step.
const PAUSE: Duration = Duration::from_secs(300);
/// The same while writes are refused. Each step needs something to free, so none is repeated in vain.
const URGENT_PAUSE: Duration = Duration::from_secs(2);
/// Time without progress after which the operator must act.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// State of a member at one moment.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// Id of this member.
    pub member_id: u64,
    /// Whether it is the leader.
    pub leads: bool,
    /// Size of its database file in bytes.
    pub size: u64,
    /// Bytes of the file that are not free.
    pub in_use: u64,
    /// Whether its disk is full.
    pub disk_is_full: bool,
    /// Members with the alarm `NOSPACE`.
    pub alarmed: Vec<u64>,
    /// Those of them that are removed or do not answer, so that they cannot end their alarms.
    pub absent: Vec<u64>,
    /// Newest revision that may be compacted while writes are accepted; 0 or less if there is none.
    pub old_revision: i64,
    /// Newest revision that no configured retention protects; 0 or less if there is none.
    pub unprotected_revision: i64,
}

/// An action of the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose a compaction, and call [`FreeSpace::handle_compacted`] after its success.
    Compact(i64),
    /// Defragment the own database.
    Defragment,
    /// End the alarm of this member id.
    Disarm(u64),
    /// Tell the operator that nothing can be freed.
    ReportStuck,
}

/// State machine that keeps a database below its quota.
#[derive(Debug)]
pub struct FreeSpace {
    /// Size above which the database is nearly full.
    nearly_full: u64,
    /// Size above which the database, and not one large request, is the cause of an alarm.
    crowded: u64,
    /// Size in use below which the file is mostly free.
    sparse: u64,
    /// Revision of the last compaction.
    compacted: i64,
    compactions: Attempts,
    defragmentations: Attempts,
    disarmings: Attempts,
    stuck: Stuck,
}

impl FreeSpace {
    /// Creates the state machine for a quota and a maximum size of requests, both in bytes.
    #[must_use]
    pub fn new(quota: u64, max_request_bytes: u64) -> FreeSpace {
        let nearly_full = quota / 10 * 9;
        FreeSpace {
            nearly_full,
            crowded: quota.saturating_sub(max_request_bytes).min(nearly_full).max(quota / 2),
            sparse: quota / 4,
            compacted: 0,
            compactions: Attempts::default(),
            defragmentations: Attempts::default(),
            disarmings: Attempts::default(),
            stuck: Stuck::default(),
        }
    }

    /// Returns the next step, or `None` if there is nothing to do at `now`. Call it again with the situation after
    /// the step.
    pub fn step(&mut self, now: Duration, at: &Situation) -> Option<Step> {
        let is_urgent = !at.alarmed.is_empty();
        let has_alarm = at.alarmed.contains(&at.member_id);
        let limit = if is_urgent { self.crowded } else { self.nearly_full };
        // Recent history is kept if a defragmentation alone frees enough for long.
        let revision =
            if is_urgent && at.in_use > self.sparse { at.unprotected_revision } else { at.old_revision };
        // A follower may have a larger file or a smaller quota than the leader.
        if (at.leads || has_alarm)
            && at.size > limit
            && revision > self.compacted
            && self.compactions.begin(now, is_urgent)
        {
            return Some(Step::Compact(revision));
        }
        let target = if at.size > self.nearly_full { self.nearly_full } else { limit };
        if at.size > limit && at.in_use <= target && self.defragmentations.begin(now, is_urgent) {
            return Some(Step::Defragment);
        }
        if at.size > self.nearly_full {
            return (has_alarm && self.stuck.lasts(now, at.in_use)).then_some(Step::ReportStuck);
        }
        // An absent member that returns without space raises its alarm again.
        let ended =
            if has_alarm { Some(at.member_id) } else { at.absent.first().copied().filter(|_| at.leads) };
        ended.filter(|_| !at.disk_is_full && self.disarmings.begin(now, true)).map(Step::Disarm)
    }

    /// Notes that all revisions up to `revision` are compacted.
    pub fn handle_compacted(&mut self, revision: i64) {
        self.compacted = revision;
    }
}

/// The last attempt of a step, and whether writes were refused then.
#[derive(Debug, Default)]
struct Attempts(Option<(Duration, bool)>);

impl Attempts {
    /// Whether the step may begin at `now`.
    fn begin(&mut self, now: Duration, is_urgent: bool) -> bool {
        let pause = if is_urgent { URGENT_PAUSE } else { PAUSE };
        let may_begin =
            self.0.is_none_or(|(last, was_urgent)| (is_urgent && !was_urgent) || now >= last + pause);
        if may_begin {
            self.0 = Some((now, is_urgent));
        }
        may_begin
    }
}

/// Detects a database that stays full.
#[derive(Debug, Default)]
struct Stuck {
    /// Size in use, and the time since which it has not changed.
    since: Option<(u64, Duration)>,
    is_reported: bool,
}

impl Stuck {
    /// Whether the database has made no progress for [`STUCK_AFTER`]. Returns true once per size.
    fn lasts(&mut self, now: Duration, in_use: u64) -> bool {
        match self.since {
            Some((same, since)) if same == in_use => {
                let lasts = !self.is_reported && now >= since + STUCK_AFTER;
                self.is_reported |= lasts;
                lasts
            }
            _ => {
                *self = Stuck { since: Some((in_use, now)), is_reported: false };
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Compact, Defragment, Disarm};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The leader 1 with its own alarm.
    fn alarmed(size: u64, in_use: u64) -> Situation {
        let revisions = Situation { old_revision: 5, unprotected_revision: 9, ..Situation::default() };
        Situation { member_id: 1, leads: true, size, in_use, alarmed: vec![1], ..revisions }
    }

    /// Returns all steps of one moment, for a quota of 100.
    fn steps(max_request_bytes: u64, at: &Situation) -> Vec<Step> {
        let mut machine = FreeSpace::new(100, max_request_bytes);
        std::iter::from_fn(|| machine.step(SECOND, at)).collect()
    }

    #[test]
    fn recent_history_is_compacted_only_if_it_takes_the_space() {
        assert_eq!(steps(200, &alarmed(1, 1)), [Disarm(1)], "one request was too large");
        assert_eq!(steps(1, &alarmed(80, 80)), [Disarm(1)], "every request fits");
        assert_eq!(steps(30, &alarmed(80, 80)), [Compact(9), Disarm(1)]);
        assert_eq!(steps(1, &alarmed(99, 20)), [Compact(5), Defragment]);
        assert_eq!(steps(1, &alarmed(99, 99)), [Compact(9)]);
        assert_eq!(steps(1, &alarmed(99, 60)), [Compact(9), Defragment]);
        assert_eq!(steps(1, &Situation { alarmed: vec![], ..alarmed(99, 99) }), [Compact(5)]);
        assert_eq!(steps(1, &Situation { alarmed: vec![], ..alarmed(80, 80) }), []);
    }

    #[test]
    fn a_follower_compacts_only_for_its_own_alarm() {
        let follower = Situation { leads: false, ..alarmed(99, 99) };
        assert_eq!(steps(1, &follower), [Compact(9)]);
        assert_eq!(steps(1, &Situation { alarmed: vec![2], ..follower }), []);
    }

    #[test]
    fn a_leader_with_space_ends_the_alarms_of_absent_members() {
        let at = Situation { alarmed: vec![2, 3], absent: vec![3], ..alarmed(10, 10) };
        assert_eq!(steps(1, &at), [Disarm(3)]);
        assert_eq!(steps(1, &Situation { absent: vec![], ..at.clone() }), []);
        assert_eq!(steps(1, &Situation { leads: false, ..at.clone() }), []);
        assert_eq!(steps(1, &Situation { disk_is_full: true, ..at.clone() }), []);
        assert_eq!(steps(1, &Situation { size: 99, in_use: 99, ..at }), [Compact(9)]);
    }

    #[test]
    fn steps_are_repeated_rarely() {
        let mut attempts = Attempts::default();
        for (second, is_urgent, expected) in [
            (0, false, true),
            (299, false, false),
            (300, false, true),
            (301, true, true),
            (302, true, false),
            (303, true, true),
        ] {
            assert_eq!(attempts.begin(SECOND * second, is_urgent), expected, "{second} s");
        }
    }

    #[test]
    fn a_database_that_stays_full_is_reported_once() {
        let mut stuck = Stuck::default();
        let reports = (0..200).filter(|second| {
            let in_use = if *second < 50 { 2 } else { 1 };
            stuck.lasts(SECOND * *second, in_use)
        });
        assert_eq!(reports.collect::<Vec<_>>(), [110]);
    }
}
