//! A running member. It follows which members are current, and decides the next step of the cluster.
//!
//! All members decide from their own list, so each can report the waits. Of those with the same list, only one acts.
//! Safety does not depend on this: each step is an ordinary membership change with evidence of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::changes::Changes;
use super::descriptor::{Running, State};
use super::placement::Placement;
use super::rivals::Rivals;
use super::{Answers, Descriptor, List, STEADY, STEADY_ROUNDS, Settings, Wait};
use crate::boot::Identity;
use crate::consensus::{Leadership, LogState};
use crate::membership::replacement::overlap;
use crate::membership::{Change, Cluster, Member};

/// The own state of a member.
///
/// Take it after a read barrier and before the requests for descriptors. An empty process at the URL of a member then proves
/// that this member has lost its log. In the other order, the process could have become that member meanwhile.
#[derive(Clone, Debug)]
pub struct View {
    /// Ids of this member and its cluster.
    pub identity: Identity,
    /// The applied membership.
    pub cluster: Cluster,
    /// The leader and its term.
    pub leadership: Leadership,
    /// Whether the barrier has succeeded in time, and the member can write. It then has all committed entries.
    pub is_current: bool,
    /// Whether it has damage, or is in a dispute. Its files may then need those of the others.
    pub is_damaged: bool,
    /// Whether it knows that members have different data.
    pub is_disputed: bool,
    /// Whether its disk was bad in the last minute, or it is far from a majority. It then has no priority.
    pub is_unfit_to_lead: bool,
    /// Whether it knows of a pause after a fault of a leader. No priority moves the leadership meanwhile.
    pub suspends_priorities: bool,
    /// Members to which raft has a connection.
    pub connected: Vec<u64>,
    /// Members that answer no pings. A link with a wrong MTU still has a connection.
    pub silent: Vec<u64>,
    /// Voters that the leader does not reach, according to a probe. See [`Reconciler::asks_for_leadership`].
    pub lost_by_leader: Vec<u64>,
    /// The revision of the store.
    pub revision: i64,
    /// Number of its keys.
    pub keys: u64,
    /// Bytes of the database that are in use.
    pub in_use: u64,
}

impl View {
    fn reaches(&self, id: u64) -> bool {
        id == self.identity.member_id || self.connected.contains(&id) && !self.silent.contains(&id)
    }
}

/// Action of a [`Reconciler`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose a change of the membership.
    Change {
        /// The change.
        change: Change,
        /// Name of the member that it concerns.
        name: String,
        /// Reason for the log.
        reason: &'static str,
    },
    /// Ask for a transfer of leadership.
    Transfer {
        /// Id of the next leader.
        to: u64,
        /// Reason for the log.
        reason: &'static str,
    },
    /// Stop, because the cluster has removed this member.
    Leave,
    /// Stop and set the files aside, because another cluster of the same list replaces this one.
    Rejoin,
}

/// State of a running member with `--auto-join` or `--leader-priority`.
#[derive(Debug, Default)]
pub struct Reconciler {
    settings: Settings,
    /// The term of the last round.
    term: u64,
    /// Members that were current in all rounds of this term since some time, with that time.
    current_since: BTreeMap<u64, Duration>,
    /// Number of the last rounds in which this member was current.
    pub(super) current_rounds: u32,
    /// Learners that have not run in any round since some time, with that time.
    absent_since: BTreeMap<u64, Duration>,
    placement: Placement,
    rivals: Rivals,
    /// See [`LogState::Forked`].
    is_forked: bool,
    /// Whether it runs on a copy of the only voter's directory. Silence of the original does not end this.
    is_copy: bool,
    /// The report of its removal from a member without a quorum. Silence of that member does not end this.
    doubt: Option<Wait>,
    waits: Vec<Wait>,
}

impl Reconciler {
    /// Creates the state of a member that starts.
    #[must_use]
    pub fn new(settings: Settings) -> Reconciler {
        Reconciler { settings, ..Reconciler::default() }
    }

    /// The descriptor to show. `list` is `None` without `--auto-join`.
    #[must_use]
    pub fn descriptor(&self, view: &View, list: Option<&List>) -> Descriptor {
        let running = Running {
            cluster_id: view.identity.cluster_id,
            member_id: view.identity.member_id,
            members: view.cluster.members().cloned().collect(),
            removed: view.cluster.removed().collect(),
            is_current: view.is_current,
            current_rounds: self.current_rounds,
            priority: if view.is_unfit_to_lead { 0 } else { self.settings.priority },
            waits: self.waits.clone(),
            is_founding: view.leadership.log == LogState::Founding,
            revision: view.revision,
            keys: view.keys,
            in_use: view.in_use,
            removed_sides: self.rivals.removed_sides().to_vec(),
            yields: self.rivals.yields(),
            is_damaged: view.is_damaged,
            is_disputed: view.is_disputed,
            suspends_priorities: view.suspends_priorities,
            unconnected: view
                .cluster
                .members()
                .map(|member| member.id)
                .filter(|id| !view.reaches(*id))
                .collect(),
        };
        let (name, peer_urls) = (self.settings.name.clone(), self.settings.urls_in(list));
        Descriptor { name, peer_urls, list: list.cloned(), state: State::Running(running) }
    }

    /// The URLs to ask in a round.
    #[must_use]
    pub fn urls(&self, view: &View, list: Option<&List>) -> BTreeSet<String> {
        let others = view.cluster.members().filter(|member| member.id != view.identity.member_id);
        let all = others.flat_map(|member| &member.peer_urls).chain(list.into_iter().flat_map(List::urls));
        let own = self.settings.urls_in(list);
        // If the list moves the only member, no other one calls the new machine, which would then found a cluster.
        let has_moved = !overlap(&own, &self.settings.peer_urls)
            && view.cluster.members().count() == 1
            && view.cluster.members().all(|member| !overlap(&member.peer_urls, &own));
        let former = self.former_urls(view, list).into_iter().flatten();
        all.filter(|url| has_moved || !own.contains(url)).chain(former).cloned().collect()
    }

    /// The stored URLs of an only member that has other ones now, and whose list names further members. These will call it there.
    fn former_urls<'a>(&self, view: &'a View, list: Option<&List>) -> Option<&'a [String]> {
        let stored = view.cluster.member(view.identity.member_id)?.peer_urls.as_slice();
        let grows =
            view.cluster.members().count() == 1 && list?.members().any(|it| it.name != self.settings.name);
        (grows && !overlap(stored, &self.settings.urls_in(list))).then_some(stored)
    }

    /// The waits of the last round.
    #[must_use]
    pub fn waits(&self) -> &[Wait] {
        &self.waits
    }

    /// Whether this member must refuse all keys, because a second cluster serves the same clients.
    #[must_use]
    pub fn yields(&self) -> bool {
        self.is_forked || self.is_copy || self.doubt.is_some() || self.rivals.yields()
    }

    /// Whether a start must wait for more rounds. Any listed process may have a cluster of its own.
    #[must_use]
    pub fn delays_start(&self) -> bool {
        !self.rivals.are_known()
    }

    /// Whether this voter has a priority under a leader without a descriptor. It then needs the reports of its peers.
    #[must_use]
    pub fn asks_for_leadership(&self, view: &View, answers: &Answers) -> bool {
        self.settings.priority > 0
            && view.cluster.member(view.leadership.leader).is_some_and(|it| answers.is_plain(&it.peer_urls))
            && view.cluster.voters().any(|voter| voter.id == view.identity.member_id)
    }

    /// Takes an operator's order to remove the member `id`. Returns whether this is the id of a second cluster instead. Its
    /// members then set their files aside, and join this one.
    pub fn remove_second_cluster(&mut self, id: u64) -> bool {
        self.current_rounds > 0 && self.rivals.remove_side(id)
    }

    /// Ends a round. `now` is the time since any fixed moment.
    pub fn decide(
        &mut self,
        now: Duration,
        view: &View,
        list: Option<&List>,
        answers: &Answers,
    ) -> Option<Step> {
        self.current_rounds = if view.is_current { self.current_rounds.saturating_add(1) } else { 0 };
        let own = self.descriptor(view, list);
        let former = self.former_urls(view, list);
        let taken = former.filter(|urls| {
            answers.is_plain(urls) || answers.descriptor_at(urls).and_then(Descriptor::running).is_some()
        });
        // The original of a clone has its ids, but must neither remove it nor make it yield.
        let listed = former.and(list).map(|list| answers.concerning(&list.urls().cloned().collect(), list));
        let answers = listed.as_ref().unwrap_or(answers);
        let is_fork = |it: &Running| own.running().is_some_and(|ours| ours.contradicts(it));
        let of_cluster =
            answers.running().filter(|(_, it)| it.cluster_id == view.identity.cluster_id && !is_fork(it));
        let descriptors = of_cluster.chain(own.running().map(|running| (&own, running)));
        let descriptors: BTreeMap<_, _> =
            descriptors.map(|(descriptor, running)| (running.member_id, (descriptor, running))).collect();
        self.waits.clear();
        if self.is_removed(view, descriptors.values().copied(), answers) {
            return Some(Step::Leave);
        }
        let is_replaced = list.is_some_and(|list| self.rivals.update(&own, list, answers));
        self.is_forked = view.leadership.log == LogState::Forked;
        self.waits.extend(self.rivals.waits().cloned());
        if is_replaced {
            return Some(Step::Rejoin);
        }
        if self.is_forked && self.waits.is_empty() {
            let reason = "its disk has gone back to a time when it was the only voter, so it refuses all keys; give it the \
                          current list of members";
            self.waits.push(Wait::new(&self.settings.name, reason));
        }
        let has_copies = self.find_copies(view, &own, answers);
        if std::mem::replace(&mut self.term, view.leadership.term) != view.leadership.term || !view.is_current
        {
            self.current_since.clear();
            self.absent_since.clear();
        }
        // Each copy would add the same empty process, which would then follow several leaders.
        if self.yields() || has_copies {
            return None;
        }
        // A new member that leads would replace the data of that process.
        if let Some(stored) = taken {
            let reason = format!(
                "another process answers at its stored URL {}, so no member joins; at this member, run 'stanchion ctl member \
                 update {:x} --peer-urls={}'",
                stored.join(","),
                view.identity.member_id,
                own.peer_urls.join(",")
            );
            self.waits.push(Wait::new(&self.settings.name, reason));
            return None;
        }
        if !view.is_current {
            let reason = "it is not current: it catches up, reaches no majority, or cannot write";
            self.waits.push(Wait::new(&self.settings.name, reason));
            return None;
        }
        let current = descriptors.iter().filter(|(_, (_, running))| running.is_current);
        let since = |id| self.current_since.get(id).copied().unwrap_or(now);
        self.current_since = current.map(|(id, _)| (*id, since(id))).collect();

        let (current_since, absent_since) = (&self.current_since, BTreeMap::new());
        let mut round = Round { now, view, answers, own: &own, descriptors, current_since, absent_since };
        let absent = view.cluster.members().filter(|member| member.is_learner && !round.runs(member));
        let since = |id| self.absent_since.get(&id).copied().unwrap_or(now);
        self.absent_since = absent.map(|learner| (learner.id, since(learner.id))).collect();
        round.absent_since.clone_from(&self.absent_since);

        let changes = list.map(|list| Changes::new(&round, list, self.settings.max_learners));
        let step = changes.as_ref().and_then(|changes| changes.next(&mut self.waits));
        let stays = |member: &Member| changes.as_ref().is_none_or(|changes| changes.is_listed(member));
        step.or_else(|| self.placement.next(&round, stays, &mut self.waits))
    }

    /// Whether a member with a quorum says that this one is removed. One without a quorum may have the newest data, or a disk
    /// from before a restore that has used the same ids again. This member then keeps its files, and yields.
    fn is_removed<'a>(
        &mut self,
        view: &View,
        members: impl Iterator<Item = (&'a Descriptor, &'a Running)>,
        answers: &'a Answers,
    ) -> bool {
        let Identity { member_id, cluster_id } = view.identity;
        let reports = members
            .filter(|(_, it)| it.removed.contains(&member_id))
            .map(|(other, it)| (&other.name, it.is_current || it.member_id == member_id));
        let plain = answers.memberships().iter().filter(|(_, it)| {
            // A removed member may have been forced into a cluster of its own.
            let is_fork = it.members.members().any(|member| view.cluster.is_removed(member.id));
            it.cluster_id == cluster_id && it.members.member(member_id).is_none() && !is_fork
        });
        self.doubt.take_if(|wait| answers.running().any(|(other, _)| other.name == wait.member));
        for (name, is_proof) in reports.chain(plain.map(|(url, it)| (url, it.is_current))) {
            if is_proof {
                return true;
            }
            let reason = format!(
                "it has no quorum, and its data lists {0} as removed, so {0} refuses all keys. If {name} has the right data, stop \
                 {0} and give {name} a quorum. If {0} has it, as after a restore, stop {name} and restart {0}. \
                 Keep both directories until you are sure",
                self.settings.name
            );
            self.doubt = Some(Wait { is_for_second_cluster: view.is_current, ..Wait::new(name, reason) });
        }
        self.waits.extend(self.doubt.clone());
        false
    }

    /// Reports other processes with the id of the only voter, because each is a cluster of its own. This one yields to the
    /// process at the stored URL, unless it has later writes. Returns whether there are copies.
    fn find_copies(&mut self, view: &View, own: &Descriptor, answers: &Answers) -> bool {
        let Identity { member_id, cluster_id } = view.identity;
        let is_alone = view.cluster.voters().map(|voter| voter.id).eq([member_id]);
        let Some(stored) = view.cluster.member(member_id).filter(|_| is_alone) else { return false };
        let has_same_id = |other: &Descriptor| {
            other.name != own.name
                && other.running().is_some_and(|it| it.member_id == member_id && it.cluster_id == cluster_id)
        };
        if let Some(original) = answers.descriptor_at(&stored.peer_urls) {
            let has_all = original.running().is_some_and(|it| it.revision >= view.revision);
            self.is_copy = has_same_id(original) && (self.is_copy || has_all);
        }
        let others = answers.running().map(|(other, _)| other).filter(|other| has_same_id(other));
        let mut names: BTreeSet<&str> = others.map(|other| other.name.as_str()).collect();
        if self.is_copy {
            names.insert(own.name.as_str());
        }
        for &name in &names {
            let reason = "several processes run on copies of one directory, each as a cluster of its own. Keep the one \
                          with the right keys; stop the others, and run `stanchion util recover --data-dir DIR --set-aside all` there";
            self.waits.push(Wait { is_for_second_cluster: true, ..Wait::new(name, reason) });
        }
        !names.is_empty()
    }
}

/// The evidence of a round in which this member is current.
pub(super) struct Round<'a> {
    pub(super) now: Duration,
    pub(super) view: &'a View,
    pub(super) answers: &'a Answers,
    pub(super) own: &'a Descriptor,
    /// Descriptors of the processes of this cluster by member id, the own one included.
    descriptors: BTreeMap<u64, (&'a Descriptor, &'a Running)>,
    current_since: &'a BTreeMap<u64, Duration>,
    absent_since: BTreeMap<u64, Duration>,
}

impl<'a> Round<'a> {
    pub(super) fn descriptor(&self, id: u64) -> Option<(&'a Descriptor, &'a Running)> {
        self.descriptors.get(&id).copied()
    }

    /// Whether any member knows that members have different data.
    pub(super) fn is_disputed(&self) -> bool {
        self.descriptors.values().any(|(_, running)| running.is_disputed)
    }

    /// Members without a descriptor have the priority 0.
    pub(super) fn priority(&self, id: u64) -> u32 {
        self.descriptor(id).map_or(0, |(_, running)| running.priority)
    }

    /// Time since which a member has been current without a break.
    pub(super) fn current_since(&self, id: u64) -> Option<Duration> {
        self.current_since.get(&id).copied()
    }

    /// Whether a step may rely on a member. One descriptor can be shown for seconds, so its own rounds count too.
    pub(super) fn is_steady(&self, id: u64) -> bool {
        self.current_since(id).is_some_and(|since| self.now >= since + STEADY)
            && self.descriptor(id).is_some_and(|(_, running)| running.current_rounds >= STEADY_ROUNDS)
    }

    /// Time for which a learner has not run; zero for other members.
    pub(super) fn absence(&self, id: u64) -> Duration {
        self.absent_since.get(&id).map_or(Duration::ZERO, |since| self.now.saturating_sub(*since))
    }

    /// Whether a member answers or is connected.
    pub(super) fn runs(&self, member: &Member) -> bool {
        self.descriptors.contains_key(&member.id)
            || self.view.connected.contains(&member.id)
            || self.answers.is_plain(&member.peer_urls)
    }
}
