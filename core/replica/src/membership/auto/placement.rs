//! Moves the leadership to the voter with the highest priority.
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

/// Recent transfers for which this member has asked, by target.
#[derive(Debug, Default)]
pub(super) struct Placement(BTreeMap<u64, Attempts>);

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
        self.0.retain(|_, attempts| now < attempts.last + MEMORY);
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
        for (voter, since) in better {
            let pause = match self.0.get(&voter.id) {
                Some(Attempts { last, pause }) if now < since.max(*last) + *pause => {
                    let reason = format!("it leads again when it has been current for {} s", pause.as_secs());
                    waits.push(Wait::new(called(voter), reason));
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
            self.0.insert(voter.id, Attempts { last: now, pause });
            return Some(Step::Transfer { to: voter.id, reason: "it has a higher priority" });
        }
        None
    }
}

/// A voter that has the present leader, and would have none under `successor`.
fn cut_off_by<'a>(round: &Round<'a>, successor: u64) -> Option<&'a Member> {
    let lacks = |from, to| round.descriptor(from).map(|(_, running)| running.unconnected.contains(&to));
    let leader = round.view.leadership.leader;
    let is_cut_off = |voter: &&Member| {
        voter.id != leader
            && lacks(successor, voter.id) == Some(true)
            && lacks(leader, voter.id) == Some(false)
    };
    round.view.cluster.voters().find(is_cut_off)
}
