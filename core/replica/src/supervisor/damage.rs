//! Damage of a running member: the search for it, and the decision to leave for a repair.
//!
//! A repair restarts the member. The member therefore goes on voting until the others can serve without it, and
//! [fetches](super::fetch) a database before it leaves.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use stanchion_condition::{Condition, Damage, Disk};

use super::duty::{Context, Next, Task};
use super::fetch::{self, Progress};
use super::leadership::{self, Reason};
use super::peers::{Absence, PeerReport};
use super::returns::Returns;
use super::{Exit, Job, Outcome, laggards};
use crate::is_mutant;
use crate::repair::{Part, peers_can_repair};

/// Maximum pause after an incomplete pass of the scrubber.
const SCRUB_RETRY: Duration = Duration::from_secs(60);
/// Interval at which a reason to wait is logged again.
const REMINDER: Duration = Duration::from_secs(30);
/// The reason why a dispute holds back the repair of a database.
const MAY_BE_RIGHT: &str = "members had different data before the damage, so this database may be the last right one; if the \
                            others have the right data, stop this member, and run `stanchion util recover --data-dir DIR --set-aside database`";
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
}

impl Finding {
    /// Creates a finding.
    pub fn new(damage: Damage, what: impl ToString) -> Finding {
        Finding { damage, what: what.to_string(), needs_new_id: false }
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
    pub(super) unrecorded: VecDeque<Finding>,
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
            // The journal of a covered member would be that of the volume.
            self.unrecorded.extend((finding.damage != Damage::Covered).then_some(finding));
        }
        is_new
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
pub(super) fn database_to_repair<'a>(cx: &'a Context<'_>) -> Option<&'a Finding> {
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

/// Whether a stalled member has no keys to give up, as when an empty store stands in for its database.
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
    /// Whether the member is stalled, and the time from which the peers know that, and its damage, for sure.
    known: Option<(bool, Duration)>,
    /// The finding of the running job.
    recording: Option<(Finding, Purpose)>,
    /// Time of the next record, if the last one has failed.
    record_again_at: Option<Duration>,
    /// The part for which the last record has prepared a repair, and the end of that record.
    prepared: Option<(Part, Duration)>,
    returns: Returns,
}

/// The reason for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// The journal lacks the finding. Without it, a restart would hide a difference between the members.
    Finding,
    /// The member is about to fetch or to leave.
    Repair,
}

impl Task for Repair {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        laggards::update(cx);
        self.returns.update(cx);
        if cx.state.fetch == Progress::Wanted {
            cx.state.fetch = Progress::Idle;
        }
        cx.state.findings.unrecorded.retain(|it| it.damage != Damage::Disputed || cx.state.is_disputed);
        if self.may_record(cx)
            && let Some(finding) = cx.state.findings.unrecorded.pop_front()
        {
            return self.record(finding, Purpose::Finding);
        }
        // A stalled member never applies the removals of its peers.
        if cx.is_only_voter() || cx.local.applied < cx.state.alone_at {
            return match (log_to_repair(cx).cloned(), cx.state.findings.database.clone()) {
                // The restart is short, and a crash before it could cost the only log. A damaged database may not open again.
                (Some(log), None) if cx.config.repairs => self.leave(cx, log, Exit::Repair(Part::Log)),
                (Some(_), _) if cx.state.is_covered => cx.exit(Exit::Repair(Part::Log)),
                (_, Some(Finding { damage: Damage::Stalled, what, .. })) => cx.exit(Exit::Failed(what)),
                _ => Next::Idle,
            };
        }
        pass_leadership(cx);
        let Some(finding) = log_to_repair(cx).or(database_to_repair(cx)).cloned() else {
            if may_be_right(cx) && matches!(cx.state.findings.worst(), Some(Damage::Rows | Damage::Stalled)) {
                cx.state.waits.note(cx.now, Part::Database, MAY_BE_RIGHT);
            } else if cx.state.findings.has_both() {
                cx.state.waits.note(cx.now, Part::Database, MAY_NOT_START);
            }
            return Next::Idle;
        };
        if let Err(reason) = self.may_leave(cx, &finding) {
            let peers = &cx.state.peers;
            if peers.others(peers.members().unwrap_or(&cx.local.cluster)).all(|it| peers.has_probed(it)) {
                cx.state.waits.note(cx.now, finding.part(), &reason);
            }
            return Next::Idle;
        }
        if is_empty(cx) && cx.state.peers.is_disputed(cx.now) && !cx.state.is_disputed {
            // The swap then keeps the file that does not open.
            cx.state.begin_dispute(String::new());
            return self.begin(cx);
        }
        match (finding.part(), cx.state.fetch.clone()) {
            // The check of a copy holds the database open.
            (_, Progress::Fetching) => Next::Idle,
            (Part::Log, _) => self.leave(cx, finding, Exit::Repair(Part::Log)),
            (_, Progress::Ready(exit)) => self.leave(cx, finding, exit),
            _ if self.prepared.is_none() => self.prepare(cx, finding),
            _ => {
                cx.state.fetch = Progress::Wanted;
                Next::Idle
            }
        }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let (finding, purpose) = self.recording.take().expect("the only job is a record");
        let has_failed_before = self.record_again_at.take().is_some();
        if let Outcome::Failed(error) = outcome {
            if has_failed_before {
                tracing::debug!(error, "the repair still cannot be prepared");
            } else {
                tracing::warn!(error, "the repair cannot be prepared; the member keeps trying");
            }
            (self.record_again_at, self.prepared) = (Some(cx.now + cx.config.election_timeout), None);
            cx.state.findings.unrecorded.extend((purpose == Purpose::Finding).then_some(finding));
        } else if is_pending(&finding, purpose) {
            self.prepared = Some((finding.part(), cx.now));
        }
        self.begin(cx)
    }
}

/// Whether a record makes the next start repair the finding. A log needs no peer for that.
fn is_pending(finding: &Finding, purpose: Purpose) -> bool {
    purpose == Purpose::Repair || finding.damage == Damage::Log
}

impl Repair {
    fn may_record(&self, cx: &Context<'_>) -> bool {
        !cx.state.is_covered && self.record_again_at.is_none_or(|time| cx.now >= time)
    }

    fn record(&mut self, finding: Finding, purpose: Purpose) -> Next {
        self.recording = Some((finding.clone(), purpose));
        Next::Run(Job::Record { is_pending: is_pending(&finding, purpose), finding })
    }

    /// Makes the repair pending. The record also shows whether a restart could create files and connections.
    fn prepare(&mut self, cx: &Context<'_>, finding: Finding) -> Next {
        if self.may_record(cx) { self.record(finding, Purpose::Repair) } else { Next::Idle }
    }

    /// Stops after a recent record. The record may take long, so the member asks its peers again after it.
    fn leave(&mut self, cx: &mut Context<'_>, finding: Finding, exit: Exit) -> Next {
        let is_recent =
            |(part, time)| part == finding.part() && cx.now <= time + 2 * cx.config.election_timeout;
        // Another directory has another journal.
        let keeps_directory = !finding.needs_new_id && finding.damage != Damage::Covered;
        if keeps_directory && !self.prepared.is_some_and(is_recent) {
            self.prepare(cx, finding)
        } else if leadership::is_under_way(cx) {
            // The stop would also accept a successor that is not current.
            Next::Idle
        } else {
            cx.exit(exit)
        }
    }

    /// Whether the others can serve without the member, and can repair it. The error is the reason to wait.
    fn may_leave(&mut self, cx: &Context<'_>, finding: &Finding) -> Result<(), String> {
        let (peers, is_stalled, is_empty) = (&cx.state.peers, cx.is_stalled(), is_empty(cx));
        let has_copy = matches!(cx.state.fetch, Progress::Ready(_));
        if is_mutant!(LeavesWithoutSpareVoter) && peers_can_repair(&cx.local.cluster, cx.id())
            || is_mutant!(LeavesOnOldEvidence) && has_copy
        {
            return Ok(());
        }
        self.known.take_if(|(was_stalled, _)| *was_stalled != is_stalled);
        let delay = peers.time_to_be_known(cx.config.request_timeout);
        let (_, known_from) = *self.known.get_or_insert((is_stalled, cx.now + delay));
        let returned = &self.returns.recent(cx);
        let absence = match is_empty && cx.local.connected.is_empty() {
            // It may lack the URLs of its peers. A peer with an earlier turn would then wait for its vote in vain.
            true => Absence::Ongoing,
            false => Absence::Planned { known_from, is_stalled, is_empty, returned },
        };
        let gives_up_database = database_to_repair(cx).is_some();
        peers.may_leave(cx.now, absence).map_err(|reason| {
            let is_held = gives_up_database && !is_empty && peers.is_disputed(cx.now);
            if is_held { format!("{reason}; {MAY_BE_RIGHT}") } else { reason }
        })?;
        // A new id gives up the database too.
        if gives_up_database && !has_copy || finding.needs_new_id {
            fetch::donors(cx)?;
        }
        Ok(())
    }
}

/// Logs why a repair waits: each reason at once, and again after [`REMINDER`].
#[derive(Debug, Default)]
pub(super) struct WaitLog(BTreeMap<String, Duration>);

impl WaitLog {
    pub(super) fn note(&mut self, now: Duration, part: Part, reason: &str) {
        self.0.retain(|_, time| now < *time + REMINDER);
        if !self.0.contains_key(reason) {
            tracing::warn!(reason, "the repair of the {part} waits");
            self.0.insert(reason.to_owned(), now);
        }
    }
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
