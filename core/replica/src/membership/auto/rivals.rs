//! A second cluster on the machines of one list. Clients reach both sides, so at most one of them may serve keys.
//!
//! A rival is a process that lists this member, is listed by it, and has another history:
//!
//! - It has another cluster id, for example after a founding while a volume was missing.
//! - Or each side has removed a member of the other one.
//! - Or it has the same cluster id, and a member id that this member does not know after a later read barrier. The disk of this
//!   member has then gone back to a time before that id, and has continued from there.
//!
//! Both sides compute from the descriptors which one [`outranks`] the other. The lower one yields: it refuses all keys, and keeps its files.
//! The operator chooses the side that stays. Only a member that was set back to an earlier membership of its rival leaves by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::descriptor::Running;
use super::{Answers, Descriptor, List, Wait};
use crate::membership::replacement::{called, overlap};

/// Maximum number of rounds for which a start waits to know its rivals.
const START_ROUNDS: u32 = 3;

/// The rivals of a running member.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    /// The rivals by their peer URLs. Silence does not end one, or the sides would serve in turns.
    known: BTreeMap<Vec<String>, Rival>,
    /// Unknown ids of the own cluster in the last round. A new member may have been added after the barrier.
    suspects: BTreeSet<u64>,
    /// See [`Running::removed_sides`].
    removed_sides: Vec<u64>,
    rounds: u32,
    yields: bool,
}

#[derive(Debug)]
struct Rival {
    /// Its last state.
    running: Running,
    /// It has been current, so its side has had a quorum.
    has_served: bool,
    /// The text for the operator, with the side and the decision that it describes. It does not follow each write.
    shown: Option<((u64, [bool; 4]), Wait)>,
    name: String,
}

impl Rivals {
    /// Ends a round. Returns whether this member must set its files aside and join the other side.
    pub(super) fn update(&mut self, own: &Descriptor, list: &List, answers: &Answers) -> bool {
        let ours = own.running().expect("a member has a log");
        let is_other = |it: &Running| it.cluster_id != ours.cluster_id || it.contradicts(ours);
        let is_stranger = |it: &Running| is_other(it) || !ours.knows(it.member_id);
        let is_mutual = |other: &Descriptor| {
            // A process at the own listed URL never asks this member.
            !overlap(&other.peer_urls, &own.peer_urls)
                && list.covers(&other.peer_urls)
                && other.list.as_ref().is_some_and(|it| it.covers(&own.peer_urls))
        };
        let neighbours = || answers.running().filter(|(other, _)| is_mutual(other));
        let (mut before, suspects) = (std::mem::take(&mut self.known), std::mem::take(&mut self.suspects));
        for (other, running) in neighbours().filter(|(_, running)| is_stranger(running)) {
            if self.known.contains_key(&other.peer_urls) {
                continue;
            }
            let former =
                before.remove(&other.peer_urls).filter(|it| it.running.member_id == running.member_id);
            let is_proven = is_other(running)
                || former.is_some()
                || ours.is_current && suspects.contains(&running.member_id);
            if is_proven {
                let has_served = running.is_current || former.as_ref().is_some_and(|it| it.has_served);
                let (shown, name) = (former.and_then(|it| it.shown), other.name.clone());
                let rival = Rival { running: running.clone(), has_served, shown, name };
                self.known.insert(other.peer_urls.clone(), rival);
            } else {
                self.suspects.insert(running.member_id);
            }
        }
        before.retain(|urls, rival| {
            let is_silent = answers.descriptor_at(urls).is_none() && !answers.is_plain(urls);
            is_silent && list.covers(urls) && !self.removed_sides.contains(&rival.running.side())
        });
        self.known.append(&mut before);
        // A silent process may not have seen the operator's order.
        let mut others = list.members().filter(|listed| listed.name != own.name);
        if self.known.is_empty() && others.all(|listed| answers.descriptor_at(&listed.peer_urls).is_some()) {
            self.removed_sides.clear();
        }
        self.rounds = self.rounds.saturating_add(1);
        self.yields = self.known.values().any(|rival| rival.prevails(ours, list));
        // A restored member publishes its client URL only after the first rounds.
        let has_endpoint =
            ours.members.iter().any(|it| it.id == ours.member_id && !it.client_urls.is_empty());
        for rival in self.known.values_mut() {
            let state =
                (rival.running.side(), [rival.has_served, self.yields, has_endpoint, ours.is_current]);
            if rival.shown.as_ref().is_none_or(|(shown, _)| *shown != state) {
                let reason = describe(ours, rival, self.yields);
                let wait = Wait { is_for_second_cluster: true, ..Wait::new(&rival.name, reason) };
                rival.shown = Some((state, wait));
            }
        }

        // They need not be current. This member may prevent that, as the leader of its former learner.
        let has_majority = |theirs: &Running| {
            let runs = |id| neighbours().any(|(_, it)| it.member_id == id && it.side() == theirs.side());
            theirs.voters().filter(|voter| runs(voter.id)).count() > theirs.voters().count() / 2
        };
        neighbours().any(|(_, it)| it.is_current && it.removed_sides.contains(&ours.side()))
            || self.known.values().any(|it| continues(&it.running, ours) && has_majority(&it.running))
    }

    /// Whether this member must refuse all keys.
    pub(super) fn yields(&self) -> bool {
        self.yields
    }

    /// Whether a start has looked for rivals long enough.
    pub(super) fn are_known(&self) -> bool {
        self.rounds >= if self.suspects.is_empty() { 1 } else { START_ROUNDS }
    }

    pub(super) fn waits(&self) -> impl Iterator<Item = &Wait> {
        self.known.values().filter_map(|rival| Some(&rival.shown.as_ref()?.1))
    }

    pub(super) fn removed_sides(&self) -> &[u64] {
        &self.removed_sides
    }

    /// Tells all rivals to join this side, if one belongs to `side`. With several, they would otherwise join each other.
    pub(super) fn remove_side(&mut self, side: u64) -> bool {
        let exists = self.known.values().any(|rival| rival.running.side() == side);
        if exists {
            self.removed_sides.extend(self.known.values().map(|rival| rival.running.side()));
            self.removed_sides.sort_unstable();
            self.removed_sides.dedup();
        }
        exists
    }
}

impl Rival {
    /// Whether the side of `ours` yields to this one. A side without a quorum never stops a majority of the list.
    fn prevails(&self, ours: &Running, list: &List) -> bool {
        if continues(&self.running, ours) {
            return self.has_served || ours.voters().count() <= list.members().count() / 2;
        }
        // The data of the serving side changes. If exactly one side yields, that decision stays.
        let is_decided = ours.yields != self.running.yields;
        self.has_served && if is_decided { ours.yields } else { outranks(&self.running, ours) }
    }
}

/// Whether `theirs` is the same cluster, and has had all members of `ours`.
fn continues(theirs: &Running, ours: &Running) -> bool {
    theirs.cluster_id == ours.cluster_id
        && !theirs.contradicts(ours)
        && ours.members.iter().all(|member| theirs.knows(member.id))
}

/// Whether side `a` serves instead of `b`. A nearly empty store ranks lowest, because clients take it for a deletion of their data.
/// It has the few keys that they have written since its founding.
fn outranks(a: &Running, b: &Running) -> bool {
    let rank = |it: &Running, other: &Running| {
        let writes = |side: &Running| side.revision.saturating_sub(1);
        let is_nearly_empty = writes(it).saturating_mul(2) < writes(other) && it.keys <= other.keys / 2;
        (!is_nearly_empty, it.voters().count(), it.revision, it.side())
    };
    rank(a, b) > rank(b, a)
}

/// Describes the data of each side, and the command that keeps the own one.
fn describe(ours: &Running, rival: &Rival, yields: bool) -> String {
    const NO_QUORUM: &str = ". That cluster has no quorum; to keep its data, start its other members, or start one of them once \
                             with --force-new-cluster --auto-join=false";
    const NO_OWN_QUORUM: &str = ". The command needs a quorum there: first start the other members with that data, or this \
                                 one once with --force-new-cluster --auto-join=false";
    let theirs = &rival.running;
    let voters = |it: &Running| {
        let mut names: Vec<String> = it.voters().map(called).collect();
        names.sort_unstable();
        names.join(", ")
    };
    let side = |it: &Running, holder: &str| {
        // Two clusters of one list often have the same names. Only the member that has the data then tells them apart.
        let names = if voters(ours) == voters(theirs) { holder.to_owned() } else { voters(it) };
        match it.revision {
            ..=1 => format!("that of {names} has never had a key"),
            revision => {
                let (keys, size) = (it.keys, it.in_use / 1000);
                format!("that of {names} has {keys} keys in {size} kB at revision {revision}")
            }
        }
    };
    let member = ours.members.iter().find(|member| member.id == ours.member_id);
    let (name, endpoint) =
        (member.map(called).unwrap_or_default(), member.and_then(|it| it.client_urls.first()));
    format!(
        "it has the data of another cluster: {}; {}{}. To keep the data of {name}, run 'stanchion ctl \
         --endpoints={} member remove {:x}'; the files of the other cluster then move to member.former{}{}",
        side(theirs, &rival.name),
        side(ours, &name),
        if yields { ", and refuses all keys" } else { "" },
        endpoint.map_or("URL", String::as_str),
        theirs.side(),
        if ours.is_current { "" } else { NO_OWN_QUORUM },
        if rival.has_served { "" } else { NO_QUORUM }
    )
}
