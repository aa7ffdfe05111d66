//! The start of a member with a database that does not open.
//!
//! The log has everything that raft needs. An empty store stands in for the database, so nothing depends on damaged bytes.

use std::sync::Arc;

use stanchion_mvcc::{Applied, Store, StoreOptions};
use stanchion_raft::ConfState;
use stanchion_snap::Snapshotter;
use stanchion_wal::{Entry, Recovery, SnapshotMark, Wal, newest_snapshot};

use super::{Start, peers_can_repair, read_log_end};
use crate::apply::Applier;
use crate::boot::{BootError, Booted, Identity, RaftStart, identity};
use crate::membership::{Cluster, Member};
use crate::older;
use crate::snapshot::conf_state;

/// Name of the empty store while it is created. A start removes files with such names.
const STAND_IN: &str = "tmp1";

/// The log of a member from its newest snapshot record on. It holds the lock.
pub(super) struct Log {
    pub(super) wal: Wal,
    pub(super) snapshots: Snapshotter,
    pub(super) mark: SnapshotMark,
    identity: Identity,
    recovery: Recovery,
    entries: Vec<Entry>,
    /// The members at the record; `None` if its snapshot file is lost.
    members: Option<Cluster>,
}

impl Log {
    pub(super) fn open(Start { disk, layout, wal_options, .. }: &Start) -> Result<Log, BootError> {
        let mark = newest_snapshot(disk, &layout.wal)?;
        let mut log = Wal::open_at(disk.clone(), &layout.wal, mark.id(), *wal_options)?;
        if let Some(end) = read_log_end(&**disk, layout) {
            log = log.reaching(end);
        }
        let (wal, recovery, entries) = log.read_all()?;
        let identity = identity(&layout.wal, &recovery.metadata)?;
        let (snapshots, _) = Snapshotter::open(disk.clone(), &layout.snap)?;
        let members = older::members_at(&snapshots, &mark).ok().flatten();
        let members = members.filter(|it| mark.index == 0 || it.members().next().is_some());
        Ok(Log { wal, snapshots, mark, identity, recovery, entries, members })
    }

    /// Whether the members at the end of the log can repair this one. A new member may not know its cluster yet.
    pub(super) fn has_peers(&self) -> bool {
        let mut cluster = self.members.clone().unwrap_or_else(|| {
            let ids = self
                .mark
                .conf_state
                .clone()
                .and_then(|bytes| ConfState::decode(bytes).ok())
                .unwrap_or_default();
            let member =
                |id: &u64| Member { id: *id, is_learner: ids.learners.contains(id), ..Member::default() };
            Cluster::new(ids.voters.iter().chain(&ids.learners).map(member), [])
        });
        // The members before an unreadable entry are a sufficient hint.
        let _ = older::follow(&mut cluster, &self.entries, u64::MAX, usize::MAX);
        cluster.member(self.identity.member_id).is_none()
            || peers_can_repair(&cluster, self.identity.member_id)
    }

    /// Starts the member with the committed members and no other data. The database stays as it is. Without its snapshot file,
    /// it knows no members, like one that has just joined.
    pub(super) fn into_voter(self, Start { disk, layout, config, .. }: &Start) -> Result<Booted, BootError> {
        let Log { wal, snapshots, mark, identity, recovery, entries, mut members } = self;
        let mut hard_state = recovery.hard_state;
        hard_state.commit = hard_state.commit.min(recovery.last_index).max(mark.index);
        if let Some(members) = &mut members {
            older::follow(members, &entries, hard_state.commit, config.max_learners)?;
        }
        let members = members.unwrap_or_default();
        let ConfState { voters, learners, .. } = conf_state(&members);

        let path = layout.snap.join(STAND_IN);
        let (store, recovered) = Store::open(disk.clone(), &path, &StoreOptions::default())?;
        disk.remove_file(&path).map_err(|source| BootError::Io { path, source })?;
        let mut applier = Applier::open(config.clone(), Arc::new(store), &recovered)?;
        applier.replace_cluster(members);
        let base = Applied { index: mark.index, term: mark.term };
        Ok(Booted {
            identity,
            wal,
            snapshots: Arc::new(snapshots),
            applier,
            start: RaftStart { hard_state, base, entries, applied: hard_state.commit, voters, learners },
            recovery: Some(recovery),
            rebuilt_after: None,
            unused_checkpoint: None,
            short_log: None,
        })
    }
}
