//! Decides the steps of a member's replacement, from the member list and evidence about the members.
//!
//! The plan depends only on the current state, so the same request continues after an interruption.

use std::collections::BTreeSet;

use thiserror::Error;

use super::Member;
use crate::corruption::Compared;

/// A request to replace a member.
#[derive(Clone, Copy, Debug)]
pub struct Replacement<'a> {
    /// Name or hexadecimal id of the old member.
    pub old: &'a str,
    /// Name of the new member.
    pub name: &'a str,
    /// Peer URLs of the new member.
    pub peer_urls: &'a [String],
}

/// Observations about the members.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// Members that answer, or are connected to one that answers.
    pub running: Vec<u64>,
    /// Members with the alarm `CORRUPT`.
    pub alarmed: Vec<u64>,
    /// Comparison of the members' data.
    pub data: Compared,
}

/// The remaining steps of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Remove `old`, then add the new member. It needs the peer URL or the learner's place of `old`, or must not copy its data.
    RemoveFirst {
        /// Id of the old member.
        old: u64,
    },
    /// Add the new member, and remove `old` when the new one votes.
    AddFirst {
        /// Id of the old member.
        old: u64,
        /// Whether it runs. Otherwise it may be removed first, if the cluster accepts no member while it is missing.
        runs: bool,
    },
    /// Wait for the new member, which is already added. Then remove `old`.
    Continue {
        /// Id of the new member.
        new: u64,
        /// Id of the old member, unless it is removed.
        old: Option<u64>,
    },
}

impl Plan {
    /// Returns the id of the old member, unless it is removed.
    #[must_use]
    pub fn old(self) -> Option<u64> {
        match self {
            Plan::RemoveFirst { old } | Plan::AddFirst { old, .. } => Some(old),
            Plan::Continue { old, .. } => old,
        }
    }
}

/// Reason why a replacement does not begin.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReplacementError {
    /// The old member does not exist, and neither does the new one.
    #[error("no member has the name or id {0}; see 'member list'")]
    Unknown(String),
    /// Several members have the name of the old one.
    #[error("several members have the name {0}; give the id of the old one")]
    Ambiguous(String),
    /// A third member has the new name.
    #[error("the member {id:x} has the name {name}; give the new member another one")]
    NameTaken {
        /// The name.
        name: String,
        /// Id of the third member.
        id: u64,
    },
    /// A third member has one of the new URLs.
    #[error("the member {0} has one of these peer URLs; give those of the new member")]
    UrlTaken(String),
    /// A member serves clients at one of the new URLs.
    #[error("{0} has this address as its client URL; give the peer URL, whose port is 2380 by default")]
    ClientUrl(String),
    /// `--initial-cluster` cannot contain the new name, so the new member could not start.
    #[error("the new name must not be empty, and must contain neither ',' nor '='")]
    UnusableName,
    /// The new member votes, but so would any third member whose name and URLs were given by mistake.
    #[error(
        "{name} is already a voting member. If an interrupted replacement has added it, finish with: member remove {old:x}"
    )]
    AlreadyVotes {
        /// Name of the new member.
        name: String,
        /// Id of the old member.
        old: u64,
    },
    /// A repetition would take the new learner for the successor of a voter.
    #[error(
        "the old member is a learner next to an even number of voters, like the new member of an interrupted replacement. \
         Run 'member remove {old:x}' and 'member add {name} --learner --peer-urls={urls}', and start it without data. \
         Repeat this command only if it shall vote"
    )]
    UnclearRole {
        /// Id of the old member.
        old: u64,
        /// Name of the new member.
        name: String,
        /// Its peer URLs, separated by commas.
        urls: String,
    },
    /// The old member works at the new URLs.
    #[error("{0} runs at these peer URLs; stop it first, or give the URLs of another machine")]
    StillRuns(String),
    /// The new member could copy wrong data.
    #[error("the data of {0} differs from that of the majority; replace this member first")]
    OtherIsDamaged(String),
    /// The old member could have the only correct data.
    #[error("the data of the members differs, and no majority can decide; see 'doctor'")]
    NoMajority,
}

impl Replacement<'_> {
    /// Returns the remaining steps.
    ///
    /// # Errors
    /// The request could remove another member than the intended one, or spread wrong data.
    pub fn plan(&self, members: &[Member], evidence: &Evidence) -> Result<Plan, ReplacementError> {
        if self.name.is_empty() || self.name.contains([',', '=']) {
            return Err(ReplacementError::UnusableName);
        }
        let overlaps = |urls: &[String]| overlap(urls, self.peer_urls);
        if let Some(member) = members.iter().find(|member| overlaps(&member.client_urls)) {
            return Err(ReplacementError::ClientUrl(called(member)));
        }
        let shares_url = |member: &&Member| overlaps(&member.peer_urls);
        let new = members.iter().find(|member| self.is_new(member, members));
        let others = || members.iter().filter(|member| new.is_none_or(|new| new.id != member.id));
        let mut named = others().filter(|member| self.is_old(member));
        let old = named.next();
        if named.next().is_some() {
            return Err(ReplacementError::Ambiguous(self.old.to_owned()));
        }
        let third = || others().filter(|member| old.is_none_or(|old| old.id != member.id));
        if let Some(member) = third().find(shares_url) {
            return Err(ReplacementError::UrlTaken(called(member)));
        }
        if let Some(member) = third().find(|member| member.name == self.name) {
            return Err(ReplacementError::NameTaken { name: self.name.to_owned(), id: member.id });
        }
        // A learner that has lost its disk or has wrong data looks like the new member, but must begin again.
        let is_spent = |new: &Member| {
            !evidence.running.contains(&new.id)
                || matches!(&evidence.data, Compared::Minority(damaged) if damaged.contains(&new.id))
        };
        let (old, new) = match (old, new) {
            (None, Some(new)) if self.is_old(new) && is_spent(new) => (Some(new), None),
            found => found,
        };
        let is_damaged = is_damaged(old, members, evidence)?;
        match (old, new) {
            (None, None) => Err(ReplacementError::Unknown(self.old.to_owned())),
            (Some(old), Some(new)) if !new.is_learner => {
                Err(ReplacementError::AlreadyVotes { name: called(new), old: old.id })
            }
            (_, Some(new)) => Ok(Plan::Continue { new: new.id, old: old.map(|old| old.id) }),
            (Some(old), None) if is_damaged => Ok(Plan::RemoveFirst { old: old.id }),
            (Some(old), None) => match (shares_url(&old), evidence.running.contains(&old.id)) {
                (true, true) => Err(ReplacementError::StillRuns(called(old))),
                (false, runs) if !old.is_learner => Ok(Plan::AddFirst { old: old.id, runs }),
                _ => Ok(Plan::RemoveFirst { old: old.id }),
            },
        }
    }

    /// Returns whether the new member becomes a voter. It takes the role of the old one.
    ///
    /// The cluster does not record the role of a removed member. The new one then votes only next to an even number of voters,
    /// where it does not raise the quorum.
    ///
    /// # Errors
    /// [`ReplacementError::UnclearRole`] if this rule would give a vote to the successor of a learner.
    pub fn promotes(&self, plan: Plan, members: &[Member]) -> Result<bool, ReplacementError> {
        let lacks_voter = members.iter().filter(|member| !member.is_learner).count() % 2 == 0;
        match members.iter().find(|member| Some(member.id) == plan.old()) {
            Some(old) if old.is_learner && lacks_voter => Err(ReplacementError::UnclearRole {
                old: old.id,
                name: self.name.to_owned(),
                urls: self.peer_urls.join(","),
            }),
            Some(old) => Ok(!old.is_learner),
            None => Ok(lacks_voter),
        }
    }

    /// Plans for a process without a log. It replaces the member that has one of its URLs, or else its name. Returns `None`
    /// without such a member.
    ///
    /// # Errors
    /// Those of [`plan`](Self::plan), and [`ReplacementError::NameTaken`] if another running member has the name.
    pub fn of_former_self(
        name: &str,
        peer_urls: &[String],
        members: &[Member],
        evidence: &Evidence,
    ) -> Result<Option<Plan>, ReplacementError> {
        let (here, elsewhere): (Vec<&Member>, Vec<&Member>) =
            members.iter().partition(|member| overlap(&member.peer_urls, peer_urls));
        let (namesakes, others): (Vec<&Member>, Vec<&Member>) =
            elsewhere.into_iter().partition(|member| member.name == name);
        if let Some(member) = namesakes.iter().find(|member| evidence.running.contains(&member.id)) {
            return Err(ReplacementError::NameTaken { name: name.to_owned(), id: member.id });
        }
        let Some(old) = here.first().or(namesakes.first()) else { return Ok(None) };
        // Further namesakes are left from an interrupted move, and do not run.
        let relevant: Vec<Member> = others.into_iter().chain([*old]).cloned().collect();
        Replacement { old: &format!("{:x}", old.id), name, peer_urls }.plan(&relevant, evidence).map(Some)
    }

    fn is_old(&self, member: &Member) -> bool {
        !self.old.is_empty() && member.name == self.old || self.has_old_id(member)
    }

    fn has_old_id(&self, member: &Member) -> bool {
        u64::from_str_radix(self.old, 16) == Ok(member.id)
    }

    /// Whether an earlier attempt may have added this member. It has no name until it starts.
    fn is_new(&self, member: &Member, members: &[Member]) -> bool {
        let fits = normal(&member.peer_urls) == normal(self.peer_urls)
            && (member.name.is_empty() || member.name == self.name);
        // With one name for both members, a voter is the old one, unless another member has this name too.
        let is_only_old =
            self.is_old(member) && members.iter().filter(|other| self.is_old(other)).count() == 1;
        fits && !self.has_old_id(member) && (member.is_learner || !is_only_old)
    }
}

/// Whether the old member has wrong data. An alarm counts only if the hashes do not contradict it.
fn is_damaged(
    old: Option<&Member>,
    members: &[Member],
    evidence: &Evidence,
) -> Result<bool, ReplacementError> {
    let is_among = |ids: &[u64]| old.is_some_and(|old| ids.contains(&old.id));
    match &evidence.data {
        Compared::Same | Compared::Incomplete => Ok(is_among(&evidence.alarmed)),
        Compared::Minority(damaged) if is_among(damaged) => Ok(true),
        Compared::Minority(damaged) => {
            let names = members.iter().filter(|member| damaged.contains(&member.id)).map(called);
            Err(ReplacementError::OtherIsDamaged(names.collect::<Vec<_>>().join(" and ")))
        }
        Compared::NoMajority => Err(ReplacementError::NoMajority),
    }
}

/// The name of a member, or its id if it has not started.
pub(crate) fn called(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

/// Whether two members would listen on the same port.
pub(super) fn overlap(urls: &[String], others: &[String]) -> bool {
    !addresses(urls).is_disjoint(&addresses(others))
}

pub(super) fn normal(urls: &[String]) -> BTreeSet<String> {
    urls.iter().map(|url| url.trim_end_matches('/').to_lowercase()).collect()
}

/// Returns the URLs without their schemes. Two members cannot listen on one port, even if only one of them uses TLS.
fn addresses(urls: &[String]) -> BTreeSet<String> {
    normal(urls).iter().map(|url| stanchion_api::url::split_scheme(url).1.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::Plan::{AddFirst, Continue, RemoveFirst};
    use super::ReplacementError as Refused;
    use super::*;

    fn member(id: u64, name: &str, is_learner: bool) -> Member {
        let peer_urls = vec![format!("http://h{id}:2380")];
        Member { id, name: name.to_owned(), peer_urls, is_learner, ..Member::default() }
    }

    fn running(running: &[u64]) -> Evidence {
        Evidence { running: running.to_vec(), alarmed: Vec::new(), data: Compared::Incomplete }
    }

    /// Plans in a cluster of the voters x, y and z with the ids 1 to 3, and of `fourth`.
    fn plan(
        (old, name, host): (&str, &str, u64),
        fourth: Option<Member>,
        evidence: &Evidence,
    ) -> Result<Plan, Refused> {
        let voters = [member(1, "x", false), member(2, "y", false), member(3, "z", false)];
        let members: Vec<Member> = voters.into_iter().chain(fourth).collect();
        Replacement { old, name, peer_urls: &[format!("http://H{host}:2380/")] }.plan(&members, evidence)
    }

    #[test]
    fn the_old_member_stays_as_long_as_it_can_help() {
        let (all, lost) = (running(&[1, 2, 3]), running(&[1, 2]));
        assert_eq!(plan(("z", "w", 4), None, &all), Ok(AddFirst { old: 3, runs: true }));
        assert_eq!(plan(("03", "z", 4), None, &lost), Ok(AddFirst { old: 3, runs: false }));
        for request in [("z", "z", 3), ("3", "z", 3), ("z", "w", 3)] {
            assert_eq!(plan(request, None, &lost), Ok(RemoveFirst { old: 3 }), "{request:?}");
            assert_eq!(plan(request, None, &all), Err(Refused::StillRuns("z".to_owned())), "{request:?}");
        }
    }

    #[test]
    fn an_interrupted_replacement_never_takes_the_new_member_for_the_old_one() {
        let all = running(&[1, 2, 3, 4]);
        for name in ["", "z"] {
            let learner = Some(member(4, name, true));
            assert_eq!(plan(("z", "z", 4), learner, &all), Ok(Continue { new: 4, old: Some(3) }));
        }
        let learner = || Some(member(4, "w", true));
        assert_eq!(plan(("w", "w", 4), learner(), &all), Ok(Continue { new: 4, old: None }));
        assert_eq!(plan(("w", "w", 4), learner(), &running(&[1, 2, 3])), Ok(RemoveFirst { old: 4 }));
        let voter = |name| Some(member(4, name, false));
        assert_eq!(plan(("gone", "w", 4), voter("w"), &all), Ok(Continue { new: 4, old: None }));
        let finish = Refused::AlreadyVotes { name: "z".to_owned(), old: 3 };
        assert_eq!(plan(("z", "z", 4), voter("z"), &all), Err(finish));
    }

    #[test]
    fn only_the_successor_of_a_voter_is_promoted() {
        // The voters m1, m2 and so on, and perhaps a learner with the id 9.
        let promotes =
            |voters: u64, learner: Option<&str>, (old, name, host): (&str, &str, u64), runs: &[u64]| {
                let voters = (1..=voters).map(|id| member(id, &format!("m{id}"), false));
                let members: Vec<Member> = voters.chain(learner.map(|name| member(9, name, true))).collect();
                let request = Replacement { old, name, peer_urls: &[format!("http://h{host}:2380")] };
                request.promotes(request.plan(&members, &running(runs))?, &members)
            };
        for request in [("t", "t", 9), ("t", "u", 9), ("9", "t", 9), ("t", "t", 8), ("t", "u", 8)] {
            for voters in [1, 3, 5] {
                assert_eq!(promotes(voters, Some("t"), request, &[1]), Ok(false), "{request:?}");
            }
            let refused = promotes(2, Some("t"), request, &[1]);
            assert!(matches!(refused, Err(Refused::UnclearRole { old: 9, .. })), "{request:?}: {refused:?}");
        }
        // The old member is removed, and the new one has not started, or runs.
        for (learner, old) in [("", "t"), ("t", "t"), ("", "gone"), ("t", "gone")] {
            for (voters, expected) in [(1, false), (2, true), (3, false), (4, true), (5, false)] {
                assert_eq!(promotes(voters, Some(learner), (old, "t", 9), &[1, 9]), Ok(expected), "{voters}");
            }
        }
        for voters in 1..=5 {
            for learner in [None, Some(""), Some("t")] {
                assert_eq!(promotes(voters, learner, ("m1", "t", 9), &[1, 9]), Ok(true), "{voters}");
            }
        }
    }

    #[test]
    fn a_learner_gives_way_to_its_successor() {
        let (all, learner) = (running(&[1, 2, 3, 4]), || Some(member(4, "w", true)));
        assert_eq!(plan(("w", "v", 5), learner(), &all), Ok(RemoveFirst { old: 4 }));
        let differs = Evidence { data: Compared::Minority(vec![4]), ..all };
        assert_eq!(plan(("w", "w", 4), learner(), &differs), Ok(RemoveFirst { old: 4 }));
    }

    #[test]
    fn mistaken_names_and_addresses_remove_nobody() {
        let all = running(&[1, 2, 3, 4]);
        for (request, fourth, refusal) in [
            (("z", "w", 2), None, Refused::UrlTaken("y".to_owned())),
            (("z", "y", 2), None, Refused::AlreadyVotes { name: "y".to_owned(), old: 3 }),
            (("z", "y", 4), None, Refused::NameTaken { name: "y".to_owned(), id: 2 }),
            (("z", "w", 4), Some(member(4, "v", true)), Refused::UrlTaken("v".to_owned())),
            (("z", "w", 5), Some(member(4, "z", false)), Refused::Ambiguous("z".to_owned())),
            (("", "w", 5), Some(member(4, "", true)), Refused::Unknown(String::new())),
        ] {
            assert_eq!(plan(request, fourth, &all), Err(refusal), "{request:?}");
        }
    }

    #[test]
    fn no_member_is_removed_for_one_that_cannot_start() {
        let members = [(1, "x"), (2, "y"), (3, "z")].map(|(id, name)| Member {
            client_urls: vec![format!("https://h{id}:2379")],
            ..member(id, name, false)
        });
        for (name, url, refusal) in [
            ("w", "http://h2:2379", Refused::ClientUrl("y".to_owned())),
            ("z", "https://h3:2379", Refused::ClientUrl("z".to_owned())),
            ("w", "https://h2:2380", Refused::UrlTaken("y".to_owned())),
            ("", "http://h3:2380", Refused::UnusableName),
            ("v,w", "http://h3:2380", Refused::UnusableName),
            ("v=w", "http://h3:2380", Refused::UnusableName),
        ] {
            let request = Replacement { old: "z", name, peer_urls: &[url.to_owned()] };
            assert_eq!(request.plan(&members, &running(&[1, 2])), Err(refusal), "{request:?}");
        }
    }

    #[test]
    fn hashes_count_more_than_alarms() {
        let with = |data| Evidence { alarmed: vec![3], data, ..running(&[1, 2, 3]) };
        assert_eq!(plan(("z", "z", 3), None, &with(Compared::Incomplete)), Ok(RemoveFirst { old: 3 }));
        let first_is_damaged = with(Compared::Minority(vec![1]));
        assert_eq!(plan(("x", "w", 4), None, &first_is_damaged), Ok(RemoveFirst { old: 1 }));
        assert_eq!(
            plan(("z", "w", 4), None, &first_is_damaged),
            Err(Refused::OtherIsDamaged("x".to_owned()))
        );
        assert_eq!(plan(("z", "w", 4), None, &with(Compared::NoMajority)), Err(Refused::NoMajority));
    }
}
