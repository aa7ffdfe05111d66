//! Damage of a running member: the search for it, and the decision to leave for a repair.
//!
//! A repair takes the member out of its cluster for a while. The member therefore goes on voting until the others can serve
//! without it. Until then, its journal has no pending repair of damaged rows, so that a restart does not wait for one either.

use std::collections::VecDeque;
use std::time::Duration;

use stanchion_condition::{Condition, Damage};

use super::donor::{WaitLog, choose_donor};
use super::duty::{Context, Next, Task};
use super::peers::Absence;
use super::{Exit, Job, Outcome, Plan};
use crate::is_mutant;
use crate::repair::{Part, peers_can_repair};

/// Maximum pause after an incomplete pass of the scrubber.
const SCRUB_RETRY: Duration = Duration::from_secs(60);
/// Minimum time between two transfers of a damaged leader. A failed one delays writes for an election timeout.
const TRANSFER_PAUSE: Duration = Duration::from_secs(10);

/// Damage that a running member has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of damage.
    pub damage: Damage,
    /// Its place and cause.
    pub what: String,
    /// The whole log is gone, so that no start can keep the member's id.
    pub needs_new_id: bool,
}

impl Finding {
    /// Creates a finding.
    pub fn new(damage: Damage, what: impl ToString) -> Finding {
        Finding { damage, what: what.to_string(), needs_new_id: false }
    }

    /// The part of the data directory that needs a repair.
    #[must_use]
    pub fn part(&self) -> Part {
        if self.damage == Damage::Log { Part::Log } else { Part::Database }
    }
}

/// The findings since the start. Each part keeps the first one of its worst kind.
#[derive(Debug, Default)]
pub(super) struct Findings {
    log: Option<Finding>,
    database: Option<Finding>,
    /// The findings that the journal lacks.
    unrecorded: VecDeque<Finding>,
}

impl Findings {
    /// Adds a finding. Returns whether it is new.
    pub(super) fn add(&mut self, finding: Finding) -> bool {
        let known = if finding.damage.is_in_database() { &mut self.database } else { &mut self.log };
        let is_new = known
            .as_ref()
            .is_none_or(|known| (known.damage, known.needs_new_id) < (finding.damage, finding.needs_new_id));
        if is_new {
            *known = Some(finding.clone());
            self.unrecorded.push_back(finding);
        }
        is_new
    }

    pub(super) fn worst(&self) -> Option<Damage> {
        self.database.as_ref().or(self.log.as_ref()).map(|finding| finding.damage)
    }

    pub(super) fn has_damaged_database(&self) -> bool {
        self.database.is_some()
    }
}

/// The damage of the database, unless members differ. Only an operator can then tell which data to give up.
fn database_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
    cx.state.findings.database.as_ref().filter(|_| !cx.state.is_disputed || is_mutant!(OutvotedIsReplaced))
}

/// The damage of the log, unless the next start would end the member.
fn log_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
    cx.state.findings.log.as_ref().filter(|finding| !finding.needs_new_id || may_take_new_id(cx))
}

/// Whether the member could come back with a new id, and would give up no data that only it has.
fn may_take_new_id(cx: &Context<'_>) -> bool {
    cx.local.list.is_some() && !cx.is_only_voter() && !cx.state.is_disputed
}

/// Whether the member has damage that it repairs as soon as it can.
pub(super) fn wants_repair(cx: &Context<'_>) -> bool {
    log_to_repair(cx).is_some() || database_to_repair(cx).is_some()
}

/// Runs the passes of the scrubber, which reports its findings like any other reader.
#[derive(Debug)]
pub(super) struct Scrub;

impl Task for Scrub {
    fn begin(&mut self, _: &mut Context<'_>) -> Next {
        Next::Run(Job::Scrub)
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let is_complete = matches!(outcome, Outcome::Done);
        cx.state.scrubs += u64::from(is_complete);
        Next::after(
            cx.config.scrub_interval.map(|pause| if is_complete { pause } else { pause.min(SCRUB_RETRY) }),
        )
    }
}

/// Records findings, and leaves for their repair.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The exit that follows the running job.
    exit: Option<Exit>,
    /// Time of the last transfer of the leadership.
    transferred: Option<Duration>,
    waits: WaitLog,
}

impl Task for Repair {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if let Some(finding) = cx.state.findings.unrecorded.pop_front() {
            // A start repairs a log without peers.
            let is_pending = finding.damage == Damage::Log;
            return Next::Run(Job::Record { finding, is_pending });
        }
        if !wants_repair(cx) {
            return Next::Idle;
        }
        let (database, has_damaged_log) = (database_to_repair(cx).cloned(), log_to_repair(cx).is_some());
        if cx.is_only_voter() {
            return match database {
                // The restart is short, and a crash before it could cost the only log.
                _ if has_damaged_log => cx.exit(Exit::Repair(Part::Log)),
                Some(Finding { damage: Damage::Stalled, what, .. }) => cx.exit(Exit::Failed(what)),
                _ => Next::Idle,
            };
        }
        match (Repair::may_begin(cx, database.is_some()), database) {
            (Ok(()), Some(finding)) => {
                self.exit = Some(Exit::Repair(if has_damaged_log { Part::Log } else { Part::Database }));
                Next::Run(Job::Record { finding, is_pending: true })
            }
            (Ok(()), None) => cx.exit(Exit::Repair(Part::Log)),
            (Err(reason), database) => {
                self.wait(cx, &reason, if database.is_some() { Part::Database } else { Part::Log });
                Next::Idle
            }
        }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        if let Outcome::Failed(error) = outcome {
            // The checks find the damage again.
            tracing::warn!(error, "the damage could not be recorded");
        }
        match self.exit.take() {
            Some(exit) => cx.exit(exit),
            None => self.begin(cx),
        }
    }
}

impl Repair {
    /// Whether the member may leave, and then finds what its repair needs. The error is the reason to wait.
    fn may_begin(cx: &Context<'_>, needs_donor: bool) -> Result<(), String> {
        if is_mutant!(LeavesWithoutSpareVoter) && peers_can_repair(&cx.local.cluster, cx.id()) {
            return Ok(());
        }
        cx.state.peers.may_leave(cx.now, Absence::Planned)?;
        match choose_donor(&cx.state.peers, cx.now, |_| Some(0)) {
            Plan::Wait(reason) if needs_donor => Err(reason),
            Plan::NewId if needs_donor && !may_take_new_id(cx) => {
                Err("the other voters run etcd, which cannot send its database; replace this member"
                    .to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Logs the wait, and gives the leadership to a sound voter. A damaged leader cannot send its database to a member that
    /// returns, and a stalled one lets no lease expire.
    fn wait(&mut self, cx: &mut Context<'_>, reason: &str, part: Part) {
        let peers = &cx.state.peers;
        if !peers.others(peers.members().unwrap_or(&cx.local.cluster)).all(|member| peers.has_probed(member))
        {
            return;
        }
        self.waits.note(cx.now, part, reason);
        let may_transfer = self.transferred.is_none_or(|last| cx.now >= last + TRANSFER_PAUSE);
        let sound =
            peers.current_voters(cx.now).find(|(.., report)| !report.says(Condition::has_damaged_database));
        if let Some(successor) = sound.map(|(voter, ..)| voter.id)
            && part == Part::Database
            && cx.leads()
            && may_transfer
        {
            self.transferred = Some(cx.now);
            cx.transfer_leader(successor, "the database of the leader is damaged");
        }
    }
}
