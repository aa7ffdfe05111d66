//! Damage of a running member: the search for it, and the decision to leave for a repair.
//!
//! A repair takes the member out of its cluster for a while. The member therefore goes on voting until the others can serve
//! without it. Until then, its journal has no pending repair of damaged rows, so that a restart does not wait for one either.

use std::collections::VecDeque;
use std::time::Duration;

use stanchion_condition::{Condition, Damage, Disk};

use super::donor::{WaitLog, check_donors, choose_donor};
use super::duty::{Context, Next, Task};
use super::leadership::{self, Reason};
use super::peers::{Absence, PeerReport};
use super::returns::Returns;
use super::{Exit, Job, Outcome, Plan, laggards};
use crate::is_mutant;
use crate::repair::{Part, check_space, peers_can_repair};

/// Maximum pause after an incomplete pass of the scrubber.
const SCRUB_RETRY: Duration = Duration::from_secs(60);
/// Time for which a member serves its clients after it has given up a repair.
const REPAIR_RETRY: Duration = Duration::from_secs(3600);
/// The reason why a dispute holds back the repair of a database.
const MAY_BE_RIGHT: &str = "members had different data before the damage, so this database may be the last right one; if the \
                            others have the right data, stop this member, and run `stanchion util recover --set-aside database`";
/// The reason why damage to both parts holds back their repair.
const MAY_NOT_START: &str = "the log is damaged too, so this member may not start again; restart it while all others serve, and \
                             replace it if that fails";

/// Damage that a running member has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of damage.
    pub damage: Damage,
    /// Its place and cause.
    pub what: String,
    /// The whole log is gone, or a volume hides the data. The next start then depends on the peers, and may need a new id.
    pub needs_new_id: bool,
    /// The member has [given up](super::DonorSearch::gives_up) a repair of this damage.
    pub is_postponed: bool,
}

impl Finding {
    /// Creates a finding.
    pub fn new(damage: Damage, what: impl ToString) -> Finding {
        Finding { damage, what: what.to_string(), needs_new_id: false, is_postponed: false }
    }

    /// The part of the data directory that needs a repair.
    #[must_use]
    pub fn part(&self) -> Part {
        if matches!(self.damage, Damage::Log | Damage::Covered) { Part::Log } else { Part::Database }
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
            // A member that stalls after each start would otherwise leave without a pause.
            let is_postponed = finding.is_postponed || known.as_ref().is_some_and(|it| it.is_postponed);
            *known = Some(Finding { is_postponed, ..finding.clone() });
            self.unrecorded.push_back(finding);
        }
        is_new
    }

    /// Adds a dispute to the journal. This member may be sound.
    pub(super) fn record_dispute(&mut self, difference: String) {
        self.unrecorded.push_back(Finding::new(Damage::Disputed, difference));
    }

    /// Keeps the last new finding out of the journal.
    pub(super) fn skip_last_record(&mut self) {
        self.unrecorded.pop_back();
    }

    pub(super) fn worst(&self) -> Option<Damage> {
        self.database.as_ref().or(self.log.as_ref()).map(|finding| finding.damage)
    }

    pub(super) fn has_both(&self) -> bool {
        self.log.is_some() && self.database.is_some()
    }

    pub(super) fn has_damaged_database(&self) -> bool {
        self.database.is_some()
    }
}

/// The damage of the database, unless the next start would end the member, or members differ. Only an operator can then tell
/// which data to give up.
fn database_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
    let Findings { log, database, .. } = &cx.state.findings;
    let can_start = log.is_none() || log_to_repair(cx).is_some();
    database.as_ref().filter(|_| can_start && (!may_be_right(cx) || is_mutant!(OutvotedIsReplaced)))
}

/// The damage of the log, unless the next start would end the member. Only `--auto-join` starts from a covering volume.
fn log_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
    // The running cluster may have started from outdated directories. Raft would mix its history with that of the volumes.
    if cx.state.covering_log.is_some_and(|id| !cx.local.cluster.is_removed(id)) {
        return None;
    }
    cx.state.findings.log.as_ref().filter(|finding| match finding.needs_new_id {
        true => may_take_new_id(cx),
        false if finding.damage == Damage::Covered => cx.local.list.is_some(),
        // The salvage needs a database that opens, and has the damaged entries.
        false if cx.state.findings.has_damaged_database() && !may_take_new_id(cx) => false,
        // The salvage writes a new segment.
        false => cx.local.disk == Disk::Usable,
    })
}

/// Whether the member could come back with a new id, and would give up no data that only it has.
fn may_take_new_id(cx: &Context<'_>) -> bool {
    cx.local.list.is_some() && !cx.is_only_voter() && !may_be_right(cx)
}

/// Whether members differ, and the open database may be the right one.
fn may_be_right(cx: &Context<'_>) -> bool {
    cx.state.is_disputed && !is_empty(cx)
}

/// Whether the member votes without its database. It then has an empty store at revision 1.
fn is_empty(cx: &Context<'_>) -> bool {
    cx.is_stalled() && cx.local.database.revision == 1
}

/// Whether the member has damage that it repairs as soon as it can.
pub(super) fn wants_repair(cx: &Context<'_>) -> bool {
    log_to_repair(cx).is_some() || database_to_repair(cx).is_some()
}

/// Whether the member looks for another leader. With a damaged database, it has no right one for a member that returns, and a
/// stalled one lets no lease expire.
pub(super) fn wants_successor(cx: &Context<'_>) -> bool {
    cx.leads() && cx.state.findings.has_damaged_database()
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
        cx.state.expects_damage = false;
        cx.state.scrubs += u64::from(is_complete);
        Next::after(
            cx.config.scrub_interval.map(|pause| if is_complete { pause } else { pause.min(SCRUB_RETRY) }),
        )
    }
}

/// Records findings, and leaves for their repair.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// Time from which the peers know of the damage for sure.
    known_from: Option<Duration>,
    /// Whether that damage is a stall.
    was_stalled: bool,
    /// The journal makes the next start repair the database.
    is_pending: bool,
    /// The last finding that has gone to the journal. Its record also saves the earlier ones.
    last_record: Option<Finding>,
    /// Time of the next attempt, if that record has failed.
    record_again_at: Option<Duration>,
    /// End of the last record.
    recorded_at: Duration,
    returns: Returns,
    waits: WaitLog,
}

impl Task for Repair {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        laggards::update(cx);
        self.returns.update(cx);
        if let Some(finding) = self.next_record(cx) {
            self.last_record = Some(finding.clone());
            let repeats =
                self.is_pending && self.record_again_at.is_some() && database_to_repair(cx).is_some();
            // A start repairs a log without peers.
            let is_pending = finding.damage == Damage::Log || repeats;
            return Next::Run(Job::Record { finding, is_pending });
        }
        // The next start would forget the damage, or end because it cannot write files either. A new directory has a new journal.
        let keeps_directory = !cx.state.is_covered && log_to_repair(cx).is_none_or(|log| !log.needs_new_id);
        let lacks_journal = self.record_again_at.is_some() && keeps_directory;
        // A stalled member never applies the removals of its peers.
        if cx.is_only_voter() || cx.local.applied < cx.state.alone_at {
            return match cx.state.findings.database.clone() {
                // The restart is short, and a crash before it could cost the only log. A damaged database may not open again.
                None if cx.config.repairs && !lacks_journal && log_to_repair(cx).is_some() => {
                    self.leave(cx, Part::Log)
                }
                _ if cx.state.is_covered && log_to_repair(cx).is_some() => cx.exit(Exit::Repair(Part::Log)),
                Some(Finding { damage: Damage::Stalled, what, .. }) => cx.exit(Exit::Failed(what)),
                _ => Next::Idle,
            };
        }
        if !wants_repair(cx) {
            if may_be_right(cx) && matches!(cx.state.findings.worst(), Some(Damage::Rows | Damage::Stalled)) {
                self.waits.note(cx.now, Part::Database, MAY_BE_RIGHT);
            } else if cx.state.findings.has_both() {
                self.waits.note(cx.now, Part::Database, MAY_NOT_START);
            }
            pass_leadership(cx);
            return Next::Idle;
        }
        let delay = cx.state.peers.time_to_be_known(cx.config.request_timeout);
        let is_stalled = cx.is_stalled();
        if std::mem::replace(&mut self.was_stalled, is_stalled) != is_stalled {
            self.known_from = None;
        }
        let absence = Absence::Planned {
            is_stalled,
            known_from: *self.known_from.get_or_insert(cx.now + delay),
            is_empty: is_empty(cx),
        };
        let (database, has_damaged_log) = (database_to_repair(cx).cloned(), log_to_repair(cx).is_some());
        // A new id gives up the database too.
        let needs_donor = database.is_some() || log_to_repair(cx).is_some_and(|log| log.needs_new_id);
        let may_begin = match lacks_journal {
            true => Err("it cannot create files or peer connections; check the free space, inodes, permissions and certificates".to_owned()),
            false => self.may_begin(cx, absence, needs_donor),
        };
        match (may_begin, database) {
            // The record may take long, so the member asks again after it.
            (Ok(()), Some(finding)) if !self.is_pending => {
                (self.is_pending, self.last_record) = (true, Some(finding.clone()));
                Next::Run(Job::Record { finding, is_pending: true })
            }
            (Ok(()), _) if hands_over(cx) => Next::Idle,
            (Ok(()), _) => self.leave(cx, if has_damaged_log { Part::Log } else { Part::Database }),
            (Err(reason), database) => {
                self.wait(cx, &reason, if database.is_some() { Part::Database } else { Part::Log });
                Next::Idle
            }
        }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        self.recorded_at = cx.now;
        let has_failed_before = self.record_again_at.take().is_some();
        if let Outcome::Failed(error) = outcome {
            if has_failed_before {
                tracing::debug!(error, "the repair still cannot be prepared");
            } else {
                tracing::warn!(error, "the repair cannot be prepared; the member keeps trying");
            }
            self.record_again_at = Some(cx.now + cx.config.election_timeout);
        }
        self.begin(cx)
    }
}

impl Repair {
    /// A finding that the journal lacks. Without it, a restart would hide a difference between the members.
    fn next_record(&mut self, cx: &mut Context<'_>) -> Option<Finding> {
        let holds = |finding: &Finding| finding.damage != Damage::Disputed || cx.state.is_disputed;
        if !self.last_record.as_ref().is_some_and(holds) {
            self.record_again_at = None;
        }
        let is_due = self.record_again_at.is_some_and(|time| cx.now >= time) && !cx.state.is_covered;
        cx.state.findings.unrecorded.retain(holds);
        cx.state.findings.unrecorded.pop_front().or_else(|| self.last_record.take_if(|_| is_due))
    }

    /// Stops for the repair. After a wait, another record first shows whether the member can still create files and connections.
    fn leave(&mut self, cx: &mut Context<'_>, part: Part) -> Next {
        let is_old = cx.now > self.recorded_at + 2 * cx.config.election_timeout;
        if self.last_record.as_ref().is_some_and(|it| it.damage == Damage::Disputed) {
            // The dispute may have ended.
            self.last_record = log_to_repair(cx).or(database_to_repair(cx)).cloned();
        }
        match self.last_record.clone().filter(|_| is_old && !cx.state.is_covered) {
            Some(finding) => Next::Run(Job::Record {
                is_pending: finding.damage == Damage::Log || part == Part::Database,
                finding,
            }),
            None => cx.exit(Exit::Repair(part)),
        }
    }

    /// Whether the member may leave, and then finds what its repair needs. The error is the reason to wait.
    fn may_begin(&self, cx: &Context<'_>, absence: Absence, needs_donor: bool) -> Result<(), String> {
        if is_mutant!(LeavesWithoutSpareVoter) && peers_can_repair(&cx.local.cluster, cx.id()) {
            return Ok(());
        }
        if database_to_repair(cx).is_some_and(|it| it.is_postponed)
            && log_to_repair(cx).is_none()
            && self.known_from.is_some_and(|time| cx.now < time + REPAIR_RETRY)
        {
            return Err(
                "its downloads were refused or have broken off; the next attempt follows after an hour, or after a restart"
                    .to_owned(),
            );
        }
        cx.state.peers.may_leave(cx.now, absence).map_err(|reason| {
            let has_keys = matches!(absence, Absence::Planned { is_empty: false, .. });
            if database_to_repair(cx).is_some() && has_keys && cx.state.peers.is_disputed(cx.now) {
                format!("{reason}; {MAY_BE_RIGHT}")
            } else {
                reason
            }
        })?;
        // A start looks for a donor only if the log names a spare voter. Otherwise the member would restart without end.
        if !peers_can_repair(&cx.local.cluster, cx.id()) && self.known_from.is_some_and(|end| cx.now < end) {
            return Err("the log has yet to receive the new voters".to_owned());
        }
        match choose_donor(&cx.state.peers, cx.now, |_| Some(0)) {
            Plan::Wait(reason) if needs_donor => Err(reason),
            // No member of etcd adds a new id, even if this one has `--auto-join`.
            Plan::NewId if needs_donor => {
                Err("the other voters run etcd, which cannot send its database; replace this member"
                    .to_owned())
            }
            Plan::Fetch { donor, .. } if database_to_repair(cx).is_some() => {
                let mut voters = cx.state.peers.current_voters(cx.now);
                let status =
                    voters.find_map(|(voter, _, it)| it.status.as_ref().filter(|_| voter.id == donor));
                if let Some((status, free)) = status.zip(cx.local.free) {
                    check_space(status.size, free).map_err(|error| error.to_string())?;
                }
                check_donors(&cx.state.peers, cx.now)?;
                self.returns.check(cx)
            }
            _ => self.returns.check(cx),
        }
    }

    /// Logs the wait, and passes the leadership on.
    fn wait(&mut self, cx: &mut Context<'_>, reason: &str, part: Part) {
        let peers = &cx.state.peers;
        if peers.others(peers.members().unwrap_or(&cx.local.cluster)).all(|member| peers.has_probed(member)) {
            self.waits.note(cx.now, part, reason);
        }
        // The probe of a member that needs the database ends only at its time limit.
        pass_leadership(cx);
    }
}

/// Passes the leadership on before the member leaves, and returns whether that is under way. The stop would also
/// accept a successor that is not current.
fn hands_over(cx: &mut Context<'_>) -> bool {
    pass_leadership(cx);
    leadership::is_under_way(cx)
}

/// Asks for a leader with a sound database, if the member [wants a successor](wants_successor).
fn pass_leadership(cx: &mut Context<'_>) {
    if !wants_successor(cx) {
        return;
    }
    let mut voters = candidates(cx, |it| !it.says(Condition::has_damaged_database));
    if voters.is_empty() && cx.is_stalled() && has_probed_all(cx) {
        // These still apply entries.
        voters = candidates(cx, |it| it.says(|condition| condition.damage == Some(Damage::Rows)));
    }
    let reason = if cx.is_stalled() { Reason::Stalled } else { Reason::Damage };
    leadership::request(cx, reason, voters);
}

/// The current voters with fitting reports. If no peer is current, commits may wait for a voter that needs the leader's
/// database. The other voters then count, because one of them may have all entries.
fn candidates(cx: &Context<'_>, fits: fn(&PeerReport) -> bool) -> Vec<u64> {
    let peers = &cx.state.peers;
    if peers.members().is_some() || !has_probed_all(cx) {
        return peers
            .current_voters(cx.now)
            .filter(|(.., it)| fits(it))
            .map(|(voter, ..)| voter.id)
            .collect();
    }
    let voters =
        peers.others(&cx.local.cluster).filter(|it| !it.is_learner && !cx.state.laggards.contains(it.id));
    voters.filter(|voter| peers.report(voter).is_some_and(fits)).map(|voter| voter.id).collect()
}

fn has_probed_all(cx: &Context<'_>) -> bool {
    cx.state.peers.others(&cx.local.cluster).all(|member| cx.state.peers.has_probed(member))
}
