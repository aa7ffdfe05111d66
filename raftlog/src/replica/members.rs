//! The addresses of the members, and the leader's rules for changes.

use std::collections::{BTreeMap, BTreeSet};

use stanchion_raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
use stanchion_raft::{ConfChange, Entry, RawNode, proto::is_local_thread, tracker::ProgressState};

use super::requests::Tag;
use crate::{DiskStorage, Error, Refusal, Result};

/// Addresses by ID. A removed member keeps an empty one, so that its ID is not used again.
pub(super) type Addresses = BTreeMap<u64, String>;

/// A change of the members. Repeating a change that has taken effect succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Adds a learner with this ID and address. It receives the log, and does not vote.
    Add(u64, String),
    /// Makes a learner a voter, if it has caught up.
    Promote(u64),
    /// Gives a member another address, if the quorum does not need it meanwhile.
    Move(u64, String),
    /// Removes a member, if a majority of the other voters follows the leader.
    Remove(u64),
}

pub(super) fn is_valid(id: u64, address: &str) -> bool {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte));
    let has_port = port.len() <= 5 && port.parse::<u16>().is_ok_and(|port| port > 0);
    id != 0 && !is_local_thread(id) && (1..=255).contains(&host.len()) && is_plain && has_port
}

/// Reads a list of the form `1=host:port,2=host:port`.
pub(super) fn parse(text: &[u8], allows_removed: bool) -> Result<Addresses> {
    let mut addresses = Addresses::new();
    for item in String::from_utf8_lossy(text).split(',').map(str::trim) {
        let (id, address) = item.split_once('=').unwrap_or_default();
        let id = id.parse().unwrap_or(0);
        let is_new = || is_valid(id, address) && addresses.values().all(|other| other != address);
        let fits = if address.is_empty() { allows_removed } else { is_new() };
        if !fits || addresses.insert(id, address.to_owned()).is_some() {
            let rule = "write ID=HOST:PORT, with an ID above 0, and use each ID and address once";
            return Err(Error::Settings(format!("the member {item:?} is invalid; {rule}")));
        }
    }
    Ok(addresses)
}

pub(super) fn print(addresses: &Addresses) -> String {
    addresses.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
}

/// As the leader, replaces a change that is refused or unnecessary with its result. The proposer finds that in the log.
pub(super) fn review(
    raft: &RawNode<DiskStorage>,
    addresses: &Addresses,
    restoring: &BTreeSet<u64>,
    entry: &mut Entry,
) {
    if entry.is_conf_change() && raft.is_leader() {
        let change = ConfChange::decode(entry.data.clone()).unwrap_or_default();
        let Some((address, tag)) = Tag::split(&change.context) else { return *entry = Entry::default() };
        let verdict = verdict(raft, addresses, restoring, &change, &String::from_utf8_lossy(address));
        *entry = verdict.map_or(change.to_entry(), |verdict| Entry::normal(tag.with_verdict(&verdict)));
    }
}

/// Decides about a change as the leader. Returns its result, or `None` if the change must be appended.
fn verdict(
    raft: &RawNode<DiskStorage>,
    addresses: &Addresses,
    restoring: &BTreeSet<u64>,
    &ConfChange { change_type: kind, node_id: id, id: needed, .. }: &ConfChange,
    address: &str,
) -> Option<Result<(), Refusal>> {
    let (status, mut voters, known) = (raft.status(), raft.conf_state().voters, addresses.get(&id));
    let follows = |id| {
        let peer = raft.peer(id).filter(|peer| peer.recent_active && peer.state == ProgressState::Replicate);
        id == status.id
            || peer.is_some_and(|peer| peer.match_index >= needed && peer.next > status.hard_state.commit)
    };
    let refuse = |refusal| Some(Err(refusal));
    match kind {
        _ if status.pending_conf_index > status.applied => return refuse(Refusal::ChangeInProgress),
        AddLearnerNode | UpdateNode if !is_valid(id, address) => return refuse(Refusal::InvalidMember),
        AddLearnerNode | UpdateNode if known.is_some_and(|known| known == address) => return Some(Ok(())),
        AddLearnerNode | UpdateNode if addresses.values().any(|it| it == address) => {
            return refuse(Refusal::InUse);
        }
        AddLearnerNode => return known.map(|_| Err(Refusal::InUse)),
        RemoveNode if known.is_some_and(String::is_empty) => return Some(Ok(())),
        _ if raft.peer(id).is_none() => return refuse(Refusal::NoMember),
        RemoveNode if voters == [id] => return refuse(Refusal::LastVoter),
        RemoveNode => voters.retain(|voter| *voter != id),
        UpdateNode if voters == [id] => return None,
        UpdateNode => {}
        AddNode if voters.contains(&id) => return Some(Ok(())),
        AddNode if !follows(id) || restoring.contains(&id) => return refuse(Refusal::Lagging),
        AddNode => voters.push(id),
    }
    let sound = voters.iter().filter(|voter| follows(**voter) && (kind, id) != (UpdateNode, **voter));
    (sound.count() <= voters.len() / 2).then_some(Err(Refusal::Lagging))
}
