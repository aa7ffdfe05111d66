//! Automatic release of space before and after the database reaches its quota (`--auto-free-space`).
//!
//! `stanchion_replica::space::quota` decides the steps. This module measures and executes them.

use std::time::{Duration, Instant};

use stanchion_api::etcdserverpb as pb;
use stanchion_member::{Caller, MemberHandle};
use stanchion_replica::apply::NO_SPACE;
use stanchion_replica::member::OwnRequest;
use stanchion_replica::space::quota::{FreeSpace, Situation, Step};
use tokio::time::timeout;

use crate::auto_compaction::{AutoCompaction, Periodic, compact, leads};

/// Maximum time between two checks of the database's size.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// History that is kept without a configured retention, unless it causes an alarm.
const HISTORY_KEPT: Duration = Duration::from_secs(300);
/// Time after which a member that does not answer counts as absent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Frees space until the task is aborted. Never compacts revisions that `retention` protects.
pub async fn run(retention: AutoCompaction, max_request_bytes: usize, member: MemberHandle) {
    let Some(quota) = member.space().quota else { return };
    let began = Instant::now();
    let mut history = History::new(retention, began);
    let mut machine = FreeSpace::new(quota, max_request_bytes as u64);
    loop {
        tokio::time::sleep(CHECK_INTERVAL.min(history.record.step())).await;
        history.note(Instant::now(), member.standing().revision);
        // One moment for all steps, so that a slow one is not repeated before the others have had their turn.
        let now = began.elapsed();
        while let Some(at) = situation(&member, &history).await
            && let Some(step) = machine.step(now, &at)
        {
            let Situation { size, in_use, .. } = at;
            match step {
                Step::Compact(revision) => {
                    if compact(&member, revision, "compacted old revisions to free space").await {
                        machine.handle_compacted(revision);
                    }
                }
                Step::Defragment => {
                    tracing::info!(size, in_use, quota, "defragmenting the database to free space");
                    if let Err(error) = member.defragment().await {
                        tracing::warn!(%error, "failed to defragment");
                    }
                }
                Step::Disarm(member_id) => disarm(&member, member_id, size, quota).await,
                Step::ReportStuck => tracing::warn!(
                    size,
                    in_use,
                    quota,
                    "no space can be freed: delete keys, keep less history, or raise --quota-backend-bytes"
                ),
            }
        }
    }
}

async fn situation(member: &MemberHandle, history: &History) -> Option<Situation> {
    let alarms = member.alarms().into_iter().filter(|alarm| alarm.alarm() == pb::AlarmType::Nospace);
    let alarmed: Vec<u64> = alarms.map(|alarm| alarm.member_id).collect();
    let (leads, mut absent) = (leads(member), Vec::new());
    for id in alarmed.iter().filter(|_| leads) {
        if !matches!(timeout(ANSWER_TIMEOUT, member.report(*id)).await, Ok(Ok(_))) {
            absent.push(*id);
        }
    }
    let (standing, status) = (member.standing(), member.status().await.ok()?);
    Some(Situation {
        member_id: standing.member_id,
        leads,
        size: status.db_size.cast_unsigned(),
        in_use: status.db_size_in_use.cast_unsigned(),
        disk_is_full: member.space().disk_is_full,
        alarmed,
        absent,
        old_revision: history.newest_unprotected(standing.revision, false),
        unprotected_revision: history.newest_unprotected(standing.revision, true),
    })
}

async fn disarm(member: &MemberHandle, member_id: u64, size: u64, quota: u64) {
    let OwnRequest { kind, body, .. } = OwnRequest::disarm(NO_SPACE, member_id);
    let alarmed_member = format!("{member_id:x}");
    match member.propose(Caller::Server, kind, body).await {
        Ok(_) => tracing::info!(alarmed_member, size, quota, "disarmed the alarm NOSPACE"),
        Err(error) => tracing::warn!(alarmed_member, %error, "failed to disarm the alarm NOSPACE"),
    }
}

/// Determines which revisions may be compacted.
struct History {
    retention: AutoCompaction,
    record: Periodic,
    /// Time of the next record.
    next: Instant,
}

impl History {
    fn new(retention: AutoCompaction, now: Instant) -> History {
        let period = if let AutoCompaction::Periodic(period) = retention { period } else { HISTORY_KEPT };
        History { retention, record: Periodic::new(period), next: now }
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
}
