//! The descriptor that a process shows on its peer port, and the answers that it gets in one round.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{List, Wait};
use crate::membership::replacement::overlap;
use crate::membership::{Cluster, Member};

/// Maximum size of a descriptor in bytes. Each removed member adds 21.
const SIZE_MAX: usize = 1 << 20;

/// State of a process with `--auto-join` or `--leader-priority`. Other releases read it, so fields may only be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
    /// `None` without `--auto-join`, and while the list cannot be read.
    pub(super) list: Option<List>,
    pub(super) state: State,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Empty(Empty),
    Running(Running),
}

/// A process without a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Empty {
    /// The id that it takes if a cluster adds it. Each process has another one.
    pub(super) id: u64,
    /// The ids that it may still take in the new clusters to which it has agreed.
    pub(super) founder_ids: Vec<u64>,
    /// Id of the new cluster to which it has agreed in its last round.
    pub(super) agreed: Option<u64>,
    /// Why it does not agree to a new cluster although all others may be empty.
    pub(super) obstacle: Option<String>,
}

/// A process with a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    pub(super) members: Vec<Member>,
    pub(super) removed: Vec<u64>,
    /// See [`View::is_current`](super::View::is_current).
    pub(super) is_current: bool,
    /// Number of its last rounds in which it was current.
    pub(super) current_rounds: u32,
    pub(super) priority: u32,
    pub(super) waits: Vec<Wait>,
    /// See [`LogState::Founding`](crate::consensus::LogState::Founding).
    #[serde(default)]
    pub(super) is_founding: bool,
    /// The revision of its store.
    #[serde(default)]
    pub(super) revision: i64,
    /// Number of its keys.
    #[serde(default)]
    pub(super) keys: u64,
    /// Bytes of its database that are in use.
    #[serde(default)]
    pub(super) in_use: u64,
    /// The [sides](Self::side) that the operator has removed.
    #[serde(default)]
    pub(super) removed_sides: Vec<u64>,
    /// Whether it yields to a rival.
    #[serde(default)]
    pub(super) yields: bool,
    /// See [`View::is_damaged`](super::View::is_damaged).
    #[serde(default)]
    pub(super) is_damaged: bool,
    /// See [`View::is_disputed`](super::View::is_disputed).
    #[serde(default)]
    pub(super) is_disputed: bool,
    /// See [`View::suspends_priorities`](super::View::suspends_priorities).
    #[serde(default)]
    pub(super) suspends_priorities: bool,
    /// The other members to which its raft has no connection, or that answer none of its pings.
    #[serde(default)]
    pub(super) unconnected: Vec<u64>,
}

impl Running {
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// Whether the id is or was that of a member.
    pub(super) fn knows(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id) || self.removed.contains(&id)
    }

    /// Whether each of the two has removed a member of the other one, as after `--force-new-cluster`. No single log has both states.
    pub(super) fn contradicts(&self, other: &Running) -> bool {
        let has_removed =
            |a: &Running, b: &Running| b.members.iter().any(|member| a.removed.contains(&member.id));
        has_removed(self, other) && has_removed(other, self)
    }

    /// An id for the cluster with its voters. The two sides of a fork have one cluster id, and differ in this one.
    pub(super) fn side(&self) -> u64 {
        let ids: Vec<u64> = self.voters().map(|voter| voter.id).chain([self.cluster_id]).collect();
        crate::membership::cluster_id(&ids)
    }
}

impl Descriptor {
    /// Encodes the descriptor for the peer port.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a descriptor has a JSON form")
    }

    /// The same descriptor after the election of the first leader.
    pub(crate) fn after_founding(mut self) -> Descriptor {
        if let State::Running(running) = &mut self.state {
            running.is_founding = false;
        }
        self
    }

    pub(super) fn empty(&self) -> Option<&Empty> {
        if let State::Empty(empty) = &self.state { Some(empty) } else { None }
    }

    pub(super) fn running(&self) -> Option<&Running> {
        if let State::Running(running) = &self.state { Some(running) } else { None }
    }

    pub(super) fn has_list(&self, list: &List) -> bool {
        self.list.as_ref().is_some_and(|own| own.agrees_with(list))
    }
}

/// Result of a request for a descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The descriptor.
    Descriptor(Box<Descriptor>),
    /// A member without a descriptor: etcd, or Stanchion without both flags.
    Plain,
    /// No usable answer, with the cause.
    Silent(String),
}

impl Answer {
    /// Decodes the body of a response.
    #[must_use]
    pub fn from_json(bytes: &[u8]) -> Answer {
        if bytes.len() > SIZE_MAX {
            return Answer::Silent(format!("its answer has {} bytes", bytes.len()));
        }
        match serde_json::from_slice(bytes) {
            Ok(descriptor) => Answer::Descriptor(descriptor),
            Err(error) => Answer::Silent(format!("its answer cannot be read: {error}")),
        }
    }
}

/// The members according to a process without a descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The id of its cluster.
    pub cluster_id: u64,
    /// Its members.
    pub members: Cluster,
    /// Whether it has passed a read barrier in this round, before it has listed them.
    pub is_current: bool,
}

/// The answers of one round, by URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers(BTreeMap<String, Answer>, BTreeMap<String, Membership>);

impl FromIterator<(String, Answer)> for Answers {
    fn from_iter<I: IntoIterator<Item = (String, Answer)>>(answers: I) -> Answers {
        Answers(answers.into_iter().collect(), BTreeMap::new())
    }
}

impl Answers {
    /// The URLs of the members without a descriptor.
    pub fn plain_urls(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter(|(_, answer)| **answer == Answer::Plain).map(|(url, _)| url)
    }

    /// Whether a current member has this list, so that it would add a listed process without a log.
    pub(crate) fn has_member_with(&self, list: &List) -> bool {
        let mut listing = self.0.values().filter_map(descriptor).filter(|it| it.has_list(list));
        listing.any(|it| it.running().is_some_and(|running| running.is_current))
    }

    /// Adds the membership according to one of the [`plain_urls`](Self::plain_urls).
    pub fn add_membership(&mut self, url: String, membership: Membership) {
        self.1.insert(url, membership);
    }

    pub(super) fn memberships(&self) -> &BTreeMap<String, Membership> {
        &self.1
    }

    /// The answers at `urls`, and the descriptors at other URLs that have this list.
    pub(super) fn concerning(&self, urls: &BTreeSet<String>, list: &List) -> Answers {
        let mut answers = self.clone();
        answers.0.retain(|url, it| urls.contains(url) || descriptor(it).is_some_and(|it| it.has_list(list)));
        answers.1.retain(|url, _| urls.contains(url));
        answers
    }

    fn at<'a>(&'a self, urls: &[String]) -> impl Iterator<Item = &'a Answer> {
        urls.iter().filter_map(|url| self.0.get(url))
    }

    /// The descriptor of the process that has these URLs. An outdated DNS record may lead to another process.
    pub(super) fn descriptor_at(&self, urls: &[String]) -> Option<&Descriptor> {
        self.at(urls).filter_map(descriptor).find(|descriptor| overlap(&descriptor.peer_urls, urls))
    }

    pub(super) fn is_plain(&self, urls: &[String]) -> bool {
        self.at(urls).any(|answer| *answer == Answer::Plain)
    }

    /// Whether one of the URLs was asked, and none has led to this member.
    pub(super) fn misses(&self, urls: &[String], member_id: u64) -> bool {
        let mut found = self.at(urls).filter_map(descriptor).filter_map(Descriptor::running);
        self.at(urls).next().is_some() && !found.any(|running| running.member_id == member_id)
    }

    /// The processes that have a log.
    pub(super) fn running(&self) -> impl Iterator<Item = (&Descriptor, &Running)> {
        self.0
            .values()
            .filter_map(descriptor)
            .filter_map(|descriptor| Some((descriptor, descriptor.running()?)))
    }

    /// Says why [`descriptor_at`](Self::descriptor_at) finds nothing.
    pub(super) fn absence(&self, urls: &[String]) -> String {
        match self.at(urls).next() {
            _ if self.is_plain(urls) => "it runs without --auto-join".to_owned(),
            Some(Answer::Descriptor(other)) => format!("{} answers at its URL", other.name),
            Some(Answer::Silent(cause)) => format!("it does not answer ({cause})"),
            Some(Answer::Plain) | None => "it does not answer".to_owned(),
        }
    }
}

fn descriptor(answer: &Answer) -> Option<&Descriptor> {
    if let Answer::Descriptor(descriptor) = answer { Some(descriptor) } else { None }
}
