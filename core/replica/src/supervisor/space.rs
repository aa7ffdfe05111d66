//! The duties for space: the alarm for a full disk, automatic compaction, files beyond the quota, and `--auto-free-space`.
//!
//! [`crate::space`] has the rules.

use std::time::Duration;

use stanchion_api::etcdserverpb::AlarmMember;
use stanchion_condition::{Condition, Disk};

use super::duty::{Context, Next, Task};
use super::{Action, Config, Job, Outcome};
use crate::apply::NO_SPACE;
use crate::member::OwnRequest;
use crate::space::AutoCompaction;
use crate::space::disk::{AlarmStep, RESERVE};
use crate::space::quota::{FreeSpace, Situation, Step};
use crate::space::retention::{History, Schedule};

/// Time between two checks of a full disk, and maximum time between two checks of the database's size.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after the defragmentation of a file that is too large. An open snapshot may have blocked it.
const SHRINK_PAUSE: Duration = Duration::from_secs(15);

/// Keeps this member's alarm `NOSPACE` in line with the disks.
#[derive(Debug, Default)]
pub(super) struct DiskAlarmTask {
    is_proposing: bool,
}

impl Task for DiskAlarmTask {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        // A removed member cannot disarm its alarm, and its disk no longer matters.
        let is_orphan = |it: &&AlarmMember| it.alarm == NO_SPACE && cx.local.cluster.is_removed(it.member_id);
        if let Some(orphan) = cx.local.alarms.iter().find(is_orphan).filter(|_| cx.leads()) {
            tracing::info!(
                alarmed_member = format!("{:x}", orphan.member_id),
                "disarming the alarm NOSPACE of a removed member"
            );
            self.is_proposing = true;
            return Next::Run(Job::Propose(OwnRequest::disarm(NO_SPACE, orphan.member_id)));
        }
        if !cx.state.disk_alarm.is_raised && cx.local.disk == Disk::Usable {
            return Next::Idle;
        }
        // After a start, the alarm may be in entries that are not applied yet. A stalled member passes no barrier.
        if cx.is_stalled() { self.resume(cx, Outcome::Done) } else { cx.barrier() }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let has_proposed = std::mem::take(&mut self.is_proposing);
        if let Outcome::Failed(error) = outcome {
            tracing::debug!(error, "the alarm for the disk is not settled");
        } else if !has_proposed && let Some(request) = Self::decide(cx) {
            self.is_proposing = true;
            return Next::Run(Job::Propose(request));
        }
        Next::Sleep(CHECK_INTERVAL)
    }
}

impl DiskAlarmTask {
    fn decide(cx: &mut Context<'_>) -> Option<OwnRequest> {
        let own = cx.id();
        let is_needed = cx.local.disk != Disk::Usable && !cx.local.is_learner(own) && !others_have_space(cx)?;
        let was_raised = cx.state.disk_alarm.is_raised;
        let step = if cx.is_stalled() {
            Self::step_by_reports(cx, is_needed)
        } else {
            cx.state.disk_alarm.step(is_needed, cx.local.has_alarm(own, NO_SPACE))
        };
        if cx.state.disk_alarm.is_raised != was_raised {
            cx.act(Action::RememberDiskAlarm(cx.state.disk_alarm.is_raised));
        }
        Some(match step? {
            AlarmStep::Raise => {
                tracing::error!("the disk is full, and no majority has space; raising the alarm NOSPACE");
                OwnRequest::raise(NO_SPACE, own)
            }
            AlarmStep::Disarm => {
                tracing::info!("a majority has space on its disks again; disarming the alarm NOSPACE");
                OwnRequest::disarm(NO_SPACE, own)
            }
        })
    }

    /// The step of a member that applies no alarms. It takes them from a current peer.
    fn step_by_reports(cx: &mut Context<'_>, is_needed: bool) -> Option<AlarmStep> {
        let statuses = cx.state.peers.current_voters(cx.now).map(|(.., report)| report.status.as_ref());
        let status = statuses.max_by_key(Option::is_some)?;
        let own = AlarmMember { member_id: cx.id(), alarm: NO_SPACE };
        let (was_raised, is_active) =
            (cx.state.disk_alarm.is_raised, status.is_some_and(|it| it.condition.alarms.contains(&own)));
        // The report may be older than the last proposal, and etcd reports no alarms to its peers.
        cx.state
            .disk_alarm
            .step(is_needed, is_active)
            .or((was_raised && !is_needed).then_some(AlarmStep::Disarm))
    }
}

/// Whether the other voters can commit writes without this one; `None` while that depends on a first answer. A connected
/// voter has space unless it says otherwise, because etcd does not report its disk.
fn others_have_space(cx: &Context<'_>) -> Option<bool> {
    let peers = &cx.state.peers;
    // A stalled member applies no change of members, and has no connection to new ones.
    let cluster = peers.members().filter(|_| cx.is_stalled()).unwrap_or(&cx.local.cluster);
    let connected = cluster.voters().filter(|voter| match cx.local.cluster.member(voter.id) {
        Some(_) => cx.local.connected.contains(&voter.id),
        None => !peers.has_probed(voter) || peers.report(voter).is_some(),
    });
    let with_space =
        connected.filter(|voter| !peers.report(voter).is_some_and(|it| it.says(Condition::has_full_disk)));
    let (known, unknown): (Vec<_>, Vec<_>) = with_space.partition(|voter| peers.has_probed(voter));
    let suffice = cluster.is_majority(known.len());
    (suffice == cluster.is_majority(known.len() + unknown.len())).then_some(suffice)
}

/// Compacts by age or by number of revisions. Every member records its revisions, so that a new leader continues without a
/// gap. Only the leader compacts.
#[derive(Debug)]
pub(super) struct Compaction {
    schedule: Schedule,
    /// The revision of the proposal that runs.
    proposed: i64,
}

impl Compaction {
    pub(super) fn new(retention: AutoCompaction) -> Compaction {
        Compaction { schedule: Schedule::new(retention), proposed: 0 }
    }
}

impl Task for Compaction {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        let current = cx.local.database.revision;
        let Some(revision) = self.schedule.due(cx.now, current).filter(|_| cx.leads()) else {
            return Next::Sleep(self.schedule.note(current));
        };
        self.proposed = revision;
        Next::Run(Job::Propose(OwnRequest::compact(revision)))
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let done = match cx.config.retention {
            AutoCompaction::Revision(_) => "completed auto revision compaction",
            AutoCompaction::Periodic(_) | AutoCompaction::Off => "completed auto periodic compaction",
        };
        if has_compacted(self.proposed, &outcome, done) {
            self.schedule.handle_compacted(cx.now, self.proposed);
        }
        Next::Sleep(self.schedule.note(cx.local.database.revision))
    }
}

/// Logs the outcome of a compaction. Returns whether all revisions up to `revision` are compacted.
fn has_compacted(revision: i64, outcome: &Outcome, done: &str) -> bool {
    match outcome {
        Outcome::Failed(error) => tracing::warn!(error, revision, "failed auto compaction"),
        _ => tracing::info!(revision, "{done}"),
    }
    matches!(outcome, Outcome::Done)
}

/// Defragments a file that fills the disk or exceeds the quota by its free pages. Both can lead to `NOSPACE`, the second
/// when a member of etcd gets a copy.
#[derive(Debug)]
pub(super) struct Shrink;

impl Task for Shrink {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        let (size, in_use, quota) = (cx.local.database.size, cx.local.database.in_use, cx.config.quota);
        let exceeds_quota =
            quota.is_some_and(|quota| size >= quota && in_use < quota) && cx.local.alarms.is_empty();
        let fills_disk = cx.local.disk == Disk::Full && size >= in_use + RESERVE;
        // A defragmentation leaves a few per cent of free pages.
        let helps = (exceeds_quota || fills_disk) && in_use < size / 10 * 9;
        let is_sound = !cx.state.findings.has_damaged_database() && cx.state.health.sick.is_none();
        if !helps || !is_sound {
            return Next::Idle;
        }
        tracing::info!(size, in_use, quota, "defragmenting a database file that is too large");
        Next::Run(Job::Defragment)
    }

    fn resume(&mut self, _: &mut Context<'_>, outcome: Outcome) -> Next {
        if let Outcome::Failed(error) = outcome {
            tracing::warn!(error, "failed to defragment");
        }
        Next::Sleep(SHRINK_PAUSE)
    }
}

/// Runs the steps of `--auto-free-space`. It never compacts revisions that the retention protects.
#[derive(Debug)]
pub(super) struct Quota {
    machine: FreeSpace,
    history: History,
    /// One moment for all steps of a check, so that a slow one is not repeated before the others have had their turn.
    began: Duration,
    running: Option<Step>,
}

impl Task for Quota {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        self.history.note(cx.now, cx.local.database.revision);
        self.began = cx.now;
        self.next(cx)
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match (self.running.take(), &outcome) {
            (Some(Step::Compact(revision)), _)
                if has_compacted(revision, &outcome, "compacted old revisions to free space") =>
            {
                self.machine.handle_compacted(revision);
            }
            (Some(Step::Disarm(id)), Outcome::Done) => {
                let (size, quota) = (cx.local.database.size, cx.config.freed_quota);
                tracing::info!(alarmed_member = format!("{id:x}"), size, quota, "disarmed the alarm NOSPACE");
            }
            (Some(Step::Disarm(_)), Outcome::Failed(error)) => {
                tracing::warn!(error, "failed to disarm the alarm NOSPACE")
            }
            (Some(Step::Defragment), Outcome::Failed(error)) => tracing::warn!(error, "failed to defragment"),
            _ => {}
        }
        self.next(cx)
    }
}

impl Quota {
    pub(super) fn new(config: &Config) -> Quota {
        Quota {
            machine: FreeSpace::new(config.freed_quota.unwrap_or(u64::MAX), config.max_request_bytes),
            history: History::new(config.retention),
            began: Duration::ZERO,
            running: None,
        }
    }

    fn next(&mut self, cx: &Context<'_>) -> Next {
        let situation = self.situation(cx);
        let (size, in_use, quota) = (situation.size, situation.in_use, cx.config.freed_quota);
        let pause = Next::Sleep(CHECK_INTERVAL.min(self.history.step()));
        let Some(step) = self.machine.step(self.began, &situation) else { return pause };
        let job = match step {
            Step::Compact(revision) => Job::Propose(OwnRequest::compact(revision)),
            Step::Defragment => {
                tracing::info!(size, in_use, quota, "defragmenting the database to free space");
                Job::Defragment
            }
            Step::Disarm(member_id) => Job::Propose(OwnRequest::disarm(NO_SPACE, member_id)),
            Step::ReportStuck => {
                tracing::warn!(
                    size,
                    in_use,
                    quota,
                    "no space can be freed: delete keys, keep less history, or raise --quota-backend-bytes"
                );
                return pause;
            }
        };
        self.running = Some(step);
        Next::Run(job)
    }

    fn situation(&self, cx: &Context<'_>) -> Situation {
        let (local, peers) = (cx.local, &cx.state.peers);
        let alarms = local.alarms.iter().filter(|alarm| alarm.alarm == NO_SPACE);
        let alarmed: Vec<u64> = alarms.map(|alarm| alarm.member_id).collect();
        let is_absent = |id: &u64| {
            local
                .cluster
                .member(*id)
                .is_none_or(|member| peers.has_probed(member) && peers.report(member).is_none())
        };
        Situation {
            member_id: cx.id(),
            leads: cx.leads(),
            size: local.database.size,
            in_use: local.database.in_use,
            disk_is_full: local.disk != Disk::Usable,
            absent: alarmed.iter().copied().filter(is_absent).collect(),
            alarmed,
            old_revision: self.history.newest_unprotected(local.database.revision, false),
            unprotected_revision: self.history.newest_unprotected(local.database.revision, true),
        }
    }
}
