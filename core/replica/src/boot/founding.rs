//! Creates new members: their ids and the first entries of their log.

use bytes::Bytes;
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_wal::{Entry, EntryRef, HardState, Wal};

use super::BootError;
use crate::membership::{ChangeContext, Member, bootstrap_member_id, cluster_id};

/// Ids of a member. They are written into its log at creation and never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Id of the member.
    pub member_id: u64,
    /// Id of the cluster.
    pub cluster_id: u64,
}

/// Parameters of a new cluster. All initial members start with the same token and member list.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NewCluster {
    /// Token that separates clusters with equal addresses.
    pub token: String,
    /// Name and peer URLs of each initial member.
    pub members: Vec<(String, Vec<String>)>,
    /// Name of the member that starts here.
    pub name: String,
}

impl NewCluster {
    /// Initial members with their ids, in ascending order.
    pub(super) fn members(&self) -> Vec<Member> {
        let member = |(name, peer_urls): &(String, Vec<String>)| Member {
            id: bootstrap_member_id(peer_urls, &self.token),
            name: name.clone(),
            peer_urls: peer_urls.clone(),
            ..Member::default()
        };
        let mut members: Vec<Member> = self.members.iter().map(member).collect();
        members.sort_unstable_by_key(|member| member.id);
        members
    }

    /// Derives the ids of this member and its cluster.
    ///
    /// # Errors
    /// [`BootError::NotAmongMembers`], [`BootError::EqualIds`].
    pub fn identity(&self) -> Result<Identity, BootError> {
        let members = self.members();
        if let Some(pair) = members.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(BootError::EqualIds { id: pair[0].id });
        }
        let own = members.iter().find(|member| member.name == self.name);
        let member_id = own.ok_or_else(|| BootError::NotAmongMembers { name: self.name.clone() })?.id;
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        Ok(Identity { member_id, cluster_id: cluster_id(&ids) })
    }
}

/// How a member without a log begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// As an initial member of a new cluster.
    New(NewCluster),
    /// As a new member of a running cluster, which has assigned the ids. The log begins empty, and the leader
    /// sends the data.
    Join(Identity),
}

impl Bootstrap {
    pub(super) fn identity(&self) -> Result<Identity, BootError> {
        match self {
            Bootstrap::New(cluster) => cluster.identity(),
            Bootstrap::Join(identity) => Ok(*identity),
        }
    }

    /// Writes the first entries.
    pub(super) fn found(&self, wal: &mut Wal) -> Result<(HardState, Vec<Entry>), BootError> {
        match self {
            Bootstrap::New(cluster) => bootstrap(wal, cluster),
            Bootstrap::Join(_) => Ok((HardState::default(), Vec::new())),
        }
    }
}

/// Writes one committed membership change per initial member into an empty log, in ascending order of ids. All initial
/// members write the same entries.
pub(super) fn bootstrap(
    wal: &mut Wal,
    new_cluster: &NewCluster,
) -> Result<(HardState, Vec<Entry>), BootError> {
    let add = |member: Member| {
        let id = member.id;
        let context = ChangeContext { member, is_promote: false }.to_json().into();
        ConfChange { context, ..ConfChange::new(ConfChangeType::AddNode, id) }
    };
    let changes: Vec<ConfChange> = new_cluster.members().into_iter().map(add).collect();
    let hard_state = HardState { term: 1, vote: 0, commit: changes.len() as u64 };
    Ok((hard_state, append_changes(wal, &hard_state, &changes)?))
}

/// Kind of log entries with a membership change.
pub(crate) const ENTRY_CONF_CHANGE: u8 = 1;

/// Appends membership changes to the log. They end at the commit index of `hard_state`.
pub(crate) fn append_changes(
    wal: &mut Wal,
    hard_state: &HardState,
    changes: &[ConfChange],
) -> Result<Vec<Entry>, BootError> {
    let first = hard_state.commit + 1 - changes.len() as u64;
    let entry = |(change, index): (&ConfChange, u64)| Entry {
        index,
        term: hard_state.term,
        kind: ENTRY_CONF_CHANGE,
        data: change.encode().into(),
        encoded: Bytes::new(),
    };
    let entries: Vec<Entry> = changes.iter().zip(first..).map(entry).collect();
    let refs: Vec<EntryRef<'_>> =
        entries.iter().map(|e| EntryRef::new(e.index, e.term, e.kind, &e.data)).collect();
    wal.append(hard_state, &refs)?;
    // The start records the end of the log as durable, also without changes.
    wal.sync()?;
    Ok(entries)
}
