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
}

impl Finding {
    /// Creates a finding.
    pub fn new(damage: Damage, what: impl ToString) -> Finding {
        Finding { damage, what: what.to_string() }
    }

    /// The part of the data directory that needs a repair.
    #[must_use]
    pub fn part(&self) -> Part {
        if self.damage.is_in_database() { Part::Database } else { Part::Log }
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
        let is_new = known.as_ref().is_none_or(|known| known.damage < finding.damage);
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

/// The damage of the database, unless the member keeps it for the alarm `CORRUPT` and for its operator.
fn database_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
    let is_kept = |finding: &Finding| finding.damage == Damage::Diverged && cx.config.alarms_on_divergence();
    cx.state.findings.database.as_ref().filter(|finding| !is_kept(finding))
}

/// Whether the member has damage that it repairs as soon as it can.
pub(super) fn wants_repair(cx: &Context<'_>) -> bool {
    cx.state.findings.log.is_some() || database_to_repair(cx).is_some()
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
            // A start repairs a log without peers. It would not notice different data without them, and would serve it.
            let is_pending = match finding.damage {
                Damage::Log => true,
                Damage::Diverged => !cx.config.alarms_on_divergence(),
                Damage::Rows | Damage::Stalled => false,
            };
            return Next::Run(Job::Record { finding, is_pending });
        }
        if !wants_repair(cx) {
            return Next::Idle;
        }
        let (database, has_damaged_log) = (database_to_repair(cx).cloned(), cx.state.findings.log.is_some());
        if has_damaged_log && !peers_can_repair(&cx.local.cluster, cx.id()) {
            // This cluster can never spare the member. The restart is short, and a crash before it could cost the log.
            return cx.exit(Exit::Repair(Part::Log));
        }
        if cx.is_only_voter() {
            return match database {
                Some(Finding { damage: Damage::Stalled, what }) => cx.exit(Exit::Failed(what)),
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
