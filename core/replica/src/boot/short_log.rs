//! Decides whether a member starts with a log that ends before its recorded end.
//!
//! Such a log is usually an older copy, or one that was copied while the member ran. A member of a larger cluster has then lost
//! votes or acknowledgements on which the others rely. An only member has the state of an earlier moment, and starts like etcd.

use std::collections::BTreeSet;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{Applied, Store};
use stanchion_wal::{Replay, Salvaged, SnapshotId, SnapshotMark};

use super::{BootError, ENTRY_CONF_CHANGE, Layout, identity};
use crate::membership::Change;
use crate::repair::read_log_end;
use crate::snapshot::of_image;

/// Whether neither the database nor the log names another member. Changes no file.
pub(super) fn is_alone(
    disk: &Arc<dyn Disk>,
    layout: &Layout,
    mark: &SnapshotMark,
    store: &Store,
) -> Result<bool, BootError> {
    let stored = of_image(&store.read())?.metadata;
    let mut members: BTreeSet<u64> = stored.conf_state.voters.into_iter().collect();
    members.extend(stored.conf_state.learners);
    let mut replay = Replay::open(disk.clone(), &layout.wal, mark.index, mark.term)?;
    for entry in replay.by_ref() {
        let entry = entry?;
        // The lost records may have committed any change.
        if entry.kind == ENTRY_CONF_CHANGE && entry.index > stored.index {
            let Ok((change, _)) = Change::read(entry.data) else { return Ok(false) };
            members.insert(change.node_id);
        }
    }
    let own = identity(&layout.wal, &replay.finish()?.metadata)?.member_id;
    Ok(members == BTreeSet::from([own]))
}

/// Whether the log continues behind its damage, with all entries after `applied`. Changes no file.
pub(super) fn has_only_old_damage(
    disk: &dyn Disk,
    layout: &Layout,
    Applied { index, term }: Applied,
) -> Result<bool, BootError> {
    let end = read_log_end(disk, layout);
    Ok(Salvaged::read(disk, &layout.wal, SnapshotId { index, term }, end.as_ref())?.is_some())
}
