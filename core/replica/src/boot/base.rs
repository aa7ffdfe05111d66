//! Decides whether the log can bring a missing or old database up to date, and from which snapshot record.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_wal::{ENTRY_NORMAL, Replay, SnapshotMark};

/// Snapshot record with the highest index. The last one in the log may be older. etcd writes the record
/// of its own snapshot even after a newer one from the leader.
pub(super) fn newest(marks: &[SnapshotMark]) -> SnapshotMark {
    marks.iter().max_by_key(|mark| mark.index).cloned().unwrap_or_default()
}

/// Newest snapshot record that a database with entries up to `applied` covers. `None` if the log lacks
/// entries after it, or if the data was never in the log.
pub(super) fn for_replay(
    disk: Arc<dyn Disk>,
    wal: &Path,
    marks: &[SnapshotMark],
    applied: u64,
) -> Option<SnapshotMark> {
    let reached: Vec<SnapshotMark> = marks.iter().filter(|mark| mark.index <= applied).cloned().collect();
    let base = newest(&reached);
    let first = marks.iter().map(|mark| mark.index).filter(|index| *index > 0).min();
    // A directory restored from a backup begins with a snapshot of the backup. Only membership changes
    // precede its snapshot record. Every running member has written other entries before its first snapshot.
    let mut began_empty = base.index > 0 || first.is_none();
    let mut last = base.index;
    for entry in Replay::open(disk, wal, base.index, base.term).ok()? {
        let entry = entry.ok()?;
        last = entry.index;
        began_empty |= entry.kind == ENTRY_NORMAL && first.is_some_and(|first| entry.index <= first);
    }
    (began_empty && last >= newest(marks).index).then_some(base)
}
