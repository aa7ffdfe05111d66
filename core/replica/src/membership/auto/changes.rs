//! Compares the membership with a list, and selects the next change.
//!
//! The order keeps the number of members that may fail as high as possible:
//!
//! 1. Remove an id that has lost its log. It can never vote again. Remove a silent learner if another process needs its place.
//! 2. Promote a learner that has been current for some seconds. If it has moved, remove its stopped former id before.
//! 3. Add a listed process as a learner.
//! 4. Remove members that are not listed, those that do not run first.
//!
//! An addition needs more voters with the process in their list than without it. A removal needs a majority with the same
//! list. Different lists therefore never add and remove a member in turn.

use std::time::Duration;

use super::descriptor::Empty;
use super::list::Listed;
use super::reconciler::Round;
use super::{Descriptor, List, Step, Wait};
use crate::corruption::Compared;
use crate::is_mutant;
use crate::membership::replacement::{Evidence, Plan, Replacement, ReplacementError, called, overlap};
use crate::membership::{Change, Member};

/// Time after which a learner that does not run loses its place to a waiting process. It has no vote, and only a copy of the data.
const LEARNER_PATIENCE: Duration = Duration::from_secs(10);
/// Pause per removed id before a learner that has never started is replaced. A process that fails at each start has a new id each
/// time, and the cluster keeps all removed ids.
const PAUSE_PER_REMOVED: Duration = Duration::from_millis(100);
/// The remedy for a process with files that keep it from joining.
const SET_ASIDE: &str = "stop it, run `stanchion util recover --data-dir DIR --set-aside all`, and start it";

/// A list, with the member that each of its entries is.
pub(super) struct Changes<'a> {
    round: &'a Round<'a>,
    list: &'a List,
    entries: Vec<(&'a Listed, Option<&'a Member>)>,
    max_learners: usize,
}

impl<'a> Changes<'a> {
    pub(super) fn new(round: &'a Round<'a>, list: &'a List, max_learners: usize) -> Changes<'a> {
        let members = || round.view.cluster.members();
        let member = |listed: &Listed| {
            // The cluster may know a member under another spelling of its host.
            let says_so = |member: &&Member| {
                round
                    .descriptor(member.id)
                    .is_some_and(|(descriptor, _)| listed.is(&descriptor.name, &descriptor.peer_urls))
            };
            members().find(|it| overlap(&it.peer_urls, &listed.peer_urls)).or_else(|| members().find(says_so))
        };
        let entries = list.members().map(|listed| (listed, member(listed))).collect();
        Changes { round, list, entries, max_learners }
    }

    pub(super) fn is_listed(&self, member: &Member) -> bool {
        self.listed().any(|listed| listed.id == member.id)
    }

    /// Returns the next step if it is this member's turn. Adds the obstacles of other steps to `waits`.
    pub(super) fn next(&self, waits: &mut Vec<Wait>) -> Option<Step> {
        let mut possible = Vec::new();
        for (listed, member) in &self.entries {
            match self
                .towards_voter(listed, *member)
                .and_then(|change| change.map(|it| self.permit(it)).transpose())
            {
                Ok(change) => possible.extend(change.map(|change| self.step(change, listed, *member))),
                // A second cluster has its wait already.
                Err(_) if waits.iter().any(|wait| wait.member == listed.name) => {}
                Err(reason) => waits.push(Wait::new(listed.called(), reason)),
            }
        }
        let first = possible.into_iter().min_by_key(|(order, _)| *order).map(|(_, step)| step);
        let step = first.or_else(|| self.shrink(waits));
        step.filter(|_| self.acts())
    }

    /// Refuses the removal of a voter during a dispute, which would end it in favour of the others.
    fn permit(&self, change: Change) -> Result<Change, String> {
        let is_voter = |id| self.round.view.cluster.voters().any(|voter| voter.id == id);
        match change {
            Change::Remove(id) if self.round.is_disputed() && is_voter(id) => Err(format!(
                "members have different data, and its files may have the right one; see \"Members with different data\" in \
                 docs/emergencies.md. To give them up, run 'stanchion ctl member remove {id:x}'"
            )),
            change => Ok(change),
        }
    }

    /// Returns the step for a change that an entry needs, with its place in the order.
    fn step(&self, change: Change, listed: &Listed, member: Option<&Member>) -> (u8, Step) {
        let other = self.round.view.cluster.member(change.id()).filter(|it| Some(*it) != member);
        let (order, reason) = match change {
            Change::Remove(_) if other.is_some_and(|it| !it.is_learner) => (1, "it has moved to another URL"),
            Change::Remove(_) if other.is_some() => (1, "it is a silent learner, and another one waits"),
            Change::Remove(_) => (1, "it has lost its log"),
            Change::Promote(_) => (2, "it has caught up"),
            _ => (3, "it is listed and empty"),
        };
        (order, Step::Change { change, name: other.map_or_else(|| listed.called(), called), reason })
    }

    fn listed(&self) -> impl Iterator<Item = &'a Member> {
        self.entries.iter().filter_map(|(_, member)| *member)
    }

    fn has_list(&self, member: &Member) -> bool {
        self.round.descriptor(member.id).is_some_and(|(descriptor, _)| descriptor.has_list(self.list))
    }

    /// One of the current voters with this list acts: a listed one if possible, and the leader if possible.
    fn acts(&self) -> bool {
        let view = self.round.view;
        let is_able = |voter: &&Member| self.has_list(voter) && self.round.current_since(voter.id).is_some();
        let order = |voter: &&Member| (!self.is_listed(voter), voter.id != view.leadership.leader, voter.id);
        let first = view.cluster.voters().filter(is_able).min_by_key(order);
        first.is_some_and(|member| member.id == view.identity.member_id)
    }

    /// Returns the next change that makes a listed process a voter, or the reason why there is none.
    fn towards_voter(&self, listed: &Listed, member: Option<&Member>) -> Result<Option<Change>, String> {
        let Round { view, answers, own, .. } = self.round;
        let descriptor =
            if listed.name == own.name { Some(*own) } else { answers.descriptor_at(&listed.peer_urls) };
        if let Some((descriptor, empty)) =
            descriptor.and_then(|descriptor| Some((descriptor, descriptor.empty()?)))
        {
            return self.admit(listed, member, descriptor, empty).map(Some);
        }
        let cluster_id = descriptor.and_then(Descriptor::running).map(|running| running.cluster_id);
        if let Some(other) = cluster_id.filter(|id| *id != view.identity.cluster_id) {
            return Err(format!(
                "it has the data of another cluster, {other:x}; to give that up, {SET_ASIDE}"
            ));
        }
        match (member, descriptor) {
            (Some(member), None) if is_mutant!(SilenceRemoves) => Ok(Some(Change::Remove(member.id))),
            (Some(member), _) if !member.is_learner => {
                self.check_entry(listed, member, descriptor).map(|()| None)
            }
            (Some(member), Some(descriptor))
                if self.round.is_steady(member.id) || is_mutant!(PromotedAtOnce) =>
            {
                self.check_support(descriptor)?;
                Ok(Some(self.moved_voter(descriptor).map_or(Change::Promote(member.id), Change::Remove)))
            }
            (Some(_), Some(_)) => Err("it is a learner, and votes when it has caught up".to_owned()),
            (Some(_), None) => Err(format!("it is a learner, and {}", answers.absence(&listed.peer_urls))),
            (None, Some(_)) => Err(format!(
                "its id belongs to no member at this URL; if its directory is a copy, {SET_ASIDE}"
            )),
            (None, None) => Err(format!("it is no member yet, and {}", answers.absence(&listed.peer_urls))),
        }
    }

    /// Returns the stopped voter that has the name of a learner at another URL. It must not count towards the majority while further
    /// members move.
    fn moved_voter(&self, learner: &Descriptor) -> Option<u64> {
        let has_moved = |it: &&Member| it.name == learner.name && !self.is_listed(it) && !self.round.runs(it);
        let voter = self.round.view.cluster.voters().find(has_moved)?;
        self.majority_has_list().then_some(voter.id)
    }

    fn majority_has_list(&self) -> bool {
        let cluster = &self.round.view.cluster;
        cluster.is_majority(cluster.voters().filter(|voter| self.has_list(voter)).count())
    }

    /// Checks that a voter matches its entry. A difference changes nothing now, but prevents its replacement later.
    fn check_entry(
        &self,
        listed: &Listed,
        voter: &Member,
        descriptor: Option<&Descriptor>,
    ) -> Result<(), String> {
        let answers = self.round.answers;
        let (stored, wanted) = (voter.peer_urls.join(","), listed.peer_urls.join(","));
        let has_other_url = !overlap(&voter.peer_urls, &listed.peer_urls);
        let has_successor = answers.descriptor_at(&listed.peer_urls).and_then(Descriptor::empty).is_some();
        match descriptor.and_then(|descriptor| Some((descriptor, descriptor.running()?.member_id))) {
            Some((_, id)) if id != voter.id => {
                Err(format!("it runs with the id {id:x} of another member; start it with its own directory"))
            }
            Some((descriptor, _)) if !listed.is(&descriptor.name, &descriptor.peer_urls) => {
                Err(format!("it calls itself {}; correct the list or its --name", descriptor.name))
            }
            Some(_) if has_other_url && answers.misses(&voter.peer_urls, voter.id) => Err(format!(
                "the cluster still calls it at {stored}; run 'stanchion ctl member update {:x} --peer-urls={wanted}'",
                voter.id
            )),
            Some(_) if has_other_url && has_successor => Err(format!(
                "the only member runs at {stored}; to move it, give the process at {wanted} another name, also in the list"
            )),
            None if has_other_url => Err(format!(
                "it runs at {stored}, but is listed at {wanted}, where {}",
                answers.absence(&listed.peer_urls)
            )),
            _ => Ok(()),
        }
    }

    /// Returns the next change for a process without a log. `member` has its URL.
    fn admit(
        &self,
        listed: &Listed,
        member: Option<&Member>,
        descriptor: &Descriptor,
        empty: &Empty,
    ) -> Result<Change, String> {
        let cluster = &self.round.view.cluster;
        let will_be = |member: &Member| member.id == empty.id || empty.founder_ids.contains(&member.id);
        if member.is_some_and(will_be) || cluster.is_removed(empty.id) {
            return Err("it is starting".to_owned());
        }
        if !listed.is(&descriptor.name, &descriptor.peer_urls) {
            return Err(format!("it calls itself {}={}", descriptor.name, descriptor.peer_urls.join(",")));
        }
        self.check_support(descriptor)?;
        let members: Vec<Member> = cluster.members().cloned().collect();
        let running =
            members.iter().filter(|member| self.round.runs(member)).map(|member| member.id).collect();
        let evidence = Evidence { running, alarmed: Vec::new(), data: Compared::Incomplete };
        let plan = Replacement::of_former_self(&descriptor.name, &descriptor.peer_urls, &members, &evidence);
        let plan = plan.map_err(|error| match error {
            ReplacementError::NameTaken { id, .. } => format!(
                "it is refused: the running member {id:x} has this name. Give the new process another name, or stop one such \
                 member at a time until its successor votes, and only while `stanchion ctl status` at that member says SAFE"
            ),
            error => format!("it is refused: {error}"),
        });
        if let Some(Plan::RemoveFirst { old }) = plan? {
            let has_not_started = cluster.member(old).is_some_and(|it| it.is_learner && it.name.is_empty());
            let pause = PAUSE_PER_REMOVED.saturating_mul(cluster.removed().count() as u32);
            if has_not_started && self.round.absence(old) < pause {
                return Err("it has ended before its first start, and gets another id soon".to_owned());
            }
            return Ok(Change::Remove(old));
        }
        let learners: Vec<&Member> = members.iter().filter(|member| member.is_learner).collect();
        match learners.iter().max_by_key(|learner| self.round.absence(learner.id)) {
            Some(other) if learners.len() >= self.max_learners => {
                match self.round.absence(other.id) >= LEARNER_PATIENCE {
                    true => Ok(Change::Remove(other.id)),
                    false => Err(format!("it joins after the learner {}", called(other))),
                }
            }
            _ => {
                let peer_urls = listed.peer_urls.clone();
                Ok(Change::Add(Member { id: empty.id, peer_urls, is_learner: true, ..Member::default() }))
            }
        }
    }

    /// Checks that more voters list a process than do not. Members without a list have no say.
    fn check_support(&self, descriptor: &Descriptor) -> Result<(), String> {
        let descriptors =
            self.round.view.cluster.voters().filter_map(|voter| self.round.descriptor(voter.id));
        let lists = descriptors.filter_map(|(voter, _)| Some((voter.name.as_str(), voter.list.as_ref()?)));
        let (with, without): (Vec<_>, Vec<_>) =
            lists.partition(|(_, list)| list.admits(&descriptor.name, &descriptor.peer_urls));
        if with.len() > without.len() {
            return Ok(());
        }
        let mut names: Vec<&str> = without.into_iter().map(|(name, _)| name).collect();
        names.sort_unstable();
        Err(format!("it is missing in the list of {}", names.join(", ")))
    }

    /// Returns the next step towards the removal of a member that is not listed.
    fn shrink(&self, waits: &mut Vec<Wait>) -> Option<Step> {
        let view = self.round.view;
        let leads = |member: &Member| member.id == view.leadership.leader;
        let surplus = view.cluster.members().filter(|member| !self.is_listed(member));
        let leaving =
            surplus.min_by_key(|member| (!member.is_learner, self.round.runs(member), leads(member)))?;
        if let Err(cause) = self.check_rest(leaving) {
            waits.push(Wait::new(called(leaving), format!("it is not listed, and is removed when {cause}")));
            return None;
        }
        let change = self.permit(Change::Remove(leaving.id));
        let change = change.map_err(|reason| waits.push(Wait::new(called(leaving), reason))).ok()?;
        if leads(leaving) {
            let to = self.listed().map(|member| member.id).max_by_key(|id| self.round.priority(*id))?;
            return Some(Step::Transfer { to, reason: "the leader is not listed" });
        }
        Some(Step::Change { change, name: called(leaving), reason: "it is not listed" })
    }

    /// Checks that the listed members can do without `leaving`. The error names the missing condition.
    fn check_rest(&self, leaving: &Member) -> Result<(), String> {
        let cluster = &self.round.view.cluster;
        let roles = |member: &Member| (member.id, member.is_learner);
        // Its files may be the last right ones. The removal of a voter that is down can only help a repair.
        let is_spare = !leaving.is_learner && self.round.runs(leaving);
        for (listed, member) in &self.entries {
            let name = listed.called();
            let Some(voter) = member.filter(|member| !member.is_learner) else {
                // The learner may have the place that this process needs.
                if leaving.is_learner {
                    continue;
                }
                return Err(format!("{name} votes"));
            };
            match self.round.descriptor(voter.id) {
                None => return Err(format!("{name} runs with --auto-join")),
                Some(_) if !self.has_list(voter) && !is_mutant!(OneListRemoves) => {
                    return Err(format!("{name} has the same list"));
                }
                Some((_, running)) if running.is_damaged && is_spare => {
                    return Err(format!("{name} is sound; 'stanchion ctl doctor' names its damage"));
                }
                Some((_, running))
                    if self.round.is_steady(voter.id)
                        && running.members.iter().map(roles).eq(cluster.members().map(roles)) => {}
                Some(_) => return Err(format!("{name} has been current for some seconds")),
            }
        }
        if !self.majority_has_list() && !is_mutant!(OneListRemoves) {
            return Err("a majority of the voters has the same list".to_owned());
        }
        Ok(())
    }
}
