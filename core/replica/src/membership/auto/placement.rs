//! Finds the voter that should lead for its priority.
//!
//! The leader asks for the transfer. If it has no descriptor, the voter with the highest priority asks for itself. A second
//! transfer to the same member means that the first one has failed or has not lasted, so each further one waits longer.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reconciler::Round;
use super::{Step, Wait};
use crate::membership::Member;
use crate::membership::replacement::called;

/// Time for which a member must be current after one failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// Upper limit of this time.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Time after the last transfer at which failures are forgotten.
const MEMORY: Duration = Duration::from_secs(900);

#[derive(Debug, Default)]
pub(super) struct Placement {
    /// Recent transfers for which this member has asked, by target.
    attempts: BTreeMap<u64, Attempts>,
}

#[derive(Clone, Copy, Debug)]
struct Attempts {
    last: Duration,
    /// Time for which the target must be current before the next one.
    pause: Duration,
}

impl Placement {
    /// Returns a transfer if one is due. Only members for which `stays` is true can be its target.
    pub(super) fn next(
        &mut self,
        round: &Round<'_>,
        stays: impl Fn(&Member) -> bool,
        waits: &mut Vec<Wait>,
    ) -> Option<Step> {
        let (now, view) = (round.now, round.view);
        self.attempts.retain(|_, attempts| now < attempts.last + MEMORY);
        let (own, leader) = (view.identity.member_id, view.cluster.member(view.leadership.leader)?);
        let is_better =
            |voter: &&Member| round.priority(voter.id) > round.priority(leader.id) && stays(voter);
        let better = view.cluster.voters().filter(is_better);
        let mut better: Vec<_> =
            better.filter_map(|voter| Some((voter, round.current_since(voter.id)?))).collect();
        better.sort_by_key(|(voter, _)| std::cmp::Reverse((round.priority(voter.id), voter.id)));
        if leader.id != own {
            better.truncate(1);
            better.retain(|(voter, _)| voter.id == own && round.answers.is_plain(&leader.peer_urls));
        }
        let suspends =
            |it: &&Member| round.descriptor(it.id).is_some_and(|(_, running)| running.suspends_priorities);
        if let Some(witness) = view.cluster.voters().find(suspends) {
            let reason = format!(
                "its priority rests, because {} knows of a recent fault of a leader",
                called(witness)
            );
            waits.push(Wait::new(called(better.first()?.0), reason));
            return None;
        }
        for (voter, since) in better {
            let pause = match self.attempts.get(&voter.id) {
                Some(Attempts { last, pause }) if now < since.max(*last) + *pause => {
                    waits.push(resting(voter, *pause));
                    continue;
                }
                Some(attempts) => (attempts.pause * 2).min(PAUSE_MAX),
                None if round.is_steady(voter.id) => FIRST_PAUSE,
                None => return None,
            };
            if let Some(lost) = cut_off_by(round, voter.id) {
                waits.push(Wait::new(called(voter), format!("it leads when it reaches {}", called(lost))));
                continue;
            }
            self.attempts.insert(voter.id, Attempts { last: now, pause });
            return Some(Step::Transfer { to: voter.id, reason: "it has a higher priority" });
        }
        None
    }
}

fn resting(voter: &Member, time: Duration) -> Wait {
    Wait::new(called(voter), format!("it leads again when it has been current for {} s", time.as_secs()))
}

/// A voter that may have the present leader, and would have none under `successor`.
fn cut_off_by<'a>(round: &Round<'a>, successor: u64) -> Option<&'a Member> {
    let lacks = |from, to| round.descriptor(from).map(|(_, running)| running.unconnected.contains(&to));
    let leader = round.view.leadership.leader;
    let is_cut_off = |voter: &&Member| {
        voter.id != leader
            && lacks(successor, voter.id) == Some(true)
            && !lacks(leader, voter.id).unwrap_or_else(|| round.view.lost_by_leader.contains(&voter.id))
    };
    round.view.cluster.voters().find(is_cut_off)
}
