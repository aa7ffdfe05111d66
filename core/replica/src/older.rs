//! Reads the member list from directories that etcd 3.5 or an older release wrote last.
//!
//! etcd 3.5 keeps its members in the v2 store: in the newest snapshot file, and in the log entries after it.
//! Many of its releases never update existing records in the database's `members` bucket. The bucket may
//! therefore show a promoted member as a learner, or old URLs and names. This module reads the v2 store and
//! follows the log up to the database's applied index. `boot` decides when that is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;
use stanchion_api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_snap::Snapshotter;
use stanchion_wal::{ENTRY_NORMAL, Entry, SnapshotMark};

use crate::apply::{Request, Undecodable, v2};
use crate::boot::ENTRY_CONF_CHANGE;
use crate::membership::{Cluster, Member};

/// A node of the v2 store.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(default)]
    value: String,
    #[serde(default)]
    children: Option<BTreeMap<String, Node>>,
}

impl Node {
    fn child(&self, name: &str) -> Option<&Node> {
        self.children.as_ref()?.get(name)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.children.iter().flatten().map(|(name, node)| (name.as_str(), node))
    }
}

#[derive(Deserialize)]
struct Store {
    #[serde(rename = "Root")]
    root: Node,
}

/// Reasons for an unreadable v2 store.
#[derive(Debug, thiserror::Error)]
pub enum OlderError {
    /// The snapshot file cannot be read.
    #[error(transparent)]
    File(#[from] stanchion_snap::Error),
    /// The snapshot file does not contain a valid v2 store.
    #[error("the snapshot's v2 store cannot be read: {0}")]
    Store(String),
    /// A later log entry cannot be read.
    #[error("log entry {index} has an unreadable membership change: {what}")]
    Entry {
        /// Index of the entry.
        index: u64,
        /// Cause.
        what: String,
    },
}

/// Reads the members from the v2 store in a snapshot file.
///
/// # Errors
/// [`OlderError`].
pub fn members_of_snapshot(data: &[u8]) -> Result<Cluster, OlderError> {
    let store: Store = serde_json::from_slice(data).map_err(invalid)?;
    let empty = Node::default();
    let top = store.root.child("0").unwrap_or(&empty);
    let entries = |name| top.child(name).unwrap_or(&empty).entries();
    let members = entries("members").map(|(id, node)| read_member(id, node));
    let removed = entries("removed_members").map(|(id, _)| read_id(id));
    Ok(Cluster::new(members.collect::<Result<Vec<_>, _>>()?, removed.collect::<Result<Vec<_>, _>>()?))
}

/// Members at a snapshot record of the log. The list is empty before the first record. `None` if the record's
/// snapshot file is missing; then only the database knows the members.
///
/// # Errors
/// [`OlderError`].
pub fn members_at(snapshots: &Snapshotter, mark: &SnapshotMark) -> Result<Option<Cluster>, OlderError> {
    if mark.index == 0 {
        return Ok(Some(Cluster::default()));
    }
    let (found, _) = snapshots.load_newest_of(&[(mark.term, mark.index)])?;
    let Some(file) = found else { return Ok(None) };
    let snapshot = stanchion_raft::Snapshot::decode(file.data).map_err(invalid)?;
    members_of_snapshot(&snapshot.data).map(Some)
}

fn invalid(cause: impl ToString) -> OlderError {
    OlderError::Store(cause.to_string())
}

fn read_id(id: &str) -> Result<u64, OlderError> {
    u64::from_str_radix(id, 16).map_err(|error| invalid(format!("member {id}: {error}")))
}

fn read_member(id: &str, node: &Node) -> Result<Member, OlderError> {
    #[derive(Deserialize)]
    struct RaftAttributes {
        #[serde(rename = "peerURLs", default)]
        peer_urls: Option<Vec<String>>,
        #[serde(rename = "isLearner", default)]
        is_learner: bool,
    }
    let wrong = |what: String| invalid(format!("member {id}: {what}"));
    let raft = node.child("raftAttributes").ok_or_else(|| wrong("it has no raftAttributes".to_owned()))?;
    let raft: RaftAttributes = serde_json::from_str(&raft.value).map_err(|e| wrong(e.to_string()))?;
    // Missing until the member has published its attributes.
    let published = node.child("attributes").and_then(|node| v2::attributes(&node.value)).unwrap_or_default();
    Ok(Member {
        id: read_id(id)?,
        peer_urls: raft.peer_urls.unwrap_or_default(),
        is_learner: raft.is_learner,
        name: published.name,
        client_urls: published.client_urls,
    })
}

/// Applies the membership entries after a snapshot, up to the entry `applied`.
///
/// # Errors
/// [`OlderError::Entry`]
pub fn follow(
    cluster: &mut Cluster,
    entries: &[Entry],
    applied: u64,
    max_learners: usize,
) -> Result<(), OlderError> {
    for entry in entries.iter().filter(|entry| entry.index <= applied) {
        let wrong = |what: String| OlderError::Entry { index: entry.index, what };
        match entry.kind {
            ENTRY_CONF_CHANGE => cluster.replay(&entry.data, max_learners).map_err(wrong)?,
            ENTRY_NORMAL => {
                if let Some((id, attributes)) = published(entry.data.clone()).map_err(wrong)? {
                    cluster.publish(id, &attributes.name, &attributes.client_urls);
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Name and client URLs that an entry publishes, in the form of 3.5 or of current releases.
fn published(data: Bytes) -> Result<Option<(u64, Attributes)>, String> {
    let request = match v2::read(data.clone()).map_err(|Undecodable(what)| what)? {
        Some(Request::MemberAttributes(request)) => request,
        Some(_) => return Ok(None),
        None => match RaftRequest::parse(data).map_err(|e| e.to_string())?.request {
            Some((RequestKind::ClusterMemberAttrSet, bytes)) => {
                ClusterMemberAttrSetRequest::decode(bytes).map_err(|e| e.to_string())?
            }
            _ => return Ok(None),
        },
    };
    Ok(Some((request.member_id, request.member_attributes.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A v2 store as 3.5 writes it, without the fields that are never read.
    const STORE: &str = r#"{"Root":{"Path":"/","Children":{"0":{"Path":"/0","Children":{
        "members":{"Path":"/0/members","Children":{
            "c3be6ae9f3ea6a98":{"Children":{
                "attributes":{"Value":"{\"name\":\"m4\",\"clientURLs\":[\"http://c\"]}","Children":null},
                "raftAttributes":{"Value":"{\"peerURLs\":[\"http://a\",\"http://b\"]}","Children":null}}},
            "7":{"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"http://d\"],\"isLearner\":true}"}}}}},
        "removed_members":{"Children":{"9":{"Value":""}}},
        "version":{"Value":"3.5.0","Children":null}}},"1":{"Children":{}}}},"CurrentIndex":3,"CurrentVersion":2}"#;

    #[test]
    fn members_stand_in_the_v2_store() {
        let cluster = members_of_snapshot(STORE.as_bytes()).unwrap();
        let promoted = cluster.member(0xc3be_6ae9_f3ea_6a98).unwrap();
        assert_eq!((promoted.name.as_str(), promoted.is_learner, promoted.peer_urls.len()), ("m4", false, 2));
        let learner = cluster.member(7).unwrap();
        assert!(learner.is_learner && !learner.is_started());
        assert!(cluster.is_removed(9));
        assert!(members_of_snapshot(b"{}").is_err());
    }

    #[test]
    fn the_log_behind_it_is_followed_up_to_the_database() {
        use crate::membership::ChangeContext;
        use stanchion_raft::{ConfChange, ConfChangeType};

        let mut cluster = members_of_snapshot(STORE.as_bytes()).unwrap();
        let promote = ChangeContext { member: Member { id: 7, ..Member::default() }, is_promote: true };
        let entry = |index, kind, context: &ChangeContext| {
            let context = context.to_json().into();
            let data = ConfChange { context, ..ConfChange::new(kind, 7) }.encode().into();
            Entry { index, term: 1, kind: ENTRY_CONF_CHANGE, data, encoded: Bytes::new() }
        };
        let moved = Member { id: 7, peer_urls: vec!["http://e".into()], ..Member::default() };
        let moved = ChangeContext { member: moved, is_promote: false };
        let entries = [
            entry(4, ConfChangeType::AddNode, &promote),
            entry(5, ConfChangeType::UpdateNode, &moved),
            entry(6, ConfChangeType::RemoveNode, &promote),
        ];
        follow(&mut cluster, &entries, 5, 1).unwrap();
        let member = cluster.member(7).unwrap();
        assert_eq!((member.is_learner, member.peer_urls[0].as_str()), (false, "http://e"));
        follow(&mut cluster, &entries[2..], 6, 1).unwrap();
        assert!(cluster.is_removed(7));
        let strange = Entry { data: Bytes::from_static(b"\xff\xff"), ..entries[0].clone() };
        for kind in [ENTRY_NORMAL, ENTRY_CONF_CHANGE] {
            let refused = follow(&mut cluster, &[Entry { kind, ..strange.clone() }], 6, 1);
            assert!(matches!(refused, Err(OlderError::Entry { index: 4, .. })), "{refused:?}");
        }
    }
}
