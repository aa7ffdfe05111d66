//! Automatic release of space before and after the database reaches its quota (`--auto-free-space`).
//!
//! The leader compacts old revisions. Every member defragments its own database and disarms its own alarm.

use std::time::{Duration, Instant};

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_member::{Caller, MemberHandle};

use crate::auto_compaction::{AutoCompaction, Periodic, compact, leads};

/// Maximum time between two checks of the database's size.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two attempts of the same step.
const PAUSE: Duration = Duration::from_secs(300);
/// The same while writes are refused. Each step needs something to free, so none is repeated in vain.
const URGENT_PAUSE: Duration = Duration::from_secs(2);
/// History that is kept without a configured retention. While writes are refused, none is kept.
const HISTORY_KEPT: Duration = Duration::from_secs(300);
/// Time without progress after which the log tells the operator what to do.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Frees space until the task is aborted. Never compacts revisions that `retention` protects.
pub async fn run(retention: AutoCompaction, member: MemberHandle) {
    let Some(quota) = member.space().quota else { return };
    // A larger share of the quota is nearly full.
    let is_full = |bytes: u64| bytes > quota / 10 * 9;
    let mut history = History::new(retention, Instant::now());
    let (mut compactions, mut defragmentations, mut disarmings) = <(Attempts, Attempts, Attempts)>::default();
    let mut stuck = Stuck::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL.min(history.record.step())).await;
        let standing = member.standing();
        history.note(Instant::now(), standing.revision);
        let alarms: Vec<u64> = member
            .alarms()
            .iter()
            .filter(|alarm| alarm.alarm() == pb::AlarmType::Nospace)
            .map(|alarm| alarm.member_id)
            .collect();
        let refuses_writes = !alarms.is_empty();
        if !refuses_writes && !is_full(member.space().allocated) {
            continue;
        }
        let revision = history.newest_unprotected(standing.revision, refuses_writes);
        if leads(&member)
            && revision > history.compacted
            && compactions.begin(Instant::now(), refuses_writes)
            && compact(&member, revision, "compacted old revisions to free space").await
        {
            history.compacted = revision;
        }
        let Ok(status) = member.status().await else { continue };
        let (size, in_use) = (status.db_size.cast_unsigned(), status.db_size_in_use.cast_unsigned());
        if is_full(size) && !is_full(in_use) && defragmentations.begin(Instant::now(), refuses_writes) {
            tracing::info!(size, in_use, quota, "defragmenting the database to free space");
            if let Err(error) = member.defragment().await {
                tracing::warn!(%error, "failed to defragment");
            }
        }
        if !alarms.contains(&standing.member_id) {
            continue;
        }
        let size = member.space().allocated;
        if !is_full(size) {
            if disarmings.begin(Instant::now(), true) {
                disarm(&member, standing.member_id, size, quota).await;
            }
        } else if stuck.lasts(Instant::now(), in_use) {
            tracing::warn!(
                size,
                in_use,
                quota,
                "no space can be freed: delete keys, keep less history, or raise --quota-backend-bytes"
            );
        }
    }
}

/// Ends the alarm of this member.
async fn disarm(member: &MemberHandle, member_id: u64, size: u64, quota: u64) {
    let action = pb::alarm_request::AlarmAction::Deactivate.into();
    let request = pb::AlarmRequest { action, member_id, alarm: pb::AlarmType::Nospace.into() };
    match member.propose(Caller::Server, RequestKind::Alarm, request.encode_to_vec().into()).await {
        Ok(_) => tracing::info!(size, quota, "disarmed the alarm NOSPACE of this member"),
        Err(error) => tracing::warn!(%error, "failed to disarm the alarm NOSPACE"),
    }
}

/// Determines which revisions may be compacted.
struct History {
    retention: AutoCompaction,
    record: Periodic,
    /// Time of the next record.
    next: Instant,
    /// The revision of the last compaction.
    compacted: i64,
}

impl History {
    fn new(retention: AutoCompaction, now: Instant) -> History {
        let period = if let AutoCompaction::Periodic(period) = retention { period } else { HISTORY_KEPT };
        History { retention, record: Periodic::new(period), next: now, compacted: 0 }
    }

    /// Records the current revision, if a step has passed since the last record.
    fn note(&mut self, now: Instant, revision: i64) {
        if now >= self.next {
            self.record.note(revision);
            self.next = now + self.record.step();
        }
    }

    /// Returns the newest revision that may be compacted, or 0.
    fn newest_unprotected(&self, revision: i64, refuses_writes: bool) -> i64 {
        match self.retention {
            AutoCompaction::Off if refuses_writes => revision,
            AutoCompaction::Revision(kept) => revision.saturating_sub(kept),
            AutoCompaction::Off | AutoCompaction::Periodic(_) => {
                self.record.at_begin_of_period().unwrap_or(0)
            }
        }
    }
}

/// The last attempt of a step, and whether writes were refused then.
#[derive(Default)]
struct Attempts(Option<(Instant, bool)>);

impl Attempts {
    /// Whether the step may begin at `now`.
    fn begin(&mut self, now: Instant, is_urgent: bool) -> bool {
        let pause = if is_urgent { URGENT_PAUSE } else { PAUSE };
        let may_begin = self
            .0
            .is_none_or(|(last, was_urgent)| (is_urgent && !was_urgent) || now.duration_since(last) >= pause);
        if may_begin {
            self.0 = Some((now, is_urgent));
        }
        may_begin
    }
}

/// Detects a database that stays full.
#[derive(Default)]
struct Stuck {
    /// Size in use, and the time since which it has not changed.
    since: Option<(u64, Instant)>,
    is_reported: bool,
}

impl Stuck {
    /// Whether the database has made no progress for [`STUCK_AFTER`]. Returns true once per size.
    fn lasts(&mut self, now: Instant, in_use: u64) -> bool {
        match self.since {
            Some((same, since)) if same == in_use => {
                let lasts = !self.is_reported && now.duration_since(since) >= STUCK_AFTER;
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
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Records one revision per second for `seconds`.
    fn history(retention: AutoCompaction, seconds: u32) -> History {
        let start = Instant::now();
        let mut history = History::new(retention, start);
        (0..=seconds).for_each(|second| history.note(start + SECOND * second, i64::from(second) + 1));
        history
    }

    #[test]
    fn protected_revisions_are_never_compacted() {
        for (retention, seconds, normal, urgent) in [
            // A member that has not recorded a whole period does not know which revisions are old.
            (AutoCompaction::Periodic(100 * SECOND), 99, 0, 0),
            (AutoCompaction::Periodic(100 * SECOND), 100, 1, 1),
            (AutoCompaction::Periodic(100 * SECOND), 150, 51, 51),
            (AutoCompaction::Revision(1000), 100, -899, -899),
            (AutoCompaction::Revision(30), 100, 71, 71),
            (AutoCompaction::Off, 299, 0, 300),
            (AutoCompaction::Off, 330, 31, 331),
        ] {
            let history = history(retention, seconds);
            let revision = i64::from(seconds) + 1;
            let found = [false, true].map(|refuses| history.newest_unprotected(revision, refuses));
            assert_eq!(found, [normal, urgent], "{retention:?} after {seconds} s");
        }
    }

    #[test]
    fn steps_are_repeated_rarely() {
        let (mut attempts, start) = (Attempts::default(), Instant::now());
        for (second, is_urgent, expected) in [
            (0, false, true),
            (299, false, false),
            (300, false, true),
            (301, true, true),
            (302, true, false),
            (303, true, true),
        ] {
            assert_eq!(attempts.begin(start + SECOND * second, is_urgent), expected, "{second} s");
        }
    }

    #[test]
    fn a_database_that_stays_full_is_reported_once() {
        let (mut stuck, start) = (Stuck::default(), Instant::now());
        let reports = (0..200).filter(|second| {
            let in_use = if *second < 50 { 2 } else { 1 };
            stuck.lasts(start + SECOND * *second, in_use)
        });
        assert_eq!(reports.collect::<Vec<_>>(), [110]);
    }
}
