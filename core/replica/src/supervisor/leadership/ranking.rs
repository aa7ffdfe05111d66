//! The order of the successors of a leader.

use std::cmp::Reverse;
use std::time::Duration;

use stanchion_condition::Condition;

use crate::supervisor::duty::State;
use crate::supervisor::peers::{PeerReport, Peers};
use crate::supervisor::{Config, Latencies, Local};

/// Whether a member in this condition should lead only if no other one can.
#[must_use]
pub fn is_unfit_to_lead(condition: &Condition) -> bool {
    condition.damage.is_some() || condition.has_full_disk() || condition.sickness.is_some()
}

/// The lowest rank is the best. Earlier fields count first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Its place among the targets of failed attempts, so that all get their turn.
    tried: Option<usize>,
    /// It has damage, a sickness, a full disk or an alarm.
    is_unfit: bool,
    /// Only this member is known to run.
    is_remote: bool,
    /// The number of voters that it reaches, if it reports them.
    reach: Reverse<Option<usize>>,
    /// Its round trip to a majority.
    distance: Option<Duration>,
}

/// A member's knowledge of the voters. It uses only the reports that are there already.
pub(crate) struct Ranking<'a> {
    own_id: u64,
    /// This member is unfit to lead.
    is_unfit: bool,
    local: &'a Local,
    peers: &'a Peers,
    election_timeout: Duration,
}

impl<'a> Ranking<'a> {
    pub(in crate::supervisor) fn new(state: &'a State, local: &'a Local, config: &Config) -> Ranking<'a> {
        let (own_id, election_timeout) = (state.identity.member_id, config.election_timeout);
        Ranking { own_id, is_unfit: false, local, peers: &state.peers, election_timeout }
    }

    /// Adds the condition of this member, which matters if it competes with others.
    pub(crate) fn with_own(self, condition: &Condition) -> Ranking<'a> {
        Ranking { is_unfit: is_unfit_to_lead(condition), ..self }
    }

    /// The best of the candidates, and the first among equals.
    pub(crate) fn best(&self, candidates: Vec<u64>, tried: &[u64]) -> Option<u64> {
        candidates.into_iter().min_by_key(|&id| Rank {
            tried: tried.iter().position(|it| *it == id),
            is_unfit: self.has_fault(id) || self.local.alarms.iter().any(|alarm| alarm.member_id == id),
            is_remote: id != self.own_id,
            reach: Reverse(self.reach(id)),
            distance: self.distance(id),
        })
    }

    /// The round trip from a peer to its majority, if it reports its links.
    pub(crate) fn distance(&self, id: u64) -> Option<Duration> {
        Some(self.latencies(id)?.to_majority(&self.local.cluster))
    }

    /// Whether a peer reaches fewer voters than this member. One that reports no links may be the other end of any cut link.
    pub(super) fn cuts_off_voter(&self, id: u64) -> bool {
        let own = self.local.latencies.reach(&self.local.cluster, self.election_timeout);
        let worst = || self.local.cluster.voters().filter_map(|voter| self.reach(voter.id)).min();
        self.reach(id).or_else(worst).is_some_and(|its| its < own)
    }

    fn has_fault(&self, id: u64) -> bool {
        if id == self.own_id {
            self.is_unfit
        } else {
            self.report(id).is_some_and(|it| it.says(is_unfit_to_lead))
        }
    }

    fn reach(&self, id: u64) -> Option<usize> {
        Some(self.latencies(id)?.reach(&self.local.cluster, self.election_timeout))
    }

    /// A member does not measure its own pauses, so the shared link counts with the worse of its two values.
    fn latencies(&self, id: u64) -> Option<Latencies> {
        let mut its = self.report(id)?.latencies()?.clone();
        if let Some((trip, measured)) =
            its.links.get_mut(&self.own_id).zip(self.local.latencies.links.get(&id))
        {
            *trip = (*trip).max(*measured);
        }
        Some(its)
    }

    fn report(&self, id: u64) -> Option<&PeerReport> {
        // The own membership may be outdated.
        self.peers.report(self.peers.members().unwrap_or(&self.local.cluster).member(id)?)
    }
}
