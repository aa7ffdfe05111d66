//! `--force-new-cluster`: turns one member into a cluster of its own when the others are lost.
//!
//! Committed entries and the member's ids remain. Uncommitted entries are dropped, as in etcd. One new entry makes the
//! member a voter if it is none, and one entry per other member removes it.
//!
//! These entries may have the same indexes and terms as other entries of the old cluster. A member with only some of them
//! must therefore not meet that cluster again. The file [`Layout::forcing`] exists while they are written, and prevents a
//! start without the flag.

use stanchion_disk::Disk;
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_wal::HardState;

use crate::boot::{BootError, Booted, ENTRY_CONF_CHANGE, Layout, append_changes, at};
use crate::membership::{ChangeContext, Cluster, Member};
use crate::small_file;

/// Makes the member the only voter, and removes all others. Returns their ids.
///
/// # Errors
/// The log is unchanged after these errors:
/// - [`BootError::DatabaseAhead`] if the log lacks applied entries; new entries in their places would have no effect.
/// - [`BootError::ForcedAfterRemoval`], [`BootError::ForcedWithoutData`].
/// - [`BootError::State`] for an unreadable membership change.
///
/// After an error of the disk, the call must be repeated with the next start.
pub fn force_new_cluster(
    disk: &dyn Disk,
    layout: &Layout,
    booted: &mut Booted,
) -> Result<Vec<u64>, BootError> {
    let (own, applied) = (booted.identity.member_id, booted.applier.applied().index);
    let mut commit = booted.start.hard_state.commit.max(applied);
    let last = booted.start.entries.last().map_or(booted.start.base.index, |entry| entry.index);
    if commit > last {
        return Err(BootError::DatabaseAhead { applied: commit, last });
    }
    let mut cluster = booted.applier.cluster().clone();
    booted.replay_changes(&mut cluster, commit, booted.applier.max_learners())?;
    if cluster.is_removed(own) {
        return Err(BootError::ForcedAfterRemoval { db: layout.db.clone() });
    }
    if cluster.members().next().is_none() {
        return Err(BootError::ForcedWithoutData);
    }
    let start = &mut booted.start;
    if cluster.voters().map(|voter| voter.id).eq([own]) {
        // The only voter has committed all its entries up to the next membership change, even if its log does not say so.
        let later = start.entries.iter().filter(|entry| entry.index > commit);
        commit += later.take_while(|entry| entry.kind != ENTRY_CONF_CHANGE).count() as u64;
    }
    start.entries.retain(|entry| entry.index <= commit);

    let others: Vec<u64> = cluster.members().map(|member| member.id).filter(|id| *id != own).collect();
    // The new voter comes first, because raft refuses a configuration without voters.
    let removals = others.iter().map(|id| ConfChange::new(ConfChangeType::RemoveNode, *id));
    let changes: Vec<ConfChange> = making_voter(&cluster, own).into_iter().chain(removals).collect();
    let term = start.hard_state.term.max(start.entries.last().map_or(1, |entry| entry.term));
    start.hard_state = HardState { term, commit: commit + changes.len() as u64, ..start.hard_state };

    small_file::write(disk, &layout.forcing, &[]).map_err(at(&layout.forcing))?;
    start.entries.extend(append_changes(&mut booted.wal, &start.hard_state, &changes)?);
    small_file::remove(disk, &layout.forcing).map_err(at(&layout.forcing))?;
    Ok(others)
}

/// Refuses a start without `--force-new-cluster` if the last one with it was interrupted.
///
/// # Errors
/// [`BootError::ForceInterrupted`], or an error of the disk.
pub fn check_not_interrupted(disk: &dyn Disk, layout: &Layout) -> Result<(), BootError> {
    let path = layout.forcing.clone();
    match disk.exists(&path) {
        Ok(false) => Ok(()),
        Ok(true) => Err(BootError::ForceInterrupted { path }),
        Err(source) => Err(BootError::Io { path, source }),
    }
}

/// The change that makes the member `own` a voter; `None` if it is one.
fn making_voter(cluster: &Cluster, own: u64) -> Option<ConfChange> {
    let context = match cluster.member(own) {
        Some(member) if !member.is_learner => return None,
        Some(_) => ChangeContext { member: Member { id: own, ..Member::default() }, is_promote: true },
        // A new member has not received its own addition yet. It gets etcd's default URL, or the next one that is unused.
        None => {
            let is_unused = |url: &String| cluster.members().all(|other| !other.peer_urls.contains(url));
            let urls = (2380..=u16::MAX).map(|port| format!("http://localhost:{port}"));
            let peer_urls = urls.filter(is_unused).take(1).collect();
            ChangeContext { member: Member { id: own, peer_urls, ..Member::default() }, is_promote: false }
        }
    };
    Some(ConfChange { context: context.to_json().into(), ..ConfChange::new(ConfChangeType::AddNode, own) })
}
