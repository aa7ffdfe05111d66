//! Chooses the voter that executes the calls which this member's damaged database could fail.

use stanchion_condition::{Condition, Damage};

use crate::supervisor::duty::Context;
use crate::supervisor::peers::PeerReport;

/// Whether the member looks for a substitute. One that serves `disputed` data may have the right version.
pub(super) fn needs_substitute(cx: &Context<'_>) -> bool {
    // With revisions of both sides, a client would skip events, or take a lock that has a holder.
    let damage = cx.state.findings.worst().filter(|_| cx.state.other_revision.is_none());
    damage.is_some_and(|it| it.affects_all_keys() || it == Damage::Rows && !cx.state.is_disputed)
}

/// Chooses a sound voter, preferably the leader. A member that refuses keys also accepts each other one that serves them.
pub(super) fn update_substitute(cx: &mut Context<'_>) {
    let (peers, present) = (&cx.state.peers, cx.state.health.substitute_for_damage);
    let refuses_keys = cx.state.findings.worst().is_some_and(Damage::affects_all_keys);
    let is_sound = |it: &Condition| it.damage.is_none() && it.sickness.is_none() && !it.has_full_disk();
    let fits = |id: u64, report: &PeerReport| {
        needs_substitute(cx)
            && report.latencies().is_some()
            && report
                .says(|it| it.serves_keys() && it.unready_for().is_none() && (refuses_keys || is_sound(it)))
            && cx.local.latencies.links.get(&id).is_some_and(|trip| *trip < cx.config.election_timeout)
    };
    let able = peers.current_voters(cx.now).filter(|(voter, _, report)| fits(voter.id, report));
    let best = able.max_by_key(|(voter, _, report)| {
        (report.says(is_sound), report.status.as_ref().is_some_and(|it| it.leads), Some(voter.id) == present)
    });
    // No barrier passes during an election.
    let still_fits = |id: &u64| {
        cx.local.cluster.member(*id).and_then(|it| peers.report(it)).is_some_and(|it| fits(*id, it))
    };
    let substitute = best.map(|(voter, ..)| voter.id).or(present.filter(still_fits));
    match substitute {
        _ if substitute == present => {}
        Some(id) => tracing::warn!(to = format!("{id:x}"), "this damaged member forwards calls"),
        None => tracing::warn!("no member takes the calls of this damaged member"),
    }
    cx.state.health.substitute_for_damage = substitute;
}
