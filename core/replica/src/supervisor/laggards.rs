//! The members that need a snapshot from a leader with a damaged database.
//!
//! They wait for a sound leader. If there can be none, and commits need their logs, as few of them as possible get the damaged
//! database. They do not serve it. They continue their logs from its index, and vote like other damaged members.

use std::collections::BTreeSet;

use stanchion_condition::{Condition, Damage};

use super::duty::Context;
use crate::membership::Member;

/// A leader's answer to raft's request for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotPlan {
    /// Send the database. The copy fails if it reveals damage.
    Send,
    /// Send the database without a check, and [mark it](crate::snapshot::mark_damaged).
    SendDamaged,
    /// Report a failure to raft, which asks again.
    Refuse,
}

#[derive(Debug, Default)]
pub(super) struct Laggards {
    /// The term of the requests.
    term: u64,
    /// The members for which raft has requested a snapshot since the finding.
    waiting: BTreeSet<u64>,
    /// Those of them that get the damaged database.
    needed: Vec<u64>,
    /// A sound voter may need the whole log.
    pub(super) keeps_log: bool,
}

impl Laggards {
    /// Answers a request for the member `to`. `damage` is the worst finding.
    pub(super) fn plan(&mut self, damage: Option<Damage>, to: u64) -> SnapshotPlan {
        if !matches!(damage, Some(Damage::Rows | Damage::Stalled)) {
            return SnapshotPlan::Send;
        }
        self.waiting.insert(to);
        match damage == Some(Damage::Rows) && self.needed.contains(&to) {
            true => SnapshotPlan::SendDamaged,
            false => SnapshotPlan::Refuse,
        }
    }

    /// Whether the member cannot catch up while this one leads.
    pub(super) fn contains(&self, id: u64) -> bool {
        self.waiting.contains(&id)
    }
}

/// Renews the decisions after a change.
pub(super) fn update(cx: &mut Context<'_>) {
    let term = cx.local.leadership.term;
    if cx.state.laggards.term != term || !cx.leads() {
        cx.state.laggards = Laggards { term, ..Laggards::default() };
    }
    // A stalled leader gains nothing from commits. It hands over to a voter that applies entries.
    let has_damaged_rows = cx.state.findings.worst() == Some(Damage::Rows);
    cx.state.laggards.needed = if has_damaged_rows { needed(cx) } else { Vec::new() };
    cx.state.laggards.keeps_log = if has_damaged_rows {
        may_strand_donor(cx)
    } else {
        let may_lead = cx.leads() || cx.local.leadership.leader == 0;
        cx.state.expects_damage
            && (may_lead || other_voters(cx).any(|voter| !cx.local.connected.contains(&voter.id)))
    };
}

fn other_voters<'a>(cx: &'a Context<'_>) -> impl Iterator<Item = &'a Member> {
    cx.state.peers.others(&cx.local.cluster).filter(|member| !member.is_learner)
}

/// Whether a member's last report has this property.
fn says(cx: &Context<'_>, member: &Member, property: impl Fn(&Condition) -> bool) -> bool {
    cx.state.peers.report(member).is_some_and(|report| report.says(property))
}

/// The fewest laggards that complete a majority, unless a sound voter can take over.
fn needed(cx: &Context<'_>) -> Vec<u64> {
    let peers = &cx.state.peers;
    let is_damaged = |voter: &Member| says(cx, voter, Condition::has_damaged_database);
    let runs = |voter: &&Member| peers.report(voter).is_some() || cx.local.connected.contains(&voter.id);
    let (mut lagging, following): (Vec<&Member>, Vec<&Member>) =
        other_voters(cx).filter(runs).partition(|voter| cx.state.laggards.contains(voter.id));
    if !other_voters(cx).all(|voter| peers.has_probed(voter)) || !following.iter().all(|it| is_damaged(it)) {
        return Vec::new();
    }
    // etcd has no status, and would serve the damaged rows.
    lagging.retain(|voter| says(cx, voter, |_| true));
    lagging.sort_by_key(|voter| (!is_damaged(voter), voter.id));
    let count = (0..=lagging.len()).find(|count| cx.local.cluster.is_majority(1 + following.len() + count));
    lagging.iter().take(count.unwrap_or(0)).map(|voter| voter.id).collect()
}

/// Whether commits may depend on a voter without a database, while a sound one lags or is absent. That one can repair the
/// others only if it catches up from the log.
fn may_strand_donor(cx: &Context<'_>) -> bool {
    let only_votes = |voter: &Member| {
        cx.state.laggards.needed.contains(&voter.id)
            || says(cx, voter, |condition| condition.damage == Some(Damage::Stalled))
    };
    let may_be_sound =
        |voter: &Member| !only_votes(voter) && !says(cx, voter, Condition::has_damaged_database);
    // After a start, the voter that completes the majority is not known yet.
    let answering = other_voters(cx).filter(|voter| cx.state.peers.report(voter).is_some()).count();
    let lacks_majority = !cx.local.cluster.is_majority(1 + answering);
    (lacks_majority || other_voters(cx).any(only_votes)) && other_voters(cx).any(may_be_sound)
}
