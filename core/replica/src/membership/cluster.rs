//! Members of the cluster, removed members, and the rules for membership changes.
//!
//! Invariants: a removed id is never a member again. After a change that passed [`Cluster::check`], no two
//! members share a peer URL. Verdicts depend only on replicated state, so all members agree.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use stanchion_raft::{ConfChange, ConfChangeType};
use thiserror::Error;

use super::member::{ChangeContext, Member};

/// A committed membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a voter or learner.
    Add(Member),
    /// Promotes a learner to a voter.
    Promote(u64),
    /// Replaces the peer URLs.
    Update {
        /// Id of the member.
        id: u64,
        /// Complete list of new peer URLs.
        peer_urls: Vec<String>,
    },
    /// Removes a member permanently.
    Remove(u64),
}

impl Change {
    /// Reads the content of a log entry with a membership change. Returns raft's part of it, too.
    ///
    /// Joint changes (`ConfChangeV2`) are not supported, because etcd never proposes them.
    ///
    /// # Errors
    /// The content is invalid, or its context names another node than raft's part.
    pub fn read(entry: Bytes) -> Result<(ConfChange, Change), String> {
        let change = ConfChange::decode(entry).map_err(|e| e.to_string())?;
        let id = change.node_id;
        if change.change_type == ConfChangeType::RemoveNode {
            return Ok((change, Change::Remove(id)));
        }
        let wrong = |what: String| format!("membership change of node {id:x}: {what}");
        let ChangeContext { member, is_promote } =
            ChangeContext::from_json(&change.context).map_err(wrong)?;
        if member.id != id {
            return Err(wrong(format!("its context is of member {:x}", member.id)));
        }
        let meaning = match change.change_type {
            ConfChangeType::UpdateNode => Change::Update { id, peer_urls: member.peer_urls },
            _ if is_promote => Change::Promote(id),
            _ => Change::Add(member),
        };
        Ok((change, meaning))
    }

    /// Returns the change for raft. `request_id` identifies the proposal.
    #[must_use]
    pub fn to_raft(&self, request_id: u64) -> ConfChange {
        let id = self.id();
        let context = |member, is_promote| ChangeContext { member, is_promote }.to_json().into();
        let (kind, context) = match self.clone() {
            Change::Add(member) if member.is_learner => {
                (ConfChangeType::AddLearnerNode, context(member, false))
            }
            Change::Add(member) => (ConfChangeType::AddNode, context(member, false)),
            Change::Promote(_) => {
                (ConfChangeType::AddNode, context(Member { id, ..Member::default() }, true))
            }
            Change::Update { peer_urls, .. } => {
                (ConfChangeType::UpdateNode, context(Member { id, peer_urls, ..Member::default() }, false))
            }
            Change::Remove(_) => (ConfChangeType::RemoveNode, Bytes::new()),
        };
        ConfChange { id: request_id, context, ..ConfChange::new(kind, id) }
    }

    /// Name of the call of the API that makes such a change.
    #[must_use]
    pub fn call(&self) -> &'static str {
        match self {
            Change::Add(_) => "MemberAdd",
            Change::Promote(_) => "MemberPromote",
            Change::Update { .. } => "MemberUpdate",
            Change::Remove(_) => "MemberRemove",
        }
    }

    /// Id of the member.
    #[must_use]
    pub fn id(&self) -> u64 {
        match self {
            Change::Add(member) => member.id,
            Change::Promote(id) | Change::Remove(id) | Change::Update { id, .. } => *id,
        }
    }
}

/// Reason for a refused change. The entry still commits, without an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ChangeError {
    /// The id belonged to a removed member.
    #[error("membership: ID removed")]
    IdRemoved,
    /// The id belongs to a member.
    #[error("membership: ID exists")]
    IdExists,
    /// There is no member with this id.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member uses one of the URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// The member already votes.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The maximum number of learners is reached.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
}

/// Members at the applied entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
}

impl Cluster {
    /// Creates the membership from stored records.
    #[must_use]
    pub fn new(members: impl IntoIterator<Item = Member>, removed: impl IntoIterator<Item = u64>) -> Self {
        Self {
            members: members.into_iter().map(|member| (member.id, member)).collect(),
            removed: removed.into_iter().collect(),
        }
    }

    /// Members in ascending order of ids.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The member with this id.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Whether the id belonged to a removed member.
    #[must_use]
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Removed ids in ascending order.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// Voters in ascending order of ids.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| !member.is_learner)
    }

    /// Whether this number of voters is a majority.
    #[must_use]
    pub fn is_majority(&self, voters: usize) -> bool {
        voters > self.voters().count() / 2
    }

    /// Checks whether a change is valid.
    ///
    /// # Errors
    /// Reason for the refusal.
    pub fn check(&self, change: &Change, max_learners: usize) -> Result<(), ChangeError> {
        let id = change.id();
        if self.is_removed(id) {
            return Err(ChangeError::IdRemoved);
        }
        match (change, self.member(id)) {
            (Change::Add(_), Some(_)) => Err(ChangeError::IdExists),
            (Change::Add(member), None) => {
                self.check_urls(id, &member.peer_urls)?;
                let learners = self.members().filter(|m| m.is_learner).count();
                if member.is_learner && learners >= max_learners {
                    return Err(ChangeError::TooManyLearners);
                }
                Ok(())
            }
            (_, None) => Err(ChangeError::IdNotFound),
            (Change::Promote(_), Some(member)) if !member.is_learner => Err(ChangeError::NotLearner),
            (Change::Update { peer_urls, .. }, Some(_)) => self.check_urls(id, peer_urls),
            (Change::Promote(_) | Change::Remove(_), Some(_)) => Ok(()),
        }
    }

    fn check_urls(&self, id: u64, urls: &[String]) -> Result<(), ChangeError> {
        let taken =
            self.members().filter(|m| m.id != id).any(|m| m.peer_urls.iter().any(|url| urls.contains(url)));
        if taken { Err(ChangeError::PeerUrlExists) } else { Ok(()) }
    }

    /// Applies the change in the `data` of a log entry, unless the members refuse it.
    ///
    /// # Errors
    /// Those of [`Change::read`].
    pub(crate) fn replay(&mut self, data: &Bytes, max_learners: usize) -> Result<(), String> {
        let (_, change) = Change::read(data.clone())?;
        if self.check(&change, max_learners).is_ok() {
            self.apply(&change);
        }
        Ok(())
    }

    /// Applies a checked change. Applying it again during a replay of the log has no effect.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Add(member) => {
                self.members.insert(member.id, member.clone());
            }
            Change::Promote(id) => {
                if let Some(member) = self.members.get_mut(id) {
                    member.is_learner = false;
                }
            }
            Change::Update { id, peer_urls } => {
                if let Some(member) = self.members.get_mut(id) {
                    member.peer_urls.clone_from(peer_urls);
                }
            }
            Change::Remove(id) => {
                self.members.remove(id);
                self.removed.insert(*id);
            }
        }
    }

    /// Stores the published name and client URLs of a member. Returns whether anything changed. Unknown ids
    /// are ignored.
    pub fn publish(&mut self, id: u64, name: &str, client_urls: &[String]) -> bool {
        let Some(member) = self.members.get_mut(&id) else { return false };
        let changed = member.name != name || member.client_urls != client_urls;
        name.clone_into(&mut member.name);
        member.client_urls = client_urls.to_vec();
        changed
    }
}

/// Checks before a change is proposed (`--strict-reconfig-check`).
impl Cluster {
    /// Whether enough started voters remain after adding a voter.
    #[must_use]
    pub fn is_ready_to_add_voter(&self) -> bool {
        let (voters, started) = self.count_voters(None);
        // A single started voter may always grow to two. Otherwise a cluster could never leave size one.
        (voters == 1 && started == 1) || started > voters.div_ceil(2)
    }

    /// Whether enough started voters remain after removing this member.
    #[must_use]
    pub fn is_ready_to_remove(&self, id: u64) -> bool {
        if self.member(id).is_some_and(|member| member.is_learner) {
            return true;
        }
        let (voters, started) = self.count_voters(Some(id));
        voters > 0 && started > voters / 2
    }

    /// Whether enough started voters remain after promoting a learner.
    #[must_use]
    pub fn is_ready_to_promote(&self) -> bool {
        let (voters, started) = self.count_voters(None);
        started + 1 > voters.div_ceil(2)
    }

    fn count_voters(&self, without: Option<u64>) -> (usize, usize) {
        let voters = || self.voters().filter(|member| Some(member.id) != without);
        (voters().count(), voters().filter(|member| member.is_started()).count())
    }
}
