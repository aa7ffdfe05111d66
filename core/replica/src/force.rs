//! `--force-new-cluster`: turns one member into a cluster of its own when the others are lost.
//!
//! Committed entries and the member's ids remain. Uncommitted entries are dropped, as in etcd. Then one entry
//! per other member removes it.

use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_wal::HardState;

use crate::apply::Fatal;
use crate::boot::{BootError, Booted, ENTRY_CONF_CHANGE, append_changes};
use crate::membership::{ChangeContext, Member};

/// Peer URL for a member that is missing from its own member list. No member connects to it.
const OWN_PEER_URL: &str = "http://localhost:2380";

/// Removes all other members. Returns their ids.
///
/// # Errors
/// [`BootError::DatabaseAhead`] if the log lacks applied entries; new entries in their places would have no
/// effect. [`BootError::State`] for an unreadable membership change, and errors of the log. In the first two
/// cases nothing was written.
pub fn force_new_cluster(booted: &mut Booted) -> Result<Vec<u64>, BootError> {
    let start = &mut booted.start;
    let applied = booted.applier.applied().index;
    let commit = start.hard_state.commit.max(applied);
    let last = start.entries.last().map_or(start.base.index, |entry| entry.index);
    if commit > last {
        return Err(BootError::DatabaseAhead { applied: commit, last });
    }
    start.entries.retain(|entry| entry.index <= commit);

    let own = booted.identity.member_id;
    let mut ids: Vec<u64> = start.voters.iter().chain(&start.learners).copied().collect();
    for entry in start.entries.iter().filter(|e| e.kind == ENTRY_CONF_CHANGE && e.index > start.applied) {
        let change = ConfChange::decode(entry.data.clone())
            .map_err(|e| Fatal::Entry { index: entry.index, what: e.to_string() })?;
        match change.change_type {
            ConfChangeType::RemoveNode => ids.retain(|id| *id != change.node_id),
            ConfChangeType::AddNode | ConfChangeType::AddLearnerNode => ids.push(change.node_id),
            ConfChangeType::UpdateNode => {}
        }
    }
    ids.sort_unstable();
    ids.dedup();

    let mut changes = Vec::new();
    if !ids.contains(&own) {
        let member = Member { id: own, peer_urls: vec![OWN_PEER_URL.to_owned()], ..Member::default() };
        let context = ChangeContext { member, is_promote: false }.to_json().into();
        changes.push(ConfChange { context, ..ConfChange::new(ConfChangeType::AddNode, own) });
    }
    ids.retain(|id| *id != own);
    changes.extend(ids.iter().map(|id| ConfChange::new(ConfChangeType::RemoveNode, *id)));

    let (term, commit) = (start.hard_state.term.max(1), commit + changes.len() as u64);
    start.hard_state = HardState { term, commit, ..start.hard_state };
    start.entries.extend(append_changes(&mut booted.wal, &start.hard_state, &changes)?);
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use stanchion_disk::RealDisk;
    use stanchion_mvcc::StoreOptions;
    use stanchion_wal::{EntryRef, Options};

    use super::*;
    use crate::apply::Config;
    use crate::boot::{Bootstrap, Layout, NewCluster, boot};

    fn start(dir: &std::path::Path) -> Booted {
        let member = |name: &str, port: u16| (name.to_owned(), vec![format!("http://127.0.0.1:{port}")]);
        let cluster = NewCluster {
            token: "tok".into(),
            members: vec![member("a", 1), member("b", 2), member("c", 3)],
            name: "a".into(),
        };
        let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
        let layout = Layout::new(dir, None);
        let (store, wal) = (StoreOptions::default(), Options::default());
        boot(Arc::new(RealDisk), &layout, config, &store, wal, &Bootstrap::New(cluster)).unwrap()
    }

    #[test]
    fn force_new_cluster_removes_members_and_uncommitted_entries() {
        let dir = tempfile::tempdir().unwrap();
        let mut booted = start(dir.path());
        let own = booted.identity.member_id;
        // An entry without a quorum.
        let lost = Bytes::from_static(b"x");
        let state = HardState { term: 2, vote: own, commit: 3 };
        booted.wal.save(&state, &[EntryRef::new(4, 2, 0, &lost)]).unwrap();
        drop(booted);

        let mut booted = start(dir.path());
        assert_eq!(booted.start.entries.len(), 4);
        let gone = force_new_cluster(&mut booted).unwrap();
        assert_eq!(gone.len(), 2);
        assert!(!gone.contains(&own));
        let kinds: Vec<u8> = booted.start.entries.iter().map(|entry| entry.kind).collect();
        assert_eq!((kinds, booted.start.hard_state.commit), (vec![1; 5], 5));
        drop(booted);
        // The removal is permanent.
        let again = start(dir.path());
        assert_eq!((again.start.entries.len(), again.start.hard_state.commit), (5, 5));
    }
}
