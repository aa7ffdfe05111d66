//! The download of a peer's database, while the member votes and stores the log.

use std::collections::BTreeMap;
use std::time::Duration;

use stanchion_condition::Condition;

use super::duty::{Context, Next, Task};
use super::{Exit, Job, Outcome, PeerStatus, damage, survey};
use crate::membership::replacement::called;
use crate::repair::Part;
use crate::space::disk::check_repair;

/// Time for which a copy waits for the member's turn to leave. The log grows meanwhile, because it must continue the copy.
const HOLD: Duration = Duration::from_secs(60);

/// The progress of the repair of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Idle,
    /// The member could leave now, and has no copy.
    Wanted,
    Fetching,
    /// The member ends this way when the others can serve without it.
    Ready(Exit),
}

#[derive(Debug, Default)]
pub(super) struct Fetch {
    /// The donor of the running download.
    donor: Option<u64>,
    /// The time at which the last download has begun or ended.
    since: Duration,
    /// Number of failed downloads from each donor.
    failures: BTreeMap<u64, u64>,
}

impl Task for Fetch {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        match cx.state.fetch {
            Progress::Wanted => match self.choose_donor(cx) {
                Ok((donor, url)) => {
                    (self.donor, self.since, cx.state.fetch) = (Some(donor), cx.now, Progress::Fetching);
                    return Next::Run(Job::Fetch { donor, url });
                }
                Err(reason) => cx.state.waits.note(cx.now, Part::Database, &reason),
            },
            Progress::Ready(_) if cx.now >= self.since + HOLD || damage::database_to_repair(cx).is_none() => {
                cx.state.fetch = Progress::Idle;
                return Next::Run(Job::DiscardCopy);
            }
            _ => {}
        }
        Next::Idle
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let Some(donor) = self.donor.take() else { return Next::Idle };
        let took = cx.now - std::mem::replace(&mut self.since, cx.now);
        cx.state.fetch = Progress::Idle;
        match outcome {
            Outcome::Done => cx.state.fetch = Progress::Ready(Exit::Repair(Part::Database)),
            Outcome::Forbidden(reason) => cx.state.fetch = Progress::Ready(Exit::Forbidden(reason)),
            Outcome::Differs(part) => {
                let difference = format!("the database of the donor differs from this one in {part}");
                tracing::error!(difference, "the members have different data; this one keeps its own");
                cx.state.begin_dispute(difference);
            }
            Outcome::Failed(reason) => {
                *self.failures.entry(donor).or_default() += 1;
                cx.state.waits.note(cx.now, Part::Database, &reason);
                // Downloads that keep failing take at most half of the donors' time.
                return Next::Sleep(took.max(survey::PAUSE));
            }
            outcome => unreachable!("a download ends with {outcome:?}"),
        }
        Next::Idle
    }
}

impl Fetch {
    /// Returns the id and the URL of the donor with the fewest failures. A follower comes first, which spares the leader.
    fn choose_donor(&self, cx: &Context<'_>) -> Result<(u64, String), String> {
        let rank = |status: &PeerStatus| (self.failures.get(&status.member_id), status.leads);
        let (url, status) = donors(cx)?.into_iter().min_by_key(|(_, it)| rank(it)).expect("there is a donor");
        check_repair(status.size, cx.local.free.unwrap_or(u64::MAX))?;
        Ok((status.member_id, url.to_owned()))
    }
}

/// The current voters that can send a sound database, with their URLs. The error is the reason why there is none.
pub(super) fn donors<'a>(cx: &'a Context<'_>) -> Result<Vec<(&'a str, &'a PeerStatus)>, String> {
    let peers = &cx.state.peers;
    let sound = || peers.current_voters(cx.now).filter(|(.., it)| !it.says(Condition::has_damaged_database));
    let donors: Vec<_> =
        sound().filter_map(|(_, url, report)| Some((url, report.status.as_ref()?))).collect();
    if !donors.is_empty() {
        return Ok(donors);
    }
    let others = peers.members().into_iter().flat_map(|cluster| peers.others(cluster));
    let missing = others.filter(|other| !other.is_learner && sound().all(|(voter, ..)| voter.id != other.id));
    Err(match missing.map(called).collect::<Vec<_>>() {
        // No member of etcd adds a new id, even if this one has `--auto-join`.
        names if names.is_empty() => {
            "the other voters run etcd, which cannot send its database; replace this member".to_owned()
        }
        names => format!("no member can send its database; missing: {}", names.join(", ")),
    })
}
