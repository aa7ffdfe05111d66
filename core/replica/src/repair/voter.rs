//! The start of a member that cannot open its database while the others need its vote.
//!
//! The log has everything that raft needs. An empty store stands in for the database, so nothing depends on damaged bytes.

use std::sync::Arc;

use stanchion_mvcc::{Applied, Store, StoreOptions};
use stanchion_raft::ConfState;
use stanchion_snap::Snapshotter;
use stanchion_wal::{Wal, newest_snapshot};

use super::{Start, read_log_end};
use crate::apply::Applier;
use crate::boot::{BootError, Booted, RaftStart, identity};
use crate::older;
use crate::snapshot::conf_state;

/// Name of the empty store while it is created. A start removes files with such names.
const STAND_IN: &str = "tmp1";

impl Start {
    /// Opens the log without the database, which stays as it is. The result has the members and no other data, so its driver
    /// must report [`Damage::Stalled`](crate::supervisor::Damage::Stalled) before anything runs.
    ///
    /// Returns `None` unless the log shows that the member is one of several voters, and it stays in their cluster.
    ///
    /// # Errors
    /// The log or its snapshot file cannot be read, or the disk is full.
    pub fn open_to_vote(&self) -> Result<Option<Booted>, BootError> {
        let Start { disk, layout, .. } = self;
        let mark = newest_snapshot(disk, &layout.wal)?;
        let mut log = Wal::open(disk.clone(), &layout.wal, mark.index, mark.term, self.wal_options)?;
        if let Some(end) = read_log_end(&**disk, layout) {
            log = log.reaching(end);
        }
        let (wal, recovery, entries) = log.read_all()?;
        let identity = identity(&layout.wal, &recovery.metadata)?;
        let (snapshots, _) = Snapshotter::open(disk.clone(), &layout.snap)?;

        let mut hard_state = recovery.hard_state;
        hard_state.commit = hard_state.commit.min(recovery.last_index).max(mark.index);
        let Some(mut members) = older::members_at(&snapshots, &mark)? else { return Ok(None) };
        older::follow(&mut members, &entries, hard_state.commit, self.config.max_learners)?;
        let ConfState { voters, learners, .. } = conf_state(&members);
        if self.is_forced || voters.len() < 2 || !voters.contains(&identity.member_id) {
            return Ok(None);
        }

        let path = layout.snap.join(STAND_IN);
        let (store, recovered) = Store::open(disk.clone(), &path, &StoreOptions::default())?;
        disk.remove_file(&path).map_err(|source| BootError::Io { path, source })?;
        let mut applier = Applier::open(self.config.clone(), Arc::new(store), &recovered)?;
        applier.replace_cluster(members);
        let base = Applied { index: mark.index, term: mark.term };
        Ok(Some(Booted {
            identity,
            wal,
            snapshots: Arc::new(snapshots),
            applier,
            start: RaftStart { hard_state, base, entries, applied: hard_state.commit, voters, learners },
            recovery: Some(recovery),
            rebuilt_after: None,
            unused_checkpoint: None,
            short_log: None,
        }))
    }
}
